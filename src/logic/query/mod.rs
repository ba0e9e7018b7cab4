//! A read: the question, what it waits for, and its answer from a view. Questions and answers travel between agents.

mod acl;
mod answer;
mod blocking;
mod catalog;
mod choice;
mod fields;
mod fingerprint;
mod format;
mod health;
mod instance_list;
pub(super) mod kv;
mod near;
mod node_scan;
mod past;
mod prepared;
mod records;
mod selection;
mod service_list;
mod sharing;
mod source;
mod visible;

pub use crate::api::read::{CacheControl, ReadMode, ReadOptions};
pub use acl::{AclQuery, topics_of_holder};
pub use answer::{Answer, CheckHistory, Instance, NodeServices, Rows, WholeNode};
pub use blocking::{BlockingDecision, Wait, judge, patience};
pub use choice::{HealthFilter, PreparedFilter, RowFilter, RowShape};
pub use instance_list::{InstanceList, ListBuilder, ListStretch, RowPosition};
pub use near::sort_by_distance;
pub use node_scan::NodeScan;
pub use prepared::{Execution, NotExecuted, PreparedResult, ResolvedQuery};
pub use records::CheckRecord;
pub use selection::{ROW_BYTES, RowVerdict, Selection};
pub use service_list::{ListPlan, ListSubject, ServiceList};
pub use sharing::{LONG_FROM, ListExtent, RowsIdentity, SharedRows, is_long, is_worth_sharing};
pub use source::{CacheDecision, CachePolicy, ClientIndex, HeldFreshness, ReadSource, ReaderRole, RefreshAttempt, RefreshFailure};
pub use visible::VisibleRows;

use crate::model::{Index, Key, Secret, SessionId, Table, Topic};
use crate::state::nodes::fold;
use crate::state::queries::ServiceQuery;
use crate::state::{State, TxnRead};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// One question to the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Query {
    /// One key with its value.
    KvGet {
        /// The key to read.
        key: Key,
    },
    /// Every key with this prefix, with its value.
    KvList {
        /// Text that the keys begin with.
        prefix: Key,
    },
    /// The names of the keys with this prefix.
    KvKeys {
        /// Text that the keys begin with.
        prefix: Key,
        /// Names end with the first of these after the prefix, and each is given once. Empty: names are given whole.
        separator: Key,
    },
    /// The nodes of the catalog.
    CatalogNodes {
        /// Which of them.
        choice: RowFilter,
    },
    /// The names of services with the tags their instances have.
    CatalogServices {
        /// Which instances count.
        choice: RowFilter,
    },
    /// The instances of a service, healthy or not.
    CatalogService {
        /// Its name, compared without case.
        service: String,
        /// Which of them.
        choice: RowFilter,
    },
    /// A node and its instances.
    CatalogNode {
        /// Its name, compared without case, or its id, or two characters or more that only its id begins with.
        node: String,
        /// Which instances.
        choice: RowFilter,
    },
    /// The instances of a service with their nodes and checks.
    HealthService {
        /// Its name, compared without case.
        service: String,
        /// Which of them.
        choice: RowFilter,
    },
    /// The checks of a service's instances.
    HealthChecks {
        /// Its name, compared without case.
        service: String,
        /// Which of them.
        choice: RowFilter,
    },
    /// The checks that stand so.
    HealthState {
        /// A word, or `any`.
        state: String,
        /// Which of them.
        choice: RowFilter,
    },
    /// The checks of one node and its instances.
    HealthNode {
        /// Its name, compared without case.
        node: String,
        /// Which of them.
        choice: RowFilter,
    },
    /// Everything the catalog has of one node, for the agent that puts it right.
    WholeNode {
        /// Its name, compared without case.
        node: String,
    },
    /// Who has an address: the first node, or else the first instance.
    AtAddress {
        /// The address to look for.
        address: IpAddr,
    },
    /// Everything the catalog has, node by node.
    WholeCatalog,
    /// Autopilot's settings.
    AutopilotConfiguration,
    /// Where nodes lie in the network.
    Coordinates {
        /// Which of them, by names compared without case; `None` is all that are known.
        nodes: Option<Vec<String>>,
    },
    /// Prepared queries as they are kept.
    PreparedQueries {
        /// Only the one with this id.
        id: Option<String>,
    },
    /// The instances that a prepared query finds.
    ExecutePrepared {
        /// Its id or name.
        name: String,
        /// How it is carried out.
        execution: Execution,
    },
    /// The instances that a prepared query of another datacenter finds here.
    ExecuteForOther {
        /// What it asks for.
        query: Box<ServiceQuery>,
        /// How it is carried out.
        execution: Execution,
    },
    /// What a prepared query says when it is asked by this name.
    ExplainPrepared {
        /// Its id or name.
        name: String,
        /// The segment of the agent that was asked.
        segment: String,
    },
    /// What a key was as of an index. Of the past an answer may be that it is not remembered.
    KvAt {
        /// The key to read.
        key: Key,
        /// The index.
        at: Index,
    },
    /// What every key with this prefix was as of an index.
    KvListAt {
        /// Text that the keys begin with.
        prefix: Key,
        /// The index.
        at: Index,
    },
    /// How a key came to be what it is.
    KvHistory {
        /// The key whose changes are asked for.
        key: Key,
    },
    /// What changed among the keys with this prefix, the oldest first, as much as goes into one answer.
    KvChanges {
        /// Text that the keys begin with.
        prefix: Key,
        /// Behind this index.
        after: Index,
    },
    /// When anything was last changed.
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
        /// Its name, compared without case.
        node: String,
    },
    /// A transaction that changes nothing, on one view. It does not wait.
    Txn {
        /// Its operations.
        reads: Vec<TxnRead>,
    },
    /// One of the nodes whose names lie below this one, as DNS sees them: `db.example.com` lies below `com`.
    NodeBelow {
        /// The end of their names, compared without case.
        name: String,
    },
    /// One of the prepared queries whose names lie below this one.
    PreparedBelow {
        /// The end of their names, compared without case.
        name: String,
    },
    /// Tokens, policies or roles.
    Acl(AclQuery),
    /// A view of a subscription, as the holder of a token sees it.
    ViewOf {
        /// The token's secret.
        token: Secret,
        /// What it shows.
        view: Box<ServiceView>,
    },
    /// The checks of a service's instances and of their nodes, with their last changes.
    HealthHistory {
        /// Its name, compared without case.
        service: String,
    },
}

