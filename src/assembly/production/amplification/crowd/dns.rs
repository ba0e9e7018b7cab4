//! The crowd of DNS.

use super::super::{DNS_NAMES, DNS_TYPES, dns_query};
use super::{CONCURRENCY, VARIANTS};
use futures_util::{StreamExt, stream};
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(30);

type DnsConnection = <Tokio as Runtime>::TcpStream;

/// Sends each variant twice. Returns the connections, or why a query had no response.
pub(super) async fn arrive(targets: [SocketAddr; 2]) -> Vec<io::Result<DnsConnection>> {
    let members = stream::iter(0..VARIANTS).map(|number| async move {
        let variant = number / targets.len();
        let name = DNS_NAMES[variant % DNS_NAMES.len()];
        let kind = DNS_TYPES[variant % DNS_TYPES.len()];

        // The first label is a service, a tag, a node, a query or a part of an address.
        let name = match variant / DNS_NAMES.len() {
            turn if turn.is_multiple_of(4) => name.to_owned(),
            turn => name.replacen('.', &format!("{turn}."), 1),
        };
        let asking = ask_twice(targets[number % targets.len()], dns_query(&name, kind));
        timeout::<Tokio, _>(TIMEOUT, asking)
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?
    });
    members.buffer_unordered(CONCURRENCY).collect().await
}

async fn ask_twice(addr: SocketAddr, query: Vec<u8>) -> io::Result<DnsConnection> {
    let mut stream = Tokio::tcp_connect(addr).await?;

    for _ in 0..2 {
        stream.write_all(&query).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
    }
    Ok(stream)
}
