//! DNS checks (RFC 1035): a name has a record of a given type. Uses UDP, and TCP if the response is truncated.

use super::connection::ServerConnection;
use super::{NativeError, NativeRequest};
use crate::dial;
use muster_dns::Transport;
use muster_runtime::{Runtime, UdpSocket, timeout};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// Attempts per query, because datagrams get lost.
const TRIES: u32 = 3;

/// The advertised EDNS payload size, which avoids IP fragmentation. Larger responses are fetched over TCP.
const UDP_SIZE: u16 = 1232;

/// The receive buffer: some servers send more than the advertised size.
const MAX_MESSAGE_BYTES: usize = 4096;

const FORMERR: u8 = 1;
const NOTIMP: u8 = 4;

/// Types by name (IANA's registry of resource record types).
const TYPES: [(&str, u16); 14] = [
    ("A", 1),
    ("NS", 2),
    ("CNAME", 5),
    ("SOA", 6),
    ("PTR", 12),
    ("MX", 15),
    ("TXT", 16),
    ("AAAA", 28),
    ("SRV", 33),
    ("NAPTR", 35),
    ("DS", 43),
    ("DNSKEY", 48),
    ("HTTPS", 65),
    ("CAA", 257),
];

/// Queries `name` and `type`. The default is the root's NS records, which every resolver knows.
pub async fn ask<R: Runtime>(
    asked: &NativeRequest<'_>,
    time_limit: Duration,
) -> Result<String, NativeError> {
    let (name, kind) = match asked.param("name", "") {
        "" => (".", asked.param("type", "NS")),
        name => (name, asked.param("type", "A")),
    };
    let question = question(name, kind)?;
    let to = dial::addresses::<R>("udp", &asked.addr).await?[0];
    let answer = over_udp::<R>(to, &question, time_limit).await?;
    if !answer.is_truncated {
        return evaluate(name, kind, &answer);
    }
    match (over_tcp::<R>(to, &question).await, answer.records) {
        (Ok(whole), _) => evaluate(name, kind, &whole),
        (Err(cause), 0) => Err(NativeError::NotAsAsked(format!(
            "the answer for {name} does not fit into a datagram, and over TCP: {cause}"
        ))),
        // A truncated response with records already proves that the name resolves.
        (Err(_), 1..) => evaluate(name, kind, &answer),
    }
}

/// One query, which offers 1,232 bytes over UDP.
pub async fn query_dns<R: Runtime>(
    (to, transport): (SocketAddr, Transport),
    name: &str,
    kind: &str,
    time_limit: Duration,
) -> Result<DnsSummary, String> {
    let question = question(name, kind).map_err(|error| error.to_string())?;
    let answer = match transport {
        Transport::Udp => over_udp::<R>(to, &question, time_limit).await,
        Transport::Tcp => over_tcp::<R>(to, &question).await,
    };

    answer.map_err(|error| error.to_string())
}

async fn over_udp<R: Runtime>(
    to: SocketAddr,
    question: &[u8],
    time_limit: Duration,
) -> Result<DnsSummary, NativeError> {
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = R::udp_bind(SocketAddr::new(any, 0)).await?;
    socket.connect(to).await?;
    let mut buf = vec![0; MAX_MESSAGE_BYTES];
    let (mut edns, mut tries) = (EdnsUse::Offered, 0);
    // A repetition keeps the ID, so that a slow response to an earlier attempt counts.
    let mut id = R::random() as u16;
    loop {
        tries += 1;
        socket.send_to(&query(id, question, edns), to).await?;
        let hearing = hear(&socket, id, question, &mut buf);
        // The last attempt runs until the check's timeout.
        let received = if tries < TRIES {
            timeout::<R, _>(time_limit / TRIES, hearing).await
        } else {
            Ok(hearing.await)
        };
        match received {
            // A server without EDNS rejects the query (RFC 6891, section 7).
            Ok(Ok(DnsSummary {
                code: FORMERR | NOTIMP,
                ..
            })) if edns == EdnsUse::Offered => {
                (edns, tries, id) = (EdnsUse::Unused, 0, R::random() as u16);
            }
            Ok(received) => return received,
            Err(_) => {}
        }
    }
}

