//! Default reads and watches through a client agent, which its server confirms instead of sending the rows.

use super::super::mixed::old_binary;
use super::{Agent, CLOSED, LONG, ROOT, Site, client, metric, server, text};
use crate::http::{self, Answer, Request};
use serde_json::{Value, json};
use std::io::Read;
use std::thread;

const PROMETHEUS: &str = r#"-hcl=telemetry { prometheus_retention_time = "1m" }"#;
const WEB: &str = "/v1/health/service/web?passing";
const READS_WEB: &str = r#"node_prefix "" { policy = "read" } service "web" { policy = "read" }"#;
const LISTS: [&str; 8] = [
    WEB,
    "/v1/catalog/service/web?tag=a",
    "/v1/catalog/services?",
    "/v1/catalog/nodes?",
    "/v1/health/state/any?",
    "/v1/health/checks/web?stale",
    "/v1/kv/app/?recurse",
    "/v1/kv/app/?keys&consistent",
];

fn get(agent: &Agent, token: &str, path: &str) -> Answer {
    agent.ask(token, &format!("GET {path}"), "")
}

/// Changes every list of [`LISTS`].
fn add_instance(server: &Agent, number: usize) {
    let instance = json!({
        "Node": format!("x{number}"), "Address": "192.0.2.1",
        "Service": {"Service": "web", "Port": 80, "Tags": ["a", format!("t{number}")]},
        "Check": {"CheckID": "c", "Name": "c", "Status": "passing", "ServiceID": "web"},
    });
    server.must(ROOT, "PUT /v1/catalog/register", &instance);
    server.must(ROOT, &format!("PUT /v1/kv/app/{number}"), &number.into());
}

/// What must not depend on who has answered.
fn content(answer: &Answer) -> (u16, [Option<&str>; 4], String) {
    let headers = [
        "X-Consul-Index",
        "X-Consul-KnownLeader",
        "X-Consul-Results-Filtered-By-ACLs",
        "X-Cache",
    ];
    (
        answer.status,
        headers.map(|name| answer.header(name)),
        text(&answer.body),
    )
}

fn await_view(agent: &Agent, token: &str, path: &str) {
    agent.until("the server confirms the view", || {
        let before = metric(agent, "cache_confirmed");
        get(agent, token, path);
        metric(agent, "cache_confirmed") > before
    });
}

/// Starts a blocking query, makes `change` once that waits on its view, and returns its response.
fn watch(agent: &Agent, token: &str, path: &str, change: impl FnOnce()) -> Answer {
    let current = get(agent, token, path);
    let path = format!(
        "{path}&index={}",
        current.header("X-Consul-Index").expect("an index")
    );
    let before = metric(agent, "cache_confirmed");

    thread::scope(|scope| {
        let watcher = scope.spawn(|| get(agent, token, &path));
        agent.until("the query waits", || {
            metric(agent, "cache_confirmed") > before
        });
        change();
        watcher.join().expect("it is answered")
    })
}

#[test]
fn every_list_is_read_and_watched_from_a_view_with_the_servers_answer() {
    let site = Site::new("confirmed-lists");
    let server = server(&site, &[PROMETHEUS]);
    let agent = client(&site, 2, &[PROMETHEUS]);
    add_instance(&server, 0);

    // The nodes were polled while the agent joined.
    let views_before = metric(&agent, "cache_entries_count");
    for path in LISTS.into_iter().filter(|path| !path.contains("nodes")) {
        assert_eq!(get(&agent, ROOT, path).status, 200, "{path}");
    }
    assert_eq!(
        metric(&agent, "cache_entries_count"),
        views_before,
        "one read starts no subscription"
    );

    for (number, path) in (1..).step_by(2).zip(LISTS) {
        await_view(&agent, ROOT, path);
        add_instance(&server, number);
        assert_eq!(
            content(&get(&agent, ROOT, path)),
            content(&get(&server, ROOT, path)),
            "{path}"
        );

        let woken = watch(&agent, ROOT, path, || add_instance(&server, number + 1));
        assert_eq!(
            text(&woken.body),
            text(&get(&server, ROOT, path).body),
            "{path}"
        );
    }
}

#[test]
fn views_follow_a_restore_and_a_restart_of_their_server() {
    let site = Site::new("confirmed-restore");
    let mut server = server(&site, &[PROMETHEUS]);
    let agent = client(&site, 2, &[PROMETHEUS]);
    let archive = site.folder.join("one.snap").display().to_string();

    add_instance(&server, 0);
    server.prints(ROOT, "snapshot save", &[&archive]);
    add_instance(&server, 1);
    await_view(&agent, ROOT, WEB);

    let woken = watch(&agent, ROOT, WEB, || {
        server.prints(ROOT, "snapshot restore", &[&archive]);
    });
    assert_eq!(text(&woken.body), text(&get(&server, ROOT, WEB).body));
    assert!(!text(&woken.body).contains("x1"));

    server.kill();
    server.start();
    server.until("it leads again", || server.leader().is_some());
    add_instance(&server, 2);

    await_view(&agent, ROOT, WEB);
    assert_eq!(
        content(&get(&agent, ROOT, WEB)),
        content(&get(&server, ROOT, WEB))
    );
}

