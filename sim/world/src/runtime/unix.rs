//! Unix sockets: the scenario listens on a host, and that host's processes connect.

use sim_record::HostId;
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

/// A stream to a Unix socket. It ends with either process.
pub type UnixStream = DuplexStream;

const BUFFER: usize = 64 * 1024;

/// The accept queue of a Unix socket.
pub type Incoming = mpsc::UnboundedReceiver<UnixStream>;

/// Listens at a path, replacing any earlier listener. Dropping the result closes the socket.
pub fn listen(host_id: HostId, path: &Path) -> Incoming {
    let (accepted, incoming) = mpsc::unbounded_channel();
    crate::with(|w| {
        w.host(host_id)
            .unix_sockets
            .insert(PathBuf::from(path), accepted)
    });
    incoming
}

pub(super) fn connect(host_id: HostId, path: &Path) -> io::Result<UnixStream> {
    let listener = crate::with(|w| w.host(host_id).unix_sockets.get(path).cloned())
        .ok_or(io::ErrorKind::ConnectionRefused)?;
    let (near, far) = tokio::io::duplex(BUFFER);
    listener
        .send(far)
        .map_err(|_| io::ErrorKind::ConnectionRefused)?;
    Ok(near)
}
