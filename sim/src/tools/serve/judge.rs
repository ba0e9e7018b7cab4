//! Judges the programs of a served run. It does no I/O: the director tells it what has happened.

use super::facts::ClusterFacts;
use super::habits::ClientHabits;
use super::leaders::{LeaderPatterns, LeaderWatch};
use super::locks::LockWatch;
use super::notes::{Misuse, MisuseFinding, MisuseNote};
use super::recovery::{RecoveryWatch, Symptom};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For agents to rejoin and sync, and for a program's backoff. A session's TTL and lock-delay come on top.
const RECOVERY_MARGIN: Duration = Duration::from_secs(30);
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(300);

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
    locks: LockWatch,
    pub leaders: LeaderWatch,
    recovery: RecoveryWatch,
    /// When the wait for recovery began.
    awaited_since: Option<Nanos>,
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

        self.locks.follow(now, &self.facts);
        self.recovery.follow(now, &self.facts);
    }

    pub fn observe(&mut self, exchange: &HttpExchange) {
        let habits = self.habits.entry(exchange.agent).or_default();
        let mut findings = habits.observe(exchange, &self.facts);
        findings.extend(self.locks.observe(exchange));
        self.recovery.observe(exchange);

        for finding in findings {
            self.note(exchange.to, finding);
        }
    }

    /// A line of a copy's output.
    pub fn read(&mut self, now: Nanos, agent: HostId, line: &str) {
        if let Some(patterns) = &self.patterns {
            self.leaders.read(now, agent, line, patterns);
        }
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
            evidence: Vec::new(),
        };
        self.note(now, finding);
    }

    /// How long a program may take to recover, given the sessions that it has used.
    pub fn recovery_time(&self) -> Duration {
        (RECOVERY_MARGIN + self.max_takeover_time).min(MAX_RECOVERY_TIME)
    }

    /// Notes the symptoms that have outlasted both the last fault and their own start by `within`. Returns those that
    /// still have time. Symptoms that begin after the first call do not count, so that this ends.
    pub fn check_recovery(
        &mut self,
        now: Nanos,
        last_fault: Nanos,
        within: Duration,
    ) -> Vec<String> {
        let mut symptoms = self.locks.symptoms(now);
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
                code: Misuse::NoRecovery,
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

        let describe = |exchange: &HttpExchange| {
            let seconds = exchange.from.saturating_sub(self.begin) as f64 / 1e9;
            let sender = match exchange.agent == finding.agent {
                true => String::new(),
                false => format!(", by {}", self.client_names[&exchange.agent]),
            };
            format!("{seconds:.3} s  {}{sender}", exchange.summary())
        };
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
}
