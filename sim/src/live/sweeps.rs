//! Passes over the keys of a check: reading them after all servers were killed, and removing them.

use super::clients::read_of;
use super::{Api, FORMS_WITHIN, LiveProblem, LiveRun, TICK, consul, etcd};
use std::ops::RangeInclusive;
use std::time::Instant;
use tokio::time::sleep;

/// Reads each key of these generations into the history, where a lost write shows. Returns the number of keys.
pub(super) async fn read_keys(
    run: &LiveRun<'_>,
    generations: RangeInclusive<u32>,
) -> Result<usize, LiveProblem> {
    let settings = run.settings;
    // Clients are numbered from 0, and the discovery workload has one for each key.
    let client = settings.clients.max(settings.keys);
    let keys = generations
        .flat_map(|generation| (0..settings.keys).map(move |number| run.key(generation, number)));

    let mut agent = 0;
    let mut connection = run.connect(agent);
    let mut count = 0;
    for key in keys {
        let began = Instant::now();
        loop {
            let action = read_of(settings.workload, &key);
            let read = run.perform(client, &mut connection, key.clone(), action);
            if read.await.returned().is_some() {
                break;
            }
            if began.elapsed() > FORMS_WITHIN {
                return Err(LiveProblem::Broken(format!(
                    "key {key} cannot be read {FORMS_WITHIN:?} after all servers were restarted: {}",
                    run.last_failure.borrow()
                )));
            }

            agent += 1;
            connection = run.connect(agent);
            sleep(4 * TICK).await;
        }
        count += 1;
    }
    Ok(count)
}

/// Removes everything below the prefix, which no other check shares.
pub(super) async fn remove_keys(run: &LiveRun<'_>) {
    let prefix = &run.settings.prefix;
    for agent in 0..run.endpoints.len() {
        let mut connection = run.connect(agent);
        let removed = match run.settings.api {
            Api::Consul => consul::delete_tree(&mut connection, prefix).await,
            Api::Etcd => etcd::delete_tree(&mut connection, prefix).await,
        };
        if removed.is_ok() {
            return;
        }
    }

    run.remark(&format!(
        "the keys below {prefix} could not be removed; delete them when the cluster serves"
    ));
}
