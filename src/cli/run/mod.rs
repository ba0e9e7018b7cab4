//! `run`: runs a service and keeps it registered with the agent while it runs.
//!
//! It restarts nothing; that is the job of its own supervisor. An unreachable agent does not keep the service from
//! starting: it is registered once the agent is back. If `run` is killed, its guard terminates the service and all its
//! descendants.

mod connect;
mod detect;
mod registration;
mod serve;

pub(super) use detect::detected_kind;

use super::args::{Args, FlagSpec, value};
use super::call::Invocation;
use super::remote::HttpAgent;
use super::report::CommandResult;
use super::supervise::Notices;
use muster_model::duration;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use registration::{Registration, registration};
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    value("address", "address", "Address of the service.").or("the node's"),
    value(
        "check-cmd",
        "command",
        "Script check, run by this process through $SHELL. Exit 0 is passing, 1 warning, others critical.",
    ),
    value(
        "check-grpc",
        "host:port[/service]",
        "Add a gRPC health check.",
    ),
    value("check-http", "url", "Add an HTTP check; 2xx is passing."),
    value("check-interval", "duration", "Time between checks.")
        .or("10s, or 5s for the check detected on -port"),
    value("check-tcp", "host:port", "Add a TCP check."),
    value("check-timeout", "duration", "Timeout of each check.")
        .or("10s, or 5s for the check detected on -port"),
    value(
        "check-ttl",
        "duration",
        "Add a TTL check that this process renews. Disables detection.",
    )
    .or("15s if no other check is given"),
    value(
        "connect",
        "service=port",
        "Proxy this local port to a service and export it as SERVICE_ADDR. May be repeated.",
    ),
    value(
        "deregister-after",
        "duration",
        "Have the agent deregister the service once it is critical for this long. At least 1m.",
    ),
    value(
        "drain",
        "duration",
        "On SIGTERM or SIGINT, deregister and wait this long before forwarding it. At most 1h.",
    )
    .or("0s"),
    value("id", "id", "ID of the instance.").or("the service name"),
    value("meta", "key=value", "Service metadata. May be repeated."),
    value("port", "n", "Port of the service."),
    value("service", "name", "Name of the service."),
    value(
        "socket",
        "path",
        "Unix socket of the service, instead of an address and port.",
    ),
    value("tag", "string", "Service tag. May be repeated."),
    value(
        "tagged-address",
        "name=address[:port]",
        "Additional address. May be repeated.",
    ),
];

/// The default check interval and timeout.
const DEFAULT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum of `-drain`.
const MAX_DRAIN: Duration = Duration::from_secs(3600);

struct RunPlan {
    agent: HttpAgent,
    /// `None` for a program that only connects to others.
    registration: Option<Registration>,
    command: Vec<String>,
    /// How long the service keeps running after it is deregistered.
    drain: Duration,
}

fn drain(args: &Args) -> Result<Duration, String> {
    let text = args.value("drain").unwrap_or("0s");
    match duration::parse_with_days(text) {
        Ok(time) if time <= MAX_DRAIN => Ok(time),
        Ok(_) => Err(format!(
            "invalid value {text:?} for flag -drain: must be at most 1h"
        )),
        Err(error) => Err(format!("invalid value {text:?} for flag -drain: {error}")),
    }
}

fn time(args: &Args, flag: &str) -> Result<Option<Duration>, String> {
    let read = |text: &str| match duration::parse_with_days(text) {
        Ok(Duration::ZERO) => Err(format!(
            "invalid value {text:?} for flag -{flag}: must be above zero"
        )),
        Ok(time) => Ok(time),
        Err(error) => Err(format!("invalid value {text:?} for flag -{flag}: {error}")),
    };
    args.value(flag).map(read).transpose()
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    let proxies = connect::wanted(args)?;
    let only_connects = !proxies.is_empty()
        && FLAGS
            .iter()
            .all(|flag| flag.name == "connect" || args.value(flag.name).is_none());
    if args.value("service").is_none_or(str::is_empty) && !only_connects {
        return Err("Give -service, the name under which it is found".to_owned());
    }
    if args.words.is_empty() {
        return Err("Give the command that is the service, after --".to_owned());
    }
    let plan = RunPlan {
        agent: call.client()?.remote(args),
        registration: if only_connects {
            None
        } else {
            Some(registration(args, |line| call.in_shell(&[line]))?)
        },
        command: args.words.clone(),
        drain: drain(args)?,
    };
    Tokio::block_on(async {
        let notices = Notices::take().map_err(|e| format!("Error catching signals: {e}"))?;
        let variables = connect::open(&plan.agent, &proxies).await?;
        serve::serve(plan, &variables, notices).await
    })
}
