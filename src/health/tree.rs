//! Check trees: several probes combined into one status.

use super::interface::CheckResult;
use muster_model::{CheckDefinition, CheckStatus, Probe, ProbeTree, VerdictSource};

/// Maximum number of leaves in a check tree.
pub const MAX_TREE_LEAVES: usize = 64;

/// How deep a check tree may be; a tree of leaves alone has depth 1.
pub const MAX_TREE_DEPTH: usize = 8;

/// What is wrong with a check tree.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TreeFault {
    /// An empty `all` or `any`.
    #[error("check tree: all and any need at least one check")]
    Empty,
    /// Too many leaves.
    #[error("check tree: more than {MAX_TREE_LEAVES} checks")]
    TooWide,
    /// Too deep.
    #[error("check tree: nested more than {MAX_TREE_DEPTH} deep")]
    TooDeep,
    /// A leaf that is passive, or is itself a tree.
    #[error("check tree: {0:?} is not a check that can be run")]
    NotRun(String),
}

/// Validates a tree. The state machine requires this of every [`Probe::Tree`].
pub fn examine(tree: &ProbeTree) -> Result<(), TreeFault> {
    let leaves = leaves_of(tree, 0)?;
    if leaves > MAX_TREE_LEAVES {
        Err(TreeFault::TooWide)
    } else {
        Ok(())
    }
}

fn leaves_of(tree: &ProbeTree, depth: usize) -> Result<usize, TreeFault> {
    match tree {
        _ if depth > MAX_TREE_DEPTH => Err(TreeFault::TooDeep),
        ProbeTree::All(parts) | ProbeTree::Any(parts) if parts.is_empty() => Err(TreeFault::Empty),
        ProbeTree::All(parts) | ProbeTree::Any(parts) => {
            parts.iter().try_fold(0, |sum: usize, part| {
                Ok(sum.saturating_add(leaves_of(part, depth + 1)?))
            })
        }
        ProbeTree::Leaf(leaf) if is_run(&leaf.probe) => Ok(1),
        ProbeTree::Leaf(leaf) => Err(TreeFault::NotRun(leaf.name.clone())),
    }
}

/// Whether a probe is something a driver runs.
pub(super) fn is_run(probe: &Probe) -> bool {
    match probe.source() {
        VerdictSource::Program | VerdictSource::Network => true,
        VerdictSource::News { .. } | VerdictSource::Others | VerdictSource::Parts(_) => false,
    }
}

/// How leaves, by their numbers, make one status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TreeShape {
    /// The worst status of its children.
    All(Vec<TreeShape>),
    /// The best status of its children.
    Any(Vec<TreeShape>),
    /// One leaf.
    Leaf(usize),
}

impl TreeShape {
    /// The shape of a tree; its leaves are added to `leaves` in order. What cannot be run is left out.
    pub fn of<'a>(tree: &'a ProbeTree, leaves: &mut Vec<&'a CheckDefinition>) -> TreeShape {
        match tree {
            ProbeTree::All(parts) => TreeShape::All(
                parts
                    .iter()
                    .map(|part| TreeShape::of(part, leaves))
                    .collect(),
            ),
            ProbeTree::Any(parts) => TreeShape::Any(
                parts
                    .iter()
                    .map(|part| TreeShape::of(part, leaves))
                    .collect(),
            ),
            ProbeTree::Leaf(leaf) if is_run(&leaf.probe) => {
                leaves.push(leaf);
                TreeShape::Leaf(leaves.len() - 1)
            }
            ProbeTree::Leaf(_) => TreeShape::All(Vec::new()),
        }
    }

    /// The leaf that determines the status: the first of the worst, or of the best. `None` if there are none.
    pub fn decider(&self, status: &impl Fn(usize) -> CheckStatus) -> Option<usize> {
        let deciders = |parts: &[TreeShape]| {
            parts
                .iter()
                .filter_map(|part| part.decider(status))
                .collect::<Vec<_>>()
        };
        match self {
            TreeShape::Leaf(leaf) => Some(*leaf),
            TreeShape::All(parts) => deciders(parts)
                .into_iter()
                .reduce(|a, b| if status(b) > status(a) { b } else { a }),
            TreeShape::Any(parts) => deciders(parts)
                .into_iter()
                .reduce(|a, b| if status(b) < status(a) { b } else { a }),
        }
    }
}

/// A tree's result: the deciding leaf's name and output.
pub(super) fn spoken(leaf: &str, verdict: &CheckResult) -> CheckResult {
    CheckResult {
        status: verdict.status,
        output: format!("{leaf}: {}", verdict.output),
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_TREE_DEPTH, MAX_TREE_LEAVES, TreeFault, TreeShape, examine};
    use crate::tests::world::tcp;
    use muster_model::CheckStatus::{self, Critical, Passing, Warning};
    use muster_model::{Probe, ProbeTree};
    use std::time::Duration;

    fn leaf() -> ProbeTree {
        ProbeTree::Leaf(Box::new(tcp("leaf")))
    }

    fn decided(shape: &TreeShape, statuses: &[CheckStatus]) -> Option<usize> {
        shape.decider(&|leaf| statuses[leaf])
    }

    #[test]
    fn all_is_as_bad_as_the_worst_and_any_as_good_as_the_best() {
        let leaves = || vec![TreeShape::Leaf(0), TreeShape::Leaf(1), TreeShape::Leaf(2)];
        assert_eq!(
            decided(&TreeShape::All(leaves()), &[Passing, Critical, Critical]),
            Some(1)
        );
        assert_eq!(
            decided(&TreeShape::All(leaves()), &[Passing, Passing, Passing]),
            Some(0)
        );
        assert_eq!(
            decided(&TreeShape::Any(leaves()), &[Critical, Warning, Passing]),
            Some(2)
        );
        assert_eq!(
            decided(&TreeShape::Any(leaves()), &[Critical, Critical, Critical]),
            Some(0)
        );
        let nested = TreeShape::All(vec![
            TreeShape::Leaf(0),
            TreeShape::Any(vec![TreeShape::Leaf(1), TreeShape::Leaf(2)]),
        ]);
        assert_eq!(decided(&nested, &[Passing, Critical, Warning]), Some(2));
    }

    #[test]
    fn a_tree_has_leaves_that_are_run_and_not_too_many() {
        assert_eq!(
            examine(&ProbeTree::All(vec![leaf(), ProbeTree::Any(vec![leaf()])])),
            Ok(())
        );
        assert_eq!(examine(&ProbeTree::Any(Vec::new())), Err(TreeFault::Empty));
        assert_eq!(
            examine(&ProbeTree::All(vec![leaf(); MAX_TREE_LEAVES])),
            Ok(())
        );
        assert_eq!(
            examine(&ProbeTree::All(vec![leaf(); MAX_TREE_LEAVES + 1])),
            Err(TreeFault::TooWide)
        );
        let deep = |depth| (0..depth).fold(leaf(), |tree, _| ProbeTree::All(vec![tree]));
        assert_eq!(examine(&deep(MAX_TREE_DEPTH)), Ok(()));
        assert_eq!(examine(&deep(MAX_TREE_DEPTH + 1)), Err(TreeFault::TooDeep));
        let mut reported = tcp("told");
        reported.probe = Probe::Ttl {
            ttl: Duration::from_secs(1),
        };
        assert_eq!(
            examine(&ProbeTree::Leaf(Box::new(reported))),
            Err(TreeFault::NotRun("told".to_owned()))
        );
    }
}
