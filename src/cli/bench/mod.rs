//! `bench`: a load generator that uses only Consul's API, so that it can measure either product.

mod connection;
mod pacing;
mod workload;

use super::args::{Args, FlagSpec, switch, value};
use super::call::{Action, CliCommand, Invocation};
use super::client::{CLIENT_FLAGS, Client, QueryParams, decoded};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::supervise::{interruption, termination};
use super::table::table;
use muster_leader::reconcile::SERVERS;
use muster_model::visible;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use pacing::{LoadResult, LoadShape};
use std::ops::RangeInclusive;
use std::time::Duration;
use workload::{BenchKind, Workload};

const LOAD_FLAGS: &[FlagSpec] = &[
    value(
        "duration",
        "duration",
        "How long to send requests, up to 24h.",
    )
    .or("10s"),
    value("connections", "number", "Concurrent requests, or watchers.").or("16"),
    value(
        "rate",
        "number",
        "Requests per second in total; 0 is closed-loop.",
    )
    .or("0"),
    value(
        "prefix",
        "name",
        "Begins the names of the keys, node and service that it creates.",
    )
    .or("muster-bench"),
    switch(
        "yes",
        "Do not ask before loading a cluster that holds data.",
    ),
    FORMAT,
];
const READ_FLAGS: &[FlagSpec] = &[
    switch("stale", "Send stale reads."),
    switch("consistent", "Send consistent reads."),
];
const KV_FLAGS: &[FlagSpec] = &[
    value(
        "writes",
        "percent",
        "The share of requests that are writes.",
    )
    .or("0"),
    value("keys", "number", "The number of keys.").or("100"),
    value("value-size", "bytes", "The size of each value.").or("256"),
];
const DNS_FLAGS: &[FlagSpec] = &[
    value("dns-addr", "ip:port", "The agent's DNS address.").or("the HTTP host, port 8600"),
    value("domain", "name", "The agent's DNS domain.").or("consul"),
];
/// `timeout` and `sudo` pass a signal on that the whole process group has got already.
const REPEATED_SIGNAL_GAP: Duration = Duration::from_millis(200);
const INSTANCES: FlagSpec = value(
    "instances",
    "number",
    "The number of instances of the service.",
)
.or("3");

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "bench dns",
        arguments: "",
        about: "Measures DNS queries for the A records of a service.",
        example: "-instances=100 -yes",
        flags: || [LOAD_FLAGS, &[INSTANCES], DNS_FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(|call| run(call, BenchKind::Dns)),
    },
    CliCommand {
        name: "bench health",
        arguments: "",
        about: "Measures queries for the healthy instances of a service.",
        example: "-stale -connections=64 -yes",
        flags: || [LOAD_FLAGS, &[INSTANCES], READ_FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(|call| run(call, BenchKind::Health)),
    },
    CliCommand {
        name: "bench kv",
        arguments: "",
        about: "Measures reads and writes of keys.",
        example: "-writes=10 -rate=2000 -yes",
        flags: || [LOAD_FLAGS, KV_FLAGS, READ_FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(|call| run(call, BenchKind::Kv)),
    },
    CliCommand {
        name: "bench watch",
        arguments: "",
        about: "Measures the time from a write until all watchers have it.",
        example: "-connections=100 -rate=10 -yes",
        flags: || [LOAD_FLAGS, READ_FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(|call| run(call, BenchKind::Watch)),
    },
];

fn bounded(
    args: &Args,
    flag: &str,
    default: u64,
    range: RangeInclusive<u64>,
) -> Result<u64, String> {
    match args.number(flag)?.unwrap_or(default) {
        number if range.contains(&number) => Ok(number),
        number => Err(format!(
            "invalid value \"{number}\" for flag -{flag}: must be from {} to {}",
            range.start(),
            range.end()
        )),
    }
}

fn run(call: &Invocation<'_>, kind: BenchKind) -> CommandResult {
    call.args.no_words()?;
    let (format, duration) = (
        OutputFormat::of(&call.args)?,
        call.args
            .duration("duration")?
            .unwrap_or(Duration::from_secs(10)),
    );
    if !(Duration::from_millis(100)..=Duration::from_hours(24)).contains(&duration) {
        return Err(format!(
            "invalid value \"{duration:?}\" for flag -duration: must be from 100ms to 24h"
        ));
    }
    let shape = LoadShape {
        duration,
        rate: Some(bounded(&call.args, "rate", 0, 0..=10_000_000)?).filter(|rate| *rate > 0),
    };
    let client = call.client()?;
    let workload = Workload::parse(kind, &call.args, &client)?;
    if !call.args.is_on("yes")
        && let Some(held) = existing_rows(&client).map_err(|why| format!("Error: {why}"))?
    {
        let risk = format!(
            "The cluster at {} {held}, and this load will slow its clients down.",
            client.endpoint()
        );
        if !(call.env.stdin_is_terminal() && call.env.confirm(&format!("{risk} Continue?"))) {
            return Err(format!("{risk} Nothing was sent. Use -yes to go ahead."));
        }
    }
    super::agent::raise_open_files();
    let (result, cleaned) = Tokio::block_on(async {
        let (mut interrupted, first) = (std::pin::pin!(termination()?), termination()?);
        let work = async {
            let result = match workload.prepare(&mut interrupted).await {
                Ok(clients) => Ok(pacing::measure(shape, clients, interrupted).await),
                Err(why) => Err(format!("Error preparing the benchmark: {}", visible(&why))),
            };
            (result, workload.clean_up().await)
        };
        // A closed terminal sends two hangups, so only Ctrl-C or SIGTERM skips the cleanup.
        let again = async {
            first.await;
            sleep::<Tokio>(REPEATED_SIGNAL_GAP).await;
            interruption()?.await;
            Err(format!(
                "Interrupted again: the keys or the node {} may be left.",
                workload.name
            ))
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            abandoned = again => abandoned,
        }
    })?;
    let report = result.map_or_else(Report::failed, |result| show(&workload, &result, format));
    Ok(match cleaned {
        Ok(()) => report,
        Err(why) => Report {
            err: format!("{}{}\n", report.err, visible(&why)),
            code: 1,
            ..report
        },
    })
}

/// What suggests that the cluster is in use. With ACLs, empty lists prove nothing.
fn existing_rows(client: &Client<'_>) -> Result<Option<&'static str>, String> {
    let status = |path, query| {
        client
            .send("GET", path, query, Vec::new())
            .map(|response| response.status)
    };
    if matches!(
        status("/v1/acl/token/self", QueryParams::default())?,
        200 | 403
    ) {
        return Ok(Some("uses ACLs"));
    }
    let services: serde_json::Map<_, _> = decoded(&client.succeed(
        "GET",
        "/v1/catalog/services",
        QueryParams::default(),
        Vec::new(),
    )?)?;
    if services.keys().any(|name| name != SERVERS) {
        return Ok(Some("has services"));
    }
    let keys = client.send(
        "GET",
        "/v1/kv/",
        QueryParams::default()
            .with("keys", "")
            .with("separator", "/"),
        Vec::new(),
    )?;
    Ok((keys.status != 404 && keys.body.trim_ascii() != b"[]").then_some("holds keys"))
}

fn show(workload: &Workload, result: &LoadResult, format: OutputFormat) -> Report {
    let [p50, p99, p999, max] = [
        result.p50_millis,
        result.p99_millis,
        result.p999_millis,
        result.max_millis,
    ];
    let pace = result.target_rate.map_or("closed-loop".to_owned(), |rate| {
        format!("{rate} requests/s")
    });
    let rows = [
        ("Load:", format!("{}, {pace}", workload.description)),
        (
            "Requests:",
            format!(
                "{} in {:.1} s, {} errors",
                result.requests, result.seconds, result.errors
            ),
        ),
        (
            "Throughput:",
            format!("{:.0} requests/s", result.requests_per_second),
        ),
        (
            "Latency:",
            format!("p50 {p50:.2} ms   p99 {p99:.2} ms   p99.9 {p999:.2} ms   max {max:.2} ms"),
        ),
    ];
    let mut report = match format {
        OutputFormat::Json => Report::json(result),
        OutputFormat::Pretty => {
            Report::text(table(&rows.map(|(name, text)| [name.to_owned(), text])))
        }
    };
    if result.unsent > 0 {
        report.err += &format!(
            "The rate was not reached: {} requests were never sent. Lower -rate, or raise -connections.\n",
            result.unsent
        );
    }
    if let Some(error) = &result.first_error {
        report.err += &format!(
            "{} requests failed. The first: {}\n",
            result.errors,
            visible(error)
        );
        report.code = 1;
    }
    report
}
