//! Sends large bodies in chunks with flow control, so that small frames can overtake them and the link's queue stays
//! short.
//!
//! TCP fills a link's buffer, and all other traffic then waits behind it, heartbeats too. So the receiver acknowledges
//! each chunk, and the sender limits the unacknowledged bytes to what adds little delay (as in LEDBAT, RFC 6817). The
//! acknowledgements also serve as keepalives.

use super::error::long_reply;
use super::frame::{Frame, FrameError, FrameKind};
use bytes::{Bytes, BytesMut};
use muster_model::Instant;
use muster_model::simulation::{bound, if_planted, is_at_bound, reached};
use std::collections::VecDeque;
use std::time::Duration;

/// The initial window, and the largest body that is sent whole: 250 ms at 1 Mbit/s.
const MIN_WINDOW: usize = 32 << 10;
/// With it the simulator's ordinary messages are chunked.
const SMALL_WINDOW: usize = 512;
const MAX_WINDOW: usize = 16 << 20;
const MAX_PART: usize = 256 << 10;
/// The queueing delay that a transfer may add, beyond one round trip for TCP's own slow start.
const TARGET_DELAY: Duration = Duration::from_millis(150);
/// The largest burst when a transfer resumes, as link time.
const MAX_BURST: Duration = Duration::from_millis(250);
/// After a longer idle time the window is reset, because the link may have changed.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// Whether `frame` is chunked for a peer that supports it.
pub(super) fn is_large(frame: &Frame) -> bool {
    let length = frame.body.len();
    ends_parts(frame.kind) && is_at_bound("frame-window", length, MIN_WINDOW + 1, SMALL_WINDOW + 1)
}

fn min_window() -> usize {
    bound("frame-window", MIN_WINDOW, SMALL_WINDOW)
}

fn ends_parts(kind: FrameKind) -> bool {
    matches!(
        kind,
        FrameKind::Request | FrameKind::Reply | FrameKind::Refusal
    )
}

/// Sends large frames one at a time. The last chunk of each has the frame's own kind.
pub(super) struct PartSender {
    frames: VecDeque<Frame>,
    /// Whether chunks of the first frame have been sent.
    has_begun: bool,
    bytes: usize,
    /// For each unacknowledged chunk: its send time, its length, and the bytes then in flight.
    unacknowledged: VecDeque<(Instant, usize, usize)>,
    in_flight: usize,
    window: usize,
    min_delay: Duration,
    /// The arrival of the last acknowledgement, and its delay.
    last: (Instant, Duration),
}

impl PartSender {
    pub(super) fn new() -> PartSender {
        let (frames, unacknowledged, last) = Default::default();
        PartSender {
            frames,
            has_begun: false,
            bytes: 0,
            unacknowledged,
            in_flight: 0,
            window: min_window(),
            min_delay: Duration::MAX,
            last,
        }
    }

    pub(super) fn push(&mut self, frame: Frame) {
        self.bytes += frame.body.len();
        self.frames.push_back(frame);
    }

