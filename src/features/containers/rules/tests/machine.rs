//! The registrar with a fake Docker engine and a fake agent.

use super::{container, options, read, with, with_rules};
use crate::rules::{
    Container, ListedContainer, RegisteredServices, Registrar, RegistrarInput, RegistrarOptions,
    RegistrarOutput, RegistrationChange, docker_check_id, services_of,
};
use muster_config::DeregisterMode;
use muster_health::CheckResult;
use muster_model::{CheckStatus, Instant, Machine, ServiceDefinition};
use proptest::prelude::{Strategy, any, prop, prop_oneof, proptest};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// An engine, an agent, and the registrar between them.
struct Site {
    options: RegistrarOptions,
    registrar: Registrar,
    now: Instant,
    containers: BTreeMap<String, Value>,
    services: BTreeMap<String, (ServiceDefinition, CheckResult)>,
    /// Responses in flight.
    answers: Vec<RegistrarInput>,
    /// What was done, in order.
    done: Vec<String>,
    refuses: bool,
}

impl Site {
    fn new(options: RegistrarOptions) -> Site {
        Site {
            registrar: Registrar::new(options.clone()),
            options,
            now: Instant::ZERO,
            containers: BTreeMap::new(),
            services: BTreeMap::new(),
            answers: Vec::new(),
            done: Vec::new(),
            refuses: false,
        }
    }

    /// Starts a container without an event.
    fn put(&mut self, name: &str, env: &[&str]) -> String {
        self.put_value(with(
            container(name, "web", &[("80/tcp", 8000)], env),
            "/State/StartedAt",
            json!(format!("{:05}", self.containers.len())),
        ))
    }

    fn put_value(&mut self, container: Value) -> String {
        let id = container["Id"].as_str().expect("an ID").to_owned();
        self.containers.insert(id.clone(), container);
        id
    }

    fn change(&mut self, id: &str, place: &str, value: Value) {
        let container = self.containers.remove(id).expect("is there");
        self.containers
            .insert(id.to_owned(), with(container, place, value));
    }

    fn tell(&mut self, input: RegistrarInput) {
        self.registrar.handle(self.now, input);
        self.drain();
    }

    fn drain(&mut self) {
        self.take_outputs();
        while self
            .registrar
            .poll_timeout()
            .is_some_and(|deadline| deadline.at <= self.now)
        {
            self.registrar.handle_timeout(self.now);
            self.take_outputs();
        }
    }

    fn take_outputs(&mut self) {
        while let Some(output) = self.registrar.poll_output() {
            match output {
                RegistrarOutput::Compare { round } => {
                    self.done.push("compare".to_owned());
                    let found = Some((self.list(), self.registered()));
                    self.answers.push(RegistrarInput::Compared { round, found });
                }
                RegistrarOutput::Inspect { container, look } => {
                    let found = Ok(self
                        .containers
                        .get(&container)
                        .map(|found| Box::new(read(found.clone()))));
                    self.answers.push(RegistrarInput::Inspected {
                        container,
                        look,
                        found,
                    });
                }
                RegistrarOutput::Apply(changes) => {
                    let refused = changes
                        .into_iter()
                        .filter_map(|change| self.apply(change))
                        .collect();
                    self.answers.push(RegistrarInput::Applied(Ok(refused)));
                }
                RegistrarOutput::Warn(text) => self.done.push(format!("warn {text}")),
            }
        }
        self.registrar.check_invariants();
    }

    fn apply(&mut self, change: RegistrationChange) -> Option<(String, String)> {
        let service = change.service().to_owned();
        match change {
            RegistrationChange::Register(_) if self.refuses => {
                return Some((service, "no room".to_owned()));
            }
            RegistrationChange::Register(definition) => {
                self.done.push(format!("register {service}"));
                let fresh = CheckResult {
                    status: CheckStatus::Critical,
                    output: String::new(),
                };
                let stands = self
                    .services
                    .remove(&service)
                    .map_or(fresh, |(_, stands)| stands);
                self.services.insert(service, (*definition, stands));
            }
            RegistrationChange::Deregister(_) => {
                self.done.push(format!("deregister {service}"));
                self.services.remove(&service);
            }
            RegistrationChange::Report { says, .. } => {
                self.done
                    .push(format!("report {service} {}", says.status.as_str()));
                match self.services.get_mut(&service) {
                    Some((_, stands)) => *stands = says,
                    None => return Some((service, "unknown check".to_owned())),
                }
            }
        }
        None
    }

