//! Snapshot restore: replaces the state with one from an archive.
//!
//! The new state goes through the Raft log in pieces, so that every server gets it and the log is not stalled. Each
//! piece is loaded into a staging state, and the last command swaps that in. Indexes stay monotonic: restored rows keep
//! theirs, and this cluster's indexes jump past them. They also jump past those that the archive's cluster may have
//! reached since, which only the clock can bound.

mod health;
mod id;
mod locks;
mod tokens;

pub use id::RestoreOptions;

use super::journal::JournalEvent;
use super::snapshot::Loader;
use super::{AppliedAt, Reply, Stamped, State, identity};
use crate::acl::AclRestoreReport;
use bytes::Bytes;
use muster_model::codec::optional_fields;
use muster_model::simulation::is_planted;
use muster_model::{AclId, FormatLevel, Index, Timestamp, Touched, if_planted, octets};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A restore without progress for this long is abandoned.
pub const STAGING_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Highest index accepted in a restored row, to leave room for future ones.
const HIGHEST: Index = u64::MAX / 4;

/// No cluster keeps up one write in this time. At this pace the clock reaches [`MAX_CLOCK_INDEX`] in 2084.
const NANOS_PER_INDEX: u64 = 40_000;
/// It leaves room below 10^14, beyond which Lua's JSON loses digits.
const MAX_CLOCK_INDEX: Index = 90_000_000_000_000;

const SUPERSEDED: &str = "another restore began meanwhile, or this one was given up";

/// One idempotent step of a restore, which is identified by [an ID](RestoreOptions::id). Returns [`Reply::Took`], or
/// at last [`Reply::Restored`] if there is something to report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Starts a restore, discarding any other in progress.
    Begin {
        /// The restore's ID; never 0.
        restore: u128,
        /// Size of the state in bytes.
        bytes: u64,
    },
    /// The next bytes of the state ([`State::archived`]).
    Piece {
        /// The restore's ID.
        restore: u128,
        /// Byte offset of this piece.
        offset: u64,
        /// The piece's content.
        #[serde(with = "octets")]
        bytes: Bytes,
    },
    /// Installs the staged state, if it is complete.
    Commit {
        /// The restore's ID.
        restore: u128,
    },
    /// Aborts the restore.
    Forget {
        /// The restore's ID.
        restore: u128,
    },
}

/// A restore whose last step is being applied.
#[derive(Debug, Clone, Copy)]
pub(super) struct RestoreRequest {
    pub(super) id: u128,
    /// The accessor of the operator's token.
    pub(super) author: Option<AclId>,
}

/// What a state records about its origin and about past restores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// Offset from log indexes to state indexes. Restored rows may have higher indexes than this cluster's log.
    pub(super) ahead: Index,
    /// The index at which the tables were last restored; 0 if never.
    pub(super) restored_at: Index,
    /// ID of that restore.
    pub(super) last: u128,
    #[serde(default)]
    optional: LineageFields,
}

optional_fields! {
    struct LineageFields {
        /// Whether that restore has renewed the fencing tokens: see [`locks`].
        1 => is_in_place: bool,
        /// Whether the cluster began at format level 5 or later. A restore does not change that.
        2 => has_default_budget: bool,
        /// The index of a new cluster's first restore, or 0. Older fencing tokens are another cluster's.
        3 => min_token_index: Index,
        /// The first of the indexes that only the source of the ACL tables can have had: see [`tokens`].
        4 => skipped_from: Index,
        /// The index after the last of them.
        5 => skipped_to: Index,
    }
}

/// How a state that replaces another treats locks: see [`locks`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplacementKind {
    /// It changes none, as in a migration, or while older servers apply the same entry.
    Verbatim,
    /// A snapshot of Consul in a new cluster. Its holders keep their tokens.
    Import,
    NewCluster,
    InPlace,
}

/// A restore in progress.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct RestoreInProgress {
    pub(super) restore: u128,
    pub(super) bytes: u64,
    /// Timestamp of the last step.
    pub(super) at: Timestamp,
    pub(super) taken: u64,
    loader: Loader,
}

impl RestoreInProgress {
    pub(super) fn new(restore: u128, bytes: u64, at: Timestamp) -> RestoreInProgress {
        RestoreInProgress {
            restore,
            bytes,
            at,
            taken: 0,
            loader: Loader::of_restore(),
        }
    }

