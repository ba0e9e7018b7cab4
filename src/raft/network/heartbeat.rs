//! Heartbeats to one follower.
//!
//! openraft sends the next heartbeat only after the last is answered, so on a long link a follower would hear its
//! leader only once per round trip. Duplicates fill the gaps. Their replies count as contact but renew no lease.
//!
//! A large batch can overflow a short queue on the link. The heartbeats' connection then loses packets and, with so few
//! in flight, may wait out several retransmission timeouts while the batch keeps moving. So during a large batch
//! duplicates also go over the batch's connection, between its chunks.

use super::append::Appended;
use super::{Peer, PeerCalls};
use crate::raft::config::HEARTBEAT_TIMEOUT;
use crate::raft::types::Types;
use crate::raft::{method, wire};
use crate::runtime::{Runtime, timeout};
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::pin::pin;

/// With fewer bytes in transit, batches do not congest a supported link for long: 250 ms at 1 Mbit/s.
const CONGESTING_BYTES: usize = 32 << 10;

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends a heartbeat, and duplicates until it is answered.
    pub(super) async fn heartbeat(&self, request: AppendEntriesRequest<Types<R>>) -> Appended<R> {
        self.shared
            .recent_proof
            .announce(request.leader_commit.map(|id| id.index()));
        let (term, body) = (
            request.vote.leader_id.term,
            wire::request(self.id, &request),
        );
        let send = |way: &P, body: Bytes| {
            let (id, contacts, sent) = (self.id, self.shared.contacts.clone(), R::boot_time());
            let reply = self.call(way, method::APPEND, body, HEARTBEAT_TIMEOUT);
            async move {
                let reply: AppendEntriesResponse<Types<R>> = reply.await?;
                if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
                    contacts.answered(term, id, (sent, R::boot_time()));
                }
                Ok(reply.into_stream_result(request.prev_log_id, request.prev_log_id))
            }
        };
        let duplicate = |way: &P, body: Bytes| {
            // Duplicates from a leader that has stepped down would keep the followers from electing.
            let leadership = *self.shared.leadership.borrow();
            if leadership.is_us() && leadership.term == term {
                drop(R::spawn(send(way, body)));
            }
        };
        let mut first = pin!(send(&self.shared.urgent, body.clone()));
        loop {
            // Batches to any follower count, because they may share this server's uplink.
            if self.shared.contacts.bytes_in_transit() >= CONGESTING_BYTES {
                // It waits behind chunks, so its commit index would make a lagging follower seem up to date.
                let bare = AppendEntriesRequest::<Types<R>> {
                    leader_commit: None,
                    entries: Vec::new(),
                    ..request
                };
                duplicate(&self.shared.bulk, wire::request(self.id, &bare));
            }
            if let Ok(reply) = timeout::<R, _>(self.shared.heartbeat_interval, &mut first).await {
                return reply;
            }
            duplicate(&self.shared.urgent, body.clone());
        }
    }
}
