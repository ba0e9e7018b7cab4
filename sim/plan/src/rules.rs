//! Validation of a plan's statements.

use super::{FaultKind, FaultProfile, Feature, Job, Op, Plan, Program, ScheduledFault, Step, rare};
use crate::catalog::Probe;
use crate::outsiders::{OLD_SERVER, RESERVED, is_remote};
use sim_record::fault::Encounter;
use sim_record::{Fault, HostId, PlanSyntax, Runbook};
use sim_world::LinkConfig;
use std::ops::RangeInclusive;
use std::time::Duration;

const DRIFT: RangeInclusive<i64> = -500_000..=500_000;
const METHODS: &[&str] = &["GET", "PUT", "POST", "DELETE"];
const SECOND: Duration = Duration::from_secs(1);

fn within<T: PlanSyntax + PartialOrd>(
    what: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), String> {
    let rule = || {
        format!(
            "{what} is {} and must be from {} to {}",
            value.words(),
            range.start().words(),
            range.end().words()
        )
    };
    range.contains(&value).then_some(()).ok_or_else(rule)
}

fn among(what: &str, named: &[HostId], known: &[HostId]) -> Result<(), String> {
    let stranger = named.iter().find(|host| !known.contains(host));
    stranger.map_or(Ok(()), |host| {
        Err(format!(
            "{host} must be one of the {what} named above: {}",
            known.to_vec().words()
        ))
    })
}

fn machines(plan: &Plan) -> Vec<HostId> {
    [plan.agents(), plan.users.clone()].concat()
}

pub(super) fn new_machines(plan: &Plan, new: Vec<HostId>) -> Result<Vec<HostId>, String> {
    let all = [machines(plan), new.clone()].concat();
    match new
        .iter()
        .find(|host| all.iter().filter(|other| other == host).count() > 1)
    {
        Some(host) => Err(format!(
            "{host} must be named once among servers, clients and users"
        )),
        None => Ok(new),
    }
}

pub(super) fn agent(plan: &Plan, host: HostId) -> Result<HostId, String> {
    among("agents", &[host], &plan.agents()).map(|()| host)
}

pub(super) fn features(
    plan: &Plan,
    profile: Option<&FaultProfile>,
    features: Vec<Feature>,
) -> Result<Vec<Feature>, String> {
    let is_supported = |feature: &Feature| match (feature, profile) {
        _ if Feature::BASIC.contains(feature) => true,
        (Feature::ReadLease | Feature::HiddenPauses, _) => true,
        (Feature::Migration, Some(profile)) => profile.runbooks.contains(&FaultKind::Migration),
        (Feature::Preemption | Feature::Icmp | Feature::LastCopies, Some(_)) => true,
        (Feature::FullState, Some(profile)) if profile.jobs.contains(&"client") => true,
        (Feature::PatientClients | Feature::FullState | Feature::LeaseReads, Some(profile)) => {
            profile.jobs.contains(&"user")
        }
        (Feature::IdleLog, Some(profile)) => profile.jobs == FaultProfile::JOBS_OF_CORE,
        (_, profile) => profile.is_some_and(|it| it.features.contains(feature)),
    };
    if let Some(feature) = features.iter().find(|it| !is_supported(it)) {
        return Err(format!(
            "{:?} needs another scenario, such as chaos: {} cannot run with it",
            feature.word(),
            plan.scenario
        ));
    }

    if features.contains(&Feature::ReadLease) && features.contains(&Feature::HiddenPauses) {
        return Err("read-lease and hidden-pauses exclude each other: a lease needs a clock that notices a pause".to_owned());
    }

    let of_ca = Feature::OF_BUILT_IN_CA.iter();
    if of_ca.filter(|it| features.contains(it)).count() > 1 {
        return Err("secure, auto-encrypt and auto-config exclude each other".to_owned());
    }
    Ok(features)
}

/// Checks the features against the hosts, which may be named below them.
pub(super) fn hosts_of_features(plan: &Plan) -> Result<(), String> {
    if plan.has(Feature::Migration) && machines(plan).contains(&OLD_SERVER) {
        return Err(format!(
            "{OLD_SERVER} must have another number: it is the old cluster of \"migration\""
        ));
    }

    let remote = plan.clients.iter().find(|host| is_remote(**host));
    match remote.filter(|_| plan.has(Feature::Secure)) {
        Some(host) => Err(format!(
            "\"secure\" cannot federate, and {host} is in another datacenter"
        )),
        None => Ok(()),
    }
}

pub(super) fn older(
    plan: &Plan,
    profile: &FaultProfile,
    hosts: Vec<HostId>,
) -> Result<Vec<HostId>, String> {
    if profile.features.is_empty() {
        return Err(format!(
            "`older` needs another scenario, such as chaos: {} cannot run with it",
            plan.scenario
        ));
    }
    among("agents", &hosts, &plan.agents()).map(|()| hosts)
}

