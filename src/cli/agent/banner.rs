//! The banner that `agent` prints once it is serving.

use super::super::version::VERSION;
use muster_config::Config;
use muster_model::NodeId;
use std::net::SocketAddr;

/// The agent's identity and addresses.
pub(crate) fn banner(config: &Config, id: NodeId) -> String {
    let addresses = |list: &[SocketAddr]| {
        let ips: std::collections::BTreeSet<_> =
            list.iter().map(|addr| addr.ip().to_string()).collect();
        let sockets = config
            .listen
            .http_sockets
            .iter()
            .map(|path| format!("unix://{}", path.display()));
        ips.into_iter().chain(sockets).collect::<Vec<_>>().join(" ")
    };
    let port = |list: &[SocketAddr]| {
        list.first()
            .map_or("-1".to_owned(), |addr| addr.port().to_string())
    };
    let wan = config
        .listen
        .serf_wan
        .map_or("-1".to_owned(), |addr| addr.port().to_string());
    let https = config
        .listen
        .https
        .first()
        .map(|addr| format!("HTTPS: {}, ", addr.port()))
        .unwrap_or_default();
    let clients = [&config.listen.http[..], &config.listen.https].concat();
    let rows = [
        ("Version", format!("'{VERSION}'")),
        ("Node ID", format!("'{id}'")),
        ("Node name", format!("'{}'", config.node_name)),
        (
            "Datacenter",
            format!(
                "'{}' (Segment: '{}')",
                config.datacenter,
                if config.server { "<all>" } else { "" }
            ),
        ),
        (
            "Server",
            format!(
                "{} (Bootstrap: {})",
                config.server,
                config.bootstrap_expect == 1
            ),
        ),
        (
            "Client Addr",
            format!(
                "[{}] (HTTP: {}, {https}DNS: {})",
                addresses(&clients),
                port(&config.listen.http),
                port(&config.listen.dns)
            ),
        ),
        (
            "Cluster Addr",
            format!(
                "{} (LAN: {}, WAN: {wan})",
                config.advertise_addr,
                config.listen.serf_lan.port()
            ),
        ),
        ("Encrypt", encrypted(config)),
    ];
    let mut text = "==> Muster agent running!\n".to_owned();
    text.extend(rows.map(|(name, value)| format!("{name:>16}: {value}\n")));
    if config.dev {
        text.push_str("\n==> Development mode: nothing is kept. All keys and services are lost when the agent stops.\n");
    }
    text.push_str("\n==> Log data will now stream in as it occurs:\n\n");
    text
}

/// The encryption status, in the format of Consul's banner.
fn encrypted(config: &Config) -> String {
    let (gossip, tls) = (config.encryption.key.is_some(), &config.tls);
    format!(
        "Gossip: {gossip}, TLS-Outgoing: {}, TLS-Incoming: {}",
        tls.verify_outgoing, tls.rpc.verify_incoming
    )
}

#[cfg(test)]
mod tests {
    use super::banner;
    use muster_config::{DefaultsProfile, Host, Sources, load};
    use muster_model::NodeId;

    #[test]
    fn the_banner_says_who_serves_where() {
        let host = Host {
            name: "box".to_owned(),
            ..Host::default()
        };
        let config = load(
            &Sources {
                profile: DefaultsProfile::Dev,
                ..Sources::default()
            },
            &host,
        )
        .unwrap();
        let text = banner(&config, NodeId::from_u128(7));
        for line in [
            "==> Muster agent running!",
            "         Node ID: '00000000-0000-0000-0000-000000000007'",
            "       Node name: 'box'",
            "          Server: true (Bootstrap: true)",
            "     Client Addr: [127.0.0.1] (HTTP: 8500, DNS: 8600)",
            "    Cluster Addr: 127.0.0.1 (LAN: 8301, WAN: 8302)",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
