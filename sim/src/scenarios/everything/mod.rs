//! The workload of `everything`: clients send every kind of request, on so few names that they collide, to three
//! datacenters under faults. The laws of [`sim_invariants::api`] check each response against the reference model.
//!
//! Among a plan's `clients`, n21 and n31 are the only servers of dc2 and dc3.

mod auth;
mod client;
#[cfg(test)]
mod coverage_tests;
mod generate;
mod names;
mod placeholders;
mod probes;
mod reads;
mod round_trip;
#[cfg(test)]
mod tests;
mod writes;

pub use generate::PROFILE;
pub use round_trip::round_trip;

use crate::harness::real_agent::{TOKEN, leader_state};
use crate::harness::script::{configure, insist};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Nodes, RealAgent};
use client::{ApiClient, SharedArchives};
use hyper::Method;
use serde_json::{Value, json};
use sim_invariants::api::{ApiCall, ApiRun, DNS, DefaultTokens, GUEST, PRIMARY, datacenter_of};
use sim_plan::{Plan, Schedule, Workload};
use sim_record::{HostId, Record, Records};
use sim_world::runtime::{JoinHandle, KernelWait};
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// An anti-entropy sync, which comes at least every two minutes.
const SYNCED_WITHIN: Duration = Duration::from_secs(150);

/// The clients of one run.
pub(super) struct ApiWorkload {
    /// `None` without ACLs.
    pub tokens: Option<DefaultTokens>,
}

impl ApiWorkload {
    /// Call it before the agents start.
    pub fn prepare(plan: &Plan) -> ApiWorkload {
        let mut remote = plan.clients.clone();
        remote.retain(|host| datacenter_of(*host) != PRIMARY);

        ApiWorkload {
            tokens: set_up(plan, &remote),
        }
    }

    #[expect(clippy::unused_self, reason = "as in the other workloads")]
    pub fn start(&self, nodes: &Nodes, plan: &Arc<Plan>) -> Vec<JoinHandle<()>> {
        let archives = SharedArchives::default();
        let start = |schedule: Schedule| {
            nodes.spawn_client(
                schedule.client(),
                ApiClient::run(schedule, archives.clone()),
            )
        };
        Schedule::of(plan, Workload::Api).map(start).collect()
    }
}

/// The records of the other datacenters, by name.
pub(super) fn take_remote_records() -> Vec<(String, Record)> {
    let taken = |(host, it): (&HostId, &Records)| (datacenter_of(*host).to_owned(), it.take());
    world::with(|w| w.seen_elsewhere.iter().map(taken).collect())
}

/// The requests of all workloads by kind, and how many the exemptions leave to check.
pub(super) fn counts(run: &ApiRun) -> BTreeMap<&'static str, u64> {
    let count = |is_counted: fn(&ApiCall) -> bool| {
        run.calls.iter().filter(|call| is_counted(call)).count() as u64
    };

    let harmful = run.faults.iter().filter(|it| it.fault.harms());
    let first_fault = harmful.map(|it| it.from).min().unwrap_or(u64::MAX);
    let later = || run.calls.iter().filter(|it| it.time.start > first_fault);
    let must_succeed = later().filter(|it| run.must_succeed(it)).count();
    let timed = later().filter(|it| run.is_timed(it)).count();

    BTreeMap::from([
        ("after-a-fault", later().count() as u64),
        ("after-a-fault-must-succeed", must_succeed as u64),
        ("after-a-fault-timed", timed as u64),
        ("requests", run.calls.len() as u64),
        ("blocking", count(|call| call.url.has("index"))),
        (
            "denied",
            count(|call| call.response.as_ref().is_some_and(|it| it.status == 403)),
        ),
        (
            "rejected",
            count(|call| call.response.as_ref().is_some_and(|it| it.is_rejected)),
        ),
        ("dns", count(|call| call.method == DNS)),
        (
            "remote",
            count(|call| call.datacenter() != datacenter_of(call.agent)),
        ),
    ])
}

