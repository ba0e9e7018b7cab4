//! The faults of a served cluster: those of its file, those that its seed draws, or one hazard.
//!
//! A seed draws two kinds of lanes. The cluster's are those of any plan: they last seconds, and prefer Raft's leader.
//! The application's lane strikes the copy that holds a lock, for long enough that another can take over.

use super::hazards::ClientHazard;
use super::stage::ServeStage;
use super::strikes::{Striker, say};
use super::{ServeEvent, ServeSpec};
use crate::harness::script::until;
use crate::tools::what_if::{self, AimedEvent, AimedFault, CopyRole};
use futures_util::future::join_all;
use muster_checker::Nanos;
use sim_plan::{FaultKind, FaultProfile, Plan, ScenarioOverrides};
use sim_record::{Fault, Prng};
use sim_world::now;
use sim_world::runtime::KernelWait;
use std::ops::Range;
use std::time::Duration;

/// Where the faults of a run come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FaultSource {
    File,
    /// The seed draws among these kinds.
    Seed(Vec<ServedFault>),
    Hazard(&'static ClientHazard),
}

/// A kind of fault that a seed can draw.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedFault {
    OfHosts(FaultKind),
    /// One that only copies can suffer.
    OfCopies(AimedFault),
}

impl ServedFault {
    pub const ALL: [ServedFault; 16] = {
        use ServedFault::{OfCopies, OfHosts};
        [
            OfHosts(FaultKind::Partition),
            OfHosts(FaultKind::OneWay),
            OfHosts(FaultKind::Loss),
            OfHosts(FaultKind::Delay),
            OfHosts(FaultKind::Reset),
            OfHosts(FaultKind::ProcessCrash),
            OfHosts(FaultKind::PowerLoss),
            OfHosts(FaultKind::Stop),
            OfHosts(FaultKind::Freeze),
            OfHosts(FaultKind::LongFreeze),
            OfCopies(AimedFault::AgentCrash),
            OfCopies(AimedFault::EmptyAgent),
            OfCopies(AimedFault::DestroyedSession),
            OfCopies(AimedFault::LostResponse),
            OfCopies(AimedFault::LostAcquire),
            OfCopies(AimedFault::IndexReset),
        ]
    };

    pub fn word(self) -> &'static str {
        match self {
            ServedFault::OfHosts(kind) => kind.word(),
            ServedFault::OfCopies(fault) => fault.word(),
        }
    }

    /// Whether a seed draws it without being asked. A seed's faults are the same in every release.
    pub fn is_default(self) -> bool {
        use AimedFault::{IndexReset, LostAcquire, LostResponse};
        !matches!(
            self,
            ServedFault::OfCopies(LostResponse | LostAcquire | IndexReset)
        )
    }

    /// A long freeze of servers would leave them without a quorum most of the time.
    fn of_cluster(self) -> Option<FaultKind> {
        match self {
            ServedFault::OfHosts(kind) if kind != FaultKind::LongFreeze => Some(kind),
            _ => None,
        }
    }

    /// What it is in the application's lane.
    fn aimed(self) -> Option<AimedFault> {
        match self {
            ServedFault::OfHosts(FaultKind::Partition) => Some(AimedFault::Partition),
            ServedFault::OfHosts(FaultKind::LongFreeze) => Some(AimedFault::Freeze),
            ServedFault::OfHosts(FaultKind::ProcessCrash) => Some(AimedFault::ProcessCrash),
            ServedFault::OfHosts(_) => None,
            ServedFault::OfCopies(fault) => Some(fault),
        }
    }
}

