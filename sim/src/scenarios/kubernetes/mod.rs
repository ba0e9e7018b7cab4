//! Two replicas of `muster kubernetes sync` mirror a simulated API server, in rounds with one or two faults each.
//!
//! Y3: after each round the node's rows are those that the objects map to, and no other row has changed.
//! Y4: an instance is removed only after a change of its own objects.

mod api_server;
mod objects;
mod replicas;

use crate::harness::script::{cut, eventually, heal, insist, note, plan, until};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, RealAgent};
use api_server::{ApiMode, ApiServer, CLUSTER_UID, RIVAL_PATH};
use bytes::Bytes;
use hyper::Method;
use muster_assembly::ShutdownMode;
use muster_kubernetes::rules::{SyncEnd, SyncError, SyncOptions, instance_id};
use muster_state::{CatalogOp, Command, Reply, TxnOp, TxnReply};
use objects::RemovalCauses;
use replicas::{ReplicaEnds, ReplicaSetup, add_replica};
use serde_json::{Value, json};
use sim_invariants::agent_model::{list, text};
use sim_record::judgements::judged;
use sim_record::{Crash, HostId, Prng, RaftAudit, SUPERVISOR};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::time::Duration;

const CONVERGES: &str = "Y3-rows-by-the-objects";
const STAYS: &str = "Y4-mapped-rows-stay";

const SERVERS: &[HostId] = &[HostId(1), HostId(2), HostId(3)];
const REPLICAS: [HostId; 2] = [HostId(101), HostId(102)];
const NODE: &str = "k8s-sync";
const ROUNDS: u64 = 4;

/// A request that was lost, a session that expires, a stalled watch, and their backoffs. It is well below the interval
/// of full comparisons, so those hide nothing.
const EVENTUALLY: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy)]
enum SyncFault {
    /// The API server comes back with little history.
    ApiRestart,
    /// Also while replicas start, and so list.
    ApiFlaky,
    ApiStall,
    ApiReplaced,
    TokenRotation,
    HolderKilled,
    HolderStopped,
    HolderFrozen,
    HolderLosesServers,
    HolderLosesApi,
    LeaderKilled,
    LeaderFrozen,
    /// Of a snapshot that is a few seconds old.
    Restore,
    LockDeleted,
}

impl SyncFault {
    const ALL: [SyncFault; 14] = [
        Self::ApiRestart,
        Self::ApiFlaky,
        Self::ApiStall,
        Self::ApiReplaced,
        Self::TokenRotation,
        Self::HolderKilled,
        Self::HolderStopped,
        Self::HolderFrozen,
        Self::HolderLosesServers,
        Self::HolderLosesApi,
        Self::LeaderKilled,
        Self::LeaderFrozen,
        Self::Restore,
        Self::LockDeleted,
    ];
}

