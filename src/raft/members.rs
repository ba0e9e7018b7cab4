//! Raft membership changes. They run one at a time: the next is refused until the last is committed.
//!
//! A change of voters uses joint consensus, and so takes two entries (`joint_change`). They are
//! made in a spawned task, which continues if the caller gives up. If a leader dies between the two, the next
//! leader completes the change ([`Raft::finish_change`]).

use super::config;
use super::errors::{BootstrapError, ChangeError};
use super::handle::{Raft, hint};
use super::joint_change::JointChange;
use super::stats::PeerProgress;
use super::types::{Server, Types};
use muster_model::simulation::{is_planted, reached};
use muster_model::{Index, NodeId, VoterSets};
use muster_runtime::{Runtime, timeout, watch};
use openraft::ChangeMembers;
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, ForwardReason, InitializeError, RaftError,
};
use openraft::metrics::RaftServerMetrics;
use openraft::raft::ClientWriteResponse;
use openraft::rt::watch::WatchReceiver as _;
use std::collections::{BTreeMap, BTreeSet};

type ClientWriteResult<R> =
    Result<ClientWriteResponse<Types<R>>, RaftError<Types<R>, ClientWriteError<Types<R>>>>;

impl<R: Runtime> Raft<R> {
    /// Bootstraps a cluster with `servers` as voters, which must include this one. All of them may call it with the
    /// same set; the first to be elected commits it.
    pub async fn bootstrap(&self, servers: BTreeMap<NodeId, Server>) -> Result<(), BootstrapError> {
        match self.0.core.initialize(servers).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(BootstrapError::AlreadyMember);
            }
            Err(RaftError::APIError(InitializeError::NotInMembers(_))) => {
                return Err(BootstrapError::NotIncluded { id: self.0.id });
            }
            Err(RaftError::APIError(InitializeError::InvalidMembership(error))) => {
                unreachable!("this server is a voter, and each voter has an address: {error}")
            }
            Err(RaftError::Fatal(fatal)) => return Err(BootstrapError::Stopped(fatal.to_string())),
        }
        self.free_if_alone()
            .await
            .map(drop)
            .map_err(|fatal| BootstrapError::Stopped(fatal.to_string()))
    }

    /// Whether this server belongs to a cluster: it has voted, or holds entries.
    pub async fn is_bootstrapped(&self) -> Result<bool, BootstrapError> {
        self.inspect_core(|state| {
            state.log_ids.last().is_some() || state.vote_ref().leader_id.term > 0
        })
        .await
        .map_err(|fatal| BootstrapError::Stopped(fatal.to_string()))
    }

    /// Adds `server` as a non-voter, or updates its name and address. Returns the index of the configuration that has
    /// it. It does not wait for the server to catch up.
    pub async fn add_server(&self, id: NodeId, server: Server) -> Result<Index, ChangeError> {
        let known = self.known(id);
        match known {
            KnownServer::As(have) if have == server => Ok(self.configuration().index),
            KnownServer::As(_) => {
                self.change(
                    ChangeMembers::SetNodes(BTreeMap::from([(id, server)])),
                    Outvoted::Stay,
                )
                .await
            }
            KnownServer::Not => {
                self.change(
                    ChangeMembers::AddNodes(BTreeMap::from([(id, server)])),
                    Outvoted::Stay,
                )
                .await
            }
        }
    }

    /// Promotes a non-voter to a voter.
    pub async fn promote(&self, id: NodeId) -> Result<Index, ChangeError> {
        self.must_know(id)?;
        self.change(
            ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            Outvoted::Stay,
        )
        .await
    }

    /// Promotes `id` and removes `gone` in one change, so that the quorum is never larger in between.
    pub async fn replace_voter(&self, gone: NodeId, id: NodeId) -> Result<Index, ChangeError> {
        self.must_know(id)?;
        self.must_know(gone)?;
        let both = vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            ChangeMembers::RemoveVoters(BTreeSet::from([gone])),
        ];
        self.change(ChangeMembers::Batch(both), Outvoted::Leave)
            .await
    }

    /// Leaves an unfinished joint configuration, if there is one. A server that loses its vote stays as a non-voter,
    /// because the original intent is unknown.
    pub async fn finish_change(&self) -> Result<Index, ChangeError> {
        let configuration = self.configuration();
        if !configuration.voter_sets.is_joint() {
            return Ok(configuration.index);
        }
        reached("inherited-change", true);

        // A leader without a vote would keep leading, whereas a removed one steps down.
        let outvoted = if configuration.voter_sets.newest().contains(&self.0.id) {
            Outvoted::Stay
        } else {
            Outvoted::Leave
        };
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), outvoted)
            .await
    }

    /// Demotes a voter to a non-voter.
    pub async fn demote(&self, id: NodeId) -> Result<Index, ChangeError> {
        self.must_know(id)?;
        self.change(
            ChangeMembers::RemoveVoters(BTreeSet::from([id])),
            Outvoted::Stay,
        )
        .await
    }

    /// Removes a voter or non-voter. A leader that removes itself steps down once that is committed.
    ///
    /// It does not check that a live quorum remains. Autopilot has its own rules for that, and operator requests use
    /// [`Raft::can_lose`].
    pub async fn remove_server(&self, id: NodeId) -> Result<Index, ChangeError> {
        self.must_know(id)?;
        let voter = self.voters().contains(&id);
        let ids = BTreeSet::from([id]);
        let removal = if voter {
            ChangeMembers::RemoveVoters(ids)
        } else {
            ChangeMembers::RemoveNodes(ids)
        };
        self.change(removal, Outvoted::Leave).await
    }

    /// Whether a quorum of the voters without `id` responds to this leader. Otherwise neither the removal nor anything
    /// after it could commit.
    pub fn can_lose(&self, id: NodeId) -> bool {
        let (mut rest, peers) = (self.configuration().voter_sets.newest(), self.peers());
        let lately = config::lease(&self.0.tuning) * 2;
        let answers =
            |peer: &PeerProgress| peer.last_contact.is_some_and(|contact| contact <= lately);
        // openraft itself refuses to remove the last voter.
        !rest.remove(&id)
            || rest.is_empty()
            || VoterSets::uniform(rest)
                .has_majority(|id| id == self.0.id || peers.get(&id).is_some_and(answers))
    }

    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.configuration().voter_sets.everyone()
    }

    async fn change(
        &self,
        change: ChangeMembers<NodeId, Server>,
        outvoted: Outvoted,
    ) -> Result<Index, ChangeError> {
        let index = self.configuration().index;
        let Ok(turn) = self.0.changing.clone().try_lock_owned() else {
            return Err(ChangeError::InProgress { index });
        };
        let raft = self.clone();
        let changing = R::spawn(async move {
            let _turn = turn;
            // A new leader must first commit an entry of its own term, and with it the configuration that it inherited.
            // Until then openraft would refuse, and log an error.
            let committed = async {
                told::<R>(raft.0.core.server_metrics(), index).await;
                raft.term_committed().await;
            };
            if timeout::<R, _>(config::lease(&raft.0.tuning) + raft.slowness(), committed)
                .await
                .is_err()
            {
                return Err(ChangeError::InProgress { index });
            }
            // A leader that has removed itself keeps leading briefly, and its autopilot must not add it back.
            if matches!(raft.known(raft.0.id), KnownServer::Not)
                && !is_planted("removed-leader-changes")
            {
                return Err(ChangeError::NotLeader { leader: None });
            }

            reached("membership-change", true);
            let core = &raft.0.core;
            let retain = outvoted == Outvoted::Stay;
            let mut written = core.change_membership(change, retain).await;

            let committed = written.as_ref().ok().and_then(|it| it.membership.as_ref());
            if committed.is_some_and(|it| it.get_joint_config().len() > 1) {
                written = core.change_membership(JointChange::finish(), retain).await;
            }

            raft.made(written).await
        });
        changing
            .await
            .unwrap_or_else(|e| Err(ChangeError::Stopped(e.to_string())))
    }

    /// Waits until this server has committed an entry of its term, or no longer leads.
    async fn term_committed(&self) {
        let mut metrics = self.0.core.metrics();

        loop {
            let is_pending = {
                let now = metrics.borrow_and_update();
                let committed_term = now
                    .cluster_committed
                    .map(|id| id.committed_leader_id().term);
                now.state.is_leader() && committed_term < Some(now.current_term)
            };

            if !is_pending || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// The result of a change. On success it waits until [`Raft::configuration`] shows it, which may be after the
    /// commit.
    async fn made(&self, written: ClientWriteResult<R>) -> Result<Index, ChangeError> {
        let index = settle::<R>(written)?;
        told::<R>(self.0.core.server_metrics(), index).await;
        Ok(index)
    }

    fn known(&self, id: NodeId) -> KnownServer {
        let metrics = self.0.core.server_metrics();
        let known = metrics
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&id)
            .cloned();
        known.map_or(KnownServer::Not, KnownServer::As)
    }

    fn must_know(&self, id: NodeId) -> Result<(), ChangeError> {
        match self.known(id) {
            KnownServer::As(_) => Ok(()),
            KnownServer::Not => Err(ChangeError::NoSuchServer { id }),
        }
    }
}

