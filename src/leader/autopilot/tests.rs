//! Feeds snapshots to autopilot and applies its steps to a model of the Raft configuration.

mod voters;

use super::{
    Autopilot, ClusterSnapshot, ConfigurationStep, DEAD_GRACE, FailedVotes, ObservedServer,
    PooledServer, RaftMember, RemovalReason, ServerCondition, UNKNOWN_GRACE, can_spare,
};
use muster_gossip::{Doubt, Member, MemberStatus, Profile, Tags, Versions};
use muster_model::{
    Datacenter, FormatLevel, Instant, NodeId, NodeName, Suffrage, Timestamp, VoterSets, majority,
};
use muster_state::autopilot::AutopilotSettings;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const STABLE: Duration = Duration::from_secs(10);
const FRESH: Option<Duration> = Some(Duration::from_millis(50));

fn id(n: u128) -> NodeId {
    NodeId::from_u128(n)
}

fn name(n: u128) -> NodeName {
    NodeName::parse(&format!("s{n}")).unwrap()
}

fn pooled(n: u128, status: MemberStatus) -> PooledServer {
    let addr = format!("10.0.0.{n}:8300").parse().unwrap();
    let (version, desired, format) = ("1.10.11".to_owned(), Suffrage::Voter, FormatLevel::FIRST);
    PooledServer {
        id: id(n),
        name: name(n),
        addr,
        status,
        version,
        desired,
        format,
    }
}

fn raft_member(n: u128, suffrage: Suffrage, contact: Option<Duration>) -> RaftMember {
    RaftMember {
        id: id(n),
        name: name(n),
        addr: format!("10.0.0.{n}:8300").parse().unwrap(),
        suffrage,
        contact,
        matched: contact.map(|_| 100),
    }
}

fn settings() -> AutopilotSettings {
    AutopilotSettings {
        cleanup_dead_servers: true,
        last_contact_threshold: Duration::from_millis(200),
        max_trailing_logs: 250,
        server_stabilization_time: STABLE,
        ..AutopilotSettings::default()
    }
}

/// A leader, server 1, and what it sees.
struct Leader {
    autopilot: Autopilot,
    now: Instant,
    pool: BTreeMap<u128, PooledServer>,
    raft_members: BTreeMap<u128, RaftMember>,
    settings: AutopilotSettings,
}

impl Leader {
    /// A long-established leader of `voters` servers.
    fn settled(voters: u128) -> Leader {
        let mut leader = Leader::new(voters);
        assert_eq!(leader.look(), None);
        leader.now += STABLE * 2;
        assert_eq!(leader.look(), None);
        leader
    }

    fn new(voters: u128) -> Leader {
        let pool = (1..=voters)
            .map(|n| (n, pooled(n, MemberStatus::Alive)))
            .collect();
        let raft_members = (1..=voters)
            .map(|n| (n, raft_member(n, Suffrage::Voter, FRESH)))
            .collect();
        Leader {
            autopilot: Autopilot::new(FailedVotes::GoAtOnce),
            now: Instant::from_nanos(1),
            pool,
            raft_members,
            settings: settings(),
        }
    }

    fn snapshot(&self) -> ClusterSnapshot {
        let voters = self
            .raft_members
            .values()
            .filter(|raft_member| raft_member.suffrage == Suffrage::Voter)
            .map(|raft_member| raft_member.id)
            .collect();
        let (pool, raft_members) = (
            self.pool.values().cloned().collect(),
            self.raft_members.values().cloned().collect(),
        );
        ClusterSnapshot::join(
            id(1),
            (100, 7),
            pool,
            raft_members,
            VoterSets::uniform(voters),
        )
    }

    fn look(&mut self) -> Option<ConfigurationStep> {
        let snapshot = self.snapshot();
        self.autopilot.look(self.now, &snapshot, &self.settings)
    }

    fn after(&mut self, wait: Duration) -> Option<ConfigurationStep> {
        self.now += wait;
        self.look()
    }

    /// Kills a server: it is failed in gossip and silent in Raft.
    fn dies(&mut self, n: u128) {
        self.pool.get_mut(&n).unwrap().status = MemberStatus::Failed;
        self.raft_members.get_mut(&n).unwrap().contact = Some(Duration::from_secs(30));
    }

