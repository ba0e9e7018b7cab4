//! A server whose syncs stall again and again, with a write and then a read in each stall.
//!
//! A follower waits for its read index only at the start of a stall, and forwards later reads at once. So drawn faults
//! and drawn reads seldom make that wait time out.

use super::{
    FaultKind, FaultProfile, Job, Op, Plan, ScenarioOverrides, ScheduledFault, Step, Workload,
};
use sim_record::{Fault, FaultTarget, Prng};
use std::time::Duration;

const SHARE_PPM: u32 = 300_000;
const STALLS: u32 = 8;

/// A stall outlasts the read's wait, and ends well before an election timeout.
const STALL: Duration = Duration::from_millis(200);
const PERIOD: Duration = Duration::from_millis(350);

/// From the start of a stall.
const WRITE_AT: Duration = Duration::from_millis(5);
const READ_AT: Duration = Duration::from_millis(60);

const KEY: &str = "w/0";
const TIMEOUT: Duration = Duration::from_secs(10);

impl Plan {
    pub(super) fn generate_stuttering_disk(
        &mut self,
        profile: &FaultProfile,
        overrides: &ScenarioOverrides,
    ) {
        let mut rng = Prng::new(self.seed, "stuttering-disk", 0);
        let is_possible = overrides.kinds.is_empty()
            && profile.kinds.concat().contains(&FaultKind::SlowDisk)
            && self.has_workload(Workload::Keys)
            && self.servers.len() >= 3;
        let latest = self.storm.saturating_sub(PERIOD * STALLS).as_millis() as u64;
        if !is_possible || latest <= 3_000 || !rng.chance(SHARE_PPM) {
            return;
        }

        let first = rng.millis(3_000..latest);
        let starts = (0..STALLS).map(|stall| first + PERIOD * stall);
        let place = rng.below(self.servers.len() as u64) as usize;
        let server = self.servers[place];
        let other = self.servers[(place + 1) % self.servers.len()];

        for (agent, delay, op) in [
            (other, WRITE_AT, Op::Put(KEY.into())),
            (server, READ_AT, Op::Get(KEY.into())),
        ] {
            let steps = starts.clone().map(|start| Step {
                at: start + delay,
                agent,
                op: op.clone(),
            });
            self.add_program(Job::User(TIMEOUT), steps.collect());
        }

        if !overrides.without.contains(&FaultKind::SlowDisk) {
            let fault = Fault::StallDisk(FaultTarget::At(server));
            let stalls = starts.map(|at| ScheduledFault {
                at,
                lasts: STALL,
                fault: fault.clone(),
            });
            self.scheduled_faults.extend(stalls);
            self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        }
    }
}
