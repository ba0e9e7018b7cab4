//! Startup checks that need no running agent.

use crate::agent::assembly::identity::IntroVerifier;
use crate::agent::assembly::start::wan_name;
use crate::agent::dns;
use crate::agent::http::HttpSettings;
use crate::agent::support::start_error::{DefinitionRefused, StartError, check_scripts};
use crate::config::Config;
use crate::logic::local::{Local, LocalSettings};
use crate::logic::watches::check_filters;
use crate::model::Timestamp;
use crate::runtime::Runtime;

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
    dns::SharedDns::new::<R>(config)?;
    wan_name(config)?;
    IntroVerifier::of(config).map_err(StartError::Identity)?;
    Ok(())
}
