//! `check live`: records a client history on a real cluster, and checks it.

use super::check::{HistoryChecker, Objection};
use super::choice::planted_of;
use super::{Args, Exit, Failure, terminal};
use crate::harness::dns::DNS;
use crate::live::{
    self, Access, Api, DiscoveryBounds, DiscoveryReport, DiscoverySettings, Endpoint, GivenServer,
    Launch, LiveFault, LiveProblem, LiveWorkload, Settings, StatusLine, Target,
};
use muster_checker::{Outcome, Recording, Verdict, counted};
use muster_config::TlsFiles;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::require_linux;
use muster_tls::{ServerTrust, https_client};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_KEYS: u32 = 4;
/// Any session may have expired at any time, so the search is exponential in the number of contenders for a lock.
const CLIENTS_PER_LOCK: u32 = 4;
/// The flags that only the workload `discovery` has.
const OF_DISCOVERY: [&str; 6] = [
    "dns",
    "domain",
    "notify-within",
    "hide-within",
    "resync-within",
    "show-within",
];
/// Shorter than this, the clients' own delays would count.
const MIN_BOUND: Duration = Duration::from_millis(500);
/// Three times this must fit into the longest `wait` of a blocking query, which is 10 minutes.
const MAX_BOUND: Duration = Duration::from_secs(180);

/// Runs the workload, saves its history and checks it.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let (seed, mut check) = (terminal::fresh_seed(), HistoryChecker::new(args)?);
    let api = if args.has("etcd") {
        Api::Etcd
    } else {
        Api::Consul
    };
    let faults: Vec<LiveFault> = args.faults("nemesis", LiveFault::WORDS)?;
    for flag in ["start", "pid"].into_iter().filter(|flag| args.has(flag)) {
        require_linux(&format!("'check live --{flag}'")).map_err(|error| error.to_string())?;
    }

    let target = if args.has("start") {
        own(args, api, &faults, seed)?
    } else {
        running(args, api, &faults)?
    };
    let settings = settings(args, api, faults, &target, seed)?;
    let discovery = discovery(args, settings.workload, &target)?;
    if settings.faults.contains(&LiveFault::Partition) {
        live::enter_own_network().map_err(Failure::File)?;
    }
    // Fail early on an unwritable file, but keep an old history until there is a new one.
    let temporary = || {
        std::env::temp_dir()
            .join(format!("muster-history-{seed}.jsonl"))
            .display()
            .to_string()
    };
    let path = args.text("history").map_or_else(temporary, str::to_owned);
    let unwritable =
        |e: std::io::Error| Failure::File(format!("{path}: {e}; name another file with --history"));
    let is_new = !std::path::Path::new(&path).exists();
    // Others may write to the temporary directory, so a file that is already there is not ours.
    File::options()
        .create(true)
        .create_new(!args.has("history"))
        .append(true)
        .open(&path)
        .map_err(unwritable)?;
    let outcome = live::record(&settings, discovery, target, &tell).map_err(|reason| {
        is_new.then(|| std::fs::remove_file(&path));
        Failure::File(reason)
    })?;
    let recording = outcome.recording;
    let kept = File::create(&path)
        .map(BufWriter::new)
        .and_then(|mut file| recording.write(&mut file).and_then(|()| file.flush()));
    tell(StatusLine::Remark(&summary(&recording)));

    let mut remarks = String::new();
    if let Some(count) = outcome.keys_read {
        remarks += &format!(
            "After all servers were killed, every key was read: {}.\n",
            counted(count, "key")
        );
    }
    if let Some(report) = &outcome.discovery {
        remarks += &report.to_string();
        check.more_fields = report.json().as_object().cloned().unwrap_or_default();
    }

    let objection = objection(outcome.problem, outcome.discovery.as_ref());
    check.check(&path, recording, objection, |_, _, _| remarks.clone())?;
    kept.map_err(unwritable)?;
    Ok(check.ending())
}

/// What speaks against a pass, apart from the history. A failure outweighs a lack of evidence.
fn objection(
    problem: Option<LiveProblem>,
    discovery: Option<&DiscoveryReport>,
) -> Option<Objection> {
    let of_cluster = problem.map(|problem| match problem {
        LiveProblem::Broken(_) => (Verdict::Illegal, problem.to_string()),
        LiveProblem::NoFault(_) => (Verdict::Unknown, problem.to_string()),
    });
    let of_discovery = discovery.and_then(DiscoveryReport::objection);

    of_cluster
        .into_iter()
        .chain(of_discovery)
        .min_by_key(|(verdict, _)| *verdict != Verdict::Illegal)
        .map(|(verdict, reason)| Objection { verdict, reason })
}

