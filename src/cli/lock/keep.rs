//! Holding a lock while a command runs.

use super::LockPlan;
use super::compete::AcquiredLock;
use super::hold::{EndCause, HolderAction, HolderEvent, LockHold};
use crate::http::HttpAddress;
use crate::remote::RemoteError;
use crate::report::{CommandResult, Report};
use crate::supervise::{
    BoottimeTimer, ChildExit, CommandEvent, GuardedCommand, Notices, SignalNotice, finished, now,
    pause, say,
};
use futures_util::future::{LocalBoxFuture, join};
use muster_client::lock::claim::WAIT;
use muster_client::lock::place::LockPlace;
use muster_client::lock::roster::ContenderRole;
use muster_client::lock::session::LockSession;
use muster_model::Instant;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use rustix::process::Signal;
use std::io;
use std::time::Duration;

/// The exit code for a failed command, unless `-child-exit-code` is off.
const COMMAND_FAILED: u8 = 2;

/// Runs the command while the lock is held, and releases the lock once all its processes have exited.
pub(super) async fn keep(
    plan: &LockPlan,
    won: AcquiredLock,
    guarded: GuardedCommand,
    notices: &mut Notices,
) -> CommandResult {
    plan.tell(format_args!("Lock acquired: {}", won.held.key));
    let mut hold = LockHold::new(plan.terms, won.session.asked());
    // The roster entry is best effort, and the command does not wait for it.
    let listed = won.claim.roster.enter(ContenderRole::Holder, Tokio::wall());
    let (end, _) = join(run(&won, guarded, &mut hold, notices), listed).await;
    let mut report = Report::default();
    let mut failed = |text: String| {
        say(text);
        report.code = 1;
    };
    match hold.cause() {
        Some(EndCause::Lost(why)) => failed(format!("Lock lost: {why}")),
        Some(EndCause::Interrupted) | None => {}
    }
    if let Err(cause) = won.claim.give_up(Duration::ZERO).await {
        failed(format!(
            "Lock release failed, it is free once the session is over: {cause}"
        ));
    }
    match end {
        Err(error) => failed(format!("Error executing command: {error}")),
        Ok(None | Some(ChildExit::Code(0))) => {}
        Ok(Some(end)) => {
            say(format_args!("Error running command: {end}"));
            if plan.child_exit_code && report.code == 0 {
                report.code = COMMAND_FAILED;
            }
        }
    }
    Ok(report)
}

/// Runs the command and returns its exit status, if known.
async fn run(
    won: &AcquiredLock,
    guarded: GuardedCommand,
    hold: &mut LockHold,
    notices: &mut Notices,
) -> io::Result<Option<ChildExit>> {
    let AcquiredLock {
        session,
        claim,
        held,
    } = won;
    let alarm = BoottimeTimer::new()?;
    let mut env = vec![
        ("CONSUL_LOCK_HELD", "true".to_owned()),
        ("MUSTER_LOCK_KEY", held.key.clone()),
        ("MUSTER_LOCK_SESSION", session.id.clone()),
    ];
    env.extend(held.token.clone().map(|token| ("MUSTER_LOCK_TOKEN", token)));
    let mut holder = LockHolder {
        session,
        place: &claim.place,
        token: held.token.as_deref(),
        hold,
        guarded,
        ended: None,
        last_signal: None,
        index: None,
    };
    holder.begin(&env);
    let (mut renewal, mut observe) = (None, None);
    loop {
        // Check the lease before anything else, also after a process pause.
        let next = holder.run_due_actions(&mut renewal, &mut observe);
        tokio::select! {
            biased;
            rang = alarm.at(next) => rang?,
            notice = notices.next() => holder.notice(notice),
            received = holder.guarded.next() => match received {
                CommandEvent::Failed(why) => {
                    holder.guarded.entrust(None);
                    return Err(io::Error::other(why));
                }
                CommandEvent::Ended(end) if holder.hold.cause().is_none() && holder.guarded.is_clean_exit(end) => {
                    // After a normal exit, leave any daemon that the command started running.
                    holder.guarded.dismiss();
                    return Ok(Some(end));
                }
                CommandEvent::Ended(end) => holder.ended(end),
                CommandEvent::Gone if holder.ended.is_some() => return Ok(holder.ended),
                CommandEvent::Gone => {
                    holder.hold.handle(HolderEvent::Unguarded, now());
                    holder.guarded.end_without_guard().await?;
                    return Ok(None);
                }
            },
            renewed = finished(&mut renewal) => holder.renewed(renewed),
            (event, index) = finished(&mut observe) => {
                holder.index = index.filter(|_| event == HolderEvent::StillOurs);
                holder.hold.handle(event, now());
            }
        }
    }
}

