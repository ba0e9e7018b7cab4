//! Compares Consul's settings with an agent's own. The table of configuration keys says which ones matter, and how.

use muster_config::{ComparedKey, Comparison, Config, compared_keys};
use muster_model::duration;
use serde_json::{Value, json};

/// Consul reports a rate without a limit as a negative or an enormous number.
const UNLIMITED: f64 = 1e15;
const REQUEST_LIMIT_MODES: [&str; 3] = ["disabled", "permissive", "enforcing"];

/// The settings of a Consul server that affect authorization or responses.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConsulSettings(Vec<(&'static str, Value)>);

impl ConsulSettings {
    /// `debug` is the `DebugConfig` of `/v1/agent/self`. It is no stable API, so a missing field is not compared.
    pub fn parse(debug: &Value) -> ConsulSettings {
        let found = compared_keys().filter_map(|key| Some((key.path, reported(debug, key.field)?)));
        ConsulSettings(found.collect())
    }

    /// What works differently through an agent with `own` settings.
    pub fn differences(&self, own: &Config) -> Vec<String> {
        let difference = |key: ComparedKey| {
            let (_, theirs) = self.0.iter().find(|(path, _)| *path == key.path)?;
            let ours = (key.value)(own);

            differs(&key, theirs, &ours).then(|| {
                format!(
                    "Consul's {} is {theirs}, and Muster's is {ours}: set it on all of Muster's agents, and restart them",
                    key.path
                )
            })
        };
        compared_keys().filter_map(difference).collect()
    }
}

/// Newer releases have moved some fields into a block.
fn reported(debug: &Value, field: &str) -> Option<Value> {
    let pointer = format!("/{field}");
    let mut places = [debug].into_iter().chain(debug.as_object()?.values());
    let value = places.find_map(|place| place.pointer(&pointer))?;

    match (field, value.as_u64()) {
        ("RequestLimitsMode", Some(number)) => {
            Some(json!(REQUEST_LIMIT_MODES.get(number as usize)?))
        }
        _ => Some(value.clone()),
    }
}

fn differs(key: &ComparedKey, theirs: &Value, ours: &Value) -> bool {
    let (theirs, ours) = (normalized(theirs), normalized(ours));
    let number = |value: &Value| value.as_f64().unwrap_or(0.0);
    let or_default = |value: &Value| match value {
        Value::Null => key
            .default
            .parse()
            .unwrap_or(number(&normalized(&json!(key.default)))),
        value => number(value),
    };

    match key.comparison {
        Comparison::Equal => theirs != ours,
        Comparison::AtLeast => number(&ours) < or_default(&theirs),
        Comparison::AtMost => number(&ours) > or_default(&theirs),
        Comparison::AtLeastOrOff => {
            !ours.is_null() && (theirs.is_null() || number(&ours) < number(&theirs))
        }
    }
}

/// One spelling for each value. Null stands for zero, no limit, and all that is empty.
fn normalized(value: &Value) -> Value {
    match value {
        Value::Number(number) => match number.as_f64() {
            Some(number) if number > 0.0 && number < UNLIMITED => {
                json!((number * 1e3).round() / 1e3)
            }
            _ => Value::Null,
        },
        Value::String(text) => match duration::parse(text) {
            Ok(time) => normalized(&json!(time.as_secs_f64())),
            Err(_) if text.is_empty() => Value::Null,
            // A domain may end with a dot, and a recursor may have its default port.
            Err(_) => json!(
                text.trim_end_matches('.')
                    .trim_end_matches(":53")
                    .to_lowercase()
            ),
        },
        Value::Array(items) if !items.is_empty() => {
            let mut items = Vec::from_iter(items.iter().map(normalized));
            items.sort_by_key(Value::to_string);
            Value::Array(items)
        }
        Value::Object(fields) if !fields.is_empty() => Value::from_iter(
            fields
                .iter()
                .map(|(name, it)| (name.to_lowercase(), normalized(it))),
        ),
        Value::Bool(_) => value.clone(),
        Value::Array(_) | Value::Object(_) | Value::Null => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::ConsulSettings;
    use crate::rules::tests::config;
    use serde_json::{Value, json};

    fn keys(debug: &Value, own: &str) -> Vec<String> {
        let lines = ConsulSettings::parse(debug).differences(&config(own));
        let key = |line: &String| line.split(' ').nth(1).unwrap().to_owned();
        lines.iter().map(key).collect()
    }

    #[test]
    fn other_spellings_of_the_same_settings_are_no_difference() {
        let debug = json!({
            "DNSDomain": "consul.", "DNSAltDomain": "", "DNSMaxStale": "87600h0m0s", "DNSRecursors": ["10.0.0.2"],
            "DNSServiceTTL": {"web": "1m0s"}, "DNSSOA": {"Minttl": 0, "Retry": 600}, "HTTPBlockEndpoints": null,
            "HTTPMaxHeaderBytes": 0, "SessionTTLMin": "0s", "RPCRateLimit": -1, "RequestLimitsMode": 0,
            "RequestLimitsReadRate": 1.797e308, "RequestLimitsWriteRate": 3, "AllowWriteHTTPFrom": ["10.0.0.0/8"],
        });
        let own = r#"recursors = ["10.0.0.2"] dns_config { service_ttl { web = "60s" } }
            limits { request_limits { write_rate = 3 } } http_config { allow_write_http_from = ["10.0.0.5/8"] }"#;

        assert_eq!(keys(&debug, own), [""; 0]);
    }

    #[test]
    fn whatever_changes_rights_or_responses_is_named() {
        for (debug, key) in [
            (
                json!({"ACLEnableKeyListPolicy": true}),
                "acl.enable_key_list_policy",
            ),
            (
                json!({"ACLResolverSettings": {"ACLDownPolicy": "deny"}}),
                "acl.down_policy",
            ),
            (json!({"DNSAltDomain": "corp."}), "alt_domain"),
            (json!({"DNSSOA": {"Minttl": 5}}), "dns_config.soa.min_ttl"),
            (json!({"RPCRateLimit": 5}), "limits.rpc_rate"),
            (
                json!({"RequestLimitsMode": 2}),
                "limits.request_limits.mode",
            ),
            (
                json!({"HTTPBlockEndpoints": ["/v1/kv"]}),
                "http_config.block_endpoints",
            ),
            (
                json!({"KVMaxValueSize": 2_000_000}),
                "limits.kv_max_value_size",
            ),
            (
                json!({"HTTPMaxConnsPerClient": 0}),
                "limits.http_max_conns_per_client",
            ),
            (json!({"SessionTTLMin": "1s"}), "session_ttl_min"),
        ] {
            assert_eq!(keys(&debug, ""), [key]);
        }
    }

    #[test]
    fn a_limit_that_is_wider_in_muster_breaks_nothing() {
        let debug =
            json!({"KVMaxValueSize": 1_000, "SessionTTLMin": "1m", "HTTPMaxConnsPerClient": 500});
        assert_eq!(
            keys(&debug, "limits { http_max_conns_per_client = 0 }"),
            [""; 0]
        );
    }
}
