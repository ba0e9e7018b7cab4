//! `catalog`: datacenters, nodes and services, as the servers know them.

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{QueryParams, ServerFlags, path};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use super::table::{header, table};
use muster_model::visible;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NODE_FLAGS: &[FlagSpec] = &[
    switch("detailed", "Show full IDs, tagged addresses and metadata."),
    value(
        "filter",
        "expression",
        "List only nodes that match this filter.",
    ),
    FORMAT,
    value(
        "near",
        "node",
        "Sort by estimated round-trip time from this node; _agent means the local agent.",
    ),
    NODE_META,
    value("service", "name", "List only nodes that run this service."),
];

pub(super) const SERVICE_FLAGS: &[FlagSpec] = &[
    value(
        "filter",
        "expression",
        "Filter instances by ServiceName, ServiceTags, etc.; with -node, by Service, Tags, etc.",
    ),
    FORMAT,
    value("node", "name", "List only the services of this node."),
    NODE_META,
    switch("tags", "Also show each service's tags."),
];

const NODE_META: FlagSpec = value(
    "node-meta",
    "key=value",
    "Match only nodes with this metadata. May be repeated.",
);

pub(super) fn datacenters(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let names: Vec<String> = call
        .client()?
        .json("/v1/catalog/datacenters", QueryParams::default())
        .map_err(|e| format!("Error listing datacenters: {e}"))?;
    match OutputFormat::of(&call.args)? {
        OutputFormat::Json => Ok(Report::json(&names)),
        OutputFormat::Pretty => Ok(Report::text(lines(&names))),
    }
}

fn lines<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    names
        .into_iter()
        .map(|name| format!("{}\n", visible(name)))
        .collect()
}

/// A node. Service instance lists carry its metadata under a different field name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListedNode {
    #[serde(default, rename = "ID")]
    id: String,
    node: String,
    #[serde(default)]
    address: String,
    #[serde(default)]
    datacenter: String,
    #[serde(default)]
    tagged_addresses: Option<BTreeMap<String, String>>,
    #[serde(default, alias = "NodeMeta")]
    meta: Option<BTreeMap<String, String>>,
}

pub(super) fn nodes(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let args = &call.args;
    let query = with_node_meta(QueryParams::default(), args)?
        .with_some("near", args.value("near"))
        .with_some("filter", args.value("filter"));
    let query = query.with_server_flags(args);
    let target = match args.value("service") {
        None => "/v1/catalog/nodes".to_owned(),
        Some(service) => format!("/v1/catalog/service/{}", path(service)),
    };
    let mut found: Vec<ListedNode> = call
        .client()?
        .json(&target, query)
        .map_err(|e| format!("Error listing nodes: {e}"))?;
    let mut seen = BTreeSet::new();
    found.retain(|node| seen.insert(node.node.clone()));
    match OutputFormat::of(args)? {
        OutputFormat::Json => Ok(Report::json(&found)),
        OutputFormat::Pretty if found.is_empty() => Ok(Report::nothing(
            "No nodes match the given query - try expanding your search. With ACLs, check the token.",
        )),
        OutputFormat::Pretty => Ok(Report::text(if args.is_on("detailed") {
            detailed(&found)
        } else {
            standard(&found)
        })),
    }
}

fn standard(nodes: &[ListedNode]) -> String {
    let short = |id: &str| id.chars().take(8).collect::<String>();
    let row = |node: &ListedNode| {
        [
            node.node.clone(),
            short(&node.id),
            node.address.clone(),
            node.datacenter.clone(),
        ]
    };
    let rows: Vec<_> = [header(["Node", "ID", "Address", "DC"])]
        .into_iter()
        .chain(nodes.iter().map(row))
        .collect();
    table(&rows)
}

fn detailed(nodes: &[ListedNode]) -> String {
    let pairs = |map: &Option<BTreeMap<String, String>>| {
        let pairs: Vec<String> = map
            .iter()
            .flatten()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        pairs.join(", ")
    };
    let row = |node: &ListedNode| {
        let ListedNode {
            id,
            node: name,
            address,
            datacenter,
            tagged_addresses,
            meta,
        } = node;
        [
            name.clone(),
            id.clone(),
            address.clone(),
            datacenter.clone(),
            pairs(tagged_addresses),
            pairs(meta),
        ]
    };
    let titles = header(["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"]);
    let rows: Vec<_> = [titles].into_iter().chain(nodes.iter().map(row)).collect();
    table(&rows)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedServices {
    services: BTreeMap<String, InstanceListing>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InstanceListing {
    service: String,
    #[serde(default)]
    tags: Option<Vec<String>>,
}

pub(super) fn services(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let args = &call.args;
    let query = with_node_meta(QueryParams::default(), args)?
        .with_some("filter", args.value("filter"))
        .with_server_flags(args);
    let failed = |e| format!("Error listing services: {e}");
    let client = call.client()?;
    let found: BTreeMap<String, BTreeSet<String>> = match args.value("node") {
        None => client.json("/v1/catalog/services", query).map_err(failed)?,
        Some(node) => {
            let of_node: Option<ListedServices> = client
                .json(&format!("/v1/catalog/node/{}", path(node)), query)
                .map_err(failed)?;
            let mut tags: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for instance in of_node
                .into_iter()
                .flat_map(|of_node| of_node.services.into_values())
            {
                tags.entry(instance.service)
                    .or_default()
                    .extend(instance.tags.into_iter().flatten());
            }
            tags
        }
    };
    match OutputFormat::of(args)? {
        OutputFormat::Json => Ok(Report::json(&found)),
        OutputFormat::Pretty if found.is_empty() => Ok(Report::nothing(
            "No services match the given query - try expanding your search. With ACLs, check the token.",
        )),
        OutputFormat::Pretty if args.is_on("tags") => {
            let row = |(name, tags): (&String, &BTreeSet<String>)| {
                [
                    name.clone(),
                    tags.iter().cloned().collect::<Vec<_>>().join(","),
                ]
            };
            Ok(Report::text(table(
                &found.iter().map(row).collect::<Vec<_>>(),
            )))
        }
        OutputFormat::Pretty => Ok(Report::text(lines(found.keys()))),
    }
}

/// Consul's flag is `key=value` and its parameter `key:value`.
fn with_node_meta(query: QueryParams, args: &Args) -> Result<QueryParams, String> {
    args.values("node-meta").try_fold(query, |query, pair| {
        let (key, value) = pair.split_once('=').ok_or_else(|| {
            format!("invalid value {pair:?} for flag -node-meta: must be key=value")
        })?;
        Ok(query.with("node-meta", format!("{key}:{value}")))
    })
}
