//! Typed access to an object's fields, in both dialects of definitions.

use super::error::{DefinitionError, MistakeKind};
use super::value::DefinitionValue;
use crate::nearest;
use muster_model::{EmptyFields, duration};
use std::collections::BTreeMap;
use std::time::Duration;

/// How a definition is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// As the body of a request: Go's names without regard to case, durations as text or nanoseconds.
    Http,
    /// As a block of a configuration file: `snake_case` or Go's names, durations as text with a unit.
    File,
}

/// Go's integer types, for errors about numbers that are too large or fractional.
const NUMBERS: [&str; 2] = ["int", "uint64"];

/// Objects that Consul decodes through an anonymous struct, so its errors name only the field.
const NAMELESS: [&str; 5] = [
    "ServiceDefinition",
    "CheckDefinition",
    "CheckType",
    "NodeService",
    "HealthCheckDefinition",
];

/// Fields removed in Consul 1.0, with their replacements.
const REPLACED: [(&str, &str); 2] = [("Script", "ScriptArgs"), ("Tag", "Tags")];

/// A field and how it may be spelt.
#[derive(Debug)]
pub struct FieldSpec {
    /// Go's name, which is the field's name here.
    pub(crate) name: &'static str,
    /// In files, where it may also be written without the underscores.
    pub(crate) file: &'static str,
    /// Alternative names, in requests and in files.
    aliases: &'static [&'static str],
    /// The description for `docs/reference/definitions.md`. Empty for a field that the page does not show.
    pub(super) about: &'static str,
    /// The shape of its value, if the page lists those fields too.
    pub(super) inner: Option<&'static ObjectShape>,
}

/// A field whose file spelling is not accepted in requests.
pub const fn field(name: &'static str, file: &'static str) -> FieldSpec {
    aliased(name, file, &[])
}

/// A field with aliases that are accepted everywhere.
pub(crate) const fn aliased(
    name: &'static str,
    file: &'static str,
    aliases: &'static [&'static str],
) -> FieldSpec {
    FieldSpec {
        name,
        file,
        aliases,
        about: "",
        inner: None,
    }
}

impl FieldSpec {
    pub(crate) const fn means(self, about: &'static str) -> FieldSpec {
        FieldSpec { about, ..self }
    }

    pub(crate) const fn holds(self, shape: &'static ObjectShape) -> FieldSpec {
        FieldSpec {
            inner: Some(shape),
            ..self
        }
    }

    fn is_called(&self, given: &str, dialect: Dialect) -> bool {
        let among_aliases = self
            .aliases
            .iter()
            .any(|alias| alias.eq_ignore_ascii_case(given));
        let spelt = match dialect {
            Dialect::Http => self.name.eq_ignore_ascii_case(given),
            Dialect::File => {
                let given = given.to_ascii_lowercase();
                given == self.file || given == self.file.replace('_', "")
            }
        };
        spelt || among_aliases
    }
}

/// The fields an object may have.
#[derive(Debug)]
pub struct ObjectShape {
    /// What Go calls it, for errors.
    pub name: &'static str,
    /// Its fields, in groups that shapes share.
    pub fields: &'static [&'static [FieldSpec]],
}

impl ObjectShape {
    /// Drops the fields that this shape does not have, for the few bodies in which Consul ignores unknown fields.
    pub fn overlook_unknown(&self, value: &DefinitionValue) -> DefinitionValue {
        let is_known = |name: &str| {
            self.fields
                .iter()
                .copied()
                .flatten()
                .any(|field| field.is_called(name, Dialect::Http))
        };
        match value {
            DefinitionValue::Object(given) => DefinitionValue::Object(
                given
                    .iter()
                    .filter(|(name, _)| is_known(name))
                    .cloned()
                    .collect(),
            ),
            other => other.clone(),
        }
    }
}

/// The fields of one object.
#[derive(Debug)]
pub struct Fields<'a> {
    pub(crate) dialect: Dialect,
    /// The object's own path, empty at the root.
    pub(crate) path: String,
    shape: &'static ObjectShape,
    found: BTreeMap<&'static str, &'a DefinitionValue>,
}

