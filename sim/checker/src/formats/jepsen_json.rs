//! Jepsen's operations as JSON, in an array or one after the other. They are translated to EDN, line for line.
//!
//! ```text
//! {"process":3,"type":"invoke","f":"cas","value":[1,2],"time":5000}
//! ```

use super::LineError;
use serde_json::{Deserializer, Value};

/// The fields whose strings are keywords in EDN.
const KEYWORD_FIELDS: [&str; 3] = ["process", "type", "f"];
const OTHER_FIELDS: [&str; 7] = [
    "value",
    "time",
    "key",
    "node",
    "modify",
    "error",
    "exception",
];

/// Whether the first object has Jepsen's field `type`, which our own lines lack.
pub(super) fn is_its_format(text: &str) -> bool {
    let text = text.trim_start();
    let first = text.strip_prefix('[').unwrap_or(text);

    let object = Deserializer::from_str(first).into_iter::<Value>().next();
    object.is_some_and(|object| object.is_ok_and(|object| object.get("type").is_some()))
}

/// An EDN map for each operation, on the line on which its object begins.
pub(super) fn to_edn(text: &str) -> Result<String, LineError> {
    let mut edn = String::new();
    let mut rest = text;
    let mut line = 1;

    loop {
        // The brackets are kept, so that the reader of EDN finds an array that is cut off.
        let object = rest.trim_start_matches(|c: char| c.is_whitespace() || "[,]".contains(c));
        let gap = &rest[..rest.len() - object.len()];
        edn += gap;
        line += gap.matches('\n').count();

        let mut values = Deserializer::from_str(object).into_iter::<Value>();
        let operation = match values.next() {
            None => return Ok(edn),
            Some(Ok(operation)) => operation,
            Some(Err(error)) => {
                let message = error.to_string();
                return Err(LineError {
                    line: line + error.line().saturating_sub(1),
                    rule: format!(
                        "must be JSON: {}",
                        message.split(" at line ").next().unwrap_or_default()
                    ),
                });
            }
        };

        let (read, after) = object.split_at(values.byte_offset());
        let lines = read.matches('\n').count();
        edn.extend([map_of(&operation), "\n".repeat(lines)]);
        line += lines;
        rest = after;
    }
}

fn map_of(operation: &Value) -> String {
    let is_transaction = keyword(&operation["f"]) == ":txn";
    let entry = |name: &str| {
        let value = operation.get(name)?;
        let text = match name {
            "value" if is_transaction => transaction(value),
            _ if KEYWORD_FIELDS.contains(&name) => keyword(value),
            _ => plain(value),
        };
        Some(format!(":{name} {text}"))
    };

    let entries = KEYWORD_FIELDS
        .into_iter()
        .chain(OTHER_FIELDS)
        .filter_map(entry);
    format!("{{{}}}", Vec::from_iter(entries).join(" "))
}

/// A string that is one word becomes a keyword. It may have its colon already.
fn keyword(value: &Value) -> String {
    let is_word = |word: &&str| {
        !word.is_empty()
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let word = value.as_str().map(|word| word.trim_start_matches(':'));
    word.filter(is_word)
        .map_or_else(|| plain(value), |word| format!(":{word}"))
}

/// The first element of each `["r", key, value]` is a keyword.
fn transaction(value: &Value) -> String {
    match value.as_array().map(Vec::as_slice) {
        Some([verb @ Value::String(_), key, value]) => {
            format!("[{} {} {}]", keyword(verb), plain(key), plain(value))
        }
        Some(parts) => format!(
            "[{}]",
            Vec::from_iter(parts.iter().map(transaction)).join(" ")
        ),
        None => plain(value),
    }
}

fn plain(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(values) => format!("[{}]", Vec::from_iter(values.iter().map(plain)).join(" ")),
        Value::Object(fields) => {
            let entries = fields
                .iter()
                .map(|(name, value)| format!("{} {}", Value::from(name.as_str()), plain(value)));
            format!("{{{}}}", Vec::from_iter(entries).join(" "))
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}
