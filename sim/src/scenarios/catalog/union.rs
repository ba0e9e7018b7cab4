//! Compares the catalog with the agents' registrations.

use super::TIMEOUT;
use super::plan::CatalogPlan;
use super::recorder::{CatalogRecorder, now};
use crate::harness::operator::node_name;
use crate::harness::real_agent::leader_state;
use crate::harness::{Cluster, RealAgent};
use muster_agent::http::Backend;
use muster_leader::reconcile::SERVERS;
use muster_model::CheckStatus;
use muster_node::local::LocalView;
use muster_query::{Query, Rows, WholeNode};
use muster_state::State;
use muster_state::checks::SERF_HEALTH;
use sim_invariants::catalog::observed::{InstanceOp, InstanceRequest, Union};
use sim_plan::Plan;
use sim_record::HostId;
use sim_world::runtime::KernelWait;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the catalog agrees with the agents.
pub async fn settle(
    cluster: &Cluster<RealAgent>,
    plan: &CatalogPlan,
    recorder: &CatalogRecorder,
) -> Union {
    let from = now();
    loop {
        let differences = differences(cluster, &plan.base);
        let at = now();
        if differences.is_empty() || at > from + TIMEOUT.as_nanos() as u64 {
            let agreed = differences.is_empty().then_some(at);
            return Union {
                from,
                agreed,
                differences,
                forgotten: forgotten(cluster, plan, recorder),
            };
        }
        KernelWait::after(POLL_INTERVAL).await;
    }
}

/// The differences between the leader's catalog and the agents.
pub fn differences(cluster: &Cluster<RealAgent>, plan: &Plan) -> Vec<String> {
    let Some(state) = leader_state(cluster) else {
        return vec!["nobody leads".to_owned()];
    };
    let mut found = Vec::new();
    for host in plan.agents() {
        match cluster.agent(host) {
            Some(agent) => found.extend(of_agent(
                host,
                plan.all_servers().contains(&host),
                &agent.0.local(),
                &state,
            )),
            None => found.push(format!("{host} does not run")),
        }
    }
    found
}

fn of_agent(host: HostId, server: bool, local: &LocalView, state: &State) -> Vec<String> {
    let Some(node) = whole(state, &node_name(host)) else {
        return vec![format!("{host} is not in the catalog")];
    };
    let mut found = Vec::new();
    let mut wanted: BTreeSet<String> = local
        .services
        .values()
        .map(|service| {
            instance(
                &service.spec.id,
                &service.spec.name,
                &service.spec.tags,
                service.spec.port,
            )
        })
        .collect();
    let mut listed: BTreeSet<String> = BTreeSet::new();
    for service in &node.services {
        let tags: Vec<String> = service.tags().iter().map(ToString::to_string).collect();
        if service.id() == SERVERS {
            found.extend((!server).then(|| format!("{host} is no server, and is listed as one")));
        } else {
            listed.insert(instance(
                service.id(),
                service.name(),
                &tags,
                service.port(),
            ));
        }
    }
    found.extend(
        (server && !node.services.iter().any(|service| service.id() == SERVERS))
            .then(|| format!("{host} is not listed as a server")),
    );
    wanted.extend(local.checks.values().map(|row| {
        check(
            &row.definition.id,
            &row.definition.service_id,
            row.status.as_str(),
        )
    }));
    for row in &node.checks {
        if row.id() == SERF_HEALTH {
            found.extend(
                (*row.status() != CheckStatus::Passing)
                    .then(|| format!("{host} runs and is {}", row.output())),
            );
        } else {
            listed.insert(check(row.id(), row.service_id(), row.status().as_str()));
        }
    }
    found.extend(
        wanted
            .difference(&listed)
            .map(|line| format!("{host} has {line}, the catalog has not")),
    );
    found.extend(
        listed
            .difference(&wanted)
            .map(|line| format!("the catalog has {line} of {host}, which has not")),
    );
    found
}

fn instance(id: &str, name: &str, tags: &[String], port: i64) -> String {
    format!("instance {id} of {name} {tags:?}:{port}")
}

fn check(id: &str, service: &str, status: &str) -> String {
    format!("check {id} of {service:?} = {status}")
}

fn whole(state: &State, node: &str) -> Option<WholeNode> {
    let answer = Query::WholeNode {
        node: node.to_owned(),
    }
    .answer(state);
    let Rows::WholeNode(found) = answer.rows.into_rows() else {
        unreachable!("a query for a whole node returns one")
    };
    found
}

/// Acknowledged registrations that an agent lost, and deregistered ones that it still has.
fn forgotten(
    cluster: &Cluster<RealAgent>,
    plan: &CatalogPlan,
    recorder: &CatalogRecorder,
) -> Vec<String> {
    let mut found = Vec::new();
    for (number, instance) in plan.instances.iter().enumerate() {
        let last: Option<InstanceRequest> = recorder.with(|seen| {
            seen.orders
                .iter()
                .rfind(|order| order.instance == number)
                .copied()
        });
        let Some((order, agent)) = last
            .filter(|order| order.done.is_some())
            .zip(cluster.agent(instance.agent))
        else {
            continue;
        };
        let local: Arc<LocalView> = agent.0.local();
        let there = local.services.contains_key(&instance.id);
        let out = local
            .checks
            .contains_key(&*format!("_service_maintenance:{}", instance.id));
        let should = match order.action {
            InstanceOp::Register(_) | InstanceOp::MaintenanceOff => {
                there && (!out || matches!(order.action, InstanceOp::Register(_)))
            }
            InstanceOp::MaintenanceOn => there && out,
            InstanceOp::Deregister => !there,
        };
        if !should {
            let now = if !there {
                "does not have it"
            } else if out {
                "has it in maintenance"
            } else {
                "has it in use"
            };
            let message = format!(
                "{} {now}, against the last order for {} that it acknowledged",
                instance.agent, instance.id
            );
            found.push(message);
        }
    }
    found
}
