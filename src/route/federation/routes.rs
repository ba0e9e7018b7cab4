//! Server selection and health checking for remote datacenters.
//!
//! Gossip and coordinates only set the order of preference. Our own RPCs decide whether a server is up: gossip takes a
//! minute to detect a frozen one, and reports a server alive that only others can reach.
//!
//! Example: all three servers of dc2 freeze. A read goes to the first. After 100 ms it is *slow*: the read is hedged to
//! the second, and all are pinged. Once every connection has timed out, all have *failed*, and requests fail fast until
//! a ping succeeds.

use super::WanServer;
use muster_model::simulation::is_planted;
use muster_model::{Datacenter, FormatLevel, Instant, Timestamp};
use muster_state::queries::ServiceQuery;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// A write is sent only to a server that responded this recently.
const FRESH: Duration = Duration::from_secs(1);
/// Ping interval for a failed server.
const PING_FAILED: Duration = Duration::from_secs(1);
/// Ping interval for other servers, to keep the connection open and the round-trip time current.
const PING_IDLE: Duration = Duration::from_secs(60);
/// An RPC is slow after the round-trip time plus this, but not before [`SLOW_AT_LEAST`].
const SLOW_MARGIN: Duration = Duration::from_millis(40);
const SLOW_AT_LEAST: Duration = Duration::from_millis(100);
/// Responses needed to earn one hedged read.
/// Without a budget, hedging would double the load on a datacenter that is only slow.
const ANSWERS_PER_HEDGE: u32 = 20;
/// Burst allowance of hedged reads.
const HEDGES_AHEAD: u32 = 100;

/// One server's routing table for the other datacenters.
#[derive(Debug, Default)]
pub struct DatacenterRoutes(BTreeMap<String, RemoteDatacenter>);

#[derive(Debug, Default)]
struct RemoteDatacenter {
    /// Empty if gossip has reaped them all.
    servers: Vec<RemoteServer>,
    has_two_clusters: bool,
    /// Since when all servers have been down, and the last error.
    down: Option<(Timestamp, String)>,
    hedge_debt: u32,
}

#[derive(Debug)]
struct RemoteServer {
    member: WanServer,
    calls: CallRecord,
}

#[derive(Debug, Clone, Copy, Default)]
struct CallRecord {
    answered: Option<Instant>,
    has_failed: bool,
    is_slow: bool,
    standing: ServerStanding,
    round_trip: Option<Duration>,
    last_ping: Instant,
    next_ping: Instant,
    is_pinged: bool,
}

/// A server's Raft role according to its last ping response, in order of preference.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerStanding {
    /// The leader, which saves most requests a hop.
    Leads,
    /// It knows a leader.
    Follows,
    /// It knows no leader, or has not responded.
    #[default]
    Leaderless,
}

/// The server to try next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteChoice {
    /// Its RPC address.
    pub addr: SocketAddr,
    /// The newest format level that it supports.
    pub format: FormatLevel,
    /// Whether it may be sent a write without a ping.
    pub is_fresh: bool,
    /// Time after which an RPC to it counts as slow.
    pub slow_after: Duration,
}

/// Why no server can be chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoRoute {
    /// No such datacenter.
    Unknown,
    /// All its servers have failed: since when, and the last error.
    Down(Timestamp, String),
    /// Two live clusters use its name, so a response could come from the wrong one.
    TwoClusters,
    /// All live servers were excluded.
    AllTried,
}

/// A remote datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownDatacenter {
    /// The datacenter's name.
    pub name: String,
    /// Whether the WAN pool still has a server of it.
    pub is_listed: bool,
    /// Whether it has a server that has not failed.
    pub is_reachable: bool,
}

