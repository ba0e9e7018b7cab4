//! An agent and its server without sockets: a confirmed view answers as the server would, for every token.

use super::server::at;
use super::world::{Change, change, state_of};
use crate::access::{AccessContext, Unprotected, answer_for};
use crate::results::Lists;
use crate::subscriptions::{
    ConfirmationRequest, HistoryMatch, MAX_CONFIRMED_BYTES, MAX_CONFIRMED_BYTES_PER_AGENT,
    Publisher, SubscribedViews, SubscriberInput, SubscriberOutput, SubscriptionReply,
    SubscriptionTuning, UpdateBatch, ViewConfirmation, ViewCopy, ViewState, ViewUpdate,
};
use crate::{Answer, HealthFilter, Query, RowFilter};
use muster_acl::{Denial, Grant, GrantedPolicy, Rights};
use muster_config::DefaultPolicy;
use muster_model::memory::{MemoryLedger, MemoryOwner};
use muster_model::{
    AclId, CheckStatus, Index, Instant, Key, Machine, Requester, Secret, Timestamp,
};
use muster_state::{Command, Condition, KvCommand, Stamped, State};
use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any, prop_oneof, proptest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const ALL_NODES: &str = r#"node_prefix "" { policy = "read" }"#;
const POLICIES: [&str; 5] = [
    r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } key_prefix "" { policy = "read" }"#,
    r#"node_prefix "" { policy = "read" } service "a" { policy = "read" } key_prefix "k/a" { policy = "read" }"#,
    r#"node_prefix "" { policy = "read" } service "a" { policy = "write" } service "b" { policy = "read" }"#,
    r#"node "n0" { policy = "read" } node "n2" { policy = "read" } service_prefix "" { policy = "read" }"#,
    "",
];
const KEYS: [&str; 4] = ["k/a", "k/a/x", "k/b/x", "other"];

fn queries() -> Vec<Query> {
    let all = RowFilter::default;
    let passing = RowFilter {
        health: HealthFilter::Passing,
        ..all()
    };
    let tagged = RowFilter {
        tags: vec!["t1".to_owned()],
        ..all()
    };
    let in_rack = || RowFilter {
        node_meta: vec![("rack".to_owned(), "0".to_owned())],
        ..all()
    };
    let health = |service: &str, choice| Query::HealthService {
        service: service.to_owned(),
        choice,
    };
    let checks = |state: &str, choice| Query::HealthState {
        state: state.to_owned(),
        choice,
    };

    vec![
        health("a", all()),
        health("a", passing),
        health("a", tagged.clone()),
        health("b", all()),
        Query::CatalogService {
            service: "a".to_owned(),
            choice: tagged,
        },
        Query::CatalogServices { choice: all() },
        Query::CatalogServices { choice: in_rack() },
        Query::CatalogNodes { choice: all() },
        Query::CatalogNodes { choice: in_rack() },
        checks("any", all()),
        checks("critical", in_rack()),
        Query::HealthChecks {
            service: "a".to_owned(),
            choice: all(),
        },
        list("k/"),
        Query::KvKeys {
            prefix: Key::from("k/"),
            separator: Key::from("/"),
        },
        Query::KvGet {
            key: Key::from("k/a"),
        },
    ]
}

fn list(prefix: &str) -> Query {
    Query::KvList {
        prefix: Key::from(prefix),
    }
}

fn secret(token: usize) -> Secret {
    Secret::new(&format!("secret-{token}"))
}

#[derive(Default)]
struct Tokens(BTreeMap<Secret, Rights>);

impl AccessContext for Tokens {
    fn rights_of(&self, _: &State, secret: &Secret) -> Result<Rights, Denial> {
        self.0.get(secret).cloned().ok_or(Denial::NotFound)
    }

    fn key_list_policy(&self) -> bool {
        false
    }
}

fn ledger_with_room_for_views(bytes: usize) -> MemoryLedger {
    let ledger = MemoryLedger::new(Some(bytes as u64 * 128 / 31));
    assert!(ledger.room(MemoryOwner::Views).abs_diff(bytes) < 100);
    ledger
}

struct AgentAndServer {
    state: State,
    index: Index,
    tokens: Tokens,
    /// The server's.
    ledger: MemoryLedger,
    answers: Lists,
    publisher: Publisher,
    subscription: u64,
    views: SubscribedViews,
    copies: BTreeMap<Query, Arc<ViewCopy>>,
}

