//! Edit scripts that turn one list of rows into another.

use super::MalformedUpdate;
use crate::{Instance, InstanceList, ListBuilder};
use muster_model::Key;
use muster_model::simulation::visited;
use muster_state::checks::Check;
use muster_state::kv::Entry;
use muster_state::nodes::Node;
use muster_state::services::Service;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

const KEEPS_TOO_MANY: MalformedUpdate = MalformedUpdate("it keeps more rows than there are");
const DROPS_TOO_MANY: MalformedUpdate = MalformedUpdate("it drops more rows than there are");
const CHANGES_NO_ROW: MalformedUpdate = MalformedUpdate("it changes a row that is not there");
const LEAVES_ROWS: MalformedUpdate = MalformedUpdate("it says nothing about some rows");

/// A row of a view.
pub trait ViewRow: Clone + PartialEq + Serialize + DeserializeOwned {
    /// An in-place update of a row.
    type Patch: Clone + PartialEq + std::fmt::Debug + Serialize + DeserializeOwned;

    /// Compares rows by key. Equal keys mean two versions of one row.
    fn order(&self, other: &Self) -> Ordering;

    /// Whether the rows are identical. Shared rows are compared by pointer.
    fn is_same(&self, other: &Self) -> bool;

    /// The patch to `later`; `None` if the row must be sent in full.
    fn patch(&self, later: &Self) -> Option<Self::Patch>;

    /// Applies a patch.
    ///
    /// # Errors
    /// If the patch was not computed for this row.
    fn patched(&self, patch: Self::Patch) -> Result<Self, MalformedUpdate>;
}

/// One step along the old list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: ViewRow", deserialize = "T: ViewRow"))]
pub enum Edit<T: ViewRow> {
    /// Keep this many rows.
    Keep(u32),
    /// Drop this many rows.
    Skip(u32),
    /// Insert a row.
    Put(T),
    /// Patch the next row.
    Patch(T::Patch),
}

/// Builds a script, merging adjacent runs.
pub(super) struct EditScript<T: ViewRow>(Vec<Edit<T>>);

impl<T: ViewRow> EditScript<T> {
    pub(super) fn new() -> EditScript<T> {
        EditScript(Vec::new())
    }

    pub(super) fn keep(&mut self, rows: usize) {
        if rows == 0 {
            return;
        }
        let rows = u32::try_from(rows).expect("a view has fewer rows");
        match self.0.last_mut() {
            Some(Edit::Keep(count)) => *count += rows,
            Some(Edit::Skip(_) | Edit::Put(_) | Edit::Patch(_)) | None => {
                self.0.push(Edit::Keep(rows))
            }
        }
    }

    pub(super) fn skip(&mut self, rows: usize) {
        if rows == 0 {
            return;
        }
        let rows = u32::try_from(rows).expect("a view has fewer rows");
        match self.0.last_mut() {
            Some(Edit::Skip(count)) => *count += rows,
            Some(Edit::Keep(_) | Edit::Put(_) | Edit::Patch(_)) | None => {
                self.0.push(Edit::Skip(rows))
            }
        }
    }

    pub(super) fn put(&mut self, row: &T) {
        self.0.push(Edit::Put(row.clone()));
    }

    fn change(&mut self, from: &T, to: &T) {
        match from.patch(to) {
            Some(patch) => self.0.push(Edit::Patch(patch)),
            None => {
                self.skip(1);
                self.put(to);
            }
        }
    }

    pub(super) fn finish(self) -> Vec<Edit<T>> {
        self.0
    }
}

/// The script from `old` to `new`. Always correct, and minimal if both are sorted.
pub(super) fn between<T: ViewRow>(old: &[T], new: &[T]) -> Vec<Edit<T>> {
    between_by(old, new, T::order)
}

/// Like [`between`], for lists that are sorted by `order`.
pub(super) fn between_by<T: ViewRow>(
    old: &[T],
    new: &[T],
    order: fn(&T, &T) -> Ordering,
) -> Vec<Edit<T>> {
    let mut script = EditScript::new();
    add_steps(&mut script, old, new, order);
    script.finish()
}

