//! The agent, compiled for the simulated runtime.
//!
//! Generic code is compiled in the crate that instantiates it. This crate does that once for the whole simulator, so an
//! edit of an invariant or a scenario does not compile the agent again.
//!
//! It may use the product and `sim-world`, and nothing that judges or drives a run.

use futures_util::future::LocalBoxFuture;
use muster_agent::support::hooks::AgentHooks;
use muster_agent::support::start_error::StartError;
use muster_assembly::Agent;
use muster_config::Config;
use sim_world::runtime::Sim;

/// Starts an agent on the calling task's host.
// The body of an `async fn` would be compiled in the crate that polls it.
#[inline(never)]
pub fn start(
    config: Config,
    hooks: AgentHooks,
) -> LocalBoxFuture<'static, Result<Agent<Sim>, StartError>> {
    Box::pin(muster_assembly::start(config, hooks))
}
