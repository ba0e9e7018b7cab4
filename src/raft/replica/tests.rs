//! The replica's decisions, without a runtime.

use super::ReplicaRefusal::{Barred, NotApplied, OtherHistory, Pending, RepeatedTerm, Superseded};
use super::*;
use crate::peers_file::TERMS_PER_EPOCH;

type Admission = Result<Option<RaftHistory>, ReplicaRefusal>;

fn at(seconds: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(seconds)
}

fn history(recoveries: &[u32]) -> RaftHistory {
    let recoveries = recoveries.iter();
    recoveries.fold(RaftHistory::default(), |history, id| history.recovered(*id))
}

fn point(term: u64, index: Index) -> LogPoint {
    LogPoint { term, index }
}

fn position(term: u64, last: LogPoint) -> LogPosition {
    LogPosition {
        term,
        last: Some(last),
    }
}

/// A vote and a last entry in these epochs.
fn epochs(vote: u64, log: u64) -> LogPosition {
    position(
        vote * TERMS_PER_EPOCH + 5,
        point(log * TERMS_PER_EPOCH + 4, 10),
    )
}

/// A replica with its position and a clock.
struct Server {
    replica: Replica,
    own: LogPosition,
    now: Instant,
}

impl Server {
    fn new(recoveries: &[u32], recovery: Option<OwnRecovery>) -> Server {
        let epoch = recoveries.len() as u64;
        let own = epochs(epoch, epoch - u64::from(recovery.is_some()));
        let replica = Replica::new(
            ReplicaStanding::default(),
            history(recoveries),
            recovery,
            own,
        );

        let mut server = Server {
            replica,
            own,
            now: at(0),
        };
        server.drain();
        server
    }

    fn member(recoveries: &[u32]) -> Server {
        Server::new(recoveries, None)
    }

    fn pending(recoveries: &[u32]) -> Server {
        Server::new(recoveries, Some(OwnRecovery::Pending))
    }

    /// In term 5, with entries up to 10 of term 4. It has lost those up to 20.
    fn barred() -> Server {
        let mut server = Server::member(&[]);
        server.feed(ReplicaEvent::LossReported {
            lost: point(4, 20),
            own: server.own,
        });
        server
    }

    fn drain(&mut self) -> Vec<ReplicaAction> {
        std::iter::from_fn(|| self.replica.poll_output()).collect()
    }

    fn feed(&mut self, event: ReplicaEvent) -> Vec<ReplicaAction> {
        self.replica.handle(self.now, event);
        self.drain()
    }

    fn witness(&mut self, recoveries: &[u32]) {
        self.feed(ReplicaEvent::Witnessed {
            history: history(recoveries),
            own: self.own,
        });
    }

    fn admit(&mut self, kind: CallKind, history: Option<&RaftHistory>) -> Admission {
        self.replica
            .admit(self.now, self.own, PeerCall { kind, history })
    }

    /// Handles a leader's RPC as the driver does. Returns whether it had to join that history.
    fn hear_leader(&mut self, recoveries: &[u32]) -> Result<bool, ReplicaRefusal> {
        let theirs = history(recoveries);
        let term = epochs(theirs.epoch(), 0).term + 1;
        let Some(joined) = self.admit(CallKind::Leader(term), Some(&theirs))? else {
            return Ok(false);
        };

        self.feed(ReplicaEvent::Joined(joined));
        self.feed(ReplicaEvent::HistorySaved);
        self.own.term = term;
        Ok(true)
    }

    /// A candidate that has applied the last of `recoveries`, and waits for its first election.
    fn hear_survivor(&mut self, recoveries: &[u32]) -> Admission {
        let epoch = recoveries.len() as u64;
        let candidate = CallKind::Candidate(epochs(epoch, epoch - 1));
        self.admit(candidate, Some(&history(recoveries)))
    }

    fn may_campaign(&self) -> bool {
        self.replica.check_campaign(self.own).is_ok()
    }
}

