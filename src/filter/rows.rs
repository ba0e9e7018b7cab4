//! The catalog's services and checks as [`Filterable`] records. Fields are borrowed.

use super::selectors::PROXY;
use super::{Field, FieldType, FieldValue, Filterable, RecordMap, TextList};
use muster_model::{Mesh, RegionAndZone, ServiceAddress, ServiceSpec, TagAuthority, Weights};
use muster_state::checks::Check;
use muster_state::services::{Service, TaggedAddress};
use serde_json::Value as Json;

type RowPredicate<'j> = &'j mut dyn FnMut(FieldValue<'_>) -> bool;

impl Filterable for Service {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Kind" => FieldValue::Text(self.mesh().map_or("", |mesh| &mesh.kind)),
            "ID" => FieldValue::Text(self.id()),
            "Service" => FieldValue::Text(self.name()),
            "Tags" => FieldValue::Texts(TextList::Shared(self.tags())),
            "Address" => FieldValue::Text(self.address()),
            "TaggedAddresses" => {
                return predicate(FieldValue::RecordMap(&Tagged(self.tagged_addresses())));
            }
            "Meta" => FieldValue::TextMap(self.meta()),
            "Port" => FieldValue::Integer(self.port()),
            "SocketPath" => FieldValue::Text(self.socket_path()),
            "Weights" => return predicate(FieldValue::Record(&self.weights())),
            "EnableTagOverride" => {
                FieldValue::Boolean(self.tag_authority() == TagAuthority::Catalog)
            }
            "Proxy" => return test_proxy(self.mesh(), predicate),
            "Connect" => return predicate(FieldValue::Record(&Connect(self.mesh()))),
            "Locality" => return predicate(FieldValue::Record(&self.optional().locality())),
            _ => FieldValue::Nothing,
        })
    }
}

/// A local service registration.
impl Filterable for ServiceSpec {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        let mesh = self.mesh.as_deref();
        predicate(match name {
            "Kind" => FieldValue::Text(mesh.map_or("", |mesh| &mesh.kind)),
            "ID" => FieldValue::Text(&self.id),
            "Service" => FieldValue::Text(&self.name),
            "Tags" => FieldValue::Texts(TextList::Owned(&self.tags)),
            "Address" => FieldValue::Text(&self.address),
            "TaggedAddresses" => FieldValue::RecordMap(&self.tagged_addresses),
            "Meta" => FieldValue::TextMap(&self.meta),
            "Port" => FieldValue::Integer(self.port),
            "SocketPath" => FieldValue::Text(&self.socket_path),
            "Weights" => FieldValue::Record(&self.weights),
            "EnableTagOverride" => FieldValue::Boolean(self.tag_authority == TagAuthority::Catalog),
            "Proxy" => return test_proxy(mesh, predicate),
            "Connect" => return predicate(FieldValue::Record(&Connect(mesh))),
            "Locality" => return predicate(FieldValue::Record(&self.optional.locality())),
            _ => FieldValue::Nothing,
        })
    }
}

impl Filterable for ServiceAddress {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Address" => FieldValue::Text(&self.address),
            "Port" => FieldValue::Integer(self.port),
            _ => FieldValue::Nothing,
        })
    }
}

impl Filterable for TaggedAddress {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Address" => FieldValue::Text(&self.address),
            "Port" => FieldValue::Integer(self.port),
            _ => FieldValue::Nothing,
        })
    }
}

struct Tagged<'a>(&'a [TaggedAddress]);

impl RecordMap for Tagged<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn get(&self, key: &str) -> Option<&dyn Filterable> {
        self.0
            .iter()
            .find(|tagged| *tagged.tag == *key)
            .map(|tagged| tagged as &dyn Filterable)
    }
}

impl Filterable for Weights {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Passing" => FieldValue::Integer(self.passing),
            "Warning" => FieldValue::Integer(self.warning),
            _ => FieldValue::Nothing,
        })
    }
}

/// A missing locality has an empty region and zone.
impl Filterable for Option<RegionAndZone<'_>> {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Region" => FieldValue::Text(self.map_or("", |it| it.region)),
            "Zone" => FieldValue::Text(self.map_or("", |it| it.zone)),
            _ => FieldValue::Nothing,
        })
    }
}

struct Connect<'a>(Option<&'a Mesh>);

