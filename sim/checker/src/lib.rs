//! A linearizability checker. [`model`] checks calls against a model of your own: a state and a step function.
//!
//! The model of a key-value store with transactions, locks and sessions is built in. It has two independent checks of
//! one [`History`], and a short counterexample if it fails. A [`Recording`] reads one from a file.
//!
//! - [`witness`] trusts the indexes in the responses: they propose an order, which only needs to be verified, over all
//!   keys at once and in `O(n log n)`.
//! - The black-box search ignores the order of the indexes and looks for any legal order (Wing and Gong 1993, Lowe
//!   2017, with the memoization of Horn and Kroening 2015). [`rounds`] shares a budget of steps fairly between the
//!   keys.
//!
//! A verdict of [`Verdict::Illegal`] is never given because the budget ran out or a hash collided: the counterexample
//! is confirmed by an exact search. Nothing here reads a clock or uses randomness: the same history gives the same
//! report.
//!
//! ```
//! let log = "0 :invoke :write 1
//! 0 :ok :write 1
//! 1 :invoke :read nil
//! 1 :ok :read nil";
//! let report = muster_checker::Recording::parse(log).unwrap().check(Default::default());
//! assert_eq!(report.verdict(), muster_checker::Verdict::Illegal);
//! ```

mod compile;
mod counterexample;
mod demand;
mod formats;
mod history;
mod initial;
mod lanes;
pub mod model;
#[cfg(test)]
mod oracle;
pub mod page;
mod report;
pub mod rounds;
mod search;
mod seen;
mod shrink;
mod stale;
mod store;
#[cfg(test)]
mod tests;
mod warning;
pub mod witness;

pub use counterexample::{Counterexample, Part};
pub use formats::{FailedCas, FaultSpan, FileError, LineError, Recording, read_lines, write_lines};
pub use history::{
    Action, Clause, Clock, Found, Headers, History, Index, Mode, Nanos, Operation, Outcome,
    SessionRules, Verb,
};
pub use initial::{InitialError, InitialValues};
pub use lanes::counted;
pub use report::{Report, Verdict, check, check_apart_from_indexes};
pub use stale::Staleness;
#[doc(hidden)]
pub use warning::Warning;

/// For lookups only: nothing may depend on its iteration order.
#[expect(
    clippy::disallowed_types,
    reason = "its hasher has a fixed seed, and a tree is five times slower for a million values"
)]
type Table<K, V> = std::collections::HashMap<K, V, foldhash::fast::FixedState>;

/// Runs the example of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/test/checker.md")]
struct Manual;
