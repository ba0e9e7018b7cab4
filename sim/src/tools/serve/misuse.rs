//! Finds misuse of the API in a program's requests. All requests to one agent count as those of one client.

use super::tap::{HttpExchange, MAX_BODY_BYTES};
use muster_checker::Nanos;
use serde::Serialize;
use serde_json::Value;
use sim_record::HostId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// So many repetitions of a request, one after another and within [`LOOP_WINDOW`], are a hot loop.
const LOOP_LENGTH: usize = 10;
const LOOP_WINDOW: Nanos = 500_000_000;
/// The most locks, sessions and loops that are tracked for a client, of each.
const MAX_TRACKED: usize = 1_024;
/// The parameters and the verbs of a transaction that make a write conditional.
const FENCING_PARAMETERS: [&str; 4] = ["fence", "cas", "acquire", "release"];
const FENCING_VERBS: [&str; 6] = [
    "check-session",
    "check-index",
    "cas",
    "delete-cas",
    "lock",
    "unlock",
];
const WRITING_VERBS: [&str; 3] = ["set", "delete", "delete-tree"];

/// A kind of misuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Misuse {
    UnfencedWrite,
    SpinningQuery,
    NoBackoff,
    LateRenewal,
}

impl Misuse {
    pub const ALL: [Misuse; 4] = [
        Misuse::UnfencedWrite,
        Misuse::SpinningQuery,
        Misuse::NoBackoff,
        Misuse::LateRenewal,
    ];

    pub fn code(self) -> &'static str {
        match self {
            Misuse::UnfencedWrite => "unfenced-write",
            Misuse::SpinningQuery => "spinning-query",
            Misuse::NoBackoff => "no-backoff",
            Misuse::LateRenewal => "late-renewal",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Misuse::UnfencedWrite => {
                "Write in a transaction with check-session, or pass the lock's token as ?fence=."
            }
            Misuse::SpinningQuery => {
                "Pass the last response's X-Consul-Index as ?index=, and wait for seconds or minutes."
            }
            Misuse::NoBackoff => {
                "Wait between attempts, with exponential backoff and jitter. Wait for a lock with a blocking query."
            }
            Misuse::LateRenewal => "Renew at half the TTL, from a thread that does nothing else.",
        }
    }
}

/// The first misuse of one kind by one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MisuseNote {
    pub code: Misuse,
    #[serde(skip)]
    pub agent: HostId,
    #[serde(skip)]
    pub at: Nanos,
    /// The copy or the agent. The caller names it.
    pub client: String,
    pub summary: String,
    /// The evidence, with the times since the run began.
    pub requests: Vec<String>,
    pub remedy: &'static str,
}

/// What only the servers know.
pub(super) trait SessionFacts {
    fn holds(&self, session: &str, key: &str) -> bool;
    fn ttl(&self, session: &str) -> Option<Duration>;
}

/// A lock that a client believes it holds.
struct BelievedLock {
    session: String,
    acquisition: HttpExchange,
    lost_at: Option<Nanos>,
}

struct Renewals {
    ttl: Duration,
    /// The session's creation, or the last attempt to renew it.
    last: HttpExchange,
    /// Whether the client has been frozen since, or has met an outage.
    is_excused: bool,
}

#[derive(Default)]
struct ClientHabits {
    /// By key.
    locks: BTreeMap<String, BelievedLock>,
    /// By session.
    renewals: BTreeMap<String, Renewals>,
    /// By request: its last repetitions that achieved nothing.
    loops: BTreeMap<(Misuse, String), VecDeque<HttpExchange>>,
}

/// A misuse, its description, and its evidence.
type MisuseFinding = (Misuse, String, Vec<HttpExchange>);

#[derive(Default)]
pub(super) struct MisuseDetector {
    /// The time from which the evidence counts.
    begin: Nanos,
    clients: BTreeMap<HostId, ClientHabits>,
    pub notes: Vec<MisuseNote>,
}

impl MisuseDetector {
    pub fn new(begin: Nanos) -> MisuseDetector {
        MisuseDetector {
            begin,
            ..MisuseDetector::default()
        }
    }

    /// The client was killed, and its successor believes nothing.
    pub fn forget(&mut self, agent: HostId) {
        self.clients.remove(&agent);
    }

    /// The client is frozen, so it cannot renew in time.
    pub fn excuse(&mut self, agent: HostId) {
        let sessions = self.clients.entry(agent).or_default().renewals.values_mut();
        sessions.for_each(|it| it.is_excused = true);
    }

