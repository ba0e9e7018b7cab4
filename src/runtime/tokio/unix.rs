//! Listens on a Unix socket, whose file outlives a killed process.

use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use muster_config::SocketAccess;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixSocket, UnixStream};

/// The accept backlog. The kernel caps it at its own limit.
const BACKLOG: u32 = 4_096;

struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

pub(super) async fn listen(
    path: &Path,
    access: &SocketAccess,
) -> io::Result<BoxStream<'static, io::Result<(UnixStream, usize)>>> {
    let is_socket = path
        .symlink_metadata()
        .is_ok_and(|found| found.file_type().is_socket());
    if is_socket
        && UnixStream::connect(path)
            .await
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    let file = SocketFile(path.to_owned());
    // Before `listen`, so that no client connects under the default permissions.
    grant(path, access)?;
    let accept = |(file, listener): (SocketFile, UnixListener)| async move {
        let accepted = listener
            .accept()
            .await
            .map(|(stream, _)| (super::descriptors::number(&stream), stream));
        Some((
            accepted.map(|(number, stream)| (stream, number)),
            (file, listener),
        ))
    };
    Ok(unfold((file, socket.listen(BACKLOG)?), accept).boxed())
}

/// The IDs of the user and the group that `access` names.
pub fn owner_of(access: &SocketAccess) -> io::Result<(Option<u32>, Option<u32>)> {
    let user = access
        .user
        .as_deref()
        .map(|name| number_of("unix_sockets.user", name, "/etc/passwd"))
        .transpose()?;
    let group = access
        .group
        .as_deref()
        .map(|name| number_of("unix_sockets.group", name, "/etc/group"))
        .transpose()?;
    Ok((user, group))
}

fn grant(path: &Path, access: &SocketAccess) -> io::Result<()> {
    let (user, group) = owner_of(access)?;
    if user.is_some() || group.is_some() {
        let reported = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("it cannot be given to the user and group of unix_sockets: {error}"),
            )
        };
        chown(path, user, group).map_err(reported)?;
    }
    access.mode.map_or(Ok(()), |mode| {
        fs::set_permissions(path, Permissions::from_mode(mode))
    })
}

/// A static binary cannot use NSS, so only the files are read.
fn number_of(key: &str, name: &str, file: &str) -> io::Result<u32> {
    let listed = || {
        let table = fs::read_to_string(file).ok()?;
        table
            .lines()
            .find(|line| line.split(':').next() == Some(name))?
            .split(':')
            .nth(2)?
            .parse()
            .ok()
    };
    name.parse().ok().or_else(listed).ok_or_else(|| {
        io::Error::other(format!(
            "{key} {name:?} must be a number, or a name in {file}"
        ))
    })
}
