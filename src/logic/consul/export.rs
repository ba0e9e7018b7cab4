//! Writes Consul's `state.bin`.

use super::import::{BOOTSTRAP_KEY, kind, kind_of};
use super::msgpack::{pack, time_bytes};
use super::record::{ConsulRow, merged, nanos};
use super::{acl, catalog, sessions};
use crate::acl::PolicyTemplate;
use crate::logic::reconcile::SERVERS;
use crate::model::Index;
use crate::state::acl::{AclRow, AuthRow};
use crate::state::autopilot::AutopilotRow;
use crate::state::{NodeRows, State, StateRows};
use serde_json::{Value, json};

fn indexed(row: Value, [created, modified]: [Index; 2]) -> Value {
    merged(
        row,
        json!({"CreateIndex": created, "ModifyIndex": modified}),
    )
}

/// The records of `rows`, which belong to `datacenter`. Nodes come first, because sessions need them.
pub fn export(rows: StateRows, datacenter: &str) -> impl Iterator<Item = Vec<u8>> {
    let sessions = rows.sessions.into_iter().map(|row| {
        let session = merged(
            sessions::session_json(&row.spec),
            json!({"ID": row.id.to_string()}),
        );
        pack(
            &[kind::SESSION],
            &indexed(session, [row.create_index, row.modify_index]),
            &[],
        )
    });
    let keys = rows.entries.into_iter().map(|row| {
        let key = json!({"Flags": row.flags, "LockIndex": row.lock_index(), "Session": row.session().map(|id| id.to_string()).unwrap_or_default()});
        let binary = [("Key", &row.key[..]), ("Value", &row.value)];
        pack(&[kind::KEY], &indexed(key, [row.create_index, row.modify_index]), &binary[..if row.value.is_empty() { 1 } else { 2 }])
    });
    let queries = rows.queries.into_iter().map(|row| {
        let query = merged(sessions::query_json(&row.spec), json!({"ID": row.id}));
        pack(
            &[kind::QUERY],
            &indexed(query, [row.create_index, row.modify_index]),
            &[],
        )
    });
    let coordinates = rows.coordinates.into_iter().map(|row| {
        let at = row.coordinate;
        let at = json!({"Vec": at.vec, "Error": at.error, "Adjustment": at.adjustment, "Height": at.height});
        pack(&[kind::COORDINATES], &json!([{"Node": row.node.as_str(), "Coord": at}]), &[])
    });
    // Without tombstones, a table's index could otherwise go back.
    let indexes = [(BOOTSTRAP_KEY, rows.bootstrap), ("kvs", rows.index)]
        .into_iter()
        .filter(|(_, index)| *index > 0);
    std::iter::once(pack(&[], &json!({"LastIndex": rows.index}), &[]))
        .chain(
            rows.catalog
                .into_values()
                .flat_map(move |node| registrations(node, datacenter)),
        )
        .chain(coordinates)
        .chain(sessions)
        .chain(rows.acl.into_iter().map(|row| acl_record(&row)))
        .chain(keys)
        .chain(queries)
        .chain(rows.autopilot.map(autopilot_record))
        .chain(
            indexes.map(|(key, index)| {
                pack(&[kind::INDEX], &json!({"Key": key, "Value": index}), &[])
            }),
        )
}

fn registrations(mut rows: NodeRows, datacenter: &str) -> Vec<Vec<u8>> {
    rows.services
        .retain(|id, (service, _)| id != SERVERS && !catalog::is_proxy(service));
    catalog::drop_orphaned_checks(&mut rows);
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
        .map(|more| pack(&[kind::REGISTER], &merged(node.clone(), more), &[]))
        .collect()
}

fn acl_record(row: &AuthRow) -> Vec<u8> {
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
                    binary.push(("CreateTime", time_bytes(token.created)));
                    binary.extend(
                        token
                            .spec
                            .expires
                            .map(|at| ("ExpirationTime", time_bytes(at))),
                    );
                    (
                        acl::token_json(token.accessor, &token.spec),
                        json!({"SecretID": token.secret.reveal(), "AuthMethod": method}),
                    )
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
    pack(
        &[kind_of(row)],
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
) -> Vec<u8> {
    let fields = json!({
        "CleanupDeadServers": settings.cleanup_dead_servers, "LastContactThreshold": nanos(settings.last_contact_threshold),
        "MaxTrailingLogs": settings.max_trailing_logs, "MinQuorum": settings.min_quorum,
        "ServerStabilizationTime": nanos(settings.server_stabilization_time), "RedundancyZoneTag": settings.redundancy_zone_tag,
        "DisableUpgradeMigration": settings.disable_upgrade_migration, "UpgradeVersionTag": settings.upgrade_version_tag,
    });
    pack(
        &[kind::AUTOPILOT],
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
