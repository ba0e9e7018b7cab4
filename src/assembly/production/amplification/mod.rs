//! Looks for requests that make an agent allocate more than its budget for responses.
//!
//! A server and a client agent run in this process, under a counting allocator. Each [lopsided state](states) meets
//! every [HTTP route](routes), DNS, and every [RPC of an agent](rpcs), with and without a token. The routes come from
//! their table and the RPCs from their enums, so a new one is tried or fails the test.
//!
//! The same requests also come in [crowds](crowd), which look for memory that outlives them. [`estimates`] checks the
//! sizes that the ledger is told.

mod crowd;
mod estimates;
mod routes;
mod rpcs;
mod states;

use crate::handle::Agent;
use crate::start::start;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use muster_agent::support::certificates::read_certificates;
use muster_agent::support::hooks::{AgentHooks, ResourceUsage};
use muster_agent::support::log_stream::LogStream;
use muster_config::{DefaultsProfile, Host, Sources, load};
use muster_raft::Raft;
use muster_route::response_budget::max_response_bytes;
use muster_runtime::tokio::{PRETENDED_MEMORY_LIMIT, Tokio};
use muster_runtime::{Runtime, sleep, timeout};
use peak_alloc::PeakAlloc;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

/// The budget is 16 MiB then, and the states expand to ten times that.
const MEMORY_LIMIT: u64 = 128 << 20;
/// Through the client agent, the server's reply is in memory at both ends, and decoded as well.
const BUDGETS_OF_TWO_AGENTS: usize = 3;
/// A reader hangs up after so many bytes.
const MAX_READ_BYTES: usize = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

const DNS_NAMES: [&str; 6] = [
    "x.service.consul.",
    "x.x.service.consul.",
    "_x._tcp.service.consul.",
    "x.node.consul.",
    "x.query.consul.",
    "9.0.0.127.in-addr.arpa.",
];
const DNS_TYPES: [RecordType; 5] = [
    RecordType::A,
    RecordType::SRV,
    RecordType::TXT,
    RecordType::PTR,
    RecordType::ANY,
];

const ROOT: &str = "11111111-2222-3333-4444-555555555555";
/// Set in the process that runs one test alone.
const DATA_DIR: &str = "MUSTER_TEST_DATA_DIR";

#[test]
#[ignore = "long tier"]
fn a_few_huge_rows_stay_within_the_budget() {
    examine(states::huge_rows);
}

#[test]
#[ignore = "long tier"]
fn many_tiny_rows_stay_within_the_budget() {
    examine(states::tiny_rows);
}

#[test]
#[ignore = "long tier"]
fn repeated_fields_stay_within_the_budget() {
    examine(states::repeated_fields);
}

/// The command that runs the current test again, in a process of its own.
fn rerun() -> Command {
    let thread = std::thread::current();
    let test = thread.name().expect("libtest names its threads");

    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([test, "--exact", "--ignored"]);
    command
}

/// The allocator counts the whole process. So unless the test has one of its own, this runs it again in one.
fn is_alone() -> bool {
    if std::env::var_os(DATA_DIR).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("libtest names its threads");
    let data = std::env::temp_dir().join(format!("muster-{test}-{}", std::process::id()));
    std::fs::create_dir_all(&data).unwrap();

    let output = rerun().env(DATA_DIR, &data).output().unwrap();
    std::fs::remove_dir_all(data).unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("1 passed"), "{text}");
    false
}

fn examine(fill: impl AsyncFnOnce(&Site)) {
    if !is_alone() {
        return;
    }

    PRETENDED_MEMORY_LIMIT.set(MEMORY_LIMIT).unwrap();
    Tokio::block_on(async {
        let site = Site::start().await;
        fill(&site).await;

        let mut meter = PeakMeter::new(&site);
        routes::try_all(&mut meter).await;
        try_dns(&mut meter).await;
        rpcs::try_all(&site, &mut meter).await;

        assert!(meter.findings.is_empty(), "{}", meter.findings.join("\n"));
    });
}

/// Collects the requests that exceed the budget.
struct PeakMeter {
    raft: Raft<Tokio>,
    findings: Vec<String>,
}

impl PeakMeter {
    fn new(site: &Site) -> PeakMeter {
        PeakMeter {
            raft: site.server.raft().expect("it is a server").clone(),
            findings: Vec::new(),
        }
    }

    /// The allocator cannot tell a request's memory from that of the periodic scrub, which takes a quarter of the
    /// budget. So the scrub runs only between requests.
    async fn measure(
        &mut self,
        at: AgentUnderTest,
        what: &str,
        request: impl Future<Output = String>,
    ) {
        let raft = self.raft.clone();
        let _paused = raft.pause_scrubs().await;
        self.measure_with_scrubs(at, what, request).await;
    }

    /// For a request that scrubs. Scrubs take turns, so the periodic one adds nothing to its peak.
    async fn measure_with_scrubs(
        &mut self,
        at: AgentUnderTest,
        what: &str,
        request: impl Future<Output = String>,
    ) {
        let budget = max_response_bytes(Some(MEMORY_LIMIT)) as usize;
        let max = match at {
            AgentUnderTest::Server => budget,
            AgentUnderTest::ClientAgent => budget * BUDGETS_OF_TWO_AGENTS,
        };

        HEAP.reset_peak_usage();
        let before = HEAP.current_usage();
        let outcome = timeout::<Tokio, _>(REQUEST_TIMEOUT, request).await;
        let peak = HEAP.peak_usage().saturating_sub(before);

        match outcome {
            Ok(_) if peak <= max => {}
            Ok(outcome) => self.findings.push(format!(
                "{} MiB at {at:?}: {what:.100}: {outcome}",
                peak >> 20
            )),
            Err(_) => self
                .findings
                .push(format!("no response at {at:?}: {what:.100}")),
        }
    }
}

