//! The requests that a migration sends to Consul.

use super::copies::AclCopies;
use super::tests::{apply, following, step};
use super::{fence, reads};
use muster_consul::acl::legacy_twin;
use muster_consul::record::merged;
use muster_model::AclId;
use muster_query::{Query, Rows};
use muster_state::Command;
use muster_state::TxnRead;
use muster_state::acl::{AclCommand, AclRow, AclRowId, AclTables};
use muster_state::migration::MigrationStep;
use muster_state::txn::NodeRef;
use serde_json::{Value, json};

const ID: AclId = AclId::from_u128(7);
const MOVER: AclId = AclId::from_u128(9);

fn policy(name: &str, rules: &str) -> AclRow {
    let row = json!({"ID": ID.to_string(), "Name": name, "Rules": rules});
    let copies = AclCopies::parse(&[(AclRowId::Policy(ID), row)]).unwrap();
    copies.rows.into_iter().next().unwrap()
}

#[test]
fn consul_answers_reads_of_keys_and_sessions_and_muster_those_of_the_catalog() {
    let key = || TxnRead::Get { key: "a".into() };
    let node = || TxnRead::Node {
        node: NodeRef {
            id: None,
            name: "n1".to_owned(),
        },
    };
    let txn = |reads| Query::Txn { reads };

    let cases = [
        (Query::KvGet { key: "a".into() }, Some("kv/a")),
        (Query::KvList { prefix: "a".into() }, Some("kv/a?recurse")),
        (Query::Sessions, Some("session/list")),
        (Query::PreparedQueries { id: None }, Some("query")),
        (txn(vec![key()]), Some("txn?consistent")),
        (txn(vec![node()]), None),
    ];
    for (query, expected) in cases {
        let target = reads::request(&query).map(|it| it.unwrap().target);
        let is_right = match (&target, expected) {
            (Some(target), Some(start)) => target.starts_with(start),
            (target, expected) => target.is_none() && expected.is_none(),
        };
        assert!(is_right, "{query:?} is sent as {target:?}");
    }
}

#[test]
fn each_kind_of_row_is_written_at_its_own_path() {
    let ids = [AclRowId::Token, AclRowId::Policy, AclRowId::Role].map(|kind| kind(ID));
    assert_eq!(
        ids.map(fence::path),
        ["token", "policy", "role"].map(|kind| format!("acl/{kind}/{ID}"))
    );
}

