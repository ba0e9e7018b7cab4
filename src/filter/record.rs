//! The borrowed view of records that filters evaluate.

use muster_model::Pairs;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A record that a filter can be evaluated against.
pub trait Filterable {
    /// Passes the named field to `judge` and returns its result. An unknown name yields [`FieldValue::Nothing`].
    ///
    /// A callback lets a computed field be lent without allocating.
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool;
}

/// The value of a field.
#[derive(Clone, Copy)]
pub enum FieldValue<'a> {
    /// No value: every predicate is false.
    Nothing,
    /// A string.
    Text(&'a str),
    /// An integer.
    Integer(i64),
    /// A boolean.
    Boolean(bool),
    /// A list of strings.
    Texts(TextList<'a>),
    /// A map of strings.
    TextMap(&'a dyn TextMap),
    /// A nested record.
    Record(&'a dyn Filterable),
    /// A list of records.
    Records(&'a dyn Records),
    /// A map of records.
    RecordMap(&'a dyn RecordMap),
    /// A map of lists of strings.
    TextsMap(&'a BTreeMap<String, Vec<String>>),
}

/// A borrowed list of strings.
#[derive(Debug, Clone, Copy)]
pub enum TextList<'a> {
    /// Owned strings.
    Owned(&'a [String]),
    /// Strings shared with the state store.
    Shared(&'a [Arc<str>]),
}

impl TextList<'_> {
    pub(super) fn contains(&self, text: &str) -> bool {
        match self {
            TextList::Owned(texts) => texts.iter().any(|one| one == text),
            TextList::Shared(texts) => texts.iter().any(|one| **one == *text),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            TextList::Owned(texts) => texts.is_empty(),
            TextList::Shared(texts) => texts.is_empty(),
        }
    }
}

/// A map of strings.
pub trait TextMap {
    /// Whether there are none.
    fn is_empty(&self) -> bool;

    /// The string under a key.
    fn get(&self, key: &str) -> Option<&str>;
}

impl TextMap for BTreeMap<String, String> {
    fn is_empty(&self) -> bool {
        BTreeMap::is_empty(self)
    }

    fn get(&self, key: &str) -> Option<&str> {
        BTreeMap::get(self, key).map(String::as_str)
    }
}

impl TextMap for Pairs {
    fn is_empty(&self) -> bool {
        Pairs::is_empty(self)
    }

    fn get(&self, key: &str) -> Option<&str> {
        Pairs::get(self, key)
    }
}

/// A list of records.
pub trait Records {
    /// Whether there are none.
    fn is_empty(&self) -> bool;

    /// Whether `judge` is true for any of them.
    fn any(&self, judge: &mut dyn FnMut(&dyn Filterable) -> bool) -> bool;
}

impl<T: Filterable> Records for Vec<T> {
    fn is_empty(&self) -> bool {
        Vec::is_empty(self)
    }

    fn any(&self, judge: &mut dyn FnMut(&dyn Filterable) -> bool) -> bool {
        self.iter().any(|record| judge(record))
    }
}

impl<T: Filterable> Filterable for Arc<T> {
    fn field(&self, name: &str, judge: &mut dyn FnMut(FieldValue<'_>) -> bool) -> bool {
        (**self).field(name, judge)
    }
}

/// A map of records.
pub trait RecordMap {
    /// Whether there are none.
    fn is_empty(&self) -> bool;

    /// The record under a key.
    fn get(&self, key: &str) -> Option<&dyn Filterable>;
}

impl<T: Filterable> RecordMap for BTreeMap<String, T> {
    fn is_empty(&self) -> bool {
        BTreeMap::is_empty(self)
    }

    fn get(&self, key: &str) -> Option<&dyn Filterable> {
        BTreeMap::get(self, key).map(|record| record as &dyn Filterable)
    }
}
