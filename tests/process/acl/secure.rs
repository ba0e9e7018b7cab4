//! `-secure`: a secure cluster from the printed commands, join tokens, rotation and revocation.

use super::{Agent, LONG, Site, string, text};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// The first server, the management token, and the commands that it has written.
pub(super) fn first_server(site: &Site, host: u8, flags: &[&str]) -> (Agent, String, Vec<String>) {
    let agent = site
        .agent(host, &[&["-server", "-secure"], flags].concat())
        .started();
    agent.until("it prints the commands", || {
        agent.said().contains("agent running!")
    });
    let log = agent.said();
    assert!(!log.contains("mjt1_"), "{log}");

    let token_file = lines_after(&log, "export CONSUL_HTTP_TOKEN_FILE=").remove(0);
    let root = fs::read_to_string(token_file).expect("the token's file");
    let lines = join_commands(&agent);
    (agent, root.trim().to_owned(), lines)
}

fn lines_after(text: &str, start: &str) -> Vec<String> {
    let rests = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix(start));
    rests.map(str::to_owned).collect()
}

/// The flags of the commands in the file that the first server's log names.
pub(super) fn join_commands(first: &Agent) -> Vec<String> {
    let file = lines_after(&first.said(), "cat ").remove(0);
    let mode = fs::metadata(&file).expect("it exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    lines_after(
        &fs::read_to_string(file).expect("readable"),
        "muster agent ",
    )
}

/// Runs a printed command. All hosts share one disk, so each keeps its own data directory.
pub(super) fn run_line(site: &Site, host: u8, line: &str) -> Agent {
    let flags: Vec<&str> = line
        .split_whitespace()
        .filter(|word| word.starts_with('-') && !word.starts_with("-data-dir"))
        .collect();
    site.agent(host, &flags).started()
}

pub(super) fn new_line(agent: &Agent, root: &str, flags: &[&str]) -> String {
    agent
        .prints(root, "join-token create", flags)
        .lines()
        .next()
        .expect("a command")
        .to_owned()
}

pub(super) fn await_writes(agent: &Agent, root: &str) {
    agent.until("it serves writes", || {
        agent.leader().is_some() && agent.ask(root, "PUT /v1/kv/a", "1").status == 200
    });
    agent.until("the CA is replicated", || {
        agent.json("/v1/connect/ca/roots").is_some()
    });
}

pub(super) fn assert_refused(mut agent: Agent, error: &str) {
    assert!(
        agent.ended(LONG) == Some(1) && agent.said().contains(error),
        "{error}{}",
        agent.said()
    );
}

/// Three servers and a client agent, and the management token.
pub(super) fn cluster(site: &Site, flag: &str) -> (Vec<Agent>, String) {
    let (first, root, lines) = first_server(site, 1, &["-bootstrap-expect=3", flag]);
    let agents: Vec<Agent> = [first]
        .into_iter()
        .chain(
            (2..)
                .zip(&lines)
                .map(|(host, line)| run_line(site, host, &format!("{line} {flag}"))),
        )
        .collect();
    assert_eq!(agents.len(), 4);
    agents.iter().for_each(|agent| await_writes(agent, &root));
    (agents, root)
}

fn serves_https(agent: &Agent, ca: &std::path::Path) -> bool {
    let mut curl = Command::new("curl");
    curl.args([
        "-fsS",
        "--noproxy",
        "*",
        "--max-time",
        "20",
        &format!("https://{}:8501/v1/status/leader", agent.address),
        "--cacert",
    ]);
    curl.arg(ca).output().expect("curl runs").status.success()
}

#[test]
fn the_printed_commands_make_a_closed_cluster_that_survives_a_crash() {
    if !test_support::skip::has_programs(&["curl"]) {
        return;
    }
    let site = Site::new("secure-cluster");
    let (mut agents, root) = cluster(&site, "-log-level=debug");
    agents.iter_mut().for_each(Agent::kill);
    agents.iter_mut().for_each(Agent::start);
    for agent in &agents {
        await_writes(agent, &root);
        agent.prints(&root, "reload", &[]);
        assert_eq!(
            ["GET /v1/kv/a", "PUT /v1/kv/a", "PUT /v1/acl/bootstrap"]
                .map(|line| agent.ask("", line, "").status),
            [403; 3]
        );
        assert!(serves_https(agent, &site.folder.join("n1/identity/ca.pem")));
        agent.until("DNS answers", || {
            agent.resolves("consul.service.consul", 1) == (0, true)
        });
    }
    let stranger = site
        .agent(5, &[&format!("-join={}", site.address(1))])
        .started();
    assert_refused(stranger, "start_join failed");
    let keys = agents[0].must(&root, "GET /v1/operator/keyring", &Value::Null);
    let key = format!(
        "-encrypt={}",
        keys[0]["Keys"]
            .as_object()
            .and_then(|keys| keys.keys().next())
            .expect("a key")
    );
    let insider = site
        .agent(
            6,
            &[
                &format!("-join={}", site.address(1)),
                &key,
                r#"-hcl=performance { rpc_hold_timeout = "1s" }"#,
            ],
        )
        .started();
    insider.until("RPC needs a certificate", || {
        insider
            .get("/v1/kv/a")
            .is_some_and(|answer| text(&answer.body).contains("Non-TLS"))
    });
}

