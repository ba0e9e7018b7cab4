//! The stream of appends to one follower.
//!
//! One request with entries is in flight at a time. Later proposals are batched into the next, and no request can
//! overtake one that it depends on. An empty request, which only carries the commit index, does not block the next: it
//! depends only on confirmed entries, so the two may arrive in any order.
//!
//! openraft treats a reply that confirms an entry as the reply to every request so far that ends there, and extends the
//! leader's lease from the newest one's send time. So a reply is passed on only when no later request could be mistaken
//! for answered.

use super::matching::{AppendStep, Matching};
use super::{Peer, PeerCalls};
use crate::model::Instant;
use crate::model::simulation::takes_rare_turn;
use crate::raft::types::{LogId, Types};
use crate::raft::{method, wire};
use crate::runtime::Runtime;
use futures_util::stream::{FuturesOrdered, StreamExt, unfold};
use futures_util::{FutureExt, Stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use std::collections::VecDeque;
use std::future::Future;
use std::sync::MutexGuard;
use std::time::Duration;

/// Entries up to this size are included even if the follower may lack their predecessor.
const MAX_PROBE_BYTES: usize = 16 << 10;
/// Requests in flight to one follower, including empty ones.
const UNDER_WAY: usize = 4;

/// How long a new commit index waits to be piggybacked on the next entries.
const COMMIT_LINGER: Duration = Duration::from_millis(1);
/// It waits only after entries have arrived within that time this many times in a row. Followers learn of a single
/// write at once.
const BUSY_AFTER: u32 = 8;

/// The result of one request.
pub(super) type Appended<R> = Result<StreamAppendResult<Types<R>>, RPCError<Types<R>>>;
/// The replies in request order. Some may be omitted.
pub(super) type AppendReplies<'s, R> = BoxStream<'s, Appended<R>>;
/// A stream being opened.
pub(super) type Appending<'s, R> = BoxFuture<'s, Result<AppendReplies<'s, R>, RPCError<Types<R>>>>;

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends the entries of one request that the follower lacks, up to the batch size, and waits for the reply.
    pub(super) fn append(
        &self,
        mut append: AppendEntriesRequest<Types<R>>,
    ) -> impl Future<Output = Result<AppendEntriesResponse<Types<R>>, RPCError<Types<R>>>>
    + Send
    + use<R, P> {
        self.shared
            .recent_proof
            .announce(append.leader_commit.map(|id| id.index()));
        let (peer, asked) = (self.clone(), wire::last_of::<R>(&append));
        async move {
            let guess = peer
                .matching()
                .guess(&append, peer.shared_entry(append.vote.leader_id.term));
            if guess.is_some() {
                let query = AppendEntriesRequest {
                    prev_log_id: guess,
                    entries: Vec::new(),
                    ..append
                };
                Box::pin(peer.exchange(query, AppendStep::Send, false)).await?;
                peer.matching().guessed();
            }
            let step = peer.matching().step(&mut append);
            if step == AppendStep::Confirm {
                return Ok(AppendEntriesResponse::PartialSuccess(append.prev_log_id));
            }
            Ok(match peer.exchange(append, step, true).await? {
                (AppendEntriesResponse::Success, last) if last < asked => {
                    AppendEntriesResponse::PartialSuccess(last)
                }
                (reply, _) => reply,
            })
        }
    }

    /// Sends the RPC. Returns the reply and the last entry sent.
    async fn exchange(
        &self,
        mut append: AppendEntriesRequest<Types<R>>,
        step: AppendStep,
        is_reported: bool,
    ) -> Result<(AppendEntriesResponse<Types<R>>, Option<LogId<R>>), RPCError<Types<R>>> {
        let mut body = wire::append(self.id, &mut append, self.batch.bytes());
        if step == AppendStep::Probe && body.len() > MAX_PROBE_BYTES {
            append.entries.clear();
            body = wire::request(self.id, &append);
        }
        let (prev, last) = (append.prev_log_id, wire::last_of::<R>(&append));
        drop(append);
        let reply = self
            .send_batch(method::APPEND, body, Duration::ZERO)
            .await?;
        match reply {
            AppendEntriesResponse::Success => self.matching().accepted(last, is_reported),
            AppendEntriesResponse::Conflict => self.matching().lacks(prev),
            AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::HigherVote(_) => {}
        }
        Ok((reply, last))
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

/// What a request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AppendContent {
    Entries,
    CommitOnly,
}

/// What the stream does after a reply.
enum AfterReply {
    GoOn,
    Stop,
}

type AppendsInFlight<R> =
    futures_util::future::BoxFuture<'static, (AppendContent, Appended<R>, AfterReply)>;

struct AppendStream<'s, R: Runtime, P, S> {
    peer: &'s Peer<R, P>,
    /// `None` once the input has ended or must not continue.
    input: Option<S>,
    under_way: FuturesOrdered<AppendsInFlight<R>>,
    /// The last entry of each request in flight.
    ends: VecDeque<Option<LogId<R>>>,
    carrying: bool,
    /// An empty request that is sent only if no entries follow soon.
    lingering: Option<AppendEntriesRequest<Types<R>>>,
    /// The deadline for entries to count as following soon, and how many times in a row they did.
    soon: Instant,
    followed: u32,
}

