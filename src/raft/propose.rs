//! Proposing commands.

use super::entry_checksum::checksum_of;
use super::errors::ProposeError;
use super::handle::{Raft, hint};
use super::log_disk::DiskSpace;
use super::meters::MeteredCommand;
use super::setup::PROPOSALS;
use super::types::{ProposalResponder, Types};
use muster_model::simulation::{is_planted, takes_rare_turn};
use muster_model::{AclId, FormatLevel, Index, codec};
use muster_rpc::{FRAME_BYTES, transfer_time};
use muster_runtime::{Elapsed, Runtime, timeout};
use muster_state::acl::AclCommand;
use muster_state::{Command, Condition, KvCommand, Reply, Stamped, TxnOp};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::ClientWriteResult;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// The timeout of a proposal. A partitioned leader learns the outcome only when it reconnects.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long a leader with a quorum may commit nothing, besides the transfer time of the entries in flight.
const MAX_STALL: Duration = Duration::from_secs(7);

impl<R: Runtime> Raft<R> {
    /// Proposes a command, stamped with this server's wall clock, and waits until it is applied here. Returns its index
    /// and the state machine's reply. At most [`PROPOSALS`] are in flight.
    ///
    /// If the future is dropped, the command may still take effect.
    pub async fn propose(&self, command: Command) -> Result<(Index, Reply), ProposeError> {
        self.propose_holding(command, None, None).await
    }

    /// The same, and keeps `reservation` until the entry is applied or discarded, even if the future is dropped.
    #[doc(hidden)]
    pub async fn propose_holding(
        &self,
        command: Command,
        author: Option<AclId>,
        reservation: Option<Arc<dyn Send + Sync>>,
    ) -> Result<(Index, Reply), ProposeError> {
        // Deletes are accepted as long as any space is left, because that is how an operator frees some.
        if self.space() == DiskSpace::Short
            && (self.0.space.is_exhausted() || !only_deletes(&command))
        {
            self.offer_place("the disk is full");
            return Err(ProposeError::NoSpace);
        }
        // The caller that raises the level has checked all servers.
        if !matches!(command, Command::RaiseFormat(_)) {
            self.is_read_by_all(command.needs())?;
        }
        if takes_rare_turn("unsettled-leader", 16)
            || self.leadership().is_us() && !self.hears_quorum()
        {
            return Err(ProposeError::Unsettled);
        }
        if self.0.proposal_pauses.load(Ordering::Acquire) > 0 && self.leadership().is_us() {
            return Err(ProposeError::Unsettled);
        }
        // The reply would come from the wrong state. A checkpoint is how the quarantine ends.
        if self.is_quarantined()
            && self.leadership().is_us()
            && !matches!(command, Command::Nothing)
        {
            return Err(ProposeError::Unsettled);
        }
        let answers_early = is_planted("early-acknowledgement")
            && matches!(
                command,
                Command::Kv(KvCommand::Put {
                    condition: Condition::Always,
                    ..
                })
            );
        let place = self
            .0
            .proposals
            .clone()
            .try_acquire_owned()
            .map_err(|_| ProposeError::Busy { limit: PROPOSALS })?;
        let _under_way = ProposalInFlight::begin(&self.0.under_way, &command);
        let (kind, began) = (MeteredCommand::of(&command), R::now());

        let mut stamped = Stamped::new(R::wall(), command);
        if self.0.published.format() >= FormatLevel::OPTIONAL_FIELDS {
            stamped.optional.author = author;
            stamped.checksum = Some(checksum_of(&stamped));
        } else if !matches!(stamped.command, Command::Kv(_)) {
            // The leader applies the command in its memory, and followers what the entry's layout holds. Keys have no
            // optional fields, and their values are large.
            stamped.command = codec::as_read_at(FormatLevel::FIRST, stamped.command);
        }

        let (answer, outcome) = oneshot::channel();
        let responder = ProposalResponder::new(answer, place, reservation);
        let in_flight = PROPOSALS - self.0.proposals.available_permits();
        let sent = self.0.batcher.submit(stamped, responder, in_flight).await;
        sent.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))?;
        if answers_early {
            return Ok((self.view().index, Reply::Took(true)));
        }
        match self.commit_timeout(TIMEOUT, outcome).await {
            Ok(Ok(outcome)) => {
                let (log, reply) = settle::<R>(outcome)?;
                self.0.meters.committed(kind, began, R::now());
                // A restore in between can only have raised the index.
                Ok((self.view().state.index_of(log), reply))
            }
            Ok(Err(_)) => Err(ProposeError::Stopped(
                "it stopped before the outcome was known".to_owned(),
            )),
            Err(Elapsed) => Err(ProposeError::Unknown),
        }
    }

    /// Waits `time` for `proposal`, and longer while this leader has a quorum and the log may still be advancing. On a
    /// narrow link the entry may be queued behind large ones. So may a read, which needs a new leader's first entry.
    pub async fn commit_timeout<F: Future>(
        &self,
        time: Duration,
        proposal: F,
    ) -> Result<F::Output, Elapsed> {
        let (mut proposal, mut wait, mut bytes) = (pin!(proposal), time, 0);
        let mut progress = (*self.0.published.applied().borrow(), R::now());
        loop {
            if let Ok(outcome) = timeout::<R, _>(wait, &mut proposal).await {
                return Ok(outcome);
            }
            let (applied, now) = (*self.0.published.applied().borrow(), R::now());
            progress = if applied > progress.0 {
                (applied, now)
            } else {
                progress
            };
            bytes = self.bytes_in_flight().clamp(bytes, FRAME_BYTES);
            if !self.leads_quorum() || now.since(progress.1) >= MAX_STALL + transfer_time(bytes) {
                return Err(Elapsed);
            }
            wait = MAX_STALL / 7;
        }
    }

    /// The size of the pending proposals, or of the entries that are being sent if that is more.
    pub(super) fn bytes_in_flight(&self) -> usize {
        let proposed = self.0.under_way.load(Ordering::Acquire) as usize;
        proposed.max(self.0.contacts.bytes_in_transit())
    }

    pub(super) fn leads_quorum(&self) -> bool {
        self.leadership().is_us() && !*self.0.cut_off.borrow()
    }

    /// Refuses a command that an older server could not apply.
    pub(super) fn is_read_by_all(&self, needed: FormatLevel) -> Result<(), ProposeError> {
        if needed == FormatLevel::FIRST {
            return Ok(());
        }
        let in_force = self.view().state.format();
        if needed <= in_force {
            Ok(())
        } else {
            Err(ProposeError::TooNew { needed, in_force })
        }
    }
}

