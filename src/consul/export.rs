//! Writes rows as Consul's records: packed for its `state.bin`, or as JSON lines.

use super::import::{BOOTSTRAP_KEY, describe, kind, kind_of};
use super::msgpack::{pack, time_bytes};
use super::record::{ConsulRow, merged, nanos};
use super::{acl, catalog, sessions};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_acl::PolicyTemplate;
use muster_leader::reconcile::SERVERS;
use muster_model::Index;
use muster_state::acl::{AclRow, AuthRow};
use muster_state::autopilot::AutopilotRow;
use muster_state::{NodeRows, State, StateRows};
use serde_json::{Value, json};

fn indexed(row: Value, [created, modified]: [Index; 2]) -> Value {
    merged(
        row,
        json!({"CreateIndex": created, "ModifyIndex": modified}),
    )
}

/// The records of `rows`, which belong to `datacenter`. Nodes come first, because sessions need them.
pub fn export(mut rows: StateRows, datacenter: &str) -> impl Iterator<Item = Vec<u8>> {
    for node in rows.catalog.values_mut() {
        node.services
            .retain(|id, (service, _)| id != SERVERS && !catalog::is_proxy(service));
        catalog::drop_orphaned_checks(node);
    }

    // Consul would ignore the lock, and return every instance.
    rows.queries.retain(|row| row.spec.lock().is_none());

    let header = pack(&[], &json!({"LastIndex": rows.index}), &[]);
    std::iter::once(header).chain(records(rows, datacenter, RecordForm::Packed))
}

