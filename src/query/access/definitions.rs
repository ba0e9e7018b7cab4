//! Masks the definitions of the checks that a token may read but not write.
//!
//! A server does it, so no agent holds a secret for a token that may not see it. `filter=` cannot select a definition.

use crate::{Instance, InstanceList, Query, Rows};
use muster_acl::{Resource, Rights, WriteScope};
use muster_state::State;
use muster_state::checks::{Check, CheckTable};
use muster_state::nodes::fold;
use muster_state::txn::TxnRow;
use std::sync::Arc;

/// Replaces the checks in the results of one state by their masked copies.
#[derive(Clone, Copy)]
pub(super) struct DefinitionMask<'a> {
    checks: &'a CheckTable,
    rights: &'a Rights,
}

impl<'a> DefinitionMask<'a> {
    pub(super) fn new(state: &'a State, rights: &'a Rights) -> DefinitionMask<'a> {
        let checks = state.checks();
        DefinitionMask { checks, rights }
    }

    pub(super) fn apply(self, rows: &mut Rows) {
        if self.rights.is_unrestricted() || !self.checks.has_secrets() {
            return;
        }

        let masked = |check: &Check| self.masked(check);
        match rows {
            Rows::Checks(checks) => replace(checks, masked),
            Rows::CheckHistories(rows) => replace(rows.iter_mut().map(|it| &mut it.check), masked),
            Rows::Instances(instances) => replace_in(instances, masked),
            // A prepared query may run with a token that is not its caller's, also in another datacenter.
            Rows::Executed(Ok(found)) => {
                replace_in(&mut found.instances, |check| self.checks.masked(check));
            }
            Rows::WholeNode(Some(found)) => replace(&mut found.checks, masked),
            Rows::WholeNodes(nodes) => {
                replace(nodes.iter_mut().flat_map(|it| &mut it.checks), masked);
            }
            // These are masked as they are built.
            Rows::Txn(_) | Rows::Page(_) => {}
            Rows::WholeNode(None)
            | Rows::Executed(Err(_))
            | Rows::Entry(_)
            | Rows::Entries(_)
            | Rows::Keys(_)
            | Rows::Changes { .. }
            | Rows::Nodes(_)
            | Rows::ServiceNames(_)
            | Rows::NodeServices(_)
            | Rows::Sessions(_)
            | Rows::Located(_)
            | Rows::PreparedQueries(_)
            | Rows::Acl(_)
            | Rows::Auth(_)
            | Rows::Absent
            | Rows::Autopilot(_)
            | Rows::Usage(_)
            | Rows::WebLogin(_)
            | Rows::Trust(_)
            | Rows::OutsideWindow(_)
            | Rows::Explained(_)
            | Rows::Partial(_)
            | Rows::Grant(_) => {}
        }
    }

    /// `None` if the token sees the instance as it is.
    pub(super) fn instance(self, instance: &Instance) -> Option<Instance> {
        let masked = |check: &Check| self.masked(check);
        let differs = instance.checks.iter().any(|it| masked(it).is_some());
        differs.then(|| {
            let mut instance = instance.clone();
            replace(&mut instance.checks, masked);
            instance
        })
    }

    fn masked(self, check: &Check) -> Option<&'a Arc<Check>> {
        let masked = self.checks.masked(check)?;
        (!may_write(check, self.rights)).then_some(masked)
    }
}

/// A row of a transaction as `rights` show it, if that differs. A later operation may have changed the state's row.
pub(super) fn masked_txn_row(row: &TxnRow, rights: &Rights) -> Option<TxnRow> {
    match row {
        TxnRow::Check(check) if !may_write(check, rights) => {
            Some(TxnRow::Check(Arc::new(check.masked()?)))
        }
        TxnRow::Check(_) | TxnRow::Entry(_) | TxnRow::Node(_) | TxnRow::Service(_) => None,
    }
}

fn may_write(check: &Check, rights: &Rights) -> bool {
    match check.service_id() {
        "" => rights.allows(Resource::Node.write(), check.node().as_str()),
        _ => rights.allows(Resource::Service.write(), check.service_name()),
    }
}

fn replace<'r, 'a>(
    checks: impl IntoIterator<Item = &'r mut Arc<Check>>,
    masked: impl Fn(&Check) -> Option<&'a Arc<Check>>,
) {
    for check in checks {
        if let Some(copy) = masked(check) {
            *check = copy.clone();
        }
    }
}

fn replace_in<'a>(instances: &mut InstanceList, masked: impl Fn(&Check) -> Option<&'a Arc<Check>>) {
    instances.change(|rows| replace(rows.iter_mut().flat_map(|it| &mut it.checks), masked));
}

