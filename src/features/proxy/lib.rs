//! A TCP proxy from a fixed local port to the instances of a service. It runs in an agent, or in `muster proxy` and
//! `muster run`, which read the instances over HTTP. [`crate::rules`] does the load balancing.

mod configured;
mod connection;
mod listener;
mod relay;
pub mod rules;
mod socket;

pub use configured::ConfiguredProxies;
pub use listener::ProxyListener;

use crate::rules::Upstream;
use futures_util::StreamExt;
use muster_api::proxy::{ProxyStatus, ProxyTraffic, UpstreamStatus};
use muster_config::ProxySettings;
use muster_model::simulation::is_planted;
use muster_model::{CheckStatus, Index, Instant};
use muster_runtime::{OpenFiles, Runtime, sleep, watch};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// Retry delay after a failed read of the instances, or a failed accept.
const AGAIN: Duration = Duration::from_millis(250);
/// The minimum interval between warnings of one kind.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// Supplies a proxy with the instances of its service.
pub trait InstanceSource: Send + Sync {
    /// A blocking query: returns the instances and their index after a change past `index`, or after a timeout.
    fn instances(
        &self,
        settings: &ProxySettings,
        index: Index,
    ) -> impl Future<Output = Result<(Index, Vec<Upstream>), String>> + Send;
}

/// One proxy, with its upstreams and traffic counters.
pub struct ServiceProxy {
    settings: ProxySettings,
    open_files: OpenFiles,
    /// `None` until the first successful read.
    upstreams: watch::Sender<Option<Arc<UpstreamList>>>,
    /// When the first read started.
    began: OnceLock<Instant>,
    /// Shared with the proxies that it replaced in reloads.
    traffic: Arc<TrafficCounts>,
    own_traffic: TrafficCounts,
    refused: AtomicU64,
    error: Mutex<String>,
    logged: Mutex<BTreeMap<&'static str, Instant>>,
    phase: watch::Sender<ProxyPhase>,
}

type UpstreamList = Vec<(Upstream, Arc<UpstreamRecord>)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProxyPhase {
    Accepting,
    /// A reload took its port. Its open connections continue.
    Retired,
    Closed,
}

/// The state of an upstream, kept while it is listed at the same address.
struct UpstreamRecord {
    traffic: TrafficCounts,
    /// The end of its penalty after a failure, in nanoseconds.
    avoided_until: AtomicU64,
    /// Until when it is not dialed, because it turned out to be this proxy itself.
    excluded_until: AtomicU64,
    is_usable: watch::Sender<bool>,
}

#[derive(Default)]
struct TrafficCounts {
    open: AtomicU64,
    connections: AtomicU64,
    failures: AtomicU64,
    sent: AtomicU64,
    received: AtomicU64,
}

impl TrafficCounts {
    fn read(&self) -> ProxyTraffic {
        let [open, connections, failures, bytes_sent, bytes_received] = [
            &self.open,
            &self.connections,
            &self.failures,
            &self.sent,
            &self.received,
        ]
        .map(|count| count.load(Ordering::Relaxed));
        ProxyTraffic {
            open,
            connections,
            failures,
            bytes_sent,
            bytes_received,
        }
    }
}

impl ServiceProxy {
    /// Creates an idle proxy. `open_files` limits its connections, so that the rest of the process keeps descriptors.
    pub fn new(settings: ProxySettings, open_files: OpenFiles) -> Arc<ServiceProxy> {
        ServiceProxy::counting_on(settings, open_files, Arc::default())
    }

    fn counting_on(
        settings: ProxySettings,
        open_files: OpenFiles,
        traffic: Arc<TrafficCounts>,
    ) -> Arc<ServiceProxy> {
        let (began, own_traffic, refused, error, logged) = Default::default();
        let (upstreams, phase) = (
            watch::channel(None).0,
            watch::channel(ProxyPhase::Accepting).0,
        );
        Arc::new(ServiceProxy {
            settings,
            open_files,
            upstreams,
            began,
            traffic,
            own_traffic,
            refused,
            error,
            logged,
            phase,
        })
    }

    /// Serves until it is retired and its last connection has ended.
    pub async fn serve<R: Runtime>(
        self: Arc<Self>,
        listener: ProxyListener,
        source: impl InstanceSource,
    ) {
        tracing::info!(listen = %listener.address, service = self.settings.service, "proxy: listening");
        let mut phase = self.phase.subscribe();
        let serving = async {
            tokio::select! {
                biased;
                _ = phase.wait_for(|phase| *phase != ProxyPhase::Accepting) => {}
                () = self.accept::<R>(listener) => {}
            }
            sleep::<R>(AGAIN).await;
            while self.own_traffic.read().open > 0 {
                sleep::<R>(AGAIN * 4).await;
            }
        };
        tokio::select! {
            biased;
            () = self.follow::<R>(source) => {}
            () = serving => {}
        }
    }

