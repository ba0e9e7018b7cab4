//! Which set of servers may form the first cluster: each server grants its claim to one set at a time, durably, and a
//! set needs the claims of all.
//!
//! A set is proposed by the first of its servers, and by nobody else. It may take a set back, as long as it has not
//! formed the cluster; so whoever holds a claim for a set that is not being formed asks its proposer, and is free when
//! that has given it up. Without this, two sets proposed at the same time could block each other for ever.

use super::Bootstrap;
use crate::agent::cluster::requests::{AttemptEnd, Repeat};
use crate::agent::support::start_error::StartError;
use crate::agent::wire::{AgentRequest, AgentResponse};
use crate::model::{NodeId, codec};
use crate::runtime::{Disk, Runtime, is_no_room, replace_file};
use std::io;
use std::time::Duration;

/// Where a server keeps the claim it granted.
const CLAIM_FILE: &str = "raft/claim";
/// The same within the folder of the log.
pub(crate) const CLAIM_NAME: &str = "claim";
/// Version of that file.
const CLAIM_VERSION: u8 = 1;
/// Patience with each server asked.
const ASK: Duration = Duration::from_secs(2);

/// What a server does that is asked for its claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimDecision {
    /// It grants it, and writes that down first.
    Grant,
    /// It has granted it already.
    Granted,
    /// It holds a claim for another set: its proposer must say that it has given it up.
    AskFirst(NodeId),
    /// The claim is refused.
    Refuse,
}

/// Judges the wish of `by` to form the cluster of `wanted`, asked of `us` who holds a claim for `held`; nothing if that
/// is empty.
fn rule(us: NodeId, held: &[NodeId], by: NodeId, wanted: &[NodeId]) -> ClaimDecision {
    if wanted.first() != Some(&by) || !wanted.contains(&us) {
        return ClaimDecision::Refuse;
    }
    match held.first() {
        None => ClaimDecision::Grant,
        Some(_) if held == wanted => ClaimDecision::Granted,
        // It proposes one set at a time, so it has given the other one up.
        Some(proposer) if *proposer == by => ClaimDecision::Grant,
        // We are proposing it.
        Some(proposer) if *proposer == us => ClaimDecision::Refuse,
        Some(proposer) => ClaimDecision::AskFirst(*proposer),
    }
}

/// How writing the claim went last.
#[derive(Debug, Default)]
pub(super) struct ClaimWrites {
    /// Why it failed, if it did.
    failure: Option<io::ErrorKind>,
    /// Whether it was begun and has not succeeded.
    is_unfinished: bool,
}

impl ClaimWrites {
    /// What to do for a `decision` that went by the file. A write may fail after its rename, or be dropped there with
    /// its request. Then the file shows a claim that a power loss takes back, so it is written again.
    fn checked(&self, decision: ClaimDecision) -> ClaimDecision {
        if decision == ClaimDecision::Granted && self.is_unfinished { ClaimDecision::Grant } else { decision }
    }

    /// Takes the outcome of a write. The proposer asks four times a second, so a failure is logged once while it lasts.
    fn note(&mut self, written: &io::Result<()>) {
        self.is_unfinished = written.is_err();
        let before = std::mem::replace(&mut self.failure, written.as_ref().err().map(io::Error::kind));
        match written {
            _ if before == self.failure => {}
            Ok(()) => tracing::info!("{CLAIM_FILE} can be written again"),
            Err(error) if is_no_room(error) => {
                tracing::warn!(%error, "no space for {CLAIM_FILE}: free space in data_dir, and the cluster is formed");
            }
            Err(error) => tracing::error!(%error, "cannot write {CLAIM_FILE}: repair data_dir or its disk, and the cluster is formed"),
        }
    }
}

impl<R: Runtime> Bootstrap<R> {
    /// Grants this server's claim to the set of `servers` that `by` wants to form, durably, or refuses it.
    pub(crate) async fn grant_claim(&self, by: NodeId, servers: &[NodeId]) -> bool {
        // One at a time: two wishes must not both find the claim free.
        let mut writes = self.claims.lock().await;
        let Some(raft) = self.router.raft() else { return false };
        if !matches!(raft.is_bootstrapped().await, Ok(false)) {
            return false;
        }
        let Some(held) = self.held_claim() else { return false };
        match writes.checked(rule(self.node_id, &held, by, servers)) {
            ClaimDecision::Granted => true,
            ClaimDecision::Refuse => false,
            ClaimDecision::Grant => self.write_claim(&mut writes, servers).await,
            ClaimDecision::AskFirst(proposer) => self.is_given_up(proposer, held).await && self.write_claim(&mut writes, servers).await,
        }
    }

    /// Takes back what this server has proposed.
    pub(super) async fn give_claim_up(&self) {
        let mut writes = self.claims.lock().await;
        if self.held_claim().is_some_and(|held| held.first() == Some(&self.node_id)) {
            self.write_claim(&mut writes, &[]).await;
        }
    }

    /// Whether this server is forming the cluster of `servers`, or may have formed one.
    pub(crate) async fn claim_stands(&self, servers: &[NodeId]) -> bool {
        let Some(raft) = self.router.raft() else { return false };
        !matches!(raft.is_bootstrapped().await, Ok(false)) || self.held_claim().is_none_or(|held| held == servers)
    }

    async fn is_given_up(&self, proposer: NodeId, servers: Vec<NodeId>) -> bool {
        let Some(addr) = self.router.directory().find(proposer).map(|server| server.addr) else { return false };
        let asked = self.router.ask(addr, &AgentRequest::ClaimStands { servers }, Repeat::Always, ASK).await;
        matches!(asked, AttemptEnd::Done(Ok(AgentResponse::Claimed(false))))
    }

    /// The set this server has granted its claim to, empty if none; `None` if that cannot be told.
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
        let written = replace_file(&self.disk, CLAIM_FILE, &codec::encode(CLAIM_VERSION, &servers)).await;
        writes.note(&written);
        written.is_ok()
    }
}

/// Refuses a data directory whose claim cannot be read: what this server promised is unknown, and it must not promise
/// anything else.
pub(crate) fn check_claim<D: Disk>(disk: &D) -> Result<(), StartError> {
    read_claim(disk).map(drop).map_err(|source| StartError::Claim { source })
}

fn read_claim<D: Disk>(disk: &D) -> io::Result<Vec<NodeId>> {
    match disk.read(CLAIM_FILE) {
        Ok(bytes) => codec::decode("bootstrap claim", CLAIM_VERSION, &bytes).map_err(io::Error::other),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests;
