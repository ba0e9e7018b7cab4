//! What the views of different tokens have in common: a list, as far as a scope of permissions shows it.

use super::MAX_CONFIRMED_ROWS;
use super::confirmed::ConfirmedList;
use super::wire::{HiddenRows, ViewStamp};
use crate::access::{AccessContext, KEY_LIST};
use crate::{LONG_FROM, Query, catalog, health, is_long, prepared};
use muster_acl::{Denial, ReadScope, Resource, Rights};
use muster_model::simulation::is_planted;
use muster_model::{Index, Secret};
use muster_state::kv::Entry;
use muster_state::queries::Resolved;
use muster_state::{IndexMarks, State};
use std::sync::Arc;

/// Copying this much of a value into a delta takes as long as evaluating a row.
pub(super) const COPIED_BYTES_PER_ROW: usize = 4 << 10;

/// Views with equal lists have the same rows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SharedList {
    pub(super) query: Query,
    nodes: ReadScope,
    /// Of services or keys.
    names: ReadScope,
}

/// A view whose token is resolved.
#[derive(Debug)]
pub struct AuthorizedView {
    pub(super) list: SharedList,
    /// Set if it is a confirmed view.
    pub(super) confirmed: Option<ConfirmedList>,
    /// The permissions that filter the rows: the token's, or those of a prepared query's own.
    rights: Rights,
}

/// A view cannot be served: its token is denied, it is too large, or views do not support its kind of rows. The agent
/// then reads from the servers, which explain a denial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotServed;

/// The cost of evaluating a list from scratch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ViewCost {
    /// In rows of the usual size. It is exact only below [`LONG_FROM`].
    pub rows: usize,
    /// Whether its filter may take seconds.
    pub is_slow: bool,
}

impl ViewCost {
    /// Whether it is too much for a task that serves requests.
    pub fn is_long(self) -> bool {
        self.is_slow || is_long(self.rows)
    }
}

/// Gives every token the same permissions. The checks that differ between tokens have been made.
#[derive(Debug)]
pub(super) struct ListAccess(pub(super) Rights);

impl AccessContext for ListAccess {
    fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
        Ok(self.0.clone())
    }

    fn key_list_policy(&self) -> bool {
        false
    }
}

/// What the rows of a list depend on. It is found without visiting them.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListInputs {
    /// Two states with the same version give the same rows.
    pub(super) version: [Index; 3],
    /// `None` if the indexes change only with the version.
    pub(super) marks: Option<IndexMarks>,
}

impl AuthorizedView {
    /// Resolves the token of `view`. The result holds only for `state`.
    pub fn of(
        view: &Query,
        state: &State,
        access: &dyn AccessContext,
    ) -> Result<AuthorizedView, NotServed> {
        AuthorizedView::resolve(view, state, access).ok_or(NotServed)
    }

    fn resolve(view: &Query, state: &State, access: &dyn AccessContext) -> Option<AuthorizedView> {
        // Consul answers these reads.
        if view.is_confirmed_view() && state.is_following() {
            return None;
        }

        let mut rights = access.rights_of(state, view.viewer()).ok()?;
        let query = match view {
            Query::ViewOf { view, .. } => view.query(),
            other => other.clone(),
        };
        if view.confirmed_list().is_some() && query.may_be_slow() {
            return None;
        }

        let nodes = rights.scope(Resource::Node);
        let (nodes, mut names) = match &query {
            Query::HealthService { service, .. }
            | Query::CatalogService { service, .. }
            | Query::HealthChecks { service, .. } => (nodes, rights.scope_of_service(service)),
            Query::CatalogServices { choice } if choice.takes_all() => {
                (ReadScope::ALL, rights.scope(Resource::Service))
            }
            Query::CatalogServices { .. } | Query::HealthState { .. } => {
                (nodes, rights.scope(Resource::Service))
            }
            Query::CatalogNodes { .. } => (nodes, ReadScope::ALL),

            Query::KvGet { key } if rights.allows(Resource::Key.read(), &**key) => {
                (ReadScope::ALL, ReadScope::ALL)
            }
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => {
                if access.key_list_policy() && !rights.allows(KEY_LIST, &**prefix) {
                    return None;
                }
                let keys = if rights.reads_tree(prefix) {
                    ReadScope::ALL
                } else {
                    rights.scope(Resource::Key)
                };
                (ReadScope::ALL, keys)
            }

            Query::ExecutePrepared { name, .. } => {
                let Resolved::Query(stored) = state.queries().resolve(name) else {
                    return None;
                };
                // The order by distance differs between clients, and changes with every coordinate.
                if !stored.spec.service.near.is_empty() {
                    return None;
                }
                // A view does not follow the lock's key.
                if stored.spec.lock().is_some() {
                    return None;
                }
                if let Some(token) = Secret::given(&stored.spec.token) {
                    rights = access.rights_of(state, &token).ok()?;
                }
                (
                    rights.scope(Resource::Node),
                    rights.scope(Resource::Service),
                )
            }

            // The query has the token's secret, so no other token shares it.
            Query::Acl(_) => (ReadScope::ALL, ReadScope::ALL),
            _ => return None,
        };
        if is_planted("view-shared-by-all-tokens") {
            names = ReadScope::ALL;
        }

        let list = SharedList {
            query,
            nodes,
            names,
        };
        let confirmed = view.confirmed_list().cloned();
        Some(AuthorizedView {
            list,
            confirmed,
            rights,
        })
    }

