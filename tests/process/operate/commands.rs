//! Commands that need more than canned responses: sockets, signals, archives and shells.

use super::pages::section;
use super::{MUSTER, lone_server, shell};
use crate::process::{LONG, Site, eventually, muster, text};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::process::{Child, Output, Stdio};

fn printed(site: &Site, line: &str) -> String {
    let output = shell(line, MUSTER.as_ref(), &site.folder, &site.address(1))
        .output()
        .expect("a shell runs");
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    text(&output.stdout)
}

fn interrupted(child: Child) -> Output {
    kill_process(Pid::from_child(&child), Signal::INT).expect("our own child");
    child.wait_with_output().expect("our own child")
}

#[test]
fn the_commands_of_their_page_work() {
    let site = Site::new("commands");
    let server = lone_server(
        &site,
        &[r#"-hcl=services = [{ name = "web" port = 8080 }, { name = "db" port = 5432 }]"#],
    );
    eventually(
        "its services are listed",
        LONG,
        || printed(&site, "muster catalog services") == "consul\ndb\nweb\n",
        || server.said(),
    );
    printed(
        &site,
        "muster kv put app/a 1; mkdir -p .local/share/bash-completion/completions .config/fish/completions",
    );
    let run = |heading: &str| -> Vec<String> {
        section("use/command-line.md", heading)
            .iter()
            .map(|typed| printed(&site, &typed.line))
            .collect()
    };
    let lists = run("Filters and JSON");
    assert!(
        lists[0].contains("\nn1 ")
            && lists[1].contains("\nn1 ")
            && lists[3].contains("\"Key\": \"app/a\""),
        "{lists:?}"
    );
    assert_eq!(lists[2], "{\n  \"web\": []\n}\n");

    // This agent does not allow it.
    for line in section("use/command-line.md", "Run a command on agents")
        .iter()
        .map(|typed| typed.line.replace("exec", "exec -wait=1ms"))
    {
        assert_eq!(
            printed(&site, &format!("{line} || echo $?")),
            "0 / 0 node(s) completed / acknowledged\n2\n"
        );
    }
    assert_eq!(
        (
            printed(&site, "muster kv get -keys"),
            server.json("/v1/session/list")
        ),
        ("app/\n".to_owned(), Some(serde_json::json!([])))
    );

    let refused = printed(&site, "muster monitor -log-level=zz 2>&1 || echo $?");
    assert!(
        refused.starts_with("Error starting monitor: Unexpected response code: 400 (")
            && refused.ends_with(")\n1\n"),
        "{refused}"
    );

    run("Record an agent");
    assert_eq!(
        printed(&site, "ls -d report*; tar -tzf report.tar.gz"),
        "report.tar.gz\nreport\nreport/agent.json\nreport/cluster.json\nreport/index.json\n"
    );
    assert!(
        printed(&site, "tar -xzOf report.tar.gz report/cluster.json").contains("\"Name\": \"n1\"")
    );
    assert_eq!(
        site.folder
            .join("report.tar.gz")
            .metadata()
            .expect("it is there")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    let without = printed(
        &site,
        "muster debug -capture=pprof -archive=false -output=none 2>&1; ls none",
    );
    assert!(
        without.contains("Unable to capture pprof. The agent needs enable_debug")
            && without.ends_with(": none\nindex.json\n"),
        "{without}"
    );

    run("Completion and manual pages");
    let complete = "COMP_LINE='muster kv put -ca'; COMP_POINT=17; _muster; echo ${COMPREPLY[@]}";
    fs::write(
        site.folder.join("complete"),
        format!(". .local/share/bash-completion/completions/muster; {complete}"),
    )
    .expect("written");
    assert_eq!(printed(&site, "bash complete"), "-ca-file -ca-path -cas\n");
}

/// Responds to every request with its own path, which is JSON. The log has one line and never ends.
fn echo_paths(listener: UnixListener) {
    let mut logs = Vec::new();
    for mut stream in listener.incoming().flatten() {
        let head: Vec<String> = BufReader::new(&stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let body = format!(
            "{:?}\n",
            head.first()
                .and_then(|line| line.split(' ').nth(1))
                .unwrap_or_default()
        );
        let is_log = body.contains("monitor");
        // A command that was interrupted reads no more.
        let _ = write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
            body.len() + usize::from(is_log)
        );
        logs.extend(is_log.then_some(stream));
    }
}

#[test]
fn debug_and_monitor_reach_a_unix_socket_and_end_well_when_interrupted() {
    let site = Site::new("unix");
    // The path of a socket is short.
    let socket = std::env::temp_dir().join(format!("muster-operate-{}.sock", site.address(1)));
    let listener = UnixListener::bind(&socket).expect("a socket");
    std::thread::spawn(move || echo_paths(listener));
    let start = |line: &str| {
        let mut command = muster();
        command
            .args(line.split(' '))
            .arg(format!("-http-addr=unix://{}", socket.display()))
            .current_dir(&site.folder);
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs")
    };
    let debug = start("debug -duration=2h -interval=1h -output=out");
    let captured = || {
        printed(
            &site,
            "find . -path './out.*.unfinished/*/*' -size +0 | wc -l",
        )
    };
    eventually(
        "an interval is captured",
        LONG,
        || captured().trim() == "6",
        captured,
    );
    let ended = interrupted(debug);
    assert_eq!(
        (ended.status.code(), text(&ended.stderr)),
        (Some(0), String::new())
    );
    assert_eq!(
        printed(&site, "ls; tar -xzf out.tar.gz; ls out | grep json"),
        "out.tar.gz\nagent.json\ncluster.json\nhost.json\nindex.json\n"
    );
    let files = printed(
        &site,
        "cd out/*/; cat consul.log goroutine.prof heap.prof metrics.json profile.prof trace.out | tr -d '\"'",
    );
    let asked = "/v1/agent/monitor?loglevel=debug /debug/pprof/goroutine /debug/pprof/heap /v1/agent/metrics?pretty=true \
                 /debug/pprof/profile?seconds=60 /debug/pprof/trace?seconds=60 ";
    assert_eq!(files.replace('\n', " "), asked);

    let mut monitor = start("monitor -log-level debug -log-json");
    let first = BufReader::new(monitor.stdout.as_mut().expect("piped"))
        .lines()
        .next();
    assert!(first.is_some_and(|line| line.is_ok_and(|line| line.contains("loglevel=debug&logjson=true"))));
    assert_eq!(interrupted(monitor).status.code(), Some(0));

    fs::remove_file(&socket).expect("it is there");
    let said = text(
        &start("members")
            .wait_with_output()
            .expect("our own child")
            .stderr,
    );
    assert!(
        said.contains(&format!("no answer from unix://{}: ", socket.display()))
            && said.contains("Is the agent running?"),
        "{said}"
    );
}
