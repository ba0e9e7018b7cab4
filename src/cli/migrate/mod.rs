//! `migrate`: a live migration from Consul. Its state is replicated, so every command can be run again.

mod check;
mod host;
mod locks;
mod new_agent;
mod takeover;
mod unblock;

use super::args::{FlagSpec, switch, value};
use super::call::{Action, CliCommand, Invocation};
use super::client::{CLIENT_FLAGS, QueryParams, decoded};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::table::{header, table};
use check::Verdict;
use locks::EndingLocks;
use muster_api::migration::MigrationStatus;
use muster_model::{Instant, Secret, decode_text, duration, visible};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use muster_state::migration::{MigrationPhase, MigrationSource};
use serde_json::json;
use std::io::{Read, Write};
use std::time::Duration;

const SOURCE_FLAGS: &[FlagSpec] = &[
    value(
        "consul-addr",
        "address",
        "HTTP address of a Consul server. Repeat it for each server.",
    ),
    value(
        "consul-token",
        "token",
        "A management token of Consul that no program uses.",
    ),
    value("consul-token-file", "path", "A file with that token."),
    value(
        "consul-ca-file",
        "path",
        "The CA of Consul's HTTPS certificates.",
    ),
    value(
        "consul-client-cert",
        "path",
        "A client certificate for Consul.",
    ),
    value("consul-client-key", "path", "The key of that certificate."),
    value(
        "consul-tls-server-name",
        "name",
        "The name in Consul's certificates, if it is not the address.",
    ),
];
const TIMEOUT: FlagSpec = value(
    "timeout",
    "duration",
    "How long to wait for the step to complete.",
)
.or("2m");
const STATUS_TIMEOUT: FlagSpec = value(
    "timeout",
    "duration",
    "How long to wait for the list of locks.",
)
.or("20s");
const SWITCH_FLAGS: &[FlagSpec] = &[
    switch(
        "drop-skipped",
        "Switch without the skipped objects, and list them.",
    ),
    switch("drop-set-aside", "Alias of -drop-skipped."),
    switch(
        "force",
        "Switch although the write block cannot hold, or hosts have not moved.",
    ),
    value(
        "max-pause",
        "duration",
        "The longest time for which the switch may hold requests.",
    ),
];
const ROUTE: &str = "/v1/operator/migration";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_FILE_BYTES: u64 = 400 << 10;

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "migrate abort",
        arguments: "",
        about: "Cancels a migration before the switch, and lists the hosts to move back.",
        example: "",
        flags: || [&[TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(abort),
    },
    CliCommand {
        name: "migrate check",
        arguments: "",
        about: "Rehearses a migration, and reports what would not work in Muster.",
        example: "-consul-addr=10.0.0.1:8500",
        flags: || [SOURCE_FLAGS, &[TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(check::run),
    },
    CliCommand {
        name: "migrate host",
        arguments: "NAME",
        about: "Keeps a host's services visible while you replace its agent.",
        example: "web-1",
        flags: || [host::FLAGS, &[TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(host::run),
    },
    CliCommand {
        name: "migrate start",
        arguments: "",
        about: "Begins to forward requests to Consul and to mirror services.",
        example: "-consul-addr=10.0.0.1:8500",
        flags: || [SOURCE_FLAGS, &[TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(start),
    },
    CliCommand {
        name: "migrate status",
        arguments: "",
        about: "Shows which hosts have moved, the lag and the next step.",
        example: "",
        flags: || [&[STATUS_TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(status),
    },
    CliCommand {
        name: "migrate switch",
        arguments: "",
        about: "Blocks writes in Consul, and takes over its keys, sessions, ACLs and queries.",
        example: "",
        flags: || [SWITCH_FLAGS, &[TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(run_switch),
    },
    CliCommand {
        name: "migrate takeover",
        arguments: "FILE",
        about: "Ends a migration from a backup, after Consul's servers were lost.",
        example: "backup.snap",
        flags: || [takeover::FLAGS, &[TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(takeover::run),
    },
    CliCommand {
        name: "migrate unblock",
        arguments: "",
        about: "Gives Consul its ACLs back, after Muster was lost during a switch.",
        example: "-consul-addr=10.0.0.1:8500",
        flags: || [SOURCE_FLAGS, &[FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(unblock::run),
    },
];

fn source(call: &Invocation<'_>) -> Result<MigrationSource, String> {
    call.args.no_words()?;
    let read = |file: &str| {
        let mut bytes = Vec::new();
        match std::fs::File::open(file)
            .and_then(|opened| opened.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        {
            Ok(length) if length as u64 > MAX_FILE_BYTES => Err(format!(
                "it is longer than {MAX_FILE_BYTES} bytes, the limit"
            )),
            Ok(_) => decode_text(bytes).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    };
    let file = |flag: &str| {
        call.args
            .value(flag)
            .map(|file| read(file).map_err(|why| format!("Error reading -{flag} {file}: {why}")))
            .transpose()
    };
    let token = match (call.args.value("consul-token"), file("consul-token-file")?) {
        (Some(_), Some(_)) => {
            return Err("-consul-token and -consul-token-file cannot both be given".to_owned());
        }
        (given, read) => given
            .or(read.as_deref())
            .and_then(|token| Secret::given(token.trim())),
    };
    call.args
        .value("consul-addr")
        .ok_or("Missing -consul-addr: give the HTTP address of each Consul server")?;
    Ok(MigrationSource {
        addresses: call
            .args
            .values("consul-addr")
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect(),
        token,
        ca_cert: file("consul-ca-file")?,
        client_cert: file("consul-client-cert")?,
        client_key: file("consul-client-key")?.as_deref().map(Secret::new),
        server_name: call.args.value("consul-tls-server-name").map(str::to_owned),
    })
}

fn start(call: &Invocation<'_>) -> CommandResult {
    let source = source(call)?;
    let format = OutputFormat::of(&call.args)?;

    // Reading Consul may take minutes, so a wrong address of the agent is reported first.
    let before = current_status(call)?;

    // A running migration skips objects, and must be able to replace its token regardless.
    let verdict = Verdict::of_consul(call, &source)?;
    if before.phase.is_none() && !verdict.can_start() {
        return Ok(verdict.report(format));
    }

    let body = json!(source).to_string().into();
    let status = step(call, "start", body, |status| status.lag_millis.is_some())?;
    Ok(Report {
        err: verdict
            .warnings()
            .map(|it| format!("Warning: {}.\n", visible(&it)))
            .collect(),
        ..show(call, &status)?
    })
}

fn run_switch(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    OutputFormat::of(&call.args)?;

    // While the operator can still interrupt the command.
    let locks = EndingLocks::at_switch(call, &current_status(call)?, time_limit(call)?);
    for line in locks.lines() {
        _ = writeln!(std::io::stderr(), "The switch ends {}.", visible(&line));
    }

    let (first, deadline) = request_step(call, "switch", Vec::new())?;
    let dropped = first.set_aside.clone();

    let has_ended = |status: &MigrationStatus| {
        matches!(
            status.phase,
            Some(MigrationPhase::Following | MigrationPhase::Switched)
        )
    };
    match await_step(call, first, deadline, has_ended)? {
        status if status.phase == Some(MigrationPhase::Switched) => {
            let status = MigrationStatus {
                set_aside: dropped,
                ..status
            };
            show_with(call, &status, &locks)
        }
        status if status.aborted => {
            Err("The switch was aborted, and Consul is still in charge.".to_owned())
        }
        status => Err(format!(
            "The switch has failed: {}\nThe write block is lifted, and Consul is still in charge.",
            visible(&status.failure)
        )),
    }
}

fn abort(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    show(
        call,
        &step(call, "abort", Vec::new(), |status| {
            status.phase == Some(MigrationPhase::Following)
        })?,
    )
}

fn status(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let limit = call
        .args
        .duration("timeout")?
        .unwrap_or(Duration::from_secs(20));

    let status = current_status(call)?;
    show_with(call, &status, &EndingLocks::at_switch(call, &status, limit))
}

fn current_status(call: &Invocation<'_>) -> Result<MigrationStatus, String> {
    call.client()?
        .json(ROUTE, QueryParams::default())
        .map_err(|why| format!("Error reading the migration: {why}"))
}

fn time_limit(call: &Invocation<'_>) -> Result<Duration, String> {
    Ok(call
        .args
        .duration("timeout")?
        .unwrap_or(Duration::from_secs(120)))
}

/// Requests a step, and polls until it `is_done`.
fn step(
    call: &Invocation<'_>,
    name: &str,
    body: Vec<u8>,
    is_done: fn(&MigrationStatus) -> bool,
) -> Result<MigrationStatus, String> {
    let (status, deadline) = request_step(call, name, body)?;
    await_step(call, status, deadline, is_done)
}

/// Returns the leader's response, and the end of `-timeout`.
fn request_step(
    call: &Invocation<'_>,
    name: &str,
    body: Vec<u8>,
) -> Result<(MigrationStatus, Instant), String> {
    OutputFormat::of(&call.args)?;
    let limit = time_limit(call)?;
    let deadline = Tokio::now() + limit;

    let max_pause = call.args.duration("max-pause")?.map(duration::format);
    let mut query = QueryParams::default().with_some("max-pause", max_pause);
    let dead = Vec::from_iter(call.args.values("assume-dead"));
    if !dead.is_empty() {
        query = query.with("assume-dead", dead.join(","));
    }
    for flag in ["force", "back", "cancel"] {
        query = query.with_some(flag, call.args.is_on(flag).then_some(true));
    }
    let drops = call.args.is_on("drop-skipped") || call.args.is_on("drop-set-aside");
    query = query.with_some("drop-set-aside", drops.then_some(true));

    let agent = call.client()?.remote(&call.args);
    let target = format!("{ROUTE}/{name}");
    let response = Tokio::block_on(agent.wait("PUT", &target, query, body, limit))
        .map_err(|why| format!("Error: {why}"))?;
    let status = decoded(&response.body).map_err(|why| format!("Error: {why}"))?;
    Ok((status, deadline))
}

/// Polls until the status `is_done`. An election in between is no error.
fn await_step(
    call: &Invocation<'_>,
    first: MigrationStatus,
    deadline: Instant,
    is_done: fn(&MigrationStatus) -> bool,
) -> Result<MigrationStatus, String> {
    let client = call.client()?;
    let mut status = Ok(first);
    let mut printed = String::new();
    loop {
        let obstacle = match status {
            Ok(status) if is_done(&status) => return Ok(status),
            Ok(status) => visible(status.errors.first().unwrap_or(&status.next_step)).to_string(),
            Err(error) => error,
        };
        if Tokio::now() >= deadline {
            return Err(format!(
                "{obstacle}\nThe servers continue this step: see 'muster migrate status'."
            ));
        }
        if std::mem::replace(&mut printed, obstacle.clone()) != obstacle {
            _ = writeln!(std::io::stderr(), "{obstacle}");
        }
        Tokio::block_on(async { sleep::<Tokio>(POLL_INTERVAL).await });
        status = client.json(ROUTE, QueryParams::default());
    }
}

fn show(call: &Invocation<'_>, status: &MigrationStatus) -> CommandResult {
    show_with(call, status, &EndingLocks::None)
}

fn show_with(
    call: &Invocation<'_>,
    status: &MigrationStatus,
    locks: &EndingLocks,
) -> CommandResult {
    if OutputFormat::of(&call.args)? == OutputFormat::Json {
        let mut json = json!(status);
        json["HeldLocks"] = json!(locks.listed());
        return Ok(Report::json(&json));
    }

    let word = |value: serde_json::Value| value.as_str().unwrap_or("not started").to_owned();
    let facts = [
        (
            "Phase",
            word(json!(status.phase)) + if status.aborted { ", aborted" } else { "" },
        ),
        ("Consul", status.addresses.join(", ")),
        (
            "Lag",
            status
                .lag_millis
                .map(|lag| format!("{lag} ms"))
                .unwrap_or_default(),
        ),
        ("Errors", status.errors.join("; ")),
        ("Last switch", status.failure.clone()),
    ];
    let has_switched = status.phase == Some(MigrationPhase::Switched);
    let set_aside = status.set_aside.iter().map(|row| {
        (
            if has_switched { "Dropped" } else { "Skipped" },
            row.clone(),
        )
    });
    let warnings = status
        .warnings
        .iter()
        .map(|warning| ("Warning", warning.clone()));
    let ending = if has_switched {
        "Ended"
    } else {
        "The switch ends"
    };
    let locks = locks.lines().into_iter().map(|line| (ending, line));
    let facts: Vec<_> = facts
        .into_iter()
        .chain(set_aside)
        .chain(warnings)
        .chain(locks)
        .filter(|(_, text)| !text.is_empty())
        .map(|(name, text)| [format!("{name}:"), text])
        .collect();
    let hosts = status.hosts.iter().map(|host| {
        [
            host.node.clone(),
            word(json!(host.agent)),
            if host.server { "server" } else { "client" }.to_owned(),
            host.services.to_string(),
        ]
    });
    let hosts: Vec<_> = [header(["Node", "Agent", "Type", "Services"])]
        .into_iter()
        .chain(hosts)
        .collect();
    let hosts = if status.hosts.is_empty() {
        String::new()
    } else {
        format!("\n{}", table(&hosts))
    };
    Ok(Report::line(format!(
        "{}{hosts}\nNext: {}",
        table(&facts),
        visible(&status.next_step)
    )))
}
