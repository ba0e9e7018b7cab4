//! A streaming parser for the response to an HTTP check (RFC 9112). It does not buffer the body.
//!
//! It is sans-IO, and its output does not depend on how the input is split. The head is parsed once, when it is
//! complete, so a server that sends it byte by byte costs no more than any other.

use super::chunks::Chunks;
pub use crate::response_error::{MAX_HEAD_BYTES, ResponseError};

/// How much of a malformed response an error quotes.
const MAX_QUOTE_BYTES: usize = 64;

/// The status line and the headers that a check uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseHead {
    /// The three-digit status code.
    pub status: u16,
    /// Status code and reason phrase, as the server sent them.
    pub status_line: String,
    /// The `Location` header.
    pub location: Option<String>,
    /// Whether the body is an event stream, which is not meant to end.
    pub is_event_stream: bool,
    length: BodyLength,
}

/// How the end of a body is determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyLength {
    /// By `Content-Length`.
    Bytes(u64),
    /// By the chunked transfer coding.
    Chunked,
    /// By the end of the connection.
    UntilEnd,
}

/// Whether the response to this request can have a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    /// Any method but `HEAD`.
    Allowed,
    /// The request was a `HEAD`.
    None,
}

/// Incrementally parses one HTTP/1.1 response.
#[derive(Debug)]
pub struct ResponseReader {
    body: Body,
    state: BodyState,
    head: Option<ResponseHead>,
}

#[derive(Debug)]
enum BodyState {
    Head { text: Vec<u8>, searched: usize },
    Bytes(u64),
    Chunks(Chunks),
    UntilEnd,
    Done,
}

impl ResponseReader {
    /// Creates a parser that expects a status line.
    pub fn new(body: Body) -> ResponseReader {
        ResponseReader {
            body,
            state: BodyState::Head {
                text: Vec::new(),
                searched: 0,
            },
            head: None,
        }
    }

    /// The head, once it is complete.
    pub fn head(&self) -> Option<&ResponseHead> {
        self.head.as_ref()
    }

    /// Whether the response is complete.
    pub fn is_done(&self) -> bool {
        matches!(self.state, BodyState::Done)
    }

    /// Feeds `bytes` and passes body data to `sink`. Bytes after the response are ignored.
    pub fn take(
        &mut self,
        mut bytes: &[u8],
        sink: &mut impl FnMut(&[u8]),
    ) -> Result<(), ResponseError> {
        while !bytes.is_empty() {
            match &mut self.state {
                BodyState::Head { text, searched } => {
                    let taken = bytes.len().min(MAX_HEAD_BYTES + 1 - text.len());
                    text.extend_from_slice(&bytes[..taken]);
                    let Some(end) = head_end(text, searched)? else {
                        if text.len() > MAX_HEAD_BYTES {
                            return Err(ResponseError::HeadTooLong);
                        }
                        return Ok(());
                    };
                    let surplus = text.len() - end;
                    bytes = &bytes[taken - surplus..];
                    let head = parse_head(&text[..end])?;
                    self.begin_body(head);
                }
                BodyState::Bytes(left) => {
                    let n = bytes
                        .len()
                        .min(usize::try_from(*left).unwrap_or(usize::MAX));
                    sink(&bytes[..n]);
                    *left -= n as u64;
                    if *left == 0 {
                        self.state = BodyState::Done;
                    }
                    return Ok(());
                }
                BodyState::Chunks(chunks) => {
                    if chunks.take(bytes, sink)? {
                        self.state = BodyState::Done;
                    }
                    return Ok(());
                }
                BodyState::UntilEnd => {
                    sink(bytes);
                    return Ok(());
                }
                BodyState::Done => return Ok(()),
            }
        }
        Ok(())
    }

    /// Signals the end of the connection. Fails if that truncates the response.
    pub fn end(&mut self) -> Result<(), ResponseError> {
        match &self.state {
            BodyState::Head { text, .. } => Err(ResponseError::Ended {
                empty: text.is_empty(),
            }),
            BodyState::Bytes(_) | BodyState::Chunks(_) => {
                Err(ResponseError::Ended { empty: false })
            }
            BodyState::UntilEnd | BodyState::Done => {
                self.state = BodyState::Done;
                Ok(())
            }
        }
    }

    fn begin_body(&mut self, head: ResponseHead) {
        // Interim responses (RFC 9110, section 15.2) precede the final one.
        if matches!(head.status, 100..=199) && head.status != 101 {
            self.state = BodyState::Head {
                text: Vec::new(),
                searched: 0,
            };
            return;
        }
        self.state = match head.length {
            _ if self.body == Body::None || matches!(head.status, 101 | 204 | 304) => {
                BodyState::Done
            }
            BodyLength::Bytes(0) => BodyState::Done,
            BodyLength::Bytes(left) => BodyState::Bytes(left),
            BodyLength::Chunked => BodyState::Chunks(Chunks::default()),
            BodyLength::UntilEnd => BodyState::UntilEnd,
        };
        self.head = Some(head);
    }
}

/// The offset after the head's first empty line. `searched` tracks how far earlier calls have scanned. Input that does
/// not start like HTTP is rejected at once, because its end may never come.
fn head_end(text: &[u8], searched: &mut usize) -> Result<Option<usize>, ResponseError> {
    const BEGINNING: &[u8] = b"HTTP/";
    if !text.iter().zip(BEGINNING).all(|(is, should)| is == should) {
        return Err(ResponseError::NotHttp(quote(
            text.split(|byte| *byte == b'\n').next().unwrap_or_default(),
        )));
    }
    let newlines = text
        .iter()
        .enumerate()
        .skip(*searched)
        .filter(|(_, byte)| **byte == b'\n');
    for (at, _) in newlines {
        match text.get(at + 1..) {
            Some([b'\n', ..]) => return Ok(Some(at + 2)),
            Some([b'\r', b'\n', ..]) => return Ok(Some(at + 3)),
            Some(_) | None => {}
        }
    }
    *searched = text.len().saturating_sub(2);
    Ok(None)
}

