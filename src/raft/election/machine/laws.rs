//! The election under the laws of all machines.

use super::{Election, ElectionAction, ElectionEvent};
use crate::election::tests::{report, tuning, voters};
use muster_model::{Instant, NodeId};
use proptest::collection::vec;
use proptest::prelude::{BoxedStrategy, Strategy, any, prop_oneof};
use proptest::sample::select;
use std::time::Duration;
use test_laws::{Specimen, obeys};

struct OfElection;

impl Specimen for OfElection {
    type Input = ElectionEvent;
    type Output = ElectionAction;
    type Machine = Election;

    fn build(&self, seed: u64, now: Instant) -> Election {
        Election::new(NodeId::from(1), tuning(), now, seed)
    }

    fn inputs(&self) -> BoxedStrategy<Vec<ElectionEvent>> {
        let candidacy =
            (proptest::bool::weighted(0.8), any::<u64>()).prop_map(|(may_campaign, random)| {
                ElectionEvent::Candidacy {
                    may_campaign,
                    random,
                }
            });
        let pre_vote =
            (0_u64..3, 2_u64..4, any::<bool>()).prop_map(|(round, voter, is_granted)| {
                let voter = NodeId::from(voter);
                ElectionEvent::PreVote {
                    round,
                    voter,
                    is_granted,
                }
            });
        let voted = any::<u64>().prop_map(|random| ElectionEvent::Voted {
            began: Instant::ZERO + Duration::from_secs(1),
            random,
        });
        let heartbeat = vec(any::<bool>(), 0..3)
            .prop_map(|cut_off| ElectionEvent::Heartbeat(Box::new(report(&cut_off))));
        let others = select(vec![
            ElectionEvent::SoleVoter,
            ElectionEvent::CampaignNow,
            ElectionEvent::Voters(voters()),
            ElectionEvent::VoteMayChange,
            ElectionEvent::Deposed,
            ElectionEvent::Unfit("its disk is full"),
            ElectionEvent::TransferBegan,
            ElectionEvent::TransferEnded,
        ]);

        let event =
            prop_oneof![4 => candidacy, 3 => pre_vote, 1 => voted, 1 => heartbeat, 5 => others];
        event.prop_map(|event| vec![event]).boxed()
    }

    fn allows(election: &Election, _: Instant, event: &ElectionEvent) -> bool {
        match event {
            ElectionEvent::PreVote { round, .. } => *round <= election.rounds,
            ElectionEvent::CampaignNow => election.rounds == 0,
            ElectionEvent::TransferEnded => election.transfers_in_flight > 0,
            _ => true,
        }
    }

    fn longest_pause(&self) -> Duration {
        Duration::from_secs(1)
    }
}

#[test]
fn the_election_obeys_the_laws() {
    obeys(&OfElection);
}
