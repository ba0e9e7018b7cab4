//! `/v1/health/`.

use super::RequestContext;
use super::catalog::no_proxies;
use crate::http::backend::Backend;
use crate::http::reply::HttpReply;
use crate::http::routes::HealthRoute;
use muster_api::ApiError;
use muster_api::catalog::EmptyList;
use muster_api::document::Document;
use muster_api::health::{write_check, write_instance};
use muster_model::Datacenter;
use muster_query::{InstanceList, Query, ReadOptions, RowShape, Rows};
use muster_runtime::Runtime;

/// Answers a request below `/v1/health/`.
pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: HealthRoute,
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        HealthRoute::Node => node::<R, B>(call).await,
        HealthRoute::Checks => of_service::<R, B>(call).await,
        HealthRoute::State => in_state::<R, B>(call).await,
        HealthRoute::Service => service::<R, B>(call).await,
        HealthRoute::Connect | HealthRoute::Ingress => {
            no_proxies(call, RowShape::Instances, "Missing service name").await
        }
    }
}

async fn node<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::Checks)?;
    let node = call.needed("Missing node name")?;
    checks::<R, B>(call, Query::HealthNode { node, choice }, options).await
}

async fn of_service<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::Checks)?;
    let service = call.needed("Missing service name")?;
    checks::<R, B>(call, Query::HealthChecks { service, choice }, options).await
}

async fn in_state<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::Checks)?;
    let state = call.needed("Missing check state")?;
    checks::<R, B>(call, Query::HealthState { state, choice }, options).await
}

async fn checks<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    query: Query,
    options: ReadOptions,
) -> Result<HttpReply, ApiError> {
    let (rows, reported) = call.ask_list::<R>(query, options).await?;
    let reply = call.write_rows::<R>(rows, |to, rows, _| {
        let Rows::Checks(checks) = rows else {
            return None;
        };
        to.list(checks, |to, check| write_check(to, check, EmptyList::List));
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

async fn service<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.healthy_choice()?;
    let preference = call.preference()?;
    let service = call.needed("Missing service name")?;
    if call.params.switch("stream") {
        return Box::pin(super::list_stream::follow::<R, B>(
            call,
            Query::HealthService { service, choice },
            options,
        ))
        .await;
    }
    let (mut rows, reported) = call
        .ask_list::<R>(Query::HealthService { service, choice }, options)
        .await?;
    if let Some(preference) = preference {
        preference.narrow(&mut rows);
    }

    let reported = if call.params.value("near").is_some() {
        reported.via_blocking_query()
    } else {
        reported
    };
    let reply = call.write_rows::<R>(rows, |to, rows, datacenter| {
        let Rows::Instances(instances) = rows else {
            return None;
        };
        write_instances(to, instances, datacenter, EmptyList::List);
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

/// Writes instances with their nodes and checks.
pub(super) fn write_instances(
    to: &mut Document,
    instances: &InstanceList,
    datacenter: &Datacenter,
    blank: EmptyList,
) {
    to.list(instances.iter(), |to, one| {
        write_instance(to, &one.node, &one.service, &one.checks, datacenter, blank);
    });
}
