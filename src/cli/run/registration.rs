//! Builds the registration from the flags of `run`, and chooses how to report the service's health.

use super::detect::CheckDetector;
use super::{DEFAULT_CHECK_INTERVAL, time};
use crate::args::Args;
use crate::services::register::of_flags;
use muster_api::definition::service_to_json;
use muster_model::duration;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// The default TTL of the heartbeat check.
const DEFAULT_TTL: Duration = Duration::from_secs(15);

/// Interval, timeout and slack of a detected check; together they equal [`DEFAULT_TTL`].
const DETECTED: Duration = Duration::from_secs(5);

/// How the agent learns that the service is alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HeartbeatMethod {
    /// `run` sends TTL heartbeats.
    Heartbeat {
        /// The ID of the TTL check.
        check: String,
    },
    /// `run` executes a check program and reports its result.
    Program {
        /// The ID of the TTL check.
        check: String,
        /// The program and its arguments.
        command: Vec<String>,
        /// How long it may run.
        timeout: Duration,
    },
    /// `run` probes the service's port once it is open.
    Detected {
        /// The ID of the TTL check.
        check: String,
        detector: CheckDetector,
    },
    /// The agent runs the checks. `run` only verifies that the service is still registered.
    Watched,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Registration {
    /// Unique on the agent.
    pub(super) id: String,
    /// The request's body.
    pub(super) body: Vec<u8>,
    pub(super) heartbeat_plan: HeartbeatMethod,
    /// The heartbeat interval.
    pub(super) beat: Duration,
    /// No check was given, and there is no port to detect one on.
    pub(super) is_unchecked: bool,
}

/// Builds the registration from the flags. `in_shell` wraps a command line in a shell invocation.
pub(super) fn registration(
    args: &Args,
    in_shell: impl Fn(String) -> Vec<String>,
) -> Result<Registration, String> {
    let service = of_flags(args, "service")?;
    let id = service.spec.id.clone();
    let (interval, timeout) = (
        time(args, "check-interval")?.unwrap_or(DEFAULT_CHECK_INTERVAL),
        time(args, "check-timeout")?.unwrap_or(DEFAULT_CHECK_INTERVAL),
    );
    let after = time(args, "deregister-after")?;
    let check = |kind: &str| {
        let mut check = Map::new();
        check.insert("CheckID".to_owned(), json!(format!("service:{id}:{kind}")));
        check.extend(after.map(|after| {
            (
                "DeregisterCriticalServiceAfter".to_owned(),
                json!(duration::format(after)),
            )
        }));
        check
    };
    let mut checks = Vec::new();
    for (flag, kind, field) in [
        ("check-http", "http", "HTTP"),
        ("check-tcp", "tcp", "TCP"),
        ("check-grpc", "grpc", "GRPC"),
    ] {
        for (place, target) in args.values(flag).enumerate() {
            let kind = if place == 0 {
                kind.to_owned()
            } else {
                format!("{kind}-{}", place + 1)
            };
            let mut check = check(&kind);
            check.insert(field.to_owned(), json!(target));
            check.insert("Interval".to_owned(), json!(duration::format(interval)));
            check.insert("Timeout".to_owned(), json!(duration::format(timeout)));
            checks.push(Value::Object(check));
        }
    }
    let program = args
        .value("check-cmd")
        .map(|line| in_shell(line.to_owned()));
    let is_given = !checks.is_empty() || program.is_some() || args.value("check-ttl").is_some();
    let port = u16::try_from(service.spec.port)
        .ok()
        .filter(|port| *port != 0);
    let (heartbeat_plan, ttl, beat) = match port.filter(|_| !is_given) {
        Some(port) => {
            let (interval, timeout) = (
                time(args, "check-interval")?.unwrap_or(DETECTED),
                time(args, "check-timeout")?.unwrap_or(DETECTED),
            );
            let detector = CheckDetector::new(service.spec.address.clone(), port, timeout);
            let ttl = DEFAULT_TTL.max(interval + timeout + DETECTED);
            (
                HeartbeatMethod::Detected {
                    check: format!("service:{id}:alive"),
                    detector,
                },
                Some(ttl),
                interval,
            )
        }
        None => heartbeat_plan(args, &id, (program, interval, timeout), checks.is_empty())?,
    };
    if let Some(ttl) = ttl {
        let mut check = check("alive");
        check.insert("TTL".to_owned(), json!(duration::format(ttl)));
        checks.push(Value::Object(check));
    }
    let mut body = service_to_json(&service);
    body["Checks"] = Value::Array(checks);
    Ok(Registration {
        id,
        body: body.to_string().into_bytes(),
        heartbeat_plan,
        beat,
        is_unchecked: !is_given && port.is_none(),
    })
}

