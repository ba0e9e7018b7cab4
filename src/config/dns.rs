//! `dns_config`, `domain`, `alt_domain` and `recursors`.

use super::error::Problem;
use super::reader::SettingsReader;
use super::template;
use super::{DnsTuning, RecursorStrategy, SoaTuning};
use muster_model::{Preference, duration};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The default port of a recursor (RFC 1035 section 4.2).
const PORT: u16 = 53;
/// Maximum number of recursors: each adds its timeout when all are down.
const MAX_RECURSORS: usize = 16;
/// Ten years: effectively unlimited.
const MAX_STALE: Duration = Duration::from_secs(87_600 * 3_600);

/// Reads all keys that are about DNS.
pub(super) fn dns(reader: &mut SettingsReader<'_>) -> DnsTuning {
    let (recursors, unresolved_recursors) = recursors(reader);
    DnsTuning {
        domain: domain(reader, "domain").unwrap_or_else(|| "consul".to_owned()),
        alt_domain: domain(reader, "alt_domain"),
        recursors,
        unresolved_recursors,
        allow_recursion_from: super::tuning::networks(reader, "dns_config.allow_recursion_from"),
        recursor_strategy: strategy(reader),
        recursor_timeout: reader.span(
            "dns_config.recursor_timeout",
            Duration::from_secs(2),
            Duration::from_millis(1),
        ),
        allow_stale: reader.switch("dns_config.allow_stale", true),
        max_stale: reader.span("dns_config.max_stale", MAX_STALE, Duration::ZERO),
        use_cache: reader.switch("dns_config.use_cache", false),
        cache_max_age: reader.span("dns_config.cache_max_age", Duration::ZERO, Duration::ZERO),
        node_ttl: reader.span("dns_config.node_ttl", Duration::ZERO, Duration::ZERO),
        service_ttl: service_ttl(reader),
        only_passing: reader.switch("dns_config.only_passing", false),
        prefer: preference(reader),
        enable_truncate: reader.settings.switch("dns_config.enable_truncate"),
        udp_answer_limit: reader.count("dns_config.udp_answer_limit", 3, 0),
        a_record_limit: reader.count("dns_config.a_record_limit", 0, 0),
        disable_compression: reader.switch("dns_config.disable_compression", false),
        additional_node_meta_txt: reader.switch("dns_config.enable_additional_node_meta_txt", true),
        soa: SoaTuning {
            refresh: reader.count("dns_config.soa.refresh", 3_600, 0),
            retry: reader.count("dns_config.soa.retry", 600, 0),
            expire: reader.count("dns_config.soa.expire", 86_400, 0),
            min_ttl: reader.count("dns_config.soa.min_ttl", 0, 0),
        },
        srv_weight_factor: reader.count_within(
            "dns_config.srv_weight_factor",
            1,
            1,
            u16::MAX.into(),
        ) as u16,
        response_rate_limit: reader.count("dns_config.response_rate_limit", 0, 0),
    }
}

/// A domain in lower case without its final dot; `None` if it is not set.
fn domain(reader: &mut SettingsReader<'_>, key: &'static str) -> Option<String> {
    let given = reader
        .settings
        .text(key)
        .map(str::trim)
        .filter(|text| !text.is_empty())?;
    let name = given.trim_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    // Room for the names under it: RFC 1035 section 2.3.4 allows 255 bytes.
    if name.len() <= 128 && name.split('.').all(is_label) {
        return Some(name);
    }
    let rule = "must be a domain name: labels of letters, digits, - and _ with dots between them, 128 bytes at most";
    reader
        .problems
        .push(Problem::value(key, format!("{given:?}"), rule));
    None
}

