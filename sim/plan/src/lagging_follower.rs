//! Followers that miss a write's packets, and are read before the leader has retransmitted them.
//!
//! A follower waits for its read index only when it begins to lag, and forwards later reads at once. So drawn faults
//! and drawn reads seldom make that wait time out.

use super::{
    FaultKind, FaultProfile, Job, Op, Plan, ScenarioOverrides, ScheduledFault, Step, Workload,
};
use sim_record::{Fault, FaultTarget, Prng};
use std::time::Duration;

const SHARE_PPM: u32 = 600_000;
const GAPS: u32 = 12;

/// How long a server receives nothing. It ends long before TCP retransmits, and the period long after.
const GAP: Duration = Duration::from_millis(30);
const PERIOD: Duration = Duration::from_millis(500);

/// From the start of a gap. The second reads begin while the first still wait.
const WRITE_AT: Duration = Duration::from_millis(2);
const READS_AT: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(70)];

/// In milliseconds. By then most clusters have a leader.
const EARLIEST: u64 = 4_000;

const KEY: &str = "w/0";
const TIMEOUT: Duration = Duration::from_secs(10);

impl Plan {
    pub(super) fn generate_lagging_followers(
        &mut self,
        profile: &FaultProfile,
        overrides: &ScenarioOverrides,
    ) {
        let mut rng = Prng::new(self.seed, "lagging-followers", 0);
        let is_possible = overrides.kinds.is_empty()
            && profile.kinds.concat().contains(&FaultKind::Flapping)
            && self.has_workload(Workload::Keys)
            && self.servers.len() >= 3;
        let latest = self.storm.saturating_sub(PERIOD * GAPS).as_millis() as u64;
        if !is_possible || latest <= EARLIEST || !rng.chance(SHARE_PPM) {
            return;
        }

        // The servers take turns, because the plan cannot know which one leads.
        let first = rng.millis(EARLIEST..latest);
        let starts = (0..GAPS).map(|gap| first + PERIOD * gap);
        let servers = self.servers.clone();
        let gaps = |skipped| starts.clone().zip(servers.iter().cycle().skip(skipped));

        let mut add_client = |skipped, delay, op: Op| {
            let steps = gaps(skipped).map(|(start, agent)| Step {
                at: start + delay,
                agent: *agent,
                op: op.clone(),
            });
            self.add_program(Job::User(TIMEOUT), steps.collect());
        };
        add_client(1, WRITE_AT, Op::Put(KEY.into()));
        for delay in READS_AT {
            add_client(0, delay, Op::Get(KEY.into()));
            add_client(0, delay, Op::GetConsistent(KEY.into()));
        }

        let kinds = [FaultKind::Flapping, FaultKind::OneWay];
        if !kinds.iter().any(|kind| overrides.without.contains(kind)) {
            let faults = gaps(0).map(|(at, server)| ScheduledFault {
                at,
                lasts: GAP,
                fault: Fault::Deafen(FaultTarget::At(*server)),
            });
            self.scheduled_faults.extend(faults);
            self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        }
    }
}
