//! Nodes, services and checks in Consul's form.

use super::record::{ConsulRow, compact};
use muster_api::registration::stored_definition;
use muster_model::{
    CatalogFields, CatalogStatus, Mesh, NamedPort, NodeId, NodeName, ServiceAddress, ServiceSpec,
    TagAuthority, Weights,
};
use muster_state::NodeRows;
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Consul's limits for the metadata of a service.
const MAX_META_PAIRS: usize = 64;
const MAX_META_KEY_BYTES: usize = 128;
const MAX_META_VALUE_BYTES: usize = 512;

type MetaPairs = BTreeMap<String, String>;

/// The metadata in the field `name`, and the optional fields that nodes and services share.
fn read_meta(row: ConsulRow<'_>, name: &str) -> Result<(MetaPairs, CatalogFields), String> {
    let mut meta: MetaPairs = row.field(name)?;
    let locality = row.child("Locality");

    let mut optional = CatalogFields::default();
    optional.has_empty_meta = row.0[name] == json!({});
    optional.set_locality(locality.text("Region")?, locality.text("Zone")?);
    // Consul's catalog accepts these keys. The row must compare equal to its copy in ours.
    optional.take_reserved_keys(&mut meta);

    Ok((meta, optional))
}

fn meta_json<'a>(meta: &'a MetaPairs, optional: &CatalogFields) -> Option<&'a MetaPairs> {
    (!meta.is_empty() || optional.has_empty_meta).then_some(meta)
}

/// `meta` names the field with the node's metadata.
pub fn read_node(row: ConsulRow<'_>, meta: &str) -> Result<NodeSpec, String> {
    let (meta, mut optional) = read_meta(row, meta)?;
    optional.has_empty_addresses |= row.0["TaggedAddresses"] == json!({});

    Ok(NodeSpec {
        id: (!row.text("ID")?.is_empty())
            .then(|| row.id("ID", NodeId::parse))
            .transpose()?,
        name: row.id("Node", NodeName::parse)?,
        address: row.field("Address")?,
        tagged_addresses: row.field("TaggedAddresses")?,
        meta,
        optional,
    })
}

/// The node's part of a registration.
pub fn node_json(node: &NodeSpec) -> Value {
    let addresses = Some(&node.tagged_addresses)
        .filter(|all| !all.is_empty() || node.optional.has_empty_addresses);
    compact(json!({
        "ID": node.id.map(|id| id.to_string()), "Node": node.name.as_str(), "Address": node.address, "TaggedAddresses": addresses,
        "NodeMeta": meta_json(&node.meta, &node.optional), "Locality": node.optional.locality(),
    }))
}

/// `None` for a proxy or gateway, which cannot work without the service mesh.
pub fn read_service(row: ConsulRow<'_>) -> Result<Option<ServiceSpec>, String> {
    row.check_tenancy()?;
    if !matches!(row.text("Kind")?, "" | "typical") {
        return Ok(None);
    }
    if row.text("ID")?.is_empty() || row.text("Service")?.is_empty() {
        return Err("a service must have an ID and a name".to_owned());
    }
    let address = |(tag, at): (String, Value)| {
        Ok((
            tag,
            ServiceAddress {
                address: ConsulRow(&at).field("Address")?,
                port: ConsulRow(&at).field("Port")?,
            },
        ))
    };
    let weights = Weights {
        passing: row.child("Weights").field("Passing")?,
        warning: row.child("Weights").field("Warning")?,
    };
    let (meta, mut optional) = read_meta(row, "Meta")?;
    let ports = row.child("Ports").each(|one| {
        Ok(NamedPort {
            name: one.field("Name")?,
            port: one.field("Port")?,
            default: one.field("Default")?,
        })
    })?;
    if !ports.is_empty() {
        optional.ports = ports.as_slice().into();
    }
    Ok(Some(ServiceSpec {
        tags: row.field("Tags")?,
        address: row.field("Address")?,
        port: Some(row.field("Port")?)
            .filter(|port| *port != 0)
            .or(ports.iter().find(|one| one.default).map(|one| one.port))
            .unwrap_or(0),
        socket_path: row.field("SocketPath")?,
        tagged_addresses: row
            .field::<BTreeMap<_, _>>("TaggedAddresses")?
            .into_iter()
            .map(address)
            .collect::<Result<_, String>>()?,
        meta,
        optional,
        weights: if weights.broken_rule().is_none() {
            weights
        } else {
            Weights::default()
        },
        tag_authority: if row.field("EnableTagOverride")? {
            TagAuthority::Catalog
        } else {
            TagAuthority::Agent
        },
        mesh: row.child("Connect").field::<bool>("Native")?.then(|| {
            Box::new(Mesh {
                native: true,
                ..Mesh::default()
            })
        }),
        ..ServiceSpec::new(row.text("ID")?, row.text("Service")?)
    }))
}

