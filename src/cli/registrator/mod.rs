//! `registrator`: registers the containers of this host with an agent, with the flags of gliderlabs/registrator.

mod registry;

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::CommandEnvironment;
use super::remote::HttpAgent;
use super::report::{CommandResult, Report};
use super::supervise::{Notices, say};
use muster_agent::support::logging::log_to_stderr;
use muster_checks::docker::USUAL_SOCKET;
use muster_config::{ContainerRules, DeregisterMode};
use muster_containers::ContainerRegistrar;
use muster_containers::rules::{HostScripts, RegistrarOptions};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use registry::HttpRegistry;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch(
        "cleanup",
        "Deregister services that gliderlabs/registrator left behind for this host's stopped containers.",
    ),
    value(
        "deregister",
        "always|on-success",
        "When to deregister the services of a container that exited.",
    )
    .or("always"),
    switch(
        "explicit",
        "Register only containers that set SERVICE_NAME.",
    ),
    switch(
        "internal",
        "Register exposed ports at the container's address instead of published ports at the host's.",
    ),
    value("ip", "ip", "Address to register for every service.").or("the agent's"),
    value(
        "resync",
        "seconds",
        "Interval between full syncs of containers and registrations.",
    )
    .or("60"),
    value(
        "retry-attempts",
        "n",
        "Retries if the agent is unreachable at startup; -1 retries forever.",
    )
    .or("-1"),
    value(
        "retry-interval",
        "milliseconds",
        "Delay between those retries.",
    )
    .or("2000"),
    value(
        "tags",
        "list",
        "Comma-separated tags for every service. Templates such as {{ Config.Hostname }} are expanded.",
    ),
    value("token", "secret", "ACL token. Env: CONSUL_HTTP_TOKEN."),
    value(
        "token-file",
        "file",
        "File that contains the ACL token. Env: CONSUL_HTTP_TOKEN_FILE.",
    ),
    value(
        "ttl",
        "seconds",
        "Accepted for compatibility with registrator; has no effect.",
    ),
    value(
        "ttl-refresh",
        "seconds",
        "Accepted for compatibility with registrator; has no effect.",
    ),
    value(
        "useIpFromLabel",
        "label",
        "Container label that holds the address of its services.",
    ),
];

struct RegistratorPlan {
    agent: HttpAgent,
    socket: PathBuf,
    host: String,
    rules: ContainerRules,
    /// `None` retries forever.
    attempts: Option<u32>,
    interval: Duration,
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let plan = plan(call)?;
    log_to_stderr();
    Tokio::block_on(serve(plan))
}

fn plan(call: &Invocation<'_>) -> Result<RegistratorPlan, String> {
    let uri = match call.args.words.as_slice() {
        [uri] => uri,
        _ => return Err("Give one agent, such as consul://127.0.0.1:8500".to_owned()),
    };
    let mut args = call.args.clone();
    args.flags
        .extend(address(uri)?.map(|address| ("http-addr", address)));
    // Registrator's names for the client certificate.
    for (flag, variable) in [
        ("client-cert", "CONSUL_TLSCERT"),
        ("client-key", "CONSUL_TLSKEY"),
    ] {
        args.flags
            .extend(call.env.var(variable).map(|file| (flag, file)));
    }
    let client = super::client::Client::new(&args, call.env)?;
    super::docker::health::watch_agent_at(client.endpoint());
    let attempts = number(&args, "retry-attempts")?.unwrap_or(-1);
    let ttl = (number(&args, "ttl")?, number(&args, "ttl-refresh")?);
    if matches!(ttl, (Some(ttl), Some(refresh)) if ttl <= refresh) {
        return Err("-ttl must be greater than -ttl-refresh".to_owned());
    }
    Ok(RegistratorPlan {
        agent: client.remote(&args),
        socket: socket(call.env)?,
        host: rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned(),
        rules: rules(&args)?,
        attempts: u32::try_from(attempts).ok(),
        interval: Duration::from_millis(
            number(&args, "retry-interval")?
                .unwrap_or(2000)
                .max(1)
                .unsigned_abs(),
        ),
    })
}

/// The address in a registry's URI; `None` leaves it to the environment.
fn address(uri: &str) -> Result<Option<String>, String> {
    match uri.split_once("://") {
        Some(("consul", address)) => Ok(
            Some(address.trim_end_matches('/').to_owned()).filter(|address| !address.is_empty())
        ),
        Some(("consul-unix", path)) => Ok(Some(format!("unix://{path}"))),
        Some(("consul-tls", address)) => {
            Ok(Some(format!("https://{}", address.trim_end_matches('/'))))
        }
        Some(_) | None => Err(format!(
            "{uri:?} must be consul://HOST:PORT, consul-tls://HOST:PORT or consul-unix://PATH: services are registered with an agent that speaks Consul's API"
        )),
    }
}

/// The engine's socket.
pub(super) fn socket(env: &dyn CommandEnvironment) -> Result<PathBuf, String> {
    match env.var("DOCKER_HOST") {
        // Where registrator's image looks for it.
        None if PathBuf::from("/tmp/docker.sock").exists() => Ok("/tmp/docker.sock".into()),
        None => Ok(USUAL_SOCKET.into()),
        Some(host) => {
            let path = host.strip_prefix("unix://").ok_or_else(|| {
                format!("DOCKER_HOST={host:?} must be a Unix socket: unix://{USUAL_SOCKET}")
            })?;
            Ok(path.into())
        }
    }
}

