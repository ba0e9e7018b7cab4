//! Replacing a lost server, and recovering from a lost majority, as in `docs/operate/`.
//!
//! Both begin by destroying disks. They wait for a moment at which that loses no acknowledged write, so that no
//! invariant needs an excuse afterwards.

use super::{Abandoned, LOGBOOK, Operator, has_started, items, node_name};
use crate::harness::fault::{ActiveFault, damage};
use crate::harness::peers_file;
use crate::harness::script::{configure, note};
use muster_model::{Index, NodeId};
use serde_json::{Value, json};
use sim_record::observation::Installed;
use sim_record::{Crash, Fault, FaultTarget, HostId, Records};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeSet;

const HISTORY_FILE: &str = "data/raft/history";

impl Operator {
    pub(super) async fn replace_server(&mut self, host: HostId) -> Result<(), Abandoned> {
        self.wait_for("a whole cluster", || self.may_destroy_disks())
            .await?;

        let loss = self.destroy(host);
        self.start_new_server(loss).await;
        self.seat_new_servers().await
    }

    pub(super) async fn recover_by_peers(&mut self) -> Result<(), Abandoned> {
        let (survivors, lost) = self.choose_survivors(|| true).await?;
        let losses = lost.into_iter().map(|host| self.destroy(host)).collect();

        self.recover(&survivors, losses).await
    }

    /// Returns a minority of the servers that has every committed entry, and the other servers, once `is_ready`.
    pub(super) async fn choose_survivors(
        &mut self,
        is_ready: impl Fn() -> bool,
    ) -> Result<(Vec<HostId>, Vec<HostId>), Abandoned> {
        let is_possible =
            || self.may_destroy_disks() && !self.complete_servers().is_empty() && is_ready();
        self.wait_for("a server with every committed entry", is_possible)
            .await?;

        let mut survivors = self.complete_servers();
        let minority = self.plan.servers.len() as u64 / 2;
        survivors.truncate(self.rng.within(1..minority + 1) as usize);

        let mut lost = self.plan.servers.clone();
        lost.retain(|host| !survivors.contains(host));
        Ok((survivors, lost))
    }

    /// Restarts `survivors` with `peers.json`, and adds new servers for those that were destroyed.
    pub(super) async fn recover(
        &mut self,
        survivors: &[HostId],
        losses: Vec<ActiveFault>,
    ) -> Result<(), Abandoned> {
        self.restart_with_peers_file(survivors);

        for loss in losses {
            self.start_new_server(loss).await;
        }
        self.seat_new_servers().await
    }

    /// Restarts `host` with a file that lists all servers. If faults hide the leader from it, it applies the file and
    /// stays apart. The operator then replaces it, as `recovery-incomplete` advises.
    pub(super) async fn recover_needlessly(&mut self, host: HostId) -> Result<(), Abandoned> {
        let is_possible = || self.may_destroy_disks() && self.complete_servers().contains(&host);
        self.wait_for("a whole cluster", is_possible).await?;

        LOGBOOK.with_borrow_mut(|log| log.has_stray_file = true);
        self.commit_to_finish();
        let stopped = self.stop_and_list(host, &self.plan.servers);
        let (id, snapshot) = (
            node_id(host).expect("it is a voter"),
            snapshot_of_recovery(host),
        );
        self.faults.heal(stopped);

        // It is replaced before it serves the state that the file has made of its log.
        let had_history = world::with(|w| w.host(host).disk_state.content(HISTORY_FILE).ok());
        let is_applying =
            || world::with(|w| w.host(host).disk_state.content(HISTORY_FILE).ok()) != had_history;
        self.wait_for("its decision", || !peers_file::is_at(host) || is_applying())
            .await?;

        if is_applying() {
            record_stray_recovery(id, snapshot);
            let loss = self.destroy(host);
            self.start_new_server(loss).await;
        }
        LOGBOOK.with_borrow_mut(|log| log.has_stray_file = false);
        self.seat_new_servers().await
    }

    /// Waits until the servers that run are the voters, and prunes the lost ones.
    pub(super) async fn seat_new_servers(&mut self) -> Result<(), Abandoned> {
        let servers = self.plan.servers.clone();
        let are_seated = |configuration: &Value| {
            let voters = items(&configuration["Servers"]).filter(|it| it["Voter"] == true);
            let ids: BTreeSet<&str> = voters.filter_map(|it| it["ID"].as_str()).collect();

            let votes =
                |host: &HostId| node_id(*host).is_some_and(|id| ids.contains(&*id.to_string()));
            ids.len() == servers.len() && servers.iter().all(votes)
        };

        self.insist_on("GET operator/raft/configuration", &Value::Null, are_seated)
            .await?;
        self.prune_members().await.map(drop)
    }

