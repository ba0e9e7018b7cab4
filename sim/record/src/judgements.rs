//! Counts, for each invariant, the observations that a run has judged and those that it has excused.
//!
//! An invariant that excuses everything passes every run. These counts show that, and `run --require-checked` fails on
//! it. Each run has its own thread, and so its own counts.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The observations of one invariant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JudgementCount {
    /// Those that would have violated it, had they been wrong.
    pub judged: u64,
    /// Those to which it did not apply, such as a request without a path to a quorum.
    pub excused: u64,
}

/// The counts by invariant ID.
pub type Judgements = BTreeMap<&'static str, JudgementCount>;

thread_local! {
    static COUNTS: RefCell<Judgements> = const { RefCell::new(BTreeMap::new()) };
}

/// Counts `observations` that the invariant `id` has judged.
pub fn judged(id: &'static str, observations: usize) {
    COUNTS.with_borrow_mut(|counts| counts.entry(id).or_default().judged += observations as u64);
}

/// Counts one observation as judged if the invariant `applies`, and as excused otherwise. Returns `applies`.
pub fn judges(id: &'static str, applies: bool) -> bool {
    COUNTS.with_borrow_mut(|counts| {
        let count = counts.entry(id).or_default();
        count.judged += u64::from(applies);
        count.excused += u64::from(!applies);
    });
    applies
}

/// Takes the counts of this thread's run.
pub fn take() -> Judgements {
    COUNTS.take()
}
