//! The evidence that a takeover needs: no server of Consul is alive, and the backup is of this cluster.
//!
//! A server that Muster cannot use may still serve others, and one without a quorum may regain it. Two clusters would
//! then grant each lock. So any sign of life counts.

use super::exchange::ConsulResponse;
use super::mirror::{CONSUL, SERVER_ID_KEY, SERVER_PORT_KEY};
use super::servers::named_leader;
use muster_consul::record::ConsulRow;
use muster_model::simulation::is_planted;
use muster_model::{AclId, Timestamp, quote};
use muster_state::acl::{AclRow, AuthRow};
use muster_state::migration::{MigrationSource, ORIGIN_KEY};
use muster_state::{State, StateRows};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// How many of a backup's tokens are looked up, at each end of their age.
const SAMPLED_TOKENS: usize = 16;

/// A port at which a server of Consul may listen.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsulPort {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The port number, as text.
    pub port: String,
    /// `None` for the RPC port. It is the only one that every server binds at its node's address.
    pub scheme: Option<String>,
}

impl ConsulPort {
    /// `HOST:PORT`, with an IPv6 address in brackets.
    pub fn authority(&self) -> String {
        let ConsulPort { host, port, .. } = self;
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// `address` is as in a [`MigrationSource`].
    fn of_url(address: &str) -> Option<ConsulPort> {
        let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
        let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
        Some(ConsulPort {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.to_owned(),
            scheme: Some(scheme.to_owned()),
        })
    }

    /// Whether `name` is its host, or its host and port.
    fn is_named(&self, name: &str) -> bool {
        let is_host = name
            .trim_matches(['[', ']'])
            .eq_ignore_ascii_case(&self.host);
        let url = ConsulPort::of_url(name);
        is_host || url.is_some_and(|it| it.authority().eq_ignore_ascii_case(&self.authority()))
    }
}

/// The given addresses, and the ports of every server that Consul's catalog last listed.
pub fn known_ports(source: &MigrationSource, state: &State) -> Vec<ConsulPort> {
    let given = Vec::from_iter(
        source
            .addresses
            .iter()
            .filter_map(|it| ConsulPort::of_url(it)),
    );
    let mut ports = BTreeSet::from_iter(given.clone());

    for node in state.nodes().iter() {
        let is_copy =
            node.spec.origin() == Some(CONSUL) && !is_planted("takeover-asks-given-servers");
        let Some(rpc_port) = node.spec.meta.get(SERVER_PORT_KEY).filter(|_| is_copy) else {
            continue;
        };

        let host = node.spec.address.to_string();
        ports.extend(given.iter().map(|http| ConsulPort {
            host: host.clone(),
            ..http.clone()
        }));
        ports.insert(ConsulPort {
            host,
            port: rpc_port.clone(),
            scheme: None,
        });
    }
    ports.into_iter().collect()
}

/// What a probe of a port has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortEvidence {
    /// The connection was refused, or timed out.
    Silence,
    /// Nothing was asked, because the name has no address.
    Unresolved,
    /// Something has accepted the connection.
    Connection,
    /// It has answered like Consul, and named this leader or an empty one.
    Answer(String),
}

impl PortEvidence {
    /// Of a response to [`probe`](super::servers::probe). A load balancer without a backend responds too.
    pub fn of(response: &ConsulResponse) -> PortEvidence {
        let has_consuls_marks = response.default_policy.is_some()
            || response.is_rate_limited()
            || response.error().contains("No cluster leader");

        match named_leader(response) {
            Some(leader) => PortEvidence::Answer(leader),
            None if has_consuls_marks => PortEvidence::Answer(String::new()),
            None => PortEvidence::Connection,
        }
    }
}

/// Why Consul cannot be taken for dead.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverObstacle {
    /// Consul responds at these addresses.
    #[error(
        "Consul still responds at {}. If it has a leader, give 'muster migrate start' its addresses and run \
         'muster migrate switch', which loses nothing. Otherwise stop its remaining servers first",
        .0.join(", ")
    )]
    ConsulResponds(Vec<String>),
    /// Something accepts connections at these addresses.
    #[error(
        "Consul may still run: connections are accepted at {}. Stop it there. If that is another program, add -assume-dead={} to the command",
        .0.join(", "), .0.join(",")
    )]
    PortsAreOpen(Vec<String>),
    /// No address was found for these names.
    #[error(
        "Consul may still run: no address was found for {}. If its host is gone, add -assume-dead={} to the command",
        .0.join(", "), .0.join(",")
    )]
    NamesAreUnresolved(Vec<String>),
    /// An address of `-assume-dead` is none of Consul's, which are the second field.
    #[error("-assume-dead {} is none of Consul's addresses: {}", quote(.0), .1.join(", "))]
    UnknownAddress(String, Vec<String>),
}

