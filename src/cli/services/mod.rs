//! `services`: manages the agent's service registrations.

pub(super) mod deregister;
pub(super) mod history;
pub(super) mod lint;
pub(super) mod register;

use super::agent::read_argument;
use super::args::{Args, FlagSpec, value};
use super::call::{Action, CliCommand};
use super::client::{CLIENT_FLAGS, IGNORED_SERVER_FLAGS, SERVER_FLAGS};
use super::report::FORMAT;
use muster_config::{ConfigSource, SourceFormat, Sources};
use muster_model::ServiceDefinition;

/// Flags of the commands that read definitions from files.
const FILE_FLAGS: &[FlagSpec] =
    &[value("config-format", "json|hcl", "Format of all files.").or("by file extension")];

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "services deregister",
        arguments: "[FILE...]",
        about: "Deregisters services from the agent.",
        example: "-id=web",
        flags: || {
            [
                deregister::FLAGS,
                FILE_FLAGS,
                CLIENT_FLAGS,
                IGNORED_SERVER_FLAGS,
            ]
            .concat()
        },
        action: Action::Report(deregister::run),
    },
    CliCommand {
        name: "services history",
        arguments: "SERVICE",
        about: "Lists the recent status changes of a service's checks.",
        example: "web",
        flags: || [&[FORMAT], CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(history::run),
    },
    CliCommand {
        name: "services lint",
        arguments: "[FILE...]",
        about: "Reports services whose health checks are weak.",
        example: "",
        flags: || [lint::FLAGS, FILE_FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(lint::run),
    },
    CliCommand {
        name: "services register",
        arguments: "[FILE...]",
        about: "Registers services with the agent.",
        example: "-name=web -port=8080 -tag=v2",
        flags: || {
            [
                register::FLAGS,
                FILE_FLAGS,
                CLIENT_FLAGS,
                IGNORED_SERVER_FLAGS,
            ]
            .concat()
        },
        action: Action::Report(register::run),
    },
];

/// The services that files or directories define, in their order.
fn defined_in(args: &Args) -> Result<Vec<ServiceDefinition>, String> {
    let paths = &args.words;
    let format = args.value("config-format").map(SourceFormat::parse);
    let format = format.transpose().map_err(|error| error.to_string())?;

    let mut sources = Sources::default();
    for path in paths {
        read_argument(path, format, &mut sources)?;
    }

    let mut services = Vec::new();
    for source in &sources.files {
        refuse_request_body(source)?;
        services.extend(source.services().map_err(|e| e.to_string())?);
    }
    if services.is_empty() {
        let text = [
            vec![format!("no service is defined in {}", paths.join(", "))],
            sources.skipped,
        ]
        .concat();
        return Err(text.join("\n"));
    }
    Ok(services)
}

/// Fails for the body of `PUT /v1/agent/service/register`. Its fields would get the hints for an agent's keys.
fn refuse_request_body(source: &ConfigSource) -> Result<(), String> {
    let fields: serde_json::Map<_, _> = serde_json::from_str(&source.text).unwrap_or_default();
    let has = |name: &str| fields.keys().any(|key| key.eq_ignore_ascii_case(name));
    if !has("name") || has("service") || has("services") {
        return Ok(());
    }

    Err(format!(
        "{}: this is the body of an HTTP request. In a file, wrap it in {{\"service\": ...}}",
        source.name
    ))
}
