//! A leader's part when a follower's log went back in time, as after a restore from a disk image.
//!
//! A server cannot tell that by itself: its files are consistent. Its leader can, when the server lacks an entry that
//! it has acknowledged. The leader tells it so before it sends the entries again, and `replica` says what follows. A
//! torn tail was never acknowledged, and so bars nobody.

use super::Integrity;
use super::messages::IntegrityRequest;
use super::outline::LogPoint;
use crate::network::PeerError;
use crate::types::LogId;
use muster_model::NodeId;
use muster_runtime::Runtime;
use std::net::SocketAddr;

impl<R: Runtime> Integrity<R> {
    /// Tells a follower that it has lost the log up to `last`. After an error the caller must not forget what the
    /// follower had acknowledged, so that the loss is found again.
    pub(crate) async fn report_loss(
        &self,
        follower: NodeId,
        addr: SocketAddr,
        last: LogId<R>,
    ) -> Result<(), PeerError> {
        let last = LogPoint::of::<R>(last);
        self.peers
            .ask::<()>((follower, addr), IntegrityRequest::LostEntries(last))
            .await?;

        tracing::warn!(server = %follower, "a follower has lost its log up to {last}, which it had acknowledged: sending it again");
        let mut notes = self.notes();
        let (count, lost) = notes.reverted.entry(follower).or_default();
        *count += 1;
        *lost = last.max(*lost);
        Ok(())
    }

    /// Changes whenever `follower` is found to have lost entries.
    pub(crate) fn reversions_of(&self, follower: NodeId) -> u64 {
        self.notes()
            .reverted
            .get(&follower)
            .map_or(0, |(count, _)| *count)
    }
}
