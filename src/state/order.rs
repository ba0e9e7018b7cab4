//! Ordered row sets. The key is derived from the row, so an index entry costs only a pointer.

use equivalent::{Comparable, Equivalent};
use imbl::OrdSet;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound;

/// A sort key. Shorter keys leave the remaining parts empty.
pub(super) type RowKey<'a> = (&'a str, &'a str, &'a str);

/// An order of rows. A row's key never changes.
pub(super) trait RowOrder {
    /// A row, or a shared pointer to one.
    type Row: Clone;

    fn key(row: &Self::Row) -> RowKey<'_>;
}

/// Rows in the order of `O`.
pub(super) struct Ordered<O: RowOrder>(OrdSet<Item<O>>);

struct Item<O: RowOrder>(O::Row, PhantomData<O>);

struct SearchKey<'a>(RowKey<'a>);

impl<O: RowOrder> Ordered<O> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, key: RowKey<'_>) -> Option<&O::Row> {
        self.0.get(&SearchKey(key)).map(|item| &item.0)
    }

    fn last(&self) -> Option<&O::Row> {
        self.0.get_max().map(|item| &item.0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &O::Row> {
        self.0.iter().map(|item| &item.0)
    }

    /// The rows from `key` on.
    pub(super) fn from<'a>(
        &'a self,
        key: RowKey<'_>,
    ) -> impl Iterator<Item = &'a O::Row> + use<'a, O> {
        let range = (Bound::Included(SearchKey(key)), Bound::Unbounded);
        self.0.range::<_, SearchKey<'_>>(range).map(|item| &item.0)
    }

    /// [`get`](Self::get) for keys that mostly follow each other, which then need no search.
    pub(super) fn cursor<'a>(&'a self) -> impl FnMut(RowKey<'_>) -> Option<&'a O::Row> {
        let mut rest = self.from(("", "", ""));
        move |key| {
            let has_key = |row: &&O::Row| compare_keys(O::key(row), key).is_eq();
            rest.next().filter(has_key).or_else(|| {
                rest = self.from(key);
                rest.next().filter(has_key)
            })
        }
    }

    /// Inserts a row, and returns whether it is new and the last.
    pub(super) fn append(&mut self, row: O::Row) -> bool {
        let ascends = self
            .last()
            .is_none_or(|last| compare_keys(O::key(last), O::key(&row)).is_lt());
        self.put(row);
        ascends
    }

    /// Inserts a row and returns the one that it replaced.
    pub(super) fn put(&mut self, row: O::Row) -> Option<O::Row> {
        self.0.insert(Item(row, PhantomData)).map(|item| item.0)
    }

    pub(super) fn remove(&mut self, key: RowKey<'_>) -> Option<O::Row> {
        self.0.remove(&SearchKey(key)).map(|item| item.0)
    }
}

/// Neighbouring rows mostly share the allocation of their node's or service's name, which then need not be read.
#[inline]
fn compare_keys(one: RowKey<'_>, other: RowKey<'_>) -> Ordering {
    let compare = |one: &str, other: &str| {
        if std::ptr::eq(one, other) {
            Ordering::Equal
        } else {
            one.cmp(other)
        }
    };
    compare(one.0, other.0)
        .then_with(|| compare(one.1, other.1))
        .then_with(|| compare(one.2, other.2))
}

impl<O: RowOrder> Comparable<Item<O>> for SearchKey<'_> {
    fn compare(&self, item: &Item<O>) -> Ordering {
        compare_keys(self.0, O::key(&item.0))
    }
}

impl<O: RowOrder> Equivalent<Item<O>> for SearchKey<'_> {
    fn equivalent(&self, item: &Item<O>) -> bool {
        self.0 == O::key(&item.0)
    }
}

impl<O: RowOrder> Clone for Item<O> {
    fn clone(&self) -> Item<O> {
        Item(self.0.clone(), PhantomData)
    }
}

impl<O: RowOrder> Ord for Item<O> {
    fn cmp(&self, other: &Item<O>) -> Ordering {
        compare_keys(O::key(&self.0), O::key(&other.0))
    }
}

impl<O: RowOrder> PartialOrd for Item<O> {
    fn partial_cmp(&self, other: &Item<O>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<O: RowOrder> PartialEq for Item<O> {
    fn eq(&self, other: &Item<O>) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<O: RowOrder> Eq for Item<O> {}

impl<O: RowOrder> Clone for Ordered<O> {
    fn clone(&self) -> Ordered<O> {
        Ordered(self.0.clone())
    }
}

impl<O: RowOrder> Default for Ordered<O> {
    fn default() -> Ordered<O> {
        Ordered(OrdSet::new())
    }
}

impl<O: RowOrder> PartialEq for Ordered<O>
where
    O::Row: PartialEq,
{
    /// Compares whole rows, not only keys.
    fn eq(&self, other: &Ordered<O>) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<O: RowOrder> fmt::Debug for Ordered<O>
where
    O::Row: fmt::Debug,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