/// What a subscription can show of services. It is no [`Query`], so that queries cannot nest without end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServiceView {
    /// The instances of this service with their health.
    Health(String),
    /// The instances of this service.
    Instances(String),
    /// The names of services.
    Names(RowFilter),
}

impl ServiceView {
    /// The query that has the same answer.
    pub fn query(&self) -> Query {
        match self.clone() {
            ServiceView::Health(service) => Query::HealthService { service, choice: RowFilter::default() },
            ServiceView::Instances(service) => Query::CatalogService { service, choice: RowFilter::default() },
            ServiceView::Names(choice) => Query::CatalogServices { choice },
        }
    }
}

impl Query {
    /// What changes when the answer does: a blocking query that has looked at `state` waits on these, and asks anew
    /// after it looked again.
    pub fn topics(&self, state: &State) -> Vec<Topic> {
        match self {
            Query::KvGet { key } => vec![Topic::Key(key.clone())],
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => vec![Topic::KeyPrefix(prefix.clone())],
            Query::CatalogNodes { .. } => vec![Topic::Table(Table::Nodes)],
            Query::CatalogServices { choice } if choice.takes_all() => vec![Topic::Table(Table::ServiceNames)],
            Query::CatalogServices { .. } => vec![Topic::Table(Table::Services), Topic::Table(Table::Nodes)],
            Query::CatalogService { service, .. } => vec![Topic::Service(fold(service))],
            Query::CatalogNode { node, .. } => topics_of_node(node, state),
            Query::HealthService { service, .. } | Query::HealthChecks { service, .. } | Query::HealthHistory { service } => {
                vec![Topic::ServiceHealth(fold(service))]
            }
            Query::HealthState { choice, .. } if choice.node_meta.is_empty() => vec![Topic::Table(Table::Checks)],
            Query::HealthState { .. } => vec![Topic::Table(Table::Checks), Topic::Table(Table::Nodes)],
            Query::HealthNode { node, .. } => vec![Topic::NodeChecks(fold(node))],
            Query::WholeNode { node } => vec![Topic::Node(fold(node)), Topic::NodeChecks(fold(node))],
            Query::AtAddress { .. } => vec![Topic::Table(Table::Nodes), Topic::Table(Table::Services)],
            Query::WholeCatalog => vec![Topic::Table(Table::Nodes), Topic::Table(Table::Services), Topic::Table(Table::Checks)],
            Query::AutopilotConfiguration => vec![Topic::Table(Table::Autopilot)],
            Query::Session { .. } | Query::Sessions | Query::SessionsOfNode { .. } => vec![Topic::Table(Table::Sessions)],
            Query::Coordinates { .. } => vec![Topic::Table(Table::Coordinates)],
            Query::KvChanges { prefix, .. } => vec![Topic::KeyPrefix(prefix.clone())],
            Query::KvAt { .. } | Query::KvListAt { .. } | Query::KvHistory { .. } => Vec::new(),
            Query::NodeBelow { .. } => vec![Topic::Table(Table::Nodes)],
            Query::PreparedQueries { .. } | Query::PreparedBelow { .. } => vec![Topic::Table(Table::Queries)],
            Query::ExecutePrepared { .. } | Query::ExecuteForOther { .. } | Query::ExplainPrepared { .. } => Vec::new(),
            Query::LastChange | Query::Txn { .. } => Vec::new(),
            Query::Acl(query) => query.topics(state),
            Query::ViewOf { token, view } => view.query().topics(state).into_iter().chain(topics_of_holder(token, state)).collect(),
        }
    }
}

/// A node that is found by its name waits on that name; what may be an id waits for every node that could be meant, and
/// on the one that is.
fn topics_of_node(text: &str, state: &State) -> Vec<Topic> {
    let mut topics = vec![Topic::Node(fold(text))];
    if state.nodes().get(text).is_none() && state.nodes().may_be_id(text) {
        topics.push(Topic::Table(Table::Nodes));
        topics.extend(state.nodes().find(text).map(|node| Topic::Node(fold(node.spec.name.as_str()))));
    }
    topics
}

#[cfg(test)]
mod tests;