fn quote(line: &[u8]) -> String {
    String::from_utf8_lossy(&line[..line.len().min(MAX_QUOTE_BYTES)])
        .trim_end()
        .to_owned()
}

/// A placeholder status line for `httparse`. The real one is parsed separately, so that errors match Go's.
const ANY_STATUS: &[u8] = b"HTTP/1.1 200\r\n";

fn parse_head(text: &[u8]) -> Result<ResponseHead, ResponseError> {
    let (first, lines) = text.split_at(
        text.iter()
            .position(|byte| *byte == b'\n')
            .map_or(text.len(), |end| end + 1),
    );
    let (status, status_line) = parse_status_line(first.trim_ascii_end())?;
    let mut head = ResponseHead {
        status,
        status_line,
        location: None,
        length: BodyLength::UntilEnd,
        is_event_stream: false,
    };
    let text = [ANY_STATUS, lines].concat();
    let mut headers =
        vec![httparse::EMPTY_HEADER; lines.iter().filter(|byte| **byte == b'\n').count()];
    let count = parse_headers(&text, &mut headers)
        .ok_or_else(|| ResponseError::Header(broken_line(lines)))?;
    for header in &headers[..count] {
        take_header(&mut head, header.name.as_bytes(), header.value)?;
    }
    Ok(head)
}

/// Returns the number of headers, or `None` if one is malformed. Like Go, it accepts spaces before the colon and folded
/// lines.
fn parse_headers<'a>(text: &'a [u8], headers: &mut [httparse::Header<'a>]) -> Option<usize> {
    let mut parser = httparse::ParserConfig::default();
    parser.allow_spaces_after_header_name_in_responses(true);
    parser.allow_obsolete_multiline_headers_in_responses(true);
    parser.allow_space_before_first_header_name(true);
    let mut response = httparse::Response::new(headers);
    let parsed = parser.parse_response(&mut response, text).ok()?;
    parsed.is_complete().then_some(response.headers.len())
}

/// The first malformed header line.
fn broken_line(lines: &[u8]) -> String {
    let is_broken = |line: &&[u8]| {
        let text = [ANY_STATUS, line, b"\n\n"].concat();
        !line.starts_with(b" ")
            && !line.starts_with(b"\t")
            && parse_headers(&text, &mut [httparse::EMPTY_HEADER]).is_none()
    };
    quote(
        lines
            .split(|byte| *byte == b'\n')
            .find(is_broken)
            .unwrap_or_default(),
    )
}

/// Splits `HTTP/1.1 200 OK` into `200` and `200 OK`.
fn parse_status_line(line: &[u8]) -> Result<(u16, String), ResponseError> {
    let refused = || ResponseError::NotHttp(quote(line));
    let space = line
        .iter()
        .position(|byte| *byte == b' ')
        .ok_or_else(refused)?;
    let (version, rest) = line.split_at(space);
    let [b'H', b'T', b'T', b'P', b'/', b'0'..=b'9', b'.', b'0'..=b'9'] = version else {
        return Err(refused());
    };
    let rest = rest.trim_ascii();
    let code = rest.split(|byte| *byte == b' ').next().unwrap_or_default();
    let status = std::str::from_utf8(code)
        .ok()
        .filter(|code| code.len() == 3 && code.bytes().all(|b| b.is_ascii_digit()));
    let status = status
        .and_then(|code| code.parse().ok())
        .ok_or_else(|| ResponseError::Status(quote(code)))?;
    Ok((status, String::from_utf8_lossy(rest).into_owned()))
}

/// Records the headers that set the redirect target and the body length (RFC 9112, section 6.3).
fn take_header(head: &mut ResponseHead, name: &[u8], value: &[u8]) -> Result<(), ResponseError> {
    if name.eq_ignore_ascii_case(b"location") {
        head.location = head
            .location
            .take()
            .or_else(|| Some(String::from_utf8_lossy(value).into_owned()));
    } else if name.eq_ignore_ascii_case(b"content-type") {
        let kind = value
            .split(|byte| *byte == b';')
            .next()
            .unwrap_or_default()
            .trim_ascii();
        head.is_event_stream = kind.eq_ignore_ascii_case(b"text/event-stream");
    } else if name.eq_ignore_ascii_case(b"transfer-encoding") {
        let last = value
            .rsplit(|byte| *byte == b',')
            .next()
            .unwrap_or_default()
            .trim_ascii();
        head.length = if last.eq_ignore_ascii_case(b"chunked") {
            BodyLength::Chunked
        } else {
            BodyLength::UntilEnd
        };
    } else if name.eq_ignore_ascii_case(b"content-length") {
        let refused = || ResponseError::Length(quote(value));
        let digits = std::str::from_utf8(value)
            .ok()
            .filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
        let bytes = digits
            .and_then(|digits| digits.parse().ok())
            .ok_or_else(refused)?;
        head.length = match head.length {
            BodyLength::Chunked => BodyLength::Chunked,
            BodyLength::Bytes(other) if other != bytes => return Err(refused()),
            BodyLength::Bytes(_) | BodyLength::UntilEnd => BodyLength::Bytes(bytes),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests;
