//! Blocking queries at Consul. Those with equal token, path and index share one *round*: a short blocking query, or a
//! poll if no connection is free.
//!
//! A response may be older than a write that was acknowledged while it was in transit. So a client takes only the
//! response of a round that began after its own request. A response that it cannot take is followed by another round.

use super::client::{ConsulClient, ConsulError};
use super::connections::RequestClass;
use crate::rules::exchange::{ConsulIndex, ConsulRequest, ConsulResponse};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use muster_model::{Instant, Secret, SecretDigest};
use muster_runtime::{Runtime, sleep, timeout};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// An abandoned query occupies a connection for this long.
const ROUND_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type RoundFuture = BoxFuture<'static, Result<ConsulResponse, ConsulError>>;

/// Without an index, it is a plain read.
type RoundKey = (Option<SecretDigest>, String, Option<ConsulIndex>);

#[derive(Default)]
struct WatchRounds {
    begun: u64,
    /// Each with its number. A round ends with its last client.
    running: BTreeMap<RoundKey, (u64, WeakShared<RoundFuture>)>,
}

#[derive(Default, Clone)]
pub(super) struct SharedWatches(Arc<Mutex<WatchRounds>>);

/// Removes a round from the table when it completes or is dropped.
struct RoundEntry {
    watches: SharedWatches,
    key: RoundKey,
    number: u64,
}

impl Drop for RoundEntry {
    fn drop(&mut self) {
        let mut rounds = self.watches.rounds();
        if rounds
            .running
            .get(&self.key)
            .is_some_and(|(number, _)| *number == self.number)
        {
            rounds.running.remove(&self.key);
        }
    }
}

impl SharedWatches {
    fn rounds(&self) -> MutexGuard<'_, WatchRounds> {
        self.0.lock().expect("no panic while held")
    }

    /// Waits until the response to `request` has another index than `index`, or until `deadline`.
    pub async fn wait<R: Runtime>(
        &self,
        consul: &Arc<ConsulClient<R>>,
        token: Option<&Secret>,
        request: &ConsulRequest,
        index: ConsulIndex,
        deadline: Instant,
    ) -> Result<ConsulResponse, ConsulError> {
        let arrived = self.rounds().begun;
        let mut unchanged = None;

        loop {
            let (number, round) = self.join(consul, token, request, Some(index));
            let Ok(outcome) = timeout::<R, _>(deadline.since(R::now()), round).await else {
                break;
            };
            match outcome {
                _ if number <= arrived => {}
                Ok(response) if response.index == Some(index) => unchanged = Some(response),
                Ok(response) if response.is_rate_limited() => {}
                Err(ConsulError::Busy) => {}
                outcome => return outcome,
            }
            if R::now() >= deadline {
                break;
            }
        }

        if let Some(response) = unchanged {
            return Ok(response);
        }
        loop {
            let (number, round) = self.join(consul, token, request, None);
            let outcome = round.await;
            if number > arrived {
                return outcome;
            }
        }
    }

    fn join<R: Runtime>(
        &self,
        consul: &Arc<ConsulClient<R>>,
        token: Option<&Secret>,
        request: &ConsulRequest,
        index: Option<ConsulIndex>,
    ) -> (u64, Shared<RoundFuture>) {
        let key = (token.map(|it| *it.digest()), request.target.clone(), index);

        let mut rounds = self.rounds();
        if let Some((number, round)) = rounds.running.get(&key)
            && let Some(round) = round.upgrade()
        {
            return (*number, round);
        }

        rounds.begun += 1;
        let number = rounds.begun;
        let entry = RoundEntry {
            watches: self.clone(),
            key: key.clone(),
            number,
        };
        let (consul, token, request) = (consul.clone(), token.cloned(), request.clone());

        let round = async move {
            let _entry = entry;
            run_round(&consul, token.as_ref(), &request, index).await
        };
        let round = round.boxed().shared();
        let weak = round.downgrade().expect("it has not been polled");
        rounds.running.insert(key, (number, weak));
        (number, round)
    }
}

async fn run_round<R: Runtime>(
    consul: &ConsulClient<R>,
    token: Option<&Secret>,
    request: &ConsulRequest,
    index: Option<ConsulIndex>,
) -> Result<ConsulResponse, ConsulError> {
    let next_round = R::now() + POLL_INTERVAL;
    let deadline = R::now() + ROUND_WAIT / 2;

    let Some(index) = index else {
        return consul
            .send_as(
                token,
                request,
                RequestClass::Ordinary,
                Duration::ZERO,
                deadline,
            )
            .await;
    };
    let response = match consul.budget.try_watch(ROUND_WAIT) {
        Some(slot) => {
            let response = consul.watch(token, request, index, ROUND_WAIT).await;
            if !matches!(response, Err(ConsulError::Lost(_))) {
                slot.release();
            }
            response?
        }
        None => {
            consul
                .send_as(token, request, RequestClass::Poll, Duration::ZERO, deadline)
                .await?
        }
    };

    if response.index == Some(index) || response.is_rate_limited() {
        sleep::<R>(next_round.since(R::now())).await;
    }
    Ok(response)
}