    fn list(&self) -> Vec<ListedContainer> {
        let up = self
            .containers
            .values()
            .filter(|container| container["State"]["Running"] == true);
        let listed = up.map(|container| {
            let health = container.pointer("/State/Health/Status").and_then(Value::as_str).unwrap_or_default();
            let (id, name) = (&container["Id"], &container["Name"]);
            let state = if container["State"]["Paused"] == true { "paused" } else { "running" };
            let network = &container["NetworkSettings"];
            let ports = network["Ports"]["80/tcp"].as_array().into_iter().flatten().map(|at| {
                let public = at["HostPort"].as_str().and_then(|port| port.parse::<u16>().ok());
                json!({"IP": at["HostIp"], "PrivatePort": 80, "PublicPort": public, "Type": "tcp"})
            });
            let (ports, status) = (ports.collect::<Value>(), format!("Up 1 second ({health})"));
            let listed = json!({"Id": id, "Names": [name], "State": state, "Status": status, "Ports": ports, "NetworkSettings": network});
            serde_json::from_value(listed).expect("as an engine lists it")
        });
        listed.collect()
    }

    fn registered(&self) -> RegisteredServices {
        let mut registered = RegisteredServices::default();
        for (id, (definition, stands)) in &self.services {
            let has_check = definition
                .checks
                .iter()
                .any(|check| check.id == docker_check_id(id));
            registered.add(&self.options.registrar, id, &definition.spec.meta, |_| {
                has_check.then(|| stands.clone())
            });
        }
        registered
    }

    /// Delivers responses until no request is pending.
    fn calm(&mut self) {
        while !self.answers.is_empty() {
            let answer = self.answers.remove(0);
            self.tell(answer);
        }
    }

    fn wait(&mut self, time: u64) {
        self.now += Duration::from_secs(time);
        self.registrar.handle_timeout(self.now);
        self.drain();
        self.calm();
    }

    /// What was done since the last call.
    fn news(&mut self) -> Vec<String> {
        self.calm();
        std::mem::take(&mut self.done)
    }

    fn ids(&self) -> Vec<&str> {
        self.services.keys().map(String::as_str).collect()
    }
}

#[test]
fn what_is_dead_goes_first_and_a_comparison_without_a_difference_writes_nothing() {
    let mut site = Site::new(options());
    let old = site.put("old", &[]);
    site.tell(RegistrarInput::Connected);
    assert_eq!(site.news(), ["compare", "register hostname:old:80"]);
    site.tell(RegistrarInput::Disconnected);
    site.containers.remove(&old);
    site.put("new", &[]);
    // The registrar restarts after a host reboot.
    site.registrar = Registrar::new(options());
    site.tell(RegistrarInput::Connected);
    assert_eq!(
        site.news(),
        [
            "compare",
            "deregister hostname:old:80",
            "register hostname:new:80"
        ]
    );
    site.wait(59);
    assert_eq!(site.news(), [""; 0]);
    site.wait(1);
    assert_eq!(site.news(), ["compare"]);
}

