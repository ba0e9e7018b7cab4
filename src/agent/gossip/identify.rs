//! Asks an agent about its cluster, without joining it.

use super::encryption::PoolEncryption;
use super::pool::GossipPool;
use super::wire::{take_frame, write_frame};
use bytes::{Bytes, BytesMut};
use muster_gossip::frame::{self, SyncFrame};
use muster_gossip::{PoolSurvey, Profile, SurveyStep, SurveyedPool};
use muster_model::NodeName;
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
    /// The agent of this datacenter at `addr`. `None` if there is none, or it has another key.
    pub async fn identify(&self, addr: SocketAddr) -> Option<IdentifiedAgent> {
        let agent = timeout::<R, _>(IDENTIFY_TIMEOUT, self.ask_identity(addr))
            .await
            .ok()??;
        (agent.profile.datacenter() == self.local().profile.datacenter()
            && !agent.profile.is_of_wan())
        .then_some(agent)
    }

    async fn ask_identity(&self, addr: SocketAddr) -> Option<IdentifiedAgent> {
        let mut inquiry = PoolInquiry::<R>::connect(addr, &self.encryption).await?;
        inquiry
            .send(&frame::encode_labelled(None, &SyncFrame::Identify))
            .await?;
        let response = inquiry.receive().await?;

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

/// A gossip stream that is no part of any pool. Each step returns `None` if it fails or makes no progress.
pub struct PoolInquiry<'a, R: Runtime> {
    stream: R::TcpStream,
    arrived: BytesMut,
    encryption: &'a PoolEncryption<R>,
}

impl<'a, R: Runtime> PoolInquiry<'a, R> {
    /// Dials the gossip port at `addr`.
    pub async fn connect(
        addr: SocketAddr,
        encryption: &'a PoolEncryption<R>,
    ) -> Option<PoolInquiry<'a, R>> {
        let stream = timeout::<R, _>(IDENTIFY_TIMEOUT, R::tcp_connect(addr))
            .await
            .ok()?
            .ok()?;
        Some(PoolInquiry {
            stream,
            arrived: BytesMut::new(),
            encryption,
        })
    }

    /// Reads the peer's member table, as the agent called `own_name`.
    pub async fn survey(mut self, own_name: NodeName) -> Option<SurveyedPool> {
        let mut survey = PoolSurvey::new(own_name);
        self.send(&survey.opening()).await?;

        loop {
            match survey.handle(&self.receive().await?) {
                SurveyStep::Send(frame) => self.send(&frame).await?,
                SurveyStep::Read => {}
                SurveyStep::Done(pool) => return pool,
            }
        }
    }

    async fn send(&mut self, frame: &[u8]) -> Option<()> {
        write_frame(&mut self.stream, &self.encryption.outgoing(frame))
            .await
            .ok()
    }

    async fn receive(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = take_frame(&mut self.arrived).ok()? {
                return self.encryption.incoming(frame).ok();
            }

            let reading = self.stream.read_buf(&mut self.arrived);
            if timeout::<R, _>(IDENTIFY_TIMEOUT, reading)
                .await
                .ok()?
                .ok()?
                == 0
            {
                return None;
            }
        }
    }
}
