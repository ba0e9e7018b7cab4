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
}

words!(LiveWorkload, "a workload"; "keys" => Keys, "transactions" => Transactions, "locks" => Locks);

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

struct Client<'a> {
    run: &'a LiveRun<'a>,
    number: u32,
    rng: Prng,
    written: u64,
    /// The last entry read of each existing key.
    seen: BTreeMap<Arc<str>, Found>,
    session: Option<Arc<str>>,
    /// The lock that the client holds, or may hold.
    locked: Option<Arc<str>>,
    /// Whether the client must destroy its session, as after any unknown outcome.
    gives_up: bool,
}

/// Runs one client until the check ends.
pub async fn work(run: &LiveRun<'_>, number: u32) {
    let rng = Prng::new(run.settings.seed, "client", number.into());
    let mut client = Client {
        run,
        number,
        rng,
        written: 0,
        seen: BTreeMap::new(),
        session: None,
        locked: None,
        gives_up: false,
    };
    let mut connection = run.connect(number as usize);
    // All clients wake at the same moments, so that their requests overlap however fast the cluster is.
    let period = u64::from(run.settings.clients) * 1_000_000_000 / u64::from(run.settings.rate);
    while run
        .pause(Duration::from_nanos(period - run.now() % period))
        .await
    {
        let (key, action) = client.choose();
        let operation = run.perform(number, &mut connection, key, action).await;
        client.learn(&operation);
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
    fn key(&mut self) -> Arc<str> {
        self.run.key(self.rng.below(self.run.settings.keys.into()))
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
                Action::on_key(&key, [Verb::Read(None), Verb::ReadHolder(None)])
            }
            (LiveWorkload::Locks, _) => return self.lock(key),
            (LiveWorkload::Transactions, None | Some(Mode::Consistent))
                if self.rng.chance(400_000) =>
            {
                self.transaction(&key, reads_only.is_some())
            }
            (_, Some(mode)) => Action::Get { mode },
            _ if self.rng.chance(350_000) => Action::Get {
                mode: self.rng.weighted([
                    (2, Mode::Default),
                    (1, Mode::Consistent),
                    (1, Mode::Stale),
                ]),
            },
            (LiveWorkload::Keys | LiveWorkload::Transactions, None) => self.write(&key),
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

    fn lock(&mut self, key: Arc<str>) -> (Arc<str>, Action) {
        self.gives_up |= self.rng.chance(3_000);
        let (key, verbs) = match (self.session.clone(), self.locked.take()) {
            // A session also ends with its node, which autopilot may remove.
            (None, _) => (
                "(new)".into(),
                vec![Verb::CreateSession(SessionRules {
                    expires: true,
                    deletes: false,
                })],
            ),
            (Some(id), _) if self.gives_up => (id, vec![Verb::DestroySession]),
            (Some(id), Some(held)) => (held, vec![Verb::Release(id), Verb::Put(self.value())]),
            (Some(id), None) if self.rng.chance(100_000) => {
                (key, vec![Verb::Release(id), Verb::Put(self.value())])
            }
            (Some(id), None) => (key, vec![Verb::Acquire(id), Verb::Put(self.value())]),
        };
        (key.clone(), Action::on_key(&key, verbs))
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
                        Verb::Acquire(_) => self.locked = Some(key.clone()),
                        _ => {}
                    }
                }
            }
            Outcome::Failed | Outcome::Unknown => self.gives_up = true,
            Outcome::Read { .. } | Outcome::Wrote { .. } => {}
        }
    }
}
