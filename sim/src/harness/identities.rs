//! The part of an agent's configuration that says how it gets its certificate and its token.

use crate::harness::certificates;
use crate::harness::operator::provisioning;
use crate::harness::real_agent::TOKEN;
use serde_json::{Value, json};
use sim_plan::outsiders::{ABANDONED_SERVER, is_remote};
use sim_plan::{Feature, Plan};
use sim_record::HostId;

pub(crate) use sim_invariants::api::AGENT_TOKEN_DESCRIPTION;

/// The key of the issuer of JWTs.
pub(crate) const ISSUER_KEY: &str = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAVgdAcqjfN/sHvKiZaHTiccWOVw7UWCzTr3QtgD8vc/Q=\n-----END PUBLIC KEY-----";
/// Its JWT for the subject `web`, valid from 1970 to 2255.
pub(crate) const WEB_JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJ3ZWIiLCJpYXQiOjEsImV4cCI6OTAwMDAwMDAwMH0.\
    9_1AtStwuzHlbYvzMLGfbW8xnTaRRYpRXG0F01CIWndMc0-VOT_LIAc_gNSu2aHf97AW4wwOdg23IVLmUgSTCg";

const BOOTSTRAP_SECRET: &str = "the-secret-of-the-simulated-founders";

/// Adapts a configuration with certificate files and the management token to the features of `plan`.
pub(super) fn configure(plan: &Plan, host: HostId, config: &mut Value) {
    if !plan.agents().contains(&host) && host != ABANDONED_SERVER {
        return;
    }
    if is_remote(host) && plan.has(Feature::Tls) && config.get("cert_file").is_some() {
        let identity = json!(certificates::of_remote_server(host));
        config["cert_file"] = identity.clone();
        config["key_file"] = identity;
        return;
    }

    let is_server = config["server"] == true;
    if plan.has(Feature::Secure) {
        close(host, config);
    } else if plan.has(Feature::AutoEncrypt) && is_server {
        config["auto_encrypt"] = json!({"allow_tls": true});
    } else if plan.has(Feature::AutoEncrypt) {
        remove(config, &["cert_file", "key_file", "verify_incoming"]);
        config["auto_encrypt"] = json!({"tls": true});
    } else if plan.has(Feature::AutoConfig) && is_server {
        let rules = json!({
            "jwt_validation_pub_keys": [ISSUER_KEY],
            "claim_mappings": {"sub": "sub"},
            "claim_assertions": ["value.sub == web"],
        });
        config["auto_config"] = json!({"authorization": {"enabled": true, "static": rules}});
    } else if plan.has(Feature::AutoConfig) {
        remove(
            config,
            &["cert_file", "key_file", "verify_incoming", "encrypt"],
        );
        remove_tokens(config, &["initial_management", "agent"]);

        let servers = Value::from_iter(plan.servers.iter().map(|it| it.ip().to_string()));
        config["auto_config"] =
            json!({"enabled": true, "intro_token": WEB_JWT, "server_addresses": servers});
    }

    if let Some(token) = provisioning::agent_token(host) {
        remove_tokens(config, &["initial_management"]);
        config["acl"]["tokens"]["agent"] = json!(token);
    }
}

/// With `-secure` an agent has no secret in its files but a join token or the bootstrap secret.
fn close(host: HostId, config: &mut Value) {
    remove(config, &["ca_file", "cert_file", "key_file", "encrypt"]);
    remove(config, &["verify_incoming", "verify_server_hostname"]);
    remove_tokens(config, &["agent"]);
    config["secure"] = json!(true);

    // Its agent token serves DNS too, unless the scenario has chosen one.
    if config["acl"]["tokens"]["dns"] == TOKEN {
        remove_tokens(config, &["dns"]);
    }
    if provisioning::has_bootstrap_secret(host) {
        config["bootstrap_secret"] = json!(BOOTSTRAP_SECRET);
    } else if provisioning::is_founder(host) {
        config["retry_join"] = json!([]);
    } else {
        remove_tokens(config, &["initial_management"]);
    }
}

fn remove(object: &mut Value, keys: &[&str]) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|key, _| !keys.contains(&&**key));
    }
}

fn remove_tokens(config: &mut Value, kinds: &[&str]) {
    if let Some(tokens) = config.pointer_mut("/acl/tokens") {
        remove(tokens, kinds);
    }
}
