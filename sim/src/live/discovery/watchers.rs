//! The watchers, and the writers of the keys and of the tag.
//!
//! A blocking query is most likely to miss a write that arrives while the query begins to wait, and any later write
//! would repair that. So a writer writes twice: the first write makes the watchers send new queries, and the second
//! races with those. Then it writes nothing until they have caught up.

use super::DiscoveryRun;
use super::evidence::{SightedBy, SightedRow, Sighting, WatchedResult, WatcherRole};
use crate::live::http::LiveConnection;
use crate::live::{TICK, nanos_of};
use muster_checker::{Action, Index, Mode, Nanos, Outcome};
use sim_record::Prng;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Watchers of a slow cluster spend at most this part of their bound between two queries.
const MAX_RACE_DELAY_PART: u32 = 10;
/// How often a writer looks whether its watchers have caught up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(5);
/// After this long all servers may have been restarted, and a write would hide what they have lost.
const REREAD_AFTER: Duration = Duration::from_secs(1);
/// A query's `wait`, and a writer's longest pause, in multiples of the bound. A query that ends by its `wait` would
/// hide a missed change.
const WAIT_FACTOR: u32 = 3;

/// The last response of a watcher, or of a writer's read.
#[derive(Debug, Clone, Default)]
pub(super) struct HeldResult {
    index: Index,
    rows: Vec<SightedRow>,
}

