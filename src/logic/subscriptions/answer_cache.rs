//! The newest answer of every view that anybody subscribes to.

use super::delta::Delta;
use crate::acl::Rights;
use crate::logic::access::{AccessContext, AnswerByNode, answer_for, answer_from};
use crate::logic::query::{Answer, ListPlan, ListSubject, Query, Selection, ServiceList};
use crate::model::Index;
use crate::state::State;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The newest answer of every view that anybody subscribes to: each change is looked at once, however many there are.
#[derive(Debug, Default)]
pub struct AnswerCache {
    entries: BTreeMap<Query, CacheEntry>,
    /// Highest serial number given out.
    serial: u64,
    reader: ViewReader,
}

/// Reads views from states. Those of a large service are made of one list, which follows the changes.
#[derive(Debug, Default)]
struct ViewReader {
    lists: BTreeMap<ListSubject, Arc<ServiceList>>,
    /// Views that were looked at, and rows that were read.
    rows_visited: u64,
}

/// What makes the next answer of a view cheap.
#[derive(Debug, Default)]
struct ViewMemory {
    /// What it took from the list of a large service.
    selection: Option<(ListSubject, Selection)>,
    by_node: Option<Box<AnswerByNode>>,
}

impl ViewReader {
    /// `kept` is from the last time, with the same rights, and is renewed.
    fn read(&mut self, view: &Query, kept: &mut ViewMemory, state: &State, rights: &Rights, access: &dyn AccessContext) -> Option<Answer> {
        let before = std::mem::take(kept);
        let query = if let Query::ViewOf { view, .. } = view { view.query() } else { view.clone() };
        let (answer, visited) = if let Some((subject, choice)) = query.large_list(state) {
            let (list, before) = (self.list(&subject, state), before.selection.map(|(_, selection)| selection).unwrap_or_default());
            let (answer, selection) = answer_from(&list, choice, rights, &before);
            kept.selection = Some((subject, selection));
            (answer, before.rows_to_judge(&list.instances))
        } else if let Some(scan) = query.node_scan(state, !rights.reads_catalog()) {
            kept.by_node.insert(before.by_node.unwrap_or_default()).update(scan, state, rights)
        } else {
            return answer_for(view, state, rights, access).ok().inspect(|answer| self.rows_visited += answer.rows.count() as u64);
        };
        debug_assert_eq!(Some(&answer), answer_for(view, state, rights, access).ok().as_ref(), "a cached result equals a fresh one");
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
    /// The state up to which the version is known to be the newest.
    checked: Index,
    /// The rights that it was filtered by.
    rights: Rights,
    memory: ViewMemory,
}

/// One answer of a view.
#[derive(Debug)]
pub(super) struct AnswerVersion {
    /// Grows with every version; no two have the same.
    pub(super) serial: u64,
    pub(super) answer: Answer,
    /// The serial number of the version before, and what makes that one into this one.
    pub(super) step: Option<(u64, Bytes)>,
    whole: OnceLock<Option<Bytes>>,
}

impl AnswerVersion {
    /// All of it, for who has nothing; `None` if its rows are of a kind that no view has.
    pub(super) fn whole(&self) -> Option<Bytes> {
        self.whole.get_or_init(|| Some(Delta::whole(&self.answer)?.encode())).clone()
    }
}

impl AnswerCache {
    /// Views that somebody subscribes to.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The answer of a view in `state`, which has applied `index`, or in a later state that somebody else has shown
    /// meanwhile; and the index of the state it is known to be right for. `None` if the view's token is refused.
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
            let answer = self.reader.read(view, &mut memory, state, &rights, access)?;
            let version = Arc::new(AnswerVersion { serial: self.serial, answer, step: None, whole: OnceLock::new() });
            self.entries.insert(view.clone(), CacheEntry { version: version.clone(), checked: index, rights, memory });
            return Some((version, index));
        };
        // A reload changes rights without a change of the state.
        let same_rights = entry.rights.is_same_as(&rights);
        // Another subscription has looked at a later state already. A newer answer than asked for is as good.
        if entry.checked > index || entry.checked == index && same_rights {
            return Some((entry.version.clone(), entry.checked));
        }
        (entry.checked, entry.rights) = (index, rights.clone());
        if !same_rights {
            entry.memory = ViewMemory::default();
        }
        // What has not changed has the same index of its last change, as long as the history is the same; it is within
        // a server's life.
        let old = &entry.version;
        let answer = match view.marks(state).filter(|_| same_rights).map(|marks| marks.at_least(rights.changed_at())) {
            Some(marks) if marks == old.answer.marks => return Some((old.clone(), index)),
            // Other rows of the table changed: clients are told a higher index, but the rows need not be read again.
            Some(marks) if marks.changed == old.answer.marks.changed => Answer { marks, ..old.answer.clone() },
            Some(_) | None => self.reader.read(view, &mut entry.memory, state, &rights, access)?,
        };
        let delta = Delta::between(&old.answer, &answer);
        if answer.filtered != old.answer.filtered || delta.as_ref().is_none_or(|delta| !delta.is_idle(&old.answer)) {
            self.serial += 1;
            let step = delta.map(|delta| (old.serial, delta.encode()));
            entry.version = Arc::new(AnswerVersion { serial: self.serial, answer, step, whole: OnceLock::new() });
        }
        Some((entry.version.clone(), index))
    }

    /// The work of keeping views current so far.
    pub fn rows_visited(&self) -> u64 {
        self.reader.rows_visited
    }

    /// Takes down what nobody holds any more.
    pub fn tidy(&mut self) {
        self.entries.retain(|_, entry| Arc::strong_count(&entry.version) > 1);
        let used: BTreeSet<_> =
            self.entries.values().filter_map(|entry| entry.memory.selection.as_ref()).map(|(subject, _)| subject).collect();
        self.reader.lists.retain(|subject, _| used.contains(subject));
    }
}