struct SyncRun {
    cluster: Cluster<RealAgent>,
    servers: &'static [HostId],
    api: ApiServer,
    ends: ReplicaEnds,
    rng: Prng,
    causes: RemovalCauses,
    cuts: Vec<(HostId, &'static [HostId])>,
    /// The last entry of the log that has been looked at.
    seen: u64,
}

/// Runs the rounds of a seed.
pub async fn kubernetes() -> Findings {
    Findings::of_script(CONVERGES, simulate().await)
}

/// With 10,000 Services and 100,000 endpoints, a change must cost as little as with a few.
pub async fn large_kubernetes() -> Findings {
    Findings::of_script(CONVERGES, simulate_large().await)
}

async fn simulate() -> Result<u64, String> {
    let mut run = SyncRun::start(SERVERS).await?;
    run.api.state().page_size = *run.rng.pick(&[1, 3, 10]);
    for _ in 0..200 {
        objects::change(
            &mut run.api.state(),
            &mut RemovalCauses::default(),
            &mut run.rng,
        );
    }

    run.register_strays().await?;
    for host in REPLICAS {
        run.add_replica(host, ReplicaSetup::default());
    }
    run.converge().await?;

    for _ in 0..ROUNDS {
        run.round().await?;
    }
    run.restart_writes_nothing(&REPLICAS).await?;
    run.second_cluster().await.map(|()| ROUNDS)
}

async fn simulate_large() -> Result<u64, String> {
    const SERVICES: u32 = 10_000;
    const CHANGES: u32 = 20;

    let slice = |number: u32, is_ready: bool| {
        let endpoint = |pod: u32| {
            let address = format!("10.{}.{}.{pod}", number / 256, number % 256);
            json!({"addresses": [address], "conditions": {"ready": is_ready || pod > 0}})
        };
        let name = format!("s{number}");
        let slice = objects::slice(&name, (0..10).map(endpoint).collect());
        (("EndpointSlice", "default".to_owned(), name), Some(slice))
    };

    let mut run = SyncRun::start(&SERVERS[..1]).await?;
    for number in 0..SERVICES {
        let (key, object) = slice(number, true);
        let service = ("Service", key.1.clone(), key.2.clone());
        run.api
            .state()
            .store(service, Some(objects::plain_service()));
        run.api.state().store(key, object);
    }
    run.api.state().compact();

    run.register_strays().await?;
    run.add_replica(REPLICAS[0], ReplicaSetup::default());
    KernelWait::after(Duration::from_secs(60)).await;
    run.converge().await?;

    let pages = run.api.state().pages;
    for number in 0..CHANGES {
        let (key, object) = slice(number * 499, false);
        run.api.state().store(key, object);
        KernelWait::after(Duration::from_millis(200)).await;

        let writes = run.new_writes();
        if !matches!(writes[..], [CatalogOp::PutCheck { .. }]) || run.api.state().pages != pages {
            return Err(format!(
                "one unready pod has cost {} writes, or a list",
                writes.len()
            ));
        }
    }
    run.restart_writes_nothing(&REPLICAS[..1]).await?;

    // The audit's reference model copies a node for each operation on it, which would take hours at this size. In the
    // scenario `kubernetes` it judges the same kinds of writes.
    run.cluster.nodes.crash(SERVERS[0], Crash::Process);
    world::with(|w| w.raft_audit = RaftAudit::default());
    Ok(CHANGES.into())
}

/// An operator's request, which an earlier fault may prevent.
async fn attempt(server: HostId, method: Method, path: &str, body: Bytes) -> Option<Bytes> {
    let mut connection = Connection::new(server);
    let reply = connection
        .ask(method, path, body, Duration::from_secs(10))
        .await;
    reply.ok().filter(|it| it.status == 200).map(|it| it.body)
}

impl SyncRun {
    async fn start(servers: &'static [HostId]) -> Result<SyncRun, String> {
        let plan = plan(servers, &[], &[]);
        let api = ApiServer::start(Prng::new(plan.seed, "api-server", 0)).await;

        Ok(SyncRun {
            cluster: Cluster::start(&plan),
            servers,
            api: api.map_err(|error| error.to_string())?,
            ends: ReplicaEnds::default(),
            rng: Prng::new(plan.seed, "kubernetes", 0),
            causes: RemovalCauses::default(),
            cuts: Vec::new(),
            seen: 0,
        })
    }

    fn add_replica(&self, host: HostId, setup: ReplicaSetup) {
        add_replica(&self.cluster.nodes, (host, self.servers), setup, &self.ends);
    }

    async fn read(&self, path: &str) -> Result<Value, String> {
        insist(self.servers[0], Method::GET, path, &Value::Null).await
    }

    /// Of these only the last has both the sync's node and its tag.
    async fn register_strays(&mut self) -> Result<(), String> {
        let gone = instance_id("gone", "10.9.9.9");

        for (node, id, tag) in [
            ("other", "kept", "k8s"),
            (NODE, "kept", "own"),
            (NODE, &gone, "k8s"),
        ] {
            let service = json!({"ID": id, "Service": "stray", "Tags": [tag]});
            let row = json!({"Node": node, "Address": "127.0.0.1", "Service": service});
            insist(self.servers[0], Method::PUT, "/v1/catalog/register", &row).await?;
        }
        self.causes.ids.insert(gone);
        Ok(())
    }

    /// The operations on the catalog that transactions have applied since the last call.
    fn new_writes(&mut self) -> Vec<CatalogOp> {
        let mut applied = BTreeMap::new();
        world::with(|w| w.seen.clone()).with(|record| {
            let new = record.applied.iter().filter(|it| it.index > self.seen);
            let done = new.filter(|it| matches!(it.reply, Reply::Txn(TxnReply::Done(_))));
            applied.extend(done.filter_map(|it| Some((it.index, it.whole.clone()?))));
        });

        let mut writes = Vec::new();
        for (index, command) in applied {
            self.seen = index;
            if let Command::Txn(ops) = &*command {
                writes.extend(ops.iter().filter_map(|op| match op {
                    TxnOp::Catalog(op) => Some(op.clone()),
                    _ => None,
                }));
            }
        }
        writes
    }

