//! Mirrors the two catalogs. A node belongs to the cluster that its agent is in, and the other has a marked copy.

use super::bridge::{BRIDGE, BRIDGE_SUFFIX, HostBridges, TARGET_KEY};
use super::copies::SkippedObject;
use muster_api::migration::{HostPlace, MigrationHost};
use muster_consul::catalog::{
    drop_orphaned_checks, drop_rejected_meta, is_proxy, read_check, read_node, read_service,
};
use muster_consul::record::ConsulRow;
use muster_leader::reconcile::SERVERS;
use muster_model::{CatalogFields, Instant, NodeId, NodeName, StoredMeta, Timestamp, quote};
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::migration::ORIGIN_KEY;
use muster_state::nodes::{NodeSpec, fold};
use muster_state::sessions::SessionSpec;
use muster_state::{CatalogCommand, CatalogRows, NodeRows, NodeUpdate, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A copy's `serfHealth`. Either leader would remove a node that has that check and no agent.
pub const STAND_IN: &str = "migrate-agent";
const ID_KEY: &str = "migrate-node-id";
/// The RPC port and the node ID in the copy of a Consul server. They outlast Consul, for a takeover.
pub(super) const SERVER_PORT_KEY: &str = "migrate-server-port";
pub(super) const SERVER_ID_KEY: &str = "migrate-server-id";
pub(super) const CONSUL: &str = "consul";
pub(super) const MUSTER: &str = "muster";

/// One cluster. All keys are lowercase names.
#[derive(Debug, Clone, Default)]
pub struct MirrorSide {
    /// Its catalog, by node.
    pub nodes: CatalogRows,
    /// Each gossip member's name, and whether it is alive or leaving.
    pub members: BTreeMap<Arc<str>, (NodeName, bool)>,
    /// The nodes and instances that could not be read, each with the reason.
    pub set_aside: Vec<SkippedObject>,
}

impl MirrorSide {
    pub(super) fn own(&self, name: &str) -> Option<&NodeRows> {
        self.nodes
            .get(name)
            .filter(|rows| rows.node.0.origin().is_none() || rows.checks.contains_key(SERF_HEALTH))
    }

    /// The copies that no member of the same name endangers.
    pub fn lasting_copies(&self) -> BTreeSet<Arc<str>> {
        self.nodes
            .keys()
            .filter(|name| self.own(name).is_none() && !self.members.contains_key(*name))
            .cloned()
            .collect()
    }

    pub(super) fn is_alive(&self, name: &str) -> bool {
        self.members
            .get(name)
            .is_some_and(|(_, is_alive)| *is_alive)
    }
}

/// The changes to one cluster, to be made in field order so that no instance is missing in between.
#[derive(Debug, Default, PartialEq)]
pub struct SideChanges {
    /// Members that have moved to the other cluster. Their rows block the copy.
    pub prunes: Vec<NodeName>,
    /// The registrations of each node, in order.
    pub writes: Vec<Vec<CatalogCommand>>,
    /// The deregistrations of each node, in order.
    pub deletions: Vec<Vec<CatalogCommand>>,
}

/// Plans the rounds of one leader.
#[derive(Debug, Default)]
pub struct CatalogMirror {
    bridges: HostBridges,
}

/// Parses Consul's dump of its catalog.
pub fn read_catalog(body: ConsulRow<'_>) -> Result<MirrorSide, String> {
    let mut side = MirrorSide::default();
    for row in body.each(Ok)? {
        if !row.text("PeerName")?.is_empty() {
            continue;
        }

        let name = format!("node {}", quote(row.text("Node")?));
        let mut set_aside = Vec::new();
        match read_node_rows(row, &mut set_aside) {
            Ok(rows) => drop(side.nodes.insert(fold(rows.node.0.name.as_str()), rows)),
            Err(why) => set_aside = vec![why],
        }
        side.set_aside
            .extend(set_aside.into_iter().map(|it| it.within(&name)));
    }

    if !side
        .nodes
        .values()
        .any(|rows| rows.services.contains_key(SERVERS))
    {
        return Err("Consul's catalog lacks its own servers, so it is incomplete".to_owned());
    }
    Ok(side)
}

/// An instance is set aside with any of its checks, and a node with any of its own, or they could pass wrongly.
fn read_node_rows(
    row: ConsulRow<'_>,
    set_aside: &mut Vec<SkippedObject>,
) -> Result<NodeRows, SkippedObject> {
    let mut node = read_node(row, "Meta")?;
    // A client may have written back what it read in Muster. That makes no copy of the original.
    node.meta
        .retain(|key, value| key != ORIGIN_KEY || value == MUSTER);
    let mut rows = NodeRows {
        node: (node, [0; 2]),
        services: BTreeMap::new(),
        checks: BTreeMap::new(),
    };

    for service in row.child("Services").each(Ok)? {
        match read_service(service) {
            Ok(spec) => rows
                .services
                .extend(spec.map(|spec| (spec.id.clone(), (spec, [0; 2])))),
            Err(why) => {
                let place = format!("instance {}", quote(service.text("ID")?));
                set_aside.push(SkippedObject::new(why).within(place));
            }
        }
    }

    for check in row.child("Checks").each(Ok)? {
        let (id, service) = (quote(check.text("CheckID")?), check.text("ServiceID")?);
        let read =
            read_check(check).map_err(|why| SkippedObject::new(why).within(format!("check {id}")));
        match read {
            Ok(spec) => drop(rows.checks.insert(spec.id.clone(), (spec, [0; 2]))),
            Err(why) if service.is_empty() => return Err(why),
            Err(why) => {
                rows.services
                    .retain(|known, _| !known.eq_ignore_ascii_case(service));
                set_aside.push(why.within(format!("instance {}", quote(service))));
            }
        }
    }
    Ok(rows)
}

/// Replaces the ID `from` by `to` among a session's node checks.
pub fn rename_check(spec: &mut SessionSpec, from: &str, to: &str) {
    spec.node_checks
        .iter_mut()
        .filter(|id| *id == from)
        .for_each(|id| to.clone_into(id));
}

/// A copy has no ID: Consul would rename the node that has it.
pub(super) fn copy_of(rows: &NodeRows, origin: &str) -> NodeRows {
    let mut copy = rows.clone();
    let external = copy
        .node
        .0
        .id
        .take()
        .filter(|_| !rows.checks.contains_key(SERF_HEALTH));
    copy.node
        .0
        .meta
        .extend(external.map(|id| (ID_KEY.to_owned(), id.to_string())));
    copy.node
        .0
        .meta
        .insert(ORIGIN_KEY.to_owned(), origin.to_owned());
    if origin == CONSUL
        && let Some((server, _)) = rows.services.get(SERVERS)
    {
        let meta = &mut copy.node.0.meta;
        meta.insert(SERVER_PORT_KEY.to_owned(), server.port.to_string());
        meta.extend(
            rows.node
                .0
                .id
                .map(|id| (SERVER_ID_KEY.to_owned(), id.to_string())),
        );
    }
    copy.services
        .retain(|id, (service, _)| id != SERVERS && !is_proxy(service));
    drop_orphaned_checks(&mut copy);
    if let Some((check, indexes)) = copy.checks.remove(SERF_HEALTH) {
        copy.checks.insert(
            STAND_IN.to_owned(),
            (
                CheckSpec {
                    id: STAND_IN.to_owned(),
                    ..check
                },
                indexes,
            ),
        );
    }
    if origin == MUSTER {
        // Consul 1.7 rejects these fields.
        copy.node.0.optional = CatalogFields::default();
        for (service, _) in copy.services.values_mut() {
            drop_rejected_meta(service);
            service.socket_path.clear();
            service.optional = CatalogFields::default();
        }
        copy.checks
            .values_mut()
            .flat_map(|(check, _)| {
                [
                    &mut check.interval,
                    &mut check.timeout,
                    &mut check.definition,
                ]
            })
            .for_each(String::clear);
    }
    copy
}

/// Turns the node of a copy back into the original.
pub(super) fn unmark(node: &mut NodeSpec) {
    for key in [ORIGIN_KEY, SERVER_PORT_KEY, SERVER_ID_KEY] {
        node.meta.remove(key);
    }
    node.id = node.id.or(node
        .meta
        .remove(ID_KEY)
        .and_then(|id| NodeId::parse(&id).ok()));
}

pub(super) fn register(node: NodeSpec, checks: Vec<CheckSpec>) -> CatalogCommand {
    CatalogCommand::Register {
        node,
        update: NodeUpdate::Apply,
        service: None,
        checks,
    }
}

/// The registrations and deletions that turn the copy `current` into `wanted`. An instance comes after its node's
/// checks and together with its own, so that it never passes for lack of one.
fn difference(current: Option<&NodeRows>, wanted: &NodeRows) -> [Vec<CatalogCommand>; 2] {
    let (node, name) = (&wanted.node.0, || wanted.node.0.name.clone());
    let current = current.map(|rows| copy_of(rows, node.origin().unwrap_or_default()));
    let current = current.as_ref();
    let mut changed: BTreeMap<&str, Vec<CheckSpec>> = BTreeMap::new();
    if current.is_none_or(|rows| rows.node.0 != *node) {
        changed.entry("").or_default();
    }
    for (id, _) in wanted.services.iter().filter(|(id, (spec, _))| {
        current
            .and_then(|rows| rows.services.get(*id))
            .is_none_or(|old| old.0 != *spec)
    }) {
        changed.entry(id).or_default();
    }
    for (spec, _) in wanted.checks.values().filter(|(spec, _)| {
        current
            .and_then(|rows| rows.checks.get(&spec.id))
            .is_none_or(|old| old.0 != *spec)
    }) {
        changed
            .entry(&spec.service_id)
            .or_default()
            .push(spec.clone());
    }
    let service = |id: &str| wanted.services.get(id).map(|(spec, _)| spec.clone());
    let writes = changed
        .into_iter()
        .map(|(id, checks)| CatalogCommand::Register {
            node: node.clone(),
            update: NodeUpdate::Apply,
            service: service(id),
            checks,
        });
    let services = current
        .into_iter()
        .flat_map(|rows| rows.services.keys())
        .filter(|id| !wanted.services.contains_key(*id));
    let checks = current
        .into_iter()
        .flat_map(|rows| rows.checks.values())
        .filter(|(check, _)| {
            !wanted.checks.contains_key(&check.id)
                && (check.service_id.is_empty() || wanted.services.contains_key(&check.service_id))
        });
    let services = services.map(|id| CatalogCommand::DeregisterService {
        node: name(),
        service: id.clone(),
    });
    [
        writes.collect(),
        services
            .chain(checks.map(|(check, _)| CatalogCommand::DeregisterCheck {
                node: name(),
                check: check.id.clone(),
            }))
            .collect(),
    ]
}

impl CatalogMirror {
    /// The changes to Muster and to Consul. Muster's nodes in `hidden` get no copy.
    pub fn plan(
        &mut self,
        now: (Instant, Timestamp),
        muster: &MirrorSide,
        consul: &MirrorSide,
        hidden: &BTreeSet<Arc<str>>,
    ) -> [SideChanges; 2] {
        let bridges = self.bridges.plan(now, muster, consul);
        [
            changes_to(muster, MUSTER, consul, &bridges, &BTreeSet::new()),
            changes_to(consul, CONSUL, muster, &bridges, hidden),
        ]
    }
}

fn changes_to(
    here: &MirrorSide,
    side: &str,
    there: &MirrorSide,
    bridges: &CatalogRows,
    hidden: &BTreeSet<Arc<str>>,
) -> SideChanges {
    let (origin, bridge_origin) = if side == CONSUL {
        (MUSTER, MUSTER)
    } else {
        (CONSUL, BRIDGE)
    };
    let copies = there
        .nodes
        .keys()
        .filter(|name| !hidden.contains(*name))
        .filter_map(|name| Some((name.clone(), copy_of(there.own(name)?, origin))));
    let mut wanted: CatalogRows = copies.collect();
    for (host, bridge) in bridges {
        let name = fold(bridge.node.0.name.as_str());
        // The new agent adopts the copy. It finds it empty, so that every instance there is from that agent.
        let is_covered = here
            .nodes
            .get(&name)
            .is_some_and(|rows| rows.services.keys().eq(bridge.services.keys()));
        if let Some(current) = here
            .nodes
            .get(host)
            .filter(|_| is_covered && bridge.node.0.meta.stored_value(TARGET_KEY) == Some(side))
        {
            let copy = wanted
                .entry(host.clone())
                .or_insert_with(|| copy_of(current, origin));
            copy.services.clear();
            copy.checks.retain(|id, _| id == STAND_IN);
        }
        wanted.insert(name, copy_of(bridge, bridge_origin));
    }
    let mut changes = SideChanges::default();
    changes.prunes.extend(
        here.members
            .iter()
            .filter(|(name, (_, is_alive))| !is_alive && there.is_alive(name))
            .map(|(_, (name, _))| name.clone()),
    );
    // A Consul agent tries to remove a foreign check with its default token, which seldom may.
    let adopted = here
        .nodes
        .keys()
        .filter_map(|name| here.own(name))
        .filter(|rows| {
            side == CONSUL
                && [STAND_IN, SERF_HEALTH]
                    .iter()
                    .all(|id| rows.checks.contains_key(*id))
        });
    changes.deletions.extend(adopted.map(|rows| {
        vec![CatalogCommand::DeregisterCheck {
            node: rows.node.0.name.clone(),
            check: STAND_IN.to_owned(),
        }]
    }));
    for name in wanted
        .keys()
        .chain(here.nodes.keys())
        .filter(|name| !here.is_alive(name))
        .collect::<BTreeSet<_>>()
    {
        let removal = |rows: &NodeRows| {
            vec![CatalogCommand::DeregisterNode {
                node: rows.node.0.name.clone(),
                only_id: None,
            }]
        };
        match (here.own(name), wanted.get(name)) {
            (Some(left_behind), _) if side == CONSUL && there.is_alive(name) => {
                changes.deletions.push(removal(left_behind))
            }
            (Some(_), _) => {}
            (None, Some(_)) if side == CONSUL && here.members.contains_key(name) => {}
            (None, Some(copy)) => {
                let [writes, deletions] = difference(here.nodes.get(name), copy)
                    .map(|commands| Some(commands).filter(|all| !all.is_empty()));
                changes.writes.extend(writes);
                changes.deletions.extend(deletions);
            }
            (None, None) => changes.deletions.extend(here.nodes.get(name).map(removal)),
        }
    }
    changes
}

/// The hosts of both clusters. Without Consul's catalog, Muster's copies stand for its hosts.
pub fn hosts(muster: &MirrorSide, consul: &MirrorSide) -> Vec<MigrationHost> {
    let names: BTreeSet<&Arc<str>> = muster.nodes.keys().chain(consul.nodes.keys()).collect();
    let host = |name: &Arc<str>| {
        let [new, old] = [muster, consul].map(|side| {
            side.own(name)
                .filter(|rows| rows.checks.contains_key(SERF_HEALTH))
        });
        let bridge = muster
            .nodes
            .get(&*format!("{name}{BRIDGE_SUFFIX}"))
            .filter(|rows| rows.node.0.origin() == Some(BRIDGE));
        let copy = muster.nodes.get(name).filter(|rows| {
            consul.nodes.is_empty()
                && rows.node.0.origin() == Some(CONSUL)
                && rows.checks.contains_key(STAND_IN)
        });
        let (agent, rows) = match (bridge, new, old.or(copy)) {
            (Some(rows), ..) | (None, Some(rows), Some(_)) => (HostPlace::Moving, rows),
            (None, Some(rows), None) => (HostPlace::Muster, rows),
            (None, None, old) => (HostPlace::Consul, old?),
        };
        let (node, server) = (
            muster
                .nodes
                .get(name)
                .or(consul.nodes.get(name))?
                .node
                .0
                .name
                .to_string(),
            rows.services.contains_key(SERVERS),
        );
        Some(MigrationHost {
            node,
            agent,
            server: server || rows.node.0.meta.contains_key(SERVER_PORT_KEY),
            services: rows.services.len() - usize::from(server),
        })
    };
    names.into_iter().filter_map(host).collect()
}

/// What becomes of Muster's copies after the switch. External nodes become its own. A host with services stays until an
/// agent adopts it.
pub fn release(state: &State) -> Vec<CatalogCommand> {
    let released = state.catalog_rows().into_values().filter_map(|rows| {
        let (mut node, has_agent) = (rows.node.0.clone(), rows.checks.contains_key(STAND_IN));
        if node.origin()? == BRIDGE || has_agent && rows.services.is_empty() {
            return Some(CatalogCommand::DeregisterNode {
                node: node.name,
                only_id: None,
            });
        }
        unmark(&mut node);
        node.id = node.id.filter(|id| state.nodes().with_id(*id).is_none());
        (!has_agent).then(|| register(node, Vec::new()))
    });
    released.collect()
}
