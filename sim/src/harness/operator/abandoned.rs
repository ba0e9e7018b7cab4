//! An operator recovers one server alone, and gives that up for a recovery of the others. The first boots again later.
//!
//! It runs on a host that no user addresses, because its own answers are those of another history. The invariants of
//! the workload then show whether it has reached a server or a client agent of the cluster.

use super::servers::{node_id, rename};
use super::{Abandoned, FINISHES, LOGBOOK, Operator, POLL_INTERVAL, fail, has_started, node_name};
use crate::harness::fault::{damage, mend_all};
use crate::harness::peers_file;
use crate::harness::script::{configure, note, until};
use serde_json::json;
use sim_plan::outsiders::{ABANDONED_SERVER, is_remote};
use sim_record::judgements::judged;
use sim_record::{HostId, Impairment};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::time::Duration;

/// Outlasts its inquiry at its former peers.
const RECOVERS_WITHIN: Duration = Duration::from_secs(30);
const CALM_FOR: Duration = Duration::from_secs(1);
/// Where a client agent remembers its history, and the rivals that it has declined.
const HISTORY_FILE: &str = "data/serf/history";

impl Operator {
    pub(super) async fn recover_twice(&mut self) -> Result<(), Abandoned> {
        let servers = self.plan.servers.clone();
        let (survivors, lost) = self.choose_survivors(|| all_know_voters(&servers)).await?;
        LOGBOOK.with_borrow_mut(|log| log.has_abandoned_server = true);
        self.commit_to_finish();

        let before_recovery = self.client_memories();
        let first = *self.rng.pick(&lost);
        move_to_own_host(first);
        let losses = lost.into_iter().map(|host| self.destroy(host)).collect();
        rename(first);

        let faults = self.faults.clone();
        let abandoning = async {
            let cut = faults.cut(&[ABANDONED_SERVER], true, true);
            faults.nodes().restart(ABANDONED_SERVER);

            let is_recovered =
                || has_started(ABANDONED_SERVER) && !peers_file::is_at(ABANDONED_SERVER);
            let is_recovered = until(RECOVERS_WITHIN, is_recovered).await;
            KernelWait::after(CALM_FOR).await;

            faults.nodes().switch_off(ABANDONED_SERVER);
            mend_all(&cut);
            is_recovered
        };
        let (is_recovered, recovery) =
            tokio::join!(biased; abandoning, self.recover(&survivors, losses));
        recovery?;

        if !is_recovered {
            let message = format!("{ABANDONED_SERVER} does not recover within {RECOVERS_WITHIN:?}");
            fail(FINISHES, message);
        }

        // A client agent that has missed both recoveries follows the first that it hears of.
        let is_ready = || have_all_changed(&before_recovery) && self.is_calm();
        self.wait_for("the client agents", is_ready).await?;
        self.run_abandoned_server().await?;

        LOGBOOK.with_borrow_mut(|log| log.has_abandoned_server = false);
        Ok(())
    }

    /// Boots the abandoned server, and after a while stops it, as `rival-history` advises.
    ///
    /// A client agent that reaches only that server rightly takes it for the operator's latest recovery. So the server
    /// is stopped early if a fault strikes before every client agent has heard from both sides.
    async fn run_abandoned_server(&mut self) -> Result<(), Abandoned> {
        let before = self.client_memories();
        let have_all_heard = || have_all_changed(&before);

        note(format!("the abandoned {ABANDONED_SERVER} boots"));
        self.faults.nodes().restart(ABANDONED_SERVER);

        let end = now() + self.rng.millis(3_000..20_000).as_nanos() as u64;
        while now() < end && (have_all_heard() || self.is_calm()) {
            KernelWait::after(POLL_INTERVAL).await;
        }
        judged("H3-histories-stay-apart", usize::from(have_all_heard()));

        self.faults.nodes().switch_off(ABANDONED_SERVER);
        self.prune_members().await.map(drop)
    }

    fn client_memories(&self) -> Vec<(HostId, Option<Vec<u8>>)> {
        let clients = self.plan.clients.iter().filter(|host| !is_remote(**host));
        clients.map(|&host| (host, memory_of(host))).collect()
    }

    fn is_calm(&self) -> bool {
        let since = now().saturating_sub(CALM_FOR.as_nanos() as u64);
        let agents = self.plan.agents();

        world::with(|w| {
            let mut recent = w.impairments.iter().filter(|span| span.time.end >= since);
            !recent.any(|span| {
                let is_of_cluster = agents.iter().any(|host| span.what.affects(*host));
                let is_slow = span.what == Impairment::Slow;
                is_of_cluster && !is_slow
            })
        })
    }
}

/// A server refuses a `peers.json` until its own log lists it as a voter.
fn all_know_voters(servers: &[HostId]) -> bool {
    world::with(|w| {
        let last_change = w.seen.with(|record| record.voters.keys().max().copied());
        let last_change = last_change.unwrap_or_default();
        servers
            .iter()
            .all(|host| damage::holds(w, *host, last_change))
    })
}

fn memory_of(client: HostId) -> Option<Vec<u8>> {
    world::with(|w| w.host(client).disk_state.content(HISTORY_FILE).ok())
}

fn have_all_changed(memories: &[(HostId, Option<Vec<u8>>)]) -> bool {
    let mut memories = memories.iter();
    memories.all(|(client, before)| memory_of(*client) != *before)
}

/// Gives [`ABANDONED_SERVER`] the disk and the settings of the server on `host`, and a `peers.json` that lists only it.
fn move_to_own_host(host: HostId) {
    let id = node_id(host).expect("it is a voter");
    let name = node_name(host);

    world::with(|w| {
        let settings = w.settings.get(&host).cloned().unwrap_or_default();
        w.settings.insert(ABANDONED_SERVER, settings);
        w.host(ABANDONED_SERVER).disk_state = w.host(host).disk_state.image();
    });
    configure(ABANDONED_SERVER, "node_name", json!(name));
    peers_file::put(ABANDONED_SERVER, [(id, ABANDONED_SERVER)]);
}
