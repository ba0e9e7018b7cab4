//! Answers about the domain itself, about addresses, and lists for browsing.

use super::choose::{Locality, distinct};
use super::composer::ResponseBuilder;
use super::kind::RecordType;
use super::service::is_wanted;
use super::settings::DnsTtl;
use super::writer::{MessageSection, NameTarget, RecordContent, RecordTooLong};
use std::net::IpAddr;
use std::sync::Arc;

/// Most servers that are named, as in Consul.
const MAX_SERVERS: usize = 3;

/// SOA and NS. Without servers there is still the zone.
pub(super) fn apex(sheet: &mut ResponseBuilder<'_, '_>) {
    let instances = sheet.inquiry.instances();
    sheet.picks.retain(|pick| instances[pick.row].node.spec.name.is_dns_safe());
    distinct(sheet.picks, |one, other| instances[one.row].node.spec.name.cmp(&instances[other.row].node.spec.name));
    sheet.picks.truncate(MAX_SERVERS);
    let section = match sheet.kind() {
        RecordType::Ns => MessageSection::Answer,
        RecordType::Soa | RecordType::Any => {
            // Nothing is before it: it has room.
            let _ = sheet.soa(MessageSection::Answer, NameTarget::Question);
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
            return sheet.settle();
        }
    };
    let ttl = sheet.inquiry.settings.node_ttl;
    for at in 0..sheet.picks.len() {
        let mark = sheet.writer.mark();
        let node = &instances[sheet.picks[at].row].node.spec;
        let record = sheet.writer.len();
        let name = NameTarget::Node(node.name.as_str());
        let named = sheet.writer.record(section, NameTarget::Question, ttl, RecordContent::Ns(name)).and_then(|()| {
            let owner = sheet.writer.name_in(record, 0).map_or(name, NameTarget::Written);
            match Locality::of(&node.address) {
                Locality::At(address) => sheet.writer.record(MessageSection::Additional, owner, ttl, RecordContent::Address(address)),
                Locality::Named => Ok(()),
            }
        });
        match named {
            Ok(()) => {}
            Err(RecordTooLong::Full | RecordTooLong::NoName) => sheet.writer.reset(mark),
        }
    }
    if section == MessageSection::Answer && sheet.writer.counts[MessageSection::Answer as usize] == 0 {
        sheet.fail();
    }
}

/// A name that is an address. The other family's is shown beside, as in newer Consul.
pub(super) fn address(sheet: &mut ResponseBuilder<'_, '_>, address: IpAddr) {
    let ttl = sheet.inquiry.settings.node_ttl;
    if is_wanted(address, sheet.kind()) {
        // It has room: nothing is before it.
        let _ = sheet.answer(ttl, RecordContent::Address(address));
    } else if matches!(sheet.kind(), RecordType::A | RecordType::Aaaa) {
        let _ = sheet.writer.record(MessageSection::Additional, NameTarget::Question, ttl, RecordContent::Address(address));
    }
    sheet.settle();
}

/// The name of an address.
pub(super) fn reverse(sheet: &mut ResponseBuilder<'_, '_>, target: NameTarget<'_>) {
    let ttl = sheet.inquiry.settings.node_ttl;
    // A name that DNS cannot write is none.
    let _ = sheet.answer(ttl, RecordContent::Ptr(target));
    sheet.settle();
}

/// The domain can be browsed (RFC 6763 section 11).
pub(super) fn domains(sheet: &mut ResponseBuilder<'_, '_>) {
    if matches!(sheet.kind(), RecordType::Ptr | RecordType::Any) {
        // It has room: nothing is before it.
        let _ = sheet.answer(DnsTtl::ZERO, RecordContent::Ptr(NameTarget::Zone));
    }
    sheet.settle();
}

/// The services there are (RFC 6763 section 9), as far as they have names that DNS can write.
pub(super) fn services(sheet: &mut ResponseBuilder<'_, '_>, names: &[(Arc<str>, Vec<Arc<str>>)]) {
    if matches!(sheet.kind(), RecordType::Ptr | RecordType::Any) {
        let ttl = sheet.inquiry.settings.service_ttl.of("");
        for (name, _) in names {
            if sheet.answer(ttl, RecordContent::Ptr(NameTarget::Browsed(name))) == Err(RecordTooLong::Full) {
                break;
            }
        }
    }
    sheet.settle();
}
