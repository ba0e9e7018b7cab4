//! What the world allowed an agent to do, at each time of a run. Laws take their excuses from here.
//!
//! An agent *has a path* while it works and is linked to a quorum of voters that work and are linked to each other.
//! Whatever else is broken then excuses nothing. There are three levels, each of which includes the one before:
//!
//! | level | the world | what must hold |
//! |---|---|---|
//! | available | the agent has a path, which changes at most once | reads succeed |
//! | steady | the path does not change | writes succeed |
//! | prompt | and no server that the agent may use lags | time limits |

use super::{migration, state_model};
use muster_checker::Nanos;
use muster_model::NodeId;
use sim_record::impairment::overlap;
use sim_record::{HostId, ImpairedSpan, Impairment, Record};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

const SECOND: Nanos = 1_000_000_000;

/// By then the datacenters have leaders and know each other.
pub(crate) const STARTUP: Nanos = 5 * SECOND;
/// After an outage in which gossip may have declared an agent dead. Dead members are redialled only periodically, so
/// rejoining may take half a minute, and anti-entropy follows a little later.
pub(crate) const REJOINING: Nanos = 45 * SECOND;
/// An election, and all agents finding the new leader.
pub(crate) const ELECTION: Nanos = 12 * SECOND;

/// Gossip declares no member dead sooner.
pub(crate) const SUSPICION: Nanos = 3 * SECOND;

/// How long a client agent with a silent server may take itself for current.
pub(crate) const UNNOTICED: Nanos = 5 * SECOND;
/// How long a server may take itself for current: a commit's way to its state, or a leader's lease without a quorum.
pub(crate) const APPLIED_WITHIN: Nanos = 3 * SECOND / 2;

/// How long anti-entropy backs off after a failed write, except that of a critical check.
const SYNC_BACKOFF: Nanos = 8 * SECOND;
/// After an outage of any length: an election, and a new connection.
const MIN_RECOVERY: Nanos = 3 * SECOND;
/// Dials and retransmissions back off, so recovery takes longer after a long outage. R12 has the same bound.
const MAX_RECOVERY: Nanos = 10 * SECOND;
/// By then an agent has left a server that fell silent, and the servers have a new leader.
const FAILOVER: Nanos = 3 * SECOND;
/// By then a server has the entries that it missed, and caches have followed.
const CATCH_UP: Nanos = 3 * SECOND;
/// Quorums are searched among the subsets of this many servers.
const MAX_SERVERS: usize = 9;

/// The impairments of a run, as they concern one cluster.
pub struct Availability {
    spans: Vec<ImpairedSpan>,
    servers: BTreeSet<HostId>,
    /// They cover the run without gaps.
    stretches: Vec<Stretch>,
    /// When a leader was elected, or began to change the voters.
    raft_changes: Vec<Nanos>,
    /// When the old cluster of a migration had the keys, and a fault.
    forwarding_outages: Vec<Range<Nanos>>,
    /// When the switch of a migration could pause requests.
    pauses: Vec<Range<Nanos>>,
    paths: RefCell<BTreeMap<HostId, Rc<PathHistory>>>,
}

/// A time in which nothing changes.
struct Stretch {
    time: Range<Nanos>,
    impaired: BTreeSet<Impairment>,
    /// A quorum is a majority of each. `None` is a voter whose disk has been replaced.
    voter_sets: Vec<Vec<Option<HostId>>>,
    /// The read replicas that have had time to join, or to return after an outage.
    read_replicas: BTreeSet<HostId>,
    /// The last server that was elected.
    leader: Option<HostId>,
}

/// What happened between one agent and the servers.
struct PathHistory {
    /// The times without a path, each with the recovery after it.
    outages: Vec<Range<Nanos>>,
    /// When a server, link or connection failed that the agent may have used.
    breaks: Vec<Range<Nanos>>,
    /// When a server that it may have used was slow or behind.
    lags: Vec<Range<Nanos>>,
}

impl Availability {
    /// `record` has the observations of the cluster's servers, and the impairments.
    pub fn of(record: &Record) -> Availability {
        let mut servers = record.servers();
        servers.extend(record.roles.iter().map(|role| role.server));

        let elections = record.roles.iter().map(|role| role.at);
        let voter_changes = record.voter_changes.values().map(|change| change.at);
        let raft_changes: Vec<Nanos> = elections.chain(voter_changes).collect();

        Availability {
            stretches: stretches(record, &servers, &raft_changes),
            spans: record.impairments.clone(),
            servers,
            raft_changes,
            forwarding_outages: migration::forwarding_outages(record),
            pauses: migration::pauses(record),
            paths: RefCell::default(),
        }
    }

