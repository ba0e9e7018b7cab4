//! `doctor`, `explain` and the web UI name each drawn fault while it lasts, and report nothing once it has ended.

use crate::harness::dns::{self, DNS, DnsTransport};
use crate::harness::script::{configure, disable_buggify_point, eventually, insist, plan, request};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use hyper::Method;
use serde_json::{Value, json};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world::runtime::KernelWait;
use std::time::Duration;

const SERVERS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
/// This agent keeps running.
const ASKED: HostId = HostId(11);
/// Runs the only instance of `web`.
const WORKER: HostId = HostId(12);
const TIMEOUT: Duration = Duration::from_secs(120);
/// Simulated hosts have no loopback listeners, and only some runs have TLS and ACLs.
const OPEN_PORTS: [&str; 4] = ["open-api", "plaintext-http", "open-rpc", "open-gossip"];
const HOUR_NANOS: i64 = 3_600_000_000_000;
const NAMES: [(&str, u16); 11] = [
    ("web.service.consul", dns::SRV),
    ("blue.web.service.consul", dns::SRV),
    ("red.web.service.consul", dns::SRV),
    ("db.service.consul", dns::SRV),
    ("web.service.dc9.consul", dns::SRV),
    ("web.query.consul", dns::SRV),
    ("db.query.consul", dns::SRV),
    ("n12.node.consul", dns::A),
    ("n13.node.consul", dns::A),
    ("12.0.0.10.in-addr.arpa", dns::PTR),
    ("13.0.0.10.in-addr.arpa", dns::PTR),
];
const ROUNDS: u64 = 4;
const FLAP_ELECTIONS: usize = 4;
/// So many crashes or isolations within that time are a finding.
const FLAP_FAILURES: u32 = 3;
const FLAP_WINDOW: Duration = Duration::from_secs(600);

/// Injects one fault at a time.
pub async fn diagnosis() -> Findings {
    Findings::of_script("Y1-faults-are-named", simulate().await)
}

async fn simulate() -> Result<u64, String> {
    // Without servers, an agent explains a service only to a token that it has cached.
    disable_buggify_point("view-count");

    let plan = plan(&SERVERS, &[ASKED, WORKER], &[]);
    // A removed server is another fault than an unreachable one.
    SERVERS
        .into_iter()
        .for_each(|host| configure(host, "autopilot", json!({"cleanup_dead_servers": false})));
    configure(ASKED, "ui_config", json!({"enabled": true}));
    let (cluster, mut rng) = (
        Cluster::<RealAgent>::start(&plan),
        Prng::new(plan.seed, "diagnosis", 0),
    );
    let service = json!({"Name": "web", "Port": 80, "Tags": ["blue"], "Check": {"CheckID": "up", "TTL": "24h", "Status": "passing"}});
    insist(WORKER, Method::PUT, "/v1/agent/service/register", &service).await?;
    eventually(
        TIMEOUT,
        async || match explained("cluster").await?["Servers"].as_array() {
            Some(servers)
                if servers
                    .iter()
                    .filter(|server| server["Voter"] == true)
                    .count()
                    == SERVERS.len() =>
            {
                Ok(())
            }
            _ => Err("the cluster has not formed".to_owned()),
        },
    )
    .await?;
    insist(
        ASKED,
        Method::POST,
        "/v1/query",
        &json!({"Name": "web", "Service": {"Service": "web"}}),
    )
    .await?;
    let mut failures = 0;
    for _ in 0..ROUNDS {
        finds("cluster", None).await?;
        strike_host(&cluster, &mut rng, &mut failures).await?;

        // One host may have been struck by all of them, which is a crash loop or a flapping node.
        if failures == FLAP_FAILURES {
            KernelWait::after(FLAP_WINDOW).await;
            failures = 0;
        }
        finds("cluster", None).await?;
        strike_instance(&mut rng).await?;
    }
    if sim_world::with(|w| w.with_acls) {
        strike_token().await?;
    }
    strike_lock().await.map(|()| 2 * ROUNDS + 1)
}

async fn explained(subject: &str) -> Result<Value, String> {
    match request(
        ASKED,
        Method::GET,
        &format!("explain/{subject}"),
        &Value::Null,
    )
    .await?
    {
        (200, diagnosis) => Ok(diagnosis),
        other => Err(format!("{subject} is answered with {other:?}")),
    }
}

