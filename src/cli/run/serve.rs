//! Supervises a service from start to exit.

use super::RunPlan;
use super::detect::announce;
use super::registration::{HeartbeatMethod, Registration};
use crate::client::{QueryParams, path, unexpected};
use crate::remote::{HttpAgent, RemoteError};
use crate::report::{CommandResult, Report};
use crate::supervise::{
    BoottimeTimer, ChildExit, CommandEvent, GRACE, GuardedCommand, Notices, SignalNotice, finished,
    now, our_stdin, pause, say,
};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_model::{Instant, duration};
use muster_runtime::tokio::Tokio;
use muster_runtime::{ProgramEnd, ProgramSpec, Runtime, timeout};
use rustix::process::Signal;
use serde_json::json;
use std::io;
use std::time::Duration;

/// Delay before retrying after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// Timeout for deregistering the service on exit.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum output kept from a check program, in bytes.
const OUTPUT: usize = 4096;

/// Runs the service. A rejected registration fails before anything starts; an unreachable agent is retried later.
pub(super) async fn serve(
    plan: RunPlan,
    variables: &[(&str, String)],
    mut notices: Notices,
) -> CommandResult {
    let RunPlan {
        agent,
        registration,
        command,
        drain,
    } = plan;
    let registration = registration.as_ref();
    let mut heartbeat_plan = registration.map(|registration| Heartbeats {
        agent: &agent,
        registration,
        known: RegistrationState::No,
    });
    if let Some(heartbeat_plan) = &mut heartbeat_plan {
        match heartbeat_plan.register().await {
            Ok(()) => {}
            Err(RemoteError::Lasting(why)) => {
                return Err(format!(
                    "Error registering service {:?}: {why}",
                    heartbeat_plan.registration.id
                ));
            }
            Err(cause) => say(format_args!("The service is not registered yet: {cause}")),
        }
    }
    let mut guarded =
        match our_stdin().and_then(|stdin| GuardedCommand::start(&command, Some(stdin), GRACE)) {
            Ok(guarded) => guarded,
            Err(error) => {
                deregister(&agent, registration).await;
                return Err(format!("Error executing command: {error}"));
            }
        };
    // For the connections of `-connect`. Raised only now, so that the program inherits the original limit.
    crate::agent::raise_open_files();
    if registration.is_some_and(|registration| registration.is_unchecked) {
        announce("heartbeats only, as there is no -port; a frozen process still passes");
    }
    let ended = match guarded.run(variables) {
        Ok(()) => {
            supervise_service(&agent, heartbeat_plan, &mut guarded, &mut notices, drain).await
        }
        Err(error) => Err(error),
    };
    deregister(&agent, registration).await;
    // After a voluntary exit, leave the service's descendants running.
    guarded.dismiss();
    let end = ended.map_err(|e| format!("Error running the command: {e}"))?;
    Ok(Report {
        code: end.exit_code(),
        ..Report::default()
    })
}

/// Sends heartbeats and forwards signals until the command exits, and returns its status. After a signal, also waits
/// for its descendants.
async fn supervise_service(
    agent: &HttpAgent,
    mut heartbeat_plan: Option<Heartbeats<'_>>,
    guarded: &mut GuardedCommand,
    notices: &mut Notices,
    drain: Duration,
) -> io::Result<ChildExit> {
    let (alarm, registration) = (
        BoottimeTimer::new()?,
        heartbeat_plan
            .as_ref()
            .map(|heartbeat_plan| heartbeat_plan.registration),
    );
    let (mut next, mut beating): (
        Instant,
        Option<futures_util::future::LocalBoxFuture<'_, Result<(), RemoteError>>>,
    ) = (now(), None);
    let (mut leaving, mut ended) = (false, None);
    // The signal that is held back until `next`, while the service drains.
    let mut held_back = None;
    loop {
        tokio::select! {
            biased;
            on_result = guarded.next() => match (on_result, ended) {
                (CommandEvent::Failed(why), _) => return Err(io::Error::other(why)),
                (CommandEvent::Ended(end), _) if !leaving && guarded.is_clean_exit(end) => return Ok(end),
                (CommandEvent::Ended(end), _) => {
                    if !std::mem::replace(&mut leaving, true) {
                        beating = None;
                        deregister(agent, registration).await;
                    }
                    ended = Some(end);
                    guarded.finish();
                }
                (CommandEvent::Gone, Some(end)) => return Ok(end),
                (CommandEvent::Gone, None) => {
                    guarded.end_without_guard().await?;
                    return Err(io::Error::other("the process that guards it was killed, so it was ended"));
                }
            },
            notice = notices.next() => match notice {
                SignalNotice::Forward(signal) => guarded.pass(signal),
                SignalNotice::End(signal) => {
                    // Deregister first, so that no traffic arrives once it stops serving. A second signal cuts the
                    // drain short.
                    if !std::mem::replace(&mut leaving, true) {
                        // The drain counts from the signal, like the sender's stop timeout.
                        let drained = now() + drain;
                        beating = None;
                        deregister(agent, registration).await;
                        if !drain.is_zero() {
                            say(format_args!("Draining for {}; a second signal ends the service at once", duration::format(drain)));
                            (next, held_back) = (drained, Some(signal));
                            continue;
                        }
                    }
                    held_back = None;
                    guarded.pass(signal);
                }
                SignalNotice::Pause => {
                    guarded.pass(Signal::STOP);
                    pause();
                    guarded.pass(Signal::CONT);
                }
            },
            beat = finished(&mut beating) => next = heartbeat_plan.as_mut().map_or(next, |heartbeat_plan| heartbeat_plan.on_result(beat)),
            rang = alarm.at(next), if held_back.is_some() || beating.is_none() && !leaving && heartbeat_plan.is_some() => {
                rang?;
                match held_back.take() {
                    Some(signal) => guarded.pass(signal),
                    None => beating = heartbeat_plan.as_ref().map(|heartbeat_plan| beat(agent, heartbeat_plan.registration, heartbeat_plan.known).boxed_local()),
                }
            }
        }
    }
}

