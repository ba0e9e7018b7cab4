//! The newest answer of every view that anybody subscribes to.

use super::delta::Delta;
use crate::acl::Rights;
use crate::logic::access::{AccessContext, answer_for};
use crate::logic::query::{Answer, Query};
use crate::model::Index;
use crate::state::State;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The newest answer of every view that anybody subscribes to: each change is looked at once, however many there are.
#[derive(Debug, Default)]
pub struct AnswerCache {
    entries: BTreeMap<Query, CacheEntry>,
    /// Highest serial number given out.
    serial: u64,
    /// Views that were looked at, and rows of those that were read again.
    rows_visited: u64,
}

#[derive(Debug)]
struct CacheEntry {
    version: Arc<AnswerVersion>,
    /// The state up to which the version is known to be the newest.
    checked: Index,
    /// The rights that it was filtered by.
    rights: Rights,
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
        self.rows_visited += 1;
        let rights = access.rights_of(state, view.viewer()).ok()?;
        let Some(entry) = self.entries.get_mut(view) else {
            self.serial += 1;
            let answer = answer_for(view, state, &rights, access).ok()?;
            let version = Arc::new(AnswerVersion { serial: self.serial, answer, step: None, whole: OnceLock::new() });
            self.entries.insert(view.clone(), CacheEntry { version: version.clone(), checked: index, rights });
            return Some((version, index));
        };
        // A reload changes rights without a change of the state.
        let same_rights = entry.rights.is_same_as(&rights);
        // Another subscription has looked at a later state already. A newer answer than asked for is as good.
        if entry.checked > index || entry.checked == index && same_rights {
            return Some((entry.version.clone(), entry.checked));
        }
        (entry.checked, entry.rights) = (index, rights.clone());
        // What has not changed has the same index of its last change, as long as the history is the same; it is within
        // a server's life.
        let old = &entry.version;
        let answer = match view.marks(state).filter(|_| same_rights).map(|marks| marks.at_least(rights.changed_at())) {
            Some(marks) if marks == old.answer.marks => return Some((old.clone(), index)),
            // Other rows of the table changed: clients are told a higher index, but the rows need not be read again.
            Some(marks) if marks.changed == old.answer.marks.changed => Answer { marks, ..old.answer.clone() },
            Some(_) | None => answer_for(view, state, &rights, access).ok()?,
        };
        self.rows_visited += answer.rows.count() as u64;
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
        self.rows_visited
    }

    /// Takes down what nobody holds any more.
    pub fn tidy(&mut self) {
        self.entries.retain(|_, entry| Arc::strong_count(&entry.version) > 1);
    }
}
