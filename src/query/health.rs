//! Health queries: checks, and instances with their checks.

use super::catalog::{PlacedInstance, seats};
use super::visible::SkippedRows;
use super::{Answer, CheckHistory, LONG_FROM, RowFilter, RowShape, Rows, VisibleRows};
use muster_model::CatalogStatus;
use muster_model::simulation::visited;
use muster_state::checks::Check;
use muster_state::nodes::{Node, fold};
use muster_state::services::Service;
use muster_state::{IndexMarks, State};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state name that matches checks of any status.
pub(super) const ANY: &str = "any";

/// The instances of a service, each with its node's checks and its own.
pub(super) fn service(
    state: &State,
    name: &str,
    choice: &RowFilter,
    visible: &dyn VisibleRows,
) -> Answer {
    let skipped = SkippedRows::default();
    let chooser = choice.ready(RowShape::Instances);
    let is_visible = |node: &Node, service: &Service| visible.has_instance(node, service);
    let instances = seats(state, name)
        // One hidden row that matches settles the header, and the others need not be built.
        .filter(|seat| !skipped.has_any() || is_visible(seat.node, seat.service))
        .map(PlacedInstance::with_checks)
        .filter(|instance| chooser.takes_instance(instance))
        .filter(|instance| skipped.keeps(is_visible(&instance.node, &instance.service)))
        .collect();
    skipped.answer(
        state.services().marks_of_health(name),
        Rows::Instances(instances),
    )
}

/// The checks of a service's instances, without those of their nodes.
pub(super) fn checks(
    state: &State,
    name: &str,
    choice: &RowFilter,
    visible: &dyn VisibleRows,
) -> Answer {
    let skipped = SkippedRows::default();
    let chooser = choice.ready(RowShape::Checks);
    let mut checks: Vec<Arc<Check>> = Vec::new();
    for seat in seats(state, name) {
        checks.extend(
            seat.own
                .iter()
                .filter(|check| chooser.takes_check(Some(seat.node), check))
                .filter(|check| skipped.keeps(visible.has_check(check)))
                .cloned(),
        );
    }
    checks.sort_by(|one, other| one.place().cmp(&other.place()));
    skipped.answer(marks_of_checks(state, name, choice), Rows::Checks(checks))
}

pub(super) fn marks_of_checks(state: &State, name: &str, choice: &RowFilter) -> IndexMarks {
    let marks = state.services().marks_of_checks(name);
    let (table, changed) = match choice.node_meta.is_empty() {
        true => (state.checks().index(), marks.changed),
        false => (
            state.checks().index().max(state.nodes().index()),
            marks
                .changed
                .max(state.services().marks_of_rows(name).changed),
        ),
    };
    IndexMarks {
        index: table.max(changed),
        changed,
    }
}

/// The checks that affect a service, with their status changes. Each node check appears once.
pub(super) fn history(state: &State, name: &str, visible: &dyn VisibleRows) -> Answer {
    let mut checks = BTreeMap::new();
    let mut seats = seats(state, name)
        .filter(|seat| visible.has_instance(seat.node, seat.service))
        .peekable();
    while let Some(seat) = seats.next() {
        let next = seats.peek();
        let is_last_of_node = next.is_none_or(|next| !Arc::ptr_eq(next.node, seat.node));
        let above = if is_last_of_node { seat.above } else { &[] };

        let rows = above.iter().chain(seat.own);
        checks.extend(rows.map(|check| (check.place(), (seat.service.name(), check))));
    }

    let rows = checks.into_values().map(|(service, check)| CheckHistory {
        service: service.clone(),
        check: check.clone(),
        changes: state.histories().of(check).to_vec(),
    });
    Answer::new(
        state.services().marks_of_health(name),
        Rows::CheckHistories(rows.collect()),
    )
}

/// The checks with the status `word`.
pub(super) fn state(
    state: &State,
    word: &str,
    choice: &RowFilter,
    visible: &dyn VisibleRows,
) -> Answer {
    let skipped = SkippedRows::default();
    let chooser = choice.ready(RowShape::Checks);
    let by_node = !choice.node_meta.is_empty();
    let takes = |check: &&Arc<Check>| {
        visited(1);
        let node = if by_node {
            state.nodes().at(check.folded_node())
        } else {
            None
        };
        chooser.takes_check(node.map(|node| &**node), check)
            && skipped.keeps(visible.has_check(check))
    };
    let checks = match word {
        ANY => state.checks().iter().filter(takes).cloned().collect(),
        word => state
            .checks()
            .standing(&CatalogStatus::parse(word))
            .filter(takes)
            .cloned()
            .collect(),
    };
    skipped.answer(marks_of_state(state, choice), Rows::Checks(checks))
}

/// The number of checks with the status `word`. If they must be counted, stops once the list is long.
pub(super) fn count_in(state: &State, word: &str) -> usize {
    count_up_to(state, word, LONG_FROM)
}

/// The same, stopping at `enough`.
pub(super) fn count_up_to(state: &State, word: &str, enough: usize) -> usize {
    match word {
        ANY => state.checks().len(),
        word => state
            .checks()
            .standing(&CatalogStatus::parse(word))
            .take(enough)
            .count(),
    }
}

pub(super) fn marks_of_state(state: &State, choice: &RowFilter) -> IndexMarks {
    let nodes = if choice.node_meta.is_empty() {
        0
    } else {
        state.nodes().index()
    };
    IndexMarks::at(state.checks().index().max(nodes))
}

/// The checks of a node and of its instances.
pub(super) fn node(
    state: &State,
    name: &str,
    choice: &RowFilter,
    visible: &dyn VisibleRows,
) -> Answer {
    let skipped = SkippedRows::default();
    let chooser = choice.ready(RowShape::Checks);
    let folded = fold(name);
    let there = state.nodes().at(&folded).is_some();
    let checks = state
        .checks()
        .on(&folded)
        .inspect(|_| visited(1))
        .filter(|check| chooser.takes_check(None, check))
        .filter(|check| skipped.keeps(visible.has_check(check)))
        .cloned()
        .collect();
    let marks = state.nodes().marks_of_checks(&folded);
    let index = if there {
        marks.index
    } else {
        marks.index.max(state.checks().index())
    };
    skipped.answer(IndexMarks { index, ..marks }, Rows::Checks(checks))
}
