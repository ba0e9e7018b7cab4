//! Layer 3: the agent's sans-IO logic: queries on state views, local registrations and the leader's duties.
//!
//! This crate may use layers 0 to 2.

pub mod access;
#[doc(hidden)]
pub mod admission;
pub mod antientropy;
#[doc(hidden)]
pub mod audit;
pub mod autopilot;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod budget;
#[doc(hidden)]
pub mod cluster_choice;
pub mod consul;
pub mod containers;
pub mod discover;
pub mod events;
pub mod expiry;
#[doc(hidden)]
pub mod explain;
pub mod federation;
#[doc(hidden)]
pub mod liveness;
pub mod local;
pub mod login;
#[doc(hidden)]
pub mod migration;
pub mod proxy;
pub mod query;
pub mod rate_limit;
pub mod reconcile;
#[doc(hidden)]
pub mod response_budget;
pub mod server_tags;
pub mod subscriptions;
pub mod watches;

// Released under this name.
pub use containers as registrar;
