//! The stream of appends to one follower.
//!
//! One request with entries is in flight at a time. Later proposals are batched into the next, and no request can
//! overtake one that it depends on. An empty request, which only carries the commit index, does not block the next: it
//! depends only on confirmed entries, so the two may arrive in any order.
//!
//! openraft counts every success and conflict as contact, and extends the leader's lease from the time at which it made
//! the request. So each of them must come from an RPC that was sent after that, never from what the leader knows.

use super::matching::{Matching, likely_match};
use super::{Peer, PeerCalls};
use super::{PeerError, rpc_error};
use crate::method;
use crate::types::{LogId, Types};
use crate::wire::{self, AppendReply};
use futures_util::stream::{FuturesOrdered, StreamExt, unfold};
use futures_util::{FutureExt, Stream};
use muster_model::Instant;
use muster_model::simulation::takes_rare_turn;
use muster_runtime::Runtime;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use std::future::Future;
use std::sync::MutexGuard;
use std::time::Duration;

/// Entries up to this size are included even if the follower may lack their predecessor.
const MAX_PROBE_BYTES: usize = 16 << 10;
/// Requests in flight to one follower, including empty ones.
const MAX_IN_FLIGHT: usize = 4;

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

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends the entries of one request, up to the batch size, and waits for the reply.
    pub(super) fn append(
        &self,
        append: AppendEntriesRequest<Types<R>>,
    ) -> impl Future<Output = Appended<R>> + Send + use<R, P> {
        self.announce_commit_index(&append);

        let peer = self.clone();
        async move {
            peer.check_readable(&append)?;
            let reversions = peer.shared.integrity.reversions_of(peer.id);
            peer.matching().follow_reversions(reversions);

            peer.exchange(append).await
        }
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

    async fn exchange(&self, mut append: AppendEntriesRequest<Types<R>>) -> Appended<R> {
        let prev = append.prev_log_id;
        let requested = wire::last_of::<R>(&append);
        let shared = self.shared_entry(append.vote.leader_id.term);
        let hint = likely_match(&append, shared);
        let is_probe = prev != shared && !self.matching().holds(prev);

        let layout = self.shared.format.layout();
        let mut body = wire::append(self.id, &mut append, layout, self.batch.bytes());
        if is_probe && body.len() > MAX_PROBE_BYTES {
            append.entries.clear();
            body = wire::empty_append(self.id, &append);
        }

        let last = wire::last_of::<R>(&append);
        assert!(last <= requested, "an append is only ever shortened");
        drop(append);

        let reply: AppendReply<R> = self
            .send_batch(method::APPEND, body, Duration::ZERO)
            .await?;
        match reply {
            AppendReply::Success => self.matching().accepted(last),
            AppendReply::Conflict => {
                let lost = self.matching().lost_with(prev);
                if let Some(last) = lost {
                    self.report_loss(last).await?;
                }
            }
            AppendReply::PartialSuccess(_) | AppendReply::HigherVote(_) => {}
        }

        reply
            .into_openraft(prev, last, hint)
            .ok_or_else(impossible_conflict)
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

/// A request that has ended.
struct FinishedAppend<R: Runtime> {
    had_entries: bool,
    result: Appended<R>,
    /// Whether the follower holds all of it. Later requests depend on that.
    is_complete: bool,
}

struct AppendStream<'s, R: Runtime, P, S> {
    peer: &'s Peer<R, P>,
    /// `None` once the input has ended or must not continue.
    input: Option<S>,
    in_flight: FuturesOrdered<BoxFuture<'static, FinishedAppend<R>>>,
    /// Whether a request with entries is in flight.
    is_sending_entries: bool,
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
        is_sending_entries: false,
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
            let has_room = !self.is_sending_entries && self.in_flight.len() < MAX_IN_FLIGHT;
            let linger_until = self.linger_until;

            tokio::select! {
                biased;
                Some(finished) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    return Some(self.finish(finished));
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
            !self.is_sending_entries,
            "a request could overtake the entries that it depends on"
        );
        assert!(
            self.lingering.is_none(),
            "a request overtakes the lingering one"
        );
        assert!(self.in_flight.len() < MAX_IN_FLIGHT);

        let had_entries = !request.entries.is_empty();
        let last = wire::last_of::<R>(&request);

        let peer = self.peer.clone();
        let term = request.vote.leader_id.term;

        let finished = self.peer.append(request).map(move |result| {
            match &result {
                Ok(Ok(_)) => peer.note_outcome(term, Ok(())),
                Ok(Err(_)) => {}
                Err(error) => peer.note_outcome(term, Err(error)),
            }

            let is_complete = matches!(result, Ok(Ok(held)) if held == last);
            FinishedAppend {
                had_entries,
                result,
                is_complete,
            }
        });

        self.is_sending_entries = had_entries;
        self.in_flight.push_back(finished.boxed());
    }

    fn finish(&mut self, finished: FinishedAppend<R>) -> Appended<R> {
        if finished.had_entries {
            assert!(self.in_flight.is_empty(), "nothing is sent behind entries");
            self.is_sending_entries = false;
            self.linger_until = R::now() + COMMIT_LINGER;
        }

        if !finished.is_complete {
            self.input = None;
            self.in_flight.clear();
            self.lingering = None;
        }

        finished.result
    }
}

/// The next request: `None` without an input, `Some(None)` at its end.
async fn pull<S: Stream + Unpin>(input: Option<&mut S>) -> Option<Option<S::Item>> {
    Some(input?.next().await)
}

#[cfg(test)]
mod tests;
