//! The workloads. Each client stays with one agent, so that a partitioned agent keeps receiving requests.

use super::{Api, LiveRun};
use muster_checker::{Action, Clause, Found, Mode, Operation, Outcome, SessionRules, Verb};
use sim_record::Prng;
use sim_record::syntax::words;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The mix of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveWorkload {
    /// Writes, deletes, compare-and-sets, and reads in every mode.
    Keys,
    /// Like `Keys`, plus transactions that read and write two keys.
    Transactions,
    /// Creates and destroys sessions, acquires and releases locks, and reads their holders.
    Locks,
    /// Watches keys and a service, lets instances fail and recover, and queries DNS.
    Discovery,
}

words!(LiveWorkload, "a workload"; "keys" => Keys, "transactions" => Transactions, "locks" => Locks,
    "discovery" => Discovery);

/// The clients of an agent take these parts in turn: `None` does everything, the others only read in one mode. At a
/// partitioned agent a write or a consistent read blocks until its timeout, while the other modes may still be served.
const READS_ONLY: [Option<Mode>; 5] = [
    None,
    Some(Mode::Default),
    Some(Mode::Stale),
    None,
    Some(Mode::Consistent),
];

/// Delay after a write without a response. Each such write makes the search longer.
const BACK_OFF: Duration = Duration::from_millis(250);

/// Reads per million that go to the previous keys, where a write shows that was lost just before the move.
const READS_OF_OLD_KEYS: u32 = 100_000;

struct Client<'a> {
    run: &'a LiveRun<'a>,
    number: u32,
    rng: Prng,
    written: u64,
    /// The generation of the keys that it writes.
    generation: u32,
    /// The last entry read of each existing key.
    seen: BTreeMap<Arc<str>, Found>,
    session: Option<Arc<str>>,
    /// The only key that its session locks. A session that locked several would join their searches into one.
    lock: Arc<str>,
    /// Whether it holds that lock.
    is_holder: bool,
    /// Whether the client must destroy its session, as after any unknown outcome.
    gives_up: bool,
}

/// A linearizable read of all that a workload keeps in a key.
pub(super) fn read_of(workload: LiveWorkload, key: &Arc<str>) -> Action {
    match workload {
        LiveWorkload::Locks => Action::on_key(key, [Verb::Read(None), Verb::ReadHolder(None)]),
        LiveWorkload::Keys | LiveWorkload::Transactions | LiveWorkload::Discovery => Action::Get {
            mode: Mode::Consistent,
        },
    }
}

/// Runs one client until the check ends.
pub async fn work(run: &LiveRun<'_>, number: u32) {
    let rng = Prng::new(run.settings.seed, "client", number.into());
    let mut client = Client {
        run,
        number,
        rng,
        written: 0,
        generation: 0,
        seen: BTreeMap::new(),
        session: None,
        lock: Arc::default(),
        is_holder: false,
        gives_up: false,
    };
    let mut connection = run.connect(number as usize);
    // All clients wake at the same moments, so that their requests overlap however fast the cluster is.
    let period = u64::from(run.settings.clients) * 1_000_000_000 / u64::from(run.settings.rate);
    while run
        .pause(Duration::from_nanos(period - run.now() % period))
        .await
    {
        client.follow_generation();
        let (key, action) = client.choose();
        let operation = run.perform(number, &mut connection, key, action).await;
        client.learn(&operation);

        if operation
            .key
            .starts_with(&run.generation_prefix(client.generation))
        {
            let is_unknown = operation.outcome == Outcome::Unknown;
            run.generations
                .borrow_mut()
                .count(client.generation, is_unknown);
        }
        if operation.returned().is_none() && operation.action.writes() {
            run.pause(BACK_OFF).await;
        }
    }
    if let Some(id) = client.session {
        run.perform(
            number,
            &mut connection,
            id.clone(),
            Action::on_key(&id, [Verb::DestroySession]),
        )
        .await;
    }
}