/// Counts a proposal's bytes while it is in flight, so that the log reserves space for it.
struct ProposalInFlight<'a> {
    all: &'a AtomicU64,
    bytes: u64,
}

impl ProposalInFlight<'_> {
    fn begin<'a>(all: &'a AtomicU64, command: &Command) -> ProposalInFlight<'a> {
        let bytes = match command {
            Command::Kv(change) | Command::Fenced { then: change, .. } => value_bytes(change),
            Command::Txn(ops) => ops
                .iter()
                .map(|op| {
                    if let TxnOp::Kv(change) = op {
                        value_bytes(change)
                    } else {
                        0
                    }
                })
                .sum(),
            // Negligible beside the minimum free space.
            _ => 0,
        };
        all.fetch_add(bytes, Ordering::AcqRel);
        ProposalInFlight { all, bytes }
    }
}

impl Drop for ProposalInFlight<'_> {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

fn value_bytes(change: &KvCommand) -> u64 {
    if let KvCommand::Put { value, .. } = change {
        value.len() as u64
    } else {
        0
    }
}

fn only_deletes(command: &Command) -> bool {
    matches!(
        command,
        Command::Kv(KvCommand::Delete { .. } | KvCommand::DeleteTree { .. })
            | Command::Acl(AclCommand::DeleteToken(_))
    )
}

fn settle<R: Runtime>(
    outcome: ClientWriteResult<Types<R>>,
) -> Result<(Index, Reply), ProposeError> {
    match outcome {
        Ok(done) => Ok((done.log_id.index(), done.data)),
        Err(ClientWriteError::ForwardToLeader(forward)) => Err(match forward.reason {
            ForwardReason::NotLeader => ProposeError::NotLeader {
                leader: hint(&forward),
            },
            ForwardReason::LeadershipTransfer | ForwardReason::LeaseExpired => {
                ProposeError::Unsettled
            }
        }),
        Err(ClientWriteError::LogEntryDiscarded(_)) => Err(ProposeError::Unknown),
        // Only a membership change fails this way.
        Err(
            ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_),
        ) => Err(ProposeError::Unknown),
    }
}
