//! The web UI across agents: logins, maintenance, and pages that show all of an object.

use super::acl::{CLOSED, ROOT, client, server};
use super::{Agent, LONG, SOON, Site, eventually, text};
use crate::http::{self, Answer, Request};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A browser behind a load balancer: it has one cookie for all agents.
#[derive(Clone, Default)]
struct Browser {
    cookie: String,
}

impl Browser {
    fn at(agent: &Agent, token: &str) -> Browser {
        let mut browser = Browser::default();
        let answer = browser.post(agent, "@login", &format!("token={token}"));
        assert_eq!(answer.status, 303, "{}", text(&answer.body));
        browser
    }

    fn send(&self, agent: &Agent, path: &str, form: Option<&str>) -> Answer {
        let headers = [("Cookie", &*self.cookie), ("Sec-Fetch-Site", "same-origin")];
        let request = Request {
            method: form.map_or("GET", |_| "POST").to_owned(),
            headers: Vec::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned()))),
            body: form.map(Into::into),
            ..Request::get(&format!("/ui/{path}"), LONG)
        };
        http::call(&agent.http, &request).expect("an answer")
    }

    fn post(&mut self, agent: &Agent, path: &str, form: &str) -> Answer {
        let answer = self.send(agent, path, Some(form));
        if let Some((cookie, _)) = answer
            .header("set-cookie")
            .and_then(|it| it.split_once(';'))
        {
            self.cookie = cookie.to_owned();
        }
        answer
    }

    /// Sends a form that must succeed.
    fn submit(&mut self, agent: &Agent, path: &str, form: &str) {
        let answer = self.post(agent, &format!("dc1/{path}"), form);
        assert_eq!(answer.status, 303, "{}", text(&answer.body));
    }

    fn page(&self, agent: &Agent, path: &str) -> String {
        text(&self.send(agent, &format!("dc1/{path}"), None).body)
    }

    fn is_logged_in(&self, agent: &Agent) -> bool {
        self.page(agent, "events").contains(">Your token</a>")
    }
}

fn ui_client(site: &Site, host: u8) -> Agent {
    let token = format!("-hcl=acl {{ tokens {{ agent = {ROOT:?} }} }}");
    client(site, host, &["-ui", CLOSED, &token])
}

fn read(agent: &Agent, path: &str) -> Value {
    agent.must(ROOT, &format!("GET /v1/{path}"), &Value::Null)
}

fn write(agent: &Agent, path: &str, body: Value) -> Value {
    agent.must(ROOT, &format!("PUT /v1/{path}"), &body)
}

/// Waits for less than the interval of a full sync.
fn await_maintenance(server: &Agent, node: &str, expected: &[&str]) {
    let checks = || {
        let all = read(server, &format!("health/node/{node}"));
        let ids = all.as_array().expect("a list").iter();
        let ids = ids.filter_map(|check| check["CheckID"].as_str());
        Vec::from_iter(
            ids.filter(|id| id.contains("maintenance"))
                .map(str::to_owned),
        )
    };
    let report = || format!("{:?}", checks());
    eventually(
        "the checks match",
        LONG / 2,
        || checks() == expected,
        report,
    );
}

#[test]
fn clusters_at_two_ports_of_one_host_have_cookies_of_their_own() {
    let site = Site::new("ui-cookies");
    let usual = server(&site, &["-ui"]);
    let other_site = Site::new("ui-cookies-other");
    let root = format!("-hcl=acl {{ tokens {{ initial_management = {ROOT:?} }} }}");
    let mut other = other_site.agent(
        1,
        &[
            "-server",
            "-bootstrap-expect=1",
            "-ui",
            "-http-port=8510",
            CLOSED,
            &root,
        ],
    );
    other.http = format!("{}:8510", other.address);
    other.start();
    other.until("it has its token", || {
        let read = other.get(&format!("/v1/acl/token/self?token={ROOT}"));
        read.is_some_and(|answer| answer.status == 200)
    });

    let cookies = [&usual, &other].map(|agent| Browser::at(agent, ROOT).cookie);
    assert!(cookies[0].starts_with("muster-dc1=") && cookies[1].starts_with("muster-dc1.8510="));

    let browser = Browser {
        cookie: cookies.join("; "),
    };
    assert!(browser.is_logged_in(&usual) && browser.is_logged_in(&other));
}

