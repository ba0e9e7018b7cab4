//! The HTTP server's settings.

use super::deadline::ResponseDeadline;
use crate::support::start_error::HeaderRefused;
use arc_swap::ArcSwap;
use hyper::header::{HeaderName, HeaderValue};
use muster_api::json::Layout;
use muster_config::{Config, MetricFilter, TelemetryTuning};
use muster_query::CallerPlace;
use muster_ui::UiSite;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The HTTP server's limits and options.
#[derive(Debug, Clone)]
pub struct HttpSettings {
    /// The JSON layout of requests without `?pretty`.
    pub layout: Layout,
    /// The metrics settings.
    pub telemetry: TelemetryTuning,
    /// The reloadable settings, shared between clones.
    pub live: Arc<ArcSwap<LiveHttpSettings>>,
    /// The maximum size of a KV value, in bytes.
    pub kv_max_value_size: u64,
    /// The maximum number of operations in a transaction.
    pub txn_max_ops: u32,
    /// Which requests the audit log has.
    pub audit_scope: muster_config::AuditScope,
    /// The maximum size of a transaction's body, in bytes. It is at least `kv_max_value_size`.
    pub txn_max_req_len: u64,
    /// The maximum size of a request head, in bytes.
    pub max_header_bytes: usize,
    /// The time within which a request without progress is answered.
    pub deadline: ResponseDeadline,
    /// Path prefixes that get a 403.
    pub blocked: Vec<String>,
    /// The networks that may write, as address and prefix length. Empty allows all.
    pub writers: Vec<(IpAddr, u8)>,
    /// The default staleness of catalog and health reads. `None` reads from the leader.
    pub discovery_max_stale: Option<Duration>,
    /// Whether network coordinates are enabled (`disable_coordinates`).
    pub coordinates: bool,
    /// What `prefer` refers to.
    pub place: CallerPlace,
    /// Whether paths may contain unprintable characters.
    pub allow_unprintable: bool,
    /// The web UI; `None` if it is off.
    pub ui: Option<UiSite>,
}

/// The HTTP settings that a reload can change.
#[derive(Debug, Clone)]
pub struct LiveHttpSettings {
    /// The limit per client address. Further connections get a 429 and are closed.
    pub max_connections_per_client: usize,
    /// The timeout of a TLS handshake.
    pub tls_handshake: Duration,
    /// Whether profiles are served without ACLs.
    pub enable_debug: bool,
    /// Which metrics are reported.
    pub metric_filter: MetricFilter,
    /// Added to every response.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// The public names that a browser may send in `Host`, in lower case.
    pub allowed_hosts: Vec<String>,
}

impl LiveHttpSettings {
    /// The settings of `reread`, for an agent that was started with `started`.
    pub fn of(started: &Config, reread: &Config) -> Result<LiveHttpSettings, HeaderRefused> {
        let headers = reread.http.response_headers.iter().map(|(name, value)| {
            let refused = |rule| HeaderRefused {
                name: name.clone(),
                value: value.clone(),
                rule,
            };
            let parsed_name = name
                .parse::<HeaderName>()
                .map_err(|_| refused("has a name that HTTP does not allow"))?;
            let parsed_value = value
                .parse::<HeaderValue>()
                .map_err(|_| refused("has a value that HTTP does not allow"))?;
            Ok((parsed_name, parsed_value))
        });
        let translates = (
            HeaderName::from_static("x-consul-translate-addresses"),
            HeaderValue::from_static("true"),
        );
        Ok(LiveHttpSettings {
            max_connections_per_client: reread.limits.http_max_conns_per_client,
            enable_debug: reread.enable_debug,
            allowed_hosts: super::rebinding::allowed_hosts(started, reread),
            metric_filter: reread.telemetry.filter.clone(),
            tls_handshake: reread.limits.https_handshake_timeout,
            response_headers: headers
                .chain(
                    started
                        .federation
                        .translate_addresses
                        .then_some(Ok(translates)),
                )
                .collect::<Result<_, _>>()?,
        })
    }
}

impl HttpSettings {
    /// Fails if a configured response header is invalid.
    pub fn from_config(config: &Config) -> Result<HttpSettings, HeaderRefused> {
        Ok(HttpSettings {
            layout: if config.dev {
                Layout::Pretty
            } else {
                Layout::Compact
            },
            telemetry: config.telemetry.clone(),
            live: Arc::new(ArcSwap::from_pointee(LiveHttpSettings::of(config, config)?)),
            kv_max_value_size: config.limits.kv_max_value_size,
            txn_max_ops: config.limits.txn_max_ops,
            audit_scope: config.audit_scope,
            txn_max_req_len: config.limits.txn_max_req_len,
            max_header_bytes: config.http.max_header_bytes,
            deadline: ResponseDeadline::of(config),
            blocked: config.http.block_endpoints.clone(),
            writers: config.http.allow_write_http_from.clone(),
            discovery_max_stale: Some(config.discovery_max_stale).filter(|age| !age.is_zero()),
            coordinates: !config.disable_coordinates,
            place: CallerPlace::of(config),
            ui: UiSite::of(config),
            allow_unprintable: config.http.allow_unprintable,
        })
    }

    /// Whether `http_config.block_endpoints` covers this path.
    pub(super) fn is_blocked(&self, path: &[u8]) -> bool {
        self.blocked
            .iter()
            .any(|prefix| path.starts_with(prefix.as_bytes()))
    }

    /// Whether requests from `client` may write.
    pub(super) fn may_write(&self, client: IpAddr) -> bool {
        self.writers.is_empty()
            || self
                .writers
                .iter()
                .any(|(network, length)| contains(*network, *length, client))
    }
}

/// Whether the first `length` bits are equal. An IPv4 address also matches its IPv4-mapped IPv6 form.
fn contains(network: IpAddr, length: u8, address: IpAddr) -> bool {
    let same_start = |one: u128, other: u128, bits: u32| {
        let length = u32::from(length).min(bits);
        length == 0 || (one ^ other) >> (bits - length) == 0
    };
    match (network.to_canonical(), address.to_canonical()) {
        (IpAddr::V4(network), IpAddr::V4(address)) => {
            same_start(network.to_bits().into(), address.to_bits().into(), 32)
        }
        (IpAddr::V6(network), IpAddr::V6(address)) => {
            same_start(network.to_bits(), address.to_bits(), 128)
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::contains;

    #[test]
    fn a_network_holds_the_addresses_that_begin_like_it() {
        let of = |network: &str, length, address: &str| {
            contains(network.parse().unwrap(), length, address.parse().unwrap())
        };
        assert!(of("10.1.0.0", 16, "10.1.255.1") && !of("10.1.0.0", 16, "10.2.0.1"));
        assert!(of("127.0.0.1", 32, "127.0.0.1") && !of("127.0.0.1", 32, "127.0.0.2"));
        assert!(of("0.0.0.0", 0, "1.2.3.4") && !of("0.0.0.0", 0, "::1"));
        assert!(of("10.0.0.0", 8, "::ffff:10.1.2.3"));
        assert!(of("fd00::", 8, "fd12::1") && !of("fd00::", 8, "fe80::1"));
    }
}
