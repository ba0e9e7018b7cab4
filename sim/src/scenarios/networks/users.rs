//! The clients: small writes now and then, reads, renewals, large values, long responses and old blocking queries.

use super::check::{Purpose, RequestLog, Served};
use super::{CLIENTS, USERS};
use crate::harness::Nodes;
use crate::harness::script::insist;
use crate::harness::workload::{Connection, HistoryRecorder, KvClient, Reply, RequestResult};
use bytes::Bytes;
use hyper::Method;
use muster_checker::{Action, Mode};
use serde_json::json;
use sim_record::{HostId, Prng};
use sim_world::now;
use sim_world::runtime::{JoinHandle, KernelWait};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(super) const WATCHED: &str = "/v1/kv/watched";
const LARGE_BYTES: usize = 400_000;
/// Large values under one prefix: together they are a long response.
const LARGE_KEYS: u64 = 3;
/// The checks enforce the real limits. This only keeps a client from waiting forever.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Starts the clients of both client agents. They end when the ledger is closed.
pub(super) fn start(
    nodes: &Nodes,
    seed: u64,
    ledger: &Arc<RequestLog>,
    recorder: &HistoryRecorder,
) -> Vec<JoinHandle<()>> {
    let mut programs = Vec::new();
    let mut number = 0;
    for (agent, machine) in CLIENTS.into_iter().zip(USERS) {
        let mut user = || {
            number += 1;
            let kv_client = KvClient {
                client: number,
                connection: Connection::new(agent),
                recorder: recorder.clone(),
                timeout: TIMEOUT,
            };
            NetworkUser {
                agent,
                kv_client,
                ledger: ledger.clone(),
                rng: Prng::new(seed, "networks-user", number.into()),
            }
        };
        programs.push(nodes.spawn(machine, user().write_small()));
        programs.push(nodes.spawn(machine, user().read_small()));
        programs.push(nodes.spawn(machine, user().renew()));
        programs.push(nodes.spawn(machine, user().watch("")));
        programs.push(nodes.spawn(machine, user().watch("&stale")));
        programs.push(match agent == CLIENTS[0] {
            true => nodes.spawn(machine, user().move_large()),
            false => nodes.spawn(machine, user().change_watched()),
        });
    }
    programs
}

struct NetworkUser {
    agent: HostId,
    kv_client: KvClient,
    ledger: Arc<RequestLog>,
    rng: Prng,
}

impl NetworkUser {
    /// Sleeps, and returns whether the run continues.
    async fn pause(&mut self, millis: Range<u64>) -> bool {
        KernelWait::after(self.rng.millis(millis)).await;
        !self.ledger.is_closed()
    }

    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> Result<Reply, String> {
        match self
            .kv_client
            .connection
            .ask(method, path, body, TIMEOUT)
            .await
        {
            Ok(reply) if matches!(reply.status, 200 | 404) => Ok(reply),
            Ok(reply) => Err(format!(
                "{} {}",
                reply.status,
                String::from_utf8_lossy(&reply.body)
            )),
            Err(silence) => Err(format!("{silence:?}")),
        }
    }

    /// Sends a request, records it in the ledger, and returns whether it succeeded.
    async fn ask(
        &mut self,
        purpose: Purpose,
        (method, path): (Method, &str),
        body: Bytes,
        bytes: usize,
    ) -> bool {
        let (began, what) = (now(), format!("{method} {path}"));
        let error = self.send(method, path, body).await.err();
        let succeeded = error.is_none();
        self.ledger.note(Served {
            agent: self.agent,
            what,
            purpose,
            time: began..now(),
            bytes: bytes as u64,
            error,
        });
        succeeded
    }

    /// Sends a request, and records it in the ledger and the linearizability history.
    async fn record(&mut self, purpose: Purpose, action: Action) {
        let (began, what) = (now(), format!("{action:?}"));
        let error = (self.kv_client.single(&"small".into(), action).await == RequestResult::Failed)
            .then(|| "replay it to see the answer".to_owned());
        self.ledger.note(Served {
            agent: self.agent,
            what,
            purpose,
            time: began..now(),
            bytes: 0,
            error,
        });
    }

    /// Writes with gaps long enough for the leader's lease to expire unless heartbeats renew it.
    async fn write_small(mut self) {
        while self.pause(200..4_000).await {
            let value = format!("{}-{}", self.agent, now()).into();
            self.record(Purpose::Write, Action::Put { value }).await;
        }
    }

    async fn read_small(mut self) {
        while self.pause(100..2_000).await {
            let mode = *self
                .rng
                .pick(&[Mode::Default, Mode::Default, Mode::Consistent]);
            self.record(Purpose::Repeatable, Action::Get { mode }).await;
        }
    }

    async fn renew(mut self) {
        let created = insist(
            self.agent,
            Method::PUT,
            "/v1/session/create",
            &json!({"TTL": "60s", "Checks": []}),
        )
        .await;
        let path = format!(
            "/v1/session/renew/{}",
            created.unwrap_or_default()["ID"]
                .as_str()
                .unwrap_or("not-created")
        );
        while self.pause(1_000..5_000).await {
            self.ask(Purpose::Repeatable, (Method::PUT, &path), Bytes::new(), 0)
                .await;
        }
    }

    async fn move_large(mut self) {
        while self.pause(5_000..25_000).await {
            if self.rng.chance(300_000) {
                self.ask(
                    Purpose::Repeatable,
                    (Method::GET, "/v1/kv/large/?recurse"),
                    Bytes::new(),
                    LARGE_BYTES * LARGE_KEYS as usize,
                )
                .await;
                continue;
            }
            // Snapshots are compressed.
            let value: Vec<u8> = (0..LARGE_BYTES / 8)
                .flat_map(|_| self.rng.bits().to_le_bytes())
                .collect();
            let path = format!("/v1/kv/large/{}", self.rng.below(LARGE_KEYS));
            self.ask(
                Purpose::Write,
                (Method::PUT, &path),
                value.into(),
                LARGE_BYTES,
            )
            .await;
        }
    }

    /// Increments the watched key, once more after the end so that every blocking query returns.
    async fn change_watched(mut self) {
        for value in 1_u64.. {
            let should_continue = self.pause(8_000..20_000).await;
            if self
                .ask(
                    Purpose::Write,
                    (Method::PUT, WATCHED),
                    value.to_string().into(),
                    0,
                )
                .await
            {
                self.ledger.entries().changes.insert(value, now());
            }
            if !should_continue {
                return;
            }
        }
    }

    async fn watch(mut self, mode: &str) {
        let (mut index, mut seen) = (0, 0);
        while !self.ledger.is_closed() {
            let path = format!("{WATCHED}?raw&index={index}&wait=2m{mode}");
            let asked = now();
            let answer = self.send(Method::GET, &path, Bytes::new()).await;
            let changed = self
                .ledger
                .entries()
                .changes
                .range(seen + 1..)
                .next()
                .map_or(now(), |(_, at)| asked.max(*at));
            let (what, error) = (format!("GET {path}"), answer.as_ref().err().cloned());
            self.ledger.note(Served {
                agent: self.agent,
                what,
                purpose: Purpose::Watch,
                time: changed..now(),
                bytes: 0,
                error,
            });
            let Ok(reply) = answer else { return };
            let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).parse().unwrap_or(0);
            (index, seen) = (
                number(reply.headers["x-consul-index"].as_bytes()),
                seen.max(number(&reply.body)),
            );
        }
    }
}