/// Fails unless Consul may be given up. `own` are the RPC addresses of Muster's servers.
pub fn check_silence(
    probes: &[(ConsulPort, PortEvidence)],
    own: &[SocketAddr],
    declared_dead: &[String],
) -> Result<(), TakeoverObstacle> {
    let is_known = |name: &&String| probes.iter().any(|(port, _)| port.is_named(name));
    if let Some(name) = declared_dead.iter().find(|name| !is_known(name)) {
        let all = probes.iter().map(|(port, _)| port.authority());
        return Err(TakeoverObstacle::UnknownAddress(
            name.clone(),
            all.collect(),
        ));
    }

    let is_own = |address: &str| address.parse().is_ok_and(|it| own.contains(&it));
    let [mut responding, mut open, mut unresolved] = [const { Vec::new() }; 3];
    for (port, sign) in probes {
        let address = port.authority();
        let is_declared = declared_dead.iter().any(|name| port.is_named(name));

        match sign {
            // One of Muster's agents has taken the server's place.
            PortEvidence::Answer(leader) if is_own(leader) => {}
            PortEvidence::Connection if is_own(&address) => {}

            PortEvidence::Answer(_) => responding.push(address),
            PortEvidence::Connection if !is_declared => open.push(address),
            PortEvidence::Unresolved if !is_declared => unresolved.push(address),
            PortEvidence::Connection | PortEvidence::Unresolved | PortEvidence::Silence => {}
        }
    }

    if !responding.is_empty() {
        Err(TakeoverObstacle::ConsulResponds(responding))
    } else if !open.is_empty() {
        Err(TakeoverObstacle::PortsAreOpen(open))
    } else if !unresolved.is_empty() {
        Err(TakeoverObstacle::NamesAreUnresolved(unresolved))
    } else {
        Ok(())
    }
}

/// What a backup has in common with the cluster that Muster has copied.
#[derive(Debug, PartialEq, Eq)]
pub enum BackupOrigin {
    /// Servers, by name. If the copies tell no server's ID, nodes with the same name and address.
    Nodes(Vec<String>),
    /// No node, but a token. All servers were replaced since, or the two clusters are clones.
    Token,
    /// Nothing: the backup seems to be of another cluster.
    Foreign,
}

/// The names of the nodes of `backup` that `nodes`, the body of `/v1/catalog/nodes`, proves to be this cluster's.
pub fn shared_nodes(backup: &StateRows, nodes: ConsulRow<'_>) -> Result<Vec<String>, String> {
    let mut server_ids = BTreeSet::new();
    let mut places = BTreeSet::new();
    for node in nodes.each(Ok)? {
        let meta = node.child("Meta");
        if meta.text(ORIGIN_KEY)? == CONSUL {
            server_ids.insert(meta.text(SERVER_ID_KEY)?);
            places.insert((node.text("Node")?, node.text("Address")?));
        }
    }
    server_ids.remove("");

    let specs = backup.catalog.values().map(|rows| &rows.node.0);
    let shared = specs.filter(|node| {
        if server_ids.is_empty() {
            places.contains(&(node.name.as_str(), &node.address[..]))
        } else {
            node.id
                .is_some_and(|id| server_ids.contains(&*id.to_string()))
        }
    });
    Ok(shared.map(|node| node.name.to_string()).collect())
}

