//! The laws of [`Machine`], and one function that checks them all on random input sequences ("lives").
//!
//! Each machine has a [`Specimen`]: in `tests/machine_laws/`, or beside its unit tests.

mod specimen;

pub use specimen::Specimen;

use muster_model::{Deadline, Instant, Machine};
use proptest::test_runner::{Config, TestCaseError, TestRunner};
use specimen::{Happening, Life, lives};
use std::cell::Cell;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// Outputs of one call beyond which a machine counts as never drained.
const MAX_OUTPUTS: usize = 100_000;

/// Calls at one instant beyond which a machine's deadline counts as stuck.
const MAX_CALLS_AT_ONE_INSTANT: usize = 1000;

/// Lives in which the machine must be seen to panic when its outputs are not drained.
const REFUSALS: u32 = 3;

/// Random lives per machine.
const LIVES: u32 = 64;

/// Checks every law on random lives of the specimen. Panics with the violated law and the shortest counterexample
/// found.
pub fn obeys<S: Specimen>(specimen: &S) {
    let refused = Cell::new(0);
    let config = Config {
        cases: LIVES,
        failure_persistence: None,
        max_shrink_iters: 5000,
        ..Config::default()
    };
    let tried = TestRunner::new(config).run(&lives(specimen), |life| {
        laws_of(specimen, &life)?;
        // Each refusal prints a panic, so a few are enough.
        if refused.get() < REFUSALS
            && refuses_an_undrained_driver(specimen, &life)? == Refusal::Seen
        {
            refused.set(refused.get() + 1);
        }
        Ok(())
    });
    if let Err(broken) = tried {
        panic!("{broken}");
    }
    assert!(
        refused.get() > 0,
        "no life made the machine say anything: the law of draining was never tried"
    );
}

fn laws_of<S: Specimen>(specimen: &S, life: &Life<S::Input>) -> Result<(), TestCaseError> {
    let reference = Driver::live(specimen, life, Manner::Plain)?;
    let again = Driver::live(specimen, life, Manner::Plain)?;
    same(
        "the same inputs at the same times give the same outputs",
        &reference.heard,
        &again.heard,
    )?;
    let peeked = Driver::live(specimen, life, Manner::PollingOften)?;
    same(
        "poll_timeout changes nothing",
        &reference.heard,
        &peeked.heard,
    )?;
    let hasty = Driver::live(specimen, life, Manner::WakingEarly)?;
    same(
        "an early handle_timeout has no effect",
        &reference.heard,
        &hasty.heard,
    )
}

fn same<T: PartialEq + Debug>(law: &str, expected: &[T], seen: &[T]) -> Result<(), TestCaseError> {
    match expected.iter().zip(seen).position(|(a, b)| a != b) {
        Some(at) => Err(TestCaseError::fail(format!(
            "{law}: at {at} expected {:?}, saw {:?}",
            expected[at], seen[at]
        ))),
        None if expected.len() != seen.len() => Err(TestCaseError::fail(format!(
            "{law}: expected {} decisions, saw {}",
            expected.len(),
            seen.len()
        ))),
        None => Ok(()),
    }
}

/// A machine's observable behaviour.
#[derive(Debug, PartialEq)]
enum Said<O> {
    Output(O),
    Deadline(Option<Deadline>),
}

/// The driver's calling pattern. All patterns must yield the same outputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Manner {
    /// One call per event.
    Plain,
    /// Polls the deadline repeatedly.
    PollingOften,
    /// Handles timeouts that are not due, before and after every event.
    WakingEarly,
}

struct Driver<S: Specimen> {
    machine: S::Machine,
    now: Instant,
    manner: Manner,
    heard: Vec<(Instant, Said<S::Output>)>,
}

impl<S: Specimen> Driver<S> {
    fn new(specimen: &S, seed: u64, manner: Manner) -> Driver<S> {
        let now = Instant::ZERO + Duration::from_secs(1);
        Driver {
            machine: specimen.build(seed, now),
            now,
            manner,
            heard: Vec::new(),
        }
    }

    /// Runs a whole life and records all outputs.
    fn live(
        specimen: &S,
        life: &Life<S::Input>,
        manner: Manner,
    ) -> Result<Driver<S>, TestCaseError> {
        let mut driver = Driver::new(specimen, life.seed, manner);
        driver.settle()?;
        for happening in &life.happenings {
            driver.meet(happening)?;
        }
        Ok(driver)
    }

