//! Answers are built once for identical queries, and large ones are sent once to each agent.
//!
//! Example: 200 clients of an agent watch a service in another datacenter, for which it has no view. Each query goes to
//! a server separately. When an instance changes, the server builds the list once and answers all 200 with the ID of
//! an *offer*. The agent fetches that offer once.

use super::Router;
use super::kept_lists::{KeptLists, ListHold, ListSlot};
use super::router_part;
use crate::support::shared_work::{SharedWork, SideThreads, WorkKey};
use crate::wire::{self, AgentResponse, Answered, Refusal, RowsOffer};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_acl::{Denial, Rights};
use muster_model::{Index, Requester, Secret, codec};
use muster_query::access::{AccessContext, answer_for, answer_from};
use muster_query::{
    Answer, BlockingDecision, LONG_FROM, ListExtent, ListPlan, ListSubject, Query, ROW_BYTES,
    RowFilter, Rows, RowsIdentity, ServiceList, SharedRows, is_long, is_worth_sharing, judge,
};
use muster_raft::View;
use muster_runtime::Runtime;
use muster_state::State;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A larger list is not kept for readers that may come later.
const MAX_IDLE_LIST_BYTES: usize = 8 << 20;
const USUAL_ROW_BYTES: usize = 512;
/// Smaller rows are sent to each blocking query, which saves the round trip of an offer.
const OFFERED_FROM_BYTES: usize = 8 << 10;

/// An answer, and the handle that makes a blocking query's next one incremental.
pub(crate) type HeldAnswer = (Answer, Option<ListHold>);

/// The large answers that this agent recently built, offered or fetched.
pub(super) struct SharedAnswers {
    made: SharedWork<ListKey, HeldAnswer>,
    /// Built inline, for readers that cannot wait for a side thread.
    inline: SharedWork<(ListExtent, ListReader, Query), Arc<Answer>>,
    kept: KeptLists,
    narrowed: SharedWork<(RowsIdentity, Query), (SharedRows, ListHold)>,
    translated: SharedWork<RowsIdentity, SharedRows>,
    offered: SharedWork<RowsIdentity, (u128, Bytes)>,
    fetched: SharedWork<u128, SharedRows>,
    threads: SideThreads,
    rows_visited: AtomicU64,
}

/// The flag is set if the answer is built node by node.
type ListKey = (ListExtent, ListReader, Query, bool);

impl WorkKey<HeldAnswer> for ListKey {
    type Group = Query;

    fn group(&self) -> Query {
        self.2.clone()
    }

    fn key_bytes(&self) -> usize {
        2 * bytes_of(&self.2)
    }

    fn idle_bytes(&self, (answer, hold): &HeldAnswer, newest: &ListKey) -> Option<usize> {
        // The rows may have been deleted from the state since. A hold keeps those that the filter has left out, too.
        let left_out = if hold.is_some() {
            self.0.rows.saturating_sub(answer.rows.count())
        } else {
            0
        };
        let bytes = answer.rows.bytes_up_to(MAX_IDLE_LIST_BYTES) + left_out * USUAL_ROW_BYTES;
        (self.0 == newest.0 && bytes <= MAX_IDLE_LIST_BYTES).then_some(bytes)
    }
}

impl WorkKey<Arc<Answer>> for (ListExtent, ListReader, Query) {
    type Group = Query;

    fn group(&self) -> Query {
        self.2.clone()
    }

    fn key_bytes(&self) -> usize {
        2 * bytes_of(&self.2)
    }
}

impl WorkKey<(SharedRows, ListHold)> for (RowsIdentity, Query) {
    type Group = usize;

    fn group(&self) -> usize {
        self.0.address()
    }

    fn key_bytes(&self) -> usize {
        2 * bytes_of(&self.1)
    }

    /// Its rows are those of a view, which holds them anyway.
    fn idle_bytes(&self, (rows, _): &(SharedRows, ListHold), _: &Self) -> Option<usize> {
        self.0.is_held().then(|| rows.count() * ROW_BYTES)
    }
}

impl WorkKey<SharedRows> for RowsIdentity {
    type Group = usize;

    fn group(&self) -> usize {
        self.address()
    }
}

/// One group, so that an offer can be found by its ID.
impl WorkKey<(u128, Bytes)> for RowsIdentity {
    type Group = ();

