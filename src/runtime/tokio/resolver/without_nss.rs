//! What glibc does for `hosts: files dns`, with hickory's resolver.
//!
//! hickory gets one name and one server at a time. By itself it would not ask the next server after a refusal or a
//! timeout, and would search the host's own domain before an explicit search list.

use hickory_resolver::config::{LookupIpStrategy, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, Resolver};
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

const HOSTS: &str = "/etc/hosts";
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Block lists make a hosts file of several MiB.
const MAX_FILE_BYTES: u64 = 32 << 20;

/// Reads both files for each lookup and caches nothing, so that a change takes effect at once.
pub(super) fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }

    let name = Name::from_str_relaxed(host)
        .ok()
        .filter(|name| name.num_labels() > 0)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "not a valid host name"))?;

    let mut found = on_quiet_thread(|| {
        let listed = in_hosts(&read(HOSTS)?, &name)?;
        if !listed.is_empty() {
            return Ok(listed);
        }

        let (config, options) = settings(&read(RESOLV_CONF)?)?;
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder
            .enable_all()
            .build()?
            .block_on(search(&config, &options, &name))
    })?;

    found.sort_by_cached_key(|ip| (!has_route(*ip), ip.is_ipv6()));
    Ok(found)
}

/// The caller's thread may already run a runtime. And hickory would warn of each line that it skips, at each lookup.
fn on_quiet_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let quietly = || tracing::dispatcher::with_default(&tracing::Dispatch::none(), work);

    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, quietly)?;
        let panicked = |_| Err(io::Error::other("the resolver panicked"));
        thread.join().unwrap_or_else(panicked)
    })
}

/// A missing file counts as empty.
fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    let length =
        File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));

    match length {
        Ok(length) if length as u64 > MAX_FILE_BYTES => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!(
                "{path} is larger than {} MiB; shorten it, or use an IP address",
                MAX_FILE_BYTES >> 20
            ),
        )),
        Ok(_) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{path}: {error}"))),
    }
}

fn in_hosts(text: &str, name: &Name) -> io::Result<Vec<IpAddr>> {
    // hickory builds records for every line, which takes too long for a block list.
    let wanted = name.to_ascii().to_ascii_lowercase();
    let text = text.to_ascii_lowercase();
    let lines = text
        .lines()
        .filter(|line| line.contains(wanted.trim_end_matches('.')));

    let mut hosts = Hosts::default();
    hosts.read_hosts_conf(Vec::from_iter(lines).join("\n").as_bytes())?;

    let mut found = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        if let Some(lookup) = hosts.lookup_static_host(&Query::query(name.clone(), kind)) {
            found.extend(lookup.answers().iter().filter_map(|it| it.data.ip_addr()));
        }
    }
    Ok(found)
}

fn settings(resolv_conf: &str) -> io::Result<(ResolverConfig, ResolverOpts)> {
    // Without a server, the default is the local one (resolv.conf(5)).
    parse_resolv_conf(resolv_conf)
        .or_else(|_| parse_resolv_conf(format!("{resolv_conf}\nnameserver 127.0.0.1")))
        .map_err(|error| io::Error::other(format!("{RESOLV_CONF}: {error}")))
}

/// The absolute names that `name` may stand for, in the order in which they are tried.
fn candidates(config: &ResolverConfig, ndots: usize, name: &Name) -> Vec<Name> {
    let domains = match config.search() {
        _ if name.is_fqdn() => Vec::new(),
        [] => Vec::from_iter(config.domain()),
        listed => Vec::from_iter(listed),
    };

    let below = |domain| name.clone().append_domain(domain).ok();
    let mut names = Vec::from_iter(domains.into_iter().filter_map(below));

    let mut itself = name.clone();
    itself.set_fqdn(true);
    let has_enough_dots = usize::from(name.num_labels()) > ndots;
    names.insert(if has_enough_dots { 0 } else { names.len() }, itself);
    names
}

