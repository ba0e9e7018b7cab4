//! DNS over TCP with pipelining (RFC 7766). Queries that can be answered at once are answered in order. The others are
//! answered when ready, and the client matches responses by ID.

use super::Dns;
use super::answer::{AwaitedSource, MessageAction, ResponseBuffer, ResponseContext};
use super::counters::{CountedEvent, DnsCounters};
use crate::support::connections::{
    Admission, AdmittedConnection, ConnectionPhase, ConnectionSignal,
};
use muster_dns::Transport;
use muster_model::memory::MemoryOwner;
use muster_route::connection_memory::{RoomAccess, dns_bytes};
use muster_runtime::panics::contain;
use muster_runtime::{Runtime, TcpListener, TcpStream, sleep};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

/// The read buffer of a connection.
const READ_AHEAD: usize = 4_096;
/// Responses are batched up to this size before they are written.
const WRITE_BEHIND: usize = 65_536;
/// Waiting queries per connection. At the limit, reading pauses.
const MAX_WAITING: usize = 32;
/// How often idle connections are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The size of a DNS header.
const MIN_MESSAGE_BYTES: usize = 12;

impl<R: Runtime> Dns<R> {
    /// Serves one listener until the agent drains, which also ends its connections.
    pub(super) async fn serve_tcp(self, listener: R::TcpListener, worker: usize) {
        let connections = &self.shared.connections;
        let mut draining = pin!(connections.draining());
        let mut sweep = Box::pin(sleep::<R>(SWEEP_INTERVAL));
        // Kept across iterations: dropping it could lose an incoming connection.
        let mut accept = pin!(listener.accept());
        loop {
            tokio::select! {
                biased;
                () = &mut draining => return,
                () = &mut sweep => {
                    connections.sweep(R::now());
                    sweep = Box::pin(sleep::<R>(SWEEP_INTERVAL));
                }
                accepted = &mut accept => {
                    accept.set(listener.accept());
                    match accepted {
                        Ok((stream, client)) => self.welcome(stream, client, worker),
                        Err(error) => {
                            tracing::warn!(%error, "dns: cannot accept a connection");
                            sleep::<R>(ACCEPT_BACKOFF).await;
                        }
                    }
                }
            }
        }
    }

    fn welcome(&self, stream: R::TcpStream, client: SocketAddr, worker: usize) {
        let has_room = R::open_files().has_room_for_client(stream.descriptor());
        match self
            .shared
            .connections
            .admit(client.ip().to_canonical(), R::now())
        {
            Admission::Admitted(admitted)
                if has_room && fit::<R>(&admitted, READ_AHEAD, 0).is_ok() =>
            {
                drop(R::spawn(contain(
                    self.clone().converse(stream, client, admitted, worker),
                )))
            }
            Admission::Admitted(_) | Admission::TooMany | Admission::Full => self
                .shared
                .counters(worker)
                .count(CountedEvent::ConnectionRefused),
        }
    }

    async fn converse(
        self,
        stream: R::TcpStream,
        client: SocketAddr,
        admitted: AdmittedConnection,
        worker: usize,
    ) {
        let counters = self.shared.counters(worker);
        let conversation = TcpConversation {
            dns: self.clone(),
            stream,
            client: client.ip(),
            admitted: &admitted,
            worker,
        };
        let ended = tokio::select! {
            biased;
            ended = conversation.hold() => ended,
            () = admitted.activity.ordered(ConnectionSignal::Finish) => match admitted.activity.phase() {
                ConnectionPhase::Arriving => Err(io::ErrorKind::TimedOut.into()),
                ConnectionPhase::Idle
                | ConnectionPhase::Answering
                | ConnectionPhase::Parked
                | ConnectionPhase::ParkedIdle => Ok(()),
            },
        };
        if let Err(error) = ended {
            counters.count(CountedEvent::ConnectionCut);
            tracing::debug!(%client, %error, "dns: connection ended");
        }
    }
}

struct TcpConversation<'a, R: Runtime> {
    dns: Dns<R>,
    stream: R::TcpStream,
    client: IpAddr,
    admitted: &'a AdmittedConnection,
    worker: usize,
}

