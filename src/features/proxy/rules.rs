//! The proxy's load balancing and PROXY protocol headers.

use muster_config::{ListenAddress, ProxyProtocol, ProxySettings};
use muster_model::{CheckStatus, Weights};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// Where an instance is dialled.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpstreamAddress {
    /// An IP address or a name, and a port.
    Tcp(String, u16),
    /// A Unix socket on this node.
    Unix(PathBuf),
}

/// An instance as the catalog lists it.
#[derive(Debug, Clone)]
pub struct ProxiedInstance {
    /// The node's name.
    pub node: String,
    /// The instance's ID on that node.
    pub id: String,
    /// Its address, or else its node's.
    pub host: String,
    /// 0 if it has none.
    pub port: i64,
    /// Empty if it has none.
    pub socket_path: String,
    /// The worst of its checks and its node's.
    pub status: CheckStatus,
    /// Load-balancing weights.
    pub weights: Weights,
    /// Whether it is outside the zone or host that `prefer` has chosen.
    pub is_fallback: bool,
}

/// An instance that can be dialled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    /// Its node and its ID: `n1/db`.
    pub name: String,
    /// The address to dial.
    pub address: UpstreamAddress,
    /// A warning counts as critical if the proxy uses only passing instances.
    pub status: CheckStatus,
    weight: u64,
    is_fallback: bool,
    /// With `near`, the rank of its node by distance, nearest first.
    distance: usize,
}

/// An instance with its current load.
#[derive(Debug, Clone, Copy)]
pub struct UpstreamLoad<'a> {
    /// The instance.
    pub upstream: &'a Upstream,
    /// Open connections, including those being dialed.
    pub open: u64,
    /// Whether a dial has just failed. Its health check may take seconds to notice.
    pub has_failed: bool,
}

impl fmt::Display for UpstreamAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UpstreamAddress::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            UpstreamAddress::Tcp(host, port) => write!(f, "{host}:{port}"),
            UpstreamAddress::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// The instances that a proxy on the node `own` can dial. With `near`, `listed` has the nearest first.
pub fn upstreams(
    listed: &[ProxiedInstance],
    settings: &ProxySettings,
    own: Option<&str>,
) -> Vec<Upstream> {
    let origin = settings
        .near
        .as_deref()
        .and_then(|near| if near == "_agent" { own } else { Some(near) });
    // The node itself is nearest, also before it has a coordinate.
    let mut places: BTreeMap<&str, usize> = origin.map(|node| (node, 0)).into_iter().collect();
    let listen = settings.listen.to_string();
    let found = listed.iter().filter_map(|instance| {
        let is_here = Some(instance.node.as_str()) == own;
        let address = match u16::try_from(instance.port) {
            Ok(port @ 1..) => UpstreamAddress::Tcp(instance.host.clone(), port),
            _ if is_here && !instance.socket_path.is_empty() => {
                UpstreamAddress::Unix(instance.socket_path.clone().into())
            }
            _ => return None,
        };
        let (status, weight) = match instance.status {
            CheckStatus::Passing => (CheckStatus::Passing, instance.weights.passing),
            CheckStatus::Warning if !settings.only_passing => {
                (CheckStatus::Warning, instance.weights.warning)
            }
            CheckStatus::Warning | CheckStatus::Critical => (CheckStatus::Critical, 0),
        };
        let next = if settings.near.is_some() {
            places.len()
        } else {
            0
        };
        let (name, distance) = (
            format!("{}/{}", instance.node, instance.id),
            *places.entry(&instance.node).or_insert(next),
        );
        // A proxy that dials itself would loop until its connection limit.
        (address.to_string() != listen).then_some(Upstream {
            name,
            address,
            status,
            weight: weight.clamp(0, 65_535) as u64,
            is_fallback: instance.is_fallback,
            distance,
        })
    });
    found.collect()
}

/// Whether a connection dialed by the proxy reached its own listener. A host that dials one of its own addresses uses
/// it as the source.
pub fn leads_to_itself(listen: &ListenAddress, from: SocketAddr, to: SocketAddr) -> bool {
    let (ListenAddress::Tcp(own), ip) = (listen, to.ip().to_canonical()) else {
        return false;
    };
    let is_on_all = own.ip().is_unspecified() && (own.is_ipv6() || ip.is_ipv4());
    own.port() == to.port()
        && (own.ip() == ip || is_on_all && (ip.is_loopback() || from.ip() == to.ip()))
}

/// Picks the instance for the next connection, never a critical one. Instances that just failed or have zero weight
/// rank last; then the preferred zone or host wins, then the nearest node, then the fewest connections per weight.
/// `chance` breaks ties in proportion to weight.
pub fn choose<'a, K>(loads: impl Iterator<Item = (K, UpstreamLoad<'a>)>, chance: u64) -> Option<K> {
    let (mut best, mut equals) = (None, Vec::new());
    for (key, load) in loads.filter(|(_, load)| load.upstream.status != CheckStatus::Critical) {
        let weight = load.upstream.weight.max(1);
        let rank = (
            load.has_failed,
            load.upstream.weight == 0,
            load.upstream.is_fallback,
            load.upstream.distance,
            (load.open << 20) / weight,
        );
        if best.is_none_or(|best| rank < best) {
            best = Some(rank);
            equals.clear();
        }
        if best == Some(rank) {
            equals.push((key, weight + equals.last().map_or(0, |(_, sum)| *sum)));
        }
    }
    let drawn = chance % equals.last()?.1;
    equals
        .into_iter()
        .find(|(_, sum)| drawn < *sum)
        .map(|(key, _)| key)
}

