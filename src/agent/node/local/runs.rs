//! Limits how many check runs execute at once, and queues the others.
//!
//! A hanging check must not starve the rest, so a check's last run decides its share of the slots: see [`LastRun`].
//! Among the eligible runs, the one that was due first starts first.
//!
//! **Guarantee.** Hanging checks hold at most three quarters of the `most` slots, except for previously quick ones that
//! begin to hang together. So a run starts on time unless more than a quarter of the slots (32 scripts, 128
//! connections) are taken by such checks or in use by quick ones. After one timeout those are known to be slow too.
//! Slow checks may delay each other: `n` hanging ones each run about once per `n / (most / 2)` timeouts.

use muster_config::runs_programs;
use muster_health::{CheckId, RunNumber};
use muster_model::{Instant, Probe};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Concurrent script checks.
pub(super) const MAX_PROGRAMS: usize = 128;
/// Concurrent network checks. The default limit on open files is 1,024.
pub(super) const MAX_CONNECTIONS: usize = 512;

/// A run that takes longer counts as slow.
pub(super) const SLOW: Duration = Duration::from_secs(1);

/// A run that the scheduler has requested.
#[derive(Debug, Clone)]
pub(super) struct RunStart {
    pub check: CheckId,
    pub run: RunNumber,
    pub probe: Arc<Probe>,
    pub timeout: Duration,
    pub output_limit: usize,
}

/// A check's class by its last run, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LastRun {
    /// It finished within [`SLOW`], and may use all slots.
    Quick,
    /// It has not run yet. New and slow checks together may use three quarters of the slots.
    New,
    /// It took longer. Slow checks may use half of the slots.
    Slow,
}

impl LastRun {
    const ALL: [LastRun; 3] = [LastRun::Quick, LastRun::New, LastRun::Slow];

    /// How many of `most` slots this class and the worse ones may use together. At least one, if there are any.
    fn room(self, most: usize) -> usize {
        let room = match self {
            LastRun::Quick => most,
            LastRun::New => most - most / 4,
            LastRun::Slow => most / 2,
        };
        room.max(most.min(1))
    }
}

/// The runs of one agent. `T` is the handle of a run.
#[derive(Debug)]
pub(super) struct RunningChecks<T> {
    programs: RunLane<T>,
    connections: RunLane<T>,
    /// The class of each check that has run. The parts of a composite check share one.
    paces: BTreeMap<CheckId, LastRun>,
}

/// Runs that compete for the same `most` slots. The queue is limited by the number of checks.
#[derive(Debug)]
struct RunLane<T> {
    most: usize,
    under_way: BTreeMap<RunNumber, RunInProgress<T>>,
    /// Running checks per class.
    counts: BTreeMap<LastRun, usize>,
    /// Run numbers increase, so the first of each class was due first.
    waiting: BTreeMap<LastRun, BTreeMap<RunNumber, RunStart>>,
}

#[derive(Debug)]
struct RunInProgress<T> {
    check: CheckId,
    pace: LastRun,
    begun: Instant,
    held: T,
}

impl<T> RunningChecks<T> {
    pub fn new(programs: usize, connections: usize) -> RunningChecks<T> {
        RunningChecks {
            programs: RunLane::new(programs),
            connections: RunLane::new(connections),
            paces: BTreeMap::new(),
        }
    }

    /// Starts the run with `begin`, now or when a slot is free.
    pub fn start(&mut self, now: Instant, start: RunStart, begin: impl FnMut(RunStart) -> T) {
        let pace = self
            .paces
            .get(&start.check)
            .copied()
            .unwrap_or(LastRun::New);
        let lane = if runs_programs(&start.probe) {
            &mut self.programs
        } else {
            &mut self.connections
        };
        lane.wait(pace, start);
        lane.begin_next(now, begin);
    }

