//! Heartbeats to one follower.
//!
//! openraft sends the next heartbeat only after the last is answered, so on a long link a follower would hear its
//! leader only once per round trip. Duplicates fill the gaps. Their replies count as contact but renew no lease.
//! Each has the current commit index, by which the follower measures its staleness.
//!
//! A large batch can overflow a short queue on the link. The heartbeats' connection then loses packets and, with so few
//! in flight, may wait out several retransmission timeouts while the batch keeps moving. So during a large batch
//! duplicates also go over the batch's connection, between its chunks.

use super::append::{Appended, impossible_conflict};
use super::{Peer, PeerCalls, disowned};
use crate::config::HEARTBEAT_TIMEOUT;
use crate::method;
use crate::types::{LogId, Types};
use crate::wire::{self, AppendReply};
use bytes::Bytes;
use muster_runtime::{Runtime, timeout};
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;
use openraft::rt::watch::WatchReceiver as _;
use std::future::Future;
use std::pin::pin;

/// With fewer bytes in transit, batches do not congest a supported link for long: 250 ms at
/// 1 Mbit/s.
const CONGESTING_BYTES: usize = 32 << 10;

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends a heartbeat, and duplicates until it is answered.
    pub(super) async fn heartbeat(&self, request: AppendEntriesRequest<Types<R>>) -> Appended<R> {
        assert!(
            request.entries.is_empty(),
            "entries would delay the votes on this connection"
        );
        self.announce_commit_index(&request);

        let term = request.vote.leader_id.term;
        let body = wire::empty_append(self.id, &request);

        // Only this reply reaches openraft, which dates the lease from the time it was sent.
        let mut first = pin!(self.send_heartbeat(&self.shared.urgent, term, body));

        loop {
            // Batches to any follower count, because they may share this server's uplink.
            if self.shared.contacts.bytes_in_transit() >= CONGESTING_BYTES {
                // It waits behind chunks, so its commit index would make a lagging follower seem up
                // to date.
                let bare = AppendEntriesRequest::<Types<R>> {
                    leader_commit: None,
                    entries: Vec::new(),
                    ..request
                };
                self.send_duplicate(&self.shared.bulk, term, wire::empty_append(self.id, &bare));
            }

            if let Ok(reply) = timeout::<R, _>(self.shared.heartbeat_interval, &mut first).await {
                let prev = request.prev_log_id;
                let mut reply = reply?;
                if let AppendReply::HigherVote(vote) = &mut reply {
                    *vote = disowned::<R>(*vote, &request.vote);
                }

                let is_cut_off = self.shared.urgent.is_cut_off(self.id, self.addr);
                self.shared.contacts.note_status(self.id, is_cut_off);

                // A heartbeat names the last entry that the follower has acknowledged.
                if let (AppendReply::Conflict, Some(acknowledged)) = (reply, prev) {
                    self.report_loss(acknowledged).await?;
                }
                return reply
                    .into_openraft(prev, prev, None)
                    .ok_or_else(impossible_conflict);
            }

            let duplicate = AppendEntriesRequest::<Types<R>> {
                leader_commit: request.leader_commit.max(self.committed_in(term)),
                entries: Vec::new(),
                ..request
            };
            self.announce_commit_index(&duplicate);

            let body = wire::empty_append(self.id, &duplicate);
            self.send_duplicate(&self.shared.urgent, term, body);
        }
    }

    /// The last committed entry, if it is of `term`. Any other may come from a successor's log, and would make the
    /// follower commit entries that this log has lost.
    pub(super) fn committed_in(&self, term: u64) -> Option<LogId<R>> {
        let metrics = self.shared.metrics.get()?;
        let committed = metrics.borrow_watched().cluster_committed;
        committed.filter(|id| id.committed_leader_id().term == term)
    }

    /// Sends one heartbeat, and records its reply as contact.
    pub(super) fn send_heartbeat(
        &self,
        transport: &P,
        term: u64,
        body: Bytes,
    ) -> impl Future<Output = Result<AppendReply<R>, RPCError<Types<R>>>> + Send + use<R, P> {
        let follower = self.id;
        let contacts = self.shared.contacts.clone();
        let sent = R::boot_time();
        let pending = self.call(transport, method::APPEND, body, HEARTBEAT_TIMEOUT);

        async move {
            let reply: AppendReply<R> = pending.await?;
            if !matches!(reply, AppendReply::HigherVote(_)) {
                contacts.answered(term, follower, sent, R::boot_time());
            }
            Ok(reply)
        }
    }

    fn send_duplicate(&self, transport: &P, term: u64, body: Bytes) {
        if self.leads_in(term) {
            drop(R::spawn(self.send_heartbeat(transport, term, body)));
        }
    }

    /// Heartbeats from a leader that has stepped down would keep the followers from electing.
    pub(super) fn leads_in(&self, term: u64) -> bool {
        let leadership = *self.shared.leadership.borrow();
        leadership.is_us() && leadership.term == term
    }
}
