//! Routing of reads. The decisions here are pure; `agent/node/subscriptions/read.rs` and
//! `agent/cluster/requests/read.rs` carry them out.
//!
//! The agent that receives the request first checks whether its local data may serve it ([`CachePolicy::decide`]). If
//! not, each agent on the path picks the server ([`ReadSource::choose`]); a client agent forwards to its current
//! server.
//!
//! | request | a server reads | a client agent reads |
//! |---|---|---|
//! | default, or `consistent` | its own state at the leader's read index, else the leader's | the same, at its server |
//! | `stale` | its own state | any server's state |
//! | `max_stale=5s`, last leader contact 7 s ago | the leader's state | any server, which decides likewise |
//! | `cached` | its own state | its cache |
//! | `cached`, `max-age=5`, and the data is 7 s old | the leader's state, else its own | the same, else its cache |
//! | `stale` and `index`, for the health of a service | its own state | its cache, kept current by a subscription |

use super::{CacheControl, Query, ReadMode, ReadOptions};
use muster_config::CacheTuning;
use std::time::Duration;

/// The role of the agent that handles a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderRole {
    /// Has at most a cache.
    Client,
    /// Has the replicated state, which may lag behind the leader's.
    Server,
}

/// Which server answers a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadSource {
    /// This server, whether or not it is the leader.
    OwnState {
        /// Time since the last contact with the leader.
        last_contact: Duration,
    },
    /// The leader, after it has confirmed its leadership, or a follower that has applied its read index.
    Leader,
    /// The leader, though the client did not ask for it: this server's state may be older than `max_stale` allows.
    LeaderInstead,
    /// This client agent's current server, which decides again.
    AnyServer,
    /// None yet: this server has never had leader contact, so its staleness is unknown. Temporary.
    NobodyYet,
}

impl ReadSource {
    /// Decides for one attempt. `last_contact` is the time since the last leader contact; only stale reads depend on
    /// it.
    pub fn choose(mode: ReadMode, role: ReaderRole, last_contact: Option<Duration>) -> ReadSource {
        match (role, mode, last_contact) {
            (ReaderRole::Client, _, _) => ReadSource::AnyServer,
            (ReaderRole::Server, ReadMode::Default | ReadMode::Consistent, _) => ReadSource::Leader,
            (ReaderRole::Server, ReadMode::Stale { .. }, None) => ReadSource::NobodyYet,
            (ReaderRole::Server, ReadMode::Stale { max_age: Some(max) }, Some(age))
                if age > max =>
            {
                ReadSource::LeaderInstead
            }
            (ReaderRole::Server, ReadMode::Stale { .. }, Some(last_contact)) => {
                ReadSource::OwnState { last_contact }
            }
        }
    }
}

impl Query {
    /// Whether a follower leaves a linearizable read of this to the leader.
    pub fn is_for_leader(&self) -> bool {
        match self {
            // Each server retains its own window of history, which a restart empties.
            Query::KvAt { .. }
            | Query::KvListAt { .. }
            | Query::KvHistory { .. }
            | Query::KvChanges { .. } => true,
            Query::Browse(browse) => browse.subject.is_of_deletions(),
            // Revocations of tokens and certificates depend on these, and must not wait for a queue or for replication.
            Query::LastChange | Query::Trust => true,
            _ => false,
        }
    }
}

/// The conditions under which an agent may serve a read locally: a server from its state, a client agent from its
/// cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachePolicy {
    /// The view that answers the read.
    pub view: Query,
    /// How old the answer may be.
    pub control: CacheControl,
}

/// The freshness of an agent's local data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldFreshness {
    /// Time since a server last confirmed it.
    pub age: Duration,
    /// How far it may be behind the leader.
    pub behind: Duration,
    /// Whether it lacks a change that a client has already seen from the servers.
    pub is_outdated: bool,
    /// Whether the cluster has reached the client's index.
    pub client_index: ClientIndex,
    /// Whether a refresh was attempted.
    pub refresh: RefreshAttempt,
}

/// Whether the cluster has reached the index that a client sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientIndex {
    /// It has, or the client sent none.
    Reached,
    /// Unknown: either the agent lags, or the index is from another cluster.
    Unclear,
    /// It has not: the index is from another cluster.
    NeverReached,
}

/// Whether a refresh from the servers was attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshAttempt {
    /// Not yet.
    NotTried,
    /// It failed, and the local data is fresh enough as a fallback.
    Failed,
}

/// How to handle a read that may be served locally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheDecision {
    /// Serve the local data.
    Answer,
    /// Refresh from the servers, with this fallback on failure.
    Refresh(RefreshFailure),
    /// Ask the leader whether the cluster has reached the client's index, then decide again.
    AskForIndex,
    /// Forward the read to the servers.
    AskServers,
}

