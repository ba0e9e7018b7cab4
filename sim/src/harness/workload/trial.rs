//! The liveness probe after the faults: ten writes and ten consistent reads, each retried until it succeeds.

use super::client::{KvClient, RequestResult};
use super::connection::Connection;
use super::recording::HistoryRecorder;
use muster_checker::{Action, Mode};
use muster_runtime::sleep;
use sim_record::HostId;
use sim_record::observation::LivenessProbe;
use sim_world::now;
use sim_world::runtime::Sim;
use std::sync::Arc;
use std::time::Duration;

/// The number of writes, and of reads.
const EACH: usize = 10;
/// Deadline of one trial with all its attempts; slightly above the invariant's limit.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(11);
const PAUSE: Duration = Duration::from_millis(200);
/// A client number that no user has.
const CLIENT: u32 = 0;

/// Runs the trials against `agents` in turn, and records them in the history. Must be called on a user's host.
pub async fn trials(agents: &[HostId], recorder: &HistoryRecorder) -> Vec<LivenessProbe> {
    let mut trials = Vec::new();
    for number in 0..EACH * 2 {
        let key: Arc<str> = format!("trial/{}", number / 2).into();
        let connection = Connection::for_probes(agents[number % agents.len()]);
        let kv_client = KvClient {
            client: CLIENT,
            connection,
            recorder: recorder.clone(),
            timeout: GIVEN_UP_AFTER,
        };
        trials.push(one(kv_client, &key, number).await);
    }
    trials
}

async fn one(mut kv_client: KvClient, key: &Arc<str>, number: usize) -> LivenessProbe {
    let writes = number.is_multiple_of(2);
    let what = if writes { "put" } else { "get?consistent" };
    let what = format!("{what} {key} at {}", kv_client.connection.to());
    let (invoked, given_up) = (now(), now() + GIVEN_UP_AFTER.as_nanos() as u64);
    for attempt in 0.. {
        let action = match writes {
            true => Action::Put {
                value: format!("0-{number}-{attempt}").into(),
            },
            false => Action::Get {
                mode: Mode::Consistent,
            },
        };
        kv_client.timeout = Duration::from_nanos(given_up - now());
        let went = kv_client.single(key, action).await;
        let succeeded = match went {
            RequestResult::Answered(found, _) => writes || found.is_some(),
            RequestResult::Failed => false,
        };
        if succeeded {
            return LivenessProbe {
                what,
                invoked,
                succeeded: Some(now()),
            };
        }
        sleep::<Sim>(PAUSE).await;
        if now() >= given_up {
            break;
        }
    }
    LivenessProbe {
        what,
        invoked,
        succeeded: None,
    }
}
