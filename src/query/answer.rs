//! Query results: rows shared with the state view, and their indexes.

use super::prepared::{self, NotExecuted, PreparedResult, ResolvedQuery};
use super::visible::{AllRows, SkippedRows, VisibleRows};
use super::{InstanceList, Query, SharedRows, catalog, health, kv, near, past};
use muster_acl::Grant;
use muster_api::usage::CatalogUsage;
use muster_model::simulation::visited;
use muster_model::{FormatLevel, Index, Key, TrustBundle};
use muster_state::acl::{AclRow, AuthRow};
use muster_state::autopilot::AutopilotRow;
use muster_state::checks::{Check, StatusChange};
use muster_state::coordinates::Located;
use muster_state::kv::{Change, Entry, HistoryWindow};
use muster_state::nodes::Node;
use muster_state::queries::PreparedQuery;
use muster_state::services::Service;
use muster_state::sessions::Session;
use muster_state::web_logins::WebLogin;
use muster_state::{IndexMarks, State, TxnReply, txn};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Answer {
    /// Indexes for blocking queries.
    pub marks: IndexMarks,
    /// The matching rows.
    pub rows: SharedRows,
    /// Whether ACLs filtered out rows. In RPCs the message kind carries this, because older releases decode this
    /// struct.
    #[serde(skip)]
    pub filtered: bool,
}

impl Answer {
    /// An unfiltered result.
    pub fn new(marks: IndexMarks, rows: impl Into<SharedRows>) -> Answer {
        Answer {
            marks,
            rows: rows.into(),
            filtered: false,
        }
    }
}

/// The rows of a result, shared with the state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Rows {
    /// A KV entry, if it exists.
    Entry(Option<Arc<Entry>>),
    /// Keys with their values, in the order of the keys.
    Entries(Vec<Arc<Entry>>),
    /// Names of keys, in order.
    Keys(Vec<Key>),
    /// Nodes, by name.
    Nodes(Vec<Arc<Node>>),
    /// Checks, by node and id.
    Checks(Vec<Arc<Check>>),
    /// Service names, in order, each with the sorted union of its instances' tags.
    ServiceNames(Vec<(Arc<str>, Vec<Arc<str>>)>),
    /// Instances, by node and id.
    Instances(InstanceList),
    /// A node with its instances, if it exists.
    NodeServices(Option<NodeServices>),
    /// A node with its instances and checks, if it exists.
    WholeNode(Option<WholeNode>),
    /// The whole catalog, by node.
    WholeNodes(Vec<WholeNode>),
    /// Not found.
    Absent,
    /// Autopilot's settings, once they were set.
    Autopilot(Option<AutopilotRow>),
    /// Sessions, by id.
    Sessions(Vec<Arc<Session>>),
    /// The result of a read-only transaction.
    Txn(TxnReply),
    /// Network coordinates, by node name.
    Located(Vec<Arc<Located>>),
    /// Changes of keys, the oldest first.
    Changes {
        /// The range of the retained history.
        window: HistoryWindow,
        /// The changes found.
        changes: Vec<Arc<Change>>,
        /// The list is complete up to this index.
        through: Index,
    },
    /// The requested index is outside the retained history.
    OutsideWindow(HistoryWindow),
    /// Prepared queries, by id.
    PreparedQueries(Vec<Arc<PreparedQuery>>),
    /// The result of executing a prepared query.
    Executed(Result<Box<PreparedResult>, NotExecuted>),
    /// A rendered prepared query.
    Explained(Result<Box<ResolvedQuery>, NotExecuted>),
    /// Tokens, policies or roles.
    Acl(Vec<AclRow>),
    /// A token's permissions, or the denial message.
    Grant(Result<Arc<Grant>, String>),
    /// Checks by node and id, each with its last changes.
    CheckHistories(Vec<CheckHistory>),
    /// The size of the catalog.
    Usage(Box<CatalogUsage>),
    /// Auth methods, binding rules, or tokens with their auth method.
    Auth(Vec<AuthRow>),
    /// The trust bundle, if there is a built-in CA.
    Trust(Option<Arc<TrustBundle>>),
    /// One page of a list of the web UI.
    Page(Box<super::browse::BrowsedPage>),
    /// A login of the web UI, if it is stored.
    WebLogin(Option<Arc<WebLogin>>),
    /// A page of a large list, and where the rest is. Only a reader that takes pages gets one.
    Partial(Box<super::PartialList>),
}

/// An instance with its node and, if requested, its checks, node checks first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Instance {
    /// Where it runs.
    pub node: Arc<Node>,
    /// The instance.
    pub service: Arc<Service>,
    /// Its checks and its node's.
    pub checks: Vec<Arc<Check>>,
}

/// A check that affects a service, with its recent status changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckHistory {
    /// The service's name. A node check lacks it, but still reveals where the service runs.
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
    /// The service instances registered on the node.
    pub services: Vec<Arc<Service>>,
}

/// A node with its instances and all checks, by id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WholeNode {
    /// The node.
    pub node: Arc<Node>,
    /// The service instances registered on the node.
    pub services: Vec<Arc<Service>>,
    /// The checks of the node and its instances.
    pub checks: Vec<Arc<Check>>,
}

