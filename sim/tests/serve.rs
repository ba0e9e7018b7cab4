//! `serve` with real sockets and real programs.
#![allow(
    clippy::disallowed_methods,
    reason = "a test of real processes lives on the real clock"
)]

use test_support::skip;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, ErrorKind, Lines, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

const DIRECTORY: &str = env!("CARGO_TARGET_TMPDIR");
const ELECTION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/election.py");
const TIMEOUT: Duration = Duration::from_secs(60);
/// A debug build on a busy host is often late.
const PATIENT: &str = "--max-lag 1m";

/// A running `serve --format json`.
struct Served {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    agents: Value,
}

fn command(flags: &str, program: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command
        .arg("serve")
        .args(flags.split(' '))
        .arg("--")
        .args(program)
        .current_dir(DIRECTORY);
    command
}

impl Served {
    fn start(flags: &str, program: &[&str]) -> Served {
        let mut command = command(&format!("--format json {flags}"), program);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();

        let mut served = Served {
            child,
            lines,
            agents: Value::Null,
        };
        served.agents = served.event(r#""event":"ready""#)["agents"].take();
        served
    }

    /// The next event that contains `text`.
    fn event(&mut self, text: &str) -> Value {
        let mut skipped = String::new();
        for line in self.lines.by_ref().map(Result::unwrap) {
            if line.contains(text) {
                return serde_json::from_str(&line).unwrap();
            }
            skipped.extend([&line, "\n"]);
        }
        panic!("no event has {text:?}:\n{skipped}");
    }

    /// The rest of the next line of output that begins with `start`.
    fn printed(&mut self, start: &str) -> String {
        let event = self.event(&format!("| {start}"));
        event["text"]
            .as_str()
            .unwrap()
            .split_once(start)
            .unwrap()
            .1
            .to_owned()
    }

    fn verdict(mut self, code: i32) -> Value {
        let verdict = self.event(r#""event":"verdict""#);
        assert_eq!(self.child.wait().unwrap().code(), Some(code), "{verdict}");
        verdict
    }

    fn address(&self, agent: usize, kind: &str) -> String {
        self.agents[agent][kind].as_str().unwrap().to_owned()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn send(address: &str, line: &str, body: &Value) -> TcpStream {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let mut stream = TcpStream::connect(address).unwrap();

    write!(stream, "{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn call(address: &str, line: &str, body: &Value) -> String {
    response(send(address, line, body))
}

fn eventually(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Writes a scenario with one server and `clients` client agents. Each fault is its start, its length and its words.
fn scenario(name: &str, clients: u8, duration: &str, faults: &[(&str, &str, &str)]) -> String {
    let mut text = format!(
        "duration = \"{duration}\"\n[[zone]]\nname = \"a\"\nservers = 1\nclients = {clients}\n"
    );
    for (at, lasts, what) in faults {
        text += &format!("[[fault]]\nat = \"{at}\"\nfor = \"{lasts}\"\nwhat = \"{what}\"\n");
    }

    std::fs::write(format!("{DIRECTORY}/{name}.toml"), text).unwrap();
    format!("{name}.toml {PATIENT}")
}

/// The state letter of a process, or `None` if it is gone.
fn state_of(pid: &str) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Starts a daemon outside its process group, and prints its ID.
const WITH_DAEMON: [&str; 3] = [
    "sh",
    "-c",
    "(setsid sleep 600 & echo daemon $!); exec sleep 600",
];

#[test]
fn the_ports_serve_blocking_queries_the_ui_dns_and_checks_of_real_services() {
    let served = Served::start(
        &format!("--no-faults --servers 1 --clients 1 {PATIENT}"),
        &[],
    );
    let [server, client] = [0, 1].map(|agent| served.address(agent, "http"));

    let waiting = send(&client, "GET /v1/kv/key?raw&index=1", &Value::Null);
    assert!(call(&server, "PUT /v1/kv/key", &json!(42)).ends_with("true"));
    assert!(response(waiting).ends_with("42"));
    assert!(call(&client, "GET /ui/dc1/overview", &Value::Null).starts_with("HTTP/1.1 200"));

    let monitor = send(
        &client,
        "GET /v1/agent/monitor?loglevel=debug",
        &Value::Null,
    );
    let mut log = BufReader::new(monitor).lines().map(Result::unwrap);
    assert!(log.next().unwrap().starts_with("HTTP/1.1 200"));
    call(
        &client,
        "PUT /v1/agent/maintenance?enable=false",
        &Value::Null,
    );
    assert!(log.any(|line| line.contains("agent/maintenance")));

    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = format!("localhost:{}", service.local_addr().unwrap().port());
    let register = |check| {
        call(
            &client,
            "PUT /v1/agent/service/register",
            &json!({"Name": "web", "Check": check}),
        )
    };
    let has =
        |status: &str| call(&server, "GET /v1/health/checks/web", &Value::Null).contains(status);

    let refusal = register(json!({"GRPC": target, "Interval": "1s"}));
    assert!(
        refusal.starts_with("HTTP/1.1 400") && refusal.contains("no gRPC checks"),
        "{refusal}"
    );
    register(json!({"TCP": target, "Interval": "1s"}));
    eventually("the check passes", || has("passing"));

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut answer = [0; 512];
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
        .send_to(
            b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x03web\x07service\x06consul\0\0\x01\0\x01",
            served.address(0, "dns"),
        )
        .unwrap();
    let length = socket.recv(&mut answer).unwrap();
    assert!(
        answer[..length].ends_with(&[127, 10, 0, 2]),
        "{:?}",
        &answer[..length]
    );

    drop(service);
    eventually("the check fails", || has("connection refused"));
    served.signal(Signal::INT);
    served.verdict(0);
}

#[test]
#[ignore = "long tier"]
fn an_agent_and_its_copy_freeze_and_die_together() {
    let faults = [
        ("2s", "4s", "freeze a-client-1"),
        ("8s", "4s", "crash a-client-1"),
    ];
    let script = format!("{REQUEST}; {REQUEST}; {}", WITH_DAEMON[2]);
    let mut served = Served::start(
        &scenario("fate", 1, "15s", &faults),
        &["bash", "-c", &script],
    );
    let (client, daemon) = (served.address(1, "http"), served.printed("daemon "));

    served.event("[frozen]");
    let hanging = send(&client, "GET /v1/agent/version", &Value::Null);
    hanging
        .set_read_timeout(Some(Duration::from_millis(300)))
        .unwrap();
    assert_eq!(
        hanging.peek(&mut [0]).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
    eventually("the daemon is stopped", || state_of(&daemon) == Some('T'));

    served.event("[thawed]");
    hanging.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert!(response(hanging).starts_with("HTTP/1.1 200"));

    served.event("[killed]");
    assert_eq!(state_of(&daemon), None);
    let is_refused = |error: std::io::Error| error.kind() == ErrorKind::ConnectionRefused;
    eventually("the port refuses", || {
        TcpStream::connect(&client).is_err_and(is_refused)
    });

    let successor = served.printed("daemon ");
    assert!(call(&client, "GET /v1/agent/version", &Value::Null).starts_with("HTTP/1.1 200"));
    assert_eq!(served.verdict(0)["clean"], true);
    assert_eq!(state_of(&successor), None);
}

#[test]
fn no_process_outlives_an_interrupted_or_killed_simulator() {
    for signal in [Signal::INT, Signal::KILL] {
        let mut served = Served::start(
            &format!("--no-faults --servers 1 --copies 1 {PATIENT}"),
            &WITH_DAEMON,
        );
        let daemon = served.printed("daemon ");

        served.signal(signal);
        eventually("the daemon is gone", || state_of(&daemon).is_none());
        if signal == Signal::INT {
            assert_eq!(served.verdict(6)["verdict"], "interrupted");
        }
    }
}

#[test]
fn a_run_that_falls_behind_real_time_has_no_verdict() {
    let served = Served::start(
        "--no-faults --servers 1 --copies 1 --max-lag 200ms",
        &["sleep", "600"],
    );

    served.signal(Signal::STOP);
    std::thread::sleep(Duration::from_millis(500));
    served.signal(Signal::CONT);

    let verdict = served.verdict(6);
    assert!(
        verdict["reason"]
            .as_str()
            .unwrap()
            .contains("behind real time"),
        "{verdict}"
    );
}

#[test]
fn exit_codes_and_the_check_decide_each_seed() {
    let script = r#"echo "<bad> ${MUSTER_HTTP_ADDR:-}"; touch "$MUSTER_SIM_DIR/$MUSTER_SIM_SEED"; [ $MUSTER_SIM_SEED != 1 ]"#;
    let flags = format!("--seeds 0..3 --servers 1 --copies 1 --no-faults --format junit {PATIENT}");

    let mut run = Command::new(env!("CARGO_BIN_EXE_sim"));
    run.arg("serve").args(flags.split(' ')).args([
        "--check",
        r#"[ ! -e "$MUSTER_SIM_DIR/2" ]"#,
        "--",
        "sh",
        "-c",
        script,
    ]);
    let output = run
        .env("MUSTER_HTTP_ADDR", "elsewhere")
        .current_dir(DIRECTORY)
        .output()
        .unwrap();

    let xml = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{xml}");
    for part in [
        r#"tests="3" failures="2" errors="0" skipped="1""#,
        "sent no request",
        "copy-1 exited with code 1",
        "| &lt;bad&gt;\n",
        "check exited with code 1",
        "serve --seeds 2 --check '[ ! -e",
    ] {
        assert!(xml.contains(part), "{part}: {xml}");
    }
}

#[test]
fn bad_flags_are_refused_by_name() {
    for (flags, program, rule) in [
        (
            "--copies 2",
            &[][..],
            "serve --copies <N> [FILE|NAME] -- <COMMAND>",
        ),
        (
            "zone-cut --copies 4",
            &["true"],
            "each needs one of the 3 client agents",
        ),
        (
            "zone-cut --only freeze",
            &[],
            "'[FILE|NAME]' cannot be used with '--only <FAULT>'",
        ),
        ("--only wipe", &[], "must be one of partition"),
        ("--fail-on typo", &[], "unfenced-write"),
        (
            "--leader-begins (",
            &["true"],
            "must be a regular expression",
        ),
        (
            "--check-within 1s",
            &["true"],
            "not provided:\n  --check <SHELL>",
        ),
        ("--port 65500", &[], "--port 65500 must be from 1 to"),
        (
            "--no-faults",
            &["no-such-program"],
            "cannot find the program",
        ),
    ] {
        let output = command(flags, program).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.code() == Some(2) && errors.contains(rule),
            "{flags}: {errors}"
        );
    }
}

#[test]
#[ignore = "long tier"]
fn the_example_election_needs_its_fence() {
    if !skip::has_programs(&["python3"]) {
        return;
    }

    // The first copy leads, because the others wait for it. It works for so long that the freeze strikes meanwhile.
    let script = "import os, runpy, sys, time
sleep, leads = time.sleep, os.environ['MUSTER_SIM_DIR'] + '/leads'
if os.environ['MUSTER_SIM_COPY'] == '1':
    time.sleep = lambda _: (open(leads, 'w'), sleep(8))
else:
    while not os.path.exists(leads): sleep(0.1)
runpy.run_path(sys.argv[1])";
    let flags = scenario("election", 3, "40s", &[("6s", "26s", "freeze a-client-1")]);
    let start = |more: &[&str]| {
        Served::start(
            &flags,
            &[&["python3", "-c", script, ELECTION], more].concat(),
        )
    };
    let (unfenced, fenced) = (start(&[]), start(&["--fenced"]));

    let verdict = unfenced.verdict(1);
    assert_eq!(verdict["notes"][0]["code"], "unfenced-write", "{verdict}");
    let page = std::fs::read_to_string(verdict["page"].as_str().unwrap()).unwrap();
    for part in [
        "freeze a-client-1",
        "PUT /v1/txn: 200",
        "lock leader: held by copy-1",
        "of copy-1 has ended",
        "the counter went back",
        "serve --seeds 0",
    ] {
        assert!(page.contains(part), "{part}");
    }

    assert_eq!(fenced.verdict(0)["notes"], json!([]));
}

#[test]
#[ignore = "long tier"]
fn a_copy_never_sees_its_host_die_and_a_stopping_server_makes_no_query_spin() {
    if !skip::has_programs(&["python3"]) {
        return;
    }

    // It fails on any error, so it must be killed before its connection closes.
    let watch = "import http.client, os
agent, index = http.client.HTTPConnection(os.environ['CONSUL_HTTP_ADDR']), 0
try:
    while True:
        agent.request('GET', f'/v1/kv/key?index={index}')
        response = agent.getresponse()
        index, _ = response.getheader('X-Consul-Index', 0), response.read()
except Exception:
    open(os.environ['MUSTER_SIM_DIR'] + '/ghost', 'w')
    raise";

    let restarts = (1..=3).map(|n| {
        format!(
            "[[fault]]\nat = \"{}s\"\nfor = \"1s\"\nwhat = \"restart a-server-{n}\"\n",
            n * 8 - 5
        )
    });
    let text = format!(
        "duration = \"28s\"\n[[zone]]\nname = \"a\"\nservers = 3\nclients = 2\n{}\
         [[fault]]\nat = \"26s\"\nfor = \"1s\"\nwhat = \"power-loss clients\"\n",
        String::from_iter(restarts)
    );
    std::fs::write(format!("{DIRECTORY}/watch.toml"), text).unwrap();

    let mut run = Command::new(env!("CARGO_BIN_EXE_sim"));
    run.args(["serve", "watch.toml", "--fail-on", "spinning-query"])
        .args(PATIENT.split(' '));
    run.args([
        "--check",
        r#"[ ! -e "$MUSTER_SIM_DIR/ghost" ]"#,
        "--",
        "python3",
        "-c",
        watch,
    ]);

    let output = run.current_dir(DIRECTORY).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}

/// A shell command that sends one request to the copy's agent.
const REQUEST: &str = r"exec 3<>/dev/tcp/$MUSTER_SIM_HOST/$MUSTER_SIM_HTTP_PORT &&
    printf 'GET /v1/status/leader HTTP/1.0\r\n\r\n' >&3 && cat <&3 >/dev/null";

#[test]
fn a_copy_is_restarted_and_the_check_is_retried_and_a_pass_has_a_page() {
    let script = format!(
        r#"{REQUEST}; cd "$MUSTER_SIM_DIR"; [ -e ran ] || {{ touch ran; exit 3; }}; echo again"#
    );
    let flags = format!(
        "--no-faults --servers 1 --copies 1 --restart on-failure --check-within 1m --html kept.html {PATIENT}"
    );
    let check = r#"cd "$MUSTER_SIM_DIR"; [ -e checked ] || { touch checked; exit 1; }"#;

    let mut run = Command::new(env!("CARGO_BIN_EXE_sim"));
    run.arg("serve").args(flags.split(' '));
    run.args(["--check", check, "--", "bash", "-c", &script]);
    let output = run.current_dir(DIRECTORY).output().unwrap();

    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success() && text.contains("over 2 requests, without any fault."),
        "{text}"
    );

    let page = std::fs::read_to_string(format!("{DIRECTORY}/kept.html")).unwrap();
    for part in [
        "Seed 0: passed",
        "copy-1 | again",
        "check | [exited with code 1]",
    ] {
        assert!(page.contains(part), "{part}");
    }
}

#[test]
#[ignore = "long tier"]
fn a_program_behind_a_wrapper_script_gets_its_grace_period() {
    let program = format!(
        "trap 'sleep 1; echo cleaned up; exit' TERM; {REQUEST}; echo ready; sleep 600 & wait"
    );
    let wrapper = ["sh", "-c", r#"bash -c "$0"; true"#, &program];
    let mut served = Served::start(
        &format!("--no-faults --servers 1 --copies 1 --for 8s {PATIENT}"),
        &wrapper,
    );

    served.printed("ready");
    served.printed("cleaned up");
    served.verdict(0);
}

#[test]
fn two_leaders_in_the_output_are_a_note_and_never_a_clean_pass() {
    let script = format!("{REQUEST}; echo I lead; exec sleep 600");
    let flags = format!(
        "--no-faults --servers 1 --copies 2 --for 8s --leader-begins lead$ --max-overlap 0s {PATIENT}"
    );

    let output = command(&flags, &["bash", "-c", &script]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}");
    for part in [
        "note two-leaders",
        "Seed 0 has notes",
        "0 of 1 seeds passed",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
#[ignore = "long tier"]
fn a_copy_outlives_its_agent_and_must_back_off_meanwhile() {
    if !skip::has_programs(&["python3"]) {
        return;
    }

    let script = "import http.client, os, time
while True:
    try:
        agent = http.client.HTTPConnection(os.environ['CONSUL_HTTP_ADDR'])
        agent.request('GET', '/v1/status/leader')
        agent.getresponse()
        time.sleep(0.2)
    except OSError:
        time.sleep(0.005)";
    let flags = format!(
        "--servers 1 --copies 1 --only agent-crash --for 24s --fail-on no-backoff {PATIENT}"
    );

    let verdict = Served::start(&flags, &["python3", "-c", script]).verdict(1);
    assert_eq!(verdict["reason"], "no-backoff by copy-1", "{verdict}");
    assert!(
        verdict["faults_by_kind"]["agent-crash"].as_u64() >= Some(1),
        "{verdict}"
    );
}

#[test]
#[ignore = "long tier"]
fn a_program_must_recover_from_a_destroyed_session() {
    if !skip::has_programs(&["python3"]) {
        return;
    }

    let script = "import http.client, json, os, time
def put(path):
    agent = http.client.HTTPConnection(os.environ['CONSUL_HTTP_ADDR'])
    agent.request('PUT', '/v1/' + path)
    return agent.getresponse().read()
session = json.loads(put('session/create'))['ID']
while True:
    put('kv/leader?acquire=' + session)
    time.sleep(0.5)";
    let flags = format!(
        "--servers 1 --copies 1 --only destroyed-session --warm-up 3s --for 16s --recover-within 2s --fail-on all {PATIENT}"
    );

    let verdict = Served::start(&flags, &["python3", "-c", script]).verdict(1);
    assert_eq!(verdict["reason"], "no-recovery by copy-1", "{verdict}");
}

/// Runs `check client`, and returns its exit code and its lines of JSON.
fn check_client(flags: &str, program: &[&str]) -> (Option<i32>, Vec<Value>) {
    let mut run = Command::new(env!("CARGO_BIN_EXE_sim"));
    run.args(["check", "client", "--format", "json"])
        .args(flags.split(' '));
    let output = run
        .arg("--")
        .args(program)
        .current_dir(DIRECTORY)
        .output()
        .unwrap();

    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    (output.status.code(), lines.collect())
}

/// Each row as `HAZARD OUTCOME REASON`.
fn rows_of(verdict: &Value) -> Vec<String> {
    let row = |row: &Value| {
        let words = ["hazard", "outcome", "reason"].map(|field| row[field].as_str().unwrap());
        words.join(" ").trim_end().to_owned()
    };
    verdict["hazards"]
        .as_array()
        .unwrap()
        .iter()
        .map(row)
        .collect()
}

/// Follows a key, and appends to a list. With the argument `buggy` it never lowers its index, and retries blindly.
const FOLLOWER: &str = "import http.client, itertools, os, sys, threading, time
is_buggy = 'buggy' in sys.argv
def call(method, path, body=None):
    while True:
        try:
            agent = http.client.HTTPConnection(os.environ['CONSUL_HTTP_ADDR'])
            agent.request(method, '/v1/kv/' + path, body)
            response = agent.getresponse()
            return response.read(), int(response.getheader('X-Consul-Index', 0))
        except (OSError, http.client.HTTPException):
            time.sleep(0.2)
            if method == 'PUT':
                return None
def follow(index=0):
    while True:
        new = call('GET', f'flag?index={index}')[1]
        index = max(index, new) if is_buggy else new
threading.Thread(target=follow, daemon=True).start()
for number in itertools.count():
    item = b'item%d;' % number
    while True:
        items = call('GET', 'list?raw')[0]
        if item in items and not is_buggy or call('PUT', 'list', items + item):
            break
    time.sleep(1)";

#[test]
#[ignore = "long tier"]
fn a_client_gets_a_row_for_each_hazard_and_its_corrected_twin_survives() {
    if !skip::has_programs(&["python3"]) {
        return;
    }

    let check = |twin: &str| {
        let flags = format!(
            "--hazards destroyed-session,lost-response,index-reset --servers 1 --copies 1 --recover-within 5s --out {twin} {PATIENT}"
        );
        check_client(&flags, &["python3", "-c", FOLLOWER, twin])
    };
    let (buggy, correct) = std::thread::scope(|scope| {
        let buggy = scope.spawn(|| check("buggy"));
        let correct = check("correct");
        (buggy.join().unwrap(), correct)
    });

    const IDLE: &str = "destroyed-session not-exercised no copy had a session";
    assert_eq!(
        rows_of(&buggy.1[0]),
        [
            IDLE,
            "lost-response failed repeated-write by copy-1",
            "index-reset failed stuck-index by copy-1"
        ]
    );
    assert_eq!(
        rows_of(&correct.1[0]),
        [IDLE, "lost-response survived", "index-reset survived"]
    );
    assert_eq!((buggy.0, correct.0), (Some(1), Some(0)));

    let junit = std::fs::read_to_string(format!("{DIRECTORY}/buggy/junit.xml")).unwrap();
    for part in [
        r#"tests="3" failures="2" errors="0" skipped="1""#,
        "applied, but the response was lost",
    ] {
        assert!(junit.contains(part), "{part}: {junit}");
    }
}

#[test]
#[ignore = "long tier"]
fn a_failure_shrinks_to_the_fault_that_it_needs() {
    let faults = [
        ("0s", "1s", "delay all 5ms"),
        ("1s", "3s", "agent-crash holder"),
    ];
    let flags = format!(
        "{} --shrink --reruns 1 --out shrunk",
        scenario("shrunk", 1, "10s", &faults)
    );

    let script = format!("while {REQUEST}; do sleep 0.5; done; exit 3");
    let (code, lines) = check_client(&flags, &["bash", "-c", &script]);
    assert_eq!(
        rows_of(&lines[0]),
        ["file failed copy-1 exited with code 3"]
    );
    assert_eq!(code, Some(1));

    let shrunk = &lines[1];
    assert_eq!(
        (&shrunk["faults_before"], &shrunk["faults"]),
        (&json!(2), &json!(["agent-crash holder"]))
    );
    assert_eq!(shrunk["with_faults"], json!({"failures": 1, "runs": 1}));
    assert_eq!(shrunk["without_faults"], json!({"failures": 0, "runs": 1}));

    let file = std::fs::read_to_string(shrunk["regression"].as_str().unwrap()).unwrap();
    assert!(
        file.contains("agent-crash holder") && !file.contains("delay"),
        "{file}"
    );
}

#[test]
fn a_client_whose_runs_all_lag_has_neither_survived_nor_failed() {
    // The simulator is the parent of the copy's supervisor.
    let script = "read -r _ _ _ simulator _ </proc/$PPID/stat; kill -STOP $simulator; sleep 0.4; kill -CONT $simulator; exit 1";
    let flags = "--hazards no-fault --servers 1 --copies 1 --max-lag 200ms --out lagging";

    let (code, lines) = check_client(flags, &["bash", "-c", script]);
    assert!(
        rows_of(&lines[0])[0].starts_with("no-fault not-exercised the simulation fell"),
        "{lines:?}"
    );
    assert_eq!(code, Some(6));
}