#[test]
fn of_two_containers_with_one_id_the_second_gets_another_until_the_first_ends() {
    let mut site = Site::new(options());
    let first = site.put("first", &["SERVICE_ID=web"]);
    site.put("second", &["SERVICE_ID=web"]);
    site.tell(RegistrarInput::Connected);
    let news = site.news();
    assert_eq!(site.ids(), ["web", "web:second000000:80"]);
    assert_eq!(
        news.iter()
            .filter(|line| line.contains("\"web\" is taken by container first0000000"))
            .count(),
        1,
        "{news:?}"
    );
    let check = &site.services["web:second000000:80"].0;
    assert!(
        check
            .checks
            .iter()
            .all(|check| check.service_id == "web:second000000:80")
    );
    // After a restart of the agent, nothing changes.
    site.registrar = Registrar::new(options());
    site.tell(RegistrarInput::Connected);
    assert!(
        site.news()
            .iter()
            .all(|line| line == "compare" || line.starts_with("warn"))
    );
    site.containers.remove(&first);
    site.tell(RegistrarInput::Changed(first));
    assert_eq!(
        site.news(),
        ["register web", "deregister web:second000000:80"],
        "never missing"
    );
}

#[test]
fn a_chosen_id_of_somebody_elses_service_is_left_to_it() {
    let mut site = Site::new(options());
    site.put("mine", &["SERVICE_ID=web"]);
    let other = muster_model::ServiceSpec::new("web", "web");
    let stands = CheckResult {
        status: CheckStatus::Passing,
        output: String::new(),
    };
    site.services.insert(
        "web".to_owned(),
        (
            ServiceDefinition {
                spec: other,
                checks: Vec::new(),
                token: String::new(),
            },
            stands,
        ),
    );
    site.tell(RegistrarInput::Connected);
    site.calm();
    assert_eq!(site.ids(), ["web", "web:mine00000000:80"]);
}

#[test]
fn a_service_that_is_back_without_its_check_is_registered_again() {
    let mut site = Site::new(options());
    let web = site.put("web", &[]);
    site.change(
        &web,
        "/State",
        json!({"Running": true, "Health": {"Status": "healthy"}}),
    );
    site.tell(RegistrarInput::Connected);
    site.news();
    site.services
        .get_mut("hostname:web:80")
        .expect("it is registered")
        .0
        .checks
        .clear();
    site.wait(60);
    assert_eq!(
        site.news(),
        [
            "compare",
            "register hostname:web:80",
            "report hostname:web:80 passing"
        ]
    );
}

#[test]
fn an_address_that_changes_and_changes_back_without_an_event_is_found() {
    let port = |port: &str| json!([{"HostIp": "0.0.0.0", "HostPort": port}]);
    let mut site = Site::new(options());
    let web = site.put("web", &[]);
    site.change(&web, "/NetworkSettings/Ports/80~1tcp", port("8000"));
    site.tell(RegistrarInput::Connected);
    site.news();
    site.change(&web, "/NetworkSettings/Ports/80~1tcp", port("8002"));
    site.tell(RegistrarInput::Changed(web.clone()));
    site.news();
    site.change(&web, "/NetworkSettings/Ports/80~1tcp", port("8000"));
    site.wait(60);
    site.news();
    assert_eq!(site.services["hostname:web:80"].0.spec.port, 8000);
}

#[test]
fn pause_health_and_rename_are_followed() {
    let mut site = Site::new(options());
    let web = site.put("web", &[]);
    site.tell(RegistrarInput::Connected);
    site.news();
    site.change(&web, "/State", json!({"Running": true, "Paused": true}));
    site.tell(RegistrarInput::Changed(web.clone()));
    assert_eq!(
        site.news(),
        [
            "register hostname:web:80",
            "report hostname:web:80 critical"
        ]
    );
    site.change(&web, "/State", json!({"Running": true}));
    site.tell(RegistrarInput::Changed(web.clone()));
    assert_eq!(site.news(), ["register hostname:web:80"]);
    assert_eq!(
        site.services["hostname:web:80"].0.checks,
        [],
        "the check has gone with the pause"
    );
    site.change(
        &web,
        "/State",
        json!({"Running": true, "Health": {"Status": "healthy"}}),
    );
    site.tell(RegistrarInput::Changed(web.clone()));
    assert_eq!(
        site.news(),
        ["register hostname:web:80", "report hostname:web:80 passing"]
    );
    site.change(
        &web,
        "/State",
        json!({"Running": true, "Health": {"Status": "unhealthy"}}),
    );
    site.wait(60);
    assert_eq!(
        site.news(),
        ["compare", "report hostname:web:80 critical"],
        "though no event told"
    );
    site.change(&web, "/Name", json!("/shop"));
    site.tell(RegistrarInput::Changed(web));
    assert_eq!(
        site.news(),
        [
            "register hostname:shop:80",
            "report hostname:shop:80 critical",
            "deregister hostname:web:80"
        ]
    );
}

