//! What a start refuses that can be told without starting.

use crate::agent::assembly::start::wan_name;
use crate::agent::dns;
use crate::agent::http::HttpSettings;
use crate::agent::support::start_error::{DefinitionRefused, StartError, check_scripts};
use crate::config::Config;
use crate::logic::local::{Local, LocalSettings};
use crate::model::Timestamp;
use crate::runtime::Runtime;

/// Refuses a configuration with which an agent would not start, whatever the state of its machine and its data
/// directory is.
///
/// # Errors
/// What the start would say.
pub fn check_start<R: Runtime>(config: &Config) -> Result<(), StartError> {
    HttpSettings::from_config(config)?;
    check_scripts(config, config.check_tuning.scripts)?;
    let settings = LocalSettings::of(config.node_name.clone());
    let resumed = Local::resume(settings, Timestamp::default(), Vec::new(), config.services.clone(), config.checks.clone());
    resumed.map_err(|why| DefinitionRefused::of(config, why))?;
    dns::SharedDns::new::<R>(config)?;
    wan_name(config)?;
    Ok(())
}
