//! Reads the HTTP messages that pass through a connection. It changes or delays no byte, unless [`Tampering`] says so.

use super::framing::{Framing, MAX_HEADERS, MessagePart, MessageReader, number};
use super::tampering::{IndexShift, Tampering, is_success};
use futures_util::FutureExt;
use muster_checker::Nanos;
use percent_encoding::percent_decode_str;
use sim_record::HostId;
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::UnboundedSender;

/// A connection with more open requests is no longer read.
const MAX_PIPELINED: usize = 64;
/// So much of a request's target is shown.
const MAX_SHOWN_CHARS: usize = 200;
/// How soon a waiting query is tampered with.
const TAMPERING_INTERVAL: Duration = Duration::from_millis(500);

/// Why a client has not got the agent's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Undelivered {
    /// It had closed its connection.
    Cancelled,
    /// The write was applied, and a fault closed the connection.
    Lost,
    /// The query still waits.
    Pending,
}

/// What a tap reports.
#[derive(Debug)]
pub(super) enum TapEvent {
    /// A blocking query has begun. It may end much later.
    Waiting(HttpExchange),
    Ended(HttpExchange),
}

/// What all taps of a run share.
#[derive(Clone)]
pub(super) struct TapLink {
    pub events: UnboundedSender<TapEvent>,
    tampering: Arc<Mutex<Tampering>>,
}

impl TapLink {
    pub fn new(events: UnboundedSender<TapEvent>, tampering: Tampering) -> TapLink {
        let tampering = Arc::new(Mutex::new(tampering));
        TapLink { events, tampering }
    }

    pub fn tampering(&self) -> MutexGuard<'_, Tampering> {
        self.tampering.lock().expect("no panic while held")
    }
}

/// A waiting query that is to be answered at once, on a new connection to the agent.
pub(super) struct QueryReplay {
    /// The request without its index.
    pub head: Vec<u8>,
    pub shift: IndexShift,
}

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
    pub undelivered: Option<Undelivered>,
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

    pub fn parameters(&self) -> impl Iterator<Item = &str> {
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
            None if self.undelivered == Some(Undelivered::Lost) => {
                format!("{line}: applied, but the response was lost")
            }
            None if self.undelivered == Some(Undelivered::Pending) => {
                format!("{line}: still waiting")
            }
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
    /// The head of the newest request, while tampering may need it.
    head: Vec<u8>,
    /// Whether the open query has been sent again.
    is_replayed: bool,
    replay: Option<QueryReplay>,
    next_look: Option<KernelWait>,
    /// The start of a response that may be lost, and bytes that were held so and are yet to be sent.
    held: Vec<u8>,
    released: Vec<u8>,
    link: TapLink,
}

impl<S> HttpTap<S> {
    pub fn new(stream: S, agent: HostId, link: TapLink) -> HttpTap<S> {
        HttpTap {
            stream,
            agent,
            requests: MessageReader::default(),
            responses: MessageReader::default(),
            open: VecDeque::new(),
            head: Vec::new(),
            is_replayed: false,
            replay: None,
            next_look: None,
            held: Vec::new(),
            released: Vec::new(),
            link,
        }
    }

    /// What to do after a read has failed. `None` if the connection has.
    pub fn take_replay(&mut self) -> Option<QueryReplay> {
        self.replay.take()
    }

    /// The only open request, if it is complete and its response has not begun.
    fn unanswered(&self) -> Option<&HttpExchange> {
        let is_idle = self.requests.is_between_messages() && self.responses.is_between_messages();
        self.open
            .front()
            .filter(|_| is_idle && self.open.len() == 1)
    }

    /// Fails if the open query is to be replayed.
    fn interrupt_query(&mut self) -> io::Result<()> {
        let Some(query) = self.unanswered().filter(|_| !self.is_replayed) else {
            return Ok(());
        };
        let Some(shift) = self.link.tampering().shift_for(query) else {
            return Ok(());
        };

        // What follows the target: the version and the headers.
        let line_length = query.method.len() + 1 + query.target.len();
        let rest = self.head.get(line_length..).unwrap_or_default();
        let head = [query.line_without(&["index", "wait"]).as_bytes(), rest].concat();

        self.replay = Some(QueryReplay { head, shift });
        self.is_replayed = true;
        Err(io::Error::other("the query is replayed"))
    }

    /// Has the task woken while a query waits, since tampering may begin meanwhile.
    fn look_again(&mut self, cx: &mut Context<'_>) {
        let is_waiting = self.unanswered().is_some_and(HttpExchange::is_blocking);
        if !is_waiting || !self.link.tampering().may_reset_indexes {
            self.next_look = None;
            return;
        }

        let look = self.next_look.insert(KernelWait::after(TAMPERING_INTERVAL));
        assert!(look.poll_unpin(cx).is_pending());
    }

    /// Holds `bytes` back if their response may be lost, and returns whether it has. Fails if that is lost.
    fn hold(&mut self, bytes: &[u8], now: Nanos) -> io::Result<bool> {
        let may_lose = |request| self.link.tampering().may_lose(request);
        if self.held.is_empty() && !self.unanswered().is_some_and(may_lose) {
            return Ok(false);
        }

        self.held.extend_from_slice(bytes);
        if is_success(&self.held).is_none() {
            return Ok(true);
        }

        let response = std::mem::take(&mut self.held);
        if self.link.tampering().loses(&self.open[0], &response) {
            self.open[0].undelivered = Some(Undelivered::Lost);
            return Err(io::Error::other("the response is lost"));
        }

        self.read_responses(&response, now);
        self.released = response;
        Ok(true)
    }

