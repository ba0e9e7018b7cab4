//! The wire format.
//!
//! A frame is a header of [`HEADER`] bytes and a body. The header is the bincode encoding, with fixed little-endian
//! integers, of `(length: u32, protocol: u8, kind: u8, method: u16, id: u64, patience: u32)`. `length` counts
//! everything after itself. `id` matches a reply to its request, and is never reused on a connection. `patience` is the
//! caller's remaining timeout in milliseconds. Unused fields are zero.
//!
//! After the hellos, a frame without TLS follows its checksums (`checksum.rs`).

use super::Method;
use bytes::{Buf, Bytes, BytesMut};
use std::time::Duration;

/// The protocol that every release speaks, and that every header names. Peers without a common protocol disconnect at
/// the hello.
pub(super) const PROTOCOL: u8 = 1;

/// The oldest protocol that a peer must speak: it has chunks, checksums, credentials and optional fields.
pub(super) const REQUIRED_PROTOCOL: u8 = 3;

/// The newest protocol that this release speaks.
pub(super) const NEWEST_PROTOCOL: u8 = 4;

/// The size of a frame's header.
pub(super) const HEADER: usize = 20;

/// The size of the length field, which does not count itself.
const LENGTH: usize = 4;

/// A frame's type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// Each side's first frame, which identifies it.
    Hello,
    /// The start of a call.
    Request,
    /// The successful result of a call.
    Reply,
    /// An error message for a call or a hello.
    Refusal,
    /// The caller has cancelled this call.
    Cancel,
    /// A keepalive: the peer is still handling calls.
    Alive,
    /// The call was not started, because too many blocking queries are open.
    Busy,
    /// A chunk of a large body. The call's next other frame has the remainder.
    Part,
    /// Acknowledges a chunk, for flow control.
    PartRead,
    /// The server has lost contact with the leader.
    CutOff,
    /// The server has regained contact with the leader.
    Serving,
    /// The server's last frame. The body lists the IDs of the unanswered calls that it has started; it started no
    /// others.
    GoAway,
    /// The sender's cluster and node. It holds for the frames that follow.
    Credentials,
    /// The call was not started, because of the caller's credentials. The body says why.
    Rejected,
}

impl FrameKind {
    const ALL: [FrameKind; 14] = {
        use FrameKind::{
            Alive, Busy, Cancel, Credentials, CutOff, GoAway, Hello, Part, PartRead, Refusal,
            Rejected, Reply, Request, Serving,
        };
        [
            Hello,
            Request,
            Reply,
            Refusal,
            Cancel,
            Alive,
            Busy,
            Part,
            PartRead,
            CutOff,
            Serving,
            GoAway,
            Credentials,
            Rejected,
        ]
    };

    fn from_byte(byte: u8) -> Option<FrameKind> {
        FrameKind::ALL.get(usize::from(byte)).copied()
    }
}

/// A decoded frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The frame's type.
    pub kind: FrameKind,
    /// For a request, its method.
    pub method: Method,
    /// The ID of its call.
    pub id: u64,
    /// For a request, the caller's remaining timeout in milliseconds.
    pub patience: u32,
    /// The payload, which is opaque here.
    pub body: Bytes,
}

/// Why a frame is malformed. The stream cannot be read any further.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A length too small for a header or too large for the limit.
    #[error("frame length {length} is not between {} and {limit}", HEADER - LENGTH)]
    Length {
        /// The length found.
        length: u32,
        /// The largest allowed.
        limit: usize,
    },
    /// The bytes are a TLS handshake.
    #[error("it speaks TLS, and this agent has no certificate: set cert_file and key_file")]
    Tls,
    /// The protocol number is not the negotiated one.
    #[error("frame of protocol {0}, not {PROTOCOL}")]
    Protocol(u8),
    /// The frame type is unknown.
    #[error("frame kind {0} is unknown")]
    Kind(u8),
    /// The frame was damaged in transit.
    #[error("a frame has a wrong checksum")]
    Checksum,
}

impl Frame {
    /// A frame for call `id` without a method or timeout.
    pub(super) fn plain(kind: FrameKind, id: u64, body: Bytes) -> Frame {
        Frame {
            kind,
            method: Method(0),
            id,
            patience: 0,
            body,
        }
    }

    /// The header that precedes the body on the wire.
    pub(super) fn header(&self) -> [u8; HEADER] {
        let mut out = [0; HEADER];
        let length = (HEADER - LENGTH + self.body.len()) as u32;
        out[..4].copy_from_slice(&length.to_le_bytes());
        out[4] = PROTOCOL;
        out[5] = self.kind as u8;
        out[6..8].copy_from_slice(&self.method.0.to_le_bytes());
        out[8..16].copy_from_slice(&self.id.to_le_bytes());
        out[16..].copy_from_slice(&self.patience.to_le_bytes());
        out
    }
}

