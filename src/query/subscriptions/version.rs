//! One version of a list's rows, and the deltas that lead to it.

use super::MAX_CONFIRMED_BYTES;
use super::delta::{Delta, HeldRows};
use super::shared_list::{COPIED_BYTES_PER_ROW, SharedList};
use crate::{Answer, Rows};
use bytes::Bytes;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// Bounds what versions keep alive besides the state. Each kind may take half of the budget for responses.
#[derive(Debug)]
pub(super) struct VersionBudget {
    pub(super) max_bytes: usize,
    /// The encodings that are kept for further subscribers. Rows share their fields and encodings do not, so these
    /// could be far larger than the state.
    encoded_bytes: AtomicUsize,
    /// The replaced versions that subscribers still have. They may keep deleted rows in memory.
    outdated_bytes: AtomicUsize,
}

/// An encoding that counts towards the budget until it is dropped.
#[derive(Debug)]
struct KeptEncoding {
    bytes: Bytes,
    budget: Arc<VersionBudget>,
}

impl VersionBudget {
    pub(super) fn new(max_bytes: usize) -> Arc<VersionBudget> {
        Arc::new(VersionBudget {
            max_bytes,
            encoded_bytes: AtomicUsize::new(0),
            outdated_bytes: AtomicUsize::new(0),
        })
    }

    fn keep(self: &Arc<Self>, bytes: Bytes) -> Option<KeptEncoding> {
        let add = |used: usize| Some(used + bytes.len()).filter(|sum| *sum <= self.max_bytes / 2);
        let charged = (self.encoded_bytes).fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);

        let budget = self.clone();
        charged.is_ok().then(|| KeptEncoding { bytes, budget })
    }
}

impl Drop for KeptEncoding {
    fn drop(&mut self) {
        (self.budget.encoded_bytes).fetch_sub(self.bytes.len(), Ordering::Relaxed);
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
    pub(super) fn of(answer: &Answer) -> ListSize {
        ListSize {
            measured: answer.rows.bytes_up_to(MAX_CONFIRMED_BYTES),
            added: 0,
        }
    }

    pub(super) fn after(self, delta_bytes: usize, answer: &Answer) -> ListSize {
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

/// One version of a list's rows.
#[derive(Debug)]
pub(super) struct AnswerVersion {
    /// Unique.
    pub(super) serial: u64,
    pub(super) list: Arc<SharedList>,
    /// With the indexes of its first evaluation, which its encodings have too.
    pub(super) answer: Answer,
    pub(super) size: ListSize,
    /// The previous version's serial number, and the encoded delta from it.
    step: Option<(u64, KeptEncoding)>,
    whole: OnceLock<KeptEncoding>,
    budget: Arc<VersionBudget>,
    /// Set once it is replaced.
    outdated: OnceLock<()>,
}

impl AnswerVersion {
    pub(super) fn first(
        serial: u64,
        list: Arc<SharedList>,
        answer: Answer,
        budget: Arc<VersionBudget>,
    ) -> AnswerVersion {
        AnswerVersion {
            serial,
            list,
            size: ListSize::of(&answer),
            answer,
            step: None,
            whole: OnceLock::new(),
            budget,
            outdated: OnceLock::new(),
        }
    }

    /// The version that replaces this one. `None` if `answer` has the same rows.
    pub(super) fn next(&self, serial: u64, answer: Answer) -> Option<AnswerVersion> {
        if answer.rows.address() == self.answer.rows.address() {
            return None;
        }
        let delta = Delta::between(&self.answer, &answer);
        if delta.as_ref().is_some_and(|it| it.keeps_rows(&self.answer)) {
            return None;
        }

        let encoded = delta.filter(|_| !is_grant(&answer)).map(|it| it.encode());
        let size = (self.size).after(encoded.as_ref().map_or(0, Bytes::len), &answer);
        let step = encoded.and_then(|bytes| self.budget.keep(bytes));

        self.retire();
        Some(AnswerVersion {
            serial,
            list: self.list.clone(),
            answer,
            size,
            step: step.map(|kept| (self.serial, kept)),
            whole: OnceLock::new(),
            budget: self.budget.clone(),
            outdated: OnceLock::new(),
        })
    }

    /// Counts it as outdated until its last subscriber lets go of it.
    pub(super) fn retire(&self) {
        if self.outdated.set(()).is_ok() {
            (self.budget.outdated_bytes).fetch_add(self.size.bytes(), Ordering::Relaxed);
        }
    }

    /// Whether a view that is not updated must give it up, because replaced versions take too much memory.
    pub(super) fn must_be_evicted(&self) -> bool {
        let outdated_bytes = self.budget.outdated_bytes.load(Ordering::Relaxed);
        self.outdated.get().is_some() && outdated_bytes > self.budget.max_bytes / 2
    }
}

impl Drop for AnswerVersion {
    fn drop(&mut self) {
        if self.outdated.get().is_some() {
            (self.budget.outdated_bytes).fetch_sub(self.size.bytes(), Ordering::Relaxed);
        }
    }
}

/// The encoding of a grant is not kept: it would hold a copy of the policies for each token.
fn is_grant(answer: &Answer) -> bool {
    matches!(*answer.rows, Rows::Grant(_))
}

/// What a subscriber has of a view.
#[derive(Debug)]
pub(super) enum DeltaBase {
    /// The digests that it has reported, if any.
    Reported(Option<HeldRows>),
    Sent(Arc<AnswerVersion>),
}

/// The delta that takes one subscriber to a version, before it is encoded.
#[derive(Debug)]
pub struct PendingDelta {
    pub(super) from: DeltaBase,
    pub(super) to: Arc<AnswerVersion>,
}

impl PendingDelta {
    /// Most subscribers have the previous version or nothing, and share one encoding.
    pub(super) fn shared(&self) -> Option<Bytes> {
        let kept = match (&self.from, &self.to.step) {
            (DeltaBase::Sent(sent), Some((from, step))) if *from == sent.serial => step,
            (DeltaBase::Reported(None), _) => self.to.whole.get()?,
            _ => return None,
        };
        Some(kept.bytes.clone())
    }

    /// The work of [`encode`](Self::encode), in rows of the usual size.
    pub fn rows(&self) -> usize {
        let old_rows = match &self.from {
            DeltaBase::Reported(holding) => holding.as_ref().map_or(0, HeldRows::len),
            DeltaBase::Sent(sent) => HeldRows::size(&sent.answer),
        };
        let rows = HeldRows::size(&self.to.answer).max(old_rows);
        rows + self.to.size.bytes() / COPIED_BYTES_PER_ROW
    }

    /// `None` if views do not support this kind of rows.
    pub fn encode(self) -> Option<Bytes> {
        // Another subscriber may have encoded it while this one waited for a thread.
        if let Some(bytes) = self.shared() {
            return Some(bytes);
        }

        let version = &self.to;
        let delta = match &self.from {
            DeltaBase::Sent(sent) => Delta::between(&sent.answer, &version.answer),
            DeltaBase::Reported(Some(holding)) => Delta::resumed(holding, &version.answer),
            DeltaBase::Reported(None) => Delta::whole(&version.answer),
        };
        let bytes = delta?.encode();

        if matches!(self.from, DeltaBase::Reported(None))
            && !is_grant(&version.answer)
            && let Some(kept) = version.budget.keep(bytes.clone())
        {
            version.whole.get_or_init(|| kept);
        }
        Some(bytes)
    }
}
