//! Startup checks that need no running agent.

use crate::start::wan_name;
use muster_agent::dns;
use muster_agent::http::HttpSettings;
use muster_agent::identity::IntroVerifier;
use muster_agent::support::connection_room::ConnectionRoom;
use muster_agent::support::start_error::{DefinitionRefused, StartError, check_scripts};
use muster_config::Config;
use muster_model::Timestamp;
use muster_node::local::{Local, LocalSettings};
use muster_node::watches::check_filters;
use muster_runtime::Runtime;

/// Rejects a configuration that could not start an agent, whatever the state of the host and the data directory.
///
/// # Errors
/// The error that starting would return.
pub fn check_start<R: Runtime>(config: &Config) -> Result<(), StartError> {
    HttpSettings::from_config(config)?;
    check_filters(config).map_err(StartError::Watch)?;
    check_scripts(config, config.check_tuning.scripts)?;
    let settings = LocalSettings::of(config.node_name.clone());
    let resumed = Local::resume(
        settings,
        Timestamp::default(),
        Vec::new(),
        config.services.clone(),
        config.checks.clone(),
    );
    resumed.map_err(|why| DefinitionRefused::of(config, why))?;
    dns::SharedDns::new::<R>(config, ConnectionRoom::new::<R>())?;
    wan_name(config)?;
    IntroVerifier::of(config).map_err(StartError::Identity)?;
    Ok(())
}
