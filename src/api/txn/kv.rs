//! Parses KV transaction operations.

use super::{OTHERS, OperationError, failed_to_parse, open_spaced, text, unsigned};
use crate::session::parse_holder;
use crate::{ApiError, from_base64};
use bytes::Bytes;
use muster_config::definition::{DefinitionValue, Fields, ObjectShape, field};
use muster_model::{Key, LockToken, SessionId, quote};
use muster_state::{Condition, KvCommand, TxnOp, TxnRead};

static KV: ObjectShape = ObjectShape {
    name: "TxnKVOp",
    fields: &[
        &[
            field("Verb", ""),
            field("Key", ""),
            field("Value", ""),
            field("Flags", ""),
            field("Index", ""),
            field("Session", ""),
            field("Token", ""),
        ],
        OTHERS,
    ],
};

/// The fields of an operation; the verb decides which are used.
struct KvArguments {
    key: Key,
    value: Bytes,
    flags: u64,
    index: u64,
    session: String,
    token: String,
}

pub(super) fn operation(value: &DefinitionValue, max: u64) -> Result<TxnOp, OperationError> {
    let fields = open_spaced(value, &KV)?;
    let verb = text(&fields, "Verb")?;
    let sent = read(&fields, max)?;
    let whole_tree = matches!(verb.as_str(), "delete-tree" | "get-tree");
    if sent.key.is_empty() && !whole_tree && verb != "check-token" {
        return Err(OperationError::Op("Must provide key".to_owned()));
    }
    if matches!(verb.as_str(), "set" | "cas" | "lock") {
        crate::kv::ensure_reachable(&sent.key)?;
    }
    of_verb(&verb, sent)
}

fn read(fields: &Fields<'_>, max: u64) -> Result<KvArguments, OperationError> {
    let key = text(fields, "Key")?;
    let value = decode(&text(fields, "Value")?)?;
    let length = value.len() as u64;
    if length > max {
        return Err(ApiError::new(
            413,
            format!(
                "Value for key {} is too large ({length} > {max} bytes)",
                quote(&key)
            ),
        )
        .into());
    }
    Ok(KvArguments {
        key: Key::from(key.as_str()),
        value: value.into(),
        flags: unsigned(fields, "Flags")?,
        index: unsigned(fields, "Index")?,
        session: text(fields, "Session")?,
        token: text(fields, "Token")?,
    })
}

fn decode(text: &str) -> Result<Vec<u8>, ApiError> {
    from_base64(text)
        .map_err(|at| failed_to_parse(&format!("illegal base64 data at input byte {at}")))
}

fn of_verb(verb: &str, sent: KvArguments) -> Result<TxnOp, OperationError> {
    let KvArguments {
        key,
        value,
        flags,
        index,
        session,
        token,
    } = sent;
    Ok(match verb {
        "set" => TxnOp::Kv(KvCommand::Put {
            key,
            value,
            flags,
            condition: Condition::Always,
        }),
        "cas" => TxnOp::Kv(KvCommand::Put {
            key,
            value,
            flags,
            condition: Condition::of_write(index),
        }),
        "lock" => TxnOp::Kv(KvCommand::Lock {
            key,
            value,
            flags,
            session: session_id(&session)?,
        }),
        "unlock" => TxnOp::Kv(KvCommand::Unlock {
            key,
            value,
            flags,
            session: session_id(&session)?,
        }),
        "delete" => TxnOp::Kv(KvCommand::Delete {
            key,
            condition: Condition::Always,
        }),
        "delete-cas" => TxnOp::Kv(KvCommand::Delete {
            key,
            condition: Condition::At(index),
        }),
        "delete-tree" => TxnOp::Kv(KvCommand::DeleteTree { prefix: key }),
        "get" => TxnOp::Read(TxnRead::Get { key }),
        "get-or-empty" => TxnOp::Read(TxnRead::GetOrEmpty { key }),
        "get-tree" => TxnOp::Read(TxnRead::GetTree { prefix: key }),
        "check-index" => TxnOp::Read(TxnRead::CheckIndex { key, index }),
        "check-session" => TxnOp::Read(TxnRead::CheckSession { key, session }),
        "check-not-exists" => TxnOp::Read(TxnRead::CheckNotExists { key }),
        "check-token" => TxnOp::Read(check_token(&key, &token)?),
        unknown => {
            return Err(OperationError::Read(format!(
                "unknown KV verb {}",
                quote(unknown)
            )));
        }
    })
}

fn session_id(text: &str) -> Result<SessionId, OperationError> {
    parse_holder(text).map_err(OperationError::Change)
}

/// If a key is given with the fencing token, it must be the token's key.
fn check_token(key: &Key, token: &str) -> Result<TxnRead, OperationError> {
    let token = LockToken::parse(token).map_err(|error| OperationError::Read(error.to_string()))?;
    if !key.is_empty() && *key != token.key {
        let (key, of) = (
            String::from_utf8_lossy(key),
            String::from_utf8_lossy(&token.key),
        );
        return Err(OperationError::Read(format!(
            "the token is one of key {}, not of {}",
            quote(&of),
            quote(&key)
        )));
    }
    Ok(TxnRead::CheckToken { token })
}
