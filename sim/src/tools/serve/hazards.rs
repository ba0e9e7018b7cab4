//! The hazards that every client meets in production, each as one aimed fault, and what a run under one has shown.

use super::{ServeVerdict, ServedRun};
use crate::tools::what_if::{AimedFault, CopyRole};
use serde::Serialize;
use std::time::Duration;

/// A successor has this long to begin its work before the former holder returns.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(7);
/// How long the program is watched after a long outage, and at least after a short fault.
const QUIET_AFTER_OUTAGE: Duration = Duration::from_secs(20);
const MIN_QUIET_TIME: Duration = Duration::from_secs(35);

/// A fault with its target and length.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientHazard {
    pub name: &'static str,
    pub(super) fault: Option<AimedFault>,
    pub(super) role: CopyRole,
    /// `None` for as long as a successor needs to take the lock.
    seconds: Option<u64>,
}

/// The first has no fault, and shows the bugs that need none.
pub(crate) static HAZARDS: [ClientHazard; 11] = {
    use AimedFault as Fault;
    use CopyRole::{Copies, Holder};

    const fn hazard(
        name: &'static str,
        fault: Fault,
        role: CopyRole,
        seconds: Option<u64>,
    ) -> ClientHazard {
        ClientHazard {
            name,
            fault: Some(fault),
            role,
            seconds,
        }
    }
    [
        ClientHazard {
            name: "no-fault",
            fault: None,
            role: Copies,
            seconds: Some(0),
        },
        hazard("partition", Fault::Partition, Holder, None),
        hazard("long-freeze", Fault::Freeze, Holder, None),
        hazard("process-crash", Fault::ProcessCrash, Holder, Some(5)),
        hazard("agent-crash", Fault::AgentCrash, Holder, None),
        hazard("agent-restart", Fault::AgentCrash, Copies, Some(5)),
        hazard("empty-agent", Fault::EmptyAgent, Holder, Some(5)),
        hazard(
            "destroyed-session",
            Fault::DestroyedSession,
            Holder,
            Some(0),
        ),
        hazard("lost-response", Fault::LostResponse, Copies, Some(16)),
        hazard("lost-acquire", Fault::LostAcquire, Holder, None),
        hazard("index-reset", Fault::IndexReset, Copies, Some(10)),
    ]
};

/// What has happened to the program in a run.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct RunExposure {
    pub(super) strikes: usize,
    pub(super) lost_responses: u64,
    pub(super) lowered_indexes: u64,
    /// Whether several copies have contended for a lock, and whether one has taken it from another.
    pub(super) has_contention: bool,
    pub(super) has_takeover: bool,
}

/// A row of the verdict on a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum HazardOutcome {
    Survived,
    Failed,
    NotExercised,
}

impl ClientHazard {
    /// `outage` is the time after which a successor can take the holder's lock.
    pub(super) fn length(&self, outage: Duration) -> Duration {
        self.seconds
            .map_or(outage + TAKEOVER_MARGIN, Duration::from_secs)
    }

    /// How long the program is watched afterwards. A short fault may end a thread whose session expires much later.
    pub(super) fn quiet_time(&self, takeover_time: Duration) -> Duration {
        if self.deposes() {
            return QUIET_AFTER_OUTAGE;
        }
        quiet_time_after_any_fault(takeover_time)
    }

    fn deposes(&self) -> bool {
        self.seconds.is_none() && self.fault != Some(AimedFault::LostAcquire)
    }

    /// The outcome of a run under it, and the reason unless the program has survived.
    pub fn outcome(&self, run: &ServedRun) -> (HazardOutcome, String) {
        match run.verdict {
            ServeVerdict::Failed => (HazardOutcome::Failed, run.reason.clone()),
            ServeVerdict::Undecided | ServeVerdict::Interrupted => {
                (HazardOutcome::NotExercised, run.reason.clone())
            }
            ServeVerdict::Passed => match self.what_is_missing(run.exposure) {
                Some(reason) => (HazardOutcome::NotExercised, reason.to_owned()),
                None => (HazardOutcome::Survived, String::new()),
            },
        }
    }

    fn what_is_missing(&self, exposure: RunExposure) -> Option<&'static str> {
        let (is_missing, reason) = match self.fault? {
            AimedFault::DestroyedSession | AimedFault::LostAcquire if exposure.strikes == 0 => {
                (true, "no copy had a session")
            }
            _ if exposure.strikes == 0 => (true, "the program had ended before the fault"),
            AimedFault::LostResponse => (
                exposure.lost_responses == 0,
                "no write was applied meanwhile",
            ),
            AimedFault::LostAcquire => (
                exposure.lost_responses == 0,
                "no lock was acquired meanwhile",
            ),
            AimedFault::IndexReset => (
                exposure.lowered_indexes == 0,
                "no blocking query waited for X-Consul-Index",
            ),
            _ => (
                self.deposes() && exposure.has_contention && !exposure.has_takeover,
                "no other copy took the lock from its holder",
            ),
        };
        is_missing.then_some(reason)
    }
}

pub(super) fn quiet_time_after_any_fault(takeover_time: Duration) -> Duration {
    MIN_QUIET_TIME.max(takeover_time + TAKEOVER_MARGIN)
}

#[cfg(test)]
mod tests {
    use super::{HAZARDS, HazardOutcome, RunExposure, ServeVerdict, ServedRun};

    fn survivors(verdict: ServeVerdict, exposure: RunExposure) -> String {
        let run = ServedRun {
            verdict,
            exposure,
            ..ServedRun::default()
        };
        let survived = HAZARDS
            .iter()
            .filter(|it| it.outcome(&run).0 == HazardOutcome::Survived);
        Vec::from_iter(survived.map(|it| it.name)).join(" ")
    }

    #[test]
    fn a_hazard_is_survived_only_if_it_has_met_the_program() {
        let struck = RunExposure {
            strikes: 1,
            has_contention: true,
            ..RunExposure::default()
        };
        let exposed = RunExposure {
            lost_responses: 1,
            lowered_indexes: 1,
            has_takeover: true,
            ..struck
        };

        assert_eq!(
            survivors(ServeVerdict::Passed, RunExposure::default()),
            "no-fault"
        );
        assert_eq!(
            survivors(ServeVerdict::Passed, struck),
            "no-fault process-crash agent-restart empty-agent destroyed-session"
        );
        assert_eq!(
            survivors(ServeVerdict::Passed, exposed).split(' ').count(),
            HAZARDS.len()
        );
        assert_eq!(survivors(ServeVerdict::Undecided, exposed), "");
    }
}
