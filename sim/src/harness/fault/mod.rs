//! How faults are made, and taken back.

mod crowd;
mod operator;
#[cfg(test)]
mod tests;

use crate::harness::nodes::Nodes;
use crate::harness::run::current_plan;
use crate::record::Who;
use crate::record::fault::{Crash, Fault, Struck};
use crate::record::syntax::Words;
use crate::record::trace::Entry;
use crate::world::runtime::disk::Hardware;
use crate::world::runtime::{JoinHandle, KernelWait, tcp};
use crate::world::{self, Climate, Topic, now};
use muster::agent::ShutdownMode;
use std::sync::Arc;
use std::time::Duration;

/// A process on a slow processor runs for a part of each such period.
const QUOTA_PERIOD: Duration = Duration::from_millis(100);

/// What is to be undone when a fault ends, beside what [`Faults::apply_conditions`] works out anew.
#[derive(Debug)]
enum Undo {
    Mend(Vec<(Who, Who)>),
    Restart(Vec<Who>),
    Release(Who),
    Thaw(Who),
    Wake(Who, Vec<(Who, Who)>),
    Drift(Who),
    Space(Who),
    Abort(Vec<JoinHandle<()>>),
    Nothing,
}

/// A fault in force.
#[derive(Debug)]
#[must_use = "a fault ends when it is healed"]
pub struct InForce {
    undo: Undo,
    /// Its place in [`Faults::struck`].
    number: usize,
}

/// Makes faults on the machines of a run.
pub struct Faults {
    nodes: Arc<Nodes>,
    base: Climate,
}

impl Faults {
    /// On `nodes`, in a network that is otherwise `base`.
    pub fn new(nodes: Arc<Nodes>, base: Climate) -> Faults {
        world::with(|w| w.weather.climate = base.clone());
        Faults { nodes, base }
    }

    /// Makes `fault` happen; `leader` leads now.
    pub fn strike(&self, fault: &Fault, leader: Option<Who>) -> InForce {
        let (fault, hosts) = (fault.aimed(leader), fault.hosts(leader));
        world::record(Entry::with("fault", 0, 0, fault.words().as_bytes()));
        let number = world::with(|w| {
            w.tell(Topic::Fault, format!("fault: {}", fault.words()));
            w.struck.push(Struck { fault: fault.clone(), hosts: hosts.clone(), from: w.now(), to: None });
            w.struck.len() - 1
        });
        self.apply_conditions(&hosts);
        let undo = if hosts.is_empty() { Undo::Nothing } else { self.act(&fault, &hosts, leader.is_some(), number) };
        InForce { undo, number }
    }

    /// Everything that struck so far, in order.
    pub fn struck(&self) -> Vec<Struck> {
        world::with(|w| w.struck.clone())
    }

    /// What a fault does at the moment when it strikes.
    fn act(&self, fault: &Fault, hosts: &[Who], has_leader: bool, number: usize) -> Undo {
        let who = hosts[0];
        match *fault {
            Fault::Isolate(_) | Fault::Split(_) | Fault::Minority(..) => return Undo::Mend(self.cut(hosts, true, true)),
            Fault::Deafen(_) => return Undo::Mend(self.cut(hosts, true, false)),
            Fault::Mute(_) => return Undo::Mend(self.cut(hosts, false, true)),
            Fault::Unlink(a, b) => return Undo::Mend(cut_all(vec![(a, b), (b, a)])),
            Fault::Crash(_, crash) => return self.crash(hosts, crash),
            Fault::Blackout(_) => return self.crash(hosts, Crash::Power),
            Fault::Wipe(_) => {
                let undo = self.crash(hosts, Crash::Power);
                if has_leader {
                    world::with(|w| w.exchange_disk(who));
                }
                return undo;
            }
            Fault::Rename(_) => {
                crate::harness::script::configure(who, "node_name", format!("{who}-renamed-{number}").into());
                return self.crash(hosts, Crash::Process);
            }
            Fault::Stop(_) | Fault::Leave(_) => {
                self.nodes.stop(who, if matches!(fault, Fault::Leave(_)) { ShutdownMode::Leave } else { ShutdownMode::Vanish });
                return Undo::Release(who);
            }
            Fault::Freeze(_) => {
                self.nodes.freeze(who);
                return Undo::Thaw(who);
            }
            Fault::Suspend(_) => {
                self.nodes.suspend(who);
                return Undo::Wake(who, self.cut(hosts, true, true));
            }
            Fault::Drift(_, ppm) => {
                self.nodes.drift(who, ppm);
                return Undo::Drift(who);
            }
            Fault::FillDisk(_, left) => {
                set_capacity(who, |used| used.saturating_add(left));
                return Undo::Space(who);
            }
            Fault::Crowd(size, kind, _) => return Undo::Abort((0..size).map(|n| JoinHandle::spawn(crowd::member(kind, n, who))).collect()),
            Fault::SlowCpu(_, factor) => drop(JoinHandle::spawn(throttle(self.nodes.clone(), who, factor, number))),
            Fault::WallStep(_, millis) => self.nodes.step_wall(who, millis * 1_000_000),
            Fault::Reset(_) => world::with(|w| tcp::reset_all(w, who, true)),
            Fault::HalfOpen(_) => world::with(|w| tcp::reset_all(w, who, false)),
            _ => operator::act(fault, who),
        }
        Undo::Nothing
    }

