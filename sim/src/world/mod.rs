//! The world a run happens in: hosts, their clocks, disks and sockets, the network between them, and the trace.
//!
//! One world a thread, and each run in a fresh thread, so nothing of an earlier run reaches a later one. The world
//! belongs to the kernel side of things: it goes on while a node is frozen, and it outlives a node's processes. madsim
//! gives the tasks, their random order and the virtual time; everything that waits for a time is an [`Event`] here.

mod clock;
mod events;
mod host;
mod journal;
mod link;
pub mod log;
mod network;
pub mod runtime;
pub mod timeline;

pub use clock::NodeClock;
pub use events::{Event, EventKey, drive};
pub use host::{Host, Power};
pub(crate) use host::{collide, takes};
pub use journal::{Happening, Topic};
pub use link::{Congestion, Link};
pub use network::{Climate, FIRST_RETRANSMISSION, Weather};

use crate::checker::Nanos;
use crate::record::fault::Struck;
use crate::record::prng::Draws;
use crate::record::trace::{Entry, Trace};
use crate::record::{Records, SUPERVISOR, Violation, Who};
use crate::world::runtime::disk::Platter;
use crate::world::runtime::meter;
use crate::world::runtime::tcp::Connections;
use crate::world::timeline::Drawing;
use events::Events;
use madsim::task::NodeId;
use madsim::time::TimeHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use std::cell::RefCell;
use std::io::Write;
use std::task::Waker;

/// Everything the nodes share.
pub struct World {
    /// The run's seed.
    pub seed: u64,
    /// What happened in the run.
    pub trace: Trace,
    /// The network's state.
    pub weather: Weather,
    /// Every host by its number.
    pub hosts: BTreeMap<Who, Host>,
    /// TCP connections.
    pub connections: Connections,
    /// Invariants that were found broken at once, such as by an error in a log.
    pub failures: Vec<Violation>,
    /// What invariants are judged from.
    pub seen: Records,
    /// The faults that struck so far.
    pub struck: Vec<Struck>,
    /// What happened so far, in words.
    pub journal: Vec<Happening>,
    /// Whether the journal has the requests of programs.
    pub tells_requests: bool,
    /// Operations that were overdue: the place of the program in the plan, and theirs in it.
    pub left_out: BTreeSet<(usize, usize)>,
    /// Whether archives of servers' states are judged, for which each state is digested.
    pub archives: Archives,
    /// Whether agents have a gossip key.
    pub encrypted: bool,
    /// Whether agents have certificates, and take none without.
    pub in_tls: bool,
    /// Whether ACLs deny by default, and agents and users have a token.
    pub with_acls: bool,
    /// What is written into the configuration of a host's agent beside the usual.
    pub settings: BTreeMap<Who, serde_json::Map<String, serde_json::Value>>,
    /// The user's configuration of a host's agent, whose timing it takes over.
    pub tuned: BTreeMap<Who, Arc<muster::config::Config>>,
    /// What a page of the run shows, if one is asked for.
    pub drawing: Option<Drawing>,
    time: TimeHandle,
    events: Events,
    ids: BTreeMap<NodeId, Who>,
    wakes: Vec<Waker>,
    discarded: Vec<Waker>,
}

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

/// Whether archives of servers' states are judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Archives {
    /// The tables of each applied state are kept, to be compared with the archives.
    Judged,
    /// There are none.
    Ignored,
}

/// Begins this thread's world and its driver. Call it inside madsim's runtime; trace lines go to `text`.
pub fn begin(seed: u64, text: Option<Box<dyn Write + Send>>) {
    let mut world = World {
        seed,
        trace: Trace::new(text),
        weather: Weather::new(Draws::new(seed, "network", 0)),
        hosts: BTreeMap::new(),
        connections: Connections::default(),
        failures: Vec::new(),
        seen: Records::default(),
        struck: Vec::new(),
        journal: Vec::new(),
        tells_requests: false,
        left_out: BTreeSet::new(),
        archives: Archives::Ignored,
        encrypted: false,
        with_acls: false,
        in_tls: false,
        settings: BTreeMap::new(),
        tuned: BTreeMap::new(),
        drawing: None,
        time: TimeHandle::current(),
        events: Events::default(),
        ids: BTreeMap::new(),
        wakes: Vec::new(),
        discarded: Vec::new(),
    };
    world.add_host(SUPERVISOR, madsim::plugin::node());
    WORLD.set(Some(world));
    drop(madsim::task::spawn(drive()));
}

/// Ends this thread's world and hands it over.
///
/// # Panics
/// If no world was begun.
pub fn end() -> World {
    WORLD.take().expect("a world was begun")
}

