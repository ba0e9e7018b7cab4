//! Follows docs/operate/docker.md from top to bottom on four hosts, and then cuts the power.

use super::voters;
use crate::process::engines::{Engine, Engines, has_docker, ran};
use crate::process::{LONG, eventually, text};
use std::collections::VecDeque;

/// The page's commands that have not been typed yet.
struct DockerPage(VecDeque<&'static str>);

impl DockerPage {
    fn read() -> DockerPage {
        DockerPage(
            include_str!("../../../docs/operate/docker.md")
                .lines()
                .filter_map(|line| line.strip_prefix("$ "))
                .collect(),
        )
    }

    /// The next command, which must contain `part`, with this host's addresses and paths.
    fn next(&mut self, host: &Engine, part: &str) -> String {
        let line = self.0.pop_front().unwrap_or_default();
        assert!(
            line.contains(part),
            "the page goes on with {line:?}, not with {part:?}"
        );
        let folder = host.folder.display();
        let line = line
            .replace("10.0.1.", "10.78.0.")
            .replace("-v /mnt:", &format!("-v {folder}/mnt:"));
        line.replace("-v /var/run/docker.sock:", &format!("-v {folder}/sock:"))
    }

    fn type_next(&mut self, host: &Engine, part: &str) -> String {
        typed(host, &self.next(host, part))
    }
}

fn typed(host: &Engine, line: &str) -> String {
    let output = host.type_in(line);
    assert!(
        output.status.success(),
        "{line}: {}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

fn logs(hosts: &[Engine]) -> String {
    hosts
        .iter()
        .map(|host| text(&host.type_in("docker logs --tail 30 consul 2>&1").stdout))
        .collect()
}

fn takes_writes(host: &Engine, container: &str) {
    let log = || {
        text(
            &host
                .type_in(&format!("docker logs {container} 2>&1"))
                .stdout,
        )
    };
    eventually(
        "it takes writes",
        LONG,
        || host.ask(container, "kv put probe 1").contains("Success"),
        log,
    );
}

/// The sections that need one host.
fn try_the_images(page: &mut DockerPage, engines: &Engines) {
    let host = &engines.hosts[0];
    // The hosts have the image already.
    page.next(host, "docker build");
    let container = typed(
        host,
        &page
            .next(host, "agent -dev")
            .replace("docker run", "docker run -d"),
    );
    takes_writes(host, container.trim());
    host.told(&format!("stop {}", container.trim()));

    let container = page.type_next(host, "/consul/data");
    takes_writes(host, container.trim());
    assert!(page.type_next(host, "consul members").contains("alive"));
    host.told(&format!("rm --force {}", container.trim()));

    typed(
        host,
        &engines.in_checkout(&page.next(host, "BASE=scratch scripts/image")),
    );
    assert!(host.told("image ls muster:scratch").contains("scratch"));
}

#[test]
#[ignore = "long tier"]
fn the_page_works_from_top_to_bottom_and_its_cluster_survives_restarts() {
    if !has_docker() {
        return;
    }
    let mut engines = Engines::without_dns("page", 4)
        .unwrap_or_else(|why| panic!("the engines could not be set up: {why}"));
    let mut page = DockerPage::read();
    try_the_images(&mut page, &engines);
    let hosts = &mut engines.hosts;
    for host in hosts.iter() {
        page.type_next(host, "cmd:run");
    }
    eventually(
        "three servers vote",
        LONG,
        || voters(&hosts[3], "consul") == 3,
        || logs(hosts),
    );
    assert!(
        hosts[3].ask("consul", "kv put kept 1").contains("Success"),
        "{}",
        logs(hosts)
    );
    let container = page.type_next(&hosts[0], "MUSTER_LOCAL_CONFIG");
    takes_writes(&hosts[0], container.trim());
    hosts[0].told(&format!("rm --force {}", container.trim()));

    typed(
        &hosts[3],
        r#"printf 'FROM busybox\nCMD echo hello > /tmp/index.html; exec httpd -f -h /tmp\nSTOPSIGNAL KILL' | docker build -t nginx -"#,
    );
    for part in ["docker stop consul", "docker.sock", "SERVICE_NAME=web"] {
        page.type_next(&hosts[3], part);
    }
    let lines = [
        page.next(&hosts[0], "dns-setup"),
        page.next(&hosts[0], "dns-setup -format=json"),
    ];
    for (number, host) in hosts.iter_mut().enumerate() {
        let printed =
            host.run(&lines[number % 2].replacen("muster", env!("CARGO_BIN_EXE_muster"), 1));
        let file = host.folder.join("daemon.json");
        std::fs::write(&file, &printed).expect("written");
        host.options = if number % 2 == 0 {
            printed.trim().to_owned()
        } else {
            format!("--config-file {}", file.display())
        };
    }
    page.next(&hosts[0], "systemctl restart docker");
    for host in hosts.iter_mut() {
        host.halt();
        host.resume();
    }
    let fetch = page.next(&hosts[0], "http://web/");
    for host in &hosts[..2] {
        eventually(
            "web is found by its name",
            LONG,
            || host.type_in(&fetch).stdout == b"hello\n",
            || logs(hosts),
        );
        ran(&mut host.docker(&["run", "--rm", "busybox", "ping", "-c", "1", "example.org"]))
            .expect("other names still resolve");
    }
    assert!(
        page.0.iter().all(|line| line.starts_with("docker compose")),
        "the demo's test covers only Compose: {:?}",
        page.0
    );

    hosts.iter_mut().rev().for_each(Engine::halt);
    hosts[1..].iter_mut().rev().for_each(Engine::resume);
    eventually(
        "it serves without the first host",
        LONG,
        || hosts[3].ask("consul", "kv get kept") == "1\n",
        || logs(hosts),
    );
    hosts[0].resume();
    let is_whole = || {
        hosts[0].ask("consul", "members").matches(" alive ").count() == 4
            && voters(&hosts[0], "consul") == 3
    };
    eventually("the first host is back", LONG, is_whole, || logs(hosts));
}
