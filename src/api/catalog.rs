//! JSON encoding of catalog nodes and service instances.

use super::document::Document;
use super::json::{Layout, to_vec};
use muster_model::{CatalogFields, Datacenter, Mesh, RegionAndZone, TagAuthority};
use muster_state::nodes::Node;
use muster_state::services::{Service, TaggedAddress};
use serde::Serialize;
use std::sync::Arc;

/// Writes a node, as `/v1/catalog/nodes` lists it.
pub fn write_node(to: &mut Document, node: &Node, datacenter: &Datacenter) {
    write_node_fields(to, node, datacenter);
    to.raw(",\"Meta\":");
    write_node_meta(to, node);
    write_optional(to, ",\"Locality\":", node.spec.optional.locality());
    write_indexes(to, node.create_index, node.modify_index);
}

/// The fields both shapes of a node begin with.
fn write_node_fields(to: &mut Document, node: &Node, datacenter: &Datacenter) {
    to.raw("{\"ID\":");
    to.id(node.spec.id);
    to.raw(",\"Node\":");
    to.text(node.spec.name.as_str());
    to.raw(",\"Address\":");
    to.text(&node.spec.address);
    to.raw(",\"Datacenter\":");
    to.text(datacenter.as_str());
    to.raw(",\"TaggedAddresses\":");
    write_node_addresses(to, node);
}

pub(super) fn write_node_addresses(to: &mut Document, node: &Node) {
    match node.spec.tagged_addresses.is_empty() && node.spec.optional.has_empty_addresses {
        true => to.raw("{}"),
        false => to.map_or_null(&node.spec.tagged_addresses),
    }
}

pub(super) fn write_node_meta(to: &mut Document, node: &Node) {
    let pairs = node
        .spec
        .meta
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    write_meta(to, pairs, &node.spec.optional);
}

fn write_meta<'a>(
    to: &mut Document,
    pairs: impl ExactSizeIterator<Item = (&'a str, &'a str)>,
    optional: &CatalogFields,
) {
    if pairs.len() == 0 && !optional.has_empty_meta {
        to.raw("null")
    } else {
        to.object(pairs, Document::text)
    }
}

fn write_optional(to: &mut Document, name: &str, value: Option<impl Serialize>) {
    if let Some(value) = value {
        to.raw(name);
        to.raw(&String::from_utf8_lossy(&to_vec(Layout::Compact, &value)));
    }
}

/// The fields every row ends with.
pub(super) fn write_indexes(to: &mut Document, create_index: u64, modify_index: u64) {
    to.raw(",\"CreateIndex\":");
    to.index(create_index);
    to.raw(",\"ModifyIndex\":");
    to.index(modify_index);
    to.raw("}");
}

/// How a list without items is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EmptyList {
    /// `[]`: catalog, health and agent.
    List,
    /// `null`, as Go has it: the UI's own endpoints, transactions, results of prepared queries.
    Null,
}

/// Writes tags.
pub(super) fn write_tags(to: &mut Document, tags: &[Arc<str>], blank: EmptyList) {
    match blank {
        EmptyList::Null if tags.is_empty() => to.raw("null"),
        EmptyList::List | EmptyList::Null => to.texts(tags.iter().map(|tag| &**tag)),
    }
}

/// Writes an instance as it was registered, as its node's list has it.
pub fn write_service(to: &mut Document, service: &Service, blank: EmptyList) {
    write_service_in(to, service, service.optional().locality(), blank);
}

