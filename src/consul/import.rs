//! Reads Consul's `state.bin`: a header, then records of one type byte and one MessagePack value each.

use super::msgpack::PackedRecord;
use super::record::{ConsulRow, check_tenancy};
use super::report::{ImportAction, ImportReport};
use super::{acl, catalog, sessions};
use muster_leader::reconcile::SERVERS;
use muster_model::{Coordinate, Index, Key, NodeName, SessionId, quote};
use muster_state::acl::{AclRow, AuthRow};
use muster_state::archive::{ArchiveError, ArchiveReader, TableSize};
use muster_state::autopilot::{AutopilotRow, AutopilotSettings};
use muster_state::coordinates::Located;
use muster_state::kv::Entry;
use muster_state::nodes::fold;
use muster_state::sessions::Behavior;
use muster_state::{NodeRows, StateRows};
use rmp_serde::decode::Error as PackError;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read};
use std::sync::Arc;

/// Consul's default limit for a value is 512 KiB.
const MAX_RECORD_BYTES: usize = 32 << 20;
const MAX_DEPTH: usize = 32;
pub(super) const PIECE: usize = 1 << 20;
const NO_MESH: &str = "Muster has no service mesh";
const PROXIES: &str = "proxies and gateways";
const NO_PEERING: &str = "Muster has no cluster peering";

/// The type bytes of the records that are imported.
pub(super) mod kind {
    pub const REGISTER: u8 = 0;
    pub const KEY: u8 = 2;
    pub const SESSION: u8 = 3;
    pub const COORDINATES: u8 = 6;
    pub const QUERY: u8 = 7;
    pub const AUTOPILOT: u8 = 9;
    pub const INDEX: u8 = 16;
    pub const TOKEN: u8 = 17;
    pub const POLICY: u8 = 19;
    pub const ROLE: u8 = 23;
    pub const RULE: u8 = 25;
    pub const METHOD: u8 = 27;
}

/// The entry of the index table that closes the ACL bootstrap.
pub(super) const BOOTSTRAP_KEY: &str = "acl-token-bootstrap";

/// A record type's name in `snapshot inspect`, its name in reports, and what is done with it and why.
pub(super) fn describe(kind: u8) -> (&'static str, &'static str, ImportAction, &'static str) {
    use ImportAction::{LeftOut, Refused, Taken};
    match kind {
        kind::REGISTER => ("Register", "registrations", Taken, ""),
        kind::KEY => ("KVS", "keys", Taken, ""),
        kind::SESSION => ("Session", "sessions", Taken, ""),
        kind::COORDINATES => ("CoordinateBatchUpdate", "coordinates", Taken, ""),
        kind::QUERY => ("PreparedQuery", "prepared queries", Taken, ""),
        kind::AUTOPILOT => ("Autopilot", "autopilot settings", Taken, ""),
        kind::INDEX => ("Index", "indexes", Taken, ""),
        kind::TOKEN => ("ACLToken", "tokens", Taken, ""),
        kind::POLICY => ("ACLPolicy", "policies", Taken, ""),
        kind::ROLE => ("ACLRole", "roles", Taken, ""),
        kind::RULE => ("ACLBindingRule", "binding rules", Taken, ""),
        kind::METHOD => ("ACLAuthMethod", "auth methods", Taken, ""),
        4 | 11 => (
            "ACL",
            "ACLs from before 1.4",
            Refused,
            "restore the snapshot in Consul 1.7 to 1.14, and save it again",
        ),
        // A restore raises every index, so it needs no tombstones. No write in a chunk was acknowledged.
        5 => ("Tombstone", "", LeftOut, ""),
        29 => ("ChunkingState", "", LeftOut, ""),
        30 => ("FederationState", "", LeftOut, ""),
        31 => ("SystemMetadata", "", LeftOut, ""),
        12 => ("Intention", "intentions", LeftOut, NO_MESH),
        13..=15 => ("ConnectCA", "mesh CA records", LeftOut, NO_MESH),
        22 => ("ConfigEntry", "configuration entries", LeftOut, NO_MESH),
        32 | 33 => ("VirtualIP", "virtual IPs", LeftOut, NO_MESH),
        35 => ("Peering", "peerings", LeftOut, NO_PEERING),
        38 | 40 => ("PeeringCredentials", "", LeftOut, ""),
        42 => ("Resource", "v2 resources", LeftOut, NO_MESH),
        64.. => (
            "Enterprise",
            "Enterprise records",
            LeftOut,
            "Muster has no namespaces or partitions",
        ),
        _ => (
            "Unknown",
            "unknown records",
            Refused,
            "Consul 1.7 to 1.21 writes no such type",
        ),
    }
}

