//! `version`: the release of this binary.

use super::args::FlagSpec;
use super::call::Invocation;
use super::program::ProgramName;
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use muster_model::CONSUL_VERSION;
use serde_json::json;

/// The release, as `Cargo.toml` has it.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) const FLAGS: &[FlagSpec] = &[FORMAT];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    Ok(match (OutputFormat::of(&call.args)?, call.env.program()) {
        (OutputFormat::Pretty, program) => Report::text(text(program)),
        (OutputFormat::Json, ProgramName::Muster) => {
            Report::line(json!({"Version": VERSION, "HumanVersion": VERSION, "Revision": ""}))
        }
        (OutputFormat::Json, ProgramName::Consul) => Report::json(&json!({
            "Version": CONSUL_VERSION, "Revision": "", "Prerelease": "", "RPC": {"Default": 2, "Min": 2, "Max": 3}, "MusterVersion": VERSION
        })),
    })
}

/// What `version` and `--version` print.
pub(super) fn text(program: ProgramName) -> String {
    let first = if program == ProgramName::Consul {
        format!("Consul v{CONSUL_VERSION}\n")
    } else {
        String::new()
    };
    let last = if first.is_empty() {
        format!("Compatible with the API of Consul {CONSUL_VERSION}\n")
    } else {
        String::new()
    };
    format!("{first}Muster v{VERSION}\nProtocol 2 spoken by default, understands 2 to 3\n{last}")
}
