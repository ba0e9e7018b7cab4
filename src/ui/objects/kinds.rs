//! The objects that have a list, a read view and a form, and their fields in the API's JSON.

use super::fields::MemberType::{
    Choice, Code, Flag, Hidden, Json, Line, Links, List, Named, NodeIdentities, Number, Payload,
    ServiceIdentities, Span, Time,
};
use super::fields::{ObjectField, field};
use muster_acl::Resource;

pub(super) struct ObjectKind {
    /// Its path in the UI.
    pub section: &'static str,
    pub noun: &'static str,
    pub title: &'static str,
    pub about: &'static str,
    pub resource: Resource,
    /// The API's path of the list.
    pub list: &'static str,
    /// The API's path of one object, without the ID.
    pub one: &'static str,
    /// The member that identifies an object.
    pub id: &'static str,
    /// What follows from deleting one.
    pub deletion: &'static str,
    /// The first one names the object.
    pub fields: &'static [ObjectField],
}

const NAME: ObjectField = field("Name", "Name", Line, "").blamed_for("name");
const DESCRIPTION: ObjectField =
    field("Description", "Description", Line, "").blamed_for("description");
const POLICIES: ObjectField = field(
    "Policies",
    "Policies",
    Links("acl/policies"),
    "Names, separated by commas.",
)
.blamed_for("acl policy")
.listed();
const SERVICES: ObjectField = field(
    "ServiceIdentities",
    "Service identities",
    ServiceIdentities,
    "Service names, separated by commas. web:dc1:dc2 is valid only in those datacenters.",
)
.blamed_for("service identity");
const NODES: ObjectField = field(
    "NodeIdentities",
    "Node identities",
    NodeIdentities,
    "Pairs such as web-1:dc1, separated by commas.",
)
.blamed_for("node identity");
const TEMPLATED: ObjectField = field(
    "TemplatedPolicies",
    "Templated policies",
    Json,
    "A JSON list, as in the API.",
)
.blamed_for("template")
.rare();

