//! Warnings about weak health checks.

use muster_model::{CheckDefinition, Probe, ProbeTree};
use std::fmt;

/// Why a service's checks say little about its health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lint {
    /// No check: the service always passes.
    NoCheck,
    /// Only self-reported heartbeats.
    OnlyHeartbeat,
    /// Only a check for an open port.
    OnlyPort,
}

impl fmt::Display for Lint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lint::NoCheck => "the service has no check: it passes as long as its node does, whether it works or not",
            Lint::OnlyHeartbeat => {
                "the service has only a heartbeat: that shows a process that runs, not one that does its work; add a check that asks for an answer"
            }
            Lint::OnlyPort => {
                "the service has only a check of its port: a process that hangs still accepts connections; add a check that asks for an answer"
            }
        })
    }
}

/// What a check proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CheckStrength {
    Heartbeat,
    Port,
    Answer,
}

/// The warning for a service with these checks, if any.
pub fn lint<'a>(checks: impl IntoIterator<Item = &'a CheckDefinition>) -> Option<Lint> {
    let of_health = checks
        .into_iter()
        .filter(|check| check.grants_tag.is_none());
    of_proofs(of_health.filter_map(|check| proof(&check.probe)))
}

/// Like [`lint`], given only the [`kind`](super::kind) of each check.
pub fn lint_kinds<'a>(kinds: impl IntoIterator<Item = &'a str>) -> Option<Lint> {
    of_proofs(kinds.into_iter().filter_map(|kind| match kind {
        "ttl" => Some(CheckStrength::Heartbeat),
        "tcp" | "udp" => Some(CheckStrength::Port),
        "maintenance" => None,
        _ => Some(CheckStrength::Answer),
    }))
}

fn of_proofs(proofs: impl Iterator<Item = CheckStrength>) -> Option<Lint> {
    match proofs.max() {
        None => Some(Lint::NoCheck),
        Some(CheckStrength::Heartbeat) => Some(Lint::OnlyHeartbeat),
        Some(CheckStrength::Port) => Some(Lint::OnlyPort),
        Some(CheckStrength::Answer) => None,
    }
}

fn proof(probe: &Probe) -> Option<CheckStrength> {
    match probe {
        Probe::Ttl { .. } => Some(CheckStrength::Heartbeat),
        Probe::Tcp { .. } | Probe::Udp { .. } => Some(CheckStrength::Port),
        Probe::Script { .. }
        | Probe::Docker { .. }
        | Probe::Http(_)
        | Probe::Grpc { .. }
        | Probe::H2Ping { .. }
        | Probe::Alias { .. }
        | Probe::Native(_) => Some(CheckStrength::Answer),
        Probe::Tree(tree) => proof_of_tree(tree),
        Probe::Maintenance => None,
    }
}

fn proof_of_tree(tree: &ProbeTree) -> Option<CheckStrength> {
    match tree {
        // "All" is as strong as its strongest part, "any" only as its weakest.
        ProbeTree::All(parts) => parts.iter().filter_map(proof_of_tree).max(),
        ProbeTree::Any(parts) => parts.iter().filter_map(proof_of_tree).min(),
        ProbeTree::Leaf(leaf) => proof(&leaf.probe),
    }
}
