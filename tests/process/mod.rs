//! Each test's agents have their own loopback network, so that all keep the default ports.

mod acl;
mod apart;
mod auto_join;
mod certificates;
mod cluster;
mod containers;
mod containment;
mod definitions;
mod detour;
mod diagnose;
mod dialect;
mod dns;
mod dns_clients;
mod docker;
mod doubtful_end;
mod drop_in;
mod dual_stack;
mod embedded;
mod encryption;
mod engines;
mod events;
mod failover;
mod federation;
mod follower;
mod garbage;
mod hosts;
mod identity;
mod joining;
mod large_lists;
mod later_consul;
mod leaks;
mod lifecycle;
mod list_streams;
mod load;
mod lock_delays;
mod locks;
mod memory_ledger;
mod minority;
mod mixed;
mod observe;
mod older_releases;
mod open_files;
mod operate;
mod panics;
mod partition;
mod patroni;
mod platforms;
mod preload;
mod private_cluster;
mod proxy;
mod rebuilt;
mod refusals;
mod registrations;
mod restore_in_place;
mod running;
mod salvage;
mod shipped;
mod skips;
mod slow_link;
mod snapshots;
mod stalls;
mod state_budget;
mod stopping;
mod stored;
mod trust;
mod upgrades;
mod verify;
mod views;
mod waiting;
mod web_cluster;
mod web_forms;
mod whole_commands;

use crate::http::{self, Answer, Request};
use rustix::process::Signal;
use serde_json::Value;
use std::fs::{self};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use test_support::agent::{AgentLauncher, AgentProcess};

/// Timeout for operations that take a second on an idle host.
const LONG: Duration = Duration::from_secs(40);

/// Limit for operations that take milliseconds on an idle host, where the bug would be to wait for a longer timeout.
const SOON: Duration = Duration::from_secs(5);

/// One test's loopback network and directory.
struct Site {
    network: [u8; 2],
    folder: PathBuf,
}

impl Site {
    fn new(test: &str) -> Site {
        Site::below(Path::new(env!("CARGO_TARGET_TMPDIR")), test)
    }

    fn below(parent: &Path, test: &str) -> Site {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = std::process::id()
            .wrapping_mul(16)
            .wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let network = [(number / 250 % 200 + 20) as u8, (number % 250 + 1) as u8];
        let folder = parent.join(format!("{test}-{number}"));
        fs::create_dir_all(&folder).expect("a folder");
        Site { network, folder }
    }

    fn address(&self, host: u8) -> String {
        Ipv4Addr::new(127, self.network[0], self.network[1], host).to_string()
    }

