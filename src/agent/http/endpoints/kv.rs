//! `/v1/kv/`.

use super::{RequestContext, history};
use crate::http::body::ApiBody;
use crate::http::finish::takes_gzip;
use crate::http::paged_body::ListSource;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use crate::http::{Backend, QueryAnswer};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{
    CONTENT_ENCODING, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use muster_api::ApiError;
use muster_api::document::Document;
use muster_api::history::HistoryRequest;
use muster_api::kv::{self, Delete, EntryForm, EntryShape, KeyShape, KvRead, Put};
use muster_api::limit::BodyLimit;
use muster_api::lock::TOKEN_HEADER;
use muster_leader::expiry::RenewalResult;
use muster_model::{Datacenter, Key, LockToken};
use muster_query::{PAGE_BYTES, Query, ReadOptions, Rows};
use muster_runtime::Runtime;
use muster_state::kv::Entry;
use muster_state::timers::Timer;
use muster_state::{Command, KvCommand, Reply as Outcome};
use std::sync::Arc;

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match call.verb {
        Verb::Get => lookup::<R, B>(call).await,
        Verb::Put => Box::pin(put::<R, B>(call, body)).await,
        Verb::Delete => Box::pin(delete(call)).await,
        Verb::Post | Verb::Patch => unreachable!("the route has no such method"),
    }
}

async fn lookup<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let last_event = call
        .headers
        .get(const { HeaderName::from_static("last-event-id") })
        .and_then(|value| value.to_str().ok());
    if let Some(asked) = HistoryRequest::parse(call.params, last_event)? {
        return Box::pin(history::answer::<R, B>(call, asked)).await;
    }
    let mut options = call.read_options()?;
    let asked = kv::lookup(call.segment, call.params)?;
    options.takes_pages = !matches!(asked, KvRead::Entry { .. });

    let answered = read(call, query_of(call, &asked), options).await?;

    if !has_keys(&answered)
        && let Some(cleaned) = kv::cleaned_key(call.segment)
    {
        Box::pin(refuse_if_stored(call, &asked, &cleaned)).await?;
    }

    let reply = match asked {
        KvRead::Entry { form } => one::<R, B>(call, form, &answered).await?,
        KvRead::Entries | KvRead::Keys { .. } => {
            let source = source_of(call, query_of(call, &asked), &answered)?;
            list::<R, B>(call, &answered, source).await?
        }
    };
    Ok(reply::mark(reply, &answered))
}

fn query_of<B: Backend>(call: &RequestContext<'_, B>, asked: &KvRead) -> Query {
    let key = Key::new(call.segment);
    match asked {
        KvRead::Entry { .. } => Query::KvGet { key },
        KvRead::Entries => Query::KvList { prefix: key },
        KvRead::Keys { separator } => Query::KvKeys {
            prefix: key,
            separator: separator.clone(),
        },
    }
}

/// How to repeat `query`, if the rest of its list is at another agent.
fn source_of<B: Backend>(
    call: &RequestContext<'_, B>,
    query: Query,
    answered: &QueryAnswer,
) -> Result<Option<Box<ListSource>>, ApiError> {
    if !matches!(*answered.answer.rows, Rows::Partial(_)) {
        return Ok(None);
    }

    let options = ReadOptions {
        min_index: 0,
        cached: None,
        requester: call.requester.clone(),
        takes_pages: true,
        ..call.read_options()?
    };
    let index = answered.answer.marks.index;
    Ok(Some(Box::new(ListSource {
        query,
        options,
        index,
    })))
}

fn has_keys(answered: &QueryAnswer) -> bool {
    let rows = &*answered.answer.rows;
    matches!(rows, Rows::Entry(Some(_))) || rows.count() > 0
}

