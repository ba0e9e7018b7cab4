//! The machine's pending actions, and the requests that are due or in flight.

use super::{KubeFailure, KubeResponse, SyncAction, SyncError, SyncNotice, SyncRequestId};
use muster_client::message::HttpRequest;
use muster_model::{Backoff, Instant};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::VecDeque;
use std::time::Duration;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
const MAX_DRY_RUN_FAILURES: u32 = 3;

/// A page, or one event of a watch.
const MAX_BUFFERED_BYTES: usize = 128 << 20;

#[derive(Debug)]
pub(super) struct SyncOutbox {
    pub actions: VecDeque<SyncAction>,
    /// Set once the sync must end.
    pub error: Option<SyncError>,
    is_dry_run: bool,
    last_id: u64,
    rng: ChaCha8Rng,
}

impl SyncOutbox {
    pub(super) fn new(seed: u64, is_dry_run: bool) -> SyncOutbox {
        SyncOutbox {
            actions: VecDeque::new(),
            error: None,
            is_dry_run,
            last_id: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    pub(super) fn log(&mut self, text: String) {
        let notice = SyncNotice::Progress(text);
        self.actions.push_back(SyncAction::Log(notice));
    }

    pub(super) fn warn(&mut self, text: String) {
        let notice = SyncNotice::Problem(text);
        self.actions.push_back(SyncAction::Log(notice));
    }

    fn next_id(&mut self) -> SyncRequestId {
        self.last_id += 1;
        SyncRequestId(self.last_id)
    }

    /// Sends a request to the agent.
    pub(super) fn call(&mut self, (request, timeout): (HttpRequest, Duration)) -> SyncRequestId {
        let id = self.next_id();
        self.actions
            .push_back(SyncAction::Catalog(id, request, timeout));
        id
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestProgress {
    Idle,
    Due(Instant),
    Sent(SyncRequestId),
}

/// A sequence of requests, of which one at a time is in flight.
#[derive(Debug)]
pub(super) struct RequestSlot {
    state: RequestProgress,
    backoff: Backoff,
    /// The last failure that was logged.
    problem: Option<String>,
    /// What has arrived of the API server's response.
    pub body: Vec<u8>,
}

impl RequestSlot {
    pub(super) fn new() -> RequestSlot {
        RequestSlot {
            state: RequestProgress::Idle,
            backoff: RETRY_BACKOFF,
            problem: None,
            body: Vec::new(),
        }
    }

    /// Whether the next request may be sent.
    pub(super) fn is_free(&mut self, now: Instant) -> bool {
        if self.due().is_some_and(|at| at <= now) {
            self.state = RequestProgress::Idle;
        }
        self.is_idle()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state == RequestProgress::Idle
    }

    pub(super) fn due(&self) -> Option<Instant> {
        match self.state {
            RequestProgress::Due(at) => Some(at),
            RequestProgress::Idle | RequestProgress::Sent(_) => None,
        }
    }

    pub(super) fn awaits(&self, id: SyncRequestId) -> bool {
        self.state == RequestProgress::Sent(id)
    }

    pub(super) fn ask_api(&mut self, target: String, outbox: &mut SyncOutbox) {
        assert!(self.is_idle());

        let id = outbox.next_id();
        outbox.actions.push_back(SyncAction::Api(id, target));
        self.state = RequestProgress::Sent(id);
    }

    pub(super) fn ask_agent(&mut self, call: (HttpRequest, Duration), outbox: &mut SyncOutbox) {
        assert!(self.is_idle());
        self.state = RequestProgress::Sent(outbox.call(call));
    }

    /// Collects a response of the API server. Returns the rest of its body once that is complete.
    pub(super) fn collect(&mut self, part: KubeResponse) -> Result<Option<Vec<u8>>, KubeFailure> {
        match part {
            KubeResponse::Opened => Ok(None),
            KubeResponse::Chunk(bytes) if self.body.len() + bytes.len() > MAX_BUFFERED_BYTES => {
                Err(format!("a page or an event exceeds {MAX_BUFFERED_BYTES} bytes").into())
            }
            KubeResponse::Chunk(bytes) => {
                self.body.extend(bytes);
                Ok(None)
            }
            KubeResponse::Ended => {
                self.finish();
                Ok(Some(std::mem::take(&mut self.body)))
            }
            KubeResponse::Failed(failure) => {
                self.finish();
                Err(failure)
            }
        }
    }

    /// The response has arrived.
    pub(super) fn finish(&mut self) {
        self.state = RequestProgress::Idle;
    }

    pub(super) fn cancel(&mut self, outbox: &mut SyncOutbox) {
        if let RequestProgress::Sent(id) = self.state {
            outbox.actions.push_back(SyncAction::Cancel(id));
        }
        self.state = RequestProgress::Idle;
        self.body = Vec::new();
    }

    pub(super) fn wait_until(&mut self, at: Instant) {
        self.state = RequestProgress::Due(at);
    }

    /// Delays the next request, for longer each time.
    pub(super) fn back_off(&mut self, now: Instant, at_least: Duration, outbox: &mut SyncOutbox) {
        self.cancel(outbox);

        let delay = self.backoff.next_delay(outbox.rng.random());
        self.wait_until(now + delay.max(at_least.min(MAX_RETRY_AFTER)));
    }

    /// Backs off, and logs `problem` unless it was the last one.
    pub(super) fn fail(
        &mut self,
        now: Instant,
        problem: String,
        at_least: Duration,
        outbox: &mut SyncOutbox,
    ) {
        self.back_off(now, at_least, outbox);

        if !outbox.is_dry_run {
            if self.problem.as_ref() != Some(&problem) {
                outbox.warn(format!("{problem}. Retrying"));
            }
            self.problem = Some(problem);
        } else if self.backoff.failures() >= MAX_DRY_RUN_FAILURES {
            outbox.error = Some(SyncError::Unavailable(problem));
        }
    }

    /// Ends the backoff. Returns whether a failure had been logged.
    pub(super) fn recover(&mut self) -> bool {
        self.backoff.reset();
        self.problem.take().is_some()
    }
}

impl KubeFailure {
    /// The log's line for a failure to do `what`.
    pub(super) fn described(&self, what: &str) -> String {
        let advice = match self.status {
            Some(401) => ". Check the token or certificate for the API server",
            Some(403) => ". Bind the ClusterRole muster-sync to this account",
            _ => "",
        };
        format!("cannot {what}: {}{advice}", self.reason)
    }
}
