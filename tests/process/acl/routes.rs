//! Every route and every kind of DNS query is denied without its permission, and allowed with it.

use super::{Agent, CLOSED, ROOT, Site, client, server, string, text};
use crate::http::Answer;
use muster_acl::{Access, Permission, Resource};
use muster_agent::http::route_permissions;
use serde_json::{Value, json};

/// The routes that need no permission begin with one of these.
const OPEN: &str = "status/ catalog/datacenters coordinate/datacenters agent/version acl/bootstrap acl/log acl/replication \
    internal/acl/authorize agent/connect/ connect/ca/roots connect/intentions discovery-chain/ config/ explain/leader \
    explain/timeline";
/// Routes that an agent serves locally, or only with its own ACLs enabled.
const OF_THE_AGENT: &str = "agent/ acl/ event/ explain/ config connect/ operator/keyring";
const UNUSED_ID: &str = "11111111-2222-3333-4444-555555555555";

fn is_among(path: &str, beginnings: &str) -> bool {
    beginnings
        .split(' ')
        .any(|beginning| path.starts_with(&format!("/v1/{beginning}")))
}

fn rule(resource: Resource, word: &str) -> String {
    let name = resource.as_str();
    if resource.has_names() {
        format!("{name}_prefix \"\" {{ policy = {word:?} }}\n")
    } else {
        format!("{name} = {word:?}\n")
    }
}

/// Rules that grant `needed` and little else, and rules that grant nearly everything else.
fn with_and_without(needed: Permission) -> [String; 2] {
    let with = rule(needed.resource, needed.access.as_str())
        + &rule(Resource::Node, "read")
        + &rule(Resource::Service, "read");
    let others = Resource::ALL.iter().filter(|(other, _)| {
        ![needed.resource, Resource::Acl, Resource::Intention].contains(other)
    });
    let less = rule(
        needed.resource,
        if needed.access == Access::Write {
            "read"
        } else {
            "deny"
        },
    );
    [
        with,
        others
            .map(|(other, _)| rule(*other, "write"))
            .chain([less])
            .collect(),
    ]
}

/// Creates a row for the route to read or change. Returns the rest of its path, and its body.
fn prepare(agent: &Agent, method: &str, path: &str) -> (String, Value) {
    let (service, query) = (
        json!({"Name": "x", "Check": {"CheckID": "x", "TTL": "1h"}}),
        json!({"Name": "x", "Service": {"Service": "x"}}),
    );
    let made = |line, body: &Value| string(&agent.must(ROOT, line, body)["ID"]);
    let at = |rest: &str| {
        (
            if path.ends_with('/') {
                rest.to_owned()
            } else {
                String::new()
            },
            json!({}),
        )
    };
    let with = |body| (at("x").0, body);
    let route = path.trim_start_matches("/v1/");
    if route.starts_with("agent/") {
        agent.must(ROOT, "PUT /v1/agent/service/register", &service);
    }
    match route {
        "agent/service/register" => with(service),
        "agent/service/" => with(json!({"AddTags": ["a"]})),
        "agent/check/register" => with(json!({"Name": "y", "TTL": "1h", "ServiceID": "x"})),
        "agent/check/update/" => with(json!({"Status": "passing"})),
        "agent/maintenance" | "agent/service/maintenance/" => {
            (at("x").0 + "?enable=false", Value::Null)
        }
        "agent/monitor" => ("?loglevel=none-such".to_owned(), Value::Null),
        "agent/join/" => at(&agent.address),
        "catalog/register" | "catalog/deregister" => {
            with(json!({"Node": "y", "Address": "127.0.0.9"}))
        }
        "coordinate/update" => with(coordinate()),
        "explain/dns/" => at("x.service.consul"),
        "health/state/" => at("any"),
        "lock/verify" => (format!("?token={UNUSED_ID}.1.1.YQ"), Value::Null),
        "operator/migration/" => at("abort"),
        "operator/raft/peer" => (format!("?id={UNUSED_ID}"), Value::Null),
        "txn" => with(json!([{"KV": {"Verb": "set", "Key": "x"}}])),
        "acl/why" => (
            format!("?permission=key:read&accessor={}", agent.token("").accessor),
            Value::Null,
        ),
        "acl/binding-rule" | "acl/binding-rule/" => (at(UNUSED_ID).0, json!({"BindType": "role"})),
        "query" => with(query),
        "query/" => (
            made(
                "POST /v1/query",
                &json!({"Name": method, "Service": {"Service": "x"}}),
            ),
            query,
        ),
        _ if route.starts_with("acl/") => at(UNUSED_ID),
        _ if route.starts_with("session/") => {
            let session = made(
                "PUT /v1/session/create",
                &json!({"Node": "x", "NodeChecks": ["own"]}),
            );
            at(if route == "session/node/" {
                "x"
            } else {
                &session
            })
        }
        _ => at("x"),
    }
}

fn coordinate() -> Value {
    json!({"Node": "x", "Coord": {"Vec": vec![0; 8], "Error": 1, "Adjustment": 0, "Height": 0.001}})
}

fn fill(agent: &Agent) {
    let checks = json!([{"Name": "own", "Status": "passing"}, {"Name": "c", "ServiceID": "x", "Status": "passing"}]);
    agent.must(
        ROOT,
        "PUT /v1/catalog/register",
        &json!({"Node": "x", "Address": "127.0.0.8", "Service": {"Service": "x"}, "Checks": checks}),
    );
    agent.must(
        ROOT,
        "POST /v1/query",
        &json!({"Name": "q", "Service": {"Service": "x"}}),
    );
}

