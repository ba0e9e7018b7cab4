//! A buffered stream of frames, with as few reads and writes as possible.

use super::checksum::{CHECKSUMS, CheckedReader, checksums};
use super::frame::{self, Frame, FrameError, FrameKind, HEADER};
use super::limits::MIN_RATE;
use super::parts::{self, PartReceiver, PartSender};
use super::queue::FrameLane;
use bytes::{Buf, Bytes, BytesMut};
use muster_model::Instant;
use muster_tls::MaybeTls;
use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The read size, unless a larger frame is expected.
const READ: usize = 16 << 10;

/// Larger bodies are written without a copy. Smaller ones are cheaper to copy next to their headers.
const COPY_BELOW: usize = 4 << 10;

/// Bytes of large frames that may queue behind the one being sent.
const MAX_BACKLOG: usize = 8 << 20;

/// The window over which an incoming frame's rate is measured.
const RATE_PERIOD: Duration = Duration::from_secs(20);

/// A stream of frames over any byte stream, including TLS. One task owns it and polls both directions.
pub(super) struct FrameStream<S> {
    stream: S,
    /// The maximum body size.
    limit: usize,
    /// The same for a body that arrives in chunks.
    chunked_limit: usize,
    input: BytesMut,
    output: OutgoingBytes,
    unflushed: bool,
    /// The clock for sending chunks, once the hellos are exchanged.
    clock: Option<fn() -> Instant>,
    /// Set if frames have checksums.
    checked: Option<CheckedReader>,
    large_out: PartSender,
    large_in: PartReceiver,
    is_paced: bool,
    /// Since when a frame has been incomplete, and the bytes read since.
    receiving: Option<(Instant, usize)>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<S> {
    pub(super) fn new(stream: S, limit: usize) -> FrameStream<S> {
        let (input, output, large_in) = Default::default();
        let large_out = PartSender::new();
        FrameStream {
            stream,
            limit,
            chunked_limit: limit,
            input,
            output,
            unflushed: false,
            clock: None,
            checked: None,
            large_out,
            large_in,
            is_paced: true,
            receiving: None,
        }
    }

    pub(super) fn stream(&self) -> &S {
        &self.stream
    }

    pub(super) fn stream_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// A side that has paused reading sees no acknowledgements, so it must not wait for them.
    pub(super) fn set_reading(&mut self, is_reading: bool) {
        self.is_paced = is_reading;
        self.receiving = self.receiving.filter(|_| is_reading);
    }

    /// [`set_limit`](Self::set_limit) for the side that calls. A longer reply that comes in chunks becomes an error.
    pub(super) fn set_reply_limit(&mut self, limit: usize) {
        self.set_limit(limit);
        self.large_in.skips_long_replies = true;
    }

    /// Allows bodies up to `limit` bytes from here on.
    pub(super) fn set_limit(&mut self, limit: usize) {
        (self.limit, self.chunked_limit) = (limit, limit);
    }

    /// Allows a body that arrives in chunks to have up to `limit` bytes.
    pub(super) fn set_chunked_limit(&mut self, limit: usize) {
        self.chunked_limit = limit;
    }

    /// Queues a frame. Its body must fit the limit of the other side.
    pub(super) fn push(&mut self, frame: &Frame) {
        self.push_in(FrameLane::BySize, frame);
    }

    /// The same in any lane.
    pub(super) fn push_in(&mut self, lane: FrameLane, frame: &Frame) {
        let is_held_back = match lane {
            FrameLane::BySize => false,
            FrameLane::InOrder => self.large_out.unfinished().next().is_some(),
            FrameLane::Paced => true,
        };

        // An empty chunk would withdraw the frame, so a body needs two bytes to be split.
        let is_chunked = parts::is_large(frame) || (is_held_back && frame.body.len() > 1);
        if self.clock.is_some() && is_chunked {
            self.large_out.push(frame.clone());
        } else {
            self.output.push(frame);
        }
    }

    /// Stops sending the large frame of call `id`, if there is one.
    pub(super) fn withdraw(&mut self, id: u64) {
        self.large_out
            .withdraw(id)
            .inspect(|notice| self.output.push(notice));
    }

    /// The sender of large frames.
    pub(super) fn large_out(&self) -> &PartSender {
        &self.large_out
    }

    /// Whether so many large frames are queued that no more should be built.
    pub(super) fn is_backlogged(&self) -> bool {
        self.large_out.backlog() >= MAX_BACKLOG
    }

    /// The memory of its buffers. Large bodies on their way out belong to their senders.
    pub(super) fn buffer_bytes(&self) -> usize {
        let input = self.input.capacity().max(READ);
        input + self.large_in.held_bytes() + self.output.tail.capacity()
    }

    /// Whether a frame is partly received.
    pub(super) fn is_receiving(&self) -> bool {
        !self.input.is_empty() || self.large_in.has_begun()
    }

    /// Fails if a frame arrives below the minimum rate. Call it after taking all complete frames.
    pub(super) fn check_rate(&mut self, now: Instant) -> Result<(), String> {
        self.receiving = self
            .is_receiving()
            .then(|| self.receiving.unwrap_or((now, 0)));
        match self
            .receiving
            .take_if(|(since, _)| now.since(*since) >= RATE_PERIOD)
        {
            Some((_, bytes)) if bytes < MIN_RATE * RATE_PERIOD.as_secs() as usize => Err(format!(
                "a message arrives at less than {MIN_RATE} bytes a second"
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Moves the next chunk to the output once that is empty, so that a small frame never waits behind more than one.
    fn take_part(&mut self) -> bool {
        self.clock
            .and_then(|clock| self.large_out.next(clock, self.is_paced))
            .inspect(|part| self.output.push(part))
            .is_some()
    }

    /// Bytes queued but not yet written, without the large frames that are still waiting.
    pub(super) fn unwritten(&self) -> usize {
        self.output.remaining()
    }

    /// Writes and flushes all that may be sent now.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.output.has_remaining() || self.take_part() {
            self.unflushed = true;
            let written = ready!(pin!(self.stream.write_buf(&mut self.output)).poll(cx))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        if self.unflushed {
            ready!(pin!(self.stream.flush()).poll(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads once, so that [`next`](FrameStream::next) may find more. EOF is an error.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let missing = frame::missing(&self.input, self.limit);
        // The buffer grows only as fast as bytes arrive, whatever length the header claims.
        self.input
            .reserve(missing.clamp(READ, READ.max(self.input.len())));
        match ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx))? {
            0 => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            read => {
                self.receiving
                    .iter_mut()
                    .for_each(|(_, bytes)| *bytes += read);
                Poll::Ready(Ok(()))
            }
        }
    }

    fn read_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        match &mut self.checked {
            Some(checked) => checked.read(&mut self.input, self.limit),
            None => frame::read_frame(&mut self.input, self.limit),
        }
    }

    /// The next complete frame among the bytes read.
    pub(super) fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        while let Some(frame) = self.read_frame()? {
            if let (FrameKind::PartRead, Some(clock)) = (frame.kind, self.clock) {
                self.large_out.acknowledged(clock());
                continue;
            }
            let received = self.large_in.take(frame, self.chunked_limit)?;
            if received.is_part {
                self.output
                    .push(&Frame::plain(FrameKind::PartRead, 0, Bytes::new()));
            }
            if received.whole.is_some() {
                return Ok(received.whole);
            }
        }
        Ok(None)
    }

    /// Writes and flushes one frame.
    pub(super) async fn send(&mut self, frame: &Frame) -> io::Result<()> {
        self.push(frame);
        self.flush().await
    }

    /// Writes all that may be sent now.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_write(cx)).await
    }

    /// Discards input until the peer closes. Closing with unread data would reset the connection, and the peer could
    /// lose what it has not read yet.
    pub(super) async fn linger(&mut self) {
        while std::future::poll_fn(|cx| self.poll_read(cx)).await.is_ok() {
            self.input.clear();
        }
    }

    /// Waits for one frame.
    pub(super) async fn receive(&mut self) -> io::Result<Frame> {
        loop {
            match self.next() {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => std::future::poll_fn(|cx| self.poll_read(cx)).await?,
                Err(e) => return Err(io::Error::new(io::ErrorKind::InvalidData, e)),
            }
        }
    }

    /// Shuts down the write side gracefully, as far as the peer allows.
    pub(super) async fn shutdown(&mut self) {
        let _ = self.stream.shutdown().await;
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<MaybeTls<S>> {
    /// Turns on chunks and checksums. Call it when the peer's hello is verified, and ours is written.
    pub(super) fn end_handshake(&mut self, clock: fn() -> Instant) {
        self.clock = Some(clock);
        if matches!(self.stream, MaybeTls::Plain(_)) {
            self.checked = Some(CheckedReader::default());
            self.output.has_checksums = true;
        }
    }
}

/// The output queue: small frames packed in one buffer, large bodies by reference.
#[derive(Default)]
struct OutgoingBytes {
    whole: VecDeque<Bytes>,
    tail: BytesMut,
    remaining: usize,
    has_checksums: bool,
}

impl OutgoingBytes {
    fn push(&mut self, frame: &Frame) {
        let header = frame.header();
        if self.has_checksums {
            self.remaining += CHECKSUMS;
            self.tail
                .extend_from_slice(&checksums(&header, &frame.body));
        }

        self.remaining += HEADER + frame.body.len();
        self.tail.extend_from_slice(&header);
        if frame.body.len() < COPY_BELOW {
            self.tail.extend_from_slice(&frame.body);
        } else {
            self.whole.push_back(self.tail.split().freeze());
            self.whole.push_back(frame.body.clone());
        }
    }
}

impl Buf for OutgoingBytes {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.whole
            .front()
            .map_or(&self.tail[..], |front| &front[..])
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let chunks = self
            .whole
            .iter()
            .map(|chunk| &chunk[..])
            .chain([&self.tail[..]]);
        let filled = slices
            .iter_mut()
            .zip(chunks.filter(|chunk| !chunk.is_empty()));
        filled
            .map(|(slice, chunk)| *slice = IoSlice::new(chunk))
            .count()
    }

    fn advance(&mut self, count: usize) {
        assert!(
            count <= self.remaining,
            "a stream wrote more than it was given"
        );
        self.remaining -= count;
        let mut left = count;
        while let Some(front) = self.whole.front_mut() {
            let taken = left.min(front.len());
            front.advance(taken);
            left -= taken;
            if front.has_remaining() {
                return;
            }
            self.whole.pop_front();
        }
        self.tail.advance(left);
    }
}
