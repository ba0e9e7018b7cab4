//! Moves a client agent back to the server that it ranks first, so that agents spread again after a restart.
//!
//! Only new requests go there. Those in flight, blocking queries included, finish on their connection. The subscription
//! follows with its next batch, and its views are served meanwhile.

use super::detour::ServerFailover;
use crate::wire::{self, AgentRequest, AgentResponse, Relay};
use muster_model::Requester;
use muster_query::{Query, ReadMode, ReadOptions};
use muster_runtime::{Runtime, sleep};
use std::net::SocketAddr;
use std::time::Duration;

/// An agent looks again after between half of this and all of it.
const MIN_PERIOD: Duration = Duration::from_secs(40);
/// In a large pool the period grows by this, so that at most 250 agents a second move.
const PERIOD_PER_AGENT: Duration = Duration::from_millis(8);
/// A server that is further behind the leader gets no agents.
const MAX_LAG: Duration = Duration::from_secs(1);

impl<R: Runtime> ServerFailover<'_, R> {
    /// Runs until the agent stops. `pool_size` counts the live agents.
    pub async fn rebalance(self, pool_size: impl Fn() -> usize) {
        loop {
            let half = MIN_PERIOD.max(PERIOD_PER_AGENT * pool_size() as u32) / 2;
            sleep::<R>(half + half.mul_f64(R::random() as f64 / u64::MAX as f64)).await;

            let stays_until = *self.router.stays_until.lock().expect("no panic while held");
            if R::now() >= stays_until
                && let Some(server) = self.router.directory.better_server()
                && Box::pin(self.is_caught_up(server)).await
            {
                tracing::debug!(%server, "rebalancing: switching servers");
                self.router.directory.prefer(server);
            }
        }
    }

    /// Keeps the agent at its current server for a period, after a request to another datacenter has failed.
    ///
    /// Only that server may know that the datacenter is unreachable. Another would wait for it first.
    pub(crate) fn postpone_rebalancing(self) {
        *self.router.stays_until.lock().expect("no panic while held") = R::now() + MIN_PERIOD;
    }

    /// Also opens the connection, so that no request waits for that.
    async fn is_caught_up(self, server: SocketAddr) -> bool {
        let request = AgentRequest::Read {
            query: Query::LastChange,
            options: ReadOptions {
                mode: ReadMode::Stale { max_age: None },
                ..ReadOptions::default()
            },
            relay: Relay::Client,
        };
        let Ok((method, body)) = self
            .router
            .call_for(server, &Requester::Anonymous, &request)
        else {
            return false;
        };

        let limit = self.router.rpc_pool.limits().dial * 2;
        let reply = self.router.rpc_pool.call(server, method, body, limit).await;
        let Ok(Ok(AgentResponse::Answered(answered))) = reply.map(|it| wire::decode_response(&it))
        else {
            return false;
        };
        answered.known_leader
            && answered.last_contact <= MAX_LAG
            && !self.router.rpc_pool.is_cut_off(server)
    }
}
