//! Lists the results of transactions within the budget for responses.

use super::shared_answers::Answers;
use crate::support::pending_responses::{CLIENT_BUFFER_BYTES, ResponseRoom};
use crate::wire::Refusal;
use muster_acl::Rights;
use muster_query::access::{TxnResultLimits, TxnResultSize, answer_txn, list_txn};
use muster_query::{Answer, LONG_FROM, PAGE_BYTES};
use muster_raft::{Raft, View};
use muster_route::admission::WriteSource;
use muster_runtime::Runtime;
use muster_state::txn::TxnResult;
use muster_state::{Command, Reply, Stamped, TxnOp, TxnRead, TxnReply};
use std::sync::Arc;

/// The part of the budget that the pointers to one result's rows may take. Several are listed at a time.
const HELD_SHARE: usize = 4;
/// What a reply has besides its rows.
const REPLY_OVERHEAD: usize = 4 << 10;

impl<R: Runtime> Answers<'_, R> {
    /// Answers a read-only transaction. Its rows can be sent in pages, so only their number is limited.
    pub(super) async fn read_txn(
        self,
        reads: &[TxnRead],
        view: &Arc<View>,
        rights: Rights,
    ) -> Result<Answer, Refusal> {
        let limits = self.txn_limits(WriteSource::Own);
        let has_trees = reads.iter().any(is_tree);
        let (reads, view) = (reads.to_vec(), view.clone());

        let answer = move || answer_txn(&reads, &view.state, &rights, limits);
        Ok(self.apart(rows_if(has_trees), answer).await??)
    }

    /// Makes room for the result of `command` before it is proposed, because a refusal afterwards could not undo it.
    /// It is tried on a copy of the state.
    pub(super) async fn reserve_txn_result(
        self,
        raft: &Raft<R>,
        command: &Command,
        rights: &Rights,
        source: WriteSource,
    ) -> Result<Option<ResponseRoom>, Refusal> {
        let (Command::Txn(ops), WriteSource::Client(reader) | WriteSource::Agent(reader)) =
            (command, source)
        else {
            return Ok(None);
        };
        if !ops.iter().any(may_return_more_than_it_has) {
            return Ok(None);
        }

        let is_long = ops.iter().any(may_take_long);
        let (view, rights, limits) = (raft.view(), rights.clone(), self.txn_limits(source));
        let stamped = Stamped::new(R::wall(), command.clone());
        let measure = move || {
            let (reply, _) = view.state.clone().apply_unlisted(view.log + 1, &stamped);
            match reply {
                Reply::UnlistedTxn(result) => TxnResultSize::of(&result, &rights, limits),
                Reply::Txn(TxnReply::Done(rows)) => {
                    TxnResultSize::of(&rows.into(), &rights, limits)
                }
                _ => Ok(TxnResultSize::default()),
            }
        };
        let size = self.apart(rows_if(is_long), measure).await??;
        if size.encoded_bytes <= PAGE_BYTES {
            return Ok(None);
        }

        let bytes = match source {
            WriteSource::Agent(_) => size.encoded_bytes,
            _ => size.held_bytes() + CLIENT_BUFFER_BYTES,
        };
        let room = self
            .router
            .responses
            .reserve_reply::<R>(reader, bytes, None);
        room.await.map(Some)
    }

    /// The reply to a transaction that has been applied. It may have grown since its room was reserved.
    pub(super) async fn list_txn_result(
        self,
        result: TxnResult,
        rights: &Rights,
        source: WriteSource,
    ) -> Result<Reply, Refusal> {
        let (rights, limits) = (rights.clone(), self.txn_limits(source));

        // It does not queue behind large reads: it has had its turn for the trial, and its client has a deadline.
        let listing = R::spawn_blocking(move || list_txn(&result, &rights, limits));
        let listed = listing
            .await
            .map_err(|error| Refusal::Full(error.to_string()));
        let listed = listed.and_then(|listed| Ok(listed?));
        let (reply, _) = listed.map_err(Refusal::after_effect)?;
        Ok(Reply::Txn(reply))
    }

    fn txn_limits(self, source: WriteSource) -> TxnResultLimits {
        let max_encoded_bytes = match source {
            WriteSource::Agent(_) => self.router.responses.max_reply_bytes() - REPLY_OVERHEAD,
            WriteSource::Own | WriteSource::OnBehalfOf(_) | WriteSource::Client(_) => usize::MAX,
        };
        TxnResultLimits {
            max_held_bytes: self.router.responses.max_bytes() / HELD_SHARE,
            max_encoded_bytes,
        }
    }
}

/// A number of rows that is, or is not, worth a side thread.
fn rows_if(is_long: bool) -> usize {
    if is_long { LONG_FROM } else { 0 }
}

fn is_tree(read: &TxnRead) -> bool {
    matches!(read, TxnRead::GetTree { .. })
}

fn may_take_long(op: &TxnOp) -> bool {
    match op {
        TxnOp::Read(read) => is_tree(read),
        TxnOp::Catalog(_) => true,
        TxnOp::Kv(_) | TxnOp::DestroySession { .. } | TxnOp::Refused { .. } => false,
    }
}

fn may_return_more_than_it_has(op: &TxnOp) -> bool {
    match op {
        TxnOp::Read(
            TxnRead::Get { .. }
            | TxnRead::GetOrEmpty { .. }
            | TxnRead::GetTree { .. }
            | TxnRead::Node { .. }
            | TxnRead::Service { .. }
            | TxnRead::Check { .. },
        ) => true,
        // A check repeats its service's tags.
        TxnOp::Catalog(_) => true,
        TxnOp::Read(
            TxnRead::CheckIndex { .. }
            | TxnRead::CheckSession { .. }
            | TxnRead::CheckNotExists { .. }
            | TxnRead::CheckToken { .. }
            | TxnRead::Refused { .. },
        )
        | TxnOp::Kv(_)
        | TxnOp::DestroySession { .. }
        | TxnOp::Refused { .. } => false,
    }
}
