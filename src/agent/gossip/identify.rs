//! Asks an agent which cluster it belongs to, without joining it.

use super::pool::GossipPool;
use super::wire::{take_frame, write_frame};
use bytes::BytesMut;
use muster_gossip::Profile;
use muster_gossip::frame::{self, SyncFrame};
use muster_runtime::{Runtime, timeout};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// Enough for one lost SYN.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// An agent's description of itself.
#[derive(Debug, Clone)]
pub struct IdentifiedAgent {
    /// Where it was asked.
    pub addr: SocketAddr,
    /// The agent's name, address and tags.
    pub profile: Arc<Profile>,
    /// The ID of the agent's cluster, if it knows one.
    pub cluster: Option<u64>,
    /// Whether it is or knows a live server of that cluster.
    pub has_server: bool,
}

impl<R: Runtime> GossipPool<R> {
    /// The agent of this datacenter at `addr`. `None` if there is none, or it has another key or an older release.
    pub async fn identify(&self, addr: SocketAddr) -> Option<IdentifiedAgent> {
        let agent = timeout::<R, _>(IDENTIFY_TIMEOUT, self.ask_identity(addr))
            .await
            .ok()??;
        (agent.profile.datacenter() == self.local().profile.datacenter()
            && !agent.profile.is_of_wan())
        .then_some(agent)
    }

    async fn ask_identity(&self, addr: SocketAddr) -> Option<IdentifiedAgent> {
        let mut stream = R::tcp_connect(addr).await.ok()?;
        let request = frame::encode_labelled(None, &SyncFrame::Identify);
        write_frame(&mut stream, &self.encryption.outgoing(&request))
            .await
            .ok()?;

        let mut arrived = BytesMut::new();
        let response = loop {
            if let Some(response) = take_frame(&mut arrived).ok()? {
                break self.encryption.incoming(response).ok()?;
            }
            if stream.read_buf(&mut arrived).await.ok()? == 0 {
                return None;
            }
        };

        let SyncFrame::Introduction {
            profile,
            has_server,
        } = frame::decode(&response).ok()?
        else {
            return None;
        };
        Some(IdentifiedAgent {
            addr,
            profile,
            cluster: frame::cluster_of(&response),
            has_server,
        })
    }
}
