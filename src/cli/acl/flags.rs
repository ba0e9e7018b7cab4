//! The flags of the commands below `acl`.

use crate::args::{FlagSpec, switch, value};
use crate::report::FORMAT;

pub(super) const ID: FlagSpec = value("id", "id", "ID, or a unique prefix of it.");
pub(super) const NAME: FlagSpec = value("name", "string", "Name of the object.");
pub(super) const DESCRIPTION: FlagSpec = value("description", "string", "Free-form description.");
pub(super) const NO_MERGE: FlagSpec = switch(
    "no-merge",
    "Clear the fields that are not given instead of keeping them.",
);
pub(super) const SELF: FlagSpec = switch("self", "Show the token that this command runs with.");
pub(super) const VARIABLE: FlagSpec =
    value("var", "name:value", "Variable of the templated policy.");
pub(super) const METHOD: FlagSpec = value("method", "name", "Name of the auth method.");
pub(super) const TYPE: FlagSpec = value(
    "type",
    "string",
    "Type of the auth method: jwt or kubernetes.",
);
pub(super) const EXPANDED: FlagSpec = switch(
    "expanded",
    "Also show the rules of all its policies, roles and identities.",
);
pub(super) const TEMPLATE_FILE: FlagSpec = value(
    "file",
    "file",
    "File with one templated policy, in HCL or JSON.",
);
pub(super) const SHOWN: &[FlagSpec] = &[
    FORMAT,
    switch("meta", "Also show the hash and the Raft indexes."),
];

pub(super) const ACCESSOR: &[FlagSpec] = &[
    value(
        "id",
        "id",
        "Accessor ID, a unique prefix of it, or \"anonymous\".",
    ),
    value("accessor-id", "id", "Alias of -id."),
];

pub(super) const POLICY: &[FlagSpec] = &[
    NAME,
    DESCRIPTION,
    value(
        "rules",
        "string",
        "Rules in HCL or JSON. @FILE reads a file, - reads standard input.",
    ),
    value(
        "valid-datacenter",
        "name",
        "Datacenter in which the policy applies. May be repeated.",
    )
    .or("all"),
];

pub(super) const GRANTS: &[FlagSpec] = &[
    value(
        "policy-id",
        "id",
        "ID of a policy to link. May be repeated.",
    ),
    value(
        "policy-name",
        "name",
        "Name of a policy to link. May be repeated.",
    ),
    value(
        "service-identity",
        "service[:dc,...]",
        "Allow registering this service and discovering others. May be repeated.",
    ),
    value(
        "node-identity",
        "node:dc",
        "Grant the permissions that this node's agent needs. May be repeated.",
    ),
    value(
        "templated-policy",
        "name",
        "Templated policy to link, such as builtin/dns. See 'acl templated-policy list'.",
    ),
    value(
        "templated-policy-file",
        "file",
        "File with templated policies to link, in HCL or JSON.",
    ),
    VARIABLE,
];

pub(super) const TEMPLATE_UPDATE: &[FlagSpec] = &[
    value("append-templated-policy", "name", "Add a templated policy."),
    value(
        "append-templated-policy-file",
        "file",
        "Add the templated policies in a file.",
    ),
    value(
        "replace-templated-policy",
        "name",
        "Replace the templated policies by this one.",
    ),
    value(
        "replace-templated-policy-file",
        "file",
        "Replace the templated policies by those in a file.",
    ),
];

pub(super) const ROLES: &[FlagSpec] = &[
    value("role-id", "id", "ID of a role to link. May be repeated."),
    value(
        "role-name",
        "name",
        "Name of a role to link. May be repeated.",
    ),
];

pub(super) const NEW_TOKEN: &[FlagSpec] = &[
    DESCRIPTION,
    value(
        "accessor",
        "uuid",
        "Accessor ID, the token's public identifier.",
    )
    .or("random"),
    value("secret", "uuid", "Secret ID.").or("random"),
    value(
        "expires-ttl",
        "duration",
        "Lifetime of the token, at least 1m.",
    )
    .or("no expiry"),
    switch("local", "Make the token valid in this datacenter only."),
];

pub(super) const TOKEN_UPDATE: &[FlagSpec] = &[
    DESCRIPTION,
    NO_MERGE,
    switch(
        "merge-policies",
        "Add the given policies to the existing ones.",
    ),
    switch("merge-roles", "Add the given roles to the existing ones."),
    switch(
        "merge-service-identities",
        "Add the given service identities to the existing ones.",
    ),
    switch(
        "merge-node-identities",
        "Add the given node identities to the existing ones.",
    ),
    value(
        "append-policy-id",
        "id",
        "Add a policy by ID. May be repeated.",
    ),
    value(
        "append-policy-name",
        "name",
        "Add a policy by name. May be repeated.",
    ),
    value("append-role-id", "id", "Add a role by ID. May be repeated."),
    value(
        "append-role-name",
        "name",
        "Add a role by name. May be repeated.",
    ),
    value(
        "append-service-identity",
        "service[:dc,...]",
        "Add a service identity. May be repeated.",
    ),
    value(
        "append-node-identity",
        "node:dc",
        "Add a node identity. May be repeated.",
    ),
    switch("upgrade-legacy", "Not supported."),
];

pub(super) const AUTH_METHOD: &[FlagSpec] = &[
    NAME,
    DESCRIPTION,
    TYPE,
    value(
        "config",
        "json",
        "Configuration of the type. @FILE reads a file, - reads standard input.",
    ),
    value("display-name", "string", "Name for user interfaces."),
    value(
        "max-token-ttl",
        "duration",
        "Lifetime of its tokens, at least 1m.",
    )
    .or("no expiry"),
    value(
        "token-locality",
        "string",
        "Where its tokens are valid: local or global.",
    )
    .or("local"),
    value(
        "kubernetes-host",
        "url",
        "Address of the Kubernetes API server.",
    ),
    value(
        "kubernetes-ca-cert",
        "pem",
        "CA certificate of the API server. @FILE reads a file.",
    ),
    value(
        "kubernetes-service-account-jwt",
        "jwt",
        "Token that may review other tokens. @FILE reads a file.",
    ),
];

pub(super) const BINDING_RULE: &[FlagSpec] = &[
    value(
        "bind-type",
        "string",
        "What to link: service, node, role, policy or templated-policy.",
    )
    .or("service"),
    value(
        "bind-name",
        "string",
        "Name to link. ${VARIABLE} stands for a value of the verified identity.",
    ),
    value(
        "bind-vars",
        "name=value",
        "Variable of the templated policy. It may contain ${VARIABLE} too.",
    ),
    value(
        "selector",
        "expression",
        "Filter for the identities that the rule applies to.",
    )
    .or("all"),
];

pub(super) const LOGIN: &[FlagSpec] = &[
    METHOD,
    TYPE,
    value(
        "token-sink-file",
        "file",
        "File to write the new token's secret to, with mode 0600.",
    ),
    value(
        "bearer-token-file",
        "file",
        "File with the JWT to log in with.",
    ),
    value(
        "meta",
        "key=value",
        "Metadata for the token's description. May be repeated.",
    ),
];
