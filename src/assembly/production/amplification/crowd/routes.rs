//! The crowd of one HTTP route. It follows from the method, the path and a few probes, so a new route has one.

use super::super::routes::name_below;
use super::http::{CrowdRequest, CrowdResponse, KeptConnection};
use super::state::{READER, token};
use super::{CONCURRENCY, VARIANTS};
use futures_util::{StreamExt, stream};
use std::io;
use std::net::SocketAddr;

/// Each chooses another way to produce a list. Their number is coprime to that of the kinds of variants.
const PARAMETERS: [&str; 5] = [
    "recurse",
    "recurse&cached",
    "keys&stale",
    "recurse&near=x",
    "cached",
];
/// Each kind of rows has one of these, whose values are the names of nodes.
const SELECTORS: [&str; 3] = ["Node", "Node.Node", "ID"];
/// A filter takes all rows if the response is still as short as this.
const SHORT_BODY_BYTES: usize = 4 << 10;
const ENDLESS_ROUTE: &str = "/v1/agent/monitor";

pub(super) struct RouteCrowd {
    members: Vec<CrowdMember>,
    /// The plain request, which shows whether a write concerns the route.
    probe: CrowdMember,
    last_probed: CrowdResponse,
}

struct CrowdMember {
    connection: KeptConnection,
    request: CrowdRequest,
    /// Whether it sees every change of `x`.
    sees_writes: bool,
    streams: bool,
    /// The blocking query that it has sent.
    watch: Option<CrowdRequest>,
    findings: Vec<String>,
}

impl RouteCrowd {
    pub(super) async fn new(method: &str, path: &str, targets: [SocketAddr; 2]) -> RouteCrowd {
        let plain = CrowdRequest {
            line: format!("{method} {path}{}?", name_below(method, path)),
            token: READER.to_owned(),
            body: body_of(method, path).to_owned(),
            accepts_gzip: false,
            is_endless: path == ENDLESS_ROUTE,
        };

        let mut selector = SELECTORS[0];
        for candidate in SELECTORS {
            let request = with(&plain, &format!("filter={candidate}!=x"));
            let response = KeptConnection::to(targets[1]).exchange(&request).await;
            if response.unwrap().status != 400 {
                selector = candidate;
                break;
            }
        }

        let mut probe = CrowdMember::new(targets[1], with(&plain, "recurse"));
        let last_probed = probe.connection.exchange(&probe.request).await.unwrap();
        let is_short = last_probed.body.len() <= SHORT_BODY_BYTES;

        let members = (0..VARIANTS).map(|number| {
            let variant = number / targets.len();
            let mut member = CrowdMember::new(targets[number % targets.len()], plain.clone());
            member.vary(variant, path, selector, is_short);
            member
        });
        RouteCrowd {
            members: members.collect(),
            probe,
            last_probed,
        }
    }

    /// Whether the route has blocking queries.
    pub(super) fn is_watched(&self) -> bool {
        self.last_probed.index.is_some()
    }

    /// Sends each variant twice, and then as a blocking query.
    pub(super) async fn arrive(&mut self) {
        let members = stream::iter(&mut self.members);
        members
            .for_each_concurrent(CONCURRENCY, CrowdMember::arrive)
            .await;

        // Coordinates change by themselves, and a member that has seen the change does not wake for it.
        if self.is_watched() {
            let probed = self.probe.connection.exchange(&self.probe.request).await;
            if let Some(probed) = probed.ok().filter(|it| it.status == 200) {
                self.last_probed = probed;
            }
        }
    }

    /// If the route's result has changed, takes the watchers' responses, and lets them watch again.
    pub(super) async fn follow_write(&mut self) {
        let probed = self
            .probe
            .connection
            .exchange(&self.probe.request)
            .await
            .unwrap();
        let has_changed =
            probed.index > self.last_probed.index && probed.body != self.last_probed.body;
        if probed.status == 200 && has_changed {
            self.last_probed = probed;
            let members = stream::iter(&mut self.members);
            members
                .for_each_concurrent(CONCURRENCY, CrowdMember::wake)
                .await;
        }
    }

