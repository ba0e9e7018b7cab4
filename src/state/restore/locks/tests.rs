use crate::nodes::NodeSpec;
use crate::restore::tests::{same_tables, steps};
use crate::sessions::{Behavior, SessionSpec};
use crate::timers::{Expiry, Timer, since};
use crate::{
    CatalogCommand, Command, Condition, KvCommand, NodeUpdate, Reply, SessionCommand, Stamped,
    State,
};
use bytes::Bytes;
use muster_model::{
    FormatLevel, Index, Key, LockToken, NodeId, NodeName, SEMAPHORE_FLAGS, SessionId, Timestamp,
};
use proptest::prelude::proptest;
use std::collections::BTreeMap;
use std::time::Duration;

struct LockingCluster {
    state: State,
    log: Index,
    now: Timestamp,
}

impl LockingCluster {
    fn at(level: FormatLevel) -> LockingCluster {
        LockingCluster::with_node(level, None)
    }

    fn with_node(level: FormatLevel, id: Option<NodeId>) -> LockingCluster {
        let mut cluster = LockingCluster {
            state: State::default(),
            log: 0,
            now: Timestamp::default(),
        };
        let node = NodeSpec {
            id,
            name: NodeName::parse("n").unwrap(),
            address: "10.0.0.1".to_owned(),
            tagged_addresses: Default::default(),
            meta: Default::default(),
            optional: Default::default(),
        };

        cluster.apply(Command::RaiseFormat(level));
        cluster.apply(Command::Catalog(CatalogCommand::Register {
            node,
            update: NodeUpdate::Apply,
            service: None,
            checks: Vec::new(),
        }));
        cluster
    }

    /// Also checks that a server which starts from a snapshot gets the same result.
    fn apply(&mut self, command: Command) -> Reply {
        self.log += 1;
        let stamped = Stamped {
            optional: Default::default(),
            checksum: None,
            at: self.now,
            command,
        };

        let mut restarted = State::decode(&self.state.encode()).unwrap();
        restarted.apply(self.log, &stamped);
        let (reply, _) = self.state.apply(self.log, &stamped);

        self.state.check_invariants();
        assert_eq!(restarted, self.state);
        reply
    }

    /// The session's lock-delay has as many seconds as its number.
    fn create(&mut self, session: u8, behavior: Behavior) {
        let spec = SessionSpec {
            name: String::new(),
            node: NodeName::parse("n").unwrap(),
            lock_delay: Duration::from_secs(session.into()),
            behavior,
            ttl: None,
            node_checks: Vec::new(),
            service_checks: Vec::new(),
        };
        let id = id(session);
        self.apply(Command::Session(SessionCommand::Create { id, spec }));
    }

    fn destroy(&mut self, session: u8) {
        let id = id(session);
        self.apply(Command::Session(SessionCommand::Destroy { id }));
    }

    /// Creates the session if it is missing.
    fn lock(&mut self, key: &str, session: u8) -> Option<LockToken> {
        self.create(session, Behavior::Release);
        let lock = KvCommand::Lock {
            key: Key::from(key),
            value: Bytes::new(),
            flags: 0,
            session: id(session),
        };

        match self.apply(Command::Kv(lock)) {
            Reply::Locked(token) => Some(token),
            _ => None,
        }
    }

    fn unlock(&mut self, key: &str, session: u8) {
        self.apply(Command::Kv(KvCommand::Unlock {
            key: Key::from(key),
            value: Bytes::new(),
            flags: 0,
            session: id(session),
        }));
    }

    fn restore(&mut self, archive: &State) {
        self.restore_as(self.log.into(), archive);
    }

    fn restore_as(&mut self, id: u128, archive: &State) {
        for step in steps(id, archive, 100_000) {
            assert_eq!(self.apply(step), Reply::Took(true));
        }
    }

