use super::wait;
use crate::harness::real_agent::leader_state;
use crate::harness::run::simulate;
use crate::harness::script::{plan, until};
use crate::harness::{Cluster, Inspected, RealAgent};
use sim_record::observation::Liveness;
use sim_record::{Fault, HostId, PlanSyntax, SUPERVISOR};
use sim_world as world;
use sim_world::runtime::tcp::SideOf;
use std::time::Duration;

const CLIENT: HostId = HostId(11);

/// Injects a fault into three servers and a client agent for three seconds. The result of `look` must change.
fn changes<T: PartialEq + 'static>(
    fault: &'static str,
    look: fn(&Cluster<RealAgent>) -> Option<T>,
) {
    let simulated = simulate(1, None, move || async move {
        world::with(|w| (w.journals_requests, w.in_tls) = (true, fault.starts_with("reload")));
        let cluster =
            Cluster::<RealAgent>::start(&plan(&[HostId(1), HostId(2), HostId(3)], &[CLIENT], &[]));
        wait(4_000).await;
        let before = look(&cluster).unwrap();
        let has_changed = async |seconds| {
            until(Duration::from_secs(seconds), || {
                look(&cluster).is_some_and(|now| now != before)
            })
            .await
        };
        assert!(!has_changed(1).await, "it changes by itself");
        let active = cluster
            .faults
            .inject(&Fault::from_words(fault).unwrap(), cluster.leader());
        let under = has_changed(3).await;
        cluster.faults.heal(active);
        under || has_changed(20).await
    });
    assert_eq!(
        (simulated.value, simulated.footprint.failures),
        (Ok(true), vec![]),
        "{fault}"
    );
}

/// Whether the journal has this text `times` times.
fn told(text: &str, times: usize) -> Option<bool> {
    Some(
        world::with(|w| {
            w.journal
                .iter()
                .filter(|happening| happening.text.contains(text))
                .count()
        }) >= times,
    )
}

/// Whether an abusive client's connection has a full window of unread responses.
fn is_backed_up(_: &Cluster<RealAgent>) -> Option<bool> {
    Some(world::with(|w| {
        let held = w.connections.held_by(SUPERVISOR);
        held.into_iter().any(|(id, _)| {
            w.connections
                .find(id)
                .unwrap()
                .side(SideOf::Acceptor)
                .outstanding
                > 250_000
        })
    }))
}

#[test]
#[ignore = "long tier"]
fn agents_stop_leave_and_come_back_as_others() {
    changes("stop n11", |_| {
        Some(told("n11 has stopped", 1)? && told("n11 starts", 1)?)
    });
    changes("leave n11", |cluster| {
        Some(cluster.agent(HostId(1))?.view()[&CLIENT] == Liveness::Left)
    });
    changes("wipe n2", |cluster| {
        Some(cluster.agent(HostId(2))?.0.node_id())
    });
    changes("rename n11", |cluster| {
        Some(
            leader_state(cluster)?
                .nodes()
                .with_id(cluster.agent(CLIENT)?.0.node_id())?
                .spec
                .name
                .clone(),
        )
    });
}

#[test]
fn what_operators_ask_for_is_done() {
    changes("transfer-leader n11", Cluster::leader);
    changes("remove-peer n2 via n11", |cluster| {
        Some(
            cluster
                .agent(HostId(1))?
                .0
                .raft()?
                .configuration()
                .voter_sets
                .everyone(),
        )
    });
    changes("force-leave n11 via n1", |cluster| {
        Some(
            cluster
                .agent(CLIENT)?
                .0
                .lan()
                .members()
                .iter()
                .map(|it| it.incarnation)
                .sum::<u64>(),
        )
    });
    changes("autopilot n11 3s stabilization", |cluster| {
        Some(format!("{:?}", leader_state(cluster)?.autopilot()))
    });
    changes("reload n1", |_| {
        Some(
            told("/v1/agent/reload: 200", 1)?
                && world::with(|w| w.host(HostId(1)).has_next_certificate),
        )
    });
}

#[test]
#[ignore = "long tier"]
fn crowds_get_to_their_agent() {
    changes("crowd 20 watchers at n1", |_| {
        told("/v1/health/service/crowd", 60)
    });
    changes("crowd 5 churn at n11", |_| {
        told("deregister/crowd-4: 200", 2)
    });
    changes("crowd 10 sessions at n11", |cluster| {
        Some(leader_state(cluster)?.sessions().len() >= 10)
    });
    changes("crowd 50 reconnects at n1", |_| {
        told("/v1/status/leader: 200", 100)
    });
    changes("crowd 50 dns at n1", |_| {
        Some(world::with(|w| w.trace.by_kind()["udp.bind"] > 100))
    });
    changes("crowd 1 huge-values at n11", |_| told("xxx...: 200", 1));
    changes("crowd 2 flood at n11", |_| told("xxx...: 200", 5));
    changes("crowd 5 tokens at n11", |_| {
        told("crowd/tree/?recurse&index=", 8)
    });
    changes("crowd 5 filters at n11", |_| told("==pool1&index=", 2));
    changes("crowd 1 slow-readers at n1", is_backed_up);
    changes("crowd 1 deaf-readers at n1", is_backed_up);
}