fn tell(update: StatusLine<'_>) {
    match update {
        StatusLine::Progress(line) => terminal::progress(&[line.to_owned()]),
        StatusLine::Remark(line) => terminal::complain(line),
    }
}

fn summary(recording: &Recording) -> String {
    let operations = &recording.history.operations;
    let [failed, unknown] = [Outcome::Failed, Outcome::Unknown].map(|it| {
        operations
            .iter()
            .filter(|other| other.outcome == it)
            .count()
    });
    let (all, faults) = (operations.len(), recording.faults.len());
    let (requests, answered) = (counted(all, "request"), all - failed - unknown);
    format!(
        "{requests}: {answered} answered, {failed} failed, {unknown} with an unknown outcome. Faults: {faults}"
    )
}

fn count(args: &Args, flag: &str, usual: u32, allowed: RangeInclusive<u32>) -> Result<u32, String> {
    let given = args.number(flag)?.unwrap_or(usual);
    if allowed.contains(&given) {
        Ok(given)
    } else {
        Err(format!(
            "--{flag} {given} must be from {} to {}",
            allowed.start(),
            allowed.end()
        ))
    }
}

fn own(args: &Args, api: Api, faults: &[LiveFault], seed: u64) -> Result<Target, String> {
    if let Some(flag) = ["http", "pid", "dns", "domain"]
        .into_iter()
        .find(|flag| args.has(flag))
    {
        return Err(format!(
            "--{flag} names a running cluster, --start creates a new one; give one of them"
        ));
    }
    let are_apart = faults.contains(&LiveFault::Partition);
    let count = count(args, "start", 3, if are_apart { 2..=9 } else { 1..=9 })? as u8;
    let planted = planted_of(args)?.map(|planted| planted.name);
    let program = match (args.text("binary"), api) {
        (None, Api::Consul) => std::env::current_exe()
            .map_err(|e| format!("this program was not found: {e}; give --binary"))?,
        _ if planted.is_some() => {
            return Err(
                "--plant works only in this program's own agent, not with --binary or --etcd"
                    .to_owned(),
            );
        }
        (binary, _) => binary.unwrap_or("etcd").into(),
    };
    Ok(Target::Own(Launch {
        count,
        program,
        planted,
        are_apart,
        seed,
    }))
}

fn running(args: &Args, api: Api, faults: &[LiveFault]) -> Result<Target, Failure> {
    let port = if api == Api::Etcd { 2379 } else { 8500 };
    let endpoints: Vec<Endpoint> = args
        .items("http")
        .map(|text| Endpoint::parse(text, port))
        .collect::<Result<_, _>>()?;
    let refusal = match ["binary", "plant"].into_iter().find(|flag| args.has(flag)) {
        _ if endpoints.is_empty() => "which cluster? Name its agents with --http, or let --start 3 make one".to_owned(),
        Some(flag) => format!("--{flag} needs --start"),
        None if faults.contains(&LiveFault::Partition) => {
            "--nemesis partition is refused with --http: it would change the network of a cluster that this command did not start. \
             Give --start 3 instead"
                .to_owned()
        }
        None if faults.contains(&LiveFault::KillAll) => {
            "--nemesis kill-all is refused with --http: this command could not start the servers again. Give --start 3 instead".to_owned()
        }
        None if !faults.is_empty() && !args.has("pid") => {
            "--nemesis touches only processes that this command started or was given; name them with --pid, or give --start 3".to_owned()
        }
        None if faults.is_empty() && args.has("pid") => "--pid needs --nemesis kill or pause".to_owned(),
        None => {
            return Ok(Target::Running(
                endpoints,
                args.items("pid").map(GivenServer::open).collect::<Result<_, _>>().map_err(Failure::File)?,
            ));
        }
    };
    Err(refusal.into())
}

/// The settings of the workload `discovery`, if that was chosen.
fn discovery(
    args: &Args,
    workload: LiveWorkload,
    target: &Target,
) -> Result<Option<DiscoverySettings>, String> {
    if workload != LiveWorkload::Discovery {
        return match OF_DISCOVERY.into_iter().find(|flag| args.has(flag)) {
            Some(flag) => Err(format!("--{flag} needs --workload discovery")),
            None => Ok(None),
        };
    }

    let bound = |flag, min, default_secs| match args.value::<Duration>(flag)? {
        Some(given) if !(min..=MAX_BOUND).contains(&given) => Err(format!(
            "--{flag} {given:?} must be from {min:?} to {MAX_BOUND:?}"
        )),
        given => Ok(given.unwrap_or(Duration::from_secs(default_secs))),
    };
    let bounds = DiscoveryBounds {
        notify: bound("notify-within", MIN_BOUND, 5)?,
        hide: bound("hide-within", MIN_BOUND, 1)?,
        resync: bound("resync-within", Duration::ZERO, 0)?,
        show: bound("show-within", MIN_BOUND, 15)?,
    };

    let parse = |text: &str| match Endpoint::parse(text, DNS) {
        Ok(endpoint) if !text.contains('/') => Ok(endpoint),
        _ => Err(format!("--dns {text:?} must be host or host:port")),
    };
    let dns = args
        .items("dns")
        .map(parse)
        .collect::<Result<Vec<_>, _>>()?;
    if let Target::Running(agents, _) = target
        && args.has("dns")
        && dns.len() != agents.len()
    {
        return Err(format!(
            "--dns names {} and --http {}; give one for each agent, in the same order",
            counted(dns.len(), "agent"),
            agents.len()
        ));
    }

    Ok(Some(DiscoverySettings {
        bounds,
        dns,
        domain: domain(args)?,
    }))
}