fn is_withheld(answer: &Answer, needed: Permission) -> bool {
    let is_refused = [403, 409].contains(&answer.status)
        && text(&answer.body).contains(&format!("lacks permission '{needed}'"));
    is_refused || answer.header("X-Consul-Results-Filtered-By-ACLs") == Some("true")
}

fn try_routes(server: &Agent, agent: &Agent, is_tried: impl Fn(&str, &str) -> bool) {
    fill(agent);
    agent.must(
        ROOT,
        "PUT /v1/agent/check/register",
        &json!({"Name": "of-node", "TTL": "1h"}),
    );
    agent.must(ROOT, "PUT /v1/event/fire/x", &Value::Null);
    agent.must(ROOT, "PUT /v1/coordinate/update", &coordinate());
    agent.until("event and coordinate are there", || {
        agent.has("/v1/coordinate/nodes", "x") && agent.has("/v1/event/list", "x")
    });
    let mut routes: Vec<_> = route_permissions()
        .filter(|(method, path, _)| is_tried(method, path))
        .collect();
    routes.sort_by_key(|(_, path, _)| *path == "/v1/agent/leave");
    let mut wrong = Vec::new();
    for (method, path, needed) in routes {
        let Some(needed) = needed else {
            assert!(
                path == "/" || is_among(path, OPEN),
                "{method} {path} needs no permission"
            );
            continue;
        };
        let (rest, body) = prepare(agent, method, path);
        let [with, without] = with_and_without(needed).map(|rules| server.token(&rules).secret);
        let ask = |token: &str| {
            agent.ask(
                token,
                &format!("{method} {path}{rest}"),
                &if method == "GET" {
                    String::new()
                } else {
                    body.to_string()
                },
            )
        };
        let (unknown, refused, allowed) = (ask("unknown"), ask(&without), ask(&with));
        let is_allowed =
            !is_withheld(&allowed, needed) && !text(&allowed.body).contains("Permission denied");
        if unknown.status != 403 || !is_withheld(&refused, needed) || !is_allowed {
            wrong.push(format!(
                "{method} {path}: {:?}",
                [unknown, refused, allowed].map(|answer| (answer.status, text(&answer.body)))
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "long tier"]
fn every_route_of_a_server_needs_its_permission() {
    let site = Site::new("acl-routes");
    let server = server(&site, &[]);
    try_routes(&server, &server, |_, _| true);
}

#[test]
#[ignore = "long tier"]
fn every_route_of_a_client_agent_needs_its_permission() {
    let site = Site::new("acl-client-routes");
    let server = server(&site, &[]);
    try_routes(&server, &client(&site, 2, &[CLOSED]), |_, _| true);
}

#[test]
#[ignore = "long tier"]
fn servers_authorize_the_calls_of_an_agent_that_checks_nothing() {
    let site = Site::new("acl-calls");
    let (server, careless) = (server(&site, &[]), client(&site, 2, &[]));
    try_routes(&server, &careless, |method, path| {
        path.starts_with("/v1/")
            && !is_among(path, OF_THE_AGENT)
            && (method, path) != ("PUT", "/v1/snapshot")
    });
    let archive = site.folder.join("archive").display().to_string();
    careless.prints(ROOT, "snapshot save", &[&archive]);
    assert!(
        careless
            .run("", "snapshot restore", &[&archive])
            .1
            .contains("lacks permission 'acl:write'")
    );
    assert!(careless.has("/v1/health/service/x?cached", "x"));
    assert_eq!(
        text(&careless.ask("", "GET /v1/health/service/x?cached", "").body),
        "[]"
    );
}

#[test]
fn every_kind_of_dns_query_needs_its_permissions() {
    const SERVFAIL: u8 = 2;
    let site = Site::new("acl-dns");
    let agents = [server(&site, &[]), client(&site, 2, &[CLOSED])];
    fill(&agents[0]);
    let (node, service) = (
        rule(Resource::Node, "read"),
        rule(Resource::Service, "read"),
    );
    let (a, ns, ptr, srv) = (1, 2, 12, 33);
    let queries = [
        ("x.node.consul", a, vec![&node]),
        ("8.0.0.127.in-addr.arpa", ptr, vec![&node]),
        ("_services._dns-sd._udp.consul", ptr, vec![&service]),
        ("x.service.consul", a, vec![&node, &service]),
        ("_x._tcp.service.consul", srv, vec![&node, &service]),
        ("q.query.consul", a, vec![&node, &service]),
        ("consul", ns, vec![&node, &service]),
    ];
    for agent in &agents {
        for rules in [
            format!("{node}{service}"),
            node.clone(),
            service.clone(),
            String::new(),
        ] {
            agent.must(
                ROOT,
                "PUT /v1/agent/token/dns",
                &json!({"Token": agent.token(&rules).secret}),
            );
            for (name, kind, needs) in &queries {
                assert_eq!(
                    agent.resolves(name, *kind).1,
                    needs.iter().all(|rule| rules.contains(*rule)),
                    "{name} with {rules}"
                );
            }
        }
        agent.must(
            ROOT,
            "PUT /v1/agent/token/dns",
            &json!({"Token": "unknown"}),
        );
        assert_eq!(agent.resolves("x.service.consul", a), (SERVFAIL, false));
    }
}
