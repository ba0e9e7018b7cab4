//! R19: a quorum that works commits writes, whatever is wrong with the other servers.

use super::availability::Availability;
use sim_record::judgements::judges;
use sim_record::observation::QuorumTrial;
use sim_record::{PlanSyntax, Violation};

const ID: &str = "R19-quorum-makes-progress";

pub(super) fn violation(trial: &QuorumTrial, availability: &Availability) -> Option<Violation> {
    let is_due = judges(
        ID,
        availability.is_working_quorum(&trial.quorum, &trial.time)
            && availability.can_forward(&trial.time),
    );
    if !is_due || trial.unserved.is_empty() {
        return None;
    }

    Some(Violation {
        id: ID,
        message: format!(
            "the quorum {} worked for {} s, and no write through {} succeeded",
            trial.quorum.words(),
            (trial.time.end - trial.time.start) / 1_000_000_000,
            trial.unserved.words()
        ),
        at: trial.time.end,
    })
}

#[cfg(test)]
mod tests {
    use super::{Availability, QuorumTrial, violation};
    use sim_record::observation::RoleChange;
    use sim_record::{HostId, ImpairedSpan, Impairment, Record};

    #[test]
    fn only_an_impairment_within_the_quorum_excuses_it() {
        let is_violated_without = |down: u16| {
            let led = |server: u16| RoleChange {
                at: 0,
                server: HostId(server),
                term: server.into(),
                last: (0, 0),
            };
            let record = Record {
                roles: [1, 2, 3].map(led).into(),
                impairments: vec![ImpairedSpan {
                    what: Impairment::Down(HostId(down)),
                    time: 15..16,
                }],
                ..Record::default()
            };
            let trial = QuorumTrial {
                quorum: vec![HostId(1), HostId(2)],
                time: 10..20,
                unserved: vec![HostId(1)],
            };
            violation(&trial, &Availability::of(&record)).is_some()
        };

        assert_eq!([2, 3].map(is_violated_without), [false, true]);
    }
}
