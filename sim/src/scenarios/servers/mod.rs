//! R17: an operator kills, cuts off, retires, replaces and demotes servers at random, but keeps a quorum. After
//! each step, Raft's configuration and autopilot's report must converge to what runs, and every server has every key.
//! Then one server gets a `peers.json` by mistake. At the end all fail, and some recover the cluster by that file.
//! Another may have been recovered and abandoned before.

mod abandoned;

use crate::harness::fault::ActiveFault;
use crate::harness::peers_file;
use crate::harness::script::{configure, eventually, insist, note, plan, request, until};
use crate::harness::workload::Connection;
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use hyper::Method;
use muster_checker::History;
use muster_gossip::MemberStatus;
use muster_model::{NodeId, Suffrage};
use muster_runtime::{Runtime, timeout};
use serde_json::{Value, json};
use sim_invariants::agent_model::{Expectation, Observable, list};
use sim_record::{Crash, Fault, FaultTarget, HostId, Prng};
use sim_world::runtime::{KernelWait, Sim};
use sim_world::{self as world, now};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ID: &str = "R17-servers-converge";
const STEPS: u64 = 12;
/// A dead member's name is free after a minute, and autopilot removes a dead server a minute after gossip has.
const WITHIN: Duration = Duration::from_secs(120);
/// The default `ServerStabilizationTime`.
const STABILIZATION: Duration = Duration::from_secs(10);
/// Longer than autopilot keeps a dead server.
const DEAD_GRACE: Duration = Duration::from_secs(70);

struct ServerOperator {
    cluster: Cluster<RealAgent>,
    rng: Prng,
    running: BTreeSet<HostId>,
    down: BTreeMap<HostId, ActiveFault>,
    /// Those of `down` that must leave the configuration.
    retired: BTreeSet<HostId>,
    replicas: BTreeSet<HostId>,
    /// The acknowledged keys.
    keys: Vec<String>,
}

/// Runs the steps of a seed.
pub async fn servers() -> Findings {
    Findings::of_script(ID, simulate().await)
}

async fn simulate() -> Result<u64, String> {
    let mut rng = Prng::new(world::with(|w| w.seed), "servers", 0);
    let hosts: Vec<HostId> = (1..=*rng.pick(&[3, 3, 4, 5])).map(HostId).collect();
    let (cluster, running) = (
        Cluster::start(&plan(&hosts, &[], &[])),
        hosts.iter().copied().collect(),
    );
    let mut operator = ServerOperator {
        cluster,
        rng,
        running,
        down: [].into(),
        retired: [].into(),
        replicas: [].into(),
        keys: Vec::new(),
    };
    operator.converge().await?;
    hosts
        .iter()
        .for_each(|host| configure(*host, "bootstrap_expect", json!(0)));
    for _ in 0..STEPS {
        // Mostly a server that an earlier step has changed, so that steps combine.
        let changed = Vec::from_iter(operator.down.keys().chain(&operator.replicas).copied());
        let host = *operator
            .rng
            .pick(&[&hosts[..], &changed, &changed].concat());
        if operator.running.contains(&host) {
            operator.disturb(host).await
        } else {
            operator.repair(host).await?
        }
        operator.converge().await?;
        // What a server has learned, also from a snapshot, must be on its disk.
        if operator.running.contains(&host) && operator.rng.chance(500_000) {
            operator.cluster.nodes.crash(host, Crash::Power);
            operator.cluster.nodes.restart(host);
            operator.converge().await?;
        }
    }
    operator.recover_by_mistake().await?;

    // The recovery rewrites the log that these checks replay.
    for violation in
        sim_invariants::check(&world::with(|w| w.seen.take()), &History::default()).violations
    {
        world::with(|w| w.fail(violation.id, violation.message));
    }

    crate::harness::script::break_assumption(sim_record::RaftAssumption::NoForcedRecovery);
    let abandoned = operator.recover().await?;
    operator.converge().await?;

    if let Some(host) = abandoned {
        operator.meet_abandoned(host).await?;
    }
    Ok(STEPS)
}

/// Returns when a server's own keys have changed since `index`.
async fn watch(host: HostId, index: u64) {
    drop(
        Connection::new(host)
            .ask(
                Method::GET,
                &format!("/v1/kv/?keys&stale&index={index}"),
                Default::default(),
                WITHIN * 2,
            )
            .await,
    );
}

