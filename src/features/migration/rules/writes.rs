//! Translates commands into requests to Consul, and its responses into replies.

use super::exchange::{ConsulRequest, escaped};
use super::mirror::{STAND_IN, rename_check, unmark};
use super::reads::{AclParser, is_of_catalog, read_txn};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_consul::record::{ConsulRow, compact, merged};
use muster_consul::{acl, catalog, sessions};
use muster_model::{Key, Timestamp, duration};
use muster_state::acl::{AclCommand, AclWrite, AuthCommand, AuthRow};
use muster_state::checks::SERF_HEALTH;
use muster_state::migration::NO_SNAPSHOTS;
use muster_state::{
    CatalogCommand, CatalogOp, Command, Condition, KvCommand, NodeUpdate, QueryCommand, Reply,
    SessionCommand, State, TxnOp, TxnRead,
};
use serde_json::{Value, json};

/// The error for a request that Consul cannot serve, and that works only after the switch.
pub const ONLY_IN_MUSTER: &str = "Consul has no key TTLs, fencing tokens, sequences, history or key streams: they work after 'muster migrate switch'";
const NO_LOCK_QUERIES: &str =
    "Consul has no Service.Lock in prepared queries: it works after 'muster migrate switch'";
const NO_OWNER: &str = "until 'muster migrate switch', a transaction may use either keys or the catalog of hosts that have moved";

/// Whether the migration handles `command`. Nodes without an agent stay Consul's, so that an abort loses none.
pub fn is_forwarded(command: &Command, state: &State) -> bool {
    let is_local = |op: &TxnOp| match op {
        TxnOp::Read(read) => is_of_catalog(read),
        TxnOp::Catalog(CatalogOp::PutNode { node, .. }) => state.owns_node(node.name.as_str()),
        TxnOp::Catalog(CatalogOp::DeleteNode { node, .. }) => state.owns_node(&node.name),
        TxnOp::Catalog(
            CatalogOp::PutService { node, .. }
            | CatalogOp::DeleteService { node, .. }
            | CatalogOp::PutCheck { node, .. }
            | CatalogOp::DeleteCheck { node, .. },
        ) => state.owns_node(node.as_str()),
        TxnOp::Kv(_) | TxnOp::DestroySession { .. } | TxnOp::Refused { .. } => false,
    };
    state.is_following()
        && match command {
            Command::Catalog(change) => !state.owns_node(change.node().as_str()),
            Command::Txn(ops) => !ops.iter().all(is_local),
            Command::Restore(_) => !state.awaits_backup(),
            other => other.is_consuls(),
        }
}

/// The request for `command`, or why Consul cannot execute it.
pub fn request(command: &Command, state: &State) -> Result<ConsulRequest, String> {
    Ok(match command {
        Command::Kv(command) => key_request(command)?,
        Command::Txn(ops) => {
            ConsulRequest::put("txn", &ops.iter().map(txn_op).collect::<Result<_, _>>()?)
        }
        Command::Session(SessionCommand::Create { spec, .. }) => {
            let mut spec = spec.clone();
            if state.owns_node(spec.node.as_str()) {
                rename_check(&mut spec, SERF_HEALTH, STAND_IN);
            }
            ConsulRequest::put(
                "session/create",
                &merged(
                    sessions::session_json(&spec),
                    json!({"LockDelay": duration::format(spec.lock_delay)}),
                ),
            )
        }
        Command::Session(SessionCommand::Destroy { id }) => {
            ConsulRequest::new("PUT", format!("session/destroy/{id}"))
        }
        Command::Query(QueryCommand::Create { query, .. } | QueryCommand::Update { query, .. })
            if query.lock().is_some() =>
        {
            return Err(NO_LOCK_QUERIES.to_owned());
        }
        Command::Query(QueryCommand::Create { query, .. }) => ConsulRequest {
            method: "POST",
            ..ConsulRequest::put("query", &sessions::query_json(query))
        },
        Command::Query(QueryCommand::Update { id, query }) => ConsulRequest::put(
            format!("query/{}", escaped(id)),
            &sessions::query_json(query),
        ),
        Command::Query(QueryCommand::Delete { id }) => {
            ConsulRequest::new("DELETE", format!("query/{}", escaped(id)))
        }
        Command::Catalog(change) => {
            let mut change = change.clone();
            if let CatalogCommand::Register { node, .. } = &mut change {
                unmark(node);
            }
            catalog_request(&change)
        }
        Command::Acl(command) => acl_request(command, state)?,
        Command::Restore(_) => return Err(NO_SNAPSHOTS.to_owned()),
        _ => return Err(ONLY_IN_MUSTER.to_owned()),
    })
}

