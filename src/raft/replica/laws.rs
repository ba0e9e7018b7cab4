//! The replica under the laws of all machines.

use super::{
    DEADLOCK_AFTER, LogPosition, OwnRecovery, Replica, ReplicaAction, ReplicaEvent, ReplicaStanding,
};
use crate::integrity::LogPoint;
use crate::peers_file::TERMS_PER_EPOCH;
use muster_model::{Instant, RaftHistory};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{BoxedStrategy, Just, Strategy, any, prop_oneof};
use std::time::Duration;
use test_laws::{Specimen, obeys};

struct OfReplica;

fn term() -> impl Strategy<Value = u64> {
    (0_u64..3, 1_u64..4).prop_map(|(epoch, term)| epoch * TERMS_PER_EPOCH + term)
}

fn point() -> impl Strategy<Value = LogPoint> {
    (term(), 1_u64..6).prop_map(|(term, index)| LogPoint { term, index })
}

fn position() -> impl Strategy<Value = LogPosition> {
    (term(), option::of(point())).prop_map(|(term, last)| LogPosition {
        term: term.max(last.map_or(0, |last| last.term)),
        last,
    })
}

fn history() -> impl Strategy<Value = RaftHistory> {
    vec(1_u32..3, 0..3).prop_map(|ids| {
        let ids = ids.into_iter();
        ids.fold(RaftHistory::default(), |history, id| history.recovered(id))
    })
}

impl Specimen for OfReplica {
    type Input = ReplicaEvent;
    type Output = ReplicaAction;
    type Machine = Replica;

    fn build(&self, seed: u64, _: Instant) -> Replica {
        let recovery =
            [None, Some(OwnRecovery::Pending), Some(OwnRecovery::Sole)][seed as usize % 3];
        let history = match recovery {
            Some(_) => RaftHistory::default().recovered(1),
            None => RaftHistory::default(),
        };

        let own = LogPosition {
            term: history.epoch() * TERMS_PER_EPOCH + 1,
            last: Some(LogPoint { term: 1, index: 1 }),
        };
        Replica::new(ReplicaStanding::default(), history, recovery, own)
    }

    fn inputs(&self) -> BoxedStrategy<Vec<ReplicaEvent>> {
        let loss =
            (point(), position()).prop_map(|(lost, own)| ReplicaEvent::LossReported { lost, own });
        let won = (option::of(point()), position())
            .prop_map(|(committed, own)| ReplicaEvent::PreVotesWon { committed, own });
        let replicated = (term(), option::of(point()), option::of(point())).prop_map(
            |(term, held, committed)| ReplicaEvent::Replicated {
                term,
                held,
                committed,
            },
        );
        let witnessed = (history(), position())
            .prop_map(|(history, own)| ReplicaEvent::Witnessed { history, own });
        let refused = (0_u64..3, 1_u64..3, position()).prop_map(|(epoch, ahead, own)| {
            let newest = epoch + ahead;
            ReplicaEvent::RefusedAsSuperseded { epoch, newest, own }
        });

        let event = prop_oneof![
            loss,
            won,
            replicated,
            witnessed,
            refused,
            (1_u64..6).prop_map(ReplicaEvent::Diverged),
            any::<bool>().prop_map(ReplicaEvent::LeaderContact),
            history().prop_map(ReplicaEvent::Joined),
            Just(ReplicaEvent::QuarantineEnded),
            Just(ReplicaEvent::HistorySaved),
        ];
        event.prop_map(|event| vec![event]).boxed()
    }

    /// A replica joins only a history that [`Replica::admit`] has accepted, which is never an older one.
    fn allows(replica: &Replica, _: Instant, event: &ReplicaEvent) -> bool {
        match event {
            ReplicaEvent::Joined(history) => history.epoch() >= replica.history.epoch(),
            _ => true,
        }
    }

    fn longest_pause(&self) -> Duration {
        DEADLOCK_AFTER
    }
}

#[test]
fn the_replica_obeys_the_laws() {
    obeys(&OfReplica);
}
