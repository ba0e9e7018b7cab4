//! A host dies while it holds locks. Sessions bound to its node's health end with it, whatever other checks they name,
//! and a waiter gets such a lock with its first request after waking. No other session ends.

use crate::harness::workload::{Connection, Reply};
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use muster_runtime::sleep;
use serde_json::{Value, json};
use sim_record::judgements::judges;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::now;
use sim_world::runtime::{KernelWait, Sim};
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout of requests that do not block.
const TIMEOUT: Duration = Duration::from_secs(9);
/// Attempts to get a session and a lock while the cluster forms, and the delay between them.
const ATTEMPTS: u32 = 80;
const PAUSE: Duration = Duration::from_millis(500);
/// How long a dead host may keep its locks: gossip must detect the death, and the leader must accept it.
const WITHIN: Duration = Duration::from_secs(40);

/// Whether a session ends when its node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ends {
    WithItsNode,
    Never,
}

/// The variants of a session's check list. `own` is a check that its client keeps passing.
const ASKED: &[(&str, Ends)] = &[
    (r#"{"LockDelay":"1ms"}"#, Ends::WithItsNode),
    (r#"{"LockDelay":"1ms","Checks":["own"]}"#, Ends::WithItsNode),
    (
        r#"{"LockDelay":"1ms","Checks":["own"],"NodeChecks":["serfHealth"]}"#,
        Ends::WithItsNode,
    ),
    (r#"{"LockDelay":"1ms","Checks":null}"#, Ends::Never),
    (r#"{"LockDelay":"1ms","NodeChecks":["own"]}"#, Ends::Never),
];

/// The result of waiting for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waited {
    /// The lock was never released.
    InVain,
    /// The lock was released, and the first request acquired it.
    Got,
    /// The lock was released, but the first request was rejected.
    Refused,
    /// A request got no response.
    Unknown,
}

/// Runs the scenario.
pub async fn dead_holder() -> Findings {
    let plan = crate::harness::script::generated_plan();
    let cluster = Cluster::<RealAgent>::start(&plan);
    let mut rng = Prng::new(plan.seed, "dead-holder", 0);
    let doomed = *rng.pick(&plan.clients);
    let mut holders = Vec::new();
    for (number, (asked, ends)) in ASKED.iter().enumerate() {
        let machine = if rng.chance(750_000) {
            doomed
        } else {
            *rng.pick(&plan.clients)
        };
        let due = if machine == doomed {
            *ends
        } else {
            Ends::Never
        };
        let holding = cluster
            .nodes
            .spawn(plan.users[0], hold(machine, number, asked));
        holders.push((*asked, due, holding));
    }
    let (mut taken, mut violations) = (Vec::new(), Vec::new());
    for (asked, due, holding) in holders {
        match holding.await.expect("users' hosts have no faults") {
            Some(held) => taken.push((asked, due, held)),
            None => violations.push(Violation {
                id: "L8-dead-node-lets-go",
                message: format!("there was no lock to be had with {asked}"),
                at: now(),
            }),
        }
    }
    // Only after all locks are held, since the wait counts from here.
    let mut waiting = Vec::new();
    for (asked, due, held) in taken {
        let server = *rng.pick(&plan.servers);
        waiting.push((
            asked,
            due,
            cluster.nodes.spawn(plan.users[1], wait(server, held)),
        ));
    }
    KernelWait::after(Duration::from_secs(3)).await;
    cluster.nodes.crash(doomed, Crash::Power);
    let mut counts = BTreeMap::from([("free", 0), ("kept", 0), ("unknown", 0)]);
    for (asked, due, waiting) in waiting {
        let waited = waiting.await.expect("users' hosts have no faults");
        violations.extend(check(asked, due, waited, now()));
        let what = match waited {
            Waited::Got | Waited::Refused => "free",
            Waited::InVain => "kept",
            Waited::Unknown => "unknown",
        };
        *counts.entry(what).or_default() += 1;
    }
    Findings { violations, counts }
}

fn check(asked: &str, due: Ends, waited: Waited, at: u64) -> Option<Violation> {
    judges("L8-dead-node-lets-go", !matches!(waited, Waited::Unknown));
    judges(
        "L9-first-try",
        matches!(waited, Waited::Got | Waited::Refused),
    );

    let (id, message) = match (due, waited) {
        (_, Waited::Unknown) | (Ends::WithItsNode, Waited::Got) | (Ends::Never, Waited::InVain) => {
            return None;
        }
        (Ends::WithItsNode, Waited::InVain) => (
            "L8-dead-node-lets-go",
            "keeps its lock although its host is dead",
        ),
        (Ends::WithItsNode, Waited::Refused) => (
            "L9-first-try",
            "lost its lock, and who was woken by that was refused it",
        ),
        (Ends::Never, Waited::Got | Waited::Refused) => (
            "L8-dead-node-lets-go",
            "lost its lock although nothing it stands on failed",
        ),
    };
    Some(Violation {
        id,
        message: format!("the session of {asked} {message}"),
        at,
    })
}

struct Held {
    key: String,
    /// The index at which it was acquired.
    index: u64,
}

/// Takes a lock with a session of `machine`.
async fn hold(machine: HostId, number: usize, asked: &'static str) -> Option<Held> {
    let mut agent = Connection::new(machine);
    let own = json!({"Name": "own", "TTL": "1h", "Status": "passing"}).to_string();
    for attempt in 0..ATTEMPTS {
        sleep::<Sim>(PAUSE).await;
        if ask(&mut agent, Method::PUT, "/v1/agent/check/register", &own)
            .await
            .is_none()
        {
            continue;
        }
        let Some(session) = create(&mut agent, asked).await else {
            continue;
        };
        // An attempt without a response may have locked its key for good.
        let key = format!("held/{number}-{attempt}");
        if take(&mut agent, &key, &session).await == Some(true) {
            let index = index(&ask(&mut agent, Method::GET, &format!("/v1/kv/{key}"), "").await?)?;
            return Some(Held { key, index });
        }
    }
    None
}

/// Waits until the lock is free, then tries to acquire it at once.
async fn wait(server: HostId, held: Held) -> Waited {
    let mut agent = Connection::new(server);
    let Some(session) = create(&mut agent, r#"{"Checks":null,"LockDelay":"1ms"}"#).await else {
        return Waited::Unknown;
    };
    let path = format!(
        "/v1/kv/{}?index={}&wait={}s",
        held.key,
        held.index,
        WITHIN.as_secs()
    );
    let Ok(woken) = agent.ask(Method::GET, &path, "".into(), WITHIN * 2).await else {
        return Waited::Unknown;
    };
    if index(&woken).is_none_or(|index| index <= held.index) {
        return Waited::InVain;
    }
    match take(&mut agent, &held.key, &session).await {
        Some(true) => Waited::Got,
        Some(false) => Waited::Refused,
        None => Waited::Unknown,
    }
}

async fn create(agent: &mut Connection, asked: &str) -> Option<String> {
    let made = ask(agent, Method::PUT, "/v1/session/create", asked).await?;
    serde_json::from_slice::<Value>(&made.body).ok()?["ID"]
        .as_str()
        .map(str::to_owned)
}

async fn take(agent: &mut Connection, key: &str, session: &str) -> Option<bool> {
    let took = ask(
        agent,
        Method::PUT,
        &format!("/v1/kv/{key}?acquire={session}"),
        "x",
    )
    .await?;
    Some(took.body.trim_ascii() == b"true")
}

async fn ask(agent: &mut Connection, method: Method, path: &str, body: &str) -> Option<Reply> {
    agent
        .ask(method, path, body.to_owned().into(), TIMEOUT)
        .await
        .ok()
        .filter(|reply| reply.status == 200)
}

fn index(reply: &Reply) -> Option<u64> {
    reply
        .headers
        .get("x-consul-index")?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::{Ends, Waited, check};

    #[test]
    fn a_dead_host_that_keeps_a_lock_is_blamed_and_so_is_a_refusal_after_waking() {
        let of = |due, waited| check("{}", due, waited, 0).map(|violation| violation.id);
        assert_eq!(
            [
                of(Ends::WithItsNode, Waited::Got),
                of(Ends::Never, Waited::InVain),
                of(Ends::Never, Waited::Unknown)
            ],
            [None; 3]
        );
        assert_eq!(
            of(Ends::WithItsNode, Waited::InVain),
            Some("L8-dead-node-lets-go")
        );
        assert_eq!(of(Ends::Never, Waited::Got), Some("L8-dead-node-lets-go"));
        assert_eq!(of(Ends::WithItsNode, Waited::Refused), Some("L9-first-try"));
    }
}
