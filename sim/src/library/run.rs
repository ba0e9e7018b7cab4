//! One run of a simulation, and the watchdog that waits for it.

use super::context::{self, Pulse, RunContext, guarded};
use super::plans::{TEST_HOST, agent_of};
use super::{Launcher, Simulation};
use crate::harness::real_agent::leader_state;
use crate::harness::recovery::sees_everyone;
use crate::harness::run::{ViewOptions, current_plan, set_plan, simulate_with};
use crate::harness::script::until;
use crate::harness::{Cluster, Findings, RealAgent, Report};
use sim_plan::Plan;
use sim_record::{Crash, Entry, HostId};
use sim_world::runtime::{JoinHandle, KernelWait};
use sim_world::{self as world, Topic};
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

const BEAT_INTERVAL: Duration = Duration::from_millis(100);
/// In simulated time: for the cluster to form or to recover, and for each step of `setup` and `finally`.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// If the programs start later than this, the plan is postponed by the excess.
const LATEST_START: Duration = Duration::from_secs(2);

/// Runs a plan. The error says why the run was abandoned: its thread cannot be stopped, and is left behind.
pub fn watched(
    simulation: &Simulation,
    plan: Plan,
    options: ViewOptions,
) -> Result<Report, String> {
    let (pulse, (done, result)) = (Arc::new(Pulse::default()), mpsc::channel());
    let (theirs, their_pulse) = (simulation.clone(), pulse.clone());
    let thread = std::thread::Builder::new()
        .spawn(move || drop(done.send(simulate(theirs, plan, options, their_pulse))));
    thread.map_err(|error| format!("cannot start a thread: {error}"))?;
    let mut beats = 0;
    // Looks four times within the timeout, so that it is not exceeded by much.
    let mut silences = 0;
    while silences < 4 {
        match result.recv_timeout(simulation.stall_timeout / 4) {
            Ok(report) => return Ok(report),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                return Err("a destructor panicked when the run was over".to_owned());
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
        let before = std::mem::replace(&mut beats, pulse.beats.load(Ordering::Relaxed));
        silences = if beats == before { silences + 1 } else { 0 };
    }
    let who = simulation
        .names()
        .remove(&HostId(pulse.polled.load(Ordering::Relaxed)))
        .unwrap_or_else(|| "the run".to_owned());
    Err(format!(
        "{who}: blocks: simulated time has stood still at {:.1} s for {:?} of real time\n\
         All hosts share one thread. Look for a loop without an await, std::thread::sleep, real I/O, or a lock that is held \
         across an await. `stall_timeout` allows more time.",
        BEAT_INTERVAL.as_secs_f64() * beats as f64,
        simulation.stall_timeout
    ))
}

fn simulate(simulation: Simulation, plan: Plan, options: ViewOptions, pulse: Arc<Pulse>) -> Report {
    let (shared, end) = (Arc::new(plan.clone()), options.until);
    let mut finished = simulate_with(plan.seed, options, move || async move {
        set_plan(shared.clone());
        let context = context::begin(simulation.names(), pulse);
        context
            .names
            .iter()
            .for_each(|(host, name)| world::timeline::name(*host, name.clone()));
        let drifts = shared
            .drifts
            .iter()
            .copied()
            .filter(|(host, _)| !shared.users.contains(host))
            .collect();
        let cluster = Cluster::<RealAgent>::start(&Plan {
            users: Vec::new(),
            drifts,
            ..Plan::clone(&shared)
        });
        tokio::select! {
            biased;
            () = context.has_failed.notified() => {}
            () = KernelWait::after(end.unwrap_or_default()), if end.is_some() => {}
            () = beat(&context) => {}
            ending = phases(&simulation, &cluster, &shared) => {
                if let Err(message) = ending {
                    context.fail("timeout", message);
                }
            }
        }
        context.is_over.set(true);
        // The programs' destructors may use the state, and the state's may use the world.
        let hosts = cluster
            .nodes
            .everyone()
            .into_iter()
            .filter(|host| shared.users.contains(host));
        // These crashes are no faults, and must not be drawn.
        let timeline = world::with(|w| w.timeline.take());
        hosts.for_each(|host| cluster.nodes.crash(host, Crash::Process));
        world::with(|w| w.timeline = timeline);
        KernelWait::after(Duration::from_millis(1)).await;
        drop(context.states.take());
        let violations = Vec::from_iter(context.failure.take());
        world::record(Entry::with(
            "end",
            0,
            0,
            format!("{violations:?}").as_bytes(),
        ));
        Some(Findings {
            violations,
            ..Findings::default()
        })
    });
    // Muster's other invariants presume the simulator's workloads, and count a program's logged error
    // as a violation.
    finished
        .footprint
        .failures
        .retain(|violation| sim_invariants::raft::holds_for_any_workload(violation.id));
    Report::new(plan, finished)
}

async fn beat(context: &RunContext) {
    loop {
        KernelWait::after(BEAT_INTERVAL).await;
        context.beat();
    }
}

async fn phases(
    simulation: &Simulation,
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
) -> Result<(), String> {
    await_cluster(cluster, plan, "formed").await?;
    start_host(cluster, TEST_HOST, super::launcher(|| async { Ok(()) }));
    for step in &simulation.setup {
        run_step(cluster, "setup", step.clone()).await?;
    }
    simulation
        .host_ids()
        .zip(&simulation.hosts)
        .for_each(|(id, host)| start_host(cluster, id, host.launcher.clone()));
    plan.drifts
        .iter()
        .filter(|(host, _)| plan.users.contains(host))
        .for_each(|(host, ppm)| cluster.nodes.drift(*host, *ppm));

    // The injector counts from its call, and the plan from the start of the run.
    let passed = Duration::from_nanos(world::now()).min(LATEST_START);
    let (storm, mut shifted) = (
        KernelWait::after(plan.storm.saturating_sub(passed)),
        plan.clone(),
    );
    shifted
        .scheduled_faults
        .iter_mut()
        .for_each(|scheduled| scheduled.at = scheduled.at.saturating_sub(passed));
    cluster.inject_faults(&shifted).await;
    storm.await;
    context::current().faults_are_over.set(true);
    world::with(|w| w.note(Topic::Cluster, "the faults are over".to_owned()));

    await_cluster(cluster, plan, "recovered").await?;
    KernelWait::after(simulation.recovery).await;
    for check in &simulation.finally {
        run_step(cluster, "finally", check.clone()).await?;
    }
    Ok(())
}

/// Waits until there is a leader, all agents see each other, and the catalog has them as healthy, which sessions need.
async fn await_cluster(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    verb: &str,
) -> Result<(), String> {
    let is_whole = || {
        let Some(state) = leader_state(cluster) else {
            return false;
        };
        let is_healthy = |host: &HostId| {
            let check = state
                .nodes()
                .at_address(host.ip())
                .and_then(|node| state.checks().get(node.spec.name.as_str(), "serfHealth"));
            check.is_some_and(|check| check.status().is_passing())
        };
        plan.agents().iter().all(is_healthy) && sees_everyone(cluster, plan)
    };
    let late = || {
        format!(
            "the cluster: has not {verb} within {STEP_TIMEOUT:?} without faults; MUSTER_SIM_LOG=info shows the agents' logs"
        )
    };
    until(STEP_TIMEOUT, is_whole)
        .await
        .then_some(())
        .ok_or_else(late)
}

fn start_host(cluster: &Cluster<RealAgent>, host: HostId, launcher: Launcher) {
    context::current()
        .agents
        .borrow_mut()
        .insert(host, agent_of(&current_plan(), host));
    cluster.nodes.add(host, move || {
        let launcher = launcher.clone();
        async move {
            context::current()
                .agents
                .borrow_mut()
                .insert(host, agent_of(&current_plan(), host));
            execute(launcher).await;
            if host != TEST_HOST && !context::current().is_over.get() {
                super::program::log("the program has returned");
            }
            // The host's other tasks would end with this one.
            std::future::pending().await
        }
    });
}

fn execute(launcher: Launcher) -> impl Future<Output = ()> {
    guarded(async move { context::require(launcher().await).unwrap_or_default() })
}

async fn run_step(cluster: &Cluster<RealAgent>, what: &str, step: Launcher) -> Result<(), String> {
    let task = cluster.nodes.spawn(TEST_HOST, async move {
        let local = JoinHandle::spawn_local(execute(step));
        local.await
    });
    tokio::select! {
        biased;
        Ok(Ok(())) = task => Ok(()),
        () = KernelWait::after(STEP_TIMEOUT) => Err(format!("test: `{what}` has not returned within {STEP_TIMEOUT:?} of simulated time")),
    }
}
