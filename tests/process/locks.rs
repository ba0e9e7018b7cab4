//! `muster lock`: mutual exclusion whatever happens to the holder, and semaphores with `-n`.

use super::{Agent, LONG, SOON, Site, eventually, muster, text};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// TTL of the locks whose holders fail in these tests.
const TTL: Duration = Duration::from_secs(3);

/// A session expires within twice its TTL, followed by a lock-delay of one TTL.
const FREE: Duration = Duration::from_secs(9);

/// A server that accepts short session TTLs, and the journal that lock holders write.
struct Court {
    site: Site,
    agent: Agent,
}

impl Court {
    fn sitting(test: &str) -> Court {
        let site = Site::new(test);
        let agent = site
            .agent(
                1,
                &[
                    "-server",
                    "-bootstrap-expect=1",
                    "-hcl=session_ttl_min = \"1s\"",
                ],
            )
            .started();
        // Sessions are bound to their node's health, which a new cluster learns of a moment later.
        let known = || {
            agent
                .json("/v1/health/node/n1")
                .is_some_and(|checks| checks.as_array().is_some_and(|all| !all.is_empty()))
        };
        eventually("its node is known", LONG, known, || agent.said());
        Court { site, agent }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.site.folder.join(name)
    }

    fn journal(&self) -> Vec<String> {
        fs::read_to_string(self.file("journal"))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// `muster lock` on `x` with a shell command, in which `$J` is the journal.
    fn lock(&self, flags: &[&str], line: &str) -> Command {
        let mut command = muster();
        command
            .arg("lock")
            .arg(format!("-http-addr={}", self.agent.http))
            .args(flags)
            .arg("x")
            .arg(line);
        command
            .env("J", self.file("journal"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// A holder that writes a journal line every 20 ms, and one more when it is signalled to stop.
    fn worker(&self, name: &str) -> Worker {
        self.worker_with(name, TTL, "sleep 0.02")
    }

    /// Like `worker`, with another TTL, running `step` after each line.
    fn worker_with(&self, name: &str, ttl: Duration, step: &str) -> Worker {
        let line = format!(
            "trap 'echo {name} told >> $J; exit 0' TERM; while true; do echo {name} works >> $J; {step}; done"
        );
        let (ttl, delay) = (
            format!("-ttl={}s", ttl.as_secs()),
            format!("-lock-delay={}s", ttl.as_secs()),
        );
        Worker {
            name: name.to_owned(),
            process: self
                .lock(&[&ttl, &delay], &line)
                .spawn()
                .expect("the binary runs"),
        }
    }

    /// A contender whose session outlasts the test.
    fn lasting(&self, name: &str, flags: &[&str], line: &str) -> Worker {
        let process = self
            .lock(&[&["-ttl=1h", "-lock-delay=60s"], flags].concat(), line)
            .spawn()
            .expect("the binary runs");
        Worker {
            name: name.to_owned(),
            process,
        }
    }

    /// Waits until `-who` lists contenders with these values, each with its node and a time.
    fn lists(&self, holders: &[&str], waiters: &[&str]) {
        let who = || {
            text(
                &self
                    .agent
                    .command(&["lock"], &["-who", "-format=json", "x"])
                    .stdout,
            )
        };
        let has = |listed: &Value, expected: &[&str]| {
            let listed = listed.as_array().expect("a list");
            let mut values: Vec<_> = listed
                .iter()
                .filter_map(|one| one["Value"].as_str())
                .collect();
            values.sort_unstable();
            values == expected
                && listed
                    .iter()
                    .all(|one| one["Node"] == "n1" && one["Since"].is_string())
        };
        let listed = || {
            serde_json::from_str::<Value>(&who())
                .is_ok_and(|all| has(&all["Holders"], holders) && has(&all["Waiters"], waiters))
        };
        eventually(
            &format!("{holders:?} hold, {waiters:?} wait"),
            LONG,
            listed,
            who,
        );
    }

    fn lines(&self, line: &str) -> usize {
        self.journal().iter().filter(|found| *found == line).count()
    }

    fn said(&self) -> String {
        format!("\n--- journal: {:?}{}", self.journal(), self.agent.said())
    }

    fn works(&self, worker: &Worker) {
        let line = format!("{} works", worker.name);
        let took = eventually(
            "the other works",
            FREE + LONG,
            || self.lines(&line) > 0,
            || self.said(),
        );
        println!("{} works after {took:?}", worker.name);
    }

    /// Asserts that `earlier` wrote nothing after the first line of `later`.
    fn in_turn(&self, earlier: &str, later: &str) {
        let journal = self.journal();
        let first = journal
            .iter()
            .position(|line| line.starts_with(later))
            .expect("he worked");
        assert!(
            journal[..first]
                .iter()
                .any(|line| line.starts_with(earlier)),
            "{journal:?}"
        );
        assert!(
            !journal[first..]
                .iter()
                .any(|line| *line == format!("{earlier} works")),
            "both work: {journal:?}"
        );
    }

    fn key(&self) -> Value {
        self.agent
            .json("/v1/kv/x/.lock")
            .map_or(Value::Null, |rows| rows[0].clone())
    }
}

struct Worker {
    name: String,
    process: Child,
}

impl Worker {
    fn signal(&self, signal: Signal) {
        kill_process(pid(self.process.id()), signal).expect("our own child, not waited for yet");
    }

    /// Its guard and the command that the guard started, each of which leads a group.
    fn guard_and_command(&self) -> [Pid; 2] {
        let only_child = |id: u32| {
            let tasks = fs::read_dir(format!("/proc/{id}/task"))
                .expect("it runs")
                .flatten();
            let listed = tasks
                .map(|task| fs::read_to_string(task.path().join("children")).unwrap_or_default());
            let children: Vec<u32> = listed
                .collect::<String>()
                .split_whitespace()
                .filter_map(|id| id.parse().ok())
                .collect();
            let [child] = children[..] else {
                panic!("{children:?} are not one child of {id}")
            };
            child
        };
        let guard = only_child(self.process.id());
        [pid(guard), pid(only_child(guard))]
    }

    fn ended(mut self, timeout: Duration) -> (ExitStatus, String) {
        let mut status = None;
        let mut look = || {
            status = self.process.try_wait().expect("our own child");
            status.is_some()
        };
        eventually("the holder ends", timeout, &mut look, String::new);
        let mut said = String::new();
        std::io::Read::read_to_string(&mut self.process.stderr.take().expect("a pipe"), &mut said)
            .expect("text");
        (status.expect("just seen"), said)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The guard terminates the remaining processes.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn pid(id: u32) -> Pid {
    i32::try_from(id)
        .ok()
        .and_then(Pid::from_raw)
        .expect("the id of a process")
}

fn is_stopped(process: Pid) -> bool {
    fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero()))
        .expect("it is there")
        .contains("\nState:\tT")
}

fn done(command: &mut Command) -> Output {
    command.output().expect("the binary runs")
}

#[test]
fn contenders_have_the_lock_one_at_a_time_and_each_gets_it() {
    let court = Court::sitting("turns");
    // Read, sleep, write: a concurrent update would be lost.
    let line =
        "read n < $J.count; sleep 0.02; echo $((n + 1)) > $J.count; echo $MUSTER_LOCK_TOKEN >> $J";
    fs::write(court.file("journal.count"), "0\n").expect("written");
    let (contenders, turns) = (3, 4);
    thread::scope(|scope| {
        for _ in 0..contenders {
            scope.spawn(|| {
                for _ in 0..turns {
                    let output = done(&mut court.lock(&[], line));
                    assert!(
                        output.status.success(),
                        "{}{}",
                        text(&output.stderr),
                        court.said()
                    );
                }
            });
        }
    });
    let count = fs::read_to_string(court.file("journal.count")).expect("written");
    assert_eq!(count.trim(), (contenders * turns).to_string());
    let mut tokens = court.journal();
    assert_eq!(
        (tokens.len(), court.key()),
        (contenders * turns, Value::Null),
        "nobody has the lock, so its key is gone"
    );
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(
        tokens.len(),
        contenders * turns,
        "each holder has a token of its own"
    );
    assert!(
        court
            .agent
            .json("/v1/session/list")
            .is_some_and(|sessions| sessions == Value::Array(Vec::new())),
        "no session is left"
    );
}

#[test]
fn a_lock_given_back_is_the_next_ones_at_once() {
    let court = Court::sitting("handed");
    let first = court
        .lock(
            &[],
            "echo first >> $J; while [ ! -e $J.go ]; do sleep 0.01; done; date +%s%N >> $J",
        )
        .spawn()
        .expect("it runs");
    eventually(
        "the first has it",
        LONG,
        || court.lines("first") == 1,
        || court.said(),
    );
    let second = court
        .lock(&[], "date +%s%N >> $J")
        .spawn()
        .expect("it runs");
    let waiting = || {
        court
            .agent
            .json("/v1/session/list")
            .is_some_and(|sessions| sessions.as_array().is_some_and(|all| all.len() == 2))
    };
    eventually("the second waits", LONG, waiting, || court.said());
    fs::write(court.file("journal.go"), "").expect("written");
    for child in [first, second] {
        let output = child.wait_with_output().expect("our own child");
        assert!(
            output.status.success(),
            "{}{}",
            text(&output.stderr),
            court.said()
        );
    }
    let times: Vec<u64> = court
        .journal()
        .iter()
        .filter_map(|line| line.parse().ok())
        .collect();
    let [given, taken] = times[..] else {
        panic!("{}", court.said())
    };
    let took = Duration::from_nanos(taken - given);
    println!("from the end of one command to the start of the next: {took:?}");
    assert!(took < SOON, "a clean release waits for nothing: {took:?}");
}

#[test]
#[ignore = "long tier"]
fn the_guard_of_a_killed_holder_releases_the_lock_once_the_command_has_ended() {
    let court = Court::sitting("killed");
    // No session expires in this test. The first command leaves a child behind that runs until SIGKILL.
    let first = court.lasting(
        "first",
        &[],
        "(trap '' TERM; while true; do echo first works >> $J; sleep 0.02; done) & wait",
    );
    court.works(&first);
    let second = court.lasting(
        "second",
        &[],
        "while true; do echo second works >> $J; sleep 0.02; done",
    );
    first.signal(Signal::KILL);
    court.works(&second);
    // Its standard error closes when the guard and all of the command have exited.
    first.ended(LONG);
    court.in_turn("first", "second");
}

#[test]
#[ignore = "long tier"]
fn holders_and_waiters_are_listed_and_leave_nothing_behind_when_killed() {
    let court = Court::sitting("who");
    let own = format!("n1 {}", court.agent.address);
    for limit in [1, 2] {
        let n = format!("-n={limit}");
        let mut holders: Vec<_> = (0..limit)
            .map(|_| court.lasting("", &[&n], "exec sleep 600"))
            .collect();
        court.lists(&vec![own.as_str(); limit], &[]);
        let [next, quitter] = ["-value=next", "-name=quitter"]
            .map(|flag| court.lasting("", &[&n, flag], "exec sleep 600"));
        court.lists(&vec![own.as_str(); limit], &["next", "quitter"]);
        drop(quitter);
        court.lists(&vec![own.as_str(); limit], &["next"]);
        holders.clear();
        court.lists(&["next"], &[]);
        drop(next);
        eventually(
            "no key is left",
            LONG,
            || court.agent.json("/v1/kv/x?recurse").is_none(),
            || court.said(),
        );
    }
    assert_eq!(
        text(&court.agent.command(&["lock"], &["-who", "x"]).stdout),
        "x: not held, 0 waiting\n"
    );
}

#[test]
fn a_consul_client_is_listed_and_the_entry_of_an_ended_session_is_removed() {
    let court = Court::sitting("foreign");
    let created = court
        .agent
        .call("PUT", "/v1/session/create", None, LONG)
        .expect("an answer");
    let created: Value = serde_json::from_slice(&created.body).expect("JSON");
    let session = created["ID"].as_str().expect("a session");
    assert!(court.agent.put(
        &format!("x/.lock?acquire={session}&flags=3304740253564472344"),
        "theirs"
    ));
    assert!(court.agent.put(
        &format!("x/.contenders/gone?flags={}", 0x6d75_7374_6572_u64),
        r#"{"Role":"Waiter","Since":"","Value":""}"#
    ));
    let listed = text(&court.agent.command(&["lock"], &["-who", "x"]).stdout);
    assert!(
        listed.starts_with("x: held, 0 waiting")
            && listed.ends_with(&format!("holder  n1    -      {session}  theirs\n")),
        "{listed}"
    );
    assert_eq!(
        done(&mut court.lock(&["-try=1ms"], "true")).status.code(),
        Some(1)
    );
    assert_eq!(
        court.agent.json("/v1/kv/x?keys"),
        Some(serde_json::json!(["x/.lock"]))
    );
}

#[test]
#[ignore = "long tier"]
fn a_command_whose_holder_and_guard_are_killed_together_is_told_too() {
    let court = Court::sitting("orphaned");
    let first = court.worker("first");
    court.works(&first);
    let [guard, _] = first.guard_and_command();
    // A stopped holder does not notice that its guard has died.
    first.signal(Signal::STOP);
    kill_process(guard, Signal::KILL).expect("it runs");
    first.signal(Signal::KILL);
    // Linux sends the signal for each parent that dies: the guard, and the holder that adopts the command.
    eventually(
        "its command is told",
        LONG,
        || court.lines("first told") > 0,
        || court.said(),
    );
    let second = court.worker("second");
    court.works(&second);
    court.in_turn("first", "second");
}

#[test]
#[ignore = "long tier"]
fn a_holder_that_is_frozen_alone_has_no_command_any_more_when_it_wakes() {
    let court = Court::sitting("frozen");
    let first = court.worker("first");
    court.works(&first);
    let second = court.worker("second");
    first.signal(Signal::STOP);
    court.works(&second);
    assert_eq!(
        court.lines("first told"),
        1,
        "its guard told it{}",
        court.said()
    );
    first.signal(Signal::CONT);
    let (status, said) = first.ended(Duration::from_secs(10));
    assert_eq!(status.code(), Some(1), "{said}");
    assert!(said.contains("Lock lost"), "{said}");
    court.in_turn("first", "second");
}

#[test]
#[ignore = "long tier"]
fn a_command_that_was_frozen_with_its_holder_and_guard_hears_that_the_lock_is_lost_before_it_works_again()
 {
    let court = Court::sitting("stopped");
    // The command freezes itself between two steps. Frozen from outside, a shell may be within its `echo`, which it
    // then finishes despite any signal.
    let first = court.worker_with("first", TTL, "kill -STOP $$");
    court.works(&first);
    let [guard, command] = first.guard_and_command();
    eventually(
        "the command is frozen",
        LONG,
        || is_stopped(command),
        || court.said(),
    );
    let second = court.worker("second");
    kill_process_group(guard, Signal::STOP).expect("it runs");
    first.signal(Signal::STOP);
    court.works(&second);
    let token = court.key()["Session"].as_str().map(str::to_owned);
    first.signal(Signal::CONT);
    let (status, said) = first.ended(Duration::from_secs(10));
    assert_eq!(status.code(), Some(1), "{said}");
    assert_eq!(court.lines("first told"), 1, "{}", court.said());
    court.in_turn("first", "second");
    assert_eq!(
        court.key()["Session"].as_str().map(str::to_owned),
        token,
        "the lost lock was not given back for its new holder"
    );
}

#[test]
#[ignore = "long tier"]
fn a_holder_whose_agent_is_silent_ends_its_command_in_time() {
    let court = Court::sitting("silent");
    // Long enough to leave a busy host a third of it as slack.
    let ttl = TTL * 3;
    let first = court.worker_with("first", ttl, "sleep 0.02");
    court.works(&first);
    court.agent.signal(Signal::STOP);
    let silent = Instant::now();
    eventually(
        "its command is told",
        ttl + LONG,
        || court.lines("first told") == 1,
        || court.said(),
    );
    let took = silent.elapsed();
    court.agent.signal(Signal::CONT);
    println!("the command was told {took:?} after the agent fell silent");
    assert!(took < ttl + ttl / 3, "{took:?}");
    let (status, said) = first.ended(Duration::from_secs(30));
    assert_eq!(
        (status.code(), said.contains("was not renewed")),
        (Some(1), true),
        "{said}"
    );
}

#[test]
#[ignore = "long tier"]
fn a_semaphore_has_as_many_holders_as_it_says() {
    let court = Court::sitting("several");
    // The first holder waits for a second, however slowly that starts.
    let line = "touch $J.held.$$; until [ -s $J ] || [ $(ls $J.held.* | wc -l) -gt 1 ]; do sleep 0.01; done; \
        ls $J.held.* | wc -l >> $J; sleep 0.1; rm $J.held.$$; sleep 0.01";
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..3 {
                    let output = done(&mut court.lock(&["-n=2"], line));
                    assert!(
                        output.status.success(),
                        "{}{}",
                        text(&output.stderr),
                        court.said()
                    );
                }
            });
        }
    });
    let held: Vec<usize> = court
        .journal()
        .iter()
        .map(|line| line.trim().parse().expect("a number"))
        .collect();
    assert_eq!((held.len(), held.iter().max()), (12, Some(&2)), "{held:?}");
    assert!(
        court.agent.json("/v1/kv/x?recurse").is_none(),
        "nothing is left"
    );
    let other = done(&mut court.lock(&["-n=2", "-try=5s"], "muster_other=1"));
    assert!(other.status.success());
}

