//! Each fault takes effect, and ends.

mod agents;
mod machines;
mod network;

use super::Faults;
use crate::harness::Nodes;
use crate::harness::nodes::Condition;
use crate::harness::run::simulate;
use sim_plan::{FaultKind, Plan};
use sim_record::{Crash, Fault, FaultTarget, HostId, PlanSyntax, Prng};
use sim_world::{self as world, NetworkConfig};
use std::sync::Arc;

fn on_three(check: impl FnOnce(&Faults, &Nodes) + Send + 'static) {
    let simulated = simulate(1, None, || async {
        let nodes = Arc::new(Nodes::default());
        for n in 1..=3 {
            nodes.add_idle(HostId(n));
        }
        check(
            &Faults::new(nodes.clone(), NetworkConfig::healthy()),
            &nodes,
        );
    });
    assert_eq!(simulated.value, Ok(()));
}

fn open(from: u16, to: u16) -> bool {
    world::with(|w| w.network.is_open(HostId(from), HostId(to)))
}

#[test]
fn overlapping_partitions_end_only_with_the_last_of_them() {
    on_three(|faults, _| {
        let one = faults.inject(&Fault::Isolate(FaultTarget::At(HostId(1))), None);
        let two = faults.inject(&Fault::Split(vec![HostId(1), HostId(2)]), None);
        assert!(!open(1, 2) && !open(2, 3) && open(3, 3));
        faults.heal(one);
        assert!(open(1, 2) && !open(1, 3));
        faults.heal(two);
        assert!(open(1, 3) && open(3, 2));
    });
}

#[test]
fn a_deaf_leader_still_speaks() {
    on_three(|faults, _| {
        let deaf = faults.inject(
            &Fault::Deafen(FaultTarget::AtLeaderOr(HostId(1))),
            Some(HostId(2)),
        );
        assert!(open(2, 1) && !open(1, 2) && open(1, 3));
        faults.heal(deaf);
        assert!(open(1, 2));
    });
}

#[test]
fn faults_of_the_network_config_add_up_and_leave_it_as_it_was() {
    on_three(|faults, _| {
        let (a, b) = (
            faults.inject(&Fault::Loss(10), None),
            faults.inject(&Fault::Loss(30), None),
        );
        assert_eq!(world::with(|w| w.network.config.loss), 30);
        faults.heal(b);
        assert_eq!(world::with(|w| w.network.config.loss), 10);
        faults.heal(a);
        assert_eq!(
            world::with(|w| w.network.config.clone()),
            NetworkConfig::healthy()
        );
    });
}

#[test]
fn a_suspended_host_is_out_of_reach_until_it_wakes_and_can_lose_power_meanwhile() {
    on_three(|faults, nodes| {
        let suspended = faults.inject(
            &Fault::Suspend(FaultTarget::AtLeaderOr(HostId(1))),
            Some(HostId(2)),
        );
        assert!(
            nodes.condition(HostId(2)) == Condition::Suspended
                && !open(1, 2)
                && !open(2, 3)
                && open(1, 3)
        );
        let crash = faults.inject(
            &Fault::Crash(FaultTarget::At(HostId(2)), Crash::Power),
            None,
        );
        faults.heal(crash);
        assert_eq!(
            (nodes.condition(HostId(2)), open(1, 2)),
            (Condition::Running, false)
        );
        faults.heal(suspended);
        assert!(open(1, 2) && open(2, 3));
    });
}

#[test]
fn a_node_that_crashes_in_two_faults_is_brought_back_by_the_last_and_frozen_nodes_die_too() {
    on_three(|faults, nodes| {
        let frozen = faults.inject(&Fault::Freeze(FaultTarget::At(HostId(1))), None);
        let first = faults.inject(
            &Fault::Crash(FaultTarget::At(HostId(1)), Crash::Power),
            None,
        );
        let second = faults.inject(&Fault::Blackout(vec![HostId(1), HostId(2)]), None);
        assert_eq!(nodes.condition(HostId(1)), Condition::Dead);
        faults.heal(second);
        assert_eq!(
            (nodes.condition(HostId(1)), nodes.condition(HostId(2))),
            (Condition::Dead, Condition::Running)
        );
        faults.heal(first);
        faults.heal(frozen);
        assert_eq!(nodes.condition(HostId(1)), Condition::Running);
    });
}

