//! The store of rows. It only looks results up: an [`Evaluation`] computes them.

use super::authorized::{AuthorizedList, ListPurpose, ReadPurpose};
use super::entry::{FoundList, ListEntry, ListHold, StatePosition, WorkingMemory};
use super::evaluation::{Evaluated, Evaluation, ListOutcome, SharedInputs};
use super::eviction::{EvictedResults, Eviction, EvictionCandidate, LastUse};
use super::last_known::LastKnownAnswers;
use super::list_key::ListKey;
use super::received::ViewCopies;
use crate::access::PrefixChanges;
use crate::{ListSubject, Query, RowsIdentity, Selection, ServiceList};
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::{Instant, Key};
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The room needed to begin working memory, whose size is not known in advance. It is less in a small ledger.
const ROOM_TO_BEGIN: usize = 1 << 20;
/// What a selection takes besides its rows and its query.
const SELECTION_BYTES: usize = 512;

/// The rows that an agent keeps, by query and permissions. A change is evaluated once for all reads, views and tokens.
#[derive(Debug)]
pub struct Lists {
    /// What a server has evaluated.
    entries: BTreeMap<Arc<ListKey>, ListEntry>,
    /// The lists whose entry an evaluation has.
    evaluating: BTreeMap<Arc<ListKey>, RunningEvaluation>,
    shared: SharedWork,
    /// What a client agent's subscription has received.
    pub(crate) copies: ViewCopies,
    /// What filters have selected from those copies. A selection is right for any copy, so the tokens have one.
    selections: BTreeMap<Query, KeptSelection>,
    /// The answers that stand in for the servers where there is no view.
    pub last_known: LastKnownAnswers,
    eviction: Eviction,
    evicted: EvictedResults,
    max_response_bytes: usize,
    /// Work counter: views looked up plus rows read.
    rows_visited: u64,
    /// The last ID of an evaluation, which is also that of the version it makes.
    serial: u64,
}

#[derive(Debug)]
struct RunningEvaluation {
    id: u64,
    /// Of a view that waits for it.
    awaited_for: Option<ListPurpose>,
}

/// What evaluations leave for those of other lists.
#[derive(Debug, Default)]
struct SharedWork {
    services: BTreeMap<ListSubject, (Arc<ServiceList>, MemoryCharge)>,
    prefixes: BTreeMap<Key, (Arc<PrefixChanges>, MemoryCharge)>,
    rows: BTreeMap<Query, RowsIdentity>,
    /// The [`StatePosition::replacements`] for which they hold.
    replacements: u64,
}

#[derive(Debug)]
struct KeptSelection {
    selection: Arc<Selection>,
    used: LastUse,
    hold: ListHold,
    charge: MemoryCharge,
}

/// The result of [`Lists::look_up`].
#[derive(Debug)]
pub enum ListLookup {
    /// The result in the caller's state.
    Current(FoundList),
    /// The caller may [begin](Lists::begin) an evaluation.
    Missing,
    /// The evaluation with this ID is running, perhaps against another state.
    Running(u64),
    /// The list is newer than the state that has authorized the caller.
    Newer,
}

/// That of an agent without a memory limit.
impl Default for Lists {
    fn default() -> Lists {
        Lists::new(MemoryLedger::default(), usize::MAX)
    }
}

impl Lists {
    /// An empty store that charges `ledger`, in an agent whose responses may take `max_response_bytes`.
    pub fn new(ledger: MemoryLedger, max_response_bytes: usize) -> Lists {
        Lists {
            entries: BTreeMap::new(),
            evaluating: BTreeMap::new(),
            shared: SharedWork::default(),
            copies: ViewCopies::new(ledger.clone()),
            selections: BTreeMap::new(),
            last_known: LastKnownAnswers::new(ledger.clone()),
            eviction: Eviction::new(ledger, MemoryOwner::Lists),
            evicted: EvictedResults::default(),
            max_response_bytes,
            rows_visited: 0,
            serial: 0,
        }
    }

