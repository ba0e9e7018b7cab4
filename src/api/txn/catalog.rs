//! Parses transaction operations on nodes, services and checks.

use super::{OTHERS, OperationError, of_row, open, open_spaced, text, unsigned};
use crate::registration::{self, RowKind};
use muster_config::definition::{DefinitionValue, ObjectShape, catalog_meta, field, node_fields};
use muster_model::{NodeName, quote};
use muster_state::nodes::NodeSpec;
use muster_state::txn::NodeRef;
use muster_state::{CatalogOp, Condition, TxnOp, TxnRead};

static NODE_OP: ObjectShape = ObjectShape {
    name: "TxnNodeOp",
    fields: &[&[field("Verb", ""), field("Node", "")]],
};
static SERVICE_OP: ObjectShape = ObjectShape {
    name: "TxnServiceOp",
    fields: &[&[field("Verb", ""), field("Node", ""), field("Service", "")]],
};
static CHECK_OP: ObjectShape = ObjectShape {
    name: "TxnCheckOp",
    fields: &[&[field("Verb", ""), field("Check", "")]],
};

static NODE: ObjectShape = ObjectShape {
    name: "Node",
    fields: &[
        &[
            field("ID", ""),
            field("Node", ""),
            field("Address", ""),
            field("Datacenter", ""),
            field("TaggedAddresses", ""),
            field("Meta", ""),
            field("PeerName", ""),
            field("Locality", ""),
            field("CreateIndex", ""),
            field("ModifyIndex", ""),
        ],
        OTHERS,
    ],
};

/// What a verb does to a row.
enum CatalogVerb {
    Get,
    Put(Condition),
    Delete(Condition),
}

/// Parses the verb of an operation on a row of `kind`. `index` is the expected `ModifyIndex`.
fn act(verb: &str, kind: &str, index: u64) -> Result<CatalogVerb, OperationError> {
    Ok(match verb {
        "get" => CatalogVerb::Get,
        "set" => CatalogVerb::Put(Condition::Always),
        "cas" => CatalogVerb::Put(Condition::of_write(index)),
        "delete" => CatalogVerb::Delete(Condition::Always),
        "delete-cas" => CatalogVerb::Delete(Condition::At(index)),
        unknown => {
            return Err(OperationError::Change(format!(
                "unknown {kind} verb {}",
                quote(unknown)
            )));
        }
    })
}

fn node_name(text: &str) -> Result<NodeName, OperationError> {
    registration::node_name(text).map_err(of_row)
}

fn catalog(op: CatalogOp) -> TxnOp {
    TxnOp::Catalog(op)
}

pub(super) fn node(value: &DefinitionValue) -> Result<TxnOp, OperationError> {
    let fields = open(value, &NODE_OP)?;
    let verb = text(&fields, "Verb")?;
    let blank = DefinitionValue::Object(Vec::new());
    let row = open_spaced(fields.given("Node").unwrap_or(&blank), &NODE)?;
    let (name, address) = (text(&row, "Node")?, text(&row, "Address")?);
    let tagged_addresses = row.text_map("TaggedAddresses").map_err(super::unread)?;
    let meta = catalog_meta(&row, "Meta").map_err(super::unread)?;
    let optional = node_fields(&row, "Meta").map_err(super::unread)?;
    let act = act(&verb, "Node", unsigned(&row, "ModifyIndex")?)?;
    let id = registration::node_id(&text(&row, "ID")?).map_err(of_row)?;
    Ok(match act {
        CatalogVerb::Put(condition) => {
            let name = node_name(&name)?;
            if address.is_empty() {
                return Err(OperationError::Op("Must provide address".to_owned()));
            }
            catalog(CatalogOp::PutNode {
                node: NodeSpec {
                    id,
                    name,
                    address,
                    tagged_addresses,
                    meta,
                    optional,
                },
                condition,
            })
        }
        CatalogVerb::Get => TxnOp::Read(TxnRead::Node {
            node: NodeRef { id, name },
        }),
        CatalogVerb::Delete(condition) => catalog(CatalogOp::DeleteNode {
            node: NodeRef { id, name },
            condition,
        }),
    })
}

pub(super) fn service(value: &DefinitionValue) -> Result<TxnOp, OperationError> {
    let fields = open(value, &SERVICE_OP)?;
    let verb = text(&fields, "Verb")?;
    let blank = DefinitionValue::Object(Vec::new());
    let row = fields.given("Service").unwrap_or(&blank);
    let index = registration::modify_index(row, RowKind::Service).map_err(of_row)?;
    let spec = registration::service(row).map_err(of_row)?;
    let act = act(&verb, "Service", index)?;
    let node = node_name(&text(&fields, "Node")?)?;
    Ok(match act {
        CatalogVerb::Put(condition) => {
            let service = registration::with_id(spec).map_err(of_row)?;
            catalog(CatalogOp::PutService {
                node,
                service,
                condition,
            })
        }
        CatalogVerb::Get => TxnOp::Read(TxnRead::Service {
            node,
            service: either(spec.id, spec.name),
        }),
        CatalogVerb::Delete(condition) => catalog(CatalogOp::DeleteService {
            node,
            service: either(spec.id, spec.name),
            condition,
        }),
    })
}

/// The ID, or the name if the ID is empty.
fn either(id: String, name: String) -> String {
    if id.is_empty() { name } else { id }
}

pub(super) fn check(value: &DefinitionValue) -> Result<TxnOp, OperationError> {
    let fields = open(value, &CHECK_OP)?;
    let verb = text(&fields, "Verb")?;
    let blank = DefinitionValue::Object(Vec::new());
    let row = fields.given("Check").unwrap_or(&blank);
    let index = registration::modify_index(row, RowKind::Check).map_err(of_row)?;
    let sent = registration::check(row).map_err(of_row)?;
    let act = act(&verb, "Check", index)?;
    let node = node_name(&sent.node)?;
    let check = sent.of(&node).map_err(of_row)?;
    Ok(match act {
        CatalogVerb::Put(condition) => catalog(CatalogOp::PutCheck {
            node,
            check,
            condition,
        }),
        CatalogVerb::Get => TxnOp::Read(TxnRead::Check {
            node,
            check: check.id,
        }),
        CatalogVerb::Delete(condition) => catalog(CatalogOp::DeleteCheck {
            node,
            check: check.id,
            condition,
        }),
    })
}
