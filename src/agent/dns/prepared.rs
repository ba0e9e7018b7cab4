//! Answers DNS queries for prepared queries.

use super::Dns;
use super::lookup::{AnswerOrigin, CatalogAnswer};
use super::settings::Freshness;
use muster_dns::{DnsTtl, InstanceOrder, LookupResult};
use muster_model::duration;
use muster_query::{Execution, Query, Rows};
use muster_runtime::Runtime;
use std::net::IpAddr;

#[derive(Debug)]
pub(super) struct PreparedOutcome {
    looked: CatalogAnswer,
    datacenter: String,
}

impl PreparedOutcome {
    /// Whether the servers just answered.
    pub(super) fn is_of_now(&self) -> bool {
        self.looked.origin == AnswerOrigin::Learned
    }

    /// The outcome as input for the response.
    pub(super) fn found(&self) -> LookupResult<'_> {
        match &*self.looked.answer.rows {
            Rows::Executed(Ok(executed)) => LookupResult::Executed {
                instances: &executed.instances,
                service: &executed.query.service,
                datacenter: &self.datacenter,
                ttl: duration::parse(&executed.dns_ttl).ok().map(DnsTtl::of),
                order: if executed.query.near.is_empty() {
                    InstanceOrder::Shuffled
                } else {
                    InstanceOrder::AsFound
                },
                age: self.looked.age,
            },
            Rows::Executed(Err(_)) => LookupResult::NoQuery,
            _ => LookupResult::Unknown,
        }
    }
}

impl<R: Runtime> Dns<R> {
    /// Executes a prepared query for `client`. `None` if no server can.
    pub(super) async fn carry_out(
        &self,
        name: &str,
        freshness: &Freshness,
        client: IpAddr,
    ) -> Option<PreparedOutcome> {
        let config = self.subscriptions.router().config();
        let execution = Execution {
            agent: config.node_name.as_str().to_owned(),
            client: client.to_string(),
            seed: R::random(),
            is_unordered: true,
            ..Execution::default()
        };
        let query = Query::ExecutePrepared {
            name: name.to_owned(),
            execution: execution.clone(),
        };
        let looked = self.look(&query, freshness).await?;
        let home = self
            .elsewhere
            .as_ref()
            .unwrap_or(&config.datacenter)
            .to_string();
        let (looked, datacenter) = match &*looked.answer.rows {
            Rows::Executed(Ok(found)) if found.wants_failover() => {
                self.fail_over(name, execution, found, freshness).await?
            }
            _ => (looked, None),
        };
        Some(PreparedOutcome {
            looked,
            datacenter: datacenter.unwrap_or(home),
        })
    }
}
