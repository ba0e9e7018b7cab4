//! The selectors of `filter=` for each kind of row. Indexes, definitions, hashes and tokens cannot be selected.

use crate::{Field, FieldType};

const fn text(name: &'static str) -> Field {
    Field::new(name, FieldType::Text)
}

const fn integer(name: &'static str) -> Field {
    Field::new(name, FieldType::Integer)
}

const ADDRESS: &[Field] = &[text("Address"), integer("Port")];
const WEIGHTS: &[Field] = &[integer("Passing"), integer("Warning")];
const LOCALITY: &[Field] = &[text("Region"), text("Zone")];
const CONNECT: &[Field] = &[Field::new("Native", FieldType::Boolean)];
const MESH_GATEWAY: &[Field] = &[text("Mode")];

const UPSTREAM: &[Field] = &[
    text("DestinationType"),
    text("DestinationNamespace"),
    text("DestinationName"),
    text("Datacenter"),
    text("LocalBindAddress"),
    integer("LocalBindPort"),
    text("LocalBindSocketPath"),
    text("LocalBindSocketMode"),
    Field::new("MeshGateway", FieldType::Record(MESH_GATEWAY)),
];

const EXPOSED_PATH: &[Field] = &[
    integer("ListenerPort"),
    text("Path"),
    integer("LocalPathPort"),
    text("Protocol"),
    Field::new("ParsedFromCheck", FieldType::Boolean),
];

/// The `Proxy` object of an instance.
pub(crate) const PROXY: &[Field] = &[
    text("DestinationServiceName"),
    text("DestinationServiceID"),
    text("LocalServiceAddress"),
    integer("LocalServicePort"),
    text("LocalServiceSocketPath"),
    text("Mode"),
    Field::new("Upstreams", FieldType::Records(UPSTREAM)),
    Field::new("MeshGateway", FieldType::Record(MESH_GATEWAY)),
    Field::new(
        "Expose",
        FieldType::Record(&[
            Field::new("Checks", FieldType::Boolean),
            Field::new("Paths", FieldType::Records(EXPOSED_PATH)),
        ]),
    ),
    Field::new(
        "TransparentProxy",
        FieldType::Record(&[
            integer("OutboundListenerPort"),
            Field::new("DialedDirectly", FieldType::Boolean),
        ]),
    ),
];

/// A node.
pub const NODE: &[Field] = &[
    text("ID"),
    text("Node"),
    text("Address"),
    text("Datacenter"),
    Field::new("TaggedAddresses", FieldType::TextMap),
    Field::new("Meta", FieldType::TextMap),
    Field::new("Locality", FieldType::Record(LOCALITY)),
];

/// An instance in a node's service list.
pub const SERVICE: &[Field] = &[
    text("Kind"),
    text("ID"),
    text("Service"),
    Field::new("Tags", FieldType::Texts),
    text("Address"),
    Field::new("TaggedAddresses", FieldType::RecordMap(ADDRESS)),
    Field::new("Meta", FieldType::TextMap),
    integer("Port"),
    text("SocketPath"),
    Field::new("Weights", FieldType::Record(WEIGHTS)),
    Field::new("EnableTagOverride", FieldType::Boolean),
    Field::new("Proxy", FieldType::Record(PROXY)),
    Field::new("Connect", FieldType::Record(CONNECT)),
    Field::new("Locality", FieldType::Record(LOCALITY)),
];

/// A check.
pub const CHECK: &[Field] = &[
    text("Node"),
    text("CheckID"),
    text("Name"),
    text("Status"),
    text("Notes"),
    text("Output"),
    text("ServiceID"),
    text("ServiceName"),
    Field::new("ServiceTags", FieldType::Texts),
    text("Type"),
    text("Interval"),
    text("Timeout"),
    integer("ExposedPort"),
];

/// An instance with its node and checks.
pub const INSTANCE: &[Field] = &[
    Field::new("Node", FieldType::Record(NODE)),
    Field::new("Service", FieldType::Record(SERVICE)),
    Field::new("Checks", FieldType::Records(CHECK)),
];

/// An instance with its node, flat.
pub const CATALOG_SERVICE: &[Field] = &[
    text("ID"),
    text("Node"),
    text("Address"),
    text("Datacenter"),
    Field::new("TaggedAddresses", FieldType::TextMap),
    Field::new("NodeMeta", FieldType::TextMap),
    text("ServiceKind"),
    text("ServiceID"),
    text("ServiceName"),
    Field::new("ServiceTags", FieldType::Texts),
    text("ServiceAddress"),
    Field::new("ServiceTaggedAddresses", FieldType::RecordMap(ADDRESS)),
    Field::new("ServiceWeights", FieldType::Record(WEIGHTS)),
    Field::new("ServiceMeta", FieldType::TextMap),
    integer("ServicePort"),
    text("ServiceSocketPath"),
    Field::new("ServiceEnableTagOverride", FieldType::Boolean),
    Field::new("ServiceProxy", FieldType::Record(PROXY)),
    Field::new("ServiceConnect", FieldType::Record(CONNECT)),
    Field::new("ServiceLocality", FieldType::Record(LOCALITY)),
];