#[test]
fn the_fence_takes_the_right_to_write_keys_and_leaves_that_of_services() {
    let fenced = |rules| fence::fenced_fields(&policy("p", rules), MOVER, &AclTables::default());

    let fields = fenced(r#"key_prefix "" { policy = "write" }"#).unwrap();
    let (rules, _record) = fields["Rules"].as_str().unwrap().split_once('#').unwrap();
    assert!(
        rules.contains("list") && !rules.contains("write"),
        "{rules}"
    );
    assert_eq!(fenced(r#"service_prefix "" { policy = "write" }"#), None);
}

#[test]
fn only_a_legacy_token_that_can_write_stands_in_the_way_of_the_fence() {
    let accessor = legacy_twin(ID);
    let legacy = format!("legacy-{accessor}");
    let writer = |name: &str, level: &str| {
        let rules = format!(r#"key_prefix "" {{ policy = "{level}" }}"#);
        fence::legacy_writer(&policy(name, &rules))
    };

    assert_eq!(writer(&legacy, "write"), Some(accessor));
    assert_eq!(writer(&legacy, "read"), None);
    assert_eq!(writer("plain", "write"), None);
}

/// Consul's rows before and behind the fence, and Muster's copies. The policy's rules look like a record.
fn fenced_cluster() -> ([Vec<(AclRowId, Value)>; 2], AclTables) {
    let management = muster_acl::GLOBAL_MANAGEMENT.to_string();
    let rules = "key_prefix \"\" { policy = \"write\" }\r\n# Before muster migrate: \"\"\n";
    let before = vec![
        (
            AclRowId::Policy(ID),
            json!({"ID": ID.to_string(), "Name": "app", "Description": "", "Rules": rules}),
        ),
        (
            AclRowId::Role(ID),
            json!({
                "ID": ID.to_string(), "Name": "ops", "Description": "on call", "Policies": [{"ID": management}],
                "TemplatedPolicies": [{"TemplateName": "builtin/nomad-server"}],
            }),
        ),
    ];

    let copies = AclCopies::parse(&before).unwrap().rows;
    let mut state = following();
    assert!(apply(
        &mut state,
        Command::Acl(AclCommand::Initialize(None))
    ));
    assert!(step(
        &mut state,
        0,
        MigrationStep::CopyAcls(copies.clone(), Vec::new())
    ));
    let own = state.acl().clone();

    let mut behind = before.clone();
    for ((_, json), row) in behind.iter_mut().zip(&copies) {
        *json = merged(json.take(), fence::fenced_fields(row, MOVER, &own).unwrap());
    }
    let fence = merged(fence::fence_policy(&own), json!({"ID": MOVER.to_string()}));
    behind.push((AclRowId::Policy(MOVER), fence));
    ([before, behind], own)
}

#[test]
fn a_client_reads_the_original_rows_behind_the_fence() {
    let ([before, mut behind], own) = fenced_cluster();
    behind[1].1["Policies"][0]["ID"] = json!(MOVER.to_string());

    let mut rows = Rows::Acl(AclCopies::parse(&behind).unwrap().rows);
    fence::hide(&mut rows, &own);

    let originals = before
        .iter()
        .map(|(id, _)| own.row(*id).unwrap().with_indexes(0, 0));
    let Rows::Acl(rows) = rows else {
        unreachable!()
    };
    assert!(rows.iter().map(|row| row.with_indexes(0, 0)).eq(originals));
}

#[test]
fn consuls_own_rows_are_enough_to_lift_the_fence() {
    let ([before, mut behind], _) = fenced_cluster();

    let lift = fence::RecordedLift::of(&behind);
    assert_eq!(lift.fence_policy, Some(AclRowId::Policy(MOVER)));
    assert_eq!(lift.patches.len(), 2);
    for ((_, fields), (_, original)) in lift.patches.iter().zip(&before) {
        for (name, value) in fields.as_object().unwrap() {
            assert_eq!(*value, original[name], "{name}");
        }
    }
    assert!(lift.patches[1].1["TemplatedPolicies"].is_array());

    behind[0].1["Rules"] = json!("");
    assert_eq!(
        fence::RecordedLift::of(&behind).unrecorded,
        [AclRowId::Policy(ID)]
    );
    assert_eq!(
        fence::RecordedLift::of(&before),
        fence::RecordedLift::default()
    );
}

#[test]
fn a_row_that_was_edited_in_consul_is_not_fenced_from_its_copy() {
    let ([before, behind], own) = fenced_cluster();
    let parsed = |rows: &[(AclRowId, Value)]| AclCopies::parse(&rows[..1]).unwrap().rows.remove(0);
    let fields = fence::fenced_fields(&parsed(&before), MOVER, &own).unwrap();
    let is_unchanged = |row: AclRow| fence::is_unchanged(&row, &fields, MOVER, &own);

    assert!(is_unchanged(parsed(&before)) && is_unchanged(parsed(&behind)));
    assert!(!is_unchanged(policy(
        "app",
        r#"key_prefix "new/" { policy = "write" }"#
    )));
    assert!(!is_unchanged(policy("app", "")));

    for (field, value) in [("Name", json!("renamed")), ("Datacenters", json!(["dc2"]))] {
        let mut edited = before.clone();
        edited[0].1[field] = value;
        assert!(!is_unchanged(parsed(&edited)), "{field}");
    }
}