#[test]
fn the_first_server_remembers_a_use_before_the_quorum_and_may_be_lost_after_it() {
    let site = Site::new("secure-founding");
    let (mut first, root, lines) = first_server(&site, 1, &["-bootstrap-expect=3"]);
    let second = run_line(&site, 2, &lines[0]);
    second.until("it runs", || second.said().contains("agent running!"));
    first.kill();
    first.start();
    assert_refused(
        run_line(&site, 3, &lines[0]),
        "already used by node n2: the cluster has not formed yet, so restart its first server",
    );
    let third = run_line(&site, 3, &lines[1]);
    await_writes(&third, &root);
    first.kill();
    await_writes(&third, &root);
    await_writes(&run_line(&site, 4, &new_line(&third, &root, &[])), &root);
}

#[test]
#[ignore = "long tier"]
fn a_client_agent_restarts_without_the_server_in_its_command() {
    let site = Site::new("secure-restart");
    let (mut agents, root) = cluster(&site, "-log-level=info");
    agents[0].kill();

    let client = &mut agents[3];
    await_writes(client, &root);
    client.signal(rustix::process::Signal::TERM);
    assert_eq!(client.ended(LONG), Some(0));

    client.start();
    await_writes(client, &root);
}

#[test]
#[ignore = "long tier"]
fn a_foreign_server_among_the_addresses_stops_no_enrollment() {
    let site = Site::new("secure-foreign");
    let (_foreign, ..) = first_server(&site, 1, &["-bootstrap"]);
    let (mut server, root, lines) = first_server(&site, 2, &["-bootstrap"]);
    await_writes(&server, &root);
    server.kill();

    let line = format!("{} -retry-join={}", lines[0], site.address(1));
    let client = run_line(&site, 3, &line);
    client.until("it has met the foreign server", || {
        client.said().contains("does not have the CA")
    });

    server.start();
    await_writes(&client, &root);
}

#[test]
#[ignore = "long tier"]
fn each_unusable_join_token_gets_its_own_error() {
    let site = Site::new("secure-tokens");
    let ((server, root, lines), (_other, _, foreign)) = (
        first_server(&site, 1, &["-bootstrap"]),
        first_server(&site, 2, &["-bootstrap"]),
    );
    await_writes(&server, &root);
    let (short, withdrawn) = (
        new_line(&server, &root, &["-ttl=1s"]),
        new_line(&server, &root, &[]),
    );
    server.prints(
        &root,
        "join-token revoke",
        &[withdrawn.rsplit('=').next().expect("a token")],
    );
    assert_refused(
        run_line(&site, 3, &format!("{} -server", lines[0])),
        "is for the role client",
    );
    assert_refused(
        run_line(&site, 4, &format!("{} -datacenter=dc2", lines[0])),
        "the same datacenter",
    );
    assert_refused(
        run_line(
            &site,
            5,
            &foreign[0].replace(&site.address(2), &site.address(1)),
        ),
        "is of another cluster",
    );
    assert_refused(run_line(&site, 6, &withdrawn), "was revoked");
    await_writes(&run_line(&site, 7, &lines[0]), &root);
    assert_refused(run_line(&site, 8, &lines[0]), "already used by node n7");
    server.until("a token expires", || {
        server
            .prints(&root, "join-token list", &[])
            .contains("expired")
    });
    assert_refused(run_line(&site, 9, &short), "expired at");
}

#[test]
#[ignore = "long tier"]
fn a_data_directory_changes_between_open_and_secure_in_neither_direction() {
    let site = Site::new("secure-directories");
    drop(first_server(&site, 1, &["-bootstrap-expect=3"]));
    assert_refused(
        site.agent(1, &["-server", "-bootstrap"]).started(),
        "would be open without -secure",
    );
    let open = site.agent(2, &["-server", "-bootstrap"]).started();
    open.until("it takes writes", || open.put("a", "1"));
    drop(open);
    assert_refused(
        site.agent(2, &["-server", "-bootstrap", "-secure"])
            .started(),
        "steps in docs/secure/encryption.md",
    );
    let shared = format!(
        "-server -bootstrap-expect=3 -secure -retry-join={}",
        site.address(1)
    );
    assert_refused(run_line(&site, 3, &shared), "needs -join-token");

    let file = site.folder.join("secure.hcl");
    fs::write(&file, "secure = true").expect("a file");
    let agent = site
        .agent(
            4,
            &[
                "-server",
                "-bootstrap",
                &format!("-config-file={}", file.display()),
            ],
        )
        .started();
    agent.until("it runs", || agent.leader().is_some());
    fs::write(&file, "").expect("a file");
    agent.signal(rustix::process::Signal::HUP);
    agent.until("the reload is refused", || {
        agent.said().contains("change only with a restart")
    });
}

