use crate::kv::tombstones::{MAX_BYTES, REAP_SLICE};
use crate::nodes::NodeSpec;
use crate::sessions::{Behavior, SessionSpec};
use crate::timers::{Expiry, Timer};
use crate::{
    CatalogCommand, Command, Condition, KvCommand, NodeUpdate, Reply, SessionCommand, Stamped,
    State, TxnOp,
};
use muster_model::simulation::switches;
use muster_model::{FormatLevel, Index, Key, NodeName, SessionId, Timestamp, Topic, Touched};
use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, prop_oneof, proptest};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

struct Store {
    state: State,
    index: Index,
}

impl Store {
    fn at(format: FormatLevel) -> Store {
        let mut store = Store {
            state: State::default(),
            index: 0,
        };
        store.apply(Command::RaiseFormat(format));
        let node = NodeSpec {
            id: None,
            name: node(),
            address: "10.0.0.1".into(),
            tagged_addresses: [].into(),
            meta: [].into(),
            optional: Default::default(),
        };
        store.apply(Command::Catalog(CatalogCommand::Register {
            node,
            update: NodeUpdate::Apply,
            service: None,
            checks: Vec::new(),
        }));
        store
    }

    fn apply(&mut self, command: Command) -> (Reply, Touched) {
        self.index += 1;
        self.state.apply(
            self.index,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command,
            },
        )
    }

    fn fill(&mut self, keys: usize) {
        (0..keys).for_each(|n| drop(self.apply(Command::Kv(put(&format!("app/{n}"))))));
    }

    /// Reaps while it is due, and returns the number of commands needed.
    fn reap(&mut self) -> usize {
        let before = self.index;
        while self.state.reaping_is_due(Timestamp::default()) {
            self.apply(Command::Kv(KvCommand::ReapTombstones));
        }
        (self.index - before) as usize
    }
}

fn node() -> NodeName {
    NodeName::parse("n").unwrap()
}

fn put(key: &str) -> KvCommand {
    KvCommand::Put {
        key: key.into(),
        value: "v".into(),
        flags: 0,
        condition: Condition::Always,
    }
}

#[test]
fn a_large_prefix_goes_at_one_index_and_is_cleared_in_slices() {
    let mut store = Store::at(FormatLevel::NEWEST);
    store.fill(3 * REAP_SLICE);
    store.apply(Command::Kv(put("apple")));
    let (_, touched) = store.apply(Command::Kv(KvCommand::DeleteTree {
        prefix: "app/".into(),
    }));
    assert_eq!(touched.topics(), [Topic::KeyPrefix("app/".into())]);
    for state in [&store.state, &State::decode(&store.state.encode()).unwrap()] {
        let kv = state.kv();
        assert_eq!(
            (
                kv.len(),
                kv.get(b"app/7"),
                kv.marks_of_key(b"app/7").changed
            ),
            (1, None, store.index)
        );
        let changed =
            ["", "app/", "app/1", "other"].map(|prefix| kv.marks_below(&prefix.into(), 0).changed);
        assert_eq!(changed, [store.index, store.index, store.index, 0]);
    }
    assert_eq!(store.reap(), 3);
}

#[test]
fn ordinary_commands_clear_rows_that_no_leader_knows_of() {
    let mut store = Store::at(FormatLevel::NEWEST);
    store.fill(2_000);
    store.apply(Command::Kv(KvCommand::DeleteTree { prefix: "".into() }));
    assert!(store.state.kv.has_detached_rows());
    store.fill(64);
    assert!(!store.state.kv.has_detached_rows());
}

#[test]
fn tombstones_are_bounded_by_bytes_once_all_servers_agree() {
    for (format, is_bounded) in [(FormatLevel::ACL, false), (FormatLevel::NEWEST, true)] {
        let mut store = Store::at(format);
        for key in (0..100).map(|n| format!("{n}{}", "k".repeat(100_000))) {
            store.apply(Command::Kv(put(&key)));
            store.apply(Command::Kv(KvCommand::Delete {
                key: key.as_str().into(),
                condition: Condition::Always,
            }));
        }
        store.reap();
        assert_eq!(store.state.kv.tombstone_bytes <= MAX_BYTES, is_bounded);
        assert!(
            store.state.kv.marks_below(&"0".into(), 0).changed >= 4,
            "a forgotten deletion is still news"
        );
    }
}

