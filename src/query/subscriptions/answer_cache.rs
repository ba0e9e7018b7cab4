//! The server's cache of the latest result of every subscribed view.

use super::MAX_CONFIRMED_BYTES;
use super::confirmed::ConfirmedList;
use super::delta::Delta;
use super::shared_list::{AuthorizedView, ListAccess, SharedList};
use super::wire::{HiddenRows, ViewStamp};
use crate::access::{AnswerByNode, answer_for, answer_from};
use crate::{
    Answer, HealthFilter, ListPlan, ListSubject, Query, RowFilter, Rows, Selection, ServiceList,
};
use bytes::Bytes;
use muster_model::Index;
use muster_state::{IndexMarks, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The latest result of every subscribed list, so that a change is evaluated once for all subscribers and tokens.
#[derive(Debug, Default)]
pub struct AnswerCache {
    entries: BTreeMap<Arc<SharedList>, CacheEntry>,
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
    /// The size of the replaced versions that subscribers still have. They may keep deleted rows in memory.
    outdated_bytes: Arc<AtomicUsize>,
    /// Highest serial number issued.
    serial: u64,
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
        query: &Query,
        kept: &mut ViewMemory,
        state: &State,
        access: &ListAccess,
    ) -> Option<Answer> {
        query
            .check_cost(state, &access.0, self.budget.max_bytes)
            .ok()?;
        let answer = self.evaluate(query, kept, state, access)?;

        // It is encoded as a delta, and copied into a reply.
        let max_bytes = self.budget.max_bytes / 2;
        match &*answer.rows {
            Rows::Instances(instances) if instances.encoded_bytes(max_bytes) > max_bytes => None,
            _ => Some(answer),
        }
    }

    /// Evaluates a list and updates `kept`, which must come from a call with the same permissions.
    fn evaluate(
        &mut self,
        query: &Query,
        kept: &mut ViewMemory,
        state: &State,
        access: &ListAccess,
    ) -> Option<Answer> {
        let before = std::mem::take(kept);
        let rights = &access.0;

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
            return answer_for(query, state, rights, access)
                .ok()
                .inspect(|answer| self.rows_visited += answer.rows.count() as u64);
        };
        debug_assert_eq!(
            Some(&answer),
            answer_for(query, state, rights, access).ok().as_ref(),
            "a cached result equals a fresh one"
        );
        self.rows_visited += visited as u64;
        Some(answer)
    }

    fn version(
        &mut self,
        list: Arc<SharedList>,
        answer: Answer,
        step: Option<(u64, KeptEncoding)>,
        size: ListSize,
    ) -> Arc<AnswerVersion> {
        self.serial += 1;
        Arc::new(AnswerVersion {
            serial: self.serial,
            list,
            answer,
            step,
            size,
            whole: OnceLock::new(),
            budget: self.budget.clone(),
            outdated: OnceLock::new(),
        })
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
    /// The current indexes. They may rise while the rows stay the same.
    marks: IndexMarks,
    hidden: HiddenRows,
    /// The index up to which all that is known to be current.
    checked: Index,
    /// The version of the inputs at the last evaluation.
    inputs: Option<[Index; 3]>,
    access: ListAccess,
    memory: ViewMemory,
    /// For the same list with `?passing`, which is evaluated only if rows are hidden.
    passing_memory: ViewMemory,
}

/// One version of a list's rows.
#[derive(Debug)]
pub(super) struct AnswerVersion {
    /// Unique and increasing.
    pub(super) serial: u64,
    pub(super) list: Arc<SharedList>,
    /// With the indexes of its first evaluation, which its encodings have too.
    pub(super) answer: Answer,
    /// The previous version's serial number, and the encoded delta from it.
    pub(super) step: Option<(u64, KeptEncoding)>,
    pub(super) size: ListSize,
    whole: OnceLock<KeptEncoding>,
    budget: EncodingBudget,
    /// Set once it is replaced: the total that its size counts towards.
    outdated: OnceLock<Arc<AtomicUsize>>,
}

impl Drop for AnswerVersion {
    fn drop(&mut self) {
        if let Some(total) = self.outdated.get() {
            total.fetch_sub(self.size.bytes(), Ordering::Relaxed);
        }
    }
}

/// The size of a list. Measuring visits every row, so it is done again only after many changes.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListSize {
    measured: usize,
    /// The deltas since then.
    added: usize,
}

impl ListSize {
    fn of(answer: &Answer) -> ListSize {
        ListSize {
            measured: answer.rows.bytes_up_to(MAX_CONFIRMED_BYTES),
            added: 0,
        }
    }

    fn after(self, delta_bytes: usize, answer: &Answer) -> ListSize {
        let added = self.added + delta_bytes;
        // A small delta can remove most of a list that was too large.
        if added > self.measured / 8 || self.measured + added > MAX_CONFIRMED_BYTES {
            return ListSize::of(answer);
        }
        ListSize { added, ..self }
    }

    pub(super) fn bytes(self) -> usize {
        self.measured + self.added
    }
}

/// The current result of a view.
pub(super) struct ViewResult {
    pub(super) version: Arc<AnswerVersion>,
    pub(super) stamp: ViewStamp,
    /// The index for which it is valid.
    pub(super) index: Index,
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

impl CacheEntry {
    fn new(
        reader: &mut ViewReader,
        view: &AuthorizedView,
        index: Index,
        state: &State,
    ) -> Option<CacheEntry> {
        let access = view.list_access();
        let mut memory = ViewMemory::default();
        let answer = reader.read(&view.list.query, &mut memory, state, &access)?;

        let (marks, is_filtered) = (answer.marks, answer.filtered);
        let size = ListSize::of(&answer);
        let mut entry = CacheEntry {
            version: reader.version(Arc::new(view.list.clone()), answer, None, size),
            marks,
            hidden: HiddenRows::None,
            checked: index,
            inputs: view.list.inputs(state).map(|inputs| inputs.version),
            access,
            memory,
            passing_memory: ViewMemory::default(),
        };
        entry.hidden = entry.find_hidden(reader, is_filtered, state)?;
        Some(entry)
    }

