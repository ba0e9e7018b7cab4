//! Appends to one server, as a stream.
//!
//! One request with entries is under way at a time: what is proposed meanwhile goes together in the next, and no
//! request can overtake one it builds on. A request without entries, by which a follower learns what is committed, does
//! not hold the next one up: it builds only on what the follower has confirmed, so the two may arrive in any order.
//!
//! openraft takes a reply that confirms an entry as the reply to every request sent so far that ends there, and counts
//! the newest of them as heard: its sending time extends the leader's lease. So a reply is passed on only once no
//! request behind it could be mistaken for answered.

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

/// Entries up to this size are sent along when the follower may not hold what they build on.
const MAX_PROBE_BYTES: usize = 16 << 10;
/// Requests under way to one server, those without entries included.
const UNDER_WAY: usize = 4;

/// How long word of a commit waits for the next entries, which would carry it along.
const COMMIT_LINGER: Duration = Duration::from_millis(1);
/// It waits only after entries came within that time so often in a row. Followers learn of a lone write at once.
const BUSY_AFTER: u32 = 8;

/// What came of one request.
pub(super) type Appended<R> = Result<StreamAppendResult<Types<R>>, RPCError<Types<R>>>;
/// The replies, in the order of the requests; not every one of them.
pub(super) type AppendReplies<'s, R> = BoxStream<'s, Appended<R>>;
/// A stream being opened.
pub(super) type Appending<'s, R> = BoxFuture<'s, Result<AppendReplies<'s, R>, RPCError<Types<R>>>>;

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends what the follower lacks of one request, cut to what fits, and waits for the reply.
    pub(super) fn append(
        &self,
        mut append: AppendEntriesRequest<Types<R>>,
    ) -> impl Future<Output = Result<AppendEntriesResponse<Types<R>>, RPCError<Types<R>>>> + Send + use<R, P> {
        let (peer, asked) = (self.clone(), wire::last_of::<R>(&append));
        async move {
            let guess = peer.matching().guess(&append, peer.shared_entry(append.vote.leader_id.term));
            if guess.is_some() {
                let question = AppendEntriesRequest { prev_log_id: guess, entries: Vec::new(), ..append };
                Box::pin(peer.exchange(question, AppendStep::Send, false)).await?;
                peer.matching().guessed();
            }
            let step = peer.matching().step(&mut append);
            if step == AppendStep::Confirm {
                return Ok(AppendEntriesResponse::PartialSuccess(append.prev_log_id));
            }
            Ok(match peer.exchange(append, step, true).await? {
                (AppendEntriesResponse::Success, last) if last < asked => AppendEntriesResponse::PartialSuccess(last),
                (reply, _) => reply,
            })
        }
    }

    /// Makes the call. Returns the reply, and where what was sent ends.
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
        let reply = self.send_batch(method::APPEND, body, Duration::ZERO).await?;
        match reply {
            AppendEntriesResponse::Success => self.matching().accepted(last, is_reported),
            AppendEntriesResponse::Conflict => self.matching().lacks(prev),
            AppendEntriesResponse::PartialSuccess(_) | AppendEntriesResponse::HigherVote(_) => {}
        }
        Ok((reply, last))
    }

    fn shared_entry(&self, term: u64) -> Option<LogId<R>> {
        let shared = self.shared.shared_entries.lock().expect("no panic while held");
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

/// What follows a reply.
enum AfterReply {
    GoOn,
    Stop,
}

type AppendsInFlight<R> = futures_util::future::BoxFuture<'static, (AppendContent, Appended<R>, AfterReply)>;

struct AppendStream<'s, R: Runtime, P, S> {
    peer: &'s Peer<R, P>,
    /// `None` once it has ended, or must not go on.
    input: Option<S>,
    under_way: FuturesOrdered<AppendsInFlight<R>>,
    /// Where each of those ends.
    ends: VecDeque<Option<LogId<R>>>,
    carrying: bool,
    /// A request without entries that is sent only if no entries follow soon.
    lingering: Option<AppendEntriesRequest<Types<R>>>,
    /// Until when entries count as following soon, and how often in a row they did.
    soon: Instant,
    followed: u32,
}

/// Sends what `input` gives and yields replies in order: success that a later request will confirm as well is left to
/// that one. Ends after the first that is no success, or of which only a part fitted.
pub(super) fn stream<'s, R, P, S>(peer: &'s Peer<R, P>, input: S) -> impl Stream<Item = Appended<R>> + Send + 's
where
    R: Runtime,
    P: PeerCalls,
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + Send + Unpin + 'static,
{
    let (under_way, ends) = (FuturesOrdered::new(), VecDeque::new());
    let sending =
        AppendStream { peer, input: Some(input), under_way, ends, carrying: false, lingering: None, soon: Instant::default(), followed: 0 };
    unfold(sending, |mut sending| async move { sending.next().await.map(|reply| (reply, sending)) })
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

    /// A client that writes without a pause would otherwise cost each follower two requests for each write.
    fn send_or_linger(&mut self, request: AppendEntriesRequest<Types<R>>) {
        // The later request says all that the earlier one did.
        let was_lingering = self.lingering.take().is_some();
        if !request.entries.is_empty() {
            self.followed = if was_lingering || R::now() < self.soon { self.followed.saturating_add(1) } else { 0 };
        } else if !was_lingering {
            self.soon = R::now() + COMMIT_LINGER;
            // The reply to an earlier request would be taken for the reply to this one, which may never be sent.
            if self.under_way.is_empty() && (self.followed >= BUSY_AFTER || takes_rare_turn("lingering-commit", 4)) {
                self.lingering = Some(request);
                return;
            }
        }
        self.send(request);
    }

    fn send(&mut self, request: AppendEntriesRequest<Types<R>>) {
        let load = if request.entries.is_empty() { AppendContent::CommitOnly } else { AppendContent::Entries };
        self.carrying = load == AppendContent::Entries;
        let (prev, last) = (request.prev_log_id, wire::last_of::<R>(&request));
        let reply = self.peer.append(request);
        let settled = reply.map(move |reply| match reply {
            Err(error) => (load, Err(error), AfterReply::Stop),
            Ok(reply) => {
                let whole = !matches!(&reply, AppendEntriesResponse::PartialSuccess(part) if *part != last);
                let result = reply.into_stream_result(prev, last);
                let next = if whole && result.is_ok() { AfterReply::GoOn } else { AfterReply::Stop };
                (load, Ok(result), next)
            }
        });
        self.under_way.push_back(settled.boxed());
        self.ends.push_back(last);
    }

    /// Whether a request behind this reply ends where it confirms.
    fn is_confirmed_later(&self, reply: &Appended<R>) -> bool {
        matches!(reply, Ok(Ok(matching)) if self.ends.iter().any(|end| end <= matching))
    }

    fn replied(&mut self, load: AppendContent, reply: Appended<R>, next: AfterReply) -> Appended<R> {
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

/// The next request; `None` if there is nowhere to take one from, `Some(None)` at the end.
async fn pull<S: Stream + Unpin>(input: Option<&mut S>) -> Option<Option<S::Item>> {
    match input {
        Some(input) => Some(input.next().await),
        None => None,
    }
}

#[cfg(test)]
mod tests;
