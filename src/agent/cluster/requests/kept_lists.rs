//! Incremental answers for blocking queries: caches the instance lists of large services, and the rows that each filter
//! selected.
//!
//! Example: a client watches `?tag=primary` among 10,000 instances. While it waits, it holds the newest list and its
//! selection. A change an hour later is applied to those instead of a full scan. They are freed with their last holder.

use muster_acl::Rights;
use muster_query::access::AnswerByNode;
use muster_query::{ListSubject, Query, Selection, ServiceList};
use muster_runtime::{Runtime, sleep};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Limit for all selections. Beyond it a filter rescans its list after each change. Lists need no limit: a service has
/// at most two.
const MAX_BYTES: usize = 32 << 20;
/// The overhead charged per selection: its query, its table entry and its linger task.
const SLOT_BYTES: usize = 2 << 10;
/// The free space needed to start a per-node answer, whose size is not known in advance.
const ROOM_TO_BEGIN: usize = 1 << 20;
/// The minimum time a selection is kept after its last use. A watcher sends its next query within this time.
const LINGER: Duration = Duration::from_secs(1);

/// The newest list of a service. Locked while the next one is built.
pub(super) type ListSlot = HeldSlot<ListSubject, tokio::sync::Mutex<Option<Arc<ServiceList>>>>;

/// The rows that a filter is applied to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SelectionSource {
    /// This server's state, as seen with the permissions of this [identity](Rights::identity).
    State(usize),
    /// This client agent's view. A selection is right for any list, so the tokens have one.
    Copy,
}

/// Keeps one filter's selection and its list alive. Without it the next answer needs a full scan.
#[derive(Clone)]
pub(crate) struct ListHold(Arc<HeldSlot<(SelectionSource, Query), KeptSelection>>);

/// A filter's previous selection.
#[derive(Clone, Default)]
enum TakenRows {
    #[default]
    Nothing,
    /// A selection of this many bytes did not fit.
    TooLarge(usize),
    OfList(Arc<Selection>),
    ByNode(Box<AnswerByNode>),
}

struct KeptSelection {
    /// With its size in bytes.
    newest: Mutex<(TakenRows, usize)>,
    all_bytes: Arc<AtomicUsize>,
    /// How many more times the linger task will sleep; 0 if there is none.
    naps_left: AtomicU8,
    _list: Option<Arc<ListSlot>>,
    /// Held so that their identity is not reused.
    _rights: Rights,
}

#[derive(Default)]
pub(super) struct KeptLists {
    lists: HeldSlots<ListSubject, tokio::sync::Mutex<Option<Arc<ServiceList>>>>,
    selections: HeldSlots<(SelectionSource, Query), KeptSelection>,
    bytes: Arc<AtomicUsize>,
}

impl KeptLists {
    /// For a query that a server answers from a service's instance list.
    pub fn of_service(
        &self,
        subject: ListSubject,
        query: &Query,
        rights: &Rights,
    ) -> (Arc<ListSlot>, ListHold) {
        let list = self.lists.hold(subject, Default::default);
        (
            list.clone(),
            self.hold(
                SelectionSource::State(rights.identity()),
                query,
                rights,
                Some(list),
            ),
        )
    }

    /// For a query that a server answers node by node.
    pub fn of_catalog(&self, query: &Query, rights: &Rights) -> ListHold {
        self.hold(
            SelectionSource::State(rights.identity()),
            query,
            rights,
            None,
        )
    }

    /// For a query that a client agent answers from a view.
    pub fn of_copy(&self, query: &Query) -> ListHold {
        self.hold(SelectionSource::Copy, query, &Rights::UNRESTRICTED, None)
    }

    fn hold(
        &self,
        source: SelectionSource,
        query: &Query,
        rights: &Rights,
        list: Option<Arc<ListSlot>>,
    ) -> ListHold {
        let empty = || KeptSelection {
            newest: Mutex::default(),
            all_bytes: self.bytes.clone(),
            naps_left: AtomicU8::new(0),
            _list: list,
            _rights: rights.clone(),
        };
        ListHold(self.selections.hold((source, query.clone()), empty))
    }
}

impl ListHold {
    /// The previous selection from the list.
    pub(super) fn selection(&self) -> Arc<Selection> {
        if let TakenRows::OfList(selection) = self.0.value.taken() {
            selection
        } else {
            Arc::default()
        }
    }

    /// The previous per-node answer. `None` if there is no room to keep one, where a plain scan is faster.
    pub(super) fn by_node(&self) -> Option<AnswerByNode> {
        let needed = match self.0.value.taken() {
            TakenRows::ByNode(answer) => return Some(*answer),
            TakenRows::TooLarge(bytes) => bytes.max(ROOM_TO_BEGIN),
            TakenRows::Nothing | TakenRows::OfList(_) => ROOM_TO_BEGIN,
        };
        (self.0.value.all_bytes.load(Ordering::Relaxed) + needed <= MAX_BYTES)
            .then(AnswerByNode::default)
    }