    /// Notes which locks are lost. Call it before [`observe`](Self::observe) for the exchanges that have ended by
    /// `now`.
    pub fn check_locks(&mut self, now: Nanos, facts: &impl SessionFacts) {
        for (key, lock) in self.clients.values_mut().flat_map(|it| &mut it.locks) {
            lock.lost_at = (!facts.holds(&lock.session, key)).then(|| lock.lost_at.unwrap_or(now));
        }
    }

    pub fn observe(&mut self, exchange: &HttpExchange, facts: &impl SessionFacts) {
        let client = self.clients.entry(exchange.agent).or_default();
        let route = exchange.route();
        let findings = [
            client.follow_locks(exchange, &route),
            client.follow_sessions(exchange, &route, facts),
            client.follow_queries(exchange),
            client.follow_failures(exchange),
        ];

        for (code, summary, evidence) in findings.into_iter().flatten() {
            if self
                .notes
                .iter()
                .any(|it| (it.code, it.agent) == (code, exchange.agent))
            {
                continue;
            }

            let seconds = |it: &HttpExchange| it.from.saturating_sub(self.begin) as f64 / 1e9;
            let requests = evidence
                .iter()
                .map(|it| format!("{:.3} s  {}", seconds(it), it.summary()));
            self.notes.push(MisuseNote {
                code,
                agent: exchange.agent,
                at: exchange.from,
                client: String::new(),
                summary,
                requests: requests.collect(),
                remedy: code.remedy(),
            });
        }
    }
}

impl ClientHabits {
    fn follow_locks(&mut self, exchange: &HttpExchange, route: &str) -> Option<MisuseFinding> {
        let is_done = exchange.status == Some(200) && exchange.response.trim_ascii() != b"false";

        // A lock that ends during the client's own delete or transaction was probably given up by that.
        if is_done && (exchange.method == "DELETE" || route == "txn") {
            self.locks
                .retain(|_, lock| lock.lost_at.is_none_or(|at| at <= exchange.from));
        }

        if is_done && is_unfenced_write(exchange, route) {
            let is_lost = |lock: &BelievedLock| lock.lost_at.is_some_and(|at| at <= exchange.to);
            let (key, lock) = self.locks.iter().find(|(_, lock)| is_lost(lock))?;

            let summary = format!(
                "It wrote without a fence after it had lost the lock {key:?}, and had not learnt so."
            );
            return Some((
                Misuse::UnfencedWrite,
                summary,
                vec![lock.acquisition.clone(), exchange.clone()],
            ));
        }

        self.locks
            .retain(|key, lock| !lock.is_ended_by(key, exchange, route));

        if let (Some(key), Some(session)) =
            (route.strip_prefix("kv/"), exchange.parameter("acquire"))
            && is_done
            && self.locks.len() < MAX_TRACKED
        {
            let lock = BelievedLock {
                session: session.to_owned(),
                acquisition: exchange.clone(),
                lost_at: None,
            };
            self.locks.insert(key.to_owned(), lock);
        }
        None
    }

    fn follow_sessions(
        &mut self,
        exchange: &HttpExchange,
        route: &str,
        facts: &impl SessionFacts,
    ) -> Option<MisuseFinding> {
        if exchange.status.is_none_or(|status| status >= 500) {
            self.renewals
                .values_mut()
                .for_each(|it| it.is_excused = true);
        }

        if route == "session/create" {
            let created: Value = serde_json::from_slice(&exchange.response).ok()?;
            let session = created["ID"].as_str()?;
            let ttl = facts.ttl(session)?;

            if self.renewals.len() == MAX_TRACKED {
                self.renewals
                    .retain(|session, _| facts.ttl(session).is_some());
            }
            if self.renewals.len() < MAX_TRACKED {
                self.renewals.insert(
                    session.to_owned(),
                    Renewals {
                        ttl,
                        last: exchange.clone(),
                        is_excused: false,
                    },
                );
            }
            return None;
        }

        let renewals = self
            .renewals
            .get_mut(route.strip_prefix("session/renew/")?)?;
        let last = std::mem::replace(&mut renewals.last, exchange.clone());
        let is_excused = std::mem::take(&mut renewals.is_excused);

        // The time that the cluster took to respond is not the client's fault.
        let pause = Duration::from_nanos(exchange.from.saturating_sub(last.to));
        let summary = format!(
            "It waited {pause:.1?} to renew a session whose TTL is {:?}.",
            renewals.ttl
        );
        (pause > renewals.ttl && !is_excused)
            .then(|| (Misuse::LateRenewal, summary, vec![last, exchange.clone()]))
    }

