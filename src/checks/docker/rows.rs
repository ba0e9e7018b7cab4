//! The engine's description of networks.

use serde::Deserialize;
use std::net::IpAddr;

/// A Docker network.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerNetwork {
    /// `bridge` is the default network.
    pub name: String,
    /// The network driver, such as `bridge`, `host` or `overlay`.
    #[serde(default)]
    pub driver: String,
    #[serde(default, rename = "IPAM")]
    addresses: AddressPlan,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct AddressPlan {
    #[serde(default, rename = "Config")]
    subnets: Option<Vec<NetworkGateway>>,
}

/// One subnet of a network.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct NetworkGateway {
    /// In CIDR notation, such as `172.17.0.0/16`.
    #[serde(default, rename = "Subnet")]
    pub subnet: String,
    /// The host's address in the subnet. Empty if the engine omits it.
    #[serde(default, rename = "Gateway")]
    pub gateway: String,
}

impl ContainerNetwork {
    /// The subnets, with the host's address in each.
    pub fn subnets(&self) -> &[NetworkGateway] {
        self.addresses.subnets.as_deref().unwrap_or_default()
    }

    /// The addresses at which containers reach the host. Empty unless this is a bridge network.
    pub fn gateways(&self) -> Vec<IpAddr> {
        let reported = self.subnets().iter().filter(|_| self.driver == "bridge");
        // Some engines append the prefix length.
        reported
            .filter_map(|subnet| subnet.gateway.split('/').next()?.parse().ok())
            .collect()
    }
}
