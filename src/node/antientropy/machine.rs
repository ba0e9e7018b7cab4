//! The anti-entropy state machine.
//!
//! A service or check that is out of sync is in one of these sets:
//!
//! | set | meaning | leaves it when |
//! |---|---|---|
//! | `due` | may differ from the believed catalog state; written if it does | a write slot is free |
//! | `busy` | a write is in flight; a newer change waits in `due` | the write completes or is abandoned |
//! | `held` | a write got no response: the servers are unreachable | any write succeeds, or on a full sync |
//! | `unsure` | the catalog owns its tags, so they are read before it is written | the next full sync |
//! | `deferred` | only a check's output changed, and not for the first time | within `check_update_interval` |
//!
//! `tainted` is separate. It lists rows written during a full sync's read, which may be stale for them, so they keep
//! their earlier belief.
//!
//! Example: `web` turns critical while there is no leader. Its check goes `due`, `busy`, `held`, and one write at a
//! time probes the servers. The first success moves everything from `held` to `due`, and up to eight concurrent writes
//! catch up.

use super::CONFIRMED;
use super::belief::{Belief, Beliefs, CatalogRead};
use super::compare::service_of;
use super::deferred::DeferredWrites;
use super::due::DueWrites;
use super::interface::{FetchId, SyncInput, SyncOutput, SyncSetup, WriteId, WriteSubject};
use super::order::WriteNumbers;
use super::own_tags::OwnTags;
use super::pace::{SyncPace, part};
use super::plan::{MAX_UNDER_WAY, WritePart};
use super::urgent::{UrgentRetries, urgent_rows, withholds_tag};
use crate::local::{LocalView, TouchedRegistration};
use muster_model::simulation::is_at_bound;
use muster_model::{Deadline, Instant, Machine, TagAuthority};
use muster_query::WholeNode;
use muster_state::checks::SERF_HEALTH;
use muster_state::nodes::NodeSpec;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Syncs one agent's registrations to the catalog. Memory is bounded by the local registrations and the node's rows.
#[derive(Debug)]
pub struct AntiEntropy {
    pub(super) node: NodeSpec,
    check_update_interval: Duration,
    pub(super) rng: ChaCha8Rng,
    pub(super) view: LocalView,
    /// Checks of the view by the service they belong to.
    pub(super) owned: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    pub(super) beliefs: Beliefs,
    /// Written as soon as a slot is free.
    pub(super) due: DueWrites,
    /// Failed writes that wait for the next full sync.
    pub(super) held: DueWrites,
    /// Whether the node's row is written separately, and not together with services and checks.
    pub(super) node_apart: bool,
    /// Locally changed services with tag override. The catalog is read before they are written.
    unsure: BTreeSet<Arc<str>>,
    pub(super) own_tags: OwnTags,
    pub(super) under_way: BTreeMap<WriteId, Vec<WritePart>>,
    pub(super) busy: BTreeSet<WriteSubject>,
    /// Rows written during the current fetch.
    pub(super) tainted: BTreeSet<WriteSubject>,
    pub(super) refused: BTreeMap<WriteSubject, super::outcome::WriteRejection>,
    pub(super) deferred: DeferredWrites,
    pub(super) pace: SyncPace,
    pub(super) urgent: UrgentRetries,
    pub(super) numbers: WriteNumbers,
    has_restarted: bool,
    last_full: Option<Instant>,
    counts: SyncCounts,
    pub(super) outputs: VecDeque<SyncOutput>,
}

/// Cumulative counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct SyncCounts {
    full: u64,
    failed: u64,
    writes: u64,
}

/// Sync progress, for metrics and logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncStatus {
    /// Time of the last full sync.
    pub last_full: Option<Instant>,
    /// Full syncs so far.
    pub full: u64,
    /// Full syncs that failed.
    pub failed: u64,
    /// Writes started so far.
    pub writes: u64,
    /// Writes in flight.
    pub under_way: usize,
    /// Rows waiting to be written or retried.
    pub waiting: usize,
    /// Checks with a deferred output update.
    pub deferred: usize,
    /// Rows that the catalog rejects.
    pub refused: usize,
}

