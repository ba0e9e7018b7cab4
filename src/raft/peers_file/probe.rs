//! Carries the questions of a [`LeaderInquiry`].

use super::inquiry::{InquiryVerdict, LeaderInquiry, PeerTestimony};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_config::RaftTuning;
use muster_model::NodeId;
use muster_model::simulation::if_planted;
use muster_runtime::{Runtime, sleep, timeout};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Asks the server at an address for its leader. The agent supplies it: none of Raft's own RPCs makes a server of an
/// older release confirm a leader.
pub type LeaderProbe = Box<dyn Fn(SocketAddr) -> BoxFuture<'static, PeerTestimony> + Send + Sync>;

/// The address of a leader of the `former` servers' cluster, if one of `peers` confirms one in time.
pub(super) async fn find_leader<R: Runtime>(
    probe: &LeaderProbe,
    tuning: &RaftTuning,
    former: BTreeSet<NodeId>,
    peers: BTreeSet<SocketAddr>,
) -> Option<SocketAddr> {
    if_planted!("unasked-recovery" => return None);

    let ask = |peer, pause| async move {
        sleep::<R>(pause).await;
        (peer, probe(peer).await)
    };
    let mut inquiry = LeaderInquiry::new(R::now(), tuning, former, &peers);
    let mut in_flight = FuturesUnordered::new();
    for peer in peers {
        in_flight.push(ask(peer, Duration::ZERO));
    }

    loop {
        let now = R::now();
        let end = match inquiry.verdict(now) {
            InquiryVerdict::Leader(leader) => return Some(leader),
            InquiryVerdict::NoLeader => return None,
            InquiryVerdict::OpenUntil(end) => end,
        };

        if let Ok(answer) = timeout::<R, _>(end.since(now), in_flight.next()).await {
            let (peer, testimony) = answer.expect("every peer is asked again");
            inquiry.record(peer, testimony);
            in_flight.push(ask(peer, RETRY_PAUSE));
        }
    }
}