    /// Records a finished run's duration, and starts queued runs.
    pub fn done(&mut self, now: Instant, run: RunNumber, begin: impl FnMut(RunStart) -> T) {
        if let Some(ended) = self.end(now, run, begin) {
            let pace = if now.since(ended.begun) > SLOW {
                LastRun::Slow
            } else {
                LastRun::Quick
            };
            self.paces.insert(ended.check, pace);
        }
    }

    /// Cancels a run and starts queued ones. Returns its handle if it was running.
    pub fn cancel(
        &mut self,
        now: Instant,
        run: RunNumber,
        begin: impl FnMut(RunStart) -> T,
    ) -> Option<T> {
        self.end(now, run, begin).map(|ended| ended.held)
    }

    fn end(
        &mut self,
        now: Instant,
        run: RunNumber,
        mut begin: impl FnMut(RunStart) -> T,
    ) -> Option<RunInProgress<T>> {
        let ended = self.programs.end(now, run, &mut begin);
        if ended.is_some() {
            ended
        } else {
            self.connections.end(now, run, begin)
        }
    }

    /// Forgets a deregistered check.
    pub fn forget(&mut self, check: &str) {
        self.paces.remove(check);
    }

    /// The numbers of running and queued runs.
    pub fn counts(&self) -> (usize, usize) {
        let lanes = [&self.programs, &self.connections];
        let waiting = lanes
            .iter()
            .flat_map(|lane| lane.waiting.values())
            .map(BTreeMap::len)
            .sum();
        (lanes.iter().map(|lane| lane.under_way.len()).sum(), waiting)
    }

    /// Takes all running handles, and starts nothing more.
    pub fn take_all(&mut self) -> Vec<T> {
        let mut all = Vec::new();
        for lane in [&mut self.programs, &mut self.connections] {
            all.extend(
                std::mem::replace(lane, RunLane::new(0))
                    .under_way
                    .into_values()
                    .map(|under_way| under_way.held),
            );
        }
        all
    }
}

impl<T> RunLane<T> {
    fn new(most: usize) -> RunLane<T> {
        RunLane {
            most,
            under_way: BTreeMap::new(),
            counts: BTreeMap::new(),
            waiting: BTreeMap::new(),
        }
    }

    fn wait(&mut self, pace: LastRun, start: RunStart) {
        if self.most > 0 {
            self.waiting
                .entry(pace)
                .or_default()
                .insert(start.run, start);
        }
    }

    fn end(
        &mut self,
        now: Instant,
        run: RunNumber,
        begin: impl FnMut(RunStart) -> T,
    ) -> Option<RunInProgress<T>> {
        self.waiting
            .values_mut()
            .for_each(|waiting| drop(waiting.remove(&run)));
        let ended = self.under_way.remove(&run)?;
        *self
            .counts
            .get_mut(&ended.pace)
            .expect("what is under way is counted") -= 1;
        self.begin_next(now, begin);
        Some(ended)
    }

    /// Whether another run of this class may start. It must fit within the share of its class and of every better one.
    fn has_room(&self, pace: LastRun) -> bool {
        let better = LastRun::ALL.into_iter().filter(|better| *better <= pace);
        better.into_iter().all(|better| {
            self.counts
                .range(better..)
                .map(|(_, count)| count)
                .sum::<usize>()
                < better.room(self.most)
        })
    }

