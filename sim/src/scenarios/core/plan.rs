//! Generates the plans of the core tier: two lanes of random faults, and episodes of faults that belong together.

use sim_plan::rare::LATE_APPLY;
use sim_plan::{FaultKind, FaultProfile, Feature, Plan, ScenarioOverrides, ScheduledFault};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use std::time::Duration;

/// Faults that leave every disk as it was synced.
const PASSING: &[FaultKind] = &[
    FaultKind::Partition,
    FaultKind::OneWay,
    FaultKind::Bridge,
    FaultKind::LostFollowers,
    FaultKind::Minority,
    FaultKind::Loss,
    FaultKind::Reset,
    FaultKind::ProcessCrash,
    FaultKind::PowerLoss,
    FaultKind::CrashLoop,
    FaultKind::Freeze,
    FaultKind::SlowDisk,
    FaultKind::DiskErrors,
    FaultKind::Transfer,
];
const DAMAGE: &[FaultKind] = &[
    FaultKind::Revert,
    FaultKind::Rot,
    FaultKind::ReadErrors,
    FaultKind::Divergence,
    FaultKind::PowerLoss,
    FaultKind::Partition,
];
const TURNOVER: &[FaultKind] = &[
    FaultKind::Removal,
    FaultKind::Wipe,
    FaultKind::Transfer,
    FaultKind::PowerLoss,
    FaultKind::Partition,
];

/// The plans of `core`.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(40),
    afterwards: Duration::ZERO,
    clients: 0,
    pause: 200..2_000,
    kinds: &[PASSING, DAMAGE, TURNOVER],
    features: &[],
    runbooks: &[],
    runbook_ppm: 0,
    jobs: FaultProfile::JOBS_OF_CORE,
    finish: generate,
};

/// Adds its faults from the given time on, and returns when it is over.
type Episode = fn(&mut Plan, Duration, &mut Prng) -> Duration;

fn generate(plan: &mut Plan, overrides: &ScenarioOverrides) {
    generate_theme(plan, overrides);
    plan.generate_world();
}

fn generate_theme(plan: &mut Plan, overrides: &ScenarioOverrides) {
    *plan = Plan {
        servers: plan.servers.clone(),
        users: plan.users[..1].to_vec(),
        latency: plan.latency.clone(),
        settings: plan.settings.clone(),
        rare: plan.rare.clone(),
        storm: plan.storm,
        ..Plan::empty(plan.scenario, plan.seed)
    };
    plan.generate_lan_points();
    if Prng::new(plan.seed, "idle-log", 0).chance(250_000) {
        plan.features.push(Feature::IdleLog);
    }
    if Prng::new(plan.seed, LATE_APPLY, 0).chance(250_000) {
        plan.rare.push(LATE_APPLY);
    }
    if Prng::new(plan.seed, "mixed-timers", 0).chance(400_000) {
        plan.generate_agent_settings();
    }
    if !overrides.kinds.is_empty() {
        return plan.generate_faults(&PROFILE, overrides);
    }

    // The guards of damage assume that all servers vote and share one history, so each plan has one theme.
    let mut rng = Prng::new(plan.seed, "core", 0);
    let recoveries: &[Episode] = &[needless_file, recovery, recovery, rival_recoveries];
    let theme = rng.below(14);
    let (lanes, episodes): (_, &[Episode]) = match theme {
        8 | 9 => (&[][..], &[turmoil]),
        10 | 11 => {
            // A cluster passes through even numbers of voters when it grows or shrinks.
            plan.servers = (1..=*rng.pick(&[2, 2, 3, 4])).map(HostId).collect();
            plan.agent_settings
                .retain(|host, _| plan.servers.contains(host));
            (&[][..], &[interrupted_change])
        }
        12 | 13 => {
            plan.features = Vec::from_iter(rng.chance(600_000).then_some(Feature::IdleLog));
            return plan.generate_sparse_faults(&PROFILE, &ScenarioOverrides::only(PASSING));
        }
        0 => (PASSING, &[]),
        1 => (DAMAGE, &[]),
        2 => (TURNOVER, &[]),
        3 => (PASSING, &[revert_and_lose_leader]),
        4 => (PASSING, &[revert_many]),
        _ => (PASSING, recoveries),
    };

    // An episode that runs undisturbed is judged more strictly.
    if !lanes.is_empty() && (episodes.is_empty() || rng.chance(500_000)) {
        plan.generate_faults(&PROFILE, &ScenarioOverrides::only(lanes));
    }

    let mut at = rng.millis(3_000..5_000);
    while !episodes.is_empty() && at < PROFILE.lasts - Duration::from_secs(10) {
        let episode = *rng.pick(episodes);
        at = episode(plan, at, &mut rng) + rng.millis(500..5_000);
    }
    plan.scheduled_faults.sort_by_key(|scheduled| scheduled.at);
}

/// Schedules `fault`, and returns its end.
fn add(plan: &mut Plan, at: Duration, lasts: Duration, fault: Fault) -> Duration {
    plan.scheduled_faults
        .push(ScheduledFault { at, lasts, fault });
    plan.storm = plan.storm.max(at + lasts);
    at + lasts
}

fn power_loss(host: HostId) -> Fault {
    Fault::Crash(FaultTarget::At(host), Crash::Power)
}

/// At least one server.
fn some_servers(plan: &Plan, rng: &mut Prng) -> Vec<HostId> {
    let one = *rng.pick(&plan.servers);
    let mut some = plan.servers.clone();
    some.retain(|host| *host == one || rng.chance(400_000));
    some
}

