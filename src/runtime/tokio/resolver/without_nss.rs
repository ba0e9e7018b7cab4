//! What glibc does for `hosts: files dns`, with hickory's resolver.

use hickory_resolver::config::{
    LookupIpStrategy, ResolveHosts, ResolverConfig, ResolverOpts, ServerOrderingStrategy,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, Resolver};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

const HOSTS: &str = "/etc/hosts";
const RESOLV_CONF: &str = "/etc/resolv.conf";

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
        query(config, options, name)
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
    match std::fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{path}: {error}"))),
    }
}

/// hickory would first send the name with each search domain to the DNS servers.
fn in_hosts(text: &str, name: &Name) -> io::Result<Vec<IpAddr>> {
    let mut hosts = Hosts::default();
    hosts.read_hosts_conf(text.as_bytes())?;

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
    let (config, mut options) = parse_resolv_conf(resolv_conf)
        .or_else(|_| parse_resolv_conf(format!("{resolv_conf}\nnameserver 127.0.0.1")))
        .map_err(|error| io::Error::other(format!("{RESOLV_CONF}: {error}")))?;

    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    options.use_hosts_file = ResolveHosts::Never;
    // The servers are tried in order: the first may know names that the others deny.
    options.num_concurrent_reqs = 1;
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    // glibc counts all attempts, and hickory those after the first.
    options.attempts = options.attempts.saturating_sub(1);

    // hickory would try the host's own domain even before an explicit search list.
    let (domain, search, servers) = config.into_parts();
    let domain = domain.filter(|_| search.is_empty());
    Ok((ResolverConfig::from_parts(domain, search, servers), options))
}

fn query(config: ResolverConfig, options: ResolverOpts, name: Name) -> io::Result<Vec<IpAddr>> {
    let lookup = async {
        let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        let resolver = builder.with_options(options).build()?;
        resolver.lookup_ip(name).await
    };

    let mut builder = tokio::runtime::Builder::new_current_thread();
    match builder.enable_all().build()?.block_on(lookup) {
        Ok(found) => Ok(found.iter().collect()),
        Err(error) if error.is_no_records_found() => Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("no such host in {HOSTS} or in DNS"),
        )),
        Err(error) => Err(io::Error::other(format!(
            "DNS lookup failed: {error}; check the servers in {RESOLV_CONF}"
        ))),
    }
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
    use super::{IpAddr, Name, RecordType, ResolverConfig, UdpSocket, in_hosts, query, settings};
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::{RData, Record};
    use std::io;

    fn name(text: &str) -> Name {
        Name::from_str_relaxed(text).unwrap()
    }

    /// Looks `host` up at a DNS server with one address for each of `zone`: 127.0.0.1, 127.0.0.2 and so on.
    fn look_up(resolv_conf: &str, zone: &[&str], host: &str) -> io::Result<Vec<IpAddr>> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let addr = socket.local_addr().unwrap();

        let (config, options) = settings(resolv_conf).unwrap();
        let (domain, search, mut servers) = config.into_parts();
        assert_eq!(Vec::from_iter(servers.iter().map(|it| it.ip)), [addr.ip()]);
        for connection in &mut servers[0].connections {
            connection.port = addr.port();
        }

        std::thread::scope(|scope| {
            scope.spawn(|| serve(&socket, zone));
            let config = ResolverConfig::from_parts(domain, search, servers);
            let found = query(config, options, name(host));
            socket.send_to(&[], addr).unwrap();
            found
        })
    }

    /// Answers until an empty datagram arrives.
    fn serve(socket: &UdpSocket, zone: &[&str]) {
        let mut bytes = [0; 512];
        while let Ok((length @ 1.., from)) = socket.recv_from(&mut bytes) {
            let mut message = Message::from_vec(&bytes[..length]).unwrap().into_response();
            let asked = message.queries[0].clone();

            match zone.iter().position(|it| name(it) == *asked.name()) {
                None => message.metadata.response_code = ResponseCode::NXDomain,
                Some(at) if asked.query_type() == RecordType::A => {
                    let data = RData::from(IpAddr::from([127, 0, 0, at as u8 + 1]));
                    message.add_answer(Record::from_rdata(asked.name().clone(), 0, data));
                }
                Some(_) => {}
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
    fn search_domains_are_tried_in_order_for_a_name_with_few_dots() {
        let conf =
            "domain own.example\nsearch a.svc.cluster.local svc.cluster.local\noptions ndots:2";
        let zone = [
            "db.b.svc.cluster.local.",
            "db.b.",
            "web_1.a.svc.cluster.local.",
            "web_1.svc.cluster.local.",
            "web_1.own.example.",
        ];
        let last_byte = |host| match look_up(conf, &zone, host).unwrap()[..] {
            [IpAddr::V4(ip)] => ip.octets()[3],
            ref other => panic!("{other:?}"),
        };

        assert_eq!(["db.b", "db.b.", "web_1"].map(last_byte), [1, 2, 3]);
    }

    #[test]
    fn an_unknown_name_is_not_found() {
        let error = look_up("", &[], "nobody.example").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound, "{error}");
    }
}
