//! The flags of the commands below `acl`.

use crate::cli::args::{FlagSpec, switch, value};
use crate::cli::report::FORMAT;

pub(super) const ID: FlagSpec = value("id", "Its ID, or a beginning that no other ID has.");
pub(super) const NAME: FlagSpec = value("name", "Its name.");
pub(super) const DESCRIPTION: FlagSpec = value("description", "What it is for.");
pub(super) const NO_MERGE: FlagSpec = switch("no-merge", "Empties what is not given, instead of keeping it.");
pub(super) const SELF: FlagSpec = switch("self", "Shows the token that this command is run with.");
pub(super) const VARIABLE: FlagSpec = value("var", "The variable of the templated policy, as name:VALUE.");
pub(super) const METHOD: FlagSpec = value("method", "An auth method.");
pub(super) const SHOWN: &[FlagSpec] = &[FORMAT, switch("meta", "Also shows the hash and the indexes.")];

pub(super) const ACCESSOR: &[FlagSpec] =
    &[value("id", "The token's accessor, a beginning that no other has, or \"anonymous\"."), value("accessor-id", "The same as -id.")];

pub(super) const POLICY: &[FlagSpec] = &[
    NAME,
    DESCRIPTION,
    value("rules", "The rules in HCL or JSON; @FILE reads a file, - reads standard input."),
    value("valid-datacenter", "A datacenter in which it holds; all if none is given. May be repeated."),
];

pub(super) const GRANTS: &[FlagSpec] = &[
    value("policy-id", "A policy by its ID. May be repeated."),
    value("policy-name", "A policy by its name. May be repeated."),
    value("service-identity", "SERVICE or SERVICE:DC1,DC2: registers that service and finds others. May be repeated."),
    value("node-identity", "NODE:DC: what the agent of that node needs. May be repeated."),
    value("templated-policy", "A template such as builtin/dns; muster acl templated-policy list has them."),
    VARIABLE,
];

pub(super) const ROLES: &[FlagSpec] =
    &[value("role-id", "A role by its ID. May be repeated."), value("role-name", "A role by its name. May be repeated.")];

pub(super) const NEW_TOKEN: &[FlagSpec] = &[
    DESCRIPTION,
    value("accessor", "Its public ID, a UUID; a new one if none is given."),
    value("secret", "Its secret, a UUID; a new one if none is given."),
    value("expires-ttl", "How long it lives, from 1m to 24h; for ever if none is given."),
    switch("local", "It holds in this datacenter alone."),
];

pub(super) const TOKEN_UPDATE: &[FlagSpec] = &[
    DESCRIPTION,
    NO_MERGE,
    switch("merge-policies", "Adds the named policies to those that it has."),
    switch("merge-roles", "Adds the named roles to those that it has."),
    switch("merge-service-identities", "Adds the named service identities to those that it has."),
    switch("merge-node-identities", "Adds the named node identities to those that it has."),
    value("append-policy-id", "Adds a policy by its ID. May be repeated."),
    value("append-policy-name", "Adds a policy by its name. May be repeated."),
    value("append-role-id", "Adds a role by its ID. May be repeated."),
    value("append-role-name", "Adds a role by its name. May be repeated."),
    value("append-service-identity", "Adds a service identity. May be repeated."),
    value("append-node-identity", "Adds a node identity. May be repeated."),
    value("append-templated-policy", "Adds a templated policy."),
    switch("upgrade-legacy", "Is refused: there are no tokens of Consul before 1.4."),
];

pub(super) const AUTH_METHOD: &[FlagSpec] = &[
    NAME,
    DESCRIPTION,
    value("type", "Its kind."),
    value("config", "Its settings."),
    value("display-name", "Its name for people."),
    value("max-token-ttl", "How long its tokens would live."),
    value("token-locality", "Whether its tokens would be local or global."),
    value("kubernetes-host", "Address of Kubernetes' API."),
    value("kubernetes-ca-cert", "Authority of that API's certificate."),
    value("kubernetes-service-account-jwt", "Token for that API."),
];
pub(super) const BINDING_RULE: &[FlagSpec] =
    &[value("bind-type", "What it binds to."), value("bind-name", "The name of that."), value("selector", "Whom it is for.")];

pub(super) const LOGIN: &[FlagSpec] = &[
    METHOD,
    value("token-sink-file", "Where the token would go."),
    value("bearer-token-file", "What would prove who asks."),
    value("meta", "key=value that the token would have; may be repeated."),
];
