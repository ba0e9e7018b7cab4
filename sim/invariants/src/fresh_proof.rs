//! K8: a linearizable read without a lease rests on a round trip to a quorum that began after the read arrived.
//!
//! A read that shares an earlier round trip is stale only if an election and a write fit into it, which faults almost
//! never bring about. On long links its latency gives it away.

use muster_checker::{Action, Mode, Operation};
use sim_plan::{Feature, Plan};
use sim_record::judgements::judged;
use sim_record::{Fault, HostId, PlanSyntax, Record, Violation};
use std::time::Duration;

const ID: &str = "K8-fresh-proof";

/// The first such read that was faster than its round trips.
pub fn violation(plan: &Plan, record: &Record, operations: &[Operation]) -> Option<Violation> {
    // A sole voter asks nobody, and the old cluster of a migration has no long link.
    if plan.has_fault(Fault::removes_voter) || plan.has(Feature::Migration) {
        return None;
    }
    let to_quorum = plan
        .servers
        .iter()
        .map(|it| to_nearest_server(plan, *it))
        .min()?;

    operations.iter().find_map(|operation| {
        let at = operation.returned()?;
        let agent = HostId::from_words(&operation.asked).ok()?;

        let has_led = record
            .roles
            .iter()
            .any(|it| it.server == agent && it.at <= at);
        let to_leader = if has_led {
            Duration::ZERO
        } else {
            to_nearest_server(plan, agent)
        };
        // A follower's request to its leader is its own confirmation.
        let least = if plan.all_servers().contains(&agent) {
            to_leader.max(to_quorum)
        } else {
            to_leader + to_quorum
        };

        let needs_proof = match operation.action {
            Action::Get {
                mode: Mode::Consistent,
            } => true,
            Action::Get {
                mode: Mode::Default,
            } => !plan.has_lease(!plan.older.is_empty()),
            _ => false,
        };
        if least.is_zero() || !needs_proof {
            return None;
        }

        judged(ID, 1);
        let took = Duration::from_nanos(at - operation.invoked);
        (took < least).then(|| Violation {
            id: ID,
            message: format!(
                "a linearizable read at {agent} took {took:?}, and its round trips take {least:?}"
            ),
            at,
        })
    })
}

/// The shortest round trip from `agent` to another server.
fn to_nearest_server(plan: &Plan, agent: HostId) -> Duration {
    let round_trip = |server: HostId| {
        let link = plan.links.get(&(agent.min(server), agent.max(server)));
        link.map_or(Duration::ZERO, |link| link.round_trip)
    };

    let others = plan.all_servers().into_iter().filter(|it| *it != agent);
    others.map(round_trip).min().unwrap_or_default()
}
