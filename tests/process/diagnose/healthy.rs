//! `doctor` finds nothing in healthy clusters, whatever features they use.

use super::has_free_disk;
use crate::process::{Agent, LONG, Site, eventually, muster};
use serde_json::{Value, json};
use std::fs;

const ROOT: &str = "11111111-2222-3333-4444-555555555555";
const GOSSIP_KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

/// A finding from the start of a cluster would last longer than this waits.
fn expect_no_finding(agent: &Agent, token: &str) {
    let problems = || {
        let answer = agent.ask(token, "GET /v1/explain/cluster", "");
        let report: Value = serde_json::from_slice(&answer.body).expect("a report");
        let findings = report["Findings"].as_array().into_iter().flatten();

        let mut problems = Vec::from_iter(findings.filter(|it| it["Severity"] != "ok").cloned());
        problems.extend(report["NotAsked"].as_array().into_iter().flatten().cloned());
        problems
    };
    eventually(
        "doctor finds nothing",
        LONG,
        || problems().is_empty(),
        || format!("{:#}", json!(problems())),
    );
}

#[test]
fn a_new_secure_cluster_has_no_finding() {
    if !has_free_disk() {
        return;
    }
    let site = Site::new("healthy-secure");
    let addresses = [1, 2, 3].map(|host| site.address(host));
    let settings = format!(
        r#"-hcl=server = true bootstrap_expect = 3 retry_join = {addresses:?} retry_interval = "1s"
        bootstrap_secret = "a-bootstrap-secret-of-sufficient-length""#
    );
    let mut servers = [1, 2, 3].map(|host| site.agent(host, &[&settings]));
    servers[..2].iter_mut().for_each(Agent::start);

    // The last one starts when the others have agreed on their keys.
    let said = |servers: &[Agent]| servers.iter().map(log_of).collect::<String>();
    let have_agreed = || said(&servers[..2]).contains("taking over the CA");
    servers[0].until("two servers share a CA", have_agreed);
    servers[2].start();

    let token_file = site.folder.join("n1/identity/management-token");
    servers[0].until("the cluster has formed", || token_file.exists());
    let root = fs::read_to_string(token_file).unwrap();
    for server in &servers {
        server.until("it knows the token", || {
            server.ask(root.trim(), "PUT /v1/kv/k", "").status == 200
        });
    }
    expect_no_finding(&servers[1], root.trim());

    let said = said(&servers);
    for warning in ["join failed", "cannot decrypt"] {
        assert!(!said.contains(warning), "{said}");
    }
}

fn log_of(agent: &Agent) -> String {
    fs::read_to_string(&agent.log).unwrap_or_default()
}

#[test]
fn a_server_with_its_volume_beside_an_accidental_cluster_is_told_to_keep_it() {
    let site = Site::new("returned-volume");
    let form = |host| {
        let server = site
            .agent(host, &["-server", "-bootstrap-expect=1"])
            .started();
        server.until("it writes", || server.put("key", "value"));
        server.await_level(8);
        server
    };
    let (mut returned, accidental) = (form(1), form(2));

    returned.kill();
    let join = format!("-retry-join={}", accidental.address);
    returned.flags.push(join);
    returned.start();
    returned.says(
        "doctor",
        &[
            "another cluster",
            "restart them with those",
            "empty no data_dir",
        ],
    );
}

#[test]
#[ignore = "long tier"]
fn two_datacenters_with_every_other_feature_have_no_finding() {
    if !has_free_disk() {
        return;
    }
    let site = Site::new("healthy-federation");
    let create = |arguments: &str| {
        let mut command = muster();
        command.arg("tls").args(arguments.split(' '));
        let output = command.current_dir(&site.folder).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    create("ca create");
    for datacenter in ["east", "west"] {
        create(&format!("cert create -server -dc={datacenter}"));
    }

    let start = |host: u8, datacenter: &str, first: u8, is_server: bool| {
        let (backups, audit) = (
            site.folder.join(format!("backups{host}")),
            site.folder.join(format!("audit{host}.json")),
        );
        let ca = site.folder.join("consul-agent-ca.pem");
        let [certificate, key] = ["", "-key"].map(|suffix| {
            let name = format!("{datacenter}-server-consul-0{suffix}.pem");
            site.folder.join(name)
        });

        let mut settings = format!(
            r#"-hcl=datacenter = "{datacenter}" primary_datacenter = "east" encrypt = "{GOSSIP_KEY}"
            retry_join = ["{}"] retry_interval = "1s"
            acl {{
              enabled = true default_policy = "deny" enable_token_persistence = true
              tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" replication = "{ROOT}" dns = "{ROOT}" }}
            }}
            ca_file = {ca:?} verify_outgoing = true verify_server_hostname = true
            audit {{ enabled = true sink "file" {{ path = {audit:?} }} }}
            "#,
            site.address(first)
        );
        if is_server {
            settings += &format!(
                r#"server = true bootstrap_expect = 3 retry_join_wan = ["{}"] retry_interval_wan = "1s"
                cert_file = {certificate:?} key_file = {key:?} verify_incoming = true
                auto_encrypt {{ allow_tls = true }}
                backup {{ dir = {backups:?} log_interval = "1s" }}"#,
                site.address(1)
            );
        } else {
            settings += "auto_encrypt { tls = true }";
        }
        site.agent(host, &[&settings]).started()
    };
    let _east = [1, 2, 3].map(|host| start(host, "east", 1, true));
    let _west = [4, 5, 6].map(|host| start(host, "west", 4, true));
    let clients = [start(7, "east", 1, false), start(8, "west", 4, false)];

    for client in &clients {
        client.until("it has a leader", || client.leader().is_some());
        client.until("it creates a token", || {
            client.ask(ROOT, "PUT /v1/acl/token", "{}").status == 200
        });
        let service = json!({"Name": "web", "Check": client.healthy_check()});
        client.must(ROOT, "PUT /v1/agent/service/register", &service);
        client.must(ROOT, "PUT /v1/session/create", &json!({"TTL": "1h"}));
        client.must(
            ROOT,
            "POST /v1/query",
            &json!({"Name": "q", "Service": {"Service": "web"}}),
        );
    }
    for client in &clients {
        expect_no_finding(client, ROOT);
    }
}
