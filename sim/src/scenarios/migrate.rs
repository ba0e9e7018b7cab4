//! A live migration, with a second Muster cluster in Consul's place. During every step, servers of both crash, lose
//! power and are partitioned, while users count with `?cas=`, compete for a held lock and look up services.
//!
//! A third of the runs have no ACLs, and so no fence. Half abort their first switch, and move a host back and forth.
//!
//! Like a real Consul, the old cluster has a far higher index and a policy that Muster cannot read. In some runs it has
//! a rate limit, and in some the users abandon more watches than it has connections for.
//!
//! A user reads a policy and writes it back throughout. Once the old cluster is alive but of no use to Muster, and the
//! operator tries a takeover.

use crate::harness::operator::aged_archive;
use crate::harness::script::{configure, cut, heal, note, pause, plan, until};
use crate::harness::workload::{Connection, HistoryRecorder, KvClient, RequestResult};
use crate::harness::{Cluster, Findings, RealAgent};
use bytes::Bytes;
use futures_util::future::join_all;
use muster_assembly::ShutdownMode;
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, Action, Mode};
use muster_runtime::sleep;
use serde_json::{Value, json};
use sim_invariants::history_violation;
use sim_record::judgements::{judged, judges};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng, Violation};
use sim_world::runtime::{KernelWait, Sim};
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

const OLD: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
const NEW: [HostId; 3] = [HostId(4), HostId(5), HostId(6)];
const SERVERS: [HostId; 6] = [OLD[0], OLD[1], OLD[2], NEW[0], NEW[1], NEW[2]];
const CLIENTS: [HostId; 2] = [HostId(11), HostId(12)];
const USER: HostId = HostId(101);
/// Time limit for each step.
const TIMEOUT: Duration = Duration::from_secs(180);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// For each direct writer: enough to last until the fence is set.
const DIRECT_WRITES: u32 = 300;
const OLD_DISK_DELAY: Duration = Duration::from_millis(60);
/// Longer than all steps between the fence and the snapshot.
const STALL_AT_FENCE: Duration = Duration::from_millis(600);
/// More than may wait at the old cluster.
const WATCHED_KEYS: u32 = 140;
/// For a read from the cache of an agent that has just forwarded a read.
const CACHED_READ_TIME: Duration = Duration::from_secs(3);
const STATUS: &str = "GET operator/migration";
const EDITED_RULES: &str = r#"key_prefix "app/" { policy = "write" }"#;

/// Runs the operator's steps, and checks the users' history.
pub async fn migrate() -> Findings {
    let plan = plan(&SERVERS, &CLIENTS, &[USER]);
    let has_acls = !plan.seed.is_multiple_of(3);
    world::with(|w| {
        (w.encrypted, w.with_acls) = (false, has_acls);
        w.seen_elsewhere
            .extend(OLD.map(|host| (host, Default::default())));
    });
    for host in SERVERS {
        configure(host, "bootstrap_expect", json!(3));
        assign(host, if OLD.contains(&host) { OLD } else { NEW });
    }
    if plan.seed % 5 == 1 {
        for host in OLD {
            configure(
                host,
                "limits",
                json!({"request_limits": {"mode": "enforcing", "write_rate": 15}}),
            );
        }
    }
    for host in CLIENTS {
        let check = json!({"tcp": host.addr(8500).to_string(), "interval": "4s"});
        configure(
            host,
            "services",
            json!([{"name": host.to_string(), "token": crate::harness::real_agent::TOKEN, "check": check}]),
        );
        assign(host, OLD);
    }
    let run = MigrationRun {
        cluster: Cluster::start(&plan),
        seed: plan.seed,
        has_acls,
        recorder: HistoryRecorder::new(),
        are_users_paused: Arc::default(),
    };
    let failed = run.operate().await.err();
    let history = run.recorder.take().history;
    let report = checker::check(&history, None, Budget::default());
    world::timeline::history(&history, &report);
    // After a failed step, writes that are still in flight are missing from the history.
    let violations = failed.map_or_else(
        || history_violation(&report).into_iter().collect(),
        |failed| vec![failed],
    );
    Findings {
        violations,
        counts: BTreeMap::from([("operations", history.operations.len() as u64)]),
    }
}

