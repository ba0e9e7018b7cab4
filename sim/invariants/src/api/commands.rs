//! The command that a write request stands for, translated without the product's parsers.

use super::history::host_of_node;
use super::{ApiCall, Url};
use crate::state_model::AuthModel;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_acl::PolicyTemplate;
use muster_model::{
    AclId, CatalogFields, CheckStatus, Key, LockToken, NodeId, NodeName, Secret, ServiceSpec,
    SessionId, duration,
};
use muster_state::acl::{
    AclCommand, AclLink, AclLinks, AclWrite, AuthCommand, AuthMethodSpec, BindType,
    BindingRuleSpec, LoginRequest, PolicySpec, RoleSpec, TemplatedPolicy, TokenIds, TokenSpec,
};
use muster_state::autopilot::AutopilotSettings;
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::nodes::NodeSpec;
use muster_state::queries::{QuerySpec, ServiceQuery, TemplateSpec};
use muster_state::sessions::{Behavior, ServiceCheck, SessionSpec, SessionTtl};
use muster_state::txn::NodeRef;
use muster_state::{
    CatalogCommand, CatalogOp, Command, Condition, KvCommand, NodeUpdate, QueryCommand,
    SessionCommand, TxnOp, TxnRead,
};
use serde_json::Value;
use sim_record::HostId;
use std::collections::BTreeMap;

/// The command of a write, in the form of [`comparable`]; `None` for other requests.
pub(super) fn command_of(call: &ApiCall) -> Option<Command> {
    let (url, body, is_delete) = (&call.url, call.json(), call.method == "DELETE");
    let command = match url.segments()[..] {
        _ if !["PUT", "POST", "DELETE"].contains(&&*call.method) || url.has("ttl-refresh") => {
            return None;
        }
        ["kv", ..] => kv(url, &call.body, is_delete)?,
        ["txn"] => Command::Txn(
            txn_ops(&body).filter(|ops| ops.iter().any(|op| !matches!(op, TxnOp::Read(_))))?,
        ),
        ["catalog", "register"] => Command::Catalog(CatalogCommand::Register {
            node: node(&body, "NodeMeta")?,
            update: if body["SkipNodeUpdate"] == true {
                NodeUpdate::Skip
            } else {
                NodeUpdate::Apply
            },
            service: body.get("Service").map(service),
            checks: list(&body["Checks"])
                .chain(body.get("Check"))
                .map(check)
                .collect::<Option<_>>()?,
        }),
        ["catalog", "deregister"] => Command::Catalog(
            match (
                node_name(&body)?,
                body["ServiceID"].as_str(),
                body["CheckID"].as_str(),
            ) {
                (node, Some(id), _) => CatalogCommand::DeregisterService {
                    node,
                    service: id.into(),
                },
                (node, None, Some(id)) => CatalogCommand::DeregisterCheck {
                    node,
                    check: id.into(),
                },
                (node, None, None) => CatalogCommand::DeregisterNode {
                    node,
                    only_id: None,
                },
            },
        ),
        ["session", "create"] => Command::Session(SessionCommand::Create {
            id: SessionId::from_u128(0),
            spec: session(&body, call.agent)?,
        }),
        ["session", "destroy", id] => Command::Session(SessionCommand::Destroy {
            id: SessionId::parse(id).ok()?,
        }),
        ["query"] => Command::Query(QueryCommand::Create {
            id: String::new(),
            query: query(&body),
        }),
        ["query", id] if is_delete => Command::Query(QueryCommand::Delete { id: id.into() }),
        ["query", id] => Command::Query(QueryCommand::Update {
            id: id.into(),
            query: query(&body),
        }),
        ["operator", "autopilot", "configuration"] => Command::Autopilot {
            settings: AutopilotSettings {
                max_trailing_logs: body["MaxTrailingLogs"].as_u64()?,
                cleanup_dead_servers: body["CleanupDeadServers"] == true,
                min_quorum: body["MinQuorum"].as_u64().unwrap_or(0) as u32,
                last_contact_threshold: duration::parse(body["LastContactThreshold"].as_str()?)
                    .ok()?,
                server_stabilization_time: duration::parse(
                    body["ServerStabilizationTime"].as_str()?,
                )
                .ok()?,
                ..AutopilotSettings::default()
            },
            condition: url.number("cas").map_or(Condition::Always, Condition::At),
        },
        [
            "acl",
            "auth-method" | "binding-rule" | "login" | "logout",
            ..,
        ] => Command::Acl(AclCommand::Auth(auth(call, &body)?)),
        ["acl", ..] => Command::Acl(acl(&url.segments()[1..], &body, is_delete)?),
        _ => return None,
    };
    Some(comparable(&command))
}