    /// Whether `agent` had a path throughout `time`, and had recovered from its last outage.
    pub(crate) fn has_path(&self, agent: HostId, time: &Range<Nanos>) -> bool {
        !meets(&self.path(agent).outages, time)
    }

    /// Whether a read must succeed. It is retried, for long enough to outlast one failover.
    pub(crate) fn is_available(&self, agent: HostId, time: &Range<Nanos>) -> bool {
        let path = self.path(agent);
        let recent = since(FAILOVER, time);
        let breaks = path.breaks.iter().filter(|it| overlap(it, &recent));

        let resets_client = |what| what == Impairment::BrokenConnections(agent);

        self.has_path(agent, time)
            && breaks.count() <= 1
            && !self.had(time, resets_client)
            && self.can_forward(time)
    }

    /// Whether a write must succeed. One that meets a failover is not retried, since it may have had an effect.
    pub(crate) fn is_steady(&self, agent: HostId, time: &Range<Nanos>) -> bool {
        // A leader steps down before its successor is elected.
        let around = time.start.saturating_sub(SECOND)..time.end.saturating_add(FAILOVER);

        self.has_path(agent, time)
            && !meets(&self.path(agent).breaks, &since(FAILOVER, time))
            && !self.raft_changes.iter().any(|at| around.contains(at))
            && self.can_forward(time)
    }

    /// Whether the old cluster of a migration worked throughout `time`, if it was needed.
    pub(crate) fn can_forward(&self, time: &Range<Nanos>) -> bool {
        !meets(&self.forwarding_outages, time)
    }

    /// Whether time limits apply, as in a cluster without faults.
    pub fn is_prompt(&self, agent: HostId, time: &Range<Nanos>) -> bool {
        self.is_steady(agent, &since(SECOND, time))
            && !meets(&self.path(agent).lags, time)
            && !meets(&self.pauses, time)
    }

    /// Whether `agent` also had no failed write to back off from, so that its changes reach the catalog in time.
    pub(crate) fn syncs_promptly(&self, agent: HostId, time: &Range<Nanos>) -> bool {
        self.is_prompt(agent, time) && self.is_steady(agent, &since(SYNC_BACKOFF, time))
    }

    /// Whether the leader may take `agent` for gone at this time, because it has lately had no path.
    pub(crate) fn may_seem_dead(&self, agent: HostId, at: Nanos) -> bool {
        // The start of the run is no outage.
        let lately = at.saturating_sub(REJOINING).max(STARTUP).min(at)..at;
        !self.has_path(agent, &lately)
    }

    /// Whether `actual` is `expected` without some instances whose hosts gossip may have declared dead at this time.
    pub(crate) fn lacks_only_dead(
        &self,
        at: Nanos,
        [expected, actual]: [&[String]; 2],
        host_of: impl Fn(&str) -> Option<HostId>,
    ) -> bool {
        let lately = at.saturating_sub(REJOINING)..at;
        let was_silent = |host| self.had(&lately, |it| it != Impairment::Slow && it.affects(host));

        let mut lacking = expected.iter().filter(|it| !actual.contains(it));
        actual.iter().all(|it| expected.contains(it))
            && lacking.all(|it| host_of(it).is_some_and(was_silent))
    }

    /// Whether `hosts` were a quorum that worked and was linked throughout `time`.
    pub(crate) fn is_working_quorum(&self, hosts: &[HostId], time: &Range<Nanos>) -> bool {
        let mut during = self.stretches.iter().filter(|it| overlap(&it.time, time));
        during.all(|stretch| {
            // Bootstrapping needs every server.
            let has_formed = stretch.leader.is_some();

            has_formed
                && stretch.is_quorum(hosts)
                && !stretch.has(Impairment::Lossy)
                && !stretch.has_leader_in_black_hole()
        })
    }

    /// The times in which a leader's own writes may have been delayed.
    pub fn delayed_commits(&self) -> Vec<Range<Nanos>> {
        let is_delayed = |stretch: &Stretch| {
            let has_path = |leader| stretch.has_path(leader, &self.servers);
            stretch.has(Impairment::Slow) || !stretch.leader.is_some_and(has_path)
        };
        let outages = self.while_so(is_delayed).into_iter().map(with_recovery);

        let breaks = self.servers.first().map(|server| self.breaks(*server));
        let failovers = breaks.into_iter().flatten();
        outages
            .chain(failovers.map(|time| time.start..time.end.saturating_add(FAILOVER)))
            .collect()
    }