/// The gossip keys differ, because the two clusters could otherwise merge.
fn assign(host: HostId, servers: [HostId; 3]) {
    configure(
        host,
        "retry_join",
        servers
            .iter()
            .filter(|server| **server != host)
            .map(|server| server.ip().to_string())
            .collect(),
    );
    configure(
        host,
        "encrypt",
        json!(if servers == OLD {
            "b2xkIG9sZCBvbGQgb2xkIA=="
        } else {
            "bmV3IG5ldyBuZXcgbmV3IA=="
        }),
    );
}

struct MigrationRun {
    cluster: Cluster<RealAgent>,
    seed: u64,
    has_acls: bool,
    recorder: HistoryRecorder,
    are_users_paused: Arc<AtomicBool>,
}

impl MigrationRun {
    async fn operate(&self) -> Result<(), Violation> {
        self.age_old_cluster().await?;
        for host in CLIENTS {
            self.insist(OLD, &lookup(host), json!({}), |found| found[0].is_object())
                .await?;
        }
        let mut source = json!({"Addresses": OLD.map(|host| host.addr(8500).to_string())});
        if self.has_acls {
            source["Token"] = self
                .must(
                    OLD,
                    "PUT acl/token",
                    json!({"Policies": [{"Name": "global-management"}]}),
                )
                .await?["SecretID"]
                .take();
        }
        self.under_faults(0, self.start(&source)).await?;
        self.check_index_spaces().await?;
        self.try_takeover(&source).await?;

        let running = Arc::new(());
        let watched_keys = if self.seed % 16 == 3 { WATCHED_KEYS } else { 2 };
        for key in 0..watched_keys {
            drop(
                self.cluster
                    .nodes
                    .spawn(USER, abandon_watches(key, Arc::downgrade(&running))),
            );
        }
        // Only the fence keeps the last user, who writes to the old cluster, from losing writes.
        let users = (1..).zip([NEW, NEW].into_iter().chain(self.has_acls.then_some(OLD)));
        let users: Vec<_> = users
            .map(|(client, servers)| {
                self.cluster.nodes.spawn(
                    USER,
                    count(
                        client,
                        servers,
                        self.recorder.clone(),
                        self.are_users_paused.clone(),
                        Arc::downgrade(&running),
                    ),
                )
            })
            .collect();
        tokio::select! {
            biased;
            violation = self.look_up(OLD) => return Err(violation),
            violation = self.look_up(NEW) => return Err(violation),
            violation = self.edit_policy() => return Err(violation),
            done = self.move_and_switch(&source) => done?,
        }
        KernelWait::after(Duration::from_secs(3)).await;
        drop(running);
        for user in users {
            user.await.expect("the users' host has no faults");
        }
        self.must(NEW, "PUT kv/rights", json!({})).await.map(drop)
    }

    /// Restores the old cluster from a snapshot of itself, with a higher index and an unreadable policy.
    async fn age_old_cluster(&self) -> Result<(), Violation> {
        self.must(OLD, "PUT kv/watched", json!({})).await?;
        let failed = |what: &str| {
            violation(
                "V3-migration-makes-progress",
                format!("cannot {what} the old cluster"),
            )
        };

        let (_, archive) = self
            .send(OLD[0], "GET snapshot", Bytes::new())
            .await
            .ok_or_else(|| failed("save"))?;
        let aged = aged_archive(&archive, self.has_acls).ok_or_else(|| failed("read"))?;

        match self.send(OLD[0], "PUT snapshot", aged).await {
            Some((200, _)) => Ok(()),
            _ => Err(failed("restore")),
        }
    }

    /// A server that took the old cluster's index for its own would wait for it before every cached read.
    async fn check_index_spaces(&self) -> Result<(), Violation> {
        let cached = format!("{}&cached", lookup(CLIENTS[0]));
        self.must([NEW[0]; 3], "GET kv/watched", json!({})).await?;

        let mut fastest = Duration::MAX;
        for _ in 0..3 {
            let began = now();
            self.must([NEW[0]; 3], &cached, json!({})).await?;
            fastest = fastest.min(Duration::from_nanos(now() - began));
        }

        if fastest > CACHED_READ_TIME {
            return Err(violation(
                "V3-migration-makes-progress",
                format!("a cached read takes {fastest:?}"),
            ));
        }
        Ok(())
    }

