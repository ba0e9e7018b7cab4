//! The flags of the commands below `acl`.

use crate::cli::args::{FlagSpec, switch, value};
use crate::cli::report::FORMAT;

const UNSUPPORTED: &str = "Not supported.";

pub(super) const ID: FlagSpec = value("id", "id", "ID, or a unique prefix of it.");
pub(super) const NAME: FlagSpec = value("name", "string", "Name of the object.");
pub(super) const DESCRIPTION: FlagSpec = value("description", "string", "Free-form description.");
pub(super) const NO_MERGE: FlagSpec = switch("no-merge", "Clear the fields that are not given instead of keeping them.");
pub(super) const SELF: FlagSpec = switch("self", "Show the token that this command runs with.");
pub(super) const VARIABLE: FlagSpec = value("var", "name:value", "Variable of the templated policy.");
pub(super) const METHOD: FlagSpec = value("method", "string", UNSUPPORTED);
pub(super) const SHOWN: &[FlagSpec] = &[FORMAT, switch("meta", "Also show the hash and the Raft indexes.")];

pub(super) const ACCESSOR: &[FlagSpec] =
    &[value("id", "id", "Accessor ID, a unique prefix of it, or \"anonymous\"."), value("accessor-id", "id", "Alias of -id.")];

pub(super) const POLICY: &[FlagSpec] = &[
    NAME,
    DESCRIPTION,
    value("rules", "string", "Rules in HCL or JSON. @FILE reads a file, - reads standard input."),
    value("valid-datacenter", "name", "Datacenter in which the policy applies. May be repeated.").or("all"),
];

pub(super) const GRANTS: &[FlagSpec] = &[
    value("policy-id", "id", "ID of a policy to link. May be repeated."),
    value("policy-name", "name", "Name of a policy to link. May be repeated."),
    value("service-identity", "service[:dc,...]", "Allow registering this service and discovering others. May be repeated."),
    value("node-identity", "node:dc", "Grant the permissions that this node's agent needs. May be repeated."),
    value("templated-policy", "name", "Templated policy to link, such as builtin/dns. See 'acl templated-policy list'."),
    VARIABLE,
];

pub(super) const ROLES: &[FlagSpec] = &[
    value("role-id", "id", "ID of a role to link. May be repeated."),
    value("role-name", "name", "Name of a role to link. May be repeated."),
];

pub(super) const NEW_TOKEN: &[FlagSpec] = &[
    DESCRIPTION,
    value("accessor", "uuid", "Accessor ID, the token's public identifier.").or("random"),
    value("secret", "uuid", "Secret ID.").or("random"),
    value("expires-ttl", "duration", "Lifetime of the token, from 1m to 24h.").or("no expiry"),
    switch("local", "Make the token valid in this datacenter only."),
];

pub(super) const TOKEN_UPDATE: &[FlagSpec] = &[
    DESCRIPTION,
    NO_MERGE,
    switch("merge-policies", "Add the given policies to the existing ones."),
    switch("merge-roles", "Add the given roles to the existing ones."),
    switch("merge-service-identities", "Add the given service identities to the existing ones."),
    switch("merge-node-identities", "Add the given node identities to the existing ones."),
    value("append-policy-id", "id", "Add a policy by ID. May be repeated."),
    value("append-policy-name", "name", "Add a policy by name. May be repeated."),
    value("append-role-id", "id", "Add a role by ID. May be repeated."),
    value("append-role-name", "name", "Add a role by name. May be repeated."),
    value("append-service-identity", "service[:dc,...]", "Add a service identity. May be repeated."),
    value("append-node-identity", "node:dc", "Add a node identity. May be repeated."),
    value("append-templated-policy", "name", "Add a templated policy."),
    switch("upgrade-legacy", UNSUPPORTED),
];

pub(super) const AUTH_METHOD: &[FlagSpec] = &[
    NAME,
    DESCRIPTION,
    value("type", "string", UNSUPPORTED),
    value("config", "string", UNSUPPORTED),
    value("display-name", "string", UNSUPPORTED),
    value("max-token-ttl", "duration", UNSUPPORTED),
    value("token-locality", "string", UNSUPPORTED),
    value("kubernetes-host", "url", UNSUPPORTED),
    value("kubernetes-ca-cert", "pem", UNSUPPORTED),
    value("kubernetes-service-account-jwt", "jwt", UNSUPPORTED),
];
pub(super) const BINDING_RULE: &[FlagSpec] =
    &[value("bind-type", "string", UNSUPPORTED), value("bind-name", "string", UNSUPPORTED), value("selector", "string", UNSUPPORTED)];

pub(super) const LOGIN: &[FlagSpec] = &[
    METHOD,
    value("token-sink-file", "file", UNSUPPORTED),
    value("bearer-token-file", "file", UNSUPPORTED),
    value("meta", "key=value", UNSUPPORTED),
];
