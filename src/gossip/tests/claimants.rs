//! Nodes that join with a name that is already taken.

use super::net::{Net, addr, name, setup, start};
use crate::{Gossip, GossipInput, GossipOutput, GossipSetup, IdentityConflict, MemberStatus};
use std::net::SocketAddr;
use std::time::Duration;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

impl Net {
    /// Kills a member's process; its host stays up.
    fn kill(&mut self, n: usize) {
        self.machines.remove(&n);
        self.vacant.insert(n);
    }

    /// Starts a node with an empty disk, a new address and the name of `called`, and joins it through member 1.
    fn come_as(&mut self, n: usize, called: usize) {
        self.machines.insert(
            n,
            Gossip::new(
                self.now,
                GossipSetup {
                    name: name(called),
                    ..setup(n)
                },
            ),
        );
        self.try_to_join(n);
    }

    fn try_to_join(&mut self, n: usize) {
        self.input(
            n,
            GossipInput::Join {
                ticket: n as u64,
                addrs: vec![addr(1)],
            },
        );
    }

    /// The address and status that members 1 to 4 have for this name.
    fn place_of(&self, called: usize) -> Vec<(SocketAddr, MemberStatus)> {
        let by = [1, 2, 3, 4]
            .iter()
            .map(|n| self.machines[n].member(&name(called)).expect("it is known"));
        let mut places: Vec<_> = by.map(|member| (member.addr(), member.status)).collect();
        places.dedup();
        places
    }

    fn conflicts_told_by(&self, n: usize) -> usize {
        self.outputs
            .iter()
            .filter(|(by, output)| {
                *by == n
                    && matches!(
                        output,
                        GossipOutput::Conflict(IdentityConflict::Name { .. })
                    )
            })
            .count()
    }
}

#[test]
fn a_pod_that_was_killed_has_its_name_back_at_a_new_address_within_seconds() {
    for incarnation in [0, 7] {
        let mut net = Net::formed(5);
        if incarnation > 0 {
            net.machines.insert(
                5,
                Gossip::new(
                    start(),
                    GossipSetup {
                        incarnation,
                        ..setup(5)
                    },
                ),
            );
            net.input(
                5,
                GossipInput::Join {
                    ticket: 1,
                    addrs: vec![addr(1)],
                },
            );
            net.run_for(secs(3));
        }
        net.kill(5);
        net.run_for(Duration::from_millis(100));
        net.come_as(15, 5);
        net.run_for(secs(6));
        assert_eq!(
            net.place_of(5),
            [(addr(15), MemberStatus::Alive)],
            "{}",
            net.trace.join("\n")
        );
        assert_eq!(
            net.status(15, 1),
            MemberStatus::Alive,
            "it was called back and knows the pool"
        );
    }
}

#[test]
fn one_pod_after_the_other_has_the_name() {
    let mut net = Net::formed(5);
    let mut last = 5;
    for next in [15, 16, 17] {
        net.kill(last);
        net.come_as(next, 5);
        net.run_for(secs(6));
        assert_eq!(net.place_of(5), [(addr(next), MemberStatus::Alive)]);
        last = next;
    }
    // This one dies before it is admitted; the next one is admitted.
    net.kill(last);
    net.come_as(18, 5);
    net.run_for(secs(1));
    net.kill(18);
    net.come_as(19, 5);
    net.run_for(secs(6));
    assert_eq!(net.place_of(5), [(addr(19), MemberStatus::Alive)]);
}

#[test]
fn who_is_only_cut_off_or_stands_still_keeps_its_name() {
    for cut in [true, false] {
        let mut net = Net::formed(5);
        if cut {
            net.cut_off(5);
        } else {
            net.frozen.insert(5);
        }
        net.come_as(15, 5);
        for _ in 0..5 {
            net.run_for(secs(5));
            net.try_to_join(15);
        }
        assert_eq!(
            net.place_of(5),
            [(addr(5), MemberStatus::Failed)],
            "it may still live"
        );
        net.heal();
        net.frozen.clear();
        net.run_for(secs(15));
        assert_eq!(net.place_of(5), [(addr(5), MemberStatus::Alive)]);
    }
}

#[test]
fn without_a_word_of_its_machine_a_failed_members_name_is_free_after_half_a_minute() {
    let mut net = Net::formed(5);
    net.machines.remove(&5);
    net.come_as(15, 5);
    net.run_for(secs(25));
    assert_eq!(net.place_of(5), [(addr(5), MemberStatus::Failed)]);
    net.run_for(secs(35));
    assert_eq!(net.place_of(5), [(addr(15), MemberStatus::Alive)]);
}

