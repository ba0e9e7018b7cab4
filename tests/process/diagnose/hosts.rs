//! Faults of a host: its clock, disk, ports and certificates.

use super::{has_free_disk, lone, shows};
use crate::process::hosts::{Host, wrapped};
use crate::process::{Site, muster, text};
use std::fs;
use std::process::Command;
use test_support::skip::{has, has_namespaces, has_programs};

#[test]
fn the_wrong_clock_is_named_whichever_agent_is_asked() {
    if !has_programs(&["faketime"]) {
        return;
    }
    let site = Site::new("doctor-clock");
    let join = format!("-retry-join={}", site.address(1));
    let library = Command::new("faketime")
        .args(["-m", "now", "printenv", "LD_PRELOAD"])
        .output()
        .expect("it runs")
        .stdout;
    let variables = [
        ("LD_PRELOAD", text(&library).trim().to_owned()),
        ("FAKETIME", "-330".to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ];
    let mut skewed = muster();
    skewed.envs(variables);

    let agents = [
        lone(&site, &[]),
        site.agent(2, &[&join]).started(),
        wrapped(site.agent(3, &[&join]), skewed),
    ];
    for agent in &agents {
        agent.says("doctor", &["Clock skew: n3 is 5 min behind n"]);
    }
}

#[test]
#[ignore = "long tier"]
fn a_slow_disk_is_named() {
    if !has("strace", "strace -o /dev/null true") {
        return;
    }
    let site = Site::new("doctor-fsync");
    let options =
        "-D -f --seccomp-bpf -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=150000"
            .split(' ');
    let mut strace = Command::new("strace");
    strace.args(options).arg(muster().get_program());
    let server = wrapped(site.agent(1, &["-server", "-bootstrap-expect=1"]), strace);
    server.says(
        "explain leader",
        &["WARNING: n1 is the leader", "Server n1 has a slow disk"],
    );
}

#[test]
#[ignore = "long tier"]
fn a_hung_disk_is_named_although_no_fsync_ends() {
    if !has(
        "strace on a running process",
        "sleep 1 & strace -o /dev/null -p $!",
    ) {
        return;
    }
    let site = Site::new("doctor-hung");
    let server = lone(&site, &[]);
    let options =
        "-f -qq -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=60000000 -p"
            .split(' ');
    let mut tracer = site.agent(2, &[]);
    tracer.process = Command::new("strace")
        .args(options)
        .args(
            server
                .process
                .as_ref()
                .map(|process| process.id().to_string()),
        )
        .spawn()
        .ok()
        .map(Into::into);
    server.until("writes hang", || {
        server
            .call("PUT", "/v1/kv/a", Some("1"), crate::process::SOON)
            .is_err()
    });
    server.says(
        "explain leader",
        &[
            "CRITICAL: n1 is the leader, but writes do not commit",
            "an fsync has been running for",
        ],
    );
}

#[test]
fn a_nearly_full_disk_is_named() {
    if !has_namespaces() {
        return;
    }
    let site = Site::new("doctor-disk");
    let (server, folder) = (lone(&site, &[]), site.folder.join("n2"));
    fs::create_dir(&folder).expect("a folder");
    let script = r#"mount -t tmpfs -o size=20m none "$0" && head -c 19m /dev/zero > "$0/filler" && exec "$@""#;
    let client = site.agent(2, &[&format!("-retry-join={}", server.address)]);
    let mut unshare = Command::new("unshare");
    unshare
        .args(["-m", "sh", "-c", script])
        .arg(folder)
        .arg(muster().get_program());
    let _client = wrapped(client, unshare);
    server.says(
        "doctor",
        &[
            "CRITICAL",
            "The disk with data_dir on n2 is nearly full: 0 of 20 MiB",
            "exit 2",
        ],
    );
}

#[test]
#[ignore = "long tier"]
fn open_ports_are_named_unless_they_are_protected() {
    if !has_namespaces() || !has_free_disk() {
        return;
    }
    let (site, hosts) = (
        Site::new("doctor-ports"),
        Host::pair("doctor-ports").expect("two hosts"),
    );
    let started = |at: usize, flags: &[&str]| {
        let mut agent = site.agent(at as u8, &[]);
        agent.flags = hosts[at].flags("s", &site.folder.join(at.to_string()));
        agent.flags.extend(
            ["-server", "-bootstrap-expect=1"]
                .iter()
                .chain(flags)
                .map(|flag| (*flag).to_owned()),
        );
        wrapped(agent, hosts[at].muster())
    };
    let token = r#"-hcl=acl { tokens { initial_management = "the-first-token" } }"#;
    let _agents = [
        started(0, &["-client=0.0.0.0", "-enable-script-checks"]),
        started(1, &["-secure", token]),
    ];
    let doctor = |at: usize| text(&hosts[at].ask(&["doctor", "-token=the-first-token"]).stdout);
    shows(
        &[
            "CRITICAL",
            "can run programs: s.",
            "without ACLs",
            "without TLS",
            "without mTLS",
            "Gossip is not encrypted",
        ],
        || doctor(0),
    );
    shows(
        &["WARNING: 1 problem. There is no failure tolerance"],
        || doctor(1),
    );
}

#[test]
fn certificates_that_expire_soon_are_named_worst_first() {
    let site = Site::new("doctor-expiry");
    for line in ["tls ca create -days=20", "tls cert create -server -days=4"] {
        assert!(
            muster()
                .args(line.split(' '))
                .current_dir(&site.folder)
                .output()
                .expect("it runs")
                .status
                .success()
        );
    }
    let files = [
        ("ca_file", "consul-agent-ca"),
        ("cert_file", "dc1-server-consul-0"),
        ("key_file", "dc1-server-consul-0-key"),
    ];
    let flags =
        files.map(|(key, name)| format!("-hcl={key} = \"{}/{name}.pem\"", site.folder.display()));
    let expected = [
        "critical  The certificate of n1 expires in 3 days",
        "warning   The CA certificate of n1 expires in 19 days",
        "exit 2",
    ];
    lone(&site, &flags.each_ref().map(String::as_str)).says("doctor", &expected);
}