/// The distinct recursors in order; a template may expand to several. If none is set and the agent serves containers,
/// the host's resolvers are used, since the containers have no other DNS server.
/// The recursors' addresses, and the host names among them that the host has not resolved.
fn recursors(reader: &mut SettingsReader<'_>) -> (Vec<SocketAddr>, Vec<String>) {
    let mut recursors: Vec<SocketAddr> = Vec::new();
    let mut unresolved = Vec::new();

    for text in reader.settings.texts("recursors") {
        let expanded = template::expand(reader.host, "recursors", text);
        for word in reader.or(expanded, String::new()).split_whitespace() {
            let named = name_and_port(word);
            let resolved = named
                .and_then(|(name, port)| Some((*reader.host.resolved.get(name)?, port).into()));

            match (address(word).or(resolved), named) {
                (Some(addr), _) if recursors.contains(&addr) => {}
                (Some(addr), _) => recursors.push(addr),
                (None, Some((name, _))) => unresolved.push(name.to_owned()),
                (None, None) => reader.problems.push(Problem::value(
                    "recursors",
                    format!("{word:?}"),
                    "must be an ip address or a host name, with or without :port",
                )),
            }
        }
    }

    if recursors.is_empty() && unresolved.is_empty() && reader.switch("docker.dns", false) {
        recursors.extend(
            reader
                .host
                .resolvers
                .iter()
                .take(MAX_RECURSORS)
                .map(|ip| SocketAddr::new(*ip, PORT)),
        );
    }
    if recursors.len() > MAX_RECURSORS {
        reader.broken(format!("recursors cannot be more than {MAX_RECURSORS}"));
    }
    (recursors, unresolved)
}

/// A host name and its port. A mistyped address is no name, because its last label is a number.
fn name_and_port(text: &str) -> Option<(&str, u16)> {
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, PORT),
    };

    let last_label = name.trim_end_matches('.').rsplit('.').next()?;
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        && !last_label.bytes().all(|byte| byte.is_ascii_digit());
    is_name.then_some((name, port))
}

fn address(text: &str) -> Option<SocketAddr> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(text);
    let whole = text.parse().ok().or_else(|| {
        bare.parse::<IpAddr>()
            .ok()
            .map(|ip| SocketAddr::new(ip, PORT))
    });
    whole.filter(|addr: &SocketAddr| addr.port() != 0 && !addr.ip().is_unspecified())
}

fn preference(reader: &mut SettingsReader<'_>) -> Option<Preference> {
    let key = "dns_config.prefer";
    let text = reader.settings.text(key).filter(|it| !it.is_empty())?;
    let preference = Preference::parse(text);

    let has_zone = reader
        .settings
        .text("locality.zone")
        .is_some_and(|it| !it.is_empty());
    if preference.is_none() {
        let problem = Problem::value(key, format!("{text:?}"), Preference::RULE);
        reader.problems.push(problem);
    } else if preference == Some(Preference::Zone) && !has_zone {
        let warning = format!("{key}: \"zone\" has no effect without locality.zone");
        reader.warnings.push(warning);
    }
    preference
}

fn strategy(reader: &mut SettingsReader<'_>) -> RecursorStrategy {
    let key = "dns_config.recursor_strategy";
    match reader.settings.text(key).unwrap_or_default() {
        "" | "sequential" => RecursorStrategy::Sequential,
        "random" => RecursorStrategy::Random,
        other => {
            reader.problems.push(Problem::value(
                key,
                format!("{other:?}"),
                "must be \"sequential\" or \"random\"",
            ));
            RecursorStrategy::Sequential
        }
    }
}

fn service_ttl(reader: &mut SettingsReader<'_>) -> BTreeMap<String, Duration> {
    let mut ttls = BTreeMap::new();
    for (service, text) in reader.settings.map("dns_config.service_ttl") {
        match duration::parse_with_days(&text) {
            Ok(ttl) => drop(ttls.insert(service, ttl)),
            Err(_) => {
                let key = format!("dns_config.service_ttl.{service}");
                reader.problems.push(Problem::value(
                    &key,
                    format!("{text:?}"),
                    "must be a duration, not negative, with a unit: \"10s\"",
                ));
            }
        }
    }
    ttls
}

#[cfg(test)]
mod tests {
    use super::{MAX_STALE, address};
    use crate::{Config, DefaultsProfile, Host, HostAddress, RecursorStrategy, Sources, load};
    use std::time::Duration;

