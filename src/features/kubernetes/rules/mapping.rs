//! Which instances a Service has. Their names, IDs, tags and metadata are those that consul-k8s gives them, so that its
//! rows are adopted in place.

use super::objects::{ANNOTATION_PREFIX, KubeObject, KubePort, ObjectName, SliceEndpoint};
use super::options::{NodePortAddress, SyncOptions};
use super::rows::{InstanceFields, InstanceWeights, InstanceZone, ReadinessCheck, WantedRow};
use muster_model::{NamedPort, is_reserved_key, quote};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::sync::Arc;

/// The service that lists the servers.
const SERVERS_SERVICE: &str = "consul";

/// Each instance repeats its Service's annotations.
const MAX_ANNOTATION_BYTES: usize = 4_096;
const MAX_META_ANNOTATIONS: usize = 64;
/// Of all keys and values. Consul accepts no more for one instance.
const MAX_META_BYTES: usize = 40 << 10;
/// No DNS name is longer.
const MAX_NAME_BYTES: usize = 255;
/// What the catalog accepts for one instance.
const MAX_INSTANCE_PORTS: usize = 256;

/// The ID of the instance of `service` at `address`.
pub fn instance_id(service: &str, address: &str) -> String {
    let hash = digest(
        &SHA1_FOR_LEGACY_USE_ONLY,
        format!("{service}-{address}").as_bytes(),
    );

    let digits = hash.as_ref()[..6].iter().map(|byte| format!("{byte:02x}"));
    format!("{service}-{}", String::from_iter(digits))
}

/// What an object says about one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RowClaim {
    Row(Arc<WantedRow>),
    /// The endpoint exists, but its Node is not known, or not yet. The catalog's row stays as it is.
    Undecided(Arc<str>),
}

impl RowClaim {
    pub(super) fn id(&self) -> &Arc<str> {
        match self {
            RowClaim::Row(row) => &row.id,
            RowClaim::Undecided(id) => id,
        }
    }
}

/// Where a Service's instances are.
#[derive(Debug, PartialEq, Eq)]
enum InstanceOrigin {
    /// At its external IPs, or at its load balancer.
    Addresses(Vec<String>),
    /// At the node of each endpoint.
    Nodes,
    /// At each endpoint.
    Pods,
}

/// The annotation `service-port`.
#[derive(Debug)]
enum DefaultPort {
    First,
    Named(String),
    Number(u16),
}

/// A Service that is synced.
#[derive(Debug)]
pub(super) struct ServiceMapping {
    namespace: String,
    /// What all its instances share.
    shared: InstanceFields,
    default_port: DefaultPort,
    source: InstanceOrigin,
}

/// Reads the annotations of one Service. A bad one is noted, and then counts as absent.
struct AnnotationReader<'a> {
    service: &'a KubeObject,
    problems: &'a mut Vec<String>,
}

impl AnnotationReader<'_> {
    fn read<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let key = format!("{ANNOTATION_PREFIX}{name}");
        let value = self.service.metadata.annotations.get(&key)?;

        let rule = match parse(value) {
            _ if value.len() > MAX_ANNOTATION_BYTES => {
                format!("must have at most {MAX_ANNOTATION_BYTES} bytes")
            }
            Ok(parsed) => return Some(parsed),
            Err(rule) => rule,
        };
        let shown = quote(&value[..value.floor_char_boundary(64)]);
        self.problems.push(format!(
            "the annotation {key}: {shown} is ignored: it {rule}"
        ));
        None
    }

    fn is_synced(&mut self) -> Option<bool> {
        self.read("service-sync", |text| match text {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
            _ => Err("must be true or false".to_owned()),
        })
    }

    fn name(&mut self) -> Option<String> {
        self.read("service-name", |text| {
            let name = text.trim();
            if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
                return Err(format!("must be one line of 1 to {MAX_NAME_BYTES} bytes"));
            }
            Ok(name.to_owned())
        })
    }

    fn default_port(&mut self) -> DefaultPort {
        let ports = &self.service.spec.ports;
        let port = self.read("service-port", |text| match text.parse() {
            Ok(number @ 1..) => Ok(DefaultPort::Number(number)),
            _ if ports.iter().any(|port| port.name == text) => {
                Ok(DefaultPort::Named(text.to_owned()))
            }
            _ => Err("must be a number from 1 to 65535, or name a port of the Service".to_owned()),
        });
        port.unwrap_or(DefaultPort::First)
    }

    fn weights(&mut self, source: &InstanceOrigin) -> InstanceWeights {
        let weights = self.read("service-weight", |text| match (text.parse(), source) {
            (Ok(passing @ 2..), InstanceOrigin::Addresses(_)) => Ok(InstanceWeights {
                passing,
                warning: 0,
            }),
            (Ok(2..), _) => Err("applies only to external IPs and load balancers".to_owned()),
            _ => Err("must be a number from 2 to 65535".to_owned()),
        });
        weights.unwrap_or_default()
    }

    /// Commas separate them, unless a backslash escapes one.
    fn tags(&mut self) -> Vec<String> {
        let tags = self.read("service-tags", |text| {
            let mut tags: Vec<String> = Vec::new();
            for part in text.split(',') {
                match tags.last_mut().filter(|tag| tag.ends_with('\\')) {
                    Some(tag) => tag.replace_range(tag.len() - 1.., &format!(",{part}")),
                    None => tags.push(part.to_owned()),
                }
            }
            Ok(tags)
        });

        let trimmed = tags.iter().flatten().map(|tag| tag.trim().to_owned());
        trimmed.filter(|tag| !tag.is_empty()).collect()
    }

    fn meta(&mut self) -> Vec<(String, String)> {
        let annotations = self.service.metadata.annotations.keys();
        let names = annotations.filter_map(|key| key.strip_prefix(ANNOTATION_PREFIX));

        let mut pairs = Vec::new();
        let mut bytes = 0;
        for name in names {
            let Some(key) = name.strip_prefix("service-meta-") else {
                continue;
            };
            let is_full = pairs.len() == MAX_META_ANNOTATIONS;

            let pair = self.read(name, |value| {
                if key.is_empty() || is_reserved_key(key) {
                    Err("must name a key that does not begin with consul-field-".to_owned())
                } else if is_full {
                    Err(format!("is beyond the first {MAX_META_ANNOTATIONS} keys"))
                } else if bytes + key.len() + value.len() > MAX_META_BYTES {
                    Err(format!(
                        "is beyond the first {MAX_META_BYTES} bytes of metadata"
                    ))
                } else {
                    Ok((key.to_owned(), value.to_owned()))
                }
            });

            if let Some((key, value)) = pair {
                bytes += key.len() + value.len();
                pairs.push((key, value));
            }
        }
        pairs
    }
}

