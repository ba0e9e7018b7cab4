//! Execution of prepared queries: name resolution and instance selection.

use super::catalog::seats;
use super::{Answer, Instance, InstanceList, Rows, VisibleRows, sort_by_distance};
use muster_model::NodeName;
use muster_model::simulation::is_planted;
use muster_model::simulation::visited;
use muster_state::queries::{QuerySpec, Resolved, ServiceQuery, TemplateInput};
use muster_state::services::Service;
use muster_state::{IndexMarks, State};
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

/// How many leading instances are searched for the `near` node, to move it to the front.
const NEAREST: usize = 10;

/// Per-request parameters for executing a prepared query.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Execution {
    /// Maximum instances; 0 for no limit.
    pub limit: u64,
    /// The node to sort by (`near=`), overriding the query's own; may be empty. `_agent` and `_ip` refer to the next
    /// two fields.
    pub near: String,
    /// The node of the agent that received the request.
    pub agent: String,
    /// The client's address.
    pub client: String,
    /// The segment of the agent that received the request.
    pub segment: String,
    /// Seed for shuffling the instances.
    pub seed: u64,
    /// Whether the caller shuffles the instances itself, so that a view may answer. A server is not told.
    #[serde(skip)]
    pub is_unordered: bool,
}

/// The result of a prepared query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PreparedResult {
    /// The service query, rendered if it is a template.
    pub query: ServiceQuery,
    /// Its DNS TTL; empty if it has none.
    pub dns_ttl: String,
    /// The matching instances.
    pub instances: InstanceList,
    /// The lock that the query follows. In RPCs the response carries this, because older releases decode this struct.
    #[serde(skip)]
    pub lock: Option<FollowedLock>,
}

/// The lock that a prepared query follows, in the state that gave its instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowedLock {
    /// The lock's key.
    pub key: String,
    /// The node of the session that holds it, if there is one that the reader may see.
    pub holder: Option<NodeName>,
}

impl Rows {
    /// The lock that these instances follow. They must be read linearizably, and never be cached.
    pub fn followed_lock(&self) -> Option<&FollowedLock> {
        match self {
            Rows::Executed(Ok(result)) => result.lock.as_ref(),
            _ => None,
        }
    }
}

impl PreparedResult {
    /// Whether to fail over to other datacenters.
    pub fn wants_failover(&self) -> bool {
        self.instances.is_empty()
            && (self.query.nearest_n > 0 || !self.query.datacenters.is_empty())
    }
}

/// Why a prepared query was not executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum NotExecuted {
    /// No query has this ID or name.
    #[error("Query not found")]
    NotFound,
    /// It is a template, which needs a name.
    #[error("prepared query templates can only be resolved up by name, not by ID")]
    TemplateById,
    /// Its template cannot be rendered.
    #[error("{0}")]
    Unreadable(String),
}

/// A prepared query with its template rendered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResolvedQuery {
    /// The query's ID.
    pub id: String,
    /// The rendered definition.
    pub spec: QuerySpec,
    /// Create and modify index.
    pub indexes: (u64, u64),
}

/// All prepared queries, or the one with this id.
pub(super) fn list(state: &State, id: Option<&str>) -> Answer {
    let queries = state.queries();
    let rows = match id {
        Some(id) => queries.get(id).cloned().into_iter().collect(),
        None => queries.iter().inspect(|_| visited(1)).cloned().collect(),
    };
    Answer::new(IndexMarks::at(queries.index()), Rows::PreparedQueries(rows))
}

/// One of the queries whose names end with a dot and `name`.
pub(super) fn below(state: &State, name: &str) -> Answer {
    let queries = state.queries();
    Answer::new(
        IndexMarks::at(queries.index()),
        Rows::PreparedQueries(queries.below(name).cloned().into_iter().collect()),
    )
}

/// Renders the query with this ID or name.
pub(super) fn explain(state: &State, name: &str, segment: &str) -> Answer {
    Answer::new(
        IndexMarks::at(1),
        Rows::Explained(resolve(state, name, segment).map(Box::new)),
    )
}

/// Executes the query with this ID or name.
pub(super) fn execute(
    state: &State,
    name: &str,
    execution: &Execution,
    visible: &dyn VisibleRows,
) -> Answer {
    let resolved = resolve(state, name, &execution.segment);
    let executed = resolved.map(|it| Box::new(run(state, it.spec, execution, visible)));
    Answer::new(IndexMarks::at(1), Rows::Executed(executed))
}

/// Executes a query from another datacenter.
pub(super) fn execute_for_other(
    state: &State,
    query: &ServiceQuery,
    execution: &Execution,
    visible: &dyn VisibleRows,
) -> Answer {
    let spec = QuerySpec {
        service: query.clone(),
        ..QuerySpec::default()
    };
    let result = Box::new(run(state, spec, execution, visible));
    Answer::new(IndexMarks::at(1), Rows::Executed(Ok(result)))
}

/// The key of the lock that the query with this ID or name follows.
pub(super) fn lock_of(state: &State, name: &str, segment: &str) -> Option<String> {
    let Resolved::Query(stored) = state.queries().resolve(name) else {
        return None;
    };

    // Other templates are not rendered for nothing.
    stored.spec.lock()?;
    let rendered = resolve(state, name, segment).ok()?.spec;
    rendered.lock().map(str::to_owned)
}

/// The service that the query with this ID or name selects.
pub(super) fn service_of(state: &State, name: &str, segment: &str) -> Option<String> {
    Some(resolve(state, name, segment).ok()?.spec.service.service)
}