fn kind_of(runbook: Runbook) -> FaultKind {
    match runbook {
        Runbook::ReplaceServer(_) => FaultKind::ServerReplacement,
        Runbook::RecoverByPeers => FaultKind::PeersRecovery,
        Runbook::NeedlessRecovery(_) => FaultKind::NeedlessRecovery,
        Runbook::AbandonedRecovery => FaultKind::AbandonedRecovery,
        Runbook::RotateKey => FaultKind::KeyRotation,
        Runbook::RotateCa => FaultKind::CaRotation,
        Runbook::Revoke(_) => FaultKind::Revocation,
        Runbook::Upgrade | Runbook::Rollback | Runbook::Finalize => FaultKind::Upgrade,
        Runbook::Migrate | Runbook::AbortMigration => FaultKind::Migration,
        Runbook::Downtime(_) => FaultKind::Downtime,
        Runbook::Absence(_) => FaultKind::Absence,
        Runbook::Compromise(_) => FaultKind::Compromise,
    }
}

pub(super) fn link(link: LinkConfig) -> Result<LinkConfig, String> {
    within(
        "the round trip",
        link.round_trip,
        Duration::ZERO..=60 * SECOND,
    )?;
    within("the queue", link.queue, Duration::ZERO..=60 * SECOND)?;
    within("the bandwidth", link.bandwidth, 1_000..=u32::MAX).map(|()| link)
}

pub(super) fn drift(plan: &Plan, host: HostId, ppm: i64) -> Result<(), String> {
    among("machines", &[host], &machines(plan))?;
    within("the drift", ppm, DRIFT)
}

pub(super) fn scheduled_fault(
    plan: &Plan,
    profile: &FaultProfile,
    scheduled_fault: &ScheduledFault,
) -> Result<(), String> {
    let is_core = profile.jobs == FaultProfile::JOBS_OF_CORE;
    let is_checked = match scheduled_fault.fault {
        Fault::PeersFile(..) | Fault::ForceRevert(_) if !is_core => {
            return Err(format!(
                "{:?} needs the scenario core: {} cannot check it",
                scheduled_fault.fault.word(),
                plan.scenario
            ));
        }
        Fault::Crowd(..)
        | Fault::Rename(_)
        | Fault::Leave(_)
        | Fault::Prune(..)
        | Fault::Demote(_)
        | Fault::Runbook(_)
            if is_core =>
        {
            false
        }
        ref fault if is_core => !fault.brings_outsiders(),
        Fault::Runbook(runbook) => profile.runbooks.contains(&kind_of(runbook)),
        Fault::Wipe(_) | Fault::Rename(_) | Fault::Crowd(..) => profile.jobs == ["user"],
        ref fault if fault.leaves_damage() || fault.brings_outsiders() => profile.jobs == ["user"],
        ref fault => {
            !fault.removes_voter() || profile.jobs == ["user"] || profile.jobs == ["client"]
        }
    };
    if !is_checked {
        return Err(format!(
            "{:?} needs the scenario chaos or turnover: {} cannot check it",
            scheduled_fault.fault.word(),
            plan.scenario
        ));
    }
    if scheduled_fault.fault.brings_outsiders()
        && let Some(host) = machines(plan).iter().find(|host| RESERVED.contains(host))
    {
        return Err(format!(
            "{host} must have another number: {:?} uses {} to {}",
            scheduled_fault.fault.word(),
            RESERVED.start(),
            RESERVED.end()
        ));
    }
    // The library's programs are written in Rust, and faults strike their hosts too.
    let (what, targets) = if profile.jobs == ["rust"] {
        ("machines", machines(plan))
    } else if plan.has(Feature::Migration) {
        ("agents", [plan.agents(), vec![OLD_SERVER]].concat())
    } else {
        ("agents", plan.agents())
    };
    among(what, &scheduled_fault.fault.named_hosts(), &targets)?;
    within(
        "the end of the fault",
        scheduled_fault.at + scheduled_fault.lasts,
        Duration::ZERO..=plan.storm,
    )
    .map_err(longer_storm)?;
    match scheduled_fault.fault {
        Fault::Loss(ppm)
        | Fault::Duplicate(ppm)
        | Fault::Reorder(ppm)
        | Fault::Echo(ppm)
        | Fault::FlipBits(ppm)
        | Fault::Corrupt(ppm) => within("the share", ppm, 0..=1_000_000),
        Fault::SyncErrors(_, ppm)
        | Fault::WriteErrors(_, ppm)
        | Fault::SpaceErrors(_, ppm)
        | Fault::AccessErrors(_, ppm) => within("the share", ppm, 0..=1_000_000),
        Fault::Drift(_, ppm) => within("the drift", ppm, DRIFT),
        Fault::WallRate(_, ppm) => within("the rate", ppm, -1_000_000..=1_000_000),
        Fault::WallStep(_, millis) => within("the step", millis, -86_400_000..=86_400_000),
        Fault::Bandwidth(bytes) => within("the bandwidth", bytes, 1_000..=u32::MAX),
        Fault::SlowCpu(_, times) => within("the factor", times, 2..=1_000),
        Fault::Meet(host, Encounter::OurJoin) | Fault::Demote(host) => {
            among("servers", &[host], &plan.servers)
        }
        Fault::Trap(ref hosts, ..) if hosts.is_empty() => {
            Err("a trap must name at least one agent".to_owned())
        }
        Fault::Trap(_, ref point, ..) => rare::check_point(point),
        Fault::Runbook(runbook) => plan.check_runbook(runbook),
        Fault::Crowd(size, ..) => within("the crowd", size, 1..=20_000),
        _ => Ok(()),
    }
}

