//! Referential integrity of the state at every index. The server's observer checks it after each entry.

mod holders;
mod identity;
mod own_rows;
mod references;

use muster_model::{Index, NodeId, SessionId};
use muster_state::State;
use sim_record::judgements::judged;
use std::collections::{BTreeMap, BTreeSet};

/// The rows that refer to one another, copied out of the product's tables.
#[derive(Debug, Clone, Default)]
pub struct Rows {
    /// Nodes by name.
    pub nodes: BTreeMap<String, Option<NodeId>>,
    /// Instances by node and ID, with the index of their last change.
    pub services: BTreeMap<(String, String), Index>,
    /// Checks by node and ID, with the ID of their instance and the index of their last change.
    pub checks: BTreeMap<(String, String), (String, Index)>,
    /// Sessions with their nodes.
    pub sessions: BTreeMap<SessionId, String>,
    /// Locked keys with their holders.
    pub holders: BTreeSet<(String, SessionId)>,
}

impl Rows {
    /// Copies the rows of a state.
    pub fn of(state: &State) -> Rows {
        let (services, checks, all) = (state.services().iter(), state.checks().iter(), "".into());
        let locked = state
            .kv()
            .below(&all)
            .filter_map(|entry| Some((entry.session()?, entry)));
        Rows {
            nodes: state
                .nodes()
                .iter()
                .map(|node| (node.spec.name.to_string(), node.spec.id))
                .collect(),
            services: services
                .map(|row| {
                    (
                        (row.node().to_string(), row.id().into()),
                        row.modify_index(),
                    )
                })
                .collect(),
            checks: checks
                .map(|row| {
                    (
                        (row.node().to_string(), row.id().into()),
                        (row.service_id().into(), row.modify_index()),
                    )
                })
                .collect(),
            sessions: state
                .sessions()
                .iter()
                .map(|session| (session.id, session.spec.node.to_string()))
                .collect(),
            holders: locked
                .map(|(session, entry)| (entry.key.escape_ascii().to_string(), session))
                .collect(),
        }
    }

    /// The violated invariants, each with a message. `agent` is the author of the change from `before`, if it was an
    /// agent.
    pub fn violations(
        &self,
        before: &Rows,
        agent: Option<(NodeId, &str)>,
    ) -> impl Iterator<Item = (&'static str, String)> {
        judged("C8-own-rows", usize::from(agent.is_some()));
        judged(
            "C9-rows-have-owners",
            self.services.len() + self.checks.len(),
        );
        judged("C10-one-name", self.nodes.len());
        judged("L12-holder-exists", self.holders.len());

        let own_rows = agent.and_then(|agent| own_rows::violation(before, self, agent));
        [
            references::violation(self),
            identity::violation(self),
            holders::violation(self),
            own_rows,
        ]
        .into_iter()
        .flatten()
    }
}
