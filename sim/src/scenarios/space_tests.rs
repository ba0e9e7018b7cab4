//! A follower must survive a disk that is full at any step of a snapshot's install.

use crate::harness::run::ViewOptions;
use crate::scenarios::{lookup, simulate};
use sim_plan::Plan;
use std::collections::BTreeSet;

const MAX_SEEDS: u64 = 40;

/// n3 misses entries that the others compact, and its disk fails once it has received their snapshot.
fn plan(seed: u64) -> Plan {
    let mut text = format!(
        "scenario chaos
        seed {seed}
        features none
        rare none
        set raft_snapshot_threshold 8
        set raft_snapshot_interval \"500ms\"
        set raft_trailing_logs 2
        servers n1,n2,n3
        users n101
        storm 10s
        afterwards 1s
        fault 2s for 4s isolate n3
        fault 5s for 5s trap n3 at snapshot-received then no-space for 2s
        program 1 on n101 user 2s patience\n"
    );
    for millis in (3_500..5_000).step_by(50) {
        text += &format!("at {millis}ms n1 put w/0\n");
    }
    Plan::parse(&text, lookup).unwrap()
}

#[test]
#[ignore = "long tier"]
fn a_full_disk_at_any_step_of_an_install_stops_no_server() {
    let mut missing =
        BTreeSet::from(["sync", "rename", "sync-dir"].map(|it| format!("disk.no-space.{it}")));

    for seed in 0..MAX_SEEDS {
        let report = simulate(plan(seed), ViewOptions::default());
        assert_eq!(report.violations, [], "seed {seed}");

        let footprint = &report.footprint;
        let has_stopped = footprint
            .journal
            .iter()
            .any(|it| it.text.contains("n3 has stopped"));
        assert!(
            !has_stopped && !footprint.by_kind.contains_key("fault.restart"),
            "seed {seed}"
        );

        if footprint.reached.contains_key("install-without-space") {
            missing.retain(|step| !footprint.by_kind.contains_key(step.as_str()));
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed has failed at {missing:?}");
}
