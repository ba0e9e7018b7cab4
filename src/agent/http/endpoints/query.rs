//! `/v1/query`: prepared queries.

use super::health::write_instances;
use super::migration::created_id;
use super::rows::unexpected_response;
use super::{MAX_JSON_BODY, RequestContext};
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use crate::http::{Backend, QueryAnswer};
use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderValue};
use muster_api::catalog::EmptyList;
use muster_api::document::Document;
use muster_api::query::{self, QueryPath, write_query};
use muster_api::{ApiError, number};
use muster_model::{CheckStatus, Datacenter, NodeId, NodeName};
use muster_query::{Execution, NotExecuted, PreparedResult, Query, ReadOptions, Rows};
use muster_runtime::Runtime;
use muster_state::{Command, QueryCommand};
use serde::Serialize;

#[derive(Serialize)]
struct CreatedQuery {
    #[serde(rename = "ID")]
    id: String,
}

/// `/v1/query`.
pub(super) async fn all<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match call.verb {
        Verb::Get => list::<R, B>(call, None).await,
        Verb::Post | Verb::Put | Verb::Delete | Verb::Patch => create::<R, B>(call, body).await,
    }
}

/// `/v1/query/`.
pub(super) async fn one<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    let name = call.name();
    match (QueryPath::of(&name), call.verb) {
        (QueryPath::Itself(id), Verb::Get) => list::<R, B>(call, Some(query::id(id)?)).await,
        (QueryPath::Itself(id), Verb::Put) => update::<R, B>(call, id, body).await,
        (QueryPath::Itself(id), Verb::Delete) => {
            let command = QueryCommand::Delete { id: query::id(id)? };
            change(call, command)
                .await
                .map(|()| reply::empty(StatusCode::OK))
        }
        (QueryPath::Execute(name), Verb::Get) => execute::<R, B>(call, name).await,
        (QueryPath::Explain(name), Verb::Get) => explain(call, name).await,
        (_, verb) => {
            let mut refused = reply::text(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("method {} not allowed", verb.as_str()),
            );
            refused
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET"));
            Ok(refused)
        }
    }
}

async fn list<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    id: Option<String>,
) -> Result<HttpReply, ApiError> {
    let options = call.read_options()?;
    let single = id.is_some();
    let answered = call.read(Query::PreparedQueries { id }, options).await?;
    let Rows::PreparedQueries(found) = &*answered.answer.rows else {
        return Err(unexpected_response());
    };
    if single && found.is_empty() {
        return Err(ApiError::new(404, "Query not found"));
    }

    let writing = call.write_rows::<R>(answered.answer.rows.clone(), |to, rows, _| {
        let Rows::PreparedQueries(found) = rows else {
            return None;
        };
        to.list(found, |to, row| {
            write_query(to, &row.id, &row.spec, (row.create_index, row.modify_index));
        });
        Some(())
    });
    Ok(reply::mark(writing.await?, &answered))
}

async fn create<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let sent = query::parse(&call.body::<R>(body, MAX_JSON_BODY).await?)?;
    if !sent.id.is_empty() {
        return Err(ApiError::internal(
            "ID must be empty when creating a new prepared query",
        ));
    }
    query::check(&sent)?;
    let mut drawn = [0; 16];
    drawn[..8].copy_from_slice(&R::random().to_le_bytes());
    drawn[8..].copy_from_slice(&R::random().to_le_bytes());
    let id = NodeId::from_random(drawn).to_string();
    let command = Command::Query(QueryCommand::Create {
        id: id.clone(),
        query: sent.spec,
    });
    let id = created_id(call.write(command, call.dc()).await?.1, id).map_err(ApiError::rejected)?;
    Ok(reply::json(call.layout, &CreatedQuery { id }))
}

async fn update<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    id: &str,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let sent = query::parse(&call.body::<R>(body, MAX_JSON_BODY).await?)?;
    let id = query::id(id)?;
    query::check(&sent)?;
    change(
        call,
        QueryCommand::Update {
            id,
            query: sent.spec,
        },
    )
    .await?;
    Ok(reply::empty(StatusCode::OK))
}

async fn change<B: Backend>(
    call: &RequestContext<'_, B>,
    command: QueryCommand,
) -> Result<(), ApiError> {
    let (_, outcome) = call.write(Command::Query(command), call.dc()).await?;
    outcome.settled().map(drop).map_err(ApiError::rejected)
}

/// Executing a query never blocks, because the result depends on more than the replicated state.
fn options_of<B: Backend>(call: &RequestContext<'_, B>) -> Result<ReadOptions, ApiError> {
    Ok(ReadOptions {
        min_index: 0,
        cached: None,
        ..call.read_options()?
    })
}

async fn explain<B: Backend>(
    call: &RequestContext<'_, B>,
    name: &str,
) -> Result<HttpReply, ApiError> {
    let options = options_of(call)?;
    let answered = call
        .read(
            Query::ExplainPrepared {
                name: name.to_owned(),
                segment: String::new(),
            },
            options,
        )
        .await?;
    let explained = match &*answered.answer.rows {
        Rows::Explained(explained) => explained.as_deref().map_err(refused)?,
        _ => return Err(unexpected_response()),
    };

    let mut to = Document::default();
    to.raw("{\"Query\":");
    write_query(&mut to, &explained.id, &explained.spec, explained.indexes);
    write_meta(&mut to, &answered);

    let document = to.finish(call.layout);
    Ok(reply::mark(
        reply::document(StatusCode::OK, document),
        &answered,
    ))
}