#[test]
fn a_login_works_at_every_agent_until_it_is_ended_at_any() {
    let site = Site::new("ui-logins");
    let mut server = server(&site, &["-ui"]);
    let other = ui_client(&site, 2);

    let mut browser = Browser::at(&server, ROOT);
    assert!(browser.is_logged_in(&other));
    assert!(!browser.cookie.contains(ROOT));

    server.kill();
    server.start();
    server.until("it leads", || server.leader().is_some());
    server.until("the login survives", || browser.is_logged_in(&server));

    let archive = site.folder.join("backup.snap").display().to_string();
    server.prints(ROOT, "snapshot save", &[&archive]);
    let copy = browser.clone();
    browser.post(&server, "@login?do=logout", "");
    assert_eq!(browser.cookie, "muster-dc1=");
    assert!(!copy.is_logged_in(&server));
    other.until("it is revoked", || !copy.is_logged_in(&other));

    let answer = copy.send(
        &server,
        "dc1/kv/create",
        Some("name=k&format=Text&value=typed"),
    );
    let page = text(&answer.body);
    assert!(
        page.contains("Your login has ended.") && page.contains("typed"),
        "{page}"
    );

    let operator = Browser::at(&server, ROOT);
    server.prints(ROOT, "snapshot restore", &[&archive]);
    assert!(operator.is_logged_in(&other) && !copy.is_logged_in(&server));
}

#[test]
#[ignore = "long tier"]
fn logins_and_logouts_without_a_leader_reach_the_others_later() {
    let site = Site::new("ui-outage");
    let mut server = server(&site, &["-ui"]);
    let agent = ui_client(&site, 2);
    let mut leaving = Browser::at(&agent, ROOT);
    let copy = leaving.clone();
    assert!(copy.is_logged_in(&server));

    server.kill();
    assert!(copy.is_logged_in(&agent));
    let arriving = Browser::at(&agent, ROOT);
    leaving.post(&agent, "@login?do=logout", "");
    assert!(arriving.is_logged_in(&agent) && !copy.is_logged_in(&agent));

    server.start();
    server.until("it leads", || server.leader().is_some());
    server.until("both have arrived", || {
        arriving.is_logged_in(&server) && !copy.is_logged_in(&server)
    });
}

#[test]
#[ignore = "long tier"]
fn maintenance_from_another_agents_ui_is_the_nodes_own() {
    let site = Site::new("ui-maintenance");
    let server = server(&site, &["-ui"]);
    let mut node = ui_client(&site, 2);
    write(&node, "agent/service/register", json!({"Name": "web"}));
    let mut browser = Browser::at(&server, ROOT);
    let local_health = |node: &Agent| {
        node.ask(ROOT, "GET /v1/agent/health/service/name/web", "")
            .status
    };

    browser.submit(&server, "nodes/n2?do=maintain", "reason=kernel");
    await_maintenance(&server, "n2", &["_node_maintenance"]);
    assert_eq!(local_health(&node), 503);

    node.signal(Signal::TERM);
    node.ended(LONG);
    node.start();
    node.until("it is back", || node.leader().is_some());
    await_maintenance(&server, "n2", &["_node_maintenance"]);
    assert!(node.prints(ROOT, "maint", &[]).contains("kernel"));

    browser.submit(&server, "nodes/n2?do=resume", "");
    await_maintenance(&server, "n2", &[]);
    assert_eq!(local_health(&node), 200);

    // A request waits for an agent that is down.
    node.kill();
    let instance = "services/web/instances/n2/web";
    browser.submit(&server, &format!("{instance}?do=maintain"), "");
    assert!(
        browser
            .page(&server, instance)
            .contains("has not taken over")
    );
    node.start();
    await_maintenance(&server, "n2", &["_service_maintenance:web"]);
    node.prints(ROOT, "maint -disable -service=web", &[]);
    await_maintenance(&server, "n2", &[]);

    write(
        &server,
        "catalog/register",
        json!({"Node": "db", "Address": "192.0.2.1"}),
    );
    browser.submit(&server, "nodes/db?do=maintain", "");
    assert!(
        browser
            .page(&server, "nodes/db")
            .contains("No agent manages it")
    );
    browser.submit(&server, "nodes/db?do=resume", "");
    await_maintenance(&server, "db", &[]);
}

