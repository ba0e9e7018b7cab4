//! Syncs an agent's registrations with the services of the running containers.
//!
//! Docker events only trigger an inspection, since they may be late, duplicated or lost. The inspection is
//! authoritative. A full comparison, on each connection and periodically, catches missed events.

use super::plan::{HeldBack, PlanBasis, UpContainer};
use super::services::services_on;
use super::{
    Container, ContainerRegistration, ContainerService, ListedContainer, RegisteredServices,
    RegistrarOptions, RegistrationChange, docker_check_id,
};
use muster_config::DeregisterMode;
use muster_model::{Deadline, Instant, Machine};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

/// Maximum tracked containers; the same as an agent's service limit.
const MAX_CONTAINERS: usize = 16_384;

/// Delay of the next comparison after a failure.
const RETRY: Duration = Duration::from_secs(5);

/// An input to the registrar.
#[derive(Debug, Clone)]
pub enum RegistrarInput {
    /// The Docker event stream is connected.
    Connected,
    /// The event stream was lost.
    Disconnected,
    /// An event for the container with this ID.
    Changed(String),
    /// The result of [`RegistrarOutput::Compare`].
    Compared {
        /// The request's number.
        round: u64,
        /// The running containers and the registered services; `None` on failure.
        found: Option<(Vec<ListedContainer>, RegisteredServices)>,
    },
    /// The result of [`RegistrarOutput::Inspect`].
    Inspected {
        /// The container's ID.
        container: String,
        /// The request's number.
        look: u64,
        /// The container; `None` if Docker does not know it, and an error if the request failed.
        found: Result<Option<Box<Container>>, ()>,
    },
    /// The result of [`RegistrarOutput::Apply`]: the rejected services with reasons, or an error if the agent is
    /// unreachable.
    Applied(Result<Vec<(String, String)>, String>),
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq)]
pub enum RegistrarOutput {
    /// List the running containers, then the registered services.
    Compare {
        /// Echoed in the result.
        round: u64,
    },
    /// Inspect a container.
    Inspect {
        /// The container's ID.
        container: String,
        /// Echoed in the result.
        look: u64,
    },
    /// Apply these changes in order. No others are issued until they complete.
    Apply(Vec<RegistrationChange>),
    /// Log a warning.
    Warn(String),
}

/// A container that was running at its last inspection.
#[derive(Debug, Default)]
struct KnownContainer {
    /// Its list entry when a comparison last had it inspected.
    listed: ListedContainer,
    facts: Option<Container>,
    services: Vec<ContainerService>,
    /// The inspection in flight.
    look: Option<u64>,
    /// An event arrived after that inspection started.
    is_stale: bool,
    /// It failed, and its services stay (`deregister = "on-success"`).
    has_failed: bool,
}

/// The registrar's current exclusive activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegistrarPhase {
    /// The registered services are unknown.
    Blind,
    /// The registered services are known.
    Ready,
    /// A full comparison is in flight.
    Comparing(u64),
    /// Changes are in flight.
    Applying,
}

/// The state machine that registers containers' services.
#[derive(Debug)]
pub struct Registrar {
    options: RegistrarOptions,
    /// The host's address. `None` once the agent's address has turned out to be that of a container.
    host: Option<IpAddr>,
    phase: RegistrarPhase,
    is_connected: bool,
    known: BTreeMap<String, KnownContainer>,
    registered: RegisteredServices,
    /// Services that the agent rejected or deregistered, by ID.
    held_back: BTreeMap<String, HeldBack>,
    /// Active warnings, by service.
    told: BTreeMap<String, String>,
    next_comparison: Option<Instant>,
    /// Since when there has been input that may require changes.
    unsettled: Option<Instant>,
    next_number: u64,
    outputs: VecDeque<RegistrarOutput>,
}

