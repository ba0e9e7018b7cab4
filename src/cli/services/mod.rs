//! `services`: what is registered on the agent.

pub(super) mod deregister;
pub(super) mod history;
pub(super) mod lint;
pub(super) mod register;

use super::agent::read_argument;
use crate::config::Sources;
use crate::model::ServiceDefinition;

/// The services that files or folders define, in their order.
fn defined_in(paths: &[String]) -> Result<Vec<ServiceDefinition>, String> {
    let mut sources = Sources::default();
    for path in paths {
        read_argument(path, None, &mut sources)?;
    }
    let mut services = Vec::new();
    for source in &sources.files {
        services.extend(source.services().map_err(|e| e.to_string())?);
    }
    if services.is_empty() {
        let said = [vec![format!("no service is defined in {}", paths.join(", "))], sources.skipped].concat();
        return Err(said.join("\n"));
    }
    Ok(services)
}
