//! `check live`: records a client history on a real cluster, and checks it.

use super::check::{CheckerFlags, HistoryChecker, Objection};
use super::choice::PlantFlag;
use super::given::GivenLine;
use super::values::{number_in, time_in};
use super::{Exit, Failure, terminal};
use crate::harness::dns::DNS;
use crate::live::{
    self, Access, Api, DiscoveryBounds, DiscoveryReport, DiscoverySettings, Endpoint, GivenServer,
    Launch, LiveFault, LiveProblem, LiveWorkload, Settings, StatusLine, Target,
};
use crate::tools::fault_names;
use clap::{ArgGroup, Args};
use muster_checker::{Outcome, Recording, Verdict, counted};
use muster_config::TlsFiles;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::require_linux;
use muster_tls::{ServerTrust, https_client};
use sim_record::PlanSyntax;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;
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

#[derive(Args)]
#[command(group(ArgGroup::new("cluster").args(["http", "start"]).required(true)))]
#[command(mut_arg("plant", |it| it.conflicts_with("http").help("With --start: enable a deliberate bug")))]
pub(super) struct LiveFlags {
    /// Agents of a running cluster: `host:port` or `https://host:port`.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    http: Vec<String>,
    /// Start a temporary cluster of N servers instead.
    #[arg(long, value_name = "N", value_parser = number_in::<u8>(1..=9))]
    start: Option<u8>,
    /// Test etcd 3 instead of Consul's API.
    #[arg(long)]
    etcd: bool,
    /// Duration of the workload.
    #[arg(long = "for", value_name = "TIME", default_value = "1m", value_parser = positive_time)]
    duration: Duration,
    /// Faults to inject in turn (a,b): kill, freeze, or (with --start) partition and kill-all.
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = live_fault)]
    nemesis: Vec<LiveFault>,
    /// With --http: the processes that may be killed or paused (a,b).
    #[arg(
        long,
        value_name = "ID",
        value_delimiter = ',',
        conflicts_with = "start",
        requires = "nemesis"
    )]
    pid: Vec<String>,
    /// With --start: the server binary. Default: this program, or etcd.
    #[arg(long, value_name = "PATH", conflicts_with = "http")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    plant: PlantFlag,
    /// keys, transactions, locks, or discovery (watches, health and DNS).
    #[arg(long, value_name = "NAME", default_value = "keys", value_parser = LiveWorkload::from_words)]
    workload: LiveWorkload,
    /// Concurrent clients. Default: five per agent, and at least 15. For discovery, watchers: two per key and agent.
    #[arg(long, value_name = "N", value_parser = number_in::<u32>(1..=200))]
    clients: Option<u32>,
    /// Number of keys in use at a time. Default: 4, and for locks at least one per four clients.
    #[arg(long, value_name = "N", value_parser = number_in::<u32>(1..=100))]
    keys: Option<u32>,
    /// Requests per second, over all clients. Default: 500, and 200 for discovery.
    #[arg(long, value_name = "N", value_parser = number_in::<u32>(1..=100_000))]
    rate: Option<u32>,
    /// Request timeout.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = positive_time)]
    timeout: Duration,
    /// Each check writes under a new prefix below this one.
    #[arg(long, value_name = "KEY", default_value = "muster-check", value_parser = Arc::<str>::from_words)]
    prefix: Arc<str>,
    /// ACL token. Default: CONSUL_HTTP_TOKEN.
    // It has no parser, because clap's error would print the secret.
    #[arg(long, value_name = "SECRET", allow_hyphen_values = true)]
    token: Option<String>,
    /// CA certificate for https addresses. Default: CONSUL_CACERT.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Client certificate for mTLS. Default: CONSUL_CLIENT_CERT.
    #[arg(long, value_name = "FILE")]
    client_cert: Option<String>,
    /// Key of the client certificate. Default: CONSUL_CLIENT_KEY.
    #[arg(long, value_name = "FILE")]
    client_key: Option<String>,
    /// File for the recorded history. Default: a new one in the temporary directory.
    #[arg(long, value_name = "FILE")]
    history: Option<String>,
    #[command(flatten)]
    checker: CheckerFlags,
    #[command(flatten)]
    discovery: DiscoveryFlags,
}

