//! Prints ACL objects in Consul's layout, which scripts parse.

use super::api::{AclApi, AclKind, items, text};
use crate::report::{OutputFormat, Report};
use muster_api::from_base64;
use muster_api::json::{Layout, to_vec};
use muster_model::visible;
use serde::{Serialize, Serializer};
use serde_json::Value;

/// The order of fields in JSON. A token begins with the last two.
const FIELDS: &str = "AccessorID SecretID ID Name Type DisplayName ServiceName NodeName TemplateName TemplateVariables Schema Template \
    Description Rules Datacenter Datacenters Policies Roles ServiceIdentities NodeIdentities TemplatedPolicies Local AuthMethod Selector \
    BindType BindName BindVars MaxTokenTTL TokenLocality Config ExpirationTime CreateTime Hash Legacy CreateIndex ModifyIndex";

pub(super) fn one(api: &AclApi<'_>, kind: AclKind, row: Value) -> Report {
    if api.format == OutputFormat::Json {
        return json(&completed(kind, row));
    }
    let block = lines(api, kind, &row).concat();
    Report::line(match kind {
        AclKind::Policy => format!("{block}Rules:\n{}", text(&row["Rules"])),
        AclKind::AuthMethod => format!("{block}Config:\n{:#}", row["Config"]),
        AclKind::Token | AclKind::Role | AclKind::BindingRule => block,
    })
}

pub(super) fn list(api: &AclApi<'_>, kind: AclKind, rows: &Value) -> Report {
    let mut rows: Vec<Value> = items(rows)
        .iter()
        .filter(|row| row.is_object())
        .map(|row| completed(kind, row.clone()))
        .collect();
    if kind == AclKind::Token {
        rows.iter_mut().for_each(|row| row["Legacy"] = false.into());
    }
    let block = |row: &Value| match kind {
        AclKind::Token => lines(api, kind, row).concat(),
        AclKind::Policy | AclKind::Role | AclKind::AuthMethod | AclKind::BindingRule => {
            let title = if kind == AclKind::BindingRule {
                "ID"
            } else {
                "Name"
            };
            let indented = lines(api, kind, row)
                .into_iter()
                .filter(|line| !line.starts_with(title))
                .map(|line| format!("   {line}"));
            format!("{}:\n{}", text(&row[title]), indented.collect::<String>())
        }
    };
    match api.format {
        OutputFormat::Json => json(&rows.into()),
        OutputFormat::Pretty if rows.is_empty() => Report::default(),
        OutputFormat::Pretty => Report::line(
            rows.iter()
                .map(block)
                .collect::<Vec<_>>()
                .join(if kind == AclKind::Token { "\n" } else { "" }),
        ),
    }
}

pub(super) fn json(value: &Value) -> Report {
    Report {
        out: to_vec(Layout::Pretty, &InConsulsOrder(value)),
        ..Report::default()
    }
}

/// Adds the fields that Consul's Go client always has.
fn completed(kind: AclKind, mut row: Value) -> Value {
    match (kind, row.as_object_mut()) {
        (AclKind::Policy, Some(fields)) => _ = fields.entry("Datacenters").or_insert(Value::Null),
        (AclKind::Token, Some(fields)) => _ = fields.remove("ID"),
        _ => {}
    }
    row
}

