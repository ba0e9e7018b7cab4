//! Builds a [`Config`] from the merged settings, and validates the rules that span several keys.

use super::addresses::{self, AgentRole};
use super::changed_keys::MergedSettings;
use super::definition::meta::{MetaOwner, broken_rules};
use super::error::{ConfigError, Problem};
use super::federation::federation;
use super::host::Host;
use super::identity::{self, IdentityMode};
use super::load::DefaultsProfile;
use super::reader::SettingsReader;
use super::registration;
use super::settings::Settings;
use super::{
    Config, DefaultPolicy, Listen, TlsSettings, cluster, containers, dns, gossip, nearest,
    telemetry, tls, tuning,
};
use muster_model::{Datacenter, MemberTags, NodeId, NodeName, RegionAndZone};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Reads the whole configuration.
pub(super) fn config(
    settings: &Settings,
    host: &Host,
    profile: DefaultsProfile,
) -> Result<Config, ConfigError> {
    let is_part =
        profile == DefaultsProfile::Files && settings.text("data_dir").is_none_or(str::is_empty);
    let mut reader = SettingsReader {
        settings,
        host,
        is_part,
        may_run_elsewhere: profile == DefaultsProfile::Files,
        problems: Vec::new(),
        warnings: Vec::new(),
    };
    let config = read(&mut reader, profile).map(|config| identity::complete(&mut reader, config));
    let config = config.inspect(|config| warn_of_open_exec(&mut reader, config));
    let (problems, warnings) = (reader.problems, reader.warnings);
    match config {
        Some(config) if problems.is_empty() => Ok(Config {
            warnings,
            ignored_keys: settings.without_effect(),
            ..config
        }),
        Some(_) | None => Err(ConfigError {
            source: None,
            problems,
        }),
    }
}

fn read(reader: &mut SettingsReader<'_>, profile: DefaultsProfile) -> Option<Config> {
    let role = if reader.switch("server", false) {
        AgentRole::Server
    } else {
        AgentRole::Client
    };
    let (datacenter, node_name, node_id, data_dir) = (
        datacenter(reader),
        node_name(reader),
        node_id(reader),
        data_dir(reader, profile),
    );
    let (bootstrap_expect, mut addresses) = (
        cluster::bootstrap_expect(reader, role, profile),
        addresses::read(reader, role),
    );
    let tagged_addresses = addresses::tagged(reader, &addresses);
    let tls = tls(
        reader,
        role == AgentRole::Server,
        datacenter.as_ref(),
        &mut addresses.listen,
    );
    let (federation, times, defined) = (
        federation(reader, datacenter.as_ref()),
        query_times(reader),
        registration::definitions(reader),
    );
    Some(Config {
        node_name: node_name?,
        node_id,
        member_tags: member_tags(reader),
        node_meta: node_meta(reader),
        locality: locality(reader),
        datacenter: datacenter?,
        data_dir,
        dev: profile == DefaultsProfile::Dev,
        server: role == AgentRole::Server,
        bootstrap_expect,
        is_bootstrap_ordered: profile == DefaultsProfile::Dev || reader.switch("bootstrap", false),
        read_replica: read_replica(reader, role),
        listen: addresses.listen,
        tls,
        identity: identity::identity(reader, role == AgentRole::Server),
        acl: super::acl::acl(reader, federation.primary.is_none()),
        federation,
        advertise_addr: addresses.advertise,
        advertise_addr_wan: addresses.advertise_wan,
        near_networks: near_networks(reader),
        host_name: reader.host.name.clone(),
        tagged_addresses,
        retry_join: cluster::join_addresses(reader, "retry_join"),
        retry_interval: reader.span(
            "retry_interval",
            Duration::from_secs(30),
            Duration::from_millis(10),
        ),
        retry_max: reader.count("retry_max", 0, 0),
        start_join: cluster::join_addresses(reader, "start_join"),
        rejoin_after_leave: reader.switch("rejoin_after_leave", false),
        leave_on_terminate: reader.switch("leave_on_terminate", role == AgentRole::Client),
        skip_leave_on_interrupt: reader
            .switch("skip_leave_on_interrupt", role == AgentRole::Server),
        reconnect_timeout: reconnect_timeout(reader),
        encryption: gossip::encryption(reader),
        gossip_lan: tuning::gossip_lan(reader, profile),
        gossip_wan: tuning::gossip_wan(reader),
        raft: tuning::raft(reader),
        autopilot: tuning::autopilot(reader),
        cache: tuning::cache(reader),
        limits: tuning::limits(reader),
        sessions: tuning::sessions(reader),
        http: tuning::http(reader, profile),
        dns: dns::dns(reader),
        discovery_max_stale: reader.span("discovery_max_stale", Duration::ZERO, Duration::ZERO),
        default_query_time: times.0,
        max_query_time: times.1,
        upgrade_finalize_delay: reader.span(
            "upgrade.finalize_delay",
            Duration::from_hours(24),
            Duration::ZERO,
        ),
        leave_drain_time: reader.span(
            "performance.leave_drain_time",
            Duration::from_secs(5),
            Duration::ZERO,
        ),
        rpc_hold_timeout: reader.span(
            "performance.rpc_hold_timeout",
            Duration::from_secs(7),
            Duration::ZERO,
        ),
        log_level: log_level(reader),
        log_json: reader.switch("log_json", false),
        audit: super::audit::sinks(reader),
        audit_scope: super::audit::scope(reader.settings),
        backup: super::backup::read(reader, role == AgentRole::Server),
        log_outputs: super::log::outputs(reader),
        services: defined.services,
        proxies: super::proxy::proxies(reader),
        watches: reader.settings.watches("watches").to_vec(),
        checks: defined.checks,
        places: defined.places,
        check_tuning: registration::checks(reader),
        docker: containers::docker(reader),
        disable_coordinates: reader.switch("disable_coordinates", false),
        disable_remote_exec: reader.switch("disable_remote_exec", true),
        enable_debug: reader.switch("enable_debug", false),
        telemetry: telemetry::telemetry(reader),
        pid_file: reader
            .settings
            .text("pid_file")
            .filter(|path| !path.is_empty())
            .map(PathBuf::from),
        auto_reload: reader.switch("auto_reload_config", false).then(Vec::new),
        given: MergedSettings(reader.settings.clone()),
        ignored_keys: Vec::new(),
        warnings: Vec::new(),
    })
}