#[test]
fn a_barred_replica_votes_for_a_log_with_the_lost_entry_and_never_campaigns() {
    let mut server = Server::barred();
    let mut vote = |term, last| server.admit(CallKind::Candidate(position(term, last)), None);

    assert_eq!(vote(6, point(4, 20)), Ok(None));
    assert_eq!(vote(6, point(5, 15)), Ok(None));
    assert_eq!(vote(6, point(4, 19)), Err(Barred));
    assert!(!server.may_campaign());

    server.own.last = Some(point(4, 20));
    assert!(server.may_campaign(), "it has the entries again");
}

#[test]
fn the_bar_ends_with_the_lost_entry_also_across_a_restart() {
    let mut server = Server::barred();
    let standing = server.replica.standing();
    let mut hold = |index| {
        server.feed(ReplicaEvent::Replicated {
            term: 5,
            held: Some(point(4, index)),
            committed: None,
        });
        server.may_campaign()
    };
    assert_eq!([19, 20].map(&mut hold), [false, true]);

    let restarted = |index| {
        let own = position(5, point(4, index));
        Replica::new(standing, RaftHistory::default(), None, own).log_state()
    };
    assert_eq!(restarted(19), LogStanding::Barred(point(4, 20)));
    assert_eq!(restarted(20), LogStanding::Complete);
}

#[test]
fn a_replica_does_not_lead_a_quorum_that_has_forgotten_a_commit_of_which_it_knows() {
    let mut server = Server::member(&[]);
    let own = server.own;
    let won = |committed| ReplicaEvent::PreVotesWon { committed, own };

    assert_eq!(server.feed(won(None)), []);
    assert_eq!(server.feed(won(own.last)), []);
    assert_eq!(server.replica.check_campaign(own), Ok(()));

    server.feed(won(Some(point(4, 11))));
    assert_eq!(
        server.replica.log_state(),
        LogStanding::Barred(point(4, 11))
    );
    assert!(server.replica.check_campaign(own).is_err());
}

#[test]
fn a_report_that_the_entries_have_overtaken_bars_nobody() {
    let mut server = Server::member(&[]);
    let lost = point(4, 10);
    assert_eq!(
        server.feed(ReplicaEvent::LossReported {
            lost,
            own: server.own
        }),
        []
    );
    assert!(server.may_campaign());
}

#[test]
fn a_barred_replica_without_a_leader_reports_a_deadlock_until_it_has_one() {
    let mut server = Server::barred();
    server.feed(ReplicaEvent::LeaderContact(false));

    server.replica.handle_timeout(at(4));
    assert_eq!(server.drain(), []);
    server.replica.handle_timeout(at(5));
    let detail = "those up to entry 20 of term 4".to_owned();
    assert_eq!(
        server.drain(),
        [ReplicaAction::OpenIncident(
            IncidentKind::ElectionBlocked,
            detail
        )]
    );
    assert_eq!(server.replica.poll_timeout(), None);

    assert_eq!(
        server.feed(ReplicaEvent::LeaderContact(true)),
        [ReplicaAction::CloseIncident(IncidentKind::ElectionBlocked)]
    );

    let mut sound = Server::member(&[]);
    sound.feed(ReplicaEvent::LeaderContact(false));
    assert_eq!(sound.replica.poll_timeout(), None);
}

#[test]
fn a_diverged_replica_still_campaigns_and_a_contradicted_one_does_nothing() {
    let mut server = Server::member(&[]);
    server.feed(ReplicaEvent::Diverged(7));
    assert!(server.replica.standing().is_quarantined() && server.may_campaign());
    server.feed(ReplicaEvent::QuarantineEnded);

    let refusal = server.replica.contradict(server.own, 6, point(4, 9), false);
    assert!(server.drain().contains(&ReplicaAction::Save));
    assert_eq!(server.hear_leader(&[1]), Err(refusal));
    assert!(server.replica.standing().is_quarantined() && !server.may_campaign());
}

