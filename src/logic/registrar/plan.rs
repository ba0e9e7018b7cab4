//! What is to be done so that an agent has registered what runs.

use super::services::{CONTAINER_KEY, REGISTRATION_KEY};
use super::{ContainerService, RegistrarOptions, docker_check_id};
use crate::health::CheckResult;
use crate::model::simulation::if_planted;
use crate::model::{CheckStatus, ServiceDefinition};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// A service of a container, as an agent has it registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRegistration {
    /// The ID of its container.
    pub container: String,
    /// See [`ContainerService::signature`].
    pub signature: String,
    /// How the check stands that says what Docker says.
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
    /// Adds a service of the agent. `docker_says` finds how the check of an ID stands.
    pub fn add(
        &mut self,
        registrar: &str,
        id: &str,
        meta: &BTreeMap<String, String>,
        docker_says: impl FnOnce(&str) -> Option<CheckResult>,
    ) {
        let is_own = |signature: &&String| signature.rsplit_once('/').is_some_and(|(whose, _)| whose == registrar);
        match (meta.get(REGISTRATION_KEY).filter(is_own), meta.get(CONTAINER_KEY)) {
            (Some(signature), Some(container)) => {
                let docker_says = docker_says(&docker_check_id(id));
                let registration = ContainerRegistration { container: container.clone(), signature: signature.clone(), docker_says };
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
    /// Removes the service of this ID, if it is there.
    Deregister(String),
    /// Tells a check how it stands.
    Report {
        /// The service that it belongs to.
        service: String,
        /// What Docker says.
        says: CheckResult,
    },
}

impl RegistrationChange {
    /// The ID of the service that is changed.
    pub fn service(&self) -> &str {
        match self {
            RegistrationChange::Register(definition) => &definition.spec.id,
            RegistrationChange::Deregister(service) | RegistrationChange::Report { service, .. } => service,
        }
    }
}

/// A registration that is not made for now.
#[derive(Debug)]
pub(super) struct HeldBack {
    pub signature: String,
    /// The container whose service it is, if the agent gave that up (`CHECK_DEREGISTER_AFTER`): until something changes
    /// about the container. What the agent refused is tried again at the next comparison.
    pub given_up: Option<String>,
}

/// A container that is up.
pub(super) struct UpContainer<'a> {
    pub id: &'a str,
    pub started_at: &'a str,
    pub services: &'a [ContainerService],
}

/// What is to be done.
#[derive(Debug, Default)]
pub(super) struct RegistrationPlan {
    /// In this order.
    pub changes: Vec<RegistrationChange>,
    /// Services that got another ID than theirs, by the new one, with what to say about it.
    pub renamed: BTreeMap<String, String>,
}

/// What is known when a plan is made.
pub(super) struct PlanBasis<'a> {
    pub options: &'a RegistrarOptions,
    pub up: Vec<UpContainer<'a>>,
    /// Containers of which it is not known yet which services they are, or whose services stay though they ended.
    pub untouched: BTreeSet<&'a str>,
    pub registered: &'a RegisteredServices,
    /// Registrations that are not made for now, by their ID.
    pub held_back: &'a BTreeMap<String, HeldBack>,
}

struct WantedService<'a> {
    container: &'a str,
    service: Cow<'a, ContainerService>,
}

