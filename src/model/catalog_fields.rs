//! The optional fields of nodes and services.
//!
//! Releases up to 0.3.0 have no optional fields, and keep these in the metadata under
//! [reserved keys](field_key). So data for such a reader gets the keys, and decoding takes them out
//! again. In memory, metadata holds only what the user wrote.

use super::codec::{has_optional_fields, optional_fields};
use super::{NamedPort, RegionAndZone, field_key};
use crate::heap_size_by_fields;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

type MetaMap = BTreeMap<String, String>;

optional_fields! {
    /// The optional fields of a node or service.
    #[derive(PartialOrd, Ord)]
    pub struct CatalogFields {
        1 => locality: Option<Box<OwnedLocality>>,
        /// A service's `Ports`.
        2 => pub ports: Box<[NamedPort]>,
        /// Whether `Meta` was registered as `{}`, which reads back differently from an omitted one.
        3 => pub has_empty_meta: bool,
        /// The same for a node's `TaggedAddresses`.
        4 => pub has_empty_addresses: bool,
        /// A service's tag checks.
        5 => pub tag_checks: Box<[TagCheck]>,
    }
}

/// A check that grants its instance a tag. It has no row in the catalog, where clients would take it for the
/// instance's health.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TagCheck {
    /// The check's ID.
    pub id: String,
    /// The tag that it grants.
    pub tag: String,
    /// Whether it does so now.
    pub is_passing: bool,
}

/// At least one part is not empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct OwnedLocality {
    region: String,
    zone: String,
}

impl CatalogFields {
    /// The `Locality`, if there is one.
    pub fn locality(&self) -> Option<RegionAndZone<'_>> {
        let OwnedLocality { region, zone } = self.locality.as_deref()?;
        Some(RegionAndZone { region, zone })
    }

    /// A service's `Locality`, completed by that of its `node`.
    pub fn locality_on<'a>(&'a self, node: &'a CatalogFields) -> Option<RegionAndZone<'a>> {
        let (Some(own), Some(inherited)) = (self.locality(), node.locality()) else {
            return self.locality().or(node.locality());
        };

        Some(match (own.region, own.zone) {
            ("", zone) => RegionAndZone { zone, ..inherited },
            (region, "") if region == inherited.region => inherited,
            _ => own,
        })
    }

    /// A service's `Ports`, if it has any.
    pub fn ports(&self) -> Option<&[NamedPort]> {
        (!self.ports.is_empty()).then_some(&*self.ports)
    }

    /// Sets the `Locality`. Two empty parts remove it.
    pub fn set_locality(&mut self, region: &str, zone: &str) {
        if region.is_empty() && zone.is_empty() {
            self.locality = None;
            return;
        }

        self.locality = Some(Box::new(OwnedLocality {
            region: region.to_owned(),
            zone: zone.to_owned(),
        }));
    }

    /// Whether the layout that is being encoded needs [reserved keys](Self::reserved_pairs).
    pub fn needs_reserved_keys(&self) -> bool {
        !has_optional_fields() && *self != CatalogFields::default()
    }

    /// The fields as metadata.
    pub fn reserved_pairs(&self) -> MetaMap {
        // A field that older releases do not know gets no key: bind it to `_`.
        let CatalogFields {
            locality: _,
            ports,
            has_empty_meta,
            has_empty_addresses,
            tag_checks: _,
        } = self;

        let mut pairs = self
            .locality()
            .map(RegionAndZone::pairs)
            .unwrap_or_default();
        if !ports.is_empty() {
            pairs.insert(field_key::PORTS.to_owned(), ports_json(ports));
        }
        if *has_empty_meta {
            pairs.insert(field_key::EMPTY_META.to_owned(), String::new());
        }
        if *has_empty_addresses {
            pairs.insert(field_key::EMPTY_ADDRESSES.to_owned(), String::new());
        }

        pairs
    }

    /// Moves the reserved keys of `meta` into the fields.
    ///
    /// A value that [`reserved_pairs`](Self::reserved_pairs) would not write again stays where it
    /// is. A row thus encodes as the bytes that it came from, and is the same on servers of every
    /// release.
    pub fn take_reserved_keys(&mut self, meta: &mut MetaMap) {
        if !has_reserved_keys(meta) {
            return;
        }

        // A field that is set overrides its key, as it does when both are encoded.
        meta.extend(self.reserved_pairs());

        let region = take_if(meta, field_key::REGION, |value| !value.is_empty());
        let zone = take_if(meta, field_key::ZONE, |value| !value.is_empty());
        self.set_locality(&region.unwrap_or_default(), &zone.unwrap_or_default());

        if let Some(ports) = meta
            .get(field_key::PORTS)
            .and_then(|json| parse_ports(json))
        {
            meta.remove(field_key::PORTS);
            self.ports = ports;
        }

        self.has_empty_meta = take_if(meta, field_key::EMPTY_META, str::is_empty).is_some();
        self.has_empty_addresses =
            take_if(meta, field_key::EMPTY_ADDRESSES, str::is_empty).is_some();
    }
}

/// Whether older releases would hide this key from `Meta`.
pub fn is_reserved_key(key: &str) -> bool {
    key.starts_with(super::stored_meta::PREFIX)
}

