//! `proxy`: forwards a local port to a service, or shows the status of an agent's proxies.

mod beside_agent;

pub(super) use beside_agent::start;

use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::client::QueryParams;
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::supervise::Notices;
use super::table::{header, table};
use muster_agent::support::logging::log_to_stderr;
use muster_api::proxy::{ProxyStatus, ProxyTraffic};
use muster_config::ProxySettings;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;

pub(super) const FLAGS: &[FlagSpec] = &[
    value(
        "attempts",
        "n",
        "Maximum number of instances to try for each connection.",
    )
    .or("3"),
    value(
        "connect-timeout",
        "duration",
        "Timeout of each connection attempt.",
    )
    .or("2s"),
    FORMAT,
    value(
        "idle-timeout",
        "duration",
        "Close connections that are idle for this long; 0s disables it.",
    )
    .or("24h"),
    value(
        "listen",
        "address",
        "Where to listen: a port on 127.0.0.1, address:port, or unix:///path.",
    ),
    value(
        "max-connections",
        "n",
        "Maximum number of open connections. Further ones are closed at once.",
    )
    .or("20000"),
    value("max-lifetime", "duration", "Close connections at this age.").or("no limit"),
    value(
        "near",
        "node",
        "Prefer the instances nearest to this node; _agent means the local agent.",
    ),
    value(
        "on-critical",
        "keep|cut",
        "What happens to open connections when an instance turns critical or is removed.",
    )
    .or("keep"),
    switch(
        "only-passing",
        "Treat instances with a warning as critical.",
    ),
    value(
        "prefer",
        "zone|host",
        "Prefer the instances in the agent's zone or on its host, while they can take the load.",
    ),
    value(
        "proxy-protocol",
        "v1|v2",
        "Send the client's address to instances with the PROXY protocol.",
    )
    .or("off"),
    switch(
        "resend",
        "Resend a request to the next instance if one closes without responding. It may then run twice.",
    ),
    value("service", "name", "Service to forward connections to."),
    switch(
        "status",
        "Show the agent's proxies and the standalone proxies that use it.",
    ),
    value(
        "tag",
        "string",
        "Use only instances with this tag. May be repeated.",
    ),
    value(
        "wait",
        "duration",
        "How long to hold a connection while no instance accepts it.",
    )
    .or("0s"),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    args.no_words()?;
    if args.is_on("status") {
        return status(call);
    }
    if let Some(flag) = ["listen", "service"]
        .into_iter()
        .find(|flag| args.values(flag).count() > 1)
    {
        return Err(format!(
            "flag -{flag} is given twice: start one proxy for each service, or use proxy blocks"
        ));
    }
    let given = |key: &str| match key.replace('_', "-").as_str() {
        flag @ ("only-passing" | "resend") => Some(args.is_on(flag).to_string()),
        flag => args.value(flag).map(str::to_owned),
    };
    let settings = ProxySettings::parse(args.values("tag").map(str::to_owned).collect(), given);
    let settings = settings.map_err(|(key, rule)| {
        format!("invalid value for flag -{}: {rule}", key.replace('_', "-"))
    })?;
    let agent = call.client()?.remote(args);
    log_to_stderr();
    super::agent::raise_open_files();
    Tokio::block_on(async {
        let mut notices = Notices::take().map_err(|e| format!("Error catching signals: {e}"))?;
        start(&agent, settings, "-listen").await?;
        notices.until_end().await;
        Ok(Report::default())
    })
}

fn status(call: &Invocation<'_>) -> CommandResult {
    let format = OutputFormat::of(&call.args)?;
    let proxies: Vec<ProxyStatus> = call
        .client()?
        .json(beside_agent::PROXIES, QueryParams::default())
        .map_err(|e| format!("Error listing proxies: {e}"))?;
    Ok(match format {
        OutputFormat::Json => Report::json(&proxies),
        OutputFormat::Pretty if proxies.is_empty() => Report::line("No proxy runs at this agent"),
        OutputFormat::Pretty => {
            Report::text(proxies.iter().map(shown).collect::<Vec<_>>().join("\n"))
        }
    })
}

fn shown(proxy: &ProxyStatus) -> String {
    let row = |texts: [&str; 3], traffic: ProxyTraffic| -> [String; 8] {
        let counts = [
            traffic.open,
            traffic.connections,
            traffic.failures,
            traffic.bytes_sent,
            traffic.bytes_received,
        ];
        std::array::from_fn(|at| {
            texts.get(at).map_or_else(
                || counts[at - 3].to_string(),
                |text| text.escape_debug().to_string(),
            )
        })
    };
    let mut rows = vec![header([
        "Instance",
        "Address",
        "Status",
        "Open",
        "Connections",
        "Failures",
        "Bytes sent",
        "Bytes received",
    ])];
    rows.extend(
        proxy
            .instances
            .iter()
            .map(|one| row([&one.instance, &one.address, &one.status], one.traffic)),
    );
    rows.push(row(["all", "", ""], proxy.traffic));
    let error = if proxy.error.is_empty() {
        String::new()
    } else {
        format!(
            "These are the last known instances: {}\n",
            proxy.error.escape_debug()
        )
    };
    format!(
        "{} -> {}, {} refused\n{}{error}",
        proxy.listen.escape_debug(),
        proxy.service.escape_debug(),
        proxy.refused,
        table(&rows)
    )
}
