//! The grammar of names in the zone.

use super::name::Name;
use super::plan::NoSuchName;
use muster_model::Datacenter;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// What a name means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NameMeaning {
    /// The zone apex.
    Apex,
    /// An empty non-terminal, such as `service`.
    Between,
    /// `[tag.]name.service`, `_name._tag.service`.
    Service {
        /// In lower case.
        name: String,
        /// In lower case.
        tag: Option<String>,
    },
    /// `id@node._name._tcp`: one instance, as DNS-SD names it (RFC 6763 section 4.1).
    Instance {
        /// Its service, in lower case.
        name: String,
        /// A tag that it must have, in lower case.
        tag: Option<String>,
        /// Its label, in lower case.
        label: String,
    },
    /// `name.node`, in lower case.
    Node(String),
    /// `name.query`, in lower case.
    PreparedQuery(String),
    /// `hex.addr`.
    Address(IpAddr),
    /// `_services._dns-sd._udp` (RFC 6763 section 9).
    ServiceList,
    /// `b._dns-sd._udp` and its like (RFC 6763 section 11).
    Domains,
    /// The name of an address below `in-addr.arpa` or `ip6.arpa`.
    Reverse(IpAddr),
    /// A name in our zone that cannot exist.
    NoName(NoSuchName),
    /// A name outside our zones.
    Foreign,
}

/// The labels that select the kind of lookup. The rightmost wins: `node.service` is a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameKeyword {
    Service,
    Node,
    Query,
    Addr,
    Mesh,
}

fn word(label: &str) -> Option<NameKeyword> {
    match label {
        "service" => Some(NameKeyword::Service),
        "node" => Some(NameKeyword::Node),
        "query" => Some(NameKeyword::Query),
        "addr" => Some(NameKeyword::Addr),
        "connect" | "virtual" | "ingress" => Some(NameKeyword::Mesh),
        _ => None,
    }
}

const FORM: NameMeaning = NameMeaning::NoName(NoSuchName::Form);

/// Parses `name`, whose zone starts at byte `offset`.
pub(super) fn subject(name: Name<'_>, offset: usize, ours: &Datacenter) -> NameMeaning {
    let mut at = 0;
    let mut labels = Vec::new();
    for bytes in name.labels() {
        if at >= offset {
            break;
        }
        at += 1 + bytes.len();
        // A label that is not UTF-8 matches nothing.
        let Ok(text) = std::str::from_utf8(bytes) else {
            return FORM;
        };
        labels.push(text.to_lowercase());
    }
    if labels.is_empty() {
        NameMeaning::Apex
    } else {
        meaning(&labels, ours)
    }
}

/// Parses lower-case labels.
fn meaning(labels: &[String], ours: &Datacenter) -> NameMeaning {
    let found = labels
        .iter()
        .enumerate()
        .rev()
        .find_map(|(at, label)| match word(label) {
            Some(word) => Some((word, &labels[..at], &labels[at + 1..])),
            // RFC 2782's form needs no keyword, but a datacenter's name may start with `_` too.
            None if label.starts_with('_') && label != ours.as_str() => {
                Some((NameKeyword::Service, &labels[..=at], &labels[at + 1..]))
            }
            None => None,
        });
    let Some((word, front, behind)) = found else {
        return datacenter(labels, ours);
    };
    // An address is the same in every datacenter.
    if word == NameKeyword::Addr {
        return match front {
            [hex] => address(hex).map_or(FORM, NameMeaning::Address),
            [] if matches!(behind, [] | [_]) || behind.get(1).is_some_and(|word| word == "dc") => {
                NameMeaning::Between
            }
            _ => FORM,
        };
    }
    match behind {
        [] => {}
        [datacenter] if datacenter == ours.as_str() => {}
        [datacenter, word] if word == "dc" && datacenter == ours.as_str() => {}
        [datacenter] => return NameMeaning::NoName(NoSuchName::Datacenter(datacenter.clone())),
        [datacenter, word] if word == "dc" => {
            return NameMeaning::NoName(NoSuchName::Datacenter(datacenter.clone()));
        }
        _ => return FORM,
    }
    match (word, front) {
        (NameKeyword::Mesh, _) => NameMeaning::NoName(NoSuchName::Mesh),
        (_, []) => NameMeaning::Between,
        (NameKeyword::Service, front) => service(front),
        (NameKeyword::Node, front) => NameMeaning::Node(joined(front)),
        (NameKeyword::Query, [query, proto]) if is_marked(query) && is_marked(proto) => {
            NameMeaning::PreparedQuery(query[1..].to_owned())
        }
        (NameKeyword::Query, front) => NameMeaning::PreparedQuery(joined(front)),
        (NameKeyword::Addr, _) => FORM,
    }
}