#[test]
#[ignore = "long tier"]
fn what_ends_a_lock_is_in_its_exit_code() {
    let court = Court::sitting("codes");
    let code = |flags: &[&str], line: &str| done(&mut court.lock(flags, line)).status.code();
    assert_eq!(
        (
            code(&[], "exit 0"),
            code(&[], "exit 3"),
            code(&["-child-exit-code=false"], "exit 3")
        ),
        (Some(0), Some(2), Some(0))
    );
    let mut plain = muster();
    plain.args([
        "lock",
        "-shell=false",
        &format!("-http-addr={}", court.agent.http),
        "x",
        "/none/such",
    ]);
    let output = done(&mut plain);
    assert_eq!(
        (
            output.status.code(),
            text(&output.stderr).contains("/none/such")
        ),
        (Some(1), true)
    );
    let holder = court.worker("first");
    court.works(&holder);
    let tried = done(&mut court.lock(&["-try=200ms"], "true"));
    assert_eq!(
        (tried.status.code(), text(&tried.stderr).as_str()),
        (Some(1), "Lock acquisition timed out\n")
    );
    let limited = done(&mut court.lock(&["-n=2", "-try=200ms"], "true"));
    assert!(
        text(&limited.stderr).contains("x/.lock exists and is not a semaphore"),
        "{}",
        text(&limited.stderr)
    );
    holder.signal(Signal::TERM);
    assert_eq!(holder.ended(LONG).0.code(), Some(0));
    assert_eq!(
        (court.lines("first told"), court.key()["Session"].is_null()),
        (1, true),
        "{}",
        court.said()
    );
}