    /// The pieces so far, with which a server that installs a Raft snapshot meanwhile can continue.
    pub(super) fn pieces(&self) -> impl Iterator<Item = Bytes> + '_ {
        self.loader.pieces()
    }

    pub(super) fn take(&mut self, at: Timestamp, piece: &Bytes) -> Result<(), String> {
        self.taken += piece.len() as u64;
        if self.taken > self.bytes {
            return Err(format!(
                "it is longer than the {} bytes it was said to have",
                self.bytes
            ));
        }
        self.loader.take(piece).map_err(|e| e.to_string())?;
        self.at = at;
        Ok(())
    }
}

impl State {
    /// The state index of the log entry at `log`.
    pub fn index_of(&self, log: Index) -> Index {
        log.saturating_add(self.lineage.ahead)
    }

    /// Index of the last restore, or 0. Anything derived from the state must be rebuilt when it changes.
    pub fn restored_at(&self) -> Index {
        self.lineage.restored_at
    }

    /// Whether the default of `limits.state_max_bytes` is enforced. An upgrade must not start to refuse writes.
    pub fn has_default_budget(&self) -> bool {
        self.lineage.optional.has_default_budget
    }

    /// Called before the format level rises to `level`. A new cluster raises it before it registers its servers.
    pub(super) fn note_format_of_birth(&mut self, level: FormatLevel) {
        let has_servers = self.services.named("consul").next().is_some();
        if self.format == FormatLevel::FIRST
            && level >= FormatLevel::OPTIONAL_FIELDS
            && !has_servers
        {
            self.lineage.optional.has_default_budget = true;
        }
    }

    /// The restore that has timed out by `now`, for which the leader should propose [`RestoreCommand::Forget`].
    pub fn abandoned_restore(&self, now: Timestamp) -> Option<u128> {
        let on = self.restoring.as_ref()?;
        // A timestamp far in the future came from a wrong clock.
        let idle = now.since(on.at) > STAGING_TIMEOUT || on.at.since(now) > STAGING_TIMEOUT;
        idle.then_some(on.restore)
    }

    pub(super) fn restore(
        &mut self,
        log: Index,
        stamped: &Stamped,
        command: &RestoreCommand,
        touched: &mut Touched,
    ) -> Reply {
        let at = stamped.at;
        match command {
            RestoreCommand::Begin { restore, bytes } => {
                if self.lineage.last != *restore
                    && self
                        .restoring
                        .as_ref()
                        .is_none_or(|on| on.restore != *restore)
                {
                    self.restoring = Some(Box::new(RestoreInProgress::new(*restore, *bytes, at)));
                    let index = self.index_of(log);
                    self.kv.history.make_room(index, *bytes);
                }
                Reply::Took(true)
            }
            RestoreCommand::Piece {
                restore,
                offset,
                bytes,
            } => self.take_piece(at, *restore, *offset, bytes),
            RestoreCommand::Commit { restore } if self.lineage.last == *restore => {
                Reply::Took(true)
            }
            RestoreCommand::Commit { restore } => {
                self.take_staged(*restore)
                    .map_or_else(Reply::Refused, |state| {
                        let kind = self.kind_of_restore(*restore);
                        let request = RestoreRequest {
                            id: *restore,
                            author: stamped.optional.author,
                        };
                        self.replace(log, at, request, state, kind, touched)
                    })
            }
            RestoreCommand::Forget { restore } => Reply::Took(
                self.restoring
                    .take_if(|on| on.restore == *restore)
                    .is_some(),
            ),
        }
    }

    fn kind_of_restore(&self, restore: u128) -> ReplacementKind {
        if self.format < FormatLevel::FENCED_RESTORES {
            ReplacementKind::Verbatim
        } else if locks::may_have_had_locks(self) {
            ReplacementKind::InPlace
        } else if RestoreOptions::of(restore).is_some_and(|it| it.is_import) {
            ReplacementKind::Import
        } else {
            ReplacementKind::NewCluster
        }
    }

    fn has_clocked_restores(&self) -> bool {
        if_planted!("restore-repeats-tokens" => return false);
        self.format >= FormatLevel::CLOCKED_RESTORES
    }