    async fn rows(&self) -> Result<BTreeMap<String, Value>, String> {
        let checks = self.read(&format!("/v1/health/node/{NODE}")).await?;
        let statuses =
            BTreeMap::from_iter(list(&checks).map(|it| (text(&it["ServiceID"]), &it["Status"])));
        if statuses.len() != list(&checks).count() {
            return Err(format!("an instance has two checks: {checks}"));
        }

        let node = self
            .read(&format!("/v1/catalog/node-services/{NODE}"))
            .await?;
        let row = |it: &Value| {
            let row = json!({
                "Address": it["Address"], "Port": it["Port"], "Zone": it["Locality"]["Zone"], "Tags": it["Tags"],
                "Namespace": it["Meta"]["external-k8s-ns"], "Status": statuses.get(text(&it["ID"])),
            });
            (text(&it["ID"]).to_owned(), row)
        };
        Ok(list(&node["Services"]).map(row).collect())
    }

    /// Waits until the catalog has these rows.
    async fn await_rows(&self, expected: &BTreeMap<String, Vec<Value>>) -> Result<(), String> {
        eventually(EVENTUALLY, async || self.compare_rows(expected).await).await
    }

    async fn compare_rows(&self, expected: &BTreeMap<String, Vec<Value>>) -> Result<(), String> {
        let mut rows = self.rows().await?;
        let strays = self.read("/v1/catalog/service/stray").await?;
        if rows.remove("kept").is_none()
            || strays[0]["Node"] != NODE
            || strays[1]["Node"] != "other"
        {
            return Err(format!("the rows of others have changed: {strays}"));
        }

        for (id, choices) in expected {
            let row = rows.remove(id);
            if !choices
                .iter()
                .any(|it| it.is_null() || Some(it) == row.as_ref())
            {
                return Err(format!(
                    "{id} is {}, and the objects give {}",
                    json!(row),
                    json!(choices)
                ));
            }
        }
        match rows.first_key_value() {
            Some((id, row)) => Err(format!("no object maps to {id}: {row}")),
            None => Ok(()),
        }
    }

    async fn converge(&mut self) -> Result<(), String> {
        let expected = objects::expected(&self.api.state().objects);
        let converged = eventually(EVENTUALLY, async || {
            self.restart_exited();
            self.compare_rows(&expected).await
        })
        .await;

        for write in self.new_writes() {
            if let CatalogOp::DeleteService { service, .. } = write {
                judged(STAYS, 1);
                if !self.causes.explain(&service) {
                    let message =
                        format!("{service} was removed, although its objects have not changed");
                    world::with(|w| w.fail(STAYS, message));
                }
            }
        }
        converged
    }

    async fn holder(&self) -> Result<HostId, String> {
        let path = format!("/v1/kv/{}?raw", SyncOptions::default().lock_key());
        let value = self.read(&path).await?;

        let holder = REPLICAS
            .into_iter()
            .find(|host| value["Replica"] == host.to_string());
        holder.ok_or(format!("the lock has the value {value}"))
    }

    /// Changes objects at random times.
    async fn churn(&mut self, length: Duration) {
        let end = now() + length.as_nanos() as u64;
        while now() < end {
            objects::change(&mut self.api.state(), &mut self.causes, &mut self.rng);

            let max = *self.rng.pick(&[5, 300, 4_000]);
            KernelWait::after(self.rng.millis(1..max)).await;
        }
    }

    async fn round(&mut self) -> Result<(), String> {
        let holder = self.holder().await?;
        let leader = self.cluster.leader().unwrap_or(SERVERS[0]);

        for _ in 0..self.rng.within(1..3) {
            self.churn(Duration::from_secs(1)).await;

            let fault = *self.rng.pick(&SyncFault::ALL);
            note(format!(
                "the fault is {fault:?}, and {holder} held the lock"
            ));
            self.inject(fault, holder, leader).await;

            let lasts = *self.rng.pick(&[1, 8, 45]);
            self.churn(Duration::from_secs(lasts)).await;
        }
        self.heal_all();
        self.converge().await?;

        // The rows may be right by chance while a watch is still behind, and has old events to come.
        KernelWait::after(Duration::from_secs(45)).await;
        self.converge().await?;
        self.causes = RemovalCauses::default();
        Ok(())
    }

