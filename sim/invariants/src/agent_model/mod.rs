//! The reference model of what agents hold outside Raft: registrations from the API and from files, the status of
//! checks, member tags, user events and DNS settings. Definitions are the JSON that an operator writes.

mod answers;
pub mod filters;
#[cfg(test)]
mod tests;

pub use answers::{Expectation, Observable};

use serde_json::{Value, json};
use sim_record::{HostId, PlanSyntax};
use std::collections::{BTreeMap, BTreeSet};

/// From the best to the worst. The model stores a status as its position here.
pub const STATUSES: [&str; 3] = ["passing", "warning", "critical"];
const CRITICAL: usize = 2;

/// A service or a check.
#[derive(Debug, Clone)]
pub struct ModelDefinition {
    /// As it was registered.
    pub fields: Value,
    /// Whether it lasts only while a file defines it.
    pub is_from_file: bool,
    /// The status of a TTL check; `None` if only the next heartbeat determines it.
    pub heartbeat: Option<usize>,
}

/// One agent.
#[derive(Debug, Clone, Default)]
pub struct AgentModel {
    /// By ID.
    pub services: BTreeMap<String, ModelDefinition>,
    /// By ID, with those of maintenance.
    pub checks: BTreeMap<String, ModelDefinition>,
    /// The reloadable part of its configuration.
    pub files: Value,
    /// Its member tags.
    pub tags: BTreeMap<String, String>,
    /// The payloads of the events that its handler must have received.
    pub events: Vec<String>,
    /// Whether its disk may have lost the record of the last events.
    pub may_repeat_events: bool,
}

/// The agents of a datacenter.
#[derive(Debug, Clone, Default)]
pub struct PoolModel {
    /// By host.
    pub agents: BTreeMap<HostId, AgentModel>,
    /// The result of each target that checks probe: a status, or a higher number for a timeout.
    pub targets: [usize; 3],
}

impl ModelDefinition {
    fn grants_tag(&self) -> bool {
        self.fields["grants_tag"].is_string()
    }
}

impl AgentModel {
    /// Registers a service with its checks. It keeps its other checks.
    pub fn put_service(&mut self, fields: &Value, is_from_file: bool) {
        self.services.insert(
            text(&fields["id"]).into(),
            ModelDefinition {
                fields: fields.clone(),
                is_from_file,
                heartbeat: None,
            },
        );
        list(&fields["checks"]).for_each(|check| self.put_check(check, is_from_file));
    }

    /// Applies the body of a `PATCH` to a service that exists.
    pub fn edit_service(&mut self, id: &str, edit: &Value) {
        let service = &mut self.services.get_mut(id).expect("it is registered").fields;

        let before = edit.get("Tags").unwrap_or(&service["tags"]);
        let all = list(before).chain(list(&edit["AddTags"]));
        let kept = all.filter(|tag| list(&edit["RemoveTags"]).all(|other| other != *tag));
        service["tags"] = json!(BTreeSet::from_iter(kept.map(text)));

        for (field, changes) in [("meta", &edit["Meta"]), ("weights", &edit["Weights"])] {
            let pairs = service[field].as_object_mut().expect("it is generated");
            for (key, value) in changes.as_object().into_iter().flatten() {
                pairs.insert(key.to_lowercase(), value.clone());
            }
            pairs.retain(|_, value| !value.is_null());
        }
    }

    /// Whether an edit of the service must be refused.
    pub fn is_owned_by_file(&self, id: &str) -> bool {
        list(&self.files["services"]).any(|service| service["id"] == id)
    }

    /// Registers a check. One that exists keeps its status, unless it becomes a tag check or ceases to be one.
    pub fn put_check(&mut self, fields: &Value, is_from_file: bool) {
        let (id, initial) = (
            text(&fields["id"]),
            STATUSES
                .iter()
                .position(|status| fields["status"] == *status),
        );
        let heartbeat = self
            .checks
            .get(id)
            .filter(|old| old.fields["grants_tag"] == fields["grants_tag"])
            .map_or(initial, |old| old.heartbeat)
            .filter(|_| fields["ttl"].is_string());
        self.checks.insert(
            id.into(),
            ModelDefinition {
                fields: fields.clone(),
                is_from_file,
                heartbeat,
            },
        );
    }

