//! Reads of the replicated state: queries, the topics that they block on, and their results. Queries and results are
//! also sent between agents.

pub mod access;
mod acl;
mod answer;
mod auth;
mod blocking;
pub mod browse;
mod catalog;
mod choice;
mod fingerprint;
mod format;
mod health;
mod heap;
mod instance_list;
pub(crate) mod kv;
pub mod maintenance;
mod near;
mod node_scan;
mod pages;
mod past;
mod preference;
mod prepared;
mod records;
pub mod results;
mod scan;
mod selection;
mod sent_rows;
mod service_list;
mod sharing;
pub(crate) mod size;
mod source;
mod status;
pub mod subscriptions;
pub mod translate;
mod visible;

pub use acl::{AclQuery, topics_of_grant, topics_of_holder};
pub use answer::{Answer, CheckHistory, Instance, NodeServices, Rows, WholeNode};
pub use auth::{AuthQuery, TokenDetail};
pub use blocking::{BlockingDecision, Wait, judge, patience};
pub use choice::{HealthFilter, PreparedFilter, RowFilter, RowShape};
pub use fingerprint::Fingerprint;
pub use instance_list::{InstanceList, ListBuilder, ListStretch, RowPosition};
pub use muster_api::read::{CacheControl, ReadMode, ReadOptions};
pub use near::sort_by_distance;
pub use node_scan::NodeScan;
pub use pages::{ListCursor, PAGE_BYTES, PageRows, PartialList, PinnedSample};
pub use preference::{CallerPlace, MAX_ZONE_LOAD_PERCENT, PreferredScope, ScopeChoice};
pub use prepared::FollowedLock;
pub use prepared::has_tags_of;
pub use prepared::{Execution, NotExecuted, PreparedResult, ResolvedQuery};
pub use scan::QueryScan;
pub use selection::{ROW_BYTES, RowVerdict, Selection};
pub use sent_rows::{ResumeError, SentRows};
pub use service_list::{ListPlan, ListSubject, ServiceList};
pub use sharing::{
    LONG_FROM, ListExtent, RowsIdentity, SharedRows, is_long, is_worth_sharing, long_from,
};
pub use source::{
    CacheDecision, CachePolicy, ClientIndex, HeldFreshness, ReadSource, ReaderRole, RefreshAttempt,
    RefreshFailure,
};
pub use status::worst_status;
pub use visible::VisibleRows;

