//! The election machine, without a runtime. Times are in milliseconds.

use super::followers::{FollowerReports, pause_after_transfer};
use super::leader::{LeaderReport, MAX_UNANSWERED, MAX_WHILE_UNDIALABLE, StepDownCause};
use super::machine::{Election, ElectionAction, ElectionEvent};
use crate::PeerProgress;
use crate::integrity::LogPoint;
use muster_config::RaftTuning;
use muster_model::{Index, Instant, Machine, NodeId, VoterSets};
use std::time::Duration;

fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

fn leader(term: u64) -> (u64, NodeId) {
    (term, NodeId::from(9))
}

pub(super) fn voters() -> VoterSets {
    VoterSets::uniform((1..=3).map(NodeId::from).collect())
}

pub(super) fn tuning() -> RaftTuning {
    RaftTuning {
        multiplier: 5,
        snapshot_threshold: 1,
        is_threshold_default: false,
        snapshot_interval: Duration::ZERO,
        trailing_logs: 0,
        repairs_state: true,
        has_read_lease: false,
    }
}

/// Server 1 of three, with the default timing and the shortest spread, 250 ms.
struct Server(Election);

impl Server {
    fn new() -> Server {
        Server(Election::new(NodeId::from(1), tuning(), at(0), 0))
    }

    fn feed(&mut self, now: u64, event: ElectionEvent) -> Vec<ElectionAction> {
        self.0.handle(at(now), event);
        std::iter::from_fn(|| self.0.poll_output()).collect()
    }

    /// The round in which it requests pre-votes, if its timeout has expired and it campaigns.
    fn time_out(&mut self, now: u64) -> Option<u64> {
        self.0.handle_timeout(at(now));
        assert_eq!(self.0.poll_output()?, ElectionAction::CheckCandidacy);

        let candidacy = ElectionEvent::Candidacy {
            may_campaign: true,
            random: 0,
        };
        match self.feed(now, candidacy)[..] {
            [
                ElectionAction::RequestPreVotes { round },
                ElectionAction::CheckVoters,
            ] => Some(round),
            _ => None,
        }
    }

    /// Whether it campaigns after this response of server 2.
    fn count(&mut self, now: u64, round: u64, is_granted: bool) -> bool {
        let pre_vote = ElectionEvent::PreVote {
            round,
            voter: NodeId::from(2),
            is_granted,
        };
        self.feed(now, pre_vote);
        self.feed(now, ElectionEvent::Voters(voters())) == [ElectionAction::Campaign]
    }

    fn time_left(&self, now: u64) -> u128 {
        self.0.poll_timeout().unwrap().at.since(at(now)).as_millis()
    }

    /// The transfers and step-downs of `count` heartbeats from `from` on, 50 ms apart, each with its time.
    fn beat(&mut self, from: u64, count: u32, report: &LeaderReport) -> Vec<(u64, ElectionAction)> {
        let mut found = Vec::new();
        for now in (from..).step_by(50).take(count as usize) {
            for action in self.feed(now, ElectionEvent::Heartbeat(Box::new(report.clone()))) {
                if matches!(
                    action,
                    ElectionAction::Transfer(_) | ElectionAction::StepDown(_)
                ) {
                    found.push((now, action));
                }
            }
        }
        found
    }

    fn transfer_times(&mut self, count: u32, report: &LeaderReport) -> Vec<u64> {
        let found = self.beat(0, count, report).into_iter();
        found.map(|(now, _)| now).collect()
    }
}

/// Servers 2 and 3, each with its match index and its silence.
fn followers(peers: [(Index, u64); 2]) -> FollowerReports {
    let progress = peers.map(|(matched, silence)| PeerProgress {
        matched: Some(matched),
        last_contact: Some(Duration::from_millis(silence)),
        is_impaired: false,
    });
    FollowerReports {
        leader: NodeId::from(1),
        voters: voters(),
        progress: (2..).map(NodeId::from).zip(progress).collect(),
        committed: Some(10),
        lease: Duration::from_millis(400),
        max_silence: Duration::from_millis(800),
    }
}

