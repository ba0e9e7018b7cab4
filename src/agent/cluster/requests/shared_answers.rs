//! Answers are built once for identical queries, and large ones are sent once to each agent.
//!
//! Example: 200 clients of an agent watch a service in another datacenter, for which it has no view. Each query goes to
//! a server separately. When an instance changes, the server builds the list once and answers all 200 with the ID of
//! an *offer*. The agent fetches that offer once.

use super::{RequestSubject, Router, router_part};
use crate::reads::{EvaluationQueue, ListError, ListStates};
use crate::wire::{self, AgentResponse, Answered, Refusal, RowsOffer};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_acl::Rights;
use muster_query::access::{AccessContext, ResolvedAccess, answer_for};
use muster_query::results::{AuthorizedList, Form, FormSource, ListHold, ListRefusal, ReadPurpose};
use muster_query::{
    Answer, BlockingDecision, Query, ReadOptions, Rows, SharedRows, is_long, is_worth_sharing,
    judge,
};
use muster_raft::{Raft, View};
use muster_runtime::Runtime;
use std::sync::Arc;

/// Smaller rows are sent to each blocking query, which saves the round trip of an offer.
const OFFERED_FROM_BYTES: usize = 8 << 10;

/// An answer, and the handle that makes a blocking query's next one incremental.
pub(crate) type HeldAnswer = (Answer, Option<ListHold>);

router_part! {
    /// Builds answers, and shares the large ones between their readers.
    Answers
}