    /// Muster knows one address, whose server is gone. Or all servers accept connections, and are frozen.
    async fn try_takeover(&self, source: &Value) -> Result<(), Violation> {
        let is_frozen = self.seed % 4 == 3;
        let mut narrow = source.clone();
        narrow["Addresses"] = json!([OLD[0].addr(8500).to_string()]);
        self.start(&narrow).await?;

        let mut freezes = Vec::new();
        if is_frozen {
            let freeze = |host| Fault::Freeze(FaultTarget::At(host));
            freezes.extend(OLD.map(|host| self.cluster.faults.inject(&freeze(host), None)));
        } else {
            self.cluster.nodes.crash(OLD[0], Crash::Process);
        }

        let line = "PUT operator/migration/takeover";
        let (has_succeeded, answer) = self.ask(NEW[0], line, &json!({})).await;
        let is_refused = answer.as_str().is_some_and(|it| it.starts_with("Consul "));
        if judges("V7-takeover-needs-evidence", has_succeeded || is_refused) && has_succeeded {
            let what = "Muster has given up a cluster whose servers run".to_owned();
            return Err(violation("V7-takeover-needs-evidence", what));
        }

        for freeze in freezes {
            self.cluster.faults.heal(freeze);
        }
        if !is_frozen {
            self.cluster.nodes.restart(OLD[0]);
        }
        self.start(source).await
    }

    /// Reads a policy through Muster and writes it back with another description, as `acl policy update` does.
    async fn edit_policy(&self) -> Violation {
        if !self.has_acls {
            return std::future::pending().await;
        }
        let route = loop {
            let policy = json!({"Name": format!("edited-{}", now()), "Rules": EDITED_RULES});
            if let (true, created) = self.ask(NEW[0], "PUT acl/policy", &policy).await {
                break format!("acl/policy/{}", created["ID"].as_str().unwrap_or_default());
            }
            KernelWait::after(POLL_INTERVAL).await;
        };

        let mut rng = Prng::new(self.seed, "migrate-edit", 0);
        loop {
            KernelWait::after(POLL_INTERVAL / 2).await;
            let server = *rng.pick(&NEW);
            let (has_answered, read) = self.ask(server, &format!("GET {route}"), &json!({})).await;
            if !judges("V6-acls-are-original", has_answered) {
                continue;
            }
            if read["Rules"] != EDITED_RULES {
                return violation("V6-acls-are-original", format!("{server} shows {read}"));
            }

            // A write waits for the switch, and this user reads nothing meanwhile.
            if rng.chance(100_000) && !self.are_users_paused.load(Ordering::Relaxed) {
                let edited = json!({"Name": read["Name"], "Rules": read["Rules"], "Description": now().to_string()});
                self.ask(server, &format!("PUT {route}"), &edited).await;
            }
        }
    }

    async fn start(&self, source: &Value) -> Result<(), Violation> {
        self.must(NEW, "PUT operator/migration/start", source.clone())
            .await?;
        self.insist(NEW, STATUS, json!({}), |status| {
            status["LagMillis"].is_u64() && status["SetAside"][0].is_string() == self.has_acls
        })
        .await
        .map(drop)
    }

    async fn move_and_switch(&self, source: &Value) -> Result<(), Violation> {
        self.under_faults(1, self.move_host(CLIENTS[0], NEW))
            .await?;
        let session = async || {
            let created = self
                .must(
                    NEW,
                    "PUT session/create",
                    json!({"Node": CLIENTS[0].to_string()}),
                )
                .await?;
            Ok(format!(
                "PUT kv/lock?acquire={}",
                created["ID"].as_str().unwrap_or_default()
            ))
        };
        let (holder, rival) = (session().await?, session().await?);
        self.insist(NEW, &holder, json!({}), |took| *took == true)
            .await?;
        let compete = async {
            while self.must(NEW, &rival, json!({})).await? != true {
                judged("V2-lock-stays", 1);
                KernelWait::after(POLL_INTERVAL).await;
                while self.are_users_paused.load(Ordering::Relaxed) {
                    KernelWait::after(POLL_INTERVAL).await;
                }
            }
            Err(violation(
                "V2-lock-stays",
                "a rival has acquired the held lock".to_owned(),
            ))
        };
        let switch = format!(
            "PUT operator/migration/switch?drop-set-aside=true&force={}",
            !self.has_acls
        );
        let rest = async {
            self.under_faults(2, self.move_host(CLIENTS[1], NEW))
                .await?;
            if self.seed.is_multiple_of(2)
                && self.under_faults(3, self.abort_switch(&switch)).await?
            {
                self.must(OLD, "PUT kv/rights", json!({})).await?;
                self.under_faults(4, self.move_host(CLIENTS[1], OLD))
                    .await?;
                self.start(source).await?;
                self.move_host(CLIENTS[1], NEW).await?;
            }
            self.under_faults(5, self.switch_under_load(&switch))
                .await?;
            let is_held = |entry: &Value| {
                entry[0]["LockIndex"] == 1
                    && entry[0]["Session"]
                        .as_str()
                        .is_some_and(|id| holder.ends_with(id))
            };
            self.insist(NEW, "GET kv/lock", json!({}), is_held)
                .await
                .map(drop)
        };
        tokio::select! {
            biased;
            lost = compete => lost,
            done = rest => done,
        }
    }

