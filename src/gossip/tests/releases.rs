//! Members of a release before the previous one.

use super::net::{Net, addr, drain, machine_among, name, profile, setup, start, tags, tell};
use crate::packet::{Alive, Rumor};
use crate::{
    Gossip, GossipInput, GossipOutput, JoinFailureKind, MemberStatus, PoolSurvey, Profile,
    StreamEvent, StreamId, SurveyStep, SurveyedPool, Tags,
};
use muster_model::Machine;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn older_tags(n: usize) -> Tags {
    let mut tags = tags(n).as_map().clone();
    tags.insert("build".to_owned(), "1.10.11:0.5.0".to_owned());
    Tags::parse(tags).unwrap()
}

fn older_profile(n: usize) -> Arc<Profile> {
    Arc::new(Profile {
        tags: older_tags(n),
        ..Profile::clone(&profile(n))
    })
}

fn older_alive(n: usize, incarnation: u64) -> Vec<Rumor> {
    vec![Rumor::Alive(Alive {
        profile: older_profile(n),
        incarnation,
    })]
}

/// Strangers, of whom the last is older.
fn net_of(members: usize) -> Net {
    let mut net = Net::strangers(members);
    let mut older = setup(members);
    older.tags = older_tags(members);
    net.machines.insert(members, Gossip::new(start(), older));
    net
}

fn join(net: &mut Net, joiner: usize, target: usize) -> Vec<JoinFailureKind> {
    net.input(
        joiner,
        GossipInput::Join {
            ticket: 1,
            addrs: vec![addr(target)],
        },
    );
    net.run_for(SECOND);

    let mut outputs = net.outputs.iter().rev();
    let kinds = outputs.find_map(|(_, output)| match output {
        GossipOutput::Joined { kinds, .. } => Some(kinds.values().copied().collect()),
        _ => None,
    });
    kinds.unwrap()
}

fn survey(listener: &mut Gossip, surveyor: usize) -> Option<SurveyedPool> {
    let id = StreamId::Accepted(1);
    listener.handle(
        start(),
        GossipInput::Stream {
            id,
            event: StreamEvent::Opened,
        },
    );

    let mut survey = PoolSurvey::new(name(surveyor));
    let mut next = Some(survey.opening());
    while let Some(frame) = next.take() {
        listener.handle(
            start(),
            GossipInput::Stream {
                id,
                event: StreamEvent::Frame(frame.into()),
            },
        );
        for output in drain(listener) {
            let GossipOutput::StreamSend { frame, .. } = output else {
                continue;
            };
            match survey.handle(&frame) {
                SurveyStep::Send(frame) => next = Some(frame),
                SurveyStep::Read => {}
                SurveyStep::Done(pool) => return pool,
            }
        }
    }
    panic!("the listener has fallen silent")
}

#[test]
fn neither_side_joins_the_other() {
    for (joiner, target) in [(1, 2), (2, 1)] {
        let mut net = net_of(2);

        assert_eq!(
            join(&mut net, joiner, target),
            [JoinFailureKind::OtherVersions]
        );
        assert!(
            net.machines
                .values()
                .all(|machine| machine.members().count() == 1)
        );
        assert!(
            net.trace
                .iter()
                .any(|line| line.contains("n1: member 'n2' at 10.0.0.2:8301 runs release 0.5.0"))
        );
    }
}

#[test]
fn the_wan_pool_admits_it() {
    let mut net = net_of(2);
    for machine in net.machines.values_mut() {
        machine.setup.datacenter = None;
    }

    assert_eq!(join(&mut net, 2, 1), []);
    assert_eq!(net.status(1, 2), MemberStatus::Alive);
}

#[test]
fn only_a_supported_member_brings_it_in() {
    let mut machine = machine_among(1, &[2]);

    tell(&mut machine, start(), 3, older_alive(3, 1));
    assert!(machine.member(&name(3)).is_none());

    tell(&mut machine, start(), 2, older_alive(3, 1));
    tell(&mut machine, start(), 3, older_alive(4, 1));
    assert!(machine.member(&name(3)).is_some() && machine.member(&name(4)).is_none());

    // From now on its own word counts.
    tell(&mut machine, start(), 3, older_alive(3, 2));
    assert_eq!(machine.member(&name(3)).unwrap().incarnation, 2);

    // A member that goes back to such a release is new.
    tell(&mut machine, start(), 9, older_alive(2, 5));
    assert!(
        machine
            .member(&name(2))
            .unwrap()
            .profile
            .unsupported()
            .is_none()
    );
}

#[test]
fn one_that_is_in_the_pool_is_learned_by_a_joiner_and_returns_after_a_partition() {
    let mut net = net_of(3);
    net.machines
        .get_mut(&1)
        .unwrap()
        .acquaint(start(), [(older_profile(3), 0)]);
    net.machines
        .get_mut(&3)
        .unwrap()
        .acquaint(start(), [(profile(1), 0)]);

    assert_eq!(join(&mut net, 2, 1), []);
    assert_eq!(net.status(2, 3), MemberStatus::Alive);

    net.machines.remove(&1);
    net.run_for(10 * SECOND);
    net.cut_off(3);
    net.run_for(60 * SECOND);
    assert_eq!(net.status(2, 3), MemberStatus::Failed);

    net.heal();
    assert_eq!(join(&mut net, 3, 2), []);
    assert_eq!(net.status(2, 3), MemberStatus::Alive);
}

#[test]
fn a_survey_names_the_live_ones_except_the_surveyor_and_changes_nothing() {
    let listener = || {
        let mut machine = machine_among(1, &[2]);
        machine.acquaint(start(), [(older_profile(3), 0)]);
        machine
    };

    let mut asked = listener();
    let pool = survey(&mut asked, 9).unwrap();
    assert_eq!(pool.unsupported, [older_profile(3).unsupported().unwrap()]);
    assert!(pool.has_others && pool.listener == profile(1));
    assert!(asked.members().eq(listener().members()));

    assert_eq!(survey(&mut listener(), 3).unwrap().unsupported, []);
    assert!(!survey(&mut machine_among(1, &[2]), 2).unwrap().has_others);
}

#[test]
fn a_survey_of_something_else_ends_without_a_result() {
    assert_eq!(
        PoolSurvey::new(name(1)).handle(b"HTTP/1.1 400"),
        SurveyStep::Done(None)
    );
}

#[test]
fn an_older_member_from_before_a_restart_returns_without_a_witness() {
    for (remembered, is_admitted) in [(addr(2), true), (addr(7), false)] {
        let mut net = net_of(2);
        let restarted = net.machines.get_mut(&1).unwrap();
        restarted.tolerate([(name(2), remembered)].into());

        assert_eq!(join(&mut net, 1, 2).is_empty(), is_admitted);
        assert_eq!(net.machines[&1].member(&name(2)).is_some(), is_admitted);
    }
}
