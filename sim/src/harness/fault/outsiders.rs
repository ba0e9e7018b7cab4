//! Agents that do not belong to the cluster: clones of its hosts, and a second cluster.

use super::operator;
use crate::harness::Nodes;
use crate::harness::cluster::Role;
use crate::harness::run::current_plan;
use crate::harness::script::configure;
use muster_assembly::ShutdownMode;
use serde_json::json;
use sim_plan::outsiders::{
    ABANDONED_SERVER, CLIENT_CLONE, FOREIGN_AGENTS, FOREIGN_CLIENT, FOREIGN_SERVERS, OLD_SERVER,
    SERVER_CLONE, WANDERER,
};
use sim_plan::{Feature, Plan};
use sim_record::fault::{CloneEnd, Encounter};
use sim_record::{Crash, Fault, HostId, Records};
use sim_world as world;
use sim_world::runtime::{JoinHandle, KernelWait};
use std::sync::Arc;
use std::time::Duration;

/// How long a clone gets to announce that it leaves.
const LEAVES_WITHIN: Duration = Duration::from_secs(2);

/// The outsiders that the faults of `plan` need, each with its role and its servers.
pub(crate) fn agents(plan: &Plan) -> Vec<(HostId, Role, Vec<HostId>)> {
    let mut agents = Vec::new();

    if plan.has(Feature::Migration) {
        agents.push((OLD_SERVER, Role::Server, vec![OLD_SERVER]));
    }
    if plan.has_second_cluster() {
        agents.extend(FOREIGN_SERVERS.map(|host| (host, Role::Server, FOREIGN_SERVERS.to_vec())));
        agents.push((FOREIGN_CLIENT, Role::Client, FOREIGN_SERVERS.to_vec()));
        agents.push((WANDERER, Role::Client, plan.servers.clone()));
    }
    if plan.has_fault(|fault| matches!(fault, Fault::CloneHost(..))) {
        agents.push((SERVER_CLONE, Role::Server, plan.servers.clone()));
        agents.push((CLIENT_CLONE, Role::Client, plan.servers.clone()));
    }
    if plan.abandons_recovery() {
        agents.push((ABANDONED_SERVER, Role::Server, plan.servers.clone()));
    }

    agents
}

/// Keeps the outsiders out of the scenario's record, and the clones' hosts off until they are needed.
pub(crate) fn prepare(nodes: &Nodes, plan: &Plan) {
    if let Some(rate) = plan.old_write_rate() {
        let limits = json!({"request_limits": {"mode": "enforcing", "write_rate": rate}});
        configure(OLD_SERVER, "limits", limits);
    }

    for (host, ..) in agents(plan) {
        world::with(|w| w.seen_elsewhere.insert(host, Records::default()));

        if [SERVER_CLONE, CLIENT_CLONE, ABANDONED_SERVER].contains(&host) {
            nodes.switch_off(host);
            world::with(|w| w.damage.troubled.insert(host));
        }
    }
}

/// Starts an agent with the disk and the configuration of `original`, and returns its host.
pub(super) fn start_clone(nodes: &Nodes, original: HostId) -> HostId {
    let clone = if current_plan().servers.contains(&original) {
        SERVER_CLONE
    } else {
        CLIENT_CLONE
    };
    nodes.switch_off(clone);

    world::with(|w| {
        let image = w.host(original).disk_state.image();
        let settings = w.settings.get(&original).cloned().unwrap_or_default();

        w.damage.images.insert(clone, image);
        w.revert_disk(clone);
        w.settings.insert(clone, settings);
    });
    configure(clone, "node_name", json!(original.to_string()));

    nodes.restart(clone);
    clone
}

pub(super) fn end_clone(nodes: &Arc<Nodes>, clone: HostId, end: CloneEnd) {
    match end {
        CloneEnd::Crash => nodes.switch_off(clone),
        CloneEnd::Leave => {
            nodes.stop(clone, ShutdownMode::Leave);

            let nodes = nodes.clone();
            drop(JoinHandle::spawn(async move {
                KernelWait::after(LEAVES_WITHIN).await;
                nodes.switch_off(clone);
            }));
        }
    }
}

/// Brings the second cluster into contact with the agent `ours`. `number` is that of the fault.
pub(super) fn meet(nodes: &Nodes, ours: HostId, encounter: Encounter, number: usize) {
    let their_server = FOREIGN_SERVERS[number % FOREIGN_SERVERS.len()];
    let their_agent = FOREIGN_AGENTS[number % FOREIGN_AGENTS.len()];
    let destination = if moves_so_far().is_multiple_of(2) {
        ours
    } else {
        their_agent
    };

    match encounter {
        Encounter::TheirJoin => operator::join(their_server, ours),
        Encounter::OurJoin => operator::join(ours, their_agent),
        Encounter::ClientJoin => operator::join(WANDERER, destination),
        Encounter::RetryJoin | Encounter::ReusedAddress => {
            nodes.crash(WANDERER, Crash::Process);
            if encounter == Encounter::ReusedAddress {
                world::with(|w| w.replace_disk(WANDERER));
                configure(WANDERER, "node_name", json!(format!("{WANDERER}-{number}")));
            }

            configure(
                WANDERER,
                "retry_join",
                json!([destination.ip().to_string()]),
            );
            nodes.restart(WANDERER);
        }
    }
}

/// How often the wandering client agent was sent to the other side, including the present fault.
fn moves_so_far() -> usize {
    let is_move = |fault: &Fault| {
        matches!(
            fault,
            Fault::Meet(
                _,
                Encounter::ClientJoin | Encounter::RetryJoin | Encounter::ReusedAddress
            )
        )
    };
    world::with(|w| w.injected.iter().filter(|it| is_move(&it.fault)).count())
}
