//! Debian's Patroni, unmodified, with its `consul:` section: two PostgreSQL servers of which one at a time may write.
//!
//! `MUSTER_PATRONI_KILLS` says how often the primary is killed. The default is 2.

use super::{Agent, LONG, Site, eventually, text};
use crate::http::{self, Request};
use rustix::process::{Pid, Signal, getuid, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use test_support::skip::{has, has_programs, skip};

/// Patroni's `ttl`: how long the leader key outlives the primary's last renewal. Patroni requests sessions of half of
/// it, because a session expires after twice its TTL. `session_ttl_multiplier` must not shorten that: the old primary
/// needs `loop_wait` plus twice `retry_timeout` to notice that it is isolated.
const TTL: Duration = Duration::from_secs(8);

/// The primary's renewal interval: the key expires up to this much before [`TTL`], on average half. The standby blocks
/// on the key only with 2 s or more; with 1 s it polls every second.
const LOOP_WAIT: Duration = Duration::from_secs(2);

/// Maximum delay of a session's expiry at the leader.
const LATE: Duration = Duration::from_millis(250);

/// Allowance for a busy host to expire the session and notify us.
const BUSY: Duration = Duration::from_secs(3);

/// Time for the standby to acquire the freed key: to wake up, and to compare its log with the others'. It takes 20 ms
/// on an idle host.
const REACTION: Duration = Duration::from_secs(3);

/// Time from then until the promotion is observed; usually 100 ms.
const PROMOTION: Duration = Duration::from_secs(8);

/// Patroni's leader key.
const LEADER: &str = "/v1/kv/service/cluster/leader";

/// Timeout for bootstrapping, cloning and rewinding.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Where PostgreSQL's programs are, or `None` if the test is skipped.
fn installed() -> Option<PathBuf> {
    // PostgreSQL does not run as root.
    let has_user = || {
        !getuid().is_root() || has_programs(&["setpriv"]) && has("the user postgres", "id postgres")
    };
    if !(has_programs(&["patroni"]) && has_user()) {
        return None;
    }
    let versions = fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path().join("bin"));
    let newest = versions
        .filter(|bin| bin.join("pg_rewind").exists() && bin.join("psql").exists())
        .max();
    if newest.is_none() {
        skip("PostgreSQL is not installed below /usr/lib/postgresql");
    }
    newest
}

/// The ID of the user `postgres` (`-u`), or of its group (`-g`).
fn user(which: &str) -> Option<u32> {
    let output = Command::new("id").args([which, "postgres"]).output().ok()?;
    text(&output.stdout).trim().parse().ok()
}

/// A PostgreSQL server under Patroni.
struct Database {
    name: String,
    address: String,
    folder: PathBuf,
    bin: PathBuf,
    patroni: Option<Child>,
}

impl Database {
    fn new(site: &Site, root: &Path, bin: &Path, agent: &Agent, number: u8) -> Database {
        let (name, address) = (format!("pg{number}"), site.address(10 + number));
        let folder = root.join(&name);
        fs::create_dir_all(&folder).expect("a folder");
        let (at, binaries, consul) = (folder.display(), bin.display(), &agent.http);
        let (ttl, wait) = (TTL.as_secs(), LOOP_WAIT.as_secs());
        let settings = format!(
            "scope: cluster\nname: {name}\n\
             restapi: {{listen: '{address}:8008', connect_address: '{address}:8008'}}\n\
             consul: {{host: '{consul}', register_service: true}}\n\
             bootstrap:\n  dcs: {{ttl: {ttl}, loop_wait: {wait}, retry_timeout: 3, postgresql: {{use_pg_rewind: true}}}}\n  \
               initdb: [{{encoding: UTF8}}, data-checksums]\n  \
               pg_hba: ['local all all trust', 'host all all 127.0.0.0/8 trust', 'host replication all 127.0.0.0/8 trust']\n\
             postgresql:\n  listen: '{address}:5432'\n  connect_address: '{address}:5432'\n  data_dir: {at}/data\n  bin_dir: {binaries}\n  \
               pgpass: {at}/pgpass\n  basebackup: [{{checkpoint: fast}}]\n  \
               authentication: {{superuser: {{username: postgres, password: p}}, replication: {{username: copy, password: p}}}}\n  \
               parameters: {{unix_socket_directories: '{at}'}}\n"
        );
        fs::write(folder.join("patroni.yml"), settings).expect("written");
        if getuid().is_root() {
            chown(&folder, user("-u"), user("-g")).expect("root may");
        }
        Database {
            name,
            address,
            folder,
            bin: bin.to_owned(),
            patroni: None,
        }
    }

