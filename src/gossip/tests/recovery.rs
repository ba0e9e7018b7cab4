//! A server returns that has missed a recovery.

use super::net::{addr, claim, machine_among, packets, profile, start, status, tell};
use crate::packet::{Alive, ClaimKind, Rumor};
use crate::{CLUSTER_TAG, EPOCH_TAG, Gossip, GossipOutput, MemberStatus, Profile, Tags};

const SURVIVOR: usize = 1;
const RETURNING: usize = 2;
const CLIENT: usize = 4;

fn server(n: usize, incarnation: u64, epoch: u64) -> Rumor {
    let mut tags = profile(n).tags.as_map().clone();
    tags.insert("role".to_owned(), "consul".to_owned());
    tags.insert(CLUSTER_TAG.to_owned(), format!("{:016x}", 0xa));
    tags.insert(EPOCH_TAG.to_owned(), epoch.to_string());

    let profile = Profile {
        tags: Tags::parse(tags).unwrap(),
        ..Profile::clone(&profile(n))
    };
    Rumor::Alive(Alive {
        profile: profile.into(),
        incarnation,
    })
}

fn sent_to_returning(outputs: &[GossipOutput]) -> Vec<Rumor> {
    let sent = packets(outputs).into_iter();
    sent.filter(|(to, _)| *to == addr(RETURNING))
        .flat_map(|(_, packet)| packet.rumors)
        .collect()
}

fn epoch_of_survivor(machine: &Gossip) -> Option<String> {
    let member = machine.member(&profile(SURVIVOR).name)?;
    member.profile.tags.get(EPOCH_TAG).map(str::to_owned)
}

#[test]
fn the_only_agent_that_knows_tells_it_although_the_survivor_has_failed() {
    let failure = claim(ClaimKind::Failed, SURVIVOR, 5, 5);

    let mut client = machine_among(CLIENT, &[5]);
    tell(
        &mut client,
        start(),
        5,
        vec![server(SURVIVOR, 5, 1), failure.clone()],
    );
    let outputs = tell(&mut client, start(), 5, vec![server(RETURNING, 1, 0)]);

    // The others have only heard that it failed.
    let mut returning = machine_among(RETURNING, &[CLIENT, 5]);
    tell(
        &mut returning,
        start(),
        5,
        vec![server(SURVIVOR, 2, 0), failure],
    );
    tell(&mut returning, start(), CLIENT, sent_to_returning(&outputs));

    assert_eq!(epoch_of_survivor(&returning).as_deref(), Some("1"));
    assert_eq!(status(&returning, SURVIVOR), MemberStatus::Failed);
}

#[test]
fn a_server_of_the_latest_epoch_is_told_nothing() {
    let mut client = machine_among(CLIENT, &[5]);
    tell(&mut client, start(), 5, vec![server(SURVIVOR, 5, 1)]);

    let outputs = tell(&mut client, start(), 5, vec![server(RETURNING, 1, 1)]);
    assert_eq!(sent_to_returning(&outputs), []);
}
