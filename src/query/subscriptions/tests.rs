//! Agents and servers without sockets: under any faults, views converge to the servers' results and never go back.

mod confirmed;
mod evaluations;
pub(crate) mod server;
pub(crate) mod world;

use super::RowsUpdate;
use super::wire::ViewUpdate;
use crate::access::{AccessContext, Unprotected};
use crate::results::Lists;
use crate::subscriptions::delta::{Delta, HeldRows};
use crate::subscriptions::{
    BatchBuilder, HistoryMatch, Publisher, SubscribedViews, SubscriberInput, SubscriberOutput,
    SubscriptionChanges, SubscriptionReply, SubscriptionRequest, SubscriptionTuning, UpdateBatch,
    ViewState, WantedView,
};
use crate::{HealthFilter, Query, RowFilter, Rows, Selection};
use muster_acl::{Denial, Grant, Rights};
use muster_config::DefaultPolicy;
use muster_model::simulation::switches;
use muster_model::{AclId, CheckStatus, Instant, Machine, Secret};
use muster_state::State;
use proptest::prelude::{Strategy, any, prop_oneof, proptest};
use std::time::Duration;
use world::{Change, Happening, World, health, state_of};

fn delta_bytes(found: &crate::subscriptions::PublishedChange, number: u64) -> Option<usize> {
    found
        .news
        .iter()
        .find(|news| news.number == number)
        .map(|news| match &news.verdict {
            ViewState::Stamped(_, RowsUpdate::Delta(delta)) => delta.len(),
            ViewState::Stamped(..) => 0,
            other => panic!("view {number} got {other:?}"),
        })
}

fn wanted(number: u64, query: Query) -> WantedView {
    WantedView {
        number,
        query,
        holding: None,
    }
}

#[test]
fn one_check_of_many_instances_costs_as_much_as_one_check() {
    let (mut state, mut index) = state_of(40, "a");
    let (mut answers, mut publisher) = (Lists::default(), Publisher::default());
    publisher.change(SubscriptionChanges {
        add: vec![wanted(1, health("a"))],
        remove: vec![],
    });
    let whole = delta_bytes(
        &publisher
            .touch_all()
            .look(&mut answers, index, &state, &Unprotected),
        1,
    )
    .unwrap();
    index += 1;
    Change::Check {
        node: 17,
        service: 0,
        status: CheckStatus::Critical,
    }
    .apply(&mut state, index);
    let step = delta_bytes(
        &publisher
            .touch_all()
            .look(&mut answers, index, &state, &Unprotected),
        1,
    )
    .unwrap();
    assert!(
        whole > 3_000 && step < 100,
        "{whole} bytes for all, {step} for a change"
    );
    index += 1;
    Change::Key.apply(&mut state, index);
    assert!(
        publisher
            .touch_all()
            .look(&mut answers, index, &state, &Unprotected)
            .news
            .is_empty(),
        "what it does not show is no news"
    );
}

#[test]
fn a_change_of_a_large_view_visits_few_rows_at_both_ends() {
    let (mut state, mut index) = state_of(1_000, "a");
    let (mut answers, mut publisher) = (Lists::default(), Publisher::default());
    publisher.change(SubscriptionChanges {
        add: vec![wanted(1, health("a"))],
        remove: vec![],
    });
    let choice = RowFilter {
        health: HealthFilter::Passing,
        ..RowFilter::default()
    };
    let passing = Query::HealthService {
        service: "a".to_owned(),
        choice,
    };
    let (mut copy, mut selection) = (None, Selection::default());
    for node in 0..20 {
        let before = answers.rows_visited();
        let found = publisher
            .touch_all()
            .look(&mut answers, index, &state, &Unprotected);
        let ViewState::Stamped(_, RowsUpdate::Delta(delta)) = &found.news[0].verdict else {
            panic!("{found:?}")
        };
        let answer = Delta::decode(delta).unwrap().apply(copy.as_ref()).unwrap();
        let Rows::Instances(instances) = &*answer.rows else {
            panic!("instances were asked")
        };
        let visited = [
            (answers.rows_visited() - before) as usize,
            selection.rows_to_judge(instances),
        ];
        assert!(
            node == 0 || visited.iter().all(|rows| (1..150).contains(rows)),
            "{visited:?}"
        );
        selection = passing.narrow_again(instances, &selection);
        assert_eq!(
            (&answer, &Rows::Instances(selection.taken())),
            (&health("a").answer(&state), &*passing.answer(&state).rows)
        );
        (copy, index) = (Some(answer), index + 1);
        Change::Check {
            node: node * 7,
            service: 0,
            status: CheckStatus::Critical,
        }
        .apply(&mut state, index);
    }
}

