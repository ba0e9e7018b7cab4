//! The replicated state of a live migration from Consul.
//!
//! Until [`MigrationStep::Activate`], Consul decides about keys, sessions, ACLs and prepared queries. This state has no
//! keys or sessions then, and its ACLs and queries are copies.

use super::acl::{AclCommand, AclRow, AclRowId, AclTables, AuthRow};
use super::nodes::NodeSpec;
use super::restore::{ReplacementKind, RestoreRequest};
use super::{
    AppliedAt, CatalogCommand, Command, QueryCommand, State, TxnOp, catalog, queries, sessions,
};
use muster_model::codec::optional_fields;
use muster_model::{FormatLevel, Index, NodeName, Secret, Table, Topic, Touched};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a cluster that follows Consul saves and restores no snapshot.
pub const NO_SNAPSHOTS: &str = "Consul holds the state until 'muster migrate switch': save and restore snapshots there. If Consul is lost, run 'muster migrate takeover BACKUP'";

/// The node metadata that marks a copy, and tells where it is from.
pub const ORIGIN_KEY: &str = "migrate-origin";

/// How to reach Consul's servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct MigrationSource {
    /// The URLs of their HTTP APIs.
    pub addresses: Vec<String>,
    /// A management token, if Consul has ACLs.
    pub token: Option<Secret>,
    /// The trusted CAs, in PEM. Default: the host's.
    #[serde(rename = "CACert")]
    pub ca_cert: Option<String>,
    /// A client certificate, in PEM.
    pub client_cert: Option<String>,
    /// Its private key, in PEM.
    pub client_key: Option<Secret>,
    /// The name in the servers' certificates. Default: the URL's host.
    #[serde(rename = "TLSServerName")]
    pub server_name: Option<String>,
}

/// The stage of a migration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MigrationPhase {
    /// Requests are forwarded to Consul.
    #[default]
    Following,
    /// Consul is fenced and its state is staged, see [`SwitchStage`]. The copied ACLs are its original rights.
    Switching,
    /// The fence of a failed or aborted switch is lifted. Requests are forwarded.
    Lifting,
    /// Muster decides. The copies in its catalog are being released.
    Finishing,
    /// The migration is over.
    Switched,
}

/// How far a switch is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchStage {
    /// Requests wait from the beginning, as in a cluster below format level 5.
    #[default]
    Undivided,
    /// The fence is being set, and requests are forwarded.
    Fencing,
    /// The fence is set. Requests wait while Consul's snapshot is staged.
    Paused,
    /// Consul is lost. Requests wait until an operator restores its backup.
    AwaitingBackup,
}

optional_fields! {
    /// The fields of a [`Migration`] that need format level 5.
    pub struct MigrationFields {
        /// It has a meaning only in [`MigrationPhase::Switching`].
        1 => pub stage: SwitchStage,
        /// Whether Consul had other datacenters at the switch.
        2 => pub is_federated: bool,
    }
}

/// A migration, running or finished.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The old cluster. Its credentials are deleted by the switch.
    pub source: MigrationSource,
    /// Whether both clusters have ACLs.
    pub has_acls: bool,
    /// The current stage.
    pub phase: MigrationPhase,
    /// Rises with every change of the phase or the stage.
    pub epoch: u64,
    /// Whether the hosts are to move back. Forwarding continues for those that have not.
    pub is_aborted: bool,
    /// Whether the current switch goes on without a complete fence.
    pub is_forced: bool,
    /// Why the last switch failed.
    pub failure: String,
    /// The ACL rows that came from Consul. Others are this cluster's own, and survive the switch.
    pub copied: BTreeSet<AclRowId>,
    /// The newer fields.
    pub optional: MigrationFields,
}

impl Migration {
    /// Whether Consul still decides.
    pub fn is_following(&self) -> bool {
        matches!(
            self.phase,
            MigrationPhase::Following | MigrationPhase::Switching | MigrationPhase::Lifting
        )
    }

    fn begin_switch(&mut self, stage: SwitchStage, is_forced: bool) {
        self.optional.stage = stage;
        self.is_forced = is_forced;
        self.is_aborted = false;
        self.failure.clear();
    }

    /// The stage of the running switch.
    pub fn stage(&self) -> Option<SwitchStage> {
        (self.phase == MigrationPhase::Switching).then_some(self.optional.stage)
    }
}