fn resolve(state: &State, name: &str, segment: &str) -> Result<ResolvedQuery, NotExecuted> {
    let query = match state.queries().resolve(name) {
        Resolved::Query(query) => query,
        Resolved::TemplateById => return Err(NotExecuted::TemplateById),
        Resolved::Nothing => return Err(NotExecuted::NotFound),
    };
    let spec = query
        .resolve(&TemplateInput { name, segment })
        .map_err(|e| NotExecuted::Unreadable(e.to_string()))?;
    Ok(ResolvedQuery {
        id: query.id.clone(),
        spec,
        indexes: (query.create_index, query.modify_index),
    })
}

fn run(
    state: &State,
    spec: QuerySpec,
    execution: &Execution,
    visible: &dyn VisibleRows,
) -> PreparedResult {
    let lock = spec.lock().map(|key| FollowedLock {
        key: key.to_owned(),
        holder: holder_of(state, key, visible),
    });
    let QuerySpec {
        service: query,
        mut dns_ttl,
        ..
    } = spec;

    let mut instances = instances(state, &query, visible);
    if let Some(FollowedLock { holder, .. }) = &lock {
        let is_any_node = holder.is_none() && is_planted("free-lock-hides-nobody");
        instances.retain(|it| holder.as_ref() == Some(&it.node.spec.name) || is_any_node);

        // Otherwise `dns_config.service_ttl` would apply.
        if dns_ttl.is_empty() {
            "0s".clone_into(&mut dns_ttl);
        }
    }

    let near = if execution.near.is_empty() {
        query.near.as_str()
    } else {
        execution.near.as_str()
    };
    if !execution.is_unordered || !near.is_empty() {
        instances.shuffle(&mut ChaCha8Rng::seed_from_u64(execution.seed));
    }
    if let Some(node) = origin(state, near, execution, visible) {
        let names = instances
            .iter()
            .map(|instance| instance.node.spec.name.as_str())
            .chain([node]);
        let located: Vec<_> = names
            .filter_map(|name| state.coordinates().get(name).cloned())
            .collect();
        sort_by_distance(&mut instances, node, &located, |instance| {
            instance.node.spec.name.as_str()
        });
        let at = instances
            .iter()
            .take(NEAREST)
            .position(|instance| instance.node.spec.name.as_str() == node);
        if let Some(at) = at {
            instances.swap(0, at);
        }
    }
    if let Some(limit) = usize::try_from(execution.limit)
        .ok()
        .filter(|limit| *limit > 0)
    {
        instances.truncate(limit);
    }
    PreparedResult {
        query,
        dns_ttl,
        instances: instances.into(),
        lock,
    }
}

/// The node of the session that holds `key`.
fn holder_of(state: &State, key: &str, visible: &dyn VisibleRows) -> Option<NodeName> {
    let entry = state.kv().get(key.as_bytes())?;
    let session = state.sessions().get(entry.hold.as_ref()?.session?)?;
    let node = state.nodes().get(session.spec.node.as_str())?;

    visible.has_node(node).then(|| node.spec.name.clone())
}

/// The node that `near` means, if there is one.
fn origin<'a>(
    state: &'a State,
    near: &'a str,
    execution: &'a Execution,
    visible: &dyn VisibleRows,
) -> Option<&'a str> {
    let named = |name: &'a str| {
        state
            .nodes()
            .get(name)
            .filter(|node| visible.has_node(node))
            .map(|_| name)
    };
    match near {
        "" => None,
        "_agent" => named(&execution.agent),
        "_ip" => {
            let node = state
                .nodes()
                .iter()
                .find(|node| node.spec.address == execution.client && visible.has_node(node));
            node.map(|node| node.spec.name.as_str())
        }
        node => named(node),
    }
}

fn instances(state: &State, query: &ServiceQuery, visible: &dyn VisibleRows) -> Vec<Instance> {
    // The query wants service mesh instances. A plain one would not speak the mTLS that the caller expects.
    if query.connect {
        return Vec::new();
    }
    let tags = TagFilter::of(query);
    let wanted = seats(state, &query.service).filter(|seat| {
        visible.has_instance(seat.node, seat.service)
            && query.accepts(seat.above.iter().chain(seat.own))
            && query
                .node_meta
                .iter()
                .all(|(key, value)| seat.node.spec.meta.get(key) == Some(value))
            && query
                .service_meta
                .iter()
                .all(|(key, value)| seat.service.meta().get(key) == Some(value.as_str()))
            && tags.take(seat.service.tags().iter().map(|tag| &**tag))
    });
    wanted
        .map(|seat| Instance {
            node: seat.node.clone(),
            service: seat.service.clone(),
            checks: [seat.above, seat.own].concat(),
        })
        .collect()
}

/// Whether `service` has the tags that `query` requires, and none that it excludes.
pub fn has_tags_of(query: &ServiceQuery, service: &Service) -> bool {
    TagFilter::of(query).take(service.tags().iter().map(|tag| &**tag))
}

/// Required and excluded tags, in lower case.
struct TagFilter {
    required: Vec<String>,
    forbidden: Vec<String>,
}

impl TagFilter {
    fn of(query: &ServiceQuery) -> TagFilter {
        let (mut required, mut forbidden) = (Vec::new(), Vec::new());
        for tag in &query.tags {
            match tag.strip_prefix('!') {
                Some(tag) => forbidden.push(tag.to_lowercase()),
                None => required.push(tag.to_lowercase()),
            }
        }
        TagFilter {
            required,
            forbidden,
        }
    }

    fn take<'t>(&self, tags: impl Iterator<Item = &'t str>) -> bool {
        let tags: Vec<String> = tags.map(str::to_lowercase).collect();
        self.required.iter().all(|tag| tags.contains(tag))
            && !self.forbidden.iter().any(|tag| tags.contains(tag))
    }
}

#[cfg(test)]
mod tests;
