//! The leader's timers for session TTLs, key TTLs and lock-delays.
//!
//! Nothing expires early. Time is measured on the leader's monotonic clock from when it saw the timer set or renewed,
//! and restarts after an election or a restore. Stalls do not count, or a frozen leader would expire sessions that
//! clients could not renew (etcd #15247). Due timers wait for a leadership check, and can still be renewed meanwhile.
//! The rest expire in one log entry, and no renewal of them is confirmed until its outcome is known.

mod clock;
#[cfg(test)]
mod tests;

use clock::{ClockWatch, RunningClock};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use muster_model::simulation::{is_at_bound, is_planted, is_planted_every};
use muster_model::{Deadline, Index, Instant, Machine};
use muster_state::sessions::Session;
use muster_state::timers::{Expiry, Span, Timer, since};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Maximum expirations per log entry.
const MAX_BATCH_SIZE: usize = 4_096;
/// Soft limit on the bytes of keys per log entry.
const MAX_KEY_BYTES: usize = 256 * 1_024;
/// Backoff after a failed leadership check or proposal.
const AGAIN: Duration = Duration::from_millis(100);

/// All timers, as a view has them.
pub type TimerRows = OrdMap<Timer, Span>;

/// The timers of one state view.
#[derive(Debug, Clone, Default)]
pub struct TimerSnapshot {
    /// The view's index (`raft::View::index`).
    pub as_of: Index,
    /// [`muster_state::timers::Timers::rows`].
    pub rows: TimerRows,
    /// [`muster_state::State::restored_at`]: all timers restart when it changes.
    pub restored_at: Index,
}

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum ExpiryInput {
    /// A view was published. An older one than was seen is ignored.
    Timers(TimerSnapshot),
    /// A client renews a timer.
    Renew(Timer),
    /// The result of [`ExpiryOutput::Prove`].
    Proof(LeaderProof),
    /// The result of the last [`ExpiryOutput::Expire`]. If it committed, the resulting timers have already been
    /// delivered.
    Proposed(ProposalResult),
}

/// The result of a leadership check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderProof {
    /// This server was the leader at or after the time of the request.
    Leads,
    /// Leadership could not be confirmed.
    Unknown,
}

/// The outcome of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalResult {
    /// It was committed.
    Committed,
    /// It was not committed and never will be.
    Refused,
    /// It may have been committed, or may still be.
    Unknown,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpiryOutput {
    /// Confirm leadership with a quorum.
    Prove,
    /// Propose these expirations as one log entry.
    Expire(Vec<Expiry>),
}

/// The result of a renewal, for the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewalResult {
    /// There is nothing to renew.
    Gone,
    /// The key's TTL was restarted.
    Key,
    /// The session's TTL, if any, was restarted.
    Session(Arc<Session>),
}

/// The outcome of renewing a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The timer was restarted.
    Renewed,
    /// Its expiration has been proposed and the outcome is not known yet.
    Undecided,
    /// There is no such timer.
    NoTimer,
}

/// Scaling of TTLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetimes {
    /// A session's TTL is multiplied by this many thousandths.
    pub session_permille: u32,
}

#[derive(Debug)]
struct RunningTimer {
    span: Span,
    /// On [`RunningClock`]'s time.
    due: Duration,
    /// Its key in the queue: `due`, or an earlier time if it was renewed since.
    queued: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum ExpiryPhase {
    /// Waiting for a timer to be due, at least until this time.
    Idle(Instant),
    /// Waiting for a leadership check.
    Proving,
    /// Waiting for the outcome of this proposal.
    Deciding(Vec<Expiry>),
    /// Retrying the same batch at this time, since it may already be in the log.
    Repeating(Instant, Vec<Expiry>),
}

/// The timers of one term.
#[derive(Debug)]
pub struct ExpiryTimers {
    rules: Lifetimes,
    clock: RunningClock,
    /// The newest view's timers.
    snapshot: TimerSnapshot,
    running: BTreeMap<Timer, RunningTimer>,
    queue: BTreeSet<(Duration, Timer)>,
    /// Timers in the proposed batch whose outcome is unknown.
    doomed: BTreeSet<Timer>,
    phase: ExpiryPhase,
    output: Option<ExpiryOutput>,
}

impl ExpiryTimers {
    /// Creates the state for a new leader. Every timer starts with its full duration.
    pub fn new(rules: Lifetimes, now: Instant) -> ExpiryTimers {
        ExpiryTimers {
            rules,
            clock: RunningClock::new(now),
            snapshot: TimerSnapshot::default(),
            running: BTreeMap::new(),
            queue: BTreeSet::new(),
            doomed: BTreeSet::new(),
            phase: ExpiryPhase::Idle(now),
            output: None,
        }
    }

    /// Applies `snapshot`, then renews `timer`.
    pub fn renew(&mut self, now: Instant, snapshot: TimerSnapshot, timer: &Timer) -> Renewal {
        self.tick(now);
        self.see(snapshot);
        self.restart_timer(timer)
    }

