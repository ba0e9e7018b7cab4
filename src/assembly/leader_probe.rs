//! Asks a server for its leader before `peers.json` is applied.

use futures_util::FutureExt;
use muster_agent::wire::{self, AgentRequest, AgentResponse, Relay};
use muster_api::read::{ReadMode, ReadOptions};
use muster_query::Query;
use muster_raft::peers_file::{LeaderProbe, PeerTestimony};
use muster_rpc::RpcPool;
use muster_runtime::Runtime;
use std::net::SocketAddr;

pub(super) fn leader_probe<R: Runtime>(pool: RpcPool<R>) -> LeaderProbe {
    Box::new(move |server| testimony_of(pool.clone(), server).boxed())
}

async fn testimony_of<R: Runtime>(pool: RpcPool<R>, server: SocketAddr) -> PeerTestimony {
    let Some(AgentResponse::Peers(peers)) = ask(&pool, server, AgentRequest::Peers).await else {
        return PeerTestimony::default();
    };

    PeerTestimony {
        is_confirmed: peers.leader.is_some() && confirms_leader(&pool, server).await,
        leader: peers.leader.map(|leader| leader.addr),
        voters: peers.voters.iter().map(|(id, _)| *id).collect(),
    }
}

/// A consistent read takes a round trip from the leader to a quorum. This one needs no token, is exempt from rate
/// limits, and succeeds through a follower if the leader is out of reach.
async fn confirms_leader<R: Runtime>(pool: &RpcPool<R>, server: SocketAddr) -> bool {
    let read = AgentRequest::Read {
        query: Query::LastChange,
        options: ReadOptions {
            mode: ReadMode::Consistent,
            ..ReadOptions::default()
        },
        relay: Relay::Client,
    };
    let response = ask(pool, server, read).await;
    matches!(response, Some(AgentResponse::Answered(_)))
}

async fn ask<R: Runtime>(
    pool: &RpcPool<R>,
    server: SocketAddr,
    request: AgentRequest,
) -> Option<AgentResponse> {
    let body = wire::encode_request(&request);
    let time_limit = pool.limits().dial * 2;
    let reply = pool.call(server, wire::AGENT, body, time_limit).await;
    wire::decode_response(&reply.ok()?).ok()
}