    fn follow_queries(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        let is_blocking = ["index", "wait"]
            .iter()
            .any(|name| exchange.parameter(name).is_some());
        if !is_blocking || exchange.index.is_none() {
            return None;
        }

        let key = (
            Misuse::SpinningQuery,
            exchange.line_without(&["index", "wait"]),
        );
        if self
            .loops
            .get(&key)
            .and_then(VecDeque::back)
            .is_some_and(|last| last.index != exchange.index)
        {
            self.loops.remove(&key);
        }
        self.repeat(
            key,
            exchange,
            "a blocking query whose result had not changed",
        )
    }

    fn follow_failures(&mut self, exchange: &HttpExchange) -> Option<MisuseFinding> {
        let key = (
            Misuse::NoBackoff,
            exchange.line_without(&["index", "wait", "acquire"]),
        );
        let is_refused =
            exchange.parameter("acquire").is_some() && exchange.response.trim_ascii() == b"false";

        if is_refused
            || exchange
                .status
                .is_none_or(|status| status >= 500 || matches!(status, 403 | 429))
        {
            return self.repeat(key, exchange, "a request that kept failing");
        }
        self.loops.remove(&key);
        None
    }

    /// Adds a repetition that achieved nothing.
    fn repeat(
        &mut self,
        key: (Misuse, String),
        exchange: &HttpExchange,
        what: &str,
    ) -> Option<MisuseFinding> {
        if self.loops.len() == MAX_TRACKED {
            self.loops.clear();
        }
        let misuse = key.0;
        let run = self.loops.entry(key).or_default();

        // Concurrent requests are those of several threads.
        if run.back().is_some_and(|last| last.to > exchange.from) {
            return None;
        }
        run.retain(|it| it.from + LOOP_WINDOW >= exchange.from);
        run.push_back(HttpExchange {
            request: Vec::new(),
            ..exchange.clone()
        });
        if run.len() < LOOP_LENGTH {
            return None;
        }

        let took = Duration::from_nanos(exchange.from - run[0].from);
        let summary = format!(
            "It sent {what} {LOOP_LENGTH} times in {} ms.",
            took.as_millis()
        );
        Some((misuse, summary, run.drain(..).take(3).collect()))
    }
}

impl BelievedLock {
    /// Whether the client gives the lock up with this exchange, or could learn from it that it is lost.
    fn is_ended_by(&self, key: &str, exchange: &HttpExchange, route: &str) -> bool {
        let asked = route.strip_prefix("kv/");
        let names_session = exchange.target.contains(&self.session);

        let releases = asked == Some(key)
            && (exchange.method == "DELETE" || exchange.parameter("release").is_some());
        if releases || names_session && route.starts_with("session/destroy/") {
            return true;
        }

        let reads_below = asked.is_some_and(|prefix| key.starts_with(prefix))
            && exchange.parameter("recurse").is_some();
        let is_about_lock = asked == Some(key) || reads_below || names_session;
        let is_answered = exchange
            .status
            .is_some_and(|status| status < 500 || names_session);
        let is_telling = is_about_lock && is_answered
            || exchange.status == Some(409)
            || route == "session/create";
        self.lost_at.is_some() && is_telling
    }
}

fn is_unfenced_write(exchange: &HttpExchange, route: &str) -> bool {
    if FENCING_PARAMETERS
        .iter()
        .any(|name| exchange.parameter(name).is_some())
    {
        return false;
    }
    if route.starts_with("kv/") {
        return matches!(exchange.method.as_str(), "PUT" | "DELETE");
    }
    if route != "txn" || exchange.request.len() == MAX_BODY_BYTES {
        return false;
    }

    // Values are in Base64, so these words can only be verbs or keys.
    let operations = String::from_utf8_lossy(&exchange.request);
    let has = |verb: &&str| operations.contains(&format!("\"{verb}\""));
    WRITING_VERBS.iter().any(has) && !FENCING_VERBS.iter().any(has)
}

#[cfg(test)]
mod tests {
    use super::{Duration, HostId, HttpExchange, Misuse, MisuseDetector, SessionFacts};

    const AGENT: HostId = HostId(1);
    const ACQUIRE: &str = "PUT kv/leader?acquire=S 200 true";

    struct Servers {
        holds: bool,
    }

    impl SessionFacts for Servers {
        fn holds(&self, _: &str, _: &str) -> bool {
            self.holds
        }

