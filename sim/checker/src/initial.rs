//! The values that keys have before a history begins.

use crate::Table;
use crate::formats::{Recording, unquoted};
use crate::history::{Action, Nanos, Operation, Outcome, Verb};
use crate::lanes::printable;
use crate::report::Verdict;
use crate::rounds::Budget;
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
        let operations = &self.history.operations;
        let keys: BTreeSet<Arc<str>> = operations.iter().flat_map(keys_of).cloned().collect();
        if let Some(key) = initial.keys.keys().find(|given| {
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
        if operations.iter().any(|operation| operation.invoked == 0) {
            self.history.operations.iter_mut().for_each(postpone);
        }
        for key in keys {
            let value = initial
                .keys
                .get(&*key)
                .or(initial.keys.get(bare(&key)))
                .or(initial.default.as_ref());
            let Some(value) = value.filter(|value| {
                !unquoted(value).is_empty() && *value != "nil" || seen.contains(value.as_str())
            }) else {
                continue;
            };
            self.words.insert(
                self.history.operations.len(),
                format!("{key} begins as {value}"),
            );
            let (action, outcome) = (
                Action::Put {
                    value: spelled(value),
                },
                Outcome::Wrote { at: 0, took: true },
            );
            self.history.operations.push(Operation {
                client: INITIAL_CLIENT,
                asked: "".into(),
                key,
                action,
                invoked: 0,
                outcome,
            });
        }
        Ok(())
    }

    /// Initial values that would make this history linearizable, if it shows values before anybody writes them.
    pub fn missing_initial_values(&self, budget: Budget) -> Option<InitialValues> {
        let mut written: Table<(&str, &str), Nanos> = Table::default();
        for operation in self
            .history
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
        for operation in &self.history.operations {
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
        let for_all = InitialValues {
            default: Some(keys.values().next()?.clone()),
            keys: BTreeMap::new(),
        };
        [
            for_all,
            InitialValues {
                default: None,
                keys,
            },
        ]
        .into_iter()
        .find(|initial| {
            let mut recording = self.clone();
            recording.start_with(initial).is_ok()
                && recording.check(budget).verdict() == Verdict::Linearizable
        })
    }
}

/// Operations that touch are concurrent, so none may be invoked at the time of the initial values.
fn postpone(operation: &mut Operation) {
    operation.invoked = operation.invoked.saturating_add(1);
    if let Outcome::Wrote { at, .. } | Outcome::Read { at, .. } = &mut operation.outcome {
        *at = at.saturating_add(1);
    }
}
