//! The bodies of `/v1/agent/service/register` and `/v1/agent/check/register`. Fields, rules and defaults are in
//! [`muster_config`], which reads the same definitions from files.

mod write;

pub use write::service_to_json;

use super::ApiError;
use muster_config::definition::{self, DefinitionError, MistakeKind, ServiceEdit};
use muster_model::{CheckDefinition, ServiceDefinition};

/// Reads the body of a service's registration. `Token` in it is ignored, as in Consul: the request's own counts.
///
/// # Errors
/// 400 in Consul's words.
pub fn service_from_json(body: &[u8]) -> Result<ServiceDefinition, ApiError> {
    definition::service_from_json(body).map_err(refused)
}

/// Reads the body of a check's registration; its `Token` is ignored.
///
/// # Errors
/// 400 in Consul's words.
pub fn check_from_json(body: &[u8]) -> Result<CheckDefinition, ApiError> {
    definition::check_from_json(body).map_err(refused)
}

/// Reads the body of `PATCH /v1/agent/service/`.
///
/// # Errors
/// 400 with the field and its rule.
pub fn edit_from_json(body: &[u8]) -> Result<ServiceEdit, ApiError> {
    ServiceEdit::from_json(body).map_err(refused)
}

fn refused(error: DefinitionError) -> ApiError {
    match error.mistake {
        MistakeKind::Unreadable | MistakeKind::UnknownKey => {
            ApiError::bad_request(format!("Request decode failed: {}", error.named()))
        }
        MistakeKind::Rule => ApiError::bad_request(error.named()),
    }
}