/// Parses labels that name only a datacenter: `dc1`, or `dc1.dc`.
fn datacenter(labels: &[String], ours: &Datacenter) -> NameMeaning {
    match labels {
        [datacenter] if datacenter == ours.as_str() || datacenter == "dc" => NameMeaning::Between,
        [datacenter, word] if word == "dc" && datacenter == ours.as_str() => NameMeaning::Between,
        [label] if Datacenter::parse(label).is_ok() => {
            NameMeaning::NoName(NoSuchName::Label(label.clone()))
        }
        [datacenter, word] if word == "dc" => {
            NameMeaning::NoName(NoSuchName::Datacenter(datacenter.clone()))
        }
        _ => FORM,
    }
}

/// Whether a label is an underscore label, as in RFC 2782.
pub(super) fn is_marked(label: &str) -> bool {
    label.len() > 1 && label.starts_with('_')
}

/// The labels with dots between them.
fn joined(labels: &[String]) -> String {
    labels.join(".")
}

fn service(front: &[String]) -> NameMeaning {
    match front {
        [what, sd, proto] if sd == "_dns-sd" && proto == "_udp" => match what.as_str() {
            "_services" => NameMeaning::ServiceList,
            "b" | "db" | "lb" => NameMeaning::Domains,
            _ => FORM,
        },
        [sd, proto] if sd == "_dns-sd" && proto == "_udp" => NameMeaning::Between,
        [instance, name, proto] if !is_marked(instance) && is_marked(name) && is_marked(proto) => {
            NameMeaning::Instance {
                label: instance.clone(),
                name: name[1..].to_owned(),
                tag: tag_of(proto),
            }
        }
        // Only this form can carry a service's dots.
        [name, .., proto] if is_marked(name) && is_marked(proto) => {
            let name = &front[..front.len() - 1];
            NameMeaning::Service {
                name: joined(name)[1..].to_owned(),
                tag: tag_of(proto),
            }
        }
        [tags @ .., name] => NameMeaning::Service {
            name: name.clone(),
            tag: (!tags.is_empty()).then(|| joined(tags)),
        },
        [] => FORM,
    }
}

/// The tag given in the position of RFC 2782's protocol.
fn tag_of(proto: &str) -> Option<String> {
    Some(proto[1..].to_owned()).filter(|tag| tag != "tcp")
}

/// Decodes an address from 8 or 32 hexadecimal digits.
fn address(hex: &str) -> Option<IpAddr> {
    if !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    match hex.len() {
        8 => u32::from_str_radix(hex, 16)
            .ok()
            .map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(hex, 16)
            .ok()
            .map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

/// Decodes a reverse name below `in-addr.arpa` (RFC 1035 section 3.5) or `ip6.arpa` (RFC 3596 section 2.5).
pub(super) fn reversed(name: Name<'_>) -> Option<IpAddr> {
    let labels = || name.labels();
    let is = |label: Option<&[u8]>, text: &str| {
        label.is_some_and(|label| label.eq_ignore_ascii_case(text.as_bytes()))
    };
    let count = labels().count();
    if !is(labels().nth(count.checked_sub(1)?), "arpa") {
        return None;
    }
    let zone = labels().nth(count.checked_sub(2)?);
    if is(zone, "in-addr") && count == 6 {
        let octets = labels().take(4).map(|label| {
            let digits = std::str::from_utf8(label)
                .ok()
                .filter(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
            digits?.parse::<u8>().ok()
        });
        let octets: Vec<u8> = octets.collect::<Option<_>>()?;
        return Some(Ipv4Addr::new(octets[3], octets[2], octets[1], octets[0]).into());
    }
    if is(zone, "ip6") && count == 34 {
        let mut bits = 0;
        for (at, label) in labels().take(32).enumerate() {
            let &[digit] = label else { return None };
            bits |= u128::from(char::from(digit).to_digit(16)?) << (4 * at);
        }
        return Some(Ipv6Addr::from_bits(bits).into());
    }
    None
}
