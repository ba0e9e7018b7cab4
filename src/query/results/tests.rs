//! Reads and views that share one store of lists.

use super::{AuthorizedList, KEPT_FOR, ListLookup, ListRefusal, Lists, ReadPurpose};
use super::{FoundList, ListHold};
use crate::access::tests::rights;
use crate::access::{Unprotected, answer_for};
use crate::subscriptions::tests::server::at;
use crate::subscriptions::tests::world::{Change, health, state_of};
use crate::tests::a_query;
use crate::{Answer, Query, RowFilter};
use muster_acl::Rights;
use muster_model::memory::{MemoryLedger, MemoryOwner};
use muster_model::simulation::switches;
use muster_model::{CheckStatus, Index, Instant, Requester, Secret, Timestamp};
use muster_state::arbitrary::a_command;
use muster_state::{Stamped, State};
use proptest::prelude::*;

const WATCHING: ReadPurpose = ReadPurpose::Watching(1);

impl Lists {
    /// `None` if the list is newer than `state`.
    fn find(
        &mut self,
        reader: &AuthorizedList,
        index: Index,
        state: &State,
    ) -> Option<Result<FoundList, ListRefusal>> {
        match self.look_up(Instant::ZERO, reader, at(index), state) {
            ListLookup::Current(found) => Some(Ok(found)),
            ListLookup::Newer => None,
            ListLookup::Running(_) => panic!("every evaluation was finished"),
            ListLookup::Missing => {
                let evaluation = self.begin(Instant::ZERO, reader, at(index), state);
                let outcome = self.finish(Instant::ZERO, evaluation.run(state));
                assert_eq!(self.uncharged_bytes(), 0);
                Some(outcome.for_reader(reader, state).unwrap())
            }
        }
    }

    fn watch(
        &mut self,
        query: &Query,
        rights: &Rights,
        (state, index): &(State, Index),
    ) -> (Answer, ListHold) {
        let reader = AuthorizedList::of_read(query, state, rights.clone(), false, WATCHING);
        self.find(&reader, *index, state)
            .unwrap()
            .unwrap()
            .into_read()
    }
}

fn names_without_port(port: usize) -> Query {
    let choice = RowFilter {
        filter: format!("ServicePort != {port}"),
        ..RowFilter::default()
    };
    Query::CatalogServices { choice }
}

proptest! {
    #[test]
    fn a_kept_answer_equals_a_fresh_one_for_every_token_and_state(
        query in prop_oneof![9 => a_query(), 1 => Just(Query::Sessions), 1 => Just(Query::Usage)],
        steps in prop::collection::vec((a_command(), 0..5_usize, 0..3_usize, any::<bool>()), 1..60),
    ) {
        switches(|run| run.rare.insert("shared-answer"));
        let tokens = [
            Rights::UNRESTRICTED,
            rights("node_prefix::read service_prefix::read key_prefix::read"),
            rights("node:a:read service:s:read key_prefix:a:read session_prefix::read"),
            rights("node:a:read service:s:write key_prefix:a:write"),
            rights("node_prefix::read node:b:deny service:t:read key_prefix::read key_prefix:ab:deny"),
        ];

        let mut lists = Lists::default();
        let mut states = vec![(State::default(), 1)];
        let mut versions = Vec::new();
        for (command, token, lag, has_view) in steps {
            let (mut state, index) = states.last().unwrap().clone();
            state.apply(index + 1, &Stamped::new(Timestamp::default(), command));
            states.push((state, index + 1));

            let (newest, index) = states.last().unwrap();
            if has_view && let Some(view) = query.confirmed_view(&Requester::Token(Secret::new("s"))) {
                let reader = AuthorizedList::of_view(&view, newest, &Unprotected).unwrap();
                versions.push(lists.find(&reader, *index, newest));
            }

            let (state, index) = &states[states.len().saturating_sub(lag + 1)];
            let rights = &tokens[token];
            let reader = AuthorizedList::of_read(&query, state, rights.clone(), false, WATCHING);
            if query.extent(state).is_some() && let Some(found) = lists.find(&reader, *index, state) {
                let fresh = answer_for(&query, state, rights, &Unprotected).map_err(ListRefusal::Denied);
                prop_assert_eq!(found.map(|it| it.into_read().0), fresh);
            }
        }
    }
}