impl DatacenterRoutes {
    /// Updates the remote servers. `known` also includes datacenters that gossip has reaped, with the time since which
    /// they are missing.
    pub fn learn(
        &mut self,
        wall: Timestamp,
        members: &[WanServer],
        known: &BTreeMap<Datacenter, Option<Timestamp>>,
    ) {
        let mut before = std::mem::take(&mut self.0);
        for (name, missing_since) in known {
            let mut datacenter = before.remove(name.as_str()).unwrap_or_default();
            datacenter.learn(members.iter().filter(|member| member.datacenter == *name));
            datacenter.update_health(missing_since.unwrap_or(wall), None);
            self.0.insert(name.to_string(), datacenter);
        }
    }

    /// The best server of `datacenter` that has not failed and that `fits`.
    pub fn choose(
        &self,
        now: Instant,
        datacenter: &str,
        fits: impl Fn(SocketAddr) -> bool,
    ) -> Result<RouteChoice, NoRoute> {
        let found = self.0.get(datacenter).ok_or(NoRoute::Unknown)?;
        match &found.down {
            _ if found.has_two_clusters => return Err(NoRoute::TwoClusters),
            Some((since, why)) if !is_planted("no-fast-failure") => {
                return Err(NoRoute::Down(*since, why.clone()));
            }
            Some(_) | None => {}
        }
        let up = found.servers.iter().filter(|server| {
            (!server.calls.has_failed || found.down.is_some()) && fits(server.member.addr)
        });
        let best = up.min_by_key(|it| {
            (
                it.calls.is_slow,
                !it.member.is_alive,
                it.calls.standing,
                it.distance().unwrap_or(Duration::MAX),
            )
        });
        let RemoteServer { member, calls } = best.ok_or(NoRoute::AllTried)?;
        Ok(RouteChoice {
            addr: member.addr,
            format: member.format,
            is_fresh: !calls.is_slow && calls.answered.is_some_and(|at| now.since(at) <= FRESH),
            slow_after: (calls.round_trip.unwrap_or_default() + SLOW_MARGIN).max(SLOW_AT_LEAST),
        })
    }

    /// Records a response, even an error. Returns whether the datacenter has recovered.
    pub fn answered(&mut self, now: Instant, datacenter: &str, addr: SocketAddr) -> bool {
        let Some(found) = self.0.get_mut(datacenter) else {
            return false;
        };
        let Some(calls) = found.calls_of(addr) else {
            return false;
        };
        (calls.answered, calls.has_failed, calls.is_slow) = (Some(now), false, false);
        found.hedge_debt = found.hedge_debt.saturating_sub(1);
        found.down.take().is_some()
    }

    /// Records a connection failure or timeout. Returns whether the server was up until now, in which case all are
    /// pinged.
    pub fn failed(
        &mut self,
        (now, wall): (Instant, Timestamp),
        datacenter: &str,
        addr: SocketAddr,
        why: &str,
    ) -> bool {
        let Some(found) = self.0.get_mut(datacenter) else {
            return false;
        };
        let is_change = found
            .calls_of(addr)
            .is_some_and(|calls| !std::mem::replace(&mut calls.has_failed, true));
        if is_change {
            found
                .servers
                .iter_mut()
                .for_each(|server| server.calls.next_ping = now);
        }
        found.update_health(wall, Some(format!("{addr}: {why}")));
        is_change
    }

    /// Whether in-flight RPCs to this server should be abandoned.
    pub fn has_failed(&self, datacenter: &str, addr: SocketAddr) -> bool {
        let mut servers = self
            .0
            .get(datacenter)
            .into_iter()
            .flat_map(|found| &found.servers);
        servers.any(|server| server.member.addr == addr && server.calls.has_failed)
    }

    /// Records that an RPC sent at `sent` is slow. The server is ranked last unless it has responded since. All are
    /// pinged.
    pub fn slow(&mut self, sent: Instant, datacenter: &str, addr: SocketAddr) {
        if let Some(calls) = self
            .0
            .get_mut(datacenter)
            .and_then(|found| found.calls_of(addr))
            .filter(|calls| calls.answered <= Some(sent))
        {
            calls.is_slow = true;
        }
        self.ping_all(datacenter, Duration::ZERO);
    }