/// Keys are most of a large snapshot, so they are not converted to JSON.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PackedKey<'a> {
    #[serde(borrow)]
    key: Option<&'a Bytes>,
    #[serde(borrow)]
    value: Option<&'a Bytes>,
    session: Option<&'a str>,
    namespace: Option<&'a str>,
    partition: Option<&'a str>,
    flags: u64,
    lock_index: u64,
    create_index: Index,
    modify_index: Index,
}

/// The contents of one of Consul's snapshots.
#[derive(Debug, Default)]
pub struct ConsulSnapshot {
    /// What can be imported. It lacks what the report refuses, and has policies that deny in place of refused ones.
    pub rows: StateRows,
    /// What is taken, left out and refused.
    pub report: ImportReport,
    /// The datacenter that it was saved in, if it tells.
    pub datacenter: Option<String>,
    /// The size of each record type.
    pub tables: Vec<TableSize>,
    has_header: bool,
    keys: KeyImport,
    /// The number of keys that [`KeyImport::LocksOnly`] has omitted.
    omitted_keys: usize,
    omitted_bytes: u64,
}

/// Which keys an import keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyImport {
    /// Every key.
    #[default]
    All,
    /// Only those that a session holds, without their values. All are checked and counted.
    LocksOnly,
}

/// Decodes the pieces of a `state.bin`.
pub(super) struct RecordStream {
    snapshot: ConsulSnapshot,
    /// The beginning of a record.
    rest: Vec<u8>,
    /// A decoding error most likely means corruption, which the final checksum reports better.
    decoded: Result<(), String>,
}

impl RecordStream {
    pub(super) fn new(keys: KeyImport) -> RecordStream {
        RecordStream {
            snapshot: ConsulSnapshot {
                keys,
                ..ConsulSnapshot::default()
            },
            rest: Vec::new(),
            decoded: Ok(()),
        }
    }

    pub(super) fn take(&mut self, piece: &[u8]) {
        if self.decoded.is_ok() {
            self.rest.extend_from_slice(piece);
            self.decoded = self.snapshot.take_records(&mut self.rest);
        }
    }

    /// Takes what is left in `reader`.
    pub(super) fn finish<R: Read>(
        mut self,
        mut reader: ArchiveReader<R>,
    ) -> Result<ConsulSnapshot, ArchiveError> {
        let index = reader.meta().index;
        if !reader.meta().is_consul() {
            self.snapshot.rows = reader.load()?.rows();
            return Ok(self.snapshot.finish(index));
        }

        while let Some(piece) = reader.piece(PIECE)? {
            self.take(&piece);
        }
        self.decoded
            .and_then(|()| self.snapshot.end(&self.rest, index))
            .map_err(|why| ArchiveError::Shape(format!("state.bin is not Consul's: {why}")))
    }
}

/// Reads and verifies a whole archive, Consul's or Muster's.
///
/// # Errors
/// If it is corrupt. Rows that cannot be imported are in the report instead.
pub fn import_archive<R: Read>(reader: ArchiveReader<R>) -> Result<ConsulSnapshot, ArchiveError> {
    RecordStream::new(KeyImport::All).finish(reader)
}

/// Reads a bare `state.bin`.
///
/// # Errors
/// As [`import_archive`].
pub fn import_state(mut bytes: Vec<u8>) -> Result<ConsulSnapshot, String> {
    let mut snapshot = ConsulSnapshot::default();
    snapshot.take_records(&mut bytes)?;
    snapshot.end(&bytes, 0)
}

