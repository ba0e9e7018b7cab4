//! The instance list of a large service, updated incrementally from one state to another.

use super::instance_list::chunk_rows;
use super::{Instance, InstanceList, ListBuilder, Query, RowFilter, RowShape};
use muster_model::simulation::reached;
use muster_state::nodes::fold;
use muster_state::recent_changes::{ChangeCursor, ChangedPlace, is_large};
use muster_state::{IndexMarks, State};
use std::ops::Range;
use std::sync::Arc;

/// Which instances a list has, and in which form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListSubject {
    /// In lower case.
    service: Arc<str>,
    with_checks: bool,
}

impl ListSubject {
    /// The shape of its rows for a filter.
    pub fn shape(&self) -> RowShape {
        if self.with_checks {
            RowShape::Instances
        } else {
            RowShape::CatalogServices
        }
    }

    /// Whether `query` may select from this list.
    pub(crate) fn is_source_of(&self, query: &Query) -> bool {
        let (Query::HealthService { service, .. } | Query::CatalogService { service, .. }) = query
        else {
            return false;
        };
        fold(service) == self.service
    }

    fn marks(&self, state: &State) -> IndexMarks {
        let services = state.services();
        let marks = if self.with_checks {
            services.marks_of_health(&self.service)
        } else {
            services.marks_of_rows(&self.service)
        };
        marks.at_least(state.restored_at())
    }

    fn put(&self, list: &mut ListBuilder<'_>, state: &State, place: Option<&ChangedPlace>) {
        for seat in super::catalog::seats_at(state, &self.service, place) {
            list.put(if self.with_checks {
                seat.with_checks()
            } else {
                seat.without_checks()
            });
        }
    }
}

impl Query {
    /// [`large_list`](Query::large_list), unless the reader may see none of its rows.
    pub fn large_list_for(
        &self,
        state: &State,
        rights: &muster_acl::Rights,
    ) -> Option<(ListSubject, &RowFilter)> {
        let list = self.large_list(state);
        list.filter(|(subject, _)| super::size::may_read_any(state, &subject.service, rights))
    }

    /// The list that this query filters, if it reads the instances of a service that is large in `state`.
    pub fn large_list(&self, state: &State) -> Option<(ListSubject, &RowFilter)> {
        let (Query::HealthService { service, choice } | Query::CatalogService { service, choice }) =
            self
        else {
            return None;
        };
        let with_checks = matches!(self, Query::HealthService { .. });
        is_large(state.services().count_named(service)).then(|| {
            (
                ListSubject {
                    service: fold(service),
                    with_checks,
                },
                choice,
            )
        })
    }
}

/// All instances of a service in one state. It keeps nothing else of that state alive.
#[derive(Debug)]
pub struct ServiceList {
    /// The service and the kind of rows in the list.
    pub subject: ListSubject,
    /// By node and ID.
    pub instances: InstanceList,
    /// Index marks for results derived from it.
    pub marks: IndexMarks,
    cursor: ChangeCursor,
}

/// A range of rows that differs in another state, and the change responsible.
type Difference = (Range<usize>, ChangedPlace);

/// How a [`ServiceList`] is going to be made.
#[derive(Debug)]
pub struct ListPlan {
    subject: ListSubject,
    /// A list from another state, with its differences.
    base: Option<(Arc<ServiceList>, Vec<Difference>)>,
    /// Estimated rows to copy.
    pub rows: usize,
}

impl ServiceList {
    /// Whether the list is current for `state`.
    pub fn is_of(&self, state: &State) -> bool {
        self.cursor.position() == state.service_cursor(&self.subject.service).position()
    }

    /// Whether it reflects a later state than `other`.
    pub fn is_newer_than(&self, other: &ServiceList) -> bool {
        self.cursor.position() > other.cursor.position()
    }

    fn differences(&self, state: &State) -> Option<Vec<Difference>> {
        let places = self
            .cursor
            .changes_to(&state.service_cursor(&self.subject.service))?;
        Some(
            places
                .into_iter()
                .map(|place| (self.rows_at(&place), place))
                .collect(),
        )
    }

    fn rows_at(&self, place: &ChangedPlace) -> Range<usize> {
        let order = |row: &Instance| {
            let by_id = || {
                place
                    .id
                    .as_deref()
                    .map_or(std::cmp::Ordering::Equal, |id| row.service.id().cmp(id))
            };
            row.service.folded_node().cmp(&place.node).then_with(by_id)
        };
        self.instances.count_before(|row| order(row).is_lt())
            ..self.instances.count_before(|row| order(row).is_le())
    }
}

impl ListPlan {
    /// Plans the list for `state`. Starts from `known`, which must have the same subject, if the changes in between are
    /// tracked.
    pub fn new(subject: ListSubject, known: Option<Arc<ServiceList>>, state: &State) -> ListPlan {
        let base = known.and_then(|known| {
            known
                .differences(state)
                .map(|differences| (known, differences))
        });
        let instances = state.services().count_named(&subject.service);
        let rows = base.as_ref().map_or(instances, |(known, differences)| {
            let added = instances.saturating_sub(known.instances.len());
            added
                + differences
                    .iter()
                    .map(|(rows, _)| rows.len() + chunk_rows())
                    .sum::<usize>()
        });
        ListPlan {
            subject,
            base,
            rows,
        }
    }

    /// Builds the list and returns the number of rows copied. `state` must be the one that it was planned for.
    pub fn carry_out(self, state: &State) -> (ServiceList, usize) {
        let ListPlan { subject, base, .. } = self;
        reached("updated-answer", base.is_some());
        let made = match &base {
            Some((known, differences)) => updated(known, differences, state),
            None => {
                let mut list = ListBuilder::new(InstanceList::EMPTY);
                subject.put(&mut list, state, None);
                list.finish()
            }
        };
        let (instances, copied) = made.expect("the rows that differ were found in this list");
        let (marks, cursor) = (subject.marks(state), state.service_cursor(&subject.service));
        (
            ServiceList {
                subject,
                instances,
                marks,
                cursor,
            },
            copied,
        )
    }
}

fn updated(
    known: &ServiceList,
    differences: &[Difference],
    state: &State,
) -> Option<(InstanceList, usize)> {
    let (mut list, mut at) = (ListBuilder::new(&known.instances), 0);
    for (rows, place) in differences {
        list.keep(rows.start - at)?;
        list.skip(rows.len())?;
        known.subject.put(&mut list, state, Some(place));
        at = rows.end;
    }
    list.keep(known.instances.len() - at)?;
    list.finish()
}
