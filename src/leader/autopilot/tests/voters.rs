//! Voter changes when servers fail and are replaced.

use super::{FRESH, Leader, STABLE, id};
use crate::autopilot::{
    CONFIRMATION, ConfigurationStep, DEAD_GRACE, RemovalReason, ServerCondition, UNKNOWN_GRACE,
};
use muster_gossip::MemberStatus;
use muster_model::VoterSets;

#[test]
fn a_change_left_half_made_is_finished_before_anything_else_and_both_majorities_count_until_then() {
    let mut leader = Leader::settled(3);
    leader.joins(4);
    let mut snapshot = leader.snapshot();
    snapshot.voter_sets = VoterSets::new(vec![[1, 2, 3].map(id).into(), [1, 2].map(id).into()]);
    assert_eq!(
        leader
            .autopilot
            .look(leader.now, &snapshot, &leader.settings),
        Some(ConfigurationStep::Finish)
    );
    let report = leader.autopilot.report(leader.now, &snapshot);
    assert_eq!(
        (report.condition, report.failure_tolerance),
        (ServerCondition::Healthy, 0),
        "the death of server 2 would stop every write"
    );
}

#[test]
fn a_replacement_gets_the_vote_of_the_failed_server_it_came_for() {
    let mut leader = Leader::settled(3);
    leader.settings.min_quorum = 3;
    leader.dies(3);
    leader.joins(4);
    let step = leader.look().unwrap();
    leader.carry_out(&step);
    assert_eq!(leader.look(), None);
    assert_eq!(
        leader.after(STABLE),
        Some(ConfigurationStep::Replace {
            gone: id(3),
            id: id(4)
        })
    );
    leader.carry_out(&ConfigurationStep::Replace {
        gone: id(3),
        id: id(4),
    });
    assert_eq!(leader.look(), None);
    leader.pool.get_mut(&3).unwrap().status = MemberStatus::Alive;
    assert!(
        matches!(leader.look(), Some(ConfigurationStep::Add { id: back, .. }) if back == id(3)),
        "it is taken in again when it comes back"
    );
}

#[test]
fn a_machine_that_is_back_under_its_name_with_an_empty_disk_takes_its_former_vote() {
    let mut leader = Leader::settled(3);
    let former = leader.pool.remove(&3).unwrap();
    leader.joins(9);
    leader.pool.get_mut(&9).unwrap().name = former.name;
    assert!(
        !matches!(leader.look(), Some(ConfigurationStep::Remove { .. })),
        "the former one still answers"
    );
    leader.raft_members.get_mut(&3).unwrap().contact = None;
    assert_eq!(
        leader.look(),
        Some(ConfigurationStep::Remove {
            id: id(3),
            why: RemovalReason::Replaced
        })
    );
}

#[test]
fn two_dead_of_five_are_replaced_one_by_one() {
    let mut leader = Leader::settled(5);
    for (dead, new) in [(4, 6), (5, 7)] {
        leader.dies(dead);
        leader.joins(new);
    }
    let mut steps = Vec::new();
    for _ in 0..3 {
        while let Some(step) = leader.look() {
            leader.carry_out(&step);
            steps.push(step);
        }
        leader.now += STABLE;
    }
    assert_eq!(
        steps[2..],
        [
            ConfigurationStep::Replace {
                gone: id(4),
                id: id(6)
            },
            ConfigurationStep::Replace {
                gone: id(5),
                id: id(7)
            }
        ]
    );
}

#[test]
fn a_failed_server_keeps_its_vote_beside_its_replacement_if_it_answers_or_its_operator_says_so() {
    let promoted = |change: fn(&mut Leader)| {
        let mut leader = Leader::settled(3);
        leader.dies(3);
        change(&mut leader);
        leader.joins(4);
        let step = leader.look().unwrap();
        leader.carry_out(&step);
        leader.look();
        leader.after(STABLE)
    };
    assert_eq!(
        promoted(|leader| leader.settings.cleanup_dead_servers = false),
        Some(ConfigurationStep::Promote { id: id(4) })
    );
    assert_eq!(
        promoted(|leader| leader.settings.min_quorum = 4),
        Some(ConfigurationStep::Promote { id: id(4) }),
        "there are too few as it is"
    );
    assert_eq!(
        promoted(|leader| leader.raft_members.get_mut(&3).unwrap().contact = FRESH),
        Some(ConfigurationStep::Promote { id: id(4) })
    );
}

#[test]
fn of_an_even_number_of_voters_a_failed_one_goes_as_soon_as_that_is_certain() {
    let mut leader = Leader::settled(4);
    leader.dies(4);
    assert_eq!(
        (leader.look(), leader.after(CONFIRMATION / 2)),
        (None, None)
    );
    let step = leader.after(CONFIRMATION / 2).unwrap();
    assert_eq!(
        step,
        ConfigurationStep::Remove {
            id: id(4),
            why: RemovalReason::Failed
        }
    );
    leader.carry_out(&step);
    leader.dies(3);
    leader.look();
    assert_eq!(
        leader.after(CONFIRMATION),
        None,
        "of three voters two must live, with it and without"
    );
    assert_eq!(
        leader.after(DEAD_GRACE),
        Some(ConfigurationStep::Remove {
            id: id(3),
            why: RemovalReason::Failed
        })
    );
}

#[test]
fn on_the_minoritys_side_nobody_gets_or_loses_a_vote() {
    let mut leader = Leader::settled(4);
    leader.joins(5);
    let step = leader.look().unwrap();
    leader.carry_out(&step);
    leader.dies(3);
    leader.dies(4);
    leader.look();
    // Servers 1, 2 and 5 would be three of four, but 1 and 2 cannot commit that.
    assert_eq!(
        (leader.after(STABLE), leader.after(UNKNOWN_GRACE)),
        (None, None)
    );
}
