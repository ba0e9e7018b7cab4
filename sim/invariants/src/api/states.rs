//! Laws of the servers' states, checked at every index whether or not a client read there.
//!
//! Q7: a server's state and its reply to a command are the model's, also after a snapshot and in an archive.
//! Q8: when the result of a query changes, its index rises and one of its topics fires.

use super::ModelHistory;
use super::history::Moment;
use crate::replicas::BY_THE_MODEL;
use crate::server_observer::MAX_INSTANCES;
use crate::state_model::{self, StateModel};
use muster_model::{Index, Topic, Touched};
use muster_query::browse::BrowseSubject;
use muster_query::{Answer, Query};
use muster_state::acl::AclCommand;
use muster_state::archive::Tally;
use muster_state::identity::IdentityCommand;
use muster_state::{Command, Reply, Stamped, State};
use sim_record::judgements::judged;
use sim_record::{Record, Violation};
use std::collections::{BTreeMap, BTreeSet};

const ANNOUNCED: &str = "Q8-change-announced";

/// Encoding a state is dear, and so is comparing every server's. Both are done at multiples of this index.
const SAMPLE_EVERY: Index = 32;
/// How often Q8 evaluates a query, for one cluster.
const MAX_EVALUATIONS: usize = 2_000_000;

pub(super) fn differences(record: &Record, history: &ModelHistory) -> Vec<Violation> {
    let by_log: BTreeMap<Index, &Moment> = history
        .moments
        .iter()
        .filter_map(|moment| Some((moment.entry.as_ref()?.index, moment)))
        .collect();
    let mut compared = BTreeSet::new();
    let applied = record
        .states
        .iter()
        .flatten()
        .filter(|(_, _, log, _)| compared.insert(*log) || log.is_multiple_of(SAMPLE_EVERY));
    let applied = applied.map(|(server, at, log, state)| (*at, *server, *log, state));
    let differs = |(at, server, log, state): (_, _, Index, &State)| {
        let model = &by_log.get(&log)?.model;
        let in_archive = || {
            let bytes = state.archived().collect::<Vec<_>>().concat();
            let archived = check_tally(&bytes, state)
                .and_then(|()| State::decode(&bytes).map_err(|error| error.to_string()));
            archived
                .map_or_else(Some, |archived| {
                    model.difference(&StateModel::of(&archived))
                })
                .map(|why| format!("in an archive {why}"))
        };
        let why = model
            .difference(&StateModel::of(state))
            .or_else(|| log.is_multiple_of(SAMPLE_EVERY).then(in_archive)?)?;
        Some(Violation {
            id: BY_THE_MODEL,
            message: format!("at entry {log} of {server}: {why}"),
            at,
        })
    };
    let state = applied
        .chain(
            record
                .loaded
                .iter()
                .map(|(at, server, log, state)| (*at, *server, *log, state)),
        )
        .find_map(differs);

    let mut steps = history
        .steps()
        .filter(|(_, after)| !has_lost_join_token(history, after));
    state
        .into_iter()
        .chain(steps.find_map(wrong_reply))
        .collect()
}

/// Whether `moment` refuses an enrollment whose join token has admitted another node since the leader's own check. The
/// identity model counts the uses, and this model does not.
fn has_lost_join_token(history: &ModelHistory, moment: &Moment) -> bool {
    let enrollment = |moment: &Moment| {
        let entry = moment.entry.as_ref()?;
        let Command::Identity(command) = entry.whole.as_deref()? else {
            return None;
        };
        let IdentityCommand::Enroll { join_token, .. } = &**command else {
            return None;
        };
        Some(((*join_token)?, matches!(entry.reply, Reply::Refused(_))))
    };
    let Some((token, true)) = enrollment(moment) else {
        return false;
    };

    let mut earlier = history.moments.iter().filter(|it| it.at <= moment.at);
    earlier.any(|it| enrollment(it) == Some((token, false)))
}

/// `snapshot inspect` counts the rows that the state has.
fn check_tally(archived: &[u8], state: &State) -> Result<(), String> {
    let mut tally = Tally::default();
    let tables = tally
        .take(archived, &mut |_| ())
        .and_then(|()| tally.finish())
        .map_err(|error| error.to_string())?;
    let counted = ["KVS", "Session"].map(|name| {
        tables
            .iter()
            .find(|it| it.table == name)
            .map_or(0, |it| it.rows as usize)
    });
    let held = [
        state.kv().below(&Default::default()).count(),
        state.sessions().iter().count(),
    ];
    if counted == held {
        Ok(())
    } else {
        Err(format!(
            "an archive has {counted:?} keys and sessions, and the state {held:?}"
        ))
    }
}

fn wrong_reply((before, after): (&Moment, &Moment)) -> Option<Violation> {
    let entry = after
        .entry
        .as_ref()
        .filter(|entry| !matches!(entry.reply, Reply::Superseded { .. }))?;
    // A secondary datacenter rejects changes that do not continue from its position, and then fetches everything.
    let command = entry
        .whole
        .as_deref()
        .filter(|command| !matches!(command, Command::Acl(AclCommand::Replicate(_))))?;
    let is_right = match &after.expected {
        Some(expected) => expected.is(&entry.reply),
        None => {
            before.model.rejects(command, entry.stamp)
                == matches!(entry.reply, Reply::Refused(_) | Reply::Denied(_))
        }
    };
    let message = || {
        format!(
            "at entry {} the reply to {command:?} is {:?}, the model's {:?}",
            entry.index, entry.reply, after.expected
        )
    };
    (!is_right).then(|| Violation {
        id: BY_THE_MODEL,
        message: message(),
        at: entry.at,
    })
}

