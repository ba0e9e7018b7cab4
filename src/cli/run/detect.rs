//! Detects a check when `run` is given none: first the service's port, then HTTP on it.
//!
//! `run` probes by itself and reports through the TTL check, because the agent may not be able to reach the service (in
//! a container), and a wrong guess must not hide a working service. For the same reason, only behavior that was once
//! observed is required later.

use crate::client::{QueryParams, decoded};
use crate::remote::{HttpAgent, RemoteError};
use crate::supervise::say;
use muster_model::duration;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, timeout};
use serde_json::{Value, json};
use std::cell::{Cell, OnceCell};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The first probes are frequent, so that a service is checked soon after it opens its port.
const QUICK_BEATS: u32 = 40;
const QUICK: Duration = Duration::from_millis(250);

/// HTTP attempts on a silent port: a server may listen long before it serves.
const HTTP_TRIES: u8 = 12;

/// The prefix of the check's output.
const HTTP_OUTPUT: &str = "muster run: HTTP GET";
const TCP_OUTPUT: &str = "muster run: TCP connect";

/// The kind of probe behind a TTL check with this output, if it is one of ours.
pub(crate) fn detected_kind(output: &str) -> Option<&'static str> {
    [(HTTP_OUTPUT, "http"), (TCP_OUTPUT, "tcp")]
        .into_iter()
        .find_map(|(start, kind)| output.starts_with(start).then_some(kind))
}

/// Prints which check was detected, and how to override it.
pub(super) fn announce(check: impl std::fmt::Display) {
    say(format_args!(
        "Health check: {check}. Give another with -check-http, -check-tcp, -check-grpc, -check-cmd or -check-ttl"
    ));
}

/// The result of probing a port.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PortReply {
    Unreachable(String),
    /// It accepted the connection but did not respond in time.
    Silent,
    /// It accepted the connection, and either was sent no request or does not speak HTTP.
    Open,
    Status(u16),
}

/// The strongest check that the service has passed so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DetectedCheck {
    Tcp {
        http_tries: u8,
    },
    /// Some servers always respond to `/` with 5xx, so that fails only a server that has done better before.
    Http {
        has_succeeded: bool,
    },
}

impl DetectedCheck {
    /// Returns the check to use from now on, and whether this reply passes it.
    fn evaluate(self, reply: &PortReply) -> (DetectedCheck, bool) {
        match (self, reply) {
            (
                DetectedCheck::Http {
                    has_succeeded: true,
                },
                PortReply::Status(status),
            ) => (self, *status < 500),
            (_, PortReply::Status(status)) => (
                DetectedCheck::Http {
                    has_succeeded: *status < 500,
                },
                true,
            ),
            (DetectedCheck::Http { .. }, _) | (_, PortReply::Unreachable(_)) => (self, false),
            (DetectedCheck::Tcp { http_tries }, PortReply::Silent) => (
                DetectedCheck::Tcp {
                    http_tries: http_tries.saturating_sub(1),
                },
                true,
            ),
            (DetectedCheck::Tcp { .. }, PortReply::Open) => {
                (DetectedCheck::Tcp { http_tries: 0 }, true)
            }
        }
    }
}

/// Finds a service's check, and runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CheckDetector {
    /// Empty for the local host.
    host: String,
    port: u16,
    timeout: Duration,
    beats: Cell<u32>,
    node_address: OnceCell<Option<IpAddr>>,
    found: Cell<Option<(SocketAddr, DetectedCheck)>>,
}

impl CheckDetector {
    pub(super) fn new(host: String, port: u16, timeout: Duration) -> CheckDetector {
        CheckDetector {
            host,
            port,
            timeout,
            beats: Cell::new(0),
            node_address: OnceCell::new(),
            found: Cell::new(None),
        }
    }

    /// The delay until the next probe.
    pub(super) fn pause(&self, default: Duration) -> Duration {
        if self.found.get().is_none() && self.beats.get() <= QUICK_BEATS {
            QUICK.min(default)
        } else {
            default
        }
    }

    /// Probes once, within the timeout, and returns the TTL update's body.
    pub(super) async fn probe_once(&self, agent: &HttpAgent) -> Value {
        let beat = self.beats.replace(self.beats.get().saturating_add(1));
        let (before, started) = (self.found.get(), Tokio::now());
        let found = match before {
            // The first heartbeat is sent without delay.
            None if beat > 0 => timeout::<Tokio, _>(self.timeout, self.search(agent))
                .await
                .ok()
                .flatten(),
            known => known,
        };
        let Some((address, check)) = found else {
            if beat == QUICK_BEATS {
                announce(format_args!(
                    "heartbeats only, until port {} accepts a TCP connection",
                    self.port
                ));
            }
            return json!({"Status": "passing", "Output": ""});
        };
        let reply = probe(
            address,
            check,
            self.timeout.saturating_sub(Tokio::now().since(started)),
        )
        .await;
        let (check, passes) = check.evaluate(&reply);
        self.found.set(Some((address, check)));
        let is_http = |check| matches!(check, DetectedCheck::Http { .. });
        match (before.map(|(_, check)| is_http(check)), is_http(check)) {
            (None | Some(false), true) => announce(format_args!("HTTP GET http://{address}/")),
            (None, false) => announce(format_args!(
                "TCP connect to {address}, which a frozen process still passes"
            )),
            _ => {}
        }
        let outcome = match reply {
            PortReply::Unreachable(why) => why,
            PortReply::Status(status) => format!("status {status}"),
            PortReply::Silent | PortReply::Open if passes => "accepted".to_owned(),
            PortReply::Silent => format!("no answer within {}", duration::format(self.timeout)),
            PortReply::Open => "no HTTP answer".to_owned(),
        };
        let asked = if is_http(check) {
            format!("{HTTP_OUTPUT} http://{address}/")
        } else {
            format!("{TCP_OUTPUT} {address}")
        };
        json!({"Status": if passes { "passing" } else { "critical" }, "Output": format!("{asked}: {outcome}")})
    }

