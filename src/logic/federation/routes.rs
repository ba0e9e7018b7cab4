//! In which order the servers of another datacenter are asked, and when they are pinged.
//!
//! Gossip and coordinates only set the order. Whether a server is up is decided by our own calls: gossip takes a minute
//! to notice a frozen one, and calls a server alive that only others can reach.
//!
//! Example: all three servers of dc2 freeze. A read goes to the first. After 100 ms it is *slow*: the second is asked
//! too, and all are pinged. When each connection has been silent for too long, all have *failed*, and requests fail at
//! once until a ping is answered.

use super::WanServer;
use crate::model::simulation::is_planted;
use crate::model::{Datacenter, FormatLevel, Instant, Timestamp};
use crate::state::queries::ServiceQuery;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// A write goes only to a server that answered so lately.
const FRESH: Duration = Duration::from_secs(1);
/// Between pings to a server that has failed.
const PING_FAILED: Duration = Duration::from_secs(1);
/// Between pings to any other. They keep its connection open and its round trip known.
const PING_IDLE: Duration = Duration::from_secs(60);
/// A call is slow after its round trip and this, but not before [`SLOW_AT_LEAST`].
const SLOW_MARGIN: Duration = Duration::from_millis(40);
const SLOW_AT_LEAST: Duration = Duration::from_millis(100);
/// So many answers pay for one read that is sent to a second server.
const ANSWERS_PER_HEDGE: u32 = 20;
/// So many such reads may be sent before they are paid for.
const HEDGES_AHEAD: u32 = 100;

/// The other datacenters as one server finds them.
#[derive(Debug, Default)]
pub struct DatacenterRoutes(BTreeMap<String, RemoteDatacenter>);

#[derive(Debug, Default)]
struct RemoteDatacenter {
    /// None if gossip has forgotten them all.
    servers: Vec<RemoteServer>,
    has_two_clusters: bool,
    /// Since when no server answers, and what the last attempt met.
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

/// What a server said of itself in its last answer to a ping. The best comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerStanding {
    /// It leads, and saves most requests a hop.
    Leads,
    /// It knows a leader.
    Follows,
    /// It knows none, or has not said.
    #[default]
    Leaderless,
}

/// The server to ask next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteChoice {
    /// Where it takes calls.
    pub addr: SocketAddr,
    /// The newest level that it reads.
    pub format: FormatLevel,
    /// Whether it may be sent a write without a ping.
    pub is_fresh: bool,
    /// When a call to it is slow.
    pub slow_after: Duration,
}

/// Why there is no server to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoRoute {
    /// No such datacenter.
    Unknown,
    /// All its servers have failed: since when, and how the last one did.
    Down(Timestamp, String),
    /// Two living clusters have its name, so any answer might be the wrong one's.
    TwoClusters,
    /// All servers that are up were passed over.
    AllTried,
}

/// Another datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownDatacenter {
    /// Its name.
    pub name: String,
    /// Whether the WAN pool still has a server of it.
    pub is_listed: bool,
    /// Whether it has a server that has not failed.
    pub is_reachable: bool,
}

impl DatacenterRoutes {
    /// Takes in the servers of the other datacenters. `known` names those too that gossip has forgotten, with the time
    /// since which they are missing.
    pub fn learn(&mut self, wall: Timestamp, members: &[WanServer], known: &BTreeMap<Datacenter, Option<Timestamp>>) {
        let mut before = std::mem::take(&mut self.0);
        for (name, missing_since) in known {
            let mut datacenter = before.remove(name.as_str()).unwrap_or_default();
            datacenter.learn(members.iter().filter(|member| member.datacenter == *name));
            datacenter.update_health(missing_since.unwrap_or(wall), None);
            self.0.insert(name.to_string(), datacenter);
        }
    }

    /// The best server of `datacenter` that has not failed and that `fits`.
    pub fn choose(&self, now: Instant, datacenter: &str, fits: impl Fn(SocketAddr) -> bool) -> Result<RouteChoice, NoRoute> {
        let found = self.0.get(datacenter).ok_or(NoRoute::Unknown)?;
        match &found.down {
            _ if found.has_two_clusters => return Err(NoRoute::TwoClusters),
            Some((since, why)) if !is_planted("no-fast-failure") => return Err(NoRoute::Down(*since, why.clone())),
            Some(_) | None => {}
        }
        let up = found.servers.iter().filter(|server| (!server.calls.has_failed || found.down.is_some()) && fits(server.member.addr));
        let best = up.min_by_key(|it| (it.calls.is_slow, !it.member.is_alive, it.calls.standing, it.distance().unwrap_or(Duration::MAX)));
        let RemoteServer { member, calls } = best.ok_or(NoRoute::AllTried)?;
        Ok(RouteChoice {
            addr: member.addr,
            format: member.format,
            is_fresh: !calls.is_slow && calls.answered.is_some_and(|at| now.since(at) <= FRESH),
            slow_after: (calls.round_trip.unwrap_or_default() + SLOW_MARGIN).max(SLOW_AT_LEAST),
        })
    }

