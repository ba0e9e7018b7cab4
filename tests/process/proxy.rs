//! Proxies in an agent, in `muster proxy` and in `muster run`, in front of real sockets.

use super::{Agent, LONG, Site, eventually, muster, text};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::time::Duration;
use std::{fs, io, thread};

/// A server with the `proxy` blocks of a file.
fn agent_with(site: &Site, blocks: &[(u16, &str)]) -> Agent {
    let agent = site
        .agent(
            1,
            &[
                "-server",
                "-bootstrap",
                "-config-file",
                &write_blocks(site, blocks),
            ],
        )
        .started();
    eventually("it serves", LONG, || agent.put("k", "v"), || agent.said());
    agent
}

fn write_blocks(site: &Site, blocks: &[(u16, &str)]) -> String {
    let block = |(port, more): &(u16, &str)| {
        format!(
            "proxy {{\n listen = \"{}:{port}\"\n service = \"db\"\n {more}\n}}\n",
            site.address(1)
        )
    };
    fs::write(
        site.folder.join("proxy.hcl"),
        blocks.iter().map(block).collect::<String>(),
    )
    .unwrap();
    site.folder.join("proxy.hcl").display().to_string()
}

/// Registers an instance at `port`, with its ID as a tag.
fn register(agent: &Agent, id: &str, port: u16, status: &str) {
    let service = json!({"ID": id, "Service": "db", "Port": port, "Tags": [id]});
    let row = json!({"Node": "x", "Address": agent.address, "Service": service, "Check": {"Name": id, "ServiceID": id, "Status": status}});
    assert_eq!(
        agent
            .call("PUT", "/v1/catalog/register", Some(&row.to_string()), LONG)
            .unwrap()
            .status,
        200
    );
}

/// Starts and registers an instance that does `serve` with each connection.
fn backend(agent: &Agent, id: &'static str, serve: fn(&str, TcpStream) -> io::Result<()>) -> u16 {
    let listener = TcpListener::bind((agent.address.as_str(), 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| drop(thread::spawn(move || serve(id, stream))))
    });
    register(agent, id, port, "passing");
    port
}

fn greet_and_echo(id: &str, mut stream: TcpStream) -> io::Result<()> {
    stream.write_all(id.as_bytes())?;
    io::copy(&mut &stream, &mut &stream).map(drop)
}

fn dial(agent: &Agent, port: u16) -> TcpStream {
    let stream = TcpStream::connect((agent.address.as_str(), port)).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream
}

/// The next byte; nothing if the connection has ended.
fn next(mut stream: impl Read) -> String {
    let mut byte = [0];
    let count = stream.read(&mut byte).or_else(|error| {
        if error.kind() == io::ErrorKind::ConnectionReset {
            Ok(0)
        } else {
            Err(error)
        }
    });
    text(&byte[..count.unwrap()])
}

fn until_status(agent: &Agent, holds: impl Fn(&Value) -> bool) {
    let status = || agent.json("/v1/agent/proxies").unwrap_or_default();
    eventually(
        "the proxies say it",
        LONG,
        || {
            status()
                .as_array()
                .is_some_and(|all| !all.is_empty() && all.iter().all(&holds))
        },
        || status().to_string(),
    );
}

