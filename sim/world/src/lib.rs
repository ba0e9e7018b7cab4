//! The simulated world: hosts with their clocks, disks and sockets, the network, and the trace.
//!
//! This crate may use `sim-record` and the product, and knows nothing of plans or invariants.
//!
//! Each run has a fresh thread with its own world, so runs cannot affect each other. The world plays the kernel's part:
//! it keeps running while a node is frozen, and outlives its processes. madsim provides the tasks, their random order
//! and virtual time. Everything that waits for a time is an [`Event`] here.

mod clock;
pub mod damage;
mod events;
mod host;
mod impairments;
mod journal;
mod ledger_audit;
mod link;
pub mod log;
mod network;
mod resources;
pub mod runtime;
pub mod timeline;

pub use clock::NodeClock;
pub use events::{Event, EventKey, drive};
pub use host::{Host, Power};
pub(crate) use host::{collide, takes};
pub use journal::{JournalEntry, Topic};
pub use link::{Congestion, LinkConfig};
pub use network::{ECHO, FIRST_RETRANSMISSION, Network, NetworkConfig};
pub use resources::HostResources;

use crate::runtime::disk::DiskState;
use crate::runtime::meter;
use crate::runtime::tcp::Connections;
use crate::timeline::Timeline;
use events::Events;
use futures_util::future::BoxFuture;
use madsim::task::NodeId;
use madsim::time::TimeHandle;
use muster_checker::Nanos;
use sim_record::trace::Trace;
use sim_record::{
    Entry, HostId, ImpairedSpan, InjectedFault, Prng, RaftAudit, Records, SUPERVISOR, Violation,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use std::cell::RefCell;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::task::Waker;

/// Opens a TCP connection for an agent, possibly to the real host.
pub type RealDial = fn(SocketAddr) -> BoxFuture<'static, io::Result<runtime::tcp::Stream>>;

/// Everything the nodes share.
pub struct World {
    /// The run's seed.
    pub seed: u64,
    /// The hash of all events so far.
    pub trace: Trace,
    /// The network's state.
    pub network: Network,
    /// Every host by its number.
    pub hosts: BTreeMap<HostId, Host>,
    /// TCP connections.
    pub connections: Connections,
    /// Violations detected during the run, such as a logged error.
    pub failures: Vec<Violation>,
    /// The observations that invariants check.
    pub seen: Records,
    /// The observations of servers of other datacenters, whose logs are not that of `seen`.
    pub seen_elsewhere: BTreeMap<HostId, Records>,
    /// The observations that Raft's invariants check.
    pub raft_audit: RaftAudit,
    /// The faults injected so far.
    pub injected: Vec<InjectedFault>,
    /// What those faults have done to hosts and links.
    pub impairments: Vec<ImpairedSpan>,
    /// What those faults have done to files and states.
    pub damage: damage::DamageLedger,
    /// The human-readable event log.
    pub journal: Vec<JournalEntry>,
    /// Whether the journal includes client requests.
    pub journals_requests: bool,
    /// Operations skipped as overdue: the index of the client in the plan, and of its step.
    pub left_out: BTreeSet<(usize, usize)>,
    /// Whether archives are checked, which needs a digest of every state.
    pub archives: Archives,
    /// Whether agents have a gossip key.
    pub encrypted: bool,
    /// Whether agents use mTLS.
    pub in_tls: bool,
    /// Whether ACLs deny by default, and agents and users have a token.
    pub with_acls: bool,
    /// Whether the servers keep continuous backups.
    pub has_backups: bool,
    /// Whether a dial across a partition fails at once, instead of getting no response.
    pub rejects_dials: bool,
    /// The limits of every process.
    pub resources: HostResources,
    /// The files outside the data directories, the same on every host.
    pub files: BTreeMap<std::path::PathBuf, Vec<u8>>,
    /// Extra configuration keys per host.
    pub settings: BTreeMap<HostId, serde_json::Map<String, serde_json::Value>>,
    /// The user's configuration per host, whose timing settings are applied.
    pub tuned: BTreeMap<HostId, Arc<muster_config::Config>>,
    /// The HTML timeline, if requested.
    pub timeline: Option<Timeline>,
    /// Set if real programs use the cluster. Such a run is long, and records nothing for the invariants.
    pub real_dial: Option<RealDial>,
    /// The log of each host's latest agent, in such a run.
    pub logs: BTreeMap<HostId, muster_agent::support::log_stream::LogStream>,
    time: TimeHandle,
    events: Events,
    ids: BTreeMap<NodeId, HostId>,
    wakes: Vec<Waker>,
    discarded: Vec<Waker>,
}

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

/// Whether archives of servers' states are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Archives {
    /// The tables of each applied state are kept, to be compared with the archives.
    Checked,
    /// The scenario has no archives.
    Ignored,
}

