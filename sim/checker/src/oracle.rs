//! A brute-force oracle for tests: tries every order of a few operations on a plain store. It shares no code with the
//! search.

use crate::history::{
    Action, Clause, Found, Headers, History, Mode, Operation, Outcome, SessionRules, Verb,
};
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A store whose state is fully known.
#[derive(Debug, Clone, Default)]
struct Plain {
    entries: BTreeMap<Arc<str>, Found>,
    holders: BTreeMap<Arc<str>, Arc<str>>,
    ended: BTreeSet<Arc<str>>,
    delayed: BTreeSet<Arc<str>>,
}

/// Sessions with this ID prefix delete their keys when they end.
const DELETING: &str = "deleting";

impl Plain {
    /// Applies clauses at `index`, and fills in what they read. `None` if a condition fails.
    fn run(&self, clauses: &[Clause], index: u64) -> Option<(Plain, Vec<Clause>)> {
        let (mut next, mut told) = (self.clone(), Vec::new());
        for Clause { key, verb } in clauses {
            let (entry, holder) = (
                next.entries.get(key).cloned(),
                next.holders.get(key).cloned(),
            );
            let mut verb = verb.clone();
            match &mut verb {
                Verb::Put(value) => {
                    let create = entry.map_or(index, |it| it.create);
                    next.entries.insert(
                        key.clone(),
                        Found {
                            value: value.clone(),
                            modify: index,
                            create,
                        },
                    );
                }
                Verb::Append(suffix) => {
                    let (before, create) =
                        entry.map_or(("".into(), index), |it| (it.value, it.create));
                    next.entries.insert(
                        key.clone(),
                        Found {
                            value: format!("{before}{suffix}").into(),
                            modify: index,
                            create,
                        },
                    );
                }
                Verb::Delete => drop((next.entries.remove(key), next.holders.remove(key))),
                Verb::Read(found) => *found = entry,
                Verb::ReadHolder(session) => *session = holder,
                Verb::CheckValue(value) => (entry.map(|it| it.value) == *value).then_some(())?,
                Verb::CheckIndex(index) => {
                    (entry.map_or(0, |it| it.modify) == *index).then_some(())?
                }
                Verb::Acquire(id)
                    if next.ended.contains(id) || holder.as_ref().is_some_and(|it| it != id) =>
                {
                    return None;
                }
                Verb::Acquire(id) => drop(next.holders.insert(key.clone(), id.clone())),
                Verb::Release(id) => drop(next.holders.remove(key).filter(|it| it == id)?),
                Verb::CreateSession(_) => {}
                Verb::DestroySession => next.end(key),
            }
            told.push(Clause {
                key: key.clone(),
                verb,
            });
        }
        Some((next, told))
    }

    fn end(&mut self, id: &Arc<str>) {
        self.ended.insert(id.clone());
        for (key, _) in self.holders.extract_if(.., |_, holder| holder == id) {
            self.entries
                .retain(|other, _| *other != key || !id.starts_with(DELETING));
            self.delayed.insert(key);
        }
    }

    /// The store after an operation that has its recorded outcome here. Indexes are not compared.
    fn after(&self, operation: &Operation) -> Option<Plain> {
        let (ran, clauses) = (
            self.run(operation.action.clauses(), 0),
            operation.action.clauses(),
        );
        let is_delayed = |clause: &Clause| {
            matches!(clause.verb, Verb::Acquire(_)) && self.delayed.contains(&clause.key)
        };
        match operation.outcome {
            Outcome::Wrote { took: false, .. } => {
                (ran.is_none() || clauses.iter().any(is_delayed)).then(|| self.clone())
            }
            Outcome::Wrote { took: true, .. } => ran
                .filter(|(_, told)| told == clauses)
                .map(|(next, _)| next),
            _ => ran.map(|(next, _)| next),
        }
    }
}

