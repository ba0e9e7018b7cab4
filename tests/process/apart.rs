//! Clusters with one datacenter name stay apart, and clones and lost servers stay out.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually, muster, text};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

const LONE: [&str; 2] = ["-server", "-bootstrap-expect=1"];

fn retry_join(site: &Site, host: u8) -> String {
    format!("-retry-join={}", site.address(host))
}

/// A cluster of one server, whose key `env` is `env`.
fn lone_server(site: &Site, host: u8, env: &str) -> Agent {
    let server = site.agent(host, &LONE).started();
    eventually(
        "it leads",
        LONG,
        || server.put("env", env),
        || server.said(),
    );
    server
}

fn await_env(agent: &Agent, env: &str) {
    eventually(
        &format!("it reads {env}"),
        LONG,
        || agent.value("env").as_deref() == Some(env),
        || agent.said(),
    );
}

/// Waits until gossip has told `agent` of the history of `server`. Until then it may ask any server.
fn await_tags(agent: &Agent, server: &Agent) {
    let has_heard = || {
        let member = server.json("/v1/agent/self").unwrap_or_default()["Member"].take();
        let members = agent.json("/v1/agent/members").unwrap_or_default();
        let mut members = members.as_array().into_iter().flatten();
        members.any(|it| it["Name"] == member["Name"] && it["Tags"] == member["Tags"])
    };
    eventually("it has the server's tags", LONG, has_heard, || agent.said());
}

fn await_log(agent: &Agent, words: &str) {
    eventually(
        words,
        LONG,
        || agent.said().contains(words),
        || agent.said(),
    );
}

fn members(agent: &Agent) -> Vec<String> {
    let members = agent.json("/v1/agent/members").expect("it runs");
    members
        .as_array()
        .expect("a list")
        .iter()
        .map(|member| member["Name"].as_str().expect("a name").to_owned())
        .collect()
}

#[test]
fn a_server_never_joins_another_cluster_even_if_its_cluster_file_is_damaged() {
    let site = Site::new("foreign-server");
    let production = lone_server(&site, 1, "production");
    let mut staging = lone_server(&site, 2, "staging");
    let file = site.folder.join("n2/raft/cluster");
    eventually("it has an ID", LONG, || file.exists(), || staging.said());

    staging.kill();
    fs::write(&file, "damaged").unwrap();
    staging.start();
    await_env(&staging, "staging");

    let joined = staging.command(&["join"], &[&production.address]);
    let message = text(&joined.stderr);
    assert!(
        !joined.status.success() && message.contains("clusters do not merge"),
        "{message}"
    );
    assert_eq!(members(&production), ["n1"]);
    assert_eq!(members(&staging), ["n2"]);
}

#[test]
#[ignore = "long tier"]
fn a_client_agent_follows_a_changed_retry_join_and_its_operator_without_its_members() {
    let site = Site::new("moved-client");
    let production = lone_server(&site, 1, "production");
    let staging = lone_server(&site, 2, "staging");
    let mut client = site.agent(3, &[&retry_join(&site, 1)]).started();
    await_env(&client, "production");
    let file = site.folder.join("n3/serf/cluster");
    eventually("it has an ID", LONG, || file.exists(), || client.said());

    client.kill();
    let client = site.agent(3, &[&retry_join(&site, 2)]).started();
    await_env(&client, "staging");

    assert!(
        client
            .command(&["join"], &[&production.address])
            .status
            .success()
    );
    assert_eq!(client.value("env").as_deref(), Some("production"));
    assert_eq!(members(&production), ["n1", "n3"]);
    assert_eq!(members(&staging), ["n2", "n3"]);
}

#[test]
#[ignore = "long tier"]
fn a_client_agent_follows_new_servers_and_returns_to_its_former_ones_after_a_restart() {
    let site = Site::new("returning-client");
    let mut former = lone_server(&site, 1, "former");
    let mut client = site
        .agent(
            3,
            &[
                "-retry-interval=1s",
                &retry_join(&site, 1),
                &retry_join(&site, 2),
            ],
        )
        .started();
    await_env(&client, "former");

    former.kill();
    let new = lone_server(&site, 2, "new");
    await_env(&client, "new");
    await_log(&client, "all its servers are dead");

    assert!(client.command(&["leave"], &[]).status.success());
    client.ended(LONG);
    client.start();
    await_env(&client, "new");

    former.start();
    await_env(&client, "former");
    assert_eq!(members(&former), ["n1", "n3"]);
    assert_eq!(members(&new), ["n2", "n3"]);
}

