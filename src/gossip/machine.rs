//! The gossip state machine: dispatch of inputs and timers.

use super::awareness::Awareness;
use super::broadcasts::Broadcasts;
use super::claimants::Claimants;
use super::clones::CloneCheck;
use super::dissemination::ReplyLimit;
use super::envelope::{EnvelopeError, take_label};
use super::frame::LastingCondition;
use super::intents::Intents;
pub use super::interface::{
    Clocks, GossipInput, GossipOutput, GossipSetup, Prune, RejoinKind, StreamEvent, StreamId,
};
use super::join_failure::JoinFailureKind;
use super::lamport::Lamport;
use super::leave::LeaveProgress;
use super::member::{Member, Profile, Versions};
use super::order::CausalOrder;
use super::probe::Prober;
use super::question::OwnQueries;
use super::recent::RecentEvents;
use super::rejoin::Rejoin;
use super::relay::Relays;
use super::stats::Stats;
use super::sync::Syncs;
use super::table::{MemberTable, Retention, SlotId};
use super::user_event::ReceivedEvent;
use super::vivaldi::Vivaldi;
use super::{frame, packet};
use muster_model::simulation::is_planted;
use muster_model::{Coordinate, Deadline, Instant, Machine, NodeName};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How often expired dead members are reaped (Serf's reap interval).
const REAP_INTERVAL: Duration = Duration::from_secs(15);

/// Approximate time between dials of a failed or remembered member, in probe intervals.
const RECONNECT_PROBES: u32 = 10;

/// Deadlines of the periodic tasks.
#[derive(Debug)]
pub(super) struct GossipTimers {
    pub probe: Instant,
    /// Next gossip round; set while broadcasts are queued.
    pub spread: Option<Instant>,
    /// Earliest time for the next gossip round.
    pub spread_again: Instant,
    /// Set while there are recently failed members.
    pub ask_the_dead: Option<Instant>,
    /// Set while a sync is scheduled after a table change.
    pub compare: Option<Instant>,
    pub sync: Instant,
    pub reconnect: Instant,
    pub reap: Instant,
    /// When the last stall was detected, so that an overdue timer does not count it again for each datagram.
    pub stall_noticed: Instant,
}

/// One member's gossip state machine for a single pool.
#[derive(Debug)]
pub struct Gossip {
    pub(super) setup: GossipSetup,
    pub(super) rng: ChaCha8Rng,
    pub(super) table: MemberTable,
    pub(super) awareness: Awareness,
    pub(super) broadcasts: Broadcasts,
    /// Broadcast queue for user events and queries.
    pub(super) event_broadcasts: Broadcasts,
    pub(super) event_clock: Lamport,
    pub(super) query_clock: Lamport,
    pub(super) events: RecentEvents<ReceivedEvent>,
    pub(super) questions: RecentEvents<()>,
    /// The IDs of the last direct queries, oldest first.
    pub(super) direct_questions: VecDeque<u128>,
    /// Events waiting for causal delivery.
    pub(super) order: CausalOrder,
    pub(super) asked: OwnQueries,
    pub(super) vivaldi: Vivaldi,
    /// Members' network coordinates, by name fingerprint.
    pub(super) positions: BTreeMap<u64, Coordinate>,
    pub(super) prober: Prober,
    pub(super) relays: Relays,
    /// Running suspicions by deadline.
    pub(super) suspicions: BTreeSet<(Instant, SlotId)>,
    /// Failed members that still receive gossip, and until when.
    pub(super) recent: Vec<(Instant, SlotId)>,
    pub(super) syncs: Syncs,
    pub(super) rejoin: Rejoin,
    pub(super) claimants: Claimants,
    pub(super) known_clusters: super::ClustersByServer,
    /// WAN addresses to dial once no other cluster holds the name of their datacenter.
    pub(super) awaiting_names: BTreeMap<SocketAddr, NodeName>,
    /// See [`GossipInput::HasAddress`].
    pub(super) has_address: bool,
    /// The cluster of this LAN pool, once it is known.
    pub(super) cluster: Option<u64>,
    /// The members of an unsupported release that this agent has known alive. See [`super::releases`].
    pub(super) tolerated: BTreeSet<NodeName>,
    /// Those from before a restart, with their addresses, until they are met again.
    pub(super) formerly_tolerated: BTreeMap<NodeName, SocketAddr>,
    pub(super) clone_check: CloneCheck,
    pub(super) intents: Intents,
    pub(super) departure: LeaveProgress,
    pub(super) reply_limit: ReplyLimit,
    pub(super) timers: GossipTimers,
    /// The value of [`MemberTable::lasting`] for which a sync was last scheduled.
    pub(super) compared: u64,
    pub(super) stats: Stats,
    pub(super) outputs: VecDeque<GossipOutput>,
}

impl Gossip {
    /// Creates a pool that contains only the local node.
    pub fn new(now: Instant, setup: GossipSetup) -> Gossip {
        let reported = match setup.homecoming {
            RejoinKind::Back => setup.clocks,
            RejoinKind::New => Clocks::default(),
        };
        let own = Profile {
            name: setup.name.clone(),
            addr: setup.addr,
            tags: setup.tags.clone(),
            versions: Versions::OURS,
        };
        let mut rng = ChaCha8Rng::seed_from_u64(setup.seed);
        let stagger = |rng: &mut ChaCha8Rng, interval: Duration| {
            now + interval.mul_f64(rng.random_range(0.0..1.0))
        };
        let timers = GossipTimers {
            probe: stagger(&mut rng, setup.tuning.probe_interval),
            spread: None,
            spread_again: now,
            stall_noticed: now,
            ask_the_dead: None,
            compare: None,
            sync: stagger(&mut rng, setup.tuning.push_pull_interval),
            // Early, so that a restarted node finds its pool quickly.
            reconnect: stagger(&mut rng, setup.tuning.probe_interval),
            reap: stagger(&mut rng, REAP_INTERVAL),
        };
        Gossip {
            table: MemberTable::new(own, setup.incarnation, now),
            awareness: Awareness::new(setup.tuning.awareness_max),
            broadcasts: Broadcasts::of_members(),
            event_broadcasts: Broadcasts::of_events(),
            event_clock: Lamport::of(setup.clocks.events),
            query_clock: Lamport::of(setup.clocks.questions),
            events: RecentEvents::above(reported.events),
            questions: RecentEvents::above(reported.questions),
            direct_questions: VecDeque::new(),
            order: CausalOrder::default(),
            asked: OwnQueries::default(),
            vivaldi: Vivaldi::new(super::hash::mix(setup.seed)),
            positions: BTreeMap::new(),
            prober: Prober::new(rng.random()),
            relays: Relays::default(),
            suspicions: BTreeSet::new(),
            recent: Vec::new(),
            syncs: Syncs::default(),
            rejoin: Rejoin::default(),
            claimants: Claimants::default(),
            known_clusters: BTreeMap::new(),
            awaiting_names: BTreeMap::new(),
            has_address: true,
            cluster: None,
            tolerated: BTreeSet::new(),
            formerly_tolerated: BTreeMap::new(),
            clone_check: CloneCheck::new(now),
            intents: Intents::default(),
            departure: LeaveProgress::Member,
            reply_limit: ReplyLimit::default(),
            timers,
            compared: 0,
            stats: Stats::default(),
            outputs: VecDeque::new(),
            setup,
            rng,
        }
    }

    /// Adds live members without sending anything, so that simulations and benchmarks can start from a formed pool.
    /// Skips members that are already known or would be rejected.
    pub fn acquaint(
        &mut self,
        now: Instant,
        members: impl IntoIterator<Item = (Arc<Profile>, u64)>,
    ) {
        for (profile, incarnation) in members {
            if self.table.find(&profile.name).is_none() && self.vet(&profile).is_ok() {
                let _skipped_if_full = self.place(
                    profile,
                    incarnation,
                    LastingCondition::Here,
                    (now, Instant::from_nanos(u64::MAX)),
                );
            }
        }
        self.timers.probe = self.timers.probe.max(now);
        self.compared = self.table.lasting();
    }

    /// All known members, including the local node, in unspecified order.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        self.table.iter().map(|slot| slot.member())
    }

    /// The member of this name.
    pub fn member(&self, name: &NodeName) -> Option<Member> {
        self.table.find(name).map(|id| self.table[id].member())
    }

    /// This member as the pool sees it.
    pub fn local(&self) -> Member {
        self.table.own().member()
    }

    /// Changes whenever [`Gossip::members`] would.
    pub fn revision(&self) -> u64 {
        self.table.revision()
    }

    /// Counters and gauges.
    pub fn stats(&self) -> Stats {
        let (alive, failed) = (self.table.alive_count(), self.table.failed_count());
        let health_score = self.awareness.score();
        Stats {
            health_score,
            alive,
            failed,
            left: self.table.len() - alive - failed,
            broadcast_queue: self.broadcasts.len(),
            shout_queue: self.event_broadcasts.len(),
            event_time: self.event_clock.last(),
            question_time: self.query_clock.last(),
            coordinate_resets: self.vivaldi.resets(),
            ..self.stats
        }
    }

    pub(super) fn memory(&self) -> Retention {
        Retention {
            failed: self.setup.reconnect_timeout,
            left: self.setup.tombstone_timeout,
        }
    }

    pub(super) fn output(&mut self, output: GossipOutput) {
        self.outputs.push_back(output);
    }

    fn receive(&mut self, now: Instant, from: SocketAddr, bytes: &[u8]) {
        self.stats.datagrams_received += 1;
        self.stats.datagram_bytes_received += bytes.len() as u64;

        let (label, wrapped) = match take_label(bytes) {
            Ok(parts) => parts,
            Err(error) => return self.count_bad_envelope(error),
        };
        if self.is_clone() || !self.admits_datagram(now, from, label) {
            return;
        }

        match packet::decode(wrapped) {
            Err(_counted) => self.stats.malformed += 1,
            Ok(mut packet) => {
                // Handle the events of one packet in Lamport order. The sort is stable for the other messages.
                packet.rumors.sort_by_key(packet::Rumor::lamport);
                // Rumors first: a ping that carries a suspicion of us is answered by the ack and the refutation
                // together.
                for rumor in packet.rumors {
                    self.handle_rumor(now, rumor, Some(from));
                }
                if let Some(head) = packet.head {
                    self.answer(now, from, head);
                }
            }
        }
    }

    fn stream(&mut self, now: Instant, id: StreamId, event: StreamEvent) {
        match event {
            StreamEvent::Opened => self.stream_opened(now, id),
            StreamEvent::Refused { reason } => self.stream_refused(now, id, &reason),
            StreamEvent::Closed { reason } => {
                self.stream_lost(now, id, JoinFailureKind::Other, &reason)
            }
            StreamEvent::Failed { kind, reason } => self.stream_lost(now, id, kind, &reason),
            StreamEvent::Frame(bytes) => self.receive_frame(now, id, &bytes),
        }
    }

    fn receive_frame(&mut self, now: Instant, id: StreamId, bytes: &[u8]) {
        let (label, wrapped) = match take_label(bytes) {
            Ok(parts) => parts,
            Err(error) => {
                self.count_bad_envelope(error);
                return self.abandon_stream(id, &error.to_string());
            }
        };

        match frame::decode(wrapped) {
            Ok(frame) => self.screen_frame(now, id, label, frame),
            Err(error) => {
                self.stats.malformed += 1;
                self.abandon_stream(id, &error.to_string());
            }
        }
    }

    fn count_bad_envelope(&mut self, error: EnvelopeError) {
        self.stats.malformed += 1;
        self.stats.corrupt += u64::from(error == EnvelopeError::Checksum);
    }

    /// Detects a local stall (stopped, starved or frozen process) from a very late wake-up. Peers could not be heard
    /// during it, so deadlines that passed meanwhile must not count against them.
    fn notice_stall(&mut self, now: Instant) {
        let Some(due) = self.poll_timeout() else {
            return;
        };
        let stall = now.since(due.at.max(self.timers.stall_noticed));
        if stall <= self.setup.tuning.probe_timeout {
            return;
        }
        if !is_planted("recounted-stall") {
            self.timers.stall_noticed = now;
        }
        self.stats.stalls += 1;
        self.awareness.worsen(1);
        self.abandon_probe(now);
        self.relays.clear();
        let timers = &mut self.timers;
        for timer in [
            &mut timers.probe,
            &mut timers.sync,
            &mut timers.reconnect,
            &mut timers.reap,
        ]
        .into_iter()
        .chain(&mut timers.spread)
        .chain(&mut timers.ask_the_dead)
        .chain(&mut self.rejoin.next_first_dials)
        {
            *timer = (*timer).max(now);
        }
        self.departure.postpone(stall);
        self.order.postpone(now, stall);
        self.postpone_suspicions(now, stall);
    }

    fn run_timers(&mut self, now: Instant) {
        self.probe_due(now);
        self.relays_due(now);
        self.suspicions_due(now);
        self.claimants_due(now);
        self.direct_queries_due(now);
        self.finish_queries(now);
        self.order_due(now);
        if self.timers.spread.is_some_and(|at| at <= now) {
            self.spread(now);
        }
        self.departure_due(now);
        if self.timers.ask_the_dead.is_some_and(|at| at <= now) {
            self.ask_the_dead(now);
        }
        if self.timers.compare.is_some_and(|at| at <= now) {
            self.timers.compare = None;
            self.begin_sync();
        }
        if self.timers.sync <= now {
            self.timers.sync = now + self.sync_interval();
            self.begin_sync();
        }
        if self.timers.reconnect <= now {
            let interval = self.setup.tuning.probe_interval * RECONNECT_PROBES;
            self.timers.reconnect = now + interval.mul_f64(self.rng.random_range(0.8..1.0));
            self.reconnect(now);
        }
        if self.recheck_deadline().is_some_and(|at| at <= now) {
            self.recheck_original(now);
        }
        if self.rejoin.next_first_dials.is_some_and(|at| at <= now) {
            self.dial_untried(now);
        }
        if self.timers.reap <= now {
            self.timers.reap = now + REAP_INTERVAL;
            self.reap(now);
        }
        self.answer_waiting(now);
        self.notice_change(now);
    }
}

