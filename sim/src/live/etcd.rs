//! Requests in the JSON gateway of etcd 3. Its revisions are the indexes; a serializable read is a stale one.

use super::http::{LiveConnection, in_short};
use super::{LiveResponse, RequestError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use muster_checker::{Action, Clause, Found, Headers, Mode, Verb};
use serde_json::{Value, json};

/// Sends one request.
pub async fn ask(
    connection: &mut LiveConnection,
    key: &str,
    action: &Action,
) -> Result<LiveResponse, RequestError> {
    let key = STANDARD.encode(key);
    let put = |value: &str| json!({"key": key, "value": STANDARD.encode(value)});
    let (compare, value) = match (action, action.clauses()) {
        (Action::Put { value }, _) => {
            return send(connection, "kv/put", put(value))
                .await
                .map(|_| LiveResponse::Took(true));
        }
        (Action::Delete, _) => {
            return send(connection, "kv/deleterange", json!({"key": key}))
                .await
                .map(|_| LiveResponse::Took(true));
        }
        (Action::Get { mode }, _) => {
            return found(
                &send(
                    connection,
                    "kv/range",
                    json!({"key": key, "serializable": *mode == Mode::Stale}),
                )
                .await?,
            );
        }
        (Action::Cas { value, expect }, _) => (
            json!({"key": key, "result": "EQUAL", "target": "MOD", "mod_revision": expect}),
            value,
        ),
        (
            _,
            [
                Clause {
                    verb: Verb::CheckValue(Some(old)),
                    ..
                },
                Clause {
                    verb: Verb::Put(value),
                    ..
                },
            ],
        ) => (
            json!({"key": key, "result": "EQUAL", "target": "VALUE", "value": STANDARD.encode(&**old)}),
            value,
        ),
        _ => unreachable!("no client asks etcd for {action:?}"),
    };
    let answer = send(
        connection,
        "kv/txn",
        json!({"compare": [compare], "success": [{"request_put": put(value)}]}),
    )
    .await?;
    Ok(LiveResponse::Took(answer["succeeded"] == true))
}

/// Whether the server reports itself as the leader.
pub async fn leads(connection: &mut LiveConnection) -> bool {
    send(connection, "maintenance/status", json!({}))
        .await
        .is_ok_and(|status| status["leader"] == status["header"]["member_id"])
}

/// Deletes all keys below a prefix, which ends with a slash.
pub(super) async fn delete_tree(
    connection: &mut LiveConnection,
    prefix: &str,
) -> Result<(), RequestError> {
    // `0` follows `/` in ASCII.
    let end = format!("{}0", prefix.strip_suffix('/').unwrap_or(prefix));
    let range = json!({"key": STANDARD.encode(prefix), "range_end": STANDARD.encode(end)});

    send(connection, "kv/deleterange", range).await?;
    Ok(())
}

/// An etcd error does not reveal whether the write was already proposed.
async fn send(
    connection: &mut LiveConnection,
    path: &str,
    body: Value,
) -> Result<Value, RequestError> {
    let answer = connection
        .ask(
            Method::POST,
            &format!("/v3/{path}"),
            "authorization",
            body.to_string(),
        )
        .await?;
    let document = serde_json::from_slice::<Value>(answer.body())
        .ok()
        .filter(|it| answer.status() == 200 && it["header"].is_object());
    document.ok_or_else(|| RequestError::unknown(in_short(&answer)))
}

fn found(answer: &Value) -> Result<LiveResponse, RequestError> {
    // The gateway writes 64-bit numbers as strings.
    let number = |value: &Value| {
        value
            .as_str()
            .and_then(|text| text.parse().ok())
            .unwrap_or(0)
    };
    let entry = |row: &Value| {
        let value = STANDARD
            .decode(row["value"].as_str().unwrap_or_default())
            .map_err(RequestError::unknown)?;
        Ok(Found {
            value: String::from_utf8_lossy(&value).into(),
            modify: number(&row["mod_revision"]),
            create: number(&row["create_revision"]),
        })
    };
    let headers = Headers {
        index: number(&answer["header"]["revision"]),
        ..Headers::default()
    };
    Ok(LiveResponse::Found(
        answer["kvs"].get(0).map(entry).transpose()?,
        headers,
    ))
}
