//! The machine: what goes in, what comes out, and what is under way.
//!
//! Each service and check is in one of these places until the catalog holds what the agent has:
//!
//! | place | meaning | leaves it when |
//! |---|---|---|
//! | `due` | may differ from what the catalog is believed to hold: written if it does | there is room for a write |
//! | `busy` | a write is under way; a newer change of the row waits in `due` | the write is answered or given up |
//! | `held` | a write failed without an answer: the servers cannot be reached | any write succeeds, or a full sync |
//! | `unsure` | its tags are the catalog's to decide, so they are read before it is written | the next full sync |
//! | `deferred` | only a check's output changed, not for the first time | its time within `check_update_interval` |
//!
//! `tainted` is no such place. It lists the rows written while a full sync reads the catalog: the rows read may be
//! older than the write, so for these the belief from before the read is kept.
//!
//! Example: `web` turns critical while no leader is elected. Its check goes `due`, `busy`, `held`; one write at a time
//! tries whether the servers are back. The first that succeeds returns everything from `held` to `due`, and eight
//! writes at a time bring the catalog up to date.

use super::CONFIRMED;
use super::belief::{Belief, Beliefs};
use super::compare::service_of;
use super::deferred::DeferredWrites;
use super::due::DueWrites;
use super::interface::{FetchId, SyncInput, SyncOutput, SyncSetup, WriteId, WriteSubject};
use super::order::WriteNumbers;
use super::own_tags::OwnTags;
use super::pace::{SyncPace, part};
use super::plan::{MAX_UNDER_WAY, WritePart};
use crate::logic::local::{LocalView, TouchedRegistration};
use crate::logic::query::WholeNode;
use crate::model::simulation::is_at_bound;
use crate::model::{Deadline, Instant, Machine, TagAuthority};
use crate::state::checks::SERF_HEALTH;
use crate::state::nodes::NodeSpec;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Has the catalog follow one agent. What it remembers is bounded by what is registered here and what the catalog has
/// of the node.
#[derive(Debug)]
pub struct AntiEntropy {
    pub(super) node: NodeSpec,
    check_update_interval: Duration,
    pub(super) rng: ChaCha8Rng,
    pub(super) view: LocalView,
    /// Checks of the view by the service they belong to.
    pub(super) owned: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    pub(super) beliefs: Beliefs,
    /// What is written as soon as there is room.
    pub(super) due: DueWrites,
    /// What could not be written and waits for the next full sync.
    pub(super) held: DueWrites,
    /// Whether the node's row gets writes of its own, instead of going along with services and checks.
    pub(super) node_apart: bool,
    /// Services whose tags the catalog decides about and that have changed here: it is asked before they are written.
    unsure: BTreeSet<Arc<str>>,
    pub(super) own_tags: OwnTags,
    pub(super) under_way: BTreeMap<WriteId, Vec<WritePart>>,
    pub(super) busy: BTreeSet<WriteSubject>,
    /// What was written while the catalog was being read.
    pub(super) tainted: BTreeSet<WriteSubject>,
    pub(super) refused: BTreeMap<WriteSubject, String>,
    pub(super) deferred: DeferredWrites,
    pub(super) pace: SyncPace,
    pub(super) numbers: WriteNumbers,
    last_full: Option<Instant>,
    counts: SyncCounts,
    pub(super) outputs: VecDeque<SyncOutput>,
}

/// What has been done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct SyncCounts {
    full: u64,
    failed: u64,
    writes: u64,
}

/// How far the catalog follows, for metrics and logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncStatus {
    /// When the catalog was last compared with everything here.
    pub last_full: Option<Instant>,
    /// Full syncs so far.
    pub full: u64,
    /// Full syncs that failed.
    pub failed: u64,
    /// Writes begun so far.
    pub writes: u64,
    /// Writes under way.
    pub under_way: usize,
    /// Things that wait to be written, or to be tried again.
    pub waiting: usize,
    /// Checks whose output the catalog will learn later.
    pub deferred: usize,
    /// Things that the catalog refuses.
    pub refused: usize,
}