fn has_reserved_keys(meta: &MetaMap) -> bool {
    meta.keys().any(|key| is_reserved_key(key))
}

fn take_if(meta: &mut MetaMap, key: &str, accepts: fn(&str) -> bool) -> Option<String> {
    if !accepts(meta.get(key)?) {
        return None;
    }
    meta.remove(key)
}

fn ports_json(ports: &[NamedPort]) -> String {
    serde_json::to_string(ports).expect("texts and numbers are JSON")
}

/// The inverse of [`ports_json`].
fn parse_ports(json: &str) -> Option<Box<[NamedPort]>> {
    let ports: Box<[NamedPort]> = serde_json::from_str(json).ok()?;
    (!ports.is_empty() && ports_json(&ports) == json).then_some(ports)
}

/// A registration that has metadata and [`CatalogFields`].
pub trait WithCatalogFields: Clone {
    /// Its metadata and its optional fields.
    fn parts(&self) -> (&MetaMap, &CatalogFields);

    /// The same, for changing them.
    fn parts_mut(&mut self) -> (&mut MetaMap, &mut CatalogFields);

    /// The value to serialize in the layout that is being encoded.
    fn for_layout(&self) -> Cow<'_, Self> {
        let (_, fields) = self.parts();
        if !fields.needs_reserved_keys() {
            return Cow::Borrowed(self);
        }

        let mut copy = self.clone();
        copy.parts_mut().0.extend(fields.reserved_pairs());
        Cow::Owned(copy)
    }

    /// Moves reserved keys out of the metadata.
    fn take_reserved_keys(&mut self) {
        let (meta, fields) = self.parts_mut();
        fields.take_reserved_keys(meta);
    }

    /// The value as it is after encoding and decoding. A program that embeds the agent may still
    /// set fields by their reserved keys.
    fn normalized(&self) -> Cow<'_, Self> {
        let (meta, _) = self.parts();
        if !has_reserved_keys(meta) {
            return Cow::Borrowed(self);
        }

        let mut copy = self.clone();
        copy.take_reserved_keys();
        Cow::Owned(copy)
    }
}

heap_size_by_fields!(CatalogFields { locality, ports, tag_checks; has_empty_meta, has_empty_addresses });
heap_size_by_fields!(TagCheck { id, tag; is_passing });
heap_size_by_fields!(OwnedLocality { region, zone });

#[cfg(test)]
mod tests {
    use super::WithCatalogFields;
    use crate::codec::{decode, encode};
    use crate::{FormatLevel, NamedPort, ServiceSpec, field_key};
    use proptest::prelude::{prop_assert_eq, proptest};
    use proptest::sample::select;

    const LEVEL_5: u8 = FormatLevel::OPTIONAL_FIELDS.version();

    fn read(bytes: &[u8]) -> ServiceSpec {
        let what = "service";
        decode(what, LEVEL_5, bytes).unwrap()
    }

    fn with_all_fields() -> ServiceSpec {
        let mut spec = ServiceSpec::new("web-1", "web");
        spec.optional.set_locality("eu", "eu-1");
        spec.optional.ports = [NamedPort {
            name: "http".to_owned(),
            port: 80,
            default: true,
        }]
        .into();
        spec.optional.has_empty_meta = true;
        spec.optional.has_empty_addresses = true;
        spec
    }

    #[test]
    fn only_the_older_layout_has_reserved_keys() {
        let has_keys = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains("consul-field-");
        let older = encode(1, &with_all_fields());
        let newer = encode(LEVEL_5, &with_all_fields());

        assert!(has_keys(&older));
        assert!(!has_keys(&newer));
        assert_eq!(read(&older), with_all_fields());
        assert_eq!(read(&newer), with_all_fields());
    }

    #[test]
    fn the_fields_keep_their_tags() {
        let mut bytes = Vec::new();
        crate::codec::encode_compact_into(&mut bytes, LEVEL_5, &with_all_fields().optional);

        let golden: [&[u8]; 5] = [
            b"\x06\x04",
            b"\x01\x09\x01\x02eu\x04eu-1",
            b"\x02\x08\x01\x04http\xa0\x01",
            b"\x03\x01\x01",
            b"\x04\x01\x01",
        ];
        assert_eq!(bytes, golden.concat());
    }

    proptest! {
        /// 0.3.0 accepted any value under these keys.
        #[test]
        fn what_an_older_release_stored_is_the_same_on_every_path(
            meta in proptest::collection::btree_map(
                select(vec![
                    field_key::REGION,
                    field_key::ZONE,
                    field_key::PORTS,
                    field_key::EMPTY_META,
                    field_key::EMPTY_ADDRESSES,
                    "consul-field-owner",
                    "rack",
                ]),
                select(vec!["", "a", "[]", r#"[{"Name":"a","Port":1,"Default":true}]"#, r#"[{"Port":1,"Name":"a","Default":true}]"#]),
                0..7,
            )
        ) {
            let mut stored = ServiceSpec::new("web-1", "web");
            stored.meta = meta.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let bytes = encode(1, &stored);
            let decoded = read(&bytes);

            prop_assert_eq!(&decoded, &*stored.normalized());
            prop_assert_eq!(&decoded, &read(&encode(LEVEL_5, &decoded)));
            prop_assert_eq!(encode(1, &decoded), bytes);
        }
    }
}
