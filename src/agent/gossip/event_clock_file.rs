//! Persists the Lamport times of the last user event and query delivered to the agent. After a restart it runs no
//! handler twice, and still receives the events that it missed.
//!
//! The file has two checksummed slots, written alternately and without fsync. That survives a killed process. A power
//! loss may drop the last writes, and their events may then be delivered again.

use muster_gossip::Clocks;
use muster_model::codec;
use muster_model::simulation::is_planted;
use muster_runtime::{Disk, DiskFile, is_media_error};
use std::io;

/// The version of the slot format.
const VERSION: u8 = 1;

/// The size of a slot: its contents, then their CRC-32, little-endian.
const PLACE: usize = 21;
const SAID: usize = PLACE - 4;

#[derive(Debug)]
pub(super) struct ClockFile<D: Disk> {
    file: D::File,
    clocks: Clocks,
    /// The slot to write next.
    turn: u64,
}

impl<D: Disk> ClockFile<D> {
    /// Opens the file, or creates an empty one.
    pub fn open(disk: &D, name: &str) -> io::Result<ClockFile<D>> {
        let bytes = match disk.read(name) {
            Ok(_) if is_planted("forgotten-event-clock") => Vec::new(),
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = disk.create(name)?;
                return Ok(ClockFile {
                    file,
                    clocks: Clocks::default(),
                    turn: 0,
                });
            }
            Err(error) if is_media_error(&error) => {
                tracing::warn!(file = name, %error, "cannot read the gossip clocks; recent events may be delivered again");
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        let places = [read(bytes.get(..PLACE)), read(bytes.get(PLACE..2 * PLACE))];
        let clocks = places.into_iter().flatten().fold(Clocks::default(), later);
        // The newest slot stays intact while the other is written.
        let turn = u64::from(places[0] == Some(clocks));
        Ok(ClockFile {
            file: disk.open(name)?,
            clocks,
            turn,
        })
    }

    pub fn clocks(&self) -> Clocks {
        self.clocks
    }

    /// Persists `clocks`, unless the stored ones are later.
    pub fn note(&mut self, clocks: Clocks) -> io::Result<()> {
        let next = later(self.clocks, clocks);
        if next == self.clocks {
            return Ok(());
        }
        self.file
            .write_at(self.turn * PLACE as u64, &written(next))?;
        (self.clocks, self.turn) = (next, 1 - self.turn);
        Ok(())
    }

    /// Makes the stored times survive a power loss, once the directory has been synced too.
    pub async fn sync(&mut self) -> io::Result<()> {
        self.file.sync().await
    }
}

/// The maximum of each clock.
pub(super) fn later(one: Clocks, other: Clocks) -> Clocks {
    Clocks {
        events: one.events.max(other.events),
        questions: one.questions.max(other.questions),
    }
}

fn written(clocks: Clocks) -> Vec<u8> {
    let mut place = codec::encode(VERSION, &(clocks.events, clocks.questions));
    assert_eq!(place.len(), SAID, "a place has one length");
    place.extend_from_slice(&crc32fast::hash(&place).to_le_bytes());
    place
}

/// `None` if the slot was never completely written.
fn read(place: Option<&[u8]>) -> Option<Clocks> {
    let (text, sum) = place?.split_last_chunk::<4>()?;
    if crc32fast::hash(text) != u32::from_le_bytes(*sum) {
        return None;
    }
    let (events, questions) = codec::decode("gossip clocks", VERSION, text).ok()?;
    Some(Clocks { events, questions })
}

#[cfg(test)]
mod tests {
    use super::{ClockFile, PLACE};
    use crate::gossip::tests::TempDirectory;
    use muster_gossip::Clocks;
    use muster_runtime::{Disk, DiskFile, Runtime, tokio::Tokio};

    const NAME: &str = "clocks";

    fn clocks(events: u64, questions: u64) -> Clocks {
        Clocks { events, questions }
    }

    #[test]
    fn what_was_noted_is_found_and_time_does_not_run_back() {
        let dir = TempDirectory::new("clocks");
        let disk = Tokio::disk(&dir.0).unwrap();
        let mut file = ClockFile::open(&disk, NAME).unwrap();
        assert_eq!(file.clocks(), Clocks::default());
        for (noted, found) in [
            ((3, 1), (3, 1)),
            ((7, 0), (7, 1)),
            ((5, 9), (7, 9)),
            ((7, 9), (7, 9)),
            ((8, 9), (8, 9)),
        ] {
            file.note(clocks(noted.0, noted.1)).unwrap();
            file = ClockFile::open(&disk, NAME).unwrap();
            assert_eq!(file.clocks(), clocks(found.0, found.1));
        }
        assert_eq!(
            disk.read(NAME).unwrap().len(),
            2 * PLACE,
            "it does not grow"
        );
    }

    #[test]
    fn a_place_that_is_torn_leaves_the_one_before_and_is_the_next_to_be_written() {
        let dir = TempDirectory::new("clocks-torn");
        let disk = Tokio::disk(&dir.0).unwrap();
        let mut file = ClockFile::open(&disk, NAME).unwrap();
        (1..=4).for_each(|at| file.note(clocks(at, 0)).unwrap());
        // The fourth write is in the second slot.
        disk.open(NAME)
            .unwrap()
            .write_at(PLACE as u64 + 2, &[0xff])
            .unwrap();
        let mut file = ClockFile::open(&disk, NAME).unwrap();
        assert_eq!(file.clocks(), clocks(3, 0));
        file.note(clocks(9, 0)).unwrap();
        disk.open(NAME)
            .unwrap()
            .write_at(PLACE as u64 + 2, &[0xff])
            .unwrap();
        assert_eq!(
            ClockFile::open(&disk, NAME).unwrap().clocks(),
            clocks(3, 0),
            "the good place was left alone"
        );
        disk.create(NAME).unwrap().write_at(0, &[0xff; 5]).unwrap();
        assert_eq!(
            ClockFile::open(&disk, NAME).unwrap().clocks(),
            Clocks::default()
        );
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<(u64, u64)>("gossip clocks");
    }
}
