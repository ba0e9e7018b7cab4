//! Sessions and what depends on them, in Consul's form: locks and prepared queries.

use super::record::{ConsulRow, compact, nanos};
use muster_model::{NodeName, SessionId, quote};
use muster_state::kv::LockAndTtl;
use muster_state::queries::{PreparedQuery, QuerySpec, ServiceQuery, TemplateSpec, check_template};
use muster_state::sessions::{Behavior, ServiceCheck, Session, SessionSpec, SessionTtl};
use serde_json::{Value, json};

/// Parses the lock of one of Consul's keys. `session` is empty if nobody holds it.
pub fn read_lock(lock_index: u64, session: &str) -> Result<Option<Box<LockAndTtl>>, String> {
    let session = (!session.is_empty())
        .then(|| SessionId::parse(session))
        .transpose()
        .map_err(|error| error.to_string())?;
    Ok((lock_index > 0 || session.is_some()).then(|| {
        Box::new(LockAndTtl {
            lock_index,
            session,
            ttl: None,
        })
    }))
}

/// Parses one of Consul's sessions.
pub fn read_session(row: ConsulRow<'_>) -> Result<Session, String> {
    let mut spec = SessionSpec {
        name: row.field("Name")?,
        node: row.id("Node", NodeName::parse)?,
        lock_delay: row.span("LockDelay")?,
        behavior: match row.text("Behavior")? {
            "" | "release" => Behavior::Release,
            "delete" => Behavior::Delete,
            other => {
                return Err(format!(
                    "Behavior {} must be release or delete",
                    quote(other)
                ));
            }
        },
        ttl: Some(SessionTtl {
            text: row.field("TTL")?,
            length: row.span("TTL")?,
        })
        .filter(|ttl| !ttl.text.is_empty()),
        node_checks: row.field("NodeChecks")?,
        service_checks: row.child("ServiceChecks").each(|one| {
            Ok(ServiceCheck {
                id: one.field("ID")?,
                namespace: one.field("Namespace")?,
            })
        })?,
    };
    let (mut older, known) = (row.field::<Vec<String>>("Checks")?, spec.checks());
    older.retain(|id| !known.contains(id.as_str()));
    spec.node_checks.extend(older);
    let [create_index, modify_index] = row.indexes()?;
    Ok(Session {
        id: row.id("ID", SessionId::parse)?,
        spec,
        create_index,
        modify_index,
    })
}

/// Empty fields stay, because a missing `NodeChecks` or `LockDelay` means the default.
pub fn session_json(spec: &SessionSpec) -> Value {
    let checks: Vec<Value> = spec
        .service_checks
        .iter()
        .map(|check| compact(json!({"ID": check.id, "Namespace": check.namespace})))
        .collect();
    json!({
        "Name": spec.name, "Node": spec.node.as_str(), "LockDelay": nanos(spec.lock_delay),
        "Behavior": if spec.behavior == Behavior::Delete { "delete" } else { "release" },
        "TTL": spec.ttl.as_ref().map_or("", |ttl| &ttl.text), "NodeChecks": spec.node_checks,
        "ServiceChecks": (!checks.is_empty()).then_some(checks),
    })
}

/// `None` for a query of a peer's services, which would be answered with local ones.
pub fn read_query(row: ConsulRow<'_>) -> Result<Option<PreparedQuery>, String> {
    let (template, service) = (row.child("Template"), row.child("Service"));
    service.check_tenancy()?;
    if !service.text("Peer")?.is_empty() || !service.text("SamenessGroup")?.is_empty() {
        return Ok(None);
    }
    let failover = service.child("Failover");
    let targets = failover.child("Targets").each(|one| {
        one.check_tenancy()
            .and_then(|()| one.field::<String>("Datacenter"))
    })?;
    let mut datacenters: Vec<String> = failover.field("Datacenters")?;
    let has_list = !datacenters.is_empty();
    datacenters.extend(targets.into_iter().filter(|name| !name.is_empty()));
    let mut spec = QuerySpec {
        name: row.field("Name")?,
        session: row.field("Session")?,
        token: row.field("Token")?,
        template: TemplateSpec {
            kind: template.field("Type")?,
            regexp: template.field("Regexp")?,
            remove_empty_tags: template.field("RemoveEmptyTags")?,
        },
        service: ServiceQuery {
            service: service.field("Service")?,
            nearest_n: failover.field("NearestN")?,
            datacenters,
            only_passing: service.field("OnlyPassing")?,
            ignore_check_ids: service.field("IgnoreCheckIDs")?,
            near: service.field("Near")?,
            tags: service.field("Tags")?,
            node_meta: service.field("NodeMeta")?,
            service_meta: service.field("ServiceMeta")?,
            connect: service.field("Connect")?,
        },
        dns_ttl: row.child("DNS").field("TTL")?,
        ..QuerySpec::default()
    };

    if !has_list && !spec.service.datacenters.is_empty() {
        spec.sent_empty.insert(QuerySpec::AS_TARGETS);
    }

    // The cluster that takes the row may not have finalized its upgrade.
    spec.choose_dialect(muster_model::FormatLevel::FIRST);
    check_template(&spec).map_err(|error| format!("template {}: {error}", quote(&spec.name)))?;
    Ok(Some(PreparedQuery::imported(
        row.text("ID")?.to_lowercase(),
        spec,
        row.indexes()?,
    )))
}

/// A prepared query in Consul's JSON.
pub fn query_json(spec: &QuerySpec) -> Value {
    let QuerySpec {
        name,
        session,
        token,
        template,
        service,
        dns_ttl,
        sent_empty: _,
    } = spec;
    let [node_meta, service_meta] = [&service.node_meta, &service.service_meta]
        .map(|pairs| (!pairs.is_empty()).then_some(pairs));
    json!({
        "Name": name, "Session": session, "Token": token, "DNS": {"TTL": dns_ttl},
        "Template": {"Type": template.kind, "Regexp": template.regexp, "RemoveEmptyTags": template.remove_empty_tags},
        "Service": compact(json!({
            "Service": service.service, "Failover": compact(json!({"NearestN": service.nearest_n, "Datacenters": service.datacenters})),
            "OnlyPassing": service.only_passing, "IgnoreCheckIDs": service.ignore_check_ids, "Near": service.near, "Tags": service.tags,
            "NodeMeta": node_meta, "ServiceMeta": service_meta, "Connect": service.connect,
        })),
    })
}