    /// Whether every server votes with its present disk, and a new one could be given the right gossip key.
    pub(super) fn may_destroy_disks(&self) -> bool {
        let present: Option<BTreeSet<NodeId>> =
            self.plan.servers.iter().copied().map(node_id).collect();

        let are_voters = seen().with(|record| {
            let pending = record.voter_changes.keys().next_back();
            record.voters.last_key_value().is_some_and(|(index, sets)| {
                pending < Some(index) && sets.len() == 1 && sets.first() == present.as_ref()
            })
        });
        let knows_key =
            !LOGBOOK.with_borrow(|log| log.has_open_key_rotation || log.absent.is_some());

        let has_stray_server =
            LOGBOOK.with_borrow(|log| log.has_stray_file || log.has_abandoned_server);
        are_voters && knows_key && !has_stray_server
    }

    /// The running servers whose logs end with the last entry that was applied anywhere.
    fn complete_servers(&self) -> Vec<HostId> {
        let last = last_applied();
        let can_write = |host| {
            let disk = world::with(|w| w.host(host).disk_state.free_bytes());
            disk > 1 << 20
        };

        let mut servers = self.plan.servers.clone();
        servers.retain(|it| has_started(*it) && can_write(*it) && damage::log_ends_at(*it, last));
        servers
    }

    /// Powers a server off, and gives its host the empty disk and the configuration of a new one.
    pub(super) fn destroy(&mut self, host: HostId) -> ActiveFault {
        let loss = self
            .faults
            .inject(&Fault::Wipe(FaultTarget::At(host)), Some(host));

        configure(host, "bootstrap_expect", json!(0));
        if self.rng.chance(500_000) {
            rename(host);
        }
        note(format!("{host} is set up as {}", node_name(host)));
        loss
    }

    async fn start_new_server(&mut self, loss: ActiveFault) {
        let delay = self.rng.millis(0..4_000);
        KernelWait::after(delay.min(self.time_left())).await;
        self.faults.heal(loss);
    }

    fn restart_with_peers_file(&self, survivors: &[HostId]) {
        let id = |host: &HostId| node_id(*host).expect("it is a voter");
        for &host in survivors {
            let stopped = self.stop_and_list(host, survivors);
            record_recovery(host, survivors.iter().map(id).collect());
            self.faults.heal(stopped);
        }
    }

    /// Kills the server on `host`, and gives it a `peers.json` with the servers on `listed`.
    fn stop_and_list(&self, host: HostId, listed: &[HostId]) -> ActiveFault {
        let stop = Fault::Crash(FaultTarget::At(host), Crash::Process);
        let stopped = self.faults.inject(&stop, None);

        let peer = |host: &HostId| (node_id(*host).expect("it is a voter"), *host);
        peers_file::put(host, listed.iter().map(peer));
        stopped
    }
}

/// Gives the server on the host's new disk a name of its own.
pub(super) fn rename(host: HostId) {
    let disk = world::with(|w| w.host(host).disk);
    configure(host, "node_name", json!(format!("{host}-new-{disk}")));
}

/// A recovery turns the log into a snapshot and changes the voters, without an entry that an observer would see.
fn record_recovery(server: HostId, voters: BTreeSet<NodeId>) {
    let snapshot = snapshot_of_recovery(server);
    let id = node_id(server).expect("it is a voter");
    let disk = world::with(|w| w.host(server).disk);

    for records in [seen(), new_audit()] {
        records.with(|record| {
            record.identities.insert((server, disk), id);
            record
                .voters
                .insert(snapshot.index + 1, vec![voters.clone()]);
            record.installed.push(snapshot);
        });
    }
}

/// The same for a recovery that only this server has applied. The cluster's voters stay.
fn record_stray_recovery(id: NodeId, snapshot: Installed) {
    let server = snapshot.server;
    let disk = world::with(|w| w.host(server).disk);

    new_audit().with(|record| {
        record.identities.insert((server, disk), id);
        record.installed.push(snapshot);
    });
}

fn snapshot_of_recovery(server: HostId) -> Installed {
    let (term, index) = last_applied();
    let (at, process) = world::with(|w| (w.now(), w.host(server).process));

    Installed {
        at,
        server,
        process,
        index,
        term,
        state: None,
    }
}

fn new_audit() -> Records {
    let audited = Records::default();
    world::with(|w| w.raft_audit.processes.push(audited.clone()));
    audited
}

fn seen() -> Records {
    world::with(|w| w.seen.clone())
}

/// The ID of the server on the host's present disk, once it has started there.
pub(super) fn node_id(host: HostId) -> Option<NodeId> {
    let disk = world::with(|w| w.host(host).disk);
    seen().with(|record| record.identities.get(&(host, disk)).copied())
}

fn last_applied() -> (u64, Index) {
    seen().with(|record| {
        let positions = record.applied.iter().map(|it| (it.term, it.index));
        positions.max().unwrap_or_default()
    })
}
