//! A DNS client over UDP or TCP. It has its own parser, so that bugs in the agent's encoder show.

use muster_runtime::{self as runtime, Runtime, UdpSocket};
use sim_record::Prng;
use sim_world as world;
use sim_world::runtime::Sim;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Port of the DNS interface.
pub const DNS: u16 = 8600;

/// The type of address records.
pub const A: u16 = 1;
/// The type of reverse lookups.
pub const PTR: u16 = 12;
/// The type of service records.
pub const SRV: u16 = 33;
const AAAA: u16 = 28;
const OPT: u16 = 41;
/// The EDNS payload size that we advertise.
const UDP_SIZE: u16 = 4096;

/// The transport of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsTransport {
    /// One datagram each way.
    Udp,
    /// One TCP connection per query.
    Tcp,
}

/// The parts of a response that SRV clients use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SrvResponse {
    /// The response code.
    pub rcode: u8,
    /// The TC bit.
    pub truncated: bool,
    /// Targets with their ports, sorted.
    pub targets: Vec<(String, u16)>,
}

/// A response with its A and SRV records, in the order of the message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DnsResponse {
    /// The response code.
    pub rcode: u8,
    /// The TC bit.
    pub truncated: bool,
    /// The A records of all sections: name, address and TTL in seconds.
    pub addresses: Vec<(String, Ipv4Addr, u32)>,
    /// The AAAA records of all sections: name and address.
    pub ipv6_addresses: Vec<(String, Ipv6Addr)>,
    /// The SRV records of the answer section: target, port and TTL in seconds.
    pub services: Vec<(String, u16, u32)>,
    /// The A, PTR and SRV records of the answer section: the TTL, and the content as in a zone file.
    pub answers: Vec<String>,
}

impl From<DnsResponse> for SrvResponse {
    fn from(
        DnsResponse {
            rcode,
            truncated,
            services,
            ..
        }: DnsResponse,
    ) -> SrvResponse {
        let mut targets: Vec<(String, u16)> = services
            .into_iter()
            .map(|(target, port, _)| (target, port))
            .collect();
        targets.sort();
        SrvResponse {
            rcode,
            truncated,
            targets,
        }
    }
}

/// Queries `at` for the SRV records of `name`. Returns `None` on timeout, and an error for a malformed response.
pub async fn ask(
    at: SocketAddr,
    name: &str,
    over: DnsTransport,
    rng: &mut Prng,
    timeout: Duration,
) -> Result<Option<SrvResponse>, String> {
    Ok(
        lookup(at, (name, SRV), over, rng.below(65_536) as u16, timeout)
            .await?
            .map(SrvResponse::from),
    )
}

