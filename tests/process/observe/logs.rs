//! Log outputs and levels.

use super::{LONG, Site, serving, text};
use serde_json::json;
use std::fs;
use std::os::unix::net::UnixDatagram;

#[test]
fn a_single_server_warns_of_nothing_at_its_first_start() {
    let site = Site::new("first-start-alone");
    let agent = serving(&site, r#"log_level = "debug""#);
    agent.wait_until("it says that it leads", || {
        agent.said().contains("leadership acquired")
    });
    let said = agent.said();
    assert!(
        !said.contains(" WARN ") && !said.contains(" ERROR "),
        "{said}"
    );
}

#[test]
#[ignore = "long tier"]
fn files_follow_one_another_and_only_the_newest_stay() {
    let site = Site::new("log-file");
    let folder = site.folder.join("logs");
    let hcl = format!(
        "log_file = {:?} log_json = true log_rotate_bytes = 1 log_rotate_max_files = 2",
        folder.join("m.log")
    );
    let mut agent = serving(&site, &hcl);
    agent.signal(rustix::process::Signal::TERM);
    assert_eq!(agent.ended(LONG), Some(0));
    let mut files: Vec<_> = fs::read_dir(&folder)
        .expect("the folder")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    files.sort();
    let lines: Vec<String> = files
        .iter()
        .map(|file| fs::read_to_string(file).expect("a file"))
        .collect();
    assert!(
        lines.len() == 4 && files[3].ends_with("m.log") && lines[2] == lines[3],
        "{files:?}"
    );
    let said = agent.said();
    assert!(
        lines
            .iter()
            .all(|line| line.starts_with('{') && said.contains(line) && !line.contains("starting")),
        "{lines:?}"
    );
}

#[test]
fn syslog_hears_the_lines_with_facility_and_severity() {
    let site = Site::new("syslog");
    let path = std::env::temp_dir().join(format!("muster-syslog-daemon-{}", std::process::id()));
    let daemon = UnixDatagram::bind(&path).expect("a socket");
    let hcl = format!(
        r#"enable_syslog = true syslog_facility = "daemon" syslog_socket = {path:?} log_level = "warn" ui_dir = "a""#
    );
    let _agent = serving(&site, &hcl);
    daemon.set_read_timeout(Some(LONG)).expect("a timeout");
    let mut datagram = [0; 1_024];
    let received = daemon
        .recv(&mut datagram)
        .map(|length| text(&datagram[..length]))
        .expect("a line");
    assert!(
        received.starts_with("<28>muster[")
            && received.ends_with("has no effect in this release key=\"ui_dir\"\n"),
        "{received}"
    );
    fs::remove_file(path).expect("removed");
}

#[test]
fn outputs_that_cannot_be_written_are_told_of_and_stop_no_start() {
    let site = Site::new("log-nowhere");
    let below_a_file = site.folder.join("n1.hcl/x");
    let said = serving(
        &site,
        &format!(
            "log_file = {below_a_file:?} enable_syslog = true syslog_socket = {below_a_file:?}"
        ),
    )
    .said();
    for key in ["log_file", "syslog_socket"] {
        assert_eq!(
            said.matches(&format!("{key} {below_a_file:?} cannot be written: "))
                .count(),
            1,
            "{said}"
        );
    }
}

#[test]
fn a_level_that_is_set_over_http_holds_until_the_next_reload() {
    let site = Site::new("log-level");
    let quiet = r#"log_level = "error""#;
    let agent = serving(&site, quiet);
    let refused = agent.answer_to("PUT", "/v1/agent/log-level", r#"{"Level": "loud"}"#);
    assert_eq!(
        (refused.status, text(&refused.body).as_str()),
        (
            400,
            r#"Level "loud" must be one of trace, debug, info, warn, error"#
        )
    );
    let is_logged = |event: &str| {
        agent.answer_to("PUT", &format!("/v1/event/fire/{event}"), "");
        agent.wait_until("it is heard", || {
            agent
                .json("/v1/event/list")
                .is_some_and(|events| events.to_string().contains(event))
        });
        agent.said().contains(event)
    };
    assert!(!is_logged("first-event"));
    assert_eq!(
        text(
            &agent
                .answer_to("PUT", "/v1/agent/log-level", r#"{"Level": "DEBUG"}"#)
                .body
        ),
        r#"{"Level":"debug"}"#
    );
    assert!(is_logged("second-event"), "{}", agent.said());
    assert_eq!(
        agent.reload_with(&site, quiet),
        "Configuration reload triggered\nChanged: log_level\n"
    );
    assert_eq!(
        agent.json("/v1/agent/log-level"),
        Some(json!({"Level": "error"}))
    );
    assert!(!is_logged("third-event"));
}

#[test]
fn every_json_line_has_both_sets_of_names_from_the_start_to_a_fatal_error() {
    let site = Site::new("log-json");
    let agent = serving(&site, "log_json = true");
    for signal in [rustix::process::Signal::USR1, rustix::process::Signal::USR2] {
        agent.signal(signal);
    }
    agent.wait_until("it survives both signals", || {
        agent.said().matches("\"signal\":\"SIGUSR").count() == 2
    });
    let mut failing = site
        .agent(2, &["-log-json", "-join", &site.address(3)])
        .started();
    assert_eq!(failing.ended(LONG), Some(1));
    for (log, last) in [
        (&agent.log, "Muster agent running!"),
        (&failing.log, "start_join failed"),
    ] {
        let text = fs::read_to_string(log).expect("a log");
        for line in text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'))
        {
            let line: serde_json::Value = serde_json::from_str(line).expect(line);
            assert_eq!(
                (&line["@message"], &line["@timestamp"]),
                (&line["fields"]["message"], &line["timestamp"])
            );
            assert_eq!(
                line["@level"],
                line["level"].as_str().expect("a level").to_lowercase()
            );
            assert!(
                line["@module"]
                    .as_str()
                    .is_some_and(|module| module.starts_with("agent"))
                    && line["target"].is_string()
            );
        }
        assert!(text.contains(last), "{text}");
    }
}
