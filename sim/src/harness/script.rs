//! What scenarios with a script have in common. They make their own faults, at moments that depend on the cluster.

use crate::harness::run::current_plan;
use crate::harness::workload::Connection;
use crate::plan::Plan;
use crate::record::Who;
use crate::record::syntax::Words;
use crate::world::runtime::KernelWait;
use crate::world::{self, Topic, now};
use hyper::Method;
use serde_json::Value;
use std::time::Duration;

/// Time between looks.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The plan of this run, with the script's machines.
pub fn plan(servers: &[Who], clients: &[Who], users: &[Who]) -> Plan {
    Plan { servers: servers.to_vec(), clients: clients.to_vec(), users: users.to_vec(), ..Plan::clone(&current_plan()) }
}

/// The same with machines that the seed draws, among them two client agents and two users at least.
pub fn drawn_plan() -> Plan {
    let mut plan = plan(&[], &[], &[]);
    let latency = plan.latency.clone();
    plan.draw_nodes(None, 2);
    Plan { latency, ..plan }
}

/// Writes a setting into the configuration that the agent of `who` starts with.
pub fn configure(who: Who, key: &str, value: Value) {
    world::with(|w| w.settings.entry(who).or_default().insert(key.to_owned(), value));
}

/// Waits until it is so, at most for `patience`; says whether it came to be.
pub async fn until(patience: Duration, is_so: impl Fn() -> bool) -> bool {
    let end = now() + patience.as_nanos() as u64;
    while !is_so() {
        if now() > end {
            return false;
        }
        KernelWait::after(LOOK_AGAIN).await;
    }
    true
}

/// Cuts both ways between one host and others.
pub fn cut(one: Who, others: &[Who]) {
    relink(one, others, world::Weather::cut, "is cut off from");
}

/// Takes a [`cut`] back.
pub fn mend(one: Who, others: &[Who]) {
    relink(one, others, world::Weather::mend, "is connected again to");
}

fn relink(one: Who, others: &[Who], change: fn(&mut world::Weather, Who, Who), verb: &str) {
    let others: Vec<Who> = others.iter().copied().filter(|other| *other != one).collect();
    world::with(|w| {
        w.tell(Topic::Script, format!("{one} {verb} {}", others.words()));
        for other in others {
            change(&mut w.weather, one, other);
            change(&mut w.weather, other, one);
        }
    });
}

/// Tells what the script does.
pub fn tell(text: String) {
    world::with(|w| w.tell(Topic::Script, text));
}

/// Asks an agent for up to half a minute until it answers 200, and returns the JSON of that answer.
pub async fn insist(agent: Who, method: Method, path: &str, body: &Value) -> Result<Value, String> {
    let end = now() + 30_000_000_000;
    loop {
        match Connection::new(agent).ask(method.clone(), path, body.to_string().into(), Duration::from_secs(10)).await {
            Ok(reply) if reply.status == 200 => return Ok(serde_json::from_slice(&reply.body).unwrap_or_default()),
            other if now() > end => return Err(format!("{agent} answers {method} {path} with {:?}", other.map(|reply| reply.body))),
            _ => KernelWait::after(Duration::from_millis(200)).await,
        }
    }
}