/// The command without the fields that a server fills in.
pub(super) fn comparable(command: &Command) -> Command {
    let mut command = command.clone();
    match &mut command {
        Command::Session(SessionCommand::Create { id, spec }) => {
            *id = SessionId::from_u128(0);

            // Without `Node`, the agent fills in its present name.
            let host =
                host_of_node(spec.node.as_str()).filter(|_| spec.node.as_str().contains('-'));
            if let Some(name) = host.and_then(|it| NodeName::parse(&it.to_string()).ok()) {
                spec.node = name;
            }
        }
        Command::Query(QueryCommand::Create { id, .. }) => id.clear(),
        Command::Acl(
            AclCommand::SetPolicy(AclWrite::Create(id), _)
            | AclCommand::SetRole(AclWrite::Create(id), _),
        ) => *id = AclId::from_u128(0),
        Command::Acl(AclCommand::Auth(AuthCommand::SetRule(AclWrite::Create(id), _))) => {
            *id = AclId::from_u128(0)
        }
        Command::Acl(AclCommand::Auth(auth)) => {
            if let AuthCommand::IssueToken(issued) = auth {
                *auth = login(issued.method.clone(), AuthModel::meta_of(issued));
            }
        }
        Command::Acl(AclCommand::CloneToken { ids, .. } | AclCommand::Bootstrap { ids, .. }) => {
            *ids = no_ids()
        }
        Command::Acl(
            AclCommand::CreateToken { spec, .. } | AclCommand::UpdateToken { spec, .. },
        ) => spec.spelling = Default::default(),
        _ => {}
    }

    // Whether these are stored depends on the format level.
    match &mut command {
        Command::Acl(AclCommand::SetPolicy(_, spec)) => spec.sent_empty = Default::default(),
        Command::Query(QueryCommand::Create { query, .. } | QueryCommand::Update { query, .. }) => {
            let lock = query.sent_empty.lock.take();
            query.sent_empty = Default::default();
            query.sent_empty.lock = lock;
        }
        _ => {}
    }

    command
}

fn kv(url: &Url, body: &str, is_delete: bool) -> Option<Command> {
    let (key, value, flags) = (
        Key::from(url.path.trim_start_matches("kv/")),
        body.to_owned().into(),
        url.number("flags").unwrap_or(0),
    );
    let session = |name| url.param(name).and_then(|id| SessionId::parse(id).ok());
    let condition = url.number("cas").map_or(
        Condition::Always,
        if is_delete {
            Condition::At
        } else {
            Condition::of_write
        },
    );
    let write = match (session("acquire"), session("release"), url.param("ttl")) {
        _ if is_delete && url.has("recurse") => KvCommand::DeleteTree { prefix: key },
        _ if is_delete => KvCommand::Delete { key, condition },
        (Some(session), ..) => KvCommand::Lock {
            key,
            value,
            flags,
            session,
        },
        (_, Some(session), _) => KvCommand::Unlock {
            key,
            value,
            flags,
            session,
        },
        (.., Some(ttl)) => KvCommand::PutFor {
            key,
            value,
            flags,
            condition,
            ttl: duration::parse(ttl).ok()?,
        },
        _ => KvCommand::Put {
            key,
            value,
            flags,
            condition,
        },
    };
    Some(
        match url.param("fence").map(LockToken::parse).transpose().ok()? {
            fence if url.has("sequence") => Command::Sequence { fence, write },
            Some(token) => Command::Fenced { token, then: write },
            None => Command::Kv(write),
        },
    )
}

