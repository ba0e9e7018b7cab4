//! User events, as in Serf: any member can fire one, and each member delivers it at most once.

use super::broadcasts::Queued;
use super::frame::{EventSummary, MissingEvents, SyncFrame};
use super::interface::RejoinKind;
use super::lamport::MAX_LAMPORT;
use super::machine::{Gossip, StreamId};
use super::order::{EventMark, MAX_AFTER, OverdueEvent};
use super::packet::{Rumor, encode_rumor};
use super::recent::EventTime;
use bytes::Bytes;
use muster_model::{Instant, NodeName, octets};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum bytes of text and payload in an event or query, which must fit in one datagram.
pub const MAX_SAID: usize = 1024;

/// How long a buffered event is offered in syncs to members that missed it.
const OFFERED_FOR: Duration = Duration::from_secs(3600);

/// Filters of an event or query, as unanchored regular expressions. An empty one matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// Filter on node names and member tags; see [`Scope::node_and_member_tags`].
    pub node: String,
    /// Filter on the names of a node's services.
    pub service: String,
    /// Filter on the tags of that service.
    pub tag: String,
}

/// Versioned prefix of a node filter that includes member tag filters. It is an invalid regular expression, so an older
/// agent matches nothing but still rebroadcasts and orders the event. A new message type could not be sent while such
/// an agent is in the pool.
const MEMBER_TAGS: &str = ")tags1\n";

impl Scope {
    /// Adds member tag filters. Each must be a single non-empty line.
    #[must_use]
    pub fn with_member_tags(self, filters: &[&str]) -> Scope {
        if filters.is_empty() {
            self
        } else {
            Scope {
                node: format!("{MEMBER_TAGS}{}\n\n{}", filters.join("\n"), self.node),
                ..self
            }
        }
    }

    /// Splits the node filter into the name expression and the member tag filters.
    pub fn node_and_member_tags(&self) -> (&str, Vec<&str>) {
        match self
            .node
            .strip_prefix(MEMBER_TAGS)
            .and_then(|rest| rest.split_once("\n\n"))
        {
            Some((filters, node)) => (node, filters.split('\n').collect()),
            None => (&self.node, Vec::new()),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.node.len() + self.service.len() + self.tag.len()
    }
}

/// A user event, as broadcast.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEvent {
    /// A random version 4 UUID, chosen by the origin.
    pub id: u128,
    /// Lamport time: later than that of every event that the origin had seen.
    pub at: u64,
    /// The event's name, which the sender chose.
    pub name: String,
    /// Opaque payload.
    #[serde(with = "octets")]
    pub payload: Bytes,
    /// Filters. Members that do not match still rebroadcast the event.
    pub scope: Scope,
    /// Direct causal dependencies, at most [`MAX_AFTER`]. The event is delivered after them.
    pub after: Vec<EventMark>,
}

impl UserEvent {
    pub(super) fn place(&self) -> EventTime {
        (self.at, self.id)
    }

    /// A compact reference to this event.
    pub fn brief(&self) -> EventMark {
        (self.at, (self.id >> 96) as u32)
    }

    fn is_fit(&self) -> bool {
        let ordered =
            self.after.len() <= MAX_AFTER && self.after.iter().all(|before| before.0 < self.at);
        ordered
            && (1..=MAX_LAMPORT).contains(&self.at)
            && self.name.len() + self.payload.len() + self.scope.len() <= MAX_SAID
    }
}

/// An event and its arrival time.
#[derive(Debug)]
pub(super) struct ReceivedEvent {
    event: Arc<UserEvent>,
    when: Instant,
}

impl ReceivedEvent {
    pub fn event(&self) -> &UserEvent {
        &self.event
    }
}

/// The key of an event or query in the broadcast queue.
pub(super) fn queue_key(id: u128) -> u64 {
    super::hash::mix((id >> 64) as u64 ^ super::hash::mix(id as u64))
}

impl Gossip {
    /// Fires a user event. It is also delivered locally, by [`Output::Fired`].
    ///
    /// # Panics
    /// If it is longer than [`MAX_SAID`]. The caller must reject such events.
    pub(super) fn fire(&mut self, now: Instant, mut event: UserEvent) {
        event.at = self.event_clock.tick();
        event.after = self.order.before(event.at);
        assert!(
            event.is_fit(),
            "an event longer than {MAX_SAID} bytes was let in"
        );
        self.order.fired(event.brief());
        self.handle_event(now, Arc::new(event), None);
    }