    /// The agent `n<host>` with these flags, not started yet.
    fn agent(&self, host: u8, flags: &[&str]) -> Agent {
        let address = self.address(host);
        let data = self.folder.join(format!("n{host}"));
        let own = [
            format!("-node=n{host}"),
            format!("-bind={address}"),
            format!("-client={address}"),
            format!("-data-dir={}", data.display()),
        ];
        let flags = own
            .into_iter()
            .chain(flags.iter().map(|flag| (*flag).to_owned()))
            .collect();
        Agent {
            http: format!("{address}:8500"),
            flags,
            log: self.folder.join(format!("n{host}.log")),
            program: env!("CARGO_BIN_EXE_muster").into(),
            process: None,
            open_files: None,
            variables: Vec::new(),
            address,
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !thread::panicking() {
            // Leftovers under the target directory are harmless.
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

/// One agent. Dropping it kills the process.
struct Agent {
    address: String,
    http: String,
    flags: Vec<String>,
    log: PathBuf,
    /// The binary to start. A test may set that of another release.
    program: PathBuf,
    process: Option<AgentProcess>,
    /// The open-file limit, in ulimit(1) syntax. `None` inherits the test's.
    open_files: Option<&'static str>,
    /// Additional environment variables.
    variables: Vec<(&'static str, String)>,
}

impl Agent {
    fn start(&mut self) {
        let program = match self.open_files {
            None => Command::new(&self.program),
            Some(max) => {
                let mut shell = Command::new("sh");
                shell
                    .args(["-c", &format!("ulimit {max}; exec \"$0\" \"$@\"")])
                    .arg(&self.program);
                shell
            }
        };
        self.process = Some(self.launcher(program).start());
    }

    /// Its flags, variables and log, for a `program` whose last word is the binary.
    fn launcher(&self, program: Command) -> AgentLauncher {
        AgentLauncher::through(program)
            .flags(&self.flags)
            .variables(self.variables.clone())
            .log_to(&self.log)
    }

    fn started(mut self) -> Agent {
        self.start();
        self
    }

    fn signal(&self, signal: Signal) {
        self.process
            .as_ref()
            .expect("a started agent")
            .signal(signal);
    }

    fn kill(&mut self) {
        self.process = None;
    }

    /// Waits until the process exits, and returns its exit code.
    fn ended(&mut self, timeout: Duration) -> Option<i32> {
        let process = self.process.as_mut().expect("a started agent");
        let status = process.wait_for_exit(timeout);
        status
            .unwrap_or_else(|| panic!("still running after {timeout:?}"))
            .code()
    }

    fn is_running(&mut self) -> bool {
        self.process
            .as_mut()
            .is_some_and(|process| process.exit_status().is_none())
    }

    fn call(
        &self,
        method: &str,
        path: &str,
        body: Option<&str>,
        timeout: Duration,
    ) -> io::Result<Answer> {
        let body = body.map(|text| text.as_bytes().to_vec());
        let request = Request {
            method: method.to_owned(),
            body,
            ..Request::get(path, timeout)
        };
        http::call(&self.http, &request)
    }

    fn get(&self, path: &str) -> Option<Answer> {
        self.call("GET", path, None, Duration::from_secs(12)).ok()
    }

    fn json(&self, path: &str) -> Option<Value> {
        self.get(path)
            .filter(|answer| answer.status == 200)
            .and_then(|answer| serde_json::from_slice(&answer.body).ok())
    }

    /// Puts a value; whether it was acknowledged.
    fn put(&self, key: &str, value: &str) -> bool {
        put(&self.http, key, value)
    }

    fn value(&self, key: &str) -> Option<String> {
        let answer = self
            .get(&format!("/v1/kv/{key}?raw"))
            .filter(|answer| answer.status == 200)?;
        Some(String::from_utf8_lossy(&answer.body).into_owned())
    }

    /// The RPC address of the leader this agent knows.
    fn leader(&self) -> Option<String> {
        self.json("/v1/status/leader")?
            .as_str()
            .filter(|leader| !leader.is_empty())
            .map(str::to_owned)
    }

    fn gauge(&self, name: &str) -> Option<usize> {
        http::gauge(&self.json("/v1/agent/metrics")?, name)
    }

    /// Waits until the gauge `name` shows at least `count`.
    fn await_gauge(&self, name: &str, count: usize) {
        eventually(
            &format!("{name} reaches {count}"),
            LONG,
            || self.gauge(name) >= Some(count),
            || self.said(),
        );
    }

    /// Runs a command against this agent.
    fn command(&self, words: &[&str], arguments: &[&str]) -> Output {
        muster()
            .args(words)
            .arg(format!("-http-addr={}", self.http))
            .args(arguments)
            .output()
            .expect("the binary runs")
    }

    /// Whether a thread that writes the log has work. Queueing a line wakes it, so otherwise all lines are written.
    fn is_writing_log(&self) -> bool {
        let Some(process) = &self.process else {
            return false;
        };

        let threads = fs::read_dir(format!("/proc/{}/task", process.id()));
        threads
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok())
            .any(|stat| {
                stat.contains("(write-") && (stat.contains(") R ") || stat.contains(") D "))
            })
    }

    /// What the agent has logged until now.
    fn said(&self) -> String {
        // Twice, because the writer of one output may wake that of another.
        let start = Instant::now();
        for _ in 0..2 {
            while self.is_writing_log() && start.elapsed() < SOON {
                thread::sleep(Duration::from_millis(1));
            }
        }

        let text = fs::read(&self.log)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default();
        format!("\n--- {}:\n{text}", self.log.display())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
        http::secrets::search_log(&self.log);
    }
}

/// Puts a value through the agent at `address`; whether it was acknowledged.
fn put(address: &str, key: &str, value: &str) -> bool {
    let timeout = Duration::from_secs(12);
    let put = Request {
        method: "PUT".to_owned(),
        body: Some(value.into()),
        ..Request::get(&format!("/v1/kv/{key}"), timeout)
    };
    http::call(address, &put)
        .is_ok_and(|answer| answer.status == 200 && answer.body.starts_with(b"true"))
}

fn muster() -> Command {
    // Shells differ in their exit codes, so the developer's own must not run the commands.
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster"));
    command.env_remove("SHELL");
    command
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Waits until `holds` is true, and returns the elapsed time. On timeout, panics with the output of `explain`.
fn eventually(
    what: &str,
    timeout: Duration,
    mut holds: impl FnMut() -> bool,
    explain: impl Fn() -> String,
) -> Duration {
    let start = Instant::now();
    while !holds() {
        assert!(
            start.elapsed() < timeout,
            "{what}: not within {timeout:?}{}",
            explain()
        );
        thread::sleep(Duration::from_millis(20));
    }
    start.elapsed()
}

fn is_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.is_file())
}
