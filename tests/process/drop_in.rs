//! What programs and configurations that were written for Consul rely on.

use super::{Agent, LONG, Site, eventually, muster, text};
use crate::http::Answer;
use serde_json::json;
use std::fs;
use std::net::TcpListener;
use std::thread;

const SERVER: [&str; 2] = ["-server", "-bootstrap-expect=1"];

fn server(site: &Site, flags: &[&str]) -> Agent {
    let agent = site.agent(1, &[&SERVER, flags].concat()).started();
    eventually(
        "it leads",
        LONG,
        || agent.leader().is_some(),
        || agent.said(),
    );
    agent
}

fn put(agent: &Agent, path: &str, body: &str) -> Answer {
    let answer = agent
        .call("PUT", path, Some(body), LONG)
        .expect("a response");
    assert_eq!(answer.status, 200, "{path}: {}", text(&answer.body));
    answer
}

#[test]
fn the_list_of_services_wakes_for_every_change_of_an_instance() {
    let site = Site::new("service-list");
    let server = server(&site, &[]);
    let client = site
        .agent(2, &[&format!("-retry-join={}", server.address)])
        .started();
    eventually("it joins", LONG, || client.put("a", "1"), || client.said());

    let register = |id: &str, port: u16| {
        let service = json!({"ID": id, "Service": "web", "Port": port});
        let body = json!({"Node": "far", "Address": "10.0.0.1", "Service": service});
        put(&server, "/v1/catalog/register", &body.to_string());
    };
    register("a", 1);

    for (number, (agent, mode)) in (2..).zip([
        (&server, "consistent"),
        (&client, "consistent"),
        (&client, "cached"),
    ]) {
        // Returns false if the query has not waited: a new server updates its own instance, which wakes it too.
        let wakes_by = |port| {
            let seen = server.get("/v1/catalog/services").expect("a response");
            let index = seen.header("X-Consul-Index").expect("an index");
            let path = format!("/v1/catalog/services?{mode}&index={index}&wait=5m");

            thread::scope(|scope| {
                let waiting = scope.spawn(|| agent.call("GET", &path, None, LONG));
                let has_begun =
                    || waiting.is_finished() || agent.gauge("http.blocking_queries") >= Some(1);
                eventually("the query begins", LONG, has_begun, || agent.said());
                if waiting.is_finished() {
                    return false;
                }

                register(&format!("b{number}"), port);
                let woken = waiting.join().unwrap().expect("it is woken");
                assert_eq!(text(&woken.body), text(&seen.body));
                true
            })
        };

        // A new instance, and then another port for it.
        for port in [number, number + 10] {
            eventually("the query waits", LONG, || wakes_by(port), || agent.said());
        }
    }
}

#[test]
fn a_read_with_a_doubled_slash_names_the_key_that_the_token_may_read() {
    let site = Site::new("doubled-slash");
    let acl = r#"-hcl=acl { enabled = true default_policy = "allow" tokens { initial_management = "root" } }"#;
    let agent = server(&site, &[acl]);
    for key in ["config/app", "config//own", "config/own", "secret/key"] {
        eventually(key, LONG, || agent.put(key, key), || agent.said());
    }

    let policy = json!({"Name": "p", "Rules": r#"key_prefix "secret/" { policy = "deny" }"#});
    put(&agent, "/v1/acl/policy?token=root", &policy.to_string());
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002?token=root";
    put(&agent, anonymous, r#"{"Policies": [{"Name": "p"}]}"#);

    for (key, status, part) in [
        ("config//app", 400, "\"config/app\" exists"),
        ("/config/./app?raw", 400, "\"config/app\" exists"),
        ("/config/?recurse", 400, "\"config/\" exists"),
        ("/config/?keys", 400, "\"config/\" exists"),
        ("config//own?raw", 200, "config//own"),
        ("config//none", 404, ""),
        ("/secret/key", 404, ""),
        ("/secret/?recurse", 404, ""),
        ("/secret/key?token=root", 400, "\"secret/key\" exists"),
    ] {
        let answer = agent.get(&format!("/v1/kv/{key}")).expect("a response");
        assert_eq!(answer.status, status, "{key}");
        assert!(text(&answer.body).contains(part), "{key}");
    }

    let file = site.folder.join("token");
    fs::write(&file, "\n").expect("written");
    let denied = agent.command(
        &["kv", "get"],
        &[&format!("-token-file={}", file.display()), "secret/key"],
    );
    assert!(text(&denied.stderr).contains("is empty"), "{denied:?}");
}

#[test]
#[ignore = "long tier"]
fn rpc_connections_come_from_the_bind_address() {
    let site = Site::new("rpc-source");
    // The server advertises an address at which only its gossip is its own.
    let listener = TcpListener::bind((site.address(1), 0)).expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let flags = [
        format!(
            "-hcl=advertise_addr = \"{}\" bind_addr = \"{}\"",
            site.address(1),
            site.address(3)
        ),
        format!("-serf-lan-bind={}", site.address(1)),
        format!("-server-port={port}"),
    ];
    let server = server(&site, &flags.each_ref().map(String::as_str));

    let client = site
        .agent(2, &[&format!("-retry-join={}", server.address)])
        .started();
    listener.set_nonblocking(true).expect("a listener");
    let is_dialed = || {
        listener
            .accept()
            .is_ok_and(|(_, peer)| peer.ip().to_string() == client.address)
    };
    eventually(
        "the client agent dials from its address",
        LONG,
        is_dialed,
        || client.said(),
    );
}

#[test]
fn other_programs_files_in_a_shared_directory_are_skipped() {
    let site = Site::new("shared-dir");
    let folder = site.folder.join("conf");
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).expect("written");
    fs::create_dir(&folder).expect("a folder");
    write("app.json", r#"{"threads": 4}"#);
    write(
        "vault.hcl",
        "ui = true\nlistener \"tcp\" { tls_disable = 1 }",
    );
    write(
        "ours.hcl",
        r#"datacenter = "west" recursors = ["localhost:5353"]"#,
    );

    let flag = format!("-config-dir-shared={}", folder.display());
    let agent = server(&site, &[&flag]);
    assert_eq!(agent.json("/v1/catalog/datacenters"), Some(json!(["west"])));
    assert_eq!(
        agent
            .call("HEAD", "/", None, LONG)
            .expect("a response")
            .status,
        200
    );
    for name in ["app.json", "vault.hcl"] {
        assert!(
            agent.said().contains(&format!("{name} is not read")),
            "{}",
            agent.said()
        );
    }
    put(&agent, "/v1/agent/reload", "");

    write("typo.hcl", "sever = true\nlog_level = \"info\"");
    let refused = muster()
        .args(["agent", "-dev", &flag])
        .output()
        .expect("it runs");
    assert!(text(&refused.stderr).contains("sever"), "{refused:?}");
}
