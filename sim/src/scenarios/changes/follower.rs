//! A client that subscribes to a change stream. It resumes at any agent, rereads after a gap, sometimes reads slowly,
//! and sometimes asks for a future index.

use super::plan::RARE;
use super::recorder::{ChangesRecorder, now};
use super::sse::{self, SseReader};
use crate::harness::workload::{Connection, NextChunk, ResponseStream, calls};
use bytes::Bytes;
use hyper::Method;
use muster_checker::Nanos;
use muster_model::Index;
use muster_model::simulation::is_planted;
use muster_runtime::sleep;
use sim_invariants::changes::observed::{
    FeedEvent, FollowedStream, Freshness, Reread, ResumeRequest, ResumeResult,
};
use sim_plan::{Plan, Schedule};
use sim_record::{HostId, Prng};
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the response headers. A read waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(9);
/// Idle timeout. A live agent sends a keep-alive every 15 s. The subscriber sends nothing, so it would not otherwise
/// notice that the agent's host lost power.
const SILENCE: Duration = Duration::from_secs(20);

struct Follower {
    number: u64,
    prefix: Arc<str>,
    rng: Prng,
    plan: Arc<Plan>,
    observations: ChangesRecorder,
    /// The index up to which it has every change; `None` before the first stream.
    position: Option<Index>,
    /// The index to resume at after a pending reread.
    missed: Option<Index>,
}

/// Runs one subscriber.
pub async fn follow(schedule: Schedule, prefix: Arc<str>, observations: ChangesRecorder) {
    let (number, rng, plan) = (
        schedule.program().number.into(),
        schedule.rng(),
        schedule.plan,
    );
    let mut follower = Follower {
        number,
        prefix,
        rng,
        plan,
        observations,
        position: None,
        missed: None,
    };
    while follower.left() > Duration::ZERO {
        match follower.missed {
            Some(resume) => follower.reread(resume).await,
            None => follower.listen().await,
        }
        let backoff = Duration::from_millis(follower.rng.within(5..800)).min(follower.left());
        sleep::<Sim>(backoff).await;
    }
}

impl Follower {
    fn left(&self) -> Duration {
        super::plan::end(&self.plan).saturating_sub(self.observations.passed())
    }

    /// Whether the writes have ended, after which it only listens.
    fn is_late(&self) -> bool {
        self.observations.passed() >= super::plan::until(&self.plan)
    }

    /// The longest that it stays on one stream, in milliseconds. On a quiet prefix this exceeds the keep-alive
    /// interval.
    fn longest(&self) -> u64 {
        if *self.prefix == *RARE {
            40_000
        } else {
            15_000
        }
    }

    fn agent(&mut self) -> HostId {
        *self.rng.pick(&self.plan.agents())
    }

    /// The index to resume at: its position, or occasionally a future one.
    fn named(&mut self) -> Option<Index> {
        let position = self.position?;
        let ahead = if !self.is_late() && self.rng.chance(100_000) {
            self.rng.within(1..60)
        } else {
            0
        };
        Some(position + ahead)
    }

    async fn listen(&mut self) {
        let (asked, named) = (self.agent(), self.named());
        let mode = *self.rng.pick(&["", "", "&stale", "&consistent"]);
        let mut path = format!("/v1/kv/{}?stream{mode}", self.prefix);
        let mut headers = Vec::new();
        match named {
            // Like a reconnecting browser, whose URL still has an older index.
            Some(named) if self.rng.chance(500_000) => {
                path.push_str(&format!("&index={}", self.rng.below(named + 1)));
                headers.push(("last-event-id", named.to_string()));
            }
            Some(named) => path.push_str(&format!("&index={named}")),
            None => {}
        }
        let invoked = now();
        let Ok(feed) = Connection::follow(asked, &path, &headers, TIMEOUT.min(self.left())).await
        else {
            return;
        };
        let start = feed
            .headers
            .get("x-consul-index")
            .and_then(|text| text.to_str().ok()?.parse().ok());
        self.note_answer(named, mode, invoked, feed.status);
        let from = match (feed.status, named.or(start)) {
            (200, Some(from)) => from,
            (500, _) => return,
            // Its position never existed, because it once asked for a future index. Start over.
            (400, Some(from)) if self.position == Some(from) => return self.position = None,
            (400, Some(_)) => return,
            (status, from) => {
                return self
                    .observations
                    .malformed(format!("a stream was answered {status} {from:?}"));
            }
        };
        let mut followed = FollowedStream {
            follower: self.number,
            asked,
            prefix: self.prefix.to_string(),
            from,
            opened: now(),
            events: Vec::new(),
            silent: None,
            until: 0,
        };
        self.position = Some(from);
        self.read_stream(feed, &mut followed).await;
        followed.until = now();
        self.observations.followed(followed);
    }

