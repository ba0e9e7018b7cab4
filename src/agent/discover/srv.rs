//! Asks the system's nameservers for SRV records.

use super::read_if_present;
use muster_join::discover::srv::{self, SrvResponse};
use muster_runtime::{Runtime, UdpSocket, os_text, timeout};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The timeout for one server. Each is asked twice, as by the system's resolver.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The targets of `name`, or else of the first name in the search domains that has any.
pub(super) async fn targets<R: Runtime>(
    name: &str,
    nameserver: Option<SocketAddr>,
) -> Result<Vec<String>, String> {
    let (servers, names) = match nameserver {
        Some(server) => (vec![server], vec![name.to_owned()]),
        None => srv::resolver_plan(
            &read_if_present::<R>(Path::new("/etc/resolv.conf"))
                .await?
                .unwrap_or_default(),
            name,
        ),
    };
    let mut outcome = Err("/etc/resolv.conf names no nameserver".to_owned());
    for name in names {
        for server in servers.repeat(2) {
            let query = srv::query(R::random() as u16, &name)?;
            let response = timeout::<R, _>(TIMEOUT, ask::<R>(server, &query))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            outcome = match response {
                Ok(SrvResponse::Targets(targets)) => Ok(targets),
                Ok(SrvResponse::Failed(why)) => Err(format!("nameserver {server}: {why}")),
                Ok(SrvResponse::Truncated) => {
                    Err(format!("nameserver {server}: truncated response over TCP"))
                }
                Err(error) => Err(format!("nameserver {server}: {}", os_text(&error))),
            };
            if outcome.is_ok() {
                break;
            }
        }
        if outcome.as_ref().is_ok_and(|targets| !targets.is_empty()) {
            break;
        }
    }
    outcome
}

/// Over UDP, and over TCP if the response is truncated.
async fn ask<R: Runtime>(server: SocketAddr, query: &[u8]) -> io::Result<SrvResponse> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = R::udp_bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    socket.send_to(query, server).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let (length, _) = socket.recv_from(&mut buffer).await?;
        match srv::response(query, &buffer[..length]) {
            Some(SrvResponse::Truncated) => break,
            Some(response) => return Ok(response),
            None => {}
        }
    }
    let mut stream = R::tcp_connect(server).await?;
    stream
        .write_all(&[&(query.len() as u16).to_be_bytes()[..], query].concat())
        .await?;
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    srv::response(query, &message).ok_or_else(|| io::Error::other("invalid response"))
}
