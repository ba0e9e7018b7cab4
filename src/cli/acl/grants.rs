//! The flags that give a token or role its policies, roles and identities.

use super::api::{AclApi, AclKind, items, text};
use muster_config::definition::DefinitionValue;
use muster_config::{ConfigTree, parse_hcl_or_json};
use muster_model::decode_text;
use serde_json::{Value, json};

/// For each list of a token or role: its field, the flags that fill it, and its `-merge-*` flag.
const LISTS: [(&str, &[&str], &str); 5] = [
    ("Policies", &["policy-name", "policy-id"], "merge-policies"),
    ("Roles", &["role-name", "role-id"], "merge-roles"),
    (
        "ServiceIdentities",
        &["service-identity"],
        "merge-service-identities",
    ),
    (
        "NodeIdentities",
        &["node-identity"],
        "merge-node-identities",
    ),
    (
        "TemplatedPolicies",
        &["templated-policy", "templated-policy-file"],
        "",
    ),
];

/// Whether `row` grants no permissions.
pub(super) fn is_empty(row: &Value) -> bool {
    LISTS.iter().all(|(list, ..)| items(&row[list]).is_empty())
}

/// Applies the flags to `row`. Lists that no flag mentions are left unchanged.
pub(super) fn apply(api: &AclApi<'_>, kind: AclKind, row: &mut Value) -> Result<(), String> {
    for (list, flags, merge) in LISTS {
        let of_flags = |prefix: &str| -> Result<Vec<Value>, String> {
            let given = api
                .args
                .flags
                .iter()
                .filter_map(|(flag, value)| Some((flag.strip_prefix(prefix)?, value)));
            let each =
                given
                    .filter(|(flag, _)| flags.contains(flag))
                    .map(|(flag, value)| match flag {
                        "templated-policy-file" => templates_in(value),
                        _ => grant(api, flag, value).map(|one| vec![one]),
                    });
            Ok(each.collect::<Result<Vec<_>, _>>()?.concat())
        };
        let (named, appended, replacing) =
            (of_flags("")?, of_flags("append-")?, of_flags("replace-")?);
        if !appended.is_empty() && !replacing.is_empty() {
            return Err("Cannot use the -append-templated-policy flags together with the -replace-templated-policy flags".to_owned());
        }
        let keeps = replacing.is_empty()
            && (named.is_empty() || kind == AclKind::Role || api.args.is_on(merge));
        let new = [named, appended, replacing].concat();
        if !new.is_empty() {
            // A service identity that is given again replaces the old one's datacenters.
            let is_renewed = |old: &Value| {
                new.iter().any(|one| {
                    !one["ServiceName"].is_null() && one["ServiceName"] == old["ServiceName"]
                })
            };
            row[list] = items(&row[list])
                .iter()
                .filter(|old| keeps && !is_renewed(old))
                .chain(&new)
                .cloned()
                .collect();
        }
    }
    Ok(())
}

/// The names of the links in `before` that are missing from `after`.
pub(super) fn lost<'a>(before: &'a Value, after: &Value) -> Vec<&'a str> {
    let gone = LISTS.iter().flat_map(|(list, ..)| {
        items(&before[list])
            .iter()
            .filter(move |old| !items(&after[list]).contains(old))
    });
    gone.filter_map(|old| {
        ["Name", "ServiceName", "NodeName", "TemplateName"]
            .iter()
            .find_map(|field| old.get(field))
    })
    .map(text)
    .collect()
}

fn grant(api: &AclApi<'_>, flag: &str, value: &str) -> Result<Value, String> {
    Ok(
        match (flag, value.split(':').collect::<Vec<_>>().as_slice()) {
            ("policy-name" | "role-name", _) => json!({"Name": value}),
            ("policy-id", _) => json!({"ID": api.whole_id(AclKind::Policy, value)?}),
            ("role-id", _) => json!({"ID": api.whole_id(AclKind::Role, value)?}),
            ("service-identity", [name]) => json!({"ServiceName": name}),
            ("service-identity", [name, datacenters]) => {
                json!({"ServiceName": name, "Datacenters": datacenters.split(',').collect::<Vec<_>>()})
            }
            ("node-identity", [name, datacenter]) => {
                json!({"NodeName": name, "Datacenter": datacenter})
            }
            ("templated-policy", _) => {
                json!({"TemplateName": value, "TemplateVariables": variables(api)?})
            }
            _ => return Err(format!("Malformed -{flag} argument: {value:?}")),
        },
    )
}

/// The variables from `-var`; null if it is absent.
pub(super) fn variables(api: &AclApi<'_>) -> Result<Value, String> {
    let Some(given) = api.flag("var") else {
        return Ok(Value::Null);
    };
    match given.split_once(':') {
        Some((variable, value)) if variable.eq_ignore_ascii_case("name") => {
            Ok(json!({"Name": value}))
        }
        Some(_) | None => Err(format!(
            "Malformed -var argument: {given:?}; it has the form name:VALUE"
        )),
    }
}

/// The templated policies in a file of HCL or JSON. The server validates their names and variables.
pub(super) fn templates_in(file: &str) -> Result<Vec<Value>, String> {
    fn blocks(value: &ConfigTree) -> &[ConfigTree] {
        if let ConfigTree::List(repeated) = value {
            repeated
        } else {
            std::slice::from_ref(value)
        }
    }
    let source = std::fs::read(file)
        .map_err(|why| why.to_string())
        .and_then(|bytes| decode_text(bytes).map_err(|why| why.to_string()));
    let tree = source
        .and_then(|source| parse_hcl_or_json(&source))
        .map_err(|why| format!("Error loading {file}: {why}"))?;
    let rule = r#"it must have blocks such as TemplatedPolicy "builtin/service" { Name = "web" }"#;
    let mut found = Vec::new();
    for (key, block) in tree
        .iter()
        .flat_map(|(key, value)| blocks(value).iter().map(move |block| (key, block)))
    {
        let (ConfigTree::Object(templates), true) =
            (block, key.eq_ignore_ascii_case("TemplatedPolicy"))
        else {
            return Err(format!("Error loading {file}: unexpected {key:?}; {rule}"));
        };
        for (name, uses) in templates {
            let uses = Some(blocks(uses))
                .filter(|uses| !uses.is_empty())
                .unwrap_or(&[ConfigTree::Null]);
            found.extend(uses.iter().map(|variables| json!({"TemplateName": name, "TemplateVariables": DefinitionValue::from(variables)})));
        }
    }
    if found.is_empty() {
        Err(format!("Error loading {file}: {rule}"))
    } else {
        Ok(found)
    }
}