#[derive(Args)]
#[command(next_help_heading = "With --workload discovery")]
struct DiscoveryFlags {
    /// The DNS address of each agent of --http (a,b). Default: DNS is checked only with --start.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = dns_address, conflicts_with = "start")]
    dns: Vec<Endpoint>,
    /// The DNS domain of the agents of --http.
    #[arg(long, value_name = "NAME", default_value = "consul", value_parser = domain, conflicts_with = "start")]
    domain: String,
    /// How soon a watcher must get a change.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = time_in(MIN_BOUND..=MAX_BOUND))]
    notify_within: Duration,
    /// How soon a failed instance must be hidden.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = time_in(MIN_BOUND..=MAX_BOUND))]
    hide_within: Duration,
    /// How long failures are not judged after an election or an outage.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = time_in(Duration::ZERO..=MAX_BOUND))]
    resync_within: Duration,
    /// How soon an instance must be listed after its recovery or its agent's return.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = time_in(MIN_BOUND..=MAX_BOUND))]
    show_within: Duration,
}

/// Runs the workload, saves its history and checks it.
pub(super) fn run(flags: &LiveFlags, given: &GivenLine) -> Result<Exit, Failure> {
    let seed = terminal::fresh_seed();
    let mut check = HistoryChecker::new(&flags.checker, flags.history.as_slice())?;
    let api = if flags.etcd { Api::Etcd } else { Api::Consul };

    for flag in ["start", "pid"].into_iter().filter(|flag| given.has(flag)) {
        require_linux(&format!("'check live --{flag}'")).map_err(|error| error.to_string())?;
    }
    let has_discovery = flags.workload == LiveWorkload::Discovery;
    if !has_discovery && let Some(flag) = OF_DISCOVERY.into_iter().find(|flag| given.has(flag)) {
        return Err(format!("--{flag} needs --workload discovery").into());
    }

    let target = match flags.start {
        Some(count) => own(flags, count, api, seed)?,
        None => running(flags, api)?,
    };
    let settings = settings(flags, api, &target, seed)?;
    let discovery = has_discovery.then(|| discovery(flags)).transpose()?;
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
    let path = flags.history.clone().unwrap_or_else(temporary);
    let unwritable =
        |e: std::io::Error| Failure::File(format!("{path}: {e}; name another file with --history"));
    let is_new = !std::path::Path::new(&path).exists();
    // Others may write to the temporary directory, so a file that is already there is not ours.
    File::options()
        .create(true)
        .create_new(flags.history.is_none())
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

fn own(flags: &LiveFlags, count: u8, api: Api, seed: u64) -> Result<Target, String> {
    let are_apart = flags.nemesis.contains(&LiveFault::Partition);
    if are_apart && count < 2 {
        return Err(format!(
            "--start {count} must be at least 2 for --nemesis partition"
        ));
    }

    let planted = flags.plant.bug().map(|planted| planted.name);
    let program = match (&flags.binary, api) {
        (None, Api::Consul) => std::env::current_exe()
            .map_err(|e| format!("this program was not found: {e}; give --binary"))?,
        _ if planted.is_some() => {
            return Err(
                "--plant works only in this program's own agent, not with --binary or --etcd"
                    .to_owned(),
            );
        }
        (binary, _) => binary.clone().unwrap_or_else(|| "etcd".into()),
    };
    Ok(Target::Own(Launch {
        count,
        program,
        planted,
        are_apart,
        seed,
    }))
}

fn running(flags: &LiveFlags, api: Api) -> Result<Target, Failure> {
    let port = if api == Api::Etcd { 2379 } else { 8500 };
    let endpoints = flags.http.iter().map(|text| Endpoint::parse(text, port));
    let endpoints = endpoints.collect::<Result<_, _>>()?;

    if flags.nemesis.contains(&LiveFault::Partition) {
        return Err("--nemesis partition is refused with --http: it would change the network of a cluster that this \
                    command did not start. Give --start 3 instead".into());
    }
    if flags.nemesis.contains(&LiveFault::KillAll) {
        return Err("--nemesis kill-all is refused with --http: this command could not start the servers again. \
                    Give --start 3 instead".into());
    }
    if !flags.nemesis.is_empty() && flags.pid.is_empty() {
        return Err("--nemesis touches only processes that this command started or was given; name them with --pid, \
                    or give --start 3".into());
    }

    let servers = flags.pid.iter().map(|id| GivenServer::open(id));
    let servers = servers.collect::<Result<_, _>>().map_err(Failure::File)?;
    Ok(Target::Running(endpoints, servers))
}

fn discovery(
    LiveFlags {
        discovery, http, ..
    }: &LiveFlags,
) -> Result<DiscoverySettings, String> {
    if !discovery.dns.is_empty() && discovery.dns.len() != http.len() {
        return Err(format!(
            "--dns names {} and --http {}; give one for each agent, in the same order",
            counted(discovery.dns.len(), "agent"),
            http.len()
        ));
    }

    Ok(DiscoverySettings {
        bounds: DiscoveryBounds {
            notify: discovery.notify_within,
            hide: discovery.hide_within,
            resync: discovery.resync_within,
            show: discovery.show_within,
        },
        dns: discovery.dns.clone(),
        domain: discovery.domain.clone(),
    })
}

fn live_fault(word: &str) -> Result<LiveFault, String> {
    LiveFault::from_words(fault_names::among(word, LiveFault::WORDS))
}

fn positive_time(text: &str) -> Result<Duration, String> {
    match Duration::from_words(text)? {
        Duration::ZERO => Err("must be longer than 0s".to_owned()),
        time => Ok(time),
    }
}

fn dns_address(text: &str) -> Result<Endpoint, &'static str> {
    match Endpoint::parse(text, DNS) {
        Ok(endpoint) if !text.contains('/') => Ok(endpoint),
        _ => Err("must be host or host:port"),
    }
}

