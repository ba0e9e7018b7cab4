//! The list of all commands.

use super::call::{Action, CliCommand};
use super::client::{CLIENT_FLAGS, DATACENTER, IGNORED_SERVER_FLAGS, IGNORED_STALE, SERVER_FLAGS};
use super::report::FORMAT;
use super::{
    agent, catalog, completion, debug, docker, event, exec, info, join, keyring, kv, leave, lock,
    maint, manual, members, monitor, operator, proxy, registrator, reload, rtt, run, services,
    snapshot, supervise, tags, tls, validate, version, watch,
};
use std::collections::BTreeMap;

/// Groups of commands, for their help.
pub(super) const GROUPS: &[(&str, &str)] = &[
    ("acl", "Manages ACL tokens, policies and roles."),
    (
        "acl auth-method",
        "Manages auth methods, which verify the bearer tokens of logins.",
    ),
    (
        "acl binding-rule",
        "Manages binding rules, which give logins their permissions.",
    ),
    ("acl policy", "Manages policies: named sets of rules."),
    ("acl role", "Manages roles: named sets of policies."),
    (
        "acl templated-policy",
        "Shows the built-in policy templates.",
    ),
    ("acl token", "Manages ACL tokens."),
    (
        "backup",
        "Lists and recovers the states in a continuous backup.",
    ),
    (
        "bench",
        "Measures the throughput and latency of a Consul-compatible cluster.",
    ),
    (
        "catalog",
        "Lists the datacenters, nodes and services in the catalog.",
    ),
    (
        "docker",
        "Helps to run agents in Docker and to set up DNS for containers.",
    ),
    (
        "explain",
        "Explains the state of a service, node, lock, DNS name or the leader.",
    ),
    ("join-token", "Manages the tokens that admit new agents."),
    (
        "kubernetes",
        "Connects a Kubernetes cluster to the catalog.",
    ),
    ("kv", "Reads and writes the key-value store."),
    ("migrate", "Moves a running Consul cluster to Muster."),
    ("node", "Lists and revokes the nodes of the built-in CA."),
    ("operator", "Manages Raft peers, autopilot and upgrades."),
    (
        "operator autopilot",
        "Shows and configures autopilot, which tracks server health.",
    ),
    ("operator raft", "Manages Raft peers and leadership."),
    ("operator upgrade", "Shows and finalizes an upgrade."),
    ("operator usage", "Shows the size of the catalog."),
    ("services", "Registers, deregisters and inspects services."),
    (
        "snapshot",
        "Saves, restores and inspects backups of the cluster state.",
    ),
    (
        "tls",
        "Creates certificates for TLS, and rotates the built-in CA.",
    ),
    ("tls ca", "Creates a certificate authority (CA)."),
    ("tls cert", "Creates certificates signed by the CA."),
];

/// Commands that only Muster itself starts. They work, but help, completion and man pages do not list them.
pub(super) const INTERNAL: [&str; 4] = [
    "docker entrypoint",
    "docker health",
    supervise::guard::NAME,
    supervise::parent_death::NAME,
];

/// Commands that must end all processes of a program, or that set up a Linux host or container.
pub(super) const LINUX_ONLY: [&str; 9] = [
    "docker dns-setup",
    "docker entrypoint",
    "docker health",
    "docker run-line",
    supervise::guard::NAME,
    "lock",
    "migrate host",
    "run",
    supervise::parent_death::NAME,
];

/// All commands except the [`INTERNAL`] ones.
pub(super) fn public_commands() -> impl Iterator<Item = &'static CliCommand> + Clone {
    commands().filter(|command| !INTERNAL.contains(&command.name))
}

/// The name and summary of every public command and group.
pub(super) fn summaries() -> impl Iterator<Item = (&'static str, &'static str)> {
    public_commands()
        .map(|command| (command.name, command.about))
        .chain(GROUPS.iter().copied())
}

/// The commands and groups directly below `prefix`, which is empty or ends in a space.
pub(super) fn children(prefix: &str) -> BTreeMap<&'static str, &'static str> {
    summaries()
        .filter_map(|(name, about)| {
            Some((
                name.strip_prefix(prefix)
                    .filter(|rest| !rest.contains(' '))?,
                about,
            ))
        })
        .collect()
}

/// All commands, in alphabetical order.
pub(super) fn commands() -> impl Iterator<Item = &'static CliCommand> + Clone {
    let tables = [
        COMMANDS,
        super::acl::COMMANDS,
        super::bench::COMMANDS,
        super::explain::COMMANDS,
        super::identity::COMMANDS,
        super::kubernetes::COMMANDS,
        kv::COMMANDS,
        super::backup::COMMANDS,
        super::migrate::COMMANDS,
        operator::COMMANDS,
        services::COMMANDS,
        snapshot::COMMANDS,
        super::top::COMMANDS,
    ];
    let mut all: Vec<&CliCommand> = tables.into_iter().flatten().collect();
    all.sort_by_key(|command| command.name);
    all.into_iter()
}

