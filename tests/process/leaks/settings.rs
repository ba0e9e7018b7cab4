//! Configurations and environments with a secret wherever one can be.

use super::marks::{HARMLESS, Search, secret, secret_jwt};
use super::peers::Peers;
use crate::process::Site;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_config::definition::field_reference;
use muster_config::{Secrecy, key_secrecy};
use serde_json::{Value, json};
use std::fs;

/// The fields of services, checks and watches that hold no secret. A secret is planted in every other.
const PUBLIC_FIELDS: &str = "id name tags port address socket_path tagged_addresses meta weights enable_tag_override \
    kind proxy connect locality ports namespace partition service_id notes status interval timeout \
    success_before_passing failures_before_warning failures_before_critical deregister_critical_service_after \
    grants_tag output_max_size proxy_http proxy_grpc ttl docker_container_id shell method disable_redirects http_body \
    http_status tcp tcp_use_tls udp grpc grpc_use_tls h2ping h2ping_use_tls tls_server_name tls_skip_verify alias_node \
    alias_service os_service dns smtp user database query tls role type key prefix service tag passingonly state \
    filter handler_type datacenter stale initial passing warning default region zone native sidecar_service from helo";

/// The variables that hold a secret and that an agent reads or passes on. They are set to one.
const SECRET_VARIABLES: &str = "CONSUL_HTTP_TOKEN CONSUL_HTTP_AUTH AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY \
    AWS_SESSION_TOKEN AWS_ACCESS_KEY AWS_SECRET_KEY AWS_CONTAINER_AUTHORIZATION_TOKEN ARM_CLIENT_SECRET \
    AZURE_CLIENT_SECRET IDENTITY_HEADER DIGITALOCEAN_TOKEN DIGITALOCEAN_ACCESS_TOKEN HCLOUD_TOKEN LINODE_TOKEN \
    MUSTER_LOCK_TOKEN CONSUL_GOSSIP_ENCRYPTION_KEY CONSUL_INTRO_TOKEN";

/// The variables whose names only look like those: they name files, or belong to one that is listed.
const PUBLIC_VARIABLES: &str = "CONSUL_CLIENT_KEY CONSUL_TLSKEY MUSTER_LOCK_KEY CLIENT_SECRET";

/// The secrets of the tokens that must exist.
pub(super) struct Tokens {
    pub(super) management: String,
    /// For the agents' own writes.
    pub(super) writer: String,
    /// For DNS, and for requests without a token.
    pub(super) default: String,
}

/// What the server and the client agent of the main cluster have in common.
pub(super) fn shared(site: &Site, host: u8, tokens: &Tokens, gossip_key: &str) -> Value {
    let audit = site.folder.join(format!("audit{host}/audit.json"));
    json!({
        "encrypt": gossip_key, "enable_debug": true, "enable_script_checks": true, "check_update_interval": "0s",
        "ui_config": {"enabled": true}, "node_meta": {"note": HARMLESS}, "telemetry": {"metrics_prefix": HARMLESS},
        "audit": {"enabled": true, "include_reads": true, "sink": {"file": {"path": audit}}},
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {
            "agent": tokens.writer, "config_file_service_registration": tokens.writer,
            "default": tokens.default, "dns": tokens.default,
            "agent_recovery": secret("agent_recovery"), "replication": secret("replication"),
        }},
    })
}

pub(super) fn gossip_key() -> String {
    STANDARD.encode(&secret("encrypt")[..32])
}

pub(super) fn server(site: &Site, peers: &Peers, tokens: &Tokens) -> Value {
    json!({
        "server": true, "bootstrap_expect": 1,
        "acl": {"tokens": {"initial_management": tokens.management}},
        "retry_join_wan": [digital_ocean(peers, "retry_join_wan")],
        "backup": {
            "dir": site.folder.join("backup"), "log_interval": "1s",
            "ship_command": format!("PASSWORD={} false", secret("ship_command")),
        },
    })
}