impl<'a> Fields<'a> {
    /// Indexes an object's fields. Null has none; an unknown field is an error.
    pub fn open(
        value: &'a DefinitionValue,
        shape: &'static ObjectShape,
        dialect: Dialect,
        path: String,
    ) -> Result<Fields<'a>, DefinitionError> {
        let mut fields = Fields {
            dialect,
            path,
            shape,
            found: BTreeMap::new(),
        };
        match value {
            DefinitionValue::Null => {}
            DefinitionValue::Object(given) => fields.take_in(given)?,
            // HCL makes a list of a repeated block.
            DefinitionValue::List(blocks) if dialect == Dialect::File && !blocks.is_empty() => {
                for block in blocks {
                    let DefinitionValue::Object(given) = block else {
                        return Err(fields.no_object(block));
                    };
                    fields.take_in(given)?;
                }
            }
            DefinitionValue::Bool(_)
            | DefinitionValue::Int(_)
            | DefinitionValue::Big(_)
            | DefinitionValue::Float(_)
            | DefinitionValue::Text(_)
            | DefinitionValue::List(_) => {
                return Err(fields.no_object(value));
            }
        }
        Ok(fields)
    }

    fn no_object(&self, found: &DefinitionValue) -> DefinitionError {
        let text = match self.dialect {
            Dialect::Http => format!(
                "json: cannot unmarshal {} into Go value of type structs.{}",
                found.json_kind(),
                self.shape.name
            ),
            Dialect::File => format!("must be a block, not {}", found.kind()),
        };
        DefinitionError::unreadable(self.path.clone(), text)
    }

    fn take_in(&mut self, given: &'a [(String, DefinitionValue)]) -> Result<(), DefinitionError> {
        for (name, value) in given {
            let known = self
                .shape
                .fields
                .iter()
                .copied()
                .flatten()
                .find(|field| field.is_called(name, self.dialect));
            let known = known.ok_or_else(|| self.unknown(name))?;
            if *value == DefinitionValue::Null {
                // Do not override a value given under another spelling.
                self.found.entry(known.name).or_insert(value);
            } else {
                self.found.insert(known.name, value);
            }
        }
        Ok(())
    }

    fn unknown(&self, name: &str) -> DefinitionError {
        let field = self.path_to(name);
        match self.dialect {
            Dialect::Http => {
                let hint = self
                    .replaced(name)
                    .map(|known| format!("; {} does that now", known.name))
                    .unwrap_or_default();
                DefinitionError::unreadable(
                    field,
                    format!("json: unknown field {}{hint}", muster_model::quote(name)),
                )
            }
            Dialect::File => {
                if let Some(known) = self.replaced(name) {
                    return DefinitionError {
                        mistake: MistakeKind::UnknownKey,
                        field,
                        text: format!("; {} does that now", known.file),
                    };
                }
                let known = self
                    .shape
                    .fields
                    .iter()
                    .copied()
                    .flatten()
                    .map(|field| field.file);
                let near = nearest(&name.to_ascii_lowercase(), known);
                let text = near
                    .map(|near| format!("; did you mean {near}?"))
                    .unwrap_or_default();
                DefinitionError {
                    mistake: MistakeKind::UnknownKey,
                    field,
                    text,
                }
            }
        }
    }

    /// The replacement of the legacy field `name`, if this object has it.
    fn replaced(&self, name: &str) -> Option<&'static FieldSpec> {
        let (_, new) = REPLACED
            .iter()
            .find(|(old, _)| old.eq_ignore_ascii_case(name))?;
        self.shape
            .fields
            .iter()
            .copied()
            .flatten()
            .find(|field| field.name == *new)
    }

    fn path_to(&self, name: &str) -> String {
        if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        }
    }

    /// A field's path, as its dialect spells it.
    pub(crate) fn path_of(&self, field: &'static str) -> String {
        self.path_to(self.name_of(field))
    }

    /// A field's name, as its dialect spells it.
    pub(crate) fn name_of(&self, field: &'static str) -> &'static str {
        let known = self
            .shape
            .fields
            .iter()
            .copied()
            .flatten()
            .find(|known| known.name == field);
        let known = known.unwrap_or_else(|| panic!("{} has no field {field}", self.shape.name));
        match self.dialect {
            Dialect::Http => known.name,
            Dialect::File => known.file,
        }
    }

    /// Adds those of the lists and maps `names` that are given, but empty.
    pub fn note_empty(&self, names: &[&'static str], empty: &mut EmptyFields) {
        for name in names {
            if self.given(name).is_some_and(DefinitionValue::is_blank) {
                empty.insert(name);
            }
        }
    }

    /// A field's value, if it is given and not null.
    pub fn given(&self, field: &'static str) -> Option<&'a DefinitionValue> {
        debug_assert!(
            self.shape
                .fields
                .iter()
                .copied()
                .flatten()
                .any(|known| known.name == field),
            "{field}"
        );
        self.found
            .get(field)
            .copied()
            .filter(|value| **value != DefinitionValue::Null)
    }

    /// Whether a field is explicitly null. Most fields treat that as absent.
    pub fn is_null(&self, field: &'static str) -> bool {
        self.found
            .get(field)
            .is_some_and(|value| **value == DefinitionValue::Null)
    }

    /// A validation error for a field.
    pub fn broken(&self, field: &'static str, text: impl Into<String>) -> DefinitionError {
        DefinitionError::rule(self.path_of(field), text)
    }

    /// A type error, with the expected type's name in Go and in Muster's configuration.
    fn wrong(
        &self,
        field: &'static str,
        value: &DefinitionValue,
        go: &str,
        ours: &str,
    ) -> DefinitionError {
        let text = match self.dialect {
            Dialect::Http => {
                let kind = if NUMBERS.contains(&go) {
                    value.json_kind_or_number()
                } else {
                    value.json_kind().to_owned()
                };
                let within = if NAMELESS.contains(&self.shape.name) {
                    ""
                } else {
                    self.shape.name
                };
                format!(
                    "json: cannot unmarshal {kind} into Go struct field {within}.{field} of type {go}"
                )
            }
            Dialect::File => format!("must be {ours}, not {}", value.kind()),
        };
        DefinitionError::unreadable(self.path_of(field), text)
    }

    /// A string; empty if absent.
    pub fn text(&self, field: &'static str) -> Result<String, DefinitionError> {
        match self.given(field) {
            None => Ok(String::new()),
            Some(DefinitionValue::Text(text)) => Ok(text.clone()),
            Some(other) => Err(self.wrong(field, other, "string", "a string")),
        }
    }

    /// A boolean.
    pub fn switch(&self, field: &'static str) -> Result<Option<bool>, DefinitionError> {
        match self.given(field) {
            None => Ok(None),
            Some(DefinitionValue::Bool(on)) => Ok(Some(*on)),
            Some(other) => Err(self.wrong(field, other, "bool", "true or false")),
        }
    }

    /// An integer.
    pub fn int(&self, field: &'static str) -> Result<Option<i64>, DefinitionError> {
        match self.given(field) {
            None => Ok(None),
            Some(value) => match value.whole_number().and_then(|n| i64::try_from(n).ok()) {
                Some(n) => Ok(Some(n)),
                None => Err(self.wrong(field, value, "int", "a whole number")),
            },
        }
    }

    /// An unsigned 64-bit integer.
    pub fn unsigned(&self, field: &'static str) -> Result<Option<u64>, DefinitionError> {
        match self.given(field) {
            None => Ok(None),
            Some(value) => match value.whole_number().and_then(|n| u64::try_from(n).ok()) {
                Some(n) => Ok(Some(n)),
                None => Err(self.wrong(field, value, "uint64", "a whole number, zero or more")),
            },
        }
    }

    /// A count. Negative values are rejected, whereas Consul treats them as zero.
    pub(crate) fn count(&self, field: &'static str) -> Result<Option<u32>, DefinitionError> {
        let Some(n) = self.int(field)? else {
            return Ok(None);
        };
        let count = u32::try_from(n)
            .map_err(|_| self.broken(field, format!("{n} must be between 0 and {}", u32::MAX)))?;
        Ok(Some(count))
    }

    /// A duration; zero if absent or negative.
    pub fn span(&self, field: &'static str) -> Result<Duration, DefinitionError> {
        let nanos = |nanos: f64| Duration::from_nanos(nanos as u64);
        match (self.given(field), self.dialect) {
            (None, _) => Ok(Duration::ZERO),
            (Some(DefinitionValue::Int(n)), Dialect::Http) => {
                Ok(Duration::from_nanos(u64::try_from(*n).unwrap_or(0)))
            }
            (Some(DefinitionValue::Big(n)), Dialect::Http) => Ok(Duration::from_nanos(*n)),
            (Some(DefinitionValue::Float(x)), Dialect::Http) => Ok(nanos(*x)),
            (Some(DefinitionValue::Text(text)), _) => match duration::parse(text) {
                Ok(span) => Ok(span),
                Err(duration::DurationError::Negative(_)) => Ok(Duration::ZERO),
                Err(error) => Err(DefinitionError::unreadable(
                    self.path_of(field),
                    error.to_string(),
                )),
            },
            (Some(other), _) => Err(self.wrong(
                field,
                other,
                "time.Duration",
                "a string with a unit, like \"10s\"",
            )),
        }
    }

    /// A list of strings.
    pub fn texts(&self, field: &'static str) -> Result<Vec<String>, DefinitionError> {
        match self.given(field) {
            None => Ok(Vec::new()),
            Some(value) => self.texts_in(field, value),
        }
    }

    fn texts_in(
        &self,
        field: &'static str,
        value: &DefinitionValue,
    ) -> Result<Vec<String>, DefinitionError> {
        let DefinitionValue::List(items) = value else {
            return Err(self.wrong(field, value, "[]string", "a list of strings"));
        };
        let text = |item: &DefinitionValue| match item {
            DefinitionValue::Text(text) => Ok(text.clone()),
            // Go's decoder leaves the item as it was: empty.
            DefinitionValue::Null => Ok(String::new()),
            other => Err(self.wrong(field, other, "string", "a list of strings")),
        };
        items.iter().map(text).collect()
    }

    /// The pairs of a map; a repeated key's last value wins.
    pub fn pairs(
        &self,
        field: &'static str,
    ) -> Result<Vec<(&'a String, &'a DefinitionValue)>, DefinitionError> {
        match self.given(field) {
            None => Ok(Vec::new()),
            Some(DefinitionValue::Object(pairs)) => {
                Ok(pairs.iter().map(|(key, value)| (key, value)).collect())
            }
            Some(DefinitionValue::List(blocks)) if self.dialect == Dialect::File => {
                let mut all = Vec::new();
                for block in blocks {
                    let DefinitionValue::Object(pairs) = block else {
                        return Err(self.wrong(field, block, "map", "a block"));
                    };
                    all.extend(pairs.iter().map(|(key, value)| (key, value)));
                }
                Ok(all)
            }
            Some(other) => Err(self.wrong(field, other, "map[string]string", "a block")),
        }
    }

    /// A map of strings.
    pub fn text_map(
        &self,
        field: &'static str,
    ) -> Result<BTreeMap<String, String>, DefinitionError> {
        let mut map = BTreeMap::new();
        for (key, value) in self.pairs(field)? {
            let text = match value {
                DefinitionValue::Text(text) => text.clone(),
                DefinitionValue::Null => String::new(),
                other => return Err(self.wrong(field, other, "string", "a block of strings")),
            };
            map.insert(key.clone(), text);
        }
        Ok(map)
    }

    /// A map of string lists.
    pub fn texts_map(
        &self,
        field: &'static str,
    ) -> Result<BTreeMap<String, Vec<String>>, DefinitionError> {
        let pairs = self.pairs(field)?.into_iter();
        pairs
            .filter(|(_, value)| **value != DefinitionValue::Null)
            .map(|(key, value)| Ok((key.clone(), self.texts_in(field, value)?)))
            .collect()
    }

    /// The items of a list of objects with their paths. In a file one object may stand for a list of one.
    pub fn objects(
        &self,
        field: &'static str,
    ) -> Result<Vec<(&'a DefinitionValue, String)>, DefinitionError> {
        let path = self.path_of(field);
        match self.given(field) {
            None => Ok(Vec::new()),
            Some(DefinitionValue::List(items)) => {
                let items = items
                    .iter()
                    .enumerate()
                    .filter(|(_, item)| **item != DefinitionValue::Null);
                Ok(items
                    .map(|(at, item)| (item, format!("{path}[{at}]")))
                    .collect())
            }
            Some(one @ DefinitionValue::Object(_)) if self.dialect == Dialect::File => {
                Ok(vec![(one, path)])
            }
            Some(other) => {
                Err(self.wrong(field, other, "[]*structs.CheckType", "a list of blocks"))
            }
        }
    }
}