    fn begin_next(&mut self, now: Instant, mut begin: impl FnMut(RunStart) -> T) {
        loop {
            let heads = LastRun::ALL.into_iter().filter(|pace| self.has_room(*pace));
            let heads = heads
                .filter_map(|pace| Some((*self.waiting.get(&pace)?.first_key_value()?.0, pace)));
            let Some((run, pace)) = heads.min() else {
                return;
            };
            let start = self
                .waiting
                .get_mut(&pace)
                .and_then(|waiting| waiting.remove(&run))
                .expect("it waits");
            *self.counts.entry(pace).or_default() += 1;
            let check = start.check.clone();
            self.under_way.insert(
                run,
                RunInProgress {
                    check,
                    pace,
                    begun: now,
                    held: begin(start),
                },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{RunStart, RunningChecks, SLOW};
    use muster_health::RunNumber;
    use muster_model::{Instant, Probe};
    use std::sync::Arc;
    use std::time::Duration;

    const AT: Instant = Instant::ZERO;

    fn start(check: &str, run: u64, probe: Probe) -> RunStart {
        RunStart {
            check: check.into(),
            run: RunNumber(run),
            probe: Arc::new(probe),
            timeout: Duration::from_secs(1),
            output_limit: 10,
        }
    }

    fn tcp(run: u64) -> RunStart {
        of_check(&format!("c{run}"), run)
    }

    fn of_check(check: &str, run: u64) -> RunStart {
        start(
            check,
            run,
            Probe::Tcp {
                addr: String::new(),
                tls: None,
            },
        )
    }

    fn script(run: u64) -> RunStart {
        start("s", run, Probe::Script { args: Vec::new() })
    }

    /// Runs each check once, in turn, for `took`.
    fn known(runs: &mut RunningChecks<()>, checks: &[&str], took: Duration) {
        for (check, run) in checks.iter().zip(1..) {
            runs.start(AT, of_check(check, run), |_| ());
            runs.done(AT + took, RunNumber(run), |_| ());
        }
    }

    #[test]
    fn what_finds_no_room_begins_in_the_order_it_fell_due() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 2), Vec::new());
        for run in 1..=5 {
            runs.start(AT, tcp(run), |start| begun.push(start.run.0));
        }
        assert_eq!(
            (begun.as_slice(), runs.counts()),
            ([1, 2].as_slice(), (2, 3))
        );
        runs.done(AT, RunNumber(2), |start| begun.push(start.run.0));
        runs.done(AT, RunNumber(1), |start| begun.push(start.run.0));
        assert_eq!(
            (begun.as_slice(), runs.counts()),
            ([1, 2, 3, 4].as_slice(), (2, 1))
        );
    }

