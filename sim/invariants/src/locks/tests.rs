use super::check;
use super::observed::{
    Created, Fenced, KeyRefresh, LockObservations, Renewal, Taken, Tuple, Verified,
};
use muster_checker::Nanos;
use muster_model::{Index, Key, LockToken, NodeName, SessionId};
use muster_state::sessions::{Behavior, SessionCommand, SessionSpec, SessionTtl};
use muster_state::timers::{Expiry, Timer};
use muster_state::{Command, Condition, KvCommand, Reply};
use sim_record::observation::Applied;
use sim_record::{HostId, Outcome};
use std::sync::Arc;
use std::time::Duration;

const SECOND: Nanos = 1_000_000_000;
const TTL: Duration = Duration::from_secs(4);

fn session(n: u128) -> SessionId {
    SessionId::from_u128(n)
}

fn key(text: &str) -> Key {
    Key::new(text.as_bytes())
}

fn token(n: u128, lock_index: u64) -> LockToken {
    LockToken {
        session: session(n),
        key: key("lock/0"),
        create_index: 12,
        lock_index,
    }
}

fn applied(index: Index, command: Command, reply: Reply) -> Applied {
    let at = index * SECOND;
    Applied {
        stamp: Default::default(),
        at,
        server: HostId(1),
        process: 0,
        index,
        term: 1,
        command: u128::from(index),
        state: None,
        after: None,
        tables: None,
        whole: Some(Arc::new(command)),
        reply,
    }
}

fn create(n: u128) -> Command {
    let spec = SessionSpec {
        name: String::new(),
        node: NodeName::parse("n1").unwrap(),
        lock_delay: Duration::from_secs(1),
        behavior: Behavior::Release,
        ttl: Some(SessionTtl {
            text: "4s".to_owned(),
            length: TTL,
        }),
        node_checks: Vec::new(),
        service_checks: Vec::new(),
    };
    Command::Session(SessionCommand::Create {
        id: session(n),
        spec,
    })
}

fn lock(n: u128) -> Command {
    Command::Kv(KvCommand::Lock {
        key: key("lock/0"),
        value: "x".into(),
        flags: 0,
        session: session(n),
    })
}

fn unlock(n: u128) -> Command {
    Command::Kv(KvCommand::Unlock {
        key: key("lock/0"),
        value: "x".into(),
        flags: 0,
        session: session(n),
    })
}

fn write(token: LockToken) -> Command {
    let then = KvCommand::Put {
        key: key("guarded/0"),
        value: "v".into(),
        flags: 0,
        condition: Condition::Always,
    };
    Command::Fenced { token, then }
}

fn took(yes: bool) -> Reply {
    Reply::Took(yes)
}

/// Two sessions: the first holds the lock from 12 to 14, the second from 15.
fn story() -> Vec<Applied> {
    vec![
        applied(10, create(1), Reply::Done),
        applied(11, create(2), Reply::Done),
        applied(12, lock(1), took(true)),
        applied(13, write(token(1, 1)), took(true)),
        applied(14, unlock(1), took(true)),
        applied(15, lock(2), took(true)),
        applied(16, write(token(1, 1)), Reply::LockLost(String::new())),
    ]
}

fn ids(seen: &LockObservations) -> Vec<&'static str> {
    check(seen)
        .into_iter()
        .map(|violation| violation.id)
        .collect()
}

fn seen(applied: Vec<Applied>) -> LockObservations {
    LockObservations {
        applied,
        end: 17 * SECOND,
        ..LockObservations::default()
    }
}

#[test]
fn a_story_that_keeps_every_promise_is_not_blamed() {
    let mut seen = seen(story());
    seen.taken = vec![
        Taken {
            token: token(1, 1),
            returned: 12 * SECOND + 1,
        },
        Taken {
            token: token(2, 2),
            returned: 15 * SECOND + 1,
        },
    ];
    seen.fenced = vec![Fenced {
        token: token(1, 1),
        value: "v".to_owned(),
        invoked: 13 * SECOND,
        outcome: Outcome::Ok(()),
    }];
    seen.verified = vec![
        Verified {
            token: token(1, 1),
            invoked: 13 * SECOND,
            returned: 13 * SECOND + 1,
            holds: true,
        },
        Verified {
            token: token(1, 1),
            invoked: 16 * SECOND,
            returned: 16 * SECOND + 1,
            holds: false,
        },
    ];
    seen.sessions = vec![Created {
        session: session(1),
        invoked: 10 * SECOND,
    }];
    seen.tuples = vec![tuple(4, &["a", "a", "a", "a"]), tuple(4, &[])];
    assert_eq!(check(&seen), []);
}

