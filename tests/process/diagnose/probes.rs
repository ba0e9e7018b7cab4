//! Faults that no state shows: they are found by a probe, in the configuration or in the log.

use super::lone;
use crate::process::Site;
use serde_json::json;
use std::fs;

#[test]
fn an_instance_whose_check_tests_something_else_is_not_plainly_ok() {
    let site = Site::new("explain-ports");
    let agent = lone(&site, &[]);
    let register = |service| agent.must("", "PUT /v1/agent/service/register", &service);

    register(json!({"Name": "closed", "Port": 1, "Check": agent.healthy_check()}));
    agent.says(
        "explain service closed",
        &[
            "WARNING: closed has 1 instance, 1 is served. This agent cannot connect",
            ":1 refuses connections",
        ],
    );

    register(json!({"Name": "datagrams", "Port": 1}));
    agent.says(
        "explain service datagrams",
        &["OK", "cannot connect", "Unless it uses only UDP"],
    );

    let address = site.address(9);
    register(
        json!({"Name": "foreign", "Address": address, "Port": 1, "Check": agent.healthy_check()}),
    );
    agent.says(
        "explain service foreign",
        &["1 is served.\n", &format!("Nothing tests {address}:1")],
    );
}

#[test]
#[ignore = "long tier"]
fn a_check_of_another_address_and_a_replaced_instance_are_named() {
    let site = Site::new("explain-registrations");
    let agent = lone(&site, &[]);
    let register = |service| agent.must("", "PUT /v1/agent/service/register", &service);

    let port = &agent.must("", "GET /v1/agent/self", &json!(null))["Member"]["Port"];
    let check = json!({"TCP": format!("{}:1", agent.address), "Interval": "1s"});
    register(json!({"Name": "web", "Port": port, "Check": check}));
    let first = agent.says(
        "explain service web",
        &["CRITICAL", "web accepts TCP connections at"],
    );
    assert!(!first.contains("since it was first registered"), "{first}");

    register(json!({"Name": "web", "Port": 2}));
    agent.says(
        "explain service web",
        &["has changed since it was first registered, on: n1"],
    );
}

#[test]
fn a_command_at_the_limit_of_connections_names_that_limit() {
    let site = Site::new("explain-connections");
    let agent = lone(&site, &["-hcl=limits { http_max_conns_per_client = 4 }"]);

    // A connection that has just been closed may still count, so one is held only once it was served.
    let mut held = Vec::new();
    agent.until("four connections are open", || {
        use std::io::{Read, Write};

        let mut connection = std::net::TcpStream::connect(&agent.http).expect("accepted");
        let mut status = [0; 12];
        let sent = connection.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: agent\r\n\r\n");
        if sent
            .and_then(|()| connection.read_exact(&mut status))
            .is_ok()
            && status.ends_with(b"200")
        {
            held.push(connection);
        }
        held.len() == 4
    });

    agent.says("doctor", &["Too many connections from your address"]);
}

#[test]
#[ignore = "long tier"]
fn configuration_that_is_not_in_effect_is_named() {
    let site = Site::new("explain-configuration");
    let config = site.folder.join("config");
    fs::create_dir(&config).expect("a new directory");
    fs::write(
        config.join("billing.conf"),
        r#"service { name = "billing" }"#,
    )
    .expect("written");

    let agent = lone(&site, &[&format!("-config-dir={}", config.display())]);
    agent.says(
        "explain service billing",
        &["is not registered", "on n1 has files that are not read"],
    );

    fs::write(config.join("domain.hcl"), r#"domain = "example""#).expect("written");
    agent.says("reload", &["domain", "exit 0"]);
    agent.says(
        "explain node n1",
        &["on n1 has changes that a reload does not apply"],
    );
}

#[test]
#[ignore = "long tier"]
fn the_log_is_quoted_by_its_own_agent_and_counted_by_others() {
    let site = Site::new("explain-log");
    let server = lone(&site, &[]);
    let directory = site.folder.join("audit");
    fs::create_dir(&directory).expect("a new directory");
    let path = directory.join("audit.json");
    let audit = format!(
        r#"-hcl=audit {{ enabled = true sink "file" {{ type = "file" format = "json" path = "{}" rotate_bytes = 1 }} }}"#,
        path.display()
    );
    let client = site
        .agent(2, &[&format!("-retry-join={}", server.address), &audit])
        .started();
    client.says("kv put key value", &["exit 0"]);

    // Each line needs a new file.
    fs::rename(&directory, site.folder.join("moved")).expect("renamed");
    fs::write(&directory, "").expect("written");
    for _ in 0..3 {
        client.says("kv put key value", &["exit 0"]);
    }

    client.says(
        "explain node n2",
        &["The agent on n2 has logged this", "audit: cannot write"],
    );
    let printed = server.says(
        "explain node n2",
        &[
            "The audit log on n2 has dropped lines",
            "were logged in the last 2 min on n2",
        ],
    );
    assert!(!printed.contains("audit.json"), "{printed}");
}

#[test]
#[ignore = "long tier"]
fn a_server_that_joined_as_a_client_agent_is_named() {
    let site = Site::new("explain-no-server");
    let server = site.agent(1, &["-server", "-bootstrap-expect=2"]).started();
    let _client = site
        .agent(2, &[&format!("-retry-join={}", server.address)])
        .started();

    let printed = server.says(
        "doctor",
        &[
            "has not formed",
            "Joined as servers: n1. Joined without server = true: n2.",
        ],
    );
    assert!(!printed.contains("upgrade"), "{printed}");
}

#[test]
#[ignore = "long tier"]
fn a_lost_datacenter_is_named() {
    let site = Site::new("doctor-datacenter");
    let near = lone(&site, &[]);
    let mut far = site
        .agent(
            2,
            &[
                "-server",
                "-bootstrap-expect=1",
                "-datacenter=dc2",
                &format!("-retry-join-wan={}", near.address),
            ],
        )
        .started();
    near.says("kv put -datacenter=dc2 key value", &["exit 0"]);

    far.kill();
    near.says("kv get -datacenter=dc2 key", &["exit 1"]);
    near.says("doctor", &["Requests from n1 to datacenter dc2 fail"]);
}
