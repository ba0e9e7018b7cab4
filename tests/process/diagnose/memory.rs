//! Findings that need the journal, an agent's own evidence, or a probe.

use super::lone;
use crate::process::acl::{ROOT, server};
use crate::process::cluster::Cluster;
use crate::process::{LONG, Site, eventually};
use serde_json::{Value, json};
use std::net::UdpSocket;

#[test]
#[ignore = "long tier"]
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

    for earlier in 1..=4 {
        // A leader records its own election, unless it is killed first.
        let timeline = || cluster.client.run("", "timeline", &[]).1;
        let mut elected = None;
        let is_recorded = || {
            let timeline = timeline();
            let before = Vec::from_iter(timeline.split(" became the leader"));
            elected = before
                .iter()
                .nth_back(1)
                .and_then(|text| text.rsplit_once(" n")?.1.parse::<usize>().ok());
            before.len() > earlier
        };
        eventually("the election in the journal", LONG, is_recorded, timeline);

        // The client agent may still name an earlier leader, whose end would cause no election.
        let leader = elected.expect("the number in a server's name") - 1;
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
#[ignore = "long tier"]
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
#[ignore = "long tier"]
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
        (
            "own",
            "own.service.consul",
            "OK: own.service.consul resolves to 127.",
        ),
        ("ping", "pong.service.consul", "which leads to no address"),
        ("pong", "ping.service.consul", "which leads to no address"),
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
    agent.says("doctor", &["problems. No recursor of n1 answers"]);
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
#[ignore = "long tier"]
fn three_crashes_are_a_crash_loop_until_a_graceful_shutdown() {
    let site = Site::new("explain-crash-loop");
    let mut agent = lone(&site, &[]);

    let data_dir = agent
        .flags
        .iter()
        .find_map(|flag| flag.strip_prefix("-data-dir="));
    let starts = format!("{}/starts", data_dir.unwrap());
    let mut recorded = None;

    for _ in 0..3 {
        // A start is recorded in the background, so that a stalled disk does not delay it.
        crate::process::eventually(
            "the start is recorded",
            crate::process::LONG,
            || std::fs::read(&starts).ok() != recorded,
            || agent.said(),
        );
        recorded = std::fs::read(&starts).ok();

        agent.kill();
        agent.start();
        agent.says("explain service consul", &["1 is served"]);
    }
    agent.says(
        "explain node n1",
        &["WARNING", "is in a crash loop: it has ended 3 times"],
    );

    agent.signal(rustix::process::Signal::TERM);
    agent.ended(crate::process::LONG);
    agent.start();
    let printed = agent.says("explain node n1", &["The agent on n1 started"]);
    assert!(
        !printed.contains("after a crash") && !printed.contains("is in a crash loop"),
        "{printed}"
    );
}

#[test]
#[ignore = "long tier"]
fn a_lost_lock_is_explained_with_the_end_of_its_session() {
    let site = Site::new("explain-lost-lock");
    let agent = lone(&site, &[]);
    let check = json!({"Name": "disk", "TTL": "1h", "Status": "passing"});
    agent.must("", "PUT /v1/agent/check/register", &check);
    let is_synced = || {
        agent
            .json("/v1/health/node/n1")
            .is_some_and(|it| it.to_string().contains("disk"))
    };
    crate::process::eventually(
        "the catalog has the check",
        crate::process::LONG,
        is_synced,
        || agent.said(),
    );

    let acquire = |session: Value| {
        let session = agent.must("", "PUT /v1/session/create", &session);
        let id = session["ID"].as_str().unwrap().to_owned();
        assert_eq!(
            agent.must("", &format!("PUT /v1/kv/job?acquire={id}"), &json!(1)),
            true
        );
        id
    };
    acquire(json!({"Checks": ["disk"], "LockDelay": "1ms"}));
    agent.must("", "PUT /v1/agent/check/fail/disk", &Value::Null);

    let cause = "A session on n1 lost the lock \"job\": its check disk became critical";
    agent.says("explain lock job", &["job is free", cause]);
    agent.says("timeline", &[cause]);

    let next = acquire(json!({}));
    agent.must("", &format!("PUT /v1/kv/job?release={next}"), &json!(1));
    let printed = agent.says("explain lock job", &["job is free"]);
    assert!(
        !printed.lines().next().unwrap().contains("lost"),
        "{printed}"
    );

    acquire(json!({}));
    agent.must("", "DELETE /v1/kv/job", &Value::Null);
    agent.says(
        "explain lock job",
        &["job is free", "while a session held it"],
    );

    agent.says("lock -n=2 pool true", &["exit 0"]);
    agent.says("timeline", &["and so left the semaphore \"pool\""]);
}

#[test]
#[ignore = "long tier"]
fn an_idle_client_reports_its_deleted_token_and_its_dead_recursor() {
    let site = Site::new("explain-self-test");
    let server = server(&site, &[]);
    let token = server.token(r#"node "n2" { policy = "write" }"#);

    let silent = UdpSocket::bind((site.address(9), 0)).unwrap();
    let settings = format!(
        "-hcl=acl {{ enabled = true tokens {{ agent = {:?} }} }} dns_config {{ recursor_timeout = \"200ms\" }}",
        token.secret
    );
    let recursor = format!("-recursor={}", silent.local_addr().unwrap());
    let join = format!("-retry-join={}", server.address);
    let _client = site.agent(2, &[&join, &settings, &recursor]).started();

    let printed = server.says_to(ROOT, "explain node n2", &["No recursor of n2 answers"]);
    assert!(!printed.contains("agent token"), "{printed}");

    server.must(
        ROOT,
        &format!("DELETE /v1/acl/token/{}", token.accessor),
        &Value::Null,
    );
    server.says_to(
        ROOT,
        "doctor",
        &["The agent token of n2 is unknown or expired"],
    );
}

#[test]
#[ignore = "long tier"]
fn a_refusal_at_a_limit_is_a_finding_and_a_metric() {
    let site = Site::new("doctor-limits");
    let agent = lone(&site, &["-hcl=limits { http_max_conns_per_client = 3 }"]);

    let connect = |_| std::net::TcpStream::connect(&agent.http).unwrap();
    let mut clients = Vec::from_iter((0..4).map(connect));
    let mut refusal = String::new();
    std::io::Read::read_to_string(clients.last_mut().unwrap(), &mut refusal).unwrap();
    assert!(refusal.starts_with("HTTP/1.1 429"), "{refusal}");
    drop(clients);

    let finding = "The limit of 3 HTTP connections from one address is reached on n1";
    agent.says(
        "doctor",
        &[finding, "raise limits.http_max_conns_per_client"],
    );
    assert!(agent.said().contains("http-per-address"));

    let metrics = agent.json("/v1/agent/metrics").unwrap().to_string();
    assert!(
        metrics.contains("limits.refused") && metrics.contains("http-per-address"),
        "{metrics}"
    );
}

#[test]
#[ignore = "long tier"]
fn what_a_query_or_a_registration_lacks_is_named() {
    let site = Site::new("explain-lacks");
    let agent = lone(&site, &[]);
    agent.must(
        "",
        "PUT /v1/agent/service/register",
        &json!({"ID": "web-1", "Name": "web", "Tags": ["blue"]}),
    );

    let query = json!({"Name": "live", "Service": {"Service": "web", "Tags": ["bleu"]}});
    agent.must("", "POST /v1/query", &query);
    agent.says(
        "explain dns live.query.consul",
        &["CRITICAL", "No instance has the tag bleu"],
    );
    agent.says(
        "explain dns _web._tcp.service.consul",
        &["WARNING", "SRV records have port 0: web-1"],
    );

    let alone = site.agent(2, &[]).started();
    alone.says("explain leader", &["CRITICAL", "has no retry_join"]);
}

#[test]
#[ignore = "long tier"]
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
#[ignore = "long tier"]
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

#[test]
#[ignore = "long tier"]
fn a_failed_reload_an_unwritable_directory_a_rate_limit_and_a_failing_wan_join_are_named() {
    let site = Site::new("explain-own-faults");
    let [config, data] = ["config", "data"].map(|name| site.folder.join(name));
    std::fs::create_dir(&config).expect("a new directory");

    let agent = lone(
        &site,
        &[
            &format!("-config-dir={}", config.display()),
            &format!("-data-dir={}", data.display()),
            &format!("-retry-join-wan={}", site.address(9)),
            r#"-hcl=limits { request_limits { mode = "enforcing" write_rate = 1 } }"#,
        ],
    );
    agent.says(
        "explain dns web.service.dc2.consul",
        &["its WAN join fails"],
    );

    std::fs::write(config.join("typo.json"), "{").expect("written");
    agent.says("reload", &["exit 1"]);
    // Permissions would not stop root.
    std::fs::create_dir(data.join("starts.probe")).expect("a new directory");
    for _ in 0..40 {
        agent.run("", "kv put key value", &[]);
    }

    for finding in [
        "cannot write to its data_dir",
        "The last reload on n1 has failed",
        "The WAN join of n1 fails",
        "The limit of 1 writes a second is reached on n1",
    ] {
        agent.says("doctor", &[finding]);
    }
}
