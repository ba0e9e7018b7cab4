//! Validates responses against the schemas of `docs/reference/openapi.json`.
//!
//! It knows only the part of JSON Schema that the document uses. Unlike JSON Schema, it rejects a field that is not
//! listed: the document leaves objects open for the clients of later releases, but must be complete for this one.

use super::http::{Answer, Request};
use super::matcher::{brief, is_time};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde_json::{Map, Value};

const JSON: &str = "application/json";

/// An OpenAPI 3.0 document.
#[derive(Debug)]
pub struct OpenApi(pub Value);

impl OpenApi {
    /// The document of this build.
    pub fn read() -> OpenApi {
        let text = include_str!("../../docs/reference/openapi.json");
        OpenApi(serde_json::from_str(text).expect("openapi.json is JSON"))
    }

    /// How a JSON response departs from its schema. An error counts only if the operation lists its status.
    pub fn violations(&self, request: &Request, answer: &Answer) -> Vec<String> {
        let content_type = answer.header("content-type").unwrap_or_default();
        if !content_type.starts_with(JSON) || request.method == "HEAD" {
            return Vec::new();
        }

        let response = self
            .operation(request)
            .map(|operation| self.resolve(&operation["responses"][answer.status.to_string()]));
        let Some(schema) = response.and_then(|it| it["content"][JSON].get("schema")) else {
            return match answer.status {
                200 => vec!["no JSON response is described".to_owned()],
                _ => Vec::new(),
            };
        };

        let body = match answer.header("content-encoding") {
            Some("gzip") => serde_json::from_reader(GzDecoder::new(&answer.body[..])),
            _ => serde_json::from_slice(&answer.body),
        };
        match body {
            Ok(body) => self.check(schema, &body, "json"),
            Err(error) => vec![format!("the body is not JSON: {error}")],
        }
    }

