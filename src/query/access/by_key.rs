//! Incrementally maintains a list of the keys under a large prefix, by revisiting only those that changed.
//!
//! Example: 150 tokens watch `config/`, and each may read its own folder. After a write, [`PrefixChanges`] finds the
//! key once. One token's list takes it, and the others only check their permissions on it.

use crate::{Answer, Query, Rows, kv};
use muster_acl::{Resource, Rights};
use muster_model::simulation::reached;
use muster_model::simulation::visited;
use muster_model::{Index, Key};
use muster_state::State;
use muster_state::kv::{Entry, Kv};
use muster_state::recent_changes::is_large;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A read of the entries or the keys under a prefix.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PrefixScan<'a> {
    pub(crate) prefix: &'a Key,
    /// Set if only the keys are listed.
    separator: Option<&'a Key>,
}

impl Query {
    /// The query as a scan, if its prefix has many keys in `state`.
    pub(crate) fn prefix_scan(&self, state: &State) -> Option<PrefixScan<'_>> {
        let (prefix, separator) = match self {
            Query::KvList { prefix } => (prefix, None),
            Query::KvKeys { prefix, separator } => (prefix, Some(separator)),
            _ => return None,
        };
        is_large(state.kv().count_below(prefix)).then_some(PrefixScan { prefix, separator })
    }
}

/// A state's position in the changes of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeysPosition {
    restored_at: Index,
    index: Index,
}

impl KeysPosition {
    fn of(state: &State) -> KeysPosition {
        KeysPosition {
            restored_at: state.restored_at(),
            index: state.kv().version().0,
        }
    }
}

/// The keys under a prefix that changed between two states. All readers of the prefix share it.
#[derive(Debug)]
pub(crate) struct PrefixChanges {
    from: KeysPosition,
    to: KeysPosition,
    keys: BTreeMap<Key, Index>,
}

impl PrefixChanges {
    /// `None` if the changes since `from` are no longer known.
    fn find(prefix: &Key, from: KeysPosition, state: &State) -> Option<PrefixChanges> {
        let to = KeysPosition::of(state);
        // Indexes are not comparable across a restore.
        if from.restored_at != to.restored_at {
            return None;
        }

        let keys = state.kv().changes_below(prefix, from.index)?;
        Some(PrefixChanges { from, to, keys })
    }

    fn covers(&self, from: KeysPosition, state: &State) -> bool {
        self.from <= from && self.to == KeysPosition::of(state)
    }

    /// Its memory. The state has the keys.
    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<PrefixChanges>() + self.keys.len() * 2 * size_of::<(Key, Index)>()
    }

    /// Whether it leads to a later state than `other`, or to the same from further back.
    pub(crate) fn replaces(&self, other: &PrefixChanges) -> bool {
        (self.to, other.from) > (other.to, self.from)
    }
}

/// One reader's result for one prefix.
#[derive(Debug, Default)]
pub(crate) struct AnswerByKey {
    /// The state that the result reflects. Its marks are those of the keys alone.
    shown: Option<(KeysPosition, Answer)>,
    bytes: usize,
}

impl AnswerByKey {
    /// Returns the same result as [`answer_for`](super::answer_for), and the number of rows visited. `scan` and
    /// `rights` must not change between calls, and `state` must not go back. `changes` is replaced unless it fits.
    pub(crate) fn update(
        &mut self,
        scan: PrefixScan<'_>,
        changes: &mut Option<Arc<PrefixChanges>>,
        state: &State,
        rights: &Rights,
    ) -> (Answer, usize) {
        let keys = VisibleKeys {
            scan,
            kv: state.kv(),
            rights,
        };

        let updated = self.shown.take().and_then(|(from, old)| {
            if !changes.as_ref().is_some_and(|it| it.covers(from, state)) {
                *changes = PrefixChanges::find(scan.prefix, from, state).map(Arc::new);
            }
            let all = &changes.as_ref()?.keys;
            let unseen = all.iter().filter(|(_, index)| **index > from.index);
            Some((keys.updated(old, unseen), all.len()))
        });
        reached("updated-answer", updated.is_some());

        let scanned = || (keys.scanned(), state.kv().count_below(scan.prefix));
        let (mut answer, rows) = updated.unwrap_or_else(scanned);
        self.shown = Some((KeysPosition::of(state), answer.clone()));
        self.bytes = match scan.separator {
            Some(separator) if !separator.is_empty() => answer.rows.decoded_heap_bytes(),
            _ => answer.rows.heap_bytes(),
        };

        let floor = state.restored_at().max(rights.changed_at());
        answer.marks = answer.marks.at_least(floor);
        answer.filtered &= !rights.is_anonymous();
        (answer, rows)
    }

