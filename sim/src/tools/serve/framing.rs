//! Splits a stream of HTTP/1 messages into heads and bodies.

/// So much of a body is kept.
const MAX_BODY_BYTES: usize = 16 << 10;
/// A connection that exceeds one of these is no longer read.
pub(super) const MAX_HEAD_BYTES: usize = 64 << 10;
pub(super) const MAX_HEADERS: usize = 128;

/// What comes next in a stream of HTTP/1 messages.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    #[default]
    Head,
    /// The rest of a body with a length.
    Sized(u64),
    ChunkSize,
    /// The rest of a chunk, and then its line end.
    Chunk(u64),
    Trailers,
    /// The stream was not understood, or its body ends with the connection.
    Lost,
}

impl Framing {
    pub fn of(headers: &[httparse::Header<'_>]) -> Option<Framing> {
        if headers
            .iter()
            .any(|it| it.name.eq_ignore_ascii_case("transfer-encoding"))
        {
            return Some(Framing::ChunkSize);
        }
        number(headers, "content-length").map(Framing::Sized)
    }
}

pub(super) fn number(headers: &[httparse::Header<'_>], name: &str) -> Option<u64> {
    let header = headers
        .iter()
        .find(|it| it.name.eq_ignore_ascii_case(name))?;
    std::str::from_utf8(header.value).ok()?.parse().ok()
}

pub(super) enum MessagePart {
    /// The caller sets the framing of the body.
    Head(Vec<u8>),
    Body(Vec<u8>),
}

/// Splits one direction of a connection into heads and bodies.
#[derive(Default)]
pub(super) struct MessageReader {
    pub buffer: Vec<u8>,
    pub framing: Framing,
    body: Vec<u8>,
}

impl MessageReader {
    /// Whether no message has begun since the last one ended.
    pub fn is_between_messages(&self) -> bool {
        self.framing == Framing::Head && self.buffer.is_empty()
    }

    pub fn next_part(&mut self) -> Option<MessagePart> {
        loop {
            self.framing = match self.framing {
                Framing::Head => return self.take_through(b"\r\n\r\n").map(MessagePart::Head),
                Framing::Sized(0) => {
                    self.framing = Framing::Head;
                    return Some(MessagePart::Body(std::mem::take(&mut self.body)));
                }
                Framing::Sized(left) => Framing::Sized(left - self.take_body(left)?),
                Framing::ChunkSize => {
                    match httparse::parse_chunk_size(&self.take_through(b"\r\n")?) {
                        Ok(httparse::Status::Complete((_, 0))) => Framing::Trailers,
                        Ok(httparse::Status::Complete((_, size))) => Framing::Chunk(size),
                        Ok(httparse::Status::Partial) | Err(_) => Framing::Lost,
                    }
                }
                Framing::Chunk(0) => self.take_through(b"\r\n").map(|_| Framing::ChunkSize)?,
                Framing::Chunk(left) => Framing::Chunk(left - self.take_body(left)?),
                Framing::Trailers => match &self.take_through(b"\r\n")?[..] {
                    b"\r\n" => Framing::Sized(0),
                    _ => Framing::Trailers,
                },
                Framing::Lost => {
                    self.buffer.clear();
                    return None;
                }
            };
        }
    }

    fn take_through(&mut self, end: &[u8]) -> Option<Vec<u8>> {
        let found = self.buffer.windows(end.len()).position(|it| it == end);
        if found.is_none() && self.buffer.len() > MAX_HEAD_BYTES {
            self.framing = Framing::Lost;
        }
        Some(self.buffer.drain(..found? + end.len()).collect())
    }

    /// Moves up to `max` bytes to the body, and returns how many. `None` if there are none.
    fn take_body(&mut self, max: u64) -> Option<u64> {
        let length = max.min(self.buffer.len() as u64);
        let room = MAX_BODY_BYTES - self.body.len();

        self.body
            .extend(self.buffer.drain(..length as usize).take(room));
        (length > 0).then_some(length)
    }
}
