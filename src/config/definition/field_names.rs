//! The field names of definitions: Go's names in requests, the names in files, aliases, and their meanings.
//!
//! Muster's extensions: `Postgres`, `Redis`, `MySQL`, `DNS`, `SMTP`, `HTTPBody`, `HTTPStatus`, `All`, `Any`,
//! `GrantsTag`.

use super::fields::{FieldSpec, ObjectShape, aliased, field};

pub(super) static SERVICE: ObjectShape = ObjectShape {
    name: "ServiceDefinition",
    fields: &[SERVICE_FIELDS, ENTERPRISE_FIELDS],
};

const SERVICE_FIELDS: &[FieldSpec] = &[
    field("ID", "id").means("identifies this instance on its agent. Default: the name"),
    field("Name", "name").means("the service. Required"),
    field("Tags", "tags").means("a list of labels, by which DNS and queries select instances"),
    field("Port", "port").means("the port that clients connect to"),
    field("Address", "address").means("the address that clients connect to. Default: the node's"),
    field("SocketPath", "socket_path").means("a Unix socket, in place of address and port"),
    aliased("TaggedAddresses", "tagged_addresses", &["tagged_addresses"])
        .means("further addresses by name, such as `wan`")
        .holds(&ADDRESS),
    field("Meta", "meta").means("a map of strings, for filters and for clients"),
    field("Weights", "weights")
        .means("the instance's share of the traffic, for SRV records and the proxy")
        .holds(&WEIGHTS),
    aliased(
        "EnableTagOverride",
        "enable_tag_override",
        &["enable_tag_override"],
    )
    .means("lets others change the tags in the catalog. Otherwise anti-entropy reverts that"),
    field("Check", "check").means("one [check](#checks)"),
    field("Checks", "checks").means("a list of checks"),
    field("Kind", "kind").means("for a service mesh, which Muster [lacks](consul.md)"),
    field("Proxy", "proxy").means("for a service mesh"),
    field("Connect", "connect")
        .means("for a service mesh")
        .holds(&CONNECT),
    field("Token", "token").means("the ACL token that writes it to the catalog"),
    field("Locality", "locality")
        .means("where the instance runs")
        .holds(&LOCALITY),
    field("Ports", "ports")
        .means("a list of named ports")
        .holds(&NAMED_PORT),
];

/// Enterprise-only fields. Only `default` and the empty string are accepted.
const ENTERPRISE_FIELDS: &[FieldSpec] = &[
    field("Namespace", "namespace").means("only `default`"),
    field("Partition", "partition").means("only `default`"),
];

pub(super) static WEIGHTS: ObjectShape = ObjectShape {
    name: "Weights",
    fields: &[&[
        field("Passing", "passing").means("while it is passing"),
        field("Warning", "warning").means("while it has a warning"),
    ]],
};

pub(super) static ADDRESS: ObjectShape = ObjectShape {
    name: "ServiceAddress",
    fields: &[&[
        field("Address", "address").means("in each entry: the address"),
        field("Port", "port").means("in each entry: the port"),
    ]],
};

pub(super) static NAMED_PORT: ObjectShape = ObjectShape {
    name: "ServicePort",
    fields: &[&[
        field("Name", "name").means("the port's name"),
        field("Port", "port").means("its number"),
        field("Default", "default").means("marks the port that stands in for `port`"),
    ]],
};

pub(super) static LOCALITY: ObjectShape = ObjectShape {
    name: "Locality",
    fields: &[&[
        field("Region", "region").means("its region"),
        field("Zone", "zone").means("its zone"),
    ]],
};

pub(super) static CONNECT: ObjectShape = ObjectShape {
    name: "ServiceConnect",
    fields: &[&[
        field("Native", "native").means("is stored, and has no effect"),
        aliased("SidecarService", "sidecar_service", &["sidecar_service"]).means("is rejected"),
    ]],
};

