//! The stream of appends to one follower.
//!
//! Appends are pipelined within a [window](super::window), and their replies are settled in the order of the requests.
//!
//! The transport and the follower try to keep that order. If an append still overtakes its predecessor, it gets a
//! conflict, which says nothing about the follower's log. The stream then just ends, and openraft opens another after
//! the last confirmed entry.
//!
//! openraft counts every success and conflict as contact, and extends the leader's lease from the time at which it made
//! the request. So each of them must come from an RPC that was sent after that, never from what the leader knows.

use super::matching::{Matching, likely_match};
use super::window::{AppendWindow, WindowOpening};
use super::{Peer, PeerCalls, PeerError, SentBatch, disowned, rpc_error};
use crate::types::{LogId, Types, Vote};
use crate::wire::{self, AppendReply};
use crate::{config, method};
use bytes::Bytes;
use futures_util::stream::{FuturesOrdered, StreamExt, unfold};
use futures_util::{FutureExt, Stream};
use muster_model::Instant;
use muster_model::simulation::{if_planted, reached, takes_rare_turn};
use muster_runtime::Runtime;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use std::sync::MutexGuard;
use std::time::Duration;

/// Entries up to this size are included even if the follower may lack their predecessor.
const MAX_PROBE_BYTES: usize = 16 << 10;

/// How long a new commit index waits to be piggybacked on the next entries.
const COMMIT_LINGER: Duration = Duration::from_millis(1);
/// It waits only after entries have arrived within that time this many times in a row. Followers
/// learn of a single write at once.
const BUSY_AFTER: u32 = 8;

/// The result of one request.
pub(super) type Appended<R> = Result<AppendResult<Types<R>>, RPCError<Types<R>>>;
/// The replies in request order.
pub(super) type AppendReplies<'s, R> = BoxStream<'s, Appended<R>>;
/// A stream being opened.
pub(super) type Appending<'s, R> = BoxFuture<'s, Result<AppendReplies<'s, R>, RPCError<Types<R>>>>;

/// The error for a follower that reports a conflict although the append had no previous entry.
pub(super) fn impossible_conflict<R: Runtime>() -> RPCError<Types<R>> {
    rpc_error(PeerError::Refused(
        "it reports a conflict at the start of the log".to_owned(),
    ))
}

/// What is needed to settle the reply to an append.
struct SentAppend<R: Runtime> {
    vote: Vote<R>,
    prev: Option<LogId<R>>,
    last: Option<LogId<R>>,
    /// The entry to try after a conflict.
    hint: Option<LogId<R>>,
    /// Whether it was sent while the entries before it were in flight.
    is_pipelined: bool,
}

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Encodes the entries of one request, up to the batch size.
    fn prepare(
        &self,
        mut append: AppendEntriesRequest<Types<R>>,
        is_pipelined: bool,
    ) -> Result<(SentAppend<R>, Bytes), RPCError<Types<R>>> {
        self.announce_commit_index(&append);
        self.check_readable(&append)?;

        let reversions = self.shared.integrity.reversions_of(self.id);
        self.matching().follow_reversions(reversions);

        let prev = append.prev_log_id;
        let requested = wire::last_of::<R>(&append);
        let shared = self.shared_entry(append.vote.leader_id.term);
        let hint = likely_match(&append, shared);
        let is_probe = !is_pipelined && prev != shared && !self.matching().holds(prev);

        let layout = self.shared.format.layout();
        let mut body = wire::append(self.id, &mut append, layout, self.batch.bytes());
        if is_probe && body.len() > MAX_PROBE_BYTES {
            append.entries.clear();
            body = wire::empty_append(self.id, &append);
        }

        let last = wire::last_of::<R>(&append);
        assert!(last <= requested, "an append is only ever shortened");

        let sent = SentAppend {
            vote: append.vote,
            prev,
            last,
            hint,
            is_pipelined,
        };
        Ok((sent, body))
    }

    /// Fails if `append` is empty because the next entry is damaged here. openraft purges no entry that a stream is
    /// about to send, so only an error lets a snapshot take its place.
    fn check_readable(
        &self,
        append: &AppendEntriesRequest<Types<R>>,
    ) -> Result<(), RPCError<Types<R>>> {
        let next = append.prev_log_id.map_or(0, |id| id.index() + 1);
        let wal = self.shared.integrity.wal.as_ref();
        if append.entries.is_empty() && wal.is_some_and(|wal| wal.is_unreadable(next)) {
            return Err(rpc_error(PeerError::Unreachable(format!(
                "entry {next} is damaged"
            ))));
        }
        Ok(())
    }

    /// The result of an append whose predecessors have all succeeded. `None` if it has overtaken one.
    async fn settle(
        &self,
        append: &SentAppend<R>,
        batch: SentBatch,
    ) -> Result<Option<AppendResult<Types<R>>>, RPCError<Types<R>>> {
        let mut reply: AppendReply<R> = self.settle_batch(batch, append.last != append.prev)?;

        let is_overtaking = append.is_pipelined && reply == AppendReply::Conflict;
        if reached("overtaking-append", is_overtaking) {
            if_planted!("counted-after-gap" => return Ok(Some(Ok(append.last))));
            return Ok(None);
        }

        match &mut reply {
            AppendReply::Success => self.matching().accepted(append.last),
            AppendReply::Conflict => {
                let lost = self.matching().lost_with(append.prev);
                if let Some(last) = lost {
                    self.report_loss(last).await?;
                }
            }
            AppendReply::HigherVote(vote) => *vote = disowned::<R>(*vote, &append.vote),
            AppendReply::PartialSuccess(_) => {}
        }

        let result = reply.into_openraft(append.prev, append.last, append.hint);
        result.map(Some).ok_or_else(impossible_conflict)
    }

    fn shared_entry(&self, term: u64) -> Option<LogId<R>> {
        let shared = self
            .shared
            .shared_entries
            .lock()
            .expect("no panic while held");
        shared.get(&(term, self.id)).copied()
    }

    fn matching(&self) -> MutexGuard<'_, Matching<R>> {
        self.matching.lock().expect("no panic while held")
    }
}

