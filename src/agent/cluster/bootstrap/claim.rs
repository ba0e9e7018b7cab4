//! Decides which set of servers may bootstrap the cluster. Each server durably grants its claim to one set at a time,
//! and a set needs the claims of all its servers.
//!
//! Only the first server of a set proposes it, and it may withdraw the proposal until the cluster is formed. A server
//! whose claim is held by another set asks that set's proposer, and is released if the proposal was withdrawn. Without
//! this, two concurrent proposals could deadlock.

use super::Bootstrap;
use crate::cluster::requests::AttemptEnd;
use crate::support::start_error::StartError;
use crate::wire::{AgentRequest, AgentResponse};
use muster_model::{NodeId, codec};
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Disk, Runtime, is_no_room, replace_file};
use std::io;

/// Persists the granted claim.
const CLAIM_FILE: &str = "raft/claim";
/// The same file, relative to the Raft directory.
pub const CLAIM_NAME: &str = "claim";
const CLAIM_VERSION: u8 = 1;

/// A server's response to a request for its claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimDecision {
    /// Persist the claim, then grant it.
    Grant,
    /// Already granted to this set.
    Granted,
    /// Held by another set, whose proposer must first confirm that it has withdrawn.
    AskFirst(NodeId),
    Refuse,
}

/// Decides on the request of `by` for the set `wanted`. `held` is the set that has the claim of `us`, or empty.
fn rule(us: NodeId, held: &[NodeId], by: NodeId, wanted: &[NodeId]) -> ClaimDecision {
    if wanted.first() != Some(&by) || !wanted.contains(&us) {
        return ClaimDecision::Refuse;
    }
    match held.first() {
        None => ClaimDecision::Grant,
        Some(_) if held == wanted => ClaimDecision::Granted,
        // A server proposes one set at a time, so it has withdrawn the other.
        Some(proposer) if *proposer == by => ClaimDecision::Grant,
        // We are the proposer of the held set.
        Some(proposer) if *proposer == us => ClaimDecision::Refuse,
        Some(proposer) => ClaimDecision::AskFirst(*proposer),
    }
}

/// The outcome of the last write of the claim file.
#[derive(Debug, Default)]
pub(super) struct ClaimWrites {
    failure: Option<io::ErrorKind>,
    /// Whether a write started and has not succeeded.
    is_unfinished: bool,
    /// The missing proposer that was last logged.
    missing_proposer: Option<NodeId>,
}

impl ClaimWrites {
    /// Corrects a `decision` that was based on the file. A write can fail or be cancelled after its rename. The file
    /// then shows a claim that a power loss would undo, so it is written again.
    fn checked(&self, decision: ClaimDecision) -> ClaimDecision {
        if decision == ClaimDecision::Granted && self.is_unfinished {
            ClaimDecision::Grant
        } else {
            decision
        }
    }

    /// Records the outcome of a write. The proposer retries four times a second, so a lasting failure is logged only
    /// once.
    fn note(&mut self, written: &io::Result<()>) {
        self.is_unfinished = written.is_err();
        let before = std::mem::replace(
            &mut self.failure,
            written.as_ref().err().map(io::Error::kind),
        );
        match written {
            _ if before == self.failure => {}
            Ok(()) => tracing::info!("{CLAIM_FILE} can be written again"),
            Err(error) if is_no_room(error) => {
                tracing::warn!(%error, "no space for {CLAIM_FILE}: free space in data_dir, and the cluster is formed");
            }
            Err(error) => {
                tracing::error!(%error, "cannot write {CLAIM_FILE}: repair data_dir or its disk, and the cluster is formed")
            }
        }
    }
}

