//! `/v1/catalog/`.

use super::RequestContext;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Catalog;
use crate::http::{Backend, CacheStatus};
use muster_api::ApiError;
use muster_api::catalog::{EmptyList, write_catalog_service, write_node, write_service};
use muster_api::document::Document;
use muster_api::registration::{self, CatalogWrite};
use muster_query::{Query, RowFilter, RowShape, Rows};
use muster_runtime::Runtime;
use muster_state::Command;
use std::sync::Arc;
use std::time::Duration;

/// Answers a request below `/v1/catalog/`.
pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: Catalog,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        Catalog::Register => Box::pin(register::<R, B>(call, body)).await,
        Catalog::Deregister => Box::pin(deregister::<R, B>(call, body)).await,
        Catalog::Datacenters => datacenters(call).await,
        Catalog::Nodes => nodes::<R, B>(call).await,
        Catalog::Services => services::<R, B>(call).await,
        Catalog::Service => service::<R, B>(call).await,
        Catalog::Connect => {
            no_proxies(call, RowShape::CatalogServices, "Missing service name").await
        }
        Catalog::Node => node::<R, B>(call).await,
        Catalog::NodeServices => node_services::<R, B>(call).await,
        Catalog::GatewayServices => {
            no_proxies(call, RowShape::CatalogServices, "Missing gateway name").await
        }
    }
}

async fn register<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let body = call.body::<R>(body, registration::MAX_BODY).await?;
    change(call, registration::parse_registration(&body)?).await
}

async fn deregister<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let body = call.body::<R>(body, registration::MAX_BODY).await?;
    change(call, registration::parse_deregistration(&body)?).await
}

/// The datacenter in the body overrides the parameter.
async fn change<B: Backend>(
    call: &RequestContext<'_, B>,
    asked: CatalogWrite,
) -> Result<HttpReply, ApiError> {
    let datacenter = asked.datacenter.or_else(|| call.dc());
    let (_, outcome) = call
        .write(Command::Catalog(asked.command), datacenter)
        .await?;
    outcome.settled().map_err(ApiError::rejected)?;
    Ok(reply::json(call.layout, &true))
}

async fn datacenters<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let mut reply = reply::json(call.layout, &call.backend.datacenters().await?);
    if call.params.switch("cached") {
        // Every agent has this list locally.
        reply::mark_origin(
            reply.headers_mut(),
            CacheStatus::Held {
                age: Duration::ZERO,
            },
        );
    }
    Ok(reply)
}

async fn nodes<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::Nodes)?;
    let (rows, reported) = call
        .ask_list::<R>(Query::CatalogNodes { choice }, options)
        .await?;
    let reply = call.write_rows::<R>(rows, |to, rows, datacenter| {
        let Rows::Nodes(nodes) = rows else {
            return None;
        };
        to.list(nodes, |to, node| write_node(to, node, datacenter));
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

async fn services<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::CatalogServices)?;
    if call.params.switch("stream") {
        return Box::pin(super::list_stream::follow::<R, B>(
            call,
            Query::CatalogServices { choice },
            options,
        ))
        .await;
    }
    let (rows, reported) = call
        .ask_list::<R>(Query::CatalogServices { choice }, options)
        .await?;
    let reply = call.write_rows::<R>(rows, |to, rows, _| {
        let Rows::ServiceNames(services) = rows else {
            return None;
        };
        write_service_names(to, services);
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

/// Writes the names of services, each with its tags.
pub(super) fn write_service_names(to: &mut Document, names: &[(Arc<str>, Vec<Arc<str>>)]) {
    let names = names.iter().map(|(name, tags)| (&**name, tags));
    to.object(names, |to, tags| to.texts(tags.iter().map(|tag| &**tag)));
}

async fn service<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    if call.params.has("prefer") {
        return Err(ApiError::bad_request(
            "Invalid parameter prefer: it needs the health of instances, so use /v1/health/service/",
        ));
    }

    let options = call.catalog_options()?;
    let choice = call.tagged_choice(RowShape::CatalogServices)?;
    let service = call.needed("Missing service name")?;
    let (rows, reported) = call
        .ask_list::<R>(Query::CatalogService { service, choice }, options)
        .await?;
    let reply = call.write_rows::<R>(rows, |to, rows, datacenter| {
        let Rows::Instances(instances) = rows else {
            return None;
        };
        to.list(instances.iter(), |to, one| {
            write_catalog_service(to, &one.node, &one.service, datacenter)
        });
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

/// `catalog/connect/`, `health/connect/`, `health/ingress/`, `catalog/gateway-services/`: no service has a proxy here.
/// The list is empty, and a blocking query waits for the service.
pub(super) async fn no_proxies<B: Backend>(
    call: &RequestContext<'_, B>,
    subject: RowShape,
    missing: &'static str,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    call.choice(subject)?;
    muster_api::health::passing(call.params)?;
    let service = call.needed(missing)?;
    let (_, reported) = call
        .ask(
            Query::CatalogService {
                service,
                choice: RowFilter::default(),
            },
            options,
        )
        .await?;
    Ok(reported.mark(reply::json(call.layout, &[(); 0])))
}

async fn node<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::Services)?;
    let node = call.needed("Missing node name")?;
    let (rows, reported) = call
        .ask_list::<R>(Query::CatalogNode { node, choice }, options)
        .await?;
    let reply = call.write_rows::<R>(rows, |to, rows, datacenter| {
        let Rows::NodeServices(found) = rows else {
            return None;
        };
        let Some(found) = found else {
            to.raw("null");
            return Some(());
        };
        to.raw("{\"Node\":");
        write_node(to, &found.node, datacenter);
        to.raw(",\"Services\":");
        to.object(
            found.services.iter().map(|service| (service.id(), service)),
            |to, service| write_service(to, service, EmptyList::List),
        );
        to.raw("}");
        Some(())
    });
    Ok(reported.mark(reply.await?))
}

async fn node_services<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.catalog_options()?;
    let choice = call.choice(RowShape::Services)?;
    let node = call.needed("Missing node name")?;
    let (rows, reported) = call
        .ask_list::<R>(Query::CatalogNode { node, choice }, options)
        .await?;
    let reply = call.write_rows::<R>(rows, |to, rows, datacenter| {
        let Rows::NodeServices(found) = rows else {
            return None;
        };
        let Some(found) = found else {
            to.raw("{\"Node\":null,\"Services\":null}");
            return Some(());
        };
        to.raw("{\"Node\":");
        write_node(to, &found.node, datacenter);
        to.raw(",\"Services\":");
        to.list(&found.services, |to, service| {
            write_service(to, service, EmptyList::List)
        });
        to.raw("}");
        Some(())
    });
    Ok(reported.mark(reply.await?))
}
