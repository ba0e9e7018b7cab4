//! S3: at the end, every server's state matches the model of the log, including restores.

use super::state_model::{self, StateModel};
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::judgements::judged;
use sim_record::observation::Applied;
use sim_record::{HostId, Violation};

/// A server's state at the end of a run.
#[derive(Debug, Clone)]
pub struct FinalState {
    /// The server that holds it.
    pub server: HostId,
    /// The last entry it had applied.
    pub log: Index,
    /// The server's state.
    pub model: StateModel,
}

pub(super) fn violations(ends: &[FinalState], applied: &[Applied], at: Nanos) -> Vec<Violation> {
    let mut found = Vec::new();
    state_model::replay_log(applied, |entry, model, _| {
        for end in ends.iter().filter(|end| end.log == entry.index) {
            judged("S3-state-by-the-log", 1);
            if let Some(differs) = model.difference(&end.model) {
                let message = format!("at entry {} of {}: {differs}", end.log, end.server);
                found.push(Violation {
                    id: "S3-state-by-the-log",
                    message,
                    at,
                });
            }
        }
    });
    found
}
