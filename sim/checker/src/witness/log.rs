//! The order that the indexes imply: the versions of each key.

use super::{Broken, Law, broken};
use crate::history::{Found, History, Outcome};
use crate::{Index, Table};
use foldhash::fast::FixedState;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

/// The requested change of an applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The key has this value.
    Put(Arc<str>),
    /// The key is gone.
    Delete,
}

/// One key's part of an applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The command's index.
    pub index: Index,
    /// The key that the command targets.
    pub key: Arc<str>,
    /// The requested change.
    pub change: Change,
    /// Whether it changed the key: not if a condition failed, if there was nothing to delete, or if the value was there
    /// already.
    pub took: bool,
}

/// How much of the log is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// All of it, including rejected commands, as observed on the servers.
    Whole,
    /// Only the versions that readers saw.
    Observed,
}

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The `ModifyIndex` of this version.
    pub modify: Index,
    /// The key's `CreateIndex`; 0 if unknown.
    pub create: Index,
    /// The value; `None`: no such key.
    pub value: Option<Arc<str>>,
}

impl Version {
    /// Whether a read's result matches this version.
    pub(super) fn is(&self, found: &Found) -> bool {
        self.modify == found.modify
            && self.create == found.create
            && self.value.as_ref() == Some(&found.value)
    }
}

/// Matches a write to its version.
pub(super) fn hash(key: &str, value: &str) -> u64 {
    FixedState::default().hash_one((key, value))
}

/// The linearizable reads that found an entry with its index, and their positions.
fn reads(history: &History) -> impl Iterator<Item = (usize, &Arc<str>, &Found)> {
    history
        .operations
        .iter()
        .enumerate()
        .filter_map(|(at, operation)| match &operation.outcome {
            Outcome::Read {
                found: Some(found), ..
            } if operation.is_linearizable() && found.modify > 0 => {
                Some((at, &operation.key, found))
            }
            _ => None,
        })
}

/// The versions of every key by index, and the rejected writes.
#[derive(Debug, Clone)]
pub struct Log {
    pub(super) coverage: Coverage,
    versions: BTreeMap<Arc<str>, Vec<Version>>,
    /// The [`hash`] and the index of every version that has a value.
    pub(super) hashes: Vec<(u64, Index)>,
    pub(super) deletes: BTreeMap<Arc<str>, Vec<Index>>,
    /// The indexes at which each value of each key was applied. Empty unless the servers were observed.
    pub(super) puts: Table<(Arc<str>, Arc<str>), Attempts>,
}

/// The log entries that put one value under one key.
#[derive(Debug, Clone, Default)]
pub struct Attempts {
    /// Indexes at which it took effect.
    pub took: Vec<Index>,
    /// Indexes at which it was refused.
    pub refused: Vec<Index>,
}

impl Log {
    /// The log as servers applied it. The order of `written` does not matter.
    pub fn whole(written: &[Written]) -> Log {
        let mut log = Log::empty(Coverage::Whole);
        let mut sorted: Vec<&Written> = written.iter().collect();
        sorted.sort_by_key(|w| w.index);
        for written in sorted {
            match &written.change {
                Change::Put(value) => {
                    let attempts = log
                        .puts
                        .entry((written.key.clone(), value.clone()))
                        .or_default();
                    if written.took {
                        &mut attempts.took
                    } else {
                        &mut attempts.refused
                    }
                    .push(written.index);
                }
                Change::Delete => log
                    .deletes
                    .entry(written.key.clone())
                    .or_default()
                    .push(written.index),
            }
            if written.took {
                log.push(written);
            }
        }
        log
    }

    fn empty(coverage: Coverage) -> Log {
        Log {
            coverage,
            versions: BTreeMap::new(),
            hashes: Vec::new(),
            deletes: BTreeMap::new(),
            puts: Table::default(),
        }
    }

