//! Translates queries into requests to Consul, and its responses into answers.

use super::exchange::{ConsulIndex, ConsulRequest, ConsulResponse, escaped};
use super::mirror::{STAND_IN, rename_check};
use super::writes::{ONLY_IN_MUSTER, txn_read};
use muster_api::from_base64;
use muster_consul::record::ConsulRow;
use muster_consul::{acl, sessions};
use muster_model::Key;
use muster_query::{AclQuery, Answer, AuthQuery, Query, Rows};
use muster_state::acl::{AclLink, AuthRow};
use muster_state::checks::SERF_HEALTH;
use muster_state::kv::Entry;
use muster_state::sessions::Session;
use muster_state::txn::{TxnError, TxnRow};
use muster_state::{IndexMarks, TxnRead, TxnReply};
use serde_json::Value;
use std::sync::Arc;

/// Parses a token, policy, role, auth method or binding rule.
pub(crate) type AclParser = fn(ConsulRow<'_>) -> Result<Vec<AuthRow>, String>;

pub(super) fn is_of_catalog(read: &TxnRead) -> bool {
    matches!(
        read,
        TxnRead::Node { .. } | TxnRead::Service { .. } | TxnRead::Check { .. }
    )
}

/// The request for `query`, or why Consul cannot answer it. `None` if Muster answers it.
pub fn request(query: &Query) -> Option<Result<ConsulRequest, String>> {
    let target = match query {
        Query::KvGet { key } => format!("kv/{}", escaped(&**key)),
        Query::KvList { prefix } => format!("kv/{}?recurse", escaped(&**prefix)),
        Query::KvKeys { prefix, separator } => format!(
            "kv/{}?keys&separator={}",
            escaped(&**prefix),
            escaped(&**separator)
        ),
        Query::KvAt { .. }
        | Query::KvListAt { .. }
        | Query::KvHistory { .. }
        | Query::KvChanges { .. } => {
            return Some(Err(ONLY_IN_MUSTER.to_owned()));
        }
        Query::Browse(browse) if browse.subject.key_prefix().is_some() => {
            return Some(Err(ONLY_IN_MUSTER.to_owned()));
        }
        Query::Session { id } => format!("session/info/{id}"),
        Query::Sessions => "session/list".to_owned(),
        Query::SessionsOfNode { node } => format!("session/node/{}", escaped(node)),
        Query::PreparedQueries { id } => id
            .as_ref()
            .map_or("query".to_owned(), |id| format!("query/{}", escaped(id))),
        Query::Txn { reads } if !reads.iter().all(is_of_catalog) => {
            return Some(
                reads
                    .iter()
                    .map(txn_read)
                    .collect::<Result<Value, _>>()
                    .map(|ops| ConsulRequest::put("txn?consistent", &ops)),
            );
        }
        Query::Acl(query) => format!("acl/{}", acl_route(query)?.0),
        _ => return None,
    };
    Some(Ok(ConsulRequest::read(target)))
}

/// Whether a token with `acl:write` sees more in the response than one that the fence has reduced to `acl:read`.
pub fn depends_on_acl_write(query: &Query) -> bool {
    match query {
        Query::Acl(AclQuery::Auth(AuthQuery::TokenOf(..))) => false,
        Query::Acl(_) | Query::PreparedQueries { .. } => true,
        _ => false,
    }
}

/// Permissions, and what older releases have no route for, come from the copies.
fn acl_route(query: &AclQuery) -> Option<(String, AclParser)> {
    Some(match query {
        AclQuery::Policy(AclLink { id: Some(id), .. }) => (format!("policy/{id}"), |row| {
            acl::read_policy(row).or_else(|_| acl::denying_policy(row))
        }),
        AclQuery::Policies => ("policies".to_owned(), acl::read_policy),
        AclQuery::Role(AclLink { id: Some(id), .. }) => (format!("role/{id}"), acl::read_role),
        AclQuery::Role(link) => (format!("role/name/{}", escaped(&link.name)), acl::read_role),
        AclQuery::Roles => ("roles".to_owned(), acl::read_role),
        AclQuery::Auth(query) if !query.is_expanded() => match query {
            AuthQuery::Token(accessor, _) => (format!("token/{accessor}"), acl::read_token),
            AuthQuery::TokenOf(..) => ("token/self".to_owned(), acl::read_token),
            AuthQuery::Tokens => ("tokens".to_owned(), acl::read_token),
            AuthQuery::Method(name) => (format!("auth-method/{}", escaped(name)), acl::read_method),
            AuthQuery::Methods => ("auth-methods".to_owned(), acl::read_method),
            AuthQuery::Rule(id) => (format!("binding-rule/{id}"), acl::read_rule),
            AuthQuery::Rules => ("binding-rules".to_owned(), acl::read_rule),
        },
        _ => return None,
    })
}

/// The answer in Consul's response to [`request`].
pub fn answer(query: &Query, response: &ConsulResponse) -> Result<Answer, String> {
    // Without an index, a 404 may be a proxy's, and is no evidence that a key is missing.
    let is_absent = response.status == 404
        && (response.index.is_some()
            || matches!(query, Query::Acl(_) | Query::PreparedQueries { .. }));
    let json = if is_absent {
        Value::Null
    } else {
        response.json()?
    };
    let body = ConsulRow(&json);
    let rows = match query {
        Query::Txn { .. } => Rows::Txn(read_txn(body)?),
        _ if response.index.is_none() && !is_absent => {
            return Err("Consul's response has no X-Consul-Index".to_owned());
        }
        Query::KvGet { .. } => Rows::Entry(body.each(read_entry)?.pop()),
        Query::KvList { .. } => Rows::Entries(body.each(read_entry)?),
        Query::KvKeys { .. } => Rows::Keys(
            body.each(|key| Ok(Key::from(key.0.as_str().ok_or("a key must be a string")?)))?,
        ),
        Query::PreparedQueries { .. } => Rows::PreparedQueries(
            readable(body, sessions::read_query)?
                .into_iter()
                .flatten()
                .map(Arc::new)
                .collect(),
        ),
        Query::Acl(query) => {
            let parse = acl_route(query).ok_or("Consul has no such route")?.1;
            let rows = if json.is_object() {
                vec![parse(body)?]
            } else {
                readable(body, parse)?
            };
            let rows = rows.into_iter().filter_map(|rows| rows.into_iter().next());
            match query {
                AclQuery::Auth(_) => Rows::Auth(rows.collect()),
                _ => Rows::Acl(
                    rows.filter_map(|row| {
                        if let AuthRow::Acl(row, _) = row {
                            Some(row)
                        } else {
                            None
                        }
                    })
                    .collect(),
                ),
            }
        }
        _ => Rows::Sessions(body.each(read_session)?),
    };
    let index = response.index.map(ConsulIndex::for_client);
    let index = index.or(json["Index"].as_u64()).unwrap_or(1);
    Ok(Answer {
        filtered: response.is_filtered,
        ..Answer::new(IndexMarks::at(index), rows)
    })
}

/// The items of a list, without those that the migration sets aside. A single row that cannot be read is an error.
fn readable<'a, T>(
    list: ConsulRow<'a>,
    parse: impl Fn(ConsulRow<'a>) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let rows = list.each(|row| Ok(parse(row)))?;
    if rows.len() == 1 {
        return rows.into_iter().collect();
    }
    Ok(rows.into_iter().flatten().collect())
}

/// Reads a session, and gives the stand-in for `serfHealth` among its checks that name back.
pub fn read_session(row: ConsulRow<'_>) -> Result<Arc<Session>, String> {
    let mut session = sessions::read_session(row)?;
    rename_check(&mut session.spec, STAND_IN, SERF_HEALTH);
    Ok(Arc::new(session))
}

fn read_entry(row: ConsulRow<'_>) -> Result<Arc<Entry>, String> {
    let [create_index, modify_index] = row.indexes()?;
    let value = from_base64(row.text("Value")?)
        .map_err(|_| "Value must be base64")?
        .into();
    let hold = sessions::read_lock(row.field("LockIndex")?, row.text("Session")?)?;
    Ok(Arc::new(Entry {
        key: Key::from(row.text("Key")?),
        value,
        flags: row.field("Flags")?,
        hold,
        create_index,
        modify_index,
    }))
}

pub(super) fn read_txn(body: ConsulRow<'_>) -> Result<TxnReply, String> {
    body.0
        .get("Results")
        .or(body.0.get("Errors"))
        .ok_or("Consul's response has neither Results nor Errors")?;
    match body.child("Errors").each(|one| {
        Ok(TxnError {
            op: one.field("OpIndex")?,
            what: one.field("What")?,
        })
    })? {
        none if none.is_empty() => body
            .child("Results")
            .each(|one| read_entry(one.child("KV")).map(TxnRow::Entry))
            .map(TxnReply::Done),
        errors => Ok(TxnReply::Failed(errors)),
    }
}