    /// Schedules pings to all servers not pinged within `interval`, so that a frozen datacenter is detected as fast as
    /// one server.
    pub fn ping_all(&mut self, datacenter: &str, interval: Duration) {
        let servers = self
            .0
            .get_mut(datacenter)
            .into_iter()
            .flat_map(|found| &mut found.servers);
        for RemoteServer { calls, .. } in servers.filter(|server| !server.calls.has_failed) {
            calls.next_ping = calls
                .next_ping
                .min(calls.last_ping + interval.max(SLOW_AT_LEAST));
        }
    }

    /// Records that a server has no leader, and pings all. Returns whether another server had one at its last response.
    pub fn leaderless(&mut self, datacenter: &str, addr: SocketAddr) -> bool {
        self.ping_all(datacenter, PING_FAILED);
        let Some(found) = self.0.get_mut(datacenter) else {
            return false;
        };
        found
            .calls_of(addr)
            .into_iter()
            .for_each(|calls| calls.standing = ServerStanding::Leaderless);
        found.servers.iter().any(|server| {
            !server.calls.has_failed && server.calls.standing != ServerStanding::Leaderless
        })
    }

    /// Whether the budget allows hedging a slow read. An overloaded datacenter must not get everything twice.
    pub fn take_hedge(&mut self, datacenter: &str) -> bool {
        let found = self
            .0
            .get_mut(datacenter)
            .filter(|found| found.hedge_debt <= (HEDGES_AHEAD - 1) * ANSWERS_PER_HEDGE);
        found
            .map(|found| found.hedge_debt += ANSWERS_PER_HEDGE)
            .is_some()
    }

    /// The servers to ping now. None is returned again before [`DatacenterRoutes::pinged`].
    pub fn take_due_pings(&mut self, now: Instant) -> Vec<WanServer> {
        let servers = self
            .0
            .values_mut()
            .flat_map(|datacenter| &mut datacenter.servers);
        let due = servers.filter(|server| !server.calls.is_pinged && server.calls.next_ping <= now);
        let take = |server: &mut RemoteServer| {
            (
                server.calls.is_pinged,
                server.calls.last_ping,
                server.calls.next_ping,
            ) = (true, now, now + PING_IDLE);
            server.member.clone()
        };
        due.map(take).collect()
    }

    /// When the next ping is due.
    pub fn next_ping(&self) -> Option<Instant> {
        let calls = self
            .0
            .values()
            .flat_map(|datacenter| &datacenter.servers)
            .map(|server| &server.calls);
        calls
            .filter(|calls| !calls.is_pinged)
            .map(|calls| calls.next_ping)
            .min()
    }

    /// Records the end of a ping sent at `sent`. `standing` is `None` if it failed.
    pub fn pinged(
        &mut self,
        now: Instant,
        sent: Instant,
        server: &WanServer,
        standing: Option<ServerStanding>,
    ) {
        let Some(calls) = self
            .0
            .get_mut(server.datacenter.as_str())
            .and_then(|found| found.calls_of(server.addr))
        else {
            return;
        };
        calls.is_pinged = false;
        calls.next_ping = match standing {
            // A first or late ping may include connection setup. Using its time would delay detecting a partition.
            Some(_)
                if calls
                    .round_trip
                    .is_none_or(|known| now.since(sent) > known + SLOW_MARGIN) =>
            {
                now
            }
            // A ping requested meanwhile stays due: this response may predate the trouble.
            Some(ServerStanding::Leads | ServerStanding::Follows) if !calls.has_failed => {
                calls.next_ping
            }
            Some(_) => calls.next_ping.min(sent + PING_FAILED),
            None if is_planted("no-pings") => sent + PING_IDLE * 60,
            None => sent + PING_FAILED,
        };
        if let Some(standing) = standing {
            // Samples often overestimate and never underestimate, so the estimate falls immediately and rises slowly.
            let took = now.since(sent);
            (calls.standing, calls.round_trip) = (
                standing,
                Some(
                    calls
                        .round_trip
                        .map_or(took, |old| took.min(old + old / 8 + took / 64)),
                ),
            );
        }
    }

