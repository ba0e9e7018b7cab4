//! `/v1/agent/`.

use super::{MAX_JSON_BODY, RECHECK, RequestContext, partly};
use crate::http::answer::Stream;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use crate::http::{AnswerSource, Backend, LeaveTrace, PoolKind, RequestError};
use futures_util::StreamExt;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use muster_acl::Resource;
use muster_api::ApiError;
use muster_api::agent::MEMBER_FIELDS;
use muster_api::monitor::{LogLevelShape, wanted_level};
use muster_api::operator::PeerSelector;
use muster_api::read::ReadMode;
use muster_api::reload::ReloadReport;
use muster_filter::Filter;
use muster_model::quote;
use muster_query::{Query, ReadOptions, Rows, is_long};
use muster_runtime::{Runtime, sleep};
use muster_state::checks::SERF_HEALTH;
use muster_state::{CatalogCommand, Command};

pub(super) async fn itself<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    Ok(reply::json(call.layout, &call.backend.agent_self().await?))
}

pub(super) async fn host<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    Ok(reply::json(call.layout, &call.backend.host().await?))
}

pub(super) async fn members<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let pool = asked_pool(call);
    match (
        pool,
        call.params
            .value("segment")
            .filter(|segment| *segment != "_all"),
    ) {
        (PoolKind::Wan, Some(_)) => {
            return Err(ApiError::bad_request(
                "Cannot provide a segment with wan=true",
            ));
        }
        (PoolKind::Lan, Some(_)) => {
            return Err(ApiError::internal(
                "Network segments are not supported in this version of Consul",
            ));
        }
        (_, None) => {}
    }
    let expression = call.params.value("filter");
    let filter = expression
        .map(|text| Filter::parse(text, MEMBER_FIELDS))
        .transpose();
    let filter = filter.map_err(|error| ApiError::internal(error.to_string()))?;
    let (rights, members) = (call.rights().await?, call.backend.members(pool).await?);
    let Some(mut members) = members else {
        return Ok(reply::json(call.layout, &()));
    };
    let all = members.len();
    members.retain(|member| rights.allows(Resource::Node.read(), &member.name));
    let visible = members.len();
    if let Some(filter) = filter {
        let is_slow = expression.is_some_and(|text| text.contains("matches"));
        let matching =
            call.documents
                .threads
                .filter::<R, _>(is_slow, is_long(visible), move || {
                    members.retain(|member| filter.takes(member));
                    members
                });
        members = matching.await.map_err(ApiError::internal)?;
    }

    let writing = call.write_document::<R>(members.len(), move |to| {
        to.list(&members, |to, member| to.value(member));
    });
    Ok(partly(writing.await?, &rights, visible, all))
}

/// Streams the log until the client disconnects or its token loses the permission.
pub(super) fn monitor<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let mut lines = call
        .backend
        .monitor(muster_api::monitor::monitor(call.params)?)?;
    let (backend, requester) = (call.backend.clone(), call.requester.clone());
    let revoked =
        async move {
            while backend.rights(&requester).await.is_ok_and(|rights| {
                rights.allows(Resource::Agent.read(), backend.node_name().as_str())
            }) {
                sleep::<R>(RECHECK).await;
            }
        };
    Ok(reply::stream(Stream::new(
        futures_util::stream::poll_fn(move |cx| lines.poll_next(cx)).take_until(revoked),
        call.activity,
        R::now,
    )))
}

pub(super) async fn log_level<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    if call.verb == Verb::Put {
        call.backend
            .set_log_level(wanted_level(&call.body::<R>(body, MAX_JSON_BODY).await?)?);
    }
    Ok(reply::json(
        call.layout,
        &LogLevelShape {
            level: call.backend.log_level().as_str().to_owned(),
        },
    ))
}

pub(super) async fn join<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    call.backend
        .join(call.name().into_owned(), asked_pool(call))
        .await?;
    Ok(reply::empty(StatusCode::OK))
}

