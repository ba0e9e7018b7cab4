//! Answers that say where instances are: SRV, SVCB and HTTPS.
//!
//! Instances come first, then the targets' addresses, then the nodes' metadata. A client can ask for an address that is
//! missing, but never learns of an instance that is.

use super::choose::{ChosenInstance, Locality, has_own_ip, node_addresses, seen_keys, worst};
use super::composer::ResponseBuilder;
use super::context::QuestionContext;
use super::kind::RecordType;
use super::name::OwnedName;
use super::request::{Transport, UNFRAGMENTED_BYTES};
use super::settings::DnsTtl;
use super::svcb;
use super::writer::{MessageSection, NameTarget, RecordContent, RecordTooLong};
use muster_model::{CheckStatus, IpFamily};
use muster_query::Instance;
use std::net::IpAddr;

/// The size of the shortest record.
const MIN_RECORD_BYTES: usize = 20;

/// The target of an SRV record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum SrvTarget<'a> {
    /// The node, whose address the instance uses.
    Node(&'a str),
    /// The instance's own IP address.
    Address(IpAddr),
    /// An external host name.
    Name(&'a str),
}

impl<'a> SrvTarget<'a> {
    fn of(query: &QuestionContext<'_>, instance: &'a Instance, place: Locality) -> SrvTarget<'a> {
        match place {
            // Also for a node: its own name is then an alias, which a target must not be (RFC 2782).
            Locality::Named => SrvTarget::Name(query.address_of(instance)),
            Locality::At(_) if query.uses_node_address(instance) && !has_own_ip(instance) => {
                SrvTarget::Node(instance.node.spec.name.as_str())
            }
            Locality::At(address) => SrvTarget::Address(address),
        }
    }
}

/// The instance's port, if it is in the valid range.
fn port_of(instance: &Instance) -> Option<u16> {
    u16::try_from(instance.service.port()).ok()
}

/// A target as it was written.
enum WrittenTarget<'a> {
    Node(&'a str),
    Hex(IpAddr),
    Name(Box<OwnedName>),
}

impl WrittenTarget<'_> {
    fn name(&self) -> NameTarget<'_> {
        match self {
            WrittenTarget::Node(name) => NameTarget::Node(name),
            WrittenTarget::Hex(address) => NameTarget::Hex(*address),
            WrittenTarget::Name(name) => NameTarget::Whole(name.as_name()),
        }
    }
}

/// An instance that is in the answer section.
struct AnsweredInstance<'a> {
    instance: &'a Instance,
    target: WrittenTarget<'a>,
    /// The offset of the target's name, if a pointer reaches it.
    offset: Option<usize>,
    /// Only the first instance of a target brings its addresses.
    leads_target: bool,
}

impl AnsweredInstance<'_> {
    fn owner(&self) -> NameTarget<'_> {
        self.offset.map_or(self.target.name(), NameTarget::Written)
    }
}

/// Writes a record for each instance that was picked, and as many additional records as still fit.
pub(super) fn answer(response: &mut ResponseBuilder<'_, '_>, ttl: DnsTtl) {
    let placed = write_instances(response, ttl);

    for one in placed.iter().filter(|it| it.leads_target) {
        if whole(response, |response| write_addresses(response, ttl, one)).is_err() {
            return;
        }
    }
    if !response.query.settings.node_meta_txt {
        return;
    }

    // Metadata is not worth a fragmented datagram.
    if response.query.request.transport == Transport::Udp {
        response.lower_limit(UNFRAGMENTED_BYTES);
    }
    let mut nodes = seen_keys(placed.len(), response.hash_seed);
    for one in &placed {
        if nodes.insert(one.instance.node.spec.name.as_str())
            && whole(response, |response| write_meta(response, ttl, one)).is_err()
        {
            return;
        }
    }
}

/// Takes back what `write` has written if it fails, because a resolver would cache a part of a record set as all of it.
fn whole<'s, 'a>(
    response: &mut ResponseBuilder<'s, 'a>,
    write: impl FnOnce(&mut ResponseBuilder<'s, 'a>) -> Result<(), RecordTooLong>,
) -> Result<(), RecordTooLong> {
    let mark = response.writer.mark();
    write(response).inspect_err(|_| response.writer.reset(mark))
}

fn write_instances<'a>(
    response: &mut ResponseBuilder<'_, 'a>,
    ttl: DnsTtl,
) -> Vec<AnsweredInstance<'a>> {
    let query = response.query;
    let instances = query.instances();

    let max_records = query.request.limit() / MIN_RECORD_BYTES;
    let capacity = response
        .picks
        .len()
        .min(query.max_answers())
        .min(max_records);
    let mut endpoints = seen_keys(capacity, response.hash_seed);
    let mut targets = seen_keys(capacity, response.hash_seed);
    let mut placed = Vec::with_capacity(capacity);

    for at in 0..response.picks.len() {
        let pick = response.picks[at];
        let instance = &instances[pick.row];
        let Some(port) = port_of(instance) else {
            continue;
        };

        let (target, leads_target) =
            targets.insert_full(SrvTarget::of(&query, instance, pick.place));
        if !endpoints.insert((target, port)) {
            continue;
        }

        let written = if placed.len() < query.max_answers() {
            write_instance(response, ttl, instance, &pick)
        } else {
            Err(RecordTooLong::Full)
        };
        match written {
            Ok((target, offset)) => placed.push(AnsweredInstance {
                instance,
                target,
                offset,
                leads_target,
            }),
            Err(RecordTooLong::NoName) => {}
            Err(RecordTooLong::Full) => {
                response.omit();
                break;
            }
        }
    }
    placed
}

