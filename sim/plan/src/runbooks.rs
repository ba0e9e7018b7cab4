//! Generates the operator's part of a plan.

use super::outsiders::is_remote;
use super::{FaultKind, FaultProfile, Plan, ScenarioOverrides, ScheduledFault};
use sim_record::{Fault, Prng, Runbook};
use std::time::Duration;

/// Two operators work at once, so that their runbooks overlap.
const OPERATORS: u64 = 2;
/// An agent that is down, and an unused join token, are good for four rotations.
const MAX_CA_ROTATIONS: usize = 3;

/// The kinds of runbooks of a seed. Overrides that name any kind of fault also choose these.
pub(super) fn generate_kinds(
    seed: u64,
    profile: &FaultProfile,
    overrides: &ScenarioOverrides,
) -> Vec<FaultKind> {
    let is_on = |kind: &FaultKind| {
        // The reference model does not know a migration, and the other two rule out every feature but `secure`.
        let is_rare = [
            FaultKind::Migration,
            FaultKind::Absence,
            FaultKind::Compromise,
        ]
        .contains(kind);
        let rarity = if is_rare { 2 } else { 1 };
        match overrides.kinds {
            [] => Prng::new(seed, kind.word(), 0).chance(profile.runbook_ppm / rarity),
            only => only.contains(kind),
        }
    };

    let mut kinds = profile.runbooks.to_vec();
    kinds.retain(|kind| is_on(kind) && !overrides.without.contains(kind));
    kinds
}

impl FaultKind {
    /// A runbook of this kind. The operator's time is often too short, so that it is abandoned midway.
    pub(super) fn generate_runbook(
        self,
        plan: &Plan,
        at: Duration,
        rng: &mut Prng,
    ) -> Option<ScheduledFault> {
        let runbook = match self {
            FaultKind::ServerReplacement => Runbook::ReplaceServer(*rng.pick(&plan.servers)),
            FaultKind::PeersRecovery => Runbook::RecoverByPeers,
            FaultKind::NeedlessRecovery => Runbook::NeedlessRecovery(*rng.pick(&plan.servers)),
            FaultKind::AbandonedRecovery => Runbook::AbandonedRecovery,
            FaultKind::KeyRotation => Runbook::RotateKey,
            FaultKind::CaRotation => Runbook::RotateCa,
            FaultKind::Revocation if plan.clients.is_empty() => return None,
            FaultKind::Revocation => Runbook::Revoke(*rng.pick(&plan.clients)),
            FaultKind::Upgrade => rng.weighted([
                (3, Runbook::Upgrade),
                (2, Runbook::Rollback),
                (2, Runbook::Finalize),
            ]),
            FaultKind::Migration => *rng.pick(&[Runbook::Migrate, Runbook::AbortMigration]),
            FaultKind::Downtime => Runbook::Downtime(*rng.pick(&[1, 4, 30])),
            FaultKind::Absence => Runbook::Absence(*rng.pick(&plan.agents())),
            FaultKind::Compromise => Runbook::Compromise(*rng.pick(&plan.agents())),
            _ => unreachable!("{self:?} is no kind of runbook"),
        };

        let max_millis = *rng.pick(&[100, 2_000, 20_000, 20_000]);
        Some(ScheduledFault {
            at,
            lasts: rng.millis(1..max_millis),
            fault: Fault::Runbook(runbook),
        })
    }
}

impl Plan {
    pub(super) fn generate_runbooks(&mut self, kinds: &[FaultKind], until: Duration) {
        if kinds.is_empty() {
            return;
        }
        let until = until.min(self.storm);

        for operator in 0..OPERATORS {
            let mut rng = Prng::new(self.seed, "runbooks", operator);
            let mut at = rng.millis(3_000..15_000);

            while at < until {
                let kind = *rng.pick(kinds);
                if let Some(mut scheduled) = kind.generate_runbook(self, at, &mut rng) {
                    scheduled.lasts = scheduled.lasts.min(until - at);
                    at += scheduled.lasts;
                    self.scheduled_faults.push(scheduled);
                }
                at += rng.millis(1_000..15_000);
            }
        }
        self.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
    }

    /// Drops the runbooks that lack a feature, or that no cluster would survive beside the plan's faults.
    pub(super) fn drop_impossible_runbooks(&mut self) {
        let is_damaged = self.has_fault(Fault::leaves_damage);
        let has_outsiders = self.has_fault(Fault::brings_outsiders);
        let has_turnover =
            self.has_fault(|it| it.removes_voter() && !matches!(it, Fault::Runbook(_)));
        let is_federated = self.clients.iter().copied().any(is_remote);

        let mut ca_rotations = 0;
        let mut faults = std::mem::take(&mut self.scheduled_faults);
        faults.retain(|scheduled| {
            let Fault::Runbook(runbook) = scheduled.fault else {
                return true;
            };

            let is_survivable = match runbook {
                Runbook::RotateCa => {
                    ca_rotations += 1;
                    ca_rotations <= MAX_CA_ROTATIONS
                }
                Runbook::Absence(_) | Runbook::Compromise(_) => {
                    ca_rotations += 1;
                    ca_rotations <= MAX_CA_ROTATIONS && !has_turnover
                }
                // An agent that is no member meanwhile, or a server of another datacenter, could miss the new key.
                Runbook::RotateKey => !has_turnover && !is_federated,
                _ => !(has_turnover && runbook.changes_members()),
            };
            // The others give up a disk, or replace a secret that a reverted disk would forget.
            let tolerates_damage = matches!(
                runbook,
                Runbook::Upgrade
                    | Runbook::Rollback
                    | Runbook::Finalize
                    | Runbook::Migrate
                    | Runbook::AbortMigration
            );

            is_survivable
                && !has_outsiders
                && (tolerates_damage || !is_damaged)
                && self.check_runbook(runbook).is_ok()
        });
        self.scheduled_faults = faults;
    }
}
