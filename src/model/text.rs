//! Decodes text files in the encodings that common editors write.

use encoding_rs::UTF_8;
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
    /// Zeros within the text. They are valid Unicode, and would reach a parser that cannot name their cause.
    #[error(
        "it has zero bytes, like UTF-32 or UTF-16 without a byte-order mark: save the file as UTF-8"
    )]
    Zeros,
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, as Windows saves it (`Out-File` of PowerShell 5, "Unicode" in
/// Notepad). The text has no mark.
pub fn decode_text(bytes: Vec<u8>) -> Result<String, TextError> {
    let (text, fault) = decode(&bytes);

    // Programs in C may write a string with its final zero.
    if text.trim_end_matches('\0').contains('\0') {
        return Err(TextError::Zeros);
    }
    match fault {
        Some(fault) => Err(fault),
        None => Ok(text.into_owned()),
    }
}

/// The text with U+FFFD for whatever is malformed, and the first such fault.
fn decode(bytes: &[u8]) -> (Cow<'_, str>, Option<TextError>) {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);

    let fault = is_malformed.then(|| match str::from_utf8(bytes) {
        Err(error) if encoding == UTF_8 => {
            let (valid, rest) = bytes.split_at(error.valid_up_to());
            TextError::CodePage {
                line: 1 + valid.iter().filter(|byte| **byte == b'\n').count(),
                byte: rest[0],
            }
        }
        _ => TextError::Utf16,
    });
    (text, fault)
}

/// Replaces what is not Unicode in a JSON document by U+FFFD, as Go's decoder does: bytes that are not UTF-8, and
/// escaped surrogates without their other half. Programs produce both when they cut a text short. Like a file, the
/// document may have a byte-order mark.
pub fn repair_json(document: &[u8]) -> Cow<'_, str> {
    let (mut text, _) = decode(document);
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
        ] {
            assert_eq!(super::repair_json(&bytes), text, "{bytes:?}");
            assert_eq!(decode_text(bytes.clone()).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode_text(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode_text(b"a\n\0".to_vec()).as_deref(), Ok("a\n\0"));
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
        let code_page = |line, byte| TextError::CodePage { line, byte };

        for (bytes, fault) in [
            (&b"a\nb\n\xe9t\xe9"[..], code_page(3, 0xe9)),
            (b"\xef\xbb\xbf\xef\xbf\xbd\n\xe9", code_page(2, 0xe9)),
            (b"\xff\xfe{\0}", TextError::Utf16),
            (b"\xfe\xff\xd8\x3d\0}", TextError::Utf16),
            (b"{\0\xe9\0}\0", TextError::Zeros),
            (b"\0{\0}", TextError::Zeros),
            (b"\xff\xfe\0\0{\0\0\0", TextError::Zeros),
            (b"\0\0\xfe\xff\0\0\0{", TextError::Zeros),
        ] {
            assert_eq!(decode_text(bytes.to_vec()), Err(fault), "{bytes:?}");
        }
    }
}