impl AntiEntropy {
    /// Starts with no registrations and a full sync due immediately.
    pub fn new(now: Instant, setup: SyncSetup) -> AntiEntropy {
        AntiEntropy {
            node: setup.node,
            check_update_interval: setup.check_update_interval,
            rng: ChaCha8Rng::seed_from_u64(setup.seed),
            view: LocalView::default(),
            owned: BTreeMap::new(),
            beliefs: Beliefs::default(),
            due: DueWrites::default(),
            held: DueWrites::default(),
            node_apart: false,
            unsure: BTreeSet::new(),
            own_tags: OwnTags::default(),
            under_way: BTreeMap::new(),
            busy: BTreeSet::new(),
            tainted: BTreeSet::new(),
            refused: BTreeMap::new(),
            deferred: DeferredWrites::default(),
            pace: SyncPace::new(now),
            urgent: UrgentRetries::new(),
            numbers: WriteNumbers::new(setup.id, setup.life),
            has_restarted: setup.life > 1,
            last_full: None,
            counts: SyncCounts::default(),
            outputs: VecDeque::new(),
        }
    }

    /// The current sync progress.
    pub fn status(&self) -> SyncStatus {
        SyncStatus {
            last_full: self.last_full,
            full: self.counts.full,
            failed: self.counts.failed,
            writes: self.counts.writes,
            under_way: self.under_way.len(),
            waiting: self.due.len() + self.held.len(),
            deferred: self.deferred.len(),
            refused: self.refused.len(),
        }
    }

    /// Whether a write of this change has completed or failed, so that the caller has nothing left to wait for.
    pub fn is_attempted(&self, touched: &TouchedRegistration) -> bool {
        match touched {
            TouchedRegistration::Service(id) | TouchedRegistration::Edit(id) => {
                !self.due.services.contains_key(id)
                    && !self.unsure.contains(id)
                    && !self.is_busy(&WriteSubject::Service(id.clone()))
            }
            TouchedRegistration::Check(id) | TouchedRegistration::Output(id) => {
                let service = self
                    .view
                    .checks
                    .get(id)
                    .map(|check| check.definition.service_id.as_str());
                let checks = service.and_then(|service| self.due.services.get(service));
                let waits = self.due.checks.contains(id)
                    || checks.is_some_and(|checks| checks.contains(id));
                !waits && !self.is_busy(&WriteSubject::Check(id.clone()))
            }
        }
    }

    pub(super) fn is_busy(&self, subject: &WriteSubject) -> bool {
        self.busy.contains(subject)
    }

    fn local(&mut self, now: Instant, view: LocalView, touched: Vec<TouchedRegistration>) {
        let before = std::mem::replace(&mut self.view, view);
        for touched in touched {
            match touched {
                TouchedRegistration::Service(id) => {
                    self.own_tags.registered(&id, &before, &self.view);
                    self.service_touched(now, id);
                }
                TouchedRegistration::Edit(id) => {
                    self.own_tags.edited(&id, &before, &self.view);
                    self.service_touched(now, id);
                }
                TouchedRegistration::Check(id) => self.check_touched(now, &before, id),
                // The first output explains the check's status, so it is not deferred.
                TouchedRegistration::Output(id)
                    if self.check_update_interval.is_zero() || !self.has_output(&id, &before) =>
                {
                    self.check_touched(now, &before, id);
                }
                TouchedRegistration::Output(id) => {
                    // Jitter between 0.5 and 1.5 intervals, so that agents started together do not write together.
                    let wait = self.check_update_interval / 2
                        + part(self.check_update_interval, &mut self.rng);
                    self.deferred.add(&id, now + wait);
                }
            }
        }
    }

    /// Whether the catalog is known to have any output of a check, and no write that clears it is on its way.
    fn has_output(&self, check: &str, before: &LocalView) -> bool {
        let was_empty = before
            .checks
            .get(check)
            .is_some_and(|it| it.output.is_empty());
        let is_being_cleared = was_empty && !self.deferred.contains(check);

        let row = self.beliefs.check(check).row();
        row.is_some_and(|row| !row.output.is_empty()) && !is_being_cleared
    }

    fn service_touched(&mut self, now: Instant, id: Arc<str>) {
        let belief = self.beliefs.service(&id);
        let fresh = matches!(belief, Belief::Is { since, .. } if now.since(*since) < CONFIRMED);
        // A write in flight is about to replace the believed row.
        let is_stable = fresh && !self.is_busy(&WriteSubject::Service(id.clone()));

        match self.view.services.get(&id) {
            // Many clients re-register unchanged services every few seconds. That must not cost a write.
            Some(service) if is_stable && belief.is(&service.spec) => {
                return self.own_tags.stored(&service.spec);
            }
            Some(service) if service.spec.tag_authority == TagAuthority::Catalog => {
                self.unsure.insert(id);
                self.pace.by(now);
                return;
            }
            Some(_) | None => {}
        }
        // An old belief may be wrong: the row may have been removed by hand, and this registration is meant to restore
        // it.
        if !fresh && belief.row().is_some() {
            self.beliefs.services.insert(id.clone(), Belief::Unknown);
        }
        self.due.add_service(&id);
    }

