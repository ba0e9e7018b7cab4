//! What datacenters promise each other, one file each, and the history that they are judged by.

mod acl_copy;
mod failover;
mod local_promises;
mod pool_converges;
mod quick_answers;
mod remote_answers;

pub use local_promises::ID as LOCAL;

use crate::record::HostId;
use muster::gossip::Member;
use muster::state::State;
use std::collections::BTreeMap;
use std::ops::Range;

const MILLISECOND: u64 = 1_000_000;
/// How long a datacenter whose own servers were struck may take to serve again.
const RECOVERY: u64 = 10_000 * MILLISECOND;

/// A promise's ID, and how it was broken.
pub type Breach = (&'static str, String);

/// What a user asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanOp {
    /// Any write in its own datacenter.
    Write,
    /// A default read of the key `own`.
    Read,
    /// The same with `?stale`.
    StaleRead,
    /// The same as a blocking query.
    Wait,
    /// A new key below `queue/` with this value.
    Append(u64),
    /// The prepared query.
    Execute,
    /// A change of ACLs that may need the primary.
    Acl,
}

/// One request and its answer.
#[derive(Debug, Clone)]
pub struct WanCall {
    /// What was asked.
    pub op: WanOp,
    /// The datacenter of the agent that was asked.
    pub from: u8,
    /// The datacenter that it is about.
    pub to: u8,
    /// From asking to the answer.
    pub time: Range<u64>,
    /// 0 without an answer.
    pub status: u16,
    /// `X-Consul-Index`.
    pub index: u64,
    /// The answer.
    pub body: String,
}

/// What was wrong for a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanTrouble {
    /// Nothing gets from one datacenter to the other.
    Cut(u8, u8),
    /// No server of it runs.
    Away(u8),
    /// One server of it is frozen.
    OneFrozen(u8),
    /// It has lost its leader.
    Election(u8),
}

/// All that happened in a run.
#[derive(Debug, Default)]
pub struct WanHistory {
    /// In the order of their ends.
    pub calls: Vec<WanCall>,
    /// Each with its time.
    pub troubles: Vec<(WanTrouble, Range<u64>)>,
    /// Tells the users to stop.
    pub is_over: bool,
    /// The states of each datacenter by log index, each with the time when a server first had it.
    states: BTreeMap<u8, BTreeMap<u64, (u64, State)>>,
}

impl WanHistory {
    /// Takes in what servers applied: who, when, at which index.
    pub fn take_states(&mut self, applied: Vec<(HostId, u64, u64, State)>) {
        for (host, at, index, state) in applied {
            self.states.entry(datacenter_of(host)).or_default().entry(index).or_insert((at, state));
        }
    }

    /// Whether a trouble began long ago and is far from over.
    pub fn is_deep_in_trouble(&self, now: u64) -> bool {
        self.troubles.iter().any(|(_, time)| time.start + RECOVERY / 2 < now && now + RECOVERY / 2 < time.end)
    }

    fn states_of(&self, datacenter: u8) -> impl DoubleEndedIterator<Item = &(u64, State)> {
        self.states.get(&datacenter).into_iter().flat_map(BTreeMap::values)
    }

    /// The states that a datacenter had at any moment of `time`.
    fn states_during(&self, datacenter: u8, time: Range<u64>) -> impl Iterator<Item = &State> {
        let at_start = self.states_of(datacenter).rfind(|(at, _)| *at < time.start);
        at_start.into_iter().chain(self.states_of(datacenter).filter(move |(at, _)| time.contains(at))).map(|(_, state)| state)
    }

    /// Whether servers of this datacenter were struck during `time`, or shortly before.
    fn had_fault(&self, datacenter: u8, time: &Range<u64>) -> bool {
        let mut near = self.troubles.iter().filter(|(_, of)| of.start <= time.end && time.start <= of.end + RECOVERY);
        near.any(|(trouble, _)| matches!(*trouble, WanTrouble::Away(it) | WanTrouble::OneFrozen(it) | WanTrouble::Election(it) if it == datacenter))
    }
}

impl WanCall {
    fn millis(&self) -> u64 {
        (self.time.end - self.time.start) / MILLISECOND
    }
}

/// The first breach of each promise.
pub fn check(history: &WanHistory) -> impl Iterator<Item = Breach> {
    let checks = [local_promises::breach, remote_answers::breach, failover::breach, acl_copy::breach, quick_answers::breach];
    checks.into_iter().filter_map(|breach| breach(history))
}

/// What is not yet as it has to be once all is quiet.
pub fn unsettled(pools: &[(HostId, Vec<Member>)], states: &[(HostId, State)]) -> Option<Breach> {
    pool_converges::breach(pools).or_else(|| acl_copy::lag(states))
}

/// Agents 21 to 29 are in dc2.
pub fn datacenter_of(host: HostId) -> u8 {
    host.0 / 10
}