    /// The number of lists that this server has evaluated and kept.
    pub fn len(&self) -> usize {
        self.entries.len() + self.evaluating.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Total work spent on keeping lists current.
    pub fn rows_visited(&self) -> u64 {
        self.rows_visited
    }

    /// Looks for the list of `reader` in `state`, which is `at` this position and has authorized it.
    pub fn look_up(
        &mut self,
        now: Instant,
        reader: &AuthorizedList,
        at: StatePosition,
        state: &State,
    ) -> ListLookup {
        if let Some(running) = self.evaluating.get_mut(&reader.key) {
            if reader.is_view() {
                running.awaited_for = Some(reader.purpose.clone());
            }
            return ListLookup::Running(running.id);
        }
        let Some(entry) = self.entries.get_mut(&reader.key) else {
            return ListLookup::Missing;
        };

        if reader.is_view() {
            if let Some(published) = &mut entry.published
                && published.advance(at, state)
            {
                self.rows_visited += 1;
                return ListLookup::Current(FoundList::View(published.for_view(reader, state)));
            }
        } else if let Some(rows) = &mut entry.rows
            && rows.is_prepared_for_reads()
            && let Some(answer) = rows.answer_in(&reader.key, at, state)
        {
            rows.advance(at, answer.marks);
            entry.used = self.eviction.next_use(now);
            let answer = reader.own_answer(answer);
            return ListLookup::Current(FoundList::Read(answer, entry.hold.clone()));
        }

        match entry.position() > at {
            true => ListLookup::Newer,
            false => ListLookup::Missing,
        }
    }

    /// Begins the evaluation of a list that has just been found [missing](ListLookup::Missing). The caller runs it at
    /// once, because other readers wait for it.
    pub fn begin(
        &mut self,
        now: Instant,
        reader: &AuthorizedList,
        at: StatePosition,
        state: &State,
    ) -> Box<Evaluation> {
        let known = self.entries.remove(&reader.key);
        let mut entry = known.unwrap_or_else(|| self.empty_entry(now, &reader.key));
        assert!(entry.position() <= at, "a list never goes back");

        self.serial += 1;
        let running = RunningEvaluation {
            id: self.serial,
            awaited_for: None,
        };
        let other = self.evaluating.insert(entry.key.clone(), running);
        assert!(other.is_none(), "a list has one evaluation");

        // Otherwise reads of a list that keeps changing could overtake a view for ever.
        let owed = entry.owed_to.take().filter(|_| !reader.is_view());

        let ledger = self.eviction.ledger.clone();
        let room_to_begin = ROOM_TO_BEGIN.min(ledger.capacity(MemoryOwner::Lists) / 4);
        let has_room = ledger.room(MemoryOwner::Lists) >= room_to_begin.max(entry.refused_bytes);
        let is_single_read = matches!(reader.purpose, ListPurpose::Read(ReadPurpose::Once));

        Box::new(Evaluation {
            serial: self.serial,
            at,
            purpose: owed.unwrap_or_else(|| reader.purpose.clone()),
            is_read: !reader.is_view(),
            access: reader.list_access(),
            shared: self.shared.lend(&reader.key.query, at, state),
            entry,
            begins_memory: has_room && !is_single_read,
            ledger,
            max_response_bytes: self.max_response_bytes,
            rows_visited: usize::from(reader.is_view()),
        })
    }

    fn empty_entry(&mut self, now: Instant, key: &ListKey) -> ListEntry {
        ListEntry {
            key: Arc::new(key.clone()),
            rows: None,
            published: None,
            memory: WorkingMemory::default(),
            refused_bytes: 0,
            owed_to: None,
            used: self.eviction.next_use(now),
            hold: ListHold::default(),
            charge: self.eviction.ledger.charge(MemoryOwner::Lists, 0),
        }
    }

    /// Keeps the result of an evaluation, and lets the next one of its list begin. Its working memory is kept if there
    /// is room.
    pub fn finish(&mut self, now: Instant, evaluated: Evaluated) -> ListOutcome {
        let Evaluation {
            serial,
            at,
            purpose,
            is_read,
            mut entry,
            shared,
            rows_visited,
            ..
        } = evaluated.evaluation;
        let running = self.evaluating.remove(&entry.key);
        let running = running.expect("it was begun");
        assert_eq!(running.id, serial, "a list has one evaluation");
        entry.owed_to = running.awaited_for.filter(|_| !purpose.is_view());
        self.rows_visited += rows_visited as u64;

        if is_read {
            entry.used = self.eviction.next_use(now);
        }
        self.make_room(
            now,
            entry.charged_bytes().saturating_sub(entry.charge.bytes()),
        );
        self.charge(&mut entry);

        if at.replacements == self.shared.replacements {
            self.shared.keep(&entry, shared, &self.eviction.ledger);
        }
        if entry.rows.is_some() {
            self.entries.insert(entry.key.clone(), entry);
        }

        evaluated.outcome
    }

    /// The rows are charged even without room, because their readers hold them anyway. The next sweep drops them.
    fn charge(&mut self, entry: &mut ListEntry) {
        let growth = entry.charged_bytes().saturating_sub(entry.charge.bytes());
        if entry.memory.bytes > 0 && growth > self.eviction.ledger.room(MemoryOwner::Lists) {
            self.evict_memory(entry);
        }
        entry.charge.resize(entry.charged_bytes());
    }

    fn evict_memory(&mut self, entry: &mut ListEntry) {
        let memory = std::mem::take(&mut entry.memory);
        entry.refused_bytes = memory.bytes;
        self.evicted.push(memory, entry.refused_bytes);
    }

    /// Ends the evaluation `id` without a result. If it has not run, `unused` returns its entry.
    pub fn abandon(&mut self, id: u64, unused: Option<Box<Evaluation>>) {
        self.evaluating.retain(|_, running| running.id != id);

        let entry = unused.map(|evaluation| evaluation.entry);
        if let Some(entry) = entry.filter(|entry| entry.rows.is_some()) {
            self.entries.insert(entry.key.clone(), entry);
        }
    }

    /// What `query` has selected from an earlier copy of its view, and a hold on that.
    pub fn selection(&mut self, now: Instant, query: &Query) -> Option<(Arc<Selection>, ListHold)> {
        let kept = self.selections.get_mut(query)?;
        kept.used = self.eviction.next_use(now);
        Some((kept.selection.clone(), kept.hold.clone()))
    }

    /// Keeps `selection` for the next copy, if there is room.
    pub fn keep_selection(&mut self, now: Instant, query: &Query, selection: Selection) {
        let bytes = SELECTION_BYTES + query.heap_bytes() + selection.bytes();
        let hold = self.selections.remove(query).map(|old| old.hold);
        self.make_room(now, bytes);

        if let Some(charge) = self.eviction.ledger.try_charge(MemoryOwner::Lists, bytes) {
            let kept = KeptSelection {
                selection: Arc::new(selection),
                used: self.eviction.next_use(now),
                hold: hold.unwrap_or_default(),
                charge,
            };
            self.selections.insert(query.clone(), kept);
        }
    }

    /// Notes that a view no longer has the list `key`. Unlike [`sweep`](Self::sweep) it scans nothing.
    pub(crate) fn release(&mut self, key: &ListKey) {
        let Some(entry) = self.entries.get_mut(key).filter(|it| !it.has_views()) else {
            return;
        };

        if entry.hold.is_shared() {
            entry.published = None;
            entry.charge.resize(entry.charged_bytes());
        } else if let Some(entry) = self.entries.remove(key) {
            self.evict(entry);
        }
    }

    fn make_room(&mut self, now: Instant, bytes: usize) {
        if self.eviction.note_growth(bytes) {
            self.sweep(now);
        }
    }

    /// Drops what can be rebuilt and has no use or no room. Returns when to call it again, if nothing is added
    /// meanwhile.
    pub fn sweep(&mut self, now: Instant) -> Option<Duration> {
        for entry in self.entries.values_mut() {
            if !entry.has_views()
                && let Some(published) = entry.published.take()
            {
                let bytes = published.version.charge().bytes();
                self.evicted.push(published, bytes);
                entry.charge.resize(entry.charged_bytes());
            }
        }
        // They serve only the evaluations that follow one change.
        self.shared.prefixes.clear();

        let lists = self.entries.values().map(ListEntry::as_candidate);
        let selections = self.selections.values().map(|kept| EvictionCandidate {
            used: kept.used,
            is_held: kept.hold.is_shared(),
            bytes: kept.charge.bytes(),
            idle_bytes: None,
        });
        let verdict = self.eviction.sweep(now, lists.chain(selections).collect());
        let is_victim = |used: LastUse| verdict.victims.contains(&used.number);

        self.selections.retain(|_, kept| !is_victim(kept.used));
        let victims = self.entries.extract_if(.., |_, it| is_victim(it.used));
        for (key, mut entry) in Vec::from_iter(victims) {
            if entry.has_views() {
                self.evict_memory(&mut entry);
                entry.charge.resize(entry.charged_bytes());
                self.entries.insert(key, entry);
            } else {
                self.evict(entry);
            }
        }

        self.sweep_shared_work();
        verdict.next_sweep
    }

    fn sweep_shared_work(&mut self) {
        let memories = self.entries.values().map(|entry| &entry.memory);
        let used: BTreeSet<&ListSubject> = memories.filter_map(|it| it.subject()).collect();
        let is_awaited = |subject: &ListSubject| {
            let mut evaluating = self.evaluating.keys();
            evaluating.any(|key| subject.is_source_of(&key.query))
        };

        let services = &mut self.shared.services;
        let unused = services.extract_if(.., |it, _| !used.contains(it) && !is_awaited(it));
        for (_, (list, charge)) in unused {
            self.evicted.push(list, charge.bytes());
        }
        self.shared.rows.retain(|_, rows| rows.is_held());
    }

    fn evict(&mut self, mut entry: ListEntry) {
        let rows = entry.rows.as_ref().map_or(0, |rows| rows.heap_bytes);
        let bytes = rows + entry.memory.bytes;

        entry.published = None;
        entry.charge.resize(0);
        self.evicted.push(entry, bytes);
    }

    /// What has been dropped since the last call.
    pub fn take_evicted(&mut self) -> EvictedResults {
        std::mem::take(&mut self.evicted)
    }

    /// The bytes that this store holds and the ledger does not know. It must be zero.
    pub fn uncharged_bytes(&self) -> usize {
        let entries: usize = self.entries.values().map(ListEntry::own_bytes).sum();
        let charged = self.eviction.ledger.used(MemoryOwner::Lists);
        entries.saturating_sub(charged)
    }
}

impl SharedWork {
    /// The work that others have done on the same service, prefix or query.
    fn lend(&mut self, query: &Query, at: StatePosition, state: &State) -> SharedInputs {
        if at.replacements > self.replacements {
            *self = SharedWork {
                replacements: at.replacements,
                ..SharedWork::default()
            };
        }
        if at.replacements < self.replacements {
            return SharedInputs::default();
        }

        let service = query.large_list(state);
        let service = service.and_then(|(subject, _)| self.services.get(&subject));
        let prefix = prefix_of(query).and_then(|prefix| self.prefixes.get(prefix));
        SharedInputs {
            service: service.map(|(list, _)| list.clone()),
            prefix: prefix.map(|(changes, _)| changes.clone()),
            rows: self.rows.get(query).and_then(RowsIdentity::upgrade),
        }
    }

