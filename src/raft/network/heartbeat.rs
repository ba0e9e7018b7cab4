//! Heartbeats to one follower.
//!
//! openraft sends the next heartbeat only after the last is answered, so on a long link a follower would hear its
//! leader only once per round trip. Duplicates fill the gaps. Their replies count as contact but renew no lease.

use super::append::Appended;
use super::{Peer, PeerCalls};
use crate::raft::config::HEARTBEAT_TIMEOUT;
use crate::raft::types::Types;
use crate::raft::{method, wire};
use crate::runtime::{Runtime, timeout};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::pin::pin;

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends a heartbeat, and duplicates until it is answered.
    pub(super) async fn heartbeat(&self, request: AppendEntriesRequest<Types<R>>) -> Appended<R> {
        let (term, body) = (request.vote.leader_id.term, wire::request(self.id, &request));
        let send = || {
            let (id, contacts, sent) = (self.id, self.shared.contacts.clone(), R::boot_time());
            let reply = self.call(&self.shared.urgent, method::APPEND, body.clone(), HEARTBEAT_TIMEOUT);
            async move {
                let reply: AppendEntriesResponse<Types<R>> = reply.await?;
                if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
                    contacts.answered(term, id, (sent, R::boot_time()));
                }
                Ok(reply.into_stream_result(request.prev_log_id, request.prev_log_id))
            }
        };
        let mut first = pin!(send());
        loop {
            if let Ok(reply) = timeout::<R, _>(self.shared.heartbeat_interval, &mut first).await {
                return reply;
            }
            // Duplicates from a leader that has stepped down would keep the followers from electing.
            let leadership = *self.shared.leadership.borrow();
            if leadership.is_us() && leadership.term == term {
                drop(R::spawn(send()));
            }
        }
    }
}
