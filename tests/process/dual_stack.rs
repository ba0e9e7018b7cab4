//! Clusters on hosts with IPv4, IPv6 or both.

use super::hosts::Host;
use super::{LONG, Site, eventually, text};
use serde_json::json;
use std::fs;
use test_support::agent::{AgentLauncher, AgentProcess};
use test_support::skip;

const IPV4: [&str; 2] = ["10.77.0.1", "10.77.0.2"];
const IPV6: [&str; 2] = ["fd77::1", "fd77::2"];

/// A server and a client agent on two hosts.
struct Pair {
    _agents: Vec<AgentProcess>,
    hosts: [Host; 2],
    site: Site,
}

impl Pair {
    /// The client agent joins the server at `join`. `None` if this machine cannot run the test.
    fn start(test: &str, has_ipv4: bool, settings: [&str; 2], join: &str) -> Option<Pair> {
        if !skip::has_namespaces() || !skip::has_programs(&["dig"]) {
            return None;
        }
        let hosts = Host::pair(test).expect("two hosts");
        let site = Site::new(test);

        let roles = [
            "server = true bootstrap = true".to_owned(),
            format!("retry_join = [{join:?}] retry_interval = \"1s\""),
        ];
        let agents = [0, 1].map(|at| {
            let host = &hosts[at];
            // With this switch, a socket on `::` takes IPv4 only if it asks for that.
            let mut script = format!(
                "ip addr add {}/64 dev wire nodad; echo 1 >/proc/sys/net/ipv6/bindv6only",
                IPV6[at]
            );
            if !has_ipv4 {
                script.push_str("; ip -4 addr flush dev wire");
            }
            assert!(
                host.command("sh")
                    .args(["-ec", &script])
                    .status()
                    .expect("a shell")
                    .success()
            );

            AgentLauncher::through(host.muster())
                .flags([
                    format!("-node=n{at}"),
                    format!("-hcl={} {}", roles[at], settings[at]),
                ])
                .flags([format!("-data-dir={}/{at}", site.folder.display())])
                .log_to(&site.folder.join(format!("{at}.log")))
                .start()
        });

        let pair = Pair {
            _agents: agents.into(),
            hosts,
            site,
        };
        pair.until("the client agent writes", || {
            pair.hosts[1].ask(&["kv", "put", "a", "1"]).status.success()
        });
        Some(pair)
    }

    fn until(&self, what: &str, holds: impl FnMut() -> bool) {
        let log =
            |at| fs::read_to_string(self.site.folder.join(format!("{at}.log"))).unwrap_or_default();
        eventually(what, LONG, holds, || log(0) + &log(1));
    }

    /// Waits until the client agent's host gets exactly these record data from the agent at `resolver`.
    fn await_records(&self, resolver: &str, question: &str, expected: &[&str]) {
        self.until(&format!("{question} at {resolver} is {expected:?}"), || {
            let mut dig = self.hosts[1].command("dig");
            dig.args([&format!("@{resolver}"), "-p8600", "+short"])
                .args(question.split(' '));
            text(&dig.output().expect("it runs").stdout)
                .lines()
                .eq(expected.iter().copied())
        });
    }

    /// Registers `web` at the client agent, with a TCP check of each target.
    fn register(&self, targets: &[&str]) {
        let checks = Vec::from_iter(
            targets
                .iter()
                .map(|it| json!({"tcp": it, "interval": "1s"})),
        );
        let file = self.site.folder.join("web.json").display().to_string();

        let definition = json!({"service": {"name": "web", "port": 80, "checks": checks}});
        fs::write(&file, definition.to_string()).expect("written");
        assert!(
            self.hosts[1]
                .ask(&["services", "register", &file])
                .status
                .success()
        );
    }
}

#[test]
fn a_second_address_is_published_and_not_advertised() {
    let server =
        r#"bind_addr = "10.77.0.1" advertise_addr_ipv6 = "fd77::1" client_addr = "0.0.0.0 ::""#;
    let client = r#"advertise_addr_ipv6 = "fd77::2" advertise_addr_wan_ipv6 = "fd77::2""#;
    let Some(pair) = Pair::start("second-family", true, [server, client], IPV4[0]) else {
        return;
    };
    pair.register(&["10.77.0.1:8500", "[fd77::1]:8500"]);

    for resolver in [IPV4[0], IPV6[0]] {
        pair.await_records(resolver, "web.service.consul A", &[IPV4[1]]);
        pair.await_records(resolver, "web.service.consul AAAA", &[IPV6[1]]);
        pair.await_records(resolver, "-x fd77::1", &["n0.node.dc1.consul."]);
    }
}

#[test]
fn a_server_on_every_address_serves_an_agent_that_has_only_ipv4() {
    let server =
        r#"bind_addr = "::" advertise_addr_ipv4 = "10.77.0.1" advertise_addr_ipv6 = "fd77::1""#;
    let Some(pair) = Pair::start(
        "every-address",
        true,
        [server, r#"bind_addr = "10.77.0.2""#],
        IPV4[0],
    ) else {
        return;
    };

    pair.await_records("127.0.0.1", "n0.node.consul AAAA", &[IPV6[0]]);
    pair.await_records("127.0.0.1", "n1.node.consul A", &[IPV4[1]]);
}

#[test]
fn hosts_without_ipv4_form_a_cluster() {
    let server = r#"advertise_addr = "fd77::1""#;
    let Some(pair) = Pair::start(
        "only-ipv6",
        false,
        [server, r#"bind_addr = "fd77::2""#],
        IPV6[0],
    ) else {
        return;
    };

    let add_link_local = ["addr", "add", "fe80::77/64", "dev", "wire", "nodad"];
    assert!(
        pair.hosts[0]
            .command("ip")
            .args(add_link_local)
            .status()
            .expect("it runs")
            .success()
    );
    pair.register(&["[fe80::77%wire]:8300"]);

    pair.await_records("127.0.0.1", "web.service.consul AAAA", &[IPV6[1]]);
    pair.await_records("127.0.0.1", "web.service.consul A", &[]);
}
