//! Q9: an agent shows the services and checks that it has acknowledged, also after a power loss, and the catalog
//! follows promptly. Its endpoints obey the token's permissions.
//!
//! Each service, check and status is a register of its own, with a unique value for each registration.

use super::excuses::LAG;
use super::{ApiCall, ApiRun, BEAT, PRIMARY};
use crate::availability::REJOINING;
use crate::state_model::CatalogNode;
use muster_checker::Nanos;
use serde_json::Value;
use sim_record::Violation;
use sim_record::judgements::judges;

/// The service that limited tokens register. Their permissions may end before it reaches the catalog.
pub const GUEST: &str = "guest";

/// The reason of all maintenance. Enabling it again would keep the first reason anyway.
pub const REASON: &str = "upgrade";

const ID: &str = "Q9-own-registrations";
const NODE_MAINTENANCE: &str = "_node_maintenance";

#[derive(Debug, Clone, PartialEq, Eq)]
enum LocalItem {
    /// Its value is the port.
    Service(String),
    /// Its value is the notes.
    Check(String),
    /// The status of a check. It is not synced to disk.
    Status(String),
}

/// A write to one item. `None` removes it.
struct LocalWrite<'a> {
    call: &'a ApiCall,
    item: LocalItem,
    value: Option<String>,
    /// Whether it has certainly set this value.
    is_certain: bool,
}

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let calls = || {
        run.calls
            .iter()
            .filter(|call| call.url.path.starts_with("agent/"))
    };
    let writes: Vec<LocalWrite<'_>> = calls().flat_map(writes_of).collect();
    let reads = calls()
        .filter(|call| call.method == "GET" && call.status() == Some(200))
        .filter_map(|call| wrong_read(run, &writes, call));
    let unsynced = writes
        .iter()
        .filter_map(|write| unsynced(run, &writes, write));
    reads
        .chain(unsynced)
        .chain(calls().filter_map(|call| misauthorized(run, call)))
        .chain(calls().filter_map(|call| unanswered(run, call)))
        .collect()
}

fn unanswered(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let is_due = judges(ID, run.must_succeed(call));
    (is_due && call.response.is_none()).then(|| call.violates(ID, "the agent does not respond"))
}

fn writes_of(call: &ApiCall) -> Vec<LocalWrite<'_>> {
    let (body, url) = (call.json(), &call.url);
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let check = |id: String, of: Option<&Value>| {
        [
            (
                LocalItem::Check(id.clone()),
                of.map(|it| text(&it["Notes"])),
            ),
            (LocalItem::Status(id), None),
        ]
    };
    let reason = (url.param("enable") == Some("true")).then(|| REASON.to_owned());
    let changes = match url.segments()[1..] {
        _ if call.method != "PUT"
            || call
                .status()
                .is_some_and(|status| (400..500).contains(&status)) =>
        {
            Vec::new()
        }
        ["check", "update", BEAT] => Vec::new(),
        ["service", "register"] => {
            let checks = body
                .get("Check")
                .into_iter()
                .flat_map(|it| check(text(&it["CheckID"]), Some(it)));
            checks
                .chain([(
                    LocalItem::Service(text(&body["ID"])),
                    Some(text(&body["Port"])),
                )])
                .collect()
        }
        ["service", "deregister", id] => {
            let checks = [format!("{id}-ttl"), format!("_service_maintenance:{id}")]
                .into_iter()
                .flat_map(|id| check(id, None));
            checks
                .chain([(LocalItem::Service(id.to_owned()), None)])
                .collect()
        }
        ["service", "maintenance", id] => vec![(
            LocalItem::Check(format!("_service_maintenance:{id}")),
            reason,
        )],
        ["maintenance"] => vec![(LocalItem::Check(NODE_MAINTENANCE.to_owned()), reason)],
        ["check", "register"] => check(text(&body["ID"]), Some(&body)).into(),
        ["check", "deregister", id] => check(id.to_owned(), None).into(),
        ["check", "update", id] => vec![(
            LocalItem::Status(id.to_owned()),
            Some(text(&body["Status"])),
        )],
        _ => Vec::new(),
    };
    changes
        .into_iter()
        .map(|(item, value)| LocalWrite {
            call,
            item,
            value,
            is_certain: call.status() == Some(200),
        })
        .collect()
}

/// The values that an item may have for a read. A write without a response may arrive until its agent restarts.
/// One whose response has warned that it is not stored may be undone by that.
fn possible<'a>(
    run: &ApiRun,
    writes: &'a [LocalWrite<'_>],
    item: &LocalItem,
    read: &ApiCall,
) -> (Vec<Option<&'a str>>, Option<&'a ApiCall>) {
    let of_item = || {
        writes.iter().filter(|write| {
            write.call.agent == read.agent
                && write.item == *item
                && write.call.time.start < read.time.end
        })
    };
    let last = of_item().rfind(|write| write.is_certain && write.call.time.end < read.time.start);
    let may_be_later = |write: &&LocalWrite<'_>| {
        let is_in_flight = |last: &ApiCall| {
            write.call.response.is_none() && !has_restarted(run, write.call, last.time.start)
        };
        last.is_none_or(|last| {
            write.call.time.end > last.call.time.start || is_in_flight(last.call)
        })
    };
    let values = of_item()
        .filter(may_be_later)
        .map(|write| write.value.as_deref());
    (
        values.chain(last.is_none().then_some(None)).collect(),
        last.map(|write| write.call),
    )
}

