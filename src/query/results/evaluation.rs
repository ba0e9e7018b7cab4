//! Evaluates one list against one immutable state.

use super::authorized::{AuthorizedList, ListAccess, ListPurpose};
use super::entry::{
    EvaluatedAt, FoundList, ListEntry, ListHold, ListMemory, ListRows, MAX_IDLE_LIST_BYTES,
    PublishedRows, StatePosition, WorkingMemory, entry_bytes,
};
use super::list_key::ListKey;
use crate::access::{AnswerByKey, PrefixChanges, answer_for, answer_from};
use crate::subscriptions::{AnswerVersion, HiddenRows};
use crate::{
    Answer, HealthFilter, ListPlan, ListSubject, Query, RowFilter, Rows, Selection, ServiceList,
    SharedRows, is_long,
};
use muster_acl::Denial;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::simulation::{reached, uncounted};
use muster_state::State;
use std::sync::Arc;

/// What an instance keeps alive that a filter has left out, and that the list of its service still has.
const USUAL_ROW_BYTES: usize = 512;

/// The work that different lists have in common.
#[derive(Debug, Default)]
pub(super) struct SharedInputs {
    pub(super) service: Option<Arc<ServiceList>>,
    pub(super) prefix: Option<Arc<PrefixChanges>>,
    /// The newest rows of the same query for other permissions. Many tokens see the same rows, and sharing the pointer
    /// also shares their forms.
    pub(super) rows: Option<SharedRows>,
}

/// Why a list has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListRefusal {
    /// The token may not read it.
    Denied(Denial),
    /// It cannot be a confirmed view, and may still be a cached one.
    TooLargeToConfirm,
    /// It cannot be a view.
    TooLarge,
}

/// The exclusive right to evaluate a list. It must go back to the [`Lists`](super::Lists), as [`Evaluated`] or
/// abandoned.
#[derive(Debug)]
pub struct Evaluation {
    pub(super) serial: u64,
    pub(super) at: StatePosition,
    pub(super) purpose: ListPurpose,
    /// Whether a read has begun it. Its purpose may still be a view.
    pub(super) is_read: bool,
    pub(super) access: ListAccess,
    pub(super) entry: ListEntry,
    pub(super) shared: SharedInputs,
    /// Whether it may begin working memory, whose first evaluation is slower than a plain scan.
    pub(super) begins_memory: bool,
    pub(super) ledger: MemoryLedger,
    pub(super) max_response_bytes: usize,
    pub(super) rows_visited: usize,
}

/// A finished [`Evaluation`].
#[derive(Debug)]
pub struct Evaluated {
    pub(super) evaluation: Evaluation,
    pub(super) outcome: ListOutcome,
}

/// What an [`Evaluation`] has found, for all readers that have waited for it.
#[derive(Debug)]
pub struct ListOutcome {
    key: Arc<ListKey>,
    hold: ListHold,
    /// `None` if a view was refused before its rows were evaluated.
    answer: Option<Result<Answer, Denial>>,
    /// `None` if it was for a read.
    published: Option<Result<PublishedRows, ListRefusal>>,
}

