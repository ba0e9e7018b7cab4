//! The ways in which Compose files use Consul's image, with only its name changed.

use super::engines;
use crate::process::engines::Engine;
use crate::process::{LONG, eventually, text};

const SERVER: &str = "-server -bootstrap-expect=1";
const SERVER_JSON: &str = r#"{"server": true, "bootstrap_expect": 1}"#;

/// Runs shell commands in the host's directory. Returns whether they succeeded, and their output.
fn shell(host: &Engine, line: &str) -> (bool, String) {
    let output = host.type_in(&format!("cd {} && {line}", host.folder.display()));
    (
        output.status.success(),
        text(&output.stdout) + &text(&output.stderr),
    )
}

fn must(host: &Engine, line: &str) -> String {
    let (succeeded, said) = shell(host, line);
    assert!(succeeded, "{line}: {said}");
    said
}

/// Starts the container `one`, and waits until this command succeeds in it.
fn start(host: &Engine, arguments: &str, command: &str) {
    must(
        host,
        &format!("docker run -d --name one -h one {arguments}"),
    );
    let works = || shell(host, &format!("docker exec one {command}")).0;
    eventually(&format!("{arguments}: {command}"), LONG, works, || {
        shell(host, &format!("docker logs one; docker exec one {command}")).1
    });
}

/// Stops and removes the container `one`. Returns its log.
fn remove(host: &Engine) -> String {
    must(
        host,
        "docker stop one && docker logs one && docker rm -v one",
    )
}

fn refusal(host: &Engine, arguments: &str) -> String {
    let (succeeded, said) = shell(host, &format!("timeout 30 docker run --rm {arguments}"));
    assert!(
        !succeeded && !said.contains("agent running!"),
        "{arguments}: {said}"
    );
    said
}

