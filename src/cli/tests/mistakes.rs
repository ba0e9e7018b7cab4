//! Usage errors, and that their messages match Consul's.

use super::{Fake, out, refusal};
use crate::args::FlagArity;
use crate::command::commands;

#[test]
fn every_command_refuses_a_wrong_flag_and_a_missing_argument() {
    let fake = Fake::default();
    for command in commands() {
        let name = command.name;
        let refusal = |report: &crate::report::Report| {
            assert!(
                report.code == if name == "doctor" { 3 } else { 1 } && report.out.is_empty(),
                "{name}: {report:?}"
            );
            report.err.trim_end().to_owned()
        };
        let message = refusal(&fake.line(&format!("{name} -no-such-flag")));
        assert_eq!(
            message,
            format!(
                "flag provided but not defined: -no-such-flag\n'muster {name} -help' lists its flags"
            )
        );
        for flag in (command.flags)() {
            let wrong = if flag.takes == FlagArity::Value {
                ""
            } else {
                "=perhaps"
            };
            let message = refusal(&fake.line(&format!("{name} -{}{wrong}", flag.name)));
            assert!(
                message
                    .lines()
                    .next()
                    .unwrap()
                    .ends_with(&format!(" -{}", flag.name)),
                "{name}: {message}"
            );
        }
        if command
            .arguments
            .trim_start_matches("-- ")
            .starts_with(char::is_alphabetic)
        {
            let report = fake.line(name);
            let code = if name == "docker run-line" { 2 } else { 1 };
            assert!(
                report.code == code && report.out.is_empty() && !report.err.is_empty(),
                "{name}: {report:?}"
            );
        }
    }
    assert!(fake.requests().is_empty(), "{:?}", fake.requests());
}

#[test]
fn a_mistake_is_told_before_the_agent_is_asked() {
    let fake = Fake::default();
    for (line, why) in [
        (
            "lock -try=soon x true",
            "invalid value \"soon\" for flag -try: parse error",
        ),
        ("lock -try=-10s x true", "Timeout must be positive"),
        ("lock -monitor-retry=-5 x true", "must be >= 0"),
        ("services register", "at least one"),
        ("services deregister", "at least one"),
        ("keyring", "Usage:"),
        (
            "watch -type=connect_leaf",
            "Type connect_leaf is not supported",
        ),
        ("tls cert create -server -ca=", "Please provide the ca"),
        (
            "acl auth-method create -name=x",
            "Missing required '-type' flag",
        ),
        (
            "acl auth-method update",
            "without specifying the -name parameter",
        ),
        ("acl binding-rule delete", "Must specify the -id parameter"),
        (
            "login -method=m -token-sink-file=f -bearer-token-file=/dev/null",
            "No bearer token found in /dev/null",
        ),
        ("query -format=xml load", "must be pretty or json"),
        ("members -http-addr=unix://", "must name a socket"),
        ("members -token=a\nb", "must be one line"),
        ("members -token-file=/dev/zero", "at most 65536 bytes"),
    ] {
        let message = refusal(&fake.line(line));
        assert!(message.contains(why), "{line}: {message}");
    }
    assert!(fake.requests().is_empty());
}

#[test]
fn the_value_of_passingonly_is_not_taken_for_the_handler() {
    let fake = Fake::answering(&[(
        "GET /v1/health/service/web?passing=true&pretty=true",
        200,
        "[]",
    )]);
    assert_eq!(
        out(&fake.line("watch -type=service -passingonly true -service=web")),
        "[]"
    );
    assert_eq!(
        out(&fake.line("watch -type=service -passingonly -service=web")),
        "[]"
    );
}

#[test]
fn an_archive_that_is_cut_off_is_neither_kept_nor_sent() {
    let file = std::env::temp_dir().join(format!("muster-cut-{}.snap", std::process::id()));
    let (name, fake) = (
        file.to_str().unwrap(),
        Fake::answering(&[("GET /v1/snapshot", 200, "\x1f")]),
    );
    let message = refusal(&fake.run(&["snapshot", "save", name]));
    assert!(
        message.starts_with("Error verifying snapshot file: ")
            && message.contains("unexpected EOF"),
        "{message}"
    );
    assert!(!file.exists() && !file.with_extension("snap.unverified").exists());
    let message = refusal(&fake.run(&["snapshot", "restore", "/dev/null"]));
    assert!(
        message.starts_with("Error restoring snapshot: /dev/null")
            && message.contains("unexpected EOF"),
        "{message}"
    );
    assert_eq!(fake.requests(), ["GET /v1/snapshot"]);
}
