//! Deltas between two results of a view.

use super::edit::{self, Edit, EditScript, ServiceName};
use super::{MalformedUpdate, VERSION};
use crate::{Answer, Instance, InstanceList, Rows};
use bytes::Bytes;
use muster_acl::Grant;
use muster_model::FormatLevel;
use muster_model::codec::{self, CodecError};
use muster_state::IndexMarks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

/// The change from one result of a view to a later one, or a full snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Delta {
    /// Index marks of the later result.
    marks: IndexMarks,
    /// What the edits apply to.
    base: Base,
    edits: Edits,
}

/// What a delta applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Base {
    /// No rows: the delta is a full snapshot.
    Nothing,
    /// The rows the subscriber holds.
    Held,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Edits {
    Instances(Vec<Edit<Instance>>),
    Names(Vec<Edit<ServiceName>>),
    /// A token's permissions, which are always sent in full.
    Grant(Arc<Grant>),
}

/// Digests of the rows that a subscriber holds, so that it can resume on another server without a full snapshot.
///
/// The new server needs no history. Equal digests mean equal rows, whatever their age, so it sends the rows that are
/// not among the digests and drops those that it does not have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRows {
    /// Random each time, so that collisions cannot be prepared.
    salt: u64,
    /// One for each row, in order.
    rows: Vec<u64>,
}

/// The rows of a result, for the kinds that views support.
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
            | Rows::Auth(_)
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
            | Rows::Autopilot(_)
            | Rows::Usage(_)
            | Rows::Page(_)
            | Rows::WebLogin(_)
            | Rows::Partial(_)
            | Rows::Trust(_) => None,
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

    /// The number of digests that a result would have.
    pub(super) fn size(answer: &Answer) -> usize {
        ViewRows::of(&answer.rows).map_or(0, |rows| rows.len())
    }
}

impl Delta {
    /// A full snapshot. Like the constructors below, returns `None` if views do not support this kind of rows.
    pub(super) fn whole(answer: &Answer) -> Option<Delta> {
        let edits = match ViewRows::of(&answer.rows)? {
            ViewRows::Instances(rows) => {
                Edits::Instances(edit::between_lists(InstanceList::EMPTY, rows))
            }
            ViewRows::Names(rows) => Edits::Names(edit::between(&[], rows)),
            ViewRows::Grant(grant) => Edits::Grant(grant.clone()),
        };
        Some(Delta {
            marks: answer.marks,
            base: Base::Nothing,
            edits,
        })
    }

    /// The delta from `old` to `new`.
    pub(super) fn between(old: &Answer, new: &Answer) -> Option<Delta> {
        let edits = match (ViewRows::of(&old.rows)?, ViewRows::of(&new.rows)?) {
            (ViewRows::Instances(old), ViewRows::Instances(new)) => {
                Edits::Instances(edit::between_lists(old, new))
            }
            (ViewRows::Names(old), ViewRows::Names(new)) => Edits::Names(edit::between(old, new)),
            (ViewRows::Grant(_), ViewRows::Grant(new)) => Edits::Grant(new.clone()),
            (ViewRows::Instances(_) | ViewRows::Names(_) | ViewRows::Grant(_), _) => return None,
        };
        Some(Delta {
            marks: new.marks,
            base: Base::Held,
            edits,
        })
    }

    /// The delta from the rows of `holding` to `new`.
    pub(super) fn resumed(holding: &HeldRows, new: &Answer) -> Option<Delta> {
        let edits = match ViewRows::of(&new.rows)? {
            ViewRows::Instances(rows) => Edits::Instances(found(holding, rows.iter())),
            ViewRows::Names(rows) => Edits::Names(found(holding, rows.iter())),
            ViewRows::Grant(grant) => Edits::Grant(grant.clone()),
        };
        Some(Delta {
            marks: new.marks,
            base: Base::Held,
            edits,
        })
    }