#[test]
fn a_second_leader_of_a_term_ends_it_unless_the_first_works_or_has_left_entries() {
    use super::RivalVote::{self, Admit, Contradict, EndTerm, Refuse};

    let decide = |last_term, has_followed, has_rival_leader| {
        let mut own = Server::member(&[]).own;
        own.term = 5;
        own.last = Some(point(last_term, 9));
        RivalVote::decide(own, has_followed, has_rival_leader)
    };

    assert_eq!(decide(4, false, false), Admit);
    assert_eq!(decide(4, true, false), EndTerm);
    assert_eq!(decide(4, true, true), Refuse);
    assert_eq!(decide(5, true, false), Contradict(point(5, 9)));
}

#[test]
fn neither_a_repeated_term_nor_another_recovery_quarantines_a_working_replica() {
    let mut server = Server::member(&[]);
    let refusal = server.replica.contradict(server.own, 5, point(5, 9), true);
    assert_eq!(refusal, RepeatedTerm);

    let later = epochs(1, 1).term;
    let refusal = server
        .replica
        .contradict(server.own, later, point(4, 9), false);
    assert!(matches!(refusal, OtherHistory { .. }));
    assert_eq!(server.replica.log_state(), LogStanding::Complete);
}

#[test]
fn rivals_neither_lead_nor_elect_nor_repair_nor_fence_each_other() {
    for rival in [&[2][..], &[2, 3]] {
        for mut server in [
            Server::member(&[1]),
            Server::new(&[1], Some(OwnRecovery::Sole)),
        ] {
            let theirs = history(rival);
            let elected = epochs(theirs.epoch(), theirs.epoch());

            for kind in [
                CallKind::Leader(elected.term),
                CallKind::Candidate(elected),
                CallKind::Repair,
            ] {
                let admission = server.admit(kind, Some(&theirs));
                assert!(matches!(admission, Err(OtherHistory { .. })), "{kind:?}");
            }

            server.witness(rival);
            assert!(server.may_campaign());
        }
    }
}

#[test]
fn a_descendant_fences_its_ancestors_until_they_have_its_log() {
    let mut lost = Server::member(&[1]);
    lost.witness(&[1, 2]);
    assert_eq!(
        lost.replica.history_state(lost.own),
        HistoryState::Superseded(2)
    );

    let refusal = lost.hear_leader(&[1]).unwrap_err();
    assert_eq!(
        refusal,
        Superseded {
            epoch: 1,
            newest: 2
        }
    );
    assert_eq!(epochs_in(&refusal.to_string()), Some((1, 2)));

    assert_eq!(lost.hear_leader(&[1, 2]), Ok(true));
    assert_eq!(lost.hear_leader(&[1, 2]), Ok(false));
    assert!(!lost.may_campaign());

    lost.own = epochs(2, 2);
    assert!(lost.may_campaign());
}

#[test]
fn a_successor_whose_past_is_unknown_fences_no_other_recovery() {
    let mut lost = Server::member(&[]);
    lost.feed(ReplicaEvent::Witnessed {
        history: RaftHistory::default().at(2),
        own: lost.own,
    });

    assert!(matches!(lost.hear_leader(&[]), Err(Superseded { .. })));
    assert_eq!(lost.hear_leader(&[1]), Ok(true));
}

#[test]
fn nothing_reaches_openraft_before_the_joined_history_is_on_disk() {
    let mut lost = Server::member(&[]);
    let theirs = history(&[1]);
    lost.feed(ReplicaEvent::Joined(theirs.clone()));

    let admission = lost.admit(CallKind::Leader(epochs(1, 1).term), Some(&theirs));
    assert_eq!(admission, Ok(Some(theirs)));
}

#[test]
fn a_refusal_from_before_a_join_does_not_fence_the_joined_history() {
    let state_after_refusal = |epoch| {
        let mut server = Server::member(&[1]);
        assert_eq!(server.hear_leader(&[1, 2]), Ok(true));
        server.own = epochs(2, 2);

        server.feed(ReplicaEvent::RefusedAsSuperseded {
            epoch,
            newest: 3,
            own: server.own,
        });
        server.replica.history_state(server.own)
    };

    assert_eq!(state_after_refusal(1), HistoryState::Member);
    assert_eq!(state_after_refusal(2), HistoryState::Superseded(3));
}