/// The header of the PROXY protocol for a connection from a client to the proxy; `None` stands for a Unix socket.
pub fn protocol_header(version: ProxyProtocol, ends: Option<[SocketAddr; 2]>) -> Vec<u8> {
    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
    let ends = ends
        .map(|ends| ends.map(|end| (end.ip().to_canonical(), end.port())))
        .filter(|[from, to]| from.0.is_ipv4() == to.0.is_ipv4());
    let octets = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    match (version, ends) {
        (ProxyProtocol::V1, None) => b"PROXY UNKNOWN\r\n".to_vec(),
        // The command LOCAL: HAProxy refuses PROXY without addresses.
        (ProxyProtocol::V2, None) => [SIGNATURE, &[0x20, 0, 0, 0]].concat(),
        (ProxyProtocol::V1, Some([from, to])) => format!(
            "PROXY TCP{} {} {} {} {}\r\n",
            if from.0.is_ipv4() { 4 } else { 6 },
            from.0,
            to.0,
            from.1,
            to.1
        )
        .into_bytes(),
        (ProxyProtocol::V2, Some([from, to])) => {
            let family_and_length = if from.0.is_ipv4() {
                [0x11, 0, 12]
            } else {
                [0x21, 0, 36]
            };
            [
                SIGNATURE,
                &[0x21],
                &family_and_length,
                &octets(from.0),
                &octets(to.0),
                &from.1.to_be_bytes(),
                &to.1.to_be_bytes(),
            ]
            .concat()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ProxiedInstance, UpstreamLoad, choose, protocol_header, upstreams};
    use muster_config::{ProxyProtocol, ProxySettings};
    use muster_model::CheckStatus::{self, Critical, Passing, Warning};
    use muster_model::Weights;

    /// How many of 12 chances go to each instance, given as status, weight, open connections and whether it has failed.
    fn shares<const N: usize>(
        option: (&str, &str),
        instances: [(CheckStatus, i64, u64, bool); N],
    ) -> [usize; N] {
        let given = |key| {
            [option, ("listen", "1"), ("service", "db")]
                .iter()
                .find(|(name, _)| *name == key)
                .map(|(_, text)| (*text).to_owned())
        };
        let listed: [ProxiedInstance; N] = std::array::from_fn(|at| {
            let (status, weights) = (
                instances[at].0,
                Weights {
                    passing: instances[at].1,
                    warning: instances[at].1 / 3,
                },
            );
            ProxiedInstance {
                node: format!("n{at}"),
                id: "db".into(),
                host: "10.0.0.1".into(),
                port: 1,
                socket_path: String::new(),
                status,
                weights,
                is_fallback: option.0 == "prefer" && at > 0,
            }
        });
        let all = upstreams(
            &listed,
            &ProxySettings::parse(Vec::new(), given).unwrap(),
            Some("n1"),
        );
        let loads = || {
            all.iter()
                .zip(instances)
                .map(|(upstream, (_, _, open, has_failed))| UpstreamLoad {
                    upstream,
                    open,
                    has_failed,
                })
        };
        std::array::from_fn(|at| {
            (0..12)
                .filter(|chance| choose(loads().enumerate(), *chance) == Some(at))
                .count()
        })
    }

    #[test]
    fn health_comes_first_then_distance_then_load_for_the_weight() {
        let (default, mixed) = (
            ("", ""),
            [
                (Passing, 3, 0, false),
                (Warning, 3, 0, false),
                (Critical, 9, 0, false),
            ],
        );
        assert_eq!(shares(default, mixed), [9, 3, 0]);
        assert_eq!(shares(("only_passing", "true"), mixed), [12, 0, 0]);
        assert_eq!(shares(("near", "_agent"), mixed), [0, 12, 0]);
        assert_eq!(shares(("near", "n2"), mixed), [12, 0, 0]);
        assert_eq!(
            shares(("listen", "10.0.0.1:1"), mixed),
            [0, 0, 0],
            "it never dials itself"
        );
        assert_eq!(
            shares(default, [(Passing, 3, 5, false), (Passing, 1, 2, false)]),
            [12, 0]
        );
        assert_eq!(
            shares(
                default,
                [
                    (Passing, 1, 0, true),
                    (Warning, 0, 0, false),
                    (Passing, 1, 99, false)
                ]
            ),
            [0, 0, 12]
        );
        assert_eq!(
            shares(default, [(Passing, 1, 0, true), (Critical, 1, 0, false)]),
            [12, 0]
        );
    }

    #[test]
    fn a_fallback_gets_connections_only_while_the_preferred_instances_fail() {
        let with = |has_failed| [(Passing, 1, 99, has_failed), (Passing, 1, 0, false)];

        assert_eq!(shares(("prefer", "zone"), with(false)), [12, 0]);
        assert_eq!(shares(("prefer", "zone"), with(true)), [0, 12]);
    }

    #[test]
    fn headers_name_both_ends() {
        let ends = Some(["[::ffff:1.2.3.4]:258", "5.6.7.8:9"].map(|end| end.parse().unwrap()));
        assert_eq!(
            protocol_header(ProxyProtocol::V1, ends),
            b"PROXY TCP4 1.2.3.4 5.6.7.8 258 9\r\n"
        );
        assert_eq!(
            protocol_header(ProxyProtocol::V2, ends)[12..],
            [0x21, 0x11, 0, 12, 1, 2, 3, 4, 5, 6, 7, 8, 1, 2, 0, 9]
        );
        assert_eq!(
            protocol_header(ProxyProtocol::V2, None)[12..],
            [0x20, 0, 0, 0]
        );
    }
}