    /// The calls whose frames are not completely sent.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = u64> {
        self.frames.iter().map(|frame| frame.id)
    }

    /// Bytes that wait behind the frame that is being sent.
    pub(super) fn backlog(&self) -> usize {
        debug_assert!(
            self.bytes == 0 || !self.frames.is_empty(),
            "only queued frames are counted"
        );
        self.bytes - self.frames.front().map_or(0, |frame| frame.body.len())
    }

    /// The send time of the oldest unacknowledged chunk.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        self.unacknowledged.front().map(|(sent, ..)| *sent)
    }

    /// When a chunk was last acknowledged.
    pub(super) fn last_acknowledged(&self) -> Option<Instant> {
        let (at, _) = self.last;
        (at != Instant::default()).then_some(at)
    }

    /// Drops the frame of call `id`. If it was partly sent, returns an empty chunk that tells the receiver.
    pub(super) fn withdraw(&mut self, id: u64) -> Option<Frame> {
        let at = self.frames.iter().position(|frame| frame.id == id)?;
        let unsent = self.frames.remove(at)?.body.len();
        self.bytes -= unsent;
        if_planted!("counted-cancelled-frame" => self.bytes += unsent);
        reached("withdrawn-frame", true);

        (at == 0 && std::mem::take(&mut self.has_begun))
            .then(|| Frame::plain(FrameKind::Part, id, Bytes::new()))
    }

    /// The next chunk, if the window allows it or `is_paced` is false.
    pub(super) fn next(&mut self, now: impl FnOnce() -> Instant, is_paced: bool) -> Option<Frame> {
        if self.frames.is_empty() || is_paced && self.in_flight >= self.window {
            return None;
        }
        let now = now();
        if self.unacknowledged.is_empty() && !self.has_begun {
            self.resume(now);
        }
        let first = self.frames.front_mut()?;
        let length = (self.window / 4).clamp(min_window() / 2, MAX_PART);
        // The receiver acknowledges a last chunk only if it has seen earlier ones.
        self.has_begun = first.body.len() > length || !self.has_begun;
        let part = match reached("mid-frame", self.has_begun) {
            true => Frame::plain(
                FrameKind::Part,
                first.id,
                first.body.split_to(length.min(first.body.len() - 1)),
            ),
            false => self.frames.pop_front()?,
        };
        self.bytes -= part.body.len();
        self.in_flight += part.body.len();
        self.unacknowledged
            .push_back((now, part.body.len(), self.in_flight));
        Some(part)
    }

    /// Limits the burst after an idle time. A whole window at once would queue at the link.
    fn resume(&mut self, now: Instant) {
        let (at, delay) = self.last;
        if now.since(at) > RESTART_AFTER {
            (self.window, self.min_delay) = (min_window(), Duration::MAX);
        } else if delay > MAX_BURST {
            self.window = ((self.window as u128 * MAX_BURST.as_micros() / delay.as_micros())
                as usize)
                .max(min_window());
        }
    }

    /// Handles the acknowledgement of the oldest chunk.
    pub(super) fn acknowledged(&mut self, now: Instant) {
        let Some((sent, length, in_flight)) = self.unacknowledged.pop_front() else {
            return;
        };
        let delay = now.since(sent);
        (self.min_delay, self.last) = (self.min_delay.min(delay), (now, delay));
        let max_delay = self.min_delay * 2 + TARGET_DELAY;
        // The window has grown since that chunk was sent, and on a saturated link so has the delay.
        let delay_now = delay.mul_f64(self.window as f64 / in_flight.max(self.window / 2) as f64);
        if delay > max_delay {
            self.window = self.window.saturating_sub(length / 2).max(min_window());
        } else if delay_now <= max_delay && !self.frames.is_empty() {
            self.window = (self.window + length).min(MAX_WINDOW);
        }
        self.in_flight -= length;
    }
}

/// Reassembles chunked frames.
#[derive(Default)]
pub(super) struct PartReceiver {
    begun: Option<PartialBody>,
    /// Whether a body beyond the limit fails only its call, and not the connection.
    pub(super) skips_long_replies: bool,
}

#[derive(Default)]
struct PartialBody {
    id: u64,
    /// The bytes received. They are kept only while they are within the limit.
    length: usize,
    bytes: BytesMut,
}

/// The result of passing a frame to a [`PartReceiver`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Received {
    /// The frame itself, or the one that it completes.
    pub(super) whole: Option<Frame>,
    /// Whether the sender waits for an acknowledgement.
    pub(super) is_part: bool,
}

impl PartReceiver {
    /// Whether a frame is partly received.
    pub(super) fn has_begun(&self) -> bool {
        self.begun.is_some()
    }

    /// The memory of that frame.
    pub(super) fn held_bytes(&self) -> usize {
        self.begun.as_ref().map_or(0, |body| body.bytes.capacity())
    }

