//! Connecting to `host:port` as Go does, with the error texts of its `net`, which operators know from Consul.
//!
//! The host may be empty for this machine, or an IPv6 address with a zone. The port may be a name in `/etc/services`.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use muster_runtime::os_text;
use muster_runtime::{Runtime, sleep};
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::Path;
use std::time::Duration;

/// The delay before the next address of a name is tried too (RFC 8305, section 5, with Go's value).
const HEAD_START: Duration = Duration::from_millis(300);

const MAX_SERVICES_FILE_BYTES: usize = 2 << 20;
/// For hosts without `/etc/services`, such as a minimal container.
const WELL_KNOWN_PORTS: &str = "ftp 21/tcp\nssh 22/tcp\nsmtp 25/tcp\ndomain 53/tcp\ndomain 53/udp\nhttp 80/tcp\n\
    pop3 110/tcp\nimap2 143/tcp\nhttps 443/tcp\nimaps 993/tcp\npop3s 995/tcp";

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
    UnknownZone(String),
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
            DialFailure::UnknownZone(host) => {
                write!(
                    f,
                    "dial {network}: address {host}: no such network interface"
                )
            }
            DialFailure::NotConnected { to, cause } => {
                write!(f, "dial {network} {to}: connect: {}", os_text(cause))
            }
        }
    }
}

impl std::error::Error for DialError {}

/// The system's own error, where it has reported one.
impl From<DialError> for io::Error {
    fn from(error: DialError) -> io::Error {
        match error.cause {
            DialFailure::NotConnected { cause, .. } => cause,
            _ => io::Error::new(io::ErrorKind::NotFound, error.cause_text()),
        }
    }
}

impl DialError {
    fn cause_text(&self) -> String {
        let text = self.to_string();
        text.split_once(": ")
            .map_or(&*text, |(_, cause)| cause)
            .to_owned()
    }
}

/// Splits `addr` into host and port. The host may be in brackets; otherwise the port follows the last colon.
pub fn split(addr: &str) -> Option<(&str, &str)> {
    let (host, port) = addr.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(host) => Some((host.strip_suffix(']')?, port)),
        None if host.contains(':') => without_zone(host)
            .parse::<Ipv6Addr>()
            .ok()
            .map(|_| (host, port)),
        None => Some((host, port)),
    }
}

/// `fe80::1` for `fe80::1%eth0`. A zone means nothing to another host, so no header or certificate has it.
pub fn without_zone(host: &str) -> &str {
    host.split_once('%').map_or(host, |(address, _)| address)
}

/// Connects to `addr`. The caller sets the timeout.
pub async fn tcp<R: Runtime>(addr: &str) -> Result<R::TcpStream, DialError> {
    let addrs = addresses::<R>("tcp", addr).await?;

    // Boxed, because the futures of its callers would be nested too deeply for the compiler.
    first_to_accept::<R>(addrs).boxed().await
}

/// Like [`tcp`], for a host and a port that are given apart.
pub async fn tcp_at<R: Runtime>(host: &str, port: u16) -> Result<R::TcpStream, DialError> {
    let addrs = resolve::<R>(host, port).await;
    let addrs = addrs.map_err(|cause| DialError {
        network: "tcp",
        cause,
    })?;
    first_to_accept::<R>(addrs).boxed().await
}

/// Resolves `addr` to at least one address.
pub async fn addresses<R: Runtime>(
    network: &'static str,
    addr: &str,
) -> Result<Vec<SocketAddr>, DialError> {
    if let Ok(addr) = addr.parse::<SocketAddr>()
        && addr.ip() != Ipv6Addr::UNSPECIFIED
    {
        return Ok(vec![addr]);
    }

    let failed = |cause| DialError { network, cause };
    let (host, port) =
        split(addr).ok_or_else(|| failed(DialFailure::MissingPort(addr.to_owned())))?;
    let number = port_number::<R>(network, port).await;
    let number = number.ok_or_else(|| failed(DialFailure::UnknownPort(port.to_owned())))?;

    resolve::<R>(host, number).await.map_err(failed)
}

async fn port_number<R: Runtime>(network: &str, port: &str) -> Option<u16> {
    if port
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'+')
    {
        return port.parse().ok();
    }

    let file = R::read_file(Path::new("/etc/services"), MAX_SERVICES_FILE_BYTES).await;
    let file = file.unwrap_or_default();
    let tables = [&*String::from_utf8_lossy(&file), WELL_KNOWN_PORTS];
    tables
        .iter()
        .find_map(|table| named_port(table, network, port))
}

/// Looks `name` up in a table whose lines are `name port/network alias... # comment`.
fn named_port(table: &str, network: &str, name: &str) -> Option<u16> {
    table.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let first_name = words.next()?;
        let (port, own_network) = words.next()?.split_once('/')?;

        let mut names = words.chain([first_name]);
        let is_wanted = own_network == network && names.any(|own| own.eq_ignore_ascii_case(name));
        port.parse().ok().filter(|_| is_wanted)
    })
}

