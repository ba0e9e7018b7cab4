//! Registers containers with this agent.

use super::ServiceRegistry;
use crate::node::local::LocalAgent;
use muster_health::CheckResult;
use muster_logic::containers::{RegisteredServices, RegistrationChange};
use muster_runtime::Runtime;

pub(crate) struct LocalRegistry<R: Runtime> {
    pub local: LocalAgent<R>,
    /// See [`muster_logic::containers::RegistrarOptions::registrar`].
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
        self.local.change_containers(changes).await
    }
}
