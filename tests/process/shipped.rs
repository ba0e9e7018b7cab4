//! What an agent does for systemd, and for set-ups that were written for Consul. `.ci/shipped` tests the package and
//! the image themselves.

use super::{Agent, LONG, Site, eventually, muster, text};
use rustix::process::Signal;
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Output};

const SERVER: [&str; 2] = ["-server", "-bootstrap-expect=1"];

fn await_log(agent: &Agent, words: &str) {
    eventually(
        words,
        LONG,
        || agent.said().contains(words),
        || agent.said(),
    );
}

/// Starts an agent as `consul` in its site's directory, with stderr in its log. Returns a reader of its stdout.
fn start_as_consul(site: &Site, agent: &mut Agent) -> impl Fn() -> String + use<> {
    let program = site.folder.join("consul");
    if !program.exists() {
        symlink(&agent.program, &program).expect("a link");
    }

    let stdout = site.folder.join("stdout");
    let outputs = [&stdout, &agent.log].map(|path| File::create(path).expect("a file"));
    let [to_stdout, to_log] = outputs;

    let launcher = agent
        .launcher(Command::new(program))
        .in_directory(&site.folder);
    agent.process = Some(launcher.outputs(to_stdout, to_log).start());
    move || text(&fs::read(&stdout).expect("a file"))
}

#[test]
fn fixtures_find_consuls_lines_on_standard_output_at_every_start() {
    let site = Site::new("fixture-lines");
    let mut agent = site.agent(1, &SERVER);

    for _ in 0..2 {
        let stdout = start_as_consul(&site, &mut agent);
        for line in [
            "agent.server: cluster leadership acquired",
            "agent.server: New leader elected",
            "agent: Synced node info",
        ] {
            eventually(line, LONG, || stdout().contains(line), &stdout);
            assert_eq!(stdout().matches("Synced node info").nth(1), None);
            assert!(!agent.said().contains(line), "{}", agent.said());
        }
        agent.kill();
    }
}

#[test]
fn under_the_name_consul_the_log_stays_out_of_the_audit_log_and_a_refusal_on_standard_error() {
    let site = Site::new("consul-streams");
    let audit = r#"-hcl=audit { enabled = true sink "a" { path = "/dev/stdout" } }"#;
    let mut agent = site.agent(1, &[SERVER[0], SERVER[1], audit]);
    let stdout = start_as_consul(&site, &mut agent);
    await_log(&agent, "New leader elected");
    assert!(!stdout().contains("leader"), "{}", stdout());

    let mut refused = site.agent(2, &["-pid-file=none/pid"]);
    let _ = start_as_consul(&site, &mut refused);
    assert_eq!(refused.ended(LONG), Some(1));
    await_log(&refused, "it needs the directory none,");
}

