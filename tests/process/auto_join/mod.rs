//! Joins through cloud providers, commands and SRV names, and lists that name the agent itself.

pub(super) mod mock;
mod providers;

use super::{Agent, LONG, Site, eventually};
use mock::MockCloud;
use std::fs;

/// A server for agents to find.
struct Scene {
    seed: Agent,
    site: Site,
    next_host: u8,
}

/// An agent that sees none of the developer's own cloud credentials or endpoints.
pub(super) fn isolated(site: &Site, host: u8, flags: &[&str]) -> Agent {
    let mut agent = site.agent(host, flags);
    let prefixes = [
        "AWS_",
        "ECS_",
        "ARM_",
        "AZURE_",
        "IDENTITY_",
        "GOOGLE_",
        "GCE_",
        "KUBE",
        "HCLOUD_",
        "LINODE_",
        "DIGITALOCEAN_",
    ];
    let inherited = std::env::vars()
        .map(|(name, _)| name)
        .filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    agent
        .variables
        .extend(inherited.map(|name| (&*name.leak(), String::new())));
    agent
        .variables
        .push(("HOME", site.folder.display().to_string()));
    agent
}

fn await_members(agent: &Agent, query: &str, count: usize) {
    let members = || {
        agent
            .json(&format!("/v1/agent/members{query}"))
            .and_then(|members| members.as_array().map(Vec::len))
    };
    eventually(
        &format!("the pool has {count} members"),
        LONG,
        || members() >= Some(count),
        || agent.said(),
    );
}

fn await_line(agent: &Agent, line: &str, times: usize) {
    eventually(
        line,
        LONG,
        || agent.said().matches(line).count() >= times,
        || agent.said(),
    );
}

impl Scene {
    fn new(test: &str) -> Scene {
        let site = Site::new(test);
        Scene {
            seed: site.agent(1, &["-server", "-bootstrap"]).started(),
            site,
            next_host: 2,
        }
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.site.folder.join(name);
        fs::write(&path, text).expect("written");
        path.display().to_string()
    }

    /// Asserts that a new agent finds the seed through `entry`. `URL` stands for the mock's.
    fn joins(&mut self, mock: &MockCloud, entry: &str, variables: &[(&'static str, &str)]) {
        let flag = format!("-retry-join={}", entry.replace("URL", &mock.url));
        let mut agent = isolated(&self.site, self.next_host, &[&flag, "-log-level=debug"]);
        agent.variables.extend(
            variables
                .iter()
                .map(|(name, value)| (*name, value.replace("URL", &mock.url))),
        );
        self.next_host += 1;
        agent.start();
        let explain = || {
            format!(
                "{}\n{:#?}",
                agent.said(),
                mock.requests.lock().expect("no panic")
            )
        };
        eventually(
            entry,
            LONG,
            || agent.said().contains("joined the cluster"),
            explain,
        );
        await_members(&agent, "", 2);
        assert!(
            !agent.said().contains("s3cr3t") && !agent.said().contains("join failed"),
            "{}",
            explain()
        );
    }
}

#[test]
fn a_command_is_run_again_until_it_names_another_agent_and_never_over_http() {
    let scene = Scene::new("join-exec");
    let list = scene.file("list", &scene.site.address(2));
    let flag = format!("-retry-join=exec=echo a warning >&2; cat {list}");
    let agent = scene
        .site
        .agent(2, &[&flag, "-retry-interval=100ms", "-retry-max=1"])
        .started();
    await_line(&agent, "discovered agents to join", 3);
    scene.file("list", &format!("{}:8301\r\n", scene.seed.address));
    await_members(&agent, "", 2);
    assert!(!agent.said().contains("warning"), "{}", agent.said());
    let marker = scene.site.folder.join("ran");
    let response = agent
        .call(
            "PUT",
            &format!("/v1/agent/join/exec=touch%20{}", marker.display()),
            None,
            LONG,
        )
        .expect("a response");
    assert!(response.status != 200 && !marker.exists());

    let flag = format!("-retry-join-wan=exec=echo {}", scene.seed.address);
    await_members(
        &scene
            .site
            .agent(3, &["-server", "-bootstrap", "-datacenter=dc2", &flag])
            .started(),
        "?wan=1",
        2,
    );
    await_line(
        &scene
            .site
            .agent(4, &["-retry-join=exec=echo no access >&2; exit 3"])
            .started(),
        "exited with code 3: no access",
        1,
    );
}

#[test]
fn srv_records_give_hosts_and_ports() {
    let scene = Scene::new("join-srv");
    let service = r#"{"Name": "serf", "Port": 9301}"#;
    let other = scene
        .site
        .agent(2, &["-server", "-bootstrap", "-serf-lan-port=9301"])
        .started();
    let is_registered = || {
        other
            .call("PUT", "/v1/agent/service/register", Some(service), LONG)
            .is_ok_and(|response| response.status == 200)
    };
    eventually("the service is registered", LONG, is_registered, || {
        other.said()
    });
    let flag = format!(
        "-retry-join=provider=srv service=serf domain=service.consul nameserver={}:8600",
        other.address
    );
    let agent = scene
        .site
        .agent(3, &[&flag, "-retry-interval=200ms"])
        .started();
    await_members(&agent, "", 2);
    await_line(&agent, &format!("{}:9301", other.address), 1);
}

#[test]
#[ignore = "long tier"]
fn an_agent_that_lists_itself_starts_alone_and_finds_the_others_later() {
    for (flag, query) in [
        ("-join", ""),
        ("-retry-join", ""),
        ("-join-wan", "?wan=1"),
        ("-retry-join-wan", "?wan=1"),
    ] {
        let site = Site::new("join-itself");
        let limits = [
            "-retry-max=1",
            "-retry-max-wan=1",
            "-retry-interval=50ms",
            "-retry-interval-wan=50ms",
        ];
        let (own, absent) = (site.address(1), site.address(2));
        let first = site
            .agent(
                1,
                &[
                    &["-server", "-bootstrap", flag, &own, flag, &absent],
                    &limits[..],
                ]
                .concat(),
            )
            .started();
        await_line(&first, "again_in", 3);
        let _second = site
            .agent(
                2,
                if query.is_empty() {
                    &[]
                } else {
                    &["-server", "-bootstrap", "-datacenter=dc2"]
                },
            )
            .started();
        await_members(&first, query, 2);
    }
    let site = Site::new("join-nobody");
    assert_eq!(
        site.agent(1, &["-join", &site.address(2)])
            .started()
            .ended(LONG),
        Some(1)
    );
}