async fn resolve<R: Runtime>(host: &str, port: u16) -> Result<Vec<SocketAddr>, DialFailure> {
    if host.is_empty() {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
    }

    // This machine, in either family.
    if host == "::" {
        return Ok(vec![
            (Ipv6Addr::UNSPECIFIED, port).into(),
            (Ipv4Addr::LOCALHOST, port).into(),
        ]);
    }

    if let Some((ip, zone)) = host.split_once('%')
        && let Ok(ip) = ip.parse()
    {
        let index = zone.parse().ok().or_else(|| R::interface_index(zone));
        let index = index.ok_or_else(|| DialFailure::UnknownZone(host.to_owned()))?;
        return Ok(vec![SocketAddrV6::new(ip, port, 0, index).into()]);
    }

    let found: Vec<IpAddr> = R::resolve(host).await.unwrap_or_default();
    if found.is_empty() {
        return Err(DialFailure::UnknownHost(host.to_owned()));
    }
    Ok(Vec::from_iter(
        found.into_iter().map(|ip| SocketAddr::new(ip, port)),
    ))
}

async fn one<R: Runtime>(to: SocketAddr) -> Result<R::TcpStream, DialError> {
    R::tcp_connect(to).await.map_err(|cause| DialError {
        network: "tcp",
        cause: DialFailure::NotConnected { to, cause },
    })
}

/// Starts on the next address when an attempt fails, or after [`HEAD_START`]. Earlier attempts go on, so one that
/// drops packets does not use up the timeout of the others. Returns the earliest error if all fail.
async fn first_to_accept<R: Runtime>(addrs: Vec<SocketAddr>) -> Result<R::TcpStream, DialError> {
    if let [only] = addrs[..] {
        return one::<R>(only).await;
    }

    let mut untried = alternating_families(addrs).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_error = None;

    loop {
        attempts.extend(untried.next().map(one::<R>));

        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => first_error = first_error.or(Some(error)),
                None => return Err(first_error.expect("a name has at least one address")),
            },
            () = sleep::<R>(HEAD_START), if untried.len() > 0 => {}
        }
    }
}

/// The resolver's order, with IPv4 and IPv6 taking turns (RFC 8305, section 4).
fn alternating_families(addrs: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0, 0];
    let mut ranked = Vec::from_iter(addrs.into_iter().map(|addr| {
        let count = &mut counts[usize::from(addr.is_ipv6())];
        *count += 1;
        (*count, addr)
    }));

    ranked.sort_by_key(|(rank, _)| *rank);
    Vec::from_iter(ranked.into_iter().map(|(_, addr)| addr))
}

#[cfg(test)]
mod tests {
    use super::{
        WELL_KNOWN_PORTS, addresses, alternating_families, first_to_accept, named_port, os_text,
        split,
    };
    use muster_runtime::{Runtime, timeout, tokio::Tokio};
    use std::io;
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::time::Duration;

    #[test]
    fn a_port_is_found_by_its_name_or_an_alias() {
        let table = "# http-alt 1/tcp\nhttp-alt 2/udp\nhttp-alt\t8080/tcp webcache # proxy\n";
        let port = |name| named_port(table, "tcp", name);
        assert_eq!(
            ["HTTP-alt", "webcache", "proxy"].map(port),
            [Some(8080), Some(8080), None]
        );
        assert_eq!(named_port(WELL_KNOWN_PORTS, "tcp", "pop3"), Some(110));
    }

    #[test]
    fn a_zone_names_an_interface() {
        let resolved = |addr: &str| {
            let found = Tokio::block_on(addresses::<Tokio>("tcp", addr));
            found
                .map(|found| found[0].to_string())
                .map_err(|error| error.to_string())
        };
        let loopback = if cfg!(target_os = "linux") {
            "lo"
        } else {
            "lo0"
        };

        assert_eq!(
            resolved(&format!("[fe80::1%{loopback}]:https")).as_deref(),
            Ok("[fe80::1%1]:443")
        );
        assert_eq!(
            resolved("[fe80::1%none7]:80").unwrap_err(),
            "dial tcp: address fe80::1%none7: no such network interface"
        );
    }

    #[test]
    fn families_take_turns() {
        let parsed = |all: [&str; 4]| all.map(|it| it.parse::<SocketAddr>().unwrap());
        assert_eq!(
            alternating_families(parsed(["[::1]:1", "[::2]:1", "[::3]:1", "10.0.0.1:1"]).into()),
            parsed(["[::1]:1", "10.0.0.1:1", "[::2]:1", "[::3]:1"])
        );
    }

    #[test]
    fn a_silent_address_does_not_hold_up_the_next() {
        let [silent, open] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addrs = [&silent, &open].map(|listener| listener.local_addr().unwrap());

        // With a full accept queue it drops further packets.
        rustix::net::listen(&silent, 0).unwrap();
        let _first = TcpStream::connect(addrs[0]).unwrap();
        let _second = TcpStream::connect_timeout(&addrs[0], Duration::from_millis(100));

        let reached = Tokio::block_on(async {
            let connecting = first_to_accept::<Tokio>(addrs.into());
            let stream = timeout::<Tokio, _>(Duration::from_secs(20), connecting).await;
            stream.unwrap().unwrap().peer_addr().unwrap()
        });
        assert_eq!(reached, addrs[1]);
    }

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
