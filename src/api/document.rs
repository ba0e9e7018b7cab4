//! Writes Go-compatible JSON directly into one buffer. Used for large list responses, where serde's per-field calls
//! would dominate the cost.

mod parts;
mod pretty;

pub use parts::DocumentParts;

use super::json::{Layout, write_compact};
use muster_model::{NodeId, Pairs};
use parts::PartCursor;
use pretty::PrettyPrinter;
use serde::Serialize;
use std::collections::BTreeMap;

/// A document under construction. What is written is compact; [`Document::finish`] lays it out.
#[derive(Debug, Default)]
pub struct Document {
    out: Vec<u8>,
    cursor: PartCursor,
}

/// A longer string is written in pieces, between which a [part](DocumentParts) can end.
const TEXT_PIECE_BYTES: usize = 32 << 10;

/// Bytes that need escaping: 1 if JSON or Go always escapes it, 2 if it may start U+2028 or U+2029.
const SPECIAL: [u8; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 0x20 {
        table[byte] = 1;
        byte += 1;
    }
    table[b'"' as usize] = 1;
    table[b'\\' as usize] = 1;
    table[b'<' as usize] = 1;
    table[b'>' as usize] = 1;
    table[b'&' as usize] = 1;
    table[0xe2] = 2;
    table
};

impl Document {
    /// An empty document with `bytes` preallocated.
    pub fn with_capacity(bytes: usize) -> Document {
        Document {
            out: Vec::with_capacity(bytes),
            cursor: PartCursor::default(),
        }
    }

    /// Appends literal JSON, unescaped.
    pub fn raw(&mut self, json: &str) {
        self.out.extend_from_slice(json.as_bytes());
    }

    /// Writes a value through serde. No part ends within it, so it should be one row.
    pub fn value<T: Serialize + ?Sized>(&mut self, value: &T) {
        write_compact(&mut self.out, value);
    }

    /// Writes a quoted, escaped string.
    pub fn text(&mut self, text: &str) {
        self.out.push(b'"');
        if text.len() <= TEXT_PIECE_BYTES {
            self.escaped(text);
        } else {
            let start_of = |piece: usize| text.floor_char_boundary(piece * TEXT_PIECE_BYTES);
            let pieces = 0..text.len().div_ceil(TEXT_PIECE_BYTES);
            self.sequence(pieces, "", |to, piece| {
                to.escaped(&text[start_of(piece)..start_of(piece + 1)]);
            });
        }
        self.out.push(b'"');
    }

    fn escaped(&mut self, text: &str) {
        let bytes = text.as_bytes();
        let mut from = 0;
        for (at, &byte) in bytes.iter().enumerate() {
            let special = match SPECIAL[usize::from(byte)] {
                0 => continue,
                2 if !matches!(bytes.get(at + 1..at + 3), Some([0x80, 0xa8 | 0xa9])) => continue,
                _ => byte,
            };
            self.out.extend_from_slice(&bytes[from..at]);
            from = at + self.escape(special, bytes.get(at + 2).copied());
        }
        self.out.extend_from_slice(&bytes[from..]);
    }

    /// Escapes the character that starts with `byte` and returns its length. `third` distinguishes U+2028 from U+2029.
    fn escape(&mut self, byte: u8, third: Option<u8>) -> usize {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        match byte {
            b'"' => self.raw("\\\""),
            b'\\' => self.raw("\\\\"),
            b'\n' => self.raw("\\n"),
            b'\r' => self.raw("\\r"),
            b'\t' => self.raw("\\t"),
            0xe2 => {
                self.raw(if third == Some(0xa8) {
                    "\\u2028"
                } else {
                    "\\u2029"
                });
                return 3;
            }
            byte => self.out.extend_from_slice(&[
                b'\\',
                b'u',
                b'0',
                b'0',
                HEX[usize::from(byte >> 4)],
                HEX[usize::from(byte & 15)],
            ]),
        }
        1
    }

    /// Writes a number.
    pub fn number(&mut self, number: i64) {
        if number < 0 {
            self.out.push(b'-');
        }
        self.index(number.unsigned_abs());
    }

