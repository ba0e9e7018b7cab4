//! What a reader sees of a check's definition if it may not write the check.

use muster_model::MaskedUrl;
use serde_json::{Map, Value};

const MASK: &str = "***";

/// The fields that name where a check connects to.
const ADDRESSES: [&str; 5] = ["HTTP", "TCP", "UDP", "GRPC", "H2PING"];

/// The texts that are shown as they are. Any other is masked, so a new field is too.
const PUBLIC: [&str; 11] = [
    "AliasNode",
    "AliasService",
    "DeregisterCriticalServiceAfter",
    "DockerContainerID",
    "Interval",
    "Method",
    "OSService",
    "SessionName",
    "Shell",
    "TLSServerName",
    "Timeout",
];

/// `definition` without what may be a secret. `None` if it has nothing of that kind.
pub(super) fn masked_definition(definition: &str) -> Option<String> {
    if definition.is_empty() {
        return None;
    }
    let Ok(given) = serde_json::from_str::<Map<String, Value>>(definition) else {
        return Some(String::new());
    };

    let mut shown = given.clone();
    for (name, value) in &mut shown {
        match value {
            Value::String(address) if ADDRESSES.contains(&name.as_str()) => {
                *address = MaskedUrl(address).to_string();
            }
            _ if PUBLIC.contains(&name.as_str()) => {}
            _ => mask_texts(value),
        }
    }
    (shown != given).then(|| Value::Object(shown).to_string())
}

fn mask_texts(value: &mut Value) {
    match value {
        Value::String(text) => MASK.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(mask_texts),
        Value::Object(fields) => fields.values_mut().for_each(mask_texts),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::masked_definition;
    use serde_json::{Value, json};

    #[test]
    fn only_what_may_be_a_secret_is_masked() {
        let given = json!({
            "HTTP": "https://me:pw@web/up?key=k", "Header": {"X-Key": ["a", "b"]}, "Body": "b", "Method": "POST",
            "ScriptArgs": ["psql", "pw"], "Interval": "10s", "TLSSkipVerify": true, "TTL": 5, "Later": "pw",
        });
        let shown = json!({
            "HTTP": "https://***@web/up?key=***", "Header": {"X-Key": ["***", "***"]}, "Body": "***", "Method": "POST",
            "ScriptArgs": ["***", "***"], "Interval": "10s", "TLSSkipVerify": true, "TTL": 5, "Later": "***",
        });
        let masked = masked_definition(&given.to_string()).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&masked).unwrap(), shown);

        assert_eq!(masked_definition("no JSON").as_deref(), Some(""));
        for harmless in ["", r#"{"TCP":"[::1]:80","HTTP":"http://web/up"}"#] {
            assert_eq!(masked_definition(harmless), None);
        }
    }
}
