//! Proposing commands.

use super::entry_checksum::checksum_of;
use super::errors::ProposeError;
use super::handle::{Raft, hint};
use super::log_disk::DiskSpace;
use super::meters::MeteredCommand;
use super::setup::PROPOSALS;
use super::types::{ProposalResponder, Types};
use muster_model::memory::MemoryOwner;
use muster_model::simulation::{if_planted, is_planted, takes_rare_turn};
use muster_model::{AclId, FormatLevel, Index, Instant, codec};
use muster_rpc::{FRAME_BYTES, MAX_REPLY_BYTES};
use muster_runtime::{Elapsed, Runtime, sleep, timeout};
use muster_state::acl::AclCommand;
use muster_state::{Command, Condition, KvCommand, Reply, Stamped};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::ClientWriteResult;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// The timeout of a proposal. A partitioned leader learns the outcome only when it reconnects.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long a leader with a quorum may neither commit nor deliver anything.
const MAX_STALL: Duration = Duration::from_secs(7);

/// What the RPCs that carry an entry add to its command.
const ENTRY_OVERHEAD: usize = 64 << 10;
/// The largest command that fits one frame, which every release can receive.
const MAX_FRAMED_COMMAND_BYTES: u64 = (FRAME_BYTES - ENTRY_OVERHEAD) as u64;
/// The largest that a server can fetch to repair its log.
const MAX_COMMAND_BYTES: u64 = (MAX_REPLY_BYTES - ENTRY_OVERHEAD) as u64;

/// Followers can commit without the leader's disk, so what waits for that disk needs a bound of its own.
const MAX_UNSYNCED_BYTES: u64 = 16 << 20;
/// On a small machine it is a quarter of Raft's share of memory, but still several writes for each sync.
const MIN_UNSYNCED_BYTES: u64 = 2 << 20;
const UNSYNCED_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a proposal waits at that bound.
const MAX_UNSYNCED_WAIT: Duration = Duration::from_secs(3);

impl<R: Runtime> Raft<R> {
    /// Proposes a command, stamped with this server's wall clock, and waits until it is applied here. Returns its index
    /// and the state machine's reply. At most [`PROPOSALS`] are in flight.
    ///
    /// If the future is dropped, the command may still take effect.
    pub async fn propose(&self, command: Command) -> Result<(Index, Reply), ProposeError> {
        let (index, reply) = self.propose_holding(command, None, None, None).await?;
        Ok((index, reply.listed()))
    }