fn a_write() -> impl Strategy<Value = KvCommand> {
    (0..8, "[ab]{1,3}", 0u128..2).prop_map(|(kind, name, session)| {
        let (key, value, flags, condition) =
            (Key::from(name.as_str()), "v".into(), 0, Condition::Always);
        match kind {
            0 => KvCommand::DeleteTree {
                prefix: name[1..].into(),
            },
            1 => KvCommand::Delete { key, condition },
            2 | 3 => KvCommand::PutFor {
                key,
                value,
                flags,
                condition,
                ttl: MINUTE,
            },
            4 | 5 => KvCommand::Lock {
                key,
                value,
                flags,
                session: SessionId::from_u128(session),
            },
            _ => put(&name),
        }
    })
}

/// `None` means that all key timers expire.
fn a_step() -> impl Strategy<Value = Option<Command>> {
    let create = |n: u128| {
        let behavior = if n == 0 {
            Behavior::Release
        } else {
            Behavior::Delete
        };
        let (name, node_checks, service_checks) = Default::default();
        let spec = SessionSpec {
            name,
            node: node(),
            behavior,
            lock_delay: MINUTE,
            ttl: None,
            node_checks,
            service_checks,
        };
        Some(Command::Session(SessionCommand::Create {
            id: SessionId::from_u128(n),
            spec,
        }))
    };
    prop_oneof![
        16 => a_write().prop_map(|write| Some(Command::Kv(write))),
        8 => vec(a_write().prop_map(TxnOp::Kv), 1..8).prop_map(|ops| Some(Command::Txn(ops))),
        4 => (0u128..2).prop_map(create),
        1 => (0u128..2).prop_map(|n| Some(Command::Session(SessionCommand::Destroy { id: SessionId::from_u128(n) }))),
        1 => Just(Some(Command::Kv(KvCommand::ReapTombstones))),
        1 => Just(None),
    ]
}

proptest! {
    #[test]
    fn detaching_and_deleting_one_by_one_look_the_same(steps in vec(a_step(), 1..60)) {
        switches(|run| run.rare.insert("large-delete"));
        let (mut plain, mut sliced) = (Store::at(FormatLevel::ACL), Store::at(FormatLevel::NEWEST));
        for step in steps {
            let timers = sliced.state.timers().rows().iter().filter(|(timer, _)| matches!(timer, Timer::Key(_)));
            let expired = timers.map(|(timer, span)| Expiry { timer: timer.clone(), since: span.since });
            let command = step.unwrap_or_else(|| Command::Expire(expired.collect()));
            assert_eq!(plain.apply(command.clone()).0, sliced.apply(command).0);
            assert_eq!(plain.state.kv.entries, sliced.state.kv.entries);
            assert!(plain.state.sessions().delays().eq(sliced.state.sessions().delays()));
            sliced.state.check_invariants();
        }
        for key in ["", "a", "ab", "bab"].map(Key::from) {
            let seen = |store: &Store, index: Index| {
                let (kv, past) = (store.state.kv(), store.state.kv().history());
                (past.entries_at(&key, index, kv.below(&key)), past.entry_at(&key, index, kv.get(&key)), past.after(&key, index, 3))
            };
            (0..=plain.index).for_each(|index| assert_eq!(seen(&plain, index), seen(&sliced, index), "{key:?} at {index}"));
            assert!(sliced.state.kv.marks_below(&key, 0).changed >= plain.state.kv.marks_below(&key, 0).changed);
        }
        sliced.reap();
        assert_eq!(State::decode(&sliced.state.encode()).unwrap(), sliced.state);
    }
}
