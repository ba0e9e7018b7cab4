//! A `muster lock` is killed: its guard releases the lock, also while a server restarts, and a waiter has it long
//! before TTL or lock-delay could expire. All requests are made by the product's code. The simulator has no processes,
//! so `tests/process/` checks that the command has ended by then.
//!
//! Then a holder loses its session while its command runs, and the waiter must sit out the lock-delay.

use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use muster_client::{AgentTransport, HttpRequest, HttpResponse, LockContender};
use muster_runtime::sleep;
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::now;
use sim_world::runtime::{KernelWait, Sim};
use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, io};

/// The TTL and the lock-delay both exceed the hand-over limit, so only a release can meet it.
const TTL: Duration = Duration::from_secs(3600);
const LOCK_DELAY: Duration = Duration::from_secs(60);
/// The lock-delay that a waiter sits out.
const SHORT_LOCK_DELAY: Duration = Duration::from_secs(4);
/// How long a contender waits for the lock.
const TIMEOUT: Duration = Duration::from_secs(50);
/// How long a hand-over may take without faults, and while a server restarts.
const CALM: Duration = Duration::from_secs(5);
const TROUBLED: Duration = Duration::from_secs(40);
/// Attempts to create a session while the cluster forms.
const ATTEMPTS: u32 = 80;

const SOUND: &str = "users' hosts have no faults";

/// The product's client transport on the simulated network.
#[derive(Clone)]
struct SimTransport(HostId);

impl fmt::Display for SimTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl AgentTransport for SimTransport {
    type Runtime = Sim;

    async fn send(&self, request: HttpRequest, timeout: Duration) -> io::Result<HttpResponse> {
        Connection::new(self.0)
            .ask_for_client(request, timeout)
            .await
    }
}

/// Runs the scenario.
pub async fn hand_over() -> Findings {
    let plan = crate::harness::script::generated_plan();
    let cluster = Cluster::<RealAgent>::start(&plan);
    let mut rng = Prng::new(plan.seed, "hand-over", 0);
    let (mut violations, mut counts) = (Vec::new(), BTreeMap::new());
    for (prefix, restarted) in [("calm", None), ("restart", Some(*rng.pick(&plan.servers)))] {
        judged("L10-quick-hand-over", 1);
        match round(&cluster, &plan, &mut rng, prefix, restarted).await {
            Ok(()) => *counts.entry("hand-overs").or_default() += 1,
            Err(why) => violations.push(Violation {
                id: "L10-quick-hand-over",
                message: format!("{prefix}: {why}"),
                at: now(),
            }),
        }
    }

    judged("L14-slot-after-lock-delay", 1);
    let limit = *rng.pick(&[1, 2, 2, 3]);
    let losing = lose_holder(*rng.pick(&plan.clients), limit);
    if let Err(message) = cluster
        .nodes
        .spawn(plan.users[0], losing)
        .await
        .expect(SOUND)
    {
        violations.push(Violation {
            id: "L14-slot-after-lock-delay",
            message,
            at: now(),
        });
    }
    Findings { violations, counts }
}

/// Fills the lock, and ends one holder's session. Another holder then releases its slot and takes it again.
async fn lose_holder(agent: HostId, limit: u64) -> Result<(), String> {
    let acquire = async || {
        let contender = contender(agent, "lost", limit, SHORT_LOCK_DELAY).await?;
        let is_held = contender.acquire(TIMEOUT).await;
        is_held
            .then_some(contender)
            .ok_or_else(|| "the lock was not to be had".to_owned())
    };

    let mut holders = Vec::new();
    for _ in 0..limit {
        holders.push(acquire().await?);
    }

    let lost_at = now();
    holders.remove(0).lose_session().await?;
    if let Some(other) = holders.pop() {
        other.abandon().await?;
        acquire().await?;
    }
    acquire().await?;

    // The leader's clock may run fast.
    let took = Duration::from_nanos(now() - lost_at);
    if took < SHORT_LOCK_DELAY.mul_f64(0.9) {
        return Err(format!(
            "one of {limit} slots was taken {took:?} after its holder was lost"
        ));
    }
    Ok(())
}

/// Fills a mutex or a semaphore, queues one waiter, and kills a holder.
async fn round(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    rng: &mut Prng,
    prefix: &'static str,
    restarted: Option<HostId>,
) -> Result<(), String> {
    let (nodes, user, limit) = (&cluster.nodes, plan.users[0], *rng.pick(&[1, 1, 2, 3]));
    let mut holders = Vec::new();
    for _ in 0..limit {
        let holder = nodes
            .spawn(
                user,
                contender(*rng.pick(&plan.clients), prefix, limit, LOCK_DELAY),
            )
            .await
            .expect(SOUND)?;
        let held = nodes.spawn(user, async move {
            holder.acquire(TIMEOUT).await.then_some(holder)
        });
        holders.push(
            held.await
                .expect(SOUND)
                .ok_or("a free lock was not to be had")?,
        );
    }
    let waiter = nodes
        .spawn(
            user,
            contender(*rng.pick(&plan.clients), prefix, limit, LOCK_DELAY),
        )
        .await
        .expect(SOUND)?;
    let waiting = nodes.spawn(user, async move { waiter.acquire(TIMEOUT).await.then(now) });
    KernelWait::after(Duration::from_millis(*rng.pick(&[1, 20, 3000]))).await;
    let (killed, guard) = (now(), nodes.spawn(user, holders.remove(0).abandon()));
    if let Some(server) = restarted {
        // Before, between or after the guard's requests.
        KernelWait::after(Duration::from_millis(*rng.pick(&[0, 1, 3, 10, 30]))).await;
        nodes.crash(server, Crash::Process);
        KernelWait::after(Duration::from_secs(2)).await;
        nodes.restart(server);
    }
    guard
        .await
        .expect(SOUND)
        .map_err(|why| format!("the guard gave up: {why}"))?;
    let taken = waiting
        .await
        .expect(SOUND)
        .ok_or("the waiter never got the lock")?;
    let took = Duration::from_nanos(
        taken
            .checked_sub(killed)
            .ok_or("the waiter got the lock while it was held")?,
    );
    let allowed = if restarted.is_some() { TROUBLED } else { CALM };
    if took <= allowed {
        Ok(())
    } else {
        Err(format!(
            "the hand-over took {took:?}, more than {allowed:?}"
        ))
    }
}

async fn contender(
    agent: HostId,
    prefix: &'static str,
    limit: u64,
    lock_delay: Duration,
) -> Result<LockContender<SimTransport>, String> {
    for _ in 0..ATTEMPTS {
        if let Ok(contender) =
            LockContender::create(SimTransport(agent), prefix, limit, TTL, lock_delay).await
        {
            return Ok(contender);
        }
        sleep::<Sim>(Duration::from_millis(500)).await;
    }
    Err("no session was to be had".to_owned())
}
