//! `/v1/session/`.

use super::migration::created_id;
use super::rows::unexpected_response;
use super::{MAX_JSON_BODY, RequestContext};
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::SessionRoute as EndpointRoute;
use muster_api::ApiError;
use muster_api::session::{self, CreatedSession, SessionShape};
use muster_leader::expiry::RenewalResult;
use muster_model::SessionId;
use muster_query::{Query, Rows};
use muster_runtime::Runtime;
use muster_state::timers::Timer;
use muster_state::{Command, SessionCommand};

/// Answers a request below `/v1/session/`.
pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: EndpointRoute,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match endpoint {
        EndpointRoute::Create => create::<R, B>(call, body).await,
        EndpointRoute::Destroy => destroy(call).await,
        EndpointRoute::Renew => renew(call).await,
        EndpointRoute::Info => list::<R, B>(call, Query::Session { id: id(call)? }).await,
        EndpointRoute::List => list::<R, B>(call, Query::Sessions).await,
        EndpointRoute::Node => {
            list::<R, B>(
                call,
                Query::SessionsOfNode {
                    node: call.needed("Missing node name")?,
                },
            )
            .await
        }
    }
}

fn id<B: Backend>(call: &RequestContext<'_, B>) -> Result<SessionId, ApiError> {
    session::parse_id(&call.needed("Missing session")?)
}

async fn create<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let body = call.body::<R>(body, MAX_JSON_BODY).await?;
    let spec = session::parse_create(&body, call.backend.node_name())?;
    let mut bytes = [0; 16];
    bytes
        .chunks_mut(8)
        .for_each(|half| half.copy_from_slice(&R::random().to_le_bytes()));
    let id = SessionId::from_random(bytes);
    let (_, outcome) = call
        .write(
            Command::Session(SessionCommand::Create { id, spec }),
            call.dc(),
        )
        .await?;
    let id = created_id(outcome, id.to_string())
        .map_err(|why| ApiError::rejected(format!("apply failed: {why}")))?;
    Ok(reply::json(call.layout, &CreatedSession { id }))
}

async fn destroy<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let id = id(call)?;
    let (_, outcome) = call
        .write(Command::Session(SessionCommand::Destroy { id }), call.dc())
        .await?;
    Ok(reply::json(
        call.layout,
        &outcome.settled().map_err(ApiError::rejected)?,
    ))
}

async fn renew<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let id = id(call)?;
    match call
        .supervised(
            call.backend
                .renew(call.requester, Timer::Session(id), call.dc()),
        )
        .await?
    {
        RenewalResult::Session(session) => {
            Ok(reply::json(call.layout, &[SessionShape::from(&*session)]))
        }
        RenewalResult::Gone => Err(ApiError::new(
            404,
            format!("Session id '{}' not found", call.needed("Missing session")?),
        )),
        RenewalResult::Key => Err(unexpected_response()),
    }
}

async fn list<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    query: Query,
) -> Result<HttpReply, ApiError> {
    let answered = call.read(query, call.read_options()?).await?;
    let document = call.write_rows::<R>(answered.answer.rows.clone(), |to, rows, _| {
        let Rows::Sessions(sessions) = rows else {
            return None;
        };
        to.list(sessions, |to, session| {
            to.value(&SessionShape::from(&**session))
        });
        Some(())
    });
    Ok(reply::mark(document.await?, &answered))
}
