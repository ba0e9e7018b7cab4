//! Which rows differ from the catalog's, and the transactions that correct them.

use super::calls::{FENCE_OPS, FailedOp, TxnOutcome};
use super::mapping::RowClaim;
use super::mirror::ObjectMirror;
use super::options::SyncOptions;
use super::outbox::SyncOutbox;
use super::queue::RowQueue;
use super::rows::{
    ChangeKind, InstanceFields, ListedRow, PlannedChange, READINESS, ReadinessCheck, WantedRow,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The default of `limits.txn_max_ops`, less the fence.
const MAX_BATCH_OPS: usize = 128 - FENCE_OPS;
/// Well below the default of `limits.txn_max_req_len`.
const MAX_BATCH_BYTES: usize = 128 << 10;

#[derive(Debug)]
enum RowWrite {
    Put(Arc<WantedRow>),
    Remove(Arc<str>),
}

/// A refusal of one kind of write implies that of the kinds before it, but not after: a full state still admits changes
/// of readiness, and `node:write` alone permits removals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowWriteKind {
    Instance,
    Readiness,
    Removal,
}

/// The rows of one transaction.
#[derive(Debug, Default)]
pub(super) struct WriteBatch {
    /// Each with the place of its first operation.
    rows: Vec<(RowWrite, usize)>,
    /// In JSON.
    pub ops: Vec<String>,
}

#[derive(Debug)]
pub(super) struct RowWriter {
    /// The node's rows, as of the last read and the writes since.
    catalog: BTreeMap<Arc<str>, ListedRow>,
    queue: RowQueue,
    /// Removals that wait until all watches are open.
    held: BTreeSet<Arc<str>>,
    /// The services that the catalog has refused since the last read, and those that have been logged.
    refused: BTreeMap<Box<str>, RowWriteKind>,
    reported: BTreeSet<Box<str>>,
    /// Halved to find the row for which a batch is refused, and doubled back up to `max_ops`.
    batch_ops: usize,
    max_ops: usize,
    /// The rows that it has written or removed.
    pub written: u64,
}

impl RowWriter {
    pub(super) fn new() -> RowWriter {
        RowWriter {
            catalog: BTreeMap::new(),
            queue: RowQueue::default(),
            held: BTreeSet::new(),
            refused: BTreeMap::new(),
            reported: BTreeSet::new(),
            batch_ops: MAX_BATCH_OPS,
            max_ops: MAX_BATCH_OPS,
            written: 0,
        }
    }

    /// Compares everything with the rows of a new read.
    pub(super) fn load(&mut self, catalog: BTreeMap<Arc<str>, ListedRow>, mirror: &ObjectMirror) {
        self.catalog = catalog;
        self.reported = std::mem::take(&mut self.refused).into_keys().collect();

        let ids = mirror.ids().chain(self.catalog.keys()).cloned();
        self.enqueue(ids.collect(), mirror);
    }

    /// A change of readiness comes first, so that no backlog keeps a failed pod in DNS. Removals come last, so that a
    /// service that is renamed or moves has instances throughout.
    pub(super) fn enqueue(&mut self, ids: BTreeSet<Arc<str>>, mirror: &ObjectMirror) {
        let mut unwanted = Vec::new();
        for id in ids {
            match mirror.wanted(&id) {
                Some(RowClaim::Row(row)) if self.changes_readiness(row) => {
                    self.queue.push_front(id)
                }
                Some(_) => self.queue.push_back(id),
                None => unwanted.push(id),
            }
        }

        for id in unwanted {
            self.queue.push_back(id);
        }
    }

    fn changes_readiness(&self, row: &WantedRow) -> bool {
        let is_served = |stored: &ListedRow| stored.checks.iter().all(|check| check.is_ready);
        let was_ready = self.catalog.get(&row.id).map(is_served);
        was_ready.is_some_and(|was_ready| was_ready != row.is_ready())
    }

    pub(super) fn is_settled(&self) -> bool {
        self.queue.is_empty() && self.held.is_empty()
    }

    /// How many services the catalog has refused since the last read.
    pub(super) fn refusals(&self) -> usize {
        self.refused.len()
    }

