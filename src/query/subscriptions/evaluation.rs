//! Evaluates one list against one immutable state.

use super::confirmed::ConfirmedList;
use super::shared_list::{AuthorizedView, ListAccess, NotServed, SharedList};
use super::version::{AnswerVersion, VersionBudget};
use super::wire::{HiddenRows, ViewStamp};
use crate::access::{AnswerByKey, AnswerByNode, PrefixChanges, answer_for, answer_from};
use crate::{
    Answer, HealthFilter, ListPlan, ListSubject, Query, RowFilter, Rows, Selection, ServiceList,
};
use muster_model::{Index, codec};
use muster_state::{IndexMarks, State};
use std::sync::Arc;

/// What a list takes besides its rows and its query: its entry, its version and their places in tables.
const LIST_OVERHEAD_BYTES: usize = 1 << 10;

/// Orders the states of one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatePosition {
    /// How often the server has replaced its state. After that, equal indexes do not imply equal rows.
    pub replacements: u64,
    /// The last applied entry.
    pub index: Index,
}

/// A list's rows in one state.
#[derive(Debug, Clone)]
pub(super) struct ListResult {
    pub(super) version: Arc<AnswerVersion>,
    /// They may rise while the rows stay the same.
    marks: IndexMarks,
    hidden: HiddenRows,
    pub(super) at: StatePosition,
}

/// A view's result, for a token that was authorized against the same state.
#[derive(Debug)]
pub struct ViewResult {
    pub(super) version: Arc<AnswerVersion>,
    pub(super) stamp: ViewStamp,
    pub(super) at: StatePosition,
}

impl ListResult {
    /// `state` is the list's own, and has authorized `view`.
    pub(super) fn for_view(&self, view: &AuthorizedView, state: &State) -> ViewResult {
        ViewResult {
            version: self.version.clone(),
            stamp: view.stamp(self.marks, self.hidden, state),
            at: self.at,
        }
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
}

/// A list's latest result, and what makes the next one cheap.
#[derive(Debug)]
pub(super) struct CacheEntry {
    pub(super) result: ListResult,
    /// The version of the inputs at the last evaluation.
    inputs: Option<[Index; 3]>,
    pub(super) memory: WorkingMemory,
    /// The memory of the result. Its rows point into the state.
    pub(super) result_bytes: usize,
}

impl CacheEntry {
    /// Moves the result to `state` if its inputs have not changed. Returns whether it is now that state's.
    pub(super) fn advance(&mut self, at: StatePosition, state: &State) -> bool {
        let result = &mut self.result;
        if result.at < at
            && result.at.replacements == at.replacements
            && let Some(inputs) = result.version.list.inputs(state)
            && self.inputs == Some(inputs.version)
        {
            result.keep_rows(inputs.marks.unwrap_or(result.marks), state);
            result.at = at;
        }
        result.at == at
    }

    pub(super) fn bytes(&self) -> usize {
        self.result_bytes + self.memory.bytes
    }
}

/// State for incremental evaluation. Without it, a list is evaluated from scratch.
#[derive(Debug, Default)]
pub(super) struct WorkingMemory {
    all: ListMemory,
    /// For the same list with `?passing`, which is evaluated only if rows are hidden.
    passing: ListMemory,
    pub(super) bytes: usize,
}

impl WorkingMemory {
    /// The large service from whose list it selects.
    pub(super) fn subject(&self) -> Option<&ListSubject> {
        match &self.all {
            ListMemory::Selection(subject, _) => Some(subject),
            _ => None,
        }
    }
}

#[derive(Debug, Default)]
enum ListMemory {
    #[default]
    None,
    Selection(ListSubject, Selection),
    ByNode(Box<AnswerByNode>),
    ByKey(AnswerByKey),
}

impl ListMemory {
    fn bytes(&self) -> usize {
        match self {
            ListMemory::None => 0,
            ListMemory::Selection(_, selection) => selection.bytes(),
            ListMemory::ByNode(by_node) => by_node.bytes(),
            ListMemory::ByKey(by_key) => by_key.bytes(),
        }
    }
}

/// The work that lists of different tokens have in common.
#[derive(Debug, Default)]
pub(super) struct SharedInputs {
    pub(super) service: Option<Arc<ServiceList>>,
    pub(super) prefix: Option<Arc<PrefixChanges>>,
}

/// Why a list has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ListRefusal {
    /// It may still be a cached view.
    TooLargeToConfirm,
    TooLarge,
}

