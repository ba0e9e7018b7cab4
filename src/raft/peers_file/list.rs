//! Parses `peers.json`, in Consul's format.

use crate::types::{Membership, Server};
use muster_model::{NodeId, decode_text};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

const MAX_FILE_BYTES: usize = 64 << 10;

const FORM: &str =
    r#"[{"id": "ID from the file node-id", "address": "10.0.0.1:8300", "non_voter": false}]"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SurvivorEntry {
    #[serde(alias = "ID")]
    id: String,
    #[serde(alias = "Address")]
    address: String,
    #[serde(default)]
    non_voter: bool,
}

/// The surviving servers.
#[derive(Debug)]
pub(super) struct SurvivorList {
    addresses: BTreeMap<NodeId, SocketAddr>,
    voters: BTreeSet<NodeId>,
}

impl SurvivorList {
    /// The error says what is wrong with the file.
    pub(super) fn parse(bytes: &[u8]) -> Result<SurvivorList, String> {
        if bytes.len() > MAX_FILE_BYTES {
            return Err(format!(
                "it has {} bytes, and may have {MAX_FILE_BYTES}",
                bytes.len()
            ));
        }
        let text = decode_text(bytes.to_vec()).map_err(|e| e.to_string())?;
        let entries: Vec<SurvivorEntry> = serde_json::from_str(&text)
            .map_err(|e| format!("{e}; it must have the form {FORM}"))?;
        let mut list = SurvivorList {
            addresses: BTreeMap::new(),
            voters: BTreeSet::new(),
        };
        for SurvivorEntry {
            id,
            address,
            non_voter,
        } in entries
        {
            let id = NodeId::parse(&id)
                .map_err(|_| format!("id {id:?} must be the UUID in that server's file node-id"))?;
            let at = address
                .parse::<SocketAddr>()
                .ok()
                .filter(|at| at.port() != 0 && !at.ip().is_unspecified());
            let at = at.ok_or_else(|| format!("address {address:?} must be a server's IP address and port, such as 10.0.0.1:8300"))?;
            if list.addresses.values().any(|other| *other == at) {
                return Err(format!(
                    "address {at} is listed twice, and must be one server's"
                ));
            }
            if list.addresses.insert(id, at).is_some() {
                return Err(format!("id {id} is listed twice, and must be one server's"));
            }
            list.voters.extend((!non_voter).then_some(id));
        }
        if list.voters.is_empty() {
            Err(format!("it must list at least one voter, as in {FORM}"))
        } else {
            Ok(list)
        }
    }

    /// Whether this server is a voter. Fails if it is not listed.
    pub(super) fn is_voter(&self, us: NodeId) -> Result<bool, String> {
        match self.addresses.contains_key(&us) {
            true => Ok(self.voters.contains(&us)),
            false => Err(format!("it must list this server, whose id is {us}")),
        }
    }

    pub(super) fn voters(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }

    /// Where the other servers may be. That includes a former address of this one, which may be a copy.
    pub(super) fn peer_addresses(&self, us: NodeId, before: &Membership) -> BTreeSet<SocketAddr> {
        let former = before.nodes().map(|(_, server)| server.addr);
        let mut addresses: BTreeSet<_> = former.chain(self.addresses.values().copied()).collect();
        addresses.remove(&self.addresses[&us]);
        addresses
    }

    /// The configuration that replaces `before`. Its quorum is all of the listed voters.
    pub(super) fn membership(&self, before: &Membership) -> Result<Membership, String> {
        let mut servers = BTreeMap::new();
        for (id, addr) in &self.addresses {
            let Some(known) = before.get_node(id) else {
                let known: Vec<String> = before
                    .nodes()
                    .map(|(id, server)| format!("{id} ({})", server.name))
                    .collect();
                return Err(format!(
                    "id {id} must be one of this cluster's servers: {}; new servers join afterwards",
                    known.join(", ")
                ));
            };
            servers.insert(
                *id,
                Server {
                    name: known.name.clone(),
                    addr: *addr,
                },
            );
        }
        let each = self
            .voters
            .iter()
            .filter(|_| self.voters.len() > 1)
            .map(|id| BTreeSet::from([*id]));
        Membership::new(each.chain([self.voters.clone()]).collect(), servers)
            .map_err(|e| e.to_string())
    }
}

impl fmt::Display for SurvivorList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &self
                .addresses
                .values()
                .map(SocketAddr::to_string)
                .collect::<Vec<_>>()
                .join(","),
        )
    }
}
