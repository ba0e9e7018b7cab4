//! Reads of the agent's own services and checks, below `/v1/agent/`.

use super::{RequestContext, partly, time_to_recheck};
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use crate::support::connections::ConnectionSignal;
use hyper::StatusCode;
use hyper::header::{ACCEPT, HeaderName, HeaderValue};
use muster_acl::{Resource, Rights};
use muster_api::ApiError;
use muster_api::catalog::EmptyList;
use muster_api::document::Document;
use muster_api::health::write_check_granting;
use muster_api::json::to_vec;
use muster_api::local::{HealthCheckShape, ServiceHealthShape, ServiceShape};
use muster_api::read::ReadOptions;
use muster_model::{Datacenter, NodeName};
use muster_node::access::{local_service, sees_local_check};
use muster_node::local::{
    LocalCheck, LocalService, LocalView, NODE_MAINTENANCE, ServiceStanding, check_row,
    content_hash, service_row,
};
use muster_query::{RowFilter, RowShape, is_long, patience};
use muster_runtime::{Runtime, sleep, watch};
use std::collections::BTreeSet;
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
    let view = call.backend.local();
    let all = view.services.len();

    let (is_slow, sees, node) = (
        choice.may_be_slow(),
        rights.clone(),
        call.backend.node_name().clone(),
    );
    let choose = move || {
        let chooser = choice.ready(RowShape::Services);
        let mut services: Vec<_> = view.services.values().cloned().collect();
        services.retain(|service| sees.allows(Resource::Service.read(), &service.spec.name));
        let visible = services.len();

        if !choice.takes_all() {
            services.retain(|service| chooser.takes_service(&service_row(&node, service)));
        }
        (services, visible)
    };
    let choosing = call
        .documents
        .threads
        .filter::<R, _>(is_slow, is_long(all), choose);
    let (services, visible) = choosing.await.map_err(ApiError::internal)?;

    let datacenter = call.backend.datacenter().clone();
    let writing = call.write_document::<R>(services.len(), move |to| {
        let specs = services.iter().map(|it| (it.spec.id.as_str(), &it.spec));
        to.object(specs, |to, spec| {
            to.value(&ServiceShape::new(spec, &datacenter))
        });
    });
    Ok(partly(writing.await?, rights, visible, all))
}

pub(super) async fn checks<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: &Rights,
) -> Result<HttpReply, ApiError> {
    let choice = choice(call, RowShape::Checks, "")?;
    let (view, node) = (call.backend.local(), call.backend.node_name().clone());
    let all = view.checks.len() + view.tag_checks.len();

    // A row copies its service, so each is built only while it is looked at.
    let (is_slow, sees) = (choice.may_be_slow(), rights.clone());
    let choose = move || {
        let chooser = choice.ready(RowShape::Checks);
        let mut checks = Vec::from_iter(view.all_checks().map(|(_, check)| check.clone()));
        checks.sort_by(|one, other| one.definition.id.cmp(&other.definition.id));
        checks.retain(|check| sees_local_check(check, &view, &node, &sees));
        let visible = checks.len();

        if !choice.takes_all() {
            checks.retain(|check| chooser.takes_check(None, &check_row(&node, &view, check)));
        }
        (view, node, checks, visible)
    };
    let choosing = call
        .documents
        .threads
        .filter::<R, _>(is_slow, is_long(all), choose);
    let (view, node, checks, visible) = choosing.await.map_err(ApiError::internal)?;

    let writing = call.write_document::<R>(checks.len(), move |to| {
        let checks = checks.iter().map(|it| (it.definition.id.as_str(), it));
        to.object(checks, |to, check| {
            let tag = check.definition.grants_tag.as_deref();
            write_check_granting(to, &check_row(&node, &view, check), tag, EmptyList::List);
        });
    });
    Ok(partly(writing.await?, rights, visible, all))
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
            return Ok(hashed_service(call, found));
        }
    }
}

