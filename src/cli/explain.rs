//! `explain` and `doctor`: print the agent's diagnosis.

use super::args::{FlagSpec, value};
use super::call::{Action, CliCommand, Invocation};
use super::client::{
    CLIENT_FLAGS, DATACENTER, QueryParams, ServerFlags, decoded, path, unexpected,
};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::table::{header, table};
use muster_api::explain::{Diagnosis, OwnerMemory, ServerSummary, Severity};
use muster_model::past_time::PastTime;
use muster_model::{duration, visible};

pub(super) const DOCTOR: &str = "doctor";
pub(super) const NO_ROUTE: &str = "the agent has no /v1/explain/: it must run Muster";
const TAG: FlagSpec = value(
    "tag",
    "tag",
    "A tag that the instances must have. May be repeated.",
);

const SINCE: FlagSpec = value(
    "since",
    "time",
    "How far to look back: a duration, or a time with its zone.",
)
.or("1h");
const ACCEPT: FlagSpec = value(
    "accept",
    "code",
    "Count the findings with this code as notes. CODE:NAME does so for one node or service. May be repeated.",
);

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: DOCTOR,
        arguments: "",
        about: "Checks the whole cluster for problems, with Nagios exit codes.",
        example: "",
        flags: || [&[ACCEPT, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(|call| {
            Ok(doctor(call).unwrap_or_else(|error| undiagnosed(Report::failed(error))))
        }),
    },
    CliCommand {
        name: "explain dns",
        arguments: "NAME",
        about: "Shows why a DNS name resolves or does not.",
        example: "web.service.consul",
        flags: || [&[FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(|call| explain(call, "dns", "NAME")),
    },
    CliCommand {
        name: "explain leader",
        arguments: "",
        about: "Shows which server leads, or why none does.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(|call| {
            call.args
                .no_words()
                .and_then(|()| show(call, &fetch(call, "leader")?, false))
        }),
    },
    CliCommand {
        name: "explain lock",
        arguments: "KEY",
        about: "Shows who holds a lock, and when it will be free.",
        example: "jobs/backup",
        flags: || [&[FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(|call| explain(call, "lock", "KEY")),
    },
    CliCommand {
        name: "explain node",
        arguments: "NAME",
        about: "Shows what is wrong with a node and its instances.",
        example: "web-1",
        flags: || [&[FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(|call| explain(call, "node", "NAME")),
    },
    CliCommand {
        name: "explain service",
        arguments: "NAME",
        about: "Shows why the instances of a service are served or hidden.",
        example: "-tag=v2 web",
        flags: || [&[TAG, FORMAT], CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(|call| explain(call, "service", "NAME")),
    },
    CliCommand {
        name: "timeline",
        arguments: "",
        about: "Shows elections, failed nodes, removed instances, changes of access, and restores.",
        example: "-since=24h",
        flags: || [&[SINCE, FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(timeline),
    },
];

/// The label, the Nagios exit code and the ANSI colour of a severity.
pub(super) fn presentation(severity: Severity) -> (&'static str, u8, u8) {
    match severity {
        Severity::Ok => ("OK", 0, 2),
        Severity::Warning => ("WARNING", 1, 3),
        Severity::Critical => ("CRITICAL", 2, 1),
        Severity::Unknown => ("UNKNOWN", 3, 5),
    }
}

fn explain(call: &Invocation<'_>, subject: &str, argument: &str) -> CommandResult {
    let name = call.args.only_word(argument)?;
    // As `kv` and `lock` do.
    let name = if subject == "lock" {
        name.trim_start_matches('/')
    } else {
        name
    };
    show(
        call,
        &fetch(call, &format!("{subject}/{}", path(name)))?,
        false,
    )
}

fn doctor(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let accepted = Vec::from_iter(call.args.values("accept").flat_map(|list| list.split(',')));

    // Here and not at the agent, which may be of an older release.
    let mut diagnosis = fetch(call, "cluster")?;
    diagnosis.accept(&accepted);

    let is_found = |name: &&&str| diagnosis.findings.iter().any(|it| it.is_named(name));
    let unused = accepted.iter().filter(|name| !is_found(name));
    let unused =
        unused.map(|name| format!("Note: -accept={} matches no finding.\n", visible(name)));
    Ok(Report {
        code: presentation(diagnosis.status).1,
        err: unused.collect(),
        ..show(call, &diagnosis, true)?
    })
}

fn timeline(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;

    let diagnosis = fetch(call, "timeline")?;
    let code = u8::from(diagnosis.status != Severity::Ok);
    if OutputFormat::of(&call.args)? == OutputFormat::Json {
        return Ok(Report {
            code,
            ..show(call, &diagnosis, false)?
        });
    }

    let mut rows = vec![header(["Time", "Index", "Event"])];
    for event in &diagnosis.events {
        let time = event.time.split(['.', 'Z']).next().unwrap_or_default();
        rows.push([
            format!("{time}Z"),
            event.index.to_string(),
            event.summary.clone(),
        ]);
    }
    let events = if diagnosis.events.is_empty() {
        String::new()
    } else {
        table(&rows) + "\n"
    };

    let rest = show(call, &diagnosis, false)?.out;
    let rest = rest.strip_prefix(b"OK: ").unwrap_or(&rest);
    Ok(Report {
        out: [events.as_bytes(), rest].concat(),
        code,
        ..Report::default()
    })
}

/// A failure of `doctor` itself, which a monitoring system must not take for a warning.
pub(super) fn undiagnosed(failure: Report) -> Report {
    Report {
        code: presentation(Severity::Unknown).1,
        ..failure
    }
}

fn fetch(call: &Invocation<'_>, subject: &str) -> Result<Diagnosis, String> {
    OutputFormat::of(&call.args)?;
    let query = call.args.values("tag").fold(
        QueryParams::default().with_server_flags(&call.args),
        |query, tag| query.with("tag", tag),
    );
    let since = call.args.past_time("since")?.map(|since| match since {
        PastTime::Ago(ago) => duration::format(ago),
        PastTime::At(time) => time.rfc3339(),
    });
    let query = query.with_some("since", since.as_deref());
    let answer = call
        .client()?
        .send("GET", &format!("/v1/explain/{subject}"), query, Vec::new())
        .and_then(|response| match response.status {
            200 => decoded(&response.body),
            404 => Err(NO_ROUTE.to_owned()),
            _ => Err(unexpected(&response)),
        });
    answer.map_err(|why| format!("Error: {}", visible(&why)))
}

/// With `has_codes`, each problem ends with the code that accepts it.
fn show(call: &Invocation<'_>, diagnosis: &Diagnosis, has_codes: bool) -> CommandResult {
    if OutputFormat::of(&call.args)? == OutputFormat::Json {
        // JSON may hold C1 and bidirectional controls unescaped, and their visible form is valid in it.
        let json = serde_json::to_string_pretty(diagnosis)
            .map_err(|error| error.to_string())?
            .replace('\x7f', "\\u007f");
        return Ok(Report::text(
            json.lines()
                .map(|line| format!("{}\n", visible(line)))
                .collect::<String>(),
        ));
    }
    let has_colour = call.env.stdout_is_terminal() && call.env.var("NO_COLOR").is_none();
    let paint = |severity, text: &str| {
        if has_colour {
            format!("\x1b[1;3{}m{text}\x1b[0m", presentation(severity).2)
        } else {
            text.to_owned()
        }
    };
    let mut details = String::new();
    for (at, finding) in diagnosis.findings.iter().enumerate() {
        let label = if finding.accepted {
            "accepted".to_owned()
        } else if finding.severity == Severity::Ok {
            "note".to_owned()
        } else {
            presentation(finding.severity).0.to_lowercase()
        };
        let code = if has_codes && (finding.accepted || finding.severity >= Severity::Warning) {
            format!(" [{}]", visible(&finding.code))
        } else {
            String::new()
        };
        if at > 0 || finding.summary != diagnosis.verdict {
            details += &format!(
                "{} {}{code}\n",
                paint(finding.severity, &format!("{label:<9}")),
                visible(&finding.summary)
            );
        }
        if !finding.next_step.is_empty() && !finding.accepted {
            details += &format!("  next:   {}\n", visible(&finding.next_step));
        }
    }
    if diagnosis.omitted > 0 {
        details += &format!("{} more findings are not shown.\n", diagnosis.omitted);
    }
    let parts = [
        format!(
            "{}: {}\n",
            paint(diagnosis.status, presentation(diagnosis.status).0),
            visible(&diagnosis.verdict)
        ),
        details,
        diagnosis
            .not_asked
            .iter()
            .map(|source| format!("Not checked: {}.\n", visible(source)))
            .collect(),
        if diagnosis.servers.is_empty() {
            String::new()
        } else {
            server_table(&diagnosis.servers)
        },
        memory_table(&diagnosis.memory),
    ];
    Ok(Report::text(
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("\n"),
    ))
}

/// The owners that take a MiB or more, or have refused anything. Empty if there is none.
fn memory_table(owners: &[OwnerMemory]) -> String {
    const MIB: u64 = 1 << 20;
    let size = |bytes: u64| format!("{:.1} MiB", bytes as f64 / MIB as f64);

    let mut rows = vec![header([
        "This agent's memory",
        "Used",
        "Capacity",
        "Refused",
    ])];
    for row in owners
        .iter()
        .filter(|it| it.used_bytes >= MIB || it.refused > 0)
    {
        rows.push([
            row.owner.clone(),
            size(row.used_bytes),
            size(row.capacity_bytes),
            row.refused.to_string(),
        ]);
    }

    if rows.len() == 1 {
        return String::new();
    }
    table(&rows)
}

pub(super) fn server_table(servers: &[ServerSummary]) -> String {
    let rows = servers.iter().map(|server| {
        let lag = server.lag.map_or("-".to_owned(), |lag| lag.to_string());
        let fsync = server.fsync_micros.map_or("-".to_owned(), |micros| {
            format!("{:.1} ms", micros as f64 / 1_000.0)
        });
        let link = if server.replaced {
            " (old ID)"
        } else if server.reachable || server.role == "unreachable" {
            ""
        } else {
            " (no link)"
        };
        [
            server.name.clone(),
            server.role.clone() + link,
            lag,
            fsync,
            server.version.clone(),
            server.address.clone(),
        ]
    });
    table(
        &[header([
            "Server", "Role", "Lag", "fsync", "Release", "Address",
        ])]
        .into_iter()
        .chain(rows)
        .collect::<Vec<_>>(),
    )
}