/// Chooses the heartbeat method, its TTL and its interval.
fn heartbeat_plan(
    args: &Args,
    id: &str,
    (program, interval, timeout): (Option<Vec<String>>, Duration, Duration),
    is_only: bool,
) -> Result<(HeartbeatMethod, Option<Duration>, Duration), String> {
    let check = format!("service:{id}:alive");
    let given = time(args, "check-ttl")?;
    match program {
        Some(command) => {
            // The TTL must cover a check program that uses its whole timeout.
            let least = interval + timeout;
            let ttl = given.unwrap_or(least + DEFAULT_TTL);
            if ttl <= least {
                let least = duration::format(least);
                return Err(format!(
                    "-check-ttl must be above {least}, the sum of -check-interval and -check-timeout"
                ));
            }
            Ok((
                HeartbeatMethod::Program {
                    check,
                    command,
                    timeout,
                },
                Some(ttl),
                interval,
            ))
        }
        None if is_only || given.is_some() => {
            let ttl = given.unwrap_or(DEFAULT_TTL);
            Ok((HeartbeatMethod::Heartbeat { check }, Some(ttl), ttl / 3))
        }
        None => Ok((HeartbeatMethod::Watched, None, DEFAULT_TTL)),
    }
}

#[cfg(test)]
mod tests {
    use super::{HeartbeatMethod, registration};
    use crate::args::Args;
    use crate::run::FLAGS;
    use serde_json::{Value, json};
    use std::time::Duration;

    fn of(line: &str) -> Result<(Value, HeartbeatMethod, Duration), String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let in_shell = |line: String| vec!["/bin/bash".to_owned(), "-c".to_owned(), line];
        let registration = registration(&Args::parse(&words, FLAGS).unwrap(), in_shell)?;
        Ok((
            serde_json::from_slice(&registration.body).unwrap(),
            registration.heartbeat_plan,
            registration.beat,
        ))
    }

    #[test]
    fn a_service_without_a_check_is_kept_alive_by_heartbeats() {
        let (body, heartbeat_plan, beat) = of("-service=web -port=80 -tag=a -id=web-1").unwrap();
        assert_eq!(
            (&body["Name"], &body["ID"], &body["Port"], &body["Tags"]),
            (&json!("web"), &json!("web-1"), &json!(80), &json!(["a"]))
        );
        assert_eq!(
            body["Checks"],
            json!([{"CheckID": "service:web-1:alive", "TTL": "15s"}])
        );
        assert!(
            matches!(heartbeat_plan, HeartbeatMethod::Detected { .. })
                && beat == Duration::from_secs(5)
        );
        for line in ["-service=web", "-service=web -port=80 -check-ttl=15s"] {
            assert_eq!(
                of(line).unwrap().1,
                HeartbeatMethod::Heartbeat {
                    check: "service:web:alive".to_owned()
                }
            );
        }
    }

    #[test]
    fn checks_of_the_agents_need_no_heartbeat_unless_one_is_asked_for() {
        let (body, heartbeat_plan, _) =
            of("-service=web -check-http=http://x/ -check-tcp=x:1 -check-interval=1s -deregister-after=1m").unwrap();
        let http = json!({"CheckID": "service:web:http", "HTTP": "http://x/", "Interval": "1s", "Timeout": "10s", "DeregisterCriticalServiceAfter": "1m0s"});
        assert_eq!(
            (
                &body["Checks"][0],
                &body["Checks"][1]["TCP"],
                heartbeat_plan
            ),
            (&http, &json!("x:1"), HeartbeatMethod::Watched)
        );
        let (body, heartbeat_plan, beat) =
            of("-service=web -check-http=http://x/ -check-ttl=3s").unwrap();
        assert_eq!(
            (&body["Checks"][1]["TTL"], beat),
            (&json!("3s"), Duration::from_secs(1))
        );
        assert!(matches!(heartbeat_plan, HeartbeatMethod::Heartbeat { .. }));
    }

    #[test]
    fn a_program_that_tells_has_time_to_end_before_its_silence_counts() {
        let (body, heartbeat_plan, beat) =
            of("-service=web -check-cmd=true -check-interval=2s -check-timeout=1s").unwrap();
        assert_eq!(
            (&body["Checks"][0]["TTL"], beat),
            (&json!("18s"), Duration::from_secs(2))
        );
        assert!(
            matches!(heartbeat_plan, HeartbeatMethod::Program { command, .. } if command == ["/bin/bash", "-c", "true"])
        );
        let refused =
            of("-service=web -check-cmd=true -check-interval=2s -check-timeout=1s -check-ttl=3s")
                .unwrap_err();
        assert_eq!(
            refused,
            "-check-ttl must be above 3s, the sum of -check-interval and -check-timeout"
        );
        assert!(
            of("-service=web -check-ttl=0s")
                .unwrap_err()
                .contains("must be above zero")
        );
        assert!(
            of("-service=web -check-ttl=x")
                .unwrap_err()
                .contains("-check-ttl")
        );
    }
}