/// A leader that has committed its ten entries. Its followers report these statuses, or are silent.
pub(super) fn report(cut_off: &[bool]) -> LeaderReport {
    LeaderReport {
        term: 1,
        followers: followers([(10, 0); 2]),
        cut_off: (2..)
            .map(NodeId::from)
            .zip(cut_off.iter().copied())
            .collect(),
        failed: Default::default(),
        hears_quorum: !cut_off.is_empty(),
        is_starting: false,
        has_committed: true,
        loses_batches: false,
        is_quarantined: false,
        is_removed: false,
        committed: Some(10),
        durable: Some(10),
        last: Some(10),
    }
}

#[test]
fn a_quorum_of_pre_votes_starts_a_campaign_and_a_later_refusal_counts() {
    let mut server = Server::new();
    assert_eq!(server.time_out(649), None);
    let round = server.time_out(650).unwrap();

    assert!(!server.count(660, round, false));
    assert!(server.count(670, round, true));
    assert!(!server.count(680, round, false));
    assert_eq!(
        server.time_out(900),
        Some(round),
        "slow responses still count"
    );
}

#[test]
fn a_leaders_message_is_a_promise_of_400_ms_and_voids_all_pre_votes() {
    let mut server = Server::new();
    let round = server.time_out(1_000).unwrap();
    server.0.promise(at(1_100), leader(1));
    assert!(!server.count(1_200, round, true));

    assert!(!server.0.grant_pre_vote(at(1_500), false));
    assert!(!server.0.may_vote(at(1_500), false, false));
    assert!(
        server.0.may_vote(at(1_500), false, true),
        "a transfer releases it"
    );
    assert!(server.0.may_vote(at(1_501), false, false));
    assert!(!server.0.may_vote(at(1_501), true, false));

    assert_eq!(server.time_out(1_749), None);
    assert!(server.time_out(1_750).is_some_and(|later| later != round));
    assert!(
        !server.count(1_760, round, true),
        "it is from before the leader was heard"
    );
}

#[test]
fn a_leader_that_is_heard_while_the_candidacy_is_checked_prevents_the_round() {
    let mut server = Server::new();
    server.0.handle_timeout(at(1_000));
    assert_eq!(server.0.poll_output(), Some(ElectionAction::CheckCandidacy));
    assert_eq!(server.0.poll_timeout(), None);

    server.0.promise(at(1_001), leader(1));
    let candidacy = ElectionEvent::Candidacy {
        may_campaign: true,
        random: 0,
    };
    assert_eq!(server.feed(1_002, candidacy), []);
    assert_eq!(server.time_left(1_001), 650);
}

#[test]
fn the_vote_fence_lasts_one_lease_unless_the_server_is_the_only_voter() {
    let mut server = Server::new();
    assert!(server.0.is_fenced(at(399)) && !server.0.is_fenced(at(400)));
    server.feed(1, ElectionEvent::CampaignNow);
    assert_eq!(server.time_out(1), None);

    server.feed(2, ElectionEvent::SoleVoter);
    server.feed(2, ElectionEvent::CampaignNow);
    assert!(server.time_out(2).is_some());
}

#[test]
fn elections_back_off_and_allow_for_the_disk_until_a_leader_is_heard() {
    let mut server = Server::new();
    let mut wait = |fsync: u64| {
        let voted = ElectionEvent::Voted {
            began: at(0),
            random: 0,
        };
        server.feed(fsync, voted);
        server.time_left(fsync) - 250
    };
    assert_eq!(
        [0, 500, 0, 0, 0, 0, 30_000].map(&mut wait),
        [400, 1_800, 1_600, 3_200, 6_400, 12_800, 14_800]
    );

    assert!(!server.0.grant_pre_vote(at(44_000), false));
    server.0.promise(at(31_000), leader(1));
    assert_eq!(server.time_left(31_000), 650);
}

