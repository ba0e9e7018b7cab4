//! Makes the crowds of tokens and filters meet what makes them costly: views, long lists, a small ledger and the loss
//! of a server. Few plans have such a crowd, and independent draws would seldom bring these together.

use super::{Feature, Plan, ScenarioOverrides, ScheduledFault};
use sim_record::fault::{Crash, Crowd};
use sim_record::{Fault, FaultTarget, Prng};

/// With them, a list of a simulated size is long, is updated incrementally, and fills the ledger.
const POINTS: [&str; 3] = ["long-answer", "shared-answer", "small-ledger"];
const POINT_PPM: u32 = 600_000;
/// Only a client agent has views.
const AT_CLIENT_PPM: u32 = 600_000;
const LOST_SERVER_PPM: u32 = 500_000;

impl Plan {
    /// Adapts a plan that has drawn such crowds. It adds faults only if they `may_overlap`.
    pub(super) fn generate_reading_crowds(
        &mut self,
        overrides: &ScenarioOverrides,
        may_overlap: bool,
    ) {
        let mut rng = Prng::new(self.seed, "reading-crowds", 0);
        let is_migration = self.has(Feature::Migration);
        let may_crash = may_overlap && overrides.are_faults_free();

        let mut has_crowd = false;
        let mut crashes = Vec::new();
        for scheduled in &mut self.scheduled_faults {
            let Fault::Crowd(_, crowd, target) = &mut scheduled.fault else {
                continue;
            };
            // The reference model follows only the keys of the old cluster.
            if is_migration && crowd.reads_long_lists() {
                *crowd = Crowd::Watchers;
            }
            if !crowd.reads_long_lists() {
                continue;
            }

            has_crowd = true;
            if !self.clients.is_empty() && rng.chance(AT_CLIENT_PPM) {
                *target = FaultTarget::At(*rng.pick(&self.clients));
            }
            if may_crash && rng.chance(LOST_SERVER_PPM) {
                let server = FaultTarget::At(*rng.pick(&self.servers));
                crashes.push(ScheduledFault {
                    at: scheduled.at + scheduled.lasts / 2,
                    lasts: scheduled.lasts / 2,
                    fault: Fault::Crash(server, Crash::Process),
                });
            }
        }
        if !has_crowd {
            return;
        }

        self.scheduled_faults.extend(crashes);
        self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);

        for point in POINTS {
            if rng.chance(POINT_PPM) && !self.rare.contains(&point) {
                self.rare.push(point);
            }
        }
    }
}