impl<R: Runtime> TcpConversation<'_, R> {
    /// Serves until the client has closed its side and all queries are answered.
    async fn hold(mut self) -> io::Result<()> {
        let (mut read, mut replies) = (Vec::with_capacity(READ_AHEAD), Vec::new());
        let (done, mut answered) = mpsc::channel::<Vec<u8>>(MAX_WAITING);
        let (mut waiting, mut ended) = (0, false);
        loop {
            if !ended || waiting > 0 {
                tokio::select! {
                    biased;
                    Some(reply) = answered.recv(), if waiting > 0 => {
                        waiting -= 1;
                        push(&mut replies, &reply);
                    }
                    arrived = self.stream.read_buf(&mut read), if !ended && waiting < MAX_WAITING => {
                        ended = arrived? == 0;
                    }
                }
            }
            let before = read.len();
            waiting += self
                .answer_what_came(&mut read, &mut replies, &done, waiting)
                .await?;
            let progress = read.len() < before || !replies.is_empty();
            fit::<R>(self.admitted, read.capacity() + replies.capacity(), waiting)?;
            self.write(&mut replies).await?;
            self.note(progress, !read.is_empty(), waiting);
            if ended && waiting == 0 {
                return if read.is_empty() {
                    Ok(())
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }

    /// Records the connection's phase. Part of a query is not progress: the whole query must arrive in time.
    fn note(&self, progress: bool, unfinished: bool, waiting: usize) {
        let activity = &self.admitted.activity;
        let phase = match (unfinished, waiting) {
            (true, _) => ConnectionPhase::Arriving,
            (false, 0) => ConnectionPhase::Idle,
            (false, _) => ConnectionPhase::Answering,
        };
        if progress || activity.phase() != phase {
            activity.enter(phase, R::now());
        }
    }

    /// Answers the complete queries in the buffer. Returns how many more are now waiting.
    async fn answer_what_came(
        &mut self,
        read: &mut Vec<u8>,
        replies: &mut Vec<u8>,
        done: &mpsc::Sender<Vec<u8>>,
        waiting: usize,
    ) -> io::Result<usize> {
        let (mut at, mut more, mut buffer) = (0, 0, ResponseBuffer::default());
        while waiting + more < MAX_WAITING {
            let Some((length, rest)) = read[at..].split_first_chunk::<2>() else {
                break;
            };
            let length = usize::from(u16::from_be_bytes(*length));
            if length < MIN_MESSAGE_BYTES {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a length that no message has",
                ));
            }
            let Some(message) = rest.get(..length) else {
                break;
            };
            at += 2 + length;
            match self.dns.answer_now(
                message,
                over_tcp(self.client, self.dns.shared.counters(self.worker)),
                &mut buffer,
            ) {
                MessageAction::Answered(_) => push(replies, &buffer.reply),
                MessageAction::Silence => {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "a message that is not a query",
                    ));
                }
                MessageAction::Wait(source) => {
                    self.wait_aside(message.to_vec(), source, done.clone());
                    more += 1;
                }
            }
            if replies.len() > WRITE_BEHIND {
                fit::<R>(
                    self.admitted,
                    read.capacity() + replies.capacity(),
                    waiting + more,
                )?;
                self.write(replies).await?;
            }
        }
        read.drain(..at);
        Ok(more)
    }

    fn wait_aside(&self, message: Vec<u8>, source: AwaitedSource, done: mpsc::Sender<Vec<u8>>) {
        let (dns, client, worker) = (self.dns.clone(), self.client, self.worker);
        drop(R::spawn(async move {
            let counters = dns.shared.counters(worker);
            let mut buffer = ResponseBuffer::default();
            // TCP clients wait for a slot, because each connection has few queries in flight.
            let place = dns.shared.places(source).clone().acquire_owned().await;
            let verdict = dns
                .answer_in_time(&message, over_tcp(client, counters), &mut buffer)
                .await;
            drop(place);
            let reply = match verdict {
                MessageAction::Answered(_) => buffer.reply,
                MessageAction::Silence | MessageAction::Wait(_) => Vec::new(),
            };
            // The connection may be gone.
            let _ = done.send(reply).await;
        }));
    }

    async fn write(&mut self, replies: &mut Vec<u8>) -> io::Result<()> {
        if replies.is_empty() {
            return Ok(());
        }
        self.admitted
            .activity
            .enter(ConnectionPhase::Idle, R::now());
        self.stream.write_all(replies).await?;
        replies.clear();
        Ok(())
    }
}

/// Finds memory for a connection with these buffers and waiting queries. The error closes it.
fn fit<R: Runtime>(
    admitted: &AdmittedConnection,
    buffer_bytes: usize,
    waiting: usize,
) -> io::Result<()> {
    let bytes = dns_bytes(buffer_bytes, waiting);
    let placed = admitted.activity.fit(bytes, RoomAccess::Ordinary);
    placed.map(drop).map_err(|error| {
        R::ledger().note_refusal(MemoryOwner::Connections);
        io::Error::other(error)
    })
}

/// Appends a response with its length prefix.
fn push(replies: &mut Vec<u8>, reply: &[u8]) {
    let Some(length) = u16::try_from(reply.len()).ok().filter(|length| *length > 0) else {
        return;
    };
    replies.extend_from_slice(&length.to_be_bytes());
    replies.extend_from_slice(reply);
}

fn over_tcp(address: IpAddr, counters: &DnsCounters) -> ResponseContext<'_> {
    ResponseContext {
        address,
        transport: Transport::Tcp,
        counters,
    }
}
