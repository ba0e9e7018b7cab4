//! Bind and advertise addresses.

use super::error::Problem;
use super::identity::{self, IdentityMode};
use super::reader::SettingsReader;
use super::template;
use super::{Listen, SocketAccess};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
/// A socket on `::` takes IPv4 too.
const ANY_FAMILY: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Whether the agent is a server: only servers listen for RPC and WAN gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AgentRole {
    Server,
    Client,
}

/// All addresses of an agent.
pub(super) struct Addresses {
    pub(super) listen: Listen,
    pub(super) advertise: IpAddr,
    pub(super) advertise_wan: IpAddr,
    /// Tagged addresses from `advertise_addr_ipv6` and its like.
    by_family: BTreeMap<String, String>,
}

/// Reads `bind_addr`, `client_addr`, `advertise_addr*`, `serf_*`, `addresses` and `ports`.
pub(super) fn read(reader: &mut SettingsReader<'_>, role: AgentRole) -> Addresses {
    let bind = bind(reader);
    let lan = AdvertisedKeys::read(reader, "advertise_addr");
    let wan = AdvertisedKeys::read(reader, "advertise_addr_wan");

    let advertise = advertise(reader, bind, lan.primary(bind));
    let advertise_wan = wan.primary(bind).unwrap_or(advertise);
    if advertise_wan.is_unspecified() && !advertise.is_unspecified() {
        reader.broken("Advertise WAN address cannot be 0.0.0.0, :: or [::]");
    }

    let advertises_ipv6 =
        advertise.is_ipv6() || role == AgentRole::Server && advertise_wan.is_ipv6();
    let bind = if bind == ANY && advertises_ipv6 {
        ANY_FAMILY
    } else {
        bind
    };
    if !bind.is_unspecified() && bind.is_ipv4() != advertise.is_ipv4() {
        reader.warnings.push(format!(
            "advertise_addr {advertise} is of another family than bind_addr {bind}, so other agents reach this one \
             only through a proxy: set bind_addr to \"::\""
        ));
    }

    let listen = listen(reader, role, bind);
    refuse_shared_sockets(reader, &listen);
    Addresses {
        listen,
        advertise,
        advertise_wan,
        by_family: lan.tags("lan").chain(wan.tags("wan")).collect(),
    }
}

/// The values of `advertise_addr` or `advertise_addr_wan`, and of its keys `_ipv4` and `_ipv6`.
struct AdvertisedKeys {
    plain: Option<IpAddr>,
    by_family: Vec<IpAddr>,
}

impl AdvertisedKeys {
    fn read(reader: &mut SettingsReader<'_>, key: &str) -> AdvertisedKeys {
        let plain = reader.address(key);
        let by_family = ["ipv4", "ipv6"].map(|family| reader.address(&format!("{key}_{family}")));
        AdvertisedKeys {
            plain,
            by_family: by_family.into_iter().flatten().collect(),
        }
    }

    /// The address at which other agents reach this one. That of a family serves only if the agent listens on it.
    fn primary(&self, bind: IpAddr) -> Option<IpAddr> {
        let is_bound = |ip: &IpAddr| ip.is_ipv4() == bind.is_ipv4() || bind == ANY_FAMILY;
        self.plain.or(self.by_family.iter().copied().find(is_bound))
    }

    fn tags(&self, network: &str) -> impl Iterator<Item = (String, String)> {
        let usable = self.by_family.iter().filter(|ip| !ip.is_unspecified());
        usable.map(move |ip| (family_tag(network, *ip), ip.to_string()))
    }
}

fn family_tag(network: &str, ip: IpAddr) -> String {
    format!("{network}_ipv{}", if ip.is_ipv4() { 4 } else { 6 })
}

/// The node's tagged addresses, without those that follow the advertised addresses.
pub(super) fn tagged(
    reader: &mut SettingsReader<'_>,
    addresses: &Addresses,
) -> BTreeMap<String, String> {
    let mut tagged = reader.settings.map("tagged_addresses");
    let mut by_family = addresses.by_family.clone();

    for (way, ip, key) in [
        ("lan", addresses.advertise, "advertise_addr"),
        ("wan", addresses.advertise_wan, "advertise_addr_wan"),
    ] {
        by_family.retain(|tag, given| *tag != family_tag(way, ip) || *given != ip.to_string());

        for tag in [way.to_owned(), family_tag(way, ip)] {
            if tagged
                .remove(&tag)
                .is_some_and(|given| given.parse() != Ok(ip))
            {
                reader.warnings.push(format!(
                    "tagged_addresses.{tag} has no effect, as in Consul: set {key}"
                ));
            }
        }
    }

    tagged.extend(by_family);
    tagged
}

fn bind(reader: &mut SettingsReader<'_>) -> IpAddr {
    let Some(text) = reader.settings.text("bind_addr") else {
        return ANY;
    };
    match template::expand(reader.host, "bind_addr", text) {
        Ok(found) if found.trim().is_empty() && text.contains("{{") => {
            let rule = format!("bind_addr cannot be empty: {text} finds no address on this host");
            reader.broken_here(Problem::Rule(rule));
        }
        Ok(text) if text.trim().is_empty() => reader.broken("bind_addr cannot be empty"),
        Ok(text) => match text
            .trim()
            .trim_start_matches('[')
            .trim_end_matches(']')
            .parse()
        {
            Ok(ip) => return ip,
            Err(_) if text.split_whitespace().count() > 1 => {
                reader.broken("bind_addr cannot contain multiple addresses")
            }
            Err(_) => reader.broken(format!(
                "bind_addr must be an ip address, and {text:?} is none"
            )),
        },
        Err(problem) => reader.problems.push(problem),
    }
    LOOPBACK
}

