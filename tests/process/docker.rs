//! Muster's image on real Docker engines: one command per host, DNS for containers, and recreating a container.

mod consul_image;
mod page;

use super::engines::{Engine, Engines, has_docker, ran};
use super::{LONG, SOON, Site, eventually, text};
use std::fs::{self};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Instant;
use test_support::skip::{has_namespaces, has_programs};

/// The engines, or `None` if the test is skipped.
fn engines(test: &str, count: usize) -> Option<Engines> {
    has_docker().then(|| {
        Engines::start(test, count)
            .unwrap_or_else(|why| panic!("the engines could not be set up: {why}"))
    })
}

fn voters(host: &Engine, container: &str) -> usize {
    host.ask(container, "operator raft list-peers")
        .matches(" true ")
        .count()
}

/// Starts a web server in a container and registers it with the agent of this host.
fn serve_web(host: &Engine) {
    let script = "echo hello > /tmp/index.html; exec httpd -f -p 80 -h /tmp";
    ran(&mut host.docker(&[
        "run", "--detach", "--name", "web", "busybox", "sh", "-c", script,
    ]))
    .expect("started");
    let address = host.told("inspect --format {{.NetworkSettings.IPAddress}} web");
    let definition = format!(
        "service {{ name = \"web\" port = 80 address = \"{}\" }}",
        address.trim()
    );
    let file = host.folder.join("web.hcl");
    std::fs::write(&file, definition).expect("written");
    ran(host.docker(&["cp"]).arg(&file).arg("consul:/tmp/web.hcl")).expect("copied");
    ran(&mut host.docker(&[
        "exec",
        "consul",
        "muster",
        "services",
        "register",
        "/tmp/web.hcl",
    ]))
    .expect("registered");
}