/// A step that applies only in the epoch that the leader planned it in. Returns [`Done`](super::Reply::Done).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MigrationCommand {
    /// [`Migration::epoch`]. An operator's start or abort applies in any.
    pub epoch: u64,
    /// The change.
    pub step: MigrationStep,
}

/// One change of a migration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MigrationStep {
    /// Begins a migration, with ACLs or not. In a running one it replaces the source and withdraws an abort.
    Start(MigrationSource, bool),
    /// Cancels any switch.
    Abort,
    /// Writes and deletes copies of ACL rows.
    CopyAcls(Vec<AclRow>, Vec<AclRowId>),
    /// Changes copies of prepared queries.
    CopyQueries(Vec<QueryCommand>),
    /// Changes copies of nodes. A node that an agent has adopted meanwhile is skipped.
    Mirror(Vec<CatalogCommand>),
    /// Begins a switch, forced or not.
    Freeze(bool),
    /// Gives up a switch for this reason.
    Lift(String),
    /// Resumes forwarding once the fence is lifted.
    Follow,
    /// Installs the keys, sessions, ACLs and queries of the staged restore with this ID.
    Activate(u128),
    /// Ends the migration.
    Finish,
    /// Begins a switch in [`SwitchStage::Fencing`].
    Fence {
        /// Whether it goes on without a complete fence.
        is_forced: bool,
        /// Whether Consul has other datacenters.
        is_federated: bool,
    },
    /// Enters [`SwitchStage::Paused`].
    Pause,
    /// Enters [`SwitchStage::AwaitingBackup`], from any phase in which Consul decides.
    AwaitBackup,
}

impl MigrationStep {
    pub(super) fn needs(&self) -> FormatLevel {
        match self {
            MigrationStep::Start(..)
            | MigrationStep::Abort
            | MigrationStep::CopyAcls(..)
            | MigrationStep::Mirror(_)
            | MigrationStep::Freeze(_)
            | MigrationStep::Lift(_)
            | MigrationStep::Follow
            | MigrationStep::Activate(_)
            | MigrationStep::Finish => FormatLevel::IDENTITY,
            MigrationStep::CopyQueries(changes) => changes
                .iter()
                .map(QueryCommand::needs)
                .fold(FormatLevel::IDENTITY, FormatLevel::max),
            MigrationStep::Fence { .. } | MigrationStep::Pause | MigrationStep::AwaitBackup => {
                FormatLevel::STAGED_SWITCH
            }
        }
    }
}

impl NodeSpec {
    /// Where a copy is from. `None` for any other node: an agent that adopts a copy gives it an ID.
    pub fn origin(&self) -> Option<&str> {
        self.meta
            .get(ORIGIN_KEY)
            .filter(|_| self.id.is_none())
            .map(String::as_str)
    }
}

impl CatalogCommand {
    /// The node that it changes.
    pub fn node(&self) -> &NodeName {
        match self {
            CatalogCommand::Register { node, .. } => &node.name,
            CatalogCommand::DeregisterNode { node, .. }
            | CatalogCommand::DeregisterService { node, .. }
            | CatalogCommand::DeregisterCheck { node, .. } => node,
        }
    }
}

impl Command {
    /// Whether it changes what Consul decides about during a migration.
    pub fn is_consuls(&self) -> bool {
        match self {
            Command::Kv(command) => *command != super::KvCommand::ReapTombstones,
            Command::Fenced { .. }
            | Command::Sequence { .. }
            | Command::Session(_)
            | Command::Query(_) => true,
            Command::Acl(command) => !matches!(
                command,
                AclCommand::Initialize(_) | AclCommand::DeleteExpired
            ),
            Command::Txn(ops) => ops
                .iter()
                .any(|op| matches!(op, TxnOp::Kv(_) | TxnOp::DestroySession { .. })),
            Command::Restore(command) => matches!(command, super::RestoreCommand::Commit { .. }),
            _ => false,
        }
    }
}

impl State {
    /// The running or finished migration.
    pub fn migration(&self) -> Option<&Arc<Migration>> {
        self.migration.as_ref()
    }

    /// Whether Consul decides about keys, sessions, ACLs and prepared queries.
    pub fn is_following(&self) -> bool {
        self.migration
            .as_ref()
            .is_some_and(|migration| migration.is_following())
    }

