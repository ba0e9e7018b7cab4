//! Responses to node lookups.

use super::choose::node_addresses;
use super::composer::ResponseBuilder;
use super::kind::RecordType;
use super::service::{is_wanted, takes_alias};
use super::writer::{MessageSection, NameTarget, RecordContent};

use muster_state::nodes::Node;

/// Answers with a node's address and its meta.
pub(super) fn answer(response: &mut ResponseBuilder<'_, '_>, node: &Node) {
    let ttl = response.query.settings.node_ttl;
    let kind = response.kind();

    // An alias has no other records (RFC 1034 section 3.6.2).
    if takes_alias(kind) && node_addresses(&node.spec).next().is_none() {
        response.alias(ttl, &node.spec.address);
        return response.settle();
    }

    for address in node_addresses(&node.spec).filter(|address| is_wanted(*address, kind)) {
        // If the address does not fit, TC is set.
        let _ = response.answer(ttl, RecordContent::Address(address));
    }

    let section = match kind {
        RecordType::Txt | RecordType::Any => Some(MessageSection::Answer),
        RecordType::A | RecordType::Aaaa if response.query.settings.node_meta_txt => {
            Some(MessageSection::Additional)
        }
        RecordType::A
        | RecordType::Aaaa
        | RecordType::Ns
        | RecordType::Cname
        | RecordType::Soa
        | RecordType::Ptr
        | RecordType::Srv
        | RecordType::Svcb
        | RecordType::Https
        | RecordType::Other(_) => None,
    };
    for (key, value) in node.spec.meta.iter().filter(|_| section.is_some()) {
        let written = match section {
            Some(MessageSection::Answer) => response.answer(ttl, RecordContent::Pair(key, value)),
            Some(section) => response.writer.record(
                section,
                NameTarget::Question,
                ttl,
                RecordContent::Pair(key, value),
            ),
            None => break,
        };
        if written.is_err() {
            break;
        }
    }
    response.settle();
}