/// Fails if the caller may read something at `cleaned`. Consul redirects there, so a 404 would make an application that
/// joins its paths carelessly fall back to its defaults.
async fn refuse_if_stored<B: Backend>(
    call: &RequestContext<'_, B>,
    asked: &KvRead,
    cleaned: &[u8],
) -> Result<(), ApiError> {
    let key = Key::new(cleaned);
    let query = match asked {
        KvRead::Entry { .. } => Query::KvGet { key },
        KvRead::Entries | KvRead::Keys { .. } => {
            let separator = Key::new(b"/");
            Query::KvKeys {
                prefix: key,
                separator,
            }
        }
    };
    let options = ReadOptions {
        min_index: 0,
        ..call.read_options()?
    };

    match read(call, query, options).await {
        Ok(found) if has_keys(&found) => {
            let [given, cleaned] = [call.segment, cleaned].map(String::from_utf8_lossy);
            let text = format!(
                "Nothing is stored at {given:?}, but {cleaned:?} exists. Keys are taken literally: read that one"
            );
            Err(ApiError::new(400, text))
        }
        Err(error) if error.status != 403 => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

async fn read<B: Backend>(
    call: &RequestContext<'_, B>,
    query: Query,
    options: ReadOptions,
) -> Result<QueryAnswer, ApiError> {
    call.read(query, options).await.map_err(ApiError::from)
}

pub(super) async fn one<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    form: EntryForm,
    answered: &QueryAnswer,
) -> Result<HttpReply, ApiError> {
    let Rows::Entry(Some(entry)) = &*answered.answer.rows else {
        return Ok(reply::empty(StatusCode::NOT_FOUND));
    };
    let rows = &answered.answer.rows;
    let is_small = entry.key.len() + entry.value.len() <= PAGE_BYTES;

    match (form, rows.identity()) {
        (EntryForm::Raw, Some(identity)) if takes_gzip(call.headers) => {
            let value = value_of(entry.clone());
            let packing = call.documents.compress_value::<R>(identity, value.clone());
            let Some(packed) = Box::pin(packing).await? else {
                return Ok(raw(value));
            };

            let mut reply = raw(packed.bytes);
            reply
                .headers_mut()
                .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            Ok(reply)
        }
        (EntryForm::Raw, _) => Ok(raw(value_of(entry.clone()))),

        (EntryForm::Json, None) if is_small => {
            Ok(reply::json(call.layout, &[EntryShape::from(&**entry)]))
        }
        (EntryForm::Json, Some(_)) if is_small => {
            let writing = call.write_rows::<R>(rows.clone(), |to, rows, _| write_entry(to, rows));
            Box::pin(writing).await
        }
        (EntryForm::Json, identity) => {
            if let Some(identity) = identity.filter(|_| call.params.has("index")) {
                let writing = call.write_shared_rows::<R>((identity, rows.clone()), write_entry);
                if let Some(reply) = Box::pin(writing).await? {
                    return Ok(reply);
                }
            }
            Box::pin(large_entry::<R, B>(call, entry.clone())).await
        }
    }
}

fn write_entry(to: &mut Document, rows: &Rows) -> Option<()> {
    let Rows::Entry(entry) = rows else {
        return None;
    };
    to.list(entry, |to, entry| to.value(&plain_entry(entry)));
    Some(())
}

/// The JSON of a value that needs room in the budget.
async fn large_entry<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    entry: Arc<Entry>,
) -> Result<HttpReply, ApiError> {
    let rows = Rows::Entries(vec![entry]).into();
    call.stream_rows::<R>(rows, |to, rows| write_keys(to, rows, plain_entry))
        .await
}

/// The value, without a copy.
fn value_of(entry: Arc<Entry>) -> Bytes {
    struct RawValue(Arc<Entry>);
    impl AsRef<[u8]> for RawValue {
        fn as_ref(&self) -> &[u8] {
            &self.0.value
        }
    }
    Bytes::from_owner(RawValue(entry))
}

/// A raw value, with headers that keep a browser from executing it.
fn raw(value: Bytes) -> HttpReply {
    let mut reply = reply::of_type("text/plain", value);
    reply
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    reply
        .headers_mut()
        .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    reply
}

pub(super) async fn list<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    answered: &QueryAnswer,
    source: Option<Box<ListSource>>,
) -> Result<HttpReply, ApiError> {
    let rows = &answered.answer.rows;
    // At the root, no keys is an empty list and not a 404.
    if rows.count() == 0 && !(matches!(**rows, Rows::Keys(_)) && call.segment.is_empty()) {
        return Ok(reply::empty(StatusCode::NOT_FOUND));
    }

    let shape = if call.shows_ttls() {
        entry_with_ttl
    } else {
        plain_entry
    };
    let write = move |to: &mut Document, rows: &Rows, _: &Datacenter| write_keys(to, rows, shape);
    call.write_rows_from::<R>(rows.clone(), source, write).await
}

