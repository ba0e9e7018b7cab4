//! A simulated client's keep-alive connection to an agent, which records what it sends and receives.

use super::calls;
use crate::harness::real_agent::user_request;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{HeaderMap, Method};
use muster_http::{HttpConnection, ResponseBody};
use muster_runtime::{self as runtime, Runtime};
use sim_record::{Entry, HostId, ImpairedSpan, Impairment};
use sim_world::runtime::Sim;
use sim_world::{self as world, Topic, now};
use std::time::Duration;

/// The agents' HTTP port.
pub const HTTP_PORT: u16 = 8500;

tokio::task_local! {
    /// The number of the plan's client that this task runs. Its connections are named after it.
    pub static CLIENT: u32;
}

/// A complete HTTP response.
#[derive(Debug, Clone)]
pub struct Reply {
    /// The HTTP status code.
    pub status: u16,
    /// The response headers.
    pub headers: HeaderMap,
    /// The body, read to its end.
    pub body: Bytes,
}

impl Reply {
    /// Whether it says that its request has had no effect, and never will.
    pub(super) fn denies_effect(&self) -> bool {
        let outcome = self.headers.get("x-muster-outcome");
        outcome.is_some_and(|it| it == "no-effect" || it == "rejected")
    }

    fn in_short(&self) -> String {
        match self
            .headers
            .get("x-consul-index")
            .and_then(|index| index.to_str().ok())
        {
            // The start of a list of rows says nothing, unlike a raw value.
            Some(index) if self.body.starts_with(b"[") => {
                format!("{} at index {index}", self.status)
            }
            Some(index) => format!("{}{} at index {index}", self.status, preview(&self.body)),
            None => format!("{}{}", self.status, preview(&self.body)),
        }
    }
}

/// The start of a body with a leading space, if it is text.
fn preview(body: &[u8]) -> String {
    let begin: String = body
        .iter()
        .take(48)
        .take_while(|byte| (b' '..=b'~').contains(byte))
        .map(|byte| char::from(*byte))
        .collect();
    if begin.is_empty() {
        begin
    } else {
        format!(
            " {begin}{}",
            if body.trim_ascii().len() > begin.len() {
                "..."
            } else {
                ""
            }
        )
    }
}

/// Why a request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoReply {
    /// There was no connection, so the request never left.
    NotSent,
    /// The request may have reached the agent.
    Unknown,
}

/// A connection to an agent, opened on demand.
pub struct Connection {
    to: HostId,
    port: u16,
    /// The number under which a history has its requests.
    client: Option<u32>,
    /// What the journal lists its requests as.
    topic: Topic,
    open: Option<HttpConnection>,
    /// When it last sent a request.
    last_used: u64,
}

/// A streaming response.
pub struct ResponseStream {
    to: HostId,
    /// The HTTP status code.
    pub status: u16,
    /// The response headers.
    pub headers: HeaderMap,
    body: ResponseBody,
    /// Dropping it would end the stream.
    _connection: Connection,
}

/// The result of waiting for more of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextChunk {
    /// More of the body.
    Bytes(Bytes),
    /// The wait timed out.
    Nothing,
    /// The body or the connection ended.
    Over,
}

impl ResponseStream {
    /// Waits up to `timeout` for the next bytes.
    pub async fn more(&mut self, timeout: Duration) -> NextChunk {
        let Ok(chunk) = runtime::timeout::<Sim, _>(timeout, self.body.chunk()).await else {
            return NextChunk::Nothing;
        };
        let bytes = chunk.ok().flatten();
        world::record(Entry::with(
            "http.part",
            u64::from(self.to.0),
            0,
            bytes.as_deref().unwrap_or_default(),
        ));
        bytes.map_or(NextChunk::Over, NextChunk::Bytes)
    }
}

impl Connection {
    /// Does not connect until the first request.
    pub fn new(to: HostId) -> Connection {
        Connection::to_port(to, HTTP_PORT)
    }

