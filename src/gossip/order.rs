//! Causal delivery of user events (Birman, Schiper and Stephenson 1991): an event is delivered after all events that
//! its origin had delivered when it was fired. Concurrent events have no defined order.
//!
//! An event that arrives before one of its dependencies waits for a bounded time while the dependency is fetched. Only
//! delivery waits: the event is rebroadcast immediately.

use super::machine::{Gossip, GossipOutput};
use super::recent::EventTime;
use super::sync::StreamPurpose;
use super::table::SlotId;
use super::user_event::UserEvent;
use muster_model::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// Maximum dependencies per event. Beyond it the earliest are omitted and lose their ordering guarantee. The origin's
/// own previous event is always kept.
pub const MAX_AFTER: usize = 8;

/// Maximum waiting events. When full, the one with the lowest Lamport time is delivered early.
const MAX_WAITING: usize = 256;

/// How long an event waits for its dependencies, in gossip intervals (2 s on a LAN). One still missing after that many
/// fetches was probably lost with the members that had it.
const TIMEOUT_INTERVALS: u32 = 10;

/// Compact reference to an event: its Lamport time and ID prefix.
pub type EventMark = (u64, u32);

/// An event with undelivered dependencies.
#[derive(Debug)]
struct WaitingEvent {
    event: Arc<UserEvent>,
    until: Instant,
    /// The member that sent it. Cleared once it has been asked for the dependencies.
    sender_addr: Option<SocketAddr>,
}

/// Delivery state; see the module documentation.
#[derive(Debug, Default)]
pub(super) struct CausalOrder {
    waiting: BTreeMap<EventTime, WaitingEvent>,
    /// Delivered events on which no other delivered event depends. They are the next local event's dependencies.
    heads: BTreeSet<EventMark>,
    /// The last event fired locally.
    own: Option<EventMark>,
    /// When to fetch missing dependencies. Set while any event waits.
    ask_at: Option<Instant>,
}

impl CausalOrder {
    /// The dependencies for a new event at Lamport time `at`.
    pub fn before(&self, at: u64) -> Vec<EventMark> {
        self.heads
            .iter()
            .copied()
            .filter(|head| head.0 < at)
            .collect()
    }

    /// Records a locally fired event.
    pub fn fired(&mut self, own: EventMark) {
        self.own = Some(own);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.waiting
            .values()
            .map(|one| one.until)
            .chain(self.ask_at)
            .min()
    }

    /// Extends the deadlines after a local stall, so that queued input is read before any event times out.
    pub fn postpone(&mut self, now: Instant, stall: Duration) {
        self.waiting.values_mut().for_each(|one| one.until += stall);
        self.ask_at = self.ask_at.map(|at| at.max(now));
    }

    fn is_waiting(&self, brief: EventMark) -> bool {
        self.waiting
            .range((brief.0, 0)..=(brief.0, u128::MAX))
            .any(|(_, one)| one.event.brief() == brief)
    }

    fn told(&mut self, event: &UserEvent) {
        for before in &event.after {
            self.heads.remove(before);
        }
        self.heads.insert(event.brief());
        if self.heads.len() > MAX_AFTER {
            let earliest = self
                .heads
                .iter()
                .find(|head| self.own != Some(**head))
                .copied();
            earliest.map(|head| self.heads.remove(&head));
        }
    }
}

/// Whether timed-out events are delivered despite missing dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OverdueEvent {
    Waits,
    Deliver,
}

impl Gossip {
    /// Queues an accepted event for delivery.
    pub(super) fn enqueue_event(
        &mut self,
        now: Instant,
        event: Arc<UserEvent>,
        sender_addr: Option<SocketAddr>,
    ) {
        let until = now + self.setup.tuning.gossip_interval * TIMEOUT_INTERVALS;
        self.order.waiting.insert(
            event.place(),
            WaitingEvent {
                event,
                until,
                sender_addr,
            },
        );
        self.deliver_ready(now, OverdueEvent::Waits);
        if self.order.waiting.len() > MAX_WAITING
            && let Some(first) = self
                .order
                .waiting
                .first_key_value()
                .map(|(place, _)| *place)
        {
            self.deliver_early(first);
            self.deliver_ready(now, OverdueEvent::Waits);
        }
    }

