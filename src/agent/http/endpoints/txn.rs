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
        Txn::Failed(errors) => outcome::<R, B>(call, TxnReply::Failed(errors)).await,
    }
}

async fn change<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    command: Command,
) -> Result<HttpReply, ApiError> {
    match call.write(command, call.dc()).await? {
        (_, Outcome::Txn(reply)) => outcome::<R, B>(call, reply).await,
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
        takes_pages: true,
        ..call.read_options()?
    };
    let mut answered = call.read(Query::Txn { reads }, options).await?;
    let rows = std::mem::replace(&mut *answered.answer.rows, Rows::Absent);
    let freshness = TxnFreshness {
        index: answered.answer.marks.index,
        last_contact: answered.last_contact,
        known_leader: answered.known_leader,
    };

    let status = status_of(call, &rows);
    let writing = call.write_list::<R>(rows.into(), move |rows, context| {
        encode(rows, Some(freshness), context)
    });
    let mut reply = writing.await?;
    *reply.status_mut() = status;
    Ok(reply::mark_contact(reply, &answered))
}

/// The response to a write. It is not subject to the budget of large responses, whose refusal would deny its effect.
async fn outcome<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    done: TxnReply,
) -> Result<HttpReply, ApiError> {
    let rows = Rows::Txn(done);
    let status = status_of(call, &rows);
    let context = RowContext::of(call);

    let writing = write::<R>(rows.weight(), move || {
        encode(&rows, None, &context).expect("they are a transaction's")
    });
    let mut reply = writing.await?;
    *reply.status_mut() = status;
    Ok(reply)
}

/// Also notes the result for the audit log.
fn status_of<B: Backend>(call: &RequestContext<'_, B>, rows: &Rows) -> StatusCode {
    if let Rows::Txn(done) = rows {
        call.note(|notes| notes.note_txn_reply(done));
    }
    match rows {
        Rows::Txn(TxnReply::Failed(_)) => StatusCode::CONFLICT,
        _ => StatusCode::OK,
    }
}

fn encode(rows: &Rows, freshness: Option<TxnFreshness>, context: &RowContext) -> Option<Vec<u8>> {
    let Rows::Txn(done) = rows else { return None };
    Some(context.document(rows.weight() * ROW, |to| {
        write_reply(to, done, freshness, &context.datacenter)
    }))
}