    /// Writes an unsigned number.
    pub fn index(&mut self, mut number: u64) {
        let mut digits = [0; 20];
        let mut at = digits.len();
        loop {
            at -= 1;
            digits[at] = b'0' + (number % 10) as u8;
            number /= 10;
            if number == 0 {
                break;
            }
        }
        self.out.extend_from_slice(&digits[at..]);
    }

    /// Writes a boolean.
    pub fn truth(&mut self, truth: bool) {
        self.raw(if truth { "true" } else { "false" });
    }

    /// Writes a node ID, or `""` if there is none.
    pub fn id(&mut self, id: Option<NodeId>) {
        self.out.push(b'"');
        if let Some(id) = id {
            let mut buffer = uuid::Uuid::encode_buffer();
            let text: &str = uuid::Uuid::from_u128(id.as_u128())
                .hyphenated()
                .encode_lower(&mut buffer);
            self.raw(text);
        }
        self.out.push(b'"');
    }

    /// Writes a list.
    pub fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        write: impl FnMut(&mut Document, T),
    ) {
        self.out.push(b'[');
        self.sequence(items, ",", write);
        self.out.push(b']');
    }

    /// Writes a list of strings.
    pub fn texts<'t>(&mut self, texts: impl IntoIterator<Item = &'t str>) {
        self.list(texts, Document::text);
    }

    /// Writes an object. The keys must already be sorted.
    pub fn object<'k, T>(
        &mut self,
        fields: impl IntoIterator<Item = (&'k str, T)>,
        mut write: impl FnMut(&mut Document, T),
    ) {
        self.out.push(b'{');
        self.sequence(fields, ",", |to, (key, value)| {
            to.text(key);
            to.out.push(b':');
            write(to, value);
        });
        self.out.push(b'}');
    }

    /// Writes pairs as an object, or `null` if there are none.
    pub fn map_or_null(&mut self, map: &BTreeMap<String, String>) {
        match map.is_empty() {
            true => self.raw("null"),
            false => self.object(
                map.iter()
                    .map(|(key, value)| (key.as_str(), value.as_str())),
                Document::text,
            ),
        }
    }

    /// Writes pairs as an object.
    pub fn pairs(&mut self, pairs: &Pairs) {
        self.object(pairs.iter(), Document::text);
    }

    /// Returns the bytes in the given layout.
    pub fn finish(self, layout: Layout) -> Vec<u8> {
        match layout {
            Layout::Compact => self.out,
            Layout::Pretty => PrettyPrinter::default().print(&self.out, true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Document;
    use crate::json::{Layout, to_vec};
    use proptest::prelude::{any, proptest};
    use std::collections::BTreeMap;

    fn written(layout: Layout, write: impl FnOnce(&mut Document)) -> String {
        let mut document = Document::default();
        write(&mut document);
        String::from_utf8(document.finish(layout)).unwrap()
    }

    proptest! {
        #[test]
        fn texts_and_numbers_are_those_of_the_serializer(text in any::<String>(), number in any::<i64>(), index in any::<u64>()) {
            for text in [text.as_str(), "<&>\u{2028}\u{2029}\u{20ac}\u{7f}\u{8}\u{c}\u{0}\"\\\n\r\t"] {
                assert_eq!(written(Layout::Compact, |to| to.text(text)).into_bytes(), to_vec(Layout::Compact, text));
            }
            assert_eq!(written(Layout::Compact, |to| to.number(number)), number.to_string());
            assert_eq!(written(Layout::Compact, |to| to.index(index)), index.to_string());
        }

        #[test]
        fn both_layouts_are_those_of_the_serializer(map in proptest::collection::btree_map(any::<String>(), proptest::collection::vec(any::<String>(), 0..3), 0..4)) {
            let map: BTreeMap<String, Vec<String>> = map;
            for layout in [Layout::Compact, Layout::Pretty] {
                let ours = written(layout, |to| {
                    to.object(map.iter().map(|(key, texts)| (key.as_str(), texts)), |to, texts| to.texts(texts.iter().map(String::as_str)));
                });
                assert_eq!(ours.into_bytes(), to_vec(layout, &map));
            }
        }
    }
}
