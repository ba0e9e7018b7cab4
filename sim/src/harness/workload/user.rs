//! One user: runs its planned operations, and remembers the versions that it saw.

use super::client::{KvClient, Listing, RequestResult};
use super::{Connection, HistoryRecorder};
use muster_checker::{Action, Mode};
use muster_model::Index;
use sim_plan::{Job, Op, Schedule};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How often a conditional request deliberately names a wrong version, in parts per million.
const MISTAKEN: u32 = 200_000;

/// Runs a user. `keys` are those of all users.
pub async fn live(mut schedule: Schedule, keys: Vec<Arc<str>>, recorder: HistoryRecorder) {
    let Job::User(timeout) = schedule.program().job else {
        unreachable!("plans are checked for their kinds of programs")
    };
    let client = schedule.program().number;
    let mut kv_client = KvClient {
        client,
        connection: Connection::new(schedule.plan.servers[0]),
        recorder,
        timeout,
    };
    // The last `ModifyIndex` (0: absent) and `X-Consul-Index` seen of each key.
    let mut seen: BTreeMap<Arc<str>, (Index, Index)> = BTreeMap::new();
    let mut asked = 0;
    while let Some((step, mut rng)) = schedule.next().await {
        kv_client.connection.turn_to(step.agent);
        asked += 1;
        let Some(key) = step.op.keys().first() else {
            kv_client
                .list(
                    &keys,
                    if step.op == Op::List {
                        Listing::Entries
                    } else {
                        Listing::Keys
                    },
                )
                .await;
            continue;
        };
        let (version, index) = seen.get(key).copied().unwrap_or((0, 1));
        let expect = if rng.chance(MISTAKEN) {
            version / 2
        } else {
            version
        };
        let went = match step.op {
            Op::Watch(_, wait) => kv_client.watch(key, index, wait).await,
            _ => {
                kv_client
                    .single(
                        key,
                        action(&step.op, format!("{client}-{asked}").into(), expect),
                    )
                    .await
            }
        };
        if let RequestResult::Answered(found, headers) = went
            && headers.index > 0
        {
            seen.insert(
                key.clone(),
                (found.map_or(0, |found| found.modify), headers.index),
            );
        }
    }
}

/// The request of an operation on one key, with the value to write and the version to expect if it needs them.
pub fn action(op: &Op, value: Arc<str>, expect: Index) -> Action {
    match op {
        Op::Put(_) => Action::Put { value },
        Op::Cas(_) => Action::Cas { value, expect },
        Op::Get(_) => Action::Get {
            mode: Mode::Default,
        },
        Op::GetConsistent(_) => Action::Get {
            mode: Mode::Consistent,
        },
        Op::GetStale(_) => Action::Get { mode: Mode::Stale },
        Op::Delete(_) => Action::Delete,
        Op::DeleteCas(_) => Action::DeleteCas {
            expect: expect.max(1),
        },
        _ => unreachable!("plans are checked for the operations of their programs"),
    }
}