    /// When a message that has reached `agent` or a server `at` this time was sent at the earliest.
    ///
    /// It may have waited in a socket or in the network, and a receiver can date it only by its arrival.
    pub(crate) fn earliest_sent(&self, agent: HostId, at: Nanos) -> Nanos {
        let is_on_path = |host: HostId| host == agent || self.servers.contains(&host);
        let held_until = |span: &ImpairedSpan| {
            let recovered = with_recovery(span.time.clone()).end;
            match span.what {
                Impairment::Lossy => Some(span.time.start..recovered),
                Impairment::Paused(host) | Impairment::Degraded(host) if is_on_path(host) => {
                    Some(span.time.end..span.time.end.saturating_add(CATCH_UP))
                }
                Impairment::BrokenConnections(host) if is_on_path(host) => {
                    Some(span.time.end..recovered)
                }
                Impairment::Cut(one, other) if is_on_path(one) && is_on_path(other) => {
                    Some(span.time.end..recovered)
                }
                _ => None,
            }
        };

        let mut sent = at;
        loop {
            let releases = |span: &&ImpairedSpan| {
                span.time.start < sent
                    && held_until(span).is_some_and(|it| overlap(&it, &(sent..at)))
            };
            match self
                .spans
                .iter()
                .filter(releases)
                .map(|it| it.time.start)
                .min()
            {
                Some(earlier) => sent = earlier,
                None => return sent,
            }
        }
    }

    /// The times in which faults kept `leader` from a quorum, each with the recovery after it.
    pub(crate) fn threats_to(&self, leader: HostId) -> Vec<Range<Nanos>> {
        let threats = self.while_so(|stretch| !stretch.may_lead(leader, &self.servers));

        // A reset takes no time, so no stretch has it.
        let is_reset =
            |what| matches!(what, Impairment::BrokenConnections(host) if self.is_server(host));
        let resets = self.times_of(is_reset).filter(|it| it.is_empty()).cloned();
        threats
            .into_iter()
            .chain(resets)
            .map(with_recovery)
            .collect()
    }

    /// The times of the impairments that `is_wanted` selects.
    pub(crate) fn times_of(
        &self,
        is_wanted: impl Fn(Impairment) -> bool,
    ) -> impl Iterator<Item = &Range<Nanos>> {
        let wanted = self.spans.iter().filter(move |span| is_wanted(span.what));
        wanted.map(|span| &span.time)
    }

    /// Whether any impairment that `is_wanted` selects lasted into `time`.
    pub(crate) fn had(&self, time: &Range<Nanos>, is_wanted: impl Fn(Impairment) -> bool) -> bool {
        self.times_of(is_wanted).any(|its| overlap(its, time))
    }

    /// Whether the process of `host` was dead or paused at some point of `time`.
    pub(crate) fn had_stop(&self, host: HostId, time: &Range<Nanos>) -> bool {
        self.had(time, |what| {
            [Impairment::Down(host), Impairment::Paused(host)].contains(&what)
        })
    }

    /// Whether `host` is one of the cluster's servers.
    pub(crate) fn is_server(&self, host: HostId) -> bool {
        self.servers.contains(&host)
    }

    /// Whether an impairment affects any of the cluster's servers.
    pub(crate) fn affects_server(&self, what: Impairment) -> bool {
        self.servers.iter().any(|server| what.affects(*server))
    }

    /// Whether time limits apply at every server, so that none is behind.
    pub(crate) fn are_servers_prompt(&self, time: &Range<Nanos>) -> bool {
        self.servers.iter().all(|it| self.is_prompt(*it, time))
    }

    fn path(&self, agent: HostId) -> Rc<PathHistory> {
        let mut paths = self.paths.borrow_mut();
        let path = paths.entry(agent).or_insert_with(|| {
            Rc::new(PathHistory {
                outages: self.outages(agent),
                breaks: self.breaks(agent),
                lags: self.lags(agent),
            })
        });
        path.clone()
    }

    fn outages(&self, agent: HostId) -> Vec<Range<Nanos>> {
        let outages = self.while_so(|stretch| !stretch.has_path(agent, &self.servers));
        outages.into_iter().map(with_recovery).collect()
    }

