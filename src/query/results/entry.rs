//! What a server keeps of one list: its rows, the version that views have of them, and its working memory.

use super::authorized::{AuthorizedList, ListPurpose};
use super::eviction::{EvictionCandidate, LastUse};
use super::list_key::{ListInputs, ListKey};
use crate::access::{AnswerByKey, AnswerByNode};
use crate::subscriptions::{AnswerVersion, HiddenRows, ViewStamp};
use crate::{Answer, ListSubject, Query, Selection};
use muster_model::Index;
use muster_model::memory::MemoryCharge;
use muster_model::simulation::if_planted;
use muster_state::{IndexMarks, State};
use std::sync::Arc;

/// What a list takes besides its rows and its query: its entry, and its places in tables.
const ENTRY_BYTES: usize = 1 << 10;
/// A list that may keep more alive is not kept for readers that may come later.
pub(super) const MAX_IDLE_LIST_BYTES: usize = 8 << 20;

/// Orders the states of one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatePosition {
    /// How often the server has replaced its state. After that, equal indexes do not imply equal rows.
    pub replacements: u64,
    /// The last applied entry.
    pub index: Index,
}

/// Tells the store that a waiting query will want its list again. Without it the next answer may need a full scan.
#[derive(Debug, Clone, Default)]
pub struct ListHold(Arc<()>);

impl ListHold {
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// A list for one reader, whose token was authorized against the same state.
#[derive(Debug)]
pub enum FoundList {
    /// For [`AuthorizedList::of_read`].
    Read(Answer, ListHold),
    /// For [`AuthorizedList::of_view`].
    View(ViewResult),
}

impl FoundList {
    /// Panics if it is a view's.
    pub fn into_read(self) -> (Answer, ListHold) {
        match self {
            FoundList::Read(answer, hold) => (answer, hold),
            FoundList::View(_) => unreachable!("a read gets an answer"),
        }
    }

    /// Panics if it is a read's.
    pub fn into_view(self) -> ViewResult {
        match self {
            FoundList::View(result) => result,
            FoundList::Read(..) => unreachable!("a view gets a version"),
        }
    }
}

/// A view's result in one state.
#[derive(Debug)]
pub struct ViewResult {
    pub(crate) version: Arc<AnswerVersion>,
    pub(crate) stamp: ViewStamp,
    pub(crate) at: StatePosition,
}

/// The state for which something was evaluated.
#[derive(Debug, Clone, Copy)]
pub(super) struct EvaluatedAt {
    pub(super) position: StatePosition,
    /// The version of the list's inputs there.
    inputs: Option<[Index; 3]>,
}

impl EvaluatedAt {
    pub(super) fn new(key: &ListKey, position: StatePosition, state: &State) -> EvaluatedAt {
        let inputs = key.inputs(state).map(|inputs| inputs.version);
        EvaluatedAt { position, inputs }
    }

    /// The list's inputs in `state`, if they give the same rows.
    fn same_inputs(&self, key: &ListKey, at: StatePosition, state: &State) -> Option<ListInputs> {
        let is_comparable = self.position.replacements == at.replacements;
        let inputs = key.inputs(state).filter(|_| is_comparable)?;
        (self.inputs == Some(inputs.version)).then_some(inputs)
    }
}

/// A list as an evaluation from scratch would give it.
#[derive(Debug)]
pub(super) struct ListRows {
    pub(super) answer: Answer,
    pub(super) at: EvaluatedAt,
    pub(super) heap_bytes: usize,
    /// What they keep alive if the state deletes them all. `None` until a read has wanted them.
    pub(super) pinned_bytes: Option<usize>,
}

impl ListRows {
    pub(super) fn is_prepared_for_reads(&self) -> bool {
        self.pinned_bytes.is_some()
    }

    /// Notes that a state has the same rows with these `marks`, which saves the next reader the comparison.
    pub(super) fn advance(&mut self, at: StatePosition, marks: IndexMarks) {
        if at > self.at.position {
            self.at.position = at;
            self.answer.marks = marks;
        }
    }

    /// The answer in `state`, which may be older or newer, if that has the same rows.
    pub(super) fn answer_in(
        &self,
        key: &ListKey,
        at: StatePosition,
        state: &State,
    ) -> Option<Answer> {
        let mut marks = self.answer.marks;
        if self.at.position != at {
            marks = self.at.same_inputs(key, at, state)?.marks.unwrap_or(marks);
        }

        Some(Answer {
            marks,
            ..self.answer.clone()
        })
    }
}

/// A list as its views get it.
#[derive(Debug, Clone)]
pub(super) struct PublishedRows {
    pub(super) version: Arc<AnswerVersion>,
    /// They may rise while the rows stay the same.
    pub(super) marks: IndexMarks,
    pub(super) hidden: HiddenRows,
    pub(super) at: EvaluatedAt,
}

impl PublishedRows {
    /// `state` is the list's own, and has authorized `view`.
    pub(super) fn for_view(&self, view: &AuthorizedList, state: &State) -> ViewResult {
        ViewResult {
            version: self.version.clone(),
            stamp: view.stamp(self.marks, self.hidden, state),
            at: self.at.position,
        }
    }