    fn start(&mut self) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.join("log"))
            .expect("a log");
        let mut command = Command::new("patroni");
        if getuid().is_root() {
            command = Command::new("setpriv");
            command.args([
                "--reuid=postgres",
                "--regid=postgres",
                "--clear-groups",
                "patroni",
            ]);
        }
        command
            .arg(self.folder.join("patroni.yml"))
            .current_dir(&self.folder)
            .env("LC_ALL", "C.UTF-8");
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log);
        self.patroni = Some(command.spawn().expect("it runs"));
    }

    /// Emulates a host failure: kills Patroni and PostgreSQL at once.
    fn kill(&mut self) {
        let postmaster =
            fs::read_to_string(self.folder.join("data/postmaster.pid")).unwrap_or_default();
        if let Some(mut patroni) = self.patroni.take() {
            patroni.kill().expect("our own child");
            patroni.wait().expect("our own child");
        }
        if let Some(pid) = postmaster
            .lines()
            .next()
            .and_then(|line| line.trim().parse().ok())
            .and_then(Pid::from_raw)
        {
            // It may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// PostgreSQL's result; `None` if it does not respond.
    fn ask(&self, query: &str) -> Option<String> {
        let mut command = Command::new(self.bin.join("psql"));
        command
            .args(["-h", &self.address, "-U", "postgres", "-At", "-c", query])
            .env("PGCONNECT_TIMEOUT", "2");
        let output = command.stdin(Stdio::null()).output().expect("it runs");
        output
            .status
            .success()
            .then(|| text(&output.stdout).trim().to_owned())
    }

    fn is_primary(&self) -> bool {
        self.ask("select pg_is_in_recovery()").as_deref() == Some("f")
    }

    fn said(&self) -> String {
        let text = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
        let start = text.len().saturating_sub(6000);
        format!(
            "\n--- {}:\n{}",
            self.name,
            text.get(start..).unwrap_or(&text)
        )
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The history of the leader key: each change's time and new holder.
#[derive(Default)]
struct Record(Mutex<Vec<(Instant, Option<String>)>>);

impl Record {
    /// Watches the key until `over` is set.
    fn keep(&self, agent: &str, over: &AtomicBool) {
        let mut seen = 0;
        while !over.load(Ordering::SeqCst) {
            let asked = Request::get(
                &format!("{LEADER}?index={seen}&wait=1s"),
                Duration::from_secs(10),
            );
            let Ok(answer) = http::call(agent, &asked) else {
                continue;
            };
            seen = answer
                .header("X-Consul-Index")
                .and_then(|index| index.parse().ok())
                .unwrap_or(0);
            let rows: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            let holder = rows[0]["Session"].as_str().map(str::to_owned);
            let mut all = self.0.lock().expect("nobody panics");
            if all.last().is_none_or(|(_, last)| *last != holder) {
                all.push((Instant::now(), holder));
            }
        }
    }

    /// How long after `killed` the key was released, and how long until it had a new holder.
    fn after(&self, killed: Instant) -> Option<[Duration; 2]> {
        let all = self.0.lock().expect("nobody panics");
        let later = || all.iter().filter(|(at, _)| *at >= killed);
        let taken = later().find(|(_, holder)| holder.is_some())?.0 - killed;
        // A quick successor hides the release.
        let freed = later().next()?.0 - killed;
        Some([freed, taken])
    }
}

/// The timing of a failover.
#[derive(Debug, Clone, Copy)]
struct TakeOver {
    /// Until the leader key was released.
    freed: Duration,
    /// Until the standby acquired it.
    taken: Duration,
    /// Until the standby was primary.
    promoted: Duration,
}

/// Two databases, and a monitor that checks whether both accept writes.
struct Pair {
    record: Record,
    databases: [Mutex<Database>; 2],
    /// Addresses do not change, so the monitor need not synchronise with the killer.
    watched: [Database; 2],
    looks: AtomicUsize,
    both: AtomicUsize,
    over: AtomicBool,
}

impl Pair {
    /// Polls until the test ends. If one is primary both before and after the other is seen as primary, both were at
    /// once.
    fn look(&self) {
        let [a, b] = &self.watched;
        while !self.over.load(Ordering::SeqCst) {
            let both = a.is_primary() && b.is_primary() && a.is_primary();
            self.looks.fetch_add(1, Ordering::SeqCst);
            self.both.fetch_add(usize::from(both), Ordering::SeqCst);
        }
    }

    fn at(&self, which: usize) -> std::sync::MutexGuard<'_, Database> {
        self.databases[which].lock().expect("nobody panicked")
    }

    fn said(&self) -> String {
        self.watched.iter().map(Database::said).collect()
    }

    /// Whether the standby replicates from this primary, and its Patroni would promote it.
    fn follows(&self, primary: usize) -> bool {
        let other = &self.watched[1 - primary];
        let query = format!(
            "select count(*) from pg_stat_replication where state = 'streaming' and application_name = '{}'",
            other.name
        );
        let ready = Request::get("/replica", Duration::from_secs(2));
        other.ask("select pg_is_in_recovery()").as_deref() == Some("t")
            && self.watched[primary].ask(&query).as_deref() == Some("1")
            && http::call(&format!("{}:8008", other.address), &ready)
                .is_ok_and(|answer| answer.status == 200)
    }

    /// Kills the primary, and times the failover.
    fn fail_over(&self, primary: usize) -> TakeOver {
        let other = 1 - primary;
        eventually(
            "the standby follows",
            TIMEOUT,
            || self.follows(primary),
            || self.said(),
        );
        self.at(primary).kill();
        let killed = Instant::now();
        eventually(
            "the standby takes over",
            TTL + PROMOTION + LONG,
            || self.watched[other].is_primary(),
            || self.said(),
        );
        let promoted = killed.elapsed();
        self.at(primary).start();
        let mut seen = None;
        let mut look = || {
            seen = self.record.after(killed);
            seen.is_some()
        };
        eventually("the leader key is seen to move", LONG, &mut look, || {
            self.said()
        });
        let [freed, taken] = seen.expect("just seen");
        TakeOver {
            freed,
            taken,
            promoted,
        }
    }
}

/// Stops the monitor even if the test fails.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
#[ignore = "long tier"]
fn patroni_replaces_a_killed_primary_within_its_ttl_and_never_has_two() {
    let Some(bin) = installed() else { return };
    let kills = std::env::var("MUSTER_PATRONI_KILLS").map_or(2, |text| {
        text.parse().expect("MUSTER_PATRONI_KILLS is a number")
    });
    let site = Site::new("patroni");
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
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "1"),
        || agent.said(),
    );
    // Under the system's temporary directory, which the user postgres can enter.
    let root = std::env::temp_dir().join(format!("muster-patroni-{}", std::process::id()));
    let database = |number| Database::new(&site, &root, &bin, &agent, number);
    let pair = Pair {
        databases: [Mutex::new(database(1)), Mutex::new(database(2))],
        watched: [database(1), database(2)],
        looks: AtomicUsize::new(0),
        both: AtomicUsize::new(0),
        over: AtomicBool::new(false),
        record: Record::default(),
    };
    let all = thread::scope(|scope| {
        let _over = Over(&pair.over);
        pair.at(0).start();
        eventually(
            "the first is primary",
            TIMEOUT,
            || pair.watched[0].is_primary(),
            || pair.said() + &agent.said(),
        );
        pair.at(1).start();
        scope.spawn(|| pair.look());
        scope.spawn(|| pair.record.keep(&agent.http, &pair.over));
        let all: Vec<TakeOver> = (0..kills).map(|kill| pair.fail_over(kill % 2)).collect();
        eventually(
            "the last one killed follows",
            TIMEOUT,
            || pair.follows(kills % 2),
            || pair.said(),
        );
        all
    });
    println!(
        "after a kill: {all:?}; {} looks",
        pair.looks.load(Ordering::SeqCst)
    );
    assert_eq!(
        pair.both.load(Ordering::SeqCst),
        0,
        "two primaries{}",
        pair.said()
    );
    assert!(
        pair.looks.load(Ordering::SeqCst) > 10 * kills,
        "somebody looked"
    );
    for TakeOver {
        freed,
        taken,
        promoted,
    } in all
    {
        assert!(
            freed < TTL + LATE + BUSY,
            "the lock is free within Patroni's TTL, not after {freed:?}{}",
            pair.said()
        );
        assert!(
            taken < freed + REACTION,
            "the standby is woken by that, not after {taken:?}{}",
            pair.said()
        );
        assert!(promoted < taken + PROMOTION, "{promoted:?}{}", pair.said());
    }
    drop(pair);
    let _ = fs::remove_dir_all(&root);
}

