//! HTTP on a Unix socket.

use super::{ALONE, LONG, Site, configured};
use rustix::process::Signal;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

/// Short, as the path of a socket has to be.
fn socket(test: &str) -> PathBuf {
    std::env::temp_dir().join(format!("muster-{test}-{}.sock", std::process::id()))
}

/// The whole response; empty if there is none.
fn ask(path: &Path, line: &str) -> String {
    let mut answer = String::new();
    let _ = UnixStream::connect(path).and_then(|mut stream| {
        write!(
            stream,
            "{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
        )?;
        stream.read_to_string(&mut answer)
    });
    answer
}

#[test]
fn the_api_is_served_there_with_the_mode_that_was_asked_for_also_after_a_kill() {
    let (site, path) = (Site::new("unix-http"), socket("http"));
    let group = rustix::process::getgid().as_raw();
    let listen = format!(
        r#"addresses {{ http = "unix://{}" }} unix_sockets {{ mode = "0620" group = "{group}" }}"#,
        path.display()
    );
    let mut agent = configured(
        &site,
        1,
        &format!("{ALONE} {listen} limits {{ http_max_conns_per_client = 1 }}"),
    )
    .started();
    agent.wait_until("it takes writes", || {
        ask(&path, "PUT /v1/kv/a").ends_with("true")
    });
    assert_eq!(
        fs::metadata(&path)
            .expect("the socket")
            .permissions()
            .mode()
            & 0o777,
        0o620
    );
    assert!(agent.get("/v1/status/leader").is_none(), "it has no port");

    let mut second = configured(&site, 2, &listen).started();
    assert_eq!(second.ended(LONG), Some(1));
    assert!(
        second
            .said()
            .contains(&format!("cannot listen on unix://{}", path.display())),
        "{}",
        second.said()
    );

    agent.kill();
    agent.start();
    agent.wait_until("it serves again", || {
        ask(&path, "GET /v1/kv/a").starts_with("HTTP/1.1 200")
    });
    let _idle = UnixStream::connect(&path).expect("it listens");
    let waited = ask(&path, "GET /v1/kv/a?index=999999&wait=10ms");
    assert!(waited.starts_with("HTTP/1.1 200"), "{waited}");
    agent.signal(Signal::TERM);
    assert_eq!((agent.ended(LONG), path.exists()), (Some(0), false));
}

#[test]
fn an_unknown_owner_refuses_the_start_and_leaves_no_socket() {
    let (site, path) = (Site::new("unix-owner"), socket("owner"));
    let hcl = format!(
        r#"addresses {{ http = "unix://{}" }} unix_sockets {{ user = "no-such-user" }}"#,
        path.display()
    );
    let mut agent = configured(&site, 1, &hcl).started();
    assert_eq!((agent.ended(LONG), path.exists()), (Some(1), false));
    assert!(
        agent.said().contains(
            r#"unix_sockets.user "no-such-user" must be a number, or a name in /etc/passwd"#
        ),
        "{}",
        agent.said()
    );
}
