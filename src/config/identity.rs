//! How an agent gets its certificate and secrets without files: `auto_encrypt`, `auto_config` and `secure`.

use super::error::Problem;
use super::reader::SettingsReader;
use super::settings::SettingValue;
use super::{AclSettings, Config, ConfigTree, DefaultPolicy, DownPolicy, cluster};
use muster_model::{BootstrapSecret, JoinToken, Secret, duration};
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const MAX_SANS: usize = 64;

/// Where an agent's certificate comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityMode {
    /// From `cert_file`, if it has one.
    Files,
    /// `auto_encrypt.tls`: from a server, for an ACL token with `node:write`.
    AutoEncrypt,
    /// `auto_config.enabled`: from a server, for a JWT, together with the gossip key and an agent token.
    AutoConfig,
    /// `secure`: the same for a join token. The first server creates the CA.
    Secure,
}

/// The settings of the built-in CA and of its clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentitySettings {
    /// Where this agent's certificate comes from.
    pub mode: IdentityMode,
    /// `join_token`.
    pub join_token: Option<JoinToken>,
    /// Further DNS names for its certificate.
    pub dns_sans: Vec<String>,
    /// Further addresses for its certificate.
    pub ip_sans: Vec<IpAddr>,
    /// `auto_config.intro_token`.
    pub intro_token: Option<Secret>,
    /// `auto_config.intro_token_file`.
    pub intro_token_file: Option<PathBuf>,
    /// `auto_config.server_addresses`, as entries like those of `retry_join`.
    pub server_addresses: Vec<String>,
    /// `ports.server`, the default port of those addresses.
    pub server_port: u16,
    /// `auto_encrypt.allow_tls`.
    pub allows_auto_encrypt: bool,
    /// `auto_config.authorization`, if it is enabled.
    pub authorizer: Option<IntroAuthorizer>,
    /// Whether a leader creates the CA. With `connect.enabled` alone it only serves the roots.
    pub creates_ca: bool,
    /// `certificate_ttl`.
    pub certificate_ttl: Duration,
    /// The ID of the root that the agent uses. The agent sets it, no key does.
    pub root_in_use: Option<String>,
    /// `bootstrap_secret`.
    pub bootstrap_secret: Option<BootstrapSecret>,
    /// `client_identity_ttl`; `None` if identities never expire.
    pub client_identity_ttl: Option<Duration>,
    /// The ACL settings of the files, once the agent has added what the servers sent. No key sets it.
    pub local_acl: Option<Box<AclSettings>>,
}

/// How a server verifies the JWTs of `auto_config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntroAuthorizer {
    /// The settings, as the `Config` of a `jwt` auth method.
    pub method: serde_json::Value,
    /// Selectors that must all hold, with `${node}` for the node's name.
    pub claim_assertions: Vec<String>,
}

pub(super) fn mode(reader: &SettingsReader<'_>) -> IdentityMode {
    match () {
        () if reader.switch("secure", false) => IdentityMode::Secure,
        () if reader.switch("auto_config.enabled", false) => IdentityMode::AutoConfig,
        () if reader.switch("auto_encrypt.tls", false) => IdentityMode::AutoEncrypt,
        () if given(reader, "join_token").is_some() => IdentityMode::Secure,
        () if given(reader, "bootstrap_secret").is_some() => IdentityMode::Secure,
        () => IdentityMode::Files,
    }
}

/// Whether a server with these settings issues certificates.
pub(super) fn issues(reader: &SettingsReader<'_>) -> bool {
    mode(reader) == IdentityMode::Secure || SERVER_KEYS.iter().any(|key| reader.switch(key, false))
}

const SERVER_KEYS: [&str; 2] = [
    "auto_encrypt.allow_tls",
    "auto_config.authorization.enabled",
];
const CLIENT_KEYS: [&str; 2] = ["auto_encrypt.tls", "auto_config.enabled"];

