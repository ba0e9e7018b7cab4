//! Every request, every field of a command and every table of the state is generated, or is listed here with the reason
//! why it need not be. So a new one cannot stay outside the simulator unnoticed.

use crate::harness::run::{evaluated_queries, simulate};
use crate::scenarios::Scenario;
use crate::scenarios::settings_tests::{assert_listed, unlisted};
use crate::scenarios::workloads::observe;
use muster_query::{AclQuery, AuthQuery, Query};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::{
    CatalogCommand, CatalogOp, Command, KvCommand, QueryCommand, RestoreCommand, SessionCommand,
    State, TxnOp, TxnRead,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sim_invariants::api::Url;
use sim_plan::{Feature, Op, Plan};
use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

const MAX_RUNS: usize = 20;

/// The operations of the HTTP API, and after `?` the parameters, that `everything` does not send.
#[rustfmt::skip]
const UNSENT: &[(&str, &[&str])] = &[
    ("a fault or a runbook sends it", &[
        "PUT agent/force-leave/*", "PUT agent/join/*", "GET agent/members", "GET connect/ca/roots",
        "GET operator/autopilot/health", "PUT operator/ca/*", "GET operator/keyring",
        "PUT operator/keyring", "POST operator/keyring", "DELETE operator/keyring", "GET operator/migration",
        "PUT operator/migration/*", "PUT operator/node/*", "GET operator/raft/configuration",
        "DELETE operator/raft/peer", "POST operator/raft/transfer-leader", "PUT operator/upgrade/finalize",
        "GET status/peers",
    ]),
    ("a scenario with a script sends it", &[
        "GET agent/self", "PUT agent/tags", "PUT event/fire/*", "GET event/list", "GET explain/*", "GET status/leader",
        "GET internal/ui/services", "PATCH agent/service/*", "?prefer",
    ]),
    ("it becomes the same command or call as one that is sent", &[
        "PUT acl/auth-method/*", "PUT agent/check/fail/*", "PUT agent/check/pass/*", "PUT agent/check/warn/*",
        "PUT agent/leave", "PUT agent/reload", "DELETE operator/join-token/*", "PUT event/query/*",
        "PUT operator/raft/verify",
    ]),
    ("it shows in another shape what a request that is sent reads", &[
        "GET agent/health/*", "GET agent/service/*", "GET agent/tags", "GET operator/autopilot/state",
        "GET operator/join-tokens", "GET operator/nodes", "GET operator/upgrade", "GET operator/usage/state",
        "GET acl/replication", "POST internal/acl/authorize", "GET catalog/datacenters", "GET coordinate/datacenters",
        "?authmethod", "?expanded", "?global", "?limit", "?policy", "?raw", "?role", "?servicename", "?with-ttl",
    ]),
    ("it concerns one process, and no other agent sees it", &[
        "GET /", "GET /debug/*", "GET agent/host", "GET agent/log-level", "PUT agent/log-level", "GET agent/metrics",
        "GET agent/monitor", "GET agent/proxies", "PUT agent/proxies", "PUT agent/token/*", "GET agent/version",
        "GET status/ready",
    ]),
    ("its response is a constant", &[
        "GET acl/templated-*", "POST acl/templated-*", "POST agent/connect/*", "GET agent/connect/*",
        "GET catalog/connect/*", "GET catalog/gateway-services/*", "PUT config", "GET config/*", "DELETE config/*",
        "GET connect/ca/configuration", "PUT connect/*", "GET connect/intentions*", "POST connect/*", "DELETE connect/*",
        "GET discovery-chain/*", "POST discovery-chain/*", "GET health/connect/*", "GET health/ingress/*",
    ]),
];

/// Variants of commands and queries that no well-formed request makes a server apply or evaluate.
#[rustfmt::skip]
const UNREACHED: &[(&str, &[&str])] = &[
    ("nobody proposes it", &["Command::Nothing"]),
    ("it stands for an operation that the HTTP layer could not parse", &["TxnOp::Refused", "TxnRead::Refused"]),
    ("cached reads with a token send it, but a server evaluates only the query inside it", &["Query::ViewOf"]),
    ("the leader proposes `IssueToken` in its place", &["AuthCommand::Login"]),
    ("agents of this release send the `AuthQuery` that is built on it", &[
        "AclQuery::Token", "AclQuery::TokenOf", "AclQuery::Tokens",
    ]),
    ("it turns a time into an index from one server's memory, and `Query::KvAt` then reads that", &["Query::KvIndexAt"]),
    ("it needs a second cluster, which the feature `migration` brings", &["Command::Migration"]),
];

/// The fields of commands that are empty in every one, by their last two names.
#[rustfmt::skip]
const EMPTY_FIELDS: &[(&str, &[&str])] = &[
    ("it is stored and returned like its neighbours, and no decision depends on it", &[
        "CloneToken.description", "SetMethod.description", "SetMethod.display_name", "SetPolicy.description",
        "SetRule.description", "SetPolicy.sent_empty", "query.sent_empty", "spec.sent_empty", "spelling.expires",
        "check.definition", "check.interval", "check.kind", "check.notes", "check.timeout", "checks.definition",
        "meta.consul-network-segment", "node.optional", "order.optional", "service.optional", "service.connect",
        "service.mesh", "service.socket_path", "service.tagged_addresses", "service_checks.namespace",
        "settings.disable_upgrade_migration", "settings.redundancy_zone_tag", "settings.upgrade_version_tag",
    ]),
    ("it changes how one server computes one response, which no fault affects", &[
        "SetRule.bind_variable", "query.dns_ttl", "template.remove_empty_tags", "templated.datacenters",
        "templated.name", "UpdateToken.secret",
    ]),
    ("it is the fraction of a duration that has whole seconds", &[
        "length.nanos", "life.nanos", "lock_delay.nanos", "max_token_ttl.nanos", "server_stabilization_time.nanos",
        "ttl.nanos",
    ]),
    ("the runbooks of `-secure` set it, and I8 models it", &[
        "CreateJoinToken.is_revoked", "CreateJoinToken.used_by", "JoinToken.is_revoked", "Renew.token",
        "CreateJoinToken.fields", "JoinToken.fields", "Node.fields", "node.fields",
        "active.cross_signed", "active.not_before", "root.not_before",
        "trust.previous", "trust.revoked", "trust.rotating_since",
    ]),
    ("it needs a replaced node, a large archive or a large batch, which other scenarios have", &[
        "DeregisterNode.only_id", "Piece.offset", "Replicate.number",
    ]),
    ("it is the whole seconds of a duration that is shorter", &["last_contact_threshold.secs"]),
    ("the gossip key has no name, and the state machine itself records the other changes of access", &["Access.name"]),
    ("`tokens` resets the bootstrap, and T1 checks it", &["Bootstrap.reset"]),
];

/// The tables of the state. The model must have each that a user can read.
#[rustfmt::skip]
const TABLES: &[(&str, &[&str])] = &[
    ("`StateModel` has it", &[
        "kv", "nodes", "services", "checks", "autopilot", "sessions", "timers", "coordinates", "queries", "acl",
        "lineage", "format", "restoring", "web_logins", "cluster", "journal", "migration",
    ]),
    ("I8 has a model of its own for it", &["identity"]),
    ("the model derives it from its earlier states", &["histories"]),
    ("it only speeds up reads, whose results are checked", &["recent", "pools"]),
    ("it rejects late writes of an agent, which C2 and C11 would find", &["fences"]),
];

#[test]
fn every_operation_and_parameter_is_sent_or_listed_with_a_reason() {
    let scenario = Scenario::named("everything").unwrap();
    let mut requests = BTreeSet::new();
    let mut params = BTreeSet::from(["index".to_owned(), "wait".to_owned()]);
    for plan in (0..60).map(|seed| scenario.plan(seed)) {
        for step in plan.steps() {
            let (method, url) = match &step.op {
                Op::Request(method, path, _) => (method.0.to_string(), Url::parse(&path.0)),
                Op::Follow(path, _) => ("GET".to_owned(), Url::parse(&path.0)),
                _ => continue,
            };
            params.extend(url.params.into_iter().map(|(name, _)| name));
            requests.insert((method, url.path));
        }
    }

    // Another test compares this file with the table of routes.
    let openapi = include_str!("../../../../docs/reference/openapi.json");
    let openapi: Value = serde_json::from_str(openapi).unwrap();

    let mut unsent = BTreeSet::new();
    for (path, item) in openapi["paths"].as_object().unwrap() {
        let template = path.trim_start_matches("/v1/");
        for (method, operation) in item.as_object().unwrap() {
            if method == "parameters" {
                continue;
            }

            let method = method.to_uppercase();
            let is_its = |(sent, path): &(String, String)| *sent == method && fits(path, template);
            if !requests.iter().any(is_its) {
                unsent.insert(format!("{method} {template}"));
                continue;
            }

            let missing = query_params(&openapi, operation).filter(|it| !params.contains(*it));
            unsent.extend(missing.map(|name| format!("?{name}")));
        }
    }

    assert_listed(&unsent, UNSENT, "send them in reads.rs or writes.rs");
}

/// Whether `path` is an instance of a template such as `query/{id}/execute`.
fn fits(path: &str, template: &str) -> bool {
    let Some((before, rest)) = template.split_once('{') else {
        return path == template;
    };
    let (_, after) = rest.split_once('}').unwrap();
    path.starts_with(before) && path.ends_with(after)
}

fn query_params<'a>(openapi: &'a Value, operation: &'a Value) -> impl Iterator<Item = &'a str> {
    let all = operation["parameters"].as_array().into_iter().flatten();
    let resolved = all.map(|param| match param["$ref"].as_str() {
        Some(pointer) => openapi.pointer(&pointer[1..]).unwrap(),
        None => param,
    });
    resolved
        .filter(|param| param["in"] == "query")
        .filter_map(|param| param["name"].as_str())
}

#[test]
fn every_table_of_the_state_is_modelled_or_listed_with_a_reason() {
    let state = format!("{:#?}", State::default());
    let name = |line: &str| {
        let (name, _) = line.strip_prefix("    ")?.split_once(": ")?;
        (!name.starts_with(' ')).then(|| name.to_owned())
    };

    let tables = state.lines().filter_map(name).collect();
    assert_listed(
        &tables,
        TABLES,
        "add them to sim/invariants/src/state_model/",
    );
}

/// What the servers of some runs have applied and evaluated.
#[derive(Default)]
struct Reach {
    variants: BTreeSet<String>,
    /// Whether each field of a command has had a value.
    fields: BTreeMap<String, bool>,
}

impl Reach {
    fn add_run(mut self, plan: Plan) -> Reach {
        let simulated = simulate(plan.seed, None, move || async move {
            let plan = Arc::new(plan);
            crate::scenarios::prepare_world(&plan);
            muster_model::simulation::switches(|run| run.queries = Some(Default::default()));

            let (_, records) = observe(plan).await;
            let entries = records.values().flat_map(|record| &record.applied);
            for command in entries.filter_map(|entry| entry.whole.as_deref()) {
                self.variants.extend(in_command(command));

                // Through text, because a `Value` cannot be made from an ID of 128 bits.
                let text = serde_json::to_string(command).unwrap();
                self.add_fields("", "", &serde_json::from_str(&text).unwrap());
            }
            self.variants
                .extend(evaluated_queries().iter().flat_map(in_query));
            self
        });
        simulated.value.unwrap()
    }

    fn add_fields(&mut self, parent: &str, name: &str, value: &Value) {
        let is_empty = match value {
            Value::Null => true,
            Value::Bool(it) => !it,
            Value::Number(it) => it.as_u64() == Some(0),
            Value::String(it) => it.is_empty(),
            Value::Array(items) => {
                items
                    .iter()
                    .for_each(|it| self.add_fields(parent, name, it));
                items.is_empty()
            }
            Value::Object(fields) => {
                fields
                    .iter()
                    .for_each(|(key, it)| self.add_fields(name, key, it));
                fields.is_empty()
            }
        };
        *self.fields.entry(format!("{parent}.{name}")).or_default() |= !is_empty;
    }
}

#[test]
#[ignore = "long tier"]
fn every_command_query_and_field_is_reached_or_listed_with_a_reason() {
    // These plans have the rarer requests and faults, which saves time.
    let is_rich = |plan: &Plan| {
        let text = plan.to_string();
        plan.has(Feature::Acls) && text.contains("snapshot $archive") && text.contains("wall-step")
    };
    let scenario = Scenario::named("everything").unwrap();
    let plans = (0..)
        .map(|seed| scenario.plan(seed))
        .filter(is_rich)
        .take(MAX_RUNS);

    let mut reach = Reach::default();
    let (mut unreached, mut empty) = (BTreeSet::new(), BTreeSet::new());
    for plan in plans {
        reach = reach.add_run(plan);

        unreached = &all_variants() - &reach.variants;
        let without_value = reach.fields.iter().filter(|(_, has_value)| !**has_value);
        empty = without_value.map(|(field, _)| field.clone()).collect();
        if unlisted(&unreached, UNREACHED).is_empty() && unlisted(&empty, EMPTY_FIELDS).is_empty() {
            break;
        }
    }

    let advice = "add requests for them to writes.rs or reads.rs, and their effect to the model";
    let missing = [
        unlisted(&unreached, UNREACHED),
        unlisted(&empty, EMPTY_FIELDS),
    ];
    assert_eq!(missing.concat(), [""; 0], "{advice}");
}

fn all_variants() -> BTreeSet<String> {
    let all = [
        variants::<Command>(),
        variants::<KvCommand>(),
        variants::<CatalogCommand>(),
        variants::<SessionCommand>(),
        variants::<RestoreCommand>(),
        variants::<QueryCommand>(),
        variants::<AclCommand>(),
        variants::<TxnOp>(),
        variants::<CatalogOp>(),
        variants::<TxnRead>(),
        variants::<Query>(),
        variants::<AclQuery>(),
        variants::<AuthCommand>(),
        variants::<AuthQuery>(),
    ];
    all.into_iter().flatten().collect()
}

fn short_name<T>() -> &'static str {
    type_name::<T>().rsplit("::").next().unwrap()
}

