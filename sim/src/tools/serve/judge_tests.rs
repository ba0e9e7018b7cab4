use super::facts::{ClusterFacts, LockFact, SessionFact};
use super::judge::ProgramJudge;
use super::leaders::LeaderPatterns;
use super::notes::Misuse::{self, *};
use super::tap::HttpExchange;
use muster_checker::Nanos;
use regex::Regex;
use sim_record::HostId;
use std::collections::BTreeSet;
use std::time::Duration;

const MILLISECOND: Nanos = 1_000_000;
const WITHIN: Duration = Duration::from_secs(40);

/// A judge, and the cluster that it is told of. The clients are `A` and `B`, and their sessions `SA` and `SB`.
struct Trial {
    judge: ProgramJudge,
    now: Nanos,
    lock: Option<LockFact>,
    ttl: Option<Duration>,
    /// The instance `web` of client `A`, and its critical check.
    instance: Option<Option<String>>,
    frozen: BTreeSet<HostId>,
}

fn agent(client: &str) -> HostId {
    HostId(if client.ends_with('A') { 1 } else { 2 })
}

impl Trial {
    /// Plays requests (`CLIENT METHOD ROUTE STATUS BODY`) and events, `pause` milliseconds apart. The body is that of
    /// both messages, and the index.
    fn play(pause: u64, lines: &[&str]) -> Trial {
        let patterns = LeaderPatterns {
            begins: Regex::new("leading").unwrap(),
            ends: Regex::new("not-leading").ok(),
            max_overlap: Duration::from_secs(2),
        };
        let names = ["A", "B"].map(|name| (agent(name), name.to_owned()));
        let mut trial = Trial {
            judge: ProgramJudge::new(0, names.into(), Some(patterns)),
            now: 0,
            lock: None,
            ttl: Some(Duration::from_secs(10)),
            instance: None,
            frozen: BTreeSet::new(),
        };

        for line in lines {
            trial.now += pause * MILLISECOND;
            trial.step(line);
        }
        trial
    }

    fn step(&mut self, line: &str) {
        let words = Vec::from_iter(line.split(' '));
        match words[..] {
            ["held", session] => {
                self.lock = Some(LockFact {
                    session: session.to_owned(),
                    generation: (0, self.now),
                })
            }
            ["free"] => self.lock = None,
            ["no-ttl"] => self.ttl = None,
            ["healthy"] => self.instance = Some(None),
            ["critical"] => self.instance = Some(Some("ttl".to_owned())),
            ["missing"] => self.instance = None,
            _ => {}
        }
        self.judge.follow_cluster(self.now, Some(self.facts()));

        match words[..] {
            ["freeze", client] => {
                self.judge.excuse(agent(client));
                self.frozen.insert(agent(client));
            }
            ["thaw"] => self.frozen.clear(),
            ["kill", client] => self.judge.forget(self.now, agent(client)),
            ["exit", client] => self.judge.count_exit(self.now, agent(client)),
            [client, "says", text] => self.judge.read(self.now, agent(client), text),
            [client, method, route, status, body] => self.judge.observe(&HttpExchange {
                agent: agent(client.trim_start_matches("slow")),
                from: if client.starts_with("slow") {
                    0
                } else {
                    self.now
                },
                to: self.now,
                method: method.to_owned(),
                target: format!("/v1/{route}"),
                request: body.into(),
                status: status.parse().ok(),
                index: body.parse().ok(),
                response: body.into(),
            }),
            _ => assert!(words.len() <= 2, "{line}"),
        }
        self.judge.check_leaders(self.now, &self.frozen);
    }

    fn facts(&self) -> ClusterFacts {
        let session = |id: &str| {
            let fact = SessionFact {
                agent: Some(agent(id)),
                ttl: self.ttl,
                lock_delay: Duration::from_secs(15),
            };
            (id.to_owned(), fact)
        };
        let instance = self
            .instance
            .clone()
            .map(|critical| ((agent("A"), "web".to_owned()), critical));

        ClusterFacts {
            sessions: ["SA", "SB"].map(session).into(),
            locks: self
                .lock
                .iter()
                .map(|lock| ("leader".to_owned(), lock.clone()))
                .collect(),
            instances: instance.into_iter().collect(),
        }
    }

    fn codes(&self) -> Vec<Misuse> {
        self.judge.notes.iter().map(|note| note.code).collect()
    }

    /// Waits for the recovery, and plays `line` every second. Returns the summaries of the notes.
    fn recover(mut self, line: &str) -> Vec<String> {
        let last_fault = self.now;
        while !self
            .judge
            .check_recovery(self.now, last_fault, WITHIN)
            .is_empty()
        {
            assert!(
                self.now - last_fault < 100_000 * MILLISECOND,
                "the wait has no end"
            );
            self.now += 1_000 * MILLISECOND;
            self.step(line);
        }
        self.judge
            .notes
            .into_iter()
            .map(|note| note.summary)
            .collect()
    }
}

fn found(pause: u64, lines: &[&str]) -> Vec<Misuse> {
    Trial::play(pause, lines).codes()
}

