//! Plans the changes that make an agent's registrations match the running containers.

use super::services::{CONTAINER_KEY, REGISTRATION_KEY};
use super::{ContainerService, RegistrarOptions, docker_check_id};
use muster_health::CheckResult;
use muster_model::simulation::if_planted;
use muster_model::{CheckStatus, ServiceDefinition};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// A container's service as registered with the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRegistration {
    /// The ID of its container.
    pub container: String,
    /// See [`ContainerService::signature`].
    pub signature: String,
    /// The state of the check that mirrors Docker's health status.
    pub docker_says: Option<CheckResult>,
}

/// What an agent has registered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisteredServices {
    /// What this registrar registered, by ID.
    pub own: BTreeMap<String, ContainerRegistration>,
    /// The IDs of all others.
    pub others: BTreeSet<String>,
}

impl RegisteredServices {
    /// Adds a service of the agent. `docker_says` looks up a check's state by ID.
    pub fn add(
        &mut self,
        registrar: &str,
        id: &str,
        meta: &BTreeMap<String, String>,
        docker_says: impl FnOnce(&str) -> Option<CheckResult>,
    ) {
        let is_own = |signature: &&String| {
            signature
                .rsplit_once('/')
                .is_some_and(|(whose, _)| whose == registrar)
        };
        match (
            meta.get(REGISTRATION_KEY).filter(is_own),
            meta.get(CONTAINER_KEY),
        ) {
            (Some(signature), Some(container)) => {
                let docker_says = docker_says(&docker_check_id(id));
                let registration = ContainerRegistration {
                    container: container.clone(),
                    signature: signature.clone(),
                    docker_says,
                };
                self.own.insert(id.to_owned(), registration);
            }
            _ => drop(self.others.insert(id.to_owned())),
        }
    }
}

/// A change to an agent's registrations.
#[derive(Debug, Clone, PartialEq)]
pub enum RegistrationChange {
    /// Registers a service, or replaces the one of its ID with all its checks.
    Register(Box<ServiceDefinition>),
    /// Removes the service of this ID, if it exists.
    Deregister(String),
    /// Updates the check that mirrors Docker's health status.
    Report {
        /// The service that it belongs to.
        service: String,
        /// Docker's health status.
        says: CheckResult,
    },
}

impl RegistrationChange {
    /// The ID of the service that is changed.
    pub fn service(&self) -> &str {
        match self {
            RegistrationChange::Register(definition) => &definition.spec.id,
            RegistrationChange::Deregister(service)
            | RegistrationChange::Report { service, .. } => service,
        }
    }
}

/// A registration that is suppressed for now.
#[derive(Debug)]
pub(super) struct HeldBack {
    pub signature: String,
    /// Set to the container's ID if the agent deregistered the service (`CHECK_DEREGISTER_AFTER`); it then stays
    /// suppressed until the container changes. A rejected one is retried at the next comparison.
    pub given_up: Option<String>,
}

/// A container that is up.
pub(super) struct UpContainer<'a> {
    pub id: &'a str,
    pub started_at: &'a str,
    pub services: &'a [ContainerService],
}

/// The result of planning.
#[derive(Debug, Default)]
pub(super) struct RegistrationPlan {
    /// To be applied in order.
    pub changes: Vec<RegistrationChange>,
    /// Warnings for services whose ID was taken, by their new ID.
    pub renamed: BTreeMap<String, String>,
}

/// The inputs of a plan.
pub(super) struct PlanBasis<'a> {
    pub options: &'a RegistrarOptions,
    pub up: Vec<UpContainer<'a>>,
    /// Containers to leave alone: not inspected yet, or exited with their services kept.
    pub untouched: BTreeSet<&'a str>,
    pub registered: &'a RegisteredServices,
    /// Suppressed registrations, by ID.
    pub held_back: &'a BTreeMap<String, HeldBack>,
}

struct WantedService<'a> {
    container: &'a str,
    service: Cow<'a, ContainerService>,
}