impl ListOutcome {
    /// The result for `reader`, which was authorized against the evaluation's own `state`. `None` if it needs another
    /// evaluation.
    pub fn for_reader(
        &self,
        reader: &AuthorizedList,
        state: &State,
    ) -> Option<Result<FoundList, ListRefusal>> {
        if *self.key != reader.key {
            return None;
        }
        if !reader.is_view() {
            let answer = self.answer.clone()?.map_err(ListRefusal::Denied);
            return Some(
                answer.map(|it| FoundList::Read(reader.own_answer(it), self.hold.clone())),
            );
        }

        match (self.published.as_ref()?, &reader.purpose) {
            (Ok(published), _) => Some(Ok(FoundList::View(published.for_view(reader, state)))),
            (Err(ListRefusal::TooLargeToConfirm), ListPurpose::CachedView) => None,
            (Err(refusal), _) => Some(Err(refusal.clone())),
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
        let mut outcome = ListOutcome {
            key: self.entry.key.clone(),
            hold: self.entry.hold.clone(),
            answer: None,
            published: None,
        };

        if let Err(refusal) = self.check_view_cost(state) {
            outcome.published = Some(Err(refusal));
        } else {
            let answer = outcome.answer.insert(self.refresh_rows(state));
            outcome.published = self.purpose.is_view().then(|| {
                let answer = answer.clone().map_err(ListRefusal::Denied)?;
                self.publish(answer, state)
            });
        }

        self.entry.memory.measure();
        Evaluated {
            evaluation: self,
            outcome,
        }
    }

    /// A read's caller has checked its cost, and explains a refusal.
    fn check_view_cost(&self, state: &State) -> Result<(), ListRefusal> {
        match &self.purpose {
            ListPurpose::Read(_) => Ok(()),
            ListPurpose::ConfirmedView(list) if list.is_too_long(state) => {
                Err(ListRefusal::TooLargeToConfirm)
            }
            ListPurpose::ConfirmedView(_) | ListPurpose::CachedView => {
                let query = &self.entry.key.query;
                let cost = query.check_cost(state, &self.access.rights, self.max_response_bytes);
                cost.map_err(|_| ListRefusal::TooLarge)
            }
        }
    }

    fn refresh_rows(&mut self, state: &State) -> Result<Answer, Denial> {
        let key = self.entry.key.clone();
        let old = self.entry.rows.take();
        let is_read = self.is_read || old.as_ref().is_some_and(ListRows::is_prepared_for_reads);

        if let Some(known) = old
            .as_ref()
            .and_then(|it| it.answer_in(&key, self.at, state))
        {
            let pinned_bytes = is_read.then(|| self.prepare_for_reads(&known.rows));
            self.entry.rows = old.map(|old| ListRows {
                pinned_bytes,
                ..old
            });
            return Ok(known);
        }

        let is_same_history = |it: &ListRows| it.at.position.replacements == self.at.replacements;
        if !old.as_ref().is_some_and(is_same_history) {
            self.entry.memory = WorkingMemory::default();
        }

        let mut memory = std::mem::take(&mut self.entry.memory.all);
        let mut answer = self.evaluate(&key.query, &mut memory, state)?;
        self.entry.memory.all = memory;

        // Many changes leave the rows as they were. Keeping the pointer keeps their forms.
        let mut known = old
            .map(|it| it.answer.rows)
            .into_iter()
            .chain(self.shared.rows.take());
        if let Some(same) = known.find(|it| has_same_rows(it, &answer.rows)) {
            answer.rows = same;
        }

        self.entry.rows = Some(ListRows {
            answer: answer.clone(),
            at: EvaluatedAt::new(&key, self.at, state),
            heap_bytes: key.query.result_bytes(&answer.rows),
            pinned_bytes: is_read.then(|| self.prepare_for_reads(&answer.rows)),
        });
        Ok(answer)
    }

    /// Does on this thread what each reader would otherwise do on its own. Returns the bytes that `rows` may pin.
    fn prepare_for_reads(&self, rows: &SharedRows) -> usize {
        if is_long(rows.count()) {
            rows.prepare_for_waiting();
        }

        let instances = (self.shared.service.as_ref()).map_or(0, |it| it.instances.len());
        let left_out = instances.saturating_sub(rows.count());
        rows.bytes_up_to(MAX_IDLE_LIST_BYTES) + left_out * USUAL_ROW_BYTES
    }

    fn publish(&mut self, answer: Answer, state: &State) -> Result<PublishedRows, ListRefusal> {
        let hidden = self.hidden_rows(&answer, state)?;
        let at = EvaluatedAt::new(&self.entry.key, self.at, state);
        let marks = answer.marks;

        let published = match self.entry.published.take() {
            Some(mut old) if old.version.answer.rows.address() == answer.rows.address() => {
                old.keep_rows(marks, state);
                PublishedRows { hidden, at, ..old }
            }
            old => {
                let version = self.next_version(old.as_ref().map(|it| &*it.version), answer);
                old.inspect(|it| it.version.retire(&self.ledger));
                PublishedRows {
                    version: Arc::new(version?),
                    marks,
                    hidden,
                    at,
                }
            }
        };
        Ok(self.entry.published.insert(published).clone())
    }

    fn next_version(
        &self,
        old: Option<&AnswerVersion>,
        answer: Answer,
    ) -> Result<AnswerVersion, ListRefusal> {
        // It is encoded as a delta, and copied into a reply.
        let max_bytes = self.max_response_bytes / 2;
        if let Rows::Instances(instances) = &*answer.rows
            && instances.encoded_bytes(max_bytes) > max_bytes
        {
            return Err(ListRefusal::TooLarge);
        }

        let rows = self.entry.rows.as_ref().expect("they were just evaluated");
        let bytes = entry_bytes(&self.entry.key) + rows.heap_bytes;
        let charge = self.charge_version(old.map(AnswerVersion::charge), bytes)?;
        Ok(AnswerVersion::new(
            self.serial,
            self.entry.key.clone(),
            answer,
            charge,
        ))
    }

    /// A list that views already have needs room only for its growth.
    fn charge_version(
        &self,
        old: Option<&MemoryCharge>,
        bytes: usize,
    ) -> Result<MemoryCharge, ListRefusal> {
        let was_cached = old.is_some_and(|it| it.owner() == MemoryOwner::Outages);
        let (owner, refusal) = match self.purpose {
            ListPurpose::ConfirmedView(_) if !was_cached => {
                (MemoryOwner::Views, ListRefusal::TooLargeToConfirm)
            }
            _ => (MemoryOwner::Outages, ListRefusal::TooLarge),
        };

        let charge = match old {
            Some(old) => self.ledger.try_replace(owner, old.bytes(), bytes),
            None => self.ledger.try_charge(owner, bytes),
        };
        reached("small-ledger", charge.is_none());
        charge.ok_or(refusal)
    }

    fn hidden_rows(&mut self, answer: &Answer, state: &State) -> Result<HiddenRows, ListRefusal> {
        let mut memory = std::mem::take(&mut self.entry.memory.passing);
        let passing = match &self.entry.key.query {
            _ if !answer.filtered => return Ok(HiddenRows::None),
            Query::HealthService { service, .. } => passing(service),
            _ => return Ok(HiddenRows::Some),
        };

        let passing = self.evaluate(&passing, &mut memory, state);
        self.entry.memory.passing = memory;
        Ok(match passing.map_err(ListRefusal::Denied)?.filtered {
            true => HiddenRows::Some,
            false => HiddenRows::OnlyFailing,
        })
    }

    /// `memory` must come from a call with the same query and permissions.
    fn evaluate(
        &mut self,
        query: &Query,
        memory: &mut ListMemory,
        state: &State,
    ) -> Result<Answer, Denial> {
        let before = std::mem::take(memory);
        let rights = self.access.rights.clone();
        let has_memory = self.begins_memory || !matches!(before, ListMemory::None);

        let node_scan = query.node_scan(state, !rights.reads_catalog());
        // An update by key would not deny a token that may not list the prefix.
        let prefix_scan = query
            .prefix_scan(state)
            .filter(|_| self.entry.key.is_shared());

        let (answer, visited) =
            if let Some((subject, choice)) = query.large_list_for(state, &rights) {
                let before = match before {
                    ListMemory::Selection(_, selection) => selection,
                    _ => Selection::default(),
                };
                let list = self.service_list(&subject, state);
                let (answer, selection) = answer_from(&list, state, choice, &rights, &before);
                *memory = ListMemory::Selection(subject, selection);
                (answer, before.rows_to_judge(&list.instances))
            } else if let Some(scan) = node_scan.filter(|_| has_memory) {
                let mut by_node = match before {
                    ListMemory::ByNode(by_node) => by_node,
                    _ => Box::default(),
                };
                let updated = by_node.update(scan, state, &rights);
                *memory = ListMemory::ByNode(by_node);
                updated
            } else if let Some(scan) = prefix_scan.filter(|_| has_memory) {
                let mut by_key = match before {
                    ListMemory::ByKey(by_key) => by_key,
                    _ => AnswerByKey::default(),
                };
                let updated = by_key.update(scan, &mut self.shared.prefix, state, &rights);
                *memory = ListMemory::ByKey(by_key);
                updated
            } else {
                let answer = answer_for(query, state, &rights, &self.access)?;
                let scanned = query.extent(state).map_or(0, |extent| extent.rows);
                self.rows_visited += scanned.max(answer.rows.count());
                return Ok(answer);
            };

        debug_assert_eq!(
            Ok(&answer),
            uncounted(|| answer_for(query, state, &rights, &self.access)).as_ref(),
            "an updated result equals a fresh one"
        );
        self.rows_visited += visited;
        Ok(answer)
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

/// Like `==`, without comparing the fields of a row that both lists point to.
fn has_same_rows(one: &SharedRows, other: &SharedRows) -> bool {
    fn are_same<T: PartialEq>(one: &[Arc<T>], other: &[Arc<T>]) -> bool {
        let mut pairs = one.iter().zip(other);
        one.len() == other.len()
            && pairs.all(|(one, other)| Arc::ptr_eq(one, other) || one == other)
    }

    match (&**one, &**other) {
        _ if one.address() == other.address() => true,
        (Rows::Entry(one), Rows::Entry(other)) => are_same(one.as_slice(), other.as_slice()),
        (Rows::Entries(one), Rows::Entries(other)) => are_same(one, other),
        (Rows::Nodes(one), Rows::Nodes(other)) => are_same(one, other),
        (Rows::Checks(one), Rows::Checks(other)) => are_same(one, other),
        (one, other) => one == other,
    }
}