/// What happens to a server that loses its vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outvoted {
    /// It stays as a non-voter.
    Stay,
    /// It is removed from the configuration.
    Leave,
}

enum KnownServer {
    As(Server),
    Not,
}

/// Waits until `metrics` show the configuration at `index` or a later one as committed, or until Raft stops.
async fn told<R: Runtime>(mut metrics: watch::Receiver<RaftServerMetrics<Types<R>>>, index: Index) {
    while metrics
        .borrow_and_update()
        .committed_membership_config
        .log_id()
        .as_ref()
        .is_none_or(|id| id.index() < index)
    {
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

fn settle<R: Runtime>(written: ClientWriteResult<R>) -> Result<Index, ChangeError> {
    let refused = match written {
        Ok(done) => return Ok(done.log_id.index()),
        Err(RaftError::Fatal(fatal)) => return Err(ChangeError::Stopped(fatal.to_string())),
        Err(RaftError::APIError(refused)) => refused,
    };
    Err(match refused {
        ClientWriteError::ForwardToLeader(forward) => match forward.reason {
            ForwardReason::NotLeader => ChangeError::NotLeader {
                leader: hint(&forward),
            },
            ForwardReason::LeadershipTransfer | ForwardReason::LeaseExpired => {
                ChangeError::Unsettled
            }
        },
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Unknown,
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(other)) => {
            ChangeError::InProgress {
                index: other.membership_log_id.map_or(0, |id| id.index()),
            }
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::LearnerNotFound(
            missing,
        )) => ChangeError::NoSuchServer {
            id: missing.node_id,
        },
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
            ChangeError::Unsettled
        }
        ClientWriteError::ChangeMembershipError(other) => ChangeError::Refused(other.to_string()),
        ClientWriteError::PreconditionFailed(other) => ChangeError::Refused(other.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::told;
    use crate::types::{LogId, Membership, StoredMembership, Types, Vote};
    use futures_util::poll;
    use muster_model::{Index, NodeId};
    use muster_runtime::tokio::Tokio;
    use muster_runtime::{Runtime, watch};
    use openraft::ServerState;
    use openraft::metrics::RaftServerMetrics;
    use std::pin::pin;
    use std::sync::Arc;

    /// The metrics of a server whose newest configuration is at `index`.
    fn metrics(index: Option<Index>) -> RaftServerMetrics<Types<Tokio>> {
        let stored = StoredMembership::<Tokio>::new(
            index.map(|index| LogId::<Tokio>::new_term_index(1, index)),
            Membership::default(),
        );
        RaftServerMetrics {
            id: NodeId::from(1),
            vote: Vote::<Tokio>::new(1, NodeId::from(1)),
            state: ServerState::Leader,
            current_leader: None,
            last_leader_contact: None,
            membership_config: Arc::new(stored.clone()),
            committed_membership_config: Arc::new(stored),
        }
    }

    #[test]
    fn a_change_is_made_once_the_configuration_tells_it_or_the_server_has_stopped() {
        Tokio::block_on(async {
            for later in [7, 9] {
                let (tell, received) = watch::channel(metrics(None));
                let mut waiting = pin!(told::<Tokio>(received, 7));
                assert!(poll!(&mut waiting).is_pending());
                tell.send(metrics(Some(6)));
                assert!(poll!(&mut waiting).is_pending(), "the one before");
                tell.send(metrics(Some(later)));
                assert!(poll!(&mut waiting).is_ready());
            }
            let (tell, received) = watch::channel(metrics(Some(6)));
            drop(tell);
            told::<Tokio>(received, 7).await;
        });
    }
}