/// The length of the value at the start of `bytes`, if it is complete. Records have no length field.
fn value_length(bytes: &[u8]) -> Result<Option<usize>, String> {
    let mut rest = bytes;
    let mut decoder = rmp_serde::Deserializer::new(&mut rest);
    decoder.set_max_depth(MAX_DEPTH);
    match IgnoredAny::deserialize(&mut decoder) {
        Ok(IgnoredAny) => Ok(Some(bytes.len() - rest.len())),
        Err(PackError::InvalidMarkerRead(error) | PackError::InvalidDataRead(error))
            if error.kind() == ErrorKind::UnexpectedEof =>
        {
            Ok(None)
        }
        Err(error) => Err(error.to_string()),
    }
}

fn unpack<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, String> {
    rmp_serde::from_slice(bytes).map_err(|error| error.to_string())
}

impl ConsulSnapshot {
    /// Removes the complete records from the start of `bytes`.
    fn take_records(&mut self, bytes: &mut Vec<u8>) -> Result<(), String> {
        let mut rest = &bytes[..];
        while let Some((kind, after)) = rest.split_at_checked(self.has_header.into())
            && let Some(length) = value_length(after)?
        {
            let value;
            (value, rest) = after.split_at(length);
            match kind.first() {
                Some(kind) => self.take_record(*kind, value),
                None => {
                    self.rows.index = unpack::<PackedRecord>(value)?.0["LastIndex"]
                        .as_u64()
                        .ok_or("it must begin with LastIndex")?
                }
            }
            self.has_header = true;
        }
        bytes.drain(..bytes.len() - rest.len());
        if bytes.len() > MAX_RECORD_BYTES {
            Err(format!(
                "a record is longer than {MAX_RECORD_BYTES} bytes, the limit"
            ))
        } else {
            Ok(())
        }
    }

    fn end(self, rest: &[u8], index: Index) -> Result<ConsulSnapshot, String> {
        if self.has_header && rest.is_empty() {
            Ok(self.finish(index))
        } else {
            Err("its last record is cut off".to_owned())
        }
    }

    fn take_record(&mut self, kind: u8, value: &[u8]) {
        let (table, rows, action, reason) = describe(kind);
        let bytes = 1 + value.len() as u64;
        match self.tables.iter_mut().rfind(|known| known.table == table) {
            Some(known) => (known.rows, known.bytes) = (known.rows + 1, known.bytes + bytes),
            None => self.tables.push(TableSize {
                table,
                rows: 1,
                bytes,
            }),
        }
        let taken = match action {
            ImportAction::Taken if kind == kind::KEY => {
                unpack(value).and_then(|key| self.take_key(&key))
            }
            ImportAction::Taken => {
                unpack(value).and_then(|PackedRecord(row)| self.take_row(kind, ConsulRow(&row)))
            }
            ImportAction::LeftOut => {
                return self.leave_out(rows, usize::from(!rows.is_empty()), reason);
            }
            ImportAction::Refused => Err(format!("record type {kind}: {reason}")),
        };
        if let Err(why) = taken {
            self.report.add(ImportAction::Refused, rows, 1, &why);
        }
    }

    fn leave_out(&mut self, rows: &str, count: usize, reason: &str) {
        self.report.add(ImportAction::LeftOut, rows, count, reason);
    }

    /// Notes a row's indexes. `LastIndex` does not cover every table.
    fn seen(&mut self, indexes: [Index; 2]) -> [Index; 2] {
        self.rows.index = indexes.into_iter().fold(self.rows.index, Index::max);
        indexes.map(|index| {
            if index == 0 {
                self.rows.index.max(1)
            } else {
                index
            }
        })
    }

    fn take_key(&mut self, row: &PackedKey<'_>) -> Result<(), String> {
        check_tenancy(
            row.namespace.unwrap_or_default(),
            row.partition.unwrap_or_default(),
        )?;
        let key = Key::new(
            row.key
                .filter(|key| !key.is_empty())
                .ok_or("Key must not be empty")?,
        );
        let hold = sessions::read_lock(row.lock_index, row.session.unwrap_or_default())?;
        let [create_index, modify_index] = self.seen([row.create_index, row.modify_index]);

        let mut value = row.value.map_or(&[][..], |value| &value[..]);
        if self.keys == KeyImport::LocksOnly {
            self.omitted_bytes += (key.len() + std::mem::take(&mut value).len()) as u64;
            if row.session.is_none_or(str::is_empty) {
                self.omitted_keys += 1;
                return Ok(());
            }
        }
        self.rows.entries.push(Arc::new(Entry {
            key,
            value: value.into(),
            flags: row.flags,
            hold,
            create_index,
            modify_index,
        }));
        Ok(())
    }

