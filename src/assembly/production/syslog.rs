//! `enable_syslog`: sends the log to the local syslog daemon, like syslog(3).

use muster_config::SyslogSettings;
use muster_runtime::tokio::sys::system;
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SendFlags, SocketAddrUnix, SocketType, connect, send};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;
use tracing::Level;

/// How long a write waits on a full socket before the daemon counts as failed.
const TIMEOUT: Duration = Duration::from_millis(400);
/// rsyslog truncates at the same length.
const MAX_MESSAGE_BYTES: usize = 8 * 1024;

pub(super) struct SyslogSender {
    settings: SyslogSettings,
    /// The name under which the program was invoked, so that rules for `consul` keep matching.
    tag: String,
    socket: Option<OwnedFd>,
}

impl SyslogSender {
    pub fn new(settings: SyslogSettings) -> SyslogSender {
        let called = std::env::args_os().next().unwrap_or_default();
        let tag = Path::new(&called)
            .file_name()
            .map_or("muster".into(), |name| name.to_string_lossy())
            .into_owned();
        SyslogSender {
            settings,
            tag,
            socket: None,
        }
    }

    /// The daemon adds its own timestamp.
    pub fn write(&mut self, line: &[u8], level: Level) -> io::Result<()> {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            // Consul maps its level "info" to notice.
            Level::INFO => 5,
            Level::DEBUG => 6,
            Level::TRACE => 7,
        };
        // On a stream socket a newline ends the message.
        let text = String::from_utf8_lossy(line).trim_end().replace('\n', " ");
        let mut message = format!(
            "<{}>{}[{}]: {text}",
            self.settings.facility * 8 + severity,
            self.tag,
            std::process::id()
        );
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES - 1));
        message.push('\n');
        // A restarted daemon has a new socket.
        if let Some(socket) = self
            .socket
            .take()
            .filter(|socket| send_whole(socket, &message).is_ok())
        {
            self.socket = Some(socket);
            return Ok(());
        }
        let socket = match self.connect(SocketType::DGRAM) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTOTYPE) => {
                self.connect(SocketType::STREAM)
            }
            connected => connected,
        }?;
        send_whole(&socket, &message)?;
        self.socket = Some(socket);
        Ok(())
    }

    fn connect(&self, kind: SocketType) -> io::Result<OwnedFd> {
        let socket = system().socket(AddressFamily::UNIX, kind)?;
        set_socket_timeout(&socket, Timeout::Send, Some(TIMEOUT))?;
        connect(&socket, &SocketAddrUnix::new(&self.settings.socket)?)?;
        Ok(socket)
    }
}

fn send_whole(socket: &OwnedFd, message: &str) -> io::Result<()> {
    let sent = rustix::io::retry_on_intr(|| send(socket, message.as_bytes(), SendFlags::empty()))?;
    if sent == message.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::WriteZero.into())
    }
}

#[cfg(test)]
mod tests {
    use super::SyslogSender;
    use muster_config::SyslogSettings;
    use std::io::Read;
    use std::os::unix::net::{UnixDatagram, UnixListener};
    use tracing::Level;

    #[test]
    fn a_daemon_that_comes_back_is_found_again_whatever_its_socket_is() {
        let path = std::env::temp_dir().join(format!("muster-syslog-{}", std::process::id()));
        let mut sender = SyslogSender {
            tag: "m".to_owned(),
            ..SyslogSender::new(SyslogSettings {
                facility: 16,
                socket: path.clone(),
            })
        };
        assert!(sender.write(b"nobody listens\n", Level::INFO).is_err());
        let (daemon, mut received) = (UnixDatagram::bind(&path).unwrap(), [0; 64]);
        sender.write(b"two\nlines\n", Level::WARN).unwrap();
        let length = daemon.recv(&mut received).unwrap();
        assert_eq!(
            received[..length],
            *format!("<132>m[{}]: two lines\n", std::process::id()).as_bytes()
        );
        assert!(
            (0..100_000).any(|_| sender.write(b"unread\n", Level::INFO).is_err()),
            "a full socket holds nobody for ever"
        );

        std::fs::remove_file(&path).unwrap();
        let daemon = UnixListener::bind(&path).unwrap();
        sender.write(b"again\n", Level::ERROR).unwrap();
        daemon
            .accept()
            .unwrap()
            .0
            .read_exact(&mut received[..6])
            .unwrap();
        assert_eq!(&received[..6], b"<131>m");
        std::fs::remove_file(path).unwrap();
    }
}
