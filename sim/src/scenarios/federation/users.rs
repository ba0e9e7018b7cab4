//! The clients of a federation. Each uses the client agent of its own datacenter.

use super::{DATACENTERS, client_of};
use crate::harness::script::insist;
use crate::harness::workload::Connection;
use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};
use sim_invariants::federation::{WanCall, WanHistory, WanOp};
use sim_record::{HostId, Prng};
use sim_world::now;
use sim_world::runtime::KernelWait;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The clients' host, with LAN latency to all agents.
pub(super) const USER: HostId = HostId(101);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Stores a query in dc1 for a service that only the others have.
pub(super) async fn prepare() -> Result<(), String> {
    for datacenter in DATACENTERS {
        insist(
            client_of(datacenter),
            Method::PUT,
            "/v1/kv/own",
            &json!(datacenter),
        )
        .await?;
    }
    let query = json!({"Name": "web", "Service": {"Service": "web", "Failover": {"NearestN": 1, "Datacenters": ["dc3", "dc2"]}}});
    insist(client_of(1), Method::POST, "/v1/query", &query)
        .await
        .map(drop)
}

/// Runs a client for each ordered pair of datacenters, and an ACL client in each datacenter.
pub(super) async fn work(seed: u64, history: Arc<Mutex<WanHistory>>) {
    let pairs = DATACENTERS
        .into_iter()
        .flat_map(|from| [Some(1), Some(2), Some(3), None].map(|to| (from, to)));
    let history = &*history;
    let programs = (0..).zip(pairs).map(|(number, (from, to))| async move {
        let mut user = WanUser {
            from,
            history,
            connection: Connection::new(client_of(from)),
            rng: Prng::new(seed, "wan-user", number),
            made: Vec::new(),
            index: 0,
        };
        while !history.lock().expect("no panic while held").is_over {
            match to {
                Some(to) if to == from => user.work_at_home().await,
                Some(to) => user.work_in(to).await,
                None => user.manage_acls().await,
            }
            // Requests in the middle of a long partition test little.
            let is_dull = history
                .lock()
                .expect("no panic while held")
                .is_deep_in_trouble(now());
            KernelWait::after(
                user.rng
                    .millis(if is_dull { 4_000..5_000 } else { 10..400 }),
            )
            .await;
        }
    });
    join_all(programs).await;
}

struct WanUser<'a> {
    from: u16,
    history: &'a Mutex<WanHistory>,
    connection: Connection,
    rng: Prng,
    /// Paths of the ACL objects that this client created.
    made: Vec<String>,
    /// The index of the last read.
    index: u64,
}

impl WanUser<'_> {
    async fn call(&mut self, op: WanOp, to: u16, method: Method, path: &str, body: Value) -> Value {
        let (invoked, body) = (
            now(),
            if body.is_null() {
                String::new()
            } else {
                body.to_string()
            },
        );
        let reply = self
            .connection
            .ask(method, path, body.into(), TIMEOUT)
            .await
            .ok();
        let index = reply
            .as_ref()
            .and_then(|reply| {
                reply
                    .headers
                    .get("x-consul-index")?
                    .to_str()
                    .ok()?
                    .parse()
                    .ok()
            })
            .unwrap_or(self.index);
        let (status, body) = reply
            .map(|reply| {
                (
                    reply.status,
                    String::from_utf8_lossy(&reply.body).into_owned(),
                )
            })
            .unwrap_or_default();
        let parsed = serde_json::from_str(&body).unwrap_or_default();
        self.index = index;
        self.history
            .lock()
            .expect("no panic while held")
            .calls
            .push(WanCall {
                op,
                from: self.from,
                to,
                time: invoked..now(),
                status,
                index,
                body,
            });
        parsed
    }

    async fn work_at_home(&mut self) {
        let (here, value) = (self.from, json!(self.rng.bits()));
        self.call(WanOp::Write, here, Method::PUT, "/v1/kv/own", value)
            .await;
        self.call(
            WanOp::Read,
            here,
            Method::GET,
            "/v1/kv/own?raw",
            Value::Null,
        )
        .await;
        if here != 1 && self.rng.chance(200_000) {
            let check = json!({"CheckID": "alive", "Name": "alive", "ServiceID": "web", "Status": self.rng.pick(&["passing", "critical"])});
            let instance = json!({"Node": "outside", "Address": "192.0.2.1", "Service": {"Service": "web"}, "Check": check});
            self.call(
                WanOp::Write,
                here,
                Method::PUT,
                "/v1/catalog/register",
                instance,
            )
            .await;
        }
    }

    async fn work_in(&mut self, to: u16) {
        let (value, read) = (self.rng.bits(), format!("/v1/kv/own?raw&dc=dc{to}"));
        match self.rng.below(8) {
            0 => {
                self.call(WanOp::Read, to, Method::GET, &read, Value::Null)
                    .await
            }
            1 => {
                self.call(
                    WanOp::Wait,
                    to,
                    Method::GET,
                    &format!("{read}&index={}&wait=2s", self.index),
                    Value::Null,
                )
                .await
            }
            2 if self.from == 1 => {
                self.call(
                    WanOp::Execute,
                    to,
                    Method::GET,
                    "/v1/query/web/execute",
                    Value::Null,
                )
                .await
            }
            2..=4 => {
                self.call(
                    WanOp::Append(value),
                    to,
                    Method::PUT,
                    &format!("/v1/kv/queue/?sequence&dc=dc{to}"),
                    json!(value),
                )
                .await
            }
            _ => {
                self.call(
                    WanOp::StaleRead,
                    to,
                    Method::GET,
                    &format!("{read}&stale"),
                    Value::Null,
                )
                .await
            }
        };
    }

    async fn manage_acls(&mut self) {
        let body = json!({"Name": format!("n{}", self.rng.below(12))});
        if self.made.len() > self.rng.below(6) as usize {
            let path = self.made.remove(0);
            if !path.contains("token") && self.rng.chance(500_000) {
                self.call(WanOp::Acl, 1, Method::PUT, &path, body).await;
            }
            self.call(WanOp::Acl, 1, Method::DELETE, &path, Value::Null)
                .await;
            return;
        }
        let (kind, op, to, body) = match self.rng.below(4) {
            0 => ("policy", WanOp::Acl, 1, body),
            1 => ("role", WanOp::Acl, 1, body),
            2 => ("token", WanOp::Acl, 1, json!({})),
            _ => ("token", WanOp::Write, self.from, json!({"Local": true})),
        };
        let made = self
            .call(op, to, Method::PUT, &format!("/v1/acl/{kind}"), body)
            .await;
        self.made.extend(
            made["ID"]
                .as_str()
                .or(made["AccessorID"].as_str())
                .map(|id| format!("/v1/acl/{kind}/{id}")),
        );
    }
}
