//! The protocol of `muster lock`: sessions, a mutex and a semaphore in the layout of Consul's clients.

pub mod claim;
pub(crate) mod contender;
pub mod mutex;
pub mod place;
pub mod roster;
pub mod semaphore;
pub mod session;
pub mod terms;
