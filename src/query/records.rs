//! Exposes the joined rows of queries to `filter=`. Fields are borrowed; only a node ID is formatted, on the stack.

use super::Instance;
use muster_filter::{FieldValue, Filterable};
use muster_model::NodeId;
use muster_state::nodes::Node;
use muster_state::services::Service;

type Predicate<'j> = &'j mut dyn FnMut(FieldValue<'_>) -> bool;

/// A node with its datacenter, which the row does not store.
pub(super) struct NodeRecord<'a> {
    pub(super) node: &'a Node,
    pub(super) datacenter: &'a str,
}

impl Filterable for NodeRecord<'_> {
    fn field(&self, name: &str, predicate: Predicate<'_>) -> bool {
        let spec = &self.node.spec;
        predicate(match name {
            "ID" => return test_id(spec.id, predicate),
            "Node" => FieldValue::Text(spec.name.as_str()),
            "Address" => FieldValue::Text(&spec.address),
            "Datacenter" => FieldValue::Text(self.datacenter),
            "TaggedAddresses" => FieldValue::TextMap(&spec.tagged_addresses),
            "Meta" => FieldValue::TextMap(&spec.meta),
            "Locality" => return predicate(FieldValue::Record(&spec.optional.locality())),
            _ => FieldValue::Nothing,
        })
    }
}

fn test_id(id: Option<NodeId>, predicate: Predicate<'_>) -> bool {
    let mut buffer = uuid::Uuid::encode_buffer();
    predicate(FieldValue::Text(match id {
        Some(id) => uuid::Uuid::from_u128(id.as_u128())
            .hyphenated()
            .encode_lower(&mut buffer),
        None => "",
    }))
}

/// A service with the locality that it inherits from its node.
struct ServiceRecord<'a> {
    node: &'a Node,
    service: &'a Service,
}

impl Filterable for ServiceRecord<'_> {
    fn field(&self, name: &str, predicate: Predicate<'_>) -> bool {
        if name != "Locality" {
            return self.service.field(name, predicate);
        }
        let locality = self
            .service
            .optional()
            .locality_on(&self.node.spec.optional);
        predicate(FieldValue::Record(&locality))
    }
}

/// An instance as `health/service` shows it.
pub(super) struct HealthRecord<'a> {
    pub(super) instance: &'a Instance,
    pub(super) datacenter: &'a str,
}

impl Filterable for HealthRecord<'_> {
    fn field(&self, name: &str, predicate: Predicate<'_>) -> bool {
        predicate(match name {
            "Node" => {
                return predicate(FieldValue::Record(&NodeRecord {
                    node: &self.instance.node,
                    datacenter: self.datacenter,
                }));
            }
            "Service" => {
                return predicate(FieldValue::Record(&ServiceRecord {
                    node: &self.instance.node,
                    service: &self.instance.service,
                }));
            }
            "Checks" => FieldValue::Records(&self.instance.checks),
            _ => FieldValue::Nothing,
        })
    }
}

/// An instance as `catalog/service` shows it: the node's fields, and the service's with the prefix `Service`.
pub(super) struct FlatRecord<'a> {
    pub(super) node: &'a Node,
    pub(super) service: &'a Service,
    pub(super) datacenter: &'a str,
}

impl Filterable for FlatRecord<'_> {
    fn field(&self, name: &str, predicate: Predicate<'_>) -> bool {
        match name {
            "ServiceName" => predicate(FieldValue::Text(self.service.name())),
            "NodeMeta" => predicate(FieldValue::TextMap(&self.node.spec.meta)),
            name => match name.strip_prefix("Service") {
                Some(of_service) => ServiceRecord {
                    node: self.node,
                    service: self.service,
                }
                .field(of_service, predicate),
                None => NodeRecord {
                    node: self.node,
                    datacenter: self.datacenter,
                }
                .field(name, predicate),
            },
        }
    }
}
