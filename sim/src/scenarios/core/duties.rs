//! What the agent would do around Raft: found the cluster, write, and keep the configuration in order.

use super::ledger::{self, MARKS};
use crate::harness::fault::forced::node_id;
use crate::harness::peers_file::RPC_PORT;
use crate::harness::run::current_plan;
use bytes::Bytes;
use muster_model::{FormatLevel, Key, NodeId, NodeName};
use muster_raft::peers_file::epoch_of;
use muster_raft::{Consistency, Raft, Server};
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::{Command, Condition, KvCommand};
use sim_plan::Feature;
use sim_record::{Fault, HostId};
use sim_world::runtime::Sim;
use sim_world::{self as world, now};
use std::time::Duration;

const WRITE_INTERVAL: Duration = Duration::from_millis(150);
/// With [`Feature::IdleLog`]. Longer than an election timeout.
const IDLE_WRITE_INTERVAL: Duration = Duration::from_secs(3);
/// Enough that a few seconds of writes take a while on a narrow link.
const VALUE_BYTES: usize = 400;
const CHANGE_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs as long as the server.
pub(super) async fn work(host: HostId, raft: Raft<Sim>) {
    let servers = current_plan().servers.clone();
    let is_first = !ledger::with(|ledger| std::mem::replace(&mut ledger.is_founded, true));
    if is_first {
        let founders = servers
            .iter()
            .map(|it| (node_id(*it), server(*it)))
            .collect();
        raft.bootstrap(founders).await.expect("faults begin later");
    }

    tokio::join!(biased; keep_writing(host, &raft), keep_configuration(&servers, &raft));
}

fn server(host: HostId) -> Server {
    Server {
        name: NodeName::parse(&host.to_string()).expect("a host's name is valid"),
        addr: host.addr(RPC_PORT),
    }
}

async fn put(raft: &Raft<Sim>, key: &str, value: Bytes) {
    let key = Key::new(key.as_bytes());
    let command = Command::Kv(KvCommand::Put {
        key: key.clone(),
        value: value.clone(),
        flags: 0,
        condition: Condition::Absent,
    });

    let began = now();
    if let Ok(Ok(_)) = timeout::<Sim, _>(TIMEOUT, raft.propose(command)).await {
        ledger::with(|ledger| ledger.acknowledge(key, &value, began));
    }
}

async fn keep_writing(host: HostId, raft: &Raft<Sim>) {
    let is_idle = current_plan().has(Feature::IdleLog);
    let mut prepared_term = 0;
    loop {
        sleep::<Sim>(WRITE_INTERVAL).await;
        let leadership = raft.leadership();
        if !leadership.is_us() {
            continue;
        }

        let name = format!("{host}-{}", now());
        if prepared_term == leadership.term {
            // Without waiting, so that appends are in flight together, and a deposed leader has a long tail.
            let raft = raft.clone();
            drop(Sim::spawn(async move {
                put(&raft, &name, vec![b'.'; VALUE_BYTES].into()).await;
            }));

            if is_idle {
                sleep::<Sim>(IDLE_WRITE_INTERVAL).await;
            }
            continue;
        }

        let Ok(Ok(view)) =
            timeout::<Sim, _>(TIMEOUT, raft.read_view(Consistency::Consistent)).await
        else {
            continue;
        };
        let mark = format!("{MARKS}{}", epoch_of(leadership.term));
        if view.state.format() < FormatLevel::NEWEST {
            let raising = raft.propose(Command::RaiseFormat(FormatLevel::NEWEST));
            let _tried_again = timeout::<Sim, _>(TIMEOUT, raising).await;
        } else if view.state.kv().get(mark.as_bytes()).is_none() {
            put(raft, &mark, name.into()).await;
        } else {
            prepared_term = leadership.term;
        }
    }
}

async fn keep_configuration(servers: &[HostId], raft: &Raft<Sim>) {
    let mut seen = world::with(|w| w.injected.len());
    loop {
        sleep::<Sim>(CHANGE_INTERVAL).await;
        let requests = world::with(|w| w.injected[seen..].to_vec());
        seen += requests.len();
        if !raft.leadership().is_us() {
            continue;
        }

        // A step that fails is chosen again, and an operator's request is sent only once.
        for request in requests {
            let _ = timeout::<Sim, _>(TIMEOUT, obey(raft, &request.fault)).await;
        }
        let _ = timeout::<Sim, _>(TIMEOUT, take_step(servers, raft)).await;
    }
}

async fn obey(raft: &Raft<Sim>, request: &Fault) {
    match *request {
        Fault::TransferLeader(_) => drop(raft.transfer_leadership(None).await),
        Fault::RemovePeer(host, _) | Fault::ForceLeave(host, _) if raft.can_lose(node_id(host)) => {
            drop(raft.remove_server(node_id(host)).await);
        }
        _ => {}
    }
}

/// One step towards a configuration in which every running server votes with its present disk.
async fn take_step(servers: &[HostId], raft: &Raft<Sim>) {
    let stats = raft.stats();
    let configuration = &stats.configuration;
    if configuration.voter_sets.is_joint() {
        return drop(raft.finish_change().await);
    }

    let voters = configuration.voter_sets.everyone();
    for &host in servers
        .iter()
        .filter(|it| world::with(|w| w.host(**it).has_started))
    {
        let id = node_id(host);
        if !configuration.servers.contains_key(&id) {
            return drop(raft.add_server(id, server(host)).await);
        }

        let is_former = |other: &NodeId| {
            *other != id && configuration.servers[other].server.addr == host.addr(RPC_PORT)
        };
        let former = configuration.servers.keys().copied().find(is_former);
        let is_current = stats.peers.get(&id).is_some_and(|peer| {
            let is_heard = peer.last_contact.is_some_and(|it| it < CHANGE_INTERVAL);
            is_heard && !peer.is_impaired && peer.matched >= Some(stats.commit_index)
        });

        match former {
            Some(gone) if !voters.contains(&gone) => return drop(raft.remove_server(gone).await),
            _ if voters.contains(&id) || !is_current => {}
            Some(gone) => return drop(raft.replace_voter(gone, id).await),
            None => return drop(raft.promote(id).await),
        }
    }
}