impl Query {
    /// Executes the query on a view. Indexes are at least that of the last restore, so that they stay monotonic and
    /// blocking queries wake up.
    pub fn answer(&self, state: &State) -> Answer {
        self.answer_among(state, &AllRows)
    }

    /// Like `answer`, but rows that are not `visible` do not influence the result. Lists may still contain them.
    pub fn answer_among(&self, state: &State, visible: &dyn VisibleRows) -> Answer {
        muster_model::simulation::evaluated(self);
        let mut answer = self.found(state, visible);
        answer.marks = answer.marks.at_least(state.restored_at());
        answer
    }

    fn found(&self, state: &State, visible: &dyn VisibleRows) -> Answer {
        match self {
            Query::KvGet { key } => kv::entry(state.kv(), key),
            Query::KvList { prefix } => kv::list(state.kv(), prefix, |_| true),
            Query::KvKeys { prefix, separator } => kv::all_keys(state.kv(), prefix, separator),
            Query::CatalogNodes { choice } => catalog::nodes(state, choice, visible),
            Query::CatalogServices { choice } => catalog::services(state, choice, visible),
            Query::CatalogService { service, choice } => {
                catalog::service(state, service, choice, visible)
            }
            Query::CatalogNode { node, choice } => catalog::node(state, node, choice, visible),
            Query::WholeNode { node } => catalog::whole_node(state, node, visible),
            Query::AtAddress { address } => catalog::at_address(state, *address, visible),
            Query::WholeCatalog => catalog::whole(state, visible),
            Query::HealthService { service, choice } => {
                health::service(state, service, choice, visible)
            }
            Query::HealthChecks { service, choice } => {
                health::checks(state, service, choice, visible)
            }
            Query::HealthState {
                state: word,
                choice,
            } => health::state(state, word, choice, visible),
            Query::HealthHistory { service } => health::history(state, service, visible),
            Query::HealthNode { node, choice } => health::node(state, node, choice, visible),
            Query::AutopilotConfiguration => Answer::new(
                IndexMarks::at(state.autopilot().index()),
                Rows::Autopilot(state.autopilot().row().cloned()),
            ),
            Query::Usage => Answer::new(
                IndexMarks::at(state.nodes().index().max(state.services().index())),
                Rows::Usage(Box::new(CatalogUsage::of(state))),
            ),
            Query::Browse(browse) => browse.answer(state, &muster_acl::Rights::UNRESTRICTED),
            // There is no table yet, which says nothing about the login.
            Query::WebLogin(_) if state.format() < FormatLevel::WEB_LOGINS => {
                Answer::new(IndexMarks::at(state.last_change()), Rows::Absent)
            }
            Query::WebLogin(id) => Answer::new(
                IndexMarks::at(state.last_change()),
                Rows::WebLogin(state.web_logins().find(id).cloned()),
            ),
            Query::Trust => Answer::new(
                IndexMarks::at(state.identity().trust_index()),
                Rows::Trust(state.identity().ca().map(|ca| ca.trust.clone())),
            ),
            Query::Session { id } => sessions(state, state.sessions().get(*id), visible),
            Query::Sessions => sessions(state, state.sessions().iter(), visible),
            Query::SessionsOfNode { node } => {
                sessions(state, state.sessions().of_node(node), visible)
            }
            Query::Txn { reads } => Answer::new(
                IndexMarks::at(state.last_change()),
                Rows::Txn(txn::read(state, reads)),
            ),
            Query::Coordinates { nodes } => near::coordinates(state, nodes.as_deref(), visible),
            Query::KvAt { key, at } => past::entry(state, key, *at),
            Query::KvListAt { prefix, at } => past::list(state, prefix, *at, visible),
            Query::KvIndexAt(time) => past::index_at(state, *time),
            Query::KvHistory { key } => past::of_key(state, key),
            Query::KvChanges { prefix, after } => past::changes(state, prefix, *after),
            Query::PreparedQueries { id } => prepared::list(state, id.as_deref()),
            Query::ExecutePrepared { name, execution } => {
                prepared::execute(state, name, execution, visible)
            }
            Query::ExecuteForOther { query, execution } => {
                prepared::execute_for_other(state, query, execution, visible)
            }
            Query::NodeBelow { name } => catalog::node_below(state, name, visible),
            Query::PreparedBelow { name } => prepared::below(state, name),
            Query::ExplainPrepared { name, segment } => prepared::explain(state, name, segment),
            Query::Acl(query) => query.answer(state),
            Query::ViewOf { view, .. } => view.query().found(state, visible),
            Query::LastChange => Answer::new(IndexMarks::at(state.last_change()), Rows::Absent),
        }
    }
}

fn sessions<'a>(
    state: &State,
    rows: impl IntoIterator<Item = &'a Arc<Session>>,
    visible: &dyn VisibleRows,
) -> Answer {
    let skipped = SkippedRows::default();
    let rows = rows.into_iter().inspect(|_| visited(1));
    let shown = rows.filter(|session| skipped.keeps(visible.has_session(session)));

    let sessions = shown.cloned().collect();
    skipped.answer(state.sessions().marks(), Rows::Sessions(sessions))
}