pub(super) fn client(site: &Site, peers: &Peers, tokens: &Tokens) -> Value {
    let token = &tokens.writer;
    let service = |name: &str| {
        let check = http_check(&peers.url("a service's check"));
        json!({"name": name, "port": 80, "token": token, "meta": {"note": HARMLESS}, "check": check, "checks": [check]})
    };
    let mut checks = checks(peers);
    for (number, check) in checks.iter_mut().enumerate() {
        check["name"] = format!("file{number}").into();
        check["token"] = token.as_str().into();
    }

    json!({
        "retry_join": [site.address(1)],
        "service": service("web"), "services": [service("web2")],
        "check": checks.remove(0), "checks": checks,
        "proxy": [{"listen": format!("{}:9000", site.address(2)), "service": "web", "token": secret("proxy")}],
        "docker": {"enabled": true, "socket": peers.engine, "token": token},
        "watches": [
            {"type": "nodes", "token": secret("an unknown token of a watch"), "args": ["true"]},
            {"type": "nodes", "token": token, "args": ["false", secret("a watch's args")]},
            {"type": "nodes", "token": token, "args": ["/no/such/program", secret("a watch's args")]},
            {"type": "nodes", "token": token, "handler": format!("KEY={} false", secret("a watch's handler"))},
            {"type": "nodes", "token": token, "handler_type": "http", "http_handler_config": {
                "path": peers.url("a watch's path"), "header": {"X-Key": [secret("a watch's header")]},
            }},
        ],
    })
}

fn http_check(url: &str) -> Value {
    json!({
        "http": url, "method": "POST", "interval": "1s",
        "header": {"X-Key": [secret("a check's header")]}, "body": secret("a check's body"),
    })
}

/// Checks without names, of which none passes. Files and requests take the same fields.
pub(super) fn checks(peers: &Peers) -> Vec<Value> {
    let closing = &peers.closing;
    let url = |form: &str| form.replace("PEER", closing).replace("KEY", &secret(form));
    let database =
        || json!({"address": closing, "user": "app", "password": secret("a database's password")});
    let branch = || json!({"http": peers.url("a branch")});

    let mut bad_header = http_check(&peers.url("a check's URL"));
    bad_header["header"]["X-Key"][0] = format!("{}\n", secret("an invalid header")).into();
    let mut checks = vec![
        http_check(&peers.url("a check's URL")),
        bad_header,
        http_check(&url("http://KEY@PEER/up?KEY")),
        http_check(&url("https://app:KEY@PEER/up#KEY")),
        http_check(&url("ftp://app:KEY@PEER/")),
        http_check(&url("http://app:KEY@PEER0000/?key=KEY")),
        json!({"args": ["sh", "-c", "echo failed; exit 2", secret("a check's args")]}),
        json!({"args": ["/no/such/program", secret("a check's args")]}),
        json!({"args": ["probe", secret("a container check's args")], "docker_container_id": "c0"}),
        json!({"postgres": database()}),
        json!({"mysql": database()}),
        json!({"redis": database()}),
        json!({"all": [branch(), branch()]}),
        json!({"any": [branch(), branch()]}),
    ];
    for check in &mut checks {
        check["interval"] = "1s".into();
    }
    checks
}

