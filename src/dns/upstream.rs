//! Messages to and from recursors. Forwarded responses are relayed as they are; records are parsed only when chasing a
//! CNAME.

use super::context::{FollowedTarget, LookedUpRecord};
use super::edns::Opt;
use super::kind::RecordType;
use super::name::{Name, OwnedName};
use super::request::{DnsRequest, HEADER};
use super::settings::DnsTtl;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name as ReadName, RData};

/// Maximum number of records read from a response.
const MAX_RECORDS: usize = 64;

/// The classification of a recursor's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecursorReply {
    /// It does not match the query. Keep waiting.
    Foreign,
    /// An answer or NXDOMAIN.
    Answers,
    /// A truncated answer.
    Truncated,
    /// A failure or refusal. Try the next recursor.
    Fails,
}

/// Builds a query for a recursor.
pub fn question(id: u16, name: Name<'_>, kind: RecordType) -> Vec<u8> {
    let mut message = Vec::with_capacity(HEADER + name.as_bytes().len() + 4);
    message.extend_from_slice(&id.to_be_bytes());
    // RD, one question.
    message.extend_from_slice(&[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    message.extend_from_slice(name.as_bytes());
    message.extend_from_slice(&kind.number().to_be_bytes());
    message.extend_from_slice(&[0, 1]);
    message
}

/// The UDP payload size that we advertise to recursors, which avoids fragmentation (RFC 9715 section 3).
const TAKEN: u16 = 1232;
/// Bytes of an OPT record without options.
const BARE_OPT: usize = 11;

/// Builds the upstream query for `request`, or for a name that it leads to. EDNS is hop-by-hop: the client's size,
/// subnet and cookie are not forwarded (RFC 6891 section 6.2.1, RFC 7873 section 5), but its DO and CD bits are.
pub fn upstream_question(request: &DnsRequest<'_>, name: Name<'_>, kind: RecordType) -> Vec<u8> {
    let mut message = question(0, name, kind);
    message[3] |= if request.checking_disabled { 0x10 } else { 0 };
    message[11] = 1;
    let dnssec_ok = request.edns.is_some_and(|edns| edns.dnssec_ok);
    Opt {
        udp_size: TAKEN,
        rcode: 0,
        dnssec_ok,
        subnet: None,
        cookie: None,
        explained: None,
    }
    .write(&mut message);
    message
}

/// The same query for a recursor without EDNS support (RFC 6891 section 7). `None` if it has no OPT record.
pub fn without_opt(asked: &[u8]) -> Option<Vec<u8>> {
    let bare = asked
        .get(..asked.len().checked_sub(BARE_OPT)?)
        .filter(|bare| bare.len() > HEADER && asked[11] == 1)?;
    let mut bare = bare.to_vec();
    bare[11] = 0;
    Some(bare)
}

/// Replaces a message's ID: recursors get an unpredictable one, and clients get their own back. Does nothing if the
/// message is too short.
pub fn with_id(message: &mut [u8], id: u16) {
    if let Some(at) = message.first_chunk_mut() {
        *at = id.to_be_bytes();
    }
}

/// Classifies `reply` against the query `asked`. ID and question must match (RFC 5452 section 9).
pub fn judge(asked: &[u8], reply: &[u8]) -> RecursorReply {
    let (Some(asked_header), Some(header)) =
        (asked.first_chunk::<HEADER>(), reply.first_chunk::<HEADER>())
    else {
        return RecursorReply::Foreign;
    };
    if header[..2] != asked_header[..2] || header[2] & 0x80 == 0 {
        return RecursorReply::Foreign;
    }
    let fails = !matches!(header[3] & 0xF, 0 | 3);
    match (section(asked), section(reply)) {
        (Some(asked), Some(replied)) if asked.0 == replied.0 && asked.1 == replied.1 => {}
        // A server that could not parse the query need not echo the question.
        (Some(_), _) if fails && header[4..6] == [0, 0] => {}
        _ => return RecursorReply::Foreign,
    }
    match (fails, header[2] & 0x02 != 0) {
        (true, _) => RecursorReply::Fails,
        (false, true) => RecursorReply::Truncated,
        (false, false) => RecursorReply::Answers,
    }
}

/// The only question of a message: name, and type with class.
fn section(message: &[u8]) -> Option<(Name<'_>, [u8; 4])> {
    if message.get(4..6)? != [0, 1] {
        return None;
    }
    let name = Name::read(&message[HEADER..])?;
    Some((
        name,
        *message[HEADER + name.as_bytes().len()..].first_chunk()?,
    ))
}

/// Extracts the addresses of `name`, and the CNAME chain to them, from a recursor's response. Malformed and unrelated
/// records are ignored. Truncation before the first address is reported.
pub fn read_records(reply: &[u8], name: Name<'_>) -> Vec<LookedUpRecord> {
    let Ok(message) = Message::from_vec(reply) else {
        return Vec::new();
    };
    let mut records: Vec<LookedUpRecord> = Vec::new();
    let mut looked_for = name.to_owned();
    for answer in message.answers.iter().take(MAX_RECORDS) {
        let Some(owner) =
            owned(&answer.name).filter(|owner| owner.as_name() == looked_for.as_name())
        else {
            continue;
        };
        let content = match &answer.data {
            RData::A(address) => FollowedTarget::Address(address.0.into()),
            RData::AAAA(address) => FollowedTarget::Address(address.0.into()),
            RData::CNAME(name) => match owned(&name.0) {
                Some(name) => {
                    looked_for = name.clone();
                    FollowedTarget::Alias(name)
                }
                None => continue,
            },
            _ => continue,
        };
        records.push(LookedUpRecord {
            owner,
            ttl: DnsTtl::of_secs(answer.ttl.into()),
            content,
        });
    }
    if message.metadata.response_code == ResponseCode::NXDomain {
        records.push(LookedUpRecord {
            owner: looked_for,
            ttl: DnsTtl::ZERO,
            content: FollowedTarget::Nonexistent,
        });
        return records;
    }
    if records.is_empty() && message.metadata.truncation {
        records.push(LookedUpRecord {
            owner: looked_for,
            ttl: DnsTtl::ZERO,
            content: FollowedTarget::CutShort,
        });
    }
    records
}

fn owned(name: &ReadName) -> Option<OwnedName> {
    let mut labels = Vec::with_capacity(name.len() + 1);
    name.iter()
        .try_for_each(|label| super::name::push_label(&mut labels, label))?;
    OwnedName::from_labels(labels)
}
