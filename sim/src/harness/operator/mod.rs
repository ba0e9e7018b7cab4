//! The operator of a run: provisions the agents, and follows the runbooks of the plan.
//!
//! It uses the HTTP API, the agents' error messages and their files, as the manual tells a person to. Where it stops a
//! host, it injects an ordinary fault, so that the invariants need not know of runbooks.

mod abandoned;
mod absences;
mod maintenance;
mod migration;
pub(crate) mod provisioning;
pub(crate) mod releases;
mod secrets;
mod servers;

use crate::harness::fault::Faults;
use crate::harness::run::current_plan;
use crate::harness::script::note;
use crate::harness::workload::Connection;
use hyper::Method;
use serde_json::Value;
use sim_plan::Plan;
use sim_record::judgements::judged;
use sim_record::{HostId, PlanSyntax, Prng, Runbook};
use sim_world::runtime::{JoinHandle, KernelWait};
use sim_world::{self as world, now};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use migration::{aged_archive, follow_old_cluster};

const FINISHES: &str = "E1-runbook-finishes";

/// The time for a runbook after the last fault. A dead server keeps its name and its vote for a minute.
const FINISHES_WITHIN: Duration = Duration::from_secs(120);
/// Longer than an agent holds a request while there is no leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

thread_local! {
    static LOGBOOK: RefCell<Logbook> = RefCell::default();
}

/// What the operators of a run tell each other.
#[derive(Default)]
struct Logbook {
    /// The runbooks that were begun, each with whether it has finished.
    begun: Vec<(Runbook, JoinHandle<bool>)>,
    /// Whether agents may differ in their gossip keys. A new agent could then get the wrong one.
    has_open_key_rotation: bool,
    is_rotating_key: bool,
    /// The gossip keys whose install has an unknown outcome.
    abandoned_keys: Vec<String>,
    /// The agent that is kept down while secrets are replaced.
    absent: Option<HostId>,
    /// Whether a server has a needless `peers.json`, and may have to be replaced.
    has_stray_file: bool,
    /// Whether the server of an abandoned recovery has yet to be stopped for good.
    has_abandoned_server: bool,
    /// Whether the servers may have left the format level of the older release.
    may_be_finalized: bool,
}

/// The step at which the operator's time ran out.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Abandoned(String);

/// One person at one task.
struct Operator {
    faults: Faults,
    plan: Arc<Plan>,
    rng: Prng,
    deadline: u64,
}

/// Begins `runbook`, and abandons it after `lasts`.
pub(crate) fn begin(faults: &Faults, runbook: Runbook, lasts: Duration) {
    let mut operator = Operator::new(faults, lasts);

    let task = JoinHandle::spawn_local(async move {
        let outcome = record_work(runbook, operator.follow(runbook)).await;
        match &outcome {
            Ok(()) => note(format!("the operator has finished {}", runbook.words())),
            Err(step) => note(format!("the operator abandons {}: {step}", runbook.words())),
        }
        outcome.is_ok()
    });
    LOGBOOK.with_borrow_mut(|log| log.begun.push((runbook, task)));
}

/// After the last fault: completes each runbook that was abandoned, and waits until every agent is provisioned.
pub(crate) async fn finish(faults: &Faults) {
    let mut abandoned = Vec::new();
    let mut replacement = None;

    for (runbook, task) in LOGBOOK.with_borrow_mut(|log| std::mem::take(&mut log.begun)) {
        let has_finished = task.await.expect("the operator's host has no faults");
        judged(FINISHES, usize::from(has_finished));

        match runbook {
            Runbook::ReplaceServer(_)
            | Runbook::RecoverByPeers
            | Runbook::NeedlessRecovery(_)
            | Runbook::AbandonedRecovery => replacement = Some(runbook),
            // They are abandoned only before their first step.
            Runbook::Absence(_) | Runbook::Compromise(_) => {}
            _ if has_finished || abandoned.contains(&runbook) => {}
            _ => abandoned.push(runbook),
        }
    }

    provisioning::await_agents().await;
    if let Some(runbook) = replacement {
        let mut operator = Operator::new(faults, FINISHES_WITHIN);
        let outcome = record_work(runbook, operator.seat_new_servers()).await;
        require("replacing servers", outcome);
    }
    for runbook in abandoned {
        let mut operator = Operator::new(faults, FINISHES_WITHIN);
        let outcome = record_work(runbook, operator.follow(runbook)).await;
        require(&runbook.words(), outcome);
        provisioning::await_agents().await;
    }
}