    fn write_for(
        &self,
        id: &str,
        options: &SyncOptions,
        mirror: &ObjectMirror,
    ) -> Option<RowWrite> {
        match (mirror.wanted(id), self.catalog.get(id)) {
            (Some(RowClaim::Row(row)), stored) => {
                let is_current = stored
                    .is_some_and(|it| it.json == row.json && it.checks == row.check.as_slice());
                (!is_current).then(|| RowWrite::Put(row.clone()))
            }
            (None, Some(stored)) => {
                let tags = InstanceFields::of_json(&stored.json).tags;
                let is_ours = tags.contains(&options.tag);
                is_ours.then(|| RowWrite::Remove(stored.id.clone()))
            }
            (Some(RowClaim::Undecided(_)), _) | (None, None) => None,
        }
    }

    /// What a dry run reports.
    pub(super) fn plan(&self, options: &SyncOptions, mirror: &ObjectMirror) -> Vec<PlannedChange> {
        let planned = |id: &Arc<str>| {
            Some(
                match (self.write_for(id, options, mirror)?, self.catalog.get(id)) {
                    (RowWrite::Put(row), None) => PlannedChange::of(ChangeKind::Add, &row.json),
                    (RowWrite::Put(row), Some(stored)) => PlannedChange::of_update(stored, &row),
                    (RowWrite::Remove(_), stored) => {
                        PlannedChange::of(ChangeKind::Remove, &stored?.json)
                    }
                },
            )
        };
        self.queue.ids().filter_map(planned).collect()
    }

    /// The next transaction, unless nothing differs.
    pub(super) fn next_batch(
        &mut self,
        options: &SyncOptions,
        mirror: &ObjectMirror,
        may_remove: bool,
    ) -> Option<WriteBatch> {
        if may_remove {
            let held = std::mem::take(&mut self.held);
            self.enqueue(held, mirror);
        }

        let mut batch = WriteBatch::default();
        let mut bytes = 0;
        while let Some(id) = self.queue.front().cloned() {
            match self.write_for(&id, options, mirror) {
                None => {}
                Some(write) if self.is_refused(&write) => {}
                Some(RowWrite::Remove(id)) if !may_remove => drop(self.held.insert(id)),
                Some(write) => {
                    let ops = self.ops_of(&write, options);
                    bytes += ops.iter().map(String::len).sum::<usize>();

                    let fits = batch.ops.len() + ops.len() <= self.batch_ops;
                    if !batch.rows.is_empty() && (!fits || bytes > MAX_BATCH_BYTES) {
                        break;
                    }
                    batch.rows.push((write, batch.ops.len()));
                    batch.ops.extend(ops);
                }
            }
            self.queue.pop_front();
        }
        (!batch.rows.is_empty()).then_some(batch)
    }

    fn kind_of(&self, write: &RowWrite) -> RowWriteKind {
        let RowWrite::Put(row) = write else {
            return RowWriteKind::Removal;
        };

        match self.catalog.get(&row.id) {
            Some(stored) if stored.json == row.json => RowWriteKind::Readiness,
            _ => RowWriteKind::Instance,
        }
    }

    fn service_of(&self, write: &RowWrite) -> Box<str> {
        match write {
            RowWrite::Put(row) => row.service.clone(),
            RowWrite::Remove(id) => InstanceFields::of_json(&self.catalog[id].json)
                .service
                .into(),
        }
    }

    fn is_refused(&self, write: &RowWrite) -> bool {
        if self.refused.is_empty() {
            return false;
        }

        let refused = self.refused.get(&self.service_of(write));
        refused.is_some_and(|kind| self.kind_of(write) <= *kind)
    }

    /// An instance and its check change in one transaction, so that an unready pod is never served.
    fn ops_of(&self, write: &RowWrite, options: &SyncOptions) -> Vec<String> {
        let node = json!(options.node.as_str());
        let row = match write {
            RowWrite::Put(row) => row,
            // The condition protects a row that has lost the tag since it was read.
            RowWrite::Remove(id) => {
                let service = json!({"ID": **id, "ModifyIndex": self.catalog[id].modify_index});
                let op =
                    json!({"Service": {"Verb": "delete-cas", "Node": node, "Service": service}});
                return vec![op.to_string()];
            }
        };

        let stored = self.catalog.get(&row.id);
        let checks = stored.map_or(&[][..], |it| &it.checks);

        let mut ops = Vec::new();
        if self.kind_of(write) == RowWriteKind::Instance {
            let service = &row.json;
            ops.push(format!(
                r#"{{"Service":{{"Verb":"set","Node":{node},"Service":{service}}}}}"#
            ));
        }
        if let Some(check) = row.check.as_ref().filter(|it| !checks.contains(it)) {
            let (status, output) = match check.is_ready {
                true => ("passing", "The endpoint is ready"),
                false => ("critical", "The endpoint is not ready"),
            };
            let fields = json!({
                "Node": node, "CheckID": check.id, "ServiceID": *row.id, "Name": "Kubernetes Readiness Check",
                "Type": READINESS, "Status": status, "Output": output,
            });
            ops.push(json!({"Check": {"Verb": "set", "Check": fields}}).to_string());
        }

        let is_obsolete =
            |old: &&ReadinessCheck| row.check.as_ref().is_none_or(|it| it.id != old.id);
        for check in checks.iter().filter(is_obsolete) {
            let fields = json!({"Node": node, "CheckID": check.id});
            ops.push(json!({"Check": {"Verb": "delete", "Check": fields}}).to_string());
        }
        ops
    }

