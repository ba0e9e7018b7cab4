//! Derives services from a container.

use super::checks::{
    CheckSubject, docker_check, docker_says, failed_check, move_check, needs_tcp, own_check,
};
use super::credentials::is_credential;
use super::reach::{ContainerPort, ContainerSite, joined};
use super::tags::forced_tags;
use super::variables::{ServiceVariables, split_tags};
use super::{Container, RegistrarOptions};
use muster_config::definition::fault_of_pair;
use muster_health::CheckResult;
use muster_model::{ServiceDefinition, ServiceSpec};
pub use muster_node::local::{CONTAINER_KEY, REGISTRATION_KEY, definition_hash};
use std::collections::BTreeMap;
use std::net::IpAddr;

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

/// The services of a container that is up, by registrator's rules. `network` is the container whose network it uses
/// (`--net container:X`), if that is another one's and known.
pub fn services_of(
    container: &Container,
    network: Option<&Container>,
    options: &RegistrarOptions,
) -> Vec<ContainerService> {
    services_on(Some(options.host_address), container, network, options)
}

/// Like [`services_of`], on a host whose address may be unknown.
pub(super) fn services_on(
    host: Option<IpAddr>,
    container: &Container,
    network: Option<&Container>,
    options: &RegistrarOptions,
) -> Vec<ContainerService> {
    let owner = container
        .network_owner()
        .map_or(Some(container), |_| network);
    let site = ContainerSite {
        container,
        owner,
        host,
        rules: &options.rules,
    };
    let ports = site.ports();
    ports
        .iter()
        .filter_map(|port| service(&site, port, &ports, options))
        .collect()
}

fn service(
    site: &ContainerSite<'_>,
    port: &ContainerPort,
    all: &[ContainerPort],
    options: &RegistrarOptions,
) -> Option<ContainerService> {
    let container = site.container;
    let number = port.number.to_string();
    let variables = ServiceVariables::of(container, &number);
    if variables.text("ignore").is_some() {
        return None;
    }
    let mut name = match variables.text("name") {
        Some(name) => name.to_owned(),
        None if options.rules.explicit => return None,
        None => default_name(container)?.to_owned(),
    };
    // Ignored ports count too: ignoring one must not rename another port's service.
    if all.len() > 1 && !variables.names_port() {
        name = format!("{name}-{number}");
    }
    let port_id = if port.is_udp {
        format!("{number}:udp")
    } else {
        number
    };
    let usual_id = || format!("{}:{}:{port_id}", options.host, container.plain_name());
    let id = variables.text("id").map_or_else(usual_id, str::to_owned);
    let mut problems = Vec::new();
    let mut spec = ServiceSpec::new(id, name);
    (spec.address, spec.port) = (port.at.0.clone(), i64::from(port.at.1));
    spec.tags = variables.text("tags").map(split_tags).unwrap_or_default();
    match forced_tags(&options.rules.tags, container) {
        Ok(forced) => spec.tags.extend(forced),
        Err(why) => problems.push(format!("tags of all services: {why}")),
    }
    spec.tags.extend(port.is_udp.then(|| "udp".to_owned()));
    spec.meta = metadata(container, &variables, &mut problems);
    if let Some(network) = variables.variable("network").filter(|network| {
        !container
            .network_settings
            .networks
            .contains_key(&network.value)
    }) {
        problems.push(format!(
            "{}={:?}: the container is in no network of this name",
            network.name, network.value
        ));
    }
    let inner = joined(
        site.own_address(variables.text("network"))
            .unwrap_or("127.0.0.1"),
        port.number,
    );
    // The number of a UDP port may be another container's TCP port.
    let over_tcp = if port.is_udp {
        all.iter()
            .find(|other| other.number == port.number && !other.is_udp)
    } else {
        Some(port)
    };
    let subject = CheckSubject {
        container,
        spec: &spec,
        inner,
        tcp: over_tcp.map(|port| joined(&port.at.0, port.at.1)),
        scripts: options.scripts,
    };
    let own = own_check(&variables, &subject).unwrap_or_else(|why| {
        problems.push(format!(
            "{why}: the service is critical until that is corrected"
        ));
        Some(failed_check(&spec, why))
    });
    if let Some(variable) = needs_tcp(&variables).filter(|_| own.is_none()) {
        problems.push(format!(
            "{} does not apply to a port that has only UDP: use SERVICE_CHECK_CMD",
            variable.name
        ));
    }
    let docker_says = docker_says(container);
    let checks = own
        .into_iter()
        .chain(docker_says.is_some().then(|| docker_check(&spec)))
        .collect();
    if !problems.is_empty() {
        spec.meta
            .insert(PROBLEM_KEY.to_owned(), cut(problems.join("; ")));
    }
    let definition = signed(
        ServiceDefinition {
            spec,
            checks,
            token: String::new(),
        },
        &options.registrar,
    );
    Some(ContainerService {
        definition,
        docker_says,
        port: port_id,
        is_id_chosen: variables.text("id").is_some(),
    })
}

