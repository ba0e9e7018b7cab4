//! Writes to the agent's own services and checks, below `/v1/agent/`.

use super::RequestContext;
use super::local::hashed_service;
use crate::http::authorize::token;
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::node::local::NotStored;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use muster_api::ApiError;
use muster_api::definition::{check_from_json, edit_from_json, service_from_json};
use muster_api::limit::BodyLimit;
use muster_api::local::{HeartbeatBody, parse_heartbeat};
use muster_api::params::SwitchValue;
use muster_model::{CheckStatus, ErrorKind, Secret, if_planted, quote};
use muster_node::access::{authorize_local, local_service, unknown_target};
use muster_node::local::{LocalChange, LocalError, Maintenance, OtherChecks};
use muster_runtime::Runtime;

/// Consul has no limit here.
const MAX_BODY: BodyLimit = BodyLimit::fixed(512 * 1_024);

pub(super) async fn register_service<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let body = call.body::<R>(body, MAX_BODY).await?;
    let mut definition = service_from_json(&body)?;
    definition.token = own_token(call);
    if (definition.token.len() * definition.checks.len()) as u64 > MAX_BODY.bytes {
        let length = definition.token.len();
        let rule =
            format!("the token has {length} bytes, which is too long to keep with each check");
        return Err(ApiError::new(413, rule));
    }
    for check in &mut definition.checks {
        check.token.clone_from(&definition.token);
    }
    let others = if call.params.switch("replace-existing-checks") {
        OtherChecks::Drop
    } else {
        OtherChecks::Keep
    };
    change(
        call,
        LocalChange::RegisterService {
            definition: Box::new(definition),
            others,
        },
    )
    .await
}

/// `PATCH /v1/agent/service/:id`. It responds with the service, as a read does.
pub(super) async fn edit_service<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let id = call.needed("Missing service ID")?;
    let edit = Box::new(edit_from_json(&call.body::<R>(body, MAX_BODY).await?)?);
    let unknown = || ApiError::new(404, format!("unknown service ID: {id}"));

    let change = LocalChange::EditService {
        id: id.clone(),
        edit,
    };
    match if_allowed(call, change).await? {
        Ok(None) => {}
        Err(LocalError::UnknownService(_)) => return Err(unknown()),
        other => return finish(other),
    }

    // Meanwhile the ID may have been deregistered, or been given to a service that the token may not read.
    let (view, rights) = (call.backend.local(), call.rights().await?);
    let service = local_service(&view, &id, &rights).ok().flatten();
    Ok(hashed_service(call, service.ok_or_else(unknown)?))
}

pub(super) async fn register_check<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let mut definition = check_from_json(&call.body::<R>(body, MAX_BODY).await?)?;
    definition.token = own_token(call);
    change(
        call,
        LocalChange::RegisterCheck {
            definition: Box::new(definition),
        },
    )
    .await
}

fn own_token<B: Backend>(call: &RequestContext<'_, B>) -> String {
    token(call.params, call.headers)
        .unwrap_or_default()
        .to_owned()
}

pub(super) async fn deregister_service<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    if call.segment.is_empty() {
        return Err(ApiError::internal("ServiceID missing"));
    }
    unless_gone(
        call,
        LocalChange::DeregisterService {
            id: call.name().into_owned(),
        },
    )
    .await
}

pub(super) async fn deregister_check<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    if call.segment.is_empty() {
        return Err(ApiError::internal("CheckID missing"));
    }
    unless_gone(
        call,
        LocalChange::DeregisterCheck {
            id: call.name().into_owned(),
        },
    )
    .await
}

pub(super) async fn service_maintenance<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    if call.segment.is_empty() {
        return Err(ApiError::bad_request("Missing service ID"));
    }
    let maintenance = maintenance(call)?;
    let id = call.name().into_owned();
    match if_allowed(call, LocalChange::ServiceMaintenance { id, maintenance }).await? {
        Err(LocalError::UnknownService(id)) => Err(ApiError::new(
            404,
            format!("No service registered with ID {}", quote(&id)),
        )),
        done => finish(done),
    }
}

pub(super) async fn node_maintenance<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    change(call, LocalChange::NodeMaintenance(maintenance(call)?)).await
}

fn maintenance<B: Backend>(call: &RequestContext<'_, B>) -> Result<Maintenance, ApiError> {
    match call.params.switch_value("enable") {
        SwitchValue::Absent | SwitchValue::Bare => {
            Err(ApiError::bad_request("Missing value for enable"))
        }
        SwitchValue::On => Ok(Maintenance::On {
            reason: call.params.value("reason").unwrap_or_default().to_owned(),
            token: Secret::given(&own_token(call)),
        }),
        SwitchValue::Off => Ok(Maintenance::Off),
        SwitchValue::Other(other) => Err(ApiError::bad_request(format!(
            "Invalid value for enable: {}",
            quote(other)
        ))),
    }
}