    /// Whether the next restore takes the place of a Consul cluster that is lost.
    pub fn awaits_backup(&self) -> bool {
        let stage = self.migration.as_ref().and_then(|it| it.stage());
        stage == Some(SwitchStage::AwaitingBackup)
    }

    /// Whether the catalog has this node, and not as a copy.
    pub fn owns_node(&self, name: &str) -> bool {
        self.nodes
            .get(name)
            .is_some_and(|node| node.spec.origin().is_none())
    }

    pub(super) fn migrate(
        &mut self,
        log: Index,
        at: AppliedAt,
        command: &MigrationCommand,
        touched: &mut Touched,
    ) -> Result<(), String> {
        use MigrationPhase::{Finishing, Following, Lifting, Switched, Switching};
        if let MigrationStep::Start(source, has_acls) = &command.step {
            return self.start_migration(source, *has_acls, touched);
        }
        let mut next = self.migration.clone().ok_or("no migration was started")?;
        let before = (next.phase, next.stage());

        let phase = match (&command.step, next.phase) {
            (MigrationStep::Abort, Finishing | Switched) => {
                return Err("the switch is done: go back with 'muster snapshot save -format=consul' (docs/operate/migrate.md)".to_owned());
            }
            (MigrationStep::Abort, phase) => {
                Arc::make_mut(&mut next).is_aborted = true;
                if phase == Switching { Lifting } else { phase }
            }
            _ if command.epoch != next.epoch => {
                return Err("the migration has entered another phase meanwhile".to_owned());
            }
            (MigrationStep::CopyAcls(rows, deleted), phase @ (Following | Lifting)) => {
                let copied = &mut Arc::make_mut(&mut next).copied;
                copied.extend(rows.iter().map(AclRow::id));
                deleted.iter().for_each(|id| _ = copied.remove(id));
                Arc::make_mut(&mut self.acl).copy_rows(at.index, rows, deleted, touched);
                phase
            }
            (MigrationStep::CopyQueries(changes), Following | Switching | Lifting) => {
                return changes.iter().try_for_each(|change| {
                    queries::apply(self, at.index, change, touched)
                        .settled()
                        .map(drop)
                });
            }
            (MigrationStep::Mirror(changes), Following | Switching | Lifting | Finishing) => {
                for change in changes {
                    if !self.owns_node(change.node().as_str()) {
                        catalog::apply(self, at, change, touched).settled()?;
                    }
                }
                return Ok(());
            }
            (MigrationStep::Freeze(is_forced), Following) if !next.is_aborted => {
                Arc::make_mut(&mut next).begin_switch(SwitchStage::Undivided, *is_forced);
                Switching
            }
            (
                MigrationStep::Fence {
                    is_forced,
                    is_federated,
                },
                Following,
            ) if !next.is_aborted => {
                let next = Arc::make_mut(&mut next);
                next.begin_switch(SwitchStage::Fencing, *is_forced);
                next.optional.is_federated = *is_federated;
                Switching
            }
            (MigrationStep::Pause, Switching) if next.stage() == Some(SwitchStage::Fencing) => {
                Arc::make_mut(&mut next).optional.stage = SwitchStage::Paused;
                Switching
            }
            (MigrationStep::AwaitBackup, Following | Switching | Lifting) => {
                Arc::make_mut(&mut next).begin_switch(SwitchStage::AwaitingBackup, true);
                Switching
            }
            (MigrationStep::Lift(why), Switching) => {
                Arc::make_mut(&mut next).failure.clone_from(why);
                Lifting
            }
            (MigrationStep::Follow, Lifting) => {
                self.restoring = None;
                Following
            }
            (MigrationStep::Activate(restore), Switching) => {
                self.activate(log, at, *restore, &next, touched)?;
                let source = MigrationSource {
                    addresses: next.source.addresses.clone(),
                    ..MigrationSource::default()
                };
                next = Arc::new(Migration {
                    source,
                    epoch: next.epoch,
                    optional: MigrationFields {
                        is_federated: next.optional.is_federated,
                        ..MigrationFields::default()
                    },
                    ..Migration::default()
                });
                Finishing
            }
            (MigrationStep::Finish, Finishing) => Switched,
            _ => {
                return Err(
                    "the migration was aborted: 'muster migrate start' resumes it".to_owned(),
                );
            }
        };

        let changed = Arc::make_mut(&mut next);
        changed.phase = phase;
        if (phase, changed.stage()) != before {
            changed.epoch += 1;
        }
        self.migration = Some(next);
        touched.add(Topic::Table(Table::Migration));
        Ok(())
    }

