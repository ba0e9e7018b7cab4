//! `run`: runs a service that is registered with the agent as long as it runs.
//!
//! Nothing is restarted: that is for whoever started us. An agent that is not there does not keep the service from
//! running; it is registered when the agent is. A service does not outlive us: should we be killed, its guard ends it,
//! with all that it started.

mod connect;
mod detect;
mod registration;
mod serve;

pub(super) use detect::detected_kind;

use super::args::{Args, FlagSpec, value};
use super::call::Invocation;
use super::remote::RemoteAgent;
use super::report::CommandResult;
use super::supervise::Notices;
use crate::model::duration;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use registration::{Registration, registration};
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    value("address", "Address of the service; the node's unless set."),
    value(
        "check-cmd",
        "A line for a shell, the one in SHELL or /bin/sh, that tells how the service is: 0 passing, 1 warning, else critical. We run it, not the agent.",
    ),
    value("check-grpc", "host:port[/service] whose gRPC health the agent asks for."),
    value("check-http", "URL that the agent fetches; 2xx is passing."),
    value("check-interval", "Time between checks; 10s unless set, 5s for the check that is detected on -port."),
    value("check-tcp", "host:port to which the agent connects."),
    value("check-timeout", "How long a check may take; 10s unless set, 5s for the check that is detected on -port."),
    value(
        "check-ttl",
        "The service is critical when we are silent for so long; 15s unless set, if no other check is asked for. If set, no check is detected.",
    ),
    value(
        "connect",
        "SERVICE=PORT: while the command runs, this local port leads to that service, and SERVICE_ADDR names it; may be repeated.",
    ),
    value(
        "deregister-after",
        "The agent deregisters the service when it is critical for so long, such as after we were killed; at least 1m.",
    ),
    value("drain", "On SIGTERM or SIGINT: deregister, wait so long, and only then pass the signal on; 0s unless set, at most 1h."),
    value("id", "Id of the instance; the name unless set."),
    value("meta", "Metadata, key=value; may be repeated."),
    value("port", "Port of the service."),
    value("service", "Name of the service."),
    value("socket", "Path of a Unix socket, instead of address and port."),
    value("tag", "Tag of the service; may be repeated."),
    value("tagged-address", "Further address, name=address or name=address:port; may be repeated."),
];

/// Time between checks, and what one may take, unless something else is asked for.
const USUAL: Duration = Duration::from_secs(10);

/// The longest `-drain`.
const MAX_DRAIN: Duration = Duration::from_secs(3600);

/// What was asked for.
struct RunPlan {
    agent: RemoteAgent,
    /// `None` for a program that only connects to others.
    registration: Option<Registration>,
    command: Vec<String>,
    /// How long the service goes on after it has left the catalog.
    drain: Duration,
}

fn drain(args: &Args) -> Result<Duration, String> {
    let text = args.value("drain").unwrap_or("0s");
    match duration::parse(text) {
        Ok(time) if time <= MAX_DRAIN => Ok(time),
        Ok(_) => Err(format!("invalid value {text:?} for flag -drain: must be at most 1h")),
        Err(error) => Err(format!("invalid value {text:?} for flag -drain: {error}")),
    }
}

fn time(args: &Args, flag: &str) -> Result<Option<Duration>, String> {
    let read = |text: &str| match duration::parse(text) {
        Ok(Duration::ZERO) => Err(format!("invalid value {text:?} for flag -{flag}: must be above zero")),
        Ok(time) => Ok(time),
        Err(error) => Err(format!("invalid value {text:?} for flag -{flag}: {error}")),
    };
    args.value(flag).map(read).transpose()
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let proxies = connect::wanted(args)?;
    let only_connects = !proxies.is_empty() && FLAGS.iter().all(|flag| flag.name == "connect" || args.value(flag.name).is_none());
    if args.value("service").is_none_or(str::is_empty) && !only_connects {
        return Err("Give -service, the name under which it is found".to_owned());
    }
    if args.words.is_empty() {
        return Err("Give the command that is the service, after --".to_owned());
    }
    let plan = RunPlan {
        agent: call.client()?.remote(args),
        registration: if only_connects { None } else { Some(registration(args, |line| call.in_shell(&[line]))?) },
        command: args.words.clone(),
        drain: drain(args)?,
    };
    Tokio::block_on(async {
        let notices = Notices::take().map_err(|e| format!("Error catching signals: {e}"))?;
        let variables = connect::open(&plan.agent, &proxies).await?;
        serve::serve(plan, &variables, notices).await
    })
}
