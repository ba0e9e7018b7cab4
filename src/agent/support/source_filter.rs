//! Keeps the internet out of a private cluster, wherever nothing authenticates a sender.

use muster_config::{Config, Network, is_private};
use muster_model::Instant;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Decides by its source address who may use a service.
#[derive(Debug)]
pub struct SourceFilter {
    /// The public networks that are allowed. `None` allows all.
    allowed: Option<Vec<Network>>,
    service: &'static str,
    /// The key that allows further networks.
    setting: &'static str,
    /// In nanoseconds.
    next_log: AtomicU64,
}

impl SourceFilter {
    /// Allows everybody.
    pub fn open() -> SourceFilter {
        SourceFilter::new(None, "", "")
    }

    /// For the LAN pool's port.
    pub fn of_lan(config: &Config) -> SourceFilter {
        let listed = &config.gossip_lan.allowed_cidrs;
        let allowed = is_private(config.advertise_addr).then(|| with_near(config, listed));
        SourceFilter::new(allowed, "gossip", "serf_lan_allowed_cidrs")
    }

    /// For the WAN pool's port.
    pub fn of_wan(config: &Config) -> SourceFilter {
        let listed = &config.gossip_wan.allowed_cidrs;
        let allowed = is_private(config.advertise_addr_wan).then(|| with_near(config, listed));
        SourceFilter::new(allowed, "WAN gossip", "serf_wan_allowed_cidrs")
    }

    /// For the RPC port, which the members of both pools use.
    pub fn of_rpc(config: &Config) -> SourceFilter {
        let lan = SourceFilter::of_lan(config).allowed;
        let wan = SourceFilter::of_wan(config).allowed;
        let allowed = lan.zip(wan).map(|(lan, wan)| [lan, wan].concat());
        SourceFilter::new(allowed, "RPC", "serf_lan_allowed_cidrs")
    }

    /// For the recursors, with the list of `reread`.
    pub(crate) fn of_recursion(started: &Config, reread: &Config) -> SourceFilter {
        let listed = &reread.dns.allow_recursion_from;
        let is_closed = is_private(started.advertise_addr) || !listed.is_empty();
        let allowed = is_closed.then(|| with_near(started, listed));
        SourceFilter::new(allowed, "DNS recursion", "dns_config.allow_recursion_from")
    }

    fn new(
        allowed: Option<Vec<Network>>,
        service: &'static str,
        setting: &'static str,
    ) -> SourceFilter {
        SourceFilter {
            allowed,
            service,
            setting,
            next_log: AtomicU64::new(0),
        }
    }

    /// Whether `source` is served. `is_known` is asked only about a public one. Refusals are logged at a limited rate.
    pub fn admits(
        &self,
        source: IpAddr,
        is_known: impl FnOnce(IpAddr) -> bool,
        now: fn() -> Instant,
    ) -> bool {
        let Some(allowed) = &self.allowed else {
            return true;
        };
        let source = source.to_canonical();
        if is_private(source) || allowed.iter().any(|it| it.holds(source)) || is_known(source) {
            return true;
        }

        if now().as_nanos() >= self.next_log.load(Ordering::Relaxed) {
            let next_log = (now() + LOG_INTERVAL).as_nanos();
            self.next_log.store(next_log, Ordering::Relaxed);
            tracing::warn!(
                %source,
                "{} from a public address is refused: to allow it, list its network in {}",
                self.service,
                self.setting
            );
        }
        false
    }

    /// [`admits`](SourceFilter::admits), with what a refused peer is told.
    pub fn check(
        &self,
        source: IpAddr,
        is_known: impl FnOnce(IpAddr) -> bool,
        now: fn() -> Instant,
    ) -> Result<(), String> {
        if self.admits(source, is_known, now) {
            return Ok(());
        }
        Err(format!(
            "{source} is a public address, and this cluster is private: list its network in {} on every agent",
            self.setting
        ))
    }
}

fn with_near(config: &Config, listed: &[Network]) -> Vec<Network> {
    [&config.near_networks, listed].concat()
}

#[cfg(test)]
mod tests {
    use super::SourceFilter;
    use muster_config::{Config, DefaultsProfile, Host, HostAddress, Sources, load};
    use muster_model::Instant;

    const STRANGER: &str = "203.0.113.7";

    fn config(text: &str) -> Config {
        let sources = Sources {
            profile: DefaultsProfile::Dev,
            fragments: vec![format!("bind_addr = \"0.0.0.0\"\n{text}")],
            ..Sources::default()
        };
        let host = Host {
            name: "box".to_owned(),
            addresses: vec![HostAddress {
                interface: "eth0".to_owned(),
                ip: "198.51.100.1".parse().unwrap(),
                prefix: 30,
                is_up: true,
                on_default_route: true,
                interface_flags: None,
            }],
            ..Host::default()
        };
        load(&sources, &host).unwrap()
    }

    /// Whether LAN gossip, WAN gossip, RPC and recursion are allowed.
    fn admitted(text: &str, source: &str) -> [bool; 4] {
        let config = config(text);
        let filters = [
            SourceFilter::of_lan(&config),
            SourceFilter::of_wan(&config),
            SourceFilter::of_rpc(&config),
            SourceFilter::of_recursion(&config, &config),
        ];
        filters.map(|it| it.admits(source.parse().unwrap(), |_| false, || Instant::ZERO))
    }

    #[test]
    fn a_private_agent_admits_private_sources_its_subnets_and_its_join_addresses() {
        let text = r#"advertise_addr = "10.8.0.1" retry_join = ["192.0.2.9:8301"]"#;

        let near = "127.0.0.9 172.17.0.2 100.64.0.1 169.254.0.1 fd00::1 fe80::1 ::1 ::ffff:10.0.0.1 198.51.100.2 192.0.2.9";
        for source in near.split(' ') {
            assert_eq!(admitted(text, source), [true; 4], "{source}");
        }
        for source in [STRANGER, "198.51.100.4", "2001:db8::1", "::ffff:8.8.8.8"] {
            assert_eq!(admitted(text, source), [false; 4], "{source}");
        }
    }

    #[test]
    fn a_setting_or_a_public_address_opens_only_its_own_ports() {
        let with = |line| admitted(&format!("advertise_addr = \"10.8.0.1\"\n{line}"), STRANGER);

        let lan = r#"serf_lan_allowed_cidrs = ["10.0.0.0/8", "203.0.113.0/24"]"#;
        assert_eq!(with(lan), [true, false, true, false]);
        let wan = r#"advertise_addr_wan = "198.51.100.1""#;
        assert_eq!(with(wan), [false, true, true, false]);
        let dns = r#"dns_config { allow_recursion_from = ["0.0.0.0/0"] }"#;
        assert_eq!(with(dns), [false, false, false, true]);

        let public = r#"advertise_addr = "198.51.100.1""#;
        assert_eq!(admitted(public, STRANGER), [true; 4]);
    }

    #[test]
    fn a_known_member_is_admitted() {
        let filter = SourceFilter::of_rpc(&config(r#"advertise_addr = "10.8.0.1""#));
        assert!(filter.admits(STRANGER.parse().unwrap(), |_| true, || Instant::ZERO));
    }
}