fn given<'a>(reader: &SettingsReader<'a>, key: &str) -> Option<&'a str> {
    reader
        .settings
        .text(key)
        .filter(|text| !text.trim().is_empty())
}

pub(super) fn identity(reader: &mut SettingsReader<'_>, server: bool) -> IdentitySettings {
    let (others, role) = if server {
        (CLIENT_KEYS, "client")
    } else {
        (SERVER_KEYS, "server")
    };
    if let Some(key) = others.iter().find(|key| reader.switch(key, false)) {
        reader.broken(format!("{key} can only be used on a {role}."));
    }
    let modes: Vec<&str> = CLIENT_KEYS
        .into_iter()
        .chain(["secure"])
        .filter(|key| reader.switch(key, false))
        .collect();
    if modes.len() > 1 {
        reader.broken(format!(
            "{} each get a certificate: set only one",
            modes.join(" and ")
        ));
    }

    // An unset variable of a template must not found an open cluster.
    let secret = reader.settings.text("bootstrap_secret");
    if secret.is_some_and(|text| text.trim().is_empty()) && mode(reader) == IdentityMode::Files {
        reader.broken("bootstrap_secret is empty, so the cluster would be open: set it to the output of 'muster keygen', or remove it".to_owned());
    }

    let join_token = given(reader, "join_token")
        .map(JoinToken::parse)
        .transpose();
    let mut ip_sans = Vec::new();
    for key in ["auto_encrypt.ip_san", "auto_config.ip_sans"] {
        for text in reader.settings.texts(key) {
            for word in reader.expanded(key, text).split_whitespace() {
                match word.parse::<IpAddr>() {
                    Ok(ip) => ip_sans.push(ip),
                    Err(_) => reader.warnings.push(format!(
                        "{key} {word:?} is not an IP address: it is left out of the certificate"
                    )),
                }
            }
        }
    }
    let is_mesh_on = |block: &ConfigTree| matches!(block, ConfigTree::Object(keys) if keys.get("enabled") == Some(&ConfigTree::Bool(true)));
    let bootstrap_secret = given(reader, "bootstrap_secret")
        .map(BootstrapSecret::parse)
        .transpose()
        .map_err(|rule| Problem::Rule(format!("bootstrap_secret {rule}")));
    let client_identity_ttl = reader.settings.span("client_identity_ttl");

    IdentitySettings {
        mode: mode(reader),
        join_token: reader.or(
            join_token.map_err(|rule| Problem::Rule(format!("join_token (-join-token) {rule}"))),
            None,
        ),
        dns_sans: ["auto_encrypt.dns_san", "auto_config.dns_sans"]
            .map(|key| reader.settings.texts(key))
            .concat(),
        ip_sans,
        intro_token: given(reader, "auto_config.intro_token").map(|text| Secret::new(text.trim())),
        intro_token_file: given(reader, "auto_config.intro_token_file").map(PathBuf::from),
        server_addresses: cluster::join_addresses(reader, "auto_config.server_addresses"),
        server_port: reader
            .settings
            .int("ports.server")
            .and_then(|port| port.try_into().ok())
            .unwrap_or(8300),
        allows_auto_encrypt: reader.switch("auto_encrypt.allow_tls", false),
        authorizer: reader
            .switch("auto_config.authorization.enabled", false)
            .then(|| authorizer(reader)),
        creates_ca: issues(reader)
            || matches!(reader.settings.at("connect"), Some(SettingValue::Open(blocks)) if blocks.iter().any(is_mesh_on)),
        certificate_ttl: reader.span_within(
            "certificate_ttl",
            HOUR * 72,
            Duration::from_secs(10),
            HOUR * 24 * 365,
        ),
        root_in_use: None,
        bootstrap_secret: reader.or(bootstrap_secret, None),
        client_identity_ttl: client_identity_ttl.filter(|ttl| !ttl.is_zero()),
        local_acl: None,
    }
}

