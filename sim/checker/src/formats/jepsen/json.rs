//! Jepsen's operations as JSON, in an array or one after the other. Each is translated to EDN.
//!
//! ```text
//! {"process":3,"type":"invoke","f":"cas","value":[1,2],"time":5000}
//! ```

use super::entries::{from_map, unclosed};
use super::{Interruption, Visitor};
use crate::formats::edn::Reader;
use crate::formats::{LineError, begins_json_object};
use crate::warning::Warnings;
use serde::Deserialize;
use serde::de::{self, MapAccess};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};
use std::collections::BTreeMap;
use std::fmt;

/// The fields whose strings are keywords in EDN.
const KEYWORD_FIELDS: [&str; 3] = ["process", "type", "f"];

/// How deeply a value may be nested.
const MAX_DEPTH: usize = 100;

/// Whether the first object has Jepsen's field `type` or `f`, which our own lines lack.
pub(in crate::formats) fn is_its_format(text: &str) -> bool {
    let text = text.trim_start();
    let first = text.strip_prefix('[').unwrap_or(text);

    match Deserializer::from_str(first).into_iter::<Fields>().next() {
        Some(Ok(Fields(fields))) => fields.iter().any(|(name, _)| name == "type" || name == "f"),
        // A malformed object is refused in any format, but only its own has the right advice.
        Some(Err(_)) if begins_json_object(first) => {
            let head = first.split('}').next().unwrap_or_default();
            head.contains("\"type\":")
        }
        Some(Err(_)) | None => false,
    }
}

/// Passes each object to `visit`, as an entry of the line on which it begins.
pub(super) fn for_each(
    text: &str,
    warnings: &mut Warnings,
    visit: &mut Visitor<'_>,
) -> Result<(), Interruption> {
    let mut edn = String::new();
    let mut rest = text;
    let mut line = 1;
    let mut is_in_array = false;

    loop {
        let object = rest.trim_start_matches(|c: char| c.is_whitespace() || "[,]".contains(c));
        for byte in rest[..rest.len() - object.len()].bytes() {
            match (byte, is_in_array) {
                (b'\n', _) => line += 1,
                (b'[', false) | (b']', true) => is_in_array = !is_in_array,
                (b'[' | b']', _) => {
                    let rule = "operations must be objects, in one array or one after the other";
                    let rule = rule.to_owned();
                    return Err(LineError { line, rule }.into());
                }
                _ => {}
            }
        }

        let mut objects = Deserializer::from_str(object).into_iter::<Fields>();
        match objects.next() {
            None if is_in_array => return Err(unclosed(line, b']').into()),
            None => return Ok(()),
            Some(Err(error)) => return Err(malformed(line, &error).into()),
            Some(Ok(fields)) => fields.write_edn(&mut edn),
        }
        visit(&from_map(&mut Reader { rest: &edn, line })?, warnings)?;

        let (read, after) = object.split_at(objects.byte_offset());
        line += read.matches('\n').count();
        rest = after;
    }
}

/// The error in an object that begins on `line`.
fn malformed(line: usize, error: &serde_json::Error) -> LineError {
    LineError {
        line: line + error.line().saturating_sub(1),
        rule: format!("must be JSON: {}", reason(error)),
    }
}

/// The error without its position.
fn reason(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message
        .split(" at line ")
        .next()
        .unwrap_or_default()
        .to_owned()
}

/// The fields of an object. A map would hide one that is repeated.
#[derive(Default)]
struct Fields(Vec<(String, JsonValue)>);

/// Unlike [`Value`], it keeps the digits of an integer of any size.
enum JsonValue {
    Integer(String),
    Array(Vec<JsonValue>),
    Object(BTreeMap<String, JsonValue>),
    Other(Value),
}

impl JsonValue {
    fn parse(raw: &RawValue, depth: usize) -> serde_json::Result<JsonValue> {
        if depth > MAX_DEPTH {
            return Err(de::Error::custom("recursion limit exceeded"));
        }

        let text = raw.get();
        let digits = text.strip_prefix('-').unwrap_or(text);
        if digits.bytes().all(|byte| byte.is_ascii_digit()) {
            let integer = if digits == "0" { digits } else { text };
            return Ok(JsonValue::Integer(integer.to_owned()));
        }

        let inner = |raw| JsonValue::parse(raw, depth + 1);
        if text.starts_with('[') {
            let values: Vec<&RawValue> = serde_json::from_str(text)?;
            let values = values.into_iter().map(inner);
            return values.collect::<Result<_, _>>().map(JsonValue::Array);
        }
        if text.starts_with('{') {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            let fields = fields
                .into_iter()
                .map(|(name, raw)| Ok((name, inner(raw)?)));
            return fields.collect::<Result<_, _>>().map(JsonValue::Object);
        }
        serde_json::from_str(text).map(JsonValue::Other)
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: de::Deserializer<'de>>(from: D) -> Result<Fields, D::Error> {
        from.deserialize_map(Fields::default())
    }
}

impl<'de> de::Visitor<'de> for Fields {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with process, type, f and value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Fields, A::Error> {
        while let Some((name, raw)) = map.next_entry()? {
            let value =
                JsonValue::parse(raw, 0).map_err(|error| de::Error::custom(reason(&error)))?;
            self.0.push((name, value));
        }
        Ok(self)
    }
}

impl Fields {
    /// Replaces the text in `edn`.
    fn write_edn(&self, edn: &mut String) {
        // Of a repeated field, the last counts in JSON and the first in an entry.
        let fields = || self.0.iter().rev();
        let function = fields().find(|(name, _)| name == "f");
        let is_transaction = function.is_some_and(|(_, f)| keyword(f) == ":txn");

        edn.clear();
        edn.push('{');
        for (name, value) in fields() {
            if is_word(name) {
                edn.extend([":", name]);
            } else {
                edn.push_str(&Value::from(name.as_str()).to_string());
            }

            let text = match name.as_str() {
                "value" if is_transaction => transaction(value),
                name if KEYWORD_FIELDS.contains(&name) => keyword(value),
                _ => plain(value),
            };
            edn.extend([" ", &text, " "]);
        }
        edn.push('}');
    }
}

fn is_word(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.bytes().all(is_plain)
}

/// A string that is one word becomes a keyword. It may have its colon already.
fn keyword(value: &JsonValue) -> String {
    match value {
        JsonValue::Other(Value::String(word)) if is_word(word.trim_start_matches(':')) => {
            [":", word.trim_start_matches(':')].concat()
        }
        _ => plain(value),
    }
}

/// The first element of each `["r", key, value]` is a keyword.
fn transaction(value: &JsonValue) -> String {
    let JsonValue::Array(parts) = value else {
        return plain(value);
    };
    match parts.as_slice() {
        [verb @ JsonValue::Other(Value::String(_)), key, value] => {
            format!("[{} {} {}]", keyword(verb), plain(key), plain(value))
        }
        parts => format!(
            "[{}]",
            Vec::from_iter(parts.iter().map(transaction)).join(" ")
        ),
    }
}

fn plain(value: &JsonValue) -> String {
    match value {
        JsonValue::Integer(digits) => digits.clone(),
        JsonValue::Array(values) => {
            format!("[{}]", Vec::from_iter(values.iter().map(plain)).join(" "))
        }
        JsonValue::Object(fields) => {
            let entries = fields
                .iter()
                .map(|(name, value)| format!("{} {}", Value::from(name.as_str()), plain(value)));
            format!("{{{}}}", Vec::from_iter(entries).join(" "))
        }
        JsonValue::Other(Value::Null) => "nil".to_owned(),
        JsonValue::Other(value) => value.to_string(),
    }
}
