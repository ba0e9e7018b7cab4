//! Collects all that a reader can get from an agent.

use crate::http::Answer;
use crate::process::{Agent, LONG, text};
use flate2::read::GzDecoder;
use muster_agent::http::route_permissions;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::net::UdpSocket;
use std::path::Path;

/// How a reader gets something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    Api,
    Metrics,
    Ui,
    Dns,
    Log,
    Audit,
    Bundle,
}

impl Channel {
    pub(super) const ALL: [Channel; 7] = [
        Channel::Api,
        Channel::Metrics,
        Channel::Ui,
        Channel::Dns,
        Channel::Log,
        Channel::Audit,
        Channel::Bundle,
    ];
}

/// One response or file.
pub(super) struct Seen {
    pub(super) channel: Channel,
    pub(super) source: String,
    pub(super) bytes: Vec<u8>,
}

impl Seen {
    fn response(channel: Channel, agent: &Agent, line: &str, answer: &Answer) -> Seen {
        let head = format!("{:?}\n", answer.headers);
        Seen {
            channel,
            source: format!("{line} at {}", agent.http),
            bytes: [head.as_bytes(), &answer.body].concat(),
        }
    }
}

/// What follows a route that ends in a slash. A service, a node, a key, a query and an auth method are all `web`.
fn names(route: &str) -> &'static [&'static str] {
    match route {
        "/debug/pprof/" => &["", "cmdline", "heap", "goroutine"],
        "/v1/acl/auth-method/" => &["web", "cluster"],
        "/v1/acl/token/" => &["self"],
        "/v1/explain/dns/" => &["web.service.consul", "web.query.consul"],
        "/v1/health/state/" => &["any", "warning", "critical"],
        "/v1/kv/" => &[
            "web",
            "private/key",
            "?recurse",
            "?keys",
            "private/key?history",
        ],
        "/v1/query/" => &["web/execute", "web/explain"],
        "/v1/agent/service/" | "/v1/health/service/" => &["web", "requested", "boxed"],
        _ if route.ends_with("/node/") => &["web", "n2"],
        _ if route.ends_with('/') => &["web"],
        _ => &[""],
    }
}

/// The responses of every route. A list is also read from the agent's cache, and as a blocking query.
pub(super) fn api(agent: &Agent, token: &str) -> Vec<Seen> {
    let mut seen = Vec::new();
    let mut ask = |line: &str, body: &str| {
        let channel = match line.contains("/metrics") {
            true => Channel::Metrics,
            false => Channel::Api,
        };
        seen.push(Seen::response(
            channel,
            agent,
            line,
            &agent.ask(token, line, body),
        ));
    };

    // The bundle has the stream of the log.
    for (method, route, _) in route_permissions().filter(|it| it.1 != "/v1/agent/monitor") {
        if method != "GET" {
            ask(&format!("{method} {route}"), "{}");
            continue;
        }
        for name in names(route) {
            ask(&format!("GET {route}{name}"), "");
            if ["/v1/health/", "/v1/catalog/", "/v1/query/"]
                .iter()
                .any(|it| route.starts_with(it))
            {
                for mode in ["cached", "stale", "index=1&wait=1ms"] {
                    ask(&format!("GET {route}{name}?{mode}"), "");
                }
            }
        }
    }

    ask("GET /v1/agent/metrics?format=prometheus", "");
    let get = |id| json!({"Check": {"Verb": "get", "Check": {"Node": "web", "CheckID": id}}});
    let reads = json!([get("of-node"), get("of-service"), {"KV": {"Verb": "get-tree", "Key": ""}}]);
    ask("PUT /v1/txn", &reads.to_string());
    seen
}

/// The pages of the web UI that links lead to. Of those with a query it takes one for each path.
pub(super) fn ui(agent: &Agent, token: &str) -> Vec<Seen> {
    let mut queue = vec!["/ui/dc1/overview".to_owned()];
    let mut known = BTreeSet::new();
    let mut seen = Vec::new();

    while let Some(path) = queue.pop() {
        let line = format!("GET {path}");
        let answer = agent.ask(token, &line, "");
        for rest in text(&answer.body).split("../dc1/").skip(1) {
            let link = rest.split(['"', '#', ' ']).next().unwrap_or_default();
            let page = link.split_inclusive('?').next().unwrap_or_default();
            if known.insert(page.to_owned()) {
                queue.push(format!("/ui/dc1/{}", link.replace("&amp;", "&")));
            }
        }
        seen.push(Seen::response(Channel::Ui, agent, &line, &answer));
    }

    assert!(known.contains("nodes/web"), "the links lead to {known:?}");
    seen
}

pub(super) fn dns(agent: &Agent) -> Vec<Seen> {
    const TXT: u8 = 16;
    const SRV: u8 = 33;
    const ANY: u8 = 255;

    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.set_read_timeout(Some(LONG)).expect("set");
    let resolve = |name: &str, kind: u8| {
        let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.').chain(["consul", ""]) {
            query.push(u8::try_from(label.len()).expect("a short label"));
            query.extend(label.bytes());
        }
        query.extend([0, kind, 0, 1]);
        socket
            .send_to(&query, (agent.address.as_str(), 8600))
            .expect("sent");

        let mut bytes = vec![0; 4096];
        let length = socket.recv(&mut bytes).expect("an answer");
        bytes.truncate(length);
        Seen {
            channel: Channel::Dns,
            source: format!("{name} of type {kind} at {}", agent.address),
            bytes,
        }
    };

    let names = [
        "web.service",
        "boxed.service",
        "requested.service",
        "web.query",
        "web.node",
        "n2.node",
    ];
    let answers = names.map(|name| [TXT, SRV, ANY].map(|kind| resolve(name, kind)));
    answers.into_iter().flatten().collect()
}

pub(super) fn log(agent: &Agent) -> Seen {
    Seen {
        channel: Channel::Log,
        source: agent.log.display().to_string(),
        bytes: agent.said().into(),
    }
}

/// Runs `muster debug`, which takes 10 s. It leaves out the profiles, which are slow and hold only code's names.
pub(super) fn bundle(agent: &Agent, token: &str) -> Vec<Seen> {
    let dir = agent.log.with_extension("debug");
    let output = format!("-output={}", dir.display());
    agent.prints(
        token,
        "debug -duration=10s -interval=10s -archive=false \
         -capture=metrics -capture=logs -capture=host -capture=agent -capture=cluster",
        &[&output],
    );
    files(Channel::Bundle, &dir)
}

/// The files below `dir`, uncompressed.
pub(super) fn files(channel: Channel, dir: &Path) -> Vec<Seen> {
    let mut seen = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            seen.extend(files(channel, &path));
            continue;
        }

        let (stored, mut plain) = (fs::read(&path).expect("a file"), Vec::new());
        let is_compressed = GzDecoder::new(&stored[..]).read_to_end(&mut plain).is_ok();
        seen.push(Seen {
            channel,
            source: path.display().to_string(),
            bytes: if is_compressed { plain } else { stored },
        });
    }
    seen
}
