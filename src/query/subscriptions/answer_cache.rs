//! The server's cache of the latest result of every subscribed view.

use super::delta::Delta;
use crate::access::{AccessContext, AnswerByNode, answer_for, answer_from};
use crate::{Answer, ListPlan, ListSubject, Query, Rows, Selection, ServiceList};
use bytes::Bytes;
use muster_acl::Rights;
use muster_model::Index;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The latest result of every subscribed view, so that a change is evaluated once for all subscribers.
#[derive(Debug, Default)]
pub struct AnswerCache {
    entries: BTreeMap<Query, CacheEntry>,
    /// Highest serial number issued.
    serial: u64,
    reader: ViewReader,
}

/// The total size of the encodings that are kept for further subscribers. Rows share their fields and encodings do
/// not, so these could be far larger than the state.
#[derive(Debug, Clone)]
struct EncodingBudget {
    max_bytes: usize,
    used: Arc<AtomicUsize>,
}

/// An encoding that counts towards the budget until it is dropped.
#[derive(Debug)]
pub(super) struct KeptEncoding {
    pub(super) bytes: Bytes,
    used: Arc<AtomicUsize>,
}

impl Default for EncodingBudget {
    fn default() -> EncodingBudget {
        EncodingBudget {
            max_bytes: usize::MAX,
            used: Arc::default(),
        }
    }
}

impl EncodingBudget {
    fn keep(&self, bytes: Bytes) -> Option<KeptEncoding> {
        if self.used.load(Ordering::Relaxed) + bytes.len() > self.max_bytes / 2 {
            return None;
        }

        self.used.fetch_add(bytes.len(), Ordering::Relaxed);
        let used = self.used.clone();
        Some(KeptEncoding { bytes, used })
    }
}

impl Drop for KeptEncoding {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

/// Evaluates views. Those of a large service share one incrementally updated list.
#[derive(Debug, Default)]
struct ViewReader {
    lists: BTreeMap<ListSubject, Arc<ServiceList>>,
    /// Work counter: views evaluated plus rows read.
    rows_visited: u64,
    budget: EncodingBudget,
}

/// State kept for the incremental evaluation of a view.
#[derive(Debug, Default)]
struct ViewMemory {
    /// Its selection from the list of a large service.
    selection: Option<(ListSubject, Selection)>,
    by_node: Option<Box<AnswerByNode>>,
}

impl ViewReader {
    /// Like [`evaluate`](Self::evaluate), but `None` also if the result is too large to be sent.
    fn read(
        &mut self,
        view: &Query,
        kept: &mut ViewMemory,
        state: &State,
        rights: &Rights,
        access: &dyn AccessContext,
    ) -> Option<Answer> {
        view.check_cost(state, rights, self.budget.max_bytes).ok()?;
        let answer = self.evaluate(view, kept, state, rights, access)?;

        // It is encoded as a delta, and copied into a reply.
        let max_bytes = self.budget.max_bytes / 2;
        match &*answer.rows {
            Rows::Instances(instances) if instances.encoded_bytes(max_bytes) > max_bytes => None,
            _ => Some(answer),
        }
    }

    /// Evaluates a view and updates `kept`, which must come from a call with the same permissions.
    fn evaluate(
        &mut self,
        view: &Query,
        kept: &mut ViewMemory,
        state: &State,
        rights: &Rights,
        access: &dyn AccessContext,
    ) -> Option<Answer> {
        let before = std::mem::take(kept);
        let query = if let Query::ViewOf { view, .. } = view {
            view.query()
        } else {
            view.clone()
        };
        let (answer, visited) = if let Some((subject, choice)) = query.large_list_for(state, rights)
        {
            let (list, before) = (
                self.list(&subject, state),
                before
                    .selection
                    .map(|(_, selection)| selection)
                    .unwrap_or_default(),
            );
            let (answer, selection) = answer_from(&list, choice, rights, &before);
            kept.selection = Some((subject, selection));
            (answer, before.rows_to_judge(&list.instances))
        } else if let Some(scan) = query.node_scan(state, !rights.reads_catalog()) {
            kept.by_node
                .insert(before.by_node.unwrap_or_default())
                .update(scan, state, rights)
        } else {
            return answer_for(view, state, rights, access)
                .ok()
                .inspect(|answer| self.rows_visited += answer.rows.count() as u64);
        };
        debug_assert_eq!(
            Some(&answer),
            answer_for(view, state, rights, access).ok().as_ref(),
            "a cached result equals a fresh one"
        );
        self.rows_visited += visited as u64;
        Some(answer)
    }

