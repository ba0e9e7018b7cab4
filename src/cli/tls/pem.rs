//! Tolerant PEM reading: accepts a byte-order mark, CRLF and surrounding text.

use muster_model::decode_text;
use rustls::pki_types::pem::{Error, PemObject};
use sec1::der::pem::{LineEnding, encode_string};

/// Reads the first certificate or key of a file. The error is meant to follow the file name, and never quotes the
/// content, which may be a key.
pub(super) fn read<T: PemObject>(file: Vec<u8>, what: &str) -> Result<T, String> {
    // The surrounding text may be in any encoding; only the ASCII part matters.
    let text = decode_text(file.clone()).map_or(file, String::into_bytes);
    T::from_pem_slice(&text).map_err(|error| match error {
        _ if text.windows(9).any(|word| word == b"ENCRYPTED") => {
            format!(
                "has an encrypted {what}: decrypt it with 'openssl pkey -in FILE -out NEW-FILE'"
            )
        }
        Error::NoItemsFound => format!("has no {what} in PEM form"),
        _ => format!("has a damaged {what}"),
    })
}

/// A file with one certificate.
pub(super) fn certificate(der: &[u8]) -> Result<String, String> {
    encode_string("CERTIFICATE", LineEnding::LF, der)
        .map_err(|error| format!("cannot write a certificate: {error}"))
}
