//! `/v1/agent/proxies`.

use super::metrics::Metric;
use serde::{Deserialize, Serialize};

/// The status of one proxy. Counters are totals since it started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyStatus {
    /// The listen address.
    pub listen: String,
    /// The upstream service.
    pub service: String,
    /// Client connections, and all failed upstream attempts.
    pub traffic: ProxyTraffic,
    /// Connections closed because no instance accepted them or the limit was reached.
    pub refused: u64,
    /// Why it is using a stale instance list; empty while the list is current.
    pub error: String,
    /// The instances of the service.
    pub instances: Vec<UpstreamStatus>,
}

/// One instance as a proxy sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpstreamStatus {
    /// Its node and its ID: `n1/db`.
    pub instance: String,
    /// The address that the proxy dials.
    pub address: String,
    /// `passing`, `warning` or `critical`.
    pub status: String,
    /// Traffic to this instance.
    pub traffic: ProxyTraffic,
}

/// Connections and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyTraffic {
    /// Currently open connections.
    pub open: u64,
    /// Connections so far.
    pub connections: u64,
    /// Attempts that failed before the first byte.
    pub failures: u64,
    /// From clients to instances.
    pub bytes_sent: u64,
    /// From instances to clients.
    pub bytes_received: u64,
}

impl ProxyStatus {
    /// The status as metrics.
    pub fn metrics(&self) -> [Metric; 7] {
        let instances = self
            .instances
            .iter()
            .filter(|instance| instance.status != "critical")
            .count();
        let metrics = [
            Metric::gauge("proxy.instances", instances as f64),
            Metric::gauge("proxy.open", self.traffic.open as f64),
            Metric::total("proxy.connections", self.traffic.connections),
            Metric::total("proxy.failures", self.traffic.failures),
            Metric::total("proxy.refused", self.refused),
            Metric::total("proxy.bytes_sent", self.traffic.bytes_sent),
            Metric::total("proxy.bytes_received", self.traffic.bytes_received),
        ];
        metrics.map(|metric| {
            metric
                .labelled("listen", &self.listen)
                .labelled("service", &self.service)
        })
    }
}