#[test]
fn a_change_is_evaluated_once_for_a_view_and_for_the_reads_of_all_tokens_that_see_everything() {
    let mut server = state_of(1_000, "a");
    let mut lists = Lists::default();
    let tokens = [
        Rights::UNRESTRICTED,
        rights("node_prefix::read service_prefix::read"),
    ];

    let mut held = Vec::new();
    for node in 0..3 {
        let before = lists.rows_visited();
        let view = lists
            .result(&health("a"), at(server.1), &server.0, &Unprotected)
            .unwrap();
        for token in &tokens {
            let (answer, _) = lists.watch(&health("a"), token, &server);
            assert_eq!(answer.rows.address(), view.version.answer.rows.address());
        }
        assert!(node == 0 || lists.rows_visited() - before < 200);
        assert_eq!(lists.len(), 1);
        held.push(view);

        let (service, status) = (0, CheckStatus::Critical);
        server.1 += 1;
        Change::Check {
            node,
            service,
            status,
        }
        .apply(&mut server.0, server.1);
    }
}

#[test]
fn a_view_that_has_waited_for_a_read_is_served_by_the_next_one() {
    let mut lists = Lists::default();
    let read = AuthorizedList::of_read(
        &health("a"),
        &State::default(),
        Rights::UNRESTRICTED,
        false,
        WATCHING,
    );

    let is_served = [10, 11].map(|instances| {
        let (state, index) = state_of(instances, "a");
        let view = AuthorizedList::of_view(&health("a"), &state, &Unprotected).unwrap();

        let evaluation = lists.begin(Instant::ZERO, &read, at(index), &state);
        lists.look_up(Instant::ZERO, &view, at(index), &state);
        let outcome = lists.finish(Instant::ZERO, evaluation.run(&state));
        outcome.for_reader(&view, &state).is_some()
    });
    assert_eq!(is_served, [false, true]);
}

#[test]
fn tokens_with_different_rules_share_the_rows_that_they_both_see() {
    let server = state_of(10, "a");
    let mut lists = Lists::default();

    let [one, other] = ["x", "y"].map(|hidden| {
        let token = rights(&format!(
            "node_prefix::read node:{hidden}:deny service_prefix::read"
        ));
        lists.watch(&health("a"), &token, &server).0
    });
    assert_eq!((lists.len(), one.rows.address()), (2, other.rows.address()));
}

#[test]
fn a_crowd_of_watched_filters_stays_within_the_ledger_and_leaves_nothing_behind() {
    let server = state_of(400, "a");
    let ledger = MemoryLedger::new(Some(4 << 20));
    let mut lists = Lists::new(ledger.clone(), usize::MAX);

    let mut holds = Vec::new();
    for port in 0..60 {
        holds.push(
            lists
                .watch(&names_without_port(port), &Rights::UNRESTRICTED, &server)
                .1,
        );
        assert!(ledger.excess(MemoryOwner::Lists) < 64 << 10);
    }
    assert!(
        ledger.used(MemoryOwner::Lists) > 400 << 10,
        "some keep working memory"
    );

    let _connections = ledger.charge(MemoryOwner::Connections, 1 << 20);
    lists.sweep(Instant::ZERO);
    assert_eq!(ledger.excess(MemoryOwner::Lists), 0);

    drop(holds);
    assert_eq!(lists.sweep(Instant::ZERO + KEPT_FOR * 600), Some(KEPT_FOR));
    assert_eq!(lists.sweep(Instant::ZERO + KEPT_FOR * 601), None);
    assert_eq!(ledger.used(MemoryOwner::Lists), 0);
}

#[test]
fn lists_lose_their_working_memory_before_any_view_is_refused() {
    let (state, index) = state_of(200, "a");
    let ledger = MemoryLedger::new(Some(2 << 20));
    let mut lists = Lists::new(ledger.clone(), usize::MAX);
    let requester = Requester::Token(Secret::new("secret"));

    let results = (0..60).map(|port| {
        let view = names_without_port(port).confirmed_view(&requester).unwrap();
        lists
            .result(&view, at(index), &state, &Unprotected)
            .unwrap()
    });
    let held = Vec::from_iter(results);
    lists.sweep(Instant::ZERO);
    assert!(ledger.used(MemoryOwner::Lists) > 0 && ledger.excess(MemoryOwner::Lists) == 0);

    let _connections = ledger.charge(MemoryOwner::Connections, 1 << 20);
    lists.sweep(Instant::ZERO);
    assert_eq!((lists.len(), ledger.used(MemoryOwner::Lists)), (60, 0));

    drop(held);
    lists.sweep(Instant::ZERO + KEPT_FOR);
    drop(lists.take_evicted());
    assert!(
        lists.is_empty()
            && MemoryOwner::ALL
                .iter()
                .all(|it| *it == MemoryOwner::Connections || ledger.used(*it) == 0)
    );
}