/// Whose definitions a list shows unmasked.
///
/// It leaves out the rules for names without a secret. Otherwise no two agents would share a list, since each may write
/// its own node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DefinitionScope {
    nodes: WriteScope,
    services: WriteScope,
}

impl DefinitionScope {
    /// Nothing is masked.
    pub(crate) const ALL: DefinitionScope = DefinitionScope {
        nodes: WriteScope::ALL,
        services: WriteScope::ALL,
    };

    /// For a query that tokens share. It holds only for `state`.
    pub(crate) fn of(query: &Query, state: &State, rights: &Rights) -> DefinitionScope {
        let checks = state.checks();
        if rights.is_unrestricted() || !checks.has_secrets() {
            return DefinitionScope::ALL;
        }

        let of_nodes = || match checks.has_secrets_of_service("") {
            true => rights.write_scope(Resource::Node, |name| checks.has_secrets_of_node(name)),
            false => WriteScope::ALL,
        };
        let of_service = |service: &str| {
            let service = fold(service);
            match checks.has_secrets_of_service(&service) {
                true => rights.write_scope(Resource::Service, |name| *name == *service),
                false => WriteScope::ALL,
            }
        };
        let has_secrets = |name: &str| checks.has_secrets_of_service(name);

        let (nodes, services) = match query {
            Query::HealthService { service, .. } => (of_nodes(), of_service(service)),
            Query::HealthChecks { service, .. } => (WriteScope::ALL, of_service(service)),
            Query::HealthState { .. } => (
                of_nodes(),
                rights.write_scope(Resource::Service, has_secrets),
            ),
            Query::CatalogService { .. }
            | Query::CatalogServices { .. }
            | Query::CatalogNodes { .. }
            | Query::KvGet { .. }
            | Query::KvList { .. }
            | Query::KvKeys { .. } => return DefinitionScope::ALL,
            Query::ExecutePrepared { .. } => (WriteScope::none(), WriteScope::none()),
            _ => (
                rights.write_scope(Resource::Node, |_| true),
                rights.write_scope(Resource::Service, |_| true),
            ),
        };
        DefinitionScope { nodes, services }
    }
}

#[cfg(test)]
mod tests {
    use super::DefinitionScope;
    use crate::access::tests::{apply, read, register, rights};
    use crate::{Query, RowFilter};
    use muster_model::NodeName;
    use muster_state::{State, TxnRead};

    /// The node `db` and its service `pg` have a check with a secret each.
    fn state() -> State {
        let checks = r#""Service":{"Service":"pg"},"Checks":[
            {"Name":"n","Definition":{"HTTP":"http://db/?key=of-node"}},
            {"Name":"s","ServiceID":"pg","Definition":{"HTTP":"http://db/","Body":"of-service"}}]"#;
        let mut state = State::default();
        apply(&mut state, register("db", checks));
        state
    }

    fn health_of(service: &str) -> Query {
        let (service, choice) = (service.to_owned(), RowFilter::default());
        Query::HealthService { service, choice }
    }

    #[test]
    fn a_definition_is_unmasked_only_for_who_may_write_its_check() {
        let get = |check: &str| TxnRead::Check {
            node: NodeName::parse("db").unwrap(),
            check: check.to_owned(),
        };
        let queries = [
            health_of("pg"),
            Query::HealthState {
                state: "any".to_owned(),
                choice: RowFilter::default(),
            },
            Query::HealthHistory {
                service: "pg".to_owned(),
            },
            Query::WholeCatalog,
            Query::Txn {
                reads: vec![get("n"), get("s")],
            },
        ];

        for (writes, sees) in [
            ("service:web:write node:other:write", [false, false]),
            ("node:db:write", [true, false]),
            ("service:pg:write", [false, true]),
        ] {
            let rights = rights(&format!("node_prefix::read service_prefix::read {writes}"));
            for query in &queries {
                let shown = format!("{:?}", read(query, &state(), &rights));
                let found = ["of-node", "of-service"].map(|secret| shown.contains(secret));
                assert_eq!(found, sees, "{writes}: {query:?}");
            }
        }
    }

    #[test]
    fn tokens_share_a_list_unless_they_differ_about_a_check_with_a_secret() {
        let scope =
            |state: &State, rules| DefinitionScope::of(&health_of("pg"), state, &rights(rules));
        let state = state();

        let reader = scope(&state, "");
        assert_eq!(reader, scope(&state, "node:n7:write service:web:write"));
        assert_ne!(reader, scope(&state, "node:db:write"));
        assert_ne!(reader, scope(&state, "service_prefix:p:write"));

        let writer = scope(&state, "node_prefix::write service_prefix::write");
        assert_eq!(writer, DefinitionScope::ALL);
        assert_eq!(scope(&State::default(), ""), DefinitionScope::ALL);
    }
}
