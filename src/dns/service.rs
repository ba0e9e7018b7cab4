//! Responses to service lookups.

use super::choose::{
    ChosenInstance, Locality, distinct, has_own_ip, node_addresses, seen_keys, worst,
};
use super::composer::ResponseBuilder;
use super::context::QuestionContext;
use super::kind::{Rcode, RecordType};
use super::settings::DnsTtl;
use super::svcb;
use super::writer::{MessageSection, NameTarget, RecordContent, RecordTooLong};
use muster_model::{CheckStatus, IpFamily};
use muster_query::Instance;
use std::net::IpAddr;

/// Whether an address is of the family that is asked for.
pub(super) fn is_wanted(address: IpAddr, kind: RecordType) -> bool {
    match kind {
        RecordType::A => address.is_ipv4(),
        RecordType::Aaaa => address.is_ipv6(),
        RecordType::Any => true,
        RecordType::Ns
        | RecordType::Cname
        | RecordType::Soa
        | RecordType::Ptr
        | RecordType::Txt
        | RecordType::Srv
        | RecordType::Svcb
        | RecordType::Https
        | RecordType::Other(_) => false,
    }
}

/// Whether a CNAME answers this query type.
pub(super) fn takes_alias(kind: RecordType) -> bool {
    matches!(
        kind,
        RecordType::A | RecordType::Aaaa | RecordType::Any | RecordType::Cname
    )
}

/// The DNS-SD label of an instance: `id@node`, made unique by the node name.
pub(super) fn label_of(instance: &Instance) -> String {
    format!(
        "{}@{}",
        instance.service.id(),
        instance.node.spec.name.as_str()
    )
}

/// Whether the instance has this DNS-SD label, given in lower case.
pub(super) fn is_called(instance: &Instance, label: &str) -> bool {
    label_of(instance).to_lowercase() == label
}

/// Answers with the instances that were picked.
pub(super) fn answer(response: &mut ResponseBuilder<'_, '_>, ttl: DnsTtl) {
    if response.picks.is_empty() {
        return response.negative(Rcode::NxDomain);
    }
    match response.kind() {
        RecordType::A | RecordType::Aaaa | RecordType::Any | RecordType::Cname => {
            addresses(response, ttl)
        }
        RecordType::Srv => places(response, ttl),
        RecordType::Svcb | RecordType::Https => {
            let instances = response.query.instances();
            response
                .picks
                .retain(|pick| svcb::alpn_of(&instances[pick.row]).is_some());
            places(response, ttl);
        }
        RecordType::Ptr => instances(response, ttl),
        RecordType::Txt => texts(response, ttl),
        RecordType::Ns | RecordType::Soa | RecordType::Other(_) => {}
    }
    response.settle();
}

fn addresses(response: &mut ResponseBuilder<'_, '_>, ttl: DnsTtl) {
    let kind = response.kind();
    let wanted = |pick: &ChosenInstance| match pick.place {
        Locality::At(address) if is_wanted(address, kind) => Some(address),
        Locality::At(_) | Locality::Named => None,
    };
    if let Some(address) = response.query.alias_of(response.picks) {
        return response.alias(ttl, address);
    }

    response.picks.retain(|pick| wanted(pick).is_some());
    distinct(response.picks, response.hash_seed, |pick| pick.place);
    match response.query.settings.a_record_limit {
        0 => {}
        limit => response.picks.truncate(limit),
    }
    for at in 0..response.picks.len() {
        if at == response.query.max_answers() {
            return response.omit();
        }
        let Some(address) = wanted(&response.picks[at]) else {
            continue;
        };
        if response
            .answer(ttl, RecordContent::Address(address))
            .is_err()
        {
            return;
        }
    }
}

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

/// Writes SRV, SVCB or HTTPS records, with the targets' addresses in the additional section.
fn places(response: &mut ResponseBuilder<'_, '_>, ttl: DnsTtl) {
    let query = response.query;
    let instances = query.instances();

    // Even the shortest record has 20 bytes.
    let capacity = response
        .picks
        .len()
        .min(query.max_answers())
        .min(query.request.limit() / 20);
    let mut endpoints = seen_keys(capacity, response.hash_seed);
    let mut targets = seen_keys(capacity, response.hash_seed);
    let mut nodes = seen_keys(capacity, response.hash_seed);

    let mut written = 0;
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
        if written == query.max_answers() {
            return response.omit();
        }

        let node = &instance.node.spec;
        let has_meta = query.settings.node_meta_txt && !node.meta.is_empty();
        let all = AdditionalRecords {
            addresses: leads_target,
            meta: has_meta && nodes.insert(node.name.as_str()),
        };
        let outcome = match place(response, ttl, &pick, all) {
            // Include the first record even if only it fits.
            Err(RecordTooLong::Full) if written == 0 => place(
                response,
                ttl,
                &pick,
                AdditionalRecords { meta: false, ..all },
            )
            .or_else(|_| place(response, ttl, &pick, AdditionalRecords::default())),
            outcome => outcome,
        };
        match outcome {
            Ok(()) => written += 1,
            Err(RecordTooLong::Full) => return response.omit(),
            Err(RecordTooLong::NoName) => {}
        }
    }
}

