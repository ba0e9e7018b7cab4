//! The flags that give a token or role its policies, roles and identities.

use super::api::{AclApi, AclKind, items, text};
use serde_json::{Value, json};

/// Each list of a token or role, the flags that fill it, and the flag of `token update` that keeps what it has.
const LISTS: [(&str, &[&str], &str); 5] = [
    ("Policies", &["policy-name", "policy-id"], "merge-policies"),
    ("Roles", &["role-name", "role-id"], "merge-roles"),
    ("ServiceIdentities", &["service-identity"], "merge-service-identities"),
    ("NodeIdentities", &["node-identity"], "merge-node-identities"),
    ("TemplatedPolicies", &["templated-policy"], ""),
];

/// Whether `row` gives nothing.
pub(super) fn is_empty(row: &Value) -> bool {
    LISTS.iter().all(|(list, ..)| items(&row[list]).is_empty())
}

/// Writes what the flags name into `row`. A list that no flag is about stays as it is.
pub(super) fn apply(api: &AclApi<'_>, kind: AclKind, row: &mut Value) -> Result<(), String> {
    for (list, flags, merge) in LISTS {
        let of_flags = |prefix: &str| -> Result<Vec<Value>, String> {
            let given = api.args.flags.iter().filter_map(|(flag, value)| Some((flag.strip_prefix(prefix)?, value)));
            given.filter(|(flag, _)| flags.contains(flag)).map(|(flag, value)| grant(api, flag, value)).collect()
        };
        let (named, appended) = (of_flags("")?, of_flags("append-")?);
        let keeps = named.is_empty() || kind == AclKind::Role || api.args.is_on(merge);
        let new = [named, appended].concat();
        if !new.is_empty() {
            // A service that is named again gets its new datacenters.
            let is_renewed = |old: &Value| new.iter().any(|one| !one["ServiceName"].is_null() && one["ServiceName"] == old["ServiceName"]);
            row[list] = items(&row[list]).iter().filter(|old| keeps && !is_renewed(old)).chain(&new).cloned().collect();
        }
    }
    Ok(())
}

/// The names of what `before` gave and `after` does not.
pub(super) fn lost<'a>(before: &'a Value, after: &Value) -> Vec<&'a str> {
    let gone = LISTS.iter().flat_map(|(list, ..)| items(&before[list]).iter().filter(move |old| !items(&after[list]).contains(old)));
    gone.filter_map(|old| ["Name", "ServiceName", "NodeName", "TemplateName"].iter().find_map(|field| old.get(field))).map(text).collect()
}

fn grant(api: &AclApi<'_>, flag: &str, value: &str) -> Result<Value, String> {
    Ok(match (flag, value.split(':').collect::<Vec<_>>().as_slice()) {
        ("policy-name" | "role-name", _) => json!({"Name": value}),
        ("policy-id", _) => json!({"ID": api.whole_id(AclKind::Policy, value)?}),
        ("role-id", _) => json!({"ID": api.whole_id(AclKind::Role, value)?}),
        ("service-identity", [name]) => json!({"ServiceName": name}),
        ("service-identity", [name, datacenters]) => {
            json!({"ServiceName": name, "Datacenters": datacenters.split(',').collect::<Vec<_>>()})
        }
        ("node-identity", [name, datacenter]) => json!({"NodeName": name, "Datacenter": datacenter}),
        ("templated-policy", _) => json!({"TemplateName": value, "TemplateVariables": variables(api)?}),
        _ => return Err(format!("Malformed -{flag} argument: {value:?}")),
    })
}

/// What `-var` says; null without it.
pub(super) fn variables(api: &AclApi<'_>) -> Result<Value, String> {
    let Some(given) = api.flag("var") else { return Ok(Value::Null) };
    match given.split_once(':') {
        Some((variable, value)) if variable.eq_ignore_ascii_case("name") => Ok(json!({"Name": value})),
        Some(_) | None => Err(format!("Malformed -var argument: {given:?}; it has the form name:VALUE")),
    }
}
