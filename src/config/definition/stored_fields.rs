//! Parses `Meta` together with the [fields that are stored in it](crate::model::StoredMeta).

use super::error::DefinitionError;
use super::field_names;
use super::fields::Fields;
use crate::model::{NamedPort, RegionAndZone, field_key, quote};
use std::collections::BTreeMap;

const MAX_PORTS: usize = 256;

/// The port at which a service is published: `Port`, or else the default one of `Ports`.
pub(crate) fn service_port(fields: &Fields<'_>) -> Result<i64, DefinitionError> {
    let (port, named) = (fields.int("Port")?.unwrap_or(0), named_ports(fields)?);
    let defaults: Vec<i64> = named
        .iter()
        .filter(|one| one.default)
        .map(|one| one.port)
        .collect();
    match defaults[..] {
        _ if port != 0 || named.is_empty() => Ok(port),
        [port] if port != 0 => Ok(port),
        _ => Err(fields.broken("Ports", format!("Invalid Ports: exactly one must have Default and a Port; the defaults are {defaults:?}"))),
    }
}

fn named_ports(fields: &Fields<'_>) -> Result<Vec<NamedPort>, DefinitionError> {
    let (given, mut ports) = (fields.objects("Ports")?, Vec::<NamedPort>::new());
    if given.len() > MAX_PORTS {
        return Err(fields.broken(
            "Ports",
            format!(
                "Invalid Ports: there are {}, and the limit is {MAX_PORTS}",
                given.len()
            ),
        ));
    }
    for (value, path) in given {
        let entry = Fields::open(value, &field_names::NAMED_PORT, fields.dialect, path)?;
        let name = entry.text("Name")?;
        if !name.is_empty() && ports.iter().any(|earlier| earlier.name == name) {
            return Err(fields.broken(
                "Ports",
                format!("Invalid Ports: the name {} must be unique", quote(&name)),
            ));
        }
        ports.push(NamedPort {
            name,
            port: entry.int("Port")?.unwrap_or(0),
            default: entry.switch("Default")? == Some(true),
        });
    }
    Ok(ports)
}

/// The stored metadata of a service.
pub(crate) fn service_meta(
    fields: &Fields<'_>,
) -> Result<BTreeMap<String, String>, DefinitionError> {
    let (mut meta, ports) = (with_locality(fields, "Meta")?, named_ports(fields)?);
    if !ports.is_empty() {
        meta.insert(
            field_key::PORTS.to_owned(),
            serde_json::to_string(&ports).expect("texts and numbers are JSON"),
        );
    }
    Ok(meta)
}

/// The stored metadata of a node, whose own pairs are in the field `name`.
pub(crate) fn catalog_node_meta(
    fields: &Fields<'_>,
    name: &'static str,
) -> Result<BTreeMap<String, String>, DefinitionError> {
    let mut meta = with_locality(fields, name)?;
    if fields.given("TaggedAddresses").is_some() && fields.text_map("TaggedAddresses")?.is_empty() {
        meta.insert(field_key::EMPTY_ADDRESSES.to_owned(), String::new());
    }
    Ok(meta)
}

fn with_locality(
    fields: &Fields<'_>,
    name: &'static str,
) -> Result<BTreeMap<String, String>, DefinitionError> {
    let mut meta = fields.text_map(name)?;
    if meta.is_empty() && fields.given(name).is_some() {
        meta.insert(field_key::EMPTY_META.to_owned(), String::new());
    }
    if let Some(value) = fields.given("Locality") {
        let locality = Fields::open(
            value,
            &field_names::LOCALITY,
            fields.dialect,
            fields.path_of("Locality"),
        )?;
        meta.extend(
            RegionAndZone {
                region: &locality.text("Region")?,
                zone: &locality.text("Zone")?,
            }
            .pairs(),
        );
    }
    Ok(meta)
}
