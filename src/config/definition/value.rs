//! Untyped definitions: JSON and HCL both parse to a [`DefinitionValue`].
//!
//! Unlike [`ConfigTree`] it preserves field order, because Go's decoder takes the last of two spellings of a field.

use crate::tree::ConfigTree;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};
use std::cell::Cell;
use std::fmt;

/// A value takes as little as 2 bytes of JSON, and up to 56 in the tree. So a body may have this many, or one for every
/// [`JSON_BYTES_PER_VALUE`] bytes if that is more.
const MAX_VALUES: usize = 65_536;
/// That of the shortest operation of a transaction, so that `limits.txn_max_req_len` can be used up.
const JSON_BYTES_PER_VALUE: usize = 8;

/// A value without a schema.
#[derive(Debug, Clone, PartialEq)]
pub enum DefinitionValue {
    /// An explicit `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An integer that fits an `i64`.
    Int(i64),
    /// An integer above `i64::MAX`.
    Big(u64),
    /// Any other number.
    Float(f64),
    /// A string.
    Text(String),
    /// The elements of an array, in order.
    List(Vec<DefinitionValue>),
    /// Fields in the order given, repeated ones repeated.
    Object(Vec<(String, DefinitionValue)>),
}

impl DefinitionValue {
    /// Parses JSON, and stops at the first value too many. Anybody can send a body, and the limits on its lists apply
    /// only to the finished tree.
    pub(super) fn from_json(text: &str) -> Result<DefinitionValue, serde_json::Error> {
        let seed = AnyValue {
            count: &Cell::new(0),
            max: MAX_VALUES.max(text.len() / JSON_BYTES_PER_VALUE),
        };

        let mut json = serde_json::Deserializer::from_str(text);
        let value = seed.deserialize(&mut json)?;
        json.end()?;
        Ok(value)
    }

    /// Whether it is null, false, zero or empty.
    pub fn is_blank(&self) -> bool {
        match self {
            DefinitionValue::Null => true,
            DefinitionValue::Bool(on) => !on,
            DefinitionValue::Int(n) => *n == 0,
            DefinitionValue::Big(n) => *n == 0,
            DefinitionValue::Float(x) => *x == 0.0,
            DefinitionValue::Text(text) => text.is_empty(),
            DefinitionValue::List(items) => items.is_empty(),
            DefinitionValue::Object(fields) => fields.iter().all(|(_, value)| value.is_blank()),
        }
    }

    /// The value as an integer: `8080`, `8080.0` from languages without integers, or `"8080"` from templates.
    pub fn whole_number(&self) -> Option<i128> {
        match self {
            DefinitionValue::Int(n) => Some((*n).into()),
            DefinitionValue::Big(n) => Some((*n).into()),
            // Beyond this, floats cannot represent every integer.
            DefinitionValue::Float(x) if x.fract() == 0.0 && x.abs() < 9e15 => Some(*x as i128),
            DefinitionValue::Text(text) => written_number(text),
            DefinitionValue::Float(_)
            | DefinitionValue::Null
            | DefinitionValue::Bool(_)
            | DefinitionValue::List(_)
            | DefinitionValue::Object(_) => None,
        }
    }

    /// The type's name in Go's decoder errors.
    pub fn json_kind(&self) -> &'static str {
        match self {
            DefinitionValue::Null => "null",
            DefinitionValue::Bool(_) => "bool",
            DefinitionValue::Int(_) | DefinitionValue::Big(_) | DefinitionValue::Float(_) => {
                "number"
            }
            DefinitionValue::Text(_) => "string",
            DefinitionValue::List(_) => "array",
            DefinitionValue::Object(_) => "object",
        }
    }

    /// Like `json_kind`, but includes the value of a number that does not fit.
    pub(crate) fn json_kind_or_number(&self) -> String {
        match self {
            DefinitionValue::Int(n) => format!("number {n}"),
            DefinitionValue::Big(n) => format!("number {n}"),
            DefinitionValue::Float(x) => format!("number {x}"),
            DefinitionValue::Null
            | DefinitionValue::Bool(_)
            | DefinitionValue::Text(_)
            | DefinitionValue::List(_)
            | DefinitionValue::Object(_) => self.json_kind().to_owned(),
        }
    }

    /// The type's name in configuration errors.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            DefinitionValue::Null => "null",
            DefinitionValue::Bool(_) => "a boolean",
            DefinitionValue::Int(_) | DefinitionValue::Big(_) | DefinitionValue::Float(_) => {
                "a number"
            }
            DefinitionValue::Text(_) => "a string",
            DefinitionValue::List(_) => "a list",
            DefinitionValue::Object(_) => "a block",
        }
    }
}

