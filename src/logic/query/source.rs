//! Who answers a read. It is decided here from plain facts, and carried out by `agent/subscriptions/read.rs` and
//! `agent/requests/read.rs`.
//!
//! The agent that a client asked first looks whether what it holds may answer ([`CachePolicy::decide`]). If not, each
//! agent that the read comes to decides which server answers ([`ReadSource::choose`]); a client agent leaves that to
//! the server it keeps to.
//!
//! | the client says | a server answers from | a client agent answers from |
//! |---|---|---|
//! | nothing, or `consistent` | the leader's state | the leader's state |
//! | `stale` | its own state | any server's state |
//! | `max_stale=5s`, and the leader was heard 7 s ago | the leader's state | any server, which decides likewise |
//! | `cached` | its own state | its copy |
//! | `cached`, `max-age=5`, and the data is 7 s old | the leader's state, else its own | the same, else its copy |
//! | `stale` and `index`, for the health of a service | its own state | its copy, which a subscription keeps current |

use super::{CacheControl, Query, ReadMode, ReadOptions};
use crate::config::CacheTuning;
use std::time::Duration;

/// What the agent is that a read has come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderRole {
    /// It has a copy at most.
    Client,
    /// It has the replicated state, which may lag behind the leader's.
    Server,
}

/// Which server answers a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadSource {
    /// This one, whoever leads.
    OwnState {
        /// How long ago it heard from the leader.
        last_contact: Duration,
    },
    /// The leader, once it has proved that it leads.
    Leader,
    /// The leader, though the client did not ask for it: this server's state may be older than `max_stale` allows.
    LeaderInstead,
    /// The one that this client agent keeps to; it decides anew.
    AnyServer,
    /// None yet: this server never heard of a leader, so it cannot tell how old its state is. That passes.
    NobodyYet,
}

impl ReadSource {
    /// Decides for one attempt. `last_contact` is when a server heard from the leader; only stale reads depend on it.
    pub fn choose(mode: ReadMode, role: ReaderRole, last_contact: Option<Duration>) -> ReadSource {
        match (role, mode, last_contact) {
            (ReaderRole::Client, _, _) => ReadSource::AnyServer,
            (ReaderRole::Server, ReadMode::Default | ReadMode::Consistent, _) => ReadSource::Leader,
            (ReaderRole::Server, ReadMode::Stale { .. }, None) => ReadSource::NobodyYet,
            (ReaderRole::Server, ReadMode::Stale { max_age: Some(max) }, Some(age)) if age > max => ReadSource::LeaderInstead,
            (ReaderRole::Server, ReadMode::Stale { .. }, Some(last_contact)) => ReadSource::OwnState { last_contact },
        }
    }
}

/// On which terms an agent may answer a read from what it holds: a server from its state, a client agent from its copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachePolicy {
    /// The view that answers the read.
    pub view: Query,
    /// How old the answer may be.
    pub control: CacheControl,
}

/// How current the data is that an agent holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldFreshness {
    /// For how long no server has vouched for it.
    pub age: Duration,
    /// How far it may be behind the leader.
    pub behind: Duration,
    /// Whether it lacks a change that the servers have shown a client in its place.
    pub is_outdated: bool,
    /// Whether the cluster ever came to the index that the client names.
    pub client_index: ClientIndex,
    /// Whether newer data was asked for.
    pub refresh: RefreshAttempt,
}

/// Whether the cluster ever came to the index that a client names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientIndex {
    /// It did, or the client names none.
    Reached,
    /// The agent has not heard of it: either it is behind, or the client has seen another cluster.
    Unclear,
    /// It did not: the client has seen another cluster.
    NeverReached,
}

/// Whether the servers were asked for newer data than what is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshAttempt {
    /// Not yet.
    NotTried,
    /// They gave no answer, and the data held is new enough to stand in.
    Failed,
}

/// What to do about a read that may be answered from what the agent holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheDecision {
    /// Answer from it.
    Answer,
    /// Ask the servers for newer data. If they give none, do this.
    Refresh(RefreshFailure),
    /// Ask the leader whether the cluster ever came to the client's index, then decide again.
    AskForIndex,
    /// Have the servers answer.
    AskServers,
}

/// What follows when the servers give no newer data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshFailure {
    /// What is held will do: decide again.
    StandIn,
    /// It is older than `stale-if-error` allows: the client gets the servers' refusal.
    Refuse,
}

impl CachePolicy {
    /// `None` if only the servers may answer.
    pub fn of(query: &Query, options: &ReadOptions, role: ReaderRole, tuning: &CacheTuning) -> Option<CachePolicy> {
        // Consul's agents wait for a service's health by a stream, also for clients that never heard of `cached`.
        let streams = tuning.streaming && options.min_index > 0 && query.is_streamed() && role == ReaderRole::Client;
        let control = match (options.mode, options.cached) {
            (ReadMode::Default | ReadMode::Stale { .. }, Some(control)) if tuning.http => control,
            (ReadMode::Stale { .. }, None) if streams => CacheControl::default(),
            (ReadMode::Default | ReadMode::Stale { .. } | ReadMode::Consistent, _) => return None,
        };
        Some(CachePolicy { view: query.view()?, control })
    }

