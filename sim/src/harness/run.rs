//! Runs one simulation in a fresh thread with a fresh world.

use madsim::runtime::{Handle, Runtime};
use madsim::task::NodeId;
use muster_model::codec;
use muster_model::simulation::switches;
use muster_query::Query;
use sim_plan::Plan;
use sim_record::judgements::{self, Judgements, judged};
use sim_record::trace::Trace;
use sim_record::{InjectedFault, Violation};
use sim_world::log::Capture;
use sim_world::timeline::Timeline;
use sim_world::{self as world, JournalEntry, World};
use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io::Write;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind};
use std::sync::{Arc, Once};
use std::time::Duration;

/// The output of a run, apart from the scenario's findings.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Footprint {
    /// Hash of the whole trace.
    pub hash: u128,
    /// The number of trace events.
    pub events: u64,
    /// Trace events by kind.
    pub by_kind: BTreeMap<&'static str, u64>,
    /// The run's duration in virtual time.
    pub lasted: Duration,
    /// Violations detected during the run.
    pub failures: Vec<Violation>,
    /// The injected faults.
    pub injected: Vec<InjectedFault>,
    /// The human-readable event log.
    pub journal: Vec<JournalEntry>,
    /// How often each rare path of the product was reached.
    pub reached: BTreeMap<&'static str, u64>,
    /// What each invariant has judged and excused.
    pub judgements: Judgements,
    /// Operations skipped as overdue: the index of the client in the plan, and of its step.
    pub left_out: BTreeSet<(usize, usize)>,
    /// The HTML timeline, if requested.
    pub timeline: Option<Timeline>,
}

/// Output options. None of them affects the run.
#[derive(Default)]
pub struct ViewOptions {
    /// The destination of text output.
    pub text: Option<Box<dyn Write + Send>>,
    /// Whether every event is printed.
    pub traces: bool,
    /// Log levels by host.
    pub logs: Capture,
    /// Whether the journal includes client requests.
    pub requests: bool,
    /// Whether to record the HTML timeline.
    pub timeline: bool,
    /// The simulated time at which to stop early.
    pub until: Option<Duration>,
}

impl ViewOptions {
    /// Enables all text output if `text` is given.
    pub fn of_all(text: Option<Box<dyn Write + Send>>) -> ViewOptions {
        let logs = Capture(text.iter().map(|_| (None, tracing::Level::DEBUG)).collect());
        ViewOptions {
            traces: text.is_some(),
            requests: text.is_some(),
            logs,
            text,
            ..ViewOptions::default()
        }
    }
}

/// The result of a simulation.
#[derive(Debug)]
pub struct FinishedRun<T> {
    /// The scenario's return value, or its panic message.
    pub value: Result<T, String>,
    /// The trace hash, faults and journal.
    pub footprint: Footprint,
}

/// Enough for the deepest futures of a debug build.
const STACK_BYTES: usize = 16 << 20;

thread_local! {
    static PLAN: RefCell<Option<Arc<Plan>>> = const { RefCell::new(None) };
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `scenario` under `seed` in a thread of its own; trace lines go to `text`.
///
/// A fresh thread, because thread-local caches of libraries would leak state from one run into the next.
///
/// # Panics
/// If the operating system cannot spawn a thread.
pub fn simulate<T, F>(
    seed: u64,
    text: Option<Box<dyn Write + Send>>,
    scenario: impl FnOnce() -> F + Send + 'static,
) -> FinishedRun<T>
where
    T: Send + 'static,
    F: Future<Output = T>,
{
    simulate_with(seed, ViewOptions::of_all(text), scenario)
}

/// [`simulate`] with explicit output options.
pub fn simulate_with<T, F>(
    seed: u64,
    options: ViewOptions,
    scenario: impl FnOnce() -> F + Send + 'static,
) -> FinishedRun<T>
where
    T: Send + 'static,
    F: Future<Output = T>,
{
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !remember(panic) {
                usual(panic)
            }
        }));
    });
    let thread = std::thread::Builder::new()
        .name(format!("{THREAD}{seed}"))
        .stack_size(STACK_BYTES);
    let running = thread
        .spawn(move || simulate_on_this_thread(seed, options, scenario))
        .expect("the operating system gives threads");
    running.join().expect("panics are caught within")
}

/// The plan of this thread's run.
///
/// # Panics
/// Outside a run.
pub fn current_plan() -> Arc<Plan> {
    PLAN.with_borrow(Clone::clone).expect("called inside a run")
}

/// Replaces the empty plan that a run starts with.
pub fn set_plan(plan: Arc<Plan>) {
    PLAN.set(Some(plan));
}

