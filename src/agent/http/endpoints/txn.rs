//! `/v1/txn`.

use super::RequestContext;
use super::rows::{RowContext, unexpected_response, write};
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::limit::BodyLimit;
use muster_api::txn::{self, Txn, TxnFreshness, TxnLimits, write_reply};
use muster_logic::query::{Query, ReadOptions, Rows};
use muster_runtime::Runtime;
use muster_state::{Command, Reply as Outcome, TxnRead, TxnReply};

/// The estimated JSON size of a row without its value, in bytes.
const ROW: usize = 256;

/// Executes a transaction atomically. A read-only one is answered from a single view.
pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let limit = BodyLimit::of_txn(
        call.settings.txn_max_req_len,
        call.settings.kv_max_value_size,
    );
    let body = call.body::<R>(body, limit).await?;
    let bounds = TxnLimits {
        ops: call.settings.txn_max_ops as usize,
        value: call.settings.kv_max_value_size,
    };
    match txn::parse(&body, bounds)? {
        Txn::Reads(reads) => read::<R, B>(call, reads).await,
        Txn::Changes(ops) => change::<R, B>(call, Command::Txn(ops)).await,
        Txn::Failed(errors) => document::<R, B>(call, TxnReply::Failed(errors), None).await,
    }
}

async fn change<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    command: Command,
) -> Result<HttpReply, ApiError> {
    match call.write(command, call.dc()).await? {
        (_, Outcome::Txn(reply)) => document::<R, B>(call, reply, None).await,
        (_, Outcome::Refused(text) | Outcome::LockLost(text)) => Err(ApiError::rejected(text)),
        (_, Outcome::Denied(denial)) => Err(denial.into()),
        (
            _,
            Outcome::Done
            | Outcome::Took(_)
            | Outcome::Locked(_)
            | Outcome::Acl(_)
            | Outcome::Auth(_)
            | Outcome::Created(_)
            | Outcome::Superseded { .. },
        ) => Err(unexpected_response()),
    }
}

async fn read<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    reads: Vec<TxnRead>,
) -> Result<HttpReply, ApiError> {
    call.note(|notes| notes.is_read_only = true);
    let options = ReadOptions {
        min_index: 0,
        cached: None,
        ..call.read_options()?
    };
    let mut answered = call.read(Query::Txn { reads }, options).await?;
    let Rows::Txn(done) = std::mem::replace(&mut *answered.answer.rows, Rows::Absent) else {
        return Err(unexpected_response());
    };
    let freshness = TxnFreshness {
        index: answered.answer.marks.index,
        last_contact: answered.last_contact,
        known_leader: answered.known_leader,
    };
    let reply = document::<R, B>(call, done, Some(freshness)).await?;
    Ok(reply::mark_contact(reply, &answered))
}

async fn document<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    done: TxnReply,
    freshness: Option<TxnFreshness>,
) -> Result<HttpReply, ApiError> {
    call.note(|notes| notes.note_txn_reply(&done));
    let (rows, status) = match &done {
        TxnReply::Done(rows) => (rows.len(), StatusCode::OK),
        TxnReply::Failed(errors) => (errors.len(), StatusCode::CONFLICT),
    };
    let context = RowContext::of(call);
    let written = write::<R>(rows, move || {
        context.document(rows * ROW, |to| {
            write_reply(to, &done, freshness, &context.datacenter)
        })
    });
    let mut reply = written.await?;
    *reply.status_mut() = status;
    Ok(reply)
}