    fn breaks(&self, agent: HostId) -> Vec<Range<Nanos>> {
        let is_on_path = |host: HostId| host == agent || self.servers.contains(&host);
        let break_of = |span: &ImpairedSpan| match span.what {
            Impairment::Down(host) | Impairment::Paused(host) | Impairment::Degraded(host) => {
                is_on_path(host).then_some(span.time.start..span.time.start)
            }
            Impairment::Cut(one, other) => {
                (is_on_path(one) && is_on_path(other)).then_some(span.time.start..span.time.start)
            }
            Impairment::BrokenConnections(host) => is_on_path(host).then(|| span.time.clone()),
            _ => None,
        };

        // One fault cuts many links at the same instant.
        let mut breaks: Vec<Range<Nanos>> = self.spans.iter().filter_map(break_of).collect();
        breaks.sort_by_key(|time| (time.start, time.end));
        breaks.dedup();
        breaks
    }

    fn lags(&self, agent: HostId) -> Vec<Range<Nanos>> {
        let lagging = self.while_so(|stretch| stretch.may_lag(agent, &self.servers));
        let returns = self
            .times_of(|what| self.affects_server(what))
            .map(|time| time.end..time.end);

        let all = lagging.into_iter().chain(returns);
        all.map(|time| time.start..time.end.saturating_add(CATCH_UP))
            .collect()
    }

    /// The times in which `holds`, each as long as possible.
    fn while_so(&self, holds: impl Fn(&Stretch) -> bool) -> Vec<Range<Nanos>> {
        let mut times: Vec<Range<Nanos>> = Vec::new();
        for stretch in self.stretches.iter().filter(|stretch| holds(stretch)) {
            match times.last_mut() {
                Some(last) if last.end == stretch.time.start => last.end = stretch.time.end,
                _ => times.push(stretch.time.clone()),
            }
        }
        times
    }
}

impl Stretch {
    fn has(&self, impairment: Impairment) -> bool {
        self.impaired.contains(&impairment)
    }

    fn runs(&self, host: HostId) -> bool {
        !self.has(Impairment::Down(host)) && !self.has(Impairment::Paused(host))
    }

    fn works(&self, host: HostId) -> bool {
        self.runs(host) && !self.has(Impairment::Degraded(host))
    }

    fn are_linked(&self, one: HostId, other: HostId) -> bool {
        !self.has(Impairment::cut(one, other))
    }

    fn votes(&self, host: HostId) -> bool {
        self.voter_sets.iter().all(|set| set.contains(&Some(host)))
    }

    fn is_replicated_to(&self, host: HostId) -> bool {
        self.votes(host) || self.read_replicas.contains(&host)
    }

    fn is_quorum(&self, hosts: &[HostId]) -> bool {
        let is_majority = |set: &Vec<Option<HostId>>| {
            let among = set.iter().flatten().filter(|voter| hosts.contains(voter));
            2 * among.count() > set.len()
        };
        let is_member = |one: &HostId| {
            self.works(*one)
                && self.votes(*one)
                && hosts.iter().all(|other| self.are_linked(*one, *other))
        };

        self.voter_sets.iter().all(is_majority) && hosts.iter().all(is_member)
    }

    /// Whether `leader` works, and is linked to a quorum that works. Their links to each other do not matter.
    fn may_lead(&self, leader: HostId, servers: &BTreeSet<HostId>) -> bool {
        let follows = |host: &HostId| {
            self.works(*host)
                && self.are_linked(leader, *host)
                && !self.has(Impairment::BrokenConnections(*host))
        };
        let is_majority = |set: &Vec<Option<HostId>>| {
            let following = set
                .iter()
                .flatten()
                .filter(|it| servers.contains(it) && follows(it));
            2 * following.count() > set.len()
        };
        let is_network_slow = self.has(Impairment::Lossy) || self.has(Impairment::Slow);

        follows(&leader)
            && self.votes(leader)
            && !is_network_slow
            && self.voter_sets.iter().all(is_majority)
    }

    /// Such a leader steps down only when several batches have timed out, since a narrow link looks the same.
    fn has_leader_in_black_hole(&self) -> bool {
        self.leader
            .is_some_and(|leader| self.has(Impairment::BlackHole(leader)))
    }