/// Ungrouped commands, and those of groups without a table of their own.
const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "agent",
        arguments: "",
        about: "Runs a server or client agent. Try it with -dev.",
        example: "-server -bootstrap-expect=3 -data-dir=/var/lib/muster -retry-join=10.0.0.1",
        flags: agent::flags,
        action: Action::Serve,
    },
    CliCommand {
        name: "catalog datacenters",
        arguments: "",
        about: "Lists the known datacenters.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS, IGNORED_SERVER_FLAGS].concat(),
        action: Action::Report(catalog::datacenters),
    },
    CliCommand {
        name: "catalog nodes",
        arguments: "",
        about: "Lists the nodes of a datacenter.",
        example: "-service=web -filter='NodeMeta.zone == a'",
        flags: || [catalog::NODE_FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(catalog::nodes),
    },
    CliCommand {
        name: "catalog services",
        arguments: "",
        about: "Lists the services of a datacenter.",
        example: "-tags -filter='v2 in ServiceTags'",
        flags: || [catalog::SERVICE_FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(catalog::services),
    },
    CliCommand {
        name: "completion",
        arguments: "bash|zsh|fish",
        about: "Prints a shell completion script.",
        example: "bash > muster.bash",
        flags: || [completion::FLAGS].concat(),
        action: Action::Report(completion::run),
    },
    CliCommand {
        name: "debug",
        arguments: "",
        about: "Records an agent's metrics, logs and profiles into an archive.",
        example: "-duration=1m -interval=15s -output=slow-server",
        flags: || [debug::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(debug::run),
    },
    CliCommand {
        name: "docker dns-setup",
        arguments: "",
        about: "Prints dockerd options that let containers resolve services.",
        example: "-bridge=172.17.0.1",
        flags: || [docker::dns_setup::FLAGS].concat(),
        action: Action::Report(docker::dns_setup::run),
    },
    CliCommand {
        name: "docker entrypoint",
        arguments: "-- [COMMAND|FLAGS...]",
        about: "Internal: the entrypoint of Muster's Docker image.",
        example: "-- version",
        flags: || [docker::entrypoint::FLAGS].concat(),
        action: Action::Report(docker::entrypoint::run),
    },
    CliCommand {
        name: "docker health",
        arguments: "",
        about: "Internal: the health check of Muster's Docker image.",
        example: "",
        flags: || [docker::health::FLAGS].concat(),
        action: Action::Report(docker::health::run),
    },
    CliCommand {
        name: "docker run-line",
        arguments: "ADVERTISE[::JOIN[::client]] [DOCKER-ARGUMENT...]",
        about: "Prints a 'docker run' command that starts an agent.",
        example: "-bridge=172.17.0.1 10.0.0.2::10.0.0.1 -d",
        flags: || [docker::run_line::FLAGS].concat(),
        action: Action::Report(docker::run_line::run),
    },
    CliCommand {
        name: "event",
        arguments: "[PAYLOAD]",
        about: "Broadcasts a user event over gossip.",
        example: "-name=deploy -service=web v42",
        flags: || [&event::event_flags(), CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(event::fire),
    },
    CliCommand {
        name: "exec",
        arguments: "COMMAND [ARGUMENT...] | -",
        about: "Runs a command or script on agents that allow remote execution.",
        example: "-service=web uptime",
        flags: || [exec::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(exec::run),
    },
    CliCommand {
        name: "force-leave",
        arguments: "NODE",
        about: "Marks a failed member as left.",
        example: "-prune web-3",
        flags: || [leave::FORCE_FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(leave::force),
    },
    CliCommand {
        name: supervise::guard::NAME,
        arguments: "",
        about: "Internal: supervises a command for 'lock', 'run' and 'watch'.",
        example: "-grace-millis=5000",
        flags: || [supervise::guard::FLAGS].concat(),
        action: Action::Report(supervise::guard::run),
    },
    CliCommand {
        name: "info",
        arguments: "",
        about: "Shows Raft, gossip and runtime statistics.",
        example: "",
        flags: || [&[FORMAT], CLIENT_FLAGS].concat(),
        action: Action::Report(info::run),
    },
    CliCommand {
        name: "join",
        arguments: "ADDRESS...",
        about: "Joins the agent to a cluster through existing members.",
        example: "10.0.0.1 10.0.0.2",
        flags: || [join::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(join::run),
    },
    CliCommand {
        name: "keygen",
        arguments: "",
        about: "Generates a gossip encryption key.",
        example: "",
        flags: Vec::new,
        action: Action::Report(keyring::keygen),
    },
    CliCommand {
        name: "keyring",
        arguments: "[rotate]",
        about: "Lists and rotates the gossip encryption keys.",
        example: "-list",
        flags: || [keyring::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(keyring::run),
    },
    CliCommand {
        name: "leave",
        arguments: "",
        about: "Leaves the cluster gracefully and shuts the agent down.",
        example: "",
        flags: || [CLIENT_FLAGS].concat(),
        action: Action::Report(leave::run),
    },
    CliCommand {
        name: "lock",
        arguments: "PREFIX COMMAND [ARGUMENT...]",
        about: "Runs a command while holding a distributed lock or semaphore.",
        example: "-try=10s locks/backup ./backup.sh",
        flags: || [lock::FLAGS, CLIENT_FLAGS, DATACENTER, &[IGNORED_STALE]].concat(),
        action: Action::Report(lock::run),
    },
    super::acl::LOGIN,
    super::acl::LOGOUT,
    CliCommand {
        name: "maint",
        arguments: "",
        about: "Turns maintenance mode on or off, or lists what is in it.",
        example: "-enable -service=web -reason='new disk'",
        flags: || [maint::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(maint::run),
    },
    CliCommand {
        name: "man",
        arguments: "DIR",
        about: "Writes the man pages of all commands to a directory.",
        example: "man/man1",
        flags: Vec::new,
        action: Action::Report(manual::run),
    },
    CliCommand {
        name: "members",
        arguments: "",
        about: "Lists the cluster's members, with status and release.",
        example: "-filter='Tags.role == consul'",
        flags: || [members::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(members::run),
    },
    CliCommand {
        name: "monitor",
        arguments: "",
        about: "Streams the agent's log.",
        example: "-log-level=debug",
        flags: || [monitor::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(monitor::run),
    },
    CliCommand {
        name: "proxy",
        arguments: "",
        about: "Forwards a local port to the healthy instances of a service.",
        example: "-service=db -listen=5432",
        flags: || [proxy::FLAGS, CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(proxy::run),
    },
    CliCommand {
        name: "query",
        arguments: "NAME [PAYLOAD]",
        about: "Sends a query to all agents over gossip and prints the responses.",
        example: "-timeout=5s load",
        flags: || [&event::query_flags(), CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(event::query),
    },
    CliCommand {
        name: "registrator",
        arguments: "consul://HOST:PORT",
        about: "Registers this host's Docker containers as services.",
        example: "-internal consul://127.0.0.1:8500",
        flags: || [registrator::FLAGS].concat(),
        action: Action::Report(registrator::run),
    },
    CliCommand {
        name: "reload",
        arguments: "",
        about: "Reloads the agent's configuration.",
        example: "",
        flags: || [reload::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(reload::run),
    },
    CliCommand {
        name: "rtt",
        arguments: "NODE [NODE]",
        about: "Estimates the round-trip time between two nodes.",
        example: "web-1 db-1",
        flags: || [rtt::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(rtt::run),
    },
    CliCommand {
        name: "run",
        arguments: "-- COMMAND [ARGUMENT...]",
        about: "Runs a command and registers it as a service until it exits.",
        example: "-service=web -port=8080 -- ./server",
        flags: || [run::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(run::run),
    },
    CliCommand {
        name: supervise::parent_death::NAME,
        arguments: "-- COMMAND [ARGUMENT...]",
        about: "Internal: runs a command that is killed when its 'guard' exits.",
        example: "-parent=4711 -- ./job.sh",
        flags: || [supervise::parent_death::FLAGS].concat(),
        action: Action::Report(supervise::parent_death::run),
    },
    CliCommand {
        name: "tags",
        arguments: "",
        about: "Lists or changes the agent's member tags.",
        example: "-set=zone=a",
        flags: || [tags::FLAGS, CLIENT_FLAGS].concat(),
        action: Action::Report(tags::run),
    },
    CliCommand {
        name: "tls ca create",
        arguments: "",
        about: "Creates a CA certificate and its private key.",
        example: "-days=3650",
        flags: || [tls::CA_FLAGS].concat(),
        action: Action::Report(tls::create_ca),
    },
    CliCommand {
        name: "tls cert create",
        arguments: "",
        about: "Creates a certificate signed by the CA, and its private key.",
        example: "-server -dc=dc1",
        flags: || [tls::CERTIFICATE_FLAGS].concat(),
        action: Action::Report(tls::create_certificate),
    },
    CliCommand {
        name: "validate",
        arguments: "FILE-OR-DIR...",
        about: "Validates configuration files.",
        example: "/etc/muster.d",
        flags: || [validate::FLAGS].concat(),
        action: Action::Report(validate::run),
    },
    CliCommand {
        name: "version",
        arguments: "",
        about: "Shows the release of this binary. 'members' shows each agent's.",
        example: "-format=json",
        flags: || [version::FLAGS].concat(),
        action: Action::Report(version::run),
    },
    CliCommand {
        name: "watch",
        arguments: "[COMMAND...]",
        about: "Runs a command whenever keys, services, checks or nodes change.",
        example: "-type=service -service=web ./reload.sh",
        flags: || [watch::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(watch::run),
    },
];