    /// Keeps writes in flight at the old cluster while the fence is set. Each has its own key, so none can hide a loss.
    async fn switch_under_load(&self, switch: &str) -> Result<(), Violation> {
        // The switch waits for forwarded writes, and so by chance for the direct ones that precede them in the log.
        let is_direct_only = self.has_acls && self.seed % 5 >= 3;
        self.are_users_paused
            .store(is_direct_only, Ordering::Relaxed);

        // Writers without a delay fall into step with the log's batches, and leave no write behind the fence.
        let delays: &[u64] = if is_direct_only {
            &[0, 13, 29, 47]
        } else {
            &[0]
        };
        let writers = delays
            .iter()
            .flat_map(|&millis| OLD.map(|server| self.write_directly(server, millis)));
        let writers = join_all(writers);

        let slowed = OLD.map(|host| {
            self.cluster.faults.inject(
                &Fault::SlowDisk(FaultTarget::At(host), OLD_DISK_DELAY),
                None,
            )
        });
        let switched = self.insist(NEW, switch, json!({}), |status| {
            status["Phase"] == "switched"
        });
        let (switched, acknowledged) = tokio::join!(biased; switched, writers);

        self.are_users_paused.store(false, Ordering::Relaxed);
        slowed
            .into_iter()
            .for_each(|fault| self.cluster.faults.heal(fault));
        switched?;
        let kept = self.must(NEW, "GET kv/?keys", json!({})).await?;
        let acknowledged = acknowledged.concat();

        judged("V4-fence-loses-nothing", acknowledged.len());
        match acknowledged
            .iter()
            .find(|key| kept.as_array().is_none_or(|kept| !kept.contains(key)))
        {
            Some(lost) => Err(violation(
                "V4-fence-loses-nothing",
                format!("the old cluster acknowledged {lost}, and it is lost"),
            )),
            None => Ok(()),
        }
    }

    /// Writes to an old server until the fence stops it. Returns the keys that were acknowledged.
    async fn write_directly(&self, server: HostId, delay_millis: u64) -> Vec<Value> {
        let mut acknowledged = Vec::new();
        if !self.has_acls {
            return acknowledged;
        }

        for number in 0..DIRECT_WRITES {
            let mut key = format!("direct/{server}/{number}");
            if delay_millis > 0 {
                key = format!("{key}/{delay_millis}");
                KernelWait::after(Duration::from_millis(delay_millis)).await;
            }

            match self
                .send(server, &format!("PUT kv/{key}"), Bytes::new())
                .await
            {
                Some((200, _)) => acknowledged.push(json!(key)),
                Some((403, _)) => {
                    self.stall_old_disks().await;
                    break;
                }
                _ => break,
            }
        }
        acknowledged
    }

    /// Keeps the writes that were authorized before the write block from committing for a while.
    async fn stall_old_disks(&self) {
        let faults = &self.cluster.faults;
        let stalls = OLD.map(|host| faults.inject(&Fault::StallDisk(FaultTarget::At(host)), None));

        KernelWait::after(STALL_AT_FENCE).await;
        stalls.into_iter().for_each(|stall| faults.heal(stall));
    }