    /// Deregisters a service with its checks.
    pub fn remove_service(&mut self, id: &str) {
        self.services.remove(id);
        self.checks
            .retain(|_, check| check.fields["service_id"] != id);
    }

    /// Files override the API, and what they no longer define is deregistered.
    pub fn reload(&mut self, files: Value) {
        let checks = || {
            list(&files["services"])
                .flat_map(|service| list(&service["checks"]))
                .chain(list(&files["checks"]))
        };
        self.services.retain(|id, service| {
            !service.is_from_file || list(&files["services"]).any(|it| it["id"] == *id)
        });
        self.checks.retain(|id, check| {
            let service = text(&check.fields["service_id"]);
            (service.is_empty() || self.services.contains_key(service))
                && (!check.is_from_file || checks().any(|it| it["id"] == *id))
        });
        list(&files["services"]).for_each(|service| self.put_service(service, true));
        list(&files["checks"]).for_each(|check| self.put_check(check, true));
        if files["member_tags"] != self.files["member_tags"] {
            self.tags = serde_json::from_value(files["member_tags"].clone()).unwrap_or_default();
        }
        self.files = files;
    }

    /// Only a graceful shutdown is sure to save the status of checks, and none saves that of tag checks.
    pub fn restart(&mut self, was_graceful: bool) {
        let (files, before) = (self.files.take(), self.checks.clone());
        self.reload(files);
        self.checks
            .iter_mut()
            .filter(|(id, _)| !was_graceful || !before.contains_key(*id))
            .for_each(|(_, check)| check.heartbeat = None);

        for check in self.checks.values_mut() {
            if check.grants_tag() && check.fields["ttl"].is_string() {
                check.heartbeat = Some(CRITICAL);
            }
        }
    }

    /// Turns maintenance of a service on or off; of the node if `service` is empty.
    pub fn set_maintenance(&mut self, service: &str, is_on: bool) {
        let id = if service.is_empty() {
            "_node_maintenance".to_owned()
        } else {
            format!("_service_maintenance:{service}")
        };
        match is_on {
            true => self.put_check(
                &json!({"id": id, "service_id": service, "notes": super::api::REASON}),
                false,
            ),
            false => drop(self.checks.remove(&id)),
        }
    }
}

impl PoolModel {
    /// The same agents, with the tags that checks grant among those of their services.
    fn with_granted_tags(&self) -> PoolModel {
        let mut shown = self.clone();
        for (host, agent) in &mut shown.agents {
            let passing = agent.checks.values();
            for check in passing.filter(|it| it.grants_tag() && self.status(*host, it) == 0) {
                let service = agent.services.get_mut(text(&check.fields["service_id"]));
                let tags = &mut service.expect("it has a service").fields["tags"];

                let all = list(tags).chain([&check.fields["grants_tag"]]);
                *tags = json!(BTreeSet::from_iter(all.map(text)));
            }
        }
        shown
    }

    /// The worst status among the checks of a service and of its node.
    fn health(&self, host: HostId, service: &str) -> usize {
        let agent = &self.agents[&host];
        if !service.is_empty() && !agent.services.contains_key(service) {
            return CRITICAL;
        }
        let checks = agent
            .checks
            .values()
            .filter(|check| ["", service].contains(&text(&check.fields["service_id"])));
        checks
            .filter(|check| !check.grants_tag())
            .map(|check| self.status(host, check))
            .max()
            .unwrap_or(0)
    }

    fn status(&self, host: HostId, check: &ModelDefinition) -> usize {
        match check.fields["alias_service"].as_str() {
            Some(service) => self.health(
                HostId::from_words(text(&check.fields["alias_node"])).unwrap_or(host),
                service,
            ),
            None => check
                .heartbeat
                .or_else(|| self.probe(&check.fields))
                .unwrap_or(CRITICAL),
        }
    }

    /// A script names its target in its argument, and an HTTP check in its path.
    fn probe(&self, check: &Value) -> Option<usize> {
        let parts = |kind| list(&check[kind]).filter_map(|part| self.probe(part));
        parts("all").max().or(parts("any").min()).or_else(|| {
            let target: usize = check["http"]
                .as_str()
                .or(check["args"][1].as_str())?
                .rsplit('/')
                .next()?
                .parse()
                .ok()?;
            Some(self.targets[target].min(CRITICAL))
        })
    }
}

/// A string, or else the empty one.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items of an array, or else none.
pub fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
