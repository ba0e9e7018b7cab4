//! Floor 3: the agent as pure composition: what a question reads from a view, and what a leader owes.

pub mod access;
pub mod antientropy;
pub mod autopilot;
pub mod events;
pub mod expiry;
pub mod federation;
pub mod local;
pub mod proxy;
pub mod query;
pub mod rate_limit;
pub mod reconcile;
pub mod registrar;
pub mod server_tags;
pub mod subscriptions;
pub mod watches;
