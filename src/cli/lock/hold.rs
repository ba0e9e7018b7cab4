//! The state machine of a held lock: when to renew the session, how long the lease is valid, and when to terminate the
//! command.
//!
//! A session lives at least one TTL after the server processed its last renewal, which is no earlier than the renewal
//! was sent. So the holder counts from the *send* time. Whatever happens to responses, the network or the holder's
//! scheduling, nobody else gets the lock before that TTL elapses, and by then the command is dead. (Gray and Cheriton,
//! "Leases", SOSP 1989; Chubby's "jeopardy".)
//!
//! A session bound to its node's health may end sooner, when gossip declares the node failed. The lock-delay then
//! separates the holders, so a session is bound only if the lock-delay is at least the TTL.

use muster_client::lock::terms::{HoldTerms, RETRY};
use muster_model::Instant;
use rustix::process::Signal;

/// Inputs of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HolderEvent {
    /// The renewal sent at this time succeeded.
    Renewed(Instant),
    /// The renewal failed, with an unknown outcome.
    NotRenewed,
    /// The session no longer exists.
    SessionGone,
    /// A read confirmed that we hold the lock.
    StillOurs,
    /// A read showed that we do not hold the lock.
    NotOurs(String),
    /// Reading the lock failed.
    NotSeen(String),
    /// The guard process has exited.
    Unguarded,
    /// The user asked to terminate the command with this signal.
    Interrupted(Signal),
}

/// Outputs of the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HolderAction {
    /// Renew the session.
    Renew,
    /// Read the lock's current holder.
    Observe,
    /// Send the command this signal.
    End(Signal),
    /// Send the command SIGKILL.
    Kill,
}

/// Why the command is being terminated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EndCause {
    /// The user requested it.
    Interrupted,
    /// The lock is lost, or may be, for this reason.
    Lost(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum HoldStage {
    Holding,
    Ending {
        cause: EndCause,
        signal: Option<Signal>,
        kill_at: Option<Instant>,
    },
}

#[derive(Debug, Clone)]
pub(super) struct LockHold {
    terms: HoldTerms,
    /// When the last successful renewal was sent.
    asked: Instant,
    /// `None` while a renewal is in flight, and once the session is known to be gone.
    renew_at: Option<Instant>,
    /// `None` while a read is in flight, and once the command is being terminated.
    observe_at: Option<Instant>,
    failures: u64,
    stage: HoldStage,
    /// Whether the command was sent SIGTERM, or is about to be.
    has_had_sigterm: bool,
}

impl LockHold {
    /// A newly acquired lock, whose session's last renewal was sent at `asked`.
    pub(super) fn new(terms: HoldTerms, asked: Instant) -> LockHold {
        let (renew_at, observe_at) = (Some(asked + terms.renewal()), Some(asked));
        LockHold {
            terms,
            asked,
            renew_at,
            observe_at,
            failures: 0,
            stage: HoldStage::Holding,
            has_had_sigterm: false,
        }
    }

    /// When the command must be terminated unless a renewal succeeds. The guard enforces this too.
    pub(super) fn lapse(&self) -> Instant {
        self.terms.lapse(self.asked)
    }

    /// Why the command is being terminated, if it is.
    pub(super) fn cause(&self) -> Option<&EndCause> {
        match &self.stage {
            HoldStage::Holding => None,
            HoldStage::Ending { cause, .. } => Some(cause),
        }
    }

    /// Handles an event received at `now`.
    pub(super) fn handle(&mut self, event: HolderEvent, now: Instant) {
        match event {
            HolderEvent::Renewed(asked) => {
                self.asked = self.asked.max(asked);
                self.renew_at = Some(asked + self.terms.renewal());
            }
            HolderEvent::NotRenewed => self.renew_at = Some(now + RETRY.min(self.terms.renewal())),
            HolderEvent::SessionGone => {
                self.lose("the session has expired or was destroyed".to_owned())
            }
            HolderEvent::StillOurs => {
                self.failures = 0;
                self.observe_at = Some(now);
            }
            HolderEvent::NotOurs(whose) => self.lose(whose),
            HolderEvent::NotSeen(why) => {
                self.failures += 1;
                self.observe_at = Some(now + RETRY);
                if self.failures > self.terms.monitor_retry {
                    self.lose(format!("cannot verify that it is still held: {why}"));
                }
            }
            HolderEvent::Unguarded => self.lose("the process that guards it has ended".to_owned()),
            HolderEvent::Interrupted(signal) => self.end(EndCause::Interrupted, signal),
        }
    }

    /// A loss is often reported twice, by the read and by the next renewal. Send only one SIGTERM: many programs treat
    /// a second one as an order to exit without cleanup.
    fn lose(&mut self, why: String) {
        if self.has_had_sigterm {
            self.observe_at = None;
        } else {
            self.end(EndCause::Lost(why), Signal::TERM);
        }
    }

    /// The first cause and its grace period win. Later signals from the user are still forwarded.
    fn end(&mut self, cause: EndCause, signal: Signal) {
        self.observe_at = None;
        self.has_had_sigterm |= signal == Signal::TERM;
        match &mut self.stage {
            HoldStage::Holding => {
                self.stage = HoldStage::Ending {
                    cause,
                    signal: Some(signal),
                    kill_at: None,
                }
            }
            HoldStage::Ending {
                signal: pending, ..
            } => *pending = Some(signal),
        }
    }

    /// The next action due at `now`; call it until it returns `None`. Lease expiry comes first, for a holder that was
    /// paused.
    pub(super) fn next(&mut self, now: Instant) -> Option<HolderAction> {
        if self.stage == HoldStage::Holding && now >= self.lapse() {
            let silent = now.since(self.asked).as_secs();
            self.lose(format!("the session was not renewed for {silent} s"));
        }
        if let HoldStage::Ending {
            signal, kill_at, ..
        } = &mut self.stage
        {
            if let Some(signal) = signal.take() {
                kill_at.get_or_insert(now + self.terms.grace());
                return Some(HolderAction::End(signal));
            }
            if kill_at.is_some_and(|at| now >= at) {
                // Repeat until the group is gone, to catch processes forked in the meantime.
                *kill_at = Some(now + RETRY);
                return Some(HolderAction::Kill);
            }
        }
        if self.renew_at.is_some_and(|at| now >= at) {
            self.renew_at = None;
            return Some(HolderAction::Renew);
        }
        if self.observe_at.is_some_and(|at| now >= at) {
            self.observe_at = None;
            return Some(HolderAction::Observe);
        }
        None
    }

    /// When [`LockHold::next`] will next return an action, absent new events.
    pub(super) fn deadline(&self) -> Instant {
        let of_stage = match &self.stage {
            HoldStage::Holding => Some(self.lapse()),
            HoldStage::Ending {
                signal: Some(_), ..
            } => Some(Instant::ZERO),
            HoldStage::Ending {
                signal: None,
                kill_at,
                ..
            } => *kill_at,
        };
        let all = [of_stage, self.renew_at, self.observe_at];
        all.into_iter()
            .flatten()
            .min()
            .expect("a command that is held can lapse, one that is ended can be killed")
    }
}

#[cfg(test)]
mod tests;
