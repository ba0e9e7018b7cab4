//! A client that writes some keys in one transaction, always the same value into all of them, and reads them in one.
//!
//! Since nobody writes one without the others, they are one register with one version, and the history of transactions
//! is checked as that register's, whichever of the keys a condition names.

use super::recorder::{LocksRecorder, now};
use crate::harness::workload::txn::{self, TxnResponse};
use crate::harness::workload::{Connection, action};
use muster_checker::{Action, Headers, Operation, Outcome as Completion};
use serde_json::Value;
use sim_plan::{Schedule, Workload};
use sim_record::{Outcome, Prng};
use std::time::Duration;

pub const PREFIX: &str = Workload::Locks.prefix();
const KEYS: [&str; 4] = ["tuple/a", "tuple/b", "tuple/c", "tuple/d"];
const TIMEOUT: Duration = Duration::from_secs(9);

/// Runs the client.
pub async fn tuple(mut schedule: Schedule, recorder: LocksRecorder) {
    let (number, mut connection) = (
        schedule.program().number,
        Connection::new(schedule.plan.servers[0]),
    );
    let (mut version, mut written) = (0, 0);
    while let Some((step, mut rng)) = schedule.next().await {
        connection.turn_to(step.agent);
        written += 1;
        let action = action(&step.op, format!("{number}-{written}").into(), version);
        let invoked = now();
        let operations = operations(&action, &mut rng);
        let response = txn::ask(&mut connection, operations, TIMEOUT).await;
        let outcome = outcome(&action, response, &recorder);
        if let Completion::Read { found, .. } = &outcome {
            version = found.as_ref().map_or(0, |found| found.modify);
        }
        let asked = connection.to().to_string().into();
        recorder.operation(Operation {
            client: number,
            asked,
            key: PREFIX.into(),
            action,
            invoked,
            outcome,
        });
    }
}

/// Builds the transaction, with its condition on a random key and in a random form.
fn operations(action: &Action, rng: &mut Prng) -> Vec<Value> {
    let chosen = rng.below(KEYS.len() as u64) as usize;
    let others = || {
        KEYS.iter()
            .enumerate()
            .filter(move |(place, _)| *place != chosen)
            .map(|(_, key)| *key)
    };
    let all = |first: Option<Value>, each: &dyn Fn(&str) -> Value| {
        first
            .into_iter()
            .chain(KEYS.iter().map(|key| each(key)))
            .collect()
    };
    match action {
        Action::Put { value } => all(None, &|key| txn::set(key, value)),
        Action::Cas { value, expect } if rng.chance(500_000) => {
            all(Some(txn::check(KEYS[chosen], *expect)), &|key| {
                txn::set(key, value)
            })
        }
        Action::Cas { value, expect } => [txn::cas(KEYS[chosen], value, *expect)]
            .into_iter()
            .chain(others().map(|key| txn::set(key, value)))
            .collect(),
        Action::Delete => all(None, &txn::delete),
        Action::DeleteCas { expect } => [txn::delete_cas(KEYS[chosen], *expect)]
            .into_iter()
            .chain(others().map(txn::delete))
            .collect(),
        Action::Transaction(_) => {
            unreachable!("the keys of a tuple are checked as one register, by single requests")
        }
        Action::Get { .. } if rng.chance(300_000) => vec![txn::show_tree(PREFIX)],
        // A subset is enough, since all keys have the same value.
        Action::Get { .. } => KEYS[chosen.min(KEYS.len() - 2)..]
            .iter()
            .map(|key| txn::show(key))
            .collect(),
    }
}

fn outcome(action: &Action, response: TxnResponse, recorder: &LocksRecorder) -> Completion {
    match (response, action.writes()) {
        (Ok(Outcome::Failed), _) => Completion::Failed,
        (Ok(Outcome::Unknown), _) => Completion::Unknown,
        (Err(message), _) => {
            recorder.malformed(message);
            Completion::Unknown
        }
        (Ok(Outcome::Ok(Some(_))), true) => Completion::Wrote {
            at: now(),
            took: true,
        },
        (Ok(Outcome::Ok(None)), true) => Completion::Wrote {
            at: now(),
            took: false,
        },
        (Ok(Outcome::Ok(None)), false) => {
            recorder.malformed("a transaction that only reads was refused".to_owned());
            Completion::Unknown
        }
        (Ok(Outcome::Ok(Some(rows))), false) => Completion::Read {
            at: now(),
            found: rows.into_iter().next().and_then(|(_, found)| found),
            headers: Headers::default(),
        },
    }
}
