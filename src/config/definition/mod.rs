//! Service and check definitions, from request bodies and configuration files. Both share Consul's names, rules and
//! defaults.
//!
//! Extensions: a check may be `Postgres`, `Redis`, `MySQL`, `DNS` or `SMTP` (an address, or a block with parameters);
//! an `HTTP` check may constrain the response (`HTTPBody`, a regular expression, and `HTTPStatus`); `All` and `Any`
//! combine checks; and `GrantsTag` turns a check's result into a tag.

mod check;
mod edit;
mod error;
mod field_names;
mod fields;
pub(super) mod meta;
mod native;
mod probe;
mod reference;
mod service;
mod stored_fields;
mod value;

#[cfg(test)]
mod tests;

pub use edit::ServiceEdit;
pub use error::{DefinitionError, MistakeKind};
pub use fields::Dialect;
pub use fields::{FieldSpec, Fields, ObjectShape, field};
pub use meta::fault_of_pair;
pub use reference::field_reference;
pub use stored_fields::{catalog_meta, node_fields, service_fields, service_port};
pub use value::DefinitionValue;
pub(super) use value::written_number;

use super::tree::ConfigTree;
use muster_model::{CheckDefinition, ServiceDefinition, json_fault, repair_json};

/// Reads the body of a service's registration.
///
/// # Errors
/// Text that is not JSON, an unknown field, a value of the wrong type, or a broken rule of Consul's.
pub fn service_from_json(body: &[u8]) -> Result<ServiceDefinition, DefinitionError> {
    service::read(&parse(body)?, Dialect::Http)
}

/// Whether a service registration has named ports.
pub fn names_ports(body: &[u8]) -> bool {
    const KEY: &[u8] = br#""Ports""#;
    // This is rare, so scan for the key before parsing the body a second time.
    body.windows(KEY.len())
        .any(|part| part.eq_ignore_ascii_case(KEY))
        && parse(body).is_ok_and(|value| service::names_ports(&value))
}

/// Reads the body of a check's registration.
///
/// # Errors
/// As [`service_from_json`].
pub fn check_from_json(body: &[u8]) -> Result<CheckDefinition, DefinitionError> {
    check::standalone(&parse(body)?, Dialect::Http)
}

/// Reads a `service` block of a file.
pub(super) fn service_from_file(block: &ConfigTree) -> Result<ServiceDefinition, DefinitionError> {
    service::read(&DefinitionValue::from(block), Dialect::File)
}

/// Reads a `check` block of a file.
pub(super) fn check_from_file(block: &ConfigTree) -> Result<CheckDefinition, DefinitionError> {
    check::standalone(&DefinitionValue::from(block), Dialect::File)
}

/// Invalid UTF-8 becomes U+FFFD, as in Go's decoder; Windows encodings are accepted. The parser limits nesting.
pub fn parse(body: &[u8]) -> Result<DefinitionValue, DefinitionError> {
    let text = repair_json(body);
    if text.trim().is_empty() {
        return Err(DefinitionError::unreadable("", "EOF"));
    }
    DefinitionValue::from_json(&text)
        .map_err(|error| DefinitionError::unreadable("", json_fault(&text, &error)))
}

/// Rejects any namespace or partition but the default.
pub fn refuse_enterprise(fields: &Fields<'_>) -> Result<(), DefinitionError> {
    for field in ["Namespace", "Partition"] {
        let name = fields.text(field)?;
        if !name.is_empty() && name != "default" {
            let text = match fields.dialect {
                Dialect::Http => format!(
                    "json: unknown field \"{field}\" - {field}s are a Consul Enterprise feature"
                ),
                Dialect::File => format!(
                    "must be empty or \"default\": {}s are not in this version",
                    field.to_ascii_lowercase()
                ),
            };
            return Err(DefinitionError::unreadable(fields.path_of(field), text));
        }
    }
    Ok(())
}