#[test]
fn a_large_view_is_filtered_again_when_the_rights_of_its_token_change() {
    struct Fixed(Rights);
    impl AccessContext for Fixed {
        fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
            Ok(self.0.clone())
        }
        fn key_list_policy(&self) -> bool {
            false
        }
    }
    let ((state, index), mut answers) = (state_of(200, "a"), Lists::default());
    let nothing = Rights::of(
        Grant::empty(AclId::from_u128(9)).into(),
        DefaultPolicy::Deny,
    );
    let mut rows_seen = |rights| {
        let result = answers
            .result(&health("a"), server::at(index), &state, &Fixed(rights))
            .unwrap();
        result.version.answer.rows.count()
    };
    assert_eq!(
        [rows_seen(Rights::UNRESTRICTED), rows_seen(nothing)],
        [200, 0]
    );
}

#[test]
fn everyone_who_has_the_same_shares_one_form_of_the_delta() {
    let (mut state, mut index) = state_of(3, "a");
    let mut answers = Lists::default();
    let mut publishers: Vec<Publisher> = (0..2).map(|_| Publisher::default()).collect();
    for publisher in &mut publishers {
        publisher.change(SubscriptionChanges {
            add: vec![wanted(1, health("a"))],
            remove: vec![],
        });
    }

    let mut earlier = None;
    for _ in 0..2 {
        let forms = Vec::from_iter(publishers.iter_mut().map(|publisher| {
            let result = answers.result(&health("a"), server::at(index), &state, &Unprotected);
            publisher.offer(&publisher.view(1).unwrap(), result);
            publisher
                .fill(&mut BatchBuilder::new(index))
                .unwrap()
                .form()
        }));
        assert!(forms[0].is_some() && forms[0] == forms[1] && forms[0] != earlier);

        earlier = forms[0].clone();
        index += 1;
        Change::Check {
            node: 1,
            service: 0,
            status: CheckStatus::Warning,
        }
        .apply(&mut state, index);
    }
    drop(publishers);
    answers.sweep(Instant::ZERO + crate::results::KEPT_FOR);
    assert!(answers.is_empty(), "what nobody subscribes to is not kept");
}

#[test]
fn who_comes_from_elsewhere_is_sent_what_differs_and_nothing_else() {
    let (mut state, mut index) = state_of(30, "a");
    let held = health("a").answer(&state);
    for change in [
        Change::Check {
            node: 3,
            service: 0,
            status: CheckStatus::Critical,
        },
        Change::Forget { node: 9 },
        Change::Service {
            node: 50,
            service: 0,
            port: 80,
            tag: 1,
        },
    ] {
        index += 1;
        change.apply(&mut state, index);
    }
    let now = health("a").answer(&state);
    let whole = Delta::whole(&now).unwrap().encode();
    for (holding, at_most) in [
        (HeldRows::of(1, &held), 3_000),
        (HeldRows::of(2, &now), 100),
    ] {
        let delta = Delta::resumed(&holding, &now).unwrap();
        let bytes = delta.encode();
        assert!(
            bytes.len() < at_most && bytes.len() < whole.len() / 4,
            "{} of {} bytes",
            bytes.len(),
            whole.len()
        );
        let base = if at_most == 100 { &now } else { &held };
        assert_eq!(delta.apply(Some(base)).unwrap(), now);
    }
    let nothing = crate::Answer::new(held.marks, Rows::Instances(vec![].into()));
    assert_eq!(
        Delta::resumed(&HeldRows::of(3, &nothing), &now)
            .unwrap()
            .apply(Some(&nothing))
            .unwrap(),
        now
    );
}