/// Prefix of the names of simulation threads.
const THREAD: &str = "seed ";

/// Captures a run's panic for its report instead of printing it among other output.
fn remember(panic: &PanicHookInfo<'_>) -> bool {
    let run = std::thread::current()
        .name()
        .is_some_and(|name| name.starts_with(THREAD));
    if run {
        let place = panic
            .location()
            .map(|at| format!(" at {}:{}", at.file(), at.line()))
            .unwrap_or_default();
        let text = format!("panic{place}: {}", message(panic.payload()));

        match PANIC.with_borrow(Clone::clone) {
            None => PANIC.set(Some(text)),
            Some(first) if is_fatal(panic) => report_abort(&first),
            Some(_) => {}
        }
    }
    run
}

/// Whether the process aborts after this panic, because a destructor has panicked during the unwinding of another.
fn is_fatal(panic: &PanicHookInfo<'_>) -> bool {
    // `PanicHookInfo::can_unwind` is unstable.
    let text = message(panic.payload());
    text.starts_with("panic in a destructor") || text.starts_with("panic in a function that cannot")
}

/// Reports the run of this thread, which is about to take the process with it.
fn report_abort(first_panic: &str) {
    let Some(plan) = PLAN.with_borrow(Clone::clone) else {
        return;
    };
    let (scenario, seed) = (plan.scenario, plan.seed);
    eprintln!("seed {seed} of {scenario} FAILED, and aborts the process: {first_panic}");

    let path = std::env::temp_dir().join(format!("{scenario}-{seed}-aborted.plan"));
    match plan.save(&path) {
        Ok(()) => eprintln!("  plan: {}", path.display()),
        Err(why) => eprintln!("  {why}"),
    }
}

/// The place and message of a panic that was caught in this thread's run.
pub fn caught_panic(payload: &(dyn Any + Send)) -> String {
    PANIC.take().unwrap_or_else(|| message(payload).to_owned())
}

fn message(payload: &dyn Any) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("of unknown kind")
}

fn simulate_on_this_thread<T, F>(
    seed: u64,
    options: ViewOptions,
    scenario: impl FnOnce() -> F,
) -> FinishedRun<T>
where
    F: Future<Output = T>,
{
    let simulated = tracing::subscriber::with_default(options.logs, || {
        let runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        let value = catch_unwind(AssertUnwindSafe(|| {
            runtime.block_on(async {
                world::begin(seed, options.text);
                set_plan(Arc::new(Plan::empty("", seed)));
                world::with(|w| {
                    (w.trace.is_full, w.journals_requests) = (options.traces, options.requests)
                });
                world::with(|w| w.timeline = options.timeline.then(Timeline::default));

                let value = scenario().await;
                audit();
                value
            })
        }));
        // Taken only now, because tasks that were ready when the scenario ended still ran.
        let (footprint, nodes) = world::with(|w| (footprint(w), w.nodes()));
        let cleared = clear(runtime, nodes);
        drop(world::end());
        let value = value
            .and_then(|value| cleared.map(|()| value))
            .map_err(|payload| caught_panic(&*payload));
        FinishedRun { value, footprint }
    });
    drop(PANIC.take());
    simulated
}

/// Checks the invariants of Raft and of the replicated state on every cluster that the run has had.
fn audit() {
    super::operator::releases::audit();
    let audit = world::with(|w| std::mem::take(&mut w.raft_audit));

    // Any process could have panicked, or have logged an error.
    judged("M1-no-panic", audit.processes.len());
    judged("M2-no-errors", audit.processes.len());

    let violations = sim_invariants::raft::audit(audit, &evaluated_queries());
    world::with(|w| w.failures.extend(violations));
}

/// The distinct queries that the run's servers have evaluated.
pub(crate) fn evaluated_queries() -> Vec<Query> {
    let encoded = switches(|run| run.queries.clone()).unwrap_or_default();
    let decode = |query: &Vec<u8>| codec::decode("query", 1, query).expect("this build encoded it");
    encoded.iter().map(decode).collect()
}

/// Drops the remaining tasks. Tasks that wait for each other form reference cycles and would leak megabytes per run.
/// The world stays, because their destructors still use its disks and sockets.
///
/// After a panic, other tasks that were ready may meet the same bug. The result is the first of those panics.
fn clear(runtime: Runtime, nodes: Vec<NodeId>) -> std::thread::Result<()> {
    world::with(|w| w.trace = Trace::new(None));
    let kill_all = || async {
        for node in &nodes {
            Handle::current().kill(*node);
        }
        // Each task is dropped when it is next scheduled.
        madsim::time::sleep(Duration::from_millis(1)).await;
    };

    let mut cleared = Ok(());
    for _ in 0..=nodes.len() {
        match catch_unwind(AssertUnwindSafe(|| runtime.block_on(kill_all()))) {
            Ok(()) => break,
            Err(panic) => cleared = cleared.and(Err(panic)),
        }
    }
    cleared
}