    fn check_touched(&mut self, now: Instant, before: &LocalView, id: Arc<str>) {
        self.deferred.remove(&id);
        let was = before
            .checks
            .get(&id)
            .map(|check| check.definition.service_id.as_str());
        let is = self
            .view
            .checks
            .get(&id)
            .map(|check| check.definition.service_id.as_str());
        // The check was added, removed or moved to another service: update the index by service.
        if was != is {
            if let Some(was) = was
                && let Some(owned) = self.owned.get_mut(was)
            {
                owned.remove(&id);
                if owned.is_empty() {
                    self.owned.remove(was);
                }
            }
            if let Some(is) = is {
                self.owned.entry(is.into()).or_default().insert(id.clone());
            }
        }

        // A check that has left its service is written anyway, and its removal needs to know where it was.
        if let Belief::Is { row, since } = self.beliefs.check(&id)
            && now.since(*since) >= CONFIRMED
            && is == Some(row.service_id.as_str())
        {
            self.beliefs.checks.insert(id.clone(), Belief::Unknown);
        }
        match (was, is) {
            (_, Some(service)) => {
                let service = service_of(service);
                self.due.add_check(&id, service);
            }
            // The check is removed together with its service, unless that is registered again before it is written.
            (Some(service), None)
                if !service.is_empty() && !self.view.services.contains_key(service) =>
            {
                self.due.add_check(&id, service_of(service));
            }
            (_, None) => self.due.add_check(&id, None),
        }
    }

    fn fetched(&mut self, now: Instant, found: Option<WholeNode>) {
        self.counts.full += 1;
        self.last_full = Some(now);
        self.pace.usual(now, &mut self.rng);
        // The read may or may not reflect writes that are still in flight.
        self.tainted.extend(self.busy.iter().cloned());
        self.unsure.clear();
        self.compare(now, found);
        let (due, view) = (&self.due, &self.view);
        self.refused.retain(|subject, _| match subject {
            WriteSubject::Node => due.node,
            WriteSubject::Service(id) => due.services.contains_key(id),
            WriteSubject::Check(id) => due.checks.contains(id) || view.checks.contains_key(id),
        });
    }

    /// Starts a fetch, preceded by a barrier if an abandoned write could still be applied.
    pub(super) fn begin_fetch(&mut self, fetch: FetchId) {
        self.tainted.clear();
        // An abandoned write may still reach the leader, even after this read. The barrier is a write with a higher
        // number: once it is applied, the lost one is fenced off and cannot invalidate the read.
        if !self.numbers.is_adrift() {
            self.outputs.push_back(SyncOutput::Fetch(fetch));
            return;
        }
        let (write, order) = self.numbers.next(self.under_way.keys());
        self.numbers.set_barrier(write, fetch);
        self.counts.writes += 1;
        self.under_way.insert(write, Vec::new());
        self.outputs.push_back(SyncOutput::Write {
            write,
            order,
            command: self.barrier(),
            token: String::new(),
        });
    }

    pub(super) fn fetch_failed(&mut self, now: Instant, fetch: FetchId) {
        if self.pace.end(fetch) {
            self.counts.failed += 1;
            self.tainted.clear();
            // The read failed, so their tags are still uncertain. They wait with the failed writes.
            let unsure = std::mem::take(&mut self.unsure);
            unsure.iter().for_each(|id| self.held.add_service(id));
            self.pace.retry(now, &mut self.rng);
        }
    }

    /// Schedules a retry if an urgent row is held. A fleet that starts before its servers waits for the full sync,
    /// although its checks all begin as critical.
    pub(super) fn hurry(&mut self, now: Instant) {
        let has_synced = self.beliefs.read != CatalogRead::Never;
        if has_synced && !urgent_rows(&self.held, &self.view).is_empty() {
            self.urgent.schedule(now, &mut self.rng);
        }
    }

    /// Whether the catalog may still have tags that checks granted before the restart. The node is about to count as
    /// alive again, so those cannot wait for a staggered sync.
    fn may_have_left_tags(&self) -> bool {
        let is_unread = self.has_restarted && self.beliefs.read == CatalogRead::Never;
        is_unread && self.view.services.values().any(|it| withholds_tag(it))
    }