impl ServiceMapping {
    /// `None` if the Service is not synced. Adds its bad annotations to `problems`.
    pub(super) fn of(
        options: &SyncOptions,
        name: &ObjectName,
        service: &KubeObject,
        problems: &mut Vec<String>,
    ) -> Option<ServiceMapping> {
        let is_cluster_ip = matches!(service.spec.r#type.as_str(), "ClusterIP" | "");
        if !options.allows(&name.namespace) || is_cluster_ip && !options.syncs_cluster_ip {
            return None;
        }

        let mut annotations = AnnotationReader { service, problems };
        if !annotations.is_synced().unwrap_or(options.syncs_by_default) {
            return None;
        }

        let source = source_of(options, service)?;
        let default_port = annotations.default_port();
        let usual_name = match options.has_namespace_suffix {
            true => format!("{}{}-{}", options.prefix, name.name, name.namespace),
            false => format!("{}{}", options.prefix, name.name),
        };

        // Clients and the zone's NS records find the servers by that name.
        let catalog_name = annotations.name().unwrap_or(usual_name);
        if catalog_name.eq_ignore_ascii_case(SERVERS_SERVICE) {
            annotations.problems.push(format!(
                "it is not synced, because {} is the servers' own name: annotate it with another service-name",
                quote(&catalog_name)
            ));
            return None;
        }

        let mut shared = InstanceFields {
            service: catalog_name,
            tags: [vec![options.tag.clone()], annotations.tags()].concat(),
            weights: annotations.weights(&source),
            ..InstanceFields::default()
        };
        set_ports(&mut shared, &service.spec.ports, &default_port, |port| {
            let is_node_port = service.spec.r#type == "NodePort" && port.node_port > 0;
            if is_node_port {
                port.node_port
            } else {
                port.port
            }
        });

        let origin = [
            ("external-source".to_owned(), "kubernetes".to_owned()),
            ("external-k8s-ns".to_owned(), name.namespace.clone()),
        ];
        let ports = service.spec.ports.iter();
        let ports = ports.map(|port| (format!("port-{}", port.name), port.port.to_string()));
        shared.meta.extend(origin.into_iter().chain(ports));
        shared.meta.extend(annotations.meta());

        Some(ServiceMapping {
            namespace: name.namespace.clone(),
            shared,
            default_port,
            source,
        })
    }

    pub(super) fn depends_on_nodes(&self) -> bool {
        self.source == InstanceOrigin::Nodes
    }

    /// The instances that the Service has without any EndpointSlice.
    pub(super) fn own_rows(&self) -> Vec<RowClaim> {
        let InstanceOrigin::Addresses(addresses) = &self.source else {
            return Vec::new();
        };

        let row = |address: &String| {
            let fields = InstanceFields {
                id: instance_id(&self.shared.service, address),
                address: address.clone(),
                ..self.shared.clone()
            };
            RowClaim::Row(WantedRow::new(&fields, None).into())
        };
        addresses.iter().map(row).collect()
    }

    /// The instances of one of its EndpointSlices. `node` finds a Node by its name.
    pub(super) fn rows_of_slice<'a>(
        &self,
        options: &SyncOptions,
        slice: &KubeObject,
        node: impl Fn(&str) -> Option<&'a KubeObject>,
    ) -> Vec<RowClaim> {
        let mut shared = self.shared.clone();
        match self.source {
            InstanceOrigin::Addresses(_) => return Vec::new(),
            InstanceOrigin::Nodes => {}
            InstanceOrigin::Pods => {
                set_ports(&mut shared, &slice.ports, &self.default_port, |it| it.port);
            }
        }

        let row = |endpoint: &SliceEndpoint, address: &str| {
            let mut fields = endpoint_fields(&shared, endpoint, address);
            let mut check = None;

            if self.depends_on_nodes() {
                let Some(node) = node(endpoint.node_name.as_deref()?) else {
                    return Some(RowClaim::Undecided(fields.id.into()));
                };
                fields.address = node_address(node, options.node_port_address)?;
            } else {
                check = Some(ReadinessCheck {
                    id: format!("{}/{}", self.namespace, fields.id),
                    is_ready: endpoint.conditions.ready != Some(false),
                });
            }
            Some(RowClaim::Row(WantedRow::new(&fields, check).into()))
        };

        let mut rows = Vec::new();
        for endpoint in &slice.endpoints {
            let addresses = endpoint.addresses.iter().filter(|it| !it.is_empty());
            rows.extend(addresses.filter_map(|address| row(endpoint, address)));
        }
        rows
    }
}

