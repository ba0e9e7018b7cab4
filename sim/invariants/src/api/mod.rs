//! Laws that hold for every request of the HTTP API and of DNS. Each compares responses with the [`StateModel`] of the
//! log, one law per file.
//!
//! [`StateModel`]: super::state_model::StateModel

mod answers;
mod authorization;
mod blocking;
mod call;
mod commands;
mod conditions;
mod effects;
mod excuses;
mod failover;
mod grants;
mod headers;
mod heartbeats;
mod history;
mod local;
mod members;
mod names;
pub(super) mod pattern;
mod quota;
mod rate_limit;
mod reads;
mod states;
#[cfg(test)]
mod tests;
mod timers;
mod waits;
mod writes;

pub use call::{ANONYMOUS, ApiCall, ApiResponse, DNS, StreamWait, Url};
pub use conditions::{count_pairs, pairs};
pub use headers::CLAIMING_HEADERS;
pub use heartbeats::{BEAT, BEAT_TTL};
pub use history::{ModelHistory, datacenter_of};
pub use local::{GUEST, REASON};
pub(super) use states::missed_changes;
pub use writes::{AGENT_TOKEN_DESCRIPTION, PROBE_SECRET};

use super::Availability;
use super::state_model::Permissions;
use history::Moment;
use muster_checker::Nanos;
use muster_model::Timestamp;
use sim_record::{HostId, InjectedFault, Record, Violation};
use std::collections::BTreeMap;
use std::ops::Range;

const MILLISECOND: Nanos = 1_000_000;
const SECOND: Nanos = 1_000 * MILLISECOND;

/// The datacenter that owns the ACLs, and has several servers.
pub const PRIMARY: &str = "dc1";

/// Begins the secret of each token of a crowd. The model judges its permissions even in a run without API clients.
pub const CROWD_SECRET_PREFIX: &str = "c0ffee00-0001-4000-8000-";

/// Everything that the laws need of a run.
pub struct ApiRun {
    /// The requests, in order of their responses.
    pub calls: Vec<ApiCall>,
    /// The writes of the operator and of crowds, and restores, without their bodies.
    pub other_writes: Vec<ApiCall>,
    /// When a host's agent was set to start under another name.
    pub names: Vec<(Nanos, HostId, String)>,
    /// The waits for the events of streams.
    pub stream_waits: Vec<StreamWait>,
    /// The model of each datacenter's log.
    pub datacenters: BTreeMap<String, ModelHistory>,
    /// All faults.
    pub faults: Vec<InjectedFault>,
    /// What they did to the primary datacenter.
    pub availability: Availability,
    /// `None` if ACLs are off.
    pub tokens: Option<DefaultTokens>,
    /// The nodes of the primary datacenter that the operator has asked to deregister, and when.
    pub operator_removals: Vec<(Nanos, String)>,
    /// Whether its clients send every kind of request. If not, changes of ACLs and settings are the operator's.
    pub has_api_clients: bool,
    /// The longest round trip of a link between two agents.
    pub round_trip: Nanos,
    /// The writes per second above which servers reject a request.
    pub write_rate: Option<f64>,
    /// `limits.state_max_bytes`.
    pub state_max_bytes: Option<u64>,
    /// `session_ttl_multiplier`.
    pub session_ttl_multiplier: f64,
    /// Whether a buggify point limits an entry of expiries to one timer.
    pub has_single_expiries: bool,
    /// Whether `acl.down_policy` is `deny`.
    pub denies_in_outage: bool,
    /// What a correct wall clock showed when the run began.
    pub wall_at_start: Timestamp,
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

/// Checks the responses of a run. In a migration, `old` is the record of the cluster that had the keys at first.
pub fn check(run: &mut ApiRun, old: Option<&Record>) -> Vec<Violation> {
    let mut found = members::violations(run);
    found.extend(timers::violations(run));
    found.extend(effects::violations(run));

    if let Some((old, history)) = old.zip(run.datacenters.get_mut(PRIMARY)) {
        history.continue_from(ModelHistory::of(old));
    }
    let laws = [
        reads::violations,
        reads::regressions,
        blocking::violations,
        waits::violations,
        writes::violations,
        quota::violations,
        headers::violations,
    ];
    found.extend(laws.into_iter().flat_map(|law| law(run)));

    // These rest on the unique values in the registrations of those clients.
    if run.has_api_clients {
        found.extend(local::violations(run));
        found.extend(heartbeats::violations(run));
    }
    found
}

/// Checks every state of one datacenter's servers. Other scenarios check a sample.
pub fn check_states(record: &Record, history: &ModelHistory) -> Vec<Violation> {
    let mut found = states::differences(record, history);
    found.extend(grants::violation(record, history));
    found
}

impl ApiRun {
    /// A host's number counts only if the run has that datacenter.
    fn datacenter_of(&self, host: HostId) -> &'static str {
        let by_number = datacenter_of(host);
        if self.datacenters.contains_key(by_number) {
            by_number
        } else {
            PRIMARY
        }
    }

