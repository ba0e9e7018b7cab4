//! One proxied connection, from choosing an upstream to closing.

use super::listener::ProxyClient;
use super::relay::ByteFlow;
use super::socket::{ByteStream, ProxySocket, TcpSide, UnixSide};
use super::{AGAIN, ProxyPhase, ServiceProxy, TrafficCounts, UpstreamList, UpstreamRecord};
use crate::rules::{UpstreamAddress, UpstreamLoad, choose, leads_to_itself, protocol_header};
use muster_config::{ListenAddress, ProxySettings};
use muster_model::Instant;
use muster_runtime::{Runtime, TcpStream, timeout};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a failed upstream is tried last.
const AVOIDED_FOR: Duration = Duration::from_secs(3);
/// How long after startup connections are held until the first instance list arrives.
const FIRST_LIST: Duration = Duration::from_secs(5);

/// Counts a connection as open until it is dropped.
struct OpenConnection<'a>(&'a TrafficCounts);

impl TrafficCounts {
    fn begin(&self) -> OpenConnection<'_> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.open.fetch_add(1, Ordering::Relaxed);
        OpenConnection(self)
    }
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

struct ProxiedConnection<'a> {
    proxy: &'a ServiceProxy,
    client: ProxyClient,
    request: ByteFlow,
    began: Instant,
    tried: Vec<UpstreamAddress>,
}

impl ServiceProxy {
    pub(super) async fn carry<R: Runtime>(self: Arc<Self>, client: ProxyClient) {
        let (_open, mut phase) = (
            [self.traffic.begin(), self.own_traffic.begin()],
            self.phase.subscribe(),
        );
        let (what, why) = if self.traffic.read().open > self.settings.max_connections as u64 {
            (
                "a connection was closed at the limit",
                format!("max_connections is {}", self.settings.max_connections),
            )
        } else if !self.open_files.has_room_for_client(client.descriptor) {
            (
                "a connection was closed at the limit",
                "too few files may be open: raise `ulimit -n`".to_owned(),
            )
        } else {
            let mut connection = ProxiedConnection {
                proxy: &self,
                client,
                request: ByteFlow::default(),
                began: R::now(),
                tried: Vec::new(),
            };
            connection.request.copy = self.settings.resend.then(Vec::new);
            let ended = tokio::select! {
                biased;
                ended = connection.run::<R>() => ended,
                _ = phase.wait_for(|phase| *phase == ProxyPhase::Closed) => return connection.client.stream.reset_on_close(),
            };
            let Err(why) = ended else { return };
            return self.refuse::<R>("no healthy instance, a connection was closed", &why);
        };
        self.refuse::<R>(what, &why);
    }

    fn note_failure<R: Runtime>(&self, record: &UpstreamRecord, why: &io::Error) {
        let until = if why.kind() == io::ErrorKind::Deadlock {
            &record.excluded_until
        } else {
            &record.avoided_until
        };
        until.store((R::now() + AVOIDED_FOR).as_nanos(), Ordering::Relaxed);
        [&*self.traffic, &record.traffic]
            .iter()
            .for_each(|counts| _ = counts.failures.fetch_add(1, Ordering::Relaxed));
    }

    fn refuse<R: Runtime>(&self, what: &'static str, why: &str) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        self.complain::<R>(what, &why);
    }
}