    /// Ends a fault.
    pub fn heal(&self, fault: InForce) {
        let hosts = world::with(|w| {
            w.struck[fault.number].to = Some(w.now());
            w.tell(Topic::Fault, format!("over: {}", w.struck[fault.number].fault.words()));
            w.struck[fault.number].hosts.clone()
        });
        self.apply_conditions(&hosts);
        match fault.undo {
            Undo::Mend(ways) => mend_all(&ways),
            Undo::Restart(all) => all.into_iter().filter(|who| !is_under(*who, DEATHS)).for_each(|who| self.nodes.restart(who)),
            Undo::Release(who) => self.nodes.release(who),
            Undo::Thaw(who) if is_under(who, &["freeze"]) => {}
            Undo::Thaw(who) => self.nodes.thaw(who),
            Undo::Wake(who, ways) => {
                mend_all(&ways);
                if !is_under(who, &["suspend"]) {
                    self.nodes.wake(who);
                }
            }
            Undo::Drift(who) => self.nodes.drift(who, drift_of(who)),
            Undo::Space(who) if is_under(who, &["fill-disk"]) => {}
            Undo::Space(who) => set_capacity(who, |_| Hardware::default().capacity),
            Undo::Abort(tasks) => tasks.iter().for_each(JoinHandle::abort),
            Undo::Nothing => {}
        }
    }

    /// Works out the network, and these hosts, from all faults in force: several at once each have their effect.
    fn apply_conditions(&self, hosts: &[Who]) {
        let in_force: Vec<Struck> = self.struck().into_iter().filter(|struck| struck.to.is_none()).collect();
        let mut climate = self.base.clone();
        in_force.iter().for_each(|struck| worsen(&mut climate, struck));
        world::with(|w| w.change_climate(climate));
        for who in hosts {
            let faults = in_force.iter().filter(|struck| struck.hosts.contains(who)).map(|struck| &struck.fault);
            let now = now();
            world::with(|w| afflict(w.host(*who), faults, now));
        }
    }

    /// Cuts the ways into and out of `side`, from and to every machine that is not in it.
    fn cut(&self, side: &[Who], inward: bool, outward: bool) -> Vec<(Who, Who)> {
        let mut ways = Vec::new();
        for other in self.nodes.everyone().into_iter().filter(|who| !side.contains(who)) {
            for who in side {
                ways.extend(inward.then_some((other, *who)));
                ways.extend(outward.then_some((*who, other)));
            }
        }
        cut_all(ways)
    }

    fn crash(&self, all: &[Who], crash: Crash) -> Undo {
        all.iter().for_each(|who| self.nodes.crash(*who, crash));
        Undo::Restart(all.to_vec())
    }
}

/// The faults under which a node stays dead.
pub const DEATHS: &[&str] = &["crash", "blackout", "wipe", "rename"];

/// Whether one of these faults is in force on `who`. Of two that overlap, the one that ends last ends their effect.
pub fn is_under(who: Who, faults: &[&str]) -> bool {
    world::with(|w| w.struck.iter().any(|it| it.to.is_none() && it.hosts.contains(&who) && faults.contains(&it.fault.word())))
}

