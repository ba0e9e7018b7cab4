//! What a backup records of each command, so that it replays to the same archive without the secrets that archives
//! leave out.

use crate::acl::AclCommand;
use crate::migration::{MigrationCommand, MigrationSource, MigrationStep};
use crate::{AppliedAt, Command, Stamped, State, identity};
use muster_model::simulation::is_planted;
use muster_model::{Index, Timestamp, Touched};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// The record of one command. New variants go at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "one exists at a time, and nearly all are commands"
)]
pub enum BackupStep<'a> {
    /// A command that is replayed as it is.
    Command(Cow<'a, Command>),
    /// A command for a table that archives omit, with what it did to the ACL tokens.
    Withheld(Vec<AclCommand>),
}

impl State {
    /// The record of `stamped`, which is about to be applied to this state.
    ///
    /// A command that replaces the whole state is withheld too. The backup continues with an archive of its result.
    pub fn backup_step<'a>(&self, stamped: &'a Stamped) -> BackupStep<'a> {
        let verbatim = BackupStep::Command(Cow::Borrowed(&stamped.command));
        let nothing = BackupStep::Withheld(Vec::new());

        match &stamped.command {
            Command::Identity(_) if is_planted("backup-without-agent-tokens") => nothing,
            Command::Identity(command) => {
                BackupStep::Withheld(identity::token_changes_of(self, stamped.at, command))
            }
            Command::Restore(_) | Command::WebLogin(_) | Command::Journal(_) => nothing,
            Command::Migration(command) => match &command.step {
                MigrationStep::Start(_, has_acls) => {
                    let redacted = MigrationCommand {
                        epoch: command.epoch,
                        step: MigrationStep::Start(MigrationSource::default(), *has_acls),
                    };
                    BackupStep::Command(Cow::Owned(Command::Migration(Box::new(redacted))))
                }
                _ => verbatim,
            },
            Command::Nothing
            | Command::Kv(_)
            | Command::Catalog(_)
            | Command::Autopilot { .. }
            | Command::Session(_)
            | Command::Expire(_)
            | Command::Fenced { .. }
            | Command::Txn(_)
            | Command::Locate(_)
            | Command::Query(_)
            | Command::Ordered { .. }
            | Command::RaiseFormat(_)
            | Command::Acl(_)
            | Command::Sequence { .. }
            | Command::NameCluster(_) => verbatim,
        }
    }

    /// Applies the record of the command that had `index` and the timestamp `at`.
    pub(super) fn replay(&mut self, index: Index, at: Timestamp, step: BackupStep<'_>) {
        let (command, changes) = match step {
            BackupStep::Command(command) => (command.into_owned(), Vec::new()),
            // Every command also does a little housekeeping.
            BackupStep::Withheld(changes) => (Command::Nothing, changes),
        };

        let stamped = Stamped::new(at, command);
        self.apply(index - self.lineage.ahead, &stamped);

        let applied = AppliedAt {
            index,
            at,
            format: self.format,
        };
        for change in &changes {
            Arc::make_mut(&mut self.acl).apply(applied, change, &mut Touched::default());
        }
    }
}