fn domain(given: &str) -> Result<String, String> {
    // The service's name and `.service.` take the rest of a name's 253 bytes.
    const MAX_BYTES: usize = 200;

    let domain = given.trim_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };

    if domain.len() > MAX_BYTES || !domain.split('.').all(is_label) {
        return Err(format!(
            "must be a DNS name of up to {MAX_BYTES} bytes, such as consul"
        ));
    }
    Ok(domain)
}

fn settings(flags: &LiveFlags, api: Api, target: &Target, seed: u64) -> Result<Settings, String> {
    let workload = flags.workload;
    if api == Api::Etcd && workload != LiveWorkload::Keys {
        return Err(format!(
            "--workload {} needs Consul's API; with --etcd it must be keys",
            workload.word()
        ));
    }

    let (endpoints, agents) = match target {
        Target::Running(endpoints, _) => (&endpoints[..], endpoints.len() as u32),
        Target::Own(launch) => (&[][..], launch.count.into()),
    };
    let given = |flag: &Option<String>, variable| {
        flag.clone()
            .or_else(|| std::env::var(variable).ok().filter(|_| api == Api::Consul))
    };
    let token = given(&flags.token, "CONSUL_HTTP_TOKEN")
        .filter(|token| !token.is_empty() && !endpoints.is_empty());
    let token = token
        .map(|token| token.parse().map_err(|_| "--token must be printable ASCII"))
        .transpose()?;
    let identity = given(&flags.client_cert, "CONSUL_CLIENT_CERT")
        .map(PathBuf::from)
        .zip(given(&flags.client_key, "CONSUL_CLIENT_KEY").map(PathBuf::from));
    let files = TlsFiles {
        ca_file: given(&flags.ca_file, "CONSUL_CACERT").map(PathBuf::from),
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
        let keys = flags.keys.unwrap_or(DEFAULT_KEYS);
        let clients = flags.clients.unwrap_or((2 * keys * agents).min(200));
        (keys, clients, 200)
    } else {
        let clients = flags.clients.unwrap_or((5 * agents).clamp(15, 200));
        let keys = match workload {
            LiveWorkload::Locks => DEFAULT_KEYS.max(clients.div_ceil(CLIENTS_PER_LOCK)),
            _ => DEFAULT_KEYS,
        };
        (flags.keys.unwrap_or(keys), clients, 500)
    };

    Ok(Settings {
        api,
        access: Access {
            token,
            tls,
            timeout: flags.timeout,
        },
        workload,
        clients,
        prefix: format!("{}/{seed}/", flags.prefix.trim_matches('/'))
            .trim_start_matches('/')
            .to_owned(),
        keys,
        rate: flags.rate.unwrap_or(rate),
        duration: flags.duration,
        faults: flags.nemesis.clone(),
        seed,
    })
}
