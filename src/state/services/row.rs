//! A service instance as stored in the catalog. Fields common to many instances are interned.

use crate::interner::RowInterner;
use crate::node_key::{NodeKey, folded_shared};
use muster_model::heap_size_by_fields;
use muster_model::{
    CatalogFields, Index, Mesh, NodeName, Pairs, ServiceAddress, ServiceSpec, TagAuthority,
    Weights, WithCatalogFields, is_reserved_key,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// A service instance in the catalog. Clones share all data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub(crate) home: Arc<NodeKey>,
    pub(crate) id: Arc<str>,
    pub(crate) shape: Arc<SharedService>,
    address: Arc<str>,
    tagged_addresses: Box<[TaggedAddress]>,
    port: i64,
    create_index: Index,
    modify_index: Index,
}

/// An instance's service name and tags, shared with its checks.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "EncodedLabel")]
pub(crate) struct InstanceLabel {
    pub(crate) name: Arc<str>,
    pub(crate) tags: Box<[Arc<str>]>,
    /// The case-folded name.
    #[serde(skip_serializing)]
    pub(crate) folded: Arc<str>,
}

/// The serialized form of a label.
#[derive(Deserialize)]
struct EncodedLabel {
    name: Arc<str>,
    tags: Box<[Arc<str>]>,
}

impl From<EncodedLabel> for InstanceLabel {
    fn from(EncodedLabel { name, tags }: EncodedLabel) -> InstanceLabel {
        InstanceLabel {
            folded: folded_shared(&name),
            name,
            tags,
        }
    }
}

/// The fields that the instances of a service usually share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) struct SharedService {
    pub(crate) label: Arc<InstanceLabel>,
    meta: Pairs,
    weights: Weights,
    tag_authority: TagAuthority,
    socket_path: Box<str>,
    mesh: Option<Box<Mesh>>,
    #[serde(default)]
    optional: CatalogFields,
}

impl Serialize for SharedService {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !self.optional.needs_reserved_keys() {
            return SharedService::serialize(self, serializer);
        }

        let mut meta = self.meta.to_map();
        meta.extend(self.optional.reserved_pairs());

        let with_keys = SharedService {
            meta: Pairs::from(&meta),
            ..self.clone()
        };
        SharedService::serialize(&with_keys, serializer)
    }
}

impl<'de> Deserialize<'de> for SharedService {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut shared = SharedService::deserialize(deserializer)?;

        if shared.meta.iter().any(|(key, _)| is_reserved_key(key)) {
            let mut meta = shared.meta.to_map();
            shared.optional.take_reserved_keys(&mut meta);
            shared.meta = Pairs::from(&meta);
        }

        Ok(shared)
    }
}

/// An additional address of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedAddress {
    /// The address's purpose (`lan`, `wan`, ..).
    pub tag: Arc<str>,
    /// An address or host name.
    pub address: Arc<str>,
    /// The port at that address.
    pub port: i64,
}

impl Service {
    /// A row without interning, for use outside a catalog.
    pub fn new(
        node: &NodeName,
        spec: &ServiceSpec,
        create_index: Index,
        modify_index: Index,
    ) -> Service {
        let home = Arc::new(NodeKey::from(node.clone()));
        Service::pooled(
            &mut RowInterner::default(),
            home,
            &spec.normalized(),
            create_index,
            modify_index,
        )
    }

    pub(crate) fn pooled(
        pools: &mut RowInterner,
        home: Arc<NodeKey>,
        spec: &ServiceSpec,
        create_index: Index,
        modify_index: Index,
    ) -> Service {
        let tags = spec.tags.iter().map(|tag| tag.as_str().into()).collect();
        let label = pools.label(InstanceLabel::from(EncodedLabel {
            name: spec.name.as_str().into(),
            tags,
        }));
        let id = if spec.id == spec.name {
            label.name.clone()
        } else {
            spec.id.as_str().into()
        };
        let shape = pools.service(SharedService {
            label,
            meta: Pairs::from(&spec.meta),
            weights: spec.weights,
            tag_authority: spec.tag_authority,
            socket_path: spec.socket_path.as_str().into(),
            mesh: spec.mesh.clone(),
            optional: spec.optional.clone(),
        });
        let tagged = spec.tagged_addresses.iter().map(|(tag, at)| TaggedAddress {
            tag: pools.text(tag),
            address: pools.text(&at.address),
            port: at.port,
        });
        let tagged_addresses = tagged.collect();
        let address = pools.text(&spec.address);
        Service {
            home,
            id,
            shape,
            address,
            tagged_addresses,
            port: spec.port,
            create_index,
            modify_index,
        }
    }

    /// A copy for a renamed node.
    pub(crate) fn moved(&self, home: Arc<NodeKey>, index: Index) -> Service {
        Service {
            home,
            modify_index: index,
            ..self.clone()
        }
    }

    /// A copy with another address and port, for a response.
    #[must_use]
    pub fn reached_at(&self, address: &str, port: i64) -> Service {
        Service {
            address: address.into(),
            port,
            ..self.clone()
        }
    }

