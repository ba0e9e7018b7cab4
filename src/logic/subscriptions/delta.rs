//! What makes one answer of a view into a later one.

use super::edit::{self, Edit, EditScript, ServiceName};
use super::{MalformedUpdate, VERSION};
use crate::acl::Grant;
use crate::logic::query::{Answer, Instance, InstanceList, Rows};
use crate::model::codec::{self, CodecError};
use crate::state::IndexMarks;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

/// What makes one answer of a view into a later one, or out of nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Delta {
    /// How current the later answer is.
    marks: IndexMarks,
    /// What the edits are about.
    base: Base,
    edits: Edits,
}

/// What a delta is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Base {
    /// No rows at all: it is a snapshot.
    Nothing,
    /// The rows the subscriber holds.
    Held,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Edits {
    Instances(Vec<Edit<Instance>>),
    Names(Vec<Edit<ServiceName>>),
    /// A token's policies always come whole.
    Grant(Arc<Grant>),
}

/// The rows a subscriber holds of a view, told by digests: what it needs to go on elsewhere with what it has.
///
/// The server it comes to need not know its past. A row with the same digest is the same row in every field, however
/// old and whatever became of the cluster meanwhile, so whatever the server does not find among the digests is sent,
/// and whatever it does not have is dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRows {
    /// Drawn anew each time: nobody can make two rows of one digest beforehand.
    salt: u64,
    /// One for each row, in order.
    rows: Vec<u64>,
}

/// The rows of an answer of a kind that views have.
enum ViewRows<'a> {
    Instances(&'a InstanceList),
    Names(&'a [ServiceName]),
    Grant(&'a Arc<Grant>),
}

impl ViewRows<'_> {
    fn of(rows: &Rows) -> Option<ViewRows<'_>> {
        match rows {
            Rows::Instances(rows) => Some(ViewRows::Instances(rows)),
            Rows::ServiceNames(rows) => Some(ViewRows::Names(rows)),
            Rows::Grant(Ok(grant)) => Some(ViewRows::Grant(grant)),
            Rows::Grant(Err(_))
            | Rows::CheckHistories(_)
            | Rows::Acl(_)
            | Rows::Entry(_)
            | Rows::Entries(_)
            | Rows::Keys(_)
            | Rows::Nodes(_)
            | Rows::Checks(_)
            | Rows::NodeServices(_)
            | Rows::WholeNode(_)
            | Rows::WholeNodes(_)
            | Rows::Absent
            | Rows::Sessions(_)
            | Rows::Txn(_)
            | Rows::Located(_)
            | Rows::Changes { .. }
            | Rows::OutsideWindow(_)
            | Rows::PreparedQueries(_)
            | Rows::Executed(_)
            | Rows::Explained(_)
            | Rows::Autopilot(_) => None,
        }
    }

    fn len(&self) -> usize {
        match self {
            ViewRows::Instances(rows) => rows.len(),
            ViewRows::Names(rows) => rows.len(),
            ViewRows::Grant(_) => 0,
        }
    }
}

