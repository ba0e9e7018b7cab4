//! An agent's views, with random readers and arbitrary server responses.

use muster_model::Instant;
use muster_model::memory::MemoryLedger;
use muster_query::results::Lists;
use muster_query::subscriptions::{
    HistoryMatch, SubscribedViews, SubscriberInput, SubscriberOutput, SubscriptionReply,
    SubscriptionTuning, UpdateBatch, ViewState, ViewUpdate,
};
use muster_query::{Query, RowFilter};
use proptest::collection::vec;
use proptest::prelude::{BoxedStrategy, Just, Strategy, any, prop_oneof};
use proptest::sample::select;
use std::time::Duration;
use test_laws::Specimen;

/// Views of a few services with a smaller capacity. Fetches are limited in every other life.
pub struct OfViews;

impl Specimen for OfViews {
    type Input = SubscriberInput;
    type Output = SubscriberOutput;
    type Machine = SubscribedViews;

    fn build(&self, seed: u64, now: Instant) -> SubscribedViews {
        let fetch_interval = if seed.is_multiple_of(2) {
            Duration::ZERO
        } else {
            Duration::from_millis(700)
        };
        SubscribedViews::new(
            now,
            SubscriptionTuning {
                fetch_interval,
                fetch_burst: 2,
                most: 3,
            },
            seed,
            // It has room for the rows of a few small views.
            Lists::new(MemoryLedger::new(Some(96 << 10)), usize::MAX),
        )
    }

    fn inputs(&self) -> BoxedStrategy<Vec<SubscriberInput>> {
        prop_oneof![
            4 => queries().prop_map(SubscriberInput::Want),
            1 => queries().prop_map(SubscriberInput::Release),
            3 => reply().prop_map(SubscriberInput::Reply),
            1 => (0..9u64).prop_map(SubscriberInput::Seen),
            1 => select(vec![SubscriberInput::Failed, SubscriberInput::Changed, SubscriberInput::NotChanged, SubscriberInput::Move, SubscriberInput::Woke]),
        ]
        .prop_map(|input| vec![input])
        .boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(30 * 60)
    }
}

fn queries() -> impl Strategy<Value = Query> {
    let choice = RowFilter::default;
    let names = prop_oneof![9 => "[abcd]", 1 => Just("x".repeat(5_000))];
    prop_oneof![
        4 => names.prop_map(move |service| Query::HealthService { service, choice: choice() }),
        2 => "[ab]".prop_map(move |service| Query::CatalogService { service, choice: choice() }),
        1 => Just(Query::CatalogServices { choice: choice() }),
    ]
}

fn reply() -> impl Strategy<Value = SubscriptionReply> {
    let verdict = prop_oneof![
        1 => Just(ViewState::Refused),
        1 => vec(any::<u8>(), 0..40).prop_map(|bytes| ViewState::Changed(bytes.into())),
    ];
    let news = vec(
        (1..6u64, verdict).prop_map(|(number, verdict)| ViewUpdate { number, verdict }),
        0..2,
    );
    let batch = (
        1..3u64,
        0..9u64,
        select(vec![
            HistoryMatch::Same,
            HistoryMatch::Same,
            HistoryMatch::Anew,
        ]),
        any::<bool>(),
        news,
    );
    let batch = batch.prop_map(|(subscription, index, history, known_leader, news)| {
        SubscriptionReply::Batch(UpdateBatch {
            subscription,
            index,
            history,
            known_leader,
            last_contact: Duration::from_millis(5),
            news,
        })
    });
    prop_oneof![5 => batch, 1 => select(vec![SubscriptionReply::Unknown, SubscriptionReply::Behind, SubscriptionReply::Full])]
}