/// Configures the datacenters. Returns the default tokens, if there are ACLs.
fn set_up(plan: &Plan, remote: &[HostId]) -> Option<DefaultTokens> {
    let dns = if plan.seed.is_multiple_of(3) {
        names::secret(0)
    } else {
        TOKEN.to_owned()
    };
    federate(plan, remote, &dns);
    plan.agents()
        .into_iter()
        .for_each(|host| configure(host, "ui_config", json!({"enabled": true})));
    world::with(|w| {
        w.seen_elsewhere
            .values()
            .chain([&w.seen])
            .for_each(|it| it.with(|record| record.states = Some(Vec::new())))
    });
    world::with(|w| w.with_acls).then(|| DefaultTokens {
        http: TOKEN.to_owned(),
        dns,
    })
}

/// Makes each of `remote` the only server of its datacenter. `dns` is the agents' token for DNS.
pub(super) fn federate(plan: &Plan, remote: &[HostId], dns: &str) {
    for host in plan.agents() {
        if !remote.is_empty() {
            configure(host, "primary_datacenter", json!(PRIMARY));
        }
        if world::with(|w| w.with_acls) {
            let tokens = json!({"initial_management": TOKEN, "agent": TOKEN, "replication": TOKEN, "dns": dns});
            configure(
                host,
                "acl",
                json!({"enabled": true, "default_policy": "deny", "tokens": tokens}),
            );
        }
    }
    for host in remote {
        world::with(|w| w.seen_elsewhere.insert(*host, Records::default()));
        let peers: Value = plan
            .servers
            .iter()
            .map(|server| server.ip().to_string())
            .collect();
        let settings = json!({
            "datacenter": datacenter_of(*host), "server": true, "bootstrap_expect": 1, "retry_join": [],
            "retry_join_wan": peers, "retry_interval_wan": "1s",
        });
        settings
            .as_object()
            .into_iter()
            .flatten()
            .for_each(|(key, value)| configure(*host, key, value.clone()));
    }
}

/// Waits until the catalog has every agent's registrations, and records a last read of them.
pub(super) async fn await_sync(cluster: &Cluster<RealAgent>, plan: &Plan) {
    let end = now() + SYNCED_WITHIN.as_nanos() as u64;
    for host in plan.agents() {
        while !is_synced(cluster, host).await {
            if now() > end {
                let message = format!(
                    "{SYNCED_WITHIN:?} after the faults the catalog's rows of {host} are not the agent's"
                );
                return world::with(|w| w.fail("C3-catalog-is-union", message));
            }
            KernelWait::after(Duration::from_secs(2)).await;
        }

        let mut connection = Connection::for_probes(host);
        for path in ["/v1/agent/services", "/v1/agent/checks"] {
            let recorded = connection.of_client(0);
            _ = recorded
                .ask(Method::GET, path, Default::default(), client::TIMEOUT)
                .await;
        }
    }
}

async fn is_synced(cluster: &Cluster<RealAgent>, host: HostId) -> bool {
    let read = async |path: &str, fields: [&str; 2]| {
        let rows = insist(host, Method::GET, path, &Value::Null)
            .await
            .unwrap_or_default();
        let rows = rows
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(id, _)| *id != GUEST);
        rows.map(|(id, row)| json!([id, row[fields[0]], row[fields[1]]]))
            .collect::<Vec<_>>()
    };
    let own = [
        read("/v1/agent/services", ["Service", "Port"]).await,
        read("/v1/agent/checks", ["Status", "Notes"]).await,
    ];
    let (Some(state), node) = (leader_state(cluster), host.to_string()) else {
        return false;
    };
    let services = state
        .services()
        .on(&node)
        .filter(|it| ![GUEST, "consul"].contains(&it.id()));
    let mut checks: Vec<_> = state
        .checks()
        .on(&node)
        .filter(|it| it.id() != "serfHealth")
        .collect();
    checks.sort_by_key(|it| it.id());
    let services: Vec<Value> = services
        .map(|it| json!([it.id(), it.name(), it.port()]))
        .collect();
    own == [
        services,
        checks
            .iter()
            .map(|it| json!([it.id(), it.status().as_str(), it.notes()]))
            .collect(),
    ]
}