use muster_model::{Index, Key, Secret, SessionId, Table, Timestamp, Topic};
use muster_state::nodes::fold;
use muster_state::queries::ServiceQuery;
use muster_state::web_logins::WebLoginId;
use muster_state::{State, TxnRead};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// A read of the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Query {
    /// One key with its value.
    KvGet {
        /// The key to read.
        key: Key,
    },
    /// Every key with this prefix, with its value.
    KvList {
        /// The prefix to list.
        prefix: Key,
    },
    /// The names of the keys with this prefix.
    KvKeys {
        /// The prefix to list.
        prefix: Key,
        /// Keys are cut after the first separator that follows the prefix, and deduplicated. If empty, whole keys are
        /// returned.
        separator: Key,
    },
    /// The nodes of the catalog.
    CatalogNodes {
        /// Filter on the nodes.
        choice: RowFilter,
    },
    /// The names of services with the tags their instances have.
    CatalogServices {
        /// Filter on the instances.
        choice: RowFilter,
    },
    /// The instances of a service, healthy or not.
    CatalogService {
        /// Service name, case-insensitive.
        service: String,
        /// Filter on the instances.
        choice: RowFilter,
    },
    /// A node and its instances.
    CatalogNode {
        /// Node name (case-insensitive), ID, or unique ID prefix of at least two characters.
        node: String,
        /// Filter on the instances.
        choice: RowFilter,
    },
    /// The instances of a service with their nodes and checks.
    HealthService {
        /// Service name, case-insensitive.
        service: String,
        /// Filter on the instances.
        choice: RowFilter,
    },
    /// The checks of a service's instances.
    HealthChecks {
        /// Service name, case-insensitive.
        service: String,
        /// Filter on the checks.
        choice: RowFilter,
    },
    /// The checks with a given status.
    HealthState {
        /// A status, or `any`.
        state: String,
        /// Filter on the checks.
        choice: RowFilter,
    },
    /// The checks of one node and its instances.
    HealthNode {
        /// Node name, case-insensitive.
        node: String,
        /// Filter on the checks.
        choice: RowFilter,
    },
    /// A node with its instances and checks, for anti-entropy.
    WholeNode {
        /// Node name, case-insensitive.
        node: String,
    },
    /// Reverse lookup: the first node with an address, or else the first instance.
    AtAddress {
        /// The address to look for.
        address: IpAddr,
    },
    /// The whole catalog, by node.
    WholeCatalog,
    /// Autopilot's settings.
    AutopilotConfiguration,
    /// Network coordinates.
    Coordinates {
        /// Node names, case-insensitive; `None` for all.
        nodes: Option<Vec<String>>,
    },
    /// The definitions of prepared queries.
    PreparedQueries {
        /// Only the one with this id.
        id: Option<String>,
    },
    /// Executes a prepared query.
    ExecutePrepared {
        /// Its id or name.
        name: String,
        /// Execution parameters.
        execution: Execution,
    },
    /// Executes a prepared query that another datacenter has failed over to this one.
    ExecuteForOther {
        /// The instances to select.
        query: Box<ServiceQuery>,
        /// Execution parameters.
        execution: Execution,
    },
    /// Renders a prepared query for a name without executing it.
    ExplainPrepared {
        /// Its id or name.
        name: String,
        /// The segment of the agent that received the request.
        segment: String,
    },
    /// A key as of a past index, which may be outside the retained history.
    KvAt {
        /// The key to read.
        key: Key,
        /// The index to read at.
        at: Index,
    },
    /// The keys under a prefix as of a past index.
    KvListAt {
        /// The prefix to list.
        prefix: Key,
        /// The index to read at.
        at: Index,
    },
    /// The retained changes of a key.
    KvHistory {
        /// The key whose changes are asked for.
        key: Key,
    },
    /// One page of the changes under a prefix, oldest first.
    KvChanges {
        /// The prefix to follow.
        prefix: Key,
        /// Only changes after this index.
        after: Index,
    },
    /// The index of the last change to the state.
    LastChange,
    /// One session.
    Session {
        /// The session's id.
        id: SessionId,
    },
    /// All sessions.
    Sessions,
    /// The sessions of one node.
    SessionsOfNode {
        /// Node name, case-insensitive.
        node: String,
    },
    /// A read-only transaction on one view. It never blocks.
    Txn {
        /// The operations, which all read the same view.
        reads: Vec<TxnRead>,
    },
    /// Any node whose name is a DNS subdomain of `name`: `db.example.com` is below `com`.
    NodeBelow {
        /// The suffix, case-insensitive.
        name: String,
    },
    /// Any prepared query whose name is a DNS subdomain of `name`.
    PreparedBelow {
        /// The suffix, case-insensitive.
        name: String,
    },
    /// Tokens, policies or roles.
    Acl(AclQuery),
    /// A subscription's view, filtered for a token.
    ViewOf {
        /// The token's secret.
        token: Secret,
        /// The view to read.
        view: Box<ServiceView>,
    },
    /// The checks of a service's instances and of their nodes, with their last changes.
    HealthHistory {
        /// Service name, case-insensitive.
        service: String,
    },
    /// The number of nodes, services and instances.
    Usage,
    /// The roots and the revocation list of the built-in CA.
    Trust,
    /// One page of a list of the web UI.
    Browse(Box<browse::Browse>),
    /// One login of the web UI. It never blocks.
    WebLogin(WebLoginId),
    /// The index at which the keys were those of a time, by the leader's clock. It never blocks.
    KvIndexAt(Timestamp),
}

/// The views that a subscription supports. A separate type from [`Query`], so that queries cannot nest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServiceView {
    /// The instances of this service with their health.
    Health(String),
    /// The instances of this service.
    Instances(String),
    /// The names of services.
    Names(RowFilter),
    /// A list whose readers need a server's confirmation.
    Confirmed(subscriptions::ConfirmedList),
}