/// Like [`between`], skipping the rows that both lists share.
pub(super) fn between_lists(old: &InstanceList, new: &InstanceList) -> Vec<Edit<Instance>> {
    let mut script = EditScript::new();
    for stretch in old.stretches_to(new) {
        add_steps(&mut script, &stretch.old, &stretch.new, Instance::order);
        script.keep(stretch.shared);
    }
    script.finish()
}

fn add_steps<T: ViewRow>(
    script: &mut EditScript<T>,
    old: &[impl Borrow<T>],
    new: &[impl Borrow<T>],
    order: fn(&T, &T) -> Ordering,
) {
    visited(old.len().max(new.len()));

    // Merge the two sorted lists. Example, `c2` is a later `c`:
    // | next of `old` | next of `new` | step |
    // | a | a | keep |
    // | b | c2 | b comes before c, so it is gone: skip |
    // | c | c2 | two versions of one row: patch |
    // | | d | put |
    let mut at = 0;
    for row in new.iter().map(Borrow::borrow) {
        loop {
            let Some(held) = old.get(at).map(Borrow::<T>::borrow) else {
                script.put(row);
                break;
            };
            if held.is_same(row) {
                script.keep(1);
                at += 1;
                break;
            }
            match order(held, row) {
                Ordering::Equal => {
                    script.change(held, row);
                    at += 1;
                    break;
                }
                Ordering::Less => {
                    script.skip(1);
                    at += 1;
                }
                Ordering::Greater => {
                    script.put(row);
                    break;
                }
            }
        }
    }
    script.skip(old.len() - at);
}

/// Whether a script for `rows` rows changes nothing.
pub(super) fn is_idle<T: ViewRow>(edits: &[Edit<T>], rows: usize) -> bool {
    match edits {
        [] => rows == 0,
        [Edit::Keep(count)] => *count as usize == rows,
        _ => false,
    }
}

/// Applies a script.
///
/// # Errors
/// If it was not computed for `old`.
pub(super) fn apply<T: ViewRow>(old: &[T], edits: Vec<Edit<T>>) -> Result<Vec<T>, MalformedUpdate> {
    visited(edits.len());

    let mut rest = old;
    let mut new = Vec::with_capacity(old.len());
    for edit in edits {
        match edit {
            Edit::Keep(count) => {
                let (kept, left) = rest
                    .split_at_checked(count as usize)
                    .ok_or(KEEPS_TOO_MANY)?;
                new.extend_from_slice(kept);
                rest = left;
            }
            Edit::Skip(count) => rest = rest.get(count as usize..).ok_or(DROPS_TOO_MANY)?,
            Edit::Put(row) => new.push(row),
            Edit::Patch(patch) => {
                let (row, left) = rest.split_first().ok_or(CHANGES_NO_ROW)?;
                new.push(row.patched(patch)?);
                rest = left;
            }
        }
    }
    // A script covers every old row. One that does not was computed for other rows, so the subscription must restart.
    if rest.is_empty() {
        Ok(new)
    } else {
        Err(LEAVES_ROWS)
    }
}

/// Like [`apply`], for an instance list. The result shares unchanged rows with `old`.
///
/// # Errors
/// If the script was not computed for `old`.
pub(super) fn apply_to_list(
    old: &InstanceList,
    edits: Vec<Edit<Instance>>,
) -> Result<InstanceList, MalformedUpdate> {
    visited(edits.len());

    let mut list = ListBuilder::new(old);
    for edit in edits {
        match edit {
            Edit::Keep(count) => list.keep(count as usize).ok_or(KEEPS_TOO_MANY)?,
            Edit::Skip(count) => list.skip(count as usize).ok_or(DROPS_TOO_MANY)?,
            Edit::Put(row) => list.put(row),
            Edit::Patch(patch) => {
                let row = list.take().ok_or(CHANGES_NO_ROW)?;
                list.put(row.patched(patch)?);
            }
        }
    }
    list.finish().map(|(list, _)| list).ok_or(LEAVES_ROWS)
}