#[test]
#[ignore = "long tier"]
fn a_token_for_one_service_cannot_request_maintenance_of_its_node() {
    let site = Site::new("ui-maintenance-acl");
    let server = server(&site, &["-ui"]);
    write(
        &server,
        "agent/service/register",
        json!({"Name": "web", "Token": ROOT}),
    );
    let rules = r#"service "web" { policy = "write" } node_prefix "" { policy = "read" }"#;
    let token = server.token(rules).secret;

    let denied = Browser::at(&server, &token).post(&server, "dc1/nodes/n1?do=maintain", "");
    assert!(text(&denied.body).contains("Permission denied"));

    let forged = json!({"Node": "n1", "CheckID": "_catalog_maintenance:", "ServiceID": "web", "Name": "m", "Status": "critical"});
    server.must(
        &token,
        "PUT /v1/txn",
        &json!([{"Check": {"Verb": "set", "Check": forged}}]),
    );
    std::thread::sleep(SOON / 5);
    await_maintenance(&server, "n1", &["_catalog_maintenance:"]);
}

#[test]
#[ignore = "long tier"]
fn a_deleted_folder_comes_back_without_overwriting_a_key() {
    let site = Site::new("ui-folder");
    let server = server(&site, &["-ui"]);
    let mut browser = Browser::at(&server, ROOT);
    for number in 0..70 {
        write(&server, &format!("kv/app/{number}?flags=7"), json!(number));
    }
    for deletion in ["app/0", "app/?recurse"] {
        server.must(ROOT, &format!("DELETE /v1/kv/{deletion}"), &Value::Null);
    }

    let page = browser.page(&server, "kv/app/");
    assert!(page.contains("69 keys"), "{page}");
    let (_, rest) = page.split_once("?do=restore&amp;at=").expect("a link");
    let index = rest.split('"').next().expect("an index");
    write(&server, "kv/app/1", json!("newer"));
    browser.submit(&server, &format!("kv/app/?do=restore&at={index}"), "");

    assert_eq!(
        read(&server, "kv/app/?keys").as_array().map(Vec::len),
        Some(69)
    );
    assert_eq!(read(&server, "kv/app/1?raw"), "newer");
    assert_eq!(read(&server, "kv/app/69?raw"), 69);
    assert_eq!(read(&server, "kv/app/69")[0]["Flags"], 7);
}

