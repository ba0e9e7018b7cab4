//! The requests for each HTTP route. Most follow from its method and path, so a new route gets some by itself.

use super::states::ID;
use super::{AgentUnderTest, PeakMeter, ROOT, ask};
use muster_agent::http::route_permissions;
use serde_json::{Value, json};

/// Each set of parameters chooses another way to produce a list.
const READ_PARAMETERS: [&str; 4] = [
    "",
    "?recurse&expanded=true&near=x&pretty",
    "?keys&cached",
    "?history&stale",
];
/// Just within the limits of small bodies and of large ones.
const BODY_BYTES: [usize; 2] = [63 << 10, 511 << 10];
/// Just within the limit on the values of a body.
const MAX_VALUES: usize = 65_500;

const SCRUBBING_ROUTE: &str = "/v1/operator/raft/verify";
/// With a token, these would end the agent, or never end themselves.
const WITHOUT_TOKEN_ONLY: [&str; 3] = ["/v1/agent/leave", "/v1/agent/monitor", "/v1/agent/token/"];

pub(super) async fn try_all(meter: &mut PeakMeter) {
    // A registration keeps its token with each check.
    let long_token = "t".repeat(60 << 10);

    // Reads come first, because a write may remove what they need.
    let mut routes = Vec::from_iter(route_permissions());
    routes.sort_by_key(|(method, ..)| *method != "GET");

    for (method, path, _) in routes {
        let tokens = [None, Some(ROOT)].into_iter();
        let tokens = tokens.chain((method != "GET").then_some(Some(long_token.as_str())));
        let tokens = tokens.filter(|token| token.is_none() || !WITHOUT_TOKEN_ONLY.contains(&path));

        for (target, body) in requests(method, path) {
            let line = format!("{method} {target}");
            for (token, at) in tokens
                .clone()
                .flat_map(|token| AgentUnderTest::BOTH.map(|at| (token, at)))
            {
                let what = format!("{line} {body:.40} (token: {:.8})", token.unwrap_or("none"));
                let request = async {
                    let (status, text) = ask(at, token, &line, body.as_bytes()).await;
                    format!("{status} {:.60}", text.escape_debug().to_string())
                };
                if path == SCRUBBING_ROUTE {
                    meter.measure_with_scrubs(at, &what, request).await;
                } else {
                    meter.measure(at, &what, request).await;
                }
            }
        }
    }
}

/// What follows the path of a route in a request.
pub(super) fn name_below(method: &str, path: &str) -> &'static str {
    match path {
        _ if !path.ends_with('/') || path == "/" => "",
        // No name here may be resolved or dialled.
        "/v1/agent/join/" => "127.0.0.1:1",
        _ if method != "GET" => "absent",
        "/v1/acl/token/" => ID,
        "/v1/explain/dns/" => "x.service.consul",
        "/v1/health/state/" => "any",
        "/v1/query/" => "x/execute",
        _ => "x",
    }
}

/// The targets and bodies for a route.
fn requests(method: &str, path: &str) -> Vec<(String, String)> {
    let target = format!("{path}{}", name_below(method, path));

    if method == "GET" {
        let with = |parameters| (format!("{target}{parameters}"), String::new());
        return READ_PARAMETERS.map(with).into();
    }
    let bodies = own_bodies(path).into_iter().map(|body| body.to_string());
    let bodies = bodies.chain(BODY_BYTES.into_iter().flat_map(dense_bodies));
    Vec::from_iter(bodies.map(|body| (target.clone(), body)))
}

/// JSON with as many values as fit into `bytes`: flat lists that are still parsed whole, and a nested one.
fn dense_bodies(bytes: usize) -> [String; 3] {
    let list_of = |item: &str, max_items: usize| {
        let items = max_items.min(bytes / (item.len() + 1) - 20);
        format!("[{}]", vec![item; items].join(","))
    };

    let flat = list_of("{}", MAX_VALUES);
    let checks = format!(r#"{{"Name":"absent","Checks":{flat}}}"#);
    let nested = list_of(r#"[[[[{"":{"":0}}]]]]"#, usize::MAX);
    [checks, flat, nested]
}

/// Valid requests whose work or response is much larger than they are.
fn own_bodies(path: &str) -> Vec<Value> {
    let kv = |verb| json!({"KV": {"Verb": verb, "Key": "x"}});
    let write = json!({"KV": {"Verb": "set", "Key": "written"}});
    let node = json!({"Node": {"Verb": "get", "Node": {"Node": "x"}}});
    let service = json!({"Service": {"Verb": "get", "Node": "x", "Service": {"ID": "x"}}});

    match path {
        "/v1/txn" => Vec::from_iter(
            [kv("get"), kv("get-tree"), node, service]
                .into_iter()
                .flat_map(|read| {
                    let with_write = [vec![write.clone()], vec![read.clone(); 127]].concat();
                    [json!(vec![read; 128]), json!(with_write)]
                }),
        ),
        "/v1/catalog/register" => {
            let check = |number| json!({"CheckID": format!("c{number}"), "ServiceID": "y"});
            let service = json!({"Service": "y", "Tags": ["t".repeat(200 << 10)]});
            let checks = Vec::from_iter((0..2_000).map(check));
            vec![
                json!({"Node": "y", "Address": "127.0.0.10", "Service": service, "Checks": checks}),
            ]
        }
        "/v1/agent/service/register" => {
            let checks = vec![json!({"TTL": "1h"}); 2_000];
            let large = "t".repeat(200 << 10);
            vec![
                json!({"Name": "y", "Checks": vec![json!({"TTL": "1h"}); 30_000]}),
                json!({"Name": "y", "Tags": [large], "Checks": checks}),
                json!({"Name": "y", "ID": large, "Checks": checks}),
                json!({"Name": large, "ID": "y", "Checks": checks}),
            ]
        }
        "/v1/internal/acl/authorize" => vec![json!(vec![
            json!({"Resource": "acl", "Access": "read"});
            1_000
        ])],
        _ => Vec::new(),
    }
}
