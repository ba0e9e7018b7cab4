//! The pages of `docs/reference/` match the code.

use super::constants::filled;
use super::document;
use muster_agent::http::route_permissions;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

const START: &str = "<!-- generated from";
const END: &str = "<!-- end of generated text -->";

/// Compares the generated parts of a page with `generated`, in order.
fn assert_current(name: &str, generated: &[String]) {
    let path = format!("{}/docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(&path).expect("the page");

    let mut current = String::new();
    let mut rest = page.as_str();
    for text in generated {
        let start = rest
            .find(START)
            .and_then(|at| Some(at + rest[at..].find('\n')?))
            .expect("where the text begins");
        let end = start + rest[start..].find(END).expect("where it ends");
        current += &format!("{}\n\n{text}\n", &rest[..start]);
        rest = &rest[end..];
    }
    assert!(!rest.contains(START), "nothing generates a part of {name}");
    current += rest;

    match std::env::var_os("UPDATE_DOCS") {
        Some(_) => fs::write(&path, current).expect("written"),
        None => assert!(
            page == current,
            "docs/reference/{name} is out of date. Run: UPDATE_DOCS=1 cargo test --test process observe::documents"
        ),
    }
}

#[test]
fn the_reference_of_keys_is_the_table_of_keys() {
    assert_current("configuration.md", &[muster_config::key_reference()]);
}

#[test]
fn the_reference_of_metrics_is_the_table_of_metrics() {
    assert_current("metrics.md", &[muster_api::metrics::metric_reference()]);
}

#[test]
fn the_reference_of_definitions_is_the_tables_of_fields() {
    assert_current(
        "definitions.md",
        &muster_config::definition::field_reference(),
    );
}

#[test]
fn the_reference_of_differences_is_openapi_and_the_tables_of_validate() {
    let openapi = document("openapi.json");
    let mut by_area = BTreeMap::<&str, BTreeSet<String>>::new();
    for (_, path, operation) in operations(&openapi) {
        if operation["x-not-in-consul"] == true {
            let area = path.split('/').nth(2).expect("a path below /v1/");
            by_area.entry(area).or_default().insert(format!("`{path}`"));
        }
    }
    let added = by_area
        .into_values()
        .map(|paths| format!("- {}\n", Vec::from_iter(paths).join(", ")));

    assert_current(
        "consul.md",
        &[
            added.collect(),
            muster_config::changed_key_reference(),
            muster_config::ignored_key_reference(),
        ],
    );
}

#[test]
fn the_reference_of_findings_is_the_table_of_codes() {
    let [outages, risks, notes, of_explain, incidents] = muster_explain::rules::code_reference();
    let (thresholds, timeline) = (filled("thresholds.txt"), filled("timeline.txt"));
    assert_current(
        "findings.md",
        &[
            outages, risks, thresholds, notes, of_explain, incidents, timeline,
        ],
    );
}

#[test]
fn the_reference_of_limits_has_the_values_of_the_constants() {
    assert_current("limits.md", &[filled("limits.txt")]);
}

/// `tests/tidy/environment.rs` compares the page with the variables in the sources.
#[test]
fn the_reference_of_variables_is_their_table() {
    assert_current("environment.md", &[filled("environment.txt")]);
}

fn help(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_muster"))
        .args(args)
        .env_clear()
        .output()
        .expect("the binary runs");
    assert!(output.status.success(), "muster {args:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_reference_of_commands_is_their_help() {
    const SHARED: &str = "\nConnection flags:\n";

    let listed = help(&["help", "-all"]);
    let (_, listed) = listed.split_once("Commands:\n").expect("a list");
    let names = listed
        .lines()
        .map_while(|line| line.strip_prefix("  ")?.split("  ").next());

    let mut sections = Vec::new();
    let mut shared = BTreeSet::new();
    for name in names {
        let words: Vec<&str> = name.split(' ').chain(["-help"]).collect();
        let mut text = help(&words);
        if let Some(at) = text.find(SHARED) {
            shared.insert(text.split_off(at)[SHARED.len()..].to_owned());
            text += "\nIt also takes the connection flags.";
        }
        sections.push(format!("## {name}\n\n```text\n{}\n```\n", text.trim_end()));
    }
    assert!(sections.len() > 100 && shared.len() == 1, "{shared:?}");

    let shared = shared.pop_first().expect("there is one");
    let first = format!(
        "## Connection flags\n\n```text\n{}\n```\n",
        shared.trim_end()
    );
    sections.insert(0, first);
    assert_current("commands.md", &[sections.join("\n")]);
}

/// Each with its method and its path.
fn operations(openapi: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    let paths = openapi["paths"].as_object().expect("paths");
    paths.iter().flat_map(|(path, item)| {
        let methods = item.as_object().expect("operations").iter();
        methods
            .filter(|(method, _)| *method != "parameters")
            .map(move |(method, operation)| (method, path, operation))
    })
}

#[test]
fn the_reference_of_endpoints_is_openapi() {
    let openapi = document("openapi.json");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name_of = |parameter: &Value| {
        let reference = parameter["$ref"].as_str();
        let shared = reference.and_then(|it| openapi.pointer(it.trim_start_matches('#')));
        format!("`{}`", text(&shared.unwrap_or(parameter)["name"]))
    };

    let mut tables = BTreeMap::<String, String>::new();
    let mut notes = BTreeMap::<String, String>::new();
    let mut ids = BTreeSet::new();
    for (method, path, operation) in operations(&openapi) {
        let id = operation["operationId"].as_str();
        assert!(
            id.is_some_and(|id| ids.insert(id)),
            "{method} {path} needs its own operationId"
        );

        let endpoint = format!("`{} {path}`", method.to_uppercase());
        let tag = text(&operation["tags"][0]);
        if let Some(description) = operation["description"].as_str() {
            *notes.entry(tag.clone()).or_default() += &format!("\n{endpoint}: {description}\n");
        }

        let mut summary = text(&operation["summary"]);
        if operation["x-not-in-consul"] == true {
            summary += " Not in Consul.";
        }
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let row = format!(
            "| {endpoint} | {summary} | {} | {} |\n",
            parameters.map(name_of).collect::<Vec<_>>().join(", "),
            text(&operation["x-permission"]),
        );
        *tables.entry(tag).or_default() += &row;
    }

    let head = "| endpoint | what it does | parameters | permission |\n|---|---|---|---|";
    let sections = tables.iter().map(|(tag, rows)| {
        let notes = notes.remove(tag).unwrap_or_default();
        format!("## {tag}\n\n{head}\n{rows}{notes}")
    });
    assert_current("endpoints.md", &[sections.collect::<Vec<_>>().join("\n")]);
}

#[test]
fn openapi_has_every_route_with_its_permission_and_no_other() {
    let served: BTreeSet<_> = route_permissions()
        .map(|(method, path, needed)| {
            (
                method.to_lowercase(),
                path,
                needed.map(|one| one.to_string()),
            )
        })
        .collect();
    let openapi = document("openapi.json");
    let mut described = BTreeSet::new();
    for (path, item) in openapi["paths"].as_object().expect("paths") {
        let covers = |route: &&str| {
            route == path || route.len() > 1 && route.ends_with('/') && path.starts_with(route)
        };
        let route = served
            .iter()
            .map(|(_, route, _)| *route)
            .filter(covers)
            .max_by_key(|route| route.len());
        let route = route
            .unwrap_or_else(|| panic!("docs/reference/openapi.json has {path}, which is no route"));
        for (method, operation) in item
            .as_object()
            .expect("operations")
            .iter()
            .filter(|(method, _)| *method != "parameters")
        {
            assert!(
                operation["summary"].is_string() && operation["responses"].is_object(),
                "{method} {path}"
            );
            described.insert((
                method.clone(),
                route,
                operation["x-permission"].as_str().map(str::to_owned),
            ));
        }
    }
    let (missing, surplus): (Vec<_>, Vec<_>) = (
        served.difference(&described).collect(),
        described.difference(&served).collect(),
    );
    assert!(
        missing.is_empty() && surplus.is_empty(),
        "docs/reference/openapi.json lacks {missing:?}, and ROUTES lacks {surplus:?}"
    );
    assert_references_lead_somewhere(&openapi, &openapi);
}

fn assert_references_lead_somewhere(whole: &Value, part: &Value) {
    if let Some(reference) = part["$ref"].as_str() {
        assert!(
            whole.pointer(reference.trim_start_matches('#')).is_some(),
            "{reference}"
        );
    }
    let inner = part.as_array().into_iter().flatten().chain(
        part.as_object()
            .into_iter()
            .flat_map(|fields| fields.values()),
    );
    inner.for_each(|value| assert_references_lead_somewhere(whole, value));
}
