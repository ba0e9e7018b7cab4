//! Runs the help example of every command that contacts an agent, under failure conditions. Bad flags and missing
//! arguments need no process, and are tested beside the table of commands.

use super::{MUSTER, lone_server, shell};
use crate::process::{LONG, Site, eventually, muster, text};
use std::fs::{self, File};
use std::process::{Output, Stdio};
use std::sync::LazyLock;

const CLOSED: &str =
    r#"-hcl=acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;

/// These keep running if the agent is down or denies them, and have their own tests.
const WAITING: [&str; 3] = ["kubernetes sync", "proxy", "run"];

struct Example {
    name: String,
    about: String,
    line: String,
}

static EXAMPLES: LazyLock<Vec<Example>> = LazyLock::new(|| {
    let help = |name: &str| {
        text(
            &muster()
                .args(name.split_whitespace())
                .arg("-help")
                .output()
                .expect("the binary runs")
                .stdout,
        )
    };
    let listed = help("-all");
    let rows = listed
        .split("Commands:\n")
        .nth(1)
        .expect("a list")
        .lines()
        .map_while(|row| row.trim_start().split_once("  "));
    let example = |(name, about): (&str, &str)| {
        let help = Some(help(name))
            .filter(|help| help.contains("  -http-addr=") && !WAITING.contains(&name))?;
        let line = help
            .lines()
            .find_map(|line| line.strip_prefix("  $ "))
            .expect("an example")
            .split(" > ")
            .next()?
            .to_owned();
        Some(Example {
            name: name.to_owned(),
            about: about.trim().to_owned(),
            line,
        })
    };
    let examples: Vec<Example> = rows.filter_map(example).collect();
    assert!(
        examples.len() >= 70,
        "only {} commands ask an agent",
        examples.len()
    );
    examples
});