/// Parses a string that contains only an integer.
pub(crate) fn written_number(text: &str) -> Option<i128> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_number =
        (1..=20).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit());
    is_number.then(|| text.parse().ok()).flatten()
}

impl From<&ConfigTree> for DefinitionValue {
    fn from(tree: &ConfigTree) -> DefinitionValue {
        match tree {
            ConfigTree::Null => DefinitionValue::Null,
            ConfigTree::Bool(on) => DefinitionValue::Bool(*on),
            ConfigTree::Int(n) => DefinitionValue::Int(*n),
            ConfigTree::Float(x) => DefinitionValue::Float(*x),
            ConfigTree::Text(text) => DefinitionValue::Text(text.clone()),
            ConfigTree::List(items) => {
                DefinitionValue::List(items.iter().map(DefinitionValue::from).collect())
            }
            ConfigTree::Object(object) => DefinitionValue::Object(
                object
                    .iter()
                    .map(|(key, tree)| (key.clone(), DefinitionValue::from(tree)))
                    .collect(),
            ),
        }
    }
}

impl Serialize for DefinitionValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            DefinitionValue::Null => to.serialize_unit(),
            DefinitionValue::Bool(on) => to.serialize_bool(*on),
            DefinitionValue::Int(n) => to.serialize_i64(*n),
            DefinitionValue::Big(n) => to.serialize_u64(*n),
            DefinitionValue::Float(x) => to.serialize_f64(*x),
            DefinitionValue::Text(text) => to.serialize_str(text),
            DefinitionValue::List(items) => to.collect_seq(items),
            DefinitionValue::Object(fields) => {
                let mut map = to.serialize_map(Some(fields.len()))?;
                fields
                    .iter()
                    .try_for_each(|(key, value)| map.serialize_entry(key, value))?;
                map.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for DefinitionValue {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<DefinitionValue, D::Error> {
        let seed = AnyValue {
            count: &Cell::new(0),
            max: MAX_VALUES,
        };
        seed.deserialize(json)
    }
}

/// Builds a value, and counts it and those within it.
#[derive(Clone, Copy)]
struct AnyValue<'a> {
    count: &'a Cell<usize>,
    max: usize,
}

impl<'de> DeserializeSeed<'de> for AnyValue<'_> {
    type Value = DefinitionValue;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<DefinitionValue, D::Error> {
        if self.count.get() == self.max {
            return Err(D::Error::custom(format_args!(
                "too many values: a body of this size may have {}, and has another",
                self.max
            )));
        }

        self.count.set(self.count.get() + 1);
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AnyValue<'_> {
    type Value = DefinitionValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<DefinitionValue, E> {
        Ok(DefinitionValue::Null)
    }

    fn visit_bool<E>(self, on: bool) -> Result<DefinitionValue, E> {
        Ok(DefinitionValue::Bool(on))
    }

    fn visit_i64<E>(self, n: i64) -> Result<DefinitionValue, E> {
        Ok(DefinitionValue::Int(n))
    }

    fn visit_u64<E: Error>(self, n: u64) -> Result<DefinitionValue, E> {
        Ok(i64::try_from(n).map_or(DefinitionValue::Big(n), DefinitionValue::Int))
    }

    fn visit_f64<E>(self, x: f64) -> Result<DefinitionValue, E> {
        Ok(DefinitionValue::Float(x))
    }

    fn visit_str<E>(self, text: &str) -> Result<DefinitionValue, E> {
        Ok(DefinitionValue::Text(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<DefinitionValue, E> {
        Ok(DefinitionValue::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<DefinitionValue, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(self)? {
            items.push(item);
        }

        // A vector begins with room for four, which nested lists of one item would multiply.
        items.shrink_to_fit();
        Ok(DefinitionValue::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<DefinitionValue, A::Error> {
        let mut fields = Vec::new();
        while let Some(name) = map.next_key()? {
            fields.push((name, map.next_value_seed(self)?));
        }

        fields.shrink_to_fit();
        Ok(DefinitionValue::Object(fields))
    }
}
