//! `monitor`: streams the agent's log.

use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{QueryParams, unanswered, unexpected};
use super::http::SinkError;
use super::report::{CommandResult, Report};
use super::supervise::interruption;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use std::io::{self, Write};

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("log-json", "Print each line as a JSON object."),
    value(
        "log-level",
        "level",
        "Lowest log level to show: trace, debug, info, warn or error.",
    )
    .or("info"),
];

/// Prints lines until the agent exits, the reader closes the pipe, or a signal arrives. None of these is a failure.
pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let query = QueryParams::default()
        .with("loglevel", call.args.value("log-level").unwrap_or("INFO"))
        .with_some("logjson", call.args.is_on("log-json").then_some("true"));
    let agent = call.client()?.remote(&call.args);
    Tokio::block_on(async {
        let interrupted = interruption()?;
        // Handle signals in a separate task: this one may be blocked writing to a full pipe.
        drop(Tokio::spawn(async move {
            interrupted.await;
            std::process::exit(0)
        }));
        let print = |bytes: &[u8]| {
            io::stdout()
                .write_all(bytes)
                .and_then(|()| io::stdout().flush())
        };
        match crate::remote::follow(&agent, "/v1/agent/monitor", query, print).await {
            Ok(answer) if answer.status == 200 => Ok(Report::nothing(
                "the agent ended the monitor: it was stopped, or cannot be reached any more",
            )),
            Ok(answer) => Err(format!("Error starting monitor: {}", unexpected(&answer))),
            Err(error) => match SinkError::within(&error) {
                Some(why) => Ok(Report::unprinted(why)),
                None => Err(format!(
                    "Error starting monitor: {}",
                    unanswered(&agent, &error)
                )),
            },
        }
    })
}
