//! Selects and orders the instances in a response.

use super::context::{InstanceOrder, LookupResult, QuestionContext};
use super::grammar::NameMeaning;
use super::kind::RecordType;
use super::plan::QuestionPlan;
use super::service::{is_called, is_wanted, takes_alias};
use foldhash::fast::FixedState;
use indexmap::IndexSet;
use muster_model::{CheckStatus, IpFamily, parse_ip};
use muster_query::{Instance, InstanceList, RowPosition, Rows};
use muster_state::nodes::NodeSpec;
use rand::{Rng, RngExt};
use std::hash::Hash;
use std::net::IpAddr;

/// An instance selected for the response.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ChosenInstance {
    /// Its position in the lookup result.
    pub(super) row: RowPosition,
    /// Its IP address or host name.
    pub(super) place: Locality,
}

/// The location of an instance or node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Locality {
    /// An IP address.
    At(IpAddr),
    /// A host name.
    Named,
}

impl Locality {
    /// Classifies a registered address.
    pub(super) fn of(address: &str) -> Locality {
        parse_ip(address).map_or(Locality::Named, Locality::At)
    }
}

/// A node's IP addresses, at most one of each family.
pub(super) fn node_addresses(node: &NodeSpec) -> impl Iterator<Item = IpAddr> {
    IpFamily::ALL
        .into_iter()
        .filter_map(|family| node.ip_address(family))
}

/// Whether an instance has an IP address of its own, be it only a tagged one.
pub(super) fn has_own_ip(instance: &Instance) -> bool {
    let mut families = IpFamily::ALL.into_iter();
    families.any(|family| instance.service.ip_address(family).is_some())
}

