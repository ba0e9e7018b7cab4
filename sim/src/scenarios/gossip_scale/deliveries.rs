//! Invariants of user events: each member receives each exactly once, and in causal order.

use super::world::Fired;
use std::collections::{BTreeMap, BTreeSet};

/// An event that was fired.
#[derive(Debug, Clone)]
pub struct SentEvent {
    /// The member that fired it.
    pub origin: usize,
    /// The event's ID.
    pub id: u128,
    /// Its causal past: the events that its origin had received, including its own.
    pub known: BTreeSet<u128>,
}

impl SentEvent {
    /// An event that `origin` fires now, after the deliveries so far.
    pub fn after(heard: &[Fired], origin: usize, id: u128) -> SentEvent {
        let known = heard
            .iter()
            .filter(|fired| fired.by == origin)
            .map(|fired| fired.event.id)
            .collect();
        SentEvent { origin, id, known }
    }
}

/// The number of missing deliveries.
pub fn missed(heard: &[Fired], sent_events: &[SentEvent], members: usize) -> usize {
    let pairs: BTreeSet<(usize, u128)> = heard
        .iter()
        .map(|fired| (fired.by, fired.event.id))
        .collect();
    let lacks = |sent_event: &SentEvent| {
        (0..members)
            .filter(|member| !pairs.contains(&(*member, sent_event.id)))
            .count()
    };
    sent_events.iter().map(lacks).sum()
}

/// The number of duplicate deliveries.
pub fn twice(heard: &[Fired]) -> usize {
    let pairs: BTreeSet<(usize, u128)> = heard
        .iter()
        .map(|fired| (fired.by, fired.event.id))
        .collect();
    heard.len() - pairs.len()
}

/// How often an event's Lamport time is not above that of one in its causal past.
pub fn time_breaks(heard: &[Fired], sent_events: &[SentEvent]) -> usize {
    let times: BTreeMap<u128, u64> = heard
        .iter()
        .map(|fired| (fired.event.id, fired.event.at))
        .collect();
    let breaks = |sent_event: &SentEvent| {
        sent_event
            .known
            .iter()
            .filter(|known| times.get(known) >= times.get(&sent_event.id))
            .count()
    };
    sent_events.iter().map(breaks).sum()
}

/// The number of deliveries out of causal order, and how many of those concern events of one origin.
pub fn disorder(heard: &[Fired], sent_events: &[SentEvent]) -> (usize, usize) {
    let shot_of: BTreeMap<u128, &SentEvent> = sent_events
        .iter()
        .map(|sent_event| (sent_event.id, sent_event))
        .collect();
    let mut so_far: BTreeMap<usize, Vec<u128>> = BTreeMap::new();
    let (mut all, mut of_one_origin) = (0, 0);
    for fired in heard {
        let earlier = so_far.entry(fired.by).or_default();
        let overtaken = earlier
            .iter()
            .filter_map(|id| shot_of.get(id))
            .filter(|sent_event| sent_event.known.contains(&fired.event.id));
        for sent_event in overtaken {
            all += 1;
            of_one_origin += usize::from(
                shot_of
                    .get(&fired.event.id)
                    .is_some_and(|late| late.origin == sent_event.origin),
            );
        }
        earlier.push(fired.event.id);
    }
    (all, of_one_origin)
}

#[cfg(test)]
mod tests {
    use super::{Fired, SentEvent, disorder, missed, time_breaks, twice};
    use muster_gossip::{Scope, UserEvent};
    use muster_model::Instant;
    use std::sync::Arc;

    fn heard(by: usize, id: u128, at: u64) -> Fired {
        let (name, payload) = ("e".to_owned(), bytes::Bytes::new());
        Fired {
            at: Instant::ZERO,
            by,
            event: Arc::new(UserEvent {
                id,
                at,
                name,
                payload,
                scope: Scope::default(),
                after: Vec::new(),
            }),
        }
    }

    /// Member 0 fires 1 and 2; member 1 receives 2 and fires 3.
    fn sent_events() -> Vec<SentEvent> {
        let so_far = [
            heard(0, 1, 1),
            heard(0, 2, 2),
            heard(1, 1, 1),
            heard(1, 2, 2),
        ];
        vec![
            SentEvent::after(&[], 0, 1),
            SentEvent::after(&so_far[..1], 0, 2),
            SentEvent::after(&so_far, 1, 3),
        ]
    }

    #[test]
    fn a_sound_run_is_passed() {
        let run: Vec<Fired> = (0..2)
            .flat_map(|by| (1..=3).map(move |id| heard(by, id, id as u64)))
            .collect();
        assert_eq!(
            (
                missed(&run, &sent_events(), 2),
                twice(&run),
                time_breaks(&run, &sent_events()),
                disorder(&run, &sent_events())
            ),
            (0, 0, 0, (0, 0))
        );
    }

    #[test]
    fn what_is_missing_or_heard_again_is_counted() {
        let run = [
            heard(0, 1, 1),
            heard(0, 2, 2),
            heard(0, 1, 1),
            heard(1, 3, 3),
        ];
        assert_eq!((missed(&run, &sent_events(), 2), twice(&run)), (3, 1));
    }

    #[test]
    fn an_event_before_one_its_origin_had_heard_is_out_of_order() {
        let run = [
            heard(0, 3, 3),
            heard(0, 2, 2),
            heard(0, 1, 1),
            heard(1, 1, 1),
            heard(1, 2, 2),
            heard(1, 3, 3),
        ];
        assert_eq!(
            disorder(&run, &sent_events()),
            (3, 1),
            "3 before 2 and 1, and 2 before 1 of one origin"
        );
    }

    #[test]
    fn a_time_that_does_not_rise_is_found() {
        let run = [heard(0, 1, 5), heard(0, 2, 5), heard(0, 3, 6)];
        assert_eq!(time_breaks(&run, &sent_events()), 1);
    }
}