    /// Keeps the selection for [`LINGER`] after the caller drops it.
    pub(super) fn linger<R: Runtime>(&self) {
        let is_kept = self.0.value.newest.lock().expect("no panic while held").1 > 0;
        if is_kept && self.0.value.naps_left.swap(2, Ordering::Relaxed) == 0 {
            let slot = self.0.clone();
            drop(R::spawn(async move {
                sleep::<R>(LINGER).await;
                while slot.value.naps_left.fetch_sub(1, Ordering::Relaxed) > 1 {
                    sleep::<R>(LINGER).await;
                }
            }));
        }
    }

    /// Stores `selection` for the next answer, if it fits.
    pub(super) fn keep_selection(&self, selection: Selection) {
        self.0.value.replace(
            SLOT_BYTES + selection.bytes(),
            TakenRows::OfList(Arc::new(selection)),
        );
    }

    /// Stores a per-node answer for the next one, if it fits.
    pub(super) fn keep_by_node(&self, answer: AnswerByNode) {
        self.0.value.replace(
            SLOT_BYTES + answer.bytes(),
            TakenRows::ByNode(Box::new(answer)),
        );
    }
}

impl KeptSelection {
    fn taken(&self) -> TakenRows {
        self.newest.lock().expect("no panic while held").0.clone()
    }

    fn replace(&self, bytes: usize, taken: TakenRows) {
        let mut newest = self.newest.lock().expect("no panic while held");
        self.all_bytes.fetch_sub(newest.1, Ordering::Relaxed);
        let with_these = |all| (all + bytes <= MAX_BYTES).then_some(all + bytes);
        let has_room = self
            .all_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, with_these)
            .is_ok();
        *newest = if has_room {
            (taken, bytes)
        } else {
            (TakenRows::TooLarge(bytes), 0)
        };
    }
}

impl Drop for KeptSelection {
    fn drop(&mut self) {
        self.replace(0, TakenRows::Nothing);
    }
}

type SlotTable<K, V> = Mutex<BTreeMap<K, Weak<HeldSlot<K, V>>>>;

/// A map whose entries live as long as somebody holds them.
struct HeldSlots<K: Ord, V>(Arc<SlotTable<K, V>>);

pub(super) struct HeldSlot<K: Ord, V> {
    pub value: V,
    key: K,
    table: Arc<SlotTable<K, V>>,
}

impl<K: Ord, V> Default for HeldSlots<K, V> {
    fn default() -> HeldSlots<K, V> {
        HeldSlots(Arc::default())
    }
}

impl<K: Ord + Clone, V> HeldSlots<K, V> {
    fn hold(&self, key: K, first: impl FnOnce() -> V) -> Arc<HeldSlot<K, V>> {
        let mut table = self.0.lock().expect("no panic while held");
        table.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let slot = Arc::new(HeldSlot {
                value: first(),
                key: key.clone(),
                table: self.0.clone(),
            });
            table.insert(key, Arc::downgrade(&slot));
            slot
        })
    }
}

impl<K: Ord, V> Drop for HeldSlot<K, V> {
    fn drop(&mut self) {
        let mut table = self.table.lock().expect("no panic while held");
        // Another thread may have inserted a new slot since the last holder was dropped.
        if table
            .get(&self.key)
            .is_some_and(|slot| slot.strong_count() == 0)
        {
            table.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, KeptLists, LINGER, MAX_BYTES, Ordering, Query, Selection, TakenRows};
    use muster_runtime::{sleep, timeout, tokio::Tokio};

    fn query(node: &str) -> Query {
        Query::WholeNode {
            node: node.to_owned(),
        }
    }

    #[tokio::test]
    async fn a_selection_outlasts_its_last_holder_for_a_while() {
        let kept = KeptLists::default();
        let hold = kept.of_copy(&query("a"));
        hold.keep_selection(Selection::default());
        (0..2).for_each(|_| hold.linger::<Tokio>());
        assert_eq!(Arc::strong_count(&hold.0), 2, "one task holds it");
        drop(hold);
        let gone = async {
            while kept.bytes.load(Ordering::Relaxed) > 0 {
                sleep::<Tokio>(LINGER / 10).await;
            }
        };
        assert!(timeout::<Tokio, _>(LINGER * 60, gone).await.is_ok());
    }

    #[test]
    fn selections_share_a_bound_and_go_with_their_last_holder() {
        let kept = KeptLists::default();
        let [one, same, other] = ["a", "a", "b"].map(|node| kept.of_copy(&query(node)));
        let used = || {
            (
                kept.selections.0.lock().unwrap().len(),
                kept.bytes.load(Ordering::Relaxed),
            )
        };
        one.0.value.replace(MAX_BYTES, TakenRows::Nothing);
        same.0.value.replace(MAX_BYTES - 5, TakenRows::Nothing);
        other.0.value.replace(5, TakenRows::Nothing);
        assert_eq!(used(), (2, MAX_BYTES));
        other.0.value.replace(6, TakenRows::Nothing);
        assert_eq!(used(), (2, MAX_BYTES - 5), "what finds no room is not kept");
        assert!(other.by_node().is_none(), "nor is it made");
        drop((one, other));
        assert_eq!(used(), (1, MAX_BYTES - 5));
        drop(same);
        assert_eq!(used(), (0, 0));
        let large = kept.of_copy(&query("c"));
        assert!(large.by_node().is_some());
        large.0.value.replace(MAX_BYTES + 1, TakenRows::Nothing);
        assert!(
            large.by_node().is_none(),
            "it would not fit this time either"
        );
    }
}
