//! The archives that a server holds for client agents to fetch, and when each is released.

use bytes::Bytes;
use muster_model::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// An offer expires if no part of it is fetched for this long, as when its client agent has crashed.
const IDLE: Duration = Duration::from_secs(60);
/// Last parts that are kept in memory, in case their response is lost.
const MAX_LAST_PARTS: usize = 8;

/// `F` is a handle that keeps an archive's file.
pub(super) struct Offers<F> {
    open: BTreeMap<u64, OpenOffer<F>>,
    /// Oldest first.
    finished: VecDeque<LastPart>,
}

struct OpenOffer<F> {
    file: F,
    length: u64,
    used: Instant,
}

struct LastPart {
    id: u64,
    offset: u64,
    bytes: Bytes,
    used: Instant,
}

/// Where a requested part is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PartSource<F> {
    File(F),
    Memory(Bytes),
    Gone,
}

impl<F: Clone> Offers<F> {
    pub(super) fn new() -> Offers<F> {
        Offers {
            open: BTreeMap::new(),
            finished: VecDeque::new(),
        }
    }

    pub(super) fn add(&mut self, now: Instant, id: u64, file: F, length: u64) {
        let offer = OpenOffer {
            file,
            length,
            used: now,
        };
        self.open.insert(id, offer);
    }

    /// A request beyond the end releases the offer, and gets an empty part.
    pub(super) fn find(&mut self, now: Instant, id: u64, offset: u64) -> PartSource<F> {
        if let Some(offer) = self.open.get_mut(&id) {
            if offset < offer.length {
                offer.used = now;
                return PartSource::File(offer.file.clone());
            }
            self.open.remove(&id);
            return PartSource::Memory(Bytes::new());
        }

        match self.finished.iter().find(|last| last.id == id) {
            Some(last) if offset == last.offset => PartSource::Memory(last.bytes.clone()),
            Some(last) if offset >= last.offset + last.bytes.len() as u64 => {
                PartSource::Memory(Bytes::new())
            }
            Some(_) | None => PartSource::Gone,
        }
    }

    /// Releases the offer's file if `part` is its last.
    pub(super) fn note_read(&mut self, now: Instant, id: u64, offset: u64, part: &Bytes) {
        let end = offset + part.len() as u64;
        if self.open.get(&id).is_none_or(|offer| end < offer.length) {
            return;
        }

        self.open.remove(&id);
        if self.finished.len() == MAX_LAST_PARTS {
            self.finished.pop_front();
        }
        let bytes = part.clone();
        self.finished.push_back(LastPart {
            id,
            offset,
            bytes,
            used: now,
        });
    }

    pub(super) fn release(&mut self, id: u64) {
        self.open.remove(&id);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.open.retain(|_, offer| now.since(offer.used) <= IDLE);
        self.finished.retain(|last| now.since(last.used) <= IDLE);
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, IDLE, Instant, Offers, PartSource};
    use std::rc::Rc;

    const START: Instant = Instant::ZERO;

    fn offer_of_ten_bytes() -> (Offers<Rc<()>>, Rc<()>) {
        let (mut offers, file) = (Offers::new(), Rc::new(()));
        offers.add(START, 1, file.clone(), 10);
        (offers, file)
    }

    #[test]
    fn the_last_part_frees_the_file_and_can_be_fetched_again() {
        let (mut offers, file) = offer_of_ten_bytes();
        let part = Bytes::from_static(b"12345");

        offers.note_read(START, 1, 0, &part);
        assert_eq!(Rc::strong_count(&file), 2);
        offers.note_read(START, 1, 5, &part);
        assert_eq!(Rc::strong_count(&file), 1);

        assert_eq!(offers.find(START, 1, 5), PartSource::Memory(part));
        assert_eq!(offers.find(START, 1, 10), PartSource::Memory(Bytes::new()));
        assert_eq!(offers.find(START, 1, 0), PartSource::Gone);
    }

    #[test]
    fn a_request_beyond_the_end_frees_the_file() {
        let (mut offers, file) = offer_of_ten_bytes();

        assert_eq!(
            offers.find(START, 1, u64::MAX),
            PartSource::Memory(Bytes::new())
        );
        assert_eq!(Rc::strong_count(&file), 1);
    }

    #[test]
    fn an_offer_expires_only_when_it_is_idle() {
        let (mut offers, file) = offer_of_ten_bytes();

        drop(offers.find(START + IDLE, 1, 0));
        offers.expire(START + IDLE * 2);
        assert_eq!(Rc::strong_count(&file), 2);
        offers.expire(START + IDLE * 3);
        assert_eq!(Rc::strong_count(&file), 1);
    }
}
