//! What systemd is told while an agent starts or waits for other hosts. The caller supplies observations and the time.

use muster_agent::support::start_wait::RemoteStep;
use muster_model::Instant;
use std::time::Duration;

/// A start that waits for other hosts is reported as ready after this long. They may wait for this host's boot.
const READY_DELAY: Duration = Duration::from_secs(10);
/// A shorter wait, such as for an election, is not worth a status.
const STATUS_DELAY: Duration = Duration::from_secs(3);

/// How often a starting agent asks for more time, and the request: another minute.
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
const EXTEND: &str = "EXTEND_TIMEOUT_USEC=60000000";

/// What an agent is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnitActivity {
    /// It starts and needs nobody, as while it replays its log.
    Starting,
    /// It starts, and needs other hosts to go on.
    Blocked(RemoteStep),
    /// It serves requests, as a client agent that knows no live server.
    WithoutServer,
    /// It serves requests, as a server that knows no leader.
    WithoutLeader,
    Serving,
}

impl UnitActivity {
    fn awaited(self) -> Option<&'static str> {
        Some(match self {
            UnitActivity::Starting | UnitActivity::Serving => return None,
            UnitActivity::Blocked(RemoteStep::Enrollment) => "a server to enroll this agent",
            UnitActivity::Blocked(RemoteStep::Repair) => {
                "other servers to repair this server's log"
            }
            UnitActivity::Blocked(RemoteStep::Join) => "the agents of start_join",
            UnitActivity::WithoutServer => "a server to join",
            UnitActivity::WithoutLeader => "the servers to elect a leader",
        })
    }
}

pub(super) struct UnitStatus {
    activity: UnitActivity,
    since: Instant,
    is_ready: bool,
    extended: Instant,
    /// The last `STATUS=`.
    text: String,
}

impl UnitStatus {
    pub(super) fn new(now: Instant) -> UnitStatus {
        UnitStatus {
            activity: UnitActivity::Starting,
            since: now,
            is_ready: false,
            extended: now,
            text: String::new(),
        }
    }

    /// The notifications that are due. `problem` is what the log complains about.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        activity: UnitActivity,
        problem: Option<&str>,
    ) -> Vec<String> {
        if activity != self.activity {
            self.activity = activity;
            self.since = now;
        }
        let lasted = now.since(self.since);
        let mut due = Vec::new();

        let text = match (
            activity.awaited().filter(|_| lasted >= STATUS_DELAY),
            problem,
        ) {
            (None, _) => String::new(),
            (Some(awaited), None) => format!("Waiting for {awaited}"),
            // A problem may quote another host, and a new line would begin another assignment.
            (Some(awaited), Some(problem)) => {
                format!(
                    "Waiting for {awaited}: {}",
                    problem.replace(char::is_control, " ")
                )
            }
        };
        if text != self.text {
            due.push(format!("STATUS={text}"));
            self.text = text;
        }

        match activity {
            _ if self.is_ready => {}
            UnitActivity::Blocked(_) if lasted >= READY_DELAY => {
                self.is_ready = true;
                due.push("READY=1".to_owned());
            }
            // Otherwise a long recovery would be killed.
            UnitActivity::Starting | UnitActivity::Blocked(_) => {
                if now.since(self.extended) >= EXTEND_INTERVAL {
                    self.extended = now;
                    due.push(EXTEND.to_owned());
                }
            }
            // An agent that serves has reported that itself.
            UnitActivity::WithoutServer | UnitActivity::WithoutLeader | UnitActivity::Serving => {
                self.is_ready = true;
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The notifications with their seconds, if each activity lasts that many seconds.
    fn told(phases: &[(UnitActivity, u64)], problem: Option<&str>) -> Vec<String> {
        let mut status = UnitStatus::new(Instant::ZERO);
        let activities = phases
            .iter()
            .flat_map(|(activity, seconds)| (0..*seconds).map(move |_| *activity));

        let mut told = Vec::new();
        for (second, activity) in (0..).zip(activities) {
            let now = Instant::ZERO + Duration::from_secs(second);
            for words in status.observe(now, activity, problem) {
                told.push(format!("{second} {words}"));
            }
        }
        told
    }

    #[test]
    fn a_long_recovery_asks_for_more_time_until_the_agent_serves() {
        let phases = [(UnitActivity::Starting, 35), (UnitActivity::Serving, 60)];
        let expected = [10, 20, 30].map(|second| format!("{second} {EXTEND}"));
        assert_eq!(told(&phases, None), expected);
    }

    #[test]
    fn a_wait_for_other_hosts_is_named_and_ends_the_start() {
        let phases = [
            (UnitActivity::Blocked(RemoteStep::Enrollment), 100),
            (UnitActivity::Starting, 30),
        ];
        assert_eq!(
            told(&phases, Some("refused\nMAINPID=1")),
            [
                "3 STATUS=Waiting for a server to enroll this agent: refused MAINPID=1",
                "10 READY=1",
                "100 STATUS=",
            ]
        );
    }

    #[test]
    fn a_serving_agent_reports_only_a_wait_that_lasts() {
        let phases = [
            (UnitActivity::WithoutLeader, 2),
            (UnitActivity::Serving, 8),
            (UnitActivity::WithoutLeader, 20),
            (UnitActivity::Serving, 1),
        ];
        assert_eq!(
            told(&phases, None),
            [
                "13 STATUS=Waiting for the servers to elect a leader",
                "30 STATUS="
            ]
        );
    }
}
