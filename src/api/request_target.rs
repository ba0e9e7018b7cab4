//! Request targets as Go's server takes them.
//!
//! curl sends `?filter=Status=="critical"` as it was typed, and Go serves that. hyper refuses some of those bytes, and
//! cuts a target at `#`. So [`TargetEscaper`] percent-encodes them before hyper reads the connection.
//!
//! It must never touch a body, so it follows each request to its end. hyper alone decides where that is. Where the two
//! could disagree, as on a request with two lengths, the escaper leaves the rest of the connection as it is.

use percent_encoding::percent_encode_byte;

/// The start of a line that is kept. It fits `Content-Length` with any number.
const MAX_LINE_BYTES: usize = 40;

/// Escapes the request targets in the bytes that one HTTP/1 client sends.
#[derive(Debug, Clone)]
pub struct TargetEscaper {
    position: RequestPosition,
    /// What the headers so far say about the body.
    body: BodyFraming,
    /// The start of the current line, and that line's length.
    line: [u8; MAX_LINE_BYTES],
    line_length: u8,
    /// Whether the current line, however long, ends with a carriage return so far.
    ends_with_return: bool,
}

/// Where in a request the next byte is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestPosition {
    /// Between requests, where empty lines are allowed.
    Boundary,
    Method,
    Target,
    /// In a line that ends with a line feed.
    Line(FramingLine),
    /// In a body or a chunk, of which this many bytes remain.
    Data(u64),
    /// The framing was unusual, so nothing is changed any more.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FramingLine {
    Version,
    Header,
    ChunkSize,
    ChunkEnd,
    Trailer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyFraming {
    Absent,
    Length(u64),
    Chunked,
}

impl Default for TargetEscaper {
    fn default() -> TargetEscaper {
        TargetEscaper {
            position: RequestPosition::Boundary,
            body: BodyFraming::Absent,
            line: [0; MAX_LINE_BYTES],
            line_length: 0,
            ends_with_return: false,
        }
    }
}

impl TargetEscaper {
    /// Whether the bytes so far end with a complete request.
    pub fn is_at_boundary(&self) -> bool {
        self.position == RequestPosition::Boundary
    }

    /// Takes the next bytes of the connection. Returns their replacement, unless they need none.
    pub fn escape(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let mut escaped = Vec::new();
        let mut copied = 0;
        let mut at = 0;

        while at < input.len() {
            if self.position == RequestPosition::Target && needs_escape(input[at]) {
                escaped.extend_from_slice(&input[copied..at]);
                escaped.extend_from_slice(percent_encode_byte(input[at]).as_bytes());
                at += 1;
                copied = at;
            } else {
                at += self.advance(&input[at..]);
            }
        }

        if copied == 0 {
            return None;
        }
        escaped.extend_from_slice(&input[copied..]);
        Some(escaped)
    }

    /// Consumes the start of `input`, and returns its length.
    fn advance(&mut self, input: &[u8]) -> usize {
        use RequestPosition::{Boundary, Data, Line, Method, Target, Unknown};

        self.position = match (self.position, input[0]) {
            (Unknown, _) => return input.len(),
            (Line(kind), _) => return self.advance_line(kind, input),
            (Data(remaining), _) => return self.advance_body(remaining, input),
            (Boundary, b'\r' | b'\n') => Boundary,
            (Method | Target, b'\r' | b'\n') => Unknown,
            (Method, b' ') => Target,
            (Boundary | Method, _) => Method,
            (Target, b' ') => Line(FramingLine::Version),
            (Target, _) => {
                let ends_run = |byte: &u8| *byte <= b' ' || needs_escape(*byte);
                return input
                    .iter()
                    .position(ends_run)
                    .unwrap_or(input.len())
                    .max(1);
            }
        };
        1
    }

    fn advance_body(&mut self, remaining: u64, input: &[u8]) -> usize {
        let count = remaining.min(input.len() as u64);

        self.position = match (remaining - count, self.body) {
            (0, BodyFraming::Chunked) => RequestPosition::Line(FramingLine::ChunkEnd),
            (0, BodyFraming::Absent | BodyFraming::Length(_)) => RequestPosition::Boundary,
            (remaining, _) => RequestPosition::Data(remaining),
        };
        count as usize
    }

    fn advance_line(&mut self, kind: FramingLine, input: &[u8]) -> usize {
        let end = input.iter().position(|byte| *byte == b'\n');
        let part = &input[..end.unwrap_or(input.len())];

        let start = usize::from(self.line_length);
        let kept = part.len().min(MAX_LINE_BYTES - start);
        self.line[start..start + kept].copy_from_slice(&part[..kept]);
        self.line_length += kept as u8;
        if let Some(last) = part.last() {
            self.ends_with_return = *last == b'\r';
        }

        let Some(end) = end else {
            return input.len();
        };
        self.position = self.end_line(kind).unwrap_or(RequestPosition::Unknown);
        end + 1
    }