fn write_keys(to: &mut Document, rows: &Rows, shape: fn(&Entry) -> EntryShape<'_>) -> Option<()> {
    match rows {
        Rows::Entries(entries) => to.list(entries, |to, entry| to.value(&shape(entry))),
        Rows::Keys(keys) => to.list(keys, |to, key| to.value(&KeyShape(key))),
        _ => return None,
    }
    Some(())
}

fn plain_entry(entry: &Entry) -> EntryShape<'_> {
    EntryShape::from(entry)
}

fn entry_with_ttl(entry: &Entry) -> EntryShape<'_> {
    EntryShape::with_ttl(entry)
}

async fn put<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let put = kv::put(call.segment, call.params)?;
    let value = call
        .body::<R>(body, BodyLimit::of_value(call.settings.kv_max_value_size))
        .await?;
    let key = Key::new(call.segment);
    match put {
        Put::Write {
            flags,
            condition,
            ttl: None,
        } => {
            write_back(
                call,
                KvCommand::Put {
                    key,
                    value: value.into(),
                    flags,
                    condition,
                },
            )
            .await
        }
        Put::Write {
            flags,
            condition,
            ttl: Some(ttl),
        } => {
            write_back(
                call,
                KvCommand::PutFor {
                    key,
                    value: value.into(),
                    flags,
                    condition,
                    ttl,
                },
            )
            .await
        }
        Put::Acquire { session, flags } => {
            write_back(
                call,
                KvCommand::Lock {
                    key,
                    value: value.into(),
                    flags,
                    session,
                },
            )
            .await
        }
        Put::Release { session: None, .. } => Ok(reply::json(call.layout, &false)),
        Put::Release {
            session: Some(session),
            flags,
        } => {
            write_back(
                call,
                KvCommand::Unlock {
                    key,
                    value: value.into(),
                    flags,
                    session,
                },
            )
            .await
        }
        Put::Refresh => Box::pin(refresh(call, key)).await,
    }
}

async fn refresh<B: Backend>(
    call: &RequestContext<'_, B>,
    key: Key,
) -> Result<HttpReply, ApiError> {
    match call
        .supervised(
            call.backend
                .renew(call.requester, Timer::Key(key), call.dc()),
        )
        .await?
    {
        RenewalResult::Gone => Ok(reply::json(call.layout, &false)),
        RenewalResult::Key | RenewalResult::Session(_) => Ok(reply::json(call.layout, &true)),
    }
}

async fn delete<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let key = Key::new(call.segment);
    let command = match kv::delete(call.segment, call.params)? {
        Delete::Key { condition } => KvCommand::Delete { key, condition },
        Delete::Tree => KvCommand::DeleteTree { prefix: key },
    };
    write_back(call, command).await
}

async fn write_back<B: Backend>(
    call: &RequestContext<'_, B>,
    command: KvCommand,
) -> Result<HttpReply, ApiError> {
    let in_sequence = call.verb == Verb::Put && call.params.switch("sequence");
    let command = match kv::fence(call.params)? {
        fence if in_sequence => Command::Sequence {
            fence,
            write: command,
        },
        None => Command::Kv(command),
        Some(token) => Command::Fenced {
            token,
            then: command,
        },
    };
    match call.write(command, call.dc()).await? {
        (_, Outcome::LockLost(text)) => Err(ApiError::new(409, text)),
        (_, Outcome::Created(key)) => Ok(reply::json(call.layout, &KeyShape(&key))),
        (_, Outcome::Locked(token)) if in_sequence => Ok(with_token(
            reply::json(call.layout, &KeyShape(&token.key)),
            &token,
        )),
        (_, Outcome::Locked(token)) => Ok(with_token(reply::json(call.layout, &true), &token)),
        // Consul prefixes the error of a refused session operation.
        (_, Outcome::Refused(text)) => {
            Err(ApiError::rejected(format!("raft apply failed: {text}")))
        }
        (_, outcome) => Ok(reply::json(
            call.layout,
            &outcome.settled().map_err(ApiError::rejected)?,
        )),
    }
}

fn with_token(mut reply: HttpReply, token: &LockToken) -> HttpReply {
    // The token is a valid header value, because its key is base64.
    if let Ok(value) = HeaderValue::from_str(&token.to_string()) {
        reply.headers_mut().insert(TOKEN_HEADER, value);
    }
    reply
}