    /// Applies `snapshot`, then returns the minimum time left on `timer`. `None` if there is no such timer.
    pub fn time_left(
        &mut self,
        now: Instant,
        snapshot: TimerSnapshot,
        timer: &Timer,
    ) -> Option<Duration> {
        self.tick(now);
        self.see(snapshot);
        if self.doomed.contains(timer) {
            return Some(Duration::ZERO);
        }
        self.running
            .get(timer)
            .map(|running| self.clock.when(running.due).since(now))
    }

    fn tick(&mut self, now: Instant) {
        let looks = if self.running.is_empty() {
            ClockWatch::None
        } else {
            ClockWatch::Due
        };
        self.clock.tick(now, looks);
    }

    /// How long a timer runs.
    fn length(&self, timer: &Timer, span: Span) -> Duration {
        match timer {
            Timer::Session(_) if is_planted("early-ttl") => {
                span.length * self.rules.session_permille / 1_111
            }
            Timer::Session(_) => span.length.saturating_mul(self.rules.session_permille) / 1_000,
            Timer::Key(_) | Timer::LockDelay(_) => span.length,
        }
    }

    fn restart_timer(&mut self, timer: &Timer) -> Renewal {
        if self.doomed.contains(timer) {
            return Renewal::Undecided;
        }
        let Some(running) = self.running.get(timer) else {
            return Renewal::NoTimer;
        };
        let due = self.clock.time() + self.length(timer, running.span);
        if let Some(running) = self.running.get_mut(timer) {
            // The later deadline is requeued lazily, when the old one comes up.
            running.due = due;
        }
        Renewal::Renewed
    }

    fn see(&mut self, snapshot: TimerSnapshot) {
        if snapshot.as_of < self.snapshot.as_of {
            return;
        }
        let old = std::mem::replace(&mut self.snapshot, snapshot);
        let rows = self.snapshot.rows.clone();
        if old.restored_at != self.snapshot.restored_at {
            // After a restore even identical rows restart: their clients could not renew them while they were gone.
            self.running.clear();
            self.queue.clear();
            self.doomed.clear();
            rows.iter().for_each(|(timer, span)| self.set(timer, *span));
            return;
        }
        for change in old.rows.diff(&rows) {
            match change {
                DiffItem::Add(Timer::Session(_), _)
                    if is_planted("unarmed-ttls") && old.as_of == 0 => {}
                DiffItem::Add(timer @ Timer::LockDelay(_), span)
                    if is_planted("forgotten-lock-delay") && old.as_of == 0 =>
                {
                    self.set(
                        timer,
                        Span {
                            length: Duration::ZERO,
                            ..*span
                        },
                    );
                }
                DiffItem::Add(timer, span)
                | DiffItem::Update {
                    new: (timer, span), ..
                } => self.set(timer, *span),
                DiffItem::Remove(timer, _) => self.drop(timer),
            }
        }
    }

    fn set(&mut self, timer: &Timer, span: Span) {
        self.drop(timer);
        let due = self.clock.time() + self.length(timer, span);
        self.queue.insert((due, timer.clone()));
        self.running.insert(
            timer.clone(),
            RunningTimer {
                span,
                due,
                queued: due,
            },
        );
    }

    fn drop(&mut self, timer: &Timer) {
        self.doomed.remove(timer);
        if let Some(running) = self.running.remove(timer) {
            self.queue.remove(&(running.queued, timer.clone()));
        }
    }

    /// The first timer that is due. Timers renewed since they were queued are requeued on the way.
    fn first_due(&mut self) -> Option<Timer> {
        let time = self.clock.time();
        while let Some((queued, timer)) = self
            .queue
            .first()
            .cloned()
            .filter(|(queued, _)| *queued <= time)
        {
            let running = self.running.get_mut(&timer).expect("what is queued runs");
            if running.due <= time {
                return Some(timer);
            }
            running.queued = running.due;
            self.queue.remove(&(queued, timer.clone()));
            self.queue.insert((running.due, timer));
        }
        None
    }

    /// Collects the due timers for one log entry.
    fn doom(&mut self) -> Vec<Expiry> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while !is_at_bound("expiry-batch", batch.len(), MAX_BATCH_SIZE, 1)
            && bytes < MAX_KEY_BYTES
            && let Some(timer) = self.first_due()
        {
            let running = self.running.remove(&timer).expect("what is due runs");
            self.queue.remove(&(running.queued, timer.clone()));
            let since = since(running.span, self.snapshot.restored_at);
            self.doomed.insert(timer.clone());
            if let Timer::Key(key) = &timer {
                bytes += key.len();
            }
            batch.push(Expiry { timer, since });
        }
        batch
    }

    /// Returns a batch to the front of the queue. Its timers are still due, but renewable again.
    fn spare(&mut self, batch: Vec<Expiry>) {
        for Expiry {
            timer,
            since: measured,
        } in batch
        {
            let stands = self
                .snapshot
                .rows
                .get(&timer)
                .copied()
                .filter(|span| since(*span, self.snapshot.restored_at) == measured);
            if self.doomed.remove(&timer)
                && let Some(span) = stands
            {
                let due = Duration::ZERO;
                self.queue.insert((due, timer.clone()));
                self.running.insert(
                    timer,
                    RunningTimer {
                        span,
                        due,
                        queued: due,
                    },
                );
            }
        }
    }

