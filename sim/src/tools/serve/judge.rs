//! Judges the programs of a served run. It does no I/O: the director tells it what has happened.

use super::facts::ClusterFacts;
use super::habits::ClientHabits;
use super::leaders::{LeaderPatterns, LeaderWatch};
use super::locks::{LockStanding, LockWatch};
use super::notes::{Misuse, MisuseFinding, MisuseNote};
use super::recovery::{RecoveryWatch, Symptom};
use super::requests::WriteGuard;
use super::retries::RetryWatch;
use super::semaphores::SemaphoreWatch;
use super::settling::StartWatch;
use super::tap::HttpExchange;
use super::watches::ResultWatch;
use super::work::WorkLines;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For agents to rejoin and sync, and for a program's backoff. A session's TTL and lock-delay come on top.
const RECOVERY_MARGIN: Duration = Duration::from_secs(30);
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(300);
/// A holder that exits this soon after a fault at its host has given its lock up for lost.
const AFTERMATH: Nanos = 10_000_000_000;
/// So many keys or requests are named in a caveat, and so much of a line in a note.
const MAX_NAMED: usize = 5;
const MAX_QUOTED_CHARS: usize = 80;

#[derive(Default)]
pub(super) struct ProgramJudge {
    /// The time from which the evidence counts.
    begin: Nanos,
    /// By agent.
    client_names: BTreeMap<HostId, String>,
    patterns: Option<LeaderPatterns>,
    pub facts: ClusterFacts,
    max_takeover_time: Duration,
    habits: BTreeMap<HostId, ClientHabits>,
    pub locks: LockWatch,
    results: ResultWatch,
    retries: RetryWatch,
    semaphores: SemaphoreWatch,
    work: WorkLines,
    pub start: StartWatch,
    pub leaders: LeaderWatch,
    recovery: RecoveryWatch,
    /// When the wait for recovery began.
    awaited_since: Option<Nanos>,
    /// By agent: when a fault last affected its host, and the last request that failed.
    struck: BTreeMap<HostId, Nanos>,
    last_failures: BTreeMap<HostId, HttpExchange>,
    /// The habits for which there has been an occasion.
    occasions: BTreeSet<&'static str>,
    pub notes: Vec<MisuseNote>,
}

impl ProgramJudge {
    pub fn new(
        begin: Nanos,
        client_names: BTreeMap<HostId, String>,
        patterns: Option<LeaderPatterns>,
    ) -> ProgramJudge {
        ProgramJudge {
            begin,
            client_names,
            patterns,
            ..ProgramJudge::default()
        }
    }

    /// Takes what the servers know at `now`. Call it before [`observe`](Self::observe) for the exchanges until then.
    pub fn follow_cluster(&mut self, now: Nanos, changed: Option<ClusterFacts>) {
        if let Some(facts) = changed {
            let takeovers = facts
                .sessions
                .values()
                .map(|session| session.takeover_time());
            self.max_takeover_time = takeovers.fold(self.max_takeover_time, Duration::max);
            self.facts = facts;
        }

        self.recovery.follow(now, &self.facts);
        self.semaphores.follow(now, &self.facts);
        for finding in self.locks.follow(now, &self.facts) {
            self.note(now, finding);
        }
    }

    /// A blocking query has begun.
    pub fn observe_waiting(&mut self, query: &HttpExchange) {
        self.start.observe(query);
        self.locks.observe_read(query);
        self.results.begin(query, &self.locks);
    }

    pub fn observe(&mut self, exchange: &HttpExchange) {
        let agent = exchange.agent;
        let was_struck = self.struck.get(&agent) >= Some(&exchange.from);

        let habits = self.habits.entry(agent).or_default();
        let mut findings = habits.observe(exchange, &self.facts);
        findings.extend(self.locks.observe(exchange));
        findings.extend(self.results.observe(exchange, was_struck, &self.locks));

        self.recovery.observe(exchange);
        self.retries.observe(exchange);
        self.semaphores.observe(exchange, &self.facts);
        self.start.observe(exchange);
        self.note_occasions(exchange);

        for finding in findings {
            self.note(exchange.to, finding);
        }
    }