/// `/v1/agent/check/{pass,warn,fail}/:id`.
pub(super) async fn told<B: Backend>(
    call: &RequestContext<'_, B>,
    status: CheckStatus,
) -> Result<HttpReply, ApiError> {
    let output = call.params.value("note").unwrap_or_default().to_owned();
    change(
        call,
        LocalChange::Heartbeat {
            id: call.name().into_owned(),
            status,
            output,
        },
    )
    .await
}

/// `/v1/agent/check/update/:id`.
pub(super) async fn update<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let HeartbeatBody { status, output } = parse_heartbeat(&call.body::<R>(body, MAX_BODY).await?)?;
    change(
        call,
        LocalChange::Heartbeat {
            id: call.name().into_owned(),
            status,
            output,
        },
    )
    .await
}

/// Applies `change` if the token allows it. The outer error is the ACL denial.
async fn if_allowed<B: Backend>(
    call: &RequestContext<'_, B>,
    change: LocalChange,
) -> Result<Result<Option<NotStored>, LocalError>, ApiError> {
    call.note(|notes| notes.note_local(&change));
    let rights = call.rights().await?;
    let mut view = call.backend.local();

    // The target's registration may still wait for the disk, and must not take effect after its removal.
    if !rights.is_unrestricted() && unknown_target(&change, &view).is_some() {
        call.backend.withdraw_pending(&change, &rights);
        view = call.backend.local();
    }

    authorize_local(&change, &view, call.backend.node_name(), &rights)?;
    // An unknown target needed no permission. Fail here, because it may be registered before the change is applied.
    if let Some(unknown) = unknown_target(&change, &view).filter(|_| !rights.is_unrestricted()) {
        return Ok(Err(unknown));
    }

    // A status is reported again and again, so its sender needs no error in order to retry.
    let mut needs_disk = !matches!(change, LocalChange::Heartbeat { .. });
    if_planted!("unstored-success" => needs_disk = false);

    let changing = call.backend.change_local_or_warn(change);
    match call.supervised(changing).await {
        Ok(Some(warning)) if needs_disk => Err(ApiError::of_kind(
            ErrorKind::UnknownOutcome,
            warning.to_string(),
        )),
        done => Ok(done),
    }
}

async fn change<B: Backend>(
    call: &RequestContext<'_, B>,
    change: LocalChange,
) -> Result<HttpReply, ApiError> {
    finish(if_allowed(call, change).await?)
}

/// Deregistering something that does not exist succeeds.
async fn unless_gone<B: Backend>(
    call: &RequestContext<'_, B>,
    change: LocalChange,
) -> Result<HttpReply, ApiError> {
    match if_allowed(call, change).await? {
        Err(LocalError::UnknownService(_) | LocalError::UnknownCheck(_)) => finish(Ok(None)),
        done => finish(done),
    }
}

fn finish(done: Result<Option<NotStored>, LocalError>) -> Result<HttpReply, ApiError> {
    match done {
        Ok(None) => Ok(reply::empty(StatusCode::OK)),
        Ok(Some(warning)) => {
            let mut reply = reply::text(StatusCode::OK, format!("{warning}\n"));
            let kind = HeaderValue::from_static("not-stored");
            reply.headers_mut().insert("x-muster-warning", kind);
            Ok(reply)
        }
        Err(error @ LocalError::TooLarge { .. }) => Err(ApiError::new(413, error.to_string())),
        // Consul looks up the TTL timer, not the check.
        Err(LocalError::UnknownCheck(id)) => {
            let text = format!("{}: this agent has no such check", LocalError::NoTtl(id));
            Err(ApiError::internal(text))
        }
        Err(
            error @ (LocalError::CheckIdTaken { .. }
            | LocalError::UnsupportedCheck(_)
            | LocalError::InvalidTagCheck { .. }
            | LocalError::InvalidEdit(_)),
        ) => Err(ApiError::bad_request(error.to_string())),
        Err(
            error @ (LocalError::ContentChanged { .. }
            | LocalError::OwnedByFile { .. }
            | LocalError::OwnedByContainer { .. }),
        ) => Err(ApiError::new(409, error.to_string())),
        Err(error @ LocalError::DiskTimeout) => Err(ApiError::of_kind(
            ErrorKind::UnknownOutcome,
            error.to_string(),
        )),
        Err(error) => Err(ApiError::internal(error.to_string())),
    }
}