#[test]
fn what_the_agent_refuses_is_told_once_and_tried_at_each_comparison() {
    let mut site = Site::new(options());
    site.put("web", &[]);
    site.refuses = true;
    site.tell(RegistrarInput::Connected);
    assert_eq!(
        site.news(),
        [
            "compare",
            "warn service \"hostname:web:80\" of a container cannot be registered: no room"
        ]
    );
    site.wait(60);
    assert_eq!(site.news(), ["compare"]);
    site.refuses = false;
    site.wait(60);
    assert_eq!(site.news(), ["compare", "register hostname:web:80"]);
}

#[test]
fn a_service_that_was_given_up_stays_away_until_its_container_changes() {
    let mut site = Site::new(options());
    let web = site.put(
        "web",
        &["SERVICE_CHECK_TCP=1", "SERVICE_CHECK_DEREGISTER_AFTER=1m"],
    );
    site.put("other", &[]);
    site.tell(RegistrarInput::Connected);
    site.news();
    site.services.remove("hostname:web:80");
    site.services.remove("hostname:other:80");
    site.put("third", &[]);
    site.tell(RegistrarInput::Changed(format!("{:0<64}", "third")));
    site.calm();
    site.wait(60);
    site.wait(60);
    assert_eq!(site.ids(), ["hostname:other:80", "hostname:third:80"]);
    site.change(&web, "/State/StartedAt", json!("later"));
    site.tell(RegistrarInput::Changed(web));
    site.calm();
    assert_eq!(
        site.ids(),
        ["hostname:other:80", "hostname:third:80", "hostname:web:80"]
    );
}

#[test]
fn on_success_keeps_the_services_of_what_failed() {
    let mut site = Site::new(with_rules(|rules| {
        rules.deregister = DeregisterMode::OnSuccess
    }));
    let ids = ["fails", "ends", "killed"].map(|name| site.put(name, &[]));
    site.tell(RegistrarInput::Connected);
    site.news();
    for (id, code) in ids.iter().zip([1, 0, 137]) {
        site.change(id, "/State", json!({"Running": false, "ExitCode": code}));
        site.tell(RegistrarInput::Changed(id.clone()));
    }
    site.calm();
    assert_eq!(site.ids(), ["hostname:fails:80"]);
    site.registrar = Registrar::new(site.options.clone());
    site.tell(RegistrarInput::Connected);
    site.wait(60);
    assert_eq!(site.ids(), ["hostname:fails:80"], "also after a restart");
    site.containers.remove(&ids[0]);
    site.wait(60);
    assert_eq!(site.ids(), [""; 0], "until the container is removed");
}

#[test]
fn cleanup_removes_what_registrator_left_and_nothing_else() {
    for (cleanup, left) in [(false, 5), (true, 3)] {
        let mut site = Site::new(with_rules(|rules| rules.cleanup = cleanup));
        for id in [
            "hostname:gone:80",
            "hostname:gone:53:udp",
            "elsewhere:gone:80",
            "hostname:gone",
            "hostname::80",
        ] {
            let spec = muster_model::ServiceSpec::new(id, "x");
            let stands = CheckResult {
                status: CheckStatus::Passing,
                output: String::new(),
            };
            site.services.insert(
                id.to_owned(),
                (
                    ServiceDefinition {
                        spec,
                        checks: Vec::new(),
                        token: String::new(),
                    },
                    stands,
                ),
            );
        }
        site.tell(RegistrarInput::Connected);
        site.calm();
        assert_eq!(site.services.len(), left, "{:?}", site.ids());
    }
}