    fn group(&self) {}
}

impl WorkKey<SharedRows> for u128 {
    type Group = u128;

    fn group(&self) -> u128 {
        *self
    }
}

/// A filter or a key may be long.
fn bytes_of(query: &Query) -> usize {
    codec::encoded_length(query) as usize
}

/// Whether the reader will want the answer again after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPurpose {
    Once,
    /// A blocking query, with its client's index.
    Watching(Index),
}

/// Everything that determines which rows a reader sees.
#[derive(Clone)]
struct ListReader {
    rights: Rights,
    key_list_policy: bool,
}

impl PartialEq for ListReader {
    fn eq(&self, other: &ListReader) -> bool {
        self.rights.is_same_as(&other.rights) && self.key_list_policy == other.key_list_policy
    }
}

impl AccessContext for ListReader {
    /// A list is only ever read with the reader's own token.
    fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
        Err(Denial::NotFound)
    }

    fn key_list_policy(&self) -> bool {
        self.key_list_policy
    }
}

impl SharedAnswers {
    pub fn new<R: Runtime>() -> Arc<SharedAnswers> {
        let (made, inline, kept, narrowed, translated, offered, fetched, rows_visited) =
            Default::default();
        Arc::new(SharedAnswers {
            made,
            inline,
            kept,
            narrowed,
            translated,
            offered,
            fetched,
            threads: SideThreads::new::<R>(),
            rows_visited,
        })
    }

    fn count(&self, rows: usize) {
        if rows > 0 {
            self.rows_visited.fetch_add(rows as u64, Ordering::Relaxed);
        }
    }

    /// Prepares an answer for sharing, and returns its size in bytes.
    fn share(&self, query: &Query, (mut answer, hold): HeldAnswer) -> (HeldAnswer, usize) {
        let rows = answer.rows.count();
        let mut bytes = answer.rows.own_bytes().max(rows * ROW_BYTES);
        // Many tokens see the same rows, and many changes leave them as they were. Sharing the pointer also shares the
        // encoded document.
        let other = self.made.find(query, |_, _| true).map(|(other, _)| other);
        let may_be_same = |other: &Answer| {
            other.marks == answer.marks || !other.rows.fingerprint_differs(&answer.rows)
        };
        match other.filter(|other| may_be_same(other) && other.rows == answer.rows) {
            Some(other) => (answer.rows, bytes) = (other.rows, rows * ROW_BYTES / 16),
            None if is_long(rows) => answer.rows.prepare_for_waiting(),
            None => {}
        }
        ((answer, hold), bytes)
    }
}

router_part! {
    /// Builds answers, and shares the large ones between their readers.
    Answers
}

