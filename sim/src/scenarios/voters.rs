//! R13: any one of three voters may die. A server fails and is replaced, and half a minute later another fails. Unless
//! the first has lost its vote by then, only two of four are left.

use crate::harness::workload::{Connection, HistoryRecorder, KvClient, RequestResult};
use crate::harness::{Cluster, Findings, Inspected, RealAgent};
use muster_checker::Action;
use muster_model::NodeId;
use sim_record::judgements::judged;
use sim_record::observation::Liveness;
use sim_record::{Crash, HostId, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ROUNDS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the cluster has until the next server dies.
const UNTIL_THE_NEXT: Duration = Duration::from_secs(30);
/// How long writes may stall after a death.
const FAILOVER: Duration = Duration::from_secs(20);
const WRITER: HostId = HostId(101);

/// A voter dies and a spare replaces it, then another voter dies. Dead servers return as spares.
pub async fn second_death() -> Findings {
    let mut trial = VoterTest::begin(4);
    let formed = trial.until(VoterTest::everyone_votes).await;
    let mut spare = HostId(4);
    trial.cluster.nodes.crash(spare, Crash::Power);
    for round in 0..ROUNDS {
        if !formed || !trial.until(VoterTest::everyone_votes).await {
            break;
        }
        let Some(leader) = trial.cluster.leader() else {
            break;
        };
        let [one, other] = trial.others(leader)[..] else {
            break;
        };
        let (first, second) = if round % 2 == 0 {
            (one, other)
        } else {
            (leader, one)
        };
        trial.cluster.nodes.crash(first, Crash::Power);
        trial.cluster.nodes.restart(spare);
        trial.cases += 1;
        KernelWait::after(UNTIL_THE_NEXT).await;
        if !trial.survives(second).await {
            break;
        }
        spare = first;
    }
    trial.end()
}

/// A cluster of servers and a client that writes.
struct VoterTest {
    cluster: Cluster<RealAgent>,
    recorder: HistoryRecorder,
    /// How often the case was triggered.
    cases: u64,
    written: u64,
    violations: Vec<Violation>,
}

impl VoterTest {
    fn begin(servers: u16) -> VoterTest {
        let plan = crate::harness::script::plan(
            &(1..=servers).map(HostId).collect::<Vec<_>>(),
            &[],
            &[WRITER],
        );
        VoterTest {
            cluster: Cluster::start(&plan),
            recorder: HistoryRecorder::new(),
            cases: 0,
            written: 0,
            violations: Vec::new(),
        }
    }

    async fn until(&self, condition: impl Fn(&VoterTest) -> bool) -> bool {
        let end = now() + TIMEOUT.as_nanos() as u64;
        while !condition(self) {
            if now() > end {
                return false;
            }
            KernelWait::after(POLL_INTERVAL).await;
        }
        true
    }

    fn id(&self, host: HostId) -> Option<NodeId> {
        Some(self.cluster.agent(host)?.0.raft()?.id())
    }

    /// The running servers other than `host`.
    fn others(&self, host: HostId) -> Vec<HostId> {
        self.cluster
            .agents()
            .into_keys()
            .filter(|other| *other != host)
            .collect()
    }

    /// Whether exactly the running servers are voters, and all know each other.
    fn everyone_votes(&self) -> bool {
        let agents = self.cluster.agents();
        let running: BTreeSet<NodeId> = agents.keys().filter_map(|host| self.id(*host)).collect();
        let agrees = |agent: &RealAgent| {
            let alive = agent
                .view()
                .values()
                .filter(|liveness| **liveness == Liveness::Alive)
                .count();
            let voters = agent
                .0
                .raft()
                .map(|raft| raft.configuration().voter_sets.everyone());
            alive == running.len() && voters.as_ref() == Some(&running)
        };
        running.len() >= 3 && agents.values().all(agrees) && self.cluster.leader().is_some()
    }

    /// Kills a voter, and restarts it after a write has succeeded or timed out.
    async fn survives(&mut self, dies: HostId) -> bool {
        let died = now();
        self.cluster.nodes.crash(dies, Crash::Power);
        let should_continue = self.writes_go_on(died + FAILOVER.as_nanos() as u64).await;

        judged("R13-one-may-die", 1);
        if !should_continue {
            let living: Vec<String> = self
                .cluster
                .agents()
                .into_keys()
                .map(|host| host.to_string())
                .collect();
            let message = format!(
                "no write for {} s after {dies} died, although {} live",
                FAILOVER.as_secs(),
                living.join(" and ")
            );
            self.violations.push(Violation {
                id: "R13-one-may-die",
                message,
                at: died,
            });
        }
        self.cluster.nodes.restart(dies);
        should_continue
    }

    async fn writes_go_on(&mut self, until: u64) -> bool {
        while now() < until {
            for to in self.cluster.agents().into_keys() {
                self.written += 1;
                let value = self.written.to_string();
                let (connection, recorder) = (Connection::new(to), self.recorder.clone());
                let mut kv_client = KvClient {
                    client: 1,
                    connection,
                    recorder,
                    timeout: Duration::from_secs(2),
                };
                let put = async move {
                    kv_client
                        .single(
                            &"voters".into(),
                            Action::Put {
                                value: value.into(),
                            },
                        )
                        .await
                };
                if matches!(
                    self.cluster.nodes.spawn(WRITER, put).await,
                    Ok(RequestResult::Answered(..))
                ) {
                    return true;
                }
            }
            KernelWait::after(POLL_INTERVAL).await;
        }
        false
    }

    fn end(self) -> Findings {
        let mut violations = self.violations;
        violations.extend(
            sim_invariants::check(&world::with(|w| w.seen.take()), &Default::default()).violations,
        );
        Findings {
            violations,
            counts: BTreeMap::from([("cases", self.cases), ("writes", self.written)]),
        }
    }
}
