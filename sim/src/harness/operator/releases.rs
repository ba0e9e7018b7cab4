//! Agents that stand in for the previous release.
//!
//! Such an agent runs this build's code, but announces that release and its format level, and cannot decode anything
//! newer. E2 requires that it never has to.

use crate::harness::run::current_plan;
use madsim::task::NodeId;
use muster_model::simulation::switches;
use sim_record::HostId;
use sim_record::judgements::judged;
use sim_world as world;
use std::cell::RefCell;
use std::collections::BTreeMap;

const ID: &str = "E2-older-release-reads";

thread_local! {
    /// The hosts whose installed release differs from the plan's: whether it is the older one.
    static INSTALLED: RefCell<BTreeMap<HostId, bool>> = RefCell::default();
    /// The nodes whose process is the older release. The product asks from within calls into the world, and so by node.
    static RUNNING: RefCell<BTreeMap<NodeId, HostId>> = RefCell::default();
}

/// Whether the host's next process will be the older release.
pub(crate) fn is_older(host: HostId) -> bool {
    let installed = INSTALLED.with_borrow(|installed| installed.get(&host).copied());
    installed.unwrap_or_else(|| current_plan().older.contains(&host))
}

/// Whether the host has only ever had the older release.
pub(super) fn was_never_upgraded(host: HostId) -> bool {
    is_older(host) && INSTALLED.with_borrow(|installed| !installed.contains_key(&host))
}

pub(super) fn install(host: HostId, is_older: bool) {
    INSTALLED.with_borrow_mut(|installed| installed.insert(host, is_older));
}

/// Whether the host's latest process is the release that is installed there.
pub(super) fn runs_as_installed(host: HostId) -> bool {
    let runs_older = RUNNING.with_borrow(|running| running.values().any(|it| *it == host));
    runs_older == is_older(host)
}

/// Makes the calling process the release that is installed on its `host`.
pub(crate) fn start_process(host: HostId) {
    let node = madsim::plugin::node();
    if !is_older(host) {
        RUNNING.with_borrow_mut(|running| running.remove(&node));
        return;
    }

    judged(ID, 1);
    RUNNING.with_borrow_mut(|running| running.insert(node, host));
    switches(|run| run.is_older_release = Some(is_caller_older));
}

fn is_caller_older() -> bool {
    let node = madsim::plugin::node();
    RUNNING.with_borrow(|running| running.contains_key(&node))
}

/// Reports what an older agent could not decode. Call it when the run ends.
pub(crate) fn audit() {
    switches(|run| run.is_older_release = None);

    if let Some(what) = switches(|run| run.unreadable) {
        let message = format!("an agent of the previous release got a {what} that it cannot read");
        world::with(|w| w.fail(ID, message));
    }
}