    fn proven(&mut self, now: Instant, proof: LeaderProof) {
        if self.phase != ExpiryPhase::Proving {
            return;
        }
        self.phase = ExpiryPhase::Idle(now + AGAIN);
        if proof == LeaderProof::Unknown || self.clock.is_settling(now) {
            return;
        }
        let batch = self.doom();
        self.phase = ExpiryPhase::Idle(now);
        if !batch.is_empty() {
            self.phase = ExpiryPhase::Deciding(batch.clone());
            self.output = Some(ExpiryOutput::Expire(batch));
        }
    }

    fn decided(&mut self, now: Instant, fate: ProposalResult) {
        let ExpiryPhase::Deciding(batch) = &mut self.phase else {
            return;
        };
        let batch = std::mem::take(batch);
        match fate {
            ProposalResult::Committed => {
                // Expired timers were already removed by the new view, except those that were reset.
                for expiry in &batch {
                    self.doomed.remove(&expiry.timer);
                }
                self.phase = ExpiryPhase::Idle(now);
            }
            ProposalResult::Refused => {
                if !is_planted_every("expiry-gives-up", 6) {
                    self.spare(batch);
                }
                self.phase = ExpiryPhase::Idle(now + AGAIN);
            }
            ProposalResult::Unknown => self.phase = ExpiryPhase::Repeating(now + AGAIN, batch),
        }
    }
}

impl ExpiryTimers {
    /// Performs whatever is due.
    fn look(&mut self, now: Instant) {
        match &mut self.phase {
            ExpiryPhase::Idle(from) if *from <= now && !self.clock.is_settling(now) => {
                if self.first_due().is_some() {
                    self.phase = ExpiryPhase::Proving;
                    self.output = Some(ExpiryOutput::Prove);
                }
            }
            ExpiryPhase::Repeating(from, batch) if *from <= now => {
                let batch = std::mem::take(batch);
                self.output = Some(ExpiryOutput::Expire(batch.clone()));
                self.phase = ExpiryPhase::Deciding(batch);
            }
            ExpiryPhase::Idle(_)
            | ExpiryPhase::Repeating(..)
            | ExpiryPhase::Proving
            | ExpiryPhase::Deciding(_) => {}
        }
    }
}

impl Machine for ExpiryTimers {
    type Input = ExpiryInput;
    type Output = ExpiryOutput;

    fn handle(&mut self, now: Instant, input: ExpiryInput) {
        assert!(
            self.output.is_none(),
            "outputs are drained before the next input"
        );
        self.tick(now);
        match input {
            ExpiryInput::Timers(snapshot) => self.see(snapshot),
            ExpiryInput::Renew(timer) => drop(self.restart_timer(&timer)),
            ExpiryInput::Proof(proof) => self.proven(now, proof),
            ExpiryInput::Proposed(fate) => self.decided(now, fate),
        }
        self.look(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        assert!(
            self.output.is_none(),
            "outputs are drained before the next input"
        );
        if self.poll_timeout().is_none_or(|deadline| deadline.at > now) {
            return;
        }
        self.tick(now);
        self.look(now);
    }

    fn poll_output(&mut self) -> Option<ExpiryOutput> {
        self.output.take()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let beat = (!self.running.is_empty()).then(|| Deadline {
            at: self.clock.next_beat(),
            reason: "beat",
        });
        let own = match &self.phase {
            ExpiryPhase::Idle(from) => self.queue.first().map(|(due, _)| Deadline {
                at: self.clock.when(*due).max(*from),
                reason: "expiry",
            }),
            ExpiryPhase::Repeating(from, _) => Some(Deadline {
                at: *from,
                reason: "repetition",
            }),
            ExpiryPhase::Proving | ExpiryPhase::Deciding(_) => None,
        };
        [own, beat]
            .into_iter()
            .flatten()
            .min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        assert_eq!(
            self.queue.len(),
            self.running.len(),
            "everything that runs is queued once"
        );
        for (timer, running) in &self.running {
            assert!(
                self.queue.contains(&(running.queued, timer.clone())),
                "{timer:?} is queued where it says"
            );
            assert!(running.queued <= running.due, "{timer:?} is polled in time");
            assert_eq!(
                self.snapshot.rows.get(timer),
                Some(&running.span),
                "{timer:?} is one of the state's"
            );
            assert!(!self.doomed.contains(timer), "{timer:?} runs or is doomed");
        }
        let taken = match &self.phase {
            ExpiryPhase::Idle(_) | ExpiryPhase::Proving => 0,
            ExpiryPhase::Deciding(batch) | ExpiryPhase::Repeating(_, batch) => batch.len(),
        };
        assert!(
            self.doomed.len() <= taken && taken <= MAX_BATCH_SIZE,
            "only a batch whose fate is unknown is doomed"
        );
    }
}
