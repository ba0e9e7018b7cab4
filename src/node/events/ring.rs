//! Ring buffer of the recent events that matched this agent, in delivery order. A late event is still appended: a
//! client that reads from a known event onwards would never see one inserted earlier.

use muster_gossip::UserEvent;
use muster_model::NodeId;
use std::collections::VecDeque;
use std::sync::Arc;

/// Buffer size, as in Consul. When full, the oldest event is dropped.
const REMEMBERED: usize = 256;

/// The recent user events. Clones share them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventRing {
    events: VecDeque<Arc<UserEvent>>,
}

impl EventRing {
    /// Appends an event.
    pub fn push(&mut self, event: Arc<UserEvent>) {
        if self.events.len() == REMEMBERED {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    /// The events whose names are visible.
    #[must_use]
    pub fn visible(&self, is_visible: impl Fn(&str) -> bool) -> EventRing {
        EventRing {
            events: self
                .events
                .iter()
                .filter(|event| is_visible(&event.name))
                .cloned()
                .collect(),
        }
    }

    /// The events with this name, or all events; oldest first.
    pub fn of<'a>(&'a self, name: Option<&'a str>) -> impl Iterator<Item = &'a Arc<UserEvent>> {
        self.events
            .iter()
            .filter(move |event| name.is_none_or(|name| event.name == name))
    }

    /// Like `of`, but only after the event with ID `last`. If that is no longer buffered, returns all.
    pub fn after<'a>(
        &'a self,
        last: Option<u128>,
        name: Option<&'a str>,
    ) -> impl Iterator<Item = &'a Arc<UserEvent>> {
        let known = last.and_then(|last| self.events.iter().rposition(|event| event.id == last));
        let reported = known.map_or(0, |at| at + 1);
        self.events
            .iter()
            .skip(reported)
            .filter(move |event| name.is_none_or(|name| event.name == name))
    }

    /// The `X-Consul-Index` of these events: [`index_of`] the newest, or 1 if there is none. It is not monotonic, so a
    /// blocking query waits until it differs.
    pub fn index(&self, name: Option<&str>) -> u64 {
        self.of(name).last().map_or(1, |event| index_of(event.id))
    }
}

/// Folds an event ID into an index by combining its two halves, as Consul does.
pub const fn index_of(id: u128) -> u64 {
    (id >> 64) as u64 ^ id as u64
}

/// A new event ID: a random UUID whose [index](index_of) is below 2^53. Clients that parse numbers as doubles, such as
/// JavaScript, would round a larger index, and their blocking queries would never block. So both halves start with the
/// same eleven bits, which include the two variant bits but not the version.
pub fn event_id(random: [u8; 16]) -> NodeId {
    const FIRST: u128 = 0x7ff << 53;
    let id = NodeId::from_random(random).as_u128();
    NodeId::from_u128(id & !(FIRST << 64) | (id & FIRST) << 64)
}

#[cfg(test)]
mod tests {
    use super::{EventRing, REMEMBERED, event_id, index_of};
    use muster_gossip::{Scope, UserEvent};
    use proptest::prelude::*;

    fn event(id: u128, name: &str) -> std::sync::Arc<UserEvent> {
        UserEvent {
            id,
            at: 1,
            name: name.to_owned(),
            payload: Default::default(),
            scope: Scope::default(),
            after: Vec::new(),
        }
        .into()
    }

    #[test]
    fn the_newest_are_remembered_and_the_newest_of_a_name_gives_the_index() {
        let mut ring = EventRing::default();
        assert_eq!(ring.index(None), 1);
        for n in 0..REMEMBERED as u128 + 10 {
            ring.push(event(
                (n << 64) | 0xff,
                if n % 2 == 0 { "even" } else { "odd" },
            ));
        }
        assert_eq!(ring.of(None).count(), REMEMBERED);
        assert_eq!(
            ring.of(None).next().map(|event| event.id >> 64),
            Some(10),
            "oldest first"
        );
        assert_eq!(ring.index(Some("even")), 264 ^ 0xff);
        assert_eq!(
            (ring.index(None), ring.index(Some("other"))),
            (265 ^ 0xff, 1)
        );
    }

    #[test]
    fn what_came_after_an_event_is_found_or_all_if_it_is_forgotten() {
        let mut ring = EventRing::default();
        (1..=4).for_each(|id| ring.push(event(id, if id == 3 { "other" } else { "e" })));
        let after = |last: Option<u128>, name: Option<&str>| {
            ring.after(last, name)
                .map(|event| event.id)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            (after(Some(2), None), after(Some(2), Some("e"))),
            (vec![3, 4], vec![4])
        );
        assert_eq!(
            (
                after(None, Some("e")),
                after(Some(99), None),
                after(Some(4), None)
            ),
            (vec![1, 2, 4], vec![1, 2, 3, 4], vec![])
        );
    }

    #[test]
    fn an_index_is_the_halves_of_the_id_laid_over_one_another() {
        assert_eq!(
            index_of(0xb5fa_5ba0_94bb_4ee8_b3d3_7e4a_4ab2_c411),
            0xb5fa_5ba0_94bb_4ee8 ^ 0xb3d3_7e4a_4ab2_c411
        );
    }

    proptest! {
        #[test]
        fn the_index_of_a_new_event_is_exact_as_a_double(random: [u8; 16]) {
            let id = event_id(random);
            let index = index_of(id.as_u128());
            prop_assert!(index < 1 << 53 && index as f64 as u64 == index, "{index}");
            let uuid = uuid::Uuid::from_u128(id.as_u128());
            prop_assert_eq!((uuid.get_version_num(), uuid.get_variant()), (4, uuid::Variant::RFC4122));
        }

        #[test]
        fn all_other_bits_of_an_event_stay_random(random: [u8; 16], bit in 0usize..128) {
            // Counted from the front: 11 bits repeat the other half's, 4 are the version, 2 the variant.
            prop_assume!(!(0..11).contains(&bit) && !(48..52).contains(&bit) && !(64..66).contains(&bit));
            let mut other = random;
            other[bit / 8] ^= 0x80 >> (bit % 8);
            prop_assert_ne!(event_id(random), event_id(other));
        }
    }
}
