//! Turns the catalog's requests for maintenance ([`CATALOG_MAINTENANCE`]) into this agent's own maintenance mode.
//!
//! A client agent accepts no RPCs, and gossip must not carry a token. So a request is a catalog write, which the
//! servers authorize by the same permission as the agent's API, and which waits for an agent that is down.
//!
//! If a step fails, the node stays in maintenance: a request to start is removed last, and one to end first.

use super::{LocalAgent, RegistrationDriver};
use muster_node::local::{
    CATALOG_MAINTENANCE, LocalChange, Maintenance, NODE_MAINTENANCE, maintenance_of,
};
use muster_query::{Rows, WholeNode};
use muster_runtime::{Runtime, sleep};
use muster_state::checks::Check;
use muster_state::{CatalogOp, Command, Condition, Reply, TxnOp, TxnReply};
use std::sync::Arc;
use std::time::Duration;

/// Between two rounds, since any member of the pool can ask for one.
const PAUSE: Duration = Duration::from_millis(100);

/// The ID must name the check's own instance, or a token for one service could hide the whole node.
fn is_request(check: &Check) -> bool {
    check.id().strip_prefix(CATALOG_MAINTENANCE) == Some(check.service_id())
}

impl<R: Runtime> LocalAgent<R> {
    /// Has the driver read the catalog's requests for maintenance.
    pub fn check_maintenance_requests(&self) {
        self.0.maintenance_requests.notify_one();
    }
}

impl<R: Runtime> RegistrationDriver<R> {
    /// Called with the rows of each full sync, which thereby retries what has failed.
    pub(super) fn notice_maintenance_requests(&self, found: Option<&WholeNode>) {
        if found.is_some_and(|node| node.checks.iter().any(|check| is_request(check))) {
            self.local.check_maintenance_requests();
        }
    }

    pub(super) async fn serve_maintenance_requests(&self) {
        loop {
            self.local.0.maintenance_requests.notified().await;

            let checks = self.checks_in_catalog().await.unwrap_or_default();
            for request in checks.iter().filter(|check| is_request(check)) {
                if let Err(error) = self.serve_request(request).await {
                    let check = request.id();
                    tracing::warn!(check, %error, "cannot follow a request for maintenance; the next full sync tries again");
                }
            }
            sleep::<R>(PAUSE).await;
        }
    }

    async fn serve_request(&self, request: &Check) -> Result<(), String> {
        let service = request.service_id();
        let view = self.local.view();
        // The servers have authorized the name that the catalog has for this ID.
        let registered = view.services.get(service);
        let is_ours = service.is_empty()
            || registered.is_some_and(|known| known.spec.name == request.service_name());
        let change = |maintenance| match service {
            "" => LocalChange::NodeMaintenance(maintenance),
            id => LocalChange::ServiceMaintenance {
                id: id.to_owned(),
                maintenance,
            },
        };

        if !request.status().is_critical() {
            if self.remove_request(request).await? && is_ours {
                let ended = self.local.change(change(Maintenance::Off)).await;
                ended.map_err(|error| error.to_string())?;
                tracing::info!(service, "maintenance ended by a request in the catalog");
            }
            return Ok(());
        }
        if !is_ours {
            return Ok(());
        }

        let start = Maintenance::On {
            reason: request.notes().to_owned(),
            token: None,
        };
        let started = self.local.change(change(start)).await;
        started.map_err(|error| error.to_string())?;
        tracing::info!(service, "maintenance started by a request in the catalog");

        let own_id = match service {
            "" => NODE_MAINTENANCE.to_owned(),
            id => maintenance_of(id),
        };
        let checks = self.checks_in_catalog().await?;
        if checks.iter().all(|check| check.id() != own_id) {
            return Err(format!("the check {own_id} has not reached the catalog"));
        }
        self.remove_request(request).await.map(drop)
    }

    /// Returns `false` if a newer request has replaced it.
    async fn remove_request(&self, request: &Check) -> Result<bool, String> {
        let removal = Command::Txn(vec![TxnOp::Catalog(CatalogOp::DeleteCheck {
            node: request.node().clone(),
            check: request.id().to_owned(),
            condition: Condition::At(request.modify_index()),
        })]);
        let itself = self.router.access().itself();
        let written = self.router.write(&itself, removal).await;
        let (_, reply) = written.map_err(|refusal| refusal.to_string())?;
        Ok(matches!(reply, Reply::Txn(TxnReply::Done(_))))
    }

    async fn checks_in_catalog(&self) -> Result<Vec<Arc<Check>>, String> {
        let answered = self.read_own_node().await;
        let answered = answered.map_err(|refusal| refusal.to_string())?;
        Ok(match answered.answer.rows.into_rows() {
            Rows::WholeNode(Some(node)) => node.checks,
            _ => Vec::new(),
        })
    }
}
