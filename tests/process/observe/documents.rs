//! The reference tables in `docs/` match the code.

use super::document;
use muster::agent::http::route_permissions;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

const END: &str = "<!-- end of generated text -->";

fn assert_current(name: &str, generated: &str) {
    let path = format!("{}/docs/{name}", env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(&path).expect("the page");
    let start = page
        .find("<!-- generated from")
        .and_then(|at| Some(at + page[at..].find('\n')?))
        .expect("where the text begins");
    let current = format!(
        "{}\n\n{generated}\n{}",
        &page[..start],
        &page[page.find(END).expect("where it ends")..]
    );
    match std::env::var_os("UPDATE_DOCS") {
        Some(_) => fs::write(&path, current).expect("written"),
        None => assert!(
            page == current,
            "docs/{name} is out of date. Run: UPDATE_DOCS=1 cargo test --test process observe::documents"
        ),
    }
}

#[test]
fn the_reference_of_keys_is_the_table_of_keys() {
    assert_current("configuration.md", &muster::config::key_reference());
}

#[test]
fn the_reference_of_metrics_is_the_table_of_metrics() {
    assert_current("metrics.md", &muster::api::metrics::metric_reference());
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
        let route =
            route.unwrap_or_else(|| panic!("docs/openapi.json has {path}, which is no route"));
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
        "docs/openapi.json lacks {missing:?}, and ROUTES lacks {surplus:?}"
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
