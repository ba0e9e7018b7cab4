//! Injects and heals faults.

mod crowd;
pub(crate) mod damage;
pub(crate) mod forced;
pub(crate) mod last_copies;
mod operator;
pub(crate) mod outsiders;
mod quorum;
mod reading_crowd;
mod schedule;
#[cfg(test)]
mod tests;
mod traps;

pub(crate) use traps::watch_coverage_points;

use crate::harness::Nodes;
use crate::harness::nodes::Condition;
use crate::harness::peers_file::RPC_PORT;
use crate::harness::run::current_plan;
use crate::harness::script::configure;
use muster_assembly::ShutdownMode;
use sim_record::fault::{CloneEnd, Crowd, Traffic};
use sim_record::{Crash, Entry, Fault, FaultTarget, HostId, Impairment, InjectedFault, PlanSyntax};
use sim_world::runtime::disk::{DiskConfig, Flaw};
use sim_world::runtime::{JoinHandle, KernelWait, tcp};
use sim_world::{self as world, NetworkConfig, Topic, now};
use std::sync::Arc;
use std::time::Duration;

/// A throttled process runs for a fraction of each period.
const QUOTA_PERIOD: Duration = Duration::from_millis(100);
const GOSSIP_PORT: u16 = 8301;

/// What to undo when a fault ends, beyond what [`Faults::apply_conditions`] recomputes.
#[derive(Debug)]
enum Undo {
    Mend(Vec<(HostId, HostId)>),
    Restart(Vec<HostId>),
    Release(HostId),
    Thaw(HostId),
    Wake(HostId, Vec<(HostId, HostId)>),
    Drift(HostId),
    Space(HostId),
    Abort(Vec<JoinHandle<()>>),
    Promote(HostId),
    Revert(HostId),
    ForceRevert(HostId),
    SpareState,
    Resume(tcp::ConnectionId),
    EndClone(HostId, CloneEnd),
    Nothing,
}

/// A handle to an injected fault, with which it is healed.
#[derive(Debug)]
#[must_use = "a fault ends when it is healed"]
pub struct ActiveFault {
    undo: Undo,
    /// Index into [`Faults::injected`].
    number: usize,
}

/// The fault injector of a run.
#[derive(Clone)]
pub struct Faults {
    nodes: Arc<Nodes>,
    base: NetworkConfig,
}

impl Faults {
    /// `base` is the network without faults.
    pub fn new(nodes: Arc<Nodes>, base: NetworkConfig) -> Faults {
        world::with(|w| {
            w.network.config = base.clone();
            w.note_impairments();
        });
        Faults { nodes, base }
    }

    /// Injects `fault`. `leader` resolves targets that name the leader.
    pub fn inject(&self, fault: &Fault, leader: Option<HostId>) -> ActiveFault {
        let (fault, hosts) = (fault.resolved(leader), fault.hosts(leader));
        world::record(Entry::with("fault", 0, 0, fault.words().as_bytes()));
        let number = world::with(|w| {
            w.note(Topic::Fault, format!("fault: {}", fault.words()));
            w.injected.push(InjectedFault {
                fault: fault.clone(),
                hosts: hosts.clone(),
                from: w.now(),
                to: None,
            });
            w.injected.len() - 1
        });
        self.apply_conditions(&hosts);
        let undo = if hosts.is_empty() {
            Undo::Nothing
        } else {
            self.act(&fault, &hosts, leader.is_some(), number)
        };

        world::with(|w| w.note_impairments());
        ActiveFault { undo, number }
    }

    /// All faults injected so far, in order.
    pub fn injected(&self) -> Vec<InjectedFault> {
        world::with(|w| w.injected.clone())
    }

