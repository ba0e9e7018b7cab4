//! Large lists of keys travel between agents in pages.
//!
//! The server that has evaluated a list holds its rows, and returns the first page with a cursor. Each agent on the way
//! adds the address that it has asked, so the next page takes the same route and no relay keeps any state. If that
//! server fails, the HTTP agent tries to resume from another one's copy (`http/paged_body.rs`).

use super::router_part;
use super::{AgentCall, CallContext, CallTarget, Router};
use crate::wire::{self, AgentRequest, Answered, Refusal};
use muster_model::Requester;
use muster_query::{ListCursor, Rows};
use muster_runtime::{Runtime, sleep};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A client agent's server, its detour and the leader.
const MAX_HOPS: usize = 3;
/// How often the lists are measured. They may exceed their budget by what is written in that time.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

router_part! {
    /// Serves and fetches the pages of large lists.
    Pages
}

impl<R: Runtime> Pages<'_, R> {
    /// Replaces a large list by its first page, for the agent at `reader`. One that blocking queries share stays whole
    /// if it `may_be_offered`.
    pub async fn first_page(
        self,
        reader: IpAddr,
        mut answered: Answered,
        may_be_offered: bool,
    ) -> Result<Answered, Refusal> {
        let rows = &answered.answer.rows;
        if !rows.is_of_keys()
            || !rows.exceeds(wire::LARGE_RESPONSE_BYTES)
            || (may_be_offered && self.router.responses.can_share(rows))
        {
            return Ok(answered);
        }

        let list = self
            .router
            .responses
            .open::<R>(reader, rows.clone(), None)
            .await?;
        answered.answer.rows = self.own_page(list, 0)?.into();
        Ok(answered)
    }

    /// The page at a `cursor` that another agent has sent.
    pub async fn page_for_peer(self, cursor: ListCursor) -> Result<Rows, Refusal> {
        let is_server = |addr: &SocketAddr| self.router.directory.format_at(*addr).is_some();
        if cursor.via.len() >= MAX_HOPS || !cursor.via.last().is_none_or(is_server) {
            let reason = "the list is not at a server of this datacenter: read it again";
            return Err(Refusal::Full(reason.to_owned()));
        }
        self.page(cursor).await
    }

    /// The page at `cursor`.
    pub async fn page(self, mut cursor: ListCursor) -> Result<Rows, Refusal> {
        let Some(addr) = cursor.via.pop() else {
            return self.own_page(cursor.list, cursor.row);
        };

        let call = AgentCall {
            router: self.router,
            context: CallContext::of_agent(&Requester::Anonymous),
            request: AgentRequest::ListPage(cursor),
            target: CallTarget::Holder(addr),
        };
        let mut rows = call.run().await?;
        note_hop(&mut rows, addr);
        Ok(rows)
    }

    /// Closes the list at its last page, and when a page beyond that is asked for.
    fn own_page(self, list: u128, first: u64) -> Result<Rows, Refusal> {
        let page = self.router.responses.page(R::now(), list, first);
        let (rows, next) = page.inspect_err(|_| self.router.responses.close(list))?;
        let Some(row) = next.filter(|_| rows.is_of_keys()) else {
            self.router.responses.close(list);
            return Ok(rows);
        };
        let via = Vec::new();
        Ok(rows.continued_at(ListCursor { list, row, via }))
    }

    /// Keeps the pending responses within their budget. Runs until the agent stops.
    pub async fn sweep_responses(self) {
        loop {
            self.router.responses.any().await;

            let view = self.router.raft().map(|raft| raft.view());
            let kv = view.as_ref().map(|view| view.state.kv());
            self.router.responses.sweep(R::now(), kv);
            drop(view);

            sleep::<R>(SWEEP_INTERVAL).await;
        }
    }
}

/// Records that a page has come from the server at `addr`.
pub(super) fn note_hop(rows: &mut Rows, addr: SocketAddr) {
    if let Rows::Partial(partial) = rows {
        partial.next.via.push(addr);
    }
}
