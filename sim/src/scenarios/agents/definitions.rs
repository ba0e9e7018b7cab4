//! Generates services, checks and configuration files.

use super::{AGENTS, SERVER};
use crate::harness::real_agent::TOKEN;
use crate::harness::script::{configure, note};
use serde_json::{Value, json};
use sim_invariants::agent_model::STATUSES;
use sim_record::{HostId, Prng, SUPERVISOR};

/// The IDs of services. Only the last has alias checks and none follows it, so aliases form no cycle.
pub(super) const SERVICES: [&str; 3] = ["s0", "s1", "s2"];

/// Fields have few values, so that a new definition often differs from the last in only one.
pub(super) fn service(host: HostId, number: usize, rng: &mut Prng) -> Value {
    let (id, tags) = (SERVICES[number], &["a", "b"][..rng.below(3) as usize]);
    let checks: Vec<Value> = (0..rng.below(3))
        .map(|place| check(id, place, rng))
        .collect();
    let mut service = json!({
        "id": id, "name": rng.pick(&["web", "web", "db"]), "port": 8_000 + 10 * number as u64 + rng.below(2), "token": TOKEN,
        "tags": tags, "meta": {"v": rng.pick(&["a", "b"])}, "checks": checks,
        "weights": {"passing": rng.within(3..5), "warning": rng.within(1..3)},
    });
    if rng.chance(300_000) {
        service["address"] = format!("192.0.2.{}", host.0).into();
    }
    if rng.chance(300_000) {
        service["tagged_addresses"] =
            json!({"wan": {"address": format!("198.51.100.{}", host.0), "port": 443}});
    }
    if rng.chance(200_000) {
        service["locality"] = json!({"region": "r", "zone": rng.pick(&["a", "b", "c"])});
    }
    service
}

/// Two edits of different fields.
pub(super) fn edits(rng: &mut Prng) -> [Value; 2] {
    let (field, tag) = (
        *rng.pick(&["Tags", "AddTags", "RemoveTags"]),
        *rng.pick(&["a", "b"]),
    );
    let value = *rng.pick(&[None, Some("a"), Some("c")]);
    let [tags, meta, weights] = [
        json!({field: [tag]}),
        json!({"Meta": {*rng.pick(&["v", "w"]): value}}),
        json!({"Weights": {"Passing": rng.within(5..8)}}),
    ];

    match rng.below(3) {
        0 => [tags, meta],
        1 => [meta, weights],
        _ => [weights, tags],
    }
}

/// A check of a service; of the node if `service` is empty.
pub(super) fn check(service: &str, place: u64, rng: &mut Prng) -> Value {
    let mut check = match rng.below(4) {
        0 | 1 if service == SERVICES[2] => {
            json!({"alias_node": rng.pick(&AGENTS).to_string(), "alias_service": rng.pick(&["s0", "s1", ""])})
        }
        0 | 2 => json!({"ttl": "24h"}),
        _ => merged(
            probe(2, rng),
            json!({"interval": rng.pick(&["2s", "3s"]), "timeout": "1s"}),
        ),
    };
    if !service.is_empty() {
        check["service_id"] = service.into();
    }
    let (id, notes) = (format!("c{place}{service}"), rng.below(2).to_string());

    // The first service may get `enable_tag_override`, which rules out tag checks.
    if SERVICES[1..].contains(&service) && rng.chance(300_000) {
        check["grants_tag"] = "granted".into();
    } else {
        check["status"] = STATUSES[status(rng)].into();
    }
    merged(
        check,
        json!({"id": id, "name": "check", "notes": notes, "token": TOKEN}),
    )
}

/// Mostly passing, or few instances would be in any answer.
pub(super) fn status(rng: &mut Prng) -> usize {
    *rng.pick(&[0, 0, 0, 1, 1, 2])
}

fn probe(depth: u8, rng: &mut Prng) -> Value {
    match rng.below(5) {
        0 | 1 if depth > 0 => {
            json!({*rng.pick(&["all", "any"]): [probe(depth - 1, rng), probe(depth - 1, rng)]})
        }
        2 => json!({"http": format!("http://{}/{}", SUPERVISOR.addr(80), rng.below(3))}),
        _ => json!({"args": ["probe", rng.below(3).to_string()]}),
    }
}

fn merged(mut object: Value, more: Value) -> Value {
    more.as_object()
        .into_iter()
        .flatten()
        .for_each(|(key, value)| object[key] = value.clone());
    object
}

/// Replaces an agent's configuration, and returns it.
pub(super) fn write_files(host: HostId, rng: &mut Prng) -> Value {
    let services: Vec<Value> = (1..3)
        .flat_map(|number| rng.chance(600_000).then(|| service(host, number, rng)))
        .collect();
    let checks = Vec::from_iter(rng.chance(300_000).then(|| check("", 0, rng)));
    let ttls: Value = [("web", "5s"), ("w*", "6s"), ("*", "7s")]
        .into_iter()
        .filter(|_| rng.chance(600_000))
        .collect();
    let files = json!({
        "server": host == SERVER, "enable_script_checks": true, "services": services, "checks": checks,
        "node_meta": {"rack": rng.pick(&["a", "b"])}, "member_tags": {"zone": rng.pick(&["a", "b"])},
        "locality": {"region": "r", "zone": if host == AGENTS[2] { "b" } else { "a" }},
        "dns_config": {
            "only_passing": rng.chance(300_000), "node_ttl": rng.pick(&["0s", "9s"]), "service_ttl": ttls,
            "srv_weight_factor": rng.pick(&[1, 256]), "prefer": rng.pick(&["", "zone", "host"]),
        },
        "watches": [
            {"type": "service", "service": "web", "passingonly": true, "args": ["service"], "token": TOKEN},
            {"type": "member", "args": ["member"], "token": TOKEN},
            {"type": "event", "name": "deploy", "handler_type": "serf", "args": ["event"], "token": TOKEN},
            {"type": "query", "name": "load", "args": ["query"], "token": TOKEN},
        ],
    });
    note(format!("the files of {host} are {files}"));
    files
        .as_object()
        .into_iter()
        .flatten()
        .for_each(|(key, value)| configure(host, key, value.clone()));
    files
}