#[test]
fn a_lost_server_turns_to_another_recovery_only_once_the_first_is_silent() {
    let mut lost = Server::member(&[]);
    lost.witness(&[1, 3]);
    assert_eq!(
        lost.hear_leader(&[2]),
        Ok(true),
        "the one that it heard of may be dead"
    );

    lost.now = at(9);
    assert!(lost.hear_leader(&[4]).is_err());
    lost.now = at(10);
    assert_eq!(lost.hear_leader(&[4]), Ok(true));

    lost.own = epochs(1, 1);
    lost.now = at(60);
    assert!(lost.hear_leader(&[2]).is_err());
    assert!(lost.may_campaign());
}

#[test]
fn a_pending_recovery_shows_nothing_to_the_old_epoch() {
    let mut server = Server::pending(&[1]);
    for kind in [
        CallKind::Leader(5),
        CallKind::Candidate(epochs(0, 0)),
        CallKind::Repair,
    ] {
        assert_eq!(server.admit(kind, None), Err(Pending));
    }

    let announced = |server: &Server, knows_leader| {
        let history = server.replica.announced_history(server.own, knows_leader);
        history.epoch()
    };
    assert_eq!([false, true].map(|it| announced(&server, it)), [0, 1]);

    server.witness(&[2]);
    assert_eq!(announced(&server, false), 0);
    server.witness(&[1]);
    assert_eq!(announced(&server, false), 1);
    assert!(server.may_campaign());
}

#[test]
fn only_servers_that_applied_the_same_file_elect_its_first_leader() {
    assert_eq!(Server::pending(&[1]).hear_survivor(&[1]), Ok(None));
    assert_eq!(Server::pending(&[2]).hear_survivor(&[1]), Err(NotApplied));
    assert_eq!(Server::member(&[]).hear_survivor(&[1]), Err(NotApplied));
    assert_eq!(Server::member(&[1]).hear_survivor(&[1, 2]), Err(NotApplied));

    let of_older_release = CallKind::Candidate(epochs(1, 0));
    assert_eq!(
        Server::pending(&[1]).admit(of_older_release, None),
        Ok(None)
    );
}

#[test]
fn a_survivor_that_missed_an_earlier_recovery_follows_the_others() {
    assert_eq!(Server::pending(&[1, 2]).hear_survivor(&[2]), Err(Pending));
    assert!(Server::pending(&[1, 2]).hear_survivor(&[3, 2]).is_err());

    let mut behind = Server::pending(&[2]);
    assert_eq!(behind.hear_survivor(&[1, 2]), Ok(None));
    assert_eq!(behind.hear_leader(&[1, 2]), Ok(true));
}

#[test]
fn a_pending_server_gives_up_its_file_for_an_elected_recovery_unless_it_would_depose_it() {
    let mut server = Server::pending(&[1]);
    assert_eq!(server.hear_leader(&[2]), Ok(true));
    assert!(!server.may_campaign());

    let mut newer = Server::pending(&[1]);
    newer.own.term += 9;
    assert!(matches!(newer.hear_leader(&[2]), Err(OtherHistory { .. })));
}

#[test]
fn a_server_never_campaigns_among_the_voters_of_a_file_that_it_has_given_up() {
    let mut server = Server::pending(&[1]);
    assert_eq!(server.replica.check_voters(Some(1)), Ok(()));

    assert_eq!(server.hear_leader(&[2]), Ok(true));
    let refusal = server.replica.check_voters(Some(1));
    assert_eq!(refusal, Err(ReplicaRefusal::StaleVoters));
    assert_eq!(server.replica.check_voters(None), Ok(()));
}

#[test]
fn a_leader_of_an_older_release_is_judged_by_its_epoch() {
    let mut server = Server::member(&[1]);
    let mut hear = |epoch| server.admit(CallKind::Leader(epochs(epoch, epoch).term), None);

    assert_eq!(
        hear(0),
        Err(Superseded {
            epoch: 0,
            newest: 1
        })
    );
    assert_eq!(hear(1), Ok(None));
    assert_eq!(hear(2), Ok(Some(history(&[1]).at(2))));
}
