//! Layer 7: [`Agent`], which puts the drivers and the features together, and its start on tokio.
//!
//! This crate may use all lower layers. Outside `production`, all its I/O goes through the `Runtime`.

mod access_control;
mod backend;
mod certificates;
mod check_start;
mod cluster_choice;
mod cluster_mark;
mod explain;
mod handle;
mod heartbeats;
mod identity;
mod leader_probe;
mod limits;
mod listeners;
mod maintenance;
mod member_tags;
mod membership;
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
#[doc(hidden)]
pub use muster_agent::identity::SECURE_MARK;
pub use muster_agent::identity::{CA_FILE, MANAGEMENT_TOKEN_FILE};
pub use muster_agent::support::certificates::read_certificates;
#[doc(hidden)]
pub use muster_agent::support::data_dir::refuse_consul_server;
pub use muster_agent::support::data_dir::{DataDirError, LAYOUT_FILE};
pub use muster_agent::support::definition_warnings::advice;
pub use muster_agent::support::hooks::{AgentHooks, AgentNotice, ResourceUsage};
pub use muster_agent::support::log_stream::{LogLines, LogStream, TooManyReaders};
#[doc(hidden)]
pub use muster_agent::support::logging::public_target;
pub use muster_agent::support::logging::{ECHOED_ERRORS, LATE_HEARTBEATS, log_to_stderr};
pub use muster_agent::support::start_error::{DefinitionRefused, ScriptsRefused, StartError};
pub use muster_agent::wire::enrollment::{CertificateRequest, EnrollmentRequest};
pub use muster_agent::wire::{Answered, FailoverResult, Refusal};
#[doc(hidden)]
pub use muster_migration::{ConsulClient, Rehearsal};
#[doc(hidden)]
pub use production::rehearse_start;
#[doc(hidden)]
pub use production::{
    ConsoleStream, LogOutputs, RELOAD_POSTPONED, RELOAD_SOCKET, RELOAD_SUCCEEDED, run_with_outputs,
};
pub use production::{LightAgent, run_production};
pub use reload::ReloadError;
pub use start::start;

#[cfg_attr(doc, doc(hidden))]
pub use {
    muster_agent::{gossip, http},
    muster_checks as checks,
    muster_checks::docker,
    muster_containers as containers, muster_proxy as proxy,
};