impl Registrar {
    /// A registrar with no known containers.
    pub fn new(options: RegistrarOptions) -> Registrar {
        Registrar {
            host: Some(options.host_address),
            options,
            phase: RegistrarPhase::Blind,
            is_connected: false,
            known: BTreeMap::new(),
            registered: RegisteredServices::default(),
            held_back: BTreeMap::new(),
            told: BTreeMap::new(),
            next_comparison: None,
            unsettled: None,
            next_number: 0,
            outputs: VecDeque::new(),
        }
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Starts a full comparison if one is due and can run.
    fn compare_if_due(&mut self, now: Instant) {
        let is_free = matches!(self.phase, RegistrarPhase::Blind | RegistrarPhase::Ready);
        if self.is_connected && is_free && self.next_comparison.is_some_and(|at| at <= now) {
            let round = self.number();
            (self.phase, self.next_comparison) = (RegistrarPhase::Comparing(round), None);
            self.outputs.push_back(RegistrarOutput::Compare { round });
        }
    }

    fn disconnect(&mut self) {
        self.is_connected = false;
        self.next_comparison = None;
        if let RegistrarPhase::Comparing(_) = self.phase {
            self.phase = RegistrarPhase::Blind;
        }
        for container in self
            .known
            .values_mut()
            .filter(|container| container.look.is_some())
        {
            // It is inspected again when it appears in the next list.
            (container.look, container.is_stale, container.listed) =
                (None, false, ListedContainer::default());
        }
    }

    fn compared(
        &mut self,
        now: Instant,
        round: u64,
        found: Option<(Vec<ListedContainer>, RegisteredServices)>,
    ) {
        if self.phase != RegistrarPhase::Comparing(round) {
            return;
        }
        self.phase = RegistrarPhase::Blind;
        let Some((running, registered)) = found else {
            self.next_comparison = Some(now + RETRY);
            return;
        };
        self.phase = RegistrarPhase::Ready;
        self.next_comparison = Some(now + self.options.rules.resync);
        self.take_registered(registered);
        self.check_host(&running);
        self.take_list(running);
    }

    /// Published ports are not at the agent's address if that belongs to a container. The list shows this before any
    /// service is registered.
    fn check_host(&mut self, running: &[ListedContainer]) {
        let Some(host) = self
            .host
            .filter(|_| self.options.rules.ip.is_none())
            .map(|host| host.to_string())
        else {
            return;
        };
        if !running.iter().any(|listed| listed.has_address(&host)) {
            return;
        }
        self.host = None;
        self.derive(self.known.keys().cloned().collect());
        if !self.options.rules.internal {
            self.outputs.push_back(RegistrarOutput::Warn(format!(
                "the agent's address {host} is a container's, so services are registered at their containers' addresses, and those \
                 in the host's network not at all; to register published ports, give the host's address as -advertise or ip"
            )));
        }
    }

    fn take_registered(&mut self, mut registered: RegisteredServices) {
        let (held_back, known) = (&self.held_back, &self.known);
        self.told.retain(|service, _| {
            registered.own.contains_key(service) || held_back.contains_key(service)
        });
        self.held_back.retain(|_, held| {
            held.given_up
                .as_ref()
                .is_some_and(|container| known.contains_key(container))
        });
        let lost_all = registered.own.is_empty();
        for (id, had) in &self.registered.own {
            let Some(has) = registered.own.get_mut(id) else {
                if !lost_all && self.is_given_up(id, had) {
                    let held = HeldBack {
                        signature: had.signature.clone(),
                        given_up: Some(had.container.clone()),
                    };
                    self.held_back.insert(id.clone(), held);
                }
                continue;
            };
            // The agent may truncate check output, so only the status is compared.
            if has.docker_says.as_ref().map(|says| says.status)
                == had.docker_says.as_ref().map(|says| says.status)
            {
                has.docker_says = had.docker_says.clone();
            }
        }
        self.registered = registered;
    }

    /// Whether a missing service may have been deregistered by its own `CHECK_DEREGISTER_AFTER`.
    fn is_given_up(&self, id: &str, had: &ContainerRegistration) -> bool {
        let services = self
            .known
            .get(&had.container)
            .map(|container| container.services.as_slice())
            .unwrap_or_default();
        let service = services
            .iter()
            .find(|service| service.definition.spec.id == id);
        service.is_some_and(|service| {
            service
                .definition
                .checks
                .iter()
                .any(|check| check.deregister_after.is_some())
        })
    }

    fn take_list(&mut self, running: Vec<ListedContainer>) {
        let ids: BTreeSet<String> = running.iter().map(|listed| listed.id.clone()).collect();
        let ended: Vec<String> = self
            .known
            .keys()
            .filter(|id| !ids.contains(*id))
            .cloned()
            .collect();
        for id in ended {
            let container = &self.known[&id];
            match self.options.rules.deregister {
                // It changed after the list was requested; the inspection in flight decides.
                _ if container.look.is_some() => {}
                DeregisterMode::Always => self.forget(&id),
                DeregisterMode::OnSuccess => self.look_at(&id),
            }
        }
        if self.options.rules.deregister == DeregisterMode::OnSuccess {
            let registered: BTreeSet<String> = self
                .registered
                .own
                .values()
                .map(|has| has.container.clone())
                .collect();
            for id in registered.difference(&ids) {
                if !self.known.contains_key(id) {
                    self.look_at(id);
                }
            }
        }
        for listed in running {
            if self
                .known
                .get(&listed.id)
                .is_none_or(|known| known.listed != listed || known.has_failed)
            {
                self.look_at(&listed.id);
                if let Some(known) = self.known.get_mut(&listed.id) {
                    known.listed = listed;
                }
            }
        }
    }

    /// Inspects a container, or schedules another inspection if one is in flight.
    fn look_at(&mut self, id: &str) {
        if id.is_empty() || (!self.known.contains_key(id) && self.known.len() >= MAX_CONTAINERS) {
            let full =
                format!("more than {MAX_CONTAINERS} containers run: the others are not registered");
            if !id.is_empty() && self.told.insert(String::new(), full.clone()).is_none() {
                self.outputs.push_back(RegistrarOutput::Warn(full));
            }
            return;
        }
        let look = self.number();
        let container = self.known.entry(id.to_owned()).or_default();
        if container.look.is_some() {
            container.is_stale = true;
            return;
        }
        (container.look, container.is_stale) = (Some(look), false);
        self.outputs.push_back(RegistrarOutput::Inspect {
            container: id.to_owned(),
            look,
        });
    }

    fn inspected(
        &mut self,
        now: Instant,
        id: &str,
        look: u64,
        found: Result<Option<Box<Container>>, ()>,
    ) {
        let Some(container) = self
            .known
            .get_mut(id)
            .filter(|container| container.look == Some(look))
        else {
            return;
        };
        container.look = None;
        let is_stale = std::mem::take(&mut container.is_stale);
        match found {
            Err(()) => {
                container.listed = ListedContainer::default();
                self.next_comparison = self.next_comparison.map(|at| at.min(now + RETRY));
            }
            Ok(found) => self.learn(id, found),
        }
        if is_stale {
            self.look_at(id);
        }
    }

    fn learn(&mut self, id: &str, found: Option<Box<Container>>) {
        match found {
            Some(facts) if facts.is_up() => {
                let Some(container) = self.known.get_mut(id) else {
                    return;
                };
                container.has_failed = false;
                if !container.listed.agrees_with(&facts) {
                    container.listed = ListedContainer::default();
                }
                if container.facts.as_ref() == Some(&*facts) {
                    return;
                }
                let services = std::mem::take(&mut container.services);
                services
                    .iter()
                    .for_each(|service| drop(self.held_back.remove(&service.definition.spec.id)));
                container.facts = Some(*facts);
                self.derive([self.guests_of(id), vec![id.to_owned()]].concat());
            }
            // It failed: exit codes above 127 are signals.
            Some(facts)
                if self.options.rules.deregister == DeregisterMode::OnSuccess
                    && matches!(facts.state.exit_code, 1..=127) =>
            {
                if let Some(container) = self.known.get_mut(id) {
                    container.has_failed = true;
                }
            }
            Some(_) | None => self.forget(id),
        }
    }

    /// Drops a container. Those that used its network have none now.
    fn forget(&mut self, id: &str) {
        let guests = self.guests_of(id);
        self.known.remove(id);
        self.derive(guests);
    }

    /// The containers that use this one's network.
    fn guests_of(&self, id: &str) -> Vec<String> {
        let name = self
            .known
            .get(id)
            .and_then(|container| container.facts.as_ref())
            .map(Container::plain_name);
        let uses_it = |container: &KnownContainer| {
            let owner = container.facts.as_ref().and_then(Container::network_owner);
            owner.is_some_and(|owner| owner == id || Some(owner) == name)
        };
        self.known
            .iter()
            .filter(|(_, container)| uses_it(container))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Recomputes the services of these containers.
    fn derive(&mut self, changed: Vec<String>) {
        for id in changed {
            let Some(facts) = self
                .known
                .get(&id)
                .and_then(|container| container.facts.as_ref())
            else {
                continue;
            };
            let network = facts.network_owner().and_then(|owner| self.find(owner));
            let services = services_on(self.host, facts, network, &self.options);
            if let Some(container) = self.known.get_mut(&id) {
                container.services = services;
            }
        }
    }

    /// The container of this ID or name.
    fn find(&self, owner: &str) -> Option<&Container> {
        let by_id = self
            .known
            .get(owner)
            .and_then(|container| container.facts.as_ref());
        by_id.or_else(|| {
            self.known
                .values()
                .filter_map(|container| container.facts.as_ref())
                .find(|facts| facts.plain_name() == owner)
        })
    }

    fn applied(&mut self, now: Instant, outcome: Result<Vec<(String, String)>, String>) {
        if self.phase != RegistrarPhase::Applying {
            return;
        }
        self.phase = RegistrarPhase::Ready;
        match outcome {
            Ok(refused) => {
                for (service, why) in refused {
                    let signature = self
                        .registered
                        .own
                        .remove(&service)
                        .map(|has| has.signature)
                        .unwrap_or_default();
                    self.held_back.insert(
                        service.clone(),
                        HeldBack {
                            signature,
                            given_up: None,
                        },
                    );
                    self.warn(
                        service.clone(),
                        format!("service {service:?} of a container cannot be registered: {why}"),
                    );
                }
            }
            Err(why) => {
                self.phase = RegistrarPhase::Blind;
                self.next_comparison = self.is_connected.then(|| now + RETRY);
                self.warn(
                    String::new(),
                    format!("containers cannot be registered: {why}"),
                );
            }
        }
    }

    fn warn(&mut self, subject: String, text: String) {
        if self.told.get(&subject) != Some(&text) {
            self.outputs.push_back(RegistrarOutput::Warn(text.clone()));
            self.told.insert(subject, text);
        }
    }

    /// Issues the changes needed to converge. Not run on every input, so that a thousand inspections give one batch.
    fn settle(&mut self) {
        if self.phase != RegistrarPhase::Ready || self.unsettled.take().is_none() {
            return;
        }
        let mut basis = PlanBasis {
            options: &self.options,
            up: Vec::new(),
            untouched: BTreeSet::new(),
            registered: &self.registered,
            held_back: &self.held_back,
        };
        for (id, container) in &self.known {
            match &container.facts {
                Some(facts) if !container.has_failed => {
                    basis.up.push(UpContainer {
                        id,
                        started_at: &facts.state.started_at,
                        services: &container.services,
                    });
                }
                Some(_) | None => drop(basis.untouched.insert(id)),
            }
        }
        let plan = basis.plan();
        for (service, text) in plan.renamed {
            self.warn(service, text);
        }
        if !plan.changes.is_empty() {
            plan.changes.iter().for_each(|change| self.assume(change));
            self.phase = RegistrarPhase::Applying;
            self.outputs.push_back(RegistrarOutput::Apply(plan.changes));
        }
    }

    /// Optimistically records a change as applied.
    fn assume(&mut self, change: &RegistrationChange) {
        let registered = &mut self.registered;
        match change {
            RegistrationChange::Register(definition) => {
                let id = &definition.spec.id;
                // A re-registered check keeps its status.
                let has_check = definition
                    .checks
                    .iter()
                    .any(|check| check.id == docker_check_id(id));
                let docker_says = registered
                    .own
                    .remove(id)
                    .and_then(|had| had.docker_says)
                    .filter(|_| has_check);
                registered.others.remove(id);
                registered.add(&self.options.registrar, id, &definition.spec.meta, |_| {
                    docker_says
                });
            }
            RegistrationChange::Deregister(service) => {
                registered.own.remove(service);
                registered.others.remove(service);
                self.told.remove(service);
            }
            RegistrationChange::Report { service, says } => {
                if let Some(has) = registered.own.get_mut(service) {
                    has.docker_says = Some(says.clone());
                }
            }
        }
    }
}

impl Machine for Registrar {
    type Input = RegistrarInput;
    type Output = RegistrarOutput;

    fn handle(&mut self, now: Instant, input: RegistrarInput) {
        assert!(
            self.outputs.is_empty(),
            "outputs are drained before the next input"
        );
        match input {
            RegistrarInput::Connected => {
                (self.is_connected, self.next_comparison) = (true, Some(now))
            }
            RegistrarInput::Disconnected => self.disconnect(),
            RegistrarInput::Changed(container) if self.is_connected => self.look_at(&container),
            RegistrarInput::Changed(_) => {}
            RegistrarInput::Compared { round, found } => self.compared(now, round, found),
            RegistrarInput::Inspected {
                container,
                look,
                found,
            } => self.inspected(now, &container, look, found),
            RegistrarInput::Applied(outcome) => self.applied(now, outcome),
        }
        self.unsettled.get_or_insert(now);
        self.compare_if_due(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        assert!(
            self.outputs.is_empty(),
            "outputs are drained before the next input"
        );
        self.compare_if_due(now);
        if self.unsettled.is_some_and(|since| since <= now) {
            self.settle();
        }
    }

    fn poll_output(&mut self) -> Option<RegistrarOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let is_free = matches!(self.phase, RegistrarPhase::Blind | RegistrarPhase::Ready);
        let comparison = self
            .next_comparison
            .filter(|_| is_free && self.is_connected)
            .map(|at| Deadline {
                at,
                reason: "comparison",
            });
        let changes = self
            .unsettled
            .filter(|_| self.phase == RegistrarPhase::Ready)
            .map(|at| Deadline {
                at,
                reason: "changes",
            });
        [changes, comparison]
            .into_iter()
            .flatten()
            .min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        assert!(
            self.known.len() <= MAX_CONTAINERS,
            "no more containers than there may be"
        );
        assert!(
            self.is_connected
                || self
                    .known
                    .values()
                    .all(|container| container.look.is_none()),
            "nothing is inspected without an engine"
        );
        assert!(
            self.is_connected || self.next_comparison.is_none(),
            "without an engine nothing is compared"
        );
        for (id, container) in &self.known {
            assert!(
                container.look.is_none_or(|look| look <= self.next_number),
                "{id}: an inspection that was never started"
            );
            assert!(
                container.facts.is_some() || container.services.is_empty(),
                "{id}: services of what is not known"
            );
        }
    }
}
