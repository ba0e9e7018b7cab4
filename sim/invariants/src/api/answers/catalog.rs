//! Reads of nodes, instances, checks and coordinates.

use super::{ModelRead, ModelResponse, with_version};
use crate::api::pattern::closed;
use crate::state_model::CatalogNode;
use crate::state_model::{NodeVersions, Permissions, StateModel};
use muster_model::ServiceSpec;
use muster_state::checks::CheckSpec;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A node with the versions of its rows.
#[derive(Clone, Copy)]
pub(in crate::api) struct ModelNode<'a> {
    pub rows: &'a CatalogNode,
    versions: &'a NodeVersions,
}

/// An instance on its node.
#[derive(Clone, Copy)]
pub(in crate::api) struct ModelInstance<'a> {
    pub node: ModelNode<'a>,
    pub spec: &'a ServiceSpec,
}

impl<'a> ModelNode<'a> {
    fn visible(model: &'a StateModel, may: &'a Permissions) -> impl Iterator<Item = ModelNode<'a>> {
        let all = model.catalog.nodes.iter().map(|(key, rows)| ModelNode {
            rows,
            versions: &model.versions[key],
        });
        all.filter(|node| may.reads("node", node.name()))
    }

    pub fn name(self) -> &'a str {
        self.rows.node.name.as_str()
    }

    fn instances(self, may: &'a Permissions) -> impl Iterator<Item = ModelInstance<'a>> {
        self.rows
            .services
            .values()
            .filter(|spec| may.reads("service", &spec.name))
            .map(move |spec| ModelInstance { node: self, spec })
    }

    fn checks(self, may: &'a Permissions) -> impl Iterator<Item = Value> {
        let is_visible = move |check: &&CheckSpec| {
            self.rows
                .services
                .get(&check.service_id)
                .is_none_or(|it| may.reads("service", &it.name))
        };
        self.rows
            .checks
            .values()
            .filter(is_visible)
            .map(move |check| self.check(check))
    }

    fn fields(self) -> Value {
        let node = &self.rows.node;
        json!({"ID": node.id.map(|id| id.to_string()), "Node": self.name(), "Address": node.address, "Meta": node.meta})
    }

    fn json(self) -> Value {
        with_version(self.fields(), self.versions.node)
    }

    fn check(self, check: &CheckSpec) -> Value {
        let service = self.rows.services.get(&check.service_id);
        let row = json!({
            "Node": self.name(), "CheckID": check.id, "Status": check.status.as_str(), "Output": check.output, "Notes": check.notes,
            "ServiceID": check.service_id, "ServiceName": service.map(|it| &it.name), "ServiceTags": service.map(|it| &it.tags),
        });
        with_version(row, self.versions.checks[&check.id])
    }

    fn whole(self, may: &Permissions) -> Value {
        let mut row = self.fields();
        (row["Services"], row["Checks"]) = (
            self.instances(may).map(ModelInstance::json).collect(),
            self.checks(may).collect(),
        );
        row
    }
}

impl<'a> ModelInstance<'a> {
    /// The visible instances of a service, whatever the case of its name.
    pub fn of(
        model: &'a StateModel,
        may: &'a Permissions,
        service: &str,
    ) -> Vec<ModelInstance<'a>> {
        let all = ModelNode::visible(model, may).flat_map(|node| node.instances(may));
        all.filter(|instance| instance.spec.name.eq_ignore_ascii_case(service))
            .collect()
    }

    pub fn has_tag(self, tag: &str) -> bool {
        self.spec
            .tags
            .iter()
            .any(|own| own.eq_ignore_ascii_case(tag))
    }

    /// Its own checks and its node's.
    pub fn checks(self) -> impl Iterator<Item = &'a CheckSpec> {
        self.node.rows.checks_of(&self.spec.id)
    }

    fn json(self) -> Value {
        let ServiceSpec {
            id,
            name,
            tags,
            address,
            port,
            meta,
            ..
        } = self.spec;
        let mut row = json!({"ID": id, "Service": name, "Tags": tags, "Address": address, "Port": port, "Meta": meta});
        if let Some(locality) = self.spec.optional.locality() {
            row["Locality"] = json!({"Region": locality.region, "Zone": locality.zone});
        }
        with_version(row, self.node.versions.services[id])
    }

    fn flat(self) -> Value {
        let (
            ServiceSpec {
                id,
                name,
                tags,
                address,
                port,
                meta,
                ..
            },
            node,
        ) = (self.spec, &self.node.rows.node);
        let row = json!({
            "Node": self.node.name(), "Address": node.address, "NodeMeta": node.meta, "ServiceID": id, "ServiceName": name,
            "ServiceTags": tags, "ServiceAddress": address, "ServicePort": port, "ServiceMeta": meta,
        });
        with_version(row, self.node.versions.services[id])
    }

    /// The row of `/v1/health/service/`.
    pub fn health(self) -> Value {
        json!({"Node": self.node.json(), "Service": self.json(), "Checks": self.checks().map(|check| self.node.check(check)).collect::<Vec<_>>()})
    }
}

