//! SRV queries to a real agent.

use super::evidence::SightedRow;
use super::requests::instance_at;
use crate::harness::dns::{DnsResponse, DnsTransport, SRV, parse, question};
use crate::live::{Endpoint, RequestError};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time;

const NO_ERROR: u8 = 0;
const NXDOMAIN: u8 = 3;
/// The payload size that a query advertises.
const MAX_DATAGRAM_BYTES: usize = 4096;

/// One agent's DNS interface.
pub(super) struct SrvClient<'a> {
    pub server: &'a Endpoint,
    pub name: String,
    pub transport: DnsTransport,
    pub timeout: Duration,
    pub last_id: u16,
}

impl SrvClient<'_> {
    /// The instances that the agent lists, sorted by number.
    pub(super) async fn instances(&mut self) -> Result<Vec<SightedRow>, RequestError> {
        let mut response = self.query(self.transport).await?;
        if response.truncated {
            response = self.query(DnsTransport::Tcp).await?;
        }
        if response.truncated {
            return Err(RequestError::unknown(
                "the response is truncated even over TCP",
            ));
        }
        if ![NO_ERROR, NXDOMAIN].contains(&response.rcode) {
            return Err(RequestError::unknown(format!(
                "response code {}",
                response.rcode
            )));
        }

        let records = response.services.iter();
        let mut rows = records
            .map(|(_, port, _)| instance_at((*port).into()))
            .collect::<Result<Vec<_>, _>>()?;
        rows.sort_by_key(|row| row.number);
        Ok(rows)
    }

    async fn query(&mut self, transport: DnsTransport) -> Result<DnsResponse, RequestError> {
        self.last_id = self.last_id.wrapping_add(1);
        let query = question(self.last_id, &self.name, SRV);

        let response = time::timeout(self.timeout, exchange(self.server, transport, &query))
            .await
            .map_err(|_| RequestError::unknown(format!("no response within {:?}", self.timeout)))?
            .map_err(RequestError::failed)?;
        parse(&response, self.last_id, &self.name, SRV)
            .ok_or_else(|| RequestError::unknown("a malformed response"))
    }
}

/// Each query has a socket of its own, so that a late response is never taken for the next one.
async fn exchange(server: &Endpoint, transport: DnsTransport, query: &[u8]) -> io::Result<Vec<u8>> {
    let host = server.host.trim_matches(['[', ']']);
    // Agents listen on IPv4 by default, while a name such as `localhost` may resolve to IPv6 first.
    let address = lookup_host((host, server.port))
        .await?
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or(io::ErrorKind::NotFound)?;

    match transport {
        DnsTransport::Udp => {
            let socket = match address {
                SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
                SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
            };
            socket.connect(address).await?;
            socket.send(query).await?;

            let mut response = vec![0; MAX_DATAGRAM_BYTES];
            let length = socket.recv(&mut response).await?;
            response.truncate(length);
            Ok(response)
        }
        DnsTransport::Tcp => {
            let mut stream = TcpStream::connect(address).await?;
            let length = (query.len() as u16).to_be_bytes();
            stream.write_all(&[&length, query].concat()).await?;

            let mut response = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut response).await?;
            Ok(response)
        }
    }
}
