//! SRV lookups (RFC 2782), which the system's resolver library does not offer.

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use std::net::{IpAddr, SocketAddr};

/// What a nameserver responded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SrvResponse {
    /// `host:port` of every target. Priorities and weights do not matter, since all are joined.
    Targets(Vec<String>),
    /// The response did not fit into a datagram.
    Truncated,
    /// The server could not answer, for this reason.
    Failed(String),
}

/// The nameservers in resolv.conf(5), and the names to try for `name`, in order.
pub fn resolver_plan(resolv_conf: &str, name: &str) -> (Vec<SocketAddr>, Vec<String>) {
    let values = |key: &'static str| {
        let lines = resolv_conf.lines().map(|line| {
            line.split(['#', ';'])
                .next()
                .unwrap_or_default()
                .split_whitespace()
        });
        lines
            .filter_map(move |mut words| (words.next() == Some(key)).then_some(words))
            .flatten()
    };
    let servers = values("nameserver")
        .filter_map(|ip| Some(SocketAddr::new(ip.parse().ok()?, 53)))
        .take(3)
        .collect();
    let domains = values("search")
        .chain(values("domain"))
        .filter(|_| !name.ends_with('.'))
        .take(6);
    (
        servers,
        [name.to_owned()]
            .into_iter()
            .chain(domains.map(|domain| format!("{name}.{domain}")))
            .collect(),
    )
}

/// A recursive query for the SRV records of `name`.
///
/// # Errors
/// If `name` is not a DNS name.
pub fn query(id: u16, name: &str) -> Result<Vec<u8>, String> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(
        Name::from_ascii(name).map_err(|error| error.to_string())?,
        RecordType::SRV,
    ));
    message.to_vec().map_err(|error| error.to_string())
}

/// Reads a message; `None` unless it is the response to `query`.
pub fn response(query: &[u8], bytes: &[u8]) -> Option<SrvResponse> {
    // Check the header by hand first: a truncated message may not parse.
    let (&[high, low, flags, ..], Some(id)) = (bytes, query.get(..2)) else {
        return None;
    };
    if [high, low] != *id || flags & 0x80 == 0 {
        return None;
    }
    if flags & 0x02 != 0 {
        return Some(SrvResponse::Truncated);
    }
    let message = Message::from_vec(bytes).ok()?;
    match message.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain
            if message.queries == Message::from_vec(query).ok()?.queries => {}
        ResponseCode::NoError | ResponseCode::NXDomain => return None,
        code => return Some(SrvResponse::Failed(code.to_string())),
    }
    let mut targets = Vec::new();
    for record in &message.answers {
        let RData::SRV(srv) = &record.data else {
            continue;
        };
        let glue = message
            .additionals
            .iter()
            .filter(|glue| glue.name == srv.target);
        let ips: Vec<IpAddr> = glue
            .filter_map(|glue| glue.data.ip_addr())
            .take(8)
            .collect();
        targets.extend(
            ips.iter()
                .map(|ip| SocketAddr::new(*ip, srv.port).to_string()),
        );
        // The target `.` says that there is no such service.
        if ips.is_empty() && !srv.target.is_root() {
            targets.push(format!(
                "{}:{}",
                srv.target.to_ascii().trim_end_matches('.'),
                srv.port
            ));
        }
    }
    Some(SrvResponse::Targets(targets))
}
