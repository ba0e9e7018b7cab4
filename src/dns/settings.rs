//! The settings of the DNS interface.

use super::name::{Name, OwnedName};
use muster_model::{Datacenter, Preference};
use muster_query::CallerPlace;
use std::collections::BTreeMap;
use std::time::Duration;

/// Everything besides the catalog that responses depend on.
#[derive(Debug, Clone)]
pub struct DnsSettings {
    /// The served domain (`domain`), in which generated names lie.
    pub domain: Domain,
    /// A second domain under which everything is found as well (`alt_domain`).
    pub alt_domain: Option<Domain>,
    /// The datacenter of the catalog.
    pub datacenter: Datacenter,
    /// Whether an instance with a warning is left out, too (`only_passing`). A critical one always is.
    pub only_passing: bool,
    /// Where answers are narrowed to (`prefer`).
    pub prefer: Option<(Preference, CallerPlace)>,
    /// The TTL of node records (`node_ttl`).
    pub node_ttl: DnsTtl,
    /// The TTLs of service records (`service_ttl`).
    pub service_ttl: ServiceTtls,
    /// Whether to set TC when records are omitted (`enable_truncate`); if unset, except for addresses. It is
    /// always set if none fit.
    pub enable_truncate: Option<bool>,
    /// Maximum answer records over UDP without EDNS (`udp_answer_limit`); more than 8 count as 8, as in Consul.
    pub udp_answer_limit: usize,
    /// Maximum A, AAAA and ANY answers over any transport (`a_record_limit`); 0 means no limit.
    pub a_record_limit: usize,
    /// Whether name compression is off (`disable_compression`).
    pub disable_compression: bool,
    /// Whether to add node metadata as TXT to the additional section (`enable_additional_node_meta_txt`).
    pub node_meta_txt: bool,
    /// The SOA parameters (`soa`).
    pub soa: Soa,
    /// Whether names outside our zones are forwarded.
    pub recursion: Recursion,
    /// Multiplier for SRV weights, saturating at 65535. HAProxy divides weights by 256, so a factor of 256 preserves
    /// Consul's default weight of 1.
    pub weight_factor: u16,
    /// Whether ACLs may hide what is registered.
    pub has_acls: bool,
}

/// Whether names outside our zones are forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recursion {
    /// Recursors are configured.
    Offered,
    /// No recursors: such names get REFUSED.
    Refused,
}

/// A record's TTL in seconds, at most 2^31 - 1 (RFC 2181 section 8).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DnsTtl(u32);

impl DnsTtl {
    /// No caching.
    pub const ZERO: DnsTtl = DnsTtl(0);

    /// Rounds down to seconds, saturating at the maximum.
    pub fn of(duration: Duration) -> DnsTtl {
        DnsTtl::of_secs(duration.as_secs())
    }

    /// Saturates at the maximum.
    pub fn of_secs(secs: u64) -> DnsTtl {
        DnsTtl(secs.min(i32::MAX as u64) as u32)
    }

    /// The TTL in seconds.
    pub const fn as_secs(self) -> u32 {
        self.0
    }
}

/// The numbers of the zone's SOA record, in seconds (RFC 1035 section 3.3.13).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    /// How often a secondary would poll for changes.
    pub refresh: u32,
    /// How long it would wait after a failure.
    pub retry: u32,
    /// When it would stop serving the zone.
    pub expire: u32,
    /// The negative caching TTL (RFC 2308 section 4), and the SOA record's own TTL.
    pub min_ttl: DnsTtl,
}

impl Default for Soa {
    fn default() -> Soa {
        Soa {
            refresh: 3600,
            retry: 600,
            expire: 86_400,
            min_ttl: DnsTtl::ZERO,
        }
    }
}

/// A domain that is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain(OwnedName);

/// An invalid domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "domain {value:?} must be a DNS name of labels of 1 to 63 bytes, short enough for names below it (180 bytes)"
)]
pub struct DomainError {
    value: String,
}

/// Maximum length of a domain, in bytes: 32 hex digits, `addr` and a datacenter must fit below it.
const MAX_DOMAIN_LEN: usize = 180;

impl Domain {
    /// Parses a domain, ignoring leading and trailing dots.
    ///
    /// # Errors
    /// It is invalid, the root, or too long to have names below it.
    pub fn parse(text: &str) -> Result<Domain, DomainError> {
        let refused = || DomainError {
            value: text.to_owned(),
        };
        let bare = text.trim_matches('.');
        OwnedName::parse(bare)
            .filter(|_| bare.len() <= MAX_DOMAIN_LEN)
            .map(|name| Domain(name.to_folded()))
            .ok_or_else(refused)
    }

    /// Its name, in lower case.
    pub fn name(&self) -> Name<'_> {
        self.0.as_name()
    }
}

