//! The findings of `/v1/explain/`. A page does not wait long for them, and asks other agents only on request.

use super::Shown;
use super::visit::{UiCall, UiSource, Visit, items, settled, string};
use super::widgets::{button, mark, prose, section};
use maud::{Markup, html};
use muster_api::ApiError;
use muster_query::browse::{Browse, BrowseSubject, BrowsedPage, ListedEntity};
use serde_json::Value;

/// An explanation reads every instance of the service, which beyond this is too costly to repeat.
const MAX_INSTANCES: u32 = 1_000;
const MAX_FINDINGS: usize = 12;

pub(super) fn finding(finding: &Value) -> Markup {
    finding_with(finding, html! {})
}

/// `link` follows the summary.
pub(super) fn finding_with(finding: &Value, link: Markup) -> Markup {
    let (severity, next_step) = (string(&finding["Severity"]), string(&finding["NextStep"]));
    html! { li {
        @if severity == "ok" { (mark("unknown", "note")) } @else { (mark(severity, severity)) }
        div { (prose(string(&finding["Summary"]))) (link) @if !next_step.is_empty() { span.cause { (prose(next_step)) } } }
    } }
}

/// Changes with the health of `rows`, so that an explanation is never older than the page around it.
fn round(rows: &[ListedEntity]) -> u64 {
    rows.iter()
        .filter_map(|row| row.cause.as_ref())
        .fold(rows.len() as u64, |sum, cause| {
            sum.wrapping_add(cause.check.modify_index())
        })
}

/// The diagnosis of `subject`, unless that is too costly.
fn diagnosis<'a>(
    visit: &Visit<'a>,
    subject: &str,
    round: u64,
    instances: u32,
) -> Option<Shown<Result<&'a Value, ApiError>>> {
    let (path, is_thorough) = (format!("explain/{subject}"), visit.param("do") == "ask");
    let (call, round) = if is_thorough {
        (UiCall::polled(&path, 60_000), 0)
    } else {
        (UiCall::polled(&path, 3_000).with("quick", ""), round)
    };
    (is_thorough || instances <= MAX_INSTANCES)
        .then(|| settled(visit.json(UiSource::Api(call), round, is_thorough)))
}

/// The node and the ID of each instance of a service that a prepared query returns as the holder of its lock.
pub(super) fn lock_holders<'a>(
    visit: &Visit<'a>,
    name: &str,
    all: &BrowsedPage,
) -> Vec<[&'a str; 2]> {
    let asked = diagnosis(
        visit,
        &format!("service/{name}"),
        round(&all.members),
        all.total,
    );
    let Some(Ok(Ok(diagnosis))) = asked else {
        return Vec::new();
    };

    let holders = items(&diagnosis["Findings"])
        .iter()
        .filter(|it| it["Code"] == "lock-holder");
    holders
        .map(|it| [&it["Node"], &it["ServiceID"]].map(string))
        .collect()
}

fn explanation(
    visit: &Visit<'_>,
    subject: &str,
    round: u64,
    instances: u32,
    is_relevant: &dyn Fn(&Value) -> bool,
) -> Markup {
    let asked = diagnosis(visit, subject, round, instances);
    let is_thorough = visit.param("do") == "ask";

    let content = html! { .card {
        @match asked {
            Some(Ok(Ok(diagnosis))) => ul.feed {
                li { b { (prose(string(&diagnosis["Verdict"]))) } }
                @let relevant = Vec::from_iter(items(&diagnosis["Findings"]).iter().filter(|one| is_relevant(one)));
                @for one in relevant.iter().take(MAX_FINDINGS) { (finding(one)) }
                @if relevant.len() > MAX_FINDINGS { li.muted { "There are more: see muster explain." } }
                @for source in items(&diagnosis["NotAsked"]).iter().filter(|_| is_thorough) {
                    li.muted { "Not asked: " (prose(string(source))) }
                }
            },
            Some(Ok(Err(error))) => ul.feed { li { (mark("unknown", "unknown")) (prose(&error.text)) } },
            Some(Err(_)) => ul.feed { li.muted { "Collecting the evidence…" } },
            None => {}
        }
        @if !is_thorough && visit.is_local() { footer {
            small { "An agent may have registrations that have not reached the catalog." }
            (button("", "?do=ask#explanation", "Ask the agents"))
        } }
    } };
    section("Explanation", content)
}

pub(super) fn service(visit: &Visit<'_>, name: &str, all: &BrowsedPage) -> Markup {
    explanation(
        visit,
        &format!("service/{name}"),
        round(&all.members),
        all.total,
        &|_| true,
    )
}

pub(super) fn member(visit: &Visit<'_>, row: &ListedEntity) -> Markup {
    let (node, round) = (
        row.node.spec.name.as_str(),
        round(std::slice::from_ref(row)),
    );
    let Some(service) = &row.service else {
        return explanation(visit, &format!("node/{node}"), round, 0, &|_| true);
    };
    let instances = visit
        .browse(Browse::first(
            0,
            BrowseSubject::InstancesOf(service.name().to_string()),
        ))
        .map_or(u32::MAX, |all| all.total);
    let is_relevant = |one: &Value| {
        one["ServiceID"].is_null() || one["ServiceID"] == service.id() && one["Node"] == node
    };
    explanation(
        visit,
        &format!("service/{}", service.name()),
        round,
        instances,
        &is_relevant,
    )
}
