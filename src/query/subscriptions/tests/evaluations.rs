//! Evaluations that overlap with changes, with each other and with batches.

use super::server::at;
use super::wanted;
use super::world::{Change, health, state_of};
use crate::access::Unprotected;
use crate::results::{AuthorizedList, Evaluation, ListLookup, Lists, StatePosition};
use crate::subscriptions::{
    ConfirmationRequest, Delta, HeldRows, Publisher, RowsUpdate, SubscriptionChanges, ViewId,
    ViewState, ViewUpdate, WantedView,
};
use crate::{Answer, Query};
use muster_model::{Index, Instant, Requester, Secret};
use muster_state::State;
use std::time::Duration;

/// Three states of the service `a`, each with one more instance.
fn states() -> [(State, Index); 3] {
    [1, 2, 3].map(|instances| state_of(instances, "a"))
}

fn publisher_of(views: impl IntoIterator<Item = Query>) -> Publisher {
    let mut publisher = Publisher::default();
    publisher.change(SubscriptionChanges {
        add: Vec::from_iter((1..).zip(views).map(|(number, view)| wanted(number, view))),
        remove: Vec::new(),
    });
    publisher
}

fn confirmed(query: &Query) -> Query {
    let requester = Requester::Token(Secret::new("secret"));
    query.confirmed_view(&requester).unwrap()
}

fn authorized(state: &State) -> AuthorizedList {
    AuthorizedList::of_view(&health("a"), state, &Unprotected).unwrap()
}

fn begin(answers: &mut Lists, (state, index): &(State, Index)) -> Box<Evaluation> {
    answers.begin(Instant::ZERO, &authorized(state), at(*index), state)
}

fn applied(news: &[ViewUpdate], old: Option<&Answer>) -> Answer {
    let [
        ViewUpdate {
            verdict: ViewState::Stamped(_, RowsUpdate::Delta(delta)),
            ..
        },
    ] = news
    else {
        panic!("{news:?}")
    };
    Delta::decode(delta).unwrap().apply(old).unwrap()
}

#[test]
fn a_list_has_one_evaluation_and_is_never_newer_than_the_state_that_authorized_its_reader() {
    let [first, second, third] = states();
    let mut answers = Lists::default();
    let lookup = |answers: &mut Lists, (state, index): &(State, Index)| {
        answers.look_up(Instant::ZERO, &authorized(state), at(*index), state)
    };

    let evaluation = begin(&mut answers, &second);
    let id = evaluation.id();
    assert!(matches!(lookup(&mut answers, &third), ListLookup::Running(it) if it == id));

    let _held = answers.complete(evaluation, &authorized(&second.0), &second.0);
    assert!(matches!(lookup(&mut answers, &first), ListLookup::Newer));
    assert!(matches!(
        lookup(&mut answers, &second),
        ListLookup::Current(_)
    ));

    let abandoned = begin(&mut answers, &third);
    answers.abandon(abandoned.id(), Some(abandoned));
    assert!(matches!(
        lookup(&mut answers, &second),
        ListLookup::Current(_)
    ));

    let failed = begin(&mut answers, &third);
    answers.abandon(failed.id(), None);
    assert!(answers.is_empty());
}

#[test]
fn the_update_that_a_confirmation_promises_is_not_taken_from_an_earlier_evaluation() {
    let [first, second, third] = states();
    let query = confirmed(&health("a"));
    let mut answers = Lists::default();
    let mut publisher = publisher_of([query.clone()]);
    let news = publisher
        .look(&mut answers, first.1, &first.0, &Unprotected)
        .news;
    let copy = applied(&news, None);

    let late = answers.result(&query, at(second.1), &second.0, &Unprotected);
    let newest = answers.result(&query, at(third.1), &third.0, &Unprotected);
    let request = ConfirmationRequest {
        view: ViewId {
            subscription: 1,
            number: 1,
        },
        is_watched: true,
    };
    let view = publisher.view(1).unwrap();
    let confirmation = publisher.confirm(request, &view, newest).unwrap();
    publisher.offer(&view, late);

    let batch = publisher.next_batch(first.1);
    assert_eq!((confirmation.updates, batch.index), (2, third.1));
    assert_eq!(
        applied(&batch.news, Some(&copy)),
        health("a").answer(&third.0)
    );
}

#[test]
fn a_result_for_a_removed_view_does_not_reach_the_one_that_has_its_number_now() {
    let (state, index) = state_of(1, "a");
    let mut publisher = publisher_of([health("a")]);
    let removed = publisher.view(1).unwrap();
    publisher.change(SubscriptionChanges {
        add: vec![wanted(1, health("b"))],
        remove: vec![1],
    });

    let result = Lists::default().result(&health("a"), at(index), &state, &Unprotected);
    publisher.offer(&removed, result);
    assert_eq!(publisher.next_batch(index).news, []);
}

#[test]
fn a_batch_waits_only_for_cached_views_of_which_the_agent_may_hold_a_copy() {
    let (state, index) = state_of(1, "a");
    let mut publisher = publisher_of([health("a"), confirmed(&health("b"))]);
    assert!(publisher.has_unfilled_views());

    let result = Lists::default().result(&health("a"), at(index), &state, &Unprotected);
    publisher.offer(&publisher.view(1).unwrap(), result);
    assert!(!publisher.has_unfilled_views());

    let copy = health("a").answer(&state);
    for holding in [None, Some(HeldRows::of(1, &copy))] {
        let resumes = holding.is_some();
        let add = vec![WantedView {
            holding,
            ..wanted(3, health("c"))
        }];
        let remove = Vec::new();
        publisher.change(SubscriptionChanges { add, remove });
        assert_eq!(publisher.has_unfilled_views(), resumes);
    }
}

#[test]
fn a_cached_view_is_refused_when_its_evaluation_is_late_and_sooner_if_its_scope_has_changed() {
    let (state, index) = state_of(1, "a");
    let second = |seconds| Instant::ZERO + Duration::from_secs(seconds);
    let mut publisher = publisher_of([health("a"), health("a"), confirmed(&health("a"))]);
    publisher.look(&mut Lists::default(), index, &state, &Unprotected);

    let mut narrowed = authorized(&state);
    narrowed.key.query = health("b");
    for (number, scope) in [
        (1, authorized(&state)),
        (2, narrowed),
        (3, authorized(&state)),
    ] {
        let view = publisher.view(number).unwrap();
        publisher.defer(&view, &scope, scope.cost(&state), second(100));
    }

    let refused = [100, 101, 109, 110, 999].map(|now| {
        publisher.refuse_overdue(second(now));
        let news = publisher.next_batch(index).news;
        assert!(news.iter().all(|it| it.verdict == ViewState::Refused));
        Vec::from_iter(news.iter().map(|it| it.number))
    });
    assert_eq!(refused, [vec![], vec![2], vec![], vec![1], vec![]]);
    assert_eq!(publisher.next_deadline(), None);
}

#[test]
fn a_repaired_state_is_scanned_again_although_its_indexes_are_the_same() {
    let (state, index) = state_of(200, "a");
    let mut answers = Lists::default();

    for (replacements, port) in [(0, 1), (1, 2)] {
        let mut state = state.clone();
        let change = Change::Service {
            node: 7,
            service: 0,
            port,
            tag: 0,
        };
        change.apply(&mut state, index + 1);

        let at = StatePosition {
            replacements,
            index: index + 1,
        };
        let result = answers.result(&health("a"), at, &state, &Unprotected);
        assert_eq!(result.unwrap().version.answer, health("a").answer(&state));
    }
}