fn authorizer(reader: &SettingsReader<'_>) -> IntroAuthorizer {
    let (settings, key) = (reader.settings, |name: &str| {
        format!("auto_config.authorization.static.{name}")
    });
    let (text, texts) = (
        |name| settings.text(&key(name)).unwrap_or_default(),
        |name| settings.texts(&key(name)),
    );
    let span = |name| duration::format(settings.span(&key(name)).unwrap_or_default());
    let method = json!({
        "JWTValidationPubKeys": texts("jwt_validation_pub_keys"),
        "JWKSURL": text("jwks_url"),
        "JWKSCACert": text("jwks_ca_cert"),
        "OIDCDiscoveryURL": text("oidc_discovery_url"),
        "OIDCDiscoveryCACert": text("oidc_discovery_ca_cert"),
        "JWTSupportedAlgs": texts("jwt_supported_algs"),
        "BoundIssuer": text("bound_issuer"),
        "BoundAudiences": texts("bound_audiences"),
        "ClaimMappings": settings.map(&key("claim_mappings")),
        "ListClaimMappings": settings.map(&key("list_claim_mappings")),
        "ExpirationLeeway": span("expiration_leeway"),
        "NotBeforeLeeway": span("not_before_leeway"),
        "ClockSkewLeeway": span("clock_skew_leeway"),
    });
    IntroAuthorizer {
        method,
        claim_assertions: texts("claim_assertions").to_vec(),
    }
}

/// Validates the further names of a certificate. `server_name` is that of the servers, which no client's may match in
/// any datacenter.
pub fn check_sans(
    dns_sans: &[String],
    ip_sans: &[IpAddr],
    server_name: &str,
) -> Result<(), String> {
    if dns_sans.len() + ip_sans.len() > MAX_SANS {
        return Err(format!(
            "dns_san and ip_san have {} entries, and the limit is {MAX_SANS}",
            dns_sans.len() + ip_sans.len()
        ));
    }
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    for name in dns_sans {
        if name.len() > 253
            || !name
                .strip_prefix("*.")
                .unwrap_or(name)
                .split('.')
                .all(is_label)
        {
            return Err(format!(
                "dns_san {name:?} must be a DNS name, such as web.example.com"
            ));
        }
        let lower = name.to_ascii_lowercase();
        let [first, datacenter, domain] = lower.splitn(3, '.').collect::<Vec<_>>()[..] else {
            continue;
        };
        // `*.service.consul` is common, and no server's name unless the datacenter is called `service`.
        let is_lookup = ["service", "node", "query"].contains(&datacenter)
            && server_name.split('.').nth(1) != Some(datacenter);
        if ["server", "*"].contains(&first)
            && !is_lookup
            && server_name.splitn(3, '.').nth(2) == Some(domain)
        {
            return Err(format!(
                "dns_san {name:?} matches the name of servers, which no other certificate may have"
            ));
        }
    }
    Ok(())
}

/// Validates the rules that involve other keys, and closes a `secure` agent.
pub(super) fn complete(reader: &mut SettingsReader<'_>, mut config: Config) -> Config {
    let identity = &config.identity;
    if let Some(rule) = check_sans(
        &identity.dns_sans,
        &identity.ip_sans,
        &config.tls.server_name,
    )
    .err()
    .filter(|_| identity.mode != IdentityMode::Files)
    {
        reader.broken(rule);
    }
    if let Some(ttl) = identity.client_identity_ttl
        && ttl < identity.certificate_ttl
    {
        let rule = format!(
            "must be at least certificate_ttl, {}, because an agent shows that it is present by its renewals",
            duration::format(identity.certificate_ttl)
        );
        let problem = Problem::value("client_identity_ttl", duration::format(ttl), rule);
        reader.problems.push(problem);
    }
    if identity.bootstrap_secret.is_some() && !reader.is_part {
        check_founder(reader, &config);
    }

    match identity.mode {
        IdentityMode::Secure => close(reader, &mut config),
        IdentityMode::AutoConfig if identity.server_addresses.is_empty() && !reader.is_part => {
            reader.broken("auto_config.enabled is set without auto_config.server_addresses");
        }
        IdentityMode::Files
            if config.tls.accepts_enrollment && config.tls.rpc.identity.is_none() =>
        {
            reader
                .warnings
                .push("auto_encrypt, auto_config: this server issues no certificates until it has cert_file and key_file".to_owned());
        }
        IdentityMode::Files | IdentityMode::AutoEncrypt | IdentityMode::AutoConfig => {}
    }
    config
}

