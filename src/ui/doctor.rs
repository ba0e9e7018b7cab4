//! The report of `muster doctor`, and the timeline.

use super::visit::{UiCall, UiSource, Visit, items, string};
use super::widgets::{self, mark, notice, prose, section, time};
use super::{Diversion, Screen, Shown, explain};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_api::ApiError;
use muster_model::Timestamp;
use serde_json::Value;

/// A report asks every agent, so an open page repeats it only this often, in milliseconds.
const REPORT_POLL: u64 = 60_000;
const TIMELINE_POLL: u64 = 3_000;
const MAX_EVENTS: usize = 10;

pub(super) fn page(visit: &Visit<'_>) -> Shown {
    if !visit.is_local() {
        let text = "Only an agent of this datacenter can ask the others. Open the web UI of one.";
        return Err(Diversion::Failed(ApiError::bad_request(text)));
    }
    if let Some(denied) = widgets::denial(visit, Resource::Operator.read(), b"") {
        return Err(Diversion::Failed(denied));
    }

    let call = UiCall::polled("explain/cluster", REPORT_POLL);
    let report = visit.json(UiSource::Api(call), 0, true)?;
    let tone = match string(&report["Status"]) {
        "ok" => "passing",
        status => status,
    };
    let findings = items(&report["Findings"]);
    let not_asked = items(&report["NotAsked"]);

    let list = html! { @if findings.len() + not_asked.len() > 0 { ul.feed.card {
        @for one in findings { (finding(visit, one)) }
        @if let Some(more @ 1..) = report["Omitted"].as_u64() { li.muted { (more) " more findings are not shown." } }
        @for source in not_asked { li { (mark("unknown", "unknown")) div { "Not checked: " (prose(string(source))) "." } } }
    } } };
    let body = html! {
        (notice(tone, html! { b { (prose(string(&report["Verdict"]))) } }))
        @if let Some(at) = Timestamp::parse_rfc3339(string(&report["Time"])) {
            p.muted { "As of " (time(at)) ". The agents are asked again every minute." }
        }
        (section("Findings", list))
        (timeline(visit))
    };
    Ok(Screen {
        is_first_hand: true,
        ..Screen::new("Doctor", body)
    })
}

/// A finding with a link to the page of its service or node, which has the explanation.
fn finding(visit: &Visit<'_>, finding: &Value) -> Markup {
    let (service, node) = (string(&finding["Service"]), string(&finding["Node"]));
    if service.is_empty() {
        let link = html! { @if !node.is_empty() { " " a href=(visit.href("nodes", &[node])) { "Open the node" } } };
        return explain::finding_with(finding, link);
    }

    // As the overview grades a service with a critical instance.
    html! { li {
        (mark("critical", "critical"))
        div { (prose(string(&finding["Summary"]))) " " a href=(visit.href("services", &[service])) { "See why" } }
    } }
}

/// The last events of the day, newest first. A page does not wait for them.
pub(super) fn timeline(visit: &Visit<'_>) -> Markup {
    if !visit.is_local() {
        return html! {};
    }

    let call = UiCall::polled("explain/timeline", TIMELINE_POLL);
    let call = call.with("quick", "").with("since", "24h");
    let events = items(&visit.extra(UiSource::Api(call))["Events"]);

    let list = html! { @if !events.is_empty() { ul.feed.card {
        @for event in events.iter().rev().take(MAX_EVENTS) { li {
            @if let Some(at) = Timestamp::parse_rfc3339(string(&event["Time"])) { (time(at)) }
            div { (prose(string(&event["Summary"]))) }
        } }
    } } };
    section("Timeline", list)
}
