//! ACL replication: the leader of a secondary long-polls the primary for the changes after its position. The state
//! machine's side is in `src/state/acl/replication.rs`.

use super::Federation;
use super::primary::not_primary;
use crate::cluster::leader::LeaderTerms;
use crate::cluster::requests::CallContext;
use crate::wire::{AgentResponse, FederationRequest, FederationResponse, Refusal};
use muster_acl::Resource;
use muster_api::acl::ReplicationShape;
use muster_config::AgentTokenKind;
use muster_model::{Datacenter, Instant, Requester, Table, Timestamp, Topic};
use muster_raft::Raft;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::acl::{AclChanges, ReplicationPosition};
use muster_state::{Command, State};
use std::time::Duration;

/// How long the primary holds a poll before it reports no change.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);
/// Retry delay. It needs no backoff: a primary that is known to be down is not called.
const AGAIN: Duration = Duration::from_millis(500);
/// How often a lasting failure is logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The outcome of this server's last replication attempts.
#[derive(Debug, Default)]
pub(crate) struct ReplicationProgress {
    success: Option<Timestamp>,
    failure: Option<Timestamp>,
    /// Why the last attempt failed, and when that was last logged.
    error: Option<(String, Instant)>,
}

impl<R: Runtime> Federation<'_, R> {
    /// In the primary: the changes that a secondary at `from` lacks.
    pub async fn await_acl_changes(
        &self,
        requester: &Requester,
        from: Option<ReplicationPosition>,
    ) -> Result<AclChanges, Refusal> {
        let raft = self
            .router
            .raft()
            .filter(|_| self.router.access().is_enabled())
            .ok_or(Refusal::Refused(
                "the primary datacenter has ACLs off".to_owned(),
            ))?;
        if self.router.config().federation.primary.is_some() {
            return Err(Refusal::Refused(not_primary(
                &self.router.config().datacenter,
            )));
        }
        let topics = [Table::AclTokens, Table::AclPolicies, Table::AclRoles].map(Topic::Table);
        let change = raft
            .next_change(topics.into())
            .map_err(|full| Refusal::Full(full.to_string()))?;
        let newest = |state: &State| state.acl().index().max(state.restored_at());
        if from.is_some_and(|from| from.index == newest(&raft.view().state)) {
            let _ = timeout::<R, _>(CONFIRM_EVERY, change).await;
        }
        // A server that lags or has lost its leader must not report "no change".
        self.router.cluster_acl().confirm().await?;
        let view = raft.view();
        self.router
            .access()
            .rights_in(&view.state, requester)?
            .require(Resource::Acl.write(), "")?;
        view.state.acl_changes(from).map_err(Refusal::Refused)
    }

    /// In a secondary: replicates ACLs whenever this server is the leader.
    pub async fn replicate_acls(&self) {
        let (Some(raft), Some(primary)) =
            (self.router.raft(), &self.router.config().federation.primary)
        else {
            return;
        };
        let mut terms = LeaderTerms::of(raft);
        while let Some(mut term) = terms.next().await {
            let is_proven = term.is_proven().await;
            while is_proven && !term.is_over() {
                let outcome = tokio::select! {
                    biased;
                    () = term.news() => continue,
                    outcome = self.copy_changes(raft, primary) => outcome,
                };
                let has_failed = outcome.is_err();
                self.replication().note::<R>(outcome);
                if has_failed {
                    sleep::<R>(AGAIN).await;
                }
            }
        }
    }

    async fn copy_changes(&self, raft: &Raft<R>, primary: &Datacenter) -> Result<(), String> {
        let token = self
            .router
            .access()
            .token(AgentTokenKind::Replication)
            .map(Requester::Token);
        let token = token.ok_or("no replication token, so tokens are resolved in the primary: set acl.tokens.replication to copy them")?;
        let from = raft
            .view()
            .state
            .acl()
            .replicated()
            .map(|(position, _)| position);
        let changes = match self
            .ask_datacenter(
                primary.as_str(),
                CallContext::of_agent(&token),
                FederationRequest::AclChanges(from).into(),
            )
            .await
        {
            Ok(AgentResponse::Federation(FederationResponse::AclChanges(changes))) => changes,
            Ok(other) => return Err(other.unexpected().to_string()),
            Err(denial) if denial.is_denial() => {
                return Err(format!("{primary} refuses the replication token: {denial}"));
            }
            Err(refusal) => return Err(format!("cannot ask {primary}: {refusal}")),
        };
        if Some(changes.to) != from {
            for command in changes.into_commands() {
                raft.propose(Command::Acl(command))
                    .await
                    .map_err(|error| error.to_string())?
                    .1
                    .settled()?;
            }
        }
        Ok(())
    }

    /// `/v1/acl/replication`, on the leader.
    pub fn replication_status(&self, raft: &Raft<R>) -> ReplicationShape {
        let idle = ReplicationShape::of_primary();
        let Some(primary) = self
            .router
            .config()
            .federation
            .primary
            .as_ref()
            .filter(|_| self.router.access().is_enabled())
        else {
            return idle;
        };
        let (progress, (position, reached_at)) = (
            self.replication(),
            raft.view().state.acl().replicated().unzip(),
        );
        let [
            replicated_index,
            replicated_role_index,
            replicated_token_index,
        ] = position.map(|at| at.tables).unwrap_or_default();
        let success = progress.success.max(reached_at);
        ReplicationShape {
            enabled: true,
            running: true,
            source_datacenter: primary.to_string(),
            replication_type: "tokens".to_owned(),
            replicated_index,
            replicated_role_index,
            replicated_token_index,
            last_success: success.map_or(idle.last_success, Timestamp::rfc3339),
            last_error: progress.failure.map_or(idle.last_error, Timestamp::rfc3339),
            last_error_message: Some(
                progress
                    .error
                    .as_ref()
                    .map(|(why, _)| why.clone())
                    .unwrap_or_default(),
            ),
            lag_seconds: success.map(|at| R::wall().since(at).as_secs()),
        }
    }
}

impl ReplicationProgress {
    fn note<R: Runtime>(&mut self, outcome: Result<(), String>) {
        let logged = self.error.take().map(|(_, logged)| logged);
        let Err(error) = outcome else {
            if self.success.replace(R::wall()).is_none() || logged.is_some() {
                tracing::info!("ACL replication has caught up with the primary datacenter");
            }
            return;
        };
        let logged = logged.filter(|at| R::now().since(*at) < LOG_EVERY);
        if logged.is_none() {
            tracing::warn!(error, "ACL replication error (will retry if still leader)");
        }
        (self.failure, self.error) = (Some(R::wall()), Some((error, logged.unwrap_or(R::now()))));
    }
}