/// The last quarter of a run has no faults, or at most this much.
const MAX_QUIET_TIME: Duration = Duration::from_secs(30);
/// In milliseconds: the pause before a fault of the application's lane, and the length of a short one.
const PAUSE: Range<u64> = 3_000..8_000;
const SHORT: Range<u64> = 3_000..8_000;
/// In milliseconds: how long an outage outlasts a session and its lock-delay, so that a successor gets to work.
const TAKEOVER_MARGIN: Range<u64> = 4_000..10_000;
/// The judge ends the wait for a program to settle much sooner.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Whether any index will be reset.
pub(super) fn resets_indexes(spec: &ServeSpec) -> bool {
    let reset = AimedFault::IndexReset;
    match &spec.faults {
        FaultSource::File => spec.story.aimed.iter().any(|event| event.fault == reset),
        FaultSource::Seed(kinds) => kinds.contains(&ServedFault::OfCopies(reset)),
        FaultSource::Hazard(hazard) => hazard.fault == Some(reset),
    }
}

/// Injects and heals all faults, after the warm-up and once the program has settled. It also sets the end of the run.
/// `hosts` is the cluster's plan.
pub(super) async fn inject(stage: &ServeStage<'_>, hosts: &Plan) {
    let spec = stage.spec;
    KernelWait::after(spec.warm_up).await;

    if !spec.command.is_empty() && spec.faults != FaultSource::Seed(Vec::new()) {
        until(SETTLING_TIMEOUT, || stage.outlook.get().has_settled).await;
        say("the program has settled".to_owned());
    }
    stage.faults_begin.set(Some(now()));

    let striker = Striker {
        stage,
        plan: hosts,
        end: Nanos::MAX,
    };
    match &spec.faults {
        FaultSource::File => inject_file(&striker).await,
        FaultSource::Hazard(hazard) => inject_hazard(&striker, hazard).await,
        FaultSource::Seed(kinds) => {
            stage.end_after(spec.duration);

            let plan = generate(hosts, kinds, spec.duration);
            let end = now() + plan.storm.as_nanos() as Nanos;
            let striker = Striker {
                plan: &plan,
                end,
                ..striker
            };
            tokio::join!(biased; stage.cluster.inject_faults(&plan), run_lane(&striker, kinds));
        }
    }
}

async fn inject_file(striker: &Striker<'_>) {
    let ServeStage { spec, cluster, .. } = striker.stage;
    let strike = async |AimedEvent {
                            during,
                            fault,
                            role,
                        }: &AimedEvent| {
        KernelWait::after(during.start).await;
        let Some(&fallback) = striker.agents().first() else {
            return;
        };

        let prey = match role {
            CopyRole::Holder => striker.aim(*fault, fallback).await,
            CopyRole::Copies => striker.prey(fallback),
        };
        striker
            .strike(*fault, *role, &prey, during.end - during.start)
            .await;
    };

    let begin = now();
    let aimed = join_all(spec.story.aimed.iter().map(strike));
    tokio::join!(biased; what_if::inject(&spec.story, cluster), aimed);

    // An aimed fault may have waited for its moment, which must not shorten the time after it.
    let elapsed = Duration::from_nanos(now() - begin);
    let of_cluster = spec.story.events.iter().map(|it| it.during.end);
    let last_end = spec
        .story
        .aimed
        .iter()
        .map(|it| it.during.end)
        .chain(of_cluster)
        .max();
    striker.stage.end_after(
        spec.duration
            .saturating_sub(last_end.unwrap_or(elapsed).min(elapsed)),
    );
}

async fn inject_hazard(striker: &Striker<'_>, hazard: &ClientHazard) {
    let stage = striker.stage;
    let fallback = striker.agents()[0];
    let prey = match hazard.fault.filter(|_| hazard.role == CopyRole::Holder) {
        Some(fault) => striker.aim(fault, fallback).await,
        None => striker.prey(fallback),
    };

    let lasts = hazard.length(prey.outage());
    let outlook = stage.outlook.get();
    let quiet = hazard.quiet_time(outlook.takeover_time);
    let elapsed = Duration::from_nanos(now() - stage.begin);
    (stage.spec.announce)(ServeEvent::Forecast {
        seconds: (elapsed + lasts + outlook.recovery_time.max(quiet)).as_secs(),
    });

    if let Some(fault) = hazard.fault {
        striker.strike(fault, hazard.role, &prey, lasts).await;
    }

    let has_missed = hazard.fault.is_some() && stage.strikes.borrow().is_empty();
    stage.end_after(if has_missed { Duration::ZERO } else { quiet });
}

