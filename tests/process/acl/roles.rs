//! Names that follow a lock, tag checks, edits and preferences, through a client agent with tokens.

use super::{Agent, ROOT, Site, client, secure, server, string, text};
use serde_json::{Value, json};
use std::fs;

const A: u8 = 1;
const SERVFAIL: u8 = 2;

const PRIMARY: &str = "GET /v1/query/primary.db/execute";
const READS_CATALOG: &str =
    r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;

fn template(token: &str) -> Value {
    json!({
        "Name": "primary.", "Template": {"Type": "name_prefix_match"}, "Token": token,
        "Service": {"Service": "${name.suffix}", "Lock": "leader/${name.suffix}"},
    })
}

impl Agent {
    /// Registers `db` with the tag `own`, and a TTL check that grants `replica`.
    fn register_db(&self, token: &str) {
        let lag = json!({"CheckID": "lag", "TTL": "1h", "GrantsTag": "replica"});
        let db = json!({"Name": "db", "Port": 5432, "Tags": ["own"], "Check": lag});
        self.must(token, "PUT /v1/agent/service/register", &db);
    }

    /// Waits until this agent's `db` is passing in the catalog, with these tags.
    fn await_tags(&self, token: &str, tags: &[&str]) {
        self.until(&format!("the tags are {tags:?}"), || {
            let response = self.ask(token, "GET /v1/health/service/db?passing", "");
            let rows: Vec<Value> = serde_json::from_slice(&response.body).unwrap_or_default();
            let is_own = |row: &&Value| row["Node"]["Address"] == self.address;
            rows.iter().find(is_own).map(|row| &row["Service"]["Tags"]) == Some(&json!(tags))
        });
    }

    fn acquire_db(&self, token: &str) {
        let session = self.must(token, "PUT /v1/session/create", &json!({}));
        let line = format!("PUT /v1/kv/leader/db?acquire={}", string(&session["ID"]));
        assert_eq!(self.must(token, &line, &Value::Null), true);
    }

    fn assert_refuses(&self, token: &str, line: &str, body: &Value, status: u16, words: &str) {
        let response = self.ask(token, line, &body.to_string());
        let said = text(&response.body);
        assert!(
            response.status == status && said.contains(words),
            "{line} {body}: {} {said}",
            response.status
        );
    }
}

