//! N4: a request at a running agent ends by its deadline. An error is a valid response.

use super::availability::Availability;
use sim_record::judgements::judges;
use sim_record::observation::TimedRequest;
use sim_record::{Impairment, Record, Violation};
use std::time::Duration;

const ID: &str = "N4-deadline";

/// An attempt that begins at the end of the hold timeout may wait for an election timeout, and for a slow commit.
const LAST_ATTEMPT: Duration = Duration::from_secs(10);

/// How long a request may take. A client agent's last attempt may be held again by its server.
pub fn deadline(hold_timeout: Duration, is_server: bool) -> Duration {
    let holders = if is_server { 1 } else { 2 };
    hold_timeout * holders + LAST_ATTEMPT
}

pub(super) fn violations(record: &Record, availability: &Availability) -> Vec<Violation> {
    let judged = record.timed_requests.iter();
    let late = judged.filter(|request| {
        judges(ID, !is_excused(request, availability)) && request.time.end > request.deadline
    });

    late.map(|request| Violation {
        id: ID,
        message: format!(
            "{} had not answered {} after {} s",
            request.agent,
            request.what,
            (request.deadline - request.time.start) / 1_000_000_000
        ),
        at: request.deadline,
    })
    .collect()
}

/// Only what keeps the request from the agent, or the agent from running, is an excuse.
fn is_excused(request: &TimedRequest, availability: &Availability) -> bool {
    // An isolated agent is unreachable for the plan's users, but seldom for this client.
    let is_excuse = |what| match what {
        Impairment::Cut(..) | Impairment::Unreachable(_) | Impairment::Slow => false,
        _ => what.affects(request.agent),
    };
    request.was_cut_off || availability.had(&request.time, is_excuse)
}

#[cfg(test)]
mod tests {
    use super::{Availability, Impairment, Record, TimedRequest, violations};
    use sim_record::{HostId, ImpairedSpan};

    #[test]
    fn only_a_fault_of_the_agent_itself_excuses_a_late_response() {
        let is_violated = |end, what| {
            let record = Record {
                impairments: vec![ImpairedSpan { what, time: 0..99 }],
                timed_requests: vec![TimedRequest {
                    agent: HostId(1),
                    what: "GET /".to_owned(),
                    time: 10..end,
                    deadline: 20,
                    was_cut_off: false,
                }],
                ..Record::default()
            };
            !violations(&record, &Availability::of(&record)).is_empty()
        };

        assert!(is_violated(21, Impairment::Paused(HostId(2))));
        assert!(is_violated(21, Impairment::cut(HostId(1), HostId(2))));
        assert!(is_violated(21, Impairment::Unreachable(HostId(1))));
        assert!(!is_violated(21, Impairment::Paused(HostId(1))));
        assert!(!is_violated(20, Impairment::Paused(HostId(2))));
    }
}
