//! Layer 3: where a request goes, and whether it is tried again.
//!
//! This crate may use layers 0 to 2.

mod hold;
mod machine;
mod servers;

pub use hold::{HoldRestart, RoutePause};
pub use machine::{
    AttemptOutcome, FailureCause, RefusalClass, Repeat, Route, RouteAction, RouteFailure,
    RouteInput, RouteRules,
};
pub use servers::{Destination, Hop, KnownServers, Relay};
