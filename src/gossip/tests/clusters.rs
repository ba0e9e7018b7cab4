//! Two clusters with one datacenter name.

use super::net::{Net, addr, profile, setup, tell};
use crate::frame::{self, SyncFrame};
use crate::packet::{Alive, Rumor};
use crate::{
    CLUSTER_TAG, Gossip, GossipInput, GossipOutput, GossipSetup, MemberStatus, Profile, Tags,
};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// Members 1 to 3 in cluster 0xa, and 4 to 6 in cluster 0xb. One pool forms before its ID is known.
fn two_clusters() -> Net {
    let mut net = Net::strangers(6);
    net.input(1, GossipInput::SetCluster(0xa));
    for (member, through) in [(2, 1), (3, 2), (5, 4), (6, 5)] {
        join(&mut net, member, through);
    }
    net.input(4, GossipInput::SetCluster(0xb));
    net.run_for(Duration::from_secs(5));
    net
}

fn join(net: &mut Net, member: usize, through: usize) {
    net.input(
        member,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(through)],
        },
    );
    net.run_for(Duration::from_secs(1));
}

fn known_to(net: &Net, member: usize) -> Vec<usize> {
    (1..=9)
        .filter(|other| net.status(member, *other) != MemberStatus::None)
        .collect()
}

#[test]
fn a_join_across_clusters_is_refused_with_both_ids() {
    let mut net = two_clusters();
    join(&mut net, 3, 6);
    net.run_for(MINUTE);

    assert_eq!(known_to(&net, 3), [1, 2, 3]);
    assert_eq!(known_to(&net, 6), [4, 5, 6]);
    let reason = net.outputs.iter().find_map(|(_, output)| match output {
        GossipOutput::Joined { failures, .. } => failures.first(),
        _ => None,
    });
    let (_, reason) = reason.expect("the join fails");
    assert!(
        reason.contains("000000000000000a") && reason.contains("000000000000000b"),
        "{reason}"
    );
}

#[test]
fn a_new_agent_at_a_reused_address_is_neither_captured_nor_a_bridge() {
    let mut net = two_clusters();
    net.machines.insert(
        3,
        Gossip::new(
            net.now,
            GossipSetup {
                addr: addr(3),
                ..setup(7)
            },
        ),
    );
    net.run_for(MINUTE);
    assert_eq!(known_to(&net, 3), [7]);

    join(&mut net, 3, 4);
    net.run_for(MINUTE);
    assert_eq!(known_to(&net, 1), [1, 2, 3]);
    assert_eq!(known_to(&net, 5), [4, 5, 6, 7]);
}

#[test]
fn an_agent_that_switches_leaves_its_members_behind_and_can_return() {
    let mut net = two_clusters();
    for (cluster, joined, left) in [(0xb, 4, 1), (0xa, 1, 4)] {
        net.input(3, GossipInput::SwitchCluster(Some(cluster)));
        join(&mut net, 3, joined);
        net.run_for(MINUTE);

        assert_eq!(net.status(joined, 3), MemberStatus::Alive);
        assert_eq!(net.status(left, 3), MemberStatus::Left);
        assert_eq!(known_to(&net, 2), [1, 2, 3]);
        assert_eq!(known_to(&net, 5), [3, 4, 5, 6]);
    }
}

#[test]
fn a_server_that_an_older_agent_passes_on_is_judged_by_its_tag() {
    let mut net = two_clusters();
    let mut tags = profile(9).tags.as_map().clone();
    tags.insert(CLUSTER_TAG.to_owned(), "b".to_owned());
    let server = Profile {
        tags: Tags::parse(tags).unwrap(),
        ..Profile::clone(&profile(9))
    };
    let alive = Rumor::Alive(Alive {
        profile: server.into(),
        incarnation: 0,
    });

    for (member, status) in [(1, MemberStatus::None), (4, MemberStatus::Alive)] {
        tell(
            net.machines.get_mut(&member).unwrap(),
            net.now,
            8,
            vec![alive.clone()],
        );
        assert_eq!(net.status(member, 9), status);
    }
}

#[test]
fn a_labelled_frame_with_any_bit_flipped_is_rejected() {
    let sent = SyncFrame::Introduction {
        profile: profile(1),
        has_server: true,
    };
    let bytes = frame::encode_labelled(Some(0xa), &sent);
    assert_eq!(frame::decode(&bytes), Ok(sent));

    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(frame::decode(&damaged).is_err(), "bit {bit}");
    }
}