#[test]
#[ignore = "long tier"]
fn usual_commands_give_a_healthy_server() {
    let Some(engines) = engines("commands", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    let service =
        r#"{"service": {"name": "web", "check": {"ttl": "9s"}}, "ui_config": {"enabled": true}}"#;
    must(
        host,
        &format!(
            "mkdir one two private && echo '{SERVER_JSON}' | tee one/a.json two/a.json private/a.json && echo '{service}' > one/b.json"
        ),
    );
    must(
        host,
        "echo broken > two/other.json && chown -R 100:1000 private && chmod -R go= private",
    );
    for arguments in [
        "muster".to_owned(),
        "--read-only -e CONSUL_BIND_INTERFACE=eth0 -e CONSUL_CLIENT_INTERFACE=eth0 muster".to_owned(),
        "muster agent -server -bootstrap -dev -bind=0.0.0.0 -client 0.0.0.0 -node consul -ui".to_owned(),
        "-v $PWD/one:/consul/config:ro muster agent -config-dir=/consul/config -config-file=/consul/config/b.json".to_owned(),
        "-v $PWD/one:/etc/own -e CONSUL_CONFIG_DIR=/etc/own muster".to_owned(),
        "-v $PWD/two:/consul/config muster consul agent -config-file=/consul/config/a.json".to_owned(),
        "-v $PWD/private:/consul/config:ro muster agent".to_owned(),
        format!("-e CONSUL_LOCAL_CONFIG='{SERVER_JSON}' muster consul agent -config-file=/consul/config/local.json"),
        format!("-e CONSUL_LOCAL_CONFIG='{{\"data_dir\": \"/a/b\", \"log_file\": \"/logs/\"}}' muster agent {SERVER} -pid-file=/run/c/pid"),
        format!("--user consul muster agent {SERVER} -data-dir=/consul/data"),
        format!("--user 1234 --cap-drop=ALL -e CONSUL_ALLOW_PRIVILEGED_PORTS= muster agent {SERVER} -dns-port=53"),
        format!("--entrypoint /bin/consul muster agent {SERVER} -data-dir=/tmp/consul"),
        format!("--entrypoint docker-entrypoint.sh muster agent {SERVER}"),
    ] {
        start(host, &arguments, "consul kv put a 1");
        assert!(must(host, "docker exec one muster docker health").contains("The agent answers"), "{arguments}");
        remove(host);
    }
}

#[test]
#[ignore = "long tier"]
fn state_is_kept_where_the_user_mounted_it() {
    let Some(engines) = engines("state", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    start(
        host,
        &format!("-v kept:/consul/data muster agent {SERVER}"),
        "consul kv put a 1",
    );
    remove(host);
    for arguments in [
        format!("-v kept:/consul/data -v empty:/data muster agent {SERVER}"),
        format!(
            "-v kept:/consul/data -e CONSUL_LOCAL_CONFIG='{{\"data_dir\": \"/opt/consul\"}}' muster agent {SERVER}"
        ),
        format!("-v kept:/other -e CONSUL_DATA_DIR=/other -e CONSUL_UID=7 muster agent {SERVER}"),
        format!("-v kept:/data -v empty:/consul/data muster {SERVER}"),
    ] {
        start(host, &arguments, "consul kv get a");
        remove(host);
    }
    start(host, "-v kept:/consul/data muster", "consul members");
    let log = remove(host);
    assert!(
        log.contains("Server: false") && log.contains("nobody to join"),
        "state rules out -dev: {log}"
    );
    let said = refusal(host, "-v kept:/data -v kept:/consul/data muster agent");
    assert!(said.contains("/data and /consul/data both hold"), "{said}");

    must(
        host,
        "mkdir -p old/raft && touch old/node-id old/raft/raft.db && chown -R 999 old",
    );
    let said = refusal(
        host,
        &format!("-v $PWD/old:/consul/data muster agent {SERVER}"),
    );
    assert!(
        said.contains("holds the state of a Consul server"),
        "{said}"
    );
    assert_eq!(
        must(host, "find old -printf '%U '"),
        "999 ".repeat(4),
        "nothing is added or chowned"
    );
}

#[test]
#[ignore = "long tier"]
fn files_variables_and_ports_are_honoured() {
    let Some(engines) = engines("honoured", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    must(
        host,
        r#"mkdir acl && echo 'acl { enabled = true default_policy = "deny" }' > acl/a.hcl"#,
    );
    start(
        host,
        &format!("-v $PWD/acl:/consul/config:ro muster agent {SERVER}"),
        "consul acl bootstrap",
    );
    assert!(
        shell(host, "docker exec one consul kv put a 1")
            .1
            .contains("Permission denied")
    );
    for port in [53, 8600] {
        let lookup = format!(
            "docker run --rm --net container:one busybox nslookup -type=soa consul. 127.0.0.1:{port}"
        );
        assert!(must(host, &lookup).contains("ns.consul"), "{port}");
    }
    // A second agent in that network finds both ports taken, unless it has one of its own.
    let other = "--net container:one muster agent -dev -http-port=1 -serf-lan-port=2 -serf-wan-port=3 -server-port=4";
    assert!(refusal(host, other).contains("DNS is not served at port 53"));
    remove(host);

    for (arguments, command, expected) in [
        (
            "--net host muster agent -dev",
            "consul members",
            "Client Addr: [127.0.0.1]",
        ),
        (
            "--net host muster -dev",
            "consul members",
            "Client Addr: [0.0.0.0]",
        ),
        (
            "-e CONSUL_CLIENT_INTERFACE=lo muster agent -dev",
            "consul members",
            "Client Addr: [127.0.0.1]",
        ),
        (
            "-e CONSUL_BIND_INTERFACE=eth0 muster agent -dev",
            "consul members",
            "Cluster Addr: 10.79.1.",
        ),
        (
            "muster agent -dev -http-port=8080 -dns-port=5353",
            "consul members -http-addr=localhost:8080",
            "(HTTP: 8080, DNS: 5353)",
        ),
    ] {
        start(host, arguments, command);
        assert!(
            must(host, "docker exec one muster docker health").contains("The agent answers"),
            "{arguments}"
        );
        let log = remove(host);
        assert!(log.contains(expected), "{arguments}: {log}");
    }
    start(
        host,
        "-e CONSUL_DISABLE_PERM_MGMT= muster agent -dev",
        "consul members",
    );
    let processes = host.told("top one -eo uid,pid");
    assert!(
        processes
            .lines()
            .skip(1)
            .all(|line| line.trim().starts_with("0 ")),
        "it stays root: {processes}"
    );
    must(host, "kill -STOP $(docker top one -eo pid | tail -n 1)");
    assert!(
        !shell(host, "timeout 2 docker exec one muster docker health").0,
        "an agent that hangs is not healthy"
    );
    for (arguments, why) in [
        (
            "-e CONSUL_BIND_INTERFACE=eth7 muster",
            "CONSUL_BIND_INTERFACE=\"eth7\" must name an interface",
        ),
        (
            "-e CONSUL_CONFIG_DIR=/none muster agent",
            "failed to read /none",
        ),
        ("-e CONSUL_UID=me muster", "CONSUL_UID=\"me\" must be"),
        ("muster sh -c true", "BASE=IMAGE scripts/image"),
    ] {
        let said = refusal(host, arguments);
        assert!(said.contains(why), "{arguments}: {said}");
    }
}

#[test]
#[ignore = "long tier"]
fn bitnamis_variables_and_paths_give_a_cluster_that_keeps_its_state() {
    let Some(engines) = engines("bitnami", 1) else {
        return;
    };
    let host = &engines.hosts[0];

    start(host, "-v kept:/bitnami muster", "consul kv put a 1");
    remove(host);
    start(
        host,
        "-v kept:/bitnami --user 8500 muster /opt/bitnami/scripts/consul/run.sh",
        "consul kv get a",
    );
    remove(host);

    let key = "CONSUL_GOSSIP_ENCRYPTION_KEY=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
    let shared = format!(
        "-e CONSUL_BOOTSTRAP_EXPECT=2 -e CONSUL_DATACENTER=west -e CONSUL_GOSSIP_ENCRYPTION=yes -e {key}"
    );
    start(
        host,
        &format!("{shared} -e CONSUL_DNS_PORT_NUMBER=5353 -v first:/bitnami muster"),
        "consul members",
    );
    let join =
        "-e CONSUL_RETRY_JOIN_ADDRESS=$(docker inspect -f {{.NetworkSettings.IPAddress}} one)";
    must(
        host,
        &format!("docker run -d --name two {shared} {join} muster"),
    );

    let has_leader = || shell(host, "docker exec two consul kv put -datacenter=west a 1").0;
    eventually("the servers form a cluster", LONG, has_leader, || {
        shell(host, "docker logs two").1
    });
    let log = remove(host);
    assert!(
        log.contains("Gossip: true") && log.contains("DNS: 5353"),
        "{log}"
    );

    must(
        host,
        "mkdir conf scripts && echo 'node_name = \"mine\"' > conf/a.hcl && touch scripts/a.sh",
    );
    start(
        host,
        "-v $PWD/conf:/opt/bitnami/consul/conf muster",
        "consul kv put a 1",
    );
    let log = remove(host);
    assert!(
        log.contains("'mine'") && !log.contains("nothing is kept"),
        "{log}"
    );

    start(
        host,
        "-e CONSUL_DATACENTER=west muster agent -dev",
        "consul members",
    );
    let log = remove(host);
    assert!(
        log.contains("CONSUL_DATACENTER has no effect") && log.contains("nothing is kept"),
        "{log}"
    );

    for (arguments, why) in [
        (
            "-e CONSUL_AGENT_MODE=both muster",
            "CONSUL_AGENT_MODE=\"both\" must be",
        ),
        (
            "-v $PWD/scripts:/docker-entrypoint-initdb.d -v new:/bitnami muster",
            "a.sh would not be run",
        ),
    ] {
        let said = refusal(host, arguments);
        assert!(said.contains(why), "{arguments}: {said}");
    }
}

#[test]
#[ignore = "long tier"]
fn the_default_image_runs_shell_commands() {
    let Some(engines) = engines("variant", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    must(host, &engines.in_checkout("scripts/image muster:shell"));
    let leader = "sh -c 'wget -qO- http://127.0.0.1:8500/v1/status/leader | grep 8300 && curl -f 127.0.0.1:8500'";
    let local = format!("-e CONSUL_LOCAL_CONFIG='{SERVER_JSON}'");
    for arguments in [
        "muster:shell".to_owned(),
        format!(
            "{local} --user consul muster:shell sh -c 'consul agent -config-dir=/consul/config -data-dir=/consul/data; true'"
        ),
        format!(
            "{local} --entrypoint sh muster:shell -c 'exec /usr/local/bin/docker-entrypoint.sh consul agent'"
        ),
    ] {
        start(host, &arguments, leader);
        assert!(
            must(host, "docker exec one muster docker health").contains("The agent answers"),
            "{arguments}"
        );
        assert_ne!(
            must(
                host,
                "docker stop one > /dev/null && docker inspect -f {{.State.ExitCode}} one"
            )
            .trim(),
            "137",
            "{arguments}"
        );
        remove(host);
    }
}
