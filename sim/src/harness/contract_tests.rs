//! Runs the contract tests of `Runtime`, and openraft's on its adapter, in the simulator.

use crate::harness::Nodes;
use crate::harness::run::simulate;
use muster_raft::RaftRuntime;
use muster_runtime::Runtime;
use muster_runtime::suite::{self, Place};
use sim_invariants::leftovers;
use sim_record::{HostId, SUPERVISOR};
use sim_world as world;
use sim_world::runtime::{FakeProgram, Sim, packet_size};
use std::collections::BTreeMap;
use std::pin::Pin;

fn programs() -> BTreeMap<Vec<String>, FakeProgram> {
    let named = |args: &[&str]| args.iter().map(|arg| (*arg).to_owned()).collect();
    let program = |&(args, takes, exit, output): &suite::Program| {
        (
            named(args),
            FakeProgram {
                takes,
                exit,
                output: output.to_vec(),
            },
        )
    };
    suite::PROGRAMS.iter().map(program).collect()
}

fn on_a_node(
    case: impl FnOnce(Place) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + 'static,
) {
    let simulated = simulate(1, None, || async {
        let nodes = Nodes::default();
        nodes.add_idle(HostId(1));
        world::with(|w| w.host(HostId(1)).programs = programs());
        let running = nodes.spawn(
            HostId(1),
            case(Place {
                ip: HostId(1).ip(),
                root: "/data/case".into(),
            }),
        );
        running.await.expect("the node lives");
    });
    assert_eq!(simulated.value, Ok(()));
    assert_eq!(simulated.footprint.failures, []);
}

muster_runtime::runtime_suite!(Sim, on_a_node);

#[test]
fn openrafts_own_suite_passes() {
    let suite = std::thread::Builder::new().stack_size(16 << 20);
    let suite = suite
        .spawn(openraft_rt::testing::Suite::<RaftRuntime<Sim>>::test_all)
        .unwrap();
    suite.join().unwrap();
}

#[test]
fn a_large_datagram_in_plaintext_and_a_socket_that_outlives_its_agent_are_noticed() {
    assert!(packet_size::violation(1_400).is_none());
    let simulated = simulate(1, None, || async {
        world::with(|w| w.encrypted = true);
        let socket = Sim::udp_bind(SUPERVISOR.addr(8301)).await.unwrap();
        muster_runtime::UdpSocket::send_to(&socket, &[0; 1_401], SUPERVISOR.addr(8301))
            .await
            .unwrap();
        leftovers::check(SUPERVISOR).await;
    });
    assert_eq!(
        simulated
            .footprint
            .failures
            .iter()
            .map(|it| it.id)
            .collect::<Vec<_>>(),
        ["G9-never-in-clear", "G10-packets-fit", "M3-nothing-left"]
    );
}