/// The worst status among an instance's checks. An unknown status is neither passing nor critical, as in Consul.
pub(super) fn worst(instance: &Instance) -> CheckStatus {
    muster_query::worst_status(instance.checks.iter().map(|check| check.status()))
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
        let Some(preferred) = self.preferred_rows() else {
            return self.pick_among(None, picks, enough, rng);
        };

        self.pick_among(Some(preferred), picks, enough, rng);
        if picks.iter().any(|pick| self.gives_record(pick)) {
            return;
        }

        // Others may have an address of the queried family. If none has, host names make a CNAME.
        let mut all = Vec::new();
        self.pick_among(None, &mut all, enough, rng);
        let is_alias = |picks| {
            self.alias_of(picks)
                .and_then(|it| self.name_at(it))
                .is_some()
        };
        if !(takes_alias(self.request.kind) && is_alias(picks) && is_alias(&all)) {
            *picks = all;
        }
    }

    /// The rows that `prefer` narrows the response to, if it does.
    fn preferred_rows(&self) -> Option<&'a [RowPosition]> {
        let (preference, place) = self.settings.prefer.as_ref()?;

        let worst = match (self.plan, self.found) {
            // The query has judged their health. After a failover they are all far away.
            (_, LookupResult::Executed { datacenter, .. }) => (datacenter
                == self.settings.datacenter.as_str())
            .then_some(CheckStatus::Critical)?,
            (QuestionPlan::Ask(ask), _) if matches!(ask.subject, NameMeaning::Service { .. }) => {
                self.worst_served()
            }
            _ => return None,
        };
        self.instances().preferred_rows(place, *preference, worst)
    }

    /// Whether a pick becomes a record of the queried type.
    fn gives_record(&self, pick: &ChosenInstance) -> bool {
        let kind = self.request.kind;
        match pick.place {
            Locality::At(address) => !takes_alias(kind) || is_wanted(address, kind),
            Locality::Named => {
                let address = self.address_of(&self.instances()[pick.row]);
                !takes_alias(kind) && self.name_at(address).is_some()
            }
        }
    }

    /// Like `pick`, among `rows` or else all instances.
    fn pick_among<R: Rng>(
        &self,
        rows: Option<&[RowPosition]>,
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
        };
        picks.clear();
        match rows {
            Some(rows) => picks.extend(rows.iter().copied().map(unplaced)),
            None => instances
                .positions()
                .for_each(|(row, _)| picks.push(unplaced(row))),
        }

        let (count, mut kept, mut seen) = (picks.len(), 0, Vec::new());
        for next in 0..count {
            // One step of a Fisher-Yates shuffle.
            if is_shuffled && next + 1 < count {
                picks.swap(next, rng.random_range(next..count));
            }
            let instance = &instances[picks[next].row];
            if !self.takes(instance) || label.is_some_and(|label| !is_called(instance, label)) {
                continue;
            }
            let place = self.place_of(instance);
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
                ..picks[next]
            };
            kept += 1;
            if enough == Some(seen.len()) {
                break;
            }
        }
        picks.truncate(kept);

        if self.request.kind == RecordType::Any {
            self.add_ipv6_picks(picks);
        }
    }

    /// Picks each dual-stack instance once more, with its IPv6 address.
    fn add_ipv6_picks(&self, picks: &mut Vec<ChosenInstance>) {
        for at in 0..picks.len() {
            let first = picks[at];
            let address = self.ip_of(&self.instances()[first.row], IpFamily::V6);
            let place = address.map(Locality::At).filter(|it| *it != first.place);
            picks.extend(place.map(|place| ChosenInstance { place, ..first }));
        }
    }

    /// For an address query it is of the queried family if possible, and a name only without any IP address.
    fn place_of(&self, instance: &Instance) -> Locality {
        let families = match self.request.kind {
            RecordType::Aaaa => [IpFamily::V6, IpFamily::V4],
            kind if takes_alias(kind) => IpFamily::ALL,
            _ if instance.service.address().is_empty() && has_own_ip(instance) => {
                let mut own = IpFamily::ALL
                    .into_iter()
                    .filter_map(|it| instance.service.ip_address(it));
                return own.next().map_or(Locality::Named, Locality::At);
            }
            _ => return Locality::of(self.address_of(instance)),
        };

        let mut addresses = families
            .into_iter()
            .filter_map(|it| self.ip_of(instance, it));
        addresses.next().map_or(Locality::Named, Locality::At)
    }

    pub(super) fn ip_of(&self, instance: &Instance, family: IpFamily) -> Option<IpAddr> {
        let own = instance.service.ip_address(family);
        if own.is_none() && self.uses_node_address(instance) {
            return instance.node.spec.ip_address(family);
        }
        own
    }

    /// The main address of an instance: its own, or its node's.
    pub(super) fn address_of<'i>(&self, instance: &'i Instance) -> &'i str {
        if self.uses_node_address(instance) {
            &instance.node.spec.address
        } else {
            instance.service.address()
        }
    }

    /// Whether an instance has no address, or one that would be a CNAME loop. Vault registers its own DNS name.
    pub(super) fn uses_node_address(&self, instance: &Instance) -> bool {
        let service = &instance.service;
        let address = service.address();

        // This spares the large lists of IP addresses a second parse.
        let is_numeric = address
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'.');
        if is_numeric || address.contains(':') {
            return address.is_empty();
        }

        let Some(name) = self.name_at(address) else {
            return false;
        };
        if name.as_name() == self.request.name {
            return true;
        }

        let QuestionPlan::Ask(lookup) =
            QuestionPlan::of(name.as_name(), RecordType::A, self.settings)
        else {
            return false;
        };
        let has_tag = |tag: &String| {
            service
                .tags()
                .iter()
                .any(|own| own.eq_ignore_ascii_case(tag))
        };
        matches!(
            &lookup.subject,
            NameMeaning::Service { name, tag }
                if name.eq_ignore_ascii_case(service.name()) && tag.as_ref().is_none_or(has_tag)
        )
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
            | LookupResult::Unknown => worst(instance) <= self.worst_served(),
        }
    }

    fn worst_served(&self) -> CheckStatus {
        if self.settings.only_passing {
            CheckStatus::Passing
        } else {
            CheckStatus::Warning
        }
    }
}

/// The keys that a response has used. The seed is drawn for each response, so that no registration can aim at
/// collisions.
pub(super) type SeenKeys<K> = IndexSet<K, FixedState>;

pub(super) fn seen_keys<K>(capacity: usize, seed: u64) -> SeenKeys<K> {
    SeenKeys::with_capacity_and_hasher(capacity, FixedState::with_seed(seed))
}

/// Keeps the first pick of each key, in the original order.
pub(super) fn distinct<K: Hash + Eq>(
    picks: &mut Vec<ChosenInstance>,
    seed: u64,
    key: impl Fn(&ChosenInstance) -> K,
) {
    if picks.len() > 1 {
        let mut seen = seen_keys(picks.len(), seed);
        picks.retain(|pick| seen.insert(key(pick)));
    }
}
