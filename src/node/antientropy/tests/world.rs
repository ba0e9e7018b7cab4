//! An agent, a model catalog, and a driver that fires timers on time.

use crate::antientropy::{
    AntiEntropy, FetchId, SyncInput, SyncOutput, SyncSetup, WriteId, WriteOutcome, node_spec,
};
use crate::local::{Embedding, RegistrationOrigin};
use crate::local::{LocalCheck, LocalService, LocalView, TouchedRegistration};
use muster_model::{
    CheckDefinition, CheckStatus, Instant, Machine, NodeId, NodeName, Probe, ServiceSpec,
    TagAuthority, Thresholds,
};
use muster_query::WholeNode;
use muster_state::checks::{Check, CheckSpec};
use muster_state::nodes::{Node, NodeSpec};
use muster_state::services::Service;
use muster_state::{CatalogCommand, NodeUpdate, WriteOrder};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub fn node() -> NodeSpec {
    let ip = "10.0.0.1".parse().unwrap();
    node_spec(
        NodeId::from_u128(1),
        NodeName::parse("n1").unwrap(),
        ip,
        ip,
        BTreeMap::new(),
    )
}

/// A minimal model of the node's catalog rows.
#[derive(Debug, Default, Clone)]
pub struct Catalog {
    pub node: Option<NodeSpec>,
    pub services: BTreeMap<String, ServiceSpec>,
    pub checks: BTreeMap<String, CheckSpec>,
    /// Accepted writes, oldest first.
    pub taken: Vec<WriteOrder>,
}

impl PartialEq for Catalog {
    /// Compares only the rows.
    fn eq(&self, other: &Catalog) -> bool {
        (&self.node, &self.services, &self.checks) == (&other.node, &other.services, &other.checks)
    }
}

impl Catalog {
    /// Applies a write unless it is superseded.
    pub fn take(&mut self, order: &WriteOrder, command: &CatalogCommand) -> WriteOutcome {
        self.refuse_superseded(order)
            .map_or_else(|superseded| superseded, |()| self.apply(command))
    }

    /// A write is superseded by an accepted newer one that did not list it as open. Each is accepted once.
    pub fn refuse_superseded(&mut self, order: &WriteOrder) -> Result<(), WriteOutcome> {
        let place = |order: &WriteOrder| (order.life, order.number);
        let supersedes = |taken: &WriteOrder| {
            place(taken) == place(order)
                || place(taken) > place(order)
                    && !(taken.life == order.life && taken.open.contains(&order.number))
        };
        if self.taken.iter().any(supersedes) {
            let life = self.taken.iter().map(|taken| taken.life).max();
            return Err(WriteOutcome::Superseded {
                life: life.expect("one supersedes it"),
            });
        }
        self.taken.push(order.clone());
        Ok(())
    }

    /// Removes the node with all its rows, and fences off earlier writes.
    pub fn remove_node(&mut self) {
        let mut taken = std::mem::take(&mut self.taken);
        let last = taken.iter().max_by_key(|taken| taken.life).cloned();
        taken.extend(last.map(|last| WriteOrder {
            number: u64::MAX,
            open: Vec::new(),
            ..last
        }));
        *self = Catalog {
            taken,
            ..Catalog::default()
        };
    }

    pub fn apply(&mut self, command: &CatalogCommand) -> WriteOutcome {
        match command {
            CatalogCommand::Register {
                node,
                update,
                service,
                checks,
            } => {
                let after = service.iter().map(|service| service.id.as_str());
                let ids: Vec<&str> = self
                    .services
                    .keys()
                    .map(String::as_str)
                    .chain(after)
                    .collect();
                if let Some(check) = checks.iter().find(|check| {
                    !check.service_id.is_empty() && !ids.contains(&check.service_id.as_str())
                }) {
                    return WriteOutcome::Refused(format!("no service for check {}", check.id));
                }
                if self.node.as_ref().is_some_and(|known| known.id != node.id) {
                    return WriteOutcome::Refused("the name is taken".to_owned());
                }
                if *update == NodeUpdate::Apply || self.node.is_none() {
                    self.node = Some(node.clone());
                }
                self.services.extend(
                    service
                        .iter()
                        .map(|service| (service.id.clone(), service.clone())),
                );
                self.checks
                    .extend(checks.iter().map(|check| (check.id.clone(), check.clone())));
            }
            CatalogCommand::DeregisterService { service, .. } => {
                self.services.remove(service);
                self.checks.retain(|_, check| check.service_id != *service);
            }
            CatalogCommand::DeregisterCheck { check, .. } => {
                self.checks.remove(check);
            }
            CatalogCommand::DeregisterNode { .. } => self.remove_node(),
        }
        WriteOutcome::Done
    }