    /// Memory use in bytes. Its rows are the result's, unless an equal list has taken their place there.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// What one reader sees of a prefix.
struct VisibleKeys<'a> {
    scan: PrefixScan<'a>,
    kv: &'a Kv,
    rights: &'a Rights,
}

impl VisibleKeys<'_> {
    fn is_visible(&self, key: &Key) -> bool {
        self.rights.allows(Resource::Key.read(), &**key)
    }

    fn scanned(&self) -> Answer {
        let prefix = self.scan.prefix;
        match self.scan.separator {
            None => kv::list(self.kv, prefix, |key| self.is_visible(key)),
            Some(separator) if self.rights.reads_tree(prefix) => {
                kv::all_keys(self.kv, prefix, separator)
            }
            Some(separator) => kv::keys(self.kv, prefix, separator, |key| self.is_visible(key)),
        }
    }

    /// `changes` are in the order of their keys.
    fn updated<'k>(
        &self,
        old: Answer,
        changes: impl Iterator<Item = (&'k Key, &'k Index)>,
    ) -> Answer {
        let mut changed = old.marks.changed;
        let mut visible = Vec::new();
        let mut hidden = Vec::new();
        for (key, index) in changes {
            visited(1);
            if self.is_visible(key) {
                changed = changed.max(*index);
                visible.push(key);
            } else {
                hidden.push(key);
            }
        }

        let patched = match (&*old.rows, self.scan.separator) {
            _ if visible.is_empty() => None,
            (Rows::Entries(entries), None) => Some(self.patched_entries(entries, &visible)),
            (Rows::Keys(names), Some(separator)) => self.patched_names(names, separator, &visible),
            _ => unreachable!("the scan has not changed"),
        };
        let rows = patched.map_or(old.rows, Into::into);

        Answer {
            marks: self.kv.marks_of_list(changed, rows.count() > 0),
            rows,
            filtered: self.hides_keys(old.filtered, &hidden),
        }
    }

    fn patched_entries(&self, old: &[Arc<Entry>], changed: &[&Key]) -> Rows {
        let changes = changed.iter().map(|key| (*key, self.kv.get(key).cloned()));
        Rows::Entries(patched(old, |entry| &entry.key, changes))
    }

    /// `None` if no name has come or gone.
    fn patched_names(&self, old: &[Key], separator: &Key, changed: &[&Key]) -> Option<Rows> {
        // By name: whether it is listed now.
        let mut names = BTreeMap::new();
        for key in changed {
            match kv::folded_length(key, self.scan.prefix.len(), separator) {
                None => _ = names.insert(Key::clone(key), self.kv.get(key).is_some()),
                Some(length) => {
                    let directory = names.entry(Key::new(&key[..length]));
                    directory.or_insert_with_key(|directory| {
                        let mut entries = self.kv.below(directory);
                        self.kv.get(key).is_some() || entries.any(|it| self.is_visible(&it.key))
                    });
                }
            }
        }

        names.retain(|name, is_listed| old.binary_search(name).is_ok() != *is_listed);
        let changes = names
            .iter()
            .map(|(name, is_listed)| (name, is_listed.then(|| name.clone())));
        (!names.is_empty()).then(|| Rows::Keys(patched(old, |name| name, changes)))
    }

    /// Whether the prefix has a hidden key, now that the hidden ones in `changed` were written or deleted.
    fn hides_keys(&self, had_hidden: bool, changed: &[&Key]) -> bool {
        if changed.is_empty() {
            return had_hidden;
        }

        let has_written = changed.iter().any(|key| self.kv.get(key).is_some());
        let mut entries = self.kv.below(self.scan.prefix);
        has_written || (had_hidden && entries.any(|entry| !self.is_visible(&entry.key)))
    }
}