/// The agent that gets a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AgentUnderTest {
    Server = 1,
    ClientAgent = 2,
}

impl AgentUnderTest {
    const BOTH: [AgentUnderTest; 2] = [AgentUnderTest::Server, AgentUnderTest::ClientAgent];

    fn addr(self, port: u16) -> SocketAddr {
        (loopback(self as u8), port).into()
    }

    async fn start(self, settings: &str) -> Agent<Tokio> {
        let name = format!("{self:?}");
        start_agent(&name, loopback(self as u8), DefaultsProfile::Dev, settings).await
    }
}

/// A loopback address that no other process has.
fn loopback(host: u8) -> IpAddr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high | 0x80, low, host).into()
}

struct Site {
    client: Agent<Tokio>,
    server: Agent<Tokio>,
}

impl Site {
    async fn start() -> Site {
        let join = format!(
            "server = false retry_join = [\"{}\"]",
            AgentUnderTest::Server.addr(8301)
        );
        let site = Site {
            server: AgentUnderTest::Server
                .start("bootstrap = true limits { state_max_bytes = -1 }")
                .await,
            client: AgentUnderTest::ClientAgent.start(&join).await,
        };

        while ask(
            AgentUnderTest::ClientAgent,
            Some(ROOT),
            "PUT /v1/kv/ready",
            b"",
        )
        .await
        .0 != 200
        {
            sleep::<Tokio>(Duration::from_millis(100)).await;
        }
        site
    }

    /// Sends a request that must succeed, and returns its body.
    async fn must(&self, at: AgentUnderTest, line: &str, body: &serde_json::Value) -> String {
        let (status, text) = ask(at, Some(ROOT), line, body.to_string().as_bytes()).await;
        assert_eq!(status, 200, "{line}: {text:.300}");
        text
    }
}

async fn start_agent(
    name: &str,
    ip: IpAddr,
    profile: DefaultsProfile,
    settings: &str,
) -> Agent<Tokio> {
    let data = std::env::var(DATA_DIR).unwrap();
    let common = format!(
        r#"node_name = "{name}" bind_addr = "{ip}" client_addr = "{ip}" advertise_addr = "{ip}"
        data_dir = "{data}/{name}"
        acl {{
          enabled = true default_policy = "deny"
          tokens {{ initial_management = "{ROOT}" agent = "{ROOT}" dns = "{ROOT}" }}
        }}"#
    );
    let sources = Sources {
        profile,
        fragments: vec![common, settings.to_owned()],
        ..Sources::default()
    };
    let hooks = AgentHooks {
        on_fatal: Arc::new(|why| panic!("{why}")),
        host: Arc::new(|| muster_agent::support::host_stats::host_stats(".".as_ref())),
        process: ResourceUsage::default,
        reread: Arc::new(|| Err("there are no files".to_owned())),
        certificates: Arc::new(read_certificates),
        notify: Arc::new(drop),
        docker: None,
        shell: String::new(),
        log: LogStream::new(),
        observer: None,
    };
    start(load(&sources, &Host::default()).unwrap(), hooks)
        .await
        .unwrap()
}

/// Returns the status, or 0 without one, and the beginning of the body.
async fn ask(at: AgentUnderTest, token: Option<&str>, line: &str, body: &[u8]) -> (u16, String) {
    let token = token.map_or(String::new(), |token| {
        format!("X-Consul-Token: {token}\r\n")
    });
    let head = format!(
        "{line} HTTP/1.0\r\n{token}Content-Length: {}\r\n\r\n",
        body.len()
    );

    let mut stream = Tokio::tcp_connect(at.addr(8500)).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    // The agent may respond, and close, before it has read the body.
    let _ = stream.write_all(body).await;

    let mut beginning = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    let mut received = 0;
    while received < MAX_READ_BYTES
        && let Ok(length @ 1..) = stream.read(&mut buffer).await
    {
        if received < 4_096 {
            beginning.extend(&buffer[..length.min(4_096)]);
        }
        received += length;
    }

    let text = String::from_utf8_lossy(&beginning);
    let status = text.get(9..12).and_then(|code| code.parse().ok());
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status.unwrap_or(0), body.to_owned())
}

async fn try_dns(meter: &mut PeakMeter) {
    for name in DNS_NAMES {
        for kind in DNS_TYPES {
            for at in AgentUnderTest::BOTH {
                meter
                    .measure(at, &format!("DNS {kind} {name}"), look_up(at, name, kind))
                    .await;
            }
        }
    }
}

async fn look_up(at: AgentUnderTest, name: &str, kind: RecordType) -> String {
    let mut stream = Tokio::tcp_connect(at.addr(8600)).await.unwrap();
    stream.write_all(&dns_query(name, kind)).await.unwrap();
    format!("{} bytes", stream.read_u16().await.unwrap())
}

/// With the length that precedes it on TCP.
fn dns_query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    let message = message.to_vec().unwrap();

    [&(message.len() as u16).to_be_bytes()[..], &message].concat()
}
