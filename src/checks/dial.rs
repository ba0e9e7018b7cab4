//! Connecting to `host:port`, with the error texts of Go's `net`, which operators know from Consul.

pub use muster_runtime::os_text;
use muster_runtime::{Runtime, sleep};
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

/// Happy Eyeballs delay before the second address family is tried (RFC 8305, section 5, with Go's value).
const HEAD_START: Duration = Duration::from_millis(300);

/// Why no connection could be opened.
#[derive(Debug)]
pub struct DialError {
    network: &'static str,
    cause: DialFailure,
}

#[derive(Debug)]
enum DialFailure {
    MissingPort(String),
    UnknownPort(String),
    UnknownHost(String),
    NotConnected { to: SocketAddr, cause: io::Error },
}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let network = self.network;
        match &self.cause {
            DialFailure::MissingPort(addr) => {
                write!(f, "dial {network}: address {addr}: missing port in address")
            }
            DialFailure::UnknownPort(port) => {
                write!(f, "dial {network}: lookup {network}/{port}: unknown port")
            }
            DialFailure::UnknownHost(host) => {
                write!(f, "dial {network}: lookup {host}: no such host")
            }
            DialFailure::NotConnected { to, cause } => {
                write!(f, "dial {network} {to}: connect: {}", os_text(cause))
            }
        }
    }
}

impl std::error::Error for DialError {}

/// Splits `addr` into host and port. The host may be in brackets; otherwise the port follows the last colon.
pub fn split(addr: &str) -> Option<(&str, &str)> {
    let (host, port) = addr.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(host) => Some((host.strip_suffix(']')?, port)),
        None if host.contains(':') => host.parse::<Ipv6Addr>().ok().map(|_| (host, port)),
        None => Some((host, port)),
    }
}

/// Connects to `addr`. The caller sets the timeout.
pub async fn tcp<R: Runtime>(addr: &str) -> Result<R::TcpStream, DialError> {
    let mut addrs = addresses::<R>("tcp", addr).await?;
    let Some(last) = addrs.pop() else {
        return Err(DialError {
            network: "tcp",
            cause: DialFailure::UnknownHost(addr.to_owned()),
        });
    };
    if addrs.is_empty() {
        return one::<R>(last).await;
    }
    addrs.push(last);
    race::<R>(addrs).await
}

/// Resolves `addr` to at least one address.
pub async fn addresses<R: Runtime>(
    network: &'static str,
    addr: &str,
) -> Result<Vec<SocketAddr>, DialError> {
    if let Ok(addr) = addr.parse::<SocketAddr>() {
        return Ok(vec![addr]);
    }
    let failed = |cause| DialError { network, cause };
    let (host, port) =
        split(addr).ok_or_else(|| failed(DialFailure::MissingPort(addr.to_owned())))?;
    let port: u16 = port
        .parse()
        .map_err(|_| failed(DialFailure::UnknownPort(port.to_owned())))?;
    if host.is_empty() {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
    }
    let found: Vec<IpAddr> = R::resolve(host).await.unwrap_or_default();
    if found.is_empty() {
        return Err(failed(DialFailure::UnknownHost(host.to_owned())));
    }
    Ok(found
        .into_iter()
        .map(|ip| SocketAddr::new(ip, port))
        .collect())
}

async fn one<R: Runtime>(to: SocketAddr) -> Result<R::TcpStream, DialError> {
    R::tcp_connect(to).await.map_err(|cause| DialError {
        network: "tcp",
        cause: DialFailure::NotConnected { to, cause },
    })
}

/// Tries the addresses in order. Returns the first error if all fail.
async fn in_turn<R: Runtime>(addrs: Vec<SocketAddr>) -> Result<R::TcpStream, DialError> {
    let mut first = None;
    for to in addrs {
        match one::<R>(to).await {
            Ok(stream) => return Ok(stream),
            Err(cause) => first = first.or(Some(cause)),
        }
    }
    Err(first.expect("there is an address"))
}

/// Tries the family of the first address, and the other one after [`HEAD_START`] or once the first has failed.
async fn race<R: Runtime>(addrs: Vec<SocketAddr>) -> Result<R::TcpStream, DialError> {
    let is_first_family = addrs[0].is_ipv6();
    let (first, second): (Vec<SocketAddr>, Vec<SocketAddr>) = addrs
        .into_iter()
        .partition(|addr| addr.is_ipv6() == is_first_family);
    let mut leading = pin!(in_turn::<R>(first));
    if second.is_empty() {
        return leading.await;
    }
    let failed = tokio::select! {
        biased;
        done = &mut leading => match done {
            Ok(stream) => return Ok(stream),
            Err(cause) => Some(cause),
        },
        () = sleep::<R>(HEAD_START) => None,
    };
    let mut following = pin!(in_turn::<R>(second));
    if let Some(cause) = failed {
        return following.await.map_err(|_| cause);
    }
    tokio::select! {
        biased;
        done = &mut leading => match done {
            Ok(stream) => Ok(stream),
            Err(cause) => following.await.map_err(|_| cause),
        },
        done = &mut following => match done {
            Ok(stream) => Ok(stream),
            Err(_) => leading.await,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::{os_text, split};
    use std::io;

    #[test]
    fn a_host_may_stand_in_brackets() {
        assert_eq!(split("web:80"), Some(("web", "80")));
        assert_eq!(split("[::1]:80"), Some(("::1", "80")));
        assert_eq!(split(":80"), Some(("", "80")));
        assert_eq!(
            (split("::1:80"), split("fd00::1:443")),
            (Some(("::1", "80")), Some(("fd00::1", "443")))
        );
        assert_eq!(
            (split("a:b:80"), split("web"), split("[::1]")),
            (None, None, None)
        );
    }

    #[test]
    fn errors_of_the_system_read_as_go_prints_them() {
        assert_eq!(
            os_text(&io::Error::from_raw_os_error(111)),
            "connection refused"
        );
        assert_eq!(
            os_text(&io::ErrorKind::ConnectionRefused.into()),
            "connection refused"
        );
    }
}
