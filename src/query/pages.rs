//! The pages in which a large list is sent.

use super::Rows;
use super::size::{BYTES_PER_ROW, encoded_bytes};
use muster_model::Key;
use muster_model::simulation::bound;
use muster_state::TxnReply;
use muster_state::kv::{Entry, Kv};
use muster_state::txn::TxnRow;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// A page ends with the row that reaches this size.
pub const PAGE_BYTES: usize = 512 << 10;

const MAX_SAMPLES: usize = 256;
const MIN_SAMPLE_STRIDE: usize = 64 << 10;

/// Where the rest of a list is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListCursor {
    /// The ID of the list at the server that holds it. It grants access to the rows.
    pub list: u128,
    /// The first row of the next page.
    pub row: u64,
    /// The servers that it has come through, beginning with the one that holds it.
    pub via: Vec<SocketAddr>,
}

/// A page that is not the last.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartialList {
    /// The rows of this page.
    pub rows: PageRows,
    /// Where the next page begins.
    pub next: ListCursor,
}

/// The lists that agents send each other in pages. A separate type from [`Rows`], so that pages cannot nest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PageRows {
    /// Keys with their values.
    Entries(Vec<Arc<Entry>>),
    /// The names of keys.
    Keys(Vec<Key>),
    /// The results of a transaction.
    Txn(Vec<TxnRow>),
}

impl PageRows {
    pub(super) fn count(&self) -> usize {
        match self {
            PageRows::Entries(rows) => rows.len(),
            PageRows::Keys(rows) => rows.len(),
            PageRows::Txn(rows) => rows.len(),
        }
    }
}

impl Rows {
    /// Whether its rows can be [`PageRows`].
    pub fn is_of_keys(&self) -> bool {
        matches!(
            self,
            Rows::Entries(_) | Rows::Keys(_) | Rows::Txn(TxnReply::Done(_))
        )
    }

    /// The page that begins with row `first`, and the first row of the next one. `None` if there is no such row.
    pub fn page(&self, first: usize) -> Option<(Rows, Option<usize>)> {
        let count = self.pageable_rows();
        if first >= count {
            return None;
        }

        let last_end = count.min(first + bound("paged-list", count, count.div_ceil(3)));
        let (mut end, mut bytes) = (first, 0);
        for payload in self.payloads(first, PAGE_BYTES) {
            bytes += BYTES_PER_ROW + payload;
            end += 1;
            if end == last_end || bytes >= PAGE_BYTES {
                break;
            }
        }

        let page = match self {
            Rows::Entries(rows) => Rows::Entries(rows[first..end].to_vec()),
            Rows::Keys(rows) => Rows::Keys(rows[first..end].to_vec()),
            Rows::Nodes(rows) => Rows::Nodes(rows[first..end].to_vec()),
            Rows::Checks(rows) => Rows::Checks(rows[first..end].to_vec()),
            Rows::Sessions(rows) => Rows::Sessions(rows[first..end].to_vec()),
            Rows::Txn(TxnReply::Done(rows)) => Rows::Txn(TxnReply::Done(rows[first..end].to_vec())),
            Rows::Instances(rows) => {
                Rows::Instances(rows.iter().skip(first).take(end - first).cloned().collect())
            }
            _ => return None,
        };
        Some((page, (end < count).then_some(end)))
    }

    /// This page, marked as followed by more. It must be [of keys](Rows::is_of_keys).
    pub fn continued_at(self, next: ListCursor) -> Rows {
        let rows = match self {
            Rows::Entries(rows) => PageRows::Entries(rows),
            Rows::Keys(rows) => PageRows::Keys(rows),
            Rows::Txn(TxnReply::Done(rows)) => PageRows::Txn(rows),
            _ => unreachable!("only lists of keys are sent in pages"),
        };
        Rows::Partial(Box::new(PartialList { rows, next }))
    }

    /// The reverse of [`continued_at`](Rows::continued_at).
    pub fn into_page(self) -> (Rows, Option<ListCursor>) {
        let Rows::Partial(partial) = self else {
            return (self, None);
        };
        let rows = match partial.rows {
            PageRows::Entries(rows) => Rows::Entries(rows),
            PageRows::Keys(rows) => Rows::Keys(rows),
            PageRows::Txn(rows) => Rows::Txn(TxnReply::Done(rows)),
        };
        (rows, Some(partial.next))
    }

    /// Zero unless the JSON is one array with an element for each row.
    pub fn pageable_rows(&self) -> usize {
        match self {
            Rows::Entries(_)
            | Rows::Keys(_)
            | Rows::Nodes(_)
            | Rows::Checks(_)
            | Rows::Instances(_)
            | Rows::Sessions(_) => self.count(),
            Rows::Txn(TxnReply::Done(rows)) => rows.len(),
            _ => 0,
        }
    }

    fn entry_at(&self, row: usize) -> Option<&Arc<Entry>> {
        match self {
            Rows::Entries(rows) => rows.get(row),
            Rows::Txn(TxnReply::Done(rows)) => match rows.get(row)? {
                TxnRow::Entry(entry) => Some(entry),
                TxnRow::Node(_) | TxnRow::Service(_) | TxnRow::Check(_) => None,
            },
            _ => None,
        }
    }

