//! Point-in-time KV reads and change feeds, within this server's retained history.

use super::{Answer, PAGE_BYTES, Rows, VisibleRows};
use muster_model::simulation::visited;
use muster_model::simulation::{bound, reached};
use muster_model::{Index, Key, Timestamp};
use muster_state::kv::{Change, History, HistoryWindow};
use muster_state::{IndexMarks, State};
use std::sync::Arc;

/// Changes per page. The changes of one command are never split.
const MAX_CHANGES: usize = 1_000;

fn window(state: &State) -> HistoryWindow {
    HistoryWindow {
        oldest: state.kv().history().since(),
        newest: state.last_change(),
    }
}

/// A result as of `index`, if that is within the history.
fn as_of(state: &State, index: Index, rows: impl FnOnce(&History) -> Rows) -> Answer {
    let window = window(state);
    let rows = if (window.oldest..=window.newest).contains(&index) {
        rows(state.kv().history())
    } else {
        Rows::OutsideWindow(window)
    };
    Answer::new(IndexMarks::at(window.newest), rows)
}

/// The index of `time`, as the answer's own.
pub(super) fn index_at(state: &State, time: Timestamp) -> Answer {
    let window = window(state);
    match state.kv().history().index_at(time, window.newest) {
        Some(index) => Answer::new(IndexMarks::at(index), Rows::Absent),
        None => Answer::new(IndexMarks::at(window.newest), Rows::OutsideWindow(window)),
    }
}

/// A key as of `index`.
pub(super) fn entry(state: &State, key: &Key, index: Index) -> Answer {
    as_of(state, index, |history| {
        Rows::Entry(history.entry_at(key, index, state.kv().get(key)))
    })
}

/// The keys under a prefix as of `index`.
pub(super) fn list(state: &State, prefix: &Key, index: Index, visible: &dyn VisibleRows) -> Answer {
    let mut filtered = false;
    let answer = as_of(state, index, |history| {
        let now = state.kv().below(prefix).filter(|entry| {
            visited(1);

            // A key that is younger was not hidden then. If it had a predecessor, that is filtered afterwards.
            let is_visible = visible.has_key(&entry.key);
            filtered |= !is_visible && entry.create_index <= index;
            is_visible
        });
        Rows::Entries(history.entries_at(prefix, index, now))
    });
    Answer { filtered, ..answer }
}

/// The retained changes of a key.
pub(super) fn of_key(state: &State, key: &Key) -> Answer {
    let window = window(state);
    let changes = state.kv().history().of_key(key).collect();
    Answer::new(
        IndexMarks::at(window.newest),
        Rows::Changes {
            window,
            changes,
            through: window.newest,
        },
    )
}

/// What changed below a prefix after an index.
pub(super) fn changes(state: &State, prefix: &Key, after: Index) -> Answer {
    let window = window(state);
    if after < window.oldest {
        return Answer::new(IndexMarks::at(window.newest), Rows::OutsideWindow(window));
    }
    let history = state.kv().history();
    let (mut changes, all) = history.after(prefix, after, bound("stream-batch", MAX_CHANGES, 2));
    let fitting = fitting_a_page(&changes);
    let all = all && fitting == changes.len();
    changes.truncate(fitting);
    reached("stream-batch", !all);
    let last = changes.last().map_or(0, |change| change.index);
    let through = if all { window.newest } else { last };
    Answer::new(
        IndexMarks {
            index: window.newest,
            changed: last,
        },
        Rows::Changes {
            window,
            changes,
            through,
        },
    )
}

/// How many of `changes` a page takes. It ends with the command that fills it.
fn fitting_a_page(changes: &[Arc<Change>]) -> usize {
    let (mut count, mut bytes) = (0, 0);
    for command in changes.chunk_by(|one, other| one.index == other.index) {
        if bytes >= PAGE_BYTES {
            break;
        }

        let entries = command
            .iter()
            .flat_map(|it| [&it.before, &it.after])
            .flatten();
        bytes += entries
            .map(|it| it.key.len() + it.value.len())
            .sum::<usize>();
        count += command.len();
    }
    count
}