    fn delay_seconds(&self, key: &str) -> Option<u64> {
        let timer = Timer::LockDelay(self.state.sessions().delayed(key.as_bytes())?);
        Some(self.state.timers().rows()[&timer].length.as_secs())
    }

    fn end_delays(&mut self) {
        let timers = self.state.timers().rows().iter();
        let expired = timers.map(|(timer, span)| Expiry {
            timer: timer.clone(),
            since: since(*span, self.state.restored_at()),
        });
        self.apply(Command::Expire(expired.collect()));
    }
}

fn id(session: u8) -> SessionId {
    SessionId::from_u128(session.into())
}

fn is_valid(state: &State, token: &LockToken) -> bool {
    state.kv().check_token(token).is_ok()
}

#[test]
fn a_freed_lock_gets_the_longest_delay_of_its_holders() {
    let mut cluster = LockingCluster::at(FormatLevel::NEWEST);
    let kept = cluster.lock("kept", 1).unwrap();
    cluster.lock("released", 1);
    cluster.lock("handed-over", 1);
    let archive = cluster.state.clone();

    cluster.unlock("released", 1);
    cluster.unlock("handed-over", 1);
    cluster.lock("handed-over", 2);
    cluster.lock("young", 200);
    cluster.lock("delayed", 4);
    cluster.destroy(4);
    cluster.restore(&archive);

    let keys = ["kept", "released", "handed-over", "young", "delayed"];
    assert_eq!(
        keys.map(|key| cluster.delay_seconds(key)),
        [None, None, Some(2), Some(60), Some(4)]
    );
    assert_eq!(cluster.lock("kept", 1), Some(kept));
    assert_eq!(cluster.lock("young", 5), None);

    // The session's own lock-delay must not displace one that the restore started.
    cluster.destroy(1);
    cluster.end_delays();
    assert_eq!(
        keys.map(|key| cluster.lock(key, 5).unwrap().lock_index),
        [2, 3, 3, 1, 1]
    );
}

#[test]
fn an_ephemeral_key_does_not_return_without_its_lock() {
    let mut cluster = LockingCluster::at(FormatLevel::NEWEST);
    cluster.create(1, Behavior::Delete);
    cluster.lock("member", 1);
    let archive = cluster.state.clone();

    cluster.unlock("member", 1);
    cluster.lock("member", 2);
    cluster.restore(&archive);

    assert_eq!(cluster.state.kv().get(b"member"), None);
}

#[test]
fn the_archives_holder_returns_under_a_new_token_unless_another_may_still_act() {
    let mut cluster = LockingCluster::at(FormatLevel::NEWEST);
    let keys = ["own-delay", "released", "other-delay"];
    let archived = keys.map(|key| cluster.lock(key, 1).unwrap());
    let archive = cluster.state.clone();

    for (key, session) in [("released", 2), ("other-delay", 3)] {
        cluster.unlock(key, 1);
        cluster.lock(key, session);
    }
    cluster.unlock("released", 2);
    cluster.destroy(3);
    cluster.destroy(1);
    cluster.restore(&archive);

    let holders = keys.map(|key| cluster.state.kv().get(key.as_bytes()).unwrap().session());
    assert_eq!(holders, [Some(id(1)), Some(id(1)), None]);
    assert_eq!(
        keys.map(|key| cluster.delay_seconds(key)),
        [None, None, Some(3)]
    );
    assert!(!archived.iter().any(|token| is_valid(&cluster.state, token)));

    let renewed = cluster.lock("released", 1).unwrap();
    assert_eq!(
        (renewed.create_index, renewed.lock_index),
        (cluster.state.restored_at(), 3)
    );
}

