//! `/v1/event/`.

use super::{RequestContext, partly, time_to_recheck};
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::support::connections::ConnectionSignal;
use hyper::header::HeaderValue;
use muster_acl::Resource;
use muster_api::ApiError;
use muster_api::event::{self, AnswersShape, EventShape};
use muster_api::read::ReadOptions;
use muster_gossip::Scope;
use muster_node::events::{Concern, EventRing, event_id};
use muster_query::patience;
use muster_runtime::{Runtime, sleep};
use std::pin::pin;

use std::time::Duration;

/// The default and the maximum of `?wait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
const MAX_WAIT: Duration = Duration::from_secs(600);

fn check(scope: &Scope) -> Result<(), ApiError> {
    Concern::of(scope)
        .map(drop)
        .map_err(|error| ApiError::internal(error.to_string()))
}

/// `PUT /v1/event/fire/:name`.
pub(super) async fn fire<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&R::random().to_le_bytes());
    bytes[8..].copy_from_slice(&R::random().to_le_bytes());
    let (name, id) = (call.needed("Missing name")?, event_id(bytes));
    let body = call.body::<R>(body, event::MAX_BODY).await?;
    check(&event::scope(call.params)?)?;
    let event = event::event(&name, call.params, body, id)?;
    call.backend
        .fire(call.requester, event.clone(), call.dc())
        .await?;
    Ok(reply::json(call.layout, &EventShape::from(&event)))
}

/// `GET /v1/event/list`. With `index` it blocks until the newest event has another index.
pub(super) async fn list<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = ReadOptions::parse(call.params)?;
    // An empty name does not filter.
    let name = call.params.value("name").filter(|name| !name.is_empty());
    let mut rings = call.backend.events();
    let mut over = pin!(sleep::<R>(patience(
        options.wait,
        DEFAULT_WAIT,
        MAX_WAIT,
        R::random()
    )));
    let mut ended = false;
    loop {
        let all = rings.borrow_and_update().clone();
        let rights = call.rights().await?;
        let ring = all.visible(|name| rights.allows(Resource::Event.read(), name));
        if ended || options.min_index == 0 || ring.index(name) != options.min_index {
            return Ok(partly(
                listed(call, &ring, name),
                &rights,
                ring.of(name).count(),
                all.of(name).count(),
            ));
        }
        ended = tokio::select! {
            biased;
            changed = rings.changed() => changed.is_err(),
            () = over.as_mut() => true,
            () = call.activity.ordered(ConnectionSignal::Finish) => true,
            () = time_to_recheck::<R>(&rights) => false,
        };
    }
}

fn listed<B: Backend>(
    call: &RequestContext<'_, B>,
    ring: &EventRing,
    name: Option<&str>,
) -> HttpReply {
    let shapes: Vec<EventShape<'_>> = ring
        .of(name)
        .map(|event| EventShape::from(&**event))
        .collect();
    let mut reply = reply::json(call.layout, &shapes);
    reply
        .headers_mut()
        .insert(reply::INDEX, HeaderValue::from(ring.index(name)));
    reply
}

/// `PUT /v1/event/query/:name`, a Muster extension: queries every agent, and returns when enough have responded.
pub(super) async fn query<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let name = call.needed("Missing name")?;
    let body = call.body::<R>(body, event::MAX_BODY).await?;
    check(&event::scope(call.params)?)?;
    let ask = event::question(&name, call.params, body)?;
    let answers = call
        .supervised(call.backend.ask_everybody(call.requester, ask, call.dc()))
        .await?;
    Ok(reply::json(call.layout, &AnswersShape::from(&answers)))
}
