//! Layer 5: the running agent, with its sockets and tasks.
//!
//! This crate may use all lower layers. Outside `production`, all its I/O goes through the `Runtime`.
//!
//! A directory imports only those before it: `wire`, `support`, `docker`, `checks`, `gossip`, `cluster`, `node`,
//! `discover`, `identity`, `containers`, `proxy`, `http`, `dns`, `explain`, `assembly`, `production`.

mod assembly;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod checks;
mod cluster;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod containers;
mod discover;
mod dns;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod docker;
mod explain;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod gossip;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod http;
mod identity;
mod node;
mod production;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod proxy;
mod support;
mod wire;

pub use assembly::handle::{Agent, ShutdownMode};
pub use assembly::{check_start::check_start, reload::ReloadError, start::start};
#[doc(hidden)]
pub use cluster::migration::{ConsulClient, Rehearsal};
#[doc(hidden)]
pub use identity::SECURE_MARK;
pub use identity::{CA_FILE, MANAGEMENT_TOKEN_FILE};
#[doc(hidden)]
pub use production::rehearse_start;
#[doc(hidden)]
pub use production::{
    ConsoleStream, LogOutputs, RELOAD_POSTPONED, RELOAD_SOCKET, RELOAD_SUCCEEDED, run_with_outputs,
};
pub use production::{LightAgent, run_production};
pub use support::certificates::read_certificates;
#[doc(hidden)]
pub use support::data_dir::refuse_consul_server;
pub use support::data_dir::{DataDirError, LAYOUT_FILE};
pub use support::definition_warnings::advice;
pub use support::hooks::{AgentHooks, AgentNotice, ResourceUsage};
pub use support::log_stream::{LogLines, LogStream, TooManyReaders};
#[doc(hidden)]
pub use support::logging::public_target;
pub use support::logging::{ECHOED_ERRORS, LATE_HEARTBEATS, log_to_stderr};
pub use support::start_error::{DefinitionRefused, ScriptsRefused, StartError};
pub use wire::enrollment::{CertificateRequest, EnrollmentRequest};
pub use wire::{Answered, FailoverResult, Refusal};