    /// Finds the address at which the port is open, and the initial check.
    async fn search(&self, agent: &HttpAgent) -> Option<(SocketAddr, DetectedCheck)> {
        let candidates: Vec<IpAddr> = if self.host.is_empty() {
            [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
                .into_iter()
                .chain(self.node_address(agent).await)
                .collect()
        } else {
            Tokio::resolve(&self.host).await.ok()?
        };
        for address in candidates
            .into_iter()
            .map(|ip| SocketAddr::new(ip, self.port))
        {
            if Tokio::tcp_connect(address).await.is_ok() {
                return Some((
                    address,
                    DetectedCheck::Tcp {
                        http_tries: HTTP_TRIES,
                    },
                ));
            }
        }
        None
    }

    /// The address of the agent's node, if the token may read it.
    async fn node_address(&self, agent: &HttpAgent) -> Option<IpAddr> {
        if let Some(known) = self.node_address.get() {
            return *known;
        }
        let own = match agent
            .ask("GET", "/v1/agent/self", QueryParams::default(), Vec::new())
            .await
        {
            Err(RemoteError::Passing(_)) => return None,
            answer => answer
                .ok()
                .and_then(|response| decoded::<Value>(&response.body).ok()),
        };
        *self
            .node_address
            .get_or_init(|| own?["Member"]["Addr"].as_str()?.parse().ok())
    }
}

async fn probe(address: SocketAddr, check: DetectedCheck, limit: Duration) -> PortReply {
    /// Maximum number of response bytes to read.
    const MAX_FILE_BYTES: u64 = 1 << 20;
    let mut reply = PortReply::Unreachable("no connection in time".to_owned());
    let talk = async {
        let mut stream = match Tokio::tcp_connect(address).await {
            Ok(stream) => stream,
            Err(error) => {
                reply = PortReply::Unreachable(error.to_string());
                return;
            }
        };
        if check == (DetectedCheck::Tcp { http_tries: 0 }) {
            reply = PortReply::Open;
            return;
        }
        reply = PortReply::Silent;
        let request = format!(
            "GET / HTTP/1.1\r\nHost: {address}\r\nUser-Agent: muster run\r\nConnection: close\r\n\r\n"
        );
        let mut start = [0; "HTTP/1.1 200".len()];
        let is_read = stream.write_all(request.as_bytes()).await.is_ok()
            && stream.read_exact(&mut start).await.is_ok();
        let status = String::from_utf8_lossy(&start[9..])
            .parse()
            .ok()
            .filter(|_| is_read && start.starts_with(b"HTTP/1."));
        reply = status.map_or(PortReply::Open, PortReply::Status);
        if status.is_some() {
            // Drain the response: servers log an error when a client disconnects in the middle of one.
            let _ = tokio::io::copy(&mut stream.take(MAX_FILE_BYTES), &mut tokio::io::sink()).await;
        }
    };
    // On timeout, the progress so far is the result.
    let _ = timeout::<Tokio, _>(limit, talk).await;
    reply
}

#[cfg(test)]
mod tests {
    use super::DetectedCheck;
    use super::PortReply::{self, Open, Silent, Status, Unreachable};

    fn classify(replies: &[(PortReply, bool)]) -> DetectedCheck {
        replies.iter().fold(
            DetectedCheck::Tcp { http_tries: 2 },
            |check, (reply, passes)| {
                assert_eq!(check.evaluate(reply).1, *passes, "{check:?}, {reply:?}");
                check.evaluate(reply).0
            },
        )
    }

    #[test]
    fn only_what_has_worked_is_required() {
        classify(&[
            (Silent, true),
            (Status(501), true),
            (Silent, false),
            (Status(404), true),
            (Status(500), false),
            (Open, false),
        ]);
    }

    #[test]
    fn a_port_without_http_is_not_sent_requests_for_ever() {
        for replies in [
            [(Open, true), (Unreachable(String::new()), false)],
            [(Silent, true), (Silent, true)],
        ] {
            assert_eq!(classify(&replies), DetectedCheck::Tcp { http_tries: 0 });
        }
    }
}
