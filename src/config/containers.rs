//! The `docker` block: containers that register themselves, and DNS for them.

use super::error::Problem;
use super::reader::SettingsReader;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// `docker` block (not in Consul).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DockerTuning {
    /// `enabled`: containers of this host are registered.
    pub enabled: bool,
    /// `socket`: the Docker Engine socket; `None` uses `DOCKER_HOST` or the standard path.
    pub socket: Option<PathBuf>,
    /// `dns`: DNS is answered at the addresses that this host has in the containers' networks.
    pub dns: bool,
    /// How containers become services.
    pub rules: ContainerRules,
}

/// How containers become services: registrator's options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRules {
    /// `ip`: the address of every service.
    pub ip: Option<IpAddr>,
    /// `internal`: exposed ports at the container's own address, not published ones at the host's.
    pub internal: bool,
    /// `explicit`: only containers that name their service.
    pub explicit: bool,
    /// `use_ip_from_label`: the label that holds a service's address; empty for none.
    pub ip_label: String,
    /// `tags`: comma-separated tags for every service; a template over the container's inspect data.
    pub tags: String,
    /// `deregister`: when to deregister the services of exited containers.
    pub deregister: DeregisterMode,
    /// `cleanup`: what registrator left behind is removed.
    pub cleanup: bool,
    /// `resync`: the interval between full syncs of containers and registrations.
    pub resync: Duration,
}

/// Which containers' services are deregistered when they end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeregisterMode {
    /// Those of every exited container.
    Always,
    /// Those that ended with exit code 0 or by a signal. The services of others stay and turn critical.
    OnSuccess,
}

impl DeregisterMode {
    /// Parses registrator's option values.
    pub fn parse(text: &str) -> Option<DeregisterMode> {
        match text {
            "always" => Some(DeregisterMode::Always),
            "on-success" => Some(DeregisterMode::OnSuccess),
            _ => None,
        }
    }
}

/// The default of `resync`.
const RESYNC: Duration = Duration::from_secs(60);

impl Default for ContainerRules {
    fn default() -> ContainerRules {
        ContainerRules {
            ip: None,
            internal: false,
            explicit: false,
            ip_label: String::new(),
            tags: String::new(),
            deregister: DeregisterMode::Always,
            cleanup: false,
            resync: RESYNC,
        }
    }
}

pub(super) fn docker(reader: &mut SettingsReader<'_>) -> DockerTuning {
    let settings = reader.settings;
    let text = |path: &str| settings.text(path).filter(|text| !text.is_empty());
    let deregister = match text("docker.deregister").map(|word| (word, DeregisterMode::parse(word)))
    {
        None => DeregisterMode::Always,
        Some((_, Some(mode))) => mode,
        Some((word, None)) => {
            reader.problems.push(Problem::value(
                "docker.deregister",
                format!("{word:?}"),
                "must be \"always\" or \"on-success\"",
            ));
            DeregisterMode::Always
        }
    };
    let rules = ContainerRules {
        ip: text("docker.ip").and_then(|_| reader.address("docker.ip")),
        internal: reader.switch("docker.internal", false),
        explicit: reader.switch("docker.explicit", false),
        ip_label: text("docker.use_ip_from_label")
            .unwrap_or_default()
            .to_owned(),
        tags: text("docker.tags").unwrap_or_default().to_owned(),
        deregister,
        cleanup: reader.switch("docker.cleanup", false),
        resync: reader.span("docker.resync", RESYNC, Duration::from_secs(1)),
    };
    DockerTuning {
        enabled: reader.switch("docker.enabled", false),
        socket: text("docker.socket").and_then(|socket| socket_path(reader, socket)),
        dns: reader.switch("docker.dns", false),
        rules,
    }
}

/// A path, or the form of `DOCKER_HOST`: `unix:///path`.
fn socket_path(reader: &mut SettingsReader<'_>, text: &str) -> Option<PathBuf> {
    let path = text.strip_prefix("unix://").unwrap_or(text);
    if path.starts_with('/') {
        return Some(path.into());
    }
    let rule = "must be the path of a Unix socket, such as /var/run/docker.sock: remote engines are not supported";
    reader
        .problems
        .push(Problem::value("docker.socket", format!("{text:?}"), rule));
    None
}

#[cfg(test)]
mod tests {
    use super::{ContainerRules, DeregisterMode, DockerTuning};
    use crate::{ConfigSource, Host, SourceFormat, Sources, load};
    use std::time::Duration;

    fn docker(block: &str) -> Result<DockerTuning, String> {
        let text = format!("data_dir = \"/d\" bind_addr = \"127.0.0.1\"\ndocker {{ {block} }}");
        let file = ConfigSource {
            name: "a.hcl".to_owned(),
            format: SourceFormat::Hcl,
            text,
        };
        let loaded = load(
            &Sources {
                files: vec![file],
                ..Sources::default()
            },
            &Host {
                name: "box".to_owned(),
                ..Host::default()
            },
        );
        loaded
            .map(|config| config.docker)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn nothing_is_registered_unless_asked_for() {
        let off = DockerTuning {
            enabled: false,
            socket: None,
            dns: false,
            rules: ContainerRules::default(),
        };
        assert_eq!(docker(""), Ok(off));
    }

    #[test]
    fn registrators_options_are_keys() {
        let block = r#"enabled = true dns = true socket = "unix:///run/podman.sock" ip = "10.0.0.7" internal = true explicit = true
            use_ip_from_label = "ip" tags = "a,b" deregister = "on-success" cleanup = true resync = "5s""#;
        let rules = ContainerRules {
            ip: Some("10.0.0.7".parse().expect("an address")),
            internal: true,
            explicit: true,
            ip_label: "ip".to_owned(),
            tags: "a,b".to_owned(),
            deregister: DeregisterMode::OnSuccess,
            cleanup: true,
            resync: Duration::from_secs(5),
        };
        assert_eq!(
            docker(block),
            Ok(DockerTuning {
                enabled: true,
                socket: Some("/run/podman.sock".into()),
                dns: true,
                rules
            })
        );
    }

    #[test]
    fn mistakes_name_key_value_and_rule() {
        for (block, parts) in [
            (
                r#"deregister = "never""#,
                ["docker.deregister", "never", "on-success"],
            ),
            (
                r#"socket = "tcp://10.0.0.1:2375""#,
                ["docker.socket", "tcp://10.0.0.1:2375", "Unix socket"],
            ),
            (r#"ip = "here""#, ["docker.ip", "here", "ip address"]),
            (
                r#"resync = "10ms""#,
                ["docker.resync", "10ms", "at least 1s"],
            ),
            ("enable = true", ["enable", "docker.enabled", ""]),
        ] {
            let error = docker(block).expect_err(block);
            assert!(parts.iter().all(|part| error.contains(part)), "{error}");
        }
    }
}