    fn keep(&mut self, entry: &ListEntry, inputs: SharedInputs, ledger: &MemoryLedger) {
        let query = &entry.key.query;

        if let Some(list) = inputs.service.filter(|_| entry.memory.subject().is_some())
            && (self.services.get(&list.subject)).is_none_or(|(known, _)| list.is_newer_than(known))
        {
            self.services.remove(&list.subject);
            let charge = ledger.charge(MemoryOwner::Lists, list.instances.heap_bytes());
            self.services.insert(list.subject.clone(), (list, charge));
        }

        if let Some(changes) = inputs.prefix
            && let Some(prefix) = prefix_of(query)
            && (self.prefixes.get(prefix)).is_none_or(|(known, _)| changes.replaces(known))
        {
            let charge = ledger.charge(MemoryOwner::Lists, prefix.len() + changes.heap_bytes());
            self.prefixes.insert(prefix.clone(), (changes, charge));
        }

        if let Some(rows) = entry.rows.as_ref().and_then(|it| it.answer.rows.identity()) {
            self.rows.insert(query.clone(), rows);
        }
    }
}

fn prefix_of(query: &Query) -> Option<&Key> {
    match query {
        Query::KvList { prefix } | Query::KvKeys { prefix, .. } => Some(prefix),
        _ => None,
    }
}
