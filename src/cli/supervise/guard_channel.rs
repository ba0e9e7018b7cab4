//! The protocol between a holder and its guard: JSON lines over a socket that is the guard's standard input.

use super::ChildExit;
use crate::lock::LockHandoff;
use muster_model::Instant;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::system;
use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use tokio::io::AsyncReadExt;

/// Maximum line length in bytes. A larger command and environment could not be executed anyway.
const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// A message from the holder to the guard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GuardOrder {
    /// Announces the command. One without standard input is forked ahead of time (`is_poised`).
    Prepare {
        command: Vec<OsString>,
        is_poised: bool,
    },
    /// Starts the command, with these additional environment variables.
    Run { variables: Vec<(String, String)> },
    /// Extends the lease to this time, in nanoseconds since boot.
    Until { nanos: u64 },
    /// Sets the lock to release if the holder dies, replacing any earlier one.
    Entrust { lock: Option<LockHandoff> },
    /// A signal for the command's process group.
    Pass { signal: i32 },
    /// Terminates the command and its descendants with this signal.
    End { signal: i32 },
    /// The command has exited; terminate its descendants.
    Finish,
}

/// A message from the guard to the holder. The guard exits once all of the command's processes are gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GuardReport {
    /// The command could not be started.
    Failed { why: String },
    /// The command has exited. Its descendants may still be running.
    Ended { end: ChildExit },
}

impl GuardOrder {
    /// Converts a number to a named signal.
    pub(super) fn signal(number: i32) -> Option<Signal> {
        Signal::from_named_raw(number)
    }

    /// The message that extends the lease to `lapse`.
    pub(super) fn until(lapse: Instant) -> GuardOrder {
        GuardOrder::Until {
            nanos: lapse.as_nanos(),
        }
    }
}

type AsyncSocket = <Tokio as Runtime>::UnixStream;

/// One end of the socket.
pub(super) struct GuardChannel {
    write: UnixStream,
    read: AsyncSocket,
    heard: Vec<u8>,
}

impl GuardChannel {
    /// Wraps a connected socket.
    pub(super) fn over(socket: UnixStream) -> io::Result<GuardChannel> {
        socket.set_nonblocking(true)?;
        let write = socket.try_clone()?;
        Ok(GuardChannel {
            write,
            read: AsyncSocket::from_std(socket)?,
            heard: Vec::new(),
        })
    }

    /// Sends a message. Fails if the peer has exited, or has not been reading for long.
    pub(super) fn send(&mut self, what: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(what)?;
        line.push(b'\n');
        self.write.write_all(&line)
    }

    /// Receives the next message; `None` once the peer has exited. Cancel-safe.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            if let Some(end) = self.heard.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.heard.drain(..=end).collect();
                return serde_json::from_slice(&line).ok();
            }
            if self.heard.len() > MAX_MESSAGE_BYTES
                || !matches!(self.read.read_buf(&mut self.heard).await, Ok(1..))
            {
                return None;
            }
        }
    }
}

/// Sends a file descriptor. It must be the first message on the socket.
pub(super) fn hand_over(socket: &UnixStream, file: BorrowedFd<'_>) -> io::Result<()> {
    let files = [file];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(
        socket,
        &[IoSlice::new(b"\n")],
        &mut control,
        SendFlags::empty(),
    )?;
    Ok(())
}

/// Blocks until it receives the file descriptor.
pub(super) fn take_over(socket: &impl AsFd) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        system().receive_privately()?,
    )?;
    let files = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _another_kind => None,
    });
    files.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "no file came with the first byte",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{GuardChannel, GuardOrder, GuardReport, hand_over, take_over};
    use crate::supervise::ChildExit;
    use muster_runtime::Runtime;
    use muster_runtime::tokio::Tokio;
    use std::fs::File;
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    #[test]
    fn what_is_told_is_heard_whole_and_in_order() {
        Tokio::block_on(async {
            let (one, other) = UnixStream::pair().unwrap();
            let (mut holder, mut guard) = (
                GuardChannel::over(one).unwrap(),
                GuardChannel::over(other).unwrap(),
            );
            let words = [
                GuardOrder::Prepare {
                    command: vec!["sh".into(), "-c".into(), "echo '\n'".into()],
                    is_poised: true,
                },
                GuardOrder::Run {
                    variables: vec![("A".to_owned(), "1=\n".to_owned())],
                },
                GuardOrder::Finish,
            ];
            words.iter().for_each(|word| holder.send(word).unwrap());
            for word in words {
                assert_eq!(guard.next().await, Some(word));
            }
            guard
                .send(&GuardReport::Ended {
                    end: ChildExit::Signal(9),
                })
                .unwrap();
            drop(guard);
            assert_eq!(
                holder.next().await,
                Some(GuardReport::Ended {
                    end: ChildExit::Signal(9)
                })
            );
            assert_eq!(holder.next::<GuardReport>().await, None);
        });
    }

    #[test]
    fn a_file_is_handed_over() {
        let (one, other) = UnixStream::pair().unwrap();
        let (reader, mut writer) = std::io::pipe().unwrap();
        hand_over(&one, reader.as_fd()).unwrap();
        drop(reader);
        let mut taken = File::from(take_over(&other).unwrap());
        writer.write_all(b"hello").unwrap();
        drop(writer);
        let mut text = String::new();
        taken.read_to_string(&mut text).unwrap();
        assert_eq!(text, "hello");
    }
}
