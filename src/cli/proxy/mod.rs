//! `proxy`: a fixed local port that leads to a service, and the status of all proxies of an agent.

mod beside_agent;

pub(super) use beside_agent::start;

use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::client::QueryParams;
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::supervise::Notices;
use super::table::{header, table};
use crate::agent::log_to_stderr;
use crate::api::proxy::{ProxyStatus, ProxyTraffic};
use crate::config::ProxySettings;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;

pub(super) const FLAGS: &[FlagSpec] = &[
    value("attempts", "How many instances a connection tries; 3 unless set."),
    value("connect-timeout", "How long each attempt may take; 2s unless set."),
    FORMAT,
    value("idle-timeout", "A connection without a byte for so long is closed; 24h unless set, 0s is never."),
    value("listen", "Where to take connections: a port of 127.0.0.1, address:port, or unix:///path."),
    value("max-connections", "Further connections are closed at once; 20000 unless set."),
    value("max-lifetime", "A connection of this age is closed; never unless set."),
    value("near", "Prefer the instances nearest to this node; _agent is the agent's."),
    value("on-critical", "keep or cut the open connections of an instance that turns critical or is no longer listed; keep unless set."),
    switch("only-passing", "Treat a warning as critical."),
    value("proxy-protocol", "v1 or v2: tell instances the client's address by the PROXY protocol."),
    switch("resend", "Send a request again to the next instance if one closes without an answer. It may then be carried out twice."),
    value("service", "Name of the service."),
    switch("status", "Show the proxies of the agent, and those that run beside it."),
    value("tag", "Only instances with this tag; may be repeated."),
    value("wait", "Hold a connection for so long while no instance takes it; 0s unless set."),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let args = &call.args;
    args.no_words()?;
    if args.is_on("status") {
        return status(call);
    }
    if let Some(flag) = ["listen", "service"].into_iter().find(|flag| args.values(flag).count() > 1) {
        return Err(format!("flag -{flag} is given twice: start one proxy for each service, or use proxy blocks"));
    }
    let given = |key: &str| match key.replace('_', "-").as_str() {
        flag @ ("only-passing" | "resend") => Some(args.is_on(flag).to_string()),
        flag => args.value(flag).map(str::to_owned),
    };
    let settings = ProxySettings::parse(args.values("tag").map(str::to_owned).collect(), given);
    let settings = settings.map_err(|(key, rule)| format!("invalid value for flag -{}: {rule}", key.replace('_', "-")))?;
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
    let proxies: Vec<ProxyStatus> =
        call.client()?.json(beside_agent::PROXIES, QueryParams::default()).map_err(|e| format!("Error listing proxies: {e}"))?;
    Ok(match format {
        OutputFormat::Json => Report::json(&proxies),
        OutputFormat::Pretty if proxies.is_empty() => Report::line("No proxy runs at this agent"),
        OutputFormat::Pretty => Report::text(proxies.iter().map(shown).collect::<Vec<_>>().join("\n")),
    })
}

fn shown(proxy: &ProxyStatus) -> String {
    let row = |texts: [&str; 3], traffic: ProxyTraffic| -> [String; 8] {
        let counts = [traffic.open, traffic.connections, traffic.failures, traffic.bytes_sent, traffic.bytes_received];
        std::array::from_fn(|at| texts.get(at).map_or_else(|| counts[at - 3].to_string(), |text| text.escape_debug().to_string()))
    };
    let mut rows = vec![header(["Instance", "Address", "Status", "Open", "Connections", "Failures", "Bytes sent", "Bytes received"])];
    rows.extend(proxy.instances.iter().map(|one| row([&one.instance, &one.address, &one.status], one.traffic)));
    rows.push(row(["all", "", ""], proxy.traffic));
    let error = if proxy.error.is_empty() {
        String::new()
    } else {
        format!("These are the last known instances: {}\n", proxy.error.escape_debug())
    };
    format!("{} -> {}, {} refused\n{}{error}", proxy.listen.escape_debug(), proxy.service.escape_debug(), proxy.refused, table(&rows))
}