#[test]
fn a_delta_carries_a_change_of_each_part_of_an_instance() {
    let (node, service) = (1, 0);
    let status = CheckStatus::Critical;
    let changes = [
        Change::Move { node },
        Change::Service {
            node,
            service,
            port: 81,
            tag: 0,
        },
        Change::Check {
            node,
            service,
            status,
        },
        Change::NodeCheck { node, status },
    ];

    for change in changes {
        let (mut state, index) = state_of(3, "a");
        let old = health("a").answer(&state);
        change.apply(&mut state, index + 1);
        let new = health("a").answer(&state);

        assert_ne!(old.rows, new.rows, "{change:?}");
        let delta = Delta::between(&old, &new).unwrap();
        assert_eq!(delta.apply(Some(&old)).unwrap(), new, "{change:?}");
    }
}

#[test]
fn a_request_that_only_adds_or_only_removes_a_view_is_a_change() {
    let is_empty = |add, remove| SubscriptionChanges { add, remove }.is_empty();

    assert!(is_empty(vec![], vec![]));
    assert!(!is_empty(vec![wanted(1, health("a"))], vec![]));
    assert!(!is_empty(vec![], vec![1]));
}

#[test]
fn a_delta_for_another_past_is_refused_by_what_does_not_fit() {
    let (mut state, mut index) = state_of(5, "a");
    let old = health("a").answer(&state);
    index += 1;
    Change::Check {
        node: 4,
        service: 0,
        status: CheckStatus::Critical,
    }
    .apply(&mut state, index);
    let new = health("a").answer(&state);
    let delta = Delta::between(&old, &new).unwrap();
    assert_eq!(delta.clone().apply(Some(&old)).unwrap(), new);
    let (fewer, _) = state_of(2, "a");
    let (more, _) = state_of(9, "a");
    for other in [fewer, more] {
        assert!(
            delta
                .clone()
                .apply(Some(&health("a").answer(&other)))
                .is_err()
        );
    }
    let names = Query::CatalogServices {
        choice: RowFilter::default(),
    }
    .answer(&state);
    assert!(delta.clone().apply(Some(&names)).is_err());
    assert!(delta.apply(None).is_err());
}

#[test]
fn a_batch_that_is_full_leaves_the_rest_to_the_next_which_begins_there() {
    let (mut state, mut index) = state_of(400, "a");
    for (service, name) in [(1, "b"), (2, "c")] {
        assert_eq!(world::SERVICES[service], name);
        for node in 0..400 {
            index += 1;
            Change::Service {
                node,
                service,
                port: 1,
                tag: 0,
            }
            .apply(&mut state, index);
        }
    }
    let (mut answers, mut publisher) = (Lists::default(), Publisher::default());
    let add = (1..4)
        .map(|number| wanted(number, health(world::SERVICES[number as usize - 1])))
        .collect();
    publisher.change(SubscriptionChanges {
        add,
        remove: vec![],
    });
    let mut order = Vec::new();
    loop {
        let found = publisher
            .touch_all()
            .look(&mut answers, index, &state, &Unprotected);
        order.extend(found.news.iter().map(|news| news.number));
        // The first view changes constantly, but must not starve the others.
        index += 1;
        Change::Check {
            node: 1,
            service: 0,
            status: if index % 2 == 0 {
                CheckStatus::Critical
            } else {
                CheckStatus::Passing
            },
        }
        .apply(&mut state, index);
        if !publisher.owes_batch() {
            break;
        }
    }
    for number in 1..4 {
        assert!(order.contains(&number), "{order:?}");
    }
}