fn wrong_read(run: &ApiRun, writes: &[LocalWrite<'_>], call: &ApiCall) -> Option<Violation> {
    let (rows, permissions) = (&call.response.as_ref()?.body, run.permissions_of(call));
    if call.secret().is_some() {
        let is_readable = |row: &Value| {
            let name = row
                .get("Service")
                .or(row.get("ServiceName"))
                .and_then(Value::as_str)
                .filter(|name| !name.is_empty());
            let (resource, name) = name
                .map_or(("node", row["Node"].as_str().unwrap_or_default()), |name| {
                    ("service", name)
                });
            permissions
                .iter()
                .flatten()
                .any(|may| may.reads(resource, name))
        };
        let (id, _) = rows
            .as_object()?
            .iter()
            .find(|(_, row)| !is_readable(row))?;
        return Some(call.violates(ID, &format!("the token may not read {id}")));
    }
    writes
        .iter()
        .filter(|write| write.call.agent == call.agent)
        .find_map(|LocalWrite { item, .. }| {
            let (values, last) = possible(run, writes, item, call);
            let actual = match (item, &*call.url.path) {
                (LocalItem::Service(id), "agent/services") => {
                    rows.get(id).map(|row| row["Port"].to_string())
                }
                (LocalItem::Check(id), "agent/checks") => {
                    rows[id]["Notes"].as_str().map(str::to_owned)
                }
                (LocalItem::Status(id), "agent/checks")
                    if !values.contains(&None) && !has_restarted(run, last?, call.time.end) =>
                {
                    rows[id]["Status"].as_str().map(str::to_owned)
                }
                _ => return None,
            };
            (!values.contains(&actual.as_deref())).then(|| {
                call.violates(
                    ID,
                    &format!("{item:?} is {actual:?}, and must be one of {values:?}"),
                )
            })
        })
}

fn has_restarted(run: &ApiRun, since: &ApiCall, until: Nanos) -> bool {
    run.datacenters[PRIMARY]
        .boots
        .iter()
        .any(|boot| boot.agent == since.agent && (since.time.start..=until).contains(&boot.at))
}

/// The catalog shows the last write of an item soon after it, and in any case at the end of the run.
fn unsynced(run: &ApiRun, writes: &[LocalWrite<'_>], write: &LocalWrite<'_>) -> Option<Violation> {
    let LocalWrite {
        call, item, value, ..
    } = write;
    let due = call.time.end + LAG;
    // Only the next full sync repairs what was changed in the catalog behind the agent's back.
    let bypasses = |other: &ApiCall| {
        other.url.path.starts_with("catalog/")
            && other.body.contains(&format!("\"{}\"", call.agent))
            && other.time.start < due
    };
    let is_bypassed = || {
        run.was_restored(call.time.start.saturating_sub(REJOINING)..due)
            || run.calls.iter().any(bypasses)
    };

    let time = call.time.start..due;
    let is_timed = run.availability.syncs_promptly(call.agent, &time) && !is_bypassed();
    let due = if judges(ID, is_timed) {
        due.min(run.end)
    } else {
        run.end
    };
    let read = ApiCall {
        time: due - LAG..due,
        ..ApiCall::clone(call)
    };
    let (values, last) = possible(run, writes, item, &read);
    let is_volatile = matches!(item, LocalItem::Status(_))
        && (values.contains(&None) || has_restarted(run, call, due));
    if !write.is_certain
        || is_volatile
        || *item == LocalItem::Service(GUEST.into())
        || is_timed && last != Some(call) && values.len() > 1
    {
        return None;
    }
    let model = &run.datacenters[PRIMARY].during(due..due).last()?.model;
    let actual = model
        .catalog
        .node(&call.agent.to_string())
        .and_then(|node| in_catalog(node, item));
    let why = || {
        format!(
            "{} ms later the catalog has {actual:?} for {item:?}, and not {value:?}",
            (due - call.time.end) / 1_000_000
        )
    };
    let is_wrong = !values.contains(&actual.as_deref()) && actual != *value;
    is_wrong.then(|| Violation {
        at: due,
        ..call.violates(ID, &why())
    })
}

fn in_catalog(node: &CatalogNode, item: &LocalItem) -> Option<String> {
    match item {
        LocalItem::Service(id) => node
            .services
            .get(id)
            .map(|service| service.port.to_string()),
        LocalItem::Check(id) => node.checks.get(id).map(|check| check.notes.clone()),
        LocalItem::Status(id) => node
            .checks
            .get(id)
            .map(|check| check.status.as_str().to_owned()),
    }
}

fn misauthorized(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let (body, node) = (call.json(), call.agent.to_string());
    let (resource, name) = match call.url.segments()[1..] {
        ["service", "register"] => ("service", body["Name"].as_str()?),
        ["maintenance"] | ["check", "register"] => ("node", &*node),
        _ => return None,
    };
    let may_be = |wanted| {
        run.permissions_of(call)
            .iter()
            .any(|may| may.as_ref().is_some_and(|may| may.writes(resource, name)) == wanted)
    };
    match call.status()? {
        200 if !may_be(true) => Some(call.violates(ID, "the token lacks a permission")),
        403 if !may_be(false) && run.is_timed(call) => {
            Some(call.violates(ID, "the token has the permission"))
        }
        _ => None,
    }
}