    pub(super) fn take_staged(&mut self, restore: u128) -> Result<State, String> {
        self.restoring
            .take_if(|on| on.restore == restore)
            .ok_or(SUPERSEDED)?
            .loader
            .finish()
            .map_err(|e| e.to_string())
    }

    fn take_piece(&mut self, at: Timestamp, restore: u128, offset: u64, bytes: &Bytes) -> Reply {
        let Some(on) = self.restoring.as_mut().filter(|on| on.restore == restore) else {
            return Reply::Refused(SUPERSEDED.to_owned());
        };
        if offset < on.taken {
            // A retry: the sender missed the first reply.
            return Reply::Took(true);
        }
        let taken = match offset == on.taken {
            true => on.take(at, bytes),
            false => Err(format!(
                "bytes are missing: it goes on at {offset}, {} have come",
                on.taken
            )),
        };
        match taken {
            Ok(()) => Reply::Took(true),
            Err(why) => {
                self.restoring = None;
                Reply::Refused(why)
            }
        }
    }

    /// Sets the lineage, and what the tables derive from it.
    pub(super) fn set_lineage(&mut self, lineage: Lineage) {
        self.timers.reset_at(lineage.restored_at);
        self.kv.rolled_back_at = if lineage.optional.is_in_place {
            lineage.restored_at
        } else {
            0
        };
        self.kv.min_token_index = lineage.optional.min_token_index;
        self.lineage = lineage;
    }

    pub(super) fn replace(
        &mut self,
        log: Index,
        now: Timestamp,
        request: RestoreRequest,
        mut state: State,
        kind: ReplacementKind,
        touched: &mut Touched,
    ) -> Reply {
        let last = state.last_change();
        if last > HIGHEST {
            return Reply::Refused(format!(
                "its last change has index {last}, which leaves no room for more"
            ));
        }

        let is_clocked = self.has_clocked_restores() && kind != ReplacementKind::Verbatim;
        let by_clock = (now.as_unix_nanos() / NANOS_PER_INDEX).min(MAX_CLOCK_INDEX);
        let lowest = if is_clocked { by_clock } else { 0 };
        let at = self.index_of(log).max(last + 1).max(lowest);

        let knows_nodes =
            kind == ReplacementKind::InPlace || health::is_own_past(self, &state, log);
        let renews_tokens = is_clocked || kind == ReplacementKind::InPlace;
        let min_token_index = match kind {
            ReplacementKind::NewCluster if is_clocked => at,
            ReplacementKind::InPlace => self.kv.min_token_index,
            _ => 0,
        };
        let (report, skipped) = match is_clocked {
            true => tokens::carry_over(self, &mut state, request, (at, now)),
            false => Default::default(),
        };
        state.set_lineage(Lineage {
            ahead: at - log,
            restored_at: at,
            last: request.id,
            optional: LineageFields {
                is_in_place: renews_tokens,
                has_default_budget: self.has_default_budget(),
                min_token_index,
                skipped_from: skipped.start,
                skipped_to: skipped.end,
            },
        });

        let applied = AppliedAt {
            index: at,
            at: now,
            format: self.format,
        };
        if matches!(kind, ReplacementKind::NewCluster | ReplacementKind::Import) {
            locks::adopt_rebuilt_nodes(self, &mut state, at, touched);
        }
        if kind == ReplacementKind::InPlace {
            locks::carry_over(self, &mut state, applied, touched);
        }
        if is_clocked && knows_nodes && !is_planted("restore-revives-nodes") {
            health::carry_over(self, &mut state, applied, touched);
        }
        state.kv.history.begin_at(at);

        // The format level describes this cluster's servers, not the restored data.
        state.format = self.format;
        state.cluster = self.cluster;
        // Whoever restores stays logged in, if the archive has their token.
        state.web_logins = self.web_logins.clone();
        state.journal = self.journal.clone();
        state.journal.record(applied, JournalEvent::Restored);
        identity::carry_over(self, &mut state, applied, touched);

        *self = state;
        touched.add_everything();

        let reads_reports = RestoreOptions::of(request.id).is_some();
        if reads_reports && report != AclRestoreReport::default() {
            return Reply::Restored(Box::new(report));
        }
        Reply::Took(true)
    }
}

#[cfg(test)]
mod tests;
