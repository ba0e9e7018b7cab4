//! Layer 3: the agent's sans-IO logic: queries on state views, local registrations and the leader's duties.

pub mod access;
pub(crate) mod admission;
pub mod antientropy;
pub(crate) mod audit;
pub mod autopilot;
#[doc(hidden)]
pub mod budget;
pub mod consul;
pub mod discover;
pub mod events;
pub mod expiry;
pub(crate) mod explain;
pub mod federation;
pub mod local;
pub mod login;
pub(crate) mod migration;
pub mod proxy;
pub mod query;
pub mod rate_limit;
pub mod reconcile;
pub mod registrar;
pub mod server_tags;
pub mod subscriptions;
pub mod watches;