/// Milliseconds, rounded up so that a remaining timeout is never zero.
pub(super) fn millis(patience: Duration) -> u32 {
    u32::try_from(patience.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

/// Splits the next frame off `input`, with a body of up to `limit` bytes. `Ok(None)` if more bytes are needed.
///
/// The body shares `input`'s memory. A length field causes no allocation before its bytes have arrived.
pub fn read_frame(input: &mut BytesMut, limit: usize) -> Result<Option<Frame>, FrameError> {
    let Some(length) = claimed_length(input, limit)? else {
        return Ok(None);
    };
    let Some(&[protocol, kind]) = input.get(4..6) else {
        return Ok(None);
    };
    if protocol != PROTOCOL {
        return Err(FrameError::Protocol(protocol));
    }
    let kind = FrameKind::from_byte(kind).ok_or(FrameError::Kind(kind))?;
    if input.len() < LENGTH + length {
        return Ok(None);
    }
    let mut frame = input.split_to(LENGTH + length);
    frame.advance(6);
    let method = Method(frame.get_u16_le());
    let id = frame.get_u64_le();
    let patience = frame.get_u32_le();
    Ok(Some(Frame {
        kind,
        method,
        id,
        patience,
        body: frame.freeze(),
    }))
}

/// Bytes still missing from the frame at the front of `input`; zero if its length is not known yet.
pub(super) fn missing(input: &[u8], limit: usize) -> usize {
    match claimed_length(input, limit) {
        Ok(Some(length)) => (LENGTH + length).saturating_sub(input.len()),
        Ok(None) | Err(_) => 0,
    }
}

fn claimed_length(input: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
    let Some(bytes) = input.first_chunk::<LENGTH>() else {
        return Ok(None);
    };
    let length = u32::from_le_bytes(*bytes);
    let body = (length as usize).checked_sub(HEADER - LENGTH);
    match body {
        Some(body) if body <= limit => Ok(Some(length as usize)),
        Some(_) | None if bytes.starts_with(&[0x16, 0x03]) => Err(FrameError::Tls),
        Some(_) | None => Err(FrameError::Length {
            length,
            limit: limit.saturating_add(HEADER - LENGTH),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::{Frame, FrameError, FrameKind, HEADER, millis, read_frame};
    use crate::Method;
    use bytes::{Bytes, BytesMut};
    use proptest::prelude::*;
    use std::time::Duration;

    #[test]
    fn a_handshake_of_tls_is_told_apart_from_a_damaged_frame() {
        let mut record = BytesMut::from(&b"\x16\x03\x01\x02\x00"[..]);
        assert_eq!(read_frame(&mut record, 1 << 10), Err(FrameError::Tls));
    }

    fn wire(frame: &Frame) -> BytesMut {
        let mut out = BytesMut::from(&frame.header()[..]);
        out.extend_from_slice(&frame.body);
        out
    }

    fn request(body: &'static [u8]) -> Frame {
        Frame {
            kind: FrameKind::Request,
            method: Method(515),
            id: 7,
            patience: 250,
            body: Bytes::from_static(body),
        }
    }

    #[test]
    fn the_header_is_what_bincode_makes_of_its_fields() {
        use bincode::Options;
        let fields = (16u32 + 5, 1u8, 1u8, 515u16, 7u64, 250u32);
        let bytes = bincode::DefaultOptions::new()
            .with_fixint_encoding()
            .serialize(&fields)
            .unwrap();
        assert_eq!(request(b"hello").header().to_vec(), bytes);
        assert_eq!(bytes.len(), HEADER);
    }

    #[test]
    fn a_frame_in_two_pieces_is_read_when_the_second_is_there() {
        let whole = wire(&request(b"hello"));
        for cut in 0..whole.len() {
            let mut input = BytesMut::from(&whole[..cut]);
            assert_eq!(read_frame(&mut input, 100), Ok(None), "cut at {cut}");
            input.extend_from_slice(&whole[cut..]);
            assert_eq!(
                read_frame(&mut input, 100),
                Ok(Some(request(b"hello"))),
                "cut at {cut}"
            );
            assert!(input.is_empty());
        }
    }

    #[test]
    fn a_body_at_the_limit_passes_and_one_beyond_does_not() {
        let mut input = wire(&request(b"hello"));
        assert_eq!(
            read_frame(&mut input.clone(), 5),
            Ok(Some(request(b"hello")))
        );
        assert_eq!(
            read_frame(&mut input, 4),
            Err(FrameError::Length {
                length: 21,
                limit: 20
            })
        );
    }

    #[test]
    fn another_protocol_and_an_unknown_kind_are_refused() {
        let mut input = wire(&request(b""));
        input[4] = 9;
        assert_eq!(
            read_frame(&mut input.clone(), 9),
            Err(FrameError::Protocol(9))
        );
        (input[4], input[5]) = (1, 200);
        assert_eq!(read_frame(&mut input, 9), Err(FrameError::Kind(200)));
    }

    #[test]
    fn every_kind_is_read_as_it_was_written() {
        for kind in FrameKind::ALL {
            let frame = Frame::plain(kind, 3, Bytes::from_static(b"x"));
            assert_eq!(read_frame(&mut wire(&frame), 9), Ok(Some(frame)));
        }
    }

    #[test]
    fn timeout_is_rounded_up_and_saturates() {
        assert_eq!(millis(Duration::from_nanos(1)), 1);
        assert_eq!(millis(Duration::from_millis(3)), 3);
        assert_eq!(millis(Duration::MAX), u32::MAX);
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_panic_and_only_what_was_there_is_taken(bytes: Vec<u8>) {
            let mut input = BytesMut::from(&bytes[..]);
            while let Ok(Some(frame)) = read_frame(&mut input, 64) {
                prop_assert!(frame.body.len() <= 64);
            }
            prop_assert!(input.len() <= bytes.len());
        }
    }
}