    fn joins(&mut self, n: u128) {
        self.pool.insert(n, pooled(n, MemberStatus::Alive));
    }

    fn carry_out(&mut self, step: &ConfigurationStep) {
        let key = |id: &NodeId| id.as_u128();
        match step {
            ConfigurationStep::Add { id, .. } => drop(
                self.raft_members
                    .insert(key(id), raft_member(key(id), Suffrage::NonVoter, FRESH)),
            ),
            ConfigurationStep::Correct { id, name, addr } => {
                let raft_member = self.raft_members.get_mut(&key(id)).unwrap();
                (raft_member.name, raft_member.addr) = (name.clone(), *addr);
            }
            ConfigurationStep::Promote { id } => {
                self.raft_members.get_mut(&key(id)).unwrap().suffrage = Suffrage::Voter
            }
            ConfigurationStep::Replace { gone, id } => {
                self.raft_members.get_mut(&key(id)).unwrap().suffrage = Suffrage::Voter;
                self.raft_members.remove(&key(gone));
            }
            ConfigurationStep::Finish => unreachable!("no change is left half made here"),
            ConfigurationStep::Demote { id } => {
                self.raft_members.get_mut(&key(id)).unwrap().suffrage = Suffrage::NonVoter
            }
            ConfigurationStep::Remove { id, .. } => drop(self.raft_members.remove(&key(id))),
        }
    }
}

#[test]
fn a_new_server_is_taken_in_and_votes_once_it_has_been_healthy_for_long_enough() {
    let mut leader = Leader::settled(3);
    leader.joins(4);
    let step = leader.look().unwrap();
    assert_eq!(
        step,
        ConfigurationStep::Add {
            id: id(4),
            name: name(4),
            addr: "10.0.0.4:8300".parse().unwrap()
        }
    );
    leader.carry_out(&step);
    assert_eq!(leader.look(), None);
    assert_eq!(leader.after(STABLE / 2), None);
    leader.raft_members.get_mut(&4).unwrap().contact = Some(Duration::from_secs(1));
    assert_eq!(leader.after(STABLE / 2), None);
    leader.raft_members.get_mut(&4).unwrap().contact = FRESH;
    assert_eq!(leader.look(), None, "its time begins again after a lapse");
    assert_eq!(
        leader.after(STABLE),
        Some(ConfigurationStep::Promote { id: id(4) })
    );
}

#[test]
fn while_the_cluster_is_forming_health_alone_counts() {
    let mut leader = Leader::new(1);
    leader.joins(2);
    let step = leader.look().unwrap();
    leader.carry_out(&step);
    leader.raft_members.get_mut(&2).unwrap().matched = None;
    assert_eq!(leader.look(), None, "it holds nothing yet");
    leader.raft_members.get_mut(&2).unwrap().matched = Some(99);
    assert_eq!(
        leader.look(),
        None,
        "it is healthy, but stuck an entry behind"
    );
    leader.raft_members.get_mut(&2).unwrap().matched = Some(100);
    assert_eq!(
        leader.look(),
        Some(ConfigurationStep::Promote { id: id(2) })
    );
}

#[test]
fn a_server_too_far_behind_does_not_vote() {
    let mut leader = Leader::settled(1);
    leader.joins(2);
    let step = leader.look().unwrap();
    leader.carry_out(&step);
    leader.settings.max_trailing_logs = 5;
    leader.raft_members.get_mut(&2).unwrap().matched = Some(94);
    assert_eq!((leader.look(), leader.after(STABLE)), (None, None));
    leader.raft_members.get_mut(&2).unwrap().matched = Some(95);
    assert_eq!((leader.look(), leader.after(STABLE)), (None, None));
    leader.raft_members.get_mut(&2).unwrap().matched = Some(100);
    assert_eq!(
        leader.look(),
        Some(ConfigurationStep::Promote { id: id(2) })
    );
}

