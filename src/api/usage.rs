//! The counts of `/v1/operator/usage`.

use muster_state::State;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const NATIVE: &str = "connect-native";
const MESH_KINDS: [&str; 6] = [
    "api-gateway",
    NATIVE,
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

/// The size of one datacenter's catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CatalogUsage {
    /// Distinct service names.
    pub services: u64,
    /// All instances.
    pub service_instances: u64,
    /// The instances of each service mesh kind.
    pub connect_service_instances: BTreeMap<String, u64>,
    /// The instances that are neither servers nor proxies or gateways.
    pub billable_service_instances: u64,
    /// All nodes.
    pub nodes: u64,
}

impl CatalogUsage {
    /// Counts the catalog of `state`.
    pub fn of(state: &State) -> CatalogUsage {
        let connect_service_instances = MESH_KINDS.map(|kind| (kind.to_owned(), 0)).into();
        let mut usage = CatalogUsage {
            connect_service_instances,
            nodes: state.nodes().len() as u64,
            ..CatalogUsage::default()
        };
        let mut names = BTreeSet::new();
        for service in state.services().iter() {
            let (kind, is_native) = service
                .mesh()
                .map_or(("", false), |mesh| (&mesh.kind, mesh.native));
            usage.services += u64::from(names.insert(service.folded_name()));
            usage.service_instances += 1;
            usage.billable_service_instances +=
                u64::from(kind.is_empty() && &**service.name() != "consul");
            if let Some(count) =
                usage
                    .connect_service_instances
                    .get_mut(if is_native { NATIVE } else { kind })
            {
                *count += 1;
            }
        }
        usage
    }
}

/// The response body.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageReport {
    /// By datacenter.
    pub usage: BTreeMap<String, CatalogUsage>,
}