impl ServiceView {
    /// The equivalent query.
    pub fn query(&self) -> Query {
        match self.clone() {
            ServiceView::Health(service) => Query::HealthService {
                service,
                choice: RowFilter::default(),
            },
            ServiceView::Instances(service) => Query::CatalogService {
                service,
                choice: RowFilter::default(),
            },
            ServiceView::Names(choice) => Query::CatalogServices { choice },
            ServiceView::Confirmed(list) => list.into_query(),
        }
    }
}

impl Query {
    /// The topics that a blocking query waits on after reading `state`. They must be recomputed after each evaluation.
    pub fn topics(&self, state: &State) -> Vec<Topic> {
        match self {
            Query::KvGet { key } => vec![Topic::Key(key.clone())],
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => {
                vec![Topic::KeyPrefix(prefix.clone())]
            }
            Query::CatalogNodes { .. } => vec![Topic::Table(Table::Nodes)],
            Query::CatalogServices { choice } if choice.takes_all() => {
                vec![Topic::Table(Table::Services)]
            }
            Query::CatalogServices { .. } => {
                vec![Topic::Table(Table::Services), Topic::Table(Table::Nodes)]
            }
            Query::CatalogService { service, .. } => vec![Topic::Service(fold(service))],
            Query::CatalogNode { node, .. } => topics_of_node(node, state),
            Query::HealthService { service, .. }
            | Query::HealthChecks { service, .. }
            | Query::HealthHistory { service } => {
                vec![Topic::ServiceHealth(fold(service))]
            }
            Query::HealthState { choice, .. } if choice.node_meta.is_empty() => {
                vec![Topic::Table(Table::Checks)]
            }
            Query::HealthState { .. } => {
                vec![Topic::Table(Table::Checks), Topic::Table(Table::Nodes)]
            }
            Query::HealthNode { node, .. } => vec![Topic::NodeChecks(fold(node))],
            Query::WholeNode { node } => {
                vec![Topic::Node(fold(node)), Topic::NodeChecks(fold(node))]
            }
            Query::AtAddress { .. } | Query::Usage => {
                vec![Topic::Table(Table::Nodes), Topic::Table(Table::Services)]
            }
            Query::Browse(browse) => browse.topics(),
            Query::Trust => vec![Topic::Table(Table::Trust)],
            Query::WholeCatalog => vec![
                Topic::Table(Table::Nodes),
                Topic::Table(Table::Services),
                Topic::Table(Table::Checks),
            ],
            Query::AutopilotConfiguration => vec![Topic::Table(Table::Autopilot)],
            Query::Session { .. } | Query::Sessions | Query::SessionsOfNode { .. } => {
                vec![Topic::Table(Table::Sessions)]
            }
            Query::Coordinates { .. } => {
                [Table::Coordinates, Table::Nodes].map(Topic::Table).into()
            }
            Query::KvChanges { prefix, .. } => vec![Topic::KeyPrefix(prefix.clone())],
            Query::KvAt { .. } | Query::KvListAt { .. } | Query::KvHistory { .. } => Vec::new(),
            Query::NodeBelow { .. } => vec![Topic::Table(Table::Nodes)],
            Query::PreparedQueries { .. } | Query::PreparedBelow { .. } => {
                vec![Topic::Table(Table::Queries)]
            }
            Query::ExecutePrepared { .. }
            | Query::ExecuteForOther { .. }
            | Query::ExplainPrepared { .. } => Vec::new(),
            Query::LastChange | Query::KvIndexAt(_) | Query::Txn { .. } | Query::WebLogin(_) => {
                Vec::new()
            }
            Query::Acl(query) => query.topics(state),
            Query::ViewOf { token, view } => view
                .query()
                .topics(state)
                .into_iter()
                .chain(topics_of_grant(token, state))
                .collect(),
        }
    }
}

/// A lookup by name waits on that name. A possible ID waits on every node that could match, and on the one that does.
fn topics_of_node(text: &str, state: &State) -> Vec<Topic> {
    let mut topics = vec![Topic::Node(fold(text))];
    if state.nodes().get(text).is_none() && state.nodes().may_be_id(text) {
        topics.push(Topic::Table(Table::Nodes));
        topics.extend(
            state
                .nodes()
                .find(text)
                .map(|node| Topic::Node(fold(node.spec.name.as_str()))),
        );
    }
    topics
}

#[cfg(test)]
mod tests;
