//! What the programs of a run write down, and the archives that they share.

use crate::harness::recorder;
use crate::invariants::changes::observed::{ChangeObservations, FollowedStream, Reread, Restored, ResumeRequest, Saved, TxnRead};
use crate::record::observation::Malformed;
use crate::world::trace_line;
use bytes::Bytes;

pub use crate::world::now;

/// The book of a run of changes.
pub type ChangesRecorder = recorder::Recorder<ChangesRecording>;

/// An archive that can be restored.
#[derive(Debug, Clone)]
pub struct Archive {
    /// The file.
    pub file: Bytes,
    /// Digest of the state in it.
    pub state: u128,
    /// The keys that clients' accounts are kept of, and what they hold.
    pub rows: Vec<(String, String)>,
}

/// What is in it.
#[derive(Debug, Default)]
pub struct ChangesRecording {
    seen: ChangeObservations,
    archives: Vec<Archive>,
}

impl ChangesRecorder {
    /// Everything so far.
    pub fn take(&self) -> ChangeObservations {
        std::mem::take(&mut self.lock().seen)
    }

    /// A follower stopped listening.
    pub fn followed(&self, followed: FollowedStream) {
        trace_line(format_args!("{followed:?}"));
        self.lock().seen.streams.push(followed);
    }

    /// A follower named an index, and was answered.
    pub fn named(&self, named: ResumeRequest) {
        trace_line(format_args!("{named:?}"));
        self.lock().seen.named.push(named);
    }

    /// A follower read anew.
    pub fn reread(&self, reread: Reread) {
        trace_line(format_args!("{reread:?}"));
        self.lock().seen.reread.push(reread);
    }

    /// A transaction read several keys.
    pub fn txn_read(&self, txn_read: TxnRead) {
        self.lock().seen.txn_reads.push(txn_read);
    }

    /// An archive was fetched.
    pub fn saved(&self, saved: Saved, archive: Archive) {
        trace_line(format_args!("saved {:?} of index {} at {}", saved.freshness, saved.index, saved.invoked));
        let mut recording = self.lock();
        recording.seen.saved.push(saved);
        recording.archives.push(archive);
    }

    /// The archives that there are.
    pub fn archives(&self) -> Vec<Archive> {
        self.lock().archives.clone()
    }

    /// An archive was sent, and answered or given up.
    pub fn restored(&self, restored: Restored) {
        trace_line(format_args!("{restored:?}"));
        self.lock().seen.restored.push(restored);
    }

    /// An answer makes no sense.
    pub fn malformed(&self, message: String) {
        self.lock().seen.malformed.push(Malformed { at: now(), message });
    }
}