/// The same records for people and scripts, each as a line `{"Type": .., "Data": ..}`.
pub fn json_lines(rows: StateRows) -> impl Iterator<Item = Vec<u8>> {
    records(rows, "", RecordForm::JsonLine)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordForm {
    Packed,
    JsonLine,
}

impl RecordForm {
    /// A record with the fields of `value`, and those of `binary`.
    fn write(self, kind: u8, value: &Value, binary: &[(&str, &[u8])]) -> Vec<u8> {
        if self == RecordForm::Packed {
            return pack(&[kind], value, binary);
        }

        let mut data = value.clone();
        for (name, bytes) in binary {
            data[*name] = match *name {
                "Key" => String::from_utf8_lossy(bytes).into(),
                _ => STANDARD.encode(bytes).into(),
            };
        }
        format!("{{\"Type\":\"{}\",\"Data\":{data}}}\n", describe(kind).0).into_bytes()
    }
}

fn records(rows: StateRows, datacenter: &str, form: RecordForm) -> impl Iterator<Item = Vec<u8>> {
    let sessions = rows.sessions.into_iter().map(move |row| {
        let session = merged(
            sessions::session_json(&row.spec),
            json!({"ID": row.id.to_string()}),
        );
        form.write(
            kind::SESSION,
            &indexed(session, [row.create_index, row.modify_index]),
            &[],
        )
    });
    let keys = rows.entries.into_iter().map(move |row| {
        let session = row.session().map(|id| id.to_string()).unwrap_or_default();
        let mut key =
            json!({"Flags": row.flags, "LockIndex": row.lock_index(), "Session": session});
        if let Some(ttl) = row.ttl().filter(|_| form == RecordForm::JsonLine) {
            key["TTL"] = muster_model::duration::format(ttl).into();
        }

        let binary = [("Key", &row.key[..]), ("Value", &row.value)];
        form.write(
            kind::KEY,
            &indexed(key, [row.create_index, row.modify_index]),
            &binary[..if row.value.is_empty() { 1 } else { 2 }],
        )
    });
    let queries = rows.queries.into_iter().map(move |row| {
        let mut query = merged(sessions::query_json(&row.spec), json!({"ID": row.id}));
        if let Some(lock) = row.spec.lock() {
            query["Service"]["Lock"] = lock.into();
        }
        form.write(
            kind::QUERY,
            &indexed(query, [row.create_index, row.modify_index]),
            &[],
        )
    });
    let coordinates = rows.coordinates.into_iter().map(move |row| {
        let at = row.coordinate;
        let at = json!({"Vec": at.vec, "Error": at.error, "Adjustment": at.adjustment, "Height": at.height});
        form.write(kind::COORDINATES, &json!([{"Node": row.node.as_str(), "Coord": at}]), &[])
    });
    // Without tombstones, a table's index could otherwise go back.
    let indexes = [(BOOTSTRAP_KEY, rows.bootstrap), ("kvs", rows.index)]
        .into_iter()
        .filter(|(_, index)| *index > 0);
    rows.catalog
        .into_values()
        .flat_map(move |node| registrations(&node, datacenter, form))
        .chain(coordinates)
        .chain(sessions)
        .chain(rows.acl.into_iter().map(move |row| acl_record(&row, form)))
        .chain(keys)
        .chain(queries)
        .chain(rows.autopilot.map(|row| autopilot_record(row, form)))
        .chain(indexes.map(move |(key, index)| {
            form.write(kind::INDEX, &json!({"Key": key, "Value": index}), &[])
        }))
}

fn registrations(rows: &NodeRows, datacenter: &str, form: RecordForm) -> Vec<Vec<u8>> {
    let node = indexed(
        merged(
            catalog::node_json(&rows.node.0),
            json!({"Datacenter": datacenter}),
        ),
        rows.node.1,
    );
    let services = rows
        .services
        .values()
        .map(|(spec, indexes)| json!({"Service": indexed(catalog::service_json(spec), *indexes)}));
    let checks = rows.checks.values().map(|(spec, indexes)| {
        let mut check = catalog::check_json(&rows.node.0.name, spec);
        for name in ["Interval", "Timeout", "DeregisterCriticalServiceAfter"] {
            check["Definition"][name] = nanos(
                ConsulRow(&check["Definition"])
                    .span(name)
                    .unwrap_or_default(),
            )
            .into();
        }
        json!({"Check": indexed(check, *indexes)})
    });
    [json!({})]
        .into_iter()
        .chain(services)
        .chain(checks)
        .map(|more| form.write(kind::REGISTER, &merged(node.clone(), more), &[]))
        .collect()
}

fn acl_record(row: &AuthRow, form: RecordForm) -> Vec<u8> {
    let mut binary = Vec::new();
    let (fields, more, indexes) = match row {
        AuthRow::Method(method) => {
            let ttl = nanos(method.spec.max_token_ttl.unwrap_or_default());
            (
                acl::method_json(&method.spec),
                json!({"MaxTokenTTL": ttl}),
                [method.create_index, method.modify_index],
            )
        }
        AuthRow::Rule(id, rule) => (
            acl::rule_json(&rule.spec),
            json!({"ID": id.to_string()}),
            [rule.create_index, rule.modify_index],
        ),
        AuthRow::Acl(row, method) => {
            let (fields, more) = match row {
                AclRow::Policy(policy) => (
                    acl::policy_json(&policy.spec),
                    json!({"ID": policy.id.to_string()}),
                ),
                AclRow::Role(role) => (
                    acl::role_json(&role.spec),
                    json!({"ID": role.id.to_string()}),
                ),
                AclRow::Token(token) => {
                    let mut more = json!({"SecretID": token.secret.reveal(), "AuthMethod": method});
                    let expires = token.spec.expires.map(|at| ("ExpirationTime", at));

                    for (name, at) in [("CreateTime", token.created)].into_iter().chain(expires) {
                        match form {
                            RecordForm::Packed => binary.push((name, time_bytes(at))),
                            RecordForm::JsonLine => more[name] = at.rfc3339().into(),
                        }
                    }
                    (acl::token_json(token.accessor, &token.spec), more)
                }
            };
            binary.push(("Hash", row.version().hash.to_vec()));
            (
                fields,
                more,
                [row.version().create_index, row.version().modify_index],
            )
        }
    };
    let binary: Vec<(&str, &[u8])> = binary
        .iter()
        .map(|(name, bytes)| (*name, &bytes[..]))
        .collect();
    form.write(
        kind_of(row),
        &indexed(merged(fields, more), indexes),
        &binary,
    )
}

fn autopilot_record(
    AutopilotRow {
        settings,
        create_index,
        modify_index,
    }: AutopilotRow,
    form: RecordForm,
) -> Vec<u8> {
    let fields = json!({
        "CleanupDeadServers": settings.cleanup_dead_servers, "LastContactThreshold": nanos(settings.last_contact_threshold),
        "MaxTrailingLogs": settings.max_trailing_logs, "MinQuorum": settings.min_quorum,
        "ServerStabilizationTime": nanos(settings.server_stabilization_time), "RedundancyZoneTag": settings.redundancy_zone_tag,
        "DisableUpgradeMigration": settings.disable_upgrade_migration, "UpgradeVersionTag": settings.upgrade_version_tag,
    });
    form.write(
        kind::AUTOPILOT,
        &indexed(fields, [create_index, modify_index]),
        &[],
    )
}

/// What Consul would lose of `state`, one line for each kind.
pub fn only_in_muster(state: &State) -> Vec<String> {
    const CHECK_TYPES: [&str; 14] = [
        "",
        "alias",
        "docker",
        "grpc",
        "h2ping",
        "http",
        "maintenance",
        "os_service",
        "script",
        "serf",
        "session",
        "tcp",
        "ttl",
        "udp",
    ];
    let (acl, services, everything) = (state.acl(), || state.services().iter(), Default::default());
    let links = || {
        acl.tokens()
            .map(|token| &token.spec.links)
            .chain(acl.roles().iter().map(|role| &role.spec.links))
    };
    let node_identities = links()
        .flat_map(|links| &links.identities)
        .filter(|one| one.template == PolicyTemplate::Node);
    let own_checks = state
        .checks()
        .iter()
        .filter(|check| !CHECK_TYPES.contains(&check.kind()));
    [
        (
            "TTLs of keys",
            state
                .kv()
                .below(&everything)
                .filter(|entry| entry.ttl().is_some())
                .count(),
            "the keys never expire",
        ),
        (
            "running lock-delays",
            state.sessions().delays().count(),
            "their keys can be locked at once",
        ),
        (
            "services with Ports",
            services()
                .filter(|row| row.optional().ports().is_some())
                .count(),
            "they keep only Port",
        ),
        (
            "proxies and gateways",
            services()
                .filter(|row| catalog::is_proxy(&row.spec()))
                .count(),
            "register them again",
        ),
        (
            "checks of Muster's own types",
            own_checks.count(),
            "no Consul agent can run them",
        ),
        (
            "prepared queries with a Lock",
            state
                .queries()
                .iter()
                .filter(|row| row.spec.lock().is_some())
                .count(),
            "they are left out",
        ),
        (
            "node identities",
            node_identities.count(),
            "Consul 1.7 ignores them",
        ),
        (
            "jwt auth methods",
            acl.auth()
                .methods()
                .filter(|method| method.spec.kind == "jwt")
                .count(),
            "Consul 1.7 has no such logins",
        ),
        (
            "templated policies",
            links().map(|links| links.templated.len()).sum(),
            "they are written by name, and Consul before 1.17 ignores them",
        ),
    ]
    .into_iter()
    .filter(|(_, count, _)| *count > 0)
    .map(|(what, count, effect)| format!("{what} ({count}): {effect}"))
    .collect()
}
