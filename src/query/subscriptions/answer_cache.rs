//! The server's table of the latest result of every subscribed list. It only looks results up: an [`Evaluation`]
//! computes them.

use super::evaluation::{
    CacheEntry, Evaluated, Evaluation, ListOutcome, ListRefusal, SharedInputs, StatePosition,
    ViewResult,
};
use super::shared_list::{AuthorizedView, SharedList};
use super::version::VersionBudget;
use crate::access::PrefixChanges;
use crate::{LONG_FROM, ListSubject, Query, ROW_BYTES, ServiceList};
use muster_model::Key;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The latest result of every subscribed list, so that a change is evaluated once for all subscribers and tokens.
#[derive(Debug)]
pub struct AnswerCache {
    entries: BTreeMap<Arc<SharedList>, CacheEntry>,
    /// The lists whose entry an evaluation has, with its ID.
    evaluating: BTreeMap<Arc<SharedList>, u64>,
    services: BTreeMap<ListSubject, Arc<ServiceList>>,
    prefixes: BTreeMap<Key, Arc<PrefixChanges>>,
    /// The [`StatePosition::replacements`] for which those two tables hold.
    replacements: u64,
    budget: Arc<VersionBudget>,
    /// The memory of all entries, and its limit.
    bytes: usize,
    max_bytes: usize,
    /// Work counter: views looked up plus rows read.
    rows_visited: u64,
    /// The last ID of an evaluation, which is also that of the version it makes.
    serial: u64,
}

/// The result of [`AnswerCache::begin`].
#[derive(Debug)]
pub enum ViewLookup {
    /// The result in the caller's state.
    Current(ViewResult),
    /// The caller must run this.
    Evaluate(Box<Evaluation>),
    /// The evaluation with this ID is running, perhaps against another state.
    Running(u64),
    /// The list is newer than the state that has authorized the caller.
    Newer,
}

/// Lists that have left the cache. They are freed when this is dropped.
#[derive(Debug, Default)]
pub struct EvictedLists {
    entries: Vec<CacheEntry>,
    services: Vec<Arc<ServiceList>>,
}

impl EvictedLists {
    /// Whether freeing them is too much for a task that serves requests.
    pub fn is_large(&self) -> bool {
        let bytes: usize = self.entries.iter().map(CacheEntry::bytes).sum();
        let instances: usize = self.services.iter().map(|it| it.instances.len()).sum();

        // Freeing a row takes a fraction of the time of evaluating it.
        bytes / ROW_BYTES + instances >= 8 * LONG_FROM
    }

    /// Adds those of `other`.
    pub fn append(&mut self, other: EvictedLists) {
        self.entries.extend(other.entries);
        self.services.extend(other.services);
    }
}

/// Without limits.
impl Default for AnswerCache {
    fn default() -> AnswerCache {
        AnswerCache::new(usize::MAX, usize::MAX)
    }
}

impl AnswerCache {
    /// A cache whose lists may take `max_bytes`, on a server whose responses may take `response_bytes`. It refuses
    /// the views that would not fit.
    pub fn new(max_bytes: usize, response_bytes: usize) -> AnswerCache {
        AnswerCache {
            entries: BTreeMap::new(),
            evaluating: BTreeMap::new(),
            services: BTreeMap::new(),
            prefixes: BTreeMap::new(),
            replacements: 0,
            budget: VersionBudget::new(response_bytes),
            bytes: 0,
            max_bytes,
            rows_visited: 0,
            serial: 0,
        }
    }

    /// Number of subscribed lists.
    pub fn len(&self) -> usize {
        self.entries.len() + self.evaluating.len()
    }

    /// Whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory of the lists, without those that are being evaluated.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Total work spent on keeping views current.
    pub fn rows_visited(&self) -> u64 {
        self.rows_visited
    }

    /// The result of `view` in `state`, which is `at` this position and has authorized it. `None` unless it is known
    /// without an evaluation.
    pub fn current(
        &mut self,
        view: &AuthorizedView,
        at: StatePosition,
        state: &State,
    ) -> Option<ViewResult> {
        let entry = self.entries.get_mut(&view.list)?;
        let is_current = entry.advance(at, state);

        self.rows_visited += u64::from(is_current);
        is_current.then(|| entry.result.for_view(view, state))
    }

    /// Like [`current`](Self::current), and otherwise begins an evaluation. A list has one at a time.
    pub fn begin(&mut self, view: &AuthorizedView, at: StatePosition, state: &State) -> ViewLookup {
        if let Some(result) = self.current(view, at, state) {
            return ViewLookup::Current(result);
        }
        if let Some(id) = self.evaluating.get(&view.list) {
            return ViewLookup::Running(*id);
        }
        if (self.entries.get(&view.list)).is_some_and(|entry| entry.result.at > at) {
            return ViewLookup::Newer;
        }

        let entry = self.take(&view.list);
        let list = match &entry {
            Some(entry) => entry.result.version.list.clone(),
            None => Arc::new(view.list.clone()),
        };
        self.serial += 1;
        self.evaluating.insert(list.clone(), self.serial);

        ViewLookup::Evaluate(Box::new(Evaluation {
            serial: self.serial,
            list,
            at,
            confirmed: view.confirmed.clone(),
            access: view.list_access(),
            entry,
            shared: SharedInputs::default(),
            budget: self.budget.clone(),
            rows_visited: 1,
        }))
    }