    /// The immediate effect of a fault.
    fn act(&self, fault: &Fault, hosts: &[HostId], has_leader: bool, number: usize) -> Undo {
        let host = hosts[0];
        match *fault {
            Fault::Isolate(_) | Fault::Split(_) | Fault::Minority(..) => {
                return Undo::Mend(self.cut(hosts, true, true));
            }
            Fault::Deafen(_) => return Undo::Mend(self.cut(hosts, true, false)),
            Fault::Mute(_) => return Undo::Mend(self.cut(hosts, false, true)),
            Fault::Unlink(a, b) => return Undo::Mend(cut_all(vec![(a, b), (b, a)])),
            Fault::Crash(_, crash) => return self.crash(hosts, crash),
            Fault::Blackout(_) => return self.crash(hosts, Crash::Power),
            Fault::Wipe(_) => {
                let undo = self.crash(hosts, Crash::Power);
                if has_leader {
                    world::with(|w| w.replace_disk(host));
                }
                return undo;
            }
            Fault::Rename(_) => {
                configure(host, "node_name", format!("{host}-renamed-{number}").into());
                return self.crash(hosts, Crash::Process);
            }
            Fault::Demote(_) => {
                self.set_read_replica(host, true);
                return Undo::Promote(host);
            }
            Fault::Stop(_) | Fault::Leave(_) => {
                self.nodes.stop(
                    host,
                    if matches!(fault, Fault::Leave(_)) {
                        ShutdownMode::Leave
                    } else {
                        ShutdownMode::Vanish
                    },
                );
                return Undo::Release(host);
            }
            Fault::Freeze(_) if self.nodes.condition(host) == Condition::Dead => {
                world::with(|w| w.injected[number].to = Some(w.now()));
            }
            Fault::Freeze(_) => {
                self.nodes.freeze(host);
                return Undo::Thaw(host);
            }
            Fault::Suspend(_) => {
                self.nodes.suspend(host);
                return Undo::Wake(host, self.cut(hosts, true, true));
            }
            Fault::Drift(_, ppm) => {
                self.nodes.drift(host, ppm);
                return Undo::Drift(host);
            }
            Fault::FillDisk(_, left) => {
                set_capacity(host, |used| used.saturating_add(left));
                return Undo::Space(host);
            }
            Fault::Crowd(size, kind, _) => {
                return Undo::Abort(
                    (0..size)
                        .map(|n| JoinHandle::spawn(crowd::member(kind, n, host)))
                        .collect(),
                );
            }
            Fault::SlowCpu(_, factor) => drop(JoinHandle::spawn(throttle(
                self.nodes.clone(),
                host,
                factor,
                number,
            ))),
            Fault::WallStep(_, millis) => self.nodes.step_wall(host, millis * 1_000_000),
            Fault::Reset(_) | Fault::HalfOpen(_) => world::with(|w| {
                tcp::reset_all(w, host, matches!(fault, Fault::Reset(_)));
                w.note_instant(Impairment::BrokenConnections(host));
            }),
            Fault::StallConnection(_, choice) => return stall_connection(host, choice),
            Fault::CopyDisk(_) => damage::copy_disk(host),
            Fault::RevertDisk(_) => {
                self.nodes.crash(host, Crash::Power);
                return Undo::Revert(host);
            }
            Fault::ForceRevert(_) => {
                self.nodes.crash(host, Crash::Power);
                return Undo::ForceRevert(host);
            }
            Fault::PeersFile(_, ref listed) => {
                let undo = self.crash(hosts, Crash::Process);
                forced::put_peers_file(host, listed);
                return undo;
            }
            Fault::Rot(_, file, place) => {
                let flaw = Flaw::FlippedBit((place % 8) as u8);
                damage::spoil(&self.nodes, host, file, place, flaw);
            }
            Fault::BadSector(_, file, place) => {
                damage::spoil(&self.nodes, host, file, place, Flaw::BadSector)
            }
            Fault::AlterState(_) => {
                damage::alter_state(host);
                return Undo::SpareState;
            }
            Fault::CloneHost(_, end) => {
                return Undo::EndClone(outsiders::start_clone(&self.nodes, host), end);
            }
            Fault::Meet(_, encounter) => outsiders::meet(&self.nodes, host, encounter, number),
            _ => operator::act(fault, host),
        }
        Undo::Nothing
    }

    /// Ends a fault.
    pub fn heal(&self, fault: ActiveFault) {
        let hosts = world::with(|w| {
            let now = w.now();
            w.injected[fault.number].to.get_or_insert(now);
            w.note(
                Topic::Fault,
                format!("over: {}", w.injected[fault.number].fault.words()),
            );
            w.injected[fault.number].hosts.clone()
        });
        self.apply_conditions(&hosts);
        match fault.undo {
            Undo::Mend(ways) => mend_all(&ways),
            Undo::Restart(all) => all
                .into_iter()
                .filter(|host| !is_under(*host, DEATHS))
                .for_each(|host| self.nodes.restart(host)),
            Undo::Release(host) => self.nodes.release(host),
            Undo::Thaw(host) if is_under(host, &["freeze"]) => {}
            Undo::Thaw(host) => self.nodes.thaw(host),
            Undo::Wake(host, ways) => {
                mend_all(&ways);
                if !is_under(host, &["suspend"]) {
                    self.nodes.wake(host);
                }
            }
            Undo::Drift(host) => self.nodes.drift(host, drift_of(host)),
            Undo::Space(host) if is_under(host, &["fill-disk"]) => {}
            Undo::Space(host) => set_capacity(host, |_| DiskConfig::default().capacity),
            Undo::Abort(tasks) => tasks.iter().for_each(JoinHandle::abort),
            Undo::Promote(host) if is_under(host, &["demote"]) => {}
            Undo::Promote(host) => self.set_read_replica(host, false),
            Undo::Revert(host) => {
                damage::revert_disk(host);
                if !is_under(host, DEATHS) {
                    self.nodes.restart(host);
                }
            }
            Undo::ForceRevert(host) => {
                forced::revert_disk(host);
                if !is_under(host, DEATHS) {
                    self.nodes.restart(host);
                }
            }
            Undo::SpareState => world::with(|w| w.damage.to_alter = None),
            Undo::EndClone(clone, end) => outsiders::end_clone(&self.nodes, clone, end),
            Undo::Resume(connection) => set_stalled(connection, false),
            Undo::Nothing => {}
        }

        world::with(|w| w.note_impairments());
    }

