//! Reads the HTTP messages that pass through a connection, without changing or delaying a byte.

use muster_checker::Nanos;
use percent_encoding::percent_decode_str;
use sim_record::HostId;
use sim_world as world;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::UnboundedSender;

/// So much of a body is kept.
pub(super) const MAX_BODY_BYTES: usize = 16 << 10;
/// A connection that exceeds one of these is no longer read.
const MAX_HEAD_BYTES: usize = 64 << 10;
const MAX_HEADERS: usize = 128;
const MAX_PIPELINED: usize = 64;
/// So much of a request's target is shown.
const MAX_SHOWN_CHARS: usize = 200;

/// A request and its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpExchange {
    pub agent: HostId,
    pub from: Nanos,
    pub to: Nanos,
    pub method: String,
    /// The path and the query.
    pub target: String,
    pub request: Vec<u8>,
    /// `None` if the connection ended first.
    pub status: Option<u16>,
    /// `X-Consul-Index`.
    pub index: Option<u64>,
    pub response: Vec<u8>,
}

impl HttpExchange {
    /// The decoded path after `/v1/`.
    pub fn route(&self) -> String {
        let path = self.target.split('?').next().unwrap_or_default();
        let route = path.strip_prefix("/v1/").unwrap_or(path);
        percent_decode_str(route).decode_utf8_lossy().into_owned()
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        let mut pairs = self
            .parameters()
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    fn parameters(&self) -> impl Iterator<Item = &str> {
        let query = self.target.split_once('?').map(|(_, query)| query);
        query.into_iter().flat_map(|query| query.split('&'))
    }

    /// The method and the target, without these parameters.
    pub fn line_without(&self, names: &[&str]) -> String {
        let path = self.target.split('?').next().unwrap_or_default();
        let is_kept = |pair: &&str| !names.contains(&pair.split('=').next().unwrap_or_default());

        let query = Vec::from_iter(self.parameters().filter(is_kept)).join("&");
        let mark = if query.is_empty() { "" } else { "?" };
        format!("{} {path}{mark}{query}", self.method)
    }

    /// The request and its outcome, without the ACL token.
    pub fn summary(&self) -> String {
        let line = String::from_iter(self.line_without(&["token"]).chars().take(MAX_SHOWN_CHARS));
        match self.status {
            Some(status) if self.response.trim_ascii() == b"false" => {
                format!("{line}: {status} false")
            }
            Some(status) => format!("{line}: {status}"),
            None => format!("{line}: no response"),
        }
    }
}

/// A client's connection. Each exchange is reported when its response ends, or else when the connection does.
pub(super) struct HttpTap<S> {
    stream: S,
    agent: HostId,
    requests: MessageReader,
    responses: MessageReader,
    open: VecDeque<HttpExchange>,
    finished: UnboundedSender<HttpExchange>,
}

impl<S> HttpTap<S> {
    pub fn new(stream: S, agent: HostId, finished: UnboundedSender<HttpExchange>) -> HttpTap<S> {
        HttpTap {
            stream,
            agent,
            requests: MessageReader::default(),
            responses: MessageReader::default(),
            open: VecDeque::new(),
            finished,
        }
    }

    fn read_requests(&mut self, bytes: &[u8], now: Nanos) {
        self.requests.buffer.extend_from_slice(bytes);

        while let Some(part) = self.requests.next_part() {
            match part {
                MessagePart::Head(head) => {
                    self.requests.framing = self.begin_request(&head, now).unwrap_or(Framing::Lost)
                }
                MessagePart::Body(body) => {
                    if let Some(exchange) = self.open.back_mut() {
                        exchange.request = body;
                    }
                }
            }
        }
    }

    fn begin_request(&mut self, head: &[u8], now: Nanos) -> Option<Framing> {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut request = httparse::Request::new(&mut headers);
        request
            .parse(head)
            .ok()
            .filter(|_| self.open.len() < MAX_PIPELINED)?;

        self.open.push_back(HttpExchange {
            agent: self.agent,
            from: now,
            to: now,
            method: request.method?.to_owned(),
            target: request.path?.to_owned(),
            request: Vec::new(),
            status: None,
            index: None,
            response: Vec::new(),
        });
        Some(Framing::of(request.headers).unwrap_or(Framing::Sized(0)))
    }

    fn read_responses(&mut self, bytes: &[u8], now: Nanos) {
        self.responses.buffer.extend_from_slice(bytes);

        while let Some(part) = self.responses.next_part() {
            match part {
                MessagePart::Head(head) => {
                    self.responses.framing = self.begin_response(&head).unwrap_or(Framing::Lost)
                }
                MessagePart::Body(response) => self.finish(response, now),
            }
        }
    }