/// That of the newest fault in force, or the machine's own.
fn drift_of(who: Who) -> i64 {
    world::with(|w| {
        let in_force = w.struck.iter().filter(|struck| struck.to.is_none());
        let of_faults = in_force.filter_map(|struck| if let Fault::Drift(who, ppm) = struck.fault { Some((who, ppm)) } else { None });
        current_plan().drifts.iter().copied().chain(of_faults).rfind(|(of, _)| *of == who).map_or(0, |(_, ppm)| ppm)
    })
}

fn worsen(climate: &mut Climate, Struck { fault, hosts, .. }: &Struck) {
    match *fault {
        Fault::Loss(ppm) => climate.loss = climate.loss.max(ppm),
        Fault::Duplicate(ppm) => climate.duplication = climate.duplication.max(ppm),
        Fault::Echo(ppm) => climate.echoes = climate.echoes.max(ppm),
        Fault::Reorder(ppm) => climate.reordering = climate.reordering.max(ppm),
        Fault::Corrupt(ppm) => climate.corruption = climate.corruption.max(ppm),
        Fault::Slow(ref latency) if latency.end > climate.latency.end => climate.latency = latency.clone(),
        Fault::Jitter(mean) => climate.jitter = climate.jitter.max(mean),
        Fault::HeavyTail(longest) => climate.tail = climate.tail.max(longest),
        Fault::Bandwidth(rate) => climate.bandwidth = Some(climate.bandwidth.unwrap_or(rate).min(rate)),
        Fault::Block(_, traffic) => climate.blocked.push((hosts[0], traffic)),
        Fault::ClogIn(_) => climate.clogged.push((None, Some(hosts[0]))),
        Fault::ClogOut(_) => climate.clogged.push((Some(hosts[0]), None)),
        Fault::ClogLink(..) => climate.clogged.push((Some(hosts[0]), Some(hosts[1]))),
        _ => {}
    }
}

fn afflict<'a>(host: &mut world::Host, faults: impl Iterator<Item = &'a Fault>, now: u64) {
    let (disk, mut wall_rate) = (&mut host.platter.hardware, 0);
    *disk = Hardware { capacity: disk.capacity, honesty: disk.honesty, ..Hardware::default() };
    host.lacks_descriptors = false;
    for fault in faults {
        match *fault {
            Fault::SyncErrors(_, ppm) => disk.sync_errors = disk.sync_errors.max(ppm),
            Fault::WriteErrors(_, ppm) => disk.write_errors = disk.write_errors.max(ppm),
            Fault::ReadOnly(_) => disk.is_read_only = true,
            Fault::SlowDisk(_, longest) => disk.sync_time.end = disk.sync_time.end.max(longest),
            Fault::StallDisk(_) => disk.is_stalled = true,
            Fault::NoDescriptors(_) => host.lacks_descriptors = true,
            Fault::WallRate(_, ppm) => wall_rate = ppm,
            _ => {}
        }
    }
    host.clock.set_wall_rate(now, wall_rate);
}

/// Lets a process run for its part of each period, until fault `number` is over.
async fn throttle(nodes: Arc<Nodes>, who: Who, factor: u32, number: usize) {
    while world::with(|w| w.struck[number].to.is_none()) {
        nodes.freeze(who);
        KernelWait::after(QUOTA_PERIOD - QUOTA_PERIOD / factor).await;
        if !is_under(who, &["freeze"]) {
            nodes.thaw(who);
        }
        KernelWait::after(QUOTA_PERIOD / factor).await;
    }
}

fn cut_all(ways: Vec<(Who, Who)>) -> Vec<(Who, Who)> {
    world::with(|w| ways.iter().for_each(|(from, to)| w.weather.cut(*from, *to)));
    ways
}

fn mend_all(ways: &[(Who, Who)]) {
    world::with(|w| ways.iter().for_each(|(from, to)| w.weather.mend(*from, *to)));
}

fn set_capacity(who: Who, capacity: impl FnOnce(u64) -> u64) {
    world::with(|w| {
        let platter = &mut w.host(who).platter;
        platter.hardware.capacity = capacity(platter.used_bytes());
    });
}
