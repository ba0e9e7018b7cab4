//! V5: random writes go through a cluster that follows another. Its responses must be those of the old cluster: while
//! it forwards, after the switch, and once its state is restored there from an archive in Consul's format.

use super::names::{RandomRequest, TOKENS, accessor};
use super::placeholders::fill;
use super::writes::HttpRequest;
use crate::harness::script::{configure, eventually, insist, plan, request};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use muster_state::State;
use muster_state::archive::{Meta, write_encoded};
use serde_json::{Value, json};
use sim_record::{HostId, Prng};
use sim_world as world;
use std::time::Duration;

const OLD: HostId = HostId(1);
const NEW: HostId = HostId(2);
const WRITES: u64 = 400;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the writes of a seed.
pub async fn round_trip() -> Findings {
    Findings::of_script("V5-same-responses", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let plan = plan(&[OLD, NEW], &[], &[]);
    world::with(|w| {
        w.with_acls = true;
        w.seen_elsewhere.insert(OLD, Default::default());
    });
    for host in [OLD, NEW] {
        configure(host, "bootstrap_expect", json!(1));
        configure(host, "retry_join", json!([]));
    }
    let (cluster, mut rng) = (
        Cluster::<RealAgent>::start(&plan),
        Prng::new(plan.seed, "round-trip", 0),
    );
    let state = |host| {
        cluster
            .agent(host)
            .and_then(|agent| Some(agent.0.raft()?.view().state.clone()))
            .unwrap_or_default()
    };
    let mover = insist(
        OLD,
        Method::PUT,
        "/v1/acl/token",
        &json!({"Policies": [{"Name": "global-management"}]}),
    )
    .await?["SecretID"]
        .take();
    insist(
        NEW,
        Method::PUT,
        "/v1/operator/migration/start",
        &json!({"Addresses": [OLD.addr(8500)], "Token": mover}),
    )
    .await?;
    let mut random = RandomRequest(&mut rng);
    for write in random.first_acls() {
        forward(write, &state(OLD)).await?;
    }
    for _ in 0..WRITES {
        let write = match random.below(9) {
            0 | 1 => random.write_key(),
            2 => random.write_session(),
            3 | 4 => random.write_catalog(),
            5 => random.transaction(false),
            6 => random.write_query(true),
            7 => random.write_acl(),
            _ => random.auth_request(),
        };
        forward(write, &state(OLD)).await?;
    }
    let expected = read_all(OLD).await?;
    eventually(TIMEOUT, async || {
        compare(NEW, &expected, "before the switch").await
    })
    .await?;
    eventually(TIMEOUT, async || {
        match request(NEW, Method::PUT, "operator/migration/switch", &json!({}))
            .await?
            .1
        {
            status if status["Phase"] == "switched" => Ok(()),
            status => Err(format!("the switch is at {status}")),
        }
    })
    .await?;
    compare(NEW, &expected, "after the switch").await?;
    move_back(&state(NEW), mover.as_str().unwrap_or_default()).await?;
    compare(OLD, &expected, "after the way back")
        .await
        .map(|()| WRITES)
}

/// What fails through the new cluster must fail at the old one too, unless the error names the migration.
async fn forward((method, path, mut body): HttpRequest, state: &State) -> Result<(), String> {
    // Nothing may end by a timer, or with the old server, between the reads that are compared.
    for (field, value) in [
        ("TTL", "1h"),
        ("LockDelay", "0s"),
        ("ExpirationTTL", "1h"),
        ("MaxTokenTTL", "1h"),
    ] {
        body.get_mut(field)
            .into_iter()
            .for_each(|given| *given = json!(value));
    }
    let (path, text) = (fill(&path, state), fill(&body.to_string(), state));
    if text.contains("serfHealth") || text.contains(r#""Node":"n"#) {
        return Ok(());
    }
    let (method, body): (Method, _) = (
        method.parse().expect("a method"),
        serde_json::from_str(&text).expect("JSON"),
    );
    let succeeds = |(status, body): &(u16, Value)| *status == 200 && *body != false;
    let forwarded = request(NEW, method.clone(), &path, &body).await?;
    // The catalog is read from copies, which lag.
    let is_excused = forwarded.1.to_string().contains("muster migrate")
        || path == "txn" && !text.contains("KV")
        || path == "coordinate/update";
    if !succeeds(&forwarded)
        && !is_excused
        && succeeds(&request(OLD, method.clone(), &path, &body).await?)
    {
        return Err(format!(
            "{method} {path} {text} gets {forwarded:?} only through the new cluster"
        ));
    }
    Ok(())
}

async fn move_back(state: &State, token: &str) -> Result<(), String> {
    let (mut archive, rows) = (std::io::Cursor::new(Vec::new()), state.rows());
    let meta = Meta {
        format: String::new(),
        ..Meta::new(rows.index, 1, 0)
    };
    write_encoded(&mut archive, muster_consul::export(rows, "dc1"), meta)
        .map_err(|error| error.to_string())?;
    match Connection::new(OLD)
        .ask(
            Method::PUT,
            &format!("/v1/snapshot?token={token}"),
            archive.into_inner().into(),
            TIMEOUT,
        )
        .await
    {
        Ok(reply) if reply.status == 200 => Ok(()),
        other => Err(format!(
            "the restore fails: {:?}",
            other.map(|reply| reply.body)
        )),
    }
}

async fn read_all(host: HostId) -> Result<Vec<(String, Value)>, String> {
    let lists = "kv/?recurse kv/?keys&separator=/ session/list session/node/x1 query acl/roles acl/auth-method/m0 acl/binding-rules";
    let nodes = ["x1", "x2", "x3.zone"].into_iter().flat_map(|node| {
        [
            format!("catalog/node/{node}"),
            format!("health/node/{node}"),
        ]
    });
    let acls = (0..=TOKENS).flat_map(|n| {
        [
            format!("acl/token/{}?expanded=true", accessor(n)),
            format!("acl/policy/name/p{n}"),
        ]
    });
    let paths: Vec<String> = lists
        .split(' ')
        .map(str::to_owned)
        .chain(nodes)
        .chain(acls)
        .collect();
    let mut responses = Vec::new();
    for path in paths {
        let mut body = request(host, Method::GET, &path, &Value::Null).await?.1;
        if ["acl/", "catalog/", "health/"]
            .iter()
            .any(|copied| path.starts_with(copied))
        {
            forget_origin(&mut body);
        }
        responses.push((path, body));
    }
    Ok(responses)
}

/// Removes what docs/operate/migrate.md lets differ in copies of ACLs and of the catalog.
fn forget_origin(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(forget_origin),
        Value::Object(fields) => {
            let is_node = fields.contains_key("Node");
            fields.retain(|name, _| {
                !(name.ends_with("Index")
                    || name.starts_with("migrate-")
                    || name == "ResolvedByAgent"
                    || is_node && name == "ID")
            });
            fields.values_mut().for_each(forget_origin);
        }
        _ => {}
    }
}

async fn compare(host: HostId, expected: &[(String, Value)], when: &str) -> Result<(), String> {
    let differing = read_all(host)
        .await?
        .into_iter()
        .zip(expected)
        .filter(|(found, expected)| found != *expected);
    let lines: Vec<_> = differing
        .map(|((path, found), (_, expected))| {
            format!("{when}, {path} is {found}, and was {expected}")
        })
        .collect();
    if lines.is_empty() {
        Ok(())
    } else {
        Err(lines.join("\n"))
    }
}
