//! Filters datagrams by source address: `serf_lan_allowed_cidrs` and `serf_wan_allowed_cidrs`.

use muster_config::Network;
use muster_model::Instant;
use std::net::SocketAddr;
use std::time::Duration;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Applies to the UDP socket. As in Consul, TCP connections are checked by their member's advertised address, because
/// the routing table picks their source, not `bind_addr`.
#[derive(Debug)]
pub(super) struct AllowedSources {
    networks: Vec<Network>,
    next_log: Instant,
}

impl AllowedSources {
    pub(super) fn new(networks: Vec<Network>) -> AllowedSources {
        AllowedSources {
            networks,
            next_log: Instant::ZERO,
        }
    }

    /// Whether `from` is allowed. Rejections are logged at a limited rate.
    pub(super) fn admits(&mut self, from: SocketAddr, now: fn() -> Instant) -> bool {
        let is_allowed = Network::any_allows(&self.networks, from.ip());
        if !is_allowed && now() >= self.next_log {
            self.next_log = now() + LOG_INTERVAL;
            tracing::warn!(%from, "gossip: refused an address outside serf_lan_allowed_cidrs or serf_wan_allowed_cidrs");
        }
        is_allowed
    }
}