/// A service with its `ContentHash`.
pub(super) fn hashed_service<B: Backend>(
    call: &RequestContext<'_, B>,
    service: &LocalService,
) -> HttpReply {
    let hash = content_hash(&service.spec);
    let shape = ServiceShape::new(&service.spec, call.backend.datacenter()).with_hash(&hash);

    let mut reply = reply::json(call.layout, &shape);
    let hash = HeaderValue::from_str(&hash).expect("hex digits");
    reply.headers_mut().insert(CONTENT_HASH, hash);
    reply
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
pub(super) async fn health_by_id<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: Rights,
) -> Result<HttpReply, ApiError> {
    let (view, id) = (call.backend.local(), call.needed("Missing service ID")?);
    let Some(service) = local_service(&view, &id, &rights)? else {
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
    let service = view.services[service.spec.id.as_str()].clone();

    let health = LocalHealth::new(call, view, rights, std::slice::from_ref(&service));
    let standing = health.standing(&service);
    if wants_text(call) {
        return Ok(as_text(standing));
    }

    let count = health.count_checks(&service);
    let writing = call.write_document::<R>(count, move |to| health.write(to, &service));
    Ok(with_standing(writing.await?, standing))
}

/// `/v1/agent/health/service/name/:name`.
pub(super) async fn health_by_name<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rights: Rights,
) -> Result<HttpReply, ApiError> {
    let (view, name) = (call.backend.local(), call.needed("Missing service name")?);
    let named = view.services.values().filter(|it| it.spec.name == *name);
    let named: Vec<_> = named.cloned().collect();

    let health = LocalHealth::new(call, view, rights, &named);
    let Some(worst) = named.iter().map(|service| health.standing(service)).max() else {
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

    let count = named
        .iter()
        .map(|service| health.count_checks(service))
        .sum();
    let writing = call.write_document::<R>(count, move |to| {
        to.list(&named, |to, service| health.write(to, service));
    });
    Ok(with_standing(writing.await?, worst))
}

/// The health of this agent's services, as one token sees it.
struct LocalHealth {
    view: Arc<LocalView>,
    rights: Rights,
    node: NodeName,
    datacenter: Datacenter,
    /// Sorted by the ID of their service, so those of the node come first, and then by their own.
    checks: Vec<Arc<LocalCheck>>,
}

impl LocalHealth {
    /// For the services of `view` that are `asked` about.
    fn new<B: Backend>(
        call: &RequestContext<'_, B>,
        view: Arc<LocalView>,
        rights: Rights,
        asked: &[Arc<LocalService>],
    ) -> LocalHealth {
        let owners = BTreeSet::from_iter(asked.iter().map(|it| it.spec.id.as_str()).chain([""]));
        let relevant = view
            .checks
            .values()
            .filter(|it| owners.contains(it.definition.service_id.as_str()));
        let mut checks = Vec::from_iter(relevant.cloned());
        checks.sort_by(|one, other| one.definition.service_id.cmp(&other.definition.service_id));

        LocalHealth {
            checks,
            view,
            rights,
            node: call.backend.node_name().clone(),
            datacenter: call.backend.datacenter().clone(),
        }
    }

    /// The checks of the service with this ID, or of the node if it is empty.
    fn own_checks(&self, owner: &str) -> &[Arc<LocalCheck>] {
        let start = self
            .checks
            .partition_point(|it| it.definition.service_id.as_str() < owner);
        let end = self
            .checks
            .partition_point(|it| it.definition.service_id.as_str() <= owner);
        &self.checks[start..end]
    }

    fn count_checks(&self, service: &LocalService) -> usize {
        self.own_checks("").len() + self.own_checks(&service.spec.id).len()
    }

    /// The checks of a service and of its node, by ID.
    fn checks_of<'a>(
        &'a self,
        service: &LocalService,
    ) -> impl Iterator<Item = &'a LocalCheck> + use<'a> {
        let all = self
            .own_checks("")
            .iter()
            .chain(self.own_checks(&service.spec.id));
        let mut checks = Vec::from_iter(all.map(|check| &**check));
        checks.sort_by(|one, other| one.definition.id.cmp(&other.definition.id));
        checks.into_iter()
    }

    fn is_visible(&self, check: &LocalCheck) -> bool {
        sees_local_check(check, &self.view, &self.node, &self.rights)
    }

    /// The aggregated status. Node checks that the token may not read do not count. Node maintenance does, without its
    /// reason, because load balancers must honour it.
    fn standing(&self, service: &LocalService) -> ServiceStanding {
        let counts =
            |check: &&LocalCheck| self.is_visible(check) || check.definition.id == NODE_MAINTENANCE;
        ServiceStanding::of(self.checks_of(service).filter(counts))
    }

    /// Writes a [`ServiceHealthShape`], one check at a time.
    fn write(&self, to: &mut Document, service: &LocalService) {
        to.raw("{\"AggregatedStatus\":");
        to.text(self.standing(service).as_str());
        to.raw(",\"Service\":");
        to.value(&ServiceShape::new(&service.spec, &self.datacenter));

        to.raw(",\"Checks\":");
        let checks = self.checks_of(service).filter(|it| self.is_visible(it));
        to.list(checks, |to, check| {
            let row = check_row(&self.node, &self.view, check);
            to.value(&HealthCheckShape::from(&row));
        });
        to.raw("}");
    }
}

fn with_standing(mut reply: HttpReply, standing: ServiceStanding) -> HttpReply {
    *reply.status_mut() = code(standing);
    with_reason(reply, standing.as_str())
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
