//! What an agent's own registrations need. A check is protected like what it belongs to: its service, or the node.

use crate::acl::{Denial, Resource, Rights};
use crate::logic::local::{LocalChange, LocalCheck, LocalError, LocalView, NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use crate::model::NodeName;
use crate::state::checks::SERF_HEALTH;

/// Refuses `change` unless `rights` allow what it writes and what it replaces. To remove or update what is not there
/// needs no permission: it changes nothing.
pub fn authorize_local(change: &LocalChange, view: &LocalView, node: &NodeName, rights: &Rights) -> Result<(), Denial> {
    let owner = |service_id: &str| {
        let (resource, name) = protector(view, node, service_id);
        rights.require(resource.write(), name)
    };
    let known_service = |id: &str| if view.services.contains_key(id) { owner(id) } else { Ok(()) };
    let known_check = |id: &str| view.checks.get(id).map_or(Ok(()), |check| owner(&check.definition.service_id));
    // Whoever has such an ID decides whether the node, or another service, can be taken out of use.
    let reserved_id = |id: &str| match id.strip_prefix(SERVICE_MAINTENANCE) {
        Some(service) => owner(service),
        None if id == NODE_MAINTENANCE || id == SERF_HEALTH => owner(""),
        None => Ok(()),
    };
    match change {
        // Its checks replace none of another service: they get other IDs.
        LocalChange::RegisterService { definition, .. } => {
            rights.require(Resource::Service.write(), &definition.spec.name)?;
            definition.checks.iter().try_for_each(|check| reserved_id(&check.id))?;
            known_service(&definition.spec.id)
        }
        LocalChange::DeregisterService { id } | LocalChange::ServiceMaintenance { id, .. } => known_service(id),
        LocalChange::RegisterCheck { definition } => {
            owner(&definition.service_id)?;
            reserved_id(&definition.id)?;
            let is_of_node = view.checks.get(definition.id.as_str()).is_some_and(|old| old.definition.service_id.is_empty());
            // A check moves between its node and a service, but never from one service to another.
            if is_of_node || definition.service_id.is_empty() { known_check(&definition.id) } else { Ok(()) }
        }
        LocalChange::DeregisterCheck { id } | LocalChange::Heartbeat { id, .. } => known_check(id),
        LocalChange::NodeMaintenance(_) => owner(""),
    }
}

/// The error of a change that is about a service or check which `view` does not have.
pub fn unknown_target(change: &LocalChange, view: &LocalView) -> Option<LocalError> {
    match change {
        LocalChange::DeregisterService { id } | LocalChange::ServiceMaintenance { id, .. } => {
            (!view.services.contains_key(id.as_str())).then(|| LocalError::UnknownService(id.clone()))
        }
        LocalChange::DeregisterCheck { id } | LocalChange::Heartbeat { id, .. } => {
            (!view.checks.contains_key(id.as_str())).then(|| LocalError::UnknownCheck(id.clone()))
        }
        LocalChange::RegisterService { .. } | LocalChange::RegisterCheck { .. } | LocalChange::NodeMaintenance(_) => None,
    }
}

/// Whether `rights` may see `check`.
pub fn sees_local_check(check: &LocalCheck, view: &LocalView, node: &NodeName, rights: &Rights) -> bool {
    let (resource, name) = protector(view, node, &check.definition.service_id);
    rights.allows(resource.read(), name)
}

fn protector<'a>(view: &'a LocalView, node: &'a NodeName, service_id: &str) -> (Resource, &'a str) {
    view.services.get(service_id).map_or((Resource::Node, node.as_str()), |service| (Resource::Service, &service.spec.name))
}
