//! Registers containers with this agent.

use super::ServiceRegistry;
use crate::rules::{RegisteredServices, RegistrationChange, docker_check_id};
use muster_agent::node::local::LocalAgent;
use muster_health::CheckResult;
use muster_node::local::{LocalChange, OtherChecks};
use muster_runtime::Runtime;

/// The agent's own registry, as the target of containers' registrations.
pub struct LocalRegistry<R: Runtime> {
    /// The agent that receives the registrations.
    pub local: LocalAgent<R>,
    /// See [`crate::rules::RegistrarOptions::registrar`].
    pub registrar: String,
}

impl<R: Runtime> Clone for LocalRegistry<R> {
    fn clone(&self) -> LocalRegistry<R> {
        LocalRegistry {
            local: self.local.clone(),
            registrar: self.registrar.clone(),
        }
    }
}

impl<R: Runtime> ServiceRegistry for LocalRegistry<R> {
    async fn registered(&self) -> Result<RegisteredServices, String> {
        let (view, mut registered) = (self.local.view(), RegisteredServices::default());
        for (id, service) in &view.services {
            let stands = |check: &str| {
                let check = view.checks.get(check)?;
                Some(CheckResult {
                    status: check.status,
                    output: check.output.clone(),
                })
            };
            registered.add(&self.registrar, id, &service.spec.meta, stands);
        }
        Ok(registered)
    }

    async fn apply(
        &self,
        changes: Vec<RegistrationChange>,
    ) -> Result<Vec<(String, String)>, String> {
        let changes = changes
            .into_iter()
            .map(|change| (change.service().to_owned(), local_change(change)));
        self.local.change_containers(changes.collect()).await
    }
}

fn local_change(change: RegistrationChange) -> LocalChange {
    match change {
        RegistrationChange::Register(definition) => LocalChange::RegisterService {
            definition,
            others: OtherChecks::Drop,
        },
        RegistrationChange::Deregister(id) => LocalChange::DeregisterService { id },
        RegistrationChange::Report { service, says } => LocalChange::Heartbeat {
            id: docker_check_id(&service),
            status: says.status,
            output: says.output,
        },
    }
}
