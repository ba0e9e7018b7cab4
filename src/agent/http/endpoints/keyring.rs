//! `/v1/operator/keyring`.

use super::{MAX_JSON_BODY, RequestContext};
use crate::agent::http::backend::Backend;
use crate::agent::http::body::ApiBody;
use crate::agent::http::reply::{self, HttpReply};
use crate::agent::http::routes::Verb;
use crate::api::ApiError;
use crate::api::keyring::{self, ChangeOfKey, KeyringRequest, RingShape};
use crate::gossip::KeyringChange;
use crate::runtime::Runtime;
use hyper::StatusCode;

/// Lists or changes the gossip keys of all agents.
pub(super) async fn keyring<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    verb: Verb,
    body: ApiBody,
) -> Result<HttpReply, ApiError> {
    let change: Option<ChangeOfKey> = match verb {
        Verb::Get => None,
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
    let rings = call.backend.keyring(call.requester, asked.clone()).await?;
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
