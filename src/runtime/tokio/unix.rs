//! Listening on a Unix socket, whose file outlives a process that is killed.

use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

struct SocketFile(UnixListener, PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.1);
    }
}

pub(super) async fn listen(path: &Path) -> io::Result<BoxStream<'static, io::Result<(UnixStream, usize)>>> {
    let is_socket = path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket());
    if is_socket && UnixStream::connect(path).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        std::fs::remove_file(path)?;
    }
    let accept = |file: SocketFile| async {
        let accepted = file.0.accept().await.map(|(stream, _)| (super::descriptors::number(&stream), stream));
        Some((accepted.map(|(number, stream)| (stream, number)), file))
    };
    Ok(unfold(SocketFile(UnixListener::bind(path)?, path.to_owned()), accept).boxed())
}