    fn begin_response(&mut self, head: &[u8]) -> Option<Framing> {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        response.parse(head).ok()?;

        let status = response.code?;
        if status < 200 {
            return Some(Framing::Head);
        }

        let exchange = self.open.front_mut()?;
        exchange.status = Some(status);
        exchange.index = number(response.headers, "x-consul-index");
        if exchange.method == "HEAD" || matches!(status, 204 | 304) {
            return Some(Framing::Sized(0));
        }
        Framing::of(response.headers)
    }

    fn finish(&mut self, response: Vec<u8>, to: Nanos) {
        if let Some(exchange) = self.open.pop_front() {
            // The receiver is gone once the run is over.
            let _ = self.finished.send(HttpExchange {
                to,
                response,
                ..exchange
            });
        }
    }
}

impl<S> Drop for HttpTap<S> {
    fn drop(&mut self) {
        let now = world::try_with(|w| w.now()).unwrap_or_default();
        while !self.open.is_empty() {
            self.finish(Vec::new(), now);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HttpTap<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;

        self.read_requests(&buf.filled()[before..], world::now());
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HttpTap<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let length = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;

        self.read_responses(&bytes[..length], world::now());
        Poll::Ready(Ok(length))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// What comes next in a stream of HTTP/1 messages.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Framing {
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
    fn of(headers: &[httparse::Header<'_>]) -> Option<Framing> {
        if headers
            .iter()
            .any(|it| it.name.eq_ignore_ascii_case("transfer-encoding"))
        {
            return Some(Framing::ChunkSize);
        }
        number(headers, "content-length").map(Framing::Sized)
    }
}

fn number(headers: &[httparse::Header<'_>], name: &str) -> Option<u64> {
    let header = headers
        .iter()
        .find(|it| it.name.eq_ignore_ascii_case(name))?;
    std::str::from_utf8(header.value).ok()?.parse().ok()
}

enum MessagePart {
    /// The caller sets the framing of the body.
    Head(Vec<u8>),
    Body(Vec<u8>),
}

/// Splits one direction of a connection into heads and bodies.
#[derive(Default)]
struct MessageReader {
    buffer: Vec<u8>,
    framing: Framing,
    body: Vec<u8>,
}

impl MessageReader {
    fn next_part(&mut self) -> Option<MessagePart> {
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

#[cfg(test)]
mod tests {
    use super::{HostId, HttpTap};
    use tokio::sync::mpsc::unbounded_channel;

    const REQUESTS: &[u8] = b"PUT /v1/kv/a%20b?token=secret&cas=0 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n\
        HEAD / HTTP/1.1\r\n\r\nGET /v1/kv/a?index=3 HTTP/1.1\r\n\r\nGET /v1/agent/self HTTP/1.1\r\n\r\n";
    const RESPONSES: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nfalse\
        HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nHTTP/1.1 404 Not Found\r\nX-Consul-Index: 7\r\nContent-Length: 0\r\n\r\n";

    #[test]
    fn exchanges_are_read_however_the_bytes_are_split() {
        for size in [1, 2, 7, 4_096] {
            let (sender, mut finished) = unbounded_channel();
            let mut tap = HttpTap::new((), HostId(1), sender);
            REQUESTS
                .chunks(size)
                .for_each(|bytes| tap.read_requests(bytes, 1));
            RESPONSES
                .chunks(size)
                .for_each(|bytes| tap.read_responses(bytes, 2));
            drop(tap);

            let all = Vec::from_iter(std::iter::from_fn(|| finished.try_recv().ok()));
            assert_eq!(
                Vec::from_iter(all.iter().map(|it| it.summary())),
                [
                    "PUT /v1/kv/a%20b?cas=0: 200 false",
                    "HEAD /: 200",
                    "GET /v1/kv/a?index=3: 404",
                    "GET /v1/agent/self: no response"
                ]
            );
            assert_eq!(
                (all[0].route().as_str(), &all[0].request[..], all[2].index),
                ("kv/a b", &b"abc"[..], Some(7))
            );
        }
    }

    #[test]
    fn what_is_not_http_takes_no_memory() {
        let mut tap = HttpTap::new((), HostId(1), unbounded_channel().0);
        (0..100).for_each(|_| tap.read_requests(&[0x16; 8_192], 1));
        assert!(tap.requests.buffer.is_empty() && tap.open.is_empty());
    }
}
