//! KV queries.

use super::{Answer, Rows};
use muster_model::Key;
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
        let shown = is_visible(&entry.key);
        *filtered |= !shown;
        shown
    })
}

/// Where a key is cut: after the first `separator` behind the prefix. `None` if there is none.
fn folded_length(key: &[u8], prefix: usize, separator: &[u8]) -> Option<usize> {
    let behind = &key[prefix..];
    let at = match separator {
        [] => None,
        [byte] => behind.iter().position(|b| b == byte),
        text => behind.windows(text.len()).position(|window| window == text),
    };
    at.map(|at| prefix + at + separator.len())
}
