//! What an agent does differently from Consul with a given configuration, for `validate`.

use super::flags::Flag;
use super::keys::{self, KeyEffect};
use super::load::Sources;
use super::settings::{SettingValue, Settings};
use super::tree::{ConfigTree, children};
use std::collections::BTreeSet;
use std::fmt;

/// How much a difference matters, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DifferenceImpact {
    /// The agent does not start.
    Refused,
    /// A protection is missing.
    Unprotected,
    /// A feature is missing.
    Lost,
    /// It works in another way.
    Changed,
    /// Nothing is lost.
    Harmless,
}

/// One way in which the agent behaves differently from Consul.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsulDifference {
    /// How much it matters.
    pub impact: DifferenceImpact,
    /// The keys and services that cause it.
    pub causes: Vec<String>,
    /// What happens.
    pub effect: &'static str,
    /// What to do.
    pub advice: &'static str,
}

impl fmt::Display for ConsulDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let impact = format!("{:?}", self.impact).to_ascii_lowercase();
        write!(
            f,
            "[{impact}] {}\n   {}\n   What to do: {}",
            self.causes.join(", "),
            self.effect,
            self.advice
        )
    }
}

use DifferenceImpact::{Changed, Harmless, Lost, Refused, Unprotected};

/// The beginnings of the keys that matter only to a service mesh.
const MESH_KEYS: &str = "connect ports.grpc ports.sidecar ports.expose ports.proxy addresses.grpc tls.grpc limits.grpc xds config_entries \
    enable_central_service_config default_intention_policy performance.grpc performance.enable_xds";

/// Keys without effect by their beginnings, with impact, effect and advice. Other such keys are harmless.
const MISSING: &[(&str, DifferenceImpact, &str, &str)] = &[
    (
        "server_rejoin_age_max",
        Unprotected,
        "A server rejoins its cluster however long it was down.",
        "Delete the data directory of a server that you retire.",
    ),
    (
        "tls.defaults.tls_ecdh_curves tls.https.tls_ecdh_curves tls.internal_rpc.tls_ecdh_curves",
        Unprotected,
        "TLS accepts every built-in curve.",
        "If a rule forbids one, end TLS at a proxy.",
    ),
    (
        "limits.http_max_request_body_size limits.rpc_max_header_bytes",
        Unprotected,
        "Each kind of request has a limit of its own instead.",
        "See docs/reference/limits.md, and lower limits.kv_max_value_size and limits.txn_max_req_len if you must.",
    ),
    (
        "segment partition",
        Unprotected,
        "There are no network segments or admin partitions: all agents share one gossip pool and one catalog.",
        "Run one datacenter for each, and federate them.",
    ),
    (
        "primary_gateways",
        Lost,
        "Datacenters do not federate through mesh gateways.",
        "Let their servers reach each other on ports 8300 and 8302, and set retry_join_wan.",
    ),
    (
        "peering",
        Lost,
        "There is no cluster peering.",
        "If this cluster has peers, federate with retry_join_wan instead.",
    ),
    (
        "snapshot_agent",
        Lost,
        "This block saves no snapshots.",
        "Set backup.dir on the servers, as docs/operate/backup.md describes.",
    ),
    (
        "ui_dir ui_config.dir",
        Lost,
        "A custom web UI is not served.",
        "Set ui_config.enabled for the built-in one, or use a web server.",
    ),
    (
        "ui_config.metrics",
        Lost,
        "The web UI shows no metrics.",
        "Link to your dashboards with ui_config.dashboard_url_templates.",
    ),
    (
        "telemetry.statsite telemetry.circonus",
        Lost,
        "No metrics are sent to statsite or Circonus.",
        "Set telemetry.statsd_address, telemetry.dogstatsd_addr or telemetry.prometheus_retention_time.",
    ),
    (
        "telemetry.enable_host_metrics",
        Lost,
        "There are no metrics of the host.",
        "Collect them with a host exporter, or read /v1/agent/host.",
    ),
    (
        "telemetry.certificate",
        Lost,
        "These settings do not monitor certificates.",
        "Watch the log, which warns 28 days before expiry.",
    ),
    (
        "cloud",
        Lost,
        "The cluster is not linked to HashiCorp Cloud Platform.",
        "Remove the block.",
    ),
    (
        "autopilot.redundancy_zone_tag autopilot.upgrade_version_tag",
        Lost,
        "Autopilot has no redundancy zones and no automated upgrades.",
        "Run one voter in each zone, and upgrade servers one at a time.",
    ),
    (
        "server_name",
        Changed,
        "It does not replace the name that TLS expects.",
        "Issue server certificates for server.DATACENTER.DOMAIN.",
    ),
    (
        "advertise_reconnect_timeout",
        Changed,
        "Others remember this agent as long as any failed member.",
        "Set reconnect_timeout on all agents.",
    ),
    (
        "http_config.read_ http_config.write_timeout http_config.idle_timeout limits.rpc_client_timeout",
        Changed,
        "The agent uses its own timeouts.",
        "Set timeouts in the clients.",
    ),
    (
        "acl.policy_ttl acl.role_ttl acl_policy_ttl acl_role_ttl",
        Changed,
        "Policies and roles are cached with their token.",
        "Set acl.token_ttl.",
    ),
    (
        "auto_config.authorization.static.allow_reuse",
        Harmless,
        "A JWT can be used until it expires.",
        "Nothing.",
    ),
    (
        "raft_boltdb raft_logstore",
        Harmless,
        "The Raft log has its own format, and needs no tuning.",
        "Nothing.",
    ),
];