/// No patch: the row is sent whole.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NoPatch {}

/// What changed about an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InstancePatch {
    /// Its node, if it changed.
    pub node: Option<Arc<Node>>,
    /// The instance, if it changed.
    pub service: Option<Arc<Service>>,
    /// Its checks, if any changed.
    pub checks: Option<Vec<Edit<Arc<Check>>>>,
}

impl ViewRow for Instance {
    type Patch = InstancePatch;

    fn order(&self, other: &Instance) -> Ordering {
        let node = order_of_nodes(&self.node, &other.node);
        node.then_with(|| self.service.id().cmp(other.service.id()))
    }

    fn is_same(&self, other: &Instance) -> bool {
        same(&self.node, &other.node)
            && same(&self.service, &other.service)
            && same_checks(&self.checks, &other.checks)
    }

    fn patch(&self, later: &Instance) -> Option<InstancePatch> {
        let checks = (!same_checks(&self.checks, &later.checks))
            .then(|| between(&self.checks, &later.checks));
        let node = (!same(&self.node, &later.node)).then(|| later.node.clone());
        let service = (!same(&self.service, &later.service)).then(|| later.service.clone());
        Some(InstancePatch {
            node,
            service,
            checks,
        })
    }

    fn patched(&self, patch: InstancePatch) -> Result<Instance, MalformedUpdate> {
        let checks = match patch.checks {
            Some(edits) => apply(&self.checks, edits)?,
            None => self.checks.clone(),
        };
        let node = patch.node.unwrap_or_else(|| self.node.clone());
        Ok(Instance {
            node,
            service: patch.service.unwrap_or_else(|| self.service.clone()),
            checks,
        })
    }
}

/// The name of a service with the tags of its instances.
pub type ServiceName = (Arc<str>, Vec<Arc<str>>);

/// Declares rows that are sent whole when they change, with their order and their equality.
macro_rules! whole_rows {
    ($row:ty, $order:expr, $is_same:expr) => {
        impl ViewRow for $row {
            type Patch = NoPatch;

            fn order(&self, other: &$row) -> Ordering {
                let order: fn(&$row, &$row) -> Ordering = $order;
                order(self, other)
            }

            fn is_same(&self, other: &$row) -> bool {
                $is_same(self, other)
            }

            fn patch(&self, _later: &$row) -> Option<NoPatch> {
                None
            }

            fn patched(&self, patch: NoPatch) -> Result<$row, MalformedUpdate> {
                match patch {}
            }
        }
    };
}

whole_rows!(Arc<Check>, order_in_instance, same);
whole_rows!(Arc<Node>, order_of_nodes, same);
whole_rows!(Arc<Entry>, |one, other| one.key.cmp(&other.key), same);
whole_rows!(ServiceName, |one, other| one.0.cmp(&other.0), PartialEq::eq);
whole_rows!(Key, Ord::cmp, PartialEq::eq);

/// An instance lists the checks of its node first.
fn order_in_instance(one: &Arc<Check>, other: &Arc<Check>) -> Ordering {
    let of_service = |check: &Check| !check.service_id().is_empty();
    of_service(one)
        .cmp(&of_service(other))
        .then_with(|| one.id().cmp(other.id()))
}

fn order_of_nodes(one: &Arc<Node>, other: &Arc<Node>) -> Ordering {
    without_case(one.spec.name.as_str(), other.spec.name.as_str())
}

fn same<T: PartialEq>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

fn same_checks(one: &[Arc<Check>], other: &[Arc<Check>]) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
}

/// Node names are compared and sorted case-insensitively.
fn without_case(one: &str, other: &str) -> Ordering {
    // Fast path: usually the spelling is identical, so nothing needs to be lowercased.
    if one == other {
        return Ordering::Equal;
    }
    let lower = |text: &str| text.to_lowercase();
    lower(one).cmp(&lower(other))
}
