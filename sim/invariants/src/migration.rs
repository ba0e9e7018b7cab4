//! What the laws need to know of a run that starts in a live migration.

use super::availability::with_recovery;
use super::state_model;
use muster_checker::{Action, History, Nanos, Outcome};
use muster_state::migration::MigrationStep;
use muster_state::{Command, Reply};
use sim_plan::outsiders::OLD_SERVER;
use sim_record::observation::Applied;
use sim_record::{Record, Runbook};
use std::ops::Range;

/// Whether `entry` is the switch, from which the keys are in this cluster's log.
pub(crate) fn is_switch(entry: &Applied) -> bool {
    matches!(step_of(entry), Some(MigrationStep::Activate(_)))
}

fn step_of(entry: &Applied) -> Option<&MigrationStep> {
    match (entry.whole.as_deref()?, &entry.reply) {
        (Command::Migration(command), Reply::Done) => Some(&command.step),
        _ => None,
    }
}

/// `history` without the outcomes of the deletes just before the switch, which Q5 checks instead.
///
/// The switch continues from the old cluster's last change. So a later delete that found nothing has no index.
pub(crate) fn with_indexed_deletes(history: &History, old: &Record, record: &Record) -> History {
    let mut history = history.clone();

    let mut switch = None;
    state_model::replay_log(&record.applied, |entry, model, _| {
        if is_switch(entry) {
            switch = Some((model.index_of(entry.index), entry.at));
        }
    });
    let Some((index, switched)) = switch else {
        return history;
    };

    let mut since = switched;
    state_model::replay_log(&old.applied, |entry, model, _| {
        if model.index_of(entry.index) >= index {
            since = since.min(entry.at);
        }
    });

    for operation in &mut history.operations {
        let is_delete = matches!(operation.action, Action::Delete | Action::DeleteCas { .. });
        let is_late = operation.returned().is_some_and(|at| at >= since);
        if is_delete && is_late && operation.invoked <= switched {
            operation.outcome = Outcome::Unknown;
        }
    }
    history
}

/// The times in which requests for keys needed the old cluster, and a fault kept it from serving them.
pub(crate) fn forwarding_outages(record: &Record) -> Vec<Range<Nanos>> {
    let entries = state_model::entries(&record.applied);
    if !entries.values().any(|entry| step_of(entry).is_some()) {
        return Vec::new();
    }
    let switch = entries.values().find(|entry| is_switch(entry));
    let switched = switch.map_or(Nanos::MAX, |entry| entry.at);

    let spans = record.impairments.iter();
    spans
        .filter(|span| span.what.affects(OLD_SERVER) && span.time.start < switched)
        .map(|span| with_recovery(span.time.start..span.time.end.min(switched)))
        .collect()
}

/// The times in which an operator was switching, which pauses requests.
pub(crate) fn pauses(record: &Record) -> Vec<Range<Nanos>> {
    let work = record.operator_work.iter();
    work.filter(|(runbook, _)| *runbook == Runbook::Migrate)
        .map(|(_, time)| time.clone())
        .collect()
}