fn number(args: &Args, flag: &str) -> Result<Option<i64>, String> {
    let read = |text: &str| {
        text.parse()
            .map_err(|_| format!("invalid value {text:?} for flag -{flag}: must be a whole number"))
    };
    args.value(flag).map(read).transpose()
}

fn rules(args: &Args) -> Result<ContainerRules, String> {
    let text = |flag: &str| args.value(flag).unwrap_or_default().to_owned();
    let ip = args.value("ip").filter(|ip| !ip.is_empty());
    let ip = ip.map(|ip| {
        ip.parse::<IpAddr>()
            .map_err(|_| format!("invalid value {ip:?} for flag -ip: must be an IP address"))
    });
    let deregister = args.value("deregister").map(|mode| {
        DeregisterMode::parse(mode).ok_or_else(|| {
            format!("invalid value {mode:?} for flag -deregister: must be always or on-success")
        })
    });
    let default = ContainerRules::default();
    let resync = number(args, "resync")?
        .and_then(|seconds| u64::try_from(seconds).ok())
        .filter(|seconds| *seconds > 0);
    Ok(ContainerRules {
        ip: ip.transpose()?,
        internal: args.is_on("internal"),
        explicit: args.is_on("explicit"),
        ip_label: text("useIpFromLabel"),
        tags: text("tags"),
        deregister: deregister.transpose()?.unwrap_or(default.deregister),
        cleanup: args.is_on("cleanup"),
        resync: resync.map_or(default.resync, Duration::from_secs),
    })
}

/// Registers containers until a signal arrives. Registrations are left in place on exit.
async fn serve(plan: RegistratorPlan) -> CommandResult {
    let mut notices = Notices::take().map_err(|e| format!("Error catching signals: {e}"))?;

    tokio::select! {
        biased;
        () = notices.until_end() => Ok(Report::default()),
        failed = work(plan) => Err(failed),
    }
}

/// Runs until a fatal error, and returns it.
async fn work(plan: RegistratorPlan) -> String {
    // Several hosts may register with one agent; each manages only its own services.
    let registry = HttpRegistry {
        agent: plan.agent,
        registrar: plan.host.clone(),
    };
    let host_address = match agent_address(&registry, plan.attempts, plan.interval).await {
        Ok(address) => address,
        Err(why) => return why,
    };
    // The agent decides whether script checks are allowed.
    let scripts = HostScripts::Allowed;
    let options = RegistrarOptions {
        rules: plan.rules,
        registrar: plan.host.clone(),
        host: plan.host,
        host_address,
        scripts,
    };
    ContainerRegistrar {
        socket: plan.socket,
        options,
        registry,
    }
    .run::<Tokio>()
    .await;
    "Nothing is registered any more".to_owned()
}

/// The agent's own address, which is the default address of its services.
async fn agent_address(
    registry: &HttpRegistry,
    attempts: Option<u32>,
    interval: Duration,
) -> Result<IpAddr, String> {
    let mut failed = 0;
    loop {
        match registry.node_address().await {
            Ok(address) => return Ok(address),
            Err(why) if attempts.is_some_and(|attempts| failed >= attempts) => return Err(why),
            Err(why) if failed == 0 => say(format_args!("{why}. Retrying")),
            Err(_) => {}
        }
        failed += 1;
        sleep::<Tokio>(interval).await;
    }
}

#[cfg(test)]
mod tests {
    use super::{address, rules};
    use crate::args::Args;
    use muster_config::{ContainerRules, DeregisterMode};
    use std::time::Duration;

    #[test]
    fn only_agents_that_speak_consuls_api_are_registered_with() {
        assert_eq!(
            address("consul://10.0.0.1:8500/"),
            Ok(Some("10.0.0.1:8500".to_owned()))
        );
        assert_eq!(address("consul://"), Ok(None));
        assert_eq!(
            address("consul-unix:///run/http.sock"),
            Ok(Some("unix:///run/http.sock".to_owned()))
        );
        assert_eq!(
            address("consul-tls://a:8501/"),
            Ok(Some("https://a:8501".to_owned()))
        );
        for uri in ["etcd://10.0.0.1:2379/services", "10.0.0.1:8500", ""] {
            assert!(
                address(uri).is_err_and(|why| why.contains("consul://HOST:PORT")),
                "{uri}"
            );
        }
    }

    #[test]
    fn registrators_flags_are_taken() {
        let line = "-ip 10.0.0.7 -internal -explicit -useIpFromLabel ip -tags a,b -deregister on-success -cleanup -resync 5";
        let args = Args::parse(
            &line.split(' ').map(str::to_owned).collect::<Vec<_>>(),
            super::FLAGS,
        )
        .expect("are known");
        let expected = ContainerRules {
            ip: Some("10.0.0.7".parse().expect("an address")),
            internal: true,
            explicit: true,
            ip_label: "ip".to_owned(),
            tags: "a,b".to_owned(),
            deregister: DeregisterMode::OnSuccess,
            cleanup: true,
            resync: Duration::from_secs(5),
        };
        assert_eq!(rules(&args), Ok(expected));
        for (flag, value) in [("ip", "here"), ("deregister", "never"), ("resync", "soon")] {
            let args = Args {
                flags: vec![(flag, value.to_owned())],
                words: Vec::new(),
            };
            let why = rules(&args).expect_err(flag);
            assert!(why.contains(flag) && why.contains(value), "{why}");
        }
        let never = Args {
            flags: vec![("resync", "0".to_owned())],
            words: Vec::new(),
        };
        assert_eq!(rules(&never), Ok(ContainerRules::default()));
    }
}
