//! Pages of keys.

use super::{Browse, BrowseSubject, BrowsedPage, ListedKey, search};
use muster_acl::{Permission, Resource, Rights};
use muster_model::Key;
use muster_state::kv::{Change, Entry};
use muster_state::nodes::folded;
use muster_state::{IndexMarks, State};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How far back the history is searched for changes that the reader may see.
const MAX_CHANGES_VISITED: usize = 500;

pub(super) fn page(
    browse: &Browse,
    prefix: &Key,
    state: &State,
    rights: &Rights,
    needed: Permission,
) -> (IndexMarks, BrowsedPage) {
    let (kv, words): (_, Vec<String>) = (state.kv(), search::words(&browse.search).collect());
    let is_visible = |key: &Key| rights.allows(needed, &**key);
    let matches = |key: &Key| {
        words
            .iter()
            .all(|word| folded(&String::from_utf8_lossy(&key[prefix.len()..])).contains(word))
    };
    let (mut page, mut marks) = (BrowsedPage::default(), IndexMarks::at(kv.version().0));
    match &browse.subject {
        BrowseSubject::KeyChanges => {
            let (mut seen, changes) = (
                BTreeSet::new(),
                kv.history().newest_first().take(MAX_CHANGES_VISITED),
            );
            for change in
                changes.filter(|change| is_visible(&change.key) && seen.insert(&change.key))
            {
                let (key, bytes) = (
                    change.key.clone(),
                    change.after.as_ref().map(|entry| entry.value.len() as u64),
                );
                add(browse, &mut page, || ListedKey {
                    key,
                    bytes,
                    index: change.index,
                    at: Some(change.at),
                    ..ListedKey::default()
                });
            }
        }
        BrowseSubject::Deletions(_) => {
            let history = kv.history();
            let (mut changes, _) = history.after(prefix, history.since(), usize::MAX);
            changes.retain(|change| {
                let is_deletion = change.before.is_some() && change.after.is_none();
                is_deletion && is_visible(&change.key) && kv.get(&change.key).is_none()
            });

            for deleted in changes.chunk_by(|one, next| one.index == next.index).rev() {
                add(browse, &mut page, || deletion(deleted));
            }
        }
        BrowseSubject::Locks(holder) => {
            // A holder changes without its key when its node is renamed.
            marks = marks.at_least(state.sessions().marks().index);
            let sessions = state
                .sessions()
                .iter()
                .filter(|session| holder.is_none_or(|id| id == session.id));
            let keys: BTreeSet<&Key> = sessions
                .flat_map(|session| state.sessions().held_by(session.id))
                .collect();
            let entries = keys
                .into_iter()
                .filter(|key| is_visible(key) && matches(key))
                .filter_map(|key| kv.get(key));
            // A session still lists the keys of a bulk deletion for a while.
            let held = entries.filter(|entry| {
                entry
                    .session()
                    .is_some_and(|session| holder.is_none_or(|id| id == session))
            });
            for entry in held {
                let holder = entry.session().and_then(|id| state.sessions().get(id));
                let holder = holder.filter(|session| {
                    rights.allows(Resource::Session.read(), session.spec.node.as_str())
                });
                add(browse, &mut page, || ListedKey {
                    holder: holder.cloned(),
                    ..listed(entry)
                });
            }
        }
        _ => {
            let (mut latest, mut last_folder) = (0, None);
            let entries = kv.below(prefix).filter(|entry| is_visible(&entry.key));
            for entry in entries
                .inspect(|entry| latest = entry.modify_index.max(latest))
                .filter(|entry| matches(&entry.key))
            {
                let slash = entry.key[prefix.len()..]
                    .iter()
                    .position(|byte| *byte == b'/')
                    .filter(|_| words.is_empty());
                let Some(folder) = slash.map(|at| &entry.key[..=prefix.len() + at]) else {
                    add(browse, &mut page, || listed(entry));
                    continue;
                };
                if last_folder.replace(folder) != Some(folder) {
                    add(browse, &mut page, || ListedKey {
                        key: Key::new(folder),
                        ..ListedKey::default()
                    });
                }
                if let Some(row) = page.keys.last_mut().filter(|row| *row.key == *folder) {
                    row.keys += 1;
                    row.index = row.index.max(entry.modify_index);
                    *row.bytes.get_or_insert(0) += entry.value.len() as u64;
                }
            }
            marks = kv.marks_among(prefix, latest, is_visible);
        }
    }
    (marks, page)
}

/// Counts a row, and builds it if it is on the page.
fn add(browse: &Browse, page: &mut BrowsedPage, row: impl FnOnce() -> ListedKey) {
    page.keys
        .extend(browse.window().contains(&(page.total as usize)).then(row));
    page.total += 1;
}

/// `changes` are those of one command, sorted by key, and not empty.
fn deletion(changes: &[Arc<Change>]) -> ListedKey {
    let (first, last) = (&changes[0], &changes[changes.len() - 1]);
    let pairs = first.key.iter().zip(last.key.iter());
    let mut shared = pairs.take_while(|(one, other)| one == other).count();
    if changes.len() > 1 {
        // Their folder, and not the letters with which all of their names begin.
        shared = first.key[..shared]
            .iter()
            .rposition(|it| *it == b'/')
            .map_or(0, |at| at + 1);
    }
    let entries = changes.iter().filter_map(|change| change.before.as_ref());

    ListedKey {
        key: Key::new(&first.key[..shared]),
        keys: changes.len() as u32,
        bytes: Some(entries.map(|entry| entry.value.len() as u64).sum()),
        index: first.index,
        at: Some(first.at),
        ..ListedKey::default()
    }
}

fn listed(entry: &Entry) -> ListedKey {
    let bytes = Some(entry.value.len() as u64);
    ListedKey {
        key: entry.key.clone(),
        keys: 0,
        bytes,
        index: entry.modify_index,
        at: None,
        session: entry.session(),
        holder: None,
    }
}
