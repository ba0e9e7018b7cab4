//! Long evaluations, which the tests hold up by occupying the side threads.

use super::{EvaluationQueue, ListError, ListStates, Results};
use futures_util::{FutureExt, poll};
use muster_acl::{Denial, Rights};
use muster_model::{Key, Requester, Secret, Timestamp};
use muster_query::access::{AccessContext, Unprotected};
use muster_query::results::{AuthorizedList, NotServed, ReadPurpose};
use muster_query::{LONG_FROM, Query};
use muster_raft::View;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::{Command, Condition, KvCommand, Stamped, State};
use std::sync::{Arc, Barrier, Mutex};

fn view_of(prefix: &str) -> Query {
    let list = Query::KvList {
        prefix: Key::from(prefix),
    };
    let requester = Requester::Token(Secret::new("secret"));
    list.confirmed_view(&requester).unwrap()
}

/// A server's newest state, with a long list under `long/`.
struct Server(Mutex<Arc<View>>);

impl Server {
    fn new() -> Server {
        let server = Server(Mutex::default());
        (0..LONG_FROM).for_each(|n| server.put(&format!("long/{n}")));
        server
    }

    fn put(&self, key: &str) {
        let put = KvCommand::Put {
            key: Key::from(key),
            value: Vec::new().into(),
            flags: 0,
            condition: Condition::Always,
        };

        let mut newest = self.0.lock().unwrap();
        let view = Arc::make_mut(&mut newest);
        view.index += 1;
        let command = Stamped::new(Timestamp::default(), Command::Kv(put));
        view.state.apply(view.index, &command);
    }

    fn view(&self) -> Arc<View> {
        self.0.lock().unwrap().clone()
    }
}

/// Occupies the side threads until the function is called.
fn occupy(results: &Results) -> impl FnOnce() {
    let gate = Arc::new(Barrier::new(Tokio::cores() + 1));
    for _ in 0..Tokio::cores() {
        let gate = gate.clone();
        let waiting = results
            .threads(EvaluationQueue::Views)
            .run::<Tokio, _>(true, move || gate.wait());
        assert!(waiting.now_or_never().is_none());
    }
    move || _ = gate.wait()
}

