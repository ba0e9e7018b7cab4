//! Laws that hold for every request of the HTTP API and of DNS. Each compares responses with the [`StateModel`] of the
//! log, one law per file.
//!
//! [`StateModel`]: super::state_model::StateModel

mod answers;
mod authorization;
mod blocking;
mod call;
mod commands;
mod failover;
mod grants;
mod heartbeats;
mod history;
mod local;
mod members;
mod names;
pub(super) mod pattern;
mod reads;
mod states;
#[cfg(test)]
mod tests;
mod timers;
mod writes;

pub use call::{ApiCall, ApiResponse, DNS, Url};
pub use heartbeats::{BEAT, BEAT_TTL};
pub use history::{ModelHistory, datacenter_of};
pub use local::{GUEST, REASON};

use super::state_model::Permissions;
use crate::checker::Nanos;
use crate::record::{Fault, HostId, InjectedFault, Record, Violation};
use history::Moment;
use muster::logic::query::Query;
use std::collections::BTreeMap;
use std::ops::Range;

const MILLISECOND: Nanos = 1_000_000;
const SECOND: Nanos = 1_000 * MILLISECOND;

/// The datacenter that owns the ACLs, and has several servers.
pub const PRIMARY: &str = "dc1";

/// By then the datacenters have leaders and know each other.
const STARTUP: Nanos = 5 * SECOND;
/// After a fault: an election, and all agents finding the new leader.
const ELECTION: Nanos = super::catalog::exemptions::ELECTION;
/// After a fault in which gossip may have declared an agent dead.
const REJOINING: Nanos = super::catalog::exemptions::RECOVERY;
/// Gossip declares no member dead sooner.
const SUSPICION: Nanos = 3 * SECOND;
/// How long a leader without a quorum, or a client agent with a silent server, may take itself for current.
const UNNOTICED: Nanos = 5 * SECOND;
/// How far followers, caches and replicas may lag without faults.
const LAG: Nanos = 1_500 * MILLISECOND;

/// Everything that the laws need of a run.
pub struct ApiRun {
    /// The requests, in order of their responses.
    pub calls: Vec<ApiCall>,
    /// The model of each datacenter's log.
    pub datacenters: BTreeMap<String, ModelHistory>,
    /// All faults.
    pub faults: Vec<InjectedFault>,
    /// `None` if ACLs are off.
    pub tokens: Option<DefaultTokens>,
    /// When the run ended.
    pub end: Nanos,
}

/// The secrets of requests that name none.
pub struct DefaultTokens {
    /// Of HTTP requests: the management token.
    pub http: String,
    /// Of DNS queries.
    pub dns: String,
}

/// Checks the responses of a run.
pub fn check(run: &ApiRun) -> Vec<Violation> {
    let laws = [
        reads::violations,
        reads::regressions,
        blocking::violations,
        writes::violations,
        local::violations,
        heartbeats::violations,
        members::violations,
        timers::violations,
    ];
    laws.into_iter().flat_map(|law| law(run)).collect()
}

/// Checks the states of one datacenter's servers, and the results that `queries` have in them.
pub fn check_states(record: &Record, history: &ModelHistory, queries: &[Query]) -> Vec<Violation> {
    [
        states::differences(record, history),
        states::missed_changes(record, queries),
        Vec::from_iter(grants::violation(record, history)),
    ]
    .concat()
}

impl ApiRun {
    /// Whether no fault explains a failure or a delay during `time`, for requests from `agent` to `datacenter`.
    fn is_calm(&self, agent: HostId, datacenter: &str, time: Range<Nanos>) -> bool {
        let involved = [PRIMARY, datacenter, datacenter_of(agent)];
        let disturbs = |fault: &InjectedFault| {
            let is_long = fault.to.is_none_or(|to| to - fault.from > SUSPICION);
            let is_remote = fault
                .hosts
                .iter()
                .any(|host| datacenter_of(*host) != PRIMARY);
            let recovery = if is_long && (fault.concerns(agent) || is_remote) {
                REJOINING
            } else {
                ELECTION
            };
            let is_involved = fault.concerns(agent)
                || fault
                    .hosts
                    .iter()
                    .any(|host| involved.contains(&datacenter_of(*host)));
            is_involved && fault.disturbs(time.start.saturating_sub(recovery), time.end)
        };
        // A restore makes a secondary datacenter replicate the ACLs again.
        let replicates = involved.iter().any(|name| *name != PRIMARY)
            && self.was_restored(time.start.saturating_sub(ELECTION)..time.end);
        time.start > STARTUP && !replicates && !self.faults.iter().any(disturbs)
    }

