//! Persistence of check states, so that results that are still valid survive a restart.

use super::change::LocalError;
use super::effects::{Effects, FileChange, RecordFolder};
use super::record::{CheckState, LifeSign, SignOfLife, StoredRecord};
use super::registry::Local;
use muster_health::{self as health, CheckResult};
use muster_model::{CheckDefinition, Probe, Timestamp};
use std::sync::Arc;
use std::time::Duration;

/// Maximum downtime after which persisted check states are restored. An agent restarted in place is back within seconds
/// and must not hide healthy services. After a reboot they may not be up yet, so checks are critical until they run.
/// Status changes are persisted within about a second, so age counts from when the agent last ran, not from the check's
/// last change.
pub const FRESH: Duration = Duration::from_secs(60);

/// Minimum and maximum time between writes for a TTL check whose heartbeats do not change.
const REFRESH: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// How stale a persisted heartbeat may get. A TTL can be extended by this much across a crash.
fn refresh(ttl: Duration) -> Duration {
    (ttl / 4).clamp(REFRESH.0, REFRESH.1)
}

impl Local {
    pub(super) fn heartbeat(
        &mut self,
        wall: Timestamp,
        id: &str,
        verdict: CheckResult,
        effects: &mut Effects,
    ) -> Result<(), LocalError> {
        let check = self.check(id)?.clone();
        let Probe::Ttl { .. } = &check.definition.probe else {
            return Err(LocalError::NoTtl(id.to_owned()));
        };
        // Changes are persisted by `settle`.
        if check.status == verdict.status
            && check.output == verdict.output
            && self.state_is_old(wall, &check.definition)
        {
            self.keep_state(wall, id, effects);
        }
        effects.health.push(health::HealthInput::Heartbeat {
            check: id.into(),
            verdict,
        });
        Ok(())
    }

    /// Whether a TTL check's persisted heartbeat is due for a rewrite.
    pub(super) fn state_is_old(&self, wall: Timestamp, definition: &CheckDefinition) -> bool {
        let Probe::Ttl { ttl } = definition.probe else {
            return false;
        };
        match self.kept.get(definition.id.as_str()) {
            Some(at) => *at > wall || wall.since(*at) >= refresh(ttl),
            None => true,
        }
    }

    /// The record to write every few seconds, after any pending states: the agent is running and all states on disk are
    /// valid. `None` if there are no states.
    pub fn sign_of_life(&self, wall: Timestamp) -> Option<FileChange> {
        (!self.kept.is_empty()).then(|| {
            StoredRecord::Life(SignOfLife {
                at: wall,
                sign: LifeSign::Alive,
            })
            .write()
        })
    }

    pub(super) fn keep_state(&mut self, wall: Timestamp, id: &str, effects: &mut Effects) {
        if let Some(state) = self.state(id, wall) {
            effects.write(&StoredRecord::State(state));
            self.kept.insert(id.into(), wall);
        }
    }

    fn state(&self, id: &str, at: Timestamp) -> Option<CheckState> {
        let check = self
            .view
            .checks
            .get(id)
            .filter(|check| check.definition.probe != Probe::Maintenance)?;
        Some(CheckState {
            check: id.to_owned(),
            status: check.status,
            output: check.output.clone(),
            at,
        })
    }

    /// The writes for a graceful shutdown, in order. `left` returns a check's remaining TTL, or `None` if it has
    /// expired.
    pub fn rest(&self, wall: Timestamp, left: impl Fn(&str) -> Option<Duration>) -> Effects {
        let mut effects = Effects::default();
        for (id, check) in &self.view.checks {
            let at = match check.definition.probe.ttl() {
                Some(ttl) => left(id).map(|left| before(wall, ttl.saturating_sub(left))),
                None => Some(wall),
            };
            match at.and_then(|at| self.state(id, at)) {
                Some(state) => effects.write(&StoredRecord::State(state)),
                None => effects.remove(RecordFolder::States, id),
            }
        }
        effects.write(&StoredRecord::Life(SignOfLife {
            at: wall,
            sign: LifeSign::Rests,
        }));
        effects
    }

    /// A check's state from before the restart, if still valid. An unexpired TTL restarts, since clients could not
    /// update the check while the agent was down.
    pub(super) fn recall(
        &mut self,
        wall: Timestamp,
        definition: &CheckDefinition,
    ) -> Option<CheckResult> {
        let state = self.past.remove(definition.id.as_str())?;
        let holds = match definition.probe.ttl() {
            Some(ttl) => is_within(wall, state.at, ttl + self.unwritten(ttl)),
            None => is_within(
                wall,
                self.last_life
                    .map_or(state.at, |life| life.at.max(state.at)),
                FRESH,
            ),
        };
        if !holds {
            return None;
        }
        self.kept.insert(definition.id.as_str().into(), state.at);
        let state = Arc::unwrap_or_clone(state);
        Some(CheckResult {
            status: state.status,
            output: state.output,
        })
    }

    /// How much later than its persisted timestamp a check's last heartbeat may have been.
    fn unwritten(&self, ttl: Duration) -> Duration {
        match self.last_life.map(|life| life.sign) {
            Some(LifeSign::Rests) => Duration::ZERO,
            Some(LifeSign::Alive) | None => refresh(ttl),
        }
    }
}

/// Whether less than `time` has passed since `at`. False if the clock went back by more than that.
fn is_within(wall: Timestamp, at: Timestamp, time: Duration) -> bool {
    wall.since(at) < time && at.since(wall) < time
}

fn before(wall: Timestamp, time: Duration) -> Timestamp {
    let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    Timestamp::from_unix_nanos(wall.as_unix_nanos().saturating_sub(nanos))
}
