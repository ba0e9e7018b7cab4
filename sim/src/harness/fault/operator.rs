//! Operator actions as faults. Each request is sent once, and its response is ignored.

use crate::harness::workload::Connection;
use hyper::Method;
use serde_json::json;
use sim_record::{Fault, HostId, PlanSyntax};
use sim_world as world;
use sim_world::runtime::JoinHandle;
use std::time::Duration;

/// Short, so that an operator does not get through long after the faults are over.
const TIMEOUT: Duration = Duration::from_millis(900);

/// Sends the request of `fault`, if it is an operator action. `host` is its target.
pub(super) fn act(fault: &Fault, host: HostId) {
    let mut body = String::new();
    let (via, method, path) = match *fault {
        Fault::TransferLeader(via) => (
            via,
            Method::POST,
            "/v1/operator/raft/transfer-leader".to_owned(),
        ),
        Fault::ForceLeave(_, via) => (via, Method::PUT, format!("/v1/agent/force-leave/{host}")),
        Fault::Prune(_, via) => (
            via,
            Method::PUT,
            format!("/v1/agent/force-leave/{host}?prune"),
        ),
        Fault::RemovePeer(_, via) => (
            via,
            Method::DELETE,
            format!("/v1/operator/raft/peer?address={}", host.addr(8300)),
        ),
        Fault::Autopilot(via, time) => {
            let mut settings = json!({"CleanupDeadServers": true, "LastContactThreshold": "200ms", "MaxTrailingLogs": 250});
            settings["ServerStabilizationTime"] = time.words().into();
            body = settings.to_string();
            (
                via,
                Method::PUT,
                "/v1/operator/autopilot/configuration".to_owned(),
            )
        }
        Fault::Reload(_) => {
            world::with(|w| w.host(host).has_next_certificate ^= true);
            (host, Method::PUT, "/v1/agent/reload".to_owned())
        }
        _ => return,
    };
    send(via, method, path, body);
}

/// Tells the agent `via` to join `other`.
pub(super) fn join(via: HostId, other: HostId) {
    let path = format!("/v1/agent/join/{}", other.ip());
    send(via, Method::PUT, path, String::new());
}

fn send(via: HostId, method: Method, path: String, body: String) {
    drop(JoinHandle::spawn(async move {
        drop(
            Connection::new(via)
                .ask(method, &path, body.into(), TIMEOUT)
                .await,
        )
    }));
}