    fn was_restored(&self, time: Range<Nanos>) -> bool {
        self.datacenters
            .values()
            .flat_map(ModelHistory::restores)
            .any(|at| time.contains(at))
    }

    /// The states that a response may show, newest first.
    fn states(&self, call: &ApiCall, datacenter: &str) -> impl Iterator<Item = &Moment> + use<'_> {
        let mut time = if call.is_linearizable() {
            call.time.clone()
        } else {
            self.lagging(call, datacenter)
        };

        let staleness = call.response.as_ref().and_then(|it| it.staleness);
        if let Some(staleness) = staleness {
            time.start = time.start.max(self.oldest_for(call, staleness));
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
        let is_judged = |it: &&str| self.tokens.is_some() || it.starts_with(CROWD_SECRET_PREFIX);
        let Some(secret) = secret.filter(is_judged) else {
            return vec![Some(Permissions::all())];
        };
        let is_current =
            call.is_linearizable() && datacenter == PRIMARY && call.local_datacenter == PRIMARY;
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
            .iter()
            .map(|acl| acl.permissions(secret, datacenter))
            .collect();

        // A token is refused before the log deletes it. T5 requires that.
        let wall = self.wall_at_start.as_unix_nanos() + call.time.end;
        let mut expiries = tables
            .iter()
            .filter_map(|acl| acl.token_of(secret)?.1.spec.expires);
        let has_expired = expiries.any(|at| at.as_unix_nanos() <= wall);
        let may_be_unconfirmed = self.denies_in_outage && !self.is_timed(call);
        if has_expired || may_be_unconfirmed {
            all.push(None);
        }
        all.dedup();
        all
    }

    /// The permissions of the request's own token.
    fn permissions_of(&self, call: &ApiCall) -> Vec<Option<Permissions>> {
        self.permissions(call, self.secret_of(call), call.datacenter())
    }

    /// The anonymous permissions, if the request may have left its datacenter with a local token. That token stays
    /// behind, so its later deletion does not concern the request.
    fn permissions_without_local_token(&self, call: &ApiCall) -> Vec<Option<Permissions>> {
        let Some(secret) = self.secret_of(call) else {
            return Vec::new();
        };

        let sent = ApiCall {
            time: call.time.start..call.time.start,
            ..call.clone()
        };
        let states = self.datacenters[PRIMARY].during(self.lagging(&sent, call.datacenter()));
        let mut tokens = states.iter().filter_map(|it| it.model.acl.token_of(secret));

        if call.datacenter() == PRIMARY || !tokens.any(|(_, token)| token.spec.local) {
            return Vec::new();
        }
        self.permissions(call, Some("anonymous"), call.datacenter())
    }

    /// `None` if ACLs are off.
    fn secret_of<'a>(&'a self, call: &'a ApiCall) -> Option<&'a str> {
        let Some(tokens) = &self.tokens else {
            return call
                .secret()
                .filter(|it| it.starts_with(CROWD_SECRET_PREFIX));
        };
        Some(if call.method == DNS {
            &tokens.dns
        } else {
            call.secret().unwrap_or(&tokens.http)
        })
    }
}
