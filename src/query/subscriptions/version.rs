//! One version of a list's rows, and the deltas that lead to it.

use super::MAX_CONFIRMED_BYTES;
use super::delta::{Delta, HeldRows};
use crate::Answer;
use crate::results::{COPIED_BYTES_PER_ROW, Form, FormSource, ListKey};
use bytes::Bytes;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use std::sync::{Arc, OnceLock};

/// One version of a list's rows. It is charged until its last subscriber lets go of it.
#[derive(Debug)]
pub(crate) struct AnswerVersion {
    /// Unique.
    pub(super) serial: u64,
    pub(crate) key: Arc<ListKey>,
    /// With the indexes of its first evaluation, which its encodings have too.
    pub(crate) answer: Answer,
    /// The encoded size of its rows. It is exact up to [`MAX_CONFIRMED_BYTES`].
    pub(super) bytes: usize,
    charge: MemoryCharge,
    /// Set once it is replaced, because it may then keep deleted rows in memory.
    outdated: OnceLock<MemoryCharge>,
}

impl AnswerVersion {
    pub(crate) fn new(
        serial: u64,
        key: Arc<ListKey>,
        answer: Answer,
        charge: MemoryCharge,
    ) -> AnswerVersion {
        AnswerVersion {
            serial,
            key,
            bytes: answer.rows.bytes_up_to(MAX_CONFIRMED_BYTES),
            answer,
            charge,
            outdated: OnceLock::new(),
        }
    }

    pub(crate) fn charge(&self) -> &MemoryCharge {
        &self.charge
    }

    /// Charges the rows that only it may still have.
    pub(crate) fn retire(&self, ledger: &MemoryLedger) {
        (self.outdated).get_or_init(|| ledger.charge(self.charge.owner(), self.bytes));
    }

    /// Whether a view that is not updated must give it up, because memory is short.
    pub(super) fn must_be_evicted(&self, ledger: &MemoryLedger) -> bool {
        self.outdated.get().is_some() && ledger.excess(MemoryOwner::Views) > 0
    }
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
    /// Most subscribers have the previous version or nothing, and share one encoding under this key. `None` for one
    /// that resumes, and for rows that are encoded faster than they are looked up.
    pub fn form(&self) -> Option<(FormSource, Form)> {
        let from = match &self.from {
            DeltaBase::Sent(sent) => Some(sent.serial),
            DeltaBase::Reported(None) => None,
            DeltaBase::Reported(Some(_)) => return None,
        };
        let rows = self.to.answer.rows.identity()?;
        Some((FormSource::Rows(rows), Form::Delta(from)))
    }

    /// The work of [`encode`](Self::encode), in rows of the usual size.
    pub fn rows(&self) -> usize {
        let old_rows = match &self.from {
            DeltaBase::Reported(holding) => holding.as_ref().map_or(0, HeldRows::len),
            DeltaBase::Sent(sent) => HeldRows::size(&sent.answer),
        };
        let rows = HeldRows::size(&self.to.answer).max(old_rows);
        rows + self.to.bytes / COPIED_BYTES_PER_ROW
    }

    /// `None` if views do not support this kind of rows.
    pub fn encode(self) -> Option<Bytes> {
        let answer = &self.to.answer;
        let delta = match &self.from {
            DeltaBase::Sent(sent) => Delta::between(&sent.answer, answer),
            DeltaBase::Reported(Some(holding)) => Delta::resumed(holding, answer),
            DeltaBase::Reported(None) => Delta::whole(answer),
        };
        Some(delta?.encode())
    }
}