#[test]
fn a_rebuilt_node_of_a_new_cluster_takes_over_the_sessions_of_its_name() {
    let [former, rebuilt] = [1, 2].map(NodeId::from_u128);
    let mut lost = LockingCluster::with_node(FormatLevel::NEWEST, Some(former));
    let token = lost.lock("job", 1).unwrap();

    let mut new = LockingCluster::with_node(FormatLevel::NEWEST, Some(rebuilt));
    new.restore(&lost.state);

    let holder = new.state.kv().get(b"job").unwrap().session();
    assert_eq!(holder, Some(token.session));
    assert_eq!(new.state.nodes().get("n").unwrap().spec.id, Some(rebuilt));
    assert_eq!(new.state.nodes().with_id(former), None);
}

#[test]
fn each_cluster_that_restores_a_file_gives_tokens_above_all_earlier_ones() {
    let mut lost = LockingCluster::at(FormatLevel::NEWEST);
    let archived = lost.lock("job", 1).unwrap();
    lost.lock("free", 1);
    lost.unlock("free", 1);
    let archive = lost.state.clone();

    let hand_over = |cluster: &mut LockingCluster| {
        ["job", "free"].map(|key| {
            cluster.unlock(key, 1);
            let token = cluster.lock(key, 2).unwrap();
            (token.create_index, token.lock_index)
        })
    };
    let mut highest = hand_over(&mut lost);

    // An application has reached the last one before the operator.
    for (second, is_in_use) in [(1, false), (2, false), (3, true)] {
        let mut new = LockingCluster::at(FormatLevel::NEWEST);
        new.now = Timestamp::from_unix_nanos((1_800_000_000 + second) * 1_000_000_000);
        if is_in_use {
            new.create(9, Behavior::Release);
        }

        new.restore(&archive);
        assert!(!is_valid(&new.state, &archived));
        assert_eq!(new.state.kv().get(b"free"), archive.kv().get(b"free"));
        if !is_in_use {
            assert_eq!(new.state.kv().get(b"job"), archive.kv().get(b"job"));
            new.restore(&archive);
            assert!(!is_valid(&new.state, &archived));
        }

        let renewed = new.lock("job", 1).unwrap();
        assert!(is_valid(&new.state, &renewed) && renewed.create_index > highest[0].0);
        assert_eq!(new.lock("job", 1), Some(renewed));

        let ranks = hand_over(&mut new);
        assert!(ranks[0] > highest[0] && ranks[1] > highest[1], "{ranks:?}");
        highest = ranks;
    }
}

#[test]
fn a_snapshot_of_consul_keeps_its_tokens_and_later_ones_follow_the_clock() {
    let mut consul = LockingCluster::at(FormatLevel::NEWEST);
    let token = consul.lock("job", 1).unwrap();

    let mut new = LockingCluster::at(FormatLevel::NEWEST);
    new.now = Timestamp::from_unix_nanos(1_800_000_000 * 1_000_000_000);
    let import = crate::RestoreOptions {
        is_import: true,
        revives_tokens: false,
    };
    new.restore_as(import.id(5), &consul.state);
    assert!(is_valid(&new.state, &token));
    assert_eq!(new.lock("job", 1), Some(token));

    new.unlock("job", 1);
    assert!(new.lock("job", 2).unwrap().create_index > new.state.restored_at());
}

#[test]
fn a_clock_far_ahead_leaves_indexes_at_14_digits() {
    let mut cluster = LockingCluster::at(FormatLevel::NEWEST);
    cluster.now = Timestamp::from_unix_nanos(u64::MAX);
    cluster.restore(&State::default());

    assert_eq!(cluster.state.restored_at().to_string().len(), 14);
}

#[test]
fn below_level_8_a_new_cluster_takes_the_locks_once_and_keeps_its_id() {
    let mut lost = LockingCluster::at(FormatLevel::new(7));
    lost.apply(Command::NameCluster(1));
    let token = lost.lock("job", 1).unwrap();

    let mut new = LockingCluster::at(FormatLevel::new(7));
    new.apply(Command::NameCluster(2));
    new.restore(&lost.state);
    assert!(is_valid(&new.state, &token));
    assert!(same_tables(&new.state, &lost.state));
    assert_eq!(new.state.cluster(), Some(2));

    new.restore(&State::default());
    new.restore(&lost.state);
    assert!(!is_valid(&new.state, &token));
}

