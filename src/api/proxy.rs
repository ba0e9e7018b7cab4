//! `/v1/agent/proxies`.

use super::metrics::Metric;
use serde::{Deserialize, Serialize};

/// How one proxy fares. Counts run from its start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyStatus {
    /// Where it takes connections.
    pub listen: String,
    /// Where they lead.
    pub service: String,
    /// Its clients' connections, and all attempts at instances that failed.
    pub traffic: ProxyTraffic,
    /// Connections that it closed because no instance took them, or at its limit.
    pub refused: u64,
    /// Why it goes by the last known instances; empty while they are current.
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
    /// Where it is dialled.
    pub address: String,
    /// `passing`, `warning` or `critical`.
    pub status: String,
    /// What went there.
    pub traffic: ProxyTraffic,
}

/// Connections and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyTraffic {
    /// Connections now.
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
    /// The same as metrics.
    pub fn metrics(&self) -> [Metric; 7] {
        let instances = self.instances.iter().filter(|instance| instance.status != "critical").count();
        let metrics = [
            Metric::gauge("proxy.instances", instances as f64),
            Metric::gauge("proxy.open", self.traffic.open as f64),
            Metric::total("proxy.connections", self.traffic.connections),
            Metric::total("proxy.failures", self.traffic.failures),
            Metric::total("proxy.refused", self.refused),
            Metric::total("proxy.bytes_sent", self.traffic.bytes_sent),
            Metric::total("proxy.bytes_received", self.traffic.bytes_received),
        ];
        metrics.map(|metric| metric.labelled("listen", &self.listen).labelled("service", &self.service))
    }
}
