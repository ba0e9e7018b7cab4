//! Containers as an engine describes them.

mod checks;
mod examples;
mod machine;
mod networks;
mod rules;

use super::{Container, ContainerService, HostScripts, RegistrarOptions, services_of};
use muster_config::ContainerRules;
use serde_json::{Value, json};

fn options() -> RegistrarOptions {
    RegistrarOptions {
        rules: ContainerRules::default(),
        host: "hostname".to_owned(),
        host_address: "192.168.1.102".parse().expect("an address"),
        registrar: "me".to_owned(),
        scripts: HostScripts::Refused,
    }
}

fn with_rules(change: impl FnOnce(&mut ContainerRules)) -> RegistrarOptions {
    let mut options = options();
    change(&mut options.rules);
    options
}

/// A running container with these published ports, such as `80/tcp` at `8000`. Port 0 means exposed only.
fn container(name: &str, image: &str, ports: &[(&str, u16)], env: &[&str]) -> Value {
    let published = |port: u16| match port {
        0 => Value::Null,
        port => {
            json!([{"HostIp": "0.0.0.0", "HostPort": port.to_string()}, {"HostIp": "::", "HostPort": port.to_string()}])
        }
    };
    let exposed: serde_json::Map<String, Value> = ports
        .iter()
        .map(|(port, _)| ((*port).to_owned(), json!({})))
        .collect();
    let at: serde_json::Map<String, Value> = ports
        .iter()
        .map(|(port, at)| ((*port).to_owned(), published(*at)))
        .collect();
    json!({
        "Id": format!("{name:0<64}"),
        "Name": format!("/{name}"),
        "State": {"Status": "running", "Running": true, "StartedAt": "2026-01-01T00:00:00.5Z"},
        "Config": {"Hostname": "inside", "Image": image, "Env": env, "Labels": null, "ExposedPorts": exposed},
        "HostConfig": {"NetworkMode": "default"},
        "NetworkSettings": {"IPAddress": "172.17.0.2", "Ports": at, "Networks": {"bridge": {"IPAddress": "172.17.0.2"}}},
    })
}

fn read(value: Value) -> Container {
    serde_json::from_value(value).expect("a container")
}

/// Replaces the value at a JSON pointer such as `/HostConfig/NetworkMode`.
fn with(mut container: Value, place: &str, value: Value) -> Value {
    *container
        .pointer_mut(place)
        .unwrap_or_else(|| panic!("{place} is there")) = value;
    container
}

fn services(container: Value, options: &RegistrarOptions) -> Vec<ContainerService> {
    services_of(&read(container), None, options)
}

/// ID, name, address with port, and tags of each.
fn shown(services: &[ContainerService]) -> Vec<String> {
    let shown = services.iter().map(|service| {
        let spec = &service.definition.spec;
        format!(
            "{} {} {}:{} {}",
            spec.id,
            spec.name,
            spec.address,
            spec.port,
            spec.tags.join("|")
        )
        .trim_end()
        .to_owned()
    });
    shown.collect()
}

/// A service's metadata without the keys that we add.
fn attributes(service: &ContainerService) -> Vec<(&str, &str)> {
    let pairs = service
        .definition
        .spec
        .meta
        .iter()
        .filter(|(key, _)| !key.starts_with("docker-"));
    pairs
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect()
}

fn problem(service: &ContainerService) -> &str {
    service
        .definition
        .spec
        .meta
        .get(super::PROBLEM_KEY)
        .map_or("", String::as_str)
}
