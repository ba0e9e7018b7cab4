//! One replica: how it gets the node and the lock, and the order of its requests to the agent.
//!
//! ```text
//! Identify → Probe → ReadNode ⇄ WriteNode
//!    ▲            ▲     ▼
//!    │ new holder │ CreateSession → Lock → ReadServices → ReadChecks → Write ⇄ VerifyLock
//!    └──────── AwaitLock ◄──────────┘ ▲         ▲                        │          │
//!                                     │         └───────── resync ───────┤          │
//!                                     └───────────────── any failure ────┴──────────┘
//! ```

use super::calls::{self, LockEntry, NodeListing, TxnOutcome};
use super::objects::{IDENTITY_PATH, KubeResource, cluster_id};
use super::options::SyncOptions;
use super::outbox::{RequestSlot, SyncOutbox};
use super::rows::ListedRow;
use super::tenure::SyncTenure;
use super::writer::WriteBatch;
use super::{KubeResponse, SyncAction, SyncEnd, SyncEvent, SyncRequestId, ownership};
use muster_client::message::{HttpResponse, unexpected};
use muster_model::{Deadline, ErrorKind, Instant, Machine};
use serde_json::Value;
use std::time::Duration;

/// A service that the catalog has refused is tried again this soon, since its token may have been corrected.
const RETRY_REFUSED: Duration = Duration::from_secs(30);

/// Without writes, a restore or a deleted key is noticed within this time.
const VERIFY_INTERVAL: Duration = Duration::from_secs(5);

/// The request that is next, or in flight.
#[derive(Debug)]
enum SyncStep {
    Identify,
    /// Only a replica that may list each resource competes for the lock.
    Probe(usize),
    ReadNode,
    WriteNode(Value),
    CreateSession,
    Lock,
    AwaitLock {
        /// 0 in the first read.
        index: u64,
        /// Why the lock was not acquired.
        reason: String,
    },
    ReadServices,
    ReadChecks(Vec<ListedRow>),
    Write(Option<WriteBatch>),
    VerifyLock,
    /// Destroys the session, in a graceful shutdown.
    Release,
    Ended,
}

impl SyncStep {
    /// Completes "cannot".
    fn purpose(&self) -> &'static str {
        match self {
            SyncStep::Identify => "read the namespace kube-system",
            SyncStep::Probe(_) => "list Services, EndpointSlices and Nodes",
            SyncStep::ReadNode | SyncStep::ReadServices | SyncStep::ReadChecks(_) => {
                "read the catalog"
            }
            SyncStep::WriteNode(_) => "register the node",
            SyncStep::CreateSession => "create a session",
            SyncStep::Lock | SyncStep::AwaitLock { .. } => "acquire the lock",
            SyncStep::VerifyLock => "read the lock",
            SyncStep::Write(_) => "write to the catalog",
            SyncStep::Release | SyncStep::Ended => "release the lock",
        }
    }
}

/// One replica of the sync.
#[derive(Debug)]
pub struct CatalogSync {
    options: SyncOptions,
    outbox: SyncOutbox,
    step: SyncStep,
    /// For the requests of `step`.
    slot: RequestSlot,
    /// The Kubernetes cluster's ID, once it is known.
    cluster: String,
    session: Option<String>,
    /// The other replica's session that was last seen to hold the lock.
    holder: Option<String>,
    renewal: RequestSlot,
    /// Counts the writes of the lock's key.
    sequence: u64,
    /// A dry run has one without the lock.
    tenure: Option<Box<SyncTenure>>,
}

impl CatalogSync {
    /// A replica whose first request is due `now`. `seed` is for the jitter of retries.
    pub fn new(options: SyncOptions, seed: u64, now: Instant) -> CatalogSync {
        let mut slot = RequestSlot::new();
        slot.wait_until(now);

        CatalogSync {
            outbox: SyncOutbox::new(seed, options.is_dry_run),
            options,
            step: SyncStep::Identify,
            slot,
            cluster: String::new(),
            session: None,
            holder: None,
            renewal: RequestSlot::new(),
            sequence: 0,
            tenure: None,
        }
    }