#[test]
fn a_read_replica_never_votes_and_a_voter_that_became_one_no_longer() {
    let mut leader = Leader::settled(3);
    leader.joins(4);
    leader.pool.get_mut(&4).unwrap().desired = Suffrage::NonVoter;
    let step = leader.look().unwrap();
    leader.carry_out(&step);
    assert_eq!((leader.look(), leader.after(STABLE * 2)), (None, None));
    leader.pool.get_mut(&3).unwrap().desired = Suffrage::NonVoter;
    assert_eq!(leader.look(), Some(ConfigurationStep::Demote { id: id(3) }));
}

#[test]
fn a_dead_server_is_removed_after_a_grace_and_not_if_it_comes_back() {
    let mut leader = Leader::settled(3);
    leader.dies(3);
    assert_eq!((leader.look(), leader.after(DEAD_GRACE / 2)), (None, None));
    leader.pool.get_mut(&3).unwrap().status = MemberStatus::Alive;
    assert_eq!(leader.after(DEAD_GRACE), None);
    leader.pool.get_mut(&3).unwrap().status = MemberStatus::Failed;
    assert_eq!(
        (
            leader.look(),
            leader.after(DEAD_GRACE - Duration::from_nanos(1))
        ),
        (None, None)
    );
    assert_eq!(
        leader.after(Duration::from_nanos(1)),
        Some(ConfigurationStep::Remove {
            id: id(3),
            why: RemovalReason::Failed
        })
    );
}

#[test]
fn a_server_that_answers_raft_is_not_dead_whatever_gossip_says() {
    let mut leader = Leader::settled(3);
    leader.pool.get_mut(&3).unwrap().status = MemberStatus::Failed;
    assert_eq!((leader.look(), leader.after(DEAD_GRACE * 2)), (None, None));
}

#[test]
fn cleaning_up_stops_at_a_minority_at_min_quorum_and_when_it_is_off() {
    let mut leader = Leader::settled(4);
    leader.dies(3);
    leader.dies(4);
    assert_eq!(
        (leader.look(), leader.after(DEAD_GRACE)),
        (None, None),
        "two of four are no minority"
    );

    let mut leader = Leader::settled(3);
    leader.settings.min_quorum = 3;
    leader.dies(3);
    assert_eq!((leader.look(), leader.after(DEAD_GRACE)), (None, None));
    leader.settings.min_quorum = 2;
    leader.settings.cleanup_dead_servers = false;
    assert_eq!(leader.look(), None);
    leader.settings.cleanup_dead_servers = true;
    assert_eq!(
        leader.look(),
        Some(ConfigurationStep::Remove {
            id: id(3),
            why: RemovalReason::Failed
        })
    );
}

#[test]
fn two_dead_of_five_go_one_by_one() {
    let mut leader = Leader::settled(5);
    leader.dies(4);
    leader.look();
    leader.now += Duration::from_secs(1);
    leader.dies(2);
    assert_eq!(leader.look(), None);
    let mut gone = Vec::new();
    while let Some(step) = leader.after(DEAD_GRACE) {
        leader.carry_out(&step);
        gone.push(step);
    }
    assert_eq!(
        gone,
        [
            ConfigurationStep::Remove {
                id: id(4),
                why: RemovalReason::Failed
            },
            ConfigurationStep::Remove {
                id: id(2),
                why: RemovalReason::Failed
            }
        ]
    );
}

#[test]
fn a_seat_the_pool_does_not_know_goes_after_a_longer_grace() {
    let mut leader = Leader::settled(3);
    leader.pool.remove(&3);
    leader.raft_members.get_mut(&3).unwrap().contact = None;
    assert_eq!((leader.look(), leader.after(DEAD_GRACE)), (None, None));
    assert_eq!(
        leader.after(UNKNOWN_GRACE),
        Some(ConfigurationStep::Remove {
            id: id(3),
            why: RemovalReason::Unknown
        })
    );
}

#[test]
fn a_server_that_left_is_removed_at_once() {
    let mut leader = Leader::settled(3);
    leader.settings.min_quorum = 3;
    leader.pool.get_mut(&2).unwrap().status = MemberStatus::Leaving;
    assert_eq!(leader.look(), None);
    leader.pool.get_mut(&2).unwrap().status = MemberStatus::Left;
    assert_eq!(
        leader.look(),
        Some(ConfigurationStep::Remove {
            id: id(2),
            why: RemovalReason::Left
        })
    );
    leader.pool.get_mut(&1).unwrap().status = MemberStatus::Left;
    leader.pool.get_mut(&2).unwrap().status = MemberStatus::Alive;
    assert_eq!(leader.look(), None, "the leader does not remove itself");
}