    /// Recomputes the network and these hosts from all active faults, so that overlapping faults combine.
    fn apply_conditions(&self, hosts: &[HostId]) {
        let active: Vec<InjectedFault> = self
            .injected()
            .into_iter()
            .filter(|injected| injected.to.is_none())
            .collect();
        let mut config = self.base.clone();
        active
            .iter()
            .for_each(|injected| worsen(&mut config, injected));
        world::with(|w| w.reconfigure_network(config));
        for host in hosts {
            let faults = active
                .iter()
                .filter(|injected| injected.hosts.contains(host))
                .map(|injected| &injected.fault);
            let now = now();
            world::with(|w| afflict(w.host(*host), faults, now));
        }
    }

    /// The hosts of the run.
    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Cuts the links between `side` and all other hosts, in the given directions.
    pub(crate) fn cut(
        &self,
        side: &[HostId],
        inward: bool,
        outward: bool,
    ) -> Vec<(HostId, HostId)> {
        let mut ways = Vec::new();
        for other in self
            .nodes
            .everyone()
            .into_iter()
            .filter(|host| !side.contains(host))
        {
            for host in side {
                ways.extend(inward.then_some((other, *host)));
                ways.extend(outward.then_some((*host, other)));
            }
        }
        cut_all(ways)
    }

    /// The restart is a fault of its own, so that the invariants know of it.
    fn set_read_replica(&self, host: HostId, is_replica: bool) {
        configure(host, "read_replica", is_replica.into());

        let restart = Fault::Crash(FaultTarget::At(host), Crash::Process);
        self.heal(self.inject(&restart, None));
    }

    fn crash(&self, all: &[HostId], crash: Crash) -> Undo {
        all.iter().for_each(|host| self.nodes.crash(*host, crash));
        Undo::Restart(all.to_vec())
    }
}

/// The faults under which a node stays dead.
pub const DEATHS: &[&str] = &[
    "crash",
    "blackout",
    "wipe",
    "rename",
    "revert-disk",
    "force-revert",
    "peers-file",
];

/// Whether one of these faults is active on the host. Of overlapping faults, only the last to end undoes the effect.
pub fn is_under(host: HostId, faults: &[&str]) -> bool {
    world::with(|w| {
        w.injected.iter().any(|it| {
            it.to.is_none() && it.hosts.contains(&host) && faults.contains(&it.fault.word())
        })
    })
}

/// The drift of the newest active fault, or else the host's own.
fn drift_of(host: HostId) -> i64 {
    world::with(|w| {
        let active = w.injected.iter().filter(|injected| injected.to.is_none());
        let of_faults = active.filter_map(|injected| {
            if let Fault::Drift(host, ppm) = injected.fault {
                Some((host, ppm))
            } else {
                None
            }
        });
        current_plan()
            .drifts
            .iter()
            .copied()
            .chain(of_faults)
            .rfind(|(of, _)| *of == host)
            .map_or(0, |(_, ppm)| ppm)
    })
}

