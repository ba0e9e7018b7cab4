//! The leader's expiry timers: set, renewed, restored and expired at random.

use muster_leader::expiry::{
    ExpiryInput, ExpiryOutput, ExpiryTimers, LeaderProof, Lifetimes, ProposalResult, TimerRows,
    TimerSnapshot,
};
use muster_model::{Instant, Key, SessionId};
use muster_state::timers::{Span, Timer};
use proptest::collection::vec;
use proptest::prelude::{BoxedStrategy, Strategy, prop_oneof};
use proptest::sample::select;
use std::time::Duration;
use test_laws::Specimen;

/// Tracks a handful of timers.
pub struct OfExpiry;

impl Specimen for OfExpiry {
    type Input = ExpiryInput;
    type Output = ExpiryOutput;
    type Machine = ExpiryTimers;

    fn build(&self, seed: u64, now: Instant) -> ExpiryTimers {
        ExpiryTimers::new(
            Lifetimes {
                session_permille: 1_000 + u32::try_from(seed % 1_001).expect("small"),
            },
            now,
        )
    }

    fn inputs(&self) -> BoxedStrategy<Vec<ExpiryInput>> {
        let restores = prop_oneof![3 => 0u64..1, 1 => 1u64..4];
        let rows = (0u64..20, vec((timer(), 0u64..6, 1u64..4), 0..5), restores).prop_map(
            |(as_of, timers, restored_at)| {
                let row = |(timer, seconds, since)| {
                    (
                        timer,
                        Span {
                            length: Duration::from_secs(seconds),
                            since,
                        },
                    )
                };
                ExpiryInput::Timers(TimerSnapshot {
                    as_of,
                    rows: timers.into_iter().map(row).collect::<TimerRows>(),
                    restored_at,
                })
            },
        );
        let proof = select(vec![
            LeaderProof::Leads,
            LeaderProof::Leads,
            LeaderProof::Unknown,
        ])
        .prop_map(ExpiryInput::Proof);
        let fate = select(vec![
            ProposalResult::Committed,
            ProposalResult::Refused,
            ProposalResult::Unknown,
        ])
        .prop_map(ExpiryInput::Proposed);
        prop_oneof![4 => rows, 3 => timer().prop_map(ExpiryInput::Renew), 4 => proof, 3 => fate]
            .prop_map(|input| vec![input])
            .boxed()
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(4)
    }
}

fn timer() -> impl Strategy<Value = Timer> {
    let id = || (0u128..3).prop_map(SessionId::from_u128);
    prop_oneof![
        id().prop_map(Timer::Session),
        id().prop_map(Timer::LockDelay),
        select(vec!["a", "b"]).prop_map(|key| Timer::Key(Key::from(key))),
    ]
}
