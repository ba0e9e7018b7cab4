//! A `-secure` cluster after its first day: agents miss changes, lose files, are cloned, pruned and stolen.

use super::secure::{assert_refused, await_writes, cluster, first_server, new_line, run_line};
use super::{Agent, LONG, Site, client, server, string, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

fn await_dns(agent: &Agent) {
    agent.until("DNS answers", || {
        agent.resolves("consul.service.consul", 1) == (0, true)
    });
}

/// The agent tokens of all nodes, or of one.
fn agent_tokens(server: &Agent, root: &str, node: Option<&str>) -> Vec<Value> {
    let tokens = server.must(root, "GET /v1/acl/tokens", &Value::Null);
    let is_chosen = |token: &&Value| {
        let name = token["NodeIdentities"][0]["NodeName"].as_str();
        name.is_some() && (node.is_none() || name == node)
    };
    tokens
        .as_array()
        .expect("a list")
        .iter()
        .filter(is_chosen)
        .cloned()
        .collect()
}

fn await_status(server: &Agent, root: &str, node: &str, statuses: &[&str]) {
    server.until(&format!("{node} is {statuses:?}"), || {
        let (_, members) = server.run(root, "members", &[]);
        let is_so =
            |line: &str| line.starts_with(node) && statuses.iter().any(|it| line.contains(it));
        members.lines().any(is_so)
    });
}

fn key_of(site: &Site, host: u8) -> Vec<u8> {
    let credentials = fs::read(site.folder.join(format!("n{host}/identity/credentials")));
    credentials.expect("the credentials")[1..33].to_vec()
}

#[test]
#[ignore = "long tier"]
fn the_first_server_returns_by_itself_after_all_secrets_were_replaced() {
    let site = Site::new("year-absent");
    let (mut agents, root) = cluster(&site, "-log-level=info");
    agents[0].prints(&root, "leave", &[]);
    assert_eq!(agents[0].ended(LONG), Some(0));

    let other = &agents[1];
    await_writes(other, &root);
    await_status(other, &root, "n1", &["left"]);
    assert!(
        other
            .run(&root, "doctor", &[])
            .1
            .contains("force-leave -prune n1")
    );
    for token in agent_tokens(other, &root, None) {
        other.prints(
            &root,
            "acl token delete",
            &["-id", &string(&token["AccessorID"])],
        );
    }
    other.prints(&root, "keyring rotate", &[]);
    other.prints(&root, "tls rotate-ca", &[]);

    agents[0].start();
    await_status(&agents[1], &root, "n1", &["alive"]);
    agents.iter().for_each(await_dns);
    agents[0].until("both pools have the key", || {
        let (_, keys) = agents[1].run(&root, "keyring", &["-list"]);
        keys.contains("[3/3]") && keys.contains("[4/4]")
    });
}

#[test]
#[ignore = "long tier"]
fn a_server_that_was_down_during_a_restart_of_all_others_can_be_forced_to_leave() {
    let site = Site::new("year-forgotten");
    let (mut agents, root) = cluster(&site, "-log-level=info");
    agents.iter_mut().for_each(Agent::kill);
    agents.remove(2);
    agents.iter_mut().for_each(Agent::start);

    let server = &agents[0];
    await_writes(server, &root);
    assert!(!server.prints(&root, "members", &[]).contains("n3"));

    server.prints(&root, "force-leave n3", &[]);
    assert!(
        !server
            .prints(&root, "operator raft list-peers", &[])
            .contains("n3")
    );
    server.prints(&root, "tls rotate-ca", &[]);
    assert!(
        server
            .run(&root, "force-leave n3", &[])
            .1
            .contains("No node found")
    );
}

#[test]
#[ignore = "long tier"]
fn one_command_replaces_what_a_stolen_server_knew() {
    let site = Site::new("year-stolen");
    let (mut agents, root) = cluster(&site, "-log-level=info");
    let mut stolen = agents.remove(2);
    let server = &agents[0];

    // An operator's addition to an agent token survives its replacement.
    let mut edited = agent_tokens(server, &root, Some("n4")).remove(0);
    edited["ServiceIdentities"] = json!([{"ServiceName": "web"}]);
    server.must(
        &root,
        &format!("PUT /v1/acl/token/{}", string(&edited["AccessorID"])),
        &edited,
    );
    let unused = new_line(server, &root, &[]);

    let secrets = || {
        let keys = server.must(&root, "GET /v1/operator/keyring", &Value::Null);
        let keys = keys[0]["Keys"].as_object().expect("keys").keys().cloned();
        let tokens = agent_tokens(server, &root, None);
        let ca = server.json("/v1/connect/ca/roots").expect("the roots");
        let roots = ca["Roots"].as_array().expect("a list").iter();

        let ids = tokens
            .iter()
            .map(|it| &it["SecretID"])
            .chain(roots.map(|it| &it["ID"]));
        BTreeSet::from_iter(ids.map(string).chain(keys))
    };
    let known = secrets();
    for (agent, why) in [(&stolen, "n3 itself"), (&agents[2], "Only a server")] {
        let (code, printed) = agent.run(&root, "node revoke", &["-compromised", "n3"]);
        assert!(code == 1 && printed.contains(why), "{printed}");
    }
    stolen.kill();
    await_writes(server, &root);

    let printed = server.prints(&root, "node revoke", &["-compromised", "n3"]);
    assert!(
        printed.contains("What you must still do") && printed.contains("ca.pem"),
        "{printed}"
    );
    agents.iter().for_each(await_dns);
    let current = secrets();
    assert!(
        current.is_disjoint(&known) && current.len() == 5,
        "{current:?}"
    );
    assert_eq!(
        agent_tokens(server, &root, Some("n4"))[0]["ServiceIdentities"][0]["ServiceName"],
        "web"
    );
    assert_refused(run_line(&site, 5, &unused), "was revoked");

    stolen.start();
    assert_eq!(stolen.ended(LONG), Some(1), "{}", stolen.said());
    let credentials =
        text(&fs::read(site.folder.join("n3/identity/credentials")).expect("the credentials"));
    assert!(current.iter().all(|secret| !credentials.contains(secret)));

    let old_key = key_of(&site, 3);
    let readmitted = run_line(&site, 3, &new_line(server, &root, &["-role=server"]));
    await_writes(&readmitted, &root);
    assert_ne!(key_of(&site, 3), old_key);
}

#[test]
#[ignore = "long tier"]
fn a_rotation_that_a_pruned_server_has_seen_is_followed_by_another() {
    let site = Site::new("year-pruned");
    let (mut agents, root) = cluster(&site, "-log-level=info");
    let [server, _, pruned, client] = &mut agents[..] else {
        unreachable!("four agents")
    };
    let roots = |agent: &Agent| agent.json("/v1/connect/ca/roots").expect("the roots");

    client.kill();
    assert_eq!(server.run(&root, "tls rotate-ca", &["-timeout=2s"]).0, 1);
    let held = roots(pruned)["ActiveRootID"].clone();
    pruned.kill();
    await_writes(server, &root);
    assert!(
        server
            .prints(&root, "force-leave", &["-prune", "n3"])
            .contains("Revoked the server n3")
    );
    assert!(!server.prints(&root, "node list", &[]).contains("n3"));

    client.start();
    server.until("the leader replaces that root too", || {
        let now = roots(server);
        now["ActiveRootID"] != held && now["Roots"][1].is_null()
    });

    pruned.start();
    assert_eq!(pruned.ended(LONG), Some(1));
    assert!(
        pruned.said().contains("this node was revoked"),
        "{}",
        pruned.said()
    );
}

#[test]
#[ignore = "long tier"]
fn any_one_file_of_the_identity_is_repaired_and_more_open_nothing() {
    let site = Site::new("year-files");
    let (mut server, root, lines) = first_server(&site, 1, &["-bootstrap"]);
    let mut client = run_line(&site, 2, &lines[0]);
    await_writes(&client, &root);
    server.prints(&root, "keyring rotate", &[]);

    let files = [
        "identity/credentials",
        "identity/credentials.copy",
        "identity/ca.pem",
        "identity/join",
        "serf/local.keyring",
        "secure",
    ];
    for (round, file) in files.iter().enumerate() {
        server.kill();
        client.kill();
        let [lost, damaged] =
            [round % 2 + 1, 2 - round % 2].map(|host| site.folder.join(format!("n{host}/{file}")));
        fs::remove_file(lost).expect(file);
        fs::write(damaged, "damaged").expect(file);

        server.start();
        client.start();
        await_writes(&client, &root);
        assert_eq!(server.ask("", "GET /v1/kv/a", "").status, 403, "{file}");
    }
    let roots = site.folder.join("n2/identity/ca.pem");
    assert!(
        fs::read_to_string(&roots)
            .expect("the roots")
            .contains("BEGIN CERTIFICATE")
    );
    assert_eq!(
        fs::metadata(roots).expect("the roots").permissions().mode() & 0o777,
        0o644
    );

    client.kill();
    assert_refused(run_line(&site, 2, "-secure -node=other"), "-node=n2");
    fs::remove_dir_all(site.folder.join("n2/identity")).expect("the directory");
    assert_refused(run_line(&site, 2, ""), "would be open without -secure");
    assert_refused(run_line(&site, 2, "-secure"), "muster node revoke");

    server.prints(&root, "node revoke", &["n2"]);
    await_writes(&run_line(&site, 2, &new_line(&server, &root, &[])), &root);
}

#[test]
fn a_new_token_moves_a_data_directory_to_a_rebuilt_cluster_and_gives_a_clone_its_own_key() {
    let site = Site::new("year-rebuilt");
    let (old, old_root, lines) = first_server(&site, 1, &["-bootstrap"]);
    let client = run_line(&site, 2, &lines[0]);
    await_writes(&client, &old_root);
    client.must(
        &old_root,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web"}),
    );
    let first_key = key_of(&site, 2);
    drop((old, client));

    let (server, root, lines) = first_server(&site, 3, &["-bootstrap"]);
    let client = run_line(&site, 2, &lines[0]);
    client.until("it has enrolled", || {
        client.said().contains("enrolled with a new key")
    });
    await_writes(&client, &root);
    await_dns(&client);
    assert!(client.must(&root, "GET /v1/agent/services", &Value::Null)["web"].is_object());

    fs::create_dir(site.folder.join("n4")).expect("a directory");
    let mut copy = Command::new("cp");
    copy.arg("-r")
        .args(["n2/identity", "n2/secure", "n4"])
        .current_dir(&site.folder);
    assert!(copy.status().expect("cp runs").success());
    let clone = run_line(&site, 4, &new_line(&server, &root, &[]));
    await_writes(&clone, &root);

    assert_eq!(
        BTreeSet::from([first_key, key_of(&site, 2), key_of(&site, 4)]).len(),
        3
    );
}

#[test]
fn a_client_agent_without_an_acl_block_hides_what_the_servers_hide() {
    let site = Site::new("year-careless");
    let key = "-encrypt=c2ltdWxhdGVkIGdvc3NpcA==";
    let allowing = r#"-hcl=acl { enabled = true default_policy = "allow" }"#;
    let _server = server(&site, &[key]);

    for agent in [
        client(&site, 2, &[key, "-ui"]),
        client(&site, 3, &[key, "-ui", allowing]),
    ] {
        for line in [
            "GET /v1/agent/self",
            "GET /v1/operator/keyring",
            "GET /v1/explain/cluster",
            "PUT /v1/agent/force-leave/n1",
            "PUT /v1/event/fire/x",
        ] {
            assert_eq!(agent.ask("", line, "").status, 403, "{line}");
        }
        assert_eq!(
            text(&agent.ask("", "GET /v1/agent/members", "").body).trim(),
            "[]"
        );
        assert!(agent.has("/v1/agent/members", "n1"));

        let overview = text(&agent.ask("", "GET /ui/dc1/overview", "").body);
        assert!(
            overview.contains("The anonymous token") && !overview.contains("Every check passes")
        );
    }
}

#[test]
#[ignore = "long tier"]
fn the_documented_alerts_are_quiet_and_containers_have_a_token_of_their_own() {
    let site = Site::new("year-product");
    let (server, root, lines) = first_server(&site, 1, &["-bootstrap"]);
    await_writes(&server, &root);

    let metrics = text(&server.ask(&root, "GET /v1/agent/metrics", "").body);
    assert!(
        metrics.contains("cert.renewal_overdue") && !metrics.contains("cert.file_expiry"),
        "{metrics}"
    );

    let grant = json!({"ServiceIdentities": [{"ServiceName": "web"}, {"ServiceName": "db"}]});
    let token = string(&server.must(&root, "PUT /v1/acl/token", &grant)["SecretID"]);

    // A registration as the registrar leaves it, and another. Neither has a token.
    let mut client = run_line(&site, 2, &lines[0]);
    await_writes(&client, &root);
    let temporary = server.must(&root, "PUT /v1/acl/token", &grant);
    let default = format!(
        "-hcl=acl {{ tokens {{ default = {} }} }}",
        temporary["SecretID"]
    );
    client.kill();
    client.flags.push(default);
    client.start();
    await_writes(&client, &root);
    for (name, meta) in [
        ("db", json!({})),
        ("web", json!({"docker-registration": "host/1"})),
    ] {
        client.must(
            "",
            "PUT /v1/agent/service/register",
            &json!({"Name": name, "Meta": meta}),
        );
    }
    client.kill();
    server.must(&root, "PUT /v1/catalog/deregister", &json!({"Node": "n2"}));

    client.flags.pop();
    client
        .flags
        .push(format!("-hcl=docker {{ token = {token:?} }}"));
    client.start();
    let services = || server.must(&root, "GET /v1/catalog/services", &Value::Null);
    client.until("the other service is denied", || {
        client.said().contains("registration blocked by ACLs")
    });
    client.until("the container's service is listed", || {
        services()["web"].is_array()
    });
    assert!(services()["db"].is_null());
}