#[test]
fn a_machine_that_was_set_up_again_takes_the_place_of_its_former_self() {
    let mut leader = Leader::settled(3);
    leader.dies(3);
    leader.joins(9);
    leader.pool.get_mut(&9).unwrap().addr = "10.0.0.3:8300".parse().unwrap();
    let step = leader.look().unwrap();
    assert_eq!(
        step,
        ConfigurationStep::Remove {
            id: id(3),
            why: RemovalReason::Replaced
        }
    );
    leader.carry_out(&step);
    assert!(
        matches!(leader.look(), Some(ConfigurationStep::Add { id: added, .. }) if added == id(9))
    );
}

#[test]
fn two_living_servers_with_one_address_change_nothing() {
    let mut leader = Leader::settled(3);
    leader.joins(9);
    leader.pool.get_mut(&9).unwrap().addr = "10.0.0.3:8300".parse().unwrap();
    assert_eq!(leader.look(), None);
}

#[test]
fn a_server_that_moved_is_followed() {
    let mut leader = Leader::settled(3);
    let addr = "10.1.1.1:8300".parse().unwrap();
    leader.pool.get_mut(&2).unwrap().addr = addr;
    let step = leader.look().unwrap();
    assert_eq!(
        step,
        ConfigurationStep::Correct {
            id: id(2),
            name: name(2),
            addr
        }
    );
    leader.carry_out(&step);
    assert_eq!(leader.look(), None);
}

#[test]
fn the_report_says_who_is_well_and_how_many_may_fail() {
    let mut leader = Leader::settled(5);
    leader.dies(5);
    leader.look();
    leader.now += Duration::from_secs(4);
    let report = leader.autopilot.report(leader.now, &leader.snapshot());
    assert_eq!(
        (report.condition, report.failure_tolerance),
        (ServerCondition::Unhealthy, 1)
    );
    let health = report.to_health(Timestamp::from_unix_nanos(1_000_000_000_000));
    let reported: Vec<_> = health
        .servers
        .iter()
        .map(|s| (s.name.as_str(), s.healthy, s.leader, s.serf_status.as_str()))
        .collect();
    assert_eq!(reported[0], ("s1", true, true, "alive"));
    assert_eq!(reported[4], ("s5", false, false, "failed"));
    assert_eq!(
        (
            health.servers[4].stable_since.as_str(),
            health.servers[4].last_contact.as_str()
        ),
        ("1970-01-01T00:16:36Z", "30s")
    );
    let state = report.to_state(Timestamp::default());
    assert_eq!(
        (state.leader.clone(), state.voters.len()),
        (id(1).to_string(), 5)
    );
    assert_eq!(state.servers[&id(1).to_string()].status, "leader");
}

#[test]
fn a_members_tags_tell_whether_it_is_a_server() {
    let tagged = |pairs: &[(&str, &str)]| {
        let pairs = pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        let profile = Profile {
            name: name(2),
            addr: "10.0.0.2:8301".parse().unwrap(),
            tags: Tags::parse(pairs).unwrap(),
            versions: Versions::OURS,
        };
        Member {
            profile: Arc::new(profile),
            status: MemberStatus::Alive,
            doubt: Doubt::Trusted,
            incarnation: 1,
        }
    };
    let (dc, id_text) = (Datacenter::parse("dc1").unwrap(), id(2).to_string());
    let server = [
        ("role", "consul"),
        ("dc", "dc1"),
        ("id", &id_text),
        ("port", "8300"),
        ("build", "1.10.11:0.1.0"),
    ];
    assert_eq!(
        PooledServer::of(&tagged(&server), &dc),
        Some(pooled(2, MemberStatus::Alive))
    );
    let replica = [&server[..], &[("read_replica", "1")]].concat();
    assert_eq!(
        PooledServer::of(&tagged(&replica), &dc).unwrap().desired,
        Suffrage::NonVoter
    );
    for (key, value) in [
        ("role", "node"),
        ("dc", "dc2"),
        ("id", "x"),
        ("port", "0"),
        ("port", "70000"),
    ] {
        let mut wrong = server;
        wrong
            .iter_mut()
            .filter(|pair| pair.0 == key)
            .for_each(|pair| pair.1 = value);
        assert_eq!(
            PooledServer::of(&tagged(&wrong), &dc),
            None,
            "{key}={value}"
        );
    }
}

