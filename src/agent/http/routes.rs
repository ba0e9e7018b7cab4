//! The route table: path, methods, required permission and endpoint.

use super::authorize::Guard;
use muster_acl::Resource;

/// The HTTP methods that any route serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    Put,
    Post,
    Delete,
    Patch,
}

impl Verb {
    pub(super) const ALL: [Verb; 5] = [Verb::Get, Verb::Put, Verb::Post, Verb::Delete, Verb::Patch];

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Verb::Get => "GET",
            Verb::Put => "PUT",
            Verb::Post => "POST",
            Verb::Delete => "DELETE",
            Verb::Patch => "PATCH",
        }
    }

    pub(super) fn parse(method: &hyper::Method) -> Option<Verb> {
        Verb::ALL
            .into_iter()
            .find(|verb| verb.as_str() == method.as_str())
    }
}

/// The function that answers a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
    Root,
    Profile,
    Kv,
    LockVerify,
    Session(SessionRoute),
    Txn,
    StatusLeader,
    StatusPeers,
    StatusReady,
    AgentSelf,
    AgentMembers,
    AgentTags,
    AgentHost,
    AgentVersion,
    AgentMetrics,
    AgentMonitor,
    AgentLogLevel,
    AgentJoin,
    AgentLeave,
    AgentForceLeave,
    AgentReload,
    AgentProxies,
    AgentServices,
    AgentService,
    AgentServiceRegister,
    AgentServiceDeregister,
    AgentServiceMaintenance,
    AgentMaintenance,
    AgentChecks,
    AgentCheckRegister,
    AgentCheckDeregister,
    AgentCheckPass,
    AgentCheckWarn,
    AgentCheckFail,
    AgentCheckUpdate,
    AgentHealthById,
    AgentHealthByName,
    Catalog(Catalog),
    Health(HealthRoute),
    HealthHistory,
    Explain,
    Ui(Ui),
    Coordinate(CoordinateRoute),
    EventFire,
    EventList,
    EventQuery,
    Acl(AclRoute),
    /// Any endpoint that needs the service mesh.
    Mesh,
    ConfigEntries,
    RaftConfiguration,
    RaftPeer,
    RaftTransferLeader,
    RaftVerify,
    AutopilotConfiguration,
    AutopilotHealth,
    Keyring,
    AutopilotState,
    Usage,
    StateUsage,
    Identity(IdentityRoute),
    Migration,
    Upgrade,
    Snapshot,
    Queries,
    Query,
}

/// The endpoints below `/v1/acl/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AclRoute {
    Bootstrap,
    Token,
    Tokens,
    Policy,
    Policies,
    Role,
    Roles,
    Template,
    Templates,
    Why,
    Authorize,
    AgentToken,
    Replication,
    AuthMethod,
    AuthMethods,
    BindingRule,
    BindingRules,
    Login,
    Logout,
}

/// The endpoints of the built-in CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdentityRoute {
    Roots,
    Rotate,
    FinishRotation,
    JoinTokens,
    Nodes,
    RevokeNode,
    RevokeCompromised,
}

/// The endpoints below `/v1/catalog/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Catalog {
    Register,
    Deregister,
    Datacenters,
    Nodes,
    Services,
    Service,
    Connect,
    Node,
    NodeServices,
    GatewayServices,
}

/// The endpoints below `/v1/coordinate/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CoordinateRoute {
    Datacenters,
    Nodes,
    Node,
    Update,
}

/// The endpoints below `/v1/health/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HealthRoute {
    Node,
    Checks,
    State,
    Service,
    Connect,
    Ingress,
}

/// The endpoints below `/v1/session/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionRoute {
    Create,
    Destroy,
    Info,
    List,
    Node,
    Renew,
}

/// The endpoints below `/v1/internal/ui/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ui {
    Services,
    Nodes,
    Node,
}