#[test]
fn a_choice_is_made_from_the_wide_view_as_a_server_makes_it() {
    let (mut state, mut index) = state_of(6, "a");
    for change in [
        Change::Check {
            node: 2,
            service: 0,
            status: CheckStatus::Critical,
        },
        Change::Service {
            node: 3,
            service: 0,
            port: 9,
            tag: 2,
        },
    ] {
        index += 1;
        change.apply(&mut state, index);
    }
    let choices = [
        RowFilter::default(),
        RowFilter {
            health: HealthFilter::Passing,
            ..RowFilter::default()
        },
        RowFilter {
            tags: vec!["T2".to_owned()],
            ..RowFilter::default()
        },
        RowFilter {
            filter: "Service.Port == 9".to_owned(),
            ..RowFilter::default()
        },
        RowFilter {
            node_meta: vec![("rack".to_owned(), "1".to_owned())],
            ..RowFilter::default()
        },
    ];
    let mut counts = Vec::new();
    for choice in choices {
        let query = Query::HealthService {
            service: "a".to_owned(),
            choice,
        };
        let answer = query.narrow(&query.view().unwrap().answer(&state));
        assert_eq!(answer, query.answer(&state));
        let Rows::Instances(rows) = answer.rows.into_rows() else {
            panic!("instances were asked")
        };
        counts.push(rows.len());
    }
    assert_eq!(counts, [6, 5, 1, 1, 3]);
}

#[test]
fn after_an_outage_the_cache_keeps_its_age_until_every_view_is_updated() {
    // With either limit, a batch updates one view.
    for limit in ["view-batch", "view-names"] {
        switches(|run| run.rare = [limit].into());

        let mut views = SubscribedViews::new(
            Instant::ZERO,
            SubscriptionTuning::default(),
            1,
            Lists::default(),
        );
        let mut feed = |second, input| {
            let now = Instant::ZERO + Duration::from_secs(second);
            views.handle_timeout(now);
            while views.poll_output().is_some() {}
            views.handle(now, input);
            while views.poll_output().is_some() {}
            views.age(now).as_secs()
        };

        for service in ["a", "b", "c"] {
            feed(0, SubscriberInput::Want(health(service)));
        }
        assert_eq!(feed(10, first_update_of(1)), 0, "nothing was cached");

        feed(10, SubscriberInput::Failed);
        assert_eq!(feed(40, first_update_of(2)), 30, "{limit}");
        assert_eq!(feed(41, SubscriberInput::Failed), 31, "{limit}");

        assert_eq!(feed(50, first_update_of(3)), 40, "{limit}");
        feed(50, SubscriberInput::Changed);
        assert_eq!(feed(51, batch_of(Vec::new())), 0, "{limit}");
    }
}

#[test]
fn a_full_batch_is_followed_by_another_even_without_updates() {
    switches(|run| run.rare = ["view-batch"].into());
    let (state, index) = state_of(1, "a");
    let mut answers = Lists::default();
    let mut publisher = Publisher::default();
    publisher.change(SubscriptionChanges {
        add: vec![wanted(1, health("a"))],
        remove: vec![],
    });

    let full = publisher.look(&mut answers, index, &state, &Unprotected);
    assert!(full.news.len() == 1);
    assert!(publisher.owes_batch());

    let empty = publisher.look(&mut answers, index, &state, &Unprotected);
    assert!(empty.news.is_empty());
    assert!(!publisher.owes_batch());
}

fn first_update_of(number: u64) -> SubscriberInput {
    let (state, index) = state_of(1, "a");
    let mut publisher = Publisher::default();
    publisher.change(SubscriptionChanges {
        add: vec![wanted(number, health("a"))],
        remove: vec![],
    });

    let found = publisher
        .touch_all()
        .look(&mut Lists::default(), index, &state, &Unprotected);
    assert_eq!(found.news.len(), 1);
    batch_of(found.news)
}

fn batch_of(news: Vec<ViewUpdate>) -> SubscriberInput {
    SubscriberInput::Reply(SubscriptionReply::Batch(UpdateBatch {
        subscription: 7,
        index: 3,
        history: HistoryMatch::Same,
        known_leader: true,
        last_contact: Duration::ZERO,
        news,
    }))
}