    pub fn whole(&self) -> Option<WholeNode> {
        let spec = self.node.clone()?;
        let name = spec.name.clone();
        let services: BTreeMap<&String, Arc<Service>> = self
            .services
            .iter()
            .map(|(id, spec)| (id, Arc::new(Service::new(&name, spec, 1, 1))))
            .collect();
        let check = |spec: &CheckSpec| {
            Arc::new(Check::new(
                &name,
                spec,
                services.get(&spec.service_id).map(|service| &**service),
                1,
                1,
            ))
        };
        Some(WholeNode {
            node: Arc::new(Node {
                spec,
                create_index: 1,
                modify_index: 1,
            }),
            checks: self.checks.values().map(check).collect(),
            services: services.into_values().collect(),
        })
    }
}

pub struct World {
    pub machine: AntiEntropy,
    pub now: Instant,
    pub view: LocalView,
    pub catalog: Catalog,
    /// Whether requests are answered immediately or not at all.
    pub servers: Servers,
    /// All outputs, with their times.
    pub heard: Vec<(Instant, SyncOutput)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Servers {
    Answer,
    Fail,
    /// Requests stay in flight until a test completes them.
    Hang,
}

impl World {
    pub fn new() -> World {
        World::with_update_interval(secs(300))
    }

    pub fn with_update_interval(check_update_interval: Duration) -> World {
        World::seeded(check_update_interval, 7)
    }

    pub fn seeded(check_update_interval: Duration, seed: u64) -> World {
        World::begun(1, check_update_interval, seed)
    }

    /// A world whose agent has the restart counter `life`.
    pub fn begun(life: u64, check_update_interval: Duration, seed: u64) -> World {
        let now = Instant::ZERO + secs(1000);
        let machine = AntiEntropy::new(
            now,
            SyncSetup {
                id: NodeId::from_u128(1),
                life,
                node: node(),
                check_update_interval,
                seed,
            },
        );
        let (view, catalog) = (LocalView::default(), Catalog::default());
        World {
            machine,
            now,
            view,
            catalog,
            servers: Servers::Answer,
            heard: Vec::new(),
        }
    }

    /// A world whose node is already synced to the catalog.
    pub fn settled() -> World {
        let mut world = World::new();
        world.run_for(Duration::ZERO);
        world.heard.clear();
        world
    }

    pub fn input(&mut self, input: SyncInput) {
        self.machine.handle(self.now, input);
        self.drain();
    }

    fn drain(&mut self) {
        let mut answers = Vec::new();
        while let Some(output) = self.machine.poll_output() {
            answers.extend(self.answer(&output));
            self.heard.push((self.now, output));
        }
        self.machine.check_invariants();
        for answer in answers {
            self.input(answer);
        }
    }

    fn answer(&mut self, output: &SyncOutput) -> Option<SyncInput> {
        match (output, self.servers) {
            (_, Servers::Hang) | (SyncOutput::TakeTags { .. } | SyncOutput::Refused { .. }, _) => {
                None
            }
            (SyncOutput::Fetch(fetch), Servers::Answer) => Some(SyncInput::Fetched {
                fetch: *fetch,
                found: self.catalog.whole(),
            }),
            (SyncOutput::Fetch(fetch), Servers::Fail) => Some(SyncInput::FetchFailed(*fetch)),
            (
                SyncOutput::Write {
                    write,
                    order,
                    command,
                    ..
                },
                Servers::Answer,
            ) => Some(SyncInput::Written {
                write: *write,
                outcome: self.catalog.take(order, command),
            }),
            (SyncOutput::Write { write, .. }, Servers::Fail) => Some(SyncInput::Written {
                write: *write,
                outcome: WriteOutcome::Unknown,
            }),
        }
    }

    /// Advances time, firing each timer when it is due.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(deadline) = self
            .machine
            .poll_timeout()
            .filter(|deadline| deadline.at <= end)
        {
            self.now = self.now.max(deadline.at);
            self.machine.handle_timeout(self.now);
            self.drain();
        }
        self.now = end;
    }

    pub fn tell(&mut self, touched: Vec<TouchedRegistration>) {
        self.input(SyncInput::Local {
            view: self.view.clone(),
            touched,
        });
    }

    pub fn register(&mut self, spec: ServiceSpec) {
        let id: Arc<str> = spec.id.as_str().into();
        let service = LocalService {
            spec,
            granted_tags: 0,
            origin: RegistrationOrigin::Api,
            token: String::new(),
        };
        self.view.services.insert(id.clone(), Arc::new(service));
        self.tell(vec![TouchedRegistration::Service(id)]);
    }

