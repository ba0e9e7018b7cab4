//! Checksums of frames, for connections without TLS. TCP's own misses some damage, and all that a host does to a
//! packet after verifying it.
//!
//! A frame follows two CRC-32s, of its header and of its body. The header has its own so that a damaged length is
//! rejected at once, and not after waiting for bytes that never come. A hello must stay readable for every release, so
//! its checksum is in header fields.

use super::frame::{self, Frame, FrameError, FrameKind, HEADER};
use bytes::{Buf, Bytes, BytesMut};
use muster_model::simulation::if_planted;

/// The size of a frame's checksums.
pub(super) const CHECKSUMS: usize = 8;

/// The `id` of a hello whose `patience` is the CRC-32 of its body.
const CHECKED_HELLO: u64 = u64::from_le_bytes(*b"checksum");

pub(super) fn checked_hello(body: Bytes) -> Frame {
    Frame {
        patience: crc32fast::hash(&body),
        ..Frame::plain(FrameKind::Hello, CHECKED_HELLO, body)
    }
}

/// Fails if the hello's checksum is wrong. One without any passes, so that its release is refused by name.
pub(super) fn verify_hello(hello: &Frame) -> Result<(), FrameError> {
    match (hello.id, hello.patience) {
        (0, 0) => Ok(()),
        (CHECKED_HELLO, sum) if sum == crc32fast::hash(&hello.body) => Ok(()),
        _ => Err(FrameError::Checksum),
    }
}

pub(super) fn checksums(header: &[u8; HEADER], body: &[u8]) -> [u8; CHECKSUMS] {
    let mut sums = [0; CHECKSUMS];
    sums[..4].copy_from_slice(&crc32fast::hash(header).to_le_bytes());
    sums[4..].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
    sums
}

/// Reads frames that follow their checksums.
#[derive(Default)]
pub(super) struct CheckedReader {
    /// The checksum of the body that is arriving, once its header has been verified.
    body_sum: Option<u32>,
}

impl CheckedReader {
    /// Like [`frame::read_frame`].
    pub(super) fn read(
        &mut self,
        input: &mut BytesMut,
        limit: usize,
    ) -> Result<Option<Frame>, FrameError> {
        if self.body_sum.is_none() {
            if input.len() < CHECKSUMS + HEADER {
                return Ok(None);
            }

            let header_sum = input.get_u32_le();
            let body_sum = input.get_u32_le();
            if header_sum != crc32fast::hash(&input[..HEADER]) {
                return Err(FrameError::Checksum);
            }
            self.body_sum = Some(body_sum);
        }

        let Some(frame) = frame::read_frame(input, limit)? else {
            return Ok(None);
        };
        if_planted!("unchecked-frames" => self.body_sum = Some(crc32fast::hash(&frame.body)));
        if self.body_sum.take() != Some(crc32fast::hash(&frame.body)) {
            return Err(FrameError::Checksum);
        }
        Ok(Some(frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_each_bit_flipped(bytes: &[u8]) -> impl Iterator<Item = BytesMut> {
        (0..bytes.len() * 8).map(move |bit| {
            let mut damaged = BytesMut::from(bytes);
            damaged[bit / 8] ^= 1 << (bit % 8);
            damaged
        })
    }

    #[test]
    fn a_frame_is_read_in_pieces_and_any_flipped_bit_is_rejected_without_waiting() {
        let frame = Frame::plain(FrameKind::Reply, 7, Bytes::from_static(b"value"));
        let header = frame.header();
        let bytes = [&checksums(&header, &frame.body)[..], &header, &frame.body].concat();

        for cut in 0..bytes.len() {
            let mut reader = CheckedReader::default();
            let mut input = BytesMut::from(&bytes[..cut]);
            assert_eq!(reader.read(&mut input, 99), Ok(None));
            input.extend_from_slice(&bytes[cut..]);
            assert_eq!(reader.read(&mut input, 99), Ok(Some(frame.clone())));
        }
        for mut damaged in with_each_bit_flipped(&bytes) {
            assert_eq!(
                CheckedReader::default().read(&mut damaged, 1 << 20),
                Err(FrameError::Checksum)
            );
        }
    }

    #[test]
    fn no_flipped_bit_changes_a_hello() {
        let hello = checked_hello(Bytes::from_static(b"a node of dc1"));
        assert_eq!(verify_hello(&hello), Ok(()));

        for mut damaged in with_each_bit_flipped(&[&hello.header()[..], &hello.body].concat()) {
            if let Ok(Some(read)) = frame::read_frame(&mut damaged, 99)
                && verify_hello(&read).is_ok()
            {
                assert_eq!(read.body, hello.body);
            }
        }
    }
}
