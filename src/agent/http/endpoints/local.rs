//! Reads of the agent's own services and checks, below `/v1/agent/`.

use super::health::CHECK;
use super::rows::RowContext;
use super::{RequestContext, partly, time_to_recheck};
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use crate::support::connections::ConnectionSignal;
use hyper::StatusCode;
use hyper::header::{ACCEPT, HeaderName, HeaderValue};
use muster_acl::{Resource, Rights};
use muster_api::ApiError;
use muster_api::catalog::EmptyList;
use muster_api::health::write_check;
use muster_api::json::to_vec;
use muster_api::local::{HealthCheckShape, ServiceHealthShape, ServiceShape};
use muster_api::read::ReadOptions;
use muster_logic::access::{local_service, sees_local_check};
use muster_logic::local::{
    LocalCheck, LocalService, LocalView, NODE_MAINTENANCE, ServiceStanding, check_row,
    content_hash, service_row,
};
use muster_logic::query::{RowFilter, RowShape, is_long, patience};
use muster_runtime::{Runtime, sleep, watch};
use muster_state::checks::Check;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const CONTENT_HASH: HeaderName = HeaderName::from_static("x-consul-contenthash");
const REASON: HeaderName = HeaderName::from_static("x-consul-reason");

/// The default and the maximum of `?wait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
const MAX_WAIT: Duration = Duration::from_secs(600);

pub(super) async fn services<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
) -> Result<HttpReply, ApiError> {
    let choice = choice(
        call,
        RowShape::Services,
        "Failed to create boolean expression evaluator: ",
    )?;
    let (view, datacenter, node) = (
        call.backend.local(),
        call.backend.datacenter().clone(),
        call.backend.node_name().clone(),
    );
    let (all, layout, sees) = (view.services.len(), call.layout, rights.clone());
    let written =
        call.documents
            .threads
            .filter::<R, _>(choice.may_be_slow(), is_long(all), move || {
                let chooser = choice.ready(RowShape::Services);
                let visible: Vec<_> = view
                    .services
                    .values()
                    .filter(|service| sees.allows(Resource::Service.read(), &service.spec.name))
                    .collect();
                let wanted = visible
                    .iter()
                    .filter(|service| chooser.takes_service(&service_row(&node, service)));
                let shapes: BTreeMap<&str, ServiceShape<'_>> = wanted
                    .map(|service| {
                        (
                            service.spec.id.as_str(),
                            ServiceShape::new(&service.spec, &datacenter),
                        )
                    })
                    .collect();
                (reply::json(layout, &shapes), visible.len())
            });
    let (reply, visible) = written.await.map_err(ApiError::internal)?;
    Ok(partly(reply, rights, visible, all))
}

pub(super) async fn checks<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
) -> Result<HttpReply, ApiError> {
    let choice = choice(call, RowShape::Checks, "")?;
    let (view, node, context) = (
        call.backend.local(),
        call.backend.node_name().clone(),
        RowContext::of(call),
    );
    let (all, sees) = (view.checks.len(), rights.clone());
    let written =
        call.documents
            .threads
            .filter::<R, _>(choice.may_be_slow(), is_long(all), move || {
                let chooser = choice.ready(RowShape::Checks);
                let visible = view
                    .checks
                    .values()
                    .filter(|check| sees_local_check(check, &view, &node, &sees));
                let rows: Vec<Check> = visible
                    .map(|check| check_row(&node, &view, check))
                    .collect();
                let wanted = rows.iter().filter(|row| chooser.takes_check(None, row));
                let document = context.document(rows.len() * CHECK, |to| {
                    to.object(wanted.map(|row| (row.id(), row)), |to, row| {
                        write_check(to, row, EmptyList::List)
                    });
                });
                (document, rows.len())
            });
    let (document, visible) = written.await.map_err(ApiError::internal)?;
    Ok(partly(
        reply::document(StatusCode::OK, document),
        rights,
        visible,
        all,
    ))
}

/// Parses the request's row filter. Consul's error names the failed step for services, but not for checks.
fn choice<B: Backend>(
    call: &RequestContext<'_, B>,
    subject: RowShape,
    step: &str,
) -> Result<RowFilter, ApiError> {
    let filter = call.params.value("filter").unwrap_or_default();
    subject
        .check(filter)
        .map_err(|error| ApiError::internal(format!("{step}{error}")))?;
    let datacenter = call.backend.datacenter().to_string();
    Ok(RowFilter {
        filter: filter.to_owned(),
        datacenter,
        ..RowFilter::default()
    })
}

/// `/v1/agent/service/:id`. With `hash` it blocks until the definition has another hash.
pub(super) async fn service<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let wait = ReadOptions::parse(call.params)?.wait;
    let known = call.params.value("hash").unwrap_or_default();
    let id = call.name();
    let mut views = call.backend.watch_local();
    let mut over = pin!(sleep::<R>(patience(
        wait,
        DEFAULT_WAIT,
        MAX_WAIT,
        R::random()
    )));
    loop {
        let view = views.borrow_and_update().clone();
        let rights = call.rights().await?;
        let found = local_service(&view, &id, &rights)?
            .ok_or_else(|| ApiError::new(404, format!("unknown service ID: {id}")))?;
        let hash = content_hash(&found.spec);
        if hash != known || !changed::<R, B>(call, &rights, &mut views, over.as_mut()).await {
            let shape = ServiceShape::new(&found.spec, call.backend.datacenter()).with_hash(&hash);
            let mut reply = reply::json(call.layout, &shape);
            reply.headers_mut().insert(
                CONTENT_HASH,
                HeaderValue::from_str(&hash).expect("hex digits"),
            );
            return Ok(reply);
        }
    }
}

