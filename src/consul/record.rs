//! Typed access to the fields of one of Consul's rows.

use muster_model::{IdError, Index, Timestamp, duration, quote};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// A row in JSON. Releases differ in their fields, so unknown ones are ignored and missing ones are empty. A field of
/// the wrong type is an error.
#[derive(Debug, Clone, Copy)]
pub struct ConsulRow<'a>(pub &'a Value);

impl<'a> ConsulRow<'a> {
    /// The field `name`, or the default if it is missing or null. A value of another type is an error.
    pub fn field<T: Deserialize<'a> + Default>(self, name: &str) -> Result<T, String> {
        if !self.0.is_object() && !self.0.is_null() {
            return Err(format!("{name} must be a field of an object"));
        }
        Option::<T>::deserialize(&self.0[name])
            .map(Option::unwrap_or_default)
            .map_err(|error| format!("{name}: {error}"))
    }

    /// A string field; empty if it is missing or null.
    pub fn text(self, name: &str) -> Result<&'a str, String> {
        self.field(name)
    }

    /// The object in the field `name`. If that is missing, so are all of its fields.
    pub fn child(self, name: &str) -> ConsulRow<'a> {
        ConsulRow(&self.0[name])
    }

    /// Parses each item of this list.
    pub fn each<T>(
        self,
        parse: impl FnMut(ConsulRow<'a>) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        match self.0 {
            Value::Null => Ok(Vec::new()),
            Value::Array(items) => items.iter().map(ConsulRow).map(parse).collect(),
            _ => Err("expected a list".to_owned()),
        }
    }

    /// A string field, parsed as an ID or a name.
    pub fn id<T>(self, name: &str, parse: fn(&str) -> Result<T, IdError>) -> Result<T, String> {
        parse(self.text(name)?)
            .map_err(|error| format!("{name} {} {}", quote(&error.value), error.rule))
    }

    /// A duration, in nanoseconds or as text.
    pub fn span(self, name: &str) -> Result<Duration, String> {
        match self.0[name].as_str() {
            Some("") => Ok(Duration::ZERO),
            Some(text) => duration::parse(text).map_err(|error| format!("{name}: {error}")),
            None => Ok(Duration::from_nanos(
                self.field::<i64>(name)?.try_into().unwrap_or(0),
            )),
        }
    }

    /// An RFC 3339 time; `None` if it is empty or Go's zero time. From the year 2262 on it is clamped.
    pub fn time(self, name: &str) -> Result<Option<Timestamp>, String> {
        match self.text(name)? {
            "" | "0001-01-01T00:00:00Z" => Ok(None),
            text if text >= "2262" => Ok(Some(Timestamp::from_unix_nanos(i64::MAX as u64))),
            text => Timestamp::parse_rfc3339(text)
                .map(Some)
                .ok_or_else(|| format!("{name} {} must be a time", quote(text))),
        }
    }

    /// `CreateIndex` and `ModifyIndex`, each 0 if it is missing.
    pub fn indexes(self) -> Result<[Index; 2], String> {
        Ok([self.field("CreateIndex")?, self.field("ModifyIndex")?])
    }

    /// Refuses a row outside the default namespace and partition.
    pub fn check_tenancy(self) -> Result<(), String> {
        check_tenancy(self.text("Namespace")?, self.text("Partition")?)
    }
}

/// Refuses a row outside the default namespace and partition.
pub(super) fn check_tenancy(namespace: &str, partition: &str) -> Result<(), String> {
    match [("namespace", namespace), ("partition", partition)]
        .into_iter()
        .find(|(_, name)| !matches!(*name, "" | "default"))
    {
        Some((kind, name)) => Err(format!(
            "it is in the {kind} {}, and Muster has only \"default\"",
            quote(name)
        )),
        None => Ok(()),
    }
}

/// Drops the empty fields of an object. A release rejects a field that it does not know, even an empty one.
pub fn compact(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| {
            !(value.is_null()
                || *value == ""
                || *value == 0
                || *value == false
                || value.as_array().is_some_and(Vec::is_empty))
        });
    }
    object
}

/// The fields of both objects. Those of `more` win.
pub fn merged(mut object: Value, more: Value) -> Value {
    if let (Some(fields), Value::Object(more)) = (object.as_object_mut(), more) {
        fields.extend(more);
    }
    object
}

pub(crate) fn nanos(span: Duration) -> i64 {
    i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)
}
