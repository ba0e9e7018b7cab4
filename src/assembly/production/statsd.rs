//! Sends the agent's metrics to statsd and DogStatsD.

use crate::handle::Agent;
use muster_agent::http::Http;
use muster_api::metrics::{Metric, Names, StatsdDialect, StatsdWriter};
use muster_config::{StatsdAddress, TelemetryTuning};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep, timeout};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// Half of statsd's flush interval, so that each flush has a sample.
const PAUSE: Duration = Duration::from_secs(5);
/// The timeout of one round, including name resolution.
const TIMEOUT: Duration = Duration::from_secs(2);

struct StatsdReceiver {
    key: &'static str,
    address: StatsdAddress,
    writer: StatsdWriter,
    is_failing: bool,
}

/// Starts the sender, if a sink is configured. It sends a last round after the agent has stopped.
pub(super) fn start(agent: &Agent<Tokio>) -> Option<<Tokio as Runtime>::JoinHandle<()>> {
    let tuning = &agent.config().telemetry;
    let wanted = [
        (
            "telemetry.statsd_address",
            &tuning.statsd,
            StatsdDialect::Plain,
        ),
        (
            "telemetry.dogstatsd_addr",
            &tuning.dogstatsd,
            StatsdDialect::Datadog(tuning.dogstatsd_tags.clone()),
        ),
    ];
    let receivers = wanted.into_iter().filter_map(|(key, address, dialect)| {
        Some(StatsdReceiver {
            key,
            address: address.clone()?,
            writer: StatsdWriter::new(dialect),
            is_failing: false,
        })
    });
    let receivers: Vec<StatsdReceiver> = receivers.collect();
    let http = agent.http().filter(|_| !receivers.is_empty())?;
    Some(Tokio::spawn(send_until_stopped(
        agent.clone(),
        http,
        receivers,
    )))
}

async fn send_until_stopped(
    agent: Agent<Tokio>,
    http: Http<Tokio, Agent<Tokio>>,
    mut receivers: Vec<StatsdReceiver>,
) {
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
    /// Metrics that cannot be sent are dropped. The start and the end of a failure are logged.
    async fn send(&mut self, tuning: &TelemetryTuning, metrics: &[Metric]) {
        let datagrams = self.writer.datagrams(
            &Names {
                prefix: &tuning.prefix,
                hostname: tuning.hostname.as_deref(),
            },
            metrics,
        );
        let sent = timeout::<Tokio, _>(TIMEOUT, send_to(&self.address, datagrams)).await;
        let sent = sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        match (&sent, self.is_failing) {
            (Err(error), false) => {
                tracing::warn!(key = self.key, to = ?self.address, %error, "cannot send metrics; retrying")
            }
            (Ok(()), true) => tracing::info!(key = self.key, "metrics are sent again"),
            (Err(_), true) | (Ok(()), false) => {}
        }
        self.is_failing = sent.is_err();
    }
}

/// The name is resolved each time, because a sink in a container may change its address.
async fn send_to(address: &StatsdAddress, datagrams: Vec<String>) -> io::Result<()> {
    match address {
        StatsdAddress::Udp(host, port) => {
            // UDP cannot tell which address is listening, and statsd's default is IPv4.
            let ip = Tokio::resolve(host)
                .await?
                .into_iter()
                .min_by_key(IpAddr::is_ipv6)
                .ok_or(io::ErrorKind::NotFound)?;
            let any = if ip.is_ipv4() {
                IpAddr::V4(Ipv4Addr::UNSPECIFIED)
            } else {
                IpAddr::V6(Ipv6Addr::UNSPECIFIED)
            };
            let socket = Tokio::udp_bind(SocketAddr::new(any, 0)).await?;
            for datagram in datagrams {
                socket
                    .send_to(datagram.as_bytes(), SocketAddr::new(ip, *port))
                    .await?;
            }
            Ok(())
        }
        StatsdAddress::Unix(path) => {
            let path = path.clone();
            let sending = Tokio::spawn_blocking(move || {
                let socket = UnixDatagram::unbound()?;
                socket.set_write_timeout(Some(TIMEOUT))?;
                datagrams
                    .iter()
                    .try_for_each(|datagram| socket.send_to(datagram.as_bytes(), &path).map(drop))
            });
            sending.await?
        }
    }
}