#[test]
fn two_living_nodes_of_one_name_are_told_of_each_other_and_a_short_outage_decides_nothing() {
    let mut net = Net::formed(5);
    net.come_as(15, 5);
    net.run_for(secs(1));
    assert!(
        net.conflicts_told_by(5) > 0
            && net.conflicts_told_by(15) > 0
            && net.conflicts_told_by(1) > 0
    );
    assert!(
        matches!(&net.outputs.iter().rfind(|(by, output)| *by == 15 && matches!(output, GossipOutput::Joined { .. })).unwrap().1,
        GossipOutput::Joined { contacted: 0, failures, .. } if failures[0].1.starts_with("node name n5 is taken"))
    );
    net.kill(5);
    for _ in 0..4 {
        net.run_for(secs(5));
        net.try_to_join(15);
    }
    assert_eq!(
        net.place_of(5),
        [(addr(5), MemberStatus::Failed)],
        "it is restarted, perhaps"
    );
    net.vacant.clear();
    net.machines.insert(5, Gossip::new(net.now, setup(5)));
    net.try_to_join(5);
    net.run_for(secs(3));
    assert_eq!(net.place_of(5), [(addr(5), MemberStatus::Alive)]);
}

#[test]
fn a_pod_may_come_back_at_its_old_address() {
    let mut net = Net::formed(5);
    net.machines.insert(
        5,
        Gossip::new(
            net.now,
            GossipSetup {
                tags: super::net::tags(15),
                ..setup(5)
            },
        ),
    );
    net.try_to_join(5);
    net.run_for(secs(3));
    assert_eq!(net.place_of(5), [(addr(5), MemberStatus::Alive)]);
    assert_eq!(
        net.machines[&1].member(&name(5)).unwrap().profile.id(),
        setup(15)
            .tags
            .get("id")
            .and_then(|id| muster_model::NodeId::parse(id).ok())
    );
}

/// Starts member 15 on a copy of the data directory of member 5.
fn start_copy(net: &mut Net) {
    let copy = GossipSetup {
        addr: addr(15),
        incarnation: 1,
        ..setup(5)
    };
    net.machines.insert(15, Gossip::new(net.now, copy));
    net.try_to_join(15);
}

#[test]
fn a_node_that_moved_is_admitted_once_its_old_address_does_not_answer() {
    for refuses in [true, false] {
        let mut net = Net::formed(5);
        net.kill(5);
        if !refuses {
            net.vacant.clear();
        }

        start_copy(&mut net);
        net.run_for(secs(1));
        assert_eq!(net.place_of(5), [(addr(15), MemberStatus::Alive)]);
        assert_eq!(net.status(15, 1), MemberStatus::Alive);
    }
}

#[test]
fn a_clone_stands_back_until_its_original_has_been_gone_for_a_minute() {
    let mut net = Net::formed(5);
    net.run_for(secs(5));
    start_copy(&mut net);
    net.run_for(secs(90));
    assert_eq!(net.place_of(5), [(addr(5), MemberStatus::Alive)]);
    assert!(
        !net.events
            .iter()
            .any(|(_, _, event)| event.member.addr() == addr(15))
    );

    // A member that has just started does not know the original.
    net.machines.insert(6, Gossip::new(net.now, setup(6)));
    net.input(
        15,
        GossipInput::Join {
            ticket: 2,
            addrs: vec![addr(6)],
        },
    );
    net.run_for(secs(1));
    assert_eq!(net.status(6, 5), MemberStatus::None);

    net.kill(5);
    for (wait, place) in [
        (30, (addr(5), MemberStatus::Failed)),
        (45, (addr(15), MemberStatus::Alive)),
    ] {
        net.run_for(secs(wait));
        net.try_to_join(15);
        net.run_for(secs(3));
        assert_eq!(net.place_of(5), [place]);
    }
}

#[test]
fn a_clone_succeeds_an_original_that_leaves_within_seconds() {
    let mut net = Net::formed(5);
    net.run_for(secs(5));
    start_copy(&mut net);
    net.run_for(secs(20));

    net.input(5, GossipInput::Leave);
    net.run_for(secs(4));
    net.try_to_join(15);
    net.run_for(secs(2));
    assert_eq!(net.place_of(5), [(addr(15), MemberStatus::Alive)]);
}

#[test]
fn an_original_that_was_cut_off_gets_its_place_back_from_its_clone() {
    let mut net = Net::formed(5);
    net.run_for(secs(5));
    start_copy(&mut net);
    net.cut_off(5);
    net.run_for(secs(20));
    assert_eq!(net.place_of(5), [(addr(15), MemberStatus::Alive)]);

    net.heal();
    net.run_for(secs(60));
    assert_eq!(net.place_of(5), [(addr(5), MemberStatus::Alive)]);

    // The operator keeps the clone, which nobody asks to join.
    net.kill(5);
    net.run_for(secs(120));
    assert_eq!(net.place_of(5), [(addr(15), MemberStatus::Alive)]);
}