    /// The position after a complete line. `None` if that line is unusual.
    fn end_line(&mut self, kind: FramingLine) -> Option<RequestPosition> {
        use RequestPosition::{Boundary, Data, Line};

        let line = &self.line[..usize::from(std::mem::take(&mut self.line_length))];
        let ends_with_return = std::mem::take(&mut self.ends_with_return);

        match kind {
            FramingLine::Version => {
                self.body = BodyFraming::Absent;
                Some(Line(FramingLine::Header))
            }
            FramingLine::Header if matches!(line, b"" | b"\r") => Some(match self.body {
                BodyFraming::Absent | BodyFraming::Length(0) => Boundary,
                BodyFraming::Length(length) => Data(length),
                BodyFraming::Chunked => Line(FramingLine::ChunkSize),
            }),
            FramingLine::Header => {
                self.body = with_header(self.body, line)?;
                Some(Line(FramingLine::Header))
            }
            // Within a chunked body hyper takes no bare line feed for the end of a line.
            _ if !ends_with_return => None,
            FramingLine::ChunkSize => {
                // Padding or an extension may follow.
                let digits = line.iter().position(|byte| !byte.is_ascii_hexdigit())?;
                match number(&line[..digits], 16)? {
                    0 => Some(Line(FramingLine::Trailer)),
                    size => Some(Data(size)),
                }
            }
            FramingLine::ChunkEnd => (line == b"\r").then_some(Line(FramingLine::ChunkSize)),
            FramingLine::Trailer if line == b"\r" => Some(Boundary),
            FramingLine::Trailer => Some(Line(FramingLine::Trailer)),
        }
    }
}

fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'#' | b'<' | b'>' | b'`' | 0x80..)
}

/// The framing after the header that begins with `line`. `None` if that makes it unusual.
fn with_header(body: BodyFraming, line: &[u8]) -> Option<BodyFraming> {
    let value_of = |name: &str| {
        let (start, value) = line.split_at_checked(name.len())?;
        start
            .eq_ignore_ascii_case(name.as_bytes())
            .then_some(value.trim_ascii())
    };

    let framing = if let Some(length) = value_of("content-length:") {
        BodyFraming::Length(number(length, 10)?)
    } else if let Some(coding) = value_of("transfer-encoding:") {
        coding
            .eq_ignore_ascii_case(b"chunked")
            .then_some(BodyFraming::Chunked)?
    } else {
        return Some(body);
    };
    let is_consistent = body == BodyFraming::Absent || body == framing;
    (is_consistent && line.len() < MAX_LINE_BYTES).then_some(framing)
}

/// Digits alone, without a sign.
fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let text = std::str::from_utf8(digits).ok()?;
    u64::from_str_radix(text, radix)
        .ok()
        .filter(|_| !text.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use super::TargetEscaper;
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    const RAW: &str = "GET /<a>?b=\"`#é\" HTTP/1.1\r\nIf-Match: \"<\"\r\n\r\n";
    const ESCAPED: &str = "GET /%3Ca%3E?b=%22%60%23%C3%A9%22 HTTP/1.1\r\nIf-Match: \"<\"\r\n\r\n";

    /// What hyper reads if `input` arrives in pieces of `size`, and whether it ends at a boundary.
    fn escaped(input: &str, size: usize) -> (String, bool) {
        let mut escaper = TargetEscaper::default();
        let pieces = input.as_bytes().chunks(size);
        let output = pieces.flat_map(|piece| escaper.escape(piece).unwrap_or(piece.to_vec()));
        let output = String::from_utf8(output.collect()).unwrap();
        (output, escaper.is_at_boundary())
    }

    #[test]
    fn nothing_changes_after_framing_that_hyper_could_read_otherwise() {
        let long_length = format!("Content-Length: {:0>40}\r\n\r\n", RAW.len());
        let long_coding = format!("Transfer-Encoding: chunked{:20}, gzip\r\n\r\n0\r\n\r\n", "");

        for framing in [
            "Content-Length: 0\r\nContent-Length: 1\r\n\r\n",
            "Content-Length: 0, 0\r\n\r\n",
            "Content-Length: +0\r\n\r\n",
            "Content-Length: 0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
            "Transfer-Encoding: chunked\r\n\r\n0\n\n",
            "Transfer-Encoding: chunked\r\n\r\n0\r\nTrailer: a\n\r\n",
            &long_length,
            &long_coding,
        ] {
            let input = format!("PUT / HTTP/1.1\r\n{framing}{RAW}");
            assert_eq!(escaped(&input, 7), (input, false));
        }
    }

    #[test]
    fn an_unfinished_request_is_no_boundary() {
        let request = "PUT / HTTP/1.0\nContent-Length: 2\n\nab";
        for length in 1..request.len() {
            assert!(!escaped(&request[..length], 99).1, "{length}");
        }
        assert!(escaped(request, 99).1);
    }

    proptest! {
        #[test]
        fn targets_are_escaped_and_bodies_never(copies in 0..3_usize, size in 1..200_usize) {
            let body = RAW.repeat(copies);
            let with_length = format!("PUT / HTTP/1.1\r\ncontent-LENGTH:  {}\r\n\r\n{body}\r\n", body.len());
            let chunks = format!("0{:X} ;a={size:050}\r\n{RAW}\r\n", RAW.len()).repeat(copies);
            let chunked = format!("PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}0\r\nA: <\r\n\r\n");

            let around = |request: &str| [request, &with_length, request, &chunked, request].concat();
            let (output, is_at_boundary) = escaped(&around(RAW), size);
            prop_assert_eq!(output, around(ESCAPED));
            prop_assert!(is_at_boundary);
        }
    }
}