    /// A copy with other tagged addresses.
    pub fn with_tagged_addresses(&self, tagged_addresses: Box<[TaggedAddress]>) -> Service {
        Service {
            tagged_addresses,
            ..self.clone()
        }
    }

    /// Releases the parts interned by [`Service::pooled`].
    pub(crate) fn release(&self, pools: &mut RowInterner) {
        pools.release_label(&self.shape.label);
        pools.release_service(&self.shape);
        for tagged in &self.tagged_addresses {
            pools.release_text(&tagged.tag);
            pools.release_text(&tagged.address);
        }
        pools.release_text(&self.address);
    }

    /// The node that the instance is on.
    pub fn node(&self) -> &NodeName {
        &self.home.name
    }

    /// The lowercase node name.
    pub fn folded_node(&self) -> &str {
        &self.home.folded
    }

    /// Unique on the node.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The service name.
    pub fn name(&self) -> &Arc<str> {
        &self.shape.label.name
    }

    /// The case-folded service name.
    pub fn folded_name(&self) -> &Arc<str> {
        &self.shape.label.folded
    }

    /// Tags in the order given, including duplicates.
    pub fn tags(&self) -> &[Arc<str>] {
        &self.shape.label.tags
    }

    /// The instance's address; if empty, the node's applies.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The port, which may be outside 0..=65535.
    pub fn port(&self) -> i64 {
        self.port
    }

    /// A Unix socket instead of address and port; empty if there is none.
    pub fn socket_path(&self) -> &str {
        &self.shape.socket_path
    }

    /// Additional addresses, ordered by tag.
    pub fn tagged_addresses(&self) -> &[TaggedAddress] {
        &self.tagged_addresses
    }

    /// `Locality`, `Ports` and other optional fields.
    pub fn optional(&self) -> &CatalogFields {
        &self.shape.optional
    }

    /// The user's metadata.
    pub fn meta(&self) -> &Pairs {
        &self.shape.meta
    }

    /// Weights for DNS responses.
    pub fn weights(&self) -> Weights {
        self.shape.weights
    }

    /// Whether the agent or the catalog owns the tags.
    pub fn tag_authority(&self) -> TagAuthority {
        self.shape.tag_authority
    }

    /// Service mesh fields, if any.
    pub fn mesh(&self) -> Option<&Mesh> {
        self.shape.mesh.as_deref()
    }

    /// Index at which the instance was created.
    pub fn create_index(&self) -> Index {
        self.create_index
    }

    /// Index of the last modification.
    pub fn modify_index(&self) -> Index {
        self.modify_index
    }

    /// Reconstructs the registration.
    pub fn spec(&self) -> ServiceSpec {
        let tagged = self.tagged_addresses.iter().map(|tagged| {
            let at = ServiceAddress {
                address: tagged.address.as_ref().to_owned(),
                port: tagged.port,
            };
            (tagged.tag.as_ref().to_owned(), at)
        });
        ServiceSpec {
            id: self.id.as_ref().to_owned(),
            name: self.name().as_ref().to_owned(),
            tags: self
                .tags()
                .iter()
                .map(|tag| tag.as_ref().to_owned())
                .collect(),
            address: self.address.as_ref().to_owned(),
            port: self.port,
            socket_path: self.shape.socket_path.as_ref().to_owned(),
            tagged_addresses: tagged.collect(),
            meta: self.shape.meta.to_map(),
            weights: self.shape.weights,
            tag_authority: self.shape.tag_authority,
            mesh: self.shape.mesh.clone(),
            optional: self.shape.optional.clone(),
        }
    }

    /// Whether the row matches `spec`.
    pub fn is_as(&self, spec: &ServiceSpec) -> bool {
        let shape = &*self.shape;
        *self.id == *spec.id
            && *shape.label.name == *spec.name
            && self
                .tags()
                .iter()
                .map(|tag| &**tag)
                .eq(spec.tags.iter().map(String::as_str))
            && *self.address == *spec.address
            && self.port == spec.port
            && *shape.socket_path == *spec.socket_path
            && shape.meta == spec.meta
            && shape.weights == spec.weights
            && shape.tag_authority == spec.tag_authority
            && shape.mesh == spec.mesh
            && shape.optional == spec.optional
            && self.tagged_addresses.len() == spec.tagged_addresses.len()
            && self
                .tagged_addresses
                .iter()
                .zip(&spec.tagged_addresses)
                .all(|(have, (tag, at))| {
                    *have.tag == **tag && *have.address == *at.address && have.port == at.port
                })
    }
}

heap_size_by_fields!(Service { home, id, shape, address, tagged_addresses; port, create_index, modify_index });
heap_size_by_fields!(SharedService { label, meta, socket_path, mesh, optional; weights, tag_authority });
heap_size_by_fields!(InstanceLabel { name, tags, folded });
heap_size_by_fields!(TaggedAddress { tag, address; port });