    /// Sends whatever is due.
    fn advance(&mut self, now: Instant) {
        if let Some(error) = self.outbox.error.take() {
            self.resign();
            self.end(SyncEnd::Failed(error));
        }
        if matches!(self.step, SyncStep::Release | SyncStep::Ended) {
            return;
        }

        if let Some(session) = &self.session
            && self.renewal.is_free(now)
        {
            let call = calls::renew_session(&self.options, session);
            self.renewal.ask_agent(call, &mut self.outbox);
        }
        for reflector in self.tenure.iter_mut().flat_map(|it| &mut it.reflectors) {
            reflector.advance(now, &mut self.outbox);
        }
        if self.slot.is_free(now) {
            self.send(now);
        }
    }

    fn send(&mut self, now: Instant) {
        let options = &self.options;
        let session = self.session.as_deref().unwrap_or_default();

        let call = match &self.step {
            SyncStep::Identify => {
                return self
                    .slot
                    .ask_api(IDENTITY_PATH.to_owned(), &mut self.outbox);
            }
            SyncStep::Probe(place) => {
                let target = format!("{}?limit=1", KubeResource::ALL[*place].path());
                return self.slot.ask_api(target, &mut self.outbox);
            }
            SyncStep::ReadNode => calls::read_node(options),
            SyncStep::WriteNode(node) => calls::write_node(options, node),
            SyncStep::CreateSession => calls::create_session(options),
            SyncStep::Lock => {
                self.sequence += 1;
                calls::lock(options, session, self.sequence)
            }
            SyncStep::AwaitLock { index, .. } => calls::await_lock(options, *index),
            SyncStep::ReadServices => {
                let tenure = self.tenure.as_mut().expect("only a holder reads");
                tenure.read_timeout.begin(now);
                calls::read_services(options, tenure.read_timeout.current(options))
            }
            SyncStep::ReadChecks(_) => {
                let tenure = self.tenure.as_ref().expect("only a holder reads");
                calls::read_checks(options, tenure.read_timeout.current(options))
            }
            SyncStep::Write(_) => return self.write(now),
            SyncStep::VerifyLock => {
                let tenure = self.tenure.as_ref().expect("only a holder verifies");
                calls::verify_lock(options, tenure.lock.modify_index)
            }
            SyncStep::Release | SyncStep::Ended => unreachable!("nothing follows them"),
        };
        self.slot.ask_agent(call, &mut self.outbox);
    }

    fn write(&mut self, now: Instant) {
        let tenure = self.tenure.as_mut().expect("only a holder writes");

        if self.options.is_dry_run {
            if tenure.is_listed() {
                let changes = tenure.writer.plan(&self.options, &tenure.mirror);
                self.end(SyncEnd::Planned(changes));
            }
            return;
        }

        // A backlog comes first, so that slow reads cannot starve it.
        if let Some(batch) = tenure.next_batch(&self.options, &mut self.outbox) {
            let session = self.session.as_deref().expect("a holder has one");
            let index = tenure.lock.modify_index;
            self.sequence += 1;
            let call = calls::write(&self.options, (session, self.sequence), index, &batch.ops);

            self.slot.ask_agent(call, &mut self.outbox);
            self.step = SyncStep::Write(Some(batch));
        } else if tenure.resync_at <= now {
            self.step = SyncStep::ReadServices;
            self.send(now);
        } else if tenure.verify_at <= now {
            self.step = SyncStep::VerifyLock;
            self.send(now);
        }
    }

    fn recover(&mut self) {
        if self.slot.recover() {
            self.outbox.log("requests succeed again".to_owned());
        }
    }

    fn handle_api(&mut self, now: Instant, id: SyncRequestId, part: KubeResponse) {
        if self.slot.awaits(id) {
            return self.probe(now, part);
        }
        let Some(tenure) = &mut self.tenure else {
            return;
        };

        let (cluster, options) = (&self.cluster, &self.options);
        if let Some(reason) = tenure.reflect(now, (id, part), cluster, options, &mut self.outbox) {
            self.outbox.warn(format!(
                "releasing the lock, because {reason}. The instances stay as they are"
            ));
            self.resign();
            self.start_over(now);
        }
    }

    fn probe(&mut self, now: Instant, part: KubeResponse) {
        let body = self.slot.collect(part).transpose();
        let Some(body) = body else { return };

        let next = body.and_then(|body| match self.step {
            SyncStep::Probe(place) if place + 1 == KubeResource::ALL.len() => {
                Ok(SyncStep::ReadNode)
            }
            SyncStep::Probe(place) => Ok(SyncStep::Probe(place + 1)),
            _ => {
                self.cluster = cluster_id(&body)?;
                Ok(SyncStep::Probe(0))
            }
        });

        match next {
            Ok(next) => self.step = next,
            Err(failure) => {
                let problem = failure.described(self.step.purpose());
                self.slot
                    .fail(now, problem, failure.retry_after, &mut self.outbox);
                self.step = SyncStep::Identify;
            }
        }
    }

