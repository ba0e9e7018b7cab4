//! Selects and orders the instances in a response.

use super::context::{InstanceOrder, LookupResult, QuestionContext};
use super::grammar::NameMeaning;
use super::plan::QuestionPlan;
use super::service::{is_called, is_wanted};
use crate::logic::query::{Instance, InstanceList, RowPosition, Rows};
use crate::model::CheckStatus;
use rand::{Rng, RngExt};
use std::cmp::Ordering;
use std::net::IpAddr;

/// An instance selected for the response.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ChosenInstance {
    /// Its position in the lookup result.
    pub(super) row: RowPosition,
    /// Its IP address or host name.
    pub(super) place: Locality,
    /// Its position in the response order.
    pub(super) order: usize,
    /// Whether it is the first instance with its target.
    pub(super) leads_target: bool,
    /// Whether it is the first of its node.
    pub(super) leads_node: bool,
}

/// The location of an instance or node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Locality {
    /// An IP address.
    At(IpAddr),
    /// A host name.
    Named,
}

impl Locality {
    /// Classifies a registered address.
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

/// The worst status among an instance's checks. An unknown status is neither passing nor critical, as in Consul.
pub(super) fn worst(instance: &Instance) -> CheckStatus {
    crate::logic::proxy::worst_status(instance.checks.iter().map(|check| check.status()))
}

impl<'a> QuestionContext<'a> {
    /// The instances that were found, healthy or not.
    pub(super) fn instances(&self) -> &'a InstanceList {
        match self.found {
            LookupResult::Rows {
                rows: Rows::Instances(instances),
                ..
            } => instances,
            LookupResult::Executed { instances, .. } => instances,
            LookupResult::Rows { .. }
            | LookupResult::Nothing
            | LookupResult::NoQuery
            | LookupResult::Between
            | LookupResult::Unknown => InstanceList::EMPTY,
        }
    }

    /// Fills `picks` with the eligible instances, in response order. With `enough`, it stops at that many distinct
    /// addresses of the queried family, and looks at no further instance.
    pub(super) fn pick<R: Rng>(
        &self,
        picks: &mut Vec<ChosenInstance>,
        enough: Option<usize>,
        rng: &mut R,
    ) {
        let (instances, label) = (self.instances(), self.label());
        let is_shuffled = matches!(
            self.found,
            LookupResult::Rows {
                order: InstanceOrder::Shuffled,
                ..
            } | LookupResult::Executed {
                order: InstanceOrder::Shuffled,
                ..
            }
        );
        let unplaced = |row| ChosenInstance {
            row,
            place: Locality::Named,
            order: 0,
            leads_target: true,
            leads_node: true,
        };
        picks.clear();
        instances
            .positions()
            .for_each(|(row, _)| picks.push(unplaced(row)));
        let (mut kept, mut seen) = (0, Vec::new());
        for next in 0..picks.len() {
            // One step of a Fisher-Yates shuffle.
            if is_shuffled && next + 1 < picks.len() {
                picks.swap(next, rng.random_range(next..instances.len()));
            }
            let instance = &instances[picks[next].row];
            if !self.takes(instance) || label.is_some_and(|label| !is_called(instance, label)) {
                continue;
            }
            let place = Locality::of(address_of(instance));
            if enough.is_some()
                && matches!(place, Locality::At(address) if is_wanted(address, self.request.kind))
            {
                if seen.contains(&place) {
                    continue;
                }
                seen.push(place);
            }
            picks[kept] = ChosenInstance {
                place,
                order: kept,
                ..picks[next]
            };
            kept += 1;
            if enough == Some(seen.len()) {
                break;
            }
        }
        picks.truncate(kept);
    }

    /// The label of the queried instance, if the query names one.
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
            QuestionPlan::Settled(_)
            | QuestionPlan::PreparedQuery { .. }
            | QuestionPlan::Recurse => None,
        }
    }

    /// Whether the query names one instance rather than a whole service.
    pub(super) fn is_of_instance(&self) -> bool {
        self.label().is_some()
    }

    /// Whether an instance is healthy enough to be returned.
    pub(super) fn takes(&self, instance: &Instance) -> bool {
        match self.found {
            LookupResult::Executed { .. } => true,
            LookupResult::Rows { .. }
            | LookupResult::Nothing
            | LookupResult::NoQuery
            | LookupResult::Between
            | LookupResult::Unknown => match worst(instance) {
                CheckStatus::Passing => true,
                CheckStatus::Warning => !self.settings.only_passing,
                CheckStatus::Critical => false,
            },
        }
    }
}

/// Removes duplicates, keeping the first of each and the original order.
pub(super) fn distinct(
    picks: &mut Vec<ChosenInstance>,
    compare: impl Fn(&ChosenInstance, &ChosenInstance) -> Ordering,
) {
    picks.sort_unstable_by(|one, other| compare(one, other).then(one.order.cmp(&other.order)));
    picks.dedup_by(|one, other| compare(one, other).is_eq());
    picks.sort_unstable_by_key(|pick| pick.order);
}

/// Marks the first of each group of equal picks, preserving the order.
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
