//! ACL checks for the agent's local registrations. A check needs the permission of its service, or of the node.

use crate::local::{
    AliasTarget, LocalChange, LocalCheck, LocalError, LocalService, LocalView, NODE_MAINTENANCE,
    SERVICE_MAINTENANCE, alias_target,
};
use muster_acl::{Denial, Resource, Rights};
use muster_gossip::Scope;
use muster_model::{CheckDefinition, NodeName, quote};
use muster_state::checks::SERF_HEALTH;

/// Bounds the work for a very long ID.
const MAX_NAME_IN_ID: usize = 256;

/// Denies `change` unless `rights` cover what it writes and what it replaces. Removing or updating a missing entry
/// needs no permission, since it changes nothing.
pub fn authorize_local(
    change: &LocalChange,
    view: &LocalView,
    node: &NodeName,
    rights: &Rights,
) -> Result<(), Denial> {
    let owner = |service_id: &str| {
        let (resource, name) = protector(view, node, service_id);
        rights.require(resource.write(), name)
    };
    let known_service = |id: &str| {
        if view.services.contains_key(id) {
            owner(id)
        } else {
            Ok(())
        }
    };
    let known_check = |id: &str| {
        view.any_check(id)
            .map_or(Ok(()), |check| owner(&check.definition.service_id))
    };
    // These IDs control the maintenance mode of the node or of another service.
    let reserved_id = |id: &str| match id.strip_prefix(SERVICE_MAINTENANCE) {
        Some(service) => owner(service),
        None if id == NODE_MAINTENANCE || id == SERF_HEALTH => owner(""),
        None => Ok(()),
    };
    // An alias check reveals its target's status and check output.
    let alias = |check: &CheckDefinition| match alias_target(&check.probe, node) {
        Some(AliasTarget::Here { service }) if service.is_empty() => {
            rights.require(Resource::Node.read(), node.as_str())
        }
        // A target that is registered later is authorized then.
        Some(AliasTarget::Here { service }) => {
            view.services.get(&service).map_or(Ok(()), |target| {
                let denial = || {
                    Denial::Forbidden(format!(
                        "an alias check needs 'service:read' on its target {}",
                        quote(&service)
                    ))
                };
                rights
                    .require(Resource::Service.read(), &target.spec.name)
                    .map_err(|_| denial())
            })
        }
        // It is looked up with the check's token.
        Some(AliasTarget::Elsewhere { .. }) | None => Ok(()),
    };
    match change {
        // Its checks cannot replace another service's: they get different IDs.
        LocalChange::RegisterService { definition, .. } => {
            rights.require(Resource::Service.write(), &definition.spec.name)?;
            definition
                .checks
                .iter()
                .try_for_each(|check| reserved_id(&check.id))?;
            definition.checks.iter().try_for_each(alias)?;
            known_service(&definition.spec.id)
        }
        LocalChange::DeregisterService { id }
        | LocalChange::ServiceMaintenance { id, .. }
        | LocalChange::EditService { id, .. } => known_service(id),
        LocalChange::RegisterCheck { definition } => {
            owner(&definition.service_id)?;
            reserved_id(&definition.id)?;
            alias(definition)?;
            let is_of_node = view
                .checks
                .get(definition.id.as_str())
                .is_some_and(|old| old.definition.service_id.is_empty());
            // A check moves between its node and a service, but never from one service to another.
            if is_of_node || definition.service_id.is_empty() {
                known_check(&definition.id)
            } else {
                Ok(())
            }
        }
        LocalChange::DeregisterCheck { id } | LocalChange::Heartbeat { id, .. } => known_check(id),
        LocalChange::NodeMaintenance(_) => owner(""),
    }
}

/// Prevents a gossip query from revealing where a hidden service runs. Agents match the expression against all their
/// services, so a token that cannot read all of them must name one, and only that one is matched.
pub fn authorize_scope(scope: &mut Scope, rights: &Rights) -> Result<(), Denial> {
    if scope.service.is_empty() || rights.reads_all(Resource::Service) {
        return Ok(());
    }
    let name = scope.service.trim_start_matches('^').trim_end_matches('$');
    if !name
        .chars()
        .all(|letter| letter.is_alphanumeric() || "-_.".contains(letter))
        || !rights.allows(Resource::Service.read(), name)
    {
        return Err(Denial::Forbidden(
            "a service filter needs 'service:read' on that service, or on all if it is an expression".to_owned(),
        ));
    }
    scope.service = format!("^{}$", regex::escape(name));
    Ok(())
}

/// The error for a change that targets a service or check missing from `view`.
pub fn unknown_target(change: &LocalChange, view: &LocalView) -> Option<LocalError> {
    match change {
        LocalChange::DeregisterService { id }
        | LocalChange::ServiceMaintenance { id, .. }
        | LocalChange::EditService { id, .. } => (!view.services.contains_key(id.as_str()))
            .then(|| LocalError::UnknownService(id.clone())),
        LocalChange::DeregisterCheck { id } | LocalChange::Heartbeat { id, .. } => view
            .any_check(id)
            .is_none()
            .then(|| LocalError::UnknownCheck(id.clone())),
        LocalChange::RegisterService { .. }
        | LocalChange::RegisterCheck { .. }
        | LocalChange::NodeMaintenance(_) => None,
    }
}

/// The instance `id`, if `rights` may see it. Hidden and missing instances are indistinguishable: both are unknown if
/// the ID starts with a readable service's name (`web-1` for `web`), and denied otherwise.
pub fn local_service<'a>(
    view: &'a LocalView,
    id: &str,
    rights: &Rights,
) -> Result<Option<&'a LocalService>, Denial> {
    let reads = |name: &[u8]| rights.allows(Resource::Service.read(), name);
    match view
        .services
        .get(id)
        .filter(|service| reads(service.spec.name.as_bytes()))
    {
        Some(service) => Ok(Some(service)),
        None if (1..id.len().min(MAX_NAME_IN_ID)).any(|end| reads(&id.as_bytes()[..end])) => {
            Ok(None)
        }
        None => rights.require(Resource::Service.read(), id).map(|()| None),
    }
}

/// Whether `rights` may see `check`.
pub fn sees_local_check(
    check: &LocalCheck,
    view: &LocalView,
    node: &NodeName,
    rights: &Rights,
) -> bool {
    let (resource, name) = protector(view, node, &check.definition.service_id);
    rights.allows(resource.read(), name)
}

fn protector<'a>(view: &'a LocalView, node: &'a NodeName, service_id: &str) -> (Resource, &'a str) {
    view.services
        .get(service_id)
        .map_or((Resource::Node, node.as_str()), |service| {
            (Resource::Service, &service.spec.name)
        })
}
