//! `/v1/operator/`.

use super::rows::unexpected_response;
use super::{MAX_JSON_BODY, RequestContext};
use crate::http::backend::{AnswerSource, Backend};
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use hyper::StatusCode;
use muster_api::json::to_vec;
use muster_api::operator::{
    AutopilotShape, PeerSelector, RaftConfigurationShape, TransferLeader, parse_autopilot,
};
use muster_api::upgrade::UpgradeOperation;
use muster_api::usage::UsageReport;
use muster_api::{ApiError, number};
use muster_query::{Query, ReadMode, ReadOptions, Rows};
use muster_runtime::Runtime;
use muster_state::{Command, Condition};

pub(super) async fn raft_configuration<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let source = if call.params.switch("stale") {
        AnswerSource::Any
    } else {
        AnswerSource::Leader
    };
    let configuration = call
        .backend
        .raft_configuration(call.requester, source, call.dc())
        .await?;
    Ok(reply::json(
        call.layout,
        &RaftConfigurationShape::from(&configuration),
    ))
}

pub(super) async fn remove_peer<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    call.backend
        .remove_peer(call.requester, PeerSelector::parse(call.params)?, call.dc())
        .await?;
    Ok(reply::empty(StatusCode::OK))
}

pub(super) async fn transfer_leader<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    call.backend
        .transfer_leader(
            call.requester,
            call.params.value("id").map(str::to_owned),
            call.dc(),
        )
        .await?;
    Ok(reply::json(call.layout, &TransferLeader { success: true }))
}

pub(super) async fn verify<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let report = call
        .supervised(call.backend.verify_servers(call.requester, call.dc()))
        .await?;
    Ok(reply::json(call.layout, &report))
}

pub(super) async fn state_usage<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let usage = call.backend.state_usage(call.requester, call.dc()).await?;
    let budget_source = match usage.budget.max_bytes {
        Some(_) => call.backend.budget_source(call.requester, call.dc()).await,
        None => None,
    };

    let usage = muster_route::budget::StateUsageJson {
        usage,
        budget_source,
    };
    Ok(reply::json(call.layout, &usage))
}

pub(super) async fn upgrade<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let operation = if call.verb == Verb::Get {
        UpgradeOperation::Status
    } else {
        UpgradeOperation::Finalize
    };

    let status = call
        .backend
        .manage_upgrade(call.requester, operation, call.dc())
        .await?;
    Ok(reply::json(call.layout, &status))
}

pub(super) async fn autopilot_configuration<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let mode = if call.params.switch("stale") {
        ReadMode::Stale { max_age: None }
    } else {
        ReadMode::Default
    };
    let options = ReadOptions {
        mode,
        dc: call.dc(),
        ..ReadOptions::default()
    };
    let answered = call.read(Query::AutopilotConfiguration, options).await?;
    match &*answered.answer.rows {
        Rows::Autopilot(Some(row)) => Ok(reply::json(call.layout, &AutopilotShape::from(row))),
        // The first leader has yet to commit it.
        Rows::Autopilot(None) => Err(ApiError::internal(
            "autopilot config has not been initialized",
        )),
        _ => Err(unexpected_response()),
    }
}

pub(super) async fn set_autopilot<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let condition = match call.params.given("cas").map(number::parse_u64) {
        None => Condition::Always,
        Some(Ok(index)) => Condition::At(index),
        Some(Err(why)) => {
            return Err(ApiError::bad_request(format!(
                "Bad request: Error parsing cas value: {why}"
            )));
        }
    };
    let settings = parse_autopilot(&call.body::<R>(body, MAX_JSON_BODY).await?)?;
    let (_, outcome) = call
        .write(
            Command::Autopilot {
                settings,
                condition,
            },
            call.dc(),
        )
        .await?;
    Ok(reply::json(
        call.layout,
        &outcome.settled().map_err(ApiError::rejected)?,
    ))
}

pub(super) async fn autopilot_health<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let health = call
        .backend
        .autopilot_health(call.requester, call.dc())
        .await?;
    let status = if health.healthy {
        StatusCode::OK
    } else {
        StatusCode::TOO_MANY_REQUESTS
    };
    Ok(reply::document(status, to_vec(call.layout, &health)))
}

pub(super) async fn autopilot_state<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    Ok(reply::json(
        call.layout,
        &call
            .backend
            .autopilot_state(call.requester, call.dc())
            .await?,
    ))
}

/// With `global`, a datacenter that does not respond fails the request: a partial total would look complete.
pub(super) async fn usage<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let (options, asked) = (call.read_options()?, call.asked_datacenter().to_string());
    let (rows, reported) = call.ask(Query::Usage, options.clone()).await?;
    let Rows::Usage(own) = rows.into_rows() else {
        return Err(unexpected_response());
    };
    let others = if call.params.switch("global") {
        call.backend.datacenters().await?
    } else {
        Vec::new()
    };
    let mut report = UsageReport {
        usage: [(asked.clone(), *own)].into(),
    };
    for dc in others.into_iter().filter(|dc| *dc != asked) {
        let options = ReadOptions {
            dc: Some(dc.clone()),
            min_index: 0,
            ..options.clone()
        };
        let (rows, _) = call.ask(Query::Usage, options).await?;
        let Rows::Usage(usage) = rows.into_rows() else {
            return Err(unexpected_response());
        };
        report.usage.insert(dc, *usage);
    }
    Ok(reported.mark(reply::json(call.layout, &report)))
}