    /// Whether applying it to `old` changes nothing.
    pub(super) fn is_idle(&self, old: &Answer) -> bool {
        let rows = match (&self.edits, ViewRows::of(&old.rows)) {
            (Edits::Instances(edits), Some(ViewRows::Instances(rows))) => {
                edit::is_idle(edits, rows.len())
            }
            (Edits::Names(edits), Some(ViewRows::Names(rows))) => edit::is_idle(edits, rows.len()),
            (Edits::Grant(new), Some(ViewRows::Grant(old))) => new == old,
            (Edits::Instances(_) | Edits::Names(_) | Edits::Grant(_), _) => false,
        };
        rows && self.base == Base::Held && self.marks == old.marks
    }

    /// Applies the delta.
    ///
    /// # Errors
    /// If it was not computed for `old`.
    pub(super) fn apply(self, old: Option<&Answer>) -> Result<Answer, MalformedUpdate> {
        let old = match (self.base, old) {
            // A snapshot replaces whatever is held.
            (Base::Nothing, _) => None,
            (Base::Held, Some(old)) => ViewRows::of(&old.rows),
            (Base::Held, None) => {
                return Err(MalformedUpdate("it changes an answer that was never sent"));
            }
        };
        let rows = match (self.edits, old) {
            (Edits::Instances(edits), None) => {
                Rows::Instances(edit::apply_to_list(InstanceList::EMPTY, edits)?)
            }
            (Edits::Names(edits), None) => Rows::ServiceNames(edit::apply(&[], edits)?),
            (Edits::Instances(edits), Some(ViewRows::Instances(rows))) => {
                Rows::Instances(edit::apply_to_list(rows, edits)?)
            }
            (Edits::Names(edits), Some(ViewRows::Names(rows))) => {
                Rows::ServiceNames(edit::apply(rows, edits)?)
            }
            (Edits::Grant(grant), None | Some(ViewRows::Grant(_))) => Rows::Grant(Ok(grant)),
            (Edits::Instances(_) | Edits::Names(_) | Edits::Grant(_), Some(_)) => {
                return Err(MalformedUpdate("it is about rows of another kind"));
            }
        };
        Ok(Answer::new(self.marks, rows))
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        codec::encode_compact_whole_into(&mut out, VERSION, self);
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Delta, CodecError> {
        codec::decode_compact("delta of a view", FormatLevel::NEWEST.version(), bytes)
    }

    /// Converts an encoded delta for an agent that reads no optional fields.
    pub fn without_optional_fields(bytes: &[u8]) -> Result<Bytes, CodecError> {
        let delta = Delta::decode(bytes)?;

        let mut out = Vec::new();
        codec::encode_compact_into(&mut out, VERSION, &delta);
        Ok(out.into())
    }
}

fn digests<'a, T: Serialize + 'a>(salt: u64, rows: impl Iterator<Item = &'a T>) -> Vec<u64> {
    let mut scratch = Vec::new();
    rows.map(|row| digest(salt, row, &mut scratch)).collect()
}

/// If two releases compute digests differently, nothing matches and all rows are sent.
fn digest<T: Serialize>(salt: u64, row: &T, scratch: &mut Vec<u8>) -> u64 {
    scratch.clear();
    codec::encode_compact_whole_into(scratch, VERSION, row);
    let mut hasher = DefaultHasher::new();
    // A collision would leave the agent with a wrong row. The salt limits that to one subscription.
    hasher.write_u64(salt);
    hasher.write(scratch);
    hasher.finish()
}

/// A script that keeps every row of `holding` that `rows` still has.
fn found<'a, T: edit::ViewRow + 'a>(
    holding: &HeldRows,
    rows: impl Iterator<Item = &'a T>,
) -> Vec<Edit<T>> {
    let mut places: BTreeMap<u64, usize> = BTreeMap::new();
    // Of duplicate rows any will do, so take the first.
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
    muster_model::codec::samples::every_value_comes_back::<Delta>("delta of a view");
}
