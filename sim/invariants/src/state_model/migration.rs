//! The model of a live migration. Until the switch the old cluster has the keys and sessions, and this one has copies
//! of its other rows.

use super::{Expected, StateModel};
use muster_model::Index;
use muster_state::journal::JournalEvent;
use muster_state::migration::MigrationStep;
use muster_state::{Command, KvCommand, RestoreCommand, State};
use sim_record::trace::digest;

/// Which cluster decides about keys and sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum KeyOwner {
    #[default]
    ThisCluster,
    OldCluster,
    /// The old cluster is lost, and the next restore takes its place.
    Backup,
}

impl StateModel {
    /// Applies a step that the servers have accepted.
    pub(super) fn migrate(&mut self, log: Index, step: &MigrationStep) {
        let index = self.index_of(log);
        self.adopts_acls = true;
        self.own.follow_migration(step);

        match step {
            MigrationStep::Start(..) if self.key_owner == KeyOwner::Backup => {}
            MigrationStep::Start(..) | MigrationStep::Abort | MigrationStep::Lift(_) => {
                self.key_owner = KeyOwner::OldCluster;
            }
            MigrationStep::AwaitBackup => self.key_owner = KeyOwner::Backup,
            MigrationStep::Follow => self.restores.forget_staged(),
            MigrationStep::Activate(restore) => _ = self.activate(log, *restore),
            MigrationStep::CopyQueries(changes) => {
                for change in changes {
                    self.change_query(index, change);
                }
            }
            MigrationStep::Mirror(changes) => {
                for change in changes {
                    let node = self.catalog.node(change.node().as_str());
                    if node.is_none_or(|it| it.node.origin().is_some()) {
                        self.change_catalog(index, change);
                    }
                }
            }
            MigrationStep::CopyAcls(..)
            | MigrationStep::Freeze(_)
            | MigrationStep::Fence { .. }
            | MigrationStep::Pause
            | MigrationStep::Finish => {}
        }
    }

    /// The reply to a command that a running migration treats in its own way.
    pub(super) fn intercept(&mut self, log: Index, command: &Command) -> Option<Expected> {
        match (self.key_owner, command) {
            (KeyOwner::ThisCluster, _) | (_, Command::Kv(KvCommand::ReapTombstones)) => None,
            (KeyOwner::Backup, Command::Restore(RestoreCommand::Commit { restore })) => {
                Some(self.activate(log, *restore))
            }
            (
                _,
                Command::Kv(_)
                | Command::Fenced { .. }
                | Command::Sequence { .. }
                | Command::Session(_)
                | Command::Restore(RestoreCommand::Commit { .. }),
            ) => Some(Expected::Refused),
            _ => None,
        }
    }

    /// Takes the keys, sessions and queries of the staged archive. The catalog stays.
    fn activate(&mut self, log: Index, restore: u128) -> Expected {
        let Some(bytes) = self.restores.take_staged(restore) else {
            return Expected::Refused;
        };
        let Ok(archive) = State::decode(&bytes) else {
            return Expected::Refused;
        };
        let is_backup = self.key_owner == KeyOwner::Backup;

        let staged = StateModel::of(&archive);
        self.rows = staged.rows;
        self.sessions = staged.sessions;
        self.delayed = staged.delayed;
        self.timers = staged.timers;
        let mut last_change = archive.kv().marks_of_key(b"").index;
        last_change = last_change.max(archive.sessions().marks().index);

        // The copies are newer than a backup.
        if !is_backup {
            self.queries = staged.queries;
            last_change = last_change.max(archive.queries().index());
            last_change = last_change.max(archive.acl().index());
        }

        let at = self.index_of(log).max(last_change + 1);
        self.restores.complete(restore, log, at, false);
        self.key_owner = KeyOwner::ThisCluster;
        self.own.finish_switch();
        self.note(at, &JournalEvent::Restored);

        // A backup's locks may have had other holders since.
        for (id, session) in self.sessions.clone() {
            let node = self.catalog.node(session.spec.node.as_str());
            if is_backup || node.is_none_or(|it| it.node.name != session.spec.node) {
                self.end(at, id);
            }
        }

        self.touched.clear();
        self.replaced = Some((at, digest(&bytes)));
        Expected::Took(true)
    }
}
