//! Responses to service lookups.

use super::choose::{ChosenInstance, Locality, distinct};
use super::composer::ResponseBuilder;
use super::kind::{Rcode, RecordType};
use super::settings::DnsTtl;
use super::writer::{NameTarget, RecordContent, RecordTooLong};
use super::{places, svcb};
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
        RecordType::Srv => places::answer(response, ttl),
        RecordType::Svcb | RecordType::Https => {
            let instances = response.query.instances();
            response
                .picks
                .retain(|pick| svcb::alpn_of(&instances[pick.row]).is_some());
            places::answer(response, ttl);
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