/// Records how long the `steps` of `runbook` take, because only then can they explain an election.
async fn record_work<T>(runbook: Runbook, steps: impl Future<Output = T>) -> T {
    let began = now();
    let place = world::with(|w| {
        w.seen.with(|record| {
            record.operator_work.push((runbook, began..u64::MAX));
            record.operator_work.len() - 1
        })
    });

    let outcome = steps.await;

    let ended = now();
    world::with(|w| {
        w.seen
            .with(|record| record.operator_work[place].1.end = ended)
    });
    outcome
}

fn require(what: &str, outcome: Result<(), Abandoned>) {
    judged(FINISHES, 1);

    match outcome {
        Ok(()) => note(format!("the operator has finished {what}")),
        Err(step) => fail(
            FINISHES,
            format!("without faults, {what} does not finish within {FINISHES_WITHIN:?}: {step}"),
        ),
    }
}

fn fail(id: &'static str, message: String) {
    world::with(|w| w.fail(id, message));
}

/// The name that the agent of `host` starts with.
pub(crate) fn node_name(host: HostId) -> String {
    let configured = world::with(|w| {
        let name = w.settings.get(&host)?.get("node_name")?;
        Some(name.as_str()?.to_owned())
    });
    configured.unwrap_or_else(|| host.to_string())
}

fn is_of_an_agent(plan: &Plan, name: &str) -> bool {
    plan.agents()
        .into_iter()
        .any(|host| node_name(host) == name)
}

fn has_started(host: HostId) -> bool {
    world::with(|w| w.host(host).has_started && !w.host(host).is_stopping)
}

