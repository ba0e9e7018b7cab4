//! Containers are registered with a real agent while agent and engine suffer faults. Afterwards the registrations must
//! be exactly the services of the running containers.

mod engine;

use crate::harness::nodes::Condition;
use crate::harness::script::{configure, note, plan};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use bytes::Bytes;
use engine::{Engine, SOCKET};
use hyper::Method;
use muster_config::{ContainerRules, DeregisterMode};
use muster_containers::rules::{
    CONTAINER_KEY, Container, HostScripts, RegistrarOptions, docker_check_id, services_of,
};
use serde_json::{Value, json};
use sim_plan::agent_config::load;
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::time::Duration;

const AGENT: HostId = HostId(1);
const CONTAINERS: u64 = 8;
/// The length of the fault phase.
const STORM: Duration = Duration::from_secs(90);
/// Time to converge: a lost response times out after 30 s, and a full comparison runs every 60 s.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Variables that a container may have, without `SERVICE_`. One cannot be parsed, and scripts are not allowed.
const VARIABLES: &[&str] = &[
    "NAME=api",
    "80_NAME=front",
    "53_IGNORE=1",
    "TAGS=a,b\\,c",
    "NETWORK=back",
    "CHECK_HTTP=/",
    "CHECK_HTTPS=/",
    "CHECK_TCP=true",
    "CHECK_GRPC=true",
    "CHECK_TTL=30s",
    "CHECK_SCRIPT=true",
    "CHECK_TIMEOUT=1s",
    "CHECK_INTERVAL=soon",
    "CHECK_INITIAL_STATUS=passing",
];

/// By service ID: the fingerprint of the registration, and the status of its Docker check.
type Registrations = BTreeMap<String, (String, Option<String>)>;

/// Randomly starts and stops containers, engine and agent, then compares the registrations.
pub async fn containers() -> Findings {
    let mut rng = Prng::new(world::with(|w| w.seed), "containers", 0);
    let settings = generate_settings();
    let rules = rules_of(&settings);
    configure(AGENT, "docker", settings);
    let cluster = Cluster::<RealAgent>::start(&plan(&[AGENT], &[], &[]));
    let engine = Engine::new(AGENT, Prng::new(world::with(|w| w.seed), "engine", 0));
    engine.start();
    let (end, mut changes) = (now() + STORM.as_nanos() as u64, 0);
    while now() < end {
        KernelWait::after(rng.duration(&(Duration::from_millis(1)..Duration::from_millis(1500))))
            .await;
        match rng.below(40) {
            0 => crash_or_restart(&cluster, &mut rng),
            1 => engine.stop(),
            2 | 3 => engine.start(),
            4 => engine.cut(),
            _ => {
                change(&engine, &mut rng);
                changes += 1;
            }
        }
    }
    engine.stop_faults();
    engine.start();
    cluster.nodes.restart(AGENT);
    final_fault(&cluster, &engine, &mut rng).await;
    let (began, mut connection) = (now(), Connection::new(AGENT));
    let mut registered = None;
    judged("D1-what-runs", 1);

    let mut violations = Vec::new();
    loop {
        let expected = cluster
            .agent(AGENT)
            .map(|agent| expected(&engine, &agent, &rules));
        if expected.is_some() && registered == expected {
            break;
        }
        if now() > began + TIMEOUT.as_nanos() as u64 {
            let message = format!("registered are {registered:?}, and what runs is {expected:?}");
            violations.push(Violation {
                id: "D1-what-runs",
                message,
                at: now(),
            });
            break;
        }
        KernelWait::after(Duration::from_millis(500)).await;
        registered = ask(&mut connection, &retained(&engine, &rules)).await;
    }
    let running = registered.map_or(0, |registered| registered.len() as u64);
    Findings {
        violations,
        counts: BTreeMap::from([("changes", changes), ("registered", running)]),
    }
}

fn generate_settings() -> Value {
    let mut rng = Prng::new(world::with(|w| w.seed), "docker", 0);
    let mut settings = json!({"enabled": true, "socket": SOCKET});

    for (key, value) in [
        ("cleanup", json!(true)),
        ("deregister", json!("on-success")),
        ("explicit", json!(true)),
        ("internal", json!(true)),
        ("ip", json!("192.0.2.1")),
        ("resync", json!("5s")),
        ("tags", json!("a,b")),
    ] {
        if rng.chance(200_000) {
            settings[key] = value;
        }
    }
    note(format!("docker is {settings}"));
    settings
}

fn rules_of(settings: &Value) -> ContainerRules {
    let config = load(AGENT, &json!({"data_dir": "/data", "docker": settings}));
    config.expect("the settings are valid").docker.rules
}

/// The IDs of the containers that have failed and keep their services, if the agent has seen them run.
fn retained(engine: &Engine, rules: &ContainerRules) -> Vec<String> {
    let mut containers = engine.containers();
    containers.retain(|_, container| {
        rules.deregister == DeregisterMode::OnSuccess && container["State"]["ExitCode"] == 1
    });
    containers.into_keys().collect()
}

