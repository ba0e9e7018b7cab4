//! `/v1/session/`: bodies and shapes.

use super::ApiError;
/// Maximum TTL of a session or key.
use muster_config::MAX_SESSION_TTL;
use muster_config::definition::{
    self as bodies, DefinitionError, DefinitionValue, Dialect, Fields, ObjectShape, field,
};
use muster_model::{NodeName, SessionId, duration};
use muster_state::checks::SERF_HEALTH;
use muster_state::sessions::{Behavior, ServiceCheck, Session, SessionSpec, SessionTtl};
use serde::Serialize;
use std::time::Duration;

/// The default lock-delay.
const LOCK_DELAY: Duration = Duration::from_secs(15);
/// A numeric lock-delay below this is in seconds, not nanoseconds.
const NANOSECONDS_FROM: i64 = 1_000;

static SESSION: ObjectShape = ObjectShape {
    name: "Session",
    fields: &[&[
        field("ID", ""),
        field("Name", ""),
        field("Node", ""),
        field("LockDelay", ""),
        field("Behavior", ""),
        field("TTL", ""),
        field("NodeChecks", ""),
        field("ServiceChecks", ""),
        field("Checks", ""),
        field("Datacenter", ""),
        field("Namespace", ""),
        field("Partition", ""),
        field("CreateIndex", ""),
        field("ModifyIndex", ""),
    ]],
};

static SERVICE_CHECK: ObjectShape = ObjectShape {
    name: "ServiceCheck",
    fields: &[&[field("ID", ""), field("Namespace", "")]],
};

fn unread(error: DefinitionError) -> ApiError {
    ApiError::bad_request(format!("Request decode failed: {}", error.named()))
}

/// Parses the body of `/v1/session/create`, which may be empty. Unknown fields are ignored, as in Consul. `own` is the
/// agent's node. The leader validates the TTL with [`check_ttl`].
///
/// # Errors
/// 400 for a malformed body, 500 for a validation failure.
pub fn parse_create(body: &[u8], own: &NodeName) -> Result<SessionSpec, ApiError> {
    let value = if body.is_empty() {
        DefinitionValue::Object(Vec::new())
    } else {
        bodies::parse(body).map_err(unread)?
    };
    let known = SESSION.overlook_unknown(&value);
    let fields = Fields::open(&known, &SESSION, Dialect::Http, String::new()).map_err(unread)?;
    bodies::refuse_enterprise(&fields).map_err(unread)?;
    let text = |name| fields.text(name).map_err(unread);
    let (name, node, behavior, ttl) = (
        text("Name")?,
        text("Node")?,
        text("Behavior")?,
        text("TTL")?,
    );
    let lock_delay = lock_delay(&fields)?;
    let (node_checks, service_checks) = (node_checks(&fields)?, service_checks(&fields)?);
    let node = match node.as_str() {
        "" => own.clone(),
        node => NodeName::parse(node).map_err(|error| ApiError::internal(error.to_string()))?,
    };
    Ok(SessionSpec {
        name,
        node,
        lock_delay,
        behavior: parse_behavior(&behavior)?,
        ttl: parse_ttl(ttl)?,
        node_checks,
        service_checks,
    })
}

fn lock_delay(fields: &Fields<'_>) -> Result<Duration, ApiError> {
    match fields.given("LockDelay") {
        None => Ok(LOCK_DELAY),
        Some(DefinitionValue::Int(seconds)) if (0..NANOSECONDS_FROM).contains(seconds) => {
            Ok(Duration::from_secs(seconds.unsigned_abs()))
        }
        Some(DefinitionValue::Text(text)) => duration::parse(text).map_err(|error| {
            ApiError::bad_request(format!("Request decode failed: LockDelay: {error}"))
        }),
        Some(_) => fields.span("LockDelay").map_err(unread),
    }
}

/// Merges `NodeChecks` with `Checks`, its name before Consul 1.7.
///
/// Setting only `Checks` keeps the default of `NodeChecks`, the node's own health, so that a dead host cannot hold a
/// lock forever. Null or an empty list in either field means no checks at all, as in Consul.
fn node_checks(fields: &Fields<'_>) -> Result<Vec<String>, ApiError> {
    let listed = |name| match fields.given(name) {
        None if !fields.is_null(name) => Ok(vec![SERF_HEALTH.to_owned()]),
        None | Some(_) => fields.texts(name).map_err(unread),
    };
    let (mut checks, older) = (listed("NodeChecks")?, listed("Checks")?);
    if checks.is_empty() || older.is_empty() {
        return Ok(Vec::new());
    }
    // The default alone adds nothing to what `NodeChecks` says.
    if older != [SERF_HEALTH] {
        for check in older {
            if !checks.contains(&check) {
                checks.push(check);
            }
        }
    }
    Ok(checks)
}