    /// Delivers all unblocked events. Lamport order ensures that dependencies go first.
    pub(super) fn deliver_ready(&mut self, now: Instant, overdue: OverdueEvent) {
        let mut next = self
            .order
            .waiting
            .first_key_value()
            .map(|(place, _)| *place);
        while let Some(place) = next {
            let one = &self.order.waiting[&place];
            let over = overdue == OverdueEvent::Deliver && one.until <= now;
            match self.comes_too_soon(&one.event) {
                false => self.deliver(place),
                true if over => self.deliver_early(place),
                true => {}
            }
            let later = (Bound::Excluded(place), Bound::Unbounded);
            next = self
                .order
                .waiting
                .range(later)
                .next()
                .map(|(place, _)| *place);
        }
        let interval = self.setup.tuning.gossip_interval;
        self.order.ask_at = if self.order.waiting.is_empty() {
            None
        } else {
            Some(self.order.ask_at.unwrap_or(now + interval))
        };
    }

    pub(super) fn order_due(&mut self, now: Instant) {
        if self.order.deadline().is_none_or(|at| at > now) {
            return;
        }
        self.deliver_ready(now, OverdueEvent::Deliver);
        if self.order.ask_at.is_some_and(|at| at <= now) {
            self.order.ask_at = Some(now + self.setup.tuning.gossip_interval);
            self.ask_for_missing();
        }
    }

    /// Whether a dependency is still waiting or has not arrived.
    fn comes_too_soon(&self, event: &UserEvent) -> bool {
        event
            .after
            .iter()
            .any(|before| self.order.is_waiting(*before) || self.misses(*before))
    }

    /// Whether an event has not been received and would still be accepted.
    pub(super) fn misses(&self, brief: EventMark) -> bool {
        brief.0 > self.events.floor()
            && !self
                .events
                .of_time(brief.0)
                .any(|(_, received)| received.event().brief() == brief)
    }

    fn deliver(&mut self, place: EventTime) {
        if let Some(WaitingEvent { event, .. }) = self.order.waiting.remove(&place) {
            self.order.told(&event);
            self.output(GossipOutput::Fired(event));
        }
    }

    fn deliver_early(&mut self, place: EventTime) {
        self.stats.events_early += 1;
        self.deliver(place);
    }

    /// Syncs with the sender of the first waiting event, which probably has its dependencies; later with other members.
    fn ask_for_missing(&mut self) {
        let sender_addr = self
            .order
            .waiting
            .values_mut()
            .next()
            .and_then(|one| one.sender_addr.take());
        if !self.departure.takes_part() {
            return;
        }
        // A datagram's source can be forged, so only dial members.
        let known = |addr: SocketAddr| {
            self.table
                .live()
                .iter()
                .copied()
                .find(|id| self.table[*id].profile.addr == addr)
        };
        let peer: Option<SlotId> = sender_addr
            .and_then(known)
            .or_else(|| self.random_live(1, None).first().copied());
        if let Some(peer) = peer {
            self.stats.events_sought += 1;
            self.dial(self.table[peer].profile.addr, StreamPurpose::Sync);
        }
    }

    pub(super) fn check_order(&self) {
        let order = &self.order;
        assert!(
            order.waiting.len() <= MAX_WAITING,
            "events that wait are bounded"
        );
        assert!(
            order.heads.len() <= MAX_AFTER,
            "what an event comes after is bounded"
        );
        assert_eq!(
            order.ask_at.is_some(),
            !order.waiting.is_empty(),
            "what is missing is asked for"
        );
        assert!(
            order
                .waiting
                .values()
                .all(|one| self.comes_too_soon(&one.event)),
            "a deliverable event does not wait"
        );
    }
}
