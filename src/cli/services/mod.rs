//! `services`: manages the agent's service registrations.

pub(super) mod deregister;
pub(super) mod history;
pub(super) mod lint;
pub(super) mod register;
pub(super) mod update;

use super::agent::read_argument;
use super::args::{Args, FlagSpec, value};
use super::call::{Action, CliCommand};
use super::client::{CLIENT_FLAGS, IGNORED_SERVER_FLAGS, SERVER_FLAGS};
use super::report::FORMAT;
use muster_config::{SourceFormat, Sources};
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
    CliCommand {
        name: "services update",
        arguments: "[ID]",
        about: "Changes the tags, metadata or weights of a registered service.",
        example: "-add-tag=canary -meta=version=2 web",
        flags: || [update::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(update::run),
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
        if source.is_request_body() {
            return Err(format!(
                "{}: this is the body of an HTTP request. Wrap it in {{\"service\": ...}}, or in HCL in service {{ ... }}",
                source.name
            ));
        }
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
