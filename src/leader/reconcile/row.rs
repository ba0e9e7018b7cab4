//! The catalog rows of a live member.
//!
//! Each agent owns its node's row, and anti-entropy syncs its tagged addresses and metadata. The leader creates a
//! missing row, so that the node exists before its agent has synced, and afterwards corrects only what gossip knows
//! better: ID, name and address.

use crate::autopilot::PooledServer;
use muster_gossip::Member;
use muster_model::{Datacenter, NodeId, ServiceSpec, Suffrage};
use muster_node::antientropy::node_meta;
use muster_state::nodes::NodeSpec;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The gossip tag with a member's WAN address, if that differs from its gossip address.
pub const WAN_ADDR_TAG: &str = "wan_addr";

/// Id and name of the service that every server is an instance of.
pub const SERVERS: &str = "consul";

/// Minimum, maximum and current protocol version of Consul's gossip library, which clients read. Constant, since our
/// protocol is a different one.
pub const SERF_PROTOCOL: (u8, u8, u8) = (1, 5, 2);

/// The metadata key that distinguishes the leader's registration of a server from a user's service of the same name.
pub(super) const OWN_MARK: &str = "serf_protocol_current";

fn family(ip: IpAddr) -> &'static str {
    match ip {
        IpAddr::V4(_) => "ipv4",
        IpAddr::V6(_) => "ipv6",
    }
}

/// The node row for a member with `id`. `before` is the existing row with that ID or name.
pub(super) fn node(member: &Member, id: NodeId, before: Option<&NodeSpec>) -> NodeSpec {
    let address = member.addr().ip().to_string();
    match before.filter(|spec| spec.id.is_none_or(|known| known == id)) {
        Some(spec) => NodeSpec {
            id: Some(id),
            name: member.name().clone(),
            tagged_addresses: followed(&spec.tagged_addresses, &spec.address, &address),
            address,
            meta: spec.meta.clone(),
            optional: spec.optional.clone(),
        },
        None => NodeSpec {
            id: Some(id),
            name: member.name().clone(),
            tagged_addresses: tagged_addresses(member),
            address,
            meta: node_meta(BTreeMap::new()),
            optional: Default::default(),
        },
    }
}

/// Updates the tagged addresses that equal the node's old address; others are kept.
fn followed(tagged: &BTreeMap<String, String>, from: &str, to: &str) -> BTreeMap<String, String> {
    let moved = |set: &String| {
        if set == from {
            to.to_owned()
        } else {
            set.clone()
        }
    };
    tagged
        .iter()
        .map(|(way, set)| (way.clone(), moved(set)))
        .collect()
}

fn tagged_addresses(member: &Member) -> BTreeMap<String, String> {
    let ip = member.addr().ip();
    let wan: IpAddr = member
        .tag(WAN_ADDR_TAG)
        .and_then(|text| text.parse().ok())
        .unwrap_or(ip);
    let both = [("lan", ip), ("wan", wan)];
    both.iter()
        .flat_map(|(way, ip)| {
            [
                ((*way).to_owned(), ip.to_string()),
                (format!("{way}_{}", family(*ip)), ip.to_string()),
            ]
        })
        .collect()
}

/// A server's instance of [`SERVERS`]; `None` if the member is no server of `datacenter`.
pub(super) fn service(member: &Member, datacenter: &Datacenter) -> Option<ServiceSpec> {
    let server = PooledServer::of(member, datacenter)?;
    let replica = (server.desired == Suffrage::NonVoter).to_string();
    let (lowest, highest, default) = SERF_PROTOCOL;
    let meta = [
        ("non_voter", replica.clone()),
        (
            "raft_version",
            member.tag("raft_vsn").unwrap_or("0").to_owned(),
        ),
        ("read_replica", replica),
        (OWN_MARK, default.to_string()),
        ("serf_protocol_max", highest.to_string()),
        ("serf_protocol_min", lowest.to_string()),
        ("version", server.version),
    ];
    let meta = meta
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect();
    Some(ServiceSpec {
        port: i64::from(server.addr.port()),
        meta,
        ..ServiceSpec::new(SERVERS, SERVERS)
    })
}
