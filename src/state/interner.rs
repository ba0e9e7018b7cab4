//! Interns the common parts of rows: a million rows typically have only a few hundred distinct shapes.

use super::checks::CheckShape;
use super::services::{InstanceLabel, SharedService};
use equivalent::Comparable;
use imbl::OrdMap;
use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum length in bytes of an interned string. Longer ones, such as check output, rarely repeat.
const SHORT: usize = 64;

/// Interned values with reference counts. A value is dropped with the last row that uses it.
/// Weak references would make its contents depend on what readers still hold, and not on the state alone.
#[derive(Debug, PartialEq)]
pub(super) struct Interner<T: ?Sized + Ord>(OrdMap<Interned<T>, u32>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interned<T: ?Sized>(Arc<T>);

struct PartKey<'a, T: ?Sized>(&'a T);

impl<T: ?Sized + Ord> Comparable<Interned<T>> for PartKey<'_, T> {
    fn compare(&self, part: &Interned<T>) -> std::cmp::Ordering {
        self.0.cmp(&part.0)
    }
}

impl<T: ?Sized + Ord> equivalent::Equivalent<Interned<T>> for PartKey<'_, T> {
    fn equivalent(&self, part: &Interned<T>) -> bool {
        *self.0 == *part.0
    }
}

impl<T: ?Sized> Clone for Interned<T> {
    fn clone(&self) -> Interned<T> {
        Interned(self.0.clone())
    }
}

impl<T: ?Sized + Ord> Clone for Interner<T> {
    fn clone(&self) -> Interner<T> {
        Interner(self.0.clone())
    }
}

impl<T: ?Sized + Ord> Default for Interner<T> {
    fn default() -> Interner<T> {
        Interner(OrdMap::new())
    }
}

impl<T: ?Sized + Ord> Interner<T> {
    /// Interns `part` and increments its count.
    fn take<P: Borrow<T> + Into<Arc<T>>>(&mut self, part: P) -> Arc<T> {
        if let Some((known, users)) = self.0.get_key_value_mut(&PartKey(part.borrow())) {
            *users += 1;
            return known.0.clone();
        }
        let part = part.into();
        self.0.insert(Interned(part.clone()), 1);
        part
    }

    /// Number of rows that use `part`.
    fn users(&self, part: &T) -> u32 {
        self.0.get(&PartKey(part)).copied().unwrap_or(0)
    }

    /// Decrements the count of `part`.
    fn release(&mut self, part: &T) {
        let Some(users) = self.0.get_mut(&PartKey(part)) else {
            return;
        };
        *users -= 1;
        if *users == 0 {
            self.0.remove(&PartKey(part));
        }
    }
}

/// The interners of all catalog rows.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RowInterner {
    texts: Interner<str>,
    labels: Interner<InstanceLabel>,
    services: Interner<SharedService>,
    checks: Interner<CheckShape>,
}

impl RowInterner {
    pub(super) fn text(&mut self, text: &str) -> Arc<str> {
        if text.len() <= SHORT {
            self.texts.take(text)
        } else {
            text.into()
        }
    }

    pub(super) fn label(&mut self, label: InstanceLabel) -> Arc<InstanceLabel> {
        self.labels.take(label)
    }

    /// Number of instances with this label.
    pub(super) fn users_of(&self, label: &InstanceLabel) -> u32 {
        self.labels.users(label)
    }

    /// Number of instances over all labels.
    pub(super) fn instances(&self) -> u64 {
        self.labels.0.values().map(|users| u64::from(*users)).sum()
    }

    /// Every service name, in order, with the sorted union of its tags.
    pub(super) fn tags_by_name(&self) -> impl Iterator<Item = (Arc<str>, Vec<Arc<str>>)> {
        let mut labels = self.labels.0.keys().map(|part| &part.0).peekable();
        std::iter::from_fn(move || {
            let name = labels.peek()?.name.clone();
            let mut tags = BTreeSet::new();
            while let Some(label) = labels.next_if(|label| label.name == name) {
                tags.extend(label.tags.iter().cloned());
            }
            Some((name, tags.into_iter().collect()))
        })
    }

    pub(super) fn service(&mut self, shape: SharedService) -> Arc<SharedService> {
        self.services.take(shape)
    }

    pub(super) fn check(&mut self, shape: CheckShape) -> Arc<CheckShape> {
        self.checks.take(shape)
    }

    pub(super) fn release_text(&mut self, text: &str) {
        if text.len() <= SHORT {
            self.texts.release(text);
        }
    }

    pub(super) fn release_label(&mut self, label: &InstanceLabel) {
        self.labels.release(label);
    }

    pub(super) fn release_service(&mut self, shape: &SharedService) {
        self.services.release(shape);
    }

    pub(super) fn release_check(&mut self, shape: &CheckShape) {
        self.checks.release(shape);
    }
}