    fn take_row(&mut self, kind: u8, row: ConsulRow<'_>) -> Result<(), String> {
        if kind == kind::COORDINATES {
            // Agents report theirs again, so an invalid one is no loss.
            self.rows.coordinates.extend(
                row.each(|one| Ok(read_coordinate(one).ok()))?
                    .into_iter()
                    .flatten(),
            );
            return Ok(());
        }
        row.check_tenancy()?;
        let indexes = self.seen(row.indexes()?);
        match kind {
            kind::REGISTER => self.take_registration(row, indexes)?,
            kind::SESSION => self
                .rows
                .sessions
                .push(Arc::new(sessions::read_session(row)?)),
            kind::QUERY => {
                let query = sessions::read_query(row)?;
                let peers = row
                    .child("Service")
                    .child("Failover")
                    .child("Targets")
                    .each(|one| one.text("Peer"))?;
                self.leave_out(
                    "failover targets",
                    peers.iter().filter(|peer| !peer.is_empty()).count(),
                    NO_PEERING,
                );
                self.leave_out("prepared queries", query.is_none().into(), NO_PEERING);
                self.rows.queries.extend(query.map(Arc::new));
            }
            kind::AUTOPILOT => self.rows.autopilot = Some(read_autopilot(row, indexes)?),
            kind::INDEX if row.text("Key")? == BOOTSTRAP_KEY => {
                self.rows.bootstrap = self.seen([row.field("Value")?; 2])[0]
            }
            kind::TOKEN if row.text("SecretID")?.is_empty() => {
                return Err("SecretID must not be empty".to_owned());
            }
            kind::TOKEN => self.rows.acl.extend(acl::read_token(row)?),
            kind::POLICY => {
                self.take_or_deny(acl::read_policy(row), || acl::denying_policy(row))?
            }
            kind::ROLE => self.take_or_deny(acl::read_role(row), || acl::denying_role(row))?,
            kind::RULE => self.rows.acl.extend(acl::read_rule(row)?),
            kind::METHOD if matches!(row.text("Type")?, "jwt" | "kubernetes") => {
                self.rows.acl.extend(acl::read_method(row)?)
            }
            kind::METHOD => self.leave_out(
                "auth methods",
                1,
                "Muster has only the types jwt and kubernetes; tokens from logins are kept",
            ),
            _ => {}
        }
        Ok(())
    }

    /// Keeps a stand-in for a refused policy or role, in case that the operator goes on without it.
    fn take_or_deny(
        &mut self,
        read: Result<Vec<AuthRow>, String>,
        stand_in: impl FnOnce() -> Result<Vec<AuthRow>, String>,
    ) -> Result<(), String> {
        let refusal = read.as_ref().err().cloned();
        self.rows.acl.extend(read.or_else(|_| stand_in())?);
        refusal.map_or(Ok(()), Err)
    }

