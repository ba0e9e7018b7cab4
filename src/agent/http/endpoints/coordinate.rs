//! `/v1/coordinate/`.

use super::RequestContext;
use super::rows::unexpected_response;
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::CoordinateRoute;
use hyper::StatusCode;
use muster_acl::Resource;
use muster_api::ApiError;
use muster_api::coordinate::{self, LocatedShape};
use muster_query::{Query, Rows};
use muster_runtime::Runtime;

/// Answers a request below `/v1/coordinate/`.
pub(super) async fn answer<R: Runtime, B: Backend>(
    endpoint: CoordinateRoute,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    if !call.settings.coordinates {
        return Err(ApiError::new(401, coordinate::DISABLED));
    }
    match endpoint {
        CoordinateRoute::Datacenters => Ok(reply::json(
            call.layout,
            &call.backend.servers_in_wan().await?,
        )),
        CoordinateRoute::Nodes => located::<R, B>(call, None).await,
        CoordinateRoute::Node => {
            located::<R, B>(call, Some(vec![call.needed("Missing node name")?])).await
        }
        CoordinateRoute::Update => {
            let body = call.body::<R>(body, coordinate::MAX_BODY).await?;
            let located = coordinate::parse_update(&body)?;
            call.rights()
                .await?
                .require(Resource::Node.write(), located.node.as_str())?;
            call.backend
                .locate(call.requester, located, call.dc())
                .await?;
            Ok(reply::empty(StatusCode::OK))
        }
    }
}

async fn located<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    nodes: Option<Vec<String>>,
) -> Result<HttpReply, ApiError> {
    let one = nodes.is_some();
    let answered = call
        .read(Query::Coordinates { nodes }, call.read_options()?)
        .await?;
    let Rows::Located(rows) = &*answered.answer.rows else {
        return Err(unexpected_response());
    };
    // There are no network segments: every node is in the default one.
    let is_empty = rows.is_empty() || call.params.value("segment").is_some();

    let reply = if is_empty && one {
        reply::empty(StatusCode::NOT_FOUND)
    } else if is_empty {
        reply::json(call.layout, &[(); 0])
    } else {
        let writing = call.write_rows::<R>(answered.answer.rows.clone(), |to, rows, _| {
            let Rows::Located(rows) = rows else {
                return None;
            };
            to.list(rows, |to, row| to.value(&LocatedShape::from(&**row)));
            Some(())
        });
        writing.await?
    };
    Ok(reply::mark(reply, &answered))
}
