//! The ACL mode belongs to the cluster, whatever the files of single agents say.

use super::{Agent, ROOT, Site, client, server, text};
use serde_json::Value;
use std::fs;
use std::net::TcpStream;

const DENY: &str = r#"acl { enabled = true default_policy = "deny" }"#;
const ALLOW: &str = r#"acl { enabled = true default_policy = "allow" }"#;

fn status(agent: &Agent, line: &str) -> u16 {
    agent.ask("", line, "").status
}

fn is_open(agent: &Agent) -> bool {
    status(agent, "GET /v1/agent/self") == 200
}

fn restart(agent: &mut Agent) {
    agent.start();
    agent.until("it listens", || TcpStream::connect(&agent.http).is_ok());
}

fn await_voters(agent: &Agent, count: usize) {
    agent.until("it has a leader", || agent.leader().is_some());
    agent.until("the servers vote", || {
        let servers = agent.ask(ROOT, "GET /v1/operator/raft/configuration", "");
        text(&servers.body).matches(r#""Voter":true"#).count() == count
    });
}

#[test]
fn agents_without_an_acl_block_deny_also_after_a_restart_without_servers() {
    let site = Site::new("acl-mode-careless");
    let mut first = server(&site, &[]);
    first.must(ROOT, "PUT /v1/kv/secret", &"hunter2".into());
    let mut careless = [client(&site, 2, &["-server"]), client(&site, 3, &[])];

    let lines = [
        "GET /v1/kv/secret?stale",
        "GET /v1/snapshot?stale",
        "GET /v1/agent/self",
        "PUT /v1/agent/maintenance?enable=true",
    ];
    for (agent, name) in careless.iter().zip(["n2", "n3"]) {
        assert_eq!(lines.map(|line| status(agent, line)), [403; 4]);
        agent.must(ROOT, "GET /v1/kv/secret?stale", &Value::Null);

        let stored = site.folder.join(name).join("serf/acl-mode");
        agent.until("it has stored the mode", || stored.exists());
    }

    first.kill();
    careless.iter_mut().for_each(Agent::kill);
    for agent in &mut careless {
        restart(agent);
        assert!(!is_open(agent));
        agent.kill();
    }

    // A server that has data and no mode, as after an upgrade.
    let [second, _] = &mut careless;
    fs::remove_file(site.folder.join("n2/serf/acl-mode")).unwrap();
    restart(second);
    for line in &lines[..2] {
        assert_eq!(status(second, line), 500, "{line}");
    }

    first.start();
    second.until("it has learned the mode again", || {
        status(second, lines[0]) == 403
    });
}

#[test]
#[ignore = "long tier"]
fn only_the_explicit_settings_of_enough_voters_change_the_mode() {
    let site = Site::new("acl-mode-changes");
    let file = |n: u8| site.folder.join(format!("acl-{n}.hcl"));
    let root = format!("-hcl=acl {{ tokens {{ initial_management = {ROOT:?} }} }}");
    let join = format!("-retry-join={}", site.address(1));
    let agents = [1, 2, 3, 4].map(|n| {
        fs::write(file(n), "").unwrap();
        let config = format!("-config-file={}", file(n).display());
        let flags = [&config, &join, &root, "-server", "-bootstrap-expect=3"];
        site.agent(n, &flags[..if n <= 3 { 5 } else { 3 }])
            .started()
    });
    agents.iter().for_each(|agent| await_voters(agent, 3));

    let reload = |n: u8, settings: &str| {
        fs::write(file(n), settings).unwrap();
        agents[usize::from(n) - 1].prints(ROOT, "reload", &[])
    };
    // Once all agents gossip this tag of `n`, and the servers' epochs, the leader has seen it too.
    let settle = |n: u8, tag: &str| {
        for agent in &agents {
            agent.until(&format!("n{n} announces {tag}"), || {
                let members = agent.ask(ROOT, "GET /v1/agent/members", "");
                let members: Value = serde_json::from_slice(&members.body).unwrap_or_default();
                let is_it =
                    |it: &Value| it["Name"] == format!("n{n}") && it["Tags"]["acl_mode"] == tag;
                members.as_array().is_some_and(|all| all.iter().any(is_it))
            });
        }
        agents.each_ref().map(is_open)
    };

    let leads = |n: &u8| {
        agents[0]
            .leader()
            .unwrap()
            .starts_with(&format!("{}:", site.address(*n)))
    };
    let follower = (1..=3).find(|n| !leads(n)).unwrap();
    reload(follower, DENY);
    agents[3].until("the leader has decided", || {
        agents[3].has("/v1/agent/members", "ss-:0.0.0")
    });
    let open = agents.each_ref().map(is_open);
    assert_eq!(open, [1, 2, 3, 4].map(|n| n != follower));

    for n in (1..=3).filter(|n| *n != follower) {
        reload(n, DENY);
    }
    assert_eq!(settle(1, "ss-:1.1.0"), [false; 4]);

    for n in 1..=3 {
        assert!(reload(n, "").contains("set acl.enabled = false on every server"));
        assert_eq!(settle(n, "---:1.1.0"), [false; 4]);
    }

    for n in 1..=2 {
        reload(n, ALLOW);
        assert_eq!(settle(n, "sl-:1.1.0"), [false; 4]);
    }
    reload(3, ALLOW);
    assert_eq!(settle(3, "sl-:1.2.0"), [true; 4]);

    for n in 1..=3 {
        reload(n, "acl { enabled = false }");
    }
    agents[3].until("ACLs are off", || {
        status(&agents[3], "GET /v1/acl/tokens") == 401
    });
}

#[test]
fn a_client_agent_forgets_the_mode_of_a_cluster_that_it_leaves() {
    let site = Site::new("acl-mode-moved");
    let _closed = server(&site, &[]);
    let moved = client(&site, 2, &[]);
    assert!(!is_open(&moved));

    let open = site.agent(3, &["-server", "-bootstrap-expect=1"]).started();
    open.until("it takes writes", || open.put("k", ""));
    moved.prints(ROOT, "join", &[&site.address(3)]);
    moved.until("it is open", || is_open(&moved));
}
