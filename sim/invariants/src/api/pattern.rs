//! Compares a response with the model's, which names only the fields that the model knows.

use super::ApiResponse;
use super::call::shown;
use serde_json::{Map, Value};
use std::fmt;

/// In a pattern's object: there are no other keys.
const CLOSED: &str = "*";

/// The response that the model expects.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ModelResponse {
    pub status: u16,
    /// `None` matches any body.
    pub body: Option<Value>,
    /// Whether the order of lists matters.
    pub is_ordered: bool,
}

impl ModelResponse {
    pub fn ok(body: impl Into<Value>) -> ModelResponse {
        ModelResponse {
            status: 200,
            body: Some(body.into()),
            is_ordered: false,
        }
    }

    pub fn status(status: u16) -> ModelResponse {
        ModelResponse {
            status,
            body: None,
            is_ordered: false,
        }
    }

    pub fn ordered(self) -> ModelResponse {
        ModelResponse {
            is_ordered: true,
            ..self
        }
    }

    pub fn matches(&self, response: &ApiResponse) -> bool {
        self.status == response.status
            && self
                .body
                .as_ref()
                .is_none_or(|body| fits(body, &response.body, self.is_ordered))
    }
}

impl fmt::Display for ModelResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}", self.status)?;
        self.body
            .iter()
            .try_for_each(|body| write!(f, " and {}", shown(&body.to_string())))
    }
}

/// A pattern for an object with exactly these keys.
pub fn closed(entries: impl IntoIterator<Item = (String, Value)>) -> Value {
    entries
        .into_iter()
        .chain([(CLOSED.to_owned(), Value::Null)])
        .collect::<Map<_, _>>()
        .into()
}

/// Consul writes an empty value as `null` in one place and as `[]`, `{}` or `""` in another, so all are equal here.
pub fn fits(pattern: &Value, actual: &Value, is_ordered: bool) -> bool {
    match (pattern, actual) {
        _ if is_empty(pattern) => is_empty(actual),
        (Value::Object(fields), _) => {
            let has_others = || {
                actual
                    .as_object()
                    .is_some_and(|actual| actual.keys().any(|key| !fields.contains_key(key)))
            };
            fields
                .iter()
                .all(|(key, value)| fits(value, &actual[key], is_ordered))
                && !(fields.contains_key(CLOSED) && has_others())
        }
        (Value::Array(wanted), Value::Array(found)) if wanted.len() == found.len() => {
            let mut left: Vec<&Value> = found.iter().collect();
            wanted.iter().all(|pattern| {
                let place = left
                    .iter()
                    .take(if is_ordered { 1 } else { usize::MAX })
                    .position(|one| fits(pattern, one, is_ordered));
                place.map(|place| left.remove(place)).is_some()
            })
        }
        _ => pattern == actual,
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value == ""
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(Map::is_empty)
}