#[test]
#[ignore = "long tier"]
fn renewals_and_rotations_under_load_fail_no_request() {
    if !test_support::skip::has_programs(&["curl"]) {
        return;
    }
    let site = Site::new("secure-rotation");
    let (agents, root) = cluster(&site, r#"-hcl=certificate_ttl="20s""#);
    let old_ca = site.folder.join("old.pem");
    fs::copy(site.folder.join("n1/identity/ca.pem"), &old_ca).expect("the roots");
    let active = || {
        string(
            &agents[3]
                .json("/v1/agent/connect/ca/roots")
                .expect("the roots")["ActiveRootID"],
        )
    };
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            agents[3].until("it renews", || {
                agents[3].said().contains("got a certificate root")
            });
            let before = active();
            agents[3].prints(&root, "tls rotate-ca", &[]);
            agents[0].prints(&root, "keyring rotate", &[]);
            assert_ne!(before, active());
        });
        for (count, agent) in agents
            .iter()
            .cycle()
            .enumerate()
            .take_while(|_| !operator.is_finished())
        {
            agent.must(&root, "PUT /v1/kv/a", &json!(count));
            assert!(
                agent.must(&root, "GET /v1/kv/a?raw", &Value::Null) == count
                    && serves_https(agent, &old_ca)
            );
        }
    });
}

#[test]
#[ignore = "long tier"]
fn a_rotation_names_who_is_down_and_that_agent_catches_up_later() {
    let site = Site::new("secure-absent");
    let (server, root, lines) = first_server(&site, 1, &["-bootstrap"]);
    let mut client = run_line(&site, 2, &lines[0]);
    await_writes(&client, &root);
    client.kill();
    let (code, printed) = server.run(&root, "tls rotate-ca", &["-timeout=2s"]);
    let roots = || server.json("/v1/connect/ca/roots").expect("the roots");
    let begun = roots();
    assert!(
        code == 1
            && printed.contains("n2\nThe rotation is not finished")
            && begun["Roots"][1]["Active"] == false,
        "{printed}"
    );
    server.until("it has failed", || {
        server.prints(&root, "members", &[]).contains("failed")
    });
    server.prints(&root, "force-leave", &["n2"]);
    server.until("the leader finishes the rotation", || {
        roots()["Roots"][1].is_null()
    });
    assert_eq!(roots()["ActiveRootID"], begun["ActiveRootID"]);
    server.prints(&root, "keyring rotate", &[]);
    client.start();
    await_writes(&client, &root);
}

#[test]
#[ignore = "long tier"]
fn a_revoked_node_is_cut_off_until_it_has_a_new_join_token() {
    let site = Site::new("secure-revoke");
    let (mut agents, root) = cluster(&site, "-log-level=info");
    let mut client = agents.pop().expect("the client agent");
    let tokens = agents[0].must(&root, "GET /v1/acl/tokens", &Value::Null);
    let own = tokens
        .as_array()
        .and_then(|all| {
            all.iter()
                .find(|one| one["NodeIdentities"][0]["NodeName"] == "n4")
        })
        .expect("its token");
    assert!(
        agents[0]
            .run(&root, "node revoke", &["n44"])
            .1
            .contains("no node is named n44")
    );

    let [spare, of_others] = [&[][..], &["-name-pattern=db-*"]].map(|flags| {
        let flags = [flags, &["-format=json"]].concat();
        let token = agents[0].prints(&root, "join-token create", &flags);
        string(&serde_json::from_str::<Value>(&token).unwrap()["ID"])
    });
    let said = agents[0].prints(&root, "node revoke", &["n4"]);
    assert!(said.contains("gossip key, which must be rotated"), "{said}");
    assert!(
        said.contains(&spare) && !said.contains(&of_others),
        "{said}"
    );

    assert_eq!(
        agents[1]
            .ask(&string(&own["SecretID"]), "GET /v1/catalog/nodes", "")
            .status,
        403
    );
    agents[0].prints(&root, "node revoke", &["-rotate-gossip-key", "n4"]);
    // It notices only because the servers have closed its connection.
    assert!(
        client.ended(LONG) == Some(1) && !client.said().contains("the gossip keyring was changed"),
        "{}",
        client.said()
    );
    assert_refused(client.started(), "this node was revoked");
    let client = run_line(&site, 4, &new_line(&agents[0], &root, &[]));
    await_writes(&client, &root);
    client.until("its new token works", || {
        client.resolves("consul.service.consul", 1) == (0, true)
    });

    let leader = agents
        .iter()
        .position(|agent| client.leader() == Some(format!("{}:8300", agent.address)))
        .expect("a leader");
    let revoked = agents.remove(leader);
    assert!(
        agents[0]
            .prints(&root, "node revoke", &[&format!("n{}", leader + 1)])
            .contains("rotate-ca")
    );
    assert_refused(revoked, "this node was revoked");
    await_writes(&client, &root);
    await_writes(
        &run_line(
            &site,
            leader as u8 + 1,
            &new_line(&agents[0], &root, &["-role=server"]),
        ),
        &root,
    );
}