/// The configured address, else the bind address, else the host's only suitable address.
fn advertise(reader: &mut SettingsReader<'_>, bind: IpAddr, given: Option<IpAddr>) -> IpAddr {
    match given {
        None if reader.is_part && bind.is_unspecified() => LOOPBACK,
        Some(ip) if ip.is_unspecified() => {
            reader.broken("Advertise address cannot be 0.0.0.0, :: or [::]");
            ip
        }
        Some(ip) => ip,
        None if bind.is_unspecified() => {
            let found = match bind {
                IpAddr::V4(_) => reader.host.private_ipv4(),
                IpAddr::V6(_) => reader.host.public_ipv6(),
            };
            found.unwrap_or_else(|problem| {
                reader.broken_here(problem);
                LOOPBACK
            })
        }
        None => bind,
    }
}

fn listen(reader: &mut SettingsReader<'_>, role: AgentRole, bind: IpAddr) -> Listen {
    let client = reader
        .addresses("client_addr")
        .unwrap_or_else(|| vec![LOOPBACK]);
    let (http, mut http_sockets) = reader
        .addresses_and_sockets("addresses.http")
        .unwrap_or_else(|| (client.clone(), Vec::new()));
    let https = reader
        .addresses("addresses.https")
        .unwrap_or_else(|| client.clone());
    let dns = reader.addresses("addresses.dns").unwrap_or(client);
    let at = |mut ips: Vec<IpAddr>, port: Option<u16>| {
        // The second of `0.0.0.0 ::` would find its port taken.
        if ips.contains(&ANY_FAMILY) {
            ips.retain(|ip| *ip != ANY);
        }
        port.iter()
            .flat_map(|port| ips.iter().map(|ip| SocketAddr::new(*ip, *port)))
            .collect()
    };
    let serf_lan_ip = reader.address("serf_lan").unwrap_or(bind);
    let serf_wan_ip = reader.address("serf_wan").unwrap_or(bind);
    let serf_lan = reader.port("ports.serf_lan", 8301);
    if serf_lan.is_none() {
        reader.broken("ports.serf_lan must be a valid port from 1 to 65535");
    }
    let rpc = reader.port("ports.server", 8300);
    if role == AgentRole::Server && rpc.is_none() {
        reader.broken("ports.server must be a valid port from 1 to 65535 with 'server = true'");
    }
    let serf_wan = reader.port("ports.serf_wan", 8302);
    let http_port = reader.port("ports.http", 8500);
    http_sockets.retain(|_| http_port.is_some());
    let of_server = |port: Option<u16>, ip| {
        port.filter(|_| role == AgentRole::Server)
            .map(|port| SocketAddr::new(ip, port))
    };
    Listen {
        rpc: of_server(rpc, bind),
        serf_lan: SocketAddr::new(serf_lan_ip, serf_lan.unwrap_or(8301)),
        serf_wan: of_server(serf_wan, serf_wan_ip),
        http: at(http, http_port),
        socket_access: if http_sockets.is_empty() {
            SocketAccess::default()
        } else {
            socket_access(reader)
        },
        http_sockets,
        https: at(
            https,
            reader.port(
                "ports.https",
                if identity::mode(reader) == IdentityMode::Secure {
                    8501
                } else {
                    0
                },
            ),
        ),
        dns: at(dns, reader.port("ports.dns", 8600)),
    }
}

fn socket_access(reader: &mut SettingsReader<'_>) -> SocketAccess {
    let settings = reader.settings;
    let given = |key| settings.text(key).filter(|text| !text.is_empty());
    let mode = given("unix_sockets.mode").and_then(|text| {
        let mode = u32::from_str_radix(text, 8)
            .ok()
            .filter(|mode| *mode <= 0o7777);
        if mode.is_none() {
            reader.problems.push(Problem::value(
                "unix_sockets.mode",
                format!("{text:?}"),
                "must be an octal number such as \"0660\"",
            ));
        }
        mode
    });
    SocketAccess {
        user: given("unix_sockets.user").map(str::to_owned),
        group: given("unix_sockets.group").map(str::to_owned),
        mode,
    }
}

/// Rejects two listeners on the same socket.
fn refuse_shared_sockets(reader: &mut SettingsReader<'_>, listen: &Listen) {
    let mut taken: BTreeMap<SocketAddr, &str> = BTreeMap::new();
    let dns = listen.dns.iter().map(|addr| ("DNS", *addr));
    let http = listen
        .http
        .iter()
        .map(|addr| ("HTTP", *addr))
        .chain(listen.https.iter().map(|addr| ("HTTPS", *addr)));
    let rpc = listen.rpc.iter().map(|addr| ("RPC", *addr));
    let wan = listen.serf_wan.iter().map(|addr| ("Serf WAN", *addr));
    for (name, addr) in dns
        .chain(http)
        .chain(rpc)
        .chain([("Serf LAN", listen.serf_lan)])
        .chain(wan)
    {
        if let Some(other) = taken.insert(addr, name) {
            reader.broken(format!(
                "{name} address {addr} already configured for {other}"
            ));
        }
    }
}
