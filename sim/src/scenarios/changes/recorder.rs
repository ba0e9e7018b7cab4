//! Records the observations of the `changes` scenario, and holds its archives.

use crate::harness::recorder;
use bytes::Bytes;
use sim_invariants::changes::observed::{
    ChangeObservations, FollowedStream, Reread, Restored, ResumeRequest, Saved, TxnRead,
};
use sim_record::observation::Malformed;
use sim_world::trace_line;

pub use sim_world::now;

/// A shared handle to the recording.
pub type ChangesRecorder = recorder::Recorder<ChangesRecording>;

/// An archive that can be restored.
#[derive(Debug, Clone)]
pub struct Archive {
    /// The archive's bytes.
    pub file: Bytes,
    /// Digest of the state in it.
    pub state: u128,
    /// The archive's values of the keys that have a history.
    pub rows: Vec<(String, String)>,
}

/// The observations and the downloaded archives.
#[derive(Debug, Default)]
pub struct ChangesRecording {
    seen: ChangeObservations,
    archives: Vec<Archive>,
}

impl ChangesRecorder {
    /// Takes everything recorded so far.
    pub fn take(&self) -> ChangeObservations {
        std::mem::take(&mut self.lock().seen)
    }

    /// Records a finished change stream.
    pub fn followed(&self, followed: FollowedStream) {
        trace_line(format_args!("{followed:?}"));
        self.lock().seen.streams.push(followed);
    }

    /// Records an attempt to resume.
    pub fn named(&self, named: ResumeRequest) {
        trace_line(format_args!("{named:?}"));
        self.lock().seen.named.push(named);
    }

    /// Records a reread.
    pub fn reread(&self, reread: Reread) {
        trace_line(format_args!("{reread:?}"));
        self.lock().seen.reread.push(reread);
    }

    /// Records a transaction that read several keys.
    pub fn txn_read(&self, txn_read: TxnRead) {
        self.lock().seen.txn_reads.push(txn_read);
    }

    /// Records a downloaded archive, and keeps it for restores.
    pub fn saved(&self, saved: Saved, archive: Archive) {
        trace_line(format_args!(
            "saved {:?} of index {} at {}",
            saved.freshness, saved.index, saved.invoked
        ));
        let mut recording = self.lock();
        recording.seen.saved.push(saved);
        recording.archives.push(archive);
    }

    /// The archives downloaded so far.
    pub fn archives(&self) -> Vec<Archive> {
        self.lock().archives.clone()
    }

    /// Records an attempt to restore.
    pub fn restored(&self, restored: Restored) {
        trace_line(format_args!("{restored:?}"));
        self.lock().seen.restored.push(restored);
    }

    /// Records a malformed response.
    pub fn malformed(&self, message: String) {
        self.lock()
            .seen
            .malformed
            .push(Malformed { at: now(), message });
    }
}
