//! KV queries.

use super::{Answer, Rows};
use muster_model::Key;
use muster_model::simulation::visited;
use muster_state::kv::{Entry, Kv};
use std::sync::Arc;

/// The entry of `key`, if it exists.
pub(super) fn entry(kv: &Kv, key: &Key) -> Answer {
    Answer::new(kv.marks_of_key(key), Rows::Entry(kv.get(key).cloned()))
}

/// Every visible entry below a prefix.
pub(crate) fn list(kv: &Kv, prefix: &Key, is_visible: impl Fn(&Key) -> bool) -> Answer {
    let mut filtered = false;
    let entries: Vec<Arc<Entry>> = visible(kv, prefix, &is_visible, &mut filtered)
        .cloned()
        .collect();
    let latest = entries
        .iter()
        .map(|entry| entry.modify_index)
        .max()
        .unwrap_or(0);
    Answer {
        marks: kv.marks_among(prefix, latest, is_visible),
        rows: Rows::Entries(entries).into(),
        filtered,
    }
}

/// The keys under a prefix, for a reader that sees them all. It skips the contents of directories.
pub(crate) fn all_keys(kv: &Kv, prefix: &Key, separator: &Key) -> Answer {
    let mut names: Vec<Key> = Vec::new();
    let mut rest = kv.starting_at(prefix.clone());

    while let Some(entry) = rest.next().filter(|entry| entry.key.starts_with(prefix)) {
        visited(1);
        let Some(length) = folded_length(&entry.key, prefix.len(), separator) else {
            names.push(entry.key.clone());
            continue;
        };

        let directory = &entry.key[..length];
        names.push(Key::new(directory));
        match first_key_after(directory) {
            Some(next) => rest = kv.starting_at(next),
            None => break,
        }
    }

    let marks = kv.marks_below(prefix, kv.latest_below(prefix));
    Answer::new(marks, Rows::Keys(names))
}

/// The lowest key that sorts after all with `prefix`.
fn first_key_after(prefix: &[u8]) -> Option<Key> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut next = prefix[..=last].to_vec();
    next[last] += 1;
    Some(Key::new(&next))
}

/// The visible keys under a prefix. A directory is listed if any key in it is visible.
pub(crate) fn keys(
    kv: &Kv,
    prefix: &Key,
    separator: &Key,
    is_visible: impl Fn(&Key) -> bool,
) -> Answer {
    let (mut latest, mut filtered) = (0, false);
    let mut keys: Vec<Key> = Vec::new();
    for entry in visible(kv, prefix, &is_visible, &mut filtered) {
        latest = latest.max(entry.modify_index);
        match folded_length(&entry.key, prefix.len(), separator) {
            None => keys.push(entry.key.clone()),
            Some(length)
                if keys
                    .last()
                    .is_some_and(|last| **last == entry.key[..length]) => {}
            Some(length) => keys.push(Key::new(&entry.key[..length])),
        }
    }
    Answer {
        marks: kv.marks_among(prefix, latest, is_visible),
        rows: Rows::Keys(keys).into(),
        filtered,
    }
}

/// Sets `filtered` when it skips an entry.
fn visible<'a>(
    kv: &'a Kv,
    prefix: &'a Key,
    is_visible: impl Fn(&Key) -> bool,
    filtered: &mut bool,
) -> impl Iterator<Item = &'a Arc<Entry>> {
    kv.below(prefix).filter(move |entry| {
        visited(1);
        let shown = is_visible(&entry.key);
        *filtered |= !shown;
        shown
    })
}

/// Where a key is cut: after the first `separator` behind the prefix. `None` if there is none.
pub(crate) fn folded_length(key: &[u8], prefix: usize, separator: &[u8]) -> Option<usize> {
    let behind = &key[prefix..];
    let at = match separator {
        [] => None,
        [byte] => behind.iter().position(|b| b == byte),
        text => behind.windows(text.len()).position(|window| window == text),
    };
    at.map(|at| prefix + at + separator.len())
}

#[cfg(test)]
mod tests {
    use super::{Key, all_keys, keys};
    use muster_model::Timestamp;
    use muster_state::{Command, Condition, KvCommand, Stamped, State};
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    fn random_key(rng: &mut ChaCha8Rng, max_length: usize) -> Key {
        let length = rng.random_range(0..=max_length);
        let bytes = (0..length).map(|_| b"ab/\xff"[rng.random_range(0..4)]);
        Key::new(&Vec::from_iter(bytes))
    }

    #[test]
    fn skipping_directories_gives_the_names_and_the_index_of_a_scan() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut state = State::default();
        let mut recent = Key::default();

        for index in 1..=12_000_u64 {
            let command = match rng.random_range(0..1_000) {
                0 => KvCommand::DeleteTree {
                    prefix: Key::new(&[&b"a"[..], &random_key(&mut rng, 2)].concat()),
                },
                1..200 => KvCommand::Delete {
                    key: recent.clone(),
                    condition: Condition::Always,
                },
                _ => {
                    recent = random_key(&mut rng, 14);
                    KvCommand::Put {
                        key: recent.clone(),
                        value: index.to_le_bytes().to_vec().into(),
                        flags: 0,
                        condition: Condition::Always,
                    }
                }
            };
            let stamped = Stamped::new(Timestamp::from_unix_nanos(1), Command::Kv(command));
            state.apply(index, &stamped);

            if index % 40 == 0 {
                let kv = state.kv();
                let [prefix, separator] = [2, 2].map(|length| random_key(&mut rng, length));
                let scanned = keys(kv, &prefix, &separator, |_| true);
                assert_eq!(all_keys(kv, &prefix, &separator), scanned);
            }
        }

        let everything = Key::default();
        let entries = state.kv().below(&everything);
        let bytes: usize = entries.map(|it| it.key.len() + it.value.len()).sum();
        assert_eq!(state.kv().bytes(), bytes as u64);
        assert!(state.kv().len() > 2_000, "there are several shards");
    }
}