fn lines(api: &AclApi<'_>, kind: AclKind, row: &Value) -> Vec<String> {
    let plain = |field: &'static str| {
        (
            field,
            row.get(field).map(|value| {
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned)
            }),
        )
    };
    let time = |label, field: &str| {
        (
            label,
            row.get(field)
                .map(|time| text(time).replace('T', " ").replace('Z', " +0000 UTC")),
        )
    };
    let mut fields = match kind {
        AclKind::Token => {
            let method = (
                "Auth Method",
                plain("AuthMethod")
                    .1
                    .map(|name| format!("{name} (Namespace: )")),
            );
            let times = [
                time("Create Time", "CreateTime"),
                time("Expiration Time", "ExpirationTime"),
                plain("Legacy"),
            ];
            ["AccessorID", "SecretID", "Description", "Local"]
                .map(plain)
                .into_iter()
                .chain([method])
                .chain(times)
                .collect()
        }
        AclKind::Policy => vec![
            plain("ID"),
            plain("Name"),
            plain("Description"),
            ("Datacenters", Some(datacenters(row, ""))),
        ],
        AclKind::AuthMethod => {
            let description = ("Description", Some(text(&row["Description"]).to_owned()));
            vec![
                plain("Name"),
                plain("Type"),
                plain("DisplayName"),
                description,
                plain("MaxTokenTTL"),
                plain("TokenLocality"),
            ]
        }
        AclKind::BindingRule => {
            let variables = (
                "BindVars",
                row["BindVars"]["name"]
                    .as_str()
                    .map(|name| format!("name={name}")),
            );
            vec![
                plain("ID"),
                plain("AuthMethod"),
                plain("Description"),
                plain("BindType"),
                plain("BindName"),
                variables,
                plain("Selector"),
            ]
        }
        AclKind::Role => vec![plain("ID"), plain("Name"), plain("Description")],
    };
    if api.args.is_on("meta") {
        let hash = row
            .get("Hash")
            .and_then(|hash| from_base64(text(hash)).ok())
            .map(|bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect());
        fields.extend([
            ("Hash", hash),
            ("Create Index", plain("CreateIndex").1),
            ("Modify Index", plain("ModifyIndex").1),
        ]);
    }
    let width = match kind {
        AclKind::Token => 18,
        AclKind::AuthMethod => 15,
        AclKind::Policy | AclKind::Role | AclKind::BindingRule => 14,
    };
    let fields = fields
        .into_iter()
        .filter_map(|(label, value)| Some(format!("{:width$}{}", format!("{label}:"), value?)));
    let (links, tree) = if row.get("ExpandedPolicies").is_some() {
        (Vec::new(), super::expanded::lines(row))
    } else {
        (grants(row), Vec::new())
    };
    fields
        .chain(links)
        .map(|line| format!("{}\n", visible(&line)))
        .chain(tree)
        .collect()
}

fn grants(row: &Value) -> Vec<String> {
    let link = |one: &Value| vec![format!("{} - {}", text(&one["ID"]), text(&one["Name"]))];
    let groups: [(&str, fn(&Value) -> Vec<String>); 5] = [
        ("Policies", link),
        ("Roles", link),
        ("Service Identities", |one| {
            vec![format!(
                "{} (Datacenters: {})",
                text(&one["ServiceName"]),
                datacenters(one, "all")
            )]
        }),
        ("Node Identities", |one| {
            vec![format!(
                "{} (Datacenter: {})",
                text(&one["NodeName"]),
                text(&one["Datacenter"])
            )]
        }),
        ("Templated Policies", |one| {
            let name = one["TemplateVariables"]["name"]
                .as_str()
                .map(|name| format!("   Name: {name}"));
            [text(&one["TemplateName"]).to_owned()]
                .into_iter()
                .chain(name)
                .chain([format!("   Datacenters: {}", datacenters(one, "all"))])
                .collect()
        }),
    ];
    let mut lines = Vec::new();
    for (heading, describe) in groups {
        let members = items(&row[heading.replace(' ', "")]);
        lines.extend(members.first().map(|_| format!("{heading}:")));
        lines.extend(
            members
                .iter()
                .flat_map(describe)
                .map(|line| format!("   {line}")),
        );
    }
    lines
}

pub(super) fn datacenters(of: &Value, none: &str) -> String {
    let names: Vec<&str> = items(&of["Datacenters"]).iter().map(text).collect();
    if names.is_empty() {
        none.to_owned()
    } else {
        names.join(", ")
    }
}

struct InConsulsOrder<'a>(&'a Value);

impl Serialize for InConsulsOrder<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => to.collect_seq(items.iter().map(InConsulsOrder)),
            Value::Object(fields) => {
                let is_first =
                    |name: &str| fields.contains_key("AccessorID") && name.ends_with("Index");
                let mut sorted: Vec<_> = fields
                    .iter()
                    .map(|(name, value)| (name, InConsulsOrder(value)))
                    .collect();
                sorted.sort_by_key(|(name, _)| {
                    (
                        !is_first(name),
                        FIELDS.split(' ').position(|known| known == *name),
                    )
                });
                to.collect_map(sorted)
            }
            other => other.serialize(to),
        }
    }
}