#[test]
fn a_token_that_shares_a_view_loses_its_rows_with_its_permissions() {
    let site = Site::new("confirmed-tokens");
    let server = server(&site, &[PROMETHEUS]);
    let agent = client(&site, 2, &[PROMETHEUS, CLOSED]);
    add_instance(&server, 0);

    let [kept, narrowed, revoked] = [READS_WEB; 3].map(|rules| server.token(rules));
    let other = server.token(&READS_WEB.replace("web", "db"));
    for token in [&kept, &narrowed, &revoked, &other] {
        await_view(&agent, &token.secret, WEB);
        assert_eq!(
            content(&get(&agent, &token.secret, WEB)),
            content(&get(&server, &token.secret, WEB))
        );
    }

    let without_policies = watch(&agent, &narrowed.secret, WEB, || {
        server.must(
            ROOT,
            &format!("PUT /v1/acl/token/{}", narrowed.accessor),
            &json!({"Policies": []}),
        );
    });
    assert_eq!(text(&without_policies.body).trim(), "[]");

    let deleted = watch(&agent, &revoked.secret, WEB, || {
        server.must(
            ROOT,
            &format!("DELETE /v1/acl/token/{}", revoked.accessor),
            &Value::Null,
        );
    });
    assert_eq!(
        content(&deleted),
        content(&get(&server, &revoked.secret, WEB))
    );
    assert_eq!(deleted.status, 403);

    assert!(text(&get(&agent, &kept.secret, WEB).body).contains("x0"));
}

#[test]
fn dns_for_a_prepared_query_follows_its_definition_and_its_instances() {
    const A: u8 = 1;
    let site = Site::new("confirmed-prepared");
    let server = server(&site, &[PROMETHEUS]);
    let agent = client(&site, 2, &[PROMETHEUS]);
    add_instance(&server, 0);

    let reader = server.token(READS_WEB);
    let tagged = |tag| json!({"Name": "q", "Token": reader.secret, "Service": {"Service": "web", "Tags": [tag]}});
    let created = server.must(ROOT, "POST /v1/query", &tagged("a"));
    let has_answer = || agent.resolves("q.query.consul", A).1;
    agent.until("the server confirms the view", || {
        has_answer() && metric(&agent, "cache_confirmed") > 0
    });

    let update = format!("PUT /v1/query/{}", created["ID"].as_str().expect("an ID"));
    server.must(ROOT, &update, &tagged("t1"));
    assert!(!has_answer());
    add_instance(&server, 1);
    assert!(has_answer());

    server.must(
        ROOT,
        &format!("DELETE /v1/acl/token/{}", reader.accessor),
        &Value::Null,
    );
    assert!(!has_answer());
}

#[test]
fn a_result_is_encoded_once_for_all_readers_until_its_rows_change() {
    let site = Site::new("shared-bodies");
    let server = server(&site, &[PROMETHEUS]);
    (0..3).for_each(|number| add_instance(&server, number));
    server.must(
        ROOT,
        "PUT /v1/kv/large",
        &"0123456789".repeat(12_000).into(),
    );
    for number in 0..8 {
        let service = json!({"Service": format!("other-{number}")});
        server.must(
            ROOT,
            "PUT /v1/catalog/register",
            &json!({"Node": "y", "Address": "192.0.2.2", "Service": service}),
        );
    }

    let unpacked = |path: &str| {
        let headers = [("X-Consul-Token", ROOT), ("Accept-Encoding", "gzip")];
        let headers = headers
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let answer = http::call(
            &server.http,
            &Request {
                headers,
                ..Request::get(path, LONG)
            },
        )
        .expect("an answer");
        if answer.header("Content-Encoding").is_none() {
            return answer.body;
        }

        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(&answer.body[..])
            .read_to_end(&mut plain)
            .expect("gzip");
        plain
    };

    let paths = [
        WEB,
        "/v1/kv/large",
        "/v1/kv/large?raw",
        "/v1/catalog/services",
        "/v1/kv/?recurse",
    ];
    for (port, path) in (1..).zip(paths) {
        let expected = get(&server, ROOT, path).body;
        assert_eq!(unpacked(path), expected, "{path}");
        let before = metric(&server, "work_bytes_encoded");

        let service = json!({"Service": "other-0", "Port": port});
        server.must(
            ROOT,
            "PUT /v1/catalog/register",
            &json!({"Node": "y", "Address": "192.0.2.2", "Service": service}),
        );
        assert_eq!(unpacked(path), expected, "{path}");
        assert_eq!(metric(&server, "work_bytes_encoded"), before, "{path}");
    }

    server.must(ROOT, "PUT /v1/kv/expiring?ttl=1h", &Value::Null);
    let [plain, with_ttl] = ["", "&with-ttl"]
        .map(|more| text(&get(&server, ROOT, &format!("/v1/kv/?recurse{more}")).body));
    assert_ne!(plain, with_ttl, "the same rows have a body for each form");
}

#[test]
#[ignore = "long tier"]
fn watches_work_between_the_releases() {
    let Some(old) = old_binary() else { return };

    for is_server_old in [true, false] {
        let site = Site::new(&format!("confirmed-mixed-{is_server_old}"));
        let join = format!("-retry-join={}", site.address(1));
        let mut agents = [
            site.agent(1, &["-server", "-bootstrap-expect=1"]),
            site.agent(2, &[&join]),
        ];
        agents[usize::from(!is_server_old)].program = old.clone();

        let [server, agent] = agents.map(Agent::started);
        agent.until("it has a leader", || {
            agent.leader().is_some() && server.has("/v1/catalog/nodes", "n2")
        });

        let paths = LISTS.into_iter().chain([
            "/v1/health/service/web?cached",
            "/v1/catalog/services?cached",
        ]);
        add_instance(&server, 0);
        for (number, path) in (1..).zip(paths) {
            let current = get(&agent, ROOT, path);
            let blocking = format!(
                "{path}&index={}",
                current.header("X-Consul-Index").expect("an index")
            );
            add_instance(&server, number);

            let woken = get(&agent, ROOT, &blocking);
            assert_eq!(
                text(&woken.body),
                text(&get(&server, ROOT, path).body),
                "{path}"
            );
        }
    }
}
