//! What a request was owed, given the state of the world. The laws take all their excuses from here.

use super::{ApiCall, ApiRun, DNS, MILLISECOND, PRIMARY, SECOND};
use crate::availability::{
    APPLIED_WITHIN, ELECTION, REJOINING, STARTUP, SUSPICION, UNNOTICED, since,
};
use muster_checker::Nanos;
use muster_model::duration;
use sim_record::impairment::overlap;
use sim_record::{HostId, Impairment};
use std::ops::Range;

/// How far followers, caches and replicas may lag while time limits apply.
pub(super) const LAG: Nanos = 1_500 * MILLISECOND;
/// A client that gives up sooner may not have waited for a failover.
const MIN_TIMEOUT: Nanos = 8 * SECOND;
/// The resolution of the search for the last moment at which all copies were current.
const SEARCH_STEP: usize = 500 * MILLISECOND as usize;

/// What the cluster owes its clients. Each needs more of the world than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    AnswerReads,
    CommitWrites,
    KeepTimeLimits,
}

impl ApiRun {
    /// Whether `agent` had this duty throughout `time`, for requests about `datacenter`.
    pub(super) fn owes(
        &self,
        duty: Duty,
        agent: HostId,
        datacenter: &str,
        time: &Range<Nanos>,
    ) -> bool {
        if time.start <= STARTUP {
            return false;
        }

        let world = &self.availability;
        let mut involved = [datacenter, self.datacenter_of(agent)].into_iter();
        if involved.clone().all(|name| name == PRIMARY) {
            return match duty {
                Duty::AnswerReads => world.is_available(agent, time),
                Duty::CommitWrites => world.is_steady(agent, time),
                Duty::KeepTimeLimits => world.is_prompt(agent, time),
            };
        }

        // A restore makes a secondary datacenter replicate the ACLs again.
        world.is_prompt(agent, time)
            && !self.was_restored(since(ELECTION, time))
            && involved.all(|name| name == PRIMARY || self.is_federated(name, time))
    }

    /// Whether a server error or a missing response would be a violation.
    pub fn must_succeed(&self, call: &ApiCall) -> bool {
        let is_unanswered = call.response.is_none() && call.method != DNS;
        if is_unanswered && call.is_on_old_connection {
            return false;
        }

        let wait = call
            .url
            .param("wait")
            .and_then(|it| duration::parse(it).ok());
        let timeout = MIN_TIMEOUT + wait.unwrap_or_default().as_nanos() as Nanos;
        let duty = match &*call.method {
            _ if is_unanswered && call.time.end - call.time.start < timeout => Duty::KeepTimeLimits,
            "GET" => Duty::AnswerReads,
            // A resolver gives up before a failover is over.
            _ => Duty::CommitWrites,
        };
        let lacks_datagrams = |what| what == Impairment::NoDatagrams(call.agent);
        if call.method == DNS && self.availability.had(&call.time, lacks_datagrams) {
            return false;
        }

        self.owes(duty, call.agent, call.datacenter(), &call.time)
    }

    /// Whether time limits applied throughout a request.
    pub fn is_timed(&self, call: &ApiCall) -> bool {
        self.is_timed_during(call, call.datacenter(), &call.time)
    }

    /// Whether the agent also had no failed write to back off from, so that the catalog had its check results.
    pub(super) fn is_synced(&self, call: &ApiCall) -> bool {
        self.is_timed(call) && self.availability.syncs_promptly(call.agent, &call.time)
    }

    pub(super) fn is_timed_during(
        &self,
        call: &ApiCall,
        datacenter: &str,
        time: &Range<Nanos>,
    ) -> bool {
        self.owes(Duty::KeepTimeLimits, call.agent, datacenter, time)
    }

    /// Whether every server of the primary datacenter knew the only server of `datacenter` to be alive.
    fn is_federated(&self, datacenter: &str, time: &Range<Nanos>) -> bool {
        let is_server =
            |host| self.availability.is_server(host) || self.datacenter_of(host) != PRIMARY;
        let is_its = |host| self.datacenter_of(host) == datacenter;
        let separates = |what| match what {
            Impairment::Cut(one, other) => {
                is_its(one) && is_server(other) || is_its(other) && is_server(one)
            }
            Impairment::Down(host)
            | Impairment::Paused(host)
            | Impairment::Degraded(host)
            | Impairment::BrokenConnections(host) => is_its(host),
            Impairment::Lossy => true,
            _ => false,
        };
        let lasts_into = |its: &Range<Nanos>| {
            let is_long = its.end - its.start > SUSPICION;
            overlap(
                its,
                &since(if is_long { REJOINING } else { ELECTION }, time),
            )
        };

        // The start of the run is not an outage.
        let mut separations = self.availability.times_of(separates);
        !separations.any(|its| its.end > SECOND && lasts_into(its))
    }

    /// The times whose state a lagging copy may show.
    pub(super) fn lagging(&self, call: &ApiCall, datacenter: &str) -> Range<Nanos> {
        let current = if self.is_timed_during(call, datacenter, &call.time) {
            call.time.start
        } else if call.method == DNS {
            // Without servers, DNS repeats the last answer that it had for the name.
            self.last_all_current(call, datacenter)
                .min(self.last_timed_lookup(call))
        } else {
            self.last_all_current(call, datacenter)
        };

        current.saturating_sub(LAG)..call.time.end
    }

    /// The last moment before a request at which its agent and every server were current. It may be sent to any.
    fn last_all_current(&self, call: &ApiCall, datacenter: &str) -> Nanos {
        let were_current = |at: &Nanos| {
            let instant = *at..*at;
            self.is_timed_during(call, datacenter, &instant)
                && self.availability.are_servers_prompt(&instant)
        };

        let mut earlier = (0..=call.time.start).rev().step_by(SEARCH_STEP);
        earlier.find(were_current).unwrap_or(0)
    }

    fn last_timed_lookup(&self, call: &ApiCall) -> Nanos {
        let is_earlier = |other: &&ApiCall| {
            other.method == DNS
                && other.agent == call.agent
                && other.time.end < call.time.start
                && other.url == call.url
        };

        let mut earlier = self.calls.iter().filter(is_earlier);
        earlier
            .rfind(|it| it.response.is_some() && self.is_timed(it))
            .map_or(0, |it| it.time.start)
    }

    /// The time of the oldest state that a response may show if it reports this `staleness`.
    pub(super) fn oldest_for(&self, call: &ApiCall, staleness: Nanos) -> Nanos {
        let world = &self.availability;
        let contact = call.time.start.saturating_sub(staleness);

        let is_own_state =
            world.is_server(call.agent) && call.datacenter() == PRIMARY && call.url.has("stale");
        let allowance = if is_own_state {
            APPLIED_WITHIN + self.round_trip
        } else {
            UNNOTICED
        };

        // The age refers to some moment of the request, and a fault may have ended during it.
        let last_contact = call.time.end.saturating_sub(staleness);
        let sent = [contact, last_contact].map(|at| world.earliest_sent(call.agent, at));
        sent[0].min(sent[1]).saturating_sub(allowance)
    }
}
