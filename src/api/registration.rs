//! The bodies of `/v1/catalog/register` and `/v1/catalog/deregister`. Field names are case-insensitive, unknown ones
//! are rejected, and validation errors follow Consul's order and wording.

mod definition;

use super::ApiError;
use super::limit::BodyLimit;
use muster_config::definition::{
    self as bodies, DefinitionError, DefinitionValue, Dialect, FieldSpec, Fields, ObjectShape,
    field,
};
use muster_model::{
    CatalogStatus, Mesh, NodeId, NodeName, ServiceAddress, ServiceSpec, TagAuthority, Weights,
    quote,
};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, NodeUpdate};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Maximum size of a registration. Consul has no limit, but suggests this size for Raft log entries, and a registration
/// is one entry.
pub const MAX_BODY: BodyLimit = BodyLimit::fixed(512 * 1_024);

/// A parsed registration or deregistration.
#[derive(Debug, Clone, PartialEq)]
pub struct CatalogWrite {
    /// The command to apply.
    pub command: CatalogCommand,
    /// The target datacenter; `None` for the agent's own.
    pub datacenter: Option<String>,
}

/// Extra fields that newer and Enterprise clients send.
const OTHERS: &[FieldSpec] = &[
    field("Namespace", ""),
    field("Partition", ""),
    field("PeerName", ""),
    field("Locality", ""),
    field("CreateIndex", ""),
    field("ModifyIndex", ""),
];

static REGISTRATION: ObjectShape = ObjectShape {
    name: "RegisterRequest",
    fields: &[
        &[
            field("Datacenter", ""),
            field("ID", ""),
            field("Node", ""),
            field("Address", ""),
            field("TaggedAddresses", ""),
            field("NodeMeta", ""),
            field("Service", ""),
            field("Check", ""),
            field("Checks", ""),
            field("SkipNodeUpdate", ""),
            field("Token", ""),
        ],
        OTHERS,
    ],
};

static SERVICE: ObjectShape = ObjectShape {
    name: "NodeService",
    fields: &[
        &[
            field("Kind", ""),
            field("ID", ""),
            field("Service", ""),
            field("Tags", ""),
            field("Address", ""),
            field("TaggedAddresses", ""),
            field("Meta", ""),
            field("Port", ""),
            field("SocketPath", ""),
            field("Weights", ""),
            field("EnableTagOverride", ""),
            field("Proxy", ""),
            field("Connect", ""),
            field("Ports", ""),
            // Agents return these fields; they are ignored when such a service is registered again.
            field("ContentHash", ""),
            field("Datacenter", ""),
        ],
        OTHERS,
    ],
};

static CHECK: ObjectShape = ObjectShape {
    name: "HealthCheck",
    fields: &[
        &[
            field("Node", ""),
            field("CheckID", ""),
            field("Name", ""),
            field("Status", ""),
            field("Notes", ""),
            field("Output", ""),
            field("ServiceID", ""),
            field("ServiceName", ""),
            field("ServiceTags", ""),
            field("Type", ""),
            field("Interval", ""),
            field("Timeout", ""),
            field("ExposedPort", ""),
            field("Definition", ""),
        ],
        OTHERS,
    ],
};

static ADDRESS: ObjectShape = ObjectShape {
    name: "ServiceAddress",
    fields: &[&[field("Address", ""), field("Port", "")]],
};
static WEIGHTS: ObjectShape = ObjectShape {
    name: "Weights",
    fields: &[&[field("Passing", ""), field("Warning", "")]],
};
static CONNECT: ObjectShape = ObjectShape {
    name: "ServiceConnect",
    fields: &[&[field("Native", ""), field("SidecarService", "")]],
};

static DEREGISTRATION: ObjectShape = ObjectShape {
    name: "DeregisterRequest",
    fields: &[
        &[
            field("Datacenter", ""),
            field("Node", ""),
            field("Address", ""),
            field("ServiceID", ""),
            field("CheckID", ""),
            field("Token", ""),
        ],
        OTHERS,
    ],
};

fn unread(error: DefinitionError) -> ApiError {
    ApiError::bad_request(format!("Request decode failed: {}", error.named()))
}

/// The `ModifyIndex` of a row, for check-and-set.
pub(super) fn modify_index(value: &DefinitionValue, kind: RowKind) -> Result<u64, ApiError> {
    let shape = match kind {
        RowKind::Service => &SERVICE,
        RowKind::Check => &CHECK,
    };
    Ok(open(value, shape)?
        .unsigned("ModifyIndex")
        .map_err(unread)?
        .unwrap_or(0))
}

/// The kind of a catalog row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowKind {
    /// An instance.
    Service,
    /// A check.
    Check,
}

fn open<'a>(
    value: &'a DefinitionValue,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, ApiError> {
    Fields::open(value, shape, Dialect::Http, String::new()).map_err(unread)
}

/// Opens an object that may have [`OTHERS`], and rejects any namespace but the default one.
fn open_row<'a>(
    value: &'a DefinitionValue,
    shape: &'static ObjectShape,
) -> Result<Fields<'a>, ApiError> {
    let fields = open(value, shape)?;
    bodies::refuse_enterprise(&fields).map_err(unread)?;
    Ok(fields)
}