/// Works on this thread's world. What `f` woke runs after it.
///
/// # Panics
/// If no world was begun, or from within another call.
pub fn with<T>(f: impl FnOnce(&mut World) -> T) -> T {
    try_with(f).expect("a world was begun")
}

/// [`with`], or `None` when the world has ended: for what is dropped late.
pub fn try_with<T>(f: impl FnOnce(&mut World) -> T) -> Option<T> {
    let (value, wakes, discarded) = WORLD.with_borrow_mut(|world| {
        let world = world.as_mut()?;
        let value = f(world);
        Some((value, std::mem::take(&mut world.wakes), std::mem::take(&mut world.discarded)))
    })?;
    wakes.into_iter().for_each(Waker::wake);
    drop(discarded);
    Some(value)
}

/// The host whose task is running.
pub fn me() -> Who {
    let id = madsim::plugin::node();
    with(|w| w.who(id))
}

/// True time.
pub fn now() -> Nanos {
    with(|w| w.now())
}

/// A line for whoever reads the trace.
pub fn say(line: std::fmt::Arguments<'_>) {
    let who = me();
    with(|w| {
        let now = w.now();
        w.trace.line(now, who.0, line);
    });
}

/// Puts an event of the running task's host into the trace.
pub fn record(entry: Entry) {
    let id = madsim::plugin::node();
    with(|w| {
        let who = w.who(id);
        w.record(who, entry);
    });
}

impl World {
    /// The hosts' nodes, apart from the supervisor's.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.ids.iter().filter(|(_, who)| **who != SUPERVISOR).map(|(node, _)| *node).collect()
    }

    /// Virtual time in nanoseconds, the same for all.
    pub fn now(&self) -> u64 {
        self.time.elapsed().as_nanos() as u64
    }

    /// The host that is madsim's node `id`.
    pub fn who(&self, id: NodeId) -> Who {
        self.ids.get(&id).copied().unwrap_or(SUPERVISOR)
    }

    /// Adds a host. Its tasks are those of madsim's node `id`.
    ///
    /// # Panics
    /// If the number is taken.
    pub fn add_host(&mut self, who: Who, id: NodeId) {
        let host = Host::new(who, self.seed, self.now());
        assert!(self.hosts.insert(who, host).is_none(), "{who} exists");
        self.ids.insert(id, who);
    }

    /// A host of this world.
    ///
    /// # Panics
    /// If there is no such host.
    pub fn host(&mut self, who: Who) -> &mut Host {
        self.hosts.get_mut(&who).expect("a host of this world")
    }

    /// Whether what `from` sends to `to` now would reach a machine that runs.
    pub fn reaches(&self, from: Who, to: Who) -> bool {
        self.weather.is_open(from, to) && self.hosts.get(&to).is_some_and(|host| host.power == Power::On)
    }

    /// The network, to draw what becomes of something that is sent now.
    pub fn weather_now(&mut self) -> &mut Weather {
        self.weather.now = self.now();
        &mut self.weather
    }

    /// Gives a machine whose process is dead an empty disk.
    pub fn exchange_disk(&mut self, who: Who) {
        let (draws, at) = (Draws::new(self.seed, "disk", who.0.into()), self.now());
        self.seen.with(|record| record.wipes.push((at, who)));
        let host = self.host(who);
        host.disk += 1;
        let old = std::mem::replace(&mut host.platter, Platter::new(draws.of(host.disk.into())));
        host.platter.hardware = old.hardware;
    }

    /// Puts an event of `who` into the trace.
    pub fn record(&mut self, who: Who, entry: Entry) {
        meter::note(who, &entry);
        let now = self.now();
        self.trace.record(now, who.0, entry);
    }

    /// Wakes a task when the present call into the world is over.
    pub fn wake(&mut self, waker: Waker) {
        self.wakes.push(waker);
    }

    /// Wakes a task if there is one.
    pub fn wake_any(&mut self, waker: Option<Waker>) {
        self.wakes.extend(waker);
    }

    /// Drops a waker when the present call into the world is over: with it may go a task, and with that sockets and
    /// sleeps.
    pub fn discard(&mut self, waker: Option<Waker>) {
        self.discarded.extend(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::{World, begin, end, me, with};
    use crate::record::Who;
    use madsim::runtime::Runtime;

    #[test]
    fn a_run_hands_its_world_over_with_what_it_recorded() {
        let thread = std::thread::Builder::new()
            .spawn(|| {
                Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(async {
                    begin(1, None);
                    assert_eq!(me(), crate::record::SUPERVISOR);
                    with(|w| w.record(Who(1), crate::record::trace::Entry::plain("test", 1, 2)));
                });
                end()
            })
            .unwrap();
        let world: World = thread.join().unwrap();
        assert_eq!(world.trace.by_kind()["test"], 1);
    }
}