/// The last part of the image's name without tag and digest: `redis` of `registry:5000/team/redis:7@sha256:..`. `None`
/// for the container that only holds a pod's network.
fn default_name(container: &Container) -> Option<&str> {
    let image = container.config.image.as_str();
    let id = container.image.trim_start_matches("sha256:");
    let is_id = image.starts_with("sha256:")
        || (image.len() >= 12 && image.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if is_id || (!image.is_empty() && id.starts_with(image)) {
        return Some(container.plain_name());
    }
    let image = image.split('@').next().unwrap_or(image);
    let last = image.rsplit('/').next().unwrap_or(image);
    // In newer versions of Podman, that container has no image.
    last.split(':')
        .next()
        .filter(|name| !matches!(*name, "" | "pause" | "podman-pause"))
}

/// Service metadata: unrecognized variables, plus Compose and Swarm labels.
fn metadata(
    container: &Container,
    variables: &ServiceVariables,
    problems: &mut Vec<String>,
) -> BTreeMap<String, String> {
    /// The limit on metadata pairs, minus our own three.
    const MAX_SERVICES: usize = 61;
    let mut meta = BTreeMap::new();
    for (key, variable) in variables.attributes() {
        if !variable.is_label && is_credential(key, &variable.value) {
            problems.push(format!(
                "{} is left out: it looks like a credential, which only a label publishes",
                variable.name
            ));
            continue;
        }

        match fault_of_pair(key, &variable.value) {
            None if meta.len() < MAX_SERVICES => {
                drop(meta.insert(key.to_owned(), variable.value.clone()))
            }
            None => problems.push(format!(
                "{} is left out: a service has up to {MAX_SERVICES} attributes",
                variable.name
            )),
            Some(rule) => problems.push(format!("{} is left out: {rule}", variable.name)),
        }
    }
    for (label, key) in GROUP_LABELS {
        if let Some(value) = container
            .config
            .labels
            .get(label)
            .filter(|value| fault_of_pair(key, value).is_none() && meta.len() < MAX_SERVICES)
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
/// One comparison then finds missing, changed and dead services, also after a restart or at a remote agent, and
/// leaves alone what others have registered.
fn signed(mut definition: ServiceDefinition, registrar: &str) -> ServiceDefinition {
    definition.spec.meta.remove(REGISTRATION_KEY);
    let hash = definition_hash(&definition);
    definition
        .spec
        .meta
        .insert(REGISTRATION_KEY.to_owned(), format!("{registrar}/{hash}"));
    definition
}

impl ContainerService {
    /// A copy with another ID, for when its own is taken.
    pub fn renamed(&self, id: &str, registrar: &str) -> ContainerService {
        let mut definition = self.definition.clone();
        let from = std::mem::replace(&mut definition.spec.id, id.to_owned());
        definition
            .checks
            .iter_mut()
            .for_each(|check| move_check(check, &from, id));
        ContainerService {
            definition: signed(definition, registrar),
            ..self.clone()
        }
    }

    /// The `REGISTRAR/HASH` value that identifies its registration.
    pub fn signature(&self) -> &str {
        self.definition
            .spec
            .meta
            .get(REGISTRATION_KEY)
            .map_or("", String::as_str)
    }
}