impl PlanBasis<'_> {
    /// Services of dead containers are removed first, so that new ones never appear next to them. Services that only
    /// change their ID are removed last, so that they are never missing.
    pub fn plan(mut self) -> RegistrationPlan {
        self.up
            .sort_by(|a, b| (a.started_at, a.id).cmp(&(b.started_at, b.id)));
        let (wanted, renamed) = self.wanted();
        let up: BTreeSet<&str> = self.up.iter().map(|container| container.id).collect();
        let own = &self.registered.own;
        let surplus = own.iter().filter(|(id, has)| {
            !wanted.contains_key(*id) && !self.untouched.contains(has.container.as_str())
        });
        let (moved, gone): (Vec<_>, Vec<_>) =
            surplus.partition(|(_, has)| up.contains(has.container.as_str()));
        let remove = |id: &String| RegistrationChange::Deregister(id.clone());
        let mut changes: Vec<_> = gone.into_iter().map(|(id, _)| remove(id)).collect();
        changes.extend(self.left_behind(&wanted).map(remove));
        for (id, WantedService { service, .. }) in &wanted {
            // After a power loss a service may come back without its check, and must be registered again.
            let is_whole = |has: &&ContainerRegistration| {
                if_planted!("container-without-check" => return true);
                has.docker_says.is_some() || service.docker_says.is_none()
            };
            let has = own
                .get(id)
                .filter(|has| has.signature == service.signature())
                .filter(is_whole);
            if has.is_none() {
                if self
                    .held_back
                    .get(id)
                    .is_some_and(|held| held.signature == service.signature())
                {
                    continue;
                }
                changes.push(RegistrationChange::Register(Box::new(
                    service.definition.clone(),
                )));
            }
            let reported = own.get(id).and_then(|has| has.docker_says.as_ref());
            if let Some(says) = service
                .docker_says
                .as_ref()
                .filter(|says| is_change(reported, says))
            {
                changes.push(RegistrationChange::Report {
                    service: id.clone(),
                    says: says.clone(),
                });
            }
        }
        changes.extend(moved.into_iter().map(|(id, _)| remove(id)));
        RegistrationPlan { changes, renamed }
    }

    /// The desired services with unique IDs. On a collision, the container that started first wins.
    fn wanted(
        &self,
    ) -> (
        BTreeMap<String, WantedService<'_>>,
        BTreeMap<String, String>,
    ) {
        let (mut wanted, mut renamed) = (
            BTreeMap::<String, WantedService<'_>>::new(),
            BTreeMap::new(),
        );
        for container in &self.up {
            for service in container.services {
                let id = &service.definition.spec.id;
                let holder = match wanted.get(id) {
                    Some(other) => Some(format!("container {}", short(other.container))),
                    None => self.holder(container.id, service),
                };
                let Some(holder) = holder else {
                    wanted.insert(
                        id.clone(),
                        WantedService {
                            container: container.id,
                            service: Cow::Borrowed(service),
                        },
                    );
                    continue;
                };
                let other = format!("{id}:{}:{}", short(container.id), service.port);
                renamed.insert(
                    other.clone(),
                    format!("service ID {id:?} is taken by {holder}: registered as {other:?}"),
                );
                let service = Cow::Owned(service.renamed(&other, &self.options.registrar));
                wanted.insert(
                    other,
                    WantedService {
                        container: container.id,
                        service,
                    },
                );
            }
        }
        (wanted, renamed)
    }

    /// The holder of a service's ID among the registrations outside this plan.
    fn holder(&self, container: &str, service: &ContainerService) -> Option<String> {
        let id = &service.definition.spec.id;
        let waiting = self
            .registered
            .own
            .get(id)
            .map(|has| has.container.as_str());
        if let Some(other) =
            waiting.filter(|other| *other != container && self.untouched.contains(other))
        {
            return Some(format!("container {}", short(other)));
        }
        // Only registrator uses the default ID, so the new registration replaces its old one.
        let is_foreign = service.is_id_chosen && self.registered.others.contains(id);
        is_foreign.then(|| "a service that is not a container's".to_owned())
    }

    /// Registrator's registrations for containers of this host that no longer run (`cleanup`).
    fn left_behind(
        &self,
        wanted: &BTreeMap<String, WantedService<'_>>,
    ) -> impl Iterator<Item = &String> {
        let others = self
            .registered
            .others
            .iter()
            .filter(|_| self.options.rules.cleanup);
        let is_of_registrator = |id: &str| {
            let rest = id
                .strip_prefix(self.options.host.as_str())
                .and_then(|rest| rest.strip_prefix(':'));
            let parts = rest
                .map(|rest| rest.strip_suffix(":udp").unwrap_or(rest))
                .and_then(|rest| rest.split_once(':'));
            parts.is_some_and(|(name, port)| !name.is_empty() && port.parse::<u16>().is_ok())
        };
        let left: Vec<&String> = others
            .filter(|id| is_of_registrator(id) && !wanted.contains_key(*id))
            .collect();
        left.into_iter()
    }
}

/// Whether to report `says`. Output changes of a passing check are skipped, since they come with every probe.
fn is_change(reported: Option<&CheckResult>, says: &CheckResult) -> bool {
    reported.is_none_or(|reported| {
        reported.status != says.status
            || (says.status != CheckStatus::Passing && reported.output != says.output)
    })
}

fn short(container: &str) -> &str {
    container.get(..12).unwrap_or(container)
}