fn any_status() -> impl Strategy<Value = Option<MemberStatus>> {
    prop_oneof![
        3 => Just(Some(MemberStatus::Alive)),
        2 => Just(Some(MemberStatus::Failed)),
        1 => Just(Some(MemberStatus::Leaving)),
        1 => Just(Some(MemberStatus::Left)),
        1 => Just(None),
    ]
}

#[derive(Debug, Clone)]
struct Fate {
    status: Option<MemberStatus>,
    suffrage: Option<Suffrage>,
    contact: Option<u64>,
    replica: bool,
    wait: u64,
}

fn any_fate() -> impl Strategy<Value = Fate> {
    let suffrage = prop_oneof![3 => Just(Some(Suffrage::Voter)), 1 => Just(Some(Suffrage::NonVoter)), 1 => Just(None)];
    let contact = prop_oneof![3 => Just(Some(50)), 1 => Just(Some(900)), 2 => Just(Some(60_000)), 1 => Just(None)];
    (
        any_status(),
        suffrage,
        contact,
        prop::bool::weighted(0.2),
        0u64..700,
    )
        .prop_map(|(status, suffrage, contact, replica, wait)| Fate {
            status,
            suffrage,
            contact,
            replica,
            wait,
        })
}

fn lives(leader: &Leader, n: u128) -> bool {
    let received = leader
        .raft_members
        .get(&n)
        .and_then(|raft_member| raft_member.contact)
        .is_some_and(|contact| contact <= Duration::from_secs(1));
    n == 1
        || (received
            && leader
                .pool
                .get(&n)
                .is_some_and(|pooled| pooled.status == MemberStatus::Alive))
}

proptest! {
    /// No step loses quorum, violates `min_quorum` (except for a leave), promotes an ineligible server or touches the
    /// leader, and the steps terminate.
    #[test]
    fn no_step_costs_the_quorum(
        rounds in prop::collection::vec(prop::collection::vec(any_fate(), 6), 1..5),
        min_quorum in 0u32..5,
    ) {
        let mut leader = Leader::new(1);
        leader.settings.min_quorum = min_quorum;
        for fates in rounds {
            for (n, fate) in (2u128..).zip(&fates) {
                leader.pool.remove(&n);
                if let Some(status) = fate.status {
                    let desired = if fate.replica { Suffrage::NonVoter } else { Suffrage::Voter };
                    leader.pool.insert(n, PooledServer { desired, ..pooled(n, status) });
                }
                leader.raft_members.remove(&n);
                if let Some(suffrage) = fate.suffrage {
                    leader.raft_members.insert(n, raft_member(n, suffrage, fate.contact.map(Duration::from_millis)));
                }
                leader.now += Duration::from_secs(fate.wait);
                leader.look();
            }
            let mut steps = 0;
            while let Some(step) = leader.look() {
                steps += 1;
                prop_assert!(steps <= 40, "no end: {step:?}");
                let voters: Vec<u128> = leader.raft_members.values().filter(|s| s.suffrage == Suffrage::Voter).map(|s| s.id.as_u128()).collect();
                match &step {
                    ConfigurationStep::Remove { id, .. } | ConfigurationStep::Demote { id } if voters.contains(&id.as_u128()) => {
                        let rest: Vec<u128> = voters.iter().copied().filter(|n| *n != id.as_u128()).collect();
                        let living = rest.iter().filter(|n| lives(&leader, **n)).count();
                        prop_assert!(living >= majority(rest.len()), "{step:?} leaves {living} of {rest:?}");
                        if let ConfigurationStep::Remove { why: RemovalReason::Failed | RemovalReason::Unknown, .. } = &step {
                            prop_assert!(rest.len() >= min_quorum as usize);
                            prop_assert!(!lives(&leader, id.as_u128()));
                        }
                        prop_assert_ne!(id.as_u128(), 1);
                    }
                    ConfigurationStep::Promote { id } => {
                        let server = &leader.pool[&id.as_u128()];
                        prop_assert_eq!((server.status, server.desired), (MemberStatus::Alive, Suffrage::Voter));
                        prop_assert!(lives(&leader, id.as_u128()));
                    }
                    ConfigurationStep::Replace { gone, id } => {
                        let after = voters.iter().filter(|n| **n != gone.as_u128()).chain([&id.as_u128()]).filter(|n| lives(&leader, **n)).count();
                        prop_assert!(after >= majority(voters.len()), "{step:?} leaves {after} of {}", voters.len());
                        prop_assert!(voters.contains(&gone.as_u128()) && !lives(&leader, gone.as_u128()) && lives(&leader, id.as_u128()));
                    }
                    ConfigurationStep::Remove { .. } | ConfigurationStep::Demote { .. } | ConfigurationStep::Add { .. } | ConfigurationStep::Correct { .. } | ConfigurationStep::Finish => {}
                }
                leader.carry_out(&step);
            }
        }
    }
}

