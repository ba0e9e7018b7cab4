//! The hosts of the docs: each is a directory and a loopback address. `apt` and `systemctl` are emulated with the
//! package's own files, and every other command goes to a shell verbatim.

use super::pages::{Typed, section};
use super::{MUSTER, shell, source};
use crate::process::{Agent, LONG, Site, eventually, text};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeBounds;
use std::path::PathBuf;

/// Settings that only shorten waits.
const QUICK: &str = r#"autopilot { server_stabilization_time = "1s" }"#;

pub(super) struct Machines {
    agents: BTreeMap<String, Agent>,
    /// The binary in the current package.
    pub(super) package: PathBuf,
    /// The hosts' network in the docs: 10.0.0.x or 10.0.1.x.
    pub(super) network: u8,
    is_secure: bool,
    // Last, so that the agents are dropped before their directories.
    pub(super) site: Site,
}

impl Machines {
    /// The cluster that `docs/start/install.md` forms.
    pub(super) fn installed(test: &str) -> Machines {
        Machines::installed_from(test, MUSTER.into())
    }

    pub(super) fn installed_from(test: &str, package: PathBuf) -> Machines {
        let mut machines = Machines::new(test, package);
        machines.follow(&section("start/install.md", "Form a cluster"), 1..);
        machines
    }

    /// The same with `-secure`. Each later host is admitted as that page says, before its first start.
    pub(super) fn secured(test: &str) -> Machines {
        let mut machines = Machines::new(&format!("{test}-secure"), MUSTER.into());
        machines.is_secure = true;

        machines.follow(&section("start/install.md", "Form a cluster"), 1..=2);

        let steps = section("start/install.md", "Form a secure cluster");
        machines.follow(&steps, 2..=3);
        // The first leader stores the CA a moment after its election, which a person would not notice.
        let has_ca = "muster join-token create -role=client > /dev/null && echo ready";
        machines.until("s1", has_ca, "ready");
        machines.follow(&steps, 4..);
        machines
    }

    fn new(test: &str, package: PathBuf) -> Machines {
        Machines {
            agents: BTreeMap::new(),
            package,
            network: 0,
            is_secure: false,
            site: Site::new(test),
        }
    }

    /// The management token; empty without `-secure`.
    pub(super) fn token(&self) -> String {
        let file = fs::read_to_string(self.site.folder.join("management-token"));
        file.unwrap_or_default().trim().to_owned()
    }

    /// Gives `host` a join token from a running server.
    pub(super) fn admit(&mut self, host: &str) {
        let mut running = self.agents.iter_mut().filter(|(name, _)| *name != host);
        let server = running.find_map(|(name, agent)| {
            (name.starts_with('s') && agent.is_running()).then_some(name)
        });
        let server = server.expect("a running server").clone();
        self.until(
            &server,
            "muster kv put admitting yes > /dev/null && echo led",
            "led",
        );

        let role = if host.starts_with('s') {
            "-role=server"
        } else {
            "-role=client"
        };
        let names = [
            ("s1", server.as_str()),
            ("c1", host),
            ("-role=client", role),
        ];
        self.follow_renamed(&section("start/install.md", "Admit a host"), .., &names);
    }

    pub(super) fn agent(&self, host: &str) -> &Agent {
        &self.agents[host]
    }

    pub(super) fn said(&self) -> String {
        self.agents.values().map(Agent::said).collect()
    }

    /// Emulates a power loss of the host.
    pub(super) fn kill(&mut self, host: &str) {
        self.agents.get_mut(host).expect("a machine").kill();
    }

    /// Runs the commands of these steps.
    pub(super) fn follow(&mut self, commands: &[Typed], steps: impl RangeBounds<u32>) {
        self.follow_renamed(commands, steps, &[]);
    }

    /// Like `follow`, with some hosts substituted.
    pub(super) fn follow_renamed(
        &mut self,
        commands: &[Typed],
        steps: impl RangeBounds<u32>,
        names: &[(&str, &str)],
    ) {
        let renamed = |text: &str| {
            names
                .iter()
                .fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
        };
        let chosen: Vec<&Typed> = commands
            .iter()
            .filter(|typed| steps.contains(&typed.step))
            .collect();
        assert!(
            !chosen.is_empty() && chosen.iter().all(|typed| !typed.hosts.is_empty()),
            "{commands:?}"
        );
        for typed in chosen {
            for host in typed.hosts.iter().map(|host| renamed(host)) {
                let line = renamed(&typed.line);
                if typed.shown.is_empty() {
                    self.run(&host, &line);
                    continue;
                }
                let is_shown = || {
                    self.printed(&host, &line).is_ok_and(|out| {
                        typed.is_shown(&out, |shown| self.localized(&host, &renamed(shown)))
                    })
                };
                let explain = || {
                    format!(
                        "\nshown: {:?}\nprinted: {:?}{}",
                        typed.shown,
                        self.printed(&host, &line),
                        self.said()
                    )
                };
                eventually(&format!("{host}$ {line}"), LONG, is_shown, explain);
            }
        }
    }

    /// Runs a command that must succeed.
    pub(super) fn run(&mut self, host: &str, line: &str) {
        match line {
            "sudo apt install ./muster_*.deb" => self.install(host),
            "sudo systemctl enable --now muster" | "sudo systemctl start muster" => {
                self.start(host)
            }
            "sudo systemctl stop muster" => self.stop(host),
            "sudo systemctl restart muster" => {
                self.stop(host);
                self.start(host);
            }
            _ => {
                _ = self
                    .printed(host, line)
                    .unwrap_or_else(|why| panic!("{host}$ {line}\n{why}{}", self.said()))
            }
        }
    }

