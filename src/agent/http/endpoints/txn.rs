//! `/v1/txn`.

use super::RequestContext;
use super::rows::unexpected_response;
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::wire::{Refusal, RequestError};
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::limit::BodyLimit;
use muster_api::txn::{self, Txn, TxnFreshness, TxnLimits, write_reply};
use muster_query::{Query, ReadOptions, Rows, SharedRows};
use muster_runtime::Runtime;
use muster_state::{Command, Reply as Outcome, TxnRead, TxnReply};

/// Executes a transaction atomically. A read-only one is answered from a single view.
pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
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
        Txn::Failed(errors) => {
            respond::<R, B>(call, Rows::Txn(TxnReply::Failed(errors)).into(), None).await
        }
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
            | Outcome::Restored(_)
            | Outcome::UnlistedTxn(_)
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
    let rows = std::mem::replace(&mut answered.answer.rows, Rows::Absent.into());
    let freshness = TxnFreshness {
        index: answered.answer.marks.index,
        last_contact: answered.last_contact,
        known_leader: answered.known_leader,
    };

    let reply = respond::<R, B>(call, rows, Some(freshness)).await?;
    Ok(reply::mark_contact(reply, &answered))
}

/// The response to a write. If there is no room for it, the error must not deny the write's effect.
async fn outcome<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    done: TxnReply,
) -> Result<HttpReply, ApiError> {
    let has_had_effect = matches!(done, TxnReply::Done(_));
    match respond::<R, B>(call, Rows::Txn(done).into(), None).await {
        Err(error) if has_had_effect => {
            let refusal = Refusal::Refused(error.text.into_owned()).after_effect();
            Err(RequestError::from(refusal).into())
        }
        reply => reply,
    }
}

async fn respond<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    rows: SharedRows,
    freshness: Option<TxnFreshness>,
) -> Result<HttpReply, ApiError> {
    if let Rows::Txn(done) = &*rows {
        call.note(|notes| notes.note_txn_reply(done));
    }
    let status = match *rows {
        Rows::Txn(TxnReply::Failed(_)) => StatusCode::CONFLICT,
        _ => StatusCode::OK,
    };

    let writing = call.write_rows::<R>(rows, move |to, rows, datacenter| {
        let Rows::Txn(done) = rows else { return None };
        write_reply(to, done, freshness, datacenter);
        Some(())
    });
    let mut reply = writing.await?;
    *reply.status_mut() = status;
    Ok(reply)
}
