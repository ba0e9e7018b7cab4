//! Brings a short answer about a large service up to date without looking at all its instances.
//!
//! Example: `?tag=primary` finds one of 10,000 instances. When an instance changes, the query is answered for that
//! instance's node alone. The rows of all other nodes come from the answer before.

use super::read::{AccessContext, answer_for};
use crate::acl::Rights;
use crate::logic::query::{Answer, Instance, Query, Rows, is_long};
use crate::model::Index;
use crate::state::State;
use crate::state::nodes::Nodes;

/// With more changed nodes, or instances on them, the answer is made anew.
const MOST_CHANGED: usize = 256;

/// An answer with enough of its state to tell later what has changed since.
#[derive(Debug, Clone)]
pub struct KeptAnswer {
    /// What the reader gets.
    pub answer: Answer,
    nodes: Nodes,
    restored_at: Index,
}

impl KeptAnswer {
    /// Keeps what was answered from `state`.
    pub fn new(answer: Answer, state: &State) -> KeptAnswer {
        KeptAnswer { answer, nodes: state.nodes().clone(), restored_at: state.restored_at() }
    }

    /// What [`answer_for`] gives for `state`, and how many instances were looked at. `query` and `rights` must be those
    /// of this answer. `None` if it has to be made anew.
    pub fn updated(&self, query: &Query, state: &State, rights: &Rights, context: &dyn AccessContext) -> Option<(Answer, usize)> {
        let (Query::HealthService { service, .. } | Query::CatalogService { service, .. }) = query else { return None };
        let Rows::Instances(before) = &*self.answer.rows else { return None };
        if is_long(before.len()) || self.restored_at != state.restored_at() {
            return None;
        }
        let changed = state.changed_nodes(&self.nodes, service, MOST_CHANGED)?;
        let mut answer = answer_for(query, &changed.state, rights, context).ok()?;
        // The only hidden instance may have been on a changed node, and be gone.
        if self.answer.filtered && !answer.filtered {
            return None;
        }
        let Rows::Instances(instances) = &mut *answer.rows else { return None };
        instances.extend(before.iter().filter(|instance| !changed.names.contains(instance.service.folded_node())).cloned());
        instances.sort_by(|one, other| place(one).cmp(&place(other)));
        Some((answer, changed.instances))
    }
}

fn place(instance: &Instance) -> (&str, &str) {
    (instance.service.folded_node(), instance.service.id())
}