async fn search(
    config: &ResolverConfig,
    options: &ResolverOpts,
    name: &Name,
) -> io::Result<Vec<IpAddr>> {
    let mut failure = None;
    for name in candidates(config, options.ndots, name) {
        match query(config, options, &name).await {
            Ok(found) => return Ok(found),
            Err(error) if error.is_no_records_found() => {}
            // A refusal concerns one name. Silence would be the same for all.
            Err(error @ NetError::Dns(_)) => failure = Some(error),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }

    Err(match failure {
        None => io::Error::new(
            io::ErrorKind::NotFound,
            format!("no such host in {HOSTS} or in DNS"),
        ),
        Some(error) => io::Error::other(format!(
            "DNS lookup failed: {error}; check the servers in {RESOLV_CONF}"
        )),
    })
}

/// Asks the servers in order, until one knows whether the name exists.
async fn query(
    config: &ResolverConfig,
    options: &ResolverOpts,
    name: &Name,
) -> Result<Vec<IpAddr>, NetError> {
    let mut once = options.clone();
    once.attempts = 0;
    once.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    once.use_hosts_file = ResolveHosts::Never;

    let mut failure = NetError::NoConnections;
    for server in (0..options.attempts.max(1)).flat_map(|_| config.name_servers()) {
        let alone = ResolverConfig::from_parts(None, Vec::new(), vec![server.clone()]);
        let builder = Resolver::builder_with_config(alone, TokioRuntimeProvider::default());
        let resolver = builder.with_options(once.clone()).build()?;

        match resolver.lookup_ip(name.clone()).await {
            Ok(found) => return Ok(found.iter().collect()),
            Err(error) if error.is_no_records_found() => return Err(error),
            // A server's response says more than another's silence.
            Err(_) if matches!(failure, NetError::Dns(_)) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// The first rule by which `getaddrinfo` sorts (RFC 6724). Connecting a UDP socket sends nothing.
fn has_route(ip: IpAddr) -> bool {
    let any = match ip {
        IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    UdpSocket::bind((any, 0)).is_ok_and(|socket| socket.connect((ip, 53)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::{IpAddr, Name, RecordType, ResolverConfig, UdpSocket, in_hosts, search, settings};
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::{RData, Record};
    use std::io;

    fn name(text: &str) -> Name {
        Name::from_str_relaxed(text).unwrap()
    }

    #[derive(Clone, Copy)]
    enum MockServer<'a> {
        Silent,
        Refusing,
        /// Its names have the addresses 127.0.0.1, 127.0.0.2 and so on.
        Zone(&'a [&'a str]),
    }

    fn look_up(resolv_conf: &str, mocks: &[MockServer<'_>], host: &str) -> io::Result<Vec<IpAddr>> {
        let (config, options) = settings(resolv_conf).unwrap();
        let (domain, domains, defaults) = config.into_parts();
        assert_eq!(defaults[0].ip, IpAddr::from([127, 0, 0, 1]));

        let sockets = Vec::from_iter(
            mocks
                .iter()
                .map(|_| UdpSocket::bind("127.0.0.1:0").unwrap()),
        );
        let servers = sockets.iter().map(|socket| {
            let mut server = defaults[0].clone();
            for connection in &mut server.connections {
                connection.port = socket.local_addr().unwrap().port();
            }
            server
        });
        let config = ResolverConfig::from_parts(domain, domains, servers.collect());

        std::thread::scope(|scope| {
            for (socket, mock) in sockets.iter().zip(mocks) {
                scope.spawn(move || serve(socket, *mock));
            }

            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_all().build().unwrap();
            let found = runtime.block_on(search(&config, &options, &name(host)));

            for socket in &sockets {
                socket.send_to(&[], socket.local_addr().unwrap()).unwrap();
            }
            found
        })
    }

    /// Serves until an empty datagram arrives.
    fn serve(socket: &UdpSocket, mock: MockServer<'_>) {
        let mut bytes = [0; 512];
        while let Ok((length @ 1.., from)) = socket.recv_from(&mut bytes) {
            let mut message = Message::from_vec(&bytes[..length]).unwrap().into_response();
            let asked = message.queries[0].clone();

            match mock {
                MockServer::Silent => continue,
                MockServer::Refusing => message.metadata.response_code = ResponseCode::Refused,
                MockServer::Zone(zone) => {
                    match zone.iter().position(|it| name(it) == *asked.name()) {
                        None => message.metadata.response_code = ResponseCode::NXDomain,
                        Some(at) if asked.query_type() == RecordType::A => {
                            let data = RData::from(IpAddr::from([127, 0, 0, at as u8 + 1]));
                            message.add_answer(Record::from_rdata(asked.name().clone(), 0, data));
                        }
                        Some(_) => {}
                    }
                }
            }
            socket.send_to(&message.to_vec().unwrap(), from).unwrap();
        }
    }

    #[test]
    fn the_hosts_file_has_aliases_and_both_families() {
        let hosts = "# comment\n10.0.0.1 s1.example S_1\n::1 s_1\n10.0.0.2 s2\n";
        let found = |host| in_hosts(hosts, &name(host)).unwrap();

        let both = ["10.0.0.1", "::1"].map(|ip| ip.parse::<IpAddr>().unwrap());
        assert_eq!(found("s_1"), both);
        assert_eq!(found("S1.example"), both[..1]);
        assert!(found("s3").is_empty());
    }

    #[test]
    fn a_file_without_an_end_is_an_error() {
        let error = super::read("/dev/zero").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("/dev/zero is larger than 32 MiB"),
            "{error}"
        );
    }

    #[test]
    fn search_domains_are_tried_in_order_for_a_name_with_few_dots() {
        let conf =
            "domain own.example\nsearch a.svc.cluster.local svc.cluster.local\noptions ndots:2";
        let zone = [
            "db.b.svc.cluster.local.",
            "db.b.",
            "web_1.a.svc.cluster.local.",
            "web_1.svc.cluster.local.",
            "web_1.own.example.",
            "a.b.c.",
            "a.b.c.svc.cluster.local.",
        ];
        let last_byte = |host| match look_up(conf, &[MockServer::Zone(&zone)], host).unwrap()[..] {
            [IpAddr::V4(ip)] => ip.octets()[3],
            ref other => panic!("{other:?}"),
        };

        assert_eq!(
            ["db.b", "db.b.", "web_1", "a.b.c"].map(last_byte),
            [1, 2, 3, 6]
        );
    }

    #[test]
    fn the_next_server_is_asked_after_silence_or_a_refusal() {
        let mocks = [
            MockServer::Silent,
            MockServer::Refusing,
            MockServer::Zone(&["s1.example."]),
        ];
        let found = look_up("options timeout:2", &mocks, "s1.example");
        assert_eq!(found.unwrap(), [IpAddr::from([127, 0, 0, 1])]);
    }

    #[test]
    fn a_name_is_not_found_only_if_a_server_says_so() {
        let kind = |mocks: &[MockServer<'_>]| look_up("", mocks, "s1.example").unwrap_err().kind();

        let (denying, knowing) = (MockServer::Zone(&[]), MockServer::Zone(&["s1.example."]));
        assert_eq!(kind(&[denying, knowing]), io::ErrorKind::NotFound);
        assert_eq!(kind(&[MockServer::Refusing]), io::ErrorKind::Other);
    }
}