/// Returns the record's target, and the offset of its name.
fn write_instance<'a>(
    response: &mut ResponseBuilder<'_, 'a>,
    ttl: DnsTtl,
    instance: &'a Instance,
    pick: &ChosenInstance,
) -> Result<(WrittenTarget<'a>, Option<usize>), RecordTooLong> {
    let query = response.query;
    let target = match SrvTarget::of(&query, instance, pick.place) {
        SrvTarget::Node(name) => WrittenTarget::Node(name),
        SrvTarget::Address(address) => WrittenTarget::Hex(address),
        SrvTarget::Name(name) => {
            let name = query.name_at(name).ok_or(RecordTooLong::NoName)?;
            WrittenTarget::Name(Box::new(response.canonical_name(name)))
        }
    };

    let writer = &mut response.writer;
    let mut write = |target: WrittenTarget<'a>| {
        let record = writer.len();
        let (content, skipped) =
            content_of(&query, instance, pick, target.name()).ok_or(RecordTooLong::NoName)?;
        writer.record(MessageSection::Answer, NameTarget::Question, ttl, content)?;
        Ok((target, writer.name_in(record, skipped)))
    };
    match (write(target), pick.place) {
        // The node's name cannot be encoded in DNS.
        (Err(RecordTooLong::NoName), Locality::At(address)) => write(WrittenTarget::Hex(address)),
        (written, _) => written,
    }
}

fn write_addresses(
    response: &mut ResponseBuilder<'_, '_>,
    ttl: DnsTtl,
    placed: &AnsweredInstance<'_>,
) -> Result<(), RecordTooLong> {
    let query = response.query;
    let add = |address| {
        let content = RecordContent::Address(address);
        let writer = &mut response.writer;
        writer.record(MessageSection::Additional, placed.owner(), ttl, content)
    };

    match &placed.target {
        WrittenTarget::Node(_) => node_addresses(&placed.instance.node.spec).try_for_each(add),
        // The name encodes one address, so only this section can give that of the other family.
        WrittenTarget::Hex(address) => {
            let other = if address.is_ipv4() {
                IpFamily::V6
            } else {
                IpFamily::V4
            };
            std::iter::once(*address)
                .chain(query.ip_of(placed.instance, other))
                .try_for_each(add)
        }
        WrittenTarget::Name(name) => response.target_addresses(name.as_name()),
    }
}

fn write_meta(
    response: &mut ResponseBuilder<'_, '_>,
    ttl: DnsTtl,
    placed: &AnsweredInstance<'_>,
) -> Result<(), RecordTooLong> {
    let node = &placed.instance.node.spec;
    let owner = match placed.target {
        WrittenTarget::Node(_) => placed.owner(),
        WrittenTarget::Hex(_) | WrittenTarget::Name(_) => NameTarget::Node(node.name.as_str()),
    };

    for (key, value) in &node.meta {
        let content = RecordContent::Pair(key, value);
        let writer = &mut response.writer;
        match writer.record(MessageSection::Additional, owner, ttl, content) {
            // A node that has no name in DNS has no records either.
            Ok(()) | Err(RecordTooLong::NoName) => {}
            Err(RecordTooLong::Full) => return Err(RecordTooLong::Full),
        }
    }
    Ok(())
}

/// An instance's record data, and the offset of the target within it.
fn content_of<'a>(
    query: &QuestionContext<'a>,
    instance: &'a Instance,
    pick: &ChosenInstance,
    target: NameTarget<'a>,
) -> Option<(RecordContent<'a>, usize)> {
    let port = port_of(instance)?;
    let kind = query.request.kind;
    if kind == RecordType::Srv {
        return Some((
            RecordContent::Srv {
                weight: weight_of(query, instance),
                port,
                target,
            },
            6,
        ));
    }
    let hint = match pick.place {
        Locality::At(address) => Some(address),
        Locality::Named => None,
    };
    Some((
        RecordContent::Service {
            kind,
            target,
            alpn: svcb::alpn_of(instance)?,
            port,
            hint,
        },
        2,
    ))
}

/// The instance's weight for its current health status.
fn weight_of(query: &QuestionContext<'_>, instance: &Instance) -> u16 {
    let weights = instance.service.weights();
    let weight = match worst(instance) {
        CheckStatus::Passing => weights.passing,
        CheckStatus::Warning => weights.warning,
        CheckStatus::Critical => 0,
    };
    let factor = i64::from(query.settings.weight_factor);
    weight
        .clamp(0, i64::from(u16::MAX))
        .saturating_mul(factor)
        .min(i64::from(u16::MAX)) as u16
}
