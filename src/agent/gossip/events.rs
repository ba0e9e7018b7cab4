//! Fans member events out to readers with bounded queues. A reader that falls behind is told to reconcile, so it never
//! acts on a gap.

use muster_gossip::MemberEvent;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;

/// The queue length per reader. On overflow the queue is dropped and the reader gets [`PoolNotice::Reconcile`].
const EVENT_QUEUE: usize = 512;

/// An item of the member event stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolNotice {
    /// One member changed.
    Event(MemberEvent),
    /// Events were lost: compare with the whole member list.
    Reconcile,
}

/// The receiving end of a subscription to member events.
#[derive(Debug)]
pub struct EventReader {
    queue: mpsc::Receiver<MemberEvent>,
    overflowed: Arc<AtomicBool>,
}

impl EventReader {
    /// The next notice, in order. `None` once the pool has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<PoolNotice> {
        if let Some(notice) = self.gap() {
            return Some(notice);
        }
        let event = self.queue.recv().await?;
        Some(self.gap().unwrap_or(PoolNotice::Event(event)))
    }

    fn gap(&mut self) -> Option<PoolNotice> {
        if !self.overflowed.swap(false, Ordering::AcqRel) {
            return None;
        }
        while self.queue.try_recv().is_ok() {}
        Some(PoolNotice::Reconcile)
    }
}

#[derive(Debug)]
struct Subscriber {
    queue: mpsc::Sender<MemberEvent>,
    overflowed: Arc<AtomicBool>,
}

/// The sending ends of all subscriptions.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    all: Mutex<Vec<Subscriber>>,
}

impl Subscribers {
    pub fn subscribe(&self) -> EventReader {
        let (sender, queue) = mpsc::channel(EVENT_QUEUE);
        let overflowed = Arc::new(AtomicBool::new(false));
        self.all
            .lock()
            .expect("no panic while held")
            .push(Subscriber {
                queue: sender,
                overflowed: overflowed.clone(),
            });
        EventReader { queue, overflowed }
    }

    pub fn publish(&self, event: &MemberEvent) {
        let mut all = self.all.lock().expect("no panic while held");
        all.retain(
            |subscriber| match subscriber.queue.try_send(event.clone()) {
                Ok(()) => true,
                Err(mpsc::error::TrySendError::Full(_)) => {
                    subscriber.overflowed.store(true, Ordering::Release);
                    true
                }
                Err(mpsc::error::TrySendError::Closed(_)) => false,
            },
        );
    }

    /// Ends every reader's stream after its queued events.
    pub fn close(&self) {
        self.all.lock().expect("no panic while held").clear();
    }
}

#[cfg(test)]
mod tests {
    use super::{EVENT_QUEUE, PoolNotice, Subscribers};
    use muster_gossip::{Doubt, EventKind, Member, MemberEvent, MemberStatus, Profile, Versions};
    use muster_model::NodeName;
    use muster_runtime::{Runtime, tokio::Tokio};

    fn event(incarnation: u64) -> MemberEvent {
        let name = NodeName::parse("n1").unwrap();
        let addr = "127.0.0.1:8301".parse().unwrap();
        let profile = Profile {
            name,
            addr,
            tags: Default::default(),
            versions: Versions::OURS,
        };
        let member = Member {
            profile: profile.into(),
            status: MemberStatus::Alive,
            doubt: Doubt::Trusted,
            incarnation,
        };
        MemberEvent {
            kind: EventKind::Joined,
            member,
            by: Vec::new(),
        }
    }

    #[test]
    fn a_reader_hears_events_in_order() {
        let subscribers = Subscribers::default();
        let mut events = subscribers.subscribe();
        subscribers.publish(&event(1));
        subscribers.publish(&event(2));
        subscribers.close();
        Tokio::block_on(async {
            assert_eq!(events.next().await, Some(PoolNotice::Event(event(1))));
            assert_eq!(events.next().await, Some(PoolNotice::Event(event(2))));
            assert_eq!(events.next().await, None);
        });
    }

    #[test]
    fn a_reader_that_fell_behind_is_told_to_reconcile_and_then_hears_what_is_new() {
        let subscribers = Subscribers::default();
        let mut events = subscribers.subscribe();
        for n in 0..=EVENT_QUEUE as u64 {
            subscribers.publish(&event(n));
        }
        Tokio::block_on(async {
            assert_eq!(events.next().await, Some(PoolNotice::Reconcile));
            subscribers.publish(&event(7777));
            assert_eq!(events.next().await, Some(PoolNotice::Event(event(7777))));
        });
    }
}