/// The items of a JSON array.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Operator {
    fn new(faults: &Faults, lasts: Duration) -> Operator {
        let plan = current_plan();
        Operator {
            faults: faults.clone(),
            rng: Prng::new(plan.seed, "operator", now()),
            deadline: now() + lasts.as_nanos() as u64,
            plan,
        }
    }

    async fn follow(&mut self, runbook: Runbook) -> Result<(), Abandoned> {
        match runbook {
            Runbook::ReplaceServer(host) => self.replace_server(host).await,
            Runbook::RecoverByPeers => self.recover_by_peers().await,
            Runbook::NeedlessRecovery(host) => self.recover_needlessly(host).await,
            Runbook::AbandonedRecovery => self.recover_twice().await,
            Runbook::RotateKey => self.rotate_key().await,
            Runbook::RotateCa => self.rotate_ca().await,
            Runbook::Revoke(host) => self.revoke(host).await,
            Runbook::Absence(host) => self.rotate_during_absence(host).await,
            Runbook::Compromise(host) => self.recover_from_theft(host).await,
            Runbook::Upgrade => self.upgrade().await,
            Runbook::Rollback => self.roll_back().await,
            Runbook::Finalize => self.finalize().await,
            Runbook::Migrate => self.switch().await,
            Runbook::AbortMigration => self.abort_switch().await,
            Runbook::Downtime(days) => {
                self.power_off(days).await;
                Ok(())
            }
        }
    }

    /// Makes this operator carry on until the faults are over, and for the usual time afterwards.
    fn commit_to_finish(&mut self) {
        let storm_left = (self.plan.storm.as_nanos() as u64).saturating_sub(now());
        self.deadline = now() + storm_left + FINISHES_WITHIN.as_nanos() as u64;
    }

    fn time_left(&self) -> Duration {
        Duration::from_nanos(self.deadline.saturating_sub(now()))
    }

    /// Sleeps before the next attempt at `step`, unless the time is over.
    async fn pause(&self, delay: Duration, step: impl ToString) -> Result<(), Abandoned> {
        KernelWait::after(delay.min(self.time_left())).await;

        if self.time_left().is_zero() {
            Err(Abandoned(step.to_string()))
        } else {
            Ok(())
        }
    }

    async fn wait_for(&self, what: &str, condition: impl Fn() -> bool) -> Result<(), Abandoned> {
        while !condition() {
            let step = format_args!("waiting for {what}");
            self.pause(POLL_INTERVAL, step).await?;
        }
        Ok(())
    }

    /// Sends one request to `agent`. `line` is a method and a path below `/v1/`. An error has the response.
    async fn ask(&self, agent: HostId, line: &str, body: &Value) -> Result<Value, String> {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let method: Method = method.parse().expect("a method");
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };

        let timeout = REQUEST_TIMEOUT.min(self.time_left());
        let mut connection = match method {
            Method::GET => Connection::for_probes(agent),
            _ => Connection::new(agent),
        };
        let reply = connection
            .ask(method, &format!("/v1/{path}"), body.into(), timeout)
            .await
            .map_err(|_| format!("{agent} does not answer {line}"))?;

        if reply.status == 200 {
            Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
        } else {
            let text = String::from_utf8_lossy(&reply.body);
            Err(format!(
                "{agent} answers {line} with {} {text}",
                reply.status
            ))
        }
    }

    /// A server that runs, if there is one.
    fn any_server(&mut self) -> HostId {
        let mut running = self.plan.servers.clone();
        running.retain(|host| has_started(*host));

        if running.is_empty() {
            self.plan.servers[0]
        } else {
            *self.rng.pick(&running)
        }
    }

    /// Repeats a request at changing servers until it succeeds.
    async fn insist(&mut self, line: &str, body: &Value) -> Result<Value, Abandoned> {
        self.insist_on(line, body, |_| true).await
    }

    /// Repeats a request at changing servers until its response is as `expected`.
    async fn insist_on(
        &mut self,
        line: &str,
        body: &Value,
        expected: impl Fn(&Value) -> bool,
    ) -> Result<Value, Abandoned> {
        loop {
            let server = self.any_server();
            let step = match self.ask(server, line, body).await {
                Ok(response) if expected(&response) => return Ok(response),
                Ok(response) => format!("{server} answers {line} with {response}"),
                Err(failure) => failure,
            };
            self.pause(RETRY_DELAY, step).await?;
        }
    }

    /// Prunes a node whose host has got another name. Such a member holds up rotations and upgrades.
    async fn prune_if_gone(&mut self, name: &str) {
        if is_of_an_agent(&self.plan, name) {
            return;
        }

        // Whoever waits for this node tries again.
        let server = self.any_server();
        let line = format!("PUT agent/force-leave/{name}?prune");
        let _ = self.ask(server, &line, &Value::Null).await;
    }

    /// Removes a node from the catalog that has a `serfHealth` check, and yet no agent.
    async fn deregister_if_stray(&mut self, name: &str) {
        if !is_of_an_agent(&self.plan, name) {
            let removal = (now(), name.to_owned());
            world::with(|w| w.seen.with(|record| record.operator_removals.push(removal)));

            let (server, node) = (self.any_server(), serde_json::json!({"Node": name}));
            let _ = self.ask(server, "PUT catalog/deregister", &node).await;
        }
    }

    /// Prunes the members whose hosts have got other names, and returns the list as it was.
    async fn prune_members(&mut self) -> Result<Value, Abandoned> {
        let members = self.insist("GET agent/members", &Value::Null).await?;

        for name in items(&members).filter_map(|member| member["Name"].as_str()) {
            self.prune_if_gone(name).await;
        }
        Ok(members)
    }
}