impl AgentAndServer {
    fn new((state, index): (State, Index)) -> AgentAndServer {
        AgentAndServer {
            state,
            index,
            tokens: Tokens::default(),
            ledger: MemoryLedger::default(),
            answers: Lists::default(),
            publisher: Publisher::default(),
            subscription: 0,
            views: SubscribedViews::new(
                Instant::ZERO,
                SubscriptionTuning::default(),
                1,
                Lists::default(),
            ),
            copies: BTreeMap::new(),
        }
    }

    fn limit_server(&mut self, bytes: usize) {
        self.ledger = ledger_with_room_for_views(bytes);
        self.answers = Lists::new(self.ledger.clone(), usize::MAX);
    }

    fn grant(&mut self, token: usize, rules: &str) {
        self.index += 1;
        let policy = GrantedPolicy {
            name: "policy".to_owned(),
            role: None,
            rules: rules.into(),
        };
        let grant = Grant {
            changed: self.index,
            policies: vec![policy],
            ..Grant::empty(AclId::from_u128(100 + token as u128))
        };
        self.tokens
            .0
            .insert(secret(token), Rights::of(grant.into(), DefaultPolicy::Deny));
    }

    fn change(&mut self, change: &Change) {
        self.index += 1;
        change.apply(&mut self.state, self.index);
    }

    /// Deletes the key if `bytes` is 0.
    fn put(&mut self, key: &str, bytes: usize) {
        self.index += 1;
        let (key, condition) = (Key::from(key), Condition::Always);
        let command = match bytes {
            0 => KvCommand::Delete { key, condition },
            _ => KvCommand::Put {
                key,
                value: vec![self.index as u8; bytes].into(),
                flags: 0,
                condition,
            },
        };
        self.state.apply(
            self.index,
            &Stamped::new(Timestamp::default(), Command::Kv(command)),
        );
    }

    fn feed(&mut self, input: SubscriberInput) {
        self.views.handle(Instant::ZERO, input);

        let mut has_changed = false;
        while let Some(output) = self.views.poll_output() {
            match output {
                SubscriberOutput::Ask(ask) => {
                    if ask.subscription.is_none() {
                        let next = Publisher::new(self.ledger.clone());
                        std::mem::replace(&mut self.publisher, next).close(&mut self.answers);
                        self.subscription += 1;
                    }
                    self.publisher.change(ask.changes);
                }
                SubscriberOutput::Change(ask) => {
                    self.publisher.change(ask.changes);
                    has_changed = true;
                }
                SubscriberOutput::Advance(view, copy) => _ = self.copies.insert(view, copy),
                SubscriberOutput::Suspend(view)
                | SubscriberOutput::Refuse(view)
                | SubscriberOutput::Drop(view) => {
                    self.copies.remove(&view);
                }
                SubscriberOutput::Fill(view, _) => assert!(!view.is_confirmed_view()),
                SubscriberOutput::HangUp => {}
                SubscriberOutput::Fault(_) => panic!("{output:?}"),
            }
        }

        self.views.check_invariants();
        if has_changed {
            self.feed(SubscriberInput::Changed);
        }
    }

    fn next_news(&mut self) -> Vec<ViewUpdate> {
        self.publisher
            .look(&mut self.answers, self.index, &self.state, &self.tokens)
            .news
    }

    fn deliver(&mut self, news: Vec<ViewUpdate>) {
        self.feed(SubscriberInput::Reply(SubscriptionReply::Batch(
            UpdateBatch {
                subscription: self.subscription,
                index: self.index,
                history: HistoryMatch::Same,
                known_leader: true,
                last_contact: Duration::ZERO,
                news,
            },
        )));
    }

    /// Sends batches until no view is due, and returns the bytes of their deltas.
    fn publish(&mut self) -> usize {
        let mut bytes = 0;
        // The first poll of a subscription is answered even without news.
        let mut is_first = true;

        while std::mem::take(&mut is_first) || self.publisher.has_work() {
            let news = self.next_news();
            bytes += news
                .iter()
                .map(|update| update.verdict.delta_bytes())
                .sum::<usize>();
            self.deliver(news);
        }
        bytes
    }

    fn view(token: usize, query: &Query) -> Query {
        query
            .confirmed_view(&Requester::Token(secret(token)))
            .unwrap()
    }

    /// `None` if the read would go to the servers.
    fn confirm(&mut self, view: &Query, is_watched: bool) -> Option<ViewConfirmation> {
        self.feed(SubscriberInput::Want(view.clone()));
        self.publish();

        let request = ConfirmationRequest {
            view: self.copies.get(view)?.id,
            is_watched,
        };
        let published = self.publisher.view(request.view.number)?;
        let result = (self.answers).result(view, at(self.index), &self.state, &self.tokens);
        self.publisher.confirm(request, &published, result)
    }

