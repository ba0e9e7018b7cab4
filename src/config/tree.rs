//! Untyped configuration: JSON and HCL both parse to a [`ConfigTree`].

use muster_model::json_fault;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt;

/// Keys and values of one object.
pub type Object = BTreeMap<String, ConfigTree>;

/// A value without a schema.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigTree {
    /// JSON's `null`: as if the key were not there.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// A number with a fraction or an exponent.
    Float(f64),
    /// A string.
    Text(String),
    /// A list.
    List(Vec<ConfigTree>),
    /// An object or block.
    Object(Object),
}

/// The values under `key`, with lists flattened. As in definitions, case and underscores do not matter.
pub(super) fn children<'a>(tree: &'a ConfigTree, key: &str) -> Vec<&'a ConfigTree> {
    let ConfigTree::Object(object) = tree else {
        return Vec::new();
    };
    let values = object.iter().filter(|(name, value)| {
        name.replace('_', "").eq_ignore_ascii_case(key) && **value != ConfigTree::Null
    });
    values
        .flat_map(|(_, value)| {
            if let ConfigTree::List(items) = value {
                items.as_slice()
            } else {
                std::slice::from_ref(value)
            }
        })
        .collect()
}

impl ConfigTree {
    /// Parses JSON. Empty input is an empty object, as in Consul.
    pub fn from_json(text: &str) -> Result<Object, String> {
        if text.trim().is_empty() {
            return Ok(Object::new());
        }
        match serde_json::from_str(text).map_err(|e| json_fault(text, &e))? {
            ConfigTree::Object(object) => Ok(object),
            other => Err(format!(
                "expected an object {{...}}, found {}",
                other.kind()
            )),
        }
    }

    /// Adds `value` under `key`. Repeated blocks become a list, as in HCL; otherwise the last value wins.
    pub fn put(object: &mut Object, key: String, value: ConfigTree) {
        let value = match (object.remove(&key), value) {
            (Some(first @ ConfigTree::Object(_)), second @ ConfigTree::Object(_)) => {
                ConfigTree::List(vec![first, second])
            }
            (Some(ConfigTree::List(mut blocks)), block @ ConfigTree::Object(_))
                if matches!(blocks.last(), Some(ConfigTree::Object(_))) =>
            {
                blocks.push(block);
                ConfigTree::List(blocks)
            }
            (_, value) => value,
        };
        object.insert(key, value);
    }

    /// The type's name, for errors.
    pub fn kind(&self) -> &'static str {
        match self {
            ConfigTree::Null => "null",
            ConfigTree::Bool(_) => "a boolean",
            ConfigTree::Int(_) | ConfigTree::Float(_) => "a number",
            ConfigTree::Text(_) => "a string",
            ConfigTree::List(_) => "a list",
            ConfigTree::Object(_) => "a block",
        }
    }

    /// Whether it is null, false, zero or empty.
    pub fn is_blank(&self) -> bool {
        match self {
            ConfigTree::Null => true,
            ConfigTree::Bool(on) => !on,
            ConfigTree::Int(n) => *n == 0,
            ConfigTree::Float(x) => *x == 0.0,
            ConfigTree::Text(text) => text.is_empty(),
            ConfigTree::List(items) => items.iter().all(ConfigTree::is_blank),
            ConfigTree::Object(object) => object.values().all(ConfigTree::is_blank),
        }
    }
}

/// The value as it would be written, cut to 80 characters.
impl fmt::Display for ConfigTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigTree::Null => f.write_str("null"),
            ConfigTree::Bool(on) => on.fmt(f),
            ConfigTree::Int(n) => n.fmt(f),
            ConfigTree::Float(x) => x.fmt(f),
            ConfigTree::Text(text) if text.chars().count() > 80 => {
                write!(f, "{:?}...", text.chars().take(80).collect::<String>())
            }
            ConfigTree::Text(text) => write!(f, "{text:?}"),
            ConfigTree::List(_) => f.write_str("[...]"),
            ConfigTree::Object(_) => f.write_str("{...}"),
        }
    }
}

impl<'de> Deserialize<'de> for ConfigTree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ConfigTree, D::Error> {
        deserializer.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = ConfigTree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<ConfigTree, E> {
        Ok(ConfigTree::Null)
    }

    fn visit_bool<E>(self, on: bool) -> Result<ConfigTree, E> {
        Ok(ConfigTree::Bool(on))
    }

    fn visit_i64<E>(self, n: i64) -> Result<ConfigTree, E> {
        Ok(ConfigTree::Int(n))
    }

    fn visit_u64<E: Error>(self, n: u64) -> Result<ConfigTree, E> {
        Ok(i64::try_from(n).map_or(ConfigTree::Float(n as f64), ConfigTree::Int))
    }

    fn visit_f64<E>(self, x: f64) -> Result<ConfigTree, E> {
        Ok(ConfigTree::Float(x))
    }

    fn visit_str<E>(self, text: &str) -> Result<ConfigTree, E> {
        Ok(ConfigTree::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<ConfigTree, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(ConfigTree::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<ConfigTree, A::Error> {
        let mut object = Object::new();
        while let Some((key, value)) = map.next_entry()? {
            ConfigTree::put(&mut object, key, value);
        }
        Ok(ConfigTree::Object(object))
    }
}