    pub(super) fn commit(&mut self, batch: WriteBatch, outcome: &TxnOutcome) {
        self.batch_ops = (2 * self.batch_ops).min(self.max_ops);
        self.written += batch.rows.len() as u64;

        for (write, ..) in batch.rows {
            let row = match write {
                RowWrite::Put(row) => row,
                RowWrite::Remove(id) => {
                    self.catalog.remove(&id);
                    continue;
                }
            };

            let known_index = self.catalog.get(&row.id).map(|it| it.modify_index);
            let stored = ListedRow {
                id: row.id.clone(),
                json: row.json.clone(),
                modify_index: outcome.index_of(&row.id).or(known_index).unwrap_or(0),
                checks: Vec::from_iter(row.check.clone()),
            };
            self.catalog.insert(row.id.clone(), stored);
        }
    }

    /// Takes back a batch that has had no effect.
    pub(super) fn retry(&mut self, batch: WriteBatch) {
        for (write, ..) in batch.rows.into_iter().rev() {
            let id = match write {
                RowWrite::Put(row) => row.id.clone(),
                RowWrite::Remove(id) => id,
            };
            self.queue.push_front(id);
        }
    }

    /// A batch was refused as a whole. Returns whether another one is worth sending at once.
    pub(super) fn split(
        &mut self,
        batch: WriteBatch,
        is_too_large: bool,
        reason: &str,
        outbox: &mut SyncOutbox,
    ) -> bool {
        match &batch.rows[..] {
            [(RowWrite::Remove(_), ..)] => return false,
            [(write, _)] => self.refuse(write, reason, outbox),
            _ => {
                self.batch_ops = batch.ops.len() / 2;
                if is_too_large {
                    self.max_ops = self.batch_ops;
                }
                self.retry(batch);
            }
        }
        true
    }

    /// Operations of a batch have failed. Returns whether that is the fault of their rows. Otherwise the lock or the
    /// catalog is not as it was read.
    pub(super) fn blame(
        &mut self,
        batch: WriteBatch,
        outcome: &TxnOutcome,
        outbox: &mut SyncOutbox,
    ) -> bool {
        if outcome.errors.iter().any(|it| it.op_index < FENCE_OPS) {
            return false;
        }

        let at_fault = |error: &FailedOp| {
            let mut rows = batch.rows.iter();
            let (write, first) = rows.rfind(|(_, first)| first + FENCE_OPS <= error.op_index)?;

            let sets_instance = self.kind_of(write) == RowWriteKind::Instance;
            let is_invalid = sets_instance && first + FENCE_OPS == error.op_index;
            (is_invalid || error.is_denied()).then_some(write)
        };
        let mut errors = outcome.errors.iter();
        let Some((write, error)) = errors.find_map(|it| Some((at_fault(it)?, it))) else {
            return false;
        };

        self.refuse(write, &error.what, outbox);
        self.retry(batch);
        true
    }

    fn refuse(&mut self, write: &RowWrite, reason: &str, outbox: &mut SyncOutbox) {
        let service = self.service_of(write);
        self.refused.insert(service.clone(), self.kind_of(write));

        if self.reported.insert(service.clone()) {
            outbox.warn(format!(
                "the service {service:?} is not kept up, because the catalog refuses it: {reason}"
            ));
        }
    }

    pub(super) fn check_invariants(&self) {
        self.queue.check_invariants();
        assert!((1..=self.max_ops).contains(&self.batch_ops));
    }
}