    fn parse(text: &str) -> Result<Config, String> {
        let sources = Sources {
            profile: DefaultsProfile::Dev,
            fragments: vec![text.to_owned()],
            ..Sources::default()
        };
        let eth0 = HostAddress {
            interface: "eth0".to_owned(),
            ip: "10.1.2.3".parse().unwrap(),
            prefix: 24,
            is_up: true,
            on_default_route: true,
            interface_flags: None,
        };
        let host = Host {
            name: "box".to_owned(),
            addresses: vec![eth0],
            resolvers: vec!["10.0.0.2".parse().unwrap()],
            ..Host::default()
        };
        load(&sources, &host).map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_not_given_is_as_in_consul() {
        let dns = parse("").unwrap().dns;
        assert_eq!(
            (dns.domain.as_str(), dns.alt_domain, dns.recursors),
            ("consul", None, vec![])
        );
        assert_eq!(
            (
                dns.allow_stale,
                dns.max_stale,
                dns.use_cache,
                dns.only_passing
            ),
            (true, MAX_STALE, false, false)
        );
        assert_eq!(
            (
                dns.udp_answer_limit,
                dns.a_record_limit,
                dns.enable_truncate,
                dns.disable_compression
            ),
            (3, 0, None, false)
        );
        assert_eq!(
            (
                dns.soa.refresh,
                dns.soa.retry,
                dns.soa.expire,
                dns.soa.min_ttl
            ),
            (3_600, 600, 86_400, 0)
        );
        assert_eq!(
            (
                dns.additional_node_meta_txt,
                dns.recursor_timeout,
                dns.response_rate_limit
            ),
            (true, Duration::from_secs(2), 0)
        );
    }

    #[test]
    fn domains_lose_their_final_dot_and_their_case() {
        let dns = parse(r#"domain = "Corp.Example." alt_domain = "alt.test""#)
            .unwrap()
            .dns;
        assert_eq!(
            (dns.domain.as_str(), dns.alt_domain.as_deref()),
            ("corp.example", Some("alt.test"))
        );
        for bad in ["a b", "a..b", &"a".repeat(64), &"abc.".repeat(40)] {
            assert!(
                parse(&format!("domain = {bad:?}"))
                    .unwrap_err()
                    .contains("must be a domain name"),
                "{bad}"
            );
        }
    }

    #[test]
    fn containers_find_what_the_host_finds() {
        let recursors = |text: &str| {
            parse(text)
                .unwrap()
                .dns
                .recursors
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
        };
        assert_eq!(recursors("docker { dns = true }"), ["10.0.0.2:53"]);
        assert_eq!(
            recursors(r#"docker { dns = true } recursors = ["8.8.8.8"]"#),
            ["8.8.8.8:53"]
        );
        assert!(recursors("").is_empty());
    }

    #[test]
    fn recursors_are_addresses_with_or_without_port_or_templates() {
        let dns = parse(
            r#"recursors = ["8.8.8.8", "127.0.0.1:5353", "::1", "[fd00::1]:54", "{{ GetInterfaceIP \"eth0\" }}", "8.8.8.8:53"]"#,
        );
        let shown: Vec<String> = dns
            .unwrap()
            .dns
            .recursors
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            shown,
            [
                "8.8.8.8:53",
                "127.0.0.1:5353",
                "[::1]:53",
                "[fd00::1]:54",
                "10.1.2.3:53"
            ]
        );
        assert!(
            parse(r#"recursors = ["10.0.0"]"#)
                .unwrap_err()
                .contains("recursors \"10.0.0\" must be an ip address or a host name")
        );
        let named = parse(r#"recursors = ["dns.example:54"]"#).unwrap().dns;
        assert_eq!(named.unresolved_recursors, ["dns.example"]);
        assert_eq!(
            ["0.0.0.0", "1.2.3.4:0", "", "[::1]"].map(|text| address(text).is_some()),
            [false, false, false, true]
        );
    }

    #[test]
    fn durations_of_services_and_the_strategy_are_checked() {
        let text = r#"dns_config { service_ttl { "*" = "5s" "web*" = "1m" } recursor_strategy = "random" soa { min_ttl = 60 } }"#;
        let dns = parse(text).unwrap().dns;
        assert_eq!(dns.service_ttl["web*"], Duration::from_secs(60));
        assert_eq!(
            (dns.recursor_strategy, dns.soa.min_ttl),
            (RecursorStrategy::Random, 60)
        );
        assert!(
            parse(r#"dns_config { service_ttl { web = "5" } }"#)
                .unwrap_err()
                .contains("dns_config.service_ttl.web \"5\"")
        );
        assert!(
            parse(r#"dns_config { recursor_strategy = "fast" }"#)
                .unwrap_err()
                .contains("must be \"sequential\" or \"random\"")
        );
    }
}
