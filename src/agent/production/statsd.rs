//! Sends the agent's metrics to statsd and DogStatsD.

use crate::agent::assembly::handle::Agent;
use crate::agent::http::Http;
use crate::api::metrics::{Metric, Names, StatsdDialect, StatsdWriter};
use crate::config::{StatsdAddress, TelemetryTuning};
use crate::runtime::tokio::Tokio;
use crate::runtime::{Runtime, sleep, timeout};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// Between two rounds: half of statsd's own interval, so that none of those is without one.
const PAUSE: Duration = Duration::from_secs(5);
/// How long a receiver may take for a round, the look-up of its name included.
const TIMEOUT: Duration = Duration::from_secs(2);

struct StatsdReceiver {
    key: &'static str,
    address: StatsdAddress,
    writer: StatsdWriter,
    is_failing: bool,
}

/// Starts sending, if there is anybody to send to. The task ends with a last round when the agent has stopped.
pub(super) fn start(agent: &Agent<Tokio>) -> Option<<Tokio as Runtime>::JoinHandle<()>> {
    let tuning = &agent.config().telemetry;
    let wanted = [
        ("telemetry.statsd_address", &tuning.statsd, StatsdDialect::Plain),
        ("telemetry.dogstatsd_addr", &tuning.dogstatsd, StatsdDialect::Datadog(tuning.dogstatsd_tags.clone())),
    ];
    let receivers = wanted.into_iter().filter_map(|(key, address, dialect)| {
        Some(StatsdReceiver { key, address: address.clone()?, writer: StatsdWriter::new(dialect), is_failing: false })
    });
    let receivers: Vec<StatsdReceiver> = receivers.collect();
    let http = agent.http().filter(|_| !receivers.is_empty())?;
    Some(Tokio::spawn(send_until_stopped(agent.clone(), http, receivers)))
}

async fn send_until_stopped(agent: Agent<Tokio>, http: Http<Tokio, Agent<Tokio>>, mut receivers: Vec<StatsdReceiver>) {
    let mut is_last = false;
    loop {
        let metrics = http.metrics();
        for receiver in &mut receivers {
            receiver.send(&agent.config().telemetry, &metrics).await;
        }
        if is_last {
            return;
        }
        is_last = tokio::select! {
            biased;
            () = agent.stopped() => true,
            () = sleep::<Tokio>(PAUSE) => false,
        };
    }
}

impl StatsdReceiver {
    /// What cannot be sent is lost, as any datagram may be. The log says when that begins and ends.
    async fn send(&mut self, tuning: &TelemetryTuning, metrics: &[Metric]) {
        let datagrams = self.writer.datagrams(&Names { prefix: &tuning.prefix, hostname: tuning.hostname.as_deref() }, metrics);
        let sent = timeout::<Tokio, _>(TIMEOUT, send_to(&self.address, datagrams)).await;
        let sent = sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        match (&sent, self.is_failing) {
            (Err(error), false) => tracing::warn!(key = self.key, to = ?self.address, %error, "metrics cannot be sent; it is tried again"),
            (Ok(()), true) => tracing::info!(key = self.key, "metrics are sent again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
        self.is_failing = sent.is_err();
    }
}

/// The name is looked up each time: receivers in containers come back at other addresses.
async fn send_to(address: &StatsdAddress, datagrams: Vec<String>) -> io::Result<()> {
    match address {
        StatsdAddress::Udp(host, port) => {
            // UDP does not tell which of several addresses listens, and statsd listens on IPv4 unless it is told to.
            let ip = Tokio::resolve(host).await?.into_iter().min_by_key(IpAddr::is_ipv6).ok_or(io::ErrorKind::NotFound)?;
            let any = if ip.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
            let socket = Tokio::udp_bind(SocketAddr::new(any, 0)).await?;
            for datagram in datagrams {
                socket.send_to(datagram.as_bytes(), SocketAddr::new(ip, *port)).await?;
            }
            Ok(())
        }
        StatsdAddress::Unix(path) => {
            let path = path.clone();
            let sending = Tokio::spawn_blocking(move || {
                let socket = UnixDatagram::unbound()?;
                socket.set_write_timeout(Some(TIMEOUT))?;
                datagrams.iter().try_for_each(|datagram| socket.send_to(datagram.as_bytes(), &path).map(drop))
            });
            sending.await?
        }
    }
}