/// Removes the metadata for which Consul would reject a service.
pub fn drop_rejected_meta(service: &mut ServiceSpec) {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let mut kept = 0;

    service.meta.retain(|key, value| {
        let is_valid = (1..=MAX_META_KEY_BYTES).contains(&key.len())
            && key.bytes().all(is_plain)
            && !key.starts_with("consul-")
            && value.len() <= MAX_META_VALUE_BYTES;
        kept += usize::from(is_valid);
        is_valid && kept <= MAX_META_PAIRS
    });
}

/// Whether the instance is a proxy of Consul's service mesh.
pub fn is_proxy(service: &ServiceSpec) -> bool {
    service
        .mesh
        .as_ref()
        .is_some_and(|mesh| !mesh.kind.is_empty())
}

/// An instance in Consul's JSON.
pub fn service_json(service: &ServiceSpec) -> Value {
    let addresses: BTreeMap<_, _> = service
        .tagged_addresses
        .iter()
        .map(|(tag, at)| (tag, json!({"Address": at.address, "Port": at.port})))
        .collect();
    compact(json!({
        "ID": service.id, "Service": service.name, "Tags": service.tags, "Address": service.address, "Port": service.port,
        "SocketPath": service.socket_path, "TaggedAddresses": (!addresses.is_empty()).then_some(addresses),
        "Meta": meta_json(&service.meta, &service.optional), "Locality": service.optional.locality(),
        "Weights": {"Passing": service.weights.passing, "Warning": service.weights.warning},
        "EnableTagOverride": service.tag_authority == TagAuthority::Catalog,
        "Connect": service.mesh.as_ref().map(|mesh| json!({"Native": mesh.native})),
    }))
}

/// Parses one of Consul's checks.
pub fn read_check(row: ConsulRow<'_>) -> Result<CheckSpec, String> {
    row.check_tenancy()?;
    let definition = compact(Value::Object(row.field("Definition")?)).to_string();
    Ok(CheckSpec {
        id: row.field("CheckID")?,
        name: row.field("Name")?,
        status: CatalogStatus::parse(row.text("Status")?),
        notes: row.field("Notes")?,
        output: row.field("Output")?,
        service_id: row.field("ServiceID")?,
        kind: row.field("Type")?,
        interval: row.field("Interval")?,
        timeout: row.field("Timeout")?,
        definition: stored_definition(definition.as_bytes())
            .map_err(|error| format!("Definition: {}", error.text))?,
    })
}

/// A check of `node` in Consul's JSON.
pub fn check_json(node: &NodeName, check: &CheckSpec) -> Value {
    compact(json!({
        "Node": node.as_str(), "CheckID": check.id, "Name": check.name, "Status": check.status.as_str(), "Notes": check.notes,
        "Output": check.output, "ServiceID": check.service_id, "Type": check.kind, "Interval": check.interval, "Timeout": check.timeout,
        "Definition": serde_json::from_str::<Value>(&check.definition).ok(),
    }))
}

/// Spells `id` as `rows` does, and returns whether it is among them. Consul's references ignore case.
pub(super) fn respell<T>(id: &mut String, rows: &BTreeMap<String, T>) -> bool {
    rows.contains_key(id)
        || rows
            .keys()
            .find(|known| known.eq_ignore_ascii_case(id))
            .is_some_and(|known| {
                id.clone_from(known);
                true
            })
}

/// Removes the checks of missing services, and returns their number.
pub fn drop_orphaned_checks(rows: &mut NodeRows) -> usize {
    rows.checks
        .extract_if(.., |_, (check, _)| {
            !check.service_id.is_empty() && !respell(&mut check.service_id, &rows.services)
        })
        .count()
}
