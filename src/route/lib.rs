//! Layer 3: where a request goes, whether it is admitted, and whether it is tried again.
//!
//! This crate may use `join` and layers 0 to 2.

pub mod admission;
pub mod budget;
pub mod connection_memory;
pub mod federation;
mod hold;
mod machine;
pub mod rate_limit;
pub mod response_budget;
mod servers;

pub use hold::{HoldRestart, RoutePause};
pub use machine::{
    AttemptOutcome, FailureCause, RefusalClass, Repeat, Route, RouteAction, RouteFailure,
    RouteInput, RouteRules,
};
pub use servers::{Destination, Hop, Relay, WayToLeader};