#[test]
fn a_voter_can_be_spared_only_while_the_others_are_a_living_majority() {
    let mut leader = Leader::settled(3);
    assert!(can_spare(&leader.snapshot(), id(3), &leader.settings));
    leader.dies(2);
    assert!(can_spare(&leader.snapshot(), id(2), &leader.settings));
    assert!(
        !can_spare(&leader.snapshot(), id(3), &leader.settings),
        "one of two would be left"
    );
    let stranger = ObservedServer {
        pooled: None,
        raft_member: None,
    };
    assert!(!stranger.votes());
    assert!(
        can_spare(&leader.snapshot(), id(77), &leader.settings),
        "who has no vote costs none"
    );
}

/// Server `n` announces that it supports `level`.
fn reads(leader: &mut Leader, n: u128, level: u8) {
    leader.pool.get_mut(&n).unwrap().format = FormatLevel::new(level);
}

#[test]
fn the_format_level_that_all_read_is_that_of_the_oldest_failed_or_unknown_ones_too() {
    let mut leader = Leader::settled(3);
    (1..=3).for_each(|n| reads(&mut leader, n, 2));
    assert_eq!(leader.snapshot().read_by_all(), FormatLevel::new(2));
    reads(&mut leader, 3, 1);
    leader.dies(3);
    assert_eq!(
        leader.snapshot().read_by_all(),
        FormatLevel::new(1),
        "it will come back as it was"
    );
    leader.pool.remove(&3);
    assert_eq!(
        leader.snapshot().read_by_all(),
        FormatLevel::FIRST,
        "nobody knows what it reads"
    );
    leader.raft_members.remove(&3);
    assert_eq!(leader.snapshot().read_by_all(), FormatLevel::new(2));
    leader.joins(4);
    assert_eq!(
        leader.snapshot().read_by_all(),
        FormatLevel::FIRST,
        "it is about to be taken in"
    );
    leader.pool.get_mut(&4).unwrap().status = MemberStatus::Left;
    assert_eq!(
        leader.snapshot().read_by_all(),
        FormatLevel::new(2),
        "it has to ask again"
    );
}

#[test]
fn a_server_that_reads_less_than_the_level_in_force_is_not_taken_in() {
    let mut leader = Leader::settled(3);
    (1..=3).for_each(|n| reads(&mut leader, n, 1));
    leader.joins(4);
    let snapshot = ClusterSnapshot {
        format: FormatLevel::new(1),
        ..leader.snapshot()
    };
    assert_eq!(
        leader
            .autopilot
            .look(leader.now, &snapshot, &leader.settings),
        None
    );
    assert_eq!(
        snapshot.outdated().map(|(id, _)| id).collect::<Vec<_>>(),
        [id(4)]
    );
    reads(&mut leader, 4, 1);
    let snapshot = ClusterSnapshot {
        format: FormatLevel::new(1),
        ..leader.snapshot()
    };
    assert!(matches!(
        leader
            .autopilot
            .look(leader.now, &snapshot, &leader.settings),
        Some(ConfigurationStep::Add { .. })
    ));
    assert_eq!(snapshot.outdated().count(), 0);
}
