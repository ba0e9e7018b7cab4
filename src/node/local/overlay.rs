//! Overlays the agent's own check results on a stale catalog result.

use super::maintenance::is_maintenance;
use super::rows::check_row;
use super::view::{LocalCheck, LocalView};
use crate::antientropy::CONSUL_SERVICE;
use muster_model::NodeName;
use muster_model::simulation::visited;
use muster_query::{Answer, Instance, Query, Rows, has_tags_of};
use muster_state::checks::Check;
use muster_state::services::Service;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Local check results, which are fresher than the catalog during an outage.
#[derive(Debug)]
pub struct OwnVerdicts {
    node: NodeName,
    view: Arc<LocalView>,
    /// Non-passing checks by service ID; the empty ID is the node.
    failing: BTreeMap<String, Vec<Arc<LocalCheck>>>,
    /// Whether they replace earlier results from the same outage.
    pub is_revised: bool,
}

impl OwnVerdicts {
    /// The results in `view`, the registrations of `node`.
    pub fn new(node: NodeName, view: Arc<LocalView>) -> OwnVerdicts {
        let mut failing: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for check in view
            .checks
            .values()
            .filter(|check| check.status != muster_model::CheckStatus::Passing)
        {
            failing
                .entry(check.definition.service_id.clone())
                .or_default()
                .push(check.clone());
        }
        OwnVerdicts {
            node,
            view,
            failing,
            is_revised: false,
        }
    }

    /// Whether `view` has the same results, ignoring check output.
    pub fn agrees_with(&self, view: &LocalView) -> bool {
        let [old, new] =
            [&*self.view, view].map(|view| view.all_checks().map(|(id, check)| (id, check.status)));
        old.eq(new) && self.view.services.keys().eq(view.services.keys())
    }

    /// Whether the overlay can affect the result of `query`.
    pub fn concern(query: &Query) -> bool {
        match query {
            Query::HealthService { .. } | Query::ExecutePrepared { .. } => true,
            Query::HealthChecks { choice, .. } | Query::HealthNode { choice, .. } => {
                choice.filter.is_empty()
            }
            _ => false,
        }
    }

    /// A wider query to run instead of `query`: instances that the catalog lists as critical may have recovered.
    pub fn widen(query: &Query) -> Query {
        query.view().unwrap_or_else(|| query.clone())
    }

    /// Derives the result of `query` from that of the [wider](OwnVerdicts::widen) one. The index is unchanged.
    pub fn answer(&self, query: &Query, wide: &Answer) -> Answer {
        visited(wide.rows.count());

        let mut wide = wide.clone();
        match &mut *wide.rows {
            Rows::Instances(instances) => {
                instances.change(|rows| rows.retain_mut(|instance| self.correct_instance(instance)))
            }
            Rows::Checks(checks) => checks.retain_mut(|check| self.correct_check(check)),
            Rows::Executed(Ok(found)) if found.lock.is_none() => found.instances.change(|rows| {
                rows.retain_mut(|one| {
                    self.correct_instance(one)
                        && found.query.accepts(&one.checks)
                        && has_tags_of(&found.query, &one.service)
                })
            }),
            _ => {}
        }
        query.narrow(&wide)
    }

    /// Applies the overlay. Returns whether the instance is still registered.
    fn correct_instance(&self, instance: &mut Instance) -> bool {
        if instance.node.spec.name != self.node {
            return true;
        }
        instance
            .checks
            .retain_mut(|check| self.correct_check(check));

        if let Some(own) = self.view.services.get(instance.service.id())
            && own.spec.optional.tag_checks != instance.service.optional().tag_checks
        {
            let indexes = (
                instance.service.create_index(),
                instance.service.modify_index(),
            );
            instance.service = Service::new(&self.node, &own.spec, indexes.0, indexes.1).into();
        }

        let id = instance.service.id();
        // Such as maintenance that began during the outage.
        for own in ["", id]
            .into_iter()
            .filter_map(|owner| self.failing.get(owner))
            .flatten()
        {
            if instance
                .checks
                .iter()
                .all(|check| check.id() != own.definition.id)
            {
                instance
                    .checks
                    .push(Arc::new(check_row(&self.node, &self.view, own)));
            }
        }
        id == CONSUL_SERVICE || self.view.services.contains_key(id)
    }

    /// Applies the overlay. Returns whether the check is still registered.
    fn correct_check(&self, check: &mut Arc<Check>) -> bool {
        if *check.node() != self.node {
            return true;
        }
        let own = self
            .view
            .checks
            .get(check.id())
            .filter(|own| own.definition.service_id == check.service_id());
        let Some(own) = own else {
            return !is_maintenance(check.id());
        };
        if *check.status() != own.status {
            *check = Arc::new(check_row(&self.node, &self.view, own));
        }
        true
    }
}