/// Like [`ask`], for a name and a record type, under the query ID `id`.
pub async fn lookup(
    at: SocketAddr,
    (name, kind): (&str, u16),
    over: DnsTransport,
    id: u16,
    timeout: Duration,
) -> Result<Option<DnsResponse>, String> {
    let query = question(id, name, kind);
    let exchange = async {
        match over {
            DnsTransport::Udp => over_udp(at, &query).await,
            DnsTransport::Tcp => over_tcp(at, &query).await,
        }
    };
    match runtime::timeout::<Sim, _>(timeout, exchange).await {
        Ok(Ok(reply)) => parse(&reply, id, name, kind)
            .map(Some)
            .ok_or_else(|| format!("{at} answered {name} with {}", reply.escape_ascii())),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

async fn over_udp(at: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = Sim::udp_bind(SocketAddr::new(world::me().ip(), 0)).await?;
    socket.send_to(query, at).await?;
    let mut reply = vec![0; 65_535];
    let (length, _) = socket.recv_from(&mut reply).await?;
    reply.truncate(length);
    Ok(reply)
}

async fn over_tcp(at: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = Sim::tcp_connect(at).await?;
    stream
        .write_all(&[&(query.len() as u16).to_be_bytes()[..], query].concat())
        .await?;
    let mut reply = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

/// A query with EDNS.
pub(crate) fn question(id: u16, name: &str, kind: u16) -> Vec<u8> {
    let mut query = Vec::new();
    query.extend_from_slice(&id.to_be_bytes());
    query.extend_from_slice(&[1, 0, 0, 1, 0, 0, 0, 0, 0, 1]);
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend_from_slice(label.as_bytes());
    }
    query.push(0);
    query.extend_from_slice(&kind.to_be_bytes());
    query.extend_from_slice(&[0, 1, 0]);
    query.extend_from_slice(&OPT.to_be_bytes());
    query.extend_from_slice(&UDP_SIZE.to_be_bytes());
    query.extend_from_slice(&[0; 6]);
    query
}

fn number(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes([*bytes.get(at)?, *bytes.get(at + 1)?]))
}

/// Parses a response strictly: every record of every section must be present, with no trailing bytes.
pub(crate) fn parse(reply: &[u8], id: u16, name: &str, kind: u16) -> Option<DnsResponse> {
    let flags = number(reply, 2)?;
    if number(reply, 0)? != id || flags & 0x8000 == 0 || number(reply, 4)? != 1 {
        return None;
    }
    let (asked, at) = read_name(reply, 12)?;
    if asked != name || number(reply, at)? != kind {
        return None;
    }
    let mut response = DnsResponse {
        rcode: (flags & 0xf) as u8,
        truncated: flags & 0x0200 != 0,
        ..DnsResponse::default()
    };
    let mut at = at + 4;
    for section in 0..3 {
        for _ in 0..number(reply, 6 + 2 * section)? {
            let (owner, head) = read_name(reply, at)?;
            let content = head + 10;
            at = content + usize::from(number(reply, head + 8)?);
            let ttl =
                u32::from(number(reply, head + 4)?) << 16 | u32::from(number(reply, head + 6)?);
            if number(reply, head)? == A {
                let ip = Ipv4Addr::from(<[u8; 4]>::try_from(reply.get(content..at)?).ok()?);
                response.addresses.push((owner, ip, ttl));
                response
                    .answers
                    .extend((section == 0).then(|| format!("{ttl} {ip}")));
            } else if number(reply, head)? == AAAA {
                let ip = Ipv6Addr::from(<[u8; 16]>::try_from(reply.get(content..at)?).ok()?);
                response.ipv6_addresses.push((owner, ip));
            } else if section == 0 && number(reply, head)? == PTR {
                response
                    .answers
                    .push(format!("{ttl} {}", read_name(reply, content)?.0));
            } else if section == 0 && number(reply, head)? == SRV {
                let (target, end) = read_name(reply, content + 6)?;
                let (priority, weight, port) = (
                    number(reply, content)?,
                    number(reply, content + 2)?,
                    number(reply, content + 4)?,
                );
                response
                    .answers
                    .push(format!("{ttl} {priority} {weight} {port} {target}"));
                response.services.push((target, port, ttl));
                if end != at {
                    return None;
                }
            }
        }
    }
    (at == reply.len()).then_some(response)
}

/// A name, and the offset after it.
fn read_name(bytes: &[u8], mut at: usize) -> Option<(String, usize)> {
    let (mut name, mut end) = (String::new(), None);
    // Each compression pointer goes backwards, so there are fewer pointers than bytes.
    for _ in 0..bytes.len() {
        match usize::from(*bytes.get(at)?) {
            0 => return Some((name, end.unwrap_or(at + 1))),
            length @ 1..=63 => {
                let separator = if name.is_empty() { "" } else { "." };
                name.push_str(separator);
                name.push_str(std::str::from_utf8(bytes.get(at + 1..at + 1 + length)?).ok()?);
                at += 1 + length;
            }
            _ => {
                end.get_or_insert(at + 2);
                let to = usize::from(number(bytes, at)? & 0x3fff);
                if to >= at {
                    return None;
                }
                at = to;
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{SRV, SrvResponse, parse, question};

    fn read(reply: &[u8], id: u16, name: &str) -> Option<SrvResponse> {
        parse(reply, id, name, SRV).map(SrvResponse::from)
    }

    fn reply() -> Vec<u8> {
        let mut reply = question(7, "web.service.consul", SRV);
        reply.truncate(reply.len() - 11);
        (reply[2], reply[7], reply[11]) = (0x85, 1, 0);
        reply.extend_from_slice(
            b"\xc0\x0c\0\x21\0\x01\0\0\0\0\0\x0b\0\x01\0\x01\x23\x28\x02n1\xc0\x10",
        );
        reply
    }

    #[test]
    fn targets_and_ports_are_read_through_pointers() {
        let named = read(&reply(), 7, "web.service.consul").unwrap();
        assert_eq!(
            named,
            SrvResponse {
                rcode: 0,
                truncated: false,
                targets: vec![("n1.service.consul".to_owned(), 9_000)]
            }
        );
    }

    #[test]
    fn a_reply_to_something_else_or_one_cut_off_makes_no_sense() {
        assert_eq!(read(&reply(), 8, "web.service.consul"), None);
        assert_eq!(read(&reply(), 7, "db.service.consul"), None);
        for length in 0..reply().len() {
            assert_eq!(
                read(&reply()[..length], 7, "web.service.consul"),
                None,
                "{length}"
            );
        }
        assert_eq!(
            read(&[reply(), vec![0]].concat(), 7, "web.service.consul"),
            None
        );
    }
}