    fn list(&mut self, subject: &ListSubject, state: &State) -> Arc<ServiceList> {
        let known = self.lists.get(subject).cloned();
        if let Some(known) = known.as_ref().filter(|known| known.is_of(state)) {
            return known.clone();
        }
        let (list, copied) = ListPlan::new(subject.clone(), known.clone(), state).carry_out(state);
        self.rows_visited += copied as u64;
        let list = Arc::new(list);
        if known.is_none_or(|known| list.is_newer_than(&known)) {
            self.lists.insert(subject.clone(), list.clone());
        }
        list
    }
}

#[derive(Debug)]
struct CacheEntry {
    version: Arc<AnswerVersion>,
    /// The index up to which the version is known to be current.
    checked: Index,
    /// The permissions that it was filtered by.
    rights: Rights,
    memory: ViewMemory,
}

/// One version of a view's result.
#[derive(Debug)]
pub(super) struct AnswerVersion {
    /// Unique and increasing.
    pub(super) serial: u64,
    pub(super) answer: Answer,
    /// The previous version's serial number, and the encoded delta from it.
    pub(super) step: Option<(u64, KeptEncoding)>,
    whole: OnceLock<KeptEncoding>,
    budget: EncodingBudget,
}

impl AnswerVersion {
    /// The encoded full snapshot; `None` if views do not support this kind of rows.
    pub(super) fn whole(&self) -> Option<Bytes> {
        if let Some(kept) = self.whole.get() {
            return Some(kept.bytes.clone());
        }

        let bytes = Delta::whole(&self.answer)?.encode();
        if !is_grant(&self.answer)
            && let Some(kept) = self.budget.keep(bytes.clone())
        {
            self.whole.get_or_init(|| kept);
        }
        Some(bytes)
    }
}

/// The encoding of a grant is not kept: it would hold a copy of the policies for each token.
fn is_grant(answer: &Answer) -> bool {
    matches!(*answer.rows, Rows::Grant(_))
}

impl AnswerCache {
    /// A cache for a server whose responses may take `max_bytes`. It refuses the views that would not fit.
    pub fn with_budget(max_bytes: usize) -> AnswerCache {
        let mut cache = AnswerCache::default();
        cache.reader.budget.max_bytes = max_bytes;
        cache
    }

    /// Number of subscribed views.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// A view's result in `state` (at `index`), or in a later state that another caller has passed, and the index for
    /// which it is valid. `None` if the view's token is denied, or its result too large.
    pub(super) fn version(
        &mut self,
        view: &Query,
        index: Index,
        state: &State,
        access: &dyn AccessContext,
    ) -> Option<(Arc<AnswerVersion>, Index)> {
        self.reader.rows_visited += 1;
        let rights = access.rights_of(state, view.viewer()).ok()?;
        let Some(entry) = self.entries.get_mut(view) else {
            self.serial += 1;
            let mut memory = ViewMemory::default();
            let answer = self
                .reader
                .read(view, &mut memory, state, &rights, access)?;
            let version = Arc::new(AnswerVersion {
                serial: self.serial,
                answer,
                step: None,
                whole: OnceLock::new(),
                budget: self.reader.budget.clone(),
            });
            self.entries.insert(
                view.clone(),
                CacheEntry {
                    version: version.clone(),
                    checked: index,
                    rights,
                    memory,
                },
            );
            return Some((version, index));
        };
        // A reload can change permissions without a state change.
        let same_rights = entry.rights.is_same_as(&rights);
        // Another subscription has already evaluated a later state. A newer result is just as good.
        if entry.checked > index || entry.checked == index && same_rights {
            return Some((entry.version.clone(), entry.checked));
        }
        (entry.checked, entry.rights) = (index, rights.clone());
        if !same_rights {
            entry.memory = ViewMemory::default();
        }
        // Unchanged data keeps its change index, since history does not diverge while a server runs.
        let old = &entry.version;
        let answer = match view
            .marks(state)
            .filter(|_| same_rights)
            .map(|marks| marks.at_least(rights.changed_at()))
        {
            Some(marks) if marks == old.answer.marks => return Some((old.clone(), index)),
            // Only other rows of the table changed: report the higher index without rereading the rows.
            Some(marks) if marks.changed == old.answer.marks.changed => Answer {
                marks,
                ..old.answer.clone()
            },
            Some(_) | None => self
                .reader
                .read(view, &mut entry.memory, state, &rights, access)?,
        };
        let delta = Delta::between(&old.answer, &answer);
        if answer.filtered != old.answer.filtered
            || delta
                .as_ref()
                .is_none_or(|delta| !delta.is_idle(&old.answer))
        {
            self.serial += 1;
            let step = delta
                .filter(|_| !is_grant(&answer))
                .and_then(|delta| self.reader.budget.keep(delta.encode()))
                .map(|kept| (old.serial, kept));
            entry.version = Arc::new(AnswerVersion {
                serial: self.serial,
                answer,
                step,
                whole: OnceLock::new(),
                budget: self.reader.budget.clone(),
            });
        }
        Some((entry.version.clone(), index))
    }

    /// Total work spent on keeping views current.
    pub fn rows_visited(&self) -> u64 {
        self.reader.rows_visited
    }

    /// Evicts `view` if it has no subscriber. Unlike [`AnswerCache::tidy`] it scans nothing.
    pub(super) fn release(&mut self, view: &Query) {
        let entry = self.entries.get(view);
        if entry.is_some_and(|entry| Arc::strong_count(&entry.version) == 1) {
            self.entries.remove(view);
        }
        if self.entries.is_empty() {
            self.reader.lists.clear();
        }
    }

    /// Evicts views without subscribers.
    pub fn tidy(&mut self) {
        self.entries
            .retain(|_, entry| Arc::strong_count(&entry.version) > 1);
        let used: BTreeSet<_> = self
            .entries
            .values()
            .filter_map(|entry| entry.memory.selection.as_ref())
            .map(|(subject, _)| subject)
            .collect();
        self.reader
            .lists
            .retain(|subject, _| used.contains(subject));
    }
}
