//! Derives services from a container.

use super::checks::{CheckSubject, docker_check, docker_says, move_check, own_check};
use super::tags::forced_tags;
use super::variables::{ServiceVariables, split_tags};
use super::{Container, PublishedAddress, RegistrarOptions};
use crate::config::definition::fault_of_pair;
use crate::health::CheckResult;
use crate::logic::local::definition_hash;
use crate::model::{ServiceDefinition, ServiceSpec};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Metadata key for the container's ID, which differs when a container is recreated under the same name.
pub const CONTAINER_KEY: &str = "docker-container";

/// Metadata key that identifies the registrar and the definition: `REGISTRAR/HASH`.
pub const REGISTRATION_KEY: &str = "docker-registration";

/// Metadata key that lists the container's invalid variables. `muster services lint` shows it.
pub const PROBLEM_KEY: &str = "docker-problem";

/// Longest value in metadata, in bytes.
const MAX_VALUE_BYTES: usize = 512;

/// Labels that Compose and Swarm put on containers, and what they are called in metadata.
const GROUP_LABELS: [(&str, &str); 3] = [
    ("com.docker.compose.project", "compose-project"),
    ("com.docker.compose.service", "compose-service"),
    ("com.docker.swarm.service.name", "swarm-service"),
];

/// A service of a container.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerService {
    /// The definition to register.
    pub definition: ServiceDefinition,
    /// The state of the check that mirrors Docker's health status, if the service has one.
    pub docker_says: Option<CheckResult>,
    /// `80`, or `53:udp`.
    pub port: String,
    /// Whether the container chose the ID.
    pub is_id_chosen: bool,
}

/// A port of a container, and where it is reached.
struct ContainerPort<'a> {
    number: u16,
    is_udp: bool,
    /// `None` if it is not published.
    published: Option<PublishedAddress>,
    /// As the engine writes it.
    key: &'a str,
}

/// The services of a container that is up, by registrator's rules. `network` is the container whose network it uses
/// (`--net container:X`), if that is another one's and known.
pub fn services_of(container: &Container, network: Option<&Container>, options: &RegistrarOptions) -> Vec<ContainerService> {
    // A container that names a network is registered with its own address and port in it.
    let is_inner = options.rules.internal || ServiceVariables::of(container, "").text("network").is_some();
    let ports: Vec<ContainerPort<'_>> = ports_of(container).into_iter().filter(|port| is_inner || port.published.is_some()).collect();
    // Ignored ports count too: ignoring one must not rename another port's service.
    let is_one_of_several = ports.len() > 1;
    ports.iter().filter_map(|port| service(container, network, port, is_one_of_several, options)).collect()
}

/// All ports, by number.
fn ports_of(container: &Container) -> Vec<ContainerPort<'_>> {
    let exposed = container.config.exposed_ports.keys();
    // With host networking, or a network without publishing, an exposed port is reachable directly.
    let as_it_is = |key: &String| {
        let number = key.split('/').next().unwrap_or_default().to_owned();
        Some(PublishedAddress { host_ip: String::new(), host_port: number })
    };
    let mut found: BTreeMap<&str, Option<PublishedAddress>> = exposed.map(|key| (key.as_str(), as_it_is(key))).collect();
    for (key, published) in &container.network_settings.ports {
        let first = published.as_ref().and_then(|published| published.first());
        found.insert(key, first.filter(|first| !first.host_port.is_empty()).cloned());
    }
    let mut ports: Vec<ContainerPort<'_>> = found
        .into_iter()
        .filter_map(|(key, published)| {
            let (number, protocol) = key.split_once('/').unwrap_or((key, "tcp"));
            Some(ContainerPort { number: number.parse().ok()?, is_udp: protocol == "udp", published, key })
        })
        .collect();
    ports.sort_by_key(|port| (port.number, port.key));
    ports
}

fn service(
    container: &Container,
    network: Option<&Container>,
    port: &ContainerPort<'_>,
    is_one_of_several: bool,
    options: &RegistrarOptions,
) -> Option<ContainerService> {
    let number = port.number.to_string();
    let variables = ServiceVariables::of(container, &number);
    if variables.text("ignore").is_some() {
        return None;
    }
    let mut name = match variables.text("name") {
        Some(name) => name.to_owned(),
        None if options.rules.explicit => return None,
        None => image_name(&container.config.image).to_owned(),
    };
    if is_one_of_several && !variables.names_port() {
        name = format!("{name}-{number}");
    }
    let port_id = if port.is_udp { format!("{number}:udp") } else { number };
    let usual_id = || format!("{}:{}:{port_id}", options.host, container.plain_name());
    let id = variables.text("id").map_or_else(usual_id, str::to_owned);
    let mut problems = Vec::new();
    let mut spec = ServiceSpec::new(id, name);
    (spec.address, spec.port) = address(container, network, port, &variables, options);
    spec.tags = variables.text("tags").map(split_tags).unwrap_or_default();
    match forced_tags(&options.rules.tags, container) {
        Ok(forced) => spec.tags.extend(forced),
        Err(why) => problems.push(format!("tags of all services: {why}")),
    }
    spec.tags.extend(port.is_udp.then(|| "udp".to_owned()));
    spec.meta = metadata(container, &variables, &mut problems);
    if let Some(network) = variables.variable("network").filter(|network| !container.network_settings.networks.contains_key(&network.value))
    {
        problems.push(format!("{}={:?}: the container is in no network of this name", network.name, network.value));
    }
    let inner = own_address(container, network, variables.text("network")).unwrap_or("127.0.0.1");
    let subject = CheckSubject { container, spec: &spec, inner: format!("{inner}:{}", port.number), scripts: options.scripts };
    let own = own_check(&variables, &subject).unwrap_or_else(|why| {
        problems.push(format!("{why}: the service has no such check"));
        None
    });
    let docker_says = docker_says(container);
    let checks = own.into_iter().chain(docker_says.is_some().then(|| docker_check(&spec))).collect();
    if !problems.is_empty() {
        spec.meta.insert(PROBLEM_KEY.to_owned(), cut(problems.join("; ")));
    }
    let definition = signed(ServiceDefinition { spec, checks, token: String::new() }, &options.registrar);
    Some(ContainerService { definition, docker_says, port: port_id, is_id_chosen: variables.text("id").is_some() })
}

