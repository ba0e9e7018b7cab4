//! Q11: a TTL or lock-delay ends neither early nor late, and a renewal succeeds exactly while it runs. Time in which
//! the leader was frozen does not count, since nobody could renew then.

use super::excuses::{Duty, LAG};
use super::history::Moment;
use super::pattern::ModelResponse;
use super::{ApiCall, ApiRun, ModelHistory, PRIMARY, SECOND};
use crate::catalog::truth::{at_least, at_most};
use crate::state_model::{Permissions, StateModel};
use muster_checker::Nanos;
use muster_model::{Key, SessionId};
use muster_state::Command;
use muster_state::timers::{Span, Timer};
use sim_record::impairment::overlap;
use sim_record::judgements::{judged, judges};
use sim_record::{HostId, Impairment, Violation};
use std::ops::Range;

const ID: &str = "Q11-timers";

/// The leader notices a freeze with this resolution.
const STALL_RESOLUTION: Nanos = 3 * SECOND / 2;

/// How late a session may expire: the guaranteed margin, and one commit.
const MAX_SESSION_DELAY: Nanos = 3 * SECOND / 4;

/// One run of a timer, from the entry that set it to the one that removed or reset it.
struct TimerRun<'a> {
    run: &'a ApiRun,
    datacenter: &'a str,
    history: &'a ModelHistory,
    timer: &'a Timer,
    span: Span,
    set: &'a Moment,
    ended: Option<&'a Moment>,
}

pub(super) fn violations(run: &ApiRun) -> Vec<Violation> {
    let mut found: Vec<Violation> = run
        .calls
        .iter()
        .filter_map(|call| wrong_renewal(run, call))
        .collect();
    for (datacenter, history) in &run.datacenters {
        for (place, (before, set)) in history.steps().enumerate() {
            let is_new = |(timer, span): &(&Timer, &Span)| {
                set.model.replaced().is_some() || before.model.timers().get(timer) != Some(span)
            };
            for (timer, span) in set.model.timers().iter().filter(is_new) {
                let ends = |later: &&Moment| {
                    later.model.replaced().is_some()
                        || later.model.timers().get(timer) != Some(span)
                };
                let timer = TimerRun {
                    run,
                    datacenter,
                    history,
                    timer,
                    span: *span,
                    set,
                    ended: history.moments[place + 2..].iter().find(ends),
                };
                found.extend(timer.early().or_else(|| timer.late()));
            }
        }
    }
    found
}

fn renewed_by(call: &ApiCall) -> Option<Timer> {
    match call.url.path.strip_prefix("session/renew/") {
        Some(id) => SessionId::parse(id).ok().map(Timer::Session),
        None => call
            .url
            .has("ttl-refresh")
            .then(|| Timer::Key(Key::from(call.url.path.trim_start_matches("kv/")))),
    }
}

fn wrong_renewal(run: &ApiRun, call: &ApiCall) -> Option<Violation> {
    let timer = renewed_by(call)?;
    let response = |model: &StateModel, may: &Option<Permissions>| match (may, &timer) {
        (Some(may), Timer::Session(id)) => ModelResponse::status(match model.sessions.get(id) {
            None => 404,
            Some(session) if may.writes("session", session.spec.node.as_str()) => 200,
            Some(_) => 403,
        }),
        (Some(may), Timer::Key(key)) if may.writes("key", &String::from_utf8_lossy(key)) => {
            ModelResponse::ok(model.timers().contains_key(&timer))
        }
        _ => ModelResponse::status(403),
    };

    let permissions = run.permissions_of(call);
    let states = run.states(call, call.datacenter());
    let expected = states.flat_map(|it| permissions.iter().map(|may| response(&it.model, may)));
    super::reads::judge(run, call, expected)
}

