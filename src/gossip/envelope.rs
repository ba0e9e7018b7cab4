//! The outer layer of datagrams and frames: uncompressed or LZ4, with a limit on the decompressed size. It may be
//! prefixed with a checksum, or with a label: a checksum and the ID of the sender's cluster.

/// Shorter contents are not worth compressing.
const WORTH_COMPRESSING: usize = 256;

const PLAIN: u8 = 0;
const LZ4: u8 = 1;
/// Differs from every other marker in at least two bits, so that one bit flip cannot disable verification.
const CHECKED: u8 = 0x0c;

/// The same for a label.
const LABELLED: u8 = 0x33;

/// A label's size: the marker, a CRC-32 and a cluster ID, little-endian. ID 0 stands for none.
pub(super) const LABEL_BYTES: usize = 13;

/// What a message says about its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SenderLabel {
    /// `None` until the sender belongs to a cluster.
    pub cluster: Option<u64>,
}

/// Why an envelope could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// Truncated, or starts with an unknown marker.
    #[error("not a gossip envelope")]
    Unknown,
    /// Exceeds the receiver's size limit.
    #[error("{claimed} bytes unpacked; the limit is {limit}")]
    TooLong {
        /// Declared length in bytes.
        claimed: usize,
        /// Maximum length in bytes.
        limit: usize,
    },
    /// LZ4 data that does not decompress to the declared length.
    #[error("corrupt LZ4")]
    Corrupt,
    /// Checksum mismatch: corrupted in transit.
    #[error("wrong checksum")]
    Checksum,
}

/// Prefixes the output of [`wrap`] with a checksum. UDP's checksum is weak and optional, and a corrupted address would
/// be accepted and gossiped on.
pub(super) fn add_checksum(wrapped: &[u8]) -> Vec<u8> {
    [
        &[CHECKED][..],
        &crc32fast::hash(wrapped).to_le_bytes(),
        wrapped,
    ]
    .concat()
}

/// Verifies and strips the checksum. Returns all of `datagram` if it has none.
pub(super) fn verify_checksum(datagram: &[u8]) -> Result<&[u8], EnvelopeError> {
    let Some(checked) = datagram.strip_prefix(&[CHECKED]) else {
        return Ok(datagram);
    };
    let (sum, wrapped) = checked.split_first_chunk().ok_or(EnvelopeError::Unknown)?;
    if crc32fast::hash(wrapped) == u32::from_le_bytes(*sum) {
        Ok(wrapped)
    } else {
        Err(EnvelopeError::Checksum)
    }
}

/// Prefixes the output of [`wrap`] with a label.
pub(super) fn add_label(cluster: Option<u64>, wrapped: &[u8]) -> Vec<u8> {
    let id = cluster.unwrap_or(0).to_le_bytes();
    let mut sum = crc32fast::Hasher::new();
    sum.update(&id);
    sum.update(wrapped);

    [&[LABELLED][..], &sum.finalize().to_le_bytes(), &id, wrapped].concat()
}

/// Verifies and strips the label or the checksum, if there is one.
pub(super) fn take_label(message: &[u8]) -> Result<(Option<SenderLabel>, &[u8]), EnvelopeError> {
    let Some(labelled) = message.strip_prefix(&[LABELLED]) else {
        return Ok((None, verify_checksum(message)?));
    };

    let (sum, checked) = labelled.split_first_chunk().ok_or(EnvelopeError::Unknown)?;
    if crc32fast::hash(checked) != u32::from_le_bytes(*sum) {
        return Err(EnvelopeError::Checksum);
    }

    let (id, wrapped) = checked.split_first_chunk().ok_or(EnvelopeError::Unknown)?;
    let cluster = Some(u64::from_le_bytes(*id)).filter(|id| *id != 0);
    Ok((Some(SenderLabel { cluster }), wrapped))
}

/// Wraps `content`, compressed if that is shorter.
pub(super) fn wrap(content: &[u8]) -> Vec<u8> {
    if content.len() >= WORTH_COMPRESSING {
        let packed = lz4_flex::block::compress(content);
        if packed.len() + 5 < content.len() + 1 {
            let mut out = Vec::with_capacity(packed.len() + 5);
            out.push(LZ4);
            out.extend_from_slice(&(content.len() as u32).to_le_bytes());
            out.extend_from_slice(&packed);
            return out;
        }
    }
    let mut out = Vec::with_capacity(content.len() + 1);
    out.push(PLAIN);
    out.extend_from_slice(content);
    out
}

/// Decodes `bytes` to at most `limit` bytes and passes them to `read`.
pub(super) fn unwrap<T>(
    bytes: &[u8],
    limit: usize,
    read: impl FnOnce(&[u8]) -> T,
) -> Result<T, EnvelopeError> {
    let (&mark, rest) = bytes.split_first().ok_or(EnvelopeError::Unknown)?;
    match mark {
        PLAIN if rest.len() > limit => Err(EnvelopeError::TooLong {
            claimed: rest.len(),
            limit,
        }),
        PLAIN => Ok(read(rest)),
        LZ4 => {
            let (length, packed) = rest
                .split_first_chunk::<4>()
                .ok_or(EnvelopeError::Unknown)?;
            let claimed = u32::from_le_bytes(*length) as usize;
            if claimed > limit {
                return Err(EnvelopeError::TooLong { claimed, limit });
            }
            let mut content = vec![0; claimed];
            let written = lz4_flex::block::decompress_into(packed, &mut content)
                .map_err(|_| EnvelopeError::Corrupt)?;
            if written == claimed {
                Ok(read(&content))
            } else {
                Err(EnvelopeError::Corrupt)
            }
        }
        _unknown_mark => Err(EnvelopeError::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::{EnvelopeError, unwrap, wrap};

    #[test]
    fn what_was_wrapped_is_unwrapped() {
        for content in [
            &b""[..],
            b"short",
            &[7; 1000],
            &(0..=255).cycle().take(900).collect::<Vec<u8>>(),
        ] {
            assert_eq!(
                unwrap(&wrap(content), 1000, <[u8]>::to_vec).unwrap(),
                content
            );
        }
    }

    #[test]
    fn repetition_is_packed() {
        assert!(wrap(&[7; 1000]).len() < 100);
    }

    #[test]
    fn a_small_packet_cannot_claim_a_large_content() {
        let bomb = wrap(&[0; 100_000]);
        assert_eq!(
            unwrap(&bomb, 1400, <[u8]>::len),
            Err(EnvelopeError::TooLong {
                claimed: 100_000,
                limit: 1400
            })
        );
        let mut liar = wrap(&[0; 1000]);
        liar[1..5].copy_from_slice(&1399u32.to_le_bytes());
        assert_eq!(
            unwrap(&liar, 1400, <[u8]>::len),
            Err(EnvelopeError::Corrupt)
        );
        assert_eq!(unwrap(&[], 10, <[u8]>::len), Err(EnvelopeError::Unknown));
        assert_eq!(
            unwrap(&[9, 1], 10, <[u8]>::len),
            Err(EnvelopeError::Unknown)
        );
    }
}