    /// A server answered, be it with a refusal. Says whether its datacenter is back.
    pub fn answered(&mut self, now: Instant, datacenter: &str, addr: SocketAddr) -> bool {
        let Some(found) = self.0.get_mut(datacenter) else { return false };
        let Some(calls) = found.calls_of(addr) else { return false };
        (calls.answered, calls.has_failed, calls.is_slow) = (Some(now), false, false);
        found.hedge_debt = found.hedge_debt.saturating_sub(1);
        found.down.take().is_some()
    }

    /// A server could not be reached, or fell silent. Says whether that is news; then all are pinged.
    pub fn failed(&mut self, (now, wall): (Instant, Timestamp), datacenter: &str, addr: SocketAddr, why: &str) -> bool {
        let Some(found) = self.0.get_mut(datacenter) else { return false };
        let is_change = found.calls_of(addr).is_some_and(|calls| !std::mem::replace(&mut calls.has_failed, true));
        if is_change {
            found.servers.iter_mut().for_each(|server| server.calls.next_ping = now);
        }
        found.update_health(wall, Some(format!("{addr}: {why}")));
        is_change
    }

    /// Whether calls that are under way to this server should be given up.
    pub fn has_failed(&self, datacenter: &str, addr: SocketAddr) -> bool {
        let mut servers = self.0.get(datacenter).into_iter().flat_map(|found| &found.servers);
        servers.any(|server| server.member.addr == addr && server.calls.has_failed)
    }

    /// A call that was sent at `sent` is slow. The server goes last, unless it answered another one since. All are
    /// pinged.
    pub fn slow(&mut self, sent: Instant, datacenter: &str, addr: SocketAddr) {
        if let Some(calls) = self.0.get_mut(datacenter).and_then(|found| found.calls_of(addr)).filter(|calls| calls.answered <= Some(sent))
        {
            calls.is_slow = true;
        }
        self.ping_all(datacenter, Duration::ZERO);
    }

    /// Has all servers pinged that were not within `interval`, so that a whole datacenter is found frozen in the time
    /// that it takes for one server.
    pub fn ping_all(&mut self, datacenter: &str, interval: Duration) {
        let servers = self.0.get_mut(datacenter).into_iter().flat_map(|found| &mut found.servers);
        for RemoteServer { calls, .. } in servers.filter(|server| !server.calls.has_failed) {
            calls.next_ping = calls.next_ping.min(calls.last_ping + interval.max(SLOW_AT_LEAST));
        }
    }

    /// A server has said that it has no leader. All are pinged. Says whether another had one when it last answered.
    pub fn leaderless(&mut self, datacenter: &str, addr: SocketAddr) -> bool {
        self.ping_all(datacenter, PING_FAILED);
        let Some(found) = self.0.get_mut(datacenter) else { return false };
        found.calls_of(addr).into_iter().for_each(|calls| calls.standing = ServerStanding::Leaderless);
        found.servers.iter().any(|server| !server.calls.has_failed && server.calls.standing != ServerStanding::Leaderless)
    }

    /// Whether a slow read may be sent to a second server. An overloaded datacenter must not get everything twice.
    pub fn take_hedge(&mut self, datacenter: &str) -> bool {
        let found = self.0.get_mut(datacenter).filter(|found| found.hedge_debt <= (HEDGES_AHEAD - 1) * ANSWERS_PER_HEDGE);
        found.map(|found| found.hedge_debt += ANSWERS_PER_HEDGE).is_some()
    }

    /// The servers to ping now. Each stays out until [`DatacenterRoutes::pinged`].
    pub fn take_due_pings(&mut self, now: Instant) -> Vec<WanServer> {
        let servers = self.0.values_mut().flat_map(|datacenter| &mut datacenter.servers);
        let due = servers.filter(|server| !server.calls.is_pinged && server.calls.next_ping <= now);
        let take = |server: &mut RemoteServer| {
            (server.calls.is_pinged, server.calls.last_ping, server.calls.next_ping) = (true, now, now + PING_IDLE);
            server.member.clone()
        };
        due.map(take).collect()
    }

    /// When the next ping is due.
    pub fn next_ping(&self) -> Option<Instant> {
        let calls = self.0.values().flat_map(|datacenter| &datacenter.servers).map(|server| &server.calls);
        calls.filter(|calls| !calls.is_pinged).map(|calls| calls.next_ping).min()
    }