    /// Returns whether the abort came before the activation.
    async fn abort_switch(&self, switch: &str) -> Result<bool, Violation> {
        self.must(NEW, switch, json!({})).await?;
        KernelWait::after(pause(&mut Prng::new(self.seed, "migrate-abort", 0)) / 50).await;
        loop {
            self.ask(
                self.cluster.leader().unwrap_or(NEW[0]),
                "PUT operator/migration/abort",
                &json!({}),
            )
            .await;
            let status = self
                .insist(NEW, STATUS, json!({}), |status| {
                    status["Phase"] == "following" || status["Phase"] == "switched"
                })
                .await?;
            if status["Aborted"] == true || status["Phase"] == "switched" {
                return Ok(status["Aborted"] == true);
            }
        }
    }

    async fn move_host(&self, host: HostId, to: [HostId; 3]) -> Result<(), Violation> {
        self.must(
            NEW,
            &format!("PUT operator/migration/host/{host}?back={}", to == OLD),
            json!({}),
        )
        .await?;
        let (nodes, mut rng) = (
            &self.cluster.nodes,
            Prng::new(self.seed, "migrate-move", now()),
        );
        // Sometimes the old agent is killed before it has left.
        nodes.stop(host, ShutdownMode::Leave);
        until(pause(&mut rng), || self.cluster.agent(host).is_none()).await;
        nodes.crash(host, Crash::Power);
        world::with(|w| w.replace_disk(host));
        assign(host, to);
        KernelWait::after(pause(&mut rng)).await;
        nodes.release(host);
        nodes.restart(host);
        // A session that the new agent creates at once must outlive the removal of the old one.
        let session = self
            .must([host; 3], "PUT session/create", json!({"NodeChecks": []}))
            .await?;
        let arrived = json!({"Node": host.to_string(), "Agent": if to == OLD { "consul" } else { "muster" }, "Server": false, "Services": 1});
        self.insist(NEW, STATUS, json!({}), |status| {
            status["Hosts"]
                .as_array()
                .is_some_and(|hosts| hosts.contains(&arrived))
        })
        .await?;
        match self
            .must(
                to,
                &format!(
                    "GET session/info/{}",
                    session["ID"].as_str().unwrap_or_default()
                ),
                json!({}),
            )
            .await?
        {
            gone if gone == json!([]) && to == NEW => Err(violation(
                "V2-lock-stays",
                format!("the first session of {host} has ended"),
            )),
            _ => Ok(()),
        }
    }

    async fn under_faults<T>(&self, phase: u64, step: impl Future<Output = T>) -> T {
        let faults = async {
            let mut rng = Prng::new(self.seed, "migrate-faults", phase);
            for _ in 0..2 {
                KernelWait::after(pause(&mut rng)).await;
                let host = self
                    .cluster
                    .leader()
                    .filter(|_| rng.chance(500_000))
                    .unwrap_or(*rng.pick(&SERVERS));
                let (crash, others) = (
                    *rng.pick(&[Some(Crash::Power), Some(Crash::Process), None, None]),
                    *rng.pick(&[&OLD[..], &NEW, &SERVERS]),
                );
                crash.map_or_else(
                    || cut(host, others),
                    |crash| self.cluster.nodes.crash(host, crash),
                );
                KernelWait::after(pause(&mut rng)).await;
                crash.map_or_else(|| heal(host, others), |_| self.cluster.nodes.restart(host));
            }
        };
        tokio::join!(biased; step, faults).0
    }

    async fn look_up(&self, servers: [HostId; 3]) -> Violation {
        let mut rng = Prng::new(self.seed, "migrate-lookup", servers[0].0.into());
        loop {
            KernelWait::after(POLL_INTERVAL / 2).await;
            let (server, host) = (*rng.pick(&servers), *rng.pick(&CLIENTS));
            let (has_answered, instances) = self.ask(server, &lookup(host), &json!({})).await;
            if judges("V1-instances-stay", has_answered) && instances == json!([]) {
                return violation(
                    "V1-instances-stay",
                    format!("{server} has no healthy instance of {host}"),
                );
            }
        }
    }

