//! Forwards queries outside our domain to the recursors.
//!
//! Each query uses a new socket with a random port, and a random ID. A spoofed response has to guess both (RFC 5452).

use super::counters::{CountedEvent, DnsCounters};
use muster_config::RecursorStrategy;
use muster_dns::{RecursorReply, Transport, judge, with_id, without_opt};
use muster_runtime::{Runtime, UdpSocket, timeout};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const MAX_DATAGRAM_BYTES: usize = 65_535;
/// A recursor is abandoned after this many mismatched responses, which suggest spoofing.
const MAX_MISMATCHES: u32 = 16;

/// The rcodes of a server without EDNS: FORMERR and NOTIMP (RFC 6891, section 7).
const KNOWS_NO_EDNS: [u8; 2] = [1, 4];

/// How to handle a truncated response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LongAnswer {
    /// Retry over TCP.
    Fetch,
    /// Pass it on, because the client accepts no more.
    Leave,
}

/// The configured upstream resolvers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Recursors {
    /// Never includes this agent's own address.
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) strategy: RecursorStrategy,
    /// Per recursor.
    pub(super) timeout: Duration,
}

impl Recursors {
    /// Sends the message `query` to the recursors, in order or shuffled, until one answers. An error, a refusal or a
    /// timeout moves on to the next. `None` if all fail.
    pub(super) async fn ask<R: Runtime>(
        &self,
        query: &[u8],
        transport: Transport,
        long: LongAnswer,
        counters: &DnsCounters,
    ) -> Option<Vec<u8>> {
        counters.count(CountedEvent::RecursiveQuery);
        for recursor in self.order::<R>() {
            let mut reply = self
                .ask_one::<R>(recursor, query, transport, counters)
                .await;
            if let Err(RecursorFailure::Declined(code)) = reply
                && KNOWS_NO_EDNS.contains(&code)
                && let Some(bare) = without_opt(query)
            {
                reply = self
                    .ask_one::<R>(recursor, &bare, transport, counters)
                    .await;
            }
            match reply {
                Ok((_, RecursorReply::Truncated))
                    if transport == Transport::Udp && long == LongAnswer::Fetch =>
                {
                    let whole = self
                        .ask_one::<R>(recursor, query, Transport::Tcp, counters)
                        .await;
                    return whole.or(reply).ok().map(|(reply, _)| reply);
                }
                Ok((reply, _)) => return Some(reply),
                Err(failure) => tracing::debug!(%recursor, %failure, "dns: recursor failed"),
            }
        }
        counters.count(CountedEvent::RecursionFailed);
        None
    }

    /// One attempt at one recursor. The response may be truncated.
    async fn ask_one<R: Runtime>(
        &self,
        recursor: SocketAddr,
        query: &[u8],
        transport: Transport,
        counters: &DnsCounters,
    ) -> Result<(Vec<u8>, RecursorReply), RecursorFailure> {
        let mut asked = query.to_vec();
        with_id(&mut asked, R::random() as u16);
        let exchange = async {
            match transport {
                Transport::Udp => over_udp::<R>(recursor, &asked, counters).await,
                Transport::Tcp => over_tcp::<R>(recursor, &asked).await,
            }
        };
        let reply = timeout::<R, _>(self.timeout, exchange)
            .await
            .map_err(|_| RecursorFailure::Silent)??;
        match judge(&asked, &reply) {
            evaluate @ (RecursorReply::Answers | RecursorReply::Truncated) => Ok((reply, evaluate)),
            RecursorReply::Fails => Err(RecursorFailure::Declined(reply[3] & 0x0f)),
            RecursorReply::Foreign => {
                counters.count(CountedEvent::RecursorMismatch);
                Err(RecursorFailure::Foreign)
            }
        }
    }

    fn order<R: Runtime>(&self) -> Vec<SocketAddr> {
        let mut order = self.addresses.clone();
        match self.strategy {
            RecursorStrategy::Sequential => {}
            RecursorStrategy::Random => {
                for last in (1..order.len()).rev() {
                    order.swap(last, (R::random() % (last as u64 + 1)) as usize);
                }
            }
        }
        order
    }
}

#[derive(Debug, thiserror::Error)]
enum RecursorFailure {
    /// It returned this rcode.
    #[error("it declined with code {0}")]
    Declined(u8),
    /// The responses did not match the query.
    #[error("it answered another query")]
    Foreign,
    #[error("it is silent")]
    Silent,
    #[error("it cannot be asked: {0}")]
    Unreachable(#[from] io::Error),
}

async fn over_udp<R: Runtime>(
    recursor: SocketAddr,
    query: &[u8],
    counters: &DnsCounters,
) -> io::Result<Vec<u8>> {
    let any: IpAddr = if recursor.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = R::udp_bind(SocketAddr::new(any, 0)).await?;
    if !R::open_files().has_room_for_client(socket.descriptor()) {
        return Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "too many files are open to ask for a client",
        ));
    }
    socket.connect(recursor).await?;
    socket.send_to(query, recursor).await?;
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    for _ in 0..MAX_MISMATCHES {
        let (length, from) = socket.recv_from(&mut buffer).await?;
        if from == recursor && judge(query, &buffer[..length]) != RecursorReply::Foreign {
            buffer.truncate(length);
            buffer.shrink_to_fit();
            return Ok(buffer);
        }
        counters.count(CountedEvent::RecursorMismatch);
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        "too many answers to other queries",
    ))
}

async fn over_tcp<R: Runtime>(recursor: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = R::tcp_connect(recursor).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    // One write: some servers mistake a lone length prefix for a whole message (RFC 7766, section 8).
    stream
        .write_all(&[&length.to_be_bytes()[..], query].concat())
        .await?;
    let mut reply = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

#[cfg(test)]
mod tests;
