//! Real agents on their own loopback addresses, a plain HTTP client, and the agents' resource usage.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};
use test_support::agent::{AgentLauncher, AgentProcess};

const TIMEOUT: Duration = Duration::from_secs(120);

type FlagsFor<'a> = dyn Fn(&str) -> Vec<String> + 'a;

/// The binary that `AGENT_BIN` names, or else this build.
pub fn own_binary() -> PathBuf {
    let named = std::env::var_os("AGENT_BIN");
    named.unwrap_or(env!("CARGO_BIN_EXE_muster").into()).into()
}

/// A running agent. It is killed when dropped.
pub struct Agent {
    pub process: AgentProcess,
    pub address: String,
    pub folder: PathBuf,
    launcher: AgentLauncher,
}

/// An agent's resource usage and work counters since its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub micros: f64,
    pub rows: f64,
    pub bytes: f64,
    pub entries: f64,
}

impl Usage {
    /// Usage per step, for `count` steps since `before`.
    pub fn each_since(self, before: Usage, count: usize) -> Usage {
        let each = |of: fn(Usage) -> f64| (of(self) - of(before)) / count as f64;
        Usage {
            micros: each(|it| it.micros),
            rows: each(|it| it.rows),
            bytes: each(|it| it.bytes),
            entries: each(|it| it.entries),
        }
    }
}

impl Agent {
    pub fn server() -> Agent {
        Agent::start(&["-server", "-bootstrap"])
    }

    pub fn client_of(server: &Agent) -> Agent {
        Agent::start(&["-retry-join", &server.address])
    }

    /// Starts [`own_binary`].
    pub fn start(flags: &[&str]) -> Agent {
        Agent::start_binary(&own_binary(), flags, &|_| Vec::new())
    }