    fn note_answer(&self, named: Option<Index>, mode: &str, invoked: Nanos, status: u16) {
        let answer = match status {
            200 => ResumeResult::Taken,
            400 => ResumeResult::Refused,
            _ => return,
        };
        let freshness = if mode == "&stale" {
            Freshness::Stale
        } else {
            Freshness::Current
        };
        let named = named.map(|index| ResumeRequest {
            index,
            freshness,
            invoked,
            returned: now(),
            answer,
        });
        named
            .into_iter()
            .for_each(|named| self.observations.named(named));
    }

    /// Reads events until its time is up or the stream ends.
    async fn read_stream(&mut self, mut feed: ResponseStream, followed: &mut FollowedStream) {
        let mut enough = if self.is_late() {
            super::plan::end(&self.plan)
        } else {
            Duration::from_millis(self.rng.within(200..self.longest()))
        };
        let begun = self.observations.passed();
        let slow = !self.is_late() && self.rng.chance(200_000);
        let mut reader = SseReader::default();
        let mut spoke = now();
        loop {
            let passed = self.observations.passed() - begun;
            let timeout = enough.saturating_sub(passed).min(self.left());
            if timeout.is_zero() {
                return;
            }

            let position = self.position.unwrap_or(followed.from);
            let path = format!("/v1/kv/{}?stream&recurse&index={position}", self.prefix);
            let wait = calls::begin(followed.asked, "GET", &path);
            let chunk = feed.more(timeout.min(SILENCE)).await;
            calls::end_stream_wait(wait, followed.opened);

            let bytes = match chunk {
                NextChunk::Bytes(bytes) => bytes,
                NextChunk::Nothing if timeout > SILENCE && is_planted("patient-follower") => {
                    // Its planned hang-up would act as an idle timeout.
                    enough = super::plan::end(&self.plan);
                    continue;
                }
                NextChunk::Nothing if timeout > SILENCE => return followed.silent = Some(spoke),
                NextChunk::Nothing | NextChunk::Over => return,
            };
            spoke = now();
            let events = match reader.take(&bytes) {
                Ok(events) => events,
                Err(why) => {
                    return self
                        .observations
                        .malformed(format!("{} sent a follower {why}", followed.asked));
                }
            };
            for event in events {
                self.note(&event);
                followed.events.push((now(), event));
            }
            if slow {
                sleep::<Sim>(Duration::from_millis(self.rng.within(50..1_500)).min(self.left()))
                    .await;
            }
        }
    }

    fn note(&mut self, event: &FeedEvent) {
        match event {
            FeedEvent::Change { id, .. } | FeedEvent::Alive { id } => self.position = Some(*id),
            FeedEvent::Gap { resume, .. } => {
                self.position = Some(*resume);
                self.missed = Some(*resume);
            }
        }
    }

    async fn reread(&mut self, resume: Index) {
        let mut connection = Connection::new(self.agent());
        let path = format!("/v1/kv/{}?recurse", self.prefix);
        let Ok(reply) = connection
            .ask(Method::GET, &path, Bytes::new(), TIMEOUT.min(self.left()))
            .await
        else {
            return;
        };
        let rows = match reply.status {
            200 => sse::rows(&reply.body),
            404 => Ok(Default::default()),
            500 => return,
            status => Err(format!("status {status}")),
        };
        match rows {
            Ok(rows) => {
                self.missed = None;
                self.observations.reread(Reread {
                    prefix: self.prefix.to_string(),
                    resume,
                    rows,
                    returned: now(),
                });
            }
            Err(why) => self
                .observations
                .malformed(format!("keys were reread as {why}")),
        }
    }
}