/// One random step.
#[derive(Debug, Clone)]
enum Turn {
    /// A container starts, ends, pauses or changes its health; the event is sent this many times.
    Container {
        number: u8,
        state: u8,
        told: u8,
    },
    /// The event stream disconnects or reconnects.
    Stream(bool),
    /// A response is delivered or lost.
    Answer(usize, bool),
    /// A service is removed by hand.
    Removed(u8),
    Wait(u64),
}

fn turns() -> impl Strategy<Value = Vec<Turn>> {
    let turn = prop_oneof![
        6 => (0u8..5, 0u8..5, 0u8..3).prop_map(|(number, state, told)| Turn::Container { number, state, told }),
        1 => any::<bool>().prop_map(Turn::Stream),
        8 => (any::<usize>(), prop::bool::weighted(0.9)).prop_map(|(at, comes)| Turn::Answer(at, comes)),
        1 => (0u8..5).prop_map(Turn::Removed),
        1 => (1u64..70).prop_map(Turn::Wait),
    ];
    prop::collection::vec(turn, 0..80)
}

fn take(site: &mut Site, turn: Turn) {
    match turn {
        Turn::Container {
            number,
            state,
            told,
        } => {
            let web = container(&format!("c{number}"), "web", &[("80/tcp", 8000)], &[]);
            let state = match state {
                0 => json!({"Running": false}),
                1 => json!({"Running": true, "Paused": true}),
                2 => json!({"Running": true, "Health": {"Status": "healthy"}}),
                3 => json!({"Running": true, "Health": {"Status": "unhealthy"}}),
                _ => json!({"Running": true}),
            };
            let id = site.put_value(with(web, "/State", state));
            (0..told).for_each(|_| site.tell(RegistrarInput::Changed(id.clone())));
        }
        Turn::Stream(true) => site.tell(RegistrarInput::Connected),
        Turn::Stream(false) => site.tell(RegistrarInput::Disconnected),
        Turn::Answer(..) if site.answers.is_empty() => {}
        Turn::Answer(at, comes) => {
            let answer = site.answers.remove(at % site.answers.len());
            site.tell(match answer {
                RegistrarInput::Compared { round, .. } if !comes => {
                    RegistrarInput::Compared { round, found: None }
                }
                RegistrarInput::Inspected {
                    container, look, ..
                } if !comes => RegistrarInput::Inspected {
                    container,
                    look,
                    found: Err(()),
                },
                answer => answer,
            });
        }
        Turn::Removed(number) => drop(site.services.remove(&format!("hostname:c{number}:80"))),
        Turn::Wait(seconds) => {
            site.now += Duration::from_secs(seconds);
            site.registrar.handle_timeout(site.now);
            site.drain();
        }
    }
}

proptest! {
    /// Events are missed and repeated, the stream is cut, answers come late, in any order, or never.
    #[test]
    fn once_quiet_what_is_registered_are_the_services_of_what_runs(turns in turns()) {
        let mut site = Site::new(options());
        turns.into_iter().for_each(|turn| take(&mut site, turn));
        site.tell(RegistrarInput::Disconnected);
        site.calm();
        site.tell(RegistrarInput::Connected);
        site.calm();
        let mut expected = BTreeMap::new();
        for container in site.containers.values().map(|container| read(container.clone())).filter(Container::is_up) {
            for service in services_of(&container, None, &site.options) {
                expected.insert(service.definition.spec.id.clone(), (service.definition.clone(), service.docker_says.map(|says| says.status)));
            }
        }
        let registered = site.services.iter().map(|(id, (definition, stands))| {
            (id.clone(), (definition.clone(), (!definition.checks.is_empty()).then_some(stands.status)))
        });
        assert_eq!(registered.collect::<BTreeMap<_, _>>(), expected);
        site.done.clear();
        site.wait(60);
        assert_eq!(site.done, ["compare"], "a comparison without a difference writes nothing");
    }
}
