//! The workload must reach every command and query, so that a new one cannot stay outside the simulator.

use crate::harness::run::simulate;
use crate::scenarios::workloads::observe;
use crate::scenarios::{Scenario, lookup};
use muster_logic::query::{AclQuery, AuthQuery, Query};
use muster_state::acl::{AclCommand, AuthCommand};
use muster_state::{
    CatalogCommand, CatalogOp, Command, KvCommand, QueryCommand, RestoreCommand, SessionCommand,
    TxnOp, TxnRead,
};
use serde::de::DeserializeOwned;
use sim_plan::{Feature, Plan};
use std::any::type_name;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

/// Variants that no well-formed request makes a server apply or evaluate.
const UNREACHED: &[&str] = &[
    // Nobody proposes it.
    "Command::Nothing",
    // They stand for operations that the HTTP layer could not parse.
    "TxnOp::Refused",
    "TxnRead::Refused",
    // Cached reads with a token send it, but a server evaluates only the query inside it.
    "Query::ViewOf",
    // The leader proposes `IssueToken` in its place.
    "AuthCommand::Login",
    // Agents of this release send the `AuthQuery` that is built on each.
    "AclQuery::Token",
    "AclQuery::TokenOf",
    "AclQuery::Tokens",
    // It needs a second cluster, as in the scenario `migrate`.
    "Command::Migration",
];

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

fn reached_by(plan: Plan) -> Vec<String> {
    let simulated = simulate(plan.seed, None, move || async move {
        let plan = Arc::new(plan);
        crate::scenarios::prepare_world(&plan);
        muster_model::simulation::switches(|run| run.queries = Some(Default::default()));
        let (_, records) = observe(plan).await;
        let commands = records
            .values()
            .flat_map(|record| &record.applied)
            .filter_map(|entry| entry.whole.as_deref());
        commands
            .flat_map(in_command)
            .chain(
                crate::harness::run::evaluated_queries()
                    .iter()
                    .flat_map(in_query),
            )
            .collect()
    });
    simulated.value.unwrap()
}

#[test]
#[ignore = "slow: the gate runs it"]
fn the_workload_reaches_every_variant_of_command_and_query() {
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
    let mut missing: BTreeSet<String> = all
        .concat()
        .into_iter()
        .filter(|name| !UNREACHED.contains(&&**name))
        .collect();
    let scenario = Scenario::named("everything").unwrap();
    // These plans have the rarer requests and faults, which saves time.
    let is_rich = |plan: &Plan| {
        plan.features.contains(&Feature::Acls)
            && ["snapshot $archive", "wall-step"]
                .iter()
                .all(|it| plan.to_string().contains(it))
    };
    for plan in (0..)
        .map(|seed| scenario.plan(seed))
        .filter(is_rich)
        .take(10)
    {
        reached_by(plan)
            .iter()
            .for_each(|name| _ = missing.remove(name));
        if missing.is_empty() {
            return;
        }
    }
    panic!(
        "add requests for these to writes.rs or reads.rs, and their effect to the model: {missing:?}"
    );
}

#[test]
fn a_request_that_cannot_be_sent_is_refused_with_its_rule() {
    let error = |op: &str| {
        let text = format!(
            "scenario everything\nservers n1\nusers n101\nstorm 5s\nprogram 1 on n101 client\nat 1s n1 {op}"
        );
        Plan::parse(&text, lookup).err().map(|(_, rule)| rule)
    };
    assert_eq!(error(r#"request PUT /v1/kv/a?cas=$index(a) {"a":1}"#), None);
    assert_eq!(
        error("request GRAB /v1/kv/a -").unwrap(),
        r#""GRAB" must be a method: GET, PUT, POST, DELETE"#
    );
    assert_eq!(
        error("follow kv/a for 1s").unwrap(),
        r#""kv/a" must be a path that begins with /v1/"#
    );
    assert_eq!(
        error("resolve web..consul").unwrap(),
        r#""web..consul" must be a DNS name such as web.service.consul"#
    );
}
