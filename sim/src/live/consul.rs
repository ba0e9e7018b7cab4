//! Requests in Consul's HTTP API. Parsing is lenient, since the server may be any implementation.

use super::http::{LiveConnection, in_short};
use super::{LiveResponse, RequestError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{Method, Response};
use muster_checker::{Action, Clause, Found, Headers, Mode, Verb};
use serde_json::{Value, json};
use std::sync::Arc;

/// The TTL only cleans up after an interrupted check.
const SESSION: &str = r#"{"Name":"muster-sim check live","TTL":"600s","LockDelay":"1ms","Checks":[],"NodeChecks":[]}"#;

/// Sends one request. The returned action includes a transaction's reads, or a new session's ID.
pub async fn ask(
    connection: &mut LiveConnection,
    key: &Arc<str>,
    action: Action,
) -> Result<(Action, LiveResponse), RequestError> {
    let answer = match &action {
        Action::Put { value } => {
            write(connection, Method::PUT, &format!("kv/{key}"), value).await?
        }
        Action::Cas { value, expect } => {
            write(
                connection,
                Method::PUT,
                &format!("kv/{key}?cas={expect}"),
                value,
            )
            .await?
        }
        Action::Delete => write(connection, Method::DELETE, &format!("kv/{key}"), "").await?,
        Action::DeleteCas { expect } => {
            write(
                connection,
                Method::DELETE,
                &format!("kv/{key}?cas={expect}"),
                "",
            )
            .await?
        }
        Action::Get { mode } => {
            let (row, index) = read(connection, key, *mode).await?;
            LiveResponse::Found(
                row.as_ref().map(entry).transpose()?,
                Headers {
                    index,
                    ..Headers::default()
                },
            )
        }
        Action::Transaction(clauses) => match &clauses
            .iter()
            .map(|clause| &clause.verb)
            .collect::<Vec<_>>()[..]
        {
            [Verb::Acquire(id), Verb::Put(value)] => {
                write(
                    connection,
                    Method::PUT,
                    &format!("kv/{key}?acquire={id}"),
                    value,
                )
                .await?
            }
            [Verb::Release(id), Verb::Put(value)] => {
                write(
                    connection,
                    Method::PUT,
                    &format!("kv/{key}?release={id}"),
                    value,
                )
                .await?
            }
            [Verb::DestroySession] => {
                write(
                    connection,
                    Method::PUT,
                    &format!("session/destroy/{key}"),
                    "",
                )
                .await?
            }
            [create @ Verb::CreateSession(_)] => {
                let made = document(
                    &send(connection, Method::PUT, "session/create", SESSION, &[200]).await?,
                )?;
                let id = made["ID"]
                    .as_str()
                    .ok_or_else(|| RequestError::unknown("a new session has no ID"))?;
                return Ok((
                    Action::on_key(&id.into(), [Verb::clone(create)]),
                    LiveResponse::Took(true),
                ));
            }
            [Verb::Read(_), Verb::ReadHolder(_)] => {
                let (row, _) = read(connection, key, Mode::Default).await?;
                let holder = row
                    .as_ref()
                    .and_then(|row| row["Session"].as_str())
                    .filter(|id| !id.is_empty())
                    .map(Arc::from);
                let verbs = [
                    Verb::Read(row.as_ref().map(entry).transpose()?),
                    Verb::ReadHolder(holder),
                ];
                return Ok((Action::on_key(key, verbs), LiveResponse::Took(true)));
            }
            _ => return transaction(connection, clauses).await,
        },
    };
    Ok((action, answer))
}

/// Whether the agent reports itself as the leader.
pub async fn leads(connection: &mut LiveConnection) -> bool {
    let own = format!("\"{}:", connection.host());
    leader(connection)
        .await
        .is_ok_and(|leader| leader.starts_with(own.as_bytes()))
}

/// The address of the leader that the agent knows, as JSON.
pub(super) async fn leader(connection: &mut LiveConnection) -> Result<Bytes, RequestError> {
    let response = send(connection, Method::GET, "status/leader", "", &[200]).await?;
    Ok(response.into_body())
}

/// Deletes all keys below a prefix.
pub(super) async fn delete_tree(
    connection: &mut LiveConnection,
    prefix: &str,
) -> Result<(), RequestError> {
    write(
        connection,
        Method::DELETE,
        &format!("kv/{prefix}?recurse"),
        "",
    )
    .await?;
    Ok(())
}

/// Sends a request to a path below `/v1/`. A status that is not among the `good` ones is an error.
pub(super) async fn send(
    connection: &mut LiveConnection,
    method: Method,
    path: &str,
    body: &str,
    good: &[u16],
) -> Result<Response<Bytes>, RequestError> {
    let answer = connection
        .ask(
            method,
            &format!("/v1/{path}"),
            "x-consul-token",
            body.to_owned(),
        )
        .await?;
    match answer.status().as_u16() {
        status if good.contains(&status) => Ok(answer),
        400 | 401 | 403 | 404 | 405 | 413 => Err(RequestError::failed(in_short(&answer))),
        _ => Err(RequestError::unknown(in_short(&answer))),
    }
}

pub(super) fn index_of(answer: &Response<Bytes>) -> Option<u64> {
    let index = answer.headers().get("x-consul-index")?;
    index.to_str().ok()?.parse().ok()
}

pub(super) fn document(answer: &Response<Bytes>) -> Result<Value, RequestError> {
    serde_json::from_slice(answer.body())
        .map_err(|_| RequestError::unknown(format!("no JSON: {}", in_short(answer))))
}

async fn write(
    connection: &mut LiveConnection,
    method: Method,
    path: &str,
    body: &str,
) -> Result<LiveResponse, RequestError> {
    let answer = send(connection, method, path, body, &[200]).await?;
    document(&answer)?
        .as_bool()
        .map(LiveResponse::Took)
        .ok_or_else(|| {
            RequestError::unknown(format!("neither true nor false: {}", in_short(&answer)))
        })
}

/// The row of a key, and the index of the response.
async fn read(
    connection: &mut LiveConnection,
    key: &str,
    mode: Mode,
) -> Result<(Option<Value>, u64), RequestError> {
    let mode = match mode {
        Mode::Default => "",
        Mode::Consistent => "?consistent",
        Mode::Stale => "?stale",
    };
    let answer = send(
        connection,
        Method::GET,
        &format!("kv/{key}{mode}"),
        "",
        &[200, 404],
    )
    .await?;
    let index = index_of(&answer);
    match (answer.status().as_u16(), index) {
        // A 404 from a proxy says nothing about the key.
        (404, None) => Err(RequestError::failed("404 without X-Consul-Index")),
        (404, Some(index)) => Ok((None, index)),
        _ => Ok((Some(document(&answer)?[0].clone()), index.unwrap_or(0))),
    }
}

pub(super) fn entry(row: &Value) -> Result<Found, RequestError> {
    let value = STANDARD
        .decode(row["Value"].as_str().unwrap_or_default())
        .ok()
        .filter(|_| row.is_object());
    let value = value.ok_or_else(|| RequestError::unknown(format!("no entry: {row}")))?;
    let [modify, create] =
        ["ModifyIndex", "CreateIndex"].map(|field| row[field].as_u64().unwrap_or(0));
    Ok(Found {
        value: String::from_utf8_lossy(&value).into(),
        modify,
        create,
    })
}

/// A transaction that either only reads, or checks one key first and then writes.
async fn transaction(
    connection: &mut LiveConnection,
    clauses: &[Clause],
) -> Result<(Action, LiveResponse), RequestError> {
    let part = |Clause { key, verb }: &Clause| match verb {
        Verb::Put(value) => {
            json!({"KV": {"Verb": "set", "Key": key, "Value": STANDARD.encode(&**value)}})
        }
        Verb::CheckIndex(0) => json!({"KV": {"Verb": "check-not-exists", "Key": key}}),
        Verb::CheckIndex(index) => {
            json!({"KV": {"Verb": "check-index", "Key": key, "Index": index}})
        }
        // `get` would fail the transaction if the key is not there.
        Verb::Read(_) => json!({"KV": {"Verb": "get-tree", "Key": key}}),
        other => unreachable!("no client puts {other:?} into a transaction"),
    };
    let answer = send(
        connection,
        Method::PUT,
        "txn",
        &Value::from_iter(clauses.iter().map(part)).to_string(),
        &[200, 409],
    )
    .await?;
    let (results, took) = (document(&answer)?, answer.status() == 200);
    let is_check_failed =
        matches!(clauses[0].verb, Verb::CheckIndex(_)) && results["Errors"][0]["OpIndex"] == 0;
    if !took && !is_check_failed {
        return Err(RequestError::failed(in_short(&answer)));
    }
    let reported = |clause: &Clause| {
        let Verb::Read(_) = clause.verb else {
            return Ok(clause.clone());
        };
        let row = results["Results"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|result| &result["KV"])
            .find(|row| row["Key"] == *clause.key);
        Ok(Clause {
            key: clause.key.clone(),
            verb: Verb::Read(row.map(entry).transpose()?),
        })
    };
    Ok((
        Action::Transaction(
            clauses
                .iter()
                .map(reported)
                .collect::<Result<_, RequestError>>()?,
        ),
        LiveResponse::Took(took),
    ))
}