/// Whether the agent has our registration, as far as we know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegistrationState {
    Yes,
    No,
}

/// The heartbeats of a service.
struct Heartbeats<'a> {
    agent: &'a HttpAgent,
    registration: &'a Registration,
    known: RegistrationState,
}

impl Heartbeats<'_> {
    async fn register(&mut self) -> Result<(), RemoteError> {
        register(self.agent, self.registration).await?;
        self.known = RegistrationState::Yes;
        Ok(())
    }

    /// Handles a heartbeat's result and returns when the next is due. Logs a failure once, and the recovery once.
    fn on_result(&mut self, beat: Result<(), RemoteError>) -> Instant {
        let known = if beat.is_ok() {
            RegistrationState::Yes
        } else {
            RegistrationState::No
        };
        match (beat, std::mem::replace(&mut self.known, known)) {
            (Ok(()), RegistrationState::No) => say(format_args!(
                "The service {:?} is registered",
                self.registration.id
            )),
            (Err(cause), RegistrationState::Yes) => say(format_args!(
                "The service {:?} is no longer registered with the agent: {cause}",
                self.registration.id
            )),
            (Ok(()), RegistrationState::Yes) | (Err(_), RegistrationState::No) => {}
        }
        let pause = match (known, &self.registration.heartbeat_plan) {
            (RegistrationState::No, _) => RETRY,
            (RegistrationState::Yes, HeartbeatMethod::Detected { detector, .. }) => {
                detector.pause(self.registration.beat)
            }
            (RegistrationState::Yes, _) => self.registration.beat,
        };
        now() + pause
    }
}

async fn beat(
    agent: &HttpAgent,
    registration: &Registration,
    known: RegistrationState,
) -> Result<(), RemoteError> {
    if known == RegistrationState::No {
        register(agent, registration).await?;
    }
    let sent = match &registration.heartbeat_plan {
        HeartbeatMethod::Heartbeat { check } => {
            agent
                .ask(
                    "PUT",
                    &format!("/v1/agent/check/pass/{}", path(check)),
                    QueryParams::default(),
                    Vec::new(),
                )
                .await
        }
        HeartbeatMethod::Detected { check, detector } => {
            let body = detector.probe_once(agent).await.to_string().into_bytes();
            agent
                .ask(
                    "PUT",
                    &format!("/v1/agent/check/update/{}", path(check)),
                    QueryParams::default(),
                    body,
                )
                .await
        }
        HeartbeatMethod::Watched => {
            agent
                .ask(
                    "GET",
                    &format!("/v1/agent/service/{}", path(&registration.id)),
                    QueryParams::default(),
                    Vec::new(),
                )
                .await
        }
        HeartbeatMethod::Program {
            check,
            command,
            timeout,
        } => {
            let body = probe_once(command, *timeout).await.to_string().into_bytes();
            agent
                .ask(
                    "PUT",
                    &format!("/v1/agent/check/update/{}", path(check)),
                    QueryParams::default(),
                    body,
                )
                .await
        }
    };
    taken(sent?)
}

/// Runs the check program and returns the TTL update's body.
async fn probe_once(command: &[String], timeout: Duration) -> serde_json::Value {
    let ran = Tokio::run_command(ProgramSpec {
        args: command.to_vec(),
        env: Vec::new(),
        input: Bytes::new(),
        timeout,
        output_limit: OUTPUT,
    })
    .await;
    let (status, output) = match ran {
        Err(error) => ("critical", error.to_string()),
        Ok(ran) => {
            let status = match ran.ended {
                ProgramEnd::Exited(0) => "passing",
                ProgramEnd::Exited(1) => "warning",
                ProgramEnd::Exited(_) | ProgramEnd::Signalled(_) | ProgramEnd::TimedOut => {
                    "critical"
                }
            };
            (status, ran.output.text().into_owned())
        }
    };
    json!({"Status": status, "Output": output})
}

async fn register(agent: &HttpAgent, registration: &Registration) -> Result<(), RemoteError> {
    let query = QueryParams::default().with("replace-existing-checks", "true");
    taken(
        agent
            .ask(
                "PUT",
                "/v1/agent/service/register",
                query,
                registration.body.clone(),
            )
            .await?,
    )
}

fn taken(response: crate::http::HttpResponse) -> Result<(), RemoteError> {
    if response.status == 200 {
        Ok(())
    } else {
        Err(RemoteError::Passing(unexpected(&response)))
    }
}

async fn deregister(agent: &HttpAgent, registration: Option<&Registration>) {
    let Some(Registration { id, .. }) = registration else {
        return;
    };
    let target = format!("/v1/agent/service/deregister/{}", path(id));
    let asked = agent.ask("PUT", &target, QueryParams::default(), Vec::new());
    match timeout::<Tokio, _>(DEREGISTER_TIMEOUT, asked).await {
        Ok(Ok(_)) => {}
        Ok(Err(cause)) => say(format_args!("Error deregistering service {id:?}: {cause}")),
        Err(_) => say(format_args!(
            "The deregistration of {id:?} is not confirmed yet: the agent is slow, or waits for a leader"
        )),
    }
}