        fn ttl(&self, _: &str) -> Option<Duration> {
            Some(Duration::from_secs(10))
        }
    }

    /// Plays `METHOD ROUTE STATUS BODY` lines and events, `pause` milliseconds apart. The body is also the index.
    fn found(pause: u64, lines: &[&str]) -> Vec<Misuse> {
        let mut detector = MisuseDetector::new(0);
        let mut servers = Servers { holds: true };

        for (number, line) in (0..).zip(lines) {
            let now = number * pause * 1_000_000;
            servers.holds &= !line.starts_with("los");
            let during = line.strip_prefix("losing ");
            detector.check_locks(now, &servers);

            match Vec::from_iter(during.unwrap_or(line).split(' '))[..] {
                ["freeze"] => detector.excuse(AGENT),
                ["kill"] => detector.forget(AGENT),
                [method, route, status, body] => {
                    let exchange = HttpExchange {
                        agent: AGENT,
                        from: now - u64::from(during.is_some()),
                        to: now,
                        method: method.to_owned(),
                        target: format!("/v1/{route}"),
                        request: body.into(),
                        status: status.parse().ok(),
                        index: body.parse().ok(),
                        response: body.into(),
                    };
                    detector.observe(&exchange, &servers);
                }
                _ => assert_eq!(*line, "lose"),
            }
        }
        detector.notes.iter().map(|note| note.code).collect()
    }

    #[test]
    fn a_write_is_unfenced_if_the_lock_is_lost_and_the_client_cannot_know() {
        const WRITE: &str = "PUT kv/result 200 true";

        for lines in [
            &[ACQUIRE, "lose", WRITE][..],
            &[
                ACQUIRE,
                "lose",
                "GET kv/result 200 1",
                "GET kv/leader 500 -",
                WRITE,
            ],
            &[ACQUIRE, "lose", r#"PUT txn 200 [{"Verb":"set"}]"#],
        ] {
            assert_eq!(found(100, lines), [Misuse::UnfencedWrite], "{lines:?}");
        }
        for lines in [
            &[ACQUIRE, WRITE][..],
            &[ACQUIRE, "lose", "PUT kv/result?fence=T 200 true"],
            &[
                ACQUIRE,
                "lose",
                r#"PUT txn 200 [{"Verb":"check-session"},{"Verb":"set"}]"#,
            ],
            &[ACQUIRE, "lose", "GET kv/?recurse 200 1", WRITE],
            &[ACQUIRE, "lose", "PUT session/renew/S 404 -", WRITE],
            &[ACQUIRE, "PUT kv/leader?release=S 200 true", "lose", WRITE],
            &[ACQUIRE, "kill", "lose", WRITE],
            &[ACQUIRE, "losing DELETE kv/?recurse 200 true", WRITE],
        ] {
            assert_eq!(found(100, lines), [], "{lines:?}");
        }
    }

    #[test]
    fn only_quick_repetitions_that_achieve_nothing_are_a_loop() {
        assert_eq!(
            found(5, &["GET kv/a?index=0 200 7"; 10]),
            [Misuse::SpinningQuery]
        );
        assert_eq!(found(5, &["PUT kv/a 500 -"; 10]), [Misuse::NoBackoff]);
        assert_eq!(
            found(5, &["PUT kv/a?acquire=S 200 false"; 10]),
            [Misuse::NoBackoff]
        );

        assert_eq!(found(100, &["PUT kv/a 500 -"; 30]), []);
        assert_eq!(found(5, &["GET kv/a 200 7"; 30]), []);
        assert_eq!(
            found(5, &["PUT kv/a 500 -", "PUT kv/a 200 true"].repeat(15)),
            []
        );
        assert_eq!(
            found(
                5,
                &["GET kv/a?index=1 200 7", "GET kv/a?index=7 200 8"].repeat(15)
            ),
            []
        );
    }

    #[test]
    fn a_renewal_is_late_after_the_ttl_unless_the_client_was_frozen() {
        const CREATE: &str = r#"PUT session/create 200 {"ID":"S"}"#;
        const RENEW: &str = "PUT session/renew/S 200 -";

        assert_eq!(found(11_000, &[CREATE, RENEW]), [Misuse::LateRenewal]);
        assert_eq!(
            found(9_000, &[CREATE, RENEW, "PUT session/renew/S 500 -", RENEW]),
            []
        );
        assert_eq!(found(11_000, &[CREATE, "freeze", RENEW]), []);
        assert_eq!(found(11_000, &[CREATE, "GET kv/a 500 -", RENEW]), []);
    }
}