/// Keys for which false, zero or nothing asks for something.
const ON_WHEN_BLANK: [(&str, &str, &str); 2] = [
    (
        "disable_host_node_id",
        "The node ID is random, not derived from the host.",
        "Set node_id if it must outlive the data directory.",
    ),
    (
        "disable_kv_key_validation",
        "Keys are not validated: any text is a key.",
        "Nothing, unless you rely on the refusal of keys.",
    ),
];

/// A key that has an effect, but another one than in Consul.
struct ChangedKey {
    /// When it applies, in Markdown.
    when: &'static str,
    /// The keys that cause it. Empty if it does not apply.
    causes: fn(&Settings) -> Vec<&'static str>,
    effect: &'static str,
    advice: &'static str,
}

const CHANGED_KEYS: [ChangedKey; 4] = [
    ChangedKey {
        when: "`connect.ca_provider`, `connect.ca_config`",
        causes: other_ca,
        effect: "Agents get certificates from the built-in CA, with a key that it generates.",
        advice: "Set certificate_ttl for their lifetime. For another CA, use cert_file and key_file.",
    },
    ChangedKey {
        when: "`audit` without `include_reads`",
        causes: |settings| {
            Vec::from_iter(super::audit::omits_reads_unasked(settings).then_some("audit"))
        },
        effect: "Reads are off by default: the audit log has only those that are denied, or reveal a token or a gossip key.",
        advice: "Set audit.include_reads to true for all reads, or to false to accept that.",
    },
    ChangedKey {
        when: "`start_join`, `start_join_wan`",
        causes: |settings| with_entry(settings, ["start_join", "start_join_wan"], ""),
        effect: "The agent exits if no entry responds at startup and none is the agent itself. Consul 1.15 and later retry.",
        advice: "Use retry_join and retry_join_wan.",
    },
    ChangedKey {
        when: "`provider=` in `retry_join` or `retry_join_wan`",
        causes: |settings| with_entry(settings, ["retry_join", "retry_join_wan"], "provider="),
        effect: "Cloud auto-join follows each provider's published API, but was tested against mocks only. validate contacts nobody.",
        advice: "Start one agent first, and look for \"discovered agents to join\" in its log.",
    },
];

fn other_ca(settings: &Settings) -> Vec<&'static str> {
    let sets_ca = |block| {
        ["caprovider", "caconfig"]
            .iter()
            .flat_map(|key| children(block, key))
            .any(|value| *value != ConfigTree::Text("consul".into()))
    };

    match settings.at("connect") {
        Some(SettingValue::Open(blocks)) if blocks.iter().any(sets_ca) => {
            vec!["connect.ca_provider", "connect.ca_config"]
        }
        _ => Vec::new(),
    }
}