impl AntiEntropy {
    /// Nothing is registered yet, and the first full sync is due at once.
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
            numbers: WriteNumbers::new(setup.id, setup.life),
            last_full: None,
            counts: SyncCounts::default(),
            outputs: VecDeque::new(),
        }
    }

    /// How far the catalog follows.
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

    /// Whether the catalog was told of this, or that was tried: there is nothing left that whoever made the change
    /// could wait for.
    pub fn is_attempted(&self, touched: &TouchedRegistration) -> bool {
        match touched {
            TouchedRegistration::Service(id) => {
                !self.due.services.contains_key(id) && !self.unsure.contains(id) && !self.is_busy(&WriteSubject::Service(id.clone()))
            }
            TouchedRegistration::Check(id) | TouchedRegistration::Output(id) => {
                let service = self.view.checks.get(id).map(|check| check.definition.service_id.as_str());
                let checks = service.and_then(|service| self.due.services.get(service));
                let waits = self.due.checks.contains(id) || checks.is_some_and(|checks| checks.contains(id));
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
                TouchedRegistration::Check(id) => self.check_touched(now, &before, id),
                // The first output tells why the check stands as it does.
                TouchedRegistration::Output(id) if self.check_update_interval.is_zero() || !self.has_output(&id) => {
                    self.check_touched(now, &before, id);
                }
                TouchedRegistration::Output(id) => {
                    // By chance, from half the interval to one and a half: agents that were started together do not
                    // write together.
                    let wait = self.check_update_interval / 2 + part(self.check_update_interval, &mut self.rng);
                    self.deferred.add(&id, now + wait);
                }
            }
        }
    }

    /// Whether the catalog is known to have any output of a check.
    fn has_output(&self, check: &str) -> bool {
        self.beliefs.check(check).row().is_some_and(|row| !row.output.is_empty())
    }

    fn service_touched(&mut self, now: Instant, id: Arc<str>) {
        let belief = self.beliefs.service(&id);
        let fresh = matches!(belief, Belief::Is { since, .. } if now.since(*since) < CONFIRMED);
        match self.view.services.get(&id) {
            // Registered again without a change, as many clients do every few seconds: that must cost no write.
            Some(service) if fresh && belief.is(&service.spec) => return self.own_tags.stored(&service.spec),
            Some(service) if service.spec.tag_authority == TagAuthority::Catalog => {
                self.unsure.insert(id);
                self.pace.by(now);
                return;
            }
            Some(_) | None => {}
        }
        // An old belief may be wrong: somebody may have removed the row by hand, and registers again to have it back.
        if !fresh && belief.row().is_some() {
            self.beliefs.services.insert(id.clone(), Belief::Unknown);
        }
        self.due.add_service(&id);
    }

    fn check_touched(&mut self, now: Instant, before: &LocalView, id: Arc<str>) {
        self.deferred.remove(&id);
        let was = before.checks.get(&id).map(|check| check.definition.service_id.as_str());
        let is = self.view.checks.get(&id).map(|check| check.definition.service_id.as_str());
        // The check moved to another service, or appeared, or went: keep the index by service true.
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
        if matches!(self.beliefs.check(&id), Belief::Is { since, .. } if now.since(*since) >= CONFIRMED) {
            self.beliefs.checks.insert(id.clone(), Belief::Unknown);
        }
        match (was, is) {
            (_, Some(service)) => {
                let service = service_of(service);
                self.due.add_check(&id, service);
            }
            // With its service it goes anyway.
            (Some(service), None) if !service.is_empty() && !self.view.services.contains_key(service) => {}
            (_, None) => self.due.add_check(&id, None),
        }
    }

    fn fetched(&mut self, now: Instant, found: Option<WholeNode>) {
        self.counts.full += 1;
        self.last_full = Some(now);
        self.pace.usual(now, &mut self.rng);
        // Writes that are still under way may or may not have been in what was read.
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

    /// Reads the catalog, behind a barrier if a write that was given up could still change what is read.
    pub(super) fn begin_fetch(&mut self, fetch: FetchId) {
        self.tainted.clear();
        // A write whose answer never came may still arrive at the leader, even after this read. The barrier is a write
        // with a higher number: once it is applied, the state refuses the lost one for good, and what is read
        // afterwards stays true.
        if !self.numbers.is_adrift() {
            self.outputs.push_back(SyncOutput::Fetch(fetch));
            return;
        }
        let (write, order) = self.numbers.next(self.under_way.keys());
        self.numbers.set_barrier(write, fetch);
        self.counts.writes += 1;
        self.under_way.insert(write, Vec::new());
        self.outputs.push_back(SyncOutput::Write { write, order, command: self.barrier(), token: String::new() });
    }

    pub(super) fn fetch_failed(&mut self, now: Instant, fetch: FetchId) {
        if self.pace.end(fetch) {
            self.counts.failed += 1;
            self.tainted.clear();
            // Nothing was read, so their tags are as uncertain as before. They wait with what could not be written.
            let unsure = std::mem::take(&mut self.unsure);
            unsure.iter().for_each(|id| self.held.add_service(id));
            self.pace.retry(now, &mut self.rng);
        }
    }

    /// Whether no check of the service is being written.
    pub(super) fn is_quiet(&self, service: &str) -> bool {
        let of_service = |sent: &WritePart| match sent {
            WritePart::Check(_, Some(spec)) => spec.service_id == service,
            WritePart::Check(_, None) | WritePart::Node(_) | WritePart::Service(..) => false,
        };
        !self.under_way.values().flatten().any(of_service)
    }

    /// Begins what there is room for. While something is held back, one write at a time tries whether the catalog is
    /// there again.
    fn pump(&mut self) {
        let room = if self.held.is_empty() { MAX_UNDER_WAY } else { 1 };
        // Answers come back out of order, so independent rows are written side by side; `busy` keeps writes of one row
        // apart.
        while !is_at_bound("catalog-writes", self.under_way.len(), room, 1) {
            let Some(plan) = self.plan() else { return };
            let (write, order) = self.numbers.next(self.under_way.keys());
            self.counts.writes += 1;
            self.busy.extend(plan.sent.iter().map(WritePart::subject));
            for id in plan.sent.iter().filter_map(|sent| if let WritePart::Check(id, _) = sent { Some(id) } else { None }) {
                self.deferred.remove(id);
            }
            self.under_way.insert(write, plan.sent);
            self.outputs.push_back(SyncOutput::Write { write, order, command: plan.command, token: plan.token });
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
            SyncInput::ServerFound => self.pace.found(now, &mut self.rng),
        }
        self.pump();
    }

    fn handle_timeout(&mut self, now: Instant) {
        while let Some(check) = self.deferred.pop(now) {
            let service = self.view.checks.get(&check).and_then(|check| service_of(&check.definition.service_id));
            self.due.add_check(&check, service);
        }
        if let Some(fetch) = self.pace.begin(now) {
            self.begin_fetch(fetch);
        }
        self.pump();
    }

    fn poll_output(&mut self) -> Option<SyncOutput> {
        self.outputs.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let full = self.pace.due().map(|at| Deadline { at, reason: "full sync" });
        let output = self.deferred.first().map(|at| Deadline { at, reason: "output" });
        full.into_iter().chain(output).min_by_key(|deadline| deadline.at)
    }

    fn check_invariants(&self) {
        assert!(self.under_way.len() <= MAX_UNDER_WAY + 1, "few writes are under way, and a barrier");
        let busy: Vec<WriteSubject> = self.under_way.values().flatten().map(WritePart::subject).collect();
        assert_eq!(busy.len(), self.busy.len(), "nothing is written twice at once");
        assert!(busy.iter().all(|subject| self.busy.contains(subject)), "what is under way is known to be");
        assert!(!self.due.checks.contains(SERF_HEALTH) || self.view.checks.contains_key(SERF_HEALTH), "the leader's check is not ours");
        self.deferred.check_invariants();
    }
}
