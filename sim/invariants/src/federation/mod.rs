//! Invariants of federation, one per file, and the history that they check.

mod acl_copy;
mod failover;
mod local_promises;
mod pool_converges;
mod quick_answers;
mod remote_answers;

pub use local_promises::ID as LOCAL;

use muster_gossip::Member;
use muster_state::State;
use sim_record::HostId;
use std::collections::BTreeMap;
use std::ops::Range;

const MILLISECOND: u64 = 1_000_000;
/// How long a datacenter may take to serve again after a fault of its own servers.
const RECOVERY: u64 = 10_000 * MILLISECOND;

/// The ID of a violated invariant, and a message.
pub type Breach = (&'static str, String);

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanOp {
    /// Any write in its own datacenter.
    Write,
    /// A default read of the key `own`.
    Read,
    /// A read of `own` with `?stale`.
    StaleRead,
    /// A blocking query on `own`.
    Wait,
    /// A new key below `queue/` with this value.
    Append(u64),
    /// An execution of the prepared query.
    Execute,
    /// A change of ACLs that may need the primary.
    Acl,
}

/// One request and its response.
#[derive(Debug, Clone)]
pub struct WanCall {
    /// The kind of request.
    pub op: WanOp,
    /// The datacenter of the agent that received it.
    pub from: u16,
    /// The target datacenter.
    pub to: u16,
    /// From invocation to response.
    pub time: Range<u64>,
    /// The HTTP status; 0 without a response.
    pub status: u16,
    /// `X-Consul-Index`.
    pub index: u64,
    /// The response body.
    pub body: String,
}

/// A fault, at the level of datacenters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanTrouble {
    /// A one-way partition from the first datacenter to the second.
    Cut(u16, u16),
    /// All servers of the datacenter are down.
    Away(u16),
    /// One server of the datacenter is frozen.
    OneFrozen(u16),
    /// The datacenter has lost its leader.
    Election(u16),
}

/// The requests, faults and states of a run.
#[derive(Debug, Default)]
pub struct WanHistory {
    /// In order of completion.
    pub calls: Vec<WanCall>,
    /// Faults with their time spans.
    pub troubles: Vec<(WanTrouble, Range<u64>)>,
    /// Tells the users to stop.
    pub is_over: bool,
    /// The states of each datacenter by log index, each with the time when a server first had it.
    states: BTreeMap<u16, BTreeMap<u64, (u64, State)>>,
}

impl WanHistory {
    /// Adds applied states, each with its server, time and index.
    pub fn take_states(&mut self, applied: Vec<(HostId, u64, u64, State)>) {
        for (host, at, index, state) in applied {
            self.states
                .entry(datacenter_of(host))
                .or_default()
                .entry(index)
                .or_insert((at, state));
        }
    }

    /// Whether a fault began long ago and is far from over.
    pub fn is_deep_in_trouble(&self, now: u64) -> bool {
        self.troubles
            .iter()
            .any(|(_, time)| time.start + RECOVERY / 2 < now && now + RECOVERY / 2 < time.end)
    }

    fn states_of(&self, datacenter: u16) -> impl DoubleEndedIterator<Item = &(u64, State)> {
        self.states
            .get(&datacenter)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The states that a datacenter had at any moment of `time`.
    fn states_during(&self, datacenter: u16, time: Range<u64>) -> impl Iterator<Item = &State> {
        let at_start = self.states_of(datacenter).rfind(|(at, _)| *at < time.start);
        at_start
            .into_iter()
            .chain(
                self.states_of(datacenter)
                    .filter(move |(at, _)| time.contains(at)),
            )
            .map(|(_, state)| state)
    }

    /// Whether servers of this datacenter had a fault during `time`, or shortly before.
    fn had_fault(&self, datacenter: u16, time: &Range<u64>) -> bool {
        let mut near = self
            .troubles
            .iter()
            .filter(|(_, of)| of.start <= time.end && time.start <= of.end + RECOVERY);
        near.any(|(trouble, _)| matches!(*trouble, WanTrouble::Away(it) | WanTrouble::OneFrozen(it) | WanTrouble::Election(it) if it == datacenter))
    }
}

impl WanCall {
    fn millis(&self) -> u64 {
        (self.time.end - self.time.start) / MILLISECOND
    }
}

/// The first violation of each invariant.
pub fn check(history: &WanHistory) -> impl Iterator<Item = Breach> {
    let checks = [
        local_promises::breach,
        remote_answers::breach,
        failover::breach,
        acl_copy::breach,
        quick_answers::breach,
    ];
    checks.into_iter().filter_map(|breach| breach(history))
}

/// Checks convergence after the faults, given each server's WAN members and state.
pub fn unsettled(pools: &[(HostId, Vec<Member>)], states: &[(HostId, State)]) -> Option<Breach> {
    pool_converges::breach(pools).or_else(|| acl_copy::lag(states))
}

/// Agents 21 to 29 are in dc2.
pub fn datacenter_of(host: HostId) -> u16 {
    host.0 / 10
}