/// Short cuts on a slow network, which stretches every step of an election. They end at any moment of it, and just
/// then a minority dies for longer than the others may take to elect a leader.
fn turmoil(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let lasts = rng.millis(900..2_200);
    let latency = rng.millis(40..140);
    add(plan, at, lasts, Fault::Slow(latency..latency * 3 / 2));

    let cuts = [Fault::Isolate, Fault::Isolate, Fault::Mute, Fault::Deafen];
    let leader = FaultTarget::AtLeaderOr(*rng.pick(&plan.servers));
    add(plan, at, lasts, rng.pick(&cuts)(leader));

    // TCP delivers what a cut has held up, unless a crash ends the connection.
    if rng.chance(600_000) {
        let delay = rng.millis(100..400);
        add(
            plan,
            at + delay,
            lasts - delay,
            Fault::Crash(leader, Crash::Power),
        );
    }

    for _ in 0..rng.below(3) {
        let start = lasts / 2 + rng.millis(0..lasts.as_millis() as u64 / 2);
        let target = FaultTarget::At(*rng.pick(&plan.servers));
        add(plan, at + start, lasts - start, rng.pick(&cuts)(target));
    }

    let mut dead = plan.servers.clone();
    dead.sort_by_cached_key(|_| rng.bits());
    dead.truncate((dead.len() - 1) / 2);
    add(
        plan,
        at + lasts,
        Duration::from_secs(11),
        Fault::Blackout(dead),
    )
}

fn interrupted_change(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let faults = FaultKind::InterruptedChange.generate(plan, at, rng);
    let ends = faults
        .into_iter()
        .map(|it| add(plan, it.at, it.lasts, it.fault));
    ends.fold(at, Duration::max)
}

/// The leader dies while a reverted follower catches up over a narrow link.
fn revert_and_lose_leader(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let host = *rng.pick(&plan.servers);
    add(plan, at, Duration::from_millis(1), Fault::CopyDisk(host));

    let reverted = at + rng.millis(3_000..6_000);
    let restarted = add(
        plan,
        reverted,
        rng.millis(300..1_000),
        Fault::RevertDisk(host),
    );
    let narrow_for = rng.millis(400..1_500);
    let died = add(plan, restarted, narrow_for, Fault::Bandwidth(10_000));

    let leader = FaultTarget::AtLeaderOr(host);
    add(
        plan,
        died,
        Duration::from_secs(14),
        Fault::Crash(leader, Crash::Power),
    )
}

/// Servers go back to the copies of one moment, one after the other.
fn revert_many(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let hosts = if rng.chance(500_000) {
        plan.servers.clone()
    } else {
        some_servers(plan, rng)
    };
    let first = at + rng.millis(2_000..6_000);
    if rng.chance(500_000) {
        add(
            plan,
            first,
            Duration::from_secs(4),
            Fault::Bandwidth(10_000),
        );
    }

    let mut end = first;
    for host in hosts {
        add(plan, at, Duration::from_millis(1), Fault::CopyDisk(host));
        let reverted = first + rng.millis(0..3_000);
        end = end.max(add(
            plan,
            reverted,
            rng.millis(50..1_500),
            Fault::ForceRevert(host),
        ));
    }
    end
}

/// One server gets a file while the others run.
fn needless_file(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let listed = some_servers(plan, rng);
    let host = *rng.pick(&listed);
    add(
        plan,
        at,
        rng.millis(50..3_000),
        Fault::PeersFile(host, listed),
    ) + Duration::from_secs(4)
}

/// All servers stop, and the survivors start with a file. The operator may forget one, repeat the file, or correct it.
///
/// The lost servers may stop last, and so take acknowledged writes with them.
fn recovery(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let mut survivors = some_servers(plan, rng);
    let lag = rng.millis(1..2_500);
    let lost_at = at + lag;
    let returns = lost_at + rng.millis(4_000..12_000);

    for host in plan.servers.clone() {
        if survivors.contains(&host) {
            add(plan, at, lag + Duration::from_millis(1), power_loss(host));
        } else {
            let lasts = returns - lost_at + rng.millis(0..1_000);
            add(plan, lost_at, lasts, power_loss(host));
        }
    }

    let mut next = lost_at;
    loop {
        for &host in &survivors {
            let fault = if rng.chance(100_000) {
                power_loss(host)
            } else {
                Fault::PeersFile(host, survivors.clone())
            };
            add(plan, next, rng.millis(50..1_500), fault);
        }

        next += rng.millis(2_000..5_000);
        if next > returns || rng.chance(600_000) {
            return returns;
        }
        if survivors.len() > 1 && rng.chance(500_000) {
            survivors.pop();
        }
    }
}

/// One server is recovered and abandoned. Then another is recovered, and the rest return, the first one last.
fn rival_recoveries(plan: &mut Plan, at: Duration, rng: &mut Prng) -> Duration {
    let mut others = plan.servers.clone();
    let first = others.remove(rng.below(others.len() as u64) as usize);
    let second = others.remove(rng.below(others.len() as u64) as usize);

    let mut abandoned = at;
    for _ in 0..rng.within(1..3) {
        add(
            plan,
            abandoned,
            rng.millis(50..500),
            Fault::PeersFile(first, vec![first]),
        );
        abandoned += rng.millis(2_500..5_000);
    }

    let recovered = add(
        plan,
        at,
        abandoned - at,
        Fault::PeersFile(second, vec![second]),
    );
    for host in others {
        add(
            plan,
            at,
            recovered - at + rng.millis(1_000..5_000),
            power_loss(host),
        );
    }
    add(plan, abandoned, rng.millis(3_000..9_000), power_loss(first))
}