    fn push(&mut self, written: &Written) {
        let versions = self.versions.entry(written.key.clone()).or_default();
        let value = match &written.change {
            Change::Put(value) => Some(value.clone()),
            Change::Delete => None,
        };
        let create = match versions.last() {
            Some(Version {
                value: Some(_),
                create,
                ..
            }) => *create,
            Some(Version { value: None, .. }) | None => written.index,
        };
        self.hashes.extend(
            value
                .as_ref()
                .map(|value| (hash(&written.key, value), written.index)),
        );
        versions.push(Version {
            modify: written.index,
            create,
            value,
        });
    }

    /// The part of the log that the reads in `history` reveal. Fails if two of them disagree about one index.
    pub fn observed(history: &History) -> Result<Log, Broken> {
        let mut log = Log::empty(Coverage::Observed);
        let mut seen: Table<&Arc<str>, Vec<Version>> = Table::default();
        for (_, key, found) in reads(history) {
            let versions = seen.entry(key).or_default();
            if !versions
                .iter()
                .rev()
                .take(2)
                .any(|version| version.is(found))
            {
                versions.push(Version {
                    modify: found.modify,
                    create: found.create,
                    value: Some(found.value.clone()),
                });
                log.hashes.push((hash(key, &found.value), found.modify));
            }
        }
        log.versions = seen
            .into_iter()
            .map(|(key, versions)| (key.clone(), versions))
            .collect();
        for (key, versions) in &mut log.versions {
            versions.sort_by_key(|version| version.modify);
            versions.dedup();
            if let Some([first, second]) = versions
                .array_windows()
                .find(|[first, second]| first.modify == second.modify)
            {
                let at = reads(history)
                    .find(|(_, of, found)| *of == key && second.is(found))
                    .map_or(0, |(at, ..)| at);
                let content = |version: &Version| match &version.value {
                    Some(value) => format!("{value:?} with CreateIndex {}", version.create),
                    None => "no key".to_owned(),
                };
                let says = format!(
                    "{key} has two contents at ModifyIndex {}: {}, and {}",
                    first.modify,
                    content(first),
                    content(second)
                );
                return Err(broken(history, at, Law::IndexHonesty, says));
            }
        }
        Ok(log)
    }

    fn of(&self, key: &str) -> &[Version] {
        self.versions.get(key).map_or(&[], Vec::as_slice)
    }

    /// The version of `key` at `index`; `None` before its first write.
    pub fn at(&self, key: &str, index: Index) -> Option<&Version> {
        let versions = self.of(key);
        versions[..versions.partition_point(|v| v.modify <= index)].last()
    }

    /// The first version of `key` after `index`.
    pub fn after(&self, key: &str, index: Index) -> Option<&Version> {
        let versions = self.of(key);
        versions.get(versions.partition_point(|v| v.modify <= index))
    }

    /// Every key that was ever written.
    pub fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.versions.keys()
    }
}

/// Caches the last position per key, since the next lookup is usually nearby.
pub struct Bookmarks<'a>(Table<&'a str, (&'a [Version], usize)>);

impl<'a> Bookmarks<'a> {
    /// Starts at the first version of every key.
    pub fn new(log: &'a Log) -> Bookmarks<'a> {
        Bookmarks(
            log.versions
                .iter()
                .map(|(key, versions)| (&**key, (&versions[..], 0)))
                .collect(),
        )
    }

    /// The version of `key` written at `index`, and the next one.
    pub fn find(&mut self, key: &str, index: Index) -> Option<(&'a Version, Option<&'a Version>)> {
        let (versions, last) = self.0.get_mut(key)?;
        let near = (last.saturating_sub(1)..versions.len().min(*last + 4))
            .find(|at| versions[*at].modify == index);
        *last = near.or_else(|| {
            versions
                .binary_search_by_key(&index, |version| version.modify)
                .ok()
        })?;
        Some((&versions[*last], versions.get(*last + 1)))
    }
}
