//! Some plans end with minutes in which no client sends anything, so that every periodic duty runs on an idle cluster.
//!
//! Most longer periods are settings, which plans shorten. The replicated state measures its own by the wall clock, so
//! all hosts step theirs forward together.

use crate::{FaultKind, Feature, Job, Op, Plan, ScenarioOverrides, ScheduledFault, Step};
use serde_json::json;
use sim_record::fault::RottingFile;
use sim_record::{Fault, FaultTarget, Prng};
use std::time::Duration;

/// The share of the plans that may have one, in parts per million.
const SHARE_PPM: u32 = 250_000;
/// In seconds. The first outlasts two scrubs and a round of anti-entropy, the second the idle timeouts of connections,
/// and the third every timer of up to a quarter of an hour.
const LENGTHS: [(u64, u64); 3] = [(12, 140), (3, 330), (1, 960)];
/// Beyond the life of tombstones, of the history of keys and of a web login's lease. Join tokens last longer.
const WALL_STEP_MILLIS: i64 = 40 * 60 * 1_000;
const SECOND: Duration = Duration::from_secs(1);

impl Plan {
    /// Call it after the settings.
    pub(super) fn generate_quiet_tail(&mut self, overrides: &ScenarioOverrides) {
        let mut rng = Prng::new(self.seed, "quiet-tail", 0);

        // The other clients go on until the workload ends.
        let can_be_quiet = self.has_only_users()
            && !self.programs.is_empty()
            && !self.has(Feature::PatientClients)
            && !self.has(Feature::Migration)
            && !self.has_fault(Fault::brings_outsiders);
        if !can_be_quiet || !rng.chance(SHARE_PPM) {
            return;
        }

        let begins = self.workload_end() + SECOND;
        let mut faults = Vec::new();
        if overrides.kinds.is_empty() || overrides.kinds.contains(&FaultKind::Rot) {
            faults.extend(self.damage_at_rest(&mut rng));
        }
        if overrides.kinds.is_empty() && self.tolerates_wall_step() {
            let step = |host| Fault::WallStep(FaultTarget::At(host), WALL_STEP_MILLIS);
            faults.extend(self.agents().into_iter().map(step));
        }
        faults.retain(|fault| !overrides.without.contains(&kind_of(fault)));

        let scheduled = faults.into_iter().map(|fault| ScheduledFault {
            at: begins,
            lasts: SECOND / 1_000,
            fault,
        });
        self.scheduled_faults.extend(scheduled);
        self.storm = begins + SECOND;
        self.afterwards = SECOND * rng.weighted(LENGTHS) as u32;
        self.add_last_user();
    }

    /// Damage that no ordinary snapshot hides, so that only a scrub can find it.
    fn damage_at_rest(&mut self, rng: &mut Prng) -> Vec<Fault> {
        let needs_operator = |it: &Fault| it.removes_voter() || matches!(it, Fault::Runbook(_));
        if self.has_fault(needs_operator) {
            return Vec::new();
        }

        let settings = [
            ("raft_snapshot_threshold", json!(40)),
            ("raft_snapshot_interval", json!("3s")),
        ];
        for (key, value) in settings {
            self.settings.insert(key.to_owned(), value);
        }

        let mut spoil = |file| {
            let fault = *rng.pick(&[Fault::Rot, Fault::BadSector]);
            let target = FaultTarget::At(*rng.pick(&self.servers));
            fault(target, file, rng.below(1_000_000) as u32)
        };
        vec![spoil(RottingFile::Snapshot), spoil(RottingFile::Log)]
    }

    /// Short certificates would expire, and with other steps the clocks would be too far apart.
    fn tolerates_wall_step(&self) -> bool {
        !self.settings.contains_key("certificate_ttl")
            && !self.has_fault(|it| matches!(it, Fault::WallStep(..) | Fault::WallRate(..)))
    }

    /// After the silence, every agent must serve its first requests.
    fn add_last_user(&mut self) {
        let (at, key) = (self.workload_end() - SECOND, "w/0");
        let steps = self.agents().into_iter().flat_map(|agent| {
            [Op::Get(key.into()), Op::Put(key.into())].map(|op| Step { at, agent, op })
        });
        self.add_program(Job::User(10 * SECOND), steps.collect());
    }
}

/// The kind of a fault that begins a tail.
fn kind_of(fault: &Fault) -> FaultKind {
    match fault {
        Fault::Rot(..) => FaultKind::Rot,
        Fault::BadSector(..) => FaultKind::ReadErrors,
        _ => FaultKind::Clock,
    }
}