    /// A ping that was sent at `sent` is over, with what the server said if it answered.
    pub fn pinged(&mut self, now: Instant, sent: Instant, server: &WanServer, standing: Option<ServerStanding>) {
        let Some(calls) = self.0.get_mut(server.datacenter.as_str()).and_then(|found| found.calls_of(server.addr)) else { return };
        calls.is_pinged = false;
        calls.next_ping = match standing {
            // A first or a late one may have paid for a connection. Taken at its word, it would put off finding a cut.
            Some(_) if calls.round_trip.is_none_or(|known| now.since(sent) > known + SLOW_MARGIN) => now,
            // One that was asked for meanwhile stays due: this answer may have left before the trouble began.
            Some(ServerStanding::Leads | ServerStanding::Follows) if !calls.has_failed => calls.next_ping,
            Some(_) => calls.next_ping.min(sent + PING_FAILED),
            None if is_planted("no-pings") => sent + PING_IDLE * 60,
            None => sent + PING_FAILED,
        };
        if let Some(standing) = standing {
            // A round trip is often measured too long and never too short, so it falls at once and rises slowly.
            let took = now.since(sent);
            (calls.standing, calls.round_trip) = (standing, Some(calls.round_trip.map_or(took, |old| took.min(old + old / 8 + took / 64))));
        }
    }

    /// All other datacenters, the nearest first by the median round trip in whole milliseconds, then by name.
    pub fn nearest_first(&self) -> Vec<KnownDatacenter> {
        let mut all: Vec<_> = self.0.iter().collect();
        all.sort_by_cached_key(|(_, datacenter)| {
            let mut distances: Vec<u128> = datacenter.servers.iter().filter_map(|server| Some(server.distance()?.as_millis())).collect();
            distances.sort_unstable();
            distances.get(distances.len() / 2).copied().unwrap_or(u128::MAX)
        });
        let known = |(name, it): (&String, &RemoteDatacenter)| KnownDatacenter {
            name: name.clone(),
            is_listed: !it.servers.is_empty(),
            is_reachable: it.down.is_none(),
        };
        all.into_iter().map(known).collect()
    }

    /// Whether a server of `datacenter` takes its ACLs from yet another one.
    pub fn is_secondary(&self, datacenter: &str) -> bool {
        self.0
            .get(datacenter)
            .is_some_and(|found| found.servers.iter().any(|server| server.member.is_secondary && !server.calls.has_failed))
    }
}

impl RemoteDatacenter {
    fn learn<'a>(&mut self, members: impl Iterator<Item = &'a WanServer> + Clone) {
        let living: BTreeSet<&String> =
            members.clone().filter(|member| member.is_alive).filter_map(|member| member.cluster.as_ref()).collect();
        self.has_two_clusters = living.len() > 1;
        let before = std::mem::take(&mut self.servers);
        // A server that names no cluster beside one that does is new, or of another cluster.
        let cluster = living.first().copied().or_else(|| members.clone().find_map(|member| member.cluster.as_ref()));
        let mut members: Vec<_> = members.filter(|member| member.cluster.as_ref() == cluster).collect();
        members.sort_by_key(|member| (member.addr, !member.is_alive));
        members.dedup_by_key(|member| member.addr);
        for member in members {
            let calls = before.iter().find(|server| server.member.addr == member.addr).map(|server| server.calls);
            // Gossip may bring back a server that it had forgotten. That is no sign of life.
            let calls = calls.unwrap_or(CallRecord { has_failed: self.down.is_some(), ..CallRecord::default() });
            self.servers.push(RemoteServer { member: member.clone(), calls });
        }
    }

    fn update_health(&mut self, wall: Timestamp, why: Option<String>) {
        let (since, before) =
            self.down.take().unwrap_or_else(|| (wall, "none of its servers is in the WAN pool; serf/remote.servers names them".to_owned()));
        self.down = self.servers.iter().all(|server| server.calls.has_failed).then(|| (since, why.unwrap_or(before)));
    }

    fn calls_of(&mut self, addr: SocketAddr) -> Option<&mut CallRecord> {
        self.servers.iter_mut().find(|server| server.member.addr == addr).map(|server| &mut server.calls)
    }
}

impl RemoteServer {
    fn distance(&self) -> Option<Duration> {
        self.calls.round_trip.or(self.member.distance)
    }
}

/// The datacenters that `query` falls back on: the nearest, then the listed ones. Unknown names are left out.
pub fn failover_order<'a>(query: &ServiceQuery, nearest_first: &'a [KnownDatacenter]) -> Vec<&'a str> {
    let known = || nearest_first.iter().map(|datacenter| datacenter.name.as_str());
    let listed = query.datacenters.iter().filter_map(|name| known().find(|known| known == name));
    let mut seen = BTreeSet::new();
    known().take(query.nearest_n as usize).chain(listed).filter(|name| seen.insert(*name)).collect()
}