impl<R: Runtime> Answers<'_, R> {
    /// Answers `query`, filtered by the permissions of its requester. If another reader has the list in a newer state
    /// than `view`, that takes its place.
    pub(super) async fn answer_as(
        self,
        raft: &Raft<R>,
        (query, options): (&Query, &ReadOptions),
        view: &mut Arc<View>,
        purpose: ReadPurpose,
    ) -> Result<HeldAnswer, Refusal> {
        let router = self.router;
        let requester = &options.requester;
        // The lookup's type is erased, or the check that it is `Send` can exceed the recursion limit.
        if router.access().lacks_replica(&view.state)
            && let Some(answer) = router
                .cluster_acl()
                .look_up_for(&view.state, requester, query)
                .boxed()
                .await?
        {
            return Ok((answer, None));
        }

        let rights = self.rights_for(query, options, view)?;
        if let Query::Txn { reads } = query {
            muster_model::simulation::evaluated(query);
            return Ok((Box::pin(self.read_txn(reads, view, rights)).await?, None));
        }

        let scan = query.scan(&view.state);
        if !scan.is_shared {
            let answer = self.answer_alone(query, scan.rows, view, &rights).await?;
            return Ok((answer, None));
        }
        // A short list is shared for the sake of its body, which a query that goes on waiting does not need.
        if let ReadPurpose::Watching(min_index) = purpose
            && !is_worth_sharing(scan.rows)
            && !query.may_be_slow()
        {
            let answer = self.answer_alone(query, scan.rows, view, &rights).await?;
            if judge(min_index, &answer) == BlockingDecision::Wait {
                return Ok((answer, None));
            }
        }

        let authorize = |view: &View| {
            if raft.is_quarantined()
                || router.is_delegated(&view.state, RequestSubject::Read(query, options))
            {
                return Err(Refusal::NotLeader(None));
            }
            let rights = self.rights_for(query, options, view)?;
            Ok(self.reader(query, view, rights, purpose))
        };
        let reader = self.reader(query, view, rights, purpose);
        let (answer, hold) =
            Box::pin(self.find(raft, EvaluationQueue::Reads, reader, view, &authorize)).await?;
        Ok((answer, Some(hold)))
    }

    fn rights_for(
        self,
        query: &Query,
        options: &ReadOptions,
        view: &View,
    ) -> Result<Rights, Refusal> {
        let access = self.router.access();
        let rights = access.rights_for(&view.state, &options.requester, query)?;
        query.check_cost(&view.state, &rights, self.router.responses.max_bytes())?;
        Ok(rights)
    }

    fn reader(
        self,
        query: &Query,
        view: &View,
        rights: Rights,
        purpose: ReadPurpose,
    ) -> AuthorizedList {
        let key_list_policy = self.router.access().key_list_policy();
        AuthorizedList::of_read(query, &view.state, rights, key_list_policy, purpose)
    }

    /// For a result that no list keeps, and that takes a scan of `rows` rows.
    async fn answer_alone(
        self,
        query: &Query,
        rows: usize,
        view: &Arc<View>,
        rights: &Rights,
    ) -> Result<Answer, Refusal> {
        let results = &self.router.results;
        let answer = if is_long(rows) {
            Box::pin(self.answer_apart(query, rows, view, rights)).await?
        } else {
            let answer = answer_for(query, &view.state, rights, self.router.access())?;
            results.pace(rows).await;
            answer
        };

        results.count_rows(answer.rows.count());
        Ok(answer)
    }

    async fn answer_apart(
        self,
        query: &Query,
        rows: usize,
        view: &Arc<View>,
        rights: &Rights,
    ) -> Result<Answer, Refusal> {
        let access = ResolvedAccess::of(query, &view.state, self.router.access());
        let (query, view, rights) = (query.clone(), view.clone(), rights.clone());

        let evaluate = move || answer_for(&query, &view.state, &rights, &access);
        Ok(self.apart(rows, evaluate).await??)
    }

    async fn find(
        self,
        raft: &Raft<R>,
        queue: EvaluationQueue,
        reader: AuthorizedList,
        view: &mut Arc<View>,
        authorize: &(dyn Fn(&View) -> Result<AuthorizedList, Refusal> + Sync),
    ) -> Result<(Answer, ListHold), Refusal> {
        let newest = &|| raft.view();
        let states = ListStates { newest, authorize };

        let finding = self
            .router
            .results
            .find::<R, _>(queue, reader, view.clone(), states);
        let found;
        (found, *view) = finding.await.map_err(|error| match error {
            ListError::Unauthorized(refusal) => refusal,
            ListError::Refused(ListRefusal::Denied(denial)) => denial.into(),
            ListError::Refused(ListRefusal::TooLarge | ListRefusal::TooLargeToConfirm) => {
                unreachable!("only a view is refused for its size")
            }
            ListError::Failed(error) => Refusal::Refused(error),
        })?;
        Ok(found.into_read())
    }

    /// Answers `query` from this server's newest state, for DNS. `None` if `rights` are denied it, or it is too large.
    pub(crate) async fn answer_locally(
        self,
        raft: &Raft<R>,
        query: &Query,
        rights: &Rights,
    ) -> Option<Answer> {
        let mut view = raft.view();
        let max_bytes = self.router.responses.max_bytes();
        query.check_cost(&view.state, rights, max_bytes).ok()?;

        // No body is encoded from it, so a short list is rebuilt faster than it is looked up.
        let scan = query.scan(&view.state);
        let is_kept = scan.is_shared && is_worth_sharing(scan.rows);
        if !is_kept && is_long(scan.rows) {
            let answering = self.answer_apart(query, scan.rows, &view, rights);
            return Box::pin(answering).await.ok();
        }
        if !is_kept {
            return answer_for(query, &view.state, rights, self.router.access()).ok();
        }

        // Its token was resolved against no particular state.
        let authorize =
            |view: &View| Ok(self.reader(query, view, rights.clone(), ReadPurpose::Once));
        let reader = self.reader(query, &view, rights.clone(), ReadPurpose::Once);
        let found =
            Box::pin(self.find(raft, EvaluationQueue::Dns, reader, &mut view, &authorize)).await;
        found.ok().map(|(answer, _)| answer)
    }

    /// The same, unless it would have to wait for a side thread or for another reader.
    pub(crate) fn answer_now(
        self,
        raft: &Raft<R>,
        query: &Query,
        rights: &Rights,
    ) -> Option<Answer> {
        self.answer_locally(raft, query, rights).now_or_never()?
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
        let threads = self.router.results.threads(EvaluationQueue::Reads);
        let done = threads.filter::<R, T>(is_slow, is_long(rows), work).await;
        done.map_err(Refusal::Refused)
    }

    /// An incremental [`Query::narrow`], shared by all readers of the rows of a view.
    pub(crate) async fn narrow(self, query: &Query, wide: &Answer) -> HeldAnswer {
        if !query.narrows() {
            return (wide.clone(), None);
        }

        let own = wide.rows.clone();
        let (Some(identity), Rows::Instances(instances)) = (own.identity(), &*own) else {
            return (self.with_filter(query, wide, Query::narrow).await, None);
        };

        let results = &self.router.results;
        let kept = || results.in_lists(|lists| lists.selection(R::now(), query));
        let work = async {
            let before = kept().map(|(selection, _)| selection).unwrap_or_default();
            let rows = before.rows_to_judge(instances);
            results.count_rows(rows);

            let (own_query, instances) = (query.clone(), instances.clone());
            let select = move || own_query.narrow_again(&instances, &before);
            let selection = self.filter_apart(query.may_be_slow(), rows, select).await?;

            let taken = SharedRows::from(Rows::Instances(selection.taken()));
            let bytes = taken.heap_bytes();
            results.change_lists(|lists| lists.keep_selection(R::now(), query, selection));
            Ok::<_, Refusal>((taken, bytes))
        };

        let form = Form::Narrowed(Box::new(query.clone()));
        let key = (FormSource::Rows(identity), form);
        match Box::pin(results.form::<R, _, _>(key, work)).await {
            Ok(rows) => (Answer { rows, ..*wide }, kept().map(|(_, hold)| hold)),
            Err(_) => (query.narrow(wide), None),
        }
    }

    /// The same without waiting. `None` if `wide` is long, and no reader has narrowed it yet.
    pub(crate) fn narrow_now(self, query: &Query, wide: &Answer) -> Option<Answer> {
        if !is_long(wide.rows.count()) || !query.narrows() {
            return Some(query.narrow(wide));
        }

        // Only rows with another holder have an identity.
        let own = wide.rows.clone();
        let form = Form::Narrowed(Box::new(query.clone()));
        let key = (FormSource::Rows(own.identity()?), form);

        let rows = self.router.results.made_form::<R, SharedRows>(&key)?;
        Some(Answer { rows, ..*wide })
    }

    /// Runs `filter` on `wide`, on a side thread if that is long or the filter of `query` may be slow.
    pub(crate) async fn with_filter<T: Send + 'static>(
        self,
        query: &Query,
        wide: &Answer,
        filter: impl Fn(&Query, &Answer) -> T + Clone + Send + 'static,
    ) -> T {
        let is_slow = query.may_be_slow();
        let rows = wide.rows.count();

        if is_slow || is_long(rows) {
            let (query, wide, filter) = (query.clone(), wide.clone(), filter.clone());
            if let Ok(found) =
                Box::pin(self.filter_apart(is_slow, rows, move || filter(&query, &wide))).await
            {
                return found;
            }
        }
        filter(query, wide)
    }

    /// Translates rows of another datacenter to their `wan` addresses, once for identical rows.
    pub(crate) async fn translated(self, mut rows: SharedRows) -> Result<SharedRows, Refusal> {
        let identity = rows.identity();
        let is_kept = identity.is_some();

        let work = self.apart(rows.count(), move || {
            muster_query::translate::translate(&mut rows);
            let bytes = if is_kept {
                rows.decoded_heap_bytes()
            } else {
                0
            };
            (rows, bytes)
        });
        let Some(identity) = identity else {
            return Ok(work.await?.0);
        };

        let key = (FormSource::Rows(identity), Form::Translated);
        self.router.results.form::<R, _, _>(key, work).await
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

        // The ID grants access to the rows, so it must be unguessable.
        let draw = async {
            Ok::<_, Refusal>((u128::from(R::random()) << 64 | u128::from(R::random()), 0))
        };
        let results = &self.router.results;
        let key = (FormSource::Rows(identity), Form::OfferId);
        let number = results.form::<R, _, _>(key, draw).await?;

        let rows = std::mem::replace(&mut answered.answer.rows, Rows::Absent.into());
        let count = rows.weight();
        let encode = self.apart(count, move || {
            let encoded = wire::encode_rows(&rows);
            let bytes = encoded.len();
            (encoded, bytes)
        });
        let key = (FormSource::Offer(number), Form::Encoded);
        results.form::<R, Bytes, _>(key, encode).await?;

        Ok(AgentResponse::Offered(RowsOffer {
            number,
            rows: count as u64,
            filtered: answered.answer.filtered,
            answered,
        }))
    }

    /// The encoded rows of an offer, unless it was evicted.
    pub fn offered_rows(self, number: u128) -> Result<AgentResponse, Refusal> {
        let key = (FormSource::Offer(number), Form::Encoded);
        let found = self.router.results.made_form::<R, Bytes>(&key);
        found
            .map(AgentResponse::OfferedRows)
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
            let decode = move || {
                let rows = wire::decode_rows(&encoded).map_err(drop)?;
                let bytes = rows.decoded_heap_bytes();
                Ok((rows, bytes))
            };
            self.apart(offer.rows as usize, decode)
                .await
                .map_err(drop)?
        };

        let key = (FormSource::Offer(offer.number), Form::Decoded);
        let rows = self.router.results.form::<R, _, _>(key, work).await.ok()?;
        Some(Answered {
            answer: Answer {
                rows,
                filtered: offer.filtered,
                marks: offer.answered.answer.marks,
            },
            ..offer.answered
        })
    }
}