/// The results of `probe` on three idle hosts before, during and after a fault.
fn around<T: Send + 'static>(
    fault: &'static str,
    probe: impl AsyncFn(&Nodes) -> T + Send + 'static,
) -> [T; 3] {
    let simulated = simulate(1, None, move || async move {
        let nodes = Arc::new(Nodes::default());
        (1..=3).for_each(|n| nodes.add_idle(HostId(n)));
        let faults = Faults::new(nodes.clone(), NetworkConfig::healthy());
        let before = probe(&nodes).await;
        let active = faults.inject(&Fault::from_words(fault).unwrap(), Some(HostId(2)));
        let under = probe(&nodes).await;
        faults.heal(active);
        wait(15_000).await;
        [before, under, probe(&nodes).await]
    });
    simulated.value.unwrap()
}

async fn wait(millis: u64) {
    sim_world::runtime::KernelWait::after(std::time::Duration::from_millis(millis)).await;
}

#[test]
fn patterns_have_their_shapes() {
    let plan = Plan {
        servers: (1..=5).map(HostId).collect(),
        ..Plan::empty("", 0)
    };
    let generate = |kind: FaultKind| {
        kind.generate(
            &plan,
            std::time::Duration::from_secs(5),
            &mut Prng::new(2, "test", 0),
        )
    };
    let cuts_of_each = |kind| {
        let mut cuts: Vec<_> = plan
            .servers
            .iter()
            .map(|host| {
                generate(kind)
                    .iter()
                    .filter(|it| it.fault.hosts(None).contains(host))
                    .count()
            })
            .collect();
        cuts.sort_unstable();
        cuts
    };
    assert_eq!(
        (
            cuts_of_each(FaultKind::Bridge),
            cuts_of_each(FaultKind::Ring)
        ),
        (vec![0, 2, 2, 2, 2], vec![2; 5])
    );
    for scheduled_faults in [FaultKind::Flapping, FaultKind::CrashLoop].map(generate) {
        assert!(
            scheduled_faults.len() >= 3
                && scheduled_faults.windows(2).all(|two| two[0].fault == two[1].fault && two[0].at + two[0].lasts < two[1].at)
        );
    }
    let clogs = generate(FaultKind::Swizzle);
    assert!(
        clogs.len() >= 2
            && clogs
                .iter()
                .all(|one| clogs.iter().all(|other| one.at < other.at + other.lasts))
    );
    assert!(generate(FaultKind::LateStart)[0].at.is_zero());
}

#[test]
fn of_two_faults_that_overlap_the_one_that_ends_last_ends_their_effect() {
    on_three(|faults, nodes| {
        let state = || {
            (
                nodes.condition(HostId(1)),
                world::with(|w| {
                    (
                        w.host(HostId(1)).power,
                        w.host(HostId(1)).disk_state.free_bytes(),
                    )
                }),
            )
        };
        let sound = state();
        for pair in [
            ["freeze n1"; 2],
            ["suspend n1"; 2],
            ["fill-disk n1 0 bytes-left"; 2],
            ["crash n1 process", "crash n1 power"],
        ] {
            let [first, second] =
                pair.map(|fault| faults.inject(&Fault::from_words(fault).unwrap(), None));
            faults.heal(first);
            assert!(
                state() != sound
                    && (state().1.0 == world::Power::Off) == pair[1].ends_with("power"),
                "{pair:?}"
            );
            faults.heal(second);
            assert_eq!(state(), sound, "{pair:?}");
        }
    });
}
