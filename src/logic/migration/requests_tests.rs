//! The requests that a migration sends to Consul.

use super::copies::AclCopies;
use super::{fence, reads};
use crate::consul::acl::legacy_twin;
use crate::query::Query;
use muster_model::AclId;
use muster_state::TxnRead;
use muster_state::acl::{AclRow, AclRowId, AclTables};
use muster_state::txn::NodeRef;
use serde_json::json;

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

    let rules = fenced(r#"key_prefix "" { policy = "write" }"#).unwrap()["Rules"].to_string();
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
