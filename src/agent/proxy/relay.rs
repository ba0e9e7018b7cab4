//! The bytes of one direction of a connection. An idle one has no buffer: bytes are read onto the stack and written at
//! once, and only what the receiver does not take is kept. Nothing more is read until it has.

use super::socket::ByteStream;
use bytes::Bytes;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;

/// What is read at once, and so the most that waits for a slow receiver. Also the most that is kept for `resend`.
const CHUNK: usize = 64 << 10;

#[derive(Default)]
pub(super) struct ByteFlow {
    unsent: Bytes,
    /// All that was read, for as long as it may have to be sent to another instance.
    pub copy: Option<Vec<u8>>,
    pub read: u64,
    pub written: u64,
    /// A socket reports a reset once. If a write was told, the next read sees a clean end.
    pub receiver_has_reset: bool,
}

impl ByteFlow {
    /// Starts over for another receiver.
    pub fn rewind(&mut self) {
        self.receiver_has_reset = false;
        if let Some(copy) = &self.copy {
            self.unsent = copy.clone().into();
        }
    }

    /// Completes if the sender resets while there is no receiver. What it sends is kept, up to one chunk.
    pub fn poll_reset(&mut self, cx: &mut Context<'_>, from: &mut dyn ByteStream) -> Poll<()> {
        let mut space = [MaybeUninit::uninit(); CHUNK];
        while self.unsent.len() < CHUNK {
            let mut fresh = ReadBuf::uninit(&mut space[self.unsent.len()..]);
            match ready!(self.poll_read(cx, from, &mut fresh)) {
                Err(_) => return Poll::Ready(()),
                Ok(()) if fresh.filled().is_empty() => break,
                Ok(()) => self.unsent = [&self.unsent, fresh.filled()].concat().into(),
            }
        }
        Poll::Pending
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, from: &mut dyn ByteStream, fresh: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(from).poll_read(cx, fresh))?;
        self.read += fresh.filled().len() as u64;
        self.copy.take_if(|_| self.read > CHUNK as u64);
        self.copy.iter_mut().for_each(|copy| copy.extend_from_slice(fresh.filled()));
        Poll::Ready(Ok(()))
    }

    /// Copies until the sender has ended, or the receiver takes no more. The error is the sender's.
    pub fn poll_copy(&mut self, cx: &mut Context<'_>, from: &mut dyn ByteStream, to: &mut dyn ByteStream) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); CHUNK];
        loop {
            let (unsent, mut fresh) = (std::mem::take(&mut self.unsent), ReadBuf::uninit(&mut space));
            if unsent.is_empty() {
                ready!(self.poll_read(cx, from, &mut fresh))?;
            }
            let mut rest = if unsent.is_empty() { fresh.filled() } else { &unsent };
            if rest.is_empty() {
                return Poll::Ready(Ok(()));
            }
            while !rest.is_empty() {
                match Pin::new(&mut *to).poll_write(cx, rest) {
                    Poll::Ready(Ok(count @ 1..)) => (rest, self.written) = (&rest[count..], self.written + count as u64),
                    // What the receiver said before it went is still to be passed on.
                    Poll::Ready(failed) => {
                        self.receiver_has_reset = failed.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset);
                        return Poll::Ready(Ok(()));
                    }
                    Poll::Pending => {
                        self.unsent = if unsent.is_empty() { Bytes::copy_from_slice(rest) } else { unsent.slice_ref(rest) };
                        return Poll::Pending;
                    }
                }
            }
        }
    }
}