/// The additional records that accompany an answer. Only the first instance of a target or a node has them.
#[derive(Debug, Clone, Copy, Default)]
struct AdditionalRecords {
    addresses: bool,
    meta: bool,
}

/// Writes one instance with its additional records, or nothing if they do not fit.
fn place(
    response: &mut ResponseBuilder<'_, '_>,
    ttl: DnsTtl,
    pick: &ChosenInstance,
    extras: AdditionalRecords,
) -> Result<(), RecordTooLong> {
    let mark = response.writer.mark();
    let instances = response.query.instances();
    let named;
    let target = match SrvTarget::of(&response.query, &instances[pick.row], pick.place) {
        SrvTarget::Node(name) => NameTarget::Node(name),
        SrvTarget::Address(address) => NameTarget::Hex(address),
        SrvTarget::Name(name) => {
            let name = response.query.name_at(name).ok_or(RecordTooLong::NoName)?;
            named = response.canonical_name(name);
            NameTarget::Whole(named.as_name())
        }
    };
    let mut outcome = place_behind(response, ttl, pick, target, extras);
    if let (Err(RecordTooLong::NoName), Locality::At(address)) = (outcome, pick.place) {
        // The node's name cannot be encoded in DNS.
        response.writer.reset(mark);
        outcome = place_behind(response, ttl, pick, NameTarget::Hex(address), extras);
    }
    if outcome.is_err() {
        response.writer.reset(mark);
    }
    outcome
}

fn place_behind(
    response: &mut ResponseBuilder<'_, '_>,
    ttl: DnsTtl,
    pick: &ChosenInstance,
    target: NameTarget<'_>,
    extras: AdditionalRecords,
) -> Result<(), RecordTooLong> {
    let query = response.query;
    let instance = &query.instances()[pick.row];
    let record = response.writer.len();
    let (content, skipped) = match content_of(&query, instance, pick, target) {
        Some(content) => content,
        None => return Err(RecordTooLong::NoName),
    };
    response
        .writer
        .record(MessageSection::Answer, NameTarget::Question, ttl, content)?;
    let written = response
        .writer
        .name_in(record, skipped)
        .map_or(target, NameTarget::Written);

    let node = &instance.node.spec;
    if extras.addresses {
        let add = |address| {
            let content = RecordContent::Address(address);
            response
                .writer
                .record(MessageSection::Additional, written, ttl, content)
        };
        match target {
            // The name encodes one address, so only this section can give that of the other family.
            NameTarget::Hex(address) => {
                let other = if address.is_ipv4() {
                    IpFamily::V6
                } else {
                    IpFamily::V4
                };
                std::iter::once(address)
                    .chain(query.ip_of(instance, other))
                    .try_for_each(add)?
            }
            NameTarget::Whole(name) => response.target_addresses(name)?,
            _ => node_addresses(node).try_for_each(add)?,
        }
    }

    if extras.meta {
        let is_of_node = matches!(
            SrvTarget::of(&query, instance, pick.place),
            SrvTarget::Node(_)
        );
        let owner = if is_of_node {
            written
        } else {
            NameTarget::Node(node.name.as_str())
        };
        for (key, value) in &node.meta {
            match response.writer.record(
                MessageSection::Additional,
                owner,
                ttl,
                RecordContent::Pair(key, value),
            ) {
                // A node that has no name in DNS has no records either.
                Ok(()) | Err(RecordTooLong::NoName) => {}
                Err(RecordTooLong::Full) => return Err(RecordTooLong::Full),
            }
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

/// Lists the instances for DNS-SD (RFC 6763 section 4).
fn instances(response: &mut ResponseBuilder<'_, '_>, ttl: DnsTtl) {
    let instances = response.query.instances();
    for at in 0..response.picks.len() {
        if at == response.query.max_answers() {
            return response.omit();
        }
        let label = label_of(&instances[response.picks[at].row]);
        match response.answer(ttl, RecordContent::Ptr(NameTarget::BelowQuestion(&label))) {
            // Skip an instance whose label is too long.
            Ok(()) | Err(RecordTooLong::NoName) => {}
            Err(RecordTooLong::Full) => return,
        }
    }
}

/// Writes one instance's metadata as TXT.
fn texts(response: &mut ResponseBuilder<'_, '_>, ttl: DnsTtl) {
    let instances = response.query.instances();
    if let ([pick], true) = (response.picks.as_slice(), response.query.is_of_instance()) {
        let meta = instances[pick.row].service.meta();
        // If it does not fit, TC is set.
        let _ = response.answer(ttl, RecordContent::Pairs(meta));
    }
}