impl<'a> ModelRead<'a> {
    pub(super) fn catalog(self) -> Option<ModelResponse> {
        let (url, may) = (&self.call.url, self.may);
        let nodes = || ModelNode::visible(self.model, may).filter(|node| self.has_node_meta(*node));
        let named = |name: &str| nodes().find(|node| node.name().eq_ignore_ascii_case(name));
        let named_or_id = |text: &str| {
            named(text).or_else(|| {
                nodes().find(|node| node.rows.node.id.is_some_and(|id| id.to_string() == text))
            })
        };
        let list = |rows: &mut dyn Iterator<Item = Value>| {
            ModelResponse::ok(
                rows.filter(|row| self.passes_filter(row))
                    .collect::<Value>(),
            )
        };
        Some(match url.segments()[..] {
            ["catalog", "nodes"] => list(&mut nodes().map(ModelNode::json)),
            ["catalog", "services"] => self.service_names(),
            ["catalog", "service", name] => {
                list(&mut self.instances(name).map(ModelInstance::flat))
            }
            ["catalog", "node", text] => ModelResponse::ok(named_or_id(text).map(|node| {
                let services = node
                    .instances(may)
                    .map(|it| (it.spec.id.clone(), it.json()))
                    .filter(|(_, row)| self.passes_filter(row));
                json!({"Node": node.json(), "Services": closed(services)})
            })),
            ["catalog", "node-services", text] => {
                let (node, json) = (named_or_id(text), ModelInstance::json);
                let services: Vec<Value> = node
                    .iter()
                    .flat_map(|node| node.instances(may))
                    .map(json)
                    .collect();
                ModelResponse::ok(json!({"Node": node.map(ModelNode::json), "Services": services}))
            }
            ["health", "service", name] => {
                let is_wanted = |it: &ModelInstance<'_>| {
                    !url.has("passing")
                        || it.checks().all(|check| check.status.as_str() == "passing")
                };
                list(
                    &mut self
                        .instances(name)
                        .filter(is_wanted)
                        .map(ModelInstance::health),
                )
            }
            ["health", "checks", name] => list(&mut self.instances(name).flat_map(|it| {
                it.checks()
                    .filter(|check| !check.service_id.is_empty())
                    .map(move |check| it.node.check(check))
            })),
            ["health", "state", word] => list(
                &mut nodes()
                    .flat_map(|node| node.checks(may))
                    .filter(|row| word == "any" || row["Status"] == word),
            ),
            ["health", "node", name] => {
                list(&mut named(name).into_iter().flat_map(|node| node.checks(may)))
            }
            ["health", "history", name] => {
                let checks = self.instances(name).flat_map(|it| {
                    it.checks()
                        .map(move |check| ((it.node.name(), &check.id), check.status.as_str()))
                });
                let rows = checks.collect::<BTreeMap<_, _>>().into_iter();
                list(&mut rows.map(
                    |((node, id), status)| json!({"Node": node, "CheckID": id, "Status": status}),
                ))
            }
            ["internal", "ui", "nodes"] => list(&mut nodes().map(|node| node.whole(may))),
            ["internal", "ui", "node", name] => named(name)
                .map_or(ModelResponse::status(404), |node| {
                    ModelResponse::ok(node.whole(may))
                }),
            ["coordinate", "nodes"] => list(&mut nodes().filter_map(|node| self.coordinate(node))),
            // The agent denies it by the permissions in its own datacenter, before the servers filter it.
            ["coordinate", "node", _]
                if self.call.secret().is_some() && self.call.status() == Some(403) =>
            {
                ModelResponse::status(403)
            }
            ["coordinate", "node", name] => named(name)
                .and_then(|node| self.coordinate(node))
                .map_or(ModelResponse::status(404), |row| ModelResponse::ok([row])),
            _ => return None,
        })
    }

    fn instances(self, service: &str) -> impl Iterator<Item = ModelInstance<'a>> {
        let is_wanted = move |it: &ModelInstance<'_>| {
            self.has_node_meta(it.node) && self.call.url.all("tag").all(|tag| it.has_tag(tag))
        };
        ModelInstance::of(self.model, self.may, service)
            .into_iter()
            .filter(is_wanted)
    }

    /// Without a condition on nodes, the list of names needs no permission on them.
    fn service_names(self) -> ModelResponse {
        let (all, url) = (Permissions::all(), &self.call.url);
        let nodes = ModelNode::visible(
            self.model,
            if url.has("node-meta") || url.has("filter") {
                self.may
            } else {
                &all
            },
        );
        let mut names: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for instance in nodes
            .filter(|node| self.has_node_meta(*node))
            .flat_map(|node| node.instances(self.may))
        {
            if !url.has("filter") || self.passes_filter(&instance.flat()) {
                names
                    .entry(instance.spec.name.clone())
                    .or_default()
                    .extend(instance.spec.tags.iter().map(String::as_str));
            }
        }
        ModelResponse::ok(closed(
            names.into_iter().map(|(name, tags)| (name, json!(tags))),
        ))
    }

    fn coordinate(self, node: ModelNode<'_>) -> Option<Value> {
        let key = node.name().to_lowercase();
        let coordinate = self.model.coordinates.get(&key)?;

        // ACL rules are case-sensitive, and the row keeps the spelling that the node had at its update.
        if !self.may.reads("node", &self.model.coordinate_names[&key]) {
            return None;
        }

        Some(json!({"Coord": {"Error": coordinate.error, "Height": coordinate.height}}))
    }

    fn has_node_meta(self, node: ModelNode<'_>) -> bool {
        let mut wanted = self
            .call
            .url
            .all("node-meta")
            .filter_map(|pair| pair.split_once(':'));
        wanted.all(|(key, value)| node.rows.node.meta.get(key).is_some_and(|own| own == value))
    }

    /// The model knows filters of the form `Field.Field==value`.
    fn passes_filter(self, row: &Value) -> bool {
        let Some(filter) = self.call.url.param("filter") else {
            return true;
        };
        let select = |selector: &str| selector.split('.').fold(row, |row, field| &row[field]);

        if let Some((value, selector)) = filter.split_once("%20in%20") {
            let mut items = select(selector).as_array().into_iter().flatten();
            return items.any(|item| *item == value.replace("%22", ""));
        }
        let condition = filter.split_once("==");
        condition.is_none_or(|(selector, value)| select(selector) == value)
    }
}
