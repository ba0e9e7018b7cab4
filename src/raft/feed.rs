//! Watches thousands of topic sets at once. Each is registered once under a number, and a change reports the numbers
//! that it touched.

use super::view::{PublishedViews, View};
use muster_model::{Index, Topic};
use muster_watch::WaiterId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The numbers touched since their owner last took them.
#[derive(Debug, Default)]
pub struct TouchedNumbers {
    numbers: Mutex<BTreeSet<u64>>,
    added: Notify,
}

impl TouchedNumbers {
    pub(super) fn add(&self, number: u64) {
        self.numbers
            .lock()
            .expect("no panic while held")
            .insert(number);
        self.added.notify_one();
    }

    /// Completes when at least one was touched.
    pub async fn any(&self) {
        while self.numbers.lock().expect("no panic while held").is_empty() {
            self.added.notified().await;
        }
    }
}

/// Numbered sets of topics that stay registered until they are dropped.
pub struct TopicFeed {
    published: Arc<PublishedViews>,
    touched: Arc<TouchedNumbers>,
    tickets: BTreeMap<u64, WaiterId>,
}

impl TopicFeed {
    pub(super) fn new(published: Arc<PublishedViews>, touched: Arc<TouchedNumbers>) -> TopicFeed {
        TopicFeed {
            published,
            touched,
            tickets: BTreeMap::new(),
        }
    }

    /// Reports `number` whenever an entry after `after` touches one of `topics`, which replace its previous ones. Empty
    /// `topics` unregister it.
    pub fn follow(&mut self, number: u64, topics: Vec<Topic>, after: Index) {
        let mut followers = self.published.followers();
        if self
            .tickets
            .get(&number)
            .is_some_and(|ticket| followers.waits_for(*ticket, &topics))
        {
            return;
        }
        self.tickets
            .remove(&number)
            .map(|ticket| followers.cancel(ticket));
        if topics.is_empty() {
            return;
        }
        self.tickets.extend(
            followers
                .register(topics, (self.touched.clone(), number))
                .ok()
                .map(|ticket| (number, ticket)),
        );
        if self.published.view().index > after {
            self.touched.add(number);
        }
    }

    /// The newest view, and all numbers that were touched up to it since the last call.
    pub fn take(&self) -> (Arc<View>, BTreeSet<u64>) {
        let _no_view_is_published = self.published.followers();
        (
            self.published.view(),
            std::mem::take(&mut self.touched.numbers.lock().expect("no panic while held")),
        )
    }
}

impl Drop for TopicFeed {
    fn drop(&mut self) {
        self.tickets
            .values()
            .for_each(|ticket| drop(self.published.followers().cancel(*ticket)));
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, PublishedViews, Topic, TopicFeed, View};
    use muster_model::Touched;

    #[test]
    fn a_change_names_what_it_touched_for_as_long_as_that_is_followed() {
        let published = Arc::new(PublishedViews::new(View::default(), 0));
        let key = |name: &str| Topic::Key(name.into());
        let write = |name: &str| {
            let mut touched = Touched::default();
            touched.add(key(name));
            published.publish(
                View {
                    index: published.view().index + 1,
                    ..View::default()
                },
                &touched,
            );
        };
        let mut feed = TopicFeed::new(published.clone(), Arc::default());
        feed.follow(1, vec![key("a")], 0);
        feed.follow(2, vec![key("b")], 0);
        for _ in 0..2 {
            write("a");
            assert_eq!(feed.take().1, [1].into());
        }
        feed.follow(1, Vec::new(), 2);
        write("a");
        feed.follow(3, vec![key("a")], 2);
        assert_eq!(
            feed.take().1,
            [3].into(),
            "a change between the look and the registration counts"
        );
        drop(feed);
        assert!(published.followers().is_empty());
    }
}
