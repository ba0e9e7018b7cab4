//! The banner that `agent` prints once it is serving.

use super::super::version::VERSION;
use muster_config::Config;
use muster_model::NodeId;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// What an unoptimised build says about itself, so that nobody benchmarks or deploys it by mistake.
pub(crate) const BUILD_NOTICE: Option<&str> = if cfg!(debug_assertions) {
    Some("Development build: it is not optimised. For the fast one, use: cargo run --release")
} else {
    None
};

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
    if let Some(url) = web_ui_url(config) {
        text.push_str(&format!("{:>16}: {url}\n", "Web UI"));
    }

    if let Some(notice) = BUILD_NOTICE {
        text.push_str(&format!("\n==> {notice}\n"));
    }
    if config.dev {
        text.push_str("\n==> Development mode: nothing is kept. All keys and services are lost when the agent stops.\n");
    }
    text.push_str("\n==> Log data will now stream in as it occurs:\n\n");
    text
}

/// Where a browser on this host finds the web UI. `None` if it is off, or has no TCP port.
fn web_ui_url(config: &Config) -> Option<String> {
    let path = &config.http.ui.as_ref()?.content_path;
    let (scheme, mut address) = match config.listen.http.first() {
        Some(address) => ("http", *address),
        None => ("https", *config.listen.https.first()?),
    };

    // Browsers refuse a wildcard address.
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    Some(format!("{scheme}://{address}{path}"))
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
    use super::{banner, web_ui_url};
    use muster_config::{Config, DefaultsProfile, Host, Sources, load};
    use muster_model::NodeId;

    fn dev_config() -> Config {
        let host = Host {
            name: "box".to_owned(),
            ..Host::default()
        };
        load(
            &Sources {
                profile: DefaultsProfile::Dev,
                ..Sources::default()
            },
            &host,
        )
        .unwrap()
    }

    #[test]
    fn the_address_of_the_web_ui_is_one_that_a_browser_opens() {
        let mut config = dev_config();
        config.listen.http = vec!["0.0.0.0:80".parse().unwrap()];
        config.listen.https = vec!["[::]:8501".parse().unwrap()];
        assert_eq!(web_ui_url(&config).unwrap(), "http://127.0.0.1:80/ui/");

        config.listen.http.clear();
        config.http.ui.as_mut().unwrap().content_path = "/muster/".to_owned();
        assert_eq!(web_ui_url(&config).unwrap(), "https://[::1]:8501/muster/");

        config.listen.https.clear();
        assert_eq!(web_ui_url(&config), None);

        let mut without_ui = dev_config();
        without_ui.http.ui = None;
        assert_eq!(web_ui_url(&without_ui), None);
    }

    #[test]
    fn the_banner_says_who_serves_where() {
        let text = banner(&dev_config(), NodeId::from_u128(7));
        for line in [
            "==> Muster agent running!",
            "         Node ID: '00000000-0000-0000-0000-000000000007'",
            "       Node name: 'box'",
            "          Server: true (Bootstrap: true)",
            "     Client Addr: [127.0.0.1] (HTTP: 8500, DNS: 8600)",
            "    Cluster Addr: 127.0.0.1 (LAN: 8301, WAN: 8302)",
            "          Web UI: http://127.0.0.1:8500/ui/",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