/// Whether some order of all answered transactions and any of the others is legal.
pub fn is_linearizable(history: &History) -> bool {
    place(
        &Plain::default(),
        history
            .operations
            .iter()
            .filter(|it| it.outcome != Outcome::Failed)
            .collect(),
    )
}

fn place(store: &Plain, left: Vec<&Operation>) -> bool {
    let Some(due) = left.iter().filter_map(|it| it.returned()).min() else {
        return true;
    };
    (0..left.len())
        .filter(|at| left[*at].invoked <= due)
        .any(|at| {
            let rest = [&left[..at], &left[at + 1..]].concat();
            store.after(left[at]).is_some_and(|next| place(&next, rest))
        })
}

/// One request of a generated run: its action, how long it is in flight around its linearization point, and its
/// outcome.
#[derive(Debug, Clone)]
pub struct Ask<T> {
    what: T,
    before: u64,
    after: u64,
    is_answered: bool,
    /// Whether it takes effect if it gets no response.
    arrives: bool,
}

/// Requests of a run with fewer than `most` operations.
pub fn asks<T: std::fmt::Debug>(
    what: impl Strategy<Value = T>,
    most: usize,
) -> impl Strategy<Value = Vec<Ask<T>>> {
    let ask = (
        what,
        0..60u64,
        0..60u64,
        proptest::bool::weighted(0.8),
        any::<bool>(),
    );
    let ask = ask.prop_map(|(what, before, after, is_answered, arrives)| Ask {
        what,
        before,
        after,
        is_answered,
        arrives,
    });
    proptest::collection::vec(ask, 1..most)
}

/// Transactions on `keys` keys with few, repeated values; with `locks` also on two sessions.
pub fn transaction(keys: usize, locks: bool, appends: bool) -> impl Strategy<Value = Vec<Clause>> {
    let value = || (0..3u8).prop_map(|n| Arc::<str>::from(n.to_string()));
    let session = || prop_oneof![Just(Arc::<str>::from("s")), Just(DELETING.into())];
    let plain = prop_oneof![
        3 => value().prop_map(|it| vec![Verb::Put(it)]),
        4 => Just(vec![Verb::Read(None)]),
        1 => Just(vec![Verb::Delete]),
        if appends { 5 } else { 0 } => prop_oneof![5 => value(), 1 => Just("01".into()), 1 => Just("".into())].prop_map(|it| vec![Verb::Append(it)]),
        3 => (proptest::option::of(value()), value()).prop_map(|(from, to)| vec![Verb::CheckValue(from), Verb::Put(to)]),
    ];
    let locking = prop_oneof![
        3 => (session(), value()).prop_map(|(id, it)| vec![Verb::Acquire(id), Verb::Put(it)]),
        2 => session().prop_map(|id| vec![Verb::Release(id)]),
        2 => Just(vec![Verb::ReadHolder(None)]),
    ];
    let verbs = if locks {
        prop_oneof![plain, locking].boxed()
    } else {
        plain.boxed()
    };
    let part = (0..keys, verbs).prop_map(|(key, verbs)| {
        Action::on_key(&format!("k{key}").into(), verbs)
            .clauses()
            .to_vec()
    });
    let parts = proptest::collection::vec(part, 1..=keys).prop_map(|parts| parts.concat());
    let end = session().prop_map(|key| {
        vec![Clause {
            key,
            verb: Verb::DestroySession,
        }]
    });
    if locks {
        prop_oneof![7 => parts, 1 => end].boxed()
    } else {
        parts.boxed()
    }
}

fn operation<T>(
    turn: u64,
    ask: &Ask<T>,
    key: Arc<str>,
    action: Action,
    outcome: impl FnOnce(u64) -> Outcome,
) -> Operation {
    let now = 100 + turn * 20;
    let outcome = if ask.is_answered {
        outcome(now + ask.after)
    } else {
        Outcome::Unknown
    };
    Operation {
        client: turn as u32,
        asked: "".into(),
        key,
        action,
        invoked: now - ask.before,
        outcome,
    }
}

