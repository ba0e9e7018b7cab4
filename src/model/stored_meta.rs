//! The reserved metadata keys under which releases up to 0.3.0 store the
//! [optional fields](super::CatalogFields) of nodes and services.

use super::Pairs;
use crate::heap_size_by_fields;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Older releases hide all keys with this prefix, so registrations may not use it.
pub(super) const PREFIX: &str = "consul-field-";

/// The reserved keys.
pub mod field_key {
    /// `Locality.Region`.
    pub const REGION: &str = "consul-field-region";
    /// `Locality.Zone`.
    pub const ZONE: &str = "consul-field-zone";
    /// `Ports`, as JSON.
    pub const PORTS: &str = "consul-field-ports";
    /// Present if `Meta` was registered as `{}`, which reads back differently from an omitted one.
    pub const EMPTY_META: &str = "consul-field-empty-meta";
    /// The same for a node's `TaggedAddresses`.
    pub const EMPTY_ADDRESSES: &str = "consul-field-empty-addresses";
}

/// The `Locality` of a node or service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegionAndZone<'a> {
    /// Such as `eu-west-1`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub region: &'a str,
    /// Such as `eu-west-1a`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub zone: &'a str,
}

impl RegionAndZone<'_> {
    /// The metadata pairs that store it.
    pub fn pairs(self) -> BTreeMap<String, String> {
        let given = [
            (field_key::REGION, self.region),
            (field_key::ZONE, self.zone),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
        given
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }
}

/// One of a service's `Ports`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NamedPort {
    /// Unique within the service.
    pub name: String,
    /// The port number.
    pub port: i64,
    /// Whether it is also the service's `Port`.
    pub default: bool,
}

/// Reads metadata that has reserved keys. Decoded rows have none: see [`super::CatalogFields`].
pub trait StoredMeta {
    /// All pairs, by key.
    fn stored(&self) -> impl Iterator<Item = (&str, &str)>;

    /// The value of any key.
    fn stored_value(&self, key: &str) -> Option<&str>;

    /// The pairs that clients see as `Meta`.
    fn user_pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.stored().filter(|(key, _)| !key.starts_with(PREFIX))
    }

    /// Whether `Meta` was omitted.
    fn is_null(&self) -> bool {
        self.user_pairs().next().is_none() && self.stored_value(field_key::EMPTY_META).is_none()
    }

    /// The `Locality`, if there is one.
    fn locality(&self) -> Option<RegionAndZone<'_>> {
        let [region, zone] = [field_key::REGION, field_key::ZONE].map(|key| self.stored_value(key));
        region.or(zone).map(|_| RegionAndZone {
            region: region.unwrap_or_default(),
            zone: zone.unwrap_or_default(),
        })
    }

    /// The `Ports`, if there are any.
    fn ports(&self) -> Option<Vec<NamedPort>> {
        serde_json::from_str(self.stored_value(field_key::PORTS)?).ok()
    }
}

impl StoredMeta for BTreeMap<String, String> {
    fn stored(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }

    fn stored_value(&self, key: &str) -> Option<&str> {
        self.get(key).map(String::as_str)
    }
}

impl StoredMeta for Pairs {
    fn stored(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter()
    }

    fn stored_value(&self, key: &str) -> Option<&str> {
        self.get(key)
    }
}

heap_size_by_fields!(NamedPort { name; port, default });