/// The default and maximum wait of a blocking query.
fn query_times(reader: &mut SettingsReader<'_>) -> (Duration, Duration) {
    let longest = reader.span(
        "max_query_time",
        Duration::from_secs(600),
        Duration::from_secs(1),
    );
    (
        reader
            .span(
                "default_query_time",
                Duration::from_secs(300),
                Duration::from_millis(1),
            )
            .min(longest),
        longest,
    )
}

/// TLS; without a certificate nothing listens for HTTPS.
fn tls(
    reader: &mut SettingsReader<'_>,
    server: bool,
    datacenter: Option<&Datacenter>,
    listen: &mut Listen,
) -> TlsSettings {
    let name = server_name(reader, datacenter);
    let tls = tls::tls(reader, server, name);
    if tls.https.identity.is_none()
        && !listen.https.is_empty()
        && identity::mode(reader) == IdentityMode::Files
    {
        reader.warnings.push("ports.https: nothing listens there without cert_file and key_file; HTTP is on ports.http".to_owned());
        listen.https.clear();
    }
    tls
}

/// The DNS name in the certificates of a datacenter's servers.
fn server_name(reader: &SettingsReader<'_>, datacenter: Option<&Datacenter>) -> String {
    let domain = reader
        .settings
        .text("domain")
        .unwrap_or("consul")
        .trim_matches('.')
        .to_ascii_lowercase();
    format!(
        "server.{}.{domain}",
        datacenter.map_or("dc1", Datacenter::as_str)
    )
}

fn warn_of_open_exec(reader: &mut SettingsReader<'_>, config: &Config) {
    if !config.disable_remote_exec
        && (!config.acl.enabled || config.acl.default_policy == DefaultPolicy::Allow)
    {
        let warning = "disable_remote_exec is false and ACLs do not deny by default: anyone who can reach an agent can run programs on this host";
        reader.warnings.push(warning.to_owned());
    }
}

fn read_replica(reader: &mut SettingsReader<'_>, role: AgentRole) -> bool {
    let asked = reader.switch("read_replica", false) || reader.switch("non_voting_server", false);
    if asked && role == AgentRole::Client {
        reader.broken("'read_replica = true' requires 'server = true'");
    }
    asked
}

fn datacenter(reader: &mut SettingsReader<'_>) -> Option<Datacenter> {
    let name = reader
        .settings
        .text("datacenter")
        .unwrap_or("dc1")
        .to_ascii_lowercase();
    refuse_reserved_alt_domain(reader, &name);
    let refused = match Datacenter::parse(&name) {
        Ok(datacenter) => return Some(datacenter),
        Err(_) if name.is_empty() => Problem::Rule("datacenter cannot be empty".to_owned()),
        Err(_) if name.len() > 64 => Problem::value(
            "datacenter",
            format!("{name:?}"),
            "must not be longer than 64 bytes",
        ),
        Err(_) => Problem::Rule(
            "datacenter can only contain lowercase alphanumeric, - or _ characters.".to_owned(),
        ),
    };
    reader.problems.push(refused);
    None
}