    fn note_occasions(&mut self, exchange: &HttpExchange) {
        let route = exchange.route();
        let has_failed =
            exchange.met_outage() && exchange.undelivered.is_none() || exchange.is_lost();

        for (has_occurred, habit) in [
            (route == "session/create", "leaked sessions"),
            (has_failed, "backoff"),
            (route.starts_with("session/renew/"), "renewals"),
            (exchange.is_lost(), "retries of applied writes"),
        ] {
            if has_occurred {
                self.occasions.insert(habit);
            }
        }

        if exchange.met_outage() || exchange.is_write() && exchange.status >= Some(400) {
            self.last_failures
                .insert(exchange.agent, exchange.as_evidence());
        }
    }

    /// A line of a copy's output.
    pub fn read(&mut self, now: Nanos, agent: HostId, line: &str) {
        let standing = self.locks.standing(agent);
        if self.work.is_work(line) {
            self.locks.note_work(agent);
        }
        let works_on = self.work.read(now, agent, line, &standing);

        if let Some(patterns) = &self.patterns {
            self.leaders.read(now, agent, line, patterns);
        }

        if let LockStanding::Deposed { lock, .. } = standing
            && works_on
            && self.is_work_judged()
        {
            let line = String::from_iter(line.chars().take(MAX_QUOTED_CHARS));
            let evidence = self
                .locks
                .attempt(&lock, agent)
                .into_iter()
                .chain(self.last_failures.get(&agent));
            let finding = MisuseFinding {
                code: Misuse::TwoLeaders,
                agent,
                summary: format!(
                    "Two leaders: it has lost the lock {lock:?}, and beyond its session's TTL still prints {line:?}, \
                     as its successor does and no follower has."
                ),
                evidence: evidence.cloned().collect(),
            };
            self.note(now, finding);
        }
    }

    /// A fault affects the client's host.
    pub fn strike(&mut self, now: Nanos, agent: HostId) {
        self.struck.insert(agent, now);
    }

    /// The client's agent refuses connections.
    pub fn refuse(&mut self, now: Nanos, agent: HostId) {
        self.excuse(agent);
        self.results.interrupt(now, agent);
    }

    /// Whether the client has lost a lock, or has reason to think so. Exiting is then a way to stop leading.
    pub fn may_have_lost_lock(&self, now: Nanos, agent: HostId) -> bool {
        let is_struck = self
            .struck
            .get(&agent)
            .is_some_and(|at| now <= at + AFTERMATH);
        self.locks.has_lost_any(agent) || is_struck && self.locks.holds_any(agent)
    }

    /// The client's last request that failed, with its time.
    pub fn last_failure(&self, agent: HostId) -> Option<String> {
        Some(self.describe(self.last_failures.get(&agent)?, agent))
    }

    /// The client has exited for good, and without an error. If that is because a watch has failed, it has given up.
    pub fn retire(&mut self, now: Nanos, agent: HostId) {
        let symptoms = self.results.symptoms(now, self.facts.index, &self.locks);
        let mut dead = symptoms
            .into_iter()
            .filter(|it| it.agent == agent && it.code == Misuse::StaleWatch);

        if let Some(symptom) = dead.next().filter(|_| !self.locks.is_used()) {
            let finding = MisuseFinding {
                code: symptom.code,
                agent,
                summary: "It exited with 0 after its watch had failed.".to_owned(),
                evidence: symptom.evidence,
            };
            self.note(now, finding);
        }
    }

    /// Whether the copies at these agents have finished starting.
    pub fn has_settled(&self, now: Nanos, copies: &[HostId]) -> bool {
        let has_its_locks = self.facts.sessions.is_empty() || self.locks.is_used();
        let is_healthy = self.recovery.instances().all(|(_, is_healthy)| is_healthy);
        self.start
            .has_settled(self.begin, now, copies, has_its_locks && is_healthy)
    }