fn footprint(world: &World) -> Footprint {
    Footprint {
        hash: world.trace.hash(),
        events: world.trace.events(),
        by_kind: world.trace.by_kind().clone(),
        lasted: Duration::from_nanos(world.now()),
        failures: world.failures.clone(),
        injected: world.injected.clone(),
        journal: world.journal.clone(),
        reached: switches(|run| run.reached.clone()),
        judgements: judgements::take(),
        left_out: world.left_out.clone(),
        timeline: world.timeline.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::simulate;
    use crate::harness::Nodes;
    use sim_record::HostId;
    use sim_world as world;
    use std::sync::Arc;
    use tokio::sync::Notify;

    #[test]
    fn a_task_that_waits_for_ever_is_gone_when_its_run_is_over() {
        let held = Arc::new(());
        let theirs = held.clone();
        let simulated = simulate(1, None, || async move {
            let nodes = Nodes::default();
            nodes.add_idle(HostId(1));
            let bell = Arc::new(Notify::new());
            // A reference cycle: the bell holds its waiter, which holds the bell.
            drop(nodes.spawn(HostId(1), async move {
                bell.notified().await;
                drop((bell, theirs));
            }));
            muster_runtime::sleep::<sim_world::runtime::Sim>(std::time::Duration::from_secs(1))
                .await;
        });
        assert!(simulated.value.is_ok(), "{:?}", simulated.value);
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[test]
    fn a_run_that_aborts_the_process_leaves_its_seed_its_panic_and_its_plan() {
        const IS_CHILD: &str = "MUSTER_TEST_ABORTS";

        struct PanicsOnDrop;
        impl Drop for PanicsOnDrop {
            fn drop(&mut self) {
                panic!("the second");
            }
        }

        if std::env::var_os(IS_CHILD).is_some() {
            simulate(41, None, || async {
                super::set_plan(Arc::new(sim_plan::Plan::empty("chaos", 41)));
                let _guard = PanicsOnDrop;
                panic!("the first");
            });
        }

        let directory = std::env::temp_dir().join(format!("sim-abort-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["a_run_that_aborts_the_process", "--nocapture"])
            .env(IS_CHILD, "1")
            .env("TMPDIR", &directory)
            .current_dir(&directory)
            .output()
            .unwrap();
        let plan = std::fs::read_to_string(directory.join("chaos-41-aborted.plan"));
        std::fs::remove_dir_all(&directory).unwrap();

        let errors = String::from_utf8_lossy(&child.stderr);
        assert_eq!(child.status.code(), None, "{errors}");
        assert!(errors.contains("seed 41 of chaos FAILED"), "{errors}");
        assert!(errors.contains("the first"), "{errors}");
        assert!(plan.unwrap().contains("seed 41"));
    }

    #[test]
    fn a_logged_error_violates_m2_and_a_warning_does_not() {
        let simulated = simulate(1, None, || async move {
            let nodes = Nodes::default();
            nodes.add_idle(HostId(1));
            let violations = || {
                world::with(|w| {
                    w.failures
                        .iter()
                        .map(|violation| violation.id)
                        .collect::<Vec<_>>()
                })
            };
            nodes
                .spawn(HostId(1), async {
                    tracing::warn!(target: "muster", "expected")
                })
                .await
                .unwrap();
            let after_warning = violations();
            nodes
                .spawn(HostId(1), async {
                    tracing::error!(target: "muster", "unexpected")
                })
                .await
                .unwrap();
            (after_warning, violations())
        });
        assert_eq!(simulated.value.unwrap(), (vec![], vec!["M2-no-errors"]));
    }

    /// Uses the world in its destructor, as a temporary file does.
    struct UsesWorldOnDrop;

    impl Drop for UsesWorldOnDrop {
        fn drop(&mut self) {
            tracing::debug!(target: "muster", "gone");
            world::with(|w| w.now());
        }
    }

    #[test]
    fn what_lies_in_a_nodes_memory_goes_while_there_is_a_world() {
        for text in [
            None,
            Some(Box::new(std::io::sink()) as Box<dyn std::io::Write + Send>),
        ] {
            let simulated = simulate(1, text, || async move {
                let kept = UsesWorldOnDrop;
                Nodes::default().add(HostId(1), move || {
                    let _kept = &kept;
                    std::future::pending()
                });
            });
            assert!(simulated.value.is_ok(), "{:?}", simulated.value);
        }
    }
}