    fn handle_response(&mut self, now: Instant, response: Result<HttpResponse, String>) {
        self.slot.finish();

        // If the response leads nowhere, this step is next.
        let fallback = match &self.step {
            SyncStep::Release => return self.end(SyncEnd::Stopped),
            SyncStep::ReadServices | SyncStep::ReadChecks(_) => SyncStep::ReadServices,
            SyncStep::VerifyLock => SyncStep::Write(None),
            SyncStep::Lock | SyncStep::Write(_) if self.tenure.is_some() => SyncStep::Lock,
            _ => SyncStep::Identify,
        };
        let step = std::mem::replace(&mut self.step, fallback);
        let purpose = step.purpose();

        if matches!(self.step, SyncStep::ReadServices) && response.is_err() {
            let tenure = self.tenure.as_mut().expect("only a holder reads");
            tenure.read_timeout.fail(now);
        }

        let handled = response.and_then(|response| match step {
            SyncStep::ReadNode => self.handle_node(&response),
            SyncStep::WriteNode(_) => self.handle_claim(&response),
            SyncStep::CreateSession => self.handle_session(now, &response),
            SyncStep::Lock => self.handle_lock(&response),
            SyncStep::AwaitLock { index, reason } => self.handle_holder(index, reason, &response),
            SyncStep::ReadServices => self.handle_services(now, &response),
            SyncStep::ReadChecks(rows) => self.handle_checks(now, rows, &response),
            SyncStep::Write(Some(batch)) => self.handle_write(now, batch, &response),
            SyncStep::VerifyLock => self.handle_verification(now, &response),
            _ => Ok(()),
        });
        if let Err(reason) = handled {
            let problem = format!("cannot {purpose}: {reason}");
            self.slot
                .fail(now, problem, Duration::ZERO, &mut self.outbox);
        }
    }

    fn handle_node(&mut self, response: &HttpResponse) -> Result<(), String> {
        let outcome = TxnOutcome::of(response)?;

        match ownership::claim(&self.options, &self.cluster, outcome.node()?) {
            Err(error) => self.outbox.error = Some(error),
            Ok(_) if self.options.is_dry_run => {
                self.tenure = Some(SyncTenure::new(LockEntry::default()).into());
                self.step = SyncStep::ReadServices;
            }
            Ok(Some(node)) => self.step = SyncStep::WriteNode(node),
            Ok(None) if self.session.is_none() => self.step = SyncStep::CreateSession,
            Ok(None) => self.step = SyncStep::Lock,
        }
        Ok(())
    }

    fn handle_claim(&mut self, response: &HttpResponse) -> Result<(), String> {
        if let Some(failure) = TxnOutcome::of(response)?.failure() {
            return Err(failure.to_owned());
        }

        let (node, cluster) = (self.options.node.as_str(), &self.cluster);
        self.outbox.log(format!(
            "the node {node} now belongs to the Kubernetes cluster {cluster}"
        ));
        self.step = SyncStep::ReadNode;
        Ok(())
    }

    fn handle_session(&mut self, now: Instant, response: &HttpResponse) -> Result<(), String> {
        let created: Value = calls::decode(response, &[200])?;
        let id = created["ID"].as_str().ok_or("the response has no ID")?;

        self.session = Some(id.to_owned());
        self.renewal.wait_until(now + self.options.session_ttl / 3);
        self.step = SyncStep::Lock;
        Ok(())
    }

    fn handle_lock(&mut self, response: &HttpResponse) -> Result<(), String> {
        let outcome = TxnOutcome::of(response)?;
        let Some(lock) = outcome.entry().cloned() else {
            let reason = outcome.failure().unwrap_or("its key is hidden").to_owned();

            // A holder may have lost it to a takeover, which the node shows.
            self.step = match self.tenure {
                Some(_) => SyncStep::Identify,
                None => SyncStep::AwaitLock { index: 0, reason },
            };
            self.end_tenure();
            return Ok(());
        };

        match &mut self.tenure {
            Some(tenure) if tenure.lasts_until(&lock) => tenure.lock = lock,
            _ => {
                self.end_tenure();
                self.tenure = Some(SyncTenure::new(lock).into());

                let key = self.options.lock_key();
                self.outbox.log(format!("acquired the lock {key}"));
            }
        }
        self.step = SyncStep::ReadServices;
        Ok(())
    }

