//! The store of what derives from one version of rows. Nothing in it is ever invalidated: rows are immutable, and a
//! [`Form`] names everything else that its value depends on.

use super::eviction::{EvictedResults, Eviction, EvictionCandidate, LastUse};
use crate::{PAGE_BYTES, Query, RowsIdentity};
use muster_api::json::Layout;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::{Index, Instant, Requester};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What a form takes besides its value and its key: its cell, and its place in the table.
const SLOT_BYTES: usize = 576;
/// A larger document holds room for responses, which others may need.
const MAX_IDLE_DOCUMENT_BYTES: usize = 2 * PAGE_BYTES;

/// Where the driver puts a form's value, and where its other readers wait for that.
pub type FormCell = Arc<dyn Any + Send + Sync>;

/// The version of rows from which a form derives.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum FormSource {
    /// Rows in this agent's memory.
    Rows(RowsIdentity),
    /// Rows that a server has offered under this ID. They outlive its own copy until they have been fetched.
    Offer(u128),
}

/// What is made from rows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// The rows of a view that this query selects.
    Narrowed(Box<Query>),
    /// The rows by distance from a node, using the coordinates that the requester may read.
    Sorted(String, Requester),
    /// The rows of another datacenter, with their `wan` addresses.
    Translated,
    /// The ID under which the rows are offered.
    OfferId,
    /// An offer's rows, as the server sends them.
    Encoded,
    /// An offer's rows, as the agent has received them.
    Decoded,
    /// The update of a view from the version with this serial number, or from nothing.
    Delta(Option<u64>),
    /// A document of the HTTP API.
    Document(DocumentForm),
}

/// How a document of the HTTP API shows rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DocumentForm {
    /// The response body of a route.
    Body {
        /// The route's pattern.
        route: &'static str,
        /// Compact or pretty.
        layout: Layout,
        /// Whether the client accepts gzip.
        is_compressed: bool,
        /// The only parameter that changes how the same rows are written.
        shows_ttls: bool,
    },
    /// An event of a `?stream` response.
    Event(Index),
    /// The compressed value of a key.
    Value,
}

impl Form {
    fn heap_bytes(&self) -> usize {
        match self {
            Form::Narrowed(query) => query.heap_bytes(),
            Form::Sorted(near, _) => near.len(),
            _ => 0,
        }
    }

    /// Whether a reader may want it long after the last one. The others serve the readers that one change has woken.
    fn may_idle(&self, bytes: usize) -> bool {
        match self {
            Form::Narrowed(_) => true,
            Form::Document(DocumentForm::Body { .. } | DocumentForm::Value) => {
                bytes <= MAX_IDLE_DOCUMENT_BYTES
            }
            Form::Document(DocumentForm::Event(_))
            | Form::Sorted(..)
            | Form::Translated
            | Form::OfferId
            | Form::Encoded
            | Form::Decoded
            | Form::Delta(_) => false,
        }
    }
}

/// The forms that this agent has recently made.
#[derive(Debug)]
pub struct Forms {
    /// Its order depends on addresses, so nothing else may.
    slots: BTreeMap<(FormSource, Form), FormSlot>,
    eviction: Eviction,
    evicted: EvictedResults,
}

#[derive(Debug)]
struct FormSlot {
    cell: FormCell,
    used: LastUse,
    /// `None` until the value is made.
    value_bytes: Option<usize>,
    charge: MemoryCharge,
}

impl Forms {
    /// An empty store that charges `ledger`.
    pub fn new(ledger: MemoryLedger) -> Forms {
        Forms {
            slots: BTreeMap::new(),
            eviction: Eviction::new(ledger, MemoryOwner::Forms),
            evicted: EvictedResults::default(),
        }
    }

    /// The cell of a form, unless it was never made or has been dropped.
    pub fn find(&mut self, now: Instant, key: &(FormSource, Form)) -> Option<FormCell> {
        let slot = self.slots.get_mut(key)?;
        slot.used = self.eviction.next_use(now);
        Some(slot.cell.clone())
    }

    /// Adds the empty `cell` of a form that [`find`](Self::find) has not found.
    pub fn begin(&mut self, now: Instant, key: (FormSource, Form), cell: FormCell) {
        let bytes = SLOT_BYTES + key.1.heap_bytes();
        self.make_room(now, bytes);

        let slot = FormSlot {
            cell,
            used: self.eviction.next_use(now),
            value_bytes: None,
            charge: self.eviction.ledger.charge(MemoryOwner::Forms, bytes),
        };
        let replaced = self.slots.insert(key, slot);
        assert!(replaced.is_none(), "a form has one cell");
    }

