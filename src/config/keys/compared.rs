//! The column of the table of keys by which `muster migrate check` compares two clusters.

use super::{ConfigKey, all};
use crate::{Config, DownPolicy, RecursorStrategy, RequestLimitMode, RequestRate};
use muster_model::duration;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// How Muster's setting must relate to Consul's, so that no program notices the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Both must have the same value.
    Equal,
    /// Consul reports its default as zero.
    AtLeast,
    /// Likewise.
    AtMost,
    /// Zero is no limit.
    AtLeastOrOff,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ConsulField {
    name: &'static str,
    comparison: Comparison,
    value: fn(&Config) -> Value,
}

/// A key that affects authorization or responses.
#[derive(Debug, Clone, Copy)]
pub struct ComparedKey {
    /// Its path in Muster's configuration.
    pub path: &'static str,
    /// Muster's default, as the table of keys gives it.
    pub default: &'static str,
    /// Its path in the `DebugConfig` of Consul's `/v1/agent/self`, with slashes.
    pub field: &'static str,
    /// How the two values must relate.
    pub comparison: Comparison,
    /// The effective value, as Consul would report it.
    pub value: fn(&Config) -> Value,
}

/// The keys that have a counterpart in Consul's `DebugConfig`.
pub fn compared_keys() -> impl Iterator<Item = ComparedKey> {
    all().filter_map(|key| {
        let field = key.in_consul?;
        Some(ComparedKey {
            path: key.path,
            default: key.default,
            field: field.name,
            comparison: field.comparison,
            value: field.value,
        })
    })
}

impl ConfigKey {
    pub(super) const fn like(self, field: &'static str, value: fn(&Config) -> Value) -> ConfigKey {
        self.compared(Comparison::Equal, field, value)
    }

    pub(super) const fn compared(
        self,
        comparison: Comparison,
        name: &'static str,
        value: fn(&Config) -> Value,
    ) -> ConfigKey {
        ConfigKey {
            in_consul: Some(ConsulField {
                name,
                comparison,
                value,
            }),
            ..self
        }
    }
}

pub(super) fn span(time: Duration) -> Value {
    json!(duration::format(time))
}

/// Requests a second, or -1 without a limit.
pub(super) fn per_second(interval: Duration) -> Value {
    if interval.is_zero() {
        json!(-1)
    } else {
        json!((interval.as_secs_f64().recip() * 1e3).round() / 1e3)
    }
}

pub(super) fn request_rate(rate: RequestRate) -> Value {
    match rate {
        RequestRate::Unlimited => json!(-1),
        RequestRate::Zero => json!(0),
        RequestRate::Limited { interval, .. } => per_second(interval),
    }
}

pub(super) fn request_limit_mode(config: &Config) -> Value {
    json!(match config.limits.request_limits.mode {
        RequestLimitMode::Disabled => "disabled",
        RequestLimitMode::Permissive => "permissive",
        RequestLimitMode::Enforcing => "enforcing",
    })
}

pub(super) fn down_policy(config: &Config) -> Value {
    json!(match config.acl.down_policy {
        DownPolicy::Allow => "allow",
        DownPolicy::Deny => "deny",
        DownPolicy::ExtendCache => "extend-cache",
        DownPolicy::AsyncCache => "async-cache",
    })
}

pub(super) fn recursor_strategy(config: &Config) -> Value {
    json!(match config.dns.recursor_strategy {
        RecursorStrategy::Sequential => "sequential",
        RecursorStrategy::Random => "random",
    })
}

pub(super) fn recursors(config: &Config) -> Value {
    let resolved = config.dns.recursors.iter().map(ToString::to_string);
    resolved
        .chain(config.dns.unresolved_recursors.clone())
        .collect()
}

pub(super) fn service_ttls(config: &Config) -> Value {
    let ttls = config.dns.service_ttl.iter();
    ttls.map(|(service, ttl)| (service.clone(), span(*ttl)))
        .collect()
}

/// Consul reports a network without the bits of a host.
pub(super) fn writers(config: &Config) -> Value {
    let network = |&(ip, prefix): &(IpAddr, u8)| {
        let start: IpAddr = match ip {
            IpAddr::V4(ip) => {
                let host = u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
                Ipv4Addr::from(ip.to_bits() & !host).into()
            }
            IpAddr::V6(ip) => {
                let host = u128::MAX.checked_shr(prefix.into()).unwrap_or(0);
                Ipv6Addr::from(ip.to_bits() & !host).into()
            }
        };
        format!("{start}/{prefix}")
    };
    config
        .http
        .allow_write_http_from
        .iter()
        .map(network)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::{KeyEffect, all};

    /// The blocks whose keys affect authorization or responses.
    const BLOCKS: [&str; 4] = ["acl.", "dns_config.", "http_config.", "limits."];

    const EXEMPT: [(&str, &[&str]); 4] = [
        (
            "a migration refuses to start if they differ",
            &["acl.enabled", "acl.default_policy"],
        ),
        (
            "they concern one agent's own tokens",
            &[
                "acl.tokens.",
                "acl.enable_token_persistence",
                "acl.enable_token_replication",
            ],
        ),
        (
            "they concern connections, not responses",
            &[
                "limits.https_handshake_timeout",
                "limits.rpc_handshake_timeout",
                "limits.rpc_max_conns_per_client",
            ],
        ),
        (
            "only Muster has them",
            &[
                "acl.lenient_rules",
                "dns_config.allow_recursion_from",
                "dns_config.prefer",
                "dns_config.response_rate_limit",
                "dns_config.srv_weight_factor",
                "http_config.allowed_hosts",
                "limits.state_max_bytes",
                "limits.txn_max_ops",
            ],
        ),
    ];

    #[test]
    fn a_key_that_affects_authorization_or_responses_is_compared() {
        for key in all().filter(|key| key.effect != KeyEffect::NotYet) {
            let is_in = |starts: &[&str]| starts.iter().any(|it| key.path.starts_with(it));
            let is_exempt = EXEMPT.iter().any(|(_, keys)| is_in(keys));

            if is_in(&BLOCKS) {
                assert_ne!(key.in_consul.is_some(), is_exempt, "{}", key.path);
            }
        }
    }
}