    fn read(&mut self, token: usize, query: &Query, is_watched: bool) -> Option<Answer> {
        let view = Self::view(token, query);
        let confirmation = self.confirm(&view, is_watched)?;
        if !self.copies[&view].has_reached(confirmation) {
            self.publish();
        }

        let copy = &self.copies[&view];
        assert!(
            copy.has_reached(confirmation),
            "the promised update has come"
        );
        Some(query.narrow(&copy.answer_to(query, confirmation)))
    }

    fn read_at_server(&self, token: usize, query: &Query) -> Option<Answer> {
        let rights = self.tokens.rights_of(&self.state, &secret(token)).ok()?;
        answer_for(query, &self.state, &rights, &self.tokens).ok()
    }
}

#[derive(Debug, Clone)]
enum ViewStep {
    Change(Change),
    Put(usize, usize),
    Grant(usize, usize),
    Read {
        token: usize,
        query: usize,
        is_watched: bool,
    },
    Heartbeat,
    Move,
}

fn step() -> impl Strategy<Value = ViewStep> {
    let read = (0..4usize, 0..queries().len(), any::<bool>());
    prop_oneof![
        6 => change().prop_map(ViewStep::Change),
        3 => (0..KEYS.len(), 0..3usize).prop_map(|(key, bytes)| ViewStep::Put(key, bytes)),
        1 => (0..4usize, 0..POLICIES.len()).prop_map(|(token, policy)| ViewStep::Grant(token, policy)),
        20 => read.prop_map(|(token, query, is_watched)| ViewStep::Read { token, query, is_watched }),
        1 => Just(ViewStep::Heartbeat),
        1 => Just(ViewStep::Move),
    ]
}

proptest! {
    #[test]
    fn a_confirmed_read_has_the_rows_indexes_and_acl_header_of_the_server(steps in vec(step(), 0..250)) {
        let (mut world, queries) = (AgentAndServer::new(state_of(3, "a")), queries());
        (0..4).for_each(|token| world.grant(token, POLICIES[token]));

        for step in steps {
            match step {
                ViewStep::Change(change) => world.change(&change),
                ViewStep::Put(key, bytes) => world.put(KEYS[key], bytes),
                ViewStep::Grant(token, policy) => world.grant(token, POLICIES[policy]),
                ViewStep::Heartbeat => _ = world.publisher.touch_all(),
                ViewStep::Move => world.feed(SubscriberInput::Move),
                ViewStep::Read { token, query, is_watched } => {
                    let query = &queries[query];
                    let expected = world.read_at_server(token, query);
                    match world.read(token, query, is_watched) {
                        // Only a key can be denied, and its view then stays refused for a while.
                        None => assert!(matches!(query, Query::KvGet { .. }), "{query:?}"),
                        answer => assert_eq!(answer, expected, "{query:?}"),
                    }
                }
            }
        }
    }
}

fn health() -> Query {
    queries().swap_remove(0)
}

/// `tokens` tokens with policies of their own watch 200 instances.
fn watched_by(tokens: usize) -> AgentAndServer {
    let mut world = AgentAndServer::new(state_of(200, "a"));
    for token in 0..tokens {
        let rules = format!(
            r#"{ALL_NODES} service "a" {{ policy = "read" }} service "own-{token}" {{ policy = "write" }}"#
        );
        world.grant(token, &rules);
        assert_eq!(
            world.read(token, &health(), true).unwrap().rows.count(),
            200
        );
    }
    world.publish();
    world
}

fn fail_one(world: &mut AgentAndServer) {
    world.change(&Change::Check {
        node: 7,
        service: 0,
        status: CheckStatus::Critical,
    });
    world.publisher.touch_all();
}

#[test]
fn tokens_that_see_the_same_rows_share_one_copy_and_one_delta() {
    let [one, many] = [1, 30].map(|tokens| {
        let mut world = watched_by(tokens);
        fail_one(&mut world);
        let bytes = world.publish();

        let mut addresses =
            Vec::from_iter(world.copies.values().map(|copy| copy.answer.rows.address()));
        addresses.dedup();
        assert_eq!(
            (world.copies.len(), addresses.len(), world.answers.len()),
            (tokens, 1, 1)
        );
        bytes
    });
    assert!(
        one == many && (1..200).contains(&one),
        "{one} and {many} bytes"
    );
}