impl ProxiedConnection<'_> {
    /// The error says why no upstream accepted the connection.
    async fn run<R: Runtime>(&mut self) -> Result<(), String> {
        let (proxy, mut last_failure) = (self.proxy, None);
        let mut lists = proxy.upstreams.subscribe();
        loop {
            while let Some((address, record)) = self.next_instance::<R>() {
                self.tried.push(address.clone());
                let Err(why) = self.attempt::<R>(&address, &record).await else {
                    return Ok(());
                };
                proxy.note_failure::<R>(&record, &why);
                last_failure = Some(format!("{address}: {why}"));
                self.request.rewind();
            }
            let list = lists.borrow_and_update().clone();
            let first_list = if list.is_none() {
                *proxy.began.get_or_init(R::now) + FIRST_LIST
            } else {
                self.began
            };
            let left = first_list
                .max(self.began + proxy.settings.wait)
                .since(R::now());
            // The list may have changed since the choice.
            if self.next_instance::<R>().is_none() {
                if left.is_zero() {
                    return Err(
                        last_failure.unwrap_or_else(|| why_none(list.as_deref(), &proxy.settings))
                    );
                }
                let backoff = if self.tried.is_empty() {
                    left
                } else {
                    left.min(AGAIN)
                };
                tokio::select! {
                    biased;
                    () = poll_fn(|cx| self.request.poll_reset(cx, self.client.stream.bytes())) => return Ok(()),
                    _ = timeout::<R, _>(backoff, lists.changed()) => self.tried.clear(),
                }
            }
        }
    }

    fn next_instance<R: Runtime>(&self) -> Option<(UpstreamAddress, Arc<UpstreamRecord>)> {
        let list = self
            .proxy
            .upstreams
            .borrow()
            .clone()
            .filter(|_| self.tried.len() < self.proxy.settings.attempts)?;
        let now = R::now().as_nanos();
        let untried = list
            .iter()
            .filter(|(upstream, _)| !self.tried.contains(&upstream.address));
        let loads = untried
            .filter(|(_, record)| record.excluded_until.load(Ordering::Relaxed) <= now)
            .map(|(upstream, record)| {
                let (open, has_failed) = (
                    record.traffic.open.load(Ordering::Relaxed),
                    record.avoided_until.load(Ordering::Relaxed) > now,
                );
                (
                    (upstream, record),
                    UpstreamLoad {
                        upstream,
                        open,
                        has_failed,
                    },
                )
            });
        choose(loads, R::random())
            .map(|(upstream, record)| (upstream.address.clone(), record.clone()))
    }

    /// Proxies the connection to one upstream. After an error another may be tried.
    async fn attempt<R: Runtime>(
        &mut self,
        address: &UpstreamAddress,
        record: &UpstreamRecord,
    ) -> io::Result<()> {
        let (settings, _open, mut is_usable) = (
            &self.proxy.settings,
            record.traffic.begin(),
            record.is_usable.subscribe(),
        );
        let header = settings
            .proxy_protocol
            .map(|version| protocol_header(version, self.client.ends))
            .unwrap_or_default();
        let dialling = Box::pin(timeout::<R, _>(
            settings.connect_timeout,
            dial::<R>(address, &settings.listen, header),
        ));
        let mut upstream = tokio::select! {
            biased;
            _ = is_usable.wait_for(|is| !is) => return Err(io::Error::other("it turned critical")),
            dialled = dialling => dialled.map_err(io::Error::other)??,
        };
        let active = AtomicU64::new(R::now().as_nanos());
        let (began, relay) = (
            self.began,
            self.relay::<R>(upstream.bytes(), record, &active),
        );
        let is_whole = tokio::select! {
            biased;
            _ = is_usable.wait_for(|is| !is), if settings.cut_on_critical => false,
            () = past_limits::<R>(settings, began, &active) => false,
            ended = relay => ended?,
        };
        if !is_whole {
            [&upstream, &self.client.stream]
                .iter()
                .for_each(|socket| socket.reset_on_close());
        }
        Ok(())
    }

    /// Copies in both directions until both have ended, and passes on a half-close. Returns `false` if a side reset its
    /// connection.
    async fn relay<R: Runtime>(
        &mut self,
        upstream: &mut dyn ByteStream,
        record: &UpstreamRecord,
        active: &AtomicU64,
    ) -> io::Result<bool> {
        let (mut response, mut is_open) = (ByteFlow::default(), [true, true]);
        poll_fn(|cx| {
            let (before, client) = (
                (self.request.written, response.written),
                self.client.stream.bytes(),
            );
            // The upstream first: if it has already closed, no client bytes are lost to it.
            let answered = if is_open[1] {
                response.poll_copy(cx, upstream, client)
            } else {
                Poll::Pending
            };
            self.request.copy.take_if(|_| response.read > 0);
            let is_untouched = self.request.written == 0 && is_open[0];
            if answered.is_ready()
                && response.read == 0
                && (is_untouched || self.request.read > 0 && self.request.copy.is_some())
            {
                let why = io::Error::other("it closed the connection before its first byte");
                if self.next_instance::<R>().is_some()
                    || is_untouched && R::now() < self.began + self.proxy.settings.wait
                {
                    return Poll::Ready(Err(why));
                }
                // The last upstream keeps the connection, because this may only be a half-close.
                self.proxy.note_failure::<R>(record, &why);
                self.proxy
                    .complain::<R>("the last instance that a connection tried has failed", &why);
            }
            let client = self.client.stream.bytes();
            let asked = if is_open[0] {
                self.request.poll_copy(cx, client, upstream)
            } else {
                Poll::Pending
            };
            if before != (self.request.written, response.written) {
                active.store(R::now().as_nanos(), Ordering::Relaxed);
                for counts in [&*self.proxy.traffic, &record.traffic] {
                    counts
                        .sent
                        .fetch_add(self.request.written - before.0, Ordering::Relaxed);
                    counts
                        .received
                        .fetch_add(response.written - before.1, Ordering::Relaxed);
                }
            }
            let ways: [(_, _, &mut dyn ByteStream); 2] = [
                (asked, response.receiver_has_reset, upstream),
                (answered, self.request.receiver_has_reset, client),
            ];
            for (is_open, (copied, sender_has_reset, to)) in is_open.iter_mut().zip(ways) {
                match copied {
                    Poll::Pending => {}
                    // A socket's shutdown never blocks.
                    Poll::Ready(Ok(())) if !sender_has_reset => {
                        (*is_open, _) = (false, Pin::new(to).poll_shutdown(cx))
                    }
                    Poll::Ready(_) => return Poll::Ready(Ok(false)),
                }
            }
            if is_open == [false, false] {
                Poll::Ready(Ok(true))
            } else {
                Poll::Pending
            }
        })
        .await
    }
}

