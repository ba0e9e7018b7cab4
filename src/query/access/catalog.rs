//! ACL checks for catalog writes, which need permission on both the new row and the row that it replaces.

use muster_acl::{Denial, Resource, Rights};
use muster_model::{NodeName, ServiceSpec};
use muster_state::checks::CheckSpec;
use muster_state::nodes::{NodeSpec, fold};
use muster_state::{CatalogCommand, CatalogOp, NodeUpdate, State, WriteOrder};

/// Authorizes one command, or the operations of one transaction in order.
pub(super) struct CatalogAccess<'a> {
    state: &'a State,
    rights: &'a Rights,
    /// Instances authorized so far, by node and ID. Later operations may add checks to them before they are in the
    /// state.
    written: Vec<(&'a NodeName, &'a str)>,
}

impl<'a> CatalogAccess<'a> {
    pub fn new(state: &'a State, rights: &'a Rights) -> CatalogAccess<'a> {
        CatalogAccess {
            state,
            rights,
            written: Vec::new(),
        }
    }

    pub fn command(&mut self, command: &'a CatalogCommand) -> Result<(), Denial> {
        match command {
            CatalogCommand::Register {
                node,
                update,
                service,
                checks,
            } => {
                let stored = self
                    .state
                    .nodes()
                    .get(node.name.as_str())
                    .map(|row| &row.spec);
                let stays = stored.is_some_and(|old| {
                    *update == NodeUpdate::Skip
                        || *old
                            == NodeSpec {
                                id: node.id.or(old.id),
                                ..node.clone()
                            }
                });
                if !stays || service.is_none() && checks.is_empty() {
                    self.put_node(node)?;
                }
                service
                    .iter()
                    .try_for_each(|service| self.put_service(&node.name, service))?;
                checks
                    .iter()
                    .try_for_each(|check| self.put_check(&node.name, check))
            }
            CatalogCommand::DeregisterNode { node, .. } => self.node(node.as_str()),
            CatalogCommand::DeregisterService { node, service } => self.remove(node, service),
            CatalogCommand::DeregisterCheck { node, check } => {
                self.remove(node, self.owner_of(node, check).unwrap_or_default())
            }
        }
    }

    /// An ordered write supersedes older ones of its agent, so it must target that agent's node.
    pub fn ordered(
        &mut self,
        order: &WriteOrder,
        command: &'a CatalogCommand,
    ) -> Result<(), Denial> {
        let (CatalogCommand::Register {
            node: NodeSpec { name: node, .. },
            ..
        }
        | CatalogCommand::DeregisterNode { node, .. }
        | CatalogCommand::DeregisterService { node, .. }
        | CatalogCommand::DeregisterCheck { node, .. }) = command;
        let other = self
            .state
            .nodes()
            .with_id(order.node)
            .filter(|agent| agent.spec.name != *node);
        other.map_or(Ok(()), |agent| self.node(agent.spec.name.as_str()))?;
        self.command(command)
    }

    pub fn operation(&mut self, op: &'a CatalogOp) -> Result<(), Denial> {
        match op {
            CatalogOp::PutNode { node, .. } => self.put_node(node),
            CatalogOp::DeleteNode { node, .. } => {
                let by_id = node.id.and_then(|id| self.state.nodes().with_id(id));
                self.node(by_id.map_or(&node.name, |row| row.spec.name.as_str()))
            }
            CatalogOp::PutService { node, service, .. } => self.put_service(node, service),
            CatalogOp::DeleteService { node, service, .. } => self.remove(node, service),
            CatalogOp::PutCheck { node, check, .. } => self.put_check(node, check),
            CatalogOp::DeleteCheck { node, check, .. } => {
                self.remove(node, self.owner_of(node, check).unwrap_or_default())
            }
        }
    }

    /// ACL rules are case-sensitive and the catalog is not, so the stored name is checked.
    fn node(&self, name: &str) -> Result<(), Denial> {
        self.rights.require(
            Resource::Node.write(),
            self.state
                .nodes()
                .get(name)
                .map_or(name, |row| row.spec.name.as_str()),
        )
    }

    fn put_node(&self, node: &NodeSpec) -> Result<(), Denial> {
        self.rights
            .require(Resource::Node.write(), node.name.as_str())?;
        self.node(node.name.as_str())?;
        // A known ID under a new name renames that node.
        node.id
            .and_then(|id| self.state.nodes().with_id(id))
            .map_or(Ok(()), |renamed| self.node(renamed.spec.name.as_str()))
    }

    fn put_service(&mut self, node: &'a NodeName, service: &'a ServiceSpec) -> Result<(), Denial> {
        let mut names = [service.name.as_str()]
            .into_iter()
            .chain(self.name_of(node, &service.id));
        names.try_for_each(|name| self.rights.require(Resource::Service.write(), name))?;
        self.written.push((node, &service.id));
        Ok(())
    }

    fn put_check(&self, node: &NodeName, check: &CheckSpec) -> Result<(), Denial> {
        [check.service_id.as_str()]
            .into_iter()
            .chain(self.owner_of(node, &check.id))
            .try_for_each(|owner| self.owner(node, owner))
    }

    /// Write access to a node allows removing anything on it.
    fn remove(&self, node: &NodeName, owner: &str) -> Result<(), Denial> {
        self.node(node.as_str())
            .or_else(|_| self.owner(node, owner))
    }

    /// Requires write access to the instance `service_id`, or to the node if the ID is empty or unknown.
    fn owner(&self, node: &NodeName, service_id: &str) -> Result<(), Denial> {
        match self.name_of(node, service_id) {
            _ if service_id.is_empty() => self.node(node.as_str()),
            _ if self.written.contains(&(node, service_id)) => Ok(()),
            Some(name) => self.rights.require(Resource::Service.write(), name),
            None => self.node(node.as_str()),
        }
    }

    fn name_of(&self, node: &NodeName, service_id: &str) -> Option<&'a str> {
        self.state
            .services()
            .at(&fold(node.as_str()), service_id)
            .map(|row| &**row.name())
    }

    /// The ID of the instance that a stored check belongs to; empty for a check of the node.
    fn owner_of(&self, node: &NodeName, check: &str) -> Option<&'a str> {
        self.state
            .checks()
            .get(node.as_str(), check)
            .map(|row| row.service_id())
    }
}