    /// Closes the connections. Returns the requests that got neither an answer nor a refusal by name.
    pub(super) fn leave(self) -> impl Iterator<Item = String> {
        let findings = Vec::from_iter(self.members.into_iter().flat_map(|it| it.findings));
        findings.into_iter().take(3)
    }
}

impl CrowdMember {
    fn new(addr: SocketAddr, request: CrowdRequest) -> CrowdMember {
        CrowdMember {
            connection: KeptConnection::to(addr),
            request,
            sees_writes: true,
            streams: false,
            watch: None,
            findings: Vec::new(),
        }
    }

    /// What differs is long, so that a copy of it shows.
    fn vary(&mut self, variant: usize, path: &str, selector: &str, is_short: bool) {
        let long_name = format!("x{variant}-{}", "n".repeat(1 << 10));
        let request = &mut self.request;
        let turn = variant / 4;

        match variant % 4 {
            0 if is_short || turn.is_multiple_of(8) => {
                request.line += &format!("filter={selector}!=%22{long_name}%22")
            }
            0 => {
                request.line += &format!("filter=x+in+{selector}+and+{selector}!=%22{long_name}%22")
            }
            1 if turn.is_multiple_of(4) => request.token = long_name,
            1 => request.token = token(turn),
            2 => {
                self.sees_writes = false;
                if path.ends_with('/') && !request.line.contains(':') {
                    request.line = request
                        .line
                        .replacen(path, &format!("{path}{long_name}"), 1);
                } else {
                    request.line +=
                        &format!("node-meta={variant}:&{}", "node-meta=k:v&".repeat(32));
                }
            }
            _ => {
                request.accepts_gzip = turn.is_multiple_of(2);
                self.streams = turn.is_multiple_of(7);
            }
        }
        *request = with(request, PARAMETERS[variant % PARAMETERS.len()]);
    }

    async fn arrive(&mut self) {
        let mut response = self.connection.exchange(&self.request).await;
        if !self.request.is_endless {
            self.judge(&response);
            response = self.connection.exchange(&self.request).await;
        }
        self.watch_after(response).await;
    }

    async fn wake(&mut self) {
        if let Some(watch) = self.watch.take_if(|_| self.sees_writes && !self.streams) {
            let response = self.connection.receive(&watch).await;
            self.watch_after(response).await;
        }
    }

    async fn watch_after(&mut self, response: io::Result<CrowdResponse>) {
        self.judge(&response);
        let Ok(CrowdResponse {
            index: Some(index),
            status,
            ..
        }) = response
        else {
            return;
        };
        self.sees_writes &= status == 200;

        let stream = if self.streams { "&stream" } else { "" };
        let watch = with(&self.request, &format!("index={index}&wait=10m{stream}"));
        self.connection.send(&watch).await.unwrap();
        self.watch = Some(watch);
    }

    fn judge(&mut self, response: &io::Result<CrowdResponse>) {
        let problem = match response {
            Ok(response) if response.status < 429 || !response.body.is_empty() => return,
            Ok(response) => format!("{} without a reason", response.status),
            Err(error) => error.to_string(),
        };
        let line = self.request.line.replace("nn", "");
        self.findings.push(format!("{line:.200}: {problem}"));
    }
}

fn with(request: &CrowdRequest, parameters: &str) -> CrowdRequest {
    CrowdRequest {
        line: format!("{}&{parameters}", request.line),
        ..request.clone()
    }
}

fn body_of(method: &str, path: &str) -> &'static str {
    match (method, path) {
        ("GET" | "HEAD", _) => "",
        (_, "/v1/txn") => r#"[{"KV": {"Verb": "get", "Key": "x"}}]"#,
        (_, "/v1/internal/acl/authorize") => r#"[{"Resource": "acl", "Access": "read"}]"#,
        (_, "/v1/catalog/register") => r#"{"Node": "absent", "Address": "127.0.0.9"}"#,
        _ => r#"{"Name": "absent"}"#,
    }
}
