//! The default configuration of an agent in Muster's image. Files, variables and flags override it.
//!
//! It is passed in a variable: flags would win over the user's files, and a file needs a writable directory.

use crate::supervise::say;
use muster_config::{Config, Listen};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};

/// The environment variables that pass the image's defaults to the agent. No key names a second DNS port.
pub(super) const DEFAULTS: &str = "MUSTER_IMAGE_CONFIG";
pub(super) const SECOND_DNS_PORT: &str = "MUSTER_IMAGE_DNS_PORT";

/// Containers send their queries to the first. Consul's image serves the second.
pub(super) const DNS_PORTS: [u16; 2] = [53, 8600];

/// The default configuration, as JSON.
pub(super) struct ImageDefaults(Value);

impl ImageDefaults {
    /// DNS is off at first, which shows whether the user has chosen a port.
    pub(super) fn new(recursors: &[IpAddr]) -> ImageDefaults {
        ImageDefaults(json!({
            "ports": { "dns": -1 },
            "recursors": recursors,
            // Keep the drain short, so that `docker stop` is quick.
            "performance": { "leave_drain_time": "500ms" },
        }))
    }

    /// Sets a key, which is dotted if it is in a block.
    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        let place = key
            .split('.')
            .fold(&mut self.0, |block, name| &mut block[name]);
        *place = value.into();
    }

    pub(super) fn set_unless_set(&mut self, key: &str, value: impl Into<Value>) {
        if self.0.get(key).is_none() {
            self.set(key, value);
        }
    }

    pub(super) fn set_dns_port(&mut self, port: u16) {
        self.set("ports.dns", port);
    }

    pub(super) fn text(&self) -> String {
        self.0.to_string()
    }
}

/// Those of [`DNS_PORTS`] that this user can bind. On the host's network, port 53 often belongs to a local resolver.
pub(super) fn free_dns_ports(listen: &Listen) -> (u16, Option<u16>) {
    let others = listen
        .http
        .iter()
        .chain(&listen.https)
        .chain(&listen.rpc)
        .chain(&listen.serf_wan)
        .chain([&listen.serf_lan]);
    let taken: Vec<u16> = others.map(SocketAddr::port).collect();
    let is_free = |port: &u16| {
        let mut addresses = listen
            .dns
            .iter()
            .map(|address| SocketAddr::new(address.ip(), *port));
        let failed = addresses.find_map(|address| Tokio::block_on(try_bind(address)).err());
        if let Some(error) = &failed {
            say(format!(
                "==> DNS is not served at port {port}: {error}. -dns-port chooses one port"
            ));
        }
        failed.is_none() && !taken.contains(port)
    };
    let mut free = DNS_PORTS.into_iter().filter(is_free);
    // Without any, the agent fails with its own message.
    (free.next().unwrap_or(DNS_PORTS[1]), free.next())
}

async fn try_bind(address: SocketAddr) -> std::io::Result<()> {
    Tokio::udp_bind(address).await?;
    Tokio::tcp_listen(address).await.map(drop)
}

/// Adds the second DNS port, if the image's entrypoint has named one.
pub(crate) fn with_second_dns_port(mut config: Config) -> Config {
    let port = std::env::var(SECOND_DNS_PORT)
        .ok()
        .and_then(|port| port.parse().ok());
    if let Some(port) = port.filter(|port| {
        config
            .listen
            .dns
            .iter()
            .all(|address| address.port() != *port)
    }) {
        let second: Vec<SocketAddr> = config
            .listen
            .dns
            .iter()
            .map(|address| SocketAddr::new(address.ip(), port))
            .collect();
        config.listen.dns.extend(second);
    }
    config
}

#[cfg(test)]
mod tests {
    use super::ImageDefaults;
    use muster_config::{ConfigSource, DefaultsProfile, Host, SourceFormat, Sources, load};

    #[test]
    fn an_agent_takes_them() {
        let mut defaults = ImageDefaults::new(&["10.0.0.2".parse().unwrap()]);
        defaults.set("client_addr", "0.0.0.0");
        defaults.set_unless_set("client_addr", "127.0.0.1");
        let config = |defaults: &ImageDefaults| {
            let files = vec![ConfigSource {
                name: "image".to_owned(),
                format: SourceFormat::Json,
                text: defaults.text(),
            }];
            let host = Host {
                name: "box".to_owned(),
                ..Host::default()
            };
            load(
                &Sources {
                    profile: DefaultsProfile::Dev,
                    files,
                    ..Sources::default()
                },
                &host,
            )
            .unwrap()
        };
        assert_eq!(config(&defaults).listen.dns, []);
        defaults.set_dns_port(53);
        let config = config(&defaults);
        let actual = [
            &config.listen.http,
            &config.listen.dns,
            &config.dns.recursors,
        ]
        .map(|list| format!("{list:?}"));
        assert_eq!(actual, ["[0.0.0.0:8500]", "[0.0.0.0:53]", "[10.0.0.2:53]"]);
        assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    }
}
