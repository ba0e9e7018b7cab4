//! Answers: rows shared with the view they come from, and how current they are.

use super::prepared::{self, NotExecuted, PreparedResult, ResolvedQuery};
use super::visible::{AllRows, VisibleRows};
use super::{InstanceList, Query, SharedRows, catalog, health, kv, near, past};
use crate::acl::Grant;
use crate::model::{Index, Key};
use crate::state::acl::AclRow;
use crate::state::autopilot::AutopilotRow;
use crate::state::checks::{Check, StatusChange};
use crate::state::coordinates::Located;
use crate::state::kv::{Change, Entry, HistoryWindow};
use crate::state::nodes::Node;
use crate::state::queries::PreparedQuery;
use crate::state::services::Service;
use crate::state::sessions::Session;
use crate::state::{IndexMarks, State, TxnReply, txn};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What a view answers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Answer {
    /// How current it is.
    pub marks: IndexMarks,
    /// What was found.
    pub rows: SharedRows,
    /// Whether rows were left out that the token may not see. Between agents the kind of the message says so, because
    /// older releases read this struct.
    #[serde(skip)]
    pub filtered: bool,
}

impl Answer {
    /// One from which nothing was left out.
    pub fn new(marks: IndexMarks, rows: impl Into<SharedRows>) -> Answer {
        Answer { marks, rows: rows.into(), filtered: false }
    }
}

/// What was found. Rows are shared with the state, not copied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Rows {
    /// A key, if it is there.
    Entry(Option<Arc<Entry>>),
    /// Keys with their values, in the order of the keys.
    Entries(Vec<Arc<Entry>>),
    /// Names of keys, in order.
    Keys(Vec<Key>),
    /// Nodes, by name.
    Nodes(Vec<Arc<Node>>),
    /// Checks, by node and id.
    Checks(Vec<Arc<Check>>),
    /// Names of services, in order, with the tags of their instances, sorted and once each.
    ServiceNames(Vec<(Arc<str>, Vec<Arc<str>>)>),
    /// Instances, by node and id.
    Instances(InstanceList),
    /// A node with its instances, if it is there.
    NodeServices(Option<NodeServices>),
    /// Everything there is of a node, if it is there.
    WholeNode(Option<WholeNode>),
    /// Everything there is, by node.
    WholeNodes(Vec<WholeNode>),
    /// What was asked for is not there.
    Absent,
    /// Autopilot's settings, once they were set.
    Autopilot(Option<AutopilotRow>),
    /// Sessions, by id.
    Sessions(Vec<Arc<Session>>),
    /// What came of a transaction's reads.
    Txn(TxnReply),
    /// Where nodes lie, by name.
    Located(Vec<Arc<Located>>),
    /// Changes of keys, the oldest first.
    Changes {
        /// What is remembered.
        window: HistoryWindow,
        /// The changes found.
        changes: Vec<Arc<Change>>,
        /// All there are up to this index.
        through: Index,
    },
    /// It is not remembered.
    OutsideWindow(HistoryWindow),
    /// Prepared queries, by id.
    PreparedQueries(Vec<Arc<PreparedQuery>>),
    /// What a prepared query found.
    Executed(Result<Box<PreparedResult>, NotExecuted>),
    /// What a prepared query says.
    Explained(Result<Box<ResolvedQuery>, NotExecuted>),
    /// Tokens, policies or roles.
    Acl(Vec<AclRow>),
    /// What a token is given, or the denial that its holder gets.
    Grant(Result<Arc<Grant>, String>),
    /// Checks by node and id, each with its last changes.
    CheckHistories(Vec<CheckHistory>),
}

/// An instance with its node and, where they were asked for, its checks: those of the node first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Instance {
    /// Where it runs.
    pub node: Arc<Node>,
    /// The instance.
    pub service: Arc<Service>,
    /// Its checks and its node's.
    pub checks: Vec<Arc<Check>>,
}

/// A check that counts for a service, with its last changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckHistory {
    /// The service's name. A check of a node does not have it, yet tells where the service runs.
    pub service: Arc<str>,
    /// The check as it is now.
    pub check: Arc<Check>,
    /// The newest first.
    pub changes: Vec<StatusChange>,
}