/// Creates this thread's world and starts its driver. Call it inside madsim's runtime. Trace lines go to `text`.
pub fn begin(seed: u64, text: Option<Box<dyn Write + Send>>) {
    let mut world = World {
        seed,
        trace: Trace::new(text),
        network: Network::new(Prng::new(seed, "network", 0)),
        hosts: BTreeMap::new(),
        connections: Connections::default(),
        failures: Vec::new(),
        seen: Records::default(),
        raft_audit: RaftAudit::default(),
        seen_elsewhere: BTreeMap::new(),
        injected: Vec::new(),
        impairments: Vec::new(),
        damage: damage::DamageLedger::default(),
        journal: Vec::new(),
        journals_requests: false,
        left_out: BTreeSet::new(),
        archives: Archives::Ignored,
        encrypted: false,
        with_acls: false,
        has_backups: false,
        rejects_dials: false,
        resources: HostResources::default(),
        in_tls: false,
        files: BTreeMap::new(),
        settings: BTreeMap::new(),
        tuned: BTreeMap::new(),
        timeline: None,
        real_dial: None,
        logs: BTreeMap::new(),
        time: TimeHandle::current(),
        events: Events::default(),
        ids: BTreeMap::new(),
        wakes: Vec::new(),
        discarded: Vec::new(),
    };
    world.add_host(SUPERVISOR, madsim::plugin::node());
    WORLD.set(Some(world));
    runtime::work::enable();
    drop(madsim::task::spawn(drive()));
}

/// Ends this thread's world and returns it.
///
/// # Panics
/// Without a world.
pub fn end() -> World {
    WORLD.take().expect("a world was begun")
}

/// Calls `f` with this thread's world. Wake-ups are deferred until it returns.
///
/// # Panics
/// Without a world, or from within another call.
pub fn with<T>(f: impl FnOnce(&mut World) -> T) -> T {
    try_with(f).expect("a world was begun")
}

/// Like [`with`], but `None` after the world has ended. For destructors.
pub fn try_with<T>(f: impl FnOnce(&mut World) -> T) -> Option<T> {
    let (value, has_wakers) = WORLD.with_borrow_mut(|world| {
        let world = world.as_mut()?;
        let value = f(world);
        Some((
            value,
            !world.wakes.is_empty() || !world.discarded.is_empty(),
        ))
    })?;
    if has_wakers {
        release_wakers();
    }
    Some(value)
}

/// Out of line, because most calls of [`try_with`] only read a clock.
#[inline(never)]
fn release_wakers() {
    let take = |world: &mut World| {
        (
            std::mem::take(&mut world.wakes),
            std::mem::take(&mut world.discarded),
        )
    };
    let (wakes, discarded) = WORLD
        .with_borrow_mut(|world| world.as_mut().map(take))
        .unwrap_or_default();
    wakes.into_iter().for_each(Waker::wake);
    drop(discarded);
}

/// The host whose task is running.
pub fn me() -> HostId {
    let id = madsim::plugin::node();
    with(|w| w.host_id(id))
}

/// Virtual time in nanoseconds, unaffected by any host's clock.
pub fn now() -> Nanos {
    with(|w| w.now())
}