pub(super) async fn leave<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    call.backend.leave().await?;
    Ok(reply::empty(StatusCode::OK))
}

pub(super) async fn reload<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let is_asked = ReloadReport::is_asked_by(&call.body::<R>(body, MAX_JSON_BODY).await?);
    let report = ReloadReport::from(call.backend.reload().await?);
    let mut reply = if is_asked {
        reply::json(call.layout, &report)
    } else {
        reply::empty(StatusCode::OK)
    };
    for (name, keys) in report.headers() {
        reply.headers_mut().insert(
            name,
            HeaderValue::from_str(&keys).expect("they are printable ASCII"),
        );
    }
    Ok(reply)
}

pub(super) async fn force_leave<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let trace = if call.params.switch("prune") {
        LeaveTrace::Pruned
    } else {
        LeaveTrace::Kept
    };
    let pool = asked_pool(call);
    let name = call.name();

    // First, because the leader recognises a server by its entry in the pool.
    let mut revoked = Ok(None);
    if trace == LeaveTrace::Pruned && pool == PoolKind::Lan {
        revoked = call.backend.revoke_pruned(call.requester, &name).await;
    }
    let mut left = call
        .backend
        .force_leave(name.to_string(), pool, trace)
        .await;
    if left.is_err() && pool == PoolKind::Lan {
        left = match remove_forgotten(call, &name).await {
            Ok(true) => Ok(()),
            Ok(false) => left,
            Err(error) => Err(error),
        };
    }

    match revoked.map_err(ApiError::from) {
        Ok(Some(revocation)) => Ok(reply::json(call.layout, &revocation)),
        Ok(None) => Ok(left.map(|()| reply::empty(StatusCode::OK))?),
        Err(mut error) => {
            error.text = format!(
                "{} may keep its identity, and would get the cluster's secrets if it returned: {}. Prune it again when that is solved",
                quote(&name),
                error.text
            ).into();
            Err(error)
        }
    }
}

/// Removes a node from Raft and the catalog, and returns whether either had it. Gossip forgets the members that are
/// down while all agents restart, so no leave can be announced for them.
async fn remove_forgotten<B: Backend>(
    call: &RequestContext<'_, B>,
    name: &str,
) -> Result<bool, RequestError> {
    let (backend, requester) = (call.backend, call.requester);

    let Ok(raft) = backend
        .raft_configuration(requester, AnswerSource::Any, None)
        .await
    else {
        return Ok(false);
    };
    let server = raft.servers.into_iter().find(|server| server.node == name);
    let is_server = server.is_some();
    if let Some(server) = server {
        let peer = PeerSelector::Id(server.id);
        backend.remove_peer(requester, peer, None).await?;
    }

    let query = Query::WholeNode {
        node: name.to_owned(),
    };
    let options = ReadOptions {
        mode: ReadMode::Stale { max_age: None },
        ..ReadOptions::default()
    };
    let found = call.read(query, options).await.ok();
    let Some(Rows::WholeNode(Some(row))) = found.as_ref().map(|found| &*found.answer.rows) else {
        return Ok(is_server);
    };

    // Without this check the node is external, and never was a member.
    if !row.checks.iter().any(|check| check.id() == SERF_HEALTH) {
        return Ok(is_server);
    }
    let deregister = Command::Catalog(CatalogCommand::DeregisterNode {
        node: row.node.spec.name.clone(),
        only_id: row.node.spec.id,
    });
    match call.write(deregister, None).await {
        // The token may lack `node:write`. The leader removes the row of an absent member by itself, only later.
        Err(RequestError::Denied(_)) if is_server => Ok(true),
        written => written.map(|_| true),
    }
}

fn asked_pool<B: Backend>(call: &RequestContext<'_, B>) -> PoolKind {
    if call.params.switch("wan") {
        PoolKind::Wan
    } else {
        PoolKind::Lan
    }
}
