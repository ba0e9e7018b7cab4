//! `services lint`: finds services whose checks say little about their health.

use super::defined_in;
use crate::args::{Args, FlagSpec};
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use crate::run::detected_kind;
use crate::table::{header, table};
use muster_containers::rules::{PROBLEM_KEY, docker_check_id};
use muster_node::local::{lint, lint_kinds};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const FLAGS: &[FlagSpec] = &[FORMAT];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LintedCheck {
    #[serde(default, rename = "ServiceID")]
    service: String,
    #[serde(default, rename = "CheckID")]
    id: String,
    #[serde(default)]
    r#type: String,
    #[serde(default)]
    output: String,
    grants_tag: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LintedService {
    #[serde(default)]
    meta: Option<BTreeMap<String, String>>,
}

impl LintedCheck {
    /// The effective check type. Docker health and the checks that `muster run` detects are reported as TTL checks, but
    /// come from probes.
    fn kind(&self) -> &str {
        if self.id == docker_check_id(&self.service) {
            "docker"
        } else {
            detected_kind(&self.output).unwrap_or(&self.r#type)
        }
    }
}

/// A service that an operator should look at.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LintFinding {
    service: String,
    finding: String,
}

/// Lints the services defined in files, or the agent's if there are none. Findings do not fail the command.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let findings = if call.args.words.is_empty() {
        of_agent(call)?
    } else {
        of_files(&call.args)?
    };
    match OutputFormat::of(&call.args)? {
        OutputFormat::Json => Ok(Report::json(&findings)),
        OutputFormat::Pretty if findings.is_empty() => Ok(Report::line(
            "Every service has a check that requires a response",
        )),
        OutputFormat::Pretty => {
            let row = |found: &LintFinding| [found.service.clone(), found.finding.clone()];
            Ok(Report::text(table(
                &[header(["Service", "Finding"])]
                    .into_iter()
                    .chain(findings.iter().map(row))
                    .collect::<Vec<_>>(),
            )))
        }
    }
}

fn of_files(args: &Args) -> Result<Vec<LintFinding>, String> {
    let found = defined_in(args)?.into_iter().filter_map(|service| {
        let finding = lint(&service.checks)?;
        Some(LintFinding {
            service: service.spec.id,
            finding: finding.to_string(),
        })
    });
    Ok(found.collect())
}

fn of_agent(call: &Invocation<'_>) -> Result<Vec<LintFinding>, String> {
    let client = call.client()?;
    let failed = |e| format!("Error querying the agent's services: {e}");
    let services: BTreeMap<String, LintedService> = client
        .json("/v1/agent/services", QueryParams::default())
        .map_err(failed)?;
    let checks: BTreeMap<String, LintedCheck> = client
        .json("/v1/agent/checks", QueryParams::default())
        .map_err(failed)?;
    let found = services
        .into_iter()
        .flat_map(|(service, LintedService { meta })| {
            let kinds = checks
                .values()
                .filter(|check| check.service == service && check.grants_tag.is_none())
                .map(LintedCheck::kind);
            let problem = meta
                .and_then(|mut meta| meta.remove(PROBLEM_KEY))
                .map(|problem| format!("its container has an invalid setting: {problem}"));
            let findings = problem
                .into_iter()
                .chain(lint_kinds(kinds).map(|finding| finding.to_string()));
            findings
                .map(|finding| LintFinding {
                    service: service.clone(),
                    finding,
                })
                .collect::<Vec<_>>()
        });
    Ok(found.collect())
}
