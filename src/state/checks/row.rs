//! A health check as stored in the catalog. Fields common to many checks are interned.

use super::CheckSpec;
use super::masked::masked_definition;
use crate::interner::RowInterner;
use crate::node_key::NodeKey;
use crate::services::{InstanceLabel, Service};
use muster_model::heap_size_by_fields;
use muster_model::{CatalogStatus, Index, NodeName};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A check in the catalog. Clones share all data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub(crate) home: Arc<NodeKey>,
    pub(crate) id: Arc<str>,
    shape: Arc<CheckShape>,
    status: CatalogStatus,
    pub(super) output: Arc<str>,
    owner: Option<Owner>,
    create_index: Index,
    modify_index: Index,
}

/// The instance a check belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    id: Arc<str>,
    label: Arc<InstanceLabel>,
}

/// The fields that the checks of a service's instances usually share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CheckShape {
    name: Box<str>,
    notes: Box<str>,
    kind: Box<str>,
    interval: Box<str>,
    timeout: Box<str>,
    definition: Box<str>,
}

impl Check {
    /// A row without interning, for use outside a catalog. `service` is the instance named by `spec.service_id`.
    pub fn new(
        node: &NodeName,
        spec: &CheckSpec,
        service: Option<&Service>,
        create_index: Index,
        modify_index: Index,
    ) -> Check {
        let home = Arc::new(NodeKey::from(node.clone()));
        Check::pooled(
            &mut RowInterner::default(),
            home,
            spec,
            service,
            create_index,
            modify_index,
        )
    }

    pub(crate) fn pooled(
        pools: &mut RowInterner,
        home: Arc<NodeKey>,
        spec: &CheckSpec,
        service: Option<&Service>,
        create_index: Index,
        modify_index: Index,
    ) -> Check {
        let shape = CheckShape {
            name: spec.name.as_str().into(),
            notes: spec.notes.as_str().into(),
            kind: spec.kind.as_str().into(),
            interval: spec.interval.as_str().into(),
            timeout: spec.timeout.as_str().into(),
            definition: spec.definition.as_str().into(),
        };
        let owner = service.map(|service| Owner {
            id: service.id.clone(),
            label: service.shape.label.clone(),
        });
        Check {
            home,
            id: spec.id.as_str().into(),
            shape: pools.check(shape),
            status: spec.status.clone(),
            output: pools.text(&spec.output),
            owner,
            create_index,
            modify_index,
        }
    }

    /// A copy for a renamed node.
    pub(crate) fn moved(&self, home: Arc<NodeKey>, index: Index) -> Check {
        Check {
            home,
            modify_index: index,
            ..self.clone()
        }
    }

    /// A copy with the instance's new name and tags.
    pub(crate) fn relabelled(&self, service: &Service, index: Index) -> Check {
        let owner = Owner {
            id: service.id.clone(),
            label: service.shape.label.clone(),
        };
        Check {
            owner: Some(owner),
            modify_index: index,
            ..self.clone()
        }
    }

    /// A copy for a reader that may not write the check. `None` if its definition holds no secret.
    pub fn masked(&self) -> Option<Check> {
        let shape = CheckShape {
            definition: masked_definition(self.definition())?.into(),
            ..CheckShape::clone(&self.shape)
        };
        Some(Check {
            shape: Arc::new(shape),
            ..self.clone()
        })
    }

    /// Sort key by what protects the check: its case-folded service, then its place.
    pub(super) fn place_by_service(&self) -> (&str, &str, &str) {
        let service = self.owner.as_ref().map_or("", |owner| &owner.label.folded);
        (service, &self.home.folded, &self.id)
    }

    /// Releases the parts interned by [`Check::pooled`].
    pub(crate) fn release(&self, pools: &mut RowInterner) {
        pools.release_check(&self.shape);
        pools.release_text(&self.output);
    }

    /// The node that the check is on.
    pub fn node(&self) -> &NodeName {
        &self.home.name
    }

    /// The lowercase node name.
    pub fn folded_node(&self) -> &str {
        &self.home.folded
    }

    /// Sort key across nodes: lowercase node name and check ID.
    pub fn place(&self) -> (&str, &str) {
        (&self.home.folded, &self.id)
    }

    /// Unique on its node.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Display name.
    pub fn name(&self) -> &str {
        &self.shape.name
    }

    /// The current status.
    pub fn status(&self) -> &CatalogStatus {
        &self.status
    }

    /// Free-form notes.
    pub fn notes(&self) -> &str {
        &self.shape.notes
    }

    /// The latest output.
    pub fn output(&self) -> &str {
        &self.output
    }

    /// The instance's ID; empty for a node check.
    pub fn service_id(&self) -> &str {
        self.owner.as_ref().map_or("", |owner| &owner.id)
    }

    /// The service's name; empty for a node check.
    pub fn service_name(&self) -> &str {
        self.owner.as_ref().map_or("", |owner| &owner.label.name)
    }

    /// The case-folded service name.
    pub(crate) fn folded_service(&self) -> Arc<str> {
        self.owner
            .as_ref()
            .map_or_else(|| "".into(), |owner| owner.label.folded.clone())
    }

    /// The tags of its instance.
    pub fn service_tags(&self) -> &[Arc<str>] {
        self.owner.as_ref().map_or(&[], |owner| &owner.label.tags)
    }

    /// The check type (`http`, `ttl`, ..); may be empty.
    pub fn kind(&self) -> &str {
        &self.shape.kind
    }

    /// The interval as shown to clients; may be empty.
    pub fn interval(&self) -> &str {
        &self.shape.interval
    }

    /// The timeout as shown to clients; may be empty.
    pub fn timeout(&self) -> &str {
        &self.shape.timeout
    }

    /// The definition as JSON text; empty if none was given.
    pub fn definition(&self) -> &str {
        &self.shape.definition
    }

    /// Index at which the check was created.
    pub fn create_index(&self) -> Index {
        self.create_index
    }

    /// Index of the last modification.
    pub fn modify_index(&self) -> Index {
        self.modify_index
    }

    /// Reconstructs the registration.
    pub fn spec(&self) -> CheckSpec {
        CheckSpec {
            id: self.id().to_owned(),
            name: self.name().to_owned(),
            status: self.status.clone(),
            notes: self.notes().to_owned(),
            output: self.output().to_owned(),
            service_id: self.service_id().to_owned(),
            kind: self.kind().to_owned(),
            interval: self.interval().to_owned(),
            timeout: self.timeout().to_owned(),
            definition: self.definition().to_owned(),
        }
    }

    /// Whether the row matches `spec`.
    pub fn is_as(&self, spec: &CheckSpec) -> bool {
        self.id() == spec.id
            && self.name() == spec.name
            && self.status == spec.status
            && self.notes() == spec.notes
            && self.output() == spec.output
            && self.service_id() == spec.service_id
            && self.kind() == spec.kind
            && self.interval() == spec.interval
            && self.timeout() == spec.timeout
            && self.definition() == spec.definition
    }
}

heap_size_by_fields!(Check { home, id, shape, status, output, owner; create_index, modify_index });
heap_size_by_fields!(Owner { id, label });
heap_size_by_fields!(CheckShape {
    name,
    notes,
    kind,
    interval,
    timeout,
    definition
});