#[test]
#[ignore = "long tier"]
fn a_client_agent_stays_with_the_cluster_that_was_restored_from_its_former_one() {
    let site = Site::new("restored-client");
    let mut former = lone_server(&site, 1, "former");
    let joins = [
        "-retry-interval=1s",
        &retry_join(&site, 1),
        &retry_join(&site, 2),
    ];
    let client = site.agent(3, &joins).started();
    await_env(&client, "former");

    let archive = site.folder.join("backup.snap").display().to_string();
    assert!(
        former
            .command(&["snapshot", "save"], &[&archive])
            .status
            .success()
    );
    former.kill();
    let new = lone_server(&site, 2, "new");
    assert!(
        new.command(&["snapshot", "restore"], &[&archive])
            .status
            .success()
    );
    assert!(new.put("env", "restored"));
    await_env(&client, "restored");

    former.start();
    await_env(&former, "former");

    // A client agent that may return asks its former servers every 5 s.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(8) {
        await_env(&client, "restored");
        std::thread::sleep(Duration::from_millis(200));
    }
    assert!(
        !client.said().contains("former servers have a leader again"),
        "{}",
        client.said()
    );
}

#[test]
fn an_empty_server_bootstraps_only_if_its_join_addresses_lead_to_no_cluster() {
    let site = Site::new("no-second-bootstrap");
    let first = site
        .agent(1, &[LONE[0], LONE[1], &retry_join(&site, 9)])
        .started();
    let waits = || first.said().contains("not forming a cluster yet");
    eventually("it waits for its join address", LONG, waits, || {
        first.said()
    });
    assert!(!first.said().contains("formed the cluster"));

    let _listed = site.agent(9, &[]).started();
    eventually(
        "it leads",
        LONG,
        || first.put("env", "first"),
        || first.said(),
    );

    let second = site
        .agent(2, &[LONE[0], LONE[1], &retry_join(&site, 1)])
        .started();
    await_env(&second, "first");
    assert!(
        !second.said().contains("formed the cluster"),
        "{}",
        second.said()
    );
}

