//! Deltas between two results of a view.

use super::edit::{self, Edit, EditScript, ServiceName};
use super::{MalformedUpdate, VERSION};
use crate::{Answer, Instance, InstanceList, PreparedResult, Rows};
use bytes::Bytes;
use muster_acl::Grant;
use muster_model::codec::{self, CodecError};
use muster_model::simulation::visited;
use muster_model::{FormatLevel, Key};
use muster_state::IndexMarks;
use muster_state::checks::Check;
use muster_state::kv::Entry;
use muster_state::nodes::Node;
use muster_state::queries::ServiceQuery;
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
    // The others are for confirmed views.
    Nodes(Vec<Edit<Arc<Node>>>),
    Checks(Vec<Edit<Arc<Check>>>),
    Entries(Vec<Edit<Arc<Entry>>>),
    Keys(Vec<Edit<Key>>),
    /// A list of at most one.
    Entry(Vec<Edit<Arc<Entry>>>),
    Executed {
        query: Box<ServiceQuery>,
        dns_ttl: String,
        instances: Vec<Edit<Instance>>,
    },
}

impl Edits {
    fn executed(result: &PreparedResult, instances: Vec<Edit<Instance>>) -> Edits {
        Edits::Executed {
            query: Box::new(result.query.clone()),
            dns_ttl: result.dns_ttl.clone(),
            instances,
        }
    }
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
    Nodes(&'a [Arc<Node>]),
    Checks(&'a [Arc<Check>]),
    Entries(&'a [Arc<Entry>]),
    Keys(&'a [Key]),
    Entry(&'a [Arc<Entry>]),
    Executed(&'a PreparedResult),
}

impl ViewRows<'_> {
    fn of(rows: &Rows) -> Option<ViewRows<'_>> {
        match rows {
            Rows::Instances(rows) => Some(ViewRows::Instances(rows)),
            Rows::ServiceNames(rows) => Some(ViewRows::Names(rows)),
            Rows::Grant(Ok(grant)) => Some(ViewRows::Grant(grant)),
            Rows::Nodes(rows) => Some(ViewRows::Nodes(rows)),
            Rows::Checks(rows) => Some(ViewRows::Checks(rows)),
            Rows::Entries(rows) => Some(ViewRows::Entries(rows)),
            Rows::Keys(rows) => Some(ViewRows::Keys(rows)),
            Rows::Entry(entry) => Some(ViewRows::Entry(entry.as_slice())),
            Rows::Executed(Ok(result)) => Some(ViewRows::Executed(result)),
            Rows::Grant(Err(_))
            | Rows::CheckHistories(_)
            | Rows::Acl(_)
            | Rows::Auth(_)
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
            | Rows::Executed(Err(_))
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
            ViewRows::Nodes(rows) => rows.len(),
            ViewRows::Checks(rows) => rows.len(),
            ViewRows::Entries(rows) | ViewRows::Entry(rows) => rows.len(),
            ViewRows::Keys(rows) => rows.len(),
            ViewRows::Executed(result) => result.instances.len(),
        }
    }

    /// A script that keeps the rows with these digests, and sends the others.
    fn edits_from(&self, holding: &HeldRows) -> Edits {
        match self {
            ViewRows::Instances(rows) => Edits::Instances(found(holding, rows.iter())),
            ViewRows::Names(rows) => Edits::Names(found(holding, rows.iter())),
            ViewRows::Grant(grant) => Edits::Grant(Arc::clone(grant)),
            ViewRows::Nodes(rows) => Edits::Nodes(found(holding, rows.iter())),
            ViewRows::Checks(rows) => Edits::Checks(found(holding, rows.iter())),
            ViewRows::Entries(rows) => Edits::Entries(found(holding, rows.iter())),
            ViewRows::Keys(rows) => Edits::Keys(found(holding, rows.iter())),
            ViewRows::Entry(rows) => Edits::Entry(found(holding, rows.iter())),
            ViewRows::Executed(result) => {
                Edits::executed(result, found(holding, result.instances.iter()))
            }
        }
    }
}

impl HeldRows {
    /// The digests of an answer's rows.
    pub(super) fn of(salt: u64, answer: &Answer) -> HeldRows {
        let rows = match ViewRows::of(&answer.rows) {
            Some(ViewRows::Instances(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Names(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Nodes(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Checks(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Entries(rows) | ViewRows::Entry(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Keys(rows)) => digests(salt, rows.iter()),
            Some(ViewRows::Executed(result)) => digests(salt, result.instances.iter()),
            Some(ViewRows::Grant(_)) | None => Vec::new(),
        };

        visited(rows.len());
        HeldRows { salt, rows }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The number of digests that a result would have.
    pub(super) fn size(answer: &Answer) -> usize {
        ViewRows::of(&answer.rows).map_or(0, |rows| rows.len())
    }
}

impl Delta {
    /// A full snapshot. Like the constructors below, returns `None` if views do not support this kind of rows.
    pub(super) fn whole(answer: &Answer) -> Option<Delta> {
        let nothing = HeldRows {
            salt: 0,
            rows: Vec::new(),
        };
        let edits = ViewRows::of(&answer.rows)?.edits_from(&nothing);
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
            (ViewRows::Nodes(old), ViewRows::Nodes(new)) => Edits::Nodes(edit::between(old, new)),
            (ViewRows::Checks(old), ViewRows::Checks(new)) => {
                Edits::Checks(edit::between_by(old, new, |one, other| {
                    one.place().cmp(&other.place())
                }))
            }
            (ViewRows::Entries(old), ViewRows::Entries(new)) => {
                Edits::Entries(edit::between(old, new))
            }
            (ViewRows::Keys(old), ViewRows::Keys(new)) => Edits::Keys(edit::between(old, new)),
            (ViewRows::Entry(old), ViewRows::Entry(new)) => Edits::Entry(edit::between(old, new)),
            (ViewRows::Executed(old), ViewRows::Executed(new)) => {
                Edits::executed(new, edit::between_lists(&old.instances, &new.instances))
            }
            _ => return None,
        };
        Some(Delta {
            marks: new.marks,
            base: Base::Held,
            edits,
        })
    }

    /// The delta from the rows of `holding` to `new`.
    pub(super) fn resumed(holding: &HeldRows, new: &Answer) -> Option<Delta> {
        Some(Delta {
            marks: new.marks,
            base: Base::Held,
            edits: ViewRows::of(&new.rows)?.edits_from(holding),
        })
    }

    /// Whether applying it to `old` changes no row.
    pub(super) fn keeps_rows(&self, old: &Answer) -> bool {
        let (Base::Held, Some(old)) = (self.base, ViewRows::of(&old.rows)) else {
            return false;
        };

        let rows = old.len();
        match (&self.edits, old) {
            (Edits::Instances(edits), ViewRows::Instances(_)) => edit::is_idle(edits, rows),
            (Edits::Names(edits), ViewRows::Names(_)) => edit::is_idle(edits, rows),
            (Edits::Grant(new), ViewRows::Grant(old)) => new == old,
            (Edits::Nodes(edits), ViewRows::Nodes(_)) => edit::is_idle(edits, rows),
            (Edits::Checks(edits), ViewRows::Checks(_)) => edit::is_idle(edits, rows),
            (Edits::Entries(edits), ViewRows::Entries(_))
            | (Edits::Entry(edits), ViewRows::Entry(_)) => edit::is_idle(edits, rows),
            (Edits::Keys(edits), ViewRows::Keys(_)) => edit::is_idle(edits, rows),
            (
                Edits::Executed {
                    query,
                    dns_ttl,
                    instances,
                },
                ViewRows::Executed(old),
            ) => **query == old.query && *dns_ttl == old.dns_ttl && edit::is_idle(instances, rows),
            _ => false,
        }
    }

    /// Applies the delta. Rows that it leaves as they are stay shared with `old`, and so keep their encoded body.
    ///
    /// # Errors
    /// If it was not computed for `old`.
    pub(super) fn apply(self, old: Option<&Answer>) -> Result<Answer, MalformedUpdate> {
        if let Some(old) = old.filter(|old| self.keeps_rows(old)) {
            return Ok(Answer::new(self.marks, old.rows.clone()));
        }

        let old = match (self.base, old) {
            // A snapshot replaces whatever is held.
            (Base::Nothing, _) => None,
            (Base::Held, Some(old)) => ViewRows::of(&old.rows),
            (Base::Held, None) => {
                return Err(MalformedUpdate("it changes an answer that was never sent"));
            }
        };

        /// The old rows, which must be of this kind.
        macro_rules! held {
            ($kind:ident($rows:pat) => $list:expr, $empty:expr) => {
                match old {
                    None => $empty,
                    Some(ViewRows::$kind($rows)) => $list,
                    Some(_) => return Err(MalformedUpdate("it is about rows of another kind")),
                }
            };
            ($kind:ident) => {
                held!($kind(rows) => rows, &[])
            };
        }

        let rows = match self.edits {
            Edits::Instances(edits) => {
                let old = held!(Instances(rows) => rows, InstanceList::EMPTY);
                Rows::Instances(edit::apply_to_list(old, edits)?)
            }
            Edits::Names(edits) => Rows::ServiceNames(edit::apply(held!(Names), edits)?),
            Edits::Grant(grant) => Rows::Grant(Ok(held!(Grant(_) => grant, grant))),
            Edits::Nodes(edits) => Rows::Nodes(edit::apply(held!(Nodes), edits)?),
            Edits::Checks(edits) => Rows::Checks(edit::apply(held!(Checks), edits)?),
            Edits::Entries(edits) => Rows::Entries(edit::apply(held!(Entries), edits)?),
            Edits::Keys(edits) => Rows::Keys(edit::apply(held!(Keys), edits)?),
            Edits::Entry(edits) => Rows::Entry(edit::apply(held!(Entry), edits)?.pop()),
            Edits::Executed {
                query,
                dns_ttl,
                instances,
            } => {
                let old = held!(Executed(result) => &result.instances, InstanceList::EMPTY);
                let instances = edit::apply_to_list(old, instances)?;
                Rows::Executed(Ok(Box::new(PreparedResult {
                    query: *query,
                    dns_ttl,
                    instances,
                    lock: None,
                })))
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
        visited(1);
        let digest = (!places.is_empty()).then(|| digest(holding.salt, row, &mut scratch));
        match digest.and_then(|digest| places.get(&digest)) {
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
