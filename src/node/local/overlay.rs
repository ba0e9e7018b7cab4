//! Overlays what the agent knows on a stale catalog result: its own check results, and the deaths that gossip reports.

use super::maintenance::is_maintenance;
use super::rows::check_row;
use super::view::{LocalCheck, LocalView};
use crate::antientropy::CONSUL_SERVICE;
use muster_gossip::{Member, MemberStatus};
use muster_model::NodeName;
use muster_model::simulation::{if_planted, visited};
use muster_query::{Answer, Instance, Query, Rows, has_tags_of};
use muster_state::checks::{Check, CheckSpec, SERF_HEALTH};
use muster_state::services::Service;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Local check results, which are fresher than the catalog during an outage.
#[derive(Debug)]
pub struct OwnVerdicts {
    node: NodeName,
    view: Arc<LocalView>,
    /// Non-passing checks by service ID; the empty ID is the node.
    failing: BTreeMap<String, Vec<Arc<LocalCheck>>>,
    /// See [`OwnVerdicts::dead_nodes`].
    pub dead: BTreeSet<NodeName>,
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
            dead: BTreeSet::new(),
            is_revised: false,
        }
    }

    /// The `members` that have failed or left. None unless most are alive, because this agent may be cut off.
    pub fn dead_nodes(members: &[Member]) -> BTreeSet<NodeName> {
        if_planted!("dead-in-an-outage" => return BTreeSet::new());

        let count = |status| members.iter().filter(|it| it.status == status).count();
        if count(MemberStatus::Alive) <= count(MemberStatus::Failed) {
            return BTreeSet::new();
        }

        let is_dead = |it: &&Member| matches!(it.status, MemberStatus::Failed | MemberStatus::Left);
        members
            .iter()
            .filter(is_dead)
            .map(|it| it.name().clone())
            .collect()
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
        let answer = query.narrow(&wide);
        self.without_dead(query, wide).unwrap_or(answer)
    }

    /// The answer with the dead nodes critical. `None` if it has none, or would have no instance to use then.
    fn without_dead(&self, query: &Query, mut wide: Answer) -> Option<Answer> {
        if self.dead.is_empty() {
            return None;
        }

        match &mut *wide.rows {
            Rows::Instances(instances) => instances.change(|rows| {
                for check in rows.iter_mut().flat_map(|it| &mut it.checks) {
                    self.fail_if_dead(check);
                }
            }),
            Rows::Checks(checks) => checks.iter_mut().for_each(|it| self.fail_if_dead(it)),
            Rows::Executed(Ok(found)) if found.lock.is_none() => found.instances.change(|rows| {
                rows.retain_mut(|one| {
                    one.checks.iter_mut().for_each(|it| self.fail_if_dead(it));
                    found.query.accepts(&one.checks)
                })
            }),
            _ => return None,
        }

        let answer = query.narrow(&wide);
        let is_usable = |it: &Instance| !it.checks.iter().any(|check| check.status().is_critical());
        let has_instance = match &*answer.rows {
            Rows::Instances(instances) => instances.iter().any(is_usable),
            Rows::Executed(Ok(found)) => found.instances.iter().any(is_usable),
            _ => true,
        };
        has_instance.then_some(answer)
    }

    fn fail_if_dead(&self, check: &mut Arc<Check>) {
        let is_healthy_node = check.id() == SERF_HEALTH && !check.status().is_critical();
        if is_healthy_node && self.dead.contains(check.node()) {
            let (created, modified) = (check.create_index(), check.modify_index());
            *check = Arc::new(Check::new(
                check.node(),
                &CheckSpec::serf_failed(),
                None,
                created,
                modified,
            ));
        }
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
