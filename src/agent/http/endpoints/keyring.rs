//! `/v1/operator/keyring`.

use super::{MAX_JSON_BODY, RequestContext};
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::keyring::{self, ChangeOfKey, KeyringRequest, RingShape};
use muster_gossip::KeyringChange;
use muster_runtime::Runtime;

/// Lists or changes the gossip keys of all agents.
pub(super) async fn keyring<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    verb: Verb,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let change: Option<ChangeOfKey> = match verb {
        Verb::Get | Verb::Patch => None,
        Verb::Post => Some(KeyringChange::Install),
        Verb::Put => Some(KeyringChange::Use),
        Verb::Delete => Some(KeyringChange::Remove),
    };
    let body = call.body::<R>(body, MAX_JSON_BODY).await?;
    let asked = keyring::parse(
        call.params,
        change.map(|change| (change, &body[..])),
        call.backend.datacenter().as_str(),
    )?;
    let rings = call
        .supervised(call.backend.keyring(call.requester, asked.clone()))
        .await?;
    if let Some(failure) = keyring::failure(&rings) {
        return Err(failure);
    }
    match asked.request {
        KeyringRequest::List => Ok(reply::json(
            call.layout,
            &rings.iter().map(RingShape::from).collect::<Vec<_>>(),
        )),
        KeyringRequest::Change(_) => Ok(reply::empty(StatusCode::OK)),
    }
}
