//! `exec`: runs a command on the agents that allow it.
//!
//! The job is stored in the KV store under our session, an event notifies the agents, and they write their results next
//! to it. The participants are not known in advance, so `exec` ends when no new result has arrived for a while.

mod job;
mod results;
#[cfg(test)]
mod tests;

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::QueryParams;
use super::program::ProgramName;
use super::report::{CommandResult, Report};
use super::supervise::interruption;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_model::go_regex;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde_json::json;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    value("node", "regex", "Run only on nodes whose name matches."),
    value(
        "prefix",
        "key",
        "KV prefix that holds the job and its results while it runs.",
    )
    .or("_rexec"),
    value(
        "service",
        "regex",
        "Run only on nodes that run a service whose name matches.",
    ),
    switch("shell", "Run COMMAND through each agent's shell.").or("true"),
    value(
        "tag",
        "regex",
        "Run only on nodes where that service has a matching tag.",
    ),
    switch("verbose", "Print progress messages."),
    value(
        "wait",
        "duration",
        "Exit after this long without new results; doubled while a command runs. At most 1h.",
    )
    .or("2s"),
    value(
        "wait-repl",
        "duration",
        "Time for the job to replicate before agents are notified. At most 1h.",
    )
    .or("200ms"),
];

const MAX_WAIT: Duration = Duration::from_secs(3600);

struct ExecPlan {
    prefix: String,
    /// The job, as agents read it.
    job: Vec<u8>,
    /// The filters that select the agents.
    scope: QueryParams,
    datacenter: Option<String>,
    stale: bool,
    wait: Duration,
    replication: Duration,
    verbose: bool,
    program: ProgramName,
}

impl ExecPlan {
    fn of(call: &Invocation<'_>) -> Result<ExecPlan, String> {
        let args = &call.args;
        let (scope, wait) = (scope(args)?, pause(args, "wait", Duration::from_secs(2))?);
        if wait.is_zero() {
            return Err(
                "invalid value \"0s\" for flag -wait: must be positive, or no result is waited for"
                    .to_owned(),
            );
        }
        let prefix = crate::lock::checked_prefix(args.value("prefix").unwrap_or("_rexec"))
            .map_err(|why| format!("invalid value for flag -prefix: {why}"))?;
        let replication = pause(args, "wait-repl", Duration::from_millis(200))?;
        Ok(ExecPlan {
            prefix,
            job: described(call, wait)?,
            scope,
            datacenter: args
                .value("datacenter")
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
            stale: args.is_on("stale"),
            wait,
            replication,
            verbose: args.is_on("verbose"),
            program: call.env.program(),
        })
    }
}

fn pause(args: &Args, flag: &str, default: Duration) -> Result<Duration, String> {
    let too_long = || {
        format!(
            "invalid value {:?} for flag -{flag}: must be at most 1h",
            args.value(flag).unwrap_or_default()
        )
    };
    Some(args.duration(flag)?.unwrap_or(default))
        .filter(|pause| *pause <= MAX_WAIT)
        .ok_or_else(too_long)
}

fn scope(args: &Args) -> Result<QueryParams, String> {
    let given = |flag: &str| args.value(flag).filter(|text| !text.is_empty());
    if given("tag").is_some() && given("service").is_none() {
        return Err("Cannot provide tag filter without service filter.".to_owned());
    }
    ["node", "service", "tag"]
        .into_iter()
        .try_fold(QueryParams::default(), |query, flag| {
            given(flag)
                .map(|text| go_regex::compile(text, go_regex::DEFAULT_MAX_BYTES))
                .transpose()
                .map_err(|e| format!("Failed to compile {flag} filter regexp: {e}"))?;
            Ok(query.with_some(flag, given(flag)))
        })
}

/// The job in JSON: a line for a shell, a program with its arguments, or a script.
fn described(call: &Invocation<'_>, wait: Duration) -> Result<Vec<u8>, String> {
    let (words, in_shell) = (&call.args.words, call.args.value("shell") != Some("false"));
    let missing =
        || "Must specify a command to execute, or - and a script on standard input".to_owned();
    let mut job =
        json!({"Command": "", "Args": null, "Script": null, "Wait": wait.as_nanos() as u64});
    match words.join(" ").as_str() {
        "" => return Err(missing()),
        "-" if !in_shell => {
            return Err("Cannot configure -shell=false when reading from stdin".to_owned());
        }
        "-" => {
            let script = call
                .env
                .stdin()
                .map_err(|e| format!("Failed to read stdin: {e}"))?;
            job["Script"] = STANDARD
                .encode(
                    Some(script)
                        .filter(|script| !script.is_empty())
                        .ok_or_else(missing)?,
                )
                .into();
        }
        line if in_shell => job["Command"] = line.into(),
        _ => job["Args"] = json!(words),
    }
    Ok(job.to_string().into_bytes())
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let plan = ExecPlan::of(call)?;
    let agent = call.client()?.remote(&call.args);
    Tokio::block_on(async {
        job::execute(&plan, &agent, &mut std::io::stdout(), interruption()?).await
    })
}

/// Why `exec` stopped before the job finished.
enum ExecFailure {
    /// An error, with its message.
    Message(String),
    /// Writing to standard output failed.
    Unprinted(std::io::Error),
}

impl ExecFailure {
    fn report(self) -> Report {
        match self {
            ExecFailure::Message(why) => Report::failed(why),
            ExecFailure::Unprinted(error) => Report::unprinted(&error),
        }
    }
}
