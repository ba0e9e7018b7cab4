//! Follows who holds each lock and who wants it, and tells the judges of writes and of output where a client stands.
//!
//! What a client could have learnt does not matter. Lock libraries read such responses whether or not their program
//! listens.

use super::facts::{ClusterFacts, LockFact};
use super::notes::{Misuse, MisuseFinding};
use super::recovery::Symptom;
use super::requests::{KvEffect, KvOperation, WriteGuard};
use super::tap::HttpExchange;
use super::wishes::{LockVacancy, LockWishes};
use super::writers::{LockWriters, WriterRole};
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most locks that are tracked.
const MAX_TRACKED: usize = 256;
/// A holder whose session has no TTL has this long to notice its loss.
const LEASE_WITHOUT_TTL: Nanos = 15_000_000_000;
/// The response to a release may be seen this much later than its effect.
const RELEASE_DELAY: Nanos = 1_000_000_000;
/// A pause is worst this soon after an acquisition, or before a write: the client has checked, and not yet written.
const AFTER_ACQUISITION: Nanos = 30_000_000;
const BEFORE_WRITE: Nanos = 150_000_000;

/// The time for which one acquisition has lasted.
struct Tenure {
    lock: LockFact,
    holder: Option<HostId>,
    /// When it was first seen.
    since: Nanos,
    /// When its client ended or gave the session up, if no TTL has followed it yet.
    orphaned: Option<Nanos>,
    ttl: Option<Duration>,
    /// When its client last learnt that the session lives.
    renewed: Nanos,
    /// Whether its client has let go.
    is_released: bool,
    /// Its client's acquire or release that got no answer, until the client shows that it knows of the lock.
    doubt: Option<HttpExchange>,
}

/// The last tenure that has ended.
struct EndedTenure {
    tenure: Tenure,
    at: Nanos,
    /// If not, the end of the session explains it.
    has_live_session: bool,
    /// Another client's deletion of the key at that time.
    deletion: Option<HttpExchange>,
}

/// Where a client stands among those that contend for a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LockStanding {
    /// It holds a lock that others contend for.
    Leader,
    /// It has lost this lock without letting go. By `lease_end` it had to know.
    Deposed {
        lock: String,
        lease_end: Nanos,
    },
    Follower,
    /// It holds a lock for which nobody else contends, or not yet.
    Alone,
}

#[derive(Default)]
struct LockUse {
    tenure: Option<Tenure>,
    ended: Option<EndedTenure>,
    /// When it was last seen held.
    held_at: Nanos,
    /// The clients that have tried to acquire it, or have read its key.
    contenders: BTreeSet<HostId>,
    /// The running clients that have held it, or hold it.
    holders: BTreeSet<HostId>,
    /// Those that have lost it without letting go, and the ends of their leases.
    deposed: BTreeMap<HostId, Nanos>,
    /// Whether a holder has ever let go.
    is_passed_on: bool,
    /// The first client that has lost it without letting go, and when.
    loser: Option<(HostId, Nanos)>,
    /// Whether another client has held it after such a loss, and whether the loser still ran beyond its lease then.
    was_taken_over: bool,
    has_had_rivals: bool,
    writers: LockWriters,
}

/// The locks of a run, by key.
#[derive(Default)]
pub(super) struct LockWatch {
    locks: BTreeMap<String, LockUse>,
    wishes: LockWishes,
    /// Whether a client has deleted a lock's key.
    pub has_deletions: bool,
}

impl LockWatch {
    /// Call it before [`observe`](Self::observe) for the exchanges that have ended by `now`.
    pub fn follow(&mut self, now: Nanos, facts: &ClusterFacts) -> Vec<MisuseFinding> {
        for key in facts.locks.keys() {
            self.track(key, now);
        }
        self.wishes.follow(now, facts);

        let mut findings = Vec::new();
        for (key, lock) in &mut self.locks {
            findings.extend(lock.find_deletion(now, key));
            lock.follow(now, facts.locks.get(key), facts);
        }
        findings
    }