#[derive(Debug)]
pub(super) struct EndpointRoute {
    /// A path that ends in `/` also matches everything below it.
    pub(super) path: &'static str,
    /// The allowed methods, with the permission that each needs.
    pub(super) verbs: &'static [(Verb, Guard)],
    pub(super) endpoint: Endpoint,
}

impl EndpointRoute {
    /// The `Allow` header.
    pub(super) fn allow(&self) -> String {
        let verbs: Vec<&str> = self.verbs.iter().map(|(verb, _)| verb.as_str()).collect();
        // Only on this path does Consul's handler dispatch methods itself.
        let options = if self.endpoint == Endpoint::Query {
            ""
        } else {
            "OPTIONS,"
        };
        format!("{options}{}", verbs.join(","))
    }

    /// The permission `verb` needs; `None` if the route does not serve it.
    pub(super) fn need(&self, verb: Verb) -> Option<Guard> {
        self.verbs
            .iter()
            .find(|(served, _)| *served == verb)
            .map(|(_, need)| *need)
    }

    /// Whether the rest of the path is taken literally, so that `a//b` is not `a/b`. That holds for keys with any
    /// method (`verb` is `None` for an unknown one) and for all writes, so that a write never changes something it does
    /// not name. Other reads are redirected to the cleaned path, as Consul clients expect.
    pub(super) fn takes_any_name(&self, verb: Option<Verb>) -> bool {
        let writes = || verb.is_some_and(|verb| verb != Verb::Get && self.need(verb).is_some());
        self.path.ends_with('/')
            && self.path.len() > 1
            && (self.endpoint == Endpoint::Kv || writes())
    }
}

const AGENT_READ: Guard = Guard::First(Resource::Agent.read());
const AGENT_WRITE: Guard = Guard::First(Resource::Agent.write());
const KEYRING_READ: Guard = Guard::First(Resource::Keyring.read());
const KEYRING_WRITE: Guard = Guard::First(Resource::Keyring.write());
const OPERATOR_READ: Guard = Guard::First(Resource::Operator.read());
const OPERATOR_WRITE: Guard = Guard::First(Resource::Operator.write());
const MANAGEMENT: Guard = Guard::First(Resource::Acl.write());
const EVENT_WRITE: Guard = Guard::OnPath(Resource::Event.write());
const OPEN: Guard = Guard::Open;
const ACL_READ: Guard = Guard::PerRow(Resource::Acl.read());
const ACL_WRITE: Guard = Guard::PerRow(Resource::Acl.write());
const EVENT_READ: Guard = Guard::PerRow(Resource::Event.read());
const KEY_READ: Guard = Guard::PerRow(Resource::Key.read());
const KEY_WRITE: Guard = Guard::PerRow(Resource::Key.write());
const NODE_READ: Guard = Guard::PerRow(Resource::Node.read());
const NODE_WRITE: Guard = Guard::PerRow(Resource::Node.write());
const OPERATOR_ROW_READ: Guard = Guard::PerRow(Resource::Operator.read());
const OPERATOR_ROW_WRITE: Guard = Guard::PerRow(Resource::Operator.write());
const QUERY_READ: Guard = Guard::PerRow(Resource::Query.read());
const QUERY_WRITE: Guard = Guard::PerRow(Resource::Query.write());
const SERVICE_READ: Guard = Guard::PerRow(Resource::Service.read());
const SERVICE_WRITE: Guard = Guard::PerRow(Resource::Service.write());
const SESSION_READ: Guard = Guard::PerRow(Resource::Session.read());
const SESSION_WRITE: Guard = Guard::PerRow(Resource::Session.write());

const fn route(
    path: &'static str,
    endpoint: Endpoint,
    verbs: &'static [(Verb, Guard)],
) -> EndpointRoute {
    EndpointRoute {
        path,
        verbs,
        endpoint,
    }
}

