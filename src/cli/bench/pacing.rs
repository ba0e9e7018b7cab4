//! Sends requests on schedule, and measures their latency without coordinated omission.
//!
//! A client that waits for a stalled server sends nothing meanwhile, so the stall would count as one slow request. At
//! a fixed rate, latency therefore counts from the time when a request was due. A closed loop has no schedule, so the
//! requests that a stall displaced are added afterwards, at the client's mean interval.

use super::workload::LoadClient;
use futures_util::future::join_all;
use hdrhistogram::Histogram;
use muster_model::Instant;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Runtime, sleep};
use serde::Serialize;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Keeps a closed loop from spinning on a refused connection.
const ERROR_PAUSE: Duration = Duration::from_millis(10);
/// How long after the end a request that was due may still be sent: timers fire late.
const GRACE: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const BAR_WIDTH: usize = 24;

#[derive(Clone, Copy)]
pub(super) struct LoadShape {
    pub duration: Duration,
    /// Requests per second of all clients; `None` is a closed loop.
    pub rate: Option<u64>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LoadResult {
    pub seconds: f64,
    pub target_rate: Option<u64>,
    /// Those that succeeded.
    pub requests: u64,
    pub requests_per_second: f64,
    pub errors: u64,
    pub first_error: Option<String>,
    /// Those that were due, but still waited for a connection at the end.
    pub unsent: u64,
    pub p50_millis: f64,
    pub p99_millis: f64,
    pub p999_millis: f64,
    pub max_millis: f64,
}

struct LoadRun {
    shape: LoadShape,
    clients: u64,
    began: Instant,
    is_interrupted: AtomicBool,
    /// The latencies are in microseconds, and include those of failed requests.
    recorded: Mutex<(LoadResult, Histogram<u64>)>,
}

/// Runs the load until its end or until `interrupted`, and then awaits the requests in flight.
pub(super) async fn measure(
    shape: LoadShape,
    clients: Vec<LoadClient>,
    interrupted: impl Future<Output = ()>,
) -> LoadResult {
    let recorded = Mutex::new((
        LoadResult::default(),
        Histogram::new(3).expect("3 significant digits are supported"),
    ));
    let run = Arc::new(LoadRun {
        shape,
        clients: clients.len() as u64,
        began: Tokio::now(),
        is_interrupted: AtomicBool::new(false),
        recorded,
    });
    let tasks = join_all(
        clients
            .into_iter()
            .zip(0..)
            .map(|(client, number)| Tokio::spawn(run.clone().drive(client, number))),
    );
    let stop = async {
        interrupted.await;
        run.is_interrupted.store(true, Ordering::Relaxed);
    };
    tokio::select! {
        biased;
        _ = tasks => print_progress(""),
        _ = futures_util::future::join(stop, run.show_progress()) => {}
    }
    let (elapsed, (counts, latencies)) = (Tokio::now().since(run.began), &mut *run.recorded());
    if shape.rate.is_none() {
        *latencies = latencies.clone_correct(
            (elapsed.as_micros() as u64 * run.clients / latencies.len().max(1)).max(1),
        );
    }
    let [p50_millis, p99_millis, p999_millis, max_millis] =
        [0.5, 0.99, 0.999, 1.0].map(|share| latencies.value_at_quantile(share) as f64 / 1_000.0);
    let (seconds, requests_per_second) = (
        elapsed.as_secs_f64(),
        counts.requests as f64 / elapsed.as_secs_f64(),
    );
    LoadResult {
        seconds,
        target_rate: shape.rate,
        requests_per_second,
        p50_millis,
        p99_millis,
        p999_millis,
        max_millis,
        ..std::mem::take(counts)
    }
}

fn print_progress(line: &str) {
    if io::stderr().is_terminal() {
        _ = write!(io::stderr(), "\r{line}\x1b[K");
    }
}

impl LoadRun {
    fn recorded(&self) -> MutexGuard<'_, (LoadResult, Histogram<u64>)> {
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn due(&self, request: u64) -> Option<Instant> {
        self.shape
            .rate
            .map(|rate| self.began + Duration::from_secs_f64(request as f64 / rate as f64))
    }

    /// Sends every request whose number is `first` modulo the number of clients.
    async fn drive(self: Arc<Self>, mut client: LoadClient, first: u64) {
        let (end, mut free_at) = (self.began + self.shape.duration, self.began);
        for request in (first..).step_by(self.clients as usize) {
            let mut now = Tokio::now();
            let due = self.due(request).unwrap_or(now);
            while now < due.min(end) && !self.is_interrupted.load(Ordering::Relaxed) {
                Tokio::sleep_until(due.min(end).min(now + PROGRESS_INTERVAL)).await;
                now = Tokio::now();
            }
            if due >= end || now > end + GRACE || self.is_interrupted.load(Ordering::Relaxed) {
                return self.record_unsent(request, now.min(end), now);
            }
            let sent = client.send(request).await;
            // When the response would have arrived with a perfect timer. The real one is up to 2 ms late.
            free_at = free_at.max(due) + Tokio::now().since(now);
            if !self.record(free_at.since(due), sent) && self.shape.rate.is_none() {
                sleep::<Tokio>(ERROR_PAUSE).await;
            }
        }
    }

    fn record(&self, latency: Duration, sent: Result<(), String>) -> bool {
        let (counts, latencies) = &mut *self.recorded();
        _ = latencies.record(latency.as_micros() as u64);
        *if sent.is_ok() {
            &mut counts.requests
        } else {
            &mut counts.errors
        } += 1;
        sent.map_err(|error| counts.first_error.get_or_insert(error))
            .is_ok()
    }

    /// Counts a client's requests from `next` that were due before `end`, each with its wait so far.
    fn record_unsent(&self, next: u64, end: Instant, now: Instant) {
        let all =
            (self.shape.rate.unwrap_or(0) as f64 * end.since(self.began).as_secs_f64()) as u64;
        let (unsent, (counts, latencies)) = (
            all.saturating_sub(next).div_ceil(self.clients),
            &mut *self.recorded(),
        );
        counts.unsent += unsent;
        let batch = unsent.div_ceil(1_000).max(1);
        for skipped in (0..unsent).step_by(batch as usize) {
            let wait = now.since(self.due(next + skipped * self.clients).unwrap_or(now));
            _ = latencies.record_n(wait.as_micros() as u64, batch.min(unsent - skipped));
        }
    }

    async fn show_progress(&self) {
        loop {
            sleep::<Tokio>(PROGRESS_INTERVAL).await;
            let (seconds, recorded) = (
                Tokio::now().since(self.began).as_secs_f64(),
                self.recorded(),
            );
            let (share, rate, errors) = (
                (seconds / self.shape.duration.as_secs_f64()).min(1.0),
                recorded.0.requests as f64 / seconds,
                recorded.0.errors,
            );
            drop(recorded);
            let bar = "#".repeat((share * BAR_WIDTH as f64) as usize);
            print_progress(&format!(
                "[{bar:-<BAR_WIDTH$}] {:3.0} %  {rate:.0} requests/s  {errors} errors",
                share * 100.0
            ));
        }
    }
}