/// Denies the token in a state that lacks this key.
struct NeedsKey(&'static str);

impl AccessContext for NeedsKey {
    fn rights_of(&self, state: &State, _: &Secret) -> Result<Rights, Denial> {
        let found = state.kv().get(self.0.as_bytes());
        found.map(|_| Rights::UNRESTRICTED).ok_or(Denial::NotFound)
    }

    fn key_list_policy(&self) -> bool {
        false
    }
}

/// Denies the token in a state that has this key.
struct RevokedByKey(&'static str);

impl AccessContext for RevokedByKey {
    fn rights_of(&self, state: &State, secret: &Secret) -> Result<Rights, Denial> {
        match NeedsKey(self.0).rights_of(state, secret) {
            Ok(_) => Err(Denial::NotFound),
            Err(_) => Ok(Rights::UNRESTRICTED),
        }
    }

    fn key_list_policy(&self) -> bool {
        false
    }
}

#[tokio::test]
async fn a_long_list_waits_for_a_side_thread_once_for_all_and_holds_up_no_short_one() {
    let server = Server::new();
    let results = Results::new::<Tokio>(usize::MAX);
    let (newest, long, short) = (|| server.view(), view_of("long/"), view_of("short/"));
    let release = occupy(&results);

    let mut readers = [(); 2].map(|()| {
        results
            .view_result::<Tokio>(&long, &newest, &Unprotected)
            .boxed()
    });
    for reader in &mut readers {
        assert!(poll!(reader).is_pending());
    }
    let quick = results.view_result::<Tokio>(&short, &newest, &Unprotected);
    assert!(quick.now_or_never().unwrap().is_ok());
    assert_eq!(results.rows_visited(), 1);

    release();
    for reader in readers {
        reader.await.unwrap();
    }
    // The second reader waits for the first, or looks the result up.
    let lookups = results.rows_visited() - LONG_FROM as u64;
    assert!((2..=3).contains(&lookups), "{lookups}");
}

#[tokio::test]
async fn a_reader_does_not_take_an_evaluation_that_began_before_the_state_that_it_saw() {
    let server = Server::new();
    let results = Results::new::<Tokio>(usize::MAX);
    let (newest, long) = (|| server.view(), view_of("long/"));
    let release = occupy(&results);

    let mut early = results
        .view_result::<Tokio>(&long, &newest, &Unprotected)
        .boxed();
    assert!(poll!(&mut early).is_pending());
    server.put("long/new");
    let mut late = results
        .view_result::<Tokio>(&long, &newest, &NeedsKey("long/new"))
        .boxed();
    assert!(poll!(&mut late).is_pending());

    release();
    early.await.unwrap();
    late.await.unwrap();
}

#[tokio::test]
async fn a_token_that_is_revoked_while_its_reader_waits_gets_no_rows_of_a_later_state() {
    let server = Server::new();
    let results = Results::new::<Tokio>(usize::MAX);
    let (newest, long) = (|| server.view(), view_of("long/"));
    let release = occupy(&results);

    // Its thread is descheduled after it has taken the state, and another reader's evaluation overtakes it.
    let before = server.view();
    server.put("long/revoked");
    let mut other = results
        .view_result::<Tokio>(&long, &newest, &Unprotected)
        .boxed();
    assert!(poll!(&mut other).is_pending());
    let access = RevokedByKey("long/revoked");
    let authorize = &|view: &View| AuthorizedList::of_view(&long, &view.state, &access);
    let states = ListStates {
        newest: &newest,
        authorize,
    };
    let mut revoked = results
        .find::<Tokio, _>(
            EvaluationQueue::Views,
            authorize(&before).unwrap(),
            before,
            states,
        )
        .boxed();
    assert!(poll!(&mut revoked).is_pending());

    release();
    other.await.unwrap();
    assert!(matches!(
        revoked.await,
        Err(ListError::Unauthorized(NotServed))
    ));
}

#[tokio::test]
async fn a_waiter_takes_over_when_the_reader_that_was_to_evaluate_leaves() {
    let server = Server::new();
    let results = Results::new::<Tokio>(usize::MAX);
    let (newest, long) = (|| server.view(), view_of("long/"));
    let release = occupy(&results);

    let [mut leaving, mut staying] = [(); 2].map(|()| {
        results
            .view_result::<Tokio>(&long, &newest, &Unprotected)
            .boxed()
    });
    assert!(poll!(&mut leaving).is_pending() && poll!(&mut staying).is_pending());
    drop(leaving);

    release();
    staying.await.unwrap();
}

#[tokio::test]
async fn a_read_does_not_wait_for_a_view_of_its_list_that_is_still_queued() {
    let server = Server::new();
    let results = Results::new::<Tokio>(usize::MAX);
    let (newest, long) = (|| server.view(), view_of("long/"));
    let release = occupy(&results);

    let mut queued = results
        .view_result::<Tokio>(&long, &newest, &Unprotected)
        .boxed();
    assert!(poll!(&mut queued).is_pending());

    let query = Query::KvList {
        prefix: Key::from("long/"),
    };
    let reader = || {
        AuthorizedList::of_read(
            &query,
            &newest().state,
            Rights::UNRESTRICTED,
            false,
            ReadPurpose::Once,
        )
    };
    let authorize = &|_: &View| Ok::<_, NotServed>(reader());
    let states = ListStates {
        newest: &newest,
        authorize,
    };
    let (found, _) = results
        .find::<Tokio, _>(EvaluationQueue::Reads, reader(), newest(), states)
        .await
        .unwrap();
    assert_eq!(found.into_read().0.rows.count(), LONG_FROM);

    release();
    queued.await.unwrap();
    assert_eq!(
        results.rows_visited(),
        1 + LONG_FROM as u64,
        "the view takes the read's rows"
    );
}