#[test]
fn a_command_whose_lock_is_taken_away_is_ended_and_its_token_is_worth_nothing() {
    let court = Court::sitting("token");
    let line = "trap 'echo told >> $J; exit 0' TERM; echo $MUSTER_LOCK_TOKEN >> $J; while true; do sleep 0.02; done";
    let process = court.lock(&[], line).spawn().expect("it runs");
    let holder = Worker {
        name: String::new(),
        process,
    };
    eventually(
        "it has a token",
        LONG,
        || !court.journal().is_empty(),
        || court.said(),
    );
    let token = court.journal().remove(0);
    let verify = |agent: &Agent| {
        agent
            .get(&format!("/v1/lock/verify?token={token}"))
            .map(|answer| answer.status)
    };
    let write = |agent: &Agent| {
        agent
            .call(
                "PUT",
                &format!("/v1/kv/work?fence={token}"),
                Some("done"),
                LONG,
            )
            .expect("an answer")
    };
    assert_eq!(
        (verify(&court.agent), text(&write(&court.agent).body).trim()),
        (Some(200), "true")
    );
    let session = court.key()["Session"]
        .as_str()
        .expect("it is held")
        .to_owned();
    let destroyed = court
        .agent
        .call("PUT", &format!("/v1/session/destroy/{session}"), None, LONG)
        .expect("an answer");
    assert_eq!(destroyed.status, 200);
    let (status, said) = holder.ended(Duration::from_secs(5));
    assert_eq!((status.code(), court.lines("told")), (Some(1), 1), "{said}");
    let refused = write(&court.agent);
    assert_eq!(verify(&court.agent), Some(409));
    assert!(
        refused.status != 200 || text(&refused.body).trim() == "false",
        "{} {}",
        refused.status,
        text(&refused.body)
    );
}

#[test]
#[ignore = "long tier"]
fn a_command_is_ended_when_a_restore_into_a_new_cluster_refuses_its_token() {
    let mut court = Court::sitting("rebuilt");
    let line = "trap 'echo told >> $J; exit 0' TERM; while true; do echo first works >> $J; sleep 0.02; done";
    let holder = court.lasting("first", &["-monitor-retry=100"], line);
    court.works(&holder);
    let archive = court.file("backup.snap").display().to_string();
    let snapshot = |court: &Court, verb| {
        let output = court.agent.command(&["snapshot", verb], &[&archive]);
        output.status.success()
    };
    assert!(snapshot(&court, "save"));

    // It must not see the empty cluster.
    holder.signal(Signal::STOP);
    court.agent.kill();
    fs::remove_dir_all(court.file("n1")).expect("the data directory");
    court.agent.start();
    eventually(
        "the restore",
        LONG,
        || snapshot(&court, "restore"),
        || court.said(),
    );
    holder.signal(Signal::CONT);

    let (status, said) = holder.ended(LONG);
    assert_eq!((status.code(), court.lines("told")), (Some(1), 1), "{said}");
    assert!(said.contains("its fencing token is refused"), "{said}");
}