    /// What a command prints, or why it fails.
    pub(super) fn printed(&self, host: &str, line: &str) -> Result<String, String> {
        let (line, agent) = (
            self.localized(host, &line.replace("sudo ", "")),
            self.agent(host),
        );
        assert!(
            !line.contains("systemctl") && !line.contains("apt "),
            "{line} is not played"
        );
        let output = shell(&line, &agent.program, &self.site.folder, &agent.http)
            .env("CONSUL_HTTP_TOKEN", self.token())
            .output()
            .expect("a shell runs");
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    /// `text` with the paths of this host and the addresses of this test.
    fn localized(&self, host: &str, text: &str) -> String {
        let (root, network) = (self.site.folder.join(host), self.site.address(0));
        let network = network.strip_suffix('0').expect("its last number");
        let text = ["/etc/muster.d", "/var/lib/muster"]
            .iter()
            .fold(text.to_owned(), |text, path| {
                text.replace(path, &format!("{}{path}", root.display()))
            });
        text.replace("10.0.0.", network)
            .replace("10.0.1.", &format!("{network}10"))
    }

    /// The last octet of a host's address.
    fn number(&self, host: &str) -> u8 {
        self.network * 100
            + host
                .strip_prefix('s')
                .map_or(9, |number| number.parse().expect("s and a number"))
    }

    /// Configures the name and address that a real host would have by default. Returns the address.
    fn settle(&self, host: &str) -> String {
        let address = self.site.address(self.number(host));
        let own = format!(
            "node_name = {host:?} bind_addr = {address:?} client_addr = {address:?} {QUICK}"
        );
        fs::write(self.localized(host, "/etc/muster.d/machine.hcl"), own).expect("written");
        address
    }

    fn install(&mut self, host: &str) {
        let root = self.site.folder.join(host);
        for folder in ["usr/bin", "etc/muster.d", "var/lib/muster"] {
            fs::create_dir_all(root.join(folder)).expect("a folder");
        }
        fs::write(
            root.join("etc/muster.d/+defaults.hcl"),
            self.localized(host, &source("scripts/debian/+defaults.hcl")),
        )
        .expect("written");
        for link in ["usr/bin/muster", "usr/bin/consul"].map(|name| root.join(name)) {
            // It does not exist the first time.
            let _ = fs::remove_file(&link);
            std::os::unix::fs::symlink(&self.package, link).expect("a link");
        }
        self.settle(host);
        let number = self.number(host);
        self.agents
            .entry(host.to_owned())
            .or_insert_with(|| self.site.agent(number, &[]))
            .program = root.join("usr/bin/muster");
    }

    fn start(&mut self, host: &str) {
        let has = |name: &str| {
            self.site
                .folder
                .join(host)
                .join("etc/muster.d")
                .join(name)
                .exists()
        };
        if self.is_secure && !has("secure.hcl") && !has("join-token.hcl") {
            self.admit(host);
        }

        let (unit, address) = (source("scripts/debian/muster.service"), self.settle(host));
        let line = unit
            .lines()
            .find_map(|line| line.strip_prefix("ExecStart=/usr/bin/muster agent "))
            .expect("the unit starts an agent");
        let flags = line
            .split(' ')
            .map(|flag| self.localized(host, flag))
            .collect();
        let agent = self.agents.get_mut(host).expect("the package is installed");
        assert!(!agent.is_running(), "{host} runs already");
        (agent.flags, agent.http, agent.address) = (flags, format!("{address}:8500"), address);
        agent.start();
        eventually(
            "it serves",
            LONG,
            || agent.json("/v1/agent/version").is_some(),
            || agent.said(),
        );
    }

    fn stop(&mut self, host: &str) {
        let agent = self.agents.get_mut(host).expect("the package is installed");
        if agent.is_running() {
            agent.signal(Signal::TERM);
            assert_eq!(agent.ended(LONG), Some(0), "{}", agent.said());
        }
    }

    /// Waits until a command prints this.
    pub(super) fn until(&self, host: &str, line: &str, expected: &str) {
        let explain = || format!("\nprinted: {:?}{}", self.printed(host, line), self.said());
        eventually(
            &format!("{host}$ {line}"),
            LONG,
            || {
                self.printed(host, line)
                    .is_ok_and(|out| out.trim_end() == expected)
            },
            explain,
        );
    }

    /// Waits until exactly these servers are voters and have the key from `docs/start/install.md`.
    pub(super) fn are_whole(&self, servers: &[&str]) {
        let voters: Vec<String> = servers
            .iter()
            .map(|server| format!("{server} true"))
            .collect();
        self.until(
            "c1",
            "muster operator raft list-peers | awk '/ true / { print $1, $5 }' | sort",
            &voters.join("\n"),
        );
        self.until(
            "c1",
            "muster kv put after yes",
            "Success! Data written to: after",
        );
        for server in servers {
            self.until(
                server,
                "muster kv get -stale app/greeting; muster kv get -stale after",
                "hello\nyes",
            );
        }
        assert!(!self.said().contains("panicked"), "{}", self.said());
    }
}
