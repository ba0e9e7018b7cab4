//! Layer 7: [`Agent`], which puts the drivers and the features together, and its start on tokio.
//!
//! This crate may use all lower layers. Outside `production`, all its I/O goes through the `Runtime`.

mod access_control;
mod acl_mode;
mod backend;
mod certificates;
mod check_start;
mod cluster_choice;
mod cluster_mark;
mod explain;
mod first_start;
mod founding;
mod handle;
mod heartbeats;
mod identity;
mod leader_probe;
mod limits;
mod listeners;
mod maintenance;
mod member_tags;
mod membership;
mod memory;
mod peer_requests;
mod raft_start;
mod reload;
mod restore_notice;
mod start;
mod upgrade;
mod wan_coordinates;
mod wan_pool;
mod wan_requests;

mod production;
#[cfg(test)]
mod tests;

pub use check_start::check_start;
pub use handle::{Agent, ShutdownMode};
pub use production::{
    ConsoleStream, LightAgent, LogOutputs, RELOAD_POSTPONED, RELOAD_SOCKET, RELOAD_SUCCEEDED,
    rehearse_start, run_with_outputs,
};
pub use reload::ReloadError;
pub use start::start;
