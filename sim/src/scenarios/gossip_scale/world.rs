//! The event queue that drives the members' state machines. Every datagram, segment and timer is an event.

use super::link::PoolNetwork;
use bytes::Bytes;
use muster_config::GossipTuning;
use muster_gossip::{
    Clocks, Gossip, GossipInput, GossipOutput, GossipSetup, MemberEvent, Profile, RejoinKind,
    StreamEvent, StreamId, Tags, UserEvent,
};
use muster_model::{Instant, Machine, NodeName};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

const PORT: u16 = 8301;

/// A stopped process still has a socket buffer: this many datagrams wait in it, the rest is lost.
const SOCKET_BUFFER: usize = 512;

#[derive(Debug)]
enum PoolEvent {
    /// The member's timer fires, unless it was reset.
    Wake,
    Datagram {
        from: usize,
        bytes: Bytes,
    },
    /// An incoming connection.
    Syn {
        from: usize,
        id: StreamId,
    },
    Stream {
        id: StreamId,
        event: StreamEvent,
    },
    /// A stream times out.
    Expire {
        id: StreamId,
    },
    /// A paused member resumes.
    Resume,
}

#[derive(Debug)]
struct Queued {
    at: Instant,
    order: u64,
    member: usize,
    what: PoolEvent,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Queued) -> bool {
        self.order == other.order
    }
}

impl Eq for Queued {}

impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Queued) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Queued {
    fn cmp(&self, other: &Queued) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MemberCondition {
    Running,
    Paused,
    Dead,
}

#[derive(Debug)]
struct PoolMember {
    machine: Gossip,
    condition: MemberCondition,
    armed: Option<Instant>,
    backlog: Vec<PoolEvent>,
    /// Our streams: the other end, and when the last segment towards it arrives.
    streams: BTreeMap<StreamId, (usize, StreamId, Instant)>,
    accepted: u64,
}

/// A membership event that a member emitted.
#[derive(Debug, Clone)]
pub struct Noticed {
    /// When the member noticed.
    pub at: Instant,
    /// The observing member.
    pub by: usize,
    /// The change.
    pub event: MemberEvent,
}

/// A user event that a member received.
#[derive(Debug, Clone)]
pub struct Fired {
    /// When the event arrived.
    pub at: Instant,
    /// The receiving member.
    pub by: usize,
    /// The event.
    pub event: Arc<UserEvent>,
}

/// The members, their network and the event queue.
pub struct GossipWorld {
    /// The network between the members.
    pub link: PoolNetwork,
    /// Membership events since it was last cleared.
    pub noticed: Vec<Noticed>,
    /// User events delivered since it was last cleared.
    pub fired: Vec<Fired>,
    /// Responses to queries, and the ends of queries.
    pub replies: Vec<GossipOutput>,
    /// If set, captures the datagrams that are sent, with their senders.
    pub overheard: Option<Vec<(usize, Bytes)>>,
    /// A member whose incoming messages are delayed, and the delay.
    pub slow: Option<(usize, Duration)>,
    now: Instant,
    rng: ChaCha8Rng,
    heap: BinaryHeap<Reverse<Queued>>,
    order: u64,
    nodes: Vec<PoolMember>,
    tuning: GossipTuning,
}

impl GossipWorld {
    /// `members` that do not know each other yet, on a quiet LAN.
    pub fn strangers(seed: u64, members: usize) -> GossipWorld {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let tuning = GossipTuning::lan();
        let now = Instant::ZERO + Duration::from_secs(1);
        let node = |n: usize| PoolMember {
            machine: Gossip::new(now, setup(n, &tuning, rng.random())),
            condition: MemberCondition::Running,
            armed: None,
            backlog: Vec::new(),
            streams: BTreeMap::new(),
            accepted: 0,
        };
        let nodes: Vec<PoolMember> = (0..members).map(node).collect();
        let link = PoolNetwork::lan(members);
        let (noticed, fired, replies, heap) = Default::default();
        let mut world = GossipWorld {
            link,
            noticed,
            fired,
            replies,
            overheard: None,
            slow: None,
            now,
            rng,
            heap,
            order: 0,
            nodes,
            tuning,
        };
        (0..members).for_each(|n| world.arm(n));
        world
    }

    /// `members` in a converged pool.
    pub fn formed(seed: u64, members: usize) -> GossipWorld {
        let mut world = GossipWorld::strangers(seed, members);
        let profiles: Vec<Arc<Profile>> = world
            .nodes
            .iter()
            .map(|node| node.machine.local().profile)
            .collect();
        for n in 0..members {
            world.nodes[n].machine.acquaint(
                world.now,
                profiles.iter().map(|profile| (profile.clone(), 0)),
            );
            world.arm(n);
        }
        world
    }

    /// The virtual time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The run's random generator.
    pub fn rng(&mut self) -> &mut ChaCha8Rng {
        &mut self.rng
    }

    /// One member's state machine.
    pub fn machine(&self, member: usize) -> &Gossip {
        &self.nodes[member].machine
    }

    /// Members that were not killed.
    pub fn living(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].condition != MemberCondition::Dead)
    }

    /// Kills a member together with its host.
    pub fn kill(&mut self, member: usize) {
        self.nodes[member].condition = MemberCondition::Dead;
    }

    /// Restarts a member without any state.
    pub fn restart(&mut self, member: usize) {
        self.begin_anew(member, Clocks::default(), RejoinKind::New);
    }

    /// Restarts a member with the event clock that the driver keeps on disk.
    pub fn come_back(&mut self, member: usize, events: u64) {
        self.begin_anew(
            member,
            Clocks {
                events,
                questions: 0,
            },
            RejoinKind::Back,
        );
    }

    fn begin_anew(&mut self, member: usize, clocks: Clocks, homecoming: RejoinKind) {
        let seed = self.rng.random();
        let node = &mut self.nodes[member];
        node.machine = Gossip::new(
            self.now,
            GossipSetup {
                clocks,
                homecoming,
                ..setup(member, &self.tuning, seed)
            },
        );
        node.condition = MemberCondition::Running;
        node.armed = None;
        node.backlog.clear();
        node.streams.clear();
        self.arm(member);
    }

    /// Pauses a member. Incoming messages are queued, up to a limit.
    pub fn pause(&mut self, member: usize, pause: Duration) {
        if self.nodes[member].condition == MemberCondition::Running {
            self.nodes[member].condition = MemberCondition::Paused;
            self.push(self.now + pause, member, PoolEvent::Resume);
        }
    }

    /// Gives a member an input now.
    pub fn input(&mut self, member: usize, input: GossipInput) {
        self.nodes[member].machine.handle(self.now, input);
        self.drain(member);
    }

    /// Whether every living member lists every living member, and nobody else, as alive.
    pub fn all_alive_to_all(&self) -> bool {
        let living = self.living().count();
        self.living().all(|n| {
            let stats = self.nodes[n].machine.stats();
            stats.alive == living && stats.failed == 0
        })
    }

    /// Runs events for `time`.
    pub fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        self.run_until(until, |_| false);
    }

    /// Runs events until `until`, or until `done` returns true after one.
    pub fn run_until(&mut self, until: Instant, mut done: impl FnMut(&GossipWorld) -> bool) {
        while let Some(Reverse(next)) = self.heap.peek() {
            if next.at > until {
                break;
            }
            let Some(Reverse(queued)) = self.heap.pop() else {
                break;
            };
            assert!(queued.at >= self.now, "time does not run back");
            self.now = queued.at;
            self.happen(queued.member, queued.what);
            if done(self) {
                return;
            }
        }
        self.now = self.now.max(until);
    }

    fn push(&mut self, at: Instant, member: usize, what: PoolEvent) {
        self.order += 1;
        let is_traffic = matches!(what, PoolEvent::Datagram { .. } | PoolEvent::Stream { .. });
        let at = self
            .slow
            .filter(|(slow, _)| *slow == member && is_traffic)
            .map_or(at, |(_, delay)| at + delay);
        self.heap.push(Reverse(Queued {
            at,
            order: self.order,
            member,
            what,
        }));
    }

    fn happen(&mut self, member: usize, what: PoolEvent) {
        match self.nodes[member].condition {
            MemberCondition::Dead => self.unheard(member, what),
            MemberCondition::Paused => match what {
                PoolEvent::Resume => self.resume(member),
                PoolEvent::Datagram { .. } if self.nodes[member].backlog.len() >= SOCKET_BUFFER => {
                }
                what => self.nodes[member].backlog.push(what),
            },
            MemberCondition::Running => self.deliver(member, what),
        }
    }

    /// Handles an event for a dead member. Only a dialer notices, by its timeout.
    fn unheard(&mut self, member: usize, what: PoolEvent) {
        if let PoolEvent::Syn { from, id } = what {
            self.time_out(from, id, member);
        }
    }

    fn time_out(&mut self, dialer: usize, id: StreamId, to: usize) {
        let reason = format!("{}: timed out", addr_of(to));
        self.push(
            self.now + self.tuning.tcp_timeout,
            dialer,
            PoolEvent::Stream {
                id,
                event: StreamEvent::Closed { reason },
            },
        );
    }

    fn resume(&mut self, member: usize) {
        self.nodes[member].condition = MemberCondition::Running;
        for what in std::mem::take(&mut self.nodes[member].backlog) {
            self.deliver(member, what);
        }
        self.arm(member);
    }

    fn deliver(&mut self, member: usize, what: PoolEvent) {
        let now = self.now;
        match what {
            PoolEvent::Resume => {}
            PoolEvent::Wake => {
                let node = &mut self.nodes[member];
                if node.armed.is_some_and(|at| at > now) || node.armed.is_none() {
                    return;
                }
                node.armed = None;
                node.machine.handle_timeout(now);
            }
            PoolEvent::Datagram { from, bytes } => {
                self.nodes[member].machine.handle(
                    now,
                    GossipInput::Datagram {
                        from: addr_of(from),
                        bytes,
                    },
                );
            }
            PoolEvent::Syn { from, id } => return self.accept(member, from, id),
            PoolEvent::Stream { id, event } => {
                let known = self.nodes[member].streams.contains_key(&id);
                match &event {
                    StreamEvent::Closed { .. }
                    | StreamEvent::Refused { .. }
                    | StreamEvent::Failed { .. } => {
                        _ = self.nodes[member].streams.remove(&id);
                    }
                    StreamEvent::Opened | StreamEvent::Frame(_) if !known => return,
                    StreamEvent::Opened | StreamEvent::Frame(_) => {}
                }
                self.nodes[member]
                    .machine
                    .handle(now, GossipInput::Stream { id, event });
            }
            PoolEvent::Expire { id } => {
                if self.nodes[member].streams.remove(&id).is_none() {
                    return;
                }
                let event = StreamEvent::Closed {
                    reason: "timed out".to_owned(),
                };
                self.nodes[member]
                    .machine
                    .handle(now, GossipInput::Stream { id, event });
            }
        }
        self.drain(member);
    }

    fn accept(&mut self, member: usize, from: usize, id: StreamId) {
        if !self.link.connected(member, from) {
            return self.time_out(from, id, member);
        }
        let (now, timeout) = (self.now, self.tuning.tcp_timeout);
        self.nodes[member].accepted += 1;
        let ours = StreamId::Accepted(self.nodes[member].accepted);
        self.nodes[member].streams.insert(ours, (from, id, now));
        self.nodes[from].streams.insert(id, (member, ours, now));
        let back = self.link.segment(&mut self.rng, now);
        self.push(
            back,
            from,
            PoolEvent::Stream {
                id,
                event: StreamEvent::Opened,
            },
        );
        self.push(now + timeout, member, PoolEvent::Expire { id: ours });
        self.push(now + timeout, from, PoolEvent::Expire { id });
        self.nodes[member].machine.handle(
            now,
            GossipInput::Stream {
                id: ours,
                event: StreamEvent::Opened,
            },
        );
        self.drain(member);
    }

    fn drain(&mut self, member: usize) {
        while let Some(output) = self.nodes[member].machine.poll_output() {
            match output {
                GossipOutput::Send { to, bytes } => {
                    self.overheard
                        .iter_mut()
                        .for_each(|all| all.push((member, bytes.clone())));
                    let Some(to) = index_of(to).filter(|to| self.link.connected(member, *to))
                    else {
                        continue;
                    };
                    let arrivals: Vec<Instant> = self
                        .link
                        .datagram(&mut self.rng, self.now, (member, to))
                        .collect();
                    for at in arrivals {
                        self.push(
                            at,
                            to,
                            PoolEvent::Datagram {
                                from: member,
                                bytes: bytes.clone(),
                            },
                        );
                    }
                }
                GossipOutput::Dial { id, to } => {
                    let Some(to) = index_of(to) else { continue };
                    let at = self.link.segment(&mut self.rng, self.now);
                    self.push(at, to, PoolEvent::Syn { from: member, id });
                }
                GossipOutput::StreamSend { id, frame } => {
                    self.segment(member, id, StreamEvent::Frame(frame))
                }
                GossipOutput::StreamClose { id } => {
                    self.segment(
                        member,
                        id,
                        StreamEvent::Closed {
                            reason: "closed".to_owned(),
                        },
                    );
                    self.nodes[member].streams.remove(&id);
                }
                GossipOutput::Event(event) => self.noticed.push(Noticed {
                    at: self.now,
                    by: member,
                    event,
                }),
                GossipOutput::Fired(event) => self.fired.push(Fired {
                    at: self.now,
                    by: member,
                    event,
                }),
                GossipOutput::Conflict(_)
                | GossipOutput::TurnedAway(_)
                | GossipOutput::Joined { .. }
                | GossipOutput::Departed => {}
                GossipOutput::Asked(_)
                | GossipOutput::Said { .. }
                | GossipOutput::Finished { .. } => self.replies.push(output),
            }
        }
        self.arm(member);
    }

    /// Sends on a stream, in order. If it cannot get through, both ends time out.
    fn segment(&mut self, member: usize, id: StreamId, event: StreamEvent) {
        let Some((peer, theirs, last)) = self.nodes[member].streams.get(&id).copied() else {
            return;
        };
        if !self.link.connected(member, peer) {
            return;
        }
        let at = self
            .link
            .segment(&mut self.rng, self.now)
            .max(last + Duration::from_nanos(1));
        self.nodes[member].streams.insert(id, (peer, theirs, at));
        self.push(at, peer, PoolEvent::Stream { id: theirs, event });
    }

    fn arm(&mut self, member: usize) {
        let node = &mut self.nodes[member];
        let Some(due) = node.machine.poll_timeout() else {
            return;
        };
        let at = due.at.max(self.now);
        if node.armed.is_none_or(|armed| armed > at) {
            node.armed = Some(at);
            self.push(at, member, PoolEvent::Wake);
        }
    }
}