/// Waits for a problem with this code that mentions this text, or with `None` for no problem and no gap.
async fn finds(subject: &str, expected: Option<(&str, &str)>) -> Result<(), String> {
    eventually(TIMEOUT, async || {
        let diagnosis = explained(subject).await?;
        let findings = diagnosis["Findings"].as_array().into_iter().flatten();
        let mut problems = findings.filter(|one| {
            let is_of_earlier_faults = one["Code"] == "leader-flapping" && has_flapped();
            one["Severity"] != "ok"
                && !is_of_earlier_faults
                && OPEN_PORTS.iter().all(|code| one["Code"] != *code)
        });
        let is_right = match expected {
            Some((code, text)) => {
                problems.any(|one| one["Code"] == code && one["Summary"].to_string().contains(text))
            }
            None => problems.count() == 0 && diagnosis["NotAsked"] == json!([]),
        };
        if is_right {
            Ok(())
        } else {
            Err(format!(
                "{subject} should show {expected:?}, and shows {diagnosis}"
            ))
        }
    })
    .await
}

/// Whether there were enough elections within the finding's window, which outlasts their faults.
fn has_flapped() -> bool {
    // The journal dates an election a little later.
    let window = FLAP_WINDOW + Duration::from_secs(5);
    let since = sim_world::now().saturating_sub(window.as_nanos() as u64);

    let roles = sim_world::with(|w| w.seen.with(|record| record.roles.clone()));
    roles.iter().filter(|role| role.at >= since).count() >= FLAP_ELECTIONS
}

/// Checks whether a page of the web UI has `text`. Its reads are linearizable, so there is no retry.
async fn page_has(page: &str, text: &str, expected: bool) -> Result<(), String> {
    let reply = Connection::new(ASKED)
        .ask(
            Method::GET,
            &format!("/ui/dc1/{page}"),
            Default::default(),
            TIMEOUT,
        )
        .await;
    match reply.map(|reply| {
        (
            reply.status,
            String::from_utf8_lossy(&reply.body).contains(text),
        )
    }) {
        Ok((200, found)) if found == expected => Ok(()),
        other => Err(format!(
            "the page {page} should have {text:?}: {expected}; its status and whether it has: {other:?}"
        )),
    }
}

async fn strike_host(
    cluster: &Cluster<RealAgent>,
    rng: &mut Prng,
    failures: &mut u32,
) -> Result<(), String> {
    let one = *rng.pick(&SERVERS);
    let (other, at, slow) = (
        HostId(one.0 % 3 + 1),
        FaultTarget::At(one),
        Duration::from_millis(150),
    );
    let follower = if cluster.leader() == Some(one) {
        other
    } else {
        one
    };
    let leader = cluster.leader().unwrap_or(one);
    let faults = [
        (
            Fault::Crash(at, Crash::Power),
            "server-unreachable",
            one.to_string(),
        ),
        (Fault::Freeze(at), "no-tolerance", String::new()),
        (
            Fault::Blackout(vec![one, other]),
            "no-quorum",
            "1 of 3".to_owned(),
        ),
        (
            Fault::Blackout(SERVERS.to_vec()),
            "no-servers",
            "0 of 3".to_owned(),
        ),
        (Fault::StallDisk(at), "slow-disk", one.to_string()),
        (
            Fault::Unlink(ASKED, follower),
            "link-down",
            "although the leader can".to_owned(),
        ),
        (
            Fault::Unlink(ASKED, leader),
            "link-down",
            format!("This agent cannot reach server {leader}"),
        ),
        (Fault::Unlink(one, other), "link-down", other.to_string()),
        (
            Fault::Slow(slow..slow + slow / 10),
            "slow-link",
            one.to_string(),
        ),
        (Fault::SlowDisk(at, slow * 3), "slow-disk", one.to_string()),
        (
            Fault::Isolate(FaultTarget::At(WORKER)),
            "node-dead",
            WORKER.to_string(),
        ),
    ];
    let Some((fault, code, text)) = faults.get(rng.below(faults.len() as u64 + 1) as usize) else {
        cluster.nodes.step_wall(WORKER, HOUR_NANOS);
        finds("cluster", Some(("clock-skew", &format!("{WORKER} is")))).await?;
        cluster.nodes.step_wall(WORKER, -HOUR_NANOS);
        return Ok(());
    };
    *failures += u32::from(matches!(
        fault,
        Fault::Crash(..) | Fault::Blackout(_) | Fault::Isolate(_)
    ));
    let active = cluster.faults.inject(fault, cluster.leader());
    finds("cluster", Some((code, text))).await?;
    match *code {
        "node-dead" => finds(&format!("node/{WORKER}"), Some((code, text))).await?,
        "link-down" if matches!(fault, Fault::Unlink(ASKED, _)) => {
            eventually(TIMEOUT, async || {
                page_has("servers", "3 responding", true).await
            })
            .await?;
        }
        "no-servers" => finds("service/web", Some(("no-evidence", ""))).await?,
        _ => {}
    }
    cluster.faults.heal(active);
    Ok(())
}