/// Adds a line to a full trace.
pub fn trace_line(line: std::fmt::Arguments<'_>) {
    let host_id = me();
    with(|w| {
        let now = w.now();
        w.trace.line(now, host_id.0, line);
    });
}

/// Puts an event of the running task's host into the trace.
pub fn record(entry: Entry) {
    let id = madsim::plugin::node();
    with(|w| {
        let host_id = w.host_id(id);
        w.record(host_id, entry);
    });
}

impl World {
    /// The hosts' nodes, apart from the supervisor's.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.ids
            .iter()
            .filter(|(_, host_id)| **host_id != SUPERVISOR)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Virtual time in nanoseconds, the same for all.
    pub fn now(&self) -> u64 {
        self.time.elapsed().as_nanos() as u64
    }

    /// The host that is madsim's node `id`.
    pub fn host_id(&self, id: NodeId) -> HostId {
        self.ids.get(&id).copied().unwrap_or(SUPERVISOR)
    }

    /// Adds a host. Its tasks are those of madsim's node `id`.
    ///
    /// # Panics
    /// If the number is taken.
    pub fn add_host(&mut self, host_id: HostId, id: NodeId) {
        let host = Host::new(host_id, self.seed, self.now());
        assert!(
            self.hosts.insert(host_id, host).is_none(),
            "{host_id} exists"
        );
        self.ids.insert(id, host_id);
    }

    /// A host of this world.
    ///
    /// # Panics
    /// If there is no such host.
    pub fn host(&mut self, host_id: HostId) -> &mut Host {
        self.hosts.get_mut(&host_id).expect("a host of this world")
    }

    /// Whether a packet from `from` would now reach `to`, and `to` is powered on.
    pub fn reaches(&self, from: HostId, to: HostId) -> bool {
        self.network.is_open(from, to)
            && self
                .hosts
                .get(&to)
                .is_some_and(|host| host.power == Power::On)
    }

    /// The network, with its random streams advanced to the current time.
    pub fn network_now(&mut self) -> &mut Network {
        self.network.now = self.now();
        &mut self.network
    }

    /// Gives a host whose process is dead an empty disk.
    pub fn replace_disk(&mut self, host_id: HostId) {
        let (rng, at) = (Prng::new(self.seed, "disk", host_id.0.into()), self.now());
        self.raft_audit.wipes.push((at, host_id));
        let host = self.host(host_id);
        host.disk += 1;
        let old = std::mem::replace(
            &mut host.disk_state,
            DiskState::new(rng.of(host.disk.into())),
        );
        host.disk_state.hardware = old.hardware;
    }

    /// Puts an event of `host_id` into the trace.
    pub fn record(&mut self, host_id: HostId, entry: Entry) {
        meter::note(host_id, &entry);
        let now = self.now();
        self.trace.record(now, host_id.0, entry);
    }

    /// Wakes a task after the current call into the world.
    pub fn wake(&mut self, waker: Waker) {
        self.wakes.push(waker);
    }

    /// Wakes a task if there is one.
    pub fn wake_any(&mut self, waker: Option<Waker>) {
        self.wakes.extend(waker);
    }

    /// Drops a waker after the current call into the world, since that may drop a task with its sockets and sleeps.
    pub fn discard(&mut self, waker: Option<Waker>) {
        self.discarded.extend(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::{World, begin, end, me, with};
    use madsim::runtime::Runtime;
    use sim_record::HostId;

    #[test]
    fn a_run_hands_its_world_over_with_what_it_recorded() {
        let thread = std::thread::Builder::new()
            .spawn(|| {
                Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(async {
                    begin(1, None);
                    assert_eq!(me(), sim_record::SUPERVISOR);
                    with(|w| w.record(HostId(1), sim_record::trace::Entry::plain("test", 1, 2)));
                });
                end()
            })
            .unwrap();
        let world: World = thread.join().unwrap();
        assert_eq!(world.trace.by_kind()["test"], 1);
    }
}
