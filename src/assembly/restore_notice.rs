//! Tells all agents of a restore, so that they sync their registrations at once.
//!
//! Each server gossips the index of the last restore as a tag. An agent of any release starts a
//! full sync, with jitter, when a server's tags change. Unlike an event, a tag also reaches an
//! agent that was cut off at the time. It also keeps a client agent from returning to a former cluster.

use crate::handle::Agent;
use muster_gossip::Tags;
use muster_join::server_tags::RESTORE_TAG;
use muster_model::{Table, Topic};
use muster_runtime::{Runtime, sleep};
use std::time::Duration;

/// Applies only while the limit on blocking queries is reached.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl<R: Runtime> Agent<R> {
    /// Runs as long as the server.
    pub(super) async fn announce_restores(&self) {
        let raft = self.raft().expect("only servers restore");
        let mut announced = 0;

        loop {
            let (index, restored_at) = {
                let view = raft.view();
                (view.index, view.state.restored_at())
            };

            if restored_at != announced {
                announced = restored_at;
                self.local().sync_soon();

                let member_tags = self.0.member_tags.lock().await;
                self.announce_tags(&member_tags.current).await;
            }

            // A restore touches every topic, and little else touches this one.
            let topics = vec![Topic::Table(Table::Autopilot)];
            if raft.changed(topics, index).await.is_err() {
                sleep::<R>(POLL_INTERVAL).await;
            }
        }
    }

    /// `tags` with the index of the last restore. Without room for it, agents notice the restore
    /// at their next periodic sync.
    pub(super) fn with_restore_tag(&self, tags: &Tags) -> Tags {
        let restored_at = self
            .raft()
            .map_or(0, |raft| raft.view().state.restored_at());
        if restored_at == 0 {
            return tags.clone();
        }

        let mut pairs = tags.as_map().clone();
        pairs.insert(RESTORE_TAG.to_owned(), restored_at.to_string());
        Tags::parse(pairs).unwrap_or_else(|_| tags.clone())
    }
}
