//! Parses DNS queries with `hickory-proto`. A malformed one gets an error code, or no response where responding could
//! do harm.

use super::cookie::FullCookie;
use super::edns::{Edns, Opt};
use super::kind::{Rcode, RecordType};
use super::name::Name;
use hickory_proto::op::{Header, HeaderCounts, MessageType, OpCode, Query};
use hickory_proto::rr;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// Bytes of a message's header.
pub(super) const HEADER: usize = 12;
/// The UDP payload size that every client accepts (RFC 1035 section 4.2.1).
pub const PLAIN_UDP: usize = 512;
/// The largest datagram that no usual path fragments.
pub(super) const UNFRAGMENTED_BYTES: usize = 1232;
/// The largest datagram for a public address, whatever the client advertises. Limits amplification.
pub const MAX_UDP_BYTES: usize = 4096;
/// The largest datagram for a private address: all that IPv4 carries.
const MAX_PRIVATE_UDP_BYTES: usize = 65_507;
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
    /// A resolver that omits it resolves those itself, and treats our response as authoritative.
    pub recursion_desired: bool,
    /// The CD bit: the client validates DNSSEC itself (RFC 4035 section 3.2.2).
    pub checking_disabled: bool,
    /// The cookie for the response. Set by the caller, which knows the client's address and the time.
    pub cookie: Option<FullCookie>,
    /// Whether the client has a private address. Set by the caller too.
    pub is_private: bool,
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
        let mut decoder = BinDecoder::new(message);
        let (Some(start), Ok(header)) = (message.first_chunk(), Header::read(&mut decoder)) else {
            return Err(Refused {
                reason: RefusalReason::Short,
                reply: None,
            });
        };
        let refused =
            |reason, question: &[u8]| Refused::of(reason, start, question, find_opt(message));

        let Header { metadata, counts } = header;
        if metadata.message_type == MessageType::Response {
            return Err(refused(RefusalReason::Answer, &[]));
        }
        if metadata.op_code != OpCode::Query {
            return Err(refused(RefusalReason::Operation, &[]));
        }
        if counts.queries != 1 {
            return Err(refused(RefusalReason::Questions, &[]));
        }

        // The response repeats the question's bytes, so its name must not be compressed.
        let query = Query::read(&mut decoder);
        let question = &message[HEADER..decoder.index()];
        let (Ok(query), Some(name)) = (query, Name::read(question)) else {
            return Err(refused(RefusalReason::Name, &[]));
        };

        // Consul treats the classes CHAOS and HESIOD as IN.
        if !matches!(u16::from(query.query_class()), 1 | 3 | 4 | 255) {
            return Err(refused(RefusalReason::Class, question));
        }
        let kind = RecordType::of(query.query_type().into());
        if kind.is_operation() {
            return Err(refused(RefusalReason::Transfer, question));
        }

        let edns = read_records(decoder, counts).map_err(|reason| refused(reason, question))?;
        Ok(DnsRequest {
            id: metadata.id,
            name,
            kind,
            edns,
            transport,
            recursion_desired: metadata.recursion_desired,
            checking_disabled: metadata.checking_disabled,
            cookie: None,
            is_private: false,
            question,
        })
    }

    /// The maximum size of the response, in bytes.
    pub fn limit(&self) -> usize {
        match (self.transport, &self.edns) {
            (Transport::Tcp, _) => MAX_TCP_BYTES,
            (Transport::Udp, None) => PLAIN_UDP,
            (Transport::Udp, Some(edns)) => {
                let max = if self.is_private {
                    MAX_PRIVATE_UDP_BYTES
                } else {
                    MAX_UDP_BYTES
                };
                usize::from(edns.udp_size).clamp(PLAIN_UDP, max)
            }
        }
    }
}

/// Reads the records after the question, which must end the message, and returns what OPT says.
fn read_records(
    mut decoder: BinDecoder<'_>,
    counts: HeaderCounts,
) -> Result<Option<Edns<'_>>, RefusalReason> {
    for _ in 0..u32::from(counts.answers) + u32::from(counts.authorities) {
        RawRecord::read(&mut decoder).ok_or(RefusalReason::Records)?;
    }

    let mut edns = None;
    for _ in 0..counts.additionals {
        let record = RawRecord::read(&mut decoder).ok_or(RefusalReason::Records)?;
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

    if decoder.is_empty() {
        Ok(edns)
    } else {
        Err(RefusalReason::Records)
    }
}

/// The OPT record of a message that may be invalid in other ways.
fn find_opt(message: &[u8]) -> Option<RawRecord<'_>> {
    let mut decoder = BinDecoder::new(message);
    let counts = Header::read(&mut decoder).ok()?.counts;
    for _ in 0..counts.queries {
        Query::read(&mut decoder).ok()?;
    }
    for _ in 0..u32::from(counts.answers) + u32::from(counts.authorities) {
        RawRecord::read(&mut decoder)?;
    }

    (0..counts.additionals)
        .map_while(|_| RawRecord::read(&mut decoder))
        .find(|record| record.kind == OPT)
}

/// The type number of OPT.
pub(super) const OPT: u16 = 41;

/// A record whose data is not decoded.
///
/// `hickory-proto` would reject a query for a malformed record that does not matter, and accept one with a truncated
/// EDNS option, which RFC 6891 answers with FORMERR.
pub(super) struct RawRecord<'a> {
    of_root: bool,
    pub(super) kind: u16,
    class: u16,
    version: u8,
    /// The first byte of an OPT record's flags.
    flags: u8,
    content: &'a [u8],
}

impl<'a> RawRecord<'a> {
    pub(super) fn read(decoder: &mut BinDecoder<'a>) -> Option<RawRecord<'a>> {
        let name = rr::Name::read(decoder).ok()?;
        let kind = decoder.read_u16().ok()?.unverified();
        let class = decoder.read_u16().ok()?.unverified();
        let [_, version, flags, _] = decoder.read_u32().ok()?.unverified().to_be_bytes();
        let length = decoder.read_u16().ok()?.unverified();
        let content = decoder.read_slice(length.into()).ok()?.unverified();

        Some(RawRecord {
            of_root: name.is_root(),
            kind,
            class,
            version,
            flags,
            content,
        })
    }
}

impl Refused {
    /// A reply without OPT would tell the client that this server has no EDNS (RFC 6891, section 7).
    fn of(
        reason: RefusalReason,
        header: &[u8; HEADER],
        question: &[u8],
        opt: Option<RawRecord<'_>>,
    ) -> Refused {
        let reply = reason.rcode().map(|rcode| {
            let mut reply = Vec::with_capacity(HEADER + question.len() + 11);
            // QR, the opcode and RD copied; AA, TC, RA, Z, AD and CD cleared.
            reply.extend_from_slice(&[
                header[0],
                header[1],
                0x80 | header[2] & 0x79,
                (rcode.number() & 0xF) as u8,
            ]);
            reply.extend_from_slice(&[
                0,
                u8::from(!question.is_empty()),
                0,
                0,
                0,
                0,
                0,
                u8::from(opt.is_some()),
            ]);
            reply.extend_from_slice(question);
            if let Some(opt) = opt {
                Opt {
                    udp_size: MAX_UDP_BYTES as u16,
                    rcode: rcode.number(),
                    dnssec_ok: opt.flags & 0x80 != 0,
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
