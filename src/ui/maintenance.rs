//! Maintenance mode. This agent's own goes through its API. Any other is requested by a check in the catalog, which the
//! node's agent turns into its own maintenance; see [`CATALOG_MAINTENANCE`].

use super::forms::{self, FormControl};
use super::visit::{UiCall, Visit, unexpected};
use super::widgets::{button, copyable, notice, text};
use super::{Shown, redirect};
use maud::{Markup, html};
use muster_acl::Resource;
use muster_node::antientropy::CONSUL_SERVICE;
use muster_node::local::CATALOG_MAINTENANCE;
use muster_query::browse::{HealthGrade, ListedEntity};
use muster_query::{Query, RowFilter, Rows};
use muster_state::checks::{Check, SERF_HEALTH};
use serde_json::json;
use std::sync::Arc;

const KEPT_IN_CATALOG: &str = "No agent manages it, so the maintenance is kept in the catalog. Deregistering it ends the maintenance too.";

/// Who keeps the maintenance of a node or instance.
#[derive(Clone, Copy, PartialEq)]
enum MaintenanceKeeper {
    ThisAgent,
    /// It follows requests in the catalog.
    OtherAgent,
    /// An external node, or the service `consul`, which the leader registers.
    Catalog,
}

fn maintenance_check(row: &ListedEntity) -> Option<&Check> {
    row.cause
        .as_ref()
        .filter(|_| row.grade() == HealthGrade::Maintenance)
        .map(|cause| &*cause.check)
}

fn is_request(check: &Check) -> bool {
    check.id().starts_with(CATALOG_MAINTENANCE)
}

fn checks_on<'a>(visit: &Visit<'a>, node: &str) -> Shown<&'a [Arc<Check>]> {
    let query = Query::HealthNode {
        node: node.to_owned(),
        choice: RowFilter::default(),
    };
    match visit.rows(query, 0)? {
        Rows::Checks(checks) => Ok(checks),
        _ => unexpected(),
    }
}

/// `id` is that of an instance, or empty for the node.
fn keeper(visit: &Visit<'_>, node: &str, id: &str) -> Shown<MaintenanceKeeper> {
    if id == CONSUL_SERVICE {
        return Ok(MaintenanceKeeper::Catalog);
    }
    if visit.is_local() && node.eq_ignore_ascii_case(&visit.site.node) {
        return Ok(MaintenanceKeeper::ThisAgent);
    }

    let checks = checks_on(visit, node)?;

    Ok(if checks.iter().any(|check| check.id() == SERF_HEALTH) {
        MaintenanceKeeper::OtherAgent
    } else {
        MaintenanceKeeper::Catalog
    })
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

/// Says so while a maintenance, or its end, is only in the catalog.
pub(super) fn progress(visit: &Visit<'_>, row: &ListedEntity) -> Shown<Markup> {
    let Some(active) = maintenance_check(row) else {
        return Ok(html! {});
    };
    let (node, id) = (row.node.spec.name.as_str(), active.service_id());
    let keeper = keeper(visit, node, id)?;
    let is_ending = checks_on(visit, node)?.iter().any(|check| {
        is_request(check) && check.service_id() == id && !check.status().is_critical()
    });

    let content = if is_ending {
        html! {
            b { "The agent on " (text(node)) " has not ended the maintenance yet." }
            " It does so as soon as it reaches the servers. To end it at once, run this there:"
            (command_to_end(id))
        }
    } else if !is_request(active) {
        return Ok(html! {});
    } else if matches!(
        keeper,
        MaintenanceKeeper::ThisAgent | MaintenanceKeeper::OtherAgent
    ) {
        html! {
            b { "The agent on " (text(node)) " has not taken over the maintenance yet." }
            " It does so as soon as it reaches the servers. Until then the maintenance is only "
            "in the catalog, and a graceful leave would end it."
        }
    } else {
        html! { (KEPT_IN_CATALOG) }
    };
    Ok(html! { #maintenance { (notice("warning", content)) } })
}

fn command_to_end(id: &str) -> Markup {
    let service = match id {
        "" => String::new(),
        id => format!(" -service='{}'", id.replace('\'', r"'\''")),
    };
    copyable(&format!("muster maint -disable{service}"))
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

/// The write that ends `active`, or else starts maintenance.
fn call(
    keeper: MaintenanceKeeper,
    node: &str,
    id: &str,
    active: Option<&Check>,
    reason: &str,
) -> UiCall {
    let in_catalog = |verb: &str, check_id: &str, name: &str, status: &str| {
        let check = json!({"Node": node, "CheckID": check_id, "ServiceID": id, "Name": name, "Status": status, "Notes": reason});
        UiCall::new("PUT", "txn").sending(&json!([{"Check": {"Verb": verb, "Check": check}}]))
    };
    let request = format!("{CATALOG_MAINTENANCE}{id}");

    match (keeper, active) {
        (MaintenanceKeeper::ThisAgent, _) if !active.is_some_and(is_request) => {
            let path = match id {
                "" => "agent/maintenance".to_owned(),
                id => format!("agent/service/maintenance/{id}"),
            };
            UiCall::new("PUT", path)
                .with("enable", &active.is_none().to_string())
                .with("reason", reason)
        }
        (_, None) => in_catalog("set", &request, "Maintenance", "critical"),
        // It replaces a request to start, which the agent may be following just now.
        (MaintenanceKeeper::ThisAgent | MaintenanceKeeper::OtherAgent, Some(_)) => {
            in_catalog("set", &request, "End of maintenance", "passing")
        }
        (MaintenanceKeeper::Catalog, Some(check)) => {
            in_catalog("delete", check.id(), "Maintenance", "critical")
        }
    }
}

/// Ends the maintenance that `active` stands for, or else starts one.
fn switch(visit: &Visit<'_>, row: &ListedEntity, active: Option<&Check>) -> Shown {
    let node = row.node.spec.name.as_str();
    let id = row.service.as_ref().map_or("", |service| service.id());
    let keeper = keeper(visit, node, id)?;
    let starts = active.is_none();
    let submit = if starts {
        "Start maintenance"
    } else {
        "End maintenance"
    };
    let title = format!("{submit} of {}?", if id.is_empty() { node } else { id });

    let reason = visit.posted("reason").unwrap_or_default();
    let call = call(keeper, node, id, active, reason);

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
    let consequences = html! {
        p {
            @if id.is_empty() { "Every instance on this node" } @else { "This instance" }
            @if starts { " will be hidden from DNS and from ?passing queries until the maintenance is ended." }
            @else { " will be visible again if its checks pass." }
        }
        @if starts && keeper == MaintenanceKeeper::Catalog { div { (KEPT_IN_CATALOG) } }
    };
    Ok(forms::confirmation(
        title,
        consequences,
        form,
        "primary",
        submit,
    ))
}