#[test]
fn the_rows_leave_the_agent_with_the_last_token_that_may_read_them() {
    let mut world = watched_by(2);
    let held = |world: &mut AgentAndServer| {
        world.publisher.touch_all();
        world.publish();
        Vec::from_iter(world.copies.values().map(|copy| copy.answer.rows.count()))
    };

    world.tokens.0.remove(&secret(0));
    assert_eq!(held(&mut world), [200]);
    world.grant(1, ALL_NODES);
    assert_eq!(held(&mut world), [0]);
}

#[test]
fn a_view_whose_rows_were_dropped_with_another_is_requested_again() {
    let mut world = watched_by(3);
    fail_one(&mut world);
    let news = world.next_news();

    world.feed(SubscriberInput::Release(AgentAndServer::view(0, &health())));
    world.deliver(news);
    assert!(world.copies.is_empty());

    for token in [1, 2] {
        assert_eq!(
            world.read(token, &health(), true),
            world.read_at_server(token, &health())
        );
    }
}

#[test]
fn a_list_that_is_only_polled_is_updated_only_when_it_is_read() {
    let mut world = AgentAndServer::new(state_of(200, "a"));
    world.grant(0, POLICIES[0]);
    world.read(0, &health(), false).unwrap();

    fail_one(&mut world);
    assert_eq!(world.publish(), 0);

    let view = AgentAndServer::view(0, &health());
    let confirmation = world.confirm(&view, false).unwrap();
    assert!(!world.copies[&view].has_reached(confirmation));
    assert!(world.publish() > 0 && world.copies[&view].has_reached(confirmation));
}

#[test]
fn a_server_that_lags_suspends_the_confirmed_views() {
    let mut world = watched_by(1);

    world.deliver(vec![ViewUpdate {
        number: 0,
        verdict: ViewState::Lagging,
    }]);
    assert!(world.copies.is_empty() && !world.views.is_filling());
    world.deliver(Vec::new());
    assert_eq!(world.copies.len(), 1);
}

#[test]
fn a_large_batch_that_is_late_suspends_the_other_views_until_it_arrives() {
    let mut world = AgentAndServer::new((State::default(), 0));
    world.grant(0, POLICIES[0]);
    for prefix in ["large", "small"] {
        world.read(0, &list(prefix), true).unwrap();
    }

    let batch_after = |world: &mut AgentAndServer, bytes| {
        world.put("large", bytes);
        world.publisher.touch_all();
        UpdateBatch {
            subscription: world.subscription,
            index: world.index,
            history: HistoryMatch::Same,
            known_leader: true,
            last_contact: Duration::ZERO,
            news: world.next_news(),
        }
    };
    let small = batch_after(&mut world, 1_000);
    assert_eq!(small.announcement(), None);
    world.deliver(small.news);

    let large = batch_after(&mut world, 500_000);
    let announcement = SubscriptionReply::Batch(large.announcement().unwrap());
    world.feed(SubscriberInput::Reply(announcement));
    assert_eq!(world.copies.len(), 2);

    let small_view = AgentAndServer::view(0, &list("small"));
    let deadline = world.views.poll_timeout().unwrap().at;
    assert!(deadline < Instant::ZERO + Duration::from_secs(1));
    world.views.handle_timeout(deadline);
    assert!(
        matches!(world.views.poll_output(), Some(SubscriberOutput::Suspend(view)) if view == small_view)
    );
    assert!(world.views.poll_output().is_none());
    world.copies.remove(&small_view);

    // A read at a server may have seen a later index meanwhile.
    world.feed(SubscriberInput::Seen(world.index + 1));
    world.deliver(large.news);
    assert_eq!(world.copies.len(), 2);
}

#[test]
fn lists_beyond_the_limits_of_a_view_and_of_an_agent_are_left_to_the_servers() {
    let mut world = AgentAndServer::new((State::default(), 0));
    world.grant(0, POLICIES[0]);

    world.put("large", MAX_CONFIRMED_BYTES + 1);
    assert_eq!(world.read(0, &list("large"), false), None);

    // Each of these prefixes is a list of its own with the same key.
    let bytes = MAX_CONFIRMED_BYTES_PER_AGENT / 5 - 1_000;
    world.put("abcdefg", bytes);
    let held = (1..=7).filter(|end| world.read(0, &list(&"abcdefg"[..*end]), false).is_some());
    assert_eq!(held.count(), 5);
}

