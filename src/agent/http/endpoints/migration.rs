//! `/v1/operator/migration`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use muster_api::ApiError;
use muster_api::limit::BodyLimit;
use muster_api::migration::{MigrationOperation, SwitchOptions};
use muster_model::{NodeName, duration, quote};
use muster_runtime::Runtime;
use muster_state::Reply;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// A system's bundle of root CAs fits.
const MAX_BODY: BodyLimit = BodyLimit::fixed(512 * 1_024);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct LockRequest {
    nodes: Vec<String>,
}

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let body = call.body::<R>(body, MAX_BODY).await?;

    let step = call.name();
    let operation = match (&*step, step.strip_prefix("host/")) {
        _ if call.verb == Verb::Get => MigrationOperation::Status,
        ("check", _) => MigrationOperation::Check(decode(&body)?),
        ("start", _) => MigrationOperation::Start(decode(&body)?),
        ("switch", _) => MigrationOperation::switch(switch_options(call)?),
        ("abort", _) => MigrationOperation::Abort,
        ("takeover", _) => takeover(call),
        ("locks", _) => {
            let request: LockRequest = decode(&body)?;
            let nodes = request.nodes.iter().map(|name| NodeName::parse(name));
            let nodes =
                Result::from_iter(nodes).map_err(|it| ApiError::bad_request(it.to_string()));
            MigrationOperation::ListLocks(nodes?)
        }
        (_, Some(name)) => {
            let node =
                NodeName::parse(name).map_err(|error| ApiError::bad_request(error.to_string()))?;
            if call.params.switch("cancel") {
                MigrationOperation::CancelHost(node)
            } else {
                MigrationOperation::Host {
                    node,
                    back: call.params.switch("back"),
                }
            }
        }
        (other, None) => {
            return Err(ApiError::bad_request(format!(
                "the step {} must be check, start, host/NAME, locks, switch, abort or takeover",
                quote(other)
            )));
        }
    };

    // A step may read all of Consul, and only the leader sees its progress.
    let is_step = !matches!(operation, MigrationOperation::Status);
    let executing = call
        .backend
        .manage_migration(call.requester, operation, call.dc());
    let status = if is_step {
        call.supervised(executing).await?
    } else {
        executing.await?
    };
    Ok(reply::json(call.layout, &status))
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|error| ApiError::bad_request(format!("Request decode failed: {error}")))
}

/// In the form that older servers read, if that can express it.
fn takeover<B: Backend>(call: &RequestContext<'_, B>) -> MigrationOperation {
    match call.params.value("assume-dead") {
        Some(list) => {
            let list = String::from_utf8_lossy(list.as_ref());
            MigrationOperation::TakeOverDespite(list.split(',').map(str::to_owned).collect())
        }
        None => MigrationOperation::TakeOver,
    }
}

fn switch_options<B: Backend>(call: &RequestContext<'_, B>) -> Result<SwitchOptions, ApiError> {
    let max_pause = call.params.value("max-pause").map(|text| {
        duration::parse_with_days(&String::from_utf8_lossy(text.as_ref()))
            .map_err(|error| ApiError::bad_request(format!("max-pause: {error}")))
    });

    Ok(SwitchOptions {
        force: call.params.switch("force"),
        drop_set_aside: call.params.switch("drop-set-aside"),
        max_pause: max_pause.transpose()?,
    })
}

/// The ID of a new session or prepared query: the `proposed` one, unless Consul has chosen it.
pub(super) fn created_id(reply: Reply, proposed: String) -> Result<String, String> {
    match reply {
        Reply::Created(id) => Ok(String::from_utf8_lossy(&id).into_owned()),
        other => other.settled().map(|_| proposed),
    }
}