#[test]
fn pages_show_all_of_an_object_and_who_uses_it() {
    let site = Site::new("ui-objects");
    let server = server(
        &site,
        &["-ui", "-hcl=acl { enable_key_list_policy = true }"],
    );
    let mut browser = Browser::at(&server, ROOT);
    let has = |page: String, parts: &[&str]| {
        assert!(
            parts.iter().all(|part| page.contains(part)),
            "{parts:?} in {page}"
        );
    };

    let long = "x".repeat(300) + "END";
    let tags = Vec::from_iter(
        (0..40)
            .map(|number| format!("tag{number}"))
            .chain([long.clone()]),
    );
    let wan = json!({"wan": {"Address": "198.51.100.7", "Port": 443}});
    let web = json!({"Name": "web", "ID": "blue-7", "Address": "192.0.2.9", "Tags": tags, "TaggedAddresses": wan});
    write(&server, "agent/service/register", web);
    let instance = browser.page(&server, "services/web/instances/n1/blue-7");
    has(instance, &["tag39", &long, "wan=198.51.100.7:443"]);
    for search in ["filter=blue-7", "filter=192.0.2.9", "status=empty"] {
        has(
            browser.page(&server, &format!("services?{search}")),
            &["services/web"],
        );
    }
    assert!(
        !browser
            .page(&server, "services?filter=blue-8")
            .contains("services/web")
    );
    has(server.prints(ROOT, "top", &[]), &["1 of 1 passing"]);

    write(
        &server,
        "agent/service/register",
        json!({"Name": "..", "ID": "a\"b"}),
    );
    let odd = browser.page(&server, "services/!../instances/n1/a%22b");
    has(
        odd,
        &[
            "--path-as-is",
            "/v1/health/service/%2E%2E?",
            "%22a%5Cx22b%22",
        ],
    );

    let [one, two] = ["one", "two"].map(|name| write(&server, "acl/policy", json!({"Name": name})));
    let identity = json!([{"ServiceName": "wbe", "Datacenters": ["staging"]}]);
    let token = write(
        &server,
        "acl/token",
        json!({"Description": "deploy", "ServiceIdentities": identity}),
    );
    let path = format!(
        "acls/tokens/{}?do=edit",
        token["AccessorID"].as_str().expect("an ID")
    );
    has(
        browser.page(&server, &path),
        &[
            "wbe:staging",
            r#"type="checkbox" name="Policies" value="two""#,
        ],
    );
    let form = "Description=deploy&Policies=one&Policies=two&ServiceIdentities=web:staging";
    browser.submit(
        &server,
        &path,
        &format!("cas={}&{form}", token["ModifyIndex"]),
    );
    for policy in [one, two] {
        let path = format!("acls/policies/{}", policy["ID"].as_str().expect("an ID"));
        has(browser.page(&server, &path), &["Used by", "deploy"]);
        has(
            browser.page(&server, &format!("{path}?do=delete")),
            &["deploy"],
        );
    }
    let own = read(&server, "acl/token/self")["AccessorID"].take();
    let path = format!("acls/tokens/{}", own.as_str().expect("an ID"));
    has(
        browser.page(&server, &format!("{path}?do=delete")),
        &["the token that you are using"],
    );
    assert!(!browser.page(&server, &path).contains(ROOT));

    let session = write(&server, "session/create", json!({}))["ID"].take();
    for key in ["team/a/lock", "other/lock"] {
        write(
            &server,
            &format!("kv/{key}?acquire={}", session.as_str().expect("an ID")),
            json!(1),
        );
    }
    let rules =
        r#"key_prefix "team/a/" { policy = "list" } key_prefix "other/" { policy = "read" }"#;
    let limited = Browser::at(&server, &server.token(rules).secret);
    for path in ["kv/", "locks"] {
        let page = limited.page(&server, path);
        assert!(
            page.contains("kv/team/a/") && !page.contains("kv/other"),
            "{page}"
        );
    }
}

#[test]
fn a_services_page_shows_its_lock_holder_granted_tags_and_zones() {
    let site = Site::new("web-roles");
    let server = server(&site, &["-ui", "-hcl=locality { zone = \"west-1\" }"]);

    let lag = json!({"CheckID": "lag", "TTL": "1h", "GrantsTag": "replica"});
    write(
        &server,
        "agent/service/register",
        json!({"Name": "db", "Check": lag}),
    );
    write(&server, "agent/check/pass/lag", Value::Null);

    let query = json!({"Name": "primary", "Service": {"Service": "db", "Lock": "leader"}});
    server.must(ROOT, "POST /v1/query", &query);
    let session = write(&server, "session/create", json!({}));
    let id = session["ID"].as_str().expect("an ID");
    write(&server, &format!("kv/leader?acquire={id}"), Value::Null);

    let browser = Browser::at(&server, ROOT);
    let page = || browser.page(&server, "services/db");
    let shows_all = || {
        [">lock holder<", "(granted)", "west-1"]
            .iter()
            .all(|it| page().contains(it))
    };
    eventually("the page shows them", LONG, shows_all, page);
}