#[test]
fn connections_follow_health_and_outlive_a_reload() {
    let site = Site::new("proxy-health");
    let agent = agent_with(
        &site,
        &[(7001, ""), (7002, "on_critical = \"cut\"\n wait = \"1m\"")],
    );
    let held = dial(&agent, 7002);
    assert_eq!([(); 3].map(|()| next(dial(&agent, 7001))), [""; 3]);
    assert_eq!(
        agent.said().matches("no healthy instance").count(),
        1,
        "{}",
        agent.said()
    );
    let first = backend(&agent, "a", greet_and_echo);
    until_status(&agent, |proxy| proxy["Instances"][0]["Status"] == "passing");
    let mut kept = dial(&agent, 7001);
    assert_eq!([next(&held), next(&kept)], ["a", "a"]);
    backend(&agent, "b", greet_and_echo);
    register(&agent, "a", first, "critical");
    until_status(&agent, |proxy| {
        proxy["Instances"][0]["Status"] == "critical"
    });
    assert_eq!(
        [
            next(&held),
            next(dial(&agent, 7001)),
            next(dial(&agent, 7002))
        ],
        ["", "b", "b"]
    );
    for (blocks, said) in [
        ([(7003, ""), (7003, "")], "proxy.listen"),
        ([(7003, ""), (8500, "")], "change proxy.listen"),
        ([(7003, "wait = []"), (7004, "")], "wait"),
    ] {
        write_blocks(&site, &blocks);
        assert!(
            text(&agent.command(&["reload"], &[]).stderr).contains(said),
            "{said}"
        );
        assert!(
            TcpStream::connect((agent.address.as_str(), 7003)).is_err(),
            "a reload that fails changes nothing"
        );
    }
    write_blocks(
        &site,
        &[
            (7001, "max_connections = 2\n idle_timeout = \"3s\""),
            (7003, "max_lifetime = \"1s\""),
        ],
    );
    assert!(agent.command(&["reload"], &[]).status.success());
    eventually(
        "the port is given up",
        LONG,
        || TcpStream::connect((agent.address.as_str(), 7002)).is_err(),
        || agent.said(),
    );
    until_status(&agent, |proxy| {
        proxy["Instances"][1].is_object() && proxy["Traffic"]["Open"].as_u64() <= Some(1)
    });
    let (idle, old) = (dial(&agent, 7001), dial(&agent, 7003));
    assert_eq!(
        [
            next(&idle),
            next(dial(&agent, 7001)),
            next(&old),
            next(&old),
            next(&idle)
        ],
        ["b", "", "b", "", ""]
    );
    kept.write_all(b"k").unwrap();
    assert_eq!(next(&kept), "k");
}

#[test]
fn the_next_instance_is_tried_but_gets_a_request_twice_only_if_asked_to() {
    let site = Site::new("proxy-retries");
    let agent = agent_with(&site, &[(7001, ""), (7002, "resend = true")]);
    backend(&agent, "a", greet_and_echo);
    let closing = backend(&agent, "b", |_, _| Ok(()));
    register(&agent, "c", 9, "passing");
    until_status(&agent, |proxy| proxy["Instances"][2].is_object());
    // They stay open, so the broken instances have fewer connections and are tried.
    let open: Vec<_> = [7001, 7001, 7001, 7002]
        .into_iter()
        .map(|port| dial(&agent, port))
        .inspect(|stream| assert_eq!(next(stream), "a"))
        .collect();
    assert!(agent.json("/v1/agent/proxies").unwrap()[0]["Traffic"]["Failures"].as_u64() >= Some(2));
    register(&agent, "b", closing, "critical");
    let swallowing = backend(&agent, "c", |_, mut stream| stream.read_exact(&mut [0]));
    until_status(&agent, |proxy| {
        proxy["Instances"][2]["Address"] == format!("{}:{swallowing}", agent.address)
    });
    let answers = [7001, 7002].map(|port| {
        let mut stream = dial(&agent, port);
        stream.write_all(b"r").unwrap();
        next(&stream) + &next(&stream)
    });
    assert_eq!(answers, ["", "ar"]);
    drop(open);
}

#[test]
#[ignore = "long tier"]
fn a_client_that_reads_nothing_holds_the_sender_back_and_loses_nothing() {
    let site = Site::new("proxy-pressure");
    let agent = agent_with(&site, &[(7001, "wait = \"1m\"\n proxy_protocol = \"v1\"")]);
    backend(&agent, "a", greet_and_echo);
    let (mut stream, pattern) = (
        dial(&agent, 7001),
        (0..1 << 16).map(|at| (at % 251) as u8).collect::<Vec<u8>>(),
    );
    let own = stream.local_addr().unwrap();
    let mut expected = format!(
        "aPROXY TCP4 {} {} {} 7001\r\n",
        own.ip(),
        agent.address,
        own.port()
    )
    .into_bytes();
    stream
        .set_write_timeout(Some(Duration::from_millis(500)))
        .unwrap();
    while let Ok(count) = stream.write(&pattern) {
        expected.extend_from_slice(&pattern[..count]);
        assert!(
            expected.len() < 256 << 20,
            "more than the kernel's buffers hold"
        );
    }
    stream.shutdown(Shutdown::Write).unwrap();
    let mut received = Vec::new();
    stream.read_to_end(&mut received).unwrap();
    assert!(
        received == expected,
        "{} of {} bytes",
        received.len(),
        expected.len()
    );
    until_status(&agent, |proxy| {
        proxy["Traffic"]["BytesReceived"] == expected.len() && proxy["Traffic"]["Open"] == 0
    });
}

fn reset(stream: TcpStream) {
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).unwrap();
}