/// For an agent that joins nobody: the legacy and the ignored keys, and every provider.
pub(super) fn loner(site: &Site, peers: &Peers) -> Value {
    let file = |name: &str, text: String| {
        let path = site.folder.join(name);
        fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    let google = json!({
        "type": "authorized_user", "client_id": "a",
        "client_secret": secret("credentials_file"), "refresh_token": secret("credentials_file"),
    });
    let google = file("google.json", google.to_string());
    let (url, all) = (&peers.refusing.url, peers.endpoints());
    let kubeconfig = format!(
        "current-context: x\ncontexts:\n- name: x\n  context: {{cluster: c, user: u}}\n\
         clusters:\n- name: c\n  cluster: {{server: {url:?}}}\nusers:\n- name: u\n  user: {{token: {}}}\n",
        secret("kubeconfig")
    );
    let kubeconfig = file("kubeconfig", kubeconfig);

    let aws = format!("provider=aws region=r tag_key=k tag_value=v {all}");
    let azure = format!(
        "provider=azure tag_name=k tag_value=v tenant_id=t client_id=c subscription_id=s {all}"
    );
    let joins = [
        format!("{aws} access_key_id=KEY secret_access_key=KEY session_token=KEY"),
        aws,
        format!("{azure} secret_access_key=KEY"),
        azure,
        format!("provider=gce project_name=p tag_value=v credentials_file={google} {all}"),
        format!("provider=k8s kubeconfig={kubeconfig} endpoint={url}"),
        format!("provider=digitalocean tag_name=t endpoint={url}"),
        format!("provider=hcloud label_selector=a=b endpoint={url}"),
        format!("provider=linode tag_name=t endpoint={url}"),
        format!(
            "provider=linode tag_name=t api_token=KEY endpoint=https://{}",
            peers.closing
        ),
        digital_ocean(peers, "retry_join"),
        "exec=PASSWORD=KEY false".to_owned(),
        "exec=false KEY".to_owned(),
    ];

    let block = |place| json!({"token": secret(place)});
    json!({
        "retry_join": joins.map(|entry| entry.replace("KEY", &secret(&entry))),
        "acl_token": secret("acl_token"), "acl_agent_token": secret("acl_agent_token"),
        "acl_master_token": secret("acl_master_token"), "acl_replication_token": secret("acl_replication_token"),
        "acl_agent_master_token": secret("acl_agent_master_token"),
        "acl": {"tokens": {
            "master": secret("master"), "agent_master": secret("agent_master"),
            "managed_service_provider": [block("managed_service_provider")],
        }},
        "cloud": block("cloud"), "connect": {"ca_config": block("connect")},
        "config_entries": {"bootstrap": [block("config_entries")]}, "snapshot_agent": block("snapshot_agent"),
        "ui_config": {
            "metrics_proxy": {"base_url": peers.url("metrics_proxy")},
            "metrics_provider_options_json": block("metrics_provider_options_json").to_string(),
        },
        "telemetry": {
            "circonus_api_token": secret("circonus_api_token"), "circonus_api_url": peers.url("circonus_api_url"),
            "circonus_submission_url": peers.url("circonus_submission_url"),
        },
    })
}

fn digital_ocean(peers: &Peers, place: &str) -> String {
    let (token, url) = (secret(place), &peers.refusing.url);
    format!("provider=digitalocean tag_name=t api_token={token} endpoint={url}")
}

/// The server of a secure cluster, whose `auto_config` gets its keys from the URL in `key`.
pub(super) fn founder(peers: &Peers, key: &str) -> Value {
    json!({
        "server": true, "bootstrap_expect": 1, "bootstrap_secret": secret("bootstrap_secret"),
        "auto_config": {"authorization": {"enabled": true, "static": {
            key: peers.url_with_query(key), "claim_mappings": {"sub": "name"},
            "claim_assertions": ["value.name == \"${node}\""],
        }}},
    })
}

/// A client agent that asks the founder on `host` for its configuration.
pub(super) fn applicant(site: &Site, peers: &Peers, host: u8) -> Value {
    json!({
        "ca_file": site.folder.join(format!("n{host}/identity/ca.pem")),
        "auto_config": {
            "enabled": true, "intro_token": secret_jwt("intro_token"),
            "server_addresses": [site.address(host), digital_ocean(peers, "server_addresses")],
        },
    })
}

pub(super) fn variables(peers: &Peers) -> Vec<(&'static str, String)> {
    let value = |name| match name {
        "CONSUL_INTRO_TOKEN" => secret_jwt(name),
        _ => secret(name),
    };
    let names = SECRET_VARIABLES.split_whitespace();
    let mut variables = Vec::from_iter(names.map(|name| (name, value(name))));

    let proxy = format!("://app:{}@", secret("HTTPS_PROXY"));
    let proxy = peers.refusing.url.replacen("://", &proxy, 1);
    variables.extend(["HTTPS_PROXY", "https_proxy"].map(|name| (name, proxy.clone())));
    variables.extend(["NO_PROXY", "no_proxy"].map(|name| (name, String::new())));
    variables
}

/// The keys, fields and variables that may hold a secret, and have none in `configs` or in [`variables`].
pub(super) fn unplanted(configs: &[Value], search: &Search) -> Vec<String> {
    let has_secret = |object: &Value, path: &str| {
        let pointer = format!("/{}", path.replace('.', "/"));
        object.pointer(&pointer).is_some_and(|it| search.is_in(it))
    };
    let is_listed = |list: &str, name: &str| list.split_whitespace().any(|it| it == name);
    let mut missing = Vec::new();

    for (key, secrecy) in key_secrecy() {
        if secrecy != Secrecy::Public && !configs.iter().any(|it| has_secret(it, key)) {
            missing.push(format!("the key {key}"));
        }
    }

    let [services, checks, probes, watches] = field_reference();
    for (table, keys) in [
        (services, "services"),
        (checks + &probes, "checks"),
        (watches, "watches"),
    ] {
        let lists = configs.iter().filter_map(|config| config[keys].as_array());
        let blocks = Vec::from_iter(lists.flatten());
        for field in table.lines().filter_map(|row| row.split('`').nth(1)) {
            let name = field.rsplit('.').next().unwrap_or(field);
            if !is_listed(PUBLIC_FIELDS, name) && !blocks.iter().any(|it| has_secret(it, field)) {
                missing.push(format!("the field {field} of {keys}"));
            }
        }
    }

    let page = include_str!("../../../docs/reference/environment.md");
    for name in page.split('`').skip(1).step_by(2) {
        let endings = ["TOKEN", "SECRET", "KEY", "PASSWORD", "AUTH", "HEADER"];
        if endings.iter().any(|ending| name.ends_with(ending))
            && !is_listed(SECRET_VARIABLES, name)
            && !is_listed(PUBLIC_VARIABLES, name)
        {
            missing.push(format!("the variable {name}"));
        }
    }
    missing
}

/// Copies of `document` with one mistake each, at a value that holds a secret.
pub(super) fn mistakes(document: &Value, search: &Search) -> Vec<Value> {
    let mut wrong = Vec::new();
    let mut vary = |value: &Value, put: &dyn Fn(Value) -> Value| {
        if !search.is_in(value) {
            return;
        }
        let text = match value {
            Value::String(text) => format!("{{{{ {text}"),
            other => first_secret(other, search).unwrap_or_default().to_owned(),
        };
        let own = [json!([{"x": value}, value]), text.into()];
        wrong.extend(own.into_iter().chain(mistakes(value, search)).map(put));
    };

    match document {
        // The other items would only repeat their own mistakes.
        Value::Array(items) => items.iter().for_each(|it| vary(it, &|it| json!([it]))),
        Value::Object(fields) => {
            for (name, value) in fields {
                vary(value, &|value| {
                    let mut copy = document.clone();
                    copy[name] = value;
                    copy
                });
            }
        }
        _ => {}
    }
    wrong
}

fn first_secret<'a>(value: &'a Value, search: &Search) -> Option<&'a str> {
    match value {
        Value::Array(items) => items.iter().find_map(|it| first_secret(it, search)),
        Value::Object(fields) => fields.values().find_map(|it| first_secret(it, search)),
        other => other.as_str().filter(|_| search.is_in(other)),
    }
}
