//! Minimizes a plan while it violates the same invariant (delta debugging: Zeller and Hildebrandt, 2002).
//!
//! Any change of a plan changes its timing, so a smaller one may pass by luck. That is why all steps are tried again
//! for as long as one of them makes progress, and then under other seeds.

use crate::harness::Report;
use crate::harness::report::cause_of;
use crate::harness::run::ViewOptions;
use crate::scenarios::{Scenario, lookup, simulate};
use crate::tools::parallel;
use sim_plan::{Plan, Step};
use sim_record::{Fault, HostId, PlanSyntax, Violation};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// The fault-free startup time that shrinking preserves.
const START: Duration = Duration::from_secs(2);
/// Shrinking ends after this many rounds without progress.
const IDLE_ROUNDS: u64 = 2;
/// The limit while the plan is still too long to read.
const IDLE_ROUNDS_IF_LONG: u64 = 20;
const READABLE: usize = 20;

/// A plan that violates the invariant.
#[derive(Debug, Clone, PartialEq)]
pub struct Failing {
    /// The plan as it was run.
    pub plan: Plan,
    /// When it violated the invariant.
    pub at: Duration,
}

/// A search for a smaller plan.
pub struct Shrinker<'a> {
    /// The smallest failing plan so far.
    pub best: Failing,
    /// Runs a plan; `None` unless it violates the invariant.
    pub fails: &'a (dyn Fn(Plan) -> Option<Failing> + Sync),
    /// Receives the smallest plan before each attempt; `false` ends the search.
    pub should_continue: &'a dyn Fn(&Plan) -> bool,
    /// Plans that are tried at once. The result does not depend on it.
    pub jobs: usize,
    /// Consecutive rounds without progress.
    pub idle_rounds: u64,
}

/// Shrinks the plan of a failed run, and runs the result with its requests in the journal.
///
/// # Panics
/// If the run has passed.
pub(crate) fn shrink_run(
    failed: &Report,
    jobs: usize,
    should_continue: &dyn Fn(&Plan) -> bool,
) -> Report {
    let reported = failed.main_violation().expect("the run has failed");
    let id = reported.id;
    let is_reported = |violation: &&Violation| {
        cause_of(violation) == cause_of(reported)
            && place_of_panic(violation) == place_of_panic(reported)
    };

    let failing = |report: Report| {
        // All panics violate one invariant, and a smaller plan may well cause another.
        let violation = report.breaks(id).filter(is_reported)?;
        Some(Failing {
            at: Duration::from_nanos(violation.at),
            plan: report.plan,
        })
    };

    // A round repeats the attempts that the one before has made since its last progress.
    let passed = Mutex::new(BTreeSet::new());
    let passed = || passed.lock().expect("no panic while held");
    let fails = |plan: Plan| {
        let text = plan.to_string();
        if passed().contains(&text) {
            return None;
        }

        let failed = failing(simulate(plan, ViewOptions::default()));
        if failed.is_none() {
            passed().insert(text);
        }
        failed
    };

    let shrinker = Shrinker {
        best: failing(failed.clone()).expect("it is what this run breaks"),
        fails: &fails,
        should_continue,
        jobs,
        idle_rounds: 0,
    };
    let plan = Plan {
        breaks: Some(id.to_owned()),
        ..shrinker.shrink().plan
    };

    let options = ViewOptions {
        requests: true,
        ..ViewOptions::default()
    };
    simulate(plan, options)
}

/// `FILE:LINE`, if the violation is a panic.
fn place_of_panic(violation: &Violation) -> Option<&str> {
    let rest = violation.message.strip_prefix("panic at ")?;
    Some(rest.split_once(": ")?.0)
}

