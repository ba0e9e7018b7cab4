//! Faults of instances, nodes, names and locks.

use super::{has_free_disk, lone};
use crate::process::Site;
use crate::process::cluster::Cluster;
use serde_json::{Value, json};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;

#[test]
#[ignore = "long tier"]
fn each_hidden_instance_is_named_with_its_cause() {
    if !has_free_disk() {
        return;
    }
    let mut cluster = Cluster::formed("explain-instances");
    let (asked, client) = (&cluster.servers[0], &cluster.client);
    asked.runs("web-1", &asked.healthy_check());
    cluster.other.runs("web-3", &asked.healthy_check());
    client.says(
        "explain service web",
        &["OK: web has 2 instances, 2 are served.\nexit 0"],
    );
    client.says(
        "doctor",
        &[
            "OK: No problem found in 5 agents and 2 services.\n\nnote      No server keeps a continuous backup.",
            "exit 0",
        ],
    );

    client.runs("web-2", &json!({"HTTP": format!("http://{}:1/", client.address), "Interval": "1s", "Status": "passing"}));
    cluster
        .other
        .prints("", "maint -enable -reason", &["disk swap"]);
    let failing = [
        "web-2 is hidden: its HTTP check service:web-2 has failed since ",
        " UTC",
        "connection refused",
    ];
    let resting = [
        "web-3 is hidden: node n5 is in maintenance (disk swap) since ",
        "muster maint -disable' on n5",
    ];
    asked.says(
        "explain service web",
        &[
            &["WARNING: web has 3 instances, 1 is served."],
            &failing[..],
            &resting,
        ]
        .concat(),
    );
    asked.says(
        "explain node n4",
        &[&["n4 is alive, with 0 of 1 instance served."], &failing[..]].concat(),
    );
    asked.says("explain node n5", &["WARNING: n5 is in maintenance"]);
    asked.says(
        "explain dns web.service.consul",
        &[&format!("resolves to {}:", asked.address)],
    );

    asked.prints("", "maint -enable -service=web-1 -reason=deploy", &[]);
    cluster.other.kill();
    let dead = "node n5 is dead or unreachable since ";
    client.says(
        "explain service web",
        &[
            "CRITICAL: web has 3 instances, none is served.",
            dead,
            "web-1 is hidden: it is in maintenance (deploy)",
        ],
    );
    client.says(
        "explain node n5",
        &[
            "CRITICAL: n5 is dead or unreachable",
            dead,
            "muster force-leave n5",
        ],
    );
    client.says(
        "doctor",
        &[
            "WARNING: 2 problems. Service web has 0 of 3 instances served",
            "Node n5 is dead",
            "exit 1",
        ],
    );
    client.prints("", "leave", &[]);
    asked.says("explain node n4", &["n4 has left the cluster"]);
}

#[test]
#[ignore = "long tier"]
fn mistakes_about_who_owns_a_registration_are_named() {
    let site = Site::new("explain-owners");
    let agent = lone(&site, &[]);
    let register = |row: Value| drop(agent.must("", "PUT /v1/catalog/register", &row));

    // Anti-entropy removes it again, sooner or later.
    let bypass = || {
        register(
            json!({"Node": "n1", "SkipNodeUpdate": true, "Address": "127.0.0.1", "Service": {"Service": "web"}}),
        )
    };
    for line in ["explain service web", "explain node n1", "doctor"] {
        super::shows(
            &["The catalog has web on n1, but the agent there does not have it"],
            || {
                bypass();
                agent.run("", line, &[]).1
            },
        );
    }

    let own = json!({"Name": "own", "Check": {"TTL": "1h"}});
    agent.must("", "PUT /v1/agent/service/register", &own);
    agent.says(
        "explain service own",
        &["has waited for its first heartbeat"],
    );
    super::shows(
        &["is critical at its agent on n1, but not in the catalog"],
        || {
            let check = json!({"CheckID": "service:own", "Name": "own", "ServiceID": "own", "Status": "passing"});
            let row = json!({"Node": "n1", "SkipNodeUpdate": true, "Address": "127.0.0.1", "Check": check});
            register(row);
            agent.run("", "explain service own", &[]).1
        },
    );
    super::shows(
        &["The agent on n1 has an instance that the catalog lacks"],
        || {
            let row = json!({"Node": "n1", "ServiceID": "own"});
            agent.must("", "PUT /v1/catalog/deregister", &row);
            agent.run("", "doctor", &[]).1
        },
    );

    for node in ["x1", "x2"] {
        let check = json!({"Name": "up", "ServiceID": "db", "Type": "http", "Status": "critical"});
        let service = json!({"Service": "db", "Address": "192.0.2.1", "Port": 5432});
        register(json!({"Node": node, "Address": "192.0.2.9", "Service": service, "Check": check}));
    }
    agent.says(
        "explain service db",
        &[
            "is run by no agent",
            "192.0.2.1:5432 is registered 2 times: db on x1, db on x2",
        ],
    );

    let is_over = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for port in (1..60_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                agent.must(
                    "",
                    "PUT /v1/agent/service/register",
                    &json!({"Name": "api", "Port": port}),
                );
            }
        });
        let is_named = std::panic::catch_unwind(AssertUnwindSafe(|| {
            agent.says("explain service api", &["api on n1 keeps changing"])
        }));
        is_over.store(true, Ordering::Relaxed);
        assert!(is_named.is_ok());
    });
}