    fn read_requests(&mut self, bytes: &[u8], now: Nanos) {
        self.requests.buffer.extend_from_slice(bytes);

        while let Some(part) = self.requests.next_part() {
            match part {
                MessagePart::Head(head) => {
                    self.requests.framing = self.begin_request(&head, now).unwrap_or(Framing::Lost);
                    self.head = head;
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

        let exchange = HttpExchange {
            agent: self.agent,
            from: now,
            to: now,
            method: request.method?.to_owned(),
            target: request.path?.to_owned(),
            request: Vec::new(),
            status: None,
            index: None,
            response: Vec::new(),
            undelivered: None,
        };

        if exchange.is_blocking() {
            let undelivered = Some(Undelivered::Pending);
            self.report(TapEvent::Waiting(HttpExchange {
                undelivered,
                ..exchange.clone()
            }));
        }
        self.open.push_back(exchange);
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
        let Some(exchange) = self.open.pop_front() else {
            return;
        };

        if std::mem::take(&mut self.is_replayed) {
            self.link.tampering().note_replayed(&exchange);
        }
        self.report(TapEvent::Ended(HttpExchange {
            to,
            response,
            ..exchange
        }));
    }

    fn report(&self, event: TapEvent) {
        // The receiver is gone once the run is over.
        let _ = self.link.events.send(event);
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
        let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, buf) else {
            self.interrupt_query()?;
            self.look_again(cx);
            return Poll::Pending;
        };

        let bytes = &buf.filled()[before..];
        if bytes.is_empty() {
            for query in self.open.iter_mut().filter(|it| it.is_blocking()) {
                query.undelivered = Some(Undelivered::Cancelled);
            }
            return Poll::Ready(read);
        }

        self.read_requests(bytes, world::now());
        Poll::Ready(self.interrupt_query())
    }
}

impl<S: AsyncWrite + Unpin> HttpTap<S> {
    fn poll_release(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.released.is_empty() {
            let length = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.released))?;
            self.released.drain(..length);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HttpTap<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_release(cx))?;
        if self.hold(bytes, world::now())? {
            return Poll::Ready(Ok(bytes.len()));
        }

        let length = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;

        self.read_responses(&bytes[..length], world::now());
        Poll::Ready(Ok(length))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_release(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_release(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::{HostId, HttpTap, Tampering, TapEvent, TapLink};
    use crate::tools::serve::tampering::LostWrites;
    use tokio::sync::mpsc::unbounded_channel;

    const REQUESTS: &[u8] = b"PUT /v1/kv/a%20b?token=secret&cas=0 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n\
        HEAD / HTTP/1.1\r\n\r\nGET /v1/kv/a?index=3 HTTP/1.1\r\n\r\nGET /v1/agent/self HTTP/1.1\r\n\r\n";
    const RESPONSES: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nfalse\
        HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nHTTP/1.1 404 Not Found\r\nX-Consul-Index: 7\r\nContent-Length: 0\r\n\r\n";

    #[test]
    fn exchanges_are_read_however_the_bytes_are_split() {
        for size in [1, 2, 7, 4_096] {
            let (sender, mut finished) = unbounded_channel();
            let mut tap = HttpTap::new((), HostId(1), TapLink::new(sender, Tampering::default()));
            REQUESTS
                .chunks(size)
                .for_each(|bytes| tap.read_requests(bytes, 1));
            RESPONSES
                .chunks(size)
                .for_each(|bytes| tap.read_responses(bytes, 2));
            drop(tap);

            let events = std::iter::from_fn(|| finished.try_recv().ok());
            let all = Vec::from_iter(events.filter_map(|event| match event {
                TapEvent::Waiting(_) => None,
                TapEvent::Ended(exchange) => Some(exchange),
            }));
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
    fn a_response_is_lost_whole_or_sent_whole_however_its_bytes_are_split() {
        for (body, is_lost) in [("true\n", true), ("false", false)] {
            let link = TapLink::new(unbounded_channel().0, Tampering::default());
            link.tampering().set_losing(Some(LostWrites::OneOfEachKind));
            let mut tap = HttpTap::new((), HostId(1), link);
            tap.read_requests(b"PUT /v1/kv/a HTTP/1.1\r\n\r\n", 1);

            let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n{body}");
            let mut bytes = response.as_bytes().chunks(1);
            let held = bytes.try_for_each(|byte| tap.hold(byte, 2).map(|is_held| assert!(is_held)));

            assert_eq!(held.is_err(), is_lost);
            assert_eq!(
                tap.released,
                if is_lost { b"" } else { response.as_bytes() }
            );
        }
    }

    #[test]
    fn what_is_not_http_takes_no_memory() {
        let link = TapLink::new(unbounded_channel().0, Tampering::default());
        let mut tap = HttpTap::new((), HostId(1), link);
        (0..100).for_each(|_| tap.read_requests(&[0x16; 8_192], 1));
        assert!(tap.requests.buffer.is_empty() && tap.open.is_empty());
    }
}
