//! Long answers are made once for all who ask the same, and travel once to each agent.
//!
//! Example: 200 clients of a follower watch a service of 10,000 instances. Each query goes to the leader by itself, so
//! each has its own proof. When an instance changes, the leader makes the list once and answers all 200 with the number
//! of an *offer*. The follower fetches that offer once.

use super::Router;
use crate::acl::{Denial, Rights};
use crate::agent::shared_work::{SharedWork, SideThreads};
use crate::agent::wire::{self, AgentResponse, Answered, Refusal, RowsOffer};
use crate::logic::access::{AccessContext, KeptAnswer, answer_for};
use crate::logic::query::{Answer, ListExtent, Query, Rows, RowsIdentity, SharedRows, is_long};
use crate::model::simulation::reached;
use crate::model::{Requester, Secret};
use crate::raft::View;
use crate::runtime::Runtime;
use crate::state::State;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// What a row of an answer is reckoned: the pointers to what the state holds anyway.
const ROW_BYTES: usize = 96;

/// The long answers that this agent made, offered or fetched lately.
pub(super) struct SharedAnswers {
    made: SharedWork<ListKey, KeptAnswer>,
    narrowed: SharedWork<(RowsIdentity, Query), SharedRows>,
    translated: SharedWork<RowsIdentity, SharedRows>,
    offered: SharedWork<RowsIdentity, (u128, Bytes)>,
    fetched: SharedWork<u128, SharedRows>,
    threads: SideThreads,
    rows_visited: AtomicU64,
}

type ListKey = (ListExtent, ListReader, Query);

/// All that decides which rows of a list somebody sees.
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
    /// No list is read with a token other than the reader's.
    fn rights_of(&self, _: &State, _: &Secret) -> Result<Rights, Denial> {
        Err(Denial::NotFound)
    }

    fn key_list_policy(&self) -> bool {
        self.key_list_policy
    }
}

impl SharedAnswers {
    pub fn new<R: Runtime>() -> Arc<SharedAnswers> {
        let (made, narrowed, translated, offered, fetched, rows_visited) = Default::default();
        Arc::new(SharedAnswers { made, narrowed, translated, offered, fetched, threads: SideThreads::new::<R>(), rows_visited })
    }

    fn count(&self, rows: usize) {
        if rows > 0 {
            self.rows_visited.fetch_add(rows as u64, Ordering::Relaxed);
        }
    }

    fn make(&self, (extent, reader, query): &ListKey, state: &State) -> Result<(KeptAnswer, usize), Refusal> {
        let answer = answer_for(query, state, &reader.rights, reader)?;
        Ok(self.keep(query, state, answer, extent.rows))
    }

    /// The same out of a recent answer, if there is one and that is quick.
    fn update(&self, (_, reader, query): &ListKey, state: &State) -> Option<(KeptAnswer, usize)> {
        let recent = self.made.find(|(_, other, asked), _| asked == query && other == reader)?;
        let (answer, visited) = recent.updated(query, state, &reader.rights, reader)?;
        reached("updated-answer", true);
        debug_assert_eq!(Some(&answer), answer_for(query, state, &reader.rights, reader).ok().as_ref(), "it is as if made anew");
        Some(self.keep(query, state, answer, visited))
    }

    /// With the bytes that it takes.
    fn keep(&self, query: &Query, state: &State, mut answer: Answer, visited: usize) -> (KeptAnswer, usize) {
        let (rows, mut row_bytes) = (answer.rows.count(), ROW_BYTES);
        self.count(rows.max(visited));
        // Many tokens see the same rows. With one pointer to them they share the document, too.
        let other = self.made.find(|(_, _, asked), _| asked == query).map(|other| other.answer);
        match other.filter(|other| other.marks == answer.marks && other.rows == answer.rows) {
            Some(other) => (answer.rows, row_bytes) = (other.rows, ROW_BYTES / 16),
            None if is_long(rows) => answer.rows.prepare_for_waiting(),
            None => {}
        }
        (KeptAnswer::new(answer, state), rows * row_bytes)
    }
}

impl<R: Runtime> Router<R> {
    /// Answers `query` from `view` with what `requester` may see.
    pub(super) async fn answer_as(&self, requester: &Requester, query: &Query, view: &Arc<View>) -> Result<Answer, Refusal> {
        let rights = self.access().rights_in(&view.state, requester)?;
        match query.extent(&view.state) {
            Some(extent) => Box::pin(self.answer_once(extent, rights, query, view.clone())).await,
            None => Ok(answer_for(query, &view.state, &rights, self.access()).inspect(|answer| self.shared.count(answer.rows.count()))?),
        }
    }

    async fn answer_once(&self, extent: ListExtent, rights: Rights, query: &Query, view: Arc<View>) -> Result<Answer, Refusal> {
        let (key, shared) =
            ((extent, ListReader { rights, key_list_policy: self.access().key_list_policy() }, query.clone()), self.shared.clone());
        let made = self.shared.made.once::<R, _>(key.clone(), async {
            match shared.update(&key, &view.state) {
                Some(updated) => Ok(updated),
                None => self.apart(extent.rows, move || shared.make(&key, &view.state)).await?,
            }
        });
        Ok(made.await?.answer)
    }

