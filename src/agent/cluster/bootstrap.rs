//! Cluster bootstrap: servers with `bootstrap_expect` wait until that many are known, then one proposes the initial set
//! and all of them must agree.
//!
//! Servers without `bootstrap_expect` count towards the number and grant claims, but never propose. So one server with
//! `-bootstrap-expect=3` and two with `-join` form a cluster, as in Consul.
//!
//! Gossip alone cannot decide: with more servers than expected, two of them may see different sets. So a set needs a
//! claim from each of its servers (`claim`). Two sets that both win are disjoint, and so were never seen as one
//! cluster.

mod claim;

pub(crate) use claim::{CLAIM_NAME, check_claim};

use self::claim::ClaimWrites;
use crate::agent::cluster::requests::{AttemptEnd, Repeat, Router};
use crate::agent::support::directory::ServerEntry;
use crate::agent::wire::{AgentRequest, AgentResponse};
use crate::model::simulation::is_planted;
use crate::model::{NodeId, NodeName};
use crate::raft::{BootstrapError, Server};
use crate::runtime::{Runtime, sleep};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);

/// This server's part in cluster bootstrap.
pub(crate) struct Bootstrap<R: Runtime> {
    router: Arc<Router<R>>,
    node_id: NodeId,
    /// Persists the claim.
    disk: R::Disk,
    /// Held while a claim request is decided.
    claims: tokio::sync::Mutex<ClaimWrites>,
}

impl<R: Runtime> Bootstrap<R> {
    pub fn new(router: Arc<Router<R>>, node_id: NodeId, disk: R::Disk) -> Bootstrap<R> {
        Bootstrap {
            router,
            node_id,
            disk,
            claims: tokio::sync::Mutex::default(),
        }
    }

    /// Waits for the expected servers and bootstraps the cluster, unless this server already belongs to one or is added
    /// to one meanwhile.
    pub(crate) async fn form_cluster(&self) {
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
                Ok(true) => return,
                // Raft logs an unexpected stop itself.
                Err(BootstrapError::Stopped(_)) => return,
                Err(e) => return tracing::error!(error = %e, "cannot form a cluster"),
            }
            match self.gather(expect).await {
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
    async fn gather(&self, expect: u32) -> Result<BTreeMap<NodeId, Server>, BootstrapObstacle> {
        let known = self.router.directory().all();
        let founders = match founders(&known, self.node_id, expect) {
            Err(BootstrapObstacle::TooFew { .. }) if is_planted("early-founders") => known
                .iter()
                .filter(|server| server.id == self.node_id)
                .collect(),
            found => found?,
        };
        self.check_free(&founders).await?;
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

    /// Checks that none of the others already belongs to a cluster.
    async fn check_free(&self, founders: &[&ServerEntry]) -> Result<(), BootstrapObstacle> {
        for server in founders.iter().filter(|server| server.id != self.node_id) {
            match self
                .router
                .ask(
                    server.addr,
                    &AgentRequest::Peers,
                    Repeat::Always,
                    RPC_TIMEOUT,
                )
                .await
            {
                AttemptEnd::Done(Ok(AgentResponse::Peers(peers))) if peers.voters.is_empty() => {}
                AttemptEnd::Done(Ok(AgentResponse::Peers(_))) => {
                    return Err(BootstrapObstacle::ClusterExists {
                        server: server.name.clone(),
                    });
                }
                AttemptEnd::Done(_) | AttemptEnd::Again => {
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
                    self.router
                        .ask(server.addr, &claim, Repeat::Always, RPC_TIMEOUT)
                        .await,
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