/// The operations of a transaction's body.
pub(super) fn txn_ops(body: &Value) -> Option<Vec<TxnOp>> {
    let op = |op: &Value| match op.as_object()?.iter().next()? {
        (kind, op) if kind == "KV" => kv_op(op),
        (kind, op) if kind == "Session" => Some(TxnOp::DestroySession {
            id: SessionId::parse(op["Session"]["ID"].as_str()?).ok()?,
        }),
        (kind, op) => catalog_op(kind, op),
    };
    body.as_array()?.iter().map(op).collect()
}

fn kv_op(op: &Value) -> Option<TxnOp> {
    let (key, index, flags) = (
        Key::from(&*text(&op["Key"])),
        op["Index"].as_u64().unwrap_or(0),
        op["Flags"].as_u64().unwrap_or(0),
    );
    let (value, session) = (STANDARD.decode(text(&op["Value"])).ok()?.into(), || {
        SessionId::parse(op["Session"].as_str()?).ok()
    });
    Some(match op["Verb"].as_str()? {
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
            session: session()?,
        }),
        "unlock" => TxnOp::Kv(KvCommand::Unlock {
            key,
            value,
            flags,
            session: session()?,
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
        "check-session" => TxnOp::Read(TxnRead::CheckSession {
            key,
            session: text(&op["Session"]),
        }),
        "check-not-exists" => TxnOp::Read(TxnRead::CheckNotExists { key }),
        "check-token" => TxnOp::Read(TxnRead::CheckToken {
            token: LockToken::parse(op["Token"].as_str()?).ok()?,
        }),
        _ => return None,
    })
}

fn catalog_op(kind: &str, op: &Value) -> Option<TxnOp> {
    let (row, verb) = (&op[kind], op["Verb"].as_str()?);
    let index = row["ModifyIndex"].as_u64().unwrap_or(0);
    let condition = match verb {
        "cas" => Condition::of_write(index),
        "delete-cas" => Condition::At(index),
        _ => Condition::Always,
    };
    let name = node_name(if kind == "Service" { op } else { row })?;
    let reference = || NodeRef {
        id: node_id(row),
        name: name.to_string(),
    };
    Some(TxnOp::Catalog(match (kind, verb) {
        ("Node", "get") => return Some(TxnOp::Read(TxnRead::Node { node: reference() })),
        ("Service", "get") => {
            return Some(TxnOp::Read(TxnRead::Service {
                node: name,
                service: text(&row["ID"]),
            }));
        }
        ("Check", "get") => {
            return Some(TxnOp::Read(TxnRead::Check {
                node: name,
                check: text(&row["CheckID"]),
            }));
        }
        ("Node", "set" | "cas") => CatalogOp::PutNode {
            node: node(row, "Meta")?,
            condition,
        },
        ("Service", "set" | "cas") => CatalogOp::PutService {
            node: name,
            service: service(row),
            condition,
        },
        ("Check", "set" | "cas") => CatalogOp::PutCheck {
            node: name,
            check: check(row)?,
            condition,
        },
        ("Node", "delete" | "delete-cas") => CatalogOp::DeleteNode {
            node: reference(),
            condition,
        },
        ("Service", "delete" | "delete-cas") => CatalogOp::DeleteService {
            node: name,
            service: text(&row["ID"]),
            condition,
        },
        ("Check", "delete" | "delete-cas") => CatalogOp::DeleteCheck {
            node: name,
            check: text(&row["CheckID"]),
            condition,
        },
        _ => return None,
    }))
}

fn node(row: &Value, meta: &str) -> Option<NodeSpec> {
    let (address, meta) = (text(&row["Address"]), pairs(&row[meta]));
    Some(NodeSpec {
        id: node_id(row),
        name: node_name(row)?,
        address,
        tagged_addresses: BTreeMap::new(),
        meta,
        optional: CatalogFields::default(),
    })
}

fn node_id(row: &Value) -> Option<NodeId> {
    NodeId::parse(row["ID"].as_str()?).ok()
}

fn node_name(row: &Value) -> Option<NodeName> {
    NodeName::parse(row["Node"].as_str()?).ok()
}