    async fn apart<T: Send + 'static>(&self, rows: usize, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
        self.shared.threads.run::<R, T>(is_long(rows), work).await.map_err(Refusal::Refused)
    }

    /// [`Query::narrow`], once for all readers of a long copy.
    pub(in crate::agent) async fn narrow(&self, query: &Query, wide: &Answer) -> Answer {
        let own = wide.clone();
        let Some(identity) = own.rows.identity().filter(|_| query.narrows()) else { return query.narrow(wide) };
        let work = async {
            let (query, count) = (query.clone(), own.rows.count());
            self.shared.count(count);
            self.apart(count, move || query.narrow(&own).rows).await.map(|rows| (rows.clone(), rows.count() * ROW_BYTES))
        };
        let narrowed = Box::pin(self.shared.narrowed.once::<R, _>((identity, query.clone()), work)).await;
        narrowed.map_or_else(|_| query.narrow(wide), |rows| Answer { rows, ..*wide })
    }

    /// Rows of another datacenter with their `wan` addresses, once for all who have the same.
    pub(in crate::agent) async fn translated(&self, mut rows: SharedRows) -> Result<SharedRows, Refusal> {
        let (identity, count) = (rows.identity(), rows.count());
        let work = self.apart(count, move || {
            crate::logic::federation::translate(&mut rows);
            (rows, count * ROW_BYTES * 4)
        });
        match identity {
            Some(identity) => self.shared.translated.once::<R, _>(identity, work).await,
            None => Ok(work.await?.0),
        }
    }

    /// The response for an agent that fetches long answers by itself.
    pub(in crate::agent) async fn offer(&self, mut answered: Answered) -> Result<AgentResponse, Refusal> {
        let Some(identity) = answered.answer.rows.identity() else { return Ok(answered.into()) };
        let rows = std::mem::replace(&mut answered.answer.rows, Rows::Absent.into());
        let count = rows.count();
        let work = async {
            let encoded = self.apart(count, move || wire::encode_rows(&rows)).await?;
            // Whoever knows the number gets the rows, so it must not be guessed.
            let (number, bytes) = (u128::from(R::random()) << 64 | u128::from(R::random()), encoded.len());
            Ok::<_, Refusal>(((number, encoded), bytes))
        };
        let (number, _) = self.shared.offered.once::<R, _>(identity, work).await?;
        Ok(AgentResponse::Offered(RowsOffer { number, rows: count as u64, filtered: answered.answer.filtered, answered }))
    }

    /// The encoded rows of an offer, unless it was forgotten.
    pub(in crate::agent) fn offered_rows(&self, number: u128) -> Result<AgentResponse, Refusal> {
        let found = self.shared.offered.find(|_, (offered, _)| *offered == number);
        found.map(|(_, rows)| AgentResponse::OfferedRows(rows)).ok_or_else(|| Refusal::Refused("the offer has expired".to_owned()))
    }

    /// Completes an offered answer; `None` if its rows cannot be had. `fetch` asks for them, unless another reader
    /// does.
    pub(in crate::agent) async fn fetch_offer(
        &self,
        offer: RowsOffer,
        fetch: impl Future<Output = Option<AgentResponse>>,
    ) -> Option<Answered> {
        let work = async {
            let Some(AgentResponse::OfferedRows(encoded)) = fetch.await else { return Err(()) };
            let bytes = encoded.len() * 3;
            let rows = self.apart(offer.rows as usize, move || wire::decode_rows(&encoded)).await.map_err(drop)?;
            Ok((rows.map_err(drop)?, bytes))
        };
        let rows = self.shared.fetched.once::<R, _>(offer.number, work).await.ok()?;
        Some(Answered { answer: Answer { rows, filtered: offer.filtered, marks: offer.answered.answer.marks }, ..offer.answered })
    }

    /// Rows that this agent has gone through to make lists.
    pub(in crate::agent) fn rows_visited(&self) -> u64 {
        self.shared.rows_visited.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, ListReader, Query, Rights, SharedAnswers, State};
    use crate::acl::Grant;
    use crate::api::registration::parse_registration;
    use crate::config::DefaultPolicy;
    use crate::logic::query::RowFilter;
    use crate::model::{AclId, Timestamp};
    use crate::runtime::tokio::Tokio;
    use crate::state::{Command, Stamped};

    #[tokio::test]
    async fn an_answer_is_not_updated_from_one_that_other_rights_were_given() {
        let mut state = State::default();
        for index in 1..=40 {
            let body = format!(r#"{{"Node":"n{index}","Address":"10.0.0.1","Service":{{"Service":"web"}}}}"#);
            let command = Command::Catalog(parse_registration(body.as_bytes()).unwrap().command);
            state.apply(index, &Stamped { at: Timestamp::default(), command });
        }
        let query = Query::HealthService { service: "web".into(), choice: RowFilter::default() };
        let key = |rights| (query.extent(&state).unwrap(), ListReader { rights, key_list_policy: false }, query.clone());
        let sees_all = key(Rights::UNRESTRICTED);
        let sees_nothing = key(Rights::of(Arc::new(Grant::empty(AclId::from_u128(9))), DefaultPolicy::Deny));
        let shared = SharedAnswers::new::<Tokio>();
        assert!(shared.made.once::<Tokio, _>(sees_all.clone(), async { shared.make(&sees_all, &state) }).await.is_ok());
        assert!(shared.update(&sees_all, &state).is_some());
        assert!(shared.update(&sees_nothing, &state).is_none());
    }
}
