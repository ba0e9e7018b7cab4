//! Lines that start containers, and options for Docker's daemon.

use super::{Fake, out};

/// What every printed line begins with, for a host at this address.
fn published(address: &str) -> String {
    let ports = [
        "8300:8300",
        "8301:8301",
        "8301:8301/udp",
        "8302:8302",
        "8302:8302/udp",
        "8500:8500",
    ];
    let ports: String = ports
        .iter()
        .map(|port| format!("-p {address}:{port} "))
        .collect();
    format!(
        "eval docker run --name consul -h ${{HOSTNAME:-$(uname -n)}} {ports}-p 172.17.0.1:53:53 -p 172.17.0.1:53:53/udp"
    )
}

#[test]
fn a_line_starts_an_agent_where_it_was_placed() {
    let fake = Fake::default();
    let line = |line: &str| out(&fake.line(&format!("docker run-line -bridge=172.17.0.1 {line}")));
    assert_eq!(
        line("10.0.1.1 -d"),
        published("10.0.1.1")
            + " --restart=unless-stopped -d muster -server -advertise 10.0.1.1 -bootstrap-expect 3\n"
    );
    assert_eq!(
        line("10.0.1.2::10.0.1.1 -d -v /mnt:/data"),
        published("10.0.1.2")
            + " --restart=unless-stopped -d -v /mnt:/data muster -server -advertise 10.0.1.2 -retry-join 10.0.1.1\n"
    );
    for own in ["--rm", "--restart=always", "--restart no"] {
        let expected = format!(
            "{} {own} muster -rejoin -advertise 10.0.1.3 -retry-join 10.0.1.1\n",
            published("10.0.1.3")
        );
        assert_eq!(line(&format!("10.0.1.3::10.0.1.1::client {own}")), expected);
    }
    let secure = published("10.0.1.2").replace("8500:8500", "8501:8501")
        + " --rm muster -server -advertise 10.0.1.2 -retry-join 10.0.1.1";
    assert_eq!(
        line("10.0.1.2::10.0.1.1 -secure -join-token abc --rm"),
        secure + " -secure -join-token abc\n"
    );
}

#[test]
fn a_line_follows_its_variables() {
    let env = [
        ("EXPECT", "1"),
        ("MUSTER_IMAGE", "example/muster:1"),
        ("MUSTER_LEGACY", "1"),
    ]
    .into();
    let line = out(&Fake {
        env,
        ..Fake::default()
    }
    .line("docker run-line -bridge=172.17.0.1 10.0.1.1"));
    assert!(
        line.ends_with(" example/muster:1 -server -advertise 10.0.1.1 -bootstrap-expect 1\n"),
        "{line}"
    );
    assert!(
        line.contains(" -p 10.0.1.1:8302:8302/udp -p 10.0.1.1:8400:8400 -p 10.0.1.1:8500:8500 "),
        "{line}"
    );
}

/// The output is evaluated in `$(...)`, so an invalid line must not be printed.
#[test]
fn a_wrong_line_is_not_printed() {
    let refused = |fake: Fake, words: &[&str], why: &str| {
        let report = fake.run(words);
        assert_eq!(
            (report.code, report.out.as_slice()),
            (2, &b""[..]),
            "{words:?}"
        );
        assert!(report.err.contains(why), "{words:?}: {}", report.err);
    };
    let command = ["docker", "run-line", "-bridge=172.17.0.1"];
    refused(
        Fake::default(),
        &command,
        "Give ADVERTISE[::JOIN[::client]]",
    );
    refused(
        Fake::default(),
        &[&command[..], &["10.0.1.300"]].concat(),
        "ADVERTISE \"10.0.1.300\" must be",
    );
    refused(
        Fake::default(),
        &[&command[..], &["10.0.1.1", "a\tb"]].concat(),
        "has a tab",
    );
    refused(
        Fake::default(),
        &["docker", "run-line", "-bridge=x", "10.0.1.1"],
        "-bridge must be an ip address",
    );
    refused(
        Fake {
            env: [("EXPECT", "0")].into(),
            ..Fake::default()
        },
        &[&command[..], &["10.0.1.1"]].concat(),
        "EXPECT \"0\" must be",
    );
    refused(
        Fake::default(),
        &["docker", "entrypoint", "--", "cmd:run", "-d"],
        "ADVERTISE \"-d\" must be",
    );
}

#[test]
fn the_daemon_is_told_of_the_bridge_first() {
    let fake = Fake::default();
    let options = String::from_utf8(
        fake.line("docker dns-setup -bridge=172.17.0.1 -resolver=10.0.0.2")
            .out,
    )
    .unwrap();
    assert!(
        options.starts_with("--dns 172.17.0.1 --dns 10.0.0.2 --dns-search service.consul"),
        "{options}"
    );
    assert_eq!(
        fake.line("docker dns-setup -bridge=172.17.0.1 -resolver=127.0.0.1")
            .code,
        1
    );
    let file = out(&fake
        .line("docker dns-setup -bridge=172.17.0.1 -resolver=10.0.0.2 -format=json -domain=corp."));
    let file: serde_json::Value = serde_json::from_str(&file).unwrap();
    assert_eq!(
        (file["dns"][0].as_str(), file["dns-search"][0].as_str()),
        (Some("172.17.0.1"), Some("service.corp"))
    );
    for line in [
        "-bridge=x",
        "-bridge=172.17.0.1 -domain=a..b",
        "-bridge=172.17.0.1 -format=xml",
        "-bridge=172.17.0.1 x",
    ] {
        assert_eq!(
            fake.line(&format!("docker dns-setup {line}")).code,
            1,
            "{line}"
        );
    }
}