#[test]
fn of_two_whose_pre_votes_cross_one_goes_on_and_neither_blocks_the_other_for_long() {
    let mut first = Server::new();
    let mut second = Server::new();
    assert_eq!([first.time_out(700), second.time_out(710)], [Some(1); 2]);

    assert!(!first.0.grant_pre_vote(at(960), true) && second.0.grant_pre_vote(at(950), false));
    assert!(first.count(970, 1, true) && !second.count(970, 1, true));

    assert_eq!(second.time_out(1_600), Some(2));
    assert!(second.0.grant_pre_vote(at(1_650), false));
    assert!(second.count(1_660, 2, true), "it yields once");

    assert!(first.0.grant_pre_vote(at(1_850), true));
    assert!(
        first.count(1_860, 1, true),
        "a slow dial must not make both yield"
    );
}

#[test]
fn what_was_confirmed_counts_only_while_no_vote_and_no_other_leader_came_between() {
    let mut server = Server::new();
    let entry = |index| Some(LogPoint { term: 1, index });

    let epoch = server.0.promise(at(1), leader(1));
    assert!(!server.0.has_confirmed(epoch, None));
    server.0.confirm(epoch, entry(5));
    assert!(server.0.has_confirmed(epoch, entry(5)) && !server.0.has_confirmed(epoch, entry(6)));

    server.feed(2, ElectionEvent::VoteMayChange);
    let later = server.0.promise(at(2), leader(1));
    server.0.confirm(epoch, entry(5));
    assert!(!server.0.has_confirmed(epoch, entry(5)) && !server.0.has_confirmed(later, entry(5)));

    server.0.confirm(later, entry(5));
    server.0.promise(at(3), leader(2));
    assert!(!server.0.has_confirmed(later, entry(5)));
}

#[test]
fn a_server_does_not_campaign_until_the_last_of_overlapping_transfers_has_ended() {
    let mut server = Server::new();
    server.feed(0, ElectionEvent::TransferBegan);
    server.feed(0, ElectionEvent::TransferBegan);

    server.feed(1_000, ElectionEvent::TransferEnded);
    assert_eq!(server.time_out(1_000), None);
    server.feed(2_000, ElectionEvent::TransferEnded);
    assert!(server.time_out(2_000).is_some());
}

#[test]
fn check_quorum_counts_consecutive_heartbeats_once_the_term_has_started() {
    let mut server = Server::new();
    let starting = LeaderReport {
        is_starting: true,
        ..report(&[])
    };
    assert_eq!(server.beat(0, 100, &starting), []);
    assert_eq!(server.beat(5_000, MAX_UNANSWERED - 1, &report(&[])), []);
    assert_eq!(server.beat(7_000, 1, &report(&[false])), []);

    assert_eq!(
        server.beat(8_000, MAX_UNANSWERED, &report(&[])),
        [(9_950, ElectionAction::StepDown(StepDownCause::NoQuorum))]
    );
}

#[test]
fn a_leader_whose_entries_are_lost_steps_down_and_abstains() {
    let mut server = Server::new();
    let stuck = LeaderReport {
        loses_batches: true,
        last: Some(11),
        durable: Some(11),
        ..report(&[false, false])
    };
    assert_eq!(
        server.beat(1_000, 2, &stuck),
        [(
            1_050,
            ElectionAction::StepDown(StepDownCause::CannotReplicate)
        )]
    );

    server.feed(1_060, ElectionEvent::Deposed);
    assert_eq!(server.time_out(6_049), None);
    assert!(server.time_out(6_300).is_some());
}

#[test]
fn an_undialable_leader_tries_every_10_s_or_every_60_s_if_silent_servers_must_vote() {
    let first = u64::from(MAX_WHILE_UNDIALABLE - 1) * 50;

    let times = Server::new().transfer_times(300, &report(&[true, true]));
    assert_eq!(times, [first, first + 10_000]);

    let times = Server::new().transfer_times(1_300, &report(&[true]));
    assert_eq!(times, [first, first + 60_000]);
}

#[test]
fn a_quarantined_leader_does_not_blame_the_firewall_for_followers_that_echo_it() {
    let quarantined = LeaderReport {
        is_quarantined: true,
        ..report(&[true, true])
    };
    assert_eq!(Server::new().beat(0, 300, &quarantined), []);
}

#[test]
fn a_new_leader_does_not_blame_the_firewall_before_its_first_commit() {
    let starting = LeaderReport {
        has_committed: false,
        ..report(&[true, true])
    };
    assert_eq!(Server::new().beat(0, 300, &starting), []);
}