/// The exclusive right to evaluate a list. It must go back to the [`AnswerCache`](super::AnswerCache), as
/// [`Evaluated`] or abandoned.
#[derive(Debug)]
pub struct Evaluation {
    pub(super) serial: u64,
    pub(super) list: Arc<SharedList>,
    pub(super) at: StatePosition,
    pub(super) confirmed: Option<ConfirmedList>,
    pub(super) access: ListAccess,
    pub(super) entry: Option<CacheEntry>,
    pub(super) shared: SharedInputs,
    pub(super) budget: Arc<VersionBudget>,
    pub(super) rows_visited: usize,
}

/// A finished [`Evaluation`]. Dropping it frees what the cache has not taken, which may be much.
#[derive(Debug)]
pub struct Evaluated {
    pub(super) evaluation: Evaluation,
    pub(super) result: Result<ListResult, ListRefusal>,
    pub(super) evicted_memory: WorkingMemory,
}

/// What an [`Evaluation`] has found, for all views that have waited for it.
#[derive(Debug)]
pub struct ListOutcome {
    pub(super) list: Arc<SharedList>,
    pub(super) result: Result<ListResult, ListRefusal>,
}

impl ListOutcome {
    /// The result for `view`, which was authorized against the evaluation's own `state`. `None` if that has shown
    /// that the view needs another evaluation.
    pub fn for_view(
        &self,
        view: &AuthorizedView,
        state: &State,
    ) -> Option<Result<ViewResult, NotServed>> {
        match &self.result {
            _ if *self.list != view.list => None,
            Ok(result) => Some(Ok(result.for_view(view, state))),
            Err(ListRefusal::TooLargeToConfirm) if view.confirmed.is_none() => None,
            Err(_) => Some(Err(NotServed)),
        }
    }
}

impl Evaluation {
    /// Identifies it while it runs.
    pub fn id(&self) -> u64 {
        self.serial
    }

    /// Evaluates the list against `state`, for which it was begun.
    pub fn run(mut self, state: &State) -> Evaluated {
        let is_too_long = (self.confirmed.as_ref()).is_some_and(|list| list.is_too_long(state));
        let result = if is_too_long {
            Err(ListRefusal::TooLargeToConfirm)
        } else {
            self.update_entry(state).ok_or(ListRefusal::TooLarge)
        };

        Evaluated {
            evaluation: self,
            result,
            evicted_memory: WorkingMemory::default(),
        }
    }

    /// `None` if the result is too large to be sent.
    fn update_entry(&mut self, state: &State) -> Option<ListResult> {
        let (old, mut memory) = match self.entry.take() {
            Some(entry) if entry.result.at.replacements == self.at.replacements => {
                (Some(entry.result), entry.memory)
            }
            other => (other.map(|entry| entry.result), WorkingMemory::default()),
        };

        let Some((answer, hidden)) = self.read(&mut memory, state) else {
            old.inspect(|old| old.version.retire());
            return None;
        };
        memory.bytes = memory.all.bytes() + memory.passing.bytes();

        let result = self.result_after(old, answer, hidden, state);
        self.entry = Some(CacheEntry {
            result_bytes: bytes_of(&result.version),
            result: result.clone(),
            inputs: self.list.inputs(state).map(|inputs| inputs.version),
            memory,
        });
        Some(result)
    }

    fn result_after(
        &self,
        old: Option<ListResult>,
        answer: Answer,
        hidden: HiddenRows,
        state: &State,
    ) -> ListResult {
        let marks = answer.marks;
        let at = self.at;

        let version = match old {
            None => {
                AnswerVersion::first(self.serial, self.list.clone(), answer, self.budget.clone())
            }
            Some(mut old) => {
                let Some(next) = old.version.next(self.serial, answer) else {
                    old.keep_rows(marks, state);
                    return ListResult { hidden, at, ..old };
                };
                next
            }
        };

        ListResult {
            version: Arc::new(version),
            marks,
            hidden,
            at,
        }
    }