/// Sends the requests from `input` and yields the replies in order. A success that a later reply will also confirm is
/// skipped. The stream ends after the first failure or partially sent request.
pub(super) fn stream<'s, R, P, S>(
    peer: &'s Peer<R, P>,
    input: S,
) -> impl Stream<Item = Appended<R>> + Send + 's
where
    R: Runtime,
    P: PeerCalls,
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + Send + Unpin + 'static,
{
    let (under_way, ends) = (FuturesOrdered::new(), VecDeque::new());
    let sending = AppendStream {
        peer,
        input: Some(input),
        under_way,
        ends,
        carrying: false,
        lingering: None,
        soon: Instant::default(),
        followed: 0,
    };
    unfold(sending, |mut sending| async move {
        sending.next().await.map(|reply| (reply, sending))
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
            let room = !self.carrying && self.under_way.len() < UNDER_WAY;
            let input = self.input.as_mut().filter(|_| room);
            tokio::select! {
                biased;
                Some((load, reply, next)) = self.under_way.next(), if !self.under_way.is_empty() => {
                    let reply = self.replied(load, reply, next);
                    if !self.is_confirmed_later(&reply) {
                        return Some(reply);
                    }
                }
                Some(request) = pull(input), if room => match request {
                    Some(request) => self.send_or_linger(request),
                    None => self.input = None,
                },
                () = async { R::sleep_until(self.soon).await }, if self.lingering.is_some() => {
                    self.followed = 0;
                    self.lingering.take().into_iter().for_each(|request| self.send(request));
                }
                else => return None,
            }
        }
    }

    /// Without lingering, a client that writes continuously would cost each follower two requests per write.
    fn send_or_linger(&mut self, request: AppendEntriesRequest<Types<R>>) {
        // The later request supersedes the earlier one.
        let was_lingering = self.lingering.take().is_some();
        if !request.entries.is_empty() {
            self.followed = if was_lingering || R::now() < self.soon {
                self.followed.saturating_add(1)
            } else {
                0
            };
        } else if !was_lingering {
            self.soon = R::now() + COMMIT_LINGER;
            // The reply to an earlier request would be mistaken for the reply to this one, which may never be sent.
            if self.under_way.is_empty()
                && (self.followed >= BUSY_AFTER || takes_rare_turn("lingering-commit", 4))
            {
                self.lingering = Some(request);
                return;
            }
        }
        self.send(request);
    }

    fn send(&mut self, request: AppendEntriesRequest<Types<R>>) {
        let load = if request.entries.is_empty() {
            AppendContent::CommitOnly
        } else {
            AppendContent::Entries
        };
        self.carrying = load == AppendContent::Entries;
        let (prev, last) = (request.prev_log_id, wire::last_of::<R>(&request));
        let reply = self.peer.append(request);
        let settled = reply.map(move |reply| match reply {
            Err(error) => (load, Err(error), AfterReply::Stop),
            Ok(reply) => {
                let whole =
                    !matches!(&reply, AppendEntriesResponse::PartialSuccess(part) if *part != last);
                let result = reply.into_stream_result(prev, last);
                let next = if whole && result.is_ok() {
                    AfterReply::GoOn
                } else {
                    AfterReply::Stop
                };
                (load, Ok(result), next)
            }
        });
        self.under_way.push_back(settled.boxed());
        self.ends.push_back(last);
    }

    /// Whether a later request in flight ends at the entry that this reply confirms.
    fn is_confirmed_later(&self, reply: &Appended<R>) -> bool {
        matches!(reply, Ok(Ok(matching)) if self.ends.iter().any(|end| end <= matching))
    }

    fn replied(
        &mut self,
        load: AppendContent,
        reply: Appended<R>,
        next: AfterReply,
    ) -> Appended<R> {
        self.ends.pop_front();
        if load == AppendContent::Entries {
            (self.carrying, self.soon) = (false, R::now() + COMMIT_LINGER);
        }
        match next {
            AfterReply::GoOn => {}
            AfterReply::Stop => {
                self.input = None;
                self.under_way.clear();
                self.ends.clear();
            }
        }
        reply
    }
}

/// The next request: `None` without an input, `Some(None)` at its end.
async fn pull<S: Stream + Unpin>(input: Option<&mut S>) -> Option<Option<S::Item>> {
    match input {
        Some(input) => Some(input.next().await),
        None => None,
    }
}

#[cfg(test)]
mod tests;