impl HeldRows {
    /// The digests of an answer's rows.
    pub(super) fn of(salt: u64, answer: &Answer) -> HeldRows {
        let rows = match ViewRows::of(&answer.rows) {
            Some(ViewRows::Instances(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Names(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Grant(_)) | None => Vec::new(),
        };
        HeldRows { salt, rows }
    }

    /// How many rows an answer has that a holding would tell of.
    pub(super) fn size(answer: &Answer) -> usize {
        ViewRows::of(&answer.rows).map_or(0, |rows| rows.len())
    }
}

impl Delta {
    /// Everything, for who has nothing; `None` if no view has rows of this kind, here and below.
    pub(super) fn whole(answer: &Answer) -> Option<Delta> {
        let edits = match ViewRows::of(&answer.rows)? {
            ViewRows::Instances(rows) => Edits::Instances(edit::between_lists(InstanceList::EMPTY, rows)),
            ViewRows::Names(rows) => Edits::Names(edit::between(&[], rows)),
            ViewRows::Grant(grant) => Edits::Grant(grant.clone()),
        };
        Some(Delta { marks: answer.marks, base: Base::Nothing, edits })
    }

    /// What makes `old` into `new`.
    pub(super) fn between(old: &Answer, new: &Answer) -> Option<Delta> {
        let edits = match (ViewRows::of(&old.rows)?, ViewRows::of(&new.rows)?) {
            (ViewRows::Instances(old), ViewRows::Instances(new)) => Edits::Instances(edit::between_lists(old, new)),
            (ViewRows::Names(old), ViewRows::Names(new)) => Edits::Names(edit::between(old, new)),
            (ViewRows::Grant(_), ViewRows::Grant(new)) => Edits::Grant(new.clone()),
            (ViewRows::Instances(_) | ViewRows::Names(_) | ViewRows::Grant(_), _) => return None,
        };
        Some(Delta { marks: new.marks, base: Base::Held, edits })
    }

    /// What makes the rows of `holding` into `new`.
    pub(super) fn resumed(holding: &HeldRows, new: &Answer) -> Option<Delta> {
        let edits = match ViewRows::of(&new.rows)? {
            ViewRows::Instances(rows) => Edits::Instances(found(holding, rows.iter())),
            ViewRows::Names(rows) => Edits::Names(found(holding, rows.iter())),
            ViewRows::Grant(grant) => Edits::Grant(grant.clone()),
        };
        Some(Delta { marks: new.marks, base: Base::Held, edits })
    }

    /// Whether it makes nothing else of `old` than it is.
    pub(super) fn is_idle(&self, old: &Answer) -> bool {
        let rows = match (&self.edits, ViewRows::of(&old.rows)) {
            (Edits::Instances(edits), Some(ViewRows::Instances(rows))) => edit::is_idle(edits, rows.len()),
            (Edits::Names(edits), Some(ViewRows::Names(rows))) => edit::is_idle(edits, rows.len()),
            (Edits::Grant(new), Some(ViewRows::Grant(old))) => new == old,
            (Edits::Instances(_) | Edits::Names(_) | Edits::Grant(_), _) => false,
        };
        rows && self.base == Base::Held && self.marks == old.marks
    }

    /// The later answer.
    ///
    /// # Errors
    /// It was not made for `old`.
    pub(super) fn apply(self, old: Option<&Answer>) -> Result<Answer, MalformedUpdate> {
        let old = match (self.base, old) {
            // A snapshot replaces whatever is held.
            (Base::Nothing, _) => None,
            (Base::Held, Some(old)) => ViewRows::of(&old.rows),
            (Base::Held, None) => return Err(MalformedUpdate("it changes an answer that was never sent")),
        };
        let rows = match (self.edits, old) {
            (Edits::Instances(edits), None) => Rows::Instances(edit::apply_to_list(InstanceList::EMPTY, edits)?),
            (Edits::Names(edits), None) => Rows::ServiceNames(edit::apply(&[], edits)?),
            (Edits::Instances(edits), Some(ViewRows::Instances(rows))) => Rows::Instances(edit::apply_to_list(rows, edits)?),
            (Edits::Names(edits), Some(ViewRows::Names(rows))) => Rows::ServiceNames(edit::apply(rows, edits)?),
            (Edits::Grant(grant), None | Some(ViewRows::Grant(_))) => Rows::Grant(Ok(grant)),
            (Edits::Instances(_) | Edits::Names(_) | Edits::Grant(_), Some(_)) => {
                return Err(MalformedUpdate("it is about rows of another kind"));
            }
        };
        Ok(Answer::new(self.marks, rows))
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        codec::encode_compact_into(&mut out, VERSION, self);
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Delta, CodecError> {
        codec::decode_compact("delta of a view", VERSION, bytes)
    }
}

fn digests<'a, T: Serialize + 'a>(salt: u64, rows: impl Iterator<Item = &'a T>) -> Vec<u64> {
    let mut scratch = Vec::new();
    rows.map(|row| digest(salt, row, &mut scratch)).collect()
}

/// Two releases may differ in how they digest: then nothing matches, and everything is sent.
fn digest<T: Serialize>(salt: u64, row: &T, scratch: &mut Vec<u8>) -> u64 {
    scratch.clear();
    codec::encode_compact_into(scratch, VERSION, row);
    let mut hasher = DefaultHasher::new();
    // Two rows with one digest would be taken for each other, and the agent would keep the wrong one. With another salt
    // they differ, so such a mistake ends with the next subscription.
    hasher.write_u64(salt);
    hasher.write(scratch);
    hasher.finish()
}

/// A script that keeps every row of `holding` that `rows` still has.
fn found<'a, T: edit::ViewRow + 'a>(holding: &HeldRows, rows: impl Iterator<Item = &'a T>) -> Vec<Edit<T>> {
    let mut places: BTreeMap<u64, usize> = BTreeMap::new();
    // Of rows that repeat, the first: any will do.
    for (place, digest) in holding.rows.iter().enumerate().rev() {
        places.insert(*digest, place);
    }
    let (mut script, mut at, mut scratch) = (EditScript::new(), 0, Vec::new());
    // Example: the agent holds a, b, c, d and the view now has a, d, c, e. The script is: keep a, skip b and c, keep d,
    // put c, put e. A script only goes forward, so c, which is now behind d, is sent again.
    for row in rows {
        match places.get(&digest(holding.salt, row, &mut scratch)) {
            Some(&place) if place >= at => {
                script.skip(place - at);
                script.keep(1);
                at = place + 1;
            }
            Some(_) | None => script.put(row),
        }
    }
    script.skip(holding.rows.len() - at);
    script.finish()
}

#[test]
fn every_value_that_is_written_reads_back() {
    crate::model::codec::samples::every_value_comes_back::<Delta>("delta of a view");
}
