//! `members`: lists the members of a gossip pool.

use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{QueryParams, decoded};
use super::program::ProgramName;
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::table::{header, table};
use muster_api::agent::MEMBER_FIELDS;
use muster_filter::{FieldValue, Filter, Filterable};
use muster_model::go_regex;
use muster_model::{MemberTags, TagSelector};
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("detailed", "Show all tags."),
    value(
        "filter",
        "expression",
        "List only members that match this filter, such as 'Tags.role == consul'.",
    ),
    FORMAT,
    value(
        "segment",
        "name",
        "Accepted for compatibility with Consul; segments are not supported.",
    ),
    value(
        "status",
        "regex",
        "List only members whose status matches, such as alive or 'failed|left'.",
    ),
    value(
        "tag",
        "key=regex",
        "List only members with a matching tag. May be repeated.",
    ),
    switch("wan", "List the WAN pool: the servers of all datacenters."),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedMember {
    name: String,
    addr: String,
    port: u16,
    #[serde(default)]
    tags: BTreeMap<String, String>,
    status: u8,
    /// The member's original JSON.
    #[serde(skip)]
    whole: Value,
}

impl Filterable for ListedMember {
    fn field(&self, name: &str, predicate: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        predicate(match &self.whole[name] {
            Value::Object(_) => FieldValue::TextMap(&self.tags),
            Value::String(text) => FieldValue::Text(text),
            other => other
                .as_i64()
                .map_or(FieldValue::Nothing, FieldValue::Integer),
        })
    }
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let wanted = status_pattern(call.args.value("status").unwrap_or(".*"))?;
    let selector = TagSelector::parse(call.args.values("tag"))?;
    let filter = call
        .args
        .value("filter")
        .filter(|text| !text.is_empty())
        .map(filter)
        .transpose()?;
    let query = if call.args.is_on("wan") {
        QueryParams::default().with("wan", "1")
    } else {
        QueryParams::default().with("segment", call.args.value("segment").unwrap_or("_all"))
    };
    let listed: Option<Vec<Value>> = call
        .client()?
        .json("/v1/agent/members", query)
        .map_err(|e| format!("Error retrieving members: {e}"))?;
    let read = |whole: Value| {
        decoded(whole.to_string().as_bytes()).map(|member| ListedMember { whole, ..member })
    };
    let mut members: Vec<ListedMember> = listed
        .into_iter()
        .flatten()
        .map(read)
        .collect::<Result<_, _>>()?;
    members.retain(|member| {
        wanted.is_match(status(u64::from(member.status)))
            && selector.matches(&MemberTags::overlaid(&member.tags))
            && filter.as_ref().is_none_or(|filter| filter.takes(member))
    });
    members.sort_by(|one, other| one.name.cmp(&other.name));
    if members.is_empty() {
        let pool = if call.args.is_on("wan") {
            " Only servers are in the WAN pool."
        } else {
            ""
        };
        return Ok(Report {
            err: format!("No members match.{pool} With ACLs, the token needs node:read.\n"),
            code: 2,
            ..Report::default()
        });
    }
    Ok(match format {
        OutputFormat::Json => Report::json(
            &members
                .iter()
                .map(|member| &member.whole)
                .collect::<Vec<_>>(),
        ),
        OutputFormat::Pretty if call.args.is_on("detailed") => Report::text(detailed(&members)),
        OutputFormat::Pretty => Report::text(standard(&members, call.env.program())),
    })
}

fn filter(text: &str) -> Result<Filter, String> {
    Filter::parse(text, MEMBER_FIELDS).map_err(|why| {
        let fields: Vec<&str> = MEMBER_FIELDS.iter().map(|field| field.name).collect();
        format!(
            "invalid value {text:?} for flag -filter: {why}\nA member has the fields {}",
            fields.join(", ")
        )
    })
}

fn status(code: u64) -> &'static str {
    match code {
        1 => "alive",
        2 => "leaving",
        3 => "left",
        4 => "failed",
        _ => "none",
    }
}

impl ListedMember {
    fn tag(&self, key: &str) -> &str {
        self.tags.get(key).map_or("", String::as_str)
    }

    fn address(&self) -> String {
        if self.addr.contains(':') {
            format!("[{}]:{}", self.addr, self.port)
        } else {
            format!("{}:{}", self.addr, self.port)
        }
    }
}

/// Consul's columns, then Muster's release. Invoked as `consul`, the table has Consul's columns only.
fn standard(members: &[ListedMember], program: ProgramName) -> String {
    let mut rows = vec![header([
        "Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Segment", "Muster",
    ])];
    for member in members {
        let (kind, segment) = match (member.tag("role"), member.tag("segment")) {
            ("consul", _) => ("server", "<all>"),
            ("node", "") => ("client", "<default>"),
            ("node", segment) => ("client", segment),
            (_, segment) => ("unknown", segment),
        };
        let (build, release) = member
            .tag("build")
            .split_once(':')
            .unwrap_or((member.tag("build"), ""));
        let known = |text: &str| {
            if text.is_empty() {
                "unknown".to_owned()
            } else {
                text.to_owned()
            }
        };
        rows.push([
            member.name.clone(),
            member.address(),
            status(u64::from(member.status)).to_owned(),
            kind.to_owned(),
            known(build),
            known(member.tag("vsn")),
            known(member.tag("dc")),
            segment.to_owned(),
            known(release),
        ]);
    }
    if program == ProgramName::Consul {
        rows.iter_mut().for_each(|[.., release]| release.clear());
    }
    table(&rows)
}

fn detailed(members: &[ListedMember]) -> String {
    let mut rows = vec![header(["Node", "Address", "Status", "Tags"])];
    for member in members {
        let tags: Vec<String> = member
            .tags
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        rows.push([
            member.name.clone(),
            member.address(),
            status(u64::from(member.status)).to_owned(),
            tags.join(","),
        ]);
    }
    table(&rows)
}

/// A regular expression, found anywhere in a status unless it is anchored.
fn status_pattern(text: &str) -> Result<Regex, String> {
    go_regex::compile(text, go_regex::DEFAULT_MAX_BYTES)
        .map_err(|error| format!("Failed to compile status regexp: {error}"))
}

#[cfg(test)]
mod tests {
    use super::status_pattern;

    #[test]
    fn a_status_is_matched_as_a_regular_expression_would() {
        for (pattern, hits) in [
            (".*", "alive leaving left failed"),
            ("", "alive leaving left failed"),
            ("alive|failed", "alive failed"),
            ("^(alive|left)$", "alive left"),
            ("^le", "leaving left"),
            ("ed$", "failed"),
            ("le.*", "leaving left failed"),
            ("^left$", "left"),
            ("a.*e", "alive failed"),
            ("[a-z]+", "alive leaving left failed"),
        ] {
            let parsed = status_pattern(pattern).unwrap();
            let matched: Vec<&str> = ["alive", "leaving", "left", "failed"]
                .into_iter()
                .filter(|s| parsed.is_match(s))
                .collect();
            assert_eq!(matched.join(" "), hits, "{pattern}");
        }
        assert!(
            status_pattern("(")
                .unwrap_err()
                .starts_with("Failed to compile status regexp: ")
        );
    }
}