impl Shrinker<'_> {
    /// Shrinks until there is no more progress, or `should_continue` returns false.
    pub fn shrink(self) -> Failing {
        self.repeat(Self::round)
    }

    /// Like [`shrink`](Self::shrink), for programs outside the plan, which depend on its hosts, settings and length.
    pub fn shrink_faults(self) -> Failing {
        self.repeat(|shrinker| {
            let at = shrinker.best.at;
            shrinker.take_first([move |plan: &mut Plan| end_at(plan, at)]);
            shrinker.thin(
                |plan| plan.scheduled_faults.len(),
                |plan, part| drop(plan.scheduled_faults.drain(part)),
                usize::MAX,
            );
            shrinker.take_first([|plan: &mut Plan| plan.drifts.clear()]);
            shrinker.close_gaps();
            shrinker.shorten_faults();
        })
    }

    fn repeat(mut self, round: fn(&mut Self)) -> Failing {
        let timeout = |plan: &Plan| {
            if plan.steps().count() > READABLE {
                IDLE_ROUNDS_IF_LONG
            } else {
                IDLE_ROUNDS
            }
        };
        while self.idle_rounds < timeout(&self.best.plan) && (self.should_continue)(&self.best.plan)
        {
            let before = self.best.plan.clone();
            round(&mut self);
            self.idle_rounds = if self.best.plan == before {
                self.idle_rounds + 1
            } else {
                0
            };
        }
        self.best
    }

    /// One round of all reductions, starting with those that make runs cheaper.
    fn round(&mut self) {
        let at = self.best.at;
        self.take_first(
            [SECOND / 100, 3 * SECOND].map(|more| move |plan: &mut Plan| end_at(plan, at + more)),
        );
        self.take_first([1, 2, 4, 8].map(|seconds| {
            move |plan: &mut Plan| keep_steps(plan, |step| step.at + seconds * SECOND >= at)
        }));
        let of_one_key = |key| {
            move |plan: &mut Plan| {
                keep_steps(plan, |step| {
                    step.op.keys().is_empty() || step.op.keys().contains(&key)
                })
            }
        };
        self.take_first(self.best.plan.keys("").into_iter().map(of_one_key));
        self.thin(
            |plan| plan.programs.len(),
            |plan, part| drop(plan.programs.drain(part)),
            4,
        );
        self.thin(|plan| plan.steps().count(), drop_steps, 4);
        self.thin(
            |plan| plan.scheduled_faults.len(),
            |plan, part| drop(plan.scheduled_faults.drain(part)),
            usize::MAX,
        );
        self.close_gaps();
        self.thin(
            |plan| plan.programs.len(),
            |plan, part| drop(plan.programs.drain(part)),
            usize::MAX,
        );
        self.thin(|plan| plan.steps().count(), drop_steps, 32);
        self.thin(
            |plan| plan.clients.len(),
            |plan, part| drop_agents(plan.clients[part].to_vec(), plan),
            usize::MAX,
        );
        // Remove servers two at a time, and keep three if there are faults: a smaller cluster would be unavailable
        // anyway.
        let spare = |plan: &Plan| {
            if plan.servers.len() >= 5 || plan.scheduled_faults.is_empty() {
                plan.servers.len().saturating_sub(1)
            } else {
                0
            }
        };
        let pairs = (0..spare(&self.best.plan)).rev();
        self.take_first(pairs.map(|first| {
            move |plan: &mut Plan| drop_agents(plan.servers[first..first + 2].to_vec(), plan)
        }));
        self.thin(
            |plan| plan.features.len(),
            |plan, part| drop(plan.features.drain(part)),
            usize::MAX,
        );
        self.thin(
            |plan| plan.older.len(),
            |plan, part| drop(plan.older.drain(part)),
            usize::MAX,
        );
        self.thin(
            |plan| plan.rare.len(),
            |plan, part| drop(plan.rare.drain(part)),
            usize::MAX,
        );
        self.take_first([|plan: &mut Plan| plan.drifts.clear()]);
        self.take_first([|plan: &mut Plan| plan.resources = Default::default()]);
        self.take_first([|plan: &mut Plan| plan.links.clear()]);
        self.take_first([|plan: &mut Plan| plan.settings.clear()]);
        self.take_first([|plan: &mut Plan| plan.agent_settings.clear()]);
        self.take_first([one_user_machine]);
        self.shorten_faults();
    }

    fn shorten_faults(&mut self) {
        for number in 0..self.best.plan.scheduled_faults.len() {
            let shorter = |by: u128| {
                move |plan: &mut Plan| {
                    let lasts = &mut plan.scheduled_faults[number].lasts;
                    *lasts =
                        Duration::from_millis((lasts.as_millis() / by).max(100) as u64).min(*lasts);
                }
            };
            self.take_first([8, 2].map(shorter));
        }
    }

    /// Tries to remove a whole list, then halves, quarters and so on, down to `max_parts` parts.
    fn thin(
        &mut self,
        count: fn(&Plan) -> usize,
        remove: fn(&mut Plan, Range<usize>),
        max_parts: usize,
    ) {
        let mut size = count(&self.best.plan);
        while size > 0 && count(&self.best.plan).div_ceil(size) <= max_parts {
            let mut from = 0;
            loop {
                let all = count(&self.best.plan);
                let parts = (from..all)
                    .step_by(size)
                    .map(|first| move |plan: &mut Plan| remove(plan, first..all.min(first + size)));
                let Some(taken) = self.take_first(parts) else {
                    break;
                };
                from += taken * size;
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Shortens the stretches in which nothing begins or ends, the latest first.
    fn close_gaps(&mut self) {
        let plan = &self.best.plan;
        let faults = plan
            .scheduled_faults
            .iter()
            .flat_map(|scheduled| [scheduled.at, scheduled.at + scheduled.lasts]);
        let mut times: Vec<Duration> = faults
            .chain(plan.steps().map(|step| step.at))
            .chain([START])
            .collect();
        times.sort_unstable();
        for gap in times
            .windows(2)
            .rev()
            .filter(|gap| gap[1] - gap[0] > 2 * SECOND)
        {
            let seconds = (gap[1] - gap[0]).as_secs();
            self.take_first(
                [seconds - 1, seconds / 2].map(|by| {
                    move |plan: &mut Plan| advance(plan, gap[1], Duration::from_secs(by))
                }),
            );
        }
    }

    /// Keeps the first change after which the plan still fails, and returns its index.
    fn take_first<C: FnOnce(&mut Plan)>(
        &mut self,
        changes: impl IntoIterator<Item = C>,
    ) -> Option<usize> {
        let changed = |(number, change): (usize, C)| {
            let mut plan = self.best.plan.clone();
            change(&mut plan);
            let is_of_scenario = Scenario::find(plan.scenario).is_ok();
            if is_of_scenario {
                fit_storm(&mut plan);
            }
            let is_sound = plan != self.best.plan
                && (!is_of_scenario || Plan::parse(&plan.to_string(), lookup).is_ok());
            is_sound.then(|| {
                (
                    number,
                    Plan {
                        seed: plan.seed.wrapping_add(self.idle_rounds),
                        ..plan
                    },
                )
            })
        };
        let plans: Vec<(usize, Plan)> = changes
            .into_iter()
            .enumerate()
            .take_while(|_| (self.should_continue)(&self.best.plan))
            .filter_map(changed)
            .collect();
        let (fails, mut found) = (self.fails, None);
        let keep = |place: u64, failing: Option<Failing>| {
            found = failing.map(|failing| (plans[place as usize].0, failing));
            found.is_none() && (self.should_continue)(&self.best.plan)
        };
        parallel::each(
            0..plans.len() as u64,
            self.jobs,
            |place| fails(plans[place as usize].1.clone()),
            keep,
        );
        let (number, best) = found?;
        (self.best, self.idle_rounds) = (best, 0);
        Some(number)
    }
}

/// Nothing begins after `end`, and faults are over soon after it.
fn end_at(plan: &mut Plan, end: Duration) {
    let over = Duration::from_secs(end.as_secs() + 1);
    plan.scheduled_faults
        .retain(|scheduled| scheduled.at <= end);
    plan.scheduled_faults
        .iter_mut()
        .for_each(|scheduled| scheduled.lasts = scheduled.lasts.min(over - scheduled.at));
    keep_steps(plan, |step| step.at <= end);
}

fn keep_steps(plan: &mut Plan, is_kept: impl Fn(&Step) -> bool) {
    plan.programs
        .iter_mut()
        .for_each(|program| program.steps.retain(&is_kept));
}

/// Shortens the fault phase as far as its faults and operations allow.
fn fit_storm(plan: &mut Plan) {
    let afterwards = plan.afterwards;
    // Half of the time afterwards stays free: the last operation may take long.
    let steps = plan
        .steps()
        .map(|step| step.at.saturating_sub(afterwards / 2));
    plan.storm = plan
        .scheduled_faults
        .iter()
        .map(|scheduled| scheduled.at + scheduled.lasts)
        .chain(steps)
        .max()
        .unwrap_or_default()
        .min(plan.storm);
}

/// Removes a range of operations, numbered in order of time.
fn drop_steps(plan: &mut Plan, part: Range<usize>) {
    let places = plan.programs.iter().enumerate().flat_map(|(of, program)| {
        (0..)
            .zip(&program.steps)
            .map(move |(n, step)| (step.at, of, n))
    });
    let mut places: Vec<(Duration, usize, usize)> = places.collect();
    places.sort_unstable();
    places[part]
        .iter()
        .rev()
        .for_each(|(_, of, n)| drop(plan.programs[*of].steps.remove(*n)));
}

/// Removes agents with their faults and clients. Operations are redirected to a remaining server.
fn drop_agents(gone: Vec<HostId>, plan: &mut Plan) {
    let stays = |host: &HostId| !gone.contains(host);
    plan.servers.retain(stays);
    plan.clients.retain(stays);
    plan.older.retain(stays);
    plan.drifts.retain(|(host, _)| stays(host));
    plan.links
        .retain(|(one, other), _| stays(one) && stays(other));
    plan.agent_settings.retain(|host, _| stays(host));
    for scheduled in &mut plan.scheduled_faults {
        if let Fault::Split(hosts)
        | Fault::Blackout(hosts)
        | Fault::Minority(_, hosts)
        | Fault::Trap(hosts, ..) = &mut scheduled.fault
        {
            hosts.retain(stays);
        }
    }
    plan.scheduled_faults
        .retain(|scheduled| scheduled.fault.named_hosts().iter().all(stays));
    plan.programs
        .retain(|program| program.job.named_hosts().iter().all(stays));
    for step in plan
        .programs
        .iter_mut()
        .flat_map(|program| &mut program.steps)
        .filter(|step| !stays(&step.agent))
    {
        step.agent = plan.servers.first().copied().unwrap_or(step.agent);
    }
}

fn one_user_machine(plan: &mut Plan) {
    let gone = plan.users.split_off(plan.users.len().min(1));
    plan.drifts.retain(|(host, _)| !gone.contains(host));
    plan.programs
        .iter_mut()
        .for_each(|program| program.machine = plan.users[0]);
}

/// Shifts everything from `from` on earlier by `by`.
fn advance(plan: &mut Plan, from: Duration, by: Duration) {
    let moved = |at: Duration| if at >= from { at - by } else { at };
    for scheduled in &mut plan.scheduled_faults {
        (scheduled.at, scheduled.lasts) = (
            moved(scheduled.at),
            moved(scheduled.at + scheduled.lasts) - moved(scheduled.at),
        );
    }
    plan.programs
        .iter_mut()
        .flat_map(|program| &mut program.steps)
        .for_each(|step| step.at = moved(step.at));
}

#[cfg(test)]
mod tests {
    use super::{Failing, SECOND, Shrinker};
    use sim_plan::{FaultKind, Op, Plan, ScenarioOverrides};
    use sim_record::Fault;

    /// A bug that needs a put, a freeze and a get, in this order.
    fn fails(plan: Plan) -> Option<Failing> {
        let put = plan
            .steps()
            .filter(|step| matches!(step.op, Op::Put(_)))
            .map(|step| step.at)
            .min()?;
        let freeze = plan
            .scheduled_faults
            .iter()
            .find(|scheduled| matches!(scheduled.fault, Fault::Freeze(_)) && scheduled.at > put)?
            .at;
        let at = plan
            .steps()
            .filter(|step| matches!(step.op, Op::Get(_)) && step.at > freeze)
            .map(|step| step.at)
            .max()?;
        Some(Failing { plan, at })
    }

    fn shrunk(seed: u64, jobs: usize, should_continue: &dyn Fn(&Plan) -> bool) -> Plan {
        let plan = Plan::generate(
            "chaos",
            seed,
            Some(&crate::scenarios::chaos::PROFILE),
            &ScenarioOverrides::only(&[FaultKind::Freeze, FaultKind::Partition]),
        );
        Shrinker {
            best: fails(plan).unwrap(),
            fails: &fails,
            should_continue,
            jobs,
            idle_rounds: 0,
        }
        .shrink()
        .plan
    }

    #[test]
    #[ignore = "long tier"]
    fn only_what_the_bug_needs_is_left_however_many_plans_are_tried_at_once() {
        for seed in 0..3 {
            let plan = shrunk(seed, 1, &|_| true);
            assert_eq!(
                (
                    plan.scheduled_faults.len(),
                    plan.steps().count(),
                    plan.servers.len(),
                    plan.users.len()
                ),
                (1, 2, 3, 1),
                "{plan}"
            );
            assert!(
                plan.storm < 7 * SECOND && plan.clients.len() <= 1 && plan.rare.is_empty(),
                "{plan}"
            );
            assert_eq!(plan, shrunk(seed, 3, &|_| true));
        }
    }

    #[test]
    fn a_search_that_is_ended_keeps_what_it_has_gained() {
        let plan = shrunk(0, 2, &|plan| plan.steps().count() > 200);
        assert!((3..=200).contains(&plan.steps().count()) && fails(plan).is_some());
    }
}
