//! Parses DNS queries. A malformed one gets an error code, or no response where responding could do harm.

use super::cookie::FullCookie;
use super::edns::{Edns, Opt};
use super::kind::{Rcode, RecordType};
use super::name::Name;

/// Bytes of a message's header.
pub(super) const HEADER: usize = 12;
/// The UDP payload size that every client accepts (RFC 1035 section 4.2.1).
pub const PLAIN_UDP: usize = 512;
/// The largest datagram we send, whatever the client advertises. Limits fragmentation and amplification.
pub const MAX_UDP_BYTES: usize = 4096;
/// The largest TCP message, given its two-byte length prefix.
pub const MAX_TCP_BYTES: usize = 65_535;

/// The transport that a query arrived on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// A datagram.
    Udp,
    /// A length-prefixed message in a stream.
    Tcp,
}

/// A valid query.
#[derive(Debug, Clone)]
pub struct DnsRequest<'a> {
    /// The message ID.
    pub id: u16,
    /// The queried name, in its original case.
    pub name: Name<'a>,
    /// The query type.
    pub kind: RecordType,
    /// The OPT record, if any.
    pub edns: Option<Edns<'a>>,
    /// UDP or TCP.
    pub transport: Transport,
    /// The RD bit. Without it, names outside our zones are not forwarded.
    pub recursion_desired: bool,
    /// The CD bit: the client validates DNSSEC itself (RFC 4035 section 3.2.2).
    pub checking_disabled: bool,
    /// The cookie for the response. Set by the caller, which knows the client's address and the time.
    pub cookie: Option<FullCookie>,
    /// The question section.
    pub(super) question: &'a [u8],
}

/// Why a message was rejected. Each reason has its own counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefusalReason {
    /// Shorter than a header.
    Short,
    /// It is itself a response; replying could cause a loop.
    Answer,
    /// An opcode other than QUERY.
    Operation,
    /// None or several questions (RFC 9619).
    Questions,
    /// The question is truncated or its name is invalid.
    Name,
    /// An unsupported class.
    Class,
    /// A zone transfer or another meta type.
    Transfer,
    /// The records after the question are malformed, or there are trailing bytes.
    Records,
    /// Malformed options, or two OPT records.
    Edns,
    /// A newer version of EDNS.
    Version,
}

impl RefusalReason {
    /// The label value in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            RefusalReason::Short => "short",
            RefusalReason::Answer => "answer",
            RefusalReason::Operation => "operation",
            RefusalReason::Questions => "questions",
            RefusalReason::Name => "name",
            RefusalReason::Class => "class",
            RefusalReason::Transfer => "transfer",
            RefusalReason::Records => "records",
            RefusalReason::Edns => "edns",
            RefusalReason::Version => "version",
        }
    }

    /// The response code; `None` means no response is sent.
    const fn rcode(self) -> Option<Rcode> {
        match self {
            RefusalReason::Short | RefusalReason::Answer => None,
            RefusalReason::Operation | RefusalReason::Transfer => Some(Rcode::NotImp),
            RefusalReason::Questions
            | RefusalReason::Name
            | RefusalReason::Records
            | RefusalReason::Edns => Some(Rcode::FormErr),
            RefusalReason::Class => Some(Rcode::Refused),
            RefusalReason::Version => Some(Rcode::BadVers),
        }
    }
}

/// A rejected message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// What is wrong with the message.
    pub reason: RefusalReason,
    /// What to send back, never longer than the header, the question and an OPT record; `None`: nothing.
    pub reply: Option<Box<[u8]>>,
}