pub(super) static KINDS: [ObjectKind; 8] = [
    ObjectKind {
        section: "sessions",
        noun: "session",
        title: "Sessions",
        about: "A session holds locks until it is deleted, its TTL runs out or one of its checks fails.",
        resource: Resource::Session,
        list: "session/list",
        one: "session/info",
        id: "ID",
        deletion: "Its locks are released, or their keys deleted if that is its behavior. Its prepared queries are deleted.",
        fields: &[
            field("Name", "Name", Line, ""),
            field("Node", "Node", Line, "Default: this agent's node. Required in another datacenter.").blamed_for("node").listed(),
            field("TTL", "TTL", Line, "Such as 30s. Without one it needs no renewal.").blamed_for("ttl").listed(),
            field("Behavior", "Behavior", Choice(&["release", "delete"]), "What happens to its locked keys when it ends.").listed(),
            field("LockDelay", "Lock delay", Span, "Default: 15s.").blamed_for("lockdelay").rare(),
            field("NodeChecks", "Node checks", List, "IDs, separated by commas. Default: serfHealth.").blamed_for("check").rare(),
            field("ServiceChecks", "Service checks", Named("ID"), "IDs, separated by commas.").blamed_for("check").rare(),
        ],
    },
    ObjectKind {
        section: "queries",
        noun: "query",
        title: "Queries",
        about: "A prepared query is a stored service lookup with a DNS name, and can fail over to other datacenters.",
        resource: Resource::Query,
        list: "query",
        one: "query",
        id: "ID",
        deletion: "Its DNS name stops resolving.",
        fields: &[
            NAME.blamed_for("name|must be bound"),
            field("Service.Service", "Service", Line, "").blamed_for("service name").listed(),
            field("Service.Tags", "Tags", List, "Separated by commas. !tag excludes one.").listed(),
            field("Service.OnlyPassing", "Only passing", Flag, "Leaves out instances with a warning."),
            field("Service.Lock", "Lock", Line, "A key. Only the instances on its holder's node are returned.").blamed_for("service.lock").listed(),
            field("Service.Failover.Datacenters", "Fail over to", List, "Datacenters, in order.").blamed_for("datacenters").listed(),
            field("DNS.TTL", "DNS TTL", Line, "Such as 10s.").blamed_for("dns ttl"),
            field("Service.Failover.NearestN", "Nearest datacenters", Number, "How many to try first.").blamed_for("nearestn").rare(),
            field("Service.Near", "Sort near", Line, "A node, _agent or _ip.").rare(),
            field("Service.IgnoreCheckIDs", "Ignored checks", List, "IDs, separated by commas.").rare(),
            field("Service.NodeMeta", "Node metadata", Json, "A JSON object.").blamed_for("nodemeta").rare(),
            field("Service.ServiceMeta", "Service metadata", Json, "A JSON object.").blamed_for("servicemeta").rare(),
            field("Template.Type", "Template", Choice(&["", "name_prefix_match"]), "").rare(),
            field("Template.Regexp", "Template regexp", Line, "").blamed_for("regexp").rare(),
            field("Session", "Session", Line, "The query is deleted when this session ends.").blamed_for("session").rare(),
            field("Token", "Token", Hidden, "The query runs with it. Empty keeps the stored one, which needs acl:write; - removes it.")
                .blamed_for("bad token")
                .rare(),
        ],
    },
    ObjectKind {
        section: "events",
        noun: "event",
        title: "Events",
        about: "The last user events that were meant for this agent, newest first.",
        resource: Resource::Event,
        list: "event/list",
        one: "event/fire",
        id: "ID",
        deletion: "",
        fields: &[
            NAME,
            field("Payload", "Payload", Payload, "").blamed_for("size|limit|large").listed(),
            field("NodeFilter", "Nodes", Line, "A regular expression. Default: all.").blamed_for("node filter").listed(),
            field("ServiceFilter", "Services", Line, "A regular expression. Default: all.").blamed_for("service filter").listed(),
            field("TagFilter", "Tags", Line, "A regular expression for the tags of those services.").blamed_for("tag filter"),
        ],
    },
    ObjectKind {
        section: "acls/tokens",
        noun: "token",
        title: "Tokens",
        about: "A token has the permissions of its policies, roles and identities.",
        resource: Resource::Acl,
        list: "acl/tokens",
        one: "acl/token",
        id: "AccessorID",
        deletion: "Every request with its secret will be denied.",
        fields: &[
            DESCRIPTION,
            POLICIES,
            field("Roles", "Roles", Links("acl/roles"), "Names, separated by commas.").blamed_for("acl role").listed(),
            SERVICES,
            NODES.rare(),
            TEMPLATED,
            field("ExpirationTTL", "Expires after", Line, "Such as 8h. Default: never.").blamed_for("expiration").fixed(),
            field("Local", "Local", Flag, "Valid in this datacenter only.").fixed(),
            field("CreateTime", "Created", Time, "").listed(),
            field("ExpirationTime", "Expires", Time, "").listed(),
        ],
    },
    ObjectKind {
        section: "acls/policies",
        noun: "policy",
        title: "Policies",
        about: "A policy is a named set of rules.",
        resource: Resource::Acl,
        list: "acl/policies",
        one: "acl/policy",
        id: "ID",
        deletion: "Tokens and roles lose its rules, and a new policy of the same name will not be linked to them.",
        fields: &[
            NAME,
            DESCRIPTION.listed(),
            field("Rules", "Rules", Code, "HCL or JSON, such as: service_prefix \"\" { policy = \"read\" }").blamed_for("rule|line "),
            field("Datacenters", "Datacenters", List, "Where it applies. Default: everywhere.").blamed_for("datacenter").listed(),
        ],
    },
    ObjectKind {
        section: "acls/roles",
        noun: "role",
        title: "Roles",
        about: "A role is a named set of policies and identities.",
        resource: Resource::Acl,
        list: "acl/roles",
        one: "acl/role",
        id: "ID",
        deletion: "Tokens lose its permissions.",
        fields: &[NAME, DESCRIPTION.listed(), POLICIES, SERVICES, NODES.rare(), TEMPLATED],
    },
    ObjectKind {
        section: "acls/auth-methods",
        noun: "auth method",
        title: "Auth methods",
        about: "An auth method exchanges a workload's JWT for a token.",
        resource: Resource::Acl,
        list: "acl/auth-methods",
        one: "acl/auth-method",
        id: "Name",
        deletion: "Its binding rules and all tokens that it issued are deleted with it.",
        fields: &[
            NAME.fixed(),
            field("Type", "Type", Choice(&["jwt", "kubernetes"]), "").listed().fixed(),
            DESCRIPTION.listed(),
            field("MaxTokenTTL", "Token lifetime", Line, "Such as 1h.").blamed_for("maxtokenttl"),
            field("TokenLocality", "Token locality", Choice(&["", "local", "global"]), "Default: local.").blamed_for("locality").rare(),
            field("Config", "Configuration", Json, "A JSON object, as in the API.").blamed_for("config|jwks|jwt"),
        ],
    },
    ObjectKind {
        section: "acls/binding-rules",
        noun: "binding rule",
        title: "Binding rules",
        about: "A binding rule decides what a login through an auth method is granted.",
        resource: Resource::Acl,
        list: "acl/binding-rules",
        one: "acl/binding-rule",
        id: "ID",
        deletion: "Later logins are no longer granted what it binds.",
        fields: &[
            DESCRIPTION,
            field("AuthMethod", "Auth method", Line, "").blamed_for("method").listed().fixed(),
            field("Selector", "Selector", Line, "Default: every login.").blamed_for("selector"),
            field("BindType", "Bind type", Choice(&["service", "node", "role", "policy", "templated-policy"]), "").listed(),
            field("BindName", "Bind name", Line, "").blamed_for("bindname").listed(),
            field("BindVars.name", "Template variable", Line, "The name in a templated policy.").blamed_for("bindvars").rare(),
        ],
    },
];
