//! Steps the state machine through renewals, failures and process pauses.

use super::{EndCause, HoldTerms, HolderAction, HolderEvent, LockHold, RETRY};
use muster_model::Instant;
use proptest::prelude::*;
use rustix::process::Signal;
use std::time::Duration;

const TERMS: HoldTerms = HoldTerms {
    ttl: Duration::from_secs(15),
    lock_delay: Duration::from_secs(15),
    monitor_retry: 3,
};

fn at(seconds: f64) -> Instant {
    Instant::ZERO + Duration::from_secs(100) + Duration::from_secs_f64(seconds)
}

fn orders(hold: &mut LockHold, now: Instant) -> Vec<HolderAction> {
    std::iter::from_fn(|| hold.next(now)).collect()
}

#[test]
fn a_session_is_renewed_at_a_third_of_its_ttl_and_the_lock_looked_at_without_a_pause() {
    let mut hold = LockHold::new(TERMS, at(0.0));
    assert_eq!(orders(&mut hold, at(0.0)), [HolderAction::Observe]);
    assert_eq!(hold.deadline(), at(5.0));
    hold.handle(HolderEvent::StillOurs, at(1.0));
    assert_eq!(orders(&mut hold, at(1.0)), [HolderAction::Observe]);
    assert_eq!(orders(&mut hold, at(5.0)), [HolderAction::Renew]);
    assert_eq!(hold.deadline(), at(10.0));
    hold.handle(HolderEvent::Renewed(at(5.0)), at(9.0));
    assert_eq!((hold.deadline(), hold.lapse()), (at(10.0), at(15.0)));
    assert_eq!(orders(&mut hold, at(9.0)), []);
}

#[test]
fn a_renewal_counts_from_when_it_was_asked_for_and_a_late_answer_takes_nothing_back() {
    let mut hold = LockHold::new(TERMS, at(0.0));
    hold.handle(HolderEvent::Renewed(at(10.0)), at(10.1));
    hold.handle(HolderEvent::Renewed(at(5.0)), at(10.2));
    assert_eq!(hold.lapse(), at(20.0));
}

#[test]
fn a_renewal_that_fails_is_tried_again_until_the_session_may_be_over() {
    let mut hold = LockHold::new(TERMS, at(0.0));
    orders(&mut hold, at(0.0));
    let (mut now, mut renewals) = (at(5.0), 0);
    while hold.cause().is_none() {
        for order in orders(&mut hold, now) {
            match order {
                HolderAction::Renew => hold.handle(HolderEvent::NotRenewed, now),
                HolderAction::End(signal) => assert_eq!((signal, now), (Signal::TERM, at(10.0))),
                HolderAction::Observe | HolderAction::Kill => panic!("{order:?}"),
            }
            renewals += 1;
        }
        now = hold.deadline();
    }
    assert!(renewals >= 6, "{renewals}");
    assert_eq!(
        hold.cause(),
        Some(&EndCause::Lost(
            "the session was not renewed for 10 s".to_owned()
        ))
    );
}

#[test]
fn who_was_frozen_past_its_time_ends_its_command_before_anything_else() {
    for thawed in [10.0, 11.0, 3600.0] {
        let mut hold = LockHold::new(TERMS, at(0.0));
        assert_eq!(hold.next(at(thawed)), Some(HolderAction::End(Signal::TERM)));
        assert_eq!(orders(&mut hold, at(thawed)), [HolderAction::Renew]);
        assert_eq!(orders(&mut hold, at(thawed + 5.0)), [HolderAction::Kill]);
        assert_eq!(hold.deadline(), at(thawed + 5.0) + RETRY);
    }
    // A response that was delayed that long proves nothing about the present.
    let mut hold = LockHold::new(TERMS, at(0.0));
    hold.handle(HolderEvent::Renewed(at(7.5)), at(100.0));
    assert_eq!(hold.next(at(100.0)), Some(HolderAction::End(Signal::TERM)));
}

#[test]
fn the_command_is_dead_when_the_ttl_is_over() {
    for seconds in [1, 3, 10, 15, 60, 86_400] {
        let terms = HoldTerms {
            ttl: Duration::from_secs(seconds),
            ..TERMS
        };
        assert_eq!(terms.lapse(at(0.0)) + terms.grace(), at(0.0) + terms.ttl);
        assert!(
            terms.renewal() <= terms.lapse(at(0.0)).since(at(0.0)) / 2,
            "there is time to ask again"
        );
    }
}

#[test]
fn only_a_lock_delay_as_long_as_the_ttl_lets_a_session_end_with_its_node() {
    assert!(TERMS.is_bound_to_node());
    assert!(
        !HoldTerms {
            lock_delay: Duration::from_secs(14),
            ..TERMS
        }
        .is_bound_to_node()
    );
    assert!(
        !HoldTerms {
            lock_delay: Duration::ZERO,
            ..TERMS
        }
        .is_bound_to_node()
    );
}