    /// Completes a takeover with the staged `restore`.
    pub(super) fn take_over_from_backup(
        &mut self,
        log: Index,
        at: AppliedAt,
        restore: u128,
        touched: &mut Touched,
    ) -> Result<(), String> {
        let command = MigrationCommand {
            epoch: self.migration.as_ref().map_or(0, |it| it.epoch),
            step: MigrationStep::Activate(restore),
        };
        self.migrate(log, at, &command, touched)
    }

    /// Fails unless a migration can be started, or its source replaced.
    pub fn check_migration_start(&self) -> Result<(), String> {
        let (keys, sessions, queries) = (
            self.kv.len(),
            self.sessions.len(),
            self.queries.iter().count(),
        );

        match self.migration.as_deref() {
            Some(running) if running.is_following() => Ok(()),
            Some(_) => Err("this cluster has already switched".to_owned()),
            None if keys + sessions + queries > 0 => Err(format!(
                "the switch would delete this cluster's {keys} keys, {sessions} sessions and {queries} prepared queries: use a new cluster"
            )),
            None => Ok(()),
        }
    }

    fn start_migration(
        &mut self,
        source: &MigrationSource,
        has_acls: bool,
        touched: &mut Touched,
    ) -> Result<(), String> {
        self.check_migration_start()?;

        let running = self.migration.as_deref().cloned().unwrap_or_default();
        self.migration = Some(Arc::new(Migration {
            source: source.clone(),
            has_acls,
            is_aborted: false,
            ..running
        }));
        // Blocking queries must move to Consul.
        touched.add_everything();
        Ok(())
    }

    /// The catalog stays: it is current, and the staged one has only copies of the hosts that have moved.
    fn activate(
        &mut self,
        log: Index,
        at: AppliedAt,
        restore: u128,
        migration: &Migration,
        touched: &mut Touched,
    ) -> Result<(), String> {
        let State {
            kv,
            sessions,
            timers,
            mut queries,
            mut acl,
            ..
        } = self.take_staged(restore)?;

        let is_backup = migration.stage() == Some(SwitchStage::AwaitingBackup);
        if is_backup {
            // The copies are newer than the backup, which could bring back a revoked token.
            acl = self.acls_with_logins_of(&acl, at.index)?;
            queries = self.queries.clone();
        } else {
            Arc::make_mut(&mut acl).keep_own_rows(&self.acl, &migration.copied);
        }

        let merged = State {
            kv,
            sessions,
            timers,
            queries,
            acl,
            ..self.clone()
        };
        // Consul's locks are current, so nothing is rolled back.
        self.replace(
            log,
            at.at,
            RestoreRequest {
                id: restore,
                author: None,
            },
            merged,
            ReplacementKind::Verbatim,
            touched,
        )
        .settled()?;
        let at = AppliedAt {
            index: self.restored_at(),
            ..at
        };
        let is_homeless = |name: &NodeName| {
            self.nodes
                .get(name.as_str())
                .is_none_or(|node| node.spec.name != *name)
        };
        let homeless: Vec<_> = self
            .sessions
            .iter()
            // A backup's locks may have had other holders since.
            .filter(|session| is_backup || is_homeless(&session.spec.node))
            .map(|session| session.id)
            .collect();
        sessions::end_all(
            self,
            at,
            homeless,
            &super::journal::SessionEnd::Migration,
            touched,
        );
        Ok(())
    }

    /// This state's ACLs with the auth methods and binding rules of `backup`, of which it has no copies.
    fn acls_with_logins_of(
        &self,
        backup: &AclTables,
        index: Index,
    ) -> Result<Arc<AclTables>, String> {
        let is_of_logins = |row: &AuthRow| !matches!(row, AuthRow::Acl(..));
        let logins = Vec::from_iter(backup.rows().filter(is_of_logins));
        if logins.is_empty() || !self.acl.is_initialized() {
            return Ok(self.acl.clone());
        }

        let rows = self
            .acl
            .rows()
            .filter(|row| !is_of_logins(row))
            .chain(logins);
        AclTables::from_rows(rows.collect(), self.acl.bootstrap_index(), index).map(Arc::new)
    }
}