    /// The client has ended, and its successor has held nothing.
    pub fn forget(&mut self, now: Nanos, agent: HostId) {
        self.wishes.forget(agent);

        for lock in self.locks.values_mut() {
            lock.holders.remove(&agent);
            if let Some(tenure) = &mut lock.tenure {
                tenure.doubt.take_if(|it| it.agent == agent);
            }
            lock.deposed.remove(&agent);

            if let Some(tenure) = &mut lock.tenure
                && tenure.holder == Some(agent)
                && tenure.ttl.is_none()
            {
                tenure.orphaned.get_or_insert(now);
            }
        }
    }

    /// A read has begun or ended.
    pub fn observe_read(&mut self, read: &HttpExchange) {
        let route = read.route();
        let key = route.strip_prefix("kv/").filter(|_| read.method == "GET");

        if let Some(lock) = key.and_then(|key| self.locks.get_mut(key)) {
            lock.contenders.insert(read.agent);
        }
    }

    pub fn observe(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        self.observe_read(exchange);
        self.follow_session(exchange);

        let operations = exchange.kv_operations();
        let mut finding = None;
        for operation in &operations {
            self.follow_operation(exchange, operation);
            finding = finding.or(self.follow_write(exchange, operation));
        }

        self.wishes.observe(exchange, &operations);
        finding
    }

    /// The locks that a client wants and that no running client holds, and those whose loss a client has missed.
    /// `waiting` are the open blocking queries.
    pub fn symptoms(&self, now: Nanos, waiting: &[&HttpExchange]) -> Vec<Symptom> {
        let unheld = self
            .locks
            .iter()
            .filter_map(|(key, lock)| self.wishes.unfulfilled(now, key, lock.vacancy()?, waiting));
        unheld.chain(self.wishes.unnoticed_losses(now)).collect()
    }

    /// The locks whose holder does not know that it holds them: it does none of the work that earlier holders did.
    pub fn forgotten(&self, now: Nanos, has_leader_output: bool) -> impl Iterator<Item = Symptom> {
        let contended = self.locks.iter().filter(|(_, lock)| lock.is_contended());

        contended.filter_map(move |(key, lock)| {
            let tenure = lock.tenure.as_ref()?;
            let doubt = tenure.doubt.as_ref()?;

            let is_work_seen = lock.is_passed_on || has_leader_output || lock.writers.has_holder_writes(None);
            is_work_seen.then(|| Symptom {
                code: Misuse::ForgottenLock,
                agent: doubt.agent,
                text: format!("its session still holds the lock {key:?}, but it neither works nor lets go, so nobody can"),
                since: doubt.to,
                confirmed: now,
                evidence: vec![doubt.clone()],
            })
        })
    }

    /// The client has printed a leader's line.
    pub fn note_work(&mut self, agent: HostId) {
        let tenures = self
            .locks
            .values_mut()
            .filter_map(|lock| lock.tenure.as_mut());
        tenures
            .filter(|it| it.holder == Some(agent))
            .for_each(|it| it.doubt = None);
    }

    /// Judges what needs the whole run. `has_leader_output` says whether only holders print some line.
    pub fn conclude(&self, has_leader_output: bool) -> Vec<MisuseFinding> {
        let locks = self.locks.iter().filter(|_| !has_leader_output);
        locks
            .filter_map(|(key, lock)| lock.writers.find_refused_leader(key, lock.is_passed_on))
            .collect()
    }

    /// The keys that holders write, and that were not judged because others write them too.
    pub fn shared_keys(&self) -> BTreeSet<&str> {
        self.contended()
            .flat_map(|lock| lock.writers.shared_keys())
            .collect()
    }

    pub fn standing(&self, agent: HostId) -> LockStanding {
        if self.contended().any(|lock| lock.holder() == Some(agent)) {
            return LockStanding::Leader;
        }

        let mut contended = self.locks.iter().filter(|(_, lock)| lock.is_contended());
        let deposed =
            contended.find_map(|(key, lock)| Some((key.clone(), *lock.deposed.get(&agent)?)));
        if let Some((lock, lease_end)) = deposed {
            return LockStanding::Deposed { lock, lease_end };
        }

        let follows = self
            .contended()
            .any(|lock| lock.contenders.contains(&agent));
        if self.holds_any(agent) && !follows {
            LockStanding::Alone
        } else {
            LockStanding::Follower
        }
    }

    pub fn holds_any(&self, agent: HostId) -> bool {
        self.locks.values().any(|lock| lock.holder() == Some(agent))
    }

