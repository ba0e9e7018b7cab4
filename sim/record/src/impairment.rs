//! What was wrong with the world, and when.
//!
//! These are effects, read from hosts and links. The planned faults are no substitute: a freeze does nothing to a dead
//! process, and a disk error stops one that no fault has killed.

use crate::HostId;
use muster_checker::Nanos;
use std::ops::Range;

/// One thing that does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    /// The agent is dead, starting or shutting down.
    Down(HostId),
    /// Its host is also without power, and so does not refuse connections.
    PoweredOff(HostId),
    /// Its process is frozen, or its host is suspended.
    Paused(HostId),
    /// It runs, but is short of disk, file descriptors or CPU, has lost its address or data, or was revoked.
    Degraded(HostId),
    /// Its clients cannot reach it.
    Unreachable(HostId),
    /// Its large packets are dropped. Its links are also cut, but as a leader it still has its heartbeats.
    BlackHole(HostId),
    /// It neither sends nor receives datagrams.
    NoDatagrams(HostId),
    /// Some of its connections are broken, and new ones work.
    BrokenConnections(HostId),
    /// Some traffic between two agents does not arrive. The lower host comes first.
    Cut(HostId, HostId),
    /// Traffic is held somewhere, and will arrive late.
    Clogged,
    /// All traffic is delayed, by at most a few hundred milliseconds.
    Slow,
    /// Any message may be delayed for seconds.
    Lossy,
}

impl Impairment {
    /// The impairment of the link between two agents.
    pub fn cut(one: HostId, other: HostId) -> Impairment {
        Impairment::Cut(one.min(other), one.max(other))
    }

    /// Whether it affects `host`, alone or with the whole network.
    pub fn affects(self, host: HostId) -> bool {
        match self {
            Impairment::Down(its)
            | Impairment::PoweredOff(its)
            | Impairment::Paused(its)
            | Impairment::Degraded(its)
            | Impairment::Unreachable(its)
            | Impairment::BlackHole(its)
            | Impairment::BrokenConnections(its) => its == host,
            Impairment::Cut(one, other) => one == host || other == host,
            Impairment::Slow | Impairment::Lossy => true,
            // Gossip falls back to TCP, and the links of a clog are also cut.
            Impairment::NoDatagrams(_) | Impairment::Clogged => false,
        }
    }
}

/// An impairment with its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImpairedSpan {
    /// What did not work.
    pub what: Impairment,
    /// It ends at `Nanos::MAX` while it lasts.
    pub time: Range<Nanos>,
}

/// Whether two spans of time have an instant in common. Both ends count, so an empty range stands for one instant.
pub fn overlap(one: &Range<Nanos>, other: &Range<Nanos>) -> bool {
    one.start <= other.end && other.start <= one.end
}