impl TimerRun<'_> {
    fn life(&self) -> Nanos {
        let multiplier = match self.timer {
            Timer::Session(_) => self.run.session_ttl_multiplier,
            Timer::Key(_) | Timer::LockDelay(_) => 1.0,
        };
        self.span.length.mul_f64(multiplier).as_nanos() as Nanos
    }

    fn renewals(&self) -> impl Iterator<Item = &ApiCall> {
        self.run.calls.iter().filter(|call| {
            call.method == "PUT"
                && renewed_by(call).as_ref() == Some(self.timer)
                && call.datacenter() == self.datacenter
        })
    }

    fn early(&self) -> Option<Violation> {
        let entry = self.ended?.entry.as_ref()?;
        let Command::Expire(expired) = entry.whole.as_deref()? else {
            return None;
        };
        expired.iter().find(|expiry| expiry.timer == *self.timer)?;
        let leader = self
            .history
            .elections
            .iter()
            .find(|role| role.term == entry.term)?;
        // A later request may have renewed a new key of the same name.
        let is_before = |call: &ApiCall| {
            matches!(self.timer, Timer::Session(_)) && call.time.start < entry.at
                || call.time.end < entry.at
        };
        let has_renewed = |call: &&ApiCall| {
            call.response
                .as_ref()
                .is_some_and(|it| it.status == 200 && it.body != false)
                && is_before(call)
        };
        let start = self
            .renewals()
            .filter(has_renewed)
            .map(|call| call.time.start)
            .fold(self.set.at.max(leader.at), Nanos::max);
        let ran = entry.at.saturating_sub(start).saturating_sub(self.frozen(
            leader.server,
            start,
            entry.at,
        ));
        let message = format!(
            "{:?} ended after {} ms, and {} ms are guaranteed",
            self.timer,
            ran / 1_000_000,
            self.life() / 1_000_000
        );

        judged(ID, 1);
        (ran < at_least(self.life())).then_some(Violation {
            id: ID,
            message,
            at: entry.at,
        })
    }

    /// The longest freeze of a host between two times. An entry that was proposed before a freeze is applied after it.
    fn frozen(&self, host: HostId, from: Nanos, to: Nanos) -> Nanos {
        let pauses = self
            .run
            .availability
            .times_of(|what| what == Impairment::Paused(host));
        let within = pauses.map(|time| time.end.min(to).saturating_sub(time.start.max(from)));
        within.max().unwrap_or(0).saturating_sub(STALL_RESOLUTION)
    }

    fn late(&self) -> Option<Violation> {
        let end = self.ended.map_or(self.run.end, |moment| moment.at);

        // A renewal that nobody has requested prolongs nothing.
        let requested = self.renewals().map(|call| call.time.start).min();
        let arrivals = self.history.renewals.iter().filter(|(at, timer)| {
            timer == self.timer && *at < end && requested.is_some_and(|first| first <= *at)
        });
        let renewed = arrivals.map(|(at, _)| *at).fold(self.set.at, Nanos::max);

        let margin = match self.timer {
            Timer::Session(_) => MAX_SESSION_DELAY,
            Timer::Key(_) | Timer::LockDelay(_) => LAG,
        };
        // Each entry takes a leadership check and a commit.
        let entries = 1 + self.full_entries(renewed + at_least(self.life())..end);
        let allowed = at_most(self.life()) + margin + entries * 2 * self.run.round_trip;
        let Some(start) = end.checked_sub(allowed).filter(|start| *start > renewed) else {
            judged(ID, 1);
            return None;
        };

        let message = format!(
            "{:?} of {:?} has not ended, although nobody renews it",
            self.timer, self.span.length
        );
        judges(ID, self.had_working_leader(&(start..end))).then_some(Violation {
            id: ID,
            message,
            at: end,
        })
    }

    /// How many entries of expiries had no room for this timer in `time`.
    fn full_entries(&self, time: Range<Nanos>) -> u64 {
        if !self.run.has_single_expiries {
            return 0;
        }

        let moments = self.history.moments.iter();
        let commands = moments
            .filter(|moment| time.contains(&moment.at))
            .filter_map(|moment| moment.entry.as_ref()?.whole.as_deref());
        commands
            .filter(|it| matches!(it, Command::Expire(_)))
            .count() as u64
    }

    /// Whether one leader could commit without delay throughout `time`. A new one starts all timers again.
    fn had_working_leader(&self, time: &Range<Nanos>) -> bool {
        let mut elections = self.history.elections.iter();
        let Some(leader) = elections.rfind(|role| role.at <= time.end) else {
            return false;
        };

        if self.datacenter != PRIMARY {
            let duty = Duty::KeepTimeLimits;
            return self.run.owes(duty, leader.server, self.datacenter, time);
        }
        let delays = self.run.availability.delayed_commits();
        leader.at <= time.start && !delays.iter().any(|delay| overlap(delay, time))
    }
}