    fn handle_holder(
        &mut self,
        index: u64,
        reason: String,
        response: &HttpResponse,
    ) -> Result<(), String> {
        let entries: Vec<LockEntry> = match response.status {
            404 => Vec::new(),
            _ => calls::decode(response, &[200])?,
        };

        let holder = entries.first().and_then(|entry| entry.session.as_ref());
        if holder.is_none() || holder == self.session.as_ref() {
            // If it was free at once, something else has prevented the attempt.
            return if index == 0 { Err(reason) } else { Ok(()) };
        }

        // A new holder may be another cluster's, after a takeover, which the node shows.
        if holder != self.holder.as_ref() {
            self.holder = holder.cloned();
            self.step = SyncStep::ReadNode;
            return Ok(());
        }

        if index == 0 {
            let key = self.options.lock_key();
            self.slot.recover();
            self.outbox
                .log(format!("standing by: another replica holds the lock {key}"));
        }
        let index = response.index.ok_or("the response has no index")?.max(1);
        self.step = SyncStep::AwaitLock { index, reason };
        Ok(())
    }

    fn handle_services(&mut self, now: Instant, response: &HttpResponse) -> Result<(), String> {
        let listing: Option<NodeListing> = calls::decode(response, &[200])?;
        let NodeListing { node, services } = listing.unwrap_or_default();
        if response.is_filtered && self.options.is_dry_run {
            return Err("the token lacks service:read on some of the node's instances".to_owned());
        }

        match ownership::claim(&self.options, &self.cluster, node.as_ref()) {
            Err(error) => self.outbox.error = Some(error),
            Ok(Some(_)) if !self.options.is_dry_run => self.start_over(now),
            Ok(_) => self.step = SyncStep::ReadChecks(services),
        }
        Ok(())
    }

    fn handle_checks(
        &mut self,
        now: Instant,
        rows: Vec<ListedRow>,
        response: &HttpResponse,
    ) -> Result<(), String> {
        let catalog = calls::with_checks(rows, response)?;

        let tenure = self.tenure.as_mut().expect("only a holder reads");
        tenure.read_timeout.succeed(now);
        tenure.writer.load(catalog, &tenure.mirror);
        tenure.resync_at = now + self.options.resync;
        tenure.verify_at = now + VERIFY_INTERVAL;
        self.step = SyncStep::Write(None);
        Ok(())
    }

    /// After an error, the lock is acquired again and the catalog read again.
    fn handle_write(
        &mut self,
        now: Instant,
        batch: WriteBatch,
        response: &HttpResponse,
    ) -> Result<(), String> {
        let tenure = self.tenure.as_mut().expect("only a holder writes");
        let (writer, outbox) = (&mut tenure.writer, &mut self.outbox);

        let is_rejected =
            response.status >= 500 && response.error_kind() == Some(ErrorKind::Rejected);
        match response.status {
            429 => {
                writer.retry(batch);
                self.step = SyncStep::Write(None);
                return Err(unexpected(response));
            }
            status if matches!(status, 400 | 403 | 413) || is_rejected => {
                let reason = unexpected(response);
                if !writer.split(batch, status == 413, &reason, outbox) {
                    return Err(reason);
                }
            }
            _ => {
                let outcome = TxnOutcome::of(response)?;
                match outcome.failure() {
                    None => {
                        let lock = outcome.entry().ok_or("the lock's key is hidden")?;
                        writer.commit(batch, &outcome);
                        tenure.lock = lock.clone();
                        tenure.verify_at = now + VERIFY_INTERVAL;

                        self.step = SyncStep::Write(None);
                        self.recover();
                        return Ok(());
                    }
                    Some(_) if writer.blame(batch, &outcome, outbox) => {}
                    Some(failure) => return Err(failure.to_owned()),
                }
            }
        }

        if writer.refusals() > 0 {
            tenure.resync_at = tenure.resync_at.min(now + RETRY_REFUSED);
        }
        self.step = SyncStep::Write(None);
        Ok(())
    }

    fn handle_verification(&mut self, now: Instant, response: &HttpResponse) -> Result<(), String> {
        if TxnOutcome::of(response)?.failure().is_some() {
            let text = "the lock has changed, as after a restore: acquiring it again";
            self.outbox.log(text.to_owned());
            self.step = SyncStep::Lock;
            return Ok(());
        }

        let tenure = self.tenure.as_mut().expect("only a holder verifies");
        tenure.verify_at = now + VERIFY_INTERVAL;
        self.recover();
        Ok(())
    }