/// Those of `keys` that have an entry with `part` in it.
fn with_entry(settings: &Settings, keys: [&'static str; 2], part: &str) -> Vec<&'static str> {
    let has_entry = |key: &&str| settings.texts(key).iter().any(|entry| entry.contains(part));
    keys.into_iter().filter(has_entry).collect()
}

/// The differences that `sources` cause, worst first. It skips invalid keys, so it also works for sources that do not
/// load. After a syntax error it returns none, since that file may define anything.
pub fn consul_differences(sources: &Sources) -> Vec<ConsulDifference> {
    let (mut settings, mut mesh_services) = (Settings::default(), Vec::new());
    for source in &sources.files {
        let Ok((tree, _)) = source.tree() else {
            return Vec::new();
        };
        settings.merge(Settings::read_valid(&source.name, &tree).0);
        let tree = ConfigTree::Object(tree);
        mesh_services.extend(
            children(&tree, "service")
                .into_iter()
                .chain(children(&tree, "services"))
                .filter_map(mesh_service),
        );
    }
    let mut ignored: BTreeSet<String> = settings.without_effect().into_iter().collect();
    let mut found = vec![mesh(
        &settings,
        mesh_services,
        take(&mut ignored, MESH_KEYS, |_| true),
    )];
    let mut add = |impact, causes, effect, advice| {
        found.push(ConsulDifference {
            impact,
            causes,
            effect,
            advice,
        })
    };

    for changed in &CHANGED_KEYS {
        let causes = (changed.causes)(&settings).into_iter().map(str::to_owned);
        add(Changed, causes.collect(), changed.effect, changed.advice);
    }
    for (starts, impact, effect, advice) in MISSING {
        add(
            *impact,
            take(&mut ignored, starts, |key| {
                asks_for_something(&settings, key)
            }),
            effect,
            advice,
        );
    }
    for (key, effect, advice) in ON_WHEN_BLANK {
        add(
            Changed,
            take(&mut ignored, key, |key| !asks_for_something(&settings, key)),
            effect,
            advice,
        );
    }
    add(
        Harmless,
        ignored.into_iter().collect(),
        "These have no effect, and with these values none is needed.",
        "Nothing.",
    );
    found.retain(|difference| !difference.causes.is_empty());
    found.sort_by_key(|difference| difference.impact);
    found
}

/// The keys with another effect in Markdown, as [`consul_differences`] reports them.
pub fn changed_key_reference() -> String {
    let mut text = "| keys | difference | what to do |\n|---|---|---|\n".to_owned();
    for changed in &CHANGED_KEYS {
        text += &format!(
            "| {} | {} | {} |\n",
            changed.when, changed.effect, changed.advice
        );
    }
    text
}

/// The keys without effect in Markdown, grouped as [`consul_differences`] groups them.
pub fn ignored_key_reference() -> String {
    let mut ignored: BTreeSet<String> = keys::all()
        .filter(|key| key.effect == KeyEffect::NotYet)
        .map(|key| key.path.to_owned())
        .collect();
    let mesh_keys = take(&mut ignored, MESH_KEYS, |_| true);
    let when_blank = ON_WHEN_BLANK.map(|(key, effect, advice)| (key, Changed, effect, advice));

    let mut text = "| keys | impact | difference | what to do |\n|---|---|---|---|\n".to_owned();
    for (starts, impact, effect, advice) in MISSING.iter().chain(&when_blank) {
        let keys = take(&mut ignored, starts, |_| true);
        let impact = format!("{impact:?}").to_ascii_lowercase();
        let names = Vec::from_iter(keys.iter().map(|key| key_with_flag(key))).join(", ");
        text += &format!("| {names} | {impact} | {effect} | {advice} |\n");
    }

    text += &key_list("These matter only to a service mesh:", mesh_keys);
    text + &key_list("Nothing is lost without these:", ignored)
}

fn key_with_flag(path: &str) -> String {
    match Flag::all().iter().find(|flag| flag.key().path == path) {
        Some(flag) => format!("`{path}` (`-{}`)", flag.name),
        None => format!("`{path}`"),
    }
}

/// A paragraph that lists `keys`, wrapped as the documentation is.
fn key_list(opening: &str, keys: impl IntoIterator<Item = String>) -> String {
    const WIDTH: usize = 120;

    let mut lines = vec![opening.to_owned()];
    for key in keys {
        let item = key_with_flag(&key) + ",";
        match lines.last_mut() {
            Some(line) if line.len() + item.len() < WIDTH => *line += &format!(" {item}"),
            _ => lines.push(item),
        }
    }
    format!("\n{}.\n", lines.join("\n").trim_end_matches(','))
}

/// Removes and returns the `keys` that begin with one of the words of `starts`, and are `chosen`.
fn take(keys: &mut BTreeSet<String>, starts: &str, chosen: impl Fn(&str) -> bool) -> Vec<String> {
    keys.extract_if(.., |key| {
        starts.split(' ').any(|start| key.starts_with(start)) && chosen(key)
    })
    .collect()
}

/// Templates set many keys to a value that turns their feature off.
fn asks_for_something(settings: &Settings, key: &str) -> bool {
    let is_off = |block: &ConfigTree| {
        let says = |key, value: ConfigTree| children(block, key).contains(&&value);
        block.is_blank()
            || says("enabled", ConfigTree::Bool(false))
            || says("mode", ConfigTree::Text("disabled".to_owned()))
    };
    match settings.at(key) {
        _ if key.starts_with("ui_config.")
            && settings.switch("ui_config.enabled") == Some(false)
            && key != "ui_config.dir" =>
        {
            false
        }
        Some(SettingValue::Bool(on)) => *on,
        Some(SettingValue::Text(text)) => !text.is_empty() && text != "default",
        Some(SettingValue::Texts(texts)) => !texts.is_empty(),
        Some(SettingValue::Open(blocks)) => !blocks.iter().all(is_off),
        other => other.is_some(),
    }
}

/// The name of a service that is part of a mesh, and whether it has a sidecar.
fn mesh_service(service: &ConfigTree) -> Option<(String, bool)> {
    let in_connect = |key| {
        children(service, "connect")
            .into_iter()
            .flat_map(move |connect| children(connect, key))
    };
    let has_sidecar = in_connect("sidecarservice").next().is_some();
    let is_member = has_sidecar
        || in_connect("native")
            .chain(children(service, "kind"))
            .any(|value| !value.is_blank());
    let name = children(service, "name")
        .first()
        .map(|name| format!(" {name}"))
        .unwrap_or_default();
    is_member.then(|| (format!("service{name}"), has_sidecar))
}

fn mesh(settings: &Settings, services: Vec<(String, bool)>, keys: Vec<String>) -> ConsulDifference {
    let blocks = |key| {
        if let Some(SettingValue::Open(blocks)) = settings.at(key) {
            blocks.as_slice()
        } else {
            &[]
        }
    };
    let entries = blocks("config_entries")
        .iter()
        .flat_map(|block| children(block, "bootstrap"));
    // Templates write the defaults for all proxies whether or not there are any.
    let is_default = |kind: &ConfigTree| matches!(kind, ConfigTree::Text(kind) if kind == "proxy-defaults" || kind == "mesh");
    let has_entries = !entries
        .flat_map(|entry| children(entry, "kind"))
        .all(is_default);
    let has_gateways = blocks("connect")
        .iter()
        .flat_map(|block| children(block, "enablemeshgatewaywanfederation"))
        .any(|on| !on.is_blank());
    let uses_mesh = !services.is_empty() || has_entries || has_gateways;
    let (impact, effect, advice) = if !uses_mesh && keys.iter().any(|key| key.contains("grpc")) {
        (
            Harmless,
            "There is no gRPC port and no service mesh. The Helm chart's ACL job and catalog sync wait for that port forever, and so do sidecars and consul-dataplane.",
            "Nothing, unless you run those. With the Helm chart, turn off global.acls.manageSystemACLs, syncCatalog and connectInject: see docs/use/integrations.md.",
        )
    } else if !uses_mesh {
        (
            Harmless,
            "You lose nothing: there is no service mesh and no gRPC port, and these files use neither.",
            "Nothing, unless sidecars are registered elsewhere, as by Nomad jobs or Kubernetes pods. Those need Consul.",
        )
    } else {
        (
            if services.iter().any(|(_, has_sidecar)| *has_sidecar) {
                Refused
            } else {
                Unprotected
            },
            "You lose the service mesh: there are no sidecars, gateways, intentions or mTLS between services.",
            "Keep Consul for these services. Or remove their mesh settings, and connect them through DNS or 'muster proxy' with their own TLS.",
        )
    };
    ConsulDifference {
        impact,
        causes: services
            .into_iter()
            .map(|(name, _)| name)
            .chain(keys)
            .collect(),
        effect,
        advice,
    }
}

#[cfg(test)]
mod tests {
    use super::DifferenceImpact::{self, Changed, Harmless, Lost, Refused, Unprotected};
    use super::{MESH_KEYS, MISSING, consul_differences};
    use crate::keys::{self, KeyEffect};
    use crate::{ConfigSource, SourceFormat, Sources};

    fn check(text: &str, expected: &[(DifferenceImpact, &str)]) {
        let files = vec![ConfigSource {
            name: "a.hcl".to_owned(),
            format: SourceFormat::Hcl,
            text: text.to_owned(),
        }];
        let found = consul_differences(&Sources {
            files,
            ..Sources::default()
        });
        let found: Vec<_> = found
            .iter()
            .map(|difference| (difference.impact, difference.causes.join(" ")))
            .collect();
        assert_eq!(
            found,
            expected
                .iter()
                .map(|(impact, causes)| (*impact, (*causes).to_owned()))
                .collect::<Vec<_>>(),
            "{text}"
        );
    }

    #[test]
    fn the_mesh_is_lost_only_if_something_uses_it() {
        check("server = true service { name = \"web\" connect {} }", &[]);
        check(
            "connect { enabled = true } ports { grpc = 8502 }",
            &[(Harmless, "connect ports.grpc")],
        );
        check(
            "config_entries { bootstrap = [{ kind = \"proxy-defaults\" }] }",
            &[(Harmless, "config_entries")],
        );
        check(
            "config_entries { bootstrap { Kind = \"service-intentions\" } }",
            &[(Unprotected, "config_entries")],
        );
        check(
            "services = [{ name = \"gw\" kind = \"mesh-gateway\" }]",
            &[(Unprotected, "service \"gw\"")],
        );
        check(
            "connect { enabled = true } service { name = \"web\" connect { sidecar_service {} } }",
            &[(Refused, "service \"web\" connect")],
        );
        check(
            r#"{"service": {"Name": "web", "Connect": [{"SidecarService": {}}]}}"#,
            &[(Refused, "service \"web\"")],
        );
    }

    #[test]
    fn the_worst_comes_first_and_a_feature_that_is_off_is_harmless() {
        check(
            r#"disable_update_check = true start_join = ["a"] ui_dir = "a" segment = "a" auto_encrypt { tls = true } bogus = 1"#,
            &[
                (Unprotected, "segment"),
                (Lost, "ui_dir"),
                (Changed, "start_join"),
                (Harmless, "disable_update_check"),
            ],
        );
        check(
            r#"ui_dir = "" partition = "default" peering { enabled = false } limits { request_limits { mode = "disabled" read_rate = -1 } }"#,
            &[(Harmless, "partition peering ui_dir")],
        );
    }

    #[test]
    fn every_row_is_about_keys_without_effect() {
        for start in MISSING
            .iter()
            .map(|row| row.0)
            .chain([MESH_KEYS])
            .flat_map(|starts| starts.split(' '))
        {
            assert!(
                keys::all()
                    .any(|key| key.effect == KeyEffect::NotYet && key.path.starts_with(start)),
                "{start}"
            );
        }
    }
}
