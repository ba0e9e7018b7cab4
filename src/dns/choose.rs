//! Which instances are answered, and where they are.

use super::context::{InstanceOrder, LookupResult, QuestionContext};
use super::grammar::NameMeaning;
use super::plan::QuestionPlan;
use crate::logic::query::{Instance, InstanceList, RowPosition, Rows};
use crate::model::CheckStatus;
use rand::{Rng, RngExt};
use std::cmp::Ordering;
use std::net::IpAddr;

/// An instance that is answered.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ChosenInstance {
    /// Which of the rows.
    pub(super) row: RowPosition,
    /// Where it is.
    pub(super) place: Locality,
    /// Its place among the picks.
    pub(super) order: usize,
    /// Whether it is the first that lies behind its target.
    pub(super) leads_target: bool,
    /// Whether it is the first of its node.
    pub(super) leads_node: bool,
}

/// Where an instance or a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Locality {
    /// At an address.
    At(IpAddr),
    /// Under a name that is not ours to resolve.
    Named,
}

impl Locality {
    /// The place that a registered address means.
    pub(super) fn of(address: &str) -> Locality {
        address.parse().map_or(Locality::Named, Locality::At)
    }
}

/// The address of an instance: its own, or its node's.
pub(super) fn address_of(instance: &Instance) -> &str {
    match instance.service.address() {
        "" => &instance.node.spec.address,
        own => own,
    }
}

/// The worst that the checks of an instance say of it. A word that only the catalog knows is not passing, and not
/// critical, as in Consul.
pub(super) fn worst(instance: &Instance) -> CheckStatus {
    crate::logic::proxy::worst_status(instance.checks.iter().map(|check| check.status()))
}

impl<'a> QuestionContext<'a> {
    /// The instances that were found, healthy or not.
    pub(super) fn instances(&self) -> &'a InstanceList {
        match self.found {
            LookupResult::Rows { rows: Rows::Instances(instances), .. } => instances,
            LookupResult::Executed { instances, .. } => instances,
            LookupResult::Rows { .. } | LookupResult::Nothing | LookupResult::NoQuery | LookupResult::Between | LookupResult::Unknown => {
                InstanceList::EMPTY
            }
        }
    }

    /// Fills `picks` with the instances that may be answered, in the order in which they are.
    pub(super) fn pick<R: Rng>(&self, picks: &mut Vec<ChosenInstance>, rng: &mut R) {
        picks.clear();
        let label = self.label();
        let chosen = self.instances().positions().filter(|(_, instance)| self.takes(instance));
        let chosen = chosen.filter(|(_, instance)| label.is_none_or(|label| super::service::is_called(instance, label)));
        picks.extend(chosen.map(|(row, instance)| ChosenInstance {
            row,
            place: Locality::of(address_of(instance)),
            order: 0,
            leads_target: true,
            leads_node: true,
        }));
        match self.found {
            LookupResult::Rows { order: InstanceOrder::Shuffled, .. } | LookupResult::Executed { order: InstanceOrder::Shuffled, .. } => {
                shuffle(picks, rng)
            }
            LookupResult::Rows { order: InstanceOrder::AsFound, .. }
            | LookupResult::Executed { order: InstanceOrder::AsFound, .. }
            | LookupResult::Nothing
            | LookupResult::NoQuery
            | LookupResult::Between
            | LookupResult::Unknown => {}
        }
        picks.iter_mut().enumerate().for_each(|(at, pick)| pick.order = at);
    }

    /// What the one instance that is asked for is called.
    fn label(&self) -> Option<&'a str> {
        match self.plan {
            QuestionPlan::Ask(ask) => match &ask.subject {
                NameMeaning::Instance { label, .. } => Some(label.as_str()),
                NameMeaning::Apex
                | NameMeaning::Between
                | NameMeaning::Service { .. }
                | NameMeaning::Node(_)
                | NameMeaning::PreparedQuery(_)
                | NameMeaning::Address(_)
                | NameMeaning::ServiceList
                | NameMeaning::Domains
                | NameMeaning::Reverse(_)
                | NameMeaning::NoName(_)
                | NameMeaning::Foreign => None,
            },
            QuestionPlan::Settled(_) | QuestionPlan::PreparedQuery { .. } | QuestionPlan::Recurse => None,
        }
    }

    /// Whether one instance is asked for, not all of a service.
    pub(super) fn is_of_instance(&self) -> bool {
        self.label().is_some()
    }

    /// Whether an instance is healthy enough to be answered.
    pub(super) fn takes(&self, instance: &Instance) -> bool {
        match self.found {
            LookupResult::Executed { .. } => true,
            LookupResult::Rows { .. } | LookupResult::Nothing | LookupResult::NoQuery | LookupResult::Between | LookupResult::Unknown => {
                match worst(instance) {
                    CheckStatus::Passing => true,
                    CheckStatus::Warning => !self.settings.only_passing,
                    CheckStatus::Critical => false,
                }
            }
        }
    }
}

/// Fisher and Yates: each order is as likely as any other.
fn shuffle<R: Rng>(picks: &mut [ChosenInstance], rng: &mut R) {
    for last in (1..picks.len()).rev() {
        picks.swap(last, rng.random_range(0..=last));
    }
}

/// Leaves the first of those that are equal, in the order they had.
pub(super) fn distinct(picks: &mut Vec<ChosenInstance>, compare: impl Fn(&ChosenInstance, &ChosenInstance) -> Ordering) {
    picks.sort_unstable_by(|one, other| compare(one, other).then(one.order.cmp(&other.order)));
    picks.dedup_by(|one, other| compare(one, other).is_eq());
    picks.sort_unstable_by_key(|pick| pick.order);
}

/// Marks the first of each group of those that are equal, in the order they have.
pub(super) fn lead(
    picks: &mut [ChosenInstance],
    compare: impl Fn(&ChosenInstance, &ChosenInstance) -> Ordering,
    set: impl Fn(&mut ChosenInstance, bool),
) {
    picks.sort_unstable_by(|one, other| compare(one, other).then(one.order.cmp(&other.order)));
    for at in 0..picks.len() {
        let leads = at == 0 || compare(&picks[at - 1], &picks[at]).is_ne();
        set(&mut picks[at], leads);
    }
    picks.sort_unstable_by_key(|pick| pick.order);
}