    async fn inject(&mut self, fault: SyncFault, holder: HostId, leader: HostId) {
        let nodes = &self.cluster.nodes;

        match fault {
            SyncFault::ApiRestart | SyncFault::ApiReplaced => {
                self.api.state().mode = ApiMode::Down;
                self.api.state().cut_watches();

                if matches!(fault, SyncFault::ApiReplaced) {
                    KernelWait::after(Duration::from_secs(40)).await;
                    self.api.state().mode = ApiMode::Replaced;
                }
            }
            SyncFault::ApiFlaky => {
                self.api.state().mode = ApiMode::Flaky;
                self.api.state().compact();
                self.api.state().cut_watches();
            }
            SyncFault::ApiStall => self.api.state().stall_watches(),
            SyncFault::TokenRotation => self.api.state().rotate_token(),
            SyncFault::HolderKilled => nodes.crash(holder, Crash::Process),
            SyncFault::HolderStopped => {
                nodes.stop(holder, ShutdownMode::Vanish);
                nodes.release(holder);
            }
            SyncFault::HolderFrozen => nodes.freeze(holder),
            SyncFault::HolderLosesServers => self.cut(holder, SERVERS),
            SyncFault::HolderLosesApi => self.cut(holder, &[SUPERVISOR]),
            SyncFault::LeaderKilled => nodes.crash(leader, Crash::Power),
            SyncFault::LeaderFrozen => nodes.freeze(leader),
            SyncFault::Restore => {
                let saved = attempt(leader, Method::GET, "/v1/snapshot", Bytes::new()).await;
                self.churn(Duration::from_secs(3)).await;

                if let Some(snapshot) = saved {
                    attempt(leader, Method::PUT, "/v1/snapshot", snapshot).await;
                }
            }
            SyncFault::LockDeleted => {
                let path = format!("/v1/kv/{}", SyncOptions::default().lock_key());
                attempt(leader, Method::DELETE, &path, Bytes::new()).await;
            }
        }
    }

    fn cut(&mut self, replica: HostId, others: &'static [HostId]) {
        cut(replica, others);
        self.cuts.push((replica, others));
    }

    fn heal_all(&mut self) {
        self.api.state().mode = ApiMode::Calm;
        if self.rng.chance(500_000) {
            self.api.state().compact();
        }

        self.restart_exited();

        let nodes = &self.cluster.nodes;
        for (replica, others) in self.cuts.drain(..) {
            heal(replica, others);
        }
        for host in REPLICAS.into_iter().chain(SERVERS.iter().copied()) {
            nodes.thaw(host);
            nodes.restart(host);
        }
    }

    /// As a kubelet does. A replica that has met the replaced API server may exit long after that fault has ended.
    fn restart_exited(&self) {
        let exited = std::mem::take(&mut *self.ends.lock().expect("no panic while held"));

        for host in exited.into_keys() {
            self.cluster.nodes.crash(host, Crash::Process);
            self.cluster.nodes.restart(host);
        }
    }

    async fn restart_writes_nothing(&mut self, replicas: &[HostId]) -> Result<(), String> {
        let pages = self.api.state().pages;
        for host in replicas {
            self.cluster.nodes.crash(*host, Crash::Process);
            self.cluster.nodes.restart(*host);
        }
        KernelWait::after(Duration::from_secs(60)).await;

        let probes = 3 * 2 * replicas.len() as u64;
        match self.new_writes().first() {
            Some(write) => Err(format!("a restart has written {write:?}")),
            None if self.api.state().pages <= pages + probes => {
                Err("no replica has listed after a restart".to_owned())
            }
            None => Ok(()),
        }
    }

    /// Another cluster is refused. Once it may take the node over, the first one is.
    async fn second_cluster(&mut self) -> Result<(), String> {
        let ends = self.ends.clone();
        let is_refused = |host: HostId| {
            let ends = ends.lock().expect("no panic while held");
            matches!(
                ends.get(&host),
                Some(SyncEnd::Failed(SyncError::OtherCluster { .. }))
            )
        };
        let mut rival = ReplicaSetup {
            path: RIVAL_PATH,
            take_over: None,
        };

        self.add_replica(HostId(103), rival.clone());
        if !until(EVENTUALLY, || is_refused(HostId(103))).await {
            return Err("a second cluster is not refused".to_owned());
        }
        let expected = objects::expected(&self.api.state().objects);
        self.await_rows(&expected).await?;

        rival.take_over = Some(CLUSTER_UID.to_owned());
        self.add_replica(HostId(104), rival);
        self.await_rows(&BTreeMap::new()).await?;

        // The former holder must not write this.
        let mut service = objects::plain_service();
        service["spec"]["externalIPs"] = json!(["203.0.113.9"]);
        let key = ("Service", "default".to_owned(), "last".to_owned());
        self.api.state().store(key, Some(service));

        if !until(EVENTUALLY, || REPLICAS.into_iter().all(is_refused)).await {
            return Err("the first cluster goes on after a takeover".to_owned());
        }
        self.await_rows(&BTreeMap::new()).await
    }
}
