//! The harness's cluster with stub agents, under the fault profile of `chaos`.

use crate::harness::cluster::Member;
use crate::harness::nodes::Condition;
use crate::harness::run::simulate;
use crate::harness::{Agent, Cluster};
use muster_runtime::{Runtime, sleep};
use sim_plan::{FaultKind, Plan, ScenarioOverrides};
use sim_record::{Crash, HostId};
use sim_world as world;
use sim_world::runtime::{KernelWait, Sim, tcp};
use std::time::Duration;

/// A stub agent that listens on a port. On host 2 it exits after ten seconds.
#[derive(Clone)]
struct Toy {
    host: HostId,
    _listener: std::sync::Arc<tcp::Listener>,
}

impl Agent for Toy {
    type Error = std::io::Error;

    async fn start(member: Member) -> Result<Toy, std::io::Error> {
        let listener = Sim::tcp_listen(member.host.addr(8300)).await?;
        Ok(Toy {
            host: member.host,
            _listener: listener.into(),
        })
    }

    async fn stopped(&self) {
        match self.host {
            HostId(2) => sleep::<Sim>(Duration::from_secs(10)).await,
            HostId(_) => std::future::pending().await,
        }
    }

    async fn stop(&self, _: muster_assembly::ShutdownMode) {}

    fn leads(&self) -> Option<u64> {
        (self.host == HostId(1)).then_some(1)
    }
}

fn plan(seed: u64) -> Plan {
    Plan::generate(
        "chaos",
        seed,
        Some(&crate::scenarios::chaos::PROFILE),
        &ScenarioOverrides::only(&[
            FaultKind::PowerLoss,
            FaultKind::Partition,
            FaultKind::Clog,
            FaultKind::Loss,
        ]),
    )
}

#[test]
fn a_killed_agent_is_gone_until_its_restart_and_one_that_stopped_comes_back_by_itself() {
    let simulated = simulate(1, None, || async {
        let cluster = Cluster::<Toy>::start(&Plan {
            scheduled_faults: Vec::new(),
            ..plan(1)
        });
        KernelWait::after(Duration::from_secs(1)).await;
        assert_eq!(cluster.leader(), Some(HostId(1)));
        cluster.nodes.crash(HostId(1), Crash::Power);
        assert!(cluster.agent(HostId(1)).is_none() && cluster.leader().is_none());
        cluster.nodes.restart(HostId(1));
        KernelWait::after(Duration::from_secs(1)).await;
        assert_eq!(cluster.leader(), Some(HostId(1)));
        KernelWait::after(Duration::from_millis(8_500)).await;
        assert!(cluster.agent(HostId(2)).is_none(), "it has stopped");
        KernelWait::after(Duration::from_secs(1)).await;
        assert!(
            cluster.agent(HostId(2)).is_some(),
            "its supervisor has started it again"
        );
    });
    assert_eq!(simulated.value, Ok(()));
}

#[test]
fn a_fault_phase_leaves_everyone_running_every_way_open_and_the_network_config_as_it_was() {
    for seed in 0..5 {
        let simulated = simulate(seed, None, move || async move {
            let plan = plan(seed);
            let cluster = Cluster::<Toy>::start(&plan);
            cluster.inject_faults(&plan).await;
            // The agent that exits by itself may be waiting for its restart.
            KernelWait::after(Duration::from_secs(u64::from(
                cluster.agent(HostId(2)).is_none(),
            )))
            .await;
            for host in cluster.nodes.everyone() {
                assert_eq!(cluster.nodes.condition(host), Condition::Running);
                let all_open = |w: &mut world::World| {
                    cluster
                        .nodes
                        .everyone()
                        .into_iter()
                        .all(|to| w.reaches(host, to))
                };
                assert!(world::with(all_open), "{host} is cut off");
            }
            world::with(|w| {
                assert_eq!(
                    w.network.config,
                    world::NetworkConfig {
                        latency: plan.latency.clone(),
                        ..world::NetworkConfig::healthy()
                    }
                )
            });
        });
        assert_eq!(simulated.value, Ok(()), "seed {seed}");
        assert_eq!(
            simulated.footprint.by_kind["fault"] as usize,
            plan(seed).scheduled_faults.len()
        );
    }
}