fn service_checks(fields: &Fields<'_>) -> Result<Vec<ServiceCheck>, ApiError> {
    let mut checks = Vec::new();
    for (value, _) in fields.objects("ServiceChecks").map_err(unread)? {
        let check =
            Fields::open(value, &SERVICE_CHECK, Dialect::Http, String::new()).map_err(unread)?;
        let text = |name| check.text(name).map_err(unread);
        checks.push(ServiceCheck {
            id: text("ID")?,
            namespace: text("Namespace")?,
        });
    }
    Ok(checks)
}

fn parse_behavior(text: &str) -> Result<Behavior, ApiError> {
    match text {
        "" | "release" => Ok(Behavior::Release),
        "delete" => Ok(Behavior::Delete),
        other => Err(ApiError::internal(format!(
            "Invalid Behavior setting '{other}'"
        ))),
    }
}

fn parse_ttl(text: String) -> Result<Option<SessionTtl>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let length = duration::parse(&text)
        .map_err(|error| ApiError::internal(format!("Session TTL '{text}' invalid: {error}")))?;
    Ok(Some(SessionTtl { text, length }))
}

/// Validates a session TTL against the minimum `least` (`session_ttl_min`). `None` and zero mean no expiry.
///
/// # Errors
/// The message that Consul's clients match on.
pub fn check_ttl(ttl: Option<&SessionTtl>, least: Duration) -> Result<(), String> {
    match ttl.map(|ttl| ttl.length) {
        Some(length) if !length.is_zero() && !(least..=MAX_SESSION_TTL).contains(&length) => {
            let (least, max) = (duration::format(least), duration::format(MAX_SESSION_TTL));
            Err(format!(
                "Invalid Session TTL '{}', must be between [{least}={max}]",
                length.as_nanos()
            ))
        }
        Some(_) | None => Ok(()),
    }
}

/// Parses the session ID of an acquire or release, with Consul's error messages.
pub(super) fn parse_holder(text: &str) -> Result<SessionId, String> {
    let why = match text.len() {
        0 => "missing session".to_owned(),
        36 => format!("invalid session {}", muster_model::quote(text)),
        _ => "failed session lookup: index error: UUID must be 36 characters".to_owned(),
    };
    SessionId::parse(text).map_err(|_| why)
}

/// An ID that no session has, since session IDs are random.
const NOBODYS_ID: SessionId = SessionId::from_u128(0);

/// Parses a session ID as Consul's index does: 36 characters, up to four of them dashes in any position. An ID that
/// parses but is too long maps to one that no session has.
///
/// # Errors
/// 500 for an invalid ID, with the message that Consul's clients match on.
pub fn parse_id(text: &str) -> Result<SessionId, ApiError> {
    let refused = |why: &str| {
        Err(ApiError::internal(format!(
            "failed session lookup: index error: {why}"
        )))
    };
    let digits: String = text.chars().filter(|c| *c != '-').collect();
    if text.len() != 36 {
        return refused("UUID must be 36 characters");
    }
    if text.len() - digits.len() > 4
        || !digits.len().is_multiple_of(2)
        || !digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    {
        return refused("invalid UUID");
    }
    let bits = u128::from_str_radix(&digits, 16)
        .ok()
        .filter(|_| digits.len() == 32);
    Ok(bits.map_or(NOBODYS_ID, SessionId::from_u128))
}

/// The response of `/v1/session/create`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreatedSession {
    /// The new session's ID.
    #[serde(rename = "ID")]
    pub id: String,
}

/// A session as clients see it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SessionShape<'a> {
    #[serde(rename = "ID")]
    id: String,
    name: &'a str,
    node: &'a str,
    lock_delay: u64,
    behavior: &'static str,
    #[serde(rename = "TTL")]
    ttl: &'a str,
    node_checks: &'a [String],
    service_checks: Option<Vec<ServiceCheckShape<'a>>>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceCheckShape<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    namespace: &'a str,
}

impl<'a> From<&'a Session> for SessionShape<'a> {
    fn from(session: &'a Session) -> SessionShape<'a> {
        let SessionSpec {
            name,
            node,
            lock_delay,
            behavior,
            ttl,
            node_checks,
            service_checks,
        } = &session.spec;
        let shape = |check: &'a ServiceCheck| ServiceCheckShape {
            id: &check.id,
            namespace: &check.namespace,
        };
        SessionShape {
            id: session.id.to_string(),
            name,
            node: node.as_str(),
            lock_delay: u64::try_from(lock_delay.as_nanos()).unwrap_or(u64::MAX),
            behavior: match behavior {
                Behavior::Release => "release",
                Behavior::Delete => "delete",
            },
            ttl: ttl.as_ref().map_or("", |ttl| &ttl.text),
            node_checks,
            service_checks: (!service_checks.is_empty())
                .then(|| service_checks.iter().map(shape).collect()),
            create_index: session.create_index,
            modify_index: session.modify_index,
        }
    }
}

#[cfg(test)]
mod tests;