impl Client<'_> {
    /// Moves to the current keys, and gives up the session that is tied to the old ones.
    fn follow_generation(&mut self) {
        let current = self.run.generations.borrow().current();
        if self.generation != current {
            self.generation = current;
            self.seen.clear();
            self.gives_up = true;
        }
    }

    fn key_of(&mut self, generation: u32) -> Arc<str> {
        let number = self.rng.below(self.run.settings.keys.into());
        self.run.key(generation, number as u32)
    }

    fn key(&mut self) -> Arc<str> {
        self.key_of(self.generation)
    }

    fn key_to_read(&mut self) -> Arc<str> {
        let age = u32::from(self.rng.chance(READS_OF_OLD_KEYS));
        self.key_of(self.generation.saturating_sub(age))
    }

    /// A value that is unique in the history.
    fn value(&mut self) -> Arc<str> {
        self.written += 1;
        format!("{}-{}", self.number, self.written).into()
    }

    fn choose(&mut self) -> (Arc<str>, Action) {
        let (key, settings) = (self.key(), self.run.settings);
        let reads_only =
            READS_ONLY[self.number as usize / self.run.endpoints.len() % READS_ONLY.len()];
        let action = match (settings.workload, reads_only) {
            (LiveWorkload::Locks, Some(Mode::Default | Mode::Consistent)) => {
                let key = self.key_to_read();
                return (key.clone(), read_of(settings.workload, &key));
            }
            (LiveWorkload::Locks, _) => return self.lock(),
            (LiveWorkload::Transactions, None | Some(Mode::Consistent))
                if self.rng.chance(400_000) =>
            {
                self.transaction(&key, reads_only.is_some())
            }
            (_, Some(mode)) => return (self.key_to_read(), Action::Get { mode }),
            _ if self.rng.chance(350_000) => Action::Get {
                mode: self.rng.weighted([
                    (2, Mode::Default),
                    (1, Mode::Consistent),
                    (1, Mode::Stale),
                ]),
            },
            (_, None) => self.write(&key),
        };
        (key, action)
    }

    fn write(&mut self, key: &Arc<str>) -> Action {
        let (value, seen) = (self.value(), self.seen.get(key));
        match (self.rng.below(10), seen, self.run.settings.api) {
            (0, ..) => Action::Delete,
            (1, Some(seen), Api::Consul) => Action::DeleteCas {
                expect: seen.modify,
            },
            (1 | 2, Some(seen), Api::Etcd) => Action::on_key(
                key,
                [Verb::CheckValue(Some(seen.value.clone())), Verb::Put(value)],
            ),
            (..7, ..) => Action::Cas {
                value,
                expect: seen.map_or(0, |seen| seen.modify),
            },
            _ => Action::Put { value },
        }
    }

    fn transaction(&mut self, key: &Arc<str>, only_reads: bool) -> Action {
        let keys = [
            Some(key.clone()),
            Some(self.key()).filter(|other| other != key),
        ]
        .into_iter()
        .flatten();
        if only_reads || self.rng.chance(300_000) {
            return Action::Transaction(
                keys.map(|key| Clause {
                    key,
                    verb: Verb::Read(None),
                })
                .collect(),
            );
        }
        let check = Clause {
            key: key.clone(),
            verb: Verb::CheckIndex(self.seen.get(key).map_or(0, |seen| seen.modify)),
        };
        let (check, value) = (self.rng.chance(500_000).then_some(check), self.value());
        Action::Transaction(
            check
                .into_iter()
                .chain(keys.map(|key| Clause {
                    key,
                    verb: Verb::Put(value.clone()),
                }))
                .collect(),
        )
    }

    fn lock(&mut self) -> (Arc<str>, Action) {
        self.gives_up |= self.rng.chance(3_000);
        let Some(id) = self.session.clone() else {
            // One of two neighbours: with a free choice, all clients would sometimes contend for one key.
            let number = (self.number + self.rng.below(2) as u32) % self.run.settings.keys;
            self.lock = self.run.key(self.generation, number);

            // A session also ends with its node, which autopilot may remove.
            let rules = SessionRules {
                expires: true,
                deletes: false,
            };
            let unnamed: Arc<str> = "(new)".into();
            return (
                unnamed.clone(),
                Action::on_key(&unnamed, [Verb::CreateSession(rules)]),
            );
        };

        let is_holder = std::mem::take(&mut self.is_holder);
        if self.gives_up {
            return (id.clone(), Action::on_key(&id, [Verb::DestroySession]));
        }

        let verb = if is_holder || self.rng.chance(100_000) {
            Verb::Release(id)
        } else {
            Verb::Acquire(id)
        };
        let verbs = [verb, Verb::Put(self.value())];
        (self.lock.clone(), Action::on_key(&self.lock, verbs))
    }

    fn learn(&mut self, operation: &Operation) {
        let mut remember = |key: &Arc<str>, found: &Option<Found>| match found {
            Some(found) => self.seen.insert(key.clone(), found.clone()),
            None => self.seen.remove(key),
        };
        match &operation.outcome {
            Outcome::Read { found, .. } if operation.is_linearizable() => {
                drop(remember(&operation.key, found))
            }
            Outcome::Wrote { took: true, .. } => {
                for Clause { key, verb } in operation.action.clauses() {
                    match verb {
                        Verb::Read(found) => drop(remember(key, found)),
                        Verb::CreateSession(_) => {
                            (self.session, self.gives_up) = (Some(key.clone()), false)
                        }
                        Verb::DestroySession => self.session = None,
                        Verb::Acquire(_) => self.is_holder = true,
                        _ => {}
                    }
                }
            }
            Outcome::Failed | Outcome::Unknown => self.gives_up = true,
            Outcome::Read { .. } | Outcome::Wrote { .. } => {}
        }
    }
}