/// What to do when a refresh fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshFailure {
    /// Fall back on the local data: decide again.
    StandIn,
    /// The data is older than `stale-if-error` allows: return the servers' error.
    Refuse,
}

impl CachePolicy {
    /// `None` if only the servers may answer.
    pub fn of(
        query: &Query,
        options: &ReadOptions,
        role: ReaderRole,
        tuning: &CacheTuning,
    ) -> Option<CachePolicy> {
        // Consul's agents serve blocking health queries by streaming, even without `cached`.
        let streams = tuning.streaming
            && options.min_index > 0
            && query.is_streamed()
            && role == ReaderRole::Client;
        let control = match (options.mode, options.cached) {
            (ReadMode::Default | ReadMode::Stale { .. }, Some(control)) if tuning.http => control,
            (ReadMode::Stale { .. }, None) if streams => CacheControl::default(),
            (ReadMode::Default | ReadMode::Stale { .. } | ReadMode::Consistent, _) => return None,
        };
        Some(CachePolicy {
            view: query.view()?,
            control,
        })
    }

    /// Decides from the freshness of the local data. After a step that ends in "decide again", the caller records its
    /// outcome in `held`.
    pub fn decide(&self, mode: ReadMode, held: HeldFreshness) -> CacheDecision {
        if matches!(mode, ReadMode::Stale { max_age: Some(max) } if held.behind > max) {
            return CacheDecision::AskServers;
        }
        // With `max-age=5, stale-if-error=60`, data that is 7 s old is refreshed but may serve as a fallback; data that
        // is 70 s old may not.
        if held.refresh == RefreshAttempt::NotTried
            && self.control.max_age.is_some_and(|max| held.age > max)
        {
            let will_do = self
                .control
                .stale_if_error
                .is_none_or(|max| held.age <= max);
            return CacheDecision::Refresh(if will_do {
                RefreshFailure::StandIn
            } else {
                RefreshFailure::Refuse
            });
        }
        if held.refresh == RefreshAttempt::NotTried && held.is_outdated {
            return CacheDecision::Refresh(RefreshFailure::StandIn);
        }
        match held.client_index {
            ClientIndex::Reached => CacheDecision::Answer,
            ClientIndex::Unclear => CacheDecision::AskForIndex,
            // Blocking on another cluster's index would last until this one reaches it. The servers handle that case.
            ClientIndex::NeverReached => CacheDecision::AskServers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CacheDecision::{Answer, AskForIndex, AskServers, Refresh};
    use super::ClientIndex::{NeverReached, Reached, Unclear};
    use super::ReadMode::{Consistent, Default as Plain, Stale};
    use super::ReaderRole::{Client, Server};
    use super::RefreshAttempt::{Failed, NotTried};
    use super::{
        CacheControl, CachePolicy, HeldFreshness, Query, ReadOptions, ReadSource, RefreshFailure,
    };
    use crate::RowFilter;
    use muster_config::CacheTuning;
    use muster_model::Key;
    use std::time::Duration;

    const ANY_AGE: super::ReadMode = Stale { max_age: None };
    const FIVE: super::ReadMode = Stale {
        max_age: seconds(5),
    };

    const fn seconds(seconds: u64) -> Option<Duration> {
        Some(Duration::from_secs(seconds))
    }

    #[test]
    fn which_server_answers() {
        let own = |seconds| ReadSource::OwnState {
            last_contact: Duration::from_secs(seconds),
        };
        for (mode, role, last_contact, expected) in [
            (Plain, Server, seconds(0), ReadSource::Leader),
            (Plain, Server, None, ReadSource::Leader),
            (Consistent, Server, seconds(0), ReadSource::Leader),
            (ANY_AGE, Server, seconds(0), own(0)),
            (ANY_AGE, Server, seconds(9_999), own(9_999)),
            (ANY_AGE, Server, None, ReadSource::NobodyYet),
            (FIVE, Server, seconds(5), own(5)),
            (FIVE, Server, seconds(6), ReadSource::LeaderInstead),
            (FIVE, Server, None, ReadSource::NobodyYet),
            (Plain, Client, None, ReadSource::AnyServer),
            (Consistent, Client, None, ReadSource::AnyServer),
            (FIVE, Client, None, ReadSource::AnyServer),
        ] {
            assert_eq!(
                ReadSource::choose(mode, role, last_contact),
                expected,
                "{mode:?} on a {role:?}, leader heard {last_contact:?} ago"
            );
        }
    }

    fn health() -> Query {
        Query::HealthService {
            service: "web".to_owned(),
            choice: RowFilter::default(),
        }
    }

    #[test]
    fn which_reads_may_be_answered_from_what_an_agent_holds() {
        let all = CacheTuning {
            http: true,
            streaming: true,
            publish: true,
            fetch_interval: Duration::ZERO,
            fetch_burst: 1,
        };
        let no_cache = CacheTuning { http: false, ..all };
        let no_streams = CacheTuning {
            streaming: false,
            ..all
        };
        let (asked, key) = (
            Some(CacheControl::default()),
            Query::KvGet {
                key: Key::new(b"a"),
            },
        );
        let services = Query::CatalogService {
            service: "web".to_owned(),
            choice: RowFilter::default(),
        };
        for (query, mode, min_index, cached, role, tuning, expected) in [
            // `cached`, wherever it means anything.
            (health(), Plain, 0, asked, Client, all, true),
            (health(), Plain, 0, asked, Server, all, true),
            (health(), ANY_AGE, 7, asked, Server, all, true),
            (health(), Plain, 0, asked, Client, no_streams, true),
            (health(), Plain, 0, asked, Client, no_cache, false),
            (health(), Consistent, 0, asked, Client, all, false),
            (key, Plain, 0, asked, Client, all, false),
            // Without it a read must be stale, blocking and of a kind that Consul streams; and a server has no cache.
            (health(), ANY_AGE, 7, None, Client, all, true),
            (health(), ANY_AGE, 7, None, Client, no_cache, true),
            (health(), ANY_AGE, 7, None, Client, no_streams, false),
            (health(), ANY_AGE, 7, None, Server, all, false),
            (health(), ANY_AGE, 0, None, Client, all, false),
            (health(), Plain, 7, None, Client, all, false),
            (services, ANY_AGE, 7, None, Client, all, false),
        ] {
            let options = ReadOptions {
                mode,
                min_index,
                cached,
                ..ReadOptions::default()
            };
            let policy = CachePolicy::of(&query, &options, role, &tuning);
            assert_eq!(
                policy.is_some(),
                expected,
                "{query:?} {options:?} on a {role:?} with {tuning:?}"
            );
        }
    }

    #[test]
    fn what_is_held_answers_as_far_as_its_age_and_the_clients_index_allow() {
        let (stand_in, refuse) = (
            Refresh(RefreshFailure::StandIn),
            Refresh(RefreshFailure::Refuse),
        );
        let (none, sixty) = (None, seconds(60));
        for (mode, max_age, stale_if_error, age, behind, client_index, refresh, expected) in [
            (Plain, none, none, 9_999, 9_999, Reached, NotTried, Answer),
            // `max_stale` bounds how far it is behind.
            (FIVE, none, none, 0, 5, Reached, NotTried, Answer),
            (FIVE, none, none, 0, 6, Reached, NotTried, AskServers),
            (ANY_AGE, none, none, 0, 6, Reached, NotTried, Answer),
            // `max-age` and `stale-if-error` bound its age.
            (Plain, seconds(5), none, 5, 0, Reached, NotTried, Answer),
            (Plain, seconds(5), none, 6, 0, Reached, NotTried, stand_in),
            (Plain, seconds(5), sixty, 60, 0, Reached, NotTried, stand_in),
            (Plain, seconds(5), sixty, 61, 0, Reached, NotTried, refuse),
            (Plain, seconds(5), sixty, 60, 0, Reached, Failed, Answer),
            (Plain, none, sixty, 61, 0, Reached, NotTried, Answer),
            // An index from another cluster is left to the servers.
            (Plain, none, none, 0, 0, Unclear, NotTried, AskForIndex),
            (Plain, none, none, 0, 0, NeverReached, NotTried, AskServers),
            (Plain, seconds(5), none, 6, 0, Unclear, NotTried, stand_in),
            (Plain, seconds(5), none, 6, 0, Unclear, Failed, AskForIndex),
        ] {
            let policy = CachePolicy {
                view: health(),
                control: CacheControl {
                    max_age,
                    stale_if_error,
                },
            };
            let (age, behind) = (Duration::from_secs(age), Duration::from_secs(behind));
            let held = HeldFreshness {
                age,
                behind,
                is_outdated: false,
                client_index,
                refresh,
            };
            assert_eq!(
                policy.decide(mode, held),
                expected,
                "{mode:?} {:?} {held:?}",
                policy.control
            );
        }
    }

    #[test]
    fn a_copy_that_is_older_than_what_was_shown_answers_only_when_no_server_does() {
        let policy = CachePolicy {
            view: health(),
            control: CacheControl::default(),
        };
        let held = |refresh| HeldFreshness {
            age: Duration::ZERO,
            behind: Duration::ZERO,
            is_outdated: true,
            client_index: Reached,
            refresh,
        };
        assert_eq!(
            [NotTried, Failed].map(|refresh| policy.decide(Plain, held(refresh))),
            [Refresh(RefreshFailure::StandIn), Answer]
        );
    }
}