    /// The client that has the most to lose, where the locks do not tell.
    pub fn busiest(&self) -> Option<HostId> {
        let mut duties = BTreeMap::<HostId, usize>::new();
        let instances = self.recovery.instances().map(|(agent, _)| agent);

        for agent in self.results.followers().chain(instances) {
            *duties.entry(agent).or_default() += 1;
        }
        let busiest = duties.into_iter().max_by_key(|(_, duties)| *duties);
        self.semaphores
            .slot_holder
            .or(busiest.map(|(agent, _)| agent))
    }

    /// The client is frozen, or its agent is unavailable.
    pub fn excuse(&mut self, agent: HostId) {
        self.habits.entry(agent).or_default().excuse();
    }

    /// The client does not run. Its successor starts afresh.
    pub fn forget(&mut self, now: Nanos, agent: HostId) {
        self.habits.remove(&agent);
        self.locks.forget(now, agent);
        self.leaders.claims.remove(&agent);
        self.recovery.forget(agent);
        self.results.forget(agent);
    }

    /// The client has exited with an error, and will be restarted.
    pub fn count_exit(&mut self, now: Nanos, agent: HostId) {
        self.recovery.count_exit(now, agent);
    }

    pub fn check_leaders(&mut self, now: Nanos, frozen: &BTreeSet<HostId>) {
        let Some(max_overlap) = self.patterns.as_ref().map(|it| it.max_overlap) else {
            return;
        };
        let Some([older, newer]) = self.leaders.find_two(now, frozen, max_overlap) else {
            return;
        };

        let finding = MisuseFinding {
            code: Misuse::TwoLeaders,
            agent: older,
            summary: format!(
                "By their output, it and {} both led for more than {max_overlap:?}.",
                self.client_names[&newer]
            ),
            evidence: self
                .last_failures
                .get(&older)
                .into_iter()
                .cloned()
                .collect(),
        };
        self.note(now, finding);
    }

    /// How long a program may take to recover, given the sessions that it has used.
    pub fn recovery_time(&self) -> Duration {
        (RECOVERY_MARGIN + self.max_takeover_time).min(MAX_RECOVERY_TIME)
    }

    /// The longest time for which one of its sessions can keep a lock from a successor.
    pub fn takeover_time(&self) -> Duration {
        self.max_takeover_time
    }

    /// Notes what only the whole run shows.
    pub fn conclude(&mut self, now: Nanos) {
        let mut findings = self.locks.conclude(self.work.tells_leaders_apart());
        findings.extend(self.retries.findings());

        for finding in findings {
            self.note(now, finding);
        }
    }

    /// The laws for which the run has given an occasion.
    pub fn checked(&self) -> Vec<&'static str> {
        let has_had_rivals = self.locks.has_had_rivals();
        let has_writes = self.locks.has_leader_writes(None);
        let has_output = self.leaders.has_seen_claim || has_had_rivals && self.is_work_judged();

