//! Prepared query failover to other datacenters. A server of the query's own datacenter runs it, because it knows the
//! nearest datacenters and the token stored with the query.

use super::Federation;
use crate::cluster::requests::CallContext;
use crate::cluster::requests::CallOrigin;
use crate::wire::{FailoverResult, FederationRequest, Refusal};
use muster_model::simulation::if_planted;
use muster_model::{Requester, Secret};
use muster_query::{Execution, Query, ReadMode, ReadOptions, Rows};
use muster_route::federation::failover_order;
use muster_runtime::Runtime;
use muster_state::queries::ServiceQuery;

impl<R: Runtime> Federation<'_, R> {
    /// Runs the failover of the prepared query `name` in the datacenter of `options`.
    pub async fn fail_over(
        &self,
        name: String,
        execution: Execution,
        options: &ReadOptions,
    ) -> Result<FailoverResult, Refusal> {
        let home = options
            .dc
            .as_deref()
            .unwrap_or(self.router.config().datacenter.as_str());
        if self.router.raft().is_some() && self.router.other_datacenter(Some(home)).is_none() {
            return Box::pin(self.fail_over_here(
                name,
                execution,
                options.mode,
                &options.requester,
            ))
            .await;
        }

        let request = FederationRequest::FailOver {
            name,
            execution,
            mode: options.mode,
        };
        self.ask_datacenter(
            home,
            CallContext::of_agent(&options.requester),
            request.into(),
        )
        .await
    }

    /// Runs the failover of the prepared query `name` on this server. The result is empty if there is no such query.
    pub async fn fail_over_here(
        &self,
        name: String,
        execution: Execution,
        mode: ReadMode,
        requester: &Requester,
    ) -> Result<FailoverResult, Refusal> {
        let own = ReadOptions {
            mode,
            requester: Requester::Server,
            ..ReadOptions::default()
        };
        let explained = self
            .router
            .read(
                &Query::ExplainPrepared {
                    name,
                    segment: execution.segment.clone(),
                },
                &own,
                CallOrigin::Agent,
            )
            .await?;
        let mut found = FailoverResult::default();
        let Rows::Explained(Ok(resolved)) = &*explained.answer.rows else {
            return Ok(found);
        };

        // The query has just been replaced by one that follows a lock. The caller's empty result proves nothing.
        if resolved.spec.lock().is_some() {
            found.silent = 1;
            return Ok(found);
        }

        let options = ReadOptions {
            requester: Secret::given(&resolved.spec.token)
                .map_or_else(|| requester.clone(), Requester::Token),
            ..own
        };

        // The caller found no local instance, but the query may have been replaced since.
        let at_home = Query::ExecuteForOther {
            query: Box::new(resolved.spec.service.clone()),
            execution: execution.clone(),
        };
        let answered = self
            .router
            .read(&at_home, &options, CallOrigin::Agent)
            .await?;
        if let Rows::Executed(Ok(here)) = answered.answer.rows.into_rows()
            && !here.instances.is_empty()
        {
            found.instances = here.instances;
            return Ok(found);
        }

        // `near` has no meaning in another datacenter. The limit applies after ACL filtering.
        let mut service = ServiceQuery {
            near: String::new(),
            ..resolved.spec.service.clone()
        };
        if_planted!("failover-ignores-checks" => service.ignore_check_ids.push("alive".to_owned()));
        let query = Query::ExecuteForOther {
            query: Box::new(service),
            execution: Execution {
                seed: execution.seed,
                ..Execution::default()
            },
        };
        let known = self.links().routes().nearest_first();
        for datacenter in failover_order(&resolved.spec.service, &known) {
            found.asked += 1;
            match self
                .read_elsewhere(datacenter, &query, &options)
                .await
                .map(|answered| answered.answer.rows.into_rows())
            {
                Ok(Rows::Executed(Ok(there))) => {
                    (found.instances, found.datacenter) =
                        (there.instances, Some(datacenter.to_owned()))
                }
                other => {
                    tracing::debug!(datacenter, error = ?other.err(), "Failed querying for service in datacenter");
                    found.silent += 1;
                }
            }
            if !found.instances.is_empty() {
                break;
            }
        }
        found.instances.change(|rows| {
            rows.truncate(
                usize::try_from(execution.limit)
                    .ok()
                    .filter(|limit| *limit > 0)
                    .unwrap_or(usize::MAX),
            )
        });
        Ok(found)
    }
}
