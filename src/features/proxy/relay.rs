//! Copies one direction of a connection, with backpressure. An idle one has no buffer: bytes are read onto the stack
//! and written at once, and only what the receiver does not take is kept.

use super::socket::ByteStream;
use bytes::Bytes;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;

/// The read size, and so the most that is buffered for a slow receiver. Also the limit of `resend`.
const CHUNK: usize = 64 << 10;

#[derive(Default)]
pub(super) struct ByteFlow {
    unsent: Bytes,
    /// Everything read so far, while it may have to be replayed to another upstream.
    pub copy: Option<Vec<u8>>,
    pub read: u64,
    pub written: u64,
    /// A socket reports a reset only once. If a write saw it, the next read sees a clean EOF.
    pub receiver_has_reset: bool,
}

impl ByteFlow {
    /// Restarts from the beginning for another upstream.
    pub fn rewind(&mut self) {
        self.receiver_has_reset = false;
        if let Some(copy) = &self.copy {
            self.unsent = copy.clone().into();
        }
    }

    /// Completes if the sender resets while there is no receiver. Up to one chunk of its data is buffered.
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

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut dyn ByteStream,
        fresh: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(from).poll_read(cx, fresh))?;
        self.read += fresh.filled().len() as u64;
        self.copy.take_if(|_| self.read > CHUNK as u64);
        self.copy
            .iter_mut()
            .for_each(|copy| copy.extend_from_slice(fresh.filled()));
        Poll::Ready(Ok(()))
    }

    /// Copies until the sender's EOF, or until the receiver closes. An error is the sender's.
    pub fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut dyn ByteStream,
        to: &mut dyn ByteStream,
    ) -> Poll<io::Result<()>> {
        let mut space = [MaybeUninit::uninit(); CHUNK];
        loop {
            let (unsent, mut fresh) = (
                std::mem::take(&mut self.unsent),
                ReadBuf::uninit(&mut space),
            );
            if unsent.is_empty() {
                ready!(self.poll_read(cx, from, &mut fresh))?;
            }
            let mut rest = if unsent.is_empty() {
                fresh.filled()
            } else {
                &unsent
            };
            if rest.is_empty() {
                return Poll::Ready(Ok(()));
            }
            while !rest.is_empty() {
                match Pin::new(&mut *to).poll_write(cx, rest) {
                    Poll::Ready(Ok(count @ 1..)) => {
                        (rest, self.written) = (&rest[count..], self.written + count as u64)
                    }
                    // What the receiver sent before it closed must still be forwarded.
                    Poll::Ready(failed) => {
                        self.receiver_has_reset = failed
                            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset);
                        return Poll::Ready(Ok(()));
                    }
                    Poll::Pending => {
                        self.unsent = if unsent.is_empty() {
                            Bytes::copy_from_slice(rest)
                        } else {
                            unsent.slice_ref(rest)
                        };
                        return Poll::Pending;
                    }
                }
            }
        }
    }
}
