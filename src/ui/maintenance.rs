//! Maintenance mode: at this agent for what is registered here, and otherwise in the catalog.

use super::forms::{self, FormControl};
use super::visit::{UiCall, UiSource, Visit, settled};
use super::widgets::{button, copyable, text};
use super::{Screen, Shown, redirect};
use crate::acl::Resource;
use crate::logic::local::CATALOG_MAINTENANCE;
use crate::logic::query::browse::{HealthGrade, ListedEntity};
use crate::state::checks::Check;
use maud::{Markup, html};
use serde_json::json;

fn maintenance_check(row: &ListedEntity) -> Option<&Check> {
    row.cause
        .as_ref()
        .filter(|_| row.grade() == HealthGrade::Maintenance)
        .map(|cause| &*cause.check)
}

pub(super) fn action(visit: &Visit<'_>, row: &ListedEntity) -> Markup {
    match maintenance_check(row) {
        Some(check) => button(
            "primary",
            &format!("{}?do=resume", visit.owner_href(check)),
            "End maintenance",
        ),
        None => button("", "?do=maintain", "Start maintenance"),
    }
}

/// The form that the URL asks for, if any.
pub(super) fn page(visit: &Visit<'_>, row: &ListedEntity) -> Option<Shown> {
    match (visit.param("do"), maintenance_check(row)) {
        ("maintain", _) => Some(switch(visit, row, None)),
        ("resume", Some(check)) if check.service_id().is_empty() == row.service.is_none() => {
            Some(switch(visit, row, Some(check)))
        }
        ("resume", _) => Some(redirect(visit.here())),
        _ => None,
    }
}

/// Ends the maintenance that `active` stands for, or else starts one.
fn switch(visit: &Visit<'_>, row: &ListedEntity, active: Option<&Check>) -> Shown {
    let (node, id) = (
        row.node.spec.name.as_str(),
        row.service.as_ref().map_or("", |service| service.id()),
    );
    // The leader registers the service `consul`, so no agent knows it.
    let is_own = visit.is_local() && node.eq_ignore_ascii_case(&visit.site.node) && id != "consul";
    let at_agent = active.map_or(is_own, |check| !check.id().starts_with(CATALOG_MAINTENANCE));
    let (starts, reason) = (active.is_none(), visit.posted("reason").unwrap_or_default());
    let submit = if starts {
        "Start maintenance"
    } else {
        "End maintenance"
    };
    let title = format!("{submit} of {}?", if id.is_empty() { node } else { id });
    if !is_own && (at_agent || starts && removes_catalog_maintenance(visit, node)?) {
        let service = if id.is_empty() {
            String::new()
        } else {
            format!(" -service='{}'", id.replace('\'', r"'\''"))
        };
        let body = html! { .card.dialog {
            p {
                @if starts { "The agent on " (text(node)) " runs an older release, which only its own API can put into maintenance." }
                @else { "It was started at the agent on " (text(node)) ", so only that agent can end it." }
                " Run this there:"
            }
            (copyable(&format!("muster maint -{}{service}", if starts { "enable" } else { "disable" })))
        } };
        return Ok(Screen::new(title, body));
    }
    let call = if at_agent {
        let path = if id.is_empty() {
            "agent/maintenance".to_owned()
        } else {
            format!("agent/service/maintenance/{id}")
        };
        UiCall::new("PUT", path)
            .with("enable", &starts.to_string())
            .with("reason", reason)
    } else {
        let check_id = active.map_or_else(
            || format!("{CATALOG_MAINTENANCE}{id}"),
            |check| check.id().to_owned(),
        );
        let check = json!({"Node": node, "CheckID": check_id, "ServiceID": id, "Name": "Maintenance", "Status": "critical", "Notes": reason});
        UiCall::new("PUT", "txn").sending(
            &json!([{"Check": {"Verb": if starts { "set" } else { "delete" }, "Check": check}}]),
        )
    };
    let mut form = forms::submit(visit, call, &visit.here(), "done")?;
    let (resource, name) = row
        .service
        .as_ref()
        .map_or((Resource::Node, node), |service| {
            (Resource::Service, service.name())
        });
    form.needs(resource.write(), name.as_bytes());
    if starts {
        form.field(
            FormControl::Line,
            "reason",
            "Reason",
            "Shown to whoever wonders why it is hidden.",
            "",
        );
    }
    let consequences = html! { p {
        @if id.is_empty() { "Every instance on this node" } @else { "This instance" }
        @if starts { " will be hidden from DNS and from ?passing queries until the maintenance is ended." }
        @else { " will be visible again if its checks pass." }
    } };
    Ok(forms::confirmation(
        title,
        consequences,
        form,
        "primary",
        submit,
    ))
}

/// Before 0.3, anti-entropy removes every check that the agent does not know.
fn removes_catalog_maintenance(visit: &Visit<'_>, node: &str) -> Shown<bool> {
    let releases = settled(visit.json(UiSource::Releases, 0, true))?
        .ok()
        .filter(|_| visit.is_local());
    let release = releases.and_then(|releases| releases[node].as_str());
    Ok(release.is_some_and(|release| {
        release.is_empty() || release.starts_with("0.1.") || release.starts_with("0.2.")
    }))
}
