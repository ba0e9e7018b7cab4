//! Linearizable reads from a follower's own state (Ongaro's dissertation, section 6.4).
//!
//! The follower asks the leader for a *read index*, and answers once it has applied that entry. Reads that arrive
//! after one request share the next. Whenever that fails, they are forwarded to the leader.

use super::AttemptEnd;
use super::read::Reads;
use crate::wire::policy::RequestDeadline;
use crate::wire::{AclEnforcement, AgentRequest, AgentResponse, ReadIndexRequest, Refusal, Relay};
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::simulation::{if_planted, reached};
use muster_model::{FormatLevel, Index, Instant, Requester};
use muster_raft::{Consistency, Raft, RoundPacer};
use muster_runtime::{Runtime, timeout};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Reads that wait for the next request. Further ones are forwarded.
const MAX_QUEUED: usize = 65_536;
/// How long a follower may take to apply the read index. The commit index left the leader no later than the read index,
/// unless entries were in its way.
const CATCH_UP: Duration = Duration::from_millis(50);

/// The reads of one consistency mode that wait for a read index.
#[derive(Default)]
pub(super) struct ReadIndexQueue(OnceLock<mpsc::Sender<oneshot::Sender<()>>>);

impl ReadIndexQueue {
    /// Whether a round that began after this call has succeeded.
    async fn join(&self) -> bool {
        let (reader, released) = oneshot::channel();
        self.0
            .get()
            .is_some_and(|queue| queue.try_send(reader).is_ok())
            && released.await.is_ok()
    }

    /// Opens the queue. Until then, and once the receiver is dropped, [`join`](Self::join) fails at once.
    fn open(&self) -> mpsc::Receiver<oneshot::Sender<()>> {
        let (queue, readers) = mpsc::channel(MAX_QUEUED);
        self.0.get_or_init(|| queue);
        readers
    }
}

/// A request for a read index that has ended.
struct FollowerRound {
    readers: Vec<oneshot::Sender<()>>,
    /// The read index, and how long the leader took to send it.
    granted: Option<(Index, Duration)>,
    is_applied: bool,
}

/// Moves the reads that wait into `readers`, no earlier than `due`. Returns whether the queue is still open.
async fn gather<R: Runtime>(
    queue: &mut mpsc::Receiver<oneshot::Sender<()>>,
    readers: &mut Vec<oneshot::Sender<()>>,
    due: Option<Instant>,
) -> bool {
    match due {
        None => std::future::pending().await,
        Some(due) if R::now() < due => R::sleep_until(due).await,
        Some(_) => {}
    }
    queue.recv_many(readers, MAX_QUEUED).await > 0
}