/// A check inside a service.
pub(super) static CHECK_OF_SERVICE: ObjectShape = ObjectShape {
    name: "CheckType",
    fields: &[
        &[
            aliased("CheckID", "id", &["id"]).means("its ID, inside a service"),
            field("ProxyHTTP", "proxy_http")
                .means("for a service mesh. Only over HTTP, inside a service"),
            field("ProxyGRPC", "proxy_grpc")
                .means("for a service mesh. Only over HTTP, inside a service"),
        ],
        OF_ANOTHER_PLACE,
        CHECK_FIELDS,
        PROBE_FIELDS,
    ],
};

/// A standalone check's field, which some clients send for every check. Ignored inside a service, since the check
/// belongs to that service.
const OF_ANOTHER_PLACE: &[FieldSpec] = &[
    aliased("ServiceID", "service_id", &["service_id"]),
    field("Token", "token"),
];

/// A check inside a service in a file, where its ID has two spellings.
pub(super) static CHECK_OF_SERVICE_IN_FILE: ObjectShape = ObjectShape {
    name: "CheckType",
    fields: &[
        &[aliased("CheckID", "id", &["check_id", "checkid"])],
        OF_ANOTHER_PLACE,
        CHECK_FIELDS,
        PROBE_FIELDS,
    ],
};

/// A standalone check.
pub(super) static CHECK: ObjectShape = ObjectShape {
    name: "CheckDefinition",
    fields: &[
        &[
            field("ID", "id").means("its [ID](../use/services.md#ids-of-checks) on the agent"),
            aliased("ServiceID", "service_id", &["service_id"]).means("outside a service: the instance that it belongs to. Without one it checks the node"),
            field("Token", "token").means("outside a service: the ACL token that writes it to the catalog"),
        ],
        CHECK_FIELDS,
        PROBE_FIELDS,
        ENTERPRISE_FIELDS,
    ],
};

/// A branch of a tree.
pub(super) static BRANCH: ObjectShape = ObjectShape {
    name: "CheckType",
    fields: &[CHECK_FIELDS, PROBE_FIELDS],
};

const CHECK_FIELDS: &[FieldSpec] = &[
    field("Name", "name").means("a name for people"),
    field("Notes", "notes").means("free text"),
    field("Status", "status").means("its status until the first run. Default: `critical`"),
    field("Interval", "interval").means("how often it runs"),
    field("Timeout", "timeout").means("how long a run may take"),
    field("SuccessBeforePassing", "success_before_passing").means(
        "the consecutive successes that [make it pass](../use/services.md#when-a-status-changes)",
    ),
    field("FailuresBeforeWarning", "failures_before_warning")
        .means("the consecutive failures that make a passing check a warning"),
    field("FailuresBeforeCritical", "failures_before_critical")
        .means("the consecutive failures that make it critical"),
    aliased(
        "DeregisterCriticalServiceAfter",
        "deregister_critical_service_after",
        &["deregister_critical_service_after"],
    )
    .means("removes the instance once it has been critical for this long"),
    aliased("GrantsTag", "grants_tag", &["grants_tag"])
        .means("[gives the instance this tag](../use/roles.md#a-check-grants-a-tag) while it passes, instead of judging its health"),
    field("OutputMaxSize", "output_max_size")
        .means("truncates its output earlier than `check_output_max_size` does"),
];