/// The plan of the cluster's lanes.
pub(super) fn generate(hosts: &Plan, kinds: &[ServedFault], duration: Duration) -> Plan {
    let storm = duration - MAX_QUIET_TIME.min(duration / 4);
    let profile = FaultProfile {
        lasts: storm,
        ..FaultProfile::BESIDE_PROGRAMS
    };
    let mut plan = Plan {
        storm,
        ..hosts.clone()
    };

    // No kinds would mean any.
    let of_cluster = Vec::from_iter(kinds.iter().filter_map(|kind| kind.of_cluster()));
    if !of_cluster.is_empty() {
        plan.generate_faults(&profile, &ScenarioOverrides::only(of_cluster.leak()));
    }

    plan.scheduled_faults
        .retain(|it| !matches!(it.fault, Fault::Unlink(one, other) if one == other));
    plan
}

/// The application's lane.
async fn run_lane(striker: &Striker<'_>, kinds: &[ServedFault]) {
    let faults = Vec::from_iter(kinds.iter().filter_map(|kind| kind.aimed()));
    let Plan { seed, storm, .. } = *striker.plan;
    if faults.is_empty() || striker.agents().is_empty() {
        return;
    }

    // A short run has room for one long fault. So consecutive seeds begin with each kind in turn.
    let mut fault = faults[(seed % faults.len() as u64) as usize];
    for number in 0.. {
        let mut rng = Prng::new(seed, "application", number);
        KernelWait::after(rng.millis(PAUSE).min(striker.time_left() / 2)).await;

        let prey = striker.aim(fault, *rng.pick(striker.agents())).await;
        if striker.time_left() < Duration::from_millis(SHORT.start) {
            return;
        }

        let outage = prey.outage() + rng.millis(TAKEOVER_MARGIN);
        let short = rng.millis(SHORT);
        let lasts = match fault {
            AimedFault::Partition | AimedFault::Freeze | AimedFault::LostAcquire => outage,
            AimedFault::AgentCrash => *rng.pick(&[short, outage]),
            _ => short,
        };

        let session = prey.session_fact();
        let shortest = session.ttl.unwrap_or_default() + session.lock_delay;
        if lasts == outage && storm < shortest + Duration::from_millis(PAUSE.end) {
            say(format!(
                "the run is too short to outlast the TTL and the lock-delay of {shortest:?}: raise --for"
            ));
        }

        let role = if fault.tampers() {
            CopyRole::Copies
        } else {
            CopyRole::Holder
        };
        striker.strike(fault, role, &prey, lasts).await;

        // The next fault should meet the successor.
        if fault == AimedFault::DestroyedSession {
            KernelWait::after(session.lock_delay.min(striker.time_left())).await;
        }
        fault = *rng.pick(&faults);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FaultKind, Plan, ServedFault, generate};
    use sim_record::HostId;

    #[test]
    fn a_seed_repeats_the_faults_of_the_cluster_and_leaves_time_to_recover() {
        let plan = |seed, kinds: &[ServedFault]| {
            let hosts = Plan {
                servers: (1..=3).map(HostId).collect(),
                clients: (4..=6).map(HostId).collect(),
                ..Plan::empty("play", seed)
            };
            generate(&hosts, kinds, Duration::from_secs(60)).scheduled_faults
        };

        for seed in 0..20 {
            let faults = plan(seed, &ServedFault::ALL);
            assert_eq!(faults, plan(seed, &ServedFault::ALL));
            assert_ne!(faults, plan(seed + 1, &ServedFault::ALL));
            assert!(
                faults
                    .iter()
                    .all(|it| it.at + it.lasts <= Duration::from_secs(45))
            );

            assert_eq!(
                plan(seed, &[ServedFault::OfHosts(FaultKind::LongFreeze)]),
                []
            );
        }
    }
}