fn service(row: &Value) -> ServiceSpec {
    let (tags, meta, address) = (
        texts(&row["Tags"]),
        pairs(&row["Meta"]),
        text(&row["Address"]),
    );

    let locality = &row["Locality"];
    let mut optional = CatalogFields::default();
    optional.set_locality(&text(&locality["Region"]), &text(&locality["Zone"]));

    ServiceSpec {
        tags,
        meta,
        optional,
        address,
        port: row["Port"].as_i64().unwrap_or(0),
        ..ServiceSpec::new(text(&row["ID"]), text(&row["Service"]))
    }
}

fn check(row: &Value) -> Option<CheckSpec> {
    let spec = CheckSpec::of_node(
        &text(&row["CheckID"]),
        &text(&row["Name"]),
        CheckStatus::parse(row["Status"].as_str()?)?,
        &text(&row["Output"]),
    );
    Some(CheckSpec {
        service_id: text(&row["ServiceID"]),
        ..spec
    })
}

fn session(body: &Value, agent: HostId) -> Option<SessionSpec> {
    Some(SessionSpec {
        name: text(&body["Name"]),
        node: node_name(body).or_else(|| NodeName::parse(&agent.to_string()).ok())?,
        lock_delay: duration::parse(body["LockDelay"].as_str()?).ok()?,
        behavior: if body["Behavior"] == "delete" {
            Behavior::Delete
        } else {
            Behavior::Release
        },
        ttl: body["TTL"].as_str().and_then(|ttl| {
            Some(SessionTtl {
                text: ttl.to_owned(),
                length: duration::parse(ttl).ok()?,
            })
        }),
        node_checks: body
            .get("NodeChecks")
            .map_or_else(|| vec![SERF_HEALTH.to_owned()], texts),
        service_checks: list(&body["ServiceChecks"])
            .map(|check| ServiceCheck {
                id: text(&check["ID"]),
                namespace: String::new(),
            })
            .collect(),
    })
}

fn query(body: &Value) -> QuerySpec {
    let (wanted, template) = (&body["Service"], &body["Template"]);
    let service = ServiceQuery {
        service: text(&wanted["Service"]),
        nearest_n: wanted["Failover"]["NearestN"].as_u64().unwrap_or(0) as u32,
        datacenters: texts(&wanted["Failover"]["Datacenters"]),
        only_passing: wanted["OnlyPassing"] == true,
        ignore_check_ids: texts(&wanted["IgnoreCheckIDs"]),
        near: text(&wanted["Near"]),
        tags: texts(&wanted["Tags"]),
        node_meta: pairs(&wanted["NodeMeta"]),
        service_meta: pairs(&wanted["ServiceMeta"]),
        connect: false,
    };
    let template = TemplateSpec {
        kind: text(&template["Type"]),
        regexp: text(&template["Regexp"]),
        remove_empty_tags: false,
    };

    let mut query = QuerySpec {
        name: text(&body["Name"]),
        session: text(&body["Session"]),
        token: text(&body["Token"]),
        template,
        service,
        ..QuerySpec::default()
    };
    query.sent_empty.lock = wanted["Lock"].as_str().map(str::to_owned);
    query
}

fn acl(path: &[&str], body: &Value, is_delete: bool) -> Option<AclCommand> {
    let id = path.get(1).map(|id| AclId::parse(id)).transpose().ok()?;
    let write = id.map_or(AclWrite::Create(AclId::from_u128(0)), AclWrite::Update);
    let (name, description) = (text(&body["Name"]), text(&body["Description"]));
    let spec = TokenSpec {
        description: description.clone(),
        links: links(body),
        local: body["Local"] == true,
        ..TokenSpec::default()
    };
    Some(match path {
        ["bootstrap"] => AclCommand::Bootstrap {
            ids: no_ids(),
            reset: None,
        },
        ["token", _] if is_delete => AclCommand::DeleteToken(id?),
        ["policy", _] if is_delete => AclCommand::DeletePolicy(id?),
        ["role", _] if is_delete => AclCommand::DeleteRole(id?),
        ["token"] => {
            let ids = TokenIds {
                accessor: AclId::parse(body["AccessorID"].as_str()?).ok()?,
                secret: Secret::new(body["SecretID"].as_str()?),
            };
            AclCommand::CreateToken {
                ids,
                spec,
                ttl: body["ExpirationTTL"]
                    .as_str()
                    .and_then(|ttl| duration::parse(ttl).ok()),
            }
        }
        ["token", _] => AclCommand::UpdateToken {
            accessor: id?,
            secret: None,
            spec,
        },
        ["token", _, "clone"] => AclCommand::CloneToken {
            original: id?,
            ids: no_ids(),
            description,
        },
        ["policy", ..] => AclCommand::SetPolicy(
            write,
            PolicySpec {
                name,
                description,
                rules: text(&body["Rules"]).into(),
                datacenters: texts(&body["Datacenters"]),
                ..PolicySpec::default()
            },
        ),
        ["role", ..] => AclCommand::SetRole(
            write,
            RoleSpec {
                name,
                description,
                links: spec.links,
            },
        ),
        _ => return None,
    })
}

