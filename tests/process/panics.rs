//! Panics: in the binary, where a failing clock causes them, and in an embedded agent, where its hooks do.

use super::dns::{answers, ask_udp, question};
use super::preload::preload;
use super::{Agent, LONG, Site, embedded, eventually, text};
use muster_agent::support::hooks::AgentHooks;
use muster_assembly::start;
use muster_model::{Index, NodeId};
use muster_raft::{AppliedEntry, Observer};
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_state::{Command, State};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

/// The wall clock fails once, which panics: for a thread that has received `break-the-clock`, or for any thread once
/// the file `$BREAK` exists.
const BREAKING_CLOCK: &str = r#"
static __thread int armed;

ssize_t recvfrom(int fd, void *bytes, size_t room, int flags, __SOCKADDR_ARG from, socklen_t *size) {
    ssize_t length = syscall(SYS_recvfrom, fd, bytes, room, flags, from, size);
    if (length > 0 && memmem(bytes, length, "break-the-clock", 15)) armed = 1;
    return length;
}

ssize_t recv(int fd, void *bytes, size_t room, int flags) {
    return recvfrom(fd, bytes, room, flags, (struct sockaddr *)NULL, NULL);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (clock == CLOCK_REALTIME && (armed || !unlink(getenv("BREAK")))) {
        armed = 0;
        errno = EINVAL;
        return -1;
    }
    return syscall(SYS_clock_gettime, clock, time);
}
"#;

fn await_writes(agent: &Agent) {
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "1"),
        || agent.said(),
    );
}

/// A single server with [`BREAKING_CLOCK`], or `None` if the test is skipped.
fn breakable_server(site: &Site) -> Option<Agent> {
    let mut server = site.agent(1, &["-server", "-bootstrap-expect=1"]);
    if !preload(site, &mut server, BREAKING_CLOCK) {
        return None;
    }

    let trigger = site.folder.join("break").display().to_string();
    server.variables.push(("BREAK", trigger));
    server.start();

    // Without a request, whose connection would read the clock as it closes.
    let leads =
        || server.said().contains("leadership acquired") && server.said().contains("agent running");
    eventually("it leads", LONG, leads, || server.said());
    Some(server)
}

/// The write has no body, so that the thread which receives it goes on to handle it.
fn assert_write_fails(agent: &Agent) {
    let failed = agent
        .call("PUT", "/v1/kv/break-the-clock", None, LONG)
        .expect("a response");

    assert_eq!(failed.status, 500);
    assert_eq!(failed.header("X-Muster-Outcome"), Some("unknown"));
    assert!(
        text(&failed.body).contains("panicked"),
        "{}",
        text(&failed.body)
    );
}

#[test]
fn a_panic_in_a_request_fails_that_request_alone() {
    let site = Site::new("panic-request");
    let Some(mut server) = breakable_server(&site) else {
        return;
    };
    let client = site.agent(2, &["-retry-join", &server.address]).started();
    await_writes(&client);

    assert_write_fails(&server);
    assert_write_fails(&client);

    let rcode =
        |name: &str| answers(&ask_udp(&server, &question(7, name, 1)).expect("a response")).0;
    assert_eq!(rcode("break-the-clock.node.consul"), 2, "SERVFAIL");
    assert_eq!(rcode("consul.service.consul"), 0);

    assert!(server.put("b", "2") && client.put("c", "3"));
    assert_eq!(server.gauge("agent.request_panics"), Some(3));
    assert_eq!(
        server.said().matches("panicked at ").count(),
        3,
        "{}",
        server.said()
    );

    server.signal(Signal::TERM);
    assert_eq!(server.ended(LONG), Some(0));
}

#[test]
fn a_panic_in_a_background_task_ends_the_process_with_code_70() {
    let site = Site::new("panic-task");
    let Some(mut server) = breakable_server(&site) else {
        return;
    };

    // The task that logs this signal reads the clock, unless another one does so first.
    fs::write(site.folder.join("break"), "").expect("written");
    server.signal(Signal::USR1);

    assert_eq!(server.ended(LONG), Some(70), "{}", server.said());
    let said = server.said();
    assert!(
        said.contains("exits because of a bug") && said.contains("panicked at "),
        "{said}"
    );
    assert!(!said.contains("disk failed"), "{said}");
}

/// Panics when a second key is written, and notes the index.
struct PoisonedApply(Arc<AtomicU64>);

impl Observer for PoisonedApply {
    fn applied(&self, entry: AppliedEntry<'_>) {
        let is_write = entry
            .command
            .is_some_and(|stamped| matches!(stamped.command, Command::Kv(_)));
        if is_write && entry.state.kv().len() > 1 {
            self.0.store(entry.index, Ordering::SeqCst);
            panic!("a bug in apply");
        }
    }

    fn configured(&self, _: Index, _: &[BTreeSet<NodeId>]) {}

    fn installed(&self, _: u64, _: Index, _: &State) {}

    fn voted(&self, _: u64, _: NodeId) {}
}

#[test]
#[ignore = "long tier"]
fn an_embedded_agent_reports_a_panic_in_apply_with_its_index() {
    let site = Site::new("panic-embedded");
    let api = site.agent(1, &[]);
    let config = embedded::config(&site, "bootstrap_expect = 1");

    let (report, reports) = mpsc::channel();
    let index = Arc::new(AtomicU64::new(0));
    let noted = index.clone();
    let hooks = AgentHooks {
        on_fatal: Arc::new(move |why| drop(report.send(why.to_owned()))),
        observer: Some(Arc::new(move |_| Arc::new(PoisonedApply(noted.clone())))),
        ..embedded::hooks()
    };

    // The runtime's workers serve the agent while this thread blocks.
    Tokio::block_on(async {
        let _agent = start::<Tokio>(config, hooks).await.expect("it starts");
        await_writes(&api);

        assert_eq!(api.get("/v1/agent/host").expect("a response").status, 500);
        assert!(api.put("a", "2"));
        assert!(
            reports.try_recv().is_err(),
            "a request's panic is not fatal"
        );

        api.put("poison", "1");
        let index = index.load(Ordering::SeqCst);
        let mut received = std::iter::from_fn(|| reports.recv_timeout(LONG).ok());
        let report = received
            .find(|report| report.contains("a bug in apply"))
            .expect("a report");
        assert!(
            report.contains(&format!("-stop-before={index}'")),
            "{report}"
        );
    });
}
