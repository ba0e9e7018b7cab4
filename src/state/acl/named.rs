//! A table of policies or roles, indexed by ID and by name.

use super::rows::{AclLink, AclPolicy, AclRole};
use imbl::OrdMap;
use muster_model::{AclId, Index, quote};
use std::sync::Arc;

/// A row of a [`NamedTable`].
pub trait NamedRow {
    /// The row's kind, as named in errors.
    const KIND: &str;
    /// Maximum name length in bytes.
    const LONGEST_NAME: usize;
    /// The row's ID and name.
    fn key(&self) -> (AclId, &str);
}

impl NamedRow for AclPolicy {
    const KIND: &str = "Policy";
    const LONGEST_NAME: usize = 128;
    fn key(&self) -> (AclId, &str) {
        (self.id, &self.spec.name)
    }
}

impl NamedRow for AclRole {
    const KIND: &str = "Role";
    const LONGEST_NAME: usize = 256;
    fn key(&self) -> (AclId, &str) {
        (self.id, &self.spec.name)
    }
}

/// Policies or roles, indexed by ID and by name.
#[derive(Debug, Clone, PartialEq)]
pub struct NamedTable<T> {
    rows: OrdMap<AclId, Arc<T>>,
    /// Keyed by lowercase name.
    names: OrdMap<String, AclId>,
    pub(super) index: Index,
}

impl<T> Default for NamedTable<T> {
    fn default() -> NamedTable<T> {
        NamedTable {
            rows: OrdMap::new(),
            names: OrdMap::new(),
            index: 0,
        }
    }
}

impl<T: NamedRow> NamedTable<T> {
    /// The row that `link` names.
    pub fn find(&self, link: &AclLink) -> Option<&Arc<T>> {
        self.rows.get(
            link.id
                .as_ref()
                .or_else(|| self.names.get(&link.name.to_ascii_lowercase()))?,
        )
    }

    /// All rows, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.names.values().filter_map(|id| self.rows.get(id))
    }

    /// Index of the table's last change.
    pub fn index(&self) -> Index {
        self.index
    }

    /// `links` with current names, and without deleted targets.
    pub(super) fn current(&self, links: &[AclLink]) -> Vec<AclLink> {
        let mut seen = std::collections::BTreeSet::new();
        let keys = links
            .iter()
            .filter_map(|link| self.find(link))
            .map(|row| row.key());
        keys.filter(|(id, _)| seen.insert(*id))
            .map(|(id, name)| AclLink {
                id: Some(id),
                name: name.to_owned(),
            })
            .collect()
    }

    /// Like `current`, for links being written: fails if a target is missing.
    pub(super) fn resolve(&self, links: &[AclLink]) -> Result<Vec<AclLink>, String> {
        let kind = T::KIND.to_lowercase();
        match links.iter().find(|link| self.find(link).is_none()) {
            Some(AclLink { id: Some(id), .. }) => {
                Err(format!("No such ACL {kind} with ID \"{id}\""))
            }
            Some(AclLink { name, .. }) => {
                Err(format!("No such ACL {kind} with name {}", quote(name)))
            }
            None => Ok(self.current(links)),
        }
    }

    /// Rejects `name` for the row `id` if it is malformed or taken.
    pub(super) fn check_name(
        &self,
        id: AclId,
        name: &str,
        allows_slash: bool,
    ) -> Result<(), String> {
        let kind = T::KIND;
        let slashed = name.split_once('/').filter(|_| allows_slash);
        let is_plain = slashed.map_or(is_plain_name(name), |(first, rest)| {
            !first.is_empty() && is_plain_name(first) && is_plain_name(rest)
        });
        let fault = match self.names.get(&name.to_ascii_lowercase()) {
            Some(holder) if *holder == id => return Ok(()),
            Some(_) if self.rows.contains_key(&id) => format!(
                "A {} with name {} already exists",
                kind.to_lowercase(),
                quote(name)
            ),
            Some(_) => format!("A {kind} with Name {} already exists", quote(name)),
            None if name.is_empty() => "no Name is set".to_owned(),
            None if name.len() > T::LONGEST_NAME => {
                format!(
                    "invalid Name. It has {} characters, the most are {}",
                    name.len(),
                    T::LONGEST_NAME
                )
            }
            None if slashed.is_some_and(|(first, _)| first.eq_ignore_ascii_case("builtin")) => {
                format!(
                    "invalid Name {}. The prefix \"builtin/\" is reserved",
                    quote(name)
                )
            }
            None if !is_plain && slashed.is_some() => {
                format!(
                    "invalid Name {}. Only alphanumeric characters, '-', '_' and one '/' after the first are allowed",
                    quote(name)
                )
            }
            None if !is_plain => {
                "invalid Name. Only alphanumeric characters, '-' and '_' are allowed".to_owned()
            }
            None => return Ok(()),
        };
        Err(format!("Invalid {kind}: {fault}"))
    }

    /// Adds or replaces a row. Returns whether both its ID and its name were new.
    pub(super) fn put(&mut self, row: Arc<T>) -> bool {
        let (id, name) = row.key();
        let replaced = self.take(id);
        let taken = self.names.insert(name.to_ascii_lowercase(), id).is_some();
        self.rows.insert(id, row);
        !replaced && !taken
    }

    /// Removes a row. Returns whether it existed.
    pub(super) fn take(&mut self, id: AclId) -> bool {
        self.rows.remove(&id).is_some_and(|row| {
            self.names
                .remove(&row.key().1.to_ascii_lowercase())
                .is_some()
        })
    }

    pub(super) fn check_invariants(&self) {
        assert_eq!(
            self.rows.len(),
            self.names.len(),
            "each {} has a name of its own",
            T::KIND
        );
        assert!(
            self.rows
                .iter()
                .all(|(id, row)| self.names.get(&row.key().1.to_ascii_lowercase()) == Some(id))
        );
    }
}

/// Whether `name` has only letters, digits, `-` and `_`.
pub fn is_plain_name(name: &str) -> bool {
    name.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
}
