//! Resolves check ID collisions between services, since an agent runs one check per ID.
//!
//! Example: `orders` and `users` both define a check `health`. The first, of `orders`, is listed as `health` and the
//! other as `health:users`. A TTL check cannot be renamed this way, because clients update it by ID.

use super::change::LocalError;
use super::registry::Local;
use super::view::{Embedding, LocalCheck, RegistrationOrigin};
use muster_model::{CheckDefinition, Probe, ServiceDefinition};
use std::collections::BTreeMap;

/// The owner of a check ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IdHolder {
    /// The service's ID; empty for the node.
    pub service: String,
    pub embedding: Embedding,
}

impl IdHolder {
    pub fn of(check: &CheckDefinition, embedding: Embedding) -> IdHolder {
        IdHolder {
            service: check.service_id.clone(),
            embedding,
        }
    }

    fn of_registered(check: &LocalCheck) -> IdHolder {
        IdHolder::of(&check.definition, check.embedding)
    }

    /// Whether both refer to the same check. A standalone check may move between its node and a service, so that a
    /// client can correct its owner.
    pub fn is_same_as(&self, other: &IdHolder) -> bool {
        let moves = [self, other]
            .iter()
            .all(|holder| holder.embedding == Embedding::Alone);
        self.service == other.service
            || moves && (self.service.is_empty() || other.service.is_empty())
    }
}

/// Persisted HTTP registrations of checks that have not been restored yet, by ID.
pub(super) type StoredIds = BTreeMap<String, IdHolder>;

/// A check that needs an ID assigned.
pub(super) struct IdRequest<'a> {
    pub check: &'a mut CheckDefinition,
    pub embedding: Embedding,
}

impl<'a> IdRequest<'a> {
    /// The requests for a service's checks. Also sets each check's service.
    pub fn of_service(
        definition: &'a mut ServiceDefinition,
    ) -> impl Iterator<Item = IdRequest<'a>> {
        let ServiceDefinition { spec, checks, .. } = definition;
        checks.iter_mut().map(|check| {
            check.service_id.clone_from(&spec.id);
            IdRequest {
                check,
                embedding: Embedding::InService,
            }
        })
    }
}

/// The holder of an ID assigned within the current batch.
struct GivenId {
    holder: IdHolder,
    /// The ID that it requested.
    wanted: String,
}

impl Local {
    /// Assigns IDs to checks that are being registered over HTTP.
    pub(super) fn give_ids(&self, requests: Vec<IdRequest<'_>>) -> Result<(), LocalError> {
        give_ids(requests, |id, _| {
            self.view
                .any_check(id)
                .map(|check| IdHolder::of_registered(check))
        })
    }

    /// Assigns IDs to all checks from definition files. Earlier file definitions are ignored, so that a restart and a
    /// reload give the same IDs. A TTL check also wins over a `stored` check, which is renamed ([`Local::free_id`]) so
    /// that the agent can start.
    pub(super) fn give_file_ids(
        &self,
        requests: Vec<IdRequest<'_>>,
        stored: &StoredIds,
    ) -> Result<(), LocalError> {
        give_ids(requests, |id, wanted| {
            let registered = self.view.any_check(id).filter(|check| {
                check.origin != RegistrationOrigin::File
                    || check.definition.service_id == wanted.service_id
            });
            let stored = || stored.get(id).filter(|_| !keeps_id(wanted)).cloned();
            registered
                .map(|check| IdHolder::of_registered(check))
                .or_else(stored)
        })
    }

    /// An alternative ID for a check whose own is taken; `None` for a node check.
    pub(super) fn free_id(&self, check: &CheckDefinition) -> Option<String> {
        let is_free = |id: &String| self.view.any_check(id).is_none();
        (!check.service_id.is_empty())
            .then(|| candidates(check).find(is_free))
            .flatten()
    }
}

/// `health`, `health:users`, `health:users:2` and so on.
fn candidates(check: &CheckDefinition) -> impl Iterator<Item = String> {
    let with_service = format!("{}:{}", check.id, check.service_id);
    let numbered = with_service.clone();
    [check.id.clone(), with_service]
        .into_iter()
        .chain((2u32..).map(move |n| format!("{numbered}:{n}")))
}

/// Whether a check cannot be renamed: clients update it by ID, or it has no service ID to append.
fn keeps_id(check: &CheckDefinition) -> bool {
    matches!(check.probe, Probe::Ttl { .. }) || check.service_id.is_empty()
}

/// Renames file checks that collide with TTL checks registered over HTTP. Services keep updating those by ID, so one
/// service's heartbeats would otherwise keep another alive.
pub(super) fn make_way_for_heartbeats<'a>(
    services: &mut [ServiceDefinition],
    checks: &mut [CheckDefinition],
    stored: impl Iterator<Item = &'a CheckDefinition>,
) {
    let is_ttl = |check: &CheckDefinition| matches!(check.probe, Probe::Ttl { .. });
    let reported: BTreeMap<&str, &str> = stored
        .filter(|check| is_ttl(check))
        .map(|check| (&*check.id, &*check.service_id))
        .collect();
    let make_way = |check: &mut CheckDefinition, service: &str| {
        if is_ttl(check)
            && !service.is_empty()
            && reported
                .get(&*check.id)
                .is_some_and(|other| *other != service)
        {
            check.id = format!("{}:{service}", check.id);
        }
    };
    for ServiceDefinition { spec, checks, .. } in services {
        checks
            .iter_mut()
            .for_each(|check| make_way(check, &spec.id));
    }
    for check in checks {
        let service = check.service_id.clone();
        make_way(check, &service);
    }
}

/// Assigns IDs to a batch of checks. `registered` returns an ID's current holder.
fn give_ids(
    mut requests: Vec<IdRequest<'_>>,
    registered: impl Fn(&str, &CheckDefinition) -> Option<IdHolder>,
) -> Result<(), LocalError> {
    let mut given: BTreeMap<String, GivenId> = BTreeMap::new();
    // Checks that cannot be renamed go first.
    requests.sort_by_key(|request| !keeps_id(request.check));
    for IdRequest { check, embedding } in requests {
        let holder = IdHolder::of(check, embedding);
        let known = |id: &str| registered(id, check).map(|other| other.is_same_as(&holder));
        // Of two definitions of one check, the later wins.
        let is_given_away = |id: &str| {
            given
                .get(id)
                .is_some_and(|given| given.wanted != check.id || !given.holder.is_same_as(&holder))
        };
        let id = if !keeps_id(check) {
            // A re-registered check keeps its ID, even if the requested one is free by now.
            let own = candidates(check)
                .take(2)
                .find(|id| known(id) == Some(true) && !is_given_away(id));
            let free =
                || candidates(check).find(|id| known(id) != Some(false) && !is_given_away(id));
            own.or_else(free)
                .expect("there are more candidates than checks")
        } else if known(&check.id) != Some(false) && !is_given_away(&check.id) {
            check.id.clone()
        } else {
            let other = given
                .get(&check.id)
                .map(|given| given.holder.clone())
                .or_else(|| registered(&check.id, check));
            return Err(LocalError::CheckIdTaken {
                id: check.id.clone(),
                holder: other.map(|other| other.service).unwrap_or_default(),
            });
        };
        given.insert(
            id.clone(),
            GivenId {
                holder,
                wanted: std::mem::replace(&mut check.id, id),
            },
        );
    }
    Ok(())
}
