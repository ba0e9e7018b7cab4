//! ACLs that are managed in one datacenter and valid in another.

use super::{ask, done, has, led, read, server, until_answer_has};
use crate::process::{LONG, Site};
use serde_json::{Value, json};

const SETTINGS: &str =
    r#"-hcl=primary_datacenter="east" acl { enabled=true default_policy="deny" tokens { initial_management="boss-secret" } }"#;

#[test]
fn a_secondary_copies_global_acls_and_goes_on_without_the_primary() {
    let site = Site::new("wan-acls");
    let mut east = server(&site, 1, "east", &[SETTINGS]);
    let mut west = server(&site, 2, "west", &[SETTINGS, "-retry-join-wan", &east.address]);
    until_answer_has(&west, "/v1/catalog/datacenters", "east");
    until_answer_has(&west, "/v1/acl/replication", "no replication token");
    done(&west, "PUT", "/v1/agent/token/replication?token=boss-secret", json!({"Token": "boss-secret"}));
    until_answer_has(&east, "/v1/acl/replication?dc=west", r#""LastErrorMessage":"""#);
    assert_eq!(read(&east, "/v1/acl/replication")["Enabled"], false);
    has(&ask(&west, "PUT", "/v1/acl/bootstrap", &Value::Null).1, "run it in east");

    let policy =
        done(&west, "PUT", "/v1/acl/policy?token=boss-secret", json!({"Name": "kv", "Rules": r#"key_prefix "" { policy = "write" }"#}));
    assert_eq!(read(&west, "/v1/acl/replication")["ReplicatedIndex"], policy["ModifyIndex"]);
    let make = |local: bool| done(&west, "PUT", "/v1/acl/token?token=boss-secret", json!({"Local": local, "Policies": [{"Name": "kv"}]}));
    let write = |agent: &_, dc: &str, token: &Value| {
        ask(agent, "PUT", &format!("/v1/kv/k?dc={dc}&token={}", token["SecretID"].as_str().unwrap()), &Value::Null).0
    };
    let (global, local, revoked) = (make(false), make(true), make(false));
    done(&west, "DELETE", &format!("/v1/acl/token/{}?token=boss-secret", revoked["AccessorID"].as_str().unwrap()), Value::Null);
    for (token, statuses) in [(&global, [200; 4]), (&local, [200, 403, 200, 403]), (&revoked, [403; 4])] {
        assert_eq!(
            [(&west, "west"), (&west, "east"), (&east, "west"), (&east, "east")].map(|(agent, dc)| write(agent, dc, token)),
            statuses
        );
    }
    for path in ["operator/raft/configuration?", "operator/raft/configuration?stale&", "operator/autopilot/health?", "snapshot?"] {
        assert_eq!(ask(&west, "GET", &format!("/v1/{path}dc=east"), &Value::Null).0, 403, "{path}");
    }
    assert_eq!(ask(&west, "PUT", "/v1/event/fire/e?dc=east", &Value::Null).0, 403);

    east.kill();
    until_answer_has(&west, "/v1/acl/replication", "east has not answered since");
    assert_eq!(write(&west, "west", &make(true)), 200);
    assert_eq!(ask(&west, "PUT", "/v1/acl/token?token=boss-secret", &json!({})).0, 500);
    west.kill();
    west.flags.push(r#"-hcl=primary_datacenter="west""#.to_owned());
    west.start();
    assert_eq!(west.ended(LONG), Some(1));
    has(&west.said(), "muster snapshot save");
    west.flags.pop();
    assert_eq!(write(&led(west.started()), "west", &global), 200);
}
