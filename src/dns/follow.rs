//! Addresses that are names: which one has to be followed, and what is found under a name of ours.

use super::choose::{ChosenInstance, Locality, address_of, distinct};
use super::context::{FollowedTarget, LookedUpRecord, LookupResult, QuestionContext};
use super::grammar::NameMeaning;
use super::kind::RecordType;
use super::name::{Name, OwnedName};
use super::plan::{KnownAnswer, QuestionPlan};
use super::request::DnsRequest;
use super::service::{is_wanted, takes_alias};
use super::settings::DnsTtl;
use crate::logic::query::Rows;
use rand::Rng;
use std::net::IpAddr;

/// How many names are followed from one question, as in Consul.
pub const MAX_HOPS: usize = 3;

/// Most targets of one answer whose addresses are looked for; more are the asker's to resolve.
const MAX_TARGETS: usize = 8;

impl<'a> DnsRequest<'a> {
    /// The same asker's question for another name: for addresses, of both families if it does not ask for one.
    pub fn about<'b>(&'b self, name: Name<'b>) -> DnsRequest<'b> {
        let kind = if takes_alias(self.kind) { self.kind } else { RecordType::Any };
        DnsRequest { name, kind, ..self.clone() }
    }
}

impl<'a> QuestionContext<'a> {
    /// The names whose addresses belong into the answer: the one that it will be instead of addresses, or the targets
    /// that are names of ours.
    pub(super) fn names_to_follow(&self, picks: &[ChosenInstance]) -> Vec<OwnedName> {
        match self.request.kind {
            RecordType::A | RecordType::Aaaa | RecordType::Any => match self.places(picks) {
                FollowedAddresses::Addresses => Vec::new(),
                FollowedAddresses::Name(name) => self.name_at(name).into_iter().collect(),
            },
            RecordType::Srv | RecordType::Svcb | RecordType::Https => {
                let mut names: Vec<OwnedName> = Vec::new();
                for pick in picks.iter().filter(|pick| pick.place == Locality::Named) {
                    let name = self.name_at(address_of(&self.instances()[pick.row]));
                    let name = name.filter(|name| self.settings.zone_of(name.as_name()).is_some() && !names.contains(name));
                    names.extend(name);
                    if names.len() == MAX_TARGETS {
                        break;
                    }
                }
                names
            }
            RecordType::Ns | RecordType::Cname | RecordType::Soa | RecordType::Ptr | RecordType::Txt | RecordType::Other(_) => Vec::new(),
        }
    }

    /// The name that a registered address is. One of ours lies in the domain that was asked, whichever it was
    /// registered with: who asks in one domain may not be able to resolve the other.
    pub(super) fn name_at(&self, address: &str) -> Option<OwnedName> {
        let name = OwnedName::parse(address)?;
        let moved = match (self.settings.zone_of(name.as_name()), self.settings.zone_of(self.request.name)) {
            (Some((own, offset)), Some((asked, _))) if own != asked => name.moved(offset, asked.name()),
            _ => None,
        };
        Some(moved.unwrap_or(name))
    }

    fn places(&self, picks: &[ChosenInstance]) -> FollowedAddresses<'a> {
        let kind = self.request.kind;
        let is_address = |place: Locality| matches!(place, Locality::At(address) if is_wanted(address, kind));
        if picks.iter().any(|pick| is_address(pick.place)) {
            return FollowedAddresses::Addresses;
        }
        let named = picks.iter().find(|pick| pick.place == Locality::Named).map(|pick| address_of(&self.instances()[pick.row]));
        let named = named.or_else(|| self.node_address().filter(|address| Locality::of(address) == Locality::Named));
        named.map_or(FollowedAddresses::Addresses, FollowedAddresses::Name)
    }

    /// The address of the node that was asked for.
    fn node_address(&self) -> Option<&'a str> {
        match (self.plan, self.found) {
            (QuestionPlan::Ask(ask), LookupResult::Rows { rows: Rows::NodeServices(Some(found)), .. })
                if matches!(ask.subject, NameMeaning::Node(_)) =>
            {
                Some(&found.node.spec.address)
            }
            _ => None,
        }
    }

    /// What an answer would say of addresses: for a name of ours that was followed from another. Empty if there is
    /// none.
    pub fn records<R: Rng>(&self, rng: &mut R) -> Vec<LookedUpRecord> {
        let kind = self.request.kind;
        if !takes_alias(kind) {
            return Vec::new();
        }
        let mut picks = Vec::new();
        self.pick(&mut picks, rng);
        let record = |ttl: DnsTtl, content: FollowedTarget| LookedUpRecord { owner: self.request.name.to_owned(), ttl, content };
        if let FollowedAddresses::Name(name) = self.places(&picks) {
            return self.name_at(name).map(|name| record(self.ttl(), FollowedTarget::Alias(name))).into_iter().collect();
        }
        let address_of = |pick: &ChosenInstance| match pick.place {
            Locality::At(address) => Some(address).filter(|address| is_wanted(*address, kind)),
            Locality::Named => None,
        };
        distinct(&mut picks, |one, other| address_of(one).cmp(&address_of(other)));
        let of_one = self.sole_address().filter(|address| is_wanted(*address, kind));
        let addresses = picks.iter().filter_map(address_of).chain(of_one);
        addresses.map(|address| record(self.ttl(), FollowedTarget::Address(address))).collect()
    }

    /// The address of a node, or the one that a name writes.
    fn sole_address(&self) -> Option<IpAddr> {
        match self.plan {
            QuestionPlan::Settled(KnownAnswer::Address(address)) => Some(*address),
            QuestionPlan::Settled(_) | QuestionPlan::Ask(_) | QuestionPlan::PreparedQuery { .. } | QuestionPlan::Recurse => {
                self.node_address()?.parse().ok()
            }
        }
    }

    /// For how long what is said of the name may be kept.
    pub(super) fn ttl(&self) -> DnsTtl {
        match (self.plan, self.found) {
            (_, LookupResult::Executed { ttl: Some(ttl), .. }) => ttl,
            (_, LookupResult::Executed { service, .. }) => self.settings.service_ttl.of(&service.to_lowercase()),
            (QuestionPlan::Ask(ask), _) => match &ask.subject {
                NameMeaning::Service { name, .. } | NameMeaning::Instance { name, .. } => self.settings.service_ttl.of(name),
                NameMeaning::Apex
                | NameMeaning::Between
                | NameMeaning::Node(_)
                | NameMeaning::PreparedQuery(_)
                | NameMeaning::Address(_)
                | NameMeaning::ServiceList
                | NameMeaning::Domains
                | NameMeaning::Reverse(_)
                | NameMeaning::NoName(_)
                | NameMeaning::Foreign => self.settings.node_ttl,
            },
            (QuestionPlan::Settled(_) | QuestionPlan::PreparedQuery { .. } | QuestionPlan::Recurse, _) => self.settings.node_ttl,
        }
    }
}

/// What an answer about addresses comes to.
enum FollowedAddresses<'a> {
    /// Addresses, or nothing.
    Addresses,
    /// Another name.
    Name(&'a str),
}