    pub fn has_held_any(&self, agent: HostId) -> bool {
        self.locks
            .values()
            .any(|lock| lock.holders.contains(&agent))
    }

    pub fn has_lost_any(&self, agent: HostId) -> bool {
        self.locks
            .values()
            .any(|lock| lock.deposed.contains_key(&agent))
    }

    /// The client's last attempt to acquire `key`.
    pub fn attempt(&self, key: &str, agent: HostId) -> Option<&HttpExchange> {
        self.wishes.attempt(key, agent)
    }

    pub fn is_used(&self) -> bool {
        self.locks
            .values()
            .any(|lock| lock.tenure.is_some() || lock.ended.is_some() || lock.is_passed_on)
    }

    pub fn is_contended(&self) -> bool {
        self.contended().next().is_some()
    }

    pub fn was_taken_over(&self) -> bool {
        self.locks.values().any(|lock| lock.was_taken_over)
    }

    /// Whether a former holder has run beside its successor.
    pub fn has_had_rivals(&self) -> bool {
        self.locks.values().any(|lock| lock.has_had_rivals)
    }

    /// Whether the holder of a contended lock has written another key, with this guard if one is given.
    pub fn has_leader_writes(&self, guard: Option<WriteGuard>) -> bool {
        self.contended()
            .any(|lock| lock.writers.has_holder_writes(guard))
    }

    /// Whether holders take turns, or write.
    pub fn has_rhythm(&self) -> bool {
        self.contended()
            .any(|lock| lock.is_passed_on || lock.writers.has_holder_writes(None))
    }

    /// When a fault would find a holder between its check and its write, as far as its rhythm tells.
    pub fn weak_moment(&self) -> Option<Nanos> {
        let moment_of = |lock: &LockUse| {
            let tenure = lock.tenure.as_ref()?;
            if lock.is_passed_on {
                return Some(tenure.since + AFTER_ACQUISITION);
            }
            lock.writers.next_write()?.checked_sub(BEFORE_WRITE)
        };
        self.contended().find_map(moment_of)
    }

    /// When a holder would take longest to learn that its session has ended: just after a renewal.
    pub fn blind_moment(&self) -> Option<Nanos> {
        let moment_of = |lock: &LockUse| {
            let tenure = lock.tenure.as_ref().filter(|it| it.ttl.is_some())?;
            Some(if lock.is_passed_on {
                tenure.since
            } else {
                tenure.renewed
            })
        };
        Some(self.contended().find_map(moment_of)? + AFTER_ACQUISITION)
    }

    fn contended(&self) -> impl Iterator<Item = &LockUse> {
        self.locks.values().filter(|lock| lock.is_contended())
    }

    fn track(&mut self, key: &str, now: Nanos) -> Option<&mut LockUse> {
        if !self.locks.contains_key(key) {
            if self.locks.len() == MAX_TRACKED {
                self.locks
                    .retain(|key, lock| lock.tenure.is_some() || self.wishes.is_wanted(key));
            }
            if self.locks.len() < MAX_TRACKED {
                let lock = LockUse {
                    held_at: now,
                    ..LockUse::default()
                };
                self.locks.insert(key.to_owned(), lock);
            }
        }
        self.locks.get_mut(key)
    }

    fn follow_session(&mut self, exchange: &HttpExchange) {
        let route = exchange.route();

        for lock in self.locks.values_mut() {
            if let Some(session) = route
                .strip_prefix("session/destroy/")
                .filter(|_| exchange.is_applied())
            {
                lock.let_go(exchange, |tenure| tenure.lock.session == session);
            }

            let Some(tenure) = lock.tenure.as_mut().filter(|_| exchange.is_done()) else {
                continue;
            };
            if !exchange.mentions(&tenure.lock.session) {
                continue;
            }

            if route.starts_with("session/renew/") {
                tenure.renewed = exchange.to;
            } else {
                // A successor, or a client that has lost a response, uses the session after all.
                tenure.orphaned = None;
            }
            if !lock.holders.contains(&exchange.agent) {
                tenure.orphaned = None;
                lock.holders
                    .extend(tenure.holder.filter(|holder| *holder == exchange.agent));
            }
        }
    }

