//! Decodes text files in the encodings that common editors write.

use std::borrow::Cow;

/// A text decoding error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// Invalid UTF-8, most likely a legacy code page, which cannot be detected reliably.
    #[error("line {line} has the byte 0x{byte:02x}, which is not UTF-8: save the file as UTF-8")]
    CodePage {
        /// The line number, from 1.
        line: usize,
        /// The invalid byte.
        byte: u8,
    },
    /// Invalid UTF-16: truncated, or with an unpaired surrogate.
    #[error("it is marked as UTF-16 and is none: save the file as UTF-8")]
    Utf16,
    /// UTF-32.
    #[error("it is UTF-32: save the file as UTF-8")]
    Utf32,
}

/// Decodes UTF-8, or UTF-16 as Windows saves it (`Out-File` of PowerShell 5, "Unicode" in Notepad), and strips the
/// byte-order mark.
///
/// UTF-16 without a mark is detected by a zero in its first two bytes, since configuration and JSON start with an ASCII
/// character.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, TextError> {
    match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError::Utf32),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [1..=255, 0, 1..=255, ..] => utf16(&bytes, u16::from_le_bytes),
        [0, 1..=255, 0, ..] => utf16(&bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

/// Replaces what is not Unicode in a JSON document by U+FFFD, as Go's decoder does: bytes that are not UTF-8, and
/// escaped surrogates without their other half. Programs produce both when they cut a text short.
pub fn repair_json(document: &[u8]) -> Cow<'_, str> {
    let mut text = String::from_utf8_lossy(document);
    let mut at = 0;

    while let Some(distance) = text.bytes().skip(at).position(|byte| byte == b'\\') {
        at += distance;
        at += match (escaped_unit(&text, at), escaped_unit(&text, at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => 12,
            (Some(0xd800..0xe000), _) => {
                text.to_mut().replace_range(at..at + 6, r"\ufffd");
                6
            }
            _ => 2,
        };
    }
    text
}

/// The UTF-16 code unit that is escaped at byte `at`.
fn escaped_unit(text: &str, at: usize) -> Option<u16> {
    let digits = text.get(at..at + 6)?.strip_prefix(r"\u")?;
    u16::from_str_radix(digits, 16).ok()
}

/// Describes a JSON syntax error, with a hint for common causes.
pub fn json_fault(text: &str, error: &serde_json::Error) -> String {
    let line = text
        .lines()
        .nth(error.line().saturating_sub(1))
        .unwrap_or_default()
        .trim_start();
    let has_comment = |line: &str| ["#", "//", "/*"].iter().any(|mark| line.starts_with(mark));
    let cause = match line {
        line if has_comment(line) => "; JSON has no comments",
        line if line.starts_with("```") => {
            "; the fence of a Markdown page is not part of the JSON in it"
        }
        line if line.contains(['\u{201c}', '\u{201d}', '\u{201e}']) => {
            "; JSON takes straight quotes only"
        }
        _ => "",
    };
    format!("{error}{cause}")
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().map(|two| unit(*two))).collect();
    text.ok()
        .filter(|_| rest.is_empty())
        .ok_or(TextError::Utf16)
}

fn utf8(bytes: Vec<u8>) -> Result<String, TextError> {
    let text = String::from_utf8(bytes).map_err(|error| {
        let (at, bytes) = (error.utf8_error().valid_up_to(), error.as_bytes());
        TextError::CodePage {
            line: 1 + bytes[..at].iter().filter(|byte| **byte == b'\n').count(),
            byte: bytes[at],
        }
    })?;
    Ok(text
        .strip_prefix('\u{feff}')
        .map(str::to_owned)
        .unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::{TextError, decode_text, json_fault};

    #[test]
    fn json_that_was_cut_inside_a_character_is_repaired() {
        for (document, text) in [
            (&b"\"gr\xc3\""[..], "gr\u{fffd}"),
            (br#""ok \ud83d""#, "ok \u{fffd}"),
            (
                br#""\ude00\ud83d\uD83D\ude00""#,
                "\u{fffd}\u{fffd}\u{1f600}",
            ),
            (br#""\\ud83d\n""#, "\\ud83d\n"),
        ] {
            let repaired = super::repair_json(document);
            assert_eq!(serde_json::from_str::<String>(&repaired).unwrap(), text);
        }
    }

    #[test]
    fn what_windows_saves_is_the_same_text() {
        let text = "{\"é\": \"\u{1f980}\"}\r\n";
        let wide =
            |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let marked = |mark: &[u8], rest: Vec<u8>| [mark, &rest].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked(b"\xef\xbb\xbf", text.as_bytes().to_vec()),
            marked(b"\xff\xfe", wide(u16::to_le_bytes)),
            marked(b"\xfe\xff", wide(u16::to_be_bytes)),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(bytes.clone()).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode_text(Vec::new()).as_deref(), Ok(""));
    }

    #[test]
    fn a_fault_in_json_is_told_with_what_people_mean() {
        let fault = |text: &str| {
            json_fault(
                text,
                &serde_json::from_str::<serde::de::IgnoredAny>(text).unwrap_err(),
            )
        };
        assert_eq!(
            fault("{\n  // the port\n  \"a\": 1}"),
            "key must be a string at line 2 column 3; JSON has no comments"
        );
        assert!(fault("# by me\n{}").ends_with("; JSON has no comments"));
        assert!(fault("```json\n{}\n```").contains("Markdown"));
        assert!(fault("{\u{201c}a\u{201d}: 1}").ends_with("straight quotes only"));
        assert_eq!(fault("{\"a\": }"), "expected value at line 1 column 7");
    }

    #[test]
    fn what_is_no_text_is_told_with_its_cause() {
        assert_eq!(
            decode_text(b"a\nb\n\xe9t\xe9".to_vec()),
            Err(TextError::CodePage {
                line: 3,
                byte: 0xe9
            })
        );
        assert_eq!(decode_text(b"\xff\xfe{\0}".to_vec()), Err(TextError::Utf16));
        assert_eq!(
            decode_text(b"\xff\xfe\0\0{\0\0\0".to_vec()),
            Err(TextError::Utf32)
        );
    }
}