fn auth(call: &ApiCall, body: &Value) -> Option<AuthCommand> {
    let (method, description, is_delete) = (
        text(&body["AuthMethod"]),
        text(&body["Description"]),
        call.method == "DELETE",
    );
    let rule = || {
        Some(BindingRuleSpec {
            method: method.clone(),
            description: description.clone(),
            selector: text(&body["Selector"]),
            bind_type: BindType::ALL
                .into_iter()
                .find(|known| body["BindType"] == known.as_str())?,
            bind_name: text(&body["BindName"]),
            bind_variable: None,
        })
    };
    Some(match call.url.segments()[1..] {
        ["auth-method", name] if is_delete => AuthCommand::DeleteMethod(name.to_owned()),
        ["auth-method", ..] => AuthCommand::SetMethod(AuthMethodSpec {
            name: text(&body["Name"]),
            kind: text(&body["Type"]),
            display_name: text(&body["DisplayName"]),
            description,
            max_token_ttl: duration::parse(&text(&body["MaxTokenTTL"])).ok(),
            token_locality: text(&body["TokenLocality"]),
            config: Secret::new(&body["Config"].to_string()),
        }),
        ["binding-rule", id] if is_delete => AuthCommand::DeleteRule(AclId::parse(id).ok()?),
        ["binding-rule", id] => {
            AuthCommand::SetRule(AclWrite::Update(AclId::parse(id).ok()?), rule()?)
        }
        ["binding-rule"] => AuthCommand::SetRule(AclWrite::Create(AclId::from_u128(0)), rule()?),
        ["login"] => login(method, serde_json::from_value(body["Meta"].clone()).ok()?),
        _ => AuthCommand::Logout(Secret::new(call.secret()?)),
    })
}

/// A login without its bearer token, which is not in the log.
fn login(method: String, meta: BTreeMap<String, String>) -> AuthCommand {
    AuthCommand::Login(LoginRequest {
        method,
        bearer: Secret::new(""),
        meta,
    })
}

fn links(body: &Value) -> AclLinks {
    let named = |field| {
        list(&body[field])
            .map(|link| AclLink {
                id: None,
                name: text(&link["Name"]),
            })
            .collect()
    };
    let identity = |template, name: &Value, datacenters| TemplatedPolicy {
        template,
        name: text(name),
        datacenters,
    };
    let services = list(&body["ServiceIdentities"]).map(|it| {
        identity(
            PolicyTemplate::Service,
            &it["ServiceName"],
            texts(&it["Datacenters"]),
        )
    });
    let nodes = list(&body["NodeIdentities"]).map(|it| {
        identity(
            PolicyTemplate::Node,
            &it["NodeName"],
            vec![text(&it["Datacenter"])],
        )
    });
    AclLinks {
        policies: named("Policies"),
        roles: named("Roles"),
        identities: services.chain(nodes).collect(),
        templated: Vec::new(),
    }
}

fn no_ids() -> TokenIds {
    TokenIds {
        accessor: AclId::from_u128(0),
        secret: Secret::new(""),
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(value: &Value) -> Vec<String> {
    list(value).map(text).collect()
}

fn pairs(value: &Value) -> BTreeMap<String, String> {
    value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.clone(), text(value)))
        .collect()
}