fn node_name(reader: &mut SettingsReader<'_>) -> Option<NodeName> {
    let name = reader
        .settings
        .text("node_name")
        .filter(|name| !name.is_empty())
        .unwrap_or(&reader.host.name)
        .trim();
    match NodeName::parse(name) {
        Ok(name) => {
            if !name.is_dns_safe() {
                reader.warnings.push(format!(
                    "node name {name:?} cannot be looked up in DNS by most clients: that takes letters, digits, dashes and underscores, 63 at most between dots",
                    name = name.as_str()
                ));
            }
            Some(name)
        }
        Err(_) if name.is_empty() => {
            reader.broken("node_name cannot be empty");
            None
        }
        Err(error) => {
            reader
                .problems
                .push(Problem::value("node_name", format!("{name:?}"), error.rule));
            None
        }
    }
}

fn node_id(reader: &mut SettingsReader<'_>) -> Option<NodeId> {
    let text = reader
        .settings
        .text("node_id")
        .filter(|text| !text.is_empty())?;
    match NodeId::parse(&text.to_ascii_lowercase()) {
        Ok(id) => Some(id),
        Err(error) => {
            reader
                .problems
                .push(Problem::value("node_id", format!("{text:?}"), error.rule));
            None
        }
    }
}

fn data_dir(reader: &mut SettingsReader<'_>, profile: DefaultsProfile) -> Option<PathBuf> {
    let path = reader
        .settings
        .text("data_dir")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from);
    match profile {
        DefaultsProfile::Production if path.is_none() => reader.broken("data_dir cannot be empty"),
        DefaultsProfile::Files if path.is_none() && reader.settings.is_for_an_agent() => {
            reader.warnings.push(
                "data_dir is not in these files: the agent does not start without it, or -data-dir"
                    .to_owned(),
            );
        }
        DefaultsProfile::Production | DefaultsProfile::Files | DefaultsProfile::Dev => {}
    }
    path
}

fn member_tags(reader: &mut SettingsReader<'_>) -> MemberTags {
    MemberTags::parse(reader.settings.map("member_tags")).unwrap_or_else(|rule| {
        reader.broken(format!("member_tags (-tag) invalid: {rule}"));
        MemberTags::default()
    })
}

/// Consul's rules for metadata of a node.
fn node_meta(reader: &mut SettingsReader<'_>) -> BTreeMap<String, String> {
    let meta = reader.settings.map("node_meta");
    for rule in broken_rules(MetaOwner::Node, &meta) {
        reader.broken(format!("node_meta invalid: {rule}"));
    }
    meta
}

fn locality(reader: &SettingsReader<'_>) -> BTreeMap<String, String> {
    let [region, zone] = ["locality.region", "locality.zone"]
        .map(|key| reader.settings.text(key).unwrap_or_default());
    RegionAndZone { region, zone }.pairs()
}

fn refuse_reserved_alt_domain(reader: &mut SettingsReader<'_>, dc: &str) {
    let first = reader
        .settings
        .text("alt_domain")
        .and_then(|domain| domain.split('.').next())
        .unwrap_or("");
    if !first.is_empty() && ["service", "connect", "node", "query", "addr", dc].contains(&first) {
        reader.broken(format!(
            "alt_domain cannot start with {{service,connect,node,query,addr,{dc}}}"
        ));
    }
}

/// Consul's documentation asks for 8 hours at least; its agent takes less.
fn reconnect_timeout(reader: &mut SettingsReader<'_>) -> Duration {
    let hour = Duration::from_secs(3600);
    let timeout = reader.span("reconnect_timeout", hour * 72, Duration::from_secs(1));
    if timeout < hour * 8 {
        let given = muster_model::duration::format(timeout);
        reader.warnings.push(format!("reconnect_timeout {given} is below 8h0m0s: members that are only cut off for a night are forgotten"));
    }
    timeout
}

fn log_level(reader: &mut SettingsReader<'_>) -> String {
    const LEVELS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];
    let given = reader
        .settings
        .text("log_level")
        .unwrap_or("info")
        .trim()
        .to_ascii_lowercase();
    match given.as_str() {
        "err" => "error".to_owned(),
        "warning" => "warn".to_owned(),
        level if LEVELS.contains(&level) => given,
        level => {
            let hint = nearest(level, LEVELS)
                .map(|known| format!("; did you mean {known}?"))
                .unwrap_or_default();
            reader.problems.push(Problem::value(
                "log_level",
                format!("{level:?}"),
                format!("must be one of trace, debug, info, warn, error{hint}"),
            ));
            "info".to_owned()
        }
    }
}

fn near_networks(reader: &SettingsReader<'_>) -> Vec<crate::Network> {
    let keys = [
        "retry_join",
        "start_join",
        "retry_join_wan",
        "start_join_wan",
    ];
    let entries = keys.into_iter().flat_map(|key| reader.settings.texts(key));
    crate::network::near_networks(reader.host, entries)
}