    /// Decides on what is known of the data held. Whoever has carried out a step that ends with "decide again" notes
    /// what came of it in `held`.
    pub fn decide(&self, mode: ReadMode, held: HeldFreshness) -> CacheDecision {
        if matches!(mode, ReadMode::Stale { max_age: Some(max) } if held.behind > max) {
            return CacheDecision::AskServers;
        }
        // Two bounds on one age. With `max-age=5, stale-if-error=60`, data of 7 s is replaced, and stands in if it
        // cannot be; data of 70 s does not.
        if held.refresh == RefreshAttempt::NotTried && self.control.max_age.is_some_and(|max| held.age > max) {
            let will_do = self.control.stale_if_error.is_none_or(|max| held.age <= max);
            return CacheDecision::Refresh(if will_do { RefreshFailure::StandIn } else { RefreshFailure::Refuse });
        }
        if held.refresh == RefreshAttempt::NotTried && held.is_outdated {
            return CacheDecision::Refresh(RefreshFailure::StandIn);
        }
        match held.client_index {
            ClientIndex::Reached => CacheDecision::Answer,
            ClientIndex::Unclear => CacheDecision::AskForIndex,
            // A wait for an index of another cluster would last until this one gets there. The servers know how to
            // answer such a client.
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
    use super::{CacheControl, CachePolicy, HeldFreshness, Query, ReadOptions, ReadSource, RefreshFailure};
    use crate::config::CacheTuning;
    use crate::logic::query::RowFilter;
    use crate::model::Key;
    use std::time::Duration;

    const ANY_AGE: super::ReadMode = Stale { max_age: None };
    const FIVE: super::ReadMode = Stale { max_age: seconds(5) };

    const fn seconds(seconds: u64) -> Option<Duration> {
        Some(Duration::from_secs(seconds))
    }

    #[test]
    fn which_server_answers() {
        let own = |seconds| ReadSource::OwnState { last_contact: Duration::from_secs(seconds) };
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
            assert_eq!(ReadSource::choose(mode, role, last_contact), expected, "{mode:?} on a {role:?}, leader heard {last_contact:?} ago");
        }
    }

    fn health() -> Query {
        Query::HealthService { service: "web".to_owned(), choice: RowFilter::default() }
    }

    #[test]
    fn which_reads_may_be_answered_from_what_an_agent_holds() {
        let all = CacheTuning { http: true, streaming: true, publish: true, fetch_interval: Duration::ZERO, fetch_burst: 1 };
        let no_cache = CacheTuning { http: false, ..all };
        let no_streams = CacheTuning { streaming: false, ..all };
        let (asked, key) = (Some(CacheControl::default()), Query::KvGet { key: Key::new(b"a") });
        let services = Query::CatalogService { service: "web".to_owned(), choice: RowFilter::default() };
        for (query, mode, min_index, cached, role, tuning, expected) in [
            // `cached`, wherever it means anything.
            (health(), Plain, 0, asked, Client, all, true),
            (health(), Plain, 0, asked, Server, all, true),
            (health(), ANY_AGE, 7, asked, Server, all, true),
            (health(), Plain, 0, asked, Client, no_streams, true),
            (health(), Plain, 0, asked, Client, no_cache, false),
            (health(), Consistent, 0, asked, Client, all, false),
            (key, Plain, 0, asked, Client, all, false),
            // Without it a read must be stale, wait, and be one that Consul streams; and a server has no copy to wait
            // at.
            (health(), ANY_AGE, 7, None, Client, all, true),
            (health(), ANY_AGE, 7, None, Client, no_cache, true),
            (health(), ANY_AGE, 7, None, Client, no_streams, false),
            (health(), ANY_AGE, 7, None, Server, all, false),
            (health(), ANY_AGE, 0, None, Client, all, false),
            (health(), Plain, 7, None, Client, all, false),
            (services, ANY_AGE, 7, None, Client, all, false),
        ] {
            let options = ReadOptions { mode, min_index, cached, ..ReadOptions::default() };
            let policy = CachePolicy::of(&query, &options, role, &tuning);
            assert_eq!(policy.is_some(), expected, "{query:?} {options:?} on a {role:?} with {tuning:?}");
        }
    }

    #[test]
    fn what_is_held_answers_as_far_as_its_age_and_the_clients_index_allow() {
        let (stand_in, refuse) = (Refresh(RefreshFailure::StandIn), Refresh(RefreshFailure::Refuse));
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
            // A client of another cluster is the servers' to answer.
            (Plain, none, none, 0, 0, Unclear, NotTried, AskForIndex),
            (Plain, none, none, 0, 0, NeverReached, NotTried, AskServers),
            (Plain, seconds(5), none, 6, 0, Unclear, NotTried, stand_in),
            (Plain, seconds(5), none, 6, 0, Unclear, Failed, AskForIndex),
        ] {
            let policy = CachePolicy { view: health(), control: CacheControl { max_age, stale_if_error } };
            let (age, behind) = (Duration::from_secs(age), Duration::from_secs(behind));
            let held = HeldFreshness { age, behind, is_outdated: false, client_index, refresh };
            assert_eq!(policy.decide(mode, held), expected, "{mode:?} {:?} {held:?}", policy.control);
        }
    }

    #[test]
    fn a_copy_that_is_older_than_what_was_shown_answers_only_when_no_server_does() {
        let policy = CachePolicy { view: health(), control: CacheControl::default() };
        let held =
            |refresh| HeldFreshness { age: Duration::ZERO, behind: Duration::ZERO, is_outdated: true, client_index: Reached, refresh };
        assert_eq!([NotTried, Failed].map(|refresh| policy.decide(Plain, held(refresh))), [Refresh(RefreshFailure::StandIn), Answer]);
    }
}
