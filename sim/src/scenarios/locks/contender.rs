//! A client that contends for a lock. It creates a session, acquires the lock and writes with its fencing token.
//! Sometimes it stalls until it must have lost the lock, and keeps writing to test the fence.

use super::recorder::{LocksRecorder, now};
use crate::harness::run::current_plan;
use crate::harness::workload::{Connection, NoReply, Reply};
use bytes::Bytes;
use hyper::Method;
use muster_model::{Key, LockToken, SessionId};
use muster_runtime::sleep;
use serde_json::{Value, json};
use sim_invariants::locks::observed::{Fenced, Taken};
use sim_plan::{Op, Schedule, SessionEnd};
use sim_record::{Outcome, PlanSyntax, Prng};
use sim_world::runtime::Sim;
use std::time::Duration;

/// A write waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(9);
/// How far before or after a session's deadline a renewal that aims at it is sent.
const AIM_SPREAD: Duration = Duration::from_millis(20);

struct Contender {
    number: u32,
    rng: Prng,
    connection: Connection,
    until: Duration,
    recorder: LocksRecorder,
    written: u64,
}

struct OwnSession {
    id: SessionId,
    ttl: Duration,
    renewed: u64,
}

/// Runs a contender.
pub async fn contend(mut schedule: Schedule, recorder: LocksRecorder) {
    let (number, until, mut written) = (schedule.program().number, schedule.plan.workload_end(), 0);
    while let Some((step, rng)) = schedule.next().await {
        let Op::Lock(lock, ttl, delay, end) = step.op else {
            unreachable!("plans are checked for the operations of their programs")
        };
        let mut contender = Contender {
            number,
            rng,
            connection: Connection::new(step.agent),
            until,
            recorder: recorder.clone(),
            written,
        };
        if let Some(mine) = contender.create(ttl, delay, end).await {
            contender.live(lock.into(), mine).await;
        }
        written = contender.written;
    }
}

impl Contender {
    fn works(&self) -> bool {
        self.recorder.passed() < self.until
    }

    async fn pause(&mut self, from: u64, to: u64) {
        let pause = Duration::from_millis(self.rng.within(from..to));
        sleep::<Sim>(pause).await;
    }

    async fn put(&mut self, path: &str, body: impl Into<Bytes>) -> Result<Reply, NoReply> {
        self.connection
            .ask(Method::PUT, path, body.into(), TIMEOUT)
            .await
    }

    async fn create(
        &mut self,
        ttl: Duration,
        delay: Duration,
        end: SessionEnd,
    ) -> Option<OwnSession> {
        let mut body = json!({"Name": format!("c{}", self.number), "TTL": ttl.words(), "LockDelay": delay.words(), "Behavior": end.word()});
        if self.rng.chance(500_000) {
            body["NodeChecks"] = json!([]);
        }
        let reply = self
            .put("/v1/session/create", body.to_string())
            .await
            .ok()?;
        let id = match (reply.status, serde_json::from_slice::<Value>(&reply.body)) {
            (200, Ok(made)) => made["ID"].as_str().and_then(|id| SessionId::parse(id).ok()),
            // Without a leader, or before the agent's node is in the catalog.
            (500, _) => return None,
            (_, _) => None,
        };
        if id.is_none() {
            self.recorder.malformed(format!(
                "session/create {body} was answered {} {}",
                reply.status,
                reply.body.escape_ascii()
            ));
        }
        Some(OwnSession {
            id: id?,
            ttl,
            renewed: now(),
        })
    }

    /// Tries to acquire a lock until the session is lost or the client gives up.
    async fn live(&mut self, lock: u64, mut mine: OwnSession) {
        for _ in 0..self.rng.within(5..40) {
            if !self.works() || !self.renew_if_due(&mut mine).await {
                return;
            }
            let path = format!("/v1/kv/lock/{lock}?acquire={}", mine.id);
            let body = format!("c{}", self.number);
            match self.put(&path, body).await {
                Ok(reply) if reply.status == 200 && reply.body.trim_ascii() == b"true" => {
                    if let Some(token) = self.token(lock, &mine).await {
                        self.work(lock, &mut mine, &token).await;
                        return self.unlock(lock, &mine).await;
                    }
                }
                Ok(reply) if reply.status == 200 => self.pause(100, 1_200).await,
                Ok(_) | Err(_) => self.pause(200, 1_000).await,
            }
        }
        self.unlock(lock, &mine).await;
    }

