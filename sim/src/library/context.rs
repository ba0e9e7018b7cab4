//! What the programs of one run share, and the guard around each of their tasks.

use super::program::Result;
use crate::harness::run::{caught_panic, current_plan};
use sim_record::{HostId, PlanSyntax, Violation};
use sim_world as world;
use std::any::{Any, TypeId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::task::Poll;
use tokio::sync::Notify;

/// Between two beats. A poll takes about 75 ns of simulated time, so a task that only yields would crawl on for hours.
const MAX_POLLS: u32 = 500_000;

/// A run's signs of life, for the thread that waits for it.
#[derive(Debug, Default)]
pub struct Pulse {
    /// Counts as simulated time passes.
    pub beats: AtomicU64,
    /// The host whose program is being polled, or 0.
    pub polled: AtomicU16,
}

#[derive(Default)]
pub struct RunContext {
    /// The names of the hosts without an agent.
    pub names: BTreeMap<HostId, String>,
    /// The agent that each of them talks to.
    pub agents: RefCell<BTreeMap<HostId, HostId>>,
    /// The values of [`state`](super::program::state), each a `RefCell` of its type.
    pub states: RefCell<BTreeMap<TypeId, Rc<dyn Any>>>,
    pub faults_are_over: Cell<bool>,
    /// From now on no program is polled, and no failure counts.
    pub is_over: Cell<bool>,
    pub failure: Cell<Option<Violation>>,
    pub has_failed: Notify,
    pulse: Arc<Pulse>,
    polls: Cell<u32>,
}

thread_local! {
    static CONTEXT: RefCell<Option<Rc<RunContext>>> = const { RefCell::new(None) };
}

pub fn begin(names: BTreeMap<HostId, String>, pulse: Arc<Pulse>) -> Rc<RunContext> {
    let context = Rc::new(RunContext {
        names,
        pulse,
        ..RunContext::default()
    });
    CONTEXT.set(Some(context.clone()));
    context
}

/// The context of this thread's run.
#[track_caller]
pub fn current() -> Rc<RunContext> {
    CONTEXT
        .with_borrow(Clone::clone)
        .expect("this function must be called by a program, `setup` or `finally` of a Simulation")
}

/// The host of the running task.
#[track_caller]
pub fn me() -> HostId {
    drop(current());
    world::me()
}

/// The agent that the running task's host talks to.
#[track_caller]
pub fn agent() -> HostId {
    current().agents.borrow()[&me()]
}

/// The host with this name or address.
pub fn resolve(name: &str) -> std::result::Result<HostId, String> {
    let (context, agents) = (current(), current_plan().agents());
    let named = || {
        context
            .names
            .iter()
            .find(|(_, known)| *known == name)
            .map(|(host, _)| *host)
    };
    let found = match name.parse::<IpAddr>() {
        Ok(ip) => HostId::behind(ip, me()),
        Err(_) if name == "localhost" => Some(me()),
        Err(_) => named().or_else(|| HostId::from_words(name).ok()),
    };
    found
        .filter(|host| context.names.contains_key(host) || agents.contains(host))
        .ok_or_else(|| {
            let all: Vec<String> = context
                .names
                .values()
                .cloned()
                .chain(agents.iter().map(HostId::to_string))
                .collect();
            format!(
                "the host {name:?} must be the name or the address of one of {}",
                all.join(", ")
            )
        })
}

impl RunContext {
    pub fn name(&self, host: HostId) -> String {
        self.names
            .get(&host)
            .cloned()
            .unwrap_or_else(|| host.to_string())
    }

    pub fn beat(&self) {
        self.polls.set(0);
        self.pulse.beats.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends the run. `message` has the form `WHO: WHAT`.
    pub fn fail(&self, id: &'static str, message: String) {
        if !self.is_over.replace(true) {
            self.failure.set(Some(Violation {
                id,
                message,
                at: world::now(),
            }));
            self.has_failed.notify_one();
        }
    }
}

/// Ends the run if a program's result is an error.
pub fn require<T>(result: Result<T>) -> Option<T> {
    let fail = |error: Box<dyn std::error::Error>| {
        let causes: Vec<String> = std::iter::successors(Some(&*error), |error| error.source())
            .take(10)
            .map(ToString::to_string)
            .collect();
        let context = current();
        context.fail(
            "error",
            format!(
                "{}: returned an error: {}",
                context.name(me()),
                causes.join(": ")
            ),
        );
    };
    result.map_err(fail).ok()
}

/// Runs a user's task. If it panics or spins, the run fails, and this never completes.
pub async fn guarded<T>(task: impl Future<Output = T>) -> T {
    let (context, host, mut task) = (current(), me(), Box::pin(task));
    poll_fn(|cx| {
        if context.polls.replace(context.polls.get() + 1) == MAX_POLLS {
            let rule = "a loop must wait for something that takes time, such as time::sleep";
            context.fail(
                "spin",
                format!(
                    "{}: spins: tasks were polled {MAX_POLLS} times within 100 ms; {rule}",
                    context.name(host)
                ),
            );
        }
        if context.is_over.get() {
            return Poll::Pending;
        }
        context.pulse.polled.store(host.0, Ordering::Relaxed);
        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx)));
        context.pulse.polled.store(0, Ordering::Relaxed);
        polled.unwrap_or_else(|payload| {
            let panic = caught_panic(&*payload);
            context.fail(
                "panic",
                format!("{}: {panic}{}", context.name(host), advice(&panic)),
            );
            Poll::Pending
        })
    })
    .await
}

/// What to do about the panics that come from reaching for the real world.
fn advice(panic: &str) -> &'static str {
    let place = panic.split(": ").next().unwrap_or_default();
    if panic.contains("Tokio 1.x") {
        "\nThere is no tokio runtime in a simulation. Use sim::spawn, sim::time, sim::http, sim::net and sim::fs instead of \
         tokio's tasks, timers and I/O, and of clients that are built on them."
    } else if panic.contains("failed to spawn thread")
        || place.contains("/std/src/sys/") && place.contains("thread")
    {
        "\nA thread would not be deterministic, so a simulation cannot start one. Use sim::spawn."
    } else {
        ""
    }
}