/// A node with its instances, by id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeServices {
    /// The node.
    pub node: Arc<Node>,
    /// Its instances.
    pub services: Vec<Arc<Service>>,
}

/// A node with its instances and all checks, by id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WholeNode {
    /// The node.
    pub node: Arc<Node>,
    /// Its instances.
    pub services: Vec<Arc<Service>>,
    /// Its checks and theirs.
    pub checks: Vec<Arc<Check>>,
}

impl Query {
    /// Answers from a view. After a restore everything counts as changed then, so that indexes go on rising and whoever
    /// waits hears of it.
    pub fn answer(&self, state: &State) -> Answer {
        self.answer_among(state, &AllRows)
    }

    /// The same, but no row that is not `visible` decides anything. Lists may still hold such rows.
    pub fn answer_among(&self, state: &State, visible: &dyn VisibleRows) -> Answer {
        let Answer { marks, rows, .. } = self.found(state, visible);
        Answer::new(marks.at_least(state.restored_at()), rows)
    }

    fn found(&self, state: &State, visible: &dyn VisibleRows) -> Answer {
        match self {
            Query::KvGet { key } => kv::entry(state.kv(), key),
            Query::KvList { prefix } => kv::list(state.kv(), prefix, |_| true),
            Query::KvKeys { prefix, separator } => kv::keys(state.kv(), prefix, separator, |_| true),
            Query::CatalogNodes { choice } => catalog::nodes(state, choice),
            Query::CatalogServices { choice } => catalog::services(state, choice, visible),
            Query::CatalogService { service, choice } => catalog::service(state, service, choice),
            Query::CatalogNode { node, choice } => catalog::node(state, node, choice, visible),
            Query::WholeNode { node } => catalog::whole_node(state, node),
            Query::AtAddress { address } => catalog::at_address(state, *address, visible),
            Query::WholeCatalog => catalog::whole(state),
            Query::HealthService { service, choice } => health::service(state, service, choice),
            Query::HealthChecks { service, choice } => health::checks(state, service, choice),
            Query::HealthState { state: word, choice } => health::state(state, word, choice),
            Query::HealthHistory { service } => health::history(state, service, visible),
            Query::HealthNode { node, choice } => health::node(state, node, choice),
            Query::AutopilotConfiguration => {
                Answer::new(IndexMarks::at(state.autopilot().index()), Rows::Autopilot(state.autopilot().row().cloned()))
            }
            Query::Session { id } => sessions(state, state.sessions().get(*id)),
            Query::Sessions => sessions(state, state.sessions().iter()),
            Query::SessionsOfNode { node } => sessions(state, state.sessions().of_node(node)),
            Query::Txn { reads } => Answer::new(IndexMarks::at(state.last_change()), Rows::Txn(txn::read(state, reads))),
            Query::Coordinates { nodes } => near::coordinates(state, nodes.as_deref(), visible),
            Query::KvAt { key, at } => past::entry(state, key, *at),
            Query::KvListAt { prefix, at } => past::list(state, prefix, *at),
            Query::KvHistory { key } => past::of_key(state, key),
            Query::KvChanges { prefix, after } => past::changes(state, prefix, *after),
            Query::PreparedQueries { id } => prepared::list(state, id.as_deref()),
            Query::ExecutePrepared { name, execution } => prepared::execute(state, name, execution, visible),
            Query::ExecuteForOther { query, execution } => prepared::execute_for_other(state, query, execution, visible),
            Query::NodeBelow { name } => catalog::node_below(state, name, visible),
            Query::PreparedBelow { name } => prepared::below(state, name),
            Query::ExplainPrepared { name, segment } => prepared::explain(state, name, segment),
            Query::Acl(query) => query.answer(state),
            Query::ViewOf { view, .. } => view.query().found(state, visible),
            Query::LastChange => Answer::new(IndexMarks::at(state.last_change()), Rows::Absent),
        }
    }
}

fn sessions<'a>(state: &State, rows: impl IntoIterator<Item = &'a Arc<Session>>) -> Answer {
    Answer::new(state.sessions().marks(), Rows::Sessions(rows.into_iter().cloned().collect()))
}
