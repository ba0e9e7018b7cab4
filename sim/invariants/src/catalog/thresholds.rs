//! C12: after each run, an HTTP check has the status that its consecutive results and its thresholds give.

use super::observed::{CatalogObservations, EndpointAnswer};
use super::truth::{GroundTruth, at_most};
use super::ttl::is_disturbed;
use crate::Availability;
use muster_checker::Nanos;
use muster_model::CheckStatus;
use sim_plan::catalog::{EndpointBehavior, HttpTiming};
use sim_record::Violation;
use sim_record::judgements::judges;

const ID: &str = "C12-thresholds";

/// From a run's end to the sample that shows its result.
const SAMPLED_WITHIN: Nanos = 80_000_000;

pub(super) fn violations(
    seen: &CatalogObservations,
    availability: &Availability,
) -> Vec<Violation> {
    let all = GroundTruth::all(seen);
    all.filter_map(|truth| violation(seen, availability, &truth))
        .collect()
}

fn violation(
    seen: &CatalogObservations,
    availability: &Availability,
    truth: &GroundTruth<'_>,
) -> Option<Violation> {
    let (http, agent) = (truth.instance.probe.http()?, truth.instance.agent);
    let check = format!("service:{}", truth.instance.id);
    let status_at = |at: Nanos| {
        let mut inside = seen.inside.iter();
        inside
            .rfind(|it| it.at <= at && it.agent == agent && *it.check == *check)?
            .status
    };

    let answers = seen.answers.iter().filter(|it| it.instance == truth.number);
    let answers = Vec::from_iter(answers.copied());
    let deciding = http.successes.max(http.failures) as usize;

    // The runs that decide a status, and the next one.
    answers.windows(deciding + 1).find_map(|window| {
        let (runs, next) = (&window[..deciding], window[deciding]);
        let last = runs[deciding - 1];

        let is_mute = last.behavior == EndpointBehavior::Mute;
        let takes = at_most(http.timeout.as_nanos() as Nanos) * Nanos::from(is_mute);
        let sampled = last.at + takes + SAMPLED_WITHIN;

        // A registration starts the count again, and a troubled agent fails runs by itself.
        let time = runs[0].at..sampled;
        let is_ordered = truth
            .orders()
            .any(|it| it.invoked <= time.end && it.done.is_none_or(|done| done >= time.start));
        let is_excused =
            is_ordered || next.at <= sampled || is_disturbed(availability, agent, &time);
        if !judges(ID, !is_excused) {
            return None;
        }

        let before = status_at(last.at.saturating_sub(1));
        let mut expected = decided_status(runs, http).or(before);
        // A failure never improves a status.
        if !succeeds(&last) {
            expected = expected.max(before);
        }

        let actual = status_at(sampled);
        let results = Vec::from_iter(runs.iter().map(|it| it.behavior));

        (actual != expected).then(|| Violation {
            id: ID,
            message: format!("{check} of {agent} is {actual:?} after {results:?}, with {http:?}"),
            at: sampled,
        })
    })
}

fn succeeds(run: &EndpointAnswer) -> bool {
    matches!(
        run.behavior,
        EndpointBehavior::Well | EndpointBehavior::Busy
    )
}

/// `None` while the last results in a row reach no threshold.
fn decided_status(runs: &[EndpointAnswer], http: HttpTiming) -> Option<CheckStatus> {
    let last = runs.last()?;
    let in_a_row = runs
        .iter()
        .rev()
        .take_while(|it| succeeds(it) == succeeds(last));
    let count = in_a_row.count() as u32;

    match last.behavior {
        EndpointBehavior::Well => (count >= http.successes).then_some(CheckStatus::Passing),
        EndpointBehavior::Busy => (count >= http.successes).then_some(CheckStatus::Warning),
        _ if count >= http.failures => Some(CheckStatus::Critical),
        _ => (count >= http.warnings).then_some(CheckStatus::Warning),
    }
}