/// In half of the runs, one of two cases that a later change of the container would hide.
async fn final_fault(cluster: &Cluster<RealAgent>, engine: &Engine, rng: &mut Prng) {
    if rng.chance(500_000) {
        return;
    }
    KernelWait::after(Duration::from_secs(65)).await;
    if rng.chance(500_000) {
        note("more healthy containers start".to_owned());
        for id in (CONTAINERS..2 * CONTAINERS).map(|number| format!("{number:064x}")) {
            engine.change(
                &id,
                Some(container(
                    &id,
                    json!({"Running": true, "Health": {"Status": "healthy"}}),
                    rng,
                )),
            );
        }
        KernelWait::after(rng.millis(1..500)).await;
        cluster.nodes.crash(AGENT, Crash::Power);
        return cluster.nodes.restart(AGENT);
    }
    note(
        "all containers get another port, and soon their old one back without an event".to_owned(),
    );
    let before = engine.containers();
    for (id, mut container) in before.clone() {
        container["NetworkSettings"]["Ports"]["80/tcp"][0]["HostPort"] = json!("9000");
        engine.change(&id, Some(container));
    }
    KernelWait::after(rng.millis(1..2_000)).await;
    before
        .into_iter()
        .for_each(|(id, container)| engine.change_silently(&id, container));
}

fn crash_or_restart(cluster: &Cluster<RealAgent>, rng: &mut Prng) {
    match cluster.nodes.condition(AGENT) {
        Condition::Dead => cluster.nodes.restart(AGENT),
        _ => cluster.nodes.crash(
            AGENT,
            if rng.chance(300_000) {
                Crash::Power
            } else {
                Crash::Process
            },
        ),
    }
}

fn change(engine: &Engine, rng: &mut Prng) {
    let id = format!("{:064x}", rng.below(CONTAINERS));
    let state = match rng.below(7) {
        0 => return engine.change(&id, None),
        1 => json!({"Running": false, "ExitCode": 1}),
        2 => json!({"Running": true, "Paused": true}),
        3 => json!({"Running": true, "Health": {"Status": "unhealthy", "Log": [{"Output": "no"}]}}),
        4 => json!({"Running": true, "Health": {"Status": "healthy"}}),
        _ => json!({"Running": true}),
    };
    engine.change(&id, Some(container(&id, state, rng)));
}

fn container(id: &str, state: Value, rng: &mut Prng) -> Value {
    let name = format!("/c{}-{}", &id[62..], rng.below(2));
    let port = 8000 + rng.below(3);

    // Docker never changes a container's configuration, and its list does not show it. So it follows from the name.
    let rng = &mut Prng::new(world::with(|w| w.seed), &name, 0);
    let zone = format!("ZONE={}", &id[62..]);
    let variables = VARIABLES
        .iter()
        .copied()
        .filter(|_| rng.chance(120_000))
        .chain([&*zone]);
    let variables: Vec<String> = variables
        .map(|variable| format!("SERVICE_{variable}"))
        .collect();
    let mode = *rng.pick(&["default", "default", "default", "host", "back", "none"]);
    let mut container = json!({
        "Id": id,
        "Name": name,
        "State": state,
        "Config": {"Image": "web", "Env": variables, "Labels": null, "ExposedPorts": {"80/tcp": {}}},
        "HostConfig": {"NetworkMode": mode},
        "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": port.to_string()}]}},
    });
    if mode == "back" {
        container["NetworkSettings"]["Networks"] = json!({"back": {"IPAddress": "172.18.0.2"}});
    }
    if rng.chance(300_000) {
        container["NetworkSettings"]["Ports"]["53/udp"] =
            json!([{"HostIp": "0.0.0.0", "HostPort": "5353"}]);
    }
    container
}

fn expected(engine: &Engine, agent: &RealAgent, rules: &ContainerRules) -> Registrations {
    let options = RegistrarOptions {
        rules: rules.clone(),
        host: AGENT.to_string(),
        host_address: AGENT.ip(),
        registrar: agent.0.node_id().to_string(),
        scripts: HostScripts::Refused,
    };
    let containers = engine
        .containers()
        .into_values()
        .map(|container| serde_json::from_value::<Container>(container).expect("is one"));
    let services = containers
        .filter(Container::is_up)
        .flat_map(|container| services_of(&container, None, &options));
    let shown = services.map(|service| {
        let message = service
            .docker_says
            .as_ref()
            .map(|message| message.status.as_str().to_owned());
        (
            service.definition.spec.id.clone(),
            (service.signature().to_owned(), message),
        )
    });
    shown.collect()
}

/// The agent's registrations, without those of the `retained` containers; `None` if it does not respond.
async fn ask(connection: &mut Connection, retained: &[String]) -> Option<Registrations> {
    let services = json_of(connection, "/v1/agent/services").await?;
    let checks = json_of(connection, "/v1/agent/checks").await?;
    let is_retained = |service: &Value| {
        retained
            .iter()
            .any(|id| service["Meta"][CONTAINER_KEY] == *id)
    };
    let compared = services
        .as_object()?
        .iter()
        .filter(|(_, it)| !is_retained(it));
    let shown = compared.map(|(id, service)| {
        let signature = service["Meta"]["docker-registration"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let message = checks[docker_check_id(id)]["Status"]
            .as_str()
            .map(str::to_owned);
        (id.clone(), (signature, message))
    });
    Some(shown.collect())
}

async fn json_of(connection: &mut Connection, path: &str) -> Option<Value> {
    let answer = connection
        .ask(Method::GET, path, Bytes::new(), Duration::from_secs(10))
        .await
        .ok()?;
    serde_json::from_slice(&answer.body).ok()
}