impl<R: Runtime> Answers<'_, R> {
    /// Answers `query` from `view`, filtered by the permissions of `requester`.
    pub(super) async fn answer_as(
        self,
        requester: &Requester,
        query: &Query,
        view: &Arc<View>,
        purpose: ReadPurpose,
    ) -> Result<HeldAnswer, Refusal> {
        if self.router.access().lacks_replica(&view.state)
            && let Some(answer) = Box::pin(self.router.cluster_acl().look_up_for(
                &view.state,
                requester,
                query,
            ))
            .await?
        {
            return Ok((answer, None));
        }
        let rights = self
            .router
            .access()
            .rights_for(&view.state, requester, query)?;
        query.check_cost(&view.state, &rights, self.router.responses.max_bytes())?;
        if let Query::Txn { reads } = query {
            muster_model::simulation::evaluated(query);
            return Ok((Box::pin(self.read_txn(reads, view, rights)).await?, None));
        }
        if let Some(extent) = query.extent(&view.state) {
            // A short list is shared for the sake of its body, which a query that goes on waiting does not need.
            if let ReadPurpose::Watching(min_index) = purpose
                && !is_worth_sharing(extent.rows)
                && !query.may_be_slow()
            {
                let answer = answer_for(query, &view.state, &rights, self.router.access())?;
                if judge(min_index, &answer) == BlockingDecision::Wait {
                    self.router.shared.count(answer.rows.count());
                    return Ok((answer, None));
                }
            }
            return Box::pin(self.answer_once(extent, rights, query, view.clone(), purpose)).await;
        }
        let answer = answer_for(query, &view.state, &rights, self.router.access())?;
        self.router.shared.count(answer.rows.count());
        Ok((answer, None))
    }

    /// Answers `query` without waiting. A large list is reused until it changes.
    pub(crate) fn answer_inline(
        self,
        query: &Query,
        state: &State,
        rights: &Rights,
    ) -> Result<Arc<Answer>, Refusal> {
        query.check_cost(state, rights, self.router.responses.max_bytes())?;

        let build = || {
            Ok(Arc::new(answer_for(
                query,
                state,
                rights,
                self.router.access(),
            )?))
        };
        // No body is encoded from it, so a short list is rebuilt faster than it is looked up.
        let Some(extent) = query
            .extent(state)
            .filter(|extent| is_worth_sharing(extent.rows))
        else {
            return build();
        };
        let key = (
            extent,
            ListReader {
                rights: rights.clone(),
                key_list_policy: self.router.access().key_list_policy(),
            },
            query.clone(),
        );
        let shared = self.router.shared.inline.once::<R, _>(key, async {
            let answer = build()?;
            let bytes = answer.rows.own_bytes().max(extent.rows * ROW_BYTES);
            Ok((answer, bytes))
        });
        // Another thread may be building it.
        let mut answer = shared.now_or_never().unwrap_or_else(build);
        if let Ok(answer) = &mut answer
            && answer.marks.index < query.min_index_in(state)
        {
            Arc::make_mut(answer).marks = answer.marks.at_least(query.min_index_in(state));
        }
        debug_assert_eq!(answer, build(), "a cached list equals a rebuilt one");
        answer
    }

    async fn answer_once(
        self,
        extent: ListExtent,
        rights: Rights,
        query: &Query,
        view: Arc<View>,
        purpose: ReadPurpose,
    ) -> Result<HeldAnswer, Refusal> {
        // The first per-node answer is slower than a plain scan.
        let by_node = purpose != ReadPurpose::Once
            && query
                .node_scan(&view.state, !rights.reads_catalog())
                .is_some();
        let reader = ListReader {
            rights,
            key_list_policy: self.router.access().key_list_policy(),
        };
        let key = (extent, reader.clone(), query.clone(), by_node);
        let min_index = query.min_index_in(&view.state);
        let work = async {
            if by_node {
                return Box::pin(self.answer_by_node(extent, reader, query.clone(), view)).await;
            }
            if let Some((subject, choice)) = query.large_list_for(&view.state, &reader.rights) {
                return Box::pin(self.answer_from_list(
                    subject,
                    choice.clone(),
                    reader,
                    query.clone(),
                    view,
                ))
                .await;
            }
            self.answer_by_scan(extent, reader, query.clone(), view, None)
                .await
        };
        let (mut answer, hold) = self.router.shared.made.once::<R, _>(key, work).await?;
        answer.marks = answer.marks.at_least(min_index);
        Ok((answer, hold.inspect(ListHold::linger::<R>)))
    }

    async fn answer_by_scan(
        self,
        extent: ListExtent,
        reader: ListReader,
        query: Query,
        view: Arc<View>,
        hold: Option<ListHold>,
    ) -> Result<(HeldAnswer, usize), Refusal> {
        let (shared, is_slow) = (self.router.shared.clone(), query.may_be_slow());
        let make = move || {
            let answer = answer_for(&query, &view.state, &reader.rights, &reader)?;
            shared.count(extent.rows.max(answer.rows.count()));
            Ok(shared.share(&query, (answer, hold)))
        };
        self.filter_apart(is_slow, extent.rows, make).await?
    }

    async fn answer_by_node(
        self,
        extent: ListExtent,
        reader: ListReader,
        query: Query,
        view: Arc<View>,
    ) -> Result<(HeldAnswer, usize), Refusal> {
        let (shared, hold, is_slow) = (
            self.router.shared.clone(),
            self.router.shared.kept.of_catalog(&query, &reader.rights),
            query.may_be_slow(),
        );
        let Some(mut kept) = hold.by_node() else {
            return self
                .answer_by_scan(extent, reader, query, view, Some(hold))
                .await;
        };
        let rows = query
            .node_scan(&view.state, true)
            .map_or(0, |scan| kept.rows_to_visit(scan, &view.state, LONG_FROM));
        let update = move || {
            let scan = query
                .node_scan(&view.state, true)
                .expect("the caller has found it to be one");
            let (answer, visited) = kept.update(scan, &view.state, &reader.rights);
            debug_assert_eq!(
                Ok(&answer),
                answer_for(&query, &view.state, &reader.rights, &reader).as_ref(),
                "it is as if made anew"
            );
            shared.count(visited);
            hold.keep_by_node(kept);
            shared.share(&query, (answer, Some(hold)))
        };
        self.filter_apart(is_slow, rows, update).await
    }

    async fn answer_from_list(
        self,
        subject: ListSubject,
        choice: RowFilter,
        reader: ListReader,
        query: Query,
        view: Arc<View>,
    ) -> Result<(HeldAnswer, usize), Refusal> {
        let (slot, hold) =
            self.router
                .shared
                .kept
                .of_service(subject.clone(), &query, &reader.rights);
        let list = self.list_in(&slot, subject, &view).await?;
        let (shared, before, is_slow) = (
            self.router.shared.clone(),
            hold.selection(),
            choice.may_be_slow(),
        );
        let rows = before.rows_to_judge(&list.instances);
        shared.count(rows);
        let select = move || {
            let (answer, selection) = answer_from(&list, &choice, &reader.rights, &before);
            debug_assert_eq!(
                Ok(&answer),
                answer_for(&query, &view.state, &reader.rights, &reader).as_ref(),
                "it is as if made anew"
            );
            hold.keep_selection(selection);
            shared.share(&query, (answer, Some(hold)))
        };
        self.filter_apart(is_slow, rows, select).await
    }

    async fn list_in(
        self,
        slot: &ListSlot,
        subject: ListSubject,
        view: &Arc<View>,
    ) -> Result<Arc<ServiceList>, Refusal> {
        let mut newest = slot.value.lock().await;
        if let Some(list) = newest.as_ref().filter(|list| list.is_of(&view.state)) {
            return Ok(list.clone());
        }
        let (plan, view) = (
            ListPlan::new(subject, newest.clone(), &view.state),
            view.clone(),
        );
        let (list, copied) = self
            .apart(plan.rows, move || plan.carry_out(&view.state))
            .await?;
        self.router.shared.count(copied);
        let list = Arc::new(list);
        if newest
            .as_ref()
            .is_none_or(|newest| list.is_newer_than(newest))
        {
            *newest = Some(list.clone());
        }
        Ok(list)
    }

    pub(super) async fn apart<T: Send + 'static>(
        self,
        rows: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.filter_apart(false, rows, work).await
    }

    async fn filter_apart<T: Send + 'static>(
        self,
        is_slow: bool,
        rows: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.router
            .shared
            .threads
            .filter::<R, T>(is_slow, is_long(rows), work)
            .await
            .map_err(Refusal::Refused)
    }

    /// An incremental [`Query::narrow`], shared by all readers of the rows of a view.
    pub(crate) async fn narrow(self, query: &Query, wide: &Answer) -> HeldAnswer {
        let own = wide.rows.clone();
        let (Some(identity), Rows::Instances(instances)) =
            (own.identity().filter(|_| query.narrows()), &*own)
        else {
            return (self.with_filter(query, wide, Query::narrow).await, None);
        };
        let work = async {
            let (hold, query, instances) = (
                self.router.shared.kept.of_copy(query),
                query.clone(),
                instances.clone(),
            );
            let (before, is_slow) = (hold.selection(), query.may_be_slow());
            let rows = before.rows_to_judge(&instances);
            self.router.shared.count(rows);
            let select = move || {
                let selection = query.narrow_again(&instances, &before);
                let taken = SharedRows::from(Rows::Instances(selection.taken()));
                hold.keep_selection(selection);
                let bytes = taken.own_bytes().max(taken.count() * ROW_BYTES);
                ((taken, hold), bytes)
            };
            self.filter_apart(is_slow, rows, select).await
        };
        let narrowed = Box::pin(
            self.router
                .shared
                .narrowed
                .once::<R, _>((identity, query.clone()), work),
        )
        .await;
        narrowed
            .inspect(|(_, hold)| hold.linger::<R>())
            .map_or_else(
                |_| (query.narrow(wide), None),
                |(rows, hold)| (Answer { rows, ..*wide }, Some(hold)),
            )
    }

    /// Runs `filter` on `wide`, on a side thread if the filter of `query` may be slow.
    pub(crate) async fn with_filter<T: Send + 'static>(
        self,
        query: &Query,
        wide: &Answer,
        filter: impl Fn(&Query, &Answer) -> T + Clone + Send + 'static,
    ) -> T {
        if query.may_be_slow() {
            let (query, wide, filter) = (query.clone(), wide.clone(), filter.clone());
            if let Ok(found) =
                Box::pin(self.filter_apart(true, 0, move || filter(&query, &wide))).await
            {
                return found;
            }
        }
        filter(query, wide)
    }

    /// Translates rows of another datacenter to their `wan` addresses, once for identical rows.
    pub(crate) async fn translated(self, mut rows: SharedRows) -> Result<SharedRows, Refusal> {
        let (identity, count) = (rows.identity(), rows.count());
        let work = self.apart(count, move || {
            muster_query::translate::translate(&mut rows);
            (rows, count * ROW_BYTES * 4)
        });
        match identity {
            Some(identity) => {
                self.router
                    .shared
                    .translated
                    .once::<R, _>(identity, work)
                    .await
            }
            None => Ok(work.await?.0),
        }
    }

    /// The response for an agent that fetches large answers separately.
    pub async fn offer(self, mut answered: Answered) -> Result<AgentResponse, Refusal> {
        let rows = &answered.answer.rows;
        let is_large = || {
            is_worth_sharing(rows.count())
                || rows.bytes_up_to(OFFERED_FROM_BYTES) > OFFERED_FROM_BYTES
        };
        let Some(identity) = rows.identity().filter(|_| is_large()) else {
            return Ok(answered.into());
        };

        // The offer is kept besides each reply that copies it.
        let max_bytes = self.router.responses.max_reply_bytes() / 2;
        if answered.answer.rows.bytes_up_to(max_bytes) > max_bytes {
            return Ok(answered.into());
        }

        let rows = std::mem::replace(&mut answered.answer.rows, Rows::Absent.into());
        let count = rows.weight();
        let work = async {
            let encoded = self.apart(count, move || wire::encode_rows(&rows)).await?;
            // The ID grants access to the rows, so it must be unguessable.
            let (number, bytes) = (
                u128::from(R::random()) << 64 | u128::from(R::random()),
                encoded.len(),
            );
            Ok::<_, Refusal>(((number, encoded), bytes))
        };
        let (number, _) = self
            .router
            .shared
            .offered
            .once::<R, _>(identity, work)
            .await?;
        Ok(AgentResponse::Offered(RowsOffer {
            number,
            rows: count as u64,
            filtered: answered.answer.filtered,
            answered,
        }))
    }

    /// The encoded rows of an offer, unless it was evicted.
    pub fn offered_rows(self, number: u128) -> Result<AgentResponse, Refusal> {
        let found = self
            .router
            .shared
            .offered
            .find(&(), |_, (offered, _)| *offered == number);
        found
            .map(|(_, rows)| AgentResponse::OfferedRows(rows))
            .ok_or_else(|| Refusal::Refused("the offer has expired".to_owned()))
    }

    /// Completes an offered answer. `None` if the rows are gone. `fetch` runs unless another reader is already fetching
    /// them.
    pub(crate) async fn fetch_offer(
        self,
        offer: RowsOffer,
        fetch: impl Future<Output = Option<AgentResponse>>,
    ) -> Option<Answered> {
        let work = async {
            let Some(AgentResponse::OfferedRows(encoded)) = fetch.await else {
                return Err(());
            };
            let bytes = encoded.len() * 3;
            let rows = self
                .apart(offer.rows as usize, move || wire::decode_rows(&encoded))
                .await
                .map_err(drop)?;
            Ok((rows.map_err(drop)?, bytes))
        };
        let rows = self
            .router
            .shared
            .fetched
            .once::<R, _>(offer.number, work)
            .await
            .ok()?;
        Some(Answered {
            answer: Answer {
                rows,
                filtered: offer.filtered,
                marks: offer.answered.answer.marks,
            },
            ..offer.answered
        })
    }

    /// How many rows this agent has scanned to build lists.
    pub(crate) fn rows_visited(self) -> u64 {
        self.router.shared.rows_visited.load(Ordering::Relaxed)
    }
}