    /// All other datacenters, the nearest first by the median round trip in whole milliseconds, then by name.
    pub fn nearest_first(&self) -> Vec<KnownDatacenter> {
        let mut all: Vec<_> = self.0.iter().collect();
        all.sort_by_cached_key(|(_, datacenter)| {
            let mut distances: Vec<u128> = datacenter
                .servers
                .iter()
                .filter_map(|server| Some(server.distance()?.as_millis()))
                .collect();
            distances.sort_unstable();
            distances
                .get(distances.len() / 2)
                .copied()
                .unwrap_or(u128::MAX)
        });
        let known = |(name, it): (&String, &RemoteDatacenter)| KnownDatacenter {
            name: name.clone(),
            is_listed: !it.servers.is_empty(),
            is_reachable: it.down.is_none(),
        };
        all.into_iter().map(known).collect()
    }

    /// Whether a server of `datacenter` replicates its ACLs from another datacenter.
    pub fn is_secondary(&self, datacenter: &str) -> bool {
        self.0.get(datacenter).is_some_and(|found| {
            found
                .servers
                .iter()
                .any(|server| server.member.is_secondary && !server.calls.has_failed)
        })
    }
}

impl RemoteDatacenter {
    fn learn<'a>(&mut self, members: impl Iterator<Item = &'a WanServer> + Clone) {
        let living: BTreeSet<&String> = members
            .clone()
            .filter(|member| member.is_alive)
            .filter_map(|member| member.cluster.as_ref())
            .collect();
        self.has_two_clusters = living.len() > 1;
        let before = std::mem::take(&mut self.servers);
        // If other servers advertise a cluster ID, one without is new or belongs to another cluster.
        let cluster = living
            .first()
            .copied()
            .or_else(|| members.clone().find_map(|member| member.cluster.as_ref()));
        let mut members: Vec<_> = members
            .filter(|member| member.cluster.as_ref() == cluster)
            .collect();
        members.sort_by_key(|member| (member.addr, !member.is_alive));
        members.dedup_by_key(|member| member.addr);
        for member in members {
            let calls = before
                .iter()
                .find(|server| server.member.addr == member.addr)
                .map(|server| server.calls);
            // Gossip may relearn a server that it had reaped. That does not mean that it is up.
            let calls = calls.unwrap_or(CallRecord {
                has_failed: self.down.is_some(),
                ..CallRecord::default()
            });
            self.servers.push(RemoteServer {
                member: member.clone(),
                calls,
            });
        }
    }

    fn update_health(&mut self, wall: Timestamp, why: Option<String>) {
        let (since, before) = self.down.take().unwrap_or_else(|| {
            (
                wall,
                "none of its servers is in the WAN pool; serf/remote.servers names them".to_owned(),
            )
        });
        self.down = self
            .servers
            .iter()
            .all(|server| server.calls.has_failed)
            .then(|| (since, why.unwrap_or(before)));
    }

    fn calls_of(&mut self, addr: SocketAddr) -> Option<&mut CallRecord> {
        self.servers
            .iter_mut()
            .find(|server| server.member.addr == addr)
            .map(|server| &mut server.calls)
    }
}

impl RemoteServer {
    fn distance(&self) -> Option<Duration> {
        self.calls.round_trip.or(self.member.distance)
    }
}

/// The datacenters that `query` fails over to: the nearest, then the listed ones. Unknown names are left out.
pub fn failover_order<'a>(
    query: &ServiceQuery,
    nearest_first: &'a [KnownDatacenter],
) -> Vec<&'a str> {
    let known = || {
        nearest_first
            .iter()
            .map(|datacenter| datacenter.name.as_str())
    };
    let listed = query
        .datacenters
        .iter()
        .filter_map(|name| known().find(|known| known == name));
    let mut seen = BTreeSet::new();
    known()
        .take(query.nearest_n as usize)
        .chain(listed)
        .filter(|name| seen.insert(*name))
        .collect()
}
