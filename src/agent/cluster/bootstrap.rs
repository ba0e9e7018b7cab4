//! Cluster bootstrap: servers with `bootstrap_expect` wait until that many are known, then one proposes the initial set
//! and all of them must agree.
//!
//! Servers without `bootstrap_expect` count towards the number and grant claims, but never propose. So one server with
//! `-bootstrap-expect=3` and two with `-join` form a cluster, as in Consul.
//!
//! A server first tries its join addresses, and forms no cluster while any live server holds a log.
//!
//! Gossip alone cannot decide: with more servers than expected, two of them may see different sets. So a set needs a
//! claim from each of its servers (`claim`). Two sets that both win are disjoint, and so were never seen as one
//! cluster.

mod claim;

pub use claim::CLAIM_NAME;
pub use claim::check_claim;

use self::claim::ClaimWrites;
use crate::cluster::requests::{AttemptEnd, Router};
use crate::support::directory::ServerEntry;
use crate::wire::{AgentRequest, AgentResponse};
use futures_util::future::join_all;
use muster_gossip::MemberStatus;
use muster_model::simulation::is_planted;
use muster_model::{IncidentKind, Instant, NodeId, NodeName};
use muster_raft::{BootstrapError, Server};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The longest wait for a join's outcome, beyond `retry_interval`.
const JOIN_WAIT: Duration = Duration::from_secs(60);

/// This server's part in cluster bootstrap.
pub struct Bootstrap<R: Runtime> {
    router: Arc<Router<R>>,
    node_id: NodeId,
    /// Persists the claim.
    disk: R::Disk,
    /// Held while a claim request is decided.
    claims: tokio::sync::Mutex<ClaimWrites>,
    /// Since when a join has been awaited.
    joining_since: Mutex<Option<Instant>>,
}

impl<R: Runtime> Bootstrap<R> {
    /// The bootstrap of the server `node_id`.
    pub fn new(router: Arc<Router<R>>, node_id: NodeId, disk: R::Disk) -> Bootstrap<R> {
        Bootstrap {
            router,
            node_id,
            disk,
            claims: tokio::sync::Mutex::default(),
            joining_since: Mutex::default(),
        }
    }

    /// Holds the bootstrap back while a join is pending: it has not been tried, or has found a cluster and must be
    /// repeated.
    pub fn set_join_pending(&self, is_pending: bool) {
        *self.joining_since.lock().expect("no panic while held") = is_pending.then(R::now);
    }

    fn is_join_pending(&self) -> bool {
        let limit = JOIN_WAIT + self.router.config().retry_interval;
        let since = *self.joining_since.lock().expect("no panic while held");
        since.is_some_and(|since| R::now().since(since) < limit)
    }

    /// Waits for the expected servers and bootstraps the cluster, unless this server already belongs to one or is added
    /// to one meanwhile.
    pub async fn form_cluster(&self) {
        let Some(raft) = self.router.raft() else {
            return;
        };
        let expect = self.router.config().bootstrap_expect;
        if expect == 0 || self.router.config().read_replica {
            return;
        }
        let mut obstacle = None;
        loop {
            match raft.is_bootstrapped().await {
                Ok(false) => {}
                Ok(true) if self.router.config().is_bootstrap_ordered && obstacle.is_some() => {
                    return self.report_skipped();
                }
                Ok(true) => return,
                // Raft logs an unexpected stop itself.
                Err(BootstrapError::Stopped(_)) => return,
                Err(e) => return tracing::error!(error = %e, "cannot form a cluster"),
            }
            match self.gather(expect, obstacle.as_ref()).await {
                Ok(servers) => match raft.bootstrap(servers.clone()).await {
                    Ok(()) => return tracing::info!(servers = servers.len(), "formed the cluster"),
                    Err(BootstrapError::AlreadyMember | BootstrapError::Stopped(_)) => return,
                    Err(e) => return tracing::error!(error = %e, "cannot form the cluster"),
                },
                Err(found) => {
                    self.give_claim_up().await;
                    found.log_unless(obstacle.as_ref());
                    obstacle = Some(found);
                }
            }
            sleep::<R>(POLL_INTERVAL).await;
        }
    }

    /// The initial servers, once all of them have agreed.
    async fn gather(
        &self,
        expect: u32,
        last: Option<&BootstrapObstacle>,
    ) -> Result<BTreeMap<NodeId, Server>, BootstrapObstacle> {
        // Read first: a join that ends later may find servers that `known` lacks.
        let is_join_pending = self.is_join_pending();
        let known = self.router.directory().all();
        if expect == 1 {
            self.check_alone(&known, last).await?;
        }
        if is_join_pending {
            return Err(BootstrapObstacle::Joining);
        }

        let founders = match founders(&known, self.node_id, expect) {
            Err(BootstrapObstacle::TooFew { .. }) if is_planted("early-founders") => known
                .iter()
                .filter(|server| server.id == self.node_id)
                .collect(),
            found => found?,
        };
        self.check_free(&known).await?;
        self.claim_all(&founders).await?;
        Ok(founders
            .into_iter()
            .map(|s| {
                (
                    s.id,
                    Server {
                        name: s.name.clone(),
                        addr: s.addr,
                    },
                )
            })
            .collect())
    }