    fn has_path(&self, agent: HostId, servers: &BTreeSet<HostId>) -> bool {
        // A leader with a slow disk still commits, and so keeps its place. R19 says when it must give way.
        let has_degraded_leader = self.has_leader_in_black_hole()
            || self
                .leader
                .is_some_and(|leader| self.runs(leader) && !self.works(leader));
        let is_removed_server = servers.contains(&agent) && !self.is_replicated_to(agent);
        if has_degraded_leader
            || self.leader.is_none()
            || is_removed_server
            || !self.works(agent)
            || self.has(Impairment::Unreachable(agent))
            || self.has(Impairment::Lossy)
        {
            return false;
        }

        let linked = servers.iter().filter(|it| self.are_linked(agent, **it));
        let linked: Vec<HostId> = linked.copied().take(MAX_SERVERS).collect();
        (1..1_u32 << linked.len()).any(|subset| {
            let chosen = (0..linked.len()).filter(|place| subset >> place & 1 == 1);
            self.is_quorum(&Vec::from_iter(chosen.map(|place| linked[place])))
        })
    }

    /// Whether `agent` may get its answers from a server that is slow or behind the leader.
    fn may_lag(&self, agent: HostId, servers: &BTreeSet<HostId>) -> bool {
        let is_usable = |server: &&HostId| self.runs(**server) && self.are_linked(agent, **server);
        let keeps_up = |server: &HostId| {
            let follows = |leader| self.runs(leader) && self.are_linked(*server, leader);
            self.works(*server)
                && self.is_replicated_to(*server)
                && self.leader.is_some_and(follows)
        };

        self.has(Impairment::Slow) || !servers.iter().filter(is_usable).all(keeps_up)
    }
}

/// Cuts the run wherever an impairment, the leader or the voters change.
fn stretches(record: &Record, servers: &BTreeSet<HostId>, raft_changes: &[Nanos]) -> Vec<Stretch> {
    let first_applied = state_model::first_applied(&record.applied);
    let committed: Vec<(Nanos, &Vec<BTreeSet<NodeId>>)> = record
        .voters
        .iter()
        .filter_map(|(index, sets)| Some((*first_applied.get(index)?, sets)))
        .collect();

    let mut bounds = BTreeSet::from([0, Nanos::MAX]);
    bounds.extend(raft_changes);
    bounds.extend(committed.iter().map(|(at, _)| *at));
    for span in &record.impairments {
        bounds.extend([span.time.start, span.time.end]);
    }

    let absences = absences_of_replicas(record);
    bounds.extend(absences.iter().map(|(_, time)| time.end));
    let read_replicas_at = |now: Nanos| {
        let mut present = record.read_replicas.clone();
        for (host, _) in absences.iter().filter(|(_, time)| time.contains(&now)) {
            present.remove(host);
        }
        present
    };

    let voter_sets_at = |now: Nanos| {
        let Some((since, sets)) = committed.iter().rfind(|(at, _)| *at <= now) else {
            return vec![servers.iter().copied().map(Some).collect()];
        };

        // A configuration is in effect before it is committed, and may never be.
        let pending = record
            .voter_changes
            .values()
            .filter(|change| (*since..=now).contains(&change.at))
            .map(|change| &change.after);
        let hosts = |set: &BTreeSet<NodeId>| set.iter().map(|id| host_of(record, *id)).collect();
        sets.iter().chain(pending).map(hosts).collect()
    };

    let stretch = |(&start, &end): (&Nanos, &Nanos)| {
        let lasting = record
            .impairments
            .iter()
            .filter(|span| span.time.contains(&start));
        let elected = record.roles.iter().filter(|role| role.at <= start);

        Stretch {
            time: start..end,
            impaired: lasting.map(|span| span.what).collect(),
            voter_sets: voter_sets_at(start),
            read_replicas: read_replicas_at(start),
            leader: elected.max_by_key(|role| role.term).map(|role| role.server),
        }
    };
    bounds
        .iter()
        .zip(bounds.iter().skip(1))
        .map(stretch)
        .collect()
}

/// When each read replica may be outside Raft's configuration: before the first leader has added it, and after a fault
/// for which autopilot may have removed it.
fn absences_of_replicas(record: &Record) -> Vec<(HostId, Range<Nanos>)> {
    let first_election = record.roles.first().map_or(Nanos::MAX, |role| role.at);

    let mut absences = Vec::new();
    for &host in &record.read_replicas {
        absences.push((host, 0..first_election.saturating_add(STARTUP)));

        for ImpairedSpan { what, time } in &record.impairments {
            if what.affects(host) && time.end - time.start > SUSPICION {
                absences.push((host, time.start..time.end.saturating_add(REJOINING)));
            }
        }
    }
    absences
}