    /// The same, and keeps `reservation` until the entry is applied or discarded, even if the future is dropped. The
    /// trees that a transaction reads are not listed. With a `term`, it is refused in any later one.
    pub async fn propose_holding(
        &self,
        command: Command,
        author: Option<AclId>,
        term: Option<u64>,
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
        let bytes = codec::encoded_length(&command);
        self.is_replicable(bytes)?;
        if self.is_too_large_for_disk(bytes) {
            return Err(ProposeError::NoSpace);
        }
        // The probe of the followers' disks must pass.
        if self.is_disk_behind() && !matches!(command, Command::Kv(KvCommand::ReapTombstones)) {
            Box::pin(self.await_own_disk()).await?;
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
        if term.is_some_and(|term| self.0.prover.has_left(term)) {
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
        let _under_way = ProposalInFlight::begin(&self.0.under_way, bytes);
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

    /// Whether an entry without effect commits, on the terms of an ordinary command.
    pub async fn is_committing(&self) -> bool {
        if self.space() == DiskSpace::Short {
            self.offer_place("the disk is full");
            return false;
        }

        // Reaping is harmless at any time.
        let probe = Command::Kv(KvCommand::ReapTombstones);
        self.await_own_disk().await.is_ok() && self.propose(probe).await.is_ok()
    }

    /// Waits `time` for `proposal`, and longer while this leader has a quorum and sees progress: it commits entries, or
    /// a quorum receives them. On a narrow link the entry may be queued behind large ones. So may a read, which needs a
    /// new leader's first entry.
    pub async fn commit_timeout<F: Future>(
        &self,
        time: Duration,
        proposal: F,
    ) -> Result<F::Output, Elapsed> {
        let mut proposal = pin!(proposal);
        let mut wait = time;
        let mut applied = *self.0.published.applied().borrow();
        let mut progressed = R::now();

        loop {
            if let Ok(outcome) = timeout::<R, _>(wait, &mut proposal).await {
                return Ok(outcome);
            }

            let now = R::now();
            let applied_before =
                std::mem::replace(&mut applied, *self.0.published.applied().borrow());
            if applied > applied_before {
                progressed = now;
            }
            progressed = progressed.max(self.quorum_received().unwrap_or(progressed));

            if !self.leads_quorum() || now.since(progressed) >= MAX_STALL {
                return Err(Elapsed);
            }
            wait = MAX_STALL / 7;
        }
    }

    /// When the followers that the next commit waits for have last received a chunk. One that refuses its entries
    /// receives the same ones over and over, which is no progress.
    fn quorum_received(&self) -> Option<Instant> {
        let servers = self.configuration().servers;
        let followers = self.followers();
        let contacts = self.0.contacts.of(self.leadership().term, R::boot_time());

        let receivers = servers.iter().filter(|(id, _)| !contacts.is_refusing(**id));
        let received = receivers.filter_map(|(id, configured)| {
            Some((
                *id,
                (self.0.chunk_acknowledged)(*id, configured.server.addr)?,
            ))
        });
        followers.quorum_received(&received.collect())
    }

    /// The size of the pending proposals, or of the entries that are being sent if that is more.
    pub(super) fn bytes_in_flight(&self) -> usize {
        let proposed = self.0.under_way.load(Ordering::Acquire) as usize;
        proposed.max(self.0.contacts.bytes_in_transit())
    }

    pub(super) fn leads_quorum(&self) -> bool {
        self.leadership().is_us() && !*self.0.cut_off.borrow()
    }

    /// Refuses a command of `bytes` that another server could not receive.
    fn is_replicable(&self, bytes: u64) -> Result<(), ProposeError> {
        if bytes <= MAX_FRAMED_COMMAND_BYTES || self.configuration().servers.len() <= 1 {
            return Ok(());
        }

        let awaits_upgrade = self.view().state.format() < FormatLevel::LARGE_ENTRIES;
        let max_bytes = if awaits_upgrade {
            MAX_FRAMED_COMMAND_BYTES
        } else {
            MAX_COMMAND_BYTES
        };
        if bytes <= max_bytes {
            return Ok(());
        }
        Err(ProposeError::TooLarge {
            bytes,
            max_bytes,
            awaits_upgrade,
        })
    }

    /// Whether entries of this size need more than the preallocated space, and the disk lacks that.
    pub(super) fn is_too_large_for_disk(&self, bytes: u64) -> bool {
        bytes > MAX_FRAMED_COMMAND_BYTES && !self.0.space.can_grow_by(bytes)
    }

    /// The bytes of the log that wait in memory for the disk.
    pub fn unsynced_bytes(&self) -> u64 {
        self.0.space.unsynced_bytes()
    }

    fn is_disk_behind(&self) -> bool {
        let bytes = self.unsynced_bytes();
        let allowed = || R::ledger().share(MemoryOwner::Raft) as u64 / 4;
        bytes > MIN_UNSYNCED_BYTES && bytes > MAX_UNSYNCED_BYTES.min(allowed())
    }

    async fn await_own_disk(&self) -> Result<(), ProposeError> {
        let draining = async {
            while self.is_disk_behind() && self.leads_quorum() {
                sleep::<R>(UNSYNCED_POLL_INTERVAL).await;
            }
        };
        let drained = timeout::<R, _>(MAX_UNSYNCED_WAIT, draining).await;
        drained.map_err(|_| ProposeError::DiskStalled)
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
    fn begin(all: &AtomicU64, bytes: u64) -> ProposalInFlight<'_> {
        all.fetch_add(bytes, Ordering::AcqRel);
        ProposalInFlight { all, bytes }
    }
}

impl Drop for ProposalInFlight<'_> {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

fn only_deletes(command: &Command) -> bool {
    if_planted!("plain-deletes-only" => return matches!(command, Command::Kv(_)) && command.only_deletes_keys());

    command.only_deletes_keys() || matches!(command, Command::Acl(AclCommand::DeleteToken(_)))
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