    /// `flags_for` gets the agent's address, and returns further flags.
    pub fn start_binary(binary: &Path, flags: &[&str], flags_for: &FlagsFor) -> Agent {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let address = format!(
            "127.230.{}.{}",
            std::process::id() % 250,
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR"))
            .join(format!("growth-{address}-{}", std::process::id()));
        let node = address.replace('.', "-");

        let mut launcher = AgentLauncher::new(binary)
            .flags([
                "-log-level=err",
                "-node",
                &node,
                "-bind",
                &address,
                "-client",
                &address,
            ])
            .flags(["-hcl", "limits { http_max_conns_per_client = 20000 }"])
            .flags([format!("-data-dir={}", folder.display())])
            .flags(flags)
            .flags(flags_for(&address))
            .outputs(Stdio::null(), Stdio::inherit());
        let agent = Agent {
            process: launcher.start(),
            address,
            folder,
            launcher,
        };

        wait_until("the agent listens", || agent.is_listening());
        wait_until("the agent takes writes", || {
            agent
                .connect()
                .call("PUT", "/v1/kv/bystander", "here")
                .status
                == 200
        });
        let checks = format!("/v1/health/node/{node}");
        wait_until("the catalog has the agent", || {
            agent.connect().get(&checks).length > 3
        });
        agent
    }

    pub fn is_listening(&self) -> bool {
        TcpStream::connect((self.address.as_str(), 8500)).is_ok()
    }

    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts it again with the same flags, and does not wait for it.
    #[allow(dead_code, reason = "the growth tables restart nothing")]
    pub fn restart(&mut self) {
        self.process = self.launcher.start();
    }

    pub fn connect(&self) -> Connection {
        Connection::to((self.address.as_str(), 8500))
    }

    /// Sends `count` PUT requests, over several connections so that they share syncs.
    pub fn put_all(&self, count: usize, request: impl Fn(usize) -> (String, Value)) {
        let mut connections: Vec<Connection> = (0..8).map(|_| self.connect()).collect();
        for first in (0..count).step_by(8) {
            let connections = &mut connections[..(count - first).min(8)];
            for (number, connection) in (first..).zip(connections.iter_mut()) {
                let (path, body) = request(number);
                connection.send("PUT", &path, &body.to_string());
            }
            connections
                .iter_mut()
                .for_each(|connection| drop(connection.receive().ok()));
        }
    }

    /// Opens `count` blocking queries.
    pub fn open_watchers(&self, count: usize, path: impl Fn(usize) -> String) -> Vec<Connection> {
        raise_open_files();
        let open = |number: usize| {
            let mut watcher = self.connect();
            // Await a response first, so that connections are not opened faster than they are accepted.
            watcher.get("/v1/kv/bystander");
            watcher.send("GET", &path(number), "");
            watcher
        };
        (0..count).map(open).collect()
    }

    /// Anonymous memory in bytes.
    pub fn memory(&self) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()))
            .expect("a running agent");
        first_number(status.split_once("RssAnon:").expect("Linux tells it").1) * 1024.0
    }

    /// CPU time of the live threads.
    pub fn micros(&self) -> f64 {
        self.micros_by_thread()
            .iter()
            .map(|(_, micros)| micros)
            .sum()
    }

    /// CPU time of the process, with the threads that have ended. It is counted in ticks of 10 ms.
    #[allow(dead_code, reason = "too coarse for the growth tables")]
    pub fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.id()));
        let stat = stat.expect("a running agent");
        let (_, after_name) = stat.rsplit_once(')').expect("a name in parentheses");

        let user_and_system = after_name.split_whitespace().skip(11).take(2);
        let ticks: f64 = user_and_system.map(first_number).sum();
        Duration::from_millis(10).mul_f64(ticks)
    }

    /// CPU time by thread ID.
    pub fn micros_by_thread(&self) -> Vec<(u64, f64)> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.process.id()))
            .expect("a running agent")
            .flatten();
        let micros = |thread: &fs::DirEntry| {
            Some(first_number(&fs::read_to_string(thread.path().join("schedstat")).ok()?) / 1e3)
        };
        threads
            .filter_map(|thread| {
                Some((thread.file_name().to_str()?.parse().ok()?, micros(&thread)?))
            })
            .collect()
    }

    /// The gauge whose name ends with `name`.
    #[allow(dead_code, reason = "the growth tables read several at once")]
    pub fn gauge(&self, name: &str) -> Option<f64> {
        self.gauges()(name)
    }

    /// Reads the metrics once, and returns a lookup in them.
    fn gauges(&self) -> impl Fn(&str) -> Option<f64> {
        let metrics: Value =
            serde_json::from_slice(&self.connect().get("/v1/agent/metrics").body).expect("JSON");

        move |name: &str| {
            let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
            let has_name = |gauge: &&Value| {
                gauge["Name"]
                    .as_str()
                    .is_some_and(|full| full.ends_with(name))
            };
            gauges.find(has_name)?["Value"].as_f64()
        }
    }

    fn counts(&self) -> Usage {
        let gauge = self.gauges();
        let [rows, bytes] = ["work.rows_visited", "work.bytes_encoded"]
            .map(|name| gauge(name).expect("agents count their work"));
        Usage {
            micros: 0.0,
            rows,
            bytes,
            entries: gauge("raft.last_index").unwrap_or(0.0),
        }
    }

    /// Usage per step: the mean of the counters, and the median CPU time.
    pub fn cost_of(&self, count: usize, mut step: impl FnMut(usize)) -> Usage {
        let before = self.counts();
        let mut times = Vec::new();
        for number in 0..count {
            let start = self.micros();
            step(number);
            times.push(self.micros() - start);
        }
        times.sort_by(f64::total_cmp);
        Usage {
            micros: times[count / 2],
            ..self.counts().each_since(before, count)
        }
    }

    /// Waits until the agent has processed all pending work.
    pub fn settle(&self) {
        let mut last = 0.0;
        wait_until("the agent is idle", || {
            self.connect().get("/v1/kv/bystander");
            let before = std::mem::replace(&mut last, self.micros());
            last - before < 5_000.0
        });
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// `size` voters, of which the first is the leader.
#[allow(dead_code, reason = "the growth tables have one server")]
pub fn cluster(size: usize) -> Vec<Agent> {
    cluster_of(&own_binary(), size, &|_| Vec::new())
}

/// The same with the arguments of [`Agent::start_binary`].
pub fn cluster_of(binary: &Path, size: usize, flags_for: &FlagsFor) -> Vec<Agent> {
    let start = |flags: &[&str]| Agent::start_binary(binary, flags, flags_for);
    let mut servers = vec![start(&["-server", "-bootstrap"])];
    while servers.len() < size {
        servers.push(start(&["-server", "-retry-join", &servers[0].address]));
    }

    let peers = || {
        String::from_utf8_lossy(
            &servers[0]
                .connect()
                .get("/v1/operator/raft/configuration")
                .body,
        )
        .into_owned()
    };
    wait_until("all servers vote", || {
        peers().matches(r#""Voter":true"#).count() == size
    });
    servers
}

/// The bytes that `servers` have sent on the open connections to their RPC ports. It needs `ss`.
#[allow(dead_code, reason = "the growth tables count no traffic")]
pub fn rpc_bytes_sent(servers: &[Agent]) -> f64 {
    let sent_by = |server: &Agent| {
        let port = format!("{}:8300", server.address);
        let listed = Command::new("ss").args(["-tinH", "src", &port]).output();
        let sockets = String::from_utf8(listed.expect("ss is installed").stdout).expect("text");
        sockets
            .split("bytes_sent:")
            .skip(1)
            .map(first_number)
            .sum::<f64>()
    };
    servers.iter().map(sent_by).sum()
}

/// Raises the open-file limit to the hard limit, and returns it.
pub fn raise_open_files() -> u64 {
    let max = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: max,
            maximum: max,
        },
    )
    .expect("anybody may go up to the hard limit");
    max.unwrap_or(u64::MAX)
}