impl<R: Runtime> Reads<'_, R> {
    /// Whether this server is a follower that may try to answer linearizable reads.
    pub(super) fn reads_as_follower(self, raft: &Raft<R>) -> bool {
        if raft.leadership().is_us() || raft.is_lagging() {
            return false;
        }
        // A server without a replica of the ACLs caches tokens, and only the leader's cache sees every change.
        !self.router.access().lacks_replica(&raft.view().state)
    }

    /// Whether this follower has now applied every write that was acknowledged or read before this call.
    pub(super) fn has_caught_up(&self, consistency: Consistency) -> impl Future<Output = bool> {
        let is_leased = |raft: &Raft<R>| raft.relies_on_lease(consistency);
        let consistency = match self.router.raft().is_some_and(is_leased) {
            true => Consistency::Default,
            false => Consistency::Consistent,
        };
        self.read_index_queue(consistency).join()
    }

    fn read_index_queue(&self, consistency: Consistency) -> &ReadIndexQueue {
        &self.router.read_index_queues[usize::from(consistency != Consistency::Default)]
    }

    /// The log index up to which the leader had committed when this was called. `None` on the leader, and if it grants
    /// none.
    pub(crate) async fn read_index(self, raft: &Raft<R>) -> Option<Index> {
        if raft.view().state.format() < FormatLevel::FOLLOWER_READS {
            return None;
        }
        self.request_read_index(raft, Consistency::Default).await
    }

    /// Requests read indexes for waiting reads.
    pub async fn serve_follower_reads(self, raft: &Raft<R>, consistency: Consistency) {
        let mut queue = self.read_index_queue(consistency).open();
        let mut readers = Vec::new();
        let mut rounds = FuturesUnordered::new();
        let mut pacer = RoundPacer::default();
        let mut last_index = 0;

        loop {
            let mut due = pacer.next_due();
            if_planted!("shared-read-index" => due = due.filter(|_| rounds.is_empty()));

            tokio::select! {
                biased;
                Some(round) = rounds.next() => {
                    let FollowerRound { mut readers, granted, is_applied } = round;
                    pacer.ended(granted.map(|(_, took)| took));
                    last_index = granted.map_or(last_index, |(index, _)| index);
                    if_planted!("early-follower-read" => last_index = 0);

                    if reached("follower-read", is_applied) {
                        if_planted!("shared-read-index" => readers.extend(std::iter::from_fn(|| queue.try_recv().ok())));
                        readers.into_iter().for_each(|reader| _ = reader.send(()));
                    }
                }
                is_open = gather::<R>(&mut queue, &mut readers, due) => {
                    if !is_open {
                        return;
                    }

                    // A follower that has not even reached the last read index would only delay these reads.
                    let readers = std::mem::take(&mut readers);
                    if raft.view().log >= last_index {
                        pacer.began(R::now());
                        rounds.push(self.follower_round(raft, consistency, readers));
                    }
                }
            }
        }
    }

    async fn follower_round(
        self,
        raft: &Raft<R>,
        consistency: Consistency,
        readers: Vec<oneshot::Sender<()>>,
    ) -> FollowerRound {
        let began = R::now();
        let index = self.request_read_index(raft, consistency).await;
        let granted = index.map(|index| (index, R::now().since(began)));

        let mut is_applied = false;
        if let Some(mut index) = index {
            if_planted!("early-follower-read" => index = 0);
            let applying = timeout::<R, _>(CATCH_UP, raft.applied(index));
            is_applied = matches!(applying.await, Ok(Ok(())));
            reached("lagging-follower-read", !is_applied);
        }

        FollowerRound {
            readers,
            granted,
            is_applied,
        }
    }

    async fn request_read_index(self, raft: &Raft<R>, consistency: Consistency) -> Option<Index> {
        let leader = raft.leadership().leader?.id;
        let hop = self.router.way_to_leader().hop_to_leader();
        let addr = hop.filter(|hop| hop.relay == Relay::Server)?.addr;
        let request = AgentRequest::ReadIndex(ReadIndexRequest {
            leader,
            consistency: raft.consistency_for_leader(consistency),
            enforcement: self.enforcement(),
        });
        let time = self.router.timeout_of(&request);
        let asking = self
            .router
            .ask_leader(&Requester::Anonymous, addr, &request, time);
        // The RPC's own timeout stretches while other data moves on its connection.
        match timeout::<R, _>(time, asking).await {
            Ok(AttemptEnd::Done(Ok(AgentResponse::ReadIndex(index)))) => Some(index),
            _ => None,
        }
    }

    /// The leader's response to a follower.
    pub async fn grant_read_index(
        self,
        request: ReadIndexRequest,
    ) -> Result<AgentResponse, Refusal> {
        let raft = self
            .router
            .raft()
            .filter(|raft| raft.id() == request.leader)
            .ok_or(Refusal::NotLeader(None))?;
        if !request.enforcement.agrees_with(self.enforcement()) {
            return Err(Refusal::Refused(
                "the follower's ACL settings or clock differ from the leader's".to_owned(),
            ));
        }
        match raft
            .read_view_within(self.read_index_timeout(), request.consistency)
            .await
        {
            Ok(Ok(view)) => Ok(AgentResponse::ReadIndex(view.log)),
            Ok(Err(_)) | Err(_) => Err(Refusal::NotLeader(raft.leadership().leader)),
        }
    }

    /// A read waits for at most two requests, and keeps half of its time for being forwarded.
    fn read_index_timeout(self) -> Duration {
        RequestDeadline::QuarterOfHold.local(self.router.config().rpc_hold_timeout)
    }

    fn enforcement(self) -> AclEnforcement {
        AclEnforcement::of(&self.router.access().settings(), R::wall())
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_QUEUED, ReadIndexQueue};
    use futures_util::FutureExt;

    #[test]
    fn a_read_is_turned_away_unless_the_queue_is_served_and_has_room() {
        let queue = ReadIndexQueue::default();
        assert_eq!(queue.join().now_or_never(), Some(false));
        let mut readers = queue.open();
        let mut reads: Vec<_> = (0..MAX_QUEUED).map(|_| Box::pin(queue.join())).collect();
        assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
        assert_eq!(queue.join().now_or_never(), Some(false));
        readers.try_recv().unwrap().send(()).unwrap();
        drop(readers);
        assert_eq!(
            [0, 1].map(|at| reads[at].as_mut().now_or_never()),
            [Some(true), Some(false)]
        );
    }
}
