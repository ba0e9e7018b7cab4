//! An instance with its check, in the catalog's JSON.

use super::objects::nullable;
use muster_model::NamedPort;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The type of the checks that the sync owns.
pub(super) const READINESS: &str = "kubernetes-readiness";

/// The fields of an instance that the sync sets. Two instances are equal if these serialize alike.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct InstanceFields {
    #[serde(rename = "ID")]
    pub id: String,
    pub service: String,
    #[serde(deserialize_with = "nullable")]
    pub tags: Vec<String>,
    pub address: String,
    pub port: i64,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<NamedPort>,
    #[serde(deserialize_with = "nullable")]
    pub meta: BTreeMap<String, String>,
    pub weights: InstanceWeights,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<InstanceZone>,
    #[serde(skip_serializing)]
    pub modify_index: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceWeights {
    pub passing: u16,
    pub warning: u16,
}

impl Default for InstanceWeights {
    fn default() -> InstanceWeights {
        InstanceWeights {
            passing: 1,
            warning: 1,
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct InstanceZone {
    pub zone: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReadinessCheck {
    pub id: String,
    pub is_ready: bool,
}

/// An instance as the API's objects give it. Its JSON takes a third of the memory of its fields.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WantedRow {
    pub id: Arc<str>,
    pub service: Box<str>,
    pub json: Arc<str>,
    pub check: Option<ReadinessCheck>,
}

impl WantedRow {
    pub(super) fn new(fields: &InstanceFields, check: Option<ReadinessCheck>) -> WantedRow {
        WantedRow {
            id: fields.id.as_str().into(),
            service: fields.service.as_str().into(),
            json: fields.json(),
            check,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.check.as_ref().is_none_or(|check| check.is_ready)
    }
}

/// An instance as the catalog has it.
#[derive(Debug, Deserialize)]
#[serde(from = "InstanceFields")]
pub(super) struct ListedRow {
    pub id: Arc<str>,
    pub json: Arc<str>,
    pub modify_index: u64,
    /// Its checks of the type [`READINESS`].
    pub checks: Vec<ReadinessCheck>,
}

impl From<InstanceFields> for ListedRow {
    fn from(fields: InstanceFields) -> ListedRow {
        ListedRow {
            id: fields.id.as_str().into(),
            json: fields.json(),
            modify_index: fields.modify_index,
            checks: Vec::new(),
        }
    }
}

impl InstanceFields {
    fn json(&self) -> Arc<str> {
        let text = serde_json::to_string(self).expect("texts and numbers are JSON");
        text.into()
    }

    pub(super) fn of_json(json: &str) -> InstanceFields {
        serde_json::from_str(json).expect("it was serialized from these fields")
    }
}

/// What a dry run would do to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeKind {
    /// Register it.
    Add,
    /// Change it in place.
    Update,
    /// Deregister it.
    Remove,
}

/// A row of a dry run's result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedChange {
    /// What would happen.
    pub change: ChangeKind,
    /// The service's name.
    pub service: String,
    /// The instance's ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its address.
    pub address: String,
    /// Its default port.
    pub port: i64,
    /// What an update would change, such as `Tags` or `Check`.
    pub fields: Vec<String>,
}

impl PlannedChange {
    pub(super) fn of(change: ChangeKind, json: &str) -> PlannedChange {
        let fields = InstanceFields::of_json(json);
        PlannedChange {
            change,
            service: fields.service,
            id: fields.id,
            address: fields.address,
            port: fields.port,
            fields: Vec::new(),
        }
    }

    pub(super) fn of_update(before: &ListedRow, after: &WantedRow) -> PlannedChange {
        let [old, new] = [&before.json, &after.json].map(|json| {
            serde_json::from_str::<BTreeMap<String, serde_json::Value>>(json)
                .expect("it is an object")
        });

        let dropped = old.keys().filter(|key| !new.contains_key(*key));
        let changed = new.keys().filter(|key| old.get(*key) != new.get(*key));
        let mut fields = Vec::from_iter(changed.chain(dropped).cloned());
        if before.checks != after.check.as_slice() {
            fields.push("Check".to_owned());
        }

        PlannedChange {
            fields,
            ..PlannedChange::of(ChangeKind::Update, &after.json)
        }
    }
}