    /// Whether the request succeeded, and the body. `line` is a method and a path below `/v1/`.
    async fn ask(&self, server: HostId, line: &str, body: &Value) -> (bool, Value) {
        let body = if line.starts_with("GET") {
            String::new()
        } else {
            body.to_string()
        };
        let Some((status, body)) = self.send(server, line, body.into()).await else {
            return (false, Value::Null);
        };

        let json =
            serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into());
        (status == 200, json)
    }

    async fn send(&self, server: HostId, line: &str, body: Bytes) -> Option<(u16, Bytes)> {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let (method, path) = (method.parse().expect("a method"), format!("/v1/{path}"));

        let asked = self.cluster.nodes.spawn(USER, async move {
            Connection::new(server)
                .ask(method, &path, body, REQUEST_TIMEOUT)
                .await
        });
        let reply = asked.await.ok()?.ok()?;
        Some((reply.status, reply.body))
    }

    async fn must(
        &self,
        servers: [HostId; 3],
        line: &str,
        body: Value,
    ) -> Result<Value, Violation> {
        self.insist(servers, line, body, |_| true).await
    }

    /// Repeats a request until its response is accepted.
    async fn insist(
        &self,
        mut servers: [HostId; 3],
        line: &str,
        body: Value,
        accepts: impl Fn(&Value) -> bool,
    ) -> Result<Value, Violation> {
        judged("V3-migration-makes-progress", 1);

        let end = now() + TIMEOUT.as_nanos() as u64;
        loop {
            match self.ask(servers[0], line, &body).await {
                (true, json) if accepts(&json) => {
                    if line.contains("migration") {
                        note(format!("{line}: {}", json["NextStep"]));
                    }
                    return Ok(json);
                }
                (_, last) if now() > end => {
                    return Err(violation(
                        "V3-migration-makes-progress",
                        format!("{line} after {TIMEOUT:?}: {last}"),
                    ));
                }
                _ => servers.rotate_left(1),
            }
            KernelWait::after(POLL_INTERVAL).await;
        }
    }
}

fn violation(id: &'static str, message: String) -> Violation {
    Violation {
        id,
        message,
        at: now(),
    }
}

fn lookup(host: HostId) -> String {
    format!("GET health/service/{host}?passing")
}

/// Watches a prefix that never changes, and hangs up long before the wait is over.
async fn abandon_watches(key: u32, running: Weak<()>) {
    let server = NEW[key as usize % NEW.len()];
    let mut index = 0;

    while running.strong_count() > 0 {
        let path = format!("/v1/kv/watched?keys&separator={key}&index={index}");
        let method = "GET".parse().expect("a method");

        if let Ok(reply) = Connection::new(server)
            .ask(method, &path, Bytes::new(), REQUEST_TIMEOUT)
            .await
        {
            let header = reply.headers.get("x-consul-index");
            index = header
                .and_then(|it| it.to_str().ok()?.parse().ok())
                .unwrap_or(0_u64);
        }
        sleep::<Sim>(Duration::from_secs(1)).await;
    }
}

/// Reads and swaps one key. The old cluster is only written, because its reads are stale after the switch.
async fn count(
    client: u32,
    mut servers: [HostId; 3],
    recorder: HistoryRecorder,
    is_paused: Arc<AtomicBool>,
    running: Weak<()>,
) {
    let (key, is_direct) = ("counter".into(), servers == OLD);
    let mut user = KvClient {
        client,
        connection: Connection::new(servers[0]),
        recorder,
        timeout: REQUEST_TIMEOUT,
    };
    for number in (0_u64..).take_while(|_| running.strong_count() > 0) {
        let value = format!("{client}-{number}").into();
        let result = match is_direct {
            true => user.single(&key, Action::Put { value }).await,
            false => match user
                .single(
                    &key,
                    Action::Get {
                        mode: Mode::Default,
                    },
                )
                .await
            {
                RequestResult::Answered(found, _) => {
                    user.single(
                        &key,
                        Action::Cas {
                            value,
                            expect: found.map_or(0, |found| found.modify),
                        },
                    )
                    .await
                }
                failed => failed,
            },
        };
        if matches!(result, RequestResult::Failed) {
            servers.rotate_left(1);
            user.connection.turn_to(servers[0]);
        }
        sleep::<Sim>(POLL_INTERVAL * client / 2).await;
        while is_paused.load(Ordering::Relaxed) {
            sleep::<Sim>(POLL_INTERVAL).await;
        }
    }
}