#[test]
fn what_an_agent_held_while_its_machine_slept_is_as_old_as_the_last_word_of_a_server() {
    let start = Instant::ZERO + Duration::from_secs(1);
    let mut views = SubscribedViews::new(start, SubscriptionTuning::default(), 1, Lists::default());
    let mut feed = |now, input| {
        views.handle(now, input);
        let outputs: Vec<SubscriberOutput> = std::iter::from_fn(|| views.poll_output()).collect();
        (outputs, views.age(now))
    };
    feed(start, SubscriberInput::Want(health("a")));
    let batch = UpdateBatch {
        subscription: 7,
        index: 3,
        history: HistoryMatch::Same,
        known_leader: true,
        last_contact: Duration::ZERO,
        news: Vec::new(),
    };
    let (asked, _) = feed(
        start,
        SubscriberInput::Reply(SubscriptionReply::Batch(batch)),
    );
    assert!(
        matches!(
            &asked[..],
            [SubscriberOutput::Ask(SubscriptionRequest {
                subscription: Some(7),
                ..
            })]
        ),
        "{asked:?}"
    );
    let hour = Duration::from_secs(3_600);
    assert_eq!(
        feed(start + hour, SubscriberInput::Seen(3)).1,
        Duration::ZERO,
        "a server would have told"
    );
    let (fresh, age) = feed(start + hour, SubscriberInput::Woke);
    assert!(
        matches!(
            &fresh[..],
            [
                SubscriberOutput::HangUp,
                SubscriberOutput::Ask(SubscriptionRequest {
                    subscription: None,
                    ..
                })
            ]
        ),
        "{fresh:?}"
    );
    assert_eq!(age, hour, "nobody listened");
}

fn happening() -> impl Strategy<Value = Happening> {
    prop_oneof![
        8 => world::change().prop_map(Happening::Change),
        4 => (0..world::VIEWS).prop_map(Happening::Want),
        6 => any::<bool>().prop_map(|whole| if whole { Happening::Publish } else { Happening::PublishChange }),
        3 => (0..3usize).prop_map(Happening::Replicate),
        2 => (1..4_000u64).prop_map(Happening::Pass),
        1 => (0..3usize).prop_map(Happening::Lose),
        1 => (0..3usize).prop_map(Happening::MoveTo),
        1 => proptest::strategy::LazyJust::new(|| Happening::Rebuild),
        1 => proptest::strategy::LazyJust::new(|| Happening::LongSilence),
    ]
}

proptest! {
    /// Three servers of which two lag, with server switches, lost RPCs and cluster rebuilds.
    #[test]
    fn after_quiet_every_view_is_the_servers_answer_and_no_index_went_back(
        seed in any::<u64>(),
        happenings in proptest::collection::vec(happening(), 1..120),
    ) {
        let mut world = World::new(seed);
        for happening in happenings {
            world.meet(happening);
        }
        world.settle();
        world.assert_views_are_current();
    }
}

#[test]
fn a_released_view_is_dropped_at_once() {
    use super::{SubscribedViews, SubscriberInput, SubscriberOutput, SubscriptionTuning};
    use muster_model::{Instant, Machine};

    let mut views = SubscribedViews::new(
        Instant::ZERO,
        SubscriptionTuning::default(),
        0,
        Lists::default(),
    );
    let mut feed = |input| {
        views.handle(Instant::ZERO, input);
        Vec::from_iter(std::iter::from_fn(|| views.poll_output()))
    };
    feed(SubscriberInput::Want(health("a")));
    feed(SubscriberInput::Want(health("b")));

    let outputs = feed(SubscriberInput::Release(health("a")));
    assert!(matches!(&outputs[..], [SubscriberOutput::Drop(view)] if *view == health("a")));
    assert_eq!(views.len(), 1);
}

#[test]
fn a_server_without_streaming_rejects_a_view_at_once() {
    let mut publisher = Publisher::default();
    publisher.serve_only_tokens();
    publisher.change(SubscriptionChanges {
        add: vec![wanted(1, health("web"))],
        remove: Vec::new(),
    });

    let found = publisher.look(&mut Lists::default(), 1, &State::default(), &Unprotected);
    assert!(matches!(
        found.news[..],
        [ViewUpdate {
            number: 1,
            verdict: ViewState::Refused
        }]
    ));
}
