//! What is registered about an instance of a service, on an agent or in the catalog.

use super::{CatalogFields, WithCatalogFields};
use crate::heap_size_by_fields;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// An instance of a service. Its id is unique on its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSpec {
    /// Unique on the node. Default: the name.
    pub id: String,
    /// The service name.
    pub name: String,
    /// Labels, in the order given, repeats kept.
    pub tags: Vec<String>,
    /// Empty means the node's address.
    pub address: String,
    /// Its port. Consul accepts any number, so it may be outside 0..=65535.
    pub port: i64,
    /// A Unix socket instead of address and port; empty if there is none.
    pub socket_path: String,
    /// Additional addresses by tag, such as `lan` and `wan`.
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// The user's metadata.
    pub meta: BTreeMap<String, String>,
    /// Its weights in DNS responses.
    pub weights: Weights,
    /// Whether the agent or the catalog owns its tags.
    pub tag_authority: TagAuthority,
    /// Service mesh fields, stored and returned but without effect.
    pub mesh: Option<Box<Mesh>>,
    /// `Locality`, `Ports` and other optional fields.
    pub optional: CatalogFields,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ServiceSpec")]
struct ServiceSpecLayout {
    id: String,
    name: String,
    tags: Vec<String>,
    address: String,
    port: i64,
    socket_path: String,
    tagged_addresses: BTreeMap<String, ServiceAddress>,
    meta: BTreeMap<String, String>,
    weights: Weights,
    tag_authority: TagAuthority,
    mesh: Option<Box<Mesh>>,
    #[serde(default)]
    optional: CatalogFields,
}

impl WithCatalogFields for ServiceSpec {
    fn parts(&self) -> (&BTreeMap<String, String>, &CatalogFields) {
        (&self.meta, &self.optional)
    }

    fn parts_mut(&mut self) -> (&mut BTreeMap<String, String>, &mut CatalogFields) {
        (&mut self.meta, &mut self.optional)
    }
}

impl Serialize for ServiceSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ServiceSpecLayout::serialize(&self.for_layout(), serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut spec = ServiceSpecLayout::deserialize(deserializer)?;
        spec.take_reserved_keys();
        Ok(spec)
    }
}

impl ServiceSpec {
    /// An instance with an id and a name and nothing else.
    pub fn new(id: impl Into<String>, name: impl Into<String>) -> ServiceSpec {
        ServiceSpec {
            id: id.into(),
            name: name.into(),
            tags: Vec::new(),
            address: String::new(),
            port: 0,
            socket_path: String::new(),
            tagged_addresses: BTreeMap::new(),
            meta: BTreeMap::new(),
            weights: Weights::default(),
            tag_authority: TagAuthority::Agent,
            mesh: None,
            optional: CatalogFields::default(),
        }
    }
}

/// A tagged address of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAddress {
    /// An address or host name.
    pub address: String,
    /// The port at that address.
    pub port: i64,
}

/// An instance's relative weights in DNS responses, by health status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Weights {
    /// While all its checks pass.
    pub passing: i64,
    /// While one of them warns.
    pub warning: i64,
}

impl Default for Weights {
    fn default() -> Weights {
        Weights {
            passing: 1,
            warning: 1,
        }
    }
}

impl Weights {
    /// The validation error in Consul's wording; `None` if the weights are valid.
    pub fn broken_rule(self) -> Option<&'static str> {
        const MAX_WEIGHT: i64 = 65_535;
        match self {
            Weights { passing, .. } if passing < 1 => Some("Passing must be greater than 0"),
            Weights { warning, .. } if warning < 0 => {
                Some("Warning must be greater or equal than 0")
            }
            Weights { passing, warning } if passing > MAX_WEIGHT || warning > MAX_WEIGHT => {
                Some("DNS Weight must be between 0 and 65535")
            }
            Weights { .. } => None,
        }
    }
}

/// The owner of an instance's tags (`EnableTagOverride`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TagAuthority {
    /// The agent: anti-entropy reverts changes made in the catalog.
    Agent,
    /// The catalog: the agent adopts the tags written there.
    Catalog,
}

/// The service mesh fields of a registration.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mesh {
    /// `connect-proxy`, `mesh-gateway`, ..; empty for a plain service.
    pub kind: String,
    /// The `Proxy` object as JSON text; empty if there is none.
    pub proxy: String,
    /// `Connect.Native`.
    pub native: bool,
}

heap_size_by_fields!(Mesh { kind, proxy; native });