/// A report must agree with itself at any time, not only once the cluster has converged.
fn check_tolerance(report: &Value) {
    let voters = || list(&report["Servers"]).filter(|server| server["Voter"] == true);
    // A joint configuration may tolerate less.
    let most = voters()
        .filter(|server| server["Healthy"] == true)
        .count()
        .saturating_sub(voters().count() / 2 + 1);
    if report["FailureTolerance"].as_u64() > Some(most as u64) {
        world::with(|w| {
            w.fail(
                ID,
                format!(
                    "autopilot's healthy voters tolerate {most} failures, but it reports {report}"
                ),
            )
        });
    }
}

impl ServerOperator {
    /// The leader's configuration: whether each server votes.
    fn configuration(&self) -> BTreeMap<HostId, bool> {
        let leader = self
            .cluster
            .leader()
            .and_then(|leader| self.cluster.agent(leader));
        let servers = leader
            .and_then(|agent| Some(agent.0.raft()?.configuration().servers.clone()))
            .unwrap_or_default();
        let host = |ip| HostId::behind(ip, sim_record::SUPERVISOR);
        servers
            .values()
            .filter_map(|it| Some((host(it.server.addr.ip())?, it.suffrage == Suffrage::Voter)))
            .collect()
    }

    /// How many voters run, and how many there are.
    fn votes(&self) -> (usize, usize) {
        let voters = Vec::from_iter(
            self.configuration()
                .into_iter()
                .filter_map(|(host, votes)| votes.then_some(host)),
        );
        (
            voters
                .iter()
                .filter(|host| self.running.contains(host))
                .count(),
            voters.len(),
        )
    }

    fn term(&self) -> Option<u64> {
        Some(
            self.cluster
                .agent(self.cluster.leader()?)?
                .0
                .raft()?
                .leadership()
                .term,
        )
    }

    /// Whether the others keep their quorum without `host`.
    fn is_spare(&self, host: HostId) -> bool {
        let (live, voters) = self.votes();
        // Autopilot may yet demote a replica that votes.
        2 * live.saturating_sub(1 + self.replicas.len()) > voters
            || self.configuration().get(&host) == Some(&false)
    }

    async fn disturb(&mut self, host: HostId) {
        let at = FaultTarget::At(host);
        if self.is_spare(host) && self.rng.chance(750_000) {
            let fault = self
                .rng
                .pick(&[
                    Fault::Crash(at, Crash::Power),
                    Fault::Stop(at),
                    Fault::Leave(at),
                    Fault::Isolate(at),
                    Fault::Isolate(at),
                ])
                .clone();
            self.retired
                .extend((fault == Fault::Leave(at)).then_some(host));
            self.running.remove(&host);
            self.down
                .insert(host, self.cluster.faults.inject(&fault, None));
            until(WITHIN, || {
                self.cluster.agent(host).is_none() || fault == Fault::Isolate(at)
            })
            .await;
            return;
        }
        let host = self
            .replicas
            .first()
            .copied()
            .filter(|replica| self.running.contains(replica))
            .unwrap_or(host);
        let is_replica = !self.replicas.remove(&host) && self.replicas.insert(host);
        note(format!("read_replica of {host} is {is_replica}"));
        configure(host, "read_replica", json!(is_replica));
        self.cluster.nodes.crash(host, Crash::Process);
        self.cluster.nodes.restart(host);
    }

