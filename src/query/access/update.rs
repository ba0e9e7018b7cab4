//! Answers a query about a large service from its full instance list, checking only the rows that changed.

use super::definitions::DefinitionMask;
use super::filter::Visibility;
use crate::{Answer, Instance, RowFilter, RowVerdict, Rows, Selection, ServiceList};
use muster_acl::Rights;
use muster_state::State;

/// Returns the same result as [`answer_for`](super::answer_for) for `state`, which is that of `list`, and the selection
/// for the next call. `before` must come from the same `choice` and `rights`.
pub fn answer_from(
    list: &ServiceList,
    state: &State,
    choice: &RowFilter,
    rights: &Rights,
    before: &Selection,
) -> (Answer, Selection) {
    let (chooser, sees) = (choice.ready(list.subject.shape()), Visibility::of(rights));
    let judge = |instance: &Instance| match sees.instance(instance) {
        true if chooser.takes_instance(instance) => RowVerdict::Taken,
        // Not by tags or `filter=`: with those, hidden rows could be read by guessing.
        false if chooser.has_health(&instance.checks) && !rights.is_anonymous() => {
            RowVerdict::Hidden
        }
        true | false => RowVerdict::Unwanted,
    };
    let mask = DefinitionMask::new(state, rights);
    let selection = before.of_version_as(&list.instances, judge, |row| mask.instance(row));
    let (marks, rows) = (
        list.marks.at_least(rights.changed_at()),
        Rows::Instances(selection.taken()).into(),
    );
    (
        Answer {
            marks,
            rows,
            filtered: selection.hides_rows(),
        },
        selection,
    )
}
