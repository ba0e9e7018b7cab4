//! Lists: filtered, and as JSON.

use super::{AUTOPILOT, Fake, MEMBERS, PAIR, PAIRS, out, refusal};
use crate::command::commands;
use serde_json::{Value, json};

#[test]
fn members_are_filtered_by_their_fields() {
    let fake = Fake::answering(&[("GET /v1/agent/members?segment=_all", 200, MEMBERS)]);
    for (filter, name) in [
        ("Tags.role == consul", "s1"),
        ("Status == 4 and Port == 8301", "web"),
        ("Addr matches `\\.2$`", "web"),
    ] {
        let text = out(&fake.run(&["members", "-filter", filter]));
        assert_eq!(
            text.lines()
                .skip(1)
                .filter_map(|row| row.split(' ').next())
                .collect::<Vec<_>>(),
            [name],
            "{filter}"
        );
    }
    assert_eq!(fake.run(&["members", "-filter", "Name == nobody"]).code, 2);
    let message = refusal(&Fake::default().run(&["members", "-filter", "Node == s1"]));
    assert!(
        message.starts_with("invalid value \"Node == s1\" for flag -filter")
            && message.contains("fields Name, Addr"),
        "{message}"
    );
}

#[test]
fn the_servers_filter_services() {
    let fake = Fake::answering(&[(
        "GET /v1/catalog/services?filter=v2%20in%20ServiceTags",
        200,
        r#"{"web": ["v2"]}"#,
    )]);
    assert_eq!(
        out(&fake.run(&["catalog", "services", "-filter", "v2 in ServiceTags"])),
        "web\n"
    );
}

#[test]
fn lists_are_json_and_nothing_else_when_asked() {
    let fake = Fake::answering(&[
        ("GET /v1/kv/a/b", 200, PAIR),
        ("GET /v1/kv/a?recurse=true", 200, PAIRS),
        ("GET /v1/kv/none?keys=true&separator=%2F", 404, ""),
        (
            "GET /v1/operator/keyring",
            200,
            r#"[{"WAN": true, "Keys": {"k": 3}}]"#,
        ),
        ("GET /v1/operator/autopilot/configuration", 200, AUTOPILOT),
        (
            "GET /v1/operator/raft/configuration",
            200,
            r#"{"Servers": [{"ID": "i", "Node": "s1", "Address": "a", "Leader": true, "Voter": true}]}"#,
        ),
        (
            "GET /v1/agent/self",
            200,
            r#"{"Stats": {"raft": {"term": "2"}}}"#,
        ),
    ]);
    for (line, pointer, expected) in [
        ("kv get -format=json a/b", "/Value", json!("aGVsbG8=")),
        ("kv get -format=json -recurse a", "/1/Session", json!("s")),
        ("kv get -format=json -keys none", "", json!([])),
        ("keyring -format=json -list", "/0/Keys/k", json!(3)),
        (
            "operator autopilot get-config -format=json",
            "/MaxTrailingLogs",
            json!(250),
        ),
        (
            "operator raft list-peers -format=json",
            "/0/Leader",
            json!(true),
        ),
        ("info -format=json", "/raft/term", json!("2")),
    ] {
        let printed: Value = serde_json::from_str(&out(&fake.line(line))).unwrap();
        assert_eq!(printed.pointer(pointer), Some(&expected), "{line}");
    }
    assert!(refusal(&fake.line("keyring -format=json -remove=k")).contains("not for -remove"));
}

#[test]
fn every_command_that_lists_has_the_flag_for_json() {
    let lists: Vec<_> = commands()
        .filter(|command| command.about.starts_with("Lists "))
        .collect();
    assert!(lists.len() >= 12);
    for command in lists {
        assert!(
            (command.flags)().iter().any(|flag| flag.name == "format"),
            "{}",
            command.name
        );
    }
}
