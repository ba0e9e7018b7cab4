//! DNS for containers: the agent also listens on the gateway addresses of Docker's bridge networks.

use super::{Dns, DnsSockets};
use muster_checks::docker::{ContainerNetwork, DockerClient, DockerError};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often the networks are listed, because they come and go.
const LOOK: Duration = Duration::from_secs(10);

/// resolv.conf(5) cannot name another port.
const PORT: u16 = 53;

/// Where to listen for containers.
#[derive(Debug, Clone)]
pub struct ContainerDns {
    /// The Docker socket.
    pub engine: PathBuf,
    /// Addresses on which DNS already listens.
    pub elsewhere: Vec<SocketAddr>,
}

/// The tasks that serve one address. They are aborted on drop.
struct BridgeListener<R: Runtime>(Vec<R::JoinHandle<()>>);

impl<R: Runtime> Drop for BridgeListener<R> {
    fn drop(&mut self) {
        self.0.iter().for_each(R::abort);
    }
}

/// The listener of each address, or why binding failed.
type Bridges<R> = BTreeMap<IpAddr, Result<BridgeListener<R>, String>>;

impl<R: Runtime> Dns<R> {
    /// Serves DNS on all of the engine's bridges until it is dropped.
    pub(super) async fn serve_containers(self, containers: ContainerDns) {
        let (mut bridges, mut message) = (Bridges::<R>::new(), None);
        loop {
            match gateways::<R>(&containers.engine).await {
                Ok(found) => {
                    message = None;
                    self.listen_at(&mut bridges, wanted(found, &containers.elsewhere))
                        .await;
                }
                // The networks outlive the engine, so the current listeners stay.
                Err(error) => {
                    let why = error.to_string();
                    if message.as_ref() != Some(&why) {
                        let socket = containers.engine.display();
                        tracing::warn!(%socket, %why, advice = error.advice(), "dns: cannot list Docker networks; retrying");
                    }
                    message = Some(why);
                }
            }
            sleep::<R>(LOOK).await;
        }
    }

    /// Binds new addresses and closes those that are gone.
    async fn listen_at(&self, bridges: &mut Bridges<R>, wanted: Vec<IpAddr>) {
        bridges.retain(|ip, _| wanted.contains(ip));
        for ip in wanted {
            let before = match bridges.remove(&ip) {
                Some(Ok(listener)) => {
                    bridges.insert(ip, Ok(listener));
                    continue;
                }
                Some(Err(why)) => Some(why),
                None => None,
            };
            let opened = DnsSockets::<R>::bind(SocketAddr::new(ip, PORT))
                .await
                .map_err(|error| error.to_string());
            match &opened {
                Ok(_) => tracing::info!(address = %ip, "dns: listening for containers"),
                Err(why) if before.as_ref() != Some(why) => {
                    tracing::warn!(address = %ip, %why, "dns: cannot listen for containers; retrying");
                }
                Err(_) => {}
            }
            bridges.insert(
                ip,
                opened.map(|sockets| BridgeListener(self.serve(sockets, 0))),
            );
        }
    }
}

/// The host's addresses in the engine's bridges.
async fn gateways<R: Runtime>(engine: &Path) -> Result<Vec<IpAddr>, DockerError> {
    let networks = DockerClient::<R>::connect(engine).await?.networks().await?;
    Ok(networks.iter().flat_map(gateways_of).collect())
}

/// The host's addresses in a network. The engine omits a gateway that it chose itself, which is the subnet's first
/// address.
fn gateways_of(network: &ContainerNetwork) -> Vec<IpAddr> {
    let reported = network.gateways();
    if !reported.is_empty() || network.driver != "bridge" {
        return reported;
    }
    network
        .subnets()
        .iter()
        .filter_map(|subnet| first_address(&subnet.subnet))
        .collect()
}

/// 10.1.2.1 for `10.1.2.0/24`.
fn first_address(subnet: &str) -> Option<IpAddr> {
    let (ip, length) = subnet.split_once('/')?;
    let length: u32 = length.parse().ok()?;
    match ip.parse().ok()? {
        IpAddr::V4(ip) => {
            let rest = u32::MAX.checked_shr(length).filter(|rest| *rest > 0)?;
            Some(IpAddr::V4(((u32::from(ip) & !rest) + 1).into()))
        }
        IpAddr::V6(ip) => {
            let rest = u128::MAX.checked_shr(length).filter(|rest| *rest > 0)?;
            Some(IpAddr::V6(((u128::from(ip) & !rest) + 1).into()))
        }
    }
}

/// The addresses in `found` on which DNS does not listen yet.
fn wanted(mut found: Vec<IpAddr>, elsewhere: &[SocketAddr]) -> Vec<IpAddr> {
    let covers = |listen: &SocketAddr, ip: IpAddr| {
        let is_everywhere = listen.ip().is_unspecified() && listen.is_ipv4() == ip.is_ipv4();
        listen.port() == PORT && (is_everywhere || listen.ip() == ip)
    };
    found.retain(|ip| !elsewhere.iter().any(|listen| covers(listen, *ip)));
    found.sort_unstable();
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::{first_address, gateways_of, wanted};
    use serde_json::{from_value, json};

    #[test]
    fn the_hosts_address_is_told_or_the_first() {
        let of = |driver: &str, subnets: serde_json::Value| {
            let network = json!({ "Name": "own", "Driver": driver, "IPAM": { "Config": subnets } });
            gateways_of(&from_value(network).unwrap())
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            of(
                "bridge",
                json!([{ "Subnet": "172.18.0.0/16", "Gateway": "172.18.0.9" }])
            ),
            ["172.18.0.9"]
        );
        assert_eq!(
            of(
                "bridge",
                json!([{ "Subnet": "10.79.9.0/24" }, { "Subnet": "fd00:9::/64" }])
            ),
            ["10.79.9.1", "fd00:9::1"]
        );
        assert!(
            of("overlay", json!([{ "Subnet": "10.0.0.0/24" }])).is_empty()
                && of("bridge", json!(null)).is_empty()
        );
        assert_eq!(
            first_address("10.1.2.130/25")
                .map(|ip| ip.to_string())
                .as_deref(),
            Some("10.1.2.129")
        );
        for text in [
            "",
            "10.0.0.0",
            "10.0.0.1/32",
            "10.0.0.0/x",
            "x/8",
            "fd00::1/128",
        ] {
            assert_eq!(first_address(text), None, "{text}");
        }
    }

    #[test]
    fn an_address_is_listened_at_once() {
        let left = |found: &[&str], elsewhere: &[&str]| {
            let elsewhere: Vec<_> = elsewhere.iter().map(|text| text.parse().unwrap()).collect();
            let left = wanted(
                found.iter().map(|text| text.parse().unwrap()).collect(),
                &elsewhere,
            );
            left.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let bridges = ["172.18.0.1", "172.17.0.1", "172.18.0.1", "fd00::1"];
        assert_eq!(
            left(&bridges, &["127.0.0.1:8600", "0.0.0.0:8600"]),
            ["172.17.0.1", "172.18.0.1", "fd00::1"]
        );
        assert_eq!(
            left(&bridges, &["172.17.0.1:53"]),
            ["172.18.0.1", "fd00::1"]
        );
        assert_eq!(left(&bridges, &["0.0.0.0:53"]), ["fd00::1"]);
    }
}