async fn execute<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    name: &str,
) -> Result<HttpReply, ApiError> {
    let options = options_of(call)?;
    let (limit, preference) = (limit(call)?, call.preference()?);
    let execution = Execution {
        // A preference must count all instances.
        limit: if preference.is_some() { 0 } else { limit },
        near: call.params.value("near").unwrap_or_default().to_owned(),
        agent: call.backend.node_name().as_str().to_owned(),
        client: call.client().to_string(),
        segment: String::new(),
        seed: R::random(),
        is_unordered: false,
    };
    let asked = Query::ExecutePrepared {
        name: name.to_owned(),
        execution: execution.clone(),
    };
    let mut answered = call.read(asked.clone(), options.clone()).await?;
    let mut found = executed(&mut answered)?;
    let mut datacenter = options
        .dc
        .clone()
        .unwrap_or_else(|| call.backend.datacenter().as_str().to_owned());
    let mut failovers = 0;
    if found.wants_failover() {
        let elsewhere = call
            .backend
            .fail_over(
                name.to_owned(),
                execution,
                ReadOptions {
                    requester: call.requester.clone(),
                    ..options.clone()
                },
            )
            .await?;

        // The failover looks the query up again. If it has been deleted meanwhile, no datacenter was asked, and an
        // empty result would be false.
        if elsewhere.asked == 0 && elsewhere.instances.is_empty() {
            answered = call.read(asked, options).await?;
            found = executed(&mut answered)?;
        } else {
            (found.instances, datacenter, failovers) = (
                elsewhere.instances,
                elsewhere.datacenter.unwrap_or(datacenter),
                elsewhere.asked.into(),
            );
        }
    }
    if let Some(preference) = preference {
        // The query has judged their health.
        let preferred = preference.among(&found.instances, CheckStatus::Critical);
        if let Some(preferred) = preferred.filter(|_| failovers == 0) {
            found.instances = preferred;
        }
        if limit > 0 {
            let limit = usize::try_from(limit).unwrap_or(usize::MAX);
            found.instances.change(|rows| rows.truncate(limit));
        }
    }

    let of_nodes =
        Datacenter::parse(&datacenter).unwrap_or_else(|_| call.backend.datacenter().clone());
    let meta = answered.clone();

    // The answer's own rows still know whether they came from another agent.
    let mut rows = std::mem::replace(&mut answered.answer.rows, Rows::Absent.into());
    *rows = Rows::Executed(Ok(Box::new(found)));
    let writing = call.write_rows::<R>(rows, move |to, rows, _| {
        let Rows::Executed(Ok(found)) = rows else {
            return None;
        };
        to.raw("{\"Service\":");
        to.text(&found.query.service);
        to.raw(",\"Nodes\":");
        write_instances(to, &found.instances, &of_nodes, EmptyList::Null);
        to.raw(",\"DNS\":{\"TTL\":");
        to.text(&found.dns_ttl);
        to.raw("},\"Datacenter\":");
        to.text(&datacenter);
        to.raw(",\"Failovers\":");
        to.number(failovers);
        if let Some(lock) = &found.lock {
            to.raw(",\"Lock\":{\"Key\":");
            to.text(&lock.key);
            to.raw(",\"Node\":");
            to.text(lock.holder.as_ref().map_or("", NodeName::as_str));
            to.raw("}");
        }
        write_meta(to, &meta);
        Some(())
    });
    Ok(reply::mark(writing.await?, &answered))
}

fn executed(answered: &mut QueryAnswer) -> Result<PreparedResult, ApiError> {
    match std::mem::replace(&mut *answered.answer.rows, Rows::Absent) {
        Rows::Executed(executed) => executed.map(|executed| *executed).map_err(|e| refused(&e)),
        _ => Err(unexpected_response()),
    }
}

fn refused(error: &NotExecuted) -> ApiError {
    match error {
        NotExecuted::NotFound => ApiError::new(404, error.to_string()),
        NotExecuted::TemplateById | NotExecuted::Unreadable(_) => {
            ApiError::internal(error.to_string())
        }
    }
}

fn limit<B: Backend>(call: &RequestContext<'_, B>) -> Result<u64, ApiError> {
    match call.params.value("limit") {
        None => Ok(0),
        // Go accepts a sign, and a negative limit means none.
        Some(text)
            if text
                .strip_prefix('-')
                .is_some_and(|digits| number::parse_u64(digits).is_ok()) =>
        {
            Ok(0)
        }
        Some(text) => number::parse_u64(text.strip_prefix('+').unwrap_or(text))
            .map_err(|why| ApiError::internal(format!("Bad limit: {why}"))),
    }
}

/// Writes the trailing fields that both responses share.
fn write_meta(to: &mut Document, answered: &QueryAnswer) {
    to.raw(",\"Index\":");
    to.index(answered.answer.marks.index.max(1));
    to.raw(",\"LastContact\":");
    to.number(i64::try_from(answered.last_contact.as_nanos()).unwrap_or(i64::MAX));
    to.raw(",\"KnownLeader\":");
    to.truth(answered.known_leader);
    to.raw(",\"ConsistencyLevel\":");
    to.text(reply::word_of(answered.mode));
    to.raw(",\"NotModified\":false,\"Backend\":0}");
}