#[test]
fn a_name_follows_a_lock_for_those_who_may_read_it_and_only_with_a_leader() {
    let site = Site::new("roles-lock");
    let mut server = server(&site, &[]);
    let agent = client(&site, 2, &[super::CLOSED, &root_as("agent")]);
    for agent in [&server, &agent] {
        agent.register_db(ROOT);
        agent.await_tags(ROOT, &["own"]);
    }

    for (lock, failover, rule) in [
        ("leader/", json!({}), "not a prefix"),
        ("leader/db", json!({"NearestN": 1}), "with Failover"),
        ("${name.full}", json!({}), "only a template"),
    ] {
        let service = json!({"Service": "db", "Lock": lock, "Failover": failover});
        let query = json!({"Name": "q", "Service": service});
        agent.assert_refuses(ROOT, "POST /v1/query", &query, 400, rule);
    }

    let id = string(&agent.must(ROOT, "POST /v1/query", &template(""))["ID"]);
    let keyless = server.token(READS_CATALOG).secret;
    let rules = format!(r#"{READS_CATALOG} key "leader/db" {{ policy = "read" }}"#);
    let reader = server.token(&rules).secret;
    agent.assert_refuses(&keyless, PRIMARY, &Value::Null, 403, "key:read");

    let free = agent.must(&reader, PRIMARY, &Value::Null);
    assert_eq!(free["Lock"], json!({"Key": "leader/db", "Node": ""}));
    assert!(free["Nodes"][0].is_null(), "{free}");

    server.acquire_db(ROOT);
    let held = agent.must(&reader, &format!("{PRIMARY}?stale"), &Value::Null);
    assert_eq!(held["Nodes"][0]["Node"]["Node"], "n1");
    assert!(held["Nodes"][1].is_null() && held["DNS"]["TTL"] == "0s");

    // DNS has the anonymous token, until the query brings its own.
    assert!(!agent.resolves("primary.db.query.consul", A).1);
    agent.must(ROOT, &format!("PUT /v1/query/{id}"), &template(&reader));
    assert_eq!(agent.resolves("primary.db.query.consul", A), (0, true));

    server.kill();
    assert_eq!(
        agent.resolves("primary.db.query.consul", A),
        (SERVFAIL, false)
    );
}

#[test]
fn an_agent_without_servers_withdraws_its_own_granted_tag() {
    let site = Site::new("roles-outage");
    let mut server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let agent = client(&site, 2, &["-retry-interval=1s"]);
    let is_replica = || agent.resolves("replica.db.service.consul", A).1;

    agent.register_db("");
    agent.must("", "PUT /v1/agent/check/pass/lag", &Value::Null);
    agent.until("it has the tag", is_replica);

    server.kill();
    agent.must("", "PUT /v1/agent/check/fail/lag", &Value::Null);
    agent.until("it has lost the tag", || !is_replica());
}

fn root_as(token: &str) -> String {
    format!("-hcl=acl {{ tokens {{ {token} = {ROOT:?} }} }}")
}

#[test]
fn edits_survive_a_kill_and_granted_tags_do_not() {
    let site = Site::new("roles-edit");
    let file = site.folder.join("web.hcl");
    fs::write(&file, r#"service { name = "web" }"#).expect("written");

    let config_file = format!("-config-file={}", file.display());
    let mut agent = server(&site, &[&config_file]);
    let owner = agent.token(r#"service "db" { policy = "write" }"#).secret;
    agent.register_db(&owner);
    agent.must(&owner, "PUT /v1/agent/check/pass/lag", &Value::Null);

    std::thread::scope(|scope| {
        for flag in ["-add-tag=new", "-meta=k=v", "-passing-weight=7"] {
            let (agent, owner) = (&agent, &owner);
            scope.spawn(move || agent.prints(owner, "services update", &[flag, "db"]));
        }
    });
    agent.await_tags(ROOT, &["own", "new", "replica"]);

    let (db, web) = ("PATCH /v1/agent/service/db", "PATCH /v1/agent/service/web");
    let reader = agent.token(READS_CATALOG).secret;
    let edit = json!({"AddTags": ["x"]});
    agent.assert_refuses(&reader, db, &edit, 403, "service:write");
    agent.assert_refuses(ROOT, web, &edit, 409, "web.hcl");
    agent.assert_refuses(ROOT, &format!("{db}2"), &edit, 404, "db2");
    agent.assert_refuses(ROOT, db, &json!({"Port": 1}), 400, "Port");

    let outdated = json!({"AddTags": ["x"], "ContentHash": "1"});
    agent.assert_refuses(ROOT, db, &outdated, 409, "ContentHash");

    let of_node = json!({"Name": "c", "TTL": "1h", "GrantsTag": "t"});
    let register = "PUT /v1/agent/check/register";
    agent.assert_refuses(ROOT, register, &of_node, 400, "needs ServiceID");

    agent.kill();
    agent.start();
    agent.until("it has a leader", || agent.leader().is_some());
    agent.await_tags(ROOT, &["own", "new"]);

    let service = agent.must(&owner, "GET /v1/agent/service/db", &Value::Null);
    assert!(service["Meta"]["k"] == "v" && service["Weights"]["Passing"] == 7);
}

#[test]
#[ignore = "long tier"]
fn all_work_in_a_secure_cluster_and_a_lock_needs_its_quorum() {
    let site = Site::new("roles-secure");
    let (mut agents, root) = secure::cluster(&site, "-log-level=info");
    let [first, .., client] = &agents[..] else {
        unreachable!("there are four")
    };

    for agent in [first, client] {
        agent.register_db(&root);
        agent.must(&root, "PUT /v1/agent/check/pass/lag", &Value::Null);
        agent.prints(&root, "services update -add-tag=new db", &[]);
        agent.await_tags(&root, &["own", "new", "replica"]);
    }

    let near = client.must(&root, "GET /v1/health/service/db?prefer=host", &Value::Null);
    assert!(near[0]["Node"]["Node"] == "n4" && near[1].is_null());
    let line = "GET /v1/health/service/db?prefer=rack";
    client.assert_refuses(&root, line, &Value::Null, 400, "Invalid prefer");

    client.must(&root, "POST /v1/query", &template(&root));
    client.acquire_db(&root);
    assert_eq!(client.resolves("primary.db.query.consul", A), (0, true));

    agents[1].kill();
    agents[2].kill();
    for agent in [&agents[0], &agents[3]] {
        agent.until("the lease has run out", || {
            agent.resolves("primary.db.query.consul", A) == (SERVFAIL, false)
        });
    }

    let stale = |line: &str| agents[3].ask(&root, &format!("{line}?stale"), "").status;
    assert_eq!(["GET /v1/kv/leader/db", PRIMARY].map(stale), [200, 500]);
}