/// TTLs by service name: `name`, `prefix*` or `*`. An exact name wins, then the longest prefix. Case-insensitive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceTtls {
    exact: BTreeMap<String, DnsTtl>,
    /// The rules that end in `*`, by prefix.
    beginnings: BTreeMap<String, DnsTtl>,
}

impl ServiceTtls {
    /// The TTL of a service, given in lower case.
    pub fn of(&self, service: &str) -> DnsTtl {
        if let Some(ttl) = self.exact.get(service) {
            return *ttl;
        }
        let fitting = self
            .beginnings
            .iter()
            .filter(|(beginning, _)| service.starts_with(beginning.as_str()));
        fitting
            .max_by_key(|(beginning, _)| beginning.len())
            .map_or(DnsTtl::ZERO, |(_, ttl)| *ttl)
    }
}

impl FromIterator<(String, Duration)> for ServiceTtls {
    fn from_iter<I: IntoIterator<Item = (String, Duration)>>(rules: I) -> ServiceTtls {
        let mut ttls = ServiceTtls::default();
        for (rule, ttl) in rules {
            let rule = rule.to_lowercase();
            match rule.strip_suffix('*') {
                Some(beginning) => ttls
                    .beginnings
                    .insert(beginning.to_owned(), DnsTtl::of(ttl)),
                None => ttls.exact.insert(rule, DnsTtl::of(ttl)),
            };
        }
        ttls
    }
}

impl DnsSettings {
    /// Consul's defaults for these domains and this datacenter.
    pub fn new(domain: Domain, alt_domain: Option<Domain>, datacenter: Datacenter) -> DnsSettings {
        DnsSettings {
            domain,
            alt_domain,
            datacenter,
            only_passing: false,
            prefer: None,
            node_ttl: DnsTtl::ZERO,
            service_ttl: ServiceTtls::default(),
            enable_truncate: None,
            udp_answer_limit: 3,
            a_record_limit: 0,
            disable_compression: false,
            node_meta_txt: true,
            soa: Soa::default(),
            recursion: Recursion::Refused,
            weight_factor: 1,
            has_acls: false,
        }
    }

    /// The served domain that contains `name`, and its byte offset in the name. The longer domain wins.
    pub fn zone_of(&self, name: Name<'_>) -> Option<(&Domain, usize)> {
        let zones = [Some(&self.domain), self.alt_domain.as_ref()];
        zones
            .into_iter()
            .flatten()
            .filter_map(|zone| Some((zone, name.offset_of(zone.name())?)))
            .min_by_key(|(_, offset)| *offset)
    }
}

#[cfg(test)]
mod tests {
    use super::{DnsSettings, DnsTtl, Domain, OwnedName, ServiceTtls};
    use muster_model::Datacenter;
    use std::time::Duration;

    #[test]
    fn an_exact_ttl_comes_first_then_the_longest_beginning() {
        let rules = [
            ("*", 5),
            ("web*", 20),
            ("web-b*", 25),
            ("Web-Exact", 30),
            ("db", 0),
        ];
        let ttls: ServiceTtls = rules
            .map(|(rule, secs)| (rule.to_owned(), Duration::from_secs(secs)))
            .into_iter()
            .collect();
        let of = |service| ttls.of(service).as_secs();
        assert_eq!(
            (
                of("other"),
                of("web"),
                of("web-b1"),
                of("web-exact"),
                of("db")
            ),
            (5, 20, 25, 30, 0)
        );
        assert_eq!(ServiceTtls::default().of("web"), DnsTtl::ZERO);
    }

    #[test]
    fn ttls_are_whole_seconds_that_can_be_written() {
        assert_eq!(DnsTtl::of(Duration::from_millis(1999)).as_secs(), 1);
        assert_eq!(DnsTtl::of(Duration::MAX).as_secs(), 2_147_483_647);
    }

    #[test]
    fn a_domain_is_a_name_with_room_below_it() {
        assert_eq!(Domain::parse(".Corp.").unwrap().name().to_string(), "corp.");
        for bad in ["", ".", "a..b", &"abcdefgh.".repeat(21)] {
            assert!(
                Domain::parse(bad)
                    .unwrap_err()
                    .to_string()
                    .contains("must be a DNS name"),
                "{bad}"
            );
        }
    }

    #[test]
    fn of_two_domains_the_inner_one_holds_a_name() {
        let domains = ["test", "alt.test"].map(|text| Domain::parse(text).unwrap());
        let settings = DnsSettings::new(
            domains[0].clone(),
            Some(domains[1].clone()),
            Datacenter::parse("dc1").unwrap(),
        );
        let zone = |text| {
            let name = OwnedName::parse(text).unwrap();
            settings
                .zone_of(name.as_name())
                .map(|(zone, offset)| (zone.name().to_string(), offset))
        };
        assert_eq!(zone("web.ALT.test"), Some(("alt.test.".to_owned(), 4)));
        assert_eq!(
            (zone("web.test"), zone("web.consul")),
            (Some(("test.".to_owned(), 4)), None)
        );
    }
}