/// The name of member `n`.
pub fn name_of(n: usize) -> NodeName {
    NodeName::parse(&format!("node-{n:04}")).expect("a plain name")
}

/// The address of member `n`.
pub fn addr_of(n: usize) -> SocketAddr {
    SocketAddr::new(
        IpAddr::V4(Ipv4Addr::new(10, 0, (n / 250) as u8, (n % 250) as u8 + 1)),
        PORT,
    )
}

fn index_of(addr: SocketAddr) -> Option<usize> {
    let IpAddr::V4(ip) = addr.ip() else {
        return None;
    };
    let [_, _, high, low] = ip.octets();
    Some(usize::from(high) * 250 + usize::from(low).checked_sub(1)?)
}

fn setup(n: usize, tuning: &GossipTuning, seed: u64) -> GossipSetup {
    let id = format!("{:08x}-0000-4000-8000-000000000000", n + 1);
    let pairs = [
        ("role", "node"),
        ("dc", "dc1"),
        ("id", &id),
        ("build", "0.1.0"),
        ("vsn", "2"),
        ("vsn_min", "2"),
        ("vsn_max", "3"),
    ];
    let tags = pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    GossipSetup {
        name: name_of(n),
        addr: addr_of(n),
        tags: Tags::parse(tags).expect("short tags"),
        incarnation: 0,
        clocks: Clocks::default(),
        homecoming: RejoinKind::New,
        datacenter: muster_model::Datacenter::parse("dc1").ok(),
        tuning: tuning.clone(),
        reconnect_timeout: Duration::from_secs(72 * 3600),
        tombstone_timeout: Duration::from_secs(24 * 3600),
        leave_propagation: Duration::from_secs(3),
        seed,
    }
}
