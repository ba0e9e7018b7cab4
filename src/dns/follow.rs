//! CNAME chasing for addresses that are host names.

use super::choose::{ChosenInstance, Locality, distinct, node_addresses};
use super::context::{FollowedTarget, LookedUpRecord, LookupResult, QuestionContext};
use super::grammar::NameMeaning;
use super::kind::RecordType;
use super::name::{Name, OwnedName};
use super::plan::{KnownAnswer, QuestionPlan};
use super::request::DnsRequest;
use super::service::{is_wanted, takes_alias};
use super::settings::DnsTtl;
use muster_query::Rows;
use muster_state::nodes::NodeSpec;
use rand::Rng;
use std::net::IpAddr;

/// Maximum length of a CNAME chain, as in Consul.
pub const MAX_HOPS: usize = 3;

/// Maximum number of targets resolved for one response. The client resolves the rest.
const MAX_TARGETS: usize = 8;

impl<'a> DnsRequest<'a> {
    /// The same client's query for the addresses of `name`: both families, unless it asked for one.
    pub fn about<'b>(&'b self, name: Name<'b>) -> DnsRequest<'b> {
        let kind = if takes_alias(self.kind) {
            self.kind
        } else {
            RecordType::Any
        };
        DnsRequest {
            name,
            kind,
            ..self.clone()
        }
    }
}

impl<'a> QuestionContext<'a> {
    /// The names to resolve for the response: the CNAME target, or the SRV targets in our own zone.
    pub(super) fn names_to_follow(&self, picks: &[ChosenInstance]) -> Vec<OwnedName> {
        match self.request.kind {
            RecordType::A | RecordType::Aaaa | RecordType::Any => {
                Vec::from_iter(self.alias_of(picks).and_then(|name| self.name_at(name)))
            }
            RecordType::Srv | RecordType::Svcb | RecordType::Https => {
                let mut names: Vec<OwnedName> = Vec::new();
                for pick in picks.iter().filter(|pick| pick.place == Locality::Named) {
                    let name = self.name_at(self.address_of(&self.instances()[pick.row]));
                    let name = name.filter(|name| {
                        self.settings.zone_of(name.as_name()).is_some() && !names.contains(name)
                    });
                    names.extend(name);
                    if names.len() == MAX_TARGETS {
                        break;
                    }
                }
                names
            }
            RecordType::Ns
            | RecordType::Cname
            | RecordType::Soa
            | RecordType::Ptr
            | RecordType::Txt
            | RecordType::Other(_) => Vec::new(),
        }
    }

    /// Parses a registered address as a name. A name in our zones is moved into the queried domain, since the client
    /// may be unable to resolve the other.
    pub(super) fn name_at(&self, address: &str) -> Option<OwnedName> {
        let name = OwnedName::parse(address)?;
        let moved = match (
            self.settings.zone_of(name.as_name()),
            self.settings.zone_of(self.request.name),
        ) {
            (Some((own, offset)), Some((asked, _))) if own != asked => {
                name.moved(offset, asked.name())
            }
            _ => None,
        };
        Some(moved.unwrap_or(name))
    }

    /// The host name that the queried name is an alias of. One with an IP address of either family is no alias: a
    /// resolver that has cached a CNAME follows it for every type (RFC 1034 section 3.6.2).
    pub(super) fn alias_of(&self, picks: &[ChosenInstance]) -> Option<&'a str> {
        if let Some(node) = self.node() {
            return node_addresses(node)
                .next()
                .is_none()
                .then_some(&node.address);
        }

        let first = picks.first()?;
        let are_named = picks.iter().all(|pick| pick.place == Locality::Named);
        are_named.then(|| self.address_of(&self.instances()[first.row]))
    }

    /// The node that was asked for.
    fn node(&self) -> Option<&'a NodeSpec> {
        match (self.plan, self.found) {
            (
                QuestionPlan::Ask(ask),
                LookupResult::Rows {
                    rows: Rows::NodeServices(Some(found)),
                    ..
                },
            ) if matches!(ask.subject, NameMeaning::Node(_)) => Some(&found.node.spec),
            _ => None,
        }
    }

    /// The address records of a name in our zone that was reached through a CNAME. Empty if there are none.
    pub fn records<R: Rng>(&self, rng: &mut R) -> Vec<LookedUpRecord> {
        let kind = self.request.kind;
        if !takes_alias(kind) {
            return Vec::new();
        }
        let mut picks = Vec::new();
        self.pick(&mut picks, None, rng);
        let record = |ttl: DnsTtl, content: FollowedTarget| LookedUpRecord {
            owner: self.request.name.to_owned(),
            ttl,
            content,
        };
        if let Some(name) = self.alias_of(&picks) {
            return self
                .name_at(name)
                .map(|name| record(self.ttl(), FollowedTarget::Alias(name)))
                .into_iter()
                .collect();
        }
        let address_of = |pick: &ChosenInstance| match pick.place {
            Locality::At(address) => Some(address).filter(|address| is_wanted(*address, kind)),
            Locality::Named => None,
        };
        distinct(&mut picks, rng.next_u64(), address_of);
        let of_node = self.node().into_iter().flat_map(node_addresses);
        let of_one = of_node
            .chain(self.encoded_address())
            .filter(|address| is_wanted(*address, kind));
        let addresses = picks.iter().filter_map(address_of).chain(of_one);
        addresses
            .map(|address| record(self.ttl(), FollowedTarget::Address(address)))
            .collect()
    }

    /// The address that is encoded in the name.
    fn encoded_address(&self) -> Option<IpAddr> {
        match self.plan {
            QuestionPlan::Settled(KnownAnswer::Address(address)) => Some(*address),
            QuestionPlan::Settled(_)
            | QuestionPlan::Ask(_)
            | QuestionPlan::PreparedQuery { .. }
            | QuestionPlan::Recurse => None,
        }
    }

    /// The TTL of the name's records.
    pub(super) fn ttl(&self) -> DnsTtl {
        match (self.plan, self.found) {
            (_, LookupResult::Executed { ttl: Some(ttl), .. }) => ttl,
            (_, LookupResult::Executed { service, .. }) => {
                self.settings.service_ttl.of(&service.to_lowercase())
            }
            (QuestionPlan::Ask(ask), _) => match &ask.subject {
                NameMeaning::Service { name, .. } | NameMeaning::Instance { name, .. } => {
                    self.settings.service_ttl.of(name)
                }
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
            (
                QuestionPlan::Settled(_)
                | QuestionPlan::PreparedQuery { .. }
                | QuestionPlan::Recurse,
                _,
            ) => self.settings.node_ttl,
        }
    }
}