    async fn repair(&mut self, host: HostId) -> Result<(), String> {
        match self.rng.below(6) {
            // Autopilot removes it unaided.
            0 if self.retired.insert(host) => return Ok(()),
            1 if self.retired.insert(host) => {
                let path = format!(
                    "/v1/agent/force-leave/{host}{}",
                    self.rng.pick(&["", "?prune"])
                );
                let via = self.any();
                let is_shown =
                    |status| {
                        self.cluster.agent(via).is_some_and(|agent| {
                            agent.0.lan().members().iter().any(|it| {
                                it.name().as_str() == host.to_string() && it.status == status
                            })
                        })
                    };
                until(WITHIN, || !is_shown(MemberStatus::Alive)).await;
                insist(via, Method::PUT, &path, &Value::Null).await?;
                let has_left =
                    until(Duration::from_secs(5), || !is_shown(MemberStatus::Failed)).await;
                return if has_left {
                    Ok(())
                } else {
                    Err(format!(
                        "{via} shows {host} as failed after its force-leave"
                    ))
                };
            }
            2 if self.cluster.agent(host).is_none() => world::with(|w| w.replace_disk(host)),
            3 if !self.retired.contains(&host) => {
                self.set_cleanup(false).await?;
                self.stays(host, "although CleanupDeadServers is off")
                    .await?;
                return self.set_cleanup(true).await;
            }
            _ => {}
        }
        // A new leader promotes at once, so this one has to be older than the stabilization time.
        let term = self.term();
        KernelWait::after(STABILIZATION * 3 / 2).await;
        let is_new = !self.configuration().contains_key(&host);
        let watcher = self
            .cluster
            .agent(host)
            .and_then(|agent| Some(Sim::spawn(watch(host, agent.0.raft()?.view().index))));
        self.retired.remove(&host);
        self.running.insert(host);
        self.down
            .remove(&host)
            .into_iter()
            .for_each(|fault| self.cluster.faults.heal(fault));
        let is_early = is_new
            && until(STABILIZATION * 9 / 10, || {
                self.configuration().get(&host) == Some(&true)
            })
            .await;
        if is_early && self.term() == term {
            return Err(format!(
                "{host} votes before it was healthy for {STABILIZATION:?}"
            ));
        }
        eventually(WITHIN, async || self.compare(host).await).await?;
        if let Some(watcher) = watcher
            && timeout::<Sim, _>(Duration::from_secs(1), watcher)
                .await
                .is_err()
        {
            return Err(format!(
                "{host} has caught up, but a blocking query there waits on"
            ));
        }
        if is_new {
            Ok(())
        } else {
            self.stays(host, "after it has returned").await
        }
    }

    async fn set_cleanup(&mut self, is_on: bool) -> Result<(), String> {
        let (via, path) = (self.any(), "/v1/operator/autopilot/configuration");
        let mut settings = insist(via, Method::GET, path, &Value::Null).await?;
        settings["CleanupDeadServers"] = is_on.into();
        insist(via, Method::PUT, path, &settings).await?;
        // Until a removal that was under way, or is overdue now, has ended.
        KernelWait::after(STABILIZATION).await;
        Ok(())
    }

    /// Requires that a server is not removed from the configuration.
    async fn stays(&self, host: HostId, why: &str) -> Result<(), String> {
        let is_removed =
            || self.cluster.leader().is_some() && !self.configuration().contains_key(&host);
        if !is_removed() && until(DEAD_GRACE, is_removed).await {
            Err(format!("autopilot removes {host} {why}"))
        } else {
            Ok(())
        }
    }

    fn peers_file(&self, listed: &[HostId]) -> Vec<(NodeId, HostId)> {
        let agents = self.cluster.agents();
        let entry = |host: &HostId| (agents[host].0.node_id(), *host);
        listed.iter().map(entry).collect()
    }

    /// Restarts one server with `peers.json`, although the others have a quorum.
    async fn recover_by_mistake(&mut self) -> Result<(), String> {
        let host = self.any();
        if !self.is_spare(host) {
            return Ok(());
        }

        let mut listed = Vec::from_iter(self.running.iter().copied());
        listed.retain(|other| *other == host || self.rng.chance(500_000));
        let peers = self.peers_file(&listed);
        self.cluster.nodes.crash(host, Crash::Process);

        // It either misses a write, or returns so soon that it may meet an election.
        if self.rng.chance(500_000) {
            self.running.remove(&host);
            self.converge().await?;
            self.running.insert(host);
        }

        peers_file::put(host, peers);
        self.cluster.nodes.restart(host);
        self.converge().await
    }

