//! Answers a query about a large service from its full instance list, checking only the rows that changed.

use super::filter::Visibility;
use crate::{Answer, RowFilter, RowVerdict, Rows, Selection, ServiceList};
use muster_acl::Rights;

/// Returns the same result as [`answer_for`](super::answer_for) for the state of `list`, and the selection for the next
/// call. `before` must come from the same `choice` and `rights`.
pub fn answer_from(
    list: &ServiceList,
    choice: &RowFilter,
    rights: &Rights,
    before: &Selection,
) -> (Answer, Selection) {
    let (chooser, sees) = (choice.ready(list.subject.shape()), Visibility::of(rights));
    let selection = before.of_version(&list.instances, |instance| match sees.instance(instance) {
        true if chooser.takes_instance(instance) => RowVerdict::Taken,
        // Not by tags or `filter=`: with those, hidden rows could be read by guessing.
        false if chooser.has_health(&instance.checks) && !rights.is_anonymous() => {
            RowVerdict::Hidden
        }
        true | false => RowVerdict::Unwanted,
    });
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