/// A request that has ended, or why it could not be sent.
type FinishedAppend<R> = Result<(SentAppend<R>, SentBatch), RPCError<Types<R>>>;

struct AppendStream<'s, R: Runtime, P, S> {
    peer: &'s Peer<R, P>,
    /// `None` once the input has ended or must not continue.
    input: Option<S>,
    in_flight: FuturesOrdered<BoxFuture<'static, FinishedAppend<R>>>,
    window: AppendWindow,
    /// The term of its requests.
    term: u64,
    /// When the last one was sent, by the clock of leases. Only a planted bug uses it.
    last_sent: Instant,
    /// An empty request that is sent only if no entries follow soon.
    lingering: Option<AppendEntriesRequest<Types<R>>>,
    /// Entries that arrive before this time count as following soon.
    linger_until: Instant,
    /// How many times in a row they did.
    busy_streak: u32,
}

/// Sends the requests from `input` and yields the replies in order. The stream ends after the first
/// failure or partially sent request.
pub(super) fn stream<'s, R, P, S>(
    peer: &'s Peer<R, P>,
    input: S,
) -> impl Stream<Item = Appended<R>> + Send + 's
where
    R: Runtime,
    P: PeerCalls,
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + Send + Unpin + 'static,
{
    let stream = AppendStream {
        peer,
        input: Some(input),
        in_flight: FuturesOrdered::new(),
        window: AppendWindow::default(),
        term: 0,
        last_sent: Instant::default(),
        lingering: None,
        linger_until: Instant::default(),
        busy_streak: 0,
    };

    unfold(stream, |mut stream| async move {
        let result = stream.next().await?;
        Some((result, stream))
    })
}