const A_ACQUIRES: &str = "A PUT kv/leader?acquire=SA 200 true";
const B_IS_REFUSED: &str = "B PUT kv/leader?acquire=SB 200 false";
const A_WRITES: &str = "A PUT kv/state 200 true";
const B_WRITES: &str = "B PUT kv/state 200 true";

#[test]
fn a_former_holder_must_not_write_the_holders_key_without_a_fence() {
    let after_takeover =
        |lines: &[&str]| found(100, &[&["held SA", A_WRITES, "held SB"], lines].concat());

    for lines in [
        &[A_WRITES, B_WRITES][..],
        &[
            B_WRITES,
            "A PUT session/renew/SA 404 -",
            "A GET kv/leader 200 1",
            A_WRITES,
        ],
        &[
            "B PUT kv/state?cas=3 200 true",
            "A DELETE kv/state 200 true",
        ],
        &[
            B_WRITES,
            r#"A PUT txn 200 [{"kv":{"verb":"set","key":"state"}}]"#,
        ],
    ] {
        assert_eq!(after_takeover(lines), [UnfencedWrite], "{lines:?}");
    }

    for lines in [
        &[A_WRITES, A_WRITES][..],
        &[B_WRITES, "A PUT kv/heartbeat/a 200 true"],
        &[B_WRITES, "A PUT kv/state?fence=T 200 true"],
        &[B_WRITES, "A PUT kv/state 500 -"],
        &[B_WRITES, "slowA PUT kv/state 200 true"],
        &[B_WRITES, "kill A", A_WRITES],
        &[B_WRITES, "free", A_WRITES],
        &[B_WRITES, "held SA", A_WRITES],
        &[
            B_WRITES,
            r#"A PUT txn 200 [{"KV":{"Verb":"check-session","Key":"leader"}},{"KV":{"Verb":"set","Key":"state"}}]"#,
        ],
    ] {
        assert_eq!(after_takeover(lines), [], "{lines:?}");
    }
}

#[test]
fn a_key_that_followers_keep_writing_is_not_guarded() {
    let takeover = ["held SB", B_WRITES, A_WRITES];

    let initialized = found(100, &[&["held SA", B_WRITES], &takeover[..]].concat());
    assert_eq!(initialized, [UnfencedWrite]);
    assert_eq!(
        found(
            100,
            &[&["held SA", B_WRITES, B_WRITES], &takeover[..]].concat()
        ),
        []
    );
}

#[test]
fn two_running_copies_must_not_both_say_that_they_lead() {
    let both = ["A says leading", "B says leading"];
    let after = |lines: &[&str]| found(1_000, &[&both[..], lines, &["-"; 5]].concat());

    assert_eq!(after(&[]), [TwoLeaders]);
    assert_eq!(after(&["freeze A", "-", "-", "thaw"]), [TwoLeaders]);
    assert_eq!(after(&["-", "A says not-leading"]), []);
    assert_eq!(after(&["kill A"]), []);
    assert_eq!(
        after(&["freeze A", "-", "-", "thaw", "A says not-leading"]),
        []
    );
}

#[test]
fn requests_and_exits_must_stop_failing_after_the_faults() {
    const DEAD_SESSION: &str = "A PUT session/renew/SA 404 -";
    let failing = || Trial::play(1_000, &[DEAD_SESSION; 3]);

    assert_eq!(
        failing().recover(DEAD_SESSION),
        ["After 40s without a fault, PUT /v1/session/renew/SA still fails."]
    );
    assert!(failing().recover("A PUT session/renew/SA 200 -").is_empty());
    assert!(
        failing()
            .recover("A PUT session/renew/new 200 -")
            .is_empty()
    );

    for harmless in [
        "A GET kv/a 404 -",
        "A GET kv/a?index=1 - -",
        "A PUT txn 409 -",
    ] {
        assert!(
            Trial::play(1_000, &[harmless; 3])
                .recover(harmless)
                .is_empty(),
            "{harmless}"
        );
    }
    assert!(Trial::play(1_000, &["exit A"; 3]).recover("exit A")[0].ends_with("it keeps exiting."));
}

#[test]
fn a_wanted_lock_must_get_a_holder() {
    let lost =
        |lines: &[&str]| Trial::play(1_000, &[&["held SA", A_ACQUIRES, "free"], lines].concat());

    assert!(
        lost(&[]).recover("-")[0].ends_with("it wants the lock \"leader\", which has no holder.")
    );
    assert_eq!(
        lost(&["kill A", B_IS_REFUSED]).recover(B_IS_REFUSED).len(),
        1
    );

    let silent = lost(&[]).recover("held SB");
    assert!(
        silent[0].ends_with("no request about it or its session since."),
        "{silent:?}"
    );

    assert!(
        lost(&["A GET kv/leader 200 1"])
            .recover("held SB")
            .is_empty()
    );
    assert!(
        lost(&["A PUT kv/other?acquire=SA 200 false"])
            .recover("-")
            .is_empty()
    );
    assert!(lost(&["kill A"]).recover("-").is_empty());
    assert!(lost(&["kill A", B_IS_REFUSED]).recover("-").is_empty());
    assert!(
        lost(&["A PUT kv/leader?release=SA 200 true"])
            .recover("-")
            .is_empty()
    );
    assert!(
        lost(&["A PUT session/destroy/SA 200 true"])
            .recover("-")
            .is_empty()
    );
}

