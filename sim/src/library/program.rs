//! What a program has besides I/O: tasks, randomness, a log, its identity, and the state of its invariants.

use super::context::{self, guarded};
use crate::harness::run::current_plan;
use muster_runtime::Runtime;
use sim_record::{Entry, HostId};
use sim_world::runtime::{JoinHandle, Sim};
use sim_world::{self as world, Topic};
use std::any::{TypeId, type_name};
use std::cell::RefCell;
use std::fmt::Display;
use std::net::IpAddr;
use std::ops::{Bound, RangeBounds};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// Longer log lines are cut, in characters.
const MAX_LINE_LEN: usize = 1_000;

/// What a program returns. An error fails the seed.
pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Gives `access` the run's one value of type `T`, which starts as `T::default()` for each seed.
///
/// All hosts share it, and no fault touches it. So it is the place to record what happened, and to assert your
/// invariant. Keep what your program itself remembers in local variables or in [files](crate::fs).
///
/// ```no_run
/// #[derive(Default)]
/// struct Delivered(std::collections::BTreeSet<u64>);
///
/// fn deliver(order: u64) {
///     let is_new = sim::state(|delivered: &mut Delivered| delivered.0.insert(order));
///     assert!(is_new, "order {order} is delivered twice");
/// }
/// ```
///
/// # Panics
/// If `access` calls it again with the same type.
#[track_caller]
pub fn state<T: Default + 'static, R>(access: impl FnOnce(&mut T) -> R) -> R {
    let context = context::current();
    // `T::default` may use another state.
    let known = context.states.borrow().get(&TypeId::of::<T>()).cloned();
    let any = known.unwrap_or_else(|| Rc::new(RefCell::new(T::default())));
    context
        .states
        .borrow_mut()
        .insert(TypeId::of::<T>(), any.clone());
    let Ok(mut value) = any
        .downcast_ref::<RefCell<T>>()
        .expect("stored under its type")
        .try_borrow_mut()
    else {
        panic!(
            "sim::state must not be nested for one type: {}",
            type_name::<T>()
        );
    };
    access(&mut value)
}

/// Writes a line to the run's log. A failure's report has the last lines, and its page has them in the host's lane.
#[track_caller]
pub fn log(line: impl Display) {
    let line: String = format!("{}: {line}", name())
        .chars()
        .take(MAX_LINE_LEN)
        .collect();
    world::record(Entry::with("log", 0, 0, line.as_bytes()));
    world::with(|w| w.note(Topic::Log, line));
}

/// A random number in `range`, determined by the seed: `random(0..100)`, or `random(..)` for 64 bits.
///
/// # Panics
/// If the range is empty.
#[track_caller]
pub fn random(range: impl RangeBounds<u64>) -> u64 {
    context::me();
    let start = match range.start_bound() {
        Bound::Included(first) => u128::from(*first),
        Bound::Excluded(before) => u128::from(*before) + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => u128::from(*last) + 1,
        Bound::Excluded(end) => u128::from(*end),
        Bound::Unbounded => 1 << 64,
    };
    assert!(
        start < end,
        "the range of sim::random is {start}..{end} and must not be empty"
    );
    (start + ((u128::from(Sim::random()) * (end - start)) >> 64)) as u64
}

/// The name of this host.
#[track_caller]
pub fn name() -> String {
    context::current().name(context::me())
}

/// The address of this host, at which agents and other programs reach it.
#[track_caller]
pub fn address() -> IpAddr {
    context::me().ip()
}

/// The node name of the agent that gets this host's DNS queries, and its HTTP requests that name no host.
#[track_caller]
pub fn agent() -> String {
    context::agent().to_string()
}

/// The node names of all agents, the servers first.
#[track_caller]
pub fn agents() -> Vec<String> {
    context::me();
    current_plan()
        .agents()
        .iter()
        .map(HostId::to_string)
        .collect()
}

/// Changes this host's [`agent`] until its program starts again.
///
/// # Panics
/// If `name` is not one of [`agents`].
#[track_caller]
pub fn use_agent(name: &str) {
    let me = context::me();
    let Some(agent) = current_plan()
        .agents()
        .into_iter()
        .find(|agent| agent.to_string() == name)
    else {
        panic!("the agent {name:?} must be one of {}", agents().join(", "));
    };
    context::current().agents.borrow_mut().insert(me, agent);
}

/// Whether the simulation's `duration` is over and all faults are healed. A workload can stop then, so that `finally`
/// sees a system at rest.
#[track_caller]
pub fn faults_are_over() -> bool {
    context::current().faults_are_over.get()
}

/// Starts a task on this host. It need not be `Send`, and dies when the host crashes.
///
/// Its panic fails the seed. Its result, also an `Err`, goes only to the [`Task`].
#[track_caller]
pub fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> Task<T> {
    context::me();
    Task(JoinHandle::spawn_local(guarded(task)))
}

/// A task of [`spawn`]. Awaiting it gives its result; dropping it lets it run on.
#[derive(Debug)]
pub struct Task<T>(JoinHandle<T>);

impl<T: 'static> Task<T> {
    /// Cancels the task.
    pub fn abort(self) {
        self.0.abort();
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.0).poll(cx).map(|result| {
            result.expect("a Task must be awaited on its own host, and this one has crashed")
        })
    }
}