    /// Charges the value that the driver has put into a form's cell.
    pub fn fill(&mut self, now: Instant, key: &(FormSource, Form), bytes: usize) {
        self.make_room(now, bytes);

        if let Some(slot) = self.slots.get_mut(key) {
            slot.used = self.eviction.next_use(now);
            slot.value_bytes = Some(bytes);
            slot.charge.resize(SLOT_BYTES + key.1.heap_bytes() + bytes);
        }
    }

    fn make_room(&mut self, now: Instant, bytes: usize) {
        if self.eviction.note_growth(bytes) {
            self.sweep(now);
        }
    }

    /// Drops the forms whose rows are gone, and those for which there is no use or no room. Returns when to call it
    /// again, if nothing is added meanwhile.
    pub fn sweep(&mut self, now: Instant) -> Option<Duration> {
        let mut dropped = Vec::from_iter(self.slots.extract_if(.., |(source, _), slot| {
            matches!(source, FormSource::Rows(rows) if !rows.is_held()) && !slot.is_held()
        }));
        dropped
            .iter_mut()
            .for_each(|(_, slot)| slot.charge.resize(0));

        let candidates = self
            .slots
            .iter()
            .map(|((_, form), slot)| EvictionCandidate {
                used: slot.used,
                is_held: slot.is_held(),
                bytes: slot.charge.bytes(),
                idle_bytes: (slot.value_bytes)
                    .filter(|bytes| form.may_idle(*bytes))
                    .map(|_| slot.charge.bytes()),
            });
        let verdict = self.eviction.sweep(now, candidates.collect());

        let victims = &verdict.victims;
        dropped.extend((self.slots).extract_if(.., |_, slot| victims.contains(&slot.used.number)));

        // Dropping a document may wake the tasks that wait for its room, so the order must be the same in each run.
        dropped.sort_unstable_by_key(|(_, slot)| slot.used.number);
        for (_, slot) in dropped {
            self.evicted.push(slot.cell, slot.value_bytes.unwrap_or(0));
        }
        verdict.next_sweep
    }

    /// What has been dropped since the last call.
    pub fn take_evicted(&mut self) -> EvictedResults {
        std::mem::take(&mut self.evicted)
    }
}

impl FormSlot {
    /// Whether a reader is making its value, or waits for that.
    fn is_held(&self) -> bool {
        Arc::strong_count(&self.cell) > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::KEPT_FOR;
    use crate::{Rows, SharedRows};

    const BODY: Form = Form::Document(DocumentForm::Value);

    fn key(rows: &SharedRows, form: Form) -> (FormSource, Form) {
        (FormSource::Rows(rows.address_identity()), form)
    }

    fn add(forms: &mut Forms, key: &(FormSource, Form), bytes: usize) {
        forms.begin(Instant::ZERO, key.clone(), Arc::new(()));
        forms.fill(Instant::ZERO, key, bytes);
    }

    #[test]
    fn a_form_dies_with_its_rows_and_only_some_outlast_their_readers() {
        let ledger = MemoryLedger::default();
        let mut forms = Forms::new(ledger.clone());
        let [kept, replaced] = [(); 2].map(|()| SharedRows::from(Rows::Absent));
        let keys = [
            key(&kept, BODY),
            key(&kept, Form::Translated),
            key(&replaced, BODY),
        ];
        keys.iter().for_each(|key| add(&mut forms, key, 1_000));

        let mut left_after = |time| {
            forms.sweep(Instant::ZERO + time);
            (
                keys.each_ref().map(|key| forms.slots.contains_key(key)),
                ledger.used(MemoryOwner::Forms),
            )
        };
        drop(replaced);
        assert_eq!(
            left_after(Duration::ZERO),
            ([true, true, false], 2 * (SLOT_BYTES + 1_000))
        );
        assert_eq!(left_after(KEPT_FOR).0, [true, false, false]);

        drop(kept);
        assert_eq!(left_after(KEPT_FOR), ([false; 3], 0));
    }

    #[test]
    fn a_crowd_of_forms_stays_within_the_ledger_without_waiting_for_a_sweep() {
        let ledger = MemoryLedger::new(Some(16 << 20));
        let mut forms = Forms::new(ledger.clone());

        for id in 0..1_000 {
            let key = (FormSource::Offer(id), Form::Encoded);
            add(&mut forms, &key, 100_000);

            assert!(forms.find(Instant::ZERO, &key).is_some());
            assert!(ledger.excess(MemoryOwner::Forms) < 500_000);
        }
    }
}