/// Applies the log to a fresh state, since only that shows which topics each command fires.
pub(crate) fn missed_changes(record: &Record, queries: &[Query]) -> Vec<Violation> {
    let mut state = State::default();
    // Snapshots do not hold the history of keys, which W1 to W6 check.
    let is_of_history = |query: &Query| match query {
        Query::Browse(list) => matches!(
            list.subject,
            BrowseSubject::KeyChanges | BrowseSubject::Deletions(_)
        ),
        _ => matches!(
            query,
            Query::KvChanges { .. }
                | Query::KvIndexAt(_)
                | Query::KvAt { .. }
                | Query::KvListAt { .. }
                | Query::KvHistory { .. }
        ),
    };
    let (others, blocking): (Vec<&Query>, Vec<&Query>) = queries
        .iter()
        .filter(|query| !is_of_history(query))
        .partition(|query| query.topics(&state).is_empty());

    // A sample of the queries keeps the work within bounds.
    let entries = state_model::entries(&record.applied);
    let stride = (entries.len() * blocking.len()).div_ceil(MAX_EVALUATIONS);
    let mut results: Vec<(&Query, Answer)> = blocking
        .into_iter()
        .step_by(stride.max(1))
        .map(|query| (query, query.answer(&state)))
        .collect();

    for (log, entry) in entries {
        if state.services().len() > MAX_INSTANCES {
            break;
        }

        let violation = |query: &Query, why: String| {
            vec![Violation {
                id: ANNOUNCED,
                message: format!("at entry {log} {query:?} {why}"),
                at: entry.at,
            }]
        };
        if let Some(command) = entry.whole.as_deref() {
            let before = state.clone();
            let (_, touched) = state.apply(
                log,
                &Stamped {
                    optional: Default::default(),
                    checksum: None,
                    at: entry.stamp,
                    command: command.clone(),
                },
            );

            judged(ANNOUNCED, results.len());
            for (query, known) in &mut results {
                let now = query.answer(&state);
                if let Some(why) =
                    unannounced(known, &now, || fires(&touched, &query.topics(&before)))
                {
                    return violation(query, format!("{why}, after {command:?}"));
                }
                *known = now;
            }
        }
        let sampled = log
            .is_multiple_of(SAMPLE_EVERY)
            .then(|| State::decode(&state.encode()).ok())
            .flatten();
        for loaded in record
            .loaded
            .iter()
            .filter(|(_, _, index, _)| *index == log)
            .map(|(.., loaded)| loaded)
            .chain(&sampled)
        {
            let once: Vec<(&Query, Answer)> = others
                .iter()
                .map(|query| (*query, query.answer(&state)))
                .collect();
            if let Some((query, known)) = results
                .iter()
                .chain(&once)
                .find(|(query, known)| query.answer(loaded) != *known)
            {
                return violation(
                    query,
                    format!(
                        "has {:?} in a snapshot, and else {known:?}",
                        query.answer(loaded)
                    ),
                );
            }
        }
    }
    Vec::new()
}

fn unannounced(before: &Answer, after: &Answer, is_woken: impl Fn() -> bool) -> Option<String> {
    if after.marks.index < before.marks.index {
        return Some(format!(
            "goes back from index {} to {}",
            before.marks.index, after.marks.index
        ));
    }
    if after.rows == before.rows {
        // A client that has not seen the last change must still get it.
        return (after.marks.changed < before.marks.changed)
            .then(|| format!("forgets its change at index {}", before.marks.changed));
    }
    if after.marks.changed <= before.marks.index {
        return Some(format!(
            "changes, but a client at index {} would wait on",
            before.marks.index
        ));
    }
    (!is_woken()).then(|| "changes, but none of its topics fires".to_owned())
}

fn fires(touched: &Touched, topics: &[Topic]) -> bool {
    let meets = |fired: &Topic, awaited: &Topic| match (fired, awaited) {
        (Topic::Key(key), Topic::KeyPrefix(prefix))
        | (Topic::KeyPrefix(prefix), Topic::Key(key)) => key.starts_with(prefix),
        (Topic::KeyPrefix(one), Topic::KeyPrefix(other)) => {
            one.starts_with(other) || other.starts_with(one)
        }
        _ => fired == awaited,
    };
    touched.is_everything()
        || touched
            .topics()
            .iter()
            .any(|fired| topics.iter().any(|awaited| meets(fired, awaited)))
}

#[cfg(test)]
mod tests {
    use super::unannounced;
    use muster_query::{Answer, Rows};
    use muster_state::IndexMarks;

    #[test]
    fn a_change_needs_a_higher_index_and_a_topic() {
        let keys = |index, keys: &[&str]| {
            Answer::new(
                IndexMarks::at(index),
                Rows::Keys(keys.iter().map(|key| (*key).into()).collect()),
            )
        };
        let is_wrong =
            |after: Answer, fires: bool| unannounced(&keys(5, &["a"]), &after, || fires).is_some();
        assert!(!is_wrong(keys(6, &[]), true) && !is_wrong(keys(5, &["a"]), false));
        assert!(
            is_wrong(keys(6, &[]), false)
                && is_wrong(keys(5, &[]), true)
                && is_wrong(keys(4, &["a"]), true)
        );
    }
}