    async fn accept<R: Runtime>(self: &Arc<Self>, listener: ProxyListener) {
        let mut clients = listener.clients.lock().await;
        while let Some(accepted) = clients.next().await {
            match accepted {
                Ok(client) => drop(R::spawn(self.clone().carry::<R>(client))),
                Err(error) => {
                    self.complain::<R>("cannot accept a connection", &error);
                    sleep::<R>(AGAIN).await;
                }
            }
        }
    }

    async fn follow<R: Runtime>(&self, source: impl InstanceSource) {
        self.began.get_or_init(R::now);
        let mut index = 0;
        loop {
            let (began, read) = (R::now(), source.instances(&self.settings, index).await);
            *self.error.lock().expect("no panic while held") =
                read.as_ref().err().cloned().unwrap_or_default();
            let newest = read.as_ref().map_or(0, |(index, _)| (*index).max(1));
            match read {
                Ok(_) if index > 0 && is_planted("proxy-keeps-its-list") => {}
                Ok((_, upstreams)) => self.learn(upstreams),
                Err(why) => self.complain::<R>(
                    "cannot read the instances, and goes by the last known ones",
                    &why,
                ),
            }
            // Avoids spinning on a source that returns at once without a change.
            if std::mem::replace(&mut index, newest) == newest || newest == 0 {
                R::sleep_until(began + AGAIN).await;
            }
        }
    }

    fn learn(&self, upstreams: Vec<Upstream>) {
        let before = self.upstreams.borrow().clone().unwrap_or_default();
        let mut records: BTreeMap<_, _> = before
            .iter()
            .map(|(upstream, record)| ((&upstream.name, &upstream.address), record))
            .collect();
        let new = || {
            Arc::new(UpstreamRecord {
                traffic: TrafficCounts::default(),
                avoided_until: AtomicU64::new(0),
                excluded_until: AtomicU64::new(0),
                is_usable: watch::channel(true).0,
            })
        };
        let list: Arc<UpstreamList> = Arc::new(
            upstreams
                .iter()
                .map(|it| {
                    (
                        it.clone(),
                        records
                            .remove(&(&it.name, &it.address))
                            .map_or_else(new, Arc::clone),
                    )
                })
                .collect(),
        );
        let mark = |record: &UpstreamRecord, is_usable| {
            _ = record
                .is_usable
                .send_if_modified(|was| std::mem::replace(was, is_usable) != is_usable)
        };
        // In this order, so that a client that is cut off finds the new list when it reconnects.
        list.iter()
            .filter(|(upstream, _)| upstream.status != CheckStatus::Critical)
            .for_each(|(_, record)| mark(record, true));
        self.upstreams.send(Some(list.clone()));
        let critical = list
            .iter()
            .filter(|(upstream, _)| upstream.status == CheckStatus::Critical)
            .map(|(_, record)| record);
        critical
            .chain(records.into_values())
            .for_each(|record| mark(record, false));
    }

    fn complain<R: Runtime>(&self, what: &'static str, why: &dyn fmt::Display) {
        let mut logged = self.logged.lock().expect("no panic while held");
        if logged
            .get(what)
            .is_none_or(|at| R::now().since(*at) >= LOG_EVERY)
        {
            logged.insert(what, R::now());
            tracing::warn!(listen = %self.settings.listen, service = self.settings.service, %why, "proxy: {what}");
        }
    }

    /// The proxy's upstreams and counters, as `/v1/agent/proxies` shows them.
    pub fn status(&self) -> ProxyStatus {
        let shown = |(upstream, record): &(Upstream, Arc<UpstreamRecord>)| UpstreamStatus {
            instance: upstream.name.clone(),
            address: upstream.address.to_string(),
            status: upstream.status.to_string(),
            traffic: record.traffic.read(),
        };
        let upstreams = self.upstreams.borrow().clone().unwrap_or_default();
        ProxyStatus {
            listen: self.settings.listen.to_string(),
            service: self.settings.service.clone(),
            traffic: self.traffic.read(),
            refused: self.refused.load(Ordering::Relaxed),
            error: self.error.lock().expect("no panic while held").clone(),
            instances: upstreams.iter().map(shown).collect(),
        }
    }
}