#[test]
fn below_level_5_a_restore_is_applied_as_by_older_servers() {
    let mut cluster = LockingCluster::at(FormatLevel::LAST_IMMEDIATE);
    let first = cluster.lock("job", 1).unwrap();
    let archive = cluster.state.clone();

    cluster.unlock("job", 1);
    cluster.lock("job", 2);
    cluster.restore(&archive);
    assert!(same_tables(&cluster.state, &archive));

    cluster.unlock("job", 1);
    let next = cluster.lock("job", 2).unwrap();
    assert_eq!(
        (next.create_index, next.lock_index),
        (first.create_index, 2)
    );
}

proptest! {
    #[test]
    fn no_token_returns_and_each_new_one_is_higher(
        moves in proptest::collection::vec((0..10, 0..2_usize, 0..3_u8), 0..60)
    ) {
        let mut cluster = LockingCluster::at(FormatLevel::NEWEST);
        let mut archives = [cluster.state.clone(), cluster.state.clone()];
        let mut issued = Vec::new();
        let mut highest = BTreeMap::new();

        for (kind, place, session) in moves {
            let key = ["a", "b"][place];
            let before = cluster.state.clone();

            match kind {
                0..3 => {
                    if let Some(token) = cluster.lock(key, session)
                        && !is_valid(&before, &token)
                    {
                        let rank = (token.create_index, token.lock_index);
                        let earlier = highest.insert(key, rank);
                        assert!(earlier < Some(rank), "{rank:?} follows {earlier:?}");
                        issued.push(token);
                    }
                }
                3 => cluster.unlock(key, session),
                4 => cluster.destroy(session),
                5 => _ = cluster.apply(Command::Kv(KvCommand::DeleteTree { prefix: key.into() })),
                6 | 7 => cluster.end_delays(),
                8 => archives[place] = before,
                _ => {
                    cluster.restore(&archives[place]);
                    for token in &issued {
                        let in_both = is_valid(&before, token) && is_valid(&archives[place], token);
                        assert_eq!(is_valid(&cluster.state, token), in_both, "{token}");
                    }

                    for key in ["a", "b"] {
                        if let Some(token) = cluster.state.kv().get(key.as_bytes()).and_then(|it| it.token())
                            && !is_valid(&before, &token)
                        {
                            let rank = (token.create_index, token.lock_index);
                            assert!(highest.insert(key, rank) < Some(rank), "{token}");
                            issued.push(token);
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn a_semaphore_keeps_its_present_holders() {
    let list = |cluster: &mut LockingCluster, key: &str, holders: &'static str| {
        cluster.apply(Command::Kv(KvCommand::Put {
            key: Key::from(key),
            value: Bytes::from(holders),
            flags: SEMAPHORE_FLAGS,
            condition: Condition::Always,
        }));
    };

    let mut cluster = LockingCluster::at(FormatLevel::NEWEST);
    cluster.lock("pool/a", 1);
    list(&mut cluster, "pool/.lock", "a");
    list(&mut cluster, "pool/other", "archived");
    let archive = cluster.state.clone();

    cluster.lock("pool/b", 2);
    list(&mut cluster, "pool/.lock", "a b");
    list(&mut cluster, "pool/other", "present");
    list(&mut cluster, "young/.lock", "c");
    cluster.restore(&archive);

    let value = |key: &str| {
        cluster
            .state
            .kv()
            .get(key.as_bytes())
            .unwrap()
            .value
            .to_vec()
    };
    assert_eq!(
        ["pool/.lock", "young/.lock", "pool/other"].map(value),
        ["a b", "c", "archived"].map(str::as_bytes)
    );
    assert_eq!(cluster.delay_seconds("pool/b"), Some(2));
}
