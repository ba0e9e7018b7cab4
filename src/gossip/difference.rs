//! Computes what a push/pull must exchange by merging two sorted lists of digests.
//!
//! Example, with members written as `name@incarnation`:
//!
//! | local | remote | result |
//! |---|---|---|
//! | a@3 | a@3 | equal: nothing |
//! | b@5 | b@4 | newer locally: push |
//! | c@1 | c@2 | newer remotely: pull |
//! | d@2 failed | d@2 alive | same incarnation, different state: push and pull, and each side merges |
//! | e@1 | | unknown remotely: push |
//! | | f@1 | unknown locally: pull |

use super::frame::Digest;
use std::cmp::Ordering;
use std::iter::Peekable;

/// The members on which two tables differ, by name fingerprint.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TableDifference {
    /// To push: newer locally, or different at the same incarnation.
    pub ours: Vec<u64>,
    /// To pull: newer remotely, or different at the same incarnation.
    pub wanted: Vec<u64>,
}

impl TableDifference {
    /// Both inputs must be sorted by name fingerprint.
    pub fn walk(
        &mut self,
        ours: impl Iterator<Item = Digest>,
        theirs: impl Iterator<Item = Digest>,
    ) {
        let (mut ours, mut theirs) = (ours.peekable(), theirs.peekable());
        while let Some(side) = next_side(&mut ours, &mut theirs) {
            match side {
                Ordering::Less => self.ours.extend(ours.next().map(|digest| digest.name)),
                Ordering::Greater => self.wanted.extend(theirs.next().map(|digest| digest.name)),
                Ordering::Equal => self.pair(ours.next(), theirs.next()),
            }
        }
    }

    fn pair(&mut self, ours: Option<Digest>, theirs: Option<Digest>) {
        let (Some(ours), Some(theirs)) = (ours, theirs) else {
            return;
        };
        if ours == theirs {
            return;
        }
        match ours.incarnation.cmp(&theirs.incarnation) {
            Ordering::Greater => self.ours.push(ours.name),
            Ordering::Less => self.wanted.push(ours.name),
            // Same incarnation, different state: exchange both rows and let the lattice in `merge` decide.
            Ordering::Equal => {
                self.ours.push(ours.name);
                self.wanted.push(ours.name);
            }
        }
    }
}

/// Which of two ordered lists has the next name; `None` at the end of both.
fn next_side(
    ours: &mut Peekable<impl Iterator<Item = Digest>>,
    theirs: &mut Peekable<impl Iterator<Item = Digest>>,
) -> Option<Ordering> {
    // Once one list ends, the rest of the other is unknown to that side.
    match (ours.peek(), theirs.peek()) {
        (None, None) => None,
        (Some(_), None) => Some(Ordering::Less),
        (None, Some(_)) => Some(Ordering::Greater),
        (Some(ours), Some(theirs)) => Some(ours.name.cmp(&theirs.name)),
    }
}