    /// What each row from `first` on has besides [`BYTES_PER_ROW`]. Each size is exact only up to `enough`.
    pub(super) fn payloads(
        &self,
        first: usize,
        enough: usize,
    ) -> Box<dyn Iterator<Item = usize> + '_> {
        if let Rows::Instances(rows) = self {
            return Box::new(
                rows.iter()
                    .skip(first)
                    .map(move |row| encoded_bytes(row, enough)),
            );
        }
        Box::new((first..self.pageable_rows()).map(move |row| self.payload_at(row, enough)))
    }

    fn payload_at(&self, row: usize, enough: usize) -> usize {
        match (self, self.entry_at(row)) {
            (_, Some(entry)) => entry.key.len() + entry.value.len(),
            (Rows::Keys(rows), _) => rows[row].len(),
            (Rows::Nodes(rows), _) => encoded_bytes(&rows[row], enough),
            (Rows::Checks(rows), _) => encoded_bytes(&rows[row], enough),
            (Rows::Sessions(rows), _) => encoded_bytes(&rows[row], enough),
            (Rows::Txn(TxnReply::Done(rows)), _) => encoded_bytes(&rows[row], enough),
            (_, None) => 0,
        }
    }
}

/// Some entries of a list, evenly spread over its bytes. They tell how much of it the state no longer holds, which
/// only the list then keeps in memory.
#[derive(Debug, Default)]
pub struct PinnedSample {
    entries: Vec<Arc<Entry>>,
    /// The bytes that each stands for.
    stride: usize,
    /// The largest key and value. Its JSON is written in one piece.
    pub max_entry_bytes: usize,
}

impl PinnedSample {
    /// Visits every row.
    pub fn of(rows: &Rows) -> PinnedSample {
        if !rows.is_of_keys() {
            return PinnedSample::default();
        }

        let sizes = || rows.payloads(0, PAGE_BYTES);
        let bytes: usize = sizes().map(|bytes| BYTES_PER_ROW + bytes).sum();
        let stride = (bytes / MAX_SAMPLES).max(MIN_SAMPLE_STRIDE);
        // Irregular within each stride, or overwriting every other key might hit all samples or none.
        let offset_of = |sample: usize| sample * stride + stride / 997 * (sample * 617 % 997);

        let (mut entries, mut sample, mut end) = (Vec::new(), 0, 0);
        let mut max_entry_bytes = 0;
        for (row, bytes) in sizes().enumerate() {
            max_entry_bytes = max_entry_bytes.max(bytes);
            end += BYTES_PER_ROW + bytes;
            while offset_of(sample) < end {
                entries.extend(rows.entry_at(row).cloned());
                sample += 1;
            }
        }
        PinnedSample {
            entries,
            stride,
            max_entry_bytes,
        }
    }

    /// The estimated bytes of the entries that are not in `kv`.
    pub fn pinned_bytes(&self, kv: &Kv) -> u64 {
        let is_pinned = |entry: &&Arc<Entry>| {
            !kv.get(&entry.key)
                .is_some_and(|current| Arc::ptr_eq(current, entry))
        };
        (self.entries.iter().filter(is_pinned).count() * self.stride) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LONG_FROM, Query};
    use muster_model::Timestamp;
    use muster_state::{Command, Condition, KvCommand, Stamped, State};

    fn put(state: &mut State, key: &str, value: Vec<u8>) {
        let command = Command::Kv(KvCommand::Put {
            key: Key::from(key),
            value: value.into(),
            flags: 0,
            condition: Condition::Always,
        });
        let stamped = Stamped::new(Timestamp::from_unix_nanos(1), command);
        state.apply(state.last_change() + 1, &stamped);
    }

    fn listed(state: &State) -> Rows {
        let prefix = Key::default();
        Query::KvList { prefix }.answer(state).rows.into_rows()
    }

    #[test]
    fn a_few_large_values_weigh_as_much_as_many_rows() {
        let mut state = State::default();
        put(&mut state, "a", vec![0; 100]);
        put(&mut state, "b", vec![0; 100]);
        assert_eq!(listed(&state).weight(), 2);
        assert!(!listed(&state).exceeds(PAGE_BYTES));

        put(&mut state, "c", vec![0; 600_000]);
        assert!(listed(&state).weight() >= LONG_FROM);
        assert!(listed(&state).exceeds(PAGE_BYTES));
    }

    #[test]
    fn pages_are_bounded_and_have_every_row_once() {
        let mut state = State::default();
        for number in 0..300 {
            put(&mut state, &format!("k{number:03}"), vec![0; number * 70]);
        }
        let whole = listed(&state);

        let (mut joined, mut next) = (Vec::new(), Some(0));
        while let Some(first) = next {
            let page;
            (page, next) = whole.page(first).unwrap();
            assert!(page.bytes_up_to(usize::MAX) < PAGE_BYTES + 22_000);

            let Rows::Entries(entries) = page else {
                panic!("{page:?}")
            };
            joined.extend(entries);
        }
        assert_eq!(Rows::Entries(joined), whole);
        assert_eq!(whole.page(300), None);
    }

    #[test]
    fn a_sample_finds_the_replaced_bytes_also_among_many_small_keys() {
        let mut state = State::default();
        for number in 0..5_000 {
            let bytes = if number % 50 == 0 { 100_000 } else { 10 };
            put(&mut state, &format!("k{number:04}"), vec![0; bytes]);
        }
        let sample = PinnedSample::of(&listed(&state));
        assert_eq!(sample.pinned_bytes(state.kv()), 0);

        for number in (0..5_000).step_by(100) {
            put(&mut state, &format!("k{number:04}"), vec![1; 100_000]);
        }
        let pinned = sample.pinned_bytes(state.kv());
        assert!((4_000_000..6_000_000).contains(&pinned), "{pinned}");
    }
}
