//! The built-in CA: its roots, join tokens, rotation and revocation.

use super::{MAX_JSON_BODY, RequestContext, absent};
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::{IdentityRoute, Verb};
use muster_api::ApiError;
use muster_api::identity::{
    IdentityOperation, IdentityOutcome, ListedJoinToken, roots_json, roots_pem,
};
use muster_model::NodeName;
use muster_query::{Query, Rows};
use muster_runtime::Runtime;

pub(super) async fn answer<R: Runtime, B: Backend>(
    route: IdentityRoute,
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let operation = match (route, call.verb) {
        (IdentityRoute::Roots, _) => return roots(call).await,
        (IdentityRoute::Rotate, _) => IdentityOperation::StartRotation,
        (IdentityRoute::FinishRotation, _) => IdentityOperation::FinishRotation,
        (IdentityRoute::JoinTokens, Verb::Get) => IdentityOperation::ListJoinTokens,
        (IdentityRoute::JoinTokens, Verb::Delete) => {
            IdentityOperation::RevokeJoinToken(call.needed("Missing join token ID")?)
        }
        (IdentityRoute::JoinTokens, _) => {
            IdentityOperation::create_join_token(&call.body::<R>(body, MAX_JSON_BODY).await?)?
        }
        (IdentityRoute::Nodes, _) => IdentityOperation::ListNodes,
        (IdentityRoute::RevokeNode, _) => IdentityOperation::RevokeNode {
            node: node_of(call)?,
            force: call.params.switch("force"),
        },
        (IdentityRoute::RevokeCompromised, _) => IdentityOperation::RevokeCompromised {
            node: node_of(call)?,
            force: call.params.switch("force"),
        },
    };
    Ok(
        match call
            .backend
            .manage_identity(call.requester, operation, call.dc())
            .await?
        {
            IdentityOutcome::Created(token) => reply::json(call.layout, &token),
            IdentityOutcome::Listed(tokens) => reply::json(
                call.layout,
                &Vec::from_iter(tokens.iter().map(ListedJoinToken::to_json)),
            ),
            IdentityOutcome::Nodes(nodes) => reply::json(call.layout, &nodes),
            IdentityOutcome::Done => reply::json(call.layout, &true),
            IdentityOutcome::Rotation(rotation) => reply::json(call.layout, &rotation),
            IdentityOutcome::Revoked(revocation) => reply::json(call.layout, &revocation),
        },
    )
}

fn node_of<B: Backend>(call: &RequestContext<'_, B>) -> Result<NodeName, ApiError> {
    let name = call.needed("Missing node name")?;
    NodeName::parse(&name).map_err(|error| ApiError::bad_request(error.to_string()))
}

async fn roots<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let answered = call.read(Query::Trust, call.read_options()?).await?;
    let Rows::Trust(Some(trust)) = &*answered.answer.rows else {
        return absent::mesh();
    };
    let reply = match call.params.switch("pem") {
        true => reply::of_type("application/pem-certificate-chain", roots_pem(trust).into()),
        false => reply::json(call.layout, &roots_json(trust, answered.answer.marks.index)),
    };
    Ok(reply::mark(reply, &answered))
}
