//! R12, liveness: after the last fault there is one leader within ten election timeouts, all servers converge within 30
//! s, and every trial request succeeds within 10 s.

use muster_checker::Nanos;
use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::Recovery;

const SECOND: Nanos = 1_000_000_000;
/// Deadline for equal states on all servers.
const EQUAL_WITHIN: Nanos = 30 * SECOND;
const TRIAL_WITHIN: Nanos = 10 * SECOND;

pub(super) fn violations(recovery: &Recovery) -> Vec<Violation> {
    judged("R12-liveness", recovery.trials.len());

    let mut found = Vec::new();
    found.extend(late(
        recovery,
        "one leader",
        recovery.one_leader,
        recovery.election_bound,
    ));
    // States are compared after the trials, so failed trials make that time meaningless.
    if recovery
        .trials
        .iter()
        .all(|trial| trial.succeeded.is_some())
    {
        found.extend(late(
            recovery,
            "equal states",
            recovery.equal_states,
            EQUAL_WITHIN,
        ));
    }
    if recovery.trials.is_empty() {
        found.push(Violation {
            id: "R12-liveness",
            message: "nobody tried whether the cluster serves".to_owned(),
            at: recovery.from,
        });
    }
    for trial in &recovery.trials {
        let in_time = trial
            .succeeded
            .is_some_and(|at| at <= trial.invoked + TRIAL_WITHIN);
        if !in_time {
            let message = format!(
                "after the faults, {} did not succeed within 10 s",
                trial.what
            );
            found.push(Violation {
                id: "R12-liveness",
                message,
                at: trial.invoked + TRIAL_WITHIN,
            });
        }
    }
    found
}

fn late(
    recovery: &Recovery,
    what: &str,
    reached: Option<Nanos>,
    bound: Nanos,
) -> Option<Violation> {
    let in_time = reached.is_some_and(|at| at <= recovery.from + bound);
    (!in_time).then(|| {
        let took = reached.map_or_else(
            || "never".to_owned(),
            |at| format!("after {} ms", (at - recovery.from) / 1_000_000),
        );
        let message = format!(
            "all servers must have {what} within {} ms of the last fault's end, and had it {took}",
            bound / 1_000_000
        );
        Violation {
            id: "R12-liveness",
            message,
            at: recovery.from + bound,
        }
    })
}
