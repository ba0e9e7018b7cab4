//! DNS over UDP: one task per CPU, each with its own socket on the same address. A task answers at once where it can. A
//! query that has to wait gets its own task, up to a limit.

use super::answer::{AwaitedSource, MessageAction, ResponseBuffer, ResponseContext};
use super::counters::{CountedEvent, DnsCounters};
use super::limiter::RateDecision;
use super::{Dns, MAX_WAIT_LIST};
use muster_dns::{CookieStatus, Transport, cut_short};
use muster_runtime::{Runtime, UdpSocket, sleep, yield_now};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const MAX_DATAGRAM_BYTES: usize = 65_535;
/// Each query may scan a short list, and a backlog never lets the task wait.
const MAX_QUERIES_IN_A_ROW: usize = 16;
/// Delay after a failed receive. The kernel also reports ICMP errors for earlier responses this way.
const PAUSE: Duration = Duration::from_millis(1);

impl<R: Runtime> Dns<R> {
    /// Serves one socket forever. `worker` is the index of this task's counters.
    pub(super) async fn serve_udp(self, socket: R::UdpSocket, worker: usize) {
        let socket = Arc::new(socket);
        let (mut message, mut buffer) = (vec![0; MAX_DATAGRAM_BYTES], ResponseBuffer::default());
        let mut queries = 0;
        loop {
            queries = (queries + 1) % MAX_QUERIES_IN_A_ROW;
            if queries == 0 {
                yield_now().await;
            }

            let (length, client) = match socket.recv_from(&mut message).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "dns: cannot receive");
                    sleep::<R>(PAUSE).await;
                    continue;
                }
            };
            let counters = self.shared.counters(worker);
            match self.answer_now(&message[..length], at(client, counters), &mut buffer) {
                MessageAction::Answered(standing) => {
                    self.send(&socket, client, standing, counters, &mut buffer.reply)
                        .await
                }
                MessageAction::Silence => {}
                MessageAction::Wait(source) => self.wait_aside(
                    &socket,
                    message[..length].to_vec(),
                    client,
                    (source, worker),
                ),
            }
        }
    }

    /// Spawns a task for a query that has to wait. At the limit the query is dropped, and the client retries.
    fn wait_aside(
        &self,
        socket: &Arc<R::UdpSocket>,
        message: Vec<u8>,
        client: SocketAddr,
        (source, worker): (AwaitedSource, usize),
    ) {
        let Ok(place) = self.shared.places(source).clone().try_acquire_owned() else {
            self.shared.counters(worker).count(CountedEvent::Overloaded);
            tracing::debug!(
                most = MAX_WAIT_LIST,
                "dns: too many pending queries; dropping one"
            );
            return;
        };

        // A query that still waits must not keep the port bound after a shutdown.
        let socket = Arc::downgrade(socket);
        let dns = self.clone();
        drop(R::spawn(async move {
            let counters = dns.shared.counters(worker);
            let mut buffer = ResponseBuffer::default();
            let action = dns
                .answer_in_time(&message, at(client, counters), &mut buffer)
                .await;

            if let MessageAction::Answered(standing) = action
                && let Some(socket) = socket.upgrade()
            {
                dns.send(&socket, client, standing, counters, &mut buffer.reply)
                    .await;
            }
            drop(place);
        }));
    }

    async fn send(
        &self,
        socket: &R::UdpSocket,
        client: SocketAddr,
        standing: CookieStatus,
        counters: &DnsCounters,
        reply: &mut Vec<u8>,
    ) {
        if !self.passes(client, standing, counters, reply) {
            return;
        }
        if let Err(error) = socket.send_to(reply, client).await {
            counters.count(CountedEvent::SendFailed);
            tracing::debug!(%client, %error, "dns: cannot send a response");
        }
    }

    /// Applies response rate limiting. Returns whether to send `reply`, which it may have truncated.
    fn passes(
        &self,
        client: SocketAddr,
        standing: CookieStatus,
        counters: &DnsCounters,
        reply: &mut Vec<u8>,
    ) -> bool {
        let limit = self.shared.current.load().rate_limit;
        // A loopback address cannot be spoofed from outside, nor can a client with a valid cookie.
        if limit == 0 || standing == CookieStatus::Known || client.ip().to_canonical().is_loopback()
        {
            return true;
        }
        match self.shared.limiter().pass(R::now(), client.ip(), limit) {
            RateDecision::Send => true,
            RateDecision::Slip => {
                counters.count(CountedEvent::RateSlipped);
                cut_short(reply);
                true
            }
            RateDecision::Drop => {
                counters.count(CountedEvent::RateLimited);
                false
            }
        }
    }
}

fn at(client: SocketAddr, counters: &DnsCounters) -> ResponseContext<'_> {
    ResponseContext {
        address: client.ip(),
        transport: Transport::Udp,
        counters,
    }
}
