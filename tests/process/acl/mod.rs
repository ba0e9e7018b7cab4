//! ACLs with real processes. The agents log at trace level, so that the search for secrets has something to read.

mod agents;
mod audit;
mod auto_encrypt;
mod backups;
mod cluster_mode;
mod commands;
mod confirmed_views;
mod consul_samples;
mod first_year;
mod follower_reads;
mod founders;
mod health_history;
mod hiding;
mod locks;
pub(super) mod logins;
mod member_events;
mod migrate;
mod read_back;
mod roles;
mod routes;
mod secure;
mod side_by_side;
mod turning_on;

use super::{Agent, LONG, Site, eventually, text};
use crate::http::{self, Answer, Request, secrets};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering};

pub(super) const ROOT: &str = "the-secret-that-manages-all";
pub(super) const CLOSED: &str = r#"-hcl=acl { enabled = true default_policy = "deny" }"#;

pub(super) struct Token {
    pub(super) accessor: String,
    pub(super) secret: String,
}

/// The only server of a default-deny cluster, ready for use.
pub(super) fn server(site: &Site, flags: &[&str]) -> Agent {
    let root = format!("-hcl=acl {{ tokens {{ initial_management = {ROOT:?} }} }}");
    let server = site
        .agent(
            1,
            &[
                &[
                    "-server",
                    "-bootstrap-expect=1",
                    "-log-level=trace",
                    CLOSED,
                    &root,
                ],
                flags,
            ]
            .concat(),
        )
        .started();
    server.until("it is in the catalog", || {
        server.leader().is_some() && server.has("/v1/catalog/nodes", "n1")
    });
    server
}

pub(super) fn client(site: &Site, host: u8, flags: &[&str]) -> Agent {
    let client = site
        .agent(
            host,
            &[
                &[
                    &format!("-retry-join={}", site.address(1)),
                    "-log-level=trace",
                ],
                flags,
            ]
            .concat(),
        )
        .started();
    client.until("it has joined", || {
        client.leader().is_some() && client.has("/v1/catalog/nodes", &format!("n{host}"))
    });
    client
}

impl Agent {
    /// `line` is a method and a path.
    pub(super) fn ask(&self, token: &str, line: &str, body: &str) -> Answer {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let headers = vec![("X-Consul-Token".to_owned(), token.to_owned())];
        let request = Request {
            method: method.to_owned(),
            headers,
            body: Some(body.into()),
            ..Request::get(path, LONG)
        };
        http::call(&self.http, &request).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// A request that must succeed.
    pub(super) fn must(&self, token: &str, line: &str, body: &Value) -> Value {
        let answer = self.ask(
            token,
            line,
            &if body.is_null() {
                String::new()
            } else {
                body.to_string()
            },
        );
        assert_eq!(answer.status, 200, "{line}: {}", text(&answer.body));
        serde_json::from_slice(&answer.body).unwrap_or_default()
    }

    /// Whether the response for `path` contains this text as a string.
    pub(in crate::process) fn has(&self, path: &str, string: &str) -> bool {
        text(&self.ask(ROOT, &format!("GET {path}"), "").body).contains(&format!("\"{string}\""))
    }

    pub(super) fn token(&self, rules: &str) -> Token {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("p{}", NEXT.fetch_add(1, Ordering::Relaxed));
        self.must(
            ROOT,
            "PUT /v1/acl/policy",
            &json!({"Name": name, "Rules": rules}),
        );
        let token = self.must(
            ROOT,
            "PUT /v1/acl/token",
            &json!({"Policies": [{"Name": name}]}),
        );
        Token {
            accessor: string(&token["AccessorID"]),
            secret: string(&token["SecretID"]),
        }
    }

    pub(super) fn until(&self, what: &str, holds: impl FnMut() -> bool) {
        eventually(what, LONG, holds, || {
            self.said()
                .lines()
                .filter(|line| line.contains("WARN"))
                .collect::<Vec<_>>()
                .join("\n")
        });
    }

    /// Runs `muster` with the words of `line` and then `more`; its exit code and all that it printed.
    pub(super) fn run(&self, token: &str, line: &str, more: &[&str]) -> (i32, String) {
        let variables = [
            ("CONSUL_HTTP_ADDR", self.http.as_str()),
            ("CONSUL_HTTP_TOKEN", token),
        ];
        let output = super::muster()
            .envs(variables)
            .args(line.split(' '))
            .args(more)
            .output()
            .expect("the binary runs");
        secrets::note_all(&output.stdout);
        secrets::assert_absent(line, &output.stderr);
        (
            output.status.code().expect("no signal"),
            text(&output.stdout) + &text(&output.stderr),
        )
    }

    /// Like `run`, for a command that must succeed.
    pub(super) fn prints(&self, token: &str, line: &str, more: &[&str]) -> String {
        let (code, printed) = self.run(token, line, more);
        assert_eq!(code, 0, "{line}: {printed}");
        printed
    }

    /// The response code of a DNS query, and whether it has an answer.
    pub(super) fn resolves(&self, name: &str, kind: u8) -> (u8, bool) {
        let labels = name
            .split('.')
            .flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes()));
        let query: Vec<u8> = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0]
            .into_iter()
            .chain(labels)
            .chain([0, 0, kind, 0, 1])
            .collect();
        let (socket, mut answer) = (
            std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket"),
            [0; 512],
        );
        socket.set_read_timeout(Some(LONG)).expect("set");
        socket
            .send_to(&query, (self.address.as_str(), 8600))
            .expect("sent");
        socket.recv(&mut answer).expect("an answer");
        (answer[3] & 0xf, answer[7] > 0)
    }
}

/// A value on the agent's page for Prometheus.
fn metric(agent: &Agent, name: &str) -> u64 {
    let page = text(
        &agent
            .ask(ROOT, "GET /v1/agent/metrics?format=prometheus", "")
            .body,
    );
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(&format!("consul_{name} "))?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {page}"))
}

fn string(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// The value in the line that begins with `label`.
fn column(printed: &str, label: &str) -> String {
    printed
        .lines()
        .find_map(|line| line.strip_prefix(label))
        .unwrap_or_else(|| panic!("{label} in {printed}"))
        .trim()
        .to_owned()
}
