//! After the faults: an operator follows the servers' advice until they are one cluster (H5), and then looks for every
//! acknowledged write (H1).

use super::ledger::{self, EXPLAINED, KEPT, fail};
use super::server::CoreServer;
use crate::harness::fault::forced::{self, node_id, put_peers_file};
use crate::harness::peers_file::RAFT_DIRECTORY;
use crate::harness::script::{note, poll_until};
use crate::harness::{Agent, Cluster};
use muster_model::{IncidentKind, Key};
use muster_raft::salvage::{GapPolicy, ServerRemains, salvage};
use muster_runtime::{Runtime, timeout};
use muster_state::archive::ArchiveReader;
use muster_state::{Command, RestoreCommand};
use sim_plan::Plan;
use sim_record::judgements::{judged, judges};
use sim_record::{Crash, HostId};
use sim_world::runtime::Sim;
use sim_world::{self as world, now};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Outlasts the longest backoff of an election, and an inquiry.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);
/// A state that differs is found within a minute, and a rebuild may wait for half of one.
const REPAIRED_WITHIN: Duration = Duration::from_secs(120);
const RECURS_WITHIN: Duration = Duration::from_secs(5);
/// A recovery, new servers, and once more each for a server that was elected meanwhile.
const MAX_STEPS: usize = 4;

/// The incidents whose advice leads out of a deadlock or a split.
const ADVISING: [IncidentKind; 6] = [
    IncidentKind::ElectionBlocked,
    IncidentKind::LogContradicted,
    IncidentKind::RecoveryIncomplete,
    IncidentKind::MissedRecovery,
    IncidentKind::RivalHistory,
    IncidentKind::StateMismatch,
];

type Core = Cluster<CoreServer>;

pub(super) async fn settle(cluster: &Core, plan: &Plan) {
    if forced::is_intact() {
        judged("R12-liveness", 1);
        if !poll_until(POLL_INTERVAL, REPAIRED_WITHIN, || is_whole(cluster, plan)).await {
            let message = format!(
                "{REPAIRED_WITHIN:?} after the faults: {}",
                describe(cluster)
            );
            return fail("R12-liveness", message);
        }
    } else if let Err(message) = follow_advice(cluster, plan).await {
        return fail(EXPLAINED, format!("{message}: {}", describe(cluster)));
    }

    check_writes(cluster, plan).await;
}

fn describe(cluster: &Core) -> String {
    let line = |(host, server): (HostId, CoreServer)| {
        let stats = server.raft.stats();
        let (role, term, applied) = (stats.role, stats.term, stats.applied_index);
        let codes = lasting_incidents(host, &server);
        format!("{host} is {role:?} in term {term} at {applied} {codes:?}")
    };
    let lines: Vec<_> = cluster.agents().into_iter().map(line).collect();
    lines.join("; ")
}

/// The servers that follow `leader`, with its state.
fn followers_of(cluster: &Core, leader: &CoreServer) -> BTreeSet<HostId> {
    let ours = leader.raft.view();
    let follows = |server: &CoreServer| {
        let is_led = server
            .raft
            .leadership()
            .leader
            .is_some_and(|it| it.id == leader.raft.id());
        let view = server.raft.view();
        is_led && !server.raft.is_quarantined() && view.log == ours.log && view.state == ours.state
    };

    let servers = cluster.agents().into_iter();
    servers
        .filter(|(_, it)| follows(it))
        .map(|(host, _)| host)
        .collect()
}

/// The leader with a quorum that the most servers name.
fn main_leader(cluster: &Core) -> Option<CoreServer> {
    let servers = cluster.agents();
    let support = |leader: &CoreServer| {
        let names = |it: &&CoreServer| {
            it.raft
                .leadership()
                .leader
                .is_some_and(|it| it.id == leader.raft.id())
        };
        servers.values().filter(names).count()
    };

    let leaders = servers
        .values()
        .filter(|it| it.leads().is_some() && it.contacts().has_quorum);
    leaders.max_by_key(|it| support(it)).cloned()
}

fn is_whole(cluster: &Core, plan: &Plan) -> bool {
    main_leader(cluster).is_some_and(|leader| {
        let voters = leader.raft.configuration().voter_sets;
        let everyone: BTreeSet<_> = plan.servers.iter().copied().map(node_id).collect();
        voters.sets() == [everyone] && followers_of(cluster, &leader).len() == plan.servers.len()
    })
}