    fn meet(&mut self, happening: &Happening<S::Input>) -> Result<(), TestCaseError> {
        match happening {
            Happening::Pause(time) => self.now += *time,
            Happening::Wake => self.wake()?,
            Happening::Due => {
                if let Some(deadline) = self.machine.poll_timeout() {
                    self.now = self.now.max(deadline.at);
                    self.wake()?;
                }
            }
            Happening::Input(input) if !S::allows(&self.machine, self.now, input) => {}
            Happening::Input(input) => {
                self.machine.handle(self.now, input.clone());
                self.settle()?;
            }
        }
        Ok(())
    }

    /// Handles timeouts until none is due.
    fn wake(&mut self) -> Result<(), TestCaseError> {
        for _ in 0..MAX_CALLS_AT_ONE_INSTANT {
            self.machine.handle_timeout(self.now);
            self.settle()?;
            if self
                .machine
                .poll_timeout()
                .is_none_or(|deadline| deadline.at > self.now)
            {
                return Ok(());
            }
        }
        let standing = self.machine.poll_timeout();
        Err(TestCaseError::fail(format!(
            "a due timeout that was handled moves on: {standing:?} stands still at {:?}",
            self.now
        )))
    }

    /// Drains the machine, as every driver does after every call.
    fn settle(&mut self) -> Result<(), TestCaseError> {
        self.drain()?;
        let deadline = self.machine.poll_timeout();
        self.heard.push((self.now, Said::Deadline(deadline)));
        match self.manner {
            Manner::Plain => {}
            Manner::PollingOften => {
                for _ in 0..3 {
                    same(
                        "poll_timeout changes nothing",
                        &[deadline],
                        &[self.machine.poll_timeout()],
                    )?;
                }
            }
            Manner::WakingEarly if deadline.is_none_or(|deadline| deadline.at > self.now) => {
                self.machine.handle_timeout(self.now);
                if let Some(output) = self.machine.poll_output() {
                    return Err(TestCaseError::fail(format!(
                        "an early handle_timeout has no effect: it gave {output:?}"
                    )));
                }
                same(
                    "an early handle_timeout has no effect",
                    &[deadline],
                    &[self.machine.poll_timeout()],
                )?;
            }
            Manner::WakingEarly => {}
        }
        self.machine.check_invariants();
        Ok(())
    }

    fn drain(&mut self) -> Result<(), TestCaseError> {
        for _ in 0..MAX_OUTPUTS {
            match self.machine.poll_output() {
                Some(output) => self.heard.push((self.now, Said::Output(output))),
                None if self.machine.poll_output().is_some() => {
                    return Err(TestCaseError::fail(
                        "outputs are drained to None: more came after it",
                    ));
                }
                None => return Ok(()),
            }
        }
        Err(TestCaseError::fail(format!(
            "outputs are drained to None: {MAX_OUTPUTS} came without it"
        )))
    }
}

/// Whether a life exercised the check for undrained outputs.
#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    /// The machine had output, was not drained, and panicked.
    Seen,
    /// It never produced output.
    NoOccasion,
}

/// At the first input that produces output, leaves the output undrained and repeats the input.
fn refuses_an_undrained_driver<S: Specimen>(
    specimen: &S,
    life: &Life<S::Input>,
) -> Result<Refusal, TestCaseError> {
    let mut inputs = Vec::new();
    for happening in &life.happenings {
        if let Happening::Input(input) = happening {
            inputs.push(input);
        }
    }
    for (told, input) in inputs.iter().enumerate() {
        if !Driver::told(specimen, life.seed, &inputs[..told])?.speaks_on(input) {
            continue;
        }
        // Polling consumes the output, so replay the inputs on a second machine without polling.
        let mut machine = Driver::told(specimen, life.seed, &inputs[..told])?;
        machine.machine.handle(machine.now, (*input).clone());
        let again = catch_unwind(AssertUnwindSafe(|| {
            machine.machine.handle(machine.now, (*input).clone())
        }));
        let law = "handle panics when the outputs of the last call were not drained";
        return again.map_or(Ok(Refusal::Seen), |()| Err(TestCaseError::fail(law)));
    }
    Ok(Refusal::NoOccasion)
}

impl<S: Specimen> Driver<S> {
    /// A machine that has been given these inputs, drained after each.
    fn told(specimen: &S, seed: u64, inputs: &[&S::Input]) -> Result<Driver<S>, TestCaseError> {
        let mut driver = Driver::new(specimen, seed, Manner::Plain);
        driver.drain()?;
        for input in inputs {
            if S::allows(&driver.machine, driver.now, input) {
                driver.machine.handle(driver.now, (*input).clone());
                driver.drain()?;
            }
        }
        Ok(driver)
    }

    fn speaks_on(mut self, input: &S::Input) -> bool {
        if !S::allows(&self.machine, self.now, input) {
            return false;
        }

        self.machine.handle(self.now, input.clone());
        self.machine.poll_output().is_some()
    }
}