pub fn first_number(text: &str) -> f64 {
    text.split_whitespace()
        .next()
        .and_then(|word| word.parse().ok())
        .unwrap_or(0.0)
}

pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A keep-alive connection, and the further header lines of its requests.
pub struct Connection(BufReader<TcpStream>, String);

#[derive(Default)]
pub struct Answer {
    pub status: u16,
    pub index: u64,
    pub length: u64,
    pub is_chunked: bool,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn ok(self) -> Answer {
        assert_eq!(self.status, 200, "{}", String::from_utf8_lossy(&self.body));
        self
    }
}

impl Connection {
    pub fn to(address: impl ToSocketAddrs) -> Connection {
        let stream = TcpStream::connect(address).expect("the agent listens");
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_read_timeout(Some(TIMEOUT)))
            .expect("an open socket");
        Connection(BufReader::new(stream), String::new())
    }

    #[allow(dead_code, reason = "the growth tables send no headers")]
    pub fn with_header(mut self, name: &str, value: &str) -> Connection {
        self.1 += &format!("{name}: {value}\r\n");
        self
    }

    /// A handle with which another thread can end a blocking query.
    #[allow(dead_code, reason = "the growth tables have one thread")]
    pub fn socket(&self) -> TcpStream {
        self.0.get_ref().try_clone().expect("an open socket")
    }

    pub fn send(&mut self, method: &str, path: &str, body: &str) {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: agent\r\n{}Content-Length: {}\r\n\r\n{body}",
            self.1,
            body.len()
        );
        self.0
            .get_mut()
            .write_all(request.as_bytes())
            .expect("the agent takes it");
    }

    fn head(&mut self) -> Answer {
        let mut answer = Answer::default();
        for line in self
            .0
            .by_ref()
            .lines()
            .map(|line| line.expect("the agent answers"))
            .take_while(|line| !line.is_empty())
        {
            match line.split_once(' ') {
                Some(("HTTP/1.1", rest)) => answer.status = first_number(rest) as u16,
                Some(("X-Consul-Index:", rest)) => answer.index = first_number(rest) as u64,
                Some(("Content-Length:", rest)) => answer.length = first_number(rest) as u64,
                Some(("Transfer-Encoding:", _)) => answer.is_chunked = true,
                _ => {}
            }
        }
        answer
    }

    pub fn receive(&mut self) -> Answer {
        let mut body = Vec::new();
        let answer = self.receive_into(&mut body);
        Answer { body, ..answer }
    }

    /// Reads a response and discards its body.
    pub fn skim(&mut self) -> Answer {
        self.receive_into(&mut io::sink())
    }

    fn receive_into(&mut self, body: &mut impl Write) -> Answer {
        let mut answer = self.head();
        if !answer.is_chunked {
            self.copy(answer.length, body);
            return answer;
        }

        loop {
            let mut line = String::new();
            self.0.read_line(&mut line).expect("the agent goes on");
            let length = u64::from_str_radix(line.trim(), 16).expect("the length of a chunk");

            self.copy(length, body);
            self.copy(2, &mut io::sink());
            answer.length += length;
            if length == 0 {
                return answer;
            }
        }
    }

    fn copy(&mut self, length: u64, to: &mut impl Write) {
        let capacity = length.clamp(1, 1 << 18) as usize;
        let mut bytes = BufReader::with_capacity(capacity, self.0.by_ref().take(length));
        assert_eq!(io::copy(&mut bytes, to).ok(), Some(length));
    }

    pub fn call(&mut self, method: &str, path: &str, body: &str) -> Answer {
        self.send(method, path, body);
        self.receive()
    }

    pub fn get(&mut self, path: &str) -> Answer {
        self.call("GET", path, "").ok()
    }

    pub fn put(&mut self, (path, body): (String, Value)) -> Answer {
        self.call("PUT", &path, &body.to_string()).ok()
    }
}