    /// Moves it to `state` if its inputs have not changed. Returns whether it is now that state's.
    pub(super) fn advance(&mut self, at: StatePosition, state: &State) -> bool {
        if self.at.position < at
            && let Some(inputs) = self.at.same_inputs(&self.version.key, at, state)
        {
            self.keep_rows(inputs.marks.unwrap_or(self.marks), state);
            self.at.position = at;
        }
        self.at.position == at
    }

    /// Takes the indexes of a result with the same rows.
    pub(super) fn keep_rows(&mut self, marks: IndexMarks, state: &State) {
        // Reaping a tombstone raises the index of every prefix, which must not end their blocking queries.
        let is_prefix = matches!(
            self.version.key.query,
            Query::KvList { .. } | Query::KvKeys { .. }
        );
        let is_reaping = is_prefix && marks.changed == state.kv().reaped();

        self.marks.index = marks.index;
        if !is_reaping {
            self.marks.changed = marks.changed;
        }
    }
}

/// One list of a server.
#[derive(Debug)]
pub(super) struct ListEntry {
    pub(super) key: Arc<ListKey>,
    /// `None` before its first evaluation.
    pub(super) rows: Option<ListRows>,
    /// Only an evaluation for a view brings it up to date, so reads do not pay for views.
    pub(super) published: Option<PublishedRows>,
    pub(super) memory: WorkingMemory,
    /// The size of the last working memory that found no room.
    pub(super) refused_bytes: usize,
    /// Of a view that has waited for a read's evaluation in vain. The next one publishes its rows.
    pub(super) owed_to: Option<ListPurpose>,
    pub(super) used: LastUse,
    pub(super) hold: ListHold,
    /// For all but a published version, which has its own.
    pub(super) charge: MemoryCharge,
}

impl ListEntry {
    /// The newest state that it reflects.
    pub(super) fn position(&self) -> StatePosition {
        let rows = self.rows.as_ref().map(|it| it.at.position);
        let published = self.published.as_ref().map(|it| it.at.position);
        rows.max(published).unwrap_or_default()
    }

    pub(super) fn has_views(&self) -> bool {
        let published = self.published.as_ref();
        published.is_some_and(|it| Arc::strong_count(&it.version) > 1)
    }

    /// The memory that the charge of its published version does not cover.
    pub(super) fn own_bytes(&self) -> usize {
        let published = self.published.as_ref();
        let is_published = |rows: &ListRows| {
            published
                .is_some_and(|it| it.version.answer.rows.address() == rows.answer.rows.address())
        };

        let rows = self.rows.as_ref().filter(|rows| !is_published(rows));
        let entry = match published {
            Some(_) => 0,
            None => entry_bytes(&self.key),
        };
        entry + rows.map_or(0, |rows| rows.heap_bytes) + self.memory.bytes
    }

    /// What its charge must be.
    pub(super) fn charged_bytes(&self) -> usize {
        if_planted!("uncharged-working-memory" => return self.own_bytes() - self.memory.bytes);
        self.own_bytes()
    }

    /// A list with views stays, and can lose only its working memory.
    pub(super) fn as_candidate(&self) -> EvictionCandidate {
        let has_views = self.has_views();
        let bytes = self.charge.bytes();

        let pinned_bytes = self.rows.as_ref().and_then(|rows| rows.pinned_bytes);
        let pinned_bytes = pinned_bytes.filter(|bytes| *bytes <= MAX_IDLE_LIST_BYTES);
        EvictionCandidate {
            used: self.used,
            is_held: has_views || self.hold.is_shared(),
            bytes: match has_views {
                true => self.memory.bytes.min(bytes),
                false => bytes,
            },
            idle_bytes: pinned_bytes.map(|pinned| pinned + bytes),
        }
    }
}

/// What a list takes besides its rows. Its query is also the key of the rows that other tokens may share.
pub(super) fn entry_bytes(key: &ListKey) -> usize {
    ENTRY_BYTES + 2 * key.query.heap_bytes()
}

/// State for incremental evaluation. Without it, a list is evaluated from scratch.
#[derive(Debug, Default)]
pub(super) struct WorkingMemory {
    pub(super) all: ListMemory,
    /// For the same list with `?passing`, which is evaluated only for a view with hidden rows.
    pub(super) passing: ListMemory,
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

    pub(super) fn measure(&mut self) {
        self.bytes = self.all.bytes() + self.passing.bytes();
    }
}

#[derive(Debug, Default)]
pub(super) enum ListMemory {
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
