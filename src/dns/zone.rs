//! Responses for the zone apex, address names and DNS-SD enumeration.

use super::choose::{distinct, node_addresses};
use super::composer::ResponseBuilder;
use super::kind::RecordType;
use super::service::is_wanted;
use super::settings::DnsTtl;
use super::writer::{MessageSection, NameTarget, RecordContent, RecordTooLong};
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum number of NS records, as in Consul.
const MAX_SERVERS: usize = 3;

/// Writes SOA and NS. The zone exists even if no server is known.
pub(super) fn apex(response: &mut ResponseBuilder<'_, '_>) {
    let instances = response.query.instances();
    // The name of a node without an IP address is an alias, which an NS record must not name (RFC 2181 section 10.3).
    response.picks.retain(|pick| {
        let node = &instances[pick.row].node.spec;
        node.name.is_dns_safe() && node_addresses(node).next().is_some()
    });
    distinct(response.picks, response.hash_seed, |pick| {
        instances[pick.row].node.spec.name.as_str()
    });
    response.picks.truncate(MAX_SERVERS);
    let section = match response.kind() {
        RecordType::Ns => MessageSection::Answer,
        RecordType::Soa | RecordType::Any => {
            // The first record always fits.
            let _ = response.soa(MessageSection::Answer, NameTarget::Question);
            MessageSection::Authority
        }
        RecordType::A
        | RecordType::Aaaa
        | RecordType::Cname
        | RecordType::Ptr
        | RecordType::Txt
        | RecordType::Srv
        | RecordType::Svcb
        | RecordType::Https
        | RecordType::Other(_) => {
            return response.settle();
        }
    };
    let ttl = response.query.settings.node_ttl;
    for at in 0..response.picks.len() {
        let mark = response.writer.mark();
        let node = &instances[response.picks[at].row].node.spec;
        let record = response.writer.len();
        let name = NameTarget::Node(node.name.as_str());
        let named = response
            .writer
            .record(section, NameTarget::Question, ttl, RecordContent::Ns(name))
            .and_then(|()| {
                let owner = response
                    .writer
                    .name_in(record, 0)
                    .map_or(name, NameTarget::Written);
                node_addresses(node).try_for_each(|address| {
                    let content = RecordContent::Address(address);
                    response
                        .writer
                        .record(MessageSection::Additional, owner, ttl, content)
                })
            });
        match named {
            Ok(()) => {}
            Err(RecordTooLong::Full | RecordTooLong::NoName) => response.writer.reset(mark),
        }
    }
    if section == MessageSection::Answer
        && response.writer.counts[MessageSection::Answer as usize] == 0
    {
        response.fail();
    }
}

/// Answers a name that encodes an address. An address of the other family goes in the additional section, as in newer
/// Consul.
pub(super) fn address(response: &mut ResponseBuilder<'_, '_>, address: IpAddr) {
    let ttl = response.query.settings.node_ttl;
    if is_wanted(address, response.kind()) {
        // The first record always fits.
        let _ = response.answer(ttl, RecordContent::Address(address));
    } else if matches!(response.kind(), RecordType::A | RecordType::Aaaa) {
        let _ = response.writer.record(
            MessageSection::Additional,
            NameTarget::Question,
            ttl,
            RecordContent::Address(address),
        );
    }
    response.settle();
}

/// Answers a reverse lookup.
pub(super) fn reverse(response: &mut ResponseBuilder<'_, '_>, target: NameTarget<'_>) {
    let ttl = response.query.settings.node_ttl;
    // Skip a name that cannot be encoded.
    let _ = response.answer(ttl, RecordContent::Ptr(target));
    response.settle();
}

/// Answers DNS-SD domain enumeration (RFC 6763 section 11).
pub(super) fn domains(response: &mut ResponseBuilder<'_, '_>) {
    if matches!(response.kind(), RecordType::Ptr | RecordType::Any) {
        // The first record always fits.
        let _ = response.answer(DnsTtl::ZERO, RecordContent::Ptr(NameTarget::Zone));
    }
    response.settle();
}

/// Lists the services (RFC 6763 section 9) whose names can be encoded.
pub(super) fn services(
    response: &mut ResponseBuilder<'_, '_>,
    names: &[(Arc<str>, Vec<Arc<str>>)],
) {
    if matches!(response.kind(), RecordType::Ptr | RecordType::Any) {
        let ttl = response.query.settings.service_ttl.of("");
        for (name, _) in names {
            if response.answer(ttl, RecordContent::Ptr(NameTarget::Browsed(name)))
                == Err(RecordTooLong::Full)
            {
                break;
            }
        }
    }
    response.settle();
}