#[test]
fn a_watched_view_goes_on_after_a_confirmation_that_failed_for_a_moment() {
    let mut world = watched_by(1);
    let view = AgentAndServer::view(0, &health());

    let rights = world.tokens.0.remove(&secret(0)).unwrap();
    assert_eq!(world.confirm(&view, false), None);
    world.tokens.0.insert(secret(0), rights);
    world.publish();

    fail_one(&mut world);
    assert!(world.publish() > 0);
}

#[test]
fn polled_views_give_up_replaced_rows_when_those_exceed_the_servers_budget() {
    let mut world = AgentAndServer::new((State::default(), 0));
    world.limit_server(45_000);

    let held = (0..5).map(|token| {
        world.put("k/a", 10_000);
        world.grant(token, POLICIES[0]);
        world.read(token, &list("k/"), false).unwrap();

        world.publisher.touch_all();
        world.publish();
        world.copies.len()
    });
    assert_eq!(Vec::from_iter(held), [1, 2, 3, 3, 3]);
}

/// Polls `k/1`, `k/2`, .. with one key of 10 kB each, and returns which of them have a view.
fn held_of_ten_prefixes(world: &mut AgentAndServer) -> Vec<bool> {
    world.grant(0, POLICIES[0]);
    let prefixes = Vec::from_iter((0..10).map(|n| format!("k/{n}")));
    for prefix in &prefixes {
        world.put(prefix, 10_000);
        world.read(0, &list(prefix), false);
    }

    let views = prefixes.iter().map(|it| AgentAndServer::view(0, &list(it)));
    Vec::from_iter(views.map(|view| world.copies.contains_key(&view)))
}

#[test]
fn an_agent_gives_up_the_new_views_for_which_it_has_no_room() {
    let mut world = AgentAndServer::new((State::default(), 0));
    let lists = Lists::new(ledger_with_room_for_views(50_000), usize::MAX);
    world.views = SubscribedViews::new(Instant::ZERO, SubscriptionTuning::default(), 1, lists);

    let held = held_of_ten_prefixes(&mut world);
    assert_eq!(held, Vec::from_iter((0..10).map(|n| n < 3)));
    assert_eq!(world.publisher.len(), 3, "its server drops them too");
}

#[test]
fn confirmed_views_give_way_to_a_cached_one() {
    let mut world = AgentAndServer::new(state_of(5, "a"));
    let ledger = ledger_with_room_for_views(50_000);
    let lists = Lists::new(ledger.clone(), usize::MAX);
    world.views = SubscribedViews::new(Instant::ZERO, SubscriptionTuning::default(), 1, lists);
    held_of_ten_prefixes(&mut world);
    let held = world.copies.len();

    let cached = health().seen_by(&Requester::Token(secret(0)));
    world.feed(SubscriberInput::Want(cached.clone()));
    let _others = ledger.charge(MemoryOwner::Outages, ledger.room(MemoryOwner::Outages));
    world.publish();
    assert!(world.views.answer(&cached).is_some() && world.copies.len() < held);
}

#[test]
fn a_server_refuses_confirmed_views_before_its_lists_exceed_their_memory() {
    let mut world = AgentAndServer::new((State::default(), 0));
    world.limit_server(14_000);

    let held = held_of_ten_prefixes(&mut world);
    assert_eq!(held, Vec::from_iter((0..10).map(|n| n < 3)));

    let cached = (world.answers).result(&health(), at(world.index), &world.state, &Unprotected);
    assert!(cached.is_ok() && world.ledger.excess(MemoryOwner::Views) == 0);
}

#[test]
fn a_write_under_a_prefix_costs_each_token_the_changed_key() {
    const TOKENS: usize = 20;
    let mut world = AgentAndServer::new((State::default(), 0));
    for key in 0..600 {
        world.put(&format!("k/{}/{key}", key % TOKENS), 1);
    }
    for token in 0..TOKENS {
        world.grant(
            token,
            &format!(r#"key_prefix "k/{token}/" {{ policy = "read" }}"#),
        );
        world.read(token, &list("k/"), true).unwrap();
    }

    for bytes in [1, 0] {
        let before = world.answers.rows_visited();
        world.put("k/7/new", bytes);
        world.publisher.touch_all();
        let news = world.next_news();

        assert_eq!(world.answers.rows_visited() - before, 2 * TOKENS as u64);
        assert_eq!(news.len(), 1);
        world.deliver(news);
        assert_eq!(
            world.read(7, &list("k/"), true),
            world.read_at_server(7, &list("k/"))
        );
    }
}
