//! Operations on nodes, instances and checks.

use super::{CatalogOp, NodeRef, TxnResult, TxnRow};
use crate::catalog::CatalogEdit;
use crate::checks::Check;
use crate::nodes::{Node, fold};
use crate::services::Service;
use crate::{AppliedAt, Condition, State};
use muster_model::{Index, NodeName, Touched, quote};
use std::sync::Arc;

/// How error messages refer to a row.
enum RowName<'a> {
    Node(&'a str),
    Service(&'a str, &'a NodeName),
    Check(&'a str, &'a NodeName),
}

impl std::fmt::Display for RowName<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RowName::Node(name) => write!(f, "node {}", quote(name)),
            RowName::Service(id, node) => {
                write!(f, "service {} on node {}", quote(id), quote(node.as_str()))
            }
            RowName::Check(id, node) => {
                write!(f, "check {} on node {}", quote(id), quote(node.as_str()))
            }
        }
    }
}

impl RowName<'_> {
    fn missing(&self) -> String {
        format!("{self} doesn't exist")
    }

    /// Checks `condition` against the modify index `existing`. `act` names the operation in the error.
    fn check_condition(
        &self,
        act: &str,
        condition: Condition,
        existing: Option<Index>,
    ) -> Result<(), String> {
        if condition.holds(existing) {
            Ok(())
        } else {
            Err(format!("failed to {act} {self}, index is stale"))
        }
    }
}

fn find<'a>(state: &'a State, node: &NodeRef) -> Option<&'a Arc<Node>> {
    match node.id {
        Some(id) => state.nodes.with_id(id),
        None => state.nodes.get(&node.name),
    }
}

/// The node's ID or name, for error messages.
fn called(node: &NodeRef) -> String {
    node.id
        .filter(|_| node.name.is_empty())
        .map_or_else(|| node.name.clone(), |id| id.to_string())
}

pub(super) fn node(state: &State, node: &NodeRef) -> Result<Arc<Node>, String> {
    find(state, node)
        .cloned()
        .ok_or_else(|| RowName::Node(&called(node)).missing())
}

pub(super) fn service(state: &State, node: &NodeName, id: &str) -> Result<Arc<Service>, String> {
    state
        .services
        .at(&fold(node.as_str()), id)
        .cloned()
        .ok_or_else(|| RowName::Service(id, node).missing())
}

pub(super) fn check(state: &State, node: &NodeName, id: &str) -> Result<Arc<Check>, String> {
    state
        .checks
        .get(node.as_str(), id)
        .cloned()
        .ok_or_else(|| RowName::Check(id, node).missing())
}

/// Deleting a missing row succeeds, whatever the condition.
fn check_deletion(
    named: &RowName<'_>,
    condition: Condition,
    existing: Option<Index>,
) -> Result<(), String> {
    existing.map_or(Ok(()), |index| {
        named.check_condition("delete", condition, Some(index))
    })
}

pub(super) fn change(
    state: &mut State,
    at: AppliedAt,
    op: &CatalogOp,
    touched: &mut Touched,
    rows: &mut TxnResult,
) -> Result<(), String> {
    match op {
        CatalogOp::PutNode {
            node: spec,
            condition,
        } => {
            let named = NodeRef {
                id: spec.id,
                name: spec.name.as_str().to_owned(),
            };
            RowName::Node(&named.name).check_condition(
                "set",
                *condition,
                find(state, &named).map(|row| row.modify_index),
            )?;
            CatalogEdit::new(state, at, touched).put_node(spec)?;
            rows.push(TxnRow::Node(node(state, &NodeRef { id: None, ..named })?));
        }
        CatalogOp::DeleteNode { node, condition } => {
            let Some(row) = find(state, node).cloned() else {
                return Ok(());
            };
            check_deletion(
                &RowName::Node(row.spec.name.as_str()),
                *condition,
                Some(row.modify_index),
            )?;
            CatalogEdit::new(state, at, touched).deregister_node(&row.spec.name, None);
        }
        CatalogOp::PutService {
            node,
            service: spec,
            condition,
        } => {
            let existing = state
                .services
                .at(&fold(node.as_str()), &spec.id)
                .map(|row| row.modify_index());
            RowName::Service(&spec.id, node).check_condition("set", *condition, existing)?;
            CatalogEdit::new(state, at, touched).put_service_on(node, spec)?;
            rows.push(TxnRow::Service(service(state, node, &spec.id)?));
        }
        CatalogOp::DeleteService {
            node,
            service,
            condition,
        } => {
            let existing = state
                .services
                .at(&fold(node.as_str()), service)
                .map(|row| row.modify_index());
            check_deletion(&RowName::Service(service, node), *condition, existing)?;
            CatalogEdit::new(state, at, touched).deregister_service(node, service);
        }
        CatalogOp::PutCheck {
            node,
            check: spec,
            condition,
        } => {
            let existing = state
                .checks
                .get(node.as_str(), &spec.id)
                .map(|row| row.modify_index());
            RowName::Check(&spec.id, node).check_condition("set", *condition, existing)?;
            CatalogEdit::new(state, at, touched).put_check_on(node, spec)?;
            rows.push(TxnRow::Check(check(state, node, &spec.id)?));
        }
        CatalogOp::DeleteCheck {
            node,
            check,
            condition,
        } => {
            let existing = state
                .checks
                .get(node.as_str(), check)
                .map(|row| row.modify_index());
            check_deletion(&RowName::Check(check, node), *condition, existing)?;
            CatalogEdit::new(state, at, touched).deregister_check(node, check);
        }
    }
    Ok(())
}
