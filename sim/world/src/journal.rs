//! The human-readable event log of a run, which `replay` prints and `explain` selects from. It is not hashed.

use super::World;
use sim_record::{SUPERVISOR, Violation};

/// The category of a journal entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// A fault begins or ends.
    Fault,
    /// A scenario's script does something.
    Script,
    /// A server is elected or installs a snapshot, or an agent or a session ends.
    Cluster,
    /// A server votes.
    Vote,
    /// A client's request has finished. Only recorded on demand.
    Request,
    /// Likewise, a request by which the harness probes the cluster. It is no part of the plan.
    Probe,
    /// A user's program logs a line.
    Log,
}

/// One line of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalEntry {
    /// When the event began, in virtual time.
    pub at: u64,
    /// When it ended.
    pub until: u64,
    /// The category.
    pub topic: Topic,
    /// A description of the event.
    pub text: String,
}

/// Violations kept per invariant. A bad state would otherwise be reported again at every entry.
const MAX_ALIKE: usize = 10;

impl World {
    /// Adds an entry for the current time.
    pub fn note(&mut self, topic: Topic, text: String) {
        self.note_since(self.now(), topic, text);
    }

    /// Adds an entry for something that began at `at` and ends now.
    pub fn note_since(&mut self, at: u64, topic: Topic, text: String) {
        self.trace
            .print(self.now(), SUPERVISOR.0, format_args!("{text}"));
        if topic == Topic::Script {
            super::timeline::scripted(self, at, &text);
        }
        self.journal.push(JournalEntry {
            at,
            until: self.now(),
            topic,
            text,
        });
    }

    /// Records a violation of the invariant `id`.
    pub fn fail(&mut self, id: &'static str, message: String) {
        if self.failures.iter().filter(|known| known.id == id).count() < MAX_ALIKE {
            self.failures.push(Violation {
                id,
                message,
                at: self.now(),
            });
        }
    }
}
