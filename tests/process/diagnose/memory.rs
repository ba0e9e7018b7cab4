//! Findings that need the journal, an agent's own evidence, or a probe.

use super::lone;
use crate::process::Site;
use crate::process::acl::{ROOT, server};
use crate::process::cluster::Cluster;
use serde_json::{Value, json};
use std::net::UdpSocket;

#[test]
fn the_journal_outlives_elections_and_restarts() {
    let mut cluster = Cluster::formed("journal");

    // An agent syncs a change after it has responded.
    cluster.other.runs("web-1", &Value::Null);
    cluster.client.says("catalog services", &["web"]);
    cluster
        .other
        .must("", "PUT /v1/agent/service/deregister/web-1", &Value::Null);
    cluster.client.says("timeline", &["was deregistered"]);
    cluster.other.kill();
    let events = [
        "became the leader",
        "web-1 on n5 was deregistered: a request to its agent",
        "Node n5 failed",
    ];
    cluster.client.says("timeline", &events);

    for _ in 0..4 {
        let leader = cluster.leader();
        cluster.servers[leader].kill();
        cluster.servers[leader].start();
        cluster
            .client
            .says("explain leader", &["with 3 of 3 voters"]);
    }
    cluster.other.start();

    let all = [
        &events[..],
        &["became the leader", "Node n5 is alive again", "exit 0"],
    ]
    .concat();
    cluster.client.says("timeline -since=1h", &all);
    cluster
        .client
        .says("doctor", &["WARNING", "The leader is unstable"]);
    cluster
        .client
        .says("timeline -since=soon", &["-since", "exit 1"]);
}

#[test]
fn a_vanished_instance_is_explained_with_the_reason() {
    let site = Site::new("journal-removals");
    let mut agent = lone(&site, &[]);

    agent.runs("web-1", &Value::Null);
    agent.says("catalog services", &["web"]);
    agent.must("", "PUT /v1/agent/service/deregister/web-1", &Value::Null);
    agent.says(
        "explain service web",
        &["CRITICAL: web has no instance. Instance web-1 on n1 was deregistered: a request"],
    );

    let stray = json!({"Node": "n1", "Address": agent.address, "SkipNodeUpdate": true, "Service": {"Service": "stray"}});
    agent.must("", "PUT /v1/catalog/register", &stray);
    // A start begins with a full sync.
    agent.kill();
    agent.start();
    agent.says("explain service stray", &["anti-entropy removed it"]);
}

#[test]
fn the_timeline_shows_only_what_the_token_may_read() {
    let site = Site::new("journal-acls");
    let agent = server(&site, &[]);
    let token = agent.token(r#"service "web" { policy = "read" } node "ext" { policy = "read" }"#);

    for service in ["web", "payroll"] {
        let row = json!({"Node": "ext", "Address": "192.0.2.1", "Service": {"Service": service}});
        agent.must(ROOT, "PUT /v1/catalog/register", &row);
    }
    agent.must(ROOT, "PUT /v1/catalog/deregister", &json!({"Node": "ext"}));
    agent.must(ROOT, "PUT /v1/kv/payroll/a", &json!(1));
    agent.must(ROOT, "DELETE /v1/kv/payroll/?recurse", &Value::Null);

    agent.says_to(
        ROOT,
        "timeline",
        &["leader", "Instance payroll", "Instance web", "payroll/"],
    );
    let limited = agent.says_to(&token.secret, "timeline", &["Instance web", "1 event in"]);
    assert!(
        !limited.contains("payroll") && !limited.contains("n1"),
        "{limited}"
    );
    agent.says_to("", "timeline", &["0 events in"]);
}

#[test]
fn a_failed_join_is_explained_by_its_own_error() {
    let site = Site::new("explain-join");
    let _server = lone(&site, &[]);
    let join = format!("-retry-join={}", site.address(1));

    for (host, flag, cause) in [
        (2, "-datacenter=dc2", "its datacenter differs"),
        (3, "-node=n1", "has its node name"),
    ] {
        let client = site.agent(host, &[&join, flag]).started();
        client.says("explain leader", &["CRITICAL", cause, "The last attempt"]);
    }
}

#[test]
fn a_name_is_ok_only_if_a_real_query_gets_an_address() {
    let site = Site::new("explain-lookups");
    let silent = UdpSocket::bind((site.address(9), 0)).unwrap();
    let recursor = format!("-recursor={}", silent.local_addr().unwrap());
    let agent = lone(
        &site,
        &[
            &recursor,
            "-hcl=dns_config { recursor_timeout = \"200ms\" }",
        ],
    );

    for (name, address, verdict) in [
        (
            "sound",
            "192.0.2.1",
            "OK: sound.service.consul resolves to 192.0.2.1",
        ),
        ("six", "2001:db8::1", "OK: six.service.consul resolves"),
        (
            "port",
            "192.0.2.1:8080",
            "CRITICAL: A query for port.service.consul gets no address",
        ),
        ("loop", "loop.service.consul", "which leads to no address"),
        ("dangling", "gone.node.consul", "which leads to no address"),
    ] {
        let service = json!({"Name": name, "Address": address});
        agent.must("", "PUT /v1/agent/service/register", &service);
        agent.says(&format!("explain dns {name}.service.consul"), &[verdict]);
    }

    agent.says(
        "explain service port",
        &["WARNING", "an address with a port"],
    );
    agent.says(
        "explain dns outside.test",
        &["CRITICAL", "no recursor answers"],
    );
    agent.says("doctor", &["problems. No recursor of this agent answers"]);
}

#[test]
fn a_restart_that_gossip_has_missed_is_noted() {
    let site = Site::new("explain-restart");
    let mut agent = lone(&site, &[]);

    agent.kill();
    agent.start();
    agent.says(
        "explain node n1",
        &["The agent on n1 started", "crash loop"],
    );
}

#[test]
fn a_name_resolves_if_only_the_first_recursor_is_silent() {
    let site = Site::new("explain-second-recursor");
    let [silent, working] = [8, 9].map(|host| UdpSocket::bind((site.address(host), 0)).unwrap());
    let flags = [&silent, &working].map(|it| format!("-recursor={}", it.local_addr().unwrap()));
    let agent = lone(&site, &[&flags[0], &flags[1]]);

    std::thread::spawn(move || {
        const HEADER_BYTES: usize = 12;
        const A_RECORD: [u8; 16] = [0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 1];

        let mut query = [0; 512];
        while let Ok((_, from)) = working.recv_from(&mut query) {
            let name = query[HEADER_BYTES..].iter().position(|it| *it == 0);
            let question = &query[HEADER_BYTES..][..name.unwrap() + 5];
            let counts = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            let response = [&query[..2], &counts, question, &A_RECORD].concat();
            working.send_to(&response, from).unwrap();
        }
    });
    agent.says(
        "explain dns outside.test",
        &["resolves through the recursors"],
    );
}

#[test]
fn servers_that_lost_their_disks_are_not_called_unreachable() {
    let mut cluster = Cluster::formed("explain-new-ids");
    cluster.servers[1..]
        .iter_mut()
        .for_each(|server| server.kill());

    for (server, name) in cluster.servers[1..].iter_mut().zip(["n2", "n3"]) {
        std::fs::remove_dir_all(cluster.site.folder.join(name)).unwrap();
        server.start();
    }
    let parts = [
        "2 of 3 voters have come back with new IDs",
        "Recover from a lost majority",
        "(old ID)",
    ];
    let printed = cluster.servers[0].says("explain leader", &parts);
    assert!(!printed.contains("failed in gossip too"), "{printed}");
}