#[test]
fn a_quarantined_leader_pauses_only_after_a_transfer_that_missed_its_successor() {
    let pause = |leader: Option<u64>| pause_after_transfer(2.into(), leader.map(NodeId::from));
    assert_eq!(
        [Some(2), Some(3), None].map(|it| pause(it).as_secs()),
        [0, 10, 10]
    );
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_only_to_followers_that_store_a_probe() {
    // Entry 11 waits for the leader's disk. Each follower stores all entries until its own stops, after so many
    // heartbeats. The last may be silent, or known to have failed.
    let first_transfer = |stops: [u64; 2], silence: u64, failed: &[u64]| {
        let mut server = Server::new();
        let (mut last, mut matched) = (11, [10, 10]);

        (0..800).find(|beat| {
            for (matched, stop) in matched.iter_mut().zip(stops) {
                if *beat < stop {
                    *matched = last;
                }
            }
            let stalled = LeaderReport {
                followers: followers([(matched[0], 0), (matched[1], silence)]),
                failed: std::sync::Arc::new(failed.iter().copied().map(NodeId::from).collect()),
                last: Some(last),
                ..report(&[false])
            };

            let actions = server.feed(beat * 75, ElectionEvent::Heartbeat(Box::new(stalled)));
            last += u64::from(actions.contains(&ElectionAction::ProbeDisks));
            let mut actions = actions.iter();
            actions.any(|action| matches!(action, ElectionAction::Transfer(_)))
        })
    };

    assert_eq!(
        first_transfer([u64::MAX; 2], 0, &[]),
        Some(14),
        "1 s at 75 ms each"
    );
    assert_eq!(first_transfer([u64::MAX, 0], 9_000, &[]), Some(54), "4 s");
    assert_eq!(first_transfer([u64::MAX, 0], 9_000, &[3]), None);
    for too_many_hang in [[u64::MAX, 0], [0, 0], [1, 1], [3, 20]] {
        assert_eq!(first_transfer(too_many_hang, 0, &[]), None);
    }
}

#[test]
fn only_a_quorum_that_receives_the_next_entry_is_progress() {
    let received = |peers, times: &[(u64, u64)]| {
        let times = times
            .iter()
            .map(|(id, millis)| (NodeId::from(*id), at(*millis)));
        followers(peers).quorum_received(&times.collect())
    };
    let lacking = [(10, 0), (10, 0)];

    assert_eq!(received(lacking, &[]), None);
    assert_eq!(received(lacking, &[(2, 100), (3, 700)]), Some(at(700)));
    assert_eq!(received(lacking, &[(9, 700)]), None, "a learner");
    assert_eq!(received([(11, 0), (10, 0)], &[(3, 700)]), None);
}

#[test]
fn a_drain_waits_for_followers_that_answer_and_not_for_silent_ones() {
    let behind = followers([(9, 100), (10, 0)]);
    assert_eq!(behind.successor(None), Some(3.into()));
    assert_eq!(behind.successor(Some(1.into())), None);
    assert!(behind.is_replicated(Some(10), None) && !behind.is_replicated(Some(11), None));
    assert!(!behind.is_replicated(Some(10), Some(2.into())));
    assert!(!behind.is_on_quorum_of_others(Some(10)));

    let silent = followers([(9, 900), (10, 0)]);
    assert!(silent.is_replicated(Some(10), Some(2.into())));
    assert!(silent.is_on_quorum_of_others(Some(10)));
}

#[test]
fn a_follower_is_cut_off_once_its_leader_has_reported_that_for_an_interval() {
    let mut server = Server::new();
    let quorum = &mut server.0.leader_quorum;
    let fresh = Some(Duration::ZERO);

    let reports = [
        (0, Some(1)),
        (250, Some(1)),
        (300, Some(2)),
        (550, Some(2)),
        (600, None),
    ];
    let are_cut_off = reports.map(|(now, term)| {
        quorum.note(at(now), term);
        quorum.contact(fresh, fresh).is_cut_off
    });
    assert_eq!(are_cut_off, [false, true, false, true, false]);
}