    /// The fencing token, if the key shows our session as its holder.
    async fn token(&mut self, lock: u64, mine: &OwnSession) -> Option<LockToken> {
        let reply = self
            .connection
            .ask(
                Method::GET,
                &format!("/v1/kv/lock/{lock}"),
                Bytes::new(),
                TIMEOUT,
            )
            .await
            .ok()?;
        if reply.status != 200 {
            return None;
        }
        let rows: Value = serde_json::from_slice(&reply.body).ok()?;
        let row = &rows[0];
        if row["Session"]
            .as_str()
            .and_then(|session| SessionId::parse(session).ok())
            != Some(mine.id)
        {
            return None;
        }
        let (create_index, lock_index) = (row["CreateIndex"].as_u64()?, row["LockIndex"].as_u64()?);
        let token = LockToken {
            session: mine.id,
            key: Key::new(format!("lock/{lock}").as_bytes()),
            create_index,
            lock_index,
        };
        self.recorder.taken(Taken {
            token: token.clone(),
            returned: now(),
        });
        Some(token)
    }

    async fn work(&mut self, lock: u64, mine: &mut OwnSession, token: &LockToken) {
        for _ in 0..self.rng.within(2..12) {
            if self.rng.chance(120_000) {
                self.stall(mine).await;
            } else if !self.renew_if_due(mine).await && self.rng.chance(500_000) {
                return;
            }
            self.write(lock, token).await;
            if self.rng.chance(400_000) {
                self.verify(token).await;
            }
            self.pause(20, 900).await;
        }
    }

    /// Usually until the session has expired. Otherwise until about its deadline, where a renewal races the expiry.
    async fn stall(&mut self, mine: &mut OwnSession) {
        let late = Duration::from_millis(self.rng.within(0..8_000));
        if late < Duration::from_secs(6) {
            return sleep::<Sim>(mine.ttl * 2 + late).await;
        }

        let life = mine.ttl.mul_f64(current_plan().session_ttl_multiplier());
        let window = life.saturating_sub(AIM_SPREAD)..life + AIM_SPREAD;
        let renew_after = self.rng.duration(&window);
        let passed = Duration::from_nanos(now() - mine.renewed);

        sleep::<Sim>(renew_after.saturating_sub(passed)).await;
        self.renew_if_due(mine).await;
    }

    async fn write(&mut self, lock: u64, token: &LockToken) {
        self.written += 1;
        let value = format!("{}-{}", self.number, self.written);
        let fenced = Fenced {
            token: token.clone(),
            value: value.clone(),
            invoked: now(),
            outcome: Outcome::Unknown,
        };
        let number = self.recorder.fenced(fenced);
        let outcome = match self
            .put(&format!("/v1/kv/guarded/{lock}?fence={token}"), value)
            .await
        {
            Ok(reply) if reply.status == 200 => Outcome::Ok(()),
            Ok(reply) if reply.status == 409 => Outcome::Failed,
            Ok(reply) if reply.status == 500 => Outcome::Unknown,
            Ok(reply) => {
                self.recorder.malformed(format!(
                    "a fenced write was answered {} {}",
                    reply.status,
                    reply.body.escape_ascii()
                ));
                Outcome::Unknown
            }
            Err(_) => Outcome::Unknown,
        };
        self.recorder.fenced_finished(number, outcome);
    }

    async fn verify(&mut self, token: &LockToken) {
        let path = format!("/v1/lock/verify?token={token}");
        let asking = self
            .connection
            .ask(Method::GET, &path, Bytes::new(), TIMEOUT);
        let _checked_by_the_model = asking.await;
    }

    /// Returns whether the session may still exist.
    async fn renew_if_due(&mut self, mine: &mut OwnSession) -> bool {
        let due = mine.renewed + mine.ttl.as_nanos() as u64 / 2;
        if now() < due {
            return true;
        }

        let invoked = now();
        let answered = self
            .put(&format!("/v1/session/renew/{}", mine.id), Bytes::new())
            .await;
        let status = answered.ok().map(|reply| reply.status);

        if status == Some(200) {
            mine.renewed = invoked;
        }
        status != Some(404)
    }

    /// Releases the lock in a random way, or not at all.
    async fn unlock(&mut self, lock: u64, mine: &OwnSession) {
        match self.rng.below(4) {
            0 => {}
            1 => drop(
                self.put(&format!("/v1/session/destroy/{}", mine.id), Bytes::new())
                    .await,
            ),
            _ => drop(
                self.put(
                    &format!("/v1/kv/lock/{lock}?release={}", mine.id),
                    Bytes::new(),
                )
                .await,
            ),
        }
    }
}