#[test]
fn a_check_without_a_name_and_a_relative_sink_that_cannot_be_created_stop_no_start() {
    let site = Site::new("consul-values");
    fs::write(site.folder.join("data"), "").expect("written");
    let values = r#"-hcl=check { id = "disk" ttl = "10m" } audit { enabled = true sink "a" { path = "data/audit/a.json" } }"#;
    let mut agent = site.agent(1, &[SERVER[0], SERVER[1], values]);
    let stdout = start_as_consul(&site, &mut agent);

    let is_in_catalog = || {
        let checks = agent.json("/v1/health/node/n1");
        checks.is_some_and(|it| it.to_string().contains(r#""CheckID":"disk""#))
    };
    eventually("the check is synced", LONG, is_in_catalog, &stdout);

    assert!(agent.put("audited", "1"));
    let moved = site.folder.join("n1/data/audit/a.json");
    let is_audited = || fs::read_to_string(&moved).is_ok_and(|lines| lines.contains("audited"));
    eventually("the write is audited", LONG, is_audited, &stdout);
    assert!(stdout().contains(&format!("the log goes to {}", moved.display())));
}

#[test]
fn a_reload_for_systemd_fails_on_an_invalid_file_and_needs_no_token() {
    let site = Site::new("reload-socket");
    let file = site.folder.join("a.hcl");
    let socket = std::env::temp_dir().join(format!("muster-reload-{}", site.address(1)));
    let closed = r#"acl { enabled = true default_policy = "deny" }"#;
    fs::write(&file, closed).expect("written");

    let mut agent = site.agent(1, &[&format!("-config-file={}", file.display())]);
    agent
        .variables
        .push(("MUSTER_RELOAD_SOCKET", socket.display().to_string()));
    agent.start();
    let is_private = || {
        socket
            .metadata()
            .is_ok_and(|it| it.permissions().mode() & 0o777 == 0o600)
    };
    eventually("it listens", LONG, is_private, || agent.said());

    let pid = format!("-pid={}", agent.process.as_ref().expect("started").id());
    let reload = || -> Output {
        let mut command = muster();
        command
            .args(["reload", &pid])
            .env("MUSTER_RELOAD_SOCKET", &socket);
        command.output().expect("the binary runs")
    };
    let reloaded = || text(&reload().stdout) == "Configuration reload triggered\n";
    eventually("it reloads", LONG, reloaded, || agent.said());

    fs::write(&file, "bogus = 1").expect("written");
    let refused = reload();
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        text(&refused.stderr).contains("invalid config key bogus"),
        "{refused:?}"
    );

    // An agent of an earlier release has no socket.
    fs::remove_file(&socket).expect("removed");
    assert!(reload().status.success());
    await_log(&agent, "SIGHUP: reload failed");
}

#[test]
#[ignore = "long tier"]
fn an_agent_that_cannot_enroll_says_so_and_lets_the_boot_go_on() {
    let site = Site::new("enrolling-boot");
    let mut server = site.agent(1, &[SERVER[0], SERVER[1], "-secure"]).started();
    let token_file = site.folder.join("n1/identity/management-token");
    let token_flag = format!("-token-file={}", token_file.display());
    let file = site.folder.join("join.hcl");
    let is_invited = || {
        let made = server.command(
            &["join-token", "create"],
            &[&token_flag, "-role=client", "-config"],
        );
        fs::write(&file, &made.stdout).is_ok() && made.status.success()
    };
    eventually("a join token is made", LONG, is_invited, || server.said());
    server.signal(Signal::TERM);
    server.ended(LONG);

    let path = std::env::temp_dir().join(format!("muster-notify-{}", site.address(2)));
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(LONG)).expect("a socket");
    // The notifications up to `last`.
    let heard_until = |last: &str| {
        let mut heard = String::new();
        while !heard.ends_with(&format!("{last}\n")) {
            assert!(heard.matches("EXTEND").count() < 4, "{heard}");
            let mut bytes = [0; 1024];
            let length = systemd.recv(&mut bytes).expect(last);
            heard += &(text(&bytes[..length]) + "\n");
        }
        heard
    };

    let flags = [
        format!("-config-file={}", file.display()),
        format!("-retry-join={}", server.address),
    ];
    let mut client = site.agent(2, &flags.each_ref().map(String::as_str));
    client
        .variables
        .push(("NOTIFY_SOCKET", path.display().to_string()));
    let socket = site.folder.join("reload");
    client
        .variables
        .push(("MUSTER_RELOAD_SOCKET", socket.display().to_string()));
    client.start();
    let heard = heard_until("READY=1");
    assert!(
        heard.contains("STATUS=Waiting for a server to enroll this agent"),
        "{heard}"
    );

    let pid = format!("-pid={}", client.process.as_ref().expect("started").id());
    let reload_with = |config: String| -> Output {
        fs::write(&file, config).expect("written");
        let mut command = muster();
        command
            .args(["reload", &pid])
            .env("MUSTER_RELOAD_SOCKET", &socket);
        command.output().expect("the binary runs")
    };
    let valid = fs::read_to_string(&file).expect("a file");
    let refused = reload_with(format!("{valid}\nbogus = 1"));
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(text(&refused.stderr).contains("bogus"), "{refused:?}");
    let postponed = reload_with(format!("{valid}\nnode_meta {{ rack = \"b\" }}"));
    assert!(
        text(&postponed.stdout).contains("once it has started"),
        "{postponed:?}"
    );

    server.start();
    heard_until("STATUS=");
    await_log(&client, "agent running");
    await_log(&client, r#"changed="node_meta""#);
    fs::remove_file(path).expect("removed");
}
