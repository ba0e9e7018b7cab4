//! U10: an agent's lists and forms return within their capacity.
//!
//! They may exceed it until the next sweep, and while the evaluations that hold them run.

use crate::World;
use muster_model::memory::MemoryOwner;
use sim_record::HostId;
use sim_record::judgements::judged;

const ID: &str = "U10-results-within-ledger";
const OWNERS: [MemoryOwner; 2] = [MemoryOwner::Lists, MemoryOwner::Forms];

/// The time for 20 sweeps under pressure.
const MAX_EXCESS_NANOS: u64 = 1_000_000_000;
/// Of a longer time between two polls only this much counts, because a frozen process cannot sweep.
const MAX_GAP_NANOS: u64 = 100_000_000;

/// A time in which an owner has been above its capacity after every poll.
#[derive(Debug, Clone, Copy)]
struct ExcessSpan {
    last_seen: u64,
    nanos: u64,
}

/// The excesses of one process.
#[derive(Debug, Default)]
pub(crate) struct LedgerAudit([Option<ExcessSpan>; OWNERS.len()]);

/// Follows each poll of an agent's task.
pub(crate) fn check(w: &mut World, host_id: HostId) {
    let now = w.now();
    let Some((ledger, audit)) = w.host(host_id).audited_ledger() else {
        return;
    };

    let mut failure = None;
    for (owner, span) in OWNERS.into_iter().zip(&mut audit.0) {
        if ledger.used(owner) == 0 || ledger.excess(owner) == 0 {
            *span = None;
            continue;
        }
        if span.is_none() {
            judged(ID, 1);
        }

        let nanos = span.map_or(0, |it| it.nanos + MAX_GAP_NANOS.min(now - it.last_seen));
        *span = Some(ExcessSpan {
            last_seen: now,
            nanos,
        });
        if nanos > MAX_EXCESS_NANOS {
            *span = None;
            failure = Some(format!(
                "the {} of {host_id} take {} bytes, and have been above their capacity of {} for a second",
                owner.name(),
                ledger.used(owner),
                ledger.capacity(owner)
            ));
        }
    }

    if let Some(message) = failure {
        w.fail(ID, message);
    }
}
