//! G7: after recovery, every running agent sees exactly the running agents as alive.

use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::{Liveness, Recovery};

pub(super) fn violations(recovery: &Recovery) -> Vec<Violation> {
    judged("G7-membership-converges", recovery.running.len());

    let mut found = Vec::new();
    for options in &recovery.running {
        let Some(view) = recovery.views.get(options) else {
            found.push(violation(
                recovery,
                format!("{options} runs but has no view of the members"),
            ));
            continue;
        };
        for other in &recovery.running {
            if view.get(other) != Some(&Liveness::Alive) {
                found.push(violation(
                    recovery,
                    format!(
                        "{options} sees {other} as {:?}, which runs",
                        view.get(other)
                    ),
                ));
            }
        }
        for (other, liveness) in view {
            if *liveness == Liveness::Alive && !recovery.running.contains(other) {
                found.push(violation(
                    recovery,
                    format!("{options} sees {other} alive, which does not run"),
                ));
            }
        }
    }
    found
}

fn violation(recovery: &Recovery, message: String) -> Violation {
    Violation {
        id: "G7-membership-converges",
        message,
        at: recovery.from,
    }
}
