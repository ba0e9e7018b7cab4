//! When an agent ran and reached a leader.

use crate::live::discovery::evidence::{
    DiscoveryEvidence, LeaderProbe, PROBE_INTERVAL, ProbeOutcome,
};
use crate::live::nanos_of;
use muster_checker::Nanos;
use std::ops::Range;
use std::time::Duration;

/// The longest pause of the probes that does not stop the clock of a deadline, however far away that is.
const MAX_STALL: Duration = Duration::from_secs(2);
/// Longer than an election of Muster's, and shorter than gossip's default time to declare a node dead.
const MAX_ELECTION_GAP: Duration = Duration::from_secs(3);

/// Disjoint periods in the order of time.
#[derive(Debug)]
pub(super) struct AgentUptime(Vec<Range<Nanos>>);

impl AgentUptime {
    /// For each agent, the periods in which it can be held to `bound`: every probe succeeded, and none took more than
    /// half of that.
    pub(super) fn serving(evidence: &DiscoveryEvidence, bound: Duration) -> Vec<AgentUptime> {
        let max_gap = PROBE_INTERVAL + MAX_STALL.min(bound / 2);
        let of_agents = evidence.agents.iter();
        of_agents
            .map(|agent| AgentUptime::of(&agent.probes, max_gap, false))
            .collect()
    }

    /// For each agent, the periods in which nobody may take it for dead. They last through an election, because a new
    /// leader is the one most likely to do that.
    pub(super) fn present(evidence: &DiscoveryEvidence) -> Vec<AgentUptime> {
        let of_agents = evidence.agents.iter();
        of_agents
            .map(|agent| AgentUptime::of(&agent.probes, MAX_ELECTION_GAP, true))
            .collect()
    }

    /// For each agent, the periods in which no request through it has failed, however slow they were.
    pub(super) fn steady(evidence: &DiscoveryEvidence) -> Vec<AgentUptime> {
        let of_agents = evidence.agents.iter();
        of_agents
            .map(|agent| AgentUptime::of(&agent.probes, Duration::MAX, false))
            .collect()
    }

    fn of(probes: &[LeaderProbe], max_gap: Duration, spans_elections: bool) -> AgentUptime {
        // Each agent has listed the instances just before the start.
        let mut periods = Vec::from([Range { start: 0, end: 0 }]);
        let mut last_served = Some(0);
        for probe in probes {
            match probe.outcome {
                ProbeOutcome::Failed if spans_elections => {}
                ProbeOutcome::Failed | ProbeOutcome::Refused => last_served = None,
                ProbeOutcome::NewLeader if !spans_elections => last_served = None,
                ProbeOutcome::Served | ProbeOutcome::NewLeader => {
                    let continues = last_served
                        .replace(probe.returned)
                        .is_some_and(|last| Duration::from_nanos(probe.returned - last) <= max_gap);

                    // A probe proves only some moment between its request and its response.
                    match periods.last_mut().filter(|_| continues) {
                        Some(period) => period.end = probe.sent,
                        None => periods.push(probe.returned..probe.returned),
                    }
                }
            }
        }
        AgentUptime(periods)
    }

    /// Whether one period has all the time from `from` to `to`.
    pub(super) fn covers(&self, from: Nanos, to: Nanos) -> bool {
        let next = self.0.partition_point(|period| period.end < to);
        self.0.get(next).is_some_and(|period| period.start <= from)
    }

    /// The first moment at which the agent has served for `bound` without interruption, counted from `from`.
    pub(super) fn deadline(&self, from: Nanos, bound: Duration) -> Option<Nanos> {
        let next = self.0.partition_point(|period| period.end < from);
        self.0[next..].iter().find_map(|period| {
            let deadline = period.start.max(from) + nanos_of(bound);
            (deadline <= period.end).then_some(deadline)
        })
    }
}