    /// Gives `evaluation` the work that others have done on the same service or prefix. Call it just before it runs.
    pub fn lend_shared_work(&mut self, evaluation: &mut Evaluation, state: &State) {
        if evaluation.at.replacements > self.replacements {
            self.replacements = evaluation.at.replacements;
            self.services.clear();
            self.prefixes.clear();
        }
        if evaluation.at.replacements < self.replacements {
            return;
        }

        let query = &evaluation.list.query;
        let subject = query.large_list(state).map(|(subject, _)| subject);
        evaluation.shared = SharedInputs {
            service: subject.and_then(|it| self.services.get(&it)).cloned(),
            prefix: prefix_of(query)
                .and_then(|it| self.prefixes.get(it))
                .cloned(),
        };
    }

    /// Keeps the result of an evaluation if it fits, and lets the next one of its list begin.
    ///
    /// Under pressure, lists first lose their working memory. Then confirmed views are refused, which only save work,
    /// and at last cached ones.
    pub fn finish(&mut self, evaluated: &mut Evaluated) -> ListOutcome {
        let evaluation = &mut evaluated.evaluation;
        let id = self.evaluating.remove(&evaluation.list);
        assert_eq!(id, Some(evaluation.serial), "a list has one evaluation");
        self.rows_visited += evaluation.rows_visited as u64;

        let mut result = evaluated.result.clone();
        if let Some(entry) = &mut evaluation.entry {
            if self.bytes + entry.bytes() > self.max_bytes / 2 {
                evaluated.evicted_memory = std::mem::take(&mut entry.memory);
            }

            let total = self.bytes + entry.bytes();
            let is_confirmed = evaluation.confirmed.is_some();
            if total > self.max_bytes {
                entry.result.version.retire();
                result = Err(ListRefusal::TooLarge);
            } else if is_confirmed && total > self.max_bytes / 4 * 3 {
                entry.result.version.retire();
                result = Err(ListRefusal::TooLargeToConfirm);
            } else {
                self.keep_shared_work(evaluation);
                self.put(evaluation.entry.take());
            }
        }

        let list = evaluation.list.clone();
        ListOutcome { list, result }
    }

    /// Ends the evaluation `id` without a result. If it has not run, `unused` returns its entry.
    pub fn abandon(&mut self, id: u64, unused: Option<Box<Evaluation>>) {
        match unused {
            Some(evaluation) => {
                self.evaluating.remove(&evaluation.list);
                self.put(evaluation.entry);
            }
            None => self.evaluating.retain(|_, running| *running != id),
        }
    }

    fn keep_shared_work(&mut self, evaluation: &Evaluation) {
        if evaluation.at.replacements != self.replacements {
            return;
        }

        if let Some(list) = &evaluation.shared.service {
            let known = self.services.get(&list.subject);
            if known.is_none_or(|known| list.is_newer_than(known)) {
                self.services.insert(list.subject.clone(), list.clone());
            }
        }
        if let Some(changes) = &evaluation.shared.prefix
            && let Some(prefix) = prefix_of(&evaluation.list.query)
            && (self.prefixes.get(prefix)).is_none_or(|known| changes.replaces(known))
        {
            self.prefixes.insert(prefix.clone(), changes.clone());
        }
    }

    fn put(&mut self, entry: Option<CacheEntry>) {
        if let Some(entry) = entry {
            self.bytes += entry.bytes();
            (self.entries).insert(entry.result.version.list.clone(), entry);
        }
    }

    fn take(&mut self, list: &SharedList) -> Option<CacheEntry> {
        let entry = self.entries.remove(list)?;
        self.bytes -= entry.bytes();
        Some(entry)
    }

    /// Evicts `list` if it has no subscriber. Unlike [`AnswerCache::tidy`] it scans nothing.
    pub(super) fn release(&mut self, list: &SharedList, evicted: &mut EvictedLists) {
        if self.entries.get(list).is_some_and(is_unused) {
            evicted.entries.extend(self.take(list));
        }
        if self.is_empty() {
            let services = std::mem::take(&mut self.services);
            evicted.services.extend(services.into_values());
            self.prefixes.clear();
        }
    }

    /// Evicts the lists without subscribers.
    pub fn tidy(&mut self) -> EvictedLists {
        let unused = self.entries.extract_if(.., |_, entry| is_unused(entry));
        let entries: Vec<CacheEntry> = unused.map(|(_, entry)| entry).collect();
        self.bytes -= entries.iter().map(CacheEntry::bytes).sum::<usize>();

        let memories = self.entries.values().map(|entry| &entry.memory);
        let used: BTreeSet<&ListSubject> = memories.filter_map(|it| it.subject()).collect();
        let unused = self.services.extract_if(.., |it, _| !used.contains(it));
        let services = unused.map(|(_, list)| list).collect();

        // They serve only the evaluations that follow one change.
        self.prefixes.clear();
        EvictedLists { entries, services }
    }
}

fn is_unused(entry: &CacheEntry) -> bool {
    Arc::strong_count(&entry.result.version) == 1
}

fn prefix_of(query: &Query) -> Option<&Key> {
    match query {
        Query::KvList { prefix } | Query::KvKeys { prefix, .. } => Some(prefix),
        _ => None,
    }
}