#[test]
fn failures_to_look_are_borne_as_often_as_was_said_and_a_success_forgives_them() {
    let mut hold = LockHold::new(TERMS, at(0.0));
    let mut now = at(0.0);
    for failures in [3, 3, 4] {
        for _ in 0..failures {
            assert_eq!(
                orders(&mut hold, now).last(),
                Some(&HolderAction::Observe),
                "{now:?}"
            );
            hold.handle(HolderEvent::NotSeen("500".to_owned()), now);
            assert_ne!(
                hold.next(now),
                Some(HolderAction::Observe),
                "it pauses before it looks again"
            );
            now += RETRY;
            hold.handle(HolderEvent::Renewed(now), now);
        }
        if failures == 3 {
            assert_eq!(orders(&mut hold, now), [HolderAction::Observe]);
            assert_eq!(hold.cause(), None);
            hold.handle(HolderEvent::StillOurs, now);
        }
    }
    assert_eq!(
        hold.cause(),
        Some(&EndCause::Lost(
            "cannot verify that it is still held: 500".to_owned()
        ))
    );
}

#[test]
fn every_loss_ends_the_command_and_the_session_is_renewed_until_it_is_dead() {
    for event in [
        HolderEvent::NotOurs("it is held by x".to_owned()),
        HolderEvent::SessionGone,
        HolderEvent::Unguarded,
    ] {
        let mut hold = LockHold::new(TERMS, at(0.0));
        hold.handle(event, at(1.0));
        assert_eq!(
            orders(&mut hold, at(1.0)),
            [HolderAction::End(Signal::TERM)]
        );
        assert!(matches!(hold.cause(), Some(EndCause::Lost(_))));
        assert_eq!(
            orders(&mut hold, at(7.5)),
            [HolderAction::Kill, HolderAction::Renew]
        );
    }
}

#[test]
fn a_loss_sends_sigterm_only_to_a_command_that_has_had_none() {
    let losses = || {
        [
            HolderEvent::NotOurs("it is held by x".to_owned()),
            HolderEvent::SessionGone,
            HolderEvent::Unguarded,
        ]
    };
    let signals = |first: &HolderEvent, later: &HolderEvent| {
        let mut hold = LockHold::new(TERMS, at(0.0));
        hold.handle(first.clone(), at(1.0));
        let mut all = orders(&mut hold, at(1.0));
        hold.handle(later.clone(), at(2.0));
        all.extend(orders(&mut hold, at(2.0)));
        assert_eq!(orders(&mut hold, at(6.0))[0], HolderAction::Kill);
        all
    };
    for later in losses() {
        for first in losses()
            .iter()
            .chain(&[HolderEvent::Interrupted(Signal::TERM)])
        {
            assert_eq!(
                signals(first, &later),
                [HolderAction::End(Signal::TERM)],
                "{first:?}, then {later:?}"
            );
        }
        assert_eq!(
            signals(&HolderEvent::Interrupted(Signal::INT), &later),
            [Signal::INT, Signal::TERM].map(HolderAction::End)
        );
    }
}

#[test]
fn a_command_that_the_user_ends_gets_his_signals_and_no_more_time_for_the_second() {
    let mut hold = LockHold::new(TERMS, at(0.0));
    hold.handle(HolderEvent::Interrupted(Signal::INT), at(1.0));
    assert_eq!(orders(&mut hold, at(1.0)), [HolderAction::End(Signal::INT)]);
    hold.handle(HolderEvent::Interrupted(Signal::TERM), at(4.0));
    assert_eq!(
        orders(&mut hold, at(4.0)),
        [HolderAction::End(Signal::TERM)]
    );
    assert_eq!(hold.cause(), Some(&EndCause::Interrupted));
    assert_eq!(
        orders(&mut hold, at(6.0)),
        [HolderAction::Kill, HolderAction::Renew]
    );
}

fn event() -> impl Strategy<Value = HolderEvent> {
    prop_oneof![
        4 => Just(HolderEvent::NotRenewed),
        4 => Just(HolderEvent::StillOurs),
        1 => Just(HolderEvent::NotSeen(String::new())),
        6 => (0..20_u64).prop_map(|seconds| HolderEvent::Renewed(Instant::ZERO + Duration::from_secs(seconds))),
    ]
}

proptest! {
    /// For any events and pauses: while the command runs, its session cannot have expired, and the deadline is never
    /// later than the expiry.
    #[test]
    fn no_command_outlives_its_lease(steps in prop::collection::vec((0..20_000_u64, event()), 1..60)) {
        let mut now = at(0.0);
        let mut hold = LockHold::new(TERMS, now);
        let mut last = now;
        for (millis, event) in steps {
            now += Duration::from_millis(millis);
            let event = match event {
                // Sent up to 20 s ago, but not before the lock was acquired.
                HolderEvent::Renewed(ago) => {
                    let asked = (now - ago.since(Instant::ZERO)).max(at(0.0));
                    last = last.max(asked);
                    HolderEvent::Renewed(asked)
                }
                other => other,
            };
            hold.handle(event, now);
            let first = hold.next(now);
            if hold.cause().is_none() {
                prop_assert!(now + TERMS.grace() < last + TERMS.ttl);
                prop_assert!(hold.deadline() + TERMS.grace() <= last + TERMS.ttl);
            } else {
                prop_assert_eq!(first, Some(HolderAction::End(Signal::TERM)));
                return Ok(());
            }
            while hold.next(now).is_some() {}
        }
    }
}
