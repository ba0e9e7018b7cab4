//! DNS queries to this host's [agent](crate::agent).
//!
//! A query is sent once over UDP, and again over TCP if the response is truncated. It fails after 2 s without a
//! response. Nothing is cached, and a name that does not exist has no records.

use super::{context, time};
use crate::harness::dns::{self, DNS, DnsResponse, DnsTransport};
use sim_world::{self as world, Topic};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
const NO_ERROR: u8 = 0;
const NXDOMAIN: u8 = 3;

/// An address of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ARecord {
    /// The address.
    pub ip: IpAddr,
    /// How long it may be cached.
    pub ttl: Duration,
}

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SrvRecord {
    /// The name of its host.
    pub target: String,
    /// The target's address, if the response has it.
    pub ip: Option<IpAddr>,
    /// Its port.
    pub port: u16,
    /// How long it may be cached.
    pub ttl: Duration,
}

/// The A records of a name such as `web.service.consul`, in the order of the response.
pub async fn a(name: &str) -> io::Result<Vec<ARecord>> {
    let addresses = query(name, dns::A).await?.addresses.into_iter();
    Ok(addresses
        .map(|(_, ip, ttl)| ARecord {
            ip: ip.into(),
            ttl: Duration::from_secs(ttl.into()),
        })
        .collect())
}

/// The SRV records of a name such as `web.service.consul`, in the order of the response.
pub async fn srv(name: &str) -> io::Result<Vec<SrvRecord>> {
    let DnsResponse {
        addresses,
        services,
        ..
    } = query(name, dns::SRV).await?;
    let record = |(target, port, ttl): (String, u16, u32)| {
        let ip = addresses
            .iter()
            .find(|(owner, ..)| *owner == target)
            .map(|(_, ip, _)| IpAddr::from(*ip));
        SrvRecord {
            target,
            ip,
            port,
            ttl: Duration::from_secs(ttl.into()),
        }
    };
    Ok(services.into_iter().map(record).collect())
}

async fn query(name: &str, kind: u16) -> io::Result<DnsResponse> {
    let (me, agent, sent) = (context::me(), context::agent(), world::now());
    // So that a loop which retries an immediate error does not spin.
    time::sleep(Duration::from_micros(100)).await;
    let result = exchange(name.strip_suffix('.').unwrap_or(name), kind).await;
    let answer = match &result {
        Ok(response) if kind == dns::A => format!(
            "{:?}",
            Vec::from_iter(response.addresses.iter().map(|(_, ip, _)| ip))
        ),
        Ok(response) => format!(
            "[{}]",
            Vec::from_iter(
                response
                    .services
                    .iter()
                    .map(|(to, port, _)| format!("{to}:{port}"))
            )
            .join(", ")
        ),
        Err(error) => error.to_string(),
    };
    let question = format!("DNS {} {name}", if kind == dns::A { "A" } else { "SRV" });
    world::with(|w| {
        world::timeline::request(
            w,
            (me, agent),
            sent,
            result.is_ok().then_some(200),
            format!("{question}: {answer}"),
        );
        w.note_since(
            sent,
            Topic::Request,
            format!("{me} asked {agent} {question}: {answer}"),
        );
    });
    result.map_err(|error| io::Error::new(error.kind(), format!("{question}: {error}")))
}

async fn exchange(name: &str, kind: u16) -> io::Result<DnsResponse> {
    if name.len() > 253
        || name
            .split('.')
            .any(|label| !(1..=63).contains(&label.len()))
    {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "a name must have up to 253 bytes, in labels of 1 to 63",
        ));
    }
    let (at, id) = (
        context::agent().addr(DNS),
        super::program::random(..) as u16,
    );
    let ask = |over| async move {
        let response = dns::lookup(at, (name, kind), over, id, TIMEOUT)
            .await
            .map_err(io::Error::other)?;
        response.ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "no response"))
    };
    let mut response = ask(DnsTransport::Udp).await?;
    if response.truncated {
        response = ask(DnsTransport::Tcp).await?;
    }
    match response.rcode {
        NO_ERROR | NXDOMAIN => Ok(response),
        code => Err(io::Error::other(format!("response code {code}"))),
    }
}