async fn dial<R: Runtime>(
    address: &UpstreamAddress,
    listen: &ListenAddress,
    header: Vec<u8>,
) -> io::Result<Box<dyn ProxySocket>> {
    let mut stream: Box<dyn ProxySocket> = match address {
        UpstreamAddress::Unix(path) => Box::new(UnixSide(R::unix_connect(path).await?)),
        UpstreamAddress::Tcp(host, port) => {
            let stream = muster_checks::dial::tcp_at::<R>(host, *port).await?;
            if let (Ok(from), Ok(to)) = (stream.local_addr(), stream.peer_addr())
                && leads_to_itself(listen, from, to)
            {
                stream.reset_on_close();
                return Err(io::Error::new(
                    io::ErrorKind::Deadlock,
                    "that is this proxy's own port",
                ));
            }
            Box::new(TcpSide(stream))
        }
    };
    stream.bytes().write_all(&header).await?;
    Ok(stream)
}

/// Completes when a connection exceeds its idle timeout or its maximum lifetime.
async fn past_limits<R: Runtime>(settings: &ProxySettings, began: Instant, active: &AtomicU64) {
    loop {
        let limits = [
            (
                Instant::from_nanos(active.load(Ordering::Relaxed)),
                settings.idle_timeout,
            ),
            (began, settings.max_lifetime),
        ];
        match limits
            .into_iter()
            .filter(|(_, limit)| !limit.is_zero())
            .map(|(since, limit)| since + limit)
            .min()
        {
            Some(end) if end <= R::now() => return,
            Some(end) => R::sleep_until(end).await,
            None => std::future::pending().await,
        }
    }
}

fn why_none(list: Option<&UpstreamList>, settings: &ProxySettings) -> String {
    match list.map(Vec::len) {
        None => "the instances could not be read yet".to_owned(),
        Some(0) if settings.tags.is_empty() => {
            "none with a port is registered, or the token may not read it".to_owned()
        }
        Some(0) => format!(
            "none with a port has the tags {:?}, or the token may not read it",
            settings.tags
        ),
        Some(_)
            if list
                .into_iter()
                .flatten()
                .any(|(_, record)| *record.is_usable.borrow()) =>
        {
            "the healthy ones have this proxy's own port".to_owned()
        }
        Some(count) => format!("{count} of {count} are critical"),
    }
}
