//! The true health of an instance, from its endpoint's behaviour, its heartbeats and the requests about it.

use super::observed::{CatalogObservations, Heartbeat, Instance, InstanceOp, InstanceRequest};
use muster_checker::Nanos;
use muster_model::CheckStatus;
use sim_plan::catalog::{EndpointBehavior, Probe};
use sim_record::Outcome;

/// The hosts' clocks, which time the checks, are off by at most one part in this many.
pub const DRIFT: Nanos = 10;

/// A span on a slow clock.
pub fn at_most(span: Nanos) -> Nanos {
    span + span / DRIFT
}

/// A span on a fast clock.
pub fn at_least(span: Nanos) -> Nanos {
    span - span / DRIFT
}

/// One instance with its observations.
pub struct GroundTruth<'a> {
    /// Index into [`CatalogObservations::instances`].
    pub number: usize,
    /// The instance as registered.
    pub instance: &'a Instance,
    seen: &'a CatalogObservations,
}

/// A period in which an instance was truly unhealthy or deregistered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnhealthySpan {
    /// When the instance became unhealthy.
    pub from: Nanos,
    /// The deadline by which every view must reflect it.
    pub seen_by: Nanos,
    /// When it may have recovered.
    pub to: Nanos,
    /// The cause, for messages.
    pub why: String,
    /// The mildest status that its check may report then.
    pub least: CheckStatus,
}

/// Time allowed for a check result to get from the agent to every healthy server.
pub const SPREAD: Nanos = 1_000_000_000;

impl<'a> GroundTruth<'a> {
    /// The ground truth of every instance.
    pub fn all(seen: &'a CatalogObservations) -> impl Iterator<Item = GroundTruth<'a>> {
        seen.instances
            .iter()
            .enumerate()
            .map(move |(number, instance)| GroundTruth {
                number,
                instance,
                seen,
            })
    }

    fn behavior_changes(&self) -> Vec<(Nanos, EndpointBehavior)> {
        self.seen
            .behavior_changes
            .iter()
            .filter(|turn| turn.instance == self.number)
            .map(|turn| (turn.at, turn.behavior))
            .collect()
    }

    /// The instance's TTL updates.
    pub fn heartbeats(&self) -> impl Iterator<Item = &'a Heartbeat> {
        let number = self.number;
        self.seen
            .heartbeats
            .iter()
            .filter(move |heartbeat| heartbeat.instance == number)
    }