    /// Each record repeats the node, and has at most one service or check.
    fn take_registration(&mut self, row: ConsulRow<'_>, indexes: [Index; 2]) -> Result<(), String> {
        let (service, check) = (row.child("Service"), row.child("Check"));
        if [
            row.text("PeerName")?,
            service.text("PeerName")?,
            check.text("PeerName")?,
        ]
        .iter()
        .any(|peer| !peer.is_empty())
        {
            self.leave_out("registrations of peers", 1, NO_PEERING);
            return Ok(());
        }
        // An external node may have been registered with any datacenter.
        if !row.text("Datacenter")?.is_empty()
            && (self.datacenter.is_none() || service.text("ID")? == SERVERS)
        {
            self.datacenter = Some(row.text("Datacenter")?.to_lowercase());
        }
        let (of_service, of_check, node) = (
            self.seen(service.indexes()?),
            self.seen(check.indexes()?),
            catalog::read_node(row, "NodeMeta")?,
        );
        let rows = self
            .rows
            .catalog
            .entry(fold(node.name.as_str()))
            .or_insert(NodeRows {
                node: (node, indexes),
                services: BTreeMap::new(),
                checks: BTreeMap::new(),
            });
        if !check.0.is_null() {
            rows.checks.insert(
                check.field("CheckID")?,
                (catalog::read_check(check)?, of_check),
            );
        }
        match (!service.0.is_null())
            .then(|| catalog::read_service(service))
            .transpose()?
        {
            Some(Some(spec)) if spec.id == SERVERS => self.leave_out(
                "services",
                1,
                "the new servers register the service consul themselves",
            ),
            Some(Some(spec)) => drop(rows.services.insert(spec.id.clone(), (spec, of_service))),
            Some(None) => self.leave_out(PROXIES, 1, NO_MESH),
            None => {}
        }
        Ok(())
    }

    /// Drops what depends on rows that were left out, and counts the rest.
    fn finish(mut self, index: Index) -> ConsulSnapshot {
        self.rows.index = self.rows.index.max(index);
        let checks = self
            .rows
            .catalog
            .values_mut()
            .map(catalog::drop_orphaned_checks)
            .sum();
        self.leave_out("checks", checks, "their service is left out");
        self.rows
            .coordinates
            .retain(|row| self.rows.catalog.contains_key(&fold(row.node.as_str())));
        self.end_orphaned_sessions();
        let name = |row: &AuthRow| {
            if let AuthRow::Method(method) = row {
                Some(method.spec.name.to_ascii_lowercase())
            } else {
                None
            }
        };
        let methods: BTreeSet<String> = self.rows.acl.iter().filter_map(name).collect();
        let rules = self
            .rows
            .acl
            .extract_if(.., |row| matches!(row, AuthRow::Rule(_, rule) if !methods.contains(&rule.spec.method.to_ascii_lowercase())))
            .count();
        self.leave_out("binding rules", rules, "their auth method is left out");
        let rows = &self.rows;
        let counts = [
            ("keys", rows.entries.len() + self.omitted_keys),
            (
                "held locks",
                rows.entries
                    .iter()
                    .filter(|entry| entry.session().is_some())
                    .count(),
            ),
            ("sessions", rows.sessions.len()),
            ("nodes", rows.catalog.len()),
            (
                "services",
                rows.catalog.values().map(|node| node.services.len()).sum(),
            ),
            (
                "checks",
                rows.catalog.values().map(|node| node.checks.len()).sum(),
            ),
            ("prepared queries", rows.queries.len()),
        ];
        for (what, count) in counts
            .into_iter()
            .chain(rows.acl.iter().map(|row| (describe(kind_of(row)).1, 1)))
        {
            self.report.add(ImportAction::Taken, what, count, "");
        }
        self.report.0.sort_by_key(|line| line.action);
        self.tables
            .sort_by_key(|table| std::cmp::Reverse(table.bytes));
        self
    }

    fn end_orphaned_sessions(&mut self) {
        let StateRows {
            sessions,
            catalog,
            entries,
            queries,
            index,
            ..
        } = &mut self.rows;
        let orphans = sessions.extract_if(.., |session| {
            let spec = &mut Arc::make_mut(session).spec;
            let Some(rows) = catalog.get(&fold(spec.node.as_str())) else {
                return true;
            };
            spec.node = rows.node.0.name.clone();
            !spec
                .node_checks
                .iter_mut()
                .chain(spec.service_checks.iter_mut().map(|check| &mut check.id))
                .all(|id| catalog::respell(id, &rows.checks))
        });
        let ended: BTreeMap<SessionId, Behavior> = orphans
            .map(|session| (session.id, session.spec.behavior))
            .collect();
        let living: BTreeSet<SessionId> = sessions.iter().map(|session| session.id).collect();
        let mut locks = 0;
        entries.retain_mut(|entry| {
            let Some(holder) = entry.session().filter(|id| !living.contains(id)) else {
                return true;
            };
            let entry = Arc::make_mut(entry);
            entry.hold.iter_mut().for_each(|hold| hold.session = None);
            (entry.modify_index, locks) = (*index, locks + 1);
            ended.get(&holder) != Some(&Behavior::Delete)
        });
        let is_lost = |session: &str| {
            !session.is_empty() && !SessionId::parse(session).is_ok_and(|id| living.contains(&id))
        };
        let queries = queries
            .extract_if(.., |query| is_lost(&query.spec.session))
            .count();
        self.leave_out(
            "sessions",
            ended.len(),
            "their node or one of their checks is left out",
        );
        self.leave_out(
            "held locks",
            locks,
            "their session is left out, so the key is released or deleted",
        );
        self.leave_out("prepared queries", queries, "their session is left out");
    }

