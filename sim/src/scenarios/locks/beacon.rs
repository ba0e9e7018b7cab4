//! A client that keeps a key with a TTL alive. It writes and refreshes it, sometimes stalls until it must have expired,
//! and sometimes makes it permanent and deletes it.

use super::recorder::LocksRecorder;
use crate::harness::workload::Connection;
use bytes::Bytes;
use hyper::Method;
use muster_runtime::sleep;
use sim_plan::{Plan, Schedule};
use sim_record::{Outcome, PlanSyntax, Prng};
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// A write waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(9);

struct Beacon {
    key: String,
    /// The same for every write, so that a late one cannot shorten a lifetime.
    ttl: Duration,
    rng: Prng,
    connection: Connection,
    plan: Arc<Plan>,
    recorder: LocksRecorder,
    written: u64,
}

/// Runs a beacon.
pub async fn keep_alive(mut schedule: Schedule, ttl: Duration, recorder: LocksRecorder) {
    let (key, plan) = (
        format!("beacon/{}", schedule.program().number),
        schedule.plan.clone(),
    );
    let mut beacon = Beacon {
        key,
        ttl,
        rng: schedule.rng(),
        connection: Connection::new(plan.servers[0]),
        plan,
        recorder,
        written: 0,
    };
    while let Some((step, rng)) = schedule.next().await {
        beacon.rng = rng;
        beacon.connection.turn_to(step.agent);
        if beacon.write().await == Outcome::Ok(()) {
            beacon.keep().await;
        }
    }
}

impl Beacon {
    fn works(&self) -> bool {
        self.recorder.passed() < self.plan.workload_end()
    }

    async fn pause(&mut self, from: u64, to: u64) {
        let pause = Duration::from_millis(self.rng.within(from..to));
        sleep::<Sim>(pause).await;
    }

    async fn write(&mut self) -> Outcome {
        self.written += 1;
        let value = self.value();
        let query = format!("ttl={}", self.ttl.words());
        self.sign(&query, Some(value)).await
    }

    /// The last value written.
    fn value(&self) -> String {
        format!("{}-{}", self.key, self.written)
    }

    async fn keep(&mut self) {
        let ttl = self.ttl.as_millis() as u64;
        for _ in 0..self.rng.within(1..15) {
            match self.rng.below(12) {
                // Stalls until the key has expired, or is about to.
                0 => self.pause(ttl * 8 / 10, ttl * 2 + 2_000).await,
                // Aims at the moment at which it expires.
                2 => self.pause(ttl - 20, ttl + 20).await,
                1 => return self.write_for_good().await,
                _ => self.pause(ttl / 4, ttl * 7 / 10).await,
            }
            if !self.works() || self.sign("ttl-refresh", None).await == Outcome::Failed {
                return;
            }
        }
    }

    /// Makes the key permanent. Well after the TTL, tries a create-only write, which must fail. Then deletes it.
    async fn write_for_good(&mut self) {
        let path = format!("/v1/kv/{}", self.key);
        let value = if self.rng.chance(500_000) {
            self.value()
        } else {
            "for good".to_owned()
        };
        if self
            .connection
            .ask(Method::PUT, &path, value.into(), TIMEOUT)
            .await
            .is_ok()
        {
            sleep::<Sim>(self.ttl + Duration::from_secs(2)).await;
            let fresh = Bytes::from_static(b"anew");
            drop(
                self.connection
                    .ask(Method::PUT, &format!("{path}?cas=0"), fresh, TIMEOUT)
                    .await,
            );
        }
        drop(
            self.connection
                .ask(Method::DELETE, &path, Bytes::new(), TIMEOUT)
                .await,
        );
    }

    async fn sign(&mut self, query: &str, value: Option<String>) -> Outcome {
        let (path, body) = (
            format!("/v1/kv/{}?{query}", self.key),
            value.unwrap_or_default(),
        );
        let answered = self
            .connection
            .ask(Method::PUT, &path, body.into(), TIMEOUT)
            .await;
        let outcome = match answered
            .as_ref()
            .map(|reply| (reply.status, reply.body.trim_ascii()))
        {
            Ok((200, b"true")) => Outcome::Ok(()),
            Ok((200, b"false")) => Outcome::Failed,
            Ok((500, _)) | Err(_) => Outcome::Unknown,
            Ok((status, body)) => {
                self.recorder.malformed(format!(
                    "a key with a TTL was answered {status} {}",
                    body.escape_ascii()
                ));
                Outcome::Unknown
            }
        };
        if outcome == Outcome::Unknown {
            self.connection = Connection::new(*self.rng.pick(&self.plan.agents()));
        }
        outcome
    }
}
