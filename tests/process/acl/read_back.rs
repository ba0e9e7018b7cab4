//! What Consul's clients write is accepted, and can be reached again.

use super::{ROOT, Site, server, text};
use serde_json::{Value, json};

#[test]
fn a_policy_for_both_editions_is_found_by_the_name_that_the_go_client_sends() {
    let site = Site::new("read-back-policy");
    let server = server(&site, &[]);
    let rules = r#"
        key_prefix "top/" { policy = "write" }
        partition "east" { namespace_prefix "" { key_prefix "inner/" { policy = "write" } } }"#;

    let token = server.token(rules).secret;
    let status = |key| {
        server
            .ask(&token, &format!("PUT /v1/kv/{key}/a"), "")
            .status
    };
    assert_eq!([status("top"), status("inner")], [200, 403]);
    assert!(server.said().contains("neither grant nor deny"));

    let line = "GET /v1/acl/policy/name/builtin%252Fglobal-read-only";
    let policy = server.must(ROOT, line, &Value::Null);
    assert_eq!(policy["Name"], "builtin/global-read-only");
}

#[test]
fn a_key_that_a_transaction_writes_is_reached_by_its_url() {
    let site = Site::new("read-back-key");
    let server = server(&site, &[]);
    let set = |letters| {
        let ops = json!([{"KV": {"Verb": "set", "Key": "я".repeat(letters)}}]);
        server.ask(ROOT, "PUT /v1/txn", &ops.to_string())
    };

    assert_eq!(set(8_192).status, 200);
    let line = format!("GET /v1/kv/{}", "%D1%8F".repeat(8_192));
    server.must(ROOT, &line, &Value::Null);

    let refused = set(8_193);
    assert!(refused.status == 400 && text(&refused.body).contains("16386 bytes"));
}

#[test]
fn every_spelling_of_a_path_is_the_same_lock() {
    let site = Site::new("read-back-lock");
    let server = server(&site, &[]);
    server.until("its health is known", || {
        server.has("/v1/health/node/n1", "serfHealth")
    });
    let list = format!("{} kv get -keys -separator=", env!("CARGO_BIN_EXE_muster"));

    for spelling in ["./a/x", "a//x/", "a/b/../x"] {
        let keys = server.prints(ROOT, "lock", &[spelling, &list]);
        assert!(
            keys.lines().all(|key| key.starts_with("a/x/")) && keys.contains("a/x/.lock"),
            "{keys}"
        );
    }
    assert_ne!(server.run(ROOT, "lock", &["../a", "true"]).0, 0);
}

#[test]
fn a_corrected_check_shows_its_new_output_in_the_catalog() {
    let site = Site::new("read-back-check");
    let server = server(&site, &[]);

    for port in [1, 2] {
        let address = format!("{}:{port}", site.address(1));
        let check = json!({"Name": "c", "TCP": address, "Interval": "1s"});
        server.must(ROOT, "PUT /v1/agent/check/register", &check);

        server.until("the catalog has the error of this port", || {
            let checks = server.must(ROOT, "GET /v1/health/node/n1", &Value::Null);
            let names_port = |it: &Value| it["Output"].as_str().unwrap().contains(&address);
            checks.as_array().unwrap().iter().any(names_port)
        });
    }
}