#[test]
#[ignore = "long tier"]
fn three_lines_form_a_cluster_that_gives_containers_their_names() {
    let Some(engines) = engines("lines", 3) else {
        return;
    };
    let [first, second, third] = engines.hosts.as_slice() else {
        unreachable!("three were started")
    };
    let start = Instant::now();
    for (host, line) in [
        (first, "$(docker run --rm muster cmd:run 10.78.0.1 -d)"),
        (
            second,
            "$(docker run --rm muster cmd:run 10.78.0.2::10.78.0.1 -d)",
        ),
        (
            third,
            "$(docker run --rm muster cmd:run 10.78.0.3::10.78.0.1 -d)",
        ),
    ] {
        let output = host.type_in(line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    }
    let logs = || {
        engines
            .hosts
            .iter()
            .map(|host| text(&host.type_in("docker logs consul 2>&1").stdout))
            .collect()
    };
    eventually(
        "three servers vote",
        LONG,
        || voters(third, "consul") == 3,
        logs,
    );
    println!("three lines formed a cluster within {:?}", start.elapsed());

    serve_web(first);
    let in_container = |host: &Engine, words: &[&str]| {
        ran(host.docker(&["run", "--rm"]).args(words)).unwrap_or_else(|why| why)
    };
    // Another host's agent knows it as soon as the servers do.
    eventually(
        "web is known",
        LONG,
        || {
            in_container(second, &["busybox", "nslookup", "web"])
                .contains("Name:\tweb.service.consul")
        },
        logs,
    );
    for (words, expected) in [
        (&["busybox", "nslookup", "web"][..], "Address: 10.79.1."),
        (
            &["busybox", "nslookup", "-type=srv", "web.service.consul"],
            "service = 1 1 80 ",
        ),
        (&["busybox", "wget", "-qO-", "http://web/"], "hello"),
        // The same over TCP.
        (
            &["--dns-opt=use-vc", "busybox", "wget", "-qO-", "http://web/"],
            "hello",
        ),
        (
            &["busybox", "ping", "-c", "1", "example.org"],
            "1 packets received",
        ),
    ] {
        let said = in_container(second, words);
        assert!(said.contains(expected), "{words:?}: {said}");
        // It has no IPv6 address, but it exists.
        assert!(
            !said.contains("NXDOMAIN") && !said.contains("can't find"),
            "{words:?}: {said}"
        );
    }
    let refused = first.type_in("$(docker run --rm muster cmd:run 10.78.0)");
    assert!(
        text(&refused.stderr).contains("ADVERTISE \"10.78.0\" must be"),
        "{}",
        text(&refused.stderr)
    );
}

#[test]
#[ignore = "long tier"]
fn a_container_made_again_is_the_same_node_at_another_address() {
    let Some(engines) = engines("again", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    let run = || {
        host.told("run --detach --name one --hostname one --volume one:/data muster -server -bootstrap-expect=1")
    };
    let address = || {
        host.told("inspect --format {{.NetworkSettings.IPAddress}} one")
            .trim()
            .to_owned()
    };
    let logs = || text(&host.type_in("docker logs one 2>&1").stdout);
    run();
    eventually(
        "it takes writes",
        LONG,
        || host.ask("one", "kv put a 1").contains("Success"),
        logs,
    );
    let (peers, before) = (host.ask("one", "operator raft list-peers"), address());
    let stop = Instant::now();
    host.told("stop one");
    let took = stop.elapsed();
    println!("the container stopped within {took:?}");
    assert!(took < SOON, "{took:?}{}", logs());
    assert_eq!(
        host.told("inspect --format {{.State.ExitCode}} one").trim(),
        "0"
    );
    host.told("rm one");
    // It takes the address that has become free.
    host.told("run --detach --name other muster agent -dev");
    run();
    assert_ne!(address(), before);
    eventually(
        "it has its state",
        LONG,
        || host.ask("one", "kv get a") == "1\n",
        logs,
    );
    assert_eq!(
        host.ask("one", "operator raft list-peers"),
        peers.replace(&before, &address()),
        "the same node"
    );

    let processes = host.told("top other -eo uid,pid,args");
    assert!(
        processes
            .lines()
            .skip(1)
            .all(|line| line.trim().starts_with("8500 ")),
        "nothing runs as root: {processes}"
    );
    let script =
        "echo 'hello' | docker run -i --rm -e CONSUL_HTTP_ADDR=ADDRESS:8500 muster kv put b -"
            .replace("ADDRESS", &address());
    assert!(
        text(&host.type_in(&script).stdout).contains("Success"),
        "other commands have their input"
    );
    let refused = host.type_in(&format!(
        "docker run --rm --user 1000 -v {}:/data muster -server",
        host.folder.display()
    ));
    let why = text(&refused.stderr);
    assert!(
        why.contains("the user 1000 cannot write to /data: mount a directory that it owns"),
        "{why}"
    );
    assert_eq!(refused.status.code(), Some(1), "{why}");
}

#[test]
#[ignore = "long tier"]
fn a_client_agent_has_left_when_its_container_stops_and_that_is_soon() {
    let Some(engines) = engines("leave", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    host.told("run --detach --name server --hostname server muster -server -bootstrap-expect=1");
    let join = host.told("inspect --format {{.NetworkSettings.IPAddress}} server");
    let member = |status: &str| {
        let members = host.ask("server", "members");
        members.lines().any(|line| {
            line.starts_with("client ") && line.split_whitespace().nth(2) == Some(status)
        })
    };
    let logs = || text(&host.type_in("docker logs client 2>&1").stdout);
    host.told(&format!(
        "run --detach --name client --hostname client muster -retry-join={}",
        join.trim()
    ));
    eventually("it is a member", LONG, || member("alive"), logs);
    let stop = Instant::now();
    host.told("stop client");
    let took = stop.elapsed();
    assert!(took < SOON, "{took:?}{}", logs());
    assert!(
        member("left"),
        "{}{}",
        host.ask("server", "members"),
        logs()
    );
}

#[test]
#[ignore = "long tier"]
fn a_directory_of_the_host_is_used_and_what_else_is_in_it_left_alone() {
    let Some(engines) = engines("folder", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    let (folder, logs) = (host.folder.join("kept"), || {
        text(&host.type_in("docker logs one 2>&1").stdout)
    });
    std::fs::create_dir_all(folder.join("photos")).expect("made");
    let owner = |name: &str| {
        std::fs::metadata(folder.join(name))
            .expect("is there")
            .uid()
    };
    let others = owner("photos");
    let run = format!(
        "run --detach --name one --hostname one --volume {}:/data muster -server -bootstrap-expect=1",
        folder.display()
    );
    host.told(&run);
    eventually(
        "it takes writes",
        LONG,
        || host.ask("one", "kv put a 1").contains("Success"),
        logs,
    );
    assert_eq!(
        (owner(""), owner("raft"), owner("photos")),
        (8500, 8500, others)
    );
    // As if an agent outside of containers had written it.
    host.told("rm --force one");
    ran(Command::new("chown").args(["-R", "0:0"]).arg(&folder)).expect("root may");
    host.told(&run);
    eventually(
        "it has its state",
        LONG,
        || host.ask("one", "kv get a") == "1\n",
        logs,
    );
}

/// An agent outside of all containers. Dropping it kills the process.
struct HostAgent(Child);

impl Drop for HostAgent {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The agent runs on the host, where port 53 of each bridge is free.
#[test]
#[ignore = "long tier"]
fn an_agent_of_the_host_answers_in_every_bridge() {
    let Some(engines) = engines("bridges", 1) else {
        return;
    };
    let host = &engines.hosts[0];
    let service = r#"service { name = "web" port = 80 address = "10.79.1.77" }"#;
    let own = format!(
        "docker {{ dns = true socket = \"{}/sock\" }}",
        host.folder.display()
    );
    let line = format!(
        "{} agent -dev -hcl '{own}' -hcl '{service}'",
        env!("CARGO_BIN_EXE_muster")
    );
    let _agent = HostAgent(host.serve("agent", &line).expect("started"));
    let logs = || std::fs::read_to_string(host.folder.join("agent")).unwrap_or_default();
    let asked = |words: &[&str]| {
        ran(host
            .docker(&["run", "--rm", "busybox", "nslookup"])
            .args(words))
        .unwrap_or_else(|why| why)
    };
    eventually(
        "web is known",
        LONG,
        || asked(&["web"]).contains("Address: 10.79.1.77"),
        logs,
    );
    let said = asked(&["example.org"]);
    assert!(
        said.contains("Address: 10.78.0.254"),
        "the host's own server is asked: {said}{}",
        logs()
    );
    // A network created later, normally queried only by its own containers.
    host.told("network create --subnet 10.79.9.0/24 late");
    eventually(
        "it is answered there",
        LONG,
        || asked(&["web.service.consul", "10.79.9.1"]).contains("Address: 10.79.1.77"),
        logs,
    );
    host.told("network rm late");
}

#[test]
#[ignore = "long tier"]
fn the_demo_shows_it_all() {
    if !(has_programs(&["docker-compose"]) && has_docker()) {
        return;
    }
    let engines = Engines::without_dns("demo", 1)
        .unwrap_or_else(|why| panic!("the engines could not be set up: {why}"));
    let host = &engines.hosts[0];
    let start = Instant::now();
    let script = format!(
        "DOCKER_SOCKET={}/sock {}/scripts/demo",
        host.folder.display(),
        env!("CARGO_MANIFEST_DIR")
    );
    let output = host.type_in(&script);
    let said = text(&output.stdout);
    assert!(output.status.success(), "{said}{}", text(&output.stderr));
    println!("the demo took {:?}", start.elapsed());
    for part in [
        "eval docker run --name consul",
        "Name:\tweb.service.consul",
        "hello from web",
        "1 packets received",
        "Done.",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn dns_setup_keeps_search_domains_and_warns_of_a_resolver_on_loopback() {
    if !has_namespaces() {
        return;
    }
    let site = Site::new("dns-setup");
    fs::write(
        site.folder.join("resolv.conf"),
        "nameserver 127.0.0.1\nsearch corp.example\n",
    )
    .expect("written");
    let script = r#"mkdir empty && mount --bind resolv.conf /etc/resolv.conf &&
        for dir in /etc/docker /run/systemd/resolve; do [ ! -d $dir ] || mount --bind empty $dir; done &&
        "$0" docker dns-setup -bridge=172.17.0.1"#;
    let mut shell = Command::new("unshare");
    let output = shell
        .args(["--mount", "sh", "-c", script, env!("CARGO_BIN_EXE_muster")])
        .current_dir(&site.folder)
        .output()
        .expect("runs");
    assert_eq!(
        text(&output.stdout),
        "--dns 172.17.0.1 --dns-search service.consul --dns-search corp.example\n"
    );
    assert!(
        text(&output.stderr).contains("loopback"),
        "{}",
        text(&output.stderr)
    );
}

/// The number of zombie processes in the container in which `inside` runs.
fn zombies(inside: u32) -> usize {
    let namespace = |process: &Path| fs::read_link(process.join("ns/pid")).ok();
    let ours = namespace(Path::new(&format!("/proc/{inside}"))).expect("it runs");
    let processes = fs::read_dir("/proc")
        .expect("processes")
        .filter_map(|entry| Some(entry.ok()?.path()));
    let of_container = processes.filter(|process| namespace(process).as_ref() == Some(&ours));
    of_container
        .filter(|process| {
            fs::read_to_string(process.join("stat")).is_ok_and(|stat| stat.contains(") Z "))
        })
        .count()
}

#[test]
#[ignore = "long tier"]
fn the_first_process_of_a_container_reaps_what_checks_leave_behind() {
    // What `docker run --user` starts, without an engine: the first process of a PID namespace.
    let user = [
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
        "--pdeathsig=KILL",
    ];
    let container = [&["-p", "-f", "--mount-proc"][..], &user].concat();
    if !(has_programs(&["setpriv"]) && has_namespaces()) {
        return;
    }
    // That user may not enter the checkout, as in root's home directory.
    let site = Site::below(&std::env::temp_dir(), "muster-reaped");
    fs::set_permissions(&site.folder, fs::Permissions::from_mode(0o777)).expect("our own folder");
    let (file, runs) = (site.folder.join("checks.hcl"), site.folder.join("runs"));
    let script = format!("echo >> {}; setsid sleep 0.1 & exit 1", runs.display());
    let check =
        format!("check {{ name = \"o\" interval = \"1s\" args = [\"sh\", \"-c\", {script:?}] }}");
    fs::write(&file, format!("enable_local_script_checks = true\n{check}")).expect("written");
    let mut agent = site.agent(
        1,
        &[
            "-server",
            "-bootstrap-expect=1",
            &format!("-config-file={}", file.display()),
            "-dns-port=8600",
        ],
    );
    let mut entrypoint = Command::new("unshare");
    entrypoint
        .args(&container)
        .arg(&agent.program)
        .args(["docker", "entrypoint", "--"]);
    agent.process = Some(agent.launcher(entrypoint).start());
    let warned = || {
        agent
            .json("/v1/agent/checks")
            .is_some_and(|checks| checks["o"]["Status"] == "warning")
    };
    eventually("the check's exit code arrives", LONG, warned, || {
        agent.said()
    });
    let unshare = agent.process.as_ref().expect("it runs").id();
    let children = fs::read_to_string(format!("/proc/{unshare}/task/{unshare}/children"))
        .expect("its children");
    let first = children
        .trim()
        .parse()
        .expect("one child: the first process");
    let left = || fs::read(&runs).is_ok_and(|lines| lines.len() > 3);
    eventually("a few runs leave a process each", LONG, left, || {
        agent.said()
    });
    eventually(
        "nothing is left of them",
        LONG,
        || zombies(first) == 0,
        || format!("{} zombies{}", zombies(first), agent.said()),
    );
}
