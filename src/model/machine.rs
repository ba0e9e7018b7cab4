//! The interface of all sans-IO state machines.

use super::Instant;

/// When a machine wants to be called, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadline {
    /// Call [`Machine::handle_timeout`] at this time or soon after.
    pub at: Instant,
    /// What is due then, for traces.
    pub reason: &'static str,
}

/// A deterministic sans-IO state machine: inputs and times go in, outputs come out.
///
/// A driver feeds one input, drains [`poll_output`](Machine::poll_output) until `None`, then sleeps until
/// [`poll_timeout`](Machine::poll_timeout) or the next input. The same inputs at the same times give the same outputs.
/// The laws in `tests/laws/` are tested for every machine.
pub trait Machine {
    /// The events that it handles.
    type Input;
    /// The actions that it requests.
    type Output;

    /// Handles one input. Panics if the outputs of the last call were not drained: that is a driver's bug.
    fn handle(&mut self, now: Instant, input: Self::Input);

    /// Handles the timers that are due by `now`. An early call has no effect.
    fn handle_timeout(&mut self, now: Instant);

    /// The next output, in order.
    fn poll_output(&mut self) -> Option<Self::Output>;

    /// When [`handle_timeout`](Machine::handle_timeout) is next due, if ever. Changes nothing.
    fn poll_timeout(&self) -> Option<Deadline>;

    /// Panics if an internal invariant is violated.
    fn check_invariants(&self);
}
