//! What makes the next answer cheap for those who wait: the lists of large services, and what each filter took.
//!
//! Example: a client watches `?tag=primary` among 10,000 instances. While it waits, it holds the newest list of them
//! and its selection. A change an hour later is applied to these. When the last holder goes, they go.

use crate::acl::Rights;
use crate::logic::access::AnswerByNode;
use crate::logic::query::{ListSubject, Query, Selection, ServiceList};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// Bytes of all selections. A filter that finds no room scans its list after each change. The lists need no such bound:
/// a service has two at most.
const MOST_BYTES: usize = 32 << 20;

/// The newest list of a service. It is locked by whoever makes the next.
pub(super) type ListSlot = HeldSlot<ListSubject, tokio::sync::Mutex<Option<Arc<ServiceList>>>>;

/// Whose rows a filter is applied to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SelectionSource {
    /// This server's, for the rights with this [identity](Rights::identity).
    State(usize),
    /// This client agent's copy of a view.
    Copy(Query),
}

/// Keeps what one filter took, and the list that it is of. Without it the next answer takes a scan.
#[derive(Clone)]
pub(in crate::agent) struct ListHold(Arc<HeldSlot<(SelectionSource, Query), KeptSelection>>);

/// What a filter took last time.
#[derive(Clone, Default)]
enum TakenRows {
    #[default]
    Forgotten,
    OfList(Arc<Selection>),
    ByNode(Box<AnswerByNode>),
}

struct KeptSelection {
    /// With its bytes.
    newest: Mutex<(TakenRows, usize)>,
    all_bytes: Arc<AtomicUsize>,
    _list: Option<Arc<ListSlot>>,
    /// So that no others get their identity.
    _rights: Rights,
}

#[derive(Default)]
pub(super) struct KeptLists {
    lists: HeldSlots<ListSubject, tokio::sync::Mutex<Option<Arc<ServiceList>>>>,
    selections: HeldSlots<(SelectionSource, Query), KeptSelection>,
    bytes: Arc<AtomicUsize>,
}

impl KeptLists {
    /// For a query that a server answers from the list of a service.
    pub fn of_service(&self, subject: ListSubject, query: &Query, rights: &Rights) -> (Arc<ListSlot>, ListHold) {
        let list = self.lists.hold(subject, Default::default);
        (list.clone(), self.hold(SelectionSource::State(rights.identity()), query, rights, Some(list)))
    }

    /// For one that it answers node by node.
    pub fn of_catalog(&self, query: &Query, rights: &Rights) -> ListHold {
        self.hold(SelectionSource::State(rights.identity()), query, rights, None)
    }

    /// For one that a client agent answers from its copy of `view`.
    pub fn of_copy(&self, view: &Query, query: &Query) -> ListHold {
        self.hold(SelectionSource::Copy(view.clone()), query, &Rights::UNRESTRICTED, None)
    }

    fn hold(&self, source: SelectionSource, query: &Query, rights: &Rights, list: Option<Arc<ListSlot>>) -> ListHold {
        let empty = || KeptSelection { newest: Mutex::default(), all_bytes: self.bytes.clone(), _list: list, _rights: rights.clone() };
        ListHold(self.selections.hold((source, query.clone()), empty))
    }
}

impl ListHold {
    /// What was taken from a list last time.
    pub(super) fn selection(&self) -> Arc<Selection> {
        if let TakenRows::OfList(selection) = self.0.value.taken() { selection } else { Arc::default() }
    }

    /// What each node gave last time.
    pub(super) fn by_node(&self) -> AnswerByNode {
        if let TakenRows::ByNode(answer) = self.0.value.taken() { *answer } else { AnswerByNode::default() }
    }

    /// Keeps it for the next time if there is room, else nothing.
    pub(super) fn keep_selection(&self, selection: Selection) {
        self.0.value.replace(selection.bytes(), TakenRows::OfList(Arc::new(selection)));
    }

    /// The same for an answer by node.
    pub(super) fn keep_by_node(&self, answer: AnswerByNode) {
        self.0.value.replace(answer.bytes(), TakenRows::ByNode(Box::new(answer)));
    }
}

impl KeptSelection {
    fn taken(&self) -> TakenRows {
        self.newest.lock().expect("no panic while held").0.clone()
    }

    fn replace(&self, bytes: usize, taken: TakenRows) {
        let mut newest = self.newest.lock().expect("no panic while held");
        self.all_bytes.fetch_sub(newest.1, Ordering::Relaxed);
        let with_these = |all| (all + bytes <= MOST_BYTES).then_some(all + bytes);
        let has_room = self.all_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, with_these).is_ok();
        *newest = if has_room { (taken, bytes) } else { Default::default() };
    }
}

impl Drop for KeptSelection {
    fn drop(&mut self) {
        self.replace(0, TakenRows::Forgotten);
    }
}

type SlotTable<K, V> = Mutex<BTreeMap<K, Weak<HeldSlot<K, V>>>>;

/// Values by key, each for as long as somebody holds it.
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
            let slot = Arc::new(HeldSlot { value: first(), key: key.clone(), table: self.0.clone() });
            table.insert(key, Arc::downgrade(&slot));
            slot
        })
    }
}

impl<K: Ord, V> Drop for HeldSlot<K, V> {
    fn drop(&mut self) {
        let mut table = self.table.lock().expect("no panic while held");
        // Another thread may have put a new slot there since the last holder went.
        if table.get(&self.key).is_some_and(|slot| slot.strong_count() == 0) {
            table.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KeptLists, MOST_BYTES, Ordering, Query, TakenRows};

    fn query(node: &str) -> Query {
        Query::WholeNode { node: node.to_owned() }
    }

    #[test]
    fn selections_share_a_bound_and_go_with_their_last_holder() {
        let kept = KeptLists::default();
        let [one, same, other] = ["a", "a", "b"].map(|node| kept.of_copy(&query("view"), &query(node)));
        let used = || (kept.selections.0.lock().unwrap().len(), kept.bytes.load(Ordering::Relaxed));
        one.0.value.replace(MOST_BYTES, TakenRows::Forgotten);
        same.0.value.replace(MOST_BYTES - 5, TakenRows::Forgotten);
        other.0.value.replace(5, TakenRows::Forgotten);
        assert_eq!(used(), (2, MOST_BYTES));
        other.0.value.replace(6, TakenRows::Forgotten);
        assert_eq!(used(), (2, MOST_BYTES - 5), "what finds no room is not kept");
        drop((one, other));
        assert_eq!(used(), (1, MOST_BYTES - 5));
        drop(same);
        assert_eq!(used(), (0, 0));
    }
}