/// The host of a server, unless that host has got a new disk.
fn host_of(record: &Record, id: NodeId) -> Option<HostId> {
    let (&(host, disk), _) = record.identities.iter().find(|(_, its)| **its == id)?;
    (!record.identities.contains_key(&(host, disk + 1))).then_some(host)
}

/// An outage, and the time that its hosts have to recover from it.
pub(crate) fn with_recovery(outage: Range<Nanos>) -> Range<Nanos> {
    let length = outage.end - outage.start;
    let recovery = MIN_RECOVERY.saturating_add(length / 2).min(MAX_RECOVERY);
    outage.start..outage.end.saturating_add(recovery)
}

fn meets(times: &[Range<Nanos>], time: &Range<Nanos>) -> bool {
    times.iter().any(|one| overlap(one, time))
}

/// `time`, and `before` it.
pub fn since(before: Nanos, time: &Range<Nanos>) -> Range<Nanos> {
    time.start.saturating_sub(before)..time.end
}

#[cfg(test)]
mod tests {
    use super::{Availability, HostId, ImpairedSpan, Impairment, Record, SECOND};
    use sim_record::observation::RoleChange;

    const CLIENT: HostId = HostId(11);

    /// Three servers of which n1 leads, with these impairments from second 20 to second 60.
    fn world(impairments: &[Impairment]) -> Availability {
        let led = |server: u16| RoleChange {
            at: 0,
            server: HostId(server),
            term: 4 - u64::from(server),
            last: (0, 0),
        };
        let span = |what: &Impairment| ImpairedSpan {
            what: *what,
            time: 20 * SECOND..60 * SECOND,
        };

        Availability::of(&Record {
            roles: [1, 2, 3].map(led).into(),
            impairments: impairments.iter().map(span).collect(),
            ..Record::default()
        })
    }

    /// Whether the client agent is available, steady and prompt.
    fn levels(world: &Availability, second: u64) -> [bool; 3] {
        let time = second * SECOND..second * SECOND;
        [
            world.is_available(CLIENT, &time),
            world.is_steady(CLIENT, &time),
            world.is_prompt(CLIENT, &time),
        ]
    }

    #[test]
    fn a_message_is_older_than_it_looks_only_right_after_something_has_held_it() {
        let sent = |what, second| world(&[what]).earliest_sent(CLIENT, second * SECOND) / SECOND;
        let bad_disk = Impairment::Degraded(HostId(2));

        assert_eq!([40, 61, 70].map(|at| sent(bad_disk, at)), [40, 20, 70]);
        assert_eq!(sent(Impairment::Lossy, 40), 20);
        assert_eq!(sent(Impairment::Paused(HostId(12)), 61), 61);
    }

    #[test]
    fn only_the_loss_of_its_quorum_threatens_a_leader() {
        let is_threatened = |what: &[_]| !world(what).threats_to(HostId(1)).is_empty();
        let cut = Impairment::cut(HostId(1), HostId(2));

        assert!(!is_threatened(&[cut]));
        assert!(!is_threatened(&[Impairment::cut(HostId(2), HostId(3))]));
        assert!(is_threatened(&[cut, Impairment::Down(HostId(3))]));
        assert!(is_threatened(&[Impairment::Paused(HostId(1))]));
    }

    #[test]
    fn a_fault_of_another_client_agent_excuses_nothing() {
        let world = world(&[Impairment::Down(HostId(12))]);
        assert_eq!(levels(&world, 21), [true; 3]);
    }

    #[test]
    fn a_dead_follower_excuses_only_what_meets_the_failover() {
        let world = world(&[Impairment::Down(HostId(3))]);
        assert_eq!(levels(&world, 21), [true, false, false]);
        assert_eq!(levels(&world, 30), [true; 3]);
    }

    #[test]
    fn a_server_that_is_cut_off_from_the_leader_excuses_only_time_limits() {
        let world = world(&[Impairment::cut(HostId(1), HostId(3))]);
        assert_eq!(levels(&world, 30), [true, true, false]);
    }

    #[test]
    fn a_quorum_must_be_linked_to_itself_and_to_the_agent() {
        let n3_is_down = Impairment::Down(HostId(3));
        for cut in [[HostId(1), HostId(2)], [HostId(2), CLIENT]] {
            let world = world(&[n3_is_down, Impairment::cut(cut[0], cut[1])]);
            assert_eq!(levels(&world, 30), [false; 3]);
            assert_eq!(levels(&world, 69), [false; 3]);
            assert_eq!(levels(&world, 72), [true; 3]);
        }
    }
}