/// Reads the body of a registration.
///
/// # Errors
/// 400 for a malformed body, 500 for a validation failure.
pub fn parse_registration(body: &[u8]) -> Result<CatalogWrite, ApiError> {
    let value = bodies::parse(body).map_err(unread)?;
    let fields = open_row(&value, &REGISTRATION)?;
    let text = |name| fields.text(name).map_err(unread);
    // Decode everything before validating anything.
    let (name, id, address, datacenter) = (
        text("Node")?,
        text("ID")?,
        text("Address")?,
        text("Datacenter")?,
    );
    let tagged_addresses = fields.text_map("TaggedAddresses").map_err(unread)?;
    let meta = bodies::catalog_meta(&fields, "NodeMeta").map_err(unread)?;
    let optional = bodies::node_fields(&fields, "NodeMeta").map_err(unread)?;
    let skip = fields.switch("SkipNodeUpdate").map_err(unread)? == Some(true);
    let service = fields.given("Service").map(service).transpose()?;
    let mut checks = Vec::new();
    for (value, _) in fields.objects("Checks").map_err(unread)? {
        checks.push(check(value)?);
    }
    if let Some(value) = fields.given("Check") {
        checks.push(check(value)?);
    }
    let name = node_name(&name)?;
    if address.is_empty() && !skip {
        return Err(ApiError::internal(
            "Must provide address if SkipNodeUpdate is not set",
        ));
    }
    let id = node_id(&id)?;
    let service = service.map(with_id).transpose()?;
    let checks = checks
        .into_iter()
        .map(|check| check.of(&name))
        .collect::<Result<Vec<CheckSpec>, ApiError>>()?;
    let node = NodeSpec {
        id,
        name,
        address,
        tagged_addresses,
        meta,
        optional,
    };
    let update = if skip {
        NodeUpdate::Skip
    } else {
        NodeUpdate::Apply
    };
    let command = CatalogCommand::Register {
        node,
        update,
        service,
        checks,
    };
    Ok(CatalogWrite {
        command,
        datacenter: Some(datacenter).filter(|name| !name.is_empty()),
    })
}

pub(super) fn node_name(name: &str) -> Result<NodeName, ApiError> {
    if name.is_empty() {
        return Err(ApiError::internal("Must provide node"));
    }
    NodeName::parse(name).map_err(|error| ApiError::internal(error.to_string()))
}

pub(super) fn node_id(id: &str) -> Result<Option<NodeId>, ApiError> {
    match id {
        "" => Ok(None),
        id if id.len() != 36 => Err(ApiError::internal(
            "Bad node ID: uuid string is wrong length",
        )),
        id => NodeId::parse(id)
            .map(Some)
            .map_err(|_| ApiError::internal("Bad node ID: uuid is improperly formatted")),
    }
}

pub(super) fn service(value: &DefinitionValue) -> Result<ServiceSpec, ApiError> {
    let fields = open_row(value, &SERVICE)?;
    let text = |name| fields.text(name).map_err(unread);
    Ok(ServiceSpec {
        tags: fields.texts("Tags").map_err(unread)?,
        address: text("Address")?,
        port: bodies::service_port(&fields).map_err(unread)?,
        socket_path: text("SocketPath")?,
        tagged_addresses: addresses(&fields)?,
        meta: bodies::catalog_meta(&fields, "Meta").map_err(unread)?,
        optional: bodies::service_fields(&fields).map_err(unread)?,
        weights: weights(&fields)?,
        tag_authority: match fields.switch("EnableTagOverride").map_err(unread)? {
            Some(true) => TagAuthority::Catalog,
            Some(false) | None => TagAuthority::Agent,
        },
        mesh: mesh(&fields)?,
        ..ServiceSpec::new(text("ID")?, text("Service")?)
    })
}

/// Validates a service and fills in a missing ID from its name.
pub(super) fn with_id(service: ServiceSpec) -> Result<ServiceSpec, ApiError> {
    if service.name.is_empty() {
        return Err(ApiError::internal("Must provide service name with ID"));
    }
    if service
        .address
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_unspecified())
        || service.address == "[::]"
    {
        return Err(ApiError::internal("Invalid service address"));
    }
    let id = if service.id.is_empty() {
        service.name.clone()
    } else {
        service.id
    };
    Ok(ServiceSpec { id, ..service })
}

fn addresses(fields: &Fields<'_>) -> Result<BTreeMap<String, ServiceAddress>, ApiError> {
    let mut addresses = BTreeMap::new();
    for (tag, value) in fields.pairs("TaggedAddresses").map_err(unread)? {
        let at = open(value, &ADDRESS)?;
        let (address, port) = (
            at.text("Address").map_err(unread)?,
            at.int("Port").map_err(unread)?.unwrap_or(0),
        );
        addresses.insert(tag.clone(), ServiceAddress { address, port });
    }
    Ok(addresses)
}