async fn over_tcp<R: Runtime>(to: SocketAddr, question: &[u8]) -> Result<DnsSummary, NativeError> {
    let mut connection = ServerConnection::new(dial::tcp::<R>(&to.to_string()).await?);
    let id = R::random() as u16;
    let query = query(id, question, EdnsUse::Unused);
    // One write: some servers mistake a lone length prefix for a whole message (RFC 7766, section 8).
    connection
        .say(&[&(query.len() as u16).to_be_bytes()[..], &query].concat())
        .await?;
    let length = connection.bytes(2).await?;
    let answer = connection
        .bytes(usize::from(u16::from_be_bytes([length[0], length[1]])))
        .await?;
    read(&answer, id, question).ok_or_else(|| {
        NativeError::Unexpected("an answer to the question", "another message".to_owned())
    })
}

/// Whether a query has an EDNS OPT record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EdnsUse {
    Offered,
    Unused,
}

/// The parts of a response that the check evaluates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DnsSummary {
    /// The response code.
    pub code: u8,
    /// Records of the requested type. A `CNAME` that leads to none does not count.
    pub records: usize,
    /// The TC flag.
    pub is_truncated: bool,
}

/// Encodes the question section.
fn question(name: &str, kind: &str) -> Result<Vec<u8>, NativeError> {
    let known = TYPES
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(kind))
        .map(|(_, number)| *number);
    let number = known.ok_or_else(|| {
        NativeError::Parameter("type", kind.to_owned(), "a type of record, as A or AAAA")
    })?;
    let mut out = Vec::with_capacity(name.len() + 6);
    let refused = || NativeError::Parameter("name", name.to_owned(), "a domain name");
    for label in name
        .trim_end_matches('.')
        .split('.')
        .filter(|_| name != ".")
    {
        if label.is_empty() || label.len() > 63 {
            return Err(refused());
        }
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    out.push(0);
    if out.len() > 255 {
        return Err(refused());
    }
    out.extend(number.to_be_bytes());
    out.extend(1u16.to_be_bytes());
    Ok(out)
}

/// A query for one question, recursion desired.
fn query(id: u16, question: &[u8], edns: EdnsUse) -> Vec<u8> {
    let mut out = id.to_be_bytes().to_vec();
    out.extend([
        1,
        0,
        0,
        1,
        0,
        0,
        0,
        0,
        0,
        u8::from(edns == EdnsUse::Offered),
    ]);
    out.extend_from_slice(question);
    if edns == EdnsUse::Offered {
        // An OPT record with our payload size and no options (RFC 6891, section 6.1).
        out.extend([0, 0, 41]);
        out.extend(UDP_SIZE.to_be_bytes());
        out.extend([0; 6]);
    }
    out
}

/// Receives the response to this query, and ignores other datagrams.
async fn hear(
    socket: &impl UdpSocket,
    id: u16,
    question: &[u8],
    buf: &mut [u8],
) -> Result<DnsSummary, NativeError> {
    loop {
        let (n, _) = socket.recv_from(buf).await?;
        if let Some(answer) = read(&buf[..n], id, question) {
            return Ok(answer);
        }
    }
}

fn read(message: &[u8], id: u16, question: &[u8]) -> Option<DnsSummary> {
    let (head, rest) = message.split_at_checked(12)?;
    let is_ours = head[..2] == id.to_be_bytes() && head[2] & 0x80 != 0;
    // A server that could not parse the question does not echo it.
    let repeats = rest
        .get(..question.len())
        .is_some_and(|asked| asked.eq_ignore_ascii_case(question));
    let code = head[3] & 0x0F;
    if !is_ours || !(repeats || code != 0 && head[4..6] == [0, 0]) {
        return None;
    }
    let wanted = question
        .len()
        .checked_sub(4)
        .and_then(|at| question.get(at..at + 2));
    let answers = usize::from(u16::from_be_bytes([head[6], head[7]]));
    let records = types(rest.get(question.len()..).unwrap_or_default())
        .take(answers)
        .filter(|kind| Some(&kind[..]) == wanted)
        .count();
    Some(DnsSummary {
        code,
        records,
        is_truncated: head[2] & 2 != 0,
    })
}