/// The reply in the body of Consul's successful response to [`request`].
pub fn reply(command: &Command, json: &Value) -> Result<Reply, String> {
    let body = ConsulRow(json);
    let parse: AclParser = match command {
        Command::Kv(_) => {
            return json
                .as_bool()
                .map(Reply::Took)
                .ok_or_else(|| "Consul's response is neither true nor false".to_owned());
        }
        Command::Txn(_) => return read_txn(body).map(Reply::Txn),
        Command::Session(SessionCommand::Create { .. })
        | Command::Query(QueryCommand::Create { .. }) => {
            return Ok(Reply::Created(Key::from(body.text("ID")?)));
        }
        Command::Acl(AclCommand::SetPolicy(..)) => acl::read_policy,
        Command::Acl(AclCommand::SetRole(..)) => acl::read_role,
        Command::Acl(AclCommand::Auth(AuthCommand::SetMethod(_))) => acl::read_method,
        Command::Acl(AclCommand::Auth(AuthCommand::SetRule(..))) => acl::read_rule,
        Command::Acl(_) if json.is_object() => acl::read_token,
        _ => return Ok(Reply::Done),
    };
    Ok(match parse(body)?.swap_remove(0) {
        AuthRow::Acl(row, _) if !matches!(command, Command::Acl(AclCommand::Auth(_))) => {
            Reply::Acl(row)
        }
        row => Reply::Auth(row),
    })
}

fn cas(condition: Condition) -> Option<u64> {
    match condition {
        Condition::Always => None,
        Condition::Absent => Some(0),
        Condition::At(index) => Some(index),
    }
}

fn key_request(command: &KvCommand) -> Result<ConsulRequest, String> {
    let at = |method, key: &Key| ConsulRequest::new(method, format!("kv/{}", escaped(&**key)));
    let put = |key, value: &bytes::Bytes, flags| ConsulRequest {
        body: value.clone(),
        ..at("PUT", key).with("flags", flags)
    };
    let guarded = |request: ConsulRequest, condition| {
        cas(condition)
            .into_iter()
            .fold(request, |request, index| request.with("cas", index))
    };
    Ok(match command {
        KvCommand::Put {
            key,
            value,
            flags,
            condition,
        } => guarded(put(key, value, flags), *condition),
        KvCommand::Lock {
            key,
            value,
            flags,
            session,
        } => put(key, value, flags).with("acquire", session),
        KvCommand::Unlock {
            key,
            value,
            flags,
            session,
        } => put(key, value, flags).with("release", session),
        KvCommand::Delete { key, condition } => guarded(at("DELETE", key), *condition),
        KvCommand::DeleteTree { prefix } => at("DELETE", prefix).with("recurse", ""),
        KvCommand::PutFor { .. } | KvCommand::ReapTombstones => {
            return Err(ONLY_IN_MUSTER.to_owned());
        }
    })
}

fn key_op(verb: &str, key: &Key, more: Value) -> Value {
    json!({"KV": compact(merged(json!({"Verb": verb, "Key": String::from_utf8_lossy(key)}), more))})
}

fn txn_op(op: &TxnOp) -> Result<Value, String> {
    Ok(match op {
        TxnOp::Read(read) => txn_read(read)?,
        TxnOp::Kv(KvCommand::Put {
            key,
            value,
            flags,
            condition,
        }) => key_op(
            cas(*condition).map_or("set", |_| "cas"),
            key,
            json!({"Value": STANDARD.encode(value), "Flags": flags, "Index": cas(*condition)}),
        ),
        TxnOp::Kv(
            command @ (KvCommand::Lock {
                key,
                value,
                flags,
                session,
            }
            | KvCommand::Unlock {
                key,
                value,
                flags,
                session,
            }),
        ) => {
            let verb = if matches!(command, KvCommand::Lock { .. }) {
                "lock"
            } else {
                "unlock"
            };
            key_op(
                verb,
                key,
                json!({"Value": STANDARD.encode(value), "Flags": flags, "Session": session.to_string()}),
            )
        }
        TxnOp::Kv(KvCommand::Delete { key, condition }) => key_op(
            cas(*condition).map_or("delete", |_| "delete-cas"),
            key,
            json!({"Index": cas(*condition)}),
        ),
        TxnOp::Kv(KvCommand::DeleteTree { prefix }) => key_op("delete-tree", prefix, Value::Null),
        TxnOp::Kv(KvCommand::PutFor { .. } | KvCommand::ReapTombstones) => {
            return Err(ONLY_IN_MUSTER.to_owned());
        }
        TxnOp::DestroySession { .. } => {
            return Err(
                "until 'muster migrate switch', a transaction cannot destroy a session".to_owned(),
            );
        }
        TxnOp::Catalog(_) => return Err(NO_OWNER.to_owned()),
        TxnOp::Refused { what } => return Err(what.clone()),
    })
}

pub(super) fn txn_read(read: &TxnRead) -> Result<Value, String> {
    Ok(match read {
        TxnRead::Get { key } => key_op("get", key, Value::Null),
        TxnRead::GetOrEmpty { key } => key_op("get-or-empty", key, Value::Null),
        TxnRead::GetTree { prefix } => key_op("get-tree", prefix, Value::Null),
        TxnRead::CheckIndex { key, index } => key_op("check-index", key, json!({"Index": index})),
        TxnRead::CheckSession { key, session } => {
            key_op("check-session", key, json!({"Session": session}))
        }
        TxnRead::CheckNotExists { key } => key_op("check-not-exists", key, Value::Null),
        TxnRead::CheckToken { .. } => return Err(ONLY_IN_MUSTER.to_owned()),
        TxnRead::Node { .. } | TxnRead::Service { .. } | TxnRead::Check { .. } => {
            return Err(NO_OWNER.to_owned());
        }
        TxnRead::Refused { what } => return Err(what.clone()),
    })
}