    fn is_calm_during(&self, call: &ApiCall) -> bool {
        self.is_calm(call.agent, call.datacenter(), call.time.clone())
    }

    fn was_restored(&self, time: Range<Nanos>) -> bool {
        self.datacenters
            .values()
            .flat_map(ModelHistory::restores)
            .any(|at| time.contains(at))
    }

    /// The times whose state a lagging copy may show: from shortly before the faults began.
    fn lagging(&self, call: &ApiCall, datacenter: &str) -> Range<Nanos> {
        let restores = self
            .datacenters
            .values()
            .flat_map(ModelHistory::restores)
            .copied();
        let starts = self
            .faults
            .iter()
            .map(|fault| fault.from)
            .chain(restores)
            .map(|at| at.saturating_sub(1));
        let candidates = starts
            .filter(|at| *at < call.time.start)
            .chain([call.time.start]);
        let calm = candidates
            .filter(|at| self.is_calm(call.agent, datacenter, *at..*at))
            .max()
            .unwrap_or(0);
        // Without servers, DNS repeats the last answer that it had for the name.
        let asked = |earlier: &&ApiCall| {
            earlier.method == DNS
                && earlier.url == call.url
                && earlier.agent == call.agent
                && earlier.time.end < call.time.start
        };
        let last_known = || {
            self.calls
                .iter()
                .filter(asked)
                .rfind(|it| self.is_calm_during(it))
                .map_or(0, |it| it.time.start)
        };
        let fresh =
            if call.method == DNS && !self.is_calm(call.agent, datacenter, call.time.clone()) {
                last_known()
            } else {
                calm
            };
        fresh.min(calm).saturating_sub(LAG)..call.time.end
    }

    /// The states that a response may show, newest first.
    fn states(&self, call: &ApiCall, datacenter: &str) -> impl Iterator<Item = &Moment> + use<'_> {
        let mut time = if call.is_linearizable() {
            call.time.clone()
        } else {
            self.lagging(call, datacenter)
        };
        // The staleness that an agent reports is true, unless a fault has held messages back or stopped its clock.
        let only_drops = |it: &InjectedFault| {
            matches!(
                it.fault,
                Fault::Isolate(_)
                    | Fault::Split(_)
                    | Fault::Unlink(..)
                    | Fault::Crash(..)
                    | Fault::Reset(_)
            )
        };
        if let Some(staleness) = call
            .response
            .as_ref()
            .and_then(|it| it.staleness)
            .filter(|_| self.faults.iter().all(only_drops))
        {
            time.start = time
                .start
                .max(call.time.start.saturating_sub(staleness + UNNOTICED));
        }
        self.datacenters
            .get(datacenter)
            .map(|history| history.during(time))
            .unwrap_or_default()
            .iter()
            .rev()
    }

    /// The permissions that `secret` may have had for a request. `None` stands for an unknown token.
    fn permissions(
        &self,
        call: &ApiCall,
        secret: Option<&str>,
        datacenter: &str,
    ) -> Vec<Option<Permissions>> {
        let Some(secret) = secret.filter(|_| self.tokens.is_some()) else {
            return vec![Some(Permissions::all())];
        };
        let is_current =
            call.is_linearizable() && datacenter == PRIMARY && datacenter_of(call.agent) == PRIMARY;
        let mut time = if is_current {
            call.time.clone()
        } else {
            self.lagging(call, datacenter)
        };
        // An archive brings old ACLs, which a secondary datacenter uses until it has replicated them again.
        if datacenter != PRIMARY && self.was_restored(time.clone()) {
            time.start = 0;
        }
        let mut tables: Vec<_> = self.datacenters[PRIMARY]
            .during(time)
            .iter()
            .rev()
            .map(|moment| &moment.model.acl)
            .collect();
        tables.dedup_by(|one, other| std::sync::Arc::ptr_eq(one, other));
        let mut all: Vec<_> = tables
            .into_iter()
            .map(|acl| acl.permissions(secret, datacenter))
            .collect();
        all.dedup();
        all
    }

    /// The permissions of the request's own token.
    fn permissions_of(&self, call: &ApiCall) -> Vec<Option<Permissions>> {
        self.permissions(call, self.secret_of(call), call.datacenter())
    }

    /// `None` if ACLs are off.
    fn secret_of<'a>(&'a self, call: &'a ApiCall) -> Option<&'a str> {
        let tokens = self.tokens.as_ref()?;
        Some(if call.method == DNS {
            &tokens.dns
        } else {
            call.secret().unwrap_or(&tokens.http)
        })
    }
}
