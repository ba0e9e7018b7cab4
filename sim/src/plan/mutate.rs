//! Derives a plan from one that has reached something new.

use super::outsiders::is_remote;
use super::{FaultKind, Plan, ScheduledFault, rare};
use crate::record::Prng;
use std::time::Duration;

const MAX_CHANGES: u64 = 4;
/// A plan that grows beyond this many faults leaves its cluster no time to do anything.
const MAX_FAULTS: usize = 60;
/// New faults begin after the cluster has formed.
const EARLIEST: Duration = Duration::from_secs(3);

impl Plan {
    /// A variant with another seed, and a few changes of its faults and buggify points. New faults are of `kinds`.
    pub(crate) fn mutated(&self, seed: u64, kinds: &[FaultKind]) -> Plan {
        let mut rng = Prng::new(seed, "mutation", 0);
        let mut plan = Plan {
            seed,
            notes: Vec::new(),
            breaks: None,
            ..self.clone()
        };

        for _ in 0..rng.within(1..MAX_CHANGES + 1) {
            let has_room = plan.scheduled_faults.len() < MAX_FAULTS && plan.storm > EARLIEST;
            match rng.below(4) {
                0 | 1 if has_room && !kinds.is_empty() => {
                    plan.add_fault(*rng.pick(kinds), &mut rng);
                }
                2 if !plan.scheduled_faults.is_empty() => {
                    let place = rng.below(plan.scheduled_faults.len() as u64);
                    plan.scheduled_faults.remove(place as usize);
                }
                _ => plan.toggle_buggify_point(&mut rng),
            }
        }

        plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
        plan.keep_originals_answering();
        plan.drop_conflicts();
        plan
    }

    /// The fault begins close to the start or the end of another, where the cluster is recovering.
    fn add_fault(&mut self, kind: FaultKind, rng: &mut Prng) {
        let edges: Vec<Duration> = self
            .scheduled_faults
            .iter()
            .flat_map(|scheduled| [scheduled.at, scheduled.at + scheduled.lasts])
            .collect();
        let near = if edges.is_empty() {
            rng.millis(0..self.storm.as_millis() as u64)
        } else {
            *rng.pick(&edges)
        };
        let at = (near + rng.millis(0..1_500)).max(EARLIEST);

        // The only server of another datacenter cannot leave or be removed.
        let local = self.clients.iter().filter(|host| !is_remote(**host));
        let targets = Plan {
            servers: self.servers.clone(),
            clients: local.copied().collect(),
            ..Plan::empty(self.scenario, self.seed)
        };

        for scheduled in kind.generate(&targets, at, rng) {
            if scheduled.at < self.storm {
                self.add_if_survivable(ScheduledFault {
                    lasts: scheduled.lasts.min(self.storm - scheduled.at),
                    ..scheduled
                });
            }
        }
    }

    fn toggle_buggify_point(&mut self, rng: &mut Prng) {
        let (name, _) = *rng.pick(rare::BUGGIFY_POINTS);

        if self.rare.contains(&name) {
            self.rare.retain(|enabled| *enabled != name);
        } else if name != rare::LATE_APPLY {
            self.rare.push(name);
        }
    }
}
