//! L11: when a session ends while it holds a lock, the lock is not granted during the session's lock-delay, in real
//! time and across leader changes.

use super::Replay;
use super::observed::LockObservations;
use crate::catalog::truth::at_least;
use muster_state::{Command, SessionCommand};
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(seen: &LockObservations, replay: &Replay) -> Option<Violation> {
    replay.orphaned.iter().find_map(|(lost, index, at)| {
        let delay = seen.applied.iter().find_map(|entry| match entry.whole.as_deref()? {
            Command::Session(SessionCommand::Create { id, spec }) if *id == lost.session => Some(spec.lock_delay),
            _ => None,
        })?;
        let (.., taken) = replay.given.iter().find(|(key, given, _)| *key == lost.key && given > index)?;

        judged("L11-lock-delay", 1);
        (*taken < at + at_least(delay.as_nanos() as u64)).then(|| {
            let (key, after) = (lost.key.escape_ascii(), (taken - at) / 1_000_000);
            let message = format!("{key} was taken {after} ms after its holder's session ended, whose lock-delay is {delay:?}");
            Violation { id: "L11-lock-delay", message, at: *taken }
        })
    })
}