    fn follow_operation(&mut self, exchange: &HttpExchange, operation: &KvOperation) {
        let agent = exchange.agent;
        for (key, lock) in &mut self.locks {
            lock.follow_doubt(key, exchange, operation);
        }

        if operation.effect == KvEffect::Acquire {
            let is_in_doubt = self
                .attempt(&operation.key, agent)
                .is_some_and(HttpExchange::met_outage);
            if let Some(lock) = self.track(&operation.key, exchange.to) {
                lock.follow_attempt(exchange, operation, is_in_doubt);
            }
            return;
        }
        if !exchange.is_applied() {
            return;
        }

        for (key, lock) in &mut self.locks {
            let is_deleted = operation.deletes(key);
            if is_deleted || operation.effect == KvEffect::Release && *key == operation.key {
                lock.let_go(exchange, |tenure| tenure.holder == Some(agent));
            }

            self.has_deletions |= is_deleted;
            if let Some(ended) = &mut lock.ended
                && is_deleted
                && ended.at >= exchange.from
                && ended.tenure.holder.is_some_and(|holder| holder != agent)
            {
                ended.deletion = Some(exchange.as_evidence());
            }
        }
    }

    fn follow_write(
        &mut self,
        write: &HttpExchange,
        operation: &KvOperation,
    ) -> Option<MisuseFinding> {
        // The key may be guarded by another lock, which the client does hold.
        let leads_elsewhere = self.standing(write.agent) == LockStanding::Leader;
        let mut finding = None;

        for (name, lock) in &mut self.locks {
            let attempt = self.wishes.attempt(name, write.agent);
            let role = lock.role_of(write, attempt);
            if leads_elsewhere && role != WriterRole::Holder {
                continue;
            }

            let found = lock.writers.add(name, role, write, operation);
            finding = finding.or(found);
        }
        finding
    }
}

impl LockUse {
    fn holder(&self) -> Option<HostId> {
        self.tenure.as_ref()?.holder
    }

    fn is_contended(&self) -> bool {
        self.contenders.len() > 1
    }

    /// `None` while a running client holds it.
    fn vacancy(&self) -> Option<LockVacancy> {
        let Some(tenure) = &self.tenure else {
            let was_released = self.ended.as_ref().is_some_and(|it| it.tenure.is_released);
            let state = "has no holder";
            return Some(LockVacancy {
                since: self.held_at,
                state,
                was_released,
                is_free: true,
            });
        };

        let has_client = tenure.holder.is_some_and(|it| self.holders.contains(&it));
        let state = if has_client {
            "is held by its own earlier session, whose acquire was applied without a response"
        } else {
            "is still held by the session of a copy that has ended"
        };
        Some(LockVacancy {
            since: tenure.orphaned?,
            state,
            was_released: false,
            is_free: false,
        })
    }

    fn follow(&mut self, now: Nanos, held: Option<&LockFact>, facts: &ClusterFacts) {
        if held.is_some() {
            self.held_at = now;

            // Until its release is seen, a client that has let go counts as a loser.
            let loser = self.loser.filter(|(_, at)| now >= at + RELEASE_DELAY);
            self.was_taken_over |=
                loser.is_some_and(|(loser, _)| self.holder().is_some_and(|it| it != loser));
            self.has_had_rivals |= self.deposed.values().any(|lease_end| now >= *lease_end);
        }
        if self.tenure.as_ref().map(|tenure| &tenure.lock) == held {
            return;
        }

        if let Some(tenure) = self.tenure.take() {
            self.end(now, tenure, facts);
        }
        self.writers.begin_tenure();
        let Some(lock) = held else {
            return;
        };

        let holder = facts.holder_of(lock);
        self.holders.extend(holder);
        self.contenders.extend(holder);
        self.deposed.retain(|agent, _| Some(*agent) != holder);
        self.tenure = Some(Tenure {
            lock: lock.clone(),
            holder,
            since: now,
            orphaned: None,
            ttl: facts.sessions.get(&lock.session).and_then(|it| it.ttl),
            renewed: now,
            is_released: false,
            doubt: None,
        });
    }