#[test]
fn an_accepted_finding_leaves_doctor_green() {
    if !has_free_disk() {
        return;
    }
    let site = Site::new("doctor-accept");
    let agent = lone(&site, &[]);

    agent.says(
        "doctor",
        &["WARNING: 1 problem.", "[no-tolerance]", "exit 1"],
    );
    agent.says(
        "doctor -accept=no-tolerance",
        &[
            "OK: No problem found besides 1 accepted.",
            "accepted",
            "exit 0",
        ],
    );
    agent.says(
        "doctor -accept=no-tollerance",
        &["matches no finding", "exit 1"],
    );

    let report = agent.must(
        "",
        "GET /v1/explain/cluster?accept=open-api,no-tolerance",
        &Value::Null,
    );
    assert_eq!(report["Status"], "ok", "{report}");
}

#[test]
#[ignore = "long tier"]
fn missing_silent_warning_and_flapping_checks_are_told_apart() {
    if !has_free_disk() {
        return;
    }
    let site = Site::new("explain-checks");
    let agent = lone(&site, &["-hcl=dns_config { only_passing = true }"]);
    agent.runs("bare-1", &Value::Null);
    agent.says(
        "explain service bare",
        &["1 is served", "No check", "bare-1"],
    );
    agent.says(
        "doctor",
        &[
            "no failure tolerance with 1 voter",
            "warning   No check",
            "bare",
            "exit 1",
        ],
    );
    agent.runs("late-1", &json!({"TTL": "1s", "Status": "passing"}));
    agent.says(
        "explain service late",
        &[
            "none is served",
            "its TTL check service:late-1 has been expired",
        ],
    );
    agent.runs("job-1", &json!({"TTL": "1h"}));
    agent.says(
        "explain service job",
        &["has waited for its first heartbeat"],
    );
    let update = |status| {
        agent.must(
            "",
            "PUT /v1/agent/check/update/service:job-1",
            &json!({"Status": status, "Output": "a\u{1b}[2J\u{202e}\nb"}),
        )
    };
    for _ in 0..3 {
        update("warning");
        agent.says(
            "explain service job",
            &["hidden by dns_config.only_passing", r"(a\x1b[2J\u202e b)"],
        );
        agent.says(
            "explain node -format=json n1",
            &["2 of 4 instances served", r"a\u001b[2J\u202e b"],
        );
        update("passing");
        agent.says("explain service job", &["1 is served", "Only a TTL check"]);
    }
    agent.says(
        "explain service job",
        &["WARNING", "job-1 flaps", "Its status is reported to it"],
    );
    for _ in 0..3 {
        let history = || agent.run("", "services history late", &[]).1;
        let expiries = history().matches("TTL expired").count();
        agent.must("", "PUT /v1/agent/check/pass/service:late-1", &Value::Null);
        agent.until("it expires again", || {
            history().matches("TTL expired").count() > expiries
        });
    }
    agent.says(
        "explain service late",
        &["late-1 flaps", "Its TTL expires between heartbeats"],
    );
    agent.must(
        "",
        "PUT /v1/agent/check/register",
        &json!({"Name": "memory", "TTL": "1h"}),
    );
    agent.says(
        "explain service bare",
        &["bare-1 is hidden: the node's TTL check memory"],
    );
}

