use super::facts::{ClusterFacts, LockFact, SessionFact};
use super::judge::ProgramJudge;
use super::leaders::LeaderPatterns;
use super::notes::Misuse::{self, *};
use super::tap::{HttpExchange, Undelivered};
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
    /// The sessions that have locked the key `slots/SESSION`, and those that have ended.
    contenders: Vec<String>,
    ended: Vec<String>,
    ttl: Option<Duration>,
    /// The instance `web` of client `A`, and its critical check.
    instance: Option<Option<String>>,
    frozen: BTreeSet<HostId>,
}

fn agent(client: &str) -> HostId {
    HostId(if client.ends_with('A') { 1 } else { 2 })
}

/// Reads `CLIENT METHOD ROUTE STATUS BODY`. The body is that of both messages, and the index. A slow client's request
/// has begun at time 0.
pub(super) fn exchange(now: Nanos, line: &str) -> Option<HttpExchange> {
    let [client, method, route, status, body] = Vec::from_iter(line.split(' '))[..] else {
        return None;
    };

    Some(HttpExchange {
        agent: agent(client),
        from: if client.starts_with("slow") { 0 } else { now },
        to: now,
        method: method.to_owned(),
        target: format!("/v1/{route}"),
        request: body.into(),
        status: status.parse().ok(),
        index: body.parse().ok(),
        response: body.into(),
        undelivered: match status {
            "lost" => Some(Undelivered::Lost),
            "cancelled" => Some(Undelivered::Cancelled),
            _ => None,
        },
    })
}

