//! `acl token read -expanded`: everything that decides a token's permissions, as a tree.

use super::api::{items, text};
use super::print::datacenters;
use muster_acl::PolicyTemplate;
use muster_model::visible;
use serde_json::Value;

/// The lines that follow the token's own fields.
pub(super) fn lines(token: &Value) -> Vec<String> {
    let defaults = [
        format!("Resolved By Agent: {:?}", text(&token["ResolvedByAgent"])),
        format!("Default Policy: {}", text(&token["AgentACLDefaultPolicy"])),
        format!("Down Policy: {}", text(&token["AgentACLDownPolicy"])),
    ];
    let printable =
        |line: String| line.split('\t').map(visible).collect::<Vec<_>>().join("\t") + "\n";
    let roles = list(token, "Roles", |link| {
        let role = target(&token["ExpandedRoles"], link);
        below(
            format!("Role Name: {}", text(&role["Name"])),
            [labels(role), policies(token, role)].concat(),
        )
    });
    policies(token, token)
        .into_iter()
        .chain(roles)
        .chain(defaults)
        .map(printable)
        .collect()
}

/// The policies, identities and templates of `owner`, which is the token or one of its roles.
fn policies(token: &Value, owner: &Value) -> Vec<String> {
    let stored = list(owner, "Policies", |link| {
        let policy = target(&token["ExpandedPolicies"], link);
        let scope = policy
            .get("Datacenters")
            .map(|_| format!("Datacenters: {}", datacenters(policy, "all")));
        below(
            format!("Policy Name: {}", text(&policy["Name"])),
            labels(policy)
                .into_iter()
                .chain(scope)
                .chain(rules(text(&policy["Rules"]))),
        )
    });
    let services = list(owner, "Service Identities", |one| {
        let name = text(&one["ServiceName"]);
        below(
            format!("Name: {name} (Datacenters: {})", datacenters(one, "all")),
            rules(&PolicyTemplate::Service.rules(name)),
        )
    });
    let nodes = list(owner, "Node Identities", |one| {
        let name = text(&one["NodeName"]);
        below(
            format!("Name: {name} (Datacenter: {})", text(&one["Datacenter"])),
            rules(&PolicyTemplate::Node.rules(name)),
        )
    });
    let templated = list(owner, "Templated Policies", |one| {
        let (template, name) = (
            text(&one["TemplateName"]),
            one["TemplateVariables"]["name"].as_str(),
        );
        let rendered = PolicyTemplate::parse(template)
            .map(|template| template.rules(name.unwrap_or_default()))
            .unwrap_or_default();
        let fields = name
            .map(|name| format!("Name: {name}"))
            .into_iter()
            .chain([format!("Datacenters: {}", datacenters(one, "all"))]);
        below(template.to_owned(), fields.chain(rules(&rendered)))
    });
    [stored, services, nodes, templated].concat()
}

fn list(owner: &Value, heading: &str, describe: impl Fn(&Value) -> Vec<String>) -> Vec<String> {
    let members = items(&owner[heading.replace(' ', "")]);
    if members.is_empty() {
        Vec::new()
    } else {
        below(format!("{heading}:"), members.iter().flat_map(describe))
    }
}

fn target<'a>(rows: &'a Value, link: &'a Value) -> &'a Value {
    items(rows)
        .iter()
        .find(|row| row["ID"] == link["ID"])
        .unwrap_or(link)
}

fn labels(row: &Value) -> Vec<String> {
    ["ID", "Description"]
        .map(|field| format!("{field}: {}", text(&row[field])))
        .into()
}

fn rules(source: &str) -> Vec<String> {
    below(
        "Rules:".to_owned(),
        source.lines().chain([""]).map(str::to_owned),
    )
}

fn below(heading: String, lines: impl IntoIterator<Item = String>) -> Vec<String> {
    [heading]
        .into_iter()
        .chain(lines.into_iter().map(|line| {
            if line.is_empty() {
                line
            } else {
                format!("\t{line}")
            }
        }))
        .collect()
}