    fn end(&mut self, now: Nanos, tenure: Tenure, facts: &ClusterFacts) {
        if let Some(holder) = tenure.holder.filter(|_| !tenure.is_released) {
            self.loser.get_or_insert((holder, now));
        }

        let running = tenure.holder.filter(|it| self.holders.contains(it));
        if let Some(holder) = running.filter(|_| !tenure.is_released) {
            let by_ttl = tenure
                .ttl
                .map(|ttl| tenure.renewed + ttl.as_nanos() as Nanos);
            self.deposed
                .insert(holder, by_ttl.unwrap_or(now + LEASE_WITHOUT_TTL));
        }

        // A deletion that is yet to be judged stays, however quickly the lock changes hands.
        if self.ended.as_ref().is_none_or(|it| it.deletion.is_none()) {
            self.ended = Some(EndedTenure {
                has_live_session: facts.sessions.contains_key(&tenure.lock.session),
                tenure,
                at: now,
                deletion: None,
            });
        }
    }

    /// `request` ends the tenure for which `is_meant` holds, unless that had ended before.
    fn let_go(&mut self, request: &HttpExchange, is_meant: impl Fn(&Tenure) -> bool) {
        let ended = self.ended.as_mut().filter(|it| it.at >= request.from);
        let tenures = self.tenure.iter_mut().chain(ended.map(|it| &mut it.tenure));

        for tenure in tenures.filter(|it| is_meant(it) && it.holder == Some(request.agent)) {
            tenure.is_released = true;
            self.is_passed_on = true;
            self.deposed.remove(&request.agent);
            self.loser
                .take_if(|(loser, at)| *loser == request.agent && *at >= request.from);
        }
    }

    /// `key` is the lock's.
    fn follow_doubt(&mut self, key: &str, exchange: &HttpExchange, operation: &KvOperation) {
        let Some(tenure) = self
            .tenure
            .as_mut()
            .filter(|it| it.holder == Some(exchange.agent))
        else {
            return;
        };

        let is_of_tenure =
            operation.key == key && operation.session.as_ref() == Some(&tenure.lock.session);
        if is_of_tenure && exchange.met_outage() {
            tenure.doubt = Some(exchange.as_evidence());
        } else if exchange.is_done() {
            tenure.doubt = None;
        }
    }

    /// `is_in_doubt` says that the client's previous attempt had no answer.
    fn follow_attempt(
        &mut self,
        attempt: &HttpExchange,
        operation: &KvOperation,
        is_in_doubt: bool,
    ) {
        let agent = attempt.agent;
        self.contenders.insert(agent);

        // A short tenure falls between two looks at the servers.
        if attempt.is_done() {
            self.held_at = self.held_at.max(attempt.to);
            self.holders.insert(agent);
        }

        if let Some(tenure) = &mut self.tenure
            && is_in_doubt
            && tenure.holder == Some(agent)
            && operation.session.as_ref() != Some(&tenure.lock.session)
        {
            tenure.orphaned.get_or_insert(attempt.to);
        }
    }

    fn role_of<'a>(
        &self,
        write: &HttpExchange,
        attempt: Option<&'a HttpExchange>,
    ) -> WriterRole<'a> {
        let agent = write.agent;
        if self.holder() == Some(agent) {
            return WriterRole::Holder;
        }

        // A write that began earlier may have been applied while its client held the lock.
        let is_intruding = self
            .tenure
            .as_ref()
            .is_some_and(|it| it.since <= write.from);
        if !self.holders.contains(&agent) {
            let refusal = attempt.filter(|it| !it.met_outage() && !it.is_done());
            return WriterRole::NeverHeld {
                refusal,
                is_intruding,
            };
        }

        match self.deposed.get(&agent) {
            Some(&lease_end) => WriterRole::Deposed {
                lease_end,
                is_intruding,
            },
            None => WriterRole::Released { is_intruding },
        }
    }

    /// Judges the end of the last tenure, once its holder's own release would have been seen.
    fn find_deletion(&mut self, now: Nanos, key: &str) -> Option<MisuseFinding> {
        let ended = self
            .ended
            .as_mut()
            .filter(|it| now >= it.at + RELEASE_DELAY)?;
        let deletion = ended.deletion.take()?;

        (ended.has_live_session && !ended.tenure.is_released).then(|| MisuseFinding {
            code: Misuse::DeletedLock,
            agent: deletion.agent,
            summary: format!("It deleted the key of the lock {key:?} while another copy held it, so a third can take it."),
            evidence: vec![deletion],
        })
    }
}