#[test]
#[ignore = "long tier"]
fn the_verdict_on_a_name_agrees_with_dns_and_offers_the_nearest() {
    let site = Site::new("explain-names");
    let agent = lone(&site, &[]);
    agent.runs("web-1", &Value::Null);
    agent.runs("my.api-1", &Value::Null);
    for (name, tag) in [("front", "blue"), ("canary", "green")] {
        agent.must("", "POST /v1/query", &json!({"Name": name, "Service": {"Service": "web", "Tags": [tag], "Failover": {"NearestN": 1}}}));
    }
    let reverse = format!(
        "{}.in-addr.arpa",
        agent.address.rsplit('.').collect::<Vec<_>>().join(".")
    );
    for (name, reason) in [
        (
            "BLUE.Web.service.dc1.consul",
            "1 is served with the tag blue",
        ),
        ("_web._tcp.service.consul", "1 is served"),
        ("n1.node.consul", "whatever the node's health"),
        ("front.query.consul", "1 instance of web"),
        (&reverse, "the node n1"),
        (
            "bleu.web.service.consul",
            "No instance has the tag bleu. Did you mean blue?",
        ),
        (
            "wbe.service.consul",
            "wbe is not registered. Did you mean web?",
        ),
        ("n2.node.consul", "Did you mean n1?"),
        ("fornt.query.consul", "Did you mean front?"),
        ("canary.query.consul", "shows no healthy instance of web"),
        (
            "web.service.dc2.consul",
            "no datacenter is named dc2. Did you mean dc1?",
        ),
        ("blue.web.consul", "Did you mean blue.web.service.consul?"),
        ("my.api.service.consul", "Ask for _my.api._tcp.service"),
        ("_my.api._tcp.service.consul", "1 is served"),
        ("web.services.consul", "Did you mean web.service.consul?"),
        (
            "web.service.local",
            "there are no recursors. Did you mean web.service.consul?",
        ),
    ] {
        let printed = agent.says(&format!("explain dns {name}"), &[reason]);
        assert_eq!(
            printed.starts_with("OK: "),
            agent.resolves(name, 255).1,
            "{printed}"
        );
    }
    agent.says(
        "explain service -tag=red web",
        &[
            "CRITICAL",
            "No instance has the tag red.",
            "Tags in use: blue.",
        ],
    );
    agent.says(
        "explain node m1",
        &["No node is named m1. Did you mean n1?"],
    );
    agent.says(
        "explain dns a..b",
        &["must have labels of 1 to 63 bytes", "exit 1"],
    );
    agent.says(
        &format!("explain service {}", "\"".repeat(600)),
        &["is not registered", "does not fit into a gossip query"],
    );
    agent.says(
        "explain node -datacenter=dc2 n1",
        &["must be a known datacenter: dc1. Did you mean dc1?"],
    );
    agent.says("doctor -colour", &["exit 3"]);
}

#[test]
#[ignore = "long tier"]
fn a_lock_is_explained_while_it_is_held_delayed_and_free() {
    let site = Site::new("explain-locks");
    let agent = lone(&site, &[]);
    let hold = |key: &str, session: Value| {
        let id = agent.must("", "PUT /v1/session/create", &session)["ID"]
            .as_str()
            .expect("an ID")
            .to_owned();
        assert_eq!(
            agent.must("", &format!("PUT /v1/kv/{key}?acquire={id}"), &Value::Null),
            true
        );
        id
    };
    let id = hold(
        "jobs/backup/.lock",
        json!({"Name": "nightly", "TTL": "1h", "LockDelay": "60s", "Behavior": "delete"}),
    );
    agent.says(
        "explain lock jobs/backup",
        &[
            &format!("is held by session {id} (nightly) on node n1 since "),
            "TTL of 1h",
            "unless renewed",
        ],
    );
    agent.says(
        "explain lock jobs/bakup/.lock",
        &["Did you mean jobs/backup/.lock?"],
    );
    agent.must("", &format!("PUT /v1/session/destroy/{id}"), &Value::Null);
    agent.says(
        "explain lock jobs/backup",
        &["WARNING: jobs/backup/.lock is not held, but its lock-delay blocks it for another "],
    );

    let id = hold("leader", json!({"NodeChecks": []}));
    agent.says("explain lock leader", &["WARNING", "no TTL and no check"]);
    agent.must("", &format!("PUT /v1/kv/leader?release={id}"), &Value::Null);
    agent.says("explain lock leader", &["OK: leader is free since "]);
    let inside = agent.prints(
        "",
        "lock -n=2 -shell=false pool",
        &[env!("CARGO_BIN_EXE_muster"), "explain", "lock", "pool"],
    );
    assert!(
        inside.contains("pool/.lock is a semaphore, with 1 of 2 slots held."),
        "{inside}"
    );
    assert!(inside.contains("which ends when its TTL"), "{inside}");
    assert!(!inside.contains("Others wait"), "{inside}");
}
