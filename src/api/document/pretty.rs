//! Indents compact JSON by four spaces, as Go does.

/// The output for more than this is measured first. A buffer that has to grow takes three times its size for a moment.
const MAX_UNMEASURED_BYTES: usize = 1 << 20;

/// It can be fed a document in parts, cut at any byte.
#[derive(Debug, Clone, Default)]
pub(super) struct PrettyPrinter {
    depth: usize,
    after: LastToken,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LastToken {
    #[default]
    Other,
    /// An empty list or object stays on its line, so the line break waits for the next byte.
    OpeningBracket,
    InString,
    Backslash,
}

impl PrettyPrinter {
    /// The last part ends with a newline.
    pub(super) fn print(&mut self, compact: &[u8], is_last: bool) -> Vec<u8> {
        let capacity = match compact.len() {
            length @ ..=MAX_UNMEASURED_BYTES => length * 2,
            _ => self.length_of(compact) + usize::from(is_last),
        };

        let mut out = Vec::with_capacity(capacity);
        for &byte in compact {
            self.after = self.step(byte, &mut out);
        }

        if is_last {
            out.push(b'\n');
        }
        out
    }

    /// The length of the output for `compact`, without the final newline.
    fn length_of(&self, compact: &[u8]) -> usize {
        let mut printer = self.clone();
        let pieces = compact.chunks(MAX_UNMEASURED_BYTES / 16);
        pieces.map(|piece| printer.print(piece, false).len()).sum()
    }

    fn step(&mut self, byte: u8, out: &mut Vec<u8>) -> LastToken {
        let next = match (self.after, byte) {
            (LastToken::InString, b'\\') => LastToken::Backslash,
            (LastToken::InString, b'"') | (LastToken::OpeningBracket, b'}' | b']') => {
                LastToken::Other
            }
            (LastToken::InString | LastToken::Backslash, _) => LastToken::InString,
            (LastToken::OpeningBracket, _) => {
                self.depth += 1;
                self.break_line(out);
                return self.token(byte, out);
            }
            (LastToken::Other, _) => return self.token(byte, out),
        };
        out.push(byte);
        next
    }

    /// Writes a byte outside of strings.
    fn token(&mut self, byte: u8, out: &mut Vec<u8>) -> LastToken {
        if matches!(byte, b'}' | b']') {
            self.depth -= 1;
            self.break_line(out);
        }

        out.push(byte);
        match byte {
            b'"' => return LastToken::InString,
            b'{' | b'[' => return LastToken::OpeningBracket,
            b',' => self.break_line(out),
            b':' => out.push(b' '),
            _ => {}
        }
        LastToken::Other
    }

    fn break_line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.resize(out.len() + 4 * self.depth, b' ');
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_UNMEASURED_BYTES, PrettyPrinter};

    #[test]
    fn a_large_document_gets_a_buffer_of_its_size() {
        let compact = format!("[{}0]", r#"{"a":[1]},"#.repeat(MAX_UNMEASURED_BYTES / 9));
        let pretty = PrettyPrinter::default().print(compact.as_bytes(), true);

        assert_eq!(pretty.capacity(), pretty.len());
    }
}