/// The address of the server that accepts a write under the name that follows Patroni's leader key.
fn write_by_name(bin: &Path, agent: &Agent) -> Option<String> {
    let mut dig = Command::new("dig");
    dig.args(["+short", "-p", "8600", "primary.cluster.query.consul"])
        .arg(format!("@{}", agent.address));
    let addresses = text(&dig.output().expect("it runs").stdout);
    assert!(addresses.lines().count() <= 1, "{addresses}");

    let query = "create table if not exists t (); insert into t default values; select host(inet_server_addr())";
    let mut psql = Command::new(bin.join("psql"));
    psql.args([
        "-h",
        addresses.lines().next()?,
        "-U",
        "postgres",
        "-qAtc",
        query,
    ])
    .env("PGCONNECT_TIMEOUT", "2");
    let output = psql.stdin(Stdio::null()).output().expect("it runs");

    let server = text(&output.stdout).trim().to_owned();
    output.status.success().then_some(server)
}

#[test]
#[ignore = "long tier"]
fn one_name_reaches_the_primary_through_a_switchover_and_a_kill() {
    let Some(bin) = installed().filter(|_| has_programs(&["dig"])) else {
        return;
    };
    let site = Site::new("patroni-name");
    let short_sessions = "-hcl=session_ttl_min = \"1s\"";
    let join = format!("-retry-join={}", site.address(1));
    let server = site.agent(1, &["-server", "-bootstrap-expect=1", short_sessions]);
    let server = server.started();
    let agents = [2, 3].map(|host| {
        let flags = [&join, "-retry-interval=1s", short_sessions];
        site.agent(host, &flags).started()
    });

    let page = include_str!("../../docs/use/roles.md");
    let (_, recipe) = page.split_once("```json\n").expect("the recipe");
    let (query, _) = recipe.split_once("```").expect("its end");
    let is_created = || {
        let response = agents[1].call("POST", "/v1/query", Some(query), LONG);
        response.is_ok_and(|it| it.status == 200)
    };
    eventually("the query is created", LONG, is_created, || server.said());

    let root = std::env::temp_dir().join(format!("muster-primary-{}", std::process::id()));
    let [mut first, mut second] =
        [0, 1].map(|at| Database::new(&site, &root, &bin, &agents[at], at as u8 + 1));
    let reaches = |primary: &Database| {
        let is_reached = || write_by_name(&bin, &agents[1]).as_ref() == Some(&primary.address);
        let took = eventually(&primary.name, TIMEOUT, is_reached, || primary.said());
        println!("the name reaches {} after {took:?}", primary.name);
    };
    let is_standby = |database: &Database| {
        let ready = Request::get("/replica", Duration::from_secs(2));
        let response = http::call(&format!("{}:8008", database.address), &ready);
        let streams = database.ask("select status from pg_stat_wal_receiver");
        response.is_ok_and(|it| it.status == 200) && streams.as_deref() == Some("streaming")
    };

    first.start();
    reaches(&first);
    second.start();

    let switchover = Request {
        method: "POST".to_owned(),
        body: Some(br#"{"leader": "pg1", "candidate": "pg2"}"#.to_vec()),
        ..Request::get("/switchover", LONG)
    };
    let switches = || {
        second.is_primary()
            || is_standby(&second)
                && http::call(&format!("{}:8008", first.address), &switchover)
                    .is_ok_and(|it| it.status == 200)
    };
    eventually("a switchover", TIMEOUT, switches, || first.said());
    reaches(&second);

    eventually(
        "pg1 follows",
        TIMEOUT,
        || is_standby(&first),
        || first.said(),
    );
    second.kill();
    reaches(&first);

    drop((first, second));
    let _ = fs::remove_dir_all(&root);
}

#[test]
#[ignore = "long tier"]
fn patroni_finds_the_shortest_ttl_where_it_looks_for_it() {
    if !(has_programs(&["patroni"])
        && has(
            "Patroni's Consul client",
            "/usr/bin/python3 -c 'import patroni.dcs.consul'",
        ))
    {
        return;
    }
    let site = Site::new("patroni-ttl");
    let agent = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    // Patroni's own code wants a 4 s session. It reads the agent's minimum TTL (10 s), and creates a session with that.
    let script = format!(
        "from patroni.dcs.consul import Consul\n\
         c = Consul({{'scope': 's', 'name': 'n', 'host': '{}', 'ttl': 8, 'loop_wait': 1, 'retry_timeout': 3, 'namespace': 'x'}})\n\
         print(c.ttl, len(c._session))\n",
        agent.http
    );
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "1"),
        || agent.said(),
    );
    let known = || agent.json("/v1/catalog/node/n1").is_some();
    eventually("its node is known", LONG, known, || agent.said());
    let output = Command::new("/usr/bin/python3")
        .args(["-c", &script])
        .output()
        .expect("Python runs");
    assert_eq!(
        text(&output.stdout).trim(),
        "20.0 36",
        "{}{}",
        text(&output.stderr),
        agent.said()
    );
}