impl Filterable for Connect<'_> {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Native" => FieldValue::Boolean(self.0.is_some_and(|mesh| mesh.native)),
            _ => FieldValue::Nothing,
        })
    }
}

fn test_proxy(mesh: Option<&Mesh>, predicate: RowPredicate<'_>) -> bool {
    let json = mesh.and_then(|mesh| serde_json::from_str::<Json>(&mesh.proxy).ok());
    predicate(FieldValue::Record(&JsonRecord {
        fields: PROXY,
        json: json.as_ref(),
    }))
}

/// A JSON object with a field list. Missing fields read as Go's zero values.
struct JsonRecord<'a> {
    fields: &'static [Field],
    json: Option<&'a Json>,
}

impl Filterable for JsonRecord<'_> {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        let Some(field) = self.fields.iter().find(|field| field.name == name) else {
            return predicate(FieldValue::Nothing);
        };
        let json = self.json.and_then(|json| json.get(name));
        match field.kind {
            FieldType::Text => predicate(FieldValue::Text(
                json.and_then(Json::as_str).unwrap_or_default(),
            )),
            FieldType::Integer => predicate(FieldValue::Integer(
                json.and_then(Json::as_i64).unwrap_or_default(),
            )),
            FieldType::Boolean => predicate(FieldValue::Boolean(
                json.and_then(Json::as_bool).unwrap_or_default(),
            )),
            FieldType::Record(fields) => {
                predicate(FieldValue::Record(&JsonRecord { fields, json }))
            }
            FieldType::Records(fields) => {
                let items = json.and_then(Json::as_array).map_or(&[][..], Vec::as_slice);
                let records: Vec<JsonRecord<'_>> = items
                    .iter()
                    .map(|item| JsonRecord {
                        fields,
                        json: Some(item),
                    })
                    .collect();
                predicate(FieldValue::Records(&records))
            }
            // No JSON object of ours has such fields.
            FieldType::Texts
            | FieldType::TextMap
            | FieldType::TextsMap
            | FieldType::RecordMap(_) => predicate(FieldValue::Nothing),
        }
    }
}

impl Filterable for Check {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        let tags = TextList::Shared(self.service_tags());
        let record = CheckRecord {
            node: self.node().as_str(),
            id: self.id(),
            name: self.name(),
            status: self.status().as_str(),
            notes: self.notes(),
            output: self.output(),
            service_id: self.service_id(),
            service_name: self.service_name(),
            service_tags: tags,
            kind: self.kind(),
            interval: self.interval(),
            timeout: self.timeout(),
        };
        record.field(name, predicate)
    }
}

/// A check's fields, borrowed from a catalog row or from a local check.
#[derive(Debug, Clone, Copy)]
pub struct CheckRecord<'a> {
    /// The node's name.
    pub node: &'a str,
    /// Unique on its node.
    pub id: &'a str,
    /// Display name.
    pub name: &'a str,
    /// The status as shown to clients.
    pub status: &'a str,
    /// Free-form notes.
    pub notes: &'a str,
    /// The latest output.
    pub output: &'a str,
    /// The instance's ID; empty for a node check.
    pub service_id: &'a str,
    /// The service's name.
    pub service_name: &'a str,
    /// The tags of its instance.
    pub service_tags: TextList<'a>,
    /// The check type (`http`, `ttl`, ..).
    pub kind: &'a str,
    /// The interval as shown to clients.
    pub interval: &'a str,
    /// The timeout as shown to clients.
    pub timeout: &'a str,
}

impl Filterable for CheckRecord<'_> {
    fn field(&self, name: &str, predicate: RowPredicate<'_>) -> bool {
        predicate(match name {
            "Node" => FieldValue::Text(self.node),
            "CheckID" => FieldValue::Text(self.id),
            "Name" => FieldValue::Text(self.name),
            "Status" => FieldValue::Text(self.status),
            "Notes" => FieldValue::Text(self.notes),
            "Output" => FieldValue::Text(self.output),
            "ServiceID" => FieldValue::Text(self.service_id),
            "ServiceName" => FieldValue::Text(self.service_name),
            "ServiceTags" => FieldValue::Texts(self.service_tags),
            "Type" => FieldValue::Text(self.kind),
            "Interval" => FieldValue::Text(self.interval),
            "Timeout" => FieldValue::Text(self.timeout),
            "ExposedPort" => FieldValue::Integer(0),
            _ => FieldValue::Nothing,
        })
    }
}