    /// Checks that a server which would bootstrap by itself has found no cluster. One that it has found still counts
    /// when its server fails, which may be a partition.
    async fn check_alone(
        &self,
        known: &[ServerEntry],
        last: Option<&BootstrapObstacle>,
    ) -> Result<(), BootstrapObstacle> {
        if let Some(found @ BootstrapObstacle::ClusterExists { server }) = last
            && known
                .iter()
                .any(|other| other.name == *server && other.status == MemberStatus::Failed)
        {
            return Err(found.clone());
        }

        match (self.check_free(known).await, last) {
            (Err(_), Some(found @ BootstrapObstacle::ClusterExists { server }))
                if known
                    .iter()
                    .any(|other| other.name == *server && other.is_alive()) =>
            {
                Err(found.clone())
            }
            (checked, _) => checked,
        }
    }

    /// Reports that this server was set up to bootstrap by itself, but has joined a cluster.
    fn report_skipped(&self) {
        let detail = "with bootstrap = true and no data, it would have formed a second cluster if the others had been unreachable";
        self.router
            .rpc_pool()
            .guard()
            .incidents()
            .record(IncidentKind::BootstrapSkipped, detail);
    }

    /// Checks that no other live server already belongs to a cluster.
    async fn check_free(&self, known: &[ServerEntry]) -> Result<(), BootstrapObstacle> {
        let others: Vec<&ServerEntry> = known
            .iter()
            .filter(|server| server.id != self.node_id && server.is_alive())
            .collect();

        // All at once: each new connection takes several round trips.
        let request = AgentRequest::Peers;
        let mut asking = Vec::new();
        for server in &others {
            let router = &self.router;
            asking.push(router.ask(server.addr, &request));
        }
        let answers = join_all(asking).await;

        for (server, answer) in others.into_iter().zip(answers) {
            match answer {
                AttemptEnd::Done(Ok(AgentResponse::Peers(peers))) if peers.voters.is_empty() => {}
                AttemptEnd::Done(Ok(AgentResponse::Peers(_))) => {
                    return Err(BootstrapObstacle::ClusterExists {
                        server: server.name.clone(),
                    });
                }
                _ => {
                    return Err(BootstrapObstacle::Silent {
                        server: server.name.clone(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Obtains the claim of every server in the set, this one first.
    async fn claim_all(&self, founders: &[&ServerEntry]) -> Result<(), BootstrapObstacle> {
        let set: Vec<NodeId> = founders.iter().map(|server| server.id).collect();
        for server in founders {
            let granted = if server.id == self.node_id {
                self.grant_claim(self.node_id, &set).await
            } else {
                let claim = AgentRequest::Claim {
                    by: self.node_id,
                    servers: set.clone(),
                };
                matches!(
                    self.router.ask(server.addr, &claim).await,
                    AttemptEnd::Done(Ok(AgentResponse::Claimed(true)))
                )
            };
            if !granted {
                return Err(BootstrapObstacle::NoClaim {
                    server: server.name.clone(),
                });
            }
        }
        Ok(())
    }
}

/// The initial servers, proposer first, if enough are known and `us` is the proposer: the server with the lowest ID
/// among those with `bootstrap_expect`. Servers without it count too, as in Consul, but a server that expects only
/// itself starts alone.
fn founders(
    known: &[ServerEntry],
    us: NodeId,
    expect: u32,
) -> Result<Vec<&ServerEntry>, BootstrapObstacle> {
    let here = || {
        known
            .iter()
            .filter(|server| server.is_alive() && !server.read_replica)
    };
    if let Some(other) = here().find(|server| server.expect != 0 && server.expect != expect) {
        return Err(BootstrapObstacle::Disagreement {
            server: other.name.clone(),
            theirs: other.expect,
            ours: expect,
        });
    }
    let mut founders: Vec<&ServerEntry> = here()
        .filter(|server| server.expect == expect || expect > 1)
        .collect();
    if founders.len() < expect as usize {
        return Err(BootstrapObstacle::TooFew {
            here: founders.len(),
            expect,
        });
    }
    founders.sort_by_key(|server| (server.expect == 0, server.id));
    if founders.first().map(|server| server.id) != Some(us) {
        return Err(BootstrapObstacle::NotOurs);
    }
    Ok(founders)
}

/// Why an attempt to bootstrap failed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum BootstrapObstacle {
    /// The join addresses may still lead to a cluster.
    Joining,
    TooFew {
        here: usize,
        expect: u32,
    },
    /// Another server is the proposer.
    NotOurs,
    Disagreement {
        server: NodeName,
        theirs: u32,
        ours: u32,
    },
    ClusterExists {
        server: NodeName,
    },
    Silent {
        server: NodeName,
    },
    NoClaim {
        server: NodeName,
    },
}

impl BootstrapObstacle {
    /// Logs the obstacle unless it equals `last`.
    fn log_unless(&self, last: Option<&BootstrapObstacle>) {
        if last == Some(self) {
            return;
        }
        match self {
            BootstrapObstacle::TooFew { here, expect } => {
                tracing::info!(here, expect, "waiting for servers to form a cluster with")
            }
            BootstrapObstacle::Joining => {
                tracing::info!("trying the join addresses before forming a cluster")
            }
            BootstrapObstacle::NotOurs => tracing::info!(
                "enough servers are here: waiting for the first of them to form the cluster"
            ),
            BootstrapObstacle::Disagreement {
                server,
                theirs,
                ours,
            } => {
                tracing::error!(%server, theirs, ours, "servers disagree on bootstrap_expect: no cluster is formed until they agree");
            }
            BootstrapObstacle::ClusterExists { server } => {
                tracing::info!(%server, "belongs to a cluster: waiting to be added to it")
            }
            BootstrapObstacle::Silent { server } => {
                tracing::info!(%server, "does not answer yet: waiting to form a cluster with it")
            }
            BootstrapObstacle::NoClaim { server } => {
                tracing::warn!(%server, "did not agree to form the cluster")
            }
        }
    }
}

#[cfg(test)]
mod tests;
