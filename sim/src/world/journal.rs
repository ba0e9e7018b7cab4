//! What happened in a run, in words: what `replay` prints and `explain` chooses from. It is not hashed.

use super::World;
use crate::record::{SUPERVISOR, Violation};

/// What a happening is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// A fault begins or ends.
    Fault,
    /// A scenario's script does something.
    Script,
    /// A server is elected or takes over a snapshot, an agent or a session ends.
    Cluster,
    /// A server votes.
    Vote,
    /// A program's request is over. Only kept if somebody asks for it.
    Request,
}

/// One line of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalEntry {
    /// When it began.
    pub at: u64,
    /// What it is about.
    pub topic: Topic,
    /// What happened.
    pub text: String,
}

/// Violations of one invariant that are kept. A broken state is found again at every entry.
const MAX_ALIKE: usize = 10;

impl World {
    /// Writes down what happens now.
    pub fn note(&mut self, topic: Topic, text: String) {
        self.note_since(self.now(), topic, text);
    }

    /// Writes down what began `at`, and is over now.
    pub fn note_since(&mut self, at: u64, topic: Topic, text: String) {
        self.trace.print(self.now(), SUPERVISOR.0, format_args!("{text}"));
        self.journal.push(JournalEntry { at, topic, text });
    }

    /// The invariant `id` is broken now.
    pub fn fail(&mut self, id: &'static str, message: String) {
        if self.failures.iter().filter(|known| known.id == id).count() < MAX_ALIKE {
            self.failures.push(Violation { id, message, at: self.now() });
        }
    }
}