fn worsen(config: &mut NetworkConfig, InjectedFault { fault, hosts, .. }: &InjectedFault) {
    match *fault {
        Fault::Loss(ppm) => config.loss = config.loss.max(ppm),
        Fault::Duplicate(ppm) => config.duplication = config.duplication.max(ppm),
        Fault::Echo(ppm) => config.echoes = config.echoes.max(ppm),
        Fault::Reorder(ppm) => config.reordering = config.reordering.max(ppm),
        Fault::Corrupt(ppm) => config.corruption = config.corruption.max(ppm),
        Fault::FlipBits(ppm) => config.stream_corruption = config.stream_corruption.max(ppm),
        Fault::Slow(ref latency) if latency.end > config.latency.end => {
            config.latency = latency.clone()
        }
        Fault::Jitter(mean) => config.jitter = config.jitter.max(mean),
        Fault::HeavyTail(longest) => config.tail = config.tail.max(longest),
        Fault::Bandwidth(rate) => {
            config.bandwidth = Some(config.bandwidth.unwrap_or(rate).min(rate))
        }
        Fault::Crowd(_, Crowd::Flood, _) => config.inner_bandwidth = Some(crowd::FLOOD_BANDWIDTH),
        Fault::Block(_, traffic) => config.blocked.push((hosts[0], traffic)),
        Fault::LoseAddress(_) => {
            let gossip = [Traffic::Udp, Traffic::Port(GOSSIP_PORT)];
            config.blocked.extend(gossip.map(|it| (hosts[0], it)));
        }
        Fault::ClogIn(_) => config.clogged.push((None, Some(hosts[0]))),
        Fault::ClogOut(_) => config.clogged.push((Some(hosts[0]), None)),
        Fault::ClogLink(..) => config.clogged.push((Some(hosts[0]), Some(hosts[1]))),
        _ => {}
    }
}

fn afflict<'a>(host: &mut world::Host, faults: impl Iterator<Item = &'a Fault>, now: u64) {
    let (disk, mut wall_rate) = (&mut host.disk_state.hardware, 0);
    *disk = DiskConfig {
        capacity: disk.capacity,
        fsync_mode: disk.fsync_mode,
        ..DiskConfig::default()
    };
    host.lacks_descriptors = false;
    host.lacks_address = false;
    let mut has_cpu_quota = false;
    let mut is_frozen = false;

    for fault in faults {
        match *fault {
            Fault::SlowCpu(..) => has_cpu_quota = true,
            Fault::Freeze(_) | Fault::Suspend(_) => is_frozen = true,
            Fault::SyncErrors(_, ppm) => disk.sync_errors = disk.sync_errors.max(ppm),
            Fault::WriteErrors(_, ppm) => disk.write_errors = disk.write_errors.max(ppm),
            Fault::SpaceErrors(_, ppm) => disk.space_errors = disk.space_errors.max(ppm),
            Fault::AccessErrors(_, ppm) => disk.access_errors = disk.access_errors.max(ppm),
            Fault::ReadOnly(_) => disk.is_read_only = true,
            Fault::SlowDisk(_, longest) => disk.sync_time.end = disk.sync_time.end.max(longest),
            Fault::StallDisk(_) => disk.is_stalled = true,
            Fault::HangDisk(_) => disk.is_hung = true,
            Fault::NoDescriptors(_) => host.lacks_descriptors = true,
            Fault::LoseAddress(_) => host.lacks_address = true,
            Fault::WallRate(_, ppm) => wall_rate = ppm,
            _ => {}
        }
    }

    host.is_throttled = has_cpu_quota && !is_frozen;
    host.clock.set_wall_rate(now, wall_rate);
}

fn stall_connection(host: HostId, choice: u32) -> Undo {
    let open = world::with(|w| w.connections.on_port(host, RPC_PORT));
    let Some(place) = (choice as usize).checked_rem(open.len()) else {
        return Undo::Nothing;
    };

    set_stalled(open[place], true);
    Undo::Resume(open[place])
}

fn set_stalled(id: tcp::ConnectionId, is_stalled: bool) {
    world::with(|w| {
        if let Some(connection) = w.connections.find(id) {
            connection.is_stalled = is_stalled;
        }
    });
}

/// Lets a process run for its part of each period, until fault `number` is over.
async fn throttle(nodes: Arc<Nodes>, host: HostId, factor: u32, number: usize) {
    while world::with(|w| w.injected[number].to.is_none()) {
        nodes.freeze(host);
        KernelWait::after(QUOTA_PERIOD - QUOTA_PERIOD / factor).await;
        if !is_under(host, &["freeze"]) {
            nodes.thaw(host);
        }
        KernelWait::after(QUOTA_PERIOD / factor).await;
    }
}

fn cut_all(ways: Vec<(HostId, HostId)>) -> Vec<(HostId, HostId)> {
    world::with(|w| ways.iter().for_each(|(from, to)| w.network.cut(*from, *to)));
    ways
}

pub(crate) fn mend_all(ways: &[(HostId, HostId)]) {
    world::with(|w| {
        ways.iter()
            .for_each(|(from, to)| w.network.heal(*from, *to))
    });
}

fn set_capacity(host: HostId, capacity: impl FnOnce(u64) -> u64) {
    world::with(|w| {
        let disk_state = &mut w.host(host).disk_state;
        disk_state.hardware.capacity = capacity(disk_state.used_bytes());
    });
}