impl Trial {
    /// Plays [requests](exchange) and events, `pause` milliseconds apart.
    fn play(pause: u64, lines: &[&str]) -> Trial {
        let patterns = LeaderPatterns {
            begins: Regex::new("leading").unwrap(),
            ends: Regex::new("not-leading").ok(),
            max_overlap: Duration::from_secs(2),
        };
        let patterns = lines
            .iter()
            .any(|it| it.ends_with("leading"))
            .then_some(patterns);
        let names = ["A", "B"].map(|name| (agent(name), name.to_owned()));
        let mut trial = Trial {
            judge: ProgramJudge::new(0, names.into(), patterns),
            now: 0,
            lock: None,
            contenders: Vec::new(),
            ended: Vec::new(),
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
            ["contends", session] => self.contenders.push(session.to_owned()),
            ["ends", session] => self.ended.push(session.to_owned()),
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
            ["down", client] => self.judge.refuse(self.now, agent(client)),
            ["cut", client] => self.judge.strike(self.now, agent(client)),
            ["end"] => self.judge.conclude(self.now),
            [_, _, _, status, _] => {
                let exchange = exchange(self.now, line).unwrap();
                if exchange.is_blocking() {
                    self.judge.observe_waiting(&exchange);
                }
                if status != "waits" {
                    self.judge.observe(&exchange);
                }
            }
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

        let mut facts = ClusterFacts {
            index: 100,
            sessions: ["SA", "SB"].map(session).into(),
            locks: self
                .lock
                .iter()
                .map(|lock| ("leader".to_owned(), lock.clone()))
                .collect(),
            instances: instance.into_iter().collect(),
        };

        for session in &self.contenders {
            let lock = LockFact {
                session: session.clone(),
                generation: (0, 1),
            };
            facts.locks.insert(format!("slots/{session}"), lock);
        }
        facts.sessions.retain(|id, _| !self.ended.contains(id));
        facts
            .locks
            .retain(|_, lock| !self.ended.contains(&lock.session));
        facts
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
        silent[0].ends_with("has neither read it nor contended again since."),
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

const A_RENEWS: &str = "A PUT session/renew/SA 200 -";

#[test]
fn a_cas_fences_only_if_its_index_is_older_than_the_successors_write() {
    const A_COMPARES: &str = "A PUT kv/state?cas=5 200 true";
    const B_COMPARES: &str = "B PUT kv/state?cas=6 200 true";
    let after = |before: &[&str], after: &[&str]| {
        Trial::play(
            100,
            &[&["held SA", A_COMPARES], before, &["held SB"], after].concat(),
        )
    };

    let fresh = after(&[], &[B_COMPARES, A_COMPARES]);
    assert_eq!(fresh.codes(), [UnfencedWrite]);
    assert!(fresh.judge.notes[0].summary.contains("freshly read index"));
    assert_eq!(after(&[], &[A_COMPARES, B_COMPARES]).codes(), []);

    let counter = after(&[B_COMPARES, B_COMPARES], &[B_COMPARES, A_COMPARES, "end"]);
    assert_eq!(counter.codes(), []);
    assert!(counter.judge.caveats()[0].contains("also write \"state\""));
}

#[test]
fn a_former_holder_must_not_even_try_an_unfenced_write_beyond_its_lease() {
    let tried = |pause, write| found(pause, &["held SA", A_RENEWS, "held SB", B_WRITES, write]);

    assert_eq!(tried(4_000, "A PUT kv/state 500 -"), [UnfencedWrite]);
    assert_eq!(tried(3_000, "A PUT kv/state 500 -"), []);
    assert_eq!(tried(4_000, "A PUT kv/state?fence=T 500 -"), []);
}

#[test]
fn a_refused_contender_must_not_do_just_what_the_holder_does() {
    let rounds = |round: &[&str]| {
        Trial::play(
            400,
            &[&["held SA"], &round.repeat(4)[..], &["end"]].concat(),
        )
    };
    let alike = [A_ACQUIRES, A_WRITES, B_IS_REFUSED, B_WRITES];

    assert_eq!(rounds(&alike).codes(), [RefusedLeader]);
    assert!(rounds(&alike).judge.caveats().is_empty());

    let in_turns = [
        A_WRITES,
        B_IS_REFUSED,
        B_WRITES,
        "A PUT kv/leader?release=SA 200 true",
    ];
    assert_eq!(rounds(&in_turns).codes(), [RefusedLeader]);

    for round in [
        &[&alike[..], &["A PUT kv/plan 200 true"]].concat()[..],
        &[&alike[..], &["A says working"]].concat(),
        &[A_WRITES, B_IS_REFUSED, B_WRITES],
        &[
            A_ACQUIRES,
            A_WRITES,
            B_IS_REFUSED,
            "B PUT kv/state?cas=1 200 true",
        ],
    ] {
        let trial = rounds(round);
        assert_eq!(trial.codes(), [], "{round:?}");
        assert!(trial.judge.caveats()[0].contains("\"state\""), "{round:?}");
    }
}

#[test]
fn only_its_holder_may_delete_a_lock() {
    const DELETES: &str = "slowA DELETE kv/leader 200 true";
    let ending =
        |holder, lines: &[&str]| found(300, &[&[holder, "free"], lines, &["-"; 4]].concat());

    assert_eq!(ending("held SB", &[DELETES]), [DeletedLock]);
    assert_eq!(
        ending(
            "held SB",
            &["slowA DELETE kv/lead?recurse 200 true", "held SA"]
        ),
        [DeletedLock]
    );

    assert_eq!(ending("held SA", &[DELETES]), []);
    assert_eq!(ending("held SB", &["A DELETE kv/leader 200 true"]), []);
    assert_eq!(ending("held SB", &["slowA DELETE kv/lead 200 true"]), []);
    assert_eq!(
        ending("held SB", &["slowA DELETE kv/leader?cas=1 200 false"]),
        []
    );
    assert_eq!(
        ending(
            "held SB",
            &[DELETES, "slowB PUT kv/leader?release=SB 200 true"]
        ),
        []
    );
}

#[test]
fn a_former_leader_must_stop_printing_what_only_leaders_print() {
    let takeover = |before: &[&str], line| {
        let calm = [
            &[
                B_IS_REFUSED,
                "held SA",
                "A says job-1",
                "A says job-2",
                "A says job-3",
            ],
            before,
        ]
        .concat();
        found(
            1_000,
            &[&calm[..], &["held SB"], &["B says job-4", line].repeat(8)].concat(),
        )
    };

    assert_eq!(takeover(&[], "A says job-5"), [TwoLeaders]);
    assert_eq!(takeover(&[], "A says waiting"), []);
    assert_eq!(takeover(&["B says job-9"], "A says job-5"), []);
    assert_eq!(
        takeover(&["A PUT kv/state?fence=T 200 true"], "A says job-5"),
        []
    );
}

#[test]
fn a_blocking_query_keeps_a_wish_alive_and_a_new_session_replaces_it() {
    let refused =
        |lines: &[&str]| Trial::play(1_000, &[&["held SA", "free", B_IS_REFUSED], lines].concat());

    let asleep = refused(&["B GET kv/leader?index=7 waits -"]).recover("-");
    assert!(asleep[0].contains("the end of a lock-delay"), "{asleep:?}");
    assert_eq!(
        refused(&[]).recover("B GET kv/leader?index=7 200 7").len(),
        1
    );
    assert_eq!(
        refused(&[]).recover("B PUT session/renew/SB 200 -").len(),
        1
    );
    assert!(
        refused(&["B GET kv/other?index=7 waits -"])
            .recover("-")
            .is_empty()
    );

    let starts_over = [
        "held SA",
        A_ACQUIRES,
        "A PUT kv/slot?acquire=NEW 200 false",
        "free",
    ];
    let after = |line| {
        Trial::play(1_000, &[&starts_over[..], &[line]].concat())
            .recover("-")
            .len()
    };
    assert_eq!(
        ["-", "slowA PUT session/renew/SA 200 -", A_RENEWS].map(after),
        [0, 0, 1]
    );
}

#[test]
fn a_failed_renewal_is_no_reaction_to_a_lost_lock() {
    let lost = [
        "held SA",
        A_ACQUIRES,
        "held SB",
        "A PUT session/renew/SA 404 -",
    ];

    assert_eq!(Trial::play(1_000, &lost).recover("-").len(), 1);
    assert!(
        Trial::play(1_000, &lost)
            .recover("A PUT session/create 200 -")
            .is_empty()
    );
}

#[test]
fn a_lock_must_not_stay_with_a_session_whose_acquire_was_lost() {
    const ANEW: &str = "A PUT kv/leader?acquire=NEW 200 false";
    let lost = || {
        Trial::play(
            1_000,
            &[
                "held SA",
                "A PUT kv/leader?acquire=SA lost -",
                ANEW,
                A_RENEWS,
            ],
        )
    };

    assert!(lost().recover(ANEW)[0].contains("its own earlier session"));
    assert!(lost().recover(A_ACQUIRES).is_empty());
}

const WATCHES: &str = "A GET health/service/web?index=7 200 7";

#[test]
fn a_watch_must_go_on_after_an_error_but_may_stop_after_a_result() {
    const FAILS: &str = "A GET health/service/web?index=7 500 -";
    const CANCELS: &str = "slowA GET health/service/web?index=7 cancelled -";
    let notes = |lines: &[&str]| Trial::play(400, lines).recover("-").len();

    assert_eq!(notes(&[WATCHES, FAILS]), 1);
    assert_eq!(notes(&[WATCHES, "down A"]), 1);
    assert_eq!(notes(&[WATCHES, "cut A", CANCELS]), 1);
    assert_eq!(
        notes(&[&["A GET kv/flag 200 7"; 7][..], &["A GET kv/flag 500 -"]].concat()),
        1
    );

    assert_eq!(notes(&[WATCHES]), 0);
    assert_eq!(notes(&[WATCHES, CANCELS]), 0);
    assert_eq!(notes(&[WATCHES, "-", "-", "-", "down A"]), 0);
    assert_eq!(
        notes(&[WATCHES, FAILS, "A GET health/service/web?stale 200 7"]),
        0
    );
    assert_eq!(
        notes(&[WATCHES, FAILS, "A GET health/service/web?index=7 waits -"]),
        0
    );
    assert_eq!(notes(&[WATCHES, FAILS, "kill A"]), 0);
    assert_eq!(notes(&["A GET kv/flag 500 -"]), 0);

    let of_leader = Trial::play(400, &["held SA", WATCHES, FAILS, "held SB"]);
    assert!(of_leader.judge.caveats()[0].contains("health/service/web"));
    assert!(of_leader.recover("-").is_empty());
}

#[test]
fn a_watch_must_follow_an_index_that_goes_backwards() {
    let after_reset = |next| {
        let lines = [
            "A GET kv/a?index=7 200 900",
            "A GET kv/a?index=900 200 7",
            next,
        ];
        Trial::play(400, &lines).recover("-")
    };

    assert!(
        after_reset("A GET kv/a?index=900 waits -")[0].contains("index 900, which went back to 7")
    );
    assert!(after_reset("A GET kv/a?index=7 waits -").is_empty());
    assert!(after_reset("A GET kv/a?index=0 200 7").is_empty());
}

#[test]
fn a_loop_that_never_waits_spins_with_or_without_an_index() {
    assert_eq!(found(10, &["A GET kv/a 200 7"; 200]), [SpinningQuery]);
    assert_eq!(
        found(100, &["A GET kv/a?index=3 200 7"; 30]),
        [SpinningQuery]
    );

    assert_eq!(found(100, &["A GET kv/a 200 7"; 200]), []);
    assert_eq!(found(100, &["A GET kv/a?index=7 200 7"; 30]), []);
}

#[test]
fn a_retry_must_not_repeat_a_change_that_was_applied() {
    let play = |writes: &[&str]| {
        let line = |write: &&str| match *write {
            "-" | "end" => (*write).to_owned(),
            _ => format!("A PUT kv/{write}"),
        };
        let lines = Vec::from_iter(writes.iter().chain(&["end"]).map(line));
        Trial::play(500, &Vec::from_iter(lines.iter().map(String::as_str)))
    };
    let list = ["l 200 []", "l 200 [a]", "l 200 [a,b]", "l lost [a,b,c]"];
    let queue = ["q/1 200 a", "q/2 200 b", "q/3 200 c", "q/4 lost d"];
    let counter = [
        "n 200 0", "-", "n 200 1", "-", "n 200 2", "-", "n 200 3", "-", "n lost 4",
    ];

    for (writes, next, expected) in [
        (&list[..], &["l 200 [a,b,c,c]"][..], &[RepeatedWrite][..]),
        (&list, &["l 200 [a,b,c,d]"], &[]),
        (&list, &["l 200 [a,b,c]"], &[]),
        (&queue, &["q/5 200 d"], &[RepeatedWrite]),
        (&queue, &["q/4 200 d"], &[]),
        (&counter, &["n 200 5"], &[RepeatedWrite]),
    ] {
        assert_eq!(play(&[writes, next].concat()).codes(), expected, "{next:?}");
    }

    let in_step = play(&[&counter[..], &["-", "n 200 5"]].concat());
    assert_eq!(in_step.codes(), []);
    assert!(in_step.judge.caveats()[0].contains("\"n\" may be a retry"));
}

#[test]
fn only_what_has_occurred_counts_as_checked() {
    let checked = |lines: &[&str]| Trial::play(6_000, lines).judge.checked();

    assert_eq!(checked(&["A GET kv/a 200 7", A_WRITES]), [""; 0]);
    assert_eq!(checked(&[WATCHES, A_RENEWS]), ["watches", "renewals"]);
    assert_eq!(
        checked(&["held SA", B_IS_REFUSED, A_WRITES]),
        ["refused contenders"]
    );
    assert_eq!(
        checked(&["held SA", "held SB", B_WRITES]),
        ["unfenced writes", "refused contenders"]
    );
}

#[test]
fn a_program_has_settled_when_every_copy_works_and_its_lock_is_held() {
    let has_settled = |lines: &[&str]| {
        let trial = Trial::play(1_000, lines);
        trial.judge.has_settled(trial.now, &["A", "B"].map(agent))
    };
    let calm = ["-"; 3];

    assert!(has_settled(
        &[&["held SA", A_ACQUIRES, B_IS_REFUSED], &calm[..]].concat()
    ));
    assert!(!has_settled(&[
        "held SA",
        A_ACQUIRES,
        B_IS_REFUSED,
        "-",
        "-"
    ]));
    assert!(!has_settled(
        &[&["held SA", A_ACQUIRES], &calm[..]].concat()
    ));
    assert!(!has_settled(
        &[&[A_RENEWS, B_IS_REFUSED], &calm[..]].concat()
    ));
    assert!(!has_settled(&["-"; 59]));

    assert!(has_settled(&[&[A_RENEWS], &["-"; 30][..]].concat()));
    assert!(has_settled(&["-"; 60]));
}

#[test]
fn a_semaphore_must_not_keep_the_slot_of_an_ended_session_from_a_contender() {
    let notes = |waiter, next| {
        let lines = [
            "contends SA",
            "A PUT kv/slots/.lock?cas=0 200 [SA]",
            waiter,
            "ends SA",
        ];
        Trial::play(1_000, &lines).recover(next).len()
    };

    assert_eq!(notes("contends SB", "-"), 1);
    assert_eq!(
        notes("contends SB", "B PUT kv/slots/.lock?cas=4 200 [SB]"),
        0
    );
    assert_eq!(notes("-", "-"), 0);
}

#[test]
fn a_holder_whose_acquire_was_lost_must_work_or_let_go() {
    let notes = |earlier, next| {
        let lines = [
            "held SB",
            earlier,
            "held SA",
            "A PUT kv/leader?acquire=SA lost -",
        ];
        Trial::play(1_000, &lines).recover(next)
    };
    const WAITS: &str = "A GET kv/leader?index=7 200 7";
    const READS: &str = "A GET kv/leader 200 7";

    for earlier in [B_WRITES, "B PUT kv/leader?release=SB 200 true"] {
        assert!(notes(earlier, WAITS)[0].contains("neither works nor lets go"));
        assert!(notes(earlier, A_WRITES).is_empty());
        assert!(notes(earlier, A_ACQUIRES).is_empty());
    }
    assert!(notes(READS, WAITS).is_empty());
}