    /// The schemas of JSON responses that are untyped, or say something that would not be checked.
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (method, path, operation) in self.operations() {
            for (status, response) in entries(&operation["responses"]) {
                let Some(content) = self.resolve(response)["content"].get(JSON) else {
                    continue;
                };

                let at = format!("{method} {path} {status}");
                if self.is_untyped(&content["schema"]) {
                    faults.push(format!("{at}: untyped"));
                } else {
                    self.inspect(&content["schema"], &at, &mut faults);
                }
            }
        }
        faults
    }

    /// Each with its method and its path.
    fn operations(&self) -> impl Iterator<Item = (&String, &String, &Value)> {
        entries(&self.0["paths"]).flat_map(|(path, item)| {
            entries(item)
                .filter(|(method, _)| *method != "parameters")
                .map(move |(method, operation)| (method, path, operation))
        })
    }

    /// A parameter may contain slashes, so several paths may fit. The one with the most literal text wins.
    fn operation(&self, request: &Request) -> Option<&Value> {
        let path = request.path.split('?').next()?;
        let literal_length = |template: &str| {
            let Some((prefix, rest)) = template.split_once('{') else {
                return (template == path).then_some(path.len());
            };
            let (_, suffix) = rest.rsplit_once('}')?;
            let fits = path.strip_prefix(prefix)?.ends_with(suffix);
            fits.then_some(prefix.len() + suffix.len())
        };

        self.operations()
            .filter(|(method, ..)| method.eq_ignore_ascii_case(&request.method))
            .filter_map(|(_, template, operation)| Some((literal_length(template)?, operation)))
            .max_by_key(|(length, _)| *length)
            .map(|(_, operation)| operation)
    }

    fn resolve<'a>(&'a self, part: &'a Value) -> &'a Value {
        let Some(reference) = part["$ref"].as_str() else {
            return part;
        };
        let target = self.0.pointer(reference.trim_start_matches('#'));
        self.resolve(target.unwrap_or_else(|| panic!("{reference} leads nowhere")))
    }

    /// A field may be a free-form object, but neither a whole response nor its rows.
    fn is_untyped(&self, schema: &Value) -> bool {
        let schema = self.resolve(schema);
        if let Some(choices) = schema["anyOf"].as_array() {
            return choices.iter().any(|choice| self.is_untyped(choice));
        }

        match schema["type"].as_str() {
            Some("array") => self.is_untyped(&schema["items"]),
            Some("object") if !schema["properties"].is_object() => {
                self.is_untyped(&schema["additionalProperties"])
            }
            kind => kind.is_none(),
        }
    }

    /// Visits all of a schema, also the parts that no case reaches.
    fn inspect(&self, schema: &Value, at: &str, faults: &mut Vec<String>) {
        if schema.get("$ref").is_some() && entries(schema).count() > 1 {
            faults.push(format!("{at}: keywords beside $ref have no effect"));
        }
        let schema = self.resolve(schema);
        let has = |keyword: &str| schema.get(keyword).is_some();

        let is_typed = match schema["type"].as_str() {
            Some("array") => has("items"),
            Some("object") => has("properties") || has("additionalProperties") || has("enum"),
            Some(_) => true,
            None => has("anyOf"),
        };
        if !is_typed {
            faults.push(format!("{at}: untyped"));
        }

        for (keyword, argument) in entries(schema) {
            match (keyword.as_str(), argument) {
                ("type", Value::String(kind)) if has_type(&Value::Null, kind).is_some() => {}
                ("format", Value::String(name)) if has_format(&Value::Null, name).is_some() => {}
                ("description", Value::String(_))
                | ("nullable" | "additionalProperties", Value::Bool(_))
                | ("enum" | "required", Value::Array(_))
                | ("maxItems", Value::Number(_)) => {}

                ("items" | "additionalProperties", Value::Object(_)) => {
                    self.inspect(argument, at, faults);
                }
                ("anyOf", Value::Array(choices)) => {
                    for choice in choices {
                        self.inspect(choice, at, faults);
                    }
                }
                ("properties", Value::Object(fields)) => {
                    for (name, field) in fields {
                        self.inspect(field, &format!("{at}.{name}"), faults);
                    }
                }

                _ => faults.push(format!("{at}: unknown keyword {keyword}: {argument}")),
            }
        }
    }

    fn check(&self, schema: &Value, value: &Value, at: &str) -> Vec<String> {
        let schema = self.resolve(schema);
        let mismatch = |keyword: &str| {
            let (wanted, got) = (&schema[keyword], brief(Some(value), 100));
            vec![format!("{at}: expected {keyword} {wanted}, got {got}")]
        };

        if let Some(kind) = schema["type"].as_str()
            && has_type(value, kind) != Some(true)
            && !(value.is_null() && schema["nullable"] == true)
        {
            return mismatch("type");
        }
        if let Some(name) = schema["format"].as_str()
            && has_format(value, name) != Some(true)
            && !value.is_null()
        {
            return mismatch("format");
        }
        if let Some(allowed) = schema["enum"].as_array()
            && !allowed.contains(value)
        {
            return mismatch("enum");
        }
        if let (Some(max), Some(items)) = (schema["maxItems"].as_u64(), value.as_array())
            && items.len() as u64 > max
        {
            return mismatch("maxItems");
        }

        if let Some(choices) = schema["anyOf"].as_array() {
            let results = Vec::from_iter(choices.iter().map(|it| self.check(it, value, at)));
            if !results.iter().any(Vec::is_empty) {
                return vec![results.concat().join(", or ")];
            }
        }

        match value {
            Value::Array(items) if schema["type"] == "array" => items
                .iter()
                .enumerate()
                .flat_map(|(n, item)| self.check(&schema["items"], item, &format!("{at}[{n}]")))
                .collect(),
            Value::Object(fields) if schema["type"] == "object" => {
                self.check_fields(schema, fields, at)
            }
            _ => Vec::new(),
        }
    }

    fn check_fields(&self, schema: &Value, fields: &Map<String, Value>, at: &str) -> Vec<String> {
        let required = schema["required"].as_array().into_iter().flatten();
        let mut violations: Vec<String> = required
            .filter_map(Value::as_str)
            .filter(|name| !fields.contains_key(*name))
            .map(|name| format!("{at}.{name}: missing"))
            .collect();

        for (name, value) in fields {
            let at = format!("{at}.{name}");
            match (
                schema["properties"].get(name),
                &schema["additionalProperties"],
            ) {
                (Some(field), _) | (None, field @ Value::Object(_)) => {
                    violations.extend(self.check(field, value, &at));
                }
                (None, Value::Bool(true)) => {}
                (None, _) => violations.push(format!("{at}: not listed")),
            }
        }
        violations
    }
}

/// `None` for an unknown type.
fn has_type(value: &Value, kind: &str) -> Option<bool> {
    Some(match kind {
        "object" => value.is_object(),
        "array" => value.is_array(),
        "string" => value.is_string(),
        "boolean" => value.is_boolean(),
        "number" => value.is_number(),
        "integer" => value.is_i64() || value.is_u64(),
        _ => return None,
    })
}

/// `None` for an unknown format.
fn has_format(value: &Value, name: &str) -> Option<bool> {
    let text = value.as_str();
    Some(match name {
        "int64" => value.is_i64(),
        "uint64" => value.is_u64(),
        "byte" => text.is_some_and(|text| STANDARD.decode(text).is_ok()),
        "date-time" => text.is_some_and(is_time),
        _ => return None,
    })
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