    fn handle_renewal(&mut self, now: Instant, response: Result<HttpResponse, String>) {
        self.renewal.finish();

        let reason = match response {
            Ok(response) if response.status == 200 => {
                self.renewal.recover();
                return self.renewal.wait_until(now + self.options.session_ttl / 3);
            }
            Ok(response) if response.status == 404 => {
                self.outbox.warn("the session has ended".to_owned());
                self.session = None;
                return self.start_over(now);
            }
            Ok(response) => unexpected(&response),
            Err(reason) => reason,
        };

        let problem = format!("cannot renew the session: {reason}");
        self.renewal
            .fail(now, problem, Duration::ZERO, &mut self.outbox);

        // A longer backoff would lose the lock to a short outage.
        let latest = now + self.options.session_ttl / 5;
        let due = self.renewal.due().map_or(latest, |at| at.min(latest));
        self.renewal.wait_until(due);
    }

    fn end_tenure(&mut self) {
        if let Some(tenure) = self.tenure.take() {
            tenure.end(&mut self.outbox);
        }
    }

    fn start_over(&mut self, now: Instant) {
        self.end_tenure();
        self.step = SyncStep::Identify;
        self.slot.back_off(now, Duration::ZERO, &mut self.outbox);
    }

    /// Gives the session up. If that request is lost, the session expires.
    fn resign(&mut self) {
        self.renewal.cancel(&mut self.outbox);

        if let Some(session) = self.session.take() {
            self.outbox.call(calls::destroy_session(&session));
        }
    }

    fn stop(&mut self) {
        self.end_tenure();
        self.renewal.cancel(&mut self.outbox);
        self.slot.cancel(&mut self.outbox);

        let Some(session) = self.session.take() else {
            return self.end(SyncEnd::Stopped);
        };
        self.step = SyncStep::Release;
        self.slot
            .ask_agent(calls::destroy_session(&session), &mut self.outbox);
    }

    fn end(&mut self, end: SyncEnd) {
        self.end_tenure();
        self.slot.cancel(&mut self.outbox);
        self.step = SyncStep::Ended;
        self.outbox.actions.push_back(SyncAction::End(end));
    }
}

impl Machine for CatalogSync {
    type Input = SyncEvent;
    type Output = SyncAction;

    fn handle(&mut self, now: Instant, event: SyncEvent) {
        assert!(self.outbox.actions.is_empty(), "outputs were not drained");

        let is_asking_api = matches!(self.step, SyncStep::Identify | SyncStep::Probe(_));
        match event {
            _ if matches!(self.step, SyncStep::Ended) => {}
            SyncEvent::Stop => self.stop(),
            SyncEvent::Api(id, _) if self.slot.awaits(id) && !is_asking_api => {}
            SyncEvent::Api(id, part) => self.handle_api(now, id, part),
            SyncEvent::Catalog(id, response) if self.renewal.awaits(id) => {
                self.handle_renewal(now, response);
            }
            SyncEvent::Catalog(id, response) if self.slot.awaits(id) => {
                self.handle_response(now, response);
            }
            SyncEvent::Catalog(..) => {}
        }
        self.advance(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        assert!(self.outbox.actions.is_empty(), "outputs were not drained");
        self.advance(now);
    }

    fn poll_output(&mut self) -> Option<SyncAction> {
        self.outbox.actions.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let tenure = self.tenure.as_deref();
        let reflectors = tenure.into_iter().flat_map(|it| &it.reflectors);

        let waits_for_changes = self.slot.is_idle() && !self.options.is_dry_run;
        let resync = tenure
            .filter(|_| waits_for_changes)
            .map(|it| it.resync_at.min(it.verify_at));

        let timers = [
            (self.slot.due(), "retry"),
            (self.renewal.due(), "renewal"),
            (reflectors.filter_map(|it| it.slot.due()).min(), "API retry"),
            (resync, "resync or verification"),
        ];
        let set = timers
            .into_iter()
            .filter_map(|(at, reason)| Some(Deadline { at: at?, reason }));
        set.min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        let Some(tenure) = &self.tenure else { return };

        assert_eq!(self.session.is_none(), self.options.is_dry_run);
        tenure.mirror.check_invariants();
        tenure.writer.check_invariants();
    }
}
