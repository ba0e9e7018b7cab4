//! A client that uses every kind of write: put, CAS, transaction, recursive delete, and TTL.

use super::plan::{BRIEF, PREFIX, RARE};
use super::recorder::{ChangesRecorder, now};
use crate::harness::workload::txn::{self, TxnResponse};
use crate::harness::workload::{Connection, HistoryRecorder, KvClient, RequestResult, action};
use bytes::Bytes;
use hyper::Method;
use muster_checker::{Action, Found, Mode, Nanos, Operation, Outcome as Completion};
use muster_model::Index;
use sim_invariants::changes::observed::TxnRead;
use sim_plan::{Op, Schedule};
use sim_record::observation::Malformed;
use sim_record::{Outcome, PlanSyntax, Prng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A write waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(9);

struct Writer {
    rng: Prng,
    /// The keys of all writers.
    keys: Vec<Arc<str>>,
    observations: ChangesRecorder,
    kv_client: KvClient,
    /// The last `ModifyIndex` seen of each key, 0 for one that was absent.
    versions: BTreeMap<Arc<str>, Index>,
    written: u64,
}

/// Runs a writer.
pub async fn write(
    mut schedule: Schedule,
    keys: Vec<Arc<str>>,
    observations: ChangesRecorder,
    recorder: HistoryRecorder,
) {
    let connection = Connection::new(schedule.plan.servers[0]);
    let kv_client = KvClient {
        client: schedule.program().number,
        connection,
        recorder,
        timeout: TIMEOUT,
    };
    let mut writer = Writer {
        rng: schedule.rng(),
        keys,
        observations,
        kv_client,
        versions: BTreeMap::new(),
        written: 0,
    };
    while let Some((step, rng)) = schedule.next().await {
        writer.rng = rng;
        writer.kv_client.connection.turn_to(step.agent);
        writer.act(step.op).await;
    }
}

impl Writer {
    async fn act(&mut self, op: Op) {
        match op {
            Op::WriteTogether(keys) => self.together(keys).await,
            Op::ReadTogether(keys) => self.look(keys).await,
            Op::Clear => self.clear().await,
            Op::PutBrief(key, ttl) => {
                self.unrecorded(format!("{BRIEF}{key}?ttl={}", ttl.words()))
                    .await
            }
            Op::PutRare => self.unrecorded(format!("{RARE}0")).await,
            single => {
                let key = single.keys()[0].clone();
                let action = action(
                    &single,
                    self.next_value(),
                    self.versions.get(&key).copied().unwrap_or(0),
                );
                self.single(key, action).await;
            }
        }
    }

    /// A value that is unique in the run.
    fn next_value(&mut self) -> Arc<str> {
        self.written += 1;
        format!("{}-{}", self.kv_client.client, self.written).into()
    }

    async fn single(&mut self, key: Arc<str>, action: Action) {
        if let RequestResult::Answered(found, headers) = self.kv_client.single(&key, action).await
            && headers.index > 0
        {
            self.versions
                .insert(key, found.map_or(0, |found| found.modify));
        }
    }

    async fn together(&mut self, keys: Vec<Arc<str>>) {
        let condition = self.rng.chance(400_000);
        let actions: Vec<(Arc<str>, Action)> = keys
            .into_iter()
            .enumerate()
            .map(|(place, key)| {
                let value = self.next_value();
                let expect = self.versions.get(&key).copied().unwrap_or(0);
                let action = match place {
                    0 if condition => Action::Cas { value, expect },
                    1 if self.rng.chance(200_000) => Action::Delete,
                    _ => Action::Put { value },
                };
                (key, action)
            })
            .collect();
        let operations = actions.iter().filter_map(|(key, action)| match action {
            Action::Put { value } => Some(txn::set(key, value)),
            Action::Cas { value, expect } => Some(txn::cas(key, value, *expect)),
            Action::Delete => Some(txn::delete(key)),
            Action::Get { .. } | Action::DeleteCas { .. } | Action::Transaction(_) => None,
        });
        let (invoked, operations) = (now(), operations.collect());
        let response = txn::ask(&mut self.kv_client.connection, operations, TIMEOUT).await;
        for (key, action) in actions {
            let refused = Completion::Wrote {
                at: now(),
                took: false,
            };
            let outcome = match &response {
                Ok(Outcome::Ok(Some(_))) => Completion::Wrote {
                    at: now(),
                    took: true,
                },
                // The only condition failed, so the transaction had no effect.
                Ok(Outcome::Ok(None)) if matches!(action, Action::Cas { .. }) => refused,
                Ok(Outcome::Ok(None)) | Ok(Outcome::Failed) => Completion::Failed,
                Ok(Outcome::Unknown) | Err(_) => Completion::Unknown,
            };
            self.record(invoked, key, action, outcome);
        }
        self.check_shape(&response);
    }

    async fn look(&mut self, keys: Vec<Arc<str>>) {
        let (invoked, operations) = (now(), keys.iter().map(|key| txn::show(key)).collect());
        let response = txn::ask(&mut self.kv_client.connection, operations, TIMEOUT).await;
        if let Ok(Outcome::Ok(Some(rows))) = &response {
            let row = |(key, found): &(String, Option<Found>)| {
                (
                    key.clone(),
                    found.as_ref().map(|f| (f.value.to_string(), f.modify)),
                )
            };
            self.observations.txn_read(TxnRead {
                invoked,
                returned: now(),
                rows: rows.iter().map(row).collect(),
            });
            for (key, (named, found)) in keys.into_iter().zip(rows) {
                if *named != *key {
                    self.garbled(format!("a transaction shows {named} in place of {key}"));
                }
                self.versions
                    .insert(key.clone(), found.as_ref().map_or(0, |found| found.modify));
                let outcome = Completion::Read {
                    at: now(),
                    found: found.clone(),
                    headers: Default::default(),
                };
                self.record(
                    invoked,
                    key,
                    Action::Get {
                        mode: Mode::Default,
                    },
                    outcome,
                );
            }
        }
        self.check_shape(&response);
    }

    /// Records a malformed response.
    fn check_shape(&mut self, response: &TxnResponse) {
        if let Err(message) = response {
            self.garbled(message.clone());
        }
    }

    async fn clear(&mut self) {
        let invoked = now();
        let path = format!("/v1/kv/{PREFIX}?recurse");
        let replied = self
            .kv_client
            .connection
            .ask(Method::DELETE, &path, Bytes::new(), TIMEOUT)
            .await;
        let done = replied.is_ok_and(|reply| reply.status == 200);
        for key in self.keys.clone() {
            let outcome = if done {
                Completion::Wrote {
                    at: now(),
                    took: true,
                }
            } else {
                Completion::Unknown
            };
            self.record(invoked, key, Action::Delete, outcome);
        }
    }

    /// Writes a key that has no history.
    async fn unrecorded(&mut self, to: String) {
        let (value, path) = (self.next_value(), format!("/v1/kv/{to}"));
        drop(
            self.kv_client
                .connection
                .ask(
                    Method::PUT,
                    &path,
                    Bytes::copy_from_slice(value.as_bytes()),
                    TIMEOUT,
                )
                .await,
        );
    }

    fn record(&self, invoked: Nanos, key: Arc<str>, action: Action, outcome: Completion) {
        let asked = self.kv_client.connection.to().to_string().into();
        self.kv_client.recorder.operation(Operation {
            client: self.kv_client.client,
            asked,
            key,
            action,
            invoked,
            outcome,
        });
    }

    fn garbled(&self, message: String) {
        self.kv_client
            .recorder
            .malformed(Malformed { at: now(), message });
    }
}
