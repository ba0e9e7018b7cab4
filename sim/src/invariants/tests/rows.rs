use crate::invariants::rows::Rows;
use crate::invariants::{leftovers, packet_size};
use crate::play::play;
use crate::runtime::Sim;
use crate::world::SUPERVISOR;
use muster::model::{NodeId, SessionId};
use muster::runtime::Runtime;

/// What is wrong when the agent n1 changes rows in this way.
fn judged(change: fn(&mut Rows)) -> Vec<&'static str> {
    let session = SessionId::from_u128(1);
    let before = Rows {
        nodes: [1, 2].map(|n| (format!("n{n}"), Some(NodeId::from_u128(n)))).into(),
        services: ["n1", "n2"].map(|node| ((node.into(), "web".into()), 5)).into(),
        checks: [(("n1".into(), "up".into()), ("web".into(), 5))].into(),
        sessions: [(session, "n1".into())].into(),
        holders: [("lock".into(), session)].into(),
    };
    let mut after = before.clone();
    change(&mut after);
    after.violations(&before, Some((NodeId::from_u128(1), "n1"))).map(|(id, _)| id).collect()
}

#[test]
fn each_rule_of_rows_is_broken_by_its_own_mistake() {
    assert_eq!(judged(|rows| rows.checks.clear()), [""; 0]);
    assert_eq!(judged(|rows| drop(rows.services.pop_last())), ["C8-own-rows"]);
    assert_eq!(judged(|rows| drop(rows.services.pop_first())), ["C9-rows-have-owners"]);
    assert_eq!(judged(|rows| drop(rows.nodes.pop_last())), ["C9-rows-have-owners"]);
    assert_eq!(judged(|rows| _ = rows.nodes.insert("n3".into(), Some(NodeId::from_u128(1)))), ["C10-one-name"]);
    assert_eq!(judged(|rows| rows.sessions.clear()), ["L12-holder-exists"]);
}

#[test]
fn a_large_datagram_in_clear_and_a_socket_that_outlives_its_agent_are_noticed() {
    assert!(packet_size::violation(1_400).is_none());
    let played = play(1, None, || async {
        crate::world::with(|w| w.encrypted = true);
        let socket = Sim::udp_bind(SUPERVISOR.addr(8301)).await.unwrap();
        muster::runtime::UdpSocket::send_to(&socket, &[0; 1_401], SUPERVISOR.addr(8301)).await.unwrap();
        leftovers::judge(SUPERVISOR).await;
    });
    assert_eq!(super::ids(&played.footprint.failures), ["G9-never-in-clear", "G10-packets-fit", "M3-nothing-left"]);
}