    /// Evaluates the list again. `None` if it has become too large.
    fn evaluate(&mut self, reader: &mut ViewReader, state: &State) -> Option<()> {
        let old = self.version.clone();
        let answer = reader.read(&old.list.query, &mut self.memory, state, &self.access)?;
        self.hidden = self.find_hidden(reader, answer.filtered, state)?;

        let delta = Delta::between(&old.answer, &answer);
        if delta
            .as_ref()
            .is_some_and(|delta| delta.keeps_rows(&old.answer))
        {
            self.keep_rows(answer.marks, state);
            return Some(());
        }

        let encoded = delta
            .filter(|_| !is_grant(&answer))
            .map(|delta| delta.encode());
        let size = old
            .size
            .after(encoded.as_ref().map_or(0, Bytes::len), &answer);
        let step = encoded.and_then(|bytes| reader.budget.keep(bytes));

        reader
            .outdated_bytes
            .fetch_add(old.size.bytes(), Ordering::Relaxed);
        old.outdated.get_or_init(|| reader.outdated_bytes.clone());

        self.marks = answer.marks;
        self.version = reader.version(
            old.list.clone(),
            answer,
            step.map(|kept| (old.serial, kept)),
            size,
        );
        Some(())
    }

    /// Takes the indexes of a result with the same rows.
    fn keep_rows(&mut self, marks: IndexMarks, state: &State) {
        // Reaping a tombstone raises the index of every prefix, which must not end their blocking queries.
        let is_prefix = matches!(
            self.version.list.query,
            Query::KvList { .. } | Query::KvKeys { .. }
        );
        let is_reaping = is_prefix && marks.changed == state.kv().reaped();

        self.marks.index = marks.index;
        if !is_reaping {
            self.marks.changed = marks.changed;
        }
    }

    fn find_hidden(
        &mut self,
        reader: &mut ViewReader,
        is_filtered: bool,
        state: &State,
    ) -> Option<HiddenRows> {
        if !is_filtered {
            self.passing_memory = ViewMemory::default();
            return Some(HiddenRows::None);
        }
        let Query::HealthService { service, .. } = &self.version.list.query else {
            return Some(HiddenRows::Some);
        };

        let passing = Query::HealthService {
            service: service.clone(),
            choice: RowFilter {
                health: HealthFilter::Passing,
                ..RowFilter::default()
            },
        };
        let answer = reader.evaluate(&passing, &mut self.passing_memory, state, &self.access)?;
        Some(if answer.filtered {
            HiddenRows::Some
        } else {
            HiddenRows::OnlyFailing
        })
    }
}

impl AnswerCache {
    /// A cache for a server whose responses may take `max_bytes`. It refuses the views that would not fit.
    pub fn with_budget(max_bytes: usize) -> AnswerCache {
        let mut cache = AnswerCache::default();
        cache.reader.budget.max_bytes = max_bytes;
        cache
    }

    /// Number of subscribed lists.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The result of `view` in `state` (at `index`), or in a later state that another caller has passed. `None` if it
    /// is too large. `confirmed` is its list, if it is a confirmed view.
    pub(super) fn result(
        &mut self,
        view: &AuthorizedView,
        confirmed: Option<&ConfirmedList>,
        index: Index,
        state: &State,
    ) -> Option<ViewResult> {
        self.reader.rows_visited += 1;
        let is_too_long = || confirmed.is_some_and(|list| list.is_too_long(state));

        if !self.entries.contains_key(&view.list) {
            if is_too_long() {
                return None;
            }
            let entry = CacheEntry::new(&mut self.reader, view, index, state)?;
            self.entries.insert(entry.version.list.clone(), entry);
        }
        let entry = self
            .entries
            .get_mut(&view.list)
            .expect("it was just inserted");

        if entry.checked < index {
            let inputs = view.list.inputs(state);
            match inputs.filter(|inputs| entry.inputs == Some(inputs.version)) {
                Some(same) => entry.keep_rows(same.marks.unwrap_or(entry.marks), state),
                None if is_too_long() => return None,
                None => entry.evaluate(&mut self.reader, state)?,
            }
            entry.inputs = inputs.map(|inputs| inputs.version);
            entry.checked = index;
        }

        Some(ViewResult {
            version: entry.version.clone(),
            stamp: view.stamp(entry.marks, entry.hidden, state),
            index: entry.checked,
        })
    }

    /// Whether a view that is not updated must give up `version`, because replaced ones take too much memory.
    pub(super) fn must_evict(&self, version: &AnswerVersion) -> bool {
        let is_full =
            self.reader.outdated_bytes.load(Ordering::Relaxed) > self.reader.budget.max_bytes / 2;
        is_full && version.outdated.get().is_some()
    }

    /// Total work spent on keeping views current.
    pub fn rows_visited(&self) -> u64 {
        self.reader.rows_visited
    }

    /// Evicts `list` if it has no subscriber. Unlike [`AnswerCache::tidy`] it scans nothing.
    pub(super) fn release(&mut self, list: &SharedList) {
        let entry = self.entries.get(list);
        if entry.is_some_and(|entry| Arc::strong_count(&entry.version) == 1) {
            self.entries.remove(list);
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
