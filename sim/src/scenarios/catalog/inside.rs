//! Samples the status of checks inside the agents.

use super::recorder::{CatalogRecorder, now};
use crate::harness::{Cluster, RealAgent};
use muster_agent::http::Backend;
use muster_node::local::LocalView;
use sim_invariants::catalog::observed::CheckTransition;
use sim_record::HostId;
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time between samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Samples all agents until the run ends.
pub async fn follow(cluster: Arc<Cluster<RealAgent>>, recorder: CatalogRecorder) {
    let mut last: BTreeMap<(HostId, u64), Arc<LocalView>> = BTreeMap::new();
    loop {
        for (host, agent) in cluster.agents() {
            let process = world::with(|w| w.host(host).process);
            let view = agent.0.local();
            let before = last.entry((host, process)).or_default();
            if !Arc::ptr_eq(before, &view) {
                note(&recorder, (host, process), before, &view);
                *before = view;
            }
        }
        KernelWait::after(SAMPLE_INTERVAL).await;
    }
}

fn note(
    recorder: &CatalogRecorder,
    (agent, process): (HostId, u64),
    before: &LocalView,
    view: &LocalView,
) {
    let inside = |check: &Arc<str>, status| CheckTransition {
        at: now(),
        agent,
        process,
        check: check.clone(),
        status,
    };
    for (id, check) in &view.checks {
        if before
            .checks
            .get(id)
            .is_none_or(|was| was.status != check.status)
        {
            recorder.inside(inside(id, Some(check.status)));
        }
    }
    for id in before
        .checks
        .keys()
        .filter(|id| !view.checks.contains_key(*id))
    {
        recorder.inside(inside(id, None));
    }
}
