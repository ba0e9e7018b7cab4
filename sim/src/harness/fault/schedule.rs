//! Injects and heals the faults of a plan at their times.

use super::traps::{self, Sprung};
use super::{ActiveFault, Faults, quorum};
use crate::harness::operator;
use sim_plan::{Plan, ScheduledFault};
use sim_record::{Fault, HostId, PlanSyntax};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Topic};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;

/// A fault that has not been healed.
struct Lasting {
    /// With its target resolved.
    fault: Fault,
    /// Its number in the plan.
    number: usize,
    active: ActiveFault,
}

/// The progress of a plan's faults. Times count from its start.
struct Injector<'a> {
    faults: &'a Faults,
    plan: &'a Plan,
    leader: &'a dyn Fn() -> Option<HostId>,
    start: u64,
    /// By their end, and then in the order of injection.
    lasting: BTreeMap<(Duration, usize), Lasting>,
    injected: usize,
    /// The quorum that `heal-quorum` protects, and until when.
    healed: Option<(Vec<HostId>, Duration)>,
    sprung: mpsc::UnboundedSender<Sprung>,
}

impl Faults {
    /// Runs the faults of `plan`. Returns after the last has ended.
    pub(in crate::harness) async fn follow(
        &self,
        plan: &Plan,
        leader: &dyn Fn() -> Option<HostId>,
    ) {
        let (sprung, mut springs) = mpsc::unbounded_channel();
        let mut injector = Injector {
            faults: self,
            plan,
            leader,
            start: world::now(),
            lasting: BTreeMap::new(),
            injected: 0,
            healed: None,
            sprung,
        };

        let mut coming = plan.scheduled_faults.iter().enumerate().peekable();
        loop {
            let next_fault = coming.peek().map(|(_, scheduled)| scheduled.at);
            let next_end = injector.lasting.keys().next().map(|(end, _)| *end);
            let Some(at) = next_fault.into_iter().chain(next_end).min() else {
                return;
            };

            tokio::select! {
                biased;
                Some((number, host)) = springs.recv() => {
                    injector.strike(number, host);
                    continue;
                }
                () = KernelWait::after(at.saturating_sub(injector.passed())) => {}
            }

            if next_end == Some(at) {
                let (_, over) = injector.lasting.pop_first().expect("one ends now");
                injector.heal(over);
            } else if let Some((number, scheduled)) = coming.next() {
                injector.begin(number, scheduled);
            }
        }
    }
}

impl Injector<'_> {
    fn passed(&self) -> Duration {
        Duration::from_nanos(world::now() - self.start)
    }

    fn begin(&mut self, number: usize, scheduled: &ScheduledFault) {
        let end = scheduled.at + scheduled.lasts;
        match &scheduled.fault {
            Fault::Trap(hosts, point, ..) => traps::arm(number, point, hosts, &self.sprung),
            Fault::HealQuorum(choice) => self.heal_quorum(*choice, scheduled.lasts, end),
            _ => {}
        }
        self.inject(number, &scheduled.fault, end);

        if let Fault::Runbook(runbook) = scheduled.fault {
            operator::begin(self.faults, runbook, scheduled.lasts);
        }
    }

    /// Injects the fault of a trap that `host` has sprung. It ends with the trap at the latest.
    fn strike(&mut self, number: usize, host: HostId) {
        let trap = &self.plan.scheduled_faults[number];
        let Fault::Trap(_, point, strike, lasts) = &trap.fault else {
            unreachable!("only traps are armed");
        };

        world::with(|w| w.note(Topic::Fault, format!("{host} reaches {point}")));
        let end = (self.passed() + *lasts).min(trap.at + trap.lasts);
        self.inject(number, &strike.at(host), end);
    }

    fn inject(&mut self, number: usize, planned: &Fault, end: Duration) {
        let leader = (self.leader)();
        let fault = planned.resolved(leader);

        if let Some((quorum, until)) = &self.healed
            && self.passed() < *until
            && quorum::is_impaired_by(quorum, &fault)
        {
            let text = format!("withheld from the quorum: {}", fault.words());
            return world::with(|w| w.note(Topic::Fault, text));
        }

        let lasting = Lasting {
            active: self.faults.inject(planned, leader),
            fault,
            number,
        };
        self.lasting.insert((end, self.injected), lasting);
        self.injected += 1;
    }

    fn heal(&self, lasting: Lasting) {
        if matches!(lasting.fault, Fault::Trap(..)) {
            traps::disarm(lasting.number);
        }
        self.faults.heal(lasting.active);
    }

    /// Ends the faults of one quorum, and keeps all others until `end`.
    fn heal_quorum(&mut self, choice: u32, lasts: Duration, end: Duration) {
        let present: Vec<&Fault> = self.lasting.values().map(|it| &it.fault).collect();
        let quorum = quorum::choose(&self.plan.servers, &present, choice);

        for ((its_end, order), lasting) in std::mem::take(&mut self.lasting) {
            if quorum::is_impaired_by(&quorum, &lasting.fault) {
                self.heal(lasting);
            } else {
                self.lasting.insert((its_end.max(end), order), lasting);
            }
        }

        quorum::try_writes(self.plan, quorum.clone(), lasts);
        self.healed = Some((quorum, end));
    }
}