    /// Fails unless all of this snapshot can be restored in `datacenter`.
    ///
    /// # Errors
    /// What is refused.
    pub fn check(&self, datacenter: &str) -> Result<(), String> {
        self.check_datacenter(datacenter)?;
        self.report.check()
    }

    /// The size of the keys and values that [`KeyImport::LocksOnly`] has omitted.
    pub fn omitted_bytes(&self) -> u64 {
        self.omitted_bytes
    }

    /// The number of instances that need the service mesh.
    pub fn mesh_instances(&self) -> u64 {
        let proxies = self.report.0.iter().filter(|line| line.rows == PROXIES);
        let services = self
            .rows
            .catalog
            .values()
            .flat_map(|node| node.services.values());
        let native = services.filter(|(service, _)| service.mesh.is_some());

        proxies.map(|line| line.count).sum::<u64>() + native.count() as u64
    }

    /// Fails if the snapshot cannot be restored in a datacenter of this name.
    pub fn check_datacenter(&self, datacenter: &str) -> Result<(), String> {
        // Policies and identities that name a datacenter would grant and deny something else.
        if let Some(saved) = self
            .datacenter
            .as_ref()
            .filter(|saved| !saved.eq_ignore_ascii_case(datacenter))
        {
            let [saved, own] = [saved, datacenter].map(quote);
            return Err(format!(
                "the snapshot is from the datacenter {saved}, and this is {own}: start the servers with datacenter = {saved}"
            ));
        }
        Ok(())
    }
}

pub(super) fn kind_of(row: &AuthRow) -> u8 {
    match row {
        AuthRow::Acl(AclRow::Token(_), _) => kind::TOKEN,
        AuthRow::Acl(AclRow::Policy(_), _) => kind::POLICY,
        AuthRow::Acl(AclRow::Role(_), _) => kind::ROLE,
        AuthRow::Method(_) => kind::METHOD,
        AuthRow::Rule(..) => kind::RULE,
    }
}

fn read_coordinate(row: ConsulRow<'_>) -> Result<Arc<Located>, String> {
    let at = row.child("Coord");
    let coordinate = Coordinate::parse(
        &at.field::<Vec<f64>>("Vec")?,
        at.field("Error")?,
        at.field("Adjustment")?,
        at.field("Height")?,
    );
    Ok(Arc::new(Located {
        node: row.id("Node", NodeName::parse)?,
        coordinate: coordinate.map_err(|error| error.to_string())?,
    }))
}

fn read_autopilot(
    row: ConsulRow<'_>,
    [create_index, modify_index]: [Index; 2],
) -> Result<AutopilotRow, String> {
    let settings = AutopilotSettings {
        cleanup_dead_servers: row.field("CleanupDeadServers")?,
        last_contact_threshold: row.span("LastContactThreshold")?,
        max_trailing_logs: row.field("MaxTrailingLogs")?,
        min_quorum: row.field("MinQuorum")?,
        server_stabilization_time: row.span("ServerStabilizationTime")?,
        redundancy_zone_tag: row.field("RedundancyZoneTag")?,
        disable_upgrade_migration: row.field("DisableUpgradeMigration")?,
        upgrade_version_tag: row.field("UpgradeVersionTag")?,
    };
    Ok(AutopilotRow {
        settings,
        create_index,
        modify_index,
    })
}