/// Waits for a new view or the next token check. Returns `false` at the timeout or when the server drains.
async fn changed<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
    views: &mut watch::Receiver<Arc<LocalView>>,
    over: std::pin::Pin<&mut impl Future<Output = ()>>,
) -> bool {
    tokio::select! {
        biased;
        changed = views.changed() => changed.is_ok(),
        () = over => false,
        () = call.activity.ordered(ConnectionSignal::Finish) => false,
        () = time_to_recheck::<R>(rights) => true,
    }
}

/// `/v1/agent/health/service/id/:id`.
pub(super) fn health_by_id<B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
) -> Result<HttpReply, ApiError> {
    let (view, id) = (call.backend.local(), call.needed("Missing service ID")?);
    let Some(service) = local_service(&view, &id, rights)? else {
        let reason = format!("ServiceId {id} not found");
        let unknown = ServiceHealthShape {
            aggregated_status: ServiceStanding::Critical.as_str(),
            service: None,
            checks: None,
        };
        // Consul returns it as a JSON string.
        let body = if wants_text(call) {
            to_vec(call.layout, &reason)
        } else {
            to_vec(call.layout, &unknown)
        };
        return Ok(with_reason(
            reply::document(StatusCode::NOT_FOUND, body),
            &reason,
        ));
    };
    let (standing, rows) = health(call, &view, service, rights);
    if wants_text(call) {
        return Ok(as_text(standing));
    }
    let body = to_vec(call.layout, &shape(call, standing, service, &rows));
    Ok(with_reason(
        reply::document(code(standing), body),
        standing.as_str(),
    ))
}

/// `/v1/agent/health/service/name/:name`.
pub(super) fn health_by_name<B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
) -> Result<HttpReply, ApiError> {
    let (view, name) = (call.backend.local(), call.needed("Missing service name")?);
    let named = view
        .services
        .values()
        .filter(|service| service.spec.name == *name);
    let healths: Vec<_> = named
        .map(|service| (service, health(call, &view, service, rights)))
        .collect();
    let Some(worst) = healths.iter().map(|(_, (standing, _))| *standing).max() else {
        let reason = format!("ServiceName {name} Not Found");
        let reply = match wants_text(call) {
            true => plain(StatusCode::NOT_FOUND, reason.clone()),
            false => reply::document(StatusCode::NOT_FOUND, to_vec(call.layout, &[(); 0])),
        };
        return Ok(with_reason(reply, &reason));
    };
    if wants_text(call) {
        return Ok(as_text(worst));
    }
    let shapes: Vec<_> = healths
        .iter()
        .map(|(service, (standing, rows))| shape(call, *standing, service, rows))
        .collect();
    Ok(with_reason(
        reply::document(code(worst), to_vec(call.layout, &shapes)),
        worst.as_str(),
    ))
}

/// The aggregated status of a service, with its own and its node's checks.
///
/// Node checks that `rights` may not read do not count. Node maintenance does, without its reason, because load
/// balancers must honour it.
fn health<B: Backend>(
    call: &RequestContext<'_, B>,
    view: &LocalView,
    service: &LocalService,
    rights: &Rights,
) -> (ServiceStanding, Vec<Check>) {
    let node = call.backend.node_name();
    let concern = |id: &str| id.is_empty() || id == service.spec.id;
    let checks = view
        .checks
        .values()
        .map(|check| &**check)
        .filter(|check| concern(&check.definition.service_id));
    let (visible, hidden): (Vec<&LocalCheck>, Vec<_>) =
        checks.partition(|check| sees_local_check(check, view, node, rights));
    let rows = visible
        .iter()
        .map(|check| check_row(node, view, check))
        .collect();
    let maintenance = hidden
        .into_iter()
        .filter(|check| check.definition.id == NODE_MAINTENANCE);
    (
        ServiceStanding::of(visible.into_iter().chain(maintenance)),
        rows,
    )
}

fn shape<'a, B: Backend>(
    call: &'a RequestContext<'_, B>,
    standing: ServiceStanding,
    service: &'a LocalService,
    rows: &'a [Check],
) -> ServiceHealthShape<'a> {
    ServiceHealthShape {
        aggregated_status: standing.as_str(),
        service: Some(ServiceShape::new(&service.spec, call.backend.datacenter())),
        checks: Some(rows.iter().map(HealthCheckShape::from).collect()),
    }
}

fn code(standing: ServiceStanding) -> StatusCode {
    match standing {
        ServiceStanding::Passing => StatusCode::OK,
        ServiceStanding::Warning => StatusCode::TOO_MANY_REQUESTS,
        ServiceStanding::Critical | ServiceStanding::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn as_text(standing: ServiceStanding) -> HttpReply {
    with_reason(
        plain(code(standing), standing.as_str().to_owned()),
        standing.as_str(),
    )
}

fn plain(status: StatusCode, text: String) -> HttpReply {
    let mut reply = reply::of_type("text/plain", text.into());
    *reply.status_mut() = status;
    reply
}

/// Adds the reason header, unless the text is not a valid header value.
fn with_reason(mut reply: HttpReply, reason: &str) -> HttpReply {
    if let Ok(value) = HeaderValue::from_str(reason) {
        reply.headers_mut().insert(REASON, value);
    }
    reply
}

fn wants_text<B: Backend>(call: &RequestContext<'_, B>) -> bool {
    let accepted = call
        .headers
        .get(ACCEPT)
        .and_then(|value| value.to_str().ok());
    call.params.value("format") == Some("text")
        || accepted.is_some_and(|kinds| kinds.starts_with("text/plain"))
}
