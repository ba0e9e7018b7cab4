//! Messages to and from recursors. Of an answer to a foreign question nothing is read; only what a name is followed to
//! is.

use super::context::{FollowedTarget, LookedUpRecord};
use super::edns::Opt;
use super::kind::RecordType;
use super::name::{Name, OwnedName};
use super::request::{DnsRequest, HEADER};
use super::settings::DnsTtl;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name as ReadName, RData};

/// Most records that are taken from an answer.
const MAX_RECORDS: usize = 64;

/// What a recursor's message is to a question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecursorReply {
    /// It answers another question, or none: whoever sent it, the wait goes on.
    Foreign,
    /// It answers, or says that there is no such name.
    Answers,
    /// It answers, but there was no room for all.
    Truncated,
    /// It could not or would not: the next recursor is asked.
    Fails,
}

/// A question for a recursor.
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

/// Bytes of the longest datagram that we take from a recursor: one that is not divided on its way (RFC 9715 section 3).
const TAKEN: u16 = 1232;
/// Bytes of an OPT record without options.
const BARE_OPT: usize = 11;

/// What a recursor is asked for `request`, or about a name that stands for what it asks for. We speak EDNS for
/// ourselves: the asker's sizes, subnet and cookie are between it and us (RFC 6891 section 6.2.1, RFC 7873 section 5).
/// What it wants of DNSSEC (DO, CD) is asked for.
pub fn upstream_question(request: &DnsRequest<'_>, name: Name<'_>, kind: RecordType) -> Vec<u8> {
    let mut message = question(0, name, kind);
    message[3] |= if request.checking_disabled { 0x10 } else { 0 };
    message[11] = 1;
    let dnssec_ok = request.edns.is_some_and(|edns| edns.dnssec_ok);
    Opt { udp_size: TAKEN, rcode: 0, dnssec_ok, subnet: None, cookie: None, explained: None }.write(&mut message);
    message
}

/// The same question for a recursor that knows no EDNS (RFC 6891 section 7). `None` if it has no OPT record.
pub fn without_opt(asked: &[u8]) -> Option<Vec<u8>> {
    let bare = asked.get(..asked.len().checked_sub(BARE_OPT)?).filter(|bare| bare.len() > HEADER && asked[11] == 1)?;
    let mut bare = bare.to_vec();
    bare[11] = 0;
    Some(bare)
}

/// Gives a message another id: each recursor is asked under one that it cannot guess, and each asker hears its own.
/// What is shorter than an id stays.
pub fn with_id(message: &mut [u8], id: u16) {
    if let Some(at) = message.first_chunk_mut() {
        *at = id.to_be_bytes();
    }
}

/// What `reply` is to the question that was sent as `asked`: it has the same id and the same question (RFC 5452 section
/// 9).
pub fn judge(asked: &[u8], reply: &[u8]) -> RecursorReply {
    let (Some(asked_header), Some(header)) = (asked.first_chunk::<HEADER>(), reply.first_chunk::<HEADER>()) else {
        return RecursorReply::Foreign;
    };
    if header[..2] != asked_header[..2] || header[2] & 0x80 == 0 {
        return RecursorReply::Foreign;
    }
    let fails = !matches!(header[3] & 0xF, 0 | 3);
    match (section(asked), section(reply)) {
        (Some(asked), Some(replied)) if asked.0 == replied.0 && asked.1 == replied.1 => {}
        // Whoever could not read the question need not repeat it.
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
    Some((name, *message[HEADER + name.as_bytes().len()..].first_chunk()?))
}

/// The addresses that a recursor's answer has for `name`, with the names on the way to them. Of what is broken or of
/// other names, nothing; of an answer that was cut short before the first of them, that it was.
pub fn read_records(reply: &[u8], name: Name<'_>) -> Vec<LookedUpRecord> {
    let Ok(message) = Message::from_vec(reply) else { return Vec::new() };
    let mut records: Vec<LookedUpRecord> = Vec::new();
    let mut looked_for = name.to_owned();
    for answer in message.answers.iter().take(MAX_RECORDS) {
        let Some(owner) = owned(&answer.name).filter(|owner| owner.as_name() == looked_for.as_name()) else { continue };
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
        records.push(LookedUpRecord { owner, ttl: DnsTtl::of_secs(answer.ttl.into()), content });
    }
    if message.metadata.response_code == ResponseCode::NXDomain {
        records.push(LookedUpRecord { owner: looked_for, ttl: DnsTtl::ZERO, content: FollowedTarget::Nonexistent });
        return records;
    }
    if records.is_empty() && message.metadata.truncation {
        records.push(LookedUpRecord { owner: looked_for, ttl: DnsTtl::ZERO, content: FollowedTarget::CutShort });
    }
    records
}

fn owned(name: &ReadName) -> Option<OwnedName> {
    let mut labels = Vec::with_capacity(name.len() + 1);
    name.iter().try_for_each(|label| super::name::push_label(&mut labels, label))?;
    OwnedName::from_labels(labels)
}
