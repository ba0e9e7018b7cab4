//! Reads of the definitions of prepared queries, and the instances that one selects.

use super::{ModelInstance, ModelRead, ModelResponse, with_version};
use crate::state_model::{Permissions, RowVersion, StateModel};
use muster_state::queries::{QuerySpec, ServiceQuery};
use serde_json::{Value, json};

impl ModelRead<'_> {
    pub(super) fn queries(self) -> Option<ModelResponse> {
        let manages = self.may.writes("acl", "");
        let is_named = |spec: &QuerySpec| !spec.name.is_empty() || !spec.template.kind.is_empty();
        let may_read =
            |spec: &QuerySpec| manages || !is_named(spec) || self.may.reads("query", &spec.name);
        Some(match self.call.url.segments()[1..] {
            [] => {
                let listed = self
                    .model
                    .queries
                    .iter()
                    .filter(|(_, row)| may_read(&row.spec) && (manages || is_named(&row.spec)));
                ModelResponse::ok(
                    listed
                        .map(|(id, row)| definition(id, &row.spec, row.version, manages))
                        .collect::<Value>(),
                )
            }
            [id] => match self.model.queries.get(id) {
                Some(row) if may_read(&row.spec) => {
                    ModelResponse::ok([definition(id, &row.spec, row.version, manages)])
                }
                found => ModelResponse::status(if found.is_some() { 403 } else { 404 }),
            },
            [name, "explain"] => match self.model.find_query(name) {
                Some((id, row)) if may_read(&row.spec) => ModelResponse::ok(
                    json!({"Query": definition(id, &rendered(&row.spec, name), row.version, manages)}),
                ),
                found => ModelResponse::status(if found.is_some() { 403 } else { 404 }),
            },
            _ => return None,
        })
    }
}

fn definition(id: &str, spec: &QuerySpec, version: RowVersion, shows_token: bool) -> Value {
    let ServiceQuery {
        service,
        only_passing,
        tags,
        datacenters,
        ..
    } = &spec.service;
    let service = json!({
        "Service": service, "OnlyPassing": only_passing, "Tags": tags, "Failover": {"Datacenters": datacenters},
        "Lock": spec.lock(),
    });
    let token = if shows_token || spec.token.is_empty() {
        &spec.token
    } else {
        "<hidden>"
    };
    with_version(
        json!({"ID": id, "Name": spec.name, "Session": spec.session, "Token": token, "Service": service}),
        version,
    )
}

/// A template for the requested name. The model knows one regular expression: the one whose group is the suffix.
pub(in crate::api) fn rendered(spec: &QuerySpec, name: &str) -> QuerySpec {
    let mut spec = spec.clone();
    if let Some(suffix) = name
        .get(spec.name.len()..)
        .filter(|_| !spec.template.kind.is_empty())
    {
        let filled = |text: &str| {
            text.replace("${name.suffix}", suffix)
                .replace("${match(1)}", suffix)
        };
        spec.sent_empty.lock = spec.lock().map(filled);
        spec.service.service = filled(&spec.service.service);
    }
    spec
}

/// The instances that a prepared query finds in one datacenter.
pub(in crate::api) fn selected<'a>(
    model: &'a StateModel,
    may: &'a Permissions,
    query: &ServiceQuery,
) -> Vec<ModelInstance<'a>> {
    let is_selected = |instance: &ModelInstance<'_>| {
        let mut statuses = instance
            .checks()
            .filter(|check| !query.ignore_check_ids.contains(&check.id))
            .map(|check| check.status.as_str());
        statuses.all(|status| status == "passing" || status != "critical" && !query.only_passing)
            && query
                .tags
                .iter()
                .all(|tag| instance.has_tag(tag.trim_start_matches('!')) != tag.starts_with('!'))
            && query
                .node_meta
                .iter()
                .all(|(key, value)| instance.node.rows.node.meta.get(key) == Some(value))
            && query
                .service_meta
                .iter()
                .all(|(key, value)| instance.spec.meta.get(key) == Some(value))
    };
    ModelInstance::of(model, may, &query.service)
        .into_iter()
        .filter(is_selected)
        .collect()
}
