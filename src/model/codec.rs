//! The encoding of all wire and disk formats: a version byte, then bincode (fixed little-endian integers).
//!
//! Frames, log records, snapshots and files all pass through here, so versions are rejected or upgraded in one place.

mod optional_fields;

pub(crate) use optional_fields::has_optional_fields;
pub use optional_fields::{TaggedFields, optional_fields};

use super::FormatLevel;
use super::simulation::newest_readable;
use bincode::Options;
use optional_fields::LayoutScope;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A decoding error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is empty.
    #[error("{what}: empty")]
    Empty {
        /// What was being read.
        what: &'static str,
    },
    /// Written by a newer release than this one.
    #[error(
        "{what}: version {found} is newer than {known}, the newest this release reads: run the release that wrote it, or a later one"
    )]
    NewerVersion {
        /// What was being read.
        what: &'static str,
        /// The version byte found.
        found: u8,
        /// The newest version known here.
        known: u8,
    },
    /// Over the size limit, or not a valid encoding.
    #[error("{what}: {reason}")]
    Malformed {
        /// What was being read.
        what: &'static str,
        /// bincode's error message.
        reason: String,
    },
}

/// About the length of a value's encoding, without making it. Optional fields may not be counted.
pub fn encoded_length<T: Serialize + ?Sized>(value: &T) -> u64 {
    options()
        .serialized_size(value)
        .expect("every value can be encoded")
}

/// The length that [`encode`] would give, or `None` as soon as that is known to exceed `max`.
pub fn encoded_length_up_to<T: Serialize + ?Sized>(
    version: u8,
    value: &T,
    max: usize,
) -> Option<usize> {
    let _layout = LayoutScope::enter(version);

    let limited = options().with_limit(max.checked_sub(1)? as u64);
    let length = limited.serialized_size(value).ok()?;
    Some(1 + length as usize)
}

fn options() -> impl Options + Copy {
    bincode::DefaultOptions::new().with_fixint_encoding()
}

/// Appends `version` and `value` to `out`.
///
/// # Panics
/// If `value` cannot be serialized: our own types always can, so that is a bug.
pub fn encode_into<T: Serialize + ?Sized>(out: &mut Vec<u8>, version: u8, value: &T) {
    encode_with(options(), out, version, value);
}

/// `version` and `value` as bytes.
pub fn encode<T: Serialize + ?Sized>(version: u8, value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    encode_into(&mut out, version, value);
    out
}

/// [`encode_into`] with varint integers, lengths and tags: for datagrams, where each byte counts.
///
/// # Panics
/// If `value` cannot be serialized: our own types always can, so that is a bug.
pub fn encode_compact_into<T: Serialize + ?Sized>(out: &mut Vec<u8>, version: u8, value: &T) {
    encode_with(bincode::DefaultOptions::new(), out, version, value);
}

/// Like [`encode_compact_into`], but in the version of level 5 if `value` has an optional field set. Data without any
/// stays readable below that level.
pub fn encode_compact_whole_into<T: Serialize + ?Sized>(out: &mut Vec<u8>, version: u8, value: &T) {
    let options = bincode::DefaultOptions::new();
    let start = out.len();

    let has_omitted = encode_with(options, out, version, value);
    if has_omitted {
        out.truncate(start);
        encode_with(options, out, FormatLevel::OPTIONAL_FIELDS.version(), value);
    }
}

/// `value` as a reader of `level` decodes it: without the optional fields that its layout has no room for.
pub fn as_read_at<T: Serialize + DeserializeOwned>(level: FormatLevel, value: T) -> T {
    let mut bytes = Vec::new();
    let has_omitted = encode_with(options(), &mut bytes, level.version(), &value);
    if !has_omitted {
        return value;
    }

    decode("a value", level.version(), &bytes).expect("what was just encoded")
}

/// Returns whether an optional field was set that `version` has no room for.
fn encode_with<T: Serialize + ?Sized>(
    options: impl Options,
    out: &mut Vec<u8>,
    version: u8,
    value: &T,
) -> bool {
    let layout = LayoutScope::enter(version);

    out.push(version);
    options
        .serialize_into(out, value)
        .expect("our own types serialize");

    layout.has_omitted()
}

/// Reads what [`encode_compact_into`] wrote, under the rules of [`decode`].
pub fn decode_compact<T: DeserializeOwned>(
    what: &'static str,
    known: u8,
    bytes: &[u8],
) -> Result<T, CodecError> {
    decode_with(bincode::DefaultOptions::new(), what, known, bytes)
}

/// Reads what [`encode`] wrote: all of `bytes`, of a version up to `known`.
///
/// `what` names the value in errors. The input bounds the memory used: a length that exceeds it is rejected.
pub fn decode<T: DeserializeOwned>(
    what: &'static str,
    known: u8,
    bytes: &[u8],
) -> Result<T, CodecError> {
    decode_with(options(), what, known, bytes)
}

fn decode_with<T: DeserializeOwned>(
    options: impl Options,
    what: &'static str,
    known: u8,
    bytes: &[u8],
) -> Result<T, CodecError> {
    let (&found, body) = bytes.split_first().ok_or(CodecError::Empty { what })?;
    let known = newest_readable(what, found, known);
    if found > known {
        return Err(CodecError::NewerVersion { what, found, known });
    }

    let _layout = LayoutScope::enter(found);
    let limit = body.len() as u64;
    let read = options.with_limit(limit).deserialize(body);
    read.map_err(|e| CodecError::Malformed {
        what,
        reason: e.to_string(),
    })
}

#[cfg(any(test, feature = "testing"))]
pub mod samples;

#[cfg(test)]
mod tests {
    use super::{CodecError, decode, decode_compact, encode, encode_compact_into};

    #[test]
    fn what_was_encoded_is_decoded() {
        let bytes = encode(1, &("key", 7u64));
        assert_eq!(
            decode::<(String, u64)>("pair", 1, &bytes).unwrap(),
            ("key".to_owned(), 7)
        );
    }

    #[test]
    fn the_compact_form_is_shorter_and_reads_back() {
        let mut bytes = Vec::new();
        encode_compact_into(&mut bytes, 1, &("key", 7u64));
        assert_eq!(bytes.len(), 1 + 1 + 3 + 1);
        assert_eq!(
            decode_compact::<(String, u64)>("pair", 1, &bytes).unwrap(),
            ("key".to_owned(), 7)
        );
        assert!(decode_compact::<(String, u64)>("pair", 1, &bytes[..5]).is_err());
    }

    #[test]
    fn a_newer_version_is_refused_by_name() {
        let bytes = encode(2, &7u64);
        let error = decode::<u64>("vote", 1, &bytes).unwrap_err();
        assert_eq!(
            error,
            CodecError::NewerVersion {
                what: "vote",
                found: 2,
                known: 1
            }
        );
    }

    #[test]
    fn a_length_beyond_the_input_is_refused_without_allocating_it() {
        let mut bytes = encode(1, &vec![1u8, 2, 3]);
        bytes[1..9].copy_from_slice(&u64::MAX.to_le_bytes());
        assert!(matches!(
            decode::<Vec<u8>>("bytes", 1, &bytes),
            Err(CodecError::Malformed { .. })
        ));
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(1, &7u64);
        bytes.push(0);
        assert!(decode::<u64>("number", 1, &bytes).is_err());
    }
}