    /// Registers a service and its checks by one change.
    pub fn register_with(&mut self, id: &str, checks: &[&str]) {
        let service = LocalService {
            spec: ServiceSpec::new(id, id),
            granted_tags: 0,
            origin: RegistrationOrigin::Api,
            token: String::new(),
        };
        self.view.services.insert(id.into(), Arc::new(service));
        let mut touched = vec![TouchedRegistration::Service(id.into())];
        for check in checks {
            self.view
                .checks
                .insert((*check).into(), Arc::new(local_check(id, check)));
            touched.push(TouchedRegistration::Check((*check).into()));
        }
        self.tell(touched);
    }

    pub fn deregister(&mut self, id: &str) {
        self.view.services.remove(id);
        let checks: Vec<Arc<str>> = self
            .view
            .checks
            .iter()
            .filter(|(_, check)| check.definition.service_id == id)
            .map(|(id, _)| id.clone())
            .collect();
        let mut touched: Vec<TouchedRegistration> = checks
            .iter()
            .map(|check| TouchedRegistration::Check(check.clone()))
            .collect();
        checks.iter().for_each(|check| {
            self.view.checks.remove(check);
        });
        touched.push(TouchedRegistration::Service(id.into()));
        self.tell(touched);
    }

    pub fn check(&mut self, service: &str, id: &str) {
        self.view
            .checks
            .insert(id.into(), Arc::new(local_check(service, id)));
        self.tell(vec![TouchedRegistration::Check(id.into())]);
    }

    pub fn set(&mut self, id: &str, status: CheckStatus, output: &str) {
        let check = self.view.checks.get(id).expect("the check is registered");
        let turned = check.status != status;
        let check = LocalCheck {
            status,
            output: output.to_owned(),
            ..LocalCheck::clone(check)
        };
        self.view.checks.insert(id.into(), Arc::new(check));
        self.tell(vec![if turned {
            TouchedRegistration::Check(id.into())
        } else {
            TouchedRegistration::Output(id.into())
        }]);
    }

    pub fn writes(&self) -> Vec<CatalogCommand> {
        let write = |(_, output): &(Instant, SyncOutput)| match output {
            SyncOutput::Write { command, .. } => Some(command.clone()),
            SyncOutput::Fetch(_) | SyncOutput::TakeTags { .. } | SyncOutput::Refused { .. } => None,
        };
        self.heard.iter().filter_map(write).collect()
    }

    pub fn write_ids(&self) -> Vec<WriteId> {
        let write = |(_, output): &(Instant, SyncOutput)| match output {
            SyncOutput::Write { write, .. } => Some(*write),
            SyncOutput::Fetch(_) | SyncOutput::TakeTags { .. } | SyncOutput::Refused { .. } => None,
        };
        self.heard.iter().filter_map(write).collect()
    }

    pub fn fetches(&self) -> Vec<(Instant, FetchId)> {
        let fetch = |(at, output): &(Instant, SyncOutput)| match output {
            SyncOutput::Fetch(fetch) => Some((*at, *fetch)),
            SyncOutput::Write { .. } | SyncOutput::TakeTags { .. } | SyncOutput::Refused { .. } => {
                None
            }
        };
        self.heard.iter().filter_map(fetch).collect()
    }

    /// What the catalog should hold.
    pub fn wanted(&self) -> Catalog {
        Catalog {
            node: Some(node()),
            services: self
                .view
                .services
                .values()
                .map(|service| (service.spec.id.clone(), service.spec.clone()))
                .collect(),
            checks: self
                .view
                .checks
                .values()
                .map(|check| (check.definition.id.clone(), check.catalog_spec()))
                .collect(),
            taken: Vec::new(),
        }
    }
}

pub fn local_check(service: &str, id: &str) -> LocalCheck {
    let definition = CheckDefinition {
        id: id.to_owned(),
        name: id.to_owned(),
        notes: String::new(),
        service_id: service.to_owned(),
        initial: None,
        probe: Probe::Ttl { ttl: secs(60) },
        interval: Duration::ZERO,
        timeout: None,
        thresholds: Thresholds::default(),
        deregister_after: None,
        output_limit: None,
        token: String::new(),
        grants_tag: None,
    };
    let (status, output) = (CheckStatus::Critical, String::new());
    LocalCheck {
        definition: Arc::new(definition),
        status,
        output,
        origin: RegistrationOrigin::Api,
        embedding: Embedding::InService,
    }
}

pub fn tagged(id: &str, tags: &[&str], tag_authority: TagAuthority) -> ServiceSpec {
    let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    ServiceSpec {
        tags,
        tag_authority,
        ..ServiceSpec::new(id, id)
    }
}