    fn read(&mut self, memory: &mut WorkingMemory, state: &State) -> Option<(Answer, HiddenRows)> {
        let list = self.list.clone();
        let budget = self.budget.max_bytes;
        list.query.check_cost(state, &self.access.0, budget).ok()?;
        let answer = self.evaluate(&list.query, &mut memory.all, state)?;

        // It is encoded as a delta, and copied into a reply.
        if let Rows::Instances(instances) = &*answer.rows
            && instances.encoded_bytes(budget / 2) > budget / 2
        {
            return None;
        }

        let hidden = match &list.query {
            _ if !answer.filtered => {
                memory.passing = ListMemory::None;
                HiddenRows::None
            }
            Query::HealthService { service, .. } => {
                let passing = self.evaluate(&passing(service), &mut memory.passing, state)?;
                match passing.filtered {
                    true => HiddenRows::Some,
                    false => HiddenRows::OnlyFailing,
                }
            }
            _ => HiddenRows::Some,
        };
        Some((answer, hidden))
    }

    /// `memory` must come from a call with the same query and permissions.
    fn evaluate(
        &mut self,
        query: &Query,
        memory: &mut ListMemory,
        state: &State,
    ) -> Option<Answer> {
        let before = std::mem::take(memory);
        let rights = self.access.0.clone();

        let (answer, visited) =
            if let Some((subject, choice)) = query.large_list_for(state, &rights) {
                let before = match before {
                    ListMemory::Selection(_, selection) => selection,
                    _ => Selection::default(),
                };
                let list = self.service_list(&subject, state);
                let (answer, selection) = answer_from(&list, choice, &rights, &before);
                *memory = ListMemory::Selection(subject, selection);
                (answer, before.rows_to_judge(&list.instances))
            } else if let Some(scan) = query.node_scan(state, !rights.reads_catalog()) {
                let mut by_node = match before {
                    ListMemory::ByNode(by_node) => by_node,
                    _ => Box::default(),
                };
                let updated = by_node.update(scan, state, &rights);
                *memory = ListMemory::ByNode(by_node);
                updated
            } else if let Some(scan) = query.prefix_scan(state) {
                let mut by_key = match before {
                    ListMemory::ByKey(by_key) => by_key,
                    _ => AnswerByKey::default(),
                };
                let updated = by_key.update(scan, &mut self.shared.prefix, state, &rights);
                *memory = ListMemory::ByKey(by_key);
                updated
            } else {
                let answer = answer_for(query, state, &rights, &self.access).ok()?;
                self.rows_visited += answer.rows.count();
                return Some(answer);
            };

        debug_assert_eq!(
            Ok(&answer),
            answer_for(query, state, &rights, &self.access).as_ref(),
            "a cached result equals a fresh one"
        );
        self.rows_visited += visited;
        Some(answer)
    }

    fn service_list(&mut self, subject: &ListSubject, state: &State) -> Arc<ServiceList> {
        let known = self.shared.service.take();
        let list = match known {
            Some(known) if known.is_of(state) => known,
            known => {
                let (list, copied) = ListPlan::new(subject.clone(), known, state).carry_out(state);
                self.rows_visited += copied;
                Arc::new(list)
            }
        };
        self.shared.service.insert(list).clone()
    }
}

fn passing(service: &str) -> Query {
    Query::HealthService {
        service: service.to_owned(),
        choice: RowFilter {
            health: HealthFilter::Passing,
            ..RowFilter::default()
        },
    }
}

fn bytes_of(version: &AnswerVersion) -> usize {
    let rows = &*version.answer.rows;
    let row_bytes = match rows {
        // Their exact size would take a visit of each row.
        Rows::Instances(_) => rows.min_bytes(),
        _ => rows.own_bytes(),
    };
    LIST_OVERHEAD_BYTES + codec::encoded_length(&version.list.query) as usize + row_bytes
}