    /// Like [`new`](Self::new), to any HTTP server.
    pub fn to_port(to: HostId, port: u16) -> Connection {
        Connection {
            to,
            port,
            client: CLIENT.try_with(|client| *client).ok(),
            topic: Topic::Request,
            open: None,
            last_used: now(),
        }
    }

    /// Like [`new`](Self::new), for the harness's own requests, which explanations leave out.
    pub(crate) fn for_probes(to: HostId) -> Connection {
        Connection {
            topic: Topic::Probe,
            ..Connection::new(to)
        }
    }

    /// Names the sender `client N` in the journal and on the page, as the checker does, instead of by its host.
    pub fn of_client(&mut self, client: u32) -> &mut Connection {
        self.client = Some(client);
        self
    }

    /// Switches to `agent`. Keeps the connection if it is the same one.
    pub fn turn_to(&mut self, agent: HostId) {
        if agent != self.to {
            (self.to, self.open) = (agent, None);
        }
    }

    /// The agent that requests go to.
    pub fn to(&self) -> HostId {
        self.to
    }

    /// Sends a request. `timeout` applies to connecting and again to the response. Closes the connection if none
    /// arrives.
    pub async fn ask(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, NoReply> {
        self.ask_with(method, path, HeaderMap::new(), body, timeout)
            .await
    }

    /// [`ask`](Self::ask) for the product's own client.
    pub(crate) async fn ask_for_client(
        &mut self,
        request: muster_client::HttpRequest,
        timeout: Duration,
    ) -> std::io::Result<muster_client::HttpResponse> {
        let method = request.method.parse().map_err(std::io::Error::other)?;
        let reply = self.ask(method, &request.target, request.body.into(), timeout);
        let reply = reply.await;
        let reply = reply.map_err(|silence| std::io::Error::other(format!("{silence:?}")))?;

        let header = |name: &str| reply.headers.get(name).and_then(|it| it.to_str().ok());
        Ok(muster_client::HttpResponse {
            status: reply.status,
            index: header("x-consul-index").and_then(|index| index.parse().ok()),
            error_name: header(muster_model::ErrorKind::HEADER).map(str::to_owned),
            body: reply.body.to_vec(),
            ..Default::default()
        })
    }

    /// [`ask`](Self::ask) with request headers.
    pub async fn ask_with(
        &mut self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, NoReply> {
        let Some(client) = self.client.filter(|_| calls::is_recorded(path)) else {
            let number = calls::begin_other_write(self.to, &method, path);
            let reply = self.send(method, path, headers, body, timeout).await;
            if let Some(number) = number {
                calls::end_other_write(number, &reply);
            }
            return reply;
        };

        let mut call = calls::begin(self.to, method.as_str(), path);
        call.body = String::from_utf8_lossy(&body).into_owned();
        call.is_on_old_connection = self.may_be_broken();

        let reply = self.send(method, path, headers, body, timeout).await;
        if !matches!(reply, Err(NoReply::NotSent)) {
            calls::end_request(client, call, reply.as_ref().ok());
        }
        reply
    }

    /// Whether a fault has met the open connection since its last request. The next one may then fail, however long
    /// ago that was, which says nothing about the agent.
    pub(crate) fn may_be_broken(&self) -> bool {
        let breaking = [
            Impairment::Down(self.to),
            Impairment::Unreachable(self.to),
            Impairment::BrokenConnections(self.to),
        ];
        let breaks_it =
            |span: &ImpairedSpan| span.time.end >= self.last_used && breaking.contains(&span.what);

        self.open.is_some() && world::with(|w| w.impairments.iter().any(breaks_it))
    }

    /// Makes the next request open a new connection.
    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, NoReply> {
        let sent = now();
        self.last_used = sent;
        runtime::timeout::<Sim, _>(timeout, self.connect())
            .await
            .map_err(|_| NoReply::NotSent)??;
        let text = format!("{method} {path}");
        world::record(Entry::with(
            "http.request",
            u64::from(self.to.0),
            body.len() as u64,
            text.as_bytes(),
        ));
        let answered =
            runtime::timeout::<Sim, _>(timeout, self.exchange(method, path, headers, body.clone()))
                .await
                .ok()
                .flatten();
        if world::with(|w| w.journals_requests || w.timeline.is_some()) {
            let answer = answered
                .as_ref()
                .map_or_else(|| "no answer".to_owned(), Reply::in_short);
            let took = (now() - sent) / 1_000_000;
            let (me, status) = (world::me(), answered.as_ref().map(|reply| reply.status));
            let sender = self
                .client
                .map_or_else(|| me.to_string(), |client| format!("client {client}"));
            let line = format!(
                "{sender} asked {} {text}{}: {answer} after {took} ms",
                self.to,
                preview(&body)
            );
            world::with(|w| {
                sim_world::timeline::request_of(
                    w,
                    self.client,
                    (me, self.to),
                    sent,
                    status,
                    format!("{text}: {answer}"),
                );
                w.note_since(sent, self.topic, line);
            });
        }
        match &answered {
            Some(reply) => {
                let content = reply
                    .headers
                    .values()
                    .map(|value| value.as_bytes())
                    .chain([&reply.body[..]])
                    .collect::<Vec<_>>()
                    .concat();
                world::record(Entry::with(
                    "http.reply",
                    u64::from(self.to.0),
                    u64::from(reply.status),
                    &content,
                ));
            }
            None => {
                world::record(Entry::plain("http.silence", u64::from(self.to.0), 0));
                self.open = None;
            }
        }
        answered.ok_or(NoReply::Unknown)
    }

    /// Opens a streaming response on its own connection. `timeout` applies to connecting and again to the headers.
    pub async fn follow(
        to: HostId,
        path: &str,
        headers: &[(&'static str, String)],
        timeout: Duration,
    ) -> Result<ResponseStream, NoReply> {
        let mut connection = Connection::new(to);
        runtime::timeout::<Sim, _>(timeout, connection.connect())
            .await
            .map_err(|_| NoReply::NotSent)??;
        world::record(Entry::with(
            "http.request",
            u64::from(to.0),
            0,
            format!("GET {path} {headers:?}").as_bytes(),
        ));
        let mut request = user_request()
            .uri(path)
            .header("host", to.addr(HTTP_PORT).to_string());
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        let request = request
            .body(Full::default())
            .map_err(|_| NoReply::NotSent)?;
        let http = connection.open.as_mut().ok_or(NoReply::NotSent)?;
        let answered = runtime::timeout::<Sim, _>(timeout, http.send(request)).await;
        let (head, body) = answered
            .map_err(|_| NoReply::Unknown)?
            .map_err(|_| NoReply::Unknown)?
            .into_parts();
        world::record(Entry::plain(
            "http.reply",
            u64::from(to.0),
            u64::from(head.status.as_u16()),
        ));
        Ok(ResponseStream {
            to,
            status: head.status.as_u16(),
            headers: head.headers,
            body,
            _connection: connection,
        })
    }

    /// Connects, unless the connection is open.
    pub async fn connect(&mut self) -> Result<(), NoReply> {
        if self.open.as_ref().is_some_and(|http| !http.is_closed()) {
            return Ok(());
        }
        self.open = None;
        let stream = Sim::tcp_connect(self.to.addr(self.port))
            .await
            .map_err(|_| NoReply::NotSent)?;
        let opened = HttpConnection::open::<Sim>(stream).await;
        self.open = Some(opened.map_err(|_| NoReply::NotSent)?);
        Ok(())
    }

    async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Option<Reply> {
        let http = self.open.as_mut()?;
        http.ready().await.ok()?;
        let host = self.to.addr(self.port).to_string();
        let mut request = user_request()
            .method(method)
            .uri(path)
            .header("host", host)
            .body(Full::new(body))
            .ok()?;
        request.headers_mut().extend(headers);

        let (head, body) = http.fetch(request, usize::MAX).await.ok()?.into_parts();
        Some(Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
        })
    }
}