/// The codes of the server's incidents that are open, or keep recurring.
fn lasting_incidents(host: HostId, server: &CoreServer) -> Vec<String> {
    let since = now().saturating_sub(RECURS_WITHIN.as_nanos() as u64);
    let recurs = |code: &str| {
        let is_it = |reporter, kind: IncidentKind| reporter == host && kind.code() == code;
        ledger::with(|ledger| ledger.has_reported(since, is_it))
    };

    let reports = server.incidents.reports().into_iter();
    let lasting = reports.filter(|it| it.is_open || recurs(&it.code));
    lasting.map(|it| it.code).collect()
}

fn has_advice(cluster: &Core) -> bool {
    let servers = cluster.agents();
    let mut codes = servers
        .iter()
        .flat_map(|(host, server)| lasting_incidents(*host, server));
    codes.any(|code| ADVISING.iter().any(|kind| kind.code() == code))
}

async fn follow_advice(cluster: &Core, plan: &Plan) -> Result<(), String> {
    judged(EXPLAINED, 1);

    for _ in 0..=MAX_STEPS {
        let is_whole = || is_whole(cluster, plan);
        if poll_until(POLL_INTERVAL, SETTLES_WITHIN, is_whole).await {
            return Ok(());
        }

        if !has_advice(cluster) {
            let is_repaired = poll_until(POLL_INTERVAL, REPAIRED_WITHIN, is_whole).await;
            if is_repaired || !has_advice(cluster) {
                return is_repaired
                    .then_some(())
                    .ok_or_else(|| "no server says why they are not one cluster".to_owned());
            }
        }

        match main_leader(cluster) {
            Some(leader) if is_disputed(plan, &leader) => restore_archive(cluster, leader).await,
            Some(leader) => replace_outsiders(cluster, plan, &leader).await,
            None => recover_all(cluster),
        }
    }
    Err(format!(
        "{MAX_STEPS} steps by their advice have not made them one cluster"
    ))
}

/// Whether all servers replicate from `leader`, and it finds no majority for one state.
///
/// Disks that go back together can give a term two leaders, whose entries have equal IDs.
fn is_disputed(plan: &Plan, leader: &CoreServer) -> bool {
    let mut reports = leader.incidents.reports().into_iter();
    let has_alarm = reports.any(|it| it.is_open && it.code == IncidentKind::StateMismatch.code());

    has_alarm && leader.contacts().followers.len() + 1 >= plan.servers.len()
}

/// Saves an archive at each server, and restores the leader's.
async fn restore_archive(cluster: &Core, leader: CoreServer) {
    let servers = cluster.agents();
    for server in servers.values() {
        let keys = ledger::keys_of(&server.raft.view().state);
        ledger::with(|ledger| ledger.salvaged.extend(keys));
    }

    let is_leader = |it: &(HostId, CoreServer)| it.1.raft.id() == leader.raft.id();
    let (host, _) = servers.into_iter().find(is_leader).expect("it runs");
    note(format!(
        "the operator saves every state, and restores that of {host}"
    ));

    let archived = Vec::from_iter(leader.raft.view().state.archived().flatten());
    let saved_at = now();
    let restore = u128::from(saved_at);
    let steps = [
        RestoreCommand::Begin {
            restore,
            bytes: archived.len() as u64,
        },
        RestoreCommand::Piece {
            restore,
            offset: 0,
            bytes: archived.into(),
        },
        RestoreCommand::Commit { restore },
    ];

    // If a step fails, the alarm stays, and the operator tries again.
    let restoring = cluster.nodes.spawn(host, async move {
        for step in steps {
            let proposing = leader.raft.propose(Command::Restore(step));
            let _ = timeout::<Sim, _>(SETTLES_WITHIN, proposing).await;
        }
    });
    let _ = restoring.await;
    ledger::with(|ledger| ledger.restores.push(saved_at..now()));
}

/// Salvages the servers that do not replicate from `leader`, and starts them with new disks.
async fn replace_outsiders(cluster: &Core, plan: &Plan, leader: &CoreServer) {
    let mut cluster_ids = leader.contacts().followers;
    cluster_ids.insert(leader.raft.id());
    let replicates = |host: &HostId| cluster_ids.contains(&node_id(*host));

    for host in plan.servers.iter().copied().filter(|it| !replicates(it)) {
        let keys = salvage_host(cluster, host).await;
        ledger::with(|ledger| ledger.salvaged.extend(keys));

        note(format!(
            "the operator salvages {host}, and gives it a new disk"
        ));
        cluster.nodes.crash(host, Crash::Power);
        world::with(|w| w.replace_disk(host));
        cluster.nodes.restart(host);
    }
}

