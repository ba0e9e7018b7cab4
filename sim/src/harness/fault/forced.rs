//! The faults of the core tier that break Raft's assumptions. Unlike damage, they are never withheld.
//!
//! All of Raft's invariants judge a run up to the first of them. After it, those that compare servers start again in
//! each epoch.

use crate::harness::peers_file;
use crate::harness::run::evaluated_queries;
use muster_model::NodeId;
use sim_record::observation::OnDisk;
use sim_record::{Fault, HostId, RaftAudit, Records};
use sim_world as world;
use std::cell::RefCell;
use std::ops::Range;

thread_local! {
    static FORCED: RefCell<ForcedFaults> = RefCell::default();
}

#[derive(Default)]
struct ForcedFaults {
    files: u64,
    undone: Vec<Range<u64>>,
}

/// How often a server has been given a `peers.json`.
pub(crate) fn files() -> u64 {
    FORCED.with_borrow(|forced| forced.files)
}

/// For each forced revert, the time from the copy to the revert.
pub(crate) fn undone() -> Vec<Range<u64>> {
    FORCED.with_borrow(|forced| forced.undone.clone())
}

/// Whether Raft's assumptions still hold.
pub(crate) fn is_intact() -> bool {
    FORCED.with_borrow(|forced| forced.files == 0 && forced.undone.is_empty())
}

/// The ID of the core tier's server on the host's present disk.
pub(crate) fn node_id(host: HostId) -> NodeId {
    let disk = world::with(|w| w.host(host).disk);
    NodeId::from_u128(u128::from(host.0) << 32 | u128::from(disk))
}

/// Judges the run so far as one history, unless that has been done.
fn end_single_history() {
    if !is_intact() {
        return;
    }

    let copy_of = |process: &Records| {
        let copy = Records::default();
        copy.with(|it| *it = process.with(|record| record.clone()));
        copy
    };
    let audit = world::with(|w| RaftAudit {
        processes: w.raft_audit.processes.iter().map(copy_of).collect(),
        disks: w.raft_audit.disks.clone(),
        wipes: w.raft_audit.wipes.clone(),
        ..RaftAudit::default()
    });

    let violations = sim_invariants::raft::audit(audit, &evaluated_queries());
    world::with(|w| {
        w.failures.extend(violations);
        w.raft_audit.is_forced = true;
    });
}

/// The highest term that any server has stored.
fn highest_term(audit: &RaftAudit) -> u64 {
    let terms = audit.disks.iter().filter_map(|event| match event.what {
        OnDisk::Vote(term, _) | OnDisk::Entry(_, _, term) => Some(term),
        _ => None,
    });
    terms.max().unwrap_or(0)
}

/// Gives a stopped server a `peers.json` that lists the servers on `listed`.
pub(crate) fn put_peers_file(host: HostId, listed: &[HostId]) {
    end_single_history();
    FORCED.with_borrow_mut(|forced| forced.files += 1);
    let now = world::now();
    world::with(|w| w.raft_audit.peers_files.push((now, host)));

    peers_file::put(host, listed.iter().map(|it| (node_id(*it), *it)));
}

/// Gives a stopped server the last copy of its disk, if there is one.
pub(super) fn revert_disk(host: HostId) {
    let copied = world::with(|w| {
        let copy = w
            .injected
            .iter()
            .rfind(|it| it.fault == Fault::CopyDisk(host))?;
        w.damage.images.contains_key(&host).then_some(copy.from)
    });
    let Some(copied) = copied else {
        return;
    };

    end_single_history();
    FORCED.with_borrow_mut(|forced| forced.undone.push(copied..world::now()));
    world::with(|w| {
        let revert = (w.now(), highest_term(&w.raft_audit));
        w.raft_audit.reverts.push(revert);
        w.revert_disk(host);
    });
}