/// The types of the consecutive records in `records`, up to the first malformed one.
fn types(mut records: &[u8]) -> impl Iterator<Item = [u8; 2]> {
    std::iter::from_fn(move || {
        let mut at = 0;
        // A name ends with an empty label or a compression pointer (RFC 1035, section 4.1.4).
        at += loop {
            match *records.get(at)? {
                0 => break 1,
                0xC0.. => break 2,
                length => at += usize::from(length) + 1,
            }
        };
        let [a, b, _, _, _, _, _, _, high, low] = *records.get(at..)?.first_chunk()?;
        records = records.get(at + 10 + usize::from(u16::from_be_bytes([high, low]))..)?;
        Some([a, b])
    })
}

fn evaluate(name: &str, kind: &str, answer: &DnsSummary) -> Result<String, NativeError> {
    const CODES: [&str; 6] = [
        "NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED",
    ];
    match *answer {
        DnsSummary {
            code: 0,
            records: 0,
            ..
        } => Err(NativeError::NotAsAsked(format!(
            "{name} has no {kind} record"
        ))),
        DnsSummary {
            code: 0, records, ..
        } => Ok(format!("{name} {kind}: {records} records")),
        DnsSummary { code, .. } => {
            let code = CODES
                .get(usize::from(code))
                .map_or_else(|| format!("code {code}"), |code| (*code).to_owned());
            Err(NativeError::Refused(format!("{name} {kind}: {code}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DnsSummary, EdnsUse, query, question, read};

    #[test]
    fn a_question_is_a_name_of_labels_with_type_and_class() {
        assert_eq!(
            question("web.test", "aaaa").expect("a question"),
            b"\x03web\x04test\0\0\x1c\0\x01"
        );
        assert_eq!(
            question("web.test.", "A").expect("a question"),
            b"\x03web\x04test\0\0\x01\0\x01"
        );
        assert_eq!(question(".", "NS").expect("a question"), b"\0\0\x02\0\x01");
        for (name, kind) in [
            ("a..b", "A"),
            ("web", "B"),
            (&"x".repeat(64), "A"),
            (&"x.".repeat(200), "A"),
            ("", "A"),
        ] {
            assert!(question(name, kind).is_err(), "{name} {kind}");
        }
    }

    #[test]
    fn a_query_says_how_long_a_datagram_we_take() {
        let asked = hickory_proto::op::Message::from_vec(&query(
            7,
            &question("web.test", "MX").expect("a question"),
            EdnsUse::Offered,
        ));
        assert_eq!(
            asked
                .expect("a message")
                .edns
                .expect("an OPT record")
                .max_payload(),
            1232
        );
    }

    #[test]
    fn only_an_answer_to_the_question_is_one() {
        let asked = question("web.test", "A").expect("a question");
        let alias = b"\xc0\x0c\0\x05\0\x01\0\0\0\x3c\0\x06\x03cdn\xc0\x10";
        let address = b"\x03cdn\xc0\x10\0\x01\0\x01\0\0\0\x05\0\x04\xc6\x33\x64\x07";
        let mut answer = query(7, &asked, EdnsUse::Unused);
        assert!(read(&answer, 7, &asked).is_none(), "a query is no answer");
        answer[2] |= 0x80;
        answer[7] = 3;
        answer.extend([&alias[..], address, address].concat());
        let summary = |records, is_truncated| {
            Some(DnsSummary {
                code: 0,
                records,
                is_truncated,
            })
        };
        assert_eq!(read(&answer, 7, &asked), summary(2, false));
        assert!(read(&answer, 8, &asked).is_none());
        assert!(
            read(
                &answer,
                7,
                &question("other.test", "A").expect("a question")
            )
            .is_none()
        );
        answer[2] |= 2;
        for end in 0..answer.len() {
            let cut = read(&answer[..end], 7, &asked);
            assert!(
                cut.is_none_or(|cut| cut.records < 2 && cut.is_truncated),
                "cut to {end}"
            );
        }
        answer[7] = 1;
        assert_eq!(
            read(&answer, 7, &asked),
            summary(0, true),
            "an alias alone is no address"
        );
    }
}