    /// Returns the server whose own recovery was abandoned before, if any.
    async fn recover(&mut self) -> Result<Option<HostId>, String> {
        let survivors = Vec::from_iter(
            self.running
                .iter()
                .copied()
                .take(self.rng.within(1..4) as usize),
        );
        let peers = self.peers_file(&survivors);

        let mut lost = self.running.iter().copied();
        let abandoned = lost.find(|host| !survivors.contains(host) && self.rng.chance(750_000));
        let first_attempt = abandoned.map(|host| (host, self.peers_file(&[host])));

        for host in &self.running {
            self.cluster.nodes.crash(*host, Crash::Power);
        }
        if let Some((host, peers)) = first_attempt {
            self.recover_and_abandon(host, peers).await?;
        }

        for host in &survivors {
            peers_file::put(*host, peers.clone());
            configure(*host, "read_replica", json!(false));
            self.cluster.nodes.restart(*host);
        }
        self.retired.extend(
            self.running
                .iter()
                .chain(self.down.keys())
                .filter(|host| !survivors.contains(host)),
        );
        (self.running, self.replicas) = (survivors.into_iter().collect(), BTreeSet::new());
        Ok(abandoned)
    }

    fn any(&mut self) -> HostId {
        *self.rng.pick(&Vec::from_iter(self.running.iter().copied()))
    }

    async fn converge(&mut self) -> Result<(), String> {
        let (host, key) = (self.any(), now().to_string());
        eventually(WITHIN, async || self.compare(host).await).await?;
        insist(host, Method::PUT, &format!("/v1/kv/{key}"), &Value::Null).await?;
        // Often enough other entries that a server which lags gets the key only in a snapshot.
        for number in 0..*self.rng.pick(&[0, 20, 20]) {
            insist(
                host,
                Method::PUT,
                "/v1/catalog/register",
                &json!({"Node": "filler", "Address": format!("192.0.2.{number}")}),
            )
            .await?;
        }
        self.keys.push(key);
        // Followers apply an entry before it is on their own disks.
        KernelWait::after(Duration::from_secs(1)).await;
        eventually(WITHIN, async || self.compare(host).await).await
    }

    async fn compare(&self, via: HostId) -> Result<(), String> {
        let (configuration, (live, voters), leader) =
            (self.configuration(), self.votes(), self.cluster.leader());
        // Autopilot waits ten minutes for a server that gossip does not know, such as a pruned one.
        let known = leader
            .and_then(|leader| self.cluster.agent(leader))
            .map(|agent| agent.view())
            .unwrap_or_default();
        let listed: BTreeSet<_> = configuration
            .keys()
            .filter(|host| !self.retired.contains(host) || !known.contains_key(host))
            .chain(&self.running)
            .collect();
        let row = |host: &&HostId| {
            // A replica keeps its vote while it leads, is down, or is needed for the quorum.
            let (runs, leads) = (self.running.contains(host), leader == Some(**host));
            let keeps_vote = configuration.get(host) == Some(&true)
                && (leads || !runs || 2 * live <= voters + 1);
            json!({"Name": host.to_string(), "Healthy": runs, "Leader": leads, "Voter": !self.replicas.contains(host) || keeps_vote})
        };
        let rows: Value = listed.iter().map(row).collect();
        let peers: Value = list(&rows)
            .map(|row| json!({"Node": row["Name"], "Leader": row["Leader"], "Voter": row["Voter"]}))
            .collect();
        let healthy: Value = self
            .running
            .iter()
            .map(|host| json!({"Node": {"Node": host.to_string()}}))
            .collect();
        let (is_whole, tolerance) = (
            listed.len() == self.running.len(),
            live.saturating_sub(voters / 2 + 1),
        );
        let reports = [
            (
                via,
                "operator/autopilot/health",
                json!({"Healthy": is_whole, "FailureTolerance": tolerance, "Servers": rows}),
            ),
            (
                via,
                "operator/autopilot/state",
                json!({"Healthy": is_whole, "FailureTolerance": tolerance}),
            ),
            (via, "health/service/consul?passing", healthy),
        ];
        let copies = self.running.iter().flat_map(|host| {
            [
                (
                    *host,
                    "operator/raft/configuration?stale",
                    json!({"Servers": peers}),
                ),
                (*host, "kv/?keys&stale", json!(self.keys)),
            ]
        });
        for (host, path, pattern) in reports.into_iter().chain(copies) {
            let (_, actual) = request(host, Method::GET, path, &Value::Null).await?;
            if path.ends_with("/health") {
                check_tolerance(&actual);
            }
            Expectation {
                host,
                observable: Observable::Http(path.into()),
                pattern,
            }
            .check(&actual)?;
        }
        Ok(())
    }
}