impl<R: Runtime> Bootstrap<R> {
    /// Durably grants this server's claim to the set `servers` proposed by `by`, or refuses it.
    pub async fn grant_claim(&self, by: NodeId, servers: &[NodeId]) -> bool {
        // Serialized: two requests must not both find the claim free.
        let mut writes = self.claims.lock().await;
        let _change = ChangeInProgress;
        let Some(raft) = self.router.raft() else {
            return false;
        };
        if !matches!(raft.is_bootstrapped().await, Ok(false)) {
            return false;
        }
        let Some(held) = self.held_claim() else {
            return false;
        };
        match writes.checked(rule(self.node_id, &held, by, servers)) {
            ClaimDecision::Granted => true,
            ClaimDecision::Refuse => false,
            ClaimDecision::Grant => self.write_claim(&mut writes, servers).await,
            // Only an operator can know that it is gone. If it is merely cut off, it may have formed its cluster.
            ClaimDecision::AskFirst(proposer)
                if self.router.directory().find(proposer).is_none() =>
            {
                if writes.missing_proposer.replace(proposer) != Some(proposer) {
                    tracing::warn!(
                        %proposer,
                        "this server has agreed to form a cluster with a server that is gone: start that one, or if its data \
                         directory was wiped, delete {CLAIM_FILE} in this server's data_dir"
                    );
                }
                false
            }
            ClaimDecision::AskFirst(proposer) => {
                self.is_given_up(proposer, held).await
                    && self.write_claim(&mut writes, servers).await
            }
        }
    }

    /// Whether this server has agreed to a set of servers, or may have.
    pub(crate) fn has_claim(&self) -> bool {
        self.held_claim().is_none_or(|held| !held.is_empty())
    }

    /// Withdraws this server's proposal.
    pub(super) async fn give_claim_up(&self) {
        let mut writes = self.claims.lock().await;
        let _change = ChangeInProgress;
        if self
            .held_claim()
            .is_some_and(|held| held.first() == Some(&self.node_id))
        {
            self.write_claim(&mut writes, &[]).await;
        }
    }

    /// Whether this server is forming the cluster of `servers`, or may have formed one.
    pub async fn claim_stands(&self, servers: &[NodeId]) -> bool {
        let Some(raft) = self.router.raft() else {
            return false;
        };
        !matches!(raft.is_bootstrapped().await, Ok(false))
            || self.held_claim().is_none_or(|held| held == servers)
    }

    async fn is_given_up(&self, proposer: NodeId, servers: Vec<NodeId>) -> bool {
        let Some(addr) = self
            .router
            .directory()
            .find(proposer)
            .map(|server| server.addr)
        else {
            return false;
        };
        let asked = self
            .router
            .ask(addr, &AgentRequest::ClaimStands { servers })
            .await;
        matches!(asked, AttemptEnd::Done(Ok(AgentResponse::Claimed(false))))
    }

    /// The set that holds this server's claim, empty if none does. `None` if the file cannot be read.
    fn held_claim(&self) -> Option<Vec<NodeId>> {
        match read_claim(&self.disk) {
            Ok(held) => Some(held),
            Err(e) => {
                tracing::error!(error = %e, "cannot read {CLAIM_FILE}: remove it if this server never belonged to a cluster");
                None
            }
        }
    }

    async fn write_claim(&self, writes: &mut ClaimWrites, servers: &[NodeId]) -> bool {
        writes.is_unfinished = true;
        let written = replace_file(
            &self.disk,
            CLAIM_FILE,
            &codec::encode(CLAIM_VERSION, &servers),
        )
        .await;
        writes.note(&written);
        written.is_ok()
    }
}

/// Refuses a data directory whose claim is unreadable: the server's earlier promise is unknown, so it must make no
/// other.
pub fn check_claim<D: Disk>(disk: &D) -> Result<(), StartError> {
    read_claim(disk)
        .map(drop)
        .map_err(|source| StartError::Claim { source })
}

fn read_claim<D: Disk>(disk: &D) -> io::Result<Vec<NodeId>> {
    match disk.read(CLAIM_FILE) {
        Ok(bytes) => {
            codec::decode("bootstrap claim", CLAIM_VERSION, &bytes).map_err(io::Error::other)
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests;