#[test]
fn a_reset_frees_a_waiting_connection_and_is_passed_on() {
    let site = Site::new("proxy-resets");
    let agent = agent_with(&site, &[(7001, "wait = \"10m\"")]);
    let [mut gone, mut patient] = [(); 2].map(|()| dial(&agent, 7001));
    gone.write_all(b"g").and(patient.write_all(b"p")).unwrap();
    until_status(&agent, |proxy| proxy["Traffic"]["Open"] == 2);
    reset(gone);
    until_status(&agent, |proxy| proxy["Traffic"]["Open"] == 1);
    backend(&agent, "a", |_, mut stream| {
        stream
            .write_all(next(&stream).as_bytes())
            .and(stream.read_exact(&mut [0]))
            .map(|()| reset(stream))
    });
    assert_eq!(next(&patient), "p");
    patient.write_all(b"q").unwrap();
    assert_eq!(
        patient.read(&mut [0]).map_err(|error| error.kind()),
        Err(io::ErrorKind::ConnectionReset)
    );
}

#[test]
fn a_proxy_that_is_its_own_instance_under_another_name_stops_dialling() {
    let site = Site::new("proxy-loop");
    let agent = agent_with(&site, &[(7001, "max_connections = 100")]);
    let row = json!({"Node": "x", "Address": format!("::ffff:{}", agent.address), "Service": {"Service": "db", "Port": 7001}});
    assert_eq!(
        agent
            .call("PUT", "/v1/catalog/register", Some(&row.to_string()), LONG)
            .unwrap()
            .status,
        200
    );
    until_status(&agent, |proxy| proxy["Instances"][0].is_object());
    assert_eq!(next(dial(&agent, 7001)), "");
    until_status(&agent, |proxy| {
        proxy["Traffic"]["Open"] == 0 && proxy["Traffic"]["Connections"].as_u64() < Some(100)
    });
}

struct KilledAtTheEnd(Child);

impl Drop for KilledAtTheEnd {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
#[ignore = "long tier"]
fn commands_open_ports_and_go_on_without_their_agent() {
    let site = Site::new("proxy-commands");
    let mut agent = agent_with(&site, &[]);
    backend(&agent, "a", greet_and_echo);
    let ran = agent.command(
        &["run"],
        &[
            "-connect=db=0",
            "-connect=my-cache=0",
            "--",
            "bash",
            "-c",
            "head -c1 </dev/tcp/${DB_ADDR/://}; echo $MY_CACHE_ADDR; exit 7",
        ],
    );
    assert!(
        text(&ran.stdout).starts_with("a127.0.0.1:") && ran.status.code() == Some(7),
        "{ran:?}"
    );
    for (command, flags, said) in [
        (
            "proxy",
            ["-service=db", "-listen", &agent.http],
            "change -listen",
        ),
        ("proxy", ["-service=", "-listen", "0"], "flag -service"),
        (
            "proxy",
            ["-service=db", "-listen=0", "-on-critical=drop"],
            "-on-critical: \"drop\" must be keep or cut",
        ),
        (
            "run",
            ["-connect=a=7", "-connect=b=7", "true"],
            "flag -connect",
        ),
    ] {
        let refused = agent.command(&[command], &flags);
        assert!(
            text(&refused.stderr).contains(said) && refused.status.code() == Some(1),
            "{refused:?}"
        );
    }
    backend(&agent, "b", greet_and_echo);
    let socket = std::env::temp_dir().join(format!("muster-proxy-{}.sock", std::process::id()));
    // A stale socket, as left by a killed proxy.
    drop(std::os::unix::net::UnixListener::bind(&socket));
    let mut proxy = KilledAtTheEnd(
        muster()
            .args([
                "proxy",
                "-service=db",
                "-tag=b",
                "-http-addr",
                &agent.http,
                "-listen",
            ])
            .arg(&socket)
            .spawn()
            .unwrap(),
    );
    eventually(
        "the agent lists it",
        LONG,
        || text(&agent.command(&["proxy"], &["-status"]).stdout).contains("x/b"),
        || agent.said(),
    );
    assert!(
        agent
            .json("/v1/agent/metrics")
            .unwrap()
            .to_string()
            .contains("consul.proxy.bytes_sent")
    );
    agent.kill();
    assert_eq!(
        [(); 8].map(|()| next(UnixStream::connect(&socket).unwrap())),
        ["b"; 8]
    );
    rustix::process::kill_process(
        rustix::process::Pid::from_child(&proxy.0),
        rustix::process::Signal::TERM,
    )
    .unwrap();
    assert!(proxy.0.wait().unwrap().success() && !socket.exists());
}
