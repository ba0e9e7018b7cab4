//! Finds what is still wrong with a client after the faults: requests that keep failing, a process that keeps exiting,
//! and instances that are missing or critical.

use super::facts::ClusterFacts;
use super::notes::Misuse;
use super::requests::field_of;
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::BTreeMap;

/// A client that has not tried something for this long has given it up.
pub(super) const RECENT: Nanos = 20_000_000_000;
/// So many failures in a row show that a client repeats something in vain.
const MIN_FAILURES: usize = 3;
/// The most requests and instances that are tracked, of each.
const MAX_TRACKED: usize = 1_024;

/// A sign that a program has not recovered yet.
#[derive(Debug)]
pub(super) struct Symptom {
    /// The note that it becomes.
    pub code: Misuse,
    pub agent: HostId,
    /// A clause about the client, such as `it keeps exiting`.
    pub text: String,
    pub since: Nanos,
    /// When it last showed.
    pub confirmed: Nanos,
    pub evidence: Vec<HttpExchange>,
}

/// Failures without a success or a long pause between them.
#[derive(Debug, Default)]
struct FailureStreak {
    length: usize,
    first: Nanos,
    last: Nanos,
    evidence: Vec<HttpExchange>,
}

impl FailureStreak {
    fn extend(&mut self, now: Nanos) {
        if self.length == 0 || self.last + RECENT <= now {
            self.length = 0;
            self.first = now;
        }
        self.length += 1;
        self.last = now;
    }
}

/// An instance that a running client has registered.
#[derive(Debug)]
struct OwnInstance {
    registration: HttpExchange,
    /// When it was last healthy. One that never was has nothing to recover to.
    healthy_at: Option<Nanos>,
}

#[derive(Debug, Default)]
pub(super) struct RecoveryWatch {
    /// By client, and by method and route.
    requests: BTreeMap<(HostId, String), FailureStreak>,
    exits: BTreeMap<HostId, FailureStreak>,
    /// By agent and ID.
    instances: BTreeMap<(HostId, String), OwnInstance>,
}

impl RecoveryWatch {
    pub fn follow(&mut self, now: Nanos, facts: &ClusterFacts) {
        for (id, instance) in &mut self.instances {
            if facts.instances.get(id) == Some(&None) {
                instance.healthy_at = Some(now);
            }
        }
    }

    /// The agents of the instances that running clients have registered, and whether each has been healthy.
    pub fn instances(&self) -> impl Iterator<Item = (HostId, bool)> {
        let instances = self.instances.iter();
        instances.map(|((agent, _), instance)| (*agent, instance.healthy_at.is_some()))
    }

    /// The client has ended. Its successor may register under another ID.
    pub fn forget(&mut self, agent: HostId) {
        self.requests.retain(|(client, _), _| *client != agent);
        self.instances.retain(|(client, _), _| *client != agent);
    }

    /// The client has exited with an error, and will be restarted.
    pub fn count_exit(&mut self, now: Nanos, agent: HostId) {
        self.exits.entry(agent).or_default().extend(now);
    }

    pub fn observe(&mut self, exchange: &HttpExchange) {
        let route = exchange.route();
        self.follow_registration(exchange, &route);

        let request = (exchange.agent, format!("{} /v1/{route}", exchange.method));
        if !is_failure(exchange, &route) {
            self.requests.remove(&request);
            return;
        }

        if self.requests.len() >= MAX_TRACKED {
            self.requests.retain(|_, streak| {
                streak.length >= MIN_FAILURES && streak.last + RECENT > exchange.to
            });
        }
        if self.requests.len() < MAX_TRACKED {
            let streak = self.requests.entry(request).or_default();
            streak.extend(exchange.to);
            streak.evidence = vec![exchange.as_evidence()];
        }
    }

    pub fn symptoms(&self, now: Nanos, facts: &ClusterFacts) -> Vec<Symptom> {
        let requests = self
            .requests
            .iter()
            .map(|((agent, line), streak)| (agent, format!("{line} still fails"), streak));
        let exits = self
            .exits
            .iter()
            .map(|(agent, streak)| (agent, "it keeps exiting".to_owned(), streak));
        let streaks = requests
            .chain(exits)
            .filter(|(.., streak)| streak.length >= MIN_FAILURES && streak.last + RECENT > now)
            .map(|(agent, text, streak)| Symptom {
                code: Misuse::NoRecovery,
                agent: *agent,
                text,
                since: streak.first,
                confirmed: streak.last,
                evidence: streak.evidence.clone(),
            });

        let instances = self.instances.iter().filter_map(|(place, instance)| {
            let state = match facts.instances.get(place) {
                Some(critical) => format!("is critical, by the check {:?}", critical.as_ref()?),
                None => "is missing from the catalog".to_owned(),
            };
            Some(Symptom {
                code: Misuse::NoRecovery,
                agent: place.0,
                text: format!("its instance {:?} {state}", place.1),
                since: instance.healthy_at?,
                confirmed: now,
                evidence: vec![instance.registration.clone()],
            })
        });
        streaks.chain(instances).collect()
    }

    fn follow_registration(&mut self, exchange: &HttpExchange, route: &str) {
        if let Some(id) = route.strip_prefix("agent/service/deregister/") {
            self.instances.remove(&(exchange.agent, id.to_owned()));
        }
        if route != "agent/service/register"
            || !exchange.is_applied()
            || self.instances.len() == MAX_TRACKED
        {
            return;
        }

        let body = exchange.json();
        let mut names = ["ID", "Name"]
            .into_iter()
            .filter_map(|name| field_of(&body, name).as_str());
        if let Some(id) = names.find(|name| !name.is_empty()) {
            self.instances
                .entry((exchange.agent, id.to_owned()))
                .or_insert_with(|| OwnInstance {
                    registration: exchange.as_evidence(),
                    healthy_at: None,
                });
        }
    }
}

/// Whether a healthy program would not get this response again and again.
fn is_failure(exchange: &HttpExchange, route: &str) -> bool {
    match exchange.status {
        // A client may cancel its blocking queries and streams.
        None => exchange.method != "GET",
        Some(404) => exchange.method == "PUT" && !route.contains("/deregister/"),
        Some(status) => status >= 500 || matches!(status, 400 | 403),
    }
}
