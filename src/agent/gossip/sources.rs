//! Filters a pool's datagrams and connections by their source address.

use super::pool::PublishedPool;
use crate::support::source_filter::SourceFilter;
use muster_config::Network;
use muster_model::Instant;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Who is heard.
#[derive(Debug, Clone)]
pub(super) struct AllowedSources {
    /// `serf_lan_allowed_cidrs` or `serf_wan_allowed_cidrs`.
    networks: Vec<Network>,
    /// `None` if a key authenticates the senders.
    public: Option<Arc<SourceFilter>>,
    pool: Arc<PublishedPool>,
    next_log: Instant,
}

impl AllowedSources {
    pub(super) fn new(
        networks: Vec<Network>,
        public: Option<Arc<SourceFilter>>,
        pool: Arc<PublishedPool>,
    ) -> AllowedSources {
        AllowedSources {
            networks,
            public,
            pool,
            next_log: Instant::ZERO,
        }
    }

    /// Whether a datagram from `from` is read. Rejections are logged at a limited rate.
    pub(super) fn admits_datagram(&mut self, from: SocketAddr, now: fn() -> Instant) -> bool {
        let is_listed = Network::any_allows(&self.networks, from.ip());
        if !is_listed && now() >= self.next_log {
            self.next_log = now() + LOG_INTERVAL;
            tracing::warn!(%from, "gossip: refused an address outside serf_lan_allowed_cidrs or serf_wan_allowed_cidrs");
        }
        is_listed && self.admits_connection(from, now)
    }

    /// As in Consul, a private source need not be listed, because the routing table picks it, not `bind_addr`. The list
    /// applies to the address that its member advertises.
    pub(super) fn admits_connection(&self, from: SocketAddr, now: fn() -> Instant) -> bool {
        let is_member = |ip| self.pool.members.load().has_address(ip);
        let public = self.public.as_ref();
        public.is_none_or(|filter| filter.admits(from.ip(), is_member, now))
    }
}
