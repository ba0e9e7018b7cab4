//! Hosts whose links can be cut: network namespaces, if the test may create them.

use super::{Agent, muster};
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Runs `ip` with these arguments. Returns its message on failure.
fn ip(line: &str) -> Result<(), String> {
    let output = Command::new("ip")
        .args(line.split(' '))
        .output()
        .map_err(|e| format!("ip: {e}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!(
            "ip {line}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ))
    }
}

/// Starts `agent` through `wrapper`, which ends with the program and must become that process.
pub(super) fn wrapped(mut agent: Agent, wrapper: Command) -> Agent {
    agent.process = Some(agent.launcher(wrapper).start());
    agent
}

/// A host. Dropping it removes the namespace and its end of the link.
pub(super) struct Host {
    namespace: String,
    /// The address at which the other hosts reach it.
    pub(super) address: String,
}

impl Host {
    fn new(name: &str, number: u8) -> Result<Host, String> {
        let host = Host {
            namespace: format!("muster-{}-{name}", std::process::id()),
            address: format!("10.77.0.{number}"),
        };
        ip(&format!("netns add {}", host.namespace))?;
        ip(&format!("-n {} link set lo up", host.namespace))?;
        Ok(host)
    }

    /// Two hosts with a link between them.
    pub(super) fn pair(test: &str) -> Result<[Host; 2], String> {
        let [one, other] = [
            Host::new(&format!("{test}-1"), 1)?,
            Host::new(&format!("{test}-2"), 2)?,
        ];
        ip(&format!(
            "link add wire netns {} type veth peer name wire netns {}",
            one.namespace, other.namespace
        ))?;
        for host in [&one, &other] {
            ip(&format!(
                "-n {} addr add {}/24 dev wire",
                host.namespace, host.address
            ))?;
            host.mend()?;
        }
        Ok([one, other])
    }

    /// Three hosts with a link between each two.
    pub(super) fn triangle(test: &str) -> Result<[Host; 3], String> {
        let hosts = [
            Host::new(&format!("{test}-1"), 1)?,
            Host::new(&format!("{test}-2"), 2)?,
            Host::new(&format!("{test}-3"), 3)?,
        ];

        for (one, other) in [(0, 1), (0, 2), (1, 2)].map(|(a, b)| (&hosts[a], &hosts[b])) {
            ip(&format!(
                "link add {} netns {} type veth peer name {} netns {}",
                other.device(),
                one.namespace,
                one.device(),
                other.namespace
            ))?;
            for (here, there) in [(one, other), (other, one)] {
                ip(&format!(
                    "-n {} addr add {} peer {} dev {}",
                    here.namespace,
                    here.address,
                    there.address,
                    there.device()
                ))?;
                here.set_link(there, "up")?;
            }
        }
        Ok(hosts)
    }

    /// The name of the device through which the other hosts of a triangle reach this one.
    fn device(&self) -> String {
        format!("to{}", self.address)
    }

    /// Sets the link to another host of a triangle `up` or `down`.
    pub(super) fn set_link(&self, to: &Host, state: &str) -> Result<(), String> {
        ip(&format!(
            "-n {} link set {} {state}",
            self.namespace,
            to.device()
        ))
    }

    /// Takes the link down at this end: the other host keeps sending, and receives nothing.
    pub(super) fn cut(&self) {
        ip(&format!("-n {} link set wire down", self.namespace)).expect("its own wire");
    }

    /// Brings the link up again.
    pub(super) fn mend(&self) -> Result<(), String> {
        ip(&format!("-n {} link set wire up", self.namespace))
    }

    /// A command that runs `program` on this host.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace])
            .arg(program);
        command.stdin(Stdio::null());
        command
    }

    /// A `muster` command that runs on this host.
    pub(super) fn muster(&self) -> Command {
        self.command(muster().get_program())
    }

    /// Runs a command against this host's agent.
    pub(super) fn ask(&self, words: &[&str]) -> Output {
        self.muster().args(words).output().expect("the binary runs")
    }

    /// The flags for an agent on this host.
    pub(super) fn flags(&self, node: &str, data: &Path) -> Vec<String> {
        vec![
            format!("-node={node}"),
            format!("-bind={}", self.address),
            "-client=127.0.0.1".to_owned(),
            format!("-data-dir={}", data.display()),
        ]
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // It may not have been created.
        let _ = ip(&format!("netns del {}", self.namespace));
    }
}