async fn strike_instance(rng: &mut Prng) -> Result<(), String> {
    let (begin, end, code) = *rng.pick(&[
        ("check/fail/up?note=drawn", "check/pass/up", "check-failing"),
        ("check/warn/up?note=drawn", "check/pass/up", "check-warning"),
        (
            "maintenance?enable=true&reason=drawn",
            "maintenance?enable=false",
            "node-maintenance",
        ),
        (
            "service/maintenance/web?enable=true&reason=drawn",
            "service/maintenance/web?enable=false",
            "service-maintenance",
        ),
    ]);
    insist(
        WORKER,
        Method::PUT,
        &format!("/v1/agent/{begin}"),
        &Value::Null,
    )
    .await?;
    for subject in ["service/web".to_owned(), format!("node/{WORKER}")] {
        finds(&subject, Some((code, "(drawn)"))).await?;
    }
    for (page, text, expected) in [
        ("services?filter=tag:blue", "services/web", true),
        ("services?status=passing", "services/web", false),
        ("services/web/instances", "drawn", true),
        (
            &format!("services/web/instances/{WORKER}/web"),
            "drawn",
            true,
        ),
        (&format!("nodes/{WORKER}"), "drawn", true),
        (
            &format!("nodes?filter={ASKED}"),
            &format!("nodes/{WORKER}"),
            false,
        ),
        ("overview", "3 of 3 servers", true),
    ] {
        page_has(page, text, expected).await?;
    }
    for (name, kind) in NAMES {
        // DNS may be stale for a moment.
        eventually(Duration::from_secs(10), async || {
            let answer = dns::lookup(
                ASKED.addr(DNS),
                (name, kind),
                DnsTransport::Udp,
                1,
                Duration::from_secs(5),
            )
            .await?;
            let (resolves, verdict) = (
                answer.is_some_and(|answer| !answer.answers.is_empty()),
                explained(&format!("dns/{name}")).await?["Verdict"].to_string(),
            );
            if resolves == verdict.contains("resolves to") {
                Ok(())
            } else {
                Err(format!("DNS contradicts {verdict}"))
            }
        })
        .await?;
    }
    insist(
        WORKER,
        Method::PUT,
        &format!("/v1/agent/{end}"),
        &Value::Null,
    )
    .await
    .map(drop)
}

/// Revokes the token with which an instance was registered, and then changes its check.
async fn strike_token() -> Result<(), String> {
    let token = insist(
        WORKER,
        Method::PUT,
        "/v1/acl/token",
        &json!({"ServiceIdentities": [{"ServiceName": "db"}]}),
    )
    .await?;
    let [secret, accessor] =
        ["SecretID", "AccessorID"].map(|field| token[field].as_str().unwrap_or_default());
    let service = json!({"Name": "db", "Check": {"TTL": "24h"}});
    insist(
        WORKER,
        Method::PUT,
        &format!("/v1/agent/service/register?token={secret}"),
        &service,
    )
    .await?;
    insist(
        WORKER,
        Method::DELETE,
        &format!("/v1/acl/token/{accessor}"),
        &Value::Null,
    )
    .await?;
    insist(
        WORKER,
        Method::PUT,
        "/v1/agent/check/pass/service:db",
        &Value::Null,
    )
    .await?;
    finds("service/db", Some(("sync-denied", "service:write on db"))).await?;
    finds("cluster", Some(("sync-denied", "service:write on db"))).await
}

/// A lock that is called free must be available.
async fn strike_lock() -> Result<(), String> {
    let acquire = async || {
        let session = insist(
            ASKED,
            Method::PUT,
            "/v1/session/create",
            &json!({"TTL": "60s", "LockDelay": "20s"}),
        )
        .await?;
        let id = session["ID"].as_str().unwrap_or_default().to_owned();
        let is_held = insist(
            ASKED,
            Method::PUT,
            &format!("/v1/kv/job?acquire={id}"),
            &Value::Null,
        )
        .await?
            == true;
        let verdict = explained("lock/job").await?["Verdict"].to_string();
        if is_held && verdict.contains(&id) {
            Ok(())
        } else {
            Err(format!(
                "session {id} holds the free lock: {is_held}; the verdict is {verdict}"
            ))
        }
    };
    acquire().await?;
    for page in ["locks", "kv", "kv?filter=jo"] {
        page_has(page, "kv/job", true).await?;
    }
    KernelWait::after(Duration::from_secs(30)).await;
    finds("lock/job", Some(("lock-delay", ""))).await?;
    finds("lock/job", None).await?;
    acquire().await
}