/// Recovers the largest group of servers that all know each other, and have one history.
fn recover_all(cluster: &Core) {
    let servers = cluster.agents();
    let group_of = |first: &CoreServer| {
        let mut group: Vec<(HostId, &CoreServer)> = Vec::new();
        let own = servers
            .iter()
            .filter(|(_, it)| it.raft.id() == first.raft.id());
        for (host, server) in own.chain(&servers) {
            let knows = |one: &CoreServer, other: &CoreServer| {
                one.raft
                    .configuration()
                    .servers
                    .contains_key(&other.raft.id())
            };
            let fits = |(member, other): &(HostId, &CoreServer)| {
                let is_kin = server.raft.history().kinship_to(&other.raft.history())
                    != muster_model::Kinship::Rival;
                member != host && is_kin && knows(server, other) && knows(other, server)
            };
            if knows(server, server) && group.iter().all(fits) {
                group.push((*host, server));
            }
        }
        Vec::from_iter(group.into_iter().map(|(host, _)| host))
    };
    let survivors = servers
        .values()
        .map(group_of)
        .max_by_key(Vec::len)
        .unwrap_or_default();

    note(format!(
        "the operator recovers {survivors:?} with peers.json"
    ));
    for &host in &survivors {
        cluster.nodes.crash(host, Crash::Process);
        put_peers_file(host, &survivors);
    }
    for host in survivors {
        cluster.nodes.restart(host);
    }
}

/// The keys that `salvage` finds in a server's Raft directory and in those that it has kept, and those of its archives.
async fn salvage_host(cluster: &Core, host: HostId) -> BTreeSet<Key> {
    let paths = world::with(|w| w.host(host).disk_state.paths());
    let directory = |path: &String| {
        let (directory, _) = path
            .split_once("/wal/")
            .or_else(|| path.split_once("/snapshots/"))?;
        Some(directory.to_owned())
    };
    let mut directories: BTreeSet<String> = paths.iter().filter_map(directory).collect();
    directories.insert(RAFT_DIRECTORY.to_owned());

    let reading = cluster.nodes.spawn(host, async move {
        let keys = |directory: &String| {
            let disk = Sim::disk(Path::new(directory)).ok()?;
            let remains = ServerRemains::<Sim>::read(directory, None, &disk).ok()?;
            let salvaged = salvage(&[remains], GapPolicy::Stop, None).ok()?;
            Some(ledger::keys_of(&salvaged.state))
        };
        directories.iter().filter_map(keys).flatten().collect()
    });
    let mut keys: BTreeSet<Key> = reading.await.unwrap_or_default();

    let is_archive = |path: &&String| path.contains("/evidence/") && path.ends_with(".snap");
    for path in paths.iter().filter(is_archive) {
        let bytes = world::with(|w| w.host(host).disk_state.content(path)).unwrap_or_default();
        if let Ok(state) = ArchiveReader::open(&bytes[..]).and_then(ArchiveReader::load) {
            keys.extend(ledger::keys_of(&state));
        }
    }
    keys
}

/// Without a recovery or a forced revert, every write is in the state. Otherwise a copy is enough.
async fn check_writes(cluster: &Core, plan: &Plan) {
    let judged_at = now();
    let leader = main_leader(cluster).expect("the cluster is whole");
    let mut found = ledger::keys_of(&leader.raft.view().state);
    if !forced::is_intact() {
        for &host in &plan.servers {
            found.extend(salvage_host(cluster, host).await);
        }
    }

    let undone = forced::undone();
    ledger::with(|ledger| {
        let is_lost = |(key, time): &(&Key, &std::ops::Range<u64>)| {
            let overlaps = |it: &std::ops::Range<u64>| it.start <= time.end && time.start <= it.end;

            // No server can know of a write that every disk has forgotten.
            let is_undone = undone.iter().any(overlaps) && !ledger.overwritten.contains(*key);
            let is_discarded = ledger.restores.iter().any(overlaps);
            let applies = time.end < judged_at && !is_undone && !is_discarded;
            judges(KEPT, applies) && !found.contains(*key) && !ledger.salvaged.contains(*key)
        };

        let lost: Vec<_> = ledger.acknowledged.iter().filter(is_lost).collect();
        if let Some((first, _)) = lost.first() {
            let first = String::from_utf8_lossy(first);
            fail(
                KEPT,
                format!(
                    "{} acknowledged writes are nowhere, such as {first}",
                    lost.len()
                ),
            );
        }
    });
}
