//! A test harness with a punctual driver and a manual clock.

use crate::{CheckResult, Checks, HealthInput, HealthOutput, HealthSetup, RunNumber};
use muster_model::{CheckDefinition, CheckStatus, Instant, Machine, Probe, Thresholds};
use std::sync::Arc;
use std::time::Duration;

pub fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A check of the service `web` that connects every ten seconds.
pub fn tcp(id: &str) -> CheckDefinition {
    CheckDefinition {
        id: id.to_owned(),
        name: id.to_owned(),
        notes: String::new(),
        service_id: "web".to_owned(),
        initial: None,
        probe: Probe::Tcp {
            addr: "127.0.0.1:80".to_owned(),
            tls: None,
        },
        interval: secs(10),
        timeout: None,
        thresholds: Thresholds::default(),
        deregister_after: None,
        output_limit: None,
        token: String::new(),
        grants_tag: None,
    }
}

/// A TTL check of the service `web`.
pub fn ttl(id: &str, ttl: Duration) -> CheckDefinition {
    CheckDefinition {
        probe: Probe::Ttl { ttl },
        interval: Duration::ZERO,
        ..tcp(id)
    }
}

pub fn says(status: CheckStatus, output: &str) -> CheckResult {
    CheckResult {
        status,
        output: output.to_owned(),
    }
}

/// Critical, with empty output.
pub fn unheard() -> CheckResult {
    says(CheckStatus::Critical, "")
}

pub struct World {
    pub machine: Checks,
    pub now: Instant,
    /// Every output, with its time.
    pub heard: Vec<(Instant, HealthOutput)>,
    steps: u64,
}

impl World {
    pub fn new() -> World {
        World::seeded(7)
    }

    pub fn seeded(seed: u64) -> World {
        World {
            machine: Checks::new(HealthSetup::consul(seed)),
            now: Instant::ZERO + secs(1000),
            heard: Vec::new(),
            steps: 0,
        }
    }

    fn drain(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            self.heard.push((self.now, output));
        }

        // It visits every check, which at each step would make the tests with thousands of them quadratic.
        self.steps += 1;
        if self.steps <= 1_000 || self.steps.is_multiple_of(100) {
            self.machine.check_invariants();
        }
    }

    pub fn input(&mut self, input: HealthInput) {
        self.machine.handle(self.now, input);
        self.drain();
    }

    pub fn watch(&mut self, definition: CheckDefinition) {
        self.watch_as(definition, unheard());
    }

    pub fn watch_as(&mut self, definition: CheckDefinition, verdict: CheckResult) {
        self.input(HealthInput::Watch {
            definition: Arc::new(definition),
            verdict,
        });
    }

    pub fn heartbeat(&mut self, check: &str, status: CheckStatus, output: &str) {
        self.input(HealthInput::Heartbeat {
            check: check.into(),
            verdict: says(status, output),
        });
    }

    pub fn done(&mut self, check: &str, run: RunNumber, verdict: CheckResult) {
        self.input(HealthInput::Done {
            check: check.into(),
            run,
            verdict,
        });
    }

    /// Advances the clock, handling each timer on time.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(deadline) = self
            .machine
            .poll_timeout()
            .filter(|deadline| deadline.at <= end)
        {
            self.now = self.now.max(deadline.at);
            self.machine.handle_timeout(self.now);
            self.drain();
        }
        self.now = end;
    }

    /// Advances the clock without handling timers, as in a process pause.
    pub fn freeze(&mut self, time: Duration) {
        self.now += time;
        self.machine.handle_timeout(self.now);
        self.drain();
    }

    /// Goes on to the next run of the check, and starts it.
    pub fn next_run(&mut self, check: &str) -> RunNumber {
        loop {
            let started = self.heard.len();
            let due = self.machine.poll_timeout().expect("something falls due").at;
            self.run_for(due.since(self.now));
            if let Some(run) = self.starts(started, check).last() {
                return *run;
            }
        }
    }

    /// Starts the next run of the check and ends it at once.
    pub fn probe(&mut self, check: &str, verdict: CheckResult) {
        let run = self.next_run(check);
        self.done(check, run, verdict);
    }

    fn starts(&self, from: usize, id: &str) -> Vec<RunNumber> {
        let start = |(_, output): &(Instant, HealthOutput)| match output {
            HealthOutput::Start { check, run, .. } if **check == *id => Some(*run),
            HealthOutput::Start { .. }
            | HealthOutput::Cancel(_)
            | HealthOutput::Changed { .. }
            | HealthOutput::GiveUp { .. } => None,
        };
        self.heard[from..].iter().filter_map(start).collect()
    }

    /// When runs of the check started.
    pub fn started(&self, id: &str) -> Vec<Instant> {
        self.heard
            .iter()
            .filter(
                |(_, output)| matches!(output, HealthOutput::Start { check, .. } if **check == *id),
            )
            .map(|(at, _)| *at)
            .collect()
    }

    /// The check's result after each change.
    pub fn changes(&self, id: &str) -> Vec<(Instant, CheckResult)> {
        let change = |(at, output): &(Instant, HealthOutput)| match output {
            HealthOutput::Changed { check, verdict } if **check == *id => {
                Some((*at, verdict.clone()))
            }
            HealthOutput::Start { .. }
            | HealthOutput::Cancel(_)
            | HealthOutput::Changed { .. }
            | HealthOutput::GiveUp { .. } => None,
        };
        self.heard.iter().filter_map(change).collect()
    }

    /// When deregistration of the check's service was requested.
    pub fn given_up(&self, id: &str) -> Vec<Instant> {
        self.heard
            .iter()
            .filter(|(_, output)| matches!(output, HealthOutput::GiveUp { check, .. } if **check == *id))
            .map(|(at, _)| *at)
            .collect()
    }

    /// Runs that were cancelled.
    pub fn cancelled(&self) -> Vec<RunNumber> {
        let cancel = |(_, output): &(Instant, HealthOutput)| match output {
            HealthOutput::Cancel(run) => Some(*run),
            HealthOutput::Start { .. }
            | HealthOutput::Changed { .. }
            | HealthOutput::GiveUp { .. } => None,
        };
        self.heard.iter().filter_map(cancel).collect()
    }
}