pub(super) const PROBE_FIELDS: &[FieldSpec] = &[
    field("TTL", "ttl").means("the time within which the service must report"),
    aliased("ScriptArgs", "args", &["args", "script_args", "scriptargs"])
        .means("a program and its arguments"),
    aliased(
        "DockerContainerID",
        "docker_container_id",
        &["docker_container_id"],
    )
    .means("with `args`: runs it in this container"),
    field("Shell", "shell").means("is accepted, and has no effect"),
    field("HTTP", "http").means("a URL to request"),
    field("Method", "method").means("with `http`: the request's method"),
    field("Header", "header").means("with `http`: its headers, each with a list of values"),
    field("Body", "body").means("with `http`: its body"),
    aliased(
        "DisableRedirects",
        "disable_redirects",
        &["disable_redirects"],
    )
    .means("with `http`: does not follow redirects"),
    field("HTTPBody", "http_body")
        .means("with `http`: a regular expression that the response must match"),
    field("HTTPStatus", "http_status").means("with `http`: the status that the response must have"),
    field("TCP", "tcp").means("a `host:port` to connect to"),
    aliased("TCPUseTLS", "tcp_use_tls", &["tcp_use_tls"]).means("with `tcp`: uses TLS"),
    field("UDP", "udp").means("a `host:port` to send a datagram to"),
    field("GRPC", "grpc").means("a `host:port` or `host:port/service` with gRPC's health service"),
    aliased("GRPCUseTLS", "grpc_use_tls", &["grpc_use_tls"]).means("with `grpc`: uses TLS"),
    field("H2PING", "h2ping").means("a `host:port` to ping over HTTP/2"),
    aliased("H2PingUseTLS", "h2ping_use_tls", &["h2ping_use_tls"]).means("with `h2ping`: uses TLS"),
    aliased("TLSServerName", "tls_server_name", &["tls_server_name"])
        .means("with TLS: the name to verify"),
    aliased("TLSSkipVerify", "tls_skip_verify", &["tls_skip_verify"])
        .means("with TLS: accepts any certificate"),
    aliased("AliasNode", "alias_node", &["alias_node"]).means("the node whose health it copies"),
    aliased("AliasService", "alias_service", &["alias_service"])
        .means("the instance whose health it copies"),
    aliased("OSService", "os_service", &["os_service"]).means("is rejected: it needs Windows"),
    field("Postgres", "postgres")
        .means("a PostgreSQL server: its address, or a block")
        .holds(&DATABASE),
    field("Redis", "redis")
        .means("a Redis server: its address, or a block")
        .holds(&REDIS),
    field("MySQL", "mysql")
        .means("a MySQL server: its address, or a block")
        .holds(&DATABASE),
    field("DNS", "dns")
        .means("a DNS server: its address, or a block")
        .holds(&DNS),
    field("SMTP", "smtp")
        .means("a mail server: its address, or a block")
        .holds(&SMTP),
    field("All", "all").means("a list of checks that must all pass"),
    field("Any", "any").means("a list of checks of which one must pass"),
];

/// The parameters of PostgreSQL and MySQL checks beside the address.
pub(super) static DATABASE: ObjectShape = ObjectShape {
    name: "DatabaseCheck",
    fields: &[
        ADDRESS_FIELD,
        &[
            field("User", "user").means("the user to log in as"),
            field("Password", "password").means("its password"),
            field("Database", "database").means("the database to use"),
            field("Query", "query").means("the query that must succeed"),
            field("TLS", "tls").means("`verified`, or `any` for any certificate"),
        ],
    ],
};

/// The parameters of Redis checks.
pub(super) static REDIS: ObjectShape = ObjectShape {
    name: "RedisCheck",
    fields: &[
        ADDRESS_FIELD,
        &[
            field("User", "user").means("the user to log in as"),
            field("Password", "password").means("its password"),
            field("Role", "role").means("the role that the server must have"),
        ],
    ],
};

/// The parameters of DNS checks.
pub(super) static DNS: ObjectShape = ObjectShape {
    name: "DNSCheck",
    fields: &[
        ADDRESS_FIELD,
        &[
            field("Name", "name").means("the name to look up"),
            field("Type", "type").means("the type of record"),
        ],
    ],
};

/// The parameters of SMTP checks.
pub(super) static SMTP: ObjectShape = ObjectShape {
    name: "SMTPCheck",
    fields: &[
        ADDRESS_FIELD,
        &[
            field("From", "from").means("the sender that the server must accept"),
            field("Helo", "helo").means("the host name in the greeting"),
        ],
    ],
};

const ADDRESS_FIELD: &[FieldSpec] = &[field("Address", "address").means("`host` or `host:port`")];

impl ObjectShape {
    /// The names, as files spell them, of all fields but the address.
    pub(super) fn parameters(&self) -> impl Iterator<Item = &'static FieldSpec> {
        self.fields
            .iter()
            .copied()
            .flatten()
            .filter(|field| field.name != "Address")
    }
}