        let laws = [
            (has_had_rivals && has_writes, "unfenced writes"),
            (
                self.locks.is_contended() && has_writes,
                "refused contenders",
            ),
            (self.locks.has_deletions, "deletions of locks"),
            (has_output, "two leaders in the output"),
            (self.semaphores.has_lost_slots, "slots of semaphores"),
            (self.results.has_followers, "watches"),
        ];
        let laws = laws
            .into_iter()
            .filter_map(|(has_occurred, law)| has_occurred.then_some(law));
        laws.chain(self.occasions.iter().copied()).collect()
    }

    /// Where the evidence is ambiguous.
    pub fn caveats(&self) -> Vec<String> {
        let has_note = |code| self.notes.iter().any(|note| note.code == code);
        let mut caveats = Vec::new();

        let shared = self.locks.shared_keys();
        if !shared.is_empty() && !has_note(Misuse::RefusedLeader) {
            caveats.push(format!(
                "copies without the lock also write {}, which counts as shared and is not checked",
                list(&shared)
            ));
        }

        let doubtful = self.retries.doubtful_keys();
        if !doubtful.is_empty() {
            caveats.push(format!(
                "after a lost response, the next write to {} may be a retry or new work",
                list(&doubtful)
            ));
        }

        let excused = self.results.excused(&self.locks);
        if !excused.is_empty() {
            caveats.push(format!(
                "a former leader has not resumed {}, which only leaders have read",
                list(&excused)
            ));
        }

        let is_seen =
            self.locks.has_leader_writes(None) || self.patterns.is_some() || self.work.has_work();
        if self.locks.has_had_rivals() && !is_seen {
            caveats.push("a leader's work shows in no key and no line of output: mark it with --leader-begins".to_owned());
        }
        caveats
    }

    /// Work that is fenced does no harm, however long a former leader tries it.
    fn is_work_judged(&self) -> bool {
        self.patterns.is_none()
            && self.work.has_work()
            && !self.locks.has_leader_writes(Some(WriteGuard::Lock))
    }

    /// Notes the symptoms that have outlasted both the last fault and their own start by `within`. Returns those that
    /// still have time. Symptoms that begin after the first call do not count, so that this ends.
    pub fn check_recovery(
        &mut self,
        now: Nanos,
        last_fault: Nanos,
        within: Duration,
    ) -> Vec<String> {
        let mut symptoms = self.locks.symptoms(now, &self.results.waiting());
        symptoms.extend(self.results.symptoms(now, self.facts.index, &self.locks));
        symptoms.extend(self.locks.forgotten(now, self.work.has_work()));
        symptoms.extend(self.semaphores.symptoms(now, &self.facts));
        symptoms.extend(self.recovery.symptoms(now, &self.facts));

        let awaited_since = *self.awaited_since.get_or_insert(now);
        symptoms.retain(|symptom| symptom.since <= awaited_since);

        let is_overdue = |symptom: &Symptom| {
            symptom.confirmed >= symptom.since.max(last_fault) + within.as_nanos() as Nanos
        };
        let (overdue, pending): (Vec<_>, Vec<_>) = symptoms.into_iter().partition(is_overdue);

        for symptom in overdue {
            let waited = Duration::from_nanos(now - symptom.since.max(last_fault));
            let finding = MisuseFinding {
                code: symptom.code,
                agent: symptom.agent,
                summary: format!("After {waited:.0?} without a fault, {}.", symptom.text),
                evidence: symptom.evidence,
            };
            self.note(now, finding);
        }

        let describe =
            |symptom: Symptom| format!("{}: {}", self.client_names[&symptom.agent], symptom.text);
        pending.into_iter().map(describe).collect()
    }

    fn note(&mut self, at: Nanos, finding: MisuseFinding) {
        let client = &self.client_names[&finding.agent];
        if self
            .notes
            .iter()
            .any(|it| it.code == finding.code && it.client == *client)
        {
            return;
        }

        let describe = |exchange| self.describe(exchange, finding.agent);
        let note = MisuseNote {
            code: finding.code,
            at,
            client: client.clone(),
            requests: finding.evidence.iter().map(describe).collect(),
            summary: finding.summary,
            remedy: finding.code.remedy(),
        };
        self.notes.push(note);
    }

    /// A request as evidence against the client of `agent`.
    fn describe(&self, exchange: &HttpExchange, agent: HostId) -> String {
        let seconds = exchange.from.saturating_sub(self.begin) as f64 / 1e9;
        let mut text = format!("{seconds:.3} s  {}", exchange.summary());

        if exchange.agent != agent {
            text += &format!(", by {}", self.client_names[&exchange.agent]);
        }
        text
    }
}

fn list(names: &BTreeSet<&str>) -> String {
    let mut named = Vec::from_iter(names.iter().take(MAX_NAMED).map(|name| format!("{name:?}")));
    if names.len() > MAX_NAMED {
        named.push(format!("and {} more", names.len() - MAX_NAMED));
    }
    named.join(", ")
}