/// The same with a `locality` that it may have inherited.
pub(crate) fn write_service_in(
    to: &mut Document,
    service: &Service,
    locality: Option<RegionAndZone<'_>>,
    blank: EmptyList,
) {
    to.raw("{");
    if let Some(mesh) = service.mesh().filter(|mesh| !mesh.kind.is_empty()) {
        to.raw("\"Kind\":");
        to.text(&mesh.kind);
        to.raw(",");
    }
    to.raw("\"ID\":");
    to.text(service.id());
    to.raw(",\"Service\":");
    to.text(service.name());
    to.raw(",\"Tags\":");
    write_tags(to, service.tags(), blank);
    to.raw(",\"Address\":");
    to.text(service.address());
    write_tagged_addresses(to, ",\"TaggedAddresses\":", service.tagged_addresses());
    to.raw(",\"Meta\":");
    write_meta(to, service.meta().iter(), service.optional());
    if service.port() != 0 {
        to.raw(",\"Port\":");
        to.number(service.port());
    }
    write_optional(to, ",\"Ports\":", service.optional().ports());
    if !service.socket_path().is_empty() {
        to.raw(",\"SocketPath\":");
        to.text(service.socket_path());
    }
    to.raw(",\"Weights\":");
    write_weights(to, service);
    to.raw(",\"EnableTagOverride\":");
    to.truth(service.tag_authority() == TagAuthority::Catalog);
    write_optional(to, ",\"Locality\":", locality);
    to.raw(",\"Proxy\":");
    write_proxy(to, service.mesh());
    to.raw(",\"Connect\":");
    write_connect(to, service.mesh());
    write_indexes(to, service.create_index(), service.modify_index());
}

/// Omitted if empty.
fn write_tagged_addresses(to: &mut Document, name: &str, addresses: &[TaggedAddress]) {
    if addresses.is_empty() {
        return;
    }
    to.raw(name);
    to.object(
        addresses.iter().map(|tagged| (&*tagged.tag, tagged)),
        |to, tagged| {
            to.raw("{\"Address\":");
            to.text(&tagged.address);
            to.raw(",\"Port\":");
            to.number(tagged.port);
            to.raw("}");
        },
    );
}

fn write_weights(to: &mut Document, service: &Service) {
    let weights = service.weights();
    to.raw("{\"Passing\":");
    to.number(weights.passing);
    to.raw(",\"Warning\":");
    to.number(weights.warning);
    to.raw("}");
}

fn write_proxy(to: &mut Document, mesh: Option<&Mesh>) {
    match mesh.map_or("", |mesh| &mesh.proxy) {
        "" => to.raw("{\"Mode\":\"\",\"MeshGateway\":{},\"Expose\":{}}"),
        proxy => to.raw(proxy),
    }
}

fn write_connect(to: &mut Document, mesh: Option<&Mesh>) {
    to.raw(if mesh.is_some_and(|mesh| mesh.native) {
        "{\"Native\":true}"
    } else {
        "{}"
    });
}

/// Writes an instance with its node, flat, as `/v1/catalog/service/` lists it.
pub fn write_catalog_service(
    to: &mut Document,
    node: &Node,
    service: &Service,
    datacenter: &Datacenter,
) {
    write_node_fields(to, node, datacenter);
    to.raw(",\"NodeMeta\":");
    write_node_meta(to, node);
    to.raw(",\"ServiceKind\":");
    to.text(service.mesh().map_or("", |mesh| &mesh.kind));
    to.raw(",\"ServiceID\":");
    to.text(service.id());
    to.raw(",\"ServiceName\":");
    to.text(service.name());
    to.raw(",\"ServiceTags\":");
    write_tags(to, service.tags(), EmptyList::List);
    to.raw(",\"ServiceAddress\":");
    to.text(service.address());
    write_tagged_addresses(
        to,
        ",\"ServiceTaggedAddresses\":",
        service.tagged_addresses(),
    );
    to.raw(",\"ServiceWeights\":");
    write_weights(to, service);
    to.raw(",\"ServiceMeta\":");
    to.object(service.meta().iter(), Document::text);
    to.raw(",\"ServicePort\":");
    to.number(service.port());
    write_optional(to, ",\"ServicePorts\":", service.optional().ports());
    let locality = service.optional().locality_on(&node.spec.optional);
    write_optional(to, ",\"ServiceLocality\":", locality);
    to.raw(",\"ServiceSocketPath\":");
    to.text(service.socket_path());
    to.raw(",\"ServiceEnableTagOverride\":");
    to.truth(service.tag_authority() == TagAuthority::Catalog);
    to.raw(",\"ServiceProxy\":");
    write_proxy(to, service.mesh());
    to.raw(",\"ServiceConnect\":");
    write_connect(to, service.mesh());
    write_indexes(to, service.create_index(), service.modify_index());
}

#[cfg(test)]
mod tests;
