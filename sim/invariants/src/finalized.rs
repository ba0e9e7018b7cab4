//! E4: a new format level comes into force only after every voter has run the new release. One that is down counts too.

use super::state_model::entries;
use muster_model::FormatLevel;
use muster_state::Command;
use sim_record::judgements::judged;
use sim_record::observation::Applied;
use sim_record::{Record, Violation};

const ID: &str = "E4-finalize-waits";

pub(super) fn violation(record: &Record) -> Option<Violation> {
    let raise = entries(&record.applied)
        .into_values()
        .find(|it| finalizes(it))?;
    let (_, voter_sets) = record.voters.range(..raise.index).next_back()?;
    judged(ID, 1);

    let mut voters = voter_sets.iter().flatten();
    let older = voters.find(|id| record.upgraded.get(id).is_none_or(|at| *at > raise.at))?;
    let message = format!(
        "entry {} finalizes the upgrade, but the voter {older} has only run the previous release",
        raise.index
    );
    Some(Violation {
        id: ID,
        message,
        at: raise.at,
    })
}

fn finalizes(entry: &Applied) -> bool {
    matches!(entry.whole.as_deref(), Some(Command::RaiseFormat(level)) if *level > FormatLevel::PREVIOUS)
}