    /// The requests to the agent about this instance.
    pub fn orders(&self) -> impl Iterator<Item = &'a InstanceRequest> {
        let number = self.number;
        self.seen
            .orders
            .iter()
            .filter(move |order| order.instance == number)
    }

    /// The periods in which it must not be shown as passing, each with its deadline.
    pub fn unhealthy_spans(&self) -> Vec<UnhealthySpan> {
        let mut bad = match self.instance.probe {
            Probe::Http { .. } => self.broken(),
            Probe::TunedHttp { .. } => self.counted_again(self.broken()),
            Probe::Ttl(_) => self.silent(),
        };
        bad.extend(self.ordered_out());
        bad
    }

    fn broken(&self) -> Vec<UnhealthySpan> {
        let behavior_changes = self.behavior_changes();
        let mut bad: Vec<UnhealthySpan> = Vec::new();
        for (n, (from, behavior)) in behavior_changes.iter().enumerate() {
            let to = behavior_changes
                .get(n + 1)
                .map_or(self.seen.end, |(at, _)| *at);
            if *behavior == EndpointBehavior::Well {
                continue;
            }
            // 429 causes a warning, which some queries still return.
            let least = if *behavior == EndpointBehavior::Busy {
                CheckStatus::Warning
            } else {
                CheckStatus::Critical
            };
            match bad.last_mut().filter(|last| last.to == *from) {
                Some(last) => (last.to, last.least) = (to, last.least.min(least)),
                None => bad.push(UnhealthySpan {
                    least,
                    ..self.bad(*from, to, format!("its endpoint was {behavior:?}"))
                }),
            }
        }
        bad
    }

    /// A registration starts the count of failures again, and with it the time limit.
    fn counted_again(&self, mut spans: Vec<UnhealthySpan>) -> Vec<UnhealthySpan> {
        for span in &mut spans {
            for order in self.orders() {
                let done = order.done.unwrap_or(self.seen.end);
                if order.invoked <= span.seen_by && done >= span.from {
                    span.seen_by = self.bad(done, span.to, String::new()).seen_by;
                }
            }
        }
        spans
    }

    fn bad(&self, from: Nanos, to: Nanos, why: String) -> UnhealthySpan {
        UnhealthySpan {
            from,
            seen_by: from + at_most(self.instance.probe.verdict_within()) + SPREAD,
            to,
            why,
            least: CheckStatus::Critical,
        }
    }

    /// The gaps between heartbeats that may have arrived. Registering again also restarts the TTL.
    fn silent(&self) -> Vec<UnhealthySpan> {
        // An unanswered heartbeat may arrive until shortly after its sender timed out.
        let late = |beat: &Heartbeat| {
            beat.over
                + if beat.outcome == Outcome::Unknown {
                    SPREAD
                } else {
                    0
                }
        };
        let beats = self
            .heartbeats()
            .filter(|beat| beat.outcome != Outcome::Failed)
            .map(|beat| (beat.invoked, late(beat)));
        let registered = self
            .orders()
            .filter(|order| matches!(order.action, InstanceOp::Register(_)));
        let registered =
            registered.map(|order| (order.invoked, order.done.unwrap_or(self.seen.end)));
        let mut update: Vec<(Nanos, Nanos)> = beats.chain(registered).collect();
        update.sort_unstable();
        let mut bad = Vec::new();
        let mut last = 0;
        for (n, (_, received)) in update.iter().enumerate() {
            last = last.max(*received);
            let to = update
                .get(n + 1)
                .map_or(self.seen.end, |(invoked, _)| *invoked);
            bad.push(self.bad(last, to, "it was silent".to_owned()));
        }
        bad
    }

    /// From an acknowledged deregistration or maintenance to the next request about the instance.
    fn ordered_out(&self) -> Vec<UnhealthySpan> {
        let orders: Vec<&InstanceRequest> = self.orders().collect();
        let out = |(n, order): (usize, &&InstanceRequest)| {
            let from = order.done.filter(|_| {
                matches!(
                    order.action,
                    InstanceOp::Deregister | InstanceOp::MaintenanceOn
                )
            })?;
            let to = orders.get(n + 1).map_or(self.seen.end, |next| next.invoked);
            let why = format!("{:?} was acknowledged", order.action);
            Some(UnhealthySpan {
                from,
                seen_by: from + SPREAD,
                to,
                why,
                least: CheckStatus::Critical,
            })
        };
        orders.iter().enumerate().filter_map(out).collect()
    }

    /// Why it may have stopped passing at `at`; `None`: there is no reason.
    pub fn reason(&self, at: Nanos) -> Option<String> {
        self.endpoint_reason(at)
            .or_else(|| self.heartbeat_reason(at))
            .or_else(|| self.order_reason(at))
    }

    /// How long [`reason`](GroundTruth::reason) outlasts its cause.
    pub(super) fn reason_lag(&self) -> Nanos {
        match self.instance.probe {
            Probe::Ttl(_) => SPREAD,
            _ => at_most(self.instance.probe.verdict_within()) + SPREAD,
        }
    }

    /// A check result may lag by its time limit, so any behaviour of the endpoint since then counts.
    fn endpoint_reason(&self, at: Nanos) -> Option<String> {
        let from = at.saturating_sub(at_most(self.instance.probe.verdict_within()) + SPREAD);
        let behavior_changes = self.behavior_changes();
        let within = |n: usize, begin: Nanos| {
            begin <= at
                && behavior_changes
                    .get(n + 1)
                    .is_none_or(|(end, _)| *end >= from)
        };
        let bad = behavior_changes
            .iter()
            .enumerate()
            .find(|(n, (begin, behavior))| {
                *behavior != EndpointBehavior::Well && within(*n, *begin)
            });
        bad.map(|(_, (_, behavior))| format!("{behavior:?}"))
    }

    fn heartbeat_reason(&self, at: Nanos) -> Option<String> {
        let Probe::Ttl(ttl) = self.instance.probe else {
            return None;
        };
        let ttl = ttl.as_nanos() as Nanos;
        let text = self.heartbeats().find(|beat| {
            beat.status != CheckStatus::Passing
                && beat.invoked <= at
                && beat.over + SPREAD + ttl >= at
        });
        if let Some(beat) = text {
            return Some(format!("it said {}", beat.status));
        }
        let received = self
            .heartbeats()
            .filter(|beat| beat.status == CheckStatus::Passing && beat.outcome == Outcome::Ok(()));
        let mut received: Vec<&Heartbeat> = received.collect();
        received.sort_by_key(|beat| beat.invoked);
        let gap = |n: usize, beat: &Heartbeat| {
            let ends = received.get(n + 1).map_or(Nanos::MAX, |next| next.over);
            let expires = beat.invoked + at_least(ttl);
            expires <= ends && expires <= at && ends.saturating_add(SPREAD) >= at
        };
        let silent =
            received.is_empty() || received.iter().enumerate().any(|(n, beat)| gap(n, beat));
        silent.then(|| "it was silent".to_owned())
    }

    fn order_reason(&self, at: Nanos) -> Option<String> {
        let orders: Vec<&InstanceRequest> = self.orders().collect();
        let active = |n: usize, order: &InstanceRequest| {
            let over = orders
                .get(n + 1)
                .map_or(Nanos::MAX, |next| next.done.unwrap_or(Nanos::MAX));
            matches!(
                order.action,
                InstanceOp::Deregister | InstanceOp::MaintenanceOn
            ) && order.invoked <= at
                && over.saturating_add(SPREAD) >= at
        };
        let order = orders
            .iter()
            .enumerate()
            .find(|(n, order)| active(*n, order))
            .map(|(_, order)| format!("{:?}", order.action));
        let wiped = |wipe: &&super::observed::Wipe| {
            wipe.instance == self.number && wipe.invoked <= at && wipe.invoked + WIPE_WITHIN >= at
        };
        order.or_else(|| {
            self.seen
                .wipes
                .iter()
                .find(wiped)
                .map(|_| "it was wiped".to_owned())
        })
    }
}

/// How long a catalog request may be in flight.
const WIPE_WITHIN: Nanos = 20_000_000_000;
