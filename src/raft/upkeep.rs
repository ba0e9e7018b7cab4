//! Raft's background tasks: tracking leadership, campaigning, heartbeats and compaction.

use super::election::ElectionEvent;
use super::handle::{OpenRaft, Raft};
use super::leadership::{self, Leadership};
use super::meters::RaftMeters;
use super::network::PeerCalls;
use super::setup::OnFatal;
use super::types::Types;
use super::wal::WalHandle;
use super::{compaction, election, heartbeats};
use muster_model::simulation::if_planted;
use muster_runtime::{Runtime, watch, without_disk};
use openraft::errors::Fatal;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Spawns the tasks. They end when openraft stops.
pub(super) async fn start<R: Runtime, P: PeerCalls>(
    raft: &Raft<R>,
    peers: (P, P),
    leading: watch::Sender<Leadership>,
    on_fatal: OnFatal,
) -> Result<(), Fatal<Types<R>>> {
    if raft.free_if_alone().await? {
        raft.0.election.feed(ElectionEvent::CampaignNow);
    }
    super::integrity::start(&raft.0, on_fatal.clone());

    let core = raft.0.core.clone();
    let wal = raft.0.integrity.wal.clone();
    let meters = raft.0.meters.clone();
    let inner = Arc::downgrade(&raft.0);
    drop(R::spawn(async move {
        let why = follow_until_stopped(core, wal, leading, &meters).await;
        let asked = inner
            .upgrade()
            .is_none_or(|inner| inner.closing.load(Ordering::Acquire));
        if !asked {
            on_fatal(&why);
        }
    }));

    let (urgent, bulk) = peers;
    let elections = election::campaign_when_due(Arc::downgrade(&raft.0), bulk, urgent.clone());
    drop(R::spawn(without_disk("Raft's elections", elections)));
    let heartbeats = heartbeats::keep_in_contact(Arc::downgrade(&raft.0), urgent);
    drop(R::spawn(without_disk("Raft's heartbeats", heartbeats)));
    drop(R::spawn(compaction::keep_log_short(Arc::downgrade(
        &raft.0,
    ))));
    Ok(())
}

/// Publishes leadership changes until openraft stops, and returns the reason. Stops it if the log fails.
///
/// openraft learns of a failure only from its next write. The log also writes for its maintenance, and a follower that
/// waits for that to succeed may never get another entry.
async fn follow_until_stopped<R: Runtime>(
    core: OpenRaft<R>,
    wal: Option<WalHandle<R>>,
    leading: watch::Sender<Leadership>,
    meters: &RaftMeters,
) -> String {
    let mut following = pin!(leadership::follow::<R>(core.clone(), leading, meters));
    if_planted!("unnoticed-log-failure" => return following.await);
    let Some(wal) = wal else {
        return following.await;
    };

    let error = tokio::select! {
        biased;
        why = &mut following => return why,
        error = wal.failure() => error,
    };

    let _ = core.shutdown().await;
    following.await;
    error.to_string()
}

/// Runs `look` on openraft's core state. Its own `with_raft_state` logs an error if the caller has stopped waiting,
/// which happens whenever an RPC is cancelled.
pub(super) async fn inspect<R: Runtime, T: Send + 'static>(
    core: &OpenRaft<R>,
    look: impl FnOnce(&openraft::RaftState<Types<R>>) -> T + Send + 'static,
) -> Result<T, Fatal<Types<R>>> {
    let (tell, reported) = tokio::sync::oneshot::channel();
    core.external_request(move |state| drop(tell.send(look(state))))
        .await?;
    reported.await.map_err(|_| Fatal::Stopped)
}

impl<R: Runtime> Raft<R> {
    /// See [`inspect`].
    pub(super) async fn inspect_core<T: Send + 'static>(
        &self,
        look: impl FnOnce(&openraft::RaftState<Types<R>>) -> T + Send + 'static,
    ) -> Result<T, Fatal<Types<R>>> {
        inspect::<R, T>(&self.0.core, look).await
    }

    /// Lifts the vote fence if no other server can hold a lease from this one. Returns whether it has.
    ///
    /// Being the only voter is not enough: the leader that appended this configuration serves reads until it is
    /// committed.
    pub(super) async fn free_if_alone(&self) -> Result<bool, Fatal<Types<R>>> {
        let id = self.0.id;
        let alone = move |state: &openraft::RaftState<Types<R>>| {
            let memberships = &state.membership_state;
            let is_alone = memberships.effective().voter_ids().eq([id]);
            if_planted!("unfenced-sole-voter" => return is_alone);

            let is_committed = memberships.committed().log_id() == memberships.effective().log_id();
            let voted = state.vote_ref().leader_id;
            is_alone && (is_committed || voted.term == 0 || voted.voted_for == id)
        };
        let is_alone = self.inspect_core(alone).await?;
        if is_alone {
            self.0.election.feed(ElectionEvent::SoleVoter);
        }
        Ok(is_alone)
    }
}