#[test]
fn a_lock_must_not_stay_with_the_session_of_a_killed_copy() {
    let orphaned = |first| Trial::play(1_000, &[first, "held SA", B_IS_REFUSED, "kill A"]);
    let waits = "B GET kv/leader?index=1 200 1";

    assert!(
        orphaned("no-ttl").recover(waits)[0].ends_with("the session of a copy that has ended.")
    );
    assert!(orphaned("no-ttl").recover(A_ACQUIRES).is_empty());
    assert!(orphaned("-").recover(waits).is_empty());
}

#[test]
fn an_instance_that_was_healthy_must_become_so_again() {
    let registered = |lines: &[&str]| {
        Trial::play(
            1_000,
            &[
                &[r#"A PUT agent/service/register 200 {"name":"web"}"#],
                lines,
            ]
            .concat(),
        )
    };

    assert!(
        registered(&["healthy", "critical"]).recover("-")[0].ends_with("by the check \"ttl\".")
    );
    assert!(
        registered(&["healthy", "missing"]).recover("-")[0].ends_with("missing from the catalog.")
    );

    assert!(
        registered(&["healthy", "critical"])
            .recover("healthy")
            .is_empty()
    );
    assert!(registered(&["critical"]).recover("-").is_empty());
    assert!(
        registered(&["healthy", "critical", "kill A"])
            .recover("-")
            .is_empty()
    );
    let deregistered = [
        "healthy",
        "A PUT agent/service/deregister/web 200 -",
        "missing",
    ];
    assert!(registered(&deregistered).recover("-").is_empty());
}

#[test]
fn the_time_to_recover_allows_for_the_ttl_and_the_lock_delay() {
    let trial = Trial::play(1, &["-"]);
    assert_eq!(
        trial.judge.recovery_time(),
        Duration::from_secs(30 + 2 * 10 + 15)
    );
}

#[test]
fn sessions_leak_if_they_are_replaced_and_not_destroyed() {
    let attempts = |pause, last: &str| {
        let attempt = |n| {
            [
                format!(r#"A PUT session/create 200 {{"ID":"S{n}"}}"#),
                format!("A PUT kv/leader?acquire=S{n} 200 false"),
                last.replace('#', &format!("S{n}")),
            ]
        };
        let lines = Vec::from_iter((10..30).flat_map(attempt));
        found(pause, &Vec::from_iter(lines.iter().map(String::as_str)))
    };

    assert_eq!(attempts(1_000, "-"), [LeakedSessions]);
    assert_eq!(attempts(1_000, "A PUT session/destroy/# 200 true"), []);
    assert_eq!(attempts(1_000, "A PUT session/renew/# 404 -"), []);
    assert_eq!(attempts(1_000, "A PUT kv/a 500 -"), []);
    assert_eq!(attempts(1_000, "A PUT kv/#?acquire=# 200 true"), []);
}

#[test]
fn only_quick_repetitions_that_achieve_nothing_are_a_loop() {
    assert_eq!(found(5, &["A GET kv/a?index=0 200 7"; 10]), [SpinningQuery]);
    assert_eq!(found(5, &["A PUT kv/a 500 -"; 10]), [NoBackoff]);
    assert_eq!(found(5, &["A GET kv/a - -"; 10]), [NoBackoff]);
    assert_eq!(found(5, &[B_IS_REFUSED; 10]), [NoBackoff]);

    assert_eq!(found(100, &["A PUT kv/a 500 -"; 30]), []);
    assert_eq!(found(5, &["A GET kv/a 200 7"; 30]), []);
    assert_eq!(
        found(5, &["A PUT kv/a 500 -", "A PUT kv/a 200 true"].repeat(15)),
        []
    );
    let changing = ["A GET kv/a?index=1 200 7", "A GET kv/a?index=7 200 8"];
    assert_eq!(found(5, &changing.repeat(15)), []);
}

#[test]
fn a_renewal_is_late_after_the_ttl_unless_the_client_was_frozen() {
    const CREATE: &str = r#"A PUT session/create 200 {"ID":"SA"}"#;
    const RENEW: &str = "A PUT session/renew/SA 200 -";

    assert_eq!(found(11_000, &[CREATE, RENEW]), [LateRenewal]);
    assert_eq!(
        found(
            9_000,
            &[CREATE, RENEW, "A PUT session/renew/SA 500 -", RENEW]
        ),
        []
    );
    assert_eq!(found(11_000, &[CREATE, "freeze A", RENEW]), []);
    assert_eq!(found(11_000, &[CREATE, "A GET kv/a 500 -", RENEW]), []);
}
