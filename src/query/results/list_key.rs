//! What the results of different tokens have in common: a list, as far as a scope of permissions shows it.

use crate::access::{DefinitionScope, KEY_LIST};
use crate::{Query, catalog, health, prepared};
use muster_acl::{ReadScope, Resource, Rights};
use muster_model::Index;
use muster_model::simulation::is_planted;
use muster_state::{IndexMarks, State};
use std::cmp::Ordering;

/// Readers with equal keys get the same rows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListKey {
    pub(crate) query: Query,
    pub(super) scope: ListScope,
}

/// The permissions on which the rows of a list depend.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListScope {
    /// The readable nodes, the readable services or keys, and the unmasked definitions of checks.
    Names(ReadScope, ReadScope, DefinitionScope),
    /// All permissions of one token, and whether listing keys needs `key:list`. It orders lists by an address, so
    /// nothing may depend on their order.
    Token(RightsIdentity, bool),
}

/// Equal for clones. It holds the permissions, so that their address is not reused.
#[derive(Debug, Clone)]
pub(super) struct RightsIdentity(pub(super) Rights);

impl PartialEq for RightsIdentity {
    fn eq(&self, other: &RightsIdentity) -> bool {
        self.0.is_same_as(&other.0)
    }
}

impl Eq for RightsIdentity {}

impl PartialOrd for RightsIdentity {
    fn partial_cmp(&self, other: &RightsIdentity) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RightsIdentity {
    fn cmp(&self, other: &RightsIdentity) -> Ordering {
        self.0.identity().cmp(&other.0.identity())
    }
}

impl ListScope {
    pub(super) const ALL: ListScope =
        ListScope::Names(ReadScope::ALL, ReadScope::ALL, DefinitionScope::ALL);

    /// `None` if `rights` are denied the query, or if its rows depend on more than the readable names.
    pub(super) fn of_names(
        query: &Query,
        state: &State,
        rights: &Rights,
        key_list_policy: bool,
    ) -> Option<ListScope> {
        let nodes = || rights.scope(Resource::Node);
        let services = || rights.scope(Resource::Service);

        let (nodes, mut names) = match query {
            Query::HealthService { service, .. }
            | Query::CatalogService { service, .. }
            | Query::HealthChecks { service, .. } => (nodes(), rights.scope_of_service(service)),
            Query::CatalogServices { choice } if choice.takes_all() => (ReadScope::ALL, services()),
            Query::CatalogServices { .. }
            | Query::HealthState { .. }
            | Query::ExecutePrepared { .. } => (nodes(), services()),
            Query::CatalogNodes { .. } => (nodes(), ReadScope::ALL),

            Query::KvGet { key } if rights.allows(Resource::Key.read(), &**key) => {
                (ReadScope::ALL, ReadScope::ALL)
            }
            Query::KvList { prefix } | Query::KvKeys { prefix, .. } => {
                if key_list_policy && !rights.allows(KEY_LIST, &**prefix) {
                    return None;
                }
                let keys = if rights.reads_tree(prefix) {
                    ReadScope::ALL
                } else {
                    rights.scope(Resource::Key)
                };
                (ReadScope::ALL, keys)
            }
            _ => return None,
        };
        if is_planted("view-shared-by-all-tokens") {
            names = ReadScope::ALL;
        }

        let definitions = DefinitionScope::of(query, state, rights);
        Some(ListScope::Names(nodes, names, definitions))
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

impl ListKey {
    /// Whether tokens share it, whose permission to ask has been checked.
    pub(super) fn is_shared(&self) -> bool {
        matches!(self.scope, ListScope::Names(..))
    }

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
                if self.scope == ListScope::ALL =>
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
            query => (query.extent(state)?.version, None),
        };

        let restored_at = state.restored_at();
        Some(ListInputs {
            version: [first, second, restored_at],
            marks: marks.map(|marks| marks.at_least(restored_at)),
        })
    }
}