/// A linearizable run: each transaction takes effect between its invocation and its response.
pub fn run_of_transactions(asks: &[Ask<Vec<Clause>>]) -> History {
    let create = Action::on_key(
        &DELETING.into(),
        [Verb::CreateSession(SessionRules {
            expires: false,
            deletes: true,
        })],
    );
    let outcome = Outcome::Wrote { at: 1, took: true };
    let mut operations = vec![Operation {
        client: 0,
        asked: "".into(),
        key: DELETING.into(),
        action: create,
        invoked: 0,
        outcome,
    }];
    let mut store = Plain::default();
    for (turn, ask) in (1..).zip(asks) {
        let ran = store
            .run(&ask.what, 0)
            .filter(|_| ask.is_answered || ask.arrives);
        let (took, (next, told)) = (ran.is_some(), ran.unwrap_or((store, ask.what.clone())));
        store = next;
        let (key, action) = (told[0].key.clone(), Action::Transaction(told.into()));
        operations.push(operation(turn, ask, key, action, |at| Outcome::Wrote {
            at,
            took,
        }));
    }
    History { operations }
}

/// The same for single requests with indexes. Each is a number for its kind, and whether its condition holds.
pub fn run_with_indexes(asks: &[Ask<(u8, bool)>]) -> History {
    let (key, mut store, mut operations): (Arc<str>, _, _) =
        ("k".into(), Plain::default(), Vec::new());
    for (turn, ask) in (1..).zip(asks) {
        let (found, index, value) = (
            store.entries.get(&key).cloned(),
            turn * 2 + 8,
            Arc::<str>::from(format!("v{turn}")),
        );
        let expect = found.as_ref().map_or(0, |it| it.modify) + u64::from(!ask.what.1);
        let (action, verbs) = match ask.what.0 % 11 {
            0..3 => (
                Action::Put {
                    value: value.clone(),
                },
                vec![Verb::Put(value)],
            ),
            3..5 => (
                Action::Cas {
                    value: value.clone(),
                    expect,
                },
                vec![Verb::CheckIndex(expect), Verb::Put(value)],
            ),
            5 => (Action::Delete, vec![Verb::Delete]),
            6 if found.is_none() => (Action::DeleteCas { expect: 1 }, Vec::new()),
            6 => (
                Action::DeleteCas { expect },
                vec![Verb::CheckIndex(expect), Verb::Delete],
            ),
            _ => (
                Action::Get {
                    mode: Mode::Default,
                },
                Vec::new(),
            ),
        };
        let ran = store
            .run(Action::on_key(&key, verbs).clauses(), index)
            .filter(|_| ask.is_answered || ask.arrives);
        let (took, writes) = (ran.is_some(), action.writes());
        store = ran.map_or(store, |(next, _)| next);
        let headers = Headers {
            index: found.as_ref().map_or(index, |it| it.modify),
            ..Headers::default()
        };
        let outcome = |at| {
            if writes {
                Outcome::Wrote { at, took }
            } else {
                Outcome::Read { at, found, headers }
            }
        };
        operations.push(operation(turn, ask, key.clone(), action, outcome));
    }
    History { operations }
}

/// Swaps the times of two operations, which imitates stale reads and lost writes.
pub fn swap_times(history: &mut History, one: usize, other: usize) {
    let count = history.operations.len() - 1;
    let [one, other] = [one, other].map(|at| 1 + at % count);
    let times = [other, one].map(|at| {
        (
            history.operations[at].invoked,
            history.operations[at].returned(),
        )
    });
    for (at, (invoked, returned)) in [one, other].into_iter().zip(times) {
        history.operations[at].invoked = invoked;
        if let Outcome::Wrote { at, .. } = &mut history.operations[at].outcome {
            *at = returned.unwrap_or(invoked + 30);
        }
    }
}