/// The methods of one row below `/v1/acl/`.
const ACL_ROW: &[(Verb, Guard)] = &[
    (Verb::Get, ACL_READ),
    (Verb::Put, ACL_WRITE),
    (Verb::Delete, ACL_WRITE),
];

/// Sorted by path.
pub(super) static ROUTES: &[EndpointRoute] = &[
    route("/", Endpoint::Root, &[(Verb::Get, OPEN)]),
    route(
        "/debug/pprof/",
        Endpoint::Profile,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/acl/auth-method",
        Endpoint::Acl(AclRoute::AuthMethod),
        &[(Verb::Put, ACL_WRITE)],
    ),
    route(
        "/v1/acl/auth-method/",
        Endpoint::Acl(AclRoute::AuthMethod),
        ACL_ROW,
    ),
    route(
        "/v1/acl/auth-methods",
        Endpoint::Acl(AclRoute::AuthMethods),
        &[(Verb::Get, ACL_READ)],
    ),
    route(
        "/v1/acl/binding-rule",
        Endpoint::Acl(AclRoute::BindingRule),
        &[(Verb::Put, ACL_WRITE)],
    ),
    route(
        "/v1/acl/binding-rule/",
        Endpoint::Acl(AclRoute::BindingRule),
        ACL_ROW,
    ),
    route(
        "/v1/acl/binding-rules",
        Endpoint::Acl(AclRoute::BindingRules),
        &[(Verb::Get, ACL_READ)],
    ),
    route(
        "/v1/acl/bootstrap",
        Endpoint::Acl(AclRoute::Bootstrap),
        &[(Verb::Put, OPEN)],
    ),
    route(
        "/v1/acl/login",
        Endpoint::Acl(AclRoute::Login),
        &[(Verb::Post, OPEN)],
    ),
    route(
        "/v1/acl/logout",
        Endpoint::Acl(AclRoute::Logout),
        &[(Verb::Post, OPEN)],
    ),
    route(
        "/v1/acl/policies",
        Endpoint::Acl(AclRoute::Policies),
        &[(Verb::Get, ACL_READ)],
    ),
    route(
        "/v1/acl/policy",
        Endpoint::Acl(AclRoute::Policy),
        &[(Verb::Put, ACL_WRITE)],
    ),
    route("/v1/acl/policy/", Endpoint::Acl(AclRoute::Policy), ACL_ROW),
    route(
        "/v1/acl/replication",
        Endpoint::Acl(AclRoute::Replication),
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/acl/role",
        Endpoint::Acl(AclRoute::Role),
        &[(Verb::Put, ACL_WRITE)],
    ),
    route("/v1/acl/role/", Endpoint::Acl(AclRoute::Role), ACL_ROW),
    route(
        "/v1/acl/roles",
        Endpoint::Acl(AclRoute::Roles),
        &[(Verb::Get, ACL_READ)],
    ),
    route(
        "/v1/acl/templated-policies",
        Endpoint::Acl(AclRoute::Templates),
        &[(Verb::Get, Guard::First(Resource::Acl.read()))],
    ),
    route(
        "/v1/acl/templated-policy/name/",
        Endpoint::Acl(AclRoute::Template),
        &[(Verb::Get, Guard::First(Resource::Acl.read()))],
    ),
    route(
        "/v1/acl/templated-policy/preview/",
        Endpoint::Acl(AclRoute::Template),
        &[(Verb::Post, Guard::First(Resource::Acl.read()))],
    ),
    route(
        "/v1/acl/token",
        Endpoint::Acl(AclRoute::Token),
        &[(Verb::Put, ACL_WRITE)],
    ),
    route("/v1/acl/token/", Endpoint::Acl(AclRoute::Token), ACL_ROW),
    route(
        "/v1/acl/tokens",
        Endpoint::Acl(AclRoute::Tokens),
        &[(Verb::Get, ACL_READ)],
    ),
    route(
        "/v1/acl/why",
        Endpoint::Acl(AclRoute::Why),
        &[(Verb::Get, ACL_READ)],
    ),
    route(
        "/v1/agent/check/deregister/",
        Endpoint::AgentCheckDeregister,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/check/fail/",
        Endpoint::AgentCheckFail,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/check/pass/",
        Endpoint::AgentCheckPass,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/check/register",
        Endpoint::AgentCheckRegister,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/check/update/",
        Endpoint::AgentCheckUpdate,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/check/warn/",
        Endpoint::AgentCheckWarn,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/checks",
        Endpoint::AgentChecks,
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/agent/connect/authorize",
        Endpoint::Mesh,
        &[(Verb::Post, OPEN)],
    ),
    route(
        "/v1/agent/connect/ca/leaf/",
        Endpoint::Mesh,
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/agent/connect/ca/roots",
        Endpoint::Identity(IdentityRoute::Roots),
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/agent/force-leave/",
        Endpoint::AgentForceLeave,
        &[(Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/agent/health/service/id/",
        Endpoint::AgentHealthById,
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/agent/health/service/name/",
        Endpoint::AgentHealthByName,
        &[(Verb::Get, Guard::OnPath(Resource::Service.read()))],
    ),
    route(
        "/v1/agent/host",
        Endpoint::AgentHost,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/agent/join/",
        Endpoint::AgentJoin,
        &[(Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/leave",
        Endpoint::AgentLeave,
        &[(Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/log-level",
        Endpoint::AgentLogLevel,
        &[(Verb::Get, AGENT_READ), (Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/maintenance",
        Endpoint::AgentMaintenance,
        &[(Verb::Put, NODE_WRITE)],
    ),
    route(
        "/v1/agent/members",
        Endpoint::AgentMembers,
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/agent/metrics",
        Endpoint::AgentMetrics,
        &[(Verb::Get, AGENT_READ)],
    ),
    route(
        "/v1/agent/monitor",
        Endpoint::AgentMonitor,
        &[(Verb::Get, AGENT_READ)],
    ),
    route(
        "/v1/agent/proxies",
        Endpoint::AgentProxies,
        &[(Verb::Get, AGENT_READ), (Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/reload",
        Endpoint::AgentReload,
        &[(Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/self",
        Endpoint::AgentSelf,
        &[(Verb::Get, AGENT_READ)],
    ),
    route(
        "/v1/agent/service/",
        Endpoint::AgentService,
        &[(Verb::Get, SERVICE_READ), (Verb::Patch, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/service/deregister/",
        Endpoint::AgentServiceDeregister,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/service/maintenance/",
        Endpoint::AgentServiceMaintenance,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/service/register",
        Endpoint::AgentServiceRegister,
        &[(Verb::Put, SERVICE_WRITE)],
    ),
    route(
        "/v1/agent/services",
        Endpoint::AgentServices,
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/agent/tags",
        Endpoint::AgentTags,
        &[(Verb::Get, AGENT_READ), (Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/token/",
        Endpoint::Acl(AclRoute::AgentToken),
        &[(Verb::Put, AGENT_WRITE)],
    ),
    route(
        "/v1/agent/version",
        Endpoint::AgentVersion,
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/catalog/connect/",
        Endpoint::Catalog(Catalog::Connect),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/catalog/datacenters",
        Endpoint::Catalog(Catalog::Datacenters),
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/catalog/deregister",
        Endpoint::Catalog(Catalog::Deregister),
        &[(Verb::Put, NODE_WRITE)],
    ),
    route(
        "/v1/catalog/gateway-services/",
        Endpoint::Catalog(Catalog::GatewayServices),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/catalog/node-services/",
        Endpoint::Catalog(Catalog::NodeServices),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/catalog/node/",
        Endpoint::Catalog(Catalog::Node),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/catalog/nodes",
        Endpoint::Catalog(Catalog::Nodes),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/catalog/register",
        Endpoint::Catalog(Catalog::Register),
        &[(Verb::Put, NODE_WRITE)],
    ),
    route(
        "/v1/catalog/service/",
        Endpoint::Catalog(Catalog::Service),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/catalog/services",
        Endpoint::Catalog(Catalog::Services),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/config",
        Endpoint::ConfigEntries,
        &[(Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/config/",
        Endpoint::ConfigEntries,
        &[(Verb::Get, OPEN), (Verb::Delete, OPERATOR_WRITE)],
    ),
    route(
        "/v1/connect/ca/configuration",
        Endpoint::Mesh,
        &[(Verb::Get, OPERATOR_READ), (Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/connect/ca/roots",
        Endpoint::Identity(IdentityRoute::Roots),
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/connect/intentions",
        Endpoint::Mesh,
        &[(Verb::Get, OPEN), (Verb::Post, OPEN)],
    ),
    route(
        "/v1/connect/intentions/",
        Endpoint::Mesh,
        &[(Verb::Get, OPEN), (Verb::Put, OPEN), (Verb::Delete, OPEN)],
    ),
    route(
        "/v1/coordinate/datacenters",
        Endpoint::Coordinate(CoordinateRoute::Datacenters),
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/coordinate/node/",
        Endpoint::Coordinate(CoordinateRoute::Node),
        &[(Verb::Get, Guard::OnPath(Resource::Node.read()))],
    ),
    route(
        "/v1/coordinate/nodes",
        Endpoint::Coordinate(CoordinateRoute::Nodes),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/coordinate/update",
        Endpoint::Coordinate(CoordinateRoute::Update),
        &[(Verb::Put, NODE_WRITE)],
    ),
    route(
        "/v1/discovery-chain/",
        Endpoint::Mesh,
        &[(Verb::Get, OPEN), (Verb::Post, OPEN)],
    ),
    route(
        "/v1/event/fire/",
        Endpoint::EventFire,
        &[(Verb::Put, EVENT_WRITE)],
    ),
    route(
        "/v1/event/list",
        Endpoint::EventList,
        &[(Verb::Get, EVENT_READ)],
    ),
    route(
        "/v1/event/query/",
        Endpoint::EventQuery,
        &[(Verb::Put, EVENT_WRITE)],
    ),
    route(
        "/v1/explain/cluster",
        Endpoint::Explain,
        &[(Verb::Get, Guard::PerRow(Resource::Operator.read()))],
    ),
    route(
        "/v1/explain/dns/",
        Endpoint::Explain,
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/explain/leader",
        Endpoint::Explain,
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/explain/lock/",
        Endpoint::Explain,
        &[(Verb::Get, KEY_READ)],
    ),
    route(
        "/v1/explain/node/",
        Endpoint::Explain,
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/explain/service/",
        Endpoint::Explain,
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/explain/timeline",
        Endpoint::Explain,
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/health/checks/",
        Endpoint::Health(HealthRoute::Checks),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/health/connect/",
        Endpoint::Health(HealthRoute::Connect),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/health/history/",
        Endpoint::HealthHistory,
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/health/ingress/",
        Endpoint::Health(HealthRoute::Ingress),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/health/node/",
        Endpoint::Health(HealthRoute::Node),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/health/service/",
        Endpoint::Health(HealthRoute::Service),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/health/state/",
        Endpoint::Health(HealthRoute::State),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/internal/acl/authorize",
        Endpoint::Acl(AclRoute::Authorize),
        &[(Verb::Post, OPEN)],
    ),
    route(
        "/v1/internal/ui/node/",
        Endpoint::Ui(Ui::Node),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/internal/ui/nodes",
        Endpoint::Ui(Ui::Nodes),
        &[(Verb::Get, NODE_READ)],
    ),
    route(
        "/v1/internal/ui/services",
        Endpoint::Ui(Ui::Services),
        &[(Verb::Get, SERVICE_READ)],
    ),
    route(
        "/v1/kv/",
        Endpoint::Kv,
        &[
            (Verb::Get, KEY_READ),
            (Verb::Put, KEY_WRITE),
            (Verb::Delete, KEY_WRITE),
        ],
    ),
    route(
        "/v1/lock/verify",
        Endpoint::LockVerify,
        &[(Verb::Get, KEY_READ)],
    ),
    route(
        "/v1/operator/autopilot/configuration",
        Endpoint::AutopilotConfiguration,
        &[
            (Verb::Get, OPERATOR_ROW_READ),
            (Verb::Put, OPERATOR_ROW_WRITE),
        ],
    ),
    route(
        "/v1/operator/autopilot/health",
        Endpoint::AutopilotHealth,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/operator/autopilot/state",
        Endpoint::AutopilotState,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/operator/ca/finish-rotation",
        Endpoint::Identity(IdentityRoute::FinishRotation),
        &[(Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/operator/ca/rotate",
        Endpoint::Identity(IdentityRoute::Rotate),
        &[(Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/operator/join-token",
        Endpoint::Identity(IdentityRoute::JoinTokens),
        &[(Verb::Put, MANAGEMENT)],
    ),
    route(
        "/v1/operator/join-token/",
        Endpoint::Identity(IdentityRoute::JoinTokens),
        &[(Verb::Delete, MANAGEMENT)],
    ),
    route(
        "/v1/operator/join-tokens",
        Endpoint::Identity(IdentityRoute::JoinTokens),
        &[(Verb::Get, Guard::First(Resource::Acl.read()))],
    ),
    route(
        "/v1/operator/keyring",
        Endpoint::Keyring,
        &[
            (Verb::Get, KEYRING_READ),
            (Verb::Put, KEYRING_WRITE),
            (Verb::Post, KEYRING_WRITE),
            (Verb::Delete, KEYRING_WRITE),
        ],
    ),
    route(
        "/v1/operator/migration",
        Endpoint::Migration,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/operator/migration/",
        Endpoint::Migration,
        &[(Verb::Put, MANAGEMENT)],
    ),
    route(
        "/v1/operator/node/compromised/",
        Endpoint::Identity(IdentityRoute::RevokeCompromised),
        &[(Verb::Put, MANAGEMENT)],
    ),
    route(
        "/v1/operator/node/revoke/",
        Endpoint::Identity(IdentityRoute::RevokeNode),
        &[(Verb::Put, MANAGEMENT)],
    ),
    route(
        "/v1/operator/nodes",
        Endpoint::Identity(IdentityRoute::Nodes),
        &[(Verb::Get, Guard::First(Resource::Acl.read()))],
    ),
    route(
        "/v1/operator/raft/configuration",
        Endpoint::RaftConfiguration,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/operator/raft/peer",
        Endpoint::RaftPeer,
        &[(Verb::Delete, OPERATOR_WRITE)],
    ),
    route(
        "/v1/operator/raft/transfer-leader",
        Endpoint::RaftTransferLeader,
        &[(Verb::Post, OPERATOR_WRITE)],
    ),
    route(
        "/v1/operator/raft/verify",
        Endpoint::RaftVerify,
        &[(Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/operator/upgrade",
        Endpoint::Upgrade,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/operator/upgrade/finalize",
        Endpoint::Upgrade,
        &[(Verb::Put, OPERATOR_WRITE)],
    ),
    route(
        "/v1/operator/usage",
        Endpoint::Usage,
        &[(Verb::Get, OPERATOR_ROW_READ)],
    ),
    route(
        "/v1/operator/usage/state",
        Endpoint::StateUsage,
        &[(Verb::Get, OPERATOR_READ)],
    ),
    route(
        "/v1/query",
        Endpoint::Queries,
        &[(Verb::Get, QUERY_READ), (Verb::Post, QUERY_WRITE)],
    ),
    route(
        "/v1/query/",
        Endpoint::Query,
        &[
            (Verb::Get, QUERY_READ),
            (Verb::Put, QUERY_WRITE),
            (Verb::Delete, QUERY_WRITE),
        ],
    ),
    route(
        "/v1/session/create",
        Endpoint::Session(SessionRoute::Create),
        &[(Verb::Put, SESSION_WRITE)],
    ),
    route(
        "/v1/session/destroy/",
        Endpoint::Session(SessionRoute::Destroy),
        &[(Verb::Put, SESSION_WRITE)],
    ),
    route(
        "/v1/session/info/",
        Endpoint::Session(SessionRoute::Info),
        &[(Verb::Get, SESSION_READ)],
    ),
    route(
        "/v1/session/list",
        Endpoint::Session(SessionRoute::List),
        &[(Verb::Get, SESSION_READ)],
    ),
    route(
        "/v1/session/node/",
        Endpoint::Session(SessionRoute::Node),
        &[(Verb::Get, SESSION_READ)],
    ),
    route(
        "/v1/session/renew/",
        Endpoint::Session(SessionRoute::Renew),
        &[(Verb::Put, SESSION_WRITE)],
    ),
    route(
        "/v1/snapshot",
        Endpoint::Snapshot,
        &[(Verb::Get, MANAGEMENT), (Verb::Put, MANAGEMENT)],
    ),
    route(
        "/v1/status/leader",
        Endpoint::StatusLeader,
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/status/peers",
        Endpoint::StatusPeers,
        &[(Verb::Get, OPEN)],
    ),
    route(
        "/v1/status/ready",
        Endpoint::StatusReady,
        &[(Verb::Get, OPEN)],
    ),
    route("/v1/txn", Endpoint::Txn, &[(Verb::Put, KEY_WRITE)]),
];

/// The result of matching a path, as in Go's `ServeMux`.
#[derive(Debug)]
pub(super) enum RoutePattern {
    /// The index of a route.
    EndpointRoute(usize),
    /// A redirect to the same path with a trailing slash.
    Slash,
    /// No route has this path.
    Nowhere,
}

/// Matches a cleaned, decoded path: exactly, then with a trailing slash, then by the longest prefix.
pub(super) fn find(path: &[u8]) -> RoutePattern {
    let behind = ROUTES.partition_point(|route| route.path.as_bytes() <= path);
    if let Some(at) = behind
        .checked_sub(1)
        .filter(|at| ROUTES[*at].path.as_bytes() == path)
    {
        return RoutePattern::EndpointRoute(at);
    }
    let slashed = |route: &EndpointRoute| route.path.as_bytes().strip_suffix(b"/") == Some(path);
    if ROUTES[behind..]
        .iter()
        .take_while(|route| route.path.as_bytes().starts_with(path))
        .any(slashed)
    {
        return RoutePattern::Slash;
    }
    // The root matches only itself.
    let covers = |route: &EndpointRoute| {
        route.path.len() > 1 && route.path.ends_with('/') && path.starts_with(route.path.as_bytes())
    };
    // Only a route that sorts before the path can be its prefix, and the longest prefix sorts last.
    ROUTES[..behind]
        .iter()
        .rposition(covers)
        .map_or(RoutePattern::Nowhere, RoutePattern::EndpointRoute)
}

#[cfg(test)]
mod tests {
    use super::{Endpoint, EndpointRoute, ROUTES, RoutePattern, Verb, find};
    use muster_api::kv;
    use muster_api::params::Params;
    use muster_api::path::{begins_with, cleaned, is_printable, unescape};
    use muster_api::read::ReadOptions;

    #[test]
    fn the_table_is_sorted() {
        assert!(ROUTES.is_sorted_by(|one, other| one.path < other.path));
    }

    #[test]
    fn of_two_lines_that_cover_a_path_the_longer_serves_it() {
        for (path, endpoint) in [
            ("/v1/agent/service/web", Endpoint::AgentService),
            ("/v1/agent/service/registers", Endpoint::AgentService),
            ("/v1/agent/service/register", Endpoint::AgentServiceRegister),
            ("/v1/agent/service/register/x", Endpoint::AgentService),
            (
                "/v1/agent/service/deregister/web",
                Endpoint::AgentServiceDeregister,
            ),
            ("/v1/agent/services", Endpoint::AgentServices),
        ] {
            assert!(
                matches!(find(path.as_bytes()), RoutePattern::EndpointRoute(at) if ROUTES[at].endpoint == endpoint),
                "{path}"
            );
        }
        assert!(matches!(
            find(b"/v1/agent/service/deregister"),
            RoutePattern::Slash
        ));
    }

    #[test]
    fn below_a_route_that_takes_any_name_no_other_serves_the_same_verb() {
        for verb in [
            None,
            Some(Verb::Get),
            Some(Verb::Put),
            Some(Verb::Post),
            Some(Verb::Delete),
            Some(Verb::Patch),
        ] {
            for route in ROUTES.iter().filter(|route| route.takes_any_name(verb)) {
                let below = |other: &&EndpointRoute| {
                    other.path.len() > route.path.len() && other.path.starts_with(route.path)
                };
                let other = ROUTES
                    .iter()
                    .filter(below)
                    .find(|other| verb.is_none_or(|verb| other.need(verb).is_some()));
                assert!(
                    other.is_none(),
                    "{verb:?} {}: {other:?} would never be reached",
                    route.path
                );
            }
        }
    }

    #[test]
    fn paths_lead_where_gos_mux_leads_them() {
        let of = |path: &str| match find(path.as_bytes()) {
            RoutePattern::EndpointRoute(at) => Some(ROUTES[at].endpoint),
            RoutePattern::Slash | RoutePattern::Nowhere => None,
        };
        assert_eq!(of("/"), Some(Endpoint::Root));
        assert_eq!(of("/v1/kv/"), Some(Endpoint::Kv));
        assert_eq!(of("/v1/kv/a/b"), Some(Endpoint::Kv));
        assert_eq!(of("/v1/status/leader"), Some(Endpoint::StatusLeader));
        assert_eq!(of("/v1/agent/join/10.0.0.1"), Some(Endpoint::AgentJoin));
        for path in [
            "/v1/status/leader/",
            "/v1/status/leaderx",
            "/v1/kvx",
            "/v2/kv/x",
            "/nope",
            "/v1",
            "/zzz",
            "",
        ] {
            assert_eq!(of(path), None, "{path}");
        }
        assert!(
            matches!(find(b"/v1/kv"), RoutePattern::Slash)
                && matches!(find(b"/v1/k"), RoutePattern::Nowhere)
        );
    }

    #[test]
    fn the_allow_header_lists_options_first() {
        let RoutePattern::EndpointRoute(kv) = find(b"/v1/kv/a") else {
            panic!("kv is served")
        };
        assert_eq!(ROUTES[kv].allow(), "OPTIONS,GET,PUT,DELETE");
    }

    proptest::proptest! {
        #[test]
        fn no_target_makes_reading_it_panic(path in "(/v1/kv/|/v1/|/)?[ -~\u{e9}]{0,20}(%[0-9a-fz]{2}){0,3}", query in "((keys|cas|flags|index|wait|max_stale|separator|stale|%)?[=&]?[ -~]{0,6}&?){0,4}") {
            let (Some(path), raw) = (unescape(path.as_bytes()), path.as_bytes()) else { return Ok(()) };
            let (_, _, way) = (cleaned(raw, |start| begins_with(start, b"/v1/kv/")), is_printable(&path), find(&path));
            let params = Params::parse(&query);
            _ = (ReadOptions::parse(&params), kv::lookup(&path, &params), kv::put(&path, &params), kv::delete(&path, &params));
            if let RoutePattern::EndpointRoute(at) = way {
                assert!(path.starts_with(ROUTES[at].path.as_bytes()));
            }
        }
    }
}
