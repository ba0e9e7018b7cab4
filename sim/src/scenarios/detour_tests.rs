//! A server must route around a leader that it cannot dial, whatever its clients' timeouts.

use crate::harness::run::ViewOptions;
use crate::scenarios::{lookup, simulate};
use sim_plan::Plan;

/// n2 loses the connection by which it forwards to the leader. Each request is cancelled before its dial fails, which
/// the continuous probes of R19 never are.
const IMPATIENT_CLIENT: &str = "\
scenario chaos
seed 1
latency 100us..2ms
features none
rare none
servers n1,n2,n3
clients none
users n101
storm 24s
fault 6s for 18s block n1 syn
fault 7s for 15s stall-connection n1 6
program 1 on n101 user 2s patience
  at 8s n2 put w/2
  at 11s n2 put w/2
  at 14s n2 put w/2
  at 17s n2 put w/2
  at 20s n2 put w/2
";

#[test]
fn cancelled_requests_start_the_search_for_a_detour() {
    let plan = Plan::parse(IMPATIENT_CLIENT, lookup).unwrap();
    let options = ViewOptions {
        requests: true,
        ..ViewOptions::default()
    };
    let report = simulate(plan, options);
    assert_eq!(report.violations, []);

    let texts = report.footprint.journal.iter().map(|it| &*it.text);
    let journal = texts.collect::<Vec<_>>().join("\n");
    assert!(
        journal.contains("1-2: no answer"),
        "the plan stalls another connection: {journal}"
    );
    assert!(journal.contains("1-5: 200 true"), "{journal}");
}