    /// Whether no check of the service is being written.
    pub(super) fn is_quiet(&self, service: &str) -> bool {
        let of_service = |sent: &WritePart| match sent {
            WritePart::Check(_, Some(spec)) => spec.service_id == service,
            WritePart::Check(_, None) | WritePart::Node(_) | WritePart::Service(..) => false,
        };
        !self.under_way.values().flatten().any(of_service)
    }

    /// After a restart the catalog has most rows already. Writing them unread would cost a log entry for every instance
    /// of a fleet that restarts, so writes wait for the first full sync while that is due or in progress.
    fn awaits_first_read(&self, now: Instant) -> bool {
        let is_reading =
            self.pace.fetching().is_some() || self.pace.due().is_some_and(|due| due <= now);
        self.has_restarted && self.beliefs.read == CatalogRead::Never && is_reading
    }

    /// Starts writes while slots are free. While anything is held, only one write at a time probes the servers.
    fn pump(&mut self, now: Instant) {
        if self.awaits_first_read(now) {
            return;
        }

        let room = if self.held.is_empty() {
            MAX_UNDER_WAY
        } else {
            1
        };
        // Independent rows are written concurrently; `busy` serializes the writes to one row.
        while !is_at_bound("catalog-writes", self.under_way.len(), room, 1) {
            let Some(plan) = self.plan() else { return };
            let (write, order) = self.numbers.next(self.under_way.keys());
            self.counts.writes += 1;
            self.busy.extend(plan.sent.iter().map(WritePart::subject));
            for id in plan.sent.iter().filter_map(|sent| {
                if let WritePart::Check(id, _) = sent {
                    Some(id)
                } else {
                    None
                }
            }) {
                self.deferred.remove(id);
            }
            self.under_way.insert(write, plan.sent);
            self.outputs.push_back(SyncOutput::Write {
                write,
                order,
                command: plan.command,
                token: plan.token,
            });
        }
    }
}

impl Machine for AntiEntropy {
    type Input = SyncInput;
    type Output = SyncOutput;

    fn handle(&mut self, now: Instant, input: SyncInput) {
        assert!(self.outputs.is_empty(), "outputs were not drained");
        match input {
            SyncInput::Local { view, touched } => self.local(now, view, touched),
            SyncInput::Node(node) => {
                self.due.node |= self.node != node;
                self.node = node;
            }
            SyncInput::Fetched { fetch, found } => {
                if self.pace.end(fetch) {
                    self.fetched(now, found);
                }
            }
            SyncInput::FetchFailed(fetch) => self.fetch_failed(now, fetch),
            SyncInput::Written { write, outcome } => self.written(now, write, outcome),
            SyncInput::Members(members) => self.pace.set_members(members),
            SyncInput::ServerFound => {
                self.pace.found(now, &mut self.rng);
                if self.may_have_left_tags() {
                    self.pace.by(now);
                }
                self.urgent.reset();
                self.hurry(now);
            }
        }
        self.pump(now);
    }

    fn handle_timeout(&mut self, now: Instant) {
        while let Some(check) = self.deferred.pop(now) {
            let service = self
                .view
                .checks
                .get(&check)
                .and_then(|check| service_of(&check.definition.service_id));
            self.due.add_check(&check, service);
        }
        if self.urgent.begin(now) {
            self.due.merge(urgent_rows(&self.held, &self.view));
        }
        if let Some(fetch) = self.pace.begin(now) {
            self.begin_fetch(fetch);
        }
        self.pump(now);
    }

    fn poll_output(&mut self) -> Option<SyncOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let full = self.pace.due().map(|at| Deadline {
            at,
            reason: "full sync",
        });
        let output = self.deferred.first().map(|at| Deadline {
            at,
            reason: "output",
        });
        let urgent = self.urgent.due().map(|at| Deadline {
            at,
            reason: "critical check",
        });
        full.into_iter()
            .chain(output)
            .chain(urgent)
            .min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        assert!(
            self.under_way.len() <= MAX_UNDER_WAY + 1,
            "few writes are under way, and a barrier"
        );
        let busy: Vec<WriteSubject> = self
            .under_way
            .values()
            .flatten()
            .map(WritePart::subject)
            .collect();
        assert_eq!(
            busy.len(),
            self.busy.len(),
            "nothing is written twice at once"
        );
        assert!(
            busy.iter().all(|subject| self.busy.contains(subject)),
            "what is under way is known to be"
        );
        assert!(
            !self.due.checks.contains(SERF_HEALTH) || self.view.checks.contains_key(SERF_HEALTH),
            "the leader's check is not ours"
        );
        self.deferred.check_invariants();
    }
}