fn longer_storm(rule: String) -> String {
    format!("{rule}; a longer `storm` above allows more")
}

pub(super) fn program(
    plan: &Plan,
    profile: &FaultProfile,
    program: &Program,
) -> Result<(), String> {
    let Program {
        number,
        machine,
        job,
        ..
    } = program;
    within("the number", *number, 1..=10_000)?;
    among("users", &[*machine], &plan.users)?;
    among("agents", &job.named_hosts(), &plan.agents())?;
    if plan.programs.iter().any(|other| other.number == *number) {
        return Err(format!(
            "each program must have a number of its own, and {number} is taken"
        ));
    }
    if !profile.jobs.contains(&job.word()) {
        return Err(format!(
            "{:?} must be a program of {}, which has: {}",
            job.word(),
            plan.scenario,
            list(profile.jobs)
        ));
    }
    match job {
        Job::Beacon(ttl) | Job::Instance(.., Probe::Ttl(ttl)) => {
            within("the TTL", *ttl, SECOND..=15 * SECOND)
        }
        Job::Instance(.., probe) => {
            let http = probe.http().expect("it is no TTL check");
            within("the interval", http.interval, SECOND..=60 * SECOND)?;
            within("successes", http.successes, 1..=10)?;
            within("failures", http.failures, 1..=10)?;
            within("warnings", http.warnings, 1..=http.failures)
        }
        _ => Ok(()),
    }
}

fn list(words: &[&str]) -> String {
    if words.is_empty() {
        "none".to_owned()
    } else {
        words.join(", ")
    }
}

pub(super) fn step(
    plan: &Plan,
    profile: &FaultProfile,
    job: &Job,
    step: &Step,
) -> Result<(), String> {
    within("the time", step.at, Duration::ZERO..=plan.workload_end()).map_err(longer_storm)?;
    if !job.ops().contains(&step.op.word()) {
        return Err(format!(
            "{:?} must be an operation of a {}, which has: {}",
            step.op.word(),
            job.word(),
            list(job.ops())
        ));
    }
    match job {
        Job::Instance(_, _, own, _) if step.op != Op::RemoveFromCatalog && step.agent != *own => {
            return Err(format!(
                "{} must be {own}, the agent of this instance",
                step.agent
            ));
        }
        _ => among("agents", &[step.agent], &plan.agents())?,
    }
    if step.op == Op::Restore && profile.jobs.contains(&"user") {
        return Err(format!(
            "\"restore\" needs the scenario changes: the other workloads of {} cannot check it",
            plan.scenario
        ));
    }

    let prefix = job.workload().prefix();
    if let Some(key) = step.op.keys().iter().find(|key| {
        key.strip_prefix(prefix)
            .is_none_or(|rest| rest.contains('/'))
    }) {
        return Err(format!(
            "key {key:?} must lie right below {:?}, where {} looks",
            prefix, plan.scenario
        ));
    }
    match step.op {
        Op::Request(ref method, ..) if !METHODS.contains(&&*method.0) => Err(format!(
            "{:?} must be a method: {}",
            method.0,
            list(METHODS)
        )),
        Op::Request(ref method, ref path, _)
            if &*method.0 == "GET" && path.0.starts_with("/ui/") =>
        {
            Ok(())
        }
        Op::Request(_, ref path, _) | Op::Follow(ref path, _) if !path.0.starts_with("/v1/") => {
            Err(format!("{:?} must be a path that begins with /v1/", path.0))
        }
        Op::Resolve(ref name)
            if name.0.len() > 250
                || name
                    .0
                    .split('.')
                    .any(|label| !(1..64).contains(&label.len())) =>
        {
            Err(format!(
                "{:?} must be a DNS name such as web.service.consul",
                name.0
            ))
        }
        Op::Lock(_, ttl, ..) | Op::PutBrief(_, ttl) => within("the TTL", ttl, SECOND..=8 * SECOND),
        Op::Watch(_, wait) | Op::Follow(_, wait) => {
            within("the wait", wait, SECOND / 1_000..=600 * SECOND)
        }
        _ => Ok(()),
    }
}
