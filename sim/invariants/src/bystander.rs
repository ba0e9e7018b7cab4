//! U6: while a crowd of abusive clients is the only fault, every other client is served.

use muster_checker::{Nanos, Operation, Outcome};
use sim_record::fault::Crowd;
use sim_record::judgements::judges;
use sim_record::{Fault, InjectedFault, Violation};
use std::collections::BTreeSet;

/// The shortest timeout of a generated client.
const SERVED_WITHIN: Nanos = 2_000_000_000;
/// By then the writes of a flood have been committed, and their lane has started again with its least window.
const LANE_IDLE_AFTER: Nanos = 500_000_000;

/// The first request that a crowd delayed or failed. The agents must be on a local network.
pub fn violation(operations: &[Operation], faults: &[InjectedFault]) -> Option<Violation> {
    let (crowds, others): (Vec<_>, Vec<_>) = faults
        .iter()
        .filter(|injected| injected.fault.harms())
        .partition(|injected| matches!(injected.fault, Fault::Crowd(..)));
    let first_crowd = crowds.iter().map(|injected| injected.from).min()?;

    // Any other fault may leave a broken connection behind, which fails a request much later.
    let first_other = others.iter().map(|injected| injected.from).min();
    let judged = first_crowd..first_other.map_or(Nanos::MAX, |at| at.saturating_sub(SERVED_WITHIN));

    // An agent that has taken a write has a path to a quorum.
    let connected: BTreeSet<_> = operations
        .iter()
        .filter(
            |operation| matches!(operation.outcome, Outcome::Wrote { at, .. } if at < first_crowd),
        )
        .map(|operation| &operation.asked)
        .collect();

    let unserved = operations.iter().find(|operation| {
        let deadline = operation.invoked + SERVED_WITHIN;
        let is_due = judged.contains(&operation.invoked)
            && connected.contains(&operation.asked)
            && !meets_stale_window(&crowds, operation.invoked);
        judges("U6-bystander-is-served", is_due)
            && operation.returned().is_none_or(|at| at > deadline)
    })?;

    Some(Violation {
        id: "U6-bystander-is-served",
        message: format!(
            "client {} got no answer from {} within 2 s, although a crowd was the only fault",
            unserved.client, unserved.asked
        ),
        at: unserved.invoked + SERVED_WITHIN,
    })
}

/// Whether a flood has narrowed the links just after another had filled the window on wide ones. That window was
/// admitted before the leader could know, and goes first.
fn meets_stale_window(crowds: &[&InjectedFault], at: Nanos) -> bool {
    let floods = || {
        let crowds = crowds.iter();
        crowds.filter(|it| matches!(it.fault, Fault::Crowd(_, Crowd::Flood, _)))
    };
    let follows_another = |flood: &InjectedFault| {
        let mut ends = floods().filter_map(|other| other.to);
        ends.any(|end| (end..end + LANE_IDLE_AFTER).contains(&flood.from))
    };

    floods().any(|flood| {
        follows_another(flood) && (flood.from..flood.from + SERVED_WITHIN).contains(&at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_checker::Action;
    use sim_record::PlanSyntax;

    const SECOND: Nanos = 1_000_000_000;

    fn write(second: u64, answered: Option<u64>) -> Operation {
        let wrote = |second| Outcome::Wrote {
            at: second * SECOND,
            took: true,
        };
        Operation {
            client: 1,
            asked: "n1".into(),
            key: "key".into(),
            action: Action::Delete,
            invoked: second * SECOND,
            outcome: answered.map_or(Outcome::Unknown, wrote),
        }
    }

    fn fault(words: &str, second: u64) -> InjectedFault {
        InjectedFault {
            fault: Fault::from_words(words).unwrap(),
            hosts: Vec::new(),
            from: second * SECOND,
            to: None,
        }
    }

    #[test]
    fn only_another_fault_excuses_a_late_answer() {
        let crowd = || fault("crowd 9 flood at n1", 5);
        let is_broken = |answered, faults: &[InjectedFault]| {
            violation(&[write(1, Some(1)), write(6, answered)], faults).is_some()
        };

        assert!(!is_broken(Some(8), &[crowd()]));
        assert!(is_broken(Some(9), &[crowd()]));
        assert!(is_broken(None, &[crowd()]));
        assert!(is_broken(None, &[crowd(), fault("freeze n1", 9)]));
        assert!(!is_broken(None, &[crowd(), fault("freeze n1", 7)]));
    }
}