#[test]
fn a_fenced_write_that_took_after_the_lock_was_lost_is_seen_in_the_log() {
    let mut story = story();
    story[6].reply = took(true);
    assert_eq!(ids(&seen(story)), ["L1-lock-by-the-log"]);
}

#[test]
fn a_lock_that_two_have_is_seen_in_the_log() {
    let mut story = story();
    story[4] = applied(14, Command::Nothing, Reply::Done);
    story.truncate(6);
    assert_eq!(ids(&seen(story)), ["L1-lock-by-the-log"]);
}

#[test]
fn a_fenced_write_after_the_next_holder_was_reported_is_seen_without_the_log() {
    let mut seen = seen(story());
    seen.taken = vec![Taken {
        token: token(2, 2),
        returned: 15 * SECOND,
    }];
    seen.fenced = vec![Fenced {
        token: token(1, 1),
        value: "v".to_owned(),
        invoked: 16 * SECOND,
        outcome: Outcome::Ok(()),
    }];
    assert_eq!(ids(&seen), ["L2-mutual-exclusion"]);
}

#[test]
fn a_token_said_to_hold_after_it_was_lost_and_one_said_to_be_lost_while_it_holds_are_seen() {
    let mut seen = seen(story());
    seen.verified = vec![
        Verified {
            token: token(1, 1),
            invoked: 15 * SECOND,
            returned: 16 * SECOND,
            holds: true,
        },
        Verified {
            token: token(2, 2),
            invoked: 16 * SECOND,
            returned: 17 * SECOND,
            holds: false,
        },
    ];
    assert_eq!(ids(&seen), ["L3-verify", "L3-verify"]);
}

fn expiring(at: Index) -> Vec<Applied> {
    let expiry = Expiry {
        timer: Timer::Session(session(1)),
        since: 10,
    };
    vec![
        applied(10, create(1), Reply::Done),
        applied(at, Command::Expire(vec![expiry]), Reply::Done),
    ]
}

fn tuple(asked: usize, values: &[&str]) -> Tuple {
    let row = |value: &&str| (!value.is_empty()).then(|| ((*value).to_owned(), 7));
    Tuple {
        at: 1,
        asked,
        rows: values.iter().map(row).collect(),
    }
}

#[test]
fn half_of_a_transaction_is_seen() {
    for torn in [
        tuple(2, &["a", "b"]),
        tuple(3, &["a", "a", ""]),
        tuple(4, &["a", "a", "a"]),
    ] {
        let seen = LockObservations {
            tuples: vec![torn],
            ..LockObservations::default()
        };
        assert_eq!(ids(&seen), ["L5-atomic"]);
    }
}

fn brief(at: Nanos, value: Option<&str>, outcome: Outcome) -> KeyRefresh {
    KeyRefresh {
        key: key("b"),
        value: value.map(str::to_owned),
        invoked: at * SECOND,
        over: at * SECOND + SECOND / 2,
        outcome,
    }
}

/// A key with a TTL of 4 s, written at 10 s, that expires at `at`.
fn lapsing(at: Index) -> Vec<Applied> {
    let ttl = Duration::from_secs(4);
    let put = KvCommand::PutFor {
        key: key("b"),
        value: "v".into(),
        flags: 0,
        condition: Condition::Always,
        ttl,
    };
    let expiry = Expiry {
        timer: Timer::Key(key("b")),
        since: 10,
    };
    vec![
        applied(10, Command::Kv(put), took(true)),
        applied(at, Command::Expire(vec![expiry]), Reply::Done),
    ]
}

#[test]
fn whoever_has_a_keys_time_begin_again_is_reported_the_truth() {
    let checked = |sign| {
        ids(&LockObservations {
            signs: vec![sign],
            applied: lapsing(14),
            end: 20 * SECOND,
            ..LockObservations::default()
        })
    };
    assert_eq!(checked(brief(9, None, Outcome::Ok(()))), ["L7-key-refresh"]);
    assert_eq!(checked(brief(11, None, Outcome::Ok(()))), [""; 0]);
    assert_eq!(
        checked(brief(11, None, Outcome::Failed)),
        ["L7-key-refresh"]
    );
    assert_eq!(
        checked(brief(15, None, Outcome::Ok(()))),
        ["L7-key-refresh"]
    );
    assert_eq!(checked(brief(15, None, Outcome::Failed)), [""; 0]);
}

#[test]
fn a_session_that_is_renewed_after_its_end_is_seen() {
    let mut seen = seen(expiring(18));
    seen.renewals = vec![Renewal {
        session: session(1),
        invoked: 19 * SECOND,
        over: 19 * SECOND,
        outcome: Outcome::Failed,
    }];
    assert_eq!(check(&seen), []);
    seen.renewals[0].outcome = Outcome::Ok(());
    assert_eq!(ids(&seen), ["L13-ended-stays-ended"]);
}