    /// An upper bound, since any update may need a full scan.
    pub fn cost(&self, state: &State) -> ViewCost {
        let weight = |entry: &Arc<Entry>| 1 + entry.value.len() / COPIED_BYTES_PER_ROW;

        let query = &self.list.query;
        let rows = match query {
            Query::KvGet { key } => state.kv().get(key).map_or(1, weight),
            Query::KvList { prefix } => state.kv().below(prefix).take(LONG_FROM).map(weight).sum(),
            Query::ExecutePrepared { name, execution } => {
                let service = prepared::service_of(state, name, &execution.segment);
                service.map_or(1, |service| state.services().count_named(&service))
            }
            _ => query.extent(state).map_or(1, |extent| extent.rows),
        };

        let is_slow = query.may_be_slow();
        ViewCost { rows, is_slow }
    }

    /// The permissions with which the list is evaluated for all who share it.
    pub(super) fn list_access(&self) -> ListAccess {
        let sees_all = self.list.nodes == ReadScope::ALL && self.list.names == ReadScope::ALL;
        ListAccess(if sees_all {
            Rights::UNRESTRICTED
        } else {
            self.rights.without_holder()
        })
    }

    /// Adds what differs between the tokens that share a list.
    pub(super) fn stamp(&self, marks: IndexMarks, hidden: HiddenRows, state: &State) -> ViewStamp {
        // A list also changes when the token's permissions do.
        let marks = match self.list.query {
            Query::KvGet { .. } | Query::ExecutePrepared { .. } | Query::Acl(_) => marks,
            _ => marks.at_least(self.rights.changed_at()),
        };
        // Anonymous callers are not told that results were filtered.
        let hidden = if self.rights.is_anonymous() {
            HiddenRows::None
        } else {
            hidden
        };

        ViewStamp {
            marks,
            hidden,
            restored_at: state.restored_at(),
        }
    }
}

impl SharedList {
    /// `None` for a result that is cheap to evaluate each time.
    pub(super) fn inputs(&self, state: &State) -> Option<ListInputs> {
        let (services, kv) = (state.services(), state.kv());
        let of_marks = |marks: IndexMarks| ((marks.changed, 0), Some(marks));

        let ((first, second), marks) = match &self.query {
            Query::HealthService { service, .. } => of_marks(services.marks_of_health(service)),
            Query::CatalogService { service, .. } => of_marks(services.marks_of_rows(service)),
            Query::CatalogServices { choice } if choice.takes_all() => {
                let marks = IndexMarks::at(services.index());
                ((services.marks_of_list().changed, 0), Some(marks))
            }
            Query::CatalogServices { .. } => of_marks(catalog::marks_of_chosen_services(state)),
            Query::CatalogNodes { .. } => of_marks(IndexMarks::at(state.nodes().index())),
            Query::HealthState { choice, .. } => of_marks(health::marks_of_state(state, choice)),
            Query::HealthChecks { service, choice } => {
                let marks = health::marks_of_checks(state, service, choice);
                (
                    (marks.changed, services.marks_of_health(service).changed),
                    Some(marks),
                )
            }

            Query::KvList { prefix } | Query::KvKeys { prefix, .. }
                if self.names == ReadScope::ALL =>
            {
                of_marks(kv.marks_below(prefix, kv.latest_below(prefix)))
            }
            // The indexes cover only visible keys.
            Query::KvList { .. } | Query::KvKeys { .. } => (kv.version(), None),

            Query::ExecutePrepared { name, execution } => {
                let service = prepared::service_of(state, name, &execution.segment)?;
                (
                    (
                        state.queries().index(),
                        services.marks_of_health(&service).changed,
                    ),
                    None,
                )
            }
            _ => return None,
        };

        let restored_at = state.restored_at();
        Some(ListInputs {
            version: [first, second, restored_at],
            marks: marks.map(|marks| marks.at_least(restored_at)),
        })
    }
}

impl ConfirmedList {
    /// Whether evaluating it would visit more rows than a confirmed view may have.
    pub(super) fn is_too_long(&self, state: &State) -> bool {
        let services = state.services();

        let rows = match self {
            ConfirmedList::Health(service)
            | ConfirmedList::Instances(service)
            | ConfirmedList::ChecksOf(service, _) => services.count_named(service),
            ConfirmedList::Prepared(name) => {
                let service = prepared::service_of(state, name, "");
                service.map_or(0, |service| services.count_named(&service))
            }
            ConfirmedList::Names(choice) if choice.takes_all() => 0,
            ConfirmedList::Names(_) => services.len(),
            ConfirmedList::Nodes(_) => state.nodes().len(),
            ConfirmedList::ChecksIn(word, _) => {
                health::count_up_to(state, word, MAX_CONFIRMED_ROWS + 1)
            }
            ConfirmedList::Entries(prefix) | ConfirmedList::Keys(prefix, _) => {
                state.kv().count_below(prefix)
            }
            ConfirmedList::Entry(_) => 1,
        };
        rows > MAX_CONFIRMED_ROWS
    }
}
