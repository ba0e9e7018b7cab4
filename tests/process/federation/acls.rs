//! ACLs that are managed in one datacenter and valid in another.

use super::{ask, done, has, led, read, server, until_answer_has};
use crate::process::acl::logins::sample;
use crate::process::{LONG, Site, eventually};
use serde_json::{Value, json};

const SETTINGS: &str = r#"-hcl=primary_datacenter="east" acl { enabled=true default_policy="deny" tokens { initial_management="boss-secret" } }"#;

#[test]
fn a_secondary_copies_global_acls_and_goes_on_without_the_primary() {
    let site = Site::new("wan-acls");
    let mut east = server(&site, 1, "east", &[SETTINGS]);
    let mut west = server(
        &site,
        2,
        "west",
        &[SETTINGS, "-retry-join-wan", &east.address],
    );
    until_answer_has(&west, "/v1/catalog/datacenters", "east");
    until_answer_has(&west, "/v1/acl/replication", "no replication token");
    done(
        &west,
        "PUT",
        "/v1/agent/token/replication?token=boss-secret",
        json!({"Token": "boss-secret"}),
    );
    until_answer_has(
        &east,
        "/v1/acl/replication?dc=west",
        r#""LastErrorMessage":"""#,
    );
    assert_eq!(read(&east, "/v1/acl/replication")["Enabled"], false);
    has(
        &ask(&west, "PUT", "/v1/acl/bootstrap", &Value::Null).1,
        "run it in east",
    );

    let policy = done(
        &west,
        "PUT",
        "/v1/acl/policy?token=boss-secret",
        json!({"Name": "kv", "Rules": r#"key_prefix "" { policy = "write" }"#}),
    );
    assert_eq!(
        read(&west, "/v1/acl/replication")["ReplicatedIndex"],
        policy["ModifyIndex"]
    );
    let make = |local: bool| {
        done(
            &west,
            "PUT",
            "/v1/acl/token?token=boss-secret",
            json!({"Local": local, "Policies": [{"Name": "kv"}]}),
        )
    };
    let write = |agent: &_, dc: &str, token: &Value| {
        ask(
            agent,
            "PUT",
            &format!(
                "/v1/kv/k?dc={dc}&token={}",
                token["SecretID"].as_str().unwrap()
            ),
            &Value::Null,
        )
        .0
    };
    let (global, local, revoked) = (make(false), make(true), make(false));
    done(
        &west,
        "DELETE",
        &format!(
            "/v1/acl/token/{}?token=boss-secret",
            revoked["AccessorID"].as_str().unwrap()
        ),
        Value::Null,
    );
    for (token, statuses) in [
        (&global, [200; 4]),
        (&local, [200, 403, 200, 403]),
        (&revoked, [403; 4]),
    ] {
        assert_eq!(
            [
                (&west, "west"),
                (&west, "east"),
                (&east, "west"),
                (&east, "east")
            ]
            .map(|(agent, dc)| write(agent, dc, token)),
            statuses
        );
    }
    for path in [
        "operator/raft/configuration?",
        "operator/raft/configuration?stale&",
        "operator/autopilot/health?",
        "snapshot?",
    ] {
        assert_eq!(
            ask(&west, "GET", &format!("/v1/{path}dc=east"), &Value::Null).0,
            403,
            "{path}"
        );
    }
    assert_eq!(
        ask(&west, "PUT", "/v1/event/fire/e?dc=east", &Value::Null).0,
        403
    );

    east.kill();
    until_answer_has(&west, "/v1/acl/replication", "east has not answered since");
    assert_eq!(write(&west, "west", &make(true)), 200);
    assert_eq!(
        ask(&west, "PUT", "/v1/acl/token?token=boss-secret", &json!({})).0,
        500
    );
    west.kill();
    west.flags
        .push(r#"-hcl=primary_datacenter="west""#.to_owned());
    west.start();
    assert_eq!(west.ended(LONG), Some(1));
    has(&west.said(), "muster snapshot save");
    west.flags.pop();
    assert_eq!(write(&led(west.started()), "west", &global), 200);
}

#[test]
#[ignore = "long tier"]
fn a_secondary_without_a_replication_token_resolves_tokens_in_the_primary() {
    let site = Site::new("wan-lookups");
    let mut east = server(&site, 1, "east", &[SETTINGS]);
    let west = server(
        &site,
        2,
        "west",
        &[
            SETTINGS,
            r#"-hcl=acl { token_ttl="1s" }"#,
            "-retry-join-wan",
            &east.address,
        ],
    );
    let client = led(site
        .agent(
            3,
            &[SETTINGS, "-datacenter=west", "-retry-join", &west.address],
        )
        .started());
    until_answer_has(
        &client,
        "/v1/acl/token/self?token=boss-secret",
        "Initial Management Token",
    );
    let manage = |method, path: &str, body| {
        done(
            &east,
            method,
            &format!("/v1/acl/{path}?token=boss-secret"),
            body,
        )
    };
    let rules = r#"key_prefix "" { policy = "write" } service "web" { policy = "write" } node_prefix "" { policy = "read" }"#;
    let make = |name: &str, datacenter: &str, local: bool| {
        manage(
            "PUT",
            "policy",
            json!({"Name": name, "Rules": rules, "Datacenters": [datacenter]}),
        );
        manage(
            "PUT",
            "token",
            json!({"Local": local, "Policies": [{"Name": name}]}),
        )
    };
    let statuses = |token: &Value| {
        let path = |path| format!("/v1/{path}token={}", token["SecretID"].as_str().unwrap());
        let requests = [
            ("PUT", "kv/k?"),
            ("GET", "kv/k?stale&"),
            ("PUT", "agent/service/register?"),
        ];
        [&west, &client]
            .map(|agent| {
                requests
                    .map(|(method, to)| ask(agent, method, &path(to), &json!({"Name": "web"})).0)
            })
            .concat()
    };
    let (kept, revoked, unused) = (
        make("a", "west", false),
        make("b", "west", false),
        make("c", "west", false),
    );
    for (token, status) in [
        (&kept, 200),
        (&revoked, 200),
        (&make("d", "east", false), 403),
        (&make("e", "west", true), 403),
    ] {
        assert_eq!(statuses(token), [status; 6], "{token}");
    }
    has(
        &ask(
            &west,
            "PUT",
            "/v1/acl/token?token=boss-secret",
            &json!({"Local": true}),
        )
        .1,
        "Local tokens are disabled",
    );
    manage(
        "PUT",
        "token/00000000-0000-0000-0000-000000000002",
        json!({"Policies": [{"Name": "a"}]}),
    );
    until_answer_has(&client, "/v1/health/service/web?cached", "n2");
    manage(
        "DELETE",
        &format!("token/{}", revoked["AccessorID"].as_str().unwrap()),
        Value::Null,
    );
    eventually(
        "the revocation arrives",
        LONG,
        || statuses(&revoked) == [403; 6],
        || west.said(),
    );

    east.kill();
    assert_eq!(statuses(&unused), [500; 6]);
    assert_eq!(statuses(&kept), [200; 6]);
}

#[test]
#[ignore = "long tier"]
fn auth_methods_belong_to_one_datacenter_and_only_the_primary_issues_global_tokens() {
    let site = Site::new("wan-logins");
    let east = server(&site, 1, "east", &[SETTINGS]);
    let west = server(
        &site,
        2,
        "west",
        &[
            SETTINGS,
            r#"-hcl=acl { tokens { replication="boss-secret" } }"#,
            "-retry-join-wan",
            &east.address,
        ],
    );
    eventually(
        "it has a replica",
        LONG,
        || read(&west, "/v1/acl/replication")["ReplicatedIndex"] != 0,
        || west.said(),
    );
    let key = sample("EdDSA");
    let method = |locality| json!({"Name": "m", "Type": "jwt", "TokenLocality": locality, "Config": {"JWTValidationPubKeys": [key["pem"]]}});
    has(
        &ask(
            &west,
            "PUT",
            "/v1/acl/auth-method?token=boss-secret",
            &method("global"),
        )
        .1,
        "only allowed in the primary",
    );
    for (dc, locality, status_in_east) in [("east", "global", 200), ("west", "local", 403)] {
        let path = |path: &str| format!("/v1/acl/{path}?dc={dc}&token=boss-secret");
        assert_eq!(read(&west, &path("auth-methods")), json!([]));
        done(&west, "PUT", &path("auth-method"), method(locality));
        done(
            &west,
            "PUT",
            &path("binding-rule"),
            json!({"AuthMethod": "m", "BindType": "node", "BindName": "n"}),
        );
        let token = done(
            &west,
            "POST",
            &path("login"),
            json!({"AuthMethod": "m", "BearerToken": key["token"]}),
        );
        assert_eq!(token["NodeIdentities"][0]["Datacenter"], dc);
        let own = |path: &str| {
            format!(
                "/v1/acl/{path}?token={}",
                token["SecretID"].as_str().unwrap()
            )
        };
        until_answer_has(&west, &own("token/self"), "via login");
        assert_eq!(
            ask(&east, "GET", &own("token/self"), &Value::Null).0,
            status_in_east
        );
        done(&west, "POST", &own("logout"), Value::Null);
        until_answer_has(&west, &own("token/self"), "ACL not found");
    }
}