impl DiscoveryRun<'_> {
    /// Follows one result. It ends only by being dropped.
    pub(super) async fn watch(&self, number: usize, role: WatcherRole) {
        let wait = WAIT_FACTOR * self.settings.bounds.notify;
        // A server adds up to a 16th to the wait.
        let timeout = wait + wait / 16 + self.run.settings.access.timeout;
        let mut connection = self.run.connect(role.agent).with_timeout(timeout);
        let mut rng = Prng::new(self.run.settings.seed, "watcher", number as u64);
        let mode = if role.is_stale { "stale&" } else { "" };

        let mut index = 0;
        loop {
            let parameters = format!("{mode}index={index}&wait={}ms&", wait.as_millis());
            let by = SightedBy::Watcher(number);
            let sighted = self.sight(&mut connection, role.agent, by, role.result, &parameters);
            let Some(sighting) = sighted.await else {
                sleep(RETRY_DELAY).await;
                continue;
            };

            let has_advanced = sighting.index > index;
            // A query with the index 0 would not block.
            index = sighting.index.max(1);
            self.held.borrow_mut()[number] = HeldResult {
                index: sighting.index,
                rows: sighting.rows,
            };

            // Spreads the next queries over the time in which the second write is applied.
            let latency = self.write_latencies.borrow().get(&role.result).copied();
            let latest = (latency.unwrap_or_default() * 5 / 4)
                .min(self.settings.bounds.notify / MAX_RACE_DELAY_PART);
            let delay = Duration::from_nanos(rng.below(nanos_of(latest) + 1));

            // A server that never blocks must not be flooded.
            sleep(if has_advanced { delay } else { RETRY_DELAY }).await;
        }
    }

    /// Changes the tag until the run is over.
    pub(super) async fn write_tag(&self, period: Duration) {
        let agent = self.agents[0];
        let mut connection = self.run.connect(agent);
        self.note_attempt(agent, self.names.tagged());

        for tag in (0..).step_by(2) {
            let began = Instant::now();
            if self.change_tag(&mut connection, agent, tag).await.is_some()
                && let Some(latest) = self.change_tag(&mut connection, agent, tag + 1).await
            {
                self.wait_for_watchers(WatchedResult::Tagged, &latest).await;
            }

            if !self
                .run
                .pause(period.saturating_sub(began.elapsed()).max(RETRY_DELAY))
                .await
            {
                return;
            }
        }
    }

    /// Sets the tag, and reads until the catalog has it. An agent may respond before it has synced.
    async fn change_tag(
        &self,
        connection: &mut LiveConnection,
        agent: usize,
        tag: u64,
    ) -> Option<HeldResult> {
        let result = WatchedResult::Tagged;
        let sent = Instant::now();
        self.names.set_tag(connection, tag).await.ok()?;

        loop {
            let latency = sent.elapsed();
            let Sighting { index, rows, .. } = self.read(connection, agent, result).await?;
            if rows.iter().any(|row| *row.value == tag.to_string()) {
                self.write_latencies.borrow_mut().insert(result, latency);
                return Some(HeldResult { index, rows });
            }

            // The delay doubles, so a slow sync costs few reads.
            if latency > self.settings.bounds.notify || !self.run.pause(latency).await {
                return None;
            }
        }
    }

    /// Writes one key until the run is over. Its requests are part of the history.
    pub(super) async fn write_key(&self, number: u32, period: Duration) {
        let result = WatchedResult::Key(number);
        let run = self.run;
        let key = run.key(0, number);
        let mut rng = Prng::new(run.settings.seed, "writer", number.into());
        let mut connections = Vec::from_iter(self.agents.iter().map(|agent| run.connect(*agent)));

        let mut written = 0;
        while !run.is_over.get() {
            let began = Instant::now();
            let turn = rng.below(connections.len() as u64) as usize;
            let connection = &mut connections[turn];

            let Some(latest) = self.read_key(connection, self.agents[turn], number).await else {
                run.pause(RETRY_DELAY).await;
                continue;
            };
            let read_at = Instant::now();
            self.wait_for_watchers(result, &latest).await;
            if !run.pause(period.saturating_sub(began.elapsed())).await {
                return;
            }
            if read_at.elapsed() > REREAD_AFTER
                && self
                    .read_key(connection, self.agents[turn], number)
                    .await
                    .is_none()
            {
                continue;
            }

            for _ in 0..2 {
                written += 1;
                let action = match rng.chance(100_000) {
                    true => Action::Delete,
                    false => Action::Put {
                        value: format!("{number}-{written}").into(),
                    },
                };

                let write = run.perform(number, connection, key.clone(), action).await;
                let Some(returned) = write.returned() else {
                    break;
                };
                let latency = Duration::from_nanos(returned - write.invoked);
                self.write_latencies.borrow_mut().insert(result, latency);
            }
        }
    }

    /// Reads a key for the history, and as a witness of its last change.
    async fn read_key(
        &self,
        connection: &mut LiveConnection,
        agent: usize,
        number: u32,
    ) -> Option<HeldResult> {
        let key = self.run.key(0, number);
        let action = Action::Get {
            mode: Mode::Default,
        };
        let read = self.run.perform(number, connection, key, action).await;
        let Outcome::Read { at, found, headers } = read.outcome else {
            return None;
        };

        let rows = Vec::from_iter(found.map(|found| SightedRow {
            number,
            modify: found.modify,
            value: found.value,
        }));
        self.record(Sighting {
            agent,
            by: SightedBy::Read,
            result: WatchedResult::Key(number),
            sent: read.invoked,
            returned: at,
            index: headers.index,
            rows: rows.clone(),
        });
        Some(HeldResult {
            index: headers.index,
            rows,
        })
    }

    /// Waits until the watchers of a result have its `latest` state, or have had their time.
    ///
    /// Keys with an even number also wait for an agent that does not serve, to see whether its watchers catch up after
    /// the fault. The others and the tag go on changing during it.
    async fn wait_for_watchers(&self, result: WatchedResult, latest: &HeldResult) {
        let waits_out_faults =
            matches!(result, WatchedResult::Key(number) if number.is_multiple_of(2));
        let bound = self.settings.bounds.notify;
        let known = self.run.now();
        let longest = nanos_of(WAIT_FACTOR * bound);

        // The judge's periods end with the request of the last probe, so the margin is above their interval.
        let allowed = nanos_of(bound + 10 * TICK);
        let is_awaited = |role: &WatcherRole, held: &HeldResult, now: Nanos| {
            let is_behind =
                role.result == result && held.index < latest.index && held.rows != latest.rows;

            is_behind
                && match self.serving_since[role.agent].get() {
                    Some(since) => now < since.max(known) + allowed,
                    None => waits_out_faults,
                }
        };
        let is_any_awaited = |now| {
            let evidence = self.evidence.borrow();
            let held = self.held.borrow();
            let mut watchers = evidence.watchers.iter().zip(held.iter());
            now < known + longest && watchers.any(|(role, held)| is_awaited(role, held, now))
        };

        while is_any_awaited(self.run.now()) && self.run.pause(CATCH_UP_INTERVAL).await {}
    }
}