impl<R, P, S> AppendStream<'_, R, P, S>
where
    R: Runtime,
    P: PeerCalls,
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Option<Appended<R>> {
        loop {
            let max_bytes = self.peer.batch.window_bytes();
            let opening = self.window.opening(R::now(), max_bytes);
            let has_room = opening == WindowOpening::Now;
            let linger_until = self.linger_until;

            tokio::select! {
                biased;
                Some(finished) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    return self.finish(finished).await;
                }
                Some(request) = pull(self.input.as_mut()), if has_room => match request {
                    Some(request) => self.send_or_linger(request),
                    None => self.input = None,
                },
                () = async { R::sleep_until(linger_until).await }, if self.lingering.is_some() => {
                    let request = self.lingering.take().expect("the branch is enabled");
                    self.busy_streak = 0;
                    self.send(request);
                }
                Some(()) = spacing::<R>(opening) => {}
                else => return None,
            }
        }
    }

    /// Without lingering, a client that writes continuously would cost each follower two requests
    /// per write.
    fn send_or_linger(&mut self, request: AppendEntriesRequest<Types<R>>) {
        // The later request supersedes the earlier one.
        let superseded = self.lingering.take();

        if !request.entries.is_empty() {
            if superseded.is_some() || R::now() < self.linger_until {
                self.busy_streak = self.busy_streak.saturating_add(1);
            } else {
                self.busy_streak = 0;
            }
        } else if superseded.is_none() {
            self.linger_until = R::now() + COMMIT_LINGER;
            if self.may_linger() {
                self.lingering = Some(request);
                return;
            }
        }

        self.send(request);
    }

    fn may_linger(&self) -> bool {
        self.busy_streak >= BUSY_AFTER || takes_rare_turn("lingering-commit", 4)
    }

    fn send(&mut self, request: AppendEntriesRequest<Types<R>>) {
        assert!(
            self.lingering.is_none(),
            "a request overtakes the lingering one"
        );
        self.term = request.vote.leader_id.term;
        if_planted!("lease-from-later-append" => self.last_sent = R::boot_time());

        let requested = wire::last_of::<R>(&request);
        let is_pipelined = reached("pipelined-append", self.window.has_entries());
        let (append, body) = match self.peer.prepare(request, is_pipelined) {
            Ok(prepared) => prepared,
            Err(error) => {
                self.input = None;
                let failed = std::future::ready(Err(error));
                self.in_flight.push_back(failed.boxed());
                return;
            }
        };

        // The next request would begin after the entries that were left out.
        if append.last != requested {
            self.input = None;
        }

        let ahead = self.window.bytes();
        let has_entries = append.last != append.prev;
        self.window.sent(R::now(), body.len(), has_entries);

        let sending = self
            .peer
            .send_batch(method::APPEND, body, ahead, Duration::ZERO);
        let finished = sending.map(move |batch| Ok((append, batch)));
        self.in_flight.push_back(finished.boxed());
    }

    async fn finish(&mut self, finished: FinishedAppend<R>) -> Option<Appended<R>> {
        let (append, batch) = match finished {
            Ok(finished) => finished,
            Err(error) => return Some(self.fail(error)),
        };

        let now = R::now();
        self.window.answered(now, batch.took);
        if append.last != append.prev {
            self.linger_until = now + COMMIT_LINGER;
        }

        let result = match self.peer.settle(&append, batch).await.transpose()? {
            Ok(result) => result,
            Err(error) => return Some(self.fail(error)),
        };
        if result.is_ok() {
            self.peer.note_outcome(self.term, Ok(()));
            if_planted!("lease-from-later-append" => self.renew_lease_from_last_request());
        }

        // Later requests depend on all of this one.
        if !matches!(result, Ok(held) if held == append.last) {
            self.close();
        }
        Some(Ok(result))
    }

    fn fail(&mut self, error: RPCError<Types<R>>) -> Appended<R> {
        self.peer.note_outcome(self.term, Err(&error));
        self.close();
        Err(error)
    }

    /// Cancels the requests in flight, and sends no more.
    fn close(&mut self) {
        self.input = None;
        self.in_flight.clear();
        self.window = AppendWindow::default();
        self.lingering = None;
    }

    /// A planted bug: a reply shows only that the follower was there after its own request was sent.
    fn renew_lease_from_last_request(&self) {
        let proof = &self.peer.shared.recent_proof;
        let until = self.last_sent + config::READ_LEASE;
        proof.keep(proof.ticket(), proof.announced(), until);
    }
}

/// Waits until the window opens by itself. `None` at once if it does not.
async fn spacing<R: Runtime>(opening: WindowOpening) -> Option<()> {
    let WindowOpening::At(due) = opening else {
        return None;
    };
    R::sleep_until(due).await;
    Some(())
}

/// The next request: `None` without an input, `Some(None)` at its end.
async fn pull<S: Stream + Unpin>(input: Option<&mut S>) -> Option<Option<S::Item>> {
    Some(input?.next().await)
}

#[cfg(test)]
mod tests;
