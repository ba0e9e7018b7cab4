//! `migrate`: a live migration from Consul. Its state is replicated, so every command can be run again.

use super::args::{FlagSpec, switch, value};
use super::call::{Action, CliCommand, Invocation};
use super::client::{CLIENT_FLAGS, QueryParams, decoded, path};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::snapshot::inspect::import_table;
use super::table::{header, table};
use crate::agent::ConsulClient;
use crate::api::migration::{HostPlace, MigrationStatus};
use crate::logic::consul::ImportAction;
use crate::logic::reconcile::SERVERS;
use crate::model::{Secret, decode_text, visible};
use crate::runtime::tokio::Tokio;
use crate::runtime::{Runtime, sleep};
use crate::state::migration::{MigrationPhase, MigrationSource};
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
const BACK: FlagSpec = switch("back", "The host moves back to Consul.");
const FORCE: FlagSpec = switch(
    "force",
    "Switch although the fence cannot hold, or hosts have not moved.",
);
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
        about: "Reads a Consul cluster, and reports what would not work in Muster.",
        example: "-consul-addr=10.0.0.1:8500",
        flags: || [SOURCE_FLAGS, &[FORMAT]].concat(),
        action: Action::Report(|call| check(&source(call)?, OutputFormat::of(&call.args)?)),
    },
    CliCommand {
        name: "migrate host",
        arguments: "NAME",
        about: "Keeps a host's services visible while you replace its agent.",
        example: "web-1",
        flags: || [&[BACK, TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(host),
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
        flags: || [&[FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(status),
    },
    CliCommand {
        name: "migrate switch",
        arguments: "",
        about: "Fences Consul, and takes over its keys, sessions, ACLs and queries.",
        example: "",
        flags: || [&[FORCE, TIMEOUT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(take_over),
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

/// Needs no Muster agent, and changes nothing.
fn check(source: &MigrationSource, format: OutputFormat) -> CommandResult {
    let read = Tokio::block_on(async {
        let consul = ConsulClient::<Tokio>::new(source.clone()).await?;
        Ok::<_, String>((
            consul.survey().await?,
            consul.snapshot().await?,
            consul.catalog().await?,
        ))
    });
    let (survey, mut snapshot, catalog) =
        read.map_err(|why| format!("Error reading Consul: {}", visible(&why)))?;
    let gaps = survey
        .fence_gaps(snapshot.rows.acl.iter().cloned())
        .into_iter()
        .map(|gap| format!("The switch will need -force: {gap}."));
    let busy = catalog
        .nodes
        .values()
        .filter(|rows| rows.services.contains_key(SERVERS) && rows.services.len() > 1);
    let warnings: Vec<String> = gaps
        .chain(busy.map(|rows| {
            format!(
                "The server {} has services, and cannot move before the switch.",
                rows.node.0.name
            )
        }))
        .collect();
    if let Err(why) = snapshot.rows.encode() {
        snapshot
            .report
            .add(ImportAction::Refused, "conflicting rows", 1, &why);
    }
    let is_ready = snapshot.report.check().is_ok();
    let acls = survey
        .default_policy
        .as_ref()
        .map_or("no ACLs".to_owned(), |policy| {
            format!("default policy {policy}")
        });
    let report = match format {
        OutputFormat::Json => Report::json(
            &json!({"Consul": survey, "Import": snapshot.report, "Warnings": warnings, "Ready": is_ready}),
        ),
        OutputFormat::Pretty => Report::line(format!(
            "{}\n{}\n{}{}",
            visible(&format!(
                "Consul {}, datacenter {}, {acls}",
                survey.version, survey.datacenter
            )),
            import_table(&snapshot.report),
            warnings
                .iter()
                .map(|warning| format!("{}\n", visible(warning)))
                .collect::<String>(),
            if is_ready {
                "This cluster can be migrated."
            } else {
                "This cluster cannot be migrated until the refused rows are changed."
            },
        )),
    };
    Ok(Report {
        code: (!is_ready).into(),
        ..report
    })
}

fn start(call: &Invocation<'_>) -> CommandResult {
    let source = source(call)?;
    // Reading Consul may take minutes, so a wrong address of the agent is reported first.
    call.client()?
        .send(
            "GET",
            "/v1/status/leader",
            QueryParams::default(),
            Vec::new(),
        )
        .map_err(|why| format!("Error: {why}"))?;
    let checked = check(&source, OutputFormat::of(&call.args)?)?;
    if checked.code != 0 {
        return Ok(checked);
    }
    show(
        call,
        &step(call, "start", json!(source).to_string().into(), |status| {
            status.lag_millis.is_some()
        })?,
    )
}

fn host(call: &Invocation<'_>) -> CommandResult {
    let name = call.args.only_word("NAME")?;
    let status = step(call, &format!("host/{}", path(name)), Vec::new(), |_| true)?;
    let is_moving = status
        .hosts
        .iter()
        .any(|host| host.node.eq_ignore_ascii_case(name) && host.agent == HostPlace::Moving);
    Ok(match OutputFormat::of(&call.args)? {
        OutputFormat::Json => Report::json(&status),
        OutputFormat::Pretty if is_moving => Report::line(format!(
            "Both clusters keep the services of {} for 5 minutes. Replace its agent now.",
            visible(name)
        )),
        OutputFormat::Pretty => Report::line(format!("{} has already moved.", visible(name))),
    })
}

fn take_over(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    match step(call, "switch", Vec::new(), |status| {
        matches!(
            status.phase,
            Some(MigrationPhase::Following | MigrationPhase::Switched)
        )
    })? {
        status if status.phase == Some(MigrationPhase::Switched) => show(call, &status),
        status if status.aborted => {
            Err("The switch was aborted, and Consul still decides.".to_owned())
        }
        status => Err(format!(
            "The switch has failed: {}\nThe fence is lifted, and Consul still decides.",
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
    show(
        call,
        &call
            .client()?
            .json(ROUTE, QueryParams::default())
            .map_err(|why| format!("Error reading the migration: {why}"))?,
    )
}

/// Requests a step, and polls until it `is_done`. An election in between is no error.
fn step(
    call: &Invocation<'_>,
    name: &str,
    body: Vec<u8>,
    is_done: fn(&MigrationStatus) -> bool,
) -> Result<MigrationStatus, String> {
    OutputFormat::of(&call.args)?;
    let (client, deadline) = (
        call.client()?,
        Tokio::now()
            + call
                .args
                .duration("timeout")?
                .unwrap_or(Duration::from_secs(120)),
    );
    let query = ["force", "back"]
        .into_iter()
        .filter(|flag| call.args.is_on(flag))
        .fold(QueryParams::default(), |query, flag| query.with(flag, true));
    let (agent, target) = (client.remote(&call.args), format!("{ROUTE}/{name}"));
    let response =
        Tokio::block_on(agent.wait("PUT", &target, query, body, deadline.since(Tokio::now())))
            .map_err(|why| format!("Error: {why}"))?;
    let mut status =
        Ok(decoded::<MigrationStatus>(&response.body).map_err(|why| format!("Error: {why}"))?);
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
    if OutputFormat::of(&call.args)? == OutputFormat::Json {
        return Ok(Report::json(status));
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
    let facts: Vec<_> = facts
        .into_iter()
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