impl Machine for Gossip {
    type Input = GossipInput;
    type Output = GossipOutput;

    fn handle(&mut self, now: Instant, input: GossipInput) {
        assert!(
            self.outputs.is_empty(),
            "the driver drains outputs after every call"
        );
        self.notice_stall(now);
        match input {
            GossipInput::Datagram { from, bytes } => self.receive(now, from, &bytes),
            GossipInput::Stream { id, event } => self.stream(now, id, event),
            GossipInput::Join { ticket, addrs } => self.join(ticket, addrs),
            GossipInput::Remember { addrs } => self.remember(now, &addrs),
            GossipInput::Leave => self.leave(now),
            GossipInput::ForceLeave { name, prune } => self.force_leave(now, &name, prune),
            GossipInput::KnownClusters(clusters) => self.set_known_clusters(clusters),
            GossipInput::HasAddress(has_address) => self.set_has_address(now, has_address),
            GossipInput::SetTags { tags } => self.set_tags(now, tags),
            GossipInput::Fire { event } => self.fire(now, event),
            GossipInput::Ask { ticket, id, ask } => self.start_query(now, ticket, id, ask),
            GossipInput::AskDirectly {
                ticket,
                id,
                ask,
                members,
            } => {
                self.start_direct_query(now, ticket, id, ask, members);
            }
            GossipInput::Say { question, word } => self.say(&question, word),
            GossipInput::SetCluster(cluster) => self.set_cluster(now, cluster),
            GossipInput::SwitchCluster(cluster) => self.switch_cluster(now, cluster),
        }
        self.finish_queries(now);
        // The input may have ended the wait (no peers left), so advance the leave now and not on the next timer.
        self.departure_due(now);
        self.answer_waiting(now);
        self.notice_change(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        assert!(
            self.outputs.is_empty(),
            "the driver drains outputs after every call"
        );
        self.notice_stall(now);
        self.run_timers(now);
    }

    fn poll_output(&mut self) -> Option<GossipOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let timers = &self.timers;
        let probe = self.probe_deadline();
        let candidates = [
            probe.map(|at| (at, "probe")),
            self.relays.deadline().map(|at| (at, "relay")),
            self.asked.deadline().map(|at| (at, "question")),
            self.order.deadline().map(|at| (at, "event order")),
            self.suspicions.first().map(|(at, _)| (*at, "suspicion")),
            self.claimants.deadline().map(|at| (at, "claimed name")),
            self.departure.deadline().map(|at| (at, "leave")),
            timers.spread.map(|at| (at, "spread")),
            timers.ask_the_dead.map(|at| (at, "ask the dead")),
            timers.compare.map(|at| (at, "compare")),
            Some((timers.sync, "sync")),
            Some((timers.reconnect, "reconnect")),
            self.recheck_deadline().map(|at| (at, "original")),
            self.rejoin.next_first_dials.map(|at| (at, "first dials")),
            Some((timers.reap, "reap")),
        ];
        candidates
            .into_iter()
            .flatten()
            .min_by_key(|(at, _)| *at)
            .map(|(at, reason)| Deadline { at, reason })
    }

    fn check_invariants(&self) {
        self.table.check_invariants();
        self.broadcasts.check_invariants();
        self.relays.check_invariants();
        self.syncs.check_invariants();
        self.rejoin.check_invariants();
        self.claimants.check_invariants();
        self.intents.check_invariants();
        self.event_broadcasts.check_invariants();
        self.events.check_invariants();
        self.questions.check_invariants();
        self.asked.check_invariants();
        self.check_order();
        self.check_positions();
        for (deadline, id) in &self.suspicions {
            let suspicion = self.table[*id]
                .suspicion
                .as_ref()
                .expect("a filed suspicion runs");
            assert_eq!(
                suspicion.deadline(),
                *deadline,
                "a suspicion is filed under its deadline"
            );
        }
        let running = self
            .table
            .iter()
            .filter(|slot| slot.suspicion.is_some())
            .count();
        assert_eq!(
            running,
            self.suspicions.len(),
            "a running suspicion is filed"
        );
        assert_eq!(
            self.has_broadcasts(),
            self.timers.spread.is_some(),
            "queued broadcasts have a gossip timer"
        );
    }
}
