//! Heartbeats besides openraft's, by which a linearizable read confirms that this server leads.

use super::{Peer, PeerCalls, SharedByPeers};
use crate::types::{Types, Vote};
use crate::wire::{self, AppendReply};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_model::NodeId;
use muster_runtime::Runtime;
use openraft::raft::AppendEntriesRequest;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;

/// Probes in flight to one follower. The nearest quorum sets the pace of the reads, which would flood a narrow link to
/// another follower.
const MAX_PROBES: usize = 10;

type ProbeFn<R> = dyn Fn(NodeId, SocketAddr, Vote<R>) -> BoxFuture<'static, bool> + Send + Sync;

/// Asks followers whether they still follow.
#[derive(Clone)]
pub(crate) struct LeadershipProbe<R: Runtime>(Arc<ProbeFn<R>>);

impl<R: Runtime> LeadershipProbe<R> {
    pub(crate) fn new<P: PeerCalls>(shared: Arc<SharedByPeers<R, P>>) -> LeadershipProbe<R> {
        let permits = Mutex::new(BTreeMap::<NodeId, Arc<Semaphore>>::new());

        LeadershipProbe(Arc::new(move |id, addr, vote| {
            let mut permits = permits.lock().expect("no panic while held");
            permits.retain(|_, it| Arc::strong_count(it) > 1);
            let of_follower = permits
                .entry(id)
                .or_insert_with(|| Arc::new(Semaphore::new(MAX_PROBES)));

            let peer = Peer::new(shared.clone(), id, addr);
            peer.probe(vote, of_follower.clone()).boxed()
        }))
    }

    /// Whether the server answers that it knows no newer vote than `vote`.
    pub(crate) fn is_followed_by(
        &self,
        id: NodeId,
        addr: SocketAddr,
        vote: Vote<R>,
    ) -> BoxFuture<'static, bool> {
        (self.0)(id, addr, vote)
    }
}

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// A round whose readers are gone may hold a permit unpolled, but there is only one such round.
    async fn probe(self, vote: Vote<R>, permits: Arc<Semaphore>) -> bool {
        let permit = permits.acquire_owned().await.expect("it is never closed");
        let term = vote.leader_id.term;
        if !self.leads_in(term) {
            return false;
        }

        let request = AppendEntriesRequest::<Types<R>> {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let body = wire::empty_append(self.id, &request);
        let sending = self.send_heartbeat(&self.shared.urgent, term, body);

        // Spawned, so that it counts until its reply, although its round may end sooner.
        let replying = R::spawn(async move {
            let reply = sending.await;
            drop(permit);
            matches!(reply, Ok(AppendReply::Success))
        });
        replying.await.unwrap_or(false)
    }
}