/// All variants of an enum, from the error in which serde lists them.
fn variants<T: DeserializeOwned + Debug>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").unwrap_err().to_string();
    let names: Vec<String> = error
        .split('`')
        .skip(3)
        .step_by(2)
        .map(|name| format!("{}::{name}", short_name::<T>()))
        .collect();
    assert!(names.len() > 1, "{error}");
    names
}

fn variant<T: Debug>(value: &T) -> String {
    let name: String = format!("{value:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect();
    format!("{}::{name}", short_name::<T>())
}

fn in_command(command: &Command) -> Vec<String> {
    let in_operation = |op: &TxnOp| match op {
        TxnOp::Read(read) => [variant(op), variant(read)],
        TxnOp::Catalog(inner) => [variant(op), variant(inner)],
        _ => [variant(op), variant(op)],
    };
    let inner = match command {
        Command::Kv(inner) => vec![variant(inner)],
        Command::Catalog(inner) => vec![variant(inner)],
        Command::Session(inner) => vec![variant(inner)],
        Command::Restore(inner) => vec![variant(inner)],
        Command::Query(inner) => vec![variant(inner)],
        Command::Acl(outer @ AclCommand::Auth(inner)) => vec![variant(outer), variant(inner)],
        Command::Acl(inner) => vec![variant(inner)],
        Command::Txn(ops) => ops.iter().flat_map(in_operation).collect(),
        _ => Vec::new(),
    };
    [inner, vec![variant(command)]].concat()
}

fn in_query(query: &Query) -> Vec<String> {
    let inner = match query {
        Query::Acl(outer @ AclQuery::Auth(inner)) => vec![variant(outer), variant(inner)],
        Query::Acl(inner) => vec![variant(inner)],
        Query::Txn { reads } => reads.iter().map(variant).collect(),
        _ => Vec::new(),
    };
    [inner, vec![variant(query)]].concat()
}