/// The request that makes `change` in Consul's catalog.
pub fn catalog_request(change: &CatalogCommand) -> ConsulRequest {
    let deregister = |more| {
        ConsulRequest::put(
            "catalog/deregister",
            &merged(json!({"Node": change.node().as_str()}), more),
        )
    };
    match change {
        CatalogCommand::Register {
            node,
            update,
            service,
            checks,
        } => {
            let checks: Value = checks
                .iter()
                .map(|check| catalog::check_json(&node.name, check))
                .collect();
            let more = json!({"SkipNodeUpdate": *update == NodeUpdate::Skip, "Service": service.as_ref().map(catalog::service_json), "Checks": checks});
            ConsulRequest::put(
                "catalog/register",
                &merged(catalog::node_json(node), compact(more)),
            )
        }
        CatalogCommand::DeregisterNode { .. } => deregister(Value::Null),
        CatalogCommand::DeregisterService { service, .. } => {
            deregister(json!({"ServiceID": service}))
        }
        CatalogCommand::DeregisterCheck { check, .. } => deregister(json!({"CheckID": check})),
    }
}

fn acl_request(command: &AclCommand, state: &State) -> Result<ConsulRequest, String> {
    let delete = |kind: &str, id: &dyn std::fmt::Display| {
        ConsulRequest::new("DELETE", format!("acl/{kind}/{id}"))
    };
    let set = |kind: &str, write: &AclWrite, body: Value| match write {
        AclWrite::Create(_) => ConsulRequest::put(format!("acl/{kind}"), &body),
        AclWrite::Update(id) => ConsulRequest::put(format!("acl/{kind}/{id}"), &body),
    };
    Ok(match command {
        AclCommand::Bootstrap { .. } => ConsulRequest::new("PUT", "acl/bootstrap"),
        AclCommand::CreateToken { ids, spec, ttl } => {
            let more = json!({"SecretID": ids.secret.reveal(), "ExpirationTime": spec.expires.map(Timestamp::rfc3339), "ExpirationTTL": ttl.map(duration::format)});
            ConsulRequest::put(
                "acl/token",
                &merged(acl::token_json(ids.accessor, spec), compact(more)),
            )
        }
        AclCommand::UpdateToken {
            accessor,
            secret,
            spec,
        } => {
            // Older releases take a missing time as a change.
            let expires = spec
                .expires
                .or_else(|| state.acl().token(*accessor)?.spec.expires);
            let more = json!({"SecretID": secret.as_ref().map(|secret| secret.reveal()), "ExpirationTime": expires.map(Timestamp::rfc3339)});
            ConsulRequest::put(
                format!("acl/token/{accessor}"),
                &merged(acl::token_json(*accessor, spec), compact(more)),
            )
        }
        AclCommand::CloneToken {
            original,
            description,
            ..
        } => ConsulRequest::put(
            format!("acl/token/{original}/clone"),
            &json!({"Description": description}),
        ),
        AclCommand::DeleteToken(id) => delete("token", id),
        AclCommand::SetPolicy(write, spec) => set("policy", write, acl::policy_json(spec)),
        AclCommand::DeletePolicy(id) => delete("policy", id),
        AclCommand::SetRole(write, spec) => set("role", write, acl::role_json(spec)),
        AclCommand::DeleteRole(id) => delete("role", id),
        AclCommand::Auth(AuthCommand::SetMethod(spec)) => {
            ConsulRequest::put("acl/auth-method", &acl::method_json(spec))
        }
        AclCommand::Auth(AuthCommand::DeleteMethod(name)) => delete("auth-method", &escaped(name)),
        AclCommand::Auth(AuthCommand::SetRule(write, spec)) => {
            set("binding-rule", write, acl::rule_json(spec))
        }
        AclCommand::Auth(AuthCommand::DeleteRule(id)) => delete("binding-rule", id),
        AclCommand::Auth(AuthCommand::Login(login)) => {
            let body = json!({"AuthMethod": login.method, "BearerToken": login.bearer.reveal(), "Meta": login.meta});
            ConsulRequest {
                method: "POST",
                ..ConsulRequest::put("acl/login", &body)
            }
        }
        AclCommand::Auth(AuthCommand::Logout(_)) => ConsulRequest::new("POST", "acl/logout"),
        AclCommand::Initialize(_)
        | AclCommand::DeleteExpired
        | AclCommand::Replicate(_)
        | AclCommand::Auth(AuthCommand::IssueToken(_)) => {
            return Err("Consul decides about ACLs until 'muster migrate switch'".to_owned());
        }
    })
}