impl PlanBasis<'_> {
    /// The services of containers that are gone go first, so that nothing new is announced beside what is dead. Those
    /// that only change their ID go last, so that they are never missing.
    pub fn plan(mut self) -> RegistrationPlan {
        self.up.sort_by(|a, b| (a.started_at, a.id).cmp(&(b.started_at, b.id)));
        let (wanted, renamed) = self.wanted();
        let up: BTreeSet<&str> = self.up.iter().map(|container| container.id).collect();
        let own = &self.registered.own;
        let surplus = own.iter().filter(|(id, has)| !wanted.contains_key(*id) && !self.untouched.contains(has.container.as_str()));
        let (moved, gone): (Vec<_>, Vec<_>) = surplus.partition(|(_, has)| up.contains(has.container.as_str()));
        let remove = |id: &String| RegistrationChange::Deregister(id.clone());
        let mut changes: Vec<_> = gone.into_iter().map(|(id, _)| remove(id)).collect();
        changes.extend(self.left_behind(&wanted).map(remove));
        for (id, WantedService { service, .. }) in &wanted {
            // After a loss of power a service may be back without its check: then it is registered again.
            let is_whole = |has: &&ContainerRegistration| {
                if_planted!("container-without-check" => return true);
                has.docker_says.is_some() || service.docker_says.is_none()
            };
            let has = own.get(id).filter(|has| has.signature == service.signature()).filter(is_whole);
            if has.is_none() {
                if self.held_back.get(id).is_some_and(|held| held.signature == service.signature()) {
                    continue;
                }
                changes.push(RegistrationChange::Register(Box::new(service.definition.clone())));
            }
            let told = own.get(id).and_then(|has| has.docker_says.as_ref());
            if let Some(says) = service.docker_says.as_ref().filter(|says| is_change(told, says)) {
                changes.push(RegistrationChange::Report { service: id.clone(), says: says.clone() });
            }
        }
        changes.extend(moved.into_iter().map(|(id, _)| remove(id)));
        RegistrationPlan { changes, renamed }
    }

    /// Each service under an ID of its own. Of two that ask for one, that of the container which was started first gets
    /// it.
    fn wanted(&self) -> (BTreeMap<String, WantedService<'_>>, BTreeMap<String, String>) {
        let (mut wanted, mut renamed) = (BTreeMap::<String, WantedService<'_>>::new(), BTreeMap::new());
        for container in &self.up {
            for service in container.services {
                let id = &service.definition.spec.id;
                let holder = match wanted.get(id) {
                    Some(other) => Some(format!("container {}", short(other.container))),
                    None => self.holder(container.id, service),
                };
                let Some(holder) = holder else {
                    wanted.insert(id.clone(), WantedService { container: container.id, service: Cow::Borrowed(service) });
                    continue;
                };
                let other = format!("{id}:{}:{}", short(container.id), service.port);
                renamed.insert(other.clone(), format!("service ID {id:?} is taken by {holder}: registered as {other:?}"));
                let service = Cow::Owned(service.renamed(&other, &self.options.registrar));
                wanted.insert(other, WantedService { container: container.id, service });
            }
        }
        (wanted, renamed)
    }

    /// Who has a service's ID already, of those that this plan does not decide about.
    fn holder(&self, container: &str, service: &ContainerService) -> Option<String> {
        let id = &service.definition.spec.id;
        let waiting = self.registered.own.get(id).map(|has| has.container.as_str());
        if let Some(other) = waiting.filter(|other| *other != container && self.untouched.contains(other)) {
            return Some(format!("container {}", short(other)));
        }
        // Under the usual ID nobody but registrator registers: the new registration takes the place of its old one.
        let is_foreign = service.is_id_chosen && self.registered.others.contains(id);
        is_foreign.then(|| "a service that is not a container's".to_owned())
    }

    /// What registrator registered for containers of this host that do not run any more (`cleanup`).
    fn left_behind(&self, wanted: &BTreeMap<String, WantedService<'_>>) -> impl Iterator<Item = &String> {
        let others = self.registered.others.iter().filter(|_| self.options.rules.cleanup);
        let is_of_registrator = |id: &str| {
            let rest = id.strip_prefix(self.options.host.as_str()).and_then(|rest| rest.strip_prefix(':'));
            let parts = rest.map(|rest| rest.strip_suffix(":udp").unwrap_or(rest)).and_then(|rest| rest.split_once(':'));
            parts.is_some_and(|(name, port)| !name.is_empty() && port.parse::<u16>().is_ok())
        };
        let left: Vec<&String> = others.filter(|id| is_of_registrator(id) && !wanted.contains_key(*id)).collect();
        left.into_iter()
    }
}

/// The output of a check that passes is not told again: it changes with each probe.
fn is_change(told: Option<&CheckResult>, says: &CheckResult) -> bool {
    told.is_none_or(|told| told.status != says.status || (says.status != CheckStatus::Passing && told.output != says.output))
}

fn short(container: &str) -> &str {
    container.get(..12).unwrap_or(container)
}