/// A directory with the files that the examples name.
fn furnished(test: &str) -> Site {
    let site = Site::new(test);
    let work = site.folder.join("work");
    fs::create_dir(&work).expect("a folder");
    for (name, content) in [
        ("app.hcl", "acl = \"read\""),
        ("agent.token", "anonymous"),
        ("keys.json", r#"[{"key": "a", "value": ""}]"#),
    ] {
        fs::write(work.join(name), content).expect("written");
    }
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/fbae89b.tar.gz");
    assert!(
        typed(
            &site,
            &format!("tar -xzOf {stored} f/backup.snap > backup.snap"),
            Stdio::null()
        )
        .status
        .success()
    );
    site
}

fn typed(site: &Site, line: &str, out: impl Into<Stdio>) -> Output {
    shell(
        line,
        MUSTER.as_ref(),
        &site.folder.join("work"),
        &site.address(1),
    )
    .stdout(out)
    .output()
    .expect("a shell runs")
}

/// The examples for which `is_right` does not hold of the exit code and standard error. None may leave a file.
fn wrong(site: &Site, is_right: impl Fn(&str, Option<i32>, &str) -> bool) -> Vec<String> {
    let files = || text(&typed(site, "ls -lAR", Stdio::piped()).stdout);
    let before = files();
    // `migrate start` first reads the cluster that its example names.
    let old = site.agent(2, &["-server", "-bootstrap-expect=1"]).started();
    eventually(
        "it is in its catalog",
        LONG,
        || {
            old.json("/v1/catalog/services")
                .is_some_and(|all| all["consul"].is_array())
        },
        || old.said(),
    );
    let judged = EXAMPLES.iter().filter_map(|example| {
        let output = typed(
            site,
            &example.line.replace(
                "-consul-addr=10.0.0.1",
                &format!("-consul-addr={}", old.address),
            ),
            Stdio::null(),
        );
        let (code, message) = (output.status.code(), text(&output.stderr));
        (!is_right(&example.name, code, &message))
            .then(|| format!("{}: {code:?} {message}", example.line))
    });
    let judged = judged.collect();
    assert_eq!(files(), before);
    judged
}

#[test]
#[ignore = "long tier"]
fn an_agent_that_is_not_there_is_named_with_how_to_name_another() {
    let site = furnished("unreachable");
    let address = format!("http://{}:8500", site.address(1));
    let wrong = wrong(&site, |name, code, message| match name {
        "acl translate-rules" | "migrate check" | "migrate unblock" => code == Some(0),
        "doctor" => code == Some(3) && message.contains(&address),
        _ => {
            code == Some(1)
                && message.contains(&address)
                && message.contains("give -http-addr or CONSUL_HTTP_ADDR")
        }
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
#[ignore = "long tier"]
fn a_refusal_names_the_permission_and_how_to_give_a_token() {
    let site = furnished("refused");
    let _server = lone_server(&site, &[CLOSED, r#"-hcl=service { name = "web" }"#]);
    let wrong = wrong(&site, |name, code, message| match name {
        // These need no permission, or omit what the token may not see.
        "acl translate-rules"
        | "catalog datacenters"
        | "explain leader"
        | "kv export"
        | "migrate check"
        | "services lint"
        | "timeline"
        | "top" => code == Some(0),
        "catalog nodes" | "catalog services" => {
            code == Some(0) && message.contains("check the token")
        }
        // The archive has no key with that prefix.
        "kv restore" => code == Some(0) && message.contains("Check the prefix, or choose"),
        "doctor" => code == Some(3) && message.contains("operator:read"),
        "members" => code == Some(2) && message.contains("node:read"),
        "rtt" | "services history" => code == Some(1) && message.contains("node:read"),
        "watch" => code == Some(1) && message.contains("Error executing handler"),
        // No permission would help.
        "acl bootstrap" | "login" | "logout" => code == Some(1) && message.contains("403"),
        _ => {
            code == Some(1)
                && message.contains("lacks permission '")
                && message.contains("CONSUL_HTTP_TOKEN")
        }
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_pipe_that_is_closed_ends_a_command_without_a_word_and_a_full_disk_with_one() {
    let site = furnished("closed");
    let _server = lone_server(&site, &[CLOSED]);
    let run = |line: &str, out: Stdio| {
        let output = typed(
            &site,
            &format!("export CONSUL_HTTP_TOKEN=root; {line}"),
            out,
        );
        (output.status.code(), text(&output.stderr))
    };
    // Not a pipe of this process: a child that another test starts meanwhile would hold its other end for a moment.
    let unread =
        |line: &str| format!("mkfifo pipe; exec 3<> pipe 4> pipe 3<&-; rm pipe; {line} >&4");
    assert_eq!(
        run("muster kv put app/greeting hello", Stdio::null()).0,
        Some(0)
    );
    let lists = EXAMPLES.iter().filter(|example| {
        ["Lists", "Shows", "Prints"]
            .iter()
            .any(|verb| example.about.starts_with(verb))
    });
    let printing = lists
        .filter(|example| example.name != "monitor" && example.name != "watch")
        .map(|example| example.line.as_str());
    let prints = |output: Output| output.status.success() && !output.stdout.is_empty();
    let printing = printing.filter(|line| {
        prints(typed(
            &site,
            &format!("CONSUL_HTTP_TOKEN=root {line}"),
            Stdio::piped(),
        ))
    });
    let lines: Vec<&str> = printing
        .chain(["muster -h", "muster exec -verbose true"])
        .collect();
    assert!(lines.len() >= 15, "{lines:?}");
    for line in lines {
        assert_eq!(
            run(&unread(line), Stdio::null()),
            (Some(1), String::new()),
            "{line}"
        );
    }
    let monitor = "(while muster reload > /dev/null; do sleep 0.1; done) 2> /dev/null & trap \"kill $!\" EXIT; muster monitor";
    assert_eq!(
        run(&unread(monitor), Stdio::null()),
        (Some(1), String::new())
    );
    let full = File::options()
        .write(true)
        .open("/dev/full")
        .expect("Linux has it");
    assert_eq!(
        run("muster kv export", full.into()),
        (
            Some(1),
            "Error writing to standard output: no space left on device\n".to_owned()
        )
    );
}