fn source_of(options: &SyncOptions, service: &KubeObject) -> Option<InstanceOrigin> {
    if !service.spec.external_ips.is_empty() {
        return Some(InstanceOrigin::Addresses(service.spec.external_ips.clone()));
    }

    match service.spec.r#type.as_str() {
        "ClusterIP" | "" => Some(InstanceOrigin::Pods),
        "NodePort" => Some(InstanceOrigin::Nodes),
        "LoadBalancer" if options.syncs_load_balancer_endpoints => Some(InstanceOrigin::Pods),
        "LoadBalancer" => {
            let ingress = service.status.load_balancer.ingress.iter();
            let addresses = ingress.filter_map(|it| {
                let mut choices = [&it.ip, &it.hostname].into_iter();
                choices.find(|address| !address.is_empty()).cloned()
            });
            Some(InstanceOrigin::Addresses(addresses.collect()))
        }
        _ => None,
    }
}

fn endpoint_fields(
    shared: &InstanceFields,
    endpoint: &SliceEndpoint,
    address: &str,
) -> InstanceFields {
    let zone = endpoint.zone.clone().filter(|zone| !zone.is_empty());
    let mut fields = InstanceFields {
        id: instance_id(&shared.service, address),
        address: address.to_owned(),
        locality: zone.map(|zone| InstanceZone { zone }),
        ..shared.clone()
    };

    let target = endpoint.target_ref.as_ref();
    for (key, value) in [
        ("external-k8s-ref-kind", target.map(|it| &it.kind)),
        ("external-k8s-ref-name", target.map(|it| &it.name)),
        ("external-k8s-node-name", endpoint.node_name.as_ref()),
        ("external-k8s-topology-zone", endpoint.zone.as_ref()),
    ] {
        let pair = value.map(|value| (key.to_owned(), value.clone()));
        fields.meta.extend(pair);
    }
    fields
}

/// A node may have several addresses of a type. The first is that of its primary interface.
fn node_address(node: &KubeObject, choice: NodePortAddress) -> Option<String> {
    let of_type = |kind: &str| node.status.addresses.iter().find(|it| it.r#type == kind);

    let found = match choice {
        NodePortAddress::ExternalOnly => of_type("ExternalIP"),
        NodePortAddress::ExternalFirst => of_type("ExternalIP").or(of_type("InternalIP")),
        NodePortAddress::InternalOnly => of_type("InternalIP"),
    };
    found.map(|it| it.address.clone())
}

/// Sets `Ports` with the default first, and `Port` to that.
fn set_ports(
    fields: &mut InstanceFields,
    ports: &[KubePort],
    default: &DefaultPort,
    number_of: impl Fn(&KubePort) -> i64,
) {
    let named = |name: String, port: i64| NamedPort {
        name,
        port,
        default: false,
    };

    let mut all = Vec::new();
    if let DefaultPort::Number(number) = default {
        all.push(named("default".to_owned(), i64::from(*number)));
    }
    for (place, port) in (1..).zip(ports).filter(|(_, port)| number_of(port) > 0) {
        let name = match port.name.as_str() {
            "" => format!("port{place}"),
            name => name.to_owned(),
        };

        if matches!(default, DefaultPort::Named(name) if *name == port.name) {
            all.insert(0, named(name, number_of(port)));
        } else if all.len() < MAX_INSTANCE_PORTS && all.iter().all(|it| it.name != name) {
            all.push(named(name, number_of(port)));
        }
    }

    all.truncate(MAX_INSTANCE_PORTS);
    if let Some(first) = all.first_mut() {
        first.default = true;
    }
    fields.port = all.first().map_or(0, |first| first.port);
    fields.ports = all;
}
