//! The values that keys have before a history begins.

use crate::Table;
use crate::formats::{Recording, unquoted};
use crate::history::{Action, History, Nanos, Operation, Outcome, Verb};
use crate::lanes::printable;
use crate::report::Verdict;
use crate::rounds::Budget;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An initial value is a put of this client, which precedes all other operations.
pub(crate) const INITIAL_CLIENT: u32 = u32::MAX;

/// The values that keys begin with, written as in the history's file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InitialValues {
    /// The value of every key that `keys` does not name.
    pub default: Option<String>,
    /// The values of single keys. A key's quotation marks or leading colon may be left out.
    pub keys: BTreeMap<String, String>,
}

/// An initial value for a key that is not in the history.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("key {key:?} must be one of the history's: {known}")]
pub struct InitialError {
    /// The key that was given.
    pub key: String,
    /// Some of the history's keys.
    pub known: String,
}

fn bare(key: &str) -> &str {
    unquoted(key.strip_prefix(':').unwrap_or(key))
}

fn keys_of(operation: &Operation) -> impl Iterator<Item = &Arc<str>> {
    let clauses = operation.action.clauses();
    let of_clauses = clauses
        .iter()
        .filter(|it| !matches!(it.verb, Verb::CreateSession(_) | Verb::DestroySession))
        .map(|it| &it.key);
    of_clauses.chain(clauses.is_empty().then_some(&operation.key))
}

/// The keys and values that an operation proves to have existed.
fn observed(operation: &Operation) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
    let clauses = if matches!(operation.outcome, Outcome::Wrote { took: true, .. }) {
        operation.action.clauses()
    } else {
        &[]
    };
    let of_clauses = clauses.iter().filter_map(|clause| match &clause.verb {
        Verb::Read(Some(found)) => Some((&clause.key, &found.value)),
        Verb::CheckValue(Some(value)) => Some((&clause.key, value)),
        _ => None,
    });
    let read = if let Outcome::Read {
        found: Some(found), ..
    } = &operation.outcome
    {
        Some((&operation.key, &found.value))
    } else {
        None
    };
    of_clauses.chain(read)
}

impl Recording {
    /// Lets keys begin with these values instead of none. Each becomes a put at the end of the history's operations,
    /// with a time before all others.
    pub fn start_with(&mut self, initial: &InitialValues) -> Result<(), InitialError> {
        let puts = initial.puts(&self.history)?;
        self.source.times.delay += make_room(&mut self.history);

        for (put, value) in puts {
            let words = format!("{} begins as {value}", put.key);
            self.words.insert(self.history.operations.len(), words);
            self.history.operations.push(put);
        }
        Ok(())
    }

    /// Initial values that would make this history linearizable, if it shows values before anybody writes them.
    pub fn missing_initial_values(&self, budget: Budget) -> Option<InitialValues> {
        let keys = unwritten_values(&self.history)?;
        let for_all = InitialValues {
            default: Some(keys.values().next()?.clone()),
            keys: BTreeMap::new(),
        };
        let for_each = InitialValues {
            default: None,
            keys,
        };

        [for_all, for_each].into_iter().find(|initial| {
            let Ok(puts) = initial.puts(&self.history) else {
                return false;
            };

            let mut history = History::default();
            history
                .operations
                .reserve_exact(self.history.operations.len() + puts.len());
            history
                .operations
                .extend_from_slice(&self.history.operations);
            make_room(&mut history);
            history
                .operations
                .extend(puts.into_iter().map(|(put, _)| put));

            let report = self.check_variant(&mut Cow::Owned(history), budget);
            report.verdict() == Verdict::Linearizable
        })
    }
}

impl InitialValues {
    /// A put for each key of `history` that has a value, with that value as it was given.
    fn puts(&self, history: &History) -> Result<Vec<(Operation, &str)>, InitialError> {
        let operations = &history.operations;
        let keys: BTreeSet<Arc<str>> = operations.iter().flat_map(keys_of).cloned().collect();
        if let Some(key) = self.keys.keys().find(|given| {
            !keys
                .iter()
                .any(|key| **key == **given || bare(key) == *given)
        }) {
            let known: Vec<&str> = keys.iter().take(10).map(|key| &**key).collect();
            return Err(InitialError {
                key: key.clone(),
                known: printable(&known.join(", ")),
            });
        }
        // A string keeps its quotation marks in some histories and loses them in others.
        let seen: BTreeSet<Arc<str>> = operations
            .iter()
            .flat_map(observed)
            .map(|(_, value)| value.clone())
            .collect();
        let spelled = |value: &str| {
            seen.get(value)
                .or(seen.get(&*format!("\"{value}\"")))
                .cloned()
                .unwrap_or(unquoted(value).into())
        };

        let mut puts = Vec::new();
        for key in keys {
            let value = self
                .keys
                .get(&*key)
                .or(self.keys.get(bare(&key)))
                .or(self.default.as_ref());
            let Some(value) = value.filter(|value| {
                !unquoted(value).is_empty() && *value != "nil" || seen.contains(value.as_str())
            }) else {
                continue;
            };
            let put = Operation {
                client: INITIAL_CLIENT,
                asked: Arc::default(),
                key,
                action: Action::Put {
                    value: spelled(value),
                },
                invoked: 0,
                outcome: Outcome::Wrote { at: 0, took: true },
            };
            puts.push((put, value.as_str()));
        }
        Ok(puts)
    }
}

/// The value that each key shows before anybody writes it; `None` if a key shows several.
fn unwritten_values(history: &History) -> Option<BTreeMap<String, String>> {
    let mut written: Table<(&str, &str), Nanos> = Table::default();
    for operation in history
        .operations
        .iter()
        .filter(|it| it.outcome != Outcome::Failed && !it.is_refused())
    {
        for (key, value) in operation.puts() {
            written
                .entry((key, value))
                .and_modify(|at| *at = operation.invoked.min(*at))
                .or_insert(operation.invoked);
        }
    }

    let mut keys = BTreeMap::new();
    for operation in &history.operations {
        let is_unwritten = |(key, value): &(&Arc<str>, &Arc<str>)| {
            written
                .get(&(key, value))
                .is_none_or(|at| Some(*at) > operation.returned())
        };
        for (key, value) in observed(operation).filter(is_unwritten) {
            if keys
                .insert(key.to_string(), value.to_string())
                .is_some_and(|other| other != **value)
            {
                return None;
            }
        }
    }
    Some(keys)
}

/// Operations that touch are concurrent, so none may be invoked at the time of the initial values. Returns by how much
/// all were postponed.
fn make_room(history: &mut History) -> Nanos {
    if history.operations.iter().all(|it| it.invoked > 0) {
        return 0;
    }

    for operation in &mut history.operations {
        operation.invoked = operation.invoked.saturating_add(1);
        if let Some(returned) = operation.returned_mut() {
            *returned = returned.saturating_add(1);
        }
    }
    1
}