    /// Handles any frame. A reassembled body may have up to `limit` bytes.
    pub(super) fn take(&mut self, frame: Frame, limit: usize) -> Result<Received, FrameError> {
        let is_last =
            ends_parts(frame.kind) && self.begun.as_ref().is_some_and(|body| body.id == frame.id);
        if frame.kind != FrameKind::Part && !is_last {
            return Ok(Received {
                whole: Some(frame),
                is_part: false,
            });
        }
        let begun = self.begun.take().filter(|body| body.id == frame.id);
        let mut body = begun.unwrap_or_default();
        if frame.body.is_empty() && !is_last {
            return Ok(Received {
                whole: None,
                is_part: false,
            });
        }

        body.id = frame.id;
        body.length += frame.body.len();
        if body.length <= limit {
            body.bytes.extend_from_slice(&frame.body);
        } else if self.skips_long_replies {
            body.bytes = BytesMut::new();
        } else {
            let length = u32::try_from(body.length).unwrap_or(u32::MAX);
            return Err(FrameError::Length { length, limit });
        }

        if is_last {
            let whole = if body.length <= limit {
                let body = body.bytes.freeze();
                Frame { body, ..frame }
            } else {
                let text = long_reply(body.length, limit);
                Frame::plain(FrameKind::Refusal, frame.id, text.into())
            };
            return Ok(Received {
                whole: Some(whole),
                is_part: true,
            });
        }
        self.begun = Some(body);
        Ok(Received {
            whole: None,
            is_part: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Frame, FrameError, FrameKind, Instant, MIN_WINDOW, PartReceiver, PartSender};
    use proptest::prelude::*;
    use std::collections::VecDeque;
    use std::time::Duration;

    fn reply(id: u64, bytes: usize) -> Frame {
        Frame::plain(
            FrameKind::Reply,
            id,
            (0..bytes).map(|n| (n % 251) as u8).collect(),
        )
    }

    /// Simulates sending `bytes` over a link. Returns the duration, and the queueing delay behind each chunk.
    fn transfer(bytes: usize, bandwidth: u64, round_trip: Duration) -> (Duration, Vec<Duration>) {
        let start = Instant::from_nanos(10_000_000_000);
        let (mut sender, mut acknowledgements) = (PartSender::new(), VecDeque::new());
        let (mut now, mut free, mut queues) = (start, start, Vec::new());
        sender.push(reply(1, bytes));
        loop {
            while let Some(part) = sender.next(|| now, true) {
                free = free.max(now)
                    + Duration::from_nanos(part.body.len() as u64 * 1_000_000_000 / bandwidth);
                queues.push(free.since(now));
                acknowledgements.push_back(free + round_trip);
            }
            let Some(next) = acknowledgements.pop_front() else {
                return (now.since(start), queues);
            };
            now = next;
            sender.acknowledged(now);
        }
    }

    #[test]
    fn a_narrow_link_is_kept_busy_and_its_queue_short() {
        let (took, queues) = transfer(2_000_000, 125_000, Duration::from_millis(20));
        assert!(
            took < Duration::from_millis(16_500),
            "{took:?} for 16 s of the link's time"
        );
        assert!(
            queues
                .iter()
                .all(|queue| *queue < Duration::from_millis(600)),
            "{queues:?}"
        );
    }

    #[test]
    fn a_long_and_wide_link_is_filled_within_a_few_round_trips() {
        let (took, _) = transfer(8_000_000, 125_000_000, Duration::from_millis(500));
        assert!(took < Duration::from_secs(5), "{took:?}");
    }

    #[test]
    fn parts_beyond_the_limit_are_refused_and_a_withdrawn_frame_is_forgotten() {
        let (mut sender, mut receiver) = (PartSender::new(), PartReceiver::default());
        sender.push(reply(1, 100_000));
        let part = sender.next(Instant::default, false).unwrap();
        assert_eq!(receiver.take(part.clone(), 20_000).unwrap().whole, None);
        assert_eq!(
            receiver.take(part.clone(), 20_000),
            Err(FrameError::Length {
                length: 32_768,
                limit: 20_000
            })
        );
        receiver.take(part, 20_000).unwrap();
        assert!(
            !receiver
                .take(sender.withdraw(1).unwrap(), 20_000)
                .unwrap()
                .is_part
        );
        assert!(!receiver.has_begun() && sender.next(Instant::default, false).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn frames_arrive_whole_between_small_ones_and_every_part_is_acknowledged(
            sizes in proptest::collection::vec(MIN_WINDOW + 1..400_000, 1..8),
        ) {
            let frames: Vec<Frame> = (1..).zip(sizes).map(|(id, bytes)| reply(id, bytes)).collect();
            let (mut sender, mut receiver, mut arrived) = (PartSender::new(), PartReceiver::default(), Vec::new());
            frames.iter().for_each(|frame| sender.push(frame.clone()));
            while let Some(part) = sender.next(Instant::default, true) {
                let received = receiver.take(part, 400_000).unwrap();
                prop_assert!(received.is_part);
                arrived.extend(received.whole);
                sender.acknowledged(Instant::default());
                prop_assert_eq!(receiver.take(reply(99, 5), 400_000).unwrap().whole, Some(reply(99, 5)));
            }
            prop_assert_eq!((arrived, sender.waits_since()), (frames, None));
        }
    }
}