    #[test]
    fn programs_and_connections_do_not_take_each_others_room() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 1), Vec::new());
        for start in [script(1), script(2), tcp(3), tcp(4)] {
            runs.start(AT, start, |start| begun.push(start.run.0));
        }
        runs.done(AT, RunNumber(3), |start| begun.push(start.run.0));
        assert_eq!(begun, [1, 3, 4]);
    }

    #[test]
    fn a_run_that_is_cancelled_while_it_waits_never_begins() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 1), Vec::new());
        for run in 1..=3 {
            runs.start(AT, tcp(run), |start| begun.push(start.run.0));
        }
        assert_eq!(
            runs.cancel(AT, RunNumber(2), |start| begun.push(start.run.0)),
            None
        );
        assert_eq!(runs.counts(), (1, 1));
        assert_eq!(
            runs.cancel(AT, RunNumber(1), |start| begun.push(start.run.0)),
            Some(())
        );
        runs.done(AT, RunNumber(7), |start| begun.push(start.run.0));
        assert_eq!(
            (begun.as_slice(), runs.counts()),
            ([1, 3].as_slice(), (1, 0))
        );
    }

    #[test]
    fn nothing_begins_once_all_were_taken() {
        let mut runs = RunningChecks::new(1, 1);
        for run in 1..=3 {
            runs.start(AT, tcp(run), |start| start.run.0);
        }
        assert_eq!(runs.take_all(), [1]);
        runs.start(AT, tcp(4), |_| panic!("it is over"));
        runs.done(AT, RunNumber(1), |_| panic!("it is over"));
        assert_eq!(runs.counts(), (0, 0));
    }

    #[test]
    fn slow_checks_leave_half_of_the_room_and_wait_in_their_order() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 8), Vec::new());
        let slow = ["a", "b", "c", "d", "e", "f"];
        known(&mut runs, &slow, SLOW + Duration::from_nanos(1));
        known(&mut runs, &["q", "r", "s", "t"], SLOW);
        for (check, run) in slow.iter().zip(11..) {
            runs.start(AT, of_check(check, run), |start| begun.push(start.run.0));
        }
        assert_eq!(
            (begun.as_slice(), runs.counts()),
            ([11, 12, 13, 14].as_slice(), (4, 2))
        );
        for (check, run) in ["q", "r", "s", "t", "q"].iter().zip(21..) {
            runs.start(AT, of_check(check, run), |start| begun.push(start.run.0));
        }
        assert_eq!(
            (&begun[4..], runs.counts()),
            ([21, 22, 23, 24].as_slice(), (8, 3)),
            "quick ones go past those that wait"
        );
        runs.done(AT, RunNumber(21), |start| begun.push(start.run.0));
        runs.done(AT, RunNumber(13), |start| begun.push(start.run.0));
        assert_eq!(&begun[8..], [25, 15]);
    }

    #[test]
    fn new_checks_that_hang_leave_a_quarter_to_those_that_were_quick() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 8), Vec::new());
        known(&mut runs, &["q", "r", "s"], SLOW);
        for run in 11..=30 {
            runs.start(AT, tcp(run), |start| begun.push(start.run.0));
        }
        assert_eq!(begun, [11, 12, 13, 14, 15, 16]);
        for (check, run) in ["q", "r", "s"].iter().zip(31..) {
            runs.start(AT, of_check(check, run), |start| begun.push(start.run.0));
        }
        assert_eq!(&begun[6..], [31, 32]);
        // A quick check's slot goes to the queued quick check, not to a hanging one.
        runs.done(AT, RunNumber(31), |start| begun.push(start.run.0));
        assert_eq!((&begun[8..], runs.counts()), ([33].as_slice(), (8, 14)));
    }

    #[test]
    fn slow_checks_leave_room_for_new_ones() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 8), 0);
        let slow = ["a", "b", "c", "d", "e", "f"];
        known(&mut runs, &slow, SLOW * 2);
        for (check, run) in slow.iter().zip(11..) {
            runs.start(AT, of_check(check, run), |_| begun += 1);
        }
        runs.start(AT, of_check("new", 21), |_| begun += 1);
        runs.start(AT, of_check("newer", 22), |_| begun += 1);
        assert_eq!((begun, runs.counts()), (6, (6, 2)));
    }

    #[test]
    fn a_slow_check_that_is_quick_once_is_quick_and_one_that_is_forgotten_is_new() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 2), Vec::new());
        known(&mut runs, &["a", "b"], SLOW * 2);
        known(&mut runs, &["a"], SLOW);
        runs.start(AT, of_check("b", 11), |start| begun.push(start.run.0));
        runs.start(AT, of_check("a", 12), |start| begun.push(start.run.0));
        assert_eq!(begun, [11, 12]);
        runs.done(AT, RunNumber(12), |start| begun.push(start.run.0));
        runs.start(AT, of_check("b", 13), |start| begun.push(start.run.0));
        assert_eq!(
            begun,
            [11, 12],
            "there is room, but not for two that are slow"
        );
        runs.forget("b");
        runs.start(AT, of_check("b", 14), |start| begun.push(start.run.0));
        assert_eq!(begun, [11, 12, 14]);
        assert_eq!(runs.paces.len(), 1);
    }

    #[test]
    fn time_in_the_queue_makes_nobody_slow() {
        let (mut runs, mut begun) = (RunningChecks::new(1, 1), Vec::new());
        runs.start(AT, of_check("hangs", 1), |_| ());
        runs.start(AT, of_check("waits", 2), |_| ());
        let late = AT + Duration::from_secs(30);
        runs.done(late, RunNumber(1), |_| ());
        runs.done(late + SLOW, RunNumber(2), |_| ());
        known(&mut runs, &["third"], SLOW * 2);
        assert_eq!(
            runs.paces
                .values()
                .map(|pace| format!("{pace:?}"))
                .collect::<Vec<_>>(),
            ["Slow", "Slow", "Quick"]
        );
        runs.start(late, of_check("waits", 9), |start| begun.push(start.run.0));
        assert_eq!(begun, [9]);
    }
}
