//! Turns the actions of the nemesis into faults.

use super::entries::Entry;
use crate::formats::FaultSpan;
use crate::history::Nanos;
use crate::lanes::printable;

/// The nemesis logs each action twice: when it begins, and with its result.
pub(super) fn note_fault(faults: &mut Vec<FaultSpan>, entry: &Entry<'_>, now: Nanos) {
    let action = entry.word(":f").trim_start_matches(':');
    let has = |words: &[&str]| words.iter().any(|word| action.contains(word));
    let is_open = faults.last().is_some_and(|last| last.to.is_none());
    let after_kill = action == "start"
        && is_open
        && faults
            .last()
            .is_some_and(|last| last.fault.starts_with("kill"));

    if has(&["stop", "heal", "resume", "reset", "restart"]) || after_kill {
        faults
            .iter_mut()
            .rev()
            .take_while(|fault| fault.to.is_none())
            .for_each(|fault| fault.to = Some(now));
        return;
    }

    let fault = printable(format!("{action} {}", entry.value()).trim_end_matches(" nil"));
    match faults.last_mut() {
        Some(last) if is_open && last.fault.starts_with(action) => last.fault = fault,
        _ => faults.push(FaultSpan {
            fault,
            from: now,
            to: None,
        }),
    }
}