/// Invalid weights fall back to the defaults, as in Consul's catalog: its Go client sends zeros when none are set.
fn weights(fields: &Fields<'_>) -> Result<Weights, ApiError> {
    let Some(value) = fields.given("Weights") else {
        return Ok(Weights::default());
    };
    let given = open(value, &WEIGHTS)?;
    let weight = |name| {
        given
            .int(name)
            .map_err(unread)
            .map(Option::unwrap_or_default)
    };
    let weights = Weights {
        passing: weight("Passing")?,
        warning: weight("Warning")?,
    };
    Ok(if weights.broken_rule().is_none() {
        weights
    } else {
        Weights::default()
    })
}

fn mesh(fields: &Fields<'_>) -> Result<Option<Box<Mesh>>, ApiError> {
    let kind = fields.text("Kind").map_err(unread)?;
    let proxy = match fields.given("Proxy") {
        None => String::new(),
        Some(value) if value.is_blank() => String::new(),
        Some(DefinitionValue::Object(given)) => proxy(given),
        Some(other) => {
            let text = format!(
                "json: cannot unmarshal {} into Go struct field NodeService.Proxy of type structs.ConnectProxyConfig",
                other.json_kind()
            );
            return Err(ApiError::bad_request(format!(
                "Request decode failed: {text}"
            )));
        }
    };
    let native = match fields.given("Connect") {
        None => false,
        Some(value) => open(value, &CONNECT)?.switch("Native").map_err(unread)? == Some(true),
    };
    let mesh = Mesh {
        kind,
        proxy,
        native,
    };
    Ok(Some(Box::new(mesh)).filter(|mesh| **mesh != Mesh::default()))
}

/// A `Proxy` object as text, with the fields that are always shown.
fn proxy(given: &[(String, DefinitionValue)]) -> String {
    let mut fields = given.to_vec();
    for (name, empty) in [
        ("Mode", DefinitionValue::Text(String::new())),
        ("MeshGateway", DefinitionValue::Object(Vec::new())),
        ("Expose", DefinitionValue::Object(Vec::new())),
    ] {
        if !fields
            .iter()
            .any(|(given, _)| given.eq_ignore_ascii_case(name))
        {
            fields.push((name.to_owned(), empty));
        }
    }
    serde_json::to_string(&DefinitionValue::Object(fields))
        .expect("a value without a schema has text for keys")
}

/// A check as it was sent.
pub(super) struct SentCheck {
    pub(super) node: String,
    pub(super) spec: CheckSpec,
}

impl SentCheck {
    /// The check as one of `node`.
    pub(super) fn of(self, node: &NodeName) -> Result<CheckSpec, ApiError> {
        let SentCheck {
            node: named,
            mut spec,
        } = self;
        if !named.is_empty() && named.to_lowercase() != node.as_str().to_lowercase() {
            return Err(ApiError::internal(format!(
                "check node {} does not match node {}",
                quote(&named),
                quote(node.as_str())
            )));
        }
        if spec.id.is_empty() {
            spec.id.clone_from(&spec.name);
        }
        if spec.id.is_empty() {
            return Err(ApiError::internal("Must provide check ID or name"));
        }
        Ok(spec)
    }
}

pub(super) fn check(value: &DefinitionValue) -> Result<SentCheck, ApiError> {
    let fields = open_row(value, &CHECK)?;
    let text = |name| fields.text(name).map_err(unread);
    let run = fields
        .given("Definition")
        .map(definition::read)
        .transpose()?
        .unwrap_or_default();
    let kind = text("Type")?;
    let spec = CheckSpec {
        id: text("CheckID")?,
        name: text("Name")?,
        status: CatalogStatus::parse(&text("Status")?),
        notes: text("Notes")?,
        output: text("Output")?,
        service_id: text("ServiceID")?,
        kind: if kind.is_empty() {
            run.kind.to_owned()
        } else {
            kind
        },
        interval: text("Interval")?,
        timeout: text("Timeout")?,
        definition: run.json,
    };
    Ok(SentCheck {
        node: text("Node")?,
        spec,
    })
}

/// The stored form of a check's `Definition`.
pub fn stored_definition(json: &[u8]) -> Result<String, ApiError> {
    Ok(definition::read(&bodies::parse(json).map_err(unread)?)?.json)
}

/// Reads the body of a deregistration: of a service, else of a check, else of the whole node.
///
/// # Errors
/// As [`parse_registration`].
pub fn parse_deregistration(body: &[u8]) -> Result<CatalogWrite, ApiError> {
    let value = bodies::parse(body).map_err(unread)?;
    let fields = open_row(&value, &DEREGISTRATION)?;
    let text = |name| fields.text(name).map_err(unread);
    let (service, check, datacenter) = (text("ServiceID")?, text("CheckID")?, text("Datacenter")?);
    let node = node_name(&text("Node")?)?;
    let command = match (service.as_str(), check.as_str()) {
        ("", "") => CatalogCommand::DeregisterNode {
            node,
            only_id: None,
        },
        ("", _) => CatalogCommand::DeregisterCheck { node, check },
        _ => CatalogCommand::DeregisterService { node, service },
    };
    Ok(CatalogWrite {
        command,
        datacenter: Some(datacenter).filter(|name| !name.is_empty()),
    })
}

#[cfg(test)]
mod tests;