/// The state of [`run`].
struct LockHolder<'a> {
    session: &'a LockSession<HttpAddress>,
    place: &'a LockPlace<HttpAddress>,
    /// The fencing token that the command has. Consul issues none.
    token: Option<&'a str>,
    hold: &'a mut LockHold,
    guarded: GuardedCommand,
    /// The command's exit status. Its descendants may still be running.
    ended: Option<ChildExit>,
    /// The last termination signal sent to the command.
    last_signal: Option<Signal>,
    /// The index of the last read of the lock.
    index: Option<u64>,
}

type PendingRenewal<'a> = Option<LocalBoxFuture<'a, Result<Instant, RemoteError>>>;
type PendingRead<'a> = Option<LocalBoxFuture<'a, (HolderEvent, Option<u64>)>>;

impl<'a> LockHolder<'a> {
    /// Performs all due actions and returns the next deadline.
    fn run_due_actions(
        &mut self,
        renewal: &mut PendingRenewal<'a>,
        observe: &mut PendingRead<'a>,
    ) -> Instant {
        while let Some(order) = self.hold.next(now()) {
            match order {
                HolderAction::End(signal) => {
                    self.last_signal = Some(signal);
                    self.guarded.end(signal);
                }
                HolderAction::Kill => self.guarded.end(Signal::KILL),
                HolderAction::Renew => *renewal = Some(Box::pin(self.session.renew())),
                HolderAction::Observe => {
                    *observe = Some(Box::pin(see(self.place, self.token, self.index)))
                }
            }
        }
        self.hold.deadline()
    }

    /// Starts the command.
    fn begin(&mut self, env: &[(&str, String)]) {
        if self
            .guarded
            .extend(self.hold.lapse())
            .and_then(|()| self.guarded.run(env))
            .is_err()
        {
            self.hold.handle(HolderEvent::Unguarded, now());
        }
    }

    /// Handles the command's exit. After a signal, its descendants must exit before the lock is released. Some may have
    /// ignored the signal: a shell's background jobs ignore SIGINT and SIGQUIT.
    fn ended(&mut self, end: ChildExit) {
        self.ended = Some(end);
        if self.last_signal != Some(Signal::TERM) {
            self.hold
                .handle(HolderEvent::Interrupted(Signal::TERM), now());
        }
    }

    fn renewed(&mut self, renewed: Result<Instant, RemoteError>) {
        let event = match renewed {
            Ok(asked) => HolderEvent::Renewed(asked),
            Err(RemoteError::SessionGone) => HolderEvent::SessionGone,
            Err(RemoteError::Passing(_) | RemoteError::Lasting(_)) => HolderEvent::NotRenewed,
        };
        self.hold.handle(event, now());
        if self.hold.cause().is_none() && self.guarded.extend(self.hold.lapse()).is_err() {
            self.hold.handle(HolderEvent::Unguarded, now());
        }
    }

    fn notice(&mut self, notice: SignalNotice) {
        match notice {
            SignalNotice::End(signal) => self.hold.handle(HolderEvent::Interrupted(signal), now()),
            // SIGQUIT terminates us. A command that survives it, as bash does, would otherwise keep the lock.
            SignalNotice::Forward(Signal::QUIT) => self
                .hold
                .handle(HolderEvent::Interrupted(Signal::QUIT), now()),
            SignalNotice::Forward(signal) => self.guarded.pass(signal),
            SignalNotice::Pause => {
                self.guarded.pass(Signal::STOP);
                pause();
                // We were resumed. A command that is still stopped can be killed before it does more work.
                if self.hold.cause().is_none() && now() < self.hold.lapse() {
                    self.guarded.pass(Signal::CONT);
                }
            }
        }
    }
}

/// Checks with a blocking query that we still hold the lock.
async fn see(
    place: &LockPlace<HttpAddress>,
    token: Option<&str>,
    index: Option<u64>,
) -> (HolderEvent, Option<u64>) {
    match place.observe(index, WAIT).await {
        // A restore into a new cluster keeps the holder, but refuses its token.
        Ok(seen) if seen.ours => match token.filter(|_| index != Some(seen.index)) {
            Some(token) => (verify(place, token).await, Some(seen.index)),
            None => (HolderEvent::StillOurs, Some(seen.index)),
        },
        Ok(seen) => {
            let whose = seen.holder.map_or_else(
                || "this session no longer holds it".to_owned(),
                |other| format!("session {other} holds it"),
            );
            (HolderEvent::NotOurs(whose), None)
        }
        Err(cause) => (HolderEvent::NotSeen(cause.to_string()), None),
    }
}

async fn verify(place: &LockPlace<HttpAddress>, token: &str) -> HolderEvent {
    match place.verify(token).await {
        Ok(()) => HolderEvent::StillOurs,
        Err(RemoteError::Passing(why)) => HolderEvent::NotSeen(why),
        Err(why) => HolderEvent::NotOurs(format!("its fencing token is refused: {why}")),
    }
}