#[test]
#[ignore = "long tier"]
fn a_clone_of_the_leader_does_not_take_its_seat() {
    let cluster = Cluster::formed("cloned-leader");
    let leader = cluster.leader();
    let name = format!("n{}", leader + 1);
    let site = &cluster.site;
    let copy = || {
        Command::new("cp")
            .arg("-aT")
            .args([site.folder.join(&name), site.folder.join("n7")])
            .status()
            .unwrap()
            .success()
    };
    eventually(
        "no file is renamed during the copy",
        LONG,
        copy,
        String::new,
    );

    let clone = site
        .agent(
            7,
            &["-server", &format!("-node={name}"), &retry_join(site, 4)],
        )
        .started();
    await_log(&clone, "so its clone at");
    assert!(!clone.put("env", "clone"));

    eventually(
        "writes go on",
        LONG,
        || cluster.client.put("env", "original"),
        || cluster.said(),
    );
    for path in [
        "/v1/operator/raft/configuration",
        "/v1/catalog/nodes",
        "/v1/agent/members",
    ] {
        let listed = cluster.client.json(path).expect("an answer").to_string();
        assert!(
            listed.contains(&cluster.servers[leader].address) && !listed.contains(&clone.address),
            "{listed}"
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_lost_majority_that_returns_after_a_recovery_gets_the_data_of_the_survivor() {
    let mut cluster = Cluster::formed("returning-majority");
    assert!(cluster.client.put("env", "lost"));
    let folder = cluster.site.folder.clone();
    let all_named = || (1..=3).all(|host| folder.join(format!("n{host}/raft/cluster")).exists());
    eventually("all have the ID", LONG, all_named, || cluster.said());
    cluster.servers.iter_mut().for_each(Agent::kill);

    list_in_peers_file(&cluster, 1);
    let survivor = &mut cluster.servers[0];
    survivor.start();
    eventually(
        "it leads",
        LONG,
        || survivor.put("env", "recovered"),
        || survivor.said(),
    );
    await_env(&cluster.client, "recovered");
    let has_spread = || {
        cluster
            .client
            .json("/v1/agent/members")
            .is_some_and(|members| members[0]["Tags"]["dc_epoch"] == "1")
    };
    eventually("gossip has the epoch", LONG, has_spread, || cluster.said());

    // The two would be a quorum of their configuration, and only the client agents can tell them otherwise.
    cluster.servers[0].kill();
    cluster.servers[1..].iter_mut().for_each(Agent::start);
    let is_fenced = || {
        cluster.servers[1..]
            .iter()
            .any(|server| server.said().contains("whose log is of epoch 0"))
    };
    eventually("they hear of the recovery", LONG, is_fenced, || {
        cluster.said()
    });
    assert!(!cluster.servers[1].put("env", "taken over"));

    cluster.servers[0].start();
    cluster
        .everyone()
        .for_each(|agent| await_env(agent, "recovered"));

    // The files that a lost server had are kept, and doctor says how to read them.
    let lost = &cluster.servers[1];
    await_log(lost, "data-replaced");
    let report = text(&lost.command(&["doctor"], &[]).stdout);
    let (_, rest) = report.split_once("raft/replaced/").expect(&report);
    let name = rest.split_whitespace().next().expect("a directory");

    let archive = folder.join("kept.snap");
    let salvaged = muster()
        .args(["operator", "raft", "salvage", "-format=json"])
        .arg(format!(
            "-data-dir={}/n2/raft/replaced/{name}",
            folder.display()
        ))
        .arg(&archive)
        .output()
        .unwrap();
    assert!(archive.exists(), "{}", text(&salvaged.stderr));
}

#[test]
#[ignore = "long tier"]
fn an_abandoned_recovery_gets_neither_the_servers_nor_the_clients_of_the_running_one() {
    let mut cluster = Cluster::formed("rival-recoveries");
    let folder = cluster.site.folder.clone();
    let all_named = || (1..=3).all(|host| folder.join(format!("n{host}/raft/cluster")).exists());
    eventually("all have the ID", LONG, all_named, || cluster.said());
    cluster.servers.iter_mut().for_each(Agent::kill);

    for (host, env) in [(1, "abandoned"), (2, "live")] {
        let server = &mut cluster.servers[host - 1];
        let id = fs::read_to_string(folder.join(format!("n{host}/node-id"))).unwrap();
        let peers = serde_json::json!([{"id": id, "address": format!("{}:8300", server.address)}]);
        fs::write(
            folder.join(format!("n{host}/raft/peers.json")),
            peers.to_string(),
        )
        .unwrap();

        server.start();
        eventually(
            "it leads",
            LONG,
            || server.put("env", env),
            || server.said(),
        );
        await_tags(&cluster.client, server);
        await_env(&cluster.client, env);
        if host == 1 {
            server.kill();
        }
    }

    // A client agent gives a history up only when gossip has declared its servers failed.
    let has_failed = || {
        let members = cluster.client.json("/v1/agent/members");
        members.is_some_and(|members| members[0]["Status"] == 4)
    };
    eventually("n1 has failed", LONG, has_failed, || cluster.said());
    await_env(&cluster.client, "live");

    cluster.servers[2].start();
    await_env(&cluster.servers[2], "live");

    cluster.servers[0].start();
    for server in &cluster.servers {
        await_log(server, "rival-history");
    }
    await_env(&cluster.servers[0], "abandoned");

    assert!(cluster.client.put("env", "still live"));
    for agent in [&cluster.servers[1], &cluster.servers[2], &cluster.client] {
        await_env(agent, "still live");
    }
}

/// Gives the first server a `peers.json` with the first `count` servers.
fn list_in_peers_file(cluster: &Cluster, count: usize) {
    let folder = &cluster.site.folder;
    let entry = |(host, server): (usize, &Agent)| {
        let id = fs::read_to_string(folder.join(format!("n{host}/node-id"))).unwrap();
        serde_json::json!({"id": id, "address": format!("{}:8300", server.address)})
    };
    let peers: serde_json::Value = (1..=count).zip(&cluster.servers).map(entry).collect();
    fs::write(folder.join("n1/raft/peers.json"), peers.to_string()).unwrap();
}

#[test]
#[ignore = "long tier"]
fn a_peers_file_on_one_server_costs_the_quorum_no_write() {
    let mut cluster = Cluster::formed("needless-recovery");
    let raft = cluster.site.folder.join("n1/raft");
    let put_env = |agent: &Agent, env| {
        eventually("it writes", LONG, || agent.put("env", env), || agent.said());
    };
    eventually(
        "it has an ID",
        LONG,
        || raft.join("cluster").exists(),
        || cluster.said(),
    );

    cluster.servers[0].kill();
    put_env(&cluster.servers[1], "asked");
    list_in_peers_file(&cluster, 1);
    cluster.servers[0].start();
    await_log(&cluster.servers[0], "recovery-refused");
    await_env(&cluster.servers[0], "asked");
    assert!(raft.join("peers.json.ignored").exists() && !raft.join("peers.json").exists());

    // This time nobody answers, so it applies the file.
    cluster.servers[0].kill();
    put_env(&cluster.servers[1], "missed");
    cluster.servers[1..].iter_mut().for_each(Agent::kill);
    list_in_peers_file(&cluster, 3);
    cluster.servers[0].start();
    await_log(&cluster.servers[0], "recovered with raft/peers.json");

    cluster.servers[1..].iter_mut().for_each(Agent::start);
    for server in &cluster.servers {
        await_log(server, "recovery-incomplete");
    }
    await_env(&cluster.client, "missed");
    put_env(&cluster.client, "later");
}