impl<'a> DnsRequest<'a> {
    /// Parses a message: a header, one question, and further records, of which only OPT is used.
    ///
    /// # Errors
    /// The message is not a valid query.
    pub fn read(message: &'a [u8], transport: Transport) -> Result<DnsRequest<'a>, Refused> {
        let Some((header, body)) = message.split_first_chunk::<HEADER>() else {
            return Err(Refused {
                reason: RefusalReason::Short,
                reply: None,
            });
        };
        let refused = |reason, question: &[u8]| Refused::of(reason, header, question);
        let count = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        if header[2] & 0x80 != 0 {
            return Err(refused(RefusalReason::Answer, &[]));
        }
        if header[2] & 0x78 != 0 {
            return Err(refused(RefusalReason::Operation, &[]));
        }
        if count(4) != 1 {
            return Err(refused(RefusalReason::Questions, &[]));
        }
        let (name, [t0, t1, c0, c1]) =
            read_question(body).ok_or_else(|| refused(RefusalReason::Name, &[]))?;
        let (question, rest) = body.split_at(name.as_bytes().len() + 4);
        let kind = RecordType::of(u16::from_be_bytes([t0, t1]));
        // Consul treats the classes CHAOS and HESIOD as IN.
        if !matches!(u16::from_be_bytes([c0, c1]), 1 | 3 | 4 | 255) {
            return Err(refused(RefusalReason::Class, question));
        }
        if kind.is_operation() {
            return Err(refused(RefusalReason::Transfer, question));
        }
        let records = u32::from(count(6)) + u32::from(count(8));
        let edns =
            read_records(rest, records, count(10)).map_err(|reason| refused(reason, question))?;
        let recursion_desired = header[2] & 1 != 0;
        let checking_disabled = header[3] & 0x10 != 0;
        Ok(DnsRequest {
            id: count(0),
            name,
            kind,
            edns,
            transport,
            recursion_desired,
            checking_disabled,
            cookie: None,
            question,
        })
    }

    /// The maximum size of the response, in bytes.
    pub fn limit(&self) -> usize {
        match (self.transport, &self.edns) {
            (Transport::Tcp, _) => MAX_TCP_BYTES,
            (Transport::Udp, None) => PLAIN_UDP,
            (Transport::Udp, Some(edns)) => {
                usize::from(edns.udp_size).clamp(PLAIN_UDP, MAX_UDP_BYTES)
            }
        }
    }
}

fn read_question(body: &[u8]) -> Option<(Name<'_>, [u8; 4])> {
    let name = Name::read(body)?;
    let (numbers, _) = body[name.as_bytes().len()..].split_first_chunk::<4>()?;
    Some((name, *numbers))
}

/// Skips `records` records and looks for OPT in `additional` more, which must end the message.
fn read_records(
    mut rest: &[u8],
    records: u32,
    additional: u16,
) -> Result<Option<Edns<'_>>, RefusalReason> {
    let mut edns = None;
    for _ in 0..records {
        (_, rest) = QuestionRecord::read(rest).ok_or(RefusalReason::Records)?;
    }
    for _ in 0..additional {
        let (record, behind) = QuestionRecord::read(rest).ok_or(RefusalReason::Records)?;
        rest = behind;
        if record.kind != OPT {
            continue;
        }
        if edns.is_some() || !record.of_root {
            return Err(RefusalReason::Edns);
        }
        if record.version != 0 {
            return Err(RefusalReason::Version);
        }
        let read = Edns::read(record.class, record.content).map_err(|_| RefusalReason::Edns)?;
        edns = Some(Edns {
            dnssec_ok: record.flags & 0x80 != 0,
            ..read
        });
    }
    if rest.is_empty() {
        Ok(edns)
    } else {
        Err(RefusalReason::Records)
    }
}

/// The type number of OPT.
pub(super) const OPT: u16 = 41;

/// A record that accompanies a query.
pub(super) struct QuestionRecord<'a> {
    of_root: bool,
    pub(super) kind: u16,
    class: u16,
    version: u8,
    /// The first byte of an OPT record's flags.
    flags: u8,
    content: &'a [u8],
}

impl<'a> QuestionRecord<'a> {
    pub(super) fn read(bytes: &'a [u8]) -> Option<(QuestionRecord<'a>, &'a [u8])> {
        let mut at = 0;
        loop {
            match usize::from(*bytes.get(at)?) {
                0 => break at += 1,
                // A pointer ends a name; where it points does not matter.
                length if length >= 0xC0 => break at += 2,
                length if length <= 63 && at <= super::name::MAX_NAME_LEN => at += 1 + length,
                _ => return None,
            }
        }
        let (head, behind) = bytes.get(at..)?.split_first_chunk::<10>()?;
        let (content, rest) =
            behind.split_at_checked(usize::from(u16::from_be_bytes([head[8], head[9]])))?;
        let number = |at: usize| u16::from_be_bytes([head[at], head[at + 1]]);
        let of_root = bytes[0] == 0;
        Some((
            QuestionRecord {
                of_root,
                kind: number(0),
                class: number(2),
                version: head[5],
                flags: head[6],
                content,
            },
            rest,
        ))
    }
}

impl Refused {
    fn of(reason: RefusalReason, header: &[u8; HEADER], question: &[u8]) -> Refused {
        let reply = reason.rcode().map(|rcode| {
            let mut reply = Vec::with_capacity(HEADER + question.len() + 11);
            // QR, the opcode and RD copied; AA, TC, RA, Z, AD and CD cleared.
            reply.extend_from_slice(&[
                header[0],
                header[1],
                0x80 | header[2] & 0x79,
                (rcode.number() & 0xF) as u8,
            ]);
            let is_versioned = rcode.number() > 0xF;
            reply.extend_from_slice(&[
                0,
                u8::from(!question.is_empty()),
                0,
                0,
                0,
                0,
                0,
                u8::from(is_versioned),
            ]);
            reply.extend_from_slice(question);
            if is_versioned {
                Opt {
                    udp_size: MAX_UDP_BYTES as u16,
                    rcode: rcode.number(),
                    dnssec_ok: false,
                    subnet: None,
                    cookie: None,
                    explained: None,
                }
                .write(&mut reply);
            }
            reply.into_boxed_slice()
        });
        Refused { reason, reply }
    }
}

#[cfg(test)]
mod tests;