fn domain(args: &Args) -> Result<String, String> {
    // The service's name and `.service.` take the rest of a name's 253 bytes.
    const MAX_BYTES: usize = 200;

    let given = args.text("domain").unwrap_or("consul");
    let domain = given.trim_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };

    if domain.len() > MAX_BYTES || !domain.split('.').all(is_label) {
        return Err(format!(
            "--domain {given:?} must be a DNS name of up to {MAX_BYTES} bytes, such as consul"
        ));
    }
    Ok(domain)
}

fn settings(
    args: &Args,
    api: Api,
    faults: Vec<LiveFault>,
    target: &Target,
    seed: u64,
) -> Result<Settings, String> {
    let workload = args.value("workload")?.unwrap_or(LiveWorkload::Keys);
    if api == Api::Etcd && workload != LiveWorkload::Keys {
        return Err(format!(
            "--workload {} needs Consul's API; with --etcd it must be keys",
            workload.word()
        ));
    }
    let time = |flag, usual| match args.value::<Duration>(flag)? {
        Some(Duration::ZERO) => Err(format!("--{flag} must be longer than 0s")),
        given => Ok(given.unwrap_or(Duration::from_secs(usual))),
    };
    let prefix = args
        .value::<std::sync::Arc<str>>("prefix")?
        .unwrap_or("muster-check".into());
    let (endpoints, agents) = match target {
        Target::Running(endpoints, _) => (&endpoints[..], endpoints.len() as u32),
        Target::Own(launch) => (&[][..], launch.count.into()),
    };
    let given = |flag, variable| {
        args.text(flag)
            .map(str::to_owned)
            .or_else(|| std::env::var(variable).ok().filter(|_| api == Api::Consul))
    };
    let token = given("token", "CONSUL_HTTP_TOKEN")
        .filter(|token| !token.is_empty() && !endpoints.is_empty());
    let token = token
        .map(|token| token.parse().map_err(|_| "--token must be printable ASCII"))
        .transpose()?;
    let identity = given("client-cert", "CONSUL_CLIENT_CERT")
        .map(PathBuf::from)
        .zip(given("client-key", "CONSUL_CLIENT_KEY").map(PathBuf::from));
    let files = TlsFiles {
        ca_file: given("ca-file", "CONSUL_CACERT").map(PathBuf::from),
        identity,
        ..TlsFiles::default()
    };
    let tls = || {
        Tokio::block_on(https_client::<Tokio>(
            &files,
            ServerTrust::Verified,
            &muster_agent::support::certificates::read_certificates,
        ))
    };
    let tls = endpoints
        .iter()
        .any(|it| it.is_secure)
        .then(tls)
        .transpose()
        .map_err(|e| e.to_string())?;

    let (keys, clients, rate) = if workload == LiveWorkload::Discovery {
        // A default and a stale watcher of each key at each agent. Probes and heartbeats come on top of the rate.
        let keys = count(args, "keys", DEFAULT_KEYS, 1..=100)?;
        let clients = count(args, "clients", (2 * keys * agents).min(200), 1..=200)?;
        (keys, clients, 200)
    } else {
        let clients = count(args, "clients", (5 * agents).clamp(15, 200), 1..=200)?;
        let keys = match workload {
            LiveWorkload::Locks => DEFAULT_KEYS.max(clients.div_ceil(CLIENTS_PER_LOCK)),
            _ => DEFAULT_KEYS,
        };
        (count(args, "keys", keys, 1..=100)?, clients, 500)
    };

    Ok(Settings {
        api,
        access: Access {
            token,
            tls,
            timeout: time("timeout", 2)?,
        },
        workload,
        clients,
        prefix: format!("{}/{seed}/", prefix.trim_matches('/'))
            .trim_start_matches('/')
            .to_owned(),
        keys,
        rate: count(args, "rate", rate, 1..=100_000)?,
        duration: time("for", 60)?,
        faults,
        seed,
    })
}