/// The sorted list `old`, with a new row or none for each key of the sorted `changes`.
fn patched<'k, T: Clone>(
    old: &[T],
    key_of: fn(&T) -> &Key,
    changes: impl ExactSizeIterator<Item = (&'k Key, Option<T>)>,
) -> Vec<T> {
    let mut rows = Vec::with_capacity(old.len() + changes.len());
    let mut rest = old;

    for (key, row) in changes {
        let before = rest.partition_point(|row| key_of(row) < key);
        rows.extend_from_slice(&rest[..before]);
        rows.extend(row);

        let is_replaced = rest.get(before).is_some_and(|row| key_of(row) == key);
        rest = &rest[before + usize::from(is_replaced)..];
    }

    rows.extend_from_slice(rest);
    rows
}

#[cfg(test)]
mod tests {
    use super::{AnswerByKey, PrefixScan};
    use crate::Query;
    use crate::access::{Unprotected, answer_for};
    use muster_acl::{Grant, GrantedPolicy, Rights};
    use muster_config::DefaultPolicy;
    use muster_model::{AclId, Key, Timestamp};
    use muster_state::{Command, Condition, KvCommand, Stamped, State};
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    const RULES: [&str; 4] = [
        r#"key_prefix "" { policy = "read" }"#,
        r#"key_prefix "a/b" { policy = "read" }"#,
        r#"key_prefix "" { policy = "read" } key_prefix "a/a/" { policy = "deny" } key "a/a/b" { policy = "read" }"#,
        "",
    ];

    fn rights(rules: &str) -> Rights {
        let policy = GrantedPolicy {
            name: "policy".to_owned(),
            role: None,
            rules: rules.into(),
        };
        let grant = Grant {
            policies: vec![policy],
            ..Grant::empty(AclId::from_u128(9))
        };
        Rights::of(grant.into(), DefaultPolicy::Deny)
    }

    fn random_command(rng: &mut ChaCha8Rng) -> KvCommand {
        let mut key = b"a/".to_vec();
        key.extend((0..rng.random_range(0..4)).map(|_| b"ab/"[rng.random_range(0..3)]));
        let key = Key::new(&key[usize::from(rng.random_ratio(1, 10))..]);

        let condition = Condition::Always;
        match rng.random_range(0..20) {
            0 => KvCommand::DeleteTree { prefix: key },
            1 | 2 => KvCommand::ReapTombstones,
            3..11 => KvCommand::Delete { key, condition },
            _ => KvCommand::Put {
                key,
                value: vec![rng.random_range(0..3)].into(),
                flags: 0,
                condition,
            },
        }
    }

    #[test]
    fn an_updated_list_equals_a_new_one_however_far_its_reader_lags() {
        let prefix = Key::from("a/");
        let separators = [None, Some(Key::default()), Some(Key::from("/"))];
        let mut readers = Vec::new();
        for rights in RULES.map(rights).into_iter().chain([Rights::UNRESTRICTED]) {
            readers
                .extend((separators.iter()).map(|it| (it, rights.clone(), AnswerByKey::default())));
        }

        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut state = State::default();
        let mut changes = None;
        for index in 1..=1_500 {
            // A tombstone lasts for 30 commands.
            let at = Timestamp::from_unix_nanos(index * 30_000_000_000);
            let command = Command::Kv(random_command(&mut rng));
            state.apply(index, &Stamped::new(at, command));

            for (lag, (separator, rights, list)) in (1..).zip(&mut readers) {
                if !rng.random_ratio(1, lag) {
                    continue;
                }

                let scan = PrefixScan {
                    prefix: &prefix,
                    separator: separator.as_ref(),
                };
                let prefix = prefix.clone();
                let query = match Option::clone(separator) {
                    None => Query::KvList { prefix },
                    Some(separator) => Query::KvKeys { prefix, separator },
                };
                let (updated, _) = list.update(scan, &mut changes, &state, rights);
                let fresh = answer_for(&query, &state, rights, &Unprotected).unwrap();
                assert_eq!(updated, fresh, "{query:?} at {index}");
            }
        }
        assert!(state.kv().reaped() > 0);
    }
}
