//! Parses the catalog's `Meta`, and the [optional fields](CatalogFields) of nodes and services.

use super::error::DefinitionError;
use super::field_names;
use super::fields::Fields;
use muster_model::{CatalogFields, NamedPort, is_reserved_key, quote};
use std::collections::BTreeMap;

const MAX_PORTS: usize = 256;

/// The port at which a service is published: `Port`, or else the default one of `Ports`.
pub fn service_port(fields: &Fields<'_>) -> Result<i64, DefinitionError> {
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

/// The metadata of a catalog row, from the field `name`. Unlike an agent, the catalog accepts any
/// pair that can be stored.
pub fn catalog_meta(
    fields: &Fields<'_>,
    name: &'static str,
) -> Result<BTreeMap<String, String>, DefinitionError> {
    let meta = fields.text_map(name)?;

    if let Some(key) = meta.keys().find(|key| is_reserved_key(key)) {
        let rule = format!(
            "Invalid {name}: the key {} has the reserved prefix 'consul-field-': rename it, or use the fields Locality and Ports",
            quote(key)
        );
        return Err(fields.broken(name, rule));
    }

    Ok(meta)
}

/// The optional fields of a service.
pub fn service_fields(fields: &Fields<'_>) -> Result<CatalogFields, DefinitionError> {
    let mut optional = shared_fields(fields, "Meta")?;
    optional.ports = named_ports(fields)?.into();
    Ok(optional)
}

/// The optional fields of a node, whose metadata is in the field `meta`.
pub fn node_fields(
    fields: &Fields<'_>,
    meta: &'static str,
) -> Result<CatalogFields, DefinitionError> {
    let mut optional = shared_fields(fields, meta)?;
    optional.has_empty_addresses = is_empty_map(fields, "TaggedAddresses")?;
    Ok(optional)
}

fn shared_fields(
    fields: &Fields<'_>,
    meta: &'static str,
) -> Result<CatalogFields, DefinitionError> {
    let mut optional = CatalogFields::default();
    optional.has_empty_meta = is_empty_map(fields, meta)?;

    if let Some(value) = fields.given("Locality") {
        let locality = Fields::open(
            value,
            &field_names::LOCALITY,
            fields.dialect,
            fields.path_of("Locality"),
        )?;
        optional.set_locality(&locality.text("Region")?, &locality.text("Zone")?);
    }

    Ok(optional)
}

/// Whether the field is present, and `{}`.
fn is_empty_map(fields: &Fields<'_>, name: &'static str) -> Result<bool, DefinitionError> {
    Ok(fields.given(name).is_some() && fields.text_map(name)?.is_empty())
}
