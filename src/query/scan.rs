//! How many rows a query will visit. It decides where the query is evaluated.

use super::{AclQuery, AuthQuery, LONG_FROM, Query, prepared};
use muster_state::State;
use muster_state::nodes::fold;

/// The work of answering a query from scratch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueryScan {
    /// Rows to visit. It is exact only below [`LONG_FROM`].
    pub rows: usize,
    /// Whether the answer is worth sharing, and so has an [extent](Query::extent).
    pub is_shared: bool,
}

impl Query {
    /// The work of answering it in `state`.
    pub fn scan(&self, state: &State) -> QueryScan {
        let (rows, is_shared) = match self.list_extent(state) {
            // One key is no list.
            Some((_, false)) if matches!(self, Query::KvGet { .. }) => (0, false),
            Some((extent, is_shared)) => (extent.rows, is_shared),
            None => (self.unshared_rows(state), false),
        };
        QueryScan { rows, is_shared }
    }

    /// Zero for a single row, and for results that have a limit of their own, such as a page of changes.
    fn unshared_rows(&self, state: &State) -> usize {
        let (services, checks, acl) = (state.services(), state.checks(), state.acl());

        match self {
            Query::WholeCatalog => state.nodes().len() + services.len() + checks.len(),
            Query::WholeNode { node } => {
                let node = fold(node);
                count(services.on(&node)) + count(checks.on(&node))
            }
            Query::HealthHistory { service } => services.count_named(service),
            Query::SessionsOfNode { node } => count(state.sessions().of_node(node)),
            Query::Coordinates { nodes: Some(nodes) } => nodes.len(),
            Query::Coordinates { nodes: None } => count(state.coordinates().iter()),
            Query::KvListAt { prefix, .. } => count(state.kv().below(prefix)),
            Query::PreparedQueries { id: None } => count(state.queries().iter()),
            Query::ExecutePrepared { name, execution } => {
                let service = prepared::service_of(state, name, &execution.segment);
                service.map_or(0, |service| services.count_named(&service))
            }
            Query::ExecuteForOther { query, .. } => services.count_named(&query.service),
            Query::Acl(AclQuery::Tokens | AclQuery::Auth(AuthQuery::Tokens)) => count(acl.tokens()),
            Query::Acl(AclQuery::Policies) => count(acl.policies().iter()),
            Query::Acl(AclQuery::Roles) => count(acl.roles().iter()),
            Query::Acl(AclQuery::Auth(AuthQuery::Methods)) => count(acl.auth().methods()),
            Query::Acl(AclQuery::Auth(AuthQuery::Rules)) => count(acl.auth().rules()),
            Query::ViewOf { view, .. } => view.query().scan(state).rows,
            _ => 0,
        }
    }
}

fn count(rows: impl Iterator) -> usize {
    rows.take(LONG_FROM).count()
}