/// The last part of an image's name without tag and digest: `redis` of `registry:5000/team/redis:7@sha256:..`.
fn image_name(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    let last = image.rsplit('/').next().unwrap_or(image);
    last.split(':').next().unwrap_or(last)
}

/// Where a service is reached.
fn address(
    container: &Container,
    network: Option<&Container>,
    port: &ContainerPort<'_>,
    variables: &ServiceVariables,
    options: &RegistrarOptions,
) -> (String, i64) {
    let (rules, inner_port) = (&options.rules, i64::from(port.number));
    let own = own_address(container, network, variables.text("network"));
    let published = port.published.clone().unwrap_or_default();
    let outer_port = published.host_port.parse().unwrap_or(inner_port);
    let mode = container.host_config.network_mode.as_str();
    let is_usual = matches!(mode, "" | "default" | "bridge" | "host") && variables.text("network").is_none();
    // The host's address goes with the published port, the container's with its own port.
    let (address, port) = match (own, rules.ip) {
        (Some(own), _) if rules.internal => (own.to_owned(), inner_port),
        (_, Some(ip)) if container.network_owner().is_none() => (ip.to_string(), outer_port),
        (Some(own), _) if !is_usual => (own.to_owned(), inner_port),
        (_, ip) => {
            let given = published.host_ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
            (ip.or(given).unwrap_or(options.host_address).to_string(), outer_port)
        }
    };
    let labelled = container.config.labels.get(&rules.ip_label).filter(|label| !rules.ip_label.is_empty() && !label.is_empty());
    match labelled {
        // `10.0.0.7/24` as some networks write it.
        Some(label) if container.network_owner().is_none() => (label.split('/').next().unwrap_or(label).to_owned(), port),
        Some(_) | None => (address, port),
    }
}

/// The container's own address: in the requested network, else the one it was started in, else any.
fn own_address<'a>(container: &'a Container, network: Option<&'a Container>, wanted: Option<&str>) -> Option<&'a str> {
    let at = container.network_owner().map_or(Some(container), |_| network).map(|owner| &owner.network_settings)?;
    let address = |endpoint: &'a super::container::NetworkEndpoint| {
        [&endpoint.ip_address, &endpoint.ipv6_address].into_iter().map(String::as_str).find(|ip| !ip.is_empty())
    };
    let mode = match container.host_config.network_mode.as_str() {
        "" | "default" => "bridge",
        mode => mode,
    };
    let named = [wanted, Some(mode)].into_iter().flatten().find_map(|name| at.networks.get(name).and_then(address));
    let default = Some(at.ip_address.as_str()).filter(|ip| !ip.is_empty());
    named.or(default).or_else(|| at.networks.values().find_map(address))
}

/// Service metadata: unrecognized variables, plus Compose and Swarm labels.
fn metadata(container: &Container, variables: &ServiceVariables, problems: &mut Vec<String>) -> BTreeMap<String, String> {
    /// The limit on metadata pairs, minus our own three.
    const MAX_SERVICES: usize = 61;
    let mut meta = BTreeMap::new();
    for (key, variable) in variables.attributes() {
        match fault_of_pair(key, &variable.value) {
            None if meta.len() < MAX_SERVICES => drop(meta.insert(key.to_owned(), variable.value.clone())),
            None => problems.push(format!("{} is left out: a service has up to {MAX_SERVICES} attributes", variable.name)),
            Some(rule) => problems.push(format!("{} is left out: {rule}", variable.name)),
        }
    }
    for (label, key) in GROUP_LABELS {
        if let Some(value) =
            container.config.labels.get(label).filter(|value| fault_of_pair(key, value).is_none() && meta.len() < MAX_SERVICES)
        {
            meta.entry(key.to_owned()).or_insert_with(|| value.clone());
        }
    }
    meta.insert(CONTAINER_KEY.to_owned(), container.id.clone());
    meta
}

fn cut(mut text: String) -> String {
    if text.len() > MAX_VALUE_BYTES {
        text.truncate(text.floor_char_boundary(MAX_VALUE_BYTES - 2));
        text.push_str("..");
    }
    text
}

/// Adds the registrar's name and a fingerprint of the definition to its metadata.
fn signed(mut definition: ServiceDefinition, registrar: &str) -> ServiceDefinition {
    definition.spec.meta.remove(REGISTRATION_KEY);
    let hash = definition_hash(&definition);
    definition.spec.meta.insert(REGISTRATION_KEY.to_owned(), format!("{registrar}/{hash}"));
    definition
}

impl ContainerService {
    /// A copy with another ID, for when its own is taken.
    pub fn renamed(&self, id: &str, registrar: &str) -> ContainerService {
        let mut definition = self.definition.clone();
        let from = std::mem::replace(&mut definition.spec.id, id.to_owned());
        definition.checks.iter_mut().for_each(|check| move_check(check, &from, id));
        ContainerService { definition: signed(definition, registrar), ..self.clone() }
    }

    /// The `REGISTRAR/HASH` value that identifies its registration.
    pub fn signature(&self) -> &str {
        self.definition.spec.meta.get(REGISTRATION_KEY).map_or("", String::as_str)
    }
}
