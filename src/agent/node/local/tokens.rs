//! Which token writes a registration to the catalog.
//!
//! | write | tokens, tried in this order until one is allowed |
//! |---|---|
//! | the node | the agent's |
//! | a service or check with a token | that one |
//! | one without | the token for its source, a file or a container; the default token; the agent's |
//! | a removal | the agent's, the one that it was registered with, those for files and containers, the default token |

use super::driver::RegistrationDriver;
use muster_config::AgentTokenKind;
use muster_model::{Requester, Secret};
use muster_node::local::REGISTRATION_KEY;
use muster_node::local::{LocalView, NODE_MAINTENANCE, RegistrationOrigin};
use muster_runtime::Runtime;
use muster_state::CatalogCommand;
use std::collections::BTreeMap;

/// The tokens that rows were registered with. A removal needs them after the registration is gone.
#[derive(Debug, Default)]
pub struct RegisteredTokens {
    /// For rows present at the last full sync, or written since.
    current: BTreeMap<RegisteredRow, Secret>,
    /// The same for the sync before, for removals delayed by an outage.
    previous: BTreeMap<RegisteredRow, Secret>,
    /// Whether ACLs hid rows of the node from the last full sync.
    was_filtered: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RegisteredRow {
    Service(String),
    Check(String),
}

impl RegisteredTokens {
    /// Warns once when full syncs begin to miss rows.
    pub(super) fn note_filtered(&mut self, filtered: bool) {
        if !std::mem::replace(&mut self.was_filtered, filtered) && filtered {
            tracing::warn!(
                "the agent token does not see all services of this node, so stale ones may stay in the catalog: use a node identity"
            );
        }
    }

    /// Called when a full sync has reached the servers.
    pub(super) fn begin_round(&mut self, view: &LocalView) {
        let services = view.services.iter().filter_map(|(id, one)| {
            Secret::given(&one.token).map(|token| (RegisteredRow::Service(id.to_string()), token))
        });
        let checks = view.checks.iter().filter_map(|(id, one)| {
            Secret::given(&one.definition.token)
                .map(|token| (RegisteredRow::Check(id.to_string()), token))
        });
        self.previous = std::mem::replace(&mut self.current, services.chain(checks).collect());
    }
}

impl<R: Runtime> RegistrationDriver<R> {
    /// The identities that try `command`, in order. `own` is its registration's token.
    pub(super) fn writers(&self, command: &CatalogCommand, own: Option<Secret>) -> Vec<Requester> {
        let (access, view) = (self.router.access(), self.local.view());
        let mut known = self.tokens.lock().expect("no panic while held");
        let of_kind = |kind| access.token(kind).map(Requester::Token);
        let removers = |row| {
            let own = known
                .current
                .get(&row)
                .or(known.previous.get(&row))
                .cloned()
                .map(Requester::Token);
            vec![
                Some(access.itself()),
                own,
                of_kind(AgentTokenKind::FileRegistration),
                of_kind(AgentTokenKind::Containers),
                Some(access.or_default(None)),
            ]
        };
        let writers =
            match command {
                CatalogCommand::DeregisterNode { .. } => vec![Some(access.itself())],
                CatalogCommand::DeregisterService { service, .. } => {
                    removers(RegisteredRow::Service(service.clone()))
                }
                CatalogCommand::DeregisterCheck { check, .. } => {
                    removers(RegisteredRow::Check(check.clone()))
                }
                CatalogCommand::Register {
                    service: None,
                    checks,
                    ..
                } if checks.is_empty() => vec![Some(access.itself())],
                CatalogCommand::Register {
                    service, checks, ..
                } => {
                    match own {
                        Some(own) => {
                            known.current.extend(service.iter().map(|service| {
                                (RegisteredRow::Service(service.id.clone()), own.clone())
                            }));
                            known.current.extend(checks.iter().map(|check| {
                                (RegisteredRow::Check(check.id.clone()), own.clone())
                            }));
                            // Maintenance mode outlasts the token of the operator who enabled it.
                            let is_maintenance = service.is_none()
                                && checks.iter().all(|check| check.id == NODE_MAINTENANCE);
                            vec![
                                Some(Requester::Token(own)),
                                is_maintenance.then(|| access.itself()),
                            ]
                        }
                        None => {
                            let service_id = service
                                .as_ref()
                                .map_or_else(|| &checks[0].service_id, |service| &service.id);
                            let of_check = || {
                                view.checks
                                    .get(checks.first()?.id.as_str())
                                    .map(|check| check.origin)
                            };
                            let service = view.services.get(service_id.as_str());
                            let origin = service.map(|service| service.origin).or_else(of_check);
                            let is_of_container = service
                                .is_some_and(|it| it.spec.meta.contains_key(REGISTRATION_KEY));
                            let of_source = match origin {
                                Some(RegistrationOrigin::File) => {
                                    of_kind(AgentTokenKind::FileRegistration)
                                }
                                _ if is_of_container => of_kind(AgentTokenKind::Containers),
                                _ => None,
                            };
                            let agent = if service_id.is_empty() {
                                Some(access.itself())
                            } else {
                                of_kind(AgentTokenKind::Agent)
                            };
                            vec![of_source, Some(access.or_default(None)), agent]
                        }
                    }
                }
            };
        let mut writers: Vec<Requester> = writers.into_iter().flatten().collect();
        writers.dedup();
        writers
    }
}
