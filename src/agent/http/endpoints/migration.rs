//! `/v1/operator/migration`.

use super::RequestContext;
use super::identity::is_on;
use crate::agent::http::backend::Backend;
use crate::agent::http::body::ApiBody;
use crate::agent::http::reply::{self, HttpReply};
use crate::agent::http::routes::Verb;
use crate::api::ApiError;
use crate::api::limit::BodyLimit;
use crate::api::migration::MigrationOperation;
use crate::model::{NodeName, quote};
use crate::runtime::Runtime;
use crate::state::Reply;

/// A system's bundle of root CAs fits.
const MAX_BODY: BodyLimit = BodyLimit::fixed(512 * 1_024);

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: ApiBody,
) -> Result<HttpReply, ApiError> {
    let (body, step) = (call.body::<R>(body, MAX_BODY).await?, call.name());
    let operation = match (&*step, step.strip_prefix("host/")) {
        _ if call.verb == Verb::Get => MigrationOperation::Status,
        ("start", _) => {
            MigrationOperation::Start(serde_json::from_slice(&body).map_err(|error| {
                ApiError::bad_request(format!("Request decode failed: {error}"))
            })?)
        }
        ("switch", _) => MigrationOperation::Switch {
            force: is_on(call, "force"),
        },
        ("abort", _) => MigrationOperation::Abort,
        (_, Some(name)) => MigrationOperation::Host {
            node: NodeName::parse(name)
                .map_err(|error| ApiError::bad_request(error.to_string()))?,
            back: is_on(call, "back"),
        },
        (other, None) => {
            return Err(ApiError::bad_request(format!(
                "the step {} must be start, host/NAME, switch or abort",
                quote(other)
            )));
        }
    };
    Ok(reply::json(
        call.layout,
        &call
            .backend
            .manage_migration(call.requester, operation, call.dc())
            .await?,
    ))
}

/// The ID of a new session or prepared query: the `proposed` one, unless Consul has chosen it.
pub(super) fn created_id(reply: Reply, proposed: String) -> Result<String, String> {
    match reply {
        Reply::Created(id) => Ok(String::from_utf8_lossy(&id).into_owned()),
        other => other.settled().map(|_| proposed),
    }
}
