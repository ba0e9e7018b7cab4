//! sd_notify(3) for units with `Type=notify`, which HashiCorp's Consul packages use. systemd kills such a service after
//! 90 s if it does not report readiness.

use super::unit_status::{UnitActivity, UnitStatus};
use muster_agent::support::hooks::AgentNotice;
use muster_agent::support::log_stream::LogStream;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::system;
use muster_runtime::{Runtime, sleep};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// How long a notification blocks on a full socket.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How often the agent's activity is observed.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// systemd's notification socket, if there is one.
#[derive(Clone)]
pub(super) struct SystemdSocket(Option<SocketAddr>);

impl SystemdSocket {
    /// Parses `NOTIFY_SOCKET`: a path, or an abstract socket name after `@`.
    pub(super) fn named(variable: Option<&str>) -> SystemdSocket {
        let address =
            variable
                .filter(|name| !name.is_empty())
                .map(|name| match name.strip_prefix('@') {
                    Some(name) => system().abstract_socket(name),
                    None => SocketAddr::from_pathname(name),
                });
        SystemdSocket(address.and_then(|address| match address {
            Ok(address) => Some(address),
            Err(error) => {
                tracing::warn!(%error, "cannot notify systemd: NOTIFY_SOCKET is not a valid socket address");
                None
            }
        }))
    }

    /// Keeps the unit's start timeout and status current, until it is dropped.
    pub(super) async fn report_status(self, log: LogStream, activity: impl Fn() -> UnitActivity) {
        let Some(address) = self.0 else { return };
        let mut status = UnitStatus::new(Tokio::now());

        loop {
            sleep::<Tokio>(STATUS_INTERVAL).await;

            let activity = activity();
            let problem = match activity {
                UnitActivity::Blocked(_) => log.problems(Tokio::wall()).into_iter().next(),
                _ => None,
            };
            let problem = problem.as_ref().map(|it| it.text.as_str());

            for words in status.observe(Tokio::now(), activity, problem) {
                if let Err(error) = send(&address, &words) {
                    tracing::warn!(%error, "cannot notify systemd");
                }
            }
        }
    }

    /// Sends a notification. A failure is only logged.
    pub(super) fn tell(&self, notice: AgentNotice) {
        let Some(address) = &self.0 else { return };
        if let Err(error) = send(address, &words(notice)) {
            tracing::warn!(%error, ?notice, "cannot notify systemd");
        }
    }
}

fn send(address: &SocketAddr, words: &str) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    socket.send_to_addr(words.as_bytes(), address).map(|_| ())
}

fn words(notice: AgentNotice) -> String {
    match notice {
        AgentNotice::Ready => "READY=1".to_owned(),
        // systemd uses the timestamp to match this to the reload that it requested.
        AgentNotice::Reloading => format!("RELOADING=1\nMONOTONIC_USEC={}", monotonic_micros()),
        AgentNotice::Stopping => "STOPPING=1".to_owned(),
    }
}

fn monotonic_micros() -> i64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec * 1_000_000 + now.tv_nsec / 1_000
}

#[cfg(test)]
mod tests {
    use super::{SystemdSocket, monotonic_micros};
    use muster_agent::support::hooks::AgentNotice;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    use std::time::Duration;

    fn heard(by: &UnixDatagram) -> String {
        by.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let mut bytes = [0; 256];
        let length = by.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    }

    #[test]
    fn systemd_hears_what_the_agent_does_on_either_kind_of_socket() {
        let name = format!("muster-notify-{}", std::process::id());
        let path = std::env::temp_dir().join(&name);
        let abstract_name = SocketAddr::from_abstract_name(&name).unwrap();
        let listeners = [
            (
                UnixDatagram::bind(&path).unwrap(),
                path.to_str().unwrap().to_owned(),
            ),
            (
                UnixDatagram::bind_addr(&abstract_name).unwrap(),
                format!("@{name}"),
            ),
        ];
        for (listener, variable) in listeners {
            let socket = SystemdSocket::named(Some(&variable));
            socket.tell(AgentNotice::Ready);
            assert_eq!(heard(&listener), "READY=1", "{variable}");
            let before = monotonic_micros();
            socket.tell(AgentNotice::Reloading);
            let reported = heard(&listener);
            let at: i64 = reported
                .strip_prefix("RELOADING=1\nMONOTONIC_USEC=")
                .unwrap()
                .parse()
                .unwrap();
            assert!((before..=monotonic_micros()).contains(&at), "{reported}");
            socket.tell(AgentNotice::Stopping);
            assert_eq!(heard(&listener), "STOPPING=1");
        }
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn without_systemd_nothing_is_told_and_nothing_fails() {
        for variable in [None, Some(""), Some("/none/such/socket")] {
            SystemdSocket::named(variable).tell(AgentNotice::Ready);
        }
    }
}
