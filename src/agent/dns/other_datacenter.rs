//! Names such as `web.service.dc2.consul`. They are answered as dc2 would answer them, with rows from there.

use super::Dns;
use super::lookup::{AnswerOrigin, CatalogAnswer, MAX_LOOKUP_TIME};
use super::settings::Freshness;
use crate::cluster::requests::CallOrigin;
use crate::wire::FailoverResult;
use muster_dns::{DnsRequest, DnsSettings, QuestionPlan};
use muster_model::Datacenter;
use muster_query::translate::translate_for_dns;
use muster_query::{Answer, Execution, PreparedResult, Query, ReadOptions, Rows};
use muster_route::federation::NoRoute;
use muster_runtime::{Runtime, timeout};
use muster_state::IndexMarks;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// How long a client agent waits for the list of datacenters.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);

impl<R: Runtime> Dns<R> {
    /// Whether the name may be in a known datacenter. Only a server can rule that out without an RPC.
    pub(super) fn may_lie_elsewhere(&self, plan: &QuestionPlan) -> bool {
        let router = self.subscriptions.router();
        let is_known = |name: Datacenter| {
            router
                .federation()
                .links()
                .routes()
                .choose(R::now(), name.as_str(), |_| true)
                != Err(NoRoute::Unknown)
        };
        plan.other_datacenter()
            .is_some_and(|name| router.raft().is_none() || is_known(name))
    }

    /// The plan for a query, with the handle and settings of its datacenter.
    pub(super) async fn plan_anywhere<'a>(
        &self,
        request: &DnsRequest<'_>,
        own: &'a DnsSettings,
    ) -> (Dns<R>, Cow<'a, DnsSettings>, QuestionPlan) {
        let plan = QuestionPlan::of(request.name, request.kind, own);
        if let Some(datacenter) = plan.other_datacenter() {
            let known = timeout::<R, _>(
                LIST_TIMEOUT,
                self.subscriptions.router().federation().other_datacenters(),
            )
            .await;
            // Without the list there is no evidence for NXDOMAIN.
            if !matches!(known, Ok(Ok(known)) if known.iter().all(|other| other.name != datacenter.as_str()))
            {
                let mut settings = own.clone();
                settings.datacenter = datacenter.clone();
                settings.prefer = None;
                let plan = QuestionPlan::of(request.name, request.kind, &settings);
                return (
                    Dns {
                        elsewhere: Some(datacenter),
                        ..self.clone()
                    },
                    Cow::Owned(settings),
                    plan,
                );
            }
        }
        (self.clone(), Cow::Borrowed(own), plan)
    }

    pub(super) async fn look_elsewhere(
        &self,
        query: &Query,
        freshness: &Freshness,
    ) -> Option<CatalogAnswer> {
        let options = self.options_elsewhere(freshness);

        // Only the other datacenter's servers charge the lookup to `limits.request_limits`.
        let router = self.subscriptions.router();
        router.charge_rpc_rate().ok()?;
        let reading = router.read(query, &options, CallOrigin::Agent);
        let answered = timeout::<R, _>(MAX_LOOKUP_TIME, reading).await.ok()?.ok()?;

        let age = if answered.known_leader {
            Duration::ZERO
        } else {
            answered.last_contact
        };
        Some(CatalogAnswer {
            age,
            ..self.as_seen_from_here(answered.answer, options.dc.as_deref())
        })
    }

    /// A prepared query's instances in other datacenters, and the datacenter that had them. `None` if there are none
    /// but a datacenter did not answer, because a resolver would cache NXDOMAIN.
    pub(super) async fn fail_over(
        &self,
        name: &str,
        execution: Execution,
        at_home: &PreparedResult,
        freshness: &Freshness,
    ) -> Option<(CatalogAnswer, Option<String>)> {
        let options = self.options_elsewhere(freshness);
        let found = timeout::<R, _>(
            MAX_LOOKUP_TIME,
            self.subscriptions.router().federation().fail_over(
                name.to_owned(),
                execution,
                &options,
            ),
        )
        .await
        .ok()?;
        let FailoverResult {
            instances,
            datacenter,
            ..
        } = found
            .ok()
            .filter(|found| found.silent == 0 || !found.instances.is_empty())?;
        let rows = Rows::Executed(Ok(Box::new(PreparedResult {
            instances,
            ..at_home.clone()
        })));
        Some((
            self.as_seen_from_here(Answer::new(IndexMarks::at(1), rows), datacenter.as_deref()),
            datacenter,
        ))
    }

    fn options_elsewhere(&self, freshness: &Freshness) -> ReadOptions {
        ReadOptions {
            dc: self.elsewhere.as_ref().map(ToString::to_string),
            requester: self.requester(),
            cached: None,
            ..freshness.options()
        }
    }

    fn as_seen_from_here(&self, mut answer: Answer, from: Option<&str>) -> CatalogAnswer {
        let router = self.subscriptions.router();
        if router.federation().translates_from(from) {
            translate_for_dns(&mut answer.rows);
        }
        CatalogAnswer {
            answer: Arc::new(answer),
            origin: AnswerOrigin::Learned,
            age: Duration::ZERO,
        }
    }
}