/// The oldest and the newest tokens of `backup`, each with the time of its creation. Two clusters may be provisioned
/// with the same accessors, but not at the same time.
pub fn sampled_tokens(backup: &StateRows) -> Vec<(AclId, Timestamp)> {
    let mut tokens = Vec::new();
    for row in &backup.acl {
        if let AuthRow::Acl(AclRow::Token(token), _) = row {
            tokens.push((token.accessor, token.created));
        }
    }

    tokens.retain(|(_, created)| created.as_unix_nanos() > 0);
    tokens.sort_by_key(|(_, created)| *created);
    if tokens.len() > 2 * SAMPLED_TOKENS {
        tokens.drain(SAMPLED_TOKENS..tokens.len() - SAMPLED_TOKENS);
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::mirror::{CatalogMirror, MirrorSide, read_catalog};
    use crate::rules::tests::{following, step};
    use muster_model::Instant;
    use muster_state::migration::MigrationStep;
    use serde_json::{Value, json};

    const ID: &str = "00000000-0000-0000-0000-00000000000a";

    fn catalog(id: &str) -> MirrorSide {
        let dump = json!([
            {
                "Node": "consul-1", "ID": id, "Address": "10.0.0.1",
                "Services": [{"ID": "consul", "Service": "consul", "Port": 8300}],
                "Checks": [{"CheckID": "serfHealth", "Status": "passing"}],
            },
            {"Node": "web-1", "Address": "10.0.0.9"},
        ]);
        read_catalog(ConsulRow(&dump)).unwrap()
    }

    fn check(sign: PortEvidence, dead: &[&str]) -> Result<(), TakeoverObstacle> {
        let probes = [(ConsulPort::of_url("https://10.0.0.1:8501").unwrap(), sign)];
        let dead = Vec::from_iter(dead.iter().map(|it| (*it).to_owned()));
        check_silence(&probes, &[([10, 0, 0, 5], 8300).into()], &dead)
    }

    #[test]
    fn the_copies_remember_the_servers_that_were_not_given() {
        let mut state = following();
        let now = (Instant::default(), Timestamp::default());
        let [here, _] = CatalogMirror::default().plan(
            now,
            &MirrorSide::default(),
            &catalog(ID),
            &BTreeSet::new(),
        );
        assert!(step(
            &mut state,
            0,
            MigrationStep::Mirror(here.writes.concat())
        ));

        let source = MigrationSource {
            addresses: vec!["https://[::1]:8501/".to_owned()],
            ..MigrationSource::default()
        };
        let ports = known_ports(&source, &state);
        assert_eq!(
            Vec::from_iter(ports.iter().map(ConsulPort::authority)),
            ["10.0.0.1:8300", "10.0.0.1:8501", "[::1]:8501"]
        );
    }

    #[test]
    fn only_silence_or_an_operator_declares_a_server_dead() {
        let at = || vec!["10.0.0.1:8501".to_owned()];

        assert_eq!(check(PortEvidence::Silence, &[]), Ok(()));
        assert_eq!(
            check(PortEvidence::Connection, &[]),
            Err(TakeoverObstacle::PortsAreOpen(at()))
        );
        assert_eq!(
            check(PortEvidence::Unresolved, &[]),
            Err(TakeoverObstacle::NamesAreUnresolved(at()))
        );

        for name in ["10.0.0.1", "10.0.0.1:8501", "https://10.0.0.1:8501"] {
            assert_eq!(check(PortEvidence::Connection, &[name]), Ok(()));
            assert_eq!(check(PortEvidence::Unresolved, &[name]), Ok(()));
            assert_eq!(
                check(PortEvidence::Answer(String::new()), &[name]),
                Err(TakeoverObstacle::ConsulResponds(at()))
            );
        }
        assert!(matches!(
            check(PortEvidence::Silence, &["10.0.0.1:8500"]),
            Err(TakeoverObstacle::UnknownAddress(..))
        ));
    }

    #[test]
    fn an_agent_that_names_musters_leader_is_not_consul() {
        let naming = |leader: &str| check(PortEvidence::Answer(leader.to_owned()), &[]);
        assert!(naming("10.0.0.5:8300").is_ok() && naming("10.0.0.2:8300").is_err());
    }

    #[test]
    fn names_and_addresses_count_only_where_no_id_is_known() {
        let shared = |id: &str, meta: Value| {
            let backup = StateRows {
                catalog: catalog(id).nodes,
                ..StateRows::default()
            };
            let nodes = json!([{"Node": "consul-1", "Address": "10.0.0.1", "Meta": meta}]);
            shared_nodes(&backup, ConsulRow(&nodes)).unwrap()
        };
        let other = ID.replace('a', "b");
        let marked = || json!({ORIGIN_KEY: CONSUL, SERVER_ID_KEY: ID});

        assert_eq!(shared(ID, marked()), ["consul-1"]);
        assert!(shared(&other, marked()).is_empty());
        assert_eq!(shared(&other, json!({ORIGIN_KEY: CONSUL})), ["consul-1"]);
        assert!(shared(ID, json!({})).is_empty());
    }
}
