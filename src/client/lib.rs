//! Layer 5: a client of the agent's HTTP API over any transport, and the protocol of `muster lock` on top of it.
//!
//! The command line gives it real connections, and the simulator its own. This crate may use `model`, `api` and
//! `runtime`.

pub mod lock;
pub mod message;
pub mod remote;
pub mod target;

pub use lock::contender::LockContender;
pub use message::{HttpRequest, HttpResponse};
pub use remote::AgentTransport;