    /// Handles an event. `sender_addr` is the member that sent it, if known.
    pub(super) fn handle_event(
        &mut self,
        now: Instant,
        event: Arc<UserEvent>,
        sender_addr: Option<SocketAddr>,
    ) {
        if !event.is_fit() {
            self.stats.refused += 1;
            return;
        }
        self.event_clock.witness(event.at);
        if !self.events.take(
            event.place(),
            ReceivedEvent {
                event: event.clone(),
                when: now,
            },
        ) {
            return;
        }
        self.stats.events += 1;
        self.broadcast_event(now, event.id, &Rumor::Event(event.clone()));
        self.enqueue_event(now, event, sender_addr);
    }

    /// Queues an event or query, at lower priority than membership updates.
    /// A burst of events must not delay failure detection.
    pub(super) fn broadcast_event(&mut self, now: Instant, id: u128, rumor: &Rumor) {
        if self
            .event_broadcasts
            .push(queue_key(id), encode_rumor(rumor))
            == Queued::DroppedAnother
        {
            self.stats.shouts_dropped += 1;
        }
        self.timers
            .spread
            .get_or_insert(self.timers.spread_again.max(now));
    }

    /// Whether we are new to the pool, and so should ignore its earlier events.
    pub(super) fn is_newcomer(&self) -> bool {
        self.table.len() == 1 && self.setup.homecoming == RejoinKind::New
    }

    /// Whether we are rejoining after a restart and have not reached any member yet.
    pub(super) fn comes_back(&self) -> bool {
        self.table.len() == 1 && self.setup.homecoming == RejoinKind::Back
    }

    /// Summarizes the events seen locally.
    pub(super) fn lore(&self, now: Instant) -> EventSummary {
        let held = self.offered(now).map(|event| event.brief()).collect();
        EventSummary {
            events: self.event_clock.last(),
            questions: self.query_clock.last(),
            floor: self.events.floor(),
            held,
        }
    }

    fn offered(&self, now: Instant) -> impl Iterator<Item = &Arc<UserEvent>> {
        self.events
            .iter()
            .filter(move |(_, received)| now.since(received.when) <= OFFERED_FOR)
            .map(|(_, received)| &received.event)
    }

    /// Handles the event summary that opens a sync: sends what the peer lacks, and starts a sync for what we lack.
    pub(super) fn handle_event_summary(
        &mut self,
        now: Instant,
        id: StreamId,
        from: &NodeName,
        lore: &EventSummary,
        newcomer: bool,
    ) {
        let (clock, questions) = (self.event_clock.last(), self.query_clock.last());
        self.event_clock.witness(lore.events);
        self.query_clock.witness(lore.questions);
        if newcomer {
            self.begin_at(now, lore.events);
        }
        let theirs: BTreeSet<EventMark> = lore.held.iter().copied().collect();
        let missed = self
            .offered(now)
            .filter(|event| event.at > lore.floor && !theirs.contains(&event.brief()));
        let events: Vec<Arc<UserEvent>> = missed.cloned().collect();
        if !events.is_empty() || clock > lore.events || questions > lore.questions {
            self.send_frame(
                id,
                &SyncFrame::Told(MissingEvents {
                    clock,
                    questions,
                    events,
                }),
            );
        }
        let lacking = lore
            .held
            .iter()
            .any(|brief| brief.0 <= MAX_LAMPORT && self.misses(*brief));
        if lacking && self.reply_limit.allows(now) {
            self.fetch_from(from);
        }
    }

    /// Handles the response to our summary. A newcomer adopts the Lamport time but skips earlier events.
    pub(super) fn handle_missing_events(
        &mut self,
        now: Instant,
        reported: MissingEvents,
        newcomer: bool,
    ) {
        self.event_clock.witness(reported.clock);
        self.query_clock.witness(reported.questions);
        if newcomer {
            return self.begin_at(now, reported.clock);
        }
        for event in reported.events {
            self.handle_event(now, event, None);
        }
    }

    /// Sets a newcomer's starting time. Earlier events are neither delivered nor awaited.
    fn begin_at(&mut self, now: Instant, time: u64) {
        self.events.raise_floor(time);
        self.deliver_ready(now, OverdueEvent::Waits);
    }
}
