//! Makes a clone stand back while its original answers.
//!
//! Members that know the original reject the clone ([`super::claimants`]), but one that has just started would take
//! whichever it meets first. So an agent that hears of its own name and ID at another address asks there. Of two live
//! processes, the one that started later takes no part in the pool, until the other has left or has long been silent.

use super::frame::SyncFrame;
use super::machine::Gossip;
use super::member::{IdentityConflict, Profile};
use super::sync::StreamPurpose;
use muster_model::Instant;
use std::net::SocketAddr;
use std::time::Duration;

/// How long the original must be silent before its clone may join. It covers a restart.
const ORIGINAL_GRACE: Duration = Duration::from_secs(60);

/// The answer of an original that has left.
pub(super) const HAS_LEFT: &str = "that agent has left the cluster";

/// The head start of the lower address. Without it, two processes that started together would each seem older to the
/// other, by the time that a ping takes.
const TIE_BREAK_MILLIS: u64 = 500;

/// What this agent knows about another process with its name and ID.
#[derive(Debug)]
pub(super) struct CloneCheck {
    started: Instant,
    asked: Option<Instant>,
    /// The original's address and its last answer, while this agent is a clone.
    original: Option<(SocketAddr, Instant)>,
    /// The members that it knew before it stood back. None of them knows its address any more.
    former_members: Vec<SocketAddr>,
}

impl CloneCheck {
    pub fn new(started: Instant) -> CloneCheck {
        CloneCheck {
            started,
            asked: None,
            original: None,
            former_members: Vec::new(),
        }
    }
}

impl Gossip {
    pub(super) fn is_clone(&self) -> bool {
        self.clone_check.original.is_some()
    }

    /// Why this agent stands back, if it does.
    pub(super) fn clone_conflict(&self) -> Option<IdentityConflict> {
        let (holder, _) = self.clone_check.original?;
        Some(IdentityConflict::Cloned {
            name: self.setup.name.clone(),
            holder,
            claimant: self.setup.addr,
        })
    }

    pub(super) fn uptime_millis(&self, now: Instant) -> u64 {
        now.since(self.clone_check.started).as_millis() as u64
    }

    /// Asks whether `twin`, which has our name and ID, is running. Usually it is our own former address.
    pub(super) fn look_for_original(&mut self, now: Instant, twin: &Profile) {
        let pause = self.setup.tuning.probe_interval;
        let is_due = self
            .clone_check
            .asked
            .is_none_or(|asked| now.since(asked) >= pause);

        if is_due {
            self.clone_check.asked = Some(now);
            self.dial(twin.addr, StreamPurpose::AskOriginal { addr: twin.addr });
        }
    }

    pub(super) fn ping_for_original(&self, now: Instant, addr: SocketAddr) -> SyncFrame {
        let uptime = self.uptime_millis(now);
        let min_uptime = if self.is_clone() {
            // An original stays the original when it restarts.
            0
        } else if addr < self.setup.addr {
            uptime.saturating_sub(TIE_BREAK_MILLIS)
        } else {
            uptime + TIE_BREAK_MILLIS
        };

        SyncFrame::PingOriginal {
            to: self.setup.name.clone(),
            addr,
            min_uptime,
        }
    }

    pub(super) fn original_answers(&mut self, now: Instant, addr: SocketAddr) {
        self.clone_check.original = Some((addr, now));
        let conflict = self.clone_conflict().expect("the original is known");

        let known = self
            .table
            .live()
            .iter()
            .map(|id| self.table[*id].profile.addr);
        self.clone_check.former_members.extend(known);

        self.forget_pool(now, &conflict.to_string());
        self.report(now, &conflict.into());
    }

    /// When a clone asks again. An original that leaves keeps answering for only a few probe intervals.
    pub(super) fn recheck_deadline(&self) -> Option<Instant> {
        let asked = self.clone_check.asked.filter(|_| self.is_clone())?;
        Some(asked + self.setup.tuning.probe_interval)
    }

    /// Asks the original again, or stops standing back if it has been silent for long.
    pub(super) fn recheck_original(&mut self, now: Instant) {
        let Some((addr, answered)) = self.clone_check.original else {
            return;
        };

        if now.since(answered) < ORIGINAL_GRACE {
            self.clone_check.asked = Some(now);
            self.dial(addr, StreamPurpose::AskOriginal { addr });
        } else {
            self.succeed_original(now);
        }
    }

    pub(super) fn succeed_original(&mut self, now: Instant) {
        if self.clone_check.original.take().is_some() {
            let members = std::mem::take(&mut self.clone_check.former_members);
            self.remember(now, &members);
        }
    }
}
