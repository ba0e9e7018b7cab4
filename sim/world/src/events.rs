//! The event queue: deliveries, retransmissions and sleeping tasks. One madsim timer serves them all.
//!
//! madsim's timers cannot be cancelled and last at least a millisecond. These events can be cancelled and are exact,
//! because madsim's `Sleep::reset` accepts any time.

use super::{NetworkConfig, World, with};
use crate::runtime::tcp::{self, ConnectionId, Segment, SideOf};
use crate::runtime::udp;
use bytes::Bytes;
use sim_record::{Entry, HostId};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Time and order of an event.
pub type EventKey = (u64, u64);

/// An entry of the event queue.
pub enum Event {
    /// A sleep of `host_id` is over.
    Timer {
        /// The sleeping host.
        host_id: HostId,
        /// The sleeping task.
        waker: Waker,
    },
    /// A datagram arrives at its host.
    Datagram {
        /// The receiving host.
        to: HostId,
        /// The address it was sent to.
        addr: SocketAddr,
        /// The sender's address.
        from: SocketAddr,
        /// The payload.
        content: Bytes,
    },
    /// An ICMP port-unreachable arrives for a datagram.
    Refusal {
        /// The host that sent the datagram.
        to: HostId,
        /// The address it was sent from.
        addr: SocketAddr,
        /// The address it was sent to.
        peer: SocketAddr,
    },
    /// A segment arrives at one side of a connection.
    Segment {
        /// The connection.
        id: ConnectionId,
        /// The side it arrives at.
        side: SideOf,
        /// The segment being delivered.
        segment: Segment,
    },
    /// One side of a connection over a [`LinkConfig`](super::LinkConfig) link receives an ACK.
    Acknowledgement {
        /// The connection.
        id: ConnectionId,
        /// The sending side.
        side: SideOf,
        /// The acknowledged bytes.
        bytes: usize,
    },
    /// One side of a connection retransmits.
    Retransmission {
        /// The connection.
        id: ConnectionId,
        /// The sending side.
        side: SideOf,
    },
}

/// All events to come, in order.
#[derive(Default)]
pub(super) struct Events {
    queue: BTreeMap<EventKey, Event>,
    next: u64,
    /// Deliveries that are overdue because their link is clogged.
    held: Vec<Event>,
    driver: Option<Waker>,
    /// The earliest time for which a madsim timer is set.
    armed: Option<u64>,
}

/// Runs events when they are due, forever.
pub async fn drive() {
    std::future::poll_fn(|cx| {
        with(|w| {
            let now = w.now();
            w.events.driver.get_or_insert_with(|| cx.waker().clone());
            if w.events.armed.is_some_and(|at| at <= now) {
                w.events.armed = None;
            }
            while let Some(first) = w
                .events
                .queue
                .first_entry()
                .filter(|first| first.key().0 <= now)
            {
                let event = first.remove();
                w.happen(event);
            }
            w.arm();
        });
        Poll::<()>::Pending
    })
    .await;
}

impl World {
    /// Schedules `event` for time `at`, or as soon as possible if that has passed.
    pub fn schedule(&mut self, at: u64, event: Event) -> EventKey {
        let key = (at, self.events.next);
        self.events.next += 1;
        self.events.queue.insert(key, event);
        if self.events.armed.is_none_or(|armed| at < armed) {
            self.arm();
        }
        key
    }

    /// When the next event is due.
    pub fn next_event(&self) -> Option<u64> {
        self.events.queue.first_key_value().map(|((at, _), _)| *at)
    }

    /// Schedules `event` after a delay.
    pub fn schedule_after(&mut self, after: Duration, event: Event) -> EventKey {
        self.schedule(self.now() + after.as_nanos() as u64, event)
    }

    /// Cancels an event, unless it has happened.
    pub fn unschedule(&mut self, key: EventKey) {
        if let Some(Event::Timer { waker, .. }) = self.events.queue.remove(&key) {
            self.discard(Some(waker));
        }
    }

    /// Replaces the waker of a sleep. Returns false if it has already fired.
    pub fn rewake(&mut self, key: EventKey, waker: &Waker) -> bool {
        let Some(Event::Timer { waker: present, .. }) = self.events.queue.get_mut(&key) else {
            return false;
        };
        if !present.will_wake(waker) {
            let old = std::mem::replace(present, waker.clone());
            self.discard(Some(old));
        }
        true
    }

    /// Wakes all sleeps of a host after its clock changed rate, so that they recompute their deadlines.
    pub fn wake_sleepers(&mut self, host_id: HostId) {
        let mine = |event: &Event| matches!(event, Event::Timer { host_id: sleeper, .. } if *sleeper == host_id);
        let sleepers: Vec<EventKey> = self
            .events
            .queue
            .iter()
            .filter(|(_, e)| mine(e))
            .map(|(key, _)| *key)
            .collect();
        for key in sleepers {
            if let Some(Event::Timer { waker, .. }) = self.events.queue.remove(&key) {
                self.wake(waker);
            }
        }
    }

    /// Changes the network's configuration. Packets that are no longer held arrive at once, in order.
    pub fn reconfigure_network(&mut self, config: NetworkConfig) {
        self.network.config = config;
        std::mem::take(&mut self.events.held)
            .into_iter()
            .for_each(|event| self.happen(event));
    }

    fn is_clogged(&mut self, event: &Event) -> bool {
        let way = match event {
            _ if self.network.config.clogged.is_empty() => None,
            Event::Datagram { to, from, .. } => {
                HostId::behind(from.ip(), *to).map(|from| (from, *to))
            }
            Event::Segment { id, side, .. } => self
                .connections
                .find(*id)
                .map(|connection| connection.way(side.other())),
            Event::Timer { .. }
            | Event::Refusal { .. }
            | Event::Acknowledgement { .. }
            | Event::Retransmission { .. } => None,
        };
        way.is_some_and(|(from, to)| self.network.is_clogged(from, to))
    }

    fn happen(&mut self, event: Event) {
        if self.is_clogged(&event) {
            return self.events.held.push(event);
        }
        match event {
            Event::Timer { host_id, waker } => {
                self.record(host_id, Entry::plain("timer", 0, 0));
                self.wake(waker);
            }
            Event::Datagram {
                to,
                addr,
                from,
                content,
            } => udp::arrive(self, to, addr, from, content),
            Event::Refusal { to, addr, peer } => udp::refusal(self, to, addr, peer),
            Event::Segment { id, side, segment } => tcp::arrive(self, id, side, segment),
            Event::Acknowledgement { id, side, bytes } => tcp::widen(self, id, side, bytes),
            Event::Retransmission { id, side } => tcp::retransmit(self, id, side),
        }
    }

    /// Sets a madsim timer for the first event, unless one is set for then or before.
    fn arm(&mut self) {
        let Some(at) = self.events.queue.first_key_value().map(|(key, _)| key.0) else {
            return;
        };
        let Some(driver) = &self.events.driver else {
            return;
        };
        if self.events.armed.is_some_and(|armed| armed <= at) {
            return;
        }
        self.events.armed = Some(at);
        let wait = Duration::from_nanos(at.saturating_sub(self.now()));
        let mut timer = pin!(self.time.sleep(wait));
        timer.as_mut().reset(self.time.now_instant() + wait);
        if timer
            .as_mut()
            .poll(&mut Context::from_waker(driver))
            .is_ready()
        {
            driver.wake_by_ref();
        }
    }
}
