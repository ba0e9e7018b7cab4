//! Base64 as clients send it.

use base64::Engine;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, PAD};

/// Go ignores the unused bits of the last symbol.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    PAD.with_decode_allow_trailing_bits(true),
);

/// Decodes base64 (RFC 4648 section 4). Line breaks are ignored, as in Go: `base64` and PEM tools insert one every 64
/// or 76 characters.
///
/// # Errors
/// The offset of the first invalid byte.
pub fn from_base64(text: &str) -> Result<Vec<u8>, usize> {
    use base64::DecodeError::{InvalidByte, InvalidLastSymbol, InvalidLength, InvalidPadding};
    let is_end = |c: char| matches!(c, '\r' | '\n');
    let decoded = if text.contains(is_end) {
        LENIENT.decode(text.replace(is_end, ""))
    } else {
        LENIENT.decode(text)
    };
    decoded.map_err(|error| match error {
        InvalidByte(at, _) | InvalidLastSymbol(at, _) => {
            let mut sent = text
                .bytes()
                .enumerate()
                .filter(|(_, byte)| !matches!(byte, b'\r' | b'\n'));
            sent.nth(at).map_or(text.len(), |(place, _)| place)
        }
        InvalidLength(_) | InvalidPadding => text.len(),
    })
}

#[cfg(test)]
mod tests {
    use super::from_base64;

    #[test]
    fn the_unused_bits_of_the_last_symbol_may_be_set() {
        assert_eq!(from_base64("eB=="), Ok(b"x".to_vec()));
    }

    #[test]
    fn ends_of_lines_are_overlooked_and_other_bytes_are_told_where_they_stand() {
        assert_eq!(from_base64("MTIz\r\nNDU2\n"), Ok(b"123456".to_vec()));
        assert_eq!(from_base64(""), Ok(Vec::new()));
        assert_eq!(
            (
                from_base64("!!!"),
                from_base64("MTIz\nND!2"),
                from_base64("MTI")
            ),
            (Err(0), Err(7), Err(3))
        );
        assert_eq!(from_base64("MT Iz"), Err(2));
    }
}