fn check_founder(reader: &mut SettingsReader<'_>, config: &Config) {
    let has_peers = !config.retry_join.is_empty() || !config.start_join.is_empty();

    if !config.server {
        reader.broken("bootstrap_secret is only for servers: give a client agent a join_token");
    } else if config.identity.join_token.is_some() {
        // A later server may share the founders' file.
    } else if config.bootstrap_expect == 0 {
        reader.broken("bootstrap_secret needs bootstrap_expect, the number of servers");
    } else if !config.start_join.is_empty() {
        reader.broken(
            "bootstrap_secret cannot be combined with start_join (-join), which fails until the servers share a gossip key: use retry_join",
        );
    } else if config.bootstrap_expect > 1 && !has_peers {
        reader.broken("bootstrap_secret needs retry_join with the servers' addresses");
    }
}

fn close(reader: &mut SettingsReader<'_>, config: &mut Config) {
    let settings = reader.settings;
    let is_off = |keys: &str| {
        keys.split(' ')
            .any(|key| settings.switch(key) == Some(false))
    };
    let is_exposed = |address: &SocketAddr| !address.ip().is_loopback();
    let federation = &config.federation;
    for (conflicts, what) in [
        (
            is_off("secure"),
            "secure = false, which a join token or a bootstrap secret contradicts",
        ),
        (is_off("acl.enabled"), "acl.enabled = false"),
        (
            ["acl.default_policy", "acl_default_policy"]
                .iter()
                .any(|key| settings.text(key) == Some("allow")),
            "acl.default_policy = \"allow\"",
        ),
        (
            config.acl.down_policy == DownPolicy::Allow,
            "acl.down_policy = \"allow\"",
        ),
        (
            config.encryption.key.is_some(),
            "encrypt: the first server generates the gossip key",
        ),
        (
            is_off("encrypt_verify_incoming encrypt_verify_outgoing"),
            "encrypt_verify_incoming or encrypt_verify_outgoing = false",
        ),
        (!config.encryption.keyring_file, "disable_keyring_file"),
        (
            is_off("verify_incoming_rpc tls.internal_rpc.verify_incoming"),
            "verify_incoming = false for RPC",
        ),
        (
            is_off("verify_outgoing tls.defaults.verify_outgoing tls.internal_rpc.verify_outgoing"),
            "verify_outgoing = false",
        ),
        (
            is_off("verify_server_hostname tls.internal_rpc.verify_server_hostname"),
            "verify_server_hostname = false",
        ),
        (
            config.tls.rpc.has_authorities() || config.tls.rpc.identity.is_some(),
            "certificate files for RPC: set those for HTTPS in tls.https",
        ),
        (
            given(reader, "addresses.http").is_some() && config.listen.http.iter().any(is_exposed),
            "an addresses.http outside loopback: use HTTPS",
        ),
        (
            federation.primary.is_some()
                || !federation.retry_join.is_empty()
                || !federation.start_join.is_empty(),
            "federation: datacenters need a common CA in ca_file",
        ),
    ] {
        if conflicts {
            reader.broken(format!("secure (-secure) cannot be combined with {what}"));
        }
    }
    config.acl.default_policy = DefaultPolicy::Deny;
    config
        .listen
        .http
        .iter_mut()
        .filter(|address| is_exposed(address))
        .for_each(|address| address.set_ip(Ipv4Addr::LOCALHOST.into()));
    config.listen.http.sort();
    config.listen.http.dedup();
}
